//! What a release answered to all requests that change nothing, and whether another release gives the same answers.
//!
//! A later release may answer more: a new member of an object is no difference. A missing or changed one is.
//! Only the text of a 401 may change: earlier releases did not say why a key has ended.

use std::collections::BTreeMap;
use std::path::Path;

use model::status::StateHashes;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::nodes::{Answer, Ask, Nodes};

/// Longer texts are compared by their hash.
const LONGEST_TEXT: usize = 4096;
/// Members that differ in each answer, or depend on when or how often something was asked.
const VARIABLE_MEMBERS: [&str; 4] = ["requestId", "forecast", "calls", "lastUsed"];

/// Requests about each tenant, with its owner's key. The months are those of [`super::write`].
const OF_TENANT: [&str; 15] = [
    "/api/v2/tenant",
    "/api/v2/keys",
    "/api/v2/audit",
    "/api/v2/sessions",
    "/api/v2/sessions?tag=shop",
    "/api/v2/sessions/@github",
    "/api/v2/sessions?name=Gr%C3%BC%C3%9Fe%20%F0%9F%91%8B",
    "/api/v2/conflicts",
    "/api/v2/usage?from=2026-11-01&to=2026-12-19",
    "/api/v2/usage/export",
    "/api/v2/usage/export?format=cloudevents",
    "/api/v2/invoices/2026-11",
    "/api/v2/invoices/2026-12",
    "/api/v2/sla?month=2026-11",
    "/api/v2/analytics?from=2026-11-01&to=2026-11-30",
];
/// The login that several agents use.
pub(super) const SHARED: &str = "/api/v2/sessions/@shared";
/// Requests about it.
const OF_SHARED: [&str; 4] = [
    "sites",
    "entries",
    "refresh?site=shop.example&after=0",
    "revisions/1.5/changes",
];
/// Requests to the admin listener.
const OF_OPERATOR: [&str; 5] = [
    "/admin/v1/audit",
    "/admin/v1/plans",
    "/admin/v1/tenants",
    "/admin/v1/tenants/default/audit",
    "/admin/v1/tenants/payg/refused-events",
];
/// The name of the operator's key among the others.
pub(super) const OPERATOR: &str = "operator";

/// Part of the names of keys that are not an owner's.
pub(super) const OTHER_KEY: &str = ": ";

/// A request and its answer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Asked {
    /// The name of the key.
    pub(super) by: String,
    pub(super) path: String,
    #[serde(flatten)]
    pub(super) answer: Answer,
}

impl Asked {
    /// What a read must show after a write with this answer.
    pub(super) fn written(by: &str, written: Answer) -> Self {
        let etag = written.etag.clone();
        let mut body = written.success();
        let path = format!("/api/v2/sessions/{}", body["id"].as_str().expect("an id"));
        let mut answer = Answer {
            status: 200,
            etag,
            body: body["session"].take(),
        };
        normalize(&mut answer.body);
        let by = by.to_owned();
        Self { by, path, answer }
    }
}

/// All that is known of a folder of another release.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Record {
    /// What the nodes' clocks showed after all of it, in milliseconds since 1970.
    pub(super) clock: u64,
    /// Keys of owners by the names of their tenants, and the operator's.
    pub(super) keys: BTreeMap<String, String>,
    /// The tenant that has most of the sessions.
    pub(super) tenant: String,
    /// Its sessions by what is special about them.
    pub(super) sessions: BTreeMap<String, String>,
    /// The token of the lock that its session `locked` still has.
    pub(super) lock: Option<String>,
    /// Of each node.
    pub(super) hashes: Vec<StateHashes>,
    pub(super) answers: Vec<Asked>,
}

impl Record {
    pub(super) fn read(path: &Path) -> Self {
        let text = std::fs::read(path).expect("a record beside the folder");
        serde_json::from_slice(&text).expect("a record")
    }

    pub(super) fn write(&self, path: &Path) {
        let text = serde_json::to_vec_pretty(self).expect("a record is JSON");
        std::fs::write(path, text).expect("written");
    }

    /// Repeats the requests. Returns a text for each difference.
    pub(super) async fn differences(
        &self,
        nodes: &Nodes,
        answers: impl Iterator<Item = &Asked>,
    ) -> Vec<String> {
        let mut found = Vec::new();
        for asked in answers {
            let now = ask(nodes, &self.keys, &asked.by, &asked.path).await;
            let place = format!("{} {}", asked.by, asked.path);
            let [before, now] =
                [&asked.answer, &now.answer].map(|it| serde_json::to_value(it).expect("JSON"));
            compare(&place, &before, &now, &mut found);
        }
        found
    }
}

/// Adds what `before` has and `now` lacks.
fn compare(place: &str, before: &Value, now: &Value, found: &mut Vec<String>) {
    match (before, now) {
        (Value::Object(before), Value::Object(now)) => {
            let is_unauthorized = before
                .get("code")
                .is_some_and(|code| code == "unauthorized");
            for (name, before) in before {
                let place = format!("{place} .{name}");
                match now.get(name) {
                    Some(Value::String(_)) if is_unauthorized && name == "error" => {}
                    Some(now) => compare(&place, before, now, found),
                    None => found.push(format!("{place}: is gone, was {before}")),
                }
            }
        }
        (Value::Array(before), Value::Array(now)) if before.len() == now.len() => {
            for (at, (before, now)) in before.iter().zip(now).enumerate() {
                compare(&format!("{place} [{at}]"), before, now, found);
            }
        }
        _ if before == now => {}
        _ => found.push(format!("{place}: is {now}, was {before}")),
    }
}

