//! Collects the state of all replicas for the invariants, some fifty times in a virtual second.
//!
//! For each life of a replica, it keeps the ids and hashes of the log entries, and reads only those that have changed.

use std::collections::{BTreeMap, BTreeSet};

use model::id::{GroupId, NodeId};
use model::state::StateError;
use raft::host::{InspectedReplica, StateHash};
use storage::log::LogId;
use tokio::time::Instant;

use super::machine::Machine;
use crate::invariants::split_shard::SplitShard;
use crate::invariants::{self, ClusterView, Invariant, Life, ReplicaView, Violation};

/// The entries of a log by index, each with its id and a hash of its payload.
type Entries = BTreeMap<u64, (LogId, u64)>;

/// The invariants of a run, and what they have been shown.
pub(super) struct Observer {
    began: Instant,
    founded_shards: u16,
    invariants: Vec<Box<dyn Invariant>>,
    logs: BTreeMap<Life, Entries>,
    /// The last applied entry when the state of each replica was last hashed.
    hashed: BTreeMap<Life, Option<LogId>>,
    /// The highest committed index that each node is known to have acknowledged.
    acknowledged: BTreeMap<(GroupId, NodeId), u64>,
}

/// What a replica shows at one moment.
struct Observation {
    life: Life,
    incarnation: u64,
    replica: InspectedReplica,
    changed: Option<u64>,
    state: Option<StateHash>,
    split: Option<SplitShard>,
}

impl Observer {
    pub(super) fn new(founded_shards: u16) -> Self {
        Self {
            began: Instant::now(),
            founded_shards,
            invariants: invariants::all(),
            logs: BTreeMap::new(),
            hashed: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
        }
    }

    /// Checks all running replicas. With `states`, it also compares their states. The disks of `excused` nodes may
    /// fail.
    pub(super) fn look<'a>(
        &mut self,
        machines: impl Iterator<Item = &'a Machine>,
        states: bool,
        excused: &BTreeSet<NodeId>,
    ) -> Result<(), Violation> {
        let mut looks = Vec::new();
        for machine in machines {
            let Some(host) = machine.host() else { continue };
            // A log that has failed does not answer any more, so its positions do not change. Its node ends soon.
            if excused.contains(&machine.node) && host.log_has_failed() {
                continue;
            }
            for replica in host.inspect() {
                let life = Life::of(&replica, machine.node, machine.incarnation);
                let changed = self.read(life, &replica)?;
                // Hashing damaged state would find the damage, which the node must do itself.
                let readable = states && !machine.state.is_damaged(replica.group.to_raw());
                let state = self.state(life, &replica, readable)?;
                let split = if state.is_some() && replica.group.region().is_some() {
                    SplitShard::read(&replica.raw_view())
                        .map_err(|error| unreadable(life, &error))?
                } else {
                    None
                };
                for (node, index) in &replica.acknowledged {
                    let known = self.acknowledged.entry((replica.group, *node)).or_default();
                    *known = (*known).max(*index);
                }
                looks.push(Observation {
                    life,
                    incarnation: machine.incarnation,
                    replica,
                    changed,
                    state,
                    split,
                });
            }
        }
        let mut moment = ClusterView {
            at: self.began.elapsed(),
            founded_shards: self.founded_shards,
            replicas: BTreeMap::new(),
        };
        for look in &looks {
            let Life { group, node, .. } = look.life;
            let Some(entries) = self.logs.get(&look.life) else {
                continue;
            };
            moment.replicas.entry(group).or_default().push(ReplicaView {
                node,
                incarnation: look.incarnation,
                replica: &look.replica,
                entries,
                changed: look.changed,
                state: look.state.clone(),
                split: look.split.clone(),
            });
        }
        for invariant in &mut self.invariants {
            invariant.check(&moment)?;
        }
        Ok(())
    }

    /// Checks that a node has everything that it acknowledged.
    pub(super) fn has_all(&self, machine: &Machine) -> Result<(), Violation> {
        let Some(host) = machine.host() else {
            return Ok(());
        };
        for replica in host.inspect() {
            let acknowledged = self.acknowledged.get(&(replica.group, machine.node));
            let acknowledged = acknowledged.copied().unwrap_or(0);
            let last = replica.log.last.map_or(0, |id| id.index);
            // What it had acknowledged before it deleted an earlier replica, the leader has released.
            if last < acknowledged && acknowledged > replica.departed_at {
                let (node, group) = (machine.node, replica.group);
                return Err(Violation {
                    id: "R-4 a disk that lost something is refused",
                    text: format!(
                        "{node} runs with {group} up to {last}, but had acknowledged it up to {acknowledged}"
                    ),
                });
            }
        }
        Ok(())
    }

    /// Updates the known entries of a log. Returns the first index that is new.
    fn read(&mut self, life: Life, replica: &InspectedReplica) -> Result<Option<u64>, Violation> {
        let known = self.logs.entry(life).or_default();
        let purged = replica.log.purged.map_or(0, |id| id.index);
        if known
            .first_key_value()
            .is_some_and(|(first, _)| *first <= purged)
        {
            *known = known.split_off(&(purged + 1));
        }
        let last = replica.log.last.map_or(0, |id| id.index);
        // Goes back from the end of the known entries to the last one that is unchanged.
        let mut from = known.keys().next_back().map_or(purged + 1, |last| last + 1);
        while from > purged + 1
            && known.get(&(from - 1)).map(|(id, _)| *id) != replica.id_at(from - 1)
        {
            from -= 1;
        }
        drop(known.split_off(&from));
        if from > last {
            return Ok(None);
        }
        let found = replica.entries(from, last + 1).map_err(|error| Violation {
            id: "the log can be read",
            text: format!("{} of {}: {error}", life.group, life.node),
        })?;
        let first = found.first().map(|(id, _)| id.index);
        known.extend(found.into_iter().map(|entry| (entry.0.index, entry)));
        Ok(first)
    }

    /// The hash of a replica's state, if it is `wanted` and the replica has applied entries since the last one.
    fn state(
        &mut self,
        life: Life,
        replica: &InspectedReplica,
        wanted: bool,
    ) -> Result<Option<StateHash>, Violation> {
        if !wanted || self.hashed.get(&life) == Some(&replica.applied) {
            return Ok(None);
        }
        self.hashed.insert(life, replica.applied);
        let state = replica.state().map_err(|error| unreadable(life, &error))?;
        Ok(Some(state))
    }
}

fn unreadable(life: Life, error: &StateError) -> Violation {
    let text = format!("{} of {}: {error}", life.group, life.node);
    Violation::new("the state can be read", text)
}
