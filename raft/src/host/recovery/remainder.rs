//! What remains of a cluster when all but some nodes are given up, and the entry that tells the meta group.
//!
//! A region without a survivor is only declared lost. Its nodes and groups stay on record until the operator removes it,
//! because a tenant may stand in the way of that.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use model::format::Format;
use model::id::{GroupId, NodeId, RegionId};
use model::meta::{DataLoss, MetaCommand, MetaEntry, MetaState, NodeRole, RegionCommand};

use super::{RecoveryError, RecoveryReport, ReplicaReport, Survivor};
use crate::entries::GroupEntry;
use crate::node_files::{self, ClusterMap};
use crate::types::EncodedEntry;

/// The regions that have groups and none of these nodes. A region that waits for its first nodes has no groups.
pub(super) fn regions_without(meta: &MetaState, nodes: &BTreeSet<NodeId>) -> BTreeSet<RegionId> {
    let groups = meta.replicas.keys();
    let mut regions: BTreeSet<_> = groups.filter_map(|group| group.region()).collect();
    for record in nodes.iter().filter_map(|node| meta.nodes.get(node)) {
        regions.remove(&record.region);
    }
    regions
}

/// The groups that go on without these regions. The removal of a region saves what it can of the other record groups.
pub(super) fn remaining_groups(meta: &MetaState, lost: &BTreeSet<RegionId>) -> Vec<GroupId> {
    let remains = |group: &GroupId| {
        let voting = meta.voting_regions(*group);
        *group == GroupId::Meta
            || meta.groups_of_all_regions().contains(group)
            || voting.is_empty()
            || voting.iter().any(|region| !lost.contains(region))
    };
    meta.replicas.keys().copied().filter(remains).collect()
}

/// See the module.
pub(super) struct Remainder {
    /// The cluster map without the removed nodes.
    map: MetaState,
    /// The removed nodes and their addresses.
    removed: BTreeMap<NodeId, String>,
    lost_regions: BTreeSet<RegionId>,
}

impl Remainder {
    /// `only_voters` has the groups that begin again with one voter.
    pub(super) fn new(
        meta: &MetaState,
        survivors: &BTreeSet<NodeId>,
        only_voters: &BTreeMap<GroupId, NodeId>,
    ) -> Result<Self, RecoveryError> {
        let lost_regions = regions_without(meta, survivors);
        let takes_over =
            |region: &RegionId| !lost_regions.contains(region) && !meta.is_lost(*region);
        if !meta.successor_regions().iter().any(takes_over) {
            return Err(RecoveryError::NoSuccessor);
        }
        let stays = |node: &NodeId| {
            let record = meta.nodes.get(node);
            survivors.contains(node)
                || record.is_some_and(|it| {
                    it.role == NodeRole::Store && lost_regions.contains(&it.region)
                })
        };
        let mut map = meta.clone();
        for (group, replicas) in &mut map.replicas {
            if let Some(voter) = only_voters.get(group) {
                *replicas = vec![*voter];
            } else if replicas.iter().any(stays) {
                replicas.retain(stays);
            }
        }
        let on_record: BTreeSet<_> = map.replicas.values().flatten().copied().collect();
        let removed: BTreeMap<_, _> = map
            .nodes
            .extract_if(.., |node, _| !stays(node) && !on_record.contains(node))
            .map(|(node, record)| (node, record.address.peer))
            .collect();
        map.removed.extend(removed.keys());
        Ok(Self {
            map,
            removed,
            lost_regions,
        })
    }

    /// The report of a recovery that goes on with these replicas, and loses no shard.
    pub(super) fn report(&self, node: NodeId, replicas: Vec<ReplicaReport>) -> RecoveryReport {
        let lost = self
            .lost_regions
            .iter()
            .filter_map(|region| self.map.regions.get(region));
        RecoveryReport {
            node,
            replicas,
            lost_ids: Vec::new(),
            lost_ledgers: Vec::new(),
            lost_regions: lost.map(|record| record.name.clone()).collect(),
            others: self.removed.clone(),
        }
    }

    /// The entry of the meta group that leads here, after the commands `first`.
    pub(super) fn entry(&self, first: Vec<MetaCommand>, format: Format) -> EncodedEntry {
        let mut commands = first;
        for (group, replicas) in self.map.replicas.clone() {
            commands.push(MetaCommand::SetReplicas { group, replicas });
        }
        for &node in self.removed.keys() {
            // Only a node that is leaving can be removed.
            commands.extend([MetaCommand::Leave { node }, MetaCommand::Remove { node }]);
        }
        // Twice, so that each loss knows the others, and no lost region is another one's successor.
        for &region in self.lost_regions.iter().chain(&self.lost_regions) {
            commands.push(MetaCommand::Region(RegionCommand::DeclareLost {
                region,
                renewals: None,
            }));
        }
        commands.extend(DataLoss::of_recovery(format));
        let entry = MetaEntry {
            // If the group's format is newer, that one applies.
            apply_version: Format::OLDEST.apply_version(),
            log_time: self.map.log_time,
            commands,
        };
        GroupEntry::Meta(entry).encode()
    }

    /// Saves the cluster map, so that a survivor refuses the removed nodes from the beginning of its next start.
    pub(super) fn save_map(self, own: &Survivor, format: Format) -> io::Result<()> {
        let (node, meta) = (own.map.node, self.map);
        node_files::write_map(&*own.engines.own, &ClusterMap { node, meta }, format)
    }
}
