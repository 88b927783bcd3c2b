//! A lock moves with its session, and its waiters follow. It survives a takeover unless the copy may be stale.

use std::time::Duration;

use document::sharing::{Answer, SaveBySite, SiteChange};
use interface::{Failure, Refused, ShareOp, WriteOp};
use model::codec::Blob;
use model::format::Format;
use model::id::{RegionId, SessionId, Version};
use model::meta::TenantChange;
use model::sharing::{LockToken, MAX_LOCK_TTL, MAX_LOCK_WAIT, SharingRefusal};
use tokio::time::{Instant, timeout};

use super::{
    Clients, GEO_AUTOMATIC, NO_COPIES, STRICT, SYNC_AUTOMATIC, document_named, is_server_error,
    until, until_passed,
};
use crate::testing::{AP, EU, FakeRegions, US};

const SECOND: Duration = Duration::from_secs(1);
const LOCK_LOST: Failure = Failure::Refused(Refused::Sharing(SharingRefusal::LockLost));
const SITE: &str = "shop.test";

impl Clients {
    async fn wait_for_lock(&self, from: RegionId, session: SessionId, ttl: Duration) -> LockToken {
        let acquire = ShareOp::Acquire {
            ttl,
            wait: MAX_LOCK_WAIT,
            holder: "agent".to_owned(),
        };
        let mut request = self.request(session, WriteOp::Share(Box::new(acquire)));
        request.not_after = request.not_after.plus(MAX_LOCK_WAIT);
        request.options.wants_report = true;
        let report = self.send(from, request).await.unwrap().report;
        report.sharing.unwrap().lock.unwrap().token.unwrap()
    }

    async fn as_holder(
        &self,
        session: SessionId,
        token: LockToken,
        op: WriteOp,
    ) -> Result<(), Failure> {
        let mut request = self.request(session, op);
        request.options.lock = Some(token);
        self.send(US, request).await.map(drop)
    }

    /// Repeats a holder's request until it succeeds or is refused.
    async fn until_decided(
        &self,
        session: SessionId,
        token: LockToken,
        op: WriteOp,
    ) -> Result<(), Failure> {
        until("the holder has a response", async || {
            let result = self.as_holder(session, token, op.clone()).await;
            (!is_server_error(&result)).then_some(result)
        })
        .await
    }
}

fn share(op: ShareOp) -> WriteOp {
    WriteOp::Share(Box::new(op))
}

fn change_site(change: SiteChange) -> WriteOp {
    let site = SITE.to_owned();
    share(ShareOp::Change { site, change })
}

