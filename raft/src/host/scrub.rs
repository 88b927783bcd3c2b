//! Reads all stored data from the disk, slowly and repeatedly, so that damage is found while other replicas are whole.
//!
//! | what is read | if it is damaged |
//! |---|---|
//! | each replica's state, every value | the replica is rebuilt from another node (`repair/`) |
//! | each replica's newest snapshot, every file | a new snapshot takes its place |
//! | the log's older segments, every batch | `maintenance.rs` takes snapshots and purges until no group needs it |
//!
//! No snapshot is taken of a damaged state, because it would contain the damage. The replica gets a new snapshot when
//! it is rebuilt.
//!
//! A pass reads at a limited rate. One that an operator asks for begins at once and is [`REQUESTED_SPEEDUP`] times as
//! fast. A snapshot whose transfer failed is checked at once, because its files may be damaged. Intact files can
//! still hold a value that was damaged before the snapshot, which only the receiver sees. So after repeated failures, the
//! state is read and a new snapshot is taken.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use metrics::{Counter, Gauge, counter, gauge};
use model::id::GroupId;
use model::time::UnixMillis;
use storage::error::TabletError;
use storage::log::{LogCursor, LogEngine};
use storage::snapshot::Snapshot;
use storage::state::{ScrubCursor, Tablet, TabletStore};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::core_parts::Core;
use super::departures::Departures;
use super::disks::Disks;
use super::lifecycle::Lifecycle;
use super::local_node::LocalNode;
use super::replicas::{OpenReplica, Replicas};
use crate::blocking::blocking;

/// How much faster a pass is that an operator asked for.
const REQUESTED_SPEEDUP: u64 = 16;
/// The first pass begins so long after the start at the latest. Otherwise a node that restarts often would never
/// complete one.
const MAX_FIRST_DELAY: Duration = Duration::from_mins(10);
/// Between two checks for snapshots whose transfer failed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A group's snapshot is replaced after so many failed transfers, and again whenever their number has doubled. So a long
/// transfer over a bad link does not begin anew for ever.
const FAILURES_BEFORE_REPLACEMENT: u64 = 4;
/// A pass reads in so many steps each second.
const STEPS_PER_SECOND: u64 = 8;

/// Progress and results of scrubbing since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScrubReport {
    /// Whether a pass is in progress.
    pub running: bool,
    /// Passes ended.
    pub passes: u64,
    /// Bytes read.
    pub bytes: u64,
    /// Pieces of damage found.
    pub damage: u64,
    /// When the last pass ended.
    pub last: Option<UnixMillis>,
}

/// The state of a node's scrubbing.
pub(super) struct Scrubber {
    node: Arc<LocalNode>,
    lifecycle: Arc<Lifecycle>,
    disks: Arc<Disks>,
    replicas: Arc<Replicas>,
    departures: Arc<Departures>,
    asked: Notify,
    running: AtomicBool,
    passes: AtomicU64,
    bytes: AtomicU64,
    damage: AtomicU64,
    /// When the last pass ended, in milliseconds since 1970; zero before that.
    last: AtomicU64,
    /// The generation of the newest damaged segment of the log, plus one; zero if none is damaged.
    bad_segments: AtomicU64,
}

