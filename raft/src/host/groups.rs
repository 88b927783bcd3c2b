//! Opens and closes this node's replicas.

use std::sync::Arc;
use std::time::Duration;

use model::id::{GroupId, ShardId};
use model::meta::NodePhase;
use model::state::StateError;
use storage::log::GroupLog;
use storage::state::TabletStore;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::inner::{Inner, OpenReplica, OpenReplicaKind};
use super::{quarantine, repair};
use crate::blocking::blocking;
use crate::error::{Fatal, StartError};
use crate::group::{MetaReplica, ShardReplica};
use crate::lease::VoteGate;
use crate::log_store::LogStore;
use crate::network::Network;
use crate::proposer::Proposer;
use crate::replica::{self, Replica};
use crate::replica_server::ReplicaServer;
use crate::shard::EventSink as _;
use crate::state_machine::{self, Progress, StateMachine};
use crate::types::Raft;
use crate::{message, timing};

/// How long openraft may take to stop a group.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a group waits at its start for a snapshot that frees space in a full log.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(2);

/// Between two checks whether a replica that returns to this node may campaign.
const RETURN_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The groups that this node should have open.
pub(crate) fn wanted(inner: &Inner) -> Vec<GroupId> {
    let map = inner.map();
    let mut groups = vec![GroupId::Meta];
    if map.is_bootstrapped() {
        let mine = map
            .replicas
            .iter()
            .filter(|(_, nodes)| nodes.contains(&inner.me));
        groups.extend(
            mine.map(|(group, _)| *group)
                .filter(|group| *group != GroupId::Meta),
        );
    } else if inner.is_new && inner.seed.iter().any(|(node, _)| *node == inner.me) {
        groups.extend(model::placement::all_groups(inner.region, inner.shards));
    }
    // Also groups to which a leader has added this node, although the cluster map does not list it there yet.
    if let Some(log) = &*inner.log.lock() {
        let kept = log
            .groups()
            .into_iter()
            .filter(|raw| !is_unused(&log.group(*raw)));
        groups.extend(kept.filter_map(GroupId::from_raw));
    }
    groups.sort_unstable();
    groups.dedup();
    groups
}

/// Whether a group's log has neither a vote nor an entry yet.
pub(super) fn is_unused(log: &GroupLog) -> bool {
    log.vote().is_none() && log.state().last.is_none()
}

/// Whether this node may create a replica of this group for a leader that adds it now: the node stays in the cluster,
/// and has no such replica.
pub(crate) fn may_create(inner: &Inner, group: GroupId) -> bool {
    let map = inner.map();
    let known = match group {
        GroupId::Meta => false,
        GroupId::Records(_) => !inner.is_edge(inner.me),
        GroupId::Shard(region, shard) => map
            .regions
            .get(&region)
            .is_some_and(|record| shard.0 < record.shards || shard == ShardId::DIRECTORY),
    };
    let active = map
        .nodes
        .get(&inner.me)
        .is_some_and(|me| me.phase != NodePhase::Leaving);
    let log = inner.log.lock();
    known
        && active
        && map.regions_of(group).contains(&inner.region)
        && log
            .as_ref()
            .is_some_and(|log| is_unused(&log.group(group.to_raw())))
}

/// Why a replica was not opened.
pub(super) enum OpenFailure {
    /// Its state is damaged, or ends before its log begins. The replica must be rebuilt.
    Damaged {
        /// What was found.
        what: String,
        /// The state, if it could be opened.
        store: Option<TabletStore>,
    },
    /// It cannot be opened.
    Failed(StartError),
}

/// Opens a replica, and starts it. One that is damaged is rebuilt instead, if another node has it too.
pub(crate) async fn open(inner: &Arc<Inner>, group: GroupId) -> Result<(), StartError> {
    let _one_at_a_time = inner.opening.lock().await;
    let stops = || inner.stop.is_cancelled();
    let is_busy = inner.repairs.has(group) || inner.departures.is_under_way(group);
    if stops() || is_busy || inner.open_replica(group).is_some() {
        return Ok(());
    }
    let store = open_store(inner, group).await;
    start_or_repair(inner, group, store).await
}

