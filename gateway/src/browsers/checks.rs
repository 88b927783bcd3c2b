//! Runs a session's own check in a hosted browser. The leader of a tenant's ledger runs the scheduled ones.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use api::browsers::CheckResult;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http::Method;
use model::id::SessionKey;
use model::shard::browsers::{CheckEnd, CheckSchedule, CheckStep, Purpose};
use serde_json::{Value, json};
use tokio::time::{MissedTickBehavior, interval};

use super::admission::{check_session, store};
use super::start;
use crate::app::App;
use crate::error::{ApiError, Code};
use crate::metrics::count_check;

/// How often a node looks for due checks.
const SCAN_INTERVAL: Duration = Duration::from_secs(5);
/// Most scheduled checks that a node runs at a time.
const MAX_RUNNING: usize = 64;

/// A brief failure must not cost a login the visit that keeps it alive, so it is retried this often.
const RETRIES: u32 = 2;

/// Checks a session, and records the result. By a schedule, a recent report of an agent is enough.
pub(crate) async fn run(
    app: &App,
    key: SessionKey,
    schedule: Option<CheckSchedule>,
) -> Result<CheckResult, ApiError> {
    let skip_within = schedule
        .as_ref()
        .map_or(Duration::ZERO, |schedule| schedule.every / 2);
    let failure = if schedule.is_none_or(|schedule| schedule.inconclusive < RETRIES) {
        CheckEnd::Postponed
    } else {
        CheckEnd::Inconclusive
    };
    let visit = async {
        check_session(app, key, None).await?;
        let remote = start::browser(app, key, Purpose::Check, &Value::Null).await?;
        remote
            .ask::<CheckResult>(
                Method::POST,
                "/check",
                &json!({"skipIfOkWithinSeconds": skip_within.as_secs()}),
            )
            .await
    };
    let visited = visit.await;
    let (end, word) = match visited
        .as_ref()
        .map(|it| it.result.as_str())
        .map_err(ApiError::code)
    {
        Ok(word @ ("ok" | "needs_login" | "visited" | "skipped")) => (CheckEnd::Conclusive, word),
        Ok(word @ "site_down") => (failure, word),
        Ok(word @ "no_page") => (CheckEnd::Inconclusive, word),
        Ok(_) => (failure, "failed"),
        Err(code @ (Code::SessionNotFound | Code::TenantNotFound)) => {
            (CheckEnd::Missing, code.word())
        }
        Err(code) if matches!(code.status(), 429 | 503 | 504) => (CheckEnd::Postponed, code.word()),
        Err(code) => (failure, code.word()),
    };
    count_check(end == CheckEnd::Conclusive);
    store(app)?
        .change_schedule(key, CheckStep::Ended(app.clock.now(), end, word.to_owned()))
        .await?;
    visited
}

async fn run_if_due(app: &App, key: SessionKey) -> Result<(), ApiError> {
    if let Some(schedule) = store(app)?.schedule(key).await?
        && schedule.next <= app.clock.now()
    {
        run(app, key, Some(schedule)).await?;
    }
    Ok(())
}

/// Runs the due checks until the gateway drains. They take at most half of a tenant's browsers.
pub(crate) async fn run_schedules(app: Arc<App>) {
    let (app, mut running, mut busy) =
        (&*app, FuturesUnordered::new(), HashSet::<SessionKey>::new());
    let mut scans = interval(SCAN_INTERVAL);
    scans.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = app.draining.cancelled() => return,
            Some(key) = running.next() => {
                busy.remove(&key);
                continue;
            }
            _ = scans.tick() => {}
        }
        let Ok(store) = store(app) else { continue };
        let mut full = HashSet::new();
        for key in store.due_checks().await.unwrap_or_default() {
            if busy.len() >= MAX_RUNNING || busy.contains(&key) || full.contains(&key.tenant) {
                continue;
            }
            let share = store
                .terms(key.tenant)
                .map_or(1, |terms| terms.concurrent as usize / 2);
            if busy
                .iter()
                .filter(|other| other.tenant == key.tenant)
                .count()
                >= share.clamp(1, MAX_RUNNING / 4)
            {
                full.insert(key.tenant);
                continue;
            }
            busy.insert(key);
            running.push(async move {
                if let Err(error) = run_if_due(app, key).await {
                    tracing::debug!(
                        code = error.code().word(),
                        "a scheduled check has no result"
                    );
                }
                key
            });
        }
    }
}
