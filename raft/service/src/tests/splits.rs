//! Requests in one region whose shards split, with tables that are ahead of a shard or behind it.

use futures::future::join5;
use interface::{JournalPositions, ListRequest, SearchRequest};
use model::calendar::Month;
use model::id::{GroupId, NodeId, RegionId};
use model::shard::IdempotencyTag;
use model::tenant::service::Tenancy as _;
use tokio::time::{Instant, timeout};

use super::*;
use crate::error::TryError;
use crate::tenancy::storage_limits::LiveBytesQuery;
use crate::testing::requests::{first_page, named_write};

const TIME: Duration = Duration::from_secs(5);
const MOMENT: Duration = Duration::from_millis(300);

fn page(limit: usize) -> ListRequest {
    first_page(TENANT, limit, TIME)
}

/// Sessions named `shop-0` and so on, in the order of their ids.
async fn named_sessions(region: &FakeRegion, count: u16) -> Vec<SessionId> {
    let mut sessions = Vec::new();
    for number in 0..count {
        let id = id_in_slot(region, Slot::COUNT / count * number);
        let save = named_write(
            &format!("shop-{number}"),
            write(region, id, WriteOp::Put(blob("{}"))),
        );
        sessions.push(region.write_named(1, save).await.unwrap().session);
    }
    sessions
}

