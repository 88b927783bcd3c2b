//! Random histories of two logins that get the same requests. Those of one are spelled so that they may take the short paths
//! of cached loads and unchanged saves. All responses must be the same.

use std::collections::BTreeMap;
use std::time::Duration;

use metrics_exporter_prometheus::PrometheusBuilder;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use reqwest::{Client, Method};
use serde_json::{Value, json};

use super::saves::{HOUR, PAST, Tenant};

const HISTORIES: u64 = 4;
const STEPS: usize = 250;
/// Headers that differ between any two responses or sessions.
const UNIQUE: [&str; 5] = [
    "date",
    "x-request-id",
    "psp-consistency",
    "content-length",
    "ratelimit-reset",
];

/// A request about a login. `ID` in its path is the session's id, and `NAME` its name.
#[derive(Clone, Debug, Default)]
struct Step {
    method: Method,
    path: String,
    /// A parameter that changes nothing but the path that the request takes.
    detour: &'static str,
    headers: Vec<(&'static str, String)>,
    body: String,
}

struct Twin {
    name: &'static str,
    id: String,
    takes_detour: bool,
    /// The token of its last lock.
    token: String,
}

impl Twin {
    fn new(name: &'static str, takes_detour: bool) -> Self {
        Self {
            name,
            id: "none".to_owned(),
            takes_detour,
            token: "0".repeat(32),
        }
    }

