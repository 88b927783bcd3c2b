//! A limit of live sessions that comes after the sessions is exact, wherever they are.

use futures::future::join_all;
use interface::Refused;
use model::tenant::slot_of;

use super::*;

/// The policy of the plan `free`.
fn limited() -> Policy {
    Policy {
        session_limit: Some(10),
        ..Policy::default()
    }
}

/// Whether a request has succeeded. If not, the limit must have refused it.
fn fits<T>(end: Result<T, Failure>) -> bool {
    match end {
        Ok(_) => true,
        Err(Failure::Refused(Refused::SessionLimit { cap: 10 })) => false,
        Err(failure) => panic!("{failure}"),
    }
}

impl Clients {
    /// Clients of a tenant that had so many sessions in all regions when it moved to the plan `free`.
    async fn downgraded(count: usize) -> (Self, Vec<SessionId>) {
        let users = Self::without_sessions(FakeRegions::new([1.0; 3])).await;
        let mut ids = Vec::new();
        for from in [US, AP, EU].into_iter().cycle().take(count) {
            ids.push(users.create(from).await);
        }
        users.set(TenantChange::Plan("free".to_owned())).await;
        (users, ids)
    }

    async fn create_limited(&self, from: RegionId) -> Result<(), Failure> {
        let id = SessionId::new(EU, slot_of(self.tenant), random());
        let request = WriteRequest {
            policy: limited(),
            ..self.request(id, WriteOp::Create(Blob::default()))
        };
        self.send(from, request).await.map(drop)
    }

    async fn delete_all(&self, sessions: &[SessionId]) {
        for session in sessions {
            self.delete(EU, *session).await;
        }
    }

    async fn undelete_limited(&self, from: RegionId, session: SessionId) -> Result<(), Failure> {
        let service = self.regions.service(from);
        let undeleted = service.undelete(self.tenant, session, limited(), None, REQUEST);
        undeleted.await.map(drop)
    }

    async fn live(&self) -> u64 {
        let mut live = 0;
        for region in [EU, US, AP] {
            live += self.sessions_living_in(region).await.values().sum::<u64>();
        }
        live
    }
}

#[tokio::test(start_paused = true)]
async fn a_tenant_above_its_new_limit_neither_creates_nor_undeletes() {
    let (users, ids) = Clients::downgraded(15).await;
    assert!(!fits(users.create_limited(EU).await));
    users.delete_all(&ids[..5]).await;
    assert!(!fits(users.create_limited(US).await));
    for id in &ids[..5] {
        assert!(!fits(users.undelete_limited(AP, *id).await));
    }
    assert!(fits(users.undelete_limited(EU, ids[6]).await), "it is live");
    users.delete_all(&ids[5..7]).await;
    assert!(fits(users.undelete_limited(US, ids[0]).await));
    assert!(fits(users.create_limited(AP).await));
    assert!(!fits(users.create_limited(AP).await));
    assert_eq!(users.live().await, 10);
}

#[tokio::test(start_paused = true)]
async fn creates_and_undeletions_that_race_end_at_the_limit() {
    let (users, ids) = Clients::downgraded(15).await;
    users.delete_all(&ids[..11]).await;
    let from = || [EU, US, AP].into_iter().cycle();
    let undeletions = from()
        .zip(&ids[..11])
        .map(|(from, id)| users.undelete_limited(from, *id));
    let creates = from().take(3).map(|from| users.create_limited(from));
    let (undeleted, created) = tokio::join!(join_all(undeletions), join_all(creates));
    let fitted = undeleted
        .into_iter()
        .chain(created)
        .map(fits)
        .filter(|fits| *fits)
        .count();
    assert_eq!(users.live().await, 4 + fitted as u64);
    while fits(users.create_limited(EU).await) {}
    assert_eq!(users.live().await, 10);
}

#[tokio::test(start_paused = true)]
async fn a_region_that_is_away_stops_only_the_first_count() {
    let (users, _) = Clients::downgraded(8).await;
    users.regions.cut(EU, AP);
    assert!(is_server_error(&users.create_limited(EU).await));
    users.regions.heal(EU, AP);
    assert!(fits(users.create_limited(EU).await));
    users.regions.cut(EU, AP);
    assert!(fits(users.create_limited(EU).await));
    assert!(!fits(users.create_limited(EU).await));
}

#[tokio::test(start_paused = true)]
async fn sessions_from_a_time_without_the_limit_are_counted_again() {
    let (users, _) = Clients::downgraded(0).await;
    until_passed(Duration::from_mins(2)).await;
    assert!(fits(users.create_limited(EU).await));
    let tenancy = users.regions.tenancy(EU);
    let free = tenancy.plans().unwrap().newest("free").cloned().unwrap();
    let mut open = free.clone();
    open.limits.live_sessions = None;
    tenancy.put_plan("free".to_owned(), open).await.unwrap();
    for _ in 0..9 {
        users.create(US).await;
    }
    tenancy.put_plan("free".to_owned(), free).await.unwrap();
    assert!(!fits(users.create_limited(EU).await));
}

#[tokio::test(start_paused = true)]
async fn a_tenant_that_always_had_its_limit_needs_no_other_region() {
    let regions = FakeRegions::new([1.0; 3]);
    let (tenancy, name) = (regions.tenancy(EU), "small".to_owned());
    let made = tenancy.make_tenant(name.clone(), name, "free".to_owned(), Vec::new());
    let users = Clients {
        tenant: made.await.unwrap().id,
        regions,
    };
    // Another plan gets a limit.
    let free = tenancy.plans().unwrap().newest("free").cloned().unwrap();
    tenancy.put_plan("payg".to_owned(), free).await.unwrap();
    users.regions.cut(EU, AP);
    let began = Instant::now();
    assert!(fits(users.create_limited(EU).await));
    assert!(began.elapsed() < Duration::from_millis(50));
}

#[tokio::test(start_paused = true)]
async fn the_sessions_of_a_lost_region_still_count() {
    let (users, _) = Clients::downgraded(12).await;
    assert!(!fits(users.create_limited(EU).await));
    users.regions.kill(AP);
    let declare = async || users.act(EU, "ap", RegionAction::Failover).await.ok();
    until("the region is declared lost", declare).await;
    users.until_region_state(AP, "lost").await;
    assert!(!fits(users.create_limited(EU).await));
}

#[tokio::test(start_paused = true)]
async fn a_limit_counts_both_halves_of_the_shard_of_the_tenants_slot() {
    for is_counted_before in [false, true] {
        let users = Clients::without_sessions(FakeRegions::new([1.0; 3])).await;
        let table = model::placement::ShardTable::new(3);
        let split = table.halve(table.shard_of(slot_of(users.tenant))).unwrap();
        for slot in [split.kept.first, split.given.first].repeat(4) {
            users.create_in_slot(slot).await;
        }
        users.set(TenantChange::Plan("free".to_owned())).await;
        until_passed(Duration::from_secs(70)).await;
        assert!(!is_counted_before || fits(users.create_limited(EU).await));
        users.regions.splitter(EU).split(split.parent).await;
        while fits(users.create_limited(US).await) {}
        assert_eq!(users.live().await, 10);
    }
}
