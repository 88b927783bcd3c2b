//! Copies of a node's machine. A copy starts beside the original, with its certificate and its disks, at another
//! address.
//!
//! A copy starts only while the original answers and there is no other fault. Then the original must continue. If the
//! original were down, a copy could not be distinguished from its return.

use std::sync::Arc;

use model::id::NodeId;
use rand::RngExt as _;

use super::faults::Fault;
use super::machine::Machine;
use super::world::{Action, World, chain};

/// The names of copies in the simulated network begin here.
const FIRST_COPY: u64 = 1_000;

impl World {
    /// Copies the machine of a random node, and schedules the start and the end of the copy.
    pub(super) fn copy_machine(&mut self) {
        if !self.is_calm() {
            return;
        }
        let port = self.members.next_port();
        let name = NodeId(FIRST_COPY + u64::from(port));
        let Some(node) = self.victim() else { return };
        let Some(machine) = self.machines.get(&node) else {
            return;
        };
        let copy = machine.copy(&self.lab, name, port);
        self.trace_fault(format!("the machine of {node} is copied: {name}"));
        self.members.copies.insert(name, copy);
        let millis = self.dice.random_range(0..=1_500);
        self.schedule(millis, Action::StartCopy(name));
        self.schedule(millis + 4_000, Action::EndCopy(name));
        self.extra_gap = millis + 4_000;
    }

    pub(super) async fn start_copy(&mut self, name: NodeId) {
        let (lab, first) = (Arc::clone(&self.lab), self.first.clone());
        let Some(copy) = self.members.copies.get_mut(&name) else {
            return;
        };
        let started = copy.start(&lab, &first).await;
        self.lab.coverage.count(&Fault::CopyMachine.name());
        match started {
            Ok(()) => self.trace_fault(format!("the copy {name} starts")),
            Err(error) => {
                self.trace_fault(format!("the copy {name} does not start: {}", chain(&error)));
                self.end_copy(name);
            }
        }
    }

    pub(super) fn end_copy(&mut self, name: NodeId) {
        if let Some(mut copy) = self.members.copies.remove(&name) {
            copy.kill(&self.lab, None);
            self.trace_fault(format!("the copy {name} is gone"));
        }
    }

    /// Ends all copies.
    pub(super) fn end_copies(&mut self) {
        let names: Vec<NodeId> = self.members.copies.keys().copied().collect();
        for name in names {
            self.end_copy(name);
        }
    }

    /// Ends the copies that the cluster has refused.
    pub(super) fn look_at_copies(&mut self) {
        let refused = |(name, copy): (&NodeId, &Machine)| Some((*name, copy.fatal()?));
        let refused: Vec<_> = self.members.copies.iter().filter_map(refused).collect();
        for (name, fatal) in refused {
            self.trace_fault(format!("the copy {name} ends: {fatal}"));
            self.lab.coverage.count("copy refused");
            self.end_copy(name);
        }
    }
}
