//! The leases of hosted browsers and the schedules of checks, for the gateway.

use async_trait::async_trait;
use model::id::{SessionKey, TenantId};
use model::shard::browsers::{Booking, BrowserFailure, CheckSchedule, CheckStep, Lease};
use model::tenant::BrowserTerms;

use crate::Failure;

/// What tenants' ledgers keep of hosted browsers. Reads are linearizable.
#[async_trait]
pub trait BrowserStore: Send + Sync + 'static {
    /// The terms of a tenant's present plan, from this node's copy.
    ///
    /// # Errors
    /// If the tenant is unknown, or this node has no copy.
    fn terms(&self, tenant: TenantId) -> Result<BrowserTerms, Failure>;

    /// A tenant's leases that have not expired, including those of browsers that have failed.
    async fn leases(&self, tenant: TenantId) -> Result<Vec<Lease>, Failure>;

    /// Adds a lease, unless its session has one for its purpose. Returns `false` at the limit of concurrent browsers, and
    /// is refused if no minute fits below the spending cap.
    async fn start(&self, tenant: TenantId, lease: Lease) -> Result<bool, Failure>;

    /// Books minutes, and renews or ends their lease. Returns `false` if the lease has ended before. A renewal is refused
    /// if not all minutes fit below the spending cap.
    async fn book(&self, tenant: TenantId, booking: Booking) -> Result<bool, Failure>;

    /// Ends a lease, and records why. Needs format 17.
    async fn fail(
        &self,
        tenant: TenantId,
        lease: u64,
        failure: BrowserFailure,
    ) -> Result<(), Failure>;

    /// A session's schedule.
    async fn schedule(&self, key: SessionKey) -> Result<Option<CheckSchedule>, Failure>;

    /// Changes a session's schedule.
    async fn change_schedule(&self, key: SessionKey, step: CheckStep) -> Result<(), Failure>;

    /// The due checks in the ledgers that this node leads, the oldest first.
    async fn due_checks(&self) -> Result<Vec<SessionKey>, Failure>;
}
