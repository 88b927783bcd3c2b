//! Converts origins in one pass if they are spelled as Playwright writes them: each once, with only `origin` and `localStorage`.
//! They are most of a login's bytes, and need no note. All other texts take the general way, which gives the same result.

use std::collections::BTreeSet;

use super::super::error::DocumentError;
use super::super::field::Field;
use super::super::forms::Storage;
use super::super::members::members;
use super::super::scan::{plain_prefix, quoted_prefix};
use super::super::sections::Sections;
use super::super::size_limit::check_import_size;
use super::super::tokenizer::Reader;
use super::import::SOURCE;
use super::storage::push_members;
use super::usual_cookies::after_list;

/// How an entry of localStorage begins in a storage state, and in a document.
const OF_STATE: &[u8] = b"{\"name\":";
const OF_DOCUMENT: &[u8] = b"{\"key\":";

/// The end of a document without databases and notes.
const NOTHING_ELSE: &[u8] = br#","indexedDB":[],"playwright":{}}"#;
/// Most cookies of a usual state. Browsers keep fewer.
const MAX_COOKIES: usize = 4096;

/// The document of a checked state in which all cookies are usual too, each once.
pub(crate) fn import_state(state: &[u8]) -> Option<(Vec<u8>, Storage)> {
    let (cookies, rest) = after_distinct_cookies(state.strip_prefix(b"{\"cookies\":")?)?;
    let rest = rest.strip_prefix(b",\"origins\":")?;
    let (head, origins) = (
        state.get(1..state.len().checked_sub(rest.len())?)?,
        rest.strip_suffix(b"}")?,
    );
    let mut document = rename(
        &[SOURCE.as_bytes(), b",", head],
        origins,
        OF_STATE,
        OF_DOCUMENT,
    )?;
    document.extend_from_slice(NOTHING_ELSE);
    Some((
        document,
        Storage {
            has_cookies: cookies > 0,
            has_origins: origins != b"[]",
            has_databases: false,
        },
    ))
}

/// The length of the list with which a checked text begins, and what follows it, if all its cookies are usual and differ.
fn after_distinct_cookies(text: &[u8]) -> Option<(usize, &[u8])> {
    let mut cookies = Vec::with_capacity(64);
    let rest = after_list(text, |cookie| {
        if cookies.len() < MAX_COOKIES {
            cookies.push(cookie);
        }
    })?;
    cookies.sort_unstable();
    let are_distinct = cookies.len() < MAX_COOKIES && cookies.is_sorted_by(|one, next| one != next);
    are_distinct.then_some((cookies.len(), rest))
}

/// Whether a document for which [`export_state`] has a result is as [`import_state`] would leave it, and has cookies.
pub(crate) fn is_imported_state(sections: &Sections) -> bool {
    let cookies = sections
        .text(Field::Cookies)
        .and_then(after_distinct_cookies);
    cookies.is_some_and(|(count, _)| count > 0)
        && sections.text(Field::Origins).is_some()
        && sections.text(Field::IndexedDb).is_some()
        && sections.text(Field::Playwright).is_some()
        && sections.rest.is_empty()
}

/// The state of a document that has only usual cookies and origins.
pub(crate) fn export_state(sections: &Sections) -> Option<Vec<u8>> {
    let list = |field| sections.text(field).unwrap_or(b"[]");
    if list(Field::IndexedDb) != b"[]"
        || !matches!(sections.text(Field::Playwright), None | Some(b"{}"))
    {
        return None;
    }
    after_list(list(Field::Cookies), drop)?;
    let mut state = rename(
        &[b"{\"cookies\":", list(Field::Cookies), b",\"origins\":"],
        list(Field::Origins),
        OF_DOCUMENT,
        OF_STATE,
    )?;
    state.push(b'}');
    Some(state)
}

/// Splits a checked state into one without origins, and its origins as a document has them.
pub(crate) fn split_state(state: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let rest = state.strip_prefix(b"{\"cookies\":")?;
    let cookies = Reader::for_checked_text(rest, "").capture().ok()?.text;
    let origins = rest
        .get(cookies.len()..)?
        .strip_prefix(b",\"origins\":")?
        .strip_suffix(b"}")?;
    let origins = rename(
        &[],
        Some(origins).filter(|list| *list != b"[]")?,
        OF_STATE,
        OF_DOCUMENT,
    )?;
    Some((
        [b"{\"cookies\":", cookies, b",\"origins\":[]}"].concat(),
        origins,
    ))
}

