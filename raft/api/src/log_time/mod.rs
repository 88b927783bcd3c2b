//! Log time: the time that a group's leader writes into its entries.
//!
//! A leader starts from the last log time or the median of the voters' wall clocks, whichever is later. Then log time
//! runs on the leader's monotonic clock, and is slewed towards the median by at most 0.1 % of the time that has passed.
//! It never goes back, whatever any wall clock does. It steps forward to the first trusted median after the leader
//! began or its machine slept, and to a majority of several clocks that stays ahead for [`STEP_AFTER`].
//!
//! Probes tell a node the wall clocks of the others, to within their round trip ([`Sample`]). Of an even number of
//! clocks, the earlier of the two in the middle counts, so that one wrong clock of two does not hurry log time.
//!
//! The median is *trusted* if a minority of wrong clocks cannot decide it: all clocks are known, or a majority of all
//! clocks agrees to within a second. A leader without a trusted median keeps log time at or above the earliest clock
//! of a majority ([`NodeClocks::earliest`]), and takes no write before it knows a majority. Until it has a median, it
//! does not say whether a session has expired if that depends on which clock is right ([`TimeStatus`]).
//!
//! [`ClusterClock`] stamps the requests that a node sends to others. It follows the median at once, but never falls
//! below the newest known log time.

use std::cmp::min_by_key;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::id::NodeId;
use model::time::{Clock, UnixMillis};
use parking_lot::Mutex;
use tokio::time::Instant;

/// Age from which on a sample of another node's clock is ignored. It allows for a few lost probes. If it were longer,
/// an old sample of a clock that has been corrected since could agree with another wrong clock.
const MAX_SAMPLE_AGE: Duration = Duration::from_secs(3);
/// Log time is slewed by at most one part in this many of the time that has passed.
const SLEW_DIVISOR: u32 = 1000;
/// How far a node's clock may be from the median before the node gives up its leaderships.
pub const MAX_OFFSET: Duration = Duration::from_millis(500);
/// How far apart two correct clocks may be.
const MAX_SPREAD: Duration = MAX_OFFSET.saturating_mul(2);
/// How long a majority of clocks must be ahead before a running leader steps to them. Log time cannot go back, so a
/// brief jump of all clocks, or old samples of corrected ones, must not move it.
const STEP_AFTER: Duration = Duration::from_secs(10);

/// What another node's wall clock showed, at an unknown moment between `asked` and `answered`.
struct Sample {
    wall: UnixMillis,
    asked: Instant,
    answered: Instant,
}

impl Sample {
    /// How far that clock is ahead of `mine`, in milliseconds. `mine` was read just after `before`.
    ///
    /// The sample gives a range as wide as the round trip. If `mine` is in it, the offset is zero. Otherwise it is the
    /// distance to the range's middle, but at most twice the distance to the range.
    ///
    /// The middle alone would make equal clocks differ: a probe that waits for its connection loses all its time before
    /// the answer. Log time would start ahead, and slewing takes a second for each millisecond of that.
    fn offset(&self, mine: i64, before: Instant) -> i64 {
        let earliest = self.wall.plus(before.duration_since(self.answered));
        let latest = self.wall.plus(self.asked.elapsed());
        let [least, most] = [earliest, latest].map(|it| signed(it).saturating_sub(mine));
        let proven = 0.min(most).max(least);
        min_by_key(least.midpoint(most), proven.saturating_mul(2), |it| {
            it.unsigned_abs()
        })
    }
}

/// The wall clocks of the nodes, as far as they are known.
pub struct NodeClocks {
    me: NodeId,
    clock: Arc<dyn Clock>,
    /// The last time that each other node's clock showed, and when. The offset from this node's clock would be wrong if
    /// this clock jumped between two probes.
    samples: Mutex<BTreeMap<NodeId, Sample>>,
    /// The newest log time of any group on this node.
    newest_log_time: Mutex<UnixMillis>,
}