impl Scrubber {
    pub(super) fn new(core: &Core, departures: &Arc<Departures>) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            lifecycle: Arc::clone(&core.lifecycle),
            disks: Arc::clone(&core.disks),
            replicas: Arc::clone(&core.replicas),
            departures: Arc::clone(departures),
            asked: Notify::default(),
            running: AtomicBool::default(),
            passes: AtomicU64::default(),
            bytes: AtomicU64::default(),
            damage: AtomicU64::default(),
            last: AtomicU64::default(),
            bad_segments: AtomicU64::default(),
        })
    }

    /// Requests a pass. If one is in progress, another one follows it.
    pub(super) fn request_pass(&self) {
        self.asked.notify_one();
    }

    pub(super) fn report(&self) -> ScrubReport {
        let last = self.last.load(Ordering::Acquire);
        ScrubReport {
            running: self.running.load(Ordering::Acquire),
            passes: self.passes.load(Ordering::Acquire),
            bytes: self.bytes.load(Ordering::Acquire),
            damage: self.damage.load(Ordering::Acquire),
            last: (last > 0).then_some(UnixMillis(last)),
        }
    }

    /// Whether this segment of the log must be purged, because it or a later one is damaged.
    pub(super) fn must_purge(&self, generation: u64) -> bool {
        generation < self.bad_segments.load(Ordering::Acquire)
    }

    /// Scrubs, for as long as the host runs.
    pub(super) async fn run(self: Arc<Self>) {
        let pace = self.node.tuning.scrub;
        let mut due = Instant::now() + pace.every.min(MAX_FIRST_DELAY);
        loop {
            let asked = tokio::select! {
                biased;
                () = self.lifecycle.stop.cancelled() => return,
                () = self.asked.notified() => true,
                () = tokio::time::sleep_until(due) => false,
            };
            due = Instant::now() + pace.every;
            let speedup = if asked { REQUESTED_SPEEDUP } else { 1 };
            let mut pass = Pass::new(&self, pace.bytes_per_second.saturating_mul(speedup).max(1));
            self.running.store(true, Ordering::Release);
            let whole = pass.run().await;
            self.running.store(false, Ordering::Release);
            if whole {
                pass.end();
            } else if !self.lifecycle.stop.is_cancelled() {
                tracing::error!("a scrub was interrupted: it begins again later");
                due = Instant::now() + pace.every.min(MAX_FIRST_DELAY);
            }
        }
    }

    /// Checks snapshots whose transfer failed, for as long as the host runs.
    pub(super) async fn check_suspect_snapshots(self: Arc<Self>) {
        let mut failures: BTreeMap<GroupId, u64> = BTreeMap::new();
        while self.lifecycle.pause(CHECK_INTERVAL).await {
            for opened in self.replicas.replicas_in_turn() {
                let store = &opened.replica.parts.store;
                let Some(snapshot) = store.snapshot().filter(|kept| kept.take_check_request())
                else {
                    continue;
                };
                let mut pass = Pass::new(&self, u64::MAX);
                let group = opened.replica.parts.group;
                let count = failures.entry(group).or_default();
                *count += 1;
                if *count < FAILURES_BEFORE_REPLACEMENT || !count.is_power_of_two() {
                    pass.snapshot(group, store, &snapshot).await;
                } else if pass.tablet(&opened).await
                    && store.current().damaged_reads() == 0
                    && !self.departures.is_under_way(group)
                {
                    tracing::warn!(%group, "transfers of a snapshot keep failing: another one is taken");
                    replace(group, store, &snapshot).await;
                }
            }
        }
    }
}

/// Takes a new snapshot in place of this one.
async fn replace(group: GroupId, store: &TabletStore, snapshot: &Snapshot) {
    let store = store.clone();
    let taken =
        blocking(move || -> Result<(), TabletError> { store.checkpoint()?.seal().map(drop) });
    if let Ok(Err(error)) = taken.await {
        tracing::error!(%group, %error, "no other snapshot could be taken");
        // The next check tries again. A damaged state is not tried again, because the replica will be rebuilt.
        if !error.is_damage() {
            snapshot.request_check();
        }
    }
}

/// One pass over everything.
struct Pass {
    scrubber: Arc<Scrubber>,
    bytes_per_second: u64,
    read: Counter,
    found: Counter,
    last: Gauge,
}

impl Pass {
    fn new(scrubber: &Arc<Scrubber>, bytes_per_second: u64) -> Self {
        Self {
            scrubber: Arc::clone(scrubber),
            bytes_per_second,
            read: counter!("psp_scrub_bytes_total"),
            found: counter!("psp_scrub_damage_total"),
            last: gauge!("psp_scrub_last_pass_seconds"),
        }
    }

    /// Returns false if the pass was interrupted, mostly because the host stops. So do the methods that read one part.
    async fn run(&mut self) -> bool {
        let scrubber = Arc::clone(&self.scrubber);
        for opened in scrubber.replicas.replicas_in_turn() {
            if !self.tablet(&opened).await {
                return false;
            }
            let (group, store) = (opened.replica.parts.group, &opened.replica.parts.store);
            if let Some(snapshot) = store.snapshot()
                && !self.snapshot(group, store, &snapshot).await
            {
                return false;
            }
        }
        self.log().await
    }

    fn end(&self) {
        let now = self.scrubber.node.clocks.wall();
        let scrub = &self.scrubber;
        scrub.last.store(now.0, Ordering::Release);
        let passes = scrub.passes.fetch_add(1, Ordering::AcqRel) + 1;
        let seconds = u32::try_from(now.0 / 1000).unwrap_or(u32::MAX);
        self.last.set(f64::from(seconds));
        tracing::info!(passes, "a scrub has read all data");
    }

