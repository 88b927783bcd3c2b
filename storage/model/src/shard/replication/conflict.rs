//! Conflicts: versions on a lost branch of a session's history, until a client or an operator chooses.
//!
//! The region that wrote the version finds the conflict and sends it to the session's home region. If the session
//! moves, the conflict is sent after it. Its content is encrypted under the session's key, which is kept as long as
//! there is a conflict.

use bincode::{Decode, Encode};

use super::lost_content::{LostContent, restore_lost_content, take_lost_content};
use crate::calendar::Day;
use crate::codec::{self, Blob};
use crate::id::{RegionId, SessionId, SessionKey, TenantId, Version};
use crate::limits::TOMBSTONE_TTL;
use crate::shard::erase::count_repeated_erasure;
use crate::shard::record::{Body, Live, Record, Tombstone};
use crate::shard::session_events::outbox::record_removal;
use crate::shard::{
    Event, Moved, Outcome, Rejection, RememberedRequests, SessionTransfer, TenantCounters, chunk,
    encryption_keys, write,
};
use crate::state::{self, Key, StateError, StateRead, StateWrite};
use crate::tenant::Policy;
use crate::time::UnixMillis;

/// Most conflicts of one session.
const MAX_CONFLICTS: usize = 64;

/// A version of a session on a lost branch.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Conflict {
    /// Log time at which the conflict was found.
    pub found: UnixMillis,
    /// The session's record and encrypted body in that version; `None` if the session was deleted there.
    pub content: Option<(Live, Body)>,
}

impl Conflict {
    /// The conflict with this version, if no choice was made yet.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn load(
        state: &impl StateRead,
        key: SessionKey,
        version: Version,
    ) -> Result<Option<Self>, StateError> {
        state::load(state, &Key::Conflict(key.tenant, key.session, version))
    }

    /// The approximate size in bytes, without the chunks.
    pub(super) fn weight(&self) -> usize {
        self.content.as_ref().map_or(0, |(live, body)| {
            let sealed = live.summary.0.len().saturating_add(live.sharing_weight());
            sealed
                .saturating_add(live.versions_weight())
                .saturating_add(body.weight())
        })
    }

    pub(super) fn put(&self, state: &mut impl StateWrite, key: SessionKey, version: Version) {
        let value = codec::encode_with_capacity(self, self.weight().saturating_add(256));
        state.put(Key::Conflict(key.tenant, key.session, version), value);
    }

    fn remove(
        &self,
        state: &mut impl StateWrite,
        key: SessionKey,
        at: Version,
    ) -> Result<(), StateError> {
        state.delete(Key::Conflict(key.tenant, key.session, at));
        let chunks = self.content.as_ref().map_or(&[][..], |it| it.1.chunks());
        chunk::remove_references(state, chunks)
    }
}

/// The shard's conflicts in the order of tenants, sessions and versions, from this one on, at most `limit`.
///
/// # Errors
/// When the state cannot be read.
pub fn conflicts(
    state: &impl StateRead,
    tenant: TenantId,
    session: SessionId,
    from: Version,
    limit: usize,
) -> Result<Vec<(SessionKey, Version, Conflict)>, StateError> {
    let mut found = Vec::new();
    for (key, value) in state.scan(&Key::Conflict(tenant, session, from), limit)? {
        let Key::Conflict(tenant, session, version) = key else {
            break;
        };
        found.push((
            SessionKey { tenant, session },
            version,
            codec::decode(&value)?,
        ));
    }
    Ok(found)
}

/// The conflicts of one session, in the order of their versions.
///
/// # Errors
/// When the state cannot be read.
pub fn conflicts_of(
    state: &impl StateRead,
    key: SessionKey,
) -> Result<Vec<(Version, Conflict)>, StateError> {
    let mut found = Vec::new();
    for (row, value) in state.scan_tenant(
        &Key::Conflict(key.tenant, key.session, Version::ZERO),
        MAX_CONFLICTS,
    )? {
        if let Key::Conflict(_, session, version) = row
            && session == key.session
        {
            found.push((version, codec::decode(&value)?));
        }
    }
    Ok(found)
}

