//! A spending cap holds to the micro-dollar, over all regions.

use futures::future::join_all;
use interface::Refused;
use model::calendar::Month;

use super::*;

/// The price of a session, in micro-dollars.
const PRICE: i64 = 10_000;

impl Clients {
    /// Clients of a tenant without sessions, whose cap permits this many.
    async fn capped(sessions: i64) -> Self {
        let users = Self::without_sessions(FakeRegions::new([1.0; 3])).await;
        users.cap_at(sessions).await;
        users
    }

    /// Sets the spending cap to the price of this many sessions.
    async fn cap_at(&self, sessions: i64) {
        let cap = TenantChange::SpendingCap(Some(sessions * PRICE));
        self.set(cap).await;
    }

    async fn try_create(
        &self,
        from: RegionId,
        tag: Option<IdempotencyTag>,
    ) -> Result<WriteReply, Failure> {
        let id = self.id(from, tag.as_ref()).await;
        let request = WriteRequest {
            idempotency: tag,
            ..self.request(id, WriteOp::Create(Blob::default()))
        };
        self.send(from, request).await
    }

    /// Creates sessions with ten clients in each region, until the cap refuses each client. Returns the sessions.
    async fn fill(&self) -> Vec<SessionId> {
        let client = async |from| {
            let mut made = Vec::new();
            loop {
                match self.try_create(from, None).await {
                    Ok(reply) => made.push(reply.session),
                    refused if is_at_cap(&refused) => return made,
                    Err(failure) => panic!("{failure}"),
                }
            }
        };
        let clients = [EU, US, AP].into_iter().cycle().take(30);
        join_all(clients.map(client)).await.concat()
    }

    async fn total(&self) -> i64 {
        let tenancy = self.regions.tenancy(EU);
        let month = Month::of(self.regions.clock.now());
        let invoice = tenancy.invoice(self.tenant, month).await;
        invoice.unwrap().unwrap().total
    }
}

const fn is_at_cap<T>(end: &Result<T, Failure>) -> bool {
    matches!(end, Err(Failure::Refused(Refused::SpendingCap { .. })))
}

#[tokio::test(start_paused = true)]
async fn creates_that_race_in_three_regions_end_exactly_at_the_cap() {
    for sessions in [0, 1, 50, 300] {
        let users = Clients::capped(sessions).await;
        assert_eq!(users.fill().await.len(), usize::try_from(sessions).unwrap());
        assert_eq!(users.total().await, sessions * PRICE);
    }
}

#[tokio::test(start_paused = true)]
async fn rights_that_shards_hold_end_with_a_lower_cap_and_with_a_correction() {
    let users = Clients::capped(100_000).await;
    let hold_rights = async || {
        for from in [EU, US, AP] {
            users.create(from).await;
        }
    };
    hold_rights().await;
    users.cap_at(10).await;
    assert_eq!(users.fill().await.len(), 7);
    users.cap_at(1000).await;
    hold_rights().await;
    let tenancy = users.regions.tenancy(EU);
    let charge = tenancy.correct(users.tenant, [1; 16], 985 * PRICE, "a charge".to_owned());
    charge.await.unwrap();
    assert_eq!(users.fill().await.len(), 2);
    users.set(TenantChange::SpendingCap(None)).await;
    for _ in 0..10 {
        hold_rights().await;
    }
    assert_eq!(users.total().await, 1030 * PRICE);
}

#[tokio::test(start_paused = true)]
async fn a_create_that_is_repeated_at_the_cap_gets_its_first_answer() {
    let users = Clients::capped(1).await;
    let tag = Some(IdempotencyTag {
        key: [1; 32],
        fingerprint: [2; 32],
    });
    let first = users.try_create(EU, tag).await.unwrap();
    assert!(is_at_cap(&users.try_create(EU, None).await));
    let again = users.try_create(US, tag).await.unwrap();
    assert_eq!((again.session, again.replayed), (first.session, true));
}

