//! The stored form of a value in a tablet: a version byte, the payload, and a checksum of key, version and payload.
//!
//! [`decode_value`] returns exactly the payload that [`encode_value`] was given under the same key. A flipped bit, a
//! truncated value, or a value under the wrong key is an error ([`InvalidValue`]). The checksum is CRC-32C: it detects
//! accidents, not forgery. A value with a version that this build does not know is rejected.

/// The version of the format that this build writes.
pub const VERSION: u8 = 1;
/// How much longer a stored value is than its payload, in bytes.
pub const OVERHEAD: usize = 1 + CHECKSUM_BYTES;

const CHECKSUM_BYTES: usize = 4;

/// Why stored bytes are rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidValue {
    /// Too short for a stored value.
    #[error("{0} bytes are too few for a value")]
    Short(usize),
    /// The checksum does not match.
    #[error("the checksum does not match")]
    Checksum,
    /// Intact, but written in a version that this build does not know.
    #[error("value format {0} is not known to this build")]
    Version(u8),
}

/// Returns the stored form of a payload under this key.
#[must_use]
pub fn encode_value(key: &[u8], payload: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    encode_value_into(&mut out, key, payload);
    out
}

/// Replaces the content of `out` by what [`encode_value`] returns.
pub(crate) fn encode_value_into(out: &mut Vec<u8>, key: &[u8], payload: &[u8]) {
    out.clear();
    out.reserve(payload.len() + OVERHEAD);
    out.push(VERSION);
    out.extend_from_slice(payload);
    let checksum = checksum(key, out);
    out.extend_from_slice(&checksum.to_le_bytes());
}

/// Returns the payload of a stored value.
///
/// # Errors
/// When the bytes are not what [`encode_value`] returned for this key.
pub fn decode_value<'a>(key: &[u8], stored: &'a [u8]) -> Result<&'a [u8], InvalidValue> {
    let (content, trailer) = stored
        .split_last_chunk::<CHECKSUM_BYTES>()
        .ok_or(InvalidValue::Short(stored.len()))?;
    let (&version, payload) = content
        .split_first()
        .ok_or(InvalidValue::Short(stored.len()))?;
    if checksum(key, content) != u32::from_le_bytes(*trailer) {
        return Err(InvalidValue::Checksum);
    }
    if version != VERSION {
        return Err(InvalidValue::Version(version));
    }
    Ok(payload)
}

fn checksum(key: &[u8], content: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(key), content)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_payload_survives_a_round_trip(key: Vec<u8>, payload: Vec<u8>) {
            let stored = encode_value(&key, &payload);
            prop_assert_eq!(stored.len(), payload.len() + OVERHEAD);
            prop_assert_eq!(decode_value(&key, &stored), Ok(payload.as_slice()));
        }

        #[test]
        fn any_flipped_bit_is_detected(payload: Vec<u8>, at: prop::sample::Index, bit in 0..8_u32) {
            let mut stored = encode_value(b"key", &payload);
            let at = at.index(stored.len());
            stored[at] ^= 1_u8 << bit;
            prop_assert_eq!(decode_value(b"key", &stored), Err(InvalidValue::Checksum));
        }

        #[test]
        fn a_value_under_another_key_is_detected(payload: Vec<u8>, one: [u8; 8], other: [u8; 8]) {
            prop_assume!(one != other);
            let stored = encode_value(&one, &payload);
            prop_assert_eq!(decode_value(&other, &stored), Err(InvalidValue::Checksum));
        }

        #[test]
        fn a_truncated_value_is_detected(payload: Vec<u8>, at: prop::sample::Index) {
            let stored = encode_value(b"key", &payload);
            prop_assert!(decode_value(b"key", &stored[..at.index(stored.len())]).is_err());
        }
    }

    #[test]
    fn the_bytes_of_a_value_are_those_of_version_one() {
        assert_eq!(
            encode_value(&[0x01], b"psp"),
            [&[0x01], b"psp".as_slice(), &GOLDEN_CHECKSUM].concat()
        );
    }

    const GOLDEN_CHECKSUM: [u8; 4] = [117, 157, 131, 12];

    #[test]
    fn an_intact_value_of_an_unknown_version_is_refused() {
        let mut content = vec![9, b'x'];
        let sum = checksum(b"key", &content);
        content.extend_from_slice(&sum.to_le_bytes());
        assert_eq!(
            decode_value(b"key", &content),
            Err(InvalidValue::Version(9))
        );
    }
}
