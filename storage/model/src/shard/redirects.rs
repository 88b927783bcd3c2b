//! Pointers to sessions that have moved to another region. An older pointer never replaces a newer one.

use bytes::Bytes;

use crate::codec;
use crate::format::Format;
use crate::id::{RegionId, SessionId, SessionKey, TenantId, Version};
use crate::limits::TOMBSTONE_TTL;
use crate::shard::moves::{DONE, Moved};
use crate::shard::record::{Record, Tombstone};
use crate::shard::{LostBranch, Outcome, RememberedRequests, replication};
use crate::state::{Due, Key, StateError, StateRead, StateWrite};
use crate::time::UnixMillis;

/// Sessions that have moved or were deleted, while other regions may not know it yet, from one session on, at most
/// `limit`. The region in a session's row and its birth region must learn of it, except this region itself.
///
/// # Errors
/// When the state cannot be read.
pub fn pending_redirects(
    state: &impl StateRead,
    from: SessionKey,
    limit: usize,
) -> Result<Vec<(TenantId, SessionId, RegionId)>, StateError> {
    let first = Key::PendingRedirect(from.tenant, from.session);
    let mut rows = Vec::new();
    for (key, value) in state.scan(&first, limit)? {
        let Key::PendingRedirect(tenant, session) = key else {
            break;
        };
        rows.push((tenant, session, codec::decode(&value)?));
    }
    Ok(rows)
}

/// Adds a session to the [`pending_redirects`], with `region` in its row.
pub(super) fn schedule(state: &mut impl StateWrite, key: SessionKey, region: RegionId) {
    let row = Key::PendingRedirect(key.tenant, key.session);
    state.put(row, codec::encode(&region));
}

/// Updates the pointer to a session that lives elsewhere. If the session was deleted there, a tombstone replaces the
/// pointer.
pub(super) fn redirect(
    state: &mut impl StateWrite,
    key: SessionKey,
    home: Option<RegionId>,
    epoch: u32,
    expires: bool,
    lost: &[LostBranch],
    now: UnixMillis,
) -> Result<Outcome, StateError> {
    let SessionKey { tenant, session } = key;
    let record = Record::load(state, tenant, session)?;
    let is_newer = match &record {
        Some(Record::Moved(away)) => away.epoch <= epoch,
        Some(Record::Replica(copied)) => copied.pointer.epoch <= epoch,
        // The session was deleted there and then restored, and perhaps deleted again.
        Some(Record::Tombstone(it)) => {
            let is_taken = home.is_some() || state.format() >= Format::REPEATED_DELETIONS;
            it.restorable.is_none() && is_taken && it.version.epoch < epoch
        }
        Some(Record::Live(_) | Record::Erased(_)) | None => false,
    };
    if !is_newer {
        return Ok(DONE);
    }
    if let Some(Record::Replica(copied)) = &record {
        if let Some(home) = home {
            let mut copied = copied.clone();
            copied.pointer = Moved {
                home,
                epoch,
                since: now,
                change: copied.pointer.change,
            };
            Record::Replica(copied).put(state, key);
            return Ok(DONE);
        }
        replication::keep_if_on_lost_branch(state, key, copied, lost, now)?;
        replication::remove_replica(state, key, copied)?;
    }
    replication::leave_feed(state, record.as_ref().and_then(Record::feed_position));
    let record = match home {
        Some(home) => Record::Moved(Moved::new(home, epoch, now)),
        None => Record::Tombstone(Tombstone {
            version: Version { epoch, revision: 0 },
            deleted: now,
            remembered: RememberedRequests::default(),
            restorable: None,
            deleted_in: None,
            change: None,
            lost: lost.to_vec(),
        }),
    };
    record.put(state, key);
    if expires || home.is_none() {
        let due = Due::Tombstone(tenant, session);
        state.put(Key::Due(now.plus(TOMBSTONE_TTL), due), Bytes::new());
    }
    Ok(DONE)
}

/// Removes the pointer to a session, or its copy, if its home is one of these regions.
pub(super) fn drop_pointer(
    state: &mut impl StateWrite,
    key: SessionKey,
    homes: &[RegionId],
) -> Result<Outcome, StateError> {
    let record = Record::load(state, key.tenant, key.session)?;
    match &record {
        Some(Record::Moved(away)) if homes.contains(&away.home) => {}
        Some(Record::Replica(copied)) if homes.contains(&copied.pointer.home) => {
            replication::remove_replica(state, key, copied)?;
        }
        _ => return Ok(Outcome::Done { changed: 0 }),
    }
    replication::leave_feed(state, record.as_ref().and_then(Record::feed_position));
    state.delete(Key::Session(key.tenant, key.session));
    Ok(Outcome::Done { changed: 1 })
}
