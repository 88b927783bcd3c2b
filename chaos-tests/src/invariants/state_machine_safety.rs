//! I-4, state machine safety: no two replicas ever apply different entries at one index, also across restarts.
//!
//! Source: Ongaro and Ousterhout, figure 3; R-3 (`raft::state_machine`). Only applied entries that are still in the log
//! are checked.

use std::collections::BTreeMap;

use model::id::GroupId;
use storage::log::LogId;

use super::{ClusterView, Invariant, Life, Violation};

const ID: &str = "I-4 state machine safety";

/// The entry that was applied at each index, and up to where each replica was checked.
#[derive(Debug, Default)]
pub struct StateMachineSafety {
    applied: BTreeMap<(GroupId, u64), (LogId, u64)>,
    checked: BTreeMap<Life, u64>,
}

impl Invariant for StateMachineSafety {
    fn check(&mut self, moment: &ClusterView<'_>) -> Result<(), Violation> {
        for (group, replicas) in &moment.replicas {
            for seen in replicas {
                let Some(upto) = seen.replica.applied else {
                    continue;
                };
                let checked = self.checked.entry(seen.life()).or_default();
                if *checked >= upto.index {
                    continue;
                }
                for (index, entry) in seen.entries.range(*checked + 1..=upto.index) {
                    let first = *self.applied.entry((*group, *index)).or_insert(*entry);
                    if first != *entry {
                        let text = format!(
                            "{} applied {} of {group}, but {} was applied at this index",
                            seen.node, entry.0, first.0
                        );
                        return Err(Violation { id: ID, text });
                    }
                }
                *checked = upto.index;
            }
        }
        Ok(())
    }
}
