//! Caches decrypted documents for the next merge or read of the same session.
//!
//! The cache is bounded by bytes and evicts the least recently used entry. Each entry belongs to one version of a
//! session and is returned only for that version, so the cache never serves stale data. It holds plaintext, which is
//! never written to a disk. [`Cache::clear`] empties it.

use std::sync::Arc;

use document::Sections;
use metrics::Gauge;
use model::id::{SessionKey, Version};
use model::lru::Lru;
use parking_lot::Mutex;

use crate::encryption::keys::SealingKey;

/// A session's decrypted document, and its key.
#[derive(Debug)]
pub(crate) struct DecryptedDocument {
    pub(crate) key: SealingKey,
    pub(crate) sections: Sections,
}

struct Entry {
    version: Version,
    plain: Arc<DecryptedDocument>,
    /// The document's length and [`ENTRY_BYTES`].
    bytes: usize,
}

/// One part of the cache, with its own lock.
#[derive(Default)]
struct Part {
    /// Their bytes are limited, not their number.
    entries: Lru<SessionKey, Entry, { usize::MAX }>,
    bytes: usize,
}

impl Part {
    fn remove(&mut self, key: &SessionKey) {
        if let Some(old) = self.entries.remove(key) {
            self.bytes -= old.bytes;
        }
    }
}

pub(crate) struct Cache {
    parts: Vec<Mutex<Part>>,
    /// The limit of each part.
    part_bytes: usize,
    held: Gauge,
}

/// Approximate memory that an entry needs besides its document.
const ENTRY_BYTES: usize = 1024;

impl Cache {
    /// The number of parts: few enough that a large document fits into one, and many enough that threads rarely share a
    /// lock.
    const PARTS: usize = 8;

    /// `held` reports the bytes of all entries.
    pub(crate) fn new(bytes: usize, held: Gauge) -> Self {
        Self {
            parts: (0..Self::PARTS).map(|_| Mutex::default()).collect(),
            part_bytes: bytes / Self::PARTS,
            held,
        }
    }

    fn part(&self, key: &SessionKey) -> &Mutex<Part> {
        let random = key.session.as_bytes()[15];
        &self.parts[usize::from(random) % Self::PARTS]
    }

    /// Changes a part, and updates the gauge.
    fn change(&self, part: &Mutex<Part>, change: impl FnOnce(&mut Part)) {
        let mut part = part.lock();
        let before = part.bytes;
        change(&mut part);
        let after = part.bytes;
        drop(part);
        let wide = |bytes: usize| f64::from(u32::try_from(bytes).unwrap_or(u32::MAX));
        self.held.increment(wide(after) - wide(before));
    }

    /// The document in this version, if it is cached.
    pub(crate) fn get(&self, key: &SessionKey, version: Version) -> Option<Arc<DecryptedDocument>> {
        let mut part = self.part(key).lock();
        let entry = part.entries.get(key)?;
        (entry.version == version).then(|| Arc::clone(&entry.plain))
    }

    /// The length of the session's cached document, in any version.
    pub(crate) fn bytes_of(&self, key: &SessionKey) -> Option<usize> {
        let part = self.part(key).lock();
        part.entries
            .peek(key)
            .map(|entry| entry.plain.sections.len())
    }

    /// Caches a document, unless it is too large or a newer version is cached.
    pub(crate) fn insert(&self, key: SessionKey, version: Version, plain: &Arc<DecryptedDocument>) {
        let bytes = plain.sections.len() + ENTRY_BYTES;
        if bytes > self.part_bytes {
            return;
        }
        self.change(self.part(&key), |part| {
            let newer = |old: &Entry| old.version > version;
            if part.entries.peek(&key).is_some_and(newer) {
                return;
            }
            part.remove(&key);
            let entry = Entry {
                version,
                plain: Arc::clone(plain),
                bytes,
            };
            part.entries.insert(key, entry);
            part.bytes += bytes;
            while part.bytes > self.part_bytes
                && let Some(oldest) = part.entries.evict()
            {
                part.bytes -= oldest.bytes;
            }
        });
    }

    pub(crate) fn remove(&self, key: &SessionKey) {
        self.change(self.part(key), |part| part.remove(key));
    }

    pub(crate) fn clear(&self) {
        for part in &self.parts {
            self.change(part, |part| *part = Part::default());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use model::id::{SessionId, TenantId};

    fn plain(bytes: usize) -> Arc<DecryptedDocument> {
        let body = format!(r#"{{"name":"{}"}}"#, "x".repeat(bytes));
        let input = document::create(&Bytes::from(body)).unwrap();
        Arc::new(DecryptedDocument {
            key: SealingKey::for_test(),
            sections: input.sections,
        })
    }

    fn key(number: u8) -> SessionKey {
        let mut id = [0; 16];
        id[0] = number;
        SessionKey::new(TenantId(1), SessionId::from_bytes(id))
    }

    fn version(revision: u64) -> Version {
        Version { epoch: 1, revision }
    }

    #[test]
    fn only_the_version_asked_for_is_given_and_newer_stays() {
        let cache = Cache::new(1024 * 1024, Gauge::noop());
        cache.insert(key(1), version(2), &plain(10));
        assert!(cache.get(&key(1), version(2)).is_some());
        assert!(cache.get(&key(1), version(1)).is_none());
        assert_eq!(cache.bytes_of(&key(1)), Some(plain(10).sections.len()));
        cache.insert(key(1), version(1), &plain(10));
        assert!(cache.get(&key(1), version(2)).is_some());
        cache.insert(key(1), version(3), &plain(10));
        assert!(cache.get(&key(1), version(2)).is_none());
        cache.remove(&key(1));
        assert!(cache.get(&key(1), version(3)).is_none());
        assert_eq!(cache.bytes_of(&key(1)), None);
    }

    #[test]
    fn bytes_are_bounded_and_the_least_used_goes_first() {
        let cache = Cache::new(Cache::PARTS * 3 * (ENTRY_BYTES + 200), Gauge::noop());
        for number in 0..3 {
            cache.insert(key(number), version(1), &plain(100));
        }
        assert!(cache.get(&key(0), version(1)).is_some());
        cache.insert(key(3), version(1), &plain(100));
        assert!(cache.get(&key(0), version(1)).is_some());
        assert!(cache.get(&key(1), version(1)).is_none());
        cache.insert(key(4), version(1), &plain(100_000));
        assert!(cache.get(&key(4), version(1)).is_none());
        cache.clear();
        assert!(cache.get(&key(0), version(1)).is_none());
    }
}
