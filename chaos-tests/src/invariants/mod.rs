//! Invariants of the replicas, which must hold at every moment of a simulation, whatever fault occurs. Each has a file.
//!
//! | id | file | invariant |
//! |---|---|---|
//! | I-1 | [`election_safety`] | one leader for each leadership, one lease at a time |
//! | I-2 | [`log_matching`] | logs that agree in one entry agree in all before it |
//! | I-3 | [`leader_completeness`] | a leader has every entry that was committed before it led |
//! | I-4 | [`state_machine_safety`] | no two replicas apply different entries at one index |
//! | I-5 | [`committed_immutable`] | committed entries never change |
//! | I-6 | [`monotonic`] | terms, commits, purges, applied entries and log time never go back while a replica lives |
//! | I-7 | [`equal_state`] | replicas with the same applied index have the same state |
//! | I-8 | [`one_shard`] | one shard serves a session, and no other keeps its rows |
//! | I-9 | [`ledger_exact`] | a request is applied at most once, and revisions go up by one |
//! | I-10 | [`no_expired_read`] | no expired session is served, none expires early, and "expired" stays so |
//! | I-11 | [`exact_counters`] | each half of a split counts its own sessions |
//!
//! An invariant of replicas (I-1 to I-8, I-11) gets a [`ClusterView`] and keeps what it needs of earlier ones. It reads
//! what a replica exposes of its log and state (`raft::host::InspectedReplica`). I-9 gets every event that a replica
//! applies, and I-10 the answers to clients. The oracle (`sim::oracle`) evaluates these two at the end of a run.
//! `tests` shows for each invariant that a violation is found.

pub mod committed_immutable;
pub mod election_safety;
pub mod equal_state;
pub mod exact_counters;
pub mod leader_completeness;
pub mod ledger_exact;
pub mod log_matching;
pub mod monotonic;
pub mod no_expired_read;
pub mod one_shard;
pub mod split_shard;
pub mod state_machine_safety;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use model::id::{GroupId, NodeId};
use raft::host::{ReplicaFacts, StateHash};
use storage::log::LogId;

use split_shard::SplitShard;

/// One replica at one moment.
#[derive(Debug)]
pub struct ReplicaView<'a> {
    /// The node of the replica.
    pub node: NodeId,
    /// Number of the node's start. It changes with each restart.
    pub incarnation: u64,
    /// What the replica exposes.
    pub replica: &'a ReplicaFacts,
    /// The entries of its log by index, each with its id and a hash of its payload.
    pub entries: &'a BTreeMap<u64, (LogId, u64)>,
    /// The first index with an entry that is new or was replaced since the last moment.
    pub changed: Option<u64>,
    /// A hash of its state. Only some moments have it.
    pub state: Option<StateHash>,
    /// At the same moments, its rows, if its shard was split or comes from a split.
    pub split: Option<SplitShard>,
}

impl ReplicaView<'_> {
    /// The present life of this replica.
    #[must_use]
    pub const fn life(&self) -> Life {
        Life::of(self.replica, self.node, self.incarnation)
    }
}

/// One life of a replica. It ends when its node ends, or deletes the replica because it has moved away.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Life {
    /// The group of the replica.
    pub group: GroupId,
    /// Its node.
    pub node: NodeId,
    incarnation: u64,
    departed_at: u64,
}

impl Life {
    /// The life of a replica on a node that has started `incarnation` times.
    #[must_use]
    pub const fn of(replica: &ReplicaFacts, node: NodeId, incarnation: u64) -> Self {
        Self {
            group: replica.group,
            node,
            incarnation,
            departed_at: replica.departed_at,
        }
    }
}

/// All running replicas at one moment.
#[derive(Debug, Default)]
pub struct ClusterView<'a> {
    /// Time since the start of the run.
    pub at: Duration,
    /// Number of shards with which each region was founded.
    pub founded_shards: u16,
    /// The replicas of each group, ordered by node.
    pub replicas: BTreeMap<GroupId, Vec<ReplicaView<'a>>>,
}

/// A violation of an invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The id of the invariant.
    pub id: &'static str,
    /// What was observed.
    pub text: String,
}

impl Violation {
    pub(crate) const fn new(id: &'static str, text: String) -> Self {
        Self { id, text }
    }
}

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.id, self.text)
    }
}

/// An invariant that is checked at every moment.
pub trait Invariant: Send {
    /// Checks a moment.
    ///
    /// # Errors
    /// The invariant does not hold.
    fn check(&mut self, moment: &ClusterView<'_>) -> Result<(), Violation>;
}

/// All invariants of replicas, for a new run.
#[must_use]
pub fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::new(election_safety::ElectionSafety),
        Box::<log_matching::LogMatching>::default(),
        Box::<leader_completeness::LeaderCompleteness>::default(),
        Box::<state_machine_safety::StateMachineSafety>::default(),
        Box::<committed_immutable::CommittedImmutable>::default(),
        Box::<monotonic::Monotonic>::default(),
        Box::<equal_state::EqualState>::default(),
        Box::<one_shard::OneShard>::default(),
        Box::new(exact_counters::ExactCounters),
    ]
}
