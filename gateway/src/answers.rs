//! Writes the JSON of answers that contain documents.
//!
//! Documents are inserted as the model serialized them, without parsing or copying them.

use api::sessions::{List, Outcome, Status, TenantChanges, Written};
use bytes::Bytes;
use document::{ListEntry, Served, forms};
use interface::{ChangedSessions, ListReply, ListedSession, StoredSession};
use model::id::SessionId;

use crate::error::ApiError;
use crate::etag::Format;

/// The JSON of a stored session in the given format.
pub(crate) fn document(stored: &StoredSession, format: Format) -> Result<Bytes, ApiError> {
    let served = served(stored);
    let text = match format {
        Format::Psp => document::serve(&served),
        Format::V1 => document::serve_v1(&served)?,
        Format::Tool(output) => forms::export(&stored.sections, output)?.body,
    };
    Ok(text.into())
}

/// A stored session in the form that the functions of `document` take.
pub(crate) const fn served(stored: &StoredSession) -> Served<'_> {
    Served {
        id: stored.session,
        version: stored.version,
        created: stored.created,
        updated: stored.updated,
        expires: stored.expires,
        sections: &stored.sections,
    }
}

/// The result of a change of this session.
pub(crate) fn outcome(session: SessionId, status: Status) -> Outcome {
    let id = session.to_string();
    Outcome {
        id,
        status: status.into(),
    }
}

/// The parts of a [`Written`], with the document as its `session`.
pub(crate) fn write_reply(
    outcome: Outcome,
    document: Option<Bytes>,
    warnings: Vec<String>,
    kept: Option<Vec<String>>,
) -> Vec<Bytes> {
    let written = Written {
        outcome,
        warnings,
        kept,
        session: None,
    };
    let mut head = serde_json::to_string(&written).expect("it has only strings");
    let Some(document) = document else {
        return vec![head.into()];
    };
    head.pop();
    head.push_str(",\"session\":");
    vec![head.into(), document, Bytes::from_static(b"}")]
}

/// The requested page of a list. The answer repeats it.
#[derive(Clone, Copy)]
pub(crate) struct Page {
    pub(crate) limit: usize,
    pub(crate) offset: usize,
}

/// The JSON of a [`List`].
pub(crate) fn list_reply(reply: &ListReply, page: Page, next_cursor: Option<String>) -> Bytes {
    let head = List {
        count: reply.sessions.len(),
        limit: page.limit,
        next_cursor,
        offset: page.offset,
        total: reply.total,
        sessions: Vec::new(),
    };
    with_sessions(&head, &reply.sessions)
}

/// The JSON of a [`TenantChanges`].
pub(crate) fn tenant_changes(changed: &ChangedSessions) -> Bytes {
    let head = TenantChanges {
        resync: changed.resync,
        removed: changed.removed.iter().map(ToString::to_string).collect(),
        sessions: Vec::new(),
    };
    // A session's `source` is the client's JSON. A line end between its members would end the event.
    with_sessions(&head, &changed.sessions)
        .into_iter()
        .filter(|byte| !b"\r\n".contains(byte))
        .collect()
}

/// Fills the empty list that is the last member of `head`.
fn with_sessions(head: &impl serde::Serialize, sessions: &[ListedSession]) -> Bytes {
    let head = serde_json::to_string(head).expect("it has only strings and numbers");
    let head = head.strip_suffix("]}").expect("`sessions` is last");
    let mut out = Vec::with_capacity(512_usize.saturating_mul(sessions.len().max(1)));
    out.extend_from_slice(head.as_bytes());
    for (place, listed) in sessions.iter().enumerate() {
        if place > 0 {
            out.push(b',');
        }
        document::write_list_entry(&mut out, &line(listed));
    }
    out.extend_from_slice(b"]}");
    out.into()
}

const fn line(listed: &ListedSession) -> ListEntry<'_> {
    ListEntry {
        id: listed.session,
        version: listed.version,
        created: listed.created,
        updated: listed.updated,
        expires: listed.expires,
        last_used: listed.last_used,
        expired: listed.expired,
        unusable: listed.unusable,
        size: listed.bytes,
        summary: &listed.summary,
        health: listed.health.as_slice(),
    }
}
