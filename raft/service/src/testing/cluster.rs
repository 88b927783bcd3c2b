//! What the nodes of [`super::FakeRegions`] share, and how each of them sees it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use interface::GatewayInfo;
use model::id::{GroupId, NodeId, RegionId};
use model::meta::{MetaCommand, MetaOutcome, MetaState};
use model::placement::ShardTable;
use model::state::StateRead;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::FakeGroup;
use super::gate::PauseGate;
use super::links::{Links, round_trip};
use super::meta_group::FakeMetaGroup;
use super::record_groups::{FakeRecordGroups, node_of};
use super::splits::FakeShards;
use crate::Service;
use raft_api::shard::{
    BarrierError, MetaGroup, PeerError, Peers, ProposeError, ReplicaClosed, ServiceHandler,
    ShardGroup, Topology,
};

/// The region `eu`.
pub const EU: RegionId = RegionId::FIRST;
/// The region `us`: the successor of `eu`.
pub const US: RegionId = RegionId::new(1).expect("a small number");
/// The region `ap`: the successor of `us`.
pub const AP: RegionId = RegionId::new(2).expect("a small number");
/// The fourth region, in a cluster of five.
pub const SA: RegionId = RegionId::new(3).expect("a small number");
/// The fifth region.
pub const AF: RegionId = RegionId::new(4).expect("a small number");

/// The regions that every cluster has. They have the voters.
pub(super) const REGIONS: [RegionId; 3] = [EU, US, AP];
/// The regions of the largest cluster.
pub const FIVE_REGIONS: [RegionId; 5] = [EU, US, AP, SA, AF];
const NAMES: [&str; 5] = ["eu", "us", "ap", "sa", "af"];
/// Shards of each region.
pub(super) const SHARDS: u16 = 3;
/// From the start of a process until it serves.
pub(super) const BOOT: Duration = Duration::from_secs(1);

/// The region's second node, where regions have two. It leads nothing.
pub(super) fn peer_of(region: RegionId) -> NodeId {
    NodeId(node_of(region).0 + 10)
}

pub(super) fn region_of(node: NodeId) -> Option<RegionId> {
    let mut regions = FIVE_REGIONS.into_iter();
    regions.find(|it| [node_of(*it), peer_of(*it)].contains(&node))
}

pub(super) fn name_of(region: RegionId) -> String {
    NAMES[usize::from(region.get())].to_owned()
}

/// A fake process. Its tasks end with it.
pub(super) struct Node {
    pub(super) service: Arc<Service>,
    pub(super) tasks: JoinSet<()>,
    pub(super) gate: Arc<PauseGate>,
}

/// What all nodes share: the links between them, and the contents of their disks.
pub(super) struct Cluster {
    pub(super) regions: &'static [RegionId],
    pub(super) links: Arc<Links>,
    pub(super) meta: FakeMetaGroup,
    pub(super) records: FakeRecordGroups,
    /// Those with which the regions were founded.
    pub(super) groups: HashMap<GroupId, Arc<FakeGroup>>,
    pub(super) shards: Arc<FakeShards>,
    pub(super) nodes: BTreeMap<NodeId, Mutex<Option<Node>>>,
}

impl Cluster {
    pub(super) fn change_links(&self, change: impl FnOnce(&Links)) {
        self.meta.change_links(change);
        self.records.elect();
    }

    /// Has a node handle a call to its end, even if the caller does not wait any more.
    fn handle(
        &self,
        to: NodeId,
        from: NodeId,
        group: GroupId,
        body: Bytes,
    ) -> oneshot::Receiver<Bytes> {
        let (sender, answer) = oneshot::channel();
        let node = self.nodes.get(&to).map(Mutex::lock);
        if let Some(mut node) = node
            && let Some(node) = &mut *node
        {
            while node.tasks.try_join_next().is_some() {}
            let (service, gate) = (Arc::clone(&node.service), Arc::clone(&node.gate));
            node.tasks.spawn(async move {
                let answer = gate.run(service.handle(from, group, body)).await;
                drop(sender.send(answer));
            });
        }
        answer
    }
}

/// A node's view of the cluster.
#[derive(Clone)]
pub(super) struct Handle {
    pub(super) node: NodeId,
    pub(super) region: RegionId,
    pub(super) cluster: Arc<Cluster>,
}

impl Handle {
    fn map(&self) -> MetaState {
        MetaState::load(&self.cluster.meta.view(self.region))
            .expect("a state in memory can be read")
    }

