//! A watch on a node without a replica of the session. It repeatedly asks a node that has one.
//!
//! Each watch sends one question in each period, and the number of questions under way is limited.

use std::sync::Arc;
use std::time::Duration;

use interface::{Failure, NoPermit, ReadReply, ReadRequest, Refused, WatchEvent};
use model::id::Version;
use tokio::time::Instant;

use super::{Next, Watched};
use crate::error::{NotReadyReason, TryError};

/// How long one question may take.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of a watch that asks other nodes.
pub(super) struct Poll {
    /// The change that was found at the start, to be sent first.
    first: Option<WatchEvent>,
    /// The version whose expiry was sent.
    expired: Option<Version>,
}

impl Poll {
    pub(super) async fn begin(
        watched: &mut Watched,
        from: Option<Version>,
        deadline: Instant,
    ) -> Result<Self, TryError> {
        let timeout = deadline.saturating_duration_since(Instant::now());
        let mut poll = Self::resume();
        match ask(watched, from, timeout).await {
            Ok(ReadReply::Unchanged { version, .. }) => watched.last_version = version,
            Ok(ReadReply::Found { stored, .. }) if from.is_none() => {
                watched.last_version = stored.version;
            }
            Ok(ReadReply::Found { stored, .. }) => poll.first = Some(change_to(watched, stored)),
            Err(Failure::Refused(refused)) => return Err(refused.into()),
            Err(Failure::RegionLease) => {
                return Err(TryError::NotReady(NotReadyReason::NoRegionLease));
            }
            Err(_) => return Err(TryError::NotReady(NotReadyReason::Unreachable)),
        }
        Ok(poll)
    }

    /// Continues from the version that the watcher has.
    pub(super) const fn resume() -> Self {
        Self {
            first: None,
            expired: None,
        }
    }

    /// The next change to send. Cancel safe: nothing is lost if it is dropped while it waits.
    pub(super) async fn next(&mut self, watched: &mut Watched) -> Next {
        if let Some(first) = self.first.take() {
            return Next::Change(first);
        }
        loop {
            tokio::time::sleep(watched.watches.node.config.poll_period).await;
            match ask(watched, Some(watched.last_version), QUERY_TIMEOUT).await {
                Ok(ReadReply::Found { stored, .. }) if stored.version > watched.last_version => {
                    return Next::Change(change_to(watched, stored));
                }
                Err(Failure::Refused(Refused::NotFound)) => {
                    let version = watched.last_version.next();
                    return Next::Last(WatchEvent::Deleted { version });
                }
                Err(Failure::Refused(Refused::Expired { .. }))
                    if self.expired != Some(watched.last_version) =>
                {
                    let version = watched.last_version;
                    self.expired = Some(version);
                    return Next::Change(WatchEvent::Expired { version });
                }
                Ok(_) | Err(_) => {}
            }
        }
    }
}

/// Reads the session. If its version is still `known`, the answer has no document.
async fn ask(
    watched: &Watched,
    known: Option<Version>,
    timeout: Duration,
) -> Result<ReadReply, Failure> {
    let watches = Arc::clone(&watched.watches);
    let _permit = watches
        .polls
        .acquire()
        .await
        .expect("the semaphore is never closed");
    let request = ReadRequest {
        known_versions: known.into_iter().collect(),
        ..ReadRequest::new(watched.tenant, watched.session, timeout)
    };
    watches
        .reads
        .read_until(&request, Instant::now() + timeout, &NoPermit)
        .await
}

/// The change that delivers a document. It is marked `resync` if the watcher lacks versions before it.
fn change_to(watched: &mut Watched, stored: Box<interface::StoredSession>) -> WatchEvent {
    let resync = stored.version != watched.last_version.next();
    if resync {
        watched.watches.node.metrics.resyncs.increment(1);
    }
    watched.last_version = stored.version;
    WatchEvent::Updated { stored, resync }
}
