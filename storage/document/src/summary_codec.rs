//! The stored and transmitted bytes of a [`Summary`].
//!
//! The fields follow each other in their order. The last three share one tag, so that a summary without the newer ones
//! has the bytes that it had before format 11, also inside other values.

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};

use super::summary::Summary;

const HAS_LOGIN_EXPIRY: u8 = 1;
const HAS_UNIQUE_NAME: u8 = 2;
const HAS_CREATOR_TAG: u8 = 4;

impl Encode for Summary {
    fn encode<E: Encoder>(&self, to: &mut E) -> Result<(), EncodeError> {
        self.name.encode(to)?;
        self.description.encode(to)?;
        self.tags.encode(to)?;
        self.cookie_count.encode(to)?;
        self.origin_count.encode(to)?;
        self.domains.encode(to)?;
        self.domain_count.encode(to)?;
        self.source.encode(to)?;
        self.captured.encode(to)?;
        let expiry = self.login_expires.map_or(0, |_| HAS_LOGIN_EXPIRY);
        let name = self.unique_name.as_ref().map_or(0, |_| HAS_UNIQUE_NAME);
        let creator = self.creator_tag.as_ref().map_or(0, |_| HAS_CREATOR_TAG);
        (expiry | name | creator).encode(to)?;
        if let Some(expires) = self.login_expires {
            expires.encode(to)?;
        }
        if let Some(name) = &self.unique_name {
            name.encode(to)?;
        }
        if let Some(tag) = &self.creator_tag {
            tag.encode(to)?;
        }
        Ok(())
    }
}

impl<Context> Decode<Context> for Summary {
    fn decode<D: Decoder<Context = Context>>(from: &mut D) -> Result<Self, DecodeError> {
        let mut summary = Self {
            name: Decode::decode(from)?,
            description: Decode::decode(from)?,
            tags: Decode::decode(from)?,
            cookie_count: Decode::decode(from)?,
            origin_count: Decode::decode(from)?,
            domains: Decode::decode(from)?,
            domain_count: Decode::decode(from)?,
            source: Decode::decode(from)?,
            captured: Decode::decode(from)?,
            login_expires: None,
            unique_name: None,
            creator_tag: None,
        };
        let tag = u8::decode(from)?;
        if tag > HAS_LOGIN_EXPIRY | HAS_UNIQUE_NAME | HAS_CREATOR_TAG {
            return Err(DecodeError::Other("a summary has an unknown field"));
        }
        if tag & HAS_LOGIN_EXPIRY != 0 {
            summary.login_expires = Some(Decode::decode(from)?);
        }
        if tag & HAS_UNIQUE_NAME != 0 {
            summary.unique_name = Some(Decode::decode(from)?);
        }
        if tag & HAS_CREATOR_TAG != 0 {
            summary.creator_tag = Some(Decode::decode(from)?);
        }
        Ok(summary)
    }
}

bincode::impl_borrow_decode!(Summary);

#[cfg(test)]
mod tests {
    use super::*;
    use primitives::codec;
    use primitives::time::UnixMillis;

    #[test]
    fn only_the_newer_fields_change_the_bytes_of_a_summary() {
        let rows = [
            (None, None, None, "00"),
            (Some(7), None, None, "0107"),
            (None, Some("ab"), None, "02026162"),
            (Some(7), Some("ab"), None, "0307026162"),
            (None, Some("ab"), Some("c"), "060261620163"),
        ];
        for (expires, name, creator, end) in rows {
            let summary = Summary {
                name: "n".to_owned(),
                login_expires: expires.map(UnixMillis),
                unique_name: name.map(|name| name.parse().unwrap()),
                creator_tag: creator.map(str::to_owned),
                ..Summary::default()
            };
            let bytes = codec::encode(&summary);
            assert_eq!(hex::encode(&bytes), format!("06016e0000000000000000{end}"));
            assert_eq!(codec::decode::<Summary>(&bytes).unwrap(), summary);
        }
    }
}
