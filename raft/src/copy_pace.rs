//! Limits the rate at which a node receives the snapshots of new replicas, so that a move leaves disks and network to
//! the clients. A voter that has fallen behind is not limited: its group is one failure away from stopping.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// The rate that all new replicas of a node share.
#[derive(Debug)]
pub(crate) struct CopyPace {
    bytes_per_second: u64,
    /// When the bytes that were received so far are paid for.
    free_at: Mutex<Instant>,
}

impl CopyPace {
    pub(crate) fn new(bytes_per_second: u64) -> Self {
        Self {
            bytes_per_second: bytes_per_second.max(1),
            free_at: Mutex::new(Instant::now()),
        }
    }

    /// Waits for as long as these bytes take at the rate.
    pub(crate) async fn wait(&self, bytes: u64) {
        /// Timers round up to a millisecond, so a transfer may make up for this much lost time.
        const SLACK: Duration = Duration::from_millis(20);
        let takes =
            Duration::from_nanos(bytes.saturating_mul(1_000_000_000) / self.bytes_per_second);
        let now = Instant::now();
        let until = {
            let mut free_at = self.free_at.lock();
            *free_at = (*free_at).max(now.checked_sub(SLACK).unwrap_or(now)) + takes;
            *free_at
        };
        if until > now {
            sleep_until(until).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn two_transfers_share_the_rate_and_a_pause_earns_no_burst() {
        let pace = CopyPace::new(1 << 20);
        tokio::time::advance(Duration::from_secs(60)).await;
        let began = Instant::now();
        let transfer = || async {
            for _ in 0..1024 {
                pace.wait(1024).await;
            }
        };
        tokio::join!(transfer(), transfer());
        let took = began.elapsed().as_millis();
        assert!((1950..=2010).contains(&took), "{took} ms");
    }
}
