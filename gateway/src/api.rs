//! The JSON shapes of answers, as docs/api.md describes them.
//!
//! Documents are inserted as the model serialized them, without parsing or copying them.

use bytes::Bytes;
use document::{CleanReport, ListEntry, Served, forms};
use interface::{ListReply, ListedSession, StoredSession};
use model::id::SessionId;
use serde_json::json;

use crate::error::ApiError;
use crate::etag::Format;

/// The JSON of a stored session in the given format.
pub(crate) fn document(stored: &StoredSession, format: Format) -> Result<Bytes, ApiError> {
    let served = served(stored);
    let text = match format {
        Format::Psp => document::serve(&served),
        Format::V1 => document::serve_v1(&served),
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

/// `{id, status, session}`, or `{id, status}` without a document. `warnings` is left out if there are none.
pub(crate) fn write_reply(
    id: SessionId,
    status: &str,
    document: Option<Bytes>,
    warnings: &[String],
) -> Vec<Bytes> {
    let mut head = json!({"id": id.to_string(), "status": status});
    if !warnings.is_empty() {
        head["warnings"] = json!(warnings);
    }
    let Some(document) = document else {
        return vec![head.to_string().into()];
    };
    let head = head.to_string();
    let head = head.strip_suffix('}').expect("an object ends with a brace");
    let head = format!("{head},\"session\":");
    vec![head.into(), document, Bytes::from_static(b"}")]
}

/// `{id, status, removedCookies, remainingCookies}`.
pub(crate) fn clean_reply(id: SessionId, report: CleanReport) -> Bytes {
    let shape = json!({
        "id": id.to_string(),
        "status": "cleaned",
        "removedCookies": report.removed,
        "remainingCookies": report.remaining,
    });
    shape.to_string().into()
}

/// The requested page of a list. The answer repeats it.
#[derive(Clone, Copy)]
pub(crate) struct Page {
    pub(crate) limit: usize,
    pub(crate) offset: usize,
}

/// `{count, total, limit, offset, nextCursor, sessions}`.
pub(crate) fn list_reply(reply: &ListReply, page: Page, next: Option<&str>) -> Bytes {
    let head = json!({
        "count": reply.sessions.len(),
        "total": reply.total,
        "limit": page.limit,
        "offset": page.offset,
        "nextCursor": next,
    })
    .to_string();
    let head = head.strip_suffix('}').expect("an object ends with a brace");
    let mut out = Vec::with_capacity(512_usize.saturating_mul(reply.sessions.len().max(1)));
    out.extend_from_slice(head.as_bytes());
    out.extend_from_slice(b",\"sessions\":[");
    for (place, listed) in reply.sessions.iter().enumerate() {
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
        expired: listed.expired,
        size: listed.bytes,
        summary: &listed.summary,
    }
}
