//! `PSP-Consistency` tokens and list cursors. Gateways issue them, and verify them when clients send them back.
//!
//! A token has a few (session, version) pairs that the client has seen. A local read with the token is never older.
//!
//! Guarantees:
//!
//! - The size is limited.
//! - Only tokens from a gateway of this cluster, for this tenant, are accepted.
//! - Verifying an invalid token always takes the same time.
//!
//! Tokens are not encrypted: they contain ids and versions that the client knows. The exception is
//! [`Tokens::seal_hidden_cursor`].

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use interface::Cursor;
use model::id::{RegionId, SessionId, TenantId, Version};
use secrecy::{ExposeSecret, SecretBox};
use subtle::ConstantTimeEq;

/// Most sessions in one token. The one that was seen longest ago is dropped first.
pub const MAX_SESSIONS: usize = 8;
/// Longest text of a token or cursor, in bytes. Longer ones are refused without decoding.
pub const MAX_TEXT: usize = 512;

const FORMAT: u8 = 1;
const MAC_BYTES: usize = 16;
const ENTRY_BYTES: usize = 16 + 4 + 8;

const _: () = assert!((1 + MAX_SESSIONS * ENTRY_BYTES + MAC_BYTES).div_ceil(3) * 4 <= MAX_TEXT);

/// The token is not from this cluster or not for this tenant, or has a format that this version does not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a token of this cluster")]
pub struct BadToken;

/// The versions of sessions that a client has seen, newest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SeenVersions(Vec<(SessionId, Version)>);

impl SeenVersions {
    /// The version of a session that the client has seen.
    #[must_use]
    pub fn version(&self, session: SessionId) -> Option<Version> {
        let entry = self.0.iter().find(|(id, _)| *id == session);
        entry.map(|(_, version)| *version)
    }

    /// All sessions with their versions.
    #[must_use]
    pub fn all(&self) -> &[(SessionId, Version)] {
        &self.0
    }

    /// Adds the version in an answer.
    #[must_use]
    pub fn with(&self, session: SessionId, version: Version) -> Self {
        let version = self
            .version(session)
            .map_or(version, |seen| seen.max(version));
        let others = self.0.iter().filter(|(id, _)| *id != session).copied();
        let mut seen = vec![(session, version)];
        seen.extend(others.take(MAX_SESSIONS.saturating_sub(1)));
        Self(seen)
    }
}

/// Issues and verifies tokens and cursors.
pub struct Tokens {
    key: SecretBox<[u8; 32]>,
}

/// What a signed text is. It is signed, too, so a cursor is not accepted as a consistency token.
#[derive(Clone, Copy)]
enum Purpose {
    Seen = 1,
    Cursor = 2,
    CursorNonce = 3,
    CursorMask = 4,
}

impl Tokens {
    /// Takes the secret that all gateways of the cluster share.
    #[must_use]
    pub fn new(cluster: &SecretBox<[u8; 32]>) -> Self {
        let key = blake3::derive_key("psp-edge gateway 2026 tokens", cluster.expose_secret());
        Self {
            key: SecretBox::new(Box::new(key)),
        }
    }

    /// The text of a token.
    #[must_use]
    pub fn seal(&self, tenant: TenantId, seen: &SeenVersions) -> String {
        let mut bytes = Vec::with_capacity(1 + MAX_SESSIONS * ENTRY_BYTES + MAC_BYTES);
        bytes.push(FORMAT);
        for (session, version) in &seen.0 {
            bytes.extend_from_slice(session.as_bytes());
            bytes.extend_from_slice(&version.epoch.to_be_bytes());
            bytes.extend_from_slice(&version.revision.to_be_bytes());
        }
        self.sign(tenant, Purpose::Seen, bytes)
    }

