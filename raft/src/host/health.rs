//! Decides whether this node is fit to lead: whether its disk and its processor are fast enough, and whether it has the
//! master key.
//!
//! - **Disk**: it is slow if the log's writes and syncs take [`SLOW_SYNC`] on average, or
//!   [`SLOW_SYNC_BESIDE_FAST_PEERS`] and [`PEER_FACTOR`] times as long as on the peers. A sync that has not returned
//!   counts with the time that it has taken so far, so one that never returns is noticed. Raises of the restart counter
//!   count too, so an idle node also knows its disk.
//! - **Processor**: it is slow if a timer is late for [`LATE_PERCENT`] of the time, or for
//!   [`LATE_PERCENT_BESIDE_FAST_PEERS`] and [`PEER_FACTOR`] times as much as on the peers. Then the process does not
//!   get the processor time that it needs.
//! - **Master key**: without the one that the cluster uses, the node can neither open nor create a session's key. That
//!   counts at once.
//!
//! Disk or processor must be slow for [`UNHEALTHY_AFTER`] to make a node unhealthy, and fast for [`HEALTHY_AFTER`] to
//! make it healthy again. An unhealthy node gives up its leaderships and gets none (`balance.rs`), as long as another
//! node is healthy: nodes report this in their probes. If all are unhealthy, they keep their leaderships, because a
//! transfer would not help. A slow processor may come from the load of the whole region, so it has rules of its own
//! (`relief.rs`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use ::metrics::Gauge;
use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use storage::log::LogStats;
use tokio::time::{Instant, sleep_until};

use super::cluster_view::ClusterView;
use super::core_parts::Core;
use super::disks::Disks;
use super::lifecycle::Lifecycle;
use super::peers::PeerTable;
use super::relief::{Others, Relief, Speed};
use crate::metrics;

/// A log write and sync that takes so long on average is slow. From half of it on, the disk counts as fast again.
pub(crate) const SLOW_SYNC: Duration = Duration::from_millis(100);
/// The same if the peers need less than a [`PEER_FACTOR`]th of it.
const SLOW_SYNC_BESIDE_FAST_PEERS: Duration = Duration::from_millis(40);
/// A node is slow if it needs so many times as long as its peers.
const PEER_FACTOR: u32 = 4;
/// If a timer is late for this part of the time, in percent, the process lacks processor time. From half of it on, the
/// processor counts as fast again.
pub(super) const LATE_PERCENT: u32 = 40;
/// The same if the peers' timers are late for less than a [`PEER_FACTOR`]th of it.
const LATE_PERCENT_BESIDE_FAST_PEERS: u32 = 20;
/// For how long disk or processor must be slow until the node is unhealthy.
const UNHEALTHY_AFTER: Duration = Duration::from_secs(2);
/// For how long they must be fast until the node is healthy again.
const HEALTHY_AFTER: Duration = Duration::from_secs(10);
/// Between two checks of the disk.
const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The interval of the timer whose lateness shows how fast the processor is.
const TIMER_INTERVAL: Duration = Duration::from_millis(25);
/// For how long the timer's lateness is added up before it is judged.
const MEASURED_TIME: Duration = Duration::from_secs(1);
/// A timer that is so late, in a process that used almost no processor time meanwhile, does not show a slow processor:
/// the process was suspended, or its machine was moved.
const SUSPENSION_THRESHOLD: Duration = Duration::from_secs(1);
/// A process counts as suspended if it used less processor time than one part in this many of the timer's delay.
const USED_WHILE_SUSPENDED: u32 = 50;

/// What a node knows of its own fitness.
pub(super) struct Health {
    lifecycle: Arc<Lifecycle>,
    cluster: Arc<ClusterView>,
    disks: Arc<Disks>,
    peers: Arc<PeerTable>,
    /// Whether the disk is too slow to lead.
    disk: AtomicBool,
    /// Whether the processor is too slow.
    cpu: AtomicBool,
    /// Whether this node gives up its leaderships because of that.
    is_relieved: AtomicBool,
    /// Whether this node lacks the master key that the cluster uses.
    no_key: AtomicBool,
    /// How long a write and sync of the log took lately, in microseconds; zero while nothing was written.
    sync_micros: AtomicU64,
    /// For which part of the last second a timer was late, in percent; zero until the first second has passed.
    late_percent: AtomicU32,
    /// Whether a test makes the disk count as slow.
    pretended: AtomicBool,
    /// Number and total time of the syncs since the last check that were not the log's.
    samples: Mutex<(u32, Duration)>,
}

