//! Knows which regions are lost, and chooses regions for a tenant: those that it may use, and the nearest of them.
//!
//! Each node decides this from its own copy of the meta group. In a cluster of one region, nothing is looked up.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use interface::{GatewayInfo, Refused, RegionOutages};
use model::id::{GroupId, RegionId, SessionKey, TenantId};
use model::meta::records::{RecordMove, RecordPlace};
use model::meta::{Loss, MetaState, RegionState};
use model::placement;
use model::shard::FeedPosition;
use model::tenant::{ReplicationKind, Residency, slot_of};
use parking_lot::{Mutex, RwLock};
use tokio::time::Instant;

use crate::error::{NotReadyReason, TryError};
use crate::node::local_node::LocalNode;
use crate::routing::links::Links;
use crate::routing::shards::Shard;

/// How long the order of the regions is cached.
const ORDER_TTL: Duration = Duration::from_millis(500);

/// The healthy regions, the nearest first, and when their order was computed.
#[derive(Default)]
pub(crate) struct RegionOrder(Mutex<Option<(Instant, Vec<RegionId>)>>);

/// Regions in which this node reaches a majority of the nodes that store sessions, the nearest first. The node's own
/// region comes first if the node itself stores sessions.
fn order(edges: &[GatewayInfo], own: RegionId, stores: bool) -> Vec<RegionId> {
    #[derive(Default)]
    struct Reachability {
        nodes: usize,
        reached: usize,
        nearest: Option<Duration>,
    }
    let mut regions: BTreeMap<RegionId, Reachability> = BTreeMap::new();
    for edge in edges.iter().filter(|edge| !edge.is_edge) {
        let seen = regions.entry(edge.region.0).or_default();
        seen.nodes += 1;
        seen.reached += usize::from(edge.reachable);
        if let Some(round_trip) = edge.round_trip.filter(|_| edge.reachable) {
            seen.nearest = Some(seen.nearest.map_or(round_trip, |it| it.min(round_trip)));
        }
    }
    let mut healthy: Vec<_> = regions
        .into_iter()
        .filter(|(_, seen)| seen.reached * 2 > seen.nodes)
        .map(|(region, seen)| {
            let far = seen.nearest.unwrap_or(Duration::MAX);
            (!(stores && region == own), far, region)
        })
        .collect();
    healthy.sort_unstable();
    healthy.into_iter().map(|(.., region)| region).collect()
}

/// What this node knows of the cluster's regions.
pub(crate) struct Regions {
    node: Arc<LocalNode>,
    /// The meta group's state, as this node saw it last.
    meta_state: RwLock<Arc<MetaState>>,
    region_order: RegionOrder,
}

impl Regions {
    pub(crate) fn new(node: &Arc<LocalNode>) -> Self {
        Self {
            node: Arc::clone(node),
            meta_state: RwLock::default(),
            region_order: RegionOrder::default(),
        }
    }

    /// See [`interface::Sessions::nearest`].
    pub(crate) fn nearest(&self, among: &dyn Fn(RegionId) -> bool) -> RegionId {
        let Ok(links) = self.node.links() else {
            return self.node.region;
        };
        if !links.directory.has_other_regions() {
            return self.node.region;
        }
        let mut near = self.region_order.0.lock();
        let fresh = near
            .as_ref()
            .is_some_and(|(at, _)| at.elapsed() < ORDER_TTL);
        if !fresh {
            let (edges, stores) = (links.directory.gateways(), !links.directory.is_edge());
            *near = Some((Instant::now(), order(&edges, self.node.region, stores)));
        }
        let mut healthy = near.iter().flat_map(|(_, regions)| regions);
        let found = healthy.find(|region| among(**region) && self.accepts_sessions(**region));
        let found = found.copied();
        drop(near);
        found.unwrap_or_else(|| {
            // No region is healthy, so the request waits for one that it may use.
            let all = links.directory.regions().into_iter();
            let mut may = all
                .map(|(region, _)| region)
                .filter(|it| among(*it) && self.meta_state().phase(*it).is_none());
            match among(self.node.region) && self.meta_state().phase(self.node.region).is_none() {
                true => self.node.region,
                false => may.next().unwrap_or(self.node.region),
            }
        })
    }

