//! What all tests with real processes share: a [`Cluster`] on its own [`Ports`], waiting for conditions, and the
//! variables that repeat or lengthen a run.
//!
//! The kit knows `pspd` only as a program, so it starts every release. A function that cannot do its work panics, which
//! fails the test.

#![expect(clippy::missing_panics_doc, reason = "every function fails by a panic")]

mod aims;
mod cluster;
mod ports;
mod requests;
pub mod resources;

use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use tokio::time::{Instant, sleep};

pub use aims::{aim_at_least, aim_at_most};
pub use cluster::{Cluster, DevFile, Node};
pub use ports::Ports;
pub use rustix::process::Signal;

/// How long a condition may take to come true. The limit is long, because the machine may be busy.
pub const LIMIT: Duration = Duration::from_secs(60);

/// The shards with which a region of the tests begins: two for each of three nodes to lead, and one for each of five.
pub const SHARDS: u16 = 6;

/// Calls `ask` until it returns a value. Fails after [`LIMIT`].
pub async fn until<T>(what: &str, mut ask: impl AsyncFnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(answer) = ask().await {
            return answer;
        }
        assert!(began.elapsed() < LIMIT, "not within {LIMIT:?}: {what}");
        sleep(Duration::from_millis(20)).await;
    }
}

/// Waits for a condition whose time is part of the test. Returns how long it took, and fails after `limit`.
pub async fn until_within<F: Future<Output = bool>>(
    what: &str,
    limit: Duration,
    mut condition: impl FnMut() -> F,
) -> Duration {
    let began = Instant::now();
    while !condition().await {
        assert!(began.elapsed() < limit, "not within {limit:?}: {what}");
        sleep(Duration::from_millis(10)).await;
    }
    began.elapsed()
}

/// The value of an environment variable, if it is set and not empty.
#[expect(clippy::disallowed_methods, reason = "a test has no configuration")]
pub fn variable<T: FromStr>(name: &str) -> Option<T> {
    let text = std::env::var(name).ok().filter(|text| !text.is_empty())?;
    let value = text.parse().ok();
    assert!(value.is_some(), "the variable {name} is invalid: {text}");
    value
}

/// The seed of a run: the variable `SEED`, or a random number. It is printed, so that the run can be repeated.
#[expect(clippy::print_stdout, reason = "a seed must be seen to be repeated")]
pub fn seed() -> u64 {
    let seed = variable("SEED").unwrap_or_else(|| u64::from(rand::random::<u32>()));
    println!("SEED={seed}");
    seed
}

/// Sends a signal to a process, which must exist.
pub fn signal(pid: impl TryInto<i32>, signal: Signal) {
    let pid = pid.try_into().ok().and_then(rustix::process::Pid::from_raw);
    rustix::process::kill_process(pid.expect("a process id"), signal).expect("the process runs");
}

/// The library that replaces the wall clock of a process, if it is installed.
pub fn faketime_library() -> Option<PathBuf> {
    let folders = std::fs::read_dir("/usr/lib").ok()?.flatten();
    folders
        .map(|folder| folder.path().join("faketime/libfaketimeMT.so.1"))
        .find(|library| library.exists())
}
