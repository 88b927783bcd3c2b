//! Log time, the median of the wall clocks, and the cluster's clock.

use std::sync::atomic::{AtomicU64, Ordering};

use super::*;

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

/// The median that a node gets whose own clock shows `own`, after probes of two nodes. These showed 10,000 in their
/// answers, which took 200 ms.
async fn median_after_slow_probes(own: u64) -> u64 {
    let clocks = NodeClocks::new(NodeId(1), Arc::new(Wall(AtomicU64::new(own))));
    let asked = Instant::now();
    tokio::time::advance(Duration::from_millis(200)).await;
    clocks.record_sample(NodeId(2), UnixMillis(10_000), asked);
    clocks.record_sample(NodeId(3), UnixMillis(10_000), asked);
    let median = clocks.trusted_median(&[1, 2, 3].map(NodeId));
    median.expect("three are known").0
}

#[tokio::test(start_paused = true)]
async fn a_slow_probe_does_not_make_equal_clocks_differ() {
    // The time is lost before the answer, as when a connection is set up; on both ways; after the answer.
    for own in [10_000, 10_100, 10_200] {
        assert_eq!(median_after_slow_probes(own).await, own);
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_probe_at_most_doubles_a_small_difference_of_clocks() {
    assert_eq!(median_after_slow_probes(9_998).await, 10_002);
    assert_eq!(median_after_slow_probes(10_203).await, 10_197);
}

#[tokio::test(start_paused = true)]
async fn a_node_with_a_clearly_wrong_clock_errs_by_half_a_round_trip_at_most() {
    for own in [9, 9_500, 10_700, 7_200_000] {
        assert_eq!(median_after_slow_probes(own).await, 10_100, "{own}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_earliest_time_is_that_which_a_majority_of_clocks_has_reached() {
    let clocks = NodeClocks::new(NodeId(1), Arc::new(Wall(AtomicU64::new(50_000))));
    let nodes = [1, 2, 3, 4, 5].map(NodeId);
    let mut seen = Vec::new();
    for (node, wall) in [(2, 90_000), (3, 10), (4, 40_000), (5, 70_000)] {
        clocks.record_sample(NodeId(node), UnixMillis(wall), Instant::now());
        seen.push(clocks.earliest(&nodes).map(|time| time.0));
    }
    assert_eq!(seen, [None, Some(10), Some(40_000), Some(50_000)]);
}

#[tokio::test(start_paused = true)]
async fn after_a_sleep_log_time_is_in_doubt_until_a_majority_of_clocks_is_known() {
    let time = LogTime::default();
    time.start(UnixMillis(0), Some(UnixMillis(0)));
    assert!(time.compared_at().is_some());
    time.woke();
    time.keep_up_with(None, 3);
    assert_eq!(time.compared_at(), None);
    time.keep_up_with(Some(UnixMillis(28_800_000)), 3);
    assert_eq!(time.compared_at(), Some(Instant::now()));
    assert_eq!(time.next(), Some(UnixMillis(28_800_000)));
}
