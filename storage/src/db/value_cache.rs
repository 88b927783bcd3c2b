//! A cache of the values that each write of a session reads: its record and its tenant's counters, and before format 15
//! its body and the rows of its older versions. Each lookup would cost microseconds in RocksDB, on each replica. The
//! bodies in further slots are not cached: most are older versions, and would displace records.
//!
//! All views of a tablet share one cache, which each commit updates before it becomes visible.
//!
//! Invariant: an entry has the newest value of its key, and the key has had this value since the entry's generation at
//! the latest. So the entry holds for all views of that generation or later. Older views do not use it.

use std::collections::HashMap;

use bytes::Bytes;
use foldhash::fast::RandomState;
use model::shard::INDEX_KEY_ID;
use model::state::Key;
use parking_lot::RwLock;

use crate::db::shared_memory::SharedMemory;

/// Estimated memory of an entry besides the length of its value, in bytes.
const ENTRY_BYTES: usize = 256;
/// A larger body is not cached: it would displace much, and reading it costs little beside writing it.
const MAX_BODY_BYTES: usize = 8 * 1024;
/// No larger value is cached, so that a single one cannot empty the cache.
const MAX_VALUE_BYTES: usize = 64 * 1024;

/// Whether values of this key may be in the cache.
fn is_cached(key: &Key) -> bool {
    is_read_through(key)
        || matches!(
            key,
            Key::Head
                | Key::Session(..)
                | Key::Body(..)
                | Key::Revision(..)
                | Key::Retained(..)
                | Key::RetainedBytes(_)
                | Key::TenantCounters(_)
                | Key::SitesIndexed(_)
        )
}

/// Whether a value is also cached when it was read. Many requests read the format and their tenant's index key, and none
/// writes them.
fn is_read_through(key: &Key) -> bool {
    matches!(key, Key::Format)
        || matches!(key, Key::WrappedKey(_, session) if *session == INDEX_KEY_ID)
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
    values: HashMap<Key, Entry, RandomState>,
    bytes: usize,
    /// The generation of the last commit.
    generation: u64,
}

impl Entries {
    fn set(&mut self, key: &Key, value: Option<&Bytes>) {
        let limit = match key {
            Key::Body(..) => MAX_BODY_BYTES,
            _ => MAX_VALUE_BYTES,
        };
        let old = match value.filter(|value| value.len() <= limit) {
            Some(value) => {
                let (generation, value) = (self.generation, value.clone());
                let entry = Entry { generation, value };
                self.bytes += entry.bytes();
                self.values.insert(*key, entry)
            }
            None => self.values.remove(key),
        };
        self.bytes -= old.map_or(0, |old| old.bytes());
    }

    /// Removes at least the older half of the entries. There must be one.
    fn evict(&mut self) {
        let mut ages: Vec<u64> = self.values.values().map(|it| it.generation).collect();
        let middle = (ages.len() - 1) / 2;
        let median = *ages.select_nth_unstable(middle).1;
        self.values.retain(|_, entry| entry.generation > median);
        self.bytes = self.values.values().map(Entry::bytes).sum();
    }
}

/// The cache of one tablet.
pub(super) struct ValueCache {
    entries: RwLock<Entries>,
    memory: SharedMemory,
}

impl ValueCache {
    /// An empty cache for a tablet of generation 0.
    pub(super) fn new(memory: &SharedMemory) -> Self {
        Self {
            entries: RwLock::default(),
            memory: memory.clone(),
        }
    }

    /// Takes the changes of the next commit. Call it before a view of that generation exists.
    pub(super) fn commit<'a>(
        &self,
        changes: impl Iterator<Item = (&'a Key, Option<&'a Bytes>)>,
        generation: u64,
    ) {
        let mut entries = self.entries.write();
        entries.generation = generation;
        for (key, value) in changes.filter(|(key, _)| is_cached(key)) {
            entries.set(key, value);
        }
        while entries.bytes > self.memory.share() {
            entries.evict();
        }
    }

    /// The value that a view of this generation has under the key. `None` if the cache does not know.
    pub(super) fn get(&self, key: &Key, generation: u64) -> Option<Bytes> {
        if !is_cached(key) {
            return None;
        }
        let entries = self.entries.read();
        let entry = entries.values.get(key)?;
        (entry.generation <= generation).then(|| entry.value.clone())
    }

    /// Offers a value that a view of this generation has read.
    pub(super) fn offer(&self, key: &Key, value: &Bytes, generation: u64) {
        if !is_read_through(key) {
            return;
        }
        let mut entries = self.entries.write();
        // After another commit, the value may not be the newest one.
        if entries.generation == generation && entries.bytes < self.memory.share() {
            entries.set(key, Some(value));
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
    use model::state::{StateError, StateRead, StateWrite};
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
        let length = prop_oneof![4 => Just(9), 1 => Just(MAX_BODY_BYTES + 1)];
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
                prop_assert!(cache.entries.read().bytes <= bytes);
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
    fn records_and_small_bodies_are_cached_but_no_chunks_or_session_keys() {
        let memory = SharedMemory::new(1 << 20);
        let cache = ValueCache::new(&memory);
        let large = MAX_BODY_BYTES + 1;
        for (number, bytes) in [(1, 9), (2, 9), (3, 9), (4, large), (6, large)] {
            put(&cache, number, bytes, number.into());
        }
        put(&cache, 7, MAX_VALUE_BYTES + 1, 7);
        let cached = [1, 2, 3, 4, 6, 7].map(|number| cache.get(&key(number), 7).is_some());
        assert_eq!(cached, [false, false, true, false, true, false]);
    }

    #[test]
    fn only_the_index_key_and_the_format_are_cached_when_they_are_read() {
        let memory = SharedMemory::new(1 << 20);
        let cache = ValueCache::new(&memory);
        for number in [0, 2, 6] {
            cache.offer(&key(number), &Bytes::from_static(b"read"), 0);
        }
        let cached = [0, 2, 6].map(|number| cache.get(&key(number), 0).is_some());
        assert_eq!(cached, [true, false, false]);
        let (old, new) = (Bytes::from_static(b"old"), Bytes::from_static(b"new"));
        cache.offer(&Key::Format, &old, 0);
        assert_eq!(cache.get(&Key::Format, 0), Some(old));
        commit(&cache, &[(Key::Format, Some(new.clone()))].into(), 1);
        assert_eq!(cache.get(&Key::Format, 1), Some(new));
    }

    #[test]
    fn a_full_cache_drops_its_older_half_and_caches_share_their_memory() {
        let memory = SharedMemory::new(8 * (ENTRY_BYTES + 9));
        let cache = ValueCache::new(&memory);
        let cached = || (10..20).filter(|number| cache.get(&key(*number), 99).is_some());
        for number in 10..19 {
            put(&cache, number, 9, number.into());
        }
        assert_eq!(cached().collect::<Vec<_>>(), [15, 16, 17, 18]);
        let _other = ValueCache::new(&memory);
        put(&cache, 19, 9, 19);
        assert_eq!(cached().collect::<Vec<_>>(), [18, 19]);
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

        fn scan(&self, from: &Key, _: usize) -> Result<Vec<(Key, Bytes)>, StateError> {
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
