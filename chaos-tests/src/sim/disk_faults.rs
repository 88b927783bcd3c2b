//! Faults of disks: they are slow, stalled, full or failing for a while, or lose data that was durable.

use std::time::Duration;

use model::id::NodeId;
use rand::RngExt as _;
use storage::disk::CrashKeeps;
use tokio::time::Instant;

use super::faults::Fault;
use super::world::{Action, DiskLoss, World};

/// Minimum age of an old disk, so that peers can recognize it: a node raises its restart counter every five seconds,
/// and sends it to its peers twice a second.
const MIN_IMAGE_AGE: Duration = Duration::from_millis(6_500);

impl World {
    /// Makes a disk slow, stalled, full or failing for a while.
    pub(super) fn disk(&mut self, fault: Fault) -> bool {
        let group = self.any_shard();
        // Only the slow disk of a leader has an effect.
        let leader = self.leader(group).filter(|_| fault == Fault::SlowDisk);
        let Some(node) = leader.or_else(|| self.victim()) else {
            return false;
        };
        let skip = self.dice.random_range(0..6);
        let slow = self.dice.random_range(10..=80);
        let stall = self.dice.random_range(200..=2500);
        let span = self.dice.random_range(300..=3000);
        let on_own = self.dice.random_ratio(1, 5);
        let Some(machine) = self.machines.get_mut(&node) else {
            return false;
        };
        // An error can hit the disk with the log, or the one with the node's own files.
        let disk = if on_own {
            &machine.node_files
        } else {
            &machine.log
        };
        match fault {
            Fault::SlowDisk => {
                machine.pace.set(slow..=slow * 2);
                machine.state.set_stalled(true);
            }
            Fault::StalledDisk => machine
                .pace
                .stall(Instant::now() + Duration::from_millis(stall)),
            Fault::SyncError => disk.fail_sync(skip, std::io::ErrorKind::Other),
            Fault::CutSync => disk.interrupt_sync(skip),
            Fault::WriteError => disk.fail_write(skip, std::io::ErrorKind::Other),
            _ => machine.set_full(true),
        }
        self.trace_fault(format!("{fault:?} at {node}"));
        match fault {
            Fault::SyncError | Fault::CutSync | Fault::WriteError => {
                self.failing_disks.insert(node);
            }
            Fault::FullDisk => {
                self.failing_disks.insert(node);
                self.schedule(span, Action::RestoreDisk(node));
            }
            _ => self.schedule(span, Action::RestoreDisk(node)),
        }
        true
    }

    /// A disk loses something that was durable.
    pub(super) fn hurt(&mut self, fault: Fault) -> bool {
        let Some(node) = self.victim().filter(|node| self.may_lose_disk(*node)) else {
            return false;
        };
        let done = match fault {
            Fault::OldImage => self.old_image(node),
            Fault::Wipe => self.wipe(node),
            _ => self.damage(node, fault == Fault::LostFile),
        };
        if done {
            self.trace_fault(format!("{fault:?} at {node}"));
        }
        done
    }

    /// Puts an old disk into the machine. Peers know the restart counter of a node except for its last few seconds.
    fn old_image(&mut self, node: NodeId) -> bool {
        let Some(machine) = self.machines.get_mut(&node) else {
            return false;
        };
        let Some(image) = machine.image_of_age(MIN_IMAGE_AGE) else {
            return false;
        };
        self.kill(node, Some(CrashKeeps::Nothing));
        if let Some(machine) = self.machines.get_mut(&node) {
            machine.restore(&image);
        }
        self.disk_losses.insert(node, DiskLoss::Old);
        self.start_later(node);
        true
    }

    /// Whether a machine has an old disk that is not replaced yet. Crashes in that time can hide it, as
    /// `docs/design/storage.md` says: peers forget its latest restart counters, and each start of its own adds one.
    pub(super) fn has_old_disk(&self) -> bool {
        self.disk_losses.values().any(|loss| *loss == DiskLoss::Old)
    }

    /// Kills a node, and starts it again later with empty disks.
    pub(super) fn wipe(&mut self, node: NodeId) -> bool {
        self.kill(node, Some(CrashKeeps::Nothing));
        self.disk_losses.insert(node, DiskLoss::Wiped);
        let lab = std::sync::Arc::clone(&self.lab);
        if let Some(machine) = self.machines.get_mut(&node) {
            machine.wipe(&lab);
        }
        self.start_later(node);
        true
    }

    /// Changes a durable byte of the log, or removes one of its segments.
    fn damage(&mut self, node: NodeId, lose: bool) -> bool {
        let keeps = self.keeps();
        self.kill(node, Some(keeps));
        self.start_later(node);
        let Some(machine) = self.machines.get_mut(&node) else {
            return false;
        };
        let damaged = machine.damage(lose);
        if damaged {
            self.disk_losses.insert(node, DiskLoss::Damaged);
        }
        damaged
    }
}
