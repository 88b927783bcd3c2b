//! The states of regions: which are lost, which region takes over, and when a lost one has returned.
//!
//! With automatic failover, a region serves a session only while it has its *lease*. Each of its nodes renews the lease
//! here every [`RENEW_INTERVAL`] and counts [`LEASE_DURATION`] from the time of its request. Another node that sees no
//! renewal of the region for [`LOSS_TIMEOUT`] may declare the region lost. By then, the lease has ended on all its
//! nodes, even if clocks run up to a tenth too fast or too slow.
//!
//! Invariants:
//! - LEASE-1: A region is declared lost only if no renewal came between the last one that the declaring node saw and
//!   the declaration.
//! - LEASE-2: While a region is lost, its lease is not renewed.
//! - LEASE-3: A region has returned when each of its shards has received everything that others took over from it.

use std::collections::BTreeSet;
use std::time::Duration;

use bincode::{Decode, Encode};

use super::RegionPhase;
use super::{MetaOutcome, MetaState};
use crate::id::{RegionId, ShardId};
use crate::tagged::Added;
use crate::tenant::CopyRule;
use crate::tenant::replication::successor;
use crate::time::UnixMillis;

/// Interval between two renewals by a node.
pub const RENEW_INTERVAL: Duration = Duration::from_secs(2);
/// Duration of a lease. The node counts it from the time at which it requested the renewal.
pub const LEASE_DURATION: Duration = Duration::from_secs(9);
/// How long an observer must see no renewal of a region before it may declare the region lost.
pub const LOSS_TIMEOUT: Duration = Duration::from_millis(11_250);

const _: () = assert!(
    LOSS_TIMEOUT.as_millis() * 9 * 10 >= LEASE_DURATION.as_millis() * 11 * 10,
    "a clock that is a tenth too slow, and one that is a tenth too fast"
);

/// The state of a region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct RegionState {
    /// How often its lease was renewed.
    pub renewals: u64,
    /// The times of the losses that decide its [probation](Self::probation), the newest first. Since format 16.
    pub recent_losses: Added<Vec<UnixMillis>>,
    /// How often it was lost.
    pub losses: u32,
    /// How far it has joined or left. Since format 15.
    pub phase: Added<Option<RegionPhase>>,
    /// The current loss, if the region is lost or returning.
    pub lost: Option<Loss>,
    /// If it was given up: the time from its loss to its removal. Since format 15.
    pub last_outage: Added<Option<std::ops::Range<UnixMillis>>>,
    /// Whether its sessions must move to other regions.
    pub evacuated: bool,
}

/// The loss of a region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Loss {
    /// Log time at which it was declared.
    pub since: UnixMillis,
    /// Its number among the losses of all regions.
    pub number: u32,
    /// Whether an operator has the region removed with all that only it has. Since format 15.
    pub is_given_up: Added<bool>,
    /// Whether an operator declared it. Then sessions without a lease are taken over, too.
    pub by_operator: bool,
    /// Regions that were lost at that time, too. They take nothing over.
    pub lost_before: BTreeSet<RegionId>,
    /// Those of `lost_before` that have returned since. They may have sessions that others had taken over, so the
    /// shards of this region must receive their changes, too.
    pub returned_since: BTreeSet<RegionId>,
    /// Its shards that have received everything that others took over.
    pub returned_shards: BTreeSet<ShardId>,
}

/// A change of a region's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum RegionCommand {
    /// Renews the region's lease for one of its nodes.
    Renew(RegionId),
    /// Declares a region lost.
    DeclareLost {
        /// The region.
        region: RegionId,
        /// The [`RegionState::renewals`] that the declaring node saw last. `None` if an operator declares the loss.
        renewals: Option<u64>,
    },
    /// Notes that one of the region's shards has received everything that others took over.
    ShardReturned {
        /// The region.
        region: RegionId,
        /// The number of the loss among those of the region.
        loss: u32,
        /// The shard.
        shard: ShardId,
        /// The size of [`Loss::returned_since`] as the shard knew it. If more regions have returned, the shard must
        /// receive their changes first.
        returned_since: usize,
    },
    /// Starts (`true`) or ends (`false`) the evacuation of a region.
    Evacuate(RegionId, bool),
}

impl RegionState {
    /// The name of the state in the admin API.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match &self.lost {
            Some(lost) if lost.returned_shards.is_empty() => "lost",
            Some(_) => "returning",
            None => match self.phase.0 {
                Some(RegionPhase::Founding(_)) => "founding",
                Some(RegionPhase::Copying | RegionPhase::Syncing) => "joining",
                Some(RegionPhase::Leaving | RegionPhase::Removed) => "leaving",
                None if self.evacuated => "evacuated",
                None => "well",
            },
        }
    }
}