/// A tenant's sessions with conflicts in this shard, in order, at most `limit`. Each row has the session's number of
/// conflicts.
///
/// # Errors
/// When the state cannot be read.
pub fn sessions_with_conflicts(
    state: &impl StateRead,
    tenant: TenantId,
    limit: usize,
) -> Result<Vec<(SessionId, u32)>, StateError> {
    const PAGE: usize = 64;
    let mut found: Vec<(SessionId, u32)> = Vec::new();
    let mut next = Some((SessionId::from_bytes([0; 16]), Version::ZERO));
    while let Some((session, version)) = next.take() {
        let page = state.scan_tenant(&Key::Conflict(tenant, session, version), PAGE)?;
        let is_full = page.len() == PAGE;
        for (key, _) in page {
            let Key::Conflict(owner, session, version) = key else {
                return Ok(found);
            };
            let is_last = found.len() >= limit;
            match found.last_mut().filter(|(last, _)| *last == session) {
                _ if owner != tenant => return Ok(found),
                Some((_, count)) => *count = count.saturating_add(1),
                None if is_last => return Ok(found),
                None => found.push((session, 1)),
            }
            next = is_full.then_some((session, version.next()));
        }
    }
    Ok(found)
}

/// Whether a session has conflicts in this shard.
pub(in crate::shard) fn has_conflicts(
    state: &impl StateRead,
    session_key: SessionKey,
) -> Result<bool, StateError> {
    let first = state.scan_tenant(
        &Key::Conflict(session_key.tenant, session_key.session, Version::ZERO),
        1,
    )?;
    let own =
        |key: &Key| matches!(key, Key::Conflict(t, s, _) if SessionKey::new(*t, *s) == session_key);
    Ok(first.first().is_some_and(|(key, _)| own(key)))
}

/// Until when a session must be kept because of its conflicts. A choice is possible for a week after the last was
/// found.
pub(in crate::shard) fn conflicts_kept_until(
    state: &impl StateRead,
    key: SessionKey,
    now: UnixMillis,
) -> Result<Option<UnixMillis>, StateError> {
    let known = conflicts_of(state, key)?.into_iter();
    let last = known.map(|(_, it)| it.found.plus(TOMBSTONE_TTL)).max();
    Ok(last.filter(|until| *until > now))
}

/// Removes all conflicts of a session.
pub(in crate::shard) fn remove_conflicts(
    state: &mut impl StateWrite,
    key: SessionKey,
) -> Result<(), StateError> {
    for (version, conflict) in conflicts_of(state, key)? {
        conflict.remove(state, key, version)?;
    }
    Ok(())
}

/// Removes a session's key, unless a conflict or a staged session needs it.
pub(in crate::shard) fn remove_key_unless_pending(
    state: &mut impl StateWrite,
    key: SessionKey,
) -> Result<(), StateError> {
    if !has_conflicts(state, key)? && SessionTransfer::load(state, key)?.is_none() {
        state.delete(Key::WrappedKey(key.tenant, key.session));
    }
    Ok(())
}

/// Keeps a session's stored content as a conflict, before the caller removes or replaces it.
pub(super) fn keep_as_conflict(
    state: &mut impl StateWrite,
    key: SessionKey,
    live: &Live,
    now: UnixMillis,
) -> Result<(), StateError> {
    let body = live.body_place(key).load(state)?;
    keep_as(state, key, live, body, now)
}

fn keep_as(
    state: &mut impl StateWrite,
    key: SessionKey,
    live: &Live,
    body: Body,
    now: UnixMillis,
) -> Result<(), StateError> {
    let version = live.version;
    if Conflict::load(state, key, version)?.is_some() {
        return Ok(());
    }
    chunk::add_references(state, body.chunks())?;
    let mut live = Live {
        revisions: 0,
        moving: None,
        feed_position: None,
        remembered: RememberedRequests::default(),
        ..live.clone()
    };
    live.forget_slots();
    live.end_lock_and_drop_answers();
    let conflict = Conflict {
        found: now,
        content: Some((live, body)),
    };
    conflict.put(state, key, version);
    Ok(())
}