    /// How many bytes are read before a pause.
    fn step(&self) -> u64 {
        (self.bytes_per_second / STEPS_PER_SECOND).clamp(1 << 10, 4 << 20)
    }

    /// Counts the bytes that were read, and pauses to keep the rate. Returns false when the host stops.
    async fn rest(&self, bytes: u64) -> bool {
        self.read.increment(bytes);
        self.scrubber.bytes.fetch_add(bytes, Ordering::AcqRel);
        let micros = bytes.saturating_mul(1_000_000) / self.bytes_per_second;
        self.scrubber
            .lifecycle
            .pause(Duration::from_micros(micros))
            .await
    }

    fn damaged(&self, pieces: u64) {
        self.found.increment(pieces);
        self.scrubber.damage.fetch_add(pieces, Ordering::AcqRel);
    }

    /// Reads a replica's state. The tablet counts damage too, and the next round of `maintenance.rs` has the replica
    /// rebuilt.
    async fn tablet(&self, opened: &OpenReplica) -> bool {
        let group = opened.replica.parts.group;
        let store = opened.replica.parts.store.clone();
        let copy = match blocking(move || store.uncached_copy()).await {
            Ok(Ok(copy)) => copy,
            Ok(Err(error)) => {
                tracing::error!(%group, %error, "state cannot be scrubbed");
                if error.is_damage() {
                    self.damaged(1);
                }
                return true;
            }
            Err(_panicked) => return true,
        };
        let whole = self.copy(group, &copy).await;
        // Dropping the copy removes its files.
        drop(blocking(move || drop(copy)).await);
        whole
    }

    /// Reads all values in a copy of a replica's state.
    async fn copy(&self, group: GroupId, copy: &Arc<dyn Tablet>) -> bool {
        let mut cursor = ScrubCursor::default();
        loop {
            let (copy, most) = (Arc::clone(copy), self.step());
            let work = blocking(move || copy.scrub(&cursor, most));
            let step = match work.await {
                Ok(Ok(step)) => step,
                Ok(Err(error)) => {
                    tracing::error!(%group, %error, "state cannot be scrubbed");
                    return true;
                }
                Err(_panicked) => return true,
            };
            if step.damaged > 0 {
                tracing::error!(%group, values = step.damaged, "a scrub found damage");
                self.damaged(step.damaged);
                return true;
            }
            if !self.rest(step.bytes).await {
                return false;
            }
            match step.next {
                Some(next) if !self.scrubber.departures.is_under_way(group) => cursor = next,
                _ => return true,
            }
        }
    }

    /// Checks a snapshot. A new one takes the place of a damaged one.
    async fn snapshot(
        &mut self,
        group: GroupId,
        store: &TabletStore,
        snapshot: &Arc<Snapshot>,
    ) -> bool {
        for file in 0..snapshot.manifest().files.len() {
            if self.scrubber.departures.is_under_way(group) {
                break;
            }
            let checked = Arc::clone(snapshot);
            let checked = blocking(move || checked.check(file)).await;
            let error = match checked {
                Ok(Ok(bytes)) => {
                    if !self.rest(bytes).await {
                        return false;
                    }
                    continue;
                }
                Ok(Err(error)) => error,
                Err(_panicked) => return true,
            };
            self.damaged(1);
            if store.current().damaged_reads() > 0 {
                tracing::error!(%group, %error, "a snapshot is damaged: the rebuilt replica will have another one");
                return true;
            }
            tracing::error!(%group, %error, "a snapshot is damaged: another one is taken");
            replace(group, store, snapshot).await;
            return true;
        }
        true
    }

    /// Reads the log's older segments.
    async fn log(&self) -> bool {
        let mut cursor = LogCursor::default();
        loop {
            let cold = self
                .scrubber
                .disks
                .log
                .lock()
                .as_ref()
                .map(LogEngine::sealed_segments);
            let Some(cold) = cold else { return false };
            let most = self.step();
            let Ok(step) = blocking(move || cold.scrub(cursor, most)).await else {
                return false;
            };
            if let Some(generation) = step.damaged {
                tracing::error!(
                    generation,
                    "a segment of the log is damaged: its groups purge it"
                );
                self.damaged(1);
                let scrub = &self.scrubber;
                scrub
                    .bad_segments
                    .fetch_max(generation + 1, Ordering::AcqRel);
            }
            if !self.rest(step.bytes).await {
                return false;
            }
            match step.next {
                Some(next) => cursor = next,
                None => return true,
            }
        }
    }
}
