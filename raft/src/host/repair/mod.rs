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

use std::collections::BTreeMap;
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

use super::balance::Balancer;
use super::cluster_view::ClusterView;
use super::core_parts::Core;
use super::departures::Departures;
use super::disks::Disks;
use super::groups::{Groups, OpenFailure};
use super::lifecycle::Lifecycle;
use super::links::Links;
use super::local_node::LocalNode;
use super::peers::PeerTable;
use super::quarantine::Quarantine;
use super::replicas::{OpenReplica, Replicas};
use super::service_slot::ServiceSlot;
use crate::error::Fatal;
use crate::fetch::{self, FetchRequest};
use crate::kinds;
use crate::log_store::storage_log_id;
use crate::replica::Replica;
use crate::shard::EventSink;
use crate::snapshot::{Snapshot, blocking};
use crate::transport::StreamOpen;
use crate::types::LogId;

/// How long the transfer of the leadership may take.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between two attempts: the first one, and the longest. It doubles after each attempt.
const RETRY_PAUSE: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(5));
/// After more repairs than this within [`REPAIRS_WINDOW`], the node ends: repairs do not help it.
const MAX_REPAIRS: usize = 4;
const REPAIRS_WINDOW: Duration = Duration::from_mins(10);

/// Which replicas of this node are being rebuilt.
#[derive(Debug, Default)]
struct RepairList {
    /// The groups whose replicas are being rebuilt, each with the damage that was found.
    under_way: Mutex<BTreeMap<GroupId, String>>,
    /// When the repairs of each group within [`REPAIRS_WINDOW`] began.
    begun: Mutex<BTreeMap<GroupId, Vec<Instant>>>,
}

impl RepairList {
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

/// Watches the replicas, and rebuilds the damaged ones.
pub(super) struct Repairs {
    node: Arc<LocalNode>,
    lifecycle: Arc<Lifecycle>,
    cluster: Arc<ClusterView>,
    disks: Arc<Disks>,
    links: Arc<Links>,
    service: Arc<ServiceSlot>,
    peers: Arc<PeerTable>,
    replicas: Arc<Replicas>,
    departures: Arc<Departures>,
    balancer: Arc<Balancer>,
    groups: Arc<Groups>,
    quarantine: Arc<Quarantine>,
    list: RepairList,
}

impl Repairs {
    pub(super) fn new(
        core: &Core,
        departures: &Arc<Departures>,
        balancer: &Arc<Balancer>,
        groups: &Arc<Groups>,
        quarantine: &Arc<Quarantine>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            lifecycle: Arc::clone(&core.lifecycle),
            cluster: Arc::clone(&core.cluster),
            disks: Arc::clone(&core.disks),
            links: Arc::clone(&core.links),
            service: Arc::clone(&core.service),
            peers: Arc::clone(&core.peers),
            replicas: Arc::clone(&core.replicas),
            departures: Arc::clone(departures),
            balancer: Arc::clone(balancer),
            groups: Arc::clone(groups),
            quarantine: Arc::clone(quarantine),
            list: RepairList::default(),
        })
    }

    /// Whether this group's replica is being rebuilt. Then only its repair may open it.
    pub(super) fn has(&self, group: GroupId) -> bool {
        self.list.under_way.lock().contains_key(&group)
    }

    /// The groups whose replicas are being rebuilt, each with the damage that was found.
    pub(super) fn list(&self) -> BTreeMap<GroupId, String> {
        self.list.under_way.lock().clone()
    }

    /// Starts the repair of each open replica in which a read has found damage, if the group has a quorum without it.
    pub(super) fn start_due_repairs(self: &Arc<Self>) {
        for opened in self.replicas.open_replicas() {
            let store = &opened.replica.parts.store;
            if store.current().damaged_reads() > 0 && self.has_quorum_without_me(&opened) {
                let group = opened.replica.parts.group;
                self.start_repair(group, "a read found damage", None);
            }
        }
    }

    /// Whether the group has a quorum without this node.
    fn has_quorum_without_me(&self, opened: &OpenReplica) -> bool {
        let voters = opened.replica.voters();
        let peers = self.peers.lock();
        let others = voters.iter().filter(|node| **node != self.node.me);
        let well = others
            .filter(|node| peers.get(node).is_some_and(|peer| peer.is_reachable()))
            .count();
        drop(peers);
        // Two voters have no quorum without one of them. Then it is enough that the other one is reachable.
        let quorum = (voters.len() / 2 + 1).min(voters.len().saturating_sub(1));
        well >= quorum.max(1)
    }

    /// Starts to rebuild a group's replica. `store` is its state, if it could be opened. Returns false if no other node
    /// has a replica.
    pub(super) fn start_repair(
        self: &Arc<Self>,
        group: GroupId,
        what: &str,
        store: Option<TabletStore>,
    ) -> bool {
        let sources = self.sources(group);
        if sources.is_empty() {
            return false;
        }
        if !self.list.enter(group, what) {
            return true;
        }
        // A departure checks the same after it has begun, so at most one of the two goes on.
        if self.departures.is_under_way(group) {
            self.list.leave(group);
            return true;
        }
        if self.list.is_too_frequent(group) {
            let reason = format!("its state is damaged again after {MAX_REPAIRS} repairs: {what}");
            self.lifecycle.fail(Fatal::Group { group, reason });
            return true;
        }
        tracing::error!(%group, what, "a replica is damaged: it is rebuilt from another node");
        let repair = Repair {
            repairs: Arc::clone(self),
            group,
            sources,
            store,
            empty: false,
            tries: 0,
        };
        self.lifecycle.tasks.spawn(repair.run());
        true
    }

    /// Starts a replica, and rebuilds it if it stops because of damage.
    pub(super) async fn start_watched(
        self: &Arc<Self>,
        group: GroupId,
        store: TabletStore,
    ) -> Result<(), OpenFailure> {
        let watch = |replica| {
            self.lifecycle
                .tasks
                .spawn(Arc::clone(self).watch_over(replica));
        };
        self.groups.start_from_store(group, store, watch).await
    }

    /// Follows a replica's role until it stops. A group that stops without being closed ends the node, unless it can be
    /// rebuilt.
    async fn watch_over(self: Arc<Self>, replica: Arc<Replica>) {
        let group = replica.parts.group;
        Arc::clone(&replica).track_role().await;
        if !replica.is_closed() && !self.lifecycle.stop.is_cancelled() {
            if let Some(what) = replica.parts.progress.damage()
                && self.start_repair(group, &what, None)
            {
                return;
            }
            let reason = {
                use openraft::async_runtime::watch::WatchReceiver;
                let metrics = replica.parts.raft.metrics();
                let state = metrics.borrow_watched().running_state.clone();
                state
                    .err()
                    .map_or_else(|| "stopped".to_owned(), |fatal| fatal.to_string())
            };
            self.lifecycle.fail(Fatal::Group { group, reason });
        }
    }

    /// The other nodes that have a replica; edges only where no node that stores sessions has one.
    fn sources(&self, group: GroupId) -> Vec<NodeId> {
        let mut nodes = match self.replicas.open_replica(group) {
            Some(opened) => opened.replica.members(),
            None => Vec::new(),
        };
        if nodes.is_empty() {
            let map = self.cluster.map();
            nodes = map.replicas.get(&group).cloned().unwrap_or_default();
        }
        if nodes.is_empty() {
            nodes = self.cluster.other_nodes();
        }
        nodes.retain(|node| *node != self.node.me);
        if nodes.iter().any(|node| !self.cluster.is_edge(*node)) {
            nodes.retain(|node| !self.cluster.is_edge(*node));
        }
        nodes
    }
}

