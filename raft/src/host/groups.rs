//! Starts and closes this node's replicas, and says which ones it should have. `opener.rs` opens their states.

use std::sync::Arc;
use std::time::Duration;

use model::id::{GroupId, ShardId};
use model::meta::{MetaState, NodePhase};
use model::state::StateError;
use storage::log::GroupLog;
use storage::state::TabletStore;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::cluster_view::ClusterView;
use super::core_parts::Core;
use super::departures::Departures;
use super::disks::{Disks, is_unused};
use super::lifecycle::Lifecycle;
use super::links::Links;
use super::local_node::LocalNode;
use super::replicas::{OpenReplica, OpenReplicaKind, Replicas};
use super::service_slot::ServiceSlot;
use crate::copy_pace::CopyPace;
use crate::error::StartError;
use crate::fork::Forks;
use crate::group::{MetaReplica, ShardReplica};
use crate::handle::Raft;
use crate::lease::VoteGate;
use crate::log_store::LogStore;
use crate::network::Network;
use crate::progress::Progress;
use crate::proposer::Proposer;
use crate::replica::{self, Replica};
use crate::replica_server::ReplicaServer;
use crate::shard::EventSink as _;
use crate::state_machine::{self, StateMachine};
use crate::{message, timing};

/// How long openraft may take to stop a group.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a group waits at its start for a snapshot that frees space in a full log.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(2);

/// Between two checks whether a replica that returns to this node may campaign.
const RETURN_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Starts and closes replicas.
pub(super) struct Groups {
    node: Arc<LocalNode>,
    lifecycle: Arc<Lifecycle>,
    cluster: Arc<ClusterView>,
    disks: Arc<Disks>,
    links: Arc<Links>,
    service: Arc<ServiceSlot>,
    replicas: Arc<Replicas>,
    departures: Arc<Departures>,
    copy_pace: Arc<CopyPace>,
    pub(super) forks: Arc<Forks>,
}

