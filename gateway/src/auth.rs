//! Authentication: finds the tenant and the permissions of a request's API key.
//!
//! Guarantees:
//!
//! - Keys are looked up by their hashes. Those in the configuration are compared in constant time.
//! - Keys are held in secret types. No log, metric or error text contains one.
//! - A request is authenticated before its body is read, unless the body has the credential (`console/public_call.rs`).
//! - A 401 says why a key has ended only to a caller that presented the key's full text.
//!
//! A key that this node does not have is looked up in the region that its text names. If a request has several
//! credentials, any valid one is enough. They are tried in this order: path, `X-API-Key`, `Authorization`. Only the
//! first unknown key is looked up in another region.
//!
//! The configuration has two keys: that of the cluster's own tenant, and the operator's. The operator's key belongs to
//! no tenant, and is valid only on the admin listener.

use std::sync::Arc;

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use model::id::{RegionId, TenantId};
use model::tenant::service::{Access as KeyAccess, KeyLookup, Tenancy};
use model::tenant::{Actor, KeyHash, KeyId, Role};
use secrecy::{ExposeSecret, SecretString};
use zeroize::Zeroizing;

use crate::access_log::RequestOrigin;
use crate::configured_keys::ConfiguredKeys;
use crate::error::{ApiError, Code};
use crate::key_text::{creator_of, region_of};

/// `X-API-Key`.
pub const API_KEY: HeaderName = HeaderName::from_static("x-api-key");

/// The id of the key in the configuration.
pub(crate) const CONFIGURED_KEY: KeyId = KeyId([0; 8]);

/// The permission that a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// To read.
    Read,
    /// To change sessions.
    Write,
    /// To destroy a session, or one side of its conflict. A key with `noDelete` lacks it.
    Delete,
    /// To manage the tenant: its keys, its members, its spending cap.
    Manage,
    /// To read usage and invoices. Every role but `agent` has it.
    ReadCosts,
    /// To pay. Only `billing` and `owner` have it.
    Pay,
    /// To use page tools and `fetch`. `agent` has it, and the roles that change sessions.
    Browse,
    /// To read a login's health. `agent` has it, and the roles that read sessions.
    ReadHealth,
}

/// The credential of an authenticated caller. It is enough to look the key up again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Credential {
    /// A key in the configuration, with its hash.
    Configured(KeyHash),
    /// The token of a browser's lease, with its end.
    Lease(tokio::time::Instant),
    /// An API key of a tenant.
    Key {
        /// The hash by which the key is found.
        hash: KeyHash,
        /// The region that has the key, if this one does not.
        region: Option<RegionId>,
        /// For a key for a single session: the key that created it. The new key ends with that one.
        creator: Option<KeyId>,
    },
}

impl Credential {
    fn new(key: &[u8], hash: KeyHash, region: Option<RegionId>, access: &KeyAccess) -> Self {
        Self::Key {
            hash,
            region,
            // Only for these keys: the text of any other key may have been chosen by a user.
            creator: access.session.and_then(|_| creator_of(key)),
        }
    }

    /// Checks that the key that created this one is still valid. Succeeds if no key created it.
    async fn check_maker(&self, tenancy: &dyn Tenancy, tenant: TenantId) -> Result<(), Code> {
        match *self {
            Self::Key {
                region,
                creator: Some(maker),
                ..
            } => refusal(
                Role::Reader,
                &tenancy.identify_id(region, tenant, maker).await,
            ),
            Self::Configured(_) | Self::Lease(_) | Self::Key { creator: None, .. } => Ok(()),
        }
    }

    /// Whether this node can look the key up again without asking another region.
    pub(crate) const fn is_local(&self) -> bool {
        match self {
            Self::Configured(_) | Self::Lease(_) => true,
            Self::Key { region, .. } => region.is_none(),
        }
    }

