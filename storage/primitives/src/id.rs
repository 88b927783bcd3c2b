//! Identifiers of tenants, regions, nodes, groups, sessions and requests, and versions of sessions.
//!
//! Each identifier has its own type, so the compiler finds mixed-up arguments. Text forms round-trip. A session id
//! contains its birth region and slot, so any node finds the session's shard without a lookup. Nothing here generates
//! random numbers: callers pass them in.

use std::fmt;
use std::str::FromStr;

use bincode::{Decode, Encode};

/// A customer of the store. Two tenants never share a stored record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct TenantId(pub u32);

impl TenantId {
    /// Not a tenant: the owner of the operator's audit log. Tenants' numbers begin with [`Self::DEFAULT`].
    pub const OPERATOR: Self = Self(0);
    /// The cluster's own tenant. The API key in the configuration belongs to it.
    pub const DEFAULT: Self = Self(1);
}

/// A geographic place, 0 to 1,023. The number of a removed region is never used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct RegionId(u16);

impl RegionId {
    /// The largest region number: ten bits of a session id.
    pub const MAX: u16 = (1 << 10) - 1;

    /// The region with the smallest number.
    pub const FIRST: Self = Self(0);

    /// A region, or `None` above [`Self::MAX`].
    #[must_use]
    pub const fn new(number: u16) -> Option<Self> {
        if number <= Self::MAX {
            Some(Self(number))
        } else {
            None
        }
    }

    /// The number, 0 to 1,023.
    #[must_use]
    pub const fn get(self) -> u16 {
        self.0
    }
}

/// One of the 16,384 fixed parts of a region's session space. A table maps slots to shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct Slot(u16);

impl Slot {
    /// How many bits of a session id name the slot.
    pub const BITS: u32 = 14;

    /// How many slots a region has.
    pub const COUNT: u16 = 1 << Self::BITS;

    /// The slot that a number falls into (the low fourteen bits).
    #[must_use]
    pub const fn wrapping(number: u16) -> Self {
        Self(number & (Self::COUNT - 1))
    }

    /// The number, 0 to 16,383.
    #[must_use]
    pub const fn get(self) -> u16 {
        self.0
    }
}

/// A fixed part of a region's session space, replicated by one Raft group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct ShardId(pub u16);

impl ShardId {
    /// The region's directory: it has the API keys, no sessions, and a replica on every node of the region. Its number
    /// is above those of all shards.
    pub const DIRECTORY: Self = Self(u16::MAX);
}

/// A node of the cluster. An id is never used again, not even after the node's disk was wiped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct NodeId(pub u64);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// One Raft group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub enum GroupId {
    /// Regions, nodes, shard map, tenants.
    Meta,
    /// The sessions of one shard of one region.
    Shard(RegionId, ShardId),
    /// The names, API keys, ledgers and audit logs of the tenants of one set of regions. Since format 15.
    Records(u16),
}

impl GroupId {
    const SHARD_BIT: u32 = 1 << 31;
    const RECORDS_BIT: u32 = 1 << 30;

    /// Whether it is a record group.
    #[must_use]
    pub const fn is_records(self) -> bool {
        matches!(self, Self::Records(_))
    }

    /// Whether it is a region's directory.
    #[must_use]
    pub const fn is_directory(self) -> bool {
        matches!(self, Self::Shard(_, ShardId::DIRECTORY))
    }

    /// The region of a shard or directory.
    #[must_use]
    pub const fn region(self) -> Option<RegionId> {
        match self {
            Self::Shard(region, _) => Some(region),
            Self::Meta | Self::Records(_) => None,
        }
    }

    /// The number in logs and in frames between nodes. Zero is the meta group.
    #[must_use]
    pub const fn to_raw(self) -> u32 {
        match self {
            Self::Meta => 0,
            Self::Records(number) => Self::RECORDS_BIT | number as u32,
            Self::Shard(region, shard) => {
                Self::SHARD_BIT | ((region.0 as u32) << 16) | shard.0 as u32
            }
        }
    }

    /// The group with this number, if it is one that [`Self::to_raw`] makes.
    #[must_use]
    pub fn from_raw(raw: u32) -> Option<Self> {
        if raw == 0 {
            return Some(Self::Meta);
        }
        if let Ok(number) = u16::try_from(raw ^ Self::RECORDS_BIT) {
            return Some(Self::Records(number));
        }
        let region = u16::try_from((raw & !Self::SHARD_BIT) >> 16).ok()?;
        let shard = u16::try_from(raw & 0xFFFF).ok()?;
        (raw & Self::SHARD_BIT != 0)
            .then(|| RegionId::new(region).map(|region| Self::Shard(region, ShardId(shard))))
            .flatten()
    }
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Meta => f.write_str("meta"),
            Self::Records(number) => write!(f, "records-{number}"),
            Self::Shard(region, ShardId::DIRECTORY) => write!(f, "r{}-directory", region.0),
            Self::Shard(region, shard) => write!(f, "r{}-s{}", region.0, shard.0),
        }
    }
}

