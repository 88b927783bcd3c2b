//! I-6, monotonic: while a node runs, its term, its committed, applied and purged indexes and its log time never go
//! back. The purged index is never above the applied one, and neither the applied nor the committed one is above the
//! end of the log. Only while a snapshot is installed, the state is ahead of the log, until the log is purged.
//!
//! Source: "Monotonic Term/Commit/Applied/Vote" and "State Ordering" in openraft's `tests-turmoil`; R-6 (`raft`), S-4
//! (`model`). A crash may undo what was not durable, so numbers are compared only between two restarts.
//!
//! A replica that returns to a node which has deleted it begins with an empty log and state. Its term and the index of
//! its departure still never go back.

use std::collections::BTreeMap;
use std::time::Duration;

use model::id::{GroupId, NodeId};
use model::time::UnixMillis;
use raft::host::ReplicaFacts;

use super::{ClusterView, Invariant, Life, Violation};

const ID: &str = "I-6 monotonic";
/// Time limit for the purge of the log after a snapshot was installed.
const PURGE_TIMEOUT: Duration = Duration::from_millis(10);

type Numbers<const COUNT: usize> = [(&'static str, u64); COUNT];

/// The newest numbers of each replica in each of its lives.
#[derive(Debug, Default)]
pub struct Monotonic {
    newest: BTreeMap<Life, Numbers<5>>,
    /// The numbers that outlast a deletion, since the node's last start.
    lasting: BTreeMap<(GroupId, NodeId, u64), Numbers<2>>,
    /// The time since which the state of a replica is ahead of its log.
    ahead: BTreeMap<Life, Duration>,
}

fn index(id: Option<storage::log::LogId>) -> u64 {
    id.map_or(0, |id| id.index)
}

fn numbers(replica: &ReplicaFacts) -> Numbers<5> {
    let UnixMillis(log_time) = replica.log_time;
    [
        ("term", replica.vote.map_or(0, |vote| vote.term)),
        ("committed", index(replica.committed)),
        ("applied", index(replica.applied)),
        ("purged", index(replica.log.purged)),
        ("log time", log_time),
    ]
}

impl Invariant for Monotonic {
    fn check(&mut self, moment: &ClusterView<'_>) -> Result<(), Violation> {
        for (group, replicas) in &moment.replicas {
            for seen in replicas {
                let now = numbers(seen.replica);
                let key = seen.life();
                let lasting = [now[0], ("departure", seen.replica.departed_at)];
                let process = (*group, seen.node, seen.incarnation);
                let lasted = self.lasting.insert(process, lasting).unwrap_or_default();
                let before = self.newest.insert(key, now).unwrap_or_default();
                let mut pairs = before.iter().zip(&now).chain(lasted.iter().zip(&lasting));
                let back = pairs.find(|(old, new)| new.1 < old.1);
                if let Some(((_, old), (what, new))) = back {
                    let text = format!(
                        "the {what} of {group} at {} went from {old} to {new}",
                        seen.node
                    );
                    return Err(Violation { id: ID, text });
                }
                let [_, _, (_, applied), (_, purged), _] = now;
                let last = seen.replica.log.last.map_or(0, |id| id.index);
                if applied <= last {
                    self.ahead.remove(&key);
                }
                let installs = index(seen.replica.installed) == applied;
                let is_wrong = applied > last
                    && (!installs
                        || moment.at > *self.ahead.entry(key).or_insert(moment.at) + PURGE_TIMEOUT);
                if purged > applied || is_wrong {
                    let text = format!(
                        "the log of {group} at {} is purged up to {purged}, applied up to {applied}, and ends at {last}",
                        seen.node
                    );
                    return Err(Violation { id: ID, text });
                }
            }
        }
        Ok(())
    }
}
