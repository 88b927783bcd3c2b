//! The short path of a load: sends a cached response once the replica on this node has confirmed its version.
//!
//! The request is authenticated, admitted and counted like any other. A condition, a token, a restricted key, a warning or
//! an unusual query leaves it to `reads`, which gives the same response.

use axum::body::Body;
use axum::response::Response;
use document::forms::Output;
use document::playwright::Encoding;
use http::header::{self, HeaderMap, HeaderValue};
use http::request::Parts;
use interface::UseKind;
use model::id::SessionKey;

use crate::address::Address;
use crate::app::App;
use crate::auth::{Identity, Permission};
use crate::body::AnswerBody;
use crate::call::{CONSISTENCY, is_from_console};
use crate::etag::{Format, Tag};
use crate::limits::Reservation;
use crate::negotiate;
use crate::respond::insert_name;
use crate::response_cache::{Rendered, ResponseKey};
use crate::token::SeenVersions;

/// Answers an admitted `GET` of the session that the path calls `session`, if it can. Otherwise it has no effect.
pub(crate) async fn answer(
    app: &App,
    caller: &Identity,
    parts: &Parts,
    session: &str,
) -> Option<Response> {
    if !is_plain(caller, &parts.headers) {
        return None;
    }
    let key = ResponseKey {
        tenant: caller.tenant,
        format: format_of(parts.uri.query())?,
        address: Address::parse(session).ok()?,
        coding: negotiate::accepted(&parts.headers),
    };
    let cached = app.responses.get(&key)?;
    let name = match &key.address {
        Address::Name(name) => Some(name),
        Address::Id(_) => None,
    };
    let session = SessionKey::new(caller.tenant, cached.session);
    if !cached.is_plain(app.clock.now())
        || !app.sessions.is_current(session, name, cached.version).await
    {
        return None;
    }
    let mut hold = Reservation::default();
    let share = app.admission.for_tenant(caller.tenant);
    share.grow(&mut hold, cached.body.len()).ok()?;
    app.responses.hits.increment(1);
    app.responses.short_loads.increment(1);
    app.note_use(caller, cached.session, UseKind::Read);
    let body = AnswerBody::new(vec![cached.body.clone()], hold);
    let mut response = Response::new(Body::new(body));
    *response.headers_mut() = headers(app, &key, &cached);
    Some(response)
}

/// Whether the caller may read every session of its tenant, and asks for nothing but the newest version.
fn is_plain(caller: &Identity, headers: &HeaderMap) -> bool {
    let conditions = [header::IF_NONE_MATCH, header::IF_MATCH, CONSISTENCY];
    caller.access.scope.is_none()
        && caller.access.session.is_none()
        && caller.permits(Permission::Read).is_ok()
        && !is_from_console(headers)
        && !conditions.iter().any(|name| headers.contains_key(name))
}

/// The format of a load without a query, or with one as the packages spell it for Playwright.
fn format_of(query: Option<&str>) -> Option<Format> {
    let Some(query) = query else {
        return Some(Format::Psp);
    };
    let mut parameters = query.split('&');
    parameters
        .next()
        .filter(|first| *first == "format=playwright")?;
    let mut encoding = None;
    let mut is_whole = false;
    for parameter in parameters {
        match parameter.split_once('=')? {
            ("whole", "true") if !is_whole => is_whole = true,
            ("version", version) if encoding.is_none() && is_number(version) => {
                encoding = Some(Encoding::of_version(version)?);
            }
            _ => return None,
        }
    }
    Some(Format::Tool(if is_whole {
        Output::WholeState(encoding)
    } else {
        Output::Playwright(encoding)
    }))
}

fn is_number(version: &str) -> bool {
    version
        .bytes()
        .all(|byte| byte.is_ascii_digit() || byte == b'.')
}

fn headers(app: &App, key: &ResponseKey, cached: &Rendered) -> HeaderMap {
    // The capacity includes the headers that the server adds later.
    let mut headers = HeaderMap::with_capacity(12);
    let seen = SeenVersions::default().with(cached.session, cached.version);
    headers.insert(CONSISTENCY, app.consistency_token(key.tenant, &seen));
    if let Some(name) = &cached.name {
        insert_name(&mut headers, name);
    }
    if let Some(name) = cached.coding.name() {
        headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static(name));
    }
    let tag = Tag {
        version: cached.version,
        format: key.format,
        coding: cached.coding,
        weak: false,
        session: matches!(key.address, Address::Name(_)).then_some(cached.session),
    };
    headers.insert(header::ETAG, cached.tag.get_or_init(|| tag.value()).clone());
    headers.insert(
        header::CONTENT_TYPE,
        const { HeaderValue::from_static("application/json") },
    );
    headers.insert(
        header::VARY,
        const { HeaderValue::from_static("Accept-Encoding") },
    );
    headers
}
