//! Sends recorded requests to a cluster and compares the answers.
//!
//! An answer that is not JSON is shown as JSON: JSON Lines as a list, CSV as a list of objects with a member for each
//! column, messages of a stream as a list, and any other text as a string.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use environment::clock::SystemClock;
use kit::Cluster;
use model::calendar::{Day, Month};
use model::time::Clock as _;
use reqwest::{Method, Response};
use serde_json::{Map, Value, json};
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::exchange::{self, Answer, Exchange, Request};
use super::metrics::{self, Metrics};
use super::report::{Difference, files, name, read};
use super::streams;
use super::template::{self, Captures, fill, matches};
use crate::support::mails;

/// Longest time for one request, and for all repetitions of one.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// Headers whose values are sets. Later releases may add to them.
const SETS: [&str; 7] = [
    "accept-encoding",
    "accept-patch",
    "access-control-allow-headers",
    "access-control-allow-methods",
    "access-control-expose-headers",
    "allow",
    "vary",
];

/// Headers that are not recorded: they belong to the connection or the moment.
const IGNORED: [&str; 6] = [
    "connection",
    "content-length",
    "date",
    "sec-websocket-accept",
    "transfer-encoding",
    "upgrade",
];

/// Headers of every answer on the client listener. A recording has them only where they differ.
const COMMON: [(&str, &str); 5] = [
    (
        "access-control-expose-headers",
        "ETag, Location, Preference-Applied, Idempotency-Replayed, PSP-Consistency, PSP-Staleness-Ms, RateLimit-Limit, \
         RateLimit-Remaining, RateLimit-Reset, Retry-After, X-Request-Id, WWW-Authenticate",
    ),
    ("access-control-allow-origin", "*"),
    ("cache-control", "private, no-cache"),
    ("x-content-type-options", "nosniff"),
    ("x-request-id", "<text>"),
];

/// The common headers of the answer to this request.
pub(super) fn common_headers(request: &Request) -> &'static [(&'static str, &'static str)] {
    match request.line.split_once(' ') {
        Some(("PSPD" | "MAIL", _)) | None => &[],
        Some((_, path)) if is_of_admin(path) => &[],
        // A preflight exposes no headers.
        Some(("OPTIONS", _)) => &COMMON[1..],
        Some(_) => &COMMON,
    }
}

fn is_of_admin(path: &str) -> bool {
    let prefixes = ["/livez", "/readyz", "/metrics", "/admin/"];
    prefixes.iter().any(|prefix| path.starts_with(prefix))
}

/// How a new cluster of this program differs from what was recorded of a release.
pub(super) async fn differences(release: &Path, program: &Path) -> Vec<Difference> {
    let mut replay = Replay::start(program).await;
    let mut all = Vec::new();
    for file in files(&release.join("requests")) {
        // One recording has the end of the month in which it was made as a date.
        let text =
            read(&file).replace(r#""resetsAt": "2027-01-01"#, r#""resetsAt": "<next-month>"#);
        for (index, exchange) in exchange::read(&text).iter().enumerate() {
            let place = format!("{} {}: {}", name(&file), index + 1, exchange.request.line);
            all.extend(replay.compare(&place, exchange).await);
        }
    }
    let old = metrics::read(&read(&release.join("metrics.json")));
    // Some metrics are there after a few seconds only.
    let of_metrics = until_done(async || {
        let differences = metrics::differences(&old, &replay.metrics().await);
        let is_done = differences.is_empty();
        (differences, is_done)
    });
    all.extend(of_metrics.await);
    all
}

/// Repeats an attempt until it says that it is done. Returns the last result, also if it took too long.
async fn until_done<T>(mut attempt: impl AsyncFnMut() -> (T, bool)) -> T {
    let end = Instant::now() + REQUEST_TIMEOUT;
    let mut ticks = interval(Duration::from_millis(50));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let (result, is_done) = attempt().await;
        if is_done || Instant::now() > end {
            return result;
        }
    }
}

