//! Tells whether a file can hold a login. The server takes any JSON object as a document, so a stray `package.json`
//! would become a session, and a logged-out state would replace a login.

use serde_json::{Map, Value};

use crate::commands::file::decoded;

/// The members whose entries are a login, in lower case and without `_`.
const STORES: [&str; 6] = [
    "cookies",
    "localstorage",
    "sessionstorage",
    "indexeddb",
    "opfs",
    "encryptedfields",
];

/// Whether a file has no cookies and no storage, and is no exported document. In case of doubt, the server decides.
pub(in crate::commands::session) fn lacks_login(body: &[u8]) -> bool {
    let Ok(text) = decoded(body.to_vec()) else {
        return false;
    };
    let is_comment =
        |line: &str| line.starts_with('#') && !line.to_ascii_lowercase().starts_with("#httponly_");
    match serde_json::from_str(&text) {
        Ok(Value::Array(cookies)) => cookies.is_empty(),
        Ok(Value::String(header)) => header.is_empty(),
        Ok(json) => !(has_entry(&json) || (json["id"].is_string() && json["checksum"].is_string())),
        Err(_) => text
            .lines()
            .map(str::trim)
            .all(|line| line.is_empty() || is_comment(line)),
    }
}

/// Whether a file lists cookies or storage and has none, so that saving it would remove a login.
pub(in crate::commands::session) fn is_logged_out(body: &[u8]) -> bool {
    match json_object(body) {
        Some(members) => lists_stores(&members) && !has_entry(&Value::Object(members)),
        None => lacks_login(body),
    }
}

/// Whether a file is JSON of another kind, such as a `package.json`.
pub(in crate::commands::session) fn is_other_json(body: &[u8]) -> bool {
    json_object(body).is_some_and(|members| !members.is_empty() && !lists_stores(&members))
        && lacks_login(body)
}

fn json_object(body: &[u8]) -> Option<Map<String, Value>> {
    serde_json::from_str(&decoded(body.to_vec()).ok()?).ok()
}

fn lists_stores(members: &Map<String, Value>) -> bool {
    members
        .keys()
        .any(|name| is_store(name) || name.eq_ignore_ascii_case("origins"))
}

fn is_store(name: &str) -> bool {
    STORES.contains(&name.to_ascii_lowercase().replace('_', "").as_str())
}

fn children(json: &Value) -> impl Iterator<Item = &Value> {
    let members = json
        .as_object()
        .into_iter()
        .flat_map(|members| members.values());
    members.chain(json.as_array().into_iter().flatten())
}

fn has_entry(json: &Value) -> bool {
    let members = || json.as_object().into_iter().flatten();
    let has = |name: &str| members().any(|(own, _)| own.eq_ignore_ascii_case(name));
    let name = json["name"]
        .as_str()
        .unwrap_or_default()
        .to_ascii_lowercase();
    let is_header = matches!(name.as_str(), "cookie" | "set-cookie");
    let is_cookie =
        has("value") && (is_header || ["domain", "host", "host_key", "url"].into_iter().any(has));
    let has_passkey = has("cookies") && json["credentials"].get(0).is_some();
    // Steel lists the sites of a logged-out browser, each with empty storage.
    let is_entry = |entry: &Value| entry.is_string() || children(entry).next().is_some();
    let has_store = members().any(|(name, store)| is_store(name) && children(store).any(is_entry));
    is_cookie || has_passkey || has_store || children(json).any(has_entry)
}

#[test]
fn a_logged_out_state_is_no_login_in_any_form() {
    for (text, expected) in [
        (
            r#"{"cookies":[],"localStorage":{"https://a.test":{}}}"#,
            true,
        ),
        (
            r#"{"cookies":[],"local_storage":{"https://a.test":{"k":"v"}}}"#,
            false,
        ),
        (
            r#"{"log":{"entries":[{"headers":[{"name":"Host","value":"a"}]}]}}"#,
            true,
        ),
        (
            r#"{"log":{"entries":[{"headers":[{"name":"Cookie","value":"a=1"}]}]}}"#,
            false,
        ),
        ("# Netscape HTTP Cookie File\r\n#\r\n", true),
        ("#HttpOnly_a.test\tFALSE\t/\tFALSE\t0\ta\t1", false),
    ] {
        assert_eq!(lacks_login(text.as_bytes()), expected, "{text}");
    }
}
