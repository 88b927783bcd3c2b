//! Probes between nodes: each node probes all others twice a second. Probe and answer have the sender's restart
//! counter, its clock, and the read indices of the groups that it leads.
//!
//! The read indices give the age of local reads, the clocks feed log time, and the restart counter reveals old disks.

use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use bytes::Bytes;
use model::codec;
use model::id::{GroupId, NodeId};
use model::meta::NodePhase;
use model::time::UnixMillis;
use tokio::time::Instant;

use super::inner::Inner;
use crate::error::Fatal;
use crate::kinds;
use crate::log_time::MAX_OFFSET;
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

fn own_probe(inner: &Inner) -> Bytes {
    let opened = inner.open_replicas();
    let leads = opened.iter().filter_map(|opened| {
        let replica = &opened.replica;
        Some((replica.parts.group.to_raw(), replica.leased_index()?))
    });
    let reaches = {
        let peers = inner.peers.lock();
        let reached = peers.iter().filter(|(_, peer)| peer.answered_recently);
        reached.map(|(node, _)| *node).collect()
    };
    codec::encode(&Probe {
        life: inner.node_files.incarnation(),
        wall: inner.clocks.wall(),
        draining: inner.is_draining() || is_unfit_to_lead(inner),
        short: inner.space.is_short(),
        sync_micros: u64::try_from(inner.health.sync_time().as_micros()).unwrap_or(u64::MAX),
        late_percent: inner.health.timer_lateness(),
        reaches,
        leads: leads.collect(),
    })
}

/// Whether this node should not lead.
pub(crate) fn is_unfit_to_lead(inner: &Inner) -> bool {
    let is_drained = inner.phase(inner.me).is_some_and(NodePhase::is_draining);
    is_drained || has_wrong_clock(inner) || inner.health.is_unhealthy() || inner.space.is_short()
}

/// Whether this node's wall clock is too far from the others'.
pub(crate) fn has_wrong_clock(inner: &Inner) -> bool {
    let nodes = all_nodes(inner);
    let offset = inner.clocks.trusted_offset(&nodes).unwrap_or(0);
    nodes.len() > 2 && Duration::from_millis(offset.unsigned_abs()) > MAX_OFFSET
}

pub(super) fn all_nodes(inner: &Inner) -> Vec<NodeId> {
    let mut nodes = inner.other_nodes();
    nodes.push(inner.me);
    nodes
}

/// Answers a probe.
pub(crate) fn answer(inner: &Arc<Inner>, request: &Request, reply: Reply) {
    let Ok(probe) = codec::decode::<Probe>(&request.body) else {
        return reply.send(Err(RemoteError::code(kinds::BAD_MESSAGE)));
    };
    reply.send(match record(inner, request.from, &probe) {
        true => {
            let mut peers = inner.peers.lock();
            peers.entry(request.from).or_default().last_probe_received = Some(Instant::now());
            drop(peers);
            inner.node_files.seen_by_peer();
            Ok(own_probe(inner))
        }
        false => Err(RemoteError::code(kinds::NOT_READY)),
    });
}

/// Whether a peer's process answers a probe in time.
pub(crate) async fn is_answering(inner: &Arc<Inner>, peer: NodeId, limit: Duration) -> bool {
    let probe = Call::control(kinds::PROBE, own_probe(inner), limit);
    inner.transport().peer(peer).call(probe).await.is_ok()
}

