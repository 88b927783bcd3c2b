//! Admits new nodes to the cluster.
//!
//! A join token consists of a secret and the fingerprint of the cluster's certificate authority. The fingerprint proves
//! to the new node that it talks to the cluster, and the secret proves to the cluster that the node may join. The meta
//! group has the secret's hash until the token is used up or expires. The node that is asked must have the authority's
//! key. It gets an id for the new node from the meta group and signs the new node's certificate; the private key never
//! leaves the new node. A retry with the same request and key gets the same id.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use model::codec::{self, Blob};
use model::format::Format;
use model::id::{NodeId, RequestId};
use model::meta::{INVALID_TOKEN, MetaCommand, MetaOutcome, MetaState, NodePhase, NodeRole};
use model::rebalance::groups_needing;

use super::change_error::ClusterChangeError;
use super::cluster_view::ClusterView;
use super::core_parts::Core;
use super::credentials::Credentials;
use super::join::{Admission, REFUSED};
use super::join_attempt::{self, AdmissionRequest};
use super::local_node::LocalNode;
use super::meta_change::{META_TIMEOUT, MetaChanges};
use super::peers::PeerTable;
use super::probe::Prober;
use super::program::split_program;
use super::replacement::Replacements;
use super::replicas::Replicas;
use super::token::{JoinToken, TokenScope};
use crate::kinds;
use crate::transport::ca::Validity;
use crate::transport::{Protocol, RemoteError};

/// How long a node that is to be rebuilt has to answer. If it does, the rebuild is refused.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// For how long a node's certificate is valid, in days.
const CERTIFICATE_DAYS: u32 = 825;

/// Creates join tokens, and answers joining nodes.
pub(super) struct Admissions {
    node: Arc<LocalNode>,
    cluster: Arc<ClusterView>,
    peers: Arc<PeerTable>,
    replicas: Arc<Replicas>,
    credentials: Arc<Credentials>,
    prober: Arc<Prober>,
    meta_changes: Arc<MetaChanges>,
    replacements: Arc<Replacements>,
}

