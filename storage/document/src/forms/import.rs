//! Finds the form of a body, and converts it to the body of a document.
//!
//! The order of detection: `cookies.txt`, a list of cookies, the answer of a write, a storage state, a PSP document.
//! A PSP document is only converted to UTF-8; the store checks it.

use bytes::Bytes;
use primitives::limits::MAX_DOCUMENT_BYTES;

use super::super::compact::part;
use super::super::error::DocumentError;
use super::super::field::{COOKIE, Field, ValueType, check_field};
use super::super::members::members;
use super::super::playwright::{Members, field, from_playwright, push_members};
use super::super::sections::Sections;
use super::super::text::Text;
use super::super::token::Kind;
use super::super::tokenizer::Reader;
use super::browser::accepted;
use super::cookie::{Cookie, is_named, push_item};
use super::kind::{ObjectKind, is_of_document, kind_of};
use super::sniff::ANSWER_FIELDS;
use super::unicode::to_utf8;
use super::warnings::Warnings;
use super::{expiry, netscape, refused};

/// A form that a client can name for its body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// The protocol's document.
    Psp,
    /// Playwright's storage state, or only its list of cookies.
    Playwright,
    /// Puppeteer's list of cookies.
    Puppeteer,
    /// Selenium's list of cookies.
    Selenium,
    /// `{"cookies": [...]}` of the DevTools protocol.
    Cdp,
    /// `cookies.txt`.
    Netscape,
}

/// A body for the store.
pub struct Imported {
    /// A PSP document. For other forms it has every part of a login, so a `PUT` leaves nothing of an earlier one.
    pub body: Bytes,
    /// What was changed or cannot be used.
    pub warnings: Vec<String>,
    /// For a body that replaces the whole login, the storage that it has. `None` for a PSP document.
    pub storage: Option<Storage>,
    /// Whether the body is empty or `[]`, and so a PSP document without fields.
    pub is_empty: bool,
}

impl Imported {
    /// The warning for a body that [is empty](Self::is_empty), by whether its write has created the session.
    #[must_use]
    pub const fn empty_warning(has_created: bool) -> &'static str {
        if has_created {
            "the body is empty or `[]`, so the session was created with nothing in it"
        } else {
            "the body is empty or `[]`, so nothing was changed; to remove all cookies and storage, send `[]` with \
             `?format=playwright`"
        }
    }
}

/// Which kinds of storage a login has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "the kinds are independent")]
pub struct Storage {
    /// Cookies.
    pub has_cookies: bool,
    /// Origins, with their localStorage.
    pub has_origins: bool,
    /// IndexedDB.
    pub has_databases: bool,
}

impl Storage {
    /// The storage of a stored document.
    #[must_use]
    pub fn of(sections: &Sections) -> Self {
        Self::with(|field| sections.text(field))
    }

    fn with<'a>(text: impl Fn(Field) -> Option<&'a [u8]>) -> Self {
        let has = |field| text(field).is_some_and(|list| list != b"[]");
        Self {
            has_cookies: has(Field::Cookies),
            has_origins: has(Field::Origins),
            has_databases: has(Field::IndexedDb),
        }
    }
}

const FORMS: &str = "send a session as a JSON object, a storage state of Playwright, a JSON list of cookies, or a \
     cookies.txt";
/// Members that repeat others, or that number a cookie within one browser.
const BOOKKEEPING: [&str; 4] = ["size", "session", "storeId", "id"];