    /// See [`interface::Sessions::outages`].
    pub(crate) fn outages(&self, among: &dyn Fn(RegionId) -> bool) -> RegionOutages {
        let mut outages = RegionOutages::default();
        let links = self.node.links().ok();
        let Some(links) = links.filter(|links| links.directory.has_other_regions()) else {
            return outages;
        };
        let nodes = links.directory.gateways();
        let healthy = order(&nodes, self.node.region, false);
        let storing = nodes.into_iter().filter(|node| !node.is_edge);
        let names: BTreeMap<RegionId, String> = storing.map(|node| node.region).collect();
        for (region, name) in names.into_iter().filter(|(region, _)| among(*region)) {
            if self.is_lost(region) {
                outages.lost.push(name);
            } else if !healthy.contains(&region) {
                outages.unreachable.push(name);
            }
        }
        outages
    }

    /// Whether a region accepts sessions: it is not lost, evacuated or joining.
    pub(crate) fn accepts_sessions(&self, region: RegionId) -> bool {
        let standing = self.region_state(region);
        standing.lost.is_none() && !standing.evacuated && standing.phase.is_none()
    }

    /// The regions that a tenant may use. `None` if the cluster has only one region.
    pub(crate) fn residency(
        &self,
        links: &Links,
        tenant: TenantId,
    ) -> Result<Option<Residency>, TryError> {
        if !links.directory.has_other_regions() {
            return Ok(None);
        }
        // The operator has no tenant record. Its audit log is in the ledger region of the cluster's own tenant.
        let tenant = match tenant {
            TenantId::OPERATOR => TenantId::DEFAULT,
            tenant => tenant,
        };
        // A node that does not know the tenant yet must not store its data in a region that may be forbidden.
        let found = self.node.tenant(tenant)?;
        let found = found.ok_or(TryError::NotReady(NotReadyReason::Stale))?;
        Ok(Some(found.residency))
    }

    /// Refuses a region that a tenant's sessions may not use.
    pub(crate) fn check_residency(
        &self,
        tenant: TenantId,
        region: RegionId,
    ) -> Result<(), TryError> {
        let residency = self.residency(&self.node.links()?, tenant)?;
        match residency.is_none_or(|it| it.allows(region)) {
            true => Ok(()),
            false => Err(Refused::Residency.into()),
        }
    }

    /// The record group that has a tenant's own records. `None` if the groups of its ledger region have them.
    pub(crate) fn record_group(&self, tenant: TenantId) -> Result<Option<GroupId>, TryError> {
        // A node that does not know the tenant yet must not take the missing place for the ledger region.
        if self.residency(&self.node.links()?, tenant)?.is_none() {
            return Ok(None);
        }
        Ok(self
            .node
            .read_meta(|view| RecordPlace::load(view, tenant))?
            .map(|place| place.group))
    }

    /// Whether a tenant's own records are in a record group, or on their way to one.
    pub(crate) fn uses_record_group(&self, tenant: TenantId) -> Result<bool, TryError> {
        Ok(self
            .node
            .read_meta(|view| RecordMove::load(view, tenant))?
            .is_some()
            || self.record_group(tenant)?.is_some())
    }

    /// The region without which a tenant's own records cannot be used, if there is one.
    pub(crate) fn records_need(&self, tenant: TenantId) -> Result<Option<RegionId>, TryError> {
        let Some(group) = self.record_group(tenant)? else {
            return self.ledger_region_of(tenant).map(Some);
        };
        let regions = self.node.read_meta(MetaState::load)?.voting_regions(group);
        Ok(regions.first().copied().filter(|_| regions.len() == 1))
    }

    /// The group that decides on a tenant's API keys, and has its name key.
    pub(crate) fn keys_group(&self, tenant: TenantId) -> Result<GroupId, TryError> {
        self.record_group(tenant)?.map_or_else(
            || {
                self.ledger_region_of(tenant)
                    .map(placement::directory_group)
            },
            Ok,
        )
    }

    /// The group that has a tenant's ledger. A split does not move it.
    pub(crate) fn ledger_of(&self, links: &Links, tenant: TenantId) -> Result<GroupId, TryError> {
        if let Some(group) = self.record_group(tenant)? {
            return Ok(group);
        }
        let region = self.ledger_region_of(tenant)?;
        Ok(placement::ledger_group(
            tenant,
            region,
            links.table(region)?.founded(),
        ))
    }

