//! What the server and the command line of `pspd` take from their machine: settings, keys, the wall clock, signals and
//! the terminal. [`exit`] has the codes with which the process ends.

pub mod clock;
pub mod config;
pub mod console;
pub mod dev_file;
mod error_output;
pub mod exit;
pub mod markers;
pub mod printable;
pub mod process;
pub mod progress;
pub mod secrets;
pub mod signals;
