//! Delivers the changes of one session as server-sent events.

use std::future;
use std::sync::Arc;

use api::watch::WatchMessage;
use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures::stream::{self, StreamExt};
use http::header::{self, HeaderName, HeaderValue};
use interface::{WatchEvent, WatchStream};
use model::id::{SessionId, Version};
use tokio::time::Interval;

use super::{WatchPermit, change_message, changes, heartbeat};
use crate::app::App;
use crate::auth::Identity;
use crate::call::Call;
use crate::error::{ApiError, Code};
use crate::limits::Reservation;
use crate::streams::KeyInvalidation;
use crate::watch::version;

const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
const HEARTBEAT: &[u8] = b": still here\n\n";

/// `GET /api/v2/sessions/{id}/events`.
pub(in crate::routes) async fn events(call: Call) -> Result<Response, ApiError> {
    let session = call.session()?;
    let last = match call.header(&LAST_EVENT_ID)?.filter(|last| !last.is_empty()) {
        Some(last) => Some(last),
        None => call.query()?.get("from").map(str::to_owned),
    };
    let from = last.as_deref().map(version).transpose();
    let from = from.map_err(|error| ApiError::new(Code::InvalidRequest, error.to_string()))?;
    let place = WatchPermit::take(&call.app, &call.caller)?;
    let watch = changes(&call.app, &call.caller, session, from).await?;
    let feed = Feed {
        key_end: call.app.streams.open(&call.caller),
        heartbeat: heartbeat(&call.app),
        app: Arc::clone(&call.app),
        caller: call.caller,
        session,
        changes: Some(watch.changes),
        _place: place,
        _hold: Reservation::default(),
    };
    let hello = stream::once(future::ready(Ok(greeting(watch.after))));
    let body = Body::from_stream(hello.chain(stream::unfold(feed, Feed::next)));
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("text/event-stream"),
    );
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    // Tells proxies not to buffer events.
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    Ok(response)
}

/// The first event: how long a client waits before it reconnects, in milliseconds, and the version from which it then
/// continues if it has received nothing else.
fn greeting(after: Version) -> Bytes {
    format!("retry: 2000\nid: {after}\n: watching\n\n").into()
}

/// The state of an open event stream.
struct Feed {
    app: Arc<App>,
    caller: Identity,
    key_end: KeyInvalidation,
    session: SessionId,
    /// `None` after the last event.
    changes: Option<WatchStream>,
    heartbeat: Interval,
    _place: WatchPermit,
    /// The memory of the last event. When the next one is requested, the last one has been sent.
    _hold: Reservation,
}

impl Feed {
    async fn next(mut self) -> Option<(Result<Bytes, ApiErrorText>, Self)> {
        let changes = self.changes.as_mut()?;
        let change = tokio::select! {
            biased;
            () = self.app.draining.cancelled() => return None,
            code = self.key_end.wait() => {
                let why = self.caller.stream_error(&*self.app.tenancy, code);
                return Some(self.final_event(why));
            }
            change = changes.next() => change?,
            _ = self.heartbeat.tick() => return Some((Ok(Bytes::from_static(HEARTBEAT)), self)),
        };
        self._hold = Reservation::default();
        if matches!(change, WatchEvent::Deleted { .. }) {
            self.changes = None;
        }
        match change_message(&self.app, &self.caller, change).await {
            Ok((news, hold)) => {
                let mut event =
                    format!("event: {}\nid: {}\ndata: ", news.kind(), news.version()).into_bytes();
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
        let message = api::to_text(&WatchMessage::Ended(why.into_refusal()));
        let event = format!("event: ended\ndata: {message}\n\n");
        (Ok(event.into()), self)
    }
}

/// An error that breaks the stream off. The client notices this and resumes.
#[derive(Debug, thiserror::Error)]
#[error("the event stream failed: {}", .0.word())]
struct ApiErrorText(Code);
