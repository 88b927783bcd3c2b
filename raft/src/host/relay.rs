//! Relays calls to nodes that this one does not reach through a node that reaches both. The link between two regions
//! may be cut while a third region reaches both of them.
//!
//! - Each node says in its probes which nodes it reaches (`probe.rs`). If no node reaches the target, nothing is
//!   relayed, so the caller learns soon that the target is gone.
//! - A call is relayed once at most, and only for the service and the meta group. Replication is not relayed, because
//!   it depends on order. Instead, a node that reaches all members leads the group (`balance.rs`).
//! - Edges relay no call to the meta group. Which changes that group accepts depends on the sender (`permission.rs`),
//!   and an edge is not trusted to name it.
//! - Errors keep their meaning: a call counts as not sent only if no node can have handled it.

use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use model::codec;
use model::format::Format;
use model::id::NodeId;
use tokio::time::Instant;

use super::cluster_view::ClusterView;
use super::core_parts::Core;
use super::links::Links;
use super::local_node::LocalNode;
use super::peers::PeerTable;
use super::permission;
use crate::transport::{Call, CallError, Kind, RemoteError, Request};
use crate::{kinds, metrics};

/// The relay's timeout is shorter than the caller's, by the round trip between the two and by this margin. So the
/// relay's own answer arrives in time.
const RELAY_MARGIN: Duration = Duration::from_millis(20);

/// The header of a relayed call, before the call's body.
#[derive(Debug, PartialEq, Eq, Encode, Decode)]
struct RelayHeader {
    from: NodeId,
    to: NodeId,
    kind: u16,
    /// How long to wait for the answer, in milliseconds.
    timeout_millis: u64,
}

/// What to do with a relayed call that has arrived.
pub(crate) enum RelayedCall {
    /// It is for this node. The sender is the one that its header names.
    ForThisNode(Request),
    /// It must be sent on to its target.
    Forward(ForwardedCall),
}

/// A relayed call that this node sends on.
pub(crate) struct ForwardedCall {
    to: NodeId,
    call: Call,
}

fn wrap(header: &RelayHeader, body: &[u8]) -> Bytes {
    let header = codec::encode(header);
    let length = u8::try_from(header.len()).expect("a header has four numbers");
    let mut bytes = BytesMut::with_capacity(1 + header.len() + body.len());
    bytes.put_u8(length);
    bytes.extend_from_slice(&header);
    bytes.extend_from_slice(body);
    bytes.freeze()
}

fn unwrap(mut bytes: Bytes) -> Option<(RelayHeader, Bytes)> {
    let length = usize::from(bytes.try_get_u8().ok()?);
    if bytes.len() < length {
        return None;
    }
    let header = codec::decode(&bytes.split_to(length)).ok()?;
    Some((header, bytes))
}

/// Sends calls through other nodes, and passes theirs on.
pub(super) struct Relay {
    node: Arc<LocalNode>,
    cluster: Arc<ClusterView>,
    links: Arc<Links>,
    peers: Arc<PeerTable>,
}