    /// Looks the key up again.
    ///
    /// # Errors
    /// The reason why the key is no longer valid.
    pub(crate) async fn recheck(
        &self,
        tenancy: &dyn Tenancy,
        configured: &ConfiguredKeys,
        tenant: TenantId,
        least: Role,
    ) -> Result<(), Code> {
        match self {
            Self::Configured(hash) if !configured.contains(hash) => Err(Code::Unauthorized),
            // The worker has a newer token by then, so it is to retry.
            Self::Lease(end) if !end.elapsed().is_zero() => Err(Code::Unavailable),
            Self::Configured(_) | Self::Lease(_) => Ok(()),
            Self::Key { hash, region, .. } => {
                refusal(
                    least,
                    &match region {
                        None => tenancy.identify(hash),
                        Some(region) => tenancy.identify_in(*region, hash).await,
                    },
                )?;
                self.check_maker(tenancy, tenant).await
            }
        }
    }
}

fn refusal(least: Role, identified: &KeyLookup) -> Result<(), Code> {
    match identified {
        // The key's member has lost the role that the stream needs.
        KeyLookup::Known(access) if access.role < least => Err(Code::Forbidden),
        KeyLookup::Known(_) => Ok(()),
        KeyLookup::Unknown => Err(Code::Unauthorized),
        KeyLookup::Stale => Err(Code::AuthStale),
    }
}

/// An authenticated caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The caller's tenant.
    pub tenant: TenantId,
    /// The credential that was used.
    pub credential: Credential,
    /// What the key permits.
    pub access: Arc<KeyAccess>,
    /// The request that the caller has made, once that is admitted.
    pub origin: RequestOrigin,
}

impl Identity {
    /// The caller with a credential that permits this.
    #[must_use]
    pub fn new(credential: Credential, access: Arc<KeyAccess>) -> Self {
        Self {
            tenant: access.tenant,
            credential,
            access,
            origin: RequestOrigin::default(),
        }
    }

    /// The date on which the key expires, during its last days.
    pub(crate) fn near_expiry(&self, now: model::time::UnixMillis) -> Option<String> {
        self.access.warns_from.filter(|from| *from <= now)?;
        self.access.expires.map(model::date::format_date)
    }

    /// The caller, as a session's history names it.
    #[must_use]
    pub fn actor(&self) -> Arc<Actor> {
        Arc::clone(&self.access.actor)
    }

    /// Refuses a key for a single session if the key that created it is no longer valid.
    ///
    /// # Errors
    /// As [`Authenticator::authenticate`].
    pub(crate) async fn check_creator(&self, tenancy: &dyn Tenancy) -> Result<(), ApiError> {
        let checked = self.credential.check_maker(tenancy, self.tenant).await;
        checked.map_err(|code| match code {
            Code::AuthStale => stale(),
            _ => with_challenge(ApiError::creator_ended()),
        })
    }

    /// The error that ends the caller's stream after [`Credential::recheck`] has failed with `code`.
    pub(crate) fn stream_error(&self, tenancy: &dyn Tenancy, code: Code) -> ApiError {
        let end = match (code, &self.credential) {
            (Code::Unauthorized, Credential::Key { hash, .. }) => tenancy.key_end(hash),
            _ => None,
        };
        end.map_or_else(|| code.into(), ApiError::key_ended)
    }

    /// Checks that the caller's key has a permission.
    ///
    /// # Errors
    /// [`Code::Forbidden`].
    pub fn permits(&self, access: Permission) -> Result<(), ApiError> {
        let least = match access {
            Permission::Browse | Permission::ReadHealth if self.access.role == Role::Agent => {
                Role::Agent
            }
            Permission::Read | Permission::ReadHealth => Role::Reader,
            Permission::Write | Permission::Delete | Permission::Browse => Role::Member,
            Permission::ReadCosts => Role::Billing,
            Permission::Pay if self.access.role == Role::Billing => Role::Billing,
            Permission::Pay | Permission::Manage => Role::Owner,
        };
        if self.access.role < least {
            // The advice must not lead to a key that can export logins, where one that cannot would do.
            let enough = if access == Permission::Browse {
                Role::Agent
            } else {
                least
            };
            return Err(ApiError::missing_role(&self.access, enough));
        }
        if access == Permission::Delete && self.access.no_delete {
            let text = "This request deletes a session, or a version of it";
            return Err(ApiError::no_delete(text.to_owned()));
        }
        Ok(())
    }
}

