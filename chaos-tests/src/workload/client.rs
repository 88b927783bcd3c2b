//! A client that retries. It tries an operation through any gateway until it gets a final answer or its time is over,
//! always with the same `Idempotency-Key` and after the pause in `Retry-After`.
//!
//! The outcome follows from all tries. A write is *unknown* if a try may have reached the store and no later try says
//! how it ended. It *fails* if every try was refused.

use std::collections::HashMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use model::id::Version;
use parking_lot::Mutex;
use reqwest::header::HeaderMap;
use reqwest::{Method, RequestBuilder};
use serde_json::json;
use tokio::time::{Instant, sleep_until};

use super::document::Document;
use super::version;
use crate::history::{Action, Content, History, Operation, OperationOutcome, Shown};

/// Upper bound of bytes of error answers that are kept for the scan for secrets.
const MAX_ERROR_BYTES: usize = 4 << 20;
/// Pause before a gateway that could not be reached is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Time limit for a connection. It is shorter than the one for a try: otherwise a dead gateway would look like one that
/// received the request.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(400);

/// The names of sessions, by their ids.
pub type Names = Arc<Mutex<HashMap<String, String>>>;

/// A client. All operations of a run share its settings.
#[derive(Clone, Debug)]
pub struct Client {
    /// The HTTP client.
    pub http: reqwest::Client,
    /// API key of the tenant.
    pub api_key: String,
    /// URLs of the gateways.
    pub gateways: Vec<String>,
    /// How long an operation is retried.
    pub budget: Duration,
    /// Time limit for one try.
    pub attempt: Duration,
    /// Creates and checks documents.
    pub document: Arc<Document>,
    /// Records the operations.
    pub history: Arc<History>,
    /// Bodies of error answers.
    pub errors: Arc<Mutex<Vec<u8>>>,
    /// If set, the client creates sessions under new names, and addresses those by name. It must delete none of them,
    /// because a later `PUT` would make another session.
    pub names: Option<Names>,
}

/// An operation to be carried out.
#[derive(Clone, Debug)]
pub struct ClientRequest {
    /// Number of the client.
    pub client: usize,
    /// Number of the operation. With the client's number, it is unique in the history.
    pub number: u64,
    /// The kind of the operation.
    pub action: Action,
    /// Id of the session. Empty for a creation.
    pub session: String,
    /// Approximate size of a body, in bytes.
    pub bytes: usize,
    /// The expiry to be set: by the wall clock, and in microseconds of the history.
    pub expires: Option<(String, u64)>,
    /// The version that the client has seen, with its consistency token. Used by conditional writes and local reads.
    pub seen: Option<(Version, String)>,
    /// When the operation was due.
    pub due: Instant,
}

/// The result of one try.
enum TryResult {
    /// The operation has ended.
    Ends(Box<Operation>),
    /// The try changed nothing. Another one may follow after this time, if the answer names one.
    Refused(Option<Duration>),
    /// The effect of the try is unknown.
    Unclear,
}

/// The HTTP client's settings for a run. The time limit for connecting ensures that a request is sent only to a gateway
/// that accepts connections.
pub fn http() -> reqwest::ClientBuilder {
    reqwest::Client::builder()
        .connect_timeout(CONNECT_TIMEOUT)
        .timeout(Duration::from_secs(15))
        .pool_max_idle_per_host(64)
}

impl Client {
    /// Carries out an operation and records it. Also returns the consistency token of the answer.
    pub async fn perform(&self, ask: ClientRequest) -> (Operation, Option<String>) {
        let start = Instant::now();
        let deadline = start + self.budget;
        let mut operation = self.new_operation(&ask, start);
        let mut not_before = vec![start; self.gateways.len()];
        let mut gateway =
            (ask.client + usize::try_from(ask.number).unwrap_or(0)) % self.gateways.len();
        let (mut unclear, mut token) = (false, None);
        loop {
            operation.attempts += 1;
            operation.gateway.clone_from(&self.gateways[gateway]);
            let now = Instant::now();
            match self
                .attempt(&ask, &mut operation, &mut token, deadline)
                .await
            {
                TryResult::Ends(ended) => {
                    operation = *ended;
                    if unclear && operation.outcome == OperationOutcome::Fail {
                        operation.outcome = OperationOutcome::Unknown;
                    }
                    break;
                }
                TryResult::Refused(after) => {
                    not_before[gateway] = Instant::now() + after.unwrap_or(RETRY_PAUSE);
                }
                TryResult::Unclear => {
                    unclear = true;
                    not_before[gateway] = now + RETRY_PAUSE;
                }
            }
            operation.outcome = if unclear {
                OperationOutcome::Unknown
            } else {
                OperationOutcome::Fail
            };
            // The next gateway in turn that may be asked now, or the one that may be asked first.
            let count = self.gateways.len();
            let next = (1..=count).map(|step| (gateway + step) % count);
            let next = next.min_by_key(|at| not_before[*at].max(Instant::now()));
            gateway = next.unwrap_or(gateway);
            if not_before[gateway].max(Instant::now()) + CONNECT_TIMEOUT >= deadline {
                break;
            }
            sleep_until(not_before[gateway]).await;
        }
        operation.end = self.history.now();
        self.history.record(operation.clone());
        (operation, token)
    }

