//! The events that a tenant's ledger may lack, in the shard of their sessions. No command is refused for a full outbox.

use super::{ActionCounts, SessionAction, SessionEvent, SessionEventKind, add_count};
use crate::codec::{self, Blob};
use crate::format::Format;
use crate::id::{SessionId, SessionKey, TenantId};
use crate::shard::sharing::guard_of;
use crate::shard::{Command, Outcome, Share, Touch};
use crate::state::{self, Key, StateError, StateRead, StateWrite};
use crate::tagged_fields;
use crate::tenant::Actor;
use crate::time::UnixMillis;

/// Most events that wait for a tenant's ledger in one shard. Further actions are counted. Leaders fire no alert
/// during a backlog.
const MAX_PENDING_EVENTS: u64 = if cfg!(test) { 200 } else { 100_000 };
/// Most events in one step of the relay.
const BATCH_EVENTS: usize = 128;
/// Numbers follow log time, so a shard that has lost its state repeats none that the ledger knows.
const NUMBERS_PER_MILLISECOND: u64 = 1024;

#[derive(Default)]
struct Head {
    last_number: u64,
    pending: u64,
    overflow: ActionCounts,
}

tagged_fields!(Head { 1: last_number, 2: pending } optional { 3: overflow });

impl Head {
    fn load(state: &impl StateRead, tenant: TenantId) -> Result<Self, StateError> {
        Ok(state::load(state, &Key::SessionOutbox(tenant))?.unwrap_or_default())
    }
}

fn push(
    state: &mut impl StateWrite,
    SessionKey { tenant, session }: SessionKey,
    kind: SessionEventKind,
    details: Option<Blob>,
    at: UnixMillis,
) -> Result<(), StateError> {
    let mut head = Head::load(state, tenant)?;
    match (&kind, head.pending >= MAX_PENDING_EVENTS) {
        (SessionEventKind::Action(action, _), true) => add_count(&mut head.overflow, *action, 1),
        (SessionEventKind::Removed, true) => {}
        _ => {
            let least = at.0.saturating_mul(NUMBERS_PER_MILLISECOND);
            let number = head.last_number.saturating_add(1).max(least);
            (head.last_number, head.pending) = (number, head.pending.saturating_add(1));
            let event = SessionEvent {
                number,
                at,
                session,
                kind,
                details,
            };
            state.put(Key::SessionEvent(tenant, number), codec::encode(&event));
        }
    }
    state.put(Key::SessionOutbox(tenant), codec::encode(&head));
    Ok(())
}

/// Stores the events of a command that has this outcome. A refused or repeated one has none.
pub(in crate::shard) fn record(
    state: &mut impl StateWrite,
    command: &Command,
    outcome: &Outcome,
    now: UnixMillis,
) -> Result<(), StateError> {
    let audited = guard_of(command).and_then(|guard| guard.audited.as_deref());
    let (key, action, by) = match (command, outcome) {
        (
            Command::Delete { tenant, .. },
            Outcome::Deleted {
                session,
                replayed: false,
            },
        ) => (
            SessionKey::new(*tenant, *session),
            SessionAction::Delete,
            audited,
        ),
        (
            Command::Update { tenant, .. } | Command::Touch(Touch { tenant, .. }),
            Outcome::Written {
                session,
                replayed: false,
                ..
            },
        ) => (
            SessionKey::new(*tenant, *session),
            SessionAction::Rollback,
            audited,
        ),
        (
            Command::Undelete { tenant, by, .. },
            Outcome::Written {
                session,
                replayed: false,
                ..
            },
        ) => (
            SessionKey::new(*tenant, *session),
            SessionAction::Undelete,
            by.as_deref(),
        ),
        (Command::Share(share), Outcome::Done { .. }) => {
            record_alerts(state, share, now)?;
            (
                share.key,
                SessionAction::BreakLock,
                share.broken_by.as_deref(),
            )
        }
        _ => return Ok(()),
    };
    by.map_or(Ok(()), |by| {
        push(
            state,
            key,
            SessionEventKind::Action(action, by.clone()),
            None,
            now,
        )
    })
}

fn record_alerts(
    state: &mut impl StateWrite,
    share: &Share,
    now: UnixMillis,
) -> Result<(), StateError> {
    for (kind, details) in share.alerts.iter().flat_map(|check| &check.fired) {
        push(
            state,
            share.key,
            SessionEventKind::Alert(*kind),
            Some(details.clone()),
            now,
        )?;
    }
    Ok(())
}

/// Stores [`SessionEventKind::Removed`].
pub(in crate::shard) fn record_removal(
    state: &mut impl StateWrite,
    key: SessionKey,
    now: UnixMillis,
) -> Result<(), StateError> {
    if state.format() < Format::SESSION_EVENTS {
        return Ok(());
    }
    push(state, key, SessionEventKind::Removed, None, now)
}

/// Stores [`SessionAction::Restore`].
pub(in crate::shard) fn record_restore(
    state: &mut impl StateWrite,
    key: SessionKey,
    now: UnixMillis,
) -> Result<(), StateError> {
    let kind = SessionEventKind::Action(SessionAction::Restore, Actor::default());
    push(state, key, kind, None, now)
}

pub(super) fn acknowledge(
    state: &mut impl StateWrite,
    tenant: TenantId,
    upto: u64,
    now: UnixMillis,
) -> Result<(), StateError> {
    let mut head = Head::load(state, tenant)?;
    for (row, _) in state.scan_tenant(&Key::SessionEvent(tenant, 0), BATCH_EVENTS)? {
        if row <= Key::SessionEvent(tenant, upto) {
            state.delete(row);
            head.pending = head.pending.saturating_sub(1);
        }
    }
    let overflow = std::mem::take(&mut head.overflow);
    state.put(Key::SessionOutbox(tenant), codec::encode(&head));
    if overflow.is_empty() {
        return Ok(());
    }
    let key = SessionKey::new(tenant, SessionId::FIRST);
    push(state, key, SessionEventKind::Overflow(overflow), None, now)
}

impl Actor {
    /// The actor as a command carries it to the audit log, which does not show the key's name.
    #[must_use]
    pub fn for_audit(&self) -> Box<Self> {
        Box::new(Self {
            key: self.key,
            name: String::new(),
            member: self.member.clone(),
        })
    }
}

impl SessionEvent {
    /// The first tenant from `from` on that has events in this shard.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn next_tenant(
        state: &impl StateRead,
        from: TenantId,
    ) -> Result<Option<TenantId>, StateError> {
        Ok(match state.scan(&Key::SessionEvent(from, 0), 1)?.first() {
            Some((Key::SessionEvent(tenant, _), _)) => Some(*tenant),
            _ => None,
        })
    }

    /// A tenant's oldest events, for one step of the relay.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn batch(state: &impl StateRead, tenant: TenantId) -> Result<Vec<Self>, StateError> {
        let rows = state.scan_tenant(&Key::SessionEvent(tenant, 0), BATCH_EVENTS)?;
        let own = rows
            .iter()
            .take_while(|(row, _)| *row <= Key::SessionEvent(tenant, u64::MAX));
        own.map(|(_, value)| Ok(codec::decode(value)?)).collect()
    }

    /// Whether at least a whole batch of the tenant's events waits.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn has_backlog(state: &impl StateRead, tenant: TenantId) -> Result<bool, StateError> {
        Ok(Head::load(state, tenant)?.pending >= BATCH_EVENTS as u64)
    }
}
