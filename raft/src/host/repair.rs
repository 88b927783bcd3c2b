//! Rebuilds damaged replicas from other nodes, without an operator, while the node's other groups continue.
//!
//! A replica is damaged if a stored value, a table or a pointer is not what was written. A read, the `apply` of an
//! entry, a scrub (`scrub.rs`) or the opening of the state finds that. Then:
//!
//! 1. The replica transfers its leadership and closes: it serves no reads, does not lead, and does not vote. Its log
//!    and its vote stay, so it breaks no promise. If a read or a scrub found the damage, this step waits until the
//!    group has a quorum without this replica; the damaged value is not served meanwhile.
//! 2. The replica fetches the state of another replica that reaches at least to where its own log begins (`fetch.rs`).
//!    It verifies every hash and every value, and switches to the new state atomically. If nothing was purged from the
//!    log, it can apply the log to an empty state instead.
//! 3. The replica opens again, with a closed vote gate (`lease.rs`), and applies the rest of its log.
//!
//! After a failure, it tries another node, until it succeeds. An interrupted transfer continues where it was, also
//! after a restart, because a state that ends before its log begins counts as damaged. This module does not repair the
//! log: `storage::log` finds damage there, and the node is rebuilt under a new id.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use metrics::{counter, gauge};
use model::id::{GroupId, NodeId};
use parking_lot::Mutex;
use storage::log::GroupLog;
use storage::state::TabletStore;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::groups::{self, OpenFailure};
use super::inner::{Inner, OpenReplica};
use super::{balance, quarantine};
use crate::error::Fatal;
use crate::fetch::{self, FetchRequest};
use crate::kinds;
use crate::log_store::storage_log_id;
use crate::shard::EventSink;
use crate::snapshot::blocking;
use crate::transport::StreamOpen;
use crate::types::{LogId, Snapshot};

/// How long the transfer of the leadership may take.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between two attempts: the first one, and the longest. It doubles after each attempt.
const RETRY_PAUSE: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(5));
/// After more repairs than this within [`REPAIRS_WINDOW`], the node ends: repairs do not help it.
const MAX_REPAIRS: usize = 4;
const REPAIRS_WINDOW: Duration = Duration::from_mins(10);

/// Which replicas of this node are being rebuilt.
#[derive(Debug, Default)]
pub(crate) struct Repairs {
    /// The groups whose replicas are being rebuilt, each with the damage that was found.
    under_way: Mutex<BTreeMap<GroupId, String>>,
    /// When the repairs of each group within [`REPAIRS_WINDOW`] began.
    begun: Mutex<BTreeMap<GroupId, Vec<Instant>>>,
    /// Held during one attempt of one repair. A replica that cannot be rebuilt yet releases it between its attempts, so
    /// it does not block the others.
    pub(super) turn: tokio::sync::Mutex<()>,
    /// The groups that are known to have no quarantined state. Changed only under `turn`.
    pub(super) without_quarantine: Mutex<BTreeSet<GroupId>>,
}

impl Repairs {
    /// Whether this group's replica is being rebuilt. Then only its repair may open it.
    pub(crate) fn has(&self, group: GroupId) -> bool {
        self.under_way.lock().contains_key(&group)
    }

    /// The groups whose replicas are being rebuilt, each with the damage that was found.
    pub(crate) fn list(&self) -> BTreeMap<GroupId, String> {
        self.under_way.lock().clone()
    }

    /// Records that a repair begins. Returns false if the group's replica is being rebuilt already.
    fn enter(&self, group: GroupId, what: &str) -> bool {
        let mut under_way = self.under_way.lock();
        let new = under_way.insert(group, what.to_owned()).is_none();
        show(under_way.len());
        new
    }

    fn leave(&self, group: GroupId) {
        let mut under_way = self.under_way.lock();
        under_way.remove(&group);
        show(under_way.len());
    }

    /// Counts a repair that begins. Returns whether there were too many within [`REPAIRS_WINDOW`].
    fn is_too_frequent(&self, group: GroupId) -> bool {
        let mut begun = self.begun.lock();
        let times = begun.entry(group).or_default();
        times.retain(|at| at.elapsed() < REPAIRS_WINDOW);
        times.push(Instant::now());
        times.len() > MAX_REPAIRS
    }
}

fn show(under_way: usize) {
    gauge!("psp_replicas_in_repair").set(f64::from(u32::try_from(under_way).unwrap_or(u32::MAX)));
}

