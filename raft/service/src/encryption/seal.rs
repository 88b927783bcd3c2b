//! The encrypted envelope in which all personal data is stored.
//!
//! | bytes | content |
//! |---|---|
//! | 1 | format, 1 |
//! | 1 | algorithm: 1 is AES-256-GCM |
//! | 1 | kind of content |
//! | 1 | compression: 0 none, 1 zstd, 2 and 3 zstd with a dictionary (`pack.rs`) |
//! | 4 | id of the key, big-endian |
//! | 4 | length before compression, big-endian |
//! | 12 | nonce, random |
//! | .. | sealed content, then a tag of 16 bytes |
//!
//! The first twelve bytes and the owner (tenant and session, or chunk) are authenticated. So an envelope that was
//! changed or moved to another place does not open. The length of a document is not hidden.

use aws_lc_rs::aead::{Aad, LessSafeKey, NONCE_LEN, Nonce};
use bytes::Bytes;
use model::id::{ChunkId, SessionId, TenantId};

use crate::encryption::pack::{Coding, Packed, unpack};
use crate::encryption::secret::{Secret, random};

const FORMAT: u8 = 1;
const AES_256_GCM: u8 = 1;
const HEADER_BYTES: usize = 12;
const TAG_BYTES: usize = 16;
/// Bytes that an envelope adds to its content.
pub(crate) const OVERHEAD_BYTES: usize = HEADER_BYTES + NONCE_LEN + TAG_BYTES;

/// Why an envelope does not open. The error never says anything about the content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SealError {
    /// The envelope was changed, cut, or belongs to another owner.
    #[error("sealed value is damaged")]
    Damaged,
    /// Written by a version that this build does not know.
    #[error("sealed value has format {0}, which this build does not know")]
    Format(u8),
    /// Sealed by a key that this node does not have.
    #[error("sealed by key {0}, which this node does not have")]
    UnknownKey(u32),
    /// Wrapped by a master key that this node's file lacks. It opens as soon as the file has the key.
    #[error("wrapped by master key {0}, which this node's file lacks")]
    NoMasterKey(u32),
}

/// What an envelope holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A document's sections.
    Body = 1,
    /// A document's summary.
    Summary = 2,
    /// The list of a large body's chunks.
    Manifest = 3,
    /// One chunk.
    Chunk = 4,
    /// A session's key, wrapped by its tenant's key.
    Key = 5,
    /// A tenant's key, wrapped by a master key.
    TenantKey = 6,
    /// A session's key on its way to another shard, wrapped by a master key.
    Transport = 7,
    /// A session's site table.
    Sites = 8,
    /// A session's answers to refresh requests.
    Answers = 9,
    /// The name of a lock's holder.
    Holder = 10,
    /// The note of a version.
    Note = 11,
    /// The API keys that have used a session.
    Activity = 12,
    /// The difference between a document's sections and those of an earlier body.
    Delta = 13,
    /// The name and the site in a session's event.
    EventDetails = 30,
    /// The URL and secret of a webhook endpoint.
    WebhookTarget = 20,
}

/// What an envelope belongs to. The owner is authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Owner {
    tenant: TenantId,
    /// The id of the session or chunk; zeros for the tenant itself.
    place: [u8; 16],
}

impl Owner {
    pub(crate) const fn session(tenant: TenantId, session: SessionId) -> Self {
        Self {
            tenant,
            place: *session.as_bytes(),
        }
    }

    /// The owner of what all sessions of a tenant share.
    pub(crate) const fn tenant(tenant: TenantId) -> Self {
        let place = [0; 16];
        Self { tenant, place }
    }

    /// A chunk is bound to its own id, and not to a session.
    pub(crate) const fn chunk(tenant: TenantId, chunk: ChunkId) -> Self {
        Self {
            tenant,
            place: chunk.0,
        }
    }

    pub(crate) fn bytes(self) -> [u8; 20] {
        let mut out = [0; 20];
        out[..4].copy_from_slice(&self.tenant.0.to_be_bytes());
        out[4..].copy_from_slice(&self.place);
        out
    }
}

/// Seals content without compressing it. Leaves no other copy of the content in memory.
pub(crate) fn seal(key: &Secret, kind: Kind, key_id: u32, owner: Owner, plain: &[u8]) -> Bytes {
    let header = header(kind, key_id, Coding::Plain, plain.len());
    seal_with(&key.cipher(), &header, owner, plain, random())
}

/// The envelopes of one write: summary, body and note.
const ENVELOPES_OF_A_WRITE: usize = 3;