/// Converts a body in the given form, or in the detected one.
///
/// # Errors
/// When the body is in no form or not in the given one, a value cannot be understood, or the result is too large.
pub fn import(body: &Bytes, form: Option<Form>) -> Result<Imported, DocumentError> {
    let text = to_utf8(body)?;
    let mut warnings = Warnings::default();
    let login = match (form, text.trim_ascii_start().first()) {
        (Some(Form::Psp), _) | (None, None) => None,
        (Some(_), None) => return Err(refused(format!("the body is empty; {FORMS}"))),
        (Some(Form::Netscape), _) => Some(from_netscape(utf8(&text)?, &mut warnings)?),
        (_, Some(b'[')) => {
            let list = checked(&text)?;
            let is_empty_session = form.is_none() && list == b"[]"[..];
            (!is_empty_session)
                .then(|| from_list(&list, form, &mut warnings))
                .transpose()?
        }
        (None, Some(b'{')) => from_object(&checked(&text)?, &mut warnings)?,
        (Some(Form::Playwright), Some(b'{')) => {
            Some(from_state(members(&checked(&text)?)?, &mut warnings)?)
        }
        (Some(_), Some(b'{')) => Some(from_wrapped(&checked(&text)?, form, &mut warnings)?),
        (None, Some(_)) if netscape::is_cookie_file(&String::from_utf8_lossy(&text)) => {
            Some(from_netscape(utf8(&text)?, &mut warnings)?)
        }
        (_, Some(_)) => {
            return Err(refused(format!(
                "the body is {}; {FORMS}",
                found(&text, form)
            )));
        }
    };
    let storage = login.as_deref().map(members).transpose()?;
    let storage = storage.map(|login| Storage::with(|part| field(&login, part.name())));
    let tokens = || text.iter().filter(|byte| !byte.is_ascii_whitespace());
    let is_empty = login.is_none() && (tokens().next().is_none() || tokens().eq(b"[]"));
    let body = login.map_or(text, Bytes::from);
    within_limit(&body)?;
    let warnings = warnings.finish();
    Ok(Imported {
        body,
        warnings,
        storage,
        is_empty,
    })
}

/// What a body that is no JSON object or list seems to be.
fn found(body: &[u8], form: Option<Form>) -> &'static str {
    match body.trim_ascii_start() {
        [0x1F, 0x8B, ..] => "compressed with gzip, but has no `Content-Encoding: gzip`",
        [b'P', b'K', 3, 4, ..] => "a ZIP archive or a spreadsheet's own file",
        [b'<', ..] => "XML or HTML",
        text if text.starts_with(b"SQLite format") => "an SQLite database",
        text if text.contains(&0) => "binary data",
        _ if checked(&Bytes::copy_from_slice(body)).is_ok() => {
            "a single JSON value, no object or list"
        }
        _ if form.is_some() => "text, but `format` names a form in JSON",
        _ => "text that is neither JSON nor a cookies.txt",
    }
}

fn utf8(text: &[u8]) -> Result<&str, DocumentError> {
    std::str::from_utf8(text).map_err(|error| DocumentError::InvalidUtf8 {
        offset: error.valid_up_to(),
    })
}

/// The checked JSON, without whitespace between tokens.
fn checked(text: &Bytes) -> Result<Bytes, DocumentError> {
    let mut reader = Reader::new(text)?;
    let raw = reader.capture()?;
    reader.end()?;
    Ok(part(text, raw).text)
}

fn within_limit(text: &[u8]) -> Result<(), DocumentError> {
    let limit = MAX_DOCUMENT_BYTES;
    if text.len() > limit {
        Err(DocumentError::TooLarge { limit })
    } else {
        Ok(())
    }
}

/// Passes the position and the text of each element of a list to `each`.
pub(super) fn for_each<'a>(
    list: &'a [u8],
    name: &'static str,
    mut each: impl FnMut(usize, &'a [u8]) -> Result<(), DocumentError>,
) -> Result<(), DocumentError> {
    let mut reader = Reader::for_checked_text(list, name);
    reader.enter_array()?;
    let mut position = 0;
    while reader.next_item()? {
        each(position, reader.capture()?.text)?;
        position = position.saturating_add(1);
    }
    Ok(())
}

/// The login in the answer of a write or in a storage state. `None` for a PSP document.
fn from_object(object: &[u8], warnings: &mut Warnings) -> Result<Option<Vec<u8>>, DocumentError> {
    let object = members(object)?;
    match kind_of(&object)? {
        ObjectKind::Answer(session) => from_answer(&object, session, warnings).map(Some),
        ObjectKind::State => from_state(object, warnings).map(Some),
        ObjectKind::Mixed => {
            warnings.add(
                "the body mixes a session with a storage state; without `format=playwright` it is stored as a \
                 session, and Playwright does not get the `indexedDB` and `opfs` inside",
                "origins",
            );
            Ok(None)
        }
        ObjectKind::Document => Ok(None),
    }
}

