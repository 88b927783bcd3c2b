//! Maps sessions to shards and groups. Each shard has a contiguous range of slots, which a split divides.
//!
//! A tenant's own records stay in the shards with which their region was founded.

mod table;

pub use table::{MAX_SHARDS, ShardTable, SlotRange, Split, founding_shard};

use crate::id::{GroupId, RegionId, ShardId, Slot, TenantId};
use crate::name::SessionName;
use crate::tenant::slot_of;

/// The groups of a region's shards, in order.
pub fn shard_groups(region: RegionId, shards: u16) -> impl Iterator<Item = GroupId> {
    (0..shards).map(move |shard| GroupId::Shard(region, ShardId(shard)))
}

/// The directory of a region: the group with the API keys. Every node of the region has a replica.
#[must_use]
pub const fn directory_group(region: RegionId) -> GroupId {
    GroupId::Shard(region, ShardId::DIRECTORY)
}

/// All groups of a region: its shards, and its directory.
pub fn all_groups(region: RegionId, shards: u16) -> impl Iterator<Item = GroupId> {
    shard_groups(region, shards).chain([directory_group(region)])
}

/// The group that keeps a tenant's ledger, in a region that was founded with so many shards.
#[must_use]
pub fn ledger_group(tenant: TenantId, region: RegionId, founded: u16) -> GroupId {
    GroupId::Shard(region, founding_shard(slot_of(tenant), founded))
}

/// The group that keeps the binding of a tenant's name, in the tenant's ledger region.
#[must_use]
pub fn name_group(tenant: TenantId, name: &SessionName, region: RegionId, founded: u16) -> GroupId {
    GroupId::Shard(region, name_shard(tenant, name, founded))
}

/// The shard of [`name_group`].
#[must_use]
pub fn name_shard(tenant: TenantId, name: &SessionName, founded: u16) -> ShardId {
    let mut hasher = blake3::Hasher::new_derive_key("psp-edge 2026 shard of a session's name");
    hasher.update(&tenant.0.to_be_bytes());
    hasher.update(name.as_str().as_bytes());
    let [a, b, ..] = *hasher.finalize().as_bytes();
    let slot = Slot::wrapping(u16::from_be_bytes([a, b]));
    founding_shard(slot, founded)
}

/// The birth region of a session that is created with an `Idempotency-Key`, among `regions`. Every gateway that knows
/// the same regions chooses the same one. When a region is added, most keys keep theirs (rendezvous hashing, Thaler and
/// Ravishankar, 1998).
#[must_use]
pub fn region_for_idempotency_key(hash: &[u8; 32], regions: &[RegionId]) -> Option<RegionId> {
    let weight = |region: &RegionId| {
        let mut hasher = blake3::Hasher::new_keyed(hash);
        hasher.update(&region.get().to_be_bytes());
        *hasher.finalize().as_bytes()
    };
    regions.iter().copied().max_by_key(weight)
}

/// The slot of a session that is created with an `Idempotency-Key`. It depends on the key's hash only, so a retry
/// through another gateway finds the first attempt.
#[must_use]
pub const fn slot_for_idempotency_key(hash: &[u8; 32]) -> Slot {
    let [a, b, ..] = *hash;
    Slot::wrapping(u16::from_be_bytes([a, b]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_region_only_takes_keys_and_moves_none_between_others() {
        let regions: Vec<RegionId> = (0..4).filter_map(RegionId::new).collect();
        let (added, first) = regions.split_last().unwrap();
        let mut born = std::collections::BTreeMap::new();
        for number in 0..400_u32 {
            let hash = *blake3::hash(&number.to_be_bytes()).as_bytes();
            let before = region_for_idempotency_key(&hash, first);
            let after = region_for_idempotency_key(&hash, &regions);
            assert!(after == before || after == Some(*added));
            let count: &mut usize = born.entry(after).or_default();
            *count = count.saturating_add(1);
        }
        assert!(
            born.len() == 4 && born.values().all(|count| (60..140).contains(count)),
            "{born:?}"
        );
        assert_eq!(region_for_idempotency_key(&[0; 32], &[]), None);
    }
}
