//! `Erase`, `Undelete`, `Restore`: what can be restored, and what never can.
//!
//! | | key and content | id |
//! |---|---|---|
//! | deleted | kept for [`TOMBSTONE_TTL`], for `Undelete` | not found |
//! | erased | destroyed | refused for good, also from other regions and backups |
//!
//! Each erasure has a number in its shard. Each node reports up to which number its disk is purged
//! (`raft::host::purge_erased`).
//!
//! Invariants:
//! - E-1: What was erased never comes back: not by `Undelete`, not from another region, not from a backup.
//! - E-2: A restored session has an epoch that none of its versions ever had, so no `ETag` from before matches.
//! - E-3: If the key of an erased session arrives again in a log entry, that counts as one more erasure. No receipt is
//!   complete before that key is removed from the disks, too.

use bincode::{Decode, Encode};

use crate::calendar::Day;
use crate::codec;
use crate::id::{RegionId, SessionId, SessionKey, TenantId, Version};
use crate::shard::encryption_keys::{self, TenantKeys};
use crate::shard::moves::install;
use crate::shard::record::{Live, Record};
use crate::shard::retained::Retained;
use crate::shard::session_events::outbox::record_removal;
use crate::shard::sharing::placeholder;
use crate::shard::transfer::SessionTransfer;
use crate::shard::{
    Event, EventKind, INDEX_KEY_ID, Outcome, Rejection, TenantCounters, alerts, blind_index, chunk,
    is_at_limit, names, redirects, replication, sweep, write,
};
use crate::state::{Key, StateError, StateRead, StateWrite};
use crate::tenant::Policy;
use crate::time::UnixMillis;

#[cfg(doc)]
use crate::limits::TOMBSTONE_TTL;

/// Most sessions of an erased tenant that one command removes.
const MAX_SESSIONS_PER_COMMAND: usize = 64;

/// What to erase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Erase {
    /// One session.
    Session {
        /// The session.
        session: SessionId,
        /// Whether this shard sends the erasure to the other regions.
        notify_regions: bool,
    },
    /// Everything of the tenant in this shard, by destroying its keys.
    Tenant,
    /// Removes the remains of an erased tenant, [`MAX_SESSIONS_PER_COMMAND`] sessions at a time. It is repeated until
    /// nothing is left.
    Remains,
}

/// The erasure of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Erasure {
    /// Its number in this shard.
    pub number: u64,
    /// Log time of the erasure.
    pub at: UnixMillis,
}

/// The number of the erasure of a session, or of a whole tenant if `session` is `None`, in this shard.
///
/// # Errors
/// When the state cannot be read.
pub fn erasure(
    state: &impl StateRead,
    tenant: TenantId,
    session: Option<SessionId>,
) -> Result<Option<u64>, StateError> {
    let Some(session) = session else {
        return Ok(TenantKeys::load(state, tenant)?.erased);
    };
    Ok(match Record::load(state, tenant, session)? {
        Some(Record::Erased(erasure)) => Some(erasure.number),
        _ => None,
    })
}

/// Whether an erased tenant has remains that [`Erase::Remains`] must remove.
///
/// # Errors
/// When the state cannot be read.
pub fn has_remains(state: &impl StateRead, tenant: TenantId) -> Result<bool, StateError> {
    if state.get(&Key::WrappedKey(tenant, INDEX_KEY_ID))?.is_some()
        || !names::first_of_tenant(state, tenant)?.is_empty()
        || placeholder::count(state, tenant)? > 0
        || state.get(&Key::Webhooks(tenant))?.is_some()
    {
        return Ok(true);
    }
    let first = Key::Session(tenant, SessionId::from_bytes([0; 16]));
    let rows = state.scan_tenant(&first, 1)?;
    Ok(matches!(rows.first(), Some((Key::Session(owner, _), _)) if *owner == tenant))
}

impl Erase {
    pub(super) fn apply(
        self,
        state: &mut impl StateWrite,
        tenant: TenantId,
        now: UnixMillis,
        events: &mut Vec<Event>,
    ) -> Result<Outcome, StateError> {
        let changed = match self {
            Self::Session {
                session,
                notify_regions,
            } => {
                let key = SessionKey::new(tenant, session);
                erase_session(state, key, notify_regions, now, events)?
            }
            Self::Tenant => erase_tenant(state, tenant)?,
            Self::Remains => remove_rest(state, tenant, now, events)?,
        };
        Ok(Outcome::Done { changed })
    }
}

