//! Fencing, repeated requests, and what a lock must not change or show.

use model::format::Format;
use model::scope::KeyScope;
use model::shard::{Record, TenantCounters};

use super::*;

#[tokio::test(start_paused = true)]
async fn a_locked_session_takes_only_writes_with_the_live_token() {
    let (shop, _) = Shop::saved().await;
    let first = shop.lock().await;
    for op in [
        WriteOp::Put(blob("{}")),
        WriteOp::Patch(blob("{}")),
        WriteOp::Clean,
        WriteOp::Delete,
    ] {
        assert_eq!(shop.call(op.clone()).locked_by().await, "first");
        assert_eq!(
            shop.call(op).with(LockToken([1; 16])).refused().await,
            LOCK_LOST
        );
    }
    assert_eq!(shop.save(&[]).with(first).ok().await.version, version(2));
    assert_eq!(shop.inspect().await.lock.unwrap().token, None);
    shop.0.clock.advance(TTL);
    for call in [
        shop.save(&[]).with(first),
        shop.renew(first),
        shop.release(first),
    ] {
        assert_eq!(call.refused().await, LOCK_LOST);
    }
    assert_eq!(shop.save(&[]).ok().await.version, version(3));
    let second = shop.lock().await;
    shop.call(WriteOp::Delete).with(second).ok().await;
    assert_eq!(shop.save(&[]).with(second).refused().await, LOCK_LOST);
}

#[tokio::test(start_paused = true)]
async fn a_write_does_not_pass_the_lock_behind_one_of_the_holder() {
    let (shop, session) = Shop::saved().await;
    let lock = shop.lock().await;
    shop.0.group(session).fault(Fault::SlowAnswer(MOMENT * 20));
    let own = shop.save(&[("a.test", "a-2")]).with(lock).waiting().await;
    let (own, holder) = tokio::join!(own, shop.save(&[]).locked_by());
    assert_eq!(
        (own.unwrap().version, holder.as_str()),
        (version(2), "first")
    );
}

#[tokio::test(start_paused = true)]
async fn a_key_repeats_only_its_own_operation() {
    let (shop, _) = Shop::saved().await;
    let lock = token(shop.acquire("first", 9).keyed(1).send().await);
    shop.renew(lock).keyed(1).ok().await;
    assert_eq!(token(shop.acquire("first", 3).keyed(1).send().await), lock);
    assert_eq!(shop.acquire("other", 0).keyed(1).locked_by().await, "first");
    assert!(!shop.release(lock).keyed(1).ok().await.replayed);
    shop.lock().await;
    assert!(shop.release(lock).keyed(1).ok().await.replayed);
    shop.share(ShareOp::Break).keyed(1).ok().await;
    let last = shop.lock().await;
    shop.share(ShareOp::Break).keyed(1).ok().await;
    shop.renew(last).ok().await;
}

#[tokio::test(start_paused = true)]
async fn an_unknown_outcome_is_tried_again_until_it_is_known() {
    let (shop, session) = Shop::saved().await;
    for fault in [
        Fault::UnknownApplied,
        Fault::UnknownLost,
        Fault::LeaderKilled(NodeId(3)),
    ] {
        shop.0.group(session).fault(fault.clone());
        let lock = shop.lock().await;
        shop.0.group(session).fault(fault);
        shop.release(lock).ok().await;
    }
    shop.lock().await;
    // The lost try may still arrive after the lock's end.
    shop.0.call_fault(CallFault::RequestLost);
    assert_eq!(shop.save(&[]).send().await.unwrap_err(), Failure::Unknown);
    shop.0.call_fault(CallFault::RequestLost);
    assert_eq!(shop.acquire("other", 2).locked_by().await, "first");
}

#[tokio::test(start_paused = true)]
async fn a_key_for_another_tag_learns_nothing_and_a_read_changes_nothing() {
    let (shop, session) = Shop::saved().await;
    shop.lock().await;
    let before = shop.0.group(session).stored(NodeId(1));
    shop.0.clock.advance(SECOND);
    for mut call in [
        shop.acquire("other", 5),
        shop.share(ShareOp::Break),
        shop.share(ShareOp::Inspect { as_of: None }),
        shop.save(&[]),
    ] {
        call.request.scope = Some(KeyScope::Tag("other".to_owned()));
        assert_eq!(call.refused().await, Refused::NotFound);
    }
    shop.inspect().await;
    assert_eq!(shop.0.group(session).stored(NodeId(1)).0, before.0);
}

#[tokio::test(start_paused = true)]
async fn no_state_has_a_holder_or_a_site_in_the_clear() {
    for shop in [Shop::free(), Shop::saved().await.0] {
        let session = shop.acquire("holder", 0).ok().await.session;
        for value in shop.0.group(session).stored(NodeId(1)).0.values() {
            assert!(
                !value
                    .windows(6)
                    .any(|bytes| bytes == b"holder" || bytes == b"a.test")
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_older_format_stores_nothing_of_sharing() {
    let shop = Shop::free();
    shop.0.write_format(Format::SESSION_NAMES);
    let session = shop.save(&[("a.test", "a-1")]).ok().await.session;
    for call in [shop.acquire("first", 0), shop.save(&[]).only("b.test")] {
        assert_eq!(call.send().await.unwrap_err(), Failure::Upgrading);
    }
    let record = Record::load(&shop.0.group(session).stored(NodeId(1)), TENANT, session);
    assert!(matches!(record, Ok(Some(Record::Live(live))) if live.sharing.is_none()));
    shop.0.write_format(Format::SHARING);
    assert_eq!(shop.inspect().await.sites[0].site, "a.test");
}

#[tokio::test(start_paused = true)]
async fn a_write_keeps_its_token_and_its_sites_if_a_leader_does_not_understand_it() {
    let (shop, _) = Shop::saved().await;
    shop.0.call_fault(CallFault::NotUnderstood);
    assert_eq!(
        shop.save(&[]).with(LockToken([1; 16])).refused().await,
        LOCK_LOST
    );
    shop.0.call_fault(CallFault::NotUnderstood);
    shop.save(&[("b.test", "b-1")]).only("b.test").ok().await;
    assert!(shop.load().await.unwrap().contains("a-1"));
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_not_billed_in_a_new_month_or_for_a_free_name() {
    let usage = |shop: &Shop, session: SessionId| {
        let state = shop.0.group(session).stored(NodeId(1));
        let Some(Record::Live(live)) = Record::load(&state, TENANT, session).unwrap() else {
            return (None, TenantCounters::load(&state, TENANT).unwrap());
        };
        (
            Some(live.active_months),
            TenantCounters::load(&state, TENANT).unwrap(),
        )
    };
    let (shop, session) = Shop::saved().await;
    let before = usage(&shop, session);
    shop.0.clock.advance(Duration::from_hours(32 * 24));
    let lock = shop.lock().await;
    shop.renew(lock).ok().await;
    shop.inspect().await;
    shop.release(lock).ok().await;
    assert_eq!(usage(&shop, session), before);
    shop.save(&[]).ok().await;
    assert_ne!(usage(&shop, session).0, before.0);

    let free = Shop::free();
    let session = free.acquire("first", 0).ok().await.session;
    assert_eq!(usage(&free, session), (None, TenantCounters::default()));
}
