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

use super::admit::ClusterChangeError;
use super::inner::{Inner, PeerView};
use super::{bootstrap, permission};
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

/// Raises the format when its time has come, for as long as the host runs.
pub(crate) async fn run(inner: Arc<Inner>) {
    let newest = inner.tuning.newest_format;
    let mut is_new = inner.is_new;
    let mut since = None;
    let interval = |is_new| {
        if is_new {
            FIRST_CHECK_INTERVAL
        } else {
            CHECK_INTERVAL
        }
    };
    while inner.format.applied() < newest && inner.pause(interval(is_new)).await {
        if !bootstrap::is_created(&inner) {
            continue;
        }
        let Missing { old, unknown } = missing(&inner, newest, |peer| peer.answered_recently);
        // If a node runs an older program, the operator may want to go back to it. So the cluster is not treated as a
        // new one.
        is_new &= old.is_empty();
        if !old.is_empty() || is_new && !unknown.is_empty() {
            since = None;
            continue;
        }
        let since = since.get_or_insert_with(Instant::now);
        let wait = if is_new {
            Duration::ZERO
        } else {
            inner.tuning.upgrade_after
        };
        if since.elapsed() >= wait
            && leads(&inner)
            && let Err(error) = raise(&inner, is_new).await
        {
            tracing::debug!(%error, "the cluster's format is not raised yet");
        }
    }
}

/// Whether the cluster is new and is about to write the newest format. Until then, it refuses what needs that format.
/// False if a node is silent or runs an older program, because the format is not raised then.
pub(crate) fn is_imminent(inner: &Inner) -> bool {
    let newest = inner.tuning.newest_format;
    if !inner.is_new || inner.format.applied() >= newest {
        return false;
    }
    let is_old = |peer: &PeerView| peer.program.as_ref().is_some_and(|it| !it.reads(newest));
    let peers = inner.peers.lock();
    !peers.values().any(|peer| peer.is_silent() || is_old(peer))
}

fn leads(inner: &Inner) -> bool {
    inner
        .meta()
        .is_some_and(|meta| meta.replica.role().is_ready_leader)
}

/// The other nodes that keep the cluster from writing a format, as texts for an error.
struct Missing {
    /// Their programs do not read it.
    old: Vec<String>,
    /// They do not answer, so their programs are not known.
    unknown: Vec<String>,
}

fn missing(inner: &Inner, format: Format, is_there: impl Fn(&PeerView) -> bool) -> Missing {
    let peers = inner.peers.lock();
    let (mut old, mut unknown) = (Vec::new(), Vec::new());
    for node in inner.other_nodes() {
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
async fn raise(inner: &Inner, is_new: bool) -> Result<Format, ClusterChangeError> {
    let newest = inner.tuning.newest_format;
    if inner.format.applied() >= newest {
        return Ok(inner.format.applied());
    }
    let deadline = Instant::now() + SILENCE_TIMEOUT;
    loop {
        let Missing { old, unknown } = missing(inner, newest, PeerView::is_reachable);
        if old.is_empty() && unknown.is_empty() {
            break;
        }
        if !old.is_empty() || Instant::now() >= deadline || !inner.pause(RETRY_INTERVAL).await {
            let missing = [old, unknown].concat().join(", ");
            return Err(ClusterChangeError::Refused(format!(
                "all nodes must run a program that reads format {newest}: {missing}"
            )));
        }
    }
    let meta = inner.meta().ok_or(ClusterChangeError::NoAnswer)?;
    // An entry without a command does nothing but name its format.
    let _proposing = inner.format.propose(newest);
    let founding = MetaCommand::Tenants(TenantCommand::NewCluster);
    let command = (is_new && newest >= Format::LEDGER_EVENTS).then_some(founding);
    let raised = meta
        .proposer
        .propose(command, Instant::now() + RAISE_TIMEOUT);
    raised
        .await
        .map_err(|_not_known| ClusterChangeError::NoAnswer)?;
    match inner.format.applied() {
        format if format >= newest => {
            tracing::info!(format = format.0, "the cluster writes a newer format");
            Ok(format)
        }
        // Another raise ended while this one waited, and its entry named the old format.
        _ => Err(ClusterChangeError::NoAnswer),
    }
}

/// Closes the connections of peers that were accepted before the cluster wrote a format that they do not read.
pub(crate) fn refuse_older(inner: &Inner) {
    let format = inner.format.applied();
    let peers = inner.peers.lock().clone();
    for (node, peer) in peers {
        if let Some(reason) = peer
            .program
            .and_then(|program| program.incompatibility(format))
        {
            let refusal = node_files::refusal(node, node_files::OTHER_FORMAT, &reason);
            inner.transport().refuse(node, &refusal);
        }
    }
}

/// Has the meta group's leader raise the format, whichever node that is.
pub(crate) async fn upgrade(inner: &Inner) -> Result<Format, ClusterChangeError> {
    if inner.is_edge(inner.me) {
        return Err(ClusterChangeError::Refused(permission::REFUSAL.to_owned()));
    }
    let deadline = Instant::now() + REQUEST_TIMEOUT;
    loop {
        let leader = inner.meta().and_then(|meta| meta.replica.role().leader);
        let answer = match leader {
            None => Err(ClusterChangeError::NoAnswer),
            Some(leader) if leader == inner.me => raise(inner, false).await,
            Some(leader) => ask(inner, leader).await,
        };
        let ended =
            !matches!(answer, Err(ClusterChangeError::NoAnswer)) || Instant::now() >= deadline;
        if ended || !inner.pause(RETRY_INTERVAL).await {
            return answer;
        }
    }
}

async fn ask(inner: &Inner, leader: NodeId) -> Result<Format, ClusterChangeError> {
    let timeout = SILENCE_TIMEOUT + RAISE_TIMEOUT;
    let call = Call::control(kinds::UPGRADE, Bytes::new(), timeout);
    match inner.transport().peer(leader).call(call).await {
        Ok(format) => match codec::decode(&format).map(Format) {
            Ok(format) if format >= inner.tuning.newest_format => Ok(format),
            Ok(_its_newest) => Err(older(leader)),
            Err(_malformed) => Err(ClusterChangeError::BadAnswer),
        },
        Err(CallError::Remote(error)) if error.code == REFUSED => {
            let reason = String::from_utf8_lossy(&error.detail).into_owned();
            Err(ClusterChangeError::Refused(reason))
        }
        Err(CallError::Remote(error)) if error.code == RemoteError::NO_KIND => Err(older(leader)),
        Err(_no_answer) => Err(ClusterChangeError::NoAnswer),
    }
}

fn older(leader: NodeId) -> ClusterChangeError {
    let reason = format!(
        "node {leader}, which leads the meta group, runs an older program: upgrade it first"
    );
    ClusterChangeError::Refused(reason)
}

/// Answers [`ask`].
pub(crate) async fn answer(inner: &Inner, from: NodeId) -> Result<Bytes, RemoteError> {
    if !leads(inner) {
        return Err(RemoteError::code(kinds::NOT_DONE));
    }
    let raised = if permission::stores_sessions(&inner.map(), from) {
        raise(inner, false).await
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