/// Puts the origins of [`split_state`] into the document that was made from the rest.
pub(crate) fn with_origins(document: &[u8], origins: &[u8]) -> Result<Vec<u8>, DocumentError> {
    let (mut fields, mut out) = (members(document)?, Vec::new());
    for (_, value) in fields.iter_mut().filter(|(key, _)| key.is("origins")) {
        *value = origins;
    }
    push_members(&fields, &mut out);
    check_import_size(out.len())?;
    Ok(out)
}

/// The origins of a document without notes and databases, as a state has them.
pub(super) fn export_origins(origins: &[u8]) -> Option<Vec<u8>> {
    rename(&[], origins, OF_DOCUMENT, OF_STATE)
}

/// The converted origins after `head`, with capacity for the end of their object.
fn rename(head: &[&[u8]], origins: &[u8], from: &[u8], to: &[u8]) -> Option<Vec<u8>> {
    let lengths = head.iter().map(|part| part.len()).chain([
        origins.len(),
        origins.len() / 64,
        NOTHING_ELSE.len(),
    ]);
    let mut out = Vec::with_capacity(lengths.sum());
    for part in head {
        out.extend_from_slice(part);
    }
    if origins == b"[]" {
        out.extend_from_slice(origins);
        return Some(out);
    }
    let (mut rest, mut uncopied, mut seen) =
        (origins.strip_prefix(b"[")?, origins, BTreeSet::new());
    loop {
        let name = rest.strip_prefix(b"{\"origin\":\"")?;
        let (name, after) = name.split_at_checked(plain_prefix(name))?;
        rest = after
            .strip_prefix(b"\",\"localStorage\":[")
            .filter(|_| seen.insert(name))?;
        while let Some(entry) = rest.strip_prefix(from) {
            out.extend_from_slice(uncopied.get(..uncopied.len().checked_sub(rest.len())?)?);
            out.extend_from_slice(to);
            uncopied = entry;
            rest = after_string(after_string(entry)?.strip_prefix(b",\"value\":")?)?
                .strip_prefix(b"}")?;
            rest = rest.strip_prefix(b",").unwrap_or(rest);
        }
        if rest == b"]}]" {
            out.extend_from_slice(uncopied);
            return Some(out);
        }
        rest = rest.strip_prefix(b"]},")?;
    }
}

/// What follows the string with which a checked text begins.
fn after_string(text: &[u8]) -> Option<&[u8]> {
    let mut rest = text.strip_prefix(b"\"")?;
    loop {
        rest = rest.get(quoted_prefix(rest)..)?;
        match rest.get(plain_prefix(rest)..)? {
            [b'"', after @ ..] => return Some(after),
            [b'\\', _, after @ ..] => rest = after,
            _ => return None,
        }
    }
}

#[test]
fn both_ways_give_the_same_document_and_the_same_state() {
    use crate::forms::{Form, import};
    let usual = [
        r#"{"origin":"a","localStorage":[]}"#,
        r#"{"origin":"b","localStorage":[{"name":"","value":"\\"},{"name":"\"},{\"name\":","value":"é\u0022]}]"}]}"#,
    ];
    let others = [
        r#"{"origin":"\u0061","localStorage":[]}"#,
        r#"{"origin":"c"}"#,
        r#"{"origin":"d","localStorage":[],"indexedDB":[]}"#,
        r#"{"origin":"e","localStorage":[{"name":"a","value":"b"},{"value":"b","name":"a"}]}"#,
        r#"{"origin":"f","localStorage":[{"name":"a","value":"b","key":"c"}]}"#,
    ];
    let all = || usual.iter().chain(&others);
    for (one, other) in all().flat_map(|one| all().map(move |other| (one, other))) {
        for end in ["", r#","credentials":[{"a":[]}]"#] {
            let state = bytes::Bytes::from(format!(
                r#"{{"cookies":[],"origins":[{one},{other}]{end}}}"#
            ));
            let is_usual =
                end.is_empty() && one != other && usual.contains(one) && usual.contains(other);
            assert_eq!(split_state(&state).is_some(), is_usual, "{state:?}");
            let imported = import(&state, Some(Form::Playwright)).unwrap();
            assert_eq!(imported.body, super::from_playwright(&state).unwrap());
            assert!(imported.storage.unwrap().has_origins);
            assert_eq!(
                super::to_playwright(&crate::create(&imported.body).unwrap().sections).unwrap(),
                state
            );
        }
    }
}
