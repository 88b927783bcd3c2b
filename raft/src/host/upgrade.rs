//! Raises the format that the cluster writes, once every node reads a newer one: when an operator asks, or by itself
//! after `Tuning::upgrade_after`. A new cluster writes the newest format from its beginning.
//!
//! Guarantee: a format is proposed only while every node of the cluster answers, and has greeted this node with a
//! program that reads it. The raise is an entry of the meta group's log that names the new format (`model::format`).
//! From then on, nodes refuse peers that do not read it (`hello.rs`). A format is never lowered.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use model::codec;
use model::format::Format;
use model::id::NodeId;
use model::meta::{MetaCommand, TenantCommand};
use tokio::time::Instant;

use super::change_error::ClusterChangeError;
use super::cluster_view::ClusterView;
use super::core_parts::Core;
use super::lifecycle::Lifecycle;
use super::links::Links;
use super::local_node::LocalNode;
use super::peers::{PeerTable, PeerView};
use super::permission;
use super::replicas::Replicas;
use crate::transport::{Call, CallError, RemoteError};
use crate::{kinds, node_files};

/// Between two checks of the nodes' programs.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The same in a new cluster, whose first clients may need the newest format.
const FIRST_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How long the raise may take.
const RAISE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a node may be silent before the raise is refused because of it.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an operator's request looks for the meta group's leader.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Between two tries to find it.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The answer to a request that is refused; the detail is the reason.
const REFUSED: u16 = RemoteError::FIRST_FREE + 16;

/// Raises the cluster's format.
pub(super) struct Upgrades {
    node: Arc<LocalNode>,
    lifecycle: Arc<Lifecycle>,
    cluster: Arc<ClusterView>,
    links: Arc<Links>,
    peers: Arc<PeerTable>,
    replicas: Arc<Replicas>,
}

