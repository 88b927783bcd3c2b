//! I-8, one shard: one shard serves a session. A shard has rows of other slots only while it prunes after a split. A
//! leader that would answer from its state has no slot of a shard that was split off.
//!
//! Source: `model::placement`, `model::shard::split`. This concerns the shards of one region. Other regions have copies
//! of the session, or know where it is, in their shards for the same slot. At the end of a run, `sim::regions` checks
//! that it lives in one region.

use std::collections::BTreeMap;

use model::id::{GroupId, RegionId, ShardId};
use model::placement::{ShardTable, SlotRange};
use storage::log::LogId;

use super::{ClusterView, Invariant, Life, ReplicaView, Violation};

const ID: &str = "I-8 one shard";

/// The slots that the states of replicas have named.
#[derive(Debug, Default)]
pub struct OneShard {
    /// Those of each replica, with the entry that it had applied then.
    of_replicas: BTreeMap<Life, (Option<LogId>, SlotRange)>,
    /// Those that each shard was first seen with, if it was split or comes from a split.
    of_shards: BTreeMap<(RegionId, ShardId), SlotRange>,
}

impl Invariant for OneShard {
    fn check(&mut self, moment: &ClusterView<'_>) -> Result<(), Violation> {
        let founding = ShardTable::new(moment.founded_shards);
        for seen in moment.replicas.values().flatten() {
            let GroupId::Shard(region, shard) = seen.replica.group else {
                continue;
            };
            if let Some(state) = &seen.state {
                let mut slots = founding.slots(shard);
                if let Some(split) = &seen.split {
                    slots = split.slots;
                    self.of_shards.entry((region, shard)).or_insert(slots);
                }
                self.of_replicas.insert(seen.life(), (state.applied, slots));
                check_rows(seen, slots)?;
            }
            self.check_leader(seen, region, shard)?;
        }
        Ok(())
    }
}

impl OneShard {
    /// A leader with a lease that has applied its whole log knows each split of its shard.
    fn check_leader(
        &self,
        seen: &ReplicaView<'_>,
        region: RegionId,
        shard: ShardId,
    ) -> Result<(), Violation> {
        let replica = seen.replica;
        let Some((applied, own)) = self.of_replicas.get(&seen.life()) else {
            return Ok(());
        };
        if !replica.has_lease || *applied != replica.applied || *applied != replica.log.last {
            return Ok(());
        }
        // A child has a higher number than its parent.
        for ((other_region, other), slots) in &self.of_shards {
            if *other_region == region && *other > shard && slots.overlaps(*own) {
                let text = format!(
                    "{} serves {own:?} in {}, but shard {} has {slots:?}",
                    seen.node, replica.group, other.0
                );
                return Err(Violation { id: ID, text });
            }
        }
        Ok(())
    }
}

fn check_rows(seen: &ReplicaView<'_>, slots: SlotRange) -> Result<(), Violation> {
    let stray = match &seen.split {
        Some(split) if split.is_pruning => None,
        Some(split) => split.foreign_row.map(|key| format!("the row {key:?}")),
        None => {
            let mut sessions = seen.state.iter().flat_map(|state| &state.sessions);
            let stray = sessions.find(|session| !slots.contains(session.slot()));
            stray.map(|session| format!("the session {session}"))
        }
    };
    stray.map_or(Ok(()), |stray| {
        let (group, node) = (seen.replica.group, seen.node);
        let text = format!("{group} at {node} has {stray}, which belongs to another shard");
        Err(Violation { id: ID, text })
    })
}
