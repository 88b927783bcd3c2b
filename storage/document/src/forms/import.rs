//! Finds the form of a body, and converts it to the body of a document.
//!
//! The first character tells a JSON list, a JSON object and a text apart. [`kind_of`] knows the objects. A PSP document
//! is only converted to UTF-8; the store checks its types.

use bytes::Bytes;

use super::super::compact::part;
use super::super::error::DocumentError;
use super::super::field::{COOKIE, ValueType};
use super::super::members::members;
use super::super::playwright::{
    Members, field, from_playwright, is_of_state, push_members, usual, usual_cookies,
};
use super::super::size_limit::check_import_size;
use super::super::text::Text;
use super::super::tokenizer::Reader;
use super::address::Address;
use super::cookie::{is_named, push_item};
use super::imported::{Imported, Storage};
use super::kind::{ObjectKind, Tool, is_of_document, kind_of, tool_of};
use super::list::{
    CookieList, Requirement, all_encrypted, check_document, drop_mistyped, none_usable, review,
};
use super::sniff::ANSWER_FIELDS;
use super::unicode::to_utf8;
use super::warnings::Warnings;
use super::{har, header, jar, netscape, refused, steel, stores, table};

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
    /// The value of a `Cookie` header.
    CookieHeader,
}

const FORMS: &str = "send a session as a JSON object, a storage state of Playwright, a JSON list of cookies, a \
     cookies.txt, a HAR, a cookie jar, rows of the developer tools, or a `Cookie` header as in `a=1; b=2`";

/// Converts a body in the given form, or in the detected one.
///
/// # Errors
/// When the body is in no form or not in the given one, a value cannot be understood, none of its cookies can be used,
/// or the result is too large.
pub fn import(body: &Bytes, form: Option<Form>) -> Result<Imported, DocumentError> {
    import_for(body, form, None)
}

/// Like [`import`]. The cookies of a `Cookie` header, and those without a domain in a list, are for the host of `url`.
///
/// # Errors
/// As [`import`].
pub fn import_for(
    body: &Bytes,
    form: Option<Form>,
    url: Option<&Address>,
) -> Result<Imported, DocumentError> {
    let text = to_utf8(body)?;
    let mut warnings = Warnings::default();
    let list = &mut CookieList::new(form, url);
    let mut origins = None;
    let login = match (form, text.trim_ascii_start().first()) {
        (Some(Form::Psp), Some(b'{')) => {
            check_document(&checked(&text)?, Requirement::Name)?;
            None
        }
        (Some(Form::Psp), _) | (None, None) => None,
        (Some(_), None) => return Err(refused(format!("the body is empty; {FORMS}"))),
        (Some(Form::Netscape), _) => {
            from_netscape(utf8(&text)?, list, &mut warnings)?;
            Some(cookie_login(list, form, b"[]")?)
        }
        (Some(Form::CookieHeader), _) => {
            header::read(utf8(&text)?, list, &mut warnings)?;
            Some(cookie_login(list, form, b"[]")?)
        }
        (_, Some(b'[')) if !begins_with_address(&text) => {
            let cookies = checked_list(&text)?;
            list.push_all(&cookies, &mut warnings)?;
            let is_empty_session = form.is_none() && cookies == b"[]"[..];
            (!is_empty_session)
                .then(|| cookie_login(list, form, b"[]"))
                .transpose()?
        }
        (None, Some(b'{')) => from_object(&checked(&text)?, list, &mut warnings)?,
        (Some(form), Some(b'{')) => {
            let mut object = checked(&text)?;
            if form == Form::Playwright
                && url.is_none()
                && let Some((body, storage)) = usual::import_state(&object)
            {
                return Imported::of_login(body, storage);
            }
            if form == Form::Playwright
                && let Some((rest, converted)) = usual::split_state(&object)
                && tool_of(&members(&rest)?)?.is_none()
            {
                (object, origins) = (rest.into(), Some(converted));
            }
            Some(from_named(&object, form, list, &mut warnings)?)
        }
        (None, Some(_)) => Some(from_text(&text, list, &mut warnings)?),
        (Some(_), Some(_)) => return Err(unknown_form(&text, form)),
    };
    list.review_url(&mut warnings);
    let storage = login.as_deref().map(members).transpose()?;
    let mut storage = storage.map(|login| Storage::with(|part| field(&login, part.name())));
    let tokens = || text.iter().filter(|byte| !byte.is_ascii_whitespace());
    let is_empty = login.is_none() && (tokens().next().is_none() || tokens().eq(b"[]"));
    let mut body = login.map_or(text, Bytes::from);
    if let (Some(origins), Some(storage)) = (origins, &mut storage) {
        (body, storage.has_origins) = (usual::with_origins(&body, &origins)?.into(), true);
    }
    check_import_size(body.len())?;
    let warnings = warnings.finish();
    Ok(Imported {
        body,
        warnings,
        storage,
        is_empty,
    })
}

