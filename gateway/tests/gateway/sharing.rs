//! The gateway's own part in sharing a login: input, formats, waits and watches. The tests of `node` have the rest.

use std::time::Duration;

use document::sharing::SaveBySite;
use gateway::routes::ROUTES;
use model::format::Format;
use model::id::Version;
use serde_json::{Value, json};
use tokio::task::{JoinSet, yield_now};

use crate::client::{Protocol, Reply, in_time, post, send};
use crate::setup::{KEY, Setup};
use crate::tenants::{build_request, create, create_tenant};
use crate::watch::Socket;

const TOKEN: &str = "0123456789abcdef0123456789abcdef";

async fn new_session(setup: &Setup) -> String {
    format!("/api/v2/sessions/{}", create(setup, KEY, json!({})).await)
}

/// Sends a request such as `PUT /lock`, for a path under `base`.
async fn ask(setup: &Setup, base: &str, line: &str, token: Option<&str>, body: Value) -> Reply {
    let (method, path) = line.split_once(' ').expect("a method and a path");
    let url = format!("http://{}{base}{path}", setup.http());
    let mut request = build_request(url, method.parse().expect("a method"), KEY, &body);
    if let Some(token) = token {
        request
            .headers_mut()
            .insert("psp-lock", token.parse().expect("ASCII"));
    }
    send(setup.http(), Protocol::Http1, request).await
}

#[tokio::test]
async fn no_change_ignores_a_malformed_token_or_a_list_of_sites() {
    let setup = Setup::new().await;
    let id = create(&setup, KEY, json!({})).await.to_string();
    for route in ROUTES
        .iter()
        .filter(|route| !route.method.is_safe() && !route.is_open())
    {
        let path = route.path.replace("{id}", &id).replace(['{', '}'], "");
        let line = format!("{} {path}", route.method);
        let body = match route.operation.id {
            "configureSite" => json!({"site": "a.test"}),
            "reportHealth" => json!({"site": "a.test", "status": "ok"}),
            _ if path.ends_with("/rollback") => json!({"to": "1.1"}),
            _ => json!({}),
        };
        for token in ["", "undefined"] {
            let reply = ask(&setup, "", &line, Some(token), body.clone()).await;
            assert_eq!(reply.code(), "invalid_header", "{line}");
        }
        let reply = ask(&setup, "", &format!("{line}?sites=a.test&x=%"), None, body).await;
        assert_eq!(reply.code(), "invalid_query", "{line}");
    }
    assert_eq!(setup.fake.writes().len(), 1);
}

#[tokio::test]
async fn the_store_gets_the_sites_of_hosts_and_the_version_of_a_tag() {
    let setup = Setup::new().await;
    let path = new_session(&setup).await;
    let line = "PUT ?sites=WWW.b.test,https://a.test/x,b.test&base=W/%221.1-pw-gzip%22&generations=api.a.test:5\
                &conflict=keep&refresh=**/r&group=id.a.test,b.test";
    let reply = ask(&setup, &path, line, Some(TOKEN), json!({"cookies": []})).await;
    assert_eq!(reply.json()["kept"], json!([]));
    let both = vec!["a.test".to_owned(), "b.test".to_owned()];
    let expected = SaveBySite {
        sites: Some(both.clone()),
        base: Some(Version::FIRST),
        generations: vec![("a.test".into(), 5)],
        keeps_on_conflict: true,
        refresh: Some("**/r".into()),
        group: both,
        ..SaveBySite::default()
    };
    let options = setup.fake.writes().pop().expect("a write").options.0;
    assert_eq!(options.by_site.as_deref(), Some(&expected));
    assert_eq!(options.lock, TOKEN.parse().ok());
}

