//! Keeps the bodies of loads, converted and compressed, because users load far more often than they save.
//!
//! The cache decides nothing about versions or access. Each load still asks the store, and an entry is sent only if the
//! store names its session and version. So a node needs no replica to use it.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use document::forms::CookiesEnd;
use http::HeaderValue;
use metrics::{Counter, Gauge, counter, gauge};
use model::id::{SessionId, TenantId, Version};
use model::lru::Lru;
use model::name::SessionName;
use model::time::UnixMillis;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::address::Address;
use crate::etag::Format;
use crate::negotiate::Coding;

/// Most bytes of all entries, unless the node sets another limit. One entry may have an eighth.
const DEFAULT_BYTES: usize = 32 << 20;
/// Approximate memory of an entry besides its texts.
const ENTRY_BYTES: usize = 640;
/// No older entry is used. A gateway does not learn of deletions, so this also bounds how long it keeps a deleted login.
pub(crate) const MAX_AGE: Duration = Duration::from_hours(1);
/// How often old entries are dropped.
pub(crate) const SWEEP_INTERVAL: Duration = Duration::from_mins(1);

/// What a load asks for.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct ResponseKey {
    pub(crate) tenant: TenantId,
    pub(crate) address: Address,
    pub(crate) format: Format,
    /// The coding that the client accepts.
    pub(crate) coding: Coding,
}

/// One version of a session in one format.
pub(crate) struct Rendered {
    pub(crate) session: SessionId,
    pub(crate) version: Version,
    pub(crate) name: Option<SessionName>,
    pub(crate) body: Bytes,
    /// The coding of `body`.
    pub(crate) coding: Coding,
    /// The hash of the uncompressed body, if that is a storage state whose save would change nothing.
    pub(crate) state_hash: Option<blake3::Hash>,
    /// The warnings that depend only on version and format.
    pub(crate) warnings: Vec<String>,
    pub(crate) cookies_end: CookiesEnd,
    /// The time up to which `cookies_end` holds. The clock can jump past it.
    pub(crate) horizon: UnixMillis,
    /// The `ETag` of a load with the entry's key, once the short path has sent it.
    pub(crate) tag: OnceLock<HeaderValue>,
}

impl Rendered {
    /// Whether a response with it needs no warning at this time.
    pub(crate) fn is_plain(&self, now: UnixMillis) -> bool {
        self.warnings.is_empty() && now <= self.horizon && !self.cookies_end.is_over(now)
    }

    fn size(&self) -> usize {
        ENTRY_BYTES + self.body.len() + self.warnings.iter().map(String::len).sum::<usize>()
    }
}

struct Entry {
    made: Instant,
    rendered: Arc<Rendered>,
}

impl Entry {
    fn is_old(&self) -> bool {
        self.made.elapsed() >= MAX_AGE
    }
}

struct Entries {
    by_key: Lru<ResponseKey, Entry, { usize::MAX }>,
    bytes: usize,
    limit: usize,
    held: Gauge,
}

impl Entries {
    #[expect(clippy::cast_precision_loss, reason = "no cache has 2^53 bytes")]
    fn set_bytes(&mut self, bytes: usize) {
        self.bytes = bytes;
        self.held.set(bytes as f64);
    }

    /// Drops the least recently used entry if it is old or the cache is too full. Returns whether it did.
    fn trim(&mut self) -> bool {
        if (self.bytes > self.limit || self.by_key.oldest().is_some_and(Entry::is_old))
            && let Some(oldest) = self.by_key.evict()
        {
            self.set_bytes(self.bytes - oldest.rendered.size());
            return true;
        }
        false
    }
}

/// See the module.
pub(crate) struct ResponseCache {
    entries: Mutex<Entries>,
    pub(crate) hits: Counter,
    misses: Counter,
    /// The hits that have taken the short path.
    pub(crate) short_loads: Counter,
    /// Saves that were skipped because they equal a cached response.
    pub(crate) short_saves: Counter,
}

