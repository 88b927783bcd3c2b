//! Replicas that this node stored under an earlier id. They stay on its disk after a rebuild, until the cluster holds
//! everything in them without that id.
//!
//! A rebuilt node has a new id and starts with empty groups. Its old replicas may hold the only copy of some data: the
//! other replicas may be damaged too, or may be lost before the new ones have caught up. So the old replicas stay on
//! the disk, closed. Each is deleted as soon as one of these holds:
//!
//! - The group's new replica on this node has applied everything that the old one had, and a committed membership
//!   without the old id. Then a majority of the present voters holds both.
//! - The disk is short of space, or the group has no replica on this node any more, and a majority of the group's
//!   voters answer that they hold everything that the old replica had. The old id does not count.
//!
//! If the state of an old replica cannot be read, it is unknown what it had. Then the membership is enough for the
//! first rule: the group has committed it after everything that the old replica acknowledged as a voter. The second
//! rule then needs that the group is on other nodes, and that the cluster has removed the old id.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use model::id::{GroupId, NodeId};
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use storage::error::TabletError;
use storage::state::StateEngine;
use tokio::time::{Instant, timeout};

use super::cluster_view::ClusterView;
use super::core_parts::Core;
use super::disks::Disks;
use super::lifecycle::Lifecycle;
use super::links::Links;
use super::local_node::LocalNode;
use super::replicas::Replicas;
use crate::blocking::blocking;
use crate::fetch::{self, FetchRequest};
use crate::kinds;
use crate::replica::Replica;
use crate::transport::StreamOpen;

/// Between two checks whether an old replica can be deleted.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Between two queries of a group's voters. For each answer, a voter may have to read all of its state.
const QUERY_INTERVAL: Duration = Duration::from_secs(5);
/// How long it may take to reach a voter.
const REACH_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a voter may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_mins(5);

/// The groups in a folder; `None` until it has been listed.
type Listed = Option<BTreeSet<GroupId>>;

/// What this node retains of its earlier ids.
#[derive(Debug, Default)]
pub(super) struct RetainedData {
    /// The groups of which there is an old replica, by earlier id and folder: one id may have left several folders.
    replicas: Mutex<BTreeMap<(NodeId, PathBuf), Listed>>,
    /// Folders with old logs.
    logs: Mutex<BTreeSet<PathBuf>>,
}

impl RetainedData {
    /// Whether something of this group may be left: an old replica, or a log, which may have entries of any group.
    pub(crate) fn may_have(&self, group: GroupId) -> bool {
        let replicas = self.replicas.lock();
        let is_in = |groups: &Listed| groups.as_ref().is_none_or(|groups| groups.contains(&group));
        let has_replica = replicas.values().any(is_in);
        has_replica || !self.logs.lock().is_empty()
    }

    /// Whether there are old replicas of this earlier id.
    pub(super) fn has_replicas_of(&self, node: NodeId) -> bool {
        let replicas = self.replicas.lock();
        let mut of_node = replicas.iter().filter(|((old, _), _)| *old == node);
        of_node.any(|(_, groups)| groups.as_ref().is_none_or(|groups| !groups.is_empty()))
    }

    pub(super) fn add_log(&self, folder: PathBuf) {
        self.logs.lock().insert(folder);
    }

    pub(super) fn remove_log(&self, folder: &Path) {
        self.logs.lock().remove(folder);
    }
}

/// The replicas that this node stored under one earlier id.
pub(crate) struct RetainedReplicas {
    /// That id.
    pub(crate) node: NodeId,
    /// The engine that reads their state.
    pub(crate) state: StateEngine,
    /// The folder of that state.
    pub(crate) folder: PathBuf,
}

/// What a retained replica had applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AppliedState {
    /// All entries up to this index.
    UpTo(u64),
    /// Its state cannot be read.
    Unreadable,
}

/// Keeps the replicas of earlier ids until they can be deleted.
pub(super) struct Retainer {
    node: Arc<LocalNode>,
    lifecycle: Arc<Lifecycle>,
    cluster: Arc<ClusterView>,
    disks: Arc<Disks>,
    links: Arc<Links>,
    replicas: Arc<Replicas>,
    pub(super) data: RetainedData,
}