impl Relay {
    pub(super) fn new(core: &Core) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            cluster: Arc::clone(&core.cluster),
            links: Arc::clone(&core.links),
            peers: Arc::clone(&core.peers),
        })
    }

    /// Whether `to` does not answer this node. The end of the connection counts as the last missed probe: on a cut link
    /// it comes first, and a call would then wait a second for a dial.
    fn is_cut_off(&self, to: NodeId) -> bool {
        let peers = self.peers.lock();
        let Some(peer) = peers.get(&to) else {
            return false;
        };
        let is_silent = peer.is_silent();
        let is_nearly_silent = peer.is_nearly_silent();
        drop(peers);
        is_silent || is_nearly_silent && self.links.transport().rtt(to).is_none()
    }

    /// The nearest node that can relay a call of this kind to `to`, and the round trip to it. `None` while `to` answers
    /// this node.
    fn nearest_relay(&self, to: NodeId, kind: Kind) -> Option<(Duration, NodeId)> {
        if !self.is_cut_off(to) {
            return None;
        }
        let (others, map) = (self.cluster.other_nodes(), self.cluster.map());
        let may_pass =
            |node: &&NodeId| kind != kinds::META || permission::stores_sessions(&map, **node);
        let peers = self.peers.lock();
        let known = others
            .iter()
            .filter(may_pass)
            .filter_map(|node| Some((node, peers.get(node)?)));
        let reach =
            known.filter(|(_, peer)| peer.answered_recently && peer.reachable_nodes.contains(&to));
        let relays = reach.filter_map(|(node, peer)| {
            Some((peer, peer.round_trips.median_and_jitter()?.0, *node))
        });
        // A node that missed the last probe may be gone, so it comes last. A neighbor probably has the same cut link to
        // another region, and says so only in a later probe.
        let is_remote = !self.cluster.is_in_own_region(to);
        let best = relays.min_by_key(|(peer, far, node)| {
            let shares_link = is_remote && self.cluster.is_in_own_region(*node);
            (!peer.is_reachable(), shares_link, *far, *node)
        });
        best.map(|(_, far, node)| (far, node))
    }

    /// Calls a node, through a relay if this node does not reach it.
    pub(super) async fn call(&self, to: NodeId, mut call: Call) -> Result<Bytes, CallError> {
        let began = Instant::now();
        if let Some((round_trip, relay)) = self.nearest_relay(to, call.kind) {
            metrics::call_relayed();
            let timeout = call.timeout.saturating_sub(round_trip + RELAY_MARGIN);
            let header = RelayHeader {
                from: self.node.me,
                to,
                kind: call.kind.0,
                timeout_millis: u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX),
            };
            let body = wrap(&header, &call.body);
            let relayed = Call {
                kind: kinds::RELAY,
                body,
                ..call.clone()
            };
            let answer = self.links.transport().peer(relay).call(relayed).await;
            let is_sent = match &answer {
                Ok(_) => true,
                Err(CallError::Remote(error)) => error.code != kinds::NOT_RELAYED,
                Err(error) => error.outcome_unknown(),
            };
            if is_sent {
                return answer;
            }
            call.timeout = call.timeout.saturating_sub(began.elapsed());
        }
        self.links.transport().peer(to).call(call).await
    }

    /// Reads a relayed call.
    ///
    /// # Errors
    /// When it is malformed, was relayed before, was relayed by an edge that may not do so, or comes from a node that
    /// was removed.
    pub(super) fn receive(&self, request: Request) -> Result<RelayedCall, RemoteError> {
        let whole = request.body.clone();
        let malformed = || RemoteError::code(kinds::BAD_MESSAGE);
        let (header, body) = unwrap(request.body).ok_or_else(malformed)?;
        if header.to == self.node.me {
            let map = self.cluster.map();
            if map.removed.contains(&header.from) {
                return Err(RemoteError::code(kinds::NOT_READY));
            }
            // Until format 8, nodes that run an older version may still relay these calls through an edge.
            let is_checked = self.node.format.applied() >= Format::EDGE_LIMITS;
            if is_checked
                && Kind(header.kind) == kinds::META
                && !permission::stores_sessions(&map, request.from)
            {
                return Err(RemoteError::code(kinds::NOT_RELAYED));
            }
            return Ok(RelayedCall::ForThisNode(Request {
                from: header.from,
                lane: request.lane,
                kind: Kind(header.kind),
                group: request.group,
                body,
            }));
        }
        if header.from != request.from {
            return Err(RemoteError::code(kinds::NOT_RELAYED));
        }
        Ok(RelayedCall::Forward(ForwardedCall {
            to: header.to,
            call: Call {
                lane: request.lane,
                kind: kinds::RELAY,
                group: request.group,
                body: whole,
                timeout: Duration::from_millis(header.timeout_millis),
            },
        }))
    }

    /// Sends a relayed call on to its target, and returns the answer.
    pub(super) async fn forward(&self, further: ForwardedCall) -> Result<Bytes, RemoteError> {
        let ForwardedCall { to, call } = further;
        let is_reached = self
            .peers
            .lock()
            .get(&to)
            .is_some_and(|it| it.answered_recently);
        if !is_reached || self.is_cut_off(to) {
            return Err(RemoteError::code(kinds::NOT_RELAYED));
        }
        let answer = self.links.transport().peer(to).call(call).await;
        answer.map_err(|error| match error {
            CallError::Remote(error) => error,
            error if error.outcome_unknown() => RemoteError::code(RemoteError::DROPPED),
            _ => RemoteError::code(kinds::NOT_RELAYED),
        })
    }
}

