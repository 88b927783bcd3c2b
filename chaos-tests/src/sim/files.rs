//! Damages small files of nodes at their start: the cluster map, or the restart counters of peers.
//!
//! Other nodes have the same content. So a region must start with everything that it acknowledged, even if all its
//! nodes find such a file damaged.

use model::id::NodeId;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use storage::disk::Disk as _;

use super::faults::Fault;
use super::world::{DiskLoss, World};

/// The map is stored in two files. The newer one counts.
const FILES: [&[&str]; 2] = [&["map", "map-7"], &["peers"]];

impl World {
    /// Kills one node or all, and damages the same small file of each.
    pub(super) fn damage_files(&mut self, fault: Fault) -> bool {
        let files = *FILES.choose(&mut self.dice).expect("there are files");
        let nodes: Vec<NodeId> = if fault == Fault::DamageFile {
            self.victim()
                .filter(|node| self.may_lose_disk(*node))
                .into_iter()
                .collect()
        } else if self.is_whole() {
            self.running()
        } else {
            Vec::new()
        };
        let mut damaged = false;
        for node in nodes {
            let keeps = self.keeps();
            self.kill(node, Some(keeps));
            self.start_later(node);
            if self.damage_files_of(node, files) {
                self.trace_fault(format!("{files:?} of {node} are damaged"));
                damaged = true;
                if fault == Fault::DamageFile {
                    self.disk_losses.insert(node, DiskLoss::Damaged);
                }
            }
        }
        damaged
    }

    fn damage_files_of(&mut self, node: NodeId, files: &[&str]) -> bool {
        let place: usize = self.dice.random_range(0..1 << 20);
        let Some(machine) = self.machines.get(&node) else {
            return false;
        };
        let there = machine.node_files.list().unwrap_or_default();
        let mut damaged = false;
        for file in files
            .iter()
            .filter(|file| there.iter().any(|it| it == *file))
        {
            let length = machine
                .node_files
                .content(file)
                .map_or(0, |content| content.len());
            let place = place.checked_rem(length);
            damaged |=
                place.is_some_and(|place| machine.node_files.flip_bits(file, place, 0x10).is_ok());
        }
        damaged
    }
}
