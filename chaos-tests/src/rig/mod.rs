//! A cluster of real processes on real disks and a real network, all of which faults can break.
//!
//! Each node is a `pspd serve` in its own network namespace, connected by the [`switch`]. Its data is on a loop-mounted
//! [`image`], so a power cut loses what was not synced. A rig needs root, `/dev/net/tun` and loop devices;
//! [`Rig::start`] panics with a list of what is missing. Dropping a rig removes everything that it created. If its
//! process was killed, a later rig removes it ([`reservation`]).
//!
//! | module | content |
//! |---|---|
//! | [`link`] | what happens to packets in one direction; pure and seeded |
//! | [`switch`] | forwards packets between the nodes' devices |
//! | [`network`] | namespaces, devices, addresses |
//! | [`image`] | the disk of a node |
//! | `process` | the process of a node |
//! | `cluster_files` | certificates, keys, configurations |
//! | [`reservation`] | a number that belongs to one rig, and the removal of what killed runs have left |
//! | `requirements` | the tools and rights that a rig needs |
//! | [`command`] | runs the tools of the system |

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use kit::Node;
use parking_lot::Mutex;
use rustix::process::Signal;

use crate::target::Target;
use cluster_files::ClusterFiles;
use image::Image;
use network::Network;
use process::{LaunchConfig, Process};
use reservation::Reservation;
use switch::Switch;

mod cluster_files;
pub mod command;
pub mod image;
pub mod link;
pub mod network;
mod process;
mod requirements;
pub mod reservation;
pub mod switch;

pub use cluster_files::DATA_FOLDER;

/// Time limit for a clean end of a node.
const STOP_TIMEOUT: Duration = Duration::from_secs(25);
/// Time limit until a started cluster serves.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// The settings of a rig.
#[derive(Clone, Debug)]
pub struct RigConfig {
    /// The program of the nodes.
    pub binary: PathBuf,
    /// Number of nodes that create the cluster.
    pub nodes: usize,
    /// Number of further nodes, at the positions after them. They do not run until [`Rig::join`].
    pub joiners: usize,
    /// Seed of the switch's random decisions.
    pub seed: u64,
    /// Settings (`key=value`) for every node.
    pub settings: Vec<String>,
    /// Size of each disk, in MiB. The disk is a sparse file.
    pub disk_mib: u64,
    /// Whether the wall clocks of the nodes can be moved ([`Rig::set_clock`]).
    pub clocks: bool,
}

impl RigConfig {
    /// Three nodes with disks of 2 GiB, whose clocks cannot be moved.
    #[must_use]
    pub fn new(binary: &str, seed: u64) -> Self {
        Self {
            binary: binary.into(),
            nodes: 3,
            joiners: 0,
            seed,
            settings: Vec::new(),
            disk_mib: 2048,
            clocks: false,
        }
    }
}

/// A running cluster. Nodes are named by their position, from 0.
#[derive(Debug)]
pub struct Rig {
    processes: Vec<Mutex<Process>>,
    plans: Vec<LaunchConfig>,
    disks: Vec<Image>,
    network: Network,
    files: ClusterFiles,
    http: reqwest::Client,
    api_key: String,
    reservation: Reservation,
}

impl Rig {
    /// Starts a cluster, and waits until all nodes serve and lead equally many shards.
    ///
    /// # Panics
    /// The machine does not meet the requirements, which the message lists, or the cluster does not serve in time.
    pub async fn start(config: RigConfig) -> Self {
        let rig = Self::build(&config).expect("this machine can run a rig (as root: make chaos)");
        rig.until_ready(READY_TIMEOUT).await;
        rig.until_balanced(READY_TIMEOUT).await;
        rig
    }

    fn build(config: &RigConfig) -> Result<Self, String> {
        requirements::check(config.clocks)?;
        let reservation = Reservation::take()?;
        let count = config.nodes + config.joiners;
        let network = Network::start(&reservation, count, config.seed)?;
        let addresses = (0..count).map(|i| network.address(i)).collect();
        let files = ClusterFiles::make(
            reservation.folder(),
            addresses,
            config.nodes,
            requirements::seconds(),
        )?;
        let disks: Result<Vec<Image>, String> = (0..count)
            .map(|i| Image::create(&files.disks(), &cluster_files::disk(i), config.disk_mib))
            .collect();
        let mut plans = Vec::new();
        for node in 0..count {
            let clock = files.node(node).join("clock");
            let variables = if config.clocks {
                std::fs::write(&clock, "+0").map_err(|error| format!("no clock: {error}"))?;
                let library = kit::faketime_library().ok_or("libfaketime is not installed")?;
                process::faketime(&library, &clock)
            } else {
                Vec::new()
            };
            plans.push(LaunchConfig {
                binary: config.binary.clone(),
                namespace: network.namespace(node).to_owned(),
                folder: files.node(node),
                settings: config.settings.clone(),
                variables,
            });
        }
        let processes: Result<Vec<_>, String> = plans
            .iter()
            .enumerate()
            .map(|(node, plan)| match node < config.nodes {
                true => Process::start(plan).map(Mutex::new),
                false => Ok(Mutex::new(Process::not_started(plan))),
            })
            .collect();
        Ok(Self {
            processes: processes?,
            plans,
            disks: disks?,
            api_key: files.api_key()?,
            network,
            files,
            http: client()?,
            reservation,
        })
    }