impl Health {
    pub(super) fn new(core: &Core) -> Arc<Self> {
        Arc::new(Self {
            lifecycle: Arc::clone(&core.lifecycle),
            cluster: Arc::clone(&core.cluster),
            disks: Arc::clone(&core.disks),
            peers: Arc::clone(&core.peers),
            disk: AtomicBool::default(),
            cpu: AtomicBool::default(),
            is_relieved: AtomicBool::default(),
            no_key: AtomicBool::default(),
            sync_micros: AtomicU64::default(),
            late_percent: AtomicU32::default(),
            pretended: AtomicBool::default(),
            samples: Mutex::default(),
        })
    }

    /// Why this node should not lead; empty when it is healthy.
    pub(super) fn reasons(&self) -> Vec<&'static str> {
        let mut reasons = Vec::new();
        if self.slow_disk() {
            reasons.push("slow-disk");
        }
        if self.is_relieved.load(Ordering::Acquire) {
            reasons.push("slow-cpu");
        }
        if self.no_key.load(Ordering::Acquire) {
            reasons.push("no-master-key");
        }
        reasons
    }

    pub(super) fn is_unhealthy(&self) -> bool {
        let flags = [&self.is_relieved, &self.no_key];
        self.slow_disk() || flags.iter().any(|flag| flag.load(Ordering::Acquire))
    }

    /// Records whether this node lacks the master key that the cluster uses.
    pub(super) fn lacks_master_key(&self, lacks: bool) {
        if self.no_key.swap(lacks, Ordering::AcqRel) != lacks {
            metrics::unhealthy("master-key").set(f64::from(u8::from(lacks)));
        }
    }

    /// How long a write and sync of the log took lately.
    pub(super) fn sync_time(&self) -> Duration {
        Duration::from_micros(self.sync_micros.load(Ordering::Acquire))
    }

    /// For which part of the last second a timer was late, in percent; zero while it does not know.
    pub(super) fn timer_lateness(&self) -> u32 {
        self.late_percent.load(Ordering::Acquire)
    }

    fn slow_disk(&self) -> bool {
        self.disk.load(Ordering::Acquire) || self.pretended.load(Ordering::Acquire)
    }

    /// Records how long a sync took that was not the log's, such as that of the restart counter.
    pub(super) fn add_sync(&self, took: Duration) {
        let mut samples = self.samples.lock();
        samples.0 = samples.0.saturating_add(1);
        samples.1 += took;
    }

    /// Makes the disk count as slow, or not any more. For tests.
    #[cfg(test)]
    pub(super) fn simulate_slow_disk(&self, slow: bool) {
        self.pretended.store(slow, Ordering::Release);
    }

    /// Watches the disk, for as long as the host runs.
    pub(super) async fn watch_disk(self: Arc<Self>) {
        let shown = metrics::unhealthy("disk");
        let (mut debounced, mut previous) = (DebouncedHealth::new(), PreviousStats::default());
        while self.lifecycle.pause(DISK_CHECK_INTERVAL).await {
            let Some(stats) = self.disks.log_stats() else {
                return;
            };
            let others = std::mem::take(&mut *self.samples.lock());
            let mean = previous.mean(&stats, others.0, others.1);
            if let Some(mean) = mean {
                let micros = u64::try_from(mean.as_micros()).unwrap_or(u64::MAX);
                self.sync_micros.store(micros, Ordering::Release);
            }
            let mut peers = self.peer_sync_times();
            let speed = disk_speed(mean, &mut peers);
            let is_unhealthy = debounced.after(speed, Instant::now());
            set(&self.disk, &shown, is_unhealthy, "disk");
        }
    }

    /// Watches the processor, for as long as the host runs.
    pub(super) async fn watch_processor(self: Arc<Self>) {
        let shown = metrics::unhealthy("cpu");
        let (mut debounced, mut relief) = (DebouncedHealth::new(), Relief::default());
        let (mut began, mut late) = (Instant::now(), Duration::ZERO);
        loop {
            let due = Instant::now() + TIMER_INTERVAL;
            let used_before = processor_time();
            tokio::select! {
                biased;
                () = self.lifecycle.stop.cancelled() => return,
                () = sleep_until(due) => {}
            }
            let now = Instant::now();
            let used = processor_time().saturating_sub(used_before);
            if now - due >= SUSPENSION_THRESHOLD && used < (now - due) / USED_WHILE_SUSPENDED {
                (began, late) = (now, Duration::ZERO);
                continue;
            }
            late += now - due;
            let window = now - began;
            if window < MEASURED_TIME {
                continue;
            }
            let percent = late.as_millis() * 100 / window.as_millis().max(1);
            let percent = u32::try_from(percent).unwrap_or(u32::MAX);
            // Zero means that the value is not known.
            self.late_percent.store(percent.max(1), Ordering::Release);
            metrics::set_timer_delay(percent);
            let speed = processor_speed(
                percent,
                debounced.is_unhealthy,
                &mut self.peer_timer_lateness(),
            );
            let is_unhealthy = debounced.after(speed, now);
            set(&self.cpu, &shown, is_unhealthy, "cpu");
            let others = self.others_in_region();
            let is_relieved = relief.after(is_unhealthy, speed, others, now);
            (self.is_relieved).store(is_relieved, Ordering::Release);
            (began, late) = (now, Duration::ZERO);
        }
    }

    /// How long log syncs take on the reachable peers that know it.
    fn peer_sync_times(&self) -> Vec<Duration> {
        let reachable_stores = self.peers.reachable_stores().into_iter();
        reachable_stores
            .map(|(_, peer)| peer.sync_time)
            .filter(|sync| !sync.is_zero())
            .collect()
    }

    /// For which part of the time timers are late on the reachable peers that know it, in percent. Other regions have
    /// other loads, so they are left out.
    fn peer_timer_lateness(&self) -> Vec<u32> {
        let reachable_stores = self.peers.reachable_stores().into_iter();
        reachable_stores
            .filter(|(node, _)| self.cluster.is_in_own_region(*node))
            .map(|(_, peer)| peer.timer_lateness)
            .filter(|late| *late != 0)
            .collect()
    }

    /// Counts the reachable peers of this node's region that store sessions.
    fn others_in_region(&self) -> Others {
        let mut others = Others::default();
        for (node, peer) in self.peers.reachable_stores() {
            if self.cluster.is_in_own_region(node) {
                others.all += 1;
                others.not_leading += usize::from(peer.draining);
                others.slow += usize::from(peer.timer_lateness >= LATE_PERCENT);
            }
        }
        others
    }
}

