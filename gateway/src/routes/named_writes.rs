//! Writes by name: decides whether one may create its session, and words its refusals.

use http::{Method, header};
use interface::{Failure, NamedWrite, Refused, WriteReply, WriteRequest};
use model::id::{SessionId, Version};
use model::name::SessionName;

use super::new_sessions;
use crate::address::{by_name, visible};
use crate::call::Call;
use crate::error::{ApiError, Code};
use crate::etag::{self, Condition};
use crate::headers::{PREFER, has_preference};

/// Whether the request is a `PUT` by name with `If-None-Match: *`. The header has no meaning for other changes.
pub(super) fn only_creates(call: &Call) -> Result<bool, ApiError> {
    if call.parts.method == Method::POST {
        return Ok(false);
    }
    match call.if_none_match()? {
        None => Ok(false),
        Some(Condition::Any) if call.parts.method == Method::PUT && call.name().is_some() => {
            Ok(true)
        }
        Some(_) => Err(ApiError::new(
            Code::InvalidHeader,
            "If-None-Match has no meaning for a change; use If-Match, or `If-None-Match: *` in a PUT by name",
        )),
    }
}

/// Carries out a write by name. A `PUT` without `If-Match` creates the session if no session has the name.
/// With `base_session`, the name must still belong to that session.
pub(super) async fn write_named(
    call: &Call,
    name: SessionName,
    request: WriteRequest,
    only_creates: bool,
    base_session: Option<SessionId>,
) -> Result<WriteReply, ApiError> {
    if name.has_mail_characters() {
        super::sharing::check_format(&call.app)?;
    }
    let is_put = call.parts.method == Method::PUT;
    let condition = call.condition(&header::IF_MATCH)?;
    let base = request
        .options
        .0
        .by_site
        .as_ref()
        .and_then(|save| save.base);
    let has_base = base.is_some_and(|base| base != Version::ZERO);
    if base_session.is_some_and(|session| visible(&call.caller, session).is_err()) {
        return Err(Code::BaseTooOld.into());
    }
    let may_create = is_put && condition.is_none() && !has_base && !request.options.only_skips;
    let needs_admission = may_create && new_sessions::needs_admission(call)?;
    let write = NamedWrite {
        name,
        request,
        may_create: may_create && !needs_admission,
        is_repeat: prefers(call, STRICT)?,
        if_match: match &condition {
            Some(Condition::Tags(tags)) if !only_creates => etag::versions_by_session(tags),
            Some(_) | None => Vec::new(),
        },
        only: base_session.or(call.caller.access.session),
    };
    let store = by_name(&*call.app.sessions)?;
    let creation = needs_admission.then(|| write.clone());
    let mut written = store.write_named(write, call.permit()).await;
    // These checks are only for new sessions, and may wait for other regions.
    if let (Some(mut creation), Err(Failure::Refused(Refused::NotFound))) = (creation, &written) {
        new_sessions::admit(call).await?;
        creation.may_create = true;
        written = store.write_named(creation, call.permit()).await;
    }
    match written {
        Ok(reply) => {
            call.set_resolved(reply.session);
            Ok(reply)
        }
        Err(Failure::Refused(Refused::NotFound)) if has_base => Err(ApiError::new(
            Code::BaseTooOld,
            "The session of the base no longer has this name: load the name again, or save with base=0.0 if it is free",
        )),
        Err(Failure::Refused(Refused::NotFound)) if is_put && !may_create => Err(ApiError::new(
            Code::VersionMismatch,
            "No session has this name: leave out If-Match to create it",
        )),
        Err(Failure::Refused(Refused::VersionMismatch { .. })) if only_creates => {
            Err(ApiError::new(
                Code::VersionMismatch,
                "A session has this name already: leave out If-None-Match to replace it",
            ))
        }
        // The error has no `ETag`: one without the session's id could match a later session of this name.
        Err(Failure::Refused(Refused::VersionMismatch { current })) => {
            Err(ApiError::from(Code::VersionMismatch).with_version(current))
        }
        Err(failure) => Err(failure.into()),
    }
}

/// The preference that marks a repetition. Its first try may still arrive, so it must store its key and is never skipped.
pub(super) const STRICT: &str = "handling=strict";

/// Whether `Prefer` has this preference.
pub(super) fn prefers(call: &Call, preference: &str) -> Result<bool, ApiError> {
    Ok(call.header(&PREFER)?.is_some() && has_preference(&call.parts.headers, preference))
}
