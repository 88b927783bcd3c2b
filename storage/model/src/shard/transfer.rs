//! A session in the form in which it moves to another region, is copied there, or is exported to a backup. Chunks are
//! sent separately, before it.

use std::time::Duration;

use bincode::{Decode, Encode};

use crate::codec::{self, Blob};
use crate::id::{ChunkId, RegionId, SessionId, SessionKey, TenantId, Version};
use crate::limits::MAX_IDEMPOTENCY_KEYS;
use crate::shard::idempotency::{self, IdempotencyOutcome};
use crate::shard::moves::PendingMove;
use crate::shard::record::{Body, Live, Record};
use crate::shard::{Revision, versions};
use crate::state::{self, Key, StateError, StateRead};
use crate::time::UnixMillis;

/// Everything of a session but its chunks.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct SessionTransfer {
    /// The region from which it comes.
    pub from: RegionId,
    /// The move, as the old region has prepared it. For a backup or a copy, it leads to the region in which the session
    /// lives.
    pub moving: PendingMove,
    /// Its record.
    pub live: Live,
    /// Its encryption key. The master key wraps it on its way to another shard, and the tenant's key wraps it in log
    /// entries. In a staged session, this is empty: the key is stored as [`Key::WrappedKey`].
    pub key: Blob,
    /// Its body. The receiving shard already has the chunks.
    pub body: Body,
    /// Its older versions with their bodies, the oldest first.
    pub revisions: Vec<(Version, Revision, Body)>,
    /// The remembered outcomes of its idempotency keys, with the keys' hashes.
    pub idempotency_outcomes: Vec<([u8; 32], IdempotencyOutcome)>,
}

/// The first epoch for sessions that are restored from a backup. Moves, undeletions and the first 2,047 losses of
/// regions use lower ones.
pub(super) const RESTORED: u32 = 1 << 31;
/// 2026-01-01T00:00:00Z. From then on, each second has its own epoch for restores.
const RESTORES_SINCE: Duration = Duration::from_secs(1_767_225_600);

/// The epoch of sessions that are restored at this time.
fn restored_epoch(now: UnixMillis) -> u32 {
    let since = Duration::from_millis(now.0).saturating_sub(RESTORES_SINCE);
    let second = u32::try_from(since.as_secs()).unwrap_or(u32::MAX);
    RESTORED.saturating_add(second)
}

impl SessionTransfer {
    /// Prepares a session of a backup for [`Command::Restore`](crate::shard::Command::Restore).
    ///
    /// Its epoch will be later than every epoch that was used before, also by a cluster that continued after the backup
    /// and by an earlier restore. So no version is used twice. If the session has expired, it can be renewed for a day
    /// from now on.
    pub fn prepare_restore(&mut self, now: UnixMillis) {
        let live = &mut self.live;
        // `apply` uses the next epoch.
        live.highest_epoch = live
            .highest_epoch
            .max(restored_epoch(now).saturating_sub(1));
        live.expires = live.expires.map(|at| at.max(now));
    }

    /// A staged session that is not activated yet.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn load(
        state: &impl StateRead,
        SessionKey { tenant, session }: SessionKey,
    ) -> Result<Option<Self>, StateError> {
        state::load(state, &Key::StagedSession(tenant, session))
    }

    /// Whether it lists equal versions, which need [`Format::EQUAL_VERSIONS`](crate::format::Format::EQUAL_VERSIONS).
    #[must_use]
    pub fn has_equal_versions(&self) -> bool {
        let mut older = self.revisions.iter();
        !self.live.equal_versions.is_empty()
            || older.any(|(_, revision, _)| !revision.equal_versions.is_empty())
    }

    /// Whether a version has a note, which needs [`Format::VERSION_LISTS`](crate::format::Format::VERSION_LISTS).
    #[must_use]
    pub fn has_notes(&self) -> bool {
        self.notes().next().is_some()
    }

    fn notes(&self) -> impl Iterator<Item = &Blob> {
        let older = self.revisions.iter();
        older
            .filter_map(|(_, revision, _)| revision.note.as_ref())
            .chain(self.live.note())
    }

    /// Whether it has a sharing state, which needs [`Format::SHARING`](crate::format::Format::SHARING).
    #[must_use]
    pub const fn has_sharing(&self) -> bool {
        self.live.sharing.0.is_some()
    }

    /// The chunks to which its bodies refer, each as often as it is referred to.
    #[must_use]
    pub fn chunks(&self) -> Vec<ChunkId> {
        let older = self.revisions.iter().flat_map(|(_, it, _)| &it.chunks);
        self.body.chunks().iter().chain(older).copied().collect()
    }

    /// The approximate size in bytes, without the chunks.
    #[must_use]
    pub fn weight(&self) -> usize {
        let bodies = self.revisions.iter().map(|(_, _, body)| body);
        let bodies = bodies.chain([&self.body]).map(Body::weight).sum::<usize>();
        let kept = self.idempotency_outcomes.len().saturating_mul(128);
        let summary = self.live.summary.0.len();
        let index_tokens = size_of_val(self.live.index_tokens.as_slice());
        let remembered = self.live.remembered.weight();
        let sharing = self.live.sharing_weight();
        [
            kept,
            summary,
            index_tokens,
            remembered,
            sharing,
            self.notes().map(|note| note.0.len()).sum(),
            self.key.0.len(),
        ]
        .into_iter()
        .fold(bodies, usize::saturating_add)
    }
}