    /// Verifies a token and returns its content.
    ///
    /// # Errors
    /// [`BadToken`].
    pub fn open(&self, tenant: TenantId, text: &str) -> Result<SeenVersions, BadToken> {
        let bytes = self.verify(tenant, Purpose::Seen, text)?;
        let (entries, []) = bytes.as_chunks::<ENTRY_BYTES>() else {
            return Err(BadToken);
        };
        if entries.len() > MAX_SESSIONS {
            return Err(BadToken);
        }
        let entry = |bytes: &[u8; ENTRY_BYTES]| {
            let (session, version) = bytes.split_first_chunk::<16>().ok_or(BadToken)?;
            let (epoch, revision) = version.split_first_chunk::<4>().ok_or(BadToken)?;
            let revision = revision.first_chunk::<8>().ok_or(BadToken)?;
            let version = Version::new(u32::from_be_bytes(*epoch), u64::from_be_bytes(*revision));
            Ok((SessionId::from_bytes(*session), version))
        };
        Ok(SeenVersions(
            entries.iter().map(entry).collect::<Result<_, _>>()?,
        ))
    }

    /// A cursor that continues after a session.
    #[must_use]
    pub fn seal_cursor(&self, tenant: TenantId, after: Cursor) -> String {
        let mut bytes = vec![FORMAT];
        bytes.extend_from_slice(&after.region.get().to_be_bytes());
        bytes.extend_from_slice(after.session.as_bytes());
        self.sign(tenant, Purpose::Cursor, bytes)
    }

    /// The text of a cursor whose session the client may not know. The id is encrypted, with its own MAC as the nonce.
    #[must_use]
    pub fn seal_hidden_cursor(&self, tenant: TenantId, after: Cursor) -> String {
        let id = *after.session.as_bytes();
        let nonce = self.mac(tenant, Purpose::CursorNonce, &id);
        let mut bytes = vec![FORMAT];
        bytes.extend_from_slice(&after.region.get().to_be_bytes());
        bytes.extend_from_slice(&self.mask(tenant, id, &nonce));
        bytes.extend_from_slice(&nonce);
        self.sign(tenant, Purpose::Cursor, bytes)
    }

    /// Encrypts or decrypts an id.
    fn mask(&self, tenant: TenantId, id: [u8; 16], nonce: &[u8]) -> [u8; 16] {
        let mask = self.mac(tenant, Purpose::CursorMask, nonce);
        (u128::from_be_bytes(id) ^ u128::from_be_bytes(mask)).to_be_bytes()
    }

    /// Verifies a cursor and returns the position after which the list continues.
    ///
    /// # Errors
    /// [`BadToken`].
    pub fn open_cursor(&self, tenant: TenantId, text: &str) -> Result<Cursor, BadToken> {
        let bytes = self.verify(tenant, Purpose::Cursor, text)?;
        let (region, id) = bytes.split_first_chunk::<2>().ok_or(BadToken)?;
        let region = RegionId::new(u16::from_be_bytes(*region));
        let id = match id.as_chunks::<16>() {
            ([id], []) => *id,
            ([id, nonce], []) => self.mask(tenant, *id, nonce),
            _ => return Err(BadToken),
        };
        Ok(Cursor {
            region: region.ok_or(BadToken)?,
            session: SessionId::from_bytes(id),
        })
    }

    fn sign(&self, tenant: TenantId, purpose: Purpose, mut bytes: Vec<u8>) -> String {
        let mac = self.mac(tenant, purpose, &bytes);
        bytes.extend_from_slice(&mac);
        URL_SAFE_NO_PAD.encode(bytes)
    }

    fn verify(&self, tenant: TenantId, purpose: Purpose, text: &str) -> Result<Vec<u8>, BadToken> {
        if text.len() > MAX_TEXT {
            return Err(BadToken);
        }
        let bytes = URL_SAFE_NO_PAD
            .decode(text)
            .map_err(|_not_base64| BadToken)?;
        let (content, mac) = bytes.split_last_chunk::<MAC_BYTES>().ok_or(BadToken)?;
        let right = self.mac(tenant, purpose, content).ct_eq(mac);
        match content.split_first() {
            Some((&FORMAT, rest)) if right.into() => Ok(rest.to_vec()),
            _ => Err(BadToken),
        }
    }