#[tokio::test(start_paused = true)]
async fn the_tenant_chooses_whether_the_cap_refuses_older_sessions() {
    let users = Clients::capped(5).await;
    let ids = users.fill().await;
    users.total().await;
    users.next_month();
    users.cap_at(2).await;
    users.set(TenantChange::CapRefusesUse(true)).await;
    users.read(US, ids[0], Consistency::Local).await.unwrap();
    users.write(AP, ids[1], 1).await.unwrap();
    assert!(is_at_cap(&users.read(US, ids[2], Consistency::Local).await));
    assert!(is_at_cap(
        &users.read(AP, ids[3], Consistency::Linearizable).await
    ));
    assert!(is_at_cap(&users.write(EU, ids[4], 1).await));
    // Sessions that are billed already go on.
    users.write(EU, ids[0], 2).await.unwrap();
    assert_eq!(users.total().await, 2 * PRICE);
    users.set(TenantChange::CapRefusesUse(false)).await;
    users
        .read(AP, ids[3], Consistency::Linearizable)
        .await
        .unwrap();
    users.write(EU, ids[4], 1).await.unwrap();
    assert!(is_at_cap(&users.try_create(EU, None).await));
    assert_eq!(users.total().await, 4 * PRICE);
}

#[tokio::test(start_paused = true)]
async fn a_fee_above_the_cap_blocks_no_session_that_is_included() {
    let users = Clients::capped(0).await;
    users.set(TenantChange::Plan("enterprise".to_owned())).await;
    users.create(US).await;
    assert!(users.total().await > 0);
}

#[tokio::test(start_paused = true)]
async fn local_reads_are_billed_again_once_the_cap_is_removed() {
    let users = Clients::capped(100).await;
    users.set(TenantChange::CapRefusesUse(true)).await;
    let session = users.create(EU).await;
    users.total().await;
    users.next_month();
    users.set(TenantChange::SpendingCap(None)).await;
    users.read(EU, session, Consistency::Local).await.unwrap();
    let is_billed = async || (users.total().await == PRICE).then_some(());
    until("the read is billed", is_billed).await;
}

#[tokio::test(start_paused = true)]
async fn the_other_regions_fill_a_cap_while_the_first_is_lost_and_do_not_pass_it() {
    let users = Clients::capped(200).await;
    for _ in 0..100 {
        users.try_create(EU, None).await.unwrap();
    }
    users.regions.kill(EU);
    users.act(US, "eu", RegionAction::Failover).await.unwrap();
    until_passed(Duration::from_secs(1)).await;
    let mut made = 100;
    let refused = loop {
        match users.try_create(US, None).await {
            Ok(_) => made += 1,
            refused => break refused,
        }
    };
    assert!(is_at_cap(&refused), "{refused:?}");
    assert!((185..=200).contains(&made), "{made}");
    users.regions.start(EU).await;
    users.until_region_state(EU, "well").await;
    assert_eq!(made + users.fill().await.len(), 200);
    assert_eq!(users.total().await, 200 * PRICE);
}

#[tokio::test(start_paused = true)]
async fn a_create_above_the_cap_is_refused_although_an_answer_was_lost() {
    for millis in (1..200).step_by(20) {
        let users = Clients::capped(0).await;
        let request = users.request(users.id(AP, None).await, WriteOp::Create(Blob::default()));
        let restart = async {
            until_passed(Duration::from_millis(millis)).await;
            users.regions.kill(AP);
            users.regions.start(AP).await;
        };
        let (end, ()) = tokio::join!(users.send(EU, request), restart);
        assert!(is_at_cap(&end), "after {millis} ms: {end:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cap_holds_in_children_and_while_shards_split() {
    let users = Clients::capped(100).await;
    for number in 0..20 {
        users.create_in_slot(number * 800).await;
    }
    for parent in 0..3 {
        users.regions.splitter(EU).split(ShardId(parent)).await;
    }
    let splitter = users.regions.splitter(US);
    let (made, _) = tokio::join!(users.fill(), splitter.split(ShardId(0)));
    assert_eq!((made.len(), users.total().await), (80, 100 * PRICE));
}