/// A text is not a valid identifier of the expected type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a valid identifier")]
pub struct InvalidId;

/// A session: UUID version 8 with ten bits of birth region, fourteen bits of slot and 98 random bits.
/// Opaque to clients.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Encode, Decode)]
pub struct SessionId([u8; 16]);

/// The order of the bytes. Comparing them as one number needs no call of `memcmp`.
impl Ord for SessionId {
    #[inline]
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        u128::from_be_bytes(self.0).cmp(&u128::from_be_bytes(other.0))
    }
}

impl PartialOrd for SessionId {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl SessionId {
    /// Makes an id from the birth region, the slot and 16 random bytes, of which 98 bits are used.
    #[must_use]
    pub const fn new(birth: RegionId, slot: Slot, random: [u8; 16]) -> Self {
        let place = ((birth.0 as u32) << 14) | slot.0 as u32;
        let [_, high, middle, low] = place.to_be_bytes();
        let [_, _, _, d, e, f, g, h, i, j, k, l, m, n, o, p] = random;
        Self([
            high,
            middle,
            low,
            d,
            e,
            f,
            0x80 | (g & 0x0F),
            h,
            0x80 | (i & 0x3F),
            j,
            k,
            l,
            m,
            n,
            o,
            p,
        ])
    }

    /// The id with these bytes. It accepts any bytes: [`Self::is_well_formed`] tells whether [`Self::new`] can have
    /// made them.
    #[must_use]
    pub const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    /// The first of all ids.
    pub const FIRST: Self = Self([0; 16]);

    /// The id after this one, if there is one.
    #[must_use]
    pub const fn next(self) -> Option<Self> {
        match u128::from_be_bytes(self.0).checked_add(1) {
            Some(number) => Some(Self(number.to_be_bytes())),
            None => None,
        }
    }

    /// The id before this one, if there is one.
    #[must_use]
    pub const fn previous(self) -> Option<Self> {
        match u128::from_be_bytes(self.0).checked_sub(1) {
            Some(number) => Some(Self(number.to_be_bytes())),
            None => None,
        }
    }

    /// The sixteen bytes, in text order.
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8; 16] {
        &self.0
    }

    /// Whether the UUID has the version and variant that [`Self::new`] sets. No session has an id with others.
    #[must_use]
    pub const fn is_well_formed(&self) -> bool {
        let [_, _, _, _, _, _, version, _, variant, ..] = self.0;
        version >> 4 == 8 && variant >> 6 == 0b10
    }

    /// The birth region and the slot, in the low 24 bits.
    const fn place(self) -> u32 {
        let [high, middle, low, ..] = self.0;
        u32::from_be_bytes([0, high, middle, low])
    }

    /// The region in which the session was born.
    #[must_use]
    pub const fn birth_region(self) -> RegionId {
        let [_, _, high, low] = (self.place() >> 14).to_be_bytes();
        RegionId(u16::from_be_bytes([high, low]))
    }

    /// The slot, the same in every region.
    #[must_use]
    pub const fn slot(self) -> Slot {
        let [_, _, high, low] = self.place().to_be_bytes();
        Slot::wrapping(u16::from_be_bytes([high, low]))
    }
}

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Each answer has an id, so this formats five numbers instead of sixteen bytes.
        let id = u128::from_be_bytes(self.0);
        write!(
            f,
            "{:08x}-{:04x}-{:04x}-{:04x}-{:012x}",
            id >> 96,
            (id >> 80) & 0xffff,
            (id >> 64) & 0xffff,
            (id >> 48) & 0xffff,
            id & 0xffff_ffff_ffff
        )
    }
}

impl fmt::Debug for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for SessionId {
    type Err = InvalidId;

    /// The hyphenated text form, upper or lower case.
    fn from_str(text: &str) -> Result<Self, InvalidId> {
        let text = text.as_bytes();
        if text.len() != 36
            || [8_usize, 13, 18, 23]
                .into_iter()
                .any(|at| text.get(at) != Some(&b'-'))
        {
            return Err(InvalidId);
        }
        // A further hyphen leaves a zero byte, which is no digit.
        let mut digits = [0_u8; 32];
        for (digit, byte) in digits
            .iter_mut()
            .zip(text.iter().filter(|byte| **byte != b'-'))
        {
            *digit = *byte;
        }
        let mut bytes = [0; 16];
        hex::decode_to_slice(digits, &mut bytes).map_err(|_malformed| InvalidId)?;
        Ok(Self(bytes))
    }
}

/// A session of a tenant. Sessions of two tenants are always different ones, even if their ids are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct SessionKey {
    /// The session's owner.
    pub tenant: TenantId,
    /// The session.
    pub session: SessionId,
}

