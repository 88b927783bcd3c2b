//! Faults of disks: syncs that fail, take long or lie; full, damaged, empty and old disks.
//!
//! `strace` intercepts the syncs. It is attached only to the threads that write the disk, because each system call of a
//! traced thread stops it twice.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use super::{Fault, Injected};
use crate::rig::command::{text, until};
use crate::rig::{Rig, image};

/// Time limit for strace to attach or detach.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(5);

/// What happens to a sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncFault {
    /// The first sync fails with EIO. Later ones succeed.
    FailsOnce,
    /// Each sync fails with EIO.
    Fails,
    /// Each sync takes this much longer.
    Waits(Duration),
    /// Each sync reports success and does nothing.
    Lies,
}

impl SyncFault {
    /// The argument of `strace -e` that injects this fault.
    fn inject(self) -> String {
        let what = match self {
            Self::FailsOnce => "error=EIO:when=1".to_owned(),
            Self::Fails => "error=EIO".to_owned(),
            Self::Waits(time) => format!("delay_enter={}us", time.as_micros()),
            Self::Lies => "retval=0".to_owned(),
        };
        format!("inject={SYNC_CALLS}:{what}")
    }
}

/// The system calls for a sync.
const SYNC_CALLS: &str = "fdatasync,fsync";

/// A node with faulty syncs.
#[derive(Debug)]
pub struct BadSync {
    node: usize,
    what: SyncFault,
    tracer: Option<Child>,
    /// The file with the output of `strace`.
    record: PathBuf,
}

impl BadSync {
    /// This fault of syncs for this node.
    #[must_use]
    pub fn new(node: usize, what: SyncFault) -> Self {
        Self {
            node,
            what,
            tracer: None,
            record: PathBuf::new(),
        }
    }

    /// Number of syncs that were affected.
    #[must_use]
    pub fn hits(&self) -> usize {
        let record = std::fs::read_to_string(&self.record).unwrap_or_default();
        let hit = |line: &&str| line.contains("(INJECTED)") || line.contains("(DELAYED)");
        record.lines().filter(hit).count()
    }

    fn attach(&mut self, rig: &Rig) -> Result<(), String> {
        let pid = rig.pid(self.node);
        let threads = self.threads(pid);
        if threads.is_empty() {
            return Err(format!(
                "node {} has no thread that writes the disk",
                self.node
            ));
        }
        self.record = rig.folder().join(format!("strace-{}", rig.name(self.node)));
        drop(std::fs::remove_file(&self.record));
        let said = std::fs::File::create(self.record.with_extension("err"))
            .map_err(|error| format!("cannot create a file for the output of strace: {error}"))?;
        // `-f` also traces threads that a traced one starts.
        let tracer = Command::new("strace")
            .arg("-f")
            .args([
                "-e",
                &format!("trace={SYNC_CALLS}"),
                "-e",
                &self.what.inject(),
            ])
            .args(["-o", text(&self.record)])
            .args(
                threads
                    .iter()
                    .flat_map(|thread| ["-p".to_owned(), thread.to_string()]),
            )
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(said)
            .spawn()
            .map_err(|error| format!("cannot run strace: {error}"))?;
        let expected = tracer.id().to_string();
        self.tracer = Some(tracer);
        let attached = until(ATTACH_TIMEOUT, || {
            // A thread whose sync failed may have ended already.
            let mut there = threads
                .iter()
                .filter_map(|thread| tracer_of(pid, *thread))
                .peekable();
            (there.peek().is_some() || self.hits() > 0) && there.all(|tracer| tracer == expected)
        });
        if attached {
            return Ok(());
        }
        let said = std::fs::read_to_string(self.record.with_extension("err"));
        Err(format!("strace is not attached: {said:?}"))
    }

    /// The threads to trace: those that write the disk. If syncs lie, it is all threads, because one honest sync could
    /// save what the power cut must lose.
    fn threads(&self, pid: i32) -> Vec<i32> {
        let all = tasks(pid);
        if self.what == SyncFault::Lies {
            return all;
        }
        all.into_iter()
            .filter(|thread| writes(pid, *thread))
            .collect()
    }

    fn detach(&mut self) -> Result<(), String> {
        let Some(mut tracer) = self.tracer.take() else {
            return Ok(());
        };
        let pid = i32::try_from(tracer.id()).ok().and_then(Pid::from_raw);
        if let (Some(pid), Ok(None)) = (pid, tracer.try_wait()) {
            // After SIGINT, strace detaches and the threads continue.
            kill_process(pid, Signal::INT)
                .map_err(|error| format!("cannot send a signal to strace: {error}"))?;
        }
        if until(ATTACH_TIMEOUT, || matches!(tracer.try_wait(), Ok(Some(_)))) {
            return Ok(());
        }
        drop(tracer.kill());
        drop(tracer.wait());
        Err("strace had to be killed".to_owned())
    }
}

impl Fault for BadSync {
    fn label(&self) -> String {
        let what = match self.what {
            SyncFault::FailsOnce => "fail once".to_owned(),
            SyncFault::Fails => "fail".to_owned(),
            SyncFault::Waits(time) => format!("take {time:?} more"),
            SyncFault::Lies => "lie".to_owned(),
        };
        format!("node {}'s syncs {what}", self.node)
    }

    fn inject(&mut self, rig: &Rig) -> Injected {
        Injected::from_result(self.detach().and_then(|()| self.attach(rig)))
    }