impl Groups {
    pub(super) fn new(core: &Core, departures: &Arc<Departures>) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            lifecycle: Arc::clone(&core.lifecycle),
            cluster: Arc::clone(&core.cluster),
            disks: Arc::clone(&core.disks),
            links: Arc::clone(&core.links),
            service: Arc::clone(&core.service),
            replicas: Arc::clone(&core.replicas),
            departures: Arc::clone(departures),
            copy_pace: Arc::new(CopyPace::new(core.node.tuning.copy_rate)),
            forks: Arc::default(),
        })
    }

    /// The groups that this node should have open.
    pub(super) fn wanted(&self) -> Vec<GroupId> {
        let map = self.cluster.map();
        let mut groups = vec![GroupId::Meta];
        if map.is_bootstrapped() {
            let mine = map
                .replicas
                .iter()
                .filter(|(_, nodes)| nodes.contains(&self.node.me));
            groups.extend(
                mine.map(|(group, _)| *group)
                    .filter(|group| *group != GroupId::Meta && !self.is_unborn(&map, *group)),
            );
        } else if self.node.is_new
            && self
                .cluster
                .seed
                .iter()
                .any(|(node, _)| *node == self.node.me)
        {
            groups.extend(model::placement::all_groups(
                self.node.region,
                self.cluster.shards,
            ));
        }
        // Also groups to which a leader has added this node, although the cluster map does not list it there yet.
        if let Some(log) = &*self.disks.log.lock() {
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

    /// Whether this node may create a replica of this group for a leader that adds it now: the node stays in the
    /// cluster, and has no such replica.
    pub(super) fn may_create(&self, group: GroupId) -> bool {
        let map = self.cluster.map();
        let known = match group {
            GroupId::Meta => false,
            GroupId::Records(_) => !self.cluster.is_edge(self.node.me),
            GroupId::Shard(region, shard) => map
                .regions
                .get(&region)
                .is_some_and(|record| shard.0 < record.shards || shard == ShardId::DIRECTORY),
        };
        let active = map
            .nodes
            .get(&self.node.me)
            .is_some_and(|me| me.phase != NodePhase::Leaving);
        known
            && active
            && map.regions_of(group).contains(&self.node.region)
            && self
                .disks
                .group_log(group)
                .is_some_and(|log| is_unused(&log))
            && !self.awaits_fork(&map, group)
    }

    /// Whether a group comes from a split, and this node has no state of it. It gets an empty replica only when another
    /// one calls, so the group never has empty replicas alone.
    fn is_unborn(&self, map: &MetaState, group: GroupId) -> bool {
        let is_stored = || {
            let stored = self.disks.state.groups(&self.disks.folder);
            stored.is_ok_and(|stored| stored.contains(&group.to_raw()))
        };
        map.origin_of(group).is_some()
            && self.replicas.open_replica(group).is_none()
            && !is_stored()
    }

    /// Whether this node's replica of a group's parent may still make the group's state, which saves a snapshot.
    fn awaits_fork(&self, map: &MetaState, group: GroupId) -> bool {
        let Some((parent, split)) = map.origin_of(group) else {
            return false;
        };
        self.replicas.open_replica(parent).map_or_else(
            || {
                self.disks
                    .group_log(parent)
                    .is_some_and(|log| !is_unused(&log))
            },
            |opened| {
                opened
                    .replica
                    .parts
                    .progress
                    .slots()
                    .is_none_or(|slots| slots.overlaps(split.given))
            },
        )
    }

    /// Creates a replica from its state and its log, and starts it. `watch` starts the task that follows its role.
    pub(super) async fn start_from_store(
        self: &Arc<Self>,
        group: GroupId,
        store: TabletStore,
        watch: impl FnOnce(Arc<Replica>),
    ) -> Result<(), OpenFailure> {
        let failed = |reason: String| OpenFailure::Failed(StartError::Group { group, reason });
        let log = self.disks.group_log(group);
        let log = log.ok_or_else(|| failed("the host stops".to_owned()))?;
        let departure = self.departures.of(group);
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
        // openraft assumes that everything in a log at its start is durable, and acknowledges it. A replica that was
        // closed a moment ago for a rebuild may have left entries and a vote that are not synced yet.
        log.wait_durable()
            .await
            .map_err(|error| failed(error.to_string()))?;
        let pace = match group {
            GroupId::Meta | GroupId::Records(_) => self.node.tuning.meta_timers,
            GroupId::Shard(..) => self.node.tuning.shard_timers,
        };
        let gate = VoteGate::at_start(!is_unused(&log), pace.lease());
        let may_elect = !gate.is_closed() && departure.is_none() && !self.replicas.is_draining();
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
            events: Arc::<ServiceSlot>::clone(&self.service),
            format: Arc::clone(&self.node.format),
            forks: Arc::clone(&self.forks),
        })
        .map_err(|error| match error {
            StateError::Damaged(what) => damaged(what),
            StateError::Io(_) | StateError::OtherShard => OpenFailure::Failed(StartError::State {
                group,
                source: Box::new(error),
            }),
        })?;
        if !reaches(&machine, &store, &log) {
            return Err(damaged("the state ends before its log begins".to_owned()));
        }
        let progress = machine.progress();
        let network = Network::new(self.links.transport().clone(), group, Arc::clone(&progress));
        let acks = network.acks();
        let log_store = LogStore::new(
            log.clone(),
            Arc::clone(&self.node.format),
            Arc::clone(&progress.traced),
        );
        let raft = Raft::new(
            self.node.me.0,
            Arc::new(config),
            network,
            log_store,
            machine,
        )
        .await
        .map_err(|error| match progress.damage() {
            Some(what) => damaged(what),
            None => failed(error.to_string()),
        })?;
        free_log_space(&raft, &log, &progress).await;
        let replica = Replica::new(replica::Parts {
            group,
            me: self.node.me,
            raft,
            progress,
            acks,
            store,
            log,
            clocks: Arc::clone(&self.node.clocks),
            sleep: Arc::clone(&self.node.sleep),
            tasks: self.lifecycle.tasks.clone(),
            timers: pace,
            vote_gate: gate,
            copy_pace: Arc::clone(&self.copy_pace),
            departed_at: departure.map_or(0, |departure| departure.index),
        });
        self.start(replica, watch);
        Ok(())
    }

    fn start(self: &Arc<Self>, replica: Arc<Replica>, watch: impl FnOnce(Arc<Replica>)) {
        let group = replica.parts.group;
        let (raft, time) = (replica.parts.raft.clone(), Arc::clone(&replica.time));
        let format = Arc::clone(&self.node.format);
        let traced = Arc::clone(&replica.parts.progress.traced);
        let kind = match group {
            GroupId::Meta => {
                let proposer = Proposer::new();
                let runner = proposer.clone();
                self.lifecycle
                    .tasks
                    .spawn(async move { runner.run(raft, time, format, traced).await });
                let replica = Arc::clone(&replica);
                OpenReplicaKind::Meta(Arc::new(MetaReplica { replica, proposer }))
            }
            GroupId::Shard(..) | GroupId::Records(_) => {
                let proposer = Proposer::new();
                let runner = proposer.clone();
                self.lifecycle
                    .tasks
                    .spawn(async move { runner.run(raft, time, format, traced).await });
                OpenReplicaKind::Shard(Arc::new(ShardReplica {
                    replica: Arc::clone(&replica),
                    proposer,
                    reads: Arc::clone(self.links.reads()),
                    space: Arc::clone(&self.disks.space),
                }))
            }
        };
        watch(Arc::clone(&replica));
        if let Some(until) = replica.parts.vote_gate.until() {
            let (this, replica) = (Arc::clone(self), Arc::clone(&replica));
            self.lifecycle.tasks.spawn(async move {
                sleep_until(until).await;
                while replica.is_returning() {
                    if replica.is_closed() || !this.lifecycle.pause(RETURN_CHECK_INTERVAL).await {
                        return;
                    }
                }
                if !this.replicas.is_draining() {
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
        opened.replica.set_listed(self.is_listed(group));
        self.replicas.insert(group, opened);
    }

    /// Whether the cluster map has a replica of the group on this node. Every node has the meta group and its region's
    /// directory, and a group that is not on record yet is on all first nodes.
    pub(super) fn is_listed(&self, group: GroupId) -> bool {
        let map = self.cluster.map();
        group == GroupId::Meta
            || group.is_directory()
            || (group.is_records() && map.keeps_records(group, self.node.me))
            || map.replicas.get(&group).map_or_else(
                || !map.is_dropped(group),
                |nodes| nodes.contains(&self.node.me),
            )
    }

    /// Takes replicas into service, or out of it, as the cluster map says.
    pub(super) fn update_listed(&self) {
        for opened in self.replicas.open_replicas() {
            let group = opened.replica.parts.group;
            let listed = self.is_listed(group);
            if opened.replica.set_listed(listed) && !listed {
                // Watchers must continue on other nodes.
                self.service.snapshot_installed(group);
            }
        }
    }

    /// Stops a replica. Its log and state stay. Returns whether it has stopped: then nothing writes to its store any
    /// more, so another state can be installed there.
    pub(super) async fn close(&self, group: GroupId) -> bool {
        let Some(opened) = self.replicas.remove(group) else {
            return true;
        };
        opened.replica.close();
        match &opened.kind {
            OpenReplicaKind::Meta(meta) => meta.proposer.close(),
            OpenReplicaKind::Shard(shard) => shard.proposer.close(),
        }
        let began = Instant::now();
        // In a task of its own: if this future were dropped while openraft waits for its core to end, other callers
        // that wait for that would panic.
        let raft = opened.replica.parts.raft.clone();
        let stopping = self
            .lifecycle
            .tasks
            .spawn(async move { raft.shutdown().await });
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
