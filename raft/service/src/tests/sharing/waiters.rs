//! The queue of a lock: its order, its bound, and what wakes it.

use std::cell::RefCell;

use futures::future::join_all;
use model::sharing::MAX_WAITERS;

use super::*;

#[tokio::test(start_paused = true)]
async fn a_released_lock_reaches_the_next_waiter_within_two_write_latencies() {
    let latency = MOMENT * 10;
    for node in [1, 2, 4] {
        let (shop, session) = Shop::saved().await;
        let lock = shop.lock().await;
        let mut next = shop.acquire("next", 55).through(node).send();
        timeout(MOMENT * 30_123, &mut next).await.unwrap_err();
        shop.0.group(session).fault(Fault::Delay(latency));
        shop.0.group(session).fault(Fault::Delay(latency));
        let begun = Instant::now();
        let (_, next) = tokio::join!(shop.release(lock).ok(), next);
        assert_ne!(token(next), lock);
        assert_eq!(begun.elapsed(), 2 * latency);
    }
}

#[tokio::test(start_paused = true)]
async fn a_hundred_waiters_are_served_in_order_and_one_more_is_refused() {
    let (shop, _) = Shop::saved().await;
    let (lock, served) = (shop.lock().await, RefCell::new(Vec::new()));
    let mut waiters = Vec::new();
    for (number, node) in (0..MAX_WAITERS).zip([1, 2, 3, 4].into_iter().cycle()) {
        let waiting = shop.acquire("next", 55).through(node).waiting().await;
        let (shop, served) = (&shop, &served);
        waiters.push(async move {
            let lock = token(waiting.await);
            served.borrow_mut().push(number);
            shop.release(lock).ok().await;
        });
    }
    let mut all = Box::pin(join_all(waiters));
    timeout(SECOND * 5, &mut all).await.unwrap_err();
    assert_eq!(
        shop.acquire("late", 55).refused().await,
        Refused::Sharing(SharingRefusal::TooManyWaiters)
    );
    shop.save(&[]).with(lock).ok().await;
    shop.release(lock).ok().await;
    timeout(MOMENT, all).await.unwrap();
    assert_eq!(served.take(), Vec::from_iter(0..MAX_WAITERS));
}

#[tokio::test(start_paused = true)]
async fn a_ticket_keeps_its_place_between_calls_and_a_newcomer_does_not_overtake() {
    let (shop, _) = Shop::saved().await;
    let (lock, begun) = (shop.lock().await, Instant::now());
    assert_eq!(shop.acquire("next", 55).keyed(1).locked_by().await, "first");
    assert_eq!(begun.elapsed(), SECOND * 55);
    shop.release(lock).ok().await;
    assert_eq!(shop.acquire("newcomer", 0).locked_by().await, "next");
    let mut newcomer = shop.acquire("newcomer", 9).send();
    timeout(SECOND / 2, &mut newcomer).await.unwrap_err();
    let next = token(shop.acquire("next", 5).keyed(1).send().await);
    shop.release(next).ok().await;
    token(newcomer.await);
}

#[tokio::test(start_paused = true)]
async fn callers_that_have_left_delay_the_next_one_by_a_second_at_most() {
    let (shop, _) = Shop::saved().await;
    let lock = shop.lock().await;
    for node in [1, 2, 3, 4] {
        drop(shop.acquire("gone", 55).through(node).waiting().await);
    }
    let next = shop.acquire("next", 55).waiting().await;
    shop.release(lock).ok().await;
    token(timeout(SECOND, next).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_break_and_a_deletion_wake_the_next_waiter() {
    for op in [WriteOp::Share(Box::new(ShareOp::Break)), WriteOp::Delete] {
        let (shop, _) = Shop::saved().await;
        let lock = shop.lock().await;
        let next = shop.acquire("next", 55).waiting().await;
        shop.call(op).with(lock).ok().await;
        token(timeout(MOMENT, next).await.unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_goes_to_the_next_leader() {
    for node in [1, 2, 4] {
        let (shop, session) = Shop::saved().await;
        let lock = shop.lock().await;
        let next = shop.acquire("next", 55).through(node).waiting().await;
        shop.0.group(session).lead(Some(NodeId(3)));
        shop.release(lock).ok().await;
        token(timeout(SECOND / 2, next).await.unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn waiters_keep_their_order_when_their_session_goes_to_a_child() {
    for node in [1, 2, 4] {
        let shop = Shop::saved_for_child().await;
        let lock = shop.lock().await;
        let next = shop.acquire("next", 55).through(node).waiting().await;
        let mut last = shop.acquire("last", 55).waiting().await;
        shop.0.splitter().split(ShardId(0)).await;
        shop.save(&[("a.test", "a-2")]).with(lock).ok().await;
        shop.release(lock).ok().await;
        timeout(SECOND / 4, &mut last).await.unwrap_err();
        let next = token(timeout(SECOND / 4, next).await.unwrap());
        shop.release(next).ok().await;
        token(timeout(SECOND / 4, last).await.unwrap());
    }
}