    fn new_operation(&self, ask: &ClientRequest, start: Instant) -> Operation {
        let name = self.document.name(ask.client, ask.number);
        let body = matches!(
            ask.action,
            Action::Create | Action::Put | Action::PutIfMatch
        );
        let tag = matches!(ask.action, Action::Create | Action::Patch);
        let seen = ask.seen.as_ref().map(|(version, _)| *version);
        Operation {
            client: ask.client,
            number: ask.number,
            action: ask.action,
            session: ask.session.clone(),
            wrote: Content {
                body: body.then(|| name.clone()),
                tag: tag.then_some(name),
            },
            expires: ask.expires.as_ref().map(|(_, at)| *at),
            if_match: seen.filter(|_| ask.action == Action::PutIfMatch),
            at_least: seen.filter(|_| ask.action == Action::ReadLocal),
            due: self.history.at(ask.due),
            start: self.history.at(start),
            ..Operation::default()
        }
    }

    /// Sends the request once, to the gateway in `operation`, and evaluates the answer.
    async fn attempt(
        &self,
        ask: &ClientRequest,
        operation: &mut Operation,
        token: &mut Option<String>,
        deadline: Instant,
    ) -> TryResult {
        let left = deadline.saturating_duration_since(Instant::now());
        let request = self.request(ask, operation).timeout(left.min(self.attempt));
        let response = match request.send().await {
            Ok(response) => response,
            Err(error) if error.is_connect() => return TryResult::Refused(None),
            Err(broken) => return unclear(operation, cause(&broken)),
        };
        let status = response.status().as_u16();
        let headers = response.headers().clone();
        let body = match response.bytes().await {
            Ok(body) => body,
            // The status says enough about a write. Only the id of a new session is missing.
            Err(_broken) if ask.action.writes() && status < 300 => Bytes::new(),
            Err(broken) => return unclear(operation, cause(&broken)),
        };
        operation.status = Some(status);
        operation.code = None;
        if status >= 400 {
            self.keep_error(&body);
            let body: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
            operation.code = body["code"].as_str().map(str::to_owned);
            if let (410, Some(at)) = (status, body["expired"].as_str()) {
                operation.expires = self.history.at_wall(at);
            }
        }
        *token = text(&headers, "psp-consistency");
        let retry_after = text(&headers, "retry-after").and_then(|text| text.parse().ok());
        match status {
            429 | 503 | 507 => return TryResult::Refused(retry_after.map(Duration::from_secs)),
            500 | 502 | 504 => {
                let code = operation.code.clone().unwrap_or_default();
                return unclear(operation, format!("{status} {code}"));
            }
            _ => {}
        }
        TryResult::Ends(Box::new(self.with_answer(
            ask,
            operation.clone(),
            &headers,
            &body,
        )))
    }