impl Upgrades {
    pub(super) fn new(core: &Core) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            lifecycle: Arc::clone(&core.lifecycle),
            cluster: Arc::clone(&core.cluster),
            links: Arc::clone(&core.links),
            peers: Arc::clone(&core.peers),
            replicas: Arc::clone(&core.replicas),
        })
    }

    /// Raises the format when its time has come, for as long as the host runs.
    pub(super) async fn run(self: Arc<Self>) {
        let newest = self.node.tuning.newest_format;
        let mut is_new = self.node.is_new;
        let mut since = None;
        let interval = |is_new| {
            if is_new {
                FIRST_CHECK_INTERVAL
            } else {
                CHECK_INTERVAL
            }
        };
        while self.node.format.applied() < newest && self.lifecycle.pause(interval(is_new)).await {
            if !self.cluster.is_created() {
                continue;
            }
            let Missing { old, unknown } = self.missing(newest, |peer| peer.answered_recently);
            // If a node runs an older program, the operator may want to go back to it. So the cluster is not treated as
            // a new one.
            is_new &= old.is_empty();
            if !old.is_empty() || is_new && !unknown.is_empty() {
                since = None;
                continue;
            }
            let since = since.get_or_insert_with(Instant::now);
            let wait = if is_new {
                Duration::ZERO
            } else {
                self.node.tuning.upgrade_after
            };
            if since.elapsed() >= wait
                && self.leads()
                && let Err(error) = self.raise(is_new).await
            {
                tracing::debug!(%error, "the cluster's format is not raised yet");
            }
        }
    }

    /// Whether the cluster is new and is about to write the newest format. Until then, it refuses what needs that
    /// format.
    /// False if a node is silent or runs an older program, because the format is not raised then.
    pub(super) fn is_imminent(&self) -> bool {
        let newest = self.node.tuning.newest_format;
        if !self.node.is_new || self.node.format.applied() >= newest {
            return false;
        }
        let is_old = |peer: &PeerView| peer.program.as_ref().is_some_and(|it| !it.reads(newest));
        let peers = self.peers.lock();
        !peers.values().any(|peer| peer.is_silent() || is_old(peer))
    }

    fn leads(&self) -> bool {
        self.replicas
            .meta()
            .is_some_and(|meta| meta.replica.role().is_ready_leader)
    }

    fn missing(&self, format: Format, is_there: impl Fn(&PeerView) -> bool) -> Missing {
        let peers = self.peers.lock();
        let (mut old, mut unknown) = (Vec::new(), Vec::new());
        for node in self.cluster.other_nodes() {
            let peer = peers.get(&node);
            match peer.and_then(|peer| peer.program.as_ref()) {
                Some(program) if !program.reads(format) => {
                    old.push(format!("node {node} runs pspd {}", program.version));
                }
                Some(_) if peer.is_some_and(&is_there) => {}
                _ => unknown.push(format!("node {node} does not answer")),
            }
        }
        Missing { old, unknown }
    }

    /// Raises the format. Only for the meta group's leader. Waits for nodes that may only be late for one probe.
    async fn raise(&self, is_new: bool) -> Result<Format, ClusterChangeError> {
        let newest = self.node.tuning.newest_format;
        if self.node.format.applied() >= newest {
            return Ok(self.node.format.applied());
        }
        let deadline = Instant::now() + SILENCE_TIMEOUT;
        loop {
            let Missing { old, unknown } = self.missing(newest, PeerView::is_reachable);
            if old.is_empty() && unknown.is_empty() {
                break;
            }
            if !old.is_empty()
                || Instant::now() >= deadline
                || !self.lifecycle.pause(RETRY_INTERVAL).await
            {
                let missing = [old, unknown].concat().join(", ");
                return Err(ClusterChangeError::Refused(format!(
                    "all nodes must run a program that reads format {newest}: {missing}"
                )));
            }
        }
        let meta = self.replicas.meta().ok_or(ClusterChangeError::NoAnswer)?;
        // An entry without a command does nothing but name its format.
        let _proposing = self.node.format.propose(newest);
        let founding = MetaCommand::Tenants(TenantCommand::NewCluster);
        let command = (is_new && newest >= Format::LEDGER_EVENTS).then_some(founding);
        let raised = meta
            .proposer
            .propose(command, Instant::now() + RAISE_TIMEOUT);
        raised
            .await
            .map_err(|_not_known| ClusterChangeError::NoAnswer)?;
        match self.node.format.applied() {
            format if format >= newest => {
                tracing::info!(format = format.0, "the cluster writes a newer format");
                Ok(format)
            }
            // Another raise ended while this one waited, and its entry named the old format.
            _ => Err(ClusterChangeError::NoAnswer),
        }
    }

    /// Closes the connections of peers that were accepted before the cluster wrote a format that they do not read.
    pub(super) fn refuse_older(&self) {
        let format = self.node.format.applied();
        let peers = self.peers.lock().clone();
        for (node, peer) in peers {
            if let Some(reason) = peer
                .program
                .and_then(|program| program.incompatibility(format))
            {
                let refusal = node_files::refusal(node, node_files::OTHER_FORMAT, &reason);
                self.links.transport().refuse(node, &refusal);
            }
        }
    }

    /// Has the meta group's leader raise the format, whichever node that is.
    pub(super) async fn upgrade(&self) -> Result<Format, ClusterChangeError> {
        if self.cluster.is_edge(self.node.me) {
            return Err(ClusterChangeError::Refused(permission::REFUSAL.to_owned()));
        }
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        loop {
            let leader = self
                .replicas
                .meta()
                .and_then(|meta| meta.replica.role().leader);
            let answer = match leader {
                None => Err(ClusterChangeError::NoAnswer),
                Some(leader) if leader == self.node.me => self.raise(false).await,
                Some(leader) => self.ask(leader).await,
            };
            let ended =
                !matches!(answer, Err(ClusterChangeError::NoAnswer)) || Instant::now() >= deadline;
            if ended || !self.lifecycle.pause(RETRY_INTERVAL).await {
                return answer;
            }
        }
    }

    async fn ask(&self, leader: NodeId) -> Result<Format, ClusterChangeError> {
        let timeout = SILENCE_TIMEOUT + RAISE_TIMEOUT;
        let call = Call::control(kinds::UPGRADE, Bytes::new(), timeout);
        match self.links.transport().peer(leader).call(call).await {
            Ok(format) => match codec::decode(&format).map(Format) {
                Ok(format) if format >= self.node.tuning.newest_format => Ok(format),
                Ok(_its_newest) => Err(older(leader)),
                Err(_malformed) => Err(ClusterChangeError::BadAnswer),
            },
            Err(CallError::Remote(error)) if error.code == REFUSED => {
                let reason = String::from_utf8_lossy(&error.detail).into_owned();
                Err(ClusterChangeError::Refused(reason))
            }
            Err(CallError::Remote(error)) if error.code == RemoteError::NO_KIND => {
                Err(older(leader))
            }
            Err(_no_answer) => Err(ClusterChangeError::NoAnswer),
        }
    }

    /// Answers [`Upgrades::ask`].
    pub(super) async fn answer(&self, from: NodeId) -> Result<Bytes, RemoteError> {
        if !self.leads() {
            return Err(RemoteError::code(kinds::NOT_DONE));
        }
        let raised = if permission::stores_sessions(&self.cluster.map(), from) {
            self.raise(false).await
        } else {
            Err(ClusterChangeError::Refused(permission::REFUSAL.to_owned()))
        };
        match raised {
            Ok(format) => Ok(codec::encode(&format.0)),
            Err(ClusterChangeError::Refused(reason)) => Err(RemoteError {
                code: REFUSED,
                detail: Bytes::from(reason),
            }),
            Err(_other) => Err(RemoteError::code(kinds::NOT_DONE)),
        }
    }
}

/// The other nodes that keep the cluster from writing a format, as texts for an error.
struct Missing {
    /// Their programs do not read it.
    old: Vec<String>,
    /// They do not answer, so their programs are not known.
    unknown: Vec<String>,
}

fn older(leader: NodeId) -> ClusterChangeError {
    let reason = format!(
        "node {leader}, which leads the meta group, runs an older program: upgrade it first"
    );
    ClusterChangeError::Refused(reason)
}
