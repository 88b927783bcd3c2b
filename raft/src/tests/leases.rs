//! When a leader may count on the promises of its followers.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;

use super::others;
use crate::shard::ShardGroup;
use crate::testing::{Cluster, read, shard, write};
use crate::transport::testing::Link;

/// A link on which every message takes this long.
const fn late(millis: u64) -> Link {
    let delay = Duration::from_millis(millis);
    Link {
        delay: delay..=delay,
        loss: 0.0,
    }
}

/// Reads repeatedly until `end`, and calls `check` after each read that is linearizable.
async fn read_until(end: Instant, replica: &dyn ShardGroup, check: impl Fn(&dyn ShardGroup)) {
    while Instant::now() < end {
        if replica.barrier(Duration::from_millis(50)).await.is_ok() {
            check(replica);
        }
        tokio::task::yield_now().await;
    }
}

/// A write is under way when the leader's messages stop arriving. Its followers' answers are late: the first one
/// commits the write, so the leader sends that commit to the other follower, whose old answer then arrives. Meanwhile
/// the two followers have a new leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_answer_does_not_renew_the_lease_of_a_leader_that_is_cut_off() {
    let mut cluster = Cluster::started(31, 3, 1).await;
    let group = shard(0);
    cluster.write(group, 1, b"old").await;
    let old = cluster.wait_for_leader(group).await;
    let others = others(old);
    for (node, millis) in others.iter().zip([900, 960]) {
        cluster.net.set_link(*node, old, late(millis));
    }
    let last = |cluster: &Cluster, node| cluster.shard_status(node).last_index;
    let before = last(&cluster, old);
    let leads = cluster.group(old, group);
    let mut proposed = JoinSet::new();
    proposed.spawn({
        let leads = cluster.group(old, group);
        async move { write(&*leads, 2, b"under way").await }
    });
    cluster
        .until("both followers have the write", |cluster| {
            others.iter().all(|node| last(cluster, *node) > before)
        })
        .await;
    let cut = Instant::now();
    for node in &others {
        cluster.net.cut(old, *node);
    }
    let new = |cluster: &Cluster| {
        let mut others = others.iter().map(|node| cluster.group(*node, group));
        others.find(|replica| replica.is_leader())
    };
    cluster
        .until("another leads", |cluster| new(cluster).is_some())
        .await;
    write(&*new(&cluster).unwrap(), 3, b"new").await.unwrap();
    let all_answers_came = cut + Duration::from_millis(1150);
    read_until(all_answers_came, &*leads, |leads| {
        assert!(
            read(leads, 3).is_some(),
            "stale {:?} after the cut",
            cut.elapsed()
        );
    })
    .await;
    cluster.net.heal_all();
    cluster.stop_all().await;
}
