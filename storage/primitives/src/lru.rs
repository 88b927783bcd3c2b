//! The bounded cache of all parts of a node.
//!
//! A full cache drops only its least recently used entry. So its users do not all miss at once, and do not all ask
//! another region at once. Hashes have a random seed, but no result depends on it: eviction and iteration follow the
//! order of use alone, so a simulation repeats exactly.

use std::fmt;
use std::hash::Hash;

use foldhash::fast::RandomState;
use lru::LruCache;

/// A map of at most `CAPACITY` entries. Its memory grows with its entries.
pub struct Lru<K, V, const CAPACITY: usize>(LruCache<K, V, RandomState>);

impl<K: Hash + Eq, V, const CAPACITY: usize> Default for Lru<K, V, CAPACITY> {
    fn default() -> Self {
        // A bounded `LruCache` would allocate its whole table at once.
        Self(LruCache::unbounded_with_hasher(RandomState::default()))
    }
}

impl<K: Hash + Eq, V, const CAPACITY: usize> fmt::Debug for Lru<K, V, CAPACITY> {
    /// Shows only the length, because entries may be secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Lru({} entries)", self.len())
    }
}

impl<K: Hash + Eq, V, const CAPACITY: usize> Lru<K, V, CAPACITY> {
    /// The value of a key. This counts as a use.
    pub fn get(&mut self, key: &K) -> Option<&V> {
        self.0.get(key)
    }

    /// The value of a key, to change it. This counts as a use.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.0.get_mut(key)
    }

    /// The value of a key. This does not count as a use, so it needs only a shared lock.
    pub fn peek(&self, key: &K) -> Option<&V> {
        self.0.peek(key)
    }

    /// Sets the value of a key. This counts as a use.
    pub fn insert(&mut self, key: K, value: V) {
        self.make_room_for(&key);
        self.0.put(key, value);
    }

    /// The value of a key, which `new` makes if there is none. This counts as a use.
    pub fn get_or_insert_with(&mut self, key: K, new: impl FnOnce() -> V) -> &mut V {
        self.make_room_for(&key);
        self.0.get_or_insert_mut(key, new)
    }

    /// Removes an entry, and returns its value.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        self.0.pop(key)
    }

    /// The value of the least recently used entry. This does not count as a use.
    pub fn oldest(&self) -> Option<&V> {
        self.0.peek_lru().map(|(_, value)| value)
    }

    /// Removes the least recently used entry, and returns its value.
    pub fn evict(&mut self) -> Option<V> {
        self.0.pop_lru().map(|(_, value)| value)
    }

    /// Removes the entries for which `keep` returns `false`.
    pub fn retain(&mut self, mut keep: impl FnMut(&K, &V) -> bool) {
        self.0.retain(|key, value| keep(key, value));
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        self.0.clear();
    }

    /// The entries, the most recently used first.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.0.iter()
    }

    /// The number of entries.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether it has no entries.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn make_room_for(&mut self, key: &K) {
        if self.0.len() >= CAPACITY && !self.0.contains(key) {
            self.0.pop_lru();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Lru;

    fn keys(cache: &Lru<u8, char, 3>) -> Vec<u8> {
        cache.iter().map(|(key, _)| *key).collect()
    }

    #[test]
    fn a_full_cache_drops_only_its_least_recently_used_entry() {
        let mut cache = Lru::<u8, char, 3>::default();
        for key in 1..=3 {
            cache.insert(key, 'a');
        }
        assert_eq!(cache.get(&1), Some(&'a'));
        assert_eq!(cache.peek(&2), Some(&'a'));
        cache.insert(4, 'a');
        assert_eq!(keys(&cache), [4, 1, 3]);
        assert_eq!(*cache.get_or_insert_with(5, || 'b'), 'b');
        assert_eq!(keys(&cache), [5, 4, 1]);
    }

    #[test]
    fn a_key_that_is_there_displaces_no_other() {
        let mut cache = Lru::<u8, char, 3>::default();
        for key in [1, 2, 3, 2] {
            cache.insert(key, 'a');
        }
        assert_eq!(*cache.get_or_insert_with(3, || 'b'), 'a');
        assert_eq!(keys(&cache), [3, 2, 1]);
    }
}
