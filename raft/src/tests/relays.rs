//! Two of three nodes do not reach each other, and both reach the third.

use std::time::Duration;

use bytes::Bytes;
use model::id::NodeId;
use tokio::time::{Instant, sleep};

use crate::shard::PeerError;
use crate::testing::{Cluster, shard};

const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);
const THREE: NodeId = NodeId(3);

/// Calls the service of a node. The answer begins with the caller's id.
async fn ask(cluster: &Cluster, from: NodeId, to: NodeId) -> Result<Bytes, PeerError> {
    let (peers, body) = (cluster.host(from).handle().peers, Bytes::from_static(b"?"));
    peers.call(to, shard(0), body, Duration::from_secs(1)).await
}

/// Calls repeatedly until the result is `end`.
async fn until_asked(cluster: &Cluster, from: NodeId, to: NodeId, end: Result<Bytes, PeerError>) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while ask(cluster, from, to).await != end {
        assert!(Instant::now() < deadline, "{from} asks {to}: never {end:?}");
        sleep(Duration::from_millis(50)).await;
    }
}

fn answer(from: NodeId) -> Bytes {
    [&from.0.to_be_bytes(), &b"?"[..]].concat().into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_to_a_node_that_is_not_reached_are_relayed() {
    let mut cluster = Cluster::started(31, 3, 1).await;
    assert_eq!(ask(&cluster, ONE, TWO).await, Ok(answer(ONE)));
    cluster.net.isolate(ONE, &[TWO]);
    assert!(ask(&cluster, ONE, TWO).await.is_err(), "not known yet");
    until_asked(&cluster, ONE, TWO, Ok(answer(ONE))).await;
    until_asked(&cluster, TWO, ONE, Ok(answer(TWO))).await;
    // No node reaches the second one, so no call is relayed.
    cluster.net.isolate(THREE, &[TWO]);
    until_asked(&cluster, ONE, TWO, Err(PeerError::NotSent)).await;
    cluster.net.heal_all();
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_does_not_reach_a_voter_gives_way_to_one_that_does() {
    let mut cluster = Cluster::started(32, 3, 1).await;
    // By its number the first node should lead the first shard.
    let leads = |node: NodeId| move |cluster: &Cluster| cluster.group(node, shard(0)).is_leader();
    cluster.until("the first node leads", leads(ONE)).await;
    cluster.net.isolate(ONE, &[TWO]);
    cluster.until("the third node leads", leads(THREE)).await;
    cluster.write(shard(0), 1, b"one").await;
    let replica = cluster.group(TWO, shard(0));
    replica.barrier(Duration::from_secs(3)).await.unwrap();
    cluster.net.heal_all();
    cluster
        .until("the first node leads again", leads(ONE))
        .await;
    cluster.stop_all().await;
}
