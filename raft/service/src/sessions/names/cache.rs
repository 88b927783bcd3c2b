//! The bindings that this node has used with success. An entry may be out of date: the session's leader finds that out.

use model::id::TenantId;
use model::lru::Lru;
use model::name::SessionName;
use model::shard::{FormerSession, NameBinding};
use parking_lot::Mutex;

/// The capacity of the smallest cache.
const LEAST_NAMES: usize = 100_000;
/// A larger one has a name for so many bytes of the cache of documents.
const DOCUMENT_BYTES_PER_NAME: usize = 2048;

/// A binding, and the name's former sessions. The name gets no more of those while the binding holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CachedBinding {
    pub(super) binding: NameBinding,
    pub(super) former: Vec<FormerSession>,
}

/// A bounded cache that keeps what was used lately.
pub(crate) struct NameCache {
    bindings: Mutex<Lru<(TenantId, SessionName), CachedBinding, { usize::MAX }>>,
    capacity: usize,
}

impl NameCache {
    /// The cache of a node that has so many bytes for documents.
    pub(super) fn new(document_bytes: usize) -> Self {
        Self {
            bindings: Mutex::default(),
            capacity: LEAST_NAMES.max(document_bytes / DOCUMENT_BYTES_PER_NAME),
        }
    }

    pub(crate) fn get(&self, tenant: TenantId, name: &SessionName) -> Option<CachedBinding> {
        let key = (tenant, name.clone());
        self.bindings.lock().get(&key).cloned()
    }

    /// Notes a use of a binding.
    pub(super) fn insert(&self, tenant: TenantId, name: &SessionName, binding: CachedBinding) {
        let key = (tenant, name.clone());
        let mut bindings = self.bindings.lock();
        bindings.insert(key, binding);
        if bindings.len() > self.capacity {
            bindings.evict();
        }
    }

    pub(super) fn remove(&self, tenant: TenantId, name: &SessionName) {
        let key = (tenant, name.clone());
        self.bindings.lock().remove(&key);
    }
}

#[cfg(test)]
mod tests {
    use model::id::SessionId;
    use model::tagged::Added;
    use model::time::UnixMillis;

    use super::*;

    #[test]
    fn a_name_in_use_stays_while_many_others_come_and_go() {
        let (cache, tenant) = (NameCache::new(256 << 20), TenantId(1));
        let name = |number: usize| number.to_string().parse().unwrap();
        let binding = NameBinding {
            session: SessionId::FIRST,
            epoch: 1,
            losses: Added(0),
            open_until: UnixMillis(0),
            basis: Added::default(),
            previous: None,
        };
        let cached = || CachedBinding {
            binding,
            former: Vec::new(),
        };
        for number in 0..3 * LEAST_NAMES / 2 {
            cache.insert(tenant, &name(number), cached());
            assert_eq!(cache.get(tenant, &name(0)), Some(cached()));
            if number % 1000 == 0 {
                cache.insert(tenant, &name(0), cached());
            }
        }
        assert_eq!(cache.get(tenant, &name(1)), None);
        assert_eq!(cache.get(tenant, &name(20_000)), Some(cached()));
        assert_eq!(cache.get(TenantId(2), &name(0)), None);
    }
}
