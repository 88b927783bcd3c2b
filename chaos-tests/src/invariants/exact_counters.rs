//! I-11, exact counters: from the entry that divides a shard on, the counters of each half count its own sessions, their
//! bytes and their copies.
//!
//! Source: `model::shard::split`. The rows of the other half do not count, although they are there until they are pruned.

use super::{ClusterView, Invariant, Violation};

const ID: &str = "I-11 exact counters";

/// The check needs only the present state, so this is empty.
#[derive(Debug, Default)]
pub struct ExactCounters;

impl Invariant for ExactCounters {
    fn check(&mut self, moment: &ClusterView<'_>) -> Result<(), Violation> {
        for seen in moment.replicas.values().flatten() {
            let Some(shard) = &seen.split else { continue };
            for tenant in shard.counted.keys().chain(shard.stored.keys()) {
                let counted = shard.counted.get(tenant).copied().unwrap_or_default();
                let stored = shard.stored.get(tenant).copied().unwrap_or_default();
                if counted != stored {
                    let text = format!(
                        "{} at {} has {counted:?} of {tenant:?}, but its counters say {stored:?}",
                        seen.replica.group, seen.node
                    );
                    return Err(Violation { id: ID, text });
                }
            }
        }
        Ok(())
    }
}
