//! A lock in a takeover. Since format 16, it survives if the copy has every acknowledged change of it.
//!
//! The holder cannot renew during the outage, so the takeover does, even if the lock's time ran out meanwhile. The
//! expiry of such a lock is thus final only once a `Share` has removed the lock. A leader does that before it acts on
//! the expiry. No comparison of two regions' clocks is needed for fencing.

use super::SharingState;
use crate::shard::Live;
use crate::time::UnixMillis;

impl SharingState {
    /// Whether the lock's time is over, but a takeover could still renew it.
    #[must_use]
    pub fn has_renewable_expired_lock(&self, now: UnixMillis) -> bool {
        let lock = self.lock.as_ref();
        lock.is_some_and(|lock| lock.takeover_ttl.is_some() && lock.until <= now)
    }
}

impl Live {
    /// Renews a lock that lived at `outage_start`, and ends any other. `None` for a copy that may be stale: the lost
    /// region may have ended its lock, and given out others.
    pub(in crate::shard) fn take_over_lock(
        &mut self,
        outage_start: Option<UnixMillis>,
        now: UnixMillis,
    ) {
        let updated = self.updated;
        let Some(sharing) = self.sharing.as_deref_mut() else {
            return;
        };
        sharing.lock = sharing.lock.take().and_then(|mut lock| {
            // A write after the lock's time was not the holder's.
            let has_lived = lock.until > outage_start?.max(updated);
            lock.until = lock.until.max(now.plus(lock.takeover_ttl?));
            has_lived.then_some(lock)
        });
    }
}
