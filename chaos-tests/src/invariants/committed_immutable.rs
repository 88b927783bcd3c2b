//! I-5, committed entries are immutable: an entry that any node knew as committed is the only one that is ever
//! committed at its index. A running node loses it only by a purge.
//!
//! Source: "Committed Immutable" in openraft's `tests-turmoil`; R-1 (`raft`).

use std::collections::BTreeMap;

use model::id::GroupId;
use storage::log::LogId;

use super::{ClusterView, Invariant, Life, Violation};

const ID: &str = "I-5 committed is immutable";

/// The entry that was committed at each index, and up to where each replica was checked.
#[derive(Debug, Default)]
pub struct CommittedImmutable {
    committed: BTreeMap<(GroupId, u64), (LogId, u64)>,
    checked: BTreeMap<Life, u64>,
}

impl Invariant for CommittedImmutable {
    fn check(&mut self, moment: &ClusterView<'_>) -> Result<(), Violation> {
        for (group, replicas) in &moment.replicas {
            for seen in replicas {
                let Some(upto) = seen.replica.committed else {
                    continue;
                };
                let checked = self.checked.entry(seen.life()).or_default();
                // Entries that were replaced in the log are checked again, because they may have been committed before.
                let from = seen
                    .changed
                    .map_or(*checked + 1, |changed| changed.min(*checked + 1));
                let known = seen
                    .entries
                    .range(from..)
                    .take_while(|(index, _)| **index <= upto.index);
                for (index, entry) in known {
                    let first = *self.committed.entry((*group, *index)).or_insert(*entry);
                    if first != *entry {
                        let text = format!(
                            "{} has {} of {group} as committed, but {} was committed at this index",
                            seen.node, entry.0, first.0
                        );
                        return Err(Violation { id: ID, text });
                    }
                }
                let last = seen.replica.log.last;
                if last.is_none_or(|last| last.index < (*checked).min(upto.index)) {
                    let text = format!(
                        "{} knew {group} as committed up to index {checked}, but its log ends at {last:?}",
                        seen.node
                    );
                    return Err(Violation { id: ID, text });
                }
                *checked = upto.index;
            }
        }
        Ok(())
    }
}
