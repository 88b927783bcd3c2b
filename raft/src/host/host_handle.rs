//! The host's interface for the service: the groups on this node, and calls to the services of other nodes.
//!
//! The host holds the service, because it passes committed events and calls from other nodes to it. So the service
//! holds only a weak reference to the host. Once the host is gone, the service finds no group and no peer.

use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use model::format::Format;
use model::id::{GroupId, NodeId, RegionId};
use model::meta::{MetaCommand, MetaOutcome, RegionRecord};
use model::placement::ShardTable;
use model::service::GatewayInfo;
use model::state::StateRead;
use spans::{Span, Value};
use tokio::time::Instant;

use super::change_error::ClusterChangeError;
use super::cluster_view::ClusterView;
use super::config::HostHandle;
use super::core_parts::Core;
use super::disks::Disks;
use super::founding::Founders;
use super::health::Health;
use super::links::Links;
use super::local_node::LocalNode;
use super::meta_change::MetaChanges;
use super::purge_erased::ErasurePurger;
use super::relay::Relay;
use super::replicas::Replicas;
use super::status::StatusReporter;
use crate::group::{self, MetaReplica};
use crate::kinds;
use crate::shard::{
    BarrierError, MetaGroup, PeerError, Peers, ProposeError, ReplicaClosed, ShardGroup, Topology,
};
use crate::transport::{Call, CallError, Lane, RemoteError};

/// Calls of the service with a longer body than this, in bytes, go over the bulk connection.
const BULK_BYTES: usize = 64 << 10;

/// A reference to a host that may be gone.
struct WeakHost {
    me: NodeId,
    region: RegionId,
    shards: u16,
    host: Weak<ServiceAccess>,
}

/// The parts that the service reaches through its [`HostHandle`].
pub(super) struct ServiceAccess {
    node: Arc<LocalNode>,
    cluster: Arc<ClusterView>,
    disks: Arc<Disks>,
    links: Arc<Links>,
    replicas: Arc<Replicas>,
    health: Arc<Health>,
    relay: Arc<Relay>,
    meta_changes: Arc<MetaChanges>,
    purger: Arc<ErasurePurger>,
    founders: Arc<Founders>,
    status: Arc<StatusReporter>,
}

impl ServiceAccess {
    pub(super) fn new(
        core: &Core,
        health: &Arc<Health>,
        relay: &Arc<Relay>,
        meta_changes: &Arc<MetaChanges>,
        purger: &Arc<ErasurePurger>,
        founders: &Arc<Founders>,
        status: &Arc<StatusReporter>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            cluster: Arc::clone(&core.cluster),
            disks: Arc::clone(&core.disks),
            links: Arc::clone(&core.links),
            replicas: Arc::clone(&core.replicas),
            health: Arc::clone(health),
            relay: Arc::clone(relay),
            meta_changes: Arc::clone(meta_changes),
            purger: Arc::clone(purger),
            founders: Arc::clone(founders),
            status: Arc::clone(status),
        })
    }

    /// The interface for the service.
    pub(super) fn handle(self: &Arc<Self>) -> HostHandle {
        let host = Arc::new(WeakHost {
            me: self.node.me,
            region: self.node.region,
            shards: self.cluster.shards,
            host: Arc::downgrade(self),
        });
        HostHandle {
            topology: Arc::<WeakHost>::clone(&host),
            peers: host,
        }
    }
}

impl Topology for WeakHost {
    fn me(&self) -> NodeId {
        self.me
    }

    fn is_edge(&self) -> bool {
        let host = self.host.upgrade();
        host.is_some_and(|host| host.cluster.is_edge(self.me))
    }

    fn region(&self) -> (RegionId, u16) {
        let host = self.host.upgrade();
        let shards = host.map_or(self.shards, |host| host.cluster.shards_of_region());
        (self.region, shards)
    }

