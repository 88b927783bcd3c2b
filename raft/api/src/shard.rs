//! The interface between a node's groups and the session service: what a group offers, and how the service reaches
//! other nodes.
//!
//! The crate `raft` implements [`ShardGroup`], [`Topology`] and [`Peers`] with openraft and QUIC. The crate
//! `service` knows only the traits, so it can be tested with a group in memory.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use model::id::{GroupId, NodeId, TenantId};
use model::meta::{MetaCommand, MetaOutcome};
use model::placement::ShardTable;
use model::shard::{Command, Event, Outcome};
use model::state::StateRead;
use model::time::UnixMillis;
use tokio::time::Instant;

use crate::log_time::TimeStatus;
use crate::watch;

/// Maximum number of chunks of a large document that one write has in progress.
pub const CHUNKS_IN_FLIGHT: usize = 4;

/// Why a command has no outcome.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This replica does not lead. The command was not appended.
    #[error("not the leader")]
    NotLeader {
        /// The leader, if it is known.
        leader: Option<NodeId>,
    },
    /// A queue is full, or the deadline has passed. The command was not appended.
    #[error("too busy")]
    Busy,
    /// The disk is full. The command was not appended.
    #[error("disk full")]
    DiskFull,
    /// A split has given the command's slot to another shard. The command has changed nothing.
    #[error("the slot is in another shard")]
    OtherShard,
    /// The command may or may not be applied.
    #[error("outcome unknown")]
    Unknown,
}

/// Why a read barrier failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BarrierError {
    /// No quorum, or no leader, within the time given.
    #[error("no quorum answered in time")]
    NoQuorum,
    /// The replica is still catching up, or the group is closing.
    #[error("the replica is not ready")]
    NotReady,
}

/// The replica was closed, because it is being rebuilt or no longer belongs to this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the replica is closed")]
pub struct ReplicaClosed;

/// A replica of a shard on this node.
#[async_trait]
pub trait ShardGroup: Send + Sync + 'static {
    /// The id of the group.
    fn id(&self) -> GroupId;

    /// Whether this replica leads, and has applied everything that was committed before it became the leader.
    fn is_leader(&self) -> bool;

    /// The leader, if it is known.
    fn leader(&self) -> Option<NodeId>;

    /// The newest term that this replica knows: while it stays the same, no other node has led since this one.
    fn term(&self) -> u64;

    /// Appends a command to the log, and returns its outcome when it is applied. Commands that arrive together share an
    /// entry. A caller whose commands must be applied in order has to wait for each outcome.
    ///
    /// # Errors
    /// See [`ProposeError`]. All errors but `Unknown` mean that the command is not and will not be applied.
    async fn propose(&self, command: Command, deadline: Instant) -> Result<Outcome, ProposeError>;

    /// A read barrier: returns when [`ShardGroup::view`] shows every write that was acknowledged before the call. Works
    /// on followers too. Writes nothing to the log.
    ///
    /// # Errors
    /// See [`BarrierError`].
    async fn barrier(&self, timeout: Duration) -> Result<(), BarrierError>;

    /// A consistent view of what this replica has applied. A later view is never older. After a split it has only the
    /// shard's own slots ([`model::shard::split::OwnView`]).
    ///
    /// # Errors
    /// When the replica is closed. Its store may then have an older state, from another replica.
    fn view(&self) -> Result<Arc<dyn StateRead + Send + Sync>, ReplicaClosed>;

    /// The log time of the next entry if this replica leads, and otherwise of the last applied entry.
    fn log_time(&self) -> UnixMillis;

    /// Whether `at` has passed, and a session that expires then has expired. A leader decides by log time. A follower
    /// compares the clocks that it knows, and never says that `at` has passed.
    fn time_status(&self, at: UnixMillis) -> TimeStatus;

    /// Waits until the applied log time reaches `at`, and proposes an empty entry if necessary. Works on the leader
    /// only.
    ///
    /// # Errors
    /// See [`ProposeError`].
    async fn advance(&self, at: UnixMillis, deadline: Instant) -> Result<(), ProposeError>;

    /// An upper bound of the age of this replica's view: the time since it sent the newest probe whose answer it has
    /// applied. `None` before the first one.
    fn staleness(&self) -> Option<Duration>;

    /// Watches the applied index.
    fn applied(&self) -> watch::Receiver<u64>;
}

/// The replica of the meta group on this node, and access to its leader.
#[async_trait]
pub trait MetaGroup: Send + Sync + 'static {
    /// A consistent view of what this replica has applied.
    ///
    /// # Errors
    /// When the replica is closed.
    fn view(&self) -> Result<Arc<dyn StateRead + Send + Sync>, ReplicaClosed>;

    /// A read barrier: returns when [`MetaGroup::view`] shows every change that was acknowledged before the call.
    ///
    /// # Errors
    /// See [`BarrierError`].
    async fn barrier(&self, timeout: Duration) -> Result<(), BarrierError>;

    /// An upper bound of the age of this replica's view. See [`ShardGroup::staleness`].
    fn staleness(&self) -> Option<Duration>;

    /// Proposes a change to the leader, on whatever node it is. Takes a few seconds at most.
    ///
    /// # Errors
    /// See [`ProposeError`]. After [`ProposeError::Unknown`], the change may have been made.
    async fn change(&self, command: MetaCommand) -> Result<MetaOutcome, ProposeError>;
}