    fn took_effect(&mut self, _rig: &Rig) -> Injected {
        Injected::if_true(self.hits() > 0, || {
            format!("{}: no sync was affected", self.label())
        })
    }

    fn heal(&mut self, _rig: &Rig) -> Injected {
        Injected::from_result(self.detach())
    }
}

impl Drop for BadSync {
    fn drop(&mut self) {
        drop(self.detach());
    }
}

/// The threads of a process.
fn tasks(pid: i32) -> Vec<i32> {
    let tasks = std::fs::read_dir(format!("/proc/{pid}/task"));
    let tasks = tasks.into_iter().flatten().flatten();
    tasks
        .filter_map(|task| task.file_name().to_str()?.parse().ok())
        .collect()
}

/// Whether this thread only writes the node's disk: the log's writer, or a thread of RocksDB.
fn writes(pid: i32, thread: i32) -> bool {
    let name = std::fs::read_to_string(format!("/proc/{pid}/task/{thread}/comm"));
    name.is_ok_and(|name| name.starts_with("log-writer") || name.starts_with("rocksdb"))
}

/// The process id of a thread's tracer.
fn tracer_of(pid: i32, thread: i32) -> Option<String> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/task/{thread}/status")).ok()?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("TracerPid:"))?;
    Some(line.trim().to_owned())
}

/// Bytes that may be free right after the disk was filled, in addition to `leave`: the file system rounds to blocks.
const ROUNDING_BYTES: u64 = 1 << 20;
/// The same after some time, because the node deletes files that it has replaced.
const DELETED_BYTES: u64 = 16 << 20;

/// A disk with at most `leave` free bytes.
#[derive(Clone, Debug)]
pub struct FullDisk {
    /// Position of the node.
    pub node: usize,
    /// Bytes that stay free.
    pub leave: u64,
}

impl FullDisk {
    fn check_free(&self, rig: &Rig, tolerance: u64) -> Injected {
        match rig.disk(self.node).free() {
            Ok(free) => Injected::if_true(free <= self.leave.saturating_add(tolerance), || {
                format!("{free} bytes are free")
            }),
            Err(why) => Injected::Indeterminate(why),
        }
    }
}

impl Fault for FullDisk {
    fn label(&self) -> String {
        format!("node {}'s disk has {} bytes left", self.node, self.leave)
    }

    fn inject(&mut self, rig: &Rig) -> Injected {
        Injected::from_result(rig.disk(self.node).fill(self.leave))
            .and(self.check_free(rig, ROUNDING_BYTES))
    }

    fn took_effect(&mut self, rig: &Rig) -> Injected {
        self.check_free(rig, DELETED_BYTES)
    }

    fn heal(&mut self, rig: &Rig) -> Injected {
        Injected::from_result(rig.disk(self.node).free_ballast())
    }
}

/// A flipped byte in a file of a node that does not run. [`Fault::heal`] does nothing, because the node must repair
/// itself.
#[derive(Clone, Debug)]
pub struct FlippedByte {
    /// Position of the node.
    pub node: usize,
    /// The file.
    pub file: PathBuf,
    /// Position of the byte in the file.
    pub offset: u64,
}

impl Fault for FlippedByte {
    fn label(&self) -> String {
        let name = self.file.file_name().unwrap_or_default();
        format!(
            "node {}'s {} is flipped at {}",
            self.node,
            name.display(),
            self.offset
        )
    }

    fn inject(&mut self, _rig: &Rig) -> Injected {
        Injected::from_result(image::flip(&self.file, self.offset))
    }

    fn took_effect(&mut self, _rig: &Rig) -> Injected {
        Injected::Installed
    }

    fn heal(&mut self, _rig: &Rig) -> Injected {
        Injected::Installed
    }
}

/// An empty disk in place of the node's own. The node is killed before and started after the change. [`Fault::heal`]
/// does nothing, because the cluster must rebuild the node.
#[derive(Clone, Debug)]
pub struct WipedDisk(pub usize);

impl Fault for WipedDisk {
    fn label(&self) -> String {
        format!("node {}'s disk is empty", self.0)
    }

    fn inject(&mut self, rig: &Rig) -> Injected {
        rig.kill(self.0);
        let wiped = rig.disk(self.0).wipe();
        rig.start_node(self.0);
        Injected::from_result(wiped)
    }

    fn took_effect(&mut self, _rig: &Rig) -> Injected {
        Injected::Installed
    }

    fn heal(&mut self, _rig: &Rig) -> Injected {
        Injected::Installed
    }
}

/// A [saved](crate::rig::image::Image::save) copy in place of the node's present disk. The node is killed before and
/// started after the change. [`Fault::heal`] does nothing, because the cluster must rebuild the node.
#[derive(Clone, Debug)]
pub struct OldDisk {
    /// Position of the node.
    pub node: usize,
    /// The name of the saved copy.
    pub saved: String,
}

impl Fault for OldDisk {
    fn label(&self) -> String {
        format!("node {}'s disk is an old one", self.node)
    }

    fn inject(&mut self, rig: &Rig) -> Injected {
        rig.kill(self.node);
        let restored = rig.disk(self.node).restore(&self.saved);
        rig.start_node(self.node);
        Injected::from_result(restored)
    }

    fn took_effect(&mut self, _rig: &Rig) -> Injected {
        Injected::Installed
    }

    fn heal(&mut self, _rig: &Rig) -> Injected {
        Injected::Installed
    }
}