impl NodeClocks {
    /// Knows only `clock`, that of the node `me`.
    pub fn new(me: NodeId, clock: Arc<dyn Clock>) -> Self {
        Self {
            me,
            clock,
            samples: Mutex::default(),
            newest_log_time: Mutex::default(),
        }
    }

    /// Records the newest log time of the groups on this node.
    pub fn record_log_time(&self, newest: UnixMillis) {
        *self.newest_log_time.lock() = newest;
    }

    /// The time from which a leader without a trusted median continues: its group's last log time. A group that has
    /// none yet takes that of the node's other groups, or it would date its first sessions to 1970.
    pub fn continue_from(&self, last: UnixMillis) -> UnixMillis {
        if last == UnixMillis::default() {
            return *self.newest_log_time.lock();
        }
        last
    }

    /// This node's wall clock.
    pub fn wall(&self) -> UnixMillis {
        self.clock.now()
    }

    /// Records that the wall clock of `node` showed `wall`, at a moment between `asked` and now.
    pub fn record_sample(&self, node: NodeId, wall: UnixMillis, asked: Instant) {
        let sample = Sample {
            wall,
            asked,
            answered: Instant::now(),
        };
        self.samples.lock().insert(node, sample);
    }

    /// Drops all samples after this machine slept: their age is not known.
    pub fn woke(&self) {
        self.samples.lock().clear();
    }

    /// How far the trusted median of these nodes' clocks is ahead of this node's clock, in milliseconds.
    pub fn trusted_offset(&self, nodes: &[NodeId]) -> Option<i64> {
        let offsets = self.offsets(nodes);
        if offsets.len() == nodes.len() {
            return Some(middle(&offsets));
        }
        let agreeing = offsets.windows(majority(nodes)).filter(|some| {
            let (first, last) = (some.first(), some.last());
            let spread = first.zip(last).map(|(first, last)| last.abs_diff(*first));
            spread.is_some_and(|spread| Duration::from_millis(spread) <= MAX_SPREAD)
        });
        // If several majorities agree, the median of their medians counts.
        let agreeing: Vec<i64> = agreeing.map(middle).collect();
        (!agreeing.is_empty()).then(|| middle(&agreeing))
    }

    /// How far each known clock of these nodes is ahead of this node's clock, in milliseconds, in ascending order.
    fn offsets(&self, nodes: &[NodeId]) -> Vec<i64> {
        let known = self.samples.lock();
        let before = Instant::now();
        let mine = signed(self.clock.now());
        let mut offsets: Vec<i64> = nodes
            .iter()
            .filter_map(|node| {
                if *node == self.me {
                    return Some(0);
                }
                let sample = known.get(node)?;
                let is_fresh = before.duration_since(sample.answered) < MAX_SAMPLE_AGE;
                is_fresh.then(|| sample.offset(mine, before))
            })
            .collect();
        offsets.sort_unstable();
        offsets
    }

    /// The trusted median of these nodes' wall clocks, now. A leader that has just started knows only its own clock for
    /// a moment. If that clock is ahead and log time followed it, log time could not go back.
    pub fn trusted_median(&self, nodes: &[NodeId]) -> Option<UnixMillis> {
        Some(self.ahead(self.trusted_offset(nodes)?))
    }

    /// The time that a majority of these nodes' wall clocks has reached, now. `None` unless a majority is known. One of
    /// these clocks is right, so the true time is not earlier.
    pub fn earliest(&self, nodes: &[NodeId]) -> Option<UnixMillis> {
        let offsets = self.offsets(nodes);
        let earliest = offsets.get(offsets.len().checked_sub(majority(nodes))?);
        earliest.map(|offset| self.ahead(*offset))
    }

    /// The latest of these nodes' wall clocks, now. `None` unless a majority is known, so that one of them is right.
    pub fn latest(&self, nodes: &[NodeId]) -> Option<UnixMillis> {
        let offsets = self.offsets(nodes);
        let latest = offsets.last().filter(|_| offsets.len() >= majority(nodes));
        latest.map(|offset| self.ahead(*offset))
    }

