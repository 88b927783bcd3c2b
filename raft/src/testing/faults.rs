//! Faults of the disks of a test's machines.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use model::id::{GroupId, NodeId};
use model::meta::NodeAddress;
use storage::db::StateConfig;
use storage::disk::{CrashKeeps, Disk, SimDisk, SimImage};
use storage::incarnation::IncarnationCounter;
use storage::log::{ManualWriter, StepResult};
use storage::memory::MemoryDisk;
use storage::state::StateEngine;
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};
use tokio_util::task::TaskTracker;

use super::{Cluster, Machine, PATIENCE};
use crate::host::recovery::{RecoveryError, RecoveryReport, Survivor, recover_from};
use crate::host::{Engines, HostHandle, LogWriter};
use crate::transport::testing::Net;

/// The durable content of a machine's disks at one moment, like an old backup of them.
#[derive(Debug)]
pub struct DiskImage {
    log: SimImage,
    own: SimImage,
    state: MemoryDisk,
}

/// The address that a node announces to the cluster: none, unless the test has set its address in the network.
pub(super) fn own_address(net: &Net, node: NodeId) -> NodeAddress {
    NodeAddress {
        peer: net
            .address_of(node)
            .map_or_else(String::new, |at| at.to_string()),
        ..NodeAddress::default()
    }
}

/// Calls a node from one that is starting, so that they greet each other. Blocks.
#[expect(
    clippy::disallowed_methods,
    reason = "the host that starts waits for this, in a function that is not async"
)]
pub(super) fn greet(host_handle: &HostHandle, peer: NodeId) {
    let call = host_handle
        .peers
        .call(peer, GroupId::Meta, Bytes::new(), PATIENCE);
    let answer = tokio::task::block_in_place(|| Handle::current().block_on(call));
    // A refusal ends the node, which the test sees.
    drop(answer);
}

/// A thread, or on a runtime with one thread a task, so that a test can run in virtual time.
fn log_writer(tasks: TaskTracker) -> LogWriter {
    if !crate::blocking::runs_inline() {
        return LogWriter::Thread;
    }
    LogWriter::Manual(Box::new(move |writer| drop(tasks.spawn(write_log(writer)))))
}

