//! An admitted request, with access to its headers, query and body.
//!
//! A handler that takes a [`Call`] runs only for a request that was admitted (`admit`), and before any byte of the body
//! is read. Headers and the query are parsed here, and a session's name in the path is resolved.

use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::body::Body;
use http::header::{self, HeaderName, HeaderValue};
use http::request::Parts;
use interface::{Consistency, LOCAL_WORK_TIME, ReadRequest, RunPermit, UseKind, release_after};
use model::format::Format;
use model::id::{RequestId, SessionId, Version};
use model::limits::MAX_DOCUMENT_BYTES;
use model::name::SessionName;
use model::scope::KeyScope;
use model::shard::IdempotencyTag;
use model::tagged::Added;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::address::{self, Address, BadAddress};
use crate::admit::fair_queue::TenantPermit;
use crate::app::App;
use crate::auth::Identity;
use crate::body::{self, ReceivedBody};
use crate::error::{ApiError, Code};
use crate::etag::{self, Condition, Tag};
use crate::headers::PREFER;
use crate::media::{self, Accepts};
use crate::negotiate::{self, Coding};
use crate::query::Query;
use crate::tenancy::AuditedAdmin;
use crate::token::SeenVersions;

/// `Idempotency-Key`.
pub(crate) const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
/// `PSP-Consistency`.
pub(crate) const CONSISTENCY: HeaderName = HeaderName::from_static("psp-consistency");
/// `PSP-Console`.
pub(crate) static PAGE_SECRET: HeaderName = HeaderName::from_static("psp-console");
/// Longest `Idempotency-Key`, in bytes.
pub(crate) const MAX_IDEMPOTENCY_KEY: usize = 255;
/// A larger body extends the deadline by one second for each of so many bytes.
const BODY_BYTES_PER_SECOND: usize = 1024 * 1024;
/// Bodies above this size, in bytes, are hashed on a blocking thread.
const HASH_INLINE: usize = 256 * 1024;

/// The parts of a path that vary, as the route table has matched them. They are not percent-decoded.
#[derive(Clone, Copy, Default)]
pub(crate) struct PathParameters<'a> {
    /// `{id}`, if the route has one.
    pub(crate) id: Option<&'a str>,
    /// `{version}`, `{key}`, `{webhook}` or `{month}`. Empty if the route has none of them.
    pub(crate) item: &'a str,
}

/// An admitted request.
pub(crate) struct Call {
    pub(crate) app: Arc<App>,
    pub(crate) caller: Identity,
    pub(crate) parts: Parts,
    /// The run permit. It ends with its last holder, so a stream must not keep the call.
    permit: Arc<TenantPermit>,
    /// The session in the path, for routes that have one.
    address: Result<Address, BadAddress>,
    /// The session that the name in the path stands for, once that is known.
    resolved: OnceLock<SessionId>,
    /// See [`PathParameters::item`].
    item: Box<str>,
    /// The mutex is never locked. It makes the body `Sync`, which the future of a handler needs.
    body: Mutex<Body>,
}

impl Call {
    /// Creates a call from an admitted request.
    pub(crate) fn new(
        app: &Arc<App>,
        caller: Identity,
        parts: Parts,
        body: Body,
        path: PathParameters<'_>,
        permit: &Arc<TenantPermit>,
    ) -> Self {
        Self {
            address: path.id.map_or(Err(BadAddress::Id), Address::parse),
            item: path.item.into(),
            resolved: OnceLock::new(),
            app: Arc::clone(app),
            caller,
            parts,
            permit: Arc::clone(permit),
            body: Mutex::new(body),
        }
    }

    /// The run permit, for a call of the store.
    pub(crate) fn permit(&self) -> &dyn RunPermit {
        &*self.permit
    }

    /// Waits for something that may be in another region: see [`wait_for_regions`].
    pub(crate) async fn wait_for_regions<T>(&self, wait: impl Future<Output = T>) -> T {
        wait_for_regions(&self.app, self.permit(), wait).await
    }

    /// Waits for Stripe or the mail server without the run permit, so a slow one delays no load or save.
    pub(crate) async fn without_permit<T>(&self, wait: impl Future<Output = T>) -> T {
        release_after(std::future::ready(()), self.permit(), pin!(wait)).await
    }