    fn regions(&self) -> Vec<(RegionId, u16)> {
        let map = self.host.upgrade().map(|host| host.cluster.map());
        let regions = map.iter().flat_map(|map| {
            map.regions
                .iter()
                .filter(|(region, _)| !map.is_founding(**region))
        });
        let known: Vec<_> = regions.map(|(region, it)| (*region, it.shards)).collect();
        match known.is_empty() {
            true => vec![self.region()],
            false => known,
        }
    }

    fn shard_table(&self, region: RegionId) -> Option<ShardTable> {
        // Not from `cluster.shards`: the region may have been founded with another number.
        let map = self.host.upgrade()?.cluster.map();
        let record = map.regions.get(&region);
        record
            .filter(|_| region == self.region || !map.is_founding(region))
            .map(RegionRecord::table)
    }

    fn has_split_remains(&self, shards: u16) -> bool {
        let host = self.host.upgrade();
        let table = self
            .shard_table(self.region)
            .filter(|table| table.shards() >= shards);
        host.zip(table)
            .is_none_or(|(host, table)| host.purger.has_split_remains(&table))
    }

    fn has_other_regions(&self) -> bool {
        let host = self.host.upgrade();
        host.is_some_and(|host| host.cluster.map().spans_regions())
    }

    fn record_groups(&self) -> Vec<GroupId> {
        self.host.upgrade().map_or_else(Vec::new, |host| {
            host.cluster.map().record_groups_in(self.region)
        })
    }

    fn gateways(&self) -> Vec<GatewayInfo> {
        let host = self.host.upgrade();
        host.map_or_else(Vec::new, |host| host.status.gateways())
    }

    fn unled_shards(&self) -> Vec<GroupId> {
        let host = self.host.upgrade();
        host.map_or_else(Vec::new, |host| host.status.unled_shards())
    }

    fn other_gateway_url(&self, node: NodeId) -> Option<String> {
        let map = self.host.upgrade()?.cluster.map();
        let url = |node| map.nodes.get(&node).map(|it| &it.address.http);
        url(node)
            .filter(|other| Some(*other) != url(self.me()))
            .cloned()
    }

    fn local_replica(&self, group: GroupId) -> Option<Arc<dyn ShardGroup>> {
        Some(self.host.upgrade()?.replicas.shard_in_service(group)?)
    }

    fn has_log_of(&self, group: GroupId) -> bool {
        self.host.upgrade().is_none_or(|host| {
            host.disks.log.lock().as_ref().is_none_or(|log| {
                log.groups().contains(&group.to_raw())
                    && log.group(group.to_raw()).state().last.is_some()
            })
        })
    }

    fn replicas(&self, group: GroupId) -> Vec<NodeId> {
        let Some(host) = self.host.upgrade() else {
            return Vec::new();
        };
        let opened = host.replicas.open_replica(group);
        if let Some(opened) = opened.filter(|opened| opened.replica.is_in_service()) {
            let members = opened.replica.members();
            if !members.is_empty() {
                return members;
            }
        }
        let map = host.cluster.map();
        map.replicas.get(&group).cloned().unwrap_or_default()
    }

    fn nodes(&self) -> Vec<NodeId> {
        let Some(host) = self.host.upgrade() else {
            return Vec::new();
        };
        host.cluster.map().nodes.keys().copied().collect()
    }

    fn founders(&self) -> Vec<NodeId> {
        let Some(host) = self.host.upgrade() else {
            return Vec::new();
        };
        let first = host
            .founders
            .regions()
            .into_iter()
            .flat_map(|region| region.nodes);
        let first = first.map(|(node, _)| node);
        first
            .filter(|node| !host.cluster.is_removed(*node))
            .collect()
    }

    fn nodes_of(&self, region: RegionId) -> Vec<NodeId> {
        let Some(host) = self.host.upgrade() else {
            return Vec::new();
        };
        let map = host.cluster.map();
        let nodes = map.nodes.iter().filter(|(_, it)| it.region == region);
        nodes.map(|(node, _)| *node).collect()
    }