fn from_answer(
    answer: &Members<'_>,
    session: &[u8],
    warnings: &mut Warnings,
) -> Result<Vec<u8>, DocumentError> {
    for (key, _) in answer {
        if !key.is("session") && !ANSWER_FIELDS.iter().any(|name| key.is(name)) {
            warnings.add("fields beside `session` are not kept", &key.lossy());
        }
    }
    let mut session = members(session)?;
    if !session.iter().any(|(key, _)| is_of_document(*key)) {
        return Err(refused(format!(
            "the body's field `session` has no field of a session; {FORMS}"
        )));
    }
    session.retain(|(key, value)| !is_of_document(*key) || *value != b"null");
    Ok(whole_login(session))
}

/// A document with an empty value for each part of a login that it lacks.
fn whole_login(mut document: Members<'_>) -> Vec<u8> {
    for (name, empty) in [
        ("cookies", b"[]"),
        ("origins", b"[]"),
        ("indexedDB", b"[]"),
        ("playwright", b"{}"),
    ] {
        if field(&document, name).is_none() {
            document.push((Text::new(name.as_bytes(), false), empty));
        }
    }
    let mut body = Vec::new();
    push_members(&document, &mut body);
    body
}

/// Converts a storage state. A cookie with Playwright's types keeps its bytes.
fn from_state(state: Members<'_>, warnings: &mut Warnings) -> Result<Vec<u8>, DocumentError> {
    let mut list = vec![b'['];
    let mut state: Members<'_> = state;
    for (key, _) in &state {
        if !["cookies", "origins", "credentials"]
            .iter()
            .any(|name| key.is(name))
        {
            warnings.add("kept, but no field of a storage state", &key.lossy());
        }
    }
    if let Some((_, cookies)) = state
        .iter_mut()
        .find(|(key, list)| key.is("cookies") && list.starts_with(b"["))
    {
        for_each(cookies, "cookies", |position, text| {
            let sent = members(text)?;
            let mut cookie = Cookie::read(&sent).map_err(|bad| bad.at(position))?;
            review(&cookie, warnings);
            if !text.starts_with(b"{") || has_usual_spelling(text, &sent) {
                push_item(text, &mut list);
            } else {
                drop_mistyped(&mut cookie, warnings);
                let mut fields = cookie.fields();
                fields.add_playwright_partition(cookie.partition.as_ref());
                fields.push(&cookie.rest, &mut list);
            }
            within_limit(&list)
        })?;
        list.push(b']');
        *cookies = &list;
    }
    let mut text = Vec::new();
    push_members(&state, &mut text);
    from_playwright(&text.into())
}

fn has_usual_spelling(text: &[u8], cookie: &Members<'_>) -> bool {
    let is_unusual = |(key, value): &(Text<'_>, &[u8])| {
        let is_end = key.is("expires") || key.is("expiry") || key.is("expirationDate");
        let is_odd_end =
            is_end && (value.starts_with(b"\"") || expiry::of_microseconds(value).is_some());
        let mut names = COOKIE.iter().map(|(name, _)| *name);
        is_odd_end
            || (!names.clone().any(|name| key.is(name)) && names.any(|name| is_named(*key, name)))
    };
    let has_types = ValueType::Fields(COOKIE)
        .check(&mut Reader::for_checked_text(text, ""))
        .is_ok();
    has_types && !cookie.iter().any(is_unusual)
}

/// Converts `{"cookies": [...]}`.
fn from_wrapped(
    object: &[u8],
    form: Option<Form>,
    warnings: &mut Warnings,
) -> Result<Vec<u8>, DocumentError> {
    let object = members(object)?;
    let Some(list) = field(&object, "cookies") else {
        return Err(refused(
            "the body is an object without `cookies`; send a list of cookies, or leave out `format`",
        ));
    };
    for (key, _) in object.iter().filter(|(key, _)| !key.is("cookies")) {
        warnings.add(
            "this format has only cookies, so other fields are not kept",
            &key.lossy(),
        );
    }
    from_list(list, form, warnings)
}

