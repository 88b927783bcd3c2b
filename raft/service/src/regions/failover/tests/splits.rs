//! Shards split on either side of a stream of changes, also just before a region is lost.

use futures::future::join_all;
use model::id::NodeId;
use tokio::time::timeout;

use super::*;
use crate::testing::requests::first_page;

/// Slots of the first shard: two that it keeps, and two that it gives to its child.
const SLOTS: [u16; 4] = [1, 2000, 3000, 5000];

/// Clients whose writes wait for the successor, and a session in each of [`SLOTS`], named `1`.
async fn strict_clients() -> (Clients, Vec<SessionId>) {
    let regions = FakeRegions::new([1.0; 3]);
    let tenant = make_tenant(&regions, "payg", STRICT, &[]).await;
    let (users, mut ids) = (Clients { regions, tenant }, Vec::new());
    for slot in SLOTS {
        let id = users.create_in_slot(slot).await;
        users.write(EU, id, 1).await.unwrap();
        ids.push(id);
    }
    (users, ids)
}

impl Clients {
    /// Kills `eu`, and asserts that its successor serves the sessions with this name.
    async fn lose_first_region(&self, ids: &[SessionId], name: u64) {
        self.regions.kill(EU);
        for id in ids {
            let found = until("it is taken over", async || self.name(US, *id).await).await;
            assert_eq!(found, name.to_string());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_from_before_a_split_waits_for_the_stream_of_the_child() {
    let (users, ids) = strict_clients().await;
    let splitter = users.regions.splitter(EU);
    splitter.hold_tables(NodeId(1));
    let split = splitter.publish(ShardId(0)).await;
    users.regions.cut(EU, US);
    let mut write = Box::pin(users.write(EU, ids[2], 2));
    assert!(
        timeout(Duration::from_millis(100), &mut write)
            .await
            .is_err()
    );
    let child = splitter.divide(split);
    child.lead(None);
    splitter.release_tables(NodeId(1));
    users.regions.heal(EU, US);
    // The parent's feed passes the number of the write.
    let waited = timeout(Duration::from_secs(3), &mut write);
    let (waited, ()) = tokio::join!(waited, users.until_written(EU, ids[0], 2));
    assert!(waited.is_err(), "the successor lacks the write");
    child.lead(Some(NodeId(1)));
    write.await.unwrap();
    users.lose_first_region(&[ids[0], ids[2]], 2).await;
}

#[tokio::test(start_paused = true)]
async fn writes_go_on_within_a_second_while_both_regions_split() {
    let (users, ids) = strict_clients().await;
    let mut splits = Box::pin(async {
        for (region, parent) in [(EU, 0), (US, 0), (US, 0), (EU, 3), (AP, 0), (US, 3)] {
            users.regions.splitter(region).split(ShardId(parent)).await;
        }
    });
    let write_all = async |number| {
        let begun = Instant::now();
        for end in join_all(ids.iter().map(|id| users.write(EU, *id, number))).await {
            end.unwrap();
        }
        assert!(
            begun.elapsed() < Duration::from_secs(1),
            "{:?}",
            begun.elapsed()
        );
    };
    let (mut number, mut is_over) = (1, false);
    while !is_over {
        number += 1;
        let step = timeout(Duration::from_millis(80), &mut splits);
        is_over = tokio::join!(step, write_all(number)).0.is_ok();
    }
    let last = number + 1;
    write_all(last).await;
    for id in &ids {
        users.until_copied(AP, *id, &last.to_string()).await;
    }
    users.lose_first_region(&ids, last).await;
}

#[tokio::test(start_paused = true)]
async fn a_region_is_taken_over_and_returns_although_shards_have_split_just_before() {
    for splitting in [&[EU][..], &[US], &[EU, US]] {
        let (users, ids) = strict_clients().await;
        let mut published = Vec::new();
        for splitter in splitting
            .iter()
            .map(|region| users.regions.splitter(*region))
        {
            published.push((splitter.publish(ShardId(0)).await, splitter));
        }
        for (split, splitter) in published {
            splitter.divide(split);
        }
        users.lose_first_region(&ids, 1).await;
        let (service, page) = (
            users.regions.service(US),
            first_page(users.tenant, 10, REQUEST),
        );
        let listed = service.list(page, &NoPermit).await.unwrap().sessions;
        assert_eq!(Vec::from_iter(listed.iter().map(|row| row.session)), ids);
        for id in &ids {
            users.until_written(US, *id, 2).await;
        }
        users.regions.start(EU).await;
        users.until_region_state(EU, "well").await;
        for id in &ids {
            assert_eq!(
                until("it is served", async || users.name(EU, *id).await).await,
                "2"
            );
            let conflicts = service.conflicts(users.tenant, *id, REQUEST).await;
            assert_eq!(conflicts, Ok(Vec::new()));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_is_not_taken_for_fresh_by_the_progress_of_a_parent_that_has_given_it_away() {
    let (users, ids) = strict_clients().await;
    users.set(TenantChange::Replication(GEO_AUTOMATIC)).await;
    users.until_copied(AP, ids[2], "1").await;
    let splitter = users.regions.splitter(EU);
    splitter.hold_tables(NodeId(3));
    splitter.split(ShardId(0)).await;
    until_passed(Duration::from_secs(2)).await;
    assert_eq!(users.local_name(AP, ids[2]).await, None);
    splitter.release_tables(NodeId(3));
    users.until_copied(AP, ids[2], "1").await;
}

#[tokio::test(start_paused = true)]
async fn a_move_ends_whenever_its_old_or_its_new_shard_splits() {
    for (region, millis) in [(EU, 100), (EU, 180), (US, 100), (US, 180)] {
        let (users, ids) = strict_clients().await;
        let splitter = users.regions.splitter(region);
        // The driver hears of the split only with the division.
        splitter.hold_tables(NodeId(1));
        let split = splitter.publish(ShardId(0)).await;
        let mut moved = Box::pin(users.relocate(EU, ids[2], US));
        assert!(
            timeout(Duration::from_millis(millis), &mut moved)
                .await
                .is_err()
        );
        splitter.divide(split);
        splitter.release_tables(NodeId(1));
        moved.await;
        users.until_written(AP, ids[2], 2).await;
        assert_eq!(users.sessions_living_in(US).await.values().sum::<u64>(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_with_an_old_table_of_its_own_region_serves_the_sessions_of_others() {
    let (users, ids) = strict_clients().await;
    let splitter = users.regions.splitter(US);
    splitter.hold_tables(NodeId(2));
    splitter.split(ShardId(0)).await;
    assert_eq!(users.name(US, ids[2]).await.as_deref(), Some("1"));
}

#[tokio::test(start_paused = true)]
async fn a_list_that_began_before_its_node_led_the_child_ends() {
    let regions = FakeRegions::with_peers();
    let tenant = make_tenant(&regions, "payg", STRICT, &[]).await;
    let users = Clients { regions, tenant };
    let id = users.create_in_slot(SLOTS[2]).await;
    let (service, splitter) = (users.regions.service(EU), users.regions.splitter(EU));
    let child = splitter.divide(splitter.publish(ShardId(0)).await);
    child.lead(None);
    let mut listed = Box::pin(service.list(first_page(tenant, 10, REQUEST), &NoPermit));
    // By then the list has given up the replica on its own node.
    let waited = timeout(Duration::from_millis(1500), &mut listed).await;
    assert!(waited.is_err());
    child.lead(Some(NodeId(1)));
    let listed = listed.await.unwrap().sessions;
    assert_eq!(Vec::from_iter(listed.iter().map(|row| row.session)), [id]);
}
