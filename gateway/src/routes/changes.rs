//! Names the cookies, storage keys and databases in which two versions of a session differ. It never shows a value.

use std::collections::BTreeMap;

use api::history::{ChangedEntry, Changes, SiteChanges};
use axum::response::Response;
use document::site::{self, Difference, EntryChange, EntryKind};
use interface::History;
use model::id::Version;

use super::forms::sized;
use super::revisions::{fetch, fetch_history};
use super::sharing::input;
use crate::call::Call;
use crate::error::{ApiError, Code};
use crate::limits::Reservation;
use crate::respond::Answer;

const ENCRYPTED: &str = "The client has encrypted the login, so the server cannot compare it: read both versions instead";

pub(super) async fn show(call: Call) -> Result<Response, ApiError> {
    let asked = asked_since(&call)?;
    let history = Box::pin(call.wait_for_regions(fetch_history(&call))).await?;
    let version: Version = call
        .item()
        .parse()
        .map_err(|_invalid| Code::RevisionNotFound)?;
    let (mut since, mut skips_versions) = baseline(&history, version, asked);

    let share = call.app.admission.for_tenant(call.caller.tenant);
    let mut reservation = Reservation::default();
    let new = fetch(&call, version).await?.sections;
    share.grow(&mut reservation, new.len())?;
    let old = match since {
        Some(older) => match fetch(&call, older).await {
            // A write has just dropped the nearest version, or it is outside the key's scope.
            Err(error) if asked.is_none() && error.code() == Code::RevisionNotFound => {
                (since, skips_versions) = (None, true);
                None
            }
            found => Some(found?.sections),
        },
        None => None,
    };
    let size = new.len() + old.as_ref().map_or(0, document::Sections::len);
    share.grow(&mut reservation, size)?;
    let found = sized(size, move || site::changes(old.as_ref(), &new)).await??;
    drop(reservation);

    let found = found.ok_or_else(|| ApiError::new(Code::InvalidRequest, ENCRYPTED))?;
    let changes = Changes {
        version: version.to_string(),
        since: since.map(|since| since.to_string()),
        skips_versions,
        truncated: found.is_truncated,
        sites: by_site(found.entries),
    };
    Answer::ok(&changes).send(&call).await
}

fn asked_since(call: &Call) -> Result<Option<Version>, ApiError> {
    let query = call.query()?;
    let Some(text) = query.get("since") else {
        return Ok(None);
    };
    let tag = input::version(text, "since", Code::InvalidQuery)?;
    if !call.is_own(&tag) {
        return Err(Code::RevisionNotFound.into());
    }
    Ok(Some(tag.version))
}

/// The version to compare with, and whether other contents may lie between the two.
fn baseline(
    history: &History,
    version: Version,
    asked: Option<Version>,
) -> (Option<Version>, bool) {
    let entries = || history.older.iter().chain([&history.current]);
    let entry_of = |version: Version| {
        entries().find(|entry| (entry.first_version..=entry.version).contains(&version))
    };
    let first = entry_of(version).map_or(version, |entry| entry.first_version);
    let nearest = entries()
        .map(|entry| entry.version)
        .filter(|older| *older < first)
        .max();
    let since = asked.or(nearest);
    let is_adjacent = match since {
        None => first == Version::FIRST,
        Some(since) => entry_of(since).is_some_and(|older| {
            let next = Version::new(
                older.version.epoch,
                older.version.revision.saturating_add(1),
            );
            first == next || first == older.first_version
        }),
    };
    (since, !is_adjacent)
}

fn by_site(entries: Vec<EntryChange>) -> BTreeMap<String, SiteChanges> {
    let mut sites = BTreeMap::<String, SiteChanges>::new();
    for entry in entries {
        let site = sites.entry(entry.site).or_default();
        let list = match entry.difference {
            Difference::Added => &mut site.added,
            Difference::Changed => &mut site.changed,
            Difference::Removed => &mut site.removed,
        };
        list.push(ChangedEntry {
            kind: kind_name(entry.kind).into(),
            location: entry.location,
            name: entry.name,
        });
    }
    sites
}

pub(super) const fn kind_name(kind: EntryKind) -> &'static str {
    match kind {
        EntryKind::Cookie => "cookie",
        EntryKind::LocalStorage => "localStorage",
        EntryKind::SessionStorage => "sessionStorage",
        EntryKind::Database => "indexedDB",
        EntryKind::File => "file",
        EntryKind::Passkey => "passkey",
    }
}