    /// The shard of a tenant's slot in its ledger region. It counts the sessions of a tenant with a limit.
    pub(crate) fn slot_shard_of(&self, links: &Links, tenant: TenantId) -> Result<Shard, TryError> {
        let region = self.ledger_region_of(tenant)?;
        Ok(Shard::of_slot(
            &links.table(region)?,
            region,
            slot_of(tenant),
        ))
    }

    /// The regions that may have sessions of a tenant, in order.
    fn regions_with_data(
        &self,
        links: &Links,
        tenant: TenantId,
    ) -> Result<Vec<RegionId>, TryError> {
        let residency = self.residency(links, tenant)?;
        let reaches = |region: &RegionId| {
            residency
                .as_ref()
                .is_none_or(|it| it.may_have_data(*region))
        };
        let regions = links.directory.regions().into_iter();
        Ok(regions.map(|(region, _)| region).filter(reaches).collect())
    }

    /// The shards that may have sessions of a tenant, in order.
    pub(crate) fn shards_of(
        &self,
        links: &Links,
        tenant: TenantId,
    ) -> Result<Vec<Shard>, TryError> {
        let mut shards = Vec::new();
        for region in self.regions_with_data(links, tenant)? {
            shards.extend(Shard::all(&links.table(region)?, region));
        }
        Ok(shards)
    }

    /// The tenant's ledger region.
    pub(crate) fn ledger_region_of(&self, tenant: TenantId) -> Result<RegionId, TryError> {
        let residency = self.residency(&self.node.links()?, tenant)?;
        Ok(residency.map_or(self.node.region, |it| it.ledger_region))
    }

    /// The regions whose directories may have a tenant's keys.
    pub(crate) fn regions_of_keys(&self, tenant: TenantId) -> Result<Vec<RegionId>, TryError> {
        let links = self.node.links()?;
        let residency = self.residency(&links, tenant)?;
        let allows = |region: &RegionId| residency.as_ref().is_none_or(|it| it.allows(*region));
        let regions = links.directory.regions().into_iter();
        Ok(regions.map(|(region, _)| region).filter(allows).collect())
    }

    /// Whether this region's directory has the tenant's keys, or at least those that were made since the tenant may use
    /// the region.
    pub(crate) fn stores_keys_of(&self, tenant: TenantId) -> Result<bool, TryError> {
        let residency = self.residency(&self.node.links()?, tenant)?;
        Ok(residency.is_none_or(|it| it.allows(self.node.region)))
    }

    /// The shards that may store something of a session, this region's first.
    pub(crate) fn shards_for_session(
        &self,
        links: &Links,
        key: SessionKey,
    ) -> Result<Vec<Shard>, TryError> {
        let mut regions = self.regions_with_data(links, key.tenant)?;
        regions.sort_by_key(|region| *region != self.node.region);
        let regions = regions.into_iter();
        regions
            .map(|region| Shard::of_session(links, key.session, region))
            .collect()
    }

    /// The groups of [`Self::shards_for_session`].
    pub(crate) fn groups_for_session(
        &self,
        links: &Links,
        key: SessionKey,
    ) -> Result<Vec<GroupId>, TryError> {
        let shards = self.shards_for_session(links, key)?;
        Ok(shards.into_iter().map(|shard| shard.group).collect())
    }

    /// The meta group's state, as this node saw it last.
    pub(crate) fn meta_state(&self) -> Arc<MetaState> {
        Arc::clone(&self.meta_state.read())
    }

    /// Takes a newer state of the meta group.
    pub(crate) fn set_meta_state(&self, state: Arc<MetaState>) {
        *self.meta_state.write() = state;
    }

    /// The state of a region, as far as this node knows.
    pub(crate) fn region_state(&self, region: RegionId) -> RegionState {
        self.meta_state().region_state(region)
    }

    /// Whether a region is lost, as far as this node knows.
    pub(crate) fn is_lost(&self, region: RegionId) -> bool {
        self.meta_state().is_lost(region)
    }