#[tokio::test]
async fn wrong_input_is_refused_with_its_name_and_without_a_secret() {
    let setup = Setup::new().await;
    let path = new_session(&setup).await;
    let answer = json!({"url": "https://a.test/r", "status": 200, "body": "hush!"});
    for (line, body, named) in [
        ("POST /lock", json!({"ttl": 5}), "`ttlSeconds`"),
        ("POST /lock", json!({"ttlSeconds": 0}), "1 to 600"),
        ("PUT /lock", json!({"ttlSeconds": 601}), "1 to 600"),
        ("POST /lock", json!({"waitSeconds": -1}), "0 to 55"),
        ("POST /lock", json!({"waitSeconds": 56}), "0 to 55"),
        ("POST /lock", json!({"holder": "x".repeat(129)}), "128"),
        ("DELETE /lock", Value::Null, "PSP-Lock"),
        ("DELETE /lock?force=yes", Value::Null, "`force`"),
        ("PATCH /sites", json!({"groups": []}), "`group`"),
        ("POST /health", json!({"status": "bad"}), "`needs_login`"),
        ("POST /refresh", json!({}), "PSP-Lock"),
        ("PUT /refresh", json!({"answer": "hush"}), "expected"),
        (
            "PUT /refresh",
            json!({"site": "a.test", "answer": answer}),
            "Base64",
        ),
        ("GET /refresh", Value::Null, "`site`"),
        ("GET /refresh?site=a.test&after=x", Value::Null, "`after`"),
        ("GET /sites?version=7", Value::Null, "`version`"),
        ("GET /events?health=1", Value::Null, "`health`"),
        ("GET /events?document=no", Value::Null, "`document`"),
        ("PUT ?sites=", json!({}), "`sites`"),
        ("PUT ?sites=a.test&sites=b.test", json!({}), "repeated"),
        ("PUT ?base=", json!({}), "`base`"),
        ("PUT ?conflict=keep", json!({}), "`base`"),
        ("PUT ?base=1.1&conflict=mine", json!({}), "`keep`"),
        ("PUT ?base=1.1&generations=a.test", json!({}), "one number"),
    ] {
        let token = line.starts_with("PUT").then_some(TOKEN);
        let reply = ask(&setup, &path, line, token, body).await;
        let text = reply.json()["error"].to_string();
        assert_eq!(reply.status, 400, "{line}: {text}");
        assert!(
            text.contains(named) && !text.contains("hush"),
            "{line}: {text}"
        );
    }
    assert_eq!(setup.fake.writes().len(), 1);
}

#[tokio::test]
async fn nothing_of_sharing_reaches_the_store_before_its_format() {
    let setup = Setup::with_format(Format(14)).await;
    let path = new_session(&setup).await;
    for (line, token) in [
        ("POST /lock", None),
        ("GET /sites", None),
        ("GET /events?health=true", None),
        ("PUT ?sites=a.test", None),
        ("DELETE ", Some(TOKEN)),
    ] {
        let reply = ask(&setup, &path, line, token, Value::Null).await;
        reply.assert_error(503, "upgrading");
    }
    assert_eq!(setup.fake.writes().len(), 1);
}

#[tokio::test]
async fn waiters_leave_room_for_other_requests_and_are_answered_at_shutdown() {
    const WAIT: &str = r#"{"waitSeconds": 55}"#;
    let setup = Setup::with_limits(|limits| limits.requests = 4).await;
    // With a second tenant, each has one run permit.
    let neighbor = create_tenant(&setup, "neighbor", "payg").await;
    create(&setup, &neighbor, json!({})).await;
    let path = new_session(&setup).await;
    let mut waiters = JoinSet::new();
    // They are as many as the limit of requests, and twice the tenant's queue.
    for writes in 3..=6 {
        let (address, path) = (setup.http(), format!("{path}/lock"));
        waiters.spawn(async move { post(address, &path, WAIT).await });
        let waits = async {
            while setup.fake.writes().len() < writes {
                yield_now().await;
            }
        };
        in_time(waits).await;
    }
    let not_after = setup.now().plus(Duration::from_mins(1));
    assert_eq!(setup.fake.writes()[5].not_after, not_after);

    let one_too_many = post(setup.http(), &format!("{path}/lock"), WAIT).await;
    one_too_many.assert_error(423, "locked");
    let release = ask(&setup, &path, "DELETE /lock", Some(TOKEN), Value::Null).await;
    assert_eq!(release.status, 204);

    in_time(setup.gateway.drain(Duration::from_mins(1))).await;
    for reply in waiters.join_all().await {
        reply.assert_error(504, "outcome_unknown");
        assert_eq!(reply.header("retry-after"), "1");
    }
}

