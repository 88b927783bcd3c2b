//! Turns that are kept until another client asks for the lock or writes.

use model::sharing::{MAX_KEPT_TTL, MAX_TURN_WAIT};

use super::*;

const POLL: Duration = Duration::from_secs(3);

impl Shop {
    fn kept_turn(&self, ttl: Duration) -> Call<'_> {
        let mut call = self.share(ShareOp::Acquire {
            ttl,
            wait: TTL / 2,
            holder: "keeper".to_owned(),
        });
        call.request.options.is_turn = true;
        call.request.options.keeps_turn = true;
        call
    }

    async fn keep(&self) -> LockToken {
        let granted = self.kept_turn(MAX_KEPT_TTL).send().await;
        assert!(is_kept(granted.clone()));
        token(granted)
    }

    fn poll(&self, token: LockToken) -> Call<'_> {
        let renewal = self.share(ShareOp::Renew { ttl: MAX_KEPT_TTL });
        renewal.with(token).waiting_for(POLL)
    }

    /// A request for the lock that waits for nothing but a kept turn.
    fn impatient(&self, holder: &str) -> Call<'_> {
        self.acquire(holder, 0).waiting_for(MAX_TURN_WAIT)
    }
}

impl Call<'_> {
    fn waiting_for(mut self, wait: Duration) -> Self {
        self.request.options.turn_wait = wait;
        self
    }
}

fn is_kept(answered: Answered) -> bool {
    *sharing(answered).lock.unwrap().is_kept
}

#[tokio::test(start_paused = true)]
async fn a_turn_stays_kept_through_the_holders_own_saves_and_through_reads() {
    for node in [1, 2, 4] {
        let (shop, _) = Shop::saved().await;
        let turn = shop.keep().await;
        let begun = Instant::now();
        let poll = shop.poll(turn).through(node).waiting().await;
        shop.save(&[("a.test", "a-2")]).with(turn).ok().await;
        shop.inspect().await;
        shop.load().await.unwrap();
        assert!(is_kept(poll.await));
        assert_eq!(begun.elapsed(), POLL);
    }
}

#[tokio::test(start_paused = true)]
async fn each_kind_of_waiter_recalls_it_immediately_and_is_served_after_its_release() {
    for node in [1, 2, 4] {
        let (shop, _) = Shop::saved().await;
        let write = shop.save(&[("a.test", "a-2")]).waiting_for(MAX_TURN_WAIT);
        for other in [write, shop.acquire("next", 5), shop.impatient("next")] {
            let turn = shop.keep().await;
            let poll = shop.poll(turn).through(node).waiting().await;
            let other = other.waiting().await;
            assert!(!is_kept(timeout(MOMENT, poll).await.unwrap()));
            shop.release(turn).ok().await;
            timeout(MOMENT, other).await.unwrap().unwrap();
            shop.share(ShareOp::Break).ok().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_came_between_two_renewals_recalls_it() {
    let (shop, _) = Shop::saved().await;
    let turn = shop.keep().await;
    let _next = shop.impatient("next").waiting().await;
    let renewed = timeout(MOMENT, shop.poll(turn).send()).await;
    assert!(!is_kept(renewed.unwrap()));
}

#[tokio::test(start_paused = true)]
async fn a_break_ends_the_holders_wait() {
    let (shop, _) = Shop::saved().await;
    let poll = shop.poll(shop.keep().await).waiting().await;
    shop.share(ShareOp::Break).ok().await;
    assert!(!is_kept(timeout(MOMENT, poll).await.unwrap()));
}

#[tokio::test(start_paused = true)]
async fn the_loss_of_the_leader_recalls_it() {
    let (shop, session) = Shop::saved().await;
    let poll = shop.poll(shop.keep().await).waiting().await;
    shop.0.group(session).lead(None);
    assert!(!is_kept(timeout(SECOND, poll).await.unwrap()));
}

#[tokio::test(start_paused = true)]
async fn of_two_requests_that_recall_it_the_second_is_refused_without_waiting_for_the_first() {
    let (shop, _) = Shop::saved().await;
    let turn = shop.keep().await;
    let first = shop.impatient("first").waiting().await;
    let second = shop.impatient("second").waiting().await;
    shop.release(turn).ok().await;
    token(first.await);
    let refused = timeout(SECOND / 2, second).await.unwrap();
    let Err(Failure::Refused(Refused::Sharing(SharingRefusal::Locked { holder, .. }))) = refused
    else {
        panic!("not locked: {refused:?}");
    };
    assert_eq!(holder, "first");
}

#[tokio::test(start_paused = true)]
async fn a_request_that_would_not_wait_outlasts_a_holder_that_has_died() {
    let (shop, _) = Shop::saved().await;
    let turn = shop.keep().await;
    let mut next = shop.impatient("next").send();
    timeout(SECOND * 9, &mut next).await.unwrap_err();
    shop.0.clock.advance(MAX_KEPT_TTL);
    token(timeout(SECOND, next).await.unwrap());
    assert_eq!(shop.poll(turn).refused().await, LOCK_LOST);
}

#[tokio::test(start_paused = true)]
async fn a_turn_is_not_kept_beside_a_waiter_for_a_long_time_or_on_a_free_name() {
    assert!(!is_kept(Shop::free().kept_turn(SECOND).send().await));

    let (shop, _) = Shop::saved().await;
    let long = shop.kept_turn(MAX_KEPT_TTL + SECOND).send().await;
    assert!(!is_kept(long.clone()));
    let refused = timeout(MOMENT, shop.impatient("next").locked_by()).await;
    assert_eq!(refused.unwrap(), "keeper");

    let first = shop.kept_turn(SECOND).waiting().await;
    let _second = shop.acquire("second", 55).waiting().await;
    shop.release(token(long)).ok().await;
    assert!(!is_kept(first.await));
}
