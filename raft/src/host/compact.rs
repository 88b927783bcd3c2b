//! Rewrites this node's state when its operator asks for it, so that overwritten and deleted data takes no space on the
//! disk.
//!
//! Compacts one replica after another. Requests continue, a little slower. The content stays the same, so Raft is not
//! involved. A replica is skipped if it is damaged, because it is rebuilt anyway, or if the disk has no space for a
//! second copy of it above the reserve: below the reserve, this node would give up its leaderships.

use std::sync::Arc;

use crate::blocking::blocking;
use model::time::UnixMillis;
use parking_lot::Mutex;
use storage::state::TabletStore;
use tokio::sync::Notify;

use super::inner::Inner;
use super::{Host, space};

/// Progress and results of compactions since the node started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CompactReport {
    /// Whether a pass is in progress.
    pub running: bool,
    /// Passes ended.
    pub passes: u64,
    /// The size in bytes of all states that the last pass has compacted, before it. Snapshots and logs do not count.
    pub bytes_before: u64,
    /// The same after it.
    pub bytes_after: u64,
    /// The groups that it skipped, each with the reason.
    pub skipped: Vec<(String, String)>,
    /// When it ended.
    pub last: Option<UnixMillis>,
}

impl Host {
    /// Starts a compaction of all state.
    pub fn compact(&self) {
        self.inner.compact.ask();
    }

    /// Progress and results of compactions since the node started.
    #[must_use]
    pub fn compact_report(&self) -> CompactReport {
        self.inner.compact.report()
    }
}

/// The compaction of a node.
#[derive(Debug, Default)]
pub(crate) struct Compactor {
    asked: Notify,
    report: Mutex<CompactReport>,
}

impl Compactor {
    /// Requests a pass. If one is in progress, another one follows it.
    fn ask(&self) {
        self.asked.notify_one();
    }

    fn report(&self) -> CompactReport {
        self.report.lock().clone()
    }
}

/// Compacts when it is asked to, for as long as the host runs.
pub(crate) async fn run(inner: Arc<Inner>) {
    loop {
        tokio::select! {
            biased;
            () = inner.stop.cancelled() => return,
            () = inner.compact.asked.notified() => {}
        }
        inner.compact.report.lock().running = true;
        let ended = pass(&inner).await;
        if inner.stop.is_cancelled() {
            return;
        }
        tracing::info!(
            before = ended.bytes_before,
            after = ended.bytes_after,
            skipped = ended.skipped.len(),
            "a compaction has ended"
        );
        let mut report = inner.compact.report.lock();
        let passes = report.passes + 1;
        *report = CompactReport { passes, ..ended };
    }
}

async fn pass(inner: &Arc<Inner>) -> CompactReport {
    let mut report = CompactReport::default();
    for opened in inner.replicas_in_turn() {
        let group = opened.replica.parts.group;
        let store = opened.replica.parts.store.clone();
        if inner.stop.is_cancelled() {
            break;
        }
        match compact_replica(inner, store).await {
            Ok((before, after)) => {
                report.bytes_before += before;
                report.bytes_after += after;
            }
            Err(why) => {
                tracing::warn!(%group, why, "a replica was not compacted");
                report.skipped.push((group.to_string(), why));
            }
        }
    }
    report.last = Some(inner.clocks.wall());
    report
}

/// Returns the state's size in bytes before and after, or the reason why the replica was skipped.
async fn compact_replica(inner: &Arc<Inner>, store: TabletStore) -> Result<(u64, u64), String> {
    let (stop, folder) = (inner.stop.clone(), inner.folder.clone());
    let work = blocking(move || {
        let bytes = || store.current().stats().disk_bytes;
        let tablet = store.current();
        if tablet.damaged_reads() > 0 {
            return Err("its state is damaged, and will be rebuilt".to_owned());
        }
        tablet.flush().map_err(|error| error.to_string())?;
        drop(tablet);
        let before = bytes();
        if let Some(spare) = space::free_above_reserve(&folder).filter(|spare| *spare < before) {
            return Err(format!(
                "a compaction needs {before} free bytes above the disk's reserve, and there are {spare}"
            ));
        }
        match store.compact(&|| !stop.is_cancelled()) {
            Ok(true) => Ok((before, bytes())),
            Ok(false) => Err("the node stops".to_owned()),
            Err(error) => Err(error.to_string()),
        }
    });
    work.await.map_err(|error| error.to_string())?
}