    /// The time that is `offset` milliseconds ahead of this node's wall clock.
    fn ahead(&self, offset: i64) -> UnixMillis {
        let millis = signed(self.clock.now()).saturating_add(offset);
        UnixMillis(u64::try_from(millis).unwrap_or(0))
    }
}

/// The cluster's time, as well as this node knows it. Requests are stamped with it, because their `not_after` is
/// compared with log time. With a wrong wall clock instead, all writes of a node would be refused as too late, or their
/// request ids would be kept for hours.
///
/// It begins with the wall clock and runs on the monotonic clock. Twice a second it is set to the median of the nodes'
/// wall clocks, but never to less than the newest log time that is known here.
#[derive(Debug)]
pub struct ClusterClock(Mutex<Anchor>);

/// The clock showed `at` at the moment `since`, and runs from there.
#[derive(Debug)]
struct Anchor {
    at: UnixMillis,
    since: Instant,
}

impl ClusterClock {
    /// A clock that starts from the wall clock, until a host keeps it on time (`Host::sync_clock`).
    #[must_use]
    pub fn new(wall: &dyn Clock) -> Arc<Self> {
        Arc::new(Self(Mutex::new(Anchor {
            at: wall.now(),
            since: Instant::now(),
        })))
    }

    /// Sets the clock to `agreed`, if there is an agreed time, and not to less than `floor`.
    pub fn set(&self, agreed: Option<UnixMillis>, floor: UnixMillis) {
        let at = agreed.unwrap_or_else(|| self.now()).max(floor);
        let since = Instant::now();
        *self.0.lock() = Anchor { at, since };
    }
}

impl Clock for ClusterClock {
    fn now(&self) -> UnixMillis {
        let anchor = self.0.lock();
        anchor.at.plus(anchor.since.elapsed())
    }
}

const fn majority(nodes: &[NodeId]) -> usize {
    nodes.len() / 2 + 1
}

/// The median. Of an even number, the earlier of the two in the middle.
fn middle(offsets: &[i64]) -> i64 {
    let middle = offsets.len().saturating_sub(1) / 2;
    offsets.get(middle).copied().unwrap_or(0)
}

fn signed(at: UnixMillis) -> i64 {
    i64::try_from(at.0).unwrap_or(i64::MAX)
}

/// The log time of one group while this node leads it.
#[derive(Debug, Default)]
pub struct LogTime(Mutex<Option<Running>>);

/// Log time was `base` at the moment `since`, and runs from there.
#[derive(Debug)]
struct Running {
    base: UnixMillis,
    since: Instant,
    /// The newest time that was given to an entry.
    last_issued: UnixMillis,
    /// Whether log time has taken a trusted median into account.
    has_median: bool,
    /// When log time was first compared with a majority of clocks. `None` after a sleep, until it is compared again.
    compared: Option<Instant>,
    /// Since when a majority of clocks is clearly ahead.
    behind_since: Option<Instant>,
}

/// Whether a point in time has passed, as far as a leader can say.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeStatus {
    /// It has passed.
    Passed,
    /// It is still to come.
    Upcoming,
    /// It depends on which clock is right: the leader is new, and knows too few clocks, or they differ.
    Uncertain,
}

impl Running {
    fn now(&self) -> UnixMillis {
        self.base.plus(self.since.elapsed()).max(self.last_issued)
    }
}

impl LogTime {
    /// Starts when this node begins to lead. `last` is the log time of the newest entry or [`NodeClocks::earliest`],
    /// whichever is later. `median` is the trusted median of the wall clocks. Without a median, log time steps to the
    /// first one that [`Self::slew_towards`] gets.
    pub fn start(&self, last: UnixMillis, median: Option<UnixMillis>) {
        let base = median.map_or(last, |median| last.max(median));
        let since = Instant::now();
        *self.0.lock() = Some(Running {
            base,
            since,
            last_issued: base,
            has_median: median.is_some(),
            compared: Some(since),
            behind_since: None,
        });
    }