impl Admissions {
    pub(super) fn new(
        core: &Core,
        credentials: &Arc<Credentials>,
        prober: &Arc<Prober>,
        meta_changes: &Arc<MetaChanges>,
        replacements: &Arc<Replacements>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            cluster: Arc::clone(&core.cluster),
            peers: Arc::clone(&core.peers),
            replicas: Arc::clone(&core.replicas),
            credentials: Arc::clone(credentials),
            prober: Arc::clone(prober),
            meta_changes: Arc::clone(meta_changes),
            replacements: Arc::clone(replacements),
        })
    }

    /// Creates a join token for `uses` nodes that is valid for `validity`.
    pub(super) async fn create_join_token(
        &self,
        validity: Duration,
        lets_in: TokenScope,
        uses: u32,
    ) -> Result<JoinToken, ClusterChangeError> {
        let authority = self
            .credentials
            .authority()
            .ok_or(ClusterChangeError::NoAuthority)?
            .fingerprint();
        let token = JoinToken::new(rand::random(), authority);
        let until = self.node.clocks.wall().plus(validity);
        let hash = token.hash(lets_in);
        let command = match uses {
            0 | 1 => MetaCommand::AddToken { hash, until },
            _ => MetaCommand::AddSharedToken { hash, until, uses },
        };
        self.meta_changes.propose(command).await?;
        Ok(token)
    }

    /// Handles the request of a joining node.
    pub(super) async fn admit(
        &self,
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
        if let Some(reason) = program.incompatibility(self.node.format.applied()) {
            return Err(refuse(reason));
        }
        let trusts_several = self
            .credentials
            .authority()
            .is_some_and(|own| own.trusted() != own.certificate());
        if trusts_several && !program.reads(Format::SEVERAL_AUTHORITIES) {
            let reason = "the certificate authority is being replaced, which needs pspd 0.10.0: upgrade the node";
            return Err(refuse(reason.to_owned()));
        }
        self.grant(from, request).await.map_err(|error| {
            tracing::warn!(%error, "a node was not admitted");
            match error {
                ClusterChangeError::Refused(reason) => refuse(reason),
                other => refuse(other.to_string()),
            }
        })
    }

    /// Refuses to rebuild a node that still answers, that was removed, or whose replacement has started. So a copy of
    /// its disk gets no certificate. Also refuses while a group has no majority without this node, because other nodes
    /// do not answer: the node's disk may be needed to recover that group.
    pub(super) async fn check_rebuild(
        &self,
        node: NodeId,
        id: RequestId,
    ) -> Result<(), ClusterChangeError> {
        let refuse = |reason: String| Err(ClusterChangeError::Refused(reason));
        if self.prober.is_answering(node, PROBE_TIMEOUT).await {
            let reason = format!("node {node} still answers: two nodes use this identity");
            return refuse(reason);
        }
        let map = self.cluster.map();
        let before = map.admissions.iter().find(|(known, _)| *known == id);
        let Some((_, new)) = before else {
            let record = map.nodes.get(&node);
            if record.is_none_or(|record| record.phase == NodePhase::Leaving) {
                return refuse(format!("node {node} was removed from the cluster"));
            }
            let needing = groups_needing(&map, node, &self.peers.answering_nodes()).len();
            return match needing {
                0 => Ok(()),
                _ => refuse(format!(
                    "{needing} groups have no majority without node {node} while other nodes do not answer: start those first"
                )),
            };
        };
        match self.node.files.has_accepted(*new) {
            true => refuse(format!(
                "node {node} was rebuilt as node {new}, which has started"
            )),
            false => Ok(()),
        }
    }

    /// The node that leaves for one that joins with a token, if any. `tokens` has the hashes that this token may have.
    async fn check_join(
        &self,
        request: &AdmissionRequest,
        id: RequestId,
        tokens: &[[u8; 32]],
    ) -> Result<Option<NodeId>, ClusterChangeError> {
        let is_retry = self
            .cluster
            .map()
            .admissions
            .iter()
            .any(|(known, _)| *known == id);
        let Some(old) = request.replaces.filter(|_| !is_retry) else {
            return Ok(None);
        };
        let checked = self
            .replacements
            .node_to_remove(old, request.role, request.region)
            .await;
        checked.map_err(|reason| {
            // A request without a valid token learns nothing about the nodes.
            let map = self.cluster.map();
            if tokens.iter().any(|token| map.tokens.contains_key(token)) {
                ClusterChangeError::Refused(reason)
            } else {
                ClusterChangeError::Refused(INVALID_TOKEN.to_owned())
            }
        })
    }

    async fn grant(
        &self,
        from: Option<NodeId>,
        request: AdmissionRequest,
    ) -> Result<Bytes, ClusterChangeError> {
        let authority = self
            .credentials
            .authority()
            .ok_or(ClusterChangeError::NoAuthority)?;
        let rebuilt = from.filter(|node| request.replaces == Some(*node));
        // Nodes of version 0.1.0 use the request id as it is. While the cluster may have such nodes, another attempt of
        // this rebuild may reach one of them.
        let uses_request_id = rebuilt.is_some() && self.node.format.applied() == Format::OLDEST;
        let id = match uses_request_id {
            true => request.request,
            false => join_attempt::admission_id(&request, rebuilt, &self.cluster.map()),
        };
        // An edge can only be rebuilt as an edge.
        let was_edge = rebuilt.is_some_and(|node| self.cluster.is_edge(node));
        let role = if was_edge {
            NodeRole::Edge
        } else {
            request.role
        };
        let (tokens, replaces) = match rebuilt {
            // The old certificate counts as a token, but only for a rebuild of this node, and not if the node was
            // removed.
            Some(node) => {
                let replaces = Some(node).filter(|old| !self.cluster.is_removed(*old));
                if let Some(old) = replaces {
                    // A refused replacement ends the rebuild. This map may only be behind, so the next peer is asked.
                    if !self.cluster.map().nodes.contains_key(&old) {
                        let reason = format!("this node does not know node {old} yet");
                        return Err(ClusterChangeError::Refused(reason));
                    }
                    self.replacements
                        .check_kind(old, role, request.region)
                        .map_err(ClusterChangeError::Refused)?;
                }
                self.check_rebuild(node, id).await?;
                let any = TokenScope::default();
                let token = self.create_join_token(META_TIMEOUT, any, 1).await?;
                (vec![token.hash(any)], replaces)
            }
            None => {
                let all = TokenScope::matching(role, request.region);
                let tokens = all.map(|lets_in| lets_in.hash(&request.secret));
                let replaces = self.check_join(&request, id, &tokens).await?;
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
            end = self.meta_changes.propose(command).await;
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
            now: self.node.clocks.wall().0 / 1000,
            days: CERTIFICATE_DAYS,
        };
        let certificate = authority
            .issue(&request.signing_request.0, node, validity)
            .map_err(ClusterChangeError::Keys)?;
        // The new node's cluster map must contain the node itself, or it would not start.
        let mut meta = self
            .state_with_node(node)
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
    pub(super) async fn admit_for_test(
        &self,
        request: RequestId,
        region: model::id::RegionId,
        address: model::meta::NodeAddress,
        replaces: Option<NodeId>,
    ) -> Result<(NodeId, MetaState), ClusterChangeError> {
        let any = TokenScope::default();
        let token = self
            .create_join_token(Duration::from_secs(60), any, 1)
            .await?;
        let command = MetaCommand::Admit {
            request,
            token: token.hash(any),
            region,
            address,
            replaces,
            role: NodeRole::Store,
        };
        let MetaOutcome::Admitted(node) = self.meta_changes.propose(command).await? else {
            return Err(ClusterChangeError::BadAnswer);
        };
        let meta = self
            .state_with_node(node)
            .await
            .ok_or(ClusterChangeError::NoAnswer)?;
        Ok((node, meta))
    }

    /// Waits until the meta group's state here contains `node`, and returns that state.
    async fn state_with_node(&self, node: NodeId) -> Option<MetaState> {
        let mut states = self.replicas.meta()?.state();
        let known = states.wait_for(|state| state.nodes.contains_key(&node));
        let state = tokio::time::timeout(META_TIMEOUT, known).await.ok()?.ok()?;
        Some((**state).clone())
    }
}
