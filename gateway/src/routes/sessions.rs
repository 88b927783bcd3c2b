//! The routes that write a session: create, change, delete, clean. A `PUT` by name also creates.
//!
//! A write has one request id, so it is applied once. 200 and 201 mean that a quorum has it on disk. After 504 the
//! outcome is unknown. `Location` never contains a key.

use std::pin::pin;

use api::sessions::{Cleaned, Status};
use axum::response::Response;
use bytes::Bytes;
use document::forms::{Form, Imported};
use http::StatusCode;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use interface::{UseKind, WriteOp, WriteOptions, WriteReply, WriteRequest};
use model::codec::Blob;
use model::id::Version;
use model::tagged::Added;
use tokio::time::timeout_at;

use super::birth;
use super::forms::{self, render};
use super::named_writes::{STRICT, only_creates, prefers};
use super::reads::fetch;
use super::sharing::input::lock_token;
use super::sharing::locks;
use super::sharing::saves::{self, SiteOptions};
use super::submit::{Target, submit};
use super::unchanged_saves::{self, SavedVersion};
use crate::address::Address;
use crate::answers::{self, outcome};
use crate::body::ReceivedBody;
use crate::call::{CONSISTENCY, Call, IDEMPOTENCY_KEY, new_request_id};
use crate::error::{ApiError, Code};
use crate::etag::Format;
use crate::headers::{LOCK, REPLAYED};
use crate::media::{self, Accepts};
use crate::respond::{Answer, empty, insert_name};

const PREFERENCE_APPLIED: HeaderName = HeaderName::from_static("preference-applied");
const LEADER: HeaderName = HeaderName::from_static("psp-leader");
/// The preference for writing nothing if the session has the content already.
pub(super) const SKIP_UNCHANGED: &str = "skip-unchanged";
/// The preference for releasing the lock after a save.
const RELEASE: &str = "release";

/// How long the store may still report the result after a write's deadline. Then the answer is 504.
pub(super) const RESULT_GRACE: std::time::Duration = std::time::Duration::from_millis(500);

/// The API version of a creation's body.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Creation {
    /// A version 1 body.
    V1,
    /// A version 2 body.
    V2,
}

pub(super) async fn create(mut call: Call) -> Result<Response, ApiError> {
    create_as(&mut call, Creation::V2).await
}

pub(super) async fn create_as(call: &mut Call, creation: Creation) -> Result<Response, ApiError> {
    super::new_sessions::admit(call).await?;
    if creation == Creation::V1 {
        media::check(&call.parts, Accepts::JsonOrText)?;
    }
    let named = forms::named_form(call)?;
    let body = call.body().await?;
    let (op, warnings) = match creation {
        Creation::V1 => (WriteOp::CreateV1(Blob(body.bytes.clone())), Vec::new()),
        Creation::V2 => {
            let mut imported = forms::import(call, &body.bytes, named).await?;
            if imported.is_empty {
                imported
                    .warnings
                    .push(Imported::empty_warning(true).to_owned());
            }
            (WriteOp::Create(Blob(imported.body)), imported.warnings)
        }
    };
    let form = if creation == Creation::V1 {
        Format::V1
    } else {
        Format::Psp
    };
    let done = write(call, Write::new(None, op, body)).await?;
    AppliedWrite { warnings, ..done }.created(call, form).await
}

