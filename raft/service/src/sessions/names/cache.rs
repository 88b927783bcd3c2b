//! The bindings that this node has used with success. An entry may be out of date: the session's leader finds that out.

use std::collections::HashMap;

use model::id::TenantId;
use model::name::SessionName;
use model::shard::NameBinding;
use parking_lot::Mutex;

/// Entries of one generation, at most. The cache has two.
const GENERATION_SIZE: usize = 50_000;

type Generation = HashMap<(TenantId, SessionName), NameBinding>;

/// A bounded cache that keeps what was used lately.
#[derive(Default)]
pub(crate) struct NameCache(Mutex<Generations>);

#[derive(Default)]
struct Generations {
    new: Generation,
    old: Generation,
}

impl NameCache {
    pub(crate) fn get(&self, tenant: TenantId, name: &SessionName) -> Option<NameBinding> {
        let key = (tenant, name.clone());
        let cache = self.0.lock();
        cache.new.get(&key).or_else(|| cache.old.get(&key)).copied()
    }

    /// Notes a use of a binding.
    pub(super) fn insert(&self, tenant: TenantId, name: &SessionName, binding: NameBinding) {
        let key = (tenant, name.clone());
        let mut cache = self.0.lock();
        cache.new.insert(key, binding);
        if cache.new.len() >= GENERATION_SIZE {
            let full = std::mem::take(&mut cache.new);
            let dropped = std::mem::replace(&mut cache.old, full);
            // Other requests need not wait until the memory is freed.
            drop(cache);
            drop(dropped);
        }
    }

    pub(super) fn remove(&self, tenant: TenantId, name: &SessionName) {
        let key = (tenant, name.clone());
        let mut cache = self.0.lock();
        cache.new.remove(&key);
        cache.old.remove(&key);
    }
}

#[cfg(test)]
mod tests {
    use model::id::SessionId;
    use model::time::UnixMillis;

    use super::*;

    #[test]
    fn a_name_in_use_stays_while_many_others_come_and_go() {
        let (cache, tenant) = (NameCache::default(), TenantId(1));
        let name = |number: usize| number.to_string().parse().unwrap();
        let binding = NameBinding {
            session: SessionId::FIRST,
            epoch: 1,
            open_until: UnixMillis(0),
            previous: None,
        };
        for number in 0..3 * GENERATION_SIZE {
            cache.insert(tenant, &name(number), binding);
            assert_eq!(cache.get(tenant, &name(0)), Some(binding));
            if number % 1000 == 0 {
                cache.insert(tenant, &name(0), binding);
            }
        }
        assert_eq!(cache.get(tenant, &name(1)), None);
        assert_eq!(cache.get(TenantId(2), &name(0)), None);
    }
}