#[cfg(test)]
mod tests {
    use model::id::{GroupId, RequestId};
    use model::meta::{MetaCommand, MetaOutcome, NodeAddress, NodePhase, NodeRole, TenantCommand};

    use super::*;
    use crate::host::change_error::ClusterChangeError;
    use crate::host::token::TokenScope;
    use crate::node_files::{self, ClusterMap};
    use crate::testing::{Cluster, region, shard};
    use crate::transport::Lane;

    const ONE: NodeId = NodeId(1);
    const TWO: NodeId = NodeId(2);
    const THREE: NodeId = NodeId(3);

    /// Adds an edge to a cluster, and starts it.
    async fn add_edge(cluster: &mut Cluster) -> NodeId {
        let parts = Arc::clone(&cluster.host(ONE).parts);
        let is_made =
            |cluster: &Cluster| cluster.host(ONE).parts.core.cluster.map().is_bootstrapped();
        cluster.until("the cluster is created", is_made).await;
        let any = TokenScope::default();
        let token = parts
            .admissions
            .create_join_token(Duration::from_mins(1), any, 1)
            .await;
        let command = MetaCommand::Admit {
            request: RequestId([1; 16]),
            token: token.unwrap().hash(any),
            region: region(),
            address: NodeAddress {
                peer: "127.0.0.1:4".to_owned(),
                ..NodeAddress::default()
            },
            replaces: None,
            role: NodeRole::Edge,
        };
        let admitted = parts.meta_changes.propose(command).await.unwrap();
        let MetaOutcome::Admitted(edge) = admitted else {
            panic!("{admitted:?}")
        };
        let is_known = |cluster: &Cluster| {
            let mut nodes = cluster.running().into_iter();
            nodes.all(|node| cluster.host(node).parts.core.cluster.is_edge(edge))
        };
        cluster.until("all nodes know the edge", is_known).await;
        let meta = (*parts.core.cluster.map()).clone();
        cluster.add(edge);
        node_files::save_joined_map(&*cluster.own_disk(edge), &ClusterMap { node: edge, meta })
            .unwrap();
        cluster.start(edge).await.unwrap();
        edge
    }

