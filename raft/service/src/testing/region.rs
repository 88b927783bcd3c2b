//! A region in memory: each node has a service, and all nodes share the same groups.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use model::format::Format;
use model::id::{GroupId, NodeId, RegionId};
use model::meta::{self, MetaCommand, MetaEntry, MetaOutcome};
use model::placement;
use model::placement::ShardTable;
use model::state::StateRead;
use model::testing::MemoryState;
use model::time::Clock;
use parking_lot::Mutex;

use super::splits::{FakeShards, Splitter};
use super::{FakeClock, FakeGroup};
use crate::{KeyRing, MasterKey, Service, ServiceConfig};
use raft_api::shard::{
    BarrierError, MetaGroup, PeerError, Peers, ProposeError, ReplicaClosed, ServiceHandler,
    ShardGroup, Topology,
};

#[derive(Default)]
struct Network {
    services: Mutex<HashMap<NodeId, Weak<Service>>>,
    /// The faults of the next calls.
    faults: Mutex<VecDeque<CallFault>>,
    dead: Mutex<Vec<NodeId>>,
    calls: AtomicU64,
}

/// A fault of a call between nodes.
#[derive(Clone, Copy, Debug)]
pub enum CallFault {
    /// The call is not sent, and the caller knows that.
    NotSent,
    /// The call arrives, and its answer is lost.
    AnswerLost,
    /// The request is lost on its way, so the caller cannot tell whether it was handled.
    RequestLost,
    /// The node answers as one of an earlier release that does not know the request.
    NotUnderstood,
}

struct Link {
    from: NodeId,
    network: Arc<Network>,
}

#[async_trait]
impl Peers for Link {
    async fn call(
        &self,
        to: NodeId,
        group: GroupId,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, PeerError> {
        self.network.calls.fetch_add(1, Ordering::Relaxed);
        let fault = self.network.faults.lock().pop_front();
        let service = self
            .network
            .services
            .lock()
            .get(&to)
            .and_then(Weak::upgrade);
        let dead = self.network.dead.lock().contains(&to);
        let Some(service) = service.filter(|_| !dead) else {
            return Err(PeerError::NotSent);
        };
        match fault {
            Some(CallFault::NotSent) => return Err(PeerError::NotSent),
            Some(CallFault::RequestLost) => return Err(PeerError::OutcomeUnknown),
            Some(CallFault::NotUnderstood) => {
                return Ok(service.handle(self.from, group, Bytes::new()).await);
            }
            Some(CallFault::AnswerLost) | None => {}
        }
        let answer = service.handle(self.from, group, body);
        let answer = tokio::time::timeout(timeout, answer).await;
        match (answer, fault) {
            (Ok(answer), None) => Ok(answer),
            _ => Err(PeerError::OutcomeUnknown),
        }
    }
}

/// The region as one of its nodes sees it.
struct NodeView {
    me: NodeId,
    region: RegionId,
    shards: Arc<FakeShards>,
    /// The number of nodes.
    nodes: u64,
    meta: Arc<FakeMeta>,
}

/// A meta group with one state for all nodes.
struct FakeMeta {
    clock: Arc<FakeClock>,
    state: Mutex<Arc<MemoryState>>,
}

impl FakeMeta {
    fn write_format(&self, format: Format) {
        format.store(Arc::make_mut(&mut self.state.lock()));
    }

    fn apply(&self, command: MetaCommand) -> MetaOutcome {
        let entry = MetaEntry {
            apply_version: Format::NEWEST.apply_version(),
            log_time: self.clock.now(),
            commands: vec![command],
        };
        let mut state = self.state.lock();
        let outcomes = meta::apply(Arc::make_mut(&mut state), &entry);
        let mut outcomes = outcomes.expect("a state in memory can be read");
        outcomes.pop().expect("one outcome for one command")
    }
}

#[async_trait]
impl MetaGroup for FakeMeta {
    fn view(&self) -> Result<Arc<dyn StateRead + Send + Sync>, ReplicaClosed> {
        let state = Arc::clone(&self.state.lock());
        Ok(state)
    }

    async fn barrier(&self, _: Duration) -> Result<(), BarrierError> {
        Ok(())
    }

    fn staleness(&self) -> Option<Duration> {
        Some(Duration::ZERO)
    }

    async fn change(&self, command: MetaCommand) -> Result<MetaOutcome, ProposeError> {
        Ok(self.apply(command))
    }
}

impl Topology for NodeView {
    fn me(&self) -> NodeId {
        self.me
    }

    fn region(&self) -> (RegionId, u16) {
        (
            self.region,
            self.shards.table(self.me, self.region).shards(),
        )
    }

    fn shard_table(&self, region: RegionId) -> Option<ShardTable> {
        (region == self.region).then(|| self.shards.table(self.me, region))
    }

    fn has_split_remains(&self, shards: u16) -> bool {
        self.shards.has_remains(self.me(), self.region, shards)
    }

    fn local_replica(&self, group: GroupId) -> Option<Arc<dyn ShardGroup>> {
        FakeGroup::replica(&self.shards.group(group)?, self.me)
    }

    fn replicas(&self, group: GroupId) -> Vec<NodeId> {
        self.shards
            .group(group)
            .map(|group| group.nodes())
            .unwrap_or_default()
    }

