//! Decides whether a request is tried again, and waits until then.
//!
//! A client's write has rules of its own (`writes.rs`), because an earlier try of it may have been applied.

use std::time::Duration;

use rand::RngExt as _;
use tokio::time::{Instant, sleep};

use crate::error::TryError;
use crate::node::local_node::LocalNode;
use raft_api::random;

/// A random pause of 5 to 50 ms. Requests that wait for the same event then do not all return at once.
pub(crate) fn retry_pause() -> Duration {
    Duration::from_millis(random::with_rng(|chance| chance.random_range(5..=50)))
}

/// Waits until the next try after this error. Returns the error instead if no try may follow.
pub(crate) async fn retry_after(
    node: &LocalNode,
    error: TryError,
    deadline: Instant,
) -> Result<(), TryError> {
    if error.may_retry() && pause_before_retry(node, deadline).await {
        Ok(())
    } else {
        Err(error)
    }
}

/// Waits until the next try. Returns `false` at once if there is no time for one, or if the node starts or stops: its
/// client then asks another node.
pub(crate) async fn pause_before_retry(node: &LocalNode, deadline: Instant) -> bool {
    let pause = retry_pause();
    if !node.is_attached() || Instant::now() + pause >= deadline {
        return false;
    }
    sleep(pause).await;
    true
}

/// Begins again after [`TryError::OTHER_SHARD`], until the deadline. Each attempt must choose its shards anew.
pub(crate) async fn with_present_tables<T, F: Future<Output = Result<T, TryError>>>(
    node: &LocalNode,
    deadline: Instant,
    attempt: impl Fn() -> F,
) -> Result<T, TryError> {
    loop {
        match attempt().await {
            Err(TryError::OTHER_SHARD) => {}
            end => return end,
        }
        retry_after(node, TryError::OTHER_SHARD, deadline).await?;
    }
}
