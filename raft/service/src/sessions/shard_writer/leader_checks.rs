//! Tells the waits on a leader that it no longer leads.
//!
//! Each open watch of health is such a wait, so a node has thousands. Only one wait of each group has a timer. The others
//! queue behind it, and look for themselves when it has ended.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::id::GroupId;
use parking_lot::Mutex;
use tokio::time::sleep;

/// How soon a wait notices that its node no longer leads, or stops.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// For each group, the lock of the wait that checks its leadership.
#[derive(Default)]
pub(super) struct LeaderChecks(Mutex<BTreeMap<GroupId, Arc<tokio::sync::Mutex<()>>>>);

impl LeaderChecks {
    /// Returns when `leads` is false. Cancel safe.
    pub(super) async fn until_deposed(&self, group: GroupId, leads: impl Fn() -> bool) {
        let checker = Arc::clone(self.0.lock().entry(group).or_default());
        let _is_checking = checker.lock().await;
        while leads() {
            sleep(CHECK_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::future::join_all;
    use tokio::time::{Instant, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn many_waits_share_their_checks_and_all_notice_the_end() {
        let checks = LeaderChecks::default();
        let begun = Instant::now();
        let deposed_at = begun + 40 * CHECK_INTERVAL;
        let count = Cell::new(0);
        let leads = || {
            count.set(count.get() + 1);
            Instant::now() < deposed_at
        };
        let wait = || checks.until_deposed(GroupId::Meta, leads);
        // The first wait has the timer, and leaves early.
        let first = timeout(CHECK_INTERVAL * 5 / 2, wait());
        let others = join_all((0..20).map(|_| wait()));
        let (first, _) = tokio::join!(biased; first, others);
        assert!(first.is_err());
        assert!((deposed_at..=deposed_at + CHECK_INTERVAL).contains(&Instant::now()));
        assert!(count.get() < 2 * (40 + 20), "{} checks", count.get());
    }
}
