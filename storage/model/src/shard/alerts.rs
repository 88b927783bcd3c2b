//! The index of the sessions whose health a leader must check, by tenant and time. Since format 15.
//!
//! It is kept for all tenants, so a new subscription finds the logins that exist. A row may be too early: a write only
//! moves it to an earlier time, and a check then sets the exact one.
//!
//! Invariant: the index has exactly the rows of the [`AlertSchedule`]s of the sessions that live here.

use bincode::{Decode, Encode};
use bytes::Bytes;

use crate::codec::Blob;
use crate::id::{SessionId, SessionKey, TenantId};
use crate::shard::{Live, LockUpdate, Share, SharingState};
use crate::sharing::MAX_LOCK_TTL;
use crate::state::{Key, StateError, StateRead, StateWrite};
use crate::tagged_fields;
use crate::time::UnixMillis;

/// The queue of the checks that are due by time. The muted alerts of each [`AlertKind`] have another one.
const BY_TIME: u8 = 0;

/// What an alert says of a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum AlertKind {
    /// A person must log in.
    NeedsLogin,
    /// The login ends within a day.
    EndsSoon,
}

impl AlertKind {
    const fn queue(self) -> u8 {
        match self {
            Self::NeedsLogin => 1,
            Self::EndsSoon => 2,
        }
    }
}

/// When a session is checked next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct AlertSchedule {
    /// No alert is due before this log time.
    pub due: Option<UnixMillis>,
    /// The kind of the alerts that are due as soon as the tenant subscribes to it.
    pub muted: Option<AlertKind>,
}

impl AlertSchedule {
    /// No check is needed.
    pub const NEVER: Self = Self {
        due: None,
        muted: None,
    };

    pub(super) fn rows(self, key: SessionKey) -> impl Iterator<Item = Key> {
        let row = |queue, time| Key::AlertDue(key.tenant, queue, time, key.session);
        let muted = self.muted.map(|kind| row(kind.queue(), UnixMillis(0)));
        self.due
            .map(|time| row(BY_TIME, time))
            .into_iter()
            .chain(muted)
    }

    fn replace(&mut self, state: &mut impl StateWrite, key: SessionKey, new: Self) {
        self.rows(key).for_each(|row| state.delete(row));
        new.rows(key).for_each(|row| state.put(row, Bytes::new()));
        *self = new;
    }

    /// Has the session checked at `due` at the latest.
    pub(super) fn advance(
        &mut self,
        state: &mut impl StateWrite,
        key: SessionKey,
        due: Option<UnixMillis>,
    ) {
        if due.is_some_and(|new| self.due.is_none_or(|old| new < old)) {
            self.replace(state, key, Self { due, ..*self });
        }
    }
}

/// The result of a leader's check of one session.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AlertCheck {
    /// Replaces the session's schedule.
    pub schedule: AlertSchedule,
    /// The alerts that fire, with their details, sealed under the session's key. At most one for each site.
    pub fired: Vec<(AlertKind, Blob)>,
}

tagged_fields!(AlertCheck { 1: schedule } optional { 2: fired });

impl AlertCheck {
    pub(super) fn weight(&self) -> usize {
        self.fired.iter().map(|(_, details)| details.0.len()).sum()
    }
}

/// Updates the schedule for a command that is about to change `sharing`.
pub(super) fn reschedule(
    state: &mut impl StateWrite,
    share: &Share,
    sharing: &mut SharingState,
    now: UnixMillis,
) {
    if let Some(check) = &share.alerts {
        sharing.alerts.replace(state, share.key, check.schedule);
        return;
    }
    let lock_end = match &share.lock {
        LockUpdate::Keep => None,
        LockUpdate::Set(lock) => Some(lock.until),
        LockUpdate::End => Some(now),
    };
    // A check that waits for the lock is due at the lock's end at the latest.
    let waiting = sharing.alerts.due.zip(sharing.live_lock(now));
    if waiting.is_some_and(|(due, lock)| due <= lock.until) {
        sharing.alerts.advance(state, share.key, lock_end);
    }
    let due = share.update.as_ref().and_then(|update| update.alert_due);
    sharing.alerts.advance(state, share.key, due);
}

/// Adds a session that begins to live here. It may have lost its lock or its answers, which interrupts a refresh.
pub(super) fn enter(
    state: &mut impl StateWrite,
    key: SessionKey,
    live: &mut Live,
    now: UnixMillis,
) {
    let Some(sharing) = live.sharing.as_deref_mut() else {
        return;
    };
    let alerts = &mut sharing.alerts;
    alerts
        .rows(key)
        .for_each(|row| state.put(row, Bytes::new()));
    let may_await_lock = alerts.due.is_some_and(|due| due <= now.plus(MAX_LOCK_TTL));
    if may_await_lock || (sharing.lacks_answer && sharing.answers.is_none()) {
        alerts.advance(state, key, Some(now));
    }
}

/// Removes a session that no longer lives here. Its record keeps the schedule, for [`enter`].
pub(super) fn leave(state: &mut impl StateWrite, key: SessionKey, live: &Live) {
    live.sharing()
        .alerts
        .rows(key)
        .for_each(|row| state.delete(row));
}

/// A tenant's sessions that are due at `now`, the earliest first, at most `limit`. With `muted`, those that have muted
/// alerts of this kind.
///
/// # Errors
/// When the state cannot be read.
pub fn due_alerts(
    state: &impl StateRead,
    tenant: TenantId,
    muted: Option<AlertKind>,
    now: UnixMillis,
    limit: usize,
) -> Result<Vec<SessionId>, StateError> {
    let wanted = muted.map_or(BY_TIME, AlertKind::queue);
    let due = |(row, _): &(Key, Bytes)| {
        let Key::AlertDue(owner, queue, time, session) = *row else {
            return None;
        };
        (owner == tenant && queue == wanted && time <= now).then_some(session)
    };
    let first = Key::AlertDue(tenant, wanted, UnixMillis(0), SessionId::FIRST);
    // Most calls find nothing, and read one row.
    if state
        .scan_tenant(&first, 1)?
        .first()
        .and_then(due)
        .is_none()
    {
        return Ok(Vec::new());
    }
    Ok(state
        .scan_tenant(&first, limit)?
        .iter()
        .map_while(due)
        .collect())
}
