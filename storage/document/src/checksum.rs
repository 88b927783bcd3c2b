//! The checksum that clients verify: `sha256(JSON.stringify({cookies, origins, indexedDB}))`.
//!
//! A section that `JSON.stringify` would print as it is stored is hashed directly. Others are printed in canonical form
//! first. The hash is that of `aws-lc-rs`, which uses vector instructions where a processor has none for SHA.

use aws_lc_rs::digest::{Context, SHA256};

use super::canonical;
use super::error::DocumentError;

/// SHA-256 of the text that `JSON.stringify` prints. Shown in lower-case hexadecimal.
pub type Checksum = [u8; 32];

/// The checksum of a document without cookies, origins and databases.
pub(crate) const EMPTY: Checksum = [
    0xdc, 0xbf, 0xcd, 0xab, 0x99, 0x89, 0xed, 0xdc, 0xd6, 0x8f, 0xdf, 0xe1, 0x31, 0xc7, 0x19, 0x28,
    0x3e, 0x19, 0x60, 0xb8, 0x66, 0xb6, 0x00, 0xa3, 0xd3, 0x6d, 0x6d, 0xaf, 0xf2, 0x54, 0xf3, 0x2b,
];

/// A section of the checksum: its JSON text without whitespace between tokens, and whether `JSON.stringify` would print
/// it differently.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Part<'a> {
    pub(crate) text: &'a [u8],
    pub(crate) is_non_canonical: bool,
}

impl Part<'_> {
    /// An empty array.
    pub(crate) const EMPTY: Part<'static> = Part {
        text: b"[]",
        is_non_canonical: false,
    };
}

/// The checksum of a document.
///
/// # Errors
/// When a part is not JSON.
pub(crate) fn checksum(
    cookies: Part<'_>,
    origins: Part<'_>,
    indexed_db: Option<Part<'_>>,
) -> Result<Checksum, DocumentError> {
    let mut hash = Context::new(&SHA256);
    hash.update(b"{\"cookies\":");
    feed(&mut hash, cookies)?;
    hash.update(b",\"origins\":");
    feed(&mut hash, origins)?;
    if let Some(indexed_db) = indexed_db {
        hash.update(b",\"indexedDB\":");
        feed(&mut hash, indexed_db)?;
    }
    hash.update(b"}");
    let mut checksum = Checksum::default();
    checksum.copy_from_slice(hash.finish().as_ref());
    Ok(checksum)
}

fn feed(hash: &mut Context, part: Part<'_>) -> Result<(), DocumentError> {
    if part.is_non_canonical {
        canonical::stream(part.text, |printed| hash.update(printed))
    } else {
        hash.update(part.text);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{Part, checksum};

    #[test]
    fn an_empty_session_has_the_checksum_that_every_client_knows() {
        let empty = checksum(Part::EMPTY, Part::EMPTY, None).unwrap();
        assert_eq!(empty, super::EMPTY);
        assert_eq!(
            hex::encode(empty),
            "dcbfcdab9989eddcd68fdfe131c719283e1960b866b600a3d36d6daff254f32b"
        );
    }

    #[test]
    fn an_odd_part_is_hashed_as_javascript_prints_it() {
        let odd = Part {
            text: br#"[{"b":1.0,"1":2}]"#,
            is_non_canonical: true,
        };
        let printed = Part {
            text: br#"[{"1":2,"b":1}]"#,
            is_non_canonical: false,
        };
        assert_eq!(
            checksum(odd, Part::EMPTY, Some(odd)).unwrap(),
            checksum(printed, Part::EMPTY, Some(printed)).unwrap()
        );
    }
}
