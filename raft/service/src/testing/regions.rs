//! Three regions in memory that are far from each other. Each has one node, whose service runs with all its background
//! tasks, on tokio's clock.
//!
//! A node that was killed has only the state of its groups when it starts again. The node of a region leads the
//! region's shards as soon as it runs.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use interface::GatewayInfo;
use model::id::{GroupId, NodeId, RegionId};
use model::meta::{MetaCommand, MetaOutcome, MetaState, NodeAddress, RegionRecord};
use model::placement;
use model::state::StateRead;
use model::testing::MemoryState;
use model::time::Clock;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::gate::PauseGate;
use super::links::{Links, round_trip};
use super::meta_group::FakeMetaGroup;
use super::{FakeClock, FakeGroup};
use crate::{KeyRing, MasterKey, Service, ServiceConfig};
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

pub(super) const REGIONS: [RegionId; 3] = [EU, US, AP];
const NAMES: [&str; 3] = ["eu", "us", "ap"];
/// Shards of each region.
const SHARDS: u16 = 3;
/// From the start of a process until it serves.
const BOOT: Duration = Duration::from_secs(1);

fn node_of(region: RegionId) -> NodeId {
    NodeId(u64::from(region.get()) + 1)
}

/// The region's second node, where regions have two. It leads nothing.
fn peer_of(region: RegionId) -> NodeId {
    NodeId(node_of(region).0 + 10)
}

fn region_of(node: NodeId) -> Option<RegionId> {
    let mut regions = REGIONS.into_iter();
    regions.find(|it| [node_of(*it), peer_of(*it)].contains(&node))
}

fn name_of(region: RegionId) -> String {
    NAMES[usize::from(region.get())].to_owned()
}

/// A fake process. Its tasks end with it.
struct Node {
    service: Arc<Service>,
    tasks: JoinSet<()>,
    gate: Arc<PauseGate>,
}

/// What all nodes share: the links between them, and the contents of their disks.
struct Cluster {
    links: Arc<Links>,
    meta: FakeMetaGroup,
    groups: HashMap<GroupId, Arc<FakeGroup>>,
    nodes: BTreeMap<NodeId, Mutex<Option<Node>>>,
}

impl Cluster {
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
struct Handle {
    node: NodeId,
    region: RegionId,
    cluster: Arc<Cluster>,
}

impl Topology for Handle {
    fn me(&self) -> NodeId {
        self.node
    }

    fn region(&self) -> (RegionId, u16) {
        (self.region, SHARDS)
    }

    fn regions(&self) -> Vec<(RegionId, u16)> {
        REGIONS.map(|region| (region, SHARDS)).to_vec()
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
        REGIONS.map(edge).to_vec()
    }

    fn local_replica(&self, group: GroupId) -> Option<Arc<dyn ShardGroup>> {
        FakeGroup::replica(self.cluster.groups.get(&group)?, self.me())
    }

    fn replicas(&self, group: GroupId) -> Vec<NodeId> {
        let group = self.cluster.groups.get(&group);
        group.map(|group| group.nodes()).unwrap_or_default()
    }