pub(super) async fn put(mut call: Call) -> Result<Response, ApiError> {
    let address = call.address()?;
    let asks_to_replace = asks_to_replace(&call)?;
    let sites = saves::options(&call)?;
    let named = forms::named_form(&call)?;
    let body = call.body().await?;
    if let Some(skipped) = unchanged_saves::skip(&call, &address, &body).await? {
        return skipped.answer_put(&call).await;
    }
    let Imported {
        body: document,
        mut warnings,
        storage,
        is_empty,
    } = forms::import(&call, &body.bytes, named).await?;
    if asks_to_replace && named.is_none() && storage.is_none() {
        forms::check_login(document.clone()).await?;
    }
    let (session, op) = (Some(address), WriteOp::Put(Blob(document)));
    let releases = call.parts.headers.contains_key(LOCK) && prefers(&call, RELEASE)?;
    let change = Write {
        replaces_login: storage.is_some() || asks_to_replace,
        // A retry finds its lock released, so only the stored key can make it succeed.
        stores_key: releases && call.parts.headers.contains_key(IDEMPOTENCY_KEY),
        sites,
        ..Write::new(session, op, body)
    };
    let mut done = write(&call, change).await?;
    if releases && Box::pin(locks::release_after_save(&call)).await {
        let applied = HeaderValue::from_static(RELEASE);
        done.headers.append(PREFERENCE_APPLIED, applied);
    }
    if is_empty {
        warnings.push(Imported::empty_warning(done.has_created()).to_owned());
    }
    done.warnings = warnings;
    done.answer_put(&call).await
}

/// Whether the query has `replace=login`.
fn asks_to_replace(call: &Call) -> Result<bool, ApiError> {
    match call.query()?.get("replace") {
        None => Ok(false),
        Some(value) if value.eq_ignore_ascii_case("login") => Ok(true),
        Some(_) => Err(ApiError::new(
            Code::InvalidQuery,
            "replace must be `login`; leave it out to replace only the fields that the body has",
        )),
    }
}

pub(super) async fn patch(mut call: Call) -> Result<Response, ApiError> {
    let session = Some(call.address()?);
    media::check(&call.parts, Accepts::Json)?;
    if forms::named_form(&call)?.is_some_and(|form| form != Form::Psp) {
        return Err(ApiError::new(
            Code::InvalidQuery,
            "a merge patch has no other format: leave out `format`",
        ));
    }
    let body = call.body().await?;
    let op = WriteOp::Patch(Blob(body.bytes.clone()));
    let done = write(&call, Write::new(session, op, body)).await?;
    done.answer(StatusCode::OK, Status::Updated, Format::Psp)
        .await?
        .send(&call)
        .await
}

/// Deletes the session, if it has a version that `If-Match` permits.
pub(super) async fn remove(call: &Call, ignores_lock: bool) -> Result<AppliedWrite, ApiError> {
    let (session, body) = (Some(call.address()?), ReceivedBody::default());
    let deletion = Write {
        ignores_lock,
        ..Write::new(session, WriteOp::Delete, body)
    };
    write(call, deletion).await
}

pub(super) async fn delete(call: Call) -> Result<Response, ApiError> {
    let done = remove(&call, false).await?;
    let minimal = done.minimal;
    let answer = done
        .answer(StatusCode::OK, Status::Deleted, Format::Psp)
        .await?;
    if minimal {
        let mut response = empty(StatusCode::NO_CONTENT);
        *response.headers_mut() = answer.headers;
        return Ok(response);
    }
    answer.send(&call).await
}

pub(super) async fn clean(call: Call) -> Result<Response, ApiError> {
    let session = Some(call.address()?);
    let body = ReceivedBody::default();
    let done = write(&call, Write::new(session, WriteOp::Clean, body)).await?;
    // There is no report for a repeated request whose versions are not kept any more.
    let report = done.reply.clean.unwrap_or_default();
    let cleaned = Cleaned {
        outcome: outcome(done.reply.session, Status::Cleaned),
        removed_cookies: report.removed,
        remaining_cookies: report.remaining,
    };
    let answer = Answer {
        headers: done.headers,
        ..Answer::ok(&cleaned)
    };
    answer
        .tagged(done.reply.version, Format::Psp)
        .send(&call)
        .await
}

#[expect(clippy::struct_excessive_bools, reason = "the options are independent")]
pub(super) struct Write {
    /// `None` for a new session.
    session: Option<Address>,
    op: WriteOp,
    body: ReceivedBody,
    /// See [`WriteOptions::replaces_login`].
    replaces_login: bool,
    /// See [`WriteOptions::ignores_lock`].
    ignores_lock: bool,
    /// Whether the write must store its idempotency key, and so is never skipped.
    stores_key: bool,
    sites: Option<Box<SiteOptions>>,
    /// See [`Self::unchanged`].
    repeats: Option<SavedVersion>,
}

