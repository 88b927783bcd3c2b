//! Delivers the changed summaries of a tenant's sessions as server-sent events. They have no value, and are not billed.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures::StreamExt as _;
use interface::{JournalPositions, ListRequest};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tokio_stream::wrappers::ReceiverStream;

use super::WatchPermit;
use super::events::{HEARTBEAT, ended_event, event_stream};
use crate::answers;
use crate::app::App;
use crate::auth::Identity;
use crate::call::Call;
use crate::error::ApiError;
use crate::limits::Reservation;

/// The pause between two looks at the shards.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a shard that does not answer delays the changes of the others.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);
/// A stream ends after this time, so it does not outlive a sign-in by more.
const LIFETIME: Duration = Duration::from_mins(10);
/// Most sessions in one event.
const MAX_SESSIONS: usize = 100;

/// `GET /api/v2/events`.
pub(in crate::routes) fn tenant_events(call: &Call) -> Result<Response, ApiError> {
    let place = (
        WatchPermit::take(&call.app, &call.caller)?,
        call.app.call_limits.take_stream(call.caller.tenant)?,
    );
    let mut key_end = call.app.streams.open(&call.caller);
    let (app, caller) = (Arc::clone(&call.app), call.caller.clone());
    let (sender, receiver) = mpsc::channel(1);
    // In a task of its own, a call of the store does not stall with a slow client.
    call.app.tasks.spawn(async move {
        let code = tokio::select! {
            code = key_end.wait() => code,
            () = send_changes(&app, &caller, &sender) => return,
            () = sender.closed() => return,
            () = app.draining.cancelled() => return,
            () = sleep(LIFETIME) => return,
        };
        let event = ended_event(caller.stream_error(&*app.tenancy, code));
        drop((sender.try_send((event, Reservation::default())), place));
    });
    let events = ReceiverStream::new(receiver).map(|(event, _memory)| Ok::<_, Infallible>(event));
    Ok(event_stream(Body::from_stream(events)))
}

async fn send_changes(app: &App, caller: &Identity, sender: &mpsc::Sender<(Bytes, Reservation)>) {
    let filter = ListRequest {
        scope: caller.access.scope.clone(),
        ..ListRequest::new(caller.tenant, MAX_SESSIONS, POLL_TIMEOUT)
    };
    let (mut positions, mut last_sent) = (JournalPositions::new(), Instant::now());
    while let Ok(place) = sender.reserve().await {
        let changed = app
            .sessions
            .changed(&filter, &mut positions)
            .await
            .unwrap_or_default();
        let event = if changed.resync || !changed.sessions.is_empty() || !changed.removed.is_empty()
        {
            Some(
                [
                    b"event: changes\ndata: ",
                    &*answers::tenant_changes(&changed),
                    b"\n\n",
                ]
                .concat()
                .into(),
            )
        } else {
            (last_sent.elapsed() >= app.limits.heartbeat).then_some(Bytes::from_static(HEARTBEAT))
        };
        if let Some(event) = event {
            let mut memory = Reservation::default();
            if app
                .admission
                .for_tenant(caller.tenant)
                .grow(&mut memory, event.len())
                .is_err()
            {
                return;
            }
            place.send((event, memory));
            last_sent = Instant::now();
        }
        sleep(POLL_INTERVAL).await;
    }
}
