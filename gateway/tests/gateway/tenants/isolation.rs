//! Isolation of tenants: on no route does one tenant see anything of another.

use http::StatusCode;
use model::id::SessionId;
use serde_json::{Value, json};

use super::{SESSIONS, ask, create, create_key, create_tenant, get, put, text};
use crate::client::Reply;
use crate::setup::Setup;

/// The part of an answer that must be the same for an existing and an unknown id.
fn shown(reply: &Reply, id: &str) -> String {
    let mut body = serde_json::from_slice(&reply.body).unwrap_or(Value::Null);
    if let Some(members) = body.as_object_mut() {
        members.remove("requestId");
    }
    format!("{} {body}", reply.status).replace(id, "ID")
}

#[tokio::test]
async fn one_tenant_never_sees_anything_of_another_on_any_route() {
    let setup = Setup::new().await;
    let mine = create_tenant(&setup, "mine", "payg").await;
    let theirs = create_tenant(&setup, "theirs", "payg").await;
    let secret = json!({
        "name": "hush-name", "tags": ["hush-tag"], "description": "hush-text",
        "cookies": [{"name": "hush-cookie", "value": "hush-value", "domain": "hush.example", "path": "/",
            "httpOnly": false, "secure": true, "sameSite": "Lax"}],
    });
    let session = create(&setup, &mine, secret).await.to_string();
    let body = json!({"name": "hush-key", "tag": "hush-tag"});
    let made = create_key(&setup, &mine, body).await;
    let key_id = text(&made["id"]).to_owned();
    let member = json!({"name": "hush-member", "role": "owner"});
    put(&setup, &mine, "/api/v2/members", member).await;
    let absent = SessionId::from_bytes({
        let mut bytes = *session.parse::<SessionId>().expect("an id").as_bytes();
        bytes[15] ^= 1;
        bytes
    });
    let (absent, absent_key) = (absent.to_string(), "0123456789abcdef");
    let bodies = [
        Value::Null,
        json!({}),
        json!({"name": "x"}),
        json!({"name": "x", "role": "reader"}),
        json!({"site": "shop.example"}),
    ];
    let queries = [
        "",
        "?tag=hush-tag",
        "?name=hush-name",
        "?name=hush-member",
        "?format=csv",
        "?site=shop.example&force=true",
    ];
    for route in gateway::routes::ROUTES
        .iter()
        // The stream does not end. It names no session, and the tests of `node` read it.
        .filter(|route| !route.is_open() && route.operation.id != "tenantEvents")
    {
        for body in &bodies {
            for query in queries {
                let path = |id: &str, key: &str| {
                    let path = route.path.replace("{id}", id).replace("{key}", key);
                    format!("{}{query}", path.replace("{month}", "2026-01"))
                };
                let foreign = path(&session, &key_id);
                let none = path(&absent, absent_key);
                let method = route.method.clone();
                let seen = ask(&setup, &theirs, method.clone(), &foreign, body.clone()).await;
                let all = format!("{:?} {}", seen.headers, String::from_utf8_lossy(&seen.body));
                assert!(!all.contains("hush"), "{route:?} {query} {body}: {all}");
                if route.path.contains('{') && !route.path.contains("{month}") {
                    let unseen = ask(&setup, &theirs, method, &none, body.clone()).await;
                    let (seen, unseen) = (shown(&seen, &session), shown(&unseen, &absent));
                    let unseen = unseen.replace(absent_key, &key_id);
                    assert_eq!(seen, unseen, "{route:?} {query} {body}");
                }
            }
        }
    }
    let path = format!("{SESSIONS}/{session}");
    let reply = get(&setup, &mine, &path).await;
    assert_eq!(reply.status, StatusCode::OK, "it was not changed");
    let kept = get(&setup, &mine, "/api/v2/keys").await.json().to_string();
    assert!(kept.contains("hush-key"));
}
