//! The scope of an API key: the sessions that exist for it.
//!
//! A tag is encoded as a plain string, as in all releases. A prefix begins with a byte that begins no string, so an older
//! program refuses a key or a request that has one.

use std::fmt;
use std::str::FromStr;

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};

use crate::name::{InvalidName, SessionName};
use crate::tagged::Added;

/// No key and no summary has a tag of this length, in bytes.
const IMPOSSIBLE_TAG_BYTES: usize = 257;

/// The beginning of names. It is written as `ci.*`, and parsed with or without the `*`.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct NamePrefix(SessionName);

impl NamePrefix {
    /// The prefix, without the `*`.
    #[must_use]
    pub fn as_str(&self) -> &str {
        self.0.as_str()
    }
}

impl FromStr for NamePrefix {
    type Err = InvalidName;

    fn from_str(text: &str) -> Result<Self, InvalidName> {
        let text = text.strip_prefix('@').unwrap_or(text);
        text.strip_suffix('*').unwrap_or(text).parse().map(Self)
    }
}

impl fmt::Display for NamePrefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}*", self.as_str())
    }
}

/// The sessions to which an API key is limited.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyScope {
    /// Those with this tag.
    Tag(String),
    /// Those whose name has this prefix. Since format 15. Boxed, so that a scope is no larger than a tag.
    Prefix(Box<NamePrefix>),
}

impl KeyScope {
    /// The scope of a read that only asks whether its session is expired. It contains no session, and no key has it.
    #[must_use]
    pub fn expiry_probe() -> Self {
        Self::Tag("-".repeat(IMPOSSIBLE_TAG_BYTES))
    }

    /// Whether this is [`Self::expiry_probe`].
    #[must_use]
    pub const fn is_expiry_probe(&self) -> bool {
        matches!(self, Self::Tag(tag) if tag.len() == IMPOSSIBLE_TAG_BYTES)
    }

    /// Whether a session with this name and these tags is in the scope.
    #[must_use]
    pub fn contains(&self, name: Option<&SessionName>, tags: &[String]) -> bool {
        match self {
            Self::Tag(tag) => tags.contains(tag),
            Self::Prefix(_) => name.is_some_and(|name| !self.excludes(name)),
        }
    }

    /// Whether the name alone shows that its session is outside the scope.
    #[must_use]
    pub fn excludes(&self, name: &SessionName) -> bool {
        matches!(self, Self::Prefix(prefix) if !name.as_str().starts_with(prefix.as_str()))
    }

    /// The tag, if the scope is one.
    #[must_use]
    pub const fn tag(&self) -> Option<&String> {
        match self {
            Self::Tag(tag) => Some(tag),
            Self::Prefix(_) => None,
        }
    }

    /// The prefix, if the scope is one.
    #[must_use]
    pub const fn prefix(&self) -> Option<&NamePrefix> {
        match self {
            Self::Tag(_) => None,
            Self::Prefix(prefix) => Some(prefix),
        }
    }
}

impl Encode for KeyScope {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        match self {
            Self::Tag(tag) => tag.encode(encoder),
            Self::Prefix(prefix) => Added(Some(prefix)).encode(encoder),
        }
    }
}

impl<C> Decode<C> for KeyScope {
    fn decode<D: Decoder<Context = C>>(decoder: &mut D) -> Result<Self, DecodeError> {
        match Added::<Option<NamePrefix>>::decode(decoder)? {
            Added(Some(prefix)) => Ok(Self::Prefix(Box::new(prefix))),
            Added(None) => String::decode(decoder).map(Self::Tag),
        }
    }
}

bincode::impl_borrow_decode!(KeyScope);

#[cfg(test)]
mod tests {
    use super::{KeyScope, NamePrefix};
    use crate::codec::{decode, encode};

    fn prefix(text: &str) -> KeyScope {
        KeyScope::Prefix(Box::new(text.parse().unwrap()))
    }

    #[test]
    fn a_tag_keeps_its_bytes_and_an_older_program_refuses_a_prefix() {
        for length in [1, 200, 255, 257] {
            let tag = "t".repeat(length);
            let (bytes, scope) = (encode(&tag), KeyScope::Tag(tag));
            assert_eq!(encode(&scope), bytes);
            assert_eq!(decode::<KeyScope>(&bytes).unwrap(), scope);
        }
        let bytes = encode(&prefix("ci.*"));
        assert_eq!(bytes.as_ref(), b"\x06\xff\x01\x03ci.");
        assert_eq!(decode::<KeyScope>(&bytes).unwrap(), prefix("ci."));
        assert!(decode::<String>(&bytes).is_err());
    }

    #[test]
    fn a_prefix_contains_the_names_that_begin_with_it_whatever_their_tags() {
        let (scope, tags) = (prefix("@ci.*"), ["ci.".to_owned(), "ci.*".to_owned()]);
        let contains = |name: &str| scope.contains(Some(&name.parse().unwrap()), &tags);
        assert!(["ci.", "ci.a", "ci.a.b"].into_iter().all(contains));
        assert!(!["ci", "cix", "CI.a", "a.ci.a"].into_iter().any(contains));
        assert!(!scope.contains(None, &tags));
        for text in ["", "*", "ci.**", "*.ci", "c*i", "ci/*"] {
            assert!(text.parse::<NamePrefix>().is_err(), "{text}");
        }
    }
}
