//! A follower commits only what the sender of an append has committed.

use std::time::Duration;

use super::others;
use crate::kinds;
use crate::message::{self, Writer};
use crate::testing::{Cluster, shard};
use crate::transport::{Call, Lane};
use crate::types::{Payload, Vote, log_id};

/// Released versions send such an append: an uncommitted entry, with the commit index of a later leadership that has
/// replaced this entry.
#[tokio::test(start_paused = true)]
async fn a_follower_ignores_the_commit_index_of_a_later_leadership() {
    let mut cluster = Cluster::started(9, 3, 1).await;
    cluster.write(shard(0), 1, b"committed").await;
    let leader = cluster.wait_for_leader(shard(0)).await;
    let follower = others(leader)[0];
    let replica = cluster.group(follower, shard(0));
    replica.barrier(Duration::from_secs(3)).await.unwrap();
    let progress = cluster.host(follower).progress_for_test(shard(0));
    let last = progress.applied().unwrap();
    let term = last.leader_id.term;

    let mut append = Writer::new(128);
    append.vote(&Vote::new_committed(term, leader.0));
    append.option(Some(&last), Writer::log_id);
    let later = log_id(term + 2, leader.0, last.index + 2);
    append.option(Some(&later), Writer::log_id);
    append.count(1);
    append.log_id(&log_id(term, leader.0, last.index + 1));
    append.bytes(&message::encode_payload(&Payload::Blank));
    let call = Call {
        lane: Lane::Data,
        kind: kinds::APPEND,
        group: shard(0),
        body: append.finish(),
        timeout: Duration::from_secs(1),
    };
    let peer = cluster.host(leader).transport_for_test().peer(follower);
    let answer = message::decode_appended(peer.call(call).await.unwrap());
    assert!(matches!(answer, Ok(Ok(_))), "the entry is accepted");

    cluster.until_passed(Duration::from_millis(200)).await;
    assert_eq!(progress.applied(), Some(last));
    cluster.stop_all().await;
}
