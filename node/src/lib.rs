//! The program `pspd`, and the node that `pspd serve` runs. The crate `cli` has the arguments and the other commands.
//!
//! `serve` joins the other crates: `gateway` speaks HTTP, `service` and `raft` replicate, `storage` writes to the disk.
//!
//! The modules, from the top layer down. A module uses only modules that come after it in this table, so there are no
//! cycles.
//!
//! | layer | modules |
//! |---|---|
//! | commands | `start`, `recover`, `check`, `serve` |
//! | parts of a node | `host_admin`, `admin`, `backups`, `scale`, `usage_sink`, `webhooks`, `accounts`, `sso`, `event_client`, `removal`, `mistakes`, `credentials`, `tasks`, `metrics`, `telemetry`, `traces` |
//! | a node's identity and folder | `rebuild`, `retained`, `join`, `cluster_id`, `lease_clock` |

use std::process::ExitCode;

use cli::NodeCommand;

mod accounts;
mod admin;
mod backups;
mod check;
mod cluster_id;
mod conditions;
mod credentials;
mod event_client;
mod host_admin;
mod join;
mod lease_clock;
mod log_repeats;
pub mod metrics;
mod mistakes;
mod rebuild;
mod recover;
mod removal;
mod retained;
mod scale;
mod serve;
mod sso;
mod start;
mod tasks;
mod telemetry;
mod traces;
mod usage_sink;
mod webhooks;

/// Runs the command that the process's arguments name, and returns the exit code.
pub fn main() -> ExitCode {
    let ended = cli::run(|command| match command {
        NodeCommand::Serve(args) => start::run(args),
        NodeCommand::Recover(args) => recover::run(&args),
    });
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(problem) => {
            environment::console::error(&problem);
            problem.exit().into()
        }
    }
}