#[tokio::test]
async fn only_a_websocket_that_asks_gets_the_health_and_its_changes() {
    let setup = Setup::new().await;
    let id = create(&setup, KEY, json!({})).await.to_string();
    let mut plain = Socket::open_with(&setup, KEY).await;
    let mut asking = Socket::open_with_query(&setup, KEY, "?health=true").await;
    for socket in [&mut plain, &mut asking] {
        assert_eq!(socket.subscribe(&id).await["type"], "subscribed");
    }
    for health in ["ok", "needs_login"] {
        let expected =
            json!({"type": "health", "sessionId": id, "health": {"hush.example": health}});
        assert_eq!(asking.receive().await, expected);
    }
    assert_eq!(plain.ask(json!({"type": "ping"})).await["type"], "pong");
    in_time(setup.gateway.drain(Duration::from_mins(1))).await;
}

#[tokio::test]
async fn nothing_of_turns_reaches_the_store_before_their_format() {
    for format in [Format(15), Format::TURNS] {
        let setup = Setup::with_format(format).await;
        let path = new_session(&setup).await;
        let send = async |method: &str, route: &str, body: Value| {
            let url = format!("http://{}{path}{route}", setup.http());
            let mut request = build_request(url, method.parse().unwrap(), KEY, &body);
            let headers = request.headers_mut();
            if method != "POST" {
                headers.insert("psp-lock", TOKEN.parse().unwrap());
            }
            headers.insert("prefer", "turn, rotation".parse().unwrap());
            send(setup.http(), Protocol::Http1, request).await;
            setup.fake.writes().pop().unwrap()
        };
        let interrupted = send(
            "DELETE",
            "/refresh?site=a.test&interrupted=true",
            Value::Null,
        )
        .await;
        let settings = send(
            "PATCH",
            "/sites",
            json!({"site": "a.test", "rotating": ["sid"]}),
        )
        .await;
        let save = send("PUT", "?sites=a.test", json!({"cookies": []})).await;
        let reached = [
            format!("{:?}", interrupted.op).contains("EndInterruption"),
            format!("{:?}", settings.op).contains("Configure"),
            save.options.0.by_site.unwrap().is_rotation,
            send("POST", "/lock", json!({})).await.options.is_turn,
            send("DELETE", "/lock?failure=x", Value::Null)
                .await
                .options
                .failure
                .is_some(),
        ];
        assert_eq!(reached, [format == Format::TURNS; 5]);
    }
}

#[tokio::test]
async fn no_header_of_a_check_reaches_the_store_before_its_format() {
    for format in [Format::TURNS, Format::CHECK_HEADERS] {
        let setup = Setup::with_format(format).await;
        let url = format!("http://{}{}/sites", setup.http(), new_session(&setup).await);
        let check = json!({"url": "https://a.test/", "headers": ["x-gate"]});
        let body = json!({"site": "a.test", "check": check});
        let request = build_request(url, "PATCH".parse().unwrap(), KEY, &body);
        send(setup.http(), Protocol::Http1, request).await;
        let written = format!("{:?}", setup.fake.writes().pop().unwrap().op);
        assert!(written.contains("https://a.test/"), "{written}");
        assert_eq!(written.contains("x-gate"), format == Format::CHECK_HEADERS);
    }
}

#[tokio::test]
async fn nothing_of_kept_turns_reaches_the_store_before_their_format() {
    for format in [Format::TURNS, Format::KEPT_TURNS] {
        let setup = Setup::with_format(format).await;
        let url = format!("http://{}{}/lock", setup.http(), new_session(&setup).await);
        let options_of = async |method: &str, body: Value, header: (&'static str, &str)| {
            let mut request = build_request(url.clone(), method.parse().unwrap(), KEY, &body);
            let (name, value) = header;
            request.headers_mut().insert(name, value.parse().unwrap());
            send(setup.http(), Protocol::Http1, request).await;
            setup.fake.writes().pop().unwrap().options.0
        };
        let grant = options_of("POST", json!({}), ("prefer", "turn, keep")).await;
        let renewal = options_of("PUT", json!({"waitSeconds": 3}), ("psp-lock", TOKEN)).await;
        let reached = [grant.keeps_turn, !renewal.turn_wait.is_zero()];
        assert_eq!(reached, [format == Format::KEPT_TURNS; 2]);
    }
}