/// Whether a node is unhealthy. This does not change with each check, but only after several checks in a row.
#[derive(Debug)]
struct DebouncedHealth {
    is_unhealthy: bool,
    /// Since when the checks contradict `is_unhealthy`.
    changing_since: Option<Instant>,
}

impl DebouncedHealth {
    const fn new() -> Self {
        Self {
            is_unhealthy: false,
            changing_since: None,
        }
    }

    /// Takes the result of a check, and returns whether the node is unhealthy now.
    fn after(&mut self, speed: Speed, now: Instant) -> bool {
        let (other, patience) = if self.is_unhealthy {
            (Speed::Fast, HEALTHY_AFTER)
        } else {
            (Speed::Slow, UNHEALTHY_AFTER)
        };
        if speed == other {
            let since = *self.changing_since.get_or_insert(now);
            if now - since >= patience {
                *self = Self {
                    is_unhealthy: !self.is_unhealthy,
                    changing_since: None,
                };
            }
        } else if speed != Speed::Between {
            self.changing_since = None;
        }
        self.is_unhealthy
    }
}

/// The log's statistics at the last check.
#[derive(Debug, Default)]
struct PreviousStats {
    batches: u64,
    took: Duration,
}

impl PreviousStats {
    /// How long a write and sync took on average since the last check; `None` if there was none. One that has not
    /// returned yet counts if it has taken longer.
    fn mean(
        &mut self,
        stats: &LogStats,
        other_syncs: u32,
        other_time: Duration,
    ) -> Option<Duration> {
        let batches = stats.batches.saturating_sub(self.batches);
        let count = u32::try_from(batches)
            .unwrap_or(u32::MAX)
            .saturating_add(other_syncs);
        let took = stats.sync_time.saturating_sub(self.took) + other_time;
        *self = Self {
            batches: stats.batches,
            took: stats.sync_time,
        };
        let mean = took.checked_div(count);
        let waits = Some(stats.current_step).filter(|waits| *waits >= SLOW_SYNC_BESIDE_FAST_PEERS);
        mean.max(waits)
    }
}

/// How fast a disk is whose syncs take `mean`, compared with those of the peers.
fn disk_speed(mean: Option<Duration>, peers: &mut [Duration]) -> Speed {
    let Some(mean) = mean else {
        return Speed::Between;
    };
    let slow = median(peers).map_or(SLOW_SYNC, |theirs| {
        (theirs * PEER_FACTOR).clamp(SLOW_SYNC_BESIDE_FAST_PEERS, SLOW_SYNC)
    });
    Speed::of(&mean, &slow, &(slow / 2))
}

/// How fast a processor is on which timers are late for `percent` of the time, compared with those of the peers.
///
/// A healthy processor is never `Between`: it is measured all the time, so what is not slow is fast.
fn processor_speed(percent: u32, is_unhealthy: bool, peers: &mut [u32]) -> Speed {
    let slow = median(peers).map_or(LATE_PERCENT, |theirs| {
        theirs
            .saturating_mul(PEER_FACTOR)
            .clamp(LATE_PERCENT_BESIDE_FAST_PEERS, LATE_PERCENT)
    });
    let fast = if is_unhealthy { slow / 2 } else { slow };
    Speed::of(&percent, &slow, &fast)
}

