//! Deletes a replica that has moved away from this node, and lets a later one return safely.
//!
//! A replica is deleted only if the group's leader *releases* it: a quorum has just confirmed that leader, its
//! committed members do not include this node, and a majority of its voters answer and hold all that is committed. The
//! replica is closed before the leader is asked the last time. So no leader can count on an acknowledgement from it.
//!
//! The node keeps its id, so a later replica of the group must not contradict the deleted one. A [`Departure`] is saved
//! before anything is deleted. The later replica begins with its vote, and neither votes nor campaigns until it reaches
//! its index. Otherwise it could elect a node that has missed the move and still counts this node as a voter.
//!
//! A node that is leaving the cluster deletes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use model::format::Format;
use model::id::GroupId;
use model::meta::NodePhase;
use parking_lot::Mutex;
use storage::state::TabletStore;
use tokio::sync::oneshot;

use super::inner::Inner;
use super::{groups, purge_erased, release};
use crate::blocking::blocking;
use crate::error::Fatal;
use crate::metrics;
use crate::node_files::{Departure, DepartureStage};
use crate::replica::Replica;
use crate::shard::EventSink as _;

/// Between two checks whether a replica has moved away.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The replicas that have left this node, or are leaving it.
#[derive(Debug)]
pub(crate) struct Departures {
    /// As saved on the disk.
    saved: Mutex<BTreeMap<GroupId, Departure>>,
    /// Held while the file is changed.
    saving: tokio::sync::Mutex<()>,
    /// Groups whose replicas are closed for a departure, or are partly deleted.
    under_way: Mutex<BTreeSet<GroupId>>,
    /// Deleted replicas whose old entries an erasure waits for.
    to_purge: Mutex<BTreeSet<GroupId>>,
}

impl Departures {
    pub(super) fn new(saved: BTreeMap<GroupId, Departure>) -> Self {
        let deleting = saved
            .iter()
            .filter(|(_, it)| it.stage == DepartureStage::Deleting);
        Self {
            under_way: Mutex::new(deleting.map(|(group, _)| *group).collect()),
            saved: Mutex::new(saved),
            saving: tokio::sync::Mutex::new(()),
            to_purge: Mutex::default(),
        }
    }

    /// A group's last departure.
    pub(super) fn of(&self, group: GroupId) -> Option<Departure> {
        self.saved.lock().get(&group).copied()
    }

    pub(super) fn all(&self) -> BTreeMap<GroupId, Departure> {
        self.saved.lock().clone()
    }

    /// Whether a group's replica is being deleted. Then nothing else may open it.
    pub(super) fn is_under_way(&self, group: GroupId) -> bool {
        self.under_way.lock().contains(&group)
    }

    /// Lets the group's replica be opened again.
    pub(super) fn cancel(&self, group: GroupId) {
        self.under_way.lock().remove(&group);
    }

    /// The deleted replicas of which the log's files may still have entries.
    pub(super) fn in_log_files(&self) -> BTreeMap<GroupId, Departure> {
        let mut all = self.all();
        all.retain(|_, departure| departure.stage == DepartureStage::Deleted);
        all
    }

    /// Asks for the removal of a deleted replica's old entries. Returns whether anything of it may be on the disk.
    pub(super) fn request_purge(&self, group: GroupId) -> bool {
        let stage = self.of(group).map(|departure| departure.stage);
        if stage == Some(DepartureStage::Deleted) {
            self.to_purge.lock().insert(group);
        }
        stage.is_some_and(|stage| stage != DepartureStage::Purged)
    }

    pub(super) fn is_purge_requested(&self) -> bool {
        let in_log_files = self.in_log_files();
        let mut to_purge = self.to_purge.lock();
        to_purge.retain(|group| in_log_files.contains_key(group));
        !to_purge.is_empty()
    }
}

/// Deletes the replicas that have moved away, for as long as the host runs.
pub(crate) async fn run(inner: Arc<Inner>) {
    open_orphans(&inner).await;
    while inner.pause(CHECK_INTERVAL).await {
        groups::update_listed(&inner);
        for opened in inner.open_replicas() {
            if has_moved_away(&inner, &opened.replica)
                && let Err(error) = depart(&inner, &opened.replica).await
            {
                let (group, reason) = (opened.replica.parts.group, error.to_string());
                inner.fail(Fatal::Group { group, reason });
            }
        }
        for (group, departure) in inner.departures.all() {
            if departure.stage == DepartureStage::Deleting
                && let Err(error) = delete(&inner, group, departure).await
            {
                tracing::warn!(%group, %error, "a replica that has moved away is not deleted yet");
            }
        }
    }
}

/// Whether the cluster map and the group's target both have the group on other nodes only.
fn has_moved_away(inner: &Inner, replica: &Replica) -> bool {
    let group = replica.parts.group;
    !replica.is_in_service()
        && inner.format.applied() >= Format::TARGETS
        && inner
            .phase(inner.me)
            .is_some_and(|phase| phase != NodePhase::Leaving)
        && inner
            .target(group)
            .is_none_or(|target| !target.voters.contains(&inner.me))
}

