//! Walks the whole route table with each kind of limited key. A new route is covered without a change here, unless it
//! needs a body: then the tests fail until [`sample`] has one.

use gateway::auth::Permission;
use gateway::routes::{ROUTES, RequiredPermissions, Route, Scope};
use serde_json::{Value, json};

use super::{User, expiring, text};
use crate::histories::saves::{PAST, Tenant, login};
use crate::histories::served::Answer;

/// A valid query and body for a route.
fn sample(route: &Route) -> (&'static str, Value) {
    let site = "shop.test";
    let body = match route.operation.id {
        "listAnswers" | "cancelRefresh" => return ("?site=shop.test", Value::Null),
        "updateSession" | "patchSession" => login("b"),
        "nameSession" => json!({"name": "ci.other"}),
        "revealValue" => json!({"kind": "cookie", "location": "shop.test/", "name": "sid"}),
        "moveSession" => json!({"region": "nowhere"}),
        "chooseConflict" => json!({"keep": "current"}),
        "rollBackSession" => json!({"to": "1.1"}),
        "configureSite" => json!({"site": site, "refresh": []}),
        "setProxy" => json!({"server": "proxy.test:8080"}),
        "allowHosts" => json!({"hosts": [site]}),
        "reportHosts" => json!({"contacted": [site]}),
        "reportHealth" => json!({"site": site, "status": "ok"}),
        "beginRefresh" => json!({"site": site, "generation": 1}),
        "storeAnswer" => {
            let answer =
                json!({"url": "https://shop.test/token", "status": 200, "headers": [], "body": ""});
            json!({"site": site, "answer": answer})
        }
        _ => Value::Null,
    };
    ("", body)
}

/// Calls a route for a session, with the token of a lock if the route needs one. An event stream is not read.
async fn call(user: &User<'_>, route: &Route, session: &str, token: &str) -> Answer {
    let parts = route.path.split('/').map(|part| match part {
        "{id}" => session,
        "{version}" => "1.1",
        "{month}" => "2026-01",
        _ if part.starts_with('{') => "0123456789abcdef",
        _ => part,
    });
    let (query, body) = sample(route);
    let path = format!("../..{}{query}", parts.collect::<Vec<_>>().join("/"));
    let mut headers = Vec::new();
    if route.path.ends_with("/refresh") || matches!(route.operation.id, "renewLock" | "releaseLock")
    {
        headers.push(("psp-lock", token.to_owned()));
    }
    let (served, method) = (&user.tenant.served, route.method.clone());
    let answer = served.open(&user.key, method, &path, &headers, &body).await;
    let status = answer.status().as_u16();
    let media_type = answer.headers().get("content-type");
    let text = if media_type.is_some_and(|value| value == "text/event-stream") {
        String::new()
    } else {
        answer.text().await.unwrap()
    };
    Answer { status, text }
}

/// The status and the body of a refusal, without the request's id.
fn refusal(answer: &Answer) -> (u16, Value) {
    let mut body = answer.json();
    body["requestId"] = Value::Null;
    (answer.status, body)
}

#[tokio::test]
async fn every_route_answers_for_a_session_outside_the_scope_as_for_a_missing_one() {
    let tenant = Tenant::with_retention(json!({"revisions": 5})).await;
    let member = User::new(&tenant, json!({})).await;
    let others = [member.create("live").await, member.create("expired").await];
    member.send("PATCH /@expired", &expiring(PAST), 200).await;
    let token = text(&member.ask("POST /@live/lock", 200).await["token"]);
    let missing = text(
        &tenant
            .send("psp_own", "POST ", &[], &login("a"))
            .await
            .json()["id"],
    );
    let own = member.create("own").await;
    let before = member.ask("GET /@live/sites", 200).await;
    for (field, value) in [("prefix", "ci.*"), ("tag", "ci"), ("session", own.as_str())] {
        let user = User::new(&tenant, json!({"role": "owner", field: value})).await;
        for route in ROUTES.iter().filter(|route| !route.is_open()) {
            let shown = format!("{} with a key for a {field}", route.operation.id);
            let none = call(&user, route, &missing, &token).await;
            if !route.path.contains("/sessions/{id}") {
                assert!(others.iter().all(|id| !none.text.contains(id)), "{shown}");
                continue;
            }
            assert!([403, 404, 501].contains(&none.status), "{shown}: {none:?}");
            for id in &others {
                let answer = call(&user, route, id, &token).await;
                assert_eq!(refusal(&answer), refusal(&none), "{shown}");
            }
            if field == "prefix" {
                let free = refusal(&call(&user, route, "@free", &token).await);
                let taken = refusal(&call(&user, route, "@live", &token).await);
                assert_eq!(free.0, 403, "{shown}");
                assert_eq!(taken, free, "{shown}");
            }
        }
    }
    assert_eq!(member.ask("GET /@live/sites", 200).await, before);
    tenant.served.end().await;
}

#[tokio::test]
async fn every_route_serves_a_limited_key_like_a_member_unless_the_limit_forbids_it() {
    let tenant = Tenant::with_retention(json!({"revisions": 5})).await;
    let member = User::new(&tenant, json!({})).await;
    let saver = User::new(&tenant, json!({"noDelete": true})).await;
    let prefixed = User::new(&tenant, json!({"prefix": "ci.*"})).await;
    let token = text(&member.ask("POST /@other/lock", 200).await["token"]);
    for route in ROUTES {
        let RequiredPermissions::Key(permission, scope) = route.needs else {
            continue;
        };
        let id = route.operation.id;
        let status = async |user: &User<'_>, prefix: &str| {
            let session = user.create(&format!("{prefix}.{id}")).await;
            call(user, route, &session, &token).await.status
        };
        let unlimited = status(&member, "member").await;
        let unless = |is_refused: bool| if is_refused { 403 } else { unlimited };
        assert_eq!(
            status(&saver, "saver").await,
            unless(permission == Permission::Delete),
            "{id}"
        );
        member.ask(&format!("GET /@saver.{id}"), 200).await;
        let has_no_name = matches!(id, "createSession" | "createSessionV1" | "undeleteSession");
        assert_eq!(
            status(&prefixed, "ci").await,
            unless(has_no_name || scope == Scope::Tenant),
            "{id}"
        );
    }
    tenant.served.end().await;
}
