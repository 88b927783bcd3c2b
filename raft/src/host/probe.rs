//! Probes between nodes: each node probes all others twice a second. Probe and answer have the sender's restart
//! counter, its clock, and the read indices of the groups that it leads.
//!
//! The read indices give the age of local reads, the clocks feed log time, and the restart counter reveals old disks.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bincode::{Decode, Encode};
use bytes::Bytes;
use model::codec;
use model::id::{GroupId, NodeId};
use model::meta::NodePhase;
use model::time::UnixMillis;
use tokio::time::Instant;

use super::cluster_view::ClusterView;
use super::core_parts::Core;
use super::disks::Disks;
use super::health::Health;
use super::lifecycle::Lifecycle;
use super::links::Links;
use super::local_node::LocalNode;
use super::peers::PeerTable;
use super::replicas::Replicas;
use crate::error::Fatal;
use crate::kinds;
use crate::log_time::{ClusterClock, MAX_OFFSET};
use crate::transport::{Call, RemoteError, Reply, Request};

/// Between two probes of a peer.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// The restart counter is raised once in so many rounds of probes.
const ROUNDS_PER_RAISE: u32 = 10;

/// What a node reports of itself, in a probe and in its answer.
#[derive(Debug, Encode, Decode)]
struct Probe {
    /// The restart counter of its disk.
    life: u64,
    /// Its wall clock.
    wall: UnixMillis,
    /// Whether it gives its leaderships away: it is draining, or unfit to lead.
    draining: bool,
    /// Whether its disk is short of space.
    short: bool,
    /// How long its log's syncs take, in microseconds; zero while it does not know.
    sync_micros: u64,
    /// For which part of the time its timers are late, in percent; zero while it does not know.
    late_percent: u32,
    /// Nodes that answered one of its last probes.
    reaches: Vec<NodeId>,
    /// Read indices of the groups that it leads with a lease, by number.
    leads: Vec<(u32, u64)>,
}

/// Probes the peers, and answers their probes.
pub(super) struct Prober {
    node: Arc<LocalNode>,
    lifecycle: Arc<Lifecycle>,
    cluster: Arc<ClusterView>,
    disks: Arc<Disks>,
    links: Arc<Links>,
    peers: Arc<PeerTable>,
    replicas: Arc<Replicas>,
    health: Arc<Health>,
    /// The clock that requests are stamped with, if [`Self::keep_in_sync`] was called.
    cluster_clock: OnceLock<Arc<ClusterClock>>,
}

