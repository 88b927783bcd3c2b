//! Finds the browser of a session, or starts one.
//!
//! The ledger decides which lease counts. Every gateway that finds the lease offers it to its worker, so a gateway that
//! dies between the two steps leaves nothing to repair.

use std::time::Duration;

use http::{Method, StatusCode};
use model::id::{RegionId, SessionKey};
use model::shard::browsers::{Booking, Lease, Purpose};
use model::tenant::Residency;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::admission::{has_pool, paying_tenant, store};
use super::remote::{Remote, SEARCH_PAUSE, exchange, read, refusal};
use super::settings::Settings;
use super::tokens::Token;
use crate::app::App;
use crate::error::{ApiError, Code};
use crate::metrics::count_browser_start;
use crate::workers::Features;

/// How long a request waits for a free place on a worker.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(30);

/// What a worker needs to run a session's browser, beside the lease.
struct Offer<'a> {
    key: SessionKey,
    settings: Settings,
    /// Those of `connect`, or null.
    options: &'a Value,
}

/// What a request needs of a browser, beside the login's settings.
#[derive(Clone, Copy, Default)]
struct Demands {
    page_tools: bool,
    host_list: bool,
}

/// The session's browser for a purpose. It may still be starting, with the `options` of `connect`.
pub(crate) async fn browser<'a>(
    app: &'a App,
    key: SessionKey,
    purpose: Purpose,
    options: &Value,
) -> Result<Remote<'a>, ApiError> {
    find_or_start(app, key, purpose, options, Demands::default()).await
}

/// The agents' browser, for page tools and `fetch`. With `needs_list`, the login must have allowed hosts.
pub(crate) async fn browser_for_calls<'a>(
    app: &'a App,
    key: SessionKey,
    options: &Value,
    needs_list: bool,
) -> Result<Remote<'a>, ApiError> {
    let demands = Demands {
        page_tools: true,
        host_list: needs_list,
    };
    find_or_start(app, key, Purpose::Agents, options, demands).await
}

async fn find_or_start<'a>(
    app: &'a App,
    key: SessionKey,
    purpose: Purpose,
    options: &Value,
    demands: Demands,
) -> Result<Remote<'a>, ApiError> {
    let (store, end) = (store(app)?, Instant::now() + QUEUE_TIMEOUT);
    let residency = paying_tenant(app, key.tenant)?.residency;
    let (mut id, mut is_retry) = (0, false);
    loop {
        let (leases, settings) = tokio::try_join!(running(app, key), Settings::load(app, key))?;
        if demands.host_list && !settings.has_host_list() {
            return Err(Code::HostsRequired.into());
        }
        let offer = Offer {
            key,
            settings,
            options,
        };
        if let Some(lease) = leases.into_iter().find(|lease| lease.purpose == purpose) {
            let remote = Remote { app, lease };
            let is_taken = residency.allows(lease.region) && offer.send(remote).await?;
            if lease.id == id {
                count_browser_start(if is_taken { "started" } else { "failed" });
            }
            if is_taken {
                return Ok(remote);
            }
            release(remote, key).await?;
        }
        if Instant::now() >= end {
            count_browser_start("no_worker");
            return Err(ApiError::retry(Code::NoWorker, Duration::from_secs(5)));
        }
        if std::mem::replace(&mut is_retry, true) {
            sleep(2 * SEARCH_PAUSE).await;
        }
        let mut needed = offer.settings.needs(purpose);
        // Workers got both in the same release.
        needed.allowed_hosts |= demands.page_tools;
        if let Some((region, worker)) = choose_worker(app, key, needed, &residency).await? {
            let now = app.clock.now();
            id = rand::random();
            let lease = Lease {
                id,
                session: key.session,
                purpose,
                region,
                worker,
                started: now,
                renewed: now,
                minutes: 0,
                failure: None,
            };
            if !store.start(key.tenant, lease).await? {
                let limit = store.terms(key.tenant)?.concurrent;
                let text = format!(
                    "The plan permits {limit} hosted browsers at a time: close one, or change the plan"
                );
                return Err(
                    ApiError::new(Code::BrowserLimit, text).retry_after(Duration::from_mins(1))
                );
            }
        }
    }
}