    /// Whether `at` has passed, as far as the leader knows. What has passed by log time has passed for good, whatever a
    /// clock says later. `latest` returns [`NodeClocks::latest`] of the voters. It is called only while no median was
    /// trusted.
    pub fn status_of(
        &self,
        at: UnixMillis,
        latest: impl FnOnce() -> Option<UnixMillis>,
    ) -> TimeStatus {
        let known = self
            .0
            .lock()
            .as_ref()
            .map(|running| (running.now(), running.has_median));
        match known {
            Some((now, _)) if at <= now => TimeStatus::Passed,
            Some((_, true)) => TimeStatus::Upcoming,
            Some((_, false)) if latest().is_some_and(|latest| latest.plus(MAX_OFFSET) < at) => {
                TimeStatus::Upcoming
            }
            _ => TimeStatus::Uncertain,
        }
    }

    /// Stops when this node no longer leads.
    pub fn stop(&self) {
        *self.0.lock() = None;
    }

    /// The log time for the next entry, if this node leads. Never less than an earlier one.
    pub fn next(&self) -> Option<UnixMillis> {
        let mut running = self.0.lock();
        let running = running.as_mut()?;
        running.last_issued = running.now();
        Some(running.last_issued)
    }

    /// Called after the machine slept. The monotonic clock does not count that time, so log time steps to the next
    /// median, as a new leader does.
    pub fn woke(&self) {
        if let Some(running) = &mut *self.0.lock() {
            (running.has_median, running.compared) = (false, None);
        }
    }

    /// When log time was first compared with a majority of clocks. If the machine has slept since, it is behind.
    pub fn compared_at(&self) -> Option<Instant> {
        self.0.lock().as_ref()?.compared
    }

    /// Steps forward to `earliest`, which is [`NodeClocks::earliest`]: at once while no median was trusted, and
    /// otherwise when it has been ahead for [`STEP_AFTER`]. Sessions that are dated in the past would expire at the
    /// next step.
    ///
    /// The only voter of a group takes no step of the second kind, because no other clock confirms its own.
    pub fn keep_up_with(&self, earliest: Option<UnixMillis>, voter_count: usize) {
        let mut running = self.0.lock();
        let Some(running) = running.as_mut() else {
            return;
        };
        let Some(earliest) = earliest else {
            running.behind_since = None;
            return;
        };
        let (now, instant) = (running.now(), Instant::now());
        running.compared.get_or_insert(instant);
        let is_behind = voter_count > 1 && now.plus(MAX_SPREAD) < earliest;
        running.behind_since = is_behind.then(|| running.behind_since.unwrap_or(instant));
        let stays_behind = running
            .behind_since
            .is_some_and(|since| since.elapsed() >= STEP_AFTER);
        if now < earliest && (stays_behind || !running.has_median) {
            (running.base, running.since, running.behind_since) = (earliest, instant, None);
        }
    }

    /// Slews towards `median`, by at most 0.1 % of the time since the last change. Steps forward to it if log time has
    /// followed no median yet.
    pub fn slew_towards(&self, median: UnixMillis) {
        let mut running = self.0.lock();
        let Some(running) = running.as_mut() else {
            return;
        };
        let passed = running.since.elapsed();
        let now = running.base.plus(passed);
        if !running.has_median {
            (running.base, running.since) = (now.max(median), Instant::now());
            running.has_median = true;
            return;
        }
        let most = passed / SLEW_DIVISOR;
        let target = if median > now {
            now.plus(median.since(now).min(most))
        } else {
            now.minus(now.since(median).min(most))
        };
        // A slew of less than a millisecond is not lost: it adds up until a later call.
        if target != now {
            running.base = target;
            running.since = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests;
