//! The routes that read one session: its document, and its statistics.

use std::sync::Arc;

use axum::response::Response;
use http::StatusCode;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use interface::{NamedRead, ReadReply, ReadRequest, StoredSession, UseKind};
use model::id::SessionId;
use model::tagged::Added;
use tokio::time::timeout_at;

use super::forms::{View, sized};
use crate::address::{Address, by_name};
use crate::answers;
use crate::call::{CONSISTENCY, Call};
use crate::error::{ApiError, Code};
use crate::etag::{self, Condition, Tag};
use crate::respond::{Answer, append_warning, compress, empty, insert_name};
use crate::response_cache::{Rendered, ResponseKey};

const STALENESS: HeaderName = HeaderName::from_static("psp-staleness-ms");
const LACKS_ANSWER: &str = "the saved state lacks the newest answer to a refresh request, so its refresh token is \
    spent; load it again after the next save, or apply the answers of GET /refresh";

pub(super) async fn read(call: Call) -> Result<Response, ApiError> {
    let view = View::of(&call)?;
    read_as(&call, view).await
}

pub(super) async fn read_as(call: &Call, view: View) -> Result<Response, ApiError> {
    let address = call.address()?;
    let format = view.format();
    let none_match = call.if_none_match()?.filter(|_| format.is_some());
    let is_any = none_match == Some(Condition::Any);
    let mut known = match none_match {
        Some(Condition::Tags(tags)) => tags,
        Some(Condition::Any) | None => Vec::new(),
    };
    known.retain(|tag| Some(tag.format) == format);
    let tag_of = |version, session| Tag {
        version,
        format: format.unwrap_or_default(),
        coding: call.coding(),
        weak: false,
        session,
    };
    let key = response_key(call, &view, &address).filter(|_| !is_any);
    let cached = key.as_ref().and_then(|key| call.app.responses.get(key));
    let cached = cached.filter(|it| call.app.clock.now() <= it.horizon);
    // The store confirms a cached response just as it confirms the client's copy.
    let of_client = known.len();
    known.extend(cached.iter().map(|it| tag_of(it.version, Some(it.session))));
    let mut found = fetch_unless_known(call, address, &known, key.is_some()).await?;
    let (session, version) = (call.session()?, found.version());
    if let Some(wanted) = call.if_match()?
        && !wanted.contains(&version)
    {
        return Err(interface::Refused::VersionMismatch { current: version }.into());
    }
    if found.lacks_answer {
        append_warning(&mut found.headers, LACKS_ANSWER);
    }
    let mut known = known.into_iter().take(of_client);
    let known = known.find(|tag| tag.version == version && call.is_own(tag));
    if let Some(tag) = known.or_else(|| is_any.then(|| tag_of(version, call.resolved()))) {
        call.note_use(session, UseKind::Read);
        return Ok(not_modified(tag, found.headers));
    }
    let rendered = if let Ok(stored) = found.stored {
        Box::pin(render(call, &view, *stored, key)).await?
    } else {
        let cached = cached.filter(|it| it.session == session && it.version == version);
        let cached = cached.ok_or(Code::Internal)?;
        if let (None, Some(name)) = (call.name(), &cached.name) {
            insert_name(&mut found.headers, name);
        }
        call.app.responses.hits.increment(1);
        cached
    };
    let answer = view.answer_with(call, &rendered, found.headers);
    call.note_use(session, UseKind::Read);
    answer.send_from(call, rendered.coding).await
}

/// `None` for a form that depends on more than the version.
fn response_key(call: &Call, view: &View, address: &Address) -> Option<ResponseKey> {
    let View::Tagged(format) = view else {
        return None;
    };
    Some(ResponseKey {
        tenant: call.caller.tenant,
        address: address.clone(),
        format: *format,
        coding: call.coding(),
    })
}

/// Converts a session. With a key, also compresses and caches it.
async fn render(
    call: &Call,
    view: &View,
    stored: StoredSession,
    key: Option<ResponseKey>,
) -> Result<Arc<Rendered>, ApiError> {
    let mut rendered = view.render(call, stored).await?;
    let Some(key) = key else {
        return Ok(Arc::new(rendered));
    };
    (rendered.body, rendered.coding) = compress(call, rendered.body).await?;
    Ok(call.app.responses.insert(key, rendered))
}