impl Loss {
    /// The region that takes over a tenant's sessions of the lost `region`.
    #[must_use]
    pub fn successor(
        &self,
        region: RegionId,
        regions: &[RegionId],
        rule: &CopyRule,
    ) -> Option<RegionId> {
        successor(region, regions, rule, |it| self.lost_before.contains(&it))
    }
}

impl MetaState {
    /// The state of a region.
    #[must_use]
    pub fn region_state(&self, region: RegionId) -> RegionState {
        self.region_states.get(&region).cloned().unwrap_or_default()
    }

    /// Whether no region is lost.
    #[must_use]
    pub fn has_all_regions(&self) -> bool {
        self.region_states.values().all(|it| it.lost.is_none())
    }

    /// Whether a region is lost.
    #[must_use]
    pub fn is_lost(&self, region: RegionId) -> bool {
        let standing = self.region_states.get(&region);
        standing.is_some_and(|standing| standing.lost.is_some())
    }

    /// Notes for the other lost regions that this one has returned.
    fn join(&mut self, region: RegionId) {
        let others = self.region_states.values_mut();
        for lost in others.filter_map(|it| it.lost.as_mut()) {
            if lost.lost_before.contains(&region) && lost.returned_since.insert(region) {
                // Their shards must receive the changes of this region, too, before they count as returned.
                lost.returned_shards.clear();
            }
        }
    }

    /// Whether any other region may take sessions.
    pub(super) fn others_take(&self, region: RegionId) -> bool {
        let mut others = self.regions.keys().filter(|it| **it != region);
        others.any(|it| self.region_state(*it).name() == "well")
    }

