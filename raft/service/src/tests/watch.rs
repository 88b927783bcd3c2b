//! Watches: order, resumption, coalescing, ends, and nodes without a replica.

use futures::StreamExt;
use interface::{Refused, WatchEvent, WatchStream};
use model::shard::Command;

use super::*;
use crate::testing::FakeRegion;
use model::placement;
use raft_api::shard::EventSink;

async fn watched(
    region: &FakeRegion,
    node: u64,
    session: SessionId,
    from: Option<u64>,
) -> Result<WatchStream, Failure> {
    let service = region.service(node);
    let watch = service.watch(TENANT, session, from.map(version)).await?;
    Ok(watch.changes)
}

/// A change in short: its kind, its revision, and whether it is a resync.
async fn next_change(changes: &mut WatchStream) -> Option<(&'static str, u64, bool)> {
    let next = tokio::time::timeout(Duration::from_secs(20), changes.next());
    Some(match next.await.expect("a change comes in time")? {
        WatchEvent::Updated { stored, resync } => ("updated", stored.version.revision, resync),
        WatchEvent::Deleted { version } => ("deleted", version.revision, false),
        WatchEvent::Expired { version } => ("expired", version.revision, false),
    })
}

/// A region of one node and one shard, with changed settings.
fn single_node(change: impl FnOnce(&mut ServiceConfig)) -> FakeRegion {
    let mut config = config();
    change(&mut config);
    FakeRegion::new(1, 1, 1, &config)
}

async fn puts(region: &FakeRegion, session: SessionId, count: usize) {
    for _ in 0..count {
        put(region, session, "{}").await.unwrap();
    }
}

#[tokio::test]
async fn changes_come_in_order_until_the_session_is_gone() {
    let region = region(3, 3);
    let session = create_session(&region, "{}").await;
    for node in [1, 2] {
        let mut changes = watched(&region, node, session, None).await.unwrap();
        let before = read(&region, 1, session).await.unwrap().version.revision;
        puts(&region, session, 3).await;
        for revision in before + 1..=before + 3 {
            assert_eq!(
                next_change(&mut changes).await,
                Some(("updated", revision, false))
            );
        }
    }
    let mut changes = watched(&region, 3, session, None).await.unwrap();
    delete(&region, session).await;
    assert_eq!(next_change(&mut changes).await, Some(("deleted", 8, false)));
    assert_eq!(next_change(&mut changes).await, None);
    let end = watched(&region, 3, session, None).await.map(|_| ());
    assert_eq!(end, Err(Failure::Refused(Refused::NotFound)));
}

#[tokio::test]
async fn a_watch_resumes_from_a_version_whole_or_with_a_resync() {
    let region = single_node(|config| config.history_bytes = 5000);
    let session = create_session(&region, "{}").await;
    puts(&region, session, 3).await;
    let mut changes = watched(&region, 1, session, Some(2)).await.unwrap();
    assert_eq!(next_change(&mut changes).await, Some(("updated", 3, false)));
    assert_eq!(next_change(&mut changes).await, Some(("updated", 4, false)));
    puts(&region, session, 30).await;
    let mut changes = watched(&region, 1, session, Some(2)).await.unwrap();
    assert_eq!(next_change(&mut changes).await, Some(("updated", 34, true)));
    puts(&region, session, 1).await;
    assert_eq!(
        next_change(&mut changes).await,
        Some(("updated", 35, false))
    );
}

#[tokio::test]
async fn a_slow_watcher_gets_the_newest_version_marked_as_a_resync() {
    let region = single_node(|config| config.watcher_queue = 4);
    let session = create_session(&region, "{}").await;
    let mut changes = watched(&region, 1, session, None).await.unwrap();
    puts(&region, session, 9).await;
    assert_eq!(next_change(&mut changes).await, Some(("updated", 10, true)));
    puts(&region, session, 1).await;
    assert_eq!(
        next_change(&mut changes).await,
        Some(("updated", 11, false))
    );
}

#[tokio::test]
async fn a_snapshot_that_replaces_the_state_begins_anew() {
    let region = region(1, 1);
    let session = create_session(&region, "{}").await;
    let mut changes = watched(&region, 1, session, None).await.unwrap();
    puts(&region, session, 2).await;
    let group = placement::ShardTable::new(3).group_of(session, region.region());
    region.service(1).snapshot_installed(group);
    assert_eq!(next_change(&mut changes).await, Some(("updated", 3, true)));
}

