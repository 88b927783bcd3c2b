//! Admits new nodes to the cluster.
//!
//! A join token consists of a secret and the fingerprint of the cluster's certificate authority. The fingerprint proves
//! to the new node that it talks to the cluster, and the secret proves to the cluster that the node may join. The meta
//! group has the secret's hash until the token is used up or expires. The node that is asked must have the authority's
//! key. It gets an id for the new node from the meta group and signs the new node's certificate; the private key never
//! leaves the new node. A retry with the same request and key gets the same id.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use bytes::Bytes;
use futures::future::BoxFuture;
use model::codec::{self, Blob};
use model::format::Format;
use model::id::{NodeId, RegionId, RequestId};
use model::meta::{
    INVALID_TOKEN, MetaCommand, MetaOutcome, MetaState, NodeAddress, NodePhase, NodeRole,
};
use model::rebalance::groups_needing;
use storage::disk::Disk;

use super::hello::{Program, split_program, with_program};
use super::inner::Inner;
use super::join_attempt::{self, JoinAttempt};
use super::meta_change::{META_TIMEOUT, propose};
use super::token::{JoinToken, TokenScope};
use super::{placement, probe, replacement};
use crate::kinds;
use crate::node_files::{self, ClusterMap};
use crate::transport::ca::{ClusterName, Identity, Validity};
use crate::transport::join::{self as asking, JoinError};
use crate::transport::{Protocol, RemoteError};

/// How long a node that is to be rebuilt has to answer. If it does, the rebuild is refused.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// For how long a node's certificate is valid, in days.
const CERTIFICATE_DAYS: u32 = 825;
/// The error code for a refused joining node; the detail is the reason.
const REFUSED: u16 = RemoteError::FIRST_FREE + 16;

/// Why a node did not join, or a change of the cluster was not made.
#[derive(Debug, thiserror::Error)]
pub enum ClusterChangeError {
    /// The cluster refuses it.
    #[error("refused: {0}")]
    Refused(String),
    /// The meta group could not be reached in time. It may have taken the change.
    #[error("the meta group did not answer in time: the change may or may not be made")]
    NoAnswer,
    /// The cluster still writes a format without this change.
    #[error(
        "the cluster still writes an older format: upgrade all nodes, then run `pspd cluster upgrade`; nothing was changed"
    )]
    Upgrading,
    /// This node does not hold the authority's key.
    #[error("this node does not hold the authority's key, `ca.key`: ask a node that does")]
    NoAuthority,
    /// The exchange failed.
    #[error("the join exchange failed")]
    Exchange(#[source] JoinError),
    /// Keys or certificates cannot be made or used.
    #[error("keys or certificates cannot be used")]
    Keys(#[source] transport::ca::CaError),
    /// The answer does not decode.
    #[error("the answer does not decode")]
    BadAnswer,
    /// The folder cannot be written.
    #[error("the node's folder cannot be written")]
    Folder(#[source] std::io::Error),
}

/// The request of a joining node.
#[derive(Encode, Decode)]
pub(super) struct AdmissionRequest {
    pub(super) request: RequestId,
    /// The secret of the join token. Zeros for a rebuild, which the old certificate authorizes.
    pub(super) secret: [u8; 32],
    pub(super) region: RegionId,
    pub(super) address: NodeAddress,
    pub(super) replaces: Option<NodeId>,
    pub(super) role: NodeRole,
    pub(super) signing_request: Blob,
}

/// The answer to an [`AdmissionRequest`].
#[derive(Encode, Decode)]
struct Admission {
    node: NodeId,
    certificate: Blob,
    authority: Blob,
    meta: MetaState,
}

/// A node that has joined: what it starts with.
#[derive(Debug)]
pub struct Joined {
    /// Its id.
    pub node: NodeId,
    /// Its key and certificate, for the transport.
    pub identity: Identity,
}

/// What a joining node asks for.
#[derive(Debug)]
pub struct JoinRequest {
    /// The cluster's name, as in its certificates.
    pub cluster: ClusterName,
    /// The region that it will serve.
    pub region: RegionId,
    /// Its addresses.
    pub address: NodeAddress,
    /// The node that it replaces, because that node's disk is lost or refused.
    pub replaces: Option<NodeId>,
    /// Whether it stores sessions or is an edge.
    pub role: NodeRole,
}

/// Joins the cluster through the node at `through`, and saves the cluster map in the new node's empty folder. Repeated
/// calls with the same attempt give one new node.
///
/// # Errors
/// See [`ClusterChangeError`].
pub fn join<'a>(
    through: SocketAddr,
    token: &'a JoinToken,
    attempt: &'a JoinAttempt,
    join_request: JoinRequest,
    own: Arc<dyn Disk>,
) -> BoxFuture<'a, Result<Joined, ClusterChangeError>> {
    Box::pin(async move {
        let request = encode_request(&join_request, attempt, token.secret);
        let program = Program::this_program(Format::NEWEST);
        let request = |protocol| with_program(protocol, request.clone(), &program);
        let answer = asking::ask(through, token.authority, request, META_TIMEOUT).await;
        accept(answer, attempt, join_request.cluster, own).await
    })
}