/// The upper median.
fn median<T: Ord + Copy>(values: &mut [T]) -> Option<T> {
    values.sort_unstable();
    values.get(values.len() / 2).copied()
}

/// How much processor time this process has had.
fn processor_time() -> Duration {
    let used = clock_gettime(ClockId::ProcessCPUTime);
    let seconds = u64::try_from(used.tv_sec).unwrap_or(0);
    let nanos = u32::try_from(used.tv_nsec).unwrap_or(0);
    Duration::new(seconds, nanos)
}

fn set(flag: &AtomicBool, shown: &Gauge, is_unhealthy: bool, what: &str) {
    shown.set(f64::from(u8::from(is_unhealthy)));
    if flag.swap(is_unhealthy, Ordering::AcqRel) == is_unhealthy {
        return;
    }
    if is_unhealthy {
        tracing::error!(what, "this node is too slow to lead");
    } else {
        tracing::info!(what, "this node is fast enough to lead again");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn health_changes_only_after_some_time() {
        let mut debounced = DebouncedHealth::new();
        let mut see = |speed, millis: u64| {
            let mut is_unhealthy = false;
            for _ in 0..millis / 250 {
                is_unhealthy = debounced.after(speed, Instant::now());
                futures::FutureExt::now_or_never(tokio::time::advance(DISK_CHECK_INTERVAL));
            }
            is_unhealthy
        };
        assert!(!see(Speed::Slow, 1500), "not for long enough");
        assert!(!see(Speed::Fast, 250));
        assert!(!see(Speed::Slow, 1500), "counted from the last fast check");
        assert!(!see(Speed::Between, 5000));
        assert!(see(Speed::Slow, 1000));
        assert!(see(Speed::Fast, 9000), "not healthy yet");
        assert!(see(Speed::Slow, 250));
        assert!(see(Speed::Fast, 9000));
        assert!(!see(Speed::Fast, 1500));
    }

    #[test]
    fn a_sync_that_never_returns_is_slow_and_a_rest_says_nothing() {
        let mut previous = PreviousStats::default();
        let mut stats = LogStats::default();
        let none = (0, Duration::ZERO);
        let speed = |mean| disk_speed(mean, &mut []);
        assert_eq!(speed(previous.mean(&stats, none.0, none.1)), Speed::Between);
        stats.current_step = SLOW_SYNC;
        assert_eq!(speed(previous.mean(&stats, none.0, none.1)), Speed::Slow);
        stats.current_step = Duration::ZERO;
        (stats.batches, stats.sync_time) = (10, Duration::from_millis(20));
        assert_eq!(speed(previous.mean(&stats, none.0, none.1)), Speed::Fast);
        (stats.batches, stats.sync_time) = (12, Duration::from_millis(320));
        assert_eq!(speed(previous.mean(&stats, none.0, none.1)), Speed::Slow);
        assert_eq!(speed(previous.mean(&stats, none.0, none.1)), Speed::Between);
        assert_eq!(speed(previous.mean(&stats, 1, SLOW_SYNC)), Speed::Slow);
        assert_eq!(speed(previous.mean(&stats, 2, SLOW_SYNC)), Speed::Between);
    }

    #[test]
    fn a_disk_is_slow_beside_fast_ones_and_not_beside_slow_ones() {
        let millis = Duration::from_millis;
        let speed = |mean, peers: &[u64]| {
            let mut peers: Vec<_> = peers.iter().copied().map(millis).collect();
            disk_speed(Some(millis(mean)), &mut peers)
        };
        assert_eq!(speed(50, &[2, 3]), Speed::Slow);
        assert_eq!(speed(39, &[2, 3]), Speed::Between);
        assert_eq!(speed(19, &[2, 3]), Speed::Fast);
        assert_eq!(speed(50, &[20, 20]), Speed::Between);
        assert_eq!(speed(50, &[60, 70]), Speed::Between);
        assert_eq!(
            speed(100, &[60, 70]),
            Speed::Slow,
            "whatever the others are"
        );
        assert_eq!(speed(50, &[]), Speed::Between, "no peer is known");
    }

    #[test]
    fn a_processor_is_slow_beside_fast_ones_and_not_beside_slow_ones() {
        let speed = |percent, peers: &[u32]| processor_speed(percent, false, &mut peers.to_vec());
        assert_eq!(speed(25, &[4, 5]), Speed::Slow);
        assert_eq!(speed(19, &[4, 4]), Speed::Fast);
        assert_eq!(speed(25, &[9, 9]), Speed::Fast, "the machine is shared");
        assert_eq!(speed(40, &[90, 90]), Speed::Slow, "whatever the others are");
        assert_eq!(speed(39, &[]), Speed::Fast, "no peer is known");
        let after = |percent| processor_speed(percent, true, &mut [4, 4]);
        assert_eq!((after(9), after(10)), (Speed::Fast, Speed::Between));
    }
}