/// Starts the repair of each open replica in which a read has found damage, if the group has a quorum without it.
pub(crate) fn start_due_repairs(inner: &Arc<Inner>) {
    for opened in inner.open_replicas() {
        let store = &opened.replica.parts.store;
        if store.current().damaged_reads() > 0 && has_quorum_without_me(inner, &opened) {
            let group = opened.replica.parts.group;
            start_repair(inner, group, "a read found damage", None);
        }
    }
}

/// Whether the group has a quorum without this node.
fn has_quorum_without_me(inner: &Inner, opened: &OpenReplica) -> bool {
    let voters = opened.replica.voters();
    let peers = inner.peers.lock();
    let others = voters.iter().filter(|node| **node != inner.me);
    let well = others
        .filter(|node| peers.get(node).is_some_and(|peer| peer.is_reachable()))
        .count();
    drop(peers);
    // Two voters have no quorum without one of them. Then it is enough that the other one is reachable.
    let quorum = (voters.len() / 2 + 1).min(voters.len().saturating_sub(1));
    well >= quorum.max(1)
}

/// Starts to rebuild a group's replica. `store` is its state, if it could be opened. Returns false if no other node has
/// a replica.
pub(crate) fn start_repair(
    inner: &Arc<Inner>,
    group: GroupId,
    what: &str,
    store: Option<TabletStore>,
) -> bool {
    let sources = sources(inner, group);
    if sources.is_empty() {
        return false;
    }
    if !inner.repairs.enter(group, what) {
        return true;
    }
    // A departure checks the same after it has begun, so at most one of the two goes on.
    if inner.departures.is_under_way(group) {
        inner.repairs.leave(group);
        return true;
    }
    if inner.repairs.is_too_frequent(group) {
        let reason = format!("its state is damaged again after {MAX_REPAIRS} repairs: {what}");
        inner.fail(Fatal::Group { group, reason });
        return true;
    }
    tracing::error!(%group, what, "a replica is damaged: it is rebuilt from another node");
    let repair = Repair {
        inner: Arc::clone(inner),
        group,
        sources,
        store,
        empty: false,
        tries: 0,
    };
    inner.tasks.spawn(repair.run());
    true
}

/// The other nodes that have a replica; edges only where no node that stores sessions has one.
fn sources(inner: &Inner, group: GroupId) -> Vec<NodeId> {
    let mut nodes = match inner.open_replica(group) {
        Some(opened) => opened.replica.members(),
        None => Vec::new(),
    };
    if nodes.is_empty() {
        let map = inner.map();
        nodes = map.replicas.get(&group).cloned().unwrap_or_default();
    }
    if nodes.is_empty() {
        nodes = inner.other_nodes();
    }
    nodes.retain(|node| *node != inner.me);
    if nodes.iter().any(|node| !inner.is_edge(*node)) {
        nodes.retain(|node| !inner.is_edge(*node));
    }
    nodes
}

/// The rebuild of one replica.
struct Repair {
    inner: Arc<Inner>,
    group: GroupId,
    /// The nodes from which the state can be fetched.
    sources: Vec<NodeId>,
    /// The replica's state. `None` until it has been opened.
    store: Option<TabletStore>,
    /// Whether `store` is a new, empty state.
    empty: bool,
    /// How many attempts have failed. Each attempt takes the next source.
    tries: usize,
}

impl Repair {
    async fn run(mut self) {
        let (inner, group) = (Arc::clone(&self.inner), self.group);
        let began = Instant::now();
        let mut turn = inner.repairs.turn.lock().await;
        if let Some(opened) = inner.open_replica(group) {
            self.store = Some(opened.replica.parts.store.clone());
            balance::transfer_away(&inner, &opened, Instant::now() + TRANSFER_TIMEOUT).await;
            drop(opened);
            if !groups::close(&inner, group).await {
                let reason = "it does not stop, and cannot be rebuilt".to_owned();
                return inner.fail(Fatal::Group { group, reason });
            }
        }
        let mut pause = RETRY_PAUSE.0;
        while let Err(error) = self.repair_once().await {
            tracing::warn!(%group, %error, "a replica could not be rebuilt yet");
            self.tries += 1;
            drop(turn);
            if !inner.pause(pause).await {
                return;
            }
            pause = (pause * 2).min(RETRY_PAUSE.1);
            turn = inner.repairs.turn.lock().await;
            // The group's replicas may have moved to other nodes meanwhile.
            let sources = sources(&inner, group);
            if !sources.is_empty() {
                self.sources = sources;
            }
        }
        drop(turn);
        counter!("psp_replica_repairs_total").increment(1);
        tracing::info!(%group, took = ?began.elapsed(), "a replica is rebuilt");
        inner.repairs.leave(group);
        quarantine::remove(&inner, group);
        if inner.stop.is_cancelled() {
            groups::close(&inner, group).await;
        }
    }