/// The rebuild of one replica.
struct Repair {
    repairs: Arc<Repairs>,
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
        let (repairs, group) = (Arc::clone(&self.repairs), self.group);
        let began = Instant::now();
        let mut turn = repairs.quarantine.turn.lock().await;
        if let Some(opened) = repairs.replicas.open_replica(group) {
            self.store = Some(opened.replica.parts.store.clone());
            repairs
                .balancer
                .transfer_away(&opened, Instant::now() + TRANSFER_TIMEOUT)
                .await;
            drop(opened);
            if !repairs.groups.close(group).await {
                let reason = "it does not stop, and cannot be rebuilt".to_owned();
                return repairs.lifecycle.fail(Fatal::Group { group, reason });
            }
        }
        let mut pause = RETRY_PAUSE.0;
        while let Err(error) = self.repair_once().await {
            tracing::warn!(%group, %error, "a replica could not be rebuilt yet");
            self.tries += 1;
            drop(turn);
            if !repairs.lifecycle.pause(pause).await {
                return;
            }
            pause = (pause * 2).min(RETRY_PAUSE.1);
            turn = repairs.quarantine.turn.lock().await;
            // The group's replicas may have moved to other nodes meanwhile.
            let sources = repairs.sources(group);
            if !sources.is_empty() {
                self.sources = sources;
            }
        }
        drop(turn);
        counter!("psp_replica_repairs_total").increment(1);
        tracing::info!(%group, took = ?began.elapsed(), "a replica is rebuilt");
        repairs.list.leave(group);
        repairs.quarantine.remove(group);
        if repairs.lifecycle.stop.is_cancelled() {
            repairs.groups.close(group).await;
        }
    }

    async fn repair_once(&mut self) -> io::Result<()> {
        self.repairs.quarantine.mark_possible(self.group);
        let log = self.repairs.disks.group_log(self.group);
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
        match self.repairs.start_watched(self.group, store).await {
            Ok(()) => {}
            Err(OpenFailure::Damaged { what, store }) => {
                (self.store, self.empty) = (store, false);
                return Err(io::Error::other(what));
            }
            Err(OpenFailure::Failed(error)) => return Err(io::Error::other(error)),
        }
        // Watchers must start again from the new state.
        self.repairs.service.snapshot_installed(self.group);
        Ok(())
    }

    /// Opens the state. A damaged one is quarantined, and an empty one takes its place.
    async fn open_or_replace(&mut self) -> io::Result<TabletStore> {
        let (engine, folder) = (
            self.repairs.disks.state.clone(),
            self.repairs.disks.folder.clone(),
        );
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
        let repairs = &self.repairs;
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
        let stream = repairs
            .links
            .transport()
            .peer(source)
            .open_stream(open)
            .await;
        let stream = stream.map_err(io::Error::other)?;
        tracing::info!(group = %self.group, %source, at_least, "fetching the state");
        tokio::select! {
            biased;
            () = repairs.lifecycle.stop.cancelled() => Err(io::Error::other("the host stops")),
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
mod tests;
