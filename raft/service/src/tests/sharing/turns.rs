//! Writes that wait for turns, the failure in a release, and rotations above the limit of stored bytes.

use interface::LockFailure;
use model::meta::TenantChange;
use model::scope::KeyScope;
use model::tenant::Limits;
use model::tenant::service::Tenancy as _;

use super::*;

impl Shop {
    fn turn(&self) -> Call<'_> {
        let mut call = self.acquire("agent", 55);
        call.request.options.is_turn = true;
        call
    }

    fn patient_save(&self, value: &str) -> Call<'_> {
        let mut call = self.save(&[("a.test", value)]);
        call.request.options.turn_wait = SECOND * 30;
        call
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_keeps_its_place_between_two_turns_and_delays_neither() {
    for node in [1, 2, 4] {
        let (shop, _) = Shop::saved().await;
        let first = token(shop.turn().send().await);
        let save = shop.patient_save("a-2").through(node).waiting().await;
        let mut second = shop.turn().waiting().await;
        shop.release(first).ok().await;
        timeout(MOMENT, &mut second).await.unwrap_err();
        let saved = timeout(MOMENT, save).await.unwrap().unwrap();
        let granted = timeout(MOMENT, second).await.unwrap().unwrap();
        assert_eq!(granted.version, saved.version);
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_waits_for_a_renewed_turn_until_its_bound_and_not_for_a_lock() {
    let (shop, _) = Shop::saved().await;
    let (turn, begun) = (token(shop.turn().send().await), Instant::now());
    shop.renew(turn).ok().await;
    assert_eq!(shop.patient_save("a-2").locked_by().await, "agent");
    assert_eq!(begun.elapsed(), SECOND * 30);
    shop.release(turn).ok().await;
    token(shop.acquire("next", 5).send().await);
    let refused = timeout(MOMENT, shop.patient_save("a-2").locked_by()).await;
    assert_eq!(refused.unwrap(), "next");
}

#[tokio::test(start_paused = true)]
async fn a_failure_passes_to_the_next_placeholder_and_lasts_two_minutes() {
    let shop = Shop::free();
    let grant = async |scope: Option<KeyScope>| {
        let mut acquire = shop.acquire("next", 0);
        acquire.request.session = id_in_slot(&shop.0, 7);
        acquire.request.scope = scope;
        let reply = acquire.ok().await;
        let report = *reply.report.sharing.unwrap();
        (
            reply.session,
            shop.release(report.lock.unwrap().token.unwrap()),
            report.failure.0,
        )
    };
    let (first, mut release, _) = grant(None).await;
    let (message, age) = ("wrong password".to_owned(), Duration::ZERO);
    release.request.options.failure = Some(Box::new(LockFailure { message, age }));
    assert!(!format!("{:?}", release.request).contains("password"));
    release.ok().await;

    shop.0.clock.advance(SECOND * 100);
    tokio::time::advance(SECOND * 100).await;
    for (scope, shown) in [
        (None, "wrong password"),
        (Some(KeyScope::Tag("t".into())), ""),
    ] {
        let (placeholder, release, failure) = grant(scope).await;
        assert_ne!(placeholder, first);
        let failure = failure.unwrap();
        assert_eq!(
            (failure.message.as_str(), failure.age.as_secs()),
            (shown, 100)
        );
        release.ok().await;
    }
    tokio::time::advance(SECOND * 20).await;
    assert_eq!(grant(None).await.2, None);
}

#[tokio::test(start_paused = true)]
async fn the_rotation_of_a_large_login_is_stored_above_the_limit_of_bytes() {
    let shop = Shop::free();
    let save = |bytes: usize| shop.save(&[("a.test", &"x".repeat(bytes))]).only("a.test");
    save(100_000).ok().await;
    let limits = Limits {
        stored_bytes: Some(1000),
        ..Limits::NONE
    };
    let change = TenantChange::Limits(Some(limits));
    shop.0
        .tenancy(1)
        .change_tenant(TENANT, change)
        .await
        .unwrap();
    let lock = shop.lock().await;
    for (bytes, is_rotation, fits) in [
        (101_000, false, false),
        (200_000, true, false),
        (101_000, true, true),
    ] {
        let mut call = save(bytes).with(lock);
        call.by_site().is_rotation = is_rotation;
        assert_eq!(call.send().await.is_ok(), fits, "{bytes}");
    }
}