/// A cluster and what its answers had for the named placeholders.
pub(super) struct Replay {
    cluster: Cluster,
    pub(super) captures: Captures,
}

impl Replay {
    /// Starts two regions of one node each, so that sessions can move and have copies.
    pub(super) async fn start(program: &Path) -> Self {
        let cluster = mails::keep(Cluster::new(program).with_nodes(1));
        // Only a node with a sink has the metrics of one. Its own admin listener refuses every batch, which is enough
        // for that.
        let sink = format!("usage.sink=http://127.0.0.1:{}/livez", cluster.port + 100);
        // Webhooks call that listener, too.
        let cluster = cluster.with_setting(r#"webhooks.allow=["127.0.0.1"]"#);
        let mut cluster = cluster.with_argument("--regions=eu,us").with_setting(&sink);
        let http = reqwest::Client::builder().timeout(REQUEST_TIMEOUT);
        cluster.http = http.no_proxy().build().unwrap();
        let cluster = cluster.start().await;
        let captures = first_captures(&cluster);
        Self { cluster, captures }
    }

    async fn compare(&mut self, place: &str, exchange: &Exchange) -> Vec<Difference> {
        let mut recorded = exchange.answer.clone();
        for (name, value) in common_headers(&exchange.request) {
            if !recorded.headers.iter().any(|(known, _)| known == name) {
                recorded
                    .headers
                    .push(((*name).to_owned(), (*value).to_owned()));
            }
        }
        match self.answer(exchange).await {
            Ok(found) => answer_differences(place, &recorded, &found, &mut self.captures),
            // The answer that had it differs and is reported.
            Err(name) => vec![Difference::new(
                place,
                format!("not sent: no answer had <{name}>"),
            )],
        }
    }

    /// Sends a request and returns the answer.
    ///
    /// # Errors
    /// The name of a placeholder that the request needs and no answer had.
    pub(super) async fn answer(&self, exchange: &Exchange) -> Result<Answer, String> {
        let Request {
            line,
            headers,
            body,
        } = &exchange.request;
        let header =
            |(name, value): &(String, String)| Ok((name.clone(), fill(value, &self.captures)?));
        let request = Request {
            line: fill(line, &self.captures)?,
            headers: headers.iter().map(header).collect::<Result<_, String>>()?,
            body: fill(body, &self.captures)?,
        };
        Ok(match request.option("retry") {
            Some(_) => self.until_recorded(&request, &exchange.answer).await,
            None => self.send(&request).await,
        })
    }

    /// Repeats a request until its answer is the recorded one. Returns the last answer.
    async fn until_recorded(&self, request: &Request, recorded: &Answer) -> Answer {
        until_done(async || {
            let found = self.send(request).await;
            let mut captures = self.captures.clone();
            let differences = answer_differences("", recorded, &found, &mut captures);
            (found, differences.is_empty())
        })
        .await
    }

    async fn send(&self, request: &Request) -> Answer {
        let (method, path) = request.line.split_once(' ').expect("a method and a path");
        if method == "PSPD" {
            return self.run(path, request);
        }
        if method == "MAIL" {
            return self.mail_to(path).await;
        }
        let messages = request
            .option("messages")
            .map(|count| count.parse().expect("a number"));
        let is_websocket = messages.is_some() && path.contains("/api/v2/ws");
        let mut sent = self.cluster.http.request(
            Method::from_bytes(method.as_bytes()).expect("a method"),
            self.url(path),
        );
        for (name, value) in request.sent_headers() {
            sent = sent.header(name, value);
        }
        if let Some(key) = self.own_key(path, request) {
            sent = sent.bearer_auth(key);
        }
        if is_websocket {
            for (name, value) in streams::UPGRADE {
                sent = sent.header(name, value);
            }
        } else if request.option("body") == Some("hex") {
            sent = sent.body(hex::decode(&request.body).expect("hexadecimal digits"));
        } else if !request.body.is_empty() {
            sent = sent.body(request.body.clone());
        }
        let response = sent.send().await.expect("the cluster answers");
        let (status, headers) = (response.status(), headers_of(&response));
        let body = match messages.filter(|_| status.as_u16() < 300) {
            Some(count) if is_websocket => {
                streams::websocket_messages(response, &request.body, count).await
            }
            Some(count) => streams::events(response, count).await,
            None => self.body_of(request, response).await,
        };
        Answer {
            status: status.as_u16().to_string(),
            headers,
            body,
        }
    }

    fn url(&self, path: &str) -> String {
        let listener = match path {
            path if is_of_admin(path) => "admin",
            path if path.starts_with('/') => "http",
            url => return url.to_owned(),
        };
        format!("{}{path}", self.captures[listener])
    }

    /// The key for a request that has none of its own.
    fn own_key(&self, path: &str, request: &Request) -> Option<&String> {
        let has_key = request.option("key") == Some("none")
            || path.starts_with("/k/")
            || request
                .sent_headers()
                .any(|(name, _)| name == "authorization" || name == "x-api-key");
        let key = if is_of_admin(path) {
            "operator_key"
        } else {
            "api_key"
        };
        (!has_key).then(|| &self.captures[key])
    }

    async fn body_of(&self, request: &Request, response: Response) -> Value {
        let media_type = response.headers().get("content-type").cloned();
        let is_csv = media_type.is_some_and(|it| it.as_bytes().starts_with(b"text/csv"));
        let bytes = response.bytes().await.expect("a whole body");
        if let Some(file) = request.option("save") {
            fs::write(self.cluster.folder().join(file), &bytes).unwrap();
        }
        match std::str::from_utf8(&bytes) {
            Ok(text) if is_csv => rows_of(text),
            Ok(text) => with_all_confirmed(json_of(text)),
            Err(_binary) => "<*>".into(),
        }
    }

    fn run(&self, arguments: &str, request: &Request) -> Answer {
        let (mut command, folder) = (self.cluster.command(arguments), self.cluster.folder());
        let input = folder.join("standard-input");
        fs::write(&input, &request.body).unwrap();
        command.stdin(fs::File::open(input).unwrap());
        command.env_clear().env("PSP_DATA", folder);
        let output = command
            .envs(request.sent_headers().cloned())
            .output()
            .unwrap();
        let text = String::from_utf8(output.stdout).expect("UTF-8");
        Answer {
            status: output
                .status
                .code()
                .map_or_else(String::new, |code| code.to_string()),
            headers: Vec::new(),
            body: with_all_confirmed(json_of(text.trim_end())),
        }
    }

    async fn mail_to(&self, address: &str) -> Answer {
        let code = mails::sign_in_code(&self.cluster, address).await;
        Answer {
            status: "0".to_owned(),
            headers: Vec::new(),
            body: json!({"code": code}),
        }
    }

    /// The metrics of both nodes.
    pub(super) async fn metrics(&self) -> Metrics {
        let texts = [
            self.get("admin", "/metrics").await,
            self.get("admin-1", "/metrics").await,
        ];
        metrics::of_text(&texts.concat())
    }

    /// The text at a path that needs no key.
    pub(super) async fn get(&self, listener: &str, path: &str) -> String {
        let url = format!("{}{path}", self.captures[listener]);
        let response = self.cluster.http.get(url).send().await;
        let response = response.expect("the cluster answers");
        response.text().await.expect("a text")
    }
}

/// What requests can use from the start: see [`exchange`].
fn first_captures(cluster: &Cluster) -> Captures {
    let (dev_file, now) = (cluster.dev_file(), SystemClock.now());
    let (first, second) = (cluster.node(0), cluster.node(1));
    let captures = [
        ("folder", cluster.folder().display().to_string()),
        ("date", Day::of(now).to_string()),
        ("month", Month::of(now).to_string()),
        ("next-month", Day::of(Month::of(now).end()).to_string()),
        ("api_key", dev_file.api_key),
        ("operator_key", dev_file.operator_key),
        ("http", first.http),
        ("admin", first.admin),
        ("http-1", second.http),
        ("admin-1", second.admin),
    ];
    let captures = captures.map(|(name, value)| (name.to_owned(), value));
    captures.into_iter().chain(dev_file.keys).collect()
}

fn headers_of(response: &Response) -> Vec<(String, String)> {
    let mut all = BTreeMap::<&str, Vec<&str>>::new();
    for (name, value) in response.headers() {
        let values = all.entry(name.as_str()).or_default();
        values.push(value.to_str().expect("ASCII"));
    }
    all.retain(|name, _| !IGNORED.contains(name));
    let all = all.into_iter();
    all.map(|(name, values)| (name.to_owned(), values.join(", ")))
        .collect()
}

/// JSON, JSON Lines or a text.
fn json_of(text: &str) -> Value {
    let lines = |_not_json| {
        text.lines()
            .map(serde_json::from_str::<Value>)
            .collect::<Result<Value, _>>()
    };
    match text {
        "" => Value::Null,
        text => serde_json::from_str(text)
            .or_else(lines)
            .unwrap_or_else(|_not_json| text.into()),
    }
}

/// The answer to a change of a key, as if each node had confirmed it in time. On a busy machine, that takes longer than
/// the answer waits. `tenants.rs` tests which nodes confirm.
fn with_all_confirmed(mut body: Value) -> Value {
    let nodes = |list: &str| serde_json::from_value::<Vec<u64>>(body.get(list)?.clone()).ok();
    if let (Some(confirmed), Some(missing)) = (nodes("confirmed"), nodes("missing")) {
        let mut all = [confirmed, missing].concat();
        all.sort_unstable();
        body["confirmed"] = json!(all);
        body["missing"] = json!([]);
    }
    body
}

/// The rows of a CSV text without its comments. Programs find a column by its name or by its number, so members have
/// both.
fn rows_of(text: &str) -> Value {
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let mut lines = lines.map(|line| line.split(','));
    let names: Vec<_> = lines.next().into_iter().flatten().enumerate().collect();
    let row = |line: std::str::Split<'_, char>| {
        let cells = names.iter().zip(line);
        let members = cells.map(|((index, name), cell)| (format!("{index} {name}"), cell.into()));
        Value::Object(members.collect::<Map<_, _>>())
    };
    lines.map(row).collect()
}

