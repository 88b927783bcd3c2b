//! Encodes and decodes all stored and transmitted values of the model: a version byte, then bincode.
//!
//! A value with another version byte is refused with [`CodecError::Version`]. A value with the right version that does
//! not decode is damaged; it is never interpreted as an older version. Input is limited to [`MAX_VALUE_BYTES`].
//! Checksums belong to the layer that stores or sends the bytes.

use std::cell::RefCell;

use bincode::de::read::Reader as _;
use bincode::{Decode, Encode};
use bytes::Bytes;

use crate::limits::MAX_VALUE_BYTES;

/// The version of the encoding that this build writes and reads.
pub const FORMAT: u8 = 6;
/// Initial capacity for values of unknown size, in bytes.
const INITIAL_CAPACITY: usize = 256;

const fn config() -> impl bincode::config::Config {
    bincode::config::standard().with_limit::<MAX_VALUE_BYTES>()
}

/// Why bytes do not decode.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    /// Written by a version that this build does not know.
    #[error("format version {0} is not known to this build")]
    Version(u8),
    /// The version is known, but the content does not decode: the value is damaged or has another type.
    #[error("value does not decode")]
    Damaged(#[source] bincode::error::DecodeError),
    /// The value has bytes after its end.
    #[error("value has {0} bytes after its end")]
    Trailing(usize),
    /// No bytes at all.
    #[error("value is empty")]
    Empty,
}

/// Encodes a value in the current format.
///
/// # Panics
/// When the value is larger than [`MAX_VALUE_BYTES`]. Callers must limit what they build.
#[must_use]
pub fn encode<T: Encode>(value: &T) -> Bytes {
    encode_with_capacity(value, INITIAL_CAPACITY)
}

/// Like [`encode`], with an estimate of the encoded size in bytes, so that the buffer need not grow.
///
/// # Panics
/// As [`encode`].
#[must_use]
pub fn encode_with_capacity<T: Encode>(value: &T, bytes: usize) -> Bytes {
    let mut out = Vec::with_capacity(bytes);
    out.push(FORMAT);
    bincode::encode_into_std_write(value, &mut out, config())
        .expect("values of the model are built within MAX_VALUE_BYTES");
    Bytes::from(out)
}

/// Decodes a value that [`encode`] has written.
///
/// # Errors
/// See [`CodecError`]; all of them mean that the bytes must not be used.
pub fn decode<T: Decode<()>>(bytes: &[u8]) -> Result<T, CodecError> {
    let (&version, body) = bytes.split_first().ok_or(CodecError::Empty)?;
    if version != FORMAT {
        return Err(CodecError::Version(version));
    }
    let (value, read) = bincode::decode_from_slice(body, config()).map_err(CodecError::Damaged)?;
    match body.len().saturating_sub(read) {
        0 => Ok(value),
        trailing => Err(CodecError::Trailing(trailing)),
    }
}

thread_local! {
    /// The input of the running [`decode_shared`]. Derived decoders cannot ask for it as their context.
    static SHARED_INPUT: RefCell<Option<Bytes>> = const { RefCell::new(None) };
}

/// Like [`decode`], but each [`Blob`] is a slice of `bytes` and keeps all of them in memory. For short-lived values.
///
/// # Errors
/// As [`decode`].
pub fn decode_shared<T: Decode<()>>(bytes: &Bytes) -> Result<T, CodecError> {
    let outer = SHARED_INPUT.replace(Some(bytes.clone()));
    let value = decode(bytes);
    SHARED_INPUT.set(outer);
    value
}

/// A slice of the shared input if `part` lies in it, or else a copy.
fn share_or_copy(part: &[u8]) -> Bytes {
    SHARED_INPUT.with_borrow(|input| match input {
        Some(input) if lies_in(part, input) => input.slice_ref(part),
        Some(_) | None => Bytes::copy_from_slice(part),
    })
}

fn lies_in(part: &[u8], whole: &[u8]) -> bool {
    let (part, whole) = (part.as_ptr_range(), whole.as_ptr_range());
    whole.start <= part.start && part.end <= whole.end
}

/// Bytes that are cheap to clone, for bodies in commands and replies.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Blob(pub Bytes);

impl std::fmt::Debug for Blob {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Blob({} bytes)", self.0.len())
    }
}

impl Encode for Blob {
    fn encode<E: bincode::enc::Encoder>(
        &self,
        encoder: &mut E,
    ) -> Result<(), bincode::error::EncodeError> {
        self.0.as_ref().encode(encoder)
    }
}

impl<C> Decode<C> for Blob {
    fn decode<D: bincode::de::Decoder<Context = C>>(
        decoder: &mut D,
    ) -> Result<Self, bincode::error::DecodeError> {
        let length = usize::decode(decoder)?;
        decoder.claim_container_read::<u8>(length)?;
        let reader = decoder.reader();
        if let Some(bytes) = reader.peek_read(length).map(share_or_copy) {
            reader.consume(length);
            return Ok(Self(bytes));
        }
        // The input is a stream, or ends too early.
        let mut bytes = vec![0_u8; length];
        reader.read(&mut bytes)?;
        Ok(Self(Bytes::from(bytes)))
    }
}

impl<'de, C> bincode::BorrowDecode<'de, C> for Blob {
    fn borrow_decode<D: bincode::de::BorrowDecoder<'de, Context = C>>(
        decoder: &mut D,
    ) -> Result<Self, bincode::error::DecodeError> {
        Self::decode(decoder)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blob_is_a_slice_of_its_input_only_on_request() {
        let blobs = (Blob(Bytes::from_static(b"abc")), Blob::default());
        let bytes = encode(&blobs);
        let shared: (Blob, Blob) = decode_shared(&bytes).expect("decodes");
        let copied: (Blob, Blob) = decode(&bytes).expect("decodes");
        assert_eq!((&shared, &copied), (&blobs, &blobs));
        assert!(lies_in(&shared.0.0, &bytes));
        assert!(!lies_in(&copied.0.0, &bytes));
        assert!(decode_shared::<Blob>(&bytes.slice(..3)).is_err());
    }

    #[test]
    fn wrong_versions_trailing_bytes_and_empty_values_are_refused() {
        let bytes = encode(&(7_u32, Blob(Bytes::from_static(b"abc"))));
        assert_eq!(bytes.as_ref(), [6, 7, 3, b'a', b'b', b'c']);
        let back: (u32, Blob) = decode(&bytes).expect("decodes");
        assert_eq!(back.1.0.as_ref(), b"abc");
        let mut longer = bytes.to_vec();
        longer.push(0);
        assert!(matches!(
            decode::<(u32, Blob)>(&longer),
            Err(CodecError::Trailing(1))
        ));
        longer.insert(0, 9);
        assert!(matches!(
            decode::<(u32, Blob)>(&longer),
            Err(CodecError::Version(9))
        ));
        assert!(matches!(decode::<u32>(&[]), Err(CodecError::Empty)));
        assert!(matches!(
            decode::<(u32, Blob)>(&bytes.slice(..3)),
            Err(CodecError::Damaged(_))
        ));
    }
}
