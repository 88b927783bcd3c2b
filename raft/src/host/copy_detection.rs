//! Detects copies of a running node: of two processes with one identity, the copy is refused, and the original
//! continues.
//!
//! A peer's process is new to this node when the peer has restarted, or when its disk was copied. These checks tell the
//! two cases apart, in this order:
//!
//! 1. **An earlier process greets again.** So it still runs, and the process that was accepted after it is the copy
//!    (`node_files/processes.rs`).
//! 2. **The process that was accepted last does not answer**, and the disk of the new one is not older. Then the peer
//!    has restarted.
//! 3. **Other nodes say for how long they have accepted the new process.** The process that was accepted for longer is
//!    the original.
//!
//! The restart counter does not decide between processes that run at the same time: a copy may show a higher one than
//! the original.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use bytes::Bytes;
use futures::future::{Either, join_all, select};
use model::codec;
use model::id::NodeId;
use tokio::time::Instant;

use super::cluster_view::ClusterView;
use super::core_parts::Core;
use super::hello::{self, Greetings};
use super::lifecycle::Lifecycle;
use super::links::Links;
use super::local_node::LocalNode;
use super::peers::PeerTable;
use super::permission;
use super::probe::Prober;
use crate::transport::{Call, Protocol, Refusal, RemoteError, Reply, Request};
use crate::{kinds, node_files};

/// How long the process that was accepted last has to answer when another one greets as the same node. With
/// [`QUERY_TIMEOUT`], this is less than opening a connection may take.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(700);
/// How long other nodes have to answer for how long they have accepted a process.
const QUERY_TIMEOUT: Duration = Duration::from_millis(200);
/// Everything that a process has sent before its end arrives within this time.
const MAX_DELIVERY_DELAY: Duration = Duration::from_millis(200);
/// Between two checks whether a process has sent a probe.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// When a process has been accepted for so long, all other running nodes have accepted it too, and would have refused a
/// copy.
const KNOWN_TO_ALL_AFTER: Duration = Duration::from_secs(10);

/// Asks a node for how long it has accepted this process of another node.
#[derive(Debug, Encode, Decode)]
struct ProcessAgeQuery {
    node: NodeId,
    process_number: u64,
}

/// Tells a restarted peer from a copy of it.
pub(super) struct CopyDetector {
    node: Arc<LocalNode>,
    lifecycle: Arc<Lifecycle>,
    cluster: Arc<ClusterView>,
    links: Arc<Links>,
    peers: Arc<PeerTable>,
    prober: Arc<Prober>,
    greetings: Arc<Greetings>,
}