/// A session that is prepared for a move, to be sent to the new region. `None` if it is not prepared. The good and
/// the newest older versions are included as far as they fit into one log entry.
///
/// # Errors
/// When the state cannot be read.
pub fn prepared_transfer(
    state: &impl StateRead,
    SessionKey { tenant, session }: SessionKey,
) -> Result<Option<SessionTransfer>, StateError> {
    let Some(Record::Live(live)) = Record::load(state, tenant, session)? else {
        return Ok(None);
    };
    let Some(moving) = live.moving else {
        return Ok(None);
    };
    all_of(state, SessionKey { tenant, session }, live, moving, true).map(Some)
}

/// Most idempotency keys that are sent with a change to the session's copies.
const MAX_COPIED_KEYS: usize = 64;

/// A session that lives here, for a backup: without its lock and its answers, which a restore would drop.
///
/// # Errors
/// When the state cannot be read.
pub fn backup_transfer(
    state: &impl StateRead,
    key: SessionKey,
    mut live: Live,
) -> Result<SessionTransfer, StateError> {
    // A backup ignores a prepared move.
    live.moving = None;
    live.end_lock_and_drop_answers();
    let moving = stays(&live);
    all_of(state, key, live, moving, true)
}

/// A session for its copies in other regions: without older versions.
pub(super) fn replica_transfer(
    state: &impl StateRead,
    key: SessionKey,
    live: Live,
) -> Result<SessionTransfer, StateError> {
    let moving = stays(&live);
    all_of(state, key, live, moving, false)
}

/// The value of [`SessionTransfer::moving`] for a session that does not move.
const fn stays(live: &Live) -> PendingMove {
    PendingMove {
        to: live.home,
        epoch: live.highest_epoch,
        until: live.updated,
    }
}

/// Collects a session's transfer. Without `with_revisions`, it lacks older versions and has at most [`MAX_COPIED_KEYS`]
/// idempotency keys.
fn all_of(
    state: &impl StateRead,
    SessionKey { tenant, session }: SessionKey,
    mut live: Live,
    moving: PendingMove,
    with_revisions: bool,
) -> Result<SessionTransfer, StateError> {
    // Index tokens are valid in this shard only.
    live.index_tokens.clear();
    let key = state.get(&Key::WrappedKey(tenant, session))?;
    let session_key = SessionKey { tenant, session };
    let body = live.body_place(session_key).find(state)?;
    let (Some(key), Some(body)) = (key, body) else {
        return Err(StateError::Damaged(
            "a session has no key or body".to_owned(),
        ));
    };
    // Copies keep the idempotency keys that came with earlier changes, so the newest ones are enough.
    let keys = match with_revisions {
        true => usize::try_from(MAX_IDEMPOTENCY_KEYS).unwrap_or(usize::MAX),
        false => MAX_COPIED_KEYS,
    };
    let older = if with_revisions {
        versions::older_for_transfer(state, session_key, &live)?
    } else {
        Vec::new()
    };
    live.forget_slots();
    let outcomes = idempotency::outcomes_of_session(state, session_key, keys)?;
    Ok(SessionTransfer {
        from: live.home,
        moving,
        live,
        key: Blob(key),
        body,
        revisions: older,
        idempotency_outcomes: outcomes,
    })
}

/// Sessions that are staged in this shard, from one session on, at most `limit`.
///
/// # Errors
/// When the state cannot be read.
pub fn staged_sessions(
    state: &impl StateRead,
    from: SessionKey,
    limit: usize,
) -> Result<Vec<(TenantId, SessionId, SessionTransfer)>, StateError> {
    let first = Key::StagedSession(from.tenant, from.session);
    let mut rows = Vec::new();
    for (key, value) in state.scan(&first, limit)? {
        let Key::StagedSession(tenant, session) = key else {
            break;
        };
        rows.push((tenant, session, codec::decode(&value)?));
    }
    Ok(rows)
}