    fn mac(&self, tenant: TenantId, purpose: Purpose, content: &[u8]) -> [u8; MAC_BYTES] {
        let mut hasher = blake3::Hasher::new_keyed(self.key.expose_secret());
        hasher.update(&[purpose as u8]);
        hasher.update(&tenant.0.to_be_bytes());
        hasher.update(content);
        let mut mac = [0; MAC_BYTES];
        hasher.finalize_xof().fill(&mut mac);
        mac
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn tokens(byte: u8) -> Tokens {
        Tokens::new(&SecretBox::new(Box::new([byte; 32])))
    }

    fn session(byte: u8) -> SessionId {
        SessionId::from_bytes([byte; 16])
    }

    proptest! {
        #[test]
        fn a_token_is_accepted_and_a_changed_one_is_refused(
            entries in prop::collection::vec((any::<[u8; 16]>(), any::<u32>(), any::<u64>()), 0..12),
            flip: prop::sample::Index,
        ) {
            let tenant = TenantId::DEFAULT;
            let seen = entries.iter().fold(SeenVersions::default(), |seen, (id, epoch, revision)| {
                seen.with(SessionId::from_bytes(*id), Version { epoch: *epoch, revision: *revision })
            });
            prop_assert!(seen.0.len() <= MAX_SESSIONS);
            let text = tokens(1).seal(tenant, &seen);
            prop_assert!(text.len() <= MAX_TEXT);
            prop_assert_eq!(tokens(1).open(tenant, &text), Ok(seen));
            prop_assert_eq!(tokens(2).open(tenant, &text), Err(BadToken));
            prop_assert_eq!(tokens(1).open(TenantId(2), &text), Err(BadToken));
            let mut changed = text.into_bytes();
            let at = flip.index(changed.len());
            changed[at] = if changed[at] == b'A' { b'B' } else { b'A' };
            let changed = String::from_utf8(changed).expect("ascii");
            prop_assert_eq!(tokens(1).open(tenant, &changed), Err(BadToken));
        }

        #[test]
        fn any_text_is_refused(text in "\\PC{0,80}") {
            prop_assert_eq!(tokens(1).open(TenantId::DEFAULT, &text), Err(BadToken));
        }
    }

    #[test]
    fn a_cursor_is_accepted_but_not_as_a_token() {
        let after = Cursor {
            region: RegionId::new(3).expect("in range"),
            session: session(7),
        };
        let text = tokens(1).seal_cursor(TenantId::DEFAULT, after);
        assert_eq!(tokens(1).open_cursor(TenantId::DEFAULT, &text), Ok(after));
        assert_eq!(tokens(1).open(TenantId::DEFAULT, &text), Err(BadToken));
    }

    #[test]
    fn a_hidden_cursor_does_not_show_its_session() {
        let after = Cursor {
            region: RegionId::new(3).expect("in range"),
            session: session(7),
        };
        let text = tokens(1).seal_hidden_cursor(TenantId::DEFAULT, after);
        assert_eq!(tokens(1).open_cursor(TenantId::DEFAULT, &text), Ok(after));
        let bytes = URL_SAFE_NO_PAD.decode(text).expect("base64");
        assert!(bytes.windows(4).all(|part| part != [7; 4]));
    }

    #[test]
    fn the_seen_version_never_goes_back() {
        let version = |revision| Version { epoch: 1, revision };
        let seen = SeenVersions::default()
            .with(session(1), version(5))
            .with(session(1), version(3));
        assert_eq!(seen.version(session(1)), Some(version(5)));
        assert_eq!(seen.version(session(2)), None);
    }
}