    fn nodes(&self) -> Vec<NodeId> {
        REGIONS.map(node_of).to_vec()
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
        Some(Duration::ZERO)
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

/// Three regions: `eu`, `us` and `ap`.
pub struct FakeRegions {
    /// The wall clock of all nodes.
    pub clock: Arc<FakeClock>,
    cluster: Arc<Cluster>,
    clock_rates: [f64; 3],
    /// For each region, the numbers of the master keys in its file, and the keys that its node has read.
    master_keys: Mutex<BTreeMap<RegionId, (Vec<u32>, KeyRing)>>,
}

fn master_key(number: u32) -> MasterKey {
    let byte = u8::try_from(number).unwrap_or(u8::MAX);
    MasterKey::new(number, [byte.wrapping_add(41); 32])
}

impl FakeRegions {
    /// Starts all nodes. The clocks of the regions run at these speeds where leases are counted.
    ///
    /// # Panics
    /// Outside of a runtime.
    #[must_use]
    pub fn new(clock_rates: [f64; 3]) -> Self {
        Self::with_nodes(clock_rates, |region| vec![node_of(region)])
    }

    /// The same with a second node in each region, which has all replicas and leads nothing.
    ///
    /// # Panics
    /// Outside of a runtime.
    #[must_use]
    pub fn with_peers() -> Self {
        Self::with_nodes([1.0; 3], |region| vec![node_of(region), peer_of(region)])
    }

    fn with_nodes(clock_rates: [f64; 3], nodes_of: impl Fn(RegionId) -> Vec<NodeId>) -> Self {
        let (clock, links) = (Arc::new(FakeClock::running()), Arc::new(Links::default()));
        let groups = REGIONS.into_iter().flat_map(|region| {
            let nodes = nodes_of(region);
            let clock = &clock;
            placement::all_groups(region, SHARDS).map(move |id| {
                let sinks = nodes.iter().map(|node| (*node, Weak::new()));
                let group = FakeGroup::new(id, Arc::clone(clock), sinks);
                group.lead(Some(node_of(region)));
                (id, Arc::new(group))
            })
        });
        let made = REGIONS.into_iter().map(|region| {
            let nodes = vec![(node_of(region), NodeAddress::default())];
            let (name, shards) = (name_of(region), SHARDS);
            let record = RegionRecord { name, shards };
            match region {
                EU => MetaCommand::Bootstrap {
                    cluster: [1; 16],
                    region,
                    record,
                    nodes,
                },
                _ => MetaCommand::AddRegion {
                    region,
                    record,
                    nodes,
                },
            }
        });
        let cluster = Cluster {
            groups: groups.collect(),
            meta: FakeMetaGroup::new(Arc::clone(&clock), Arc::clone(&links), made),
            nodes: REGIONS
                .into_iter()
                .flat_map(&nodes_of)
                .map(|node| (node, Mutex::default()))
                .collect(),
            links,
        };
        let regions = Self {
            clock,
            cluster: Arc::new(cluster),
            clock_rates,
            master_keys: Mutex::default(),
        };
        let all = REGIONS.into_iter().flat_map(nodes_of);
        all.for_each(|node| regions.run(node));
        regions
    }

    fn run(&self, node: NodeId) {
        let region = region_of(node).expect("each node is of a region");
        let config = ServiceConfig {
            clock_rate: self.clock_rates[usize::from(region.get())],
            ..ServiceConfig::default()
        };
        let keys = self.read_master_keys(region);
        let clock: Arc<dyn Clock> = Arc::clone(&self.clock) as _;
        let service = Service::new(config, region, keys, clock);
        for group in self.cluster.groups.values() {
            group.restart(node, Arc::downgrade(&service));
        }
        let handle = Handle {
            node,
            region,
            cluster: Arc::clone(&self.cluster),
        };
        service.attach(Arc::new(handle.clone()), Arc::new(handle));
        let (mut tasks, running) = (JoinSet::new(), Arc::clone(&service));
        let gate = Arc::new(PauseGate::default());
        let own = Arc::clone(&gate);
        tasks.spawn(async move { own.run(Box::pin(running.run_background())).await });
        *self.cluster.nodes[&node].lock() = Some(Node {
            service,
            tasks,
            gate,
        });
    }

    /// Reads a region's file of master keys, as its node does at its start.
    fn read_master_keys(&self, region: RegionId) -> KeyRing {
        let mut files = self.master_keys.lock();
        let (numbers, read) = files
            .entry(region)
            .or_insert_with(|| (vec![1], KeyRing::default()));
        let mut keys = numbers.iter().map(|number| master_key(*number));
        let oldest = keys.next().expect("a file of keys has one");
        *read = KeyRing::new(oldest, keys.collect());
        read.clone()
    }

    /// Writes master keys with these numbers to the file of a region's node. If the node runs, it reads them at once.
    pub fn write_master_keys(&self, region: RegionId, numbers: &[u32]) {
        let mut files = self.master_keys.lock();
        let (file, read) = files.entry(region).or_default();
        *file = numbers.to_vec();
        read.replace_file_keys(numbers.iter().map(|number| master_key(*number)).collect());
    }

    /// The service of a region's node.
    ///
    /// # Panics
    /// While the node does not run.
    #[must_use]
    pub fn service(&self, region: RegionId) -> Arc<Service> {
        let node = self.cluster.nodes[&node_of(region)].lock();
        Arc::clone(&node.as_ref().expect("the node runs").service)
    }

    /// The service of a region's second node: see [`Self::with_peers`].
    ///
    /// # Panics
    /// While the node does not run.
    #[must_use]
    pub fn peer(&self, region: RegionId) -> Arc<Service> {
        let node = self.cluster.nodes[&peer_of(region)].lock();
        Arc::clone(&node.as_ref().expect("the node runs").service)
    }

    /// The state of a region's node: that of the meta group and of the region's groups.
    #[must_use]
    pub fn stored(&self, region: RegionId) -> Vec<MemoryState> {
        let meta = MemoryState::clone(&self.cluster.meta.view(region));
        let groups = placement::all_groups(region, SHARDS);
        let states = groups.map(|id| self.cluster.groups[&id].stored(node_of(region)));
        states.chain([meta]).collect()
    }

    /// Changes the stored state of the region's groups on its node.
    pub fn damage(&self, region: RegionId, change: impl Fn(&mut MemoryState)) {
        for id in placement::all_groups(region, SHARDS) {
            self.cluster.groups[&id].damage(node_of(region), &change);
        }
    }

    /// Kills the nodes of a region.
    pub fn kill(&self, region: RegionId) {
        let down = |links: &Links| links.fail(region, region);
        self.cluster.meta.change_links(down);
        self.end(node_of(region));
        self.end(peer_of(region));
    }

    fn end(&self, node: NodeId) {
        let node = self.cluster.nodes.get(&node);
        let node = node.and_then(|node| node.lock().take());
        if let Some(Node { service, tasks, .. }) = node {
            drop(tasks);
            service.close();
        }
    }

    /// Ends the first node of a region and starts it again, while the second one runs.
    pub async fn restart_first(&self, region: RegionId) {
        self.end(node_of(region));
        sleep(BOOT).await;
        self.run(node_of(region));
    }

    /// Leaves a region's shards to its second node.
    pub fn drain_first(&self, region: RegionId) {
        for id in placement::shard_groups(region, SHARDS) {
            self.cluster.groups[&id].lead(Some(peer_of(region)));
            self.cluster.groups[&id].remove_replica(node_of(region));
        }
    }

    /// Pauses a region's node, as SIGSTOP does.
    pub fn pause(&self, region: RegionId) {
        let down = |links: &Links| links.fail(region, region);
        self.cluster.meta.change_links(down);
        if let Some(node) = &*self.cluster.nodes[&node_of(region)].lock() {
            node.gate.close();
        }
    }

    /// Resumes a region's node that was paused.
    pub fn resume(&self, region: RegionId) {
        let up = |links: &Links| links.heal(region, region);
        self.cluster.meta.change_links(up);
        if let Some(node) = &*self.cluster.nodes[&node_of(region)].lock() {
            node.gate.open();
        }
    }

    /// Starts the nodes of a region again, and returns when they serve.
    pub async fn start(&self, region: RegionId) {
        sleep(BOOT).await;
        for node in [node_of(region), peer_of(region)] {
            if self.cluster.nodes.contains_key(&node) {
                self.run(node);
            }
        }
        let up = |links: &Links| links.heal(region, region);
        self.cluster.meta.change_links(up);
    }

    /// Cuts the link between two regions.
    pub fn cut(&self, one: RegionId, other: RegionId) {
        let cut = |links: &Links| links.fail(one, other);
        self.cluster.meta.change_links(cut);
    }

    /// Mends the link between two regions.
    pub fn heal(&self, one: RegionId, other: RegionId) {
        let heal = |links: &Links| links.heal(one, other);
        self.cluster.meta.change_links(heal);
    }

    /// The state of a region, as most nodes see it: a word such as `lost`.
    ///
    /// # Panics
    /// Never.
    #[must_use]
    pub fn region_state(&self, region: RegionId) -> &'static str {
        let mut views: BTreeMap<&str, usize> = BTreeMap::new();
        let links = &self.cluster.links;
        for viewer in REGIONS
            .into_iter()
            .filter(|it| links.are_connected(*it, *it))
        {
            let seen = MetaState::load(&*self.cluster.meta.view(viewer));
            let seen = seen.expect("a state in memory can be read");
            *views.entry(seen.region_state(region).name()).or_default() += 1;
        }
        let most = views.into_iter().max_by_key(|(_, nodes)| *nodes);
        most.map_or("", |(standing, _)| standing)
    }
}

impl Drop for FakeRegions {
    fn drop(&mut self) {
        // The nodes refer to each other, and would never be dropped.
        REGIONS.into_iter().for_each(|region| self.kill(region));
    }
}