impl ResponseCache {
    pub(crate) fn new() -> Self {
        Self {
            entries: Mutex::new(Entries {
                by_key: Lru::default(),
                bytes: 0,
                limit: DEFAULT_BYTES,
                held: gauge!("psp_http_cache_bytes"),
            }),
            hits: counter!("psp_http_cache_hits_total"),
            misses: counter!("psp_http_cache_misses_total"),
            short_loads: counter!("psp_http_short_paths_total", "kind" => "load"),
            short_saves: counter!("psp_http_short_paths_total", "kind" => "save"),
        }
    }

    pub(crate) fn set_limit(&self, bytes: usize) {
        self.entries.lock().limit = bytes;
    }

    /// The last response to this load. The store must confirm it.
    pub(crate) fn get(&self, key: &ResponseKey) -> Option<Arc<Rendered>> {
        let mut entries = self.entries.lock();
        // `peek` comes first, so that loads of a deleted login do not keep its entry from being dropped.
        entries.by_key.peek(key).filter(|entry| !entry.is_old())?;
        Some(Arc::clone(&entries.by_key.get(key)?.rendered))
    }

    pub(crate) fn insert(&self, key: ResponseKey, mut rendered: Rendered) -> Arc<Rendered> {
        self.misses.increment(1);
        // Spare capacity would not be counted.
        rendered.body = Vec::from(rendered.body).into_boxed_slice().into();
        let rendered = Arc::new(rendered);
        let mut entries = self.entries.lock();
        let replaced = entries.by_key.remove(&key);
        let mut bytes = entries.bytes - replaced.map_or(0, |old| old.rendered.size());
        if rendered.size() <= entries.limit / 8 {
            bytes += rendered.size();
            let entry = Entry {
                made: Instant::now(),
                rendered: Arc::clone(&rendered),
            };
            entries.by_key.insert(key, entry);
        }
        entries.set_bytes(bytes);
        while entries.bytes > entries.limit && entries.trim() {}
        rendered
    }

    /// Drops old entries, and lets requests run in between. None stays much longer than twice [`MAX_AGE`].
    pub(crate) async fn sweep(&self) {
        while self.entries.lock().trim() {
            tokio::task::consume_budget().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: u8) -> ResponseKey {
        ResponseKey {
            tenant: TenantId(1),
            address: Address::Id(SessionId::from_bytes([number; 16])),
            format: Format::Psp,
            coding: Coding::Identity,
        }
    }

    fn insert(cache: &ResponseCache, number: u8, mebibytes: usize) {
        let rendered = Rendered {
            session: SessionId::from_bytes([number; 16]),
            version: Version::FIRST,
            name: None,
            body: vec![0; mebibytes << 20].into(),
            coding: Coding::Identity,
            state_hash: None,
            warnings: Vec::new(),
            cookies_end: CookiesEnd::default(),
            horizon: UnixMillis(0),
            tag: OnceLock::new(),
        };
        cache.insert(key(number), rendered);
    }

    #[tokio::test]
    async fn an_entry_stays_until_newer_ones_need_its_room() {
        let cache = ResponseCache::new();
        let has = |number| cache.get(&key(number)).is_some();
        for number in [0; 40].into_iter().chain(1..32) {
            insert(&cache, number, 1);
        }
        assert!(!has(0) && has(1));
        insert(&cache, 1, 5);
        assert!(!has(1), "it is too large now");
        cache.set_limit(64 << 20);
        (32..60).for_each(|number| insert(&cache, number, 1));
        assert!(has(2));
    }

    #[tokio::test(start_paused = true)]
    async fn an_old_entry_leaves_the_memory_although_it_is_asked_for() {
        let cache = ResponseCache::new();
        insert(&cache, 1, 1);
        tokio::time::advance(MAX_AGE).await;
        insert(&cache, 2, 0);
        assert!(cache.get(&key(1)).is_none());
        cache.sweep().await;
        assert_eq!(cache.entries.lock().bytes, ENTRY_BYTES);
    }
}
