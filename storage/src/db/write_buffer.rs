//! The write buffer: the commits that RocksDB does not have yet, in memory.
//!
//! Writing a key through a memtable costs RocksDB some microseconds, most of them waiting for memory. So commits are
//! collected in a [`WriteBuffer`], a map with versions, and written to RocksDB together, in key order and each
//! key once. Durability does not change: a commit is durable only after a flush, and a flush writes the buffer out
//! first.
//!
//! - A generation is the number of a commit. A view has the generation of the last commit that it shows.
//! - Invariant of the write buffer: for a key, a view of generation `n` sees the newest value of generation `n` or
//!   earlier. If there is none, the view sees the value in RocksDB. The buffer only grows, so a view may keep it for
//!   any time.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use foldhash::fast::RandomState;
use model::state::{Extent, Key};
use parking_lot::RwLock;

/// Estimated memory of an entry besides its value, in bytes.
const ENTRY_BYTES: usize = 128;

/// The value that a commit set, or `None` if it deleted the key.
struct Version {
    generation: u64,
    value: Option<Bytes>,
    older: Option<Box<Self>>,
}

impl Version {
    /// Returns the version that a view of this generation sees, if the buffer has one that is old enough.
    fn at(&self, generation: u64) -> Option<&Self> {
        let mut version = Some(self);
        while let Some(newer) = version.filter(|version| version.generation > generation) {
            version = newer.older.as_deref();
        }
        version
    }
}

impl Drop for Version {
    /// Drops the chain in a loop: a key may have very many versions, and recursion could overflow the stack.
    fn drop(&mut self) {
        let mut older = self.older.take();
        while let Some(mut version) = older {
            older = version.older.take();
        }
    }
}

#[derive(Default)]
struct Entries {
    /// Records and bodies: each write changes them, and few requests scan them.
    hashed: HashMap<Key, Version, RandomState>,
    sorted: BTreeMap<Key, Version>,
    bytes: usize,
}

const fn is_hashed(key: &Key) -> bool {
    matches!(key, Key::Session(..) | Key::Body(..) | Key::BodySlot(..))
}

impl Entries {
    /// The wanted records and bodies, in key order.
    fn sort_hashed(&self, is_wanted: impl Fn(&Key) -> bool) -> Vec<(&Key, &Version)> {
        let mut wanted: Vec<_> = self
            .hashed
            .iter()
            .filter(|(key, _)| is_wanted(key))
            .collect();
        wanted.sort_unstable_by_key(|(key, _)| *key);
        wanted
    }
}

/// The write buffer: the commits since the last write to RocksDB.
#[derive(Default)]
pub(super) struct WriteBuffer(RwLock<Entries>);

impl WriteBuffer {
    /// Adds the changes of a commit. Existing views do not see them.
    pub(super) fn add<'a>(
        &self,
        changes: impl Iterator<Item = (&'a Key, Option<&'a Bytes>)>,
        generation: u64,
    ) {
        let mut entries = self.0.write();
        for (key, value) in changes {
            entries.bytes += ENTRY_BYTES + value.map_or(0, Bytes::len);
            let new = || Version {
                generation,
                value: value.cloned(),
                older: None,
            };
            let replace = |newest: &mut Version| {
                newest.older = Some(Box::new(std::mem::replace(newest, new())));
            };
            if is_hashed(key) {
                entries
                    .hashed
                    .entry(*key)
                    .and_modify(replace)
                    .or_insert_with(new);
            } else {
                entries
                    .sorted
                    .entry(*key)
                    .and_modify(replace)
                    .or_insert_with(new);
            }
        }
    }

    /// Estimated memory in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.0.read().bytes
    }

    /// Returns what a view of this generation sees under the key: a value, or `Some(None)` for a deleted key. `None`
    /// means that RocksDB has the answer.
    pub(super) fn get(&self, key: &Key, generation: u64) -> Option<Option<Bytes>> {
        let entries = self.0.read();
        let newest = if is_hashed(key) {
            entries.hashed.get(key)
        } else {
            entries.sorted.get(key)
        };
        let version = newest?.at(generation)?;
        Some(version.value.clone())
    }

    /// Returns the buffered entries that a view of this generation sees, from the key `from` to the end of the extent. It
    /// stops after `limit` values, because later entries cannot change the first `limit` results of a scan.
    pub(super) fn range(
        &self,
        extent: Extent,
        from: &Key,
        generation: u64,
        limit: usize,
    ) -> Vec<(Key, Option<Bytes>)> {
        let entries = self.0.read();
        let mut values = 0;
        let hashed = is_hashed(from)
            .then(|| entries.sort_hashed(|key| extent.reaches(from, key) && key >= from));
        hashed
            .into_iter()
            .flatten()
            .chain(entries.sorted.range(*from..))
            .take_while(|(key, _)| extent.reaches(from, key))
            .filter_map(|(key, newest)| Some((*key, newest.at(generation)?.value.clone())))
            .take_while(|(_, value)| {
                let is_needed = values < limit;
                values += usize::from(value.is_some());
                is_needed
            })
            .collect()
    }

    /// Calls `show` for the newest version of each key, in key order within each kind.
    pub(super) fn for_each(&self, mut show: impl FnMut(&Key, Option<&Bytes>)) {
        let entries = self.0.read();
        for (key, version) in entries
            .sort_hashed(|_| true)
            .into_iter()
            .chain(&entries.sorted)
        {
            show(key, version.value.as_ref());
        }
    }
}