impl SessionKey {
    /// The key of a tenant's session.
    #[must_use]
    pub const fn new(tenant: TenantId, session: SessionId) -> Self {
        Self { tenant, session }
    }

    /// The first of all keys.
    pub const FIRST: Self = Self::new(TenantId(0), SessionId::FIRST);

    /// The key after this one: of the same tenant, or the first one of the next tenant.
    #[must_use]
    pub fn next(self) -> Option<Self> {
        let next = self.session.next();
        let next = next.map(|session| Self { session, ..self });
        next.or_else(|| {
            let tenant = TenantId(self.tenant.0.checked_add(1)?);
            Some(Self::new(tenant, SessionId::FIRST))
        })
    }
}

/// A client's request. The gateway makes the id when the request arrives. Every retry carries the same id, so the
/// request is applied once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct RequestId(pub [u8; 16]);

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

/// A chunk of a large body. The id is random.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct ChunkId(pub [u8; 16]);

/// Identifies one content of a session: an epoch and a revision, as in `1.7`.
///
/// A move, a failover, a restore and a choice between conflicting versions raise the epoch. So a version never
/// identifies two contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct Version {
    /// Counts the session's home regions and rollbacks, from 1.
    pub epoch: u32,
    /// Counts the writes within the epoch, from 1.
    pub revision: u64,
}

impl Version {
    /// Lower than every version of a session.
    pub const ZERO: Self = Self::new(0, 0);

    /// The version of a session that was just created.
    pub const FIRST: Self = Self::new(1, 1);

    /// The version `epoch.revision`.
    #[must_use]
    pub const fn new(epoch: u32, revision: u64) -> Self {
        Self { epoch, revision }
    }

    /// The version after one more write.
    #[must_use]
    pub const fn next(self) -> Self {
        Self::new(self.epoch, self.revision.saturating_add(1))
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.epoch, self.revision)
    }
}

impl FromStr for Version {
    type Err = InvalidId;

    fn from_str(text: &str) -> Result<Self, InvalidId> {
        let (epoch, revision) = text.split_once('.').ok_or(InvalidId)?;
        let digits = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit());
        if !digits(epoch) || !digits(revision) {
            return Err(InvalidId);
        }
        Ok(Self {
            epoch: epoch.parse().map_err(|_overflow| InvalidId)?,
            revision: revision.parse().map_err(|_overflow| InvalidId)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_session_id_round_trips_with_its_region_slot_and_text(region in 0..=RegionId::MAX, slot in 0..Slot::COUNT, random: [u8; 16]) {
            let region = RegionId::new(region).expect("in range");
            let id = SessionId::new(region, Slot::wrapping(slot), random);
            prop_assert!(id.is_well_formed());
            prop_assert_eq!(id.birth_region(), region);
            prop_assert_eq!(id.slot().get(), slot);
            prop_assert_eq!(id.to_string().parse::<SessionId>(), Ok(id));
            prop_assert_eq!(id.to_string().to_uppercase().parse::<SessionId>(), Ok(id));
        }

        #[test]
        fn a_group_round_trips_through_its_number(region in 0..=RegionId::MAX, shard: u16) {
            let group = GroupId::Shard(RegionId::new(region).expect("in range"), ShardId(shard));
            prop_assert_eq!(GroupId::from_raw(group.to_raw()), Some(group));
        }

        #[test]
        fn any_text_is_refused_or_round_trips(text in "\\PC{0,40}") {
            if let Ok(version) = text.parse::<Version>() {
                prop_assert_eq!(version.to_string().parse::<Version>(), Ok(version));
            }
            if let Ok(id) = text.parse::<SessionId>() {
                prop_assert_eq!(id.to_string(), text.to_lowercase());
            }
        }
    }

    #[test]
    fn keys_have_an_order_across_tenants() {
        let last = SessionId::from_bytes([0xFF; 16]);
        assert_eq!(SessionId::FIRST.previous(), None);
        assert_eq!(last.next(), None);
        assert_eq!(last.previous().and_then(SessionId::next), Some(last));
        let next = SessionKey::new(TenantId(7), last).next();
        assert_eq!(next, Some(SessionKey::new(TenantId(8), SessionId::FIRST)));
        assert_eq!(SessionKey::new(TenantId(u32::MAX), last).next(), None);
        let second = SessionKey::FIRST.next();
        assert!(
            second.is_some_and(|second| second > SessionKey::FIRST && second.tenant == TenantId(0))
        );
    }

    #[test]
    fn the_meta_group_is_zero_and_other_numbers_are_refused() {
        assert_eq!(GroupId::from_raw(0), Some(GroupId::Meta));
        assert_eq!(GroupId::from_raw(7), None);
        assert_eq!(GroupId::from_raw(0x4000_0007), Some(GroupId::Records(7)));
    }
}
