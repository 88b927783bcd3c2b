//! What an operator can set for a region: the number of replicas of its groups. Since format 15.
//!
//! A region gets its settings when the cluster reaches that format, from the voters that its shards have then. For a
//! new region, these are its first nodes, up to [`MAX_FIRST_REPLICAS`]. From then on, the number does not depend on which
//! nodes come and go.

use super::{Applied, GroupTarget, MetaOutcome, MetaState};
use crate::format::Format;
use crate::id::RegionId;
use crate::rebalance::replicas_of;
use crate::state::{self, Key, StateError, StateRead, StateWrite};
use crate::{codec, placement};

/// The numbers of replicas that an operator can set. An even number survives no more losses than the one below it.
pub const REPLICA_CHOICES: [u16; 4] = [3, 5, 7, 9];

/// The most replicas that a new region gets. Each replica applies every write, so more would add no capacity.
const MAX_FIRST_REPLICAS: u16 = 5;

/// The settings of a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RegionSettings {
    /// The voters that each of its groups should have, if it has enough nodes. Odd, and at least 3.
    pub replicas: u16,
}
crate::tagged_fields!(RegionSettings { 1: replicas } optional {});

impl RegionSettings {
    /// The settings of a region. Before format 15, they follow from the voters that its shards have now.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn load(
        state: &impl StateRead,
        meta: &MetaState,
        region: RegionId,
    ) -> Result<Self, StateError> {
        if let Some(stored) = state::load(state, &Key::RegionSettings(region))? {
            return Ok(stored);
        }
        let shards = meta.regions.get(&region).map_or(0, |record| record.shards);
        let mut most = 0;
        for group in placement::shard_groups(region, shards) {
            let recorded = meta.replicas.get(&group).map_or(0, Vec::len);
            let target = GroupTarget::load(state, group)?;
            most = most.max(target.map_or(recorded, |target| target.voters.len()));
        }
        let replicas = u16::try_from(replicas_of(most)).unwrap_or(u16::MAX);
        Ok(Self { replicas })
    }
}

impl MetaState {
    pub(super) fn set_region_replicas(
        &self,
        state: &mut impl StateWrite,
        region: RegionId,
        replicas: u16,
    ) -> Applied {
        if !self.regions.contains_key(&region) {
            return Err("no such region");
        }
        if !REPLICA_CHOICES.contains(&replicas) {
            return Err("a region has 3, 5, 7 or 9 replicas");
        }
        let settings = RegionSettings { replicas };
        state.put(Key::RegionSettings(region), codec::encode(&settings));
        Ok(MetaOutcome::Done)
    }
}