/// Opens a replica again that was closed for a departure which does not take place.
pub(super) async fn reopen(
    inner: &Arc<Inner>,
    group: GroupId,
    store: TabletStore,
) -> Result<(), StartError> {
    let _one_at_a_time = inner.opening.lock().await;
    inner.departures.cancel(group);
    start_or_repair(inner, group, Ok(store)).await
}

async fn start_or_repair(
    inner: &Arc<Inner>,
    group: GroupId,
    store: Result<TabletStore, OpenFailure>,
) -> Result<(), StartError> {
    let stops = || inner.stop.is_cancelled();
    let opened = match store {
        Ok(store) => start_from_store(inner, group, store).await,
        Err(unopened) => Err(unopened),
    };
    inner.startup_stores.remove(group);
    match opened {
        Ok(()) => {
            // A repair that a crash interrupted may have left a quarantined state.
            quarantine::remove(inner, group);
            // If the host began to stop before this replica was open, it has not closed it.
            if stops() {
                close(inner, group).await;
            }
            Ok(())
        }
        Err(OpenFailure::Failed(error)) => Err(error),
        Err(OpenFailure::Damaged { what, store }) => {
            if repair::start_repair(inner, group, &what, store) {
                return Ok(());
            }
            let source = what.into();
            Err(StartError::State { group, source })
        }
    }
}

async fn open_store(inner: &Inner, group: GroupId) -> Result<TabletStore, OpenFailure> {
    if let Some(store) = inner.startup_stores.take(group) {
        return Ok(store);
    }
    let (engine, folder) = (inner.state.clone(), inner.folder.clone());
    let opened = blocking(move || engine.open(&folder, group.to_raw())).await;
    let failed = |source: Box<dyn std::error::Error + Send + Sync>| {
        OpenFailure::Failed(StartError::State { group, source })
    };
    opened
        .map_err(|error| failed(Box::new(error)))?
        .map_err(|error| match error.is_damage() {
            true => OpenFailure::Damaged {
                what: error.to_string(),
                store: None,
            },
            false => failed(Box::new(error)),
        })
}

/// Whether a state, or the snapshot from which openraft restores it, reaches to where the log begins. If not, entries
/// between the two are missing.
fn reaches(machine: &StateMachine, store: &TabletStore, log: &GroupLog) -> bool {
    let kept = store
        .snapshot()
        .and_then(|kept| kept.manifest().applied.clone());
    let kept = kept.and_then(|mark| message::decode_applied_position(mark).ok());
    let kept = kept.and_then(|meta| meta.last_log_id);
    let applied = machine.progress().applied().max(kept);
    let next = |index: Option<u64>| index.map_or(0, |index| index.saturating_add(1));
    next(applied.map(|id| id.index)) >= next(log.state().purged.map(|id| id.index))
}

/// Purges the applied entries of a full log, before any node can ask the group for a vote. openraft waits until its
/// vote is written, and would not get to the snapshot and the purge that free space for it.
async fn free_log_space(raft: &Raft, log: &GroupLog, progress: &Progress) {
    // What is known to be committed is applied by now.
    let applied = progress.applied();
    if !log.is_out_of_space() || applied.is_none() {
        return;
    }
    // An error means that the group has stopped, which `watch_over` handles.
    drop(raft.trigger().snapshot().await);
    let wait = raft.wait(Some(SNAPSHOT_TIMEOUT));
    let taken = wait.metrics(|seen| seen.snapshot >= applied, "a snapshot");
    match taken.await {
        Ok(seen) => {
            let Some(upto) = seen.snapshot else { return };
            tracing::info!(group = log.id(), upto = upto.index, "a full log is purged");
            drop(raft.trigger().purge_log(upto.index).await);
        }
        Err(error) => {
            tracing::warn!(group = log.id(), %error, "no snapshot: the log stays full");
        }
    }
}