/// Authenticates requests.
pub struct Authenticator {
    pub(crate) configured: ConfiguredKeys,
}

/// Why no credential was accepted.
enum KeyError {
    /// The key is unknown.
    Unknown,
    /// This node has been cut off for too long to tell.
    Stale,
}

impl Authenticator {
    /// Takes the key of the cluster's own tenant.
    #[must_use]
    pub fn new(own: &SecretString) -> Self {
        let configured = ConfiguredKeys::new(own);
        Self { configured }
    }

    /// Authenticates a request with the keys that this node has.
    ///
    /// # Errors
    /// [`Code::Unauthorized`] with `WWW-Authenticate`. [`Code::AuthStale`] if this node has been cut off for too long
    /// to know its keys.
    pub fn authenticate(
        &self,
        tenancy: &dyn Tenancy,
        path_key: Option<&SecretString>,
        headers: &HeaderMap,
    ) -> Result<Identity, ApiError> {
        let mut is_stale = false;
        let mut authenticate_key = |key: &[u8]| match self.authenticate_key(tenancy, key) {
            Ok(identity) => Some(identity),
            Err(KeyError::Unknown) => None,
            Err(KeyError::Stale) => {
                is_stale = true;
                None
            }
        };
        let found = first_accepted(path_key, headers, &mut authenticate_key);
        match found {
            Some(identity) => Ok(identity),
            None if is_stale => Err(stale()),
            None => Err(unauthorized()),
        }
    }

    /// Authenticates a request whose key this region does not have. The key's text names a region that does.
    /// `own` is this region, if its keys are out of date: the store then asks the others for any key.
    ///
    /// # Errors
    /// As [`Self::authenticate`].
    pub async fn authenticate_remote(
        &self,
        tenancy: &dyn Tenancy,
        path_key: Option<&SecretString>,
        headers: &HeaderMap,
        own: Option<RegionId>,
    ) -> Result<Identity, ApiError> {
        let mut named = None;
        first_accepted(path_key, headers, &mut |key| {
            named = named
                .take()
                .or_else(|| Some((region_of(key).or(own)?, Zeroizing::new(key.to_vec()))));
            None::<()>
        });
        let (region, key) = named.ok_or_else(unauthorized)?;
        let hash = KeyHash::of(&key);
        match tenancy.identify_in(region, &hash).await {
            KeyLookup::Known(access) => Ok(Identity::new(
                Credential::new(&key, hash, Some(region), &access),
                access,
            )),
            KeyLookup::Unknown => Err(unauthorized()),
            KeyLookup::Stale => Err(stale()),
        }
    }

    /// The caller with a key of the configuration, if one has this hash.
    pub(crate) fn owner(&self, tenancy: &dyn Tenancy, hash: KeyHash) -> Option<Identity> {
        if !self.configured.contains(&hash) {
            return None;
        }
        let plain = || KeyAccess::unlimited(TenantId::DEFAULT, CONFIGURED_KEY, Role::Owner);
        let access = tenancy.own_access().unwrap_or_else(|| Arc::new(plain()));
        Some(Identity::new(Credential::Configured(hash), access))
    }

    fn authenticate_key(&self, tenancy: &dyn Tenancy, key: &[u8]) -> Result<Identity, KeyError> {
        if key.is_empty() {
            return Err(KeyError::Unknown);
        }
        let hash = KeyHash::of(key);
        if let Some(owner) = self.owner(tenancy, hash) {
            return Ok(owner);
        }
        match tenancy.identify(&hash) {
            KeyLookup::Known(access) => Ok(Identity::new(
                Credential::new(key, hash, None, &access),
                access,
            )),
            KeyLookup::Unknown => Err(KeyError::Unknown),
            KeyLookup::Stale => Err(KeyError::Stale),
        }
    }
}

