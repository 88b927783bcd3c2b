//! The limits of tenants: live sessions, calls, spending and retention; also a node that is cut off.

use std::time::Duration;

use http::{Method, StatusCode};
use interface::Failure;
use model::tenant::slot_of;
use serde_json::json;

use super::{
    SESSIONS, acme, build_request, create, create_tenant, get, id_of, operator, patch, post,
    set_limits,
};
use crate::client::{Protocol, send};
use crate::setup::{KEY, Setup};

#[tokio::test]
async fn the_sessions_of_a_tenant_with_a_session_limit_are_in_one_slot() {
    let setup = Setup::new().await;
    let owner = create_tenant(&setup, "acme", "free").await;
    let id = id_of(&setup, "acme").await;
    for _ in 0..5 {
        create(&setup, &owner, json!({})).await;
    }
    let url = format!("http://{}{SESSIONS}", setup.http());
    let mut keyed = build_request(url, Method::POST, &owner, &json!({}));
    keyed
        .headers_mut()
        .insert("idempotency-key", "k".parse().expect("a value"));
    send(setup.http(), Protocol::Http1, keyed).await;
    let writes = setup.fake.writes();
    assert_eq!(writes.len(), 6);
    for write in writes {
        assert_eq!(write.session.slot(), slot_of(id));
        assert_eq!(write.policy.session_limit, Some(10));
    }
}

#[tokio::test]
async fn the_daily_limit_is_exact_and_failed_calls_do_not_count() {
    let setup = Setup::new().await;
    let owner = create_tenant(&setup, "acme", "professional").await;
    let limits = json!({"callsPerDay": 20, "callsPerSecond": 1000, "burst": 1000});
    set_limits(&setup, "acme", limits).await;
    let (mut served, mut failed) = (0, 0);
    for number in 0..60 {
        if number % 6 == 0 {
            setup.fake.fail_next(Failure::Unknown);
        }
        let reply = get(&setup, &owner, SESSIONS).await;
        match reply.status.as_u16() {
            200 => served += 1,
            504 => failed += 1,
            429 => {
                assert_eq!(reply.code(), "daily_limit");
                assert_eq!(reply.header("ratelimit-limit"), "20");
                assert_eq!(reply.header("ratelimit-remaining"), "0");
                assert_eq!(reply.header("retry-after"), reply.header("ratelimit-reset"));
                assert_eq!(reply.header("retry-after"), "86400");
                // Uses up the failure that the store still has waiting.
                if number % 6 == 0 {
                    get(&setup, KEY, SESSIONS).await;
                }
                continue;
            }
            other => panic!("{other}"),
        }
        assert_eq!(reply.header("ratelimit-limit"), "20");
    }
    assert_eq!(served, 20);
    assert!(failed > 0);
    setup.advance_clock(Duration::from_hours(24));
    assert_eq!(get(&setup, &owner, SESSIONS).await.status, StatusCode::OK);
}

#[tokio::test]
async fn the_rate_limit_of_a_tenant_does_not_affect_others() {
    let (setup, owner) = acme().await;
    let other = create_tenant(&setup, "other", "payg").await;
    set_limits(&setup, "acme", json!({"callsPerSecond": 1, "burst": 4})).await;
    let mut refused = 0;
    for _ in 0..8 {
        let reply = get(&setup, &owner, SESSIONS).await;
        if reply.status == StatusCode::TOO_MANY_REQUESTS {
            assert_eq!(reply.code(), "burst_limit");
            assert_eq!(reply.header("retry-after"), "1");
            refused += 1;
        }
        assert_eq!(get(&setup, &other, SESSIONS).await.status, StatusCode::OK);
    }
    assert!((3..=4).contains(&refused), "{refused}");
}