impl Write {
    pub(super) const fn new(session: Option<Address>, op: WriteOp, body: ReceivedBody) -> Self {
        Self {
            session,
            op,
            body,
            replaces_login: false,
            ignores_lock: false,
            stores_key: false,
            sites: None,
            repeats: None,
        }
    }

    /// A write that is skipped if the session still has this version, and refused otherwise.
    pub(super) fn unchanged(address: Address, saved: SavedVersion, body: ReceivedBody) -> Self {
        let nothing = WriteOp::Patch(Blob(Bytes::from_static(b"{}")));
        Self {
            repeats: Some(saved),
            ..Self::new(Some(address), nothing, body)
        }
    }

    /// Also removes the parts of the stored login that the body lacks.
    pub(super) fn of_whole_login(self) -> Self {
        Self {
            replaces_login: true,
            ..self
        }
    }
}

/// An applied write, with the headers for its answer.
pub(super) struct AppliedWrite {
    pub(super) reply: WriteReply,
    pub(super) headers: HeaderMap,
    /// Whether the client wants no document back.
    minimal: bool,
    is_by_site: bool,
    /// What the conversion of the body has removed or changed.
    warnings: Vec<String>,
}

impl AppliedWrite {
    fn has_created(&self) -> bool {
        self.reply.version == Version::FIRST && !self.reply.report.is_skipped
    }

    /// Sends the answer to a `PUT`.
    async fn answer_put(self, call: &Call) -> Result<Response, ApiError> {
        if self.has_created() {
            return self.created(call, Format::Psp).await;
        }
        let answer = self.answer(StatusCode::OK, Status::Updated, Format::Psp);
        answer.await?.send(call).await
    }

    /// Sends the answer to a write that has created its session.
    async fn created(self, call: &Call, form: Format) -> Result<Response, ApiError> {
        let location = HeaderValue::from_str(&format!("/api/v2/sessions/{}", self.reply.session));
        let location = location.expect("an id is a header value");
        let answer = self
            .answer(StatusCode::CREATED, Status::Created, form)
            .await?;
        answer.header(header::LOCATION, location).send(call).await
    }

    async fn answer(
        self,
        status: StatusCode,
        word: Status,
        form: Format,
    ) -> Result<Answer, ApiError> {
        let WriteReply {
            session,
            version,
            stored,
            report,
            ..
        } = self.reply;
        let deleted = word == Status::Deleted;
        let mut warnings = self.warnings;
        warnings.extend(report.warnings);
        let (document, shown) = match stored.filter(|_| !self.minimal && !deleted) {
            Some(stored) => {
                let shown = stored.version;
                forms::add_document_warnings(&stored, &mut warnings).await?;
                (Some(render(stored, form).await?), shown)
            }
            None => (None, version),
        };
        let kept = Some(report.kept).filter(|kept| self.is_by_site || !kept.is_empty());
        let parts = answers::write_reply(outcome(session, word), document, warnings, kept);
        let answer = Answer {
            headers: self.headers,
            ..Answer::json(status, parts)
        };
        // A deletion has no content that a tag could name.
        Ok(if deleted {
            answer
        } else {
            answer.tagged(shown, form)
        })
    }
}