    /// Whether a region has left the cluster.
    pub(crate) fn is_gone(&self, region: RegionId) -> bool {
        // A lone region keeps no copy of the meta state, and would decode it for each session.
        (region != self.node.region || self.node.has_other_regions())
            && !self.meta_state().is_settled(region)
            && self
                .node
                .read_meta(MetaState::load)
                .is_ok_and(|map| map.is_gone(region))
    }

    /// Whether this node reaches a majority of a region's nodes.
    pub(crate) fn reaches(&self, region: RegionId) -> bool {
        self.node
            .links()
            .is_ok_and(|links| order(&links.directory.gateways(), region, false).contains(&region))
    }

    /// Whether bills and caps do without a group: its region is declared lost, and the region or the group does not answer.
    pub(crate) fn is_away(&self, group: GroupId) -> bool {
        group.region().is_some_and(|region| {
            self.is_lost(region) && (!self.reaches(region) || self.lacks_majority(group))
        })
    }

    /// Whether half of a group's replicas are on nodes that this one does not reach.
    fn lacks_majority(&self, group: GroupId) -> bool {
        self.node.links().is_ok_and(|links| {
            let (replicas, nodes) = (links.directory.replicas(group), links.directory.gateways());
            let silent = nodes
                .iter()
                .filter(|it| !it.reachable && !it.is_edge && replicas.contains(&it.node));
            silent.count() * 2 >= replicas.len()
        })
    }

    /// Whether a tenant's sessions in a region wait for its return: it is lost, no other region takes them over, and this
    /// node reaches none of its nodes. A lost region that is only cut off from others still serves them.
    pub(crate) fn is_stranded(&self, tenant: TenantId, region: RegionId) -> Result<bool, TryError> {
        let Some(lost) = self.region_state(region).lost else {
            return Ok(false);
        };
        let kind = self
            .node
            .tenant(tenant)?
            .map(|tenant| tenant.replication.replication_kind());
        let mut nodes = self.node.links()?.directory.gateways().into_iter();
        Ok(kind.is_some_and(|kind| !is_taken_over_after(&lost, kind))
            && !nodes.any(|node| node.region.0 == region && !node.is_edge && node.reachable))
    }

    /// Whether a region is lost now, and another region takes over its session with this position in the feed. `None`:
    /// the session has no copies.
    pub(crate) fn is_taken_over_from(
        &self,
        region: RegionId,
        change: Option<FeedPosition>,
    ) -> bool {
        let lost = self.region_state(region).lost;
        lost.is_some_and(|lost| change.is_some_and(|it| it.leased || lost.by_operator))
    }
}

/// Whether other regions take over sessions of this replication kind after this loss.
pub(crate) const fn is_taken_over_after(lost: &Loss, backing: ReplicationKind) -> bool {
    match backing {
        ReplicationKind::None => false,
        ReplicationKind::Copied => lost.by_operator,
        ReplicationKind::Leased => true,
    }
}

#[cfg(test)]
mod tests {
    use model::id::NodeId;

    use super::*;

    fn region(number: u16) -> RegionId {
        RegionId::new(number).expect("in range")
    }

    fn edge(node: u64, at: u16, millis: u64, reachable: bool) -> GatewayInfo {
        GatewayInfo {
            node: NodeId(node),
            region: (region(at), at.to_string()),
            url: String::new(),
            round_trip: Some(Duration::from_millis(millis)),
            jitter: Duration::ZERO,
            is_edge: false,
            reachable,
        }
    }

    #[test]
    fn the_nearest_region_is_ones_own_while_it_is_well() {
        let mut edges = vec![
            edge(1, 1, 0, true),
            edge(2, 1, 1, true),
            edge(3, 1, 1, false),
            edge(4, 2, 90, true),
            edge(5, 3, 40, true),
        ];
        let regions = |numbers: [u16; 3]| numbers.map(region).to_vec();
        assert_eq!(order(&edges, region(1), true), regions([1, 3, 2]));
        // For a node that stores nothing, its own region is only as near as its round trips are.
        assert_eq!(order(&edges, region(2), false), regions([1, 3, 2]));
        edges[1].reachable = false;
        assert_eq!(order(&edges, region(1), true), [region(3), region(2)]);
        edges[4].is_edge = true;
        assert_eq!(order(&edges, region(1), true), [region(2)]);
    }
}
