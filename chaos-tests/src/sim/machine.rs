//! A machine: its disks, its clock, and the node that may run on it.
//!
//! The disks outlive the process of the node. A kill loses what was in the process's memory, and a power cut also what
//! was not synced. Leftover tasks of a killed node reach neither the disks nor the network, and end by themselves.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use model::id::{GroupId, NodeId};
use model::meta::NodeAddress;
use model::shard::{Event, EventKind};
use model::time::Clock;
use parking_lot::Mutex;
use raft::error::{Fatal, StartError};
use raft::host::{AttachedService, Engines, Host, HostConfig, LogWriter};
use raft::log_time::ClusterClock;
use raft::shard::EventSink;
use raft::transport::{InboundHandler, StartError as TransportError, Transport};
use rand::RngExt as _;
use rand::rngs::StdRng;
use service::{Service, ServiceConfig};
use storage::disk::{CrashKeeps, SimDisk, SimImage};
use storage::log::{ManualWriter, StepResult};
use storage::memory::MemoryDisk;
use storage::state::StateEngine;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::clients::TENANT;
use super::clock::WallClock;
use super::disk::TracedDisk;
use super::disk_images::LogByte;
use super::lab::{Endpoint, Lab};
use super::plan::{Style, rng};

/// Time limit for a start, in virtual time.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// The same on a full disk. The node may wait for space, while the run must continue.
const FULL_START_TIMEOUT: Duration = Duration::from_millis(500);
/// Pause between two attempts of the log's writer while the disk is full.
const FULL_DISK_PAUSE: Duration = Duration::from_millis(100);

/// How long the syncs of a disk take.
pub(super) struct SyncPace(Mutex<Pace>);

struct Pace {
    random: StdRng,
    /// Shortest and longest duration of a sync.
    millis: RangeInclusive<u64>,
    /// No sync ends before this moment.
    stalled_until: Instant,
}

impl SyncPace {
    fn new(random: StdRng, millis: RangeInclusive<u64>) -> Arc<Self> {
        let stalled_until = Instant::now();
        Arc::new(Self(Mutex::new(Pace {
            random,
            millis,
            stalled_until,
        })))
    }

    pub(super) fn set(&self, millis: RangeInclusive<u64>) {
        self.0.lock().millis = millis;
    }

    pub(super) fn stall(&self, until: Instant) {
        self.0.lock().stalled_until = until;
    }

    async fn sync(&self) {
        let until = {
            let mut pace = self.0.lock();
            let millis = pace.millis.clone();
            let takes = Duration::from_millis(pace.random.random_range(millis));
            (Instant::now() + takes).max(pace.stalled_until)
        };
        if until > Instant::now() {
            sleep_until(until).await;
        }
    }
}

/// Runs the writer of a log.
async fn write_log(mut writer: ManualWriter, pace: Arc<SyncPace>) {
    writer.pause_before_sync();
    loop {
        match writer.step() {
            StepResult::Progressed => {}
            StepResult::Written => pace.sync().await,
            StepResult::Idle(None) => writer.wait_for_work().await,
            StepResult::Idle(Some(limit)) => {
                // After this time, the writer checks for work itself.
                drop(timeout(limit, writer.wait_for_work()).await);
            }
            StepResult::Full => sleep(FULL_DISK_PAUSE).await,
            StepResult::Ended => return,
        }
    }
}

struct Running {
    host: Arc<Host>,
    /// Canceled when the process ends.
    dead: CancellationToken,
    writer: Arc<Mutex<Option<JoinHandle<()>>>>,
    service: Arc<Service>,
}

