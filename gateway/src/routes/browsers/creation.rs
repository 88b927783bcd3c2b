//! Gives a free name an empty session, for a browser in which the login is still to be made.

use bytes::Bytes;
use interface::{Failure, NamedWrite, Refused, UseKind, WriteOp, WriteOptions, WriteRequest};
use model::codec::Blob;
use model::id::SessionKey;
use model::name::SessionName;
use model::tagged::Added;
use tokio::time::timeout_at;

use super::target::check_pool;
use crate::address::{Address, by_name};
use crate::browsers::admission::{check_session, paying_tenant};
use crate::call::{Call, new_request_id};
use crate::error::{ApiError, Code};
use crate::routes::birth;
use crate::routes::sessions::RESULT_GRACE;

const EMPTY_LOGIN: &[u8] = br#"{"cookies":[],"origins":[]}"#;

/// Resolves the name in the path. If it `may_create`, a name without a session first gets one.
pub(super) async fn resolve(call: &Call, may_create: bool) -> Result<(), ApiError> {
    if let Some(name) = call.name().filter(|_| may_create)
        && call.wait_for_regions(is_free(call, name)).await?
    {
        // A tenant that can have no browser gets no session to pay for.
        check_pool(call).await?;
        paying_tenant(&call.app, call.caller.tenant)?;
        Box::pin(create(call, name.clone())).await?;
    }
    call.resolve_name().await
}

async fn is_free(call: &Call, name: &SessionName) -> Result<bool, ApiError> {
    let found = Box::pin(async {
        let address = Address::Name(name.clone());
        let session = call.app.resolve(&address, &call.caller).await?;
        let key = SessionKey::new(call.caller.tenant, session);
        check_session(&call.app, key, call.caller.access.scope.clone()).await
    });
    match found.await {
        Err(error) if error.code() == Code::SessionNotFound => Ok(true),
        other => other.map(|()| false),
    }
}

async fn create(call: &Call, name: SessionName) -> Result<(), ApiError> {
    let access = &call.caller.access;
    let deadline = call.deadline(0);
    let key = SessionKey::new(call.caller.tenant, birth::new_session_id(call, None));
    let not_after = call.app.clock.now().plus(deadline.time);
    let op = WriteOp::Put(Blob(Bytes::from_static(EMPTY_LOGIN)));
    let request = WriteRequest {
        // No version matches, so the write replaces nothing.
        if_match: Some(Vec::new()),
        policy: access.policy(),
        scope: access.scope.clone(),
        options: Added(WriteOptions {
            by: Some(call.caller.actor()),
            no_delete: access.no_delete,
            ..WriteOptions::default()
        }),
        ..WriteRequest::new(key, new_request_id(), not_after, op)
    };
    let write = NamedWrite {
        name,
        request,
        may_create: true,
        is_repeat: false,
        if_match: Vec::new(),
        only: access.session,
    };
    let written = by_name(&*call.app.sessions)?.write_named(write, call.permit());
    let result = timeout_at(deadline.at + RESULT_GRACE, written).await;
    match result.unwrap_or(Err(Failure::Unknown)) {
        Ok(reply) => {
            call.set_resolved(reply.session);
            call.note_use(reply.session, UseKind::Write);
            Ok(())
        }
        // Another client was first.
        Err(Failure::Refused(Refused::VersionMismatch { .. })) => Ok(()),
        Err(failure) => Err(failure.into()),
    }
}
