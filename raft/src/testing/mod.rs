//! A cluster within one process: real groups, logs and state machines on simulated disks and a simulated network.
//!
//! Nodes can be killed, started again, wiped and cut off. All time is tokio's. Not for production.

mod faults;
#[cfg(test)]
mod steps;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use model::codec::Blob;
use model::id::{ChunkId, GroupId, NodeId, RegionId, RequestId, ShardId, TenantId};
use model::meta::NodeAddress;
use model::shard::{Command, Event, Outcome};
use model::state::Key;
use model::time::{Clock, UnixMillis};
use parking_lot::Mutex;
use storage::disk::{CrashKeeps, Disk, SimDisk};
use storage::memory::MemoryDisk;
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

pub use crate::entries::apply_stored;
pub use faults::DiskImage;

use crate::error::StartError;
use crate::host::{AttachedService, Host, HostConfig, Tuning};
use crate::shard::{EventSink, ProposeError, ServiceHandler, ShardGroup};
use crate::transport::ca::{Authority, ClusterName, Validity};
use crate::transport::testing::Net;

/// How long a test waits for anything.
pub const PATIENCE: Duration = Duration::from_secs(10);
/// Wall time at which every test begins, in seconds.
const NOW: u64 = 1_800_000_000;

/// A wall clock that follows tokio's clock, with an offset that a test can set.
#[derive(Debug)]
pub struct TestClock {
    began: Instant,
    /// Milliseconds by which it is ahead.
    ahead: Mutex<i64>,
}

impl TestClock {
    /// A clock without an offset.
    #[must_use]
    pub fn new() -> Arc<Self> {
        let ahead = Mutex::new(0);
        let began = Instant::now();
        Arc::new(Self { began, ahead })
    }

    /// Sets how many milliseconds it is ahead.
    pub fn set_ahead(&self, millis: i64) {
        *self.ahead.lock() = millis;
    }
}

impl Clock for TestClock {
    fn now(&self) -> UnixMillis {
        let right = UnixMillis(NOW * 1000).plus(self.began.elapsed());
        UnixMillis(right.0.saturating_add_signed(*self.ahead.lock()))
    }
}

/// A service that stores all events. It answers a call with the id of the caller and the body of the call.
#[derive(Debug, Default)]
pub struct Echo {
    /// All events, in the order of their groups' logs.
    pub events: Mutex<Vec<(GroupId, Event)>>,
}

impl EventSink for Echo {
    fn committed(&self, group: GroupId, events: Vec<Event>) {
        self.events
            .lock()
            .extend(events.into_iter().map(|event| (group, event)));
    }

    fn snapshot_installed(&self, _group: GroupId) {}
}

#[async_trait]
impl ServiceHandler for Echo {
    async fn handle(&self, from: NodeId, _group: GroupId, body: Bytes) -> Bytes {
        [&from.0.to_be_bytes(), &body[..]].concat().into()
    }
}

/// One node's machine: its disks and clock outlive the process. `own` is the disk of the node's small files.
#[derive(Debug)]
struct Machine {
    log: SimDisk,
    own: SimDisk,
    state: MemoryDisk,
    clock: Arc<TestClock>,
    host: Option<Host>,
    tasks: TaskTracker,
}

/// A cluster of one region.
#[derive(Debug)]
pub struct Cluster {
    /// The network between the nodes.
    pub net: Net,
    /// The settings of the hosts that are started from now on.
    pub tuning: Tuning,
    /// Shards of the region.
    pub shards: u16,
    /// The cluster to which a started node belongs, if that is known from elsewhere than its disks.
    pub known_cluster: Option<[u8; 16]>,
    /// A node that is started greets this one before its groups are open.
    pub greet_at_start: Option<NodeId>,
    /// A folder in which RocksDB stores the nodes' state; without it, that is in memory.
    pub rocksdb: Option<PathBuf>,
    authority: Arc<Authority>,
    seed: u64,
    first: Vec<(NodeId, NodeAddress)>,
    machines: BTreeMap<NodeId, Machine>,
}

/// The region of all test clusters.
///
/// # Panics
/// Never: one is a region.
#[must_use]
pub fn region() -> RegionId {
    RegionId::new(1).expect("one is a region")
}

/// A shard's group.
#[must_use]
pub fn shard(number: u16) -> GroupId {
    GroupId::Shard(region(), ShardId(number))
}

fn name() -> ClusterName {
    "test".parse().expect("a cluster's name")
}

impl Cluster {
    /// A cluster of `nodes` nodes that are not started yet.
    ///
    /// # Panics
    /// When keys cannot be made.
    #[must_use]
    pub fn new(seed: u64, nodes: u64, shards: u16) -> Self {
        let authority = Authority::create(name(), NOW).expect("an authority is made");
        let first: Vec<_> = (1..=nodes)
            .map(|node| (NodeId(node), address(node)))
            .collect();
        let mut cluster = Self {
            net: Net::new(seed),
            tuning: Tuning::default(),
            shards,
            known_cluster: None,
            greet_at_start: None,
            rocksdb: None,
            authority: Arc::new(authority),
            seed,
            first,
            machines: BTreeMap::new(),
        };
        for node in 1..=nodes {
            cluster.add(NodeId(node));
        }
        cluster
    }