/// Stores the settings of each region that has none, once the cluster has reached format 15.
pub(super) fn begin(
    state: &mut impl StateWrite,
    meta: &MetaState,
    is_new_cluster: bool,
) -> Result<(), StateError> {
    if state.format() < Format::REGION_SETTINGS {
        return Ok(());
    }
    let mut without_settings = Vec::new();
    for &region in meta.regions.keys() {
        if state.get(&Key::RegionSettings(region))?.is_none() {
            without_settings.push(region);
        }
    }
    // In the upgrade of an older cluster, no region has settings yet, and each keeps its replicas.
    let are_new = is_new_cluster || without_settings.len() < meta.regions.len();
    without_settings.retain(|region| !meta.is_founding(*region));
    for region in without_settings {
        let mut settings = RegionSettings::load(state, meta, region)?;
        if are_new && state.format() >= Format::FIRST_REPLICAS {
            settings.replicas = settings.replicas.min(MAX_FIRST_REPLICAS);
        }
        state.put(Key::RegionSettings(region), codec::encode(&settings));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{GroupId, NodeId, ShardId};
    use crate::meta::testing::apply;
    use crate::meta::{MetaCommand, NodeAddress, RegionRecord, TenantCommand};
    use crate::testing::MemoryState;

    const REGION: RegionId = RegionId::FIRST;
    const SHARD: GroupId = GroupId::Shard(REGION, ShardId(0));
    const BEFORE: Format = Format::LEDGER_EVENTS;

    fn founded(nodes: u64) -> MemoryState {
        let mut state = MemoryState::default();
        let node = |id| (NodeId(id), NodeAddress::default());
        let bootstrap = MetaCommand::Bootstrap {
            cluster: [1; 16],
            region: REGION,
            record: RegionRecord::new("one", 1),
            nodes: (1..=nodes).map(node).collect(),
        };
        apply(&mut state, Format::OLDEST, bootstrap);
        state
    }

    fn replicas(state: &MemoryState) -> u16 {
        let meta = MetaState::load(state).unwrap();
        RegionSettings::load(state, &meta, REGION).unwrap().replicas
    }

    fn target_of(voters: u64) -> MetaCommand {
        let (voters, leader) = ((1..=voters).map(NodeId).collect(), NodeId(1));
        MetaCommand::SetTargets(vec![(SHARD, GroupTarget { voters, leader })])
    }

    fn set(replicas: u16) -> MetaCommand {
        let region = REGION;
        MetaCommand::SetRegionReplicas { region, replicas }
    }

    #[test]
    fn a_region_keeps_the_number_that_it_has_when_the_format_is_raised() {
        for (founders, expected) in [(1, 3), (3, 3), (4, 3), (5, 5), (6, 5), (7, 7)] {
            let mut state = founded(founders);
            assert_eq!(replicas(&state), expected);
            assert_eq!(state.get(&Key::RegionSettings(REGION)).unwrap(), None);
            let any = MetaCommand::Undrain { node: NodeId(1) };
            apply(&mut state, Format::REGION_SETTINGS, any);
            apply(&mut state, Format::REGION_SETTINGS, target_of(1));
            assert_eq!(replicas(&state), expected, "{founders} founders");
        }
    }

    #[test]
    fn a_new_cluster_gets_at_most_five_and_an_upgraded_one_keeps_its_number() {
        let new = || MetaCommand::Tenants(TenantCommand::NewCluster);
        let upgraded = || MetaCommand::Undrain { node: NodeId(1) };
        for (founders, format, command, expected) in [
            (3, Format::FIRST_REPLICAS, new(), 3),
            (9, Format::FIRST_REPLICAS, new(), 5),
            (9, Format::FIRST_REPLICAS, upgraded(), 9),
            (9, Format::BROWSERS, new(), 9),
        ] {
            let mut state = founded(founders);
            apply(&mut state, format, command);
            assert_eq!(replicas(&state), expected, "{founders} in {format:?}");
            apply(&mut state, format, set(7));
            assert_eq!(replicas(&state), 7);
        }
    }

    #[test]
    fn an_added_region_gets_at_most_five() {
        let mut state = founded(3);
        apply(&mut state, Format::FIRST_REPLICAS, set(3));
        let region = RegionId::new(1).unwrap();
        let added = MetaCommand::AddRegion {
            region,
            record: RegionRecord::new("two", 1),
            nodes: (11..20)
                .map(|id| (NodeId(id), NodeAddress::default()))
                .collect(),
        };
        assert_eq!(
            apply(&mut state, Format::FIRST_REPLICAS, added),
            MetaOutcome::Done
        );
        let meta = MetaState::load(&state).unwrap();
        assert_eq!(
            RegionSettings::load(&state, &meta, region)
                .unwrap()
                .replicas,
            5
        );
    }

    #[test]
    fn before_that_the_targets_count_and_nothing_can_be_set() {
        let mut state = founded(5);
        apply(&mut state, BEFORE, target_of(3));
        let outcome = apply(&mut state, BEFORE, set(5));
        assert!(matches!(outcome, MetaOutcome::Refused(_)), "{outcome:?}");
        assert_eq!(replicas(&state), 3);
    }

    #[test]
    fn an_operator_sets_an_odd_number_from_three_to_nine() {
        let mut state = founded(3);
        for (given, expected) in [(5, 5), (0, 5), (1, 5), (4, 5), (11, 5), (3, 3)] {
            let outcome = apply(&mut state, Format::REGION_SETTINGS, set(given));
            assert_eq!(outcome == MetaOutcome::Done, given == expected);
            assert_eq!(replicas(&state), expected);
        }
    }

    #[test]
    fn the_command_and_the_settings_have_these_bytes() {
        assert_eq!(codec::encode(&set(5))[..], [6, 16, 0, 5]);
        let settings = RegionSettings { replicas: 5 };
        assert_eq!(codec::encode(&settings)[..], [6, 1, 5, 0]);
    }
}