impl Prober {
    pub(super) fn new(core: &Core, health: &Arc<Health>) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            lifecycle: Arc::clone(&core.lifecycle),
            cluster: Arc::clone(&core.cluster),
            disks: Arc::clone(&core.disks),
            links: Arc::clone(&core.links),
            peers: Arc::clone(&core.peers),
            replicas: Arc::clone(&core.replicas),
            health: Arc::clone(health),
            cluster_clock: OnceLock::default(),
        })
    }

    fn own_probe(&self) -> Bytes {
        let opened = self.replicas.open_replicas();
        let leads = opened.iter().filter_map(|opened| {
            let replica = &opened.replica;
            Some((replica.parts.group.to_raw(), replica.leased_index()?))
        });
        let reaches = {
            let peers = self.peers.lock();
            let reached = peers.iter().filter(|(_, peer)| peer.answered_recently);
            reached.map(|(node, _)| *node).collect()
        };
        codec::encode(&Probe {
            life: self.node.files.incarnation(),
            wall: self.node.clocks.wall(),
            draining: self.replicas.is_draining() || self.is_unfit_to_lead(),
            short: self.disks.space.is_short(),
            sync_micros: u64::try_from(self.health.sync_time().as_micros()).unwrap_or(u64::MAX),
            late_percent: self.health.timer_lateness(),
            reaches,
            leads: leads.collect(),
        })
    }

    /// Whether this node should not lead.
    pub(super) fn is_unfit_to_lead(&self) -> bool {
        let is_drained = self
            .cluster
            .phase(self.node.me)
            .is_some_and(NodePhase::is_draining);
        is_drained
            || self.has_wrong_clock()
            || self.health.is_unhealthy()
            || self.disks.space.is_short()
    }

    /// Whether this node's wall clock is too far from the others'.
    pub(super) fn has_wrong_clock(&self) -> bool {
        let nodes = self.cluster.all_nodes();
        let offset = self.node.clocks.trusted_offset(&nodes).unwrap_or(0);
        nodes.len() > 2 && Duration::from_millis(offset.unsigned_abs()) > MAX_OFFSET
    }

    /// Answers a probe.
    pub(super) fn answer(&self, request: &Request, reply: Reply) {
        let Ok(probe) = codec::decode::<Probe>(&request.body) else {
            return reply.send(Err(RemoteError::code(kinds::BAD_MESSAGE)));
        };
        reply.send(match self.record(request.from, &probe) {
            true => {
                let mut peers = self.peers.lock();
                peers.entry(request.from).or_default().last_probe_received = Some(Instant::now());
                drop(peers);
                self.node.files.seen_by_peer();
                Ok(self.own_probe())
            }
            false => Err(RemoteError::code(kinds::NOT_READY)),
        });
    }

    /// Whether a peer's process answers a probe in time.
    pub(super) async fn is_answering(&self, peer: NodeId, limit: Duration) -> bool {
        let probe = Call::control(kinds::PROBE, self.own_probe(), limit);
        self.links.transport().peer(peer).call(probe).await.is_ok()
    }

    /// Stores what a peer reports. Returns false if no process of the peer was accepted, or if it sent this before its
    /// last restart.
    fn record(&self, from: NodeId, probe: &Probe) -> bool {
        // A node that came back with an old disk is found by the greeting of its connection (`hello.rs`).
        if !self.node.files.record_incarnation(from, probe.life) {
            return false;
        }
        if self.cluster.is_in_own_region(from) {
            self.disks.space.record_peer(from, probe.short);
        }
        let mut peers = self.peers.lock();
        let peer = peers.entry(from).or_default();
        peer.draining = probe.draining;
        peer.is_disk_short = probe.short;
        let leads = probe.leads.iter();
        peer.leads = Some(
            leads
                .filter_map(|(raw, _)| GroupId::from_raw(*raw))
                .collect(),
        );
        peer.sync_time = Duration::from_micros(probe.sync_micros);
        peer.timer_lateness = probe.late_percent;
        peer.reachable_nodes.clone_from(&probe.reaches);
        true
    }

    /// Probes all peers, for as long as the host runs.
    pub(super) async fn run(self: Arc<Self>) {
        let mut round: u32 = 0;
        let mut raising: Option<tokio::task::JoinHandle<()>> = None;
        // The first round begins at once, because a new leader needs the other nodes' clocks.
        let mut goes_on = true;
        let mut last = Instant::now();
        while goes_on {
            round = round.wrapping_add(1);
            if !self.node.sleep.is_after_last_sleep(last) {
                self.node.clocks.woke();
                let opened = self.replicas.open_replicas();
                opened.iter().for_each(|opened| opened.replica.time.woke());
            }
            last = Instant::now();
            for peer in self.cluster.other_nodes() {
                self.lifecycle
                    .tasks
                    .spawn(Arc::clone(&self).probe_peer(peer));
            }
            if round.is_multiple_of(ROUNDS_PER_RAISE)
                && raising.as_ref().is_none_or(|raise| raise.is_finished())
            {
                // In the background, because a disk that does not answer must not delay the probes.
                raising = Some(self.lifecycle.tasks.spawn(Arc::clone(&self).raise()));
            }
            self.steer();
            self.sync_clock();
            goes_on = self.lifecycle.pause(PROBE_INTERVAL).await;
        }
    }

    /// Records the newest log time, and sets the clock that requests are stamped with, if there is one.
    fn sync_clock(&self) {
        let opened = self.replicas.open_replicas();
        let known = opened
            .iter()
            .map(|opened| opened.replica.parts.progress.log_time());
        let newest = known.max().unwrap_or_default();
        self.node.clocks.record_log_time(newest);
        if let Some(time) = self.cluster_clock.get() {
            time.set(
                self.node.clocks.trusted_median(&self.cluster.all_nodes()),
                newest,
            );
        }
    }

    async fn raise(self: Arc<Self>) {
        let files = Arc::clone(&self.node.files);
        match crate::blocking::blocking(move || files.renew()).await {
            Ok(Ok(took)) => self.health.add_sync(took),
            // A full disk gets space again, and the old value is still valid.
            Ok(Err(error)) if storage::disk::is_full(&error) => {
                tracing::warn!(%error, "the disk's restart counter cannot be raised");
            }
            Ok(Err(error)) => {
                let reason = error.to_string();
                self.lifecycle.fail(Fatal::NodeFiles { reason });
            }
            Err(error) => tracing::error!(%error, "raising the disk's restart counter failed"),
        }
    }

    /// Brings the log time of the groups that this node leads towards the voters' clocks.
    fn steer(&self) {
        for opened in self.replicas.open_replicas() {
            let replica = &opened.replica;
            if !replica.role().is_ready_leader {
                continue;
            }
            let voters = replica.voters();
            if let Some(median) = self.node.clocks.trusted_median(&voters) {
                replica.time.slew_towards(median);
            }
            replica
                .time
                .keep_up_with(replica.earliest_time(), voters.len());
        }
    }

    async fn probe_peer(self: Arc<Self>, peer: NodeId) {
        let sent = Instant::now();
        let call = Call::control(kinds::PROBE, self.own_probe(), PROBE_INTERVAL);
        let answer = self.links.transport().peer(peer).call(call).await;
        {
            let round_trip = self.links.transport().rtt(peer);
            let mut peers = self.peers.lock();
            let known = peers.entry(peer).or_default();
            log_silence(peer, known.missed_probes, answer.as_ref().err());
            known.record_probe(answer.is_ok());
            if let Some(round_trip) = round_trip.filter(|_| answer.is_ok()) {
                known.round_trips.add(round_trip);
            }
        }
        let body = match answer {
            Ok(body) => {
                self.node.files.seen_by_peer();
                body
            }
            Err(error) => {
                tracing::debug!(%peer, %error, "peer does not answer a probe");
                return;
            }
        };
        let Ok(probe) = codec::decode::<Probe>(&body) else {
            return;
        };
        if !self.record(peer, &probe) {
            return;
        }
        self.node.clocks.record_sample(peer, probe.wall, sent);
        let offset = self.node.clocks.trusted_offset(&self.cluster.all_nodes());
        crate::metrics::set_clock_offset(offset.unwrap_or(0).unsigned_abs());
        self.steer();
        self.sync_clock();
        for (raw, index) in &probe.leads {
            if let Some(opened) =
                GroupId::from_raw(*raw).and_then(|group| self.replicas.open_replica(group))
            {
                opened.replica.record_probe(sent, *index);
            }
        }
    }

    /// Keeps `clock` at the cluster's time from now on. Only the clock of the first call is kept.
    pub(super) fn keep_in_sync(&self, clock: &Arc<ClusterClock>) {
        self.cluster_clock.get_or_init(|| Arc::clone(clock));
        self.sync_clock();
    }
}

/// Logs that a peer has been silent for five seconds, then once a minute, and that it is back.
fn log_silence(peer: NodeId, missed_before: u32, error: Option<&impl std::fmt::Display>) {
    const FIRST: u32 = 10;
    const EVERY: u32 = 120;
    let missed_probes = missed_before.saturating_add(1);
    match error {
        Some(error) if missed_probes % EVERY == FIRST => {
            tracing::warn!(%peer, missed_probes, %error, "a peer does not answer");
        }
        None if missed_before >= FIRST => {
            tracing::info!(%peer, missed_probes = missed_before, "a peer answers again");
        }
        _ => {}
    }
}
