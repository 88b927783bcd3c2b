//! A cache of the small values in RocksDB that most requests read: a session's record, and its tenant's counters and keys.
//! Each lookup there costs microseconds. Bodies are not cached: they would displace records.
//!
//! A commit changes only the write buffer, which readers ask first. The cache takes the buffer's values when RocksDB
//! does. A generation here is that of a snapshot of RocksDB.
//!
//! Invariant: an entry has RocksDB's newest value of its key, and the key has had this value since the entry's generation
//! at the latest. So the entry holds for all snapshots of that generation or later. Older ones do not use it.

use bytes::Bytes;
use model::lru::Lru;
use model::shard::INDEX_KEY_ID;
use model::state::Key;
use parking_lot::Mutex;

use crate::db::shared_memory::SharedMemory;

/// Estimated memory of an entry besides the length of its value, in bytes.
const ENTRY_BYTES: usize = 256;
/// No larger value is cached, so that a single one cannot empty the cache.
const MAX_VALUE_BYTES: usize = 64 * 1024;
/// Most bytes that one new value evicts, so that no request waits while a large cache shrinks to a smaller share.
const MAX_EVICTED_BYTES: usize = 2 * MAX_VALUE_BYTES;

/// Whether values of this key may be in the cache.
pub(super) fn is_cached(key: &Key) -> bool {
    matches!(
        key,
        Key::Head
            | Key::Format
            | Key::Session(..)
            | Key::RetainedBytes(_)
            | Key::TenantCounters(_)
            | Key::TenantKeys(_)
            | Key::SitesIndexed(_)
    ) || matches!(key, Key::WrappedKey(_, session) if *session == INDEX_KEY_ID)
}

struct Entry {
    generation: u64,
    value: Bytes,
}

impl Entry {
    const fn bytes(&self) -> usize {
        ENTRY_BYTES + self.value.len()
    }
}

#[derive(Default)]
struct Entries {
    values: Lru<Key, Entry, { usize::MAX }>,
    bytes: usize,
    /// The generation of the newest snapshot.
    generation: u64,
}

impl Entries {
    fn set(&mut self, key: &Key, value: Option<&Bytes>, max_bytes: usize) {
        self.bytes -= self.values.remove(key).map_or(0, |old| old.bytes());
        if let Some(value) = value.filter(|value| value.len() <= MAX_VALUE_BYTES) {
            let entry = Entry {
                generation: self.generation,
                value: value.clone(),
            };
            self.bytes += entry.bytes();
            self.values.insert(*key, entry);
        }
        let max_bytes = max_bytes.max(self.bytes.saturating_sub(MAX_EVICTED_BYTES));
        while self.bytes > max_bytes
            && let Some(oldest) = self.values.evict()
        {
            self.bytes -= oldest.bytes();
        }
    }
}

/// The cache of one tablet.
pub(super) struct ValueCache {
    entries: Mutex<Entries>,
    memory: SharedMemory,
}

impl ValueCache {
    /// An empty cache for a tablet of generation 0.
    pub(super) fn new(memory: &SharedMemory) -> Self {
        Self {
            entries: Mutex::default(),
            memory: memory.clone(),
        }
    }