    /// See [`App::note_use`]. `HEAD` gets no value, so it is no use.
    pub(crate) fn note_use(&self, session: SessionId, kind: UseKind) {
        if self.parts.method != http::Method::HEAD {
            self.app.note_use(&self.caller, session, kind);
        }
    }

    /// The version, key or month in the path.
    pub(crate) fn item(&self) -> &str {
        &self.item
    }

    /// Looks up the session that the name in the path stands for. Does nothing if the path has no name.
    pub(crate) async fn resolve_name(&self) -> Result<(), ApiError> {
        if let Ok(name @ Address::Name(_)) = &self.address {
            let resolved = self.app.resolve(name, &self.caller);
            self.set_resolved(Box::pin(self.wait_for_regions(resolved)).await?);
        }
        Ok(())
    }

    /// The session in the path. An id that is not valid, not one of this product, or outside the key's scope gives the
    /// same error as a session that does not exist.
    pub(crate) fn session(&self) -> Result<SessionId, ApiError> {
        match self.address()? {
            Address::Id(session) => Ok(session),
            Address::Name(_) => Err(Code::SessionNotFound.into()),
        }
    }

    /// The session in the path: by its name if that is not resolved yet, otherwise as [`Self::session`] has it.
    pub(crate) fn address(&self) -> Result<Address, ApiError> {
        match (self.address.clone()?, self.resolved()) {
            (_, Some(session)) => Ok(Address::Id(session)),
            (Address::Id(session), None) => {
                address::visible(&self.caller, session).map(Address::Id)
            }
            (name, None) => Ok(name),
        }
    }

    /// A read of the session in the path. It is not billed to the console, whose routes return no document.
    pub(crate) fn read_request(&self) -> Result<ReadRequest, ApiError> {
        let unbilled =
            is_from_console(&self.parts.headers) && self.app.tenancy.format() >= Format::SHARING;
        Ok(ReadRequest {
            scope: self.caller.access.scope.clone(),
            unbilled: Added(unbilled),
            ..ReadRequest::new(self.caller.tenant, self.session()?, self.deadline(0).time)
        })
    }

    /// The name in the path, if there is one.
    pub(crate) const fn name(&self) -> Option<&SessionName> {
        match &self.address {
            Ok(Address::Name(name)) => Some(name),
            Ok(Address::Id(_)) | Err(_) => None,
        }
    }

    /// The session that the name in the path stands for, once that is known.
    pub(crate) fn resolved(&self) -> Option<SessionId> {
        self.resolved.get().copied()
    }

    /// Notes the session that the name in the path stands for.
    pub(crate) fn set_resolved(&self, session: SessionId) {
        self.resolved.get_or_init(|| session);
    }

    /// Whether a tag can be one of the session in the path. A tag that names its session is not, while the name in the
    /// path is not resolved.
    pub(crate) fn is_own(&self, tag: &Tag) -> bool {
        tag.session.is_none() || tag.session == self.session().ok()
    }

