//! Finds the session or the browser that a request is about, and the address at which its client reaches this gateway.

use std::time::Duration;

use http::header;
use http::uri::Authority;
use interface::wait_released;
use model::id::{SessionId, SessionKey};
use model::shard::browsers::{BrowserFailure, Lease, Purpose};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::address::visible;
use crate::browsers::admission::{check_session, has_pool, no_pool, store};
use crate::browsers::remote::Remote;
use crate::call::Call;
use crate::error::{ApiError, Code};
use crate::limits::PoolPermit;
use crate::tenancy::parse_json;

/// Largest body of these routes, in bytes.
const MAX_INPUT: usize = 64 * 1024;

/// Most warnings of a browser that a response has.
const MAX_WARNINGS: usize = 20;
/// Longest such warning, in characters.
const MAX_WARNING: usize = 1000;

/// The warnings in a browser's response.
#[derive(Deserialize)]
pub(super) struct Warnings {
    /// A worker of release 0.11.0 has them only when a group closes.
    pub(super) warnings: Option<Vec<String>>,
}

impl Warnings {
    pub(super) fn bounded(self) -> Vec<String> {
        let kept = self.warnings.into_iter().flatten().take(MAX_WARNINGS);
        kept.map(|text| text.chars().take(MAX_WARNING).collect())
            .collect()
    }
}

/// A group of tabs in a browser. Group 0 is the whole browser.
#[derive(Clone, Copy)]
pub(super) struct Group<'a> {
    pub(super) remote: Remote<'a>,
    pub(super) number: u64,
}

impl<'a> Group<'a> {
    /// The group in `/api/vN/browsers/ID`, if the caller may see its session.
    pub(super) async fn in_path(call: &'a Call) -> Result<Self, ApiError> {
        let group = Self::running_or_failed(call).await?;
        match group.failure() {
            Some(text) => Err(ApiError::new(Code::BrowserNotFound, text)),
            None => Ok(group),
        }
    }

    /// The same, also for a browser that has failed within the last minutes.
    pub(super) async fn running_or_failed(call: &'a Call) -> Result<Self, ApiError> {
        let id = call
            .parts
            .uri
            .path()
            .split('/')
            .nth(4)
            .filter(|id| id.len() == 32);
        let number = |hex| u64::from_str_radix(hex, 16).ok();
        let id = id
            .and_then(|id| id.split_at_checked(16))
            .and_then(|(lease, group)| number(lease).zip(number(group)));
        if let Some((id, number)) = id
            && has_pool(&call.app).await
        {
            for lease in store(&call.app)?.leases(call.caller.tenant).await? {
                if lease.id == id && may_see(call, lease.session).await? {
                    return Ok(Self {
                        remote: Remote {
                            app: &call.app,
                            lease,
                        },
                        number,
                    });
                }
            }
        }
        Err(Code::BrowserNotFound.into())
    }

    /// The same for what only agents do. No program may watch a person type a password.
    pub(super) async fn of_agents(call: &'a Call) -> Result<Self, ApiError> {
        let group = Self::in_path(call).await?;
        if group.remote.lease.purpose != Purpose::Agents {
            return Err(ApiError::new(
                Code::Forbidden,
                "This browser is for a check or a person's login: connect to the session instead",
            ));
        }
        Ok(group)
    }

    /// Why the browser has ended without its last save, if it has.
    pub(super) fn failure(self) -> Option<String> {
        let cause = match self.remote.lease.failure? {
            BrowserFailure::Memory => "was ended because it used too much memory",
            BrowserFailure::Crash => "has crashed, or could not save",
        };
        Some(format!(
            "The browser {cause}. Its changes since the last save are lost."
        ))
    }

    pub(super) fn id(self) -> String {
        browser_id(&self.remote.lease, self.number)
    }

    /// A path below the group's, on the worker.
    pub(super) fn path(self, rest: &str) -> String {
        format!("/groups/{:016x}{rest}", self.number)
    }

    pub(super) fn live_view_url(self, call: &Call) -> Result<String, ApiError> {
        Ok(format!(
            "{}/console/browsers/{}",
            origin(call, "http")?,
            self.id()
        ))
    }
}