/// What [`import`] gives for a state as Playwright writes it, in little more time than a copy takes. `None` for other bodies.
#[must_use]
pub fn import_usual_state(body: &Bytes) -> Option<Imported> {
    let (body, storage) = usual::import_state(&checked(body).ok()?)?;
    Imported::of_login(body, storage).ok()
}

/// Checks a PSP document that replaces a browser's login. It may be a storage state, which looks the same.
///
/// # Errors
/// When it has cookies, but none that a browser accepts. Invalid JSON is left to the store.
pub fn check_login(document: &Bytes) -> Result<(), DocumentError> {
    let Ok(document) = checked(&to_utf8(document)?) else {
        return Ok(());
    };
    check_document(&document, Requirement::Browser)
}

/// Whether a text begins with an IPv6 address in brackets, as a `cookies.txt` without its header may.
fn begins_with_address(text: &[u8]) -> bool {
    let mut parts = text.trim_ascii_start().split(|byte| *byte == b']');
    let host = parts.next().and_then(|it| std::str::from_utf8(it).ok());
    host.and_then(|host| host.strip_prefix('['))
        .is_some_and(|address| address.parse::<std::net::Ipv6Addr>().is_ok())
}

/// The login in a body that is no JSON object or list.
fn from_text(
    body: &[u8],
    list: &mut CookieList<'_>,
    warnings: &mut Warnings,
) -> Result<Vec<u8>, DocumentError> {
    let text = String::from_utf8_lossy(body);
    if table::is_table(&text) {
        table::read(utf8(body)?, list, warnings)?;
    } else if text.starts_with(header::LWP_HEADER) {
        header::read_lwp(utf8(body)?, list, warnings)?;
    } else if netscape::is_cookie_file(&text) {
        from_netscape(utf8(body)?, list, warnings)?;
    } else if header::is_cookie_header(&text) || header::is_assignment(&text) {
        header::read(utf8(body)?, list, warnings)?;
    } else {
        return Err(unknown_form(body, None));
    }
    cookie_login(list, None, b"[]")
}

fn unknown_form(body: &[u8], form: Option<Form>) -> DocumentError {
    refused(format!("the body is {}; {FORMS}", found(body, form)))
}

