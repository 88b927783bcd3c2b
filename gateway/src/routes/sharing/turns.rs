//! Turns: the short locks that a client holds around one browser request. Their grant has the sites and any newer login,
//! so that the client needs no second call.
//!
//! Guarantee: a wrong query is refused before the lock is taken, and a failed read only leaves the login out.

use api::sharing::HeldLock;
use bytes::Bytes;
use http::HeaderMap;
use interface::{UseKind, WriteReply};
use model::id::{SessionId, Version};

use super::{input, sites};
use crate::address::Address;
use crate::call::Call;
use crate::error::{ApiError, Code};
use crate::etag::Tag;
use crate::limits::Reservation;
use crate::routes::forms::View;
use crate::routes::named_writes::prefers;
use crate::routes::reads::fetch;

/// A request for a turn.
pub(super) struct Turn {
    /// The version that the client has.
    since: Option<Tag>,
    view: View,
}

impl Turn {
    /// `None` for an explicit lock.
    pub(super) fn of(call: &Call) -> Result<Option<Self>, ApiError> {
        if !prefers(call, "turn")? || !super::has_turns(&call.app) {
            return Ok(None);
        }
        let parse = |text: &str| input::version(text, "since", Code::InvalidQuery);
        let since = call.query()?.get("since").map(parse).transpose()?;
        let view = View::playwright(call)?;
        Ok(Some(Self { since, view }))
    }

    /// The parts of the grant's body.
    pub(super) async fn body(
        self,
        call: &Call,
        mut lock: HeldLock,
        reply: WriteReply,
    ) -> Result<Vec<Bytes>, ApiError> {
        let (session, version) = (reply.session, reply.version);
        if version == Version::ZERO {
            return Ok(vec![api::to_text(&lock).into()]);
        }
        lock.sites = Some(sites::shown(reply, None)?);
        let mut head = api::to_text(&lock);
        let is_behind = self.since.is_some_and(|tag| {
            tag.version != version || tag.session.is_some_and(|loaded| loaded != session)
        });
        if is_behind && let Some(state) = Box::pin(self.state(call, session, version)).await {
            head.pop();
            head.push_str(",\"state\":");
            let mut parts = vec![head.into()];
            parts.extend(state);
            parts.push(Bytes::from_static(b"}"));
            return Ok(parts);
        }
        Ok(vec![head.into()])
    }

    /// The login of exactly this version, if it can be read and sent now.
    async fn state(self, call: &Call, session: SessionId, version: Version) -> Option<Vec<Bytes>> {
        let found = fetch(call, Address::Id(session)).await.ok()?;
        let stored = found
            .stored
            .ok()
            .filter(|stored| stored.version == version)?;
        let answer = self
            .view
            .answer(call, *stored, HeaderMap::new())
            .await
            .ok()?;
        // Without memory for the response, the grant would wait for it and then be lost.
        let length = answer.parts.iter().map(Bytes::len).sum();
        let share = call.app.admission.for_tenant(call.caller.tenant);
        share.grow(&mut Reservation::default(), length).ok()?;
        call.note_use(session, UseKind::Read);
        Some(answer.parts)
    }
}