/// A machine.
pub(super) struct Machine {
    pub(super) node: NodeId,
    /// The port of its node.
    pub(super) address: u16,
    /// Its name in the network: the id of the node, or another one if this is a copy of the node's machine.
    name: NodeId,
    pub(super) clock: Arc<WallClock>,
    pub(super) pace: Arc<SyncPace>,
    /// The disk with the log.
    pub(super) log: SimDisk,
    /// The disk with the node's own small files, such as the cluster map.
    pub(super) node_files: SimDisk,
    /// The disk with the state of all replicas.
    pub(super) state: MemoryDisk,
    /// Whether its disks are full.
    pub(super) full: bool,
    /// The newest format of its program.
    pub(super) format: model::format::Format,
    /// Number of the node's starts.
    pub(super) incarnation: u64,
    /// Earlier images of its disks.
    pub(super) images: VecDeque<(Instant, Image)>,
    /// The byte of the log that a fault may damage next.
    pub(super) chosen_byte: Option<LogByte>,
    running: Option<Running>,
}

/// An image of a machine's disks.
#[derive(Clone, Debug)]
pub(super) struct Image {
    log: SimImage,
    node_files: SimImage,
    state: MemoryDisk,
}

impl Machine {
    pub(super) fn new(lab: &Lab, node: NodeId, address: u16) -> Self {
        let seed = lab.plan.seed.wrapping_mul(31).wrapping_add(node.0);
        Self {
            node,
            address,
            name: node,
            clock: WallClock::new(lab.plan.begin, lab.began, drift(lab.plan.seed, node)),
            pace: SyncPace::new(rng(lab.plan.seed, 1000 + node.0), lab.plan.sync.clone()),
            log: SimDisk::new(seed),
            node_files: SimDisk::new(seed ^ 0xFF00),
            state: MemoryDisk::default(),
            full: false,
            format: lab.plan.tuning.newest_format,
            incarnation: 0,
            images: VecDeque::new(),
            chosen_byte: None,
            running: None,
        }
    }

    /// A copy of this machine, with the durable content of its disks. It has its own name in the network.
    pub(super) fn copy(&self, lab: &Lab, name: NodeId, address: u16) -> Self {
        let mut copy = Self::new(lab, self.node, address);
        copy.restore(&self.image());
        copy.name = name;
        copy
    }

    fn is_copy(&self) -> bool {
        self.name != self.node
    }

    pub(super) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    pub(super) fn host(&self) -> Option<&Arc<Host>> {
        self.running.as_ref().map(|running| &running.host)
    }

    pub(super) const fn is_full(&self) -> bool {
        self.full
    }

    /// Fills the disks or frees them.
    pub(super) fn set_full(&mut self, full: bool) {
        self.full = full;
        self.log.set_full(full);
        self.node_files.set_full(full);
        self.state.set_full(full);
    }

    /// The reason why its node cannot continue, if there is one.
    pub(super) fn fatal(&self) -> Option<Fatal> {
        self.running.as_ref()?.host.fatal().borrow().clone()
    }

    /// Starts the node with the present disks. `first` lists the nodes that bootstrap the cluster.
    pub(super) async fn start(
        &mut self,
        lab: &Arc<Lab>,
        first: &[(NodeId, NodeAddress)],
    ) -> Result<(), StartError> {
        self.incarnation += 1;
        // Requests get the cluster's time, as on a real node, whatever the clock of this machine shows.
        let time = ClusterClock::new(&*self.clock);
        let service = service(lab, self.node, &time);
        let dead = CancellationToken::new();
        let writer: Arc<Mutex<Option<JoinHandle<()>>>> = Arc::default();
        let engines = self.engines(lab, &writer);
        let mut config = config(lab, self.node, self.address, first);
        config.tuning.newest_format = self.format;
        let clock: Arc<dyn Clock> = Arc::<WallClock>::clone(&self.clock);
        let node = self.node;
        let connect = self.connect(lab);
        let attach = |host_handle: raft::host::HostHandle| {
            service.attach(host_handle.topology, host_handle.peers);
            AttachedService {
                inbound: Arc::<Service>::clone(&service),
                events: Arc::new(EventObserver {
                    node,
                    service: Arc::clone(&service),
                    lab: Arc::clone(lab),
                    dead: dead.clone(),
                }),
            }
        };
        let limit = if self.full {
            FULL_START_TIMEOUT
        } else {
            START_TIMEOUT
        };
        let started = timeout(
            limit,
            Host::start_on(config, engines, clock, Box::new(connect), Box::new(attach)),
        )
        .await;
        let host = match started {
            Ok(Ok(host)) => Arc::new(host),
            Ok(Err(error)) => {
                end_writer(&writer);
                return Err(error);
            }
            Err(_elapsed) => {
                end_writer(&writer);
                return Err(StartError::Config("the start took too long".to_owned()));
            }
        };
        host.sync_clock(&time);
        let (background, ends) = (Arc::clone(&service), dead.clone());
        lab.tasks.spawn(async move {
            tokio::select! {
                biased;
                () = ends.cancelled() => {}
                () = background.run_background() => {}
            }
        });
        let endpoint = Endpoint {
            service: Arc::clone(&service),
            host: Arc::clone(&host),
            clock: time,
            dead: dead.clone(),
        };
        if !self.is_copy() {
            lab.endpoints.lock().insert(self.node, endpoint);
        }
        self.running = Some(Running {
            host,
            dead,
            writer,
            service,
        });
        Ok(())
    }