    /// Puts a new, empty machine in the place of a node.
    pub fn add(&mut self, node: NodeId) {
        let machine = Machine {
            log: SimDisk::new(self.seed ^ node.0),
            own: SimDisk::new(self.seed ^ (node.0 << 8)),
            state: MemoryDisk::default(),
            clock: TestClock::new(),
            host: None,
            tasks: TaskTracker::new(),
        };
        self.machines.insert(node, machine);
    }

    /// A cluster of which all nodes run and all groups have leaders.
    ///
    /// # Panics
    /// When that takes too long.
    pub async fn started(seed: u64, nodes: u64, shards: u16) -> Self {
        let mut cluster = Self::new(seed, nodes, shards);
        cluster.start_all().await;
        cluster.wait_for_leaders().await;
        cluster
    }

    /// Starts all nodes that do not run.
    ///
    /// # Panics
    /// When one does not start.
    pub async fn start_all(&mut self) {
        let nodes: Vec<NodeId> = self.machines.keys().copied().collect();
        for node in nodes {
            self.start(node).await.expect("the node starts");
        }
    }

    /// Starts a node on the disks of its machine.
    ///
    /// # Errors
    /// That of [`Host::start_on`].
    ///
    /// # Panics
    /// When there is no such machine.
    pub async fn start(&mut self, node: NodeId) -> Result<(), StartError> {
        let validity = Validity { now: NOW, days: 30 };
        let identity = self
            .authority
            .identity(node, validity)
            .expect("an identity is made");
        let listen = ([127, 0, 0, 1], 0).into();
        let is_first = self.first.iter().any(|(first, _)| *first == node);
        let machine = self.machines.get_mut(&node).expect("the machine was added");
        if machine.host.is_some() {
            return Ok(());
        }
        let config = HostConfig {
            folder: PathBuf::new(),
            region: region(),
            region_name: "test".to_owned(),
            shards: self.shards,
            seed: if is_first {
                self.first.clone()
            } else {
                Vec::new()
            },
            known_cluster: self.known_cluster,
            other_regions: Vec::new(),
            translate: BTreeMap::new(),
            address: faults::own_address(&self.net, node),
            transport: transport::Config::new(listen, identity),
            authority: Some(Arc::clone(&self.authority)),
            tuning: self.tuning.clone(),
        };
        let engines = machine.engines(node, self.rocksdb.as_deref());
        let clock: Arc<dyn Clock> = Arc::<TestClock>::clone(&machine.clock);
        let net = self.net.clone();
        let connect = move |inbound| Ok(net.join(node, inbound));
        let greets = self.greet_at_start;
        let attach = move |host_handle| {
            if let Some(peer) = greets {
                faults::greet(&host_handle, peer);
            }
            let echo = Arc::new(Echo::default());
            AttachedService {
                inbound: Arc::<Echo>::clone(&echo),
                events: echo,
            }
        };
        machine.host = Some(
            Host::start_on(config, engines, clock, Box::new(connect), Box::new(attach)).await?,
        );
        Ok(())
    }

    fn machine(&self, node: NodeId) -> &Machine {
        self.machines.get(&node).expect("the machine was added")
    }

    /// The node's host.
    ///
    /// # Panics
    /// When it does not run.
    #[must_use]
    pub fn host(&self, node: NodeId) -> &Host {
        self.machine(node).host.as_ref().expect("the node runs")
    }

    /// The node's wall clock.
    ///
    /// # Panics
    /// When there is no such machine.
    #[must_use]
    pub fn clock(&self, node: NodeId) -> Arc<TestClock> {
        Arc::clone(&self.machine(node).clock)
    }

    /// The disk of the node's own files.
    ///
    /// # Panics
    /// When there is no such machine.
    #[must_use]
    pub fn own_disk(&self, node: NodeId) -> Arc<dyn Disk> {
        Arc::new(self.machine(node).own.clone())
    }

    /// Admits a new node as a join does, and starts it on a new machine. Returns its id.
    ///
    /// # Panics
    /// When the cluster does not admit it.
    pub async fn admit(&mut self, through: NodeId, replaces: Option<NodeId>) -> NodeId {
        let address = address(self.machines.len() as u64 + 1);
        let request = RequestId(rand::random());
        let granted = self
            .host(through)
            .admit_for_test(request, region(), address, replaces)
            .await;
        let (node, meta) = granted.expect("the cluster admits a node");
        self.add(node);
        let map = crate::node_files::ClusterMap { node, meta };
        crate::node_files::save_joined_map(&*self.own_disk(node), &map).expect("the map is left");
        self.start(node).await.expect("the new node starts");
        node
    }

    /// Nodes that run.
    #[must_use]
    pub fn running(&self) -> Vec<NodeId> {
        let running = self
            .machines
            .iter()
            .filter(|(_, machine)| machine.host.is_some());
        running.map(|(node, _)| *node).collect()
    }

