//! The program `pspd`: `pspd serve` runs a node, `pspd dev` runs a cluster on one machine, and the other commands are
//! clients of a cluster.
//!
//! Only this crate reads the environment: arguments, configuration files, variables, the wall clock and signals. Only
//! this crate decides with which code the process ends ([`exit::Exit`]). [`serve`] joins the other crates: `gateway`
//! speaks HTTP, `raft` replicates, `storage` writes to the disk.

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
pub mod dev;
pub mod exit;
mod host_admin;
mod join;
pub mod metrics;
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
