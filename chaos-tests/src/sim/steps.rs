//! Kills nodes at certain steps: right after a node installed a snapshot, while a replica or a node is rebuilt, and
//! between the admission of a node and its first start.
//!
//! Such a fault first causes the step and waits for it. It is counted when the node is killed.

use std::sync::atomic::{AtomicBool, Ordering};

use model::id::NodeId;
use parking_lot::Mutex;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use storage::disk::CrashKeeps;
use tokio::sync::Notify;

use super::faults::Fault;
use super::machine::Machine;
use super::world::{Action, World};

/// Reports which nodes install snapshots while a fault waits for that.
#[derive(Default)]
pub(super) struct InstallWatch {
    is_awaited: AtomicBool,
    nodes: Mutex<Vec<NodeId>>,
    arrived: Notify,
}

impl InstallWatch {
    /// A node has installed a snapshot.
    pub(super) fn installed(&self, node: NodeId) {
        if self.is_awaited.load(Ordering::Relaxed) {
            self.nodes.lock().push(node);
            self.arrived.notify_one();
        }
    }

    /// Waits for the next installation.
    pub(super) async fn next(&self) {
        self.arrived.notified().await;
    }
}

impl World {
    /// Causes the step of this fault. The node that makes the step is killed then.
    pub(super) fn await_step(&mut self, fault: Fault) {
        match fault {
            Fault::KillAfterInstall => {
                self.lab.installs.is_awaited.store(true, Ordering::Relaxed);
                self.purge_logs(Fault::PurgeLogsAndCut);
            }
            Fault::KillInRebuild => {
                let Some(node) = self.victim().filter(|node| self.may_lose_disk(*node)) else {
                    return;
                };
                // Either a single replica or the whole node is rebuilt.
                if self.dice.random_ratio(1, 2) {
                    self.damage_state(node);
                } else {
                    self.trace_fault(format!("the disks of {node} are wiped"));
                    self.wipe(node);
                }
            }
            _ => return self.add_node(true),
        }
        self.awaited_step = Some(fault);
    }

    /// Plans the death of a node that has made the awaited step.
    pub(super) fn follow_steps(&mut self) {
        let Some(fault) = self.awaited_step else {
            return;
        };
        let node = if fault == Fault::KillAfterInstall {
            self.lab.installs.nodes.lock().pop()
        } else {
            let mut running = self.machines.values().filter_map(Machine::host);
            let rebuilds = running
                .find(|host| !host.repairs().is_empty() || self.members.takes_a_place(host.node()));
            rebuilds.map(|host| host.node())
        };
        let Some(node) = node else { return };
        self.awaited_step = None;
        self.lab.installs.is_awaited.store(false, Ordering::Relaxed);
        self.lab.installs.nodes.lock().clear();
        // The leader learns that a snapshot is installed before its follower has durably purged the log.
        let millis = match fault {
            Fault::KillAfterInstall => {
                *[0, 1, 3, 10, 30].choose(&mut self.dice).expect("not empty")
            }
            _ => self.dice.random_range(0..=800),
        };
        self.schedule(millis, Action::Kill(node, fault));
    }

    /// Kills a node at its step.
    pub(super) fn kill_at_step(&mut self, node: NodeId, fault: Fault) {
        if !self.running().contains(&node) {
            return;
        }
        let keeps = [None, Some(CrashKeeps::Nothing), Some(CrashKeeps::Random)];
        let keeps = *keeps.choose(&mut self.dice).expect("not empty");
        self.trace_fault(format!("{fault:?}: {node}, power cut: {keeps:?}"));
        self.kill(node, keeps);
        self.lab.coverage.count(&fault.name());
        self.start_later(node);
    }
}