/// Seals several contents of one owner. It prepares the cipher and calls the random generator once, which is most of the
/// work for small contents.
pub(crate) struct Sealer {
    cipher: LessSafeKey,
    key_id: u32,
    owner: Owner,
    nonces: [u8; ENVELOPES_OF_A_WRITE * NONCE_LEN],
    used: usize,
}

impl Sealer {
    pub(crate) fn new(key: &Secret, key_id: u32, owner: Owner) -> Self {
        Self {
            cipher: key.cipher(),
            key_id,
            owner,
            nonces: random(),
            used: 0,
        }
    }

    /// Seals content that `pack.rs` has made, under a nonce of its own.
    pub(crate) fn seal(&mut self, kind: Kind, packed: &Packed) -> Bytes {
        let drawn = self.nonces.as_chunks().0.get(self.used);
        let nonce = drawn.copied().unwrap_or_else(random);
        self.used += 1;
        let header = header(kind, self.key_id, packed.coding, packed.plain_bytes);
        seal_with(&self.cipher, &header, self.owner, &packed.bytes, nonce)
    }
}

fn header(kind: Kind, key_id: u32, coding: Coding, plain_bytes: usize) -> [u8; HEADER_BYTES] {
    let length = u32::try_from(plain_bytes).expect("sealed content is within the document limit");
    let [k0, k1, k2, k3] = key_id.to_be_bytes();
    let [l0, l1, l2, l3] = length.to_be_bytes();
    [
        FORMAT,
        AES_256_GCM,
        kind as u8,
        coding.number(),
        k0,
        k1,
        k2,
        k3,
        l0,
        l1,
        l2,
        l3,
    ]
}

fn seal_with(
    cipher: &LessSafeKey,
    header: &[u8; HEADER_BYTES],
    owner: Owner,
    content: &[u8],
    nonce: [u8; NONCE_LEN],
) -> Bytes {
    let mut out = Vec::with_capacity(content.len() + OVERHEAD_BYTES);
    out.extend_from_slice(header);
    out.extend_from_slice(&nonce);
    out.extend_from_slice(content);
    let tag = cipher
        .seal_in_place_separate_tag(
            Nonce::assume_unique_for_key(nonce),
            associated(header, owner),
            &mut out[HEADER_BYTES + NONCE_LEN..],
        )
        .expect("content is below the cipher's limit");
    out.extend_from_slice(tag.as_ref());
    Bytes::from(out)
}

/// Opens an envelope, and decompresses its content.
pub(crate) fn open(
    key: &Secret,
    kind: Kind,
    key_id: u32,
    owner: Owner,
    sealed: &[u8],
) -> Result<Vec<u8>, SealError> {
    let packed = open_packed(key, kind, key_id, owner, sealed)?;
    unpack(packed).map(Vec::from).ok_or(SealError::Damaged)
}

/// Opens an envelope, and leaves its content compressed.
pub(crate) fn open_packed(
    key: &Secret,
    kind: Kind,
    key_id: u32,
    owner: Owner,
    sealed: &[u8],
) -> Result<Packed, SealError> {
    let (header, rest) = split_header(sealed)?;
    let [
        _,
        algorithm,
        said_kind,
        coding,
        k0,
        k1,
        k2,
        k3,
        l0,
        l1,
        l2,
        l3,
    ] = *header;
    let (nonce, rest) = rest
        .split_first_chunk::<NONCE_LEN>()
        .ok_or(SealError::Damaged)?;
    let said_id = u32::from_be_bytes([k0, k1, k2, k3]);
    if algorithm != AES_256_GCM || said_kind != kind as u8 || said_id != key_id {
        return Err(SealError::Damaged);
    }
    let coding = Coding::of(coding).ok_or(SealError::Damaged)?;
    let mut content = rest.to_vec();
    let length = key
        .cipher()
        .open_in_place(
            Nonce::assume_unique_for_key(*nonce),
            associated(header, owner),
            &mut content,
        )
        .map_err(|_unspecified| SealError::Damaged)?
        .len();
    content.truncate(length);
    Ok(Packed {
        bytes: Bytes::from(content),
        coding,
        plain_bytes: usize::try_from(u32::from_be_bytes([l0, l1, l2, l3]))
            .map_err(|_too_large| SealError::Damaged)?,
    })
}

/// The id of the key that sealed an envelope, as the envelope says.
pub(crate) fn key_id(sealed: &[u8]) -> Result<u32, SealError> {
    let (header, _) = split_header(sealed)?;
    let [_, _, _, _, a, b, c, d, ..] = *header;
    Ok(u32::from_be_bytes([a, b, c, d]))
}

