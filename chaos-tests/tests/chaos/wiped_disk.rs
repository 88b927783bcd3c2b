//! A node loses its disk, returns under a new id, and is rebuilt while clients write.

use std::time::Duration;

use chaos_tests::run::{Load, create_sessions, fill_sessions};
use chaos_tests::target::Target;
use kit::{Cluster, until_within};
use rustix::process::Signal;

use crate::{dev, start_balanced};

/// Stores enough data that the leaders purge the beginning of their logs. Then only a snapshot can rebuild a node.
async fn cut_logs(cluster: &Cluster) {
    fill_sessions(cluster, 600, 30_000).await;
    let target = Target::of(cluster);
    until_within("the logs are cut", Duration::from_secs(30), || async {
        for position in 0..3 {
            let status = target.status(position).await.expect("the node answers");
            let mut shards = status.groups.iter().filter(|group| group.is_shard());
            if shards.any(|group| group.snapshot_index == 0) {
                return false;
            }
        }
        true
    })
    .await;
}

/// Checks that all shards of the rebuilt node came by a snapshot. It has not taken any itself yet.
async fn assert_came_by_snapshot(target: &Target) {
    let mine = target.status(2).await.expect("node 2 answers");
    for group in mine.groups.iter().filter(|group| group.is_shard()) {
        assert!(
            group.snapshot_index > 0,
            "{} was not rebuilt from a snapshot",
            group.group
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "a figure: `make measure` measures it; scenario 12 wipes disks under load"]
async fn a_wiped_node_returns_under_a_new_id_and_is_rebuilt_under_load() {
    let mut cluster = start_balanced(dev().with_setting("storage.shard_log=1MiB")).await;
    let sessions = create_sessions(&cluster, 8, None).await;
    cut_logs(&cluster).await;
    let target = Target::of(&cluster);
    let old = target.status(2).await.expect("node 2 answers").node;
    let gateways = target.only(&[0, 1]).gateways();
    let mut load = Load::start(&cluster, &sessions, &gateways, Duration::from_millis(20)).await;
    load.until_progress(400).await;

    cluster.signal(2, Signal::KILL);
    cluster.dev_node("wipe", 2);
    load.until_progress(400).await;
    cluster.dev_node("start", 2);
    let rebuilt = until_within(
        "the node is a voter everywhere and the old id is gone",
        Duration::from_secs(60),
        || async {
            let (Some(mine), Some(others)) = (target.status(2).await, target.status(0).await)
            else {
                return false;
            };
            mine.node != old
                && others.nodes.iter().all(|node| node.id != old)
                && others.groups.iter().all(|group| {
                    group.replicas.len() == 3
                        && group
                            .replicas
                            .iter()
                            .any(|replica| replica.node == mine.node && replica.role == "voter")
                        && group.replicas.iter().all(|replica| replica.node != old)
                })
        },
    )
    .await;
    assert_came_by_snapshot(&target).await;
    load.until_progress(400).await;
    load.finish().await;
    let counts = load.check(&cluster).await;
    println!("rebuilt after {rebuilt:?} under load: {counts:?}");
    assert_eq!(
        (counts.fail, counts.unknown),
        (0, 0),
        "a client noticed the fault"
    );

    // The rebuilt replicas are complete: without another node, they are part of the quorum.
    cluster.signal(0, Signal::KILL);
    let serves = || cluster.serves(2, &sessions[0]);
    until_within("the rebuilt node serves", Duration::from_secs(10), serves).await;
    load.check(&cluster).await;
    cluster.dev_node("start", 0);
    cluster.stop().await;
}
