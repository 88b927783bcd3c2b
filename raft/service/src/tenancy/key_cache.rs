//! What other regions have answered about API keys. A revocation takes effect at once, also against an answer that is
//! still on its way.

use std::time::Duration;

use model::id::TenantId;
use model::lru::Lru;
use model::tenant::{ApiKey, KeyHash, KeyId};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// A cached record is refreshed after this time.
const REFRESH_AFTER: Duration = Duration::from_secs(2);
/// Most remote lookups at a time, so that invalid keys cannot exhaust the node.
const MAX_LOOKUPS: usize = 64;
/// Most keys that are cached, and most invalid ones.
const MAX_CACHED: usize = 10_000;

struct CachedKey {
    key: ApiKey,
    /// When a region last confirmed the record.
    at: Instant,
    /// When the last refresh began.
    tried: Instant,
}

/// What other regions have answered.
pub(crate) struct RemoteKeyCache {
    known: Mutex<Lru<KeyHash, CachedKey, MAX_CACHED>>,
    /// Keys that do not exist or were revoked, and when this node learned that. Reading does not count as a use,
    /// so the newest denials stay: an answer that they must overrule may still be on its way.
    invalid: Mutex<Lru<KeyHash, Instant, MAX_CACHED>>,
    /// The records of revoked and expired keys. They only explain a refusal, and never admit a request.
    ended: Mutex<Lru<KeyHash, ApiKey, MAX_CACHED>>,
    /// The hashes of keys that were named by their ids. A hash never changes.
    hashes: Mutex<Lru<(TenantId, KeyId), KeyHash, MAX_CACHED>>,
    pub(super) lookups: Semaphore,
}

impl Default for RemoteKeyCache {
    fn default() -> Self {
        Self {
            known: Mutex::default(),
            invalid: Mutex::default(),
            ended: Mutex::default(),
            hashes: Mutex::default(),
            lookups: Semaphore::new(MAX_LOOKUPS),
        }
    }
}

/// What the cache has of a key.
pub(super) enum Found {
    Nothing,
    /// Recent enough. `None` if there is no such key.
    Fresh(Option<ApiKey>),
    /// To be refreshed by this request. Others use the cached record meanwhile.
    Stale(ApiKey),
}

impl RemoteKeyCache {
    /// Looks for a key. Records that are older than `max_age` do not count.
    pub(super) fn find(&self, hash: &KeyHash, max_age: Duration) -> Found {
        let none = self.invalid.lock().peek(hash).copied();
        if none.is_some_and(|at| at.elapsed() < REFRESH_AFTER) {
            return Found::Fresh(None);
        }
        let mut known = self.known.lock();
        match known.get_mut(hash) {
            Some(cached) if cached.at.elapsed() < max_age => {
                if cached.tried.elapsed() < REFRESH_AFTER {
                    return Found::Fresh(Some(cached.key.clone()));
                }
                cached.tried = Instant::now();
                Found::Stale(cached.key.clone())
            }
            _ => Found::Nothing,
        }
    }

    /// Caches the answer to a question that was asked at this time. Returns `None` if the key does not exist or was
    /// revoked since.
    pub(super) fn store_answer(
        &self,
        hash: KeyHash,
        key: Option<ApiKey>,
        asked: Instant,
    ) -> Option<ApiKey> {
        let denied = self.invalid.lock().peek(&hash).copied();
        let key = key.filter(|_| denied.is_none_or(|at| at < asked));
        let Some(key) = key else {
            self.deny(hash);
            return None;
        };
        let cached = CachedKey {
            key: key.clone(),
            at: Instant::now(),
            tried: Instant::now(),
        };
        self.known.lock().insert(hash, cached);
        Some(key)
    }

    /// The last record that another region sent of a key, valid or not.
    pub(super) fn record(&self, hash: &KeyHash) -> Option<ApiKey> {
        let known = self.known.lock().get(hash).map(|cached| cached.key.clone());
        known.or_else(|| self.ended.lock().get(hash).cloned())
    }

    /// Keeps the record of a key that has ended. `None` drops it: the key is valid, or its region has purged it.
    pub(super) fn set_ended(&self, hash: KeyHash, key: Option<ApiKey>) {
        let mut ended = self.ended.lock();
        ended.remove(&hash);
        if let Some(key) = key {
            ended.insert(hash, key);
        }
    }

    pub(super) fn hash_of(&self, tenant: TenantId, id: KeyId) -> Option<KeyHash> {
        self.hashes.lock().get(&(tenant, id)).copied()
    }

    pub(super) fn remember_hash(&self, tenant: TenantId, id: KeyId, hash: KeyHash) -> KeyHash {
        self.hashes.lock().insert((tenant, id), hash);
        hash
    }

    /// Treats the key as invalid from now on.
    pub(super) fn deny(&self, hash: KeyHash) {
        self.invalid.lock().insert(hash, Instant::now());
        self.known.lock().remove(&hash);
    }
}

#[cfg(test)]
mod tests {
    use model::testing::api_key;

    use super::*;

    fn numbered(number: usize) -> KeyHash {
        let mut hash = [0; 32];
        hash[..size_of::<usize>()].copy_from_slice(&number.to_le_bytes());
        KeyHash(hash)
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_cache_drops_only_the_key_that_was_unused_longest() {
        let (cache, age) = (RemoteKeyCache::default(), Duration::from_mins(15));
        let store = |number| {
            cache.store_answer(numbered(number), Some(api_key(TenantId(7))), Instant::now())
        };
        let is_missing = |number| matches!(cache.find(&numbered(number), age), Found::Nothing);
        for number in 0..MAX_CACHED {
            store(number);
        }
        assert!(!is_missing(0));
        store(MAX_CACHED);
        let missing: Vec<usize> = (0..=MAX_CACHED).filter(|it| is_missing(*it)).collect();
        assert!(missing == [1], "{} keys are missing", missing.len());
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_denial_outlasts_the_filling_of_the_cache() {
        let (cache, asked) = (RemoteKeyCache::default(), Instant::now());
        for number in 0..=MAX_CACHED {
            cache.deny(numbered(number));
        }
        let (revoked, key) = (numbered(MAX_CACHED - 1), api_key(TenantId(7)));
        assert_eq!(cache.store_answer(revoked, Some(key), asked), None);
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_that_was_on_its_way_does_not_restore_a_denied_key() {
        let key = || Some(api_key(TenantId(7)));
        let (cache, hash) = (RemoteKeyCache::default(), KeyHash([1; 32]));
        let (age, tick) = (Duration::from_mins(15), Duration::from_millis(100));
        let asked = Instant::now();
        tokio::time::advance(tick).await;
        cache.deny(hash);
        tokio::time::advance(tick).await;
        assert_eq!(cache.store_answer(hash, key(), asked), None);
        assert!(matches!(cache.find(&hash, age), Found::Fresh(None)));
        tokio::time::advance(REFRESH_AFTER).await;
        assert!(matches!(cache.find(&hash, age), Found::Nothing));
        let asked = Instant::now();
        assert!(cache.store_answer(hash, key(), asked).is_some());
        assert!(matches!(cache.find(&hash, age), Found::Fresh(Some(_))));
        tokio::time::advance(REFRESH_AFTER).await;
        // One request refreshes the record, and the others use the cached one.
        assert!(matches!(cache.find(&hash, age), Found::Stale(_)));
        assert!(matches!(cache.find(&hash, age), Found::Fresh(Some(_))));
        tokio::time::advance(age).await;
        assert!(matches!(cache.find(&hash, age), Found::Nothing));
    }
}
