//! API keys: their stored records and permissions.
//!
//! A key's text is shown once and never stored. It has 160 random bits, so its plain hash does not reveal it.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::codec;
use crate::format::Format;
use crate::id::{InvalidId, SessionId, TenantId};
use crate::scope::KeyScope;
use crate::state::{self, Key, StateError, StateRead};
use crate::tagged::Added;
use crate::tenant::{AddressRange, Tenant, is_title, is_title_in};
use crate::time::UnixMillis;

/// Maximum number of a tenant's API keys that are not for a single session, including revoked and expired ones that are
/// not yet removed. Before format 8, this is the limit of all keys.
pub const MAX_KEYS: usize = 1000;
/// Maximum number of a tenant's API keys for single sessions, counted in the same way. Since format 8.
pub const MAX_SESSION_KEYS: usize = 10_000;
/// An addition to each of the two limits for replacements, so that a key can be rotated when its limit is reached.
pub const MAX_REPLACEMENTS: usize = 1000;
/// Maximum number of all API keys of a tenant.
pub const MAX_ALL_KEYS: usize = MAX_KEYS + MAX_SESSION_KEYS + 2 * MAX_REPLACEMENTS;

/// Most address ranges of one API key.
const MAX_ADDRESS_RANGES: usize = 100;

/// For how long before its expiry a key warns.
const EXPIRY_WARNING: Duration = Duration::from_hours(7 * 24);

/// What an API key or member may do. A `reader` reads sessions and usage. A `member` also changes sessions. An `owner`
/// also changes API keys, members and spending limits. `billing` reads usage and invoices, pays, and sees no session. An
/// `agent` uses logins through page tools and `fetch`, and cannot read them. Only a key can be an `agent`.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode, Serialize, Deserialize, ToSchema,
)]
#[serde(rename_all = "camelCase")]
pub enum Role {
    /// May read sessions and usage.
    Reader,
    /// May change sessions.
    Member,
    /// May change API keys, members and spending limits.
    Owner,
    /// May read usage and invoices, and pay. Since format 16.
    Billing,
    /// May use page tools and `fetch`, and read health. Since format 17.
    Agent,
}

/// By access to sessions, which is not the stored order. `agent` is the lowest, so it gets no other role's permission.
impl Ord for Role {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        let rank = |role: Self| match role {
            Self::Agent => 0_u8,
            Self::Billing => 1,
            Self::Reader => 2,
            Self::Member => 3,
            Self::Owner => 4,
        };
        rank(*self).cmp(&rank(*other))
    }
}

impl PartialOrd for Role {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

/// Identifies an API key within its tenant. Random, and no secret.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct KeyId(pub [u8; 8]);

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for KeyId {
    type Err = InvalidId;

    fn from_str(text: &str) -> Result<Self, InvalidId> {
        let mut bytes = [0; 8];
        hex::decode_to_slice(text, &mut bytes).map_err(|_malformed| InvalidId)?;
        Ok(Self(bytes))
    }
}

/// The hash of an API key's text, by which the key is found.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct KeyHash(pub [u8; 32]);

impl KeyHash {
    /// The hash of this text.
    #[must_use]
    pub fn of(text: &[u8]) -> Self {
        Self(*blake3::hash(text).as_bytes())
    }
}

impl fmt::Debug for KeyHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeyHash(***)")
    }
}

/// The stored record of an API key.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ApiKey {
    /// The key's id.
    pub id: KeyId,
    /// The tenant.
    pub tenant: TenantId,
    /// The displayed name. Sealed if the tenant is pinned to regions.
    pub name: String,
    /// The most that the key permits.
    pub role: Role,
    /// The member to whom the key belongs, if any. The member's role limits the key, too.
    pub member: Option<String>,
    /// If set, the key can only see these sessions.
    pub scope: Option<KeyScope>,
    /// Whether the key is refused what would destroy a session.
    pub no_delete: Added<bool>,
    /// If set, the key can only see this session.
    pub session: Option<SessionId>,
    /// If there are any, the key works only from these addresses. Since format 17.
    pub addresses: Added<Vec<AddressRange>>,
    /// Maximum number of calls in a second with this key on one node, also as a burst. `None`: only the tenant's limit
    /// holds.
    pub calls_per_second: Option<u32>,
    /// Log time of its creation.
    pub created: UnixMillis,
    /// The time from which it is refused.
    pub expires: Option<UnixMillis>,
    /// Log time of its revocation.
    pub revoked: Option<UnixMillis>,
    /// Its last stored use. Since format 15.
    pub last_used: Added<Option<UnixMillis>>,
    /// The key that replaces it.
    pub replaced_by: Option<KeyId>,
}