impl CopyDetector {
    pub(super) fn new(core: &Core, prober: &Arc<Prober>, greetings: &Arc<Greetings>) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            lifecycle: Arc::clone(&core.lifecycle),
            cluster: Arc::clone(&core.cluster),
            links: Arc::clone(&core.links),
            peers: Arc::clone(&core.peers),
            prober: Arc::clone(prober),
            greetings: Arc::clone(greetings),
        })
    }

    /// Refuses a process that greets as `from` if it is a copy of that node. A restarted node waits for
    /// [`ANSWER_TIMEOUT`] at most, and only while its earlier connections are still open.
    pub(super) async fn refuse_copy(
        &self,
        from: NodeId,
        protocol: Protocol,
        greeting: &Bytes,
    ) -> Result<(), Refusal> {
        let Some((hello, _)) = hello::decode(protocol, greeting) else {
            return Ok(());
        };
        let (restart_counter, process_number) = (hello.incarnation, hello.process_number);
        let files = &self.node.files;
        // Without an earlier process there is none to ask. Waiting would also keep the nodes of a new cluster from
        // learning each other's clocks.
        if !files.has_accepted(from) || files.is_accepted(from, process_number) {
            return Ok(());
        }
        if files.was_accepted_earlier(from, process_number) {
            self.restore(from, restart_counter, process_number);
            return Ok(());
        }
        let runs = self.is_running(from).await;
        // Meanwhile, the new process may have been accepted over another connection, and have answered the probe
        // itself.
        if files.is_accepted(from, process_number)
            || !runs && !files.is_old_disk(from, restart_counter)
        {
            return Ok(());
        }
        let accepted_here = files
            .current_process(from)
            .map_or(Duration::ZERO, |it| it.1);
        let asked = self.connected_stores(from);
        let accepted_elsewhere = self.ask(&asked, from, process_number).await;
        if accepted_elsewhere.is_some_and(|elsewhere| elsewhere > accepted_here) {
            self.restore(from, restart_counter, process_number);
            return Ok(());
        }
        if !runs {
            // Its disk decides (`hello.rs`).
            return Ok(());
        }
        let has_others = self.cluster.other_nodes().iter().any(|node| *node != from);
        if asked.is_empty() && has_others && accepted_here < KNOWN_TO_ALL_AFTER {
            let reason = "two nodes use this identity, and no other node can say yet which of them is a copy";
            return Err(node_files::refusal(from, node_files::UNDECIDED, reason));
        }
        let reason = "two nodes use this identity, and the original still answers";
        Err(node_files::refusal(
            from,
            node_files::SHARED_IDENTITY,
            reason,
        ))
    }

    /// Accepts the process that greets as the original. When the copy that was accepted before greets again, it is
    /// refused.
    fn restore(&self, node: NodeId, restart_counter: u64, process_number: u64) {
        tracing::warn!(%node, "a copy of this node was accepted: its original is back");
        self.node
            .files
            .restore_process(node, restart_counter, process_number);
        self.greetings.replace_process(node);
    }

    /// Whether the process of a node that was accepted last still runs. Only open connections count: a new one may
    /// already lead to another process.
    async fn is_running(&self, node: NodeId) -> bool {
        let Some(transport) = self.links.transport_if_set() else {
            return false;
        };
        let (dialed, accepted) = (transport.rtt(node).is_some(), transport.has_accepted(node));
        let answers = async { dialed && self.prober.is_answering(node, ANSWER_TIMEOUT).await };
        // A copy may run at an address that this node does not dial.
        let asks = async { accepted && self.sends_probe(node).await };
        match select(pin!(answers), pin!(asks)).await {
            Either::Left((true, _)) | Either::Right((true, _)) => true,
            Either::Left((false, asks)) => asks.await,
            Either::Right((false, answers)) => answers.await,
        }
    }

    /// Whether a node sends another probe, as it does twice a second.
    async fn sends_probe(&self, node: NodeId) -> bool {
        let began = Instant::now();
        while began.elapsed() < ANSWER_TIMEOUT && self.lifecycle.pause(CHECK_INTERVAL).await {
            let asked = self
                .peers
                .lock()
                .get(&node)
                .and_then(|peer| peer.last_probe_received);
            if asked.is_some_and(|asked| asked > began + MAX_DELIVERY_DELAY) {
                return true;
            }
        }
        false
    }

    /// The connected nodes that can say which processes of a node they accept: those that store sessions.
    fn connected_stores(&self, of: NodeId) -> Vec<NodeId> {
        let map = self.cluster.map();
        let others = self.cluster.other_nodes().into_iter();
        let others = others.filter(|node| *node != of && permission::stores_sessions(&map, *node));
        others
            .filter(|node| self.links.transport().rtt(*node).is_some())
            .collect()
    }

    /// For how long other nodes have accepted a process: the longest time that one of them names.
    async fn ask(&self, asked: &[NodeId], node: NodeId, process_number: u64) -> Option<Duration> {
        let question = codec::encode(&ProcessAgeQuery {
            node,
            process_number,
        });
        let answers = asked.iter().map(|other| {
            let call = Call::control(kinds::PROCESS_AGE, question.clone(), QUERY_TIMEOUT);
            let peer = self.links.transport().peer(*other);
            async move { peer.call(call).await }
        });
        let answers = join_all(answers).await.into_iter().flatten();
        let ages = answers.filter_map(|answer| codec::decode::<Option<u64>>(&answer).ok()?);
        ages.max().map(Duration::from_millis)
    }

    /// Answers for how long this node has accepted a process of another one, in milliseconds; `None` if it does not
    /// accept it.
    pub(super) fn answer_process_age(&self, request: &Request, reply: Reply) {
        let Ok(question) = codec::decode::<ProcessAgeQuery>(&request.body) else {
            return reply.send(Err(RemoteError::code(kinds::BAD_MESSAGE)));
        };
        let known = self.node.files.current_process(question.node);
        let known = known.filter(|(process, _)| *process == question.process_number);
        let millis = known.map(|(_, age)| u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
        reply.send(Ok(codec::encode(&millis)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::parts::Parts;
    use crate::host::program::with_program;
    use crate::node_files::Hello;
    use crate::testing::Cluster;

    const PEER: NodeId = NodeId(1);
    const OTHER_PEER: NodeId = NodeId(2);
    const THREE: NodeId = NodeId(3);

    /// The greeting of a process that runs on a copy of a node's disks.
    fn greeting_of_copy(original: &Parts, restart_counter: u64, process_number: u64) -> Bytes {
        let hello = Hello {
            cluster: original.core.cluster.map().cluster,
            incarnation: restart_counter,
            process_number,
            logs: original.greetings.last_indices().into_iter().collect(),
        };
        let hello = codec::encode(&hello);
        with_program(Protocol::V2, hello, &original.core.node.program())
    }

    async fn greet(parts: &Arc<Parts>, greeting: &Bytes) -> Result<(), Refusal> {
        parts
            .copy_detector
            .refuse_copy(THREE, Protocol::V2, greeting)
            .await?;
        parts.greetings.check(THREE, Protocol::V2, greeting)
    }

    fn parts(cluster: &Cluster, node: NodeId) -> Arc<Parts> {
        Arc::clone(&cluster.host(node).parts)
    }

    /// Restarts a peer, which a copy greets before the original reaches it. The original must continue, and the copy
    /// must be refused.
    async fn restart_and_meet_the_copy_first(seed: u64, knows_the_original: bool) {
        let mut cluster = Cluster::started(seed, 3, 1).await;
        let original = parts(&cluster, THREE);
        let process_number = original.core.node.files.process_number();
        let is_known = |cluster: &Cluster| {
            let peers = [PEER, OTHER_PEER].map(|node| parts(cluster, node));
            let mut peers = peers.iter();
            peers.all(|peer| {
                peer.core.node.files.is_accepted(THREE, process_number)
                    && peer.core.cluster.map().is_bootstrapped()
            })
        };
        cluster.until("the original is known", is_known).await;
        cluster.stop(PEER).await;
        if !knows_the_original {
            cluster.own_disk(PEER).remove("peers").unwrap();
        }
        cluster.net.isolate(THREE, &[PEER]);
        cluster.start(PEER).await.unwrap();
        let peer = parts(&cluster, PEER);
        let is_connected = |_: &Cluster| peer.core.links.transport().rtt(OTHER_PEER).is_some();
        cluster
            .until("the other peer is connected", is_connected)
            .await;
        let copy = greeting_of_copy(&original, original.core.node.files.incarnation() + 9, 7);
        greet(&peer, &copy).await.expect("it may be the node");
        assert!(peer.core.node.files.is_accepted(THREE, 7));
        cluster.net.heal_all();
        let is_back = |_: &Cluster| {
            peer.core.node.files.is_accepted(THREE, process_number)
                && peer.core.links.transport().rtt(THREE).is_some()
        };
        cluster.until("the original is back", is_back).await;
        let refusal = greet(&peer, &copy).await.expect_err("it is a copy");
        assert_eq!(refusal.code, node_files::SHARED_IDENTITY, "{refusal}");
        assert_eq!(*cluster.host(THREE).fatal().borrow(), None);
        drop((peer, original));
        cluster.stop_all().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_restarted_peer_that_accepts_a_copy_returns_to_the_original() {
        restart_and_meet_the_copy_first(84, true).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_peer_that_never_met_the_original_learns_of_it_from_another_node() {
        restart_and_meet_the_copy_first(85, false).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_copy_is_refused_while_the_original_answers_and_a_restarted_node_is_not() {
        let mut cluster = Cluster::started(81, 3, 1).await;
        let [peer, original] = [PEER, THREE].map(|node| parts(&cluster, node));
        let is_connected = |_: &Cluster| peer.core.links.transport().rtt(THREE).is_some();
        let are_connected = |cluster: &Cluster| {
            let other_peer = peer.core.links.transport().rtt(OTHER_PEER);
            is_connected(cluster)
                && other_peer.is_some()
                && peer.core.cluster.map().is_bootstrapped()
        };
        cluster
            .until("the nodes are connected", are_connected)
            .await;
        // A copy that was made just now, and an old one.
        for restart_counter in [original.core.node.files.incarnation() + 9, 1] {
            let refusal = greet(&peer, &greeting_of_copy(&original, restart_counter, 7)).await;
            let refusal = refusal.expect_err("the original still answers");
            assert_eq!(refusal.code, node_files::SHARED_IDENTITY, "{refusal}");
            assert!(node_files::is_final_for(&refusal, THREE));
        }
        let rebuilt = peer
            .admissions
            .check_rebuild(THREE, model::id::RequestId([1; 16]))
            .await;
        assert!(
            rebuilt.is_err(),
            "a copy must not take the original's place"
        );
        assert!(
            peer.core
                .node
                .files
                .is_accepted(THREE, original.core.node.files.process_number())
        );
        // A node that was killed: its connections have not timed out when it is back.
        cluster.isolate(THREE);
        assert!(is_connected(&cluster));
        let began = Instant::now();
        let greeting = greeting_of_copy(&original, original.core.node.files.incarnation() + 9, 8);
        greet(&peer, &greeting)
            .await
            .expect("the node has restarted");
        assert!(began.elapsed() < Duration::from_secs(2));
        drop((peer, original));
        cluster.stop_all().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_start_of_a_peer_is_on_disk_at_once() {
        let mut cluster = Cluster::started(87, 3, 1).await;
        let [peer, before] = [PEER, THREE].map(|node| parts(&cluster, node));
        let is_met = |_: &Cluster| {
            peer.core
                .node
                .files
                .is_accepted(THREE, before.core.node.files.process_number())
        };
        cluster.until("the node is known", is_met).await;
        cluster.isolate(THREE);
        peer.core.node.files.save_peers().unwrap();
        let on_disk =
            |cluster: &Cluster| node_files::read(&*cluster.own_disk(PEER), "peers").unwrap();
        let earlier = on_disk(&cluster);
        let greeting = greeting_of_copy(&before, before.core.node.files.incarnation() + 9, 8);
        greet(&peer, &greeting)
            .await
            .expect("the node has restarted");
        let greeted = Instant::now();
        let is_saved = |cluster: &Cluster| on_disk(cluster) != earlier;
        cluster.until("the start is saved", is_saved).await;
        assert!(
            greeted.elapsed() < Duration::from_secs(2),
            "restart counters are saved every five seconds anyway"
        );
        drop((peer, before));
        cluster.stop_all().await;
    }
}
