//! Log time: the time that a group's leader writes into its entries.
//!
//! A leader starts from the last log time or the median of the voters' wall clocks, whichever is later. Then log time
//! runs on the leader's monotonic clock, and is slewed towards the median by at most 0.1 % of the time that has passed.
//! It never goes back, whatever any wall clock does. It steps forward only to the first trusted median after the leader
//! began, or after its machine slept.
//!
//! Probes tell a node the wall clocks of the others. Half of the round trip is added to the time that they show. Of an
//! even number of clocks, the earlier of the two in the middle counts, so that one wrong clock of two does not hurry
//! log time.
//!
//! The median is *trusted* if a minority of wrong clocks cannot decide it: all clocks are known, or a majority of all
//! clocks agrees to within a second. A leader without a trusted median starts from the last log time
//! ([`NodeClocks::continue_from`]), and steps to the first median that it learns. Until then it does not say whether a
//! session has expired if that depends on which clock is right ([`TimeStatus`]).
//!
//! [`ClusterClock`] stamps the requests that a node sends to others. It follows the median at once, but never falls
//! below the newest known log time.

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
pub(crate) const MAX_OFFSET: Duration = Duration::from_millis(500);
/// How far apart two correct clocks may be.
const MAX_SPREAD: Duration = MAX_OFFSET.saturating_mul(2);

/// The wall clocks of the nodes, as far as they are known.
pub(crate) struct NodeClocks {
    me: NodeId,
    clock: Arc<dyn Clock>,
    /// The last time that each other node's clock showed, and when. The offset from this node's clock would be wrong if
    /// this clock jumped between two probes.
    samples: Mutex<BTreeMap<NodeId, (UnixMillis, Instant)>>,
    /// The newest log time of any group on this node.
    newest_log_time: Mutex<UnixMillis>,
}

impl NodeClocks {
    pub(crate) fn new(me: NodeId, clock: Arc<dyn Clock>) -> Self {
        Self {
            me,
            clock,
            samples: Mutex::default(),
            newest_log_time: Mutex::default(),
        }
    }

    /// Records the newest log time of the groups on this node.
    pub(crate) fn record_log_time(&self, newest: UnixMillis) {
        *self.newest_log_time.lock() = newest;
    }

    /// The time from which a leader without a trusted median continues: its group's last log time. A group that has
    /// none yet takes that of the node's other groups, or it would date its first sessions to 1970.
    pub(crate) fn continue_from(&self, last: UnixMillis) -> UnixMillis {
        if last == UnixMillis::default() {
            return *self.newest_log_time.lock();
        }
        last
    }

    /// This node's wall clock.
    pub(crate) fn wall(&self) -> UnixMillis {
        self.clock.now()
    }

    /// Records that the wall clock of `node` showed `wall`, at a moment between `asked` and now.
    pub(crate) fn record_sample(&self, node: NodeId, wall: UnixMillis, asked: Instant) {
        let half = asked.elapsed() / 2;
        let shown = (wall.plus(half), Instant::now());
        self.samples.lock().insert(node, shown);
    }

    /// Drops all samples after this machine slept: their age is not known.
    pub(crate) fn woke(&self) {
        self.samples.lock().clear();
    }

    /// How far the trusted median of these nodes' clocks is ahead of this node's clock, in milliseconds.
    pub(crate) fn trusted_offset(&self, nodes: &[NodeId]) -> Option<i64> {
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
        let mine = signed(self.clock.now());
        let known = self.samples.lock();
        let mut offsets: Vec<i64> = nodes
            .iter()
            .filter_map(|node| {
                if *node == self.me {
                    return Some(0);
                }
                let (shown, at) = known.get(node)?;
                let age = at.elapsed();
                (age < MAX_SAMPLE_AGE).then(|| signed(shown.plus(age)).saturating_sub(mine))
            })
            .collect();
        offsets.sort_unstable();
        offsets
    }