/// Returns the result for the first accepted credential, in the order path, `X-API-Key`, `Authorization`.
pub(crate) fn first_accepted<T>(
    path_key: Option<&SecretString>,
    headers: &HeaderMap,
    authenticate_key: &mut impl FnMut(&[u8]) -> Option<T>,
) -> Option<T> {
    let in_path = path_key.map(|key| key.expose_secret().as_bytes());
    let found = in_path.and_then(&mut *authenticate_key);
    let found = found.or_else(|| {
        let mut keys = headers.get_all(API_KEY).iter();
        keys.find_map(|key| authenticate_key(key.as_bytes()))
    });
    found.or_else(|| {
        let mut values = headers.get_all(header::AUTHORIZATION).iter();
        values.find_map(|value| authorized(value, authenticate_key))
    })
}

/// The error if this node, or the region that it asked, has been cut off for too long to know its keys.
fn stale() -> ApiError {
    ApiError::retry(Code::AuthStale, std::time::Duration::from_secs(1))
}

/// The error for a request without a valid key.
pub(crate) fn unauthorized() -> ApiError {
    with_challenge(Code::Unauthorized.into())
}

/// The same with a text of its own.
pub(crate) fn unauthorized_because(text: impl Into<String>) -> ApiError {
    with_challenge(ApiError::new(Code::Unauthorized, text.into()))
}

/// Replaces a general 401 by the reason why one of the request's keys has ended, if this node knows one.
pub(crate) fn explain_ended_key(
    tenancy: &dyn Tenancy,
    path_key: Option<&SecretString>,
    headers: &HeaderMap,
    error: ApiError,
) -> ApiError {
    if error.code() != Code::Unauthorized {
        return error;
    }
    let mut end_of = |key: &[u8]| tenancy.key_end(&KeyHash::of(key));
    let end = first_accepted(path_key, headers, &mut end_of);
    end.map_or(error, |end| with_challenge(ApiError::key_ended(end)))
}

fn with_challenge(error: ApiError) -> ApiError {
    let challenge = HeaderValue::from_static("Bearer realm=\"psp\"");
    error.header(header::WWW_AUTHENTICATE, challenge)
}

/// Splits a value of `Authorization` into scheme and credential.
pub(crate) fn scheme_and_credential(value: &HeaderValue) -> Option<(&[u8], &[u8])> {
    let value = value.as_bytes().trim_ascii();
    let space = value.iter().position(|byte| *byte == b' ')?;
    let (scheme, credential) = value.split_at(space);
    Some((scheme, credential.trim_ascii()))
}

/// Tries the credentials in a value of `Authorization`. With `Basic`, the key may be the user name or the password.
fn authorized<T>(
    value: &HeaderValue,
    authenticate_key: &mut impl FnMut(&[u8]) -> Option<T>,
) -> Option<T> {
    let (scheme, credential) = scheme_and_credential(value)?;
    if scheme.eq_ignore_ascii_case(b"bearer") {
        return authenticate_key(credential);
    }
    if !scheme.eq_ignore_ascii_case(b"basic") {
        return None;
    }
    let pair = BASE64.decode(credential).map(Zeroizing::new).ok()?;
    let Some(colon) = pair.iter().position(|byte| *byte == b':') else {
        return authenticate_key(&pair);
    };
    let (user, password) = pair.split_at(colon);
    authenticate_key(user).or_else(|| password.get(1..).and_then(authenticate_key))
}

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

#[cfg(test)]
mod tests {
    use super::*;

    fn with(role: Role) -> Identity {
        let access = KeyAccess::unlimited(TenantId::DEFAULT, CONFIGURED_KEY, role);
        Identity::new(Credential::Configured(KeyHash([0; 32])), Arc::new(access))
    }

    #[test]
    fn each_role_includes_the_permissions_of_lower_roles() {
        let permitted = |role| {
            let may = |access| with(role).permits(access).is_ok();
            [Permission::Read, Permission::Write, Permission::Manage].map(may)
        };
        assert_eq!(permitted(Role::Reader), [true, false, false]);
        assert_eq!(permitted(Role::Member), [true, true, false]);
        assert_eq!(permitted(Role::Owner), [true, true, true]);
        let refused = with(Role::Reader).permits(Permission::Write);
        assert_eq!(refused.expect_err("refused").code(), Code::Forbidden);
    }
}