/// Runs a log's writer until the log is closed.
async fn write_log(mut writer: ManualWriter) {
    const RETRY_INTERVAL: Duration = Duration::from_millis(50);
    loop {
        match writer.run_until_idle() {
            StepResult::Ended => return,
            StepResult::Idle(None) => writer.wait_for_work().await,
            StepResult::Idle(Some(limit)) => drop(timeout(limit, writer.wait_for_work()).await),
            StepResult::Full | StepResult::Progressed | StepResult::Written => {
                sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

impl Machine {
    /// What a host stores on: the simulated disks, with the state in RocksDB if there is a folder for it.
    pub(super) fn engines(&self, node: NodeId, rocksdb: Option<&Path>) -> Engines {
        let (state, groups) = match rocksdb {
            Some(folder) => {
                let engine = StateEngine::rocksdb(StateConfig::default());
                let engine = engine.expect("RocksDB starts its threads");
                (engine, folder.join(node.to_string()))
            }
            None => (StateEngine::Memory(self.state.clone()), PathBuf::new()),
        };
        Engines {
            log: Arc::new(self.log.clone()),
            own: Arc::new(self.own.clone()),
            state,
            groups,
            writer: log_writer(self.tasks.clone()),
        }
    }
}

impl Cluster {
    fn stopped_machine(&mut self, node: NodeId) -> &mut Machine {
        let machine = self.machines.get_mut(&node).expect("the machine was added");
        assert!(machine.host.is_none(), "{node} runs");
        machine
    }

    /// The disk of a node's log, to make it fail.
    ///
    /// # Panics
    /// When there is no such machine.
    #[must_use]
    pub fn log_disk(&self, node: NodeId) -> &SimDisk {
        let machine = self.machine(node);
        &machine.log
    }

    /// The disk of a node's own files, to make it fail.
    ///
    /// # Panics
    /// When there is no such machine.
    #[must_use]
    pub fn own_files(&self, node: NodeId) -> &SimDisk {
        let machine = self.machine(node);
        &machine.own
    }

    /// What the node's state is stored on.
    ///
    /// # Panics
    /// When there is no such machine.
    #[must_use]
    pub fn state_disk(&self, node: NodeId) -> &MemoryDisk {
        &self.machine(node).state
    }

    /// Starts all nodes that do not run, but this one.
    ///
    /// # Panics
    /// When one does not start.
    pub async fn start_all_except(&mut self, but: NodeId) {
        let nodes: Vec<NodeId> = self.machines.keys().copied().collect();
        for node in nodes.into_iter().filter(|node| *node != but) {
            self.start(node).await.expect("the node starts");
        }
    }

    /// Examines the disks of a node that does not run. With `accept_loss`, changes them so that the node continues
    /// alone.
    ///
    /// # Errors
    /// See [`RecoveryError`].
    ///
    /// # Panics
    /// When there is no such machine.
    pub fn recover(
        &self,
        node: NodeId,
        accept_loss: bool,
    ) -> Result<RecoveryReport, RecoveryError> {
        self.recover_with(node, &[], accept_loss)
    }

    /// The same with the disks of other survivors.
    ///
    /// # Errors
    /// As the recovery.
    pub fn recover_with(
        &self,
        node: NodeId,
        others: &[NodeId],
        accept_loss: bool,
    ) -> Result<RecoveryReport, RecoveryError> {
        let open = |&node: &NodeId| {
            Survivor::open(
                self.machine(node).engines(node, self.rocksdb.as_deref()),
                self.tuning.log.clone(),
            )
        };
        recover_from(
            open(&node)?,
            &others.iter().map(open).collect::<Result<Vec<_>, _>>()?,
            accept_loss,
        )
    }

    /// Cuts the power of a machine on which no host runs. `keeps` says what stays of its unsynced writes.
    ///
    /// # Panics
    /// When there is no such machine, or a host runs there.
    pub fn cut_power(&mut self, node: NodeId, keeps: CrashKeeps) {
        let machine = self.stopped_machine(node);
        machine.log = machine.log.crash(keeps);
        machine.own = machine.own.crash(keeps);
        machine.state.crash();
    }

    /// The durable content of a node's disks now.
    ///
    /// # Panics
    /// When there is no such machine.
    #[must_use]
    pub fn image(&self, node: NodeId) -> DiskImage {
        let machine = self.machine(node);
        DiskImage {
            log: machine.log.image(),
            own: machine.own.image(),
            state: machine.state.image(),
        }
    }

    /// Sets the log of a node that does not run back to an old image, but not its restart counter, as if later writes
    /// of the log were not durable.
    ///
    /// # Panics
    /// When there is no such machine, or it runs.
    pub fn restore_log(&mut self, node: NodeId, image: &DiskImage) {
        let machine = self.stopped_machine(node);
        let counter = |disk: &SimDisk| {
            let disk: Arc<dyn Disk> = Arc::new(disk.clone());
            IncarnationCounter::open(&disk, || 0).expect("the restart counter is read")
        };
        let restart_counter = counter(&machine.log).current();
        machine.log = machine.log.restore(&image.log);
        let mut old = counter(&machine.log);
        while old.current() < restart_counter {
            old.increment().expect("the restart counter is raised");
        }
    }

    /// Puts an old image on the disks of a node that does not run.
    ///
    /// # Panics
    /// When there is no such machine, or it runs.
    pub fn restore(&mut self, node: NodeId, image: &DiskImage) {
        let machine = self.stopped_machine(node);
        machine.log = machine.log.restore(&image.log);
        machine.own = machine.own.restore(&image.own);
        machine.state = image.state.image();
    }
}