#[cfg(test)]
mod tests {
    use model::id::{ChunkId, SessionId, TenantId};
    use proptest::prelude::*;

    use super::*;

    fn key(number: u8) -> Key {
        match number % 3 {
            0 => Key::Head,
            1 => Key::Session(TenantId(1), SessionId::from_bytes([number; 16])),
            _ => Key::Chunk(ChunkId([number; 16])),
        }
    }

    fn commit(layer: &WriteBuffer, changes: &[(u8, Option<u8>)], generation: u64) {
        let changes: BTreeMap<Key, Option<Bytes>> = changes
            .iter()
            .map(|(number, value)| (key(*number), value.map(|value| Bytes::from(vec![value; 9]))))
            .collect();
        layer.add(
            changes.iter().map(|(key, value)| (key, value.as_ref())),
            generation,
        );
    }

    proptest! {
        #[test]
        fn each_generation_sees_the_commits_up_to_it(
            commits in prop::collection::vec(
                prop::collection::vec((0..12_u8, any::<Option<u8>>()), 0..5), 0..20),
            from in 0..12_u8,
        ) {
            let layer = WriteBuffer::default();
            let mut shown = vec![BTreeMap::new()];
            for (generation, changes) in (1..).zip(&commits) {
                commit(&layer, changes, generation);
                let mut now: BTreeMap<Key, Option<u8>> = shown.last().cloned().unwrap();
                now.extend(changes.iter().map(|(number, value)| (key(*number), *value)));
                shown.push(now);
            }
            let plain = |value: Option<Bytes>| value.map(|bytes| bytes[0]);
            for (generation, expected) in (0..).zip(&shown) {
                for number in 0..12 {
                    let seen = layer.get(&key(number), generation).map(plain);
                    prop_assert_eq!(seen, expected.get(&key(number)).copied());
                }
                let first = key(from);
                let seen: Vec<_> = layer
                    .range(Extent::Kind, &first, generation, usize::MAX)
                    .into_iter()
                    .map(|(key, value)| (key, plain(value)))
                    .collect();
                let range: Vec<_> = expected
                    .range(first..)
                    .filter(|(key, _)| Extent::Kind.reaches(&first, key))
                    .map(|(key, value)| (*key, *value))
                    .collect();
                prop_assert_eq!(seen, range);
            }
            let mut newest = BTreeMap::new();
            layer.for_each(|key, value| {
                newest.insert(*key, plain(value.cloned()));
            });
            prop_assert_eq!(&newest, shown.last().unwrap());
        }
    }

    #[test]
    fn a_range_ends_with_its_last_needed_value_and_has_the_deletions_before_it() {
        let layer = WriteBuffer::default();
        commit(
            &layer,
            &[
                (1, None),
                (4, Some(1)),
                (7, None),
                (10, Some(1)),
                (13, None),
            ],
            1,
        );
        let lengths = [0, 1, 2, 3].map(|limit| layer.range(Extent::Kind, &key(1), 1, limit).len());
        assert_eq!(lengths, [0, 2, 4, 5]);
    }

    #[test]
    fn a_key_with_very_many_versions_is_dropped_without_recursion() {
        let layer = WriteBuffer::default();
        for generation in 0..200_000 {
            commit(&layer, &[(0, None)], generation);
        }
        assert_eq!(layer.get(&key(0), 5), Some(None));
        assert!(layer.bytes() >= 200_000 * ENTRY_BYTES);
    }
}
