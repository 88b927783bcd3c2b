//! Compares a replica's version of a session with the one that a client has seen.

use std::cmp::Ordering;

use interface::{ReadRequest, Refused};
use model::id::Version;
use model::shard::{Live, LostBranch};

use crate::error::{NotReadyReason, TryError};

/// How a replica's version compares to the one that a client has seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Coverage {
    /// The replica has that version or a later one.
    Yes,
    /// The replica does not have that version yet.
    Behind,
    /// The client's version is on a branch of history that was lost.
    Lost,
}

/// Compares a replica's version `current` to the version `wanted` that a client has seen. `lost`: the lost branches of
/// the session's history.
pub(crate) fn covers(current: Version, lost: &[LostBranch], wanted: Version) -> Coverage {
    match current.epoch.cmp(&wanted.epoch) {
        Ordering::Less => Coverage::Behind,
        Ordering::Equal if current.revision < wanted.revision => Coverage::Behind,
        // Revisions rise with each epoch, unless something was lost between them.
        Ordering::Greater if current.revision < wanted.revision => Coverage::Lost,
        Ordering::Greater if lost.iter().any(|branch| branch.contains(wanted)) => Coverage::Lost,
        Ordering::Equal | Ordering::Greater => Coverage::Yes,
    }
}

/// Refuses a version that is older than the client has seen, or of another branch of history.
pub(crate) fn check_seen(live: &Live, request: &ReadRequest) -> Result<(), TryError> {
    let seen = request.at_least;
    match seen.map_or(Coverage::Yes, |seen| {
        covers(live.version, &live.lost_branches, seen)
    }) {
        Coverage::Yes => Ok(()),
        Coverage::Behind => Err(TryError::NotReady(NotReadyReason::Stale)),
        Coverage::Lost => Err(Refused::BranchLost.into()),
    }
}
