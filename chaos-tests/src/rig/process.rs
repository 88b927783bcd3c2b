//! The process of a node: `pspd serve` in its namespace, with its output in a log file.
//!
//! The kernel ends the process when this one ends. Signals are sent to process ids only, never to names.

use std::ffi::OsString;
use std::fs::File;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use super::command::until;

/// How a node is started.
#[derive(Clone, Debug)]
pub(super) struct LaunchConfig {
    pub(super) binary: PathBuf,
    pub(super) namespace: String,
    pub(super) folder: PathBuf,
    pub(super) settings: Vec<String>,
    /// Environment variables, such as those for a movable clock.
    pub(super) variables: Vec<(String, OsString)>,
}

/// The process of a node, which may have ended or not be started yet.
#[derive(Debug)]
pub(super) struct Process {
    child: Option<Child>,
    /// Name of the namespace, and of the process's control groups.
    namespace: String,
}

impl Process {
    /// A node that is not started yet. It counts as one that has ended.
    pub(super) fn not_started(plan: &LaunchConfig) -> Self {
        Self {
            child: None,
            namespace: plan.namespace.clone(),
        }
    }

    /// Starts a node.
    pub(super) fn start(plan: &LaunchConfig) -> Result<Self, String> {
        let failed = |error| format!("cannot start a node: {error}");
        let log = File::options()
            .create(true)
            .append(true)
            .open(plan.folder.join("pspd.log"))
            .map_err(failed)?;
        // `ip netns exec` would create a mount namespace, which keeps unmounted disks busy.
        let child = Command::new("nsenter")
            .arg(format!("--net=/run/netns/{}", plan.namespace))
            .args(["--", "env"])
            .args(plan.variables.iter().map(|(name, value)| {
                let mut pair = OsString::from(format!("{name}="));
                pair.push(value);
                pair
            }))
            .arg("MALLOC_ARENA_MAX=2")
            .arg(&plan.binary)
            .args(["serve", "--supervisor", &std::process::id().to_string()])
            .arg("--config")
            .arg(plan.folder.join("pspd.toml"))
            .args(plan.settings.iter().flat_map(|setting| ["--set", setting]))
            .stdin(Stdio::null())
            .stdout(log.try_clone().map_err(failed)?)
            .stderr(log)
            .process_group(0)
            .spawn()
            .map_err(failed)?;
        Ok(Self {
            child: Some(child),
            namespace: plan.namespace.clone(),
        })
    }

    /// The process id. `nsenter` and `env` replace themselves by the node, so it is the node's.
    pub(super) fn pid(&self) -> Option<i32> {
        Some(i32::try_from(self.child.as_ref()?.id()).expect("a process id"))
    }

    /// The exit status, or `None` while the process runs.
    pub(super) fn ended(&mut self) -> Option<ExitStatus> {
        match &mut self.child {
            Some(child) => child.try_wait().expect("the node is our child"),
            None => Some(ExitStatus::default()),
        }
    }

    /// Sends a signal, unless the process has ended.
    pub(super) fn signal(&mut self, signal: Signal) {
        if self.ended().is_none() {
            let pid = self.pid().and_then(Pid::from_raw).expect("a process id");
            // The exit status was not collected yet, so the process id is still valid.
            kill_process(pid, signal).expect("the node is our child");
        }
    }

    /// Kills the process with SIGKILL, and waits until it has ended.
    pub(super) fn kill(&mut self) {
        self.signal(Signal::KILL);
        // A frozen process only dies after it is thawed. Most processes have no such control group, so errors are
        // ignored.
        let freezer = Path::new("/sys/fs/cgroup/freezer").join(&self.namespace);
        drop(std::fs::write(freezer.join("freezer.state"), "THAWED"));
        drop(self.child.as_mut().map(Child::wait));
    }

    /// Ends the process with SIGTERM, and waits for a clean end.
    pub(super) fn stop(&mut self, limit: Duration) -> Result<(), String> {
        self.signal(Signal::TERM);
        if !until(limit, || self.ended().is_some()) {
            return Err(format!("the node does not end within {limit:?}"));
        }
        match self.ended() {
            Some(status) if status.success() => Ok(()),
            status => Err(format!("the node ended with {status:?}")),
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Variables for a process whose wall clock follows `file`. Its timers are not affected.
pub(super) fn faketime(library: &Path, file: &Path) -> Vec<(String, OsString)> {
    vec![
        ("LD_PRELOAD".to_owned(), library.into()),
        ("FAKETIME_TIMESTAMP_FILE".to_owned(), file.into()),
        ("FAKETIME_DONT_FAKE_MONOTONIC".to_owned(), "1".into()),
        ("FAKETIME_NO_CACHE".to_owned(), "1".into()),
    ]
}
