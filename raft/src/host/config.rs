//! The configuration of a host, its storage, and its interface with the service.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use model::format::Format;
use model::id::{NodeId, RegionId};
use model::meta::{NodeAddress, RegionRecord};
use model::rebalance::splits::SplitLimits;
use storage::db::StateConfig;
use storage::disk::{Disk, RealDisk};
use storage::state::StateEngine;

use crate::error::StartError;
use crate::shard::{EventSink, Peers, ServiceHandler, Topology};
use crate::timing::RaftTimers;
use crate::transport;
use crate::transport::ca::Authority;

/// How to start a host.
#[derive(Debug)]
pub struct HostConfig {
    /// Where log, state and the node's own files are.
    pub folder: PathBuf,
    /// The node's region.
    pub region: RegionId,
    /// The region's name.
    pub region_name: String,
    /// The region's number of shards. It counts only when the region is created.
    pub shards: u16,
    /// The first nodes of this region in a new cluster, this node included: the same list, in the same order, on each
    /// of them. Empty on a node that joined later. Once the cluster exists, the cluster map counts instead.
    pub seed: Vec<(NodeId, NodeAddress)>,
    /// The cluster that this node belongs to, if that is known from elsewhere than its disks. With empty disks, the
    /// node then creates no new cluster: see [`crate::error::Fatal::DataMissing`].
    pub known_cluster: Option<[u8; 16]>,
    /// The other regions of a new cluster, the same on all nodes.
    pub other_regions: Vec<FirstNodes>,
    /// For a network that translates addresses: the `host:port` that another node announces, and the one at which this
    /// node reaches it.
    pub translate: BTreeMap<String, String>,
    /// The addresses that this node announces to the cluster. An empty text keeps the one that the cluster has.
    pub address: NodeAddress,
    /// The transport's address and the node's identity.
    pub transport: transport::Config,
    /// The cluster's certificate authority, on nodes that may admit others.
    pub authority: Option<Arc<Authority>>,
    /// Sizes and times.
    pub tuning: Tuning,
}

/// A region of a new cluster.
#[derive(Clone, Debug)]
pub struct FirstNodes {
    /// Its number.
    pub region: RegionId,
    /// Its name and number of shards.
    pub record: RegionRecord,
    /// Its first nodes.
    pub nodes: Vec<(NodeId, NodeAddress)>,
}

/// Sizes and times that have good defaults.
#[derive(Clone, Debug)]
pub struct Tuning {
    /// Heartbeats and election timeouts of the shards' groups.
    pub shard_timers: RaftTimers,
    /// Heartbeats and election timeouts of the meta group.
    pub meta_timers: RaftTimers,
    /// A group with more bytes of log than this takes a snapshot and purges its log.
    pub log_bytes: u64,
    /// Sizes of the log.
    pub log: storage::log::LogConfig,
    /// Memory and files of the state.
    pub state: StateConfig,
    /// How many bytes of the log a restart applies again, at most.
    pub replay_bytes: u64,
    /// The interval and rate of scrubs.
    pub scrub: ScrubPace,
    /// The newest format that this node reads and writes. Tests lower it to simulate an older program.
    pub newest_format: Format,
    /// How long all nodes must have run programs that read a newer format before the cluster writes it by itself.
    pub upgrade_after: Duration,
    /// For how long a node may be silent before its replicas are replaced.
    pub replace_after: Duration,
    /// For how long an edge may be silent before it is removed from the cluster. `None`: for any time.
    pub remove_edges_after: Option<Duration>,
    /// Bytes in a second at which this node receives the snapshots of new replicas, all together.
    pub copy_rate: u64,
    /// Over how long the load of the groups is measured before it may move replicas or leaderships.
    pub load_window: Duration,
    /// The load above which a shard is split, while this node leads the meta group. `None`: only wanted splits begin.
    pub split_limits: Option<SplitLimits>,
    /// How long a start waits after the transport is started and before the groups are opened. On simulated disks,
    /// opening them takes no time.
    #[cfg(any(test, feature = "testing"))]
    pub startup_delay: Duration,
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            shard_timers: RaftTimers::SHARD,
            meta_timers: RaftTimers::META,
            log_bytes: 256 << 20,
            log: storage::log::LogConfig::default(),
            state: StateConfig::default(),
            replay_bytes: storage::state::flush::DEFAULT_REPLAY_BYTES,
            scrub: ScrubPace::default(),
            newest_format: Format::NEWEST,
            // No later program reads a draft, so only an operator raises a cluster with data to one.
            upgrade_after: match Format::NEWEST.draft() {
                Some(_) => Duration::MAX,
                None => Duration::from_hours(24),
            },
            replace_after: Duration::from_mins(10),
            remove_edges_after: None,
            copy_rate: 64 << 20,
            load_window: Duration::from_mins(5),
            split_limits: Some(SplitLimits::default()),
            #[cfg(any(test, feature = "testing"))]
            startup_delay: Duration::ZERO,
        }
    }
}