/// Joins in place of a node whose disk is lost or refused, with the certificate of that node. Repeated calls give one
/// new node.
///
/// # Errors
/// See [`ClusterChangeError`].
pub fn rejoin(
    through: SocketAddr,
    old: &Identity,
    mut join_request: JoinRequest,
    own: Arc<dyn Disk>,
) -> BoxFuture<'_, Result<Joined, ClusterChangeError>> {
    Box::pin(async move {
        join_request.replaces = Some(old.node());
        let attempt = JoinAttempt::for_rebuild(old)?;
        let request = encode_request(&join_request, &attempt, [0; 32]);
        let program = Program::this_program(Format::NEWEST);
        let request = |protocol| with_program(protocol, request.clone(), &program);
        let answer = asking::ask_as(through, old, request, META_TIMEOUT).await;
        accept(answer, &attempt, join_request.cluster, own).await
    })
}

pub(super) fn encode_request(
    join_request: &JoinRequest,
    attempt: &JoinAttempt,
    secret: [u8; 32],
) -> Bytes {
    codec::encode(&AdmissionRequest {
        request: attempt.request,
        secret,
        region: join_request.region,
        address: join_request.address.clone(),
        replaces: join_request.replaces,
        role: join_request.role,
        signing_request: attempt.signing_request.clone(),
    })
}

/// Reads the answer to a joining node, and saves the cluster map in the node's folder.
async fn accept(
    answer: Result<Bytes, JoinError>,
    attempt: &JoinAttempt,
    cluster: ClusterName,
    own: Arc<dyn Disk>,
) -> Result<Joined, ClusterChangeError> {
    let answer = answer.map_err(|error| match error {
        JoinError::Remote(RemoteError { code, detail }) if code == REFUSED => {
            ClusterChangeError::Refused(String::from_utf8_lossy(&detail).into_owned())
        }
        other => ClusterChangeError::Exchange(other),
    })?;
    let admission: Admission =
        codec::decode(&answer).map_err(|_malformed| ClusterChangeError::BadAnswer)?;
    let node = admission.node;
    let identity = attempt
        .key()?
        .into_identity(
            cluster,
            admission.certificate.0.to_vec(),
            admission.authority.0.to_vec(),
        )
        .map_err(ClusterChangeError::Keys)?;
    let meta = admission.meta;
    let saved = crate::blocking::blocking(move || {
        node_files::save_joined_map(&*own, &ClusterMap { node, meta })
    })
    .await;
    saved
        .map_err(|_panicked| ClusterChangeError::BadAnswer)?
        .map_err(ClusterChangeError::Folder)?;
    Ok(Joined { node, identity })
}

/// The other nodes in the cluster map of a node's folder, with their addresses. Empty if the map cannot be read.
/// Blocks.
#[must_use]
pub fn known_peers(own: &dyn Disk) -> Vec<(NodeId, String)> {
    let Some(map) = node_files::read_map(own) else {
        return Vec::new();
    };
    let others = map.meta.nodes.iter().filter(|(node, _)| **node != map.node);
    others
        .map(|(node, record)| (*node, record.address.peer.clone()))
        .collect()
}

/// Creates a join token for `uses` nodes that is valid for `validity`.
pub(crate) async fn create_join_token(
    inner: &Arc<Inner>,
    validity: Duration,
    lets_in: TokenScope,
    uses: u32,
) -> Result<JoinToken, ClusterChangeError> {
    let authority = inner
        .credentials
        .authority()
        .ok_or(ClusterChangeError::NoAuthority)?
        .fingerprint();
    let token = JoinToken::new(rand::random(), authority);
    let until = inner.clocks.wall().plus(validity);
    let hash = token.hash(lets_in);
    let command = match uses {
        0 | 1 => MetaCommand::AddToken { hash, until },
        _ => MetaCommand::AddSharedToken { hash, until, uses },
    };
    propose(inner, command).await?;
    Ok(token)
}