/// How an answer differs from the recorded one.
pub(super) fn answer_differences(
    place: &str,
    recorded: &Answer,
    found: &Answer,
    captures: &mut Captures,
) -> Vec<Difference> {
    // An answer that is being recorded has no status yet.
    if found.status != recorded.status && !recorded.status.is_empty() {
        let change = format!(
            "status {}, was {}: {}",
            found.status, recorded.status, found.body
        );
        return vec![Difference::new(place, change)];
    }
    let mut all = Vec::new();
    for (name, value) in &recorded.headers {
        let found = found.headers.iter().find(|(known, _)| known == name);
        let change = match found.map(|(_, found)| found) {
            Some(found) if header_matches(name, value, found, captures) => continue,
            Some(found) => format!("is {found}, was {value}"),
            None => "is gone".to_owned(),
        };
        all.push(Difference::new(format!("{place} header {name}"), change));
    }
    if !recorded.body.is_null() {
        let place = format!("{place} ");
        all.extend(template::differences(
            &place,
            &recorded.body,
            &found.body,
            captures,
        ));
    }
    all
}

fn header_matches(name: &str, recorded: &str, found: &str, captures: &mut Captures) -> bool {
    if !SETS.contains(&name) {
        return matches(recorded, found, captures);
    }
    let set = |text: &str| -> Vec<String> {
        text.split(',').map(|it| it.trim().to_lowercase()).collect()
    };
    let found = set(found);
    set(recorded).iter().all(|it| found.contains(it))
}
