//! Rewrites this node's state when its operator asks for it, so that overwritten and deleted data takes no space on the
//! disk.
//!
//! Compacts one replica after another. Requests continue, a little slower. The content stays the same, so Raft is not
//! involved. A replica is skipped if it is damaged, because it is rebuilt anyway.
//!
//! If the disk has no space for a second copy of a replica above the reserve, an operator's pass first frees the log, and
//! then works in steps that use the reserve. A replica is skipped if even one step does not fit. The log and each replica may
//! need the space that the others free, so a pass returns to what it has skipped until that brings no progress.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use model::id::GroupId;
use model::time::UnixMillis;
use parking_lot::Mutex;
use storage::state::TabletStore;
use tokio::sync::Notify;

use super::core_parts::Core;
use super::disks::Disks;
use super::lifecycle::Lifecycle;
use super::local_node::LocalNode;
use super::purge_erased::ErasurePurger;
use super::replicas::Replicas;
use crate::blocking::blocking;
use crate::space;

/// The pause before skipped work is tried again. After a write to a full disk, RocksDB checks for space every 5 seconds, and
/// refuses flushes until then.
const RETRY_PAUSE: Duration = Duration::from_secs(6);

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

/// Whether a compaction may take the disk below its reserve, where this node gives up its leaderships.
#[derive(Clone, Copy)]
pub(super) enum Reserve {
    Use,
    Keep,
}

/// What a pass frees space in.
#[derive(Clone, Copy)]
enum Part {
    Log,
    Replica(GroupId),
}

impl fmt::Display for Part {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Log => formatter.write_str("log"),
            Self::Replica(group) => group.fmt(formatter),
        }
    }
}

/// The compaction of a node.
pub(super) struct Compactor {
    node: Arc<LocalNode>,
    lifecycle: Arc<Lifecycle>,
    disks: Arc<Disks>,
    replicas: Arc<Replicas>,
    purger: Arc<ErasurePurger>,
    asked: Notify,
    report: Mutex<CompactReport>,
}