    async fn repair_once(&mut self) -> io::Result<()> {
        let repairs = &self.inner.repairs;
        repairs.without_quarantine.lock().remove(&self.group);
        let log = self
            .inner
            .log
            .lock()
            .as_ref()
            .map(|log| log.group(self.group.to_raw()));
        let log = log.ok_or_else(|| io::Error::other("the host stops"))?;
        let store = match &self.store {
            Some(store) => store.clone(),
            None => self.open_or_replace().await?,
        };
        let purged = log.state().purged;
        // If the log is complete, an empty state needs no other node.
        if purged.is_some() || !self.empty {
            let at_least = purged.map_or(0, |id| id.index);
            let snapshot = self.fetch(&store, at_least).await?;
            if let Some(last) = snapshot.meta.last_log_id {
                truncate_contradicted(&log, last).await?;
            }
            snapshot.snapshot.install(store.clone()).await?;
        }
        self.store = None;
        match groups::start_from_store(&self.inner, self.group, store).await {
            Ok(()) => {}
            Err(OpenFailure::Damaged { what, store }) => {
                (self.store, self.empty) = (store, false);
                return Err(io::Error::other(what));
            }
            Err(OpenFailure::Failed(error)) => return Err(io::Error::other(error)),
        }
        // Watchers must start again from the new state.
        self.inner.snapshot_installed(self.group);
        Ok(())
    }

    /// Opens the state. A damaged one is quarantined, and an empty one takes its place.
    async fn open_or_replace(&mut self) -> io::Result<TabletStore> {
        let (engine, folder) = (self.inner.state.clone(), self.inner.folder.clone());
        let raw = self.group.to_raw();
        let open = move || match engine.open(&folder, raw) {
            Err(error) if error.is_damage() => {
                engine.quarantine_group(&folder, raw)?;
                engine.open(&folder, raw)
            }
            other => other,
        };
        let store = blocking(open).await?;
        self.empty = store.current().applied().is_none();
        self.store = Some(store.clone());
        Ok(store)
    }

    /// Fetches the state of another replica, without installing it.
    async fn fetch(&self, store: &TabletStore, at_least: u64) -> io::Result<Snapshot> {
        let inner = &self.inner;
        // In every second round over the sources, each must take a new snapshot: the one that it has may be damaged.
        let round = self.tries / self.sources.len().max(1);
        let source = self.tries.checked_rem(self.sources.len());
        let source = source.and_then(|place| self.sources.get(place));
        let source = *source.ok_or_else(|| io::Error::other("no other node has a replica"))?;
        let ask = FetchRequest {
            at_least,
            force_new: round % 2 == 1,
        };
        let open = StreamOpen {
            kind: kinds::FETCH,
            group: self.group,
            header: ask.encode(),
        };
        let stream = inner.transport().peer(source).open_stream(open).await;
        let stream = stream.map_err(io::Error::other)?;
        tracing::info!(group = %self.group, %source, at_least, "fetching the state");
        tokio::select! {
            biased;
            () = inner.stop.cancelled() => Err(io::Error::other("the host stops")),
            fetched = fetch::fetch(ask, store.clone(), stream) => fetched,
        }
    }
}

