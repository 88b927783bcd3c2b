//! Open streams end with their key, and what they deliver counts as reads.

use std::time::Duration;

use http::{Method, StatusCode};
use model::calendar::Day;
use model::id::TenantId;
use model::tenant::service::Tenancy as _;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{
    SESSIONS, acme, create, create_key, create_tenant, delete, get, id_of, operator, put,
    set_limits, text,
};
use crate::client::LIMIT;
use crate::setup::Setup;
use crate::watch::{Socket, events_with, read_until};

/// Ends a key in one of the possible ways.
async fn end(setup: &Setup, owner: &str, made: &Value, how: &str) {
    let ended = match how {
        "revoked" => {
            let path = format!("/api/v2/keys/{}", text(&made["id"]));
            delete(setup, owner, &path).await
        }
        "member removed" => {
            let path = "/api/v2/members?name=ann";
            delete(setup, owner, path).await
        }
        "suspended" => {
            let body = json!({"suspended": true});
            operator(setup, Method::PATCH, "tenants/acme", body).await
        }
        _ => {
            setup.advance_clock(Duration::from_mins(2));
            return;
        }
    };
    assert_eq!(ended.status, StatusCode::OK, "{how}");
}

#[tokio::test]
async fn open_streams_end_within_a_second_of_their_key() {
    for how in ["revoked", "member removed", "suspended", "its time is over"] {
        let (setup, owner) = acme().await;
        let session = create(&setup, &owner, json!({})).await.to_string();
        let ann = json!({"name": "ann", "role": "reader"});
        put(&setup, &owner, "/api/v2/members", ann).await;
        let body = json!({"name": "k", "member": "ann", "expiresInSeconds": 60});
        let made = create_key(&setup, &owner, body).await;
        let shown = text(&made["key"]);
        let mut socket = Socket::open_with(&setup, shown).await;
        assert_eq!(socket.subscribe(&session).await["type"], "subscribed");
        let (mut stream, mut seen) = events_with(&setup, &session, shown, "").await;
        end(&setup, &owner, &made, how).await;
        let begun = Instant::now();
        let received = socket.receive().await;
        let expected = (&json!("error"), &json!("unauthorized"));
        assert_eq!((&received["type"], &received["code"]), expected, "{how}");
        assert!(received["reason"].is_string(), "{how}: {received}");
        assert_eq!(socket.close_code().await, 1008, "{how}");
        read_until(&mut stream, &mut seen, "event: ended\ndata: {").await;
        read_until(&mut stream, &mut seen, "\"unauthorized\"").await;
        read_until(&mut stream, &mut seen, "\r\n0\r\n\r\n").await;
        assert!(
            begun.elapsed() < Duration::from_secs(1),
            "{how}: {:?}",
            begun.elapsed()
        );
    }
}

#[tokio::test]
async fn a_session_that_is_delivered_is_a_read() {
    let setup = Setup::new().await;
    let owner = create_tenant(&setup, "acme", "professional").await;
    let limits = json!({"callsPerDay": 12, "callsPerSecond": 1000, "burst": 1000});
    set_limits(&setup, "acme", limits).await;
    let session = create(&setup, &owner, json!({})).await.to_string();
    let mut socket = Socket::open_with(&setup, &owner).await;
    assert_eq!(socket.subscribe(&session).await["type"], "subscribed");
    let tenant = id_of(&setup, "acme").await;
    let mut delivered: u32 = 0;
    let last = loop {
        setup
            .fake
            .send_current(tenant, session.parse().expect("an id"));
        let received = socket.receive().await;
        if received["type"] != "session.updated" {
            break received;
        }
        delivered += 1;
        assert!(delivered < 12, "deliveries take calls of the day");
    };
    assert_eq!(last["code"], "daily_limit");
    assert_eq!(socket.receive().await["type"], "unsubscribed");
    assert!(delivered > 0);
    until_counted(&setup, tenant, delivered.into()).await;
}

/// Waits until the ledger has counted so many reads of a tenant.
async fn until_counted(setup: &Setup, tenant: TenantId, least: u64) {
    let day = Day::of(setup.now());
    let begun = Instant::now();
    loop {
        let days = setup
            .tenancy
            .daily_calls(tenant, day, day)
            .await
            .expect("reads");
        let reads = days.first().map_or(0, |(_, counted)| {
            counted.keys.values().map(|calls| calls.reads).sum::<u64>()
        });
        if reads >= least {
            return;
        }
        assert!(begun.elapsed() < LIMIT, "{reads} reads are counted");
        sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test]
async fn an_owner_revokes_a_key_that_has_used_up_all_calls() {
    let setup = Setup::new().await;
    let owner = create_tenant(&setup, "acme", "professional").await;
    let leaked = create_key(&setup, &owner, json!({"name": "leaked"})).await;
    let limits = json!({"callsPerDay": 3, "callsPerSecond": 1, "burst": 3});
    set_limits(&setup, "acme", limits).await;
    let read = async || {
        let read = get(&setup, text(&leaked["key"]), SESSIONS);
        read.await.status
    };
    while read().await == StatusCode::OK {}
    assert_eq!(read().await, StatusCode::TOO_MANY_REQUESTS);
    let path = format!("/api/v2/keys/{}", text(&leaked["id"]));
    let revoked = delete(&setup, &owner, &path).await;
    assert_eq!(revoked.status, StatusCode::OK, "{:?}", revoked.json());
    assert_eq!(read().await, StatusCode::UNAUTHORIZED);
    // This allowance is limited, too.
    let mut refused = 0;
    for _ in 0..200 {
        let shown = get(&setup, &owner, "/api/v2/tenant").await;
        refused += usize::from(shown.status == StatusCode::TOO_MANY_REQUESTS);
    }
    assert!(refused > 0);
}
