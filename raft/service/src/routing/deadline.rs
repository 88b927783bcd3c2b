//! Deadlines of requests.

use std::time::Duration;

use model::limits::MAX_NOT_AFTER;
use tokio::time::Instant;

use crate::error::{NotReadyReason, TryError};

/// The deadline for a caller's timeout. No request may take longer than [`MAX_NOT_AFTER`].
pub(crate) fn deadline_in(timeout: Duration) -> Instant {
    Instant::now() + timeout.min(MAX_NOT_AFTER)
}

/// The time left until a deadline. Fails if there is none.
pub(crate) fn time_left(deadline: Instant) -> Result<Duration, TryError> {
    let left = deadline.saturating_duration_since(Instant::now());
    if left.is_zero() {
        Err(TryError::NotReady(NotReadyReason::Timeout))
    } else {
        Ok(left)
    }
}