/// Truncates log entries that contradict a committed state, whose last entry is `last`. If the log has another entry at
/// this index, that entry and all after it are not committed. Earlier entries stay, because the state is not installed
/// yet, and this replica may have acknowledged them.
async fn truncate_contradicted(log: &GroupLog, last: LogId) -> io::Result<()> {
    let theirs = storage_log_id(&last);
    let Some(ours) = log.id_at(theirs.index).filter(|ours| *ours != theirs) else {
        return Ok(());
    };
    let committed = log.committed().map(|id| id.index);
    if committed.is_some_and(|index| index >= theirs.index) {
        let reason = format!("entry {ours} is committed here, but the other replica has {theirs}");
        return Err(io::Error::other(reason));
    }
    let mut kept = theirs.index.checked_sub(1);
    // An entry of a later term that stands before a committed entry of an earlier term is not committed either.
    while let Some(index) = kept.filter(|index| log.id_at(*index).is_some_and(|ours| ours > theirs))
    {
        kept = index.checked_sub(1);
    }
    let (done, dropped) = oneshot::channel();
    log.truncate_after(kept, Box::new(move |result| drop(done.send(result))));
    dropped.await.map_err(io::Error::other)?
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use model::state::Key;
    use storage::disk::SimDisk;
    use storage::log::{Entry, LogConfig, LogEngine};

    use super::*;
    use crate::testing::{Cluster, chunk, read, shard};
    use crate::types::log_id;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_replica_that_cannot_be_rebuilt_yet_does_not_delay_others() {
        let mut cluster = Cluster::started(47, 3, 1).await;
        cluster.write(shard(0), 1, b"whole").await;
        let leader = cluster.wait_for_leader(shard(0)).await;
        let node = NodeId(leader.0 % 3 + 1);
        let held = |cluster: &Cluster| {
            let local = cluster.host(node).handle().topology.local_replica(shard(0));
            local.and_then(|local| read(&*local, 1))
        };
        let is_whole = |cluster: &Cluster| held(cluster).is_some();
        cluster.until("it is replicated", is_whole).await;
        let inner = Arc::clone(&cluster.host(node).inner);
        // No other node has this group.
        let unknown = shard(9);
        let store = inner.state.open(&inner.folder, unknown.to_raw()).unwrap();
        assert!(start_repair(&inner, unknown, "a test", Some(store)));
        let disk = cluster.state_disk(node);
        assert!(disk.damage(shard(0).to_raw(), &Key::Chunk(chunk(1))));
        assert_eq!(held(&cluster), None, "it is not served");
        cluster.until("it is rebuilt", is_whole).await;
        assert!(inner.repairs.has(unknown));
        drop(inner);
        cluster.stop_all().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_repair_ends_although_the_damaged_state_cannot_be_deleted_at_first() {
        let folder = tempfile::tempdir().unwrap();
        let mut cluster = Cluster::new(48, 3, 1);
        cluster.rocksdb = Some(folder.path().to_owned());
        cluster.start_and_elect().await;
        cluster.write(shard(0), 1, b"whole").await;
        let node = NodeId(cluster.wait_for_leader(shard(0)).await.0 % 3 + 1);
        let inner = Arc::clone(&cluster.host(node).inner);
        // A file cannot be removed as a directory.
        let name = format!("{:08x}.damaged", shard(0).to_raw());
        let quarantined = inner.folder.join(name);
        std::fs::write(&quarantined, "").unwrap();
        assert!(start_repair(&inner, shard(0), "a test", None));
        let has_ended = |_: &Cluster| !inner.repairs.has(shard(0));
        cluster.until("the repair ends", has_ended).await;
        assert!(cluster.replica(node, shard(0)).is_some());
        assert!(quarantine::may_exist(&inner, shard(0)));
        // An attempt between these two steps would find nothing to delete, and be the last.
        let turn = inner.repairs.turn.lock().await;
        std::fs::remove_file(&quarantined).unwrap();
        std::fs::create_dir(&quarantined).unwrap();
        drop(turn);
        let is_gone = |_: &Cluster| !quarantine::may_exist(&inner, shard(0));
        cluster.until("it is deleted later", is_gone).await;
        assert!(!quarantined.exists());
        drop(inner);
        cluster.stop_all().await;
    }

    #[test]
    fn the_gauge_counts_a_repair_that_began_before_the_other_metrics() {
        let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
        metrics::with_local_recorder(&recorder, || {
            Repairs::default().enter(shard(0), "found at the start");
            crate::metrics::LogMetrics::new();
        });
        let page = recorder.handle().render();
        assert!(page.contains("\npsp_replicas_in_repair 1\n"), "{page}");
    }

    #[tokio::test]
    async fn only_entries_that_contradict_a_committed_state_are_truncated() {
        let (engine, _) = LogEngine::open(Arc::new(SimDisk::new(1)), LogConfig::default()).unwrap();
        let log = engine.group(7);
        let entry = |index| Entry {
            id: storage::log::LogId {
                term: if index < 7 { 1 } else { 3 },
                node: 1,
                index,
            },
            payload: Bytes::from_static(b"acknowledged"),
        };
        log.append((0..=9).map(entry).collect(), Box::new(drop));
        log.save_committed(Some(entry(3).id));
        truncate_contradicted(&log, log_id(3, 1, 8)).await.unwrap();
        assert_eq!(log.state().last, Some(entry(9).id), "they agree");
        truncate_contradicted(&log, log_id(4, 2, 9)).await.unwrap();
        assert_eq!(log.state().last, Some(entry(8).id));
        // Entry 7 is of a leader that came after the one whose entry 8 is committed.
        truncate_contradicted(&log, log_id(2, 2, 8)).await.unwrap();
        assert_eq!(log.state().last, Some(entry(6).id));
        assert!(truncate_contradicted(&log, log_id(2, 2, 2)).await.is_err());
        assert_eq!(log.state().last, Some(entry(6).id));
    }
}
