//! Drops the rows of the other half after a split, a page in each entry.

use bytes::Bytes;

use super::ownership::{is_inherited, slot_of_key};
use super::page;
use crate::codec;
use crate::format::Format;
use crate::id::{SessionId, SessionKey, TenantId, Version};
use crate::placement::SlotRange;
use crate::shard::erase::destroy;
use crate::state::{Due, Extent, Key, StateError, StateRead, StateWrite};
use crate::time::UnixMillis;

/// Rows that one command reads.
const PAGE_ROWS: usize = if cfg!(test) { 5 } else { 512 };
/// Sessions that one command drops, so that no entry takes long to apply: each may have 100 older versions.
const MAX_SESSIONS: usize = if cfg!(test) { 2 } else { 64 };
pub(super) const FIRST_ROW: Key = Key::Session(TenantId(0), SessionId::FIRST);
/// The first key of each kind of row that is read, in order. The rows of other kinds are found from their session's
/// record, so no body is read.
const KINDS: [Key; 7] = [
    FIRST_ROW,
    Key::WrappedKey(TenantId(0), SessionId::FIRST),
    Key::Due(UnixMillis(0), Due::Expire(TenantId(0), SessionId::FIRST)),
    Key::StagedSession(TenantId(0), SessionId::FIRST),
    Key::PendingRedirect(TenantId(0), SessionId::FIRST),
    Key::Conflict(TenantId(0), SessionId::FIRST, Version::ZERO),
    Key::Placeholder(TenantId(0), SessionId::FIRST),
];

/// Drops the next rows that are not in these slots, and returns where to continue.
pub(super) fn prune(
    state: &mut impl StateWrite,
    own: SlotRange,
    from: Key,
    now: UnixMillis,
) -> Result<Option<Key>, StateError> {
    let page = page(state, &KINDS, from, PAGE_ROWS)?;
    let (state, mut sessions) = (&mut WithoutCounters(state), 0_usize);
    for (key, value) in page.rows {
        if slot_of_key(&key).is_none_or(|slot| own.contains(slot)) {
            continue;
        }
        if let Key::Session(tenant, session)
        | Key::StagedSession(tenant, session)
        | Key::Conflict(tenant, session, _) = key
        {
            if sessions == MAX_SESSIONS {
                return Ok(Some(key));
            }
            sessions = sessions.saturating_add(1);
            let record = matches!(key, Key::Session(..)).then(|| codec::decode(&value));
            destroy(
                state,
                SessionKey { tenant, session },
                record.transpose()?,
                now,
                &mut Vec::new(),
            )?;
        }
        state.delete(key);
    }
    Ok(page.next)
}

/// A state in which only inherited rows change. The counters have not counted the other half since the split.
struct WithoutCounters<'a, S>(&'a mut S);

impl<S: StateRead> StateRead for WithoutCounters<'_, S> {
    fn get(&self, key: &Key) -> Result<Option<Bytes>, StateError> {
        self.0.get(key)
    }

    fn scan_within(
        &self,
        extent: Extent,
        from: &Key,
        limit: usize,
    ) -> Result<Vec<(Key, Bytes)>, StateError> {
        self.0.scan_within(extent, from, limit)
    }
}

impl<S: StateWrite> StateWrite for WithoutCounters<'_, S> {
    fn put(&mut self, key: Key, value: Bytes) {
        if is_inherited(&key) {
            self.0.put(key, value);
        }
    }

    fn delete(&mut self, key: Key) {
        if is_inherited(&key) {
            self.0.delete(key);
        }
    }

    fn format(&self) -> Format {
        self.0.format()
    }
}