    /// Sends a call from a node to all first nodes, until each has answered; their answers.
    async fn until_asked(cluster: &Cluster, from: NodeId, call: &Call) -> Vec<Result<Bytes, u16>> {
        let mut answers = Vec::new();
        for node in [1, 2, 3].map(NodeId) {
            let deadline = Instant::now() + Duration::from_secs(10);
            loop {
                let peer = cluster.host(from).transport().peer(node);
                match peer.call(call.clone()).await {
                    Ok(answer) => answers.push(Ok(answer)),
                    Err(CallError::Remote(error)) => answers.push(Err(error.code)),
                    // It is not connected yet.
                    Err(error) => {
                        assert!(Instant::now() < deadline, "{node}: {error}");
                        tokio::time::sleep(RELAY_MARGIN).await;
                        continue;
                    }
                }
                break;
            }
        }
        answers
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn an_edge_changes_the_cluster_neither_in_its_own_name_nor_in_anothers() {
        let mut cluster = Cluster::started(34, 3, 1).await;
        let edge = add_edge(&mut cluster).await;
        let writes_newest = |cluster: &Cluster| {
            let mut nodes = cluster.running().into_iter();
            nodes.all(|node| {
                cluster.host(node).parts.core.node.format.applied() >= Format::EDGE_LIMITS
            })
        };
        let what = "the format is the one in which edges are limited";
        cluster.until(what, writes_newest).await;
        let said = cluster.host(edge).remove(THREE, false).await;
        assert!(
            matches!(said, Err(ClusterChangeError::Refused(_))),
            "{said:?}"
        );
        // The cluster also refuses an edge whose program does not check this itself.
        let call = |kind, group, body| Call {
            lane: Lane::Control,
            kind,
            group,
            body,
            timeout: Duration::from_secs(5),
        };
        let leave = codec::encode(&MetaCommand::Leave { node: THREE });
        let own = call(kinds::META, GroupId::Meta, leave.clone());
        for answer in until_asked(&cluster, edge, &own).await {
            let outcome = answer.map(|it| codec::decode::<MetaOutcome>(&it).unwrap());
            let is_refused = matches!(outcome, Err(_) | Ok(MetaOutcome::Refused(_)));
            assert!(is_refused, "{outcome:?}");
        }
        for to in [1, 2, 3].map(NodeId) {
            let header = RelayHeader {
                from: ONE,
                to,
                kind: kinds::META.0,
                timeout_millis: 1000,
            };
            let pretended = call(kinds::RELAY, GroupId::Meta, wrap(&header, &leave));
            let answers = until_asked(&cluster, edge, &pretended).await;
            assert!(answers.iter().all(Result::is_err), "{to}: {answers:?}");
        }
        let vote = call(kinds::VOTE, shard(0), Bytes::new());
        let answers = until_asked(&cluster, edge, &vote).await;
        assert_eq!(answers, vec![Err(RemoteError::NO_GROUP); 3]);
        // Changes that its clients ask for are made.
        let make = MetaCommand::Tenants(TenantCommand::Create {
            request: RequestId([2; 16]),
            name: "acme".to_owned(),
            title: "Acme".to_owned(),
            plan: "enterprise".to_owned(),
            regions: Vec::new(),
        });
        let made = cluster.host(edge).parts.meta_changes.propose(make).await;
        assert!(matches!(made, Ok(MetaOutcome::Tenant(_))), "{made:?}");
        let map = cluster.host(ONE).parts.core.cluster.map();
        assert_eq!(map.nodes[&THREE].phase, NodePhase::Active);
        cluster.stop_all().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn calls_are_relayed_once_a_cut_has_ended_the_connection() {
        let mut cluster = Cluster::started(35, 3, 1).await;
        let parts = Arc::clone(&cluster.host(ONE).parts);
        let relay = &parts.relay;
        cluster.net.isolate(ONE, &[TWO]);
        let is_relayed = |_: &Cluster| {
            relay.links.transport().rtt(TWO).is_none()
                && relay.nearest_relay(TWO, kinds::SERVICE).is_some()
        };
        cluster.until("the cut is known", is_relayed).await;
        // As when the connection has just ended, and the third probe is not sent yet.
        relay.peers.lock().entry(TWO).or_default().missed_probes = 2;
        let nearest = relay.nearest_relay(TWO, kinds::SERVICE);
        assert_eq!(nearest.map(|(_, node)| node), Some(THREE));
        cluster.net.heal_all();
        cluster.stop_all().await;
    }

    #[test]
    fn a_relayed_call_is_read_as_it_was_written_and_a_truncated_one_is_refused() {
        let header = || RelayHeader {
            from: NodeId(u64::MAX),
            to: NodeId(u64::MAX),
            kind: u16::MAX,
            timeout_millis: u64::MAX,
        };
        let wrapped = wrap(&header(), b"body");
        assert_eq!(
            unwrap(wrapped.clone()),
            Some((header(), Bytes::from_static(b"body")))
        );
        for length in 0..wrapped.len() - b"body".len() {
            assert_eq!(unwrap(wrapped.slice(..length)), None);
        }
    }
}