    fn with_answer(
        &self,
        ask: &ClientRequest,
        mut done: Operation,
        headers: &HeaderMap,
        body: &Bytes,
    ) -> Operation {
        let status = done.status.unwrap_or_default();
        done.shown = match (status, done.code.as_deref()) {
            (200..300, _) => Some(Shown::Done),
            (404, Some("session_not_found")) => Some(Shown::Absent),
            (410, _) => Some(Shown::Expired),
            (412, _) => Some(Shown::Mismatch),
            _ => None,
        };
        done.outcome = if done.shown.is_some() {
            OperationOutcome::Ok
        } else {
            OperationOutcome::Fail
        };
        if matches!(done.shown, Some(Shown::Done | Shown::Mismatch)) {
            done.version = text(headers, "etag").and_then(|tag| version(&tag));
        }
        if done.shown != Some(Shown::Done) {
            return done;
        }
        // The entity tag of an answer by name ends with the session's id.
        let named = text(headers, "etag")
            .and_then(|tag| Some(tag.trim_matches('"').split_once('@')?.1.to_owned()));
        match ask.action {
            Action::Create => {
                let place = text(headers, "location").or(named).unwrap_or_default();
                let id = place.rsplit('/').next().unwrap_or_default();
                id.clone_into(&mut done.session);
                if let Some(names) = &self.names {
                    names
                        .lock()
                        .insert(id.to_owned(), self.document.name(ask.client, ask.number));
                }
            }
            _ if named.as_ref().is_some_and(|id| *id != ask.session) => {
                done.broken = Some(format!("its name belongs to another session: {named:?}"));
            }
            Action::Read | Action::ReadLocal => {
                let staleness = text(headers, "psp-staleness-ms");
                done.staleness =
                    staleness.and_then(|millis| Some(millis.parse::<u64>().ok()? * 1000));
                match self.document.read(body) {
                    Ok(content) => done.read = Some(content),
                    Err(wrong) => done.broken = Some(wrong),
                }
            }
            _ => {}
        }
        done
    }

    fn request(&self, ask: &ClientRequest, operation: &Operation) -> RequestBuilder {
        let name = self.document.name(ask.client, ask.number);
        let (mut method, mut body) = match ask.action {
            Action::Create => (Method::POST, self.document.first_body(&name, ask.bytes)),
            Action::Put | Action::PutIfMatch => (Method::PUT, self.document.body(&name, ask.bytes)),
            Action::Patch => (Method::PATCH, json!({"tags": [&name]})),
            Action::Renew => (Method::PATCH, json!({})),
            Action::Delete => (Method::DELETE, serde_json::Value::Null),
            Action::Read | Action::ReadLocal => (Method::GET, serde_json::Value::Null),
        };
        if ask.action == Action::Create {
            body["name"] = name.as_str().into();
            body["tags"] = json!([&name]);
        }
        if let Some((at, _)) = &ask.expires {
            body["timestamps"] = json!({"expires": at});
        }
        let mut url = format!("{}/api/v2/sessions", operation.gateway);
        let known = self
            .names
            .as_ref()
            .and_then(|names| names.lock().get(&ask.session).cloned());
        if self.names.is_some() && ask.action == Action::Create {
            (method, url) = (Method::PUT, format!("{url}/@{name}"));
        } else if let Some(known) = known {
            url = format!("{url}/@{known}");
        } else if !ask.session.is_empty() {
            url = format!("{url}/{}", ask.session);
        }
        if ask.action == Action::ReadLocal {
            url.push_str("?consistency=local");
        }
        let mut request = self.http.request(method, url).bearer_auth(&self.api_key);
        if ask.action.writes() {
            request = request
                .header("idempotency-key", &name)
                .header("prefer", "return=minimal");
        }
        if !body.is_null() {
            let kind = match ask.action {
                Action::Patch | Action::Renew => "application/merge-patch+json",
                _ => "application/json",
            };
            request = request.header("content-type", kind).body(body.to_string());
        }
        match (&ask.seen, ask.action) {
            (Some((seen, _)), Action::PutIfMatch) => {
                request.header("if-match", format!("\"{seen}\""))
            }
            (Some((_, token)), Action::ReadLocal) => request.header("psp-consistency", token),
            _ => request,
        }
    }

    fn keep_error(&self, body: &Bytes) {
        let mut errors = self.errors.lock();
        if errors.len() + body.len() < MAX_ERROR_BYTES {
            errors.extend_from_slice(body);
            errors.push(b'\n');
        }
    }
}

fn unclear(operation: &mut Operation, why: String) -> TryResult {
    operation.unclear = Some(why);
    TryResult::Unclear
}

/// The innermost cause of an error. The outer ones contain the session's URL.
fn cause(error: &(dyn Error + 'static)) -> String {
    let mut first = error;
    while let Some(cause) = first.source() {
        first = cause;
    }
    first.to_string()
}

fn text(headers: &HeaderMap, name: &str) -> Option<String> {
    headers.get(name)?.to_str().ok().map(str::to_owned)
}