impl Compactor {
    pub(super) fn new(core: &Core, purger: &Arc<ErasurePurger>) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            lifecycle: Arc::clone(&core.lifecycle),
            disks: Arc::clone(&core.disks),
            replicas: Arc::clone(&core.replicas),
            purger: Arc::clone(purger),
            asked: Notify::default(),
            report: Mutex::default(),
        })
    }

    /// Requests a pass. If one is in progress, another one follows it.
    pub(super) fn ask(&self) {
        self.asked.notify_one();
    }

    pub(super) fn report(&self) -> CompactReport {
        self.report.lock().clone()
    }

    /// Compacts when it is asked to, for as long as the host runs.
    pub(super) async fn run(self: Arc<Self>) {
        loop {
            tokio::select! {
                biased;
                () = self.lifecycle.stop.cancelled() => return,
                () = self.asked.notified() => {}
            }
            self.report.lock().running = true;
            let ended = self.pass().await;
            if self.lifecycle.stop.is_cancelled() {
                return;
            }
            tracing::info!(
                before = ended.bytes_before,
                after = ended.bytes_after,
                skipped = ended.skipped.len(),
                "a compaction has ended"
            );
            let mut report = self.report.lock();
            let passes = report.passes + 1;
            *report = CompactReport { passes, ..ended };
        }
    }

    async fn pass(&self) -> CompactReport {
        let log = self.disks.space.is_short().then_some(Part::Log);
        let groups = self.replicas.open_groups().into_iter().map(Part::Replica);
        let mut due: Vec<Part> = log.into_iter().chain(groups).collect();
        let mut report = CompactReport::default();
        let mut skipped_before = usize::MAX;
        loop {
            let skipped = self.round(&due, &mut report).await;
            let is_worth_another = !skipped.is_empty() && skipped.len() < skipped_before;
            if !is_worth_another || !self.lifecycle.pause(RETRY_PAUSE).await {
                break;
            }
            skipped_before = skipped.len();
            due = skipped;
        }
        report.last = Some(self.node.clocks.wall());
        report
    }

    /// Tries each part once. Returns those that it has skipped, which the report then names.
    async fn round(&self, parts: &[Part], report: &mut CompactReport) -> Vec<Part> {
        let mut skipped = Vec::new();
        report.skipped.clear();
        for part in parts {
            if self.lifecycle.stop.is_cancelled() {
                break;
            }
            match self.free(*part).await {
                Ok((before, after)) => {
                    report.bytes_before += before;
                    report.bytes_after += after;
                }
                Err(why) => {
                    tracing::warn!(%part, why, "a compaction has skipped a part");
                    report.skipped.push((part.to_string(), why));
                    skipped.push(*part);
                }
            }
        }
        skipped
    }

    /// As [`Self::compact_replica`]. The log and a replica that has left have no state to count.
    async fn free(&self, part: Part) -> Result<(u64, u64), String> {
        let Part::Replica(group) = part else {
            self.flush_all().await?;
            self.purger.retire_log_segments().await?;
            return Ok((0, 0));
        };
        let Some(opened) = self.replicas.open_replica(group) else {
            return Ok((0, 0));
        };
        let store = opened.replica.parts.store.clone();
        self.compact_replica(store, Reserve::Use).await
    }

    /// Fails if a replica cannot be flushed. It then cannot release its entries, and waiting for the log is futile.
    async fn flush_all(&self) -> Result<(), String> {
        for opened in self.replicas.replicas_in_turn() {
            let group = opened.replica.parts.group;
            let store = opened.replica.parts.store.clone();
            let flushed = blocking(move || store.current().flush()).await;
            let flushed = flushed.map_err(|error| error.to_string())?;
            flushed.map_err(|error| format!("{group}: {error}"))?;
        }
        Ok(())
    }

    /// Returns the state's size in bytes before and after, or the reason why the replica was skipped.
    pub(super) async fn compact_replica(
        &self,
        store: TabletStore,
        reserve: Reserve,
    ) -> Result<(u64, u64), String> {
        let (stop, folder) = (self.lifecycle.stop.clone(), self.disks.folder.clone());
        let work = blocking(move || {
            let bytes = || store.current().stats().disk_bytes;
            let tablet = store.current();
            if tablet.damaged_reads() > 0 {
                return Err("its state is damaged, and will be rebuilt".to_owned());
            }
            tablet.flush().map_err(|error| error.to_string())?;
            drop(tablet);
            let before = bytes();
            let proceed = || !stop.is_cancelled();
            let spare = space::free_above_reserve(&folder).filter(|spare| *spare < before);
            let compacted = match (spare, reserve) {
                (None, _) => store.compact(&proceed),
                (Some(_), Reserve::Use) => {
                    store.compact_in_steps(&|| space::room_for_compaction(&folder), &proceed)
                }
                (Some(spare), Reserve::Keep) => {
                    return Err(format!(
                        "a compaction needs {before} free bytes above the disk's reserve, and there are {spare}"
                    ));
                }
            };
            match compacted {
                Ok(true) => Ok((before, bytes())),
                Ok(false) => Err("the node stops".to_owned()),
                Err(error) => Err(error.to_string()),
            }
        });
        work.await.map_err(|error| error.to_string())?
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::{Cluster, shard};

    /// Compacts a node on which one of the replicas finds the disk full, once or always.
    async fn skipped_on_a_full_disk(is_freed: bool) -> Vec<String> {
        let mut cluster = Cluster::started(50, 3, 2).await;
        let (node, group) = (cluster.running()[0], shard(0));
        cluster.write(group, 0, b"kept").await;
        let replicas = &cluster.host(node).parts.core.replicas;
        let opened = replicas.open_replica(group).unwrap();
        // The compaction of a replica with a snapshot needs space for a new one.
        let checkpoint = opened.replica.parts.store.checkpoint();
        checkpoint.unwrap().seal().unwrap();
        drop(opened);

        let disk = cluster.state_disk(node).clone();
        disk.set_full(true);
        cluster.host(node).compact();
        let is_refused = |_: &Cluster| disk.full_errors() > 0;
        cluster.until("the disk is found full", is_refused).await;
        disk.set_full(!is_freed);
        let has_ended = |cluster: &Cluster| cluster.host(node).compact_report().passes == 1;
        cluster.until("the pass ends", has_ended).await;

        let skipped = cluster.host(node).compact_report().skipped;
        disk.set_full(false);
        cluster.stop_all().await;
        skipped.into_iter().map(|(part, _)| part).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_pass_returns_to_a_replica_that_had_no_space() {
        assert_eq!(skipped_on_a_full_disk(true).await, [""; 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_pass_ends_and_names_a_replica_that_never_gets_space() {
        assert_eq!(skipped_on_a_full_disk(false).await, [shard(0).to_string()]);
    }
}