    /// Carries out and audits changes by the caller. Fails if its tenant makes too many changes.
    pub(crate) fn audited_admin(&self) -> Result<AuditedAdmin<'_>, ApiError> {
        self.app.call_limits.check_change_rate(self.caller.tenant)?;
        Ok(self.removal_admin())
    }

    /// Carries out and audits removals by the caller. They are not rate-limited, so other changes cannot prevent them.
    pub(crate) fn removal_admin(&self) -> AuditedAdmin<'_> {
        AuditedAdmin::for_caller(&self.app.tenancy, &self.app.tasks, &self.caller)
    }

    /// The query.
    pub(crate) fn query(&self) -> Result<Query<'_>, ApiError> {
        Query::parse(self.parts.uri.query().unwrap_or("")).map_err(|error| {
            ApiError::new(
                Code::InvalidQuery,
                format!("The query is not valid: {error}"),
            )
        })
    }

    /// A header as text. The values of a repeated header are joined by commas (RFC 9110).
    pub(crate) fn header(&self, name: &HeaderName) -> Result<Option<String>, ApiError> {
        let mut joined: Option<String> = None;
        for value in self.parts.headers.get_all(name) {
            let value = value.to_str().map_err(|_not_ascii| invalid(name))?;
            joined = Some(
                joined.map_or_else(|| value.to_owned(), |before| format!("{before}, {value}")),
            );
        }
        Ok(joined)
    }

    /// `If-Match` or `If-None-Match`.
    pub(crate) fn condition(&self, name: &HeaderName) -> Result<Option<Condition>, ApiError> {
        let value = self.header(name)?;
        value
            .map(|value| etag::parse(&value).map_err(|_bad| invalid(name)))
            .transpose()
    }

    /// The versions in `If-Match` that can be of the session in the path. `None` without the header, and for `*`.
    pub(crate) fn if_match(&self) -> Result<Option<Vec<Version>>, ApiError> {
        Ok(match self.condition(&header::IF_MATCH)? {
            None | Some(Condition::Any) => None,
            Some(Condition::Tags(tags)) => {
                let own = tags.iter().filter(|tag| self.is_own(tag));
                Some(own.map(|tag| tag.version).collect())
            }
        })
    }

    /// `If-None-Match`.
    pub(crate) fn if_none_match(&self) -> Result<Option<Condition>, ApiError> {
        self.condition(&header::IF_NONE_MATCH)
    }

    /// Whether the client wants no document back (RFC 7240). The console never gets one.
    pub(crate) fn prefers_minimal(&self) -> Result<bool, ApiError> {
        let value = self.header(&PREFER)?.unwrap_or_default();
        let first = value.split([',', ';']).find_map(|part| {
            let (name, value) = part.split_once('=')?;
            let value = value.trim().trim_matches('"');
            name.trim()
                .eq_ignore_ascii_case("return")
                .then(|| value.eq_ignore_ascii_case("minimal"))
        });
        Ok(first.unwrap_or(false) || is_from_console(&self.parts.headers))
    }

    /// The versions that the client has seen, from its consistency token.
    pub(crate) fn seen_versions(&self) -> Result<SeenVersions, ApiError> {
        match self.parts.headers.get(CONSISTENCY) {
            None => Ok(SeenVersions::default()),
            Some(value) => {
                let text = value
                    .to_str()
                    .map_err(|_not_ascii| ApiError::from(Code::InvalidToken))?;
                let seen = self.app.tokens.open(self.caller.tenant, text.trim());
                seen.map_err(|_bad| Code::InvalidToken.into())
            }
        }
    }

    /// The consistency token for an answer that shows this version.
    pub(crate) fn consistency_token(
        &self,
        seen: &SeenVersions,
        session: SessionId,
        version: Version,
    ) -> HeaderValue {
        let seen = seen.with(session, version);
        self.app.consistency_token(self.caller.tenant, &seen)
    }

    /// The requested consistency of a read.
    pub(crate) fn consistency(&self) -> Result<Consistency, ApiError> {
        match self.query()?.get("consistency") {
            None | Some("linearizable") => Ok(Consistency::Linearizable),
            Some("local") => Ok(Consistency::Local),
            Some(_) => Err(ApiError::new(
                Code::InvalidQuery,
                "consistency must be linearizable or local",
            )),
        }
    }

    /// The content coding for the answer.
    pub(crate) fn coding(&self) -> Coding {
        negotiate::accepted(&self.parts.headers)
    }

    /// Reads and decodes the body. The time for this does not count towards the request's deadline.
    pub(crate) async fn body(&mut self) -> Result<ReceivedBody, ApiError> {
        let body = self.take_body();
        let share = self.app.admission.for_tenant(self.caller.tenant);
        let (limits, headers) = (&self.app.limits, &self.parts.headers);
        let permit = self.permit();
        body::read(share, limits, headers, body, MAX_DOCUMENT_BYTES, permit).await
    }

    /// The body as it arrives, for a handler that passes it on. The handler bounds its size and time.
    pub(crate) fn take_body(&mut self) -> Body {
        std::mem::take(self.body.get_mut())
    }

    /// Reads a body that must be JSON.
    pub(crate) async fn json_body(&mut self) -> Result<ReceivedBody, ApiError> {
        media::check(&self.parts, Accepts::Json)?;
        self.body().await
    }

    /// The deadline of a request with a body of this size.
    pub(crate) fn deadline(&self, body_bytes: usize) -> Deadline {
        let limits = &self.app.limits;
        let more = u64::try_from(body_bytes / BODY_BYTES_PER_SECOND).unwrap_or(u64::MAX);
        let time = limits
            .request_timeout
            .saturating_add(Duration::from_secs(more));
        let longest = limits.large_request_timeout.max(limits.request_timeout);
        let longest = longest.min(MAX_REQUEST_TIME);
        let (time, now) = (time.min(longest), Instant::now());
        Deadline {
            time,
            at: now + time,
            latest: now + longest,
        }
    }

    /// The hash of tenant and idempotency key, and a fingerprint of the request that it was used for.
    pub(crate) async fn idempotency(
        &self,
        body: &ReceivedBody,
    ) -> Result<Option<IdempotencyTag>, ApiError> {
        let Some(value) = self.parts.headers.get(IDEMPOTENCY_KEY) else {
            return Ok(None);
        };
        let text = value.as_bytes().trim_ascii();
        let visible = text.iter().all(|byte| (b' '..=b'~').contains(byte));
        if text.is_empty() || text.len() > MAX_IDEMPOTENCY_KEY || !visible {
            return Err(invalid(&IDEMPOTENCY_KEY));
        }
        let mut key = blake3::Hasher::new_derive_key("psp-edge gateway 2026 idempotency key");
        key.update(&self.caller.tenant.0.to_be_bytes());
        key.update(text);
        // Each prefix has its own idempotency keys, so a repetition never finds a session outside it.
        if let Some(KeyScope::Prefix(prefix)) = &self.caller.access.scope {
            key.update(&[0]).update(prefix.as_str().as_bytes());
        }
        let mut asked = blake3::Hasher::new_derive_key("psp-edge gateway 2026 idempotent request");
        let uri = &self.parts.uri;
        for part in [
            self.parts.method.as_str(),
            uri.path(),
            uri.query().unwrap_or(""),
        ] {
            asked.update(&(part.len() as u64).to_be_bytes());
            asked.update(part.as_bytes());
        }
        let fingerprint = if body.bytes.len() > HASH_INLINE {
            let bytes = body.bytes.clone();
            let hashed = tokio::task::spawn_blocking(move || asked.update(&bytes).finalize()).await;
            hashed.map_err(|_stopping| ApiError::from(Code::Internal))?
        } else {
            asked.update(&body.bytes).finalize()
        };
        Ok(Some(IdempotencyTag {
            key: *key.finalize().as_bytes(),
            fingerprint: *fingerprint.as_bytes(),
        }))
    }
}

