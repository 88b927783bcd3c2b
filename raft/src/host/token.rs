//! Join tokens. Each consists of a secret and the fingerprint of the cluster's certificate authority.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use model::id::RegionId;
use model::meta::NodeRole;
use zeroize::Zeroize;

use crate::transport::ca::Fingerprint;

/// Which nodes a token admits. `None` admits any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TokenScope {
    /// The role of the node.
    pub role: Option<NodeRole>,
    /// Its region.
    pub region: Option<RegionId>,
}

impl TokenScope {
    /// The scopes of all tokens that admit a node with this role in this region, the narrowest first.
    pub(super) fn matching(role: NodeRole, region: RegionId) -> [Self; 4] {
        let (role, region) = (Some(role), Some(region));
        [
            Self { role, region },
            Self { role, region: None },
            Self { role: None, region },
            Self::default(),
        ]
    }

    /// The hash of a token's secret, bound to these nodes.
    pub(super) fn hash(self, secret: &[u8; 32]) -> [u8; 32] {
        if self == Self::default() {
            return *blake3::hash(secret).as_bytes();
        }
        let mut hash = blake3::Hasher::new_derive_key("psp-edge 2026 bound join token");
        hash.update(secret);
        hash.update(match self.role {
            None => b"any",
            Some(NodeRole::Store) => b"store",
            Some(NodeRole::Edge) => b"edge",
        });
        if let Some(region) = self.region {
            hash.update(&region.get().to_be_bytes());
        }
        *hash.finalize().as_bytes()
    }
}

/// A token with which one node may join. Its text is a secret.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    pub(super) secret: [u8; 32],
    pub(super) authority: Fingerprint,
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JoinToken(***)")
    }
}

impl Drop for JoinToken {
    fn drop(&mut self) {
        self.secret.zeroize();
    }
}

impl JoinToken {
    pub(super) const fn new(secret: [u8; 32], authority: Fingerprint) -> Self {
        Self { secret, authority }
    }

    /// The token's text, for the configuration of the new node.
    #[must_use]
    pub fn reveal(&self) -> String {
        let mut bytes = self.secret.to_vec();
        bytes.extend_from_slice(&self.authority.to_bytes());
        let text = URL_SAFE_NO_PAD.encode(&bytes);
        bytes.zeroize();
        text
    }

    /// The id under which a token with this scope is listed. It is no secret.
    #[must_use]
    pub fn id(&self, lets_in: TokenScope) -> String {
        id_of(&self.hash(lets_in))
    }

    /// The hash that the meta group stores for a token with this scope.
    pub(super) fn hash(&self, lets_in: TokenScope) -> [u8; 32] {
        lets_in.hash(&self.secret)
    }
}

/// The id of the token with this hash.
pub(super) fn id_of(hash: &[u8; 32]) -> String {
    hex::encode(&hash[..8])
}

/// A text that is no join token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this is not a join token: `pspd node join-token` prints one")]
pub struct BadToken;

impl FromStr for JoinToken {
    type Err = BadToken;

    fn from_str(text: &str) -> Result<Self, BadToken> {
        let bytes = URL_SAFE_NO_PAD
            .decode(text.trim())
            .map_err(|_malformed| BadToken)?;
        let bytes: [u8; 64] = bytes.try_into().map_err(|_length| BadToken)?;
        let (secret, authority) = bytes.split_at(32);
        Ok(Self {
            secret: secret.try_into().map_err(|_length| BadToken)?,
            authority: Fingerprint::from_bytes(authority.try_into().map_err(|_length| BadToken)?),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_comes_back_from_its_text_and_is_not_shown() {
        let token = JoinToken {
            secret: [7; 32],
            authority: Fingerprint::from_bytes([9; 32]),
        };
        assert_eq!(token.reveal().parse::<JoinToken>(), Ok(token.clone()));
        assert_eq!(format!("{token:?}"), "JoinToken(***)");
        assert_eq!("".parse::<JoinToken>(), Err(BadToken));
        assert_eq!(token.reveal()[1..].parse::<JoinToken>(), Err(BadToken));
    }

    #[test]
    fn a_token_for_some_nodes_is_none_for_others() {
        let secret = [7; 32];
        let [one, two] = [1, 2].map(|number| RegionId::new(number).expect("in range"));
        let fits = |token: TokenScope, role, region| {
            let all = TokenScope::matching(role, region).map(|it| it.hash(&secret));
            all.contains(&token.hash(&secret))
        };
        let (store, edge) = (NodeRole::Store, NodeRole::Edge);
        for (role, region, expected) in [
            (None, None, [true; 4]),
            (Some(edge), None, [false, false, true, true]),
            (None, Some(one), [true, false, true, false]),
            (Some(edge), Some(one), [false, false, true, false]),
        ] {
            let token = TokenScope { role, region };
            let joins = [(store, one), (store, two), (edge, one), (edge, two)];
            assert_eq!(
                joins.map(|(role, region)| fits(token, role, region)),
                expected
            );
        }
    }
}
