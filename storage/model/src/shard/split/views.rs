//! A shard's state without the rows of the slots that it has given away.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;

use super::ownership::{slot_of_key, slot_of_row};
use super::{SplitState, Stage, counts};
use crate::format::Format;
use crate::id::{RegionId, SessionId, Slot};
use crate::placement::SlotRange;
use crate::state::{Extent, Key, StateError, StateRead, StateWrite};

/// Rows that a scan reads at a time once it has met one of another shard.
const SKIPPING_ROWS: usize = 128;

/// The view of a shard that has only these slots. A scan leaves the rows of other slots out. To get one fails with
/// [`StateError::OtherShard`], so that a stale router never takes a session for missing.
#[derive(Clone, Debug)]
pub struct OwnView<S> {
    /// The state with all its rows.
    pub state: S,
    /// The shard's slots in that state.
    pub slots: SlotRange,
}

impl<S: StateRead> StateRead for OwnView<S> {
    fn get(&self, key: &Key) -> Result<Option<Bytes>, StateError> {
        if is_foreign(self.slots, key) {
            return Err(StateError::OtherShard);
        }
        self.state.get(key)
    }

    fn scan_within(
        &self,
        extent: Extent,
        from: &Key,
        limit: usize,
    ) -> Result<Vec<(Key, Bytes)>, StateError> {
        scan_own(&self.state, self.slots, extent, from, limit)
    }
}

fn is_foreign(slots: SlotRange, key: &Key) -> bool {
    slot_of_key(key).is_some_and(|slot| !slots.contains(slot))
}

fn scan_own(
    state: &impl StateRead,
    slots: SlotRange,
    extent: Extent,
    from: &Key,
    limit: usize,
) -> Result<Vec<(Key, Bytes)>, StateError> {
    let (mut own, mut from, mut seen, mut asked) = (Vec::new(), *from, None, limit);
    while own.len() < limit {
        let rows = state.scan_within(extent, &from, asked)?;
        let (is_last_page, last) = (rows.len() < asked, rows.last().map(|(key, _)| *key));
        for (key, value) in rows.into_iter().filter(|(key, _)| Some(*key) != seen) {
            if slot_of_row(&key, &value)?.is_none_or(|slot| slots.contains(slot)) {
                own.push((key, value));
            }
        }
        let Some(last) = last.filter(|_| !is_last_page) else {
            break;
        };
        from = skip_foreign(last, slots).unwrap_or(last);
        (seen, asked) = (Some(last), limit.max(SKIPPING_ROWS));
    }
    own.truncate(limit);
    Ok(own)
}

/// The first key after a foreign one that can be in these slots, for the kinds that have long runs of foreign ids.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the others are read page by page"
)]
fn skip_foreign(key: Key, slots: SlotRange) -> Option<Key> {
    let next = |id: SessionId| {
        let has_passed = id.slot().get() >= slots.end;
        let region = RegionId::new(id.birth_region().get().saturating_add(has_passed.into()))?;
        let [high, middle, low, ..] =
            *SessionId::new(region, Slot::wrapping(slots.first), [0; 16]).as_bytes();
        Some(SessionId::from_bytes([
            high, middle, low, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0,
        ]))
    };
    match key {
        _ if !is_foreign(slots, &key) => None,
        Key::Session(tenant, id) => Some(Key::Session(tenant, next(id)?)),
        Key::WrappedKey(tenant, id) => Some(Key::WrappedKey(tenant, next(id)?)),
        Key::IndexToken(tenant, token, id) => Some(Key::IndexToken(tenant, token, next(id)?)),
        _ => None,
    }
}

/// The state while the commands of an entry are applied. Rows of other slots are missing in it. Before a split, it keeps
/// the counts of the rows that will go to the child up to date.
pub(in crate::shard) struct OwnState<'a, S> {
    state: &'a mut S,
    slots: Option<SlotRange>,
    /// The slots that will go to the child, and the first row that is not counted yet.
    counted: Option<(SlotRange, Option<Key>)>,
    /// The counted rows that have changed, as they were before the entry.
    before: BTreeMap<Key, Result<Option<Bytes>, StateError>>,
}

impl<'a, S: StateWrite> OwnState<'a, S> {
    pub(in crate::shard) fn new(state: &'a mut S, split: &SplitState) -> Self {
        let counted = match split.stage.as_deref() {
            Some(Stage::Counting(split, next)) => Some((split.given, Some(*next))),
            Some(Stage::Counted(split)) => Some((split.given, None)),
            Some(Stage::Pruning(_)) | None => None,
        };
        Self {
            state,
            slots: split.slots,
            counted,
            before: BTreeMap::new(),
        }
    }

    /// Brings the counts up to date with the changes of the entry.
    pub(in crate::shard) fn finish(self) -> Result<(), StateError> {
        for (key, before) in self.before {
            let after = self.state.get(&key)?;
            counts::recount(self.state, &key, before?.as_ref(), after.as_ref())?;
        }
        Ok(())
    }

    fn note_change(&mut self, key: Key) {
        if let Some((given, next)) = self.counted
            && counts::is_counted(&key, given)
            && next.is_none_or(|next| key < next)
            && let Entry::Vacant(first) = self.before.entry(key)
        {
            first.insert(self.state.get(&key));
        }
    }
}

impl<S: StateRead> StateRead for OwnState<'_, S> {
    fn get(&self, key: &Key) -> Result<Option<Bytes>, StateError> {
        if self.slots.is_some_and(|slots| is_foreign(slots, key)) {
            return Ok(None);
        }
        self.state.get(key)
    }

    fn scan_within(
        &self,
        extent: Extent,
        from: &Key,
        limit: usize,
    ) -> Result<Vec<(Key, Bytes)>, StateError> {
        match self.slots {
            Some(slots) => scan_own(self.state, slots, extent, from, limit),
            None => self.state.scan_within(extent, from, limit),
        }
    }
}

impl<S: StateWrite> StateWrite for OwnState<'_, S> {
    fn put(&mut self, key: Key, value: Bytes) {
        self.note_change(key);
        self.state.put(key, value);
    }

    fn delete(&mut self, key: Key) {
        self.note_change(key);
        self.state.delete(key);
    }

    fn format(&self) -> Format {
        self.state.format()
    }
}