/// Handles the request of a joining node.
pub(crate) async fn admit(
    inner: &Arc<Inner>,
    from: Option<NodeId>,
    protocol: Protocol,
    request: Bytes,
) -> Result<Bytes, RemoteError> {
    let refuse = |reason: String| RemoteError {
        code: REFUSED,
        detail: Bytes::from(reason),
    };
    let bad = || RemoteError::code(kinds::BAD_MESSAGE);
    let (request, program) = split_program(protocol, &request).ok_or_else(bad)?;
    let request: AdmissionRequest = codec::decode(&request).map_err(|_malformed| bad())?;
    if let Some(reason) = program.incompatibility(inner.format.applied()) {
        return Err(refuse(reason));
    }
    let trusts_several = inner
        .credentials
        .authority()
        .is_some_and(|own| own.trusted() != own.certificate());
    if trusts_several && !program.reads(Format::SEVERAL_AUTHORITIES) {
        let reason = "the certificate authority is being replaced, which needs pspd 0.10.0: upgrade the node";
        return Err(refuse(reason.to_owned()));
    }
    grant(inner, from, request).await.map_err(|error| {
        tracing::warn!(%error, "a node was not admitted");
        match error {
            ClusterChangeError::Refused(reason) => refuse(reason),
            other => refuse(other.to_string()),
        }
    })
}

/// Refuses to rebuild a node that still answers, that was removed, or whose replacement has started. So a copy of its
/// disk gets no certificate. Also refuses while a group has no majority without this node, because other nodes do not
/// answer: the node's disk may be needed to recover that group.
pub(super) async fn check_rebuild(
    inner: &Arc<Inner>,
    node: NodeId,
    id: RequestId,
) -> Result<(), ClusterChangeError> {
    let refuse = |reason: String| Err(ClusterChangeError::Refused(reason));
    if probe::is_answering(inner, node, PROBE_TIMEOUT).await {
        let reason = format!("node {node} still answers: two nodes use this identity");
        return refuse(reason);
    }
    let map = inner.map();
    let before = map.admissions.iter().find(|(known, _)| *known == id);
    let Some((_, new)) = before else {
        let record = map.nodes.get(&node);
        if record.is_none_or(|record| record.phase == NodePhase::Leaving) {
            return refuse(format!("node {node} was removed from the cluster"));
        }
        let needing = groups_needing(&map, node, &placement::answering_nodes(inner)).len();
        return match needing {
            0 => Ok(()),
            _ => refuse(format!(
                "{needing} groups have no majority without node {node} while other nodes do not answer: start those first"
            )),
        };
    };
    match inner.node_files.has_accepted(*new) {
        true => refuse(format!(
            "node {node} was rebuilt as node {new}, which has started"
        )),
        false => Ok(()),
    }
}

/// The node that leaves for one that joins with a token, if any. `tokens` has the hashes that this token may have.
async fn check_join(
    inner: &Arc<Inner>,
    request: &AdmissionRequest,
    id: RequestId,
    tokens: &[[u8; 32]],
) -> Result<Option<NodeId>, ClusterChangeError> {
    let is_retry = inner.map().admissions.iter().any(|(known, _)| *known == id);
    let Some(old) = request.replaces.filter(|_| !is_retry) else {
        return Ok(None);
    };
    let checked = replacement::node_to_remove(inner, old, request.role, request.region).await;
    checked.map_err(|reason| {
        // A request without a valid token learns nothing about the nodes.
        let map = inner.map();
        if tokens.iter().any(|token| map.tokens.contains_key(token)) {
            ClusterChangeError::Refused(reason)
        } else {
            ClusterChangeError::Refused(INVALID_TOKEN.to_owned())
        }
    })
}