    pub(super) fn change_region(
        &mut self,
        command: RegionCommand,
    ) -> Result<MetaOutcome, &'static str> {
        let (RegionCommand::Renew(region)
        | RegionCommand::DeclareLost { region, .. }
        | RegionCommand::ShardReturned { region, .. }
        | RegionCommand::Evacuate(region, _)) = command;
        let record = self.regions.get(&region).ok_or("there is no such region")?;
        let shards = usize::from(record.shards);
        let out = self.regions.keys().filter(|it| self.is_lost(**it));
        let mut out: BTreeSet<RegionId> = out.copied().collect();
        out.remove(&region);
        let has_successor = self
            .successor_regions()
            .iter()
            .any(|other| *other != region && !out.contains(other));
        let may_leave = self.others_take(region);
        let now = self.log_time;
        let standing = self.region_states.entry(region).or_default();
        match command {
            RegionCommand::Renew(_) => {
                if standing.lost.is_some() {
                    return Err("the region is lost and has not returned yet");
                }
                standing.renewals = standing.renewals.saturating_add(1);
            }
            RegionCommand::DeclareLost { .. }
                if matches!(standing.phase.0, Some(RegionPhase::Founding(_))) =>
            {
                return Err("the region is not founded yet");
            }
            RegionCommand::Evacuate(..) if standing.phase.is_some() => {
                return Err("the region is joining or leaving the cluster");
            }
            RegionCommand::DeclareLost { renewals, .. } => {
                let by_operator = renewals.is_none();
                if renewals.is_some_and(|seen| seen != standing.renewals) {
                    return Err("the region's lease was renewed since");
                }
                // An operator may declare the loss again if a successor is lost, too.
                let is_same =
                    |lost: &Loss| lost.lost_before == out && lost.returned_since.is_disjoint(&out);
                let is_known = |lost: &Loss| !by_operator || lost.by_operator && is_same(lost);
                if standing.lost.as_ref().is_some_and(is_known) {
                    return Ok(MetaOutcome::Done);
                }
                if !has_successor {
                    return Err("all other regions are lost: none could take over");
                }
                standing.losses = standing.losses.saturating_add(1);
                self.losses = self.losses.saturating_add(1);
                standing.lost = Some(Loss {
                    since: now,
                    number: self.losses,
                    by_operator,
                    lost_before: out,
                    ..Loss::default()
                });
            }
            RegionCommand::ShardReturned {
                loss,
                shard,
                returned_since: joined,
                ..
            } => {
                if standing.losses == loss
                    && let Some(lost) = &mut standing.lost
                {
                    if *lost.is_given_up {
                        return Err("the region was given up");
                    }
                    if lost.returned_since.len() != joined {
                        return Err("another region has returned since and must be followed, too");
                    }
                    lost.returned_shards.insert(shard);
                    if lost.returned_shards.len() >= shards {
                        standing.lost = None;
                        self.join(region);
                    }
                }
            }
            RegionCommand::Evacuate(_, true) if !may_leave => {
                return Err("no other region takes sessions: each is lost or evacuated");
            }
            RegionCommand::Evacuate(_, evacuated) => standing.evacuated = evacuated,
        }
        Ok(MetaOutcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::RegionRecord;
    use crate::tenant::Residency;

    fn region(number: u16) -> RegionId {
        RegionId::new(number).expect("in range")
    }

    fn cluster() -> MetaState {
        let record = |number| {
            let name = format!("{number}");
            (region(number), RegionRecord::new(name, 2))
        };
        MetaState {
            regions: [1, 2, 3].map(record).into(),
            ..MetaState::default()
        }
    }

    #[test]
    fn a_region_is_lost_without_renewals_and_returns_when_all_its_shards_do() {
        let mut meta = cluster();
        let (one, done) = (region(1), Ok(MetaOutcome::Done));
        let lose = |renewals| RegionCommand::DeclareLost {
            region: one,
            renewals,
        };
        assert_eq!(meta.change_region(RegionCommand::Renew(one)), done);
        assert!(meta.change_region(lose(Some(0))).is_err(), "it was renewed");
        assert_eq!(meta.change_region(lose(Some(1))), done);
        assert_eq!(meta.change_region(lose(Some(1))), done, "by another node");
        assert!(meta.is_lost(one) && meta.region_state(one).losses == 1);
        assert!(meta.change_region(RegionCommand::Renew(one)).is_err());
        // After an operator's declaration, sessions without a lease are taken over, too.
        assert_eq!(meta.change_region(lose(None)), done);
        assert_eq!(meta.region_state(one).losses, 2);
        let back = |loss, shard| RegionCommand::ShardReturned {
            region: one,
            loss,
            shard: ShardId(shard),
            returned_since: 0,
        };
        for (loss, shard, lost) in [(1, 0, true), (1, 1, true), (2, 0, true), (2, 1, false)] {
            assert_eq!(meta.change_region(back(loss, shard)), done);
            assert_eq!(meta.is_lost(one), lost, "{loss} {shard}");
        }
        assert_eq!(meta.change_region(RegionCommand::Renew(one)), done);
    }

    #[test]
    fn the_last_region_is_never_evacuated() {
        let mut meta = cluster();
        let evacuate = |number, is| RegionCommand::Evacuate(region(number), is);
        meta.change_region(evacuate(1, true)).expect("two are left");
        meta.change_region(evacuate(2, true)).expect("one is left");
        assert!(meta.change_region(evacuate(3, true)).is_err());
        meta.change_region(evacuate(1, false)).expect("it is well");
        meta.change_region(evacuate(3, true)).expect("one is left");
    }

    #[test]
    fn the_last_region_is_never_lost_and_a_lost_region_takes_nothing_over() {
        let mut meta = cluster();
        let lose = |number| RegionCommand::DeclareLost {
            region: region(number),
            renewals: None,
        };
        meta.change_region(lose(2)).expect("others are there");
        meta.change_region(lose(1)).expect("one is there");
        assert!(meta.change_region(lose(3)).is_err());
        let all = [1, 2, 3].map(region);
        let residency = Residency::new(&[], |_| true, region(1)).expect("fits");
        let rule = CopyRule {
            residency,
            count: None,
        };
        let loss = meta.region_state(region(1)).lost.expect("it is lost");
        assert_eq!(loss.successor(region(1), &all, &rule), Some(region(3)));
        let loss = meta.region_state(region(2)).lost.expect("it is lost");
        assert_eq!(loss.successor(region(2), &all, &rule), Some(region(3)));
        for shard in [0, 1].map(ShardId) {
            let joined = meta
                .region_state(region(1))
                .lost
                .expect("it is lost")
                .returned_since;
            assert_eq!(joined, [].into(), "the other one is not back yet");
            let back = RegionCommand::ShardReturned {
                region: region(2),
                loss: 1,
                shard,
                returned_since: 0,
            };
            meta.change_region(back).expect("it is known");
        }
        let back = |joined| RegionCommand::ShardReturned {
            region: region(1),
            loss: 1,
            shard: ShardId(0),
            returned_since: joined,
        };
        assert!(meta.change_region(back(0)).is_err(), "it follows one only");
        meta.change_region(back(1)).expect("it follows both");
        let loss = meta.region_state(region(1)).lost.expect("it is lost");
        assert_eq!(
            (&loss.returned_since, &loss.returned_since),
            (&loss.lost_before, &[region(2)].into())
        );
    }
}