/// Brings a session's settings to its running browsers. Those that cannot follow them save and end.
///
/// It may meet a lease before its own gateway has offered it, so it takes the `options` of `connect` too.
pub(crate) async fn follow_settings(
    app: &App,
    key: SessionKey,
    options: &Value,
) -> Result<(), ApiError> {
    if !has_pool(app).await {
        return Ok(());
    }
    let (leases, settings) = tokio::try_join!(running(app, key), Settings::load(app, key))?;
    let offer = Offer {
        key,
        settings,
        options,
    };
    for lease in leases {
        let remote = Remote { app, lease };
        if !offer.send(remote).await? {
            release(remote, key).await?;
        }
    }
    Ok(())
}

/// The leases of a session's browsers.
async fn running(app: &App, key: SessionKey) -> Result<Vec<Lease>, ApiError> {
    let mut leases = store(app)?.leases(key.tenant).await?;
    leases.retain(|lease| lease.session == key.session && lease.failure.is_none());
    Ok(leases)
}

/// Ends a lease whose worker does not run its browser as it was offered.
async fn release(remote: Remote<'_>, key: SessionKey) -> Result<(), ApiError> {
    let booking = Booking {
        lease: remote.lease.id,
        minutes: 0,
        has_ended: true,
    };
    store(remote.app)?.book(key.tenant, booking).await?;
    Ok(())
}

impl Offer<'_> {
    /// Whether the lease's worker runs its browser, from now on if not before. Fails if the proxy does not work.
    async fn send(&self, remote: Remote<'_>) -> Result<bool, ApiError> {
        let Some(pipe) = remote.pipe().await else {
            return Ok(false);
        };
        let purpose = remote.lease.purpose;
        let mut body = json!({
            "token": Token::of(self.key.tenant, &remote.lease).seal(remote.app),
            "session": self.key.session.to_string(),
            "purpose": purpose,
            "options": self.options,
        });
        self.settings.add_to(&mut body, purpose);
        let needed = self.settings.needs(purpose);
        let response = exchange(pipe, remote.request(Method::PUT, ""), &body).await?;
        match response.status() {
            StatusCode::OK if Features::default().covers(needed) => Ok(true),
            StatusCode::OK => {
                let follows = read::<Features>(response).await?.covers(needed);
                if !follows {
                    // An older worker would go on without the settings until its next renewal.
                    let end = remote.request(Method::DELETE, "/groups/0000000000000000");
                    drop(remote.send(end, &Value::Null).await);
                }
                Ok(follows)
            }
            StatusCode::UNPROCESSABLE_ENTITY => {
                release(remote, self.key).await?;
                Err(refusal(response).await)
            }
            _ => Ok(false),
        }
    }
}

/// A worker with a free place. Sites may end a login whose country changes, so all gateways prefer the same region, and
/// take the next one only if that has no worker at all.
async fn choose_worker(
    app: &App,
    key: SessionKey,
    needed: Features,
    residency: &Residency,
) -> Result<Option<(RegionId, u64)>, ApiError> {
    let birth = key.session.birth_region();
    let home = app.sessions.successor(birth, key.tenant).unwrap_or(birth);
    let mut regions = app.sessions.regions();
    regions.retain(|region| residency.allows(*region));
    regions.sort_by_key(|region| (*region != home, *region));
    let mut may_get_workers = !residency.is_pinned();
    let mut has_old_workers = false;
    for region in regions {
        let Some(mut survey) = app.workers.survey(&*app.sessions, region).await else {
            may_get_workers = true;
            continue;
        };
        let all = survey.workers.len();
        survey
            .workers
            .retain(|(_, status)| status.features.covers(needed));
        has_old_workers |= survey.workers.len() < all;
        if !survey.workers.is_empty() {
            return Ok(survey.choose().map(|worker| (region, worker)));
        }
        may_get_workers |= survey.has_key;
    }
    if has_old_workers {
        let text = if needed.proxies {
            "The login has a proxy, which the workers are too old to use: ask the operator to upgrade them"
        } else {
            "The workers are too old for allowed hosts, page tools and fetch: ask the operator to upgrade them"
        };
        return Err(ApiError::new(Code::BrowserUnavailable, text));
    }
    if !may_get_workers {
        return Err(ApiError::new(
            Code::BrowserUnavailable,
            "The regions to which the tenant is pinned have no hosted browsers",
        ));
    }
    Ok(None)
}