impl ApiKey {
    /// The key with this hash.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn load(state: &impl StateRead, hash: KeyHash) -> Result<Option<Self>, StateError> {
        state::load(state, &Key::ApiKey(hash))
    }

    /// The hash of a tenant's API key.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn hash_of(
        state: &impl StateRead,
        tenant: TenantId,
        id: KeyId,
    ) -> Result<Option<KeyHash>, StateError> {
        state::load(state, &Key::ApiKeyHash(tenant, id))
    }

    /// A tenant's API keys in the order of their ids, including revoked and expired ones, at most `limit`.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn of_tenant(
        state: &impl StateRead,
        tenant: TenantId,
        limit: usize,
    ) -> Result<Vec<Self>, StateError> {
        let mut keys = Vec::new();
        for (_, hash) in Self::hashes_of(state, tenant, limit)? {
            keys.extend(Self::load(state, hash)?);
        }
        Ok(keys)
    }

    /// The ids and hashes of a tenant's API keys, in order, at most `limit`.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn hashes_of(
        state: &impl StateRead,
        tenant: TenantId,
        limit: usize,
    ) -> Result<Vec<(KeyId, KeyHash)>, StateError> {
        let rows = state.scan_tenant(&Key::ApiKeyHash(tenant, KeyId([0; 8])), limit)?;
        let own = rows.into_iter().map_while(|(key, value)| {
            let Key::ApiKeyHash(_, id) = key else {
                return None;
            };
            Some((id, value))
        });
        own.map(|(id, hash)| Ok((id, codec::decode(&hash)?)))
            .collect()
    }

    /// Checks the key's name, tag and limits in this format. A scope is never sealed, because it is compared with each
    /// request.
    ///
    /// # Errors
    /// The reason why the key is invalid.
    pub fn check(&self, format: Format) -> Result<(), &'static str> {
        let tag = self.scope.as_ref().and_then(KeyScope::tag);
        if !is_title_in(&self.name, format) || tag.is_some_and(|tag| !is_title(tag)) {
            return Err("a key's name or tag has 1 to 200 bytes and no control characters");
        }
        if self.calls_per_second == Some(0) {
            return Err("callsPerSecond must be at least 1");
        }
        if self.addresses.len() > MAX_ADDRESS_RANGES {
            return Err("a key has at most 100 `addresses`");
        }
        if self.no_delete.0 && self.role == Role::Owner {
            return Err(
                "a key with `noDelete` cannot be an `owner`, which could create a key that deletes: use the role `member`",
            );
        }
        Ok(())
    }

    /// The oldest format that has the key's limits.
    #[must_use]
    pub const fn format(&self) -> Format {
        if matches!(self.role, Role::Agent) {
            Format::AGENTS
        } else if !self.addresses.0.is_empty() {
            Format::ACCESS_CONTROLS
        } else if self.no_delete.0 || matches!(self.scope, Some(KeyScope::Prefix(_))) {
            Format::KEY_LIMITS
        } else {
            Format::OLDEST
        }
    }

    /// Whether a plan can charge for the key: it has no member, may write, and is not for a single session.
    #[must_use]
    pub fn can_be_seat(&self) -> bool {
        self.member.is_none() && self.session.is_none() && self.role > Role::Reader
    }

    /// From when the key warns of its expiry. A key that was replaced, or made for two weeks or less, does not.
    #[must_use]
    pub fn warns_from(&self) -> Option<UnixMillis> {
        let from = self.expires?.minus(EXPIRY_WARNING);
        let is_long_lived = from.since(self.created) > EXPIRY_WARNING;
        (is_long_lived && self.replaced_by.is_none()).then_some(from)
    }

    /// Whether the key is neither revoked nor expired.
    #[must_use]
    pub fn is_valid(&self, now: UnixMillis) -> bool {
        self.revoked.is_none() && self.expires.is_none_or(|end| now < end)
    }
}

/// Why an API key that exists is refused. It is derived from records, and is neither stored nor sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyEnd {
    /// The key was revoked.
    Revoked,
    /// The key has expired.
    Expired {
        /// Since when it is refused.
        at: UnixMillis,
    },
    /// Another key has replaced it, and its grace period is over.
    Rotated {
        /// Since when it is refused.
        at: UnixMillis,
    },
    /// The key's member was removed.
    MemberRemoved,
    /// The key is an `agent`, and its member may no longer change sessions.
    MemberDemoted,
    /// The key's tenant is suspended.
    TenantSuspended,
}

impl KeyEnd {
    /// Why a key of this tenant is refused. Lasting reasons come before a suspension, whose end would not help. `None`
    /// if the key is valid, or if the tenant was erased: nothing is told about an erased tenant.
    #[must_use]
    pub fn of(key: &ApiKey, tenant: &Tenant, now: UnixMillis) -> Option<Self> {
        if tenant.erased.is_some() {
            return None;
        }
        if key.revoked.is_some() {
            return Some(Self::Revoked);
        }
        if let Some(at) = key.expires.filter(|end| *end <= now) {
            return Some(match key.replaced_by {
                Some(_) => Self::Rotated { at },
                None => Self::Expired { at },
            });
        }
        if key.member.is_some() && tenant.member_of(key).is_none() {
            return Some(Self::MemberRemoved);
        }
        if tenant.role_of(key).is_none() {
            return Some(Self::MemberDemoted);
        }
        tenant.suspended.then_some(Self::TenantSuspended)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limits_of_a_key_have_fixed_bytes_that_an_older_program_refuses() {
        let prefix = KeyScope::Prefix(Box::new("c*".parse().unwrap()));
        for (scope, no_delete, limits) in [
            (None, false, &[0_u8][..]),
            (Some(KeyScope::Tag("c".to_owned())), false, &[1, 1, b'c']),
            (Some(prefix), false, &[1, 0xFF, 1, 1, b'c']),
            (None, true, &[0, 0xFF, 1]),
        ] {
            let key = ApiKey {
                id: KeyId([7; 8]),
                name: "k".to_owned(),
                scope,
                no_delete: Added(no_delete),
                created: UnixMillis(0),
                ..crate::testing::api_key(TenantId(2))
            };
            let bytes = [&[6_u8][..], &[7; 8], &[2, 1, b'k', 1, 0], limits, &[0; 6]].concat();
            assert_eq!(codec::encode(&key), bytes);
            assert_eq!(codec::decode::<ApiKey>(&bytes).unwrap(), key);
            // Releases have the optional tag and the optional session in this place.
            let older =
                codec::decode::<([u8; 13], Option<String>, Option<SessionId>, [u8; 5])>(&bytes);
            assert_eq!(older.is_err(), key.format() == Format::KEY_LIMITS);
        }
    }
}