async fn grant(
    inner: &Arc<Inner>,
    from: Option<NodeId>,
    request: AdmissionRequest,
) -> Result<Bytes, ClusterChangeError> {
    let authority = inner
        .credentials
        .authority()
        .ok_or(ClusterChangeError::NoAuthority)?;
    let rebuilt = from.filter(|node| request.replaces == Some(*node));
    // Nodes of version 0.1.0 use the request id as it is. While the cluster may have such nodes, another attempt of
    // this rebuild may reach one of them.
    let uses_request_id = rebuilt.is_some() && inner.format.applied() == Format::OLDEST;
    let id = match uses_request_id {
        true => request.request,
        false => join_attempt::admission_id(&request, rebuilt, &inner.map()),
    };
    // An edge can only be rebuilt as an edge.
    let was_edge = rebuilt.is_some_and(|node| inner.is_edge(node));
    let role = if was_edge {
        NodeRole::Edge
    } else {
        request.role
    };
    let (tokens, replaces) = match rebuilt {
        // The old certificate counts as a token, but only for a rebuild of this node, and not if the node was removed.
        Some(node) => {
            let replaces = Some(node).filter(|old| !inner.is_removed(*old));
            if let Some(old) = replaces {
                // A refused replacement ends the rebuild. This map may only be behind, so the next peer is asked.
                if !inner.map().nodes.contains_key(&old) {
                    let reason = format!("this node does not know node {old} yet");
                    return Err(ClusterChangeError::Refused(reason));
                }
                replacement::check_kind(inner, old, role, request.region)
                    .map_err(ClusterChangeError::Refused)?;
            }
            check_rebuild(inner, node, id).await?;
            let any = TokenScope::default();
            let token = create_join_token(inner, META_TIMEOUT, any, 1).await?;
            (vec![token.hash(any)], replaces)
        }
        None => {
            let all = TokenScope::matching(role, request.region);
            let tokens = all.map(|lets_in| lets_in.hash(&request.secret));
            let replaces = check_join(inner, &request, id, &tokens).await?;
            (tokens.to_vec(), replaces)
        }
    };
    let mut end = Err(ClusterChangeError::BadAnswer);
    for token in tokens {
        let command = MetaCommand::Admit {
            request: id,
            token,
            region: request.region,
            address: request.address.clone(),
            replaces,
            role,
        };
        end = propose(inner, command).await;
        // Nothing was changed. The token may have a wider scope, which gives another hash.
        let is_unknown = |reason: &String| reason == INVALID_TOKEN;
        if !matches!(&end, Err(ClusterChangeError::Refused(reason)) if is_unknown(reason)) {
            break;
        }
    }
    let MetaOutcome::Admitted(node) = end? else {
        return Err(ClusterChangeError::BadAnswer);
    };
    let validity = Validity {
        now: inner.clocks.wall().0 / 1000,
        days: CERTIFICATE_DAYS,
    };
    let certificate = authority
        .issue(&request.signing_request.0, node, validity)
        .map_err(ClusterChangeError::Keys)?;
    // The new node's cluster map must contain the node itself, or it would not start.
    let mut meta = state_with_node(inner, node)
        .await
        .ok_or(ClusterChangeError::NoAnswer)?;
    if let Some(record) = meta.nodes.get(&node)
        && (record.region, record.role) != (request.region, role)
    {
        return Err(ClusterChangeError::Refused(format!(
            "an earlier request of this node was admitted as node {node}, with another region or role: start it with those settings, \
             or run `pspd node remove {node}` and then start it again"
        )));
    }
    // The new node must not learn of tokens and admissions before it belongs to the cluster.
    meta.tokens.clear();
    meta.admissions.clear();
    tracing::info!(%node, "a node was admitted");
    Ok(codec::encode(&Admission {
        node,
        certificate: Blob(certificate.into()),
        authority: Blob(authority.trusted().into()),
        meta,
    }))
}

/// The meta group's part of a join.
#[cfg(any(test, feature = "testing"))]
pub(crate) async fn admit_for_test(
    inner: &Arc<Inner>,
    request: RequestId,
    region: RegionId,
    address: NodeAddress,
    replaces: Option<NodeId>,
) -> Result<(NodeId, MetaState), ClusterChangeError> {
    let any = TokenScope::default();
    let token = create_join_token(inner, Duration::from_secs(60), any, 1).await?;
    let command = MetaCommand::Admit {
        request,
        token: token.hash(any),
        region,
        address,
        replaces,
        role: NodeRole::Store,
    };
    let MetaOutcome::Admitted(node) = propose(inner, command).await? else {
        return Err(ClusterChangeError::BadAnswer);
    };
    let meta = state_with_node(inner, node)
        .await
        .ok_or(ClusterChangeError::NoAnswer)?;
    Ok((node, meta))
}

/// Waits until the meta group's state here contains `node`, and returns that state.
async fn state_with_node(inner: &Arc<Inner>, node: NodeId) -> Option<MetaState> {
    let mut states = inner.meta()?.state();
    let known = states.wait_for(|state| state.nodes.contains_key(&node));
    let state = tokio::time::timeout(META_TIMEOUT, known).await.ok()?.ok()?;
    Some((**state).clone())
}
