//! Refuses what is asked of a group from which a tenant's own records have left, or in which they have not all arrived.

use model::id::TenantId;
use model::shard::records::Custody;
use model::shard::{Outcome, Rejection};
use model::state::StateRead;

use crate::error::TryError;

/// Checks before a read that the group serves the tenant's records.
pub(crate) fn check_custody(view: &impl StateRead, tenant: TenantId) -> Result<(), TryError> {
    Custody::load(view, tenant)?.map_or(Ok(()), |custody| {
        custody.serves().map_err(TryError::records_moved)
    })
}

/// The outcome of a command, if the group serves its records.
pub(crate) fn in_custody(outcome: Outcome) -> Result<Outcome, TryError> {
    match outcome {
        Outcome::Rejected(Rejection::RecordsMoved(to)) => Err(TryError::records_moved(to)),
        outcome => Ok(outcome),
    }
}
