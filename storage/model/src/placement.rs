//! Maps sessions to shards and groups. Each shard has a contiguous range of slots, which never changes.

use crate::id::{GroupId, RegionId, SessionId, ShardId, Slot, TenantId};
use crate::name::SessionName;
use crate::tenant::slot_of;

/// The shard of a slot in a region with `shards` shards (at least one).
#[must_use]
pub fn shard_of(slot: Slot, shards: u16) -> ShardId {
    let index = u32::from(slot.get()).saturating_mul(u32::from(shards.max(1))) >> Slot::BITS;
    ShardId(u16::try_from(index).unwrap_or(u16::MAX))
}

/// The first and the last id that can be born in a group, in a region of so many shards. `None` unless it is a shard.
#[must_use]
pub fn id_range(group: GroupId, shards: u16) -> Option<[SessionId; 2]> {
    let region = group.region()?;
    let slots = || {
        (0..1 << Slot::BITS)
            .map(Slot::wrapping)
            .filter(|slot| GroupId::Shard(region, shard_of(*slot, shards)) == group)
    };
    Some([
        SessionId::new(region, slots().next()?, [0; 16]),
        SessionId::new(region, slots().next_back()?, [0xFF; 16]),
    ])
}

/// The group of a session in its birth region.
#[must_use]
pub fn birth_group(session: SessionId, shards: u16) -> GroupId {
    GroupId::Shard(session.birth_region(), shard_of(session.slot(), shards))
}

/// The group of a session in any region, such as its home region.
#[must_use]
pub fn group_in_region(session: SessionId, region: RegionId, shards: u16) -> GroupId {
    GroupId::Shard(region, shard_of(session.slot(), shards))
}

/// The shards with the slots of `shard` in another region, if this region has `shards` shards and the other one
/// `others`.
pub fn overlapping_shards(
    shard: ShardId,
    shards: u16,
    others: u16,
) -> impl Iterator<Item = ShardId> {
    let (shards, others) = (u32::from(shards.max(1)), others.max(1));
    let first = |shard: u32| {
        let slot = (shard << Slot::BITS).div_ceil(shards);
        u16::try_from(slot).unwrap_or(Slot::COUNT)
    };
    let shard = u32::from(shard.0);
    let last = first(shard.saturating_add(1)).saturating_sub(1);
    let of = |slot| shard_of(Slot::wrapping(slot), others).0;
    (of(first(shard))..=of(last)).map(ShardId)
}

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

/// The group that keeps a tenant's ledger.
#[must_use]
pub fn ledger_group(tenant: TenantId, region: RegionId, shards: u16) -> GroupId {
    GroupId::Shard(region, shard_of(slot_of(tenant), shards))
}

/// The group that keeps the binding of a tenant's name, in the tenant's ledger region.
#[must_use]
pub fn name_group(tenant: TenantId, name: &SessionName, region: RegionId, shards: u16) -> GroupId {
    GroupId::Shard(region, name_shard(tenant, name, shards))
}

/// The shard of [`name_group`].
#[must_use]
pub fn name_shard(tenant: TenantId, name: &SessionName, shards: u16) -> ShardId {
    let mut hasher = blake3::Hasher::new_derive_key("psp-edge 2026 shard of a session's name");
    hasher.update(&tenant.0.to_be_bytes());
    hasher.update(name.as_str().as_bytes());
    let [a, b, ..] = *hasher.finalize().as_bytes();
    let slot = Slot::wrapping(u16::from_be_bytes([a, b]));
    shard_of(slot, shards)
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
    use proptest::prelude::*;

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

    proptest! {
        #[test]
        fn a_slot_is_in_one_of_the_shards_that_share_its_range(
            slot in 0..Slot::COUNT, shards in 1..=64_u16, others in 1..=64_u16
        ) {
            let slot = Slot::wrapping(slot);
            let same: Vec<ShardId> = overlapping_shards(shard_of(slot, shards), shards, others).collect();
            prop_assert!(same.contains(&shard_of(slot, others)));
            if shards == others {
                prop_assert_eq!(same, [shard_of(slot, shards)]);
            }
        }

        #[test]
        fn ranges_are_contiguous_and_every_shard_has_slots(shards in 1..=64_u16) {
            let table: Vec<u16> = (0..Slot::COUNT).map(|slot| shard_of(Slot::wrapping(slot), shards).0).collect();
            prop_assert!(table.is_sorted());
            prop_assert_eq!(table.first(), Some(&0));
            prop_assert_eq!(table.last(), Some(&(shards.saturating_sub(1))));
            let mut distinct = table;
            distinct.dedup();
            prop_assert_eq!(distinct.len(), usize::from(shards));
        }
    }
}
