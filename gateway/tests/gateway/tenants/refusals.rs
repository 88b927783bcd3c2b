//! Refusals say what to do, in their text for people and in their members for programs.

use std::time::Duration;

use http::Method;
use interface::{Failure, Refused, RegionOutages};
use serde_json::{Value, json};

use super::{
    SESSIONS, acme, create, create_key, delete, get, operator, post, put, set_limits, text,
};
use crate::client::{Reply, assert_members};
use crate::setup::Setup;

/// Checks the status, that the body has these members (`null`: lacks it), and that the text has these parts.
#[track_caller]
fn check(reply: &Reply, status: u16, members: &Value, parts: &[&str]) {
    let body = reply.json();
    assert_eq!(reply.status.as_u16(), status, "{body}");
    assert_members(&body, members);
    for part in parts {
        assert!(text(&body["error"]).contains(part), "{part} in {body}");
    }
}

fn refuse_next(setup: &Setup, refused: Refused) {
    setup.fake.fail_next(refused.into());
}

async fn post_session(setup: &Setup, key: &str) -> Reply {
    post(setup, key, SESSIONS, json!({})).await
}

/// Lists sessions until a rate limit refuses it.
async fn first_refusal(setup: &Setup, key: &str) -> Reply {
    let mut reply = get(setup, key, SESSIONS).await;
    for _ in 0..100 {
        if !reply.status.is_success() {
            break;
        }
        reply = get(setup, key, SESSIONS).await;
    }
    reply
}

#[tokio::test]
async fn the_limits_of_sessions_and_bytes_name_their_value_and_the_operators_command() {
    let (setup, owner) = acme().await;
    refuse_next(&setup, Refused::SessionLimit { cap: 10 });
    let members = json!({
        "code": "session_limit", "limitName": "liveSessions", "limit": 10,
        "changedBy": "operator", "changeWith": "pspd tenant set",
    });
    let parts = ["live sessions (10)", "Delete a session", "ask the operator"];
    check(&post_session(&setup, &owner).await, 402, &members, &parts);

    refuse_next(&setup, Refused::StorageLimit { bytes: 4096 });
    let members = json!({"code": "storage_limit", "limitName": "storedBytes", "limit": 4096});
    let parts = ["stored bytes (4096)", "Delete sessions", "ask the operator"];
    check(&post_session(&setup, &owner).await, 402, &members, &parts);
}

#[tokio::test]
async fn the_spending_cap_names_its_amount_the_end_of_the_month_and_the_owners_request() {
    let (setup, owner) = acme().await;
    let (cap, spent) = (20_000, 30_000);
    refuse_next(&setup, Refused::SpendingCap { cap, spent });
    let members = json!({
        "code": "spending_cap", "capMicroDollars": 20_000, "spentMicroDollars": 30_000,
        "resetsAt": "2026-02-01T00:00:00.000Z", "changedBy": "owner", "changeWith": "PATCH /api/v2/tenant",
    });
    let parts = [
        "cap of $0.02 ($0.03 so far)",
        "month (UTC)",
        "PATCH /api/v2/tenant",
    ];
    check(&post_session(&setup, &owner).await, 402, &members, &parts);
}

#[tokio::test]
async fn the_daily_limit_names_its_value_and_the_next_midnight() {
    let (setup, owner) = acme().await;
    let limits = json!({"callsPerDay": 3, "callsPerSecond": 1000, "burst": 1000});
    set_limits(&setup, "acme", limits).await;
    setup.advance_clock(Duration::from_hours(23));
    let refused = first_refusal(&setup, &owner).await;
    let midnight = "2026-01-02T00:00:00.000Z";
    let members = json!({
        "code": "daily_limit", "limitName": "callsPerDay", "limit": 3, "resetsAt": midnight, "changedBy": "operator",
    });
    check(&refused, 429, &members, &["calls a day (3)", midnight]);
    assert_eq!(refused.header("retry-after"), "3600");
}