/// The interval and rate of scrubs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScrubPace {
    /// From the beginning of one pass to that of the next, if it has ended by then.
    pub every: Duration,
    /// Bytes read in a second.
    pub bytes_per_second: u64,
}

impl Default for ScrubPace {
    fn default() -> Self {
        Self {
            every: Duration::from_hours(24),
            bytes_per_second: 8 << 20,
        }
    }
}

/// What runs the log's writer.
#[derive(Default)]
pub enum LogWriter {
    /// A thread of its own.
    #[default]
    Thread,
    /// A simulation, which gets the writer by this function: there, no thread may decide the order of events.
    #[cfg(any(test, feature = "testing"))]
    Manual(Box<dyn FnOnce(storage::log::ManualWriter) + Send>),
}

impl std::fmt::Debug for LogWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Thread => "Thread",
            #[cfg(any(test, feature = "testing"))]
            Self::Manual(_) => "Given",
        })
    }
}

/// The disks and engines of a node.
#[derive(Debug)]
pub struct Engines {
    /// For the log and the disk's restart counter.
    pub log: Arc<dyn Disk>,
    /// For the node's own small files.
    pub own: Arc<dyn Disk>,
    /// For the groups' state.
    pub state: StateEngine,
    /// The folder of the groups' state. It has no meaning for state in memory.
    pub groups: PathBuf,
    /// What runs the log's writer.
    pub writer: LogWriter,
}

/// The service on top of the host.
#[derive(Clone)]
pub struct AttachedService {
    /// Handles calls from the services of other nodes.
    pub inbound: Arc<dyn ServiceHandler>,
    /// Receives the events of committed entries.
    pub events: Arc<dyn EventSink>,
}

impl std::fmt::Debug for AttachedService {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Attached").finish_non_exhaustive()
    }
}

/// The host's interface for the service.
#[derive(Clone)]
pub struct HostHandle {
    /// The groups, and the nodes that have their replicas.
    pub topology: Arc<dyn Topology>,
    /// Calls to the services of other nodes.
    pub peers: Arc<dyn Peers>,
}

impl std::fmt::Debug for HostHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Ground").finish_non_exhaustive()
    }
}

impl Engines {
    /// Opens the storage on real disks, below `config.folder`. Blocks.
    ///
    /// # Errors
    /// When the folders cannot be used.
    pub fn on_disk(config: &HostConfig) -> Result<Self, StartError> {
        Self::in_folder(&config.folder, config.tuning.state)
    }

    /// Opens the storage on real disks, below `folder`. Blocks.
    ///
    /// # Errors
    /// When the folders cannot be used.
    pub(crate) fn in_folder(folder: &Path, state: StateConfig) -> Result<Self, StartError> {
        let disk = |name: &str| -> Result<Arc<dyn Disk>, StartError> {
            let path = folder.join(name);
            std::fs::create_dir_all(&path).map_err(StartError::NodeFiles)?;
            Ok(Arc::new(
                RealDisk::open(&path).map_err(StartError::NodeFiles)?,
            ))
        };
        let (log, own) = (disk("log")?, disk("node")?);
        let state =
            StateEngine::rocksdb(state).map_err(|error| StartError::Log(Box::new(error)))?;
        let groups = folder.join("groups");
        std::fs::create_dir_all(&groups).map_err(StartError::NodeFiles)?;
        Ok(Self {
            log,
            own,
            state,
            groups,
            writer: LogWriter::Thread,
        })
    }
}