/// Discards a staged session that lives in another region without this move. Its content becomes a conflict. If the
/// shard has no record of the session, it stores the pointer `there`.
pub(in crate::shard) fn abandon_staged(
    state: &mut impl StateWrite,
    key: SessionKey,
    epoch: u32,
    there: Option<Moved>,
    now: UnixMillis,
) -> Result<(), StateError> {
    let arrival = SessionTransfer::load(state, key)?;
    let Some(arrival) = arrival.filter(|it| it.moving.epoch == epoch) else {
        return Ok(());
    };
    state.delete(Key::StagedSession(key.tenant, key.session));
    keep_as(state, key, &arrival.live, arrival.body.clone(), now)?;
    chunk::remove_references(state, &arrival.chunks())?;
    if let Some(there) = there
        && Record::load(state, key.tenant, key.session)?.is_none()
    {
        let away = Moved {
            since: now,
            change: None,
            ..there
        };
        Record::Moved(away).put(state, key);
    }
    Ok(())
}

/// Removes a conflict that the session's home region has.
pub(super) fn remove_sent_conflict(
    state: &mut impl StateWrite,
    key: SessionKey,
    version: Version,
) -> Result<(), StateError> {
    if let Some(conflict) = Conflict::load(state, key, version)? {
        conflict.remove(state, key, version)?;
        remove_key_if_unneeded(state, key)?;
    }
    Ok(())
}

/// Removes a session's key if nothing needs it.
pub(in crate::shard) fn remove_key_if_unneeded(
    state: &mut impl StateWrite,
    key: SessionKey,
) -> Result<(), StateError> {
    let is_needed = match Record::load(state, key.tenant, key.session)? {
        Some(Record::Live(_) | Record::Replica(_)) => true,
        Some(Record::Tombstone(tombstone)) => tombstone.restorable.is_some(),
        Some(Record::Moved(_) | Record::Erased(_)) | None => false,
    };
    match is_needed {
        true => Ok(()),
        false => remove_key_unless_pending(state, key),
    }
}

/// A pointer to the region in which a session was deleted.
const fn ended_there(home: RegionId, version: Version) -> Moved {
    Moved {
        home,
        epoch: version.epoch,
        since: UnixMillis(0),
        change: None,
    }
}

