//! The permissions of each route, with every kind of key, without one, and in every spelling of its path.

use gateway::auth::Permission;
use gateway::routes::{ROUTES, RequiredPermissions, Route, Scope};
use http::StatusCode;
use serde_json::{Value, json};

use super::{SESSIONS, acme, ask, create, create_key, get, text};

/// The permissions that every route needs. They are repeated here, so that a change of permissions shows as a failing
/// test.
const WANTED: &str = "
GET / -
GET /health -
GET /readyz -
GET /openapi.json -
GET /api/v2/sessions read sessions
POST /api/v2/sessions write sessions
GET /api/v2/sessions/{id} read session
PUT /api/v2/sessions/{id} write session
PATCH /api/v2/sessions/{id} write session
DELETE /api/v2/sessions/{id} delete session
GET /api/v2/sessions/{id}/stats read session
GET /api/v2/sessions/{id}/revisions read session
GET /api/v2/sessions/{id}/revisions/{version} read session
GET /api/v2/sessions/{id}/revisions/{version}/changes read session
POST /api/v2/sessions/{id}/rollback write session
GET /api/v2/sessions/{id}/activity read session
GET /api/v2/sessions/{id}/entries read session
POST /api/v2/sessions/{id}/reveal read session
GET /api/v2/sessions/{id}/conflicts read tenant
POST /api/v2/sessions/{id}/conflicts/{version} delete tenant
PUT /api/v2/sessions/{id}/name write sessions
POST /api/v2/sessions/{id}/move write session
POST /api/v2/sessions/{id}/erase delete session
GET /api/v2/sessions/{id}/erase read session
POST /api/v2/sessions/{id}/undelete write session
POST /api/v2/sessions/{id}/clean write session
GET /api/v2/sessions/{id}/events read session
POST /api/v2/sessions/{id}/lock write session
PUT /api/v2/sessions/{id}/lock write session
DELETE /api/v2/sessions/{id}/lock write session
GET /api/v2/sessions/{id}/sites read session
PATCH /api/v2/sessions/{id}/sites write session
GET /api/v2/sessions/{id}/health health session
POST /api/v2/sessions/{id}/health write session
GET /api/v2/sessions/{id}/refresh read session
POST /api/v2/sessions/{id}/refresh write session
PUT /api/v2/sessions/{id}/refresh write session
DELETE /api/v2/sessions/{id}/refresh write session
POST /api/v2/sessions/{id}/connect write session
GET /api/v2/sessions/{id}/cdp write session
GET /api/v2/sessions/{id}/cdp/json/version write session
POST /api/v2/sessions/{id}/login-browser write session
GET /api/v2/sessions/{id}/proxy read session
PUT /api/v2/sessions/{id}/proxy write session
DELETE /api/v2/sessions/{id}/proxy write session
GET /api/v2/sessions/{id}/hosts read session
PUT /api/v2/sessions/{id}/hosts write session
DELETE /api/v2/sessions/{id}/hosts write session
POST /api/v2/sessions/{id}/hosts write session
POST /api/v2/sessions/{id}/mcp browse session
POST /api/v2/sessions/{id}/fetch browse session
GET /api/v2/sessions/{id}/calls read session
GET /api/v2/sessions/{id}/check read session
PUT /api/v2/sessions/{id}/check write sessions
DELETE /api/v2/sessions/{id}/check write sessions
POST /api/v2/sessions/{id}/check write session
GET /api/v2/browsers read session
DELETE /api/v2/browsers/{id} write session
GET /api/v2/browsers/{id}/cdp write session
POST /api/v2/browsers/{id}/capture write session
POST /api/v2/browsers/{id}/uploads write session
GET /api/v2/browsers/{id}/downloads write session
GET /api/v2/browsers/{id}/downloads/{download} write session
POST /api/v2/browsers/{id}/view write session
GET /api/v2/browsers/{id}/view write session
GET /api/v2/workers/tunnel -
POST /api/v2/workers/lease -
GET /api/v2/search read sessions
GET /api/v2/events read sessions
GET /api/v2/conflicts read tenant
GET /api/v2/edges read session
GET /api/v2/ws read session
POST /api/v1/sessions write sessions
GET /api/v1/sessions/{id} read session
POST /api/v1/sessions/{id}/connect write session
DELETE /api/v1/browsers/{id} write session
GET /api/v2/tenant costs tenant
PATCH /api/v2/tenant own tenant
GET /api/v2/keys own tenant
POST /api/v2/keys own tenant
DELETE /api/v2/keys/{key} own tenant
POST /api/v2/keys/{key}/rotate own tenant
POST /api/v2/sessions/{id}/keys write tenant
PUT /api/v2/members own tenant
DELETE /api/v2/members own tenant
GET /api/v2/webhooks own tenant
POST /api/v2/webhooks own tenant
DELETE /api/v2/webhooks/{webhook} own tenant
POST /api/v2/webhooks/{webhook}/test own tenant
POST /api/v2/webhooks/{webhook}/resume own tenant
GET /api/v2/webhooks/{webhook}/deliveries own tenant
GET /api/v2/usage costs tenant
GET /api/v2/usage/export costs tenant
GET /api/v2/audit own tenant
GET /api/v2/audit/records own tenant
GET /api/v2/access-log own tenant
GET /api/v2/invoices/{month} costs tenant
GET /api/v2/sla costs tenant
GET /api/v2/analytics read tenant
GET /api/v2/analytics/export read tenant
POST /api/v2/invitations own tenant
POST /api/v2/invitations/preview -
POST /api/v2/invitations/accept -
GET /api/v2/sign-in -
POST /api/v2/sign-in -
DELETE /api/v2/sign-in -
GET /api/v2/sign-in/tenants -
POST /api/v2/sign-in/links -
POST /api/v2/sign-in/sso -
POST /api/v2/sign-in/email -
POST /api/v2/sign-in/verify -
POST /api/v2/sign-up -
GET /.well-known/oauth-authorization-server -
POST /oauth/device -
POST /oauth/token -
POST /oauth/revoke -
POST /api/v2/device read tenant
GET /api/v2/plans -
GET /api/v2/account costs tenant
PATCH /api/v2/account own tenant
PUT /api/v2/account/plan own tenant
POST /api/v2/account/plan/preview own tenant
POST /api/v2/account/close own tenant
DELETE /api/v2/account/close own tenant
POST /api/v2/billing/checkout pay tenant
POST /api/v2/billing/portal pay tenant
POST /api/v2/billing/refresh pay tenant
POST /api/v2/billing/pay pay tenant
POST /api/v2/invoices/{month}/receipt pay tenant
POST /stripe/events -
";

