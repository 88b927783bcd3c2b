//! Plays one history: each step does something at random, and checks the answer.

use std::collections::VecDeque;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use reqwest::Method;
use serde_json::{Value, json};

mod checks;
mod keys;
mod restores;
mod sessions;

use super::expected::{Expected, Role, Tenant};
use super::served::{Answer, Served};

const TENANTS: [&str; 2] = ["acme", "zeta"];
const MEMBERS: [&str; 2] = ["ann", "bob"];
const TAGS: [&str; 2] = ["red", "blue"];
/// How long an idempotency key is remembered.
const IDEMPOTENCY_TTL: Duration = Duration::from_hours(24);
/// How long every node may take to learn of a change.
const PROPAGATION_LIMIT: Duration = Duration::from_secs(1);
/// Steps that are shown after an error.
const PAST: usize = 25;

/// A write with an idempotency key, which may be repeated.
#[derive(Clone)]
struct Request {
    key: usize,
    at: Duration,
    method: Method,
    path: String,
    id: String,
    body: Value,
    /// The id in its answer, if it was carried out.
    done: Option<String>,
}

struct Stream {
    key: usize,
    session: String,
    events: reqwest::Response,
}

/// See the module.
pub(super) struct Player {
    served: Served,
    expected: Expected,
    random: StdRng,
    requests: Vec<Request>,
    streams: Vec<Stream>,
    past: VecDeque<String>,
    count: u32,
}

type Checked = Result<(), String>;

impl Player {
    pub(super) async fn begin(seed: u64) -> Self {
        let mut player = Self {
            served: Served::start().await,
            expected: Expected::default(),
            random: StdRng::seed_from_u64(seed),
            requests: Vec::new(),
            streams: Vec::new(),
            past: VecDeque::new(),
            count: 0,
        };
        for (tenant, name) in TENANTS.into_iter().enumerate() {
            let body = json!({"name": name, "plan": "payg"});
            player.served.operate(Method::POST, "tenants", &body).await;
            player.expected.tenants.push(Tenant {
                name: name.to_owned(),
                ..Tenant::default()
            });
            player.make_key(tenant, Role::Owner, json!({})).await;
        }
        player
    }

    pub(super) async fn end(self) {
        drop(self.streams);
        self.served.end().await;
    }

    /// The last steps, in order.
    pub(super) fn past(&self) -> String {
        let past: Vec<&str> = self.past.iter().map(String::as_str).collect();
        past.join("\n")
    }

    fn note(&mut self, what: String) {
        if self.past.len() >= PAST {
            self.past.pop_front();
        }
        self.past.push_back(what);
    }

    fn next(&mut self) -> u32 {
        self.count += 1;
        self.count
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        *all.choose(&mut self.random).expect("some")
    }

    fn any_key(&mut self) -> usize {
        self.random.random_range(0..self.expected.keys.len())
    }

    fn any_session(&mut self) -> Option<usize> {
        let count = self.expected.sessions.len();
        (count > 0).then(|| self.random.random_range(0..count))
    }

    pub(super) async fn step(&mut self) -> Checked {
        match self.random.random_range(0..25) {
            0..3 => self.new_key().await,
            3..5 => self.key_for_session().await?,
            5..7 => self.end_key().await,
            7..9 => self.member().await,
            9 => self.suspend().await,
            10..14 => self.create().await?,
            14..18 => self.change().await?,
            18 => self.end_session().await?,
            19..22 => self.repeat().await?,
            22 => self.watch().await?,
            23 => self.pass(),
            24 => self.restore().await?,
            _ => {}
        }
        self.check_streams().await?;
        for _ in 0..3 {
            self.read().await?;
        }
        self.list().await
    }

    /// Sends a request with a key, and remembers the request.
    async fn ask(&mut self, key: usize, method: Method, path: &str, body: &Value) -> Answer {
        let id = format!("request-{}", self.next());
        let mut request = Request {
            done: None,
            key,
            at: self.expected.now,
            method,
            path: path.to_owned(),
            id,
            body: body.clone(),
        };
        let answer = self.send(&request).await;
        let about = answer.json()["id"].as_str().map(str::to_owned);
        request.done = about.filter(|_| answer.status < 300);
        self.requests.push(request);
        answer
    }

    async fn send(&self, request: &Request) -> Answer {
        let headers = match request.method {
            Method::GET => Vec::new(),
            _ => vec![("idempotency-key", request.id.clone())],
        };
        let key = &self.expected.keys[request.key].text;
        let (method, path) = (request.method.clone(), request.path.as_str());
        self.served
            .ask(key, method, path, &headers, &request.body)
            .await
    }

    fn check_leaks(&self, key: usize, answer: &Answer) -> Checked {
        let leaks = self
            .expected
            .leaked_markers(&self.expected.keys[key], &answer.text);
        match leaks.is_empty() {
            true => Ok(()),
            false => Err(format!("key {key} is shown {leaks:?}: {answer:?}")),
        }
    }

    fn jump(&mut self, time: Duration) {
        self.served.pass(time);
        self.expected.now += time;
    }

    fn pass(&mut self) {
        let seconds = self.pick(&[1, 60, 3600, 40_000, 200_000]);
        self.jump(Duration::from_secs(seconds));
        self.note(format!("{seconds} s pass"));
    }
}

fn check_status(what: &str, expected: u16, answer: &Answer) -> Checked {
    match answer.status == expected {
        true => Ok(()),
        false => Err(format!("{what}: {expected} was right, not {answer:?}")),
    }
}