/// Closes a replica and saves its departure, if its leader releases it. Otherwise it stays open, or is opened again.
async fn depart(inner: &Arc<Inner>, replica: &Replica) -> io::Result<()> {
    let (group, store) = (replica.parts.group, replica.parts.store.clone());
    if release::ask(inner, replica).await.is_none() {
        return Ok(());
    }
    inner.departures.under_way.lock().insert(group);
    // A repair checks the same after it has begun, so at most one of the two goes on.
    if inner.repairs.has(group) || replica.is_closed() {
        inner.departures.cancel(group);
        return Ok(());
    }
    if !groups::close(inner, group).await {
        return Err(io::Error::other("it does not stop, and cannot be deleted"));
    }
    let Some(release) = release::ask(inner, replica).await else {
        return reopen(inner, group, store).await;
    };
    let own = replica.parts.log.vote().map(|vote| (vote.term, vote.node));
    let departure = Departure {
        leadership: release.leadership.max(own.unwrap_or_default()),
        index: release.index,
        stage: DepartureStage::Deleting,
    };
    // After an error, the disk may have the departure all the same. So the replica stays closed, and this is repeated.
    while let Err(error) = save(inner, group, |_| Some(departure)).await {
        tracing::warn!(%group, %error, "the departure of a replica cannot be saved");
        if !inner.pause(CHECK_INTERVAL).await {
            break;
        }
    }
    Ok(())
}

async fn reopen(inner: &Arc<Inner>, group: GroupId, store: TabletStore) -> io::Result<()> {
    if inner.stop.is_cancelled() {
        return Ok(());
    }
    let opened = groups::reopen(inner, group, store).await;
    opened.map_err(|error| io::Error::other(error.to_string()))
}

/// Deletes the log and then the state of a closed replica. It can be repeated after a crash at any point.
async fn delete(inner: &Arc<Inner>, group: GroupId, departure: Departure) -> io::Result<()> {
    let raw = group.to_raw();
    // At once, because a closed replica purges nothing, and its entries would keep the files that all groups share.
    remove_log(inner, raw).await?;
    // A request or a backup may still read it. Its files must be closed before a later replica makes the same ones.
    if inner.stop.is_cancelled() || inner.state.is_in_use(&inner.folder, raw) {
        return Ok(());
    }
    let (engine, folder) = (inner.state.clone(), inner.folder.clone());
    let remove = move || {
        engine.remove_quarantined(&folder, raw)?;
        engine.remove_group(&folder, raw)
    };
    crate::snapshot::blocking(remove).await?;
    purge_erased::forget(inner, group).await?;
    let stage = DepartureStage::Deleted;
    save(inner, group, |_| Some(Departure { stage, ..departure })).await?;
    inner.snapshot_installed(group);
    inner.departures.cancel(group);
    metrics::replica_deleted(group);
    tracing::info!(%group, "a replica that has moved away is deleted");
    Ok(())
}

/// Removes a group's log. Returns when that is durable, or when the host stops.
async fn remove_log(inner: &Inner, raw: u32) -> io::Result<()> {
    let (done, removed) = oneshot::channel();
    match &*inner.log.lock() {
        Some(log) if !groups::is_unused(&log.group(raw)) => {
            log.remove_group(raw, Box::new(move |result| drop(done.send(result))));
        }
        _ => return Ok(()),
    }
    let removed = inner.stop.run_until_cancelled(removed).await;
    removed.map_or(Ok(()), |removed| removed.map_err(io::Error::other)?)
}

/// Opens the replicas that a crash left with a state and without a log, just after they were created. They are then
/// used or deleted like any other.
async fn open_orphans(inner: &Arc<Inner>) {
    let stored = inner.state.groups(&inner.folder).unwrap_or_default();
    for group in stored.into_iter().filter_map(GroupId::from_raw) {
        if !groups::is_listed(inner, group)
            && let Err(error) = groups::open(inner, group).await
        {
            tracing::warn!(%group, %error, "the state of a replica that is not in use cannot be opened");
        }
    }
}

/// Records that the log's files have no entries of this departure's replica any more.
pub(super) async fn mark_purged(
    inner: &Inner,
    group: GroupId,
    departure: Departure,
) -> io::Result<()> {
    let stage = DepartureStage::Purged;
    // The group may have returned and departed again meanwhile.
    let purged = |saved| (saved == Some(departure)).then_some(Departure { stage, ..departure });
    save(inner, group, purged).await
}

/// Saves what `change` makes of a group's departure, unless that is `None`.
async fn save(
    inner: &Inner,
    group: GroupId,
    change: impl FnOnce(Option<Departure>) -> Option<Departure>,
) -> io::Result<()> {
    let _one_at_a_time = inner.departures.saving.lock().await;
    let mut all = inner.departures.all();
    let Some(departure) = change(all.get(&group).copied()) else {
        return Ok(());
    };
    all.insert(group, departure);
    let files = Arc::clone(&inner.node_files);
    let saved = blocking(move || files.save_departures(&all)).await;
    saved.map_err(io::Error::other)??;
    inner.departures.saved.lock().insert(group, departure);
    Ok(())
}

#[cfg(test)]
mod tests;
