//! The routes of workers: the tunnel, and the renewal of leases. They need a worker key.

use std::sync::Arc;
use std::time::Duration;

use api::browsers::{LeaseReport, LeaseToken};
use axum::body::{Body, to_bytes};
use axum::extract::{FromRequestParts as _, WebSocketUpgrade};
use axum::response::Response;
use http::request::Parts;
use http::{Request, StatusCode};
use model::format::Format;
use model::id::RegionId;
use model::service::GatewayInfo;
use model::shard::browsers::Booking;
use tokio::time::timeout;

use super::socket::upgrade_required;
use crate::app::App;
use crate::browsers::admission::{check_session, paying_tenant, store};
use crate::browsers::tokens::{Token, check_worker};
use crate::console::json;
use crate::error::{ApiError, Code};
use crate::query::Query;
use crate::tenancy::parse_json;

/// Largest report, in bytes.
const MAX_REPORT: usize = 4096;
/// Shortest value of `PSP-Worker`.
const MIN_SECRET: usize = 32;

/// How often a tunnel checks that its node is not being removed.
const LEAVING_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// This node as other gateways find it. `None` while it starts or leaves the cluster.
fn own_gateway(app: &App) -> Option<GatewayInfo> {
    let node = app.workers.relay.links.get()?.node();
    app.sessions
        .gateways()
        .into_iter()
        .find(|gateway| gateway.node == node)
}

/// Waits until workers should dial another node.
async fn until_leaving(app: Arc<App>) {
    while timeout(LEAVING_CHECK_INTERVAL, app.draining.cancelled())
        .await
        .is_err()
        && own_gateway(&app).is_some()
    {}
}

/// Residency depends on a worker's region, so a load balancer must not choose it.
fn check_region(app: &App, parts: &Parts) -> Result<(), ApiError> {
    let own = own_gateway(app)
        .ok_or_else(|| ApiError::retry(Code::Unavailable, Duration::from_secs(1)))?;
    let (query, region) = (
        Query::parse(parts.uri.query().unwrap_or_default())
            .map_err(|_invalid| Code::InvalidQuery)?,
        own.region.1,
    );
    let text = match query.get("region").filter(|name| !name.is_empty()) {
        None if app.sessions.regions().len() > 1 => format!(
            "The cluster has several regions: start the worker with --region. This node is in {region}"
        ),
        Some(name) if !name.eq_ignore_ascii_case(&region) => format!(
            "This node is in region {region}: give the worker the addresses of its own region"
        ),
        _ => return Ok(()),
    };
    Err(ApiError::new(Code::InvalidRequest, text))
}

pub(crate) async fn tunnel(app: Arc<App>, request: Request<Body>) -> Result<Response, ApiError> {
    let (mut parts, _) = request.into_parts();
    // Before the key, which an edge does not have.
    if own_gateway(&app).is_some_and(|own| own.is_edge) {
        return Err(ApiError::new(
            Code::InvalidRequest,
            "This node is an edge: give the worker the addresses of its region's other nodes",
        ));
    }
    check_worker(&app, &parts.headers)?;
    check_region(&app, &parts)?;
    let secret = parts
        .headers
        .get("psp-worker")
        .filter(|secret| secret.len() >= MIN_SECRET);
    let secret = secret.ok_or_else(|| {
        ApiError::new(
            Code::InvalidHeader,
            "PSP-Worker needs at least 32 random characters",
        )
    })?;
    // The id is a hash, so a worker cannot pose as another one.
    let mut worker = [0; 8];
    blake3::Hasher::new()
        .update(secret.as_bytes())
        .finalize_xof()
        .fill(&mut worker);
    let upgrade = WebSocketUpgrade::from_request_parts(&mut parts, &())
        .await
        .map_err(|_other| upgrade_required())?;
    Ok(Arc::clone(&app.workers.tunnels).accept(
        upgrade,
        u64::from_be_bytes(worker),
        parts,
        until_leaving(app),
    ))
}

/// Checks that the browser could still be started. A shard that does not respond ends no browser.
async fn check_permitted(app: &App, token: Token) -> Result<(), ApiError> {
    let residency = paying_tenant(app, token.key().tenant)?.residency;
    if !RegionId::new(token.region).is_some_and(|region| residency.allows(region)) {
        return Err(Code::Residency.into());
    }
    match check_session(app, token.key(), None).await {
        Err(error) if matches!(error.code(), Code::SessionNotFound | Code::SessionExpired) => {
            Err(error)
        }
        _ => Ok(()),
    }
}

pub(crate) async fn lease(app: Arc<App>, request: Request<Body>) -> Result<Response, ApiError> {
    check_worker(&app, request.headers())?;
    let body = timeout(
        app.limits.body_idle_timeout,
        to_bytes(request.into_body(), MAX_REPORT),
    )
    .await;
    let LeaseReport {
        token,
        minutes,
        ended,
        failure,
    } = parse_json(
        &body
            .map_err(|_late| Code::RequestTimeout)?
            .map_err(|_cut| Code::BodyTooLarge)?,
    )?;
    let token = Token::open(&app, &token)?;
    if !ended {
        check_permitted(&app, token).await?;
    } else if let Some(failure) = failure
        && app.tenancy.format() >= Format::BROWSER_SETTINGS
    {
        store(&app)?
            .fail(token.key().tenant, token.lease, failure)
            .await?;
    }
    let was_live = store(&app)?
        .book(
            token.key().tenant,
            Booking {
                lease: token.lease,
                minutes,
                has_ended: ended,
            },
        )
        .await?;
    if !was_live && !ended {
        return Err(ApiError::new(
            Code::BrowserNotFound,
            "The browser's lease has ended: connect again",
        ));
    }
    Ok(json(
        StatusCode::OK,
        &LeaseToken {
            token: if ended {
                String::new()
            } else {
                token.seal(&app)
            },
        },
    ))
}