    /// Connects the node to the network at this machine's address.
    fn connect(
        &self,
        lab: &Lab,
    ) -> impl FnOnce(Arc<dyn InboundHandler>) -> Result<Transport, TransportError> {
        let (net, name, node) = (lab.net.clone(), self.name, self.node);
        net.set_address(name, socket_address(self.address));
        move |inbound| {
            Ok(if name == node {
                net.join(node, inbound)
            } else {
                net.join_copy(name, node, inbound)
            })
        }
    }

    fn engines(&self, lab: &Lab, writer: &Arc<Mutex<Option<JoinHandle<()>>>>) -> Engines {
        let tasks = lab.tasks.clone();
        let pace = Arc::clone(&self.pace);
        let slot = Arc::clone(writer);
        let spawn_writer = move |writer| {
            *slot.lock() = Some(tasks.spawn(write_log(writer, pace)));
        };
        let traced =
            |disk: &SimDisk| TracedDisk::make(disk.clone(), self.node.0, lab.trace.clone());
        Engines {
            log: traced(&self.log),
            own: traced(&self.node_files),
            state: StateEngine::Memory(self.state.clone()),
            groups: PathBuf::new(),
            writer: LogWriter::Manual(Box::new(spawn_writer)),
        }
    }

    /// Kills the process. With `keeps`, the power fails too, and `keeps` says which unsynced writes survive.
    pub(super) fn kill(&mut self, lab: &Lab, keeps: Option<CrashKeeps>) {
        if !self.is_copy() {
            lab.endpoints.lock().remove(&self.node);
        }
        lab.net.crash(self.name);
        let next = |disk: &SimDisk| keeps.map_or_else(|| disk.kill(), |keeps| disk.crash(keeps));
        self.log = next(&self.log);
        self.node_files = next(&self.node_files);
        // The state is not synced with each write, so a kill loses as much of it as a power cut.
        self.state.crash();
        // A stalled state disk would block the next start, which applies the log, and with it the whole run.
        self.state.set_stalled(false);
        let Some(running) = self.running.take() else {
            return;
        };
        running.dead.cancel();
        running.service.close();
        end_writer(&running.writer);
        let host = running.host;
        lab.tasks.spawn(async move { host.stop().await });
    }

    /// Stops the node cleanly.
    pub(super) async fn stop(&mut self, lab: &Lab) {
        let Some(running) = self.running.take() else {
            return;
        };
        self.state.set_stalled(false);
        lab.endpoints.lock().remove(&self.node);
        running.dead.cancel();
        running.service.close();
        running.host.stop().await;
        let writer = running.writer.lock().take();
        if let Some(writer) = writer
            && writer.await.is_err_and(|error| error.is_panic())
        {
            lab.coverage.count("panic");
        }
    }

    /// The durable content of its disks.
    pub(super) fn image(&self) -> Image {
        Image {
            log: self.log.image(),
            node_files: self.node_files.image(),
            state: self.state.image(),
        }
    }