fn erase_session(
    state: &mut impl StateWrite,
    key: SessionKey,
    notify_regions: bool,
    now: UnixMillis,
    events: &mut Vec<Event>,
) -> Result<u32, StateError> {
    let record = Record::load(state, key.tenant, key.session)?;
    if matches!(record, Some(Record::Erased(_))) {
        return Ok(0);
    }
    if matches!(record, Some(Record::Live(_))) {
        record_removal(state, key, now)?;
    }
    placeholder::remove(state, key)?;
    destroy(state, key, record, now, events)?;
    let number = encryption_keys::count_erasure(state)?;
    Record::Erased(Erasure { number, at: now }).put(state, key);
    if notify_regions {
        redirects::schedule(state, key, key.session.birth_region());
    }
    Ok(1)
}

/// Counts another erasure, because the key of an erased session arrived in a log entry.
pub(super) fn count_repeated_erasure(
    state: &mut impl StateWrite,
    key: SessionKey,
    erasure: Erasure,
) -> Result<(), StateError> {
    let number = encryption_keys::count_erasure(state)?;
    Record::Erased(Erasure { number, ..erasure }).put(state, key);
    Ok(())
}

/// Removes everything of a session but its record.
pub(super) fn destroy(
    state: &mut impl StateWrite,
    key: SessionKey,
    record: Option<Record>,
    now: UnixMillis,
    events: &mut Vec<Event>,
) -> Result<(), StateError> {
    let SessionKey { tenant, session } = key;
    if let Some(arrival) = SessionTransfer::load(state, key)? {
        state.delete(Key::StagedSession(tenant, session));
        chunk::remove_references(state, &arrival.chunks())?;
    }
    replication::remove_conflicts(state, key)?;
    replication::leave_feed(state, record.as_ref().and_then(Record::feed_position));
    match record {
        Some(Record::Live(live)) => {
            replication::update_counts(state, tenant, live.feed_position, None)?;
            write::remove_content(state, key, &live)?;
            blind_index::update_tokens(state, key, &live.index_tokens, &[])?;
            alerts::leave(state, key, &live);
            let mut counters = TenantCounters::today(state, tenant, Day::of(now))?;
            counters.deleted(live.plain_bytes);
            counters.put(state, tenant);
            let version = live.version.next();
            events.push(Event::new(tenant, session, version, EventKind::Deleted));
        }
        Some(Record::Tombstone(tombstone)) => {
            write::remove_deleted_content(state, key, &tombstone)?;
        }
        Some(Record::Replica(copied)) => {
            replication::remove_replica(state, key, &copied)?;
        }
        Some(Record::Moved(_) | Record::Erased(_)) | None => {}
    }
    // The key is removed in any case, even if a conflict or a staged session needed it.
    state.delete(Key::WrappedKey(tenant, session));
    Ok(())
}

fn erase_tenant(state: &mut impl StateWrite, tenant: TenantId) -> Result<u32, StateError> {
    if TenantKeys::load(state, tenant)?.erased.is_some() {
        return Ok(0);
    }
    let keys = TenantKeys {
        keys: Vec::new(),
        erased: Some(encryption_keys::count_erasure(state)?),
    };
    state.put(Key::TenantKeys(tenant), codec::encode(&keys));
    Ok(1)
}

fn remove_rest(
    state: &mut impl StateWrite,
    tenant: TenantId,
    now: UnixMillis,
    events: &mut Vec<Event>,
) -> Result<u32, StateError> {
    // A command for a tenant that is not erased removes nothing.
    if TenantKeys::load(state, tenant)?.erased.is_none() {
        return Ok(0);
    }
    state.delete(Key::WrappedKey(tenant, INDEX_KEY_ID));
    for (key, _) in super::records::secret_keys(state, tenant)? {
        state.delete(Key::WrappedKey(tenant, key.session));
    }
    names::remove_first_of_tenant(state, tenant)?;
    placeholder::remove_first_of_tenant(state, tenant)?;
    super::webhooks::remove_first_of_tenant(state, tenant)?;
    let first = Key::Session(tenant, SessionId::from_bytes([0; 16]));
    let mut changed: u32 = 0;
    for (key, value) in state.scan_tenant(&first, MAX_SESSIONS_PER_COMMAND)? {
        let Key::Session(owner, session) = key else {
            break;
        };
        if owner != tenant {
            break;
        }
        let record = Some(codec::decode(&value)?);
        destroy(state, SessionKey::new(tenant, session), record, now, events)?;
        state.delete(key);
        changed = changed.saturating_add(1);
    }
    Ok(changed)
}

