//! Brings the older versions of a region that was lost to the session's new home. Since format 16.
//!
//! They stay in the list of the copy that replaces the session, until the home region has stored them. Versions of a
//! lost branch are never handed over: the site table does not know which of their tokens were spent.

use bincode::{Decode, Encode};

use super::change::{Edit, add_older};
use super::list::{self, EarlyRows, Listed};
use super::{keep, read};
use crate::id::{ChunkId, SessionKey, Version};
use crate::shard::{
    Body, Live, Outcome, Record, Rejection, Revision, SessionTransfer, chunk, replication,
};
use crate::state::{Key, StateError, StateRead, StateWrite};
use crate::tenant::Retention;
use crate::time::UnixMillis;

/// A step takes no further version once it has this many bytes.
const STEP_BYTES: usize = 256 * 1024;

/// A step of the handover of one session's history.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum HandoverStep {
    /// In the home region: adds those of these versions that the retention keeps. None is a delta: an older base
    /// would allow an expansion earlier than the writes in progress expect.
    Add(Vec<(Version, Revision, Body)>, Retention),
    /// In the region that was lost: the home region has received these versions.
    Sent(Vec<Version>),
}

/// The copies with versions to hand over, from one session on, at most `limit`.
///
/// # Errors
/// When the state cannot be read.
pub fn pending_handovers(
    state: &impl StateRead,
    from: SessionKey,
    limit: usize,
) -> Result<Vec<SessionKey>, StateError> {
    let mut found = Vec::new();
    for (key, _) in state.scan(&list::handover_key(from), limit)? {
        let Key::PendingHandover(tenant, session) = key else {
            break;
        };
        found.push(SessionKey { tenant, session });
    }
    Ok(found)
}

/// The versions that a copy hands over next; at most one has chunks. The newest go first, so that the home region can
/// tell which ones its retention keeps.
///
/// # Errors
/// When the state cannot be read.
pub fn next_handover(
    state: &impl StateRead,
    key: SessionKey,
) -> Result<Vec<(Version, Revision, Body)>, StateError> {
    let mut next = Vec::new();
    let older = read::load_older(state, key)?.into_iter().rev();
    for listed in older.filter(|listed| listed.needs_handover) {
        let has_chunks = listed.has_chunks;
        next.push(listed.load(state, key)?);
        if has_chunks || weight_of(&next) >= STEP_BYTES {
            break;
        }
    }
    Ok(next)
}

fn weight_of(versions: &[(Version, Revision, Body)]) -> usize {
    let weights = versions.iter().map(|(_, revision, body)| {
        let note = revision.note.as_ref().map_or(0, |note| note.0.len());
        body.weight().saturating_add(note)
    });
    weights.fold(0, usize::saturating_add)
}

impl HandoverStep {
    pub(in crate::shard) fn weight(&self) -> usize {
        match self {
            Self::Add(versions, _) => weight_of(versions),
            Self::Sent(versions) => size_of_val(versions.as_slice()),
        }
    }

    pub(in crate::shard) fn apply(
        &self,
        state: &mut impl StateWrite,
        key: SessionKey,
        now: UnixMillis,
    ) -> Result<Outcome, StateError> {
        match self {
            Self::Add(versions, retention) => add(state, key, versions, *retention, now),
            Self::Sent(versions) => remove_sent(state, key, versions),
        }
    }
}

fn add(
    state: &mut impl StateWrite,
    key: SessionKey,
    versions: &[(Version, Revision, Body)],
    retention: Retention,
    now: UnixMillis,
) -> Result<Outcome, StateError> {
    let mut record = Record::load(state, key.tenant, key.session)?;
    let is_elsewhere = match &record {
        Some(Record::Live(live)) => live.moving.is_some(),
        Some(Record::Moved(_) | Record::Replica(_)) => true,
        Some(Record::Tombstone(tombstone)) if tombstone.deleted_in.is_some() => true,
        Some(Record::Tombstone(_) | Record::Erased(_)) | None => {
            SessionTransfer::load(state, key)?.is_some()
        }
    };
    if is_elsewhere {
        return Ok(Outcome::Rejected(Rejection::Moving));
    }
    let Some(live) = record.as_mut().and_then(Record::content_mut) else {
        return Ok(Outcome::Done { changed: 0 });
    };
    let wanted = wanted(
        read::older(state, key, live)?,
        live,
        versions,
        retention,
        now,
    );
    let chunks: Vec<ChunkId> = wanted
        .iter()
        .flat_map(|(_, _, body)| body.chunks())
        .copied()
        .collect();
    let missing = chunk::missing(state, key.tenant, &chunks)?;
    if !missing.is_empty() {
        return Ok(Outcome::Rejected(Rejection::ChunksMissing(missing)));
    }
    chunk::add_references(state, &chunks)?;
    if wanted
        .iter()
        .any(|(version, revision, _)| live.is_good(*version, &revision.equal_versions))
    {
        // The copies need it, too.
        live.feed_position = replication::refresh_position(state, key, live.feed_position)?;
    }
    let changed = u32::try_from(wanted.len()).unwrap_or(u32::MAX);
    add_older(state, key, live, wanted)?;
    if let Some(record) = record {
        record.put(state, key);
    }
    Ok(Outcome::Done { changed })
}

/// Those of the versions that a session with the list `older` lacks, and that its retention keeps.
fn wanted(
    mut older: Vec<Listed>,
    live: &Live,
    versions: &[(Version, Revision, Body)],
    retention: Retention,
    now: UnixMillis,
) -> Vec<(Version, Revision, Body)> {
    let mut wanted = Vec::new();
    for (version, mut revision, body) in versions.iter().cloned() {
        let end = retention.revision_end(revision.replaced);
        revision.until = revision.until.into_iter().chain(end).min();
        let listed = Listed::of(version, revision.clone(), None);
        if version < live.version
            && !live.is_on_lost_branch(version)
            && !live.has_content(&older, &listed)
            && listed.until.is_none_or(|until| now < until)
        {
            older.push(listed);
            wanted.push((version, revision, body));
        }
    }
    older.sort_by_key(|listed| listed.version);
    let surplus = keep::take_surplus(&mut older, live, retention, now);
    wanted.retain(|(version, ..)| surplus.iter().all(|listed| listed.version != *version));
    wanted
}

fn remove_sent(
    state: &mut impl StateWrite,
    key: SessionKey,
    sent: &[Version],
) -> Result<Outcome, StateError> {
    // If the session lives here again, the versions are its own.
    if let Some(Record::Replica(mut copy)) = Record::load(state, key.tenant, key.session)? {
        let mut edit = Edit::open(state, key, &copy.live)?;
        let goes = |listed: &mut Listed| {
            listed.needs_handover &= !sent.contains(&listed.version);
            !listed.needs_handover && !listed.is_good(&copy.live)
        };
        edit.dropped = edit.older.extract_if(.., goes).collect();
        edit.finish(state, &mut copy.live, EarlyRows::Move)?
            .apply(state, key.tenant)?;
        Record::Replica(copy).put(state, key);
    }
    Ok(Outcome::Done { changed: 0 })
}