    /// Kills a node: it sends nothing more at once. `keeps` says what stays of its unsynced writes.
    ///
    /// # Panics
    /// When it does not run.
    pub async fn kill(&mut self, node: NodeId, keeps: CrashKeeps) {
        self.isolate(node);
        self.net.crash(node);
        let others: Vec<NodeId> = self.machines.keys().copied().collect();
        let machine = self.machines.get_mut(&node).expect("the machine was added");
        let host = machine.host.take().expect("the node runs");
        machine.log = machine.log.crash(keeps);
        machine.own = machine.own.crash(keeps);
        host.stop().await;
        machine.state.crash();
        for other in others {
            self.net.heal(node, other);
            self.net.heal(other, node);
        }
    }

    /// Cuts a node off from all others.
    pub fn isolate(&self, node: NodeId) {
        let others: Vec<NodeId> = self
            .machines
            .keys()
            .copied()
            .filter(|other| *other != node)
            .collect();
        self.net.isolate(node, &others);
    }

    /// Stops a node cleanly.
    ///
    /// # Panics
    /// When it does not run.
    pub async fn stop(&mut self, node: NodeId) {
        let machine = self.machines.get_mut(&node).expect("the machine was added");
        machine.host.take().expect("the node runs").stop().await;
    }

    /// Stops all.
    pub async fn stop_all(&mut self) {
        for node in self.running() {
            self.stop(node).await;
        }
    }

    /// A node's replica of a shard.
    ///
    /// # Panics
    /// When it has none.
    #[must_use]
    pub fn group(&self, node: NodeId, group: GroupId) -> Arc<dyn ShardGroup> {
        let local = self.host(node).handle().topology.local_replica(group);
        local.expect("the node has a replica")
    }

    /// Waits until a condition holds.
    ///
    /// # Panics
    /// When it does not within [`PATIENCE`].
    pub async fn until(&self, what: &str, mut condition: impl FnMut(&Self) -> bool) {
        let deadline = Instant::now() + PATIENCE;
        while !condition(self) {
            if Instant::now() >= deadline {
                unreachable!("not in time: {what}{}", self.describe());
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// The state of every node, for the message of a failed test, because a test has no log.
    fn describe(&self) -> String {
        let mut description = String::new();
        for node in self.running() {
            let host = self.host(node);
            let (fatal, repairs) = (host.fatal().borrow().clone(), host.repairs());
            description.push_str(&format!(
                "\nnode {node}: fatal {fatal:?}, repairs {repairs:?}"
            ));
            for group in host.status().groups {
                description.push_str(&format!("\n  {group:?}"));
            }
        }
        description
    }

    /// Waits until every shard has a leader among the running nodes.
    pub async fn wait_for_leaders(&self) {
        let all = |cluster: &Self| {
            (0..cluster.shards).all(|number| cluster.leader(shard(number)).is_some())
        };
        self.until("every shard has a leader", all).await;
    }

    /// The node that says that it leads the group.
    #[must_use]
    pub fn leader(&self, group: GroupId) -> Option<NodeId> {
        self.running().into_iter().find(|node| {
            let local = self.host(*node).handle().topology.local_replica(group);
            local.is_some_and(|group| group.is_leader())
        })
    }

    /// Waits for a leader, and returns it.
    pub async fn wait_for_leader(&self, group: GroupId) -> NodeId {
        let mut found = NodeId::default();
        let there = |cluster: &Self| cluster.leader(group).map(|it| found = it).is_some();
        self.until("a leader", there).await;
        found
    }

    /// Writes a chunk through the leader, and tries again until it is applied.
    ///
    /// # Panics
    /// When that takes too long.
    pub async fn write(&self, group: GroupId, id: u64, data: &[u8]) {
        let deadline = Instant::now() + PATIENCE;
        loop {
            assert!(Instant::now() < deadline, "not written in time");
            if let Some(leader) = self.leader(group) {
                let written = write(&*self.group(leader, group), id, data).await;
                if written.is_ok() {
                    return;
                }
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

fn address(node: u64) -> NodeAddress {
    NodeAddress {
        peer: format!("127.0.0.1:{node}"),
        ..NodeAddress::default()
    }
}

/// The id of a test's chunk.
#[must_use]
pub fn chunk(id: u64) -> ChunkId {
    ChunkId(u128::from(id).to_be_bytes())
}

/// Proposes a chunk.
///
/// # Errors
/// That of the proposal.
pub async fn write(group: &dyn ShardGroup, id: u64, data: &[u8]) -> Result<Outcome, ProposeError> {
    let command = Command::PutChunk {
        tenant: TenantId::DEFAULT,
        chunk: chunk(id),
        data: Blob(Bytes::copy_from_slice(data)),
    };
    group
        .propose(command, Instant::now() + Duration::from_secs(2))
        .await
}

/// The content of a test's chunk on a replica.
#[must_use]
pub fn read(group: &dyn ShardGroup, id: u64) -> Option<Bytes> {
    let view = group.view().ok()?;
    view.get(&Key::Chunk(chunk(id))).ok().flatten()
}