#[tokio::test]
async fn calls_above_the_limit_of_a_key_do_not_count_for_its_tenant() {
    let (setup, owner) = acme().await;
    let body = json!({"name": "crawler", "callsPerSecond": 2});
    let made = post(&setup, &owner, "/api/v2/keys", body).await;
    assert_eq!(made.status, StatusCode::CREATED);
    let made = made.json();
    assert_eq!(made["callsPerSecond"], 2);
    let key = made["key"].as_str().expect("a key");
    let mut refused = 0;
    for _ in 0..8 {
        let reply = get(&setup, key, SESSIONS).await;
        if reply.status == StatusCode::TOO_MANY_REQUESTS {
            assert_eq!(reply.code(), "key_limit");
            refused += 1;
        }
        assert_eq!(get(&setup, &owner, SESSIONS).await.status, StatusCode::OK);
    }
    assert!((3..=6).contains(&refused), "{refused}");
    let none = json!({"name": "none", "callsPerSecond": 0});
    let none = post(&setup, &owner, "/api/v2/keys", none).await;
    assert_eq!(none.status, StatusCode::BAD_REQUEST);
}

#[tokio::test]
async fn before_format_13_the_gateway_checks_the_spending_cap_for_new_sessions() {
    let setup = Setup::new().await;
    setup
        .tenancy
        .write_format(model::format::Format::TARGETS)
        .expect("applies");
    let owner = create_tenant(&setup, "acme", "payg").await;
    let id = id_of(&setup, "acme").await;
    let cap = json!({"spendingCapMicroDollars": 20_000});
    let changed = patch(&setup, &owner, "/api/v2/tenant", cap).await;
    assert_eq!(changed.status, StatusCode::OK);
    let session = create(&setup, &owner, json!({})).await;
    for _ in 0..2 {
        let other = model::id::SessionId::from_bytes(rand::random());
        setup.tenancy.activate(id, other).expect("books");
    }
    // The gateway uses the earlier amount for a few seconds.
    until_refused(&setup, &owner).await;
    let refused = post(&setup, &owner, SESSIONS, json!({})).await;
    refused.assert_error(402, "spending_cap");
    assert_eq!(refused.json()["spentMicroDollars"], 20_000);
    let path = format!("{SESSIONS}/{session}");
    assert_eq!(get(&setup, &owner, &path).await.status, StatusCode::OK);
}

async fn until_refused(setup: &Setup, owner: &str) {
    let refused = async {
        while post(setup, owner, SESSIONS, json!({})).await.status != StatusCode::PAYMENT_REQUIRED {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let limit = Duration::from_secs(20);
    tokio::time::timeout(limit, refused).await.expect("in time");
}

#[tokio::test]
async fn each_write_carries_the_retention() {
    let (setup, owner) = acme().await;
    let body = json!({"retention": {"days": 30, "unwrittenDays": 7}});
    let changed = operator(&setup, Method::PATCH, "tenants/acme", body).await;
    assert_eq!(
        changed.json()["retention"]["unwrittenDays"],
        7,
        "{:?}",
        changed.json()
    );
    let none = json!({"retention": {"days": 0}});
    let refused = operator(&setup, Method::PATCH, "tenants/acme", none).await;
    assert_eq!(refused.status, StatusCode::BAD_REQUEST);
    let session = create(&setup, &owner, json!({})).await;
    let path = format!("{SESSIONS}/{session}");
    patch(&setup, &owner, &path, json!({"name": "n"})).await;
    for write in setup.fake.writes() {
        let kept = write.policy.retention;
        assert_eq!((kept.days, kept.unwritten_days), (Some(30), Some(7)));
    }
}

#[tokio::test]
async fn a_node_that_is_cut_off_for_long_cannot_check_keys() {
    let (setup, owner) = acme().await;
    setup.tenancy.set_stale(true);
    let reply = get(&setup, &owner, SESSIONS).await;
    reply.assert_error(503, "auth_stale");
    assert_eq!(reply.header("retry-after"), "1");
    let reply = get(&setup, KEY, SESSIONS).await;
    assert_eq!(reply.status, StatusCode::OK, "the configured key");
    setup.tenancy.set_stale(false);
    assert_eq!(get(&setup, &owner, SESSIONS).await.status, StatusCode::OK);
}
