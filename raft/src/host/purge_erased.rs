//! Removes erased keys from this node's disk.
//!
//! An erasure removes a wrapped key from a group's state. The key's bytes are still in tables that RocksDB has not
//! rewritten, in snapshots, and in the log, whose files all groups share. So a pass rewrites the tables that have keys,
//! takes new snapshots, purges all groups' entries from the log's present files, and deletes these files. Then it saves
//! up to which erasure that is done. This is saved on the same disk, so an old image of the disk says what holds for
//! that image.
//!
//! The log's files may also have entries of a replica that was deleted here. A pass removes them when an erasure in
//! that group asks for it.
//!
//! Guarantee: if an erasure counts as done ([`purged_erasures`]), no file of this node has the erased key. If a reader
//! or a snapshot transfer still uses an older state, the pass does not count, and another one follows. After a pass,
//! the node rests [`REST_FACTOR`] times as long as the pass took, so that later erasures share the next one.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use model::id::GroupId;
use model::shard::ShardHead;
use parking_lot::Mutex;
use storage::log::LogEngine;
use tokio::time::Instant;

use super::inner::{Inner, OpenReplica, OpenReplicaKind};
use super::{departure, maintenance, quarantine};
use crate::blocking::blocking;
use crate::group::view_of;
use crate::metrics;
use crate::node_files::PurgedErasures;

/// Between two checks whether something was erased.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How many times as long as a pass a node rests after it.
const REST_FACTOR: u32 = 4;
/// How long it may take until no group has entries in the log's old files.
const LOG_TIMEOUT: Duration = Duration::from_mins(2);
/// Between two checks of these files.
const LOG_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Up to which erasure the erased keys are removed from the disk, for each group.
#[derive(Debug, Default)]
pub(crate) struct ErasurePurger {
    known: Mutex<BTreeMap<GroupId, PurgedErasures>>,
    /// Held while `known` is read from the disk, or changed and saved.
    saving: tokio::sync::Mutex<()>,
}

/// Up to which of a group's erasures the erased keys are removed from this disk; `None` if the disk has nothing of the
/// group.
pub(crate) fn purged_erasures(inner: &Inner, group: GroupId) -> Option<u64> {
    if inner.retained_data.may_have(group) {
        return Some(0);
    }
    let Some(opened) = inner.open_replica(group) else {
        // A replica that is being rebuilt, or is not opened any more, still has files.
        let there = inner.state.groups(&inner.folder).unwrap_or_default();
        let is_there = there.contains(&group.to_raw()) || inner.departures.request_purge(group);
        return is_there.then_some(0);
    };
    if !opened.replica.is_in_service() || quarantine::may_exist(inner, group) {
        return Some(0);
    }
    Some(purged_up_to(inner, &opened))
}

/// Forgets what was removed of a group's replica, because that is deleted: the next one has other files.
pub(super) async fn forget(inner: &Inner, group: GroupId) -> io::Result<()> {
    save(inner, |known| known.retain(|it, _| *it != group)).await
}

/// Changes what is known to be removed, and saves it.
async fn save(
    inner: &Inner,
    change: impl FnOnce(&mut BTreeMap<GroupId, PurgedErasures>),
) -> io::Result<()> {
    let _one_at_a_time = inner.erasure_purger.saving.lock().await;
    let all = {
        let mut known = inner.erasure_purger.known.lock();
        change(&mut known);
        known
            .iter()
            .map(|(group, it)| (group.to_raw(), *it))
            .collect()
    };
    let files = Arc::clone(&inner.node_files);
    let saved = blocking(move || files.save_purged_erasures(&all)).await;
    saved.map_err(io::Error::other)?
}

/// Like [`purged_erasures`], for an open replica. Zero if its tablet was replaced since, because the new one may have
/// erased keys again.
fn purged_up_to(inner: &Inner, opened: &OpenReplica) -> u64 {
    let known = inner.erasure_purger.known.lock();
    let known = known.get(&opened.replica.parts.group);
    let same = known.filter(|known| known.tablet == opened.replica.parts.store.tablet_number());
    same.map_or(0, |known| known.erasures)
}

/// The number of a group's erasures, as far as they are applied here.
fn erasures(opened: &OpenReplica) -> u64 {
    let OpenReplicaKind::Shard(_) = &opened.kind else {
        return 0;
    };
    let view = view_of(&opened.replica).ok();
    // A replica that is closed or damaged is rebuilt first.
    let head = view.and_then(|view| ShardHead::load(&view).ok());
    head.map_or(0, |head| head.erasures)
}