#[tokio::test]
async fn the_rate_limits_of_a_key_and_of_a_tenant_name_their_values() {
    let (setup, owner) = acme().await;
    let slow = create_key(&setup, &owner, json!({"name": "k", "callsPerSecond": 1})).await;
    let refused = first_refusal(&setup, text(&slow["key"])).await;
    let members = json!({"code": "key_limit", "limitName": "callsPerSecond", "limit": 1, "changedBy": "owner"});
    check(&refused, 429, &members, &["(1)", "POST /api/v2/keys"]);
    assert_eq!(refused.header("retry-after"), "1");

    set_limits(&setup, "acme", json!({"callsPerSecond": 1, "burst": 2})).await;
    let refused = first_refusal(&setup, &owner).await;
    let members = json!({
        "code": "burst_limit", "limitName": "burst", "limit": 2, "callsPerSecond": 1, "changedBy": "operator",
    });
    check(&refused, 429, &members, &["2 at once, then 1 a second"]);
    assert_eq!(refused.header("ratelimit-limit"), "2");
}

#[tokio::test]
async fn a_key_that_expired_or_was_rotated_says_when() {
    let (setup, owner) = acme().await;
    let brief = create_key(&setup, &owner, json!({"name": "a", "expiresInSeconds": 5})).await;
    let old = create_key(&setup, &owner, json!({"name": "b"})).await;
    let path = format!("/api/v2/keys/{}/rotate", text(&old["id"]));
    post(&setup, &owner, &path, json!({"graceSeconds": 60})).await;
    setup.advance_clock(Duration::from_secs(61));

    let refused = get(&setup, text(&brief["key"]), SESSIONS).await;
    let at = "2026-01-01T00:00:05.000Z";
    let members = json!({"code": "unauthorized", "reason": "key_expired", "expired": at, "changedBy": "owner"});
    let parts = ["expired at", at, "POST /api/v2/keys"];
    check(&refused, 401, &members, &parts);
    assert_eq!(refused.header("www-authenticate"), "Bearer realm=\"psp\"");

    let refused = get(&setup, text(&old["key"]), SESSIONS).await;
    let members = json!({"reason": "key_rotated", "expired": "2026-01-01T00:01:00.000Z"});
    check(&refused, 401, &members, &["the key that replaced it"]);
}

#[tokio::test]
async fn only_the_full_text_of_a_revoked_key_learns_of_the_revocation() {
    let (setup, owner) = acme().await;
    let session = format!("{SESSIONS}/{}", create(&setup, &owner, json!({})).await);
    let made = create_key(&setup, &owner, json!({"name": "k"})).await;
    let (key, id) = (text(&made["key"]), text(&made["id"]));
    let keys = format!("{session}/keys");
    let derived = post(&setup, key, &keys, json!({})).await.json();
    let path = format!("/api/v2/keys/{id}");
    delete(&setup, &owner, &path).await;

    let refused = get(&setup, key, SESSIONS).await;
    let members = json!({"reason": "key_revoked"});
    check(&refused, 401, &members, &["revoked"]);
    assert!(!refused.json().to_string().contains(key));

    let refused = get(&setup, text(&derived["key"]), &session).await;
    let members = json!({"reason": "creator_ended"});
    check(&refused, 401, &members, &["created this key"]);
    assert!(!refused.json().to_string().contains("revoked"));

    let general =
        json!({"error": "A valid API key is required", "reason": null, "changedBy": null});
    for unknown in [&key[..key.len() - 1], id, "psp_unknown"] {
        check(&get(&setup, unknown, SESSIONS).await, 401, &general, &[]);
    }
}

#[tokio::test]
async fn a_key_says_that_its_member_was_removed_or_its_tenant_is_suspended() {
    let (setup, owner) = acme().await;
    let ann = json!({"name": "ann", "role": "member"});
    put(&setup, &owner, "/api/v2/members", ann).await;
    let anns = create_key(&setup, &owner, json!({"name": "k", "member": "ann"})).await;
    let path = "/api/v2/members?name=ann";
    delete(&setup, &owner, path).await;
    let suspend = json!({"suspended": true});
    operator(&setup, Method::PATCH, "tenants/acme", suspend).await;

    let refused = get(&setup, &owner, SESSIONS).await;
    let members = json!({"reason": "tenant_suspended", "changedBy": "operator"});
    let parts = ["is suspended", "Ask the operator"];
    check(&refused, 401, &members, &parts);
    // The end of the suspension would not help this key.
    let refused = get(&setup, text(&anns["key"]), SESSIONS).await;
    let members = json!({"reason": "member_removed", "changedBy": "owner"});
    check(&refused, 401, &members, &["member was removed"]);
}