    fn purged_erasures(&self, group: GroupId) -> Option<u64> {
        match self.host.upgrade() {
            Some(host) => host.purger.purged_erasures(group),
            None => Some(0),
        }
    }

    fn meta(&self) -> Option<Arc<dyn MetaGroup>> {
        let host = self.host.upgrade()?;
        let meta = host.replicas.meta()?;
        let host = Weak::clone(&self.host);
        Some(Arc::new(MetaGroupHandle { meta, host }))
    }

    fn report_missing_master_key(&self, lacks: bool) {
        if let Some(host) = self.host.upgrade() {
            host.health.lacks_master_key(lacks);
        }
    }
}

/// This node's replica of the meta group.
struct MetaGroupHandle {
    meta: Arc<MetaReplica>,
    host: Weak<ServiceAccess>,
}

#[async_trait]
impl MetaGroup for MetaGroupHandle {
    fn view(&self) -> Result<Arc<dyn StateRead + Send + Sync>, ReplicaClosed> {
        group::view_of(&self.meta.replica)
    }

    async fn barrier(&self, timeout: Duration) -> Result<(), BarrierError> {
        let host = self.host.upgrade().ok_or(BarrierError::NotReady)?;
        let deadline = Instant::now() + timeout;
        group::barrier(&self.meta.replica, host.links.reads(), deadline).await
    }

    fn staleness(&self) -> Option<Duration> {
        self.meta.replica.staleness()
    }

    async fn change(&self, command: MetaCommand) -> Result<MetaOutcome, ProposeError> {
        let host = self.host.upgrade().ok_or(ProposeError::Busy)?;
        match host.meta_changes.propose(command).await {
            Ok(outcome) => Ok(outcome),
            Err(ClusterChangeError::Refused(reason)) => Ok(MetaOutcome::Refused(reason)),
            Err(_) => Err(ProposeError::Unknown),
        }
    }
}

#[async_trait]
impl Peers for WeakHost {
    async fn call(
        &self,
        to: NodeId,
        group: GroupId,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, PeerError> {
        let lane = if body.len() > BULK_BYTES {
            Lane::Bulk
        } else {
            Lane::Data
        };
        let deadline = Instant::now() + timeout;
        let host = self.host.upgrade().ok_or(PeerError::NotSent)?;
        let mut span = Span::child("call node", spans::Kind::Client).in_group(group);
        span.set("psp.peer", Value::Number(to.0));
        let (kind, body) = match span.context() {
            Some(context) if host.node.format.applied() >= Format::TRACES => (
                kinds::TRACED_SERVICE,
                [&context.to_bytes()[..], &body].concat().into(),
            ),
            _ => (kinds::SERVICE, body),
        };
        let call = |lane, timeout| Call {
            lane,
            kind,
            group,
            body: body.clone(),
            timeout,
        };
        let mut answer = host.relay.call(to, call(lane, timeout)).await;
        // A short request may have an answer that is too long for this lane.
        let has_no_room = |error: &CallError| matches!(error, CallError::Remote(error) if error.code == RemoteError::OVERLOADED);
        if lane == Lane::Data && answer.as_ref().is_err_and(has_no_room) {
            let left = deadline.saturating_duration_since(Instant::now());
            let again = host.relay.call(to, call(Lane::Bulk, left)).await;
            // The first call was handled, so nothing is known of the outcome.
            answer = again.map_err(|_no_answer| CallError::Closed);
        }
        let answer = answer.inspect_err(|_| span.fail("no_answer"));
        answer.map_err(|error| match error {
            CallError::Timeout | CallError::Closed => PeerError::OutcomeUnknown,
            // The call reached its handler, which ended or had no space for its answer.
            CallError::Remote(RemoteError {
                code: RemoteError::DROPPED | RemoteError::OVERLOADED,
                ..
            }) => PeerError::OutcomeUnknown,
            CallError::Remote(_)
            | CallError::Unreachable(_)
            | CallError::Refused(_)
            | CallError::TooBusy
            | CallError::TooLarge => PeerError::NotSent,
        })
    }
}
