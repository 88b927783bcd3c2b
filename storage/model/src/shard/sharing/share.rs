//! `Share`: changes a session's lock, site table or answers, by compare-and-swap on its version and sequence.
//!
//! It makes no version, is not billed, and leaves the session's times as they are. It moves the session to
//! the end of the feed, so copies get the change.

use bincode::{Decode, Encode};

use super::{Lock, SharingState, SitesUpdate, placeholder};
use crate::id::{SessionKey, Version};
use crate::shard::alerts::{self, AlertCheck};
use crate::shard::{
    Event, EventKind, IndexToken, Live, Outcome, Record, Rejection, TenantKeys, blind_index,
    replication, versions,
};
use crate::sharing::{LockToken, MAX_TICKETS, Ticket};
use crate::state::{StateError, StateWrite};
use crate::tagged_fields;
use crate::tenant::Actor;
use crate::time::UnixMillis;

/// A change of a session's sharing state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Share {
    /// The session.
    pub key: SessionKey,
    /// `apply` refuses the command once log time has passed this.
    pub not_after: UnixMillis,
    /// The session remembers it, so that the leader recognizes a repeated request.
    pub ticket: Option<Ticket>,
    /// The version that the session must have; [`Version::ZERO`] for a placeholder.
    pub expected: Version,
    /// The sequence that the session or its placeholder must have.
    pub sequence: u64,
    /// The token of a lock that must live. Without one, the command does not depend on a lock.
    pub held: Option<LockToken>,
    /// The change of the lock.
    pub lock: LockUpdate,
    /// The change of the table and the answers. A placeholder has neither.
    pub update: Option<SitesUpdate>,
    /// All index tokens of the session, without duplicates; `None` if they stay.
    pub index_tokens: Option<Vec<IndexToken>>,
    /// The client that breaks a live lock, for the audit log.
    pub broken_by: Option<Box<Actor>>,
    /// The result of a check of the session's health.
    pub alerts: Option<AlertCheck>,
}

tagged_fields!(Share {
    1: key, 2: not_after, 3: expected, 4: sequence
} optional { 5: ticket, 6: held, 7: lock, 8: update, 9: index_tokens, 10: broken_by, 11: alerts });

/// A change of a session's lock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub enum LockUpdate {
    /// The lock stays as it is.
    #[default]
    Keep,
    /// Takes or renews the lock. It is refused while a lock with another token lives.
    Set(Lock),
    /// Releases or breaks the lock.
    End,
}

const CHANGED: Outcome = Outcome::Done { changed: 1 };

impl Share {
    pub(in crate::shard) fn weight(&self) -> usize {
        let holder = match &self.lock {
            LockUpdate::Set(lock) => lock.holder.0.len(),
            LockUpdate::Keep | LockUpdate::End => 0,
        };
        holder
            .saturating_add(self.alerts.as_ref().map_or(0, AlertCheck::weight))
            .saturating_add(self.update.as_ref().map_or(0, SitesUpdate::weight))
            .saturating_add(self.index_tokens.as_deref().map_or(0, size_of_val))
    }

    pub(in crate::shard) fn apply(
        &self,
        state: &mut impl StateWrite,
        now: UnixMillis,
        events: &mut Vec<Event>,
    ) -> Result<Outcome, StateError> {
        if now > self.not_after {
            return Ok(Outcome::Rejected(Rejection::Late));
        }
        match Record::load(state, self.key.tenant, self.key.session)? {
            Some(Record::Live(live)) => self.change_session(state, live, now, events),
            Some(Record::Moved(moved)) => Ok(moved.rejection()),
            Some(Record::Replica(replica)) => Ok(replica.pointer.rejection()),
            None if self.expected == Version::ZERO && self.update.is_none() => {
                self.change_placeholder(state, now)
            }
            Some(Record::Tombstone(_) | Record::Erased(_)) | None => {
                Ok(Outcome::Rejected(Rejection::NotFound))
            }
        }
    }

    fn change_session(
        &self,
        state: &mut impl StateWrite,
        mut live: Live,
        now: UnixMillis,
        events: &mut Vec<Event>,
    ) -> Result<Outcome, StateError> {
        if live.moving.is_some() {
            return Ok(Outcome::Rejected(Rejection::Moving));
        }
        if live.version != self.expected {
            let current = live.version;
            return Ok(Outcome::Rejected(Rejection::VersionMismatch { current }));
        }
        if !self.fits(live.sharing(), now) {
            return Ok(Outcome::Rejected(Rejection::SharingChanged));
        }
        alerts::reschedule(state, self, live.sharing.get_or_insert_default(), now);
        let good = self.update.as_ref().map(|update| &update.good_versions);
        let has_other_good = good.is_some_and(|good| *good != live.sharing().good_versions);
        self.change(live.sharing.get_or_insert_default(), now);
        if has_other_good {
            versions::note_good_versions(state, self.key, &mut live)?;
        }
        if let Some(tokens) = &self.index_tokens {
            blind_index::update_tokens(state, self.key, &live.index_tokens, tokens)?;
            live.index_tokens.clone_from(tokens);
        }
        live.feed_position = replication::refresh_position(state, self.key, live.feed_position)?;
        events.push(Event::new(
            self.key.tenant,
            self.key.session,
            live.version,
            EventKind::Shared,
        ));
        Record::Live(live).put(state, self.key);
        Ok(CHANGED)
    }

    fn change_placeholder(
        &self,
        state: &mut impl StateWrite,
        now: UnixMillis,
    ) -> Result<Outcome, StateError> {
        if TenantKeys::load(state, self.key.tenant)?.erased.is_some() {
            return Ok(Outcome::Rejected(Rejection::Erased));
        }
        let stored = placeholder(state, self.key)?;
        let is_new = stored.is_none();
        let mut sharing = stored.unwrap_or_default();
        if !self.fits(&sharing, now) {
            return Ok(Outcome::Rejected(Rejection::SharingChanged));
        }
        if is_new && !matches!(self.lock, LockUpdate::Set(_)) {
            return Ok(Outcome::Rejected(Rejection::NotFound));
        }
        if is_new && placeholder::is_at_limit(state, self.key.tenant)? {
            return Ok(Outcome::Rejected(Rejection::TooManyPlaceholders));
        }
        self.change(&mut sharing, now);
        placeholder::store(state, self.key, sharing, now)?;
        Ok(CHANGED)
    }

    fn fits(&self, sharing: &SharingState, now: UnixMillis) -> bool {
        let live = sharing.live_token(now);
        let may_set = match (&self.lock, &sharing.lock) {
            // A live lock can only be renewed, and an ended one can only be replaced.
            (LockUpdate::Set(new), Some(old)) => (new.token == old.token) == live.is_some(),
            (LockUpdate::Set(_), None) | (LockUpdate::Keep | LockUpdate::End, _) => true,
        };
        self.sequence == sharing.sequence && may_set && (self.held.is_none() || self.held == live)
    }

    fn change(&self, sharing: &mut SharingState, now: UnixMillis) {
        sharing.sequence = sharing.sequence.saturating_add(1);
        match &self.lock {
            LockUpdate::Keep => {}
            LockUpdate::Set(lock) => sharing.lock = Some(lock.clone()),
            LockUpdate::End => sharing.lock = None,
        }
        if let Some(update) = &self.update {
            update.apply_to(sharing);
            sharing.table_changed = now;
        }
        if let Some(ticket) = self.ticket {
            sharing.tickets.retain(|known| *known != ticket);
            if sharing.tickets.len() >= MAX_TICKETS {
                sharing.tickets.remove(0);
            }
            sharing.tickets.push(ticket);
        }
    }
}