/// Creates a replica from its state and its log, and starts it.
pub(super) async fn start_from_store(
    inner: &Arc<Inner>,
    group: GroupId,
    store: TabletStore,
) -> Result<(), OpenFailure> {
    let failed = |reason: String| OpenFailure::Failed(StartError::Group { group, reason });
    let log = inner
        .log
        .lock()
        .as_ref()
        .map(|log| log.group(group.to_raw()));
    let log = log.ok_or_else(|| failed("the host stops".to_owned()))?;
    let departure = inner.departures.of(group);
    if let Some(departure) = departure.filter(|_| is_unused(&log)) {
        let (term, node) = departure.leadership;
        let vote = storage::log::Vote {
            term,
            node,
            committed: false,
        };
        // A failure shows in the wait below.
        log.save_vote(vote, Box::new(drop));
    }
    // openraft assumes that everything in a log at its start is durable, and acknowledges it. A replica that was closed
    // a moment ago for a rebuild may have left entries and a vote that are not synced yet.
    log.wait_durable()
        .await
        .map_err(|error| failed(error.to_string()))?;
    let pace = match group {
        GroupId::Meta | GroupId::Records(_) => inner.tuning.meta_timers,
        GroupId::Shard(..) => inner.tuning.shard_timers,
    };
    let gate = VoteGate::at_start(!is_unused(&log), pace.lease());
    let may_elect = !gate.is_closed() && departure.is_none() && !inner.is_draining();
    let config = timing::config(group.to_string(), &pace, may_elect)
        .map_err(|error| failed(error.to_string()))?;
    let damaged = |what: String| OpenFailure::Damaged {
        what,
        store: Some(store.clone()),
    };
    let machine = StateMachine::open(state_machine::Parts {
        group,
        store: store.clone(),
        log: log.clone(),
        events: Arc::<Inner>::clone(inner),
        format: Arc::clone(&inner.format),
    })
    .map_err(|error| match error {
        StateError::Damaged(what) => damaged(what),
        StateError::Io(_) => OpenFailure::Failed(StartError::State {
            group,
            source: Box::new(error),
        }),
    })?;
    if !reaches(&machine, &store, &log) {
        return Err(damaged("the state ends before its log begins".to_owned()));
    }
    let progress = machine.progress();
    let network = Network::new(inner.transport().clone(), group, Arc::clone(&progress));
    let acks = network.acks();
    let log_store = LogStore::new(
        log.clone(),
        Arc::clone(&inner.format),
        Arc::clone(&progress.traced),
    );
    let raft = Raft::new(inner.me.0, Arc::new(config), network, log_store, machine)
        .await
        .map_err(|error| match progress.damage() {
            Some(what) => damaged(what),
            None => failed(error.to_string()),
        })?;
    free_log_space(&raft, &log, &progress).await;
    let replica = Replica::new(replica::Parts {
        group,
        me: inner.me,
        raft,
        progress,
        acks,
        store,
        log,
        clocks: Arc::clone(&inner.clocks),
        sleep: Arc::clone(&inner.sleep),
        tasks: inner.tasks.clone(),
        timers: pace,
        vote_gate: gate,
        copy_pace: Arc::clone(&inner.copy_pace),
        departed_at: departure.map_or(0, |departure| departure.index),
    });
    start(inner, replica);
    Ok(())
}