/// Receives the events of committed entries, in the order of each group's log. It is called inside `apply`, so it must
/// return quickly and must not wait.
pub trait EventSink: Send + Sync + 'static {
    /// These events were committed in this group.
    fn committed(&self, group: GroupId, events: Vec<Event>);

    /// The ledgers of these tenants in this group may have new events for the usage sink. A view shows them by now.
    fn ledgers_changed(&self, _group: GroupId, _tenants: &[TenantId]) {}

    /// A snapshot replaced the group's state, the shard was split, or the replica has moved away. The events of some
    /// sessions are not delivered.
    fn snapshot_installed(&self, group: GroupId);
}

/// The groups, nodes and regions of the cluster, as this node knows them.
pub trait Topology: Send + Sync + 'static {
    /// The id of this node.
    fn me(&self) -> NodeId;

    /// Whether this node is an edge: it serves clients, stores no sessions and has no master key.
    fn is_edge(&self) -> bool {
        false
    }

    /// The region of this node and its number of shards.
    fn region(&self) -> (model::id::RegionId, u16);

    /// All regions with their numbers of shards, in order.
    fn regions(&self) -> Vec<(model::id::RegionId, u16)> {
        vec![self.region()]
    }

    /// The table of one of [`Self::regions`]. `None` for all while the node has no cluster map. Called for each request, so
    /// it must be fast.
    fn shard_table(&self, region: model::id::RegionId) -> Option<ShardTable>;

    /// Whether there are other regions than this node's. Called for each request, so it must be fast.
    fn has_other_regions(&self) -> bool {
        self.regions().len() > 1
    }

    /// The record groups of which this node's region has replicas.
    fn record_groups(&self) -> Vec<GroupId> {
        Vec::new()
    }

    /// The gateways of all active nodes, in all regions.
    fn gateways(&self) -> Vec<model::service::GatewayInfo> {
        Vec::new()
    }

    /// The shards of this node's region of which it has not heard a leader in the last second. They may have one all the
    /// same, which is new or cut off from this node.
    fn unled_shards(&self) -> Vec<GroupId> {
        Vec::new()
    }

    /// The URL of a node's gateway, unless it is the same as this node's.
    fn other_gateway_url(&self, _node: NodeId) -> Option<String> {
        None
    }

    /// The replica of a group on this node, if there is one that is open and in service. A replica that is still being
    /// copied here, or that has moved away, is not in service.
    fn local_replica(&self, group: GroupId) -> Option<Arc<dyn ShardGroup>>;

    /// Whether this node has entries of a group, even if its replica is not open.
    fn has_log_of(&self, group: GroupId) -> bool {
        self.local_replica(group).is_some()
    }

    /// The nodes that have a replica of a group. May include this node.
    fn replicas(&self, group: GroupId) -> Vec<NodeId>;

    /// The nodes of all regions, including this one.
    fn nodes(&self) -> Vec<NodeId>;

    /// The first nodes of all regions in this node's configuration. A new cluster's map gets them region by region.
    fn founders(&self) -> Vec<NodeId> {
        Vec::new()
    }

    /// The meta group, if its replica on this node is open.
    fn meta(&self) -> Option<Arc<dyn MetaGroup>>;

    /// The nodes of a region. May include this node.
    fn nodes_of(&self, _region: model::id::RegionId) -> Vec<NodeId> {
        self.nodes()
    }

    /// The erasures of a group are numbered. Returns the number up to which this node's disk has no erased data any
    /// more, or `None` if the disk has nothing of the group.
    fn purged_erasures(&self, _group: GroupId) -> Option<u64> {
        Some(u64::MAX)
    }

    /// Whether this node's disk may have keys of sessions in the files of a shard that has given them away, or was split
    /// off without them. Also true while the node's own table of its region has fewer than `shards` shards.
    fn has_split_remains(&self, _shards: u16) -> bool {
        false
    }

    /// Reports whether this node lacks the cluster's master key. A node that lacks it should lead no group.
    fn report_missing_master_key(&self, _lacks: bool) {}
}

/// Why a call to another node's service has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// The call was not sent.
    #[error("peer cannot be reached")]
    NotSent,
    /// The call was sent, and may have been carried out.
    #[error("peer did not answer")]
    OutcomeUnknown,
}

/// Calls the session services of other nodes.
#[async_trait]
pub trait Peers: Send + Sync + 'static {
    /// Sends `body` to the service of node `to` ([`ServiceHandler::handle`]), and returns its answer. Large bodies use
    /// the bulk connection.
    ///
    /// # Errors
    /// See [`PeerError`].
    async fn call(
        &self,
        to: NodeId,
        group: GroupId,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, PeerError>;
}

/// The receiving end of [`Peers::call`].
#[async_trait]
pub trait ServiceHandler: Send + Sync + 'static {
    /// Carries out a call of another node's service. Request and answer are encoded by the service.
    async fn handle(&self, from: NodeId, group: GroupId, body: Bytes) -> Bytes;
}