    fn nodes(&self) -> Vec<NodeId> {
        (1..=self.nodes).map(NodeId).collect()
    }

    fn meta(&self) -> Option<Arc<dyn MetaGroup>> {
        let meta: Arc<dyn MetaGroup> = Arc::<FakeMeta>::clone(&self.meta);
        Some(meta)
    }
}

/// A region of fake nodes.
pub struct FakeRegion {
    /// The clock of all nodes.
    pub clock: Arc<FakeClock>,
    region: RegionId,
    shards: Arc<FakeShards>,
    groups: HashMap<GroupId, Arc<FakeGroup>>,
    services: HashMap<NodeId, Arc<Service>>,
    network: Arc<Network>,
    meta: Arc<FakeMeta>,
}

impl FakeRegion {
    /// A region with the nodes 1 to `nodes`. Each group has replicas on the first `replicas` of them, and node 1 leads
    /// it.
    ///
    /// # Panics
    /// Never.
    #[must_use]
    pub fn new(nodes: u64, replicas: u64, shards: u16, config: &ServiceConfig) -> Self {
        let region = RegionId::new(1).expect("a small number");
        let clock = Arc::new(FakeClock::new());
        let network = Arc::new(Network::default());
        let keys = KeyRing::new(MasterKey::new(1, [42; 32]), Vec::new());
        let services: HashMap<_, _> = (1..=nodes)
            .map(|node| {
                let clock: Arc<dyn Clock> = Arc::clone(&clock) as _;
                let service = Service::new(config.clone(), region, keys.clone(), clock);
                (NodeId(node), service)
            })
            .collect();
        let directory = placement::directory_group(region);
        let groups: HashMap<_, _> = placement::all_groups(region, shards)
            .map(|id| {
                // Every node has a replica of the directory group.
                let replicas = if id == directory { nodes } else { replicas };
                let sinks = (1..=replicas).map(|node| {
                    let node = NodeId(node);
                    (node, Arc::downgrade(&services[&node]))
                });
                let group = FakeGroup::new(id, Arc::clone(&clock), sinks);
                (id, Arc::new(group))
            })
            .collect();
        let meta = Arc::new(FakeMeta {
            clock: Arc::clone(&clock),
            state: Mutex::default(),
        });
        meta.write_format(Format::NEWEST);
        meta.apply(MetaCommand::Bootstrap {
            cluster: [1; 16],
            region,
            record: meta::RegionRecord::new("fake", shards),
            nodes: (1..=nodes)
                .map(|node| (NodeId(node), meta::NodeAddress::default()))
                .collect(),
        });
        let shards = Arc::new(FakeShards::new(shards, groups.clone()));
        for (node, service) in &services {
            network
                .services
                .lock()
                .insert(*node, Arc::downgrade(service));
            let topology = NodeView {
                me: *node,
                region,
                shards: Arc::clone(&shards),
                nodes,
                meta: Arc::clone(&meta),
            };
            let link = Link {
                from: *node,
                network: Arc::clone(&network),
            };
            service.attach(Arc::new(topology), Arc::new(link));
        }
        Self {
            clock,
            region,
            shards,
            groups,
            services,
            network,
            meta,
        }
    }

    /// The cluster writes this format from now on.
    pub fn write_format(&self, format: Format) {
        self.meta.write_format(format);
    }

    /// Runs the background tasks of all services, for ever.
    pub async fn run_background(&self) {
        let services = self.services.values();
        futures::future::join_all(services.map(|service| service.run_background())).await;
    }

    /// The region's number.
    #[must_use]
    pub const fn region(&self) -> RegionId {
        self.region
    }

    /// The service of a node.
    ///
    /// # Panics
    /// When there is no such node.
    #[must_use]
    pub fn service(&self, node: u64) -> Arc<Service> {
        Arc::clone(&self.services[&NodeId(node)])
    }

    /// The shard that has a session.
    ///
    /// # Panics
    /// Between the publication of its split and the division.
    #[must_use]
    pub fn group(&self, session: model::id::SessionId) -> Arc<FakeGroup> {
        self.group_by_id(
            self.shards
                .newest_table(self.region)
                .group_of(session, self.region),
        )
    }

    /// The group with this id.
    ///
    /// # Panics
    /// When there is none.
    #[must_use]
    pub fn group_by_id(&self, group: GroupId) -> Arc<FakeGroup> {
        self.shards.group(group).expect("the group exists")
    }

    /// Splits the region's shards.
    #[must_use]
    pub fn splitter(&self) -> Splitter {
        Splitter {
            shards: Arc::clone(&self.shards),
            meta: Arc::<FakeMeta>::clone(&self.meta),
            region: self.region,
        }
    }

    /// The groups with which the region was founded.
    pub fn groups(&self) -> impl Iterator<Item = &Arc<FakeGroup>> {
        self.groups.values()
    }

    /// Queues a fault. Each call between nodes takes the oldest queued fault.
    pub fn call_fault(&self, fault: CallFault) {
        self.network.faults.lock().push_back(fault);
    }

    /// Makes a node unreachable.
    pub fn kill(&self, node: u64) {
        self.network.dead.lock().push(NodeId(node));
    }

    /// The number of calls between nodes so far.
    #[must_use]
    pub fn calls(&self) -> u64 {
        self.network.calls.load(Ordering::Relaxed)
    }
}
