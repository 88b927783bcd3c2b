//! A client behind a load balancer. It notes every failed try, unless the operator has taken that gateway away.

use std::collections::BTreeSet;
use std::time::Duration;

use kit::{Cluster, DevFile, LIMIT};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::{Instant, sleep};

/// No request may fail that begins so long after a region was killed.
pub(super) const RECOVERY: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// See the module.
pub(super) struct Client {
    http: reqwest::Client,
    port: usize,
    pub(super) dev_file: DevFile,
    gateways: Mutex<BTreeSet<usize>>,
    tally: Mutex<Tally>,
}

#[derive(Default)]
struct Tally {
    requests: usize,
    last_loss: Option<Instant>,
    /// The longest time from a loss to the begin of a failed request, within [`RECOVERY`].
    recovery: Duration,
    failures: Vec<String>,
}

/// A request that may be repeated.
pub(super) struct Call<'a> {
    client: &'a Client,
    line: String,
    key: String,
    headers: Vec<(&'static str, String)>,
    body: Value,
}

/// An answer that a repeat would not change.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) status: u16,
    pub(super) text: String,
}

impl Answer {
    /// The body of an answer that must be a success.
    #[track_caller]
    pub(super) fn ok(&self) -> Value {
        assert!(self.status < 300, "{self:?}");
        serde_json::from_str(&self.text).unwrap_or_default()
    }
}

impl Client {
    pub(super) fn of(cluster: &Cluster) -> Self {
        Self {
            http: cluster.http.clone(),
            port: cluster.port.into(),
            dev_file: cluster.dev_file(),
            gateways: Mutex::new(cluster.nodes().iter().map(|node| node.id).collect()),
            tally: Mutex::default(),
        }
    }

    pub(super) fn gateways(&self) -> Vec<usize> {
        self.gateways.lock().iter().copied().collect()
    }

    pub(super) fn offer(&self, node: usize) {
        self.gateways.lock().insert(node);
    }

    pub(super) fn withdraw(&self, nodes: &[usize]) {
        self.gateways.lock().retain(|node| !nodes.contains(node));
    }

    pub(super) fn admin_url(&self, node: usize) -> String {
        format!("http://127.0.0.1:{}", self.port + 100 + node)
    }

    /// What `/readyz` says, unless it is 200.
    pub(super) async fn readiness(&self, node: usize) -> Result<(), String> {
        let request = self.http.get(format!("{}/readyz", self.admin_url(node)));
        let answer = answer_to(request).await?;
        (answer.status == 200).then_some(()).ok_or(answer.text)
    }

    /// A request of the tenant `payg`, as in `GET sessions/@shop`, or of the operator, as in `POST /admin/v1/tenants`.
    pub(super) fn call(&self, line: &str) -> Call<'_> {
        let is_write = line.contains(" sessions") && !line.starts_with("GET");
        let once = ("idempotency-key", rand::random::<u128>().to_string());
        Call {
            client: self,
            line: line.to_owned(),
            key: self.dev_file.keys["payg"].clone(),
            headers: Vec::from_iter(is_write.then_some(once)),
            body: Value::Null,
        }
    }

    /// Allows failures from now on for [`RECOVERY`]. Returns the end of that time.
    pub(super) fn expect_loss(&self) -> Instant {
        *self.tally.lock().last_loss.insert(Instant::now()) + RECOVERY
    }

    fn note_failure(&self, began: Instant, what: &str) {
        let mut tally = self.tally.lock();
        match tally.last_loss.map(|loss| began.duration_since(loss)) {
            Some(after) if after < RECOVERY => tally.recovery = tally.recovery.max(after),
            after => {
                let took = began.elapsed();
                let failure = format!("failed in {took:.1?}, {after:.1?} after a loss: {what}");
                println!("{} {failure}", jiff::Timestamp::now());
                tally.failures.push(failure);
            }
        }
    }

    pub(super) fn assert_no_failure(&self) {
        let tally = self.tally.lock();
        let (requests, failed, recovery) = (tally.requests, tally.failures.len(), tally.recovery);
        println!(
            "{failed} of {requests} requests failed, apart from those up to {recovery:.1?} after a loss"
        );
        assert_eq!(tally.failures.first(), None);
    }
}

impl Call<'_> {
    pub(super) fn key(mut self, key: &str) -> Self {
        key.clone_into(&mut self.key);
        self
    }

    pub(super) fn body(self, body: Value) -> Self {
        Self { body, ..self }
    }

    /// Drops the idempotency key, too.
    pub(super) fn without_headers(mut self) -> Self {
        self.headers.clear();
        self
    }

    pub(super) fn header(mut self, name: &'static str, value: &str) -> Self {
        self.headers.push((name, value.to_owned()));
        self
    }

    /// One try at this gateway, or the next one that serves. `None` if the request may be repeated.
    pub(super) async fn once(&self, near: usize) -> Option<Answer> {
        let (client, gateways) = (self.client, self.client.gateways());
        let node = *gateways
            .iter()
            .find(|node| **node >= near)
            .unwrap_or(&gateways[0]);
        let (method, path) = self.line.split_once(' ').expect("a method and a path");
        let (url, key) = if path.starts_with('/') {
            (client.admin_url(node) + path, &client.dev_file.operator_key)
        } else {
            (
                format!("http://127.0.0.1:{}/api/v2/{path}", client.port + node),
                &self.key,
            )
        };
        let mut request = client
            .http
            .request(method.parse().unwrap(), url)
            .bearer_auth(key);
        for (name, value) in &self.headers {
            request = request.header(*name, value);
        }
        if !self.body.is_null() {
            request = request.json(&self.body);
        }
        client.tally.lock().requests += 1;
        let began = Instant::now();
        let answer = answer_to(request).await;
        let has_failed = !matches!(&answer, Ok(it) if it.status < 300 || it.status == 423);
        if has_failed && client.gateways.lock().contains(&node) {
            client.note_failure(began, &format!("{} at node {node}: {answer:?}", self.line));
        }
        answer
            .ok()
            .filter(|it| it.status < 500 && ![423, 429].contains(&it.status))
    }

    /// Repeats the request until it has an outcome.
    pub(super) async fn until_answered(&self, near: usize) -> Answer {
        let began = Instant::now();
        loop {
            if let Some(answer) = self.once(near).await {
                return answer;
            }
            assert!(began.elapsed() < LIMIT, "no outcome of {}", self.line);
            sleep(RETRY_PAUSE).await;
        }
    }

    /// The same for a request that must succeed. Returns the body.
    pub(super) async fn ok(&self, near: usize) -> Value {
        let answer = self.until_answered(near).await;
        assert!(answer.status < 300, "{}: {answer:?}", self.line);
        answer.ok()
    }
}

async fn answer_to(request: reqwest::RequestBuilder) -> Result<Answer, String> {
    let answer = request.send().await.map_err(|error| format!("{error:?}"))?;
    let status = answer.status().as_u16();
    let text = answer.text().await.map_err(|error| format!("{error:?}"))?;
    Ok(Answer { status, text })
}