pub(super) fn add_conflict(
    state: &mut impl StateWrite,
    session_key: SessionKey,
    version: Version,
    conflict: &Conflict,
    key: &Blob,
    now: UnixMillis,
) -> Result<Outcome, StateError> {
    match Record::load(state, session_key.tenant, session_key.session)? {
        Some(Record::Tombstone(Tombstone {
            deleted_in: Some(home),
            version,
            ..
        })) => return Ok(ended_there(home, version).rejection()),
        // The version is part of the session's history, so nothing was lost.
        Some(
            Record::Live(Live {
                lost_branches: lost,
                ..
            })
            | Record::Tombstone(Tombstone { lost, .. }),
        ) if !lost.iter().any(|branch| branch.contains(version)) => {
            return Ok(Outcome::Done { changed: 0 });
        }
        Some(Record::Live(_) | Record::Tombstone(_)) => {}
        Some(Record::Moved(away)) => return Ok(away.rejection()),
        Some(Record::Replica(copied)) => return Ok(copied.pointer.rejection()),
        // An erased session has no conflicts.
        Some(Record::Erased(erasure)) => {
            count_repeated_erasure(state, session_key, erasure)?;
            return Ok(Outcome::Done { changed: 0 });
        }
        // The session is staged here.
        None if SessionTransfer::load(state, session_key)?.is_some() => {
            return Ok(Outcome::Rejected(Rejection::Moving));
        }
        None => return Ok(Outcome::Done { changed: 0 }),
    }
    let known = conflicts_of(state, session_key)?;
    // Only the last version of each branch is kept.
    let mut same = known.iter().filter(|(it, _)| it.epoch == version.epoch);
    if same.clone().any(|(it, _)| it.revision >= version.revision) {
        return Ok(Outcome::Done { changed: 0 });
    }
    let older = same.next().cloned();
    if known.len() >= MAX_CONFLICTS {
        let why = "the session has 64 conflicts, the most that it may have: choose for some of them first".to_owned();
        return Ok(Outcome::Rejected(Rejection::Invalid(why)));
    }
    let chunks = conflict
        .content
        .as_ref()
        .map_or(&[][..], |it| it.1.chunks());
    let missing = chunk::missing(state, session_key.tenant, chunks)?;
    if !missing.is_empty() {
        return Ok(Outcome::Rejected(Rejection::ChunksMissing(missing)));
    }
    let secret = Key::WrappedKey(session_key.tenant, session_key.session);
    if conflict.content.is_some() && state.get(&secret)?.is_none() {
        if let Some(refusal) = encryption_keys::refusal(state, session_key.tenant, key)? {
            return Ok(Outcome::Rejected(refusal));
        }
        state.put(secret, key.0.clone());
    }
    chunk::add_references(state, chunks)?;
    conflict.put(state, session_key, version);
    if let Some((version, older)) = older {
        older.remove(state, session_key, version)?;
    }
    let mut counters = TenantCounters::today(state, session_key.tenant, Day::of(now))?;
    counters.count_conflict();
    counters.put(state, session_key.tenant);
    Ok(Outcome::Done { changed: 1 })
}

/// `take`: the region of this shard if the session takes the content of the lost branch, or `None` if it keeps its own.
pub(super) fn resolve_conflict(
    state: &mut impl StateWrite,
    key: SessionKey,
    version: Version,
    take: Option<RegionId>,
    policy: Policy,
    now: UnixMillis,
    events: &mut Vec<Event>,
) -> Result<Outcome, StateError> {
    let record = Record::load(state, key.tenant, key.session)?;
    match &record {
        Some(Record::Moved(away)) => return Ok(away.rejection()),
        Some(Record::Replica(copied)) => return Ok(copied.pointer.rejection()),
        // The session was deleted in another region, which has the conflict or will get it.
        Some(Record::Tombstone(Tombstone {
            deleted_in: Some(home),
            version,
            ..
        })) => return Ok(ended_there(*home, *version).rejection()),
        Some(Record::Live(live)) if live.moving.is_some() => {
            return Ok(Outcome::Rejected(Rejection::Moving));
        }
        Some(Record::Live(_) | Record::Tombstone(_) | Record::Erased(_)) | None => {}
    }
    let Some(conflict) = Conflict::load(state, key, version)? else {
        return Ok(Outcome::Rejected(Rejection::NotFound));
    };
    match (record, &conflict.content, take) {
        (Some(Record::Live(live)), Some((other, body)), Some(_)) => {
            let lost = LostContent {
                live: other,
                body,
                updated: now,
                continues_table: false,
            };
            take_lost_content(state, key, live, lost, policy, now, events)?;
        }
        (Some(Record::Live(live)), None, Some(_)) => {
            write::write_tombstone(state, key, live, true, now, events)?;
            record_removal(state, key, now)?;
        }
        (Some(Record::Tombstone(ended)), Some((other, body)), Some(home)) => {
            let lost = LostContent {
                live: other,
                body,
                updated: now,
                continues_table: false,
            };
            restore_lost_content(state, key, &ended, home, lost, now, events)?;
        }
        _ => {}
    }
    conflict.remove(state, key, version)?;
    remove_key_if_unneeded(state, key)?;
    Ok(Outcome::Done { changed: 1 })
}
