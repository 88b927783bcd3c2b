//! Gives CDP clients a session's browser: by `connect`, or at the session's stable address.

use std::time::Duration;

use api::browsers::{ConnectInput, Connected};
use axum::response::Response;
use document::sharing::Proxy;
use http::{Method, StatusCode};
use interface::{Failure, UseKind};
use model::format::Format as DataFormat;
use model::id::SessionKey;
use model::shard::browsers::Purpose;
use model::tenant::MAX_IDLE_SECONDS;
use serde_json::{Map, Value, json};

use super::socket::Socket;
use super::target::{Group, Warnings, check_pool, input, origin, session, waiting};
use super::{creation, proxy};
use crate::browsers::admission::active_tenant;
use crate::browsers::proxy::parse as parse_proxy;
use crate::browsers::{start, tickets};
use crate::call::{Call, IDEMPOTENCY_KEY};
use crate::error::{ApiError, Code};
use crate::etag::Format;
use crate::respond::Answer;
use crate::routes::forms::render;
use crate::routes::revisions::fetch_with;
use crate::routes::sharing::input::flag;

/// The longest life of a browser.
const ADDRESS_LIFETIME: Duration = Duration::from_hours(24);
/// Carries the options of a group that has no `connect`.
pub(super) const OPTIONS: &str = "psp-options";
const OLD_WORKER: &str = "The worker is too old for `viewport`, `locale`, `timezoneId` and `idleSeconds`, and has ignored them.";

/// A repeated request gets the group of its first try.
fn group_number(call: &Call) -> u64 {
    let Some(key) = call.parts.headers.get(IDEMPOTENCY_KEY) else {
        return rand::random::<u64>().max(1);
    };
    let mut number = [0; 8];
    blake3::Hasher::new()
        .update(&call.caller.access.key.0)
        .update(key.as_bytes())
        .finalize_xof()
        .fill(&mut number);
    u64::from_be_bytes(number).max(1)
}

/// The session in the path. CDP shows all of it, so this is a billed use.
async fn used_session(call: &Call) -> Result<SessionKey, ApiError> {
    check_pool(call).await?;
    let session = fetch_with(call, call.read_request()?).await?.session;
    call.note_use(session, UseKind::Read);
    Ok(SessionKey::new(call.caller.tenant, session))
}

/// The options for the worker. Without an idle limit of their own, they get the tenant's.
pub(super) fn options_of(call: &Call, mut given: ConnectInput) -> Result<Value, ApiError> {
    if given.idle_seconds > Some(MAX_IDLE_SECONDS) {
        let text = "idleSeconds is from 1 to 86400, or 0 for no limit";
        return Err(ApiError::new(Code::InvalidRequest, text));
    }
    let usual = active_tenant(&call.app, call.caller.tenant)?.browser_idle_seconds;
    given.idle_seconds.get_or_insert(usual);
    Ok(api::to_json(&given))
}

/// The checked body of `connect`.
struct ConnectBody {
    may_create: bool,
    proxy: Option<Proxy>,
    /// Whether it has an option that a worker of release 0.11.0 ignores.
    needs_new_worker: bool,
    options: Value,
}

impl ConnectBody {
    async fn read(call: &mut Call) -> Result<Self, ApiError> {
        let mut given: ConnectInput = input(call).await?;
        let is_none = |proxy: &Value| [json!(false), json!(""), json!({})].contains(proxy);
        let proxy = given.proxy.take().filter(|proxy| !is_none(proxy));
        if proxy.is_some() && call.app.tenancy.format() < DataFormat::BROWSER_SETTINGS {
            return Err(Failure::Upgrading.into());
        }
        let identity = [&given.viewport, &given.locale, &given.timezone_id];
        Ok(Self {
            may_create: given.create == Some(true),
            proxy: proxy.map(parse_proxy).transpose()?,
            needs_new_worker: identity.iter().any(|it| it.is_some())
                || given.idle_seconds > Some(0),
            options: options_of(call, given)?,
        })
    }
}

