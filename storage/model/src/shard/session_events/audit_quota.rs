//! Writes actions on sessions to the audit log, within a daily quota for each action. One record a minute counts the
//! others, so no flood of deletions displaces the log's grants, or hides a rollback.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;

use super::{ActionCounts, SessionAction, SessionEvent, SessionEventKind, add_count};
use crate::calendar::Day;
use crate::codec;
use crate::date::format_date;
use crate::id::TenantId;
use crate::shard::records::Custody;
use crate::shard::{AuditEvent, audit};
use crate::state::{self, Due, Key, StateError, StateRead, StateWrite};
use crate::tagged_fields;
use crate::tenant::{Actor, KeyId, is_sealed, title_of};
use crate::time::UnixMillis;

/// Most records of one action in a UTC day.
const DAILY_RECORDS: u64 = 1000;
/// How long actions beyond the quota are counted for one record.
const COUNT_INTERVAL: Duration = Duration::from_mins(1);
/// A record that comes later than this says when its action was.
const LATE: Duration = Duration::from_mins(1);
/// Most keys that a record of counts names.
const MAX_NAMED_KEYS: usize = 8;
/// The id of the key in the configuration, as in all audit records.
const CONFIGURED_KEY: KeyId = KeyId([0; 8]);
/// The actor of a restore, which no API key makes.
const OPERATOR: &str = "the operator";

#[derive(Default)]
struct AuditQuota {
    day: Day,
    /// The records of `day`.
    recorded: ActionCounts,
    /// The actions that no record has yet. While there are any, a due item exists.
    counted: ActionCounts,
    /// The keys of these actions.
    keys: BTreeSet<KeyId>,
    has_other_keys: bool,
}

tagged_fields!(AuditQuota { 1: day, 2: recorded } optional { 3: counted, 4: keys, 5: has_other_keys });

impl AuditQuota {
    fn load(state: &impl StateRead, tenant: TenantId) -> Result<Self, StateError> {
        Ok(state::load(state, &Key::AuditQuota(tenant))?.unwrap_or_default())
    }

    /// Returns whether the action gets a record. Otherwise it is counted.
    fn admit(&mut self, action: SessionAction, key: KeyId, day: Day) -> bool {
        if self.day != day {
            (self.day, self.recorded) = (day, ActionCounts::new());
        }
        if self
            .recorded
            .get(&action)
            .is_none_or(|count| *count < DAILY_RECORDS)
        {
            add_count(&mut self.recorded, action, 1);
            return true;
        }
        add_count(&mut self.counted, action, 1);
        if action == SessionAction::Restore {
            return false;
        }
        if self.keys.len() < MAX_NAMED_KEYS {
            self.keys.insert(key);
        }
        self.has_other_keys |= !self.keys.contains(&key);
        false
    }
}

const fn name_of(action: SessionAction) -> &'static str {
    match action {
        SessionAction::Delete => "session.delete",
        SessionAction::Undelete => "session.undelete",
        SessionAction::Rollback => "session.rollback",
        SessionAction::BreakLock => "lock.break",
        SessionAction::Restore => "session.restore",
    }
}

/// Whether an audit record with this action comes from a session event.
pub(in crate::shard) fn is_session_action(action: &str) -> bool {
    use SessionAction::{BreakLock, Delete, Restore, Rollback, Undelete};
    [Delete, Undelete, Rollback, BreakLock, Restore]
        .into_iter()
        .any(|known| name_of(known) == action)
}

fn author(action: SessionAction, actor: &Actor) -> String {
    if action == SessionAction::Restore {
        return OPERATOR.to_owned();
    }
    let key = actor.key.unwrap_or(CONFIGURED_KEY);
    match &actor.member {
        Some(member) if !is_sealed(member) => title_of(&format!("key {key} of {member}")),
        Some(_) | None => format!("key {key}"),
    }
}

/// Records or counts the actions of an event with this id.
pub(super) fn add(
    state: &mut impl StateWrite,
    tenant: TenantId,
    id: [u8; 16],
    event: &SessionEvent,
    now: UnixMillis,
) -> Result<(), StateError> {
    let mut quota = AuditQuota::load(state, tenant)?;
    let was_counting = !quota.counted.is_empty();
    match &event.kind {
        SessionEventKind::Action(action, by) => {
            if quota.admit(*action, by.key.unwrap_or(CONFIGURED_KEY), Day::of(now)) {
                let target = if event.at.plus(LATE) < now {
                    format!("{} at {}", event.session, format_date(event.at))
                } else {
                    event.session.to_string()
                };
                let (actor, action) = (author(*action, by), name_of(*action).to_owned());
                audit::append(
                    state,
                    tenant,
                    AuditEvent {
                        id,
                        actor,
                        action,
                        target,
                    },
                    now,
                )?;
            }
        }
        SessionEventKind::Overflow(counts) => {
            for (action, count) in counts {
                add_count(&mut quota.counted, *action, *count);
            }
            quota.has_other_keys = true;
        }
        SessionEventKind::Removed | SessionEventKind::Alert(_) => return Ok(()),
    }
    if !was_counting && !quota.counted.is_empty() {
        state.put(
            Key::Due(now.plus(COUNT_INTERVAL), Due::AuditCounts(tenant)),
            Bytes::new(),
        );
    }
    state.put(Key::AuditQuota(tenant), codec::encode(&quota));
    Ok(())
}

/// Writes the record of the counted actions.
pub(in crate::shard) fn record_counts(
    state: &mut impl StateWrite,
    tenant: TenantId,
    now: UnixMillis,
) -> Result<(), StateError> {
    let AuditQuota {
        day,
        recorded,
        counted,
        keys,
        has_other_keys,
    } = AuditQuota::load(state, tenant)?;
    // Counts that move get their record when they have arrived.
    if counted.is_empty()
        || Custody::load(state, tenant)?.is_some_and(|custody| !custody.has_arrived())
    {
        return Ok(());
    }
    let mut actors: Vec<_> = keys.iter().map(|key| format!("key {key}")).collect();
    actors.extend(
        counted
            .contains_key(&SessionAction::Restore)
            .then(|| OPERATOR.to_owned()),
    );
    actors.extend(has_other_keys.then(|| "unnamed keys".to_owned()));
    let counts: Vec<_> = counted
        .iter()
        .map(|(action, count)| format!("{count} {}", name_of(*action)))
        .collect();
    let record = AuditEvent {
        id: super::inbox::id_of(&(tenant, now)),
        actor: actors.join(", "),
        action: "session.counted".to_owned(),
        target: counts.join(", "),
    };
    let quota = AuditQuota {
        day,
        recorded,
        ..AuditQuota::default()
    };
    state.put(Key::AuditQuota(tenant), codec::encode(&quota));
    audit::append(state, tenant, record, now)
}