/// Whether an envelope says that it has content of this kind. Only opening it proves that.
pub(crate) fn has_kind(sealed: &[u8], kind: Kind) -> bool {
    split_header(sealed).is_ok_and(|(header, _)| header[2] == kind as u8)
}

fn split_header(sealed: &[u8]) -> Result<(&[u8; HEADER_BYTES], &[u8]), SealError> {
    let (header, rest) = sealed
        .split_first_chunk::<HEADER_BYTES>()
        .ok_or(SealError::Damaged)?;
    if header[0] != FORMAT {
        return Err(SealError::Format(header[0]));
    }
    Ok((header, rest))
}

/// What is authenticated and not encrypted.
fn associated(header: &[u8; HEADER_BYTES], owner: Owner) -> Aad<[u8; HEADER_BYTES + 20]> {
    let mut out = [0; HEADER_BYTES + 20];
    out[..HEADER_BYTES].copy_from_slice(header);
    out[HEADER_BYTES..].copy_from_slice(&owner.bytes());
    Aad::from(out)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encryption::pack::pack;

    const KIND: Kind = Kind::Body;
    const KEY_ID: u32 = 1;

    fn key() -> Secret {
        Secret::new([7; 32])
    }

    fn owner() -> Owner {
        Owner::session(TenantId(1), SessionId::from_bytes([9; 16]))
    }

    fn sealed(plain: &[u8]) -> Bytes {
        let packed = pack(plain.to_vec(), Coding::ZstdWithTables);
        let header = header(KIND, KEY_ID, packed.coding, packed.plain_bytes);
        seal_with(
            &key().cipher(),
            &header,
            owner(),
            &packed.bytes,
            [3; NONCE_LEN],
        )
    }

    #[test]
    fn an_envelope_has_these_bytes() {
        assert_eq!(
            hex::encode(sealed(b"cookie")),
            "010101000000000100000006030303030303030303030303\
             4691cc68334db9a4c527a1c17ca51a260be817341a94"
        );
    }

    #[test]
    fn each_envelope_of_a_sealer_has_its_own_nonce() {
        let packed = pack(b"cookie".to_vec(), Coding::ZstdWithTables);
        let mut sealer = Sealer::new(&key(), KEY_ID, owner());
        let mut nonces = std::collections::BTreeSet::new();
        for kind in [Kind::Summary, Kind::Body, Kind::Note].repeat(2) {
            let sealed = sealer.seal(kind, &packed);
            assert!(nonces.insert(sealed[HEADER_BYTES..][..NONCE_LEN].to_vec()));
            assert_eq!(
                open(&key(), kind, KEY_ID, owner(), &sealed),
                Ok(b"cookie".to_vec())
            );
        }
    }

    #[test]
    fn what_is_sealed_opens_again_small_or_compressed() {
        for plain in [Vec::new(), b"x".to_vec(), vec![b'a'; 10_000]] {
            let sealed = sealed(&plain);
            assert!(plain.len() < 1000 || sealed.len() < 200);
            assert_eq!(open(&key(), KIND, KEY_ID, owner(), &sealed), Ok(plain));
        }
    }

    #[test]
    fn a_flipped_bit_anywhere_and_a_cut_anywhere_are_refused() {
        let whole = sealed(&b"secret ".repeat(40));
        for at in 0..whole.len() {
            for bit in 0..8 {
                let mut bad = whole.to_vec();
                bad[at] ^= 1 << bit;
                assert!(
                    open(&key(), KIND, KEY_ID, owner(), &bad).is_err(),
                    "byte {at}"
                );
            }
            assert!(open(&key(), KIND, KEY_ID, owner(), &whole[..at]).is_err());
        }
    }

    #[test]
    fn another_session_tenant_kind_and_key_are_refused() {
        let whole = sealed(b"secret");
        let other_session = Owner::session(TenantId(1), SessionId::from_bytes([8; 16]));
        let other_tenant = Owner::session(TenantId(2), SessionId::from_bytes([9; 16]));
        assert!(open(&key(), KIND, KEY_ID, other_session, &whole).is_err());
        assert!(open(&key(), KIND, KEY_ID, other_tenant, &whole).is_err());
        assert!(open(&key(), Kind::Summary, 1, owner(), &whole).is_err());
        assert!(open(&key(), Kind::Body, 2, owner(), &whole).is_err());
        assert!(open(&Secret::new([8; 32]), KIND, KEY_ID, owner(), &whole).is_err());
    }
}