/// Removes erased keys for as long as the host runs.
pub(crate) async fn run(inner: Arc<Inner>) {
    load(&inner).await;
    let (passes, waits) = metrics::erasures();
    let mut rest = CHECK_INTERVAL;
    while inner.pause(rest).await {
        rest = CHECK_INTERVAL;
        let mut due = inner.open_replicas();
        due.retain(|opened| erasures(opened) > purged_up_to(&inner, opened));
        let is_idle = due.is_empty() && !inner.departures.is_purge_requested();
        waits.set(if is_idle { 0.0 } else { 1.0 });
        if is_idle {
            continue;
        }
        let began = Instant::now();
        match pass(&inner, &due).await {
            Ok(()) => {
                passes.increment(1);
                tracing::info!(groups = due.len(), took = ?began.elapsed(), "erased keys were removed from the disk");
            }
            Err(why) => tracing::info!(why, "erased keys are still on the disk"),
        }
        rest = (began.elapsed() * REST_FACTOR).max(CHECK_INTERVAL);
    }
}

async fn load(inner: &Arc<Inner>) {
    let _one_at_a_time = inner.erasure_purger.saving.lock().await;
    let files = Arc::clone(&inner.node_files);
    match blocking(move || files.purged_erasures()).await {
        Ok(Ok(known)) => {
            let known = known.into_iter();
            let known = known.filter_map(|(raw, it)| Some((GroupId::from_raw(raw)?, it)));
            *inner.erasure_purger.known.lock() = known.collect();
        }
        // Then all erased keys are removed once more.
        Ok(Err(error)) => {
            tracing::warn!(%error, "the list of removed keys cannot be read: they are removed again");
        }
        Err(error) => tracing::error!(%error, "reading the list of removed keys failed"),
    }
}

async fn pass(inner: &Arc<Inner>, due: &[Arc<OpenReplica>]) -> Result<(), String> {
    let mut reached = BTreeMap::new();
    for opened in due {
        let group = opened.replica.parts.group;
        let store = opened.replica.parts.store.clone();
        let forgotten = PurgedErasures {
            tablet: store.tablet_number(),
            erasures: erasures(opened),
        };
        let stop = inner.stop.clone();
        let work = blocking(move || store.purge_erased(&|| !stop.is_cancelled()));
        match work.await {
            Ok(Ok(true)) => reached.insert(group, forgotten),
            Ok(Ok(false)) => return Err("the node stops".to_owned()),
            Ok(Err(error)) => return Err(format!("{group}: {error}")),
            Err(error) => return Err(error.to_string()),
        };
    }
    let departed = inner.departures.in_log_files();
    retire_log_segments(inner).await?;
    let keep = |known: &mut BTreeMap<_, _>| {
        // A replica that was closed meanwhile may have been deleted.
        let open = due.iter().filter(|opened| !opened.replica.is_closed());
        known.extend(open.filter_map(|opened| reached.remove_entry(&opened.replica.parts.group)));
    };
    // This holds even if it cannot be saved. Then the work is repeated after the next start.
    if let Err(error) = save(inner, keep).await {
        tracing::warn!(%error, "the list of removed keys cannot be saved");
    }
    for (group, departure) in departed {
        let purged = departure::mark_purged(inner, group, departure).await;
        purged.map_err(|error| format!("{group}: {error}"))?;
    }
    Ok(())
}

/// Has all groups purge their entries from the files that the log has now, and waits until these files are deleted.
async fn retire_log_segments(inner: &Arc<Inner>) -> Result<(), String> {
    let stops = || "the node stops".to_owned();
    let with = |act: fn(&LogEngine) -> bool| inner.log.lock().as_ref().map(act);
    let renew = |log: &LogEngine| {
        log.retire_segments();
        true
    };
    with(renew).ok_or_else(stops)?;
    let end = Instant::now() + LOG_TIMEOUT;
    while !with(LogEngine::are_segments_retired).ok_or_else(stops)? {
        if Instant::now() >= end {
            let log = inner.log.lock();
            let groups = log.as_ref().map(|log| log.stats().oldest_groups);
            let groups = groups.unwrap_or_default().into_iter();
            let groups = groups
                .filter_map(GroupId::from_raw)
                .map(|it| it.to_string());
            let groups = groups.collect::<Vec<_>>().join(", ");
            return Err(format!(
                "old entries of the log are still needed by {groups}"
            ));
        }
        for opened in inner.open_replicas() {
            maintenance::snapshot_and_purge(&opened, 0).await;
        }
        // Purges are written with the next entry, and an idle cluster has none.
        with(|log| {
            log.write_purges();
            true
        })
        .ok_or_else(stops)?;
        if !inner.pause(LOG_CHECK_INTERVAL).await {
            return Err(stops());
        }
    }
    Ok(())
}