pub(crate) async fn connect(mut call: Call) -> Result<Response, ApiError> {
    let body = match ConnectBody::read(&mut call).await {
        Ok(body) => body,
        Err(error) => return check_pool(&call).await.and(Err(error)),
    };
    creation::resolve(&call, body.may_create).await?;
    let key = used_session(&call).await?;
    let origin = origin(&call, "ws")?;
    if body.proxy.is_some() {
        proxy::store(&call, body.proxy, &body.options).await?;
    }
    let (group, opened) = waiting(&call, async {
        let group = Group {
            remote: start::browser(&call.app, key, Purpose::Agents, &body.options).await?,
            number: group_number(&call),
        };
        let path = group.path("");
        let opened: Warnings = group.remote.ask(Method::PUT, &path, &body.options).await?;
        Ok((group, opened))
    })
    .await?;
    let warnings = if opened.warnings.is_none() && body.needs_new_worker {
        vec![OLD_WORKER.to_owned()]
    } else {
        opened.bounded()
    };
    // Read again, so that no document is held during the wait.
    let stored = fetch_with(&call, call.read_request()?).await?;
    let (summary, path) = (
        stored.sections.summary(),
        format!("/api/v2/browsers/{}/cdp", group.id()),
    );
    let mut head = api::to_text(&Connected {
        browser_id: group.id(),
        browser_ws_endpoint: origin
            + &tickets::path_for(&call.app, &call.caller, &path, ADDRESS_LIFETIME)?,
        live_view_url: group.live_view_url(&call)?,
        session_id: key.session.to_string(),
        session_name: summary.name.clone(),
        domains: summary.domains.clone(),
        warnings,
        session: Value::Null,
    });
    // The document goes out as it is, because its checksum depends on the order of its fields.
    head.pop();
    head.push_str(r#","session":"#);
    Answer::json(
        StatusCode::OK,
        vec![head.into(), render(stored, Format::Psp).await?, "}".into()],
    )
    .send(&call)
    .await
}

pub(crate) async fn group_cdp(call: Call) -> Result<Response, ApiError> {
    waiting(&call, async {
        let group = Group::of_agents(&call).await?;
        call.note_use(group.remote.lease.session, UseKind::Read);
        Socket::of(&call)?
            .relay(
                &call,
                group.remote,
                group.remote.request(Method::GET, &group.path("/cdp")),
            )
            .await
    })
    .await
}

/// The options that the stable address takes.
fn options_in_query(call: &Call) -> Result<ConnectInput, ApiError> {
    let idle_seconds = call.query()?.get("idleSeconds").map(str::parse).transpose();
    let invalid = |_other| ApiError::new(Code::InvalidQuery, "`idleSeconds` must be whole seconds");
    Ok(ConnectInput {
        idle_seconds: idle_seconds.map_err(invalid)?,
        all_sites: Some(flag(call, "allSites")?),
        ..ConnectInput::default()
    })
}

pub(crate) async fn session_cdp(call: Call) -> Result<Response, ApiError> {
    call.resolve_name().await?;
    let (key, socket) = (used_session(&call).await?, Socket::of(&call)?);
    let options = options_of(&call, options_in_query(&call)?)?;
    waiting(&call, async {
        let remote = start::browser(&call.app, key, Purpose::Agents, &options).await?;
        let request = remote.request(Method::GET, "/cdp");
        socket
            .relay(&call, remote, request.header(OPTIONS, options.to_string()))
            .await
    })
    .await
}

/// Chromium's `/json/version`, with which clients turn an HTTP address into a WebSocket's.
pub(crate) async fn version(call: Call) -> Result<Response, ApiError> {
    let (key, origin) = (session(&call).await?, origin(&call, "ws")?);
    let mut version: Map<String, Value> = waiting(&call, async {
        start::browser(&call.app, key, Purpose::Agents, &Value::Null)
            .await?
            .ask(Method::GET, "/version", &Value::Null)
            .await
    })
    .await?;
    let path = tickets::path_for(
        &call.app,
        &call.caller,
        &format!("/api/v2/sessions/{}/cdp", key.session),
        ADDRESS_LIFETIME,
    )?;
    version.insert("webSocketDebuggerUrl".into(), (origin + &path).into());
    Answer::ok(&version).send(&call).await
}