pub(super) fn browser_id(lease: &Lease, group: u64) -> String {
    format!("{:016x}{group:016x}", lease.id)
}

/// Whether a session is within the reach of the caller's key.
pub(super) async fn may_see(call: &Call, session: SessionId) -> Result<bool, ApiError> {
    let scope = call.caller.access.scope.clone();
    if visible(&call.caller, session).is_err() {
        return Ok(false);
    }
    if scope.is_none() {
        return Ok(true);
    }
    match check_session(
        &call.app,
        SessionKey::new(call.caller.tenant, session),
        scope,
    )
    .await
    {
        Err(error) if error.code().status() >= 500 => Err(error),
        checked => Ok(checked.is_ok()),
    }
}

pub(super) async fn check_pool(call: &Call) -> Result<(), ApiError> {
    if wait_released(call.permit(), has_pool(&call.app)).await {
        Ok(())
    } else {
        Err(no_pool())
    }
}

/// The live session in the path, in a cluster with workers.
pub(super) async fn session(call: &Call) -> Result<SessionKey, ApiError> {
    check_pool(call).await?;
    live_session(call).await
}

/// The live session in the path.
pub(super) async fn live_session(call: &Call) -> Result<SessionKey, ApiError> {
    let key = SessionKey::new(call.caller.tenant, call.session()?);
    wait_released(
        call.permit(),
        check_session(&call.app, key, call.caller.access.scope.clone()),
    )
    .await?;
    Ok(key)
}

/// Reads JSON with any content type: PSP's clients send none with an empty body.
pub(super) async fn input<T: DeserializeOwned>(call: &mut Call) -> Result<T, ApiError> {
    let body = call.body().await?;
    if body.bytes.len() > MAX_INPUT {
        return Err(ApiError::new(
            Code::BodyTooLarge,
            "The body of this route has at most 64 KiB",
        ));
    }
    parse_json(&body.bytes)
}

/// Waits for a browser, which can take minutes, in one of the places for long waits.
pub(super) async fn waiting<T>(
    call: &Call,
    work: impl Future<Output = Result<T, ApiError>>,
) -> Result<T, ApiError> {
    let _place = take_wait_place(call)?;
    wait_released(call.permit(), Box::pin(work)).await
}

/// One of the tenant's places for long waits.
pub(super) fn take_wait_place(call: &Call) -> Result<PoolPermit, ApiError> {
    let place = call.app.admission.acquire_lock_wait(call.caller.tenant);
    place.ok_or_else(|| ApiError::retry(Code::TenantBusy, Duration::from_secs(1)))
}

/// The console's page of a session.
pub(in crate::routes) fn login_url(call: &Call, session: SessionId) -> Result<String, ApiError> {
    Ok(format!(
        "{}/console/logins/{session}",
        origin(call, "http")?
    ))
}

/// The origin that the client has used, for `http` or `ws`. Only that client gets it, so its headers can be believed.
pub(super) fn origin(call: &Call, scheme: &str) -> Result<String, ApiError> {
    let first = |name: &str| {
        Some(
            call.parts
                .headers
                .get(name)?
                .to_str()
                .ok()?
                .split(',')
                .next()?
                .trim(),
        )
    };
    let host = first("x-forwarded-host").or_else(|| first(header::HOST.as_str()));
    let host = host
        .and_then(|host| host.parse::<Authority>().ok())
        .or_else(|| call.parts.uri.authority().cloned());
    let host = host.ok_or_else(|| {
        ApiError::new(Code::InvalidHeader, "The request needs a valid Host header")
    })?;
    let declared = call
        .app
        .discovery
        .urls
        .get()
        .into_iter()
        .flatten()
        .map(|public| &public.url);
    let mut declared = declared.chain(call.app.accounts.get().map(|accounts| &accounts.url));
    let is_secure = call.app.alt_svc.get().is_some()
        || matches!(first("x-forwarded-proto"), Some("https" | "wss"))
        || declared
            .any(|url| url.trim_end_matches('/').strip_prefix("https://") == Some(host.as_str()));
    Ok(format!(
        "{scheme}{}://{host}",
        if is_secure { "s" } else { "" }
    ))
}
