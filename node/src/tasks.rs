//! The node's own background tasks. The other crates have more.
//!
//! A task runs until [`Tasks::end`]. If one ends earlier or panics, the node ends, because none of them is dispensable.
//!
//! | task | purpose | on cancellation |
//! |---|---|---|
//! | `upkeep` | drains the buffers of metrics | ends at once |
//! | `credentials` | takes over changed certificates, cluster secrets and operator's keys | ends at once |
//! | `cluster-id` | writes the cluster's id beside the certificate | ends at once |
//! | `master-keys` | loads master keys that are added to their file | ends at once |
//! | `scale` | measures the node's load; on one node of a region, runs the autoscaler | ends at once; another node goes on |
//! | `backups` | runs the scheduled backups, if `backup.to` is set | ends at once; the run is repeated |
//! | `sink` | sends usage records to `usage.sink`, if there is one | ends at once; unanswered records are sent again |
//! | `traces` | sends spans to `traces.endpoint`, if there is one | ends at once; the last spans are sent after it |
//! | `deliver` | the service's background work, such as usage, moves and failover | ends with the service |

use std::future::Future;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use crate::metrics::{Registry, UPKEEP_INTERVAL};

/// The running tasks. Dropping this ends them.
#[derive(Debug, Default)]
pub(crate) struct Tasks(JoinSet<&'static str>);

impl Tasks {
    /// Starts a task that must not end by itself.
    pub(crate) fn start(
        &mut self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        self.0.spawn(async move {
            task.await;
            name
        });
    }

    /// Waits until a task ends by itself, and returns its name. Cancel-safe.
    pub(crate) async fn ended(&mut self) -> &'static str {
        match self.0.join_next().await {
            Some(Ok(name)) => name,
            // The name is lost with the panic. This text completes the message of the caller.
            Some(Err(_panic)) => "that panicked",
            None => std::future::pending().await,
        }
    }

    /// Ends all tasks.
    pub(crate) async fn end(mut self) {
        self.0.shutdown().await;
    }
}

/// The task `upkeep`.
pub(crate) async fn upkeep(registry: Registry) {
    const { assert!(UPKEEP_INTERVAL.as_millis() >= Duration::from_secs(1).as_millis()) };
    let mut ticks = interval(UPKEEP_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        registry.upkeep();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_task_that_ends_by_itself_is_named() {
        let mut tasks = Tasks::default();
        tasks.start("forever", std::future::pending());
        tasks.start("short", async {});
        assert_eq!(tasks.ended().await, "short");
        tasks.end().await;
    }
}
