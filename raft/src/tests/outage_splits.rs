//! A recovery from survivors that are several splits apart.

use std::sync::Arc;
use std::time::Duration;

use model::format::Format;
use model::id::{GroupId, NodeId, SessionId, ShardId, Slot, TenantId};
use model::meta::{MetaCommand, SplitCommand};
use model::placement::ShardTable;
use model::shard::split::SplitState;
use model::shard::{Command, Erase, Record};
use storage::disk::CrashKeeps;
use storage::log::LogEngine;
use tokio::time::Instant;

use crate::host::recovery::RecoveryError;
use crate::testing::{Cluster, region, shard};

/// Has seen all splits.
const AHEAD: NodeId = NodeId(1);
/// Has applied none.
const BEHIND: NodeId = NodeId(3);

/// One session in each quarter of the slots.
fn sessions() -> [SessionId; 4] {
    [0, 1, 2, 3].map(|quarter| {
        SessionId::new(
            region(),
            Slot::wrapping(quarter * (Slot::COUNT / 4)),
            [1; 16],
        )
    })
}

fn table(cluster: &Cluster, node: NodeId) -> ShardTable {
    cluster.host(node).map().borrow().regions[&region()].table()
}

/// Waits until a node has so many shards, each pruned to its slots, and asserts that they have all sessions.
async fn must_have(cluster: &Cluster, node: NodeId, shards: u16, case: &str) {
    let is_settled = |cluster: &Cluster| {
        let table = table(cluster, node);
        let is_pruned = |number| {
            let replica = cluster.replica(node, shard(number));
            let own = replica.and_then(|it| SplitState::load(&it.view().ok()?).ok());
            own.is_some_and(|own| {
                own.stage.is_none() && own.slots == Some(table.slots(ShardId(number)))
            }) && cluster
                .host(node)
                .map()
                .borrow()
                .split_of(shard(number))
                .is_none()
        };
        table.shards() == shards && (0..shards).all(is_pruned)
    };
    cluster
        .until(
            &format!("{case}: node {node} has {shards} shards"),
            is_settled,
        )
        .await;
    for session in sessions() {
        let replica = cluster.group(node, table(cluster, node).group_of(session, region()));
        let record = Record::load(&replica.view().unwrap(), TenantId::DEFAULT, session);
        assert!(matches!(record, Ok(Some(_))), "{case}: {session}");
    }
}

async fn split(cluster: &Cluster, node: NodeId, parent: u16, case: &str) {
    let split = table(cluster, node).halve(ShardId(parent)).unwrap();
    let meta = cluster.host(node).handle().topology.meta().unwrap();
    meta.change(MetaCommand::Split(region(), SplitCommand::Begin(split)))
        .await
        .unwrap();
    must_have(cluster, node, split.child.0 + 1, case).await;
}

/// A stopped cluster whose one shard has become four. With `has_log`, [`BEHIND`] has the first split in its log.
async fn three_splits_apart(seed: u64, has_log: bool) -> Cluster {
    let mut cluster = Cluster::started(seed, 3, 1).await;
    let is_newest = |cluster: &Cluster| cluster.host(AHEAD).status().format == Format::NEWEST.0;
    cluster.until("the cluster is created", is_newest).await;
    cluster.until_passed(Duration::from_secs(5)).await;
    let leader = cluster.group(cluster.wait_for_leader(shard(0)).await, shard(0));
    cluster.state_disk(BEHIND).set_full(has_log);
    for session in sessions() {
        let erase = Erase::Session {
            session,
            notify_regions: false,
        };
        let deadline = Instant::now() + Duration::from_secs(2);
        leader
            .propose(Command::Erase(TenantId::DEFAULT, erase), deadline)
            .await
            .unwrap();
    }
    if has_log {
        split(&cluster, AHEAD, 0, "before").await;
    }
    cluster.until_passed(Duration::from_secs(1)).await;
    cluster.kill(BEHIND, CrashKeeps::Everything).await;
    cluster.until_passed(Duration::from_secs(3)).await;
    cluster.state_disk(BEHIND).set_full(false);
    for parent in [0, 1, 0].into_iter().skip(has_log.into()) {
        split(&cluster, AHEAD, parent, "before").await;
    }
    cluster.stop_all().await;
    cluster.until_passed(Duration::from_secs(1)).await;
    cluster
}

/// Takes replicas from [`AHEAD`], as if they were on other nodes.
fn take_away(cluster: &Cluster, groups: &[GroupId]) {
    let disk = Arc::new(cluster.log_disk(AHEAD).clone());
    let (log, _) = LogEngine::open(disk, cluster.tuning.log.clone()).unwrap();
    for group in groups {
        cluster.state_disk(AHEAD).remove_group(group.to_raw());
        log.remove_group(group.to_raw(), Box::new(Result::unwrap));
    }
    log.close().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_replica_from_before_three_splits_provides_every_shard_that_is_missing() {
    let cases = [
        (false, [BEHIND, AHEAD], vec![shard(1), shard(2), shard(3)]),
        (false, [AHEAD, BEHIND], vec![shard(0), shard(2)]),
        (false, [AHEAD, BEHIND], vec![GroupId::Meta, shard(1)]),
        (true, [AHEAD, BEHIND], vec![shard(1), shard(2)]),
        (true, [BEHIND, AHEAD], (0..4).map(shard).collect()),
    ];
    for (seed, (has_log, [own, other], missing)) in (50..).zip(cases) {
        let case = format!("seed {seed}");
        let mut cluster = Box::pin(three_splits_apart(seed, has_log)).await;
        take_away(&cluster, &missing);
        let report = cluster.recover_with(own, &[other], true).expect(&case);
        assert_eq!(report.lost_ids, [], "{case}");
        cluster.start(own).await.unwrap();
        cluster.until_passed(Duration::from_secs(3)).await;
        must_have(&cluster, own, 4, &case).await;
        split(&cluster, own, 0, &case).await;
        cluster.stop_all().await;
    }
}

#[tokio::test(start_paused = true)]
async fn shards_that_an_interrupted_recovery_has_divided_reach_a_new_node() {
    let mut cluster = Box::pin(three_splits_apart(60, false)).await;
    take_away(&cluster, &[shard(0), shard(1), shard(3)]);
    for syncs in 0.. {
        cluster.log_disk(BEHIND).interrupt_sync(syncs);
        let ended = cluster.recover_with(BEHIND, &[AHEAD], true);
        cluster.cut_power(BEHIND, CrashKeeps::Nothing);
        if matches!(ended, Err(RecoveryError::GivenUp(_))) {
            break;
        }
        assert!(syncs < 100, "{ended:?}");
    }
    cluster.start(BEHIND).await.unwrap();
    cluster.until_passed(Duration::from_secs(3)).await;
    must_have(&cluster, BEHIND, 4, "recovered").await;
    let new = cluster.admit(BEHIND, None).await;
    cluster.until_passed(Duration::from_secs(9)).await;
    must_have(&cluster, new, 4, "joined").await;
    cluster.stop_all().await;
}
