//! Writes to the folder of an older release, as its tenants do after an upgrade.

use reqwest::Method;
use serde_json::{Value, json};

use super::nodes::{Answer, Ask, Nodes};
use super::record::{Asked, Record};

const SESSIONS: &str = "/api/v2/sessions";
/// The sessions that are written to; not every folder has all of them.
const WRITTEN: [&str; 8] = [
    "full",
    "in pieces",
    "expired",
    "empty",
    "deleted",
    "contested",
    "once",
    "locked",
];

/// The tenant that has most of the sessions.
struct Tenant<'a> {
    nodes: &'a Nodes,
    record: &'a Record,
}

impl Tenant<'_> {
    fn path(&self, session: &str) -> Option<String> {
        let id = self.record.sessions.get(session)?;
        Some(format!("{SESSIONS}/{id}"))
    }

    fn ask<'a>(&'a self, method: Method, path: &'a str, body: Value) -> Ask<'a> {
        let key = &self.record.keys[&self.record.tenant];
        Ask::new(key, method, path, body)
    }

    async fn act(&self, method: Method, path: &str, body: Value) -> Answer {
        self.nodes.ask(self.ask(method, path, body)).await
    }

    async fn name(&self, path: &str) -> Value {
        let mut session = self.act(Method::GET, path, Value::Null).await.success();
        session["name"].take()
    }

    /// Changes and adds sessions. Returns what must be read from then on.
    async fn write(&self) -> Vec<Asked> {
        let renamed = json!({"name": "changed later"});
        let renewed = json!({"timestamps": {"expires": "2031-01-01T00:00:00.000Z"}});
        let changes = [
            ("full", Method::PATCH, renamed.clone()),
            ("in pieces", Method::PATCH, renamed),
            ("expired", Method::PUT, renewed),
        ];
        let new = json!({"name": "new"});
        let mut answers = vec![self.act(Method::POST, SESSIONS, new).await];
        for (session, method, body) in changes {
            if let Some(path) = self.path(session) {
                answers.push(self.act(method, &path, body).await);
            }
        }
        let by = &self.record.tenant;
        let answers = answers.into_iter();
        answers.map(|answer| Asked::written(by, answer)).collect()
    }

    async fn delete_and_undelete(&self) {
        if let Some(path) = self.path("empty") {
            self.act(Method::DELETE, &path, Value::Null).await.success();
            let gone = self.act(Method::GET, &path, Value::Null).await;
            assert_eq!(gone.status, 404);
        }
        if let Some(path) = self.path("deleted") {
            let undelete = format!("{path}/undelete");
            self.act(Method::POST, &undelete, Value::Null)
                .await
                .success();
            assert_eq!(self.name(&path).await, "deleted");
        }
    }

    /// Repeats a request whose `Idempotency-Key` the release has seen.
    async fn repeat(&self) {
        if let Some(id) = self.record.sessions.get("once") {
            let again = self.ask(Method::POST, SESSIONS, json!({"name": "once"}));
            let again = again.with("idempotency-key", "order-7");
            let again = self.nodes.ask(again).await.success();
            assert_eq!(again["id"], **id, "it is not done twice");
        }
    }

    /// A lock of the release still admits only its holder.
    async fn write_under_lock(&self) {
        if let (Some(path), Some(token)) = (self.path("locked"), &self.record.lock) {
            let write = self.ask(Method::PATCH, &path, json!({"name": "of the holder"}));
            assert_eq!(self.nodes.ask(write.clone()).await.status, 423);
            self.nodes
                .ask(write.with("psp-lock", token))
                .await
                .success();
        }
    }

    async fn end_conflict(&self) {
        if let Some(path) = self.path("contested") {
            let conflicts = format!("{path}/conflicts");
            let found = self
                .act(Method::GET, &conflicts, Value::Null)
                .await
                .success();
            let version = found["conflicts"][0]["version"].as_str().unwrap();
            let chosen = format!("{conflicts}/{version}");
            let keep = json!({"keep": "conflict"});
            self.act(Method::POST, &chosen, keep).await.success();
            let name = self.name(&path).await;
            assert_eq!(name, "of the region that was cut off");
        }
    }
}

/// Writes to a cluster. Returns what must be read from then on.
pub(super) async fn write(nodes: &Nodes, record: &Record) -> Vec<Asked> {
    let tenant = Tenant { nodes, record };
    tenant.delete_and_undelete().await;
    tenant.repeat().await;
    tenant.write_under_lock().await;
    tenant.end_conflict().await;
    tenant.write().await
}

/// Whether an answer is about a session that [`write`] leaves alone.
pub(super) fn is_same(record: &Record, asked: &Asked) -> bool {
    let mut written = WRITTEN.iter().filter_map(|name| record.sessions.get(*name));
    let of_session = asked.path.strip_prefix("/api/v2/sessions/");
    of_session.is_some_and(|path| !written.any(|id| path.starts_with(id.as_str())))
}