/// Restores a deleted session.
pub(super) fn undelete(
    state: &mut impl StateWrite,
    key: SessionKey,
    policy: Policy,
    now: UnixMillis,
    events: &mut Vec<Event>,
) -> Result<Outcome, StateError> {
    let SessionKey { tenant, session } = key;
    let tombstone = match Record::load(state, tenant, session)? {
        Some(Record::Tombstone(tombstone)) => tombstone,
        Some(Record::Live(live)) => {
            return Ok(Outcome::Written {
                session,
                version: live.version,
                replayed: true,
            });
        }
        Some(Record::Moved(away)) => return Ok(away.rejection()),
        Some(Record::Replica(copied)) => return Ok(copied.pointer.rejection()),
        Some(Record::Erased(_)) | None => return Ok(Outcome::Rejected(Rejection::NotFound)),
    };
    let retained = Retained::of_deleted(key, &tombstone);
    let (Some(retained), Some(mut kept)) = (retained, tombstone.restorable) else {
        return Ok(Outcome::Rejected(Rejection::NotFound));
    };
    if let Some(cap) = policy.session_limit
        && is_at_limit(state, tenant, cap)?
    {
        return Ok(Outcome::Rejected(Rejection::SessionLimit { cap }));
    }
    retained.remove_deleted(state)?;
    kept.remember_first_write(state.format());
    let epoch = kept
        .highest_epoch
        .max(tombstone.version.epoch)
        .saturating_add(1);
    let mut live = Live {
        version: Version::new(epoch, tombstone.version.revision.saturating_add(1)),
        updated: now,
        expires: sweep::renewable_expiry(kept.expires, now),
        highest_epoch: epoch,
        remembered: tombstone.remembered,
        feed_position: replication::append_to_feed(
            state,
            key,
            tombstone.change,
            policy.replication_kind,
        )?,
        ..*kept
    };
    replication::update_counts(state, tenant, None, live.feed_position)?;
    write::schedule_expiry(state, key, live.expires);
    blind_index::update_tokens(state, key, &[], &live.index_tokens)?;
    alerts::enter(state, key, &mut live, now);
    let mut counters = TenantCounters::today(state, tenant, Day::of(now))?;
    counters.add_session(live.plain_bytes);
    counters.put(state, tenant);
    if live.home != session.birth_region() {
        // The birth region has learned of the deletion, and must learn that the session lives again.
        redirects::schedule(state, key, live.home);
    }
    let body = live.body_place(key).load(state)?;
    Record::Live(live.clone()).put(state, key);
    let version = live.version;
    let kind = EventKind::Updated(Box::new(live), body);
    events.push(Event::new(tenant, session, version, kind));
    Ok(Outcome::Written {
        session,
        version,
        replayed: false,
    })
}

/// Restores a session from a backup, unless the shard knows anything of it.
pub(super) fn restore(
    state: &mut impl StateWrite,
    key: SessionKey,
    home: RegionId,
    arrival: &SessionTransfer,
    now: UnixMillis,
    events: &mut Vec<Event>,
) -> Result<Outcome, StateError> {
    let SessionKey { tenant, session } = key;
    let record = Record::load(state, tenant, session)?;
    if let Some(Record::Erased(erasure)) = record {
        count_repeated_erasure(state, key, erasure)?;
    }
    if record.is_some() || SessionTransfer::load(state, key)?.is_some() {
        return Ok(Outcome::Done { changed: 0 });
    }
    if let Some(refusal) = encryption_keys::refusal(state, tenant, &arrival.key)? {
        return Ok(Outcome::Rejected(refusal));
    }
    let chunks = arrival.chunks();
    let missing = chunk::missing(state, tenant, &chunks)?;
    if !missing.is_empty() {
        return Ok(Outcome::Rejected(Rejection::ChunksMissing(missing)));
    }
    chunk::add_references(state, &chunks)?;
    state.put(Key::WrappedKey(tenant, session), arrival.key.0.clone());
    let live = &arrival.live;
    let epoch = live.highest_epoch.max(live.version.epoch).saturating_add(1);
    let mut arrival = arrival.clone();
    arrival.live.highest_epoch = epoch;
    arrival.live.end_lock_and_drop_answers();
    // This cluster's settings decide where the session has copies.
    arrival.live.feed_position = None;
    replication::add_lost_branch(&mut arrival.live.lost_branches, live.version, epoch);
    install(state, key, arrival, home, epoch, now, events)?;
    Ok(Outcome::Done { changed: 1 })
}
