//! A lock moves with its session, and ends with a takeover or with its time. Its waiters follow.

use std::time::Duration;

use document::sharing::SaveBySite;
use interface::{Failure, Refused, ShareOp, WriteOp};
use model::id::{RegionId, SessionId, Version};
use model::sharing::{LockToken, MAX_LOCK_TTL, MAX_LOCK_WAIT, SharingRefusal};
use tokio::time::{Instant, timeout};

use super::{Clients, NO_COPIES, SYNC_AUTOMATIC, document_named};
use crate::testing::{AP, EU, US};

const SECOND: Duration = Duration::from_secs(1);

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
async fn a_takeover_ends_the_lock_and_gives_it_to_the_waiter() {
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