#[tokio::test]
async fn a_watch_delivers_the_expiry_of_a_session_and_its_renewal() {
    let region = region(2, 1);
    let expires = |seconds| {
        let at = region.clock.now().plus(Duration::from_secs(seconds));
        let at = model::date::format_date(at);
        format!(r#"{{"timestamps":{{"expires":"{at}"}}}}"#)
    };
    let session = create_session(&region, &expires(10)).await;
    let mut here = watched(&region, 1, session, None).await.unwrap();
    let mut there = watched(&region, 2, session, None).await.unwrap();
    region.clock.advance(Duration::from_secs(11));
    region.group(session).commit(Command::Sweep);
    assert_eq!(next_change(&mut here).await, Some(("expired", 1, false)));
    assert_eq!(next_change(&mut there).await, Some(("expired", 1, false)));
    put(&region, session, &expires(10)).await.unwrap();
    assert_eq!(next_change(&mut here).await, Some(("updated", 2, false)));
    assert_eq!(next_change(&mut there).await, Some(("updated", 2, false)));
}

#[tokio::test]
async fn a_watch_on_a_node_without_a_replica_delivers_changes_too() {
    let region = region(3, 2);
    let session = create_session(&region, "{}").await;
    puts(&region, session, 2).await;
    let mut changes = watched(&region, 3, session, Some(2)).await.unwrap();
    assert_eq!(next_change(&mut changes).await, Some(("updated", 3, false)));
    puts(&region, session, 2).await;
    assert_eq!(next_change(&mut changes).await, Some(("updated", 5, true)));
    delete(&region, session).await;
    assert_eq!(next_change(&mut changes).await, Some(("deleted", 6, false)));
    assert_eq!(next_change(&mut changes).await, None);
}

#[tokio::test]
async fn watches_are_bounded_and_end_with_the_node() {
    let region = single_node(|config| config.max_watchers = 1);
    let session = create_session(&region, "{}").await;
    let mut changes = watched(&region, 1, session, None).await.unwrap();
    let more = watched(&region, 1, session, None).await.map(|_| ());
    assert!(matches!(more, Err(Failure::Unavailable { .. })));
    region.service(1).close();
    assert_eq!(next_change(&mut changes).await, None);
}

#[tokio::test]
async fn a_large_version_that_is_gone_when_it_is_sent_is_skipped_with_a_resync() {
    let region = single_node(|config| config.cache_bytes = 0);
    let session = create_session(&region, "{}").await;
    let mut changes = watched(&region, 1, session, None).await.unwrap();
    for name in ["a", "b"] {
        let mut raw = vec![0; 400_000];
        blake3::Hasher::new().finalize_xof().fill(&mut raw);
        let body = format!(r#"{{"name":"{name}","extra":"{}"}}"#, hex::encode(raw));
        put(&region, session, &body).await.unwrap();
    }
    assert_eq!(next_change(&mut changes).await, Some(("updated", 3, true)));
    puts(&region, session, 1).await;
    assert_eq!(next_change(&mut changes).await, Some(("updated", 4, false)));
}

#[tokio::test(start_paused = true)]
async fn a_watch_gets_each_version_across_splits_in_either_half() {
    for slot in [1, 4000, 5400] {
        let region = region(2, 2);
        let (session, splitter) = (create_in_slot(&region, slot).await, region.splitter());
        let mut changes = watched(&region, 2, session, None).await.unwrap();
        let mut revision = 1;
        for parent in [0, 3] {
            puts(&region, session, 2).await;
            splitter.split(ShardId(parent)).await;
            puts(&region, session, 1).await;
            for _ in 0..3 {
                revision += 1;
                assert_eq!(
                    next_change(&mut changes).await,
                    Some(("updated", revision, false)),
                    "slot {slot}"
                );
            }
        }
        delete(&region, session).await;
        assert_eq!(next_change(&mut changes).await, Some(("deleted", 8, false)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_starts_before_the_child_is_open_gets_each_version_from_its_replica() {
    let region = region(2, 2);
    let (session, splitter) = (create_in_slot(&region, 4000).await, region.splitter());
    let split = splitter.publish(ShardId(0)).await;
    let mut starting = Box::pin(watched(&region, 2, session, None));
    let waited = tokio::time::timeout(Duration::from_millis(300), &mut starting).await;
    assert!(waited.is_err());
    splitter.divide(split);
    let mut changes = starting.await.unwrap();
    puts(&region, session, 2).await;
    assert_eq!(next_change(&mut changes).await, Some(("updated", 2, false)));
    assert_eq!(next_change(&mut changes).await, Some(("updated", 3, false)));
}