fn shown(route: &Route) -> String {
    let needs = match route.needs {
        RequiredPermissions::Nothing => "-".to_owned(),
        RequiredPermissions::Key(access, reach) => {
            let access = match access {
                Permission::Read => "read",
                Permission::Write => "write",
                Permission::Delete => "delete",
                Permission::Manage => "own",
                Permission::ReadCosts => "costs",
                Permission::Pay => "pay",
                Permission::Browse => "browse",
                Permission::ReadHealth => "health",
            };
            let reach = match reach {
                Scope::Session => "session",
                Scope::Sessions => "sessions",
                Scope::Tenant => "tenant",
            };
            format!("{access} {reach}")
        }
    };
    format!("{} {} {needs}", route.method, route.path)
}

#[test]
fn every_route_needs_the_listed_permissions() {
    let routes: Vec<String> = ROUTES.iter().map(shown).collect();
    let wanted: Vec<&str> = WANTED.lines().filter(|line| !line.is_empty()).collect();
    assert_eq!(routes, wanted);
}

/// The spellings of a path that clients may use. The last one has the key in the path instead of a header.
fn spellings(path: &str, key: &str) -> Vec<(String, bool)> {
    let in_path = format!("/k/{key}{path}");
    vec![
        (path.to_owned(), false),
        (path.replace("/api/", "/API/"), false),
        (format!("{path}/"), false),
        (in_path, true),
    ]
}

#[tokio::test]
async fn no_route_accepts_a_key_without_the_needed_permission() {
    let (setup, owner) = acme().await;
    let session = create(&setup, &owner, json!({"tags": ["t"]})).await;
    let session = session.to_string();
    let of = async |body: Value| text(&create_key(&setup, &owner, body).await["key"]).to_owned();
    let reader = of(json!({"name": "r", "role": "reader"})).await;
    let member = of(json!({"name": "m"})).await;
    let tagged = of(json!({"name": "t", "role": "owner", "tag": "t"})).await;
    let single = of(json!({"name": "s", "role": "owner", "session": session})).await;
    let saver = of(json!({"name": "n", "noDelete": true})).await;
    let prefixed = of(json!({"name": "p", "role": "owner", "prefix": "ci.*"})).await;
    let billing = of(json!({"name": "b", "role": "billing"})).await;
    let agent = of(json!({"name": "a", "role": "agent"})).await;
    let keys = [
        (agent, -2, Scope::Tenant),
        (billing, -1, Scope::Tenant),
        (reader, 0, Scope::Tenant),
        (saver, 1, Scope::Tenant),
        (member, 2, Scope::Tenant),
        (prefixed, 3, Scope::Sessions),
        (tagged, 3, Scope::Sessions),
        (single, 3, Scope::Session),
    ];
    for route in ROUTES {
        let path = route.path.replace("{id}", &session);
        let path = path.replace("{key}", "0123456789abcdef");
        let path = path
            .replace("{month}", "2026-01")
            .replace("{version}", "1.1");
        for (key, role, reaches) in &keys {
            let permitted = match route.needs {
                RequiredPermissions::Nothing => true,
                RequiredPermissions::Key(access, reach) => {
                    let has_role = match access {
                        Permission::ReadCosts => *role != -2,
                        Permission::Browse => matches!(role, -2 | 1..),
                        Permission::ReadHealth => *role != -1,
                        Permission::Pay => matches!(role, -1 | 3),
                        _ => *role >= access as i32,
                    };
                    has_role && *reaches >= reach
                }
            };
            if permitted {
                continue;
            }
            for (path, in_path) in spellings(&path, key) {
                let header = if in_path { "" } else { key.as_str() };
                let refused = ask(&setup, header, route.method.clone(), &path, Value::Null).await;
                let shown = format!("{} {path} {role} {reaches:?}", route.method);
                assert_eq!(refused.status, StatusCode::FORBIDDEN, "{shown}");
                assert_eq!(refused.code(), "forbidden", "{shown}");
            }
        }
        for (path, _) in spellings(&path, "wrong") {
            let refused = ask(&setup, "wrong", route.method.clone(), &path, Value::Null).await;
            let status = refused.status;
            let is_refused = status == StatusCode::UNAUTHORIZED;
            assert_eq!(
                is_refused,
                !route.is_open(),
                "{} {path}: {status}",
                route.method
            );
        }
    }
    let path = format!("{SESSIONS}/{session}");
    let kept = get(&setup, &owner, &path).await;
    assert!(
        kept.header("etag").starts_with("\"1.1"),
        "nothing was changed"
    );
}