fn start(inner: &Arc<Inner>, replica: Arc<Replica>) {
    let group = replica.parts.group;
    let (raft, time) = (replica.parts.raft.clone(), Arc::clone(&replica.time));
    let format = Arc::clone(&inner.format);
    let traced = Arc::clone(&replica.parts.progress.traced);
    let kind = match group {
        GroupId::Meta => {
            let proposer = Proposer::new();
            let runner = proposer.clone();
            inner
                .tasks
                .spawn(async move { runner.run(raft, time, format, traced).await });
            let replica = Arc::clone(&replica);
            OpenReplicaKind::Meta(Arc::new(MetaReplica { replica, proposer }))
        }
        GroupId::Shard(..) | GroupId::Records(_) => {
            let proposer = Proposer::new();
            let runner = proposer.clone();
            inner
                .tasks
                .spawn(async move { runner.run(raft, time, format, traced).await });
            OpenReplicaKind::Shard(Arc::new(ShardReplica {
                replica: Arc::clone(&replica),
                proposer,
                reads: Arc::clone(inner.reads()),
                space: Arc::clone(&inner.space),
            }))
        }
    };
    inner
        .tasks
        .spawn(watch_over(Arc::clone(inner), Arc::clone(&replica)));
    if let Some(until) = replica.parts.vote_gate.until() {
        let (inner, replica) = (Arc::clone(inner), Arc::clone(&replica));
        let tasks = inner.tasks.clone();
        tasks.spawn(async move {
            sleep_until(until).await;
            while replica.is_returning() {
                if replica.is_closed() || !inner.pause(RETURN_CHECK_INTERVAL).await {
                    return;
                }
            }
            if !inner.is_draining() {
                replica.parts.raft.runtime_config().elect(true);
            }
        });
    }
    let server = ReplicaServer::new(Arc::clone(&replica));
    let opened = Arc::new(OpenReplica {
        replica,
        server,
        kind,
    });
    opened.replica.set_listed(is_listed(inner, group));
    inner.groups.write().insert(group, opened);
}

/// Whether the cluster map has a replica of the group on this node. Every node has the meta group and its region's
/// directory, and a group that is not on record yet is on all first nodes.
pub(super) fn is_listed(inner: &Inner, group: GroupId) -> bool {
    let map = inner.map.borrow();
    group == GroupId::Meta
        || group.is_directory()
        || (group.is_records() && map.keeps_records(group, inner.me))
        || map
            .replicas
            .get(&group)
            .map_or_else(|| !map.is_dropped(group), |nodes| nodes.contains(&inner.me))
}

/// Takes replicas into service, or out of it, as the cluster map says.
pub(super) fn update_listed(inner: &Inner) {
    for opened in inner.open_replicas() {
        let group = opened.replica.parts.group;
        let listed = is_listed(inner, group);
        if opened.replica.set_listed(listed) && !listed {
            // Watchers must continue on other nodes.
            inner.snapshot_installed(group);
        }
    }
}

/// Follows a replica's role until it stops. A group that stops without being closed ends the node, unless it can be
/// rebuilt.
async fn watch_over(inner: Arc<Inner>, replica: Arc<Replica>) {
    let group = replica.parts.group;
    Arc::clone(&replica).track_role().await;
    if !replica.is_closed() && !inner.stop.is_cancelled() {
        if let Some(what) = replica.parts.progress.damage()
            && repair::start_repair(&inner, group, &what, None)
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
        inner.fail(Fatal::Group { group, reason });
    }
}

/// Stops a replica. Its log and state stay. Returns whether it has stopped: then nothing writes to its store any more,
/// so another state can be installed there.
pub(crate) async fn close(inner: &Arc<Inner>, group: GroupId) -> bool {
    let Some(opened) = inner.groups.write().remove(&group) else {
        return true;
    };
    opened.replica.close();
    match &opened.kind {
        OpenReplicaKind::Meta(meta) => meta.proposer.close(),
        OpenReplicaKind::Shard(shard) => shard.proposer.close(),
    }
    let began = Instant::now();
    // In a task of its own: if this future were dropped while openraft waits for its core to end, other callers that
    // wait for that would panic.
    let raft = opened.replica.parts.raft.clone();
    let stopping = inner.tasks.spawn(async move { raft.shutdown().await });
    let until = began + SHUTDOWN_TIMEOUT;
    let stopped = timeout_at(until, stopping).await;
    let progress = &opened.replica.parts.progress;
    progress.close();
    let ended = timeout_at(until, progress.ended()).await;
    if !matches!(stopped, Ok(Ok(Ok(())))) || ended.is_err() {
        tracing::warn!(%group, waited = ?began.elapsed(), "the group did not stop cleanly");
    }
    // A group that has failed returns an error here too, but it does nothing any more.
    stopped.is_ok() && ended.is_ok()
}
