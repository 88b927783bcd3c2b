//! The program `pspd`: `pspd serve` runs a node, `pspd dev` runs a cluster on one machine, and the other commands are
//! clients of a cluster.
//!
//! Only this crate reads the environment: arguments, configuration files, variables, the wall clock and signals. Only
//! this crate decides with which code the process ends ([`exit::Exit`]). [`serve`] joins the other crates: `gateway`
//! speaks HTTP, `raft` replicates, `storage` writes to the disk.
//!
//! The modules, from the top layer down. A module uses only modules that come after it in this table, so there are no
//! cycles.
//!
//! | layer | modules |
//! |---|---|
//! | the command line | `cli` |
//! | commands | `dev`, `backup`, `client`, `check`, `serve` |
//! | parts of a node | `host_admin`, `admin`, `scale`, `usage_sink`, `certificates`, `tasks`, `metrics`, `telemetry` |
//! | a node's identity and folder | `rebuild`, `retained`, `join`, `cluster_id`, `authority` |
//! | files with settings and keys | `dev_file`, `config`, `secrets` |
//! | the terminal | `console`, `progress`, `printable` |
//! | the process | `process`, `signals`, `clock`, `exit` |

use std::process::ExitCode;

mod admin;
mod authority;
mod backup;
mod certificates;
mod check;
pub mod cli;
mod client;
pub mod clock;
mod cluster_id;
pub mod config;
mod console;
mod dev;
pub mod dev_file;
pub mod exit;
mod host_admin;
mod join;
pub mod metrics;
mod printable;
mod process;
mod progress;
mod rebuild;
mod retained;
mod scale;
pub mod secrets;
pub mod serve;
mod signals;
mod tasks;
mod telemetry;
mod usage_sink;

/// Runs the command that the process's arguments name, and returns the exit code.
#[must_use]
pub fn main() -> ExitCode {
    match cli::run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(problem) => {
            console::error(&problem);
            problem.exit().into()
        }
    }
}