    fn table(&self, region: RegionId) -> ShardTable {
        self.cluster.shards.table(self.node, region)
    }

    pub(super) fn group(&self, id: GroupId) -> Option<Arc<FakeGroup>> {
        self.cluster
            .shards
            .group(id)
            .or_else(|| self.cluster.records.get(id, || self.map()))
    }
}

impl Topology for Handle {
    fn record_groups(&self) -> Vec<GroupId> {
        self.map().record_groups_in(self.region)
    }

    fn me(&self) -> NodeId {
        self.node
    }

    fn region(&self) -> (RegionId, u16) {
        (self.region, self.table(self.region).shards())
    }

    fn shard_table(&self, region: RegionId) -> Option<ShardTable> {
        let exists = region == self.region || self.map().regions.contains_key(&region);
        exists.then(|| self.table(region))
    }

    fn has_split_remains(&self, shards: u16) -> bool {
        self.cluster
            .shards
            .has_remains(self.me(), self.region, shards)
    }

    fn regions(&self) -> Vec<(RegionId, u16)> {
        self.map()
            .regions
            .into_keys()
            .map(|region| (region, self.table(region).shards()))
            .collect()
    }

    fn has_other_regions(&self) -> bool {
        true
    }

    fn gateways(&self) -> Vec<GatewayInfo> {
        let edge = |region| GatewayInfo {
            node: node_of(region),
            region: (region, name_of(region)),
            url: String::new(),
            round_trip: Some(round_trip(self.region, region)),
            jitter: Duration::ZERO,
            is_edge: false,
            reachable: self.cluster.links.are_connected(self.region, region),
        };
        self.cluster.regions.iter().copied().map(edge).collect()
    }

    fn unled_shards(&self) -> Vec<GroupId> {
        let shards = model::placement::shard_groups(self.region, self.region().1);
        shards
            .filter(|shard| {
                self.local_replica(*shard)
                    .is_some_and(|it| it.leader().is_none())
            })
            .collect()
    }

    fn local_replica(&self, group: GroupId) -> Option<Arc<dyn ShardGroup>> {
        FakeGroup::replica(&self.group(group)?, self.me())
    }

    fn replicas(&self, group: GroupId) -> Vec<NodeId> {
        let group = self.group(group);
        group.map(|group| group.nodes()).unwrap_or_default()
    }

    fn nodes(&self) -> Vec<NodeId> {
        self.cluster.regions.iter().copied().map(node_of).collect()
    }

    fn nodes_of(&self, region: RegionId) -> Vec<NodeId> {
        let all = [node_of(region), peer_of(region)].into_iter();
        all.filter(|it| self.cluster.nodes.contains_key(it))
            .collect()
    }

    fn meta(&self) -> Option<Arc<dyn MetaGroup>> {
        Some(Arc::new(self.clone()))
    }
}

#[async_trait]
impl MetaGroup for Handle {
    fn view(&self) -> Result<Arc<dyn StateRead + Send + Sync>, ReplicaClosed> {
        Ok(self.cluster.meta.view(self.region))
    }

    async fn barrier(&self, limit: Duration) -> Result<(), BarrierError> {
        let confirmed = timeout(limit, self.cluster.meta.confirm(self.region));
        confirmed.await.map_err(|_late| BarrierError::NoQuorum)
    }

    fn staleness(&self) -> Option<Duration> {
        self.cluster
            .meta
            .is_heard_in(self.region)
            .then_some(Duration::ZERO)
    }

    async fn change(&self, command: MetaCommand) -> Result<MetaOutcome, ProposeError> {
        let outcome = self.cluster.meta.change(self.region, &command).await;
        outcome.ok_or(ProposeError::Unknown)
    }
}

#[async_trait]
impl Peers for Handle {
    async fn call(
        &self,
        to: NodeId,
        group: GroupId,
        body: Bytes,
        limit: Duration,
    ) -> Result<Bytes, PeerError> {
        let there = region_of(to).ok_or(PeerError::NotSent)?;
        let links = &self.cluster.links;
        let answer = async {
            links.transfer(self.region, there).await?;
            let answer = self.cluster.handle(to, self.me(), group, body).await;
            let answer = answer.map_err(|_killed| PeerError::OutcomeUnknown)?;
            let arrived = links.transfer(there, self.region).await;
            arrived.map_err(|_lost| PeerError::OutcomeUnknown)?;
            Ok(answer)
        };
        timeout(limit, answer)
            .await
            .unwrap_or(Err(PeerError::OutcomeUnknown))
    }
}
