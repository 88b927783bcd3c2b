//! The log time of a cluster whose wall clocks differ or jump, in virtual time.

use std::time::Duration;

use model::id::NodeId;
use model::time::{Clock as _, UnixMillis};

use crate::testing::{Cluster, shard};

const THREE_DAYS: i64 = 3 * 86_400_000;

/// Writes, and returns the log time of the write.
async fn time_of_a_write(cluster: &Cluster) -> UnixMillis {
    cluster.write(shard(0), 2, b"now").await;
    let leader = cluster.wait_for_leader(shard(0)).await;
    cluster.host(leader).progress_for_test(shard(0)).log_time()
}

fn assert_near(time: UnixMillis, wall: UnixMillis) {
    assert!(time.0.abs_diff(wall.0) < 1_000, "{time:?}, not {wall:?}");
}

#[tokio::test(start_paused = true)]
async fn after_a_long_stop_the_first_write_has_the_time_of_the_earlier_of_two_clocks() {
    for (seed, apart) in [(1, 2_000), (2, 90_000_000), (3, 0)] {
        let mut cluster = Cluster::started(seed, 3, 1).await;
        cluster.write(shard(0), 1, b"before").await;
        cluster.stop_all().await;
        cluster.clock(NodeId(1)).set_ahead(THREE_DAYS);
        cluster.clock(NodeId(2)).set_ahead(THREE_DAYS + apart);
        cluster.start_all_except(NodeId(3)).await;
        let time = time_of_a_write(&cluster).await;
        assert_near(time, cluster.clock(NodeId(1)).now());
        cluster.stop_all().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_follows_a_majority_of_clocks_that_stays_ahead_and_not_a_brief_jump() {
    let mut cluster = Cluster::started(4, 3, 1).await;
    let set_all = |ahead| (1..=3).for_each(|node| cluster.clock(NodeId(node)).set_ahead(ahead));
    for _ in 0..3 {
        set_all(THREE_DAYS);
        cluster.until_passed(Duration::from_secs(5)).await;
        set_all(0);
        cluster.until_passed(Duration::from_secs(1)).await;
    }
    let time = time_of_a_write(&cluster).await;
    assert_near(time, cluster.clock(NodeId(1)).now());
    set_all(THREE_DAYS);
    cluster.until_passed(Duration::from_secs(6)).await;
    cluster.until_passed(Duration::from_secs(6)).await;
    let time = time_of_a_write(&cluster).await;
    assert_near(time, cluster.clock(NodeId(1)).now());
    cluster.stop_all().await;
}

#[tokio::test(start_paused = true)]
async fn a_running_single_node_does_not_follow_a_jump_of_its_clock() {
    let mut cluster = Cluster::started(5, 1, 1).await;
    cluster.write(shard(0), 1, b"before").await;
    cluster.clock(NodeId(1)).set_ahead(THREE_DAYS);
    for _ in 0..5 {
        cluster.until_passed(Duration::from_secs(6)).await;
    }
    cluster.clock(NodeId(1)).set_ahead(0);
    cluster.until_passed(Duration::from_secs(1)).await;
    let time = time_of_a_write(&cluster).await;
    assert_near(time, cluster.clock(NodeId(1)).now());
    cluster.stop_all().await;
}