impl Retainer {
    pub(super) fn new(core: &Core) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            lifecycle: Arc::clone(&core.lifecycle),
            cluster: Arc::clone(&core.cluster),
            disks: Arc::clone(&core.disks),
            links: Arc::clone(&core.links),
            replicas: Arc::clone(&core.replicas),
            data: RetainedData::default(),
        })
    }

    /// Lists the old replicas before it returns, so that [`RetainedData::may_have`] knows them. Then deletes them in
    /// the background, as described above.
    pub(super) async fn begin(self: &Arc<Self>, retained: RetainedReplicas) {
        let mut cleanup = Cleanup {
            retainer: Arc::clone(self),
            retained: Arc::new(retained),
            held: BTreeMap::new(),
            asked: BTreeMap::new(),
        };
        let finished = cleanup
            .with(|it| it.state.finish_removals(&it.folder))
            .await;
        if let Err(error) = finished {
            tracing::warn!(error, "a part of a deleted replica is still on the disk");
        }
        let groups = cleanup.groups().await.map(|groups| groups.len());
        tracing::info!(old = %cleanup.retained.node, groups, "replicas of this node's earlier id are retained");
        self.lifecycle
            .tasks
            .spawn(async move { cleanup.run().await });
    }
}

/// Deletes the replicas of one earlier id as soon as the cluster holds them.
struct Cleanup {
    retainer: Arc<Retainer>,
    retained: Arc<RetainedReplicas>,
    held: BTreeMap<GroupId, AppliedState>,
    /// When the voters were asked last.
    asked: BTreeMap<GroupId, Instant>,
}

impl Cleanup {
    async fn run(&mut self) {
        loop {
            let groups = self.groups().await;
            if groups.as_ref().is_some_and(BTreeSet::is_empty) {
                return;
            }
            for group in groups.into_iter().flatten() {
                if self.retainer.lifecycle.stop.is_cancelled() {
                    return;
                }
                if self.can_delete(group).await {
                    self.delete(group).await;
                }
            }
            if !self.retainer.lifecycle.pause(CHECK_INTERVAL).await {
                return;
            }
        }
    }

    /// The groups whose old replicas are left. If the folder cannot be listed, those that were there before, if that is
    /// known.
    async fn groups(&self) -> Option<BTreeSet<GroupId>> {
        let listed = self.with(|it| it.state.groups(&it.folder)).await;
        let key = (self.retained.node, self.retained.folder.clone());
        let mut known = self.retainer.data.replicas.lock();
        let groups = known.entry(key).or_default();
        match listed {
            Ok(raw) => *groups = Some(raw.into_iter().filter_map(GroupId::from_raw).collect()),
            Err(error) => tracing::warn!(error, "retained replicas cannot be listed"),
        }
        groups.clone()
    }

    async fn can_delete(&mut self, group: GroupId) -> bool {
        let Some(held) = self.held(group).await else {
            return false;
        };
        let opened = self.retainer.replicas.open_replica(group);
        if let Some(opened) = &opened
            && has_replaced(&opened.replica, self.retained.node, held)
        {
            return true;
        }
        // A query is expensive for the voters, so it is sent in these cases only.
        let is_elsewhere = opened.is_none() && self.is_elsewhere(group);
        let is_asked_for = is_elsewhere || self.retainer.disks.space.is_short();
        let index = match held {
            AppliedState::UpTo(index) => index,
            AppliedState::Unreadable
                if is_elsewhere && self.retainer.cluster.is_removed(self.retained.node) =>
            {
                0
            }
            AppliedState::Unreadable => return false,
        };
        let last = self.asked.get(&group);
        if !is_asked_for || last.is_some_and(|last| last.elapsed() < QUERY_INTERVAL) {
            return false;
        }
        let holds = self.majority_holds(group, index).await;
        self.asked.insert(group, Instant::now());
        holds
    }

    /// Whether the cluster map has the group on other nodes only.
    fn is_elsewhere(&self, group: GroupId) -> bool {
        let map = self.retainer.cluster.map();
        let nodes = map.replicas.get(&group);
        map.is_dropped(group)
            || nodes.is_some_and(|nodes| {
                !nodes.contains(&self.retainer.node.me) && !nodes.contains(&self.retained.node)
            })
    }

    /// What the old replica had applied; `None` while its state cannot be opened.
    async fn held(&mut self, group: GroupId) -> Option<AppliedState> {
        if let Some(held) = self.held.get(&group) {
            return Some(*held);
        }
        let read = self
            .with(move |it| match it.state.open(&it.folder, group.to_raw()) {
                Ok(store) => {
                    let last = fetch::last_index(store.current().applied());
                    Ok(AppliedState::UpTo(last.unwrap_or(0)))
                }
                Err(error) if error.is_damage() => Ok(AppliedState::Unreadable),
                Err(error) => Err(error),
            })
            .await;
        match read {
            Ok(held) => {
                tracing::debug!(%group, ?held, "a replica of an earlier id");
                self.held.insert(group, held);
                Some(held)
            }
            Err(error) => {
                tracing::warn!(%group, error, "a retained replica cannot be opened now");
                None
            }
        }
    }