fn from_list(
    cookies: &[u8],
    form: Option<Form>,
    warnings: &mut Warnings,
) -> Result<Vec<u8>, DocumentError> {
    let mut list = vec![b'['];
    for_each(cookies, "cookies", |position, text| {
        let mut cookie = Cookie::read(&members(text)?).map_err(|bad| bad.at(position))?;
        if cookie.name.is_none() || (cookie.value.is_none() && cookie.domain.is_empty()) {
            return Err(refused(format!(
                "the body is a list, but its element {position} (from 0) is no cookie: a cookie is an object with a \
                 name, a value and a domain"
            )));
        }
        if let Some(partition) = cookie
            .partition
            .as_mut()
            .filter(|_| form == Some(Form::Puppeteer))
        {
            // To Puppeteer, a partition that has only a site has no cross-site ancestor.
            partition.has_cross_site_ancestor &=
                memchr::memmem::find(text, b"CrossSiteAncestor").is_some();
        }
        push_cookie(cookie, &mut list, warnings)
    })?;
    Ok(cookie_login(list, form))
}

fn from_netscape(text: &str, warnings: &mut Warnings) -> Result<Vec<u8>, DocumentError> {
    let mut list = vec![b'['];
    netscape::read(text, warnings, |cookie, warnings| {
        push_cookie(cookie, &mut list, warnings)
    })?;
    Ok(cookie_login(list, None))
}

/// Appends a cookie in the protocol's form.
fn push_cookie(
    mut cookie: Cookie<'_>,
    list: &mut Vec<u8>,
    warnings: &mut Warnings,
) -> Result<(), DocumentError> {
    if let Some(meant) = cookie.end().and_then(expiry::mistaken_date) {
        return Err(refused(format!(
            "the expiry of a cookie looks like {meant}: write {}",
            expiry::EXPECTED
        )));
    }
    cookie
        .rest
        .retain(|(key, _)| !BOOKKEEPING.iter().any(|name| is_named(*key, name)));
    drop_mistyped(&mut cookie, warnings);
    for (key, _) in &cookie.rest {
        if !COOKIE.iter().any(|(name, _)| key.is(name)) {
            warnings.add("kept, but no field of a cookie", &key.lossy());
        }
    }
    review(&cookie, warnings);
    let mut fields = cookie.fields();
    fields.add_partition(cookie.partition.as_ref(), "topLevelSite");
    fields.push(&cookie.rest, list);
    within_limit(list)
}

/// Removes optional fields, such as `sourcePort`, whose type a document refuses.
fn drop_mistyped(cookie: &mut Cookie<'_>, warnings: &mut Warnings) {
    cookie.rest.retain(|(key, value)| {
        let mut reader = Reader::for_checked_text(value, "");
        let fits =
            reader.kind() == Ok(Kind::Null) || check_field(&mut reader, COOKIE, *key).is_ok();
        if !fits {
            warnings.add(
                "optional fields of cookies with a wrong type are not kept",
                &key.lossy(),
            );
        }
        fits
    });
}

/// Warns of what an export will do to a cookie, and of a likely mistake.
fn review(cookie: &Cookie<'_>, warnings: &mut Warnings) {
    if accepted(cookie.clone(), warnings).is_some() && cookie.value.is_none() {
        warnings.add(
            "cookies without a value are given out with an empty one",
            cookie.name(),
        );
    }
    cookie.review_end(warnings);
}

/// The document for a list of cookies that lacks its closing bracket.
fn cookie_login(mut list: Vec<u8>, form: Option<Form>) -> Vec<u8> {
    list.push(b']');
    let source: &[u8] = match form {
        Some(Form::Playwright) => br#"{"type":"playwright","captureMethod":"api"}"#,
        Some(Form::Puppeteer) => br#"{"type":"puppeteer","captureMethod":"cdp"}"#,
        Some(Form::Cdp) => br#"{"type":"chrome","captureMethod":"cdp"}"#,
        Some(Form::Psp | Form::Selenium | Form::Netscape) | None => {
            br#"{"type":"api","captureMethod":"manual"}"#
        }
    };
    whole_login(vec![
        (Text::new(b"source", false), source),
        (Text::new(b"cookies", false), &list),
    ])
}