/// Removes members that differ in each answer, and hashes long texts.
fn normalize(value: &mut Value) {
    match value {
        Value::Object(members) => {
            members.retain(|name, _| !VARIABLE_MEMBERS.contains(&name.as_str()));
            members.values_mut().for_each(normalize);
        }
        Value::Array(items) => items.iter_mut().for_each(normalize),
        Value::String(text) if text.len() > LONGEST_TEXT => {
            let hash = blake3::hash(text.as_bytes()).to_hex();
            *text = format!("{} bytes, BLAKE3 {hash}", text.len());
        }
        _ => {}
    }
}

/// Sends one request, and leaves out what differs in each answer.
pub(super) async fn ask(
    nodes: &Nodes,
    keys: &BTreeMap<String, String>,
    by: &str,
    path: &str,
) -> Asked {
    let mut answer = nodes.ask(Ask::get(&keys[by], path)).await;
    normalize(&mut answer.body);
    if path.ends_with("/activity") {
        // Each comparison adds to the reads.
        let users = answer.body.get_mut("keys").and_then(Value::as_array_mut);
        for user in users.into_iter().flatten() {
            user["reads"] = Value::Null;
        }
    }
    Asked {
        by: by.to_owned(),
        path: path.to_owned(),
        answer,
    }
}

/// The texts of a member of each item of a list.
fn texts<'a>(list: &'a Value, member: &str) -> Vec<&'a str> {
    let items = list.as_array().into_iter().flatten();
    items.filter_map(|item| item[member].as_str()).collect()
}

/// Sends all requests about these tenants.
pub(super) async fn ask_everything(nodes: &Nodes, keys: &BTreeMap<String, String>) -> Vec<Asked> {
    let mut found = Vec::new();
    for path in OF_OPERATOR {
        found.push(ask(nodes, keys, OPERATOR, path).await);
    }
    for by in keys.keys().filter(|name| *name != OPERATOR) {
        if by.contains(OTHER_KEY) {
            found.push(ask(nodes, keys, by, "/api/v2/sessions").await);
            continue;
        }
        let list = ask(nodes, keys, by, "/api/v2/sessions").await;
        for id in texts(&list.answer.body["sessions"], "id") {
            found.extend(of_session(nodes, keys, by, id).await);
        }
        if texts(&list.answer.body["sessions"], "pspName").contains(&"shared") {
            found.extend(of_sharing(nodes, keys, by).await);
        }
        // These come after the sessions, because the first read of a session in a month is booked.
        for path in OF_TENANT {
            found.push(ask(nodes, keys, by, path).await);
        }
    }
    found
}

async fn of_sharing(nodes: &Nodes, keys: &BTreeMap<String, String>, by: &str) -> Vec<Asked> {
    let mut paths = OF_SHARED.map(|route| format!("{SHARED}/{route}")).to_vec();
    let webhooks = ask(nodes, keys, by, "/api/v2/webhooks").await;
    for endpoint in webhooks.answer.body["webhooks"].as_array().expect("a list") {
        // A delivery that waits changes with each attempt.
        if endpoint["counts"]["pending"] == 0 {
            let id = endpoint["id"].as_str().expect("an id");
            paths.push(format!("/api/v2/webhooks/{id}/deliveries"));
        }
    }
    let mut found = vec![webhooks];
    for path in paths {
        found.push(ask(nodes, keys, by, &path).await);
    }
    found
}

async fn of_session(
    nodes: &Nodes,
    keys: &BTreeMap<String, String>,
    by: &str,
    id: &str,
) -> Vec<Asked> {
    let path = format!("/api/v2/sessions/{id}");
    let older = ask(nodes, keys, by, &format!("{path}/revisions")).await;
    let conflicts = ask(nodes, keys, by, &format!("{path}/conflicts")).await;
    let mut versions = texts(&older.answer.body["revisions"], "version");
    versions.extend(texts(&conflicts.answer.body["conflicts"], "version"));
    let versions = versions.iter();
    let mut paths: Vec<String> = versions
        .map(|version| format!("{path}/revisions/{version}"))
        .collect();
    // Only a few requests, because a session moves to the region that often asks for it.
    paths.extend([path.clone(), format!("{path}?format=playwright")]);
    let mut found = vec![older, conflicts];
    for path in paths {
        found.push(ask(nodes, keys, by, &path).await);
    }
    found
}

/// Hashes of the state of all replicas.
pub(super) async fn hashes(nodes: &Nodes) -> Vec<StateHashes> {
    let mut found = Vec::new();
    for node in 0..nodes.count() {
        let key = nodes.0.dev_file().operator_key;
        let ask = Ask::get(&key, "/admin/v1/hashes").at(node);
        let body = nodes.ask(ask).await.success();
        found.push(serde_json::from_value(body).expect("hashes"));
    }
    found
}

#[test]
fn more_is_no_difference_and_less_or_other_is() {
    let differences = |before: Value, now: Value| {
        let mut found = Vec::new();
        compare("x", &before, &now, &mut found);
        found
    };
    let before = json!({"a": [{"b": 1}], "c": null});
    let more = json!({"a": [{"b": 1, "new": 2}], "c": null, "new": 3});
    assert_eq!(differences(before.clone(), more), [""; 0]);
    let less = json!({"a": [{"b": 2}]});
    let said = ["x .a [0] .b: is 2, was 1", "x .c: is gone, was null"];
    assert_eq!(differences(before.clone(), less), said);
    let longer = json!({"a": [{"b": 1}, {"b": 2}], "c": null});
    assert_eq!(differences(before, longer).len(), 1);
}
