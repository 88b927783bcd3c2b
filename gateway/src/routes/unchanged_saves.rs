//! Recognizes a save of the very storage state that this gateway has cached for loads, without parsing it.
//!
//! The session's leader then gets only the cached version, and applies all its rules for skipping a write. If it refuses,
//! nothing has changed, and the save takes the ordinary path.

use document::forms::Output;
use document::playwright::Encoding;
use http::header;
use model::format::Format as DataFormat;
use model::id::{SessionId, Version};

use super::forms::SNIFF_INLINE_BYTES;
use super::named_writes::{STRICT, prefers};
use super::sessions::{AppliedWrite, SKIP_UNCHANGED, Write, write};
use crate::address::Address;
use crate::body::ReceivedBody;
use crate::call::Call;
use crate::error::ApiError;
use crate::etag::Format;
use crate::headers::LOCK;
use crate::response_cache::ResponseKey;

/// The version whose state a save repeats.
#[derive(Clone, Copy)]
pub(super) struct SavedVersion {
    pub(super) session: SessionId,
    pub(super) version: Version,
}

/// Answers a `PUT` of a storage state, if it can be skipped.
pub(super) async fn skip(
    call: &Call,
    address: &Address,
    body: &ReceivedBody,
) -> Result<Option<AppliedWrite>, ApiError> {
    if !may_skip(call)? {
        return Ok(None);
    }
    let Some(saved) = cached_version(call, address, &body.bytes) else {
        return Ok(None);
    };
    // The idempotency key belongs to the client's body. The caller holds its memory.
    let body = ReceivedBody {
        bytes: body.bytes.clone(),
        ..ReceivedBody::default()
    };
    match Box::pin(write(call, Write::unchanged(address.clone(), saved, body))).await {
        Ok(done) => {
            call.app.responses.short_saves.increment(1);
            Ok(Some(done))
        }
        Err(error) if error.code().status() < 500 => Ok(None),
        Err(error) => Err(error),
    }
}

/// Whether the client prefers to skip, and sets no condition.
fn may_skip(call: &Call) -> Result<bool, ApiError> {
    let conditions = [header::IF_MATCH, header::IF_NONE_MATCH, LOCK];
    let has_condition = conditions
        .iter()
        .any(|name| call.parts.headers.contains_key(name));
    Ok(!has_condition
        && call.parts.uri.query() == Some("format=playwright")
        && prefers(call, SKIP_UNCHANGED)?
        && !prefers(call, STRICT)?
        && call.app.tenancy.format() >= DataFormat::SAVES_BY_VERSION)
}

/// The newest cached version whose state is this body, in any of the spellings in which the client may have loaded it.
fn cached_version(call: &Call, address: &Address, body: &[u8]) -> Option<SavedVersion> {
    // Only documents up to `SNIFF_INLINE_BYTES` get a hash, and their states are hardly longer.
    if body.len() > 2 * SNIFF_INLINE_BYTES {
        return None;
    }
    let mut key = ResponseKey {
        tenant: call.caller.tenant,
        address: address.clone(),
        format: Format::Psp,
        coding: call.coding(),
    };
    let encodings = [None, Some(Encoding::Objects), Some(Encoding::Arrays)];
    let cached = encodings.into_iter().filter_map(|encoding| {
        key.format = Format::Tool(Output::Playwright(encoding));
        call.app.responses.get(&key)
    });
    let newest = cached.max_by_key(|cached| cached.version)?;
    let is_same = newest.is_plain(call.app.clock.now()) && newest.state_hash? == blake3::hash(body);
    is_same.then_some(SavedVersion {
        session: newest.session,
        version: newest.version,
    })
}
