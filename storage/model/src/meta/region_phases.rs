//! Regions join and leave a running cluster. Since format 15; `docs/design/regions.md` has the steps.
//!
//! Invariant: while a region is lost, the regions that can take over from it stay the same.

use bincode::{Decode, Encode};

use super::{Applied, MetaOutcome, MetaState, NodePhase, NodeRole, RegionRecord};
use crate::id::{NodeId, RegionId};
use crate::placement;
use crate::state::{StateError, StateWrite};
use crate::tenant::is_name;

/// Most shards, and most first nodes, of a region that is added.
const MAX_SHARDS: u16 = 64;
const MAX_FIRST_NODES: u16 = 9;

/// How far a region has joined or left. A settled region has no phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum RegionPhase {
    /// It gets its groups when so many nodes have joined it. No request goes there.
    Founding(u16),
    /// It receives copies and API keys.
    Copying,
    /// `geo-sync` writes also wait for it, if it will be their successor.
    Syncing,
    /// Its sessions and votes move away. `geo-sync` writes also wait for the successor after it.
    Leaving,
    /// It is gone. Its number is never used again.
    Removed,
}

/// A step by which a region joins or leaves.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum PhaseCommand {
    /// Adds a region under the next number, to be founded by so many nodes.
    Add(RegionRecord, u16),
    /// Begins to remove a region.
    Leave(RegionId),
    /// The same for a lost region. Others take over all sessions of which they have copies.
    GiveUp(RegionId),
    /// For a restore: counts a number as that of a removed region, unless a region has it.
    Retire(RegionId),
    /// Ends a phase whose work is done.
    Complete {
        /// The region.
        region: RegionId,
        /// The phase.
        phase: RegionPhase,
        /// [`MetaState::losses`] when the work was checked.
        losses: u32,
        /// Whether the region was lost then.
        is_lost: bool,
    },
}

impl MetaState {
    /// The phase of a region that joins or leaves, or has left.
    #[must_use]
    pub fn phase(&self, region: RegionId) -> Option<RegionPhase> {
        self.region_states.get(&region)?.phase.0
    }

    /// Whether a region waits for its first nodes or leaders.
    #[must_use]
    pub fn is_founding(&self, region: RegionId) -> bool {
        matches!(self.phase(region), Some(RegionPhase::Founding(_)))
    }

    /// Whether a region is not a full member yet.
    #[must_use]
    pub fn is_joining(&self, region: RegionId) -> bool {
        matches!(
            self.phase(region),
            Some(RegionPhase::Founding(_) | RegionPhase::Copying | RegionPhase::Syncing)
        )
    }

    /// Whether the cluster has a region that neither joins nor leaves.
    #[must_use]
    pub fn is_settled(&self, region: RegionId) -> bool {
        self.regions.contains_key(&region) && self.phase(region).is_none()
    }

    /// Whether a region has left, or has a number that this cluster has passed over. A backup may bring ids with such a one.
    #[must_use]
    pub fn is_gone(&self, region: RegionId) -> bool {
        !self.regions.contains_key(&region) && Some(region) <= self.last_region()
    }

    /// The regions that were removed.
    #[must_use]
    pub fn removed_regions(&self) -> Vec<RegionId> {
        self.region_states
            .keys()
            .copied()
            .filter(|region| !self.regions.contains_key(region))
            .collect()
    }

    fn last_region(&self) -> Option<RegionId> {
        self.regions
            .keys()
            .chain(self.region_states.keys())
            .copied()
            .max()
    }

    /// The regions that can take over from a lost one.
    #[must_use]
    pub fn successor_regions(&self) -> Vec<RegionId> {
        self.regions
            .keys()
            .copied()
            .filter(|region| !self.is_joining(*region))
            .collect()
    }

    pub(super) fn set_phase(&mut self, region: RegionId, phase: Option<RegionPhase>) {
        self.region_states.entry(region).or_default().phase.0 = phase;
        self.records.regions_changed = self.log_time;
    }

