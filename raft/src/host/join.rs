//! The new node's side of a join: it asks a node of the cluster (`admit.rs`), and saves the cluster map.

use std::net::SocketAddr;
use std::sync::Arc;

use bincode::{Decode, Encode};
use bytes::Bytes;
use futures::future::BoxFuture;
use model::codec::{self, Blob};
use model::format::Format;
use model::id::{NodeId, RegionId};
use model::meta::{MetaState, NodeAddress, NodeRole};
use storage::disk::Disk;

use super::change_error::ClusterChangeError;
use super::join_attempt::{AdmissionRequest, JoinAttempt};
use super::meta_change::META_TIMEOUT;
use super::program::{Program, with_program};
use super::token::JoinToken;
use crate::node_files::{self, ClusterMap};
use crate::transport::RemoteError;
use crate::transport::ca::{ClusterName, Identity};
use crate::transport::join::{self as asking, JoinError};

/// The error code for a refused joining node; the detail is the reason.
pub(super) const REFUSED: u16 = RemoteError::FIRST_FREE + 16;

/// The answer to an [`AdmissionRequest`].
#[derive(Encode, Decode)]
pub(super) struct Admission {
    pub(super) node: NodeId,
    pub(super) certificate: Blob,
    pub(super) authority: Blob,
    pub(super) meta: MetaState,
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