    /// Number of nodes.
    #[must_use]
    pub fn count(&self) -> usize {
        self.plans.len()
    }

    /// The nodes that have been started at least once.
    #[must_use]
    pub fn started(&self) -> Vec<usize> {
        let has_started = |node: &usize| self.processes[*node].lock().pid().is_some();
        (0..self.count()).filter(has_started).collect()
    }

    /// The folder of the rig. It has the logs, and the disks while they are mounted.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.reservation.folder()
    }

    /// Keeps the disks and logs after the rig is dropped, until a later rig with the same number removes them.
    pub fn keep_files(&self) {
        self.reservation.keep_files();
    }

    /// The folders with everything that the nodes have written: their disks and logs.
    #[must_use]
    pub fn data_folders(&self) -> Vec<PathBuf> {
        let disks = self.disks.iter().map(|disk| disk.path().to_owned());
        let nodes = (0..self.count()).map(|node| self.files.node(node));
        disks.chain(nodes).collect()
    }

    /// The network between nodes and clients.
    #[must_use]
    pub const fn network(&self) -> &Network {
        &self.network
    }

    /// The switch. Its ports are the nodes by position, then the clients at position [`Self::count`].
    #[must_use]
    pub const fn switch(&self) -> &Switch {
        self.network.switch()
    }

    /// The disk of a node.
    #[must_use]
    pub fn disk(&self, node: usize) -> &Image {
        &self.disks[node]
    }

    /// The name of a node's namespace, device and control groups.
    #[must_use]
    pub fn name(&self, node: usize) -> String {
        self.reservation.node_name(node)
    }

    /// The process id of a node.
    ///
    /// # Panics
    /// The node has not joined yet.
    #[must_use]
    pub fn pid(&self, node: usize) -> i32 {
        self.processes[node]
            .lock()
            .pid()
            .expect("the node was started")
    }

    /// The exit status of a node, or `None` while it runs.
    #[must_use]
    pub fn exit_status(&self, node: usize) -> Option<ExitStatus> {
        self.processes[node].lock().ended()
    }

    /// The log of a node so far.
    #[must_use]
    pub fn log(&self, node: usize) -> String {
        let bytes = std::fs::read(self.files.node(node).join("pspd.log")).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Sends a signal to a node.
    pub fn signal(&self, node: usize, signal: Signal) {
        self.processes[node].lock().signal(signal);
    }

    /// Kills a node with SIGKILL, and waits until it has ended.
    pub fn kill(&self, node: usize) {
        self.processes[node].lock().kill();
    }

    /// Stops a node as an operator does.
    ///
    /// # Panics
    /// The node does not end cleanly in time.
    pub fn stop(&self, node: usize) {
        let stopped = self.processes[node].lock().stop(STOP_TIMEOUT);
        stopped.expect("the node ends cleanly");
    }

    /// Starts a node. Does nothing if it runs.
    ///
    /// # Panics
    /// The program cannot be started.
    pub fn start_node(&self, node: usize) {
        let mut process = self.processes[node].lock();
        if process.ended().is_some() {
            *process = Process::start(&self.plans[node]).expect("a node can be started");
        }
    }

    /// Cuts the power of these nodes at the same time: kills their processes and discards what was not synced. The
    /// nodes stay down.
    ///
    /// # Errors
    /// A sentence, if a disk could not be cut off.
    pub fn power_cut(&self, nodes: &[usize]) -> Result<(), String> {
        let mut locked: Vec<_> = nodes.iter().map(|n| self.processes[*n].lock()).collect();
        // All processes get the signal first. Otherwise one that still runs could be answered by one that loses its
        // data later.
        for process in &mut locked {
            process.signal(Signal::KILL);
        }
        for process in &mut locked {
            process.kill();
        }
        for node in nodes {
            self.disks[*node].power_off()?;
        }
        for node in nodes {
            self.disks[*node].power_on()?;
        }
        Ok(())
    }

    /// Sets a node's wall clock to the true time plus this many seconds. Its timers are not affected.
    ///
    /// # Errors
    /// A sentence, if the rig was created without [`RigConfig::clocks`].
    pub fn set_clock(&self, node: usize, seconds: i64) -> Result<(), String> {
        if self.plans[node].variables.is_empty() {
            return Err("this rig was created without RigConfig::clocks".to_owned());
        }
        let file = self.files.node(node).join("clock");
        let new = self.files.node(node).join("clock.new");
        // The file is replaced in one step, because the node may read it at any time.
        std::fs::write(&new, format!("{seconds:+}"))
            .and_then(|()| std::fs::rename(&new, &file))
            .map_err(|error| format!("cannot move the clock: {error}"))
    }

    /// Lets a node with an empty disk join, perhaps in place of the node id `replaces`. Its token is from `sponsor`.
    ///
    /// # Errors
    /// A sentence, if there is no token.
    pub async fn join(
        &self,
        node: usize,
        replaces: Option<u64>,
        sponsor: usize,
    ) -> Result<(), String> {
        let url = format!("{}/admin/v1/join-tokens", self.files.admin(sponsor));
        let request_body = serde_json::json!({"minutes": 10});
        let request = self.http.post(url).json(&request_body).send();
        let failed = |error: reqwest::Error| format!("no join token: {error}");
        let answer: serde_json::Value = request
            .await
            .and_then(reqwest::Response::error_for_status)
            .map_err(failed)?
            .json()
            .await
            .map_err(failed)?;
        let token = answer["token"].as_str().ok_or("no join token")?;
        self.files.join(node, replaces, token)?;
        self.start_node(node);
        Ok(())
    }

    /// The nodes, as the checks use them.
    #[must_use]
    pub fn nodes(&self) -> Vec<Node> {
        (0..self.count())
            .map(|id| Node {
                id,
                pid: self.processes[id].lock().pid().unwrap_or(0),
                http: self.files.http(id),
                admin: self.files.admin(id),
            })
            .collect()
    }

    /// This cluster, as the checks use it.
    #[must_use]
    pub fn target(&self) -> Target {
        Target {
            api_key: self.api_key.clone(),
            nodes: self.nodes(),
            http: self.http.clone(),
            folders: self.data_folders(),
        }
    }

    /// API key of the cluster's own tenant.
    #[must_use]
    pub fn api_key(&self) -> &str {
        &self.api_key
    }

    /// The HTTP client that all checks share.
    #[must_use]
    pub const fn http(&self) -> &reqwest::Client {
        &self.http
    }

    /// The highest term of each group that any node knows.
    pub async fn terms(&self) -> BTreeMap<String, u64> {
        let mut terms = BTreeMap::new();
        let target = self.target();
        for node in 0..self.count() {
            for group in target.status(node).await.into_iter().flat_map(|s| s.groups) {
                let term = terms.entry(group.group).or_insert(0);
                *term = group.term.max(*term);
            }
        }
        terms
    }

    /// Whether a node reports that it is ready.
    pub async fn is_ready(&self, node: usize) -> bool {
        let url = format!("{}/readyz", self.files.admin(node));
        let request = self.http.get(url).timeout(Duration::from_secs(1));
        request
            .send()
            .await
            .is_ok_and(|answer| answer.status() == 200)
    }

    /// Waits until every started node is ready. Returns how long it took.
    ///
    /// # Panics
    /// It takes longer than `limit`.
    pub async fn until_ready(&self, limit: Duration) -> Duration {
        let all = || async {
            for node in self.started() {
                if !self.is_ready(node).await {
                    return false;
                }
            }
            true
        };
        self.until("all nodes are ready", limit, all).await
    }

    /// Waits until every shard has a leader and every node leads its share, rounded down. Returns how long it took.
    ///
    /// # Panics
    /// It takes longer than `limit`.
    pub async fn until_balanced(&self, limit: Duration) -> Duration {
        self.target().until_balanced(&self.started(), limit).await
    }

    /// Waits for a condition. Returns how long it took.
    ///
    /// # Panics
    /// The condition does not hold within `limit`.
    pub async fn until<F: Future<Output = bool>>(
        &self,
        what: &str,
        limit: Duration,
        condition: impl Fn() -> F,
    ) -> Duration {
        let what = format!("{what}; logs in {}", self.folder().display());
        kit::until_within(&what, limit, condition).await
    }
}

impl Drop for Rig {
    fn drop(&mut self) {
        // All processes get the signal at the same time, so that none reacts to the end of the others. Each part of the
        // rig removes itself when it is dropped.
        for process in &self.processes {
            process.lock().signal(Signal::KILL);
        }
    }
}

fn client() -> Result<reqwest::Client, String> {
    crate::workload::client::http()
        .build()
        .map_err(|error| format!("no HTTP client: {error}"))
}
