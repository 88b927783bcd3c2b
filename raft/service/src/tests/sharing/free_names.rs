//! Locks on names that are free, or whose session has expired.

use model::scope::KeyScope;

use super::*;

#[tokio::test(start_paused = true)]
async fn the_holder_of_a_free_name_creates_its_session_however_long_it_renews() {
    let shop = Shop::free();
    let lock = shop.lock().await;
    for _ in 0..30 {
        shop.0.clock.advance(TTL / 2);
        shop.renew(lock).through(4).ok().await;
    }
    let leader = shop.0.service(1);
    for group in leader.parts.core.node.led_shards().unwrap() {
        leader
            .parts
            .names
            .remove_unused_bindings_of(&group)
            .await
            .unwrap();
    }
    assert_eq!(
        timeout(MOMENT, shop.load()).await.unwrap(),
        Err(Refused::NotFound.into())
    );
    assert_eq!(
        shop.share(ShareOp::Inspect { as_of: None }).refused().await,
        Refused::NotFound
    );
    assert_eq!(shop.save(&[]).locked_by().await, "first");
    assert_eq!(
        shop.save(&[])
            .with(lock)
            .based_on(version(1))
            .refused()
            .await,
        Refused::NotFound
    );
    let next = shop.acquire("next", 55).waiting().await;
    let saved = shop
        .save(&[("a.test", "a-1")])
        .based_on(Version::ZERO)
        .with(lock)
        .ok()
        .await;
    assert_eq!(saved.version, Version::FIRST);
    assert_eq!(shop.save(&[]).locked_by().await, "first");
    shop.release(lock).ok().await;
    assert_eq!(next.await.unwrap().session, saved.session);
    assert!(shop.load().await.unwrap().contains("a-1"));
}

#[tokio::test(start_paused = true)]
async fn the_ended_lock_of_a_free_name_creates_nothing() {
    for time in [TTL, TTL * 2, TTL * 10] {
        let shop = Shop::free();
        let lock = shop.lock().await;
        shop.0.clock.advance(time);
        for is_locked_again in [false, true] {
            if is_locked_again {
                shop.lock().await;
            }
            for call in [
                shop.save(&[]).with(lock),
                shop.renew(lock),
                shop.release(lock),
            ] {
                assert_eq!(call.refused().await, LOCK_LOST);
            }
        }
        assert_eq!(shop.load().await, Err(Refused::NotFound.into()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_released_name_passes_to_the_next_waiter_and_then_to_any_save() {
    let shop = Shop::free();
    let lock = shop.lock().await;
    let next = shop.acquire("next", 55).waiting().await;
    shop.release(lock).keyed(1).ok().await;
    let next = token(timeout(MOMENT, next).await.unwrap());
    assert!(shop.release(lock).keyed(1).ok().await.replayed);
    shop.release(next).ok().await;
    assert_eq!(shop.save(&[]).ok().await.version, Version::FIRST);
}

#[tokio::test(start_paused = true)]
async fn the_holder_of_an_expired_session_saves_a_new_login_and_keeps_its_lock() {
    for days in [None, Some(1)] {
        let shop = Shop::free();
        let old = shop
            .save(&[("a.test", "a-old"), ("b.test", "b-old")])
            .ok()
            .await
            .session;
        let expire = r#"{"tags":["team"],"timestamps":{"expires":"2001-01-01T00:00:00Z"}}"#;
        shop.0.clock.advance(Duration::from_hours(25));
        shop.call(WriteOp::Patch(blob(expire))).ok().await;
        let lock = shop.lock().await;
        let mut next = shop.acquire("next", 55).through(1).waiting().await;
        let mut save = shop
            .save(&[("a.test", "a-new")])
            .only("a.test")
            .based_on(Version::ZERO)
            .with(lock);
        save.request.policy.retention.days = days;
        let (waited, saved) = tokio::join!(timeout(SECOND * 5, &mut next), save.ok());
        assert!(waited.is_err() && saved.report.kept.is_empty());
        assert_eq!(saved.session == old, days.is_none());
        let loaded = shop.load().await.unwrap();
        assert!(loaded.contains("a-new") && loaded.contains("team") && !loaded.contains("-old"));
        shop.release(lock).ok().await;
        assert_eq!(next.await.unwrap().session, saved.session);
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_save_of_the_holder_leaves_the_expired_session_under_its_name() {
    let (shop, old) = Shop::saved().await;
    shop.0.clock.advance(Duration::from_hours(25));
    let mut save = shop.save(&[("a.test", "a-new")]).with(shop.lock().await);
    save.request.policy.retention.days = Some(1);
    save.request.options.replaces_login = true;
    assert!(matches!(
        save.clone().based_on(version(1)).refused().await,
        Refused::Expired { .. }
    ));
    save.request.policy.session_limit = Some(0);
    assert_eq!(save.refused().await, Refused::SessionLimit { cap: 0 });
    assert_eq!(shop.acquire("next", 0).ok().await.session, old);
}

#[tokio::test(start_paused = true)]
async fn a_key_for_a_tag_neither_sees_the_holder_of_a_free_name_nor_breaks_its_lock() {
    let shop = Shop::free();
    let lock = shop.lock().await;
    let mut calls = [
        shop.acquire("next", 0),
        shop.save(&[]),
        shop.share(ShareOp::Break),
    ];
    for call in &mut calls {
        call.request.scope = Some(KeyScope::Tag("team".to_owned()));
    }
    let [acquire, save, force] = calls;
    assert_eq!(acquire.clone().locked_by().await, "");
    assert_eq!(save.locked_by().await, "");
    assert_eq!(force.refused().await, Refused::NotFound);
    shop.release(lock).ok().await;
    acquire.ok().await;
}