/// Stores what a peer reports. Returns false if no process of the peer was accepted, or if it sent this before its last
/// restart.
fn record(inner: &Arc<Inner>, from: NodeId, probe: &Probe) -> bool {
    // A node that came back with an old disk is found by the greeting of its connection (`hello.rs`).
    if !inner.node_files.record_incarnation(from, probe.life) {
        return false;
    }
    if inner.is_in_own_region(from) {
        inner.space.record_peer(from, probe.short);
    }
    let mut peers = inner.peers.lock();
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
pub(crate) async fn run(inner: Arc<Inner>) {
    let mut round: u32 = 0;
    let mut raising: Option<tokio::task::JoinHandle<()>> = None;
    // The first round begins at once, because a new leader needs the other nodes' clocks.
    let mut goes_on = true;
    let mut last = Instant::now();
    while goes_on {
        round = round.wrapping_add(1);
        if !inner.sleep.is_after_last_sleep(last) {
            inner.clocks.woke();
            let opened = inner.open_replicas();
            opened.iter().for_each(|opened| opened.replica.time.woke());
        }
        last = Instant::now();
        for peer in inner.other_nodes() {
            inner.tasks.spawn(probe_peer(Arc::clone(&inner), peer));
        }
        if round.is_multiple_of(ROUNDS_PER_RAISE)
            && raising.as_ref().is_none_or(|raise| raise.is_finished())
        {
            // In the background, because a disk that does not answer must not delay the probes.
            raising = Some(inner.tasks.spawn(raise(Arc::clone(&inner))));
        }
        steer(&inner);
        sync_clock(&inner);
        goes_on = inner.pause(PROBE_INTERVAL).await;
    }
}

/// Records the newest log time, and sets the clock that requests are stamped with, if there is one.
pub(crate) fn sync_clock(inner: &Inner) {
    let opened = inner.open_replicas();
    let known = opened
        .iter()
        .map(|opened| opened.replica.parts.progress.log_time());
    let newest = known.max().unwrap_or_default();
    inner.clocks.record_log_time(newest);
    if let Some(time) = inner.cluster_clock.get() {
        time.set(inner.clocks.trusted_median(&all_nodes(inner)), newest);
    }
}

async fn raise(inner: Arc<Inner>) {
    let files = Arc::clone(&inner.node_files);
    match crate::blocking::blocking(move || files.renew()).await {
        Ok(Ok(took)) => inner.health.add_sync(took),
        // A full disk gets space again, and the old value is still valid.
        Ok(Err(error)) if storage::disk::is_full(&error) => {
            tracing::warn!(%error, "the disk's restart counter cannot be raised");
        }
        Ok(Err(error)) => {
            let reason = error.to_string();
            inner.fail(Fatal::NodeFiles { reason });
        }
        Err(error) => tracing::error!(%error, "raising the disk's restart counter failed"),
    }
}

/// Brings the log time of the groups that this node leads towards the voters' clocks.
fn steer(inner: &Inner) {
    for opened in inner.open_replicas() {
        let replica = &opened.replica;
        if !replica.role().is_ready_leader {
            continue;
        }
        let voters = replica.voters();
        if let Some(median) = inner.clocks.trusted_median(&voters) {
            replica.time.slew_towards(median);
        }
        replica
            .time
            .keep_up_with(replica.earliest_time(), voters.len());
    }
}

async fn probe_peer(inner: Arc<Inner>, peer: NodeId) {
    let sent = Instant::now();
    let call = Call::control(kinds::PROBE, own_probe(&inner), PROBE_INTERVAL);
    let answer = inner.transport().peer(peer).call(call).await;
    {
        let round_trip = inner.transport().rtt(peer);
        let mut peers = inner.peers.lock();
        let known = peers.entry(peer).or_default();
        known.record_probe(answer.is_ok());
        if let Some(round_trip) = round_trip.filter(|_| answer.is_ok()) {
            known.round_trips.add(round_trip);
        }
    }
    let body = match answer {
        Ok(body) => {
            inner.node_files.seen_by_peer();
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
    if !record(&inner, peer, &probe) {
        return;
    }
    inner.clocks.record_sample(peer, probe.wall, sent);
    steer(&inner);
    sync_clock(&inner);
    for (raw, index) in &probe.leads {
        if let Some(opened) = GroupId::from_raw(*raw).and_then(|group| inner.open_replica(group)) {
            opened.replica.record_probe(sent, *index);
        }
    }
}
