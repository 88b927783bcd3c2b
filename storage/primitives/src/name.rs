//! The name by which a tenant addresses a session, as in `@github`.
//!
//! It is unique within the tenant. It is not the document's field `name`, which is any text and only for display.

use std::fmt;
use std::str::FromStr;

use bincode::{Decode, Encode};

/// Longest name, in bytes.
pub const MAX_NAME_BYTES: usize = 128;

/// A session's name: 1 to [`MAX_NAME_BYTES`] of ASCII letters, digits, `.`, `_` and `-`, and after the first also
/// `@` and `+`. Case counts.
#[derive(Clone, PartialEq, Eq, Hash, Encode, Decode)]
pub struct SessionName(String);

/// A text that is not a [`SessionName`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a session's name has 1 to {MAX_NAME_BYTES} of A-Z, a-z, 0-9, `.`, `_` and `-`, and after the first also `@` and `+`"
)]
pub struct InvalidName;

impl SessionName {
    /// The name, without an `@`.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether it has `@` or `+`, which gateways before format 15 refuse.
    #[must_use]
    pub fn has_mail_characters(&self) -> bool {
        self.0.contains(['@', '+'])
    }
}

impl FromStr for SessionName {
    type Err = InvalidName;

    fn from_str(text: &str) -> Result<Self, InvalidName> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-@+".contains(&byte);
        let is_valid = (1..=MAX_NAME_BYTES).contains(&text.len())
            && text.bytes().all(is_allowed)
            && !text.starts_with(['@', '+']);
        is_valid.then(|| Self(text.to_owned())).ok_or(InvalidName)
    }
}

impl fmt::Debug for SessionName {
    /// Shows only the length, because a name is the client's data.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SessionName({} bytes)", self.0.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_short_texts_of_the_allowed_characters_are_names() {
        for text in [
            "a",
            "GitHub.work_2-b",
            "ada+ci@example.com",
            &"x".repeat(128),
        ] {
            assert_eq!(text.parse::<SessionName>().unwrap().as_str(), text);
        }
        for text in ["", "@a", "+a", "a b", "a/b", "ä", "a\r\n", &"x".repeat(129)] {
            assert_eq!(text.parse::<SessionName>(), Err(InvalidName), "{text}");
        }
    }
}
