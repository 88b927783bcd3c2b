//! Session events: what a tenant's audit log and webhooks learn of its sessions afterwards. Since format 15.
//!
//! | file | content |
//! |---|---|
//! | `outbox.rs` | in the session's shard: stores an event in the same commit as its cause |
//! | `inbox.rs` | in the ledger's shard: takes each event once, for the audit log and the webhooks |
//! | `audit_quota.rs` | bounds the audit records of events, and counts the others |

pub(super) mod audit_quota;
mod inbox;
pub(super) mod outbox;

use std::collections::BTreeMap;

use bincode::{Decode, Encode};

use crate::codec::Blob;
use crate::id::{GroupId, SessionId, TenantId};
use crate::shard::{AlertKind, Outcome};
use crate::state::{StateError, StateWrite};
use crate::tagged_fields;
use crate::tenant::Actor;
use crate::time::UnixMillis;

/// What a client or the operator does to a session that the audit log records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum SessionAction {
    /// `session.delete`.
    Delete,
    /// `session.undelete`.
    Undelete,
    /// `session.rollback`.
    Rollback,
    /// `lock.break`.
    BreakLock,
    /// `session.restore`: the operator has replaced it by a backup. Since format 16.
    Restore,
}

type ActionCounts = BTreeMap<SessionAction, u64>;

fn add_count(counts: &mut ActionCounts, action: SessionAction, more: u64) {
    let count = counts.entry(action).or_default();
    *count = count.saturating_add(more);
}

/// What has happened to a session.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum SessionEventKind {
    /// A client has done this.
    Action(SessionAction, Actor),
    /// An erasure, or the choice of a lost deletion, has ended a live session.
    Removed,
    /// An alert has fired.
    Alert(AlertKind),
    /// So many actions have met a full outbox. The event has no session.
    Overflow(BTreeMap<SessionAction, u64>),
}

/// One event on its way to the tenant's ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionEvent {
    /// Ascends within a tenant and a shard, with gaps.
    pub number: u64,
    /// Log time of the cause.
    pub at: UnixMillis,
    /// The session.
    pub session: SessionId,
    /// What has happened.
    pub kind: SessionEventKind,
    /// What a webhook says beside the id, sealed under the session's key. The relay adds that of a deletion.
    pub details: Option<Blob>,
}

tagged_fields!(SessionEvent { 1: number, 2: at, 3: session, 4: kind } optional { 5: details });

impl SessionEvent {
    /// Whether the event has ended its session.
    #[must_use]
    pub const fn is_deletion(&self) -> bool {
        matches!(
            self.kind,
            SessionEventKind::Action(SessionAction::Delete, _) | SessionEventKind::Removed
        )
    }
}

/// A step of the relay. A repeated one changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum RelayStep {
    /// In the ledger's shard: takes the oldest events of this shard's outbox, in order.
    Receive(GroupId, Vec<SessionEvent>),
    /// In the sessions' shard: removes a batch up to this number, because the ledger has it.
    Acknowledge(u64),
}

impl RelayStep {
    pub(super) fn weight(&self) -> usize {
        match self {
            // The names of an actor, or a name and a site.
            Self::Receive(_, events) => events.len().saturating_mul(1024),
            Self::Acknowledge(_) => 0,
        }
    }

    pub(super) fn apply(
        &self,
        state: &mut impl StateWrite,
        tenant: TenantId,
        now: UnixMillis,
    ) -> Result<Outcome, StateError> {
        match self {
            Self::Receive(from, events) => inbox::receive(state, tenant, *from, events, now)?,
            Self::Acknowledge(number) => outbox::acknowledge(state, tenant, *number, now)?,
        }
        Ok(Outcome::Done { changed: 0 })
    }
}