fn login(token: &str) -> WriteOp {
    let cookie = format!(
        r#"{{"name":"refresh","value":"{token}","domain":"{SITE}","path":"/","httpOnly":true}}"#
    );
    WriteOp::Put(Blob(format!(r#"{{"cookies":[{cookie}]}}"#).into()))
}

fn change() -> WriteOp {
    WriteOp::Patch(document_named("changed"))
}

#[tokio::test(start_paused = true)]
async fn a_lock_and_its_waiter_move_with_the_session() {
    let (users, sessions) = Clients::new(NO_COPIES, &[]).await;
    let session = sessions[0];
    let lock = users.wait_for_lock(EU, session, MAX_LOCK_TTL).await;
    let mut next = Box::pin(users.wait_for_lock(AP, session, MAX_LOCK_TTL));
    timeout(SECOND * 3, &mut next).await.unwrap_err();
    let (waited, ()) = tokio::join!(
        timeout(SECOND * 3, &mut next),
        users.relocate(EU, session, US)
    );
    waited.unwrap_err();
    let refused = users.write(US, session, 2).await;
    assert!(
        matches!(refused, Err(Failure::Refused(Refused::Sharing(SharingRefusal::Locked { holder, .. }))) if holder == "agent")
    );
    for op in [change(), WriteOp::Share(Box::new(ShareOp::Release))] {
        users.as_holder(session, lock, op).await.unwrap();
    }
    timeout(SECOND / 2, next).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_takeover_gives_the_lock_to_the_waiter_if_writes_may_go_on_without_the_successor() {
    let (users, sessions) = Clients::new(SYNC_AUTOMATIC, &[]).await;
    let session = sessions[0];
    let lock = users.wait_for_lock(US, session, MAX_LOCK_TTL).await;
    let mut next = Box::pin(users.wait_for_lock(AP, session, MAX_LOCK_TTL));
    timeout(SECOND * 3, &mut next).await.unwrap_err();
    users.cut_off(EU);
    let next = next.await;
    let lost = Refused::Sharing(SharingRefusal::LockLost);
    assert_eq!(
        users.as_holder(session, lock, change()).await,
        Err(lost.into())
    );
    users.as_holder(session, next, change()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_lock_wakes_the_next_waiter() {
    let (users, sessions) = Clients::new(NO_COPIES, &[]).await;
    let (ttl, begun) = (Duration::from_millis(3300), Instant::now());
    users.wait_for_lock(EU, sessions[0], ttl).await;
    users.wait_for_lock(EU, sessions[0], ttl).await;
    assert_eq!(begun.elapsed(), ttl);
}

#[tokio::test(start_paused = true)]
async fn a_version_that_a_takeover_has_lost_is_no_base() {
    let (users, sessions) = Clients::new(SYNC_AUTOMATIC, &[]).await;
    let session = sessions[0];
    users.cut_off(EU);
    let lock = users.wait_for_lock(AP, session, MAX_LOCK_TTL).await;
    users.as_holder(session, lock, change()).await.unwrap();
    let too_old = Failure::from(Refused::Sharing(SharingRefusal::BaseTooOld));
    for (base, result) in [
        (Version::new(1, 99), Err(too_old)),
        (Version::FIRST, Ok(())),
    ] {
        let inspect = WriteOp::Share(Box::new(ShareOp::Inspect { as_of: Some(base) }));
        assert_eq!(users.as_holder(session, lock, inspect).await, result);
        let mut save = users.request(session, WriteOp::Put(document_named("merged")));
        save.options.lock = Some(lock);
        save.options.by_site = Some(Box::new(SaveBySite {
            base: Some(base),
            ..SaveBySite::default()
        }));
        assert_eq!(users.send(US, save).await.map(drop), result);
    }
}

#[tokio::test(start_paused = true)]
async fn a_refresh_goes_on_after_a_takeover_and_the_waiter_comes_after_it() {
    // The first lock runs out during the outage. The second has the default of the client packages.
    for ttl in [SECOND * 8, SECOND * 30] {
        let (users, sessions) = Clients::new(STRICT, &[]).await;
        let session = sessions[0];
        let saved = users.send(EU, users.request(session, login("spent"))).await;
        let base = saved.unwrap().version;
        let mut inspect = users.request(session, share(ShareOp::Inspect { as_of: None }));
        inspect.options.wants_report = true;
        let report = users.send(EU, inspect).await.unwrap().report;
        let generation = report.sharing.unwrap().sites[0].generation;
        let lock = users.wait_for_lock(US, session, ttl).await;
        let begin = change_site(SiteChange::BeginRefresh { generation });
        users.as_holder(session, lock, begin).await.unwrap();
        users.cut_off(EU);

        let refresh = Box::pin(async {
            let store = change_site(SiteChange::StoreAnswer(Answer {
                url: format!("https://{SITE}/refresh"),
                status: 200,
                ..Answer::default()
            }));
            users.until_decided(session, lock, store).await.unwrap();
            let mut save = users.request(session, login("fresh"));
            (save.options.lock, save.options.wants_report) = (Some(lock), true);
            save.options.by_site = Some(Box::new(SaveBySite {
                base: Some(base),
                generations: vec![(SITE.to_owned(), generation + 1)],
                ..SaveBySite::default()
            }));
            users.send(US, save).await.unwrap()
        });
        let mut next = Box::pin(users.wait_for_lock(AP, session, ttl));
        let saved = tokio::select! {
            saved = refresh => saved,
            _ = &mut next => panic!("a second agent got the lock of {ttl:?}"),
        };
        assert!(saved.version.epoch > base.epoch);
        assert!(saved.report.kept.is_empty(), "{:?}", saved.report.kept);
        users
            .as_holder(session, lock, share(ShareOp::Release))
            .await
            .unwrap();
        timeout(SECOND * 3, next).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_cut_off_region_does_not_call_a_lock_lost_that_its_successor_will_renew() {
    let (users, sessions) = Clients::new(STRICT, &[]).await;
    let session = sessions[0];
    let lock = users.wait_for_lock(EU, session, SECOND * 5).await;
    until_passed(SECOND * 3).await;
    users.cut_off(EU);
    until_passed(SECOND * 3).await;
    let mut save = users.request(session, change());
    save.options.lock = Some(lock);
    let result = users.send(EU, save).await.map(drop);
    assert!(is_server_error(&result), "{result:?}");
    users.until_decided(session, lock, change()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_takeover_brings_back_no_lock_that_was_released_broken_refused_or_long_expired() {
    let (users, sessions) = Clients::new(STRICT, &[]).await;
    let mut locks = vec![users.wait_for_lock(EU, sessions[0], SECOND * 20).await];
    locks.push(users.wait_for_lock(EU, sessions[1], SECOND * 30).await);
    for (session, end) in [
        (sessions[2], ShareOp::Release),
        (sessions[3], ShareOp::Break),
    ] {
        let lock = users.wait_for_lock(EU, session, MAX_LOCK_TTL).await;
        users.as_holder(session, lock, share(end)).await.unwrap();
        locks.push(lock);
    }
    until("the second lock expires", async || {
        let mut save = users.request(sessions[1], change());
        save.options.lock = Some(locks[1]);
        // No version matches, so that nothing is written.
        save.if_match = Some(vec![Version::ZERO]);
        (users.send(EU, save).await.err() == Some(LOCK_LOST)).then_some(())
    })
    .await;
    users.cut_off(EU);
    users.until_written(US, sessions[4], 2).await;
    for (case, (session, lock)) in sessions.into_iter().zip(locks).enumerate() {
        let result = users.until_decided(session, lock, change()).await;
        assert_eq!(result, Err(LOCK_LOST), "case {case}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_was_released_without_the_successor_stays_ended() {
    for copies in [GEO_AUTOMATIC, SYNC_AUTOMATIC] {
        let (users, sessions) = Clients::new(STRICT, &[]).await;
        let session = sessions[0];
        let lock = users.wait_for_lock(EU, session, MAX_LOCK_TTL).await;
        users.set(TenantChange::Replication(copies)).await;
        until_passed(SECOND).await;
        users.cut_off(EU);
        let mut release = users.request(session, share(ShareOp::Release));
        release.options.lock = Some(lock);
        users.send(EU, release).await.unwrap();
        users.until_written(US, sessions[1], 2).await;
        let result = users.until_decided(session, lock, change()).await;
        assert_eq!(result, Err(LOCK_LOST), "{copies:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_lock_of_a_holder_that_died_with_its_region_lasts_one_more_ttl() {
    let (users, sessions) = Clients::new(STRICT, &[]).await;
    users.wait_for_lock(EU, sessions[0], SECOND * 20).await;
    users.regions.kill(EU);
    let killed = Instant::now();
    users.wait_for_lock(AP, sessions[0], SECOND).await;
    let waited = killed.elapsed();
    assert!((SECOND * 29..SECOND * 36).contains(&waited), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn in_format_15_a_takeover_ends_every_lock() {
    let regions = FakeRegions::writing(Format::SHARING);
    let (users, sessions) = Clients::in_regions(regions, STRICT, &[]).await;
    let lock = users.wait_for_lock(EU, sessions[0], MAX_LOCK_TTL).await;
    users.cut_off(EU);
    let result = users.until_decided(sessions[0], lock, change()).await;
    assert_eq!(result, Err(LOCK_LOST));
}

#[tokio::test(start_paused = true)]
async fn a_lock_survives_a_takeover_at_first_use() {
    let (users, sessions) = Clients::with_held_takeover(FakeRegions::new([1.0; 3]), STRICT).await;
    let lock = users.wait_for_lock(US, sessions[0], SECOND * 10).await;
    users.regions.kill(EU);
    until_passed(SECOND * 30).await;
    let refused = users.write(AP, sessions[0], 2).await;
    assert!(matches!(
        refused,
        Err(Failure::Refused(Refused::Sharing(
            SharingRefusal::Locked { .. }
        )))
    ));
    users.as_holder(sessions[0], lock, change()).await.unwrap();
}