    pub(super) fn change_phase(
        &mut self,
        state: &mut impl StateWrite,
        command: &PhaseCommand,
    ) -> Result<Applied, StateError> {
        let changed = match *command {
            PhaseCommand::Add(ref record, nodes) => self.begin_join(record, nodes),
            PhaseCommand::Retire(region) => {
                if !self.regions.contains_key(&region) {
                    self.region_states.entry(region).or_default().phase.0 =
                        Some(RegionPhase::Removed);
                }
                Ok(())
            }
            PhaseCommand::GiveUp(region) if !self.is_joining(region) => {
                self.give_up(state, region)?
            }
            PhaseCommand::Leave(region) if self.is_lost(region) && !self.is_joining(region) => Err(
                "the region is lost: bring it back, or give it up with --force, which loses its sessions without copies",
            ),
            PhaseCommand::Leave(region) | PhaseCommand::GiveUp(region) => {
                self.begin_leave(state, region)?
            }
            PhaseCommand::Complete {
                region,
                phase,
                losses,
                is_lost,
            } => {
                if (self.phase(region), self.losses, self.is_lost(region))
                    != (Some(phase), losses, is_lost)
                {
                    return Ok(Err("the regions have changed meanwhile"));
                }
                let next = match phase {
                    RegionPhase::Leaving | RegionPhase::Removed => {
                        return Ok(self
                            .remove_region(state, region)?
                            .map(|()| MetaOutcome::Done));
                    }
                    _ if !self.has_all_regions() => return Ok(Err("a region is lost")),
                    RegionPhase::Founding(_) => Some(RegionPhase::Copying),
                    RegionPhase::Copying => Some(RegionPhase::Syncing),
                    RegionPhase::Syncing => None,
                };
                self.set_phase(region, next);
                Ok(())
            }
        };
        Ok(changed.map(|()| MetaOutcome::Done))
    }

    pub(super) fn check_all_settled(&self) -> Result<(), &'static str> {
        if self.has_all_regions() && self.regions.keys().all(|region| self.is_settled(*region)) {
            Ok(())
        } else {
            Err("another region is lost, joining or leaving: wait for it, or remove it first")
        }
    }

    fn begin_join(&mut self, record: &RegionRecord, nodes: u16) -> Result<(), &'static str> {
        if let Some((&region, known)) = self
            .regions
            .iter()
            .find(|(_, known)| known.name == record.name)
        {
            let is_repeated = known == record
                && self.is_joining(region)
                && (!self.is_founding(region)
                    || self.phase(region) == Some(RegionPhase::Founding(nodes)));
            return if is_repeated {
                Ok(())
            } else {
                Err("the cluster has a region of this name")
            };
        }
        if !is_name(&record.name)
            || !(1..=MAX_SHARDS).contains(&record.shards)
            || !(1..=MAX_FIRST_NODES).contains(&nodes)
        {
            return Err(
                "a region has a name of 1 to 40 of a-z, 0-9 and inner hyphens, 1 to 64 shards, and 1 to 9 first nodes",
            );
        }
        self.check_all_settled()?;
        let region = self
            .last_region()
            .and_then(|last| RegionId::new(last.get().saturating_add(1)))
            .ok_or("the number 1023 is used, which is the last one")?;
        self.regions.insert(region, record.clone());
        self.set_phase(region, Some(RegionPhase::Founding(nodes)));
        Ok(())
    }

    /// Gives a region its groups, once its first nodes have joined.
    pub(super) fn found_region(&mut self, region: RegionId) {
        let stores = self.nodes.iter().filter(|(_, node)| {
            (node.region, node.role, node.phase) == (region, NodeRole::Store, NodePhase::Active)
        });
        let founders: Vec<NodeId> = stores.map(|(id, _)| *id).collect();
        if let (Some(RegionPhase::Founding(wanted)), Some(record)) =
            (self.phase(region), self.regions.get(&region))
            && founders.len() >= usize::from(wanted)
            && !self
                .replicas
                .contains_key(&placement::directory_group(region))
        {
            for group in placement::all_groups(region, record.shards) {
                self.replicas.insert(group, founders.clone());
                self.records.founders.insert(group, founders.clone());
            }
        }
    }
}
