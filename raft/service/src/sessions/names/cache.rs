//! The bindings that this node has used with success. An entry may be out of date: the session's leader finds that out.

use model::id::TenantId;
use model::lru::Lru;
use model::name::SessionName;
use model::shard::{FormerSession, NameBinding};
use parking_lot::Mutex;

/// Cached names, at most.
const MAX_NAMES: usize = 100_000;

/// A binding, and the name's former sessions. The name gets no more of those while the binding holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CachedBinding {
    pub(super) binding: NameBinding,
    pub(super) former: Vec<FormerSession>,
}

/// A bounded cache that keeps what was used lately.
#[derive(Default)]
pub(crate) struct NameCache(Mutex<Lru<(TenantId, SessionName), CachedBinding, MAX_NAMES>>);

impl NameCache {
    pub(crate) fn get(&self, tenant: TenantId, name: &SessionName) -> Option<CachedBinding> {
        let key = (tenant, name.clone());
        self.0.lock().get(&key).cloned()
    }

    /// Notes a use of a binding.
    pub(super) fn insert(&self, tenant: TenantId, name: &SessionName, binding: CachedBinding) {
        let key = (tenant, name.clone());
        self.0.lock().insert(key, binding);
    }

    pub(super) fn remove(&self, tenant: TenantId, name: &SessionName) {
        let key = (tenant, name.clone());
        self.0.lock().remove(&key);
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
        let (cache, tenant) = (NameCache::default(), TenantId(1));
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
        for number in 0..3 * MAX_NAMES / 2 {
            cache.insert(tenant, &name(number), cached());
            assert_eq!(cache.get(tenant, &name(0)), Some(cached()));
            if number % 1000 == 0 {
                cache.insert(tenant, &name(0), cached());
            }
        }
        assert_eq!(cache.get(tenant, &name(1)), None);
        assert_eq!(cache.get(TenantId(2), &name(0)), None);
    }
}