    /// Returns the response, without what is particular to this login.
    async fn play(&mut self, http: &Client, base: &str, key: &str, step: &Step) -> Value {
        let mut path = step.path.replace("ID", &self.id).replace("NAME", self.name);
        if self.takes_detour && !step.detour.is_empty() {
            path.push(if path.contains('?') { '&' } else { '?' });
            path.push_str(step.detour);
        }
        let mut request = http.request(step.method.clone(), format!("{base}/{path}"));
        for (name, value) in &step.headers {
            let value = value
                .replace("NAME", self.name)
                .replace("TOKEN", &self.token);
            request = request.header(*name, value);
        }
        let request = request
            .bearer_auth(key)
            .header("content-type", "application/json");
        let response = request.body(step.body.clone()).send().await.unwrap();
        let (status, headers) = (response.status().as_u16(), response.headers().clone());
        let mut text = response.bytes().await.unwrap().to_vec();
        if headers.contains_key("content-encoding") {
            text = zstd::decode_all(&text[..]).unwrap();
        }
        let mut body: Value = serde_json::from_slice(&text).unwrap_or_default();
        if status == 201 {
            body["id"].as_str().unwrap().clone_into(&mut self.id);
        }
        if let Some(token) = body["token"].as_str() {
            token.clone_into(&mut self.token);
        }
        if status >= 400 || step.path.contains("/lock") {
            body = body["code"].take();
        }
        let mut shown = BTreeMap::<_, Vec<_>>::new();
        for (name, value) in &headers {
            let is_unique = UNIQUE.contains(&name.as_str());
            let value = if is_unique {
                ""
            } else {
                value.to_str().unwrap()
            };
            shown.entry(name.as_str()).or_default().push(value);
        }
        let all = json!({"status": status, "headers": shown, "body": body}).to_string();
        serde_json::from_str(&all.replace(&self.id, "ID").replace(self.name, "NAME")).unwrap()
    }
}

/// A storage state as Playwright writes it. That of `number` 2 is large enough to be compressed, and that of 3 has expired.
fn state(number: usize) -> String {
    let expires = if number == 3 { 1_000_000_000 } else { -1 };
    let stored = "x".repeat(if number == 2 { 2000 } else { 1 });
    let cookie = format!(
        r#"{{"name":"sid","value":"v{number}","domain":"shop.test","path":"/","expires":{expires},"httpOnly":true,"secure":true,"sameSite":"Lax"}}"#
    );
    let origin = format!(
        r#"{{"origin":"https://shop.test","localStorage":[{{"name":"a","value":"{stored}"}}]}}"#
    );
    format!(r#"{{"cookies":[{cookie}],"origins":[{origin}]}}"#)
}

fn load(rng: &mut StdRng, session: &str) -> Step {
    let queries = [
        "",
        "?format=playwright",
        "?format=playwright",
        "?format=playwright&version=1.66.1&whole=true",
    ];
    Step {
        path: format!("{session}{}", queries.choose(rng).unwrap()),
        detour: "consistency=linearizable",
        ..Step::default()
    }
}

fn save(rng: &mut StdRng, session: &str, body: String) -> Step {
    let preference = ["skip-unchanged", "return=minimal, skip-unchanged"]
        .choose(rng)
        .unwrap();
    let mut headers = vec![("prefer", (*preference).to_owned())];
    if rng.random_ratio(1, 4) {
        headers.push(("idempotency-key", format!("NAME-{}", rng.random::<u64>())));
    }
    let path = format!("{session}?format=playwright");
    Step {
        method: Method::PUT,
        path,
        detour: "replace=login",
        headers,
        body,
    }
}

/// A change after which a cached response, or a save of it, is not what it was.
fn disturbance(rng: &mut StdRng) -> Step {
    let patches = [
        json!({"tags": ["t"]}),
        json!({"tags": null}),
        json!({"timestamps": {"expires": PAST}}),
        json!({"indexedDB": null}),
        json!({"localStorage": {"https://shop.test": {"a": "b"}}}),
        json!({"browserContext": {"locale": "de"}}),
    ];
    let step = |method, path: &str, body: Value| Step {
        method,
        path: path.to_owned(),
        body: body.to_string(),
        ..Step::default()
    };
    match rng.random_range(0..8) {
        0 => step(Method::DELETE, "@NAME", json!({})),
        1 => step(Method::POST, "@NAME/lock", json!({"ttlSeconds": 600})),
        2..5 => Step {
            headers: vec![("psp-lock", "TOKEN".to_owned())],
            ..step(Method::DELETE, "@NAME/lock", json!({}))
        },
        _ => step(Method::PATCH, "@NAME", patches.choose(rng).unwrap().clone()),
    }
}

async fn play(seed: u64) {
    let retentions = [json!({"revisions": 2}), json!({"unwrittenDays": 2})];
    let tenant = Tenant::with_retention(retentions[usize::from(seed % 2 == 1)].clone()).await;
    let reader = tenant.key(json!({"name": "r", "role": "reader"})).await;
    let tagged = tenant
        .key(json!({"name": "t", "role": "member", "tag": "t"}))
        .await;
    let accountant = tenant.key(json!({"name": "b", "role": "billing"})).await;
    let base = format!(
        "http://{}/api/v2/sessions",
        tenant.served.gateway.addresses().http
    );
    let (http, mut rng) = (Client::new(), StdRng::seed_from_u64(seed));
    let (mut short, mut long) = (Twin::new("twin-a", false), Twin::new("twin-b", true));
    let (mut number, mut history) = (0, Vec::new());
    for _ in 0..STEPS {
        let session = if rng.random_ratio(1, 5) {
            "ID"
        } else {
            "@NAME"
        };
        let mut step = match rng.random_range(0..100) {
            0..55 => load(&mut rng, session),
            55..82 => save(&mut rng, session, state(number)),
            82..88 => {
                number = rng.random_range(0..4);
                save(&mut rng, session, state(number))
            }
            88..97 => disturbance(&mut rng),
            _ => {
                let times = [Duration::from_mins(11), 2 * HOUR, 72 * HOUR, 768 * HOUR];
                tenant.served.pass(*times.choose(&mut rng).unwrap());
                continue;
            }
        };
        if seed % 4 >= 2 {
            step.headers.push(("accept-encoding", "zstd".to_owned()));
        }
        let other = [&reader, &tagged, &accountant]
            .get(rng.random_range(0..20))
            .copied();
        let key = other.unwrap_or(&tenant.owner);
        let got = short.play(&http, &base, key, &step).await;
        let expected = long.play(&http, &base, key, &step).await;
        history.push(format!(
            "{} {} {}",
            step.method, step.path, expected["status"]
        ));
        assert_eq!(got, expected, "SEED={seed}: {history:#?}");
    }
    tenant.served.end().await;
}

#[tokio::test]
async fn short_paths_give_the_responses_of_the_long_ones() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _local = metrics::set_default_local_recorder(&recorder);
    for seed in super::seeds(HISTORIES) {
        Box::pin(play(seed)).await;
    }
    let metrics = recorder.handle().render();
    for kind in ["load", "save"] {
        let series = format!("psp_http_short_paths_total{{kind=\"{kind}\"}} ");
        let count = metrics.lines().find_map(|line| line.strip_prefix(&series));
        let count: u32 = count.unwrap().parse().unwrap();
        assert!(
            count >= 10,
            "only {count} of kind {kind} took the short path"
        );
    }
}
