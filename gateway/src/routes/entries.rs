//! Names what a session stores, and shows one value. Showing it is audited, and counts as a load.

use api::entries::{Entries, RevealedValue, SiteEntry};
use api::history::ChangedEntry;
use axum::response::Response;
use document::site::{self, EntryKind};
use http::header::{self, HeaderValue};
use interface::{NoPermit, ReadRequest, StoredSession, UseKind};
use model::date::format_date;
use model::tagged::Added;

use super::changes::kind_name;
use super::forms::sized;
use super::revisions::fetch_with;
use crate::call::Call;
use crate::error::{ApiError, Code};
use crate::limits::Reservation;
use crate::respond::Answer;
use crate::tenancy;

/// Most bytes of a value that are shown.
const MAX_VALUE_BYTES: usize = 64 * 1024;

/// Reads the session in the path without billing it, and reserves its memory.
async fn read(call: &Call) -> Result<(StoredSession, Reservation), ApiError> {
    let request = ReadRequest {
        unbilled: Added(true),
        ..call.read_request()?
    };
    let (stored, mut reservation) = (fetch_with(call, request).await?, Reservation::default());
    let share = call.app.admission.for_tenant(call.caller.tenant);
    share.grow(&mut reservation, stored.sections.len())?;
    Ok((stored, reservation))
}

pub(super) async fn list(call: Call) -> Result<Response, ApiError> {
    let (stored, reservation) = read(&call).await?;
    let (sections, summary) = (stored.sections.clone(), stored.sections.summary());
    let found = sized(sections.len(), move || site::changes(None, &sections)).await??;
    drop(reservation);
    let (encrypted, found) = (found.is_none(), found.unwrap_or_default());
    let entries = found.entries.into_iter().map(|entry| SiteEntry {
        site: entry.site,
        entry: ChangedEntry {
            kind: kind_name(entry.kind).into(),
            location: entry.location,
            name: entry.name,
        },
    });
    let answer = Answer::ok(&Entries {
        id: stored.session.to_string(),
        name: summary
            .unique_name
            .as_ref()
            .map(|name| name.as_str().to_owned()),
        label: summary.name.clone(),
        tags: summary.tags.clone(),
        version: stored.version.to_string(),
        created: format_date(stored.created),
        updated: format_date(stored.updated),
        expires: stored.expires.map(format_date),
        bytes: stored.sections.len(),
        encrypted,
        truncated: found.is_truncated,
        entries: entries.collect(),
    });
    answer.send(&call).await
}

pub(super) async fn reveal(mut call: Call) -> Result<Response, ApiError> {
    let ChangedEntry {
        kind,
        location,
        name,
    } = tenancy::parse_json(&call.json_body().await?.bytes)?;
    let kinds = [
        EntryKind::Cookie,
        EntryKind::LocalStorage,
        EntryKind::SessionStorage,
    ];
    let Some(kind) = kinds.into_iter().find(|known| kind_name(*known) == kind) else {
        return Err(ApiError::new(
            Code::InvalidRequest,
            "`kind` must be cookie, localStorage or sessionStorage",
        ));
    };
    let (
        StoredSession {
            session,
            version,
            sections,
            ..
        },
        reservation,
    ) = read(&call).await?;
    let value = sized(sections.len(), move || {
        site::value_of(&sections, kind, &location, &name)
    })
    .await??;
    let mut value = value.ok_or(Code::EntryNotFound)?;
    let truncated = value.len() > MAX_VALUE_BYTES;
    value.truncate(value.floor_char_boundary(MAX_VALUE_BYTES));
    drop(reservation);

    call.app.call_limits.check_reveal_rate(call.caller.tenant)?;
    // The log outlives an erasure, so it has no name from the session.
    let (admin, target) = (
        call.audited_admin()?,
        format!("{session}, version {version}, {}", kind_name(kind)),
    );
    let load = ReadRequest {
        unbilled: Added(false),
        known_versions: vec![version],
        ..call.read_request()?
    };
    let audited = admin.grant(
        call.caller.tenant,
        "session.reveal",
        &target,
        call.app.sessions.read(load, &NoPermit),
    );
    call.wait_for_regions(audited).await?;
    call.note_use(session, UseKind::Read);
    let answer = Answer::ok(&RevealedValue { value, truncated });
    answer
        .header(header::CACHE_CONTROL, HeaderValue::from_static("no-store"))
        .send(&call)
        .await
}
