//! What a tenant's ledger keeps of hosted browsers. Since format 16. `docs/design/browsers.md` has the reasons.
//!
//! | file | content |
//! |---|---|
//! | `leases.rs` | the running browsers, and their minutes |
//! | `checks.rs` | the schedules of checks |

mod checks;
mod leases;
#[cfg(test)]
mod tests;

pub use checks::{CheckEnd, CheckSchedule, CheckStep, MAX_SCHEDULES};
pub use leases::{
    Booking, BrowserFailure, LEASE_LIFETIME, Lease, LeaseStep, MinuteBudget, Purpose,
};