#[tokio::test]
async fn a_forbidden_request_names_the_role_that_it_needs() {
    let (setup, owner) = acme().await;
    let reader = create_key(&setup, &owner, json!({"name": "r", "role": "reader"})).await;
    let refused = post_session(&setup, text(&reader["key"])).await;
    let members = json!({"code": "forbidden", "role": "reader", "requiredRole": "member", "requiredScope": null});
    let parts = ["needs the role `member`", "POST /api/v2/keys"];
    check(&refused, 403, &members, &parts);

    let ann = json!({"name": "ann", "role": "member"});
    put(&setup, &owner, "/api/v2/members", ann).await;
    let body = json!({"name": "k", "role": "owner", "member": "ann"});
    let anns = create_key(&setup, &owner, body).await;
    let refused = get(&setup, text(&anns["key"]), "/api/v2/keys").await;
    let members = json!({"role": "member", "requiredRole": "owner"});
    check(&refused, 403, &members, &["PUT /api/v2/members"]);
}

#[tokio::test]
async fn a_request_outside_the_scope_of_its_key_names_the_scope() {
    let (setup, owner) = acme().await;
    let tagged = create_key(&setup, &owner, json!({"name": "t", "tag": "ci"})).await;
    let tagged = text(&tagged["key"]);
    let refused = get(&setup, tagged, "/api/v2/usage").await;
    let members = json!({"code": "forbidden", "scope": "tag", "requiredScope": "tenant", "requiredRole": null});
    let parts = ["one tag", "without `session` and `tag`"];
    check(&refused, 403, &members, &parts);

    let refused = get(&setup, tagged, "/api/v2/keys").await;
    let members = json!({"requiredRole": "owner", "requiredScope": "tenant"});
    check(&refused, 403, &members, &["role `owner`", "one tag"]);

    refuse_next(&setup, Refused::OutOfScope);
    let members = json!({"code": "out_of_scope", "tag": "ci"});
    let refused = post_session(&setup, tagged).await;
    check(&refused, 403, &members, &["tag `ci`"]);
}

#[tokio::test]
async fn an_unavailable_store_names_the_regions_that_are_away() {
    let (setup, owner) = acme().await;
    let unavailable = Failure::Unavailable {
        reason: "no replica".to_owned(),
        retry_after: Duration::from_secs(1),
    };
    setup.fake.fail_next(unavailable.clone());
    let members = json!({"code": "unavailable", "details": "no replica", "lostRegions": null});
    check(&get(&setup, &owner, SESSIONS).await, 503, &members, &[]);

    *setup.fake.outages.lock() = RegionOutages {
        lost: vec!["eu".to_owned()],
        unreachable: vec!["ap".to_owned()],
    };
    for failure in [unavailable, Failure::RegionLease] {
        setup.fake.fail_next(failure);
        let refused = get(&setup, &owner, SESSIONS).await;
        let members = json!({"lostRegions": ["eu"], "unreachableRegions": ["ap"]});
        let parts = [
            "nothing was changed",
            "Region `eu` is lost",
            "reach region `ap`",
        ];
        check(&refused, 503, &members, &parts);
        assert_eq!(refused.header("retry-after"), "1");
    }
}

#[tokio::test]
async fn a_key_for_one_session_learns_no_amount_from_the_spending_cap() {
    let (setup, owner) = acme().await;
    let session = create(&setup, &owner, json!({})).await;
    let body = json!({"name": "k", "session": session.to_string()});
    let key = create_key(&setup, &owner, body).await;
    let (cap, spent) = (20_000, 30_000);
    refuse_next(&setup, Refused::SpendingCap { cap, spent });
    let refused = get(&setup, text(&key["key"]), &format!("{SESSIONS}/{session}")).await;
    assert_eq!(refused.code(), "spending_cap");
    let body = refused.json().to_string();
    assert!(
        !body.contains("MicroDollars") && !body.contains('$'),
        "{body}"
    );
}
