//! A tenant's settings for copies of its sessions in other regions, and for the loss of a region.
//!
//! A session lives in one region. If its tenant wants copies, the next regions that the tenant may use have one, or all
//! of them. They answer local reads. If the home region is lost, one of them takes the session over: the region's
//! *successor* for this tenant.

use bincode::{Decode, Encode};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use utoipa::ToSchema;

use crate::format::Format;
use crate::id::RegionId;
use crate::tagged::{Added, is_default};
use crate::tenant::{Residency, Tenant};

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
    /// How many regions have a copy of a session: the next ones by number after its own. Without it, all regions that
    /// the tenant may use have one.
    #[serde(default, skip_serializing_if = "is_default")]
    #[serde(serialize_with = "write_added", deserialize_with = "read_count")]
    #[schema(value_type = Option<u8>, minimum = 2, maximum = 255)]
    pub count: Added<Option<u8>>,
    /// What starts a takeover.
    #[serde(default)]
    #[schema(required)]
    pub failover: FailoverMode,
}

pub(super) fn write_added<S: Serializer>(
    value: &Added<impl Serialize>,
    to: S,
) -> Result<S::Ok, S::Error> {
    value.0.serialize(to)
}

fn read_count<'de, D: Deserializer<'de>>(from: D) -> Result<Added<Option<u8>>, D::Error> {
    Option::deserialize(from).map(Added)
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
/// The lowest [`ReplicationSettings::count`]. With one copy, a lost region would leave another without a successor.
pub const MIN_COPIES: u8 = 2;

impl ReplicationSettings {
    /// The settings of the plans with an SLA in a new cluster.
    pub const FOR_SLA: Self = Self {
        mode: ReplicationMode::GeoSync,
        when_silent: SilentSuccessor::Stop,
        count: Added(Some(MIN_COPIES)),
        failover: FailoverMode::Automatic,
    };

    /// The oldest format in which these settings can be stored.
    #[must_use]
    pub const fn format(self) -> Format {
        if self.count.0.is_some() {
            Format::PLAN_COPIES
        } else {
            Format::OLDEST
        }
    }

    /// Checks that the settings are valid.
    ///
    /// # Errors
    /// The reason why they are invalid.
    pub const fn check(self) -> Result<(), &'static str> {
        if matches!(self.count.0, Some(..MIN_COPIES)) {
            return Err("the count of copies must be at least 2, or omitted for all regions");
        }
        Ok(())
    }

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

/// Decides which regions have the copies of a tenant's sessions.
#[derive(Clone, Debug)]
pub struct CopyRule {
    /// The tenant's regions.
    pub residency: Residency,
    /// See [`ReplicationSettings::count`].
    pub count: Option<u8>,
}

impl Tenant {
    /// Which regions have the copies of its sessions, if they have any.
    #[must_use]
    pub fn copy_rule(&self) -> CopyRule {
        CopyRule {
            residency: self.residency.clone(),
            count: self.replication.count.0,
        }
    }
}

impl CopyRule {
    /// Whether `to` gets copies of the sessions that live in `home`. Only the `counted` regions use up the count. During a
    /// change of the pin, the former regions and the present ones each get their copies.
    #[must_use]
    pub fn gets_copies(&self, home: RegionId, to: RegionId, counted: &[RegionId]) -> bool {
        self.is_near(home, to, counted, Residency::has_all_copies)
            || self.is_near(home, to, counted, Residency::allows)
    }

    /// The rule once the present regions have their copies.
    #[must_use]
    pub fn confirmed(&self) -> Self {
        Self {
            residency: self.residency.confirmed(),
            count: self.count,
        }
    }

    /// Whether `to` is a member, and fewer than `count` members lie between `home` and it.
    fn is_near(
        &self,
        home: RegionId,
        to: RegionId,
        counted: &[RegionId],
        is_member: fn(&Residency, RegionId) -> bool,
    ) -> bool {
        let rank = |region| (region <= home, region);
        let between = counted
            .iter()
            .filter(|other| rank(**other) < rank(to) && is_member(&self.residency, **other));
        is_member(&self.residency, to)
            && self
                .count
                .is_none_or(|count| between.count() < usize::from(count))
    }
}

/// The successor of `region` for a tenant: the next region by number, beginning again after the last, that gets its
/// copies and that `is_out` does not exclude. Regions that have all its copies come first. Every node computes the
/// same one.
#[must_use]
pub fn successor(
    region: RegionId,
    regions: &[RegionId],
    rule: &CopyRule,
    is_out: impl Fn(RegionId) -> bool,
) -> Option<RegionId> {
    let after = regions.iter().filter(|it| **it > region);
    let before = regions.iter().filter(|it| **it < region);
    let mut others = after.chain(before).copied().filter(|other| !is_out(*other));
    others
        .clone()
        .find(|other| rule.is_near(region, *other, regions, Residency::has_all_copies))
        .or_else(|| others.find(|other| rule.is_near(region, *other, regions, Residency::allows)))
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
            let rule = CopyRule {
                residency,
                count: None,
            };
            let found = successor(region(from), &regions, &rule, |it| it == region(out));
            found.map(RegionId::get)
        };
        assert_eq!([1, 2, 3].map(|from| of(from, &[], 0)), [2, 3, 1].map(Some));
        assert_eq!(of(1, &[], 2), Some(3));
        assert_eq!(of(1, &[1, 3], 0), Some(3));
        assert_eq!(of(3, &[3, 2], 0), Some(2));
        assert_eq!(of(1, &[1], 0), None);
    }

    #[test]
    fn only_the_next_regions_get_copies_and_can_take_over() {
        let region = |number| RegionId::new(number).expect("in range");
        let all = [1, 2, 3, 4, 5].map(region);
        let residency = Residency::new(&[], |_| true, region(1)).expect("fits");
        let mut rule = CopyRule {
            residency,
            count: Some(2),
        };
        let holders = |rule: &CopyRule, counted: &[RegionId]| -> Vec<u16> {
            [5, 1, 2, 3]
                .into_iter()
                .filter(|to| rule.gets_copies(region(4), region(*to), counted))
                .collect()
        };
        assert_eq!(holders(&rule, &all), [5, 1]);
        assert_eq!(holders(&rule, &all[..4]), [5, 1, 2], "5 joins or leaves");
        let after = |lost: &[u16]| successor(region(4), &all, &rule, |it| lost.contains(&it.get()));
        assert_eq!((after(&[5]), after(&[5, 1])), (Some(region(1)), None));
        rule.residency.allowed = [1, 3, 4].map(region).into();
        rule.residency.former.0 = Some(all.into());
        assert_eq!(holders(&rule, &all), [5, 1, 3]);
        assert_eq!(holders(&rule.confirmed(), &all), [1, 3]);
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
