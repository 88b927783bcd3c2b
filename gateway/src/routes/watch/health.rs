//! Follows the health of a session's sites, for watches with `?health=true`.
//!
//! A watch gets the present health, then the newest one after each change. These messages have no version, and do not
//! count as reads.

use std::sync::Arc;
use std::time::Duration;

use api::watch::WatchMessage;
use document::sharing::Health;
use futures::stream::{BoxStream, StreamExt as _};
use interface::{NoPermit, ShareOp};
use model::id::SessionId;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;

use crate::app::App;
use crate::auth::Identity;
use crate::call::Call;
use crate::error::ApiError;
use crate::routes::sharing;

/// How long the leader holds one request while the health stays the same.
const WAIT: Duration = Duration::from_secs(30);
/// The pause between two requests. It doubles with each failure, up to [`MAX_PAUSE`].
const MIN_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(5);

/// The `health` messages of one session, as JSON.
pub(super) type HealthStream = BoxStream<'static, String>;

/// Whether the client asks for `health` messages.
pub(super) fn is_wanted(call: &Call) -> Result<bool, ApiError> {
    // A watch only warns of a broken query.
    if call.query().is_err() || !sharing::input::flag(call, "health")? {
        return Ok(false);
    }
    sharing::check_format(&call.app).map(|()| true)
}

/// Follows a session that the caller may watch, until the stream is dropped.
pub(super) fn follow(app: &Arc<App>, caller: &Identity, session: SessionId) -> HealthStream {
    let (sender, receiver) = mpsc::channel(1);
    let (tasks, app, caller) = (&app.tasks, Arc::clone(app), caller.clone());
    // In a task of its own, a call of the store does not stall with a slow client.
    tasks.spawn(async move {
        tokio::select! {
            () = sender.closed() => {}
            () = send_changes(&app, &caller, session, &sender) => {}
        }
    });
    ReceiverStream::new(receiver).boxed()
}

/// Sends each new health. It outlasts failures: the watch itself reports a deletion or an expiry.
async fn send_changes(
    app: &App,
    caller: &Identity,
    session: SessionId,
    sender: &mpsc::Sender<String>,
) {
    let (mut known, mut pause) = (None, MIN_PAUSE);
    while let Ok(place) = sender.reserve().await {
        let op = known
            .clone()
            .map_or(ShareOp::Inspect { as_of: None }, |known| {
                ShareOp::AwaitHealth { known, wait: WAIT }
            });
        if let Some(health) = ask(app, caller, session, op).await {
            if known.as_ref() != Some(&health) {
                place.send(message(session, &health));
            }
            (known, pause) = (Some(health), MIN_PAUSE);
        } else {
            pause = (pause * 2).min(MAX_PAUSE);
        }
        sleep(pause).await;
    }
}

async fn ask(
    app: &App,
    caller: &Identity,
    session: SessionId,
    op: ShareOp,
) -> Option<Vec<(String, Health)>> {
    let (request, time) = sharing::request(app, caller, session, op, Duration::ZERO);
    let result = timeout(time, app.sessions.write(request, &NoPermit)).await;
    let sites = result.ok()?.ok()?.report.sharing?.sites.into_iter();
    Some(sites.map(|status| (status.site, status.health)).collect())
}

fn message(session: SessionId, health: &[(String, Health)]) -> String {
    let words = health
        .iter()
        .map(|(site, health)| (site.clone(), health.as_str().to_owned()));
    api::to_text(&WatchMessage::Health {
        session_id: session.to_string(),
        health: words.collect(),
    })
}