#[tokio::test(start_paused = true)]
async fn requests_wait_while_table_and_shard_differ_and_then_miss_nothing() {
    for (nodes, replicas) in [(1, 1), (3, 3), (4, 3)] {
        for is_behind in [false, true] {
            let region = region(nodes, replicas);
            let (service, splitter) = (region.service(nodes), region.splitter());
            let (kept, given) = (
                create_in_slot(&region, 1).await,
                create_in_slot(&region, 4000).await,
            );
            if is_behind {
                splitter.hold_tables(NodeId(nodes));
            }
            let split = splitter.publish(ShardId(0)).await;
            if is_behind {
                splitter.divide(split);
            }
            assert_eq!(version_at(&region, nodes, kept).await, Version::FIRST);
            let (tenancy, month) = (region.tenancy(nodes), Month::of(region.clock.now()));
            let mut requests = Box::pin(join5(
                region.write(
                    nodes,
                    write(&region, given, WriteOp::Put(blob(r#"{"name":"a"}"#))),
                ),
                read(&region, nodes, given),
                service.list(page(10), &NoPermit),
                service.revisions(TENANT, given, TIME),
                tenancy.month(TENANT, month),
            ));
            assert!(timeout(MOMENT, &mut requests).await.is_err());
            if is_behind {
                splitter.release_tables(NodeId(nodes));
            } else {
                splitter.divide(split);
            }
            let (written, read, listed, older, billed) = timeout(MOMENT, requests).await.unwrap();
            assert_eq!(written.unwrap().version, version(2));
            assert_eq!(read.unwrap().session, given);
            let listed = listed.unwrap();
            let ids: Vec<_> = listed.sessions.iter().map(|row| row.session).collect();
            assert_eq!((ids, listed.total), (vec![kept, given], 2));
            older.unwrap();
            assert_eq!(billed.unwrap().sessions, 2);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_bill_through_a_node_with_an_old_table_has_the_new_sessions_of_the_child() {
    let region = region(2, 2);
    let splitter = region.splitter();
    create_in_slot(&region, 4000).await;
    splitter.hold_tables(NodeId(2));
    splitter.split(ShardId(0)).await;
    create_in_slot(&region, 4001).await;
    let tenancy = region.tenancy(2);
    let mut billed = tenancy.month(TENANT, Month::of(region.clock.now()));
    assert!(timeout(MOMENT, &mut billed).await.is_err());
    splitter.release_tables(NodeId(2));
    assert_eq!(billed.await.unwrap().sessions, 2);
}

#[tokio::test(start_paused = true)]
async fn a_list_and_a_search_have_each_session_once_although_shards_split_between_pages() {
    let region = FakeRegion::new(2, 1, 1, &config());
    let (sessions, service, splitter) = (
        named_sessions(&region, 40).await,
        region.service(2),
        region.splitter(),
    );
    let mut list = page(3);
    let mut search = SearchRequest {
        filter: page(3),
        prefix: Some("shop".to_owned()),
        unusable: false,
        without: Vec::new(),
        after: None,
    };
    let (mut listed, mut found) = (Vec::new(), Vec::new());
    let (mut parents, mut last) = ([0, 1, 0, 2, 1, 4].into_iter(), None);
    while found.is_empty() || list.after.is_some() || search.after.is_some() {
        if listed.is_empty() || list.after.is_some() {
            let page = service.list(list.clone(), &NoPermit).await.unwrap();
            assert_eq!(page.total, 40);
            listed.extend(page.sessions.iter().map(|row| row.session));
            list.after = page.next;
        }
        if found.is_empty() || search.after.is_some() {
            let page = service.search(search.clone()).await.unwrap();
            found.extend(page.sessions.iter().map(|row| row.session));
            search.after = page.next;
        }
        assert!(!found.is_empty() && listed.len().max(found.len()) <= 40);
        // The next page is read while both halves have all rows.
        if let Some(split) = last.take() {
            splitter.finish(split).await;
        }
        if let Some(parent) = parents.next() {
            splitter.divide(*last.insert(splitter.publish(ShardId(parent)).await));
        }
    }
    found.sort_unstable();
    assert_eq!((&listed, &found), (&sessions, &sessions));
    let later = service
        .list(
            ListRequest {
                offset: 17,
                ..page(2)
            },
            &NoPermit,
        )
        .await
        .unwrap();
    assert_eq!(
        Vec::from_iter(later.sessions.iter().map(|row| row.session)),
        sessions[17..19]
    );
}

/// The ids of a list from this page to its end.
async fn listed_from(region: &FakeRegion, mut list: ListRequest) -> Vec<SessionId> {
    let (service, mut ids) = (region.service(1), Vec::new());
    loop {
        let page = service.list(list.clone(), &NoPermit).await.unwrap();
        ids.extend(page.sessions.iter().map(|row| row.session));
        if page.next.is_none() {
            return ids;
        }
        (list.after, list.offset) = (page.next, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn cursors_and_offsets_from_before_a_split_hold_for_sessions_of_a_region_that_has_left() {
    let region = region(1, 1);
    let service = region.service(1);
    for number in 0..24 {
        let born = RegionId::new(number % 3).unwrap();
        let id = SessionId::new(born, Slot::wrapping(number * 680), secret::random());
        let homes = &service.parts.core.homes.home_cache;
        homes.learn(id, region.region(), 0);
        let create = WriteOp::Create(blob(r#"{"name":"a"}"#));
        region.write(1, write(&region, id, create)).await.unwrap();
    }
    let all = listed_from(&region, page(100)).await;
    assert!(all.len() == 24 && !all.is_sorted());
    let mut cursors = vec![None];
    for limit in 1..24 {
        cursors.push(service.list(page(limit), &NoPermit).await.unwrap().next);
    }
    for parent in [0, 2, 3] {
        region.splitter().split(ShardId(parent)).await;
        for (at, after) in cursors.iter().copied().enumerate() {
            for (offset, name) in [
                (0, None),
                (5, None),
                (11, None),
                (0, Some("a")),
                (5, Some("a")),
            ] {
                let list = ListRequest {
                    after,
                    offset,
                    name: name.map(str::to_owned),
                    ..page(4)
                };
                let rest = &all[all.len().min(at + offset)..];
                assert_eq!(
                    listed_from(&region, list).await,
                    rest,
                    "{at} {offset} {name:?}"
                );
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn names_and_idempotency_keys_lead_to_the_same_sessions_after_splits() {
    let region = region(2, 2);
    let sessions = named_sessions(&region, 12).await;
    let create = || WriteRequest {
        idempotency: Some(IdempotencyTag {
            key: [1; 32],
            fingerprint: [2; 32],
        }),
        ..write(
            &region,
            id_in_slot(&region, 4000),
            WriteOp::Create(blob("{}")),
        )
    };
    let first = region.write(1, create()).await.unwrap().session;
    for parent in 0..4 {
        region.splitter().split(ShardId(parent)).await;
    }
    for (number, session) in sessions.into_iter().enumerate() {
        let request = write(&region, new_session(&region), WriteOp::Put(blob("{}")));
        let saved = region.write_named(2, named_write(&format!("shop-{number}"), request));
        assert_eq!(saved.await.unwrap().session, session);
    }
    let again = region.write(2, create()).await.unwrap();
    assert_eq!((again.session, again.replayed), (first, true));
}

#[tokio::test(start_paused = true)]
async fn the_journal_reports_a_gap_at_a_split_and_then_has_the_changes_of_the_child() {
    let region = region(2, 1);
    let (session, mut positions) = (create_in_slot(&region, 4000).await, JournalPositions::new());
    let mut changed = async || {
        let changed = region
            .service(2)
            .changed(&page(10), &mut positions)
            .await
            .unwrap();
        (changed.sessions.len(), changed.resync)
    };
    changed().await;
    assert_eq!(changed().await, (0, false));
    region.splitter().split(ShardId(0)).await;
    assert_eq!(changed().await, (0, true));
    put(&region, session, r#"{"name":"a"}"#).await.unwrap();
    assert_eq!(changed().await, (1, false));
}

#[tokio::test(start_paused = true)]
async fn a_receipt_waits_for_the_other_half_and_for_a_node_that_has_not_heard_of_the_split() {
    let region = region(2, 2);
    let (session, service, splitter) = (
        create_in_slot(&region, 4000).await,
        region.service(1),
        region.splitter(),
    );
    splitter.hold_tables(NodeId(2));
    let split = splitter.publish(ShardId(0)).await;
    splitter.divide(split);
    let receipt = service.erase(TENANT, session, TIME).await.unwrap();
    assert_eq!(receipt.nodes, [NodeId(1), NodeId(2)]);
    splitter.finish(split).await;
    let receipt = async || service.erasure(TENANT, session).await.unwrap().unwrap();
    assert_eq!(receipt().await.nodes, [NodeId(2)]);
    splitter.release_tables(NodeId(2));
    assert!(receipt().await.is_complete());
}

#[tokio::test(start_paused = true)]
async fn an_undeletion_through_a_node_with_an_old_table_follows_the_session() {
    let region = region(2, 2);
    let (session, service, splitter) = (
        create_in_slot(&region, 4000).await,
        region.service(2),
        region.splitter(),
    );
    delete(&region, session).await;
    splitter.hold_tables(NodeId(2));
    splitter.split(ShardId(0)).await;
    let mut back = service.undelete(TENANT, session, Policy::default(), None, TIME);
    assert!(timeout(MOMENT, &mut back).await.is_err());
    splitter.release_tables(NodeId(2));
    assert_eq!(
        back.await.unwrap().version,
        version_at(&region, 1, session).await
    );
}

#[tokio::test(start_paused = true)]
async fn a_last_round_that_ends_at_the_deadline_does_not_hide_a_split() {
    let region = region(2, 2);
    let (service, splitter) = (region.service(1), region.splitter());
    splitter.hold_tables(NodeId(1));
    splitter.split(ShardId(0)).await;
    let (core, query) = (&service.parts.core, LiveBytesQuery(TENANT));
    let shards = || core.regions.shards_of(&core.node.links()?, TENANT);
    let deadline = Instant::now() + TIME;
    let mut answers = Box::pin(core.router.query_each(&shards, &query, deadline));
    assert!(timeout(MOMENT, &mut answers).await.is_err());
    let parent = GroupId::Shard(region.region(), ShardId(0));
    region.group_by_id(parent).lead(None);
    let answers = answers.await.unwrap();
    assert_eq!(answers[0].1, Err(TryError::OTHER_SHARD));
    assert_eq!(answers[1].1, Ok(0));
}
