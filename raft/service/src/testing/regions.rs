//! Three regions in memory that are far from each other. Each has one node, whose service runs with all its background
//! tasks, on tokio's clock.
//!
//! A node that was killed has only the state of its groups when it starts again. The node of a region leads the
//! region's shards as soon as it runs.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};

use model::format::Format;
use model::id::{NodeId, RegionId};
use model::meta::{MetaCommand, MetaState, NodeAddress, RegionRecord};
use model::placement;
use model::testing::MemoryState;
use model::time::Clock;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::cluster::{
    BOOT, Cluster, EU, FIVE_REGIONS, Handle, Node, REGIONS, SHARDS, name_of, peer_of, region_of,
};
use super::gate::PauseGate;
use super::links::Links;
use super::meta_group::FakeMetaGroup;
use super::record_groups::{FakeRecordGroups, node_of};
use super::splits::{FakeShards, Splitter};
use super::{FakeClock, FakeGroup};
use crate::{KeyRing, MasterKey, Service, ServiceConfig};

/// Three regions: `eu`, `us` and `ap`.
pub struct FakeRegions {
    /// The wall clock of all nodes.
    pub clock: Arc<FakeClock>,
    /// The settings of nodes that start from now on.
    pub config: ServiceConfig,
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
        Self::with_nodes(&REGIONS, clock_rates, Format::NEWEST, |region| {
            vec![node_of(region)]
        })
    }

    /// The same with a second node in each region, which has all replicas and leads nothing.
    ///
    /// # Panics
    /// Outside of a runtime.
    #[must_use]
    pub fn with_peers() -> Self {
        Self::with_nodes(&REGIONS, [1.0; 3], Format::NEWEST, |region| {
            vec![node_of(region), peer_of(region)]
        })
    }

    /// Regions that write format 14 until [`Self::upgrade`].
    #[must_use]
    pub fn before_upgrade() -> Self {
        Self::with_nodes(&REGIONS, [1.0; 3], Format::LEDGER_EVENTS, |region| {
            vec![node_of(region)]
        })
    }

    /// Raises the format to the newest one.
    pub fn upgrade(&self) {
        self.cluster.meta.upgrade();
    }

    /// Regions that write this format until [`Self::upgrade`].
    #[must_use]
    pub fn writing(format: Format) -> Self {
        Self::with_nodes(&REGIONS, [1.0; 3], format, |region| vec![node_of(region)])
    }

    /// Five regions. The first three have the voters of the meta group.
    #[must_use]
    pub fn five() -> Self {
        Self::with_nodes(&FIVE_REGIONS, [1.0; 3], Format::NEWEST, |region| {
            vec![node_of(region)]
        })
    }

    fn with_nodes(
        all: &'static [RegionId],
        clock_rates: [f64; 3],
        format: Format,
        nodes_of: impl Fn(RegionId) -> Vec<NodeId>,
    ) -> Self {
        let (clock, links) = (Arc::new(FakeClock::running()), Arc::new(Links::default()));
        let groups = all.iter().copied().flat_map(|region| {
            let nodes = nodes_of(region);
            let clock = &clock;
            placement::all_groups(region, SHARDS).map(move |id| {
                let sinks = nodes.iter().map(|node| (*node, Weak::new()));
                let group = FakeGroup::new(id, Arc::clone(clock), sinks);
                group.lead(Some(node_of(region)));
                (id, Arc::new(group))
            })
        });
        let made = all.iter().copied().map(|region| {
            let nodes = vec![(node_of(region), NodeAddress::default())];
            let (name, shards) = (name_of(region), SHARDS);
            let record = RegionRecord::new(name, shards);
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
        // As the planner would, once there are three regions.
        let made = made.chain([MetaCommand::SetReplicas {
            group: model::meta::records::OF_ALL_REGIONS,
            replicas: REGIONS.map(node_of).to_vec(),
        }]);
        let groups: HashMap<_, _> = groups.collect();
        let cluster = Cluster {
            shards: Arc::new(FakeShards::new(SHARDS, groups.clone())),
            groups,
            records: FakeRecordGroups::new(Arc::clone(&clock), Arc::clone(&links)),
            meta: FakeMetaGroup::new(Arc::clone(&clock), Arc::clone(&links), all, format, made),
            regions: all,
            nodes: all
                .iter()
                .copied()
                .flat_map(&nodes_of)
                .map(|node| (node, Mutex::default()))
                .collect(),
            links,
        };
        let regions = Self {
            clock,
            config: ServiceConfig::default(),
            cluster: Arc::new(cluster),
            clock_rates,
            master_keys: Mutex::default(),
        };
        let all = all.iter().copied().flat_map(nodes_of);
        all.for_each(|node| regions.run(node));
        regions
    }

    fn run(&self, node: NodeId) {
        let region = region_of(node).expect("each node is of a region");
        let config = ServiceConfig {
            clock_rate: self
                .clock_rates
                .get(usize::from(region.get()))
                .copied()
                .unwrap_or(1.0),
            ..self.config.clone()
        };
        let keys = self.read_master_keys(region);
        let clock: Arc<dyn Clock> = Arc::clone(&self.clock) as _;
        let service = Service::new(config, region, keys, clock);
        for group in self.cluster.shards.groups() {
            group.restart(node, Arc::downgrade(&service));
        }
        self.cluster
            .records
            .restart(node, &Arc::downgrade(&service));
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
        states
            .chain(
                self.cluster
                    .records
                    .all()
                    .iter()
                    .map(|group| group.stored(node_of(region))),
            )
            .chain([meta])
            .collect()
    }

    /// Changes the stored state of the region's groups on its node.
    pub fn damage(&self, region: RegionId, change: impl Fn(&mut MemoryState)) {
        for id in placement::all_groups(region, SHARDS) {
            self.cluster.groups[&id].damage(node_of(region), &change);
        }
    }

    /// Splits a region's shards.
    #[must_use]
    pub fn splitter(&self, region: RegionId) -> Splitter {
        let handle = Handle {
            node: node_of(region),
            region,
            cluster: Arc::clone(&self.cluster),
        };
        Splitter {
            shards: Arc::clone(&self.cluster.shards),
            meta: Arc::new(handle),
            region,
        }
    }

    /// Kills the nodes of a region.
    pub fn kill(&self, region: RegionId) {
        let down = |links: &Links| links.fail(region, region);
        self.cluster.change_links(down);
        self.end(node_of(region));
        self.end(peer_of(region));
    }

    /// Takes the majority from a region's first shard, or gives it back.
    pub fn set_first_shard_alive(&self, region: RegionId, is_alive: bool) {
        self.first_shard(region)
            .lead(is_alive.then_some(node_of(region)));
    }

    /// A region's first shard.
    pub(crate) fn first_shard(&self, region: RegionId) -> &FakeGroup {
        &self.cluster.groups[&model::id::GroupId::Shard(region, model::id::ShardId(0))]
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
        self.cluster.change_links(down);
        if let Some(node) = &*self.cluster.nodes[&node_of(region)].lock() {
            node.gate.close();
        }
    }

    /// Resumes a region's node that was paused.
    pub fn resume(&self, region: RegionId) {
        let up = |links: &Links| links.heal(region, region);
        self.cluster.change_links(up);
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
        self.cluster.change_links(up);
    }

    /// Cuts the link between two regions.
    pub fn cut(&self, one: RegionId, other: RegionId) {
        let cut = |links: &Links| links.fail(one, other);
        self.cluster.change_links(cut);
    }

    /// Mends the link between two regions.
    pub fn heal(&self, one: RegionId, other: RegionId) {
        let heal = |links: &Links| links.heal(one, other);
        self.cluster.change_links(heal);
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
        for region in self.cluster.regions {
            self.kill(*region);
        }
    }
}
