//! Stores a large document as its difference to the session's last whole body, its base.
//!
//! | bytes | content |
//! |---|---|
//! | 8 | the end of the sealed base, so that no other base is taken for it |
//! | 4 | length of the end that document and base share, little-endian |
//! | .. | the rest of the document: a zstd frame with the rest of the base as its prefix |
//!
//! Cookies come before storage in a document, and change most. So zstd usually sees a small part of it.

use std::ops::RangeInclusive;

use bytes::Bytes;
use zstd::zstd_safe::{CCtx, CParameter, DCtx};

use crate::encryption::pack::{Coding, Packed};

/// The lengths of documents that may become deltas. Smaller ones gain little, and larger ones are usually in chunks.
pub(crate) const DOCUMENT_BYTES: RangeInclusive<usize> = 16 << 10..=2 << 20;
/// In a longer prefix, zstd's fastest level finds only the matches near its end, unless it searches long distances.
const SHORT_PREFIX_BYTES: usize = 64 << 10;
/// The window covers the largest prefix and document.
const WINDOW_LOG: u32 = 22;
/// Ends are compared in blocks of so many bytes.
const BLOCK_BYTES: usize = 256;

/// An opened base.
#[derive(Clone)]
pub(crate) struct Base {
    plain: Bytes,
    id: [u8; 8],
    sealed_bytes: usize,
}

impl std::fmt::Debug for Base {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Base({} bytes)", self.plain.len())
    }
}

impl Base {
    pub(super) fn new(plain: Bytes, sealed: &[u8]) -> Self {
        Self {
            plain,
            id: sealed.last_chunk().copied().unwrap_or_default(),
            sealed_bytes: sealed.len(),
        }
    }

    /// The delta of a document. `None` if it would exceed a quarter of the base, or the base is mostly of no use any more.
    pub(super) fn pack(&self, document: &[u8]) -> Option<Packed> {
        if !DOCUMENT_BYTES.contains(&document.len()) || document.len() < self.plain.len() / 2 {
            return None;
        }
        let blocks = document
            .rchunks_exact(BLOCK_BYTES)
            .zip(self.plain.rchunks_exact(BLOCK_BYTES));
        let shared = blocks.take_while(|(new, old)| new == old).count() * BLOCK_BYTES;
        let prefix = &self.plain[..self.plain.len() - shared];
        let mut context = CCtx::try_create()?;
        for parameter in [
            CParameter::CompressionLevel(1),
            CParameter::WindowLog(WINDOW_LOG),
            CParameter::EnableLongDistanceMatching(prefix.len() > SHORT_PREFIX_BYTES),
        ] {
            context.set_parameter(parameter).ok()?;
        }
        context.ref_prefix(prefix).ok()?;
        let mut frame = Vec::with_capacity(self.sealed_bytes / 4);
        context
            .compress2(&mut frame, &document[..document.len() - shared])
            .ok()?;
        Some(Packed {
            bytes: [
                &self.id[..],
                &u32::try_from(shared).ok()?.to_le_bytes(),
                &frame,
            ]
            .concat()
            .into(),
            coding: Coding::Zstd,
            plain_bytes: document.len(),
        })
    }

    /// Reverses [`Self::pack`]. `None` if the delta is damaged, or has another base.
    pub(super) fn unpack(&self, delta: &Packed) -> Option<Bytes> {
        let (shared, frame) = delta.bytes.strip_prefix(&self.id)?.split_first_chunk()?;
        let (prefix, end) = self.plain.split_at(
            self.plain
                .len()
                .checked_sub(u32::from_le_bytes(*shared) as usize)?,
        );
        let mut document = Vec::with_capacity(delta.plain_bytes.min(*DOCUMENT_BYTES.end()));
        let mut context = DCtx::try_create()?;
        context.ref_prefix(prefix).ok()?;
        context.decompress(&mut document, frame).ok()?;
        document.extend_from_slice(end);
        (document.len() == delta.plain_bytes).then(|| document.into())
    }
}

#[test]
fn small_changes_anywhere_give_a_small_delta_that_only_its_base_opens() {
    for bytes in [17 << 10, 64 << 10, 200 << 10, 1 << 20] {
        let mut old = vec![0; bytes];
        blake3::Hasher::new().finalize_xof().fill(&mut old);
        let base = Base::new(old.clone().into(), &old);
        for places in [
            vec![],
            vec![0],
            vec![bytes - 1],
            vec![90, bytes / 2, bytes - 300],
        ] {
            let mut new = old.clone();
            for place in places {
                new.splice(place..=place, *b"a longer value");
            }
            let delta = base.pack(&new).unwrap();
            assert!(delta.bytes.len() < 400, "{bytes}: {}", delta.bytes.len());
            assert!(base.unpack(&delta).unwrap() == new);
            assert!(
                Base::new(old.clone().into(), b"another body")
                    .unpack(&delta)
                    .is_none()
            );
        }
        old[..bytes / 3].reverse();
        assert!(base.pack(&old).is_none());
    }
}