    /// The trusted median of these nodes' wall clocks, now. A leader that has just started knows only its own clock for
    /// a moment. If that clock is ahead and log time followed it, log time could not go back.
    pub(crate) fn trusted_median(&self, nodes: &[NodeId]) -> Option<UnixMillis> {
        Some(self.ahead(self.trusted_offset(nodes)?))
    }

    /// The latest of these nodes' wall clocks, now. `None` unless a majority is known, so that one of them is right.
    pub(crate) fn latest(&self, nodes: &[NodeId]) -> Option<UnixMillis> {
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
    /// A clock that starts from the wall clock, until a host keeps it on time ([`crate::host::Host::sync_clock`]).
    #[must_use]
    pub fn new(wall: &dyn Clock) -> Arc<Self> {
        Arc::new(Self(Mutex::new(Anchor {
            at: wall.now(),
            since: Instant::now(),
        })))
    }

    /// Sets the clock to `agreed`, if there is an agreed time, and not to less than `floor`.
    pub(crate) fn set(&self, agreed: Option<UnixMillis>, floor: UnixMillis) {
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
pub(crate) struct LogTime(Mutex<Option<Running>>);

/// Log time was `base` at the moment `since`, and runs from there.
#[derive(Debug)]
struct Running {
    base: UnixMillis,
    since: Instant,
    /// The newest time that was given to an entry.
    last_issued: UnixMillis,
    /// Whether log time has taken a trusted median into account.
    has_median: bool,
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
    /// Starts when this node begins to lead. `last` is the log time of the newest entry, and `median` is the trusted
    /// median of the wall clocks. Without a median, log time steps to the first one that [`Self::slew_towards`] gets.
    pub(crate) fn start(&self, last: UnixMillis, median: Option<UnixMillis>) {
        let base = median.map_or(last, |median| last.max(median));
        let since = Instant::now();
        *self.0.lock() = Some(Running {
            base,
            since,
            last_issued: base,
            has_median: median.is_some(),
        });
    }

    /// Whether `at` has passed, as far as the leader knows. What has passed by log time has passed for good, whatever a
    /// clock says later. `latest` returns [`NodeClocks::latest`] of the voters. It is called only while no median was
    /// trusted.
    pub(crate) fn status_of(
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
    pub(crate) fn stop(&self) {
        *self.0.lock() = None;
    }

    /// The log time for the next entry, if this node leads. Never less than an earlier one.
    pub(crate) fn next(&self) -> Option<UnixMillis> {
        let mut running = self.0.lock();
        let running = running.as_mut()?;
        running.last_issued = running.now();
        Some(running.last_issued)
    }

    /// Called after the machine slept. The monotonic clock does not count that time, so log time steps to the next
    /// median, as a new leader does.
    pub(crate) fn woke(&self) {
        if let Some(running) = &mut *self.0.lock() {
            running.has_median = false;
        }
    }

    /// Slews towards `median`, by at most 0.1 % of the time since the last change. Steps forward to it if log time has
    /// followed no median yet.
    pub(crate) fn slew_towards(&self, median: UnixMillis) {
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
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU64, Ordering};

    struct Wall(AtomicU64);

    impl Clock for Wall {
        fn now(&self) -> UnixMillis {
            UnixMillis(self.0.load(Ordering::SeqCst))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn log_time_starts_at_the_later_time_and_never_goes_back() {
        let time = LogTime::default();
        assert_eq!(time.next(), None);
        time.start(UnixMillis(5_000), Some(UnixMillis(4_000)));
        assert_eq!(time.next(), Some(UnixMillis(5_000)));
        tokio::time::advance(Duration::from_secs(100)).await;
        assert_eq!(time.next(), Some(UnixMillis(105_000)));
        // The median is far behind. Log time is slewed by at most 100 ms, and never falls below the last time that was
        // used.
        time.slew_towards(UnixMillis(1));
        assert_eq!(time.next(), Some(UnixMillis(105_000)));
        tokio::time::advance(Duration::from_millis(100)).await;
        assert_eq!(time.next(), Some(UnixMillis(105_000)));
        tokio::time::advance(Duration::from_millis(50)).await;
        assert_eq!(time.next(), Some(UnixMillis(105_050)));
        time.stop();
        assert_eq!(time.next(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_median_ahead_is_approached_and_not_jumped_to() {
        let time = LogTime::default();
        time.start(UnixMillis(0), Some(UnixMillis(0)));
        tokio::time::advance(Duration::from_secs(10)).await;
        time.slew_towards(UnixMillis(1_000_000));
        assert_eq!(time.next(), Some(UnixMillis(10_010)));
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_sleep_log_time_steps_to_the_first_median() {
        let time = LogTime::default();
        time.start(UnixMillis(0), Some(UnixMillis(0)));
        tokio::time::advance(Duration::from_secs(10)).await;
        let (slept, late) = (UnixMillis(28_810_000), UnixMillis(99_000_000));
        time.woke();
        time.slew_towards(slept);
        assert_eq!(time.next(), Some(slept));
        time.slew_towards(late);
        assert_eq!(time.next(), Some(slept), "it steps once");
    }

    #[tokio::test(start_paused = true)]
    async fn one_wrong_clock_of_three_does_not_move_the_median() {
        let wall = Arc::new(Wall(AtomicU64::new(1_000_000)));
        let clocks = NodeClocks::new(NodeId(1), Arc::<Wall>::clone(&wall));
        let nodes = [NodeId(1), NodeId(2), NodeId(3)];
        clocks.record_sample(NodeId(2), UnixMillis(999_998), Instant::now());
        clocks.record_sample(NodeId(3), UnixMillis(99), Instant::now());
        assert_eq!(clocks.trusted_median(&nodes), Some(UnixMillis(999_998)));
        // This node's clock jumps between two probes. The clocks of the others are not assumed to jump with it.
        wall.0.store(7_200_000, Ordering::SeqCst);
        assert_eq!(clocks.trusted_median(&nodes), Some(UnixMillis(999_998)));
        wall.0.store(1_000_000, Ordering::SeqCst);
        tokio::time::advance(MAX_SAMPLE_AGE).await;
        assert_eq!(
            clocks.trusted_median(&nodes),
            None,
            "the samples are too old"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn the_earlier_of_two_clocks_counts_and_two_different_clocks_of_three_are_not_trusted() {
        let clocks = NodeClocks::new(NodeId(1), Arc::new(Wall(AtomicU64::new(1_000_000))));
        let nodes = [NodeId(1), NodeId(2), NodeId(3)];
        assert_eq!(clocks.trusted_median(&nodes), None);
        clocks.record_sample(NodeId(2), UnixMillis(8_200_000), Instant::now());
        assert_eq!(clocks.trusted_median(&nodes), None);
        assert_eq!(
            clocks.trusted_median(&nodes[..2]),
            Some(UnixMillis(1_000_000))
        );
        clocks.record_sample(NodeId(3), UnixMillis(8_200_007), Instant::now());
        assert_eq!(clocks.trusted_median(&nodes), Some(UnixMillis(8_200_000)));
    }

    #[tokio::test(start_paused = true)]
    async fn the_cluster_clock_follows_the_others_and_not_a_wall_clock_that_jumps() {
        let wall = Wall(AtomicU64::new(1_000_000));
        let clock = ClusterClock::new(&wall);
        wall.0.store(9, Ordering::SeqCst);
        tokio::time::advance(Duration::from_millis(300)).await;
        assert_eq!(clock.now(), UnixMillis(1_000_300));
        clock.set(Some(UnixMillis(5_000_000)), UnixMillis(0));
        tokio::time::advance(Duration::from_millis(20)).await;
        assert_eq!(clock.now(), UnixMillis(5_000_020));
        clock.set(None, UnixMillis(0));
        assert_eq!(clock.now(), UnixMillis(5_000_020));
        clock.set(Some(UnixMillis(4_000_000)), UnixMillis(6_000_000));
        assert_eq!(clock.now(), UnixMillis(6_000_000));
    }

    #[tokio::test(start_paused = true)]
    async fn without_a_trusted_median_a_leader_does_not_judge_times_on_which_clocks_differ() {
        let clocks = NodeClocks::new(NodeId(1), Arc::new(Wall(AtomicU64::new(90_000_000))));
        let nodes = [NodeId(1), NodeId(2), NodeId(3)];
        let time = LogTime::default();
        let of = |at: u64| time.status_of(UnixMillis(at), || clocks.latest(&nodes));
        assert_eq!(of(1), TimeStatus::Uncertain, "this node does not lead");
        // The leader's own clock is a day ahead, and it knows no other.
        assert_eq!(clocks.trusted_median(&nodes), None);
        time.start(UnixMillis(5_000), clocks.trusted_median(&nodes));
        assert_eq!(time.next(), Some(UnixMillis(5_000)));
        assert_eq!(of(5_000), TimeStatus::Passed);
        assert_eq!(of(5_001), TimeStatus::Uncertain);
        assert_eq!(
            of(99_000_000),
            TimeStatus::Uncertain,
            "its clock may be slow"
        );
        // If two clocks differ, either may be right. So only what is still to come by both is still to come.
        clocks.record_sample(NodeId(2), UnixMillis(60_000), Instant::now());
        assert_eq!(clocks.trusted_median(&nodes), None);
        assert_eq!(of(61_000), TimeStatus::Uncertain);
        assert_eq!(of(90_000_500), TimeStatus::Uncertain);
        assert_eq!(of(90_000_501), TimeStatus::Upcoming);
        // A third clock decides, and log time steps once.
        clocks.record_sample(NodeId(3), UnixMillis(60_007), Instant::now());
        time.slew_towards(clocks.trusted_median(&nodes).expect("three are known"));
        assert_eq!(time.next(), Some(UnixMillis(60_007)));
        assert_eq!(
            (of(60_007), of(60_008)),
            (TimeStatus::Passed, TimeStatus::Upcoming)
        );
        time.slew_towards(UnixMillis(80_000));
        assert_eq!(time.next(), Some(UnixMillis(60_007)), "it steps once");
    }

    #[tokio::test(start_paused = true)]
    async fn two_clocks_that_agree_are_trusted_and_so_is_the_clock_of_a_single_node() {
        let clocks = NodeClocks::new(NodeId(1), Arc::new(Wall(AtomicU64::new(10_000))));
        let nodes = [NodeId(1), NodeId(2), NodeId(3)];
        assert_eq!(clocks.trusted_median(&nodes[..1]), Some(UnixMillis(10_000)));
        clocks.record_sample(NodeId(2), UnixMillis(11_000), Instant::now());
        assert_eq!(clocks.trusted_median(&nodes), Some(UnixMillis(10_000)));
        clocks.record_sample(NodeId(2), UnixMillis(11_001), Instant::now());
        assert_eq!(clocks.trusted_median(&nodes), None);
        assert_eq!(
            clocks.trusted_median(&nodes[..2]),
            Some(UnixMillis(10_000)),
            "the group has only two nodes"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn two_wrong_clocks_of_five_do_not_decide_while_two_are_unknown() {
        let clocks = NodeClocks::new(NodeId(1), Arc::new(Wall(AtomicU64::new(10_000))));
        let nodes = [1, 2, 3, 4, 5].map(NodeId);
        clocks.record_sample(NodeId(2), UnixMillis(3_600_000), Instant::now());
        clocks.record_sample(NodeId(3), UnixMillis(90_000_000), Instant::now());
        assert_eq!(clocks.trusted_median(&nodes), None);
        assert_eq!(clocks.latest(&nodes), Some(UnixMillis(90_000_000)));
        clocks.record_sample(NodeId(4), UnixMillis(10_300), Instant::now());
        assert_eq!(clocks.trusted_median(&nodes), None, "two of five agree");
        clocks.record_sample(NodeId(3), UnixMillis(9_900), Instant::now());
        assert_eq!(clocks.trusted_median(&nodes), Some(UnixMillis(10_000)));
    }
}