fn not_modified(tag: Tag, mut headers: HeaderMap) -> Response {
    headers.insert(header::ETAG, Tag { weak: false, ..tag }.value());
    headers.append(header::VARY, HeaderValue::from_static("Accept-Encoding"));
    let mut response = empty(StatusCode::NOT_MODIFIED);
    *response.headers_mut() = headers;
    response
}

pub(super) async fn stats(call: Call) -> Result<Response, ApiError> {
    let found = fetch(&call, call.address()?).await?;
    let Ok(stored) = found.stored else {
        return Err(Code::Internal.into());
    };
    let now = call.app.clock.now();
    let size = stored.sections.len();
    let compute = move || document::stats(&answers::served(&stored), now);
    let text = sized(size, compute).await??;
    let answer = Answer::json(StatusCode::OK, vec![text.into()]);
    Answer {
        headers: found.headers,
        ..answer
    }
    .send(&call)
    .await
}

/// The result of a read: the session, or only its version if that one is known.
pub(super) struct Found {
    pub(super) stored: Result<Box<StoredSession>, model::id::Version>,
    headers: HeaderMap,
    lacks_answer: bool,
}

impl Found {
    const fn version(&self) -> model::id::Version {
        match &self.stored {
            Ok(stored) => stored.version,
            Err(version) => *version,
        }
    }
}

/// Reads a session.
pub(super) async fn fetch(call: &Call, address: Address) -> Result<Found, ApiError> {
    fetch_unless_known(call, address, &[], false).await
}

/// Reads a session, unless its present version is `known`.
async fn fetch_unless_known(
    call: &Call,
    address: Address,
    known: &[Tag],
    is_cached_load: bool,
) -> Result<Found, ApiError> {
    let seen = call.seen_versions()?;
    let deadline = call.deadline(0);
    let own = known.iter().filter(|tag| call.is_own(tag));
    let mut request = ReadRequest {
        consistency: call.consistency()?,
        is_cached_load: Added(is_cached_load),
        known_versions: own.map(|tag| tag.version).collect(),
        scope: call.caller.access.scope.clone(),
        ..ReadRequest::new(call.caller.tenant, SessionId::FIRST, deadline.time)
    };
    let (session, reply) = match address {
        Address::Id(session) => {
            (request.session, request.at_least) = (session, seen.version(session));
            let reply =
                timeout_at(deadline.at, call.app.sessions.read(request, call.permit())).await;
            (session, reply.map_err(|_late| timeout_error())??)
        }
        Address::Name(name) => {
            let read = by_name(&*call.app.sessions)?.read_named(
                NamedRead {
                    name,
                    request,
                    seen: seen.all().to_vec(),
                    known: etag::versions_by_session(known),
                    only: call.caller.access.session,
                },
                call.permit(),
            );
            let found = timeout_at(deadline.at, read).await;
            let (session, reply) = found.map_err(|_late| timeout_error())??;
            call.set_resolved(session);
            (session, reply)
        }
    };
    let (lacks_answer, stored, staleness) = match reply {
        ReadReply::Found { stored, staleness } => (stored.lacks_answer, Ok(stored), staleness),
        ReadReply::Unchanged {
            version,
            lacks_answer,
            staleness,
        } => (lacks_answer, Err(version), staleness),
    };
    let mut found = Found {
        stored,
        lacks_answer,
        // The capacity includes the headers that `Answer::send` and the server add later.
        headers: HeaderMap::with_capacity(12),
    };
    if let Some(seen) = seen.version(session)
        && found.version() < seen
    {
        // A linearizable read is never older than what a client has seen, unless that version was lost with a region.
        return Err(ApiError::from(Code::BranchLost).with_version(seen));
    }
    let token = call.consistency_token(&seen, session, found.version());
    found.headers.insert(CONSISTENCY, token);
    let stored = found.stored.as_ref().ok();
    let own_name = stored.and_then(|stored| stored.sections.summary().unique_name.as_ref());
    if let Some(name) = call.name().or(own_name) {
        insert_name(&mut found.headers, name);
    }
    if let Some(staleness) = staleness {
        let millis = HeaderValue::from_str(&staleness.as_millis().to_string());
        found
            .headers
            .insert(STALENESS, millis.expect("digits are a header value"));
    }
    Ok(found)
}

pub(super) fn timeout_error() -> ApiError {
    ApiError::retry(Code::Unavailable, std::time::Duration::from_secs(1))
}