/// What a body that is no JSON object or list seems to be.
fn found(body: &[u8], form: Option<Form>) -> &'static str {
    match body.trim_ascii_start() {
        [0x1F, 0x8B, ..] => "compressed with gzip, but has no `Content-Encoding: gzip`",
        [b'P', b'K', 3, 4, ..] => "a ZIP archive or a spreadsheet's own file",
        [b'<', ..] => "XML or HTML",
        text if text.starts_with(b"SQLite format") => {
            "an SQLite database, whose rows can be sent as `sqlite3 -json` prints them"
        }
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

/// Like [`checked`], for a list of cookies. `sqlite3 -json` prints Chrome's encrypted values as raw bytes.
fn checked_list(text: &Bytes) -> Result<Bytes, DocumentError> {
    checked(text).map_err(|error| {
        let is_encrypted = matches!(error, DocumentError::InvalidUtf8 { .. })
            && memchr::memmem::find(text, b"\"encrypted_value\"").is_some();
        if is_encrypted { all_encrypted() } else { error }
    })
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

/// The login in an object of any form. `None` for a PSP document.
fn from_object(
    text: &[u8],
    list: &mut CookieList<'_>,
    warnings: &mut Warnings,
) -> Result<Option<Vec<u8>>, DocumentError> {
    let object = members(text)?;
    match kind_of(&object)? {
        ObjectKind::Answer(session) => from_answer(&object, session, warnings).map(Some),
        ObjectKind::State => from_state(object, warnings).map(Some),
        ObjectKind::Tool(tool) => from_tool(&object, tool, list, warnings).map(Some),
        ObjectKind::Mixed => {
            warnings.add(
                "the body mixes a session with a storage state; without `format=playwright` it is stored as a \
                 session, and Playwright does not get the `indexedDB` and `opfs` inside",
                "origins",
            );
            check_document(text, Requirement::Domain).map(|()| None)
        }
        ObjectKind::Cookie => Err(refused(
            "the body is one cookie, not a login; send all cookies of the login as a list: `[{...}]`",
        )),
        ObjectKind::Document => check_document(text, Requirement::Domain).map(|()| None),
    }
}

/// The login in an object whose form the client has named. A tool's own form goes first, because clients name
/// Playwright's by default.
fn from_named(
    text: &[u8],
    form: Form,
    list: &mut CookieList<'_>,
    warnings: &mut Warnings,
) -> Result<Vec<u8>, DocumentError> {
    let object = members(text)?;
    if let Some(tool) = tool_of(&object)? {
        return from_tool(&object, tool, list, warnings);
    }
    if form == Form::Playwright {
        return from_state(object, warnings);
    }
    let Some(cookies) = field(&object, "cookies") else {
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
    list.push_all(cookies, warnings)?;
    cookie_login(list, Some(form), b"[]")
}

fn from_tool(
    object: &Members<'_>,
    tool: Tool<'_>,
    list: &mut CookieList<'_>,
    warnings: &mut Warnings,
) -> Result<Vec<u8>, DocumentError> {
    match tool {
        Tool::Jar => jar::read(object, list, warnings)?,
        Tool::Pool(sessions) => jar::read_pool(sessions, list, warnings)?,
        Tool::Index => jar::read_index(object, list, warnings)?,
        Tool::Har(entries) => har::read(entries, list, warnings)?,
        Tool::Steel => {
            let cookies = field(object, "cookies").filter(|cookies| *cookies != b"null");
            list.push_all(cookies.unwrap_or(b"[]"), warnings)?;
            return cookie_login(list, Some(Form::Cdp), &steel::origins(object, warnings)?);
        }
    }
    cookie_login(list, None, b"[]")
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
    check_document(session, Requirement::Name)?;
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
        if !is_of_state(*key) && !key.is("browserContext") {
            warnings.add("kept, but no field of a storage state", &key.lossy());
        }
    }
    if let Some((_, cookies)) = state
        .iter_mut()
        .find(|(key, list)| key.is("cookies") && list.starts_with(b"["))
    {
        let mut has_usable = *cookies == b"[]";
        for_each(cookies, "cookies", |position, text| {
            if usual_cookies::is_usual(text) {
                has_usable = true;
                push_item(text, &mut list);
                return check_import_size(list.len());
            }
            let sent = members(text)?;
            let mut cookie = stores::read(&sent, warnings).map_err(|bad| bad.at(position))?;
            // An element that is no object gets the error for its type below.
            has_usable |= review(&cookie, warnings) || !text.starts_with(b"{");
            if !text.starts_with(b"{") || has_usual_spelling(text, &sent) {
                push_item(text, &mut list);
            } else {
                drop_mistyped(&mut cookie, warnings);
                let mut fields = cookie.fields();
                fields.add_playwright_partition(cookie.partition.as_ref());
                fields.push(&cookie.rest, &mut list);
            }
            check_import_size(list.len())
        })?;
        if !has_usable {
            return Err(none_usable());
        }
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
        let is_odd_end = is_end && value.starts_with(b"\"");
        let mut names = COOKIE.iter().map(|(name, _)| *name);
        is_odd_end
            || (!names.clone().any(|name| key.is(name)) && names.any(|name| is_named(*key, name)))
    };
    let has_types = ValueType::Fields(COOKIE)
        .check(&mut Reader::for_checked_text(text, ""))
        .is_ok();
    has_types && !cookie.iter().any(is_unusual) && !stores::is_of_store(cookie)
}

fn from_netscape(
    text: &str,
    list: &mut CookieList<'_>,
    warnings: &mut Warnings,
) -> Result<(), DocumentError> {
    netscape::read(text, warnings, |cookie, warnings| {
        list.push(cookie, warnings)
    })
}

/// The document with these cookies and this JSON list of origins.
fn cookie_login(
    list: &mut CookieList<'_>,
    form: Option<Form>,
    origins: &[u8],
) -> Result<Vec<u8>, DocumentError> {
    let cookies = list.finish()?;
    let source: &[u8] = match form {
        Some(Form::Playwright) => br#"{"type":"playwright","captureMethod":"api"}"#,
        Some(Form::Puppeteer) => br#"{"type":"puppeteer","captureMethod":"cdp"}"#,
        Some(Form::Cdp) => br#"{"type":"chrome","captureMethod":"cdp"}"#,
        Some(Form::Psp | Form::Selenium | Form::Netscape | Form::CookieHeader) | None => {
            br#"{"type":"api","captureMethod":"manual"}"#
        }
    };
    Ok(whole_login(vec![
        (Text::new(b"source", false), source),
        (Text::new(b"cookies", false), cookies),
        (Text::new(b"origins", false), origins),
    ]))
}
