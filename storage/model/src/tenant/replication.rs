//! A tenant's settings for copies of its sessions in other regions, and for the loss of a region.
//!
//! A session lives in one region. If its tenant wants copies, all other regions that the tenant may use have one. They
//! answer local reads. If the home region is lost, one of them takes the session over: the region's *successor* for
//! this tenant.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::id::RegionId;
use crate::tenant::Residency;

/// Whether sessions have copies in other regions. With `geo`, the copies are asynchronous. With `geo-sync`, the region
/// that would take over has each write before it is acknowledged.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize, ToSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum ReplicationMode {
    /// Sessions have no copies.
    #[default]
    None,
    /// Copies are asynchronous: a write is acknowledged when the home region has it.
    Geo,
    /// Copies in the successor are synchronous: a write is acknowledged, and shown to linearizable reads, when a quorum
    /// in the successor has it on disk, too.
    GeoSync,
}

/// What happens to `geo-sync` writes while the region that would take over does not answer: `stop` refuses them, and
/// `degrade` acknowledges them without that region.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize, ToSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum SilentSuccessor {
    /// Writes are refused.
    #[default]
    Stop,
    /// Writes are acknowledged as with [`ReplicationMode::Geo`], until the successor has caught up.
    Degrade,
}

/// Whether an operator (`manual`) or the cluster (`automatic`) starts the takeover of a lost region.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize, ToSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum FailoverMode {
    /// An operator starts it.
    #[default]
    Manual,
    /// The cluster starts it. So each region serves these sessions only while it has its lease.
    Automatic,
}

/// A tenant's settings for copies of its sessions in other regions.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize, ToSchema,
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schema(as = Copies)]
pub struct ReplicationSettings {
    /// Whether sessions have copies, and when a write is acknowledged.
    #[serde(default)]
    #[schema(required)]
    pub mode: ReplicationMode,
    /// What happens to writes while the region that would take over does not answer.
    #[serde(default)]
    #[schema(required)]
    pub when_silent: SilentSuccessor,
    /// What starts a takeover.
    #[serde(default)]
    #[schema(required)]
    pub failover: FailoverMode,
}

/// What a command needs to know of these settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReplicationKind {
    /// The session has no copies.
    #[default]
    None,
    /// The session has copies.
    Copied,
    /// The session has copies, and its home region serves it only while it has its lease.
    Leased,
}

/// Where a tenant's [`ReplicationSettings`] come from. Since format 16.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub enum ReplicationSource {
    /// Not recorded: settings other than the default ones are the tenant's own.
    #[default]
    Unrecorded,
    /// The meta group derives them from the tenant's plan and regions.
    Plan,
    /// The operator has set them for this tenant.
    Own,
}

/// The number of regions that a tenant needs to survive the loss of any one. A plan's copies apply from this number on.
pub const FAILOVER_REGIONS: usize = 3;

impl ReplicationSettings {
    /// The settings of the plans with an SLA in a new cluster.
    pub const FOR_SLA: Self = Self {
        mode: ReplicationMode::GeoSync,
        when_silent: SilentSuccessor::Stop,
        failover: FailoverMode::Automatic,
    };

    /// What a command needs to know of these settings.
    #[must_use]
    pub const fn replication_kind(self) -> ReplicationKind {
        match (self.mode, self.failover) {
            (ReplicationMode::None, _) => ReplicationKind::None,
            (_, FailoverMode::Manual) => ReplicationKind::Copied,
            (_, FailoverMode::Automatic) => ReplicationKind::Leased,
        }
    }
}

/// The successor of `region` for a tenant: the next region by number, beginning again after the last, that the tenant
/// may use and that `is_out` does not exclude. Regions that have all its copies come first. Every node computes the
/// same one.
#[must_use]
pub fn successor(
    region: RegionId,
    regions: &[RegionId],
    residency: &Residency,
    is_out: impl Fn(RegionId) -> bool,
) -> Option<RegionId> {
    let after = regions.iter().filter(|it| **it > region);
    let before = regions.iter().filter(|it| **it < region);
    let mut others = after.chain(before).copied().filter(|other| !is_out(*other));
    others
        .clone()
        .find(|other| residency.has_all_copies(*other))
        .or_else(|| others.find(|other| residency.allows(*other)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_successor_is_the_next_region_that_the_tenant_may_use() {
        let region = |number| RegionId::new(number).expect("in range");
        let regions = [1, 2, 3].map(region);
        let of = |from: u16, allowed: &[u16], out: u16| {
            let allowed: Vec<RegionId> = allowed.iter().map(|it| region(*it)).collect();
            let residency = Residency::new(&allowed, |_| true, region(1)).expect("fits");
            let found = successor(region(from), &regions, &residency, |it| it == region(out));
            found.map(RegionId::get)
        };
        assert_eq!([1, 2, 3].map(|from| of(from, &[], 0)), [2, 3, 1].map(Some));
        assert_eq!(of(1, &[], 2), Some(3));
        assert_eq!(of(1, &[1, 3], 0), Some(3));
        assert_eq!(of(3, &[3, 2], 0), Some(2));
        assert_eq!(of(1, &[1], 0), None);
    }

    #[test]
    fn only_sessions_with_automatic_failover_need_a_lease() {
        let of = |mode, failover| ReplicationSettings {
            mode,
            failover,
            ..ReplicationSettings::default()
        };
        let backing = |mode, failover| of(mode, failover).replication_kind();
        assert_eq!(
            backing(ReplicationMode::None, FailoverMode::Automatic),
            ReplicationKind::None
        );
        assert_eq!(
            backing(ReplicationMode::GeoSync, FailoverMode::Manual),
            ReplicationKind::Copied
        );
        assert_eq!(
            backing(ReplicationMode::Geo, FailoverMode::Automatic),
            ReplicationKind::Leased
        );
    }
}
