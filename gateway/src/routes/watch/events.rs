//! Delivers the changes of one session as server-sent events.

use std::future;
use std::sync::Arc;

use api::watch::WatchMessage;
use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures::stream::{self, StreamExt};
use http::header::{self, HeaderName, HeaderValue};
use interface::{NoPermit, ReadReply, ReadRequest, WatchEvent, WatchStream};
use model::id::{SessionId, Version};
use tokio::time::Interval;

use super::health::{self, HealthStream};
use super::{Delivery, WatchPermit, change_message, changes, heartbeat};
use crate::app::App;
use crate::auth::Identity;
use crate::call::Call;
use crate::error::{ApiError, Code};
use crate::headers::{ROTATION, has_preference};
use crate::limits::Reservation;
use crate::streams::KeyInvalidation;
use crate::watch::EventId;

const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
pub(super) const HEARTBEAT: &[u8] = b": still here\n\n";

/// `GET /api/v2/sessions/{id}/events`.
pub(in crate::routes) async fn events(call: Call) -> Result<Response, ApiError> {
    let session = call.session()?;
    let wants_health = health::is_wanted(&call)?;
    let delivery = delivery(&call)?;
    let from = last_version(&call, session).await?;
    let place = WatchPermit::take(&call.app, &call.caller)?;
    let watch = changes(&call.app, &call.caller, session, from).await?;
    let feed = Feed {
        key_end: call.app.streams.open(&call.caller),
        heartbeat: heartbeat(&call.app),
        app: Arc::clone(&call.app),
        is_by_name: call.name().is_some(),
        delivery,
        health: if wants_health {
            health::follow(&call.app, &call.caller, session)
        } else {
            stream::pending().boxed()
        },
        caller: call.caller,
        session,
        changes: Some(watch.changes),
        _place: place,
        _hold: Reservation::default(),
    };
    let hello = stream::once(future::ready(Ok(greeting(feed.id_of(watch.after)))));
    let body = Body::from_stream(hello.chain(stream::unfold(feed, Feed::next)));
    Ok(event_stream(body))
}

fn delivery(call: &Call) -> Result<Delivery, ApiError> {
    // A watch only warns of a broken query.
    match call.query().unwrap_or_default().get("document") {
        Some("false") => Ok(Delivery::VersionOnly),
        None | Some("true") if has_preference(&call.parts.headers, ROTATION) => {
            Ok(Delivery::Rotation)
        }
        None | Some("true") => Ok(Delivery::Document),
        Some(_) => Err(ApiError::new(
            Code::InvalidQuery,
            "`document` must be true or false",
        )),
    }
}

pub(super) fn event_stream(body: Body) -> Response {
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("text/event-stream"),
    );
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    // Tells proxies not to buffer events.
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

/// The event that says why a stream ends.
pub(super) fn ended_event(why: ApiError) -> Bytes {
    let message = api::to_text(&WatchMessage::Ended(why.into_refusal()));
    format!("event: ended\ndata: {message}\n\n").into()
}

/// The version of `session` after which the client wants to continue.
async fn last_version(call: &Call, session: SessionId) -> Result<Option<Version>, ApiError> {
    let parse = |text: &str| {
        EventId::parse(text).map_err(|error| ApiError::new(Code::InvalidRequest, error.to_string()))
    };
    let Some(last) = call.header(&LAST_EVENT_ID)?.filter(|last| !last.is_empty()) else {
        let from = call.query()?.get("from").map(parse).transpose()?;
        return Ok(from.map(|from| from.version_in(session)));
    };
    let last = parse(&last)?;
    let mut version = last.version_in(session);
    if last.session.is_none() && call.name().is_some() {
        // Releases before 0.10.0 sent this id, perhaps for an earlier session of the name. So its version is sent again.
        version.revision = version.revision.saturating_sub(1);
        if !Box::pin(call.wait_for_regions(is_past(call, session, version))).await {
            version = Version::ZERO;
        }
    }
    Ok(Some(version))
}

/// Whether a session is known to have a later version, so that a watch after `version` begins with an event.
async fn is_past(call: &Call, session: SessionId, version: Version) -> bool {
    let request = ReadRequest {
        scope: call.caller.access.scope.clone(),
        ..ReadRequest::new(call.caller.tenant, session, call.app.limits.request_timeout)
    };
    let read = call.app.sessions.read(request, &NoPermit).await;
    matches!(read, Ok(ReadReply::Found { stored, .. }) if stored.version > version)
}

/// The first event: how long a client waits before it reconnects, in milliseconds, and the id from which it then
/// continues if it has received nothing else.
fn greeting(after: EventId) -> Bytes {
    format!("retry: 2000\nid: {after}\n: watching\n\n").into()
}

/// The state of an open event stream.
struct Feed {
    app: Arc<App>,
    caller: Identity,
    key_end: KeyInvalidation,
    session: SessionId,
    is_by_name: bool,
    delivery: Delivery,
    /// `None` after the last event.
    changes: Option<WatchStream>,
    health: HealthStream,
    heartbeat: Interval,
    _place: WatchPermit,
    /// The memory of the last event. When the next one is requested, the last one has been sent.
    _hold: Reservation,
}

impl Feed {
    fn id_of(&self, version: Version) -> EventId {
        let session = self.is_by_name.then_some(self.session);
        EventId { version, session }
    }

    async fn next(mut self) -> Option<(Result<Bytes, ApiErrorText>, Self)> {
        let changes = self.changes.as_mut()?;
        let change = tokio::select! {
            biased;
            () = self.app.draining.cancelled() => return None,
            code = self.key_end.wait() => {
                let why = self.caller.stream_error(&*self.app.tenancy, code);
                return Some(self.final_event(why));
            }
            // The event has no id, so the client keeps that of the last version.
            Some(message) = self.health.next() => {
                let event = format!("event: health\ndata: {message}\n\n");
                return Some((Ok(event.into()), self));
            }
            change = changes.next() => change?,
            _ = self.heartbeat.tick() => return Some((Ok(Bytes::from_static(HEARTBEAT)), self)),
        };
        self._hold = Reservation::default();
        if matches!(change, WatchEvent::Deleted { .. }) {
            self.changes = None;
        }
        match change_message(&self.app, &self.caller, change, self.delivery).await {
            Ok((news, hold)) => {
                let (kind, id) = (news.kind(), self.id_of(news.version()));
                let mut event = format!("event: {kind}\nid: {id}\ndata: ").into_bytes();
                event.extend_from_slice(&news.message(self.session));
                event.extend_from_slice(b"\n\n");
                self._hold = hold;
                Some((Ok(event.into()), self))
            }
            Err(error) if error.code() == Code::DailyLimit => Some(self.final_event(error)),
            Err(error) => Some((Err(ApiErrorText(error.code())), self)),
        }
    }

    /// The last event, with the reason why the stream ends.
    fn final_event(mut self, why: ApiError) -> (Result<Bytes, ApiErrorText>, Self) {
        self.changes = None;
        (Ok(ended_event(why)), self)
    }
}

/// An error that breaks the stream off. The client notices this and resumes.
#[derive(Debug, thiserror::Error)]
#[error("the event stream failed: {}", .0.word())]
struct ApiErrorText(Code);