    /// Replaces the disks of a stopped machine by an image.
    pub(super) fn restore(&mut self, image: &Image) {
        self.log = self.log.restore(&image.log);
        self.node_files = self.node_files.restore(&image.node_files);
        self.state = image.state.image();
    }
}

/// The drift of a machine's clock: milliseconds that it gains in a thousand seconds. It is zero in most runs, else that
/// of a bad crystal.
fn drift(seed: u64, node: NodeId) -> i64 {
    if rng(seed, 8).random_ratio(2, 3) {
        return 0;
    }
    rng(seed, 2000 + node.0).random_range(-400..=400)
}

fn end_writer(writer: &Mutex<Option<JoinHandle<()>>>) {
    if let Some(writer) = writer.lock().take() {
        writer.abort();
    }
}

fn service(lab: &Lab, node: NodeId, time: &Arc<ClusterClock>) -> Arc<Service> {
    let config = ServiceConfig {
        max_large_jobs: 1,
        ..ServiceConfig::default()
    };
    let keys = lab.regions.master_keys.read(node);
    let time: Arc<dyn Clock> = Arc::<ClusterClock>::clone(time);
    Service::new(config, lab.plan.region_of(node), keys, time)
}

/// The address of a port in the simulated network.
fn socket_address(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}

/// The address of a port, as nodes announce it.
pub(super) fn address(port: u16) -> NodeAddress {
    NodeAddress {
        peer: socket_address(port).to_string(),
        ..NodeAddress::default()
    }
}

fn config(lab: &Lab, node: NodeId, port: u16, first: &[(NodeId, NodeAddress)]) -> HostConfig {
    let listen = socket_address(port);
    let is_first = first.iter().any(|(first, _)| *first == node);
    let region = lab.plan.region_of(node);
    let mut other_regions = lab.plan.first_nodes(first);
    let own = other_regions
        .extract_if(.., |it| it.region == region)
        .next();
    other_regions.retain(|_| is_first);
    let seed = own.filter(|_| is_first).map(|own| own.nodes);
    let mut config = HostConfig {
        folder: PathBuf::new(),
        region,
        region_name: lab.plan.name_of(region),
        shards: lab.plan.shards,
        seed: seed.unwrap_or_default(),
        known_cluster: None,
        other_regions,
        translate: BTreeMap::new(),
        // In the other styles, no node changes its address.
        address: match lab.plan.style {
            Style::Members => address(port),
            _ => NodeAddress::default(),
        },
        transport: raft::transport::Config::new(listen, lab.credentials.identity(node)),
        authority: Some(Arc::clone(&lab.credentials.authority)),
        tuning: lab.plan.tuning.clone(),
    };
    // The node's own address may have changed since the cluster was created.
    let own = config.seed.iter_mut().find(|(first, _)| *first == node);
    if let Some((_, at)) = own {
        *at = address(port);
    }
    config
}

/// Passes the events that a node applies to the checks and to its service.
struct EventObserver {
    node: NodeId,
    service: Arc<Service>,
    lab: Arc<Lab>,
    dead: CancellationToken,
}

impl EventSink for EventObserver {
    fn committed(&self, group: GroupId, events: Vec<Event>) {
        if !self.dead.is_cancelled() {
            let mut ledger = self.lab.ledger.lock();
            for event in &events {
                match &event.kind {
                    EventKind::Updated(live, _) => {
                        if event.tenant == TENANT {
                            let applied_at = self.lab.trace.now();
                            self.lab.month_events.lock().wrote(
                                group,
                                event.session,
                                live.updated,
                                applied_at,
                            );
                        }
                        if let Some(last) = live.remembered.last() {
                            ledger.applied(event.session, event.version, last.id);
                        }
                    }
                    EventKind::Deleted => ledger.deletion_applied(event.session, event.version),
                    EventKind::Expired | EventKind::Moved | EventKind::Shared => {}
                }
            }
        }
        self.service.committed(group, events);
    }

    fn snapshot_installed(&self, group: GroupId) {
        self.service.snapshot_installed(group);
        if !self.dead.is_cancelled() {
            self.lab.installs.installed(self.node);
        }
    }
}
