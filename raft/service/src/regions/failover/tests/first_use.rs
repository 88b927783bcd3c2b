//! A session of a lost region is served at its first use, while the takeover's background work is held.

use futures::future::join_all;
use interface::{NamedRead, NamedSessions as _};
use model::id::SessionKey;
use model::meta::LOSS_TIMEOUT;

use super::*;
use crate::testing::requests::first_page;

const SECOND: Duration = Duration::from_secs(1);
/// A slot of the first shard that its split gives away.
const SLOT: u16 = 5000;

impl Clients {
    /// Clients with eight sessions in the first shard of `eu`. That of `us` promotes no batch.
    pub(super) async fn with_held_takeover(
        regions: FakeRegions,
        copies: ReplicationSettings,
    ) -> (Self, Vec<SessionId>) {
        let tenant = make_tenant(&regions, "payg", copies, &[]).await;
        let (users, mut ids) = (Self { regions, tenant }, Vec::new());
        for _ in 0..8 {
            let id = users.create_in_slot(SLOT).await;
            users.write(EU, id, 1).await.unwrap();
            ids.push(id);
        }
        until_passed(SECOND).await;
        users.regions.first_shard(US).promotion_gate.close();
        (users, ids)
    }

    async fn lose_eu(&self) {
        self.regions.kill(EU);
        until_passed(SECOND * 14).await;
    }

    async fn live_in(&self, region: RegionId) -> u64 {
        self.sessions_living_in(region).await.values().sum()
    }

    async fn assert_loads(&self, from: RegionId, session: SessionId) {
        let asked = Instant::now();
        assert_eq!(self.name(from, session).await.as_deref(), Some("1"));
        assert!(asked.elapsed() < SECOND, "{:?}", asked.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn each_kind_of_request_takes_over_its_session_and_a_list_waits_for_all() {
    let (users, ids) = Clients::with_held_takeover(FakeRegions::with_peers(), STRICT).await;
    let id = SessionId::new(EU, Slot::wrapping(SLOT), random());
    let save = users.request(id, WriteOp::Put(document_named("shop")));
    let save = crate::testing::requests::named_write("shop", save);
    let saved = users.regions.service(EU).write_named(save, &NoPermit).await;
    users.lose_eu().await;
    assert_eq!(users.live_in(US).await, 0);

    join_all([US, AP, AP, AP].map(|from| users.assert_loads(from, ids[0]))).await;
    users.write(AP, ids[1], 2).await.unwrap();
    let (follower, far) = (users.regions.peer(US), users.regions.service(AP));
    let read = users.read_request(ids[2], Consistency::Linearizable);
    follower.read(read, &NoPermit).await.unwrap();
    far.history(SessionKey::new(users.tenant, ids[3]), REQUEST)
        .await
        .unwrap();
    let by_name = NamedRead {
        name: "shop".parse().unwrap(),
        request: users.read_request(id, Consistency::Linearizable),
        seen: Vec::new(),
        known: Vec::new(),
        only: None,
    };
    let loaded = far.read_named(by_name, &NoPermit).await;
    assert_eq!(loaded.unwrap().0, saved.unwrap().session);
    assert_eq!((users.live_in(US).await, users.live_in(AP).await), (5, 0));

    let list = || far.list(first_page(users.tenant, 100, REQUEST), &NoPermit);
    assert!(is_server_error(&list().await));
    users.regions.first_shard(US).promotion_gate.open();
    assert_eq!(list().await.unwrap().total, 9);
    assert_eq!(users.name(US, ids[1]).await.as_deref(), Some("2"));
}

#[tokio::test(start_paused = true)]
async fn a_request_takes_nothing_over_before_an_operators_declaration_has_outlasted_the_lease() {
    let (users, ids) = Clients::with_held_takeover(FakeRegions::new([1.0; 3]), GEO_MANUAL).await;
    users.lose_eu().await;
    assert_eq!(users.name(US, ids[0]).await, None);
    let declared = Instant::now();
    users.act(US, "eu", RegionAction::Failover).await.unwrap();
    users.until_written(US, ids[0], 2).await;
    assert!(declared.elapsed() >= LOSS_TIMEOUT);
    assert_eq!(users.live_in(US).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_second_declaration_does_not_wait_for_the_first_takeover() {
    let (mut users, ids) = Clients::with_held_takeover(FakeRegions::new([1.0; 3]), STRICT).await;
    let automatic = users.tenant;
    let manual = make_tenant(&users.regions, "manual", GEO_MANUAL, &[]).await;
    users.tenant = manual;
    let session = users.create_in_slot(SLOT).await;
    until_passed(SECOND).await;
    users.lose_eu().await;
    users.act(US, "eu", RegionAction::Failover).await.unwrap();
    until_passed(SECOND / 2).await;
    users.tenant = automatic;
    users.assert_loads(US, ids[0]).await;
    users.tenant = manual;
    let early = tokio::time::timeout(SECOND * 5, users.name(US, session)).await;
    assert_eq!(early.ok().flatten(), None);
    users.until_written(US, session, 2).await;
}

#[tokio::test(start_paused = true)]
async fn a_restarted_leader_and_the_child_of_a_split_take_over_at_first_use() {
    let (users, ids) = Clients::with_held_takeover(FakeRegions::with_peers(), STRICT).await;
    // No split begins during a loss, but one may be under way.
    let splitter = users.regions.splitter(US);
    let child = splitter.divide(splitter.publish(ShardId(0)).await);
    child.promotion_gate.close();
    users.lose_eu().await;
    users.assert_loads(AP, ids[0]).await;
    users.regions.restart_first(US).await;
    until_passed(SECOND * 3).await;
    users.assert_loads(AP, ids[1]).await;
    assert_eq!(users.live_in(US).await, 2);
    child.promotion_gate.open();
    until("the rest follows", async || {
        (users.live_in(US).await == 8).then_some(())
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_region_returns_only_after_the_background_work() {
    let (users, ids) = Clients::with_held_takeover(FakeRegions::new([1.0; 3]), STRICT).await;
    users.lose_eu().await;
    users.write(US, ids[0], 2).await.unwrap();
    users.regions.start(EU).await;
    until_passed(SECOND * 20).await;
    assert_ne!(users.regions.region_state(EU), "well");
    users.write(AP, ids[1], 2).await.unwrap();
    users.write(EU, ids[2], 2).await.unwrap();
    users.assert_loads(EU, ids[3]).await;
    assert_eq!(users.live_in(US).await, 4);
    users.regions.first_shard(US).promotion_gate.open();
    users.until_region_state(EU, "well").await;
    for id in &ids[..3] {
        assert_eq!(users.name(EU, *id).await.as_deref(), Some("2"));
    }
}

#[tokio::test(start_paused = true)]
async fn the_background_work_pauses_for_a_slow_region_but_not_for_ever() {
    let (users, _) = Clients::with_held_takeover(FakeRegions::new([1.0; 3]), GEO_AUTOMATIC).await;
    for _ in 0..512 {
        users.create_in_slot(SLOT).await;
    }
    until_passed(SECOND * 2).await;
    users.lose_eu().await;
    users.regions.set_first_shard_alive(AP, false);
    users.regions.first_shard(US).promotion_gate.open();
    until_passed(SECOND).await;
    assert_eq!(users.live_in(US).await, 512);
    until_passed(SECOND * 2).await;
    assert_eq!(users.live_in(US).await, 520);
}
