//! The limits of a tenant, in its plan or in its own record.

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::plan::MAX_SESSION_LIMIT;
use crate::format::Format;
use crate::limits::MAX_DOCUMENT_BYTES;

/// The limits of a tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Limits {
    /// Maximum number of live sessions. The limit is exact. Null means no limit.
    #[schema(maximum = 1000)]
    pub live_sessions: Option<u32>,
    /// Maximum number of calls in a day in UTC, over all nodes. Null means no limit.
    pub calls_per_day: Option<u32>,
    /// Maximum number of calls in a second on one node, on average.
    #[schema(minimum = 1)]
    pub calls_per_second: u32,
    /// Maximum number of calls on one node at once, after a time with fewer calls.
    #[schema(minimum = 1)]
    pub burst: u32,
    /// Maximum size of the documents of all live sessions, in bytes before compression. Null means no limit. Needs
    /// format 8.
    #[schema(minimum = 1)]
    pub stored_bytes: Option<u64>,
}

/// The limit of the bytes of older versions and deleted sessions, as a multiple of the limit of live sessions' bytes.
const RETAINED_TIMES: u64 = 4;

impl Limits {
    /// No limits.
    pub const NONE: Self = Self {
        live_sessions: None,
        calls_per_day: None,
        calls_per_second: u32::MAX,
        burst: u32::MAX,
        stored_bytes: None,
    };

    /// The limit of the bytes of older versions and deleted sessions: four times the limit of live sessions' bytes. If
    /// only the number of live sessions is limited, each counts as the largest document. `None` is without limit.
    #[must_use]
    pub fn retained_bytes(&self) -> Option<u64> {
        let largest = u64::try_from(MAX_DOCUMENT_BYTES).unwrap_or(u64::MAX);
        let of_sessions = |count| u64::from(count).saturating_mul(largest);
        let live = self
            .stored_bytes
            .or_else(|| self.live_sessions.map(of_sessions));
        live.map(|bytes| bytes.saturating_mul(RETAINED_TIMES))
    }

    /// The oldest format in which these limits can be stored.
    #[must_use]
    pub const fn format(&self) -> Format {
        match self.stored_bytes {
            Some(_) => Format::RETAINED_BYTES,
            None => Format::OLDEST,
        }
    }

    /// Checks that the limits are valid.
    ///
    /// # Errors
    /// The reason why they are invalid.
    pub const fn check(&self) -> Result<(), &'static str> {
        if matches!(self.live_sessions, Some(cap) if cap > MAX_SESSION_LIMIT) {
            return Err("liveSessions must be at most 1000");
        }
        if self.calls_per_second == 0 || self.burst == 0 {
            return Err("callsPerSecond and burst must be at least 1");
        }
        if matches!(self.stored_bytes, Some(0)) {
            return Err("storedBytes must be at least 1");
        }
        Ok(())
    }
}

/// The first byte has one bit each for `live_sessions` and `stored_bytes`, which is set if the limit is set. Without
/// `stored_bytes`, the encoding is that of format 6.
impl Encode for Limits {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        let named = u8::from(self.live_sessions.is_some());
        let named = named | u8::from(self.stored_bytes.is_some()) << 1;
        named.encode(encoder)?;
        if let Some(count) = self.live_sessions {
            count.encode(encoder)?;
        }
        if let Some(bytes) = self.stored_bytes {
            bytes.encode(encoder)?;
        }
        self.calls_per_day.encode(encoder)?;
        self.calls_per_second.encode(encoder)?;
        self.burst.encode(encoder)
    }
}

impl<C> Decode<C> for Limits {
    fn decode<D: Decoder<Context = C>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let named = u8::decode(decoder)?;
        if named > 3 {
            return Err(DecodeError::Other("limits of an unknown format"));
        }
        let live_sessions = match named & 1 {
            0 => None,
            _ => Some(u32::decode(decoder)?),
        };
        let stored_bytes = match named & 2 {
            0 => None,
            _ => Some(u64::decode(decoder)?),
        };
        Ok(Self {
            live_sessions,
            stored_bytes,
            calls_per_day: Decode::decode(decoder)?,
            calls_per_second: Decode::decode(decoder)?,
            burst: Decode::decode(decoder)?,
        })
    }
}

bincode::impl_borrow_decode!(Limits);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    #[test]
    fn limits_without_stored_bytes_are_encoded_as_in_format_six() {
        for limits in [
            Limits::NONE,
            Limits {
                live_sessions: Some(300),
                calls_per_day: Some(7),
                ..Limits::NONE
            },
        ] {
            let before = (
                limits.live_sessions,
                limits.calls_per_day,
                limits.calls_per_second,
                limits.burst,
            );
            assert_eq!(codec::encode(&limits), codec::encode(&before));
            for stored_bytes in [None, Some(1 << 40)] {
                let limits = Limits {
                    stored_bytes,
                    ..limits
                };
                let back: Limits = codec::decode(&codec::encode(&limits)).expect("decodes");
                assert_eq!(back, limits);
            }
        }
        assert!(codec::decode::<Limits>(&[codec::FORMAT, 4, 0, 0, 0]).is_err());
    }

    #[test]
    fn a_plan_limits_what_is_retained_if_it_limits_what_is_live() {
        let free = Limits {
            live_sessions: Some(10),
            ..Limits::NONE
        };
        assert_eq!(free.retained_bytes(), Some(4 * 10 * 52_428_800));
        let named = Limits {
            stored_bytes: Some(1000),
            ..free
        };
        assert_eq!(named.retained_bytes(), Some(4000));
        assert_eq!(Limits::NONE.retained_bytes(), None);
    }
}