    /// Whether a majority of the group's voters answer that they hold all entries up to `index`. The old id does not
    /// count.
    async fn majority_holds(&self, group: GroupId, index: u64) -> bool {
        let opened = self.retainer.replicas.open_replica(group);
        let mut voters = opened.map_or_else(Vec::new, |opened| opened.replica.voters());
        if voters.is_empty() {
            let map = self.retainer.cluster.map();
            voters = map.replicas.get(&group).cloned().unwrap_or_default();
        }
        let majority = voters.len() / 2 + 1;
        let mut holding = 0;
        for voter in voters {
            if voter != self.retained.node && self.holds(voter, group, index).await {
                holding += 1;
            }
        }
        holding >= majority
    }

    async fn holds(&self, voter: NodeId, group: GroupId, index: u64) -> bool {
        let retainer = &self.retainer;
        if voter == retainer.node.me {
            let opened = retainer.replicas.open_replica(group);
            return opened.is_some_and(|opened| opened.replica.has_applied(index));
        }
        let ask = FetchRequest {
            at_least: index,
            force_new: false,
        };
        let open = StreamOpen {
            kind: kinds::FETCH,
            group,
            header: ask.encode(),
        };
        let answer = async {
            let peer = retainer.links.transport().peer(voter);
            let stream = timeout(REACH_TIMEOUT, peer.open_stream(open)).await;
            let stream = stream.map_err(io::Error::other)?;
            fetch::is_available(ask, stream.map_err(io::Error::other)?).await
        };
        let answer = tokio::select! {
            biased;
            () = retainer.lifecycle.stop.cancelled() => return false,
            answer = timeout(ANSWER_TIMEOUT, answer) => answer,
        };
        match answer {
            Ok(Ok(holds)) => holds,
            Ok(Err(error)) => {
                tracing::debug!(%voter, %group, %error, "a voter does not confirm what it holds");
                false
            }
            Err(_late) => false,
        }
    }

    async fn delete(&mut self, group: GroupId) {
        let removed = self.with(move |it| {
            let raw = group.to_raw();
            // A state that a repair has quarantined belongs to the same replica.
            it.state.remove_quarantined(&it.folder, raw)?;
            it.state.remove_group(&it.folder, raw)
        });
        match removed.await {
            Ok(()) => {
                self.held.remove(&group);
                tracing::info!(%group, old = %self.retained.node, "the old replica is deleted: the cluster holds all of it");
            }
            Err(error) => tracing::warn!(%group, error, "an old replica cannot be deleted"),
        }
    }

    /// Runs `work` on the old replicas, on a blocking thread.
    async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&RetainedReplicas) -> Result<T, TabletError> + Send + 'static,
    ) -> Result<T, String> {
        let retained = Arc::clone(&self.retained);
        match blocking(move || work(&retained)).await {
            Ok(done) => done.map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        }
    }
}

/// Whether a replica has applied a committed membership without a node.
pub(super) fn has_membership_without(replica: &Replica, node: NodeId) -> bool {
    has_replaced(replica, node, AppliedState::UpTo(0))
}

/// Whether a replica has applied everything that the old one had, and a committed membership without the old id. A
/// majority of the voters holds each entry that they commit.
fn has_replaced(replica: &Replica, old: NodeId, held: AppliedState) -> bool {
    let metrics = replica.parts.raft.metrics();
    let metrics = metrics.borrow_watched();
    let committed = &metrics.committed_membership_config;
    let mut voters = committed.voter_ids().peekable();
    let index = match held {
        AppliedState::UpTo(index) => index,
        AppliedState::Unreadable => 0,
    };
    let since = committed.log_id().as_ref().map_or(u64::MAX, |id| id.index);
    voters.peek().is_some()
        && voters.all(|voter| voter != old.0)
        && replica.has_applied(index.max(since))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::shard;

    #[test]
    fn a_group_counts_as_retained_until_the_folder_has_been_listed() {
        let retained = RetainedData::default();
        let list = |groups| {
            retained
                .replicas
                .lock()
                .insert((NodeId(3), PathBuf::new()), groups)
        };
        assert!(!retained.may_have(shard(0)));
        list(None);
        assert!(retained.may_have(shard(0)));
        list(Some(BTreeSet::from([shard(1)])));
        assert!(!retained.may_have(shard(0)) && retained.may_have(shard(1)));
    }
}