/// The longest time for a request. It is shorter than the model's limit for `not_after`, because the clocks of nodes
/// differ.
pub(crate) const MAX_REQUEST_TIME: Duration = Duration::from_mins(1);
const _: () = assert!(MAX_REQUEST_TIME.as_secs() < model::limits::MAX_NOT_AFTER.as_secs());

/// The deadline of a request.
#[derive(Clone, Copy)]
pub(crate) struct Deadline {
    /// The time from now to the deadline.
    pub(crate) time: Duration,
    /// The deadline, by the monotonic clock.
    pub(crate) at: Instant,
    /// The deadline for a change of the largest possible document. Only the store knows the size of a stored document.
    pub(crate) latest: Instant,
}

/// Waits for something. With several regions, the permit is released once the wait takes longer than work within a
/// region does.
pub(crate) async fn wait_for_regions<T>(
    app: &App,
    permit: &dyn RunPermit,
    wait: impl Future<Output = T>,
) -> T {
    let wait = pin!(wait);
    if app.sessions.regions().len() < 2 {
        return wait.await;
    }
    release_after(sleep(LOCAL_WORK_TIME), permit, wait).await
}

/// Whether a request is to be authenticated by the console's cookie, and by nothing else.
pub(crate) fn is_from_console(headers: &http::HeaderMap) -> bool {
    headers.contains_key(&PAGE_SECRET)
}

/// A random id for a write. All retries within the cluster use the same one.
pub(crate) fn new_request_id() -> RequestId {
    RequestId(rand::random())
}

fn invalid(name: &HeaderName) -> ApiError {
    ApiError::new(
        Code::InvalidHeader,
        format!("The header {name} is not valid"),
    )
}
