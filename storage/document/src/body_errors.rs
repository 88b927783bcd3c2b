//! Errors for a body that is no session. They tell the client what the body seems to be.
//!
//! Otherwise a misspelt field, a list of cookies or a `cookies.txt` would create an empty session, and the login would
//! be lost without an error. The texts name fields and never show a value.

use super::error::DocumentError;
use super::field::Field;
use super::object::Object;
use super::parse::GENERATED_FIELDS;
use super::token::Kind;
use super::tokenizer::Reader;

const SESSION: &str = r#"a session is a JSON object, as in {"name": "shop", "cookies": []}"#;
/// Maximum number of fields that an error names, and maximum length of each name in characters.
const MAX_FIELDS: usize = 3;
const MAX_CHARS: usize = 40;

fn no_session(what: String) -> DocumentError {
    DocumentError::NotASession { what }
}

/// The error for a body that is a list. The reader is before its first element.
pub(crate) fn list_error(reader: &mut Reader<'_>) -> DocumentError {
    let first = match reader.kind() {
        Ok(Kind::Object) => reader.capture().and_then(|raw| Object::read(raw.text)),
        _ => Ok(Object::default()),
    };
    let first = match first {
        Ok(first) => first,
        Err(malformed) => return malformed,
    };
    let has = |name: &str| first.get(name).is_some();
    no_session(if has("name") && has("value") {
        r#"the body is a list of cookies; send it as the field `cookies` of an object: {"cookies": [...]}"#.to_owned()
    } else {
        format!("the body is a list; {SESSION}")
    })
}

/// The error for an object without any known field.
pub(crate) fn unknown_fields_error(object: &[u8]) -> DocumentError {
    let fields = match Object::read(object) {
        Ok(fields) => fields,
        Err(malformed) => return malformed,
    };
    if fields
        .get("session")
        .is_some_and(|value| value.starts_with(b"{"))
    {
        return no_session(
            "the body has a session in its field `session`: send only that".to_owned(),
        );
    }
    let names = unknown_field_names(object);
    let known: Vec<&str> = Field::ALL.iter().map(|field| field.name()).collect();
    no_session(format!(
        "no field of the body belongs to a session: it has {}; a session has {} and timestamps",
        names.join(", "),
        known.join(", ")
    ))
}

/// The error for an object that is no storage state of Playwright.
pub(crate) fn no_state_error(object: &[u8]) -> DocumentError {
    let names = unknown_field_names(object).join(", ");
    no_session(format!(
        "the body is no storage state: it has {names}; a state has cookies and origins"
    ))
}

/// The first fields of an object that the server does not generate, each in backticks.
pub(crate) fn unknown_field_names(object: &[u8]) -> Vec<String> {
    let mut names = Vec::new();
    if !object.starts_with(b"{") {
        return names;
    }
    let mut reader = Reader::for_checked_text(object, "");
    let mut goes_on = reader.enter_object().is_ok();
    while goes_on && let Ok(Some(key)) = reader.next_key() {
        let text = key.lossy();
        let shown = text.chars().take(MAX_CHARS).flat_map(char::escape_debug);
        let name = format!("`{}`", shown.collect::<String>());
        if !GENERATED_FIELDS.iter().any(|it| key.is(it)) && !names.contains(&name) {
            names.push(name);
        }
        goes_on = names.len() < MAX_FIELDS && reader.skip().is_ok();
    }
    names
}

/// The error for a body that is not JSON. If the body is a `cookies.txt` file, it says so.
pub(crate) fn explain_malformed(body: &[u8], error: DocumentError) -> DocumentError {
    if matches!(error, DocumentError::Malformed { .. }) && is_cookies_txt(body) {
        return no_session(format!("the body is a cookies.txt file; {SESSION}"));
    }
    error
}

/// Whether the first line that is no comment has the seven columns of the Netscape cookie file format.
fn is_cookies_txt(body: &[u8]) -> bool {
    let is_content = |line: &&[u8]| {
        !line.trim_ascii().is_empty()
            && (!line.starts_with(b"#") || line.starts_with(b"#HttpOnly_"))
    };
    let mut lines = body.split(|byte| matches!(byte, b'\n' | b'\r'));
    let tabs = |line: &[u8]| line.iter().filter(|byte| **byte == b'\t').count();
    lines.find(is_content).is_some_and(|line| tabs(line) == 6)
}