pub(super) async fn write(call: &Call, mut write: Write) -> Result<AppliedWrite, ApiError> {
    let only_creates = only_creates(call)?;
    let minimal = call.prefers_minimal()?;
    let seen = call.seen_versions()?;
    let idempotency = call.idempotency(&write.body).await?;
    let (creates, is_by_site) = (write.session.is_none(), write.sites.is_some());
    let session = match &write.session {
        Some(Address::Id(session)) => *session,
        // The name finds the first attempt of a repeated request, so the session is born near the client.
        Some(Address::Name(_)) => birth::new_session_id(call, None),
        None => birth::new_session_id(call, idempotency),
    };
    // A converted body can be much larger than the one that was received.
    let bytes = match &write.op {
        WriteOp::Create(document) | WriteOp::Put(document) => document.0.len(),
        _ => 0,
    };
    let share = call.app.admission.for_tenant(call.caller.tenant);
    share.grow(&mut write.body.reservation, bytes)?;
    let deadline = call.deadline(bytes.max(write.body.bytes.len()));
    let wants_report = !matches!(write.op, WriteOp::Delete | WriteOp::Clean);
    let has_body = wants_report && !matches!(write.op, WriteOp::Rollback(_));
    let request = WriteRequest {
        tenant: call.caller.tenant,
        session,
        request: new_request_id(),
        not_after: call.app.clock.now().plus(deadline.time),
        if_match: match write.repeats {
            Some(saved) => Some(vec![saved.version]),
            None if creates => None,
            None if only_creates => Some(Vec::new()),
            None => call.if_match()?,
        },
        idempotency,
        want_document: !minimal && has_body,
        op: write.op,
        policy: call.caller.access.policy(),
        options: Added(WriteOptions {
            wants_report,
            replaces_login: write.replaces_login,
            by: Some(call.caller.actor()),
            skip_unchanged: has_body
                && !write.stores_key
                && prefers(call, SKIP_UNCHANGED)?
                && !prefers(call, STRICT)?,
            only_skips: write.repeats.is_some(),
            lock: lock_token(call)?,
            ignores_lock: write.ignores_lock,
            no_delete: call.caller.access.no_delete,
            by_site: write.sites.as_ref().map(|sites| sites.by_site.clone()),
            ..WriteOptions::default()
        }),
        scope: call.caller.access.scope.clone(),
    };
    let target = match write.session {
        None => Target::New,
        Some(Address::Id(_)) => Target::Id,
        Some(Address::Name(name)) => Target::Name {
            name,
            only_creates,
            base_session: match write.repeats {
                Some(saved) => Some(saved.session),
                None => write.sites.and_then(|sites| sites.base_session),
            },
        },
    };
    let mut reply = pin!(submit(call, &target, request, deadline)).await?;
    drop(write.body);
    call.note_use(reply.session, UseKind::Write);
    if creates && reply.replayed && reply.stored.is_none() && !minimal {
        // The session has moved or ended since the first attempt. Read it from where it lives now.
        let read = Box::pin(fetch(call, Address::Id(reply.session)));
        let found = timeout_at(deadline.at, read).await;
        let found = found.ok().and_then(Result::ok);
        reply.stored = found.and_then(|it| it.stored.ok()).map(|it| *it);
    }
    let mut headers = session_headers(call, &reply);
    let token = call.consistency_token(&seen, reply.session, reply.version);
    headers.insert(CONSISTENCY, token);
    append_preferences(&mut headers, &reply, minimal);
    saves::insert_kept(&mut headers, &reply.report.kept);
    if idempotency.is_some() && reply.replayed {
        headers.insert(REPLAYED, HeaderValue::from_static("true"));
    }
    Ok(AppliedWrite {
        reply,
        headers,
        minimal,
        is_by_site,
        warnings: Vec::new(),
    })
}

fn append_preferences(headers: &mut HeaderMap, reply: &WriteReply, minimal: bool) {
    let preferences = [
        (minimal, "return=minimal"),
        (reply.report.is_skipped, SKIP_UNCHANGED),
    ];
    for (_, name) in preferences.iter().filter(|(is_applied, _)| *is_applied) {
        headers.append(PREFERENCE_APPLIED, HeaderValue::from_static(name));
    }
}

/// The headers with the written session's name and leader.
pub(super) fn session_headers(call: &Call, reply: &WriteReply) -> HeaderMap {
    // The capacity includes the headers that `Answer::send` and the server add later.
    let mut headers = HeaderMap::with_capacity(12);
    let stored = reply.stored.as_ref();
    let own_name = stored.and_then(|stored| stored.sections.summary().unique_name.as_ref());
    if let Some(name) = call.name().or(own_name) {
        insert_name(&mut headers, name);
    }
    let leader = call.app.sessions.leader_url(reply.session);
    if let Some(leader) = leader.and_then(|url| HeaderValue::from_bytes(url.as_bytes()).ok()) {
        headers.insert(LEADER, leader);
    }
    headers
}