    /// Takes the changes that RocksDB has got. Call it before a snapshot of that generation is read.
    pub(super) fn commit<'a>(
        &self,
        changes: impl Iterator<Item = (&'a Key, Option<&'a Bytes>)>,
        generation: u64,
    ) {
        let mut entries = self.entries.lock();
        entries.generation = generation;
        for (key, value) in changes.filter(|(key, _)| is_cached(key)) {
            entries.set(key, value, self.memory.share());
        }
    }

    /// The value that a snapshot of this generation has under the key. `None` if the cache does not know.
    pub(super) fn get(&self, key: &Key, generation: u64) -> Option<Bytes> {
        let mut entries = is_cached(key).then(|| self.entries.lock())?;
        let entry = entries.values.get(key)?;
        (entry.generation <= generation).then(|| entry.value.clone())
    }

    /// Offers a value that was read from a snapshot of this generation.
    pub(super) fn offer(&self, key: &Key, value: &Bytes, generation: u64) {
        // The value in an older snapshot may not be the newest one.
        if let Some(mut entries) = is_cached(key).then(|| self.entries.lock())
            && entries.generation == generation
        {
            entries.set(key, Some(value), self.memory.share());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::collections::BTreeMap;

    use model::codec::Blob;
    use model::format::Format;
    use model::id::{ChunkId, RequestId, SessionId, TenantId, Version};
    use model::shard::{self, Body, Command, Content, Outcome, RequestTag, ShardEntry};
    use model::state::{Extent, StateError, StateRead, StateWrite};
    use model::tenant::Policy;
    use model::time::UnixMillis;
    use proptest::prelude::*;

    use super::*;

    const INDEX_KEY: Key = Key::WrappedKey(TenantId(1), INDEX_KEY_ID);

    fn key(number: u8) -> Key {
        let session = SessionId::from_bytes([number; 16]);
        match number {
            0 => INDEX_KEY,
            1 => Key::Chunk(ChunkId([1; 16])),
            2 => Key::WrappedKey(TenantId(1), session),
            3..6 => Key::Body(TenantId(1), session),
            _ => Key::Session(TenantId(1), session),
        }
    }

    fn commit(cache: &ValueCache, changes: &BTreeMap<Key, Option<Bytes>>, generation: u64) {
        let changes = changes.iter().map(|(key, value)| (key, value.as_ref()));
        cache.commit(changes, generation);
    }

    fn put(cache: &ValueCache, number: u8, bytes: usize, generation: u64) {
        let changes = [(key(number), Some(Bytes::from(vec![number; bytes])))];
        commit(cache, &changes.into(), generation);
    }

    fn value() -> impl Strategy<Value = Option<Bytes>> {
        let length = prop_oneof![4 => Just(9), 1 => Just(8192)];
        prop::option::of((any::<u8>(), length).prop_map(|(byte, length)| vec![byte; length].into()))
    }

    proptest! {
        #[test]
        fn a_view_gets_its_own_value_or_none(
            steps in prop::collection::vec(
                (prop::collection::btree_map((0..9_u8).prop_map(key), value(), 0..4), 0..4_usize), 0..30),
            bytes in 0..20_000_usize,
        ) {
            let memory = SharedMemory::new(bytes);
            let cache = ValueCache::new(&memory);
            let mut views = vec![BTreeMap::from([(INDEX_KEY, Some(Bytes::from_static(b"first")))])];
            for (generation, (changes, behind)) in (1..).zip(steps) {
                commit(&cache, &changes, generation);
                prop_assert!(cache.entries.lock().bytes <= bytes);
                let mut next = views.last().cloned().unwrap();
                next.extend(changes);
                views.push(next);
                let reader = (views.len() - 1).saturating_sub(behind);
                if let Some(read) = &views[reader][&INDEX_KEY] {
                    cache.offer(&INDEX_KEY, read, reader as u64);
                }
                for (generation, view) in (0..).zip(&views) {
                    for key in (0..9).map(key) {
                        let cached = cache.get(&key, generation);
                        prop_assert!(cached.is_none() || Some(&cached) == view.get(&key));
                    }
                }
            }
        }
    }

    #[test]
    fn records_are_cached_but_no_bodies_chunks_or_session_keys() {
        let memory = SharedMemory::new(1 << 20);
        let cache = ValueCache::new(&memory);
        let large = 8192;
        for (number, bytes) in [(1, 9), (2, 9), (3, 9), (4, large), (6, large)] {
            put(&cache, number, bytes, number.into());
        }
        put(&cache, 7, MAX_VALUE_BYTES + 1, 7);
        let cached = [1, 2, 3, 4, 6, 7].map(|number| cache.get(&key(number), 7).is_some());
        assert_eq!(cached, [false, false, false, false, true, false]);
    }

    #[test]
    fn the_same_kinds_are_also_cached_when_they_are_read() {
        let memory = SharedMemory::new(1 << 20);
        let cache = ValueCache::new(&memory);
        for number in [0, 2, 6] {
            cache.offer(&key(number), &Bytes::from_static(b"read"), 0);
        }
        let cached = [0, 2, 6].map(|number| cache.get(&key(number), 0).is_some());
        assert_eq!(cached, [true, false, true]);
        let (old, new) = (Bytes::from_static(b"old"), Bytes::from_static(b"new"));
        cache.offer(&Key::Format, &old, 0);
        assert_eq!(cache.get(&Key::Format, 0), Some(old));
        commit(&cache, &[(Key::Format, Some(new.clone()))].into(), 1);
        assert_eq!(cache.get(&Key::Format, 1), Some(new));
    }

    #[test]
    fn a_full_cache_drops_what_was_used_longest_ago_and_caches_share_their_memory() {
        let memory = SharedMemory::new(8 * (ENTRY_BYTES + 9));
        let cache = ValueCache::new(&memory);
        let cached = || (10..20).filter(|number| cache.get(&key(*number), 99).is_some());
        for number in 10..19 {
            put(&cache, number, 9, number.into());
        }
        assert_eq!(
            cached().collect::<Vec<_>>(),
            [11, 12, 13, 14, 15, 16, 17, 18]
        );
        cache.get(&key(11), 99).unwrap();
        let _other = ValueCache::new(&memory);
        put(&cache, 19, 9, 19);
        assert_eq!(cached().collect::<Vec<_>>(), [11, 17, 18, 19]);
    }

    /// A state that notes the reads which a tablet would pass on to RocksDB.
    struct Watched {
        values: BTreeMap<Key, Bytes>,
        cache: ValueCache,
        missed: RefCell<Vec<Key>>,
    }

    impl StateRead for Watched {
        fn get(&self, key: &Key) -> Result<Option<Bytes>, StateError> {
            if self.cache.get(key, 0).is_none() {
                self.missed.borrow_mut().push(*key);
            }
            Ok(self.values.get(key).cloned())
        }

        fn scan_within(
            &self,
            _: Extent,
            from: &Key,
            _: usize,
        ) -> Result<Vec<(Key, Bytes)>, StateError> {
            self.missed.borrow_mut().push(*from);
            Ok(Vec::new())
        }
    }

    impl StateWrite for Watched {
        fn put(&mut self, key: Key, value: Bytes) {
            commit(&self.cache, &[(key, Some(value.clone()))].into(), 0);
            self.values.insert(key, value);
        }

        fn delete(&mut self, key: Key) {
            commit(&self.cache, &[(key, None)].into(), 0);
            self.values.remove(&key);
        }
    }

    /// The command that makes this revision of a session with five older versions.
    fn write(revision: u8) -> Command {
        let (tenant, session) = (TenantId::DEFAULT, SessionId::from_bytes([1; 16]));
        let request = RequestTag {
            id: RequestId([revision; 16]),
            not_after: UnixMillis(9999),
        };
        let content = Content {
            summary: Blob::default(),
            index_tokens: vec![[1; 8]],
            body: Body::Inline(Blob(vec![revision; 1500].into())),
            plain_bytes: 4096,
            note: model::tagged::Added::default(),
            expires: None,
        };
        let mut policy = Policy::default();
        (policy.retention.revisions, policy.retention.revision_days) = (Some(5), Some(30));
        match revision {
            1 => Command::Create {
                tenant,
                session,
                request,
                guard: model::tagged::Added::default(),
                idempotency: None,
                key: Blob::default(),
                content,
                policy,
            },
            _ => Command::Update {
                tenant,
                session,
                request,
                guard: model::tagged::Added::default(),
                idempotency: None,
                expected: Version {
                    revision: u64::from(revision - 1),
                    ..Version::FIRST
                },
                predecessor: None,
                content,
                policy,
            },
        }
    }

    #[test]
    fn a_write_of_a_session_that_was_written_lately_reads_only_the_cache() {
        let memory = SharedMemory::new(1 << 20);
        let mut state = Watched {
            values: BTreeMap::new(),
            cache: ValueCache::new(&memory),
            missed: RefCell::default(),
        };
        for revision in 1..=8 {
            let entry = ShardEntry {
                apply_version: Format::NEWEST.apply_version(),
                log_time: UnixMillis(revision.into()),
                commands: vec![write(revision)],
            };
            state.missed.take();
            let outcomes = shard::apply(&mut state, &entry).unwrap().outcomes;
            assert!(
                matches!(outcomes[..], [Outcome::Written { .. }]),
                "{outcomes:?}"
            );
        }
        assert_eq!(state.missed.take(), []);
    }
}
