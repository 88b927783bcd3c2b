//! The id or `@NAME` of a session, checked so that it cannot leave its place in a path.

use std::fmt;

use environment::exit::{Exit, Problem};
use model::id::SessionId;
use model::name::SessionName;

/// The path of all sessions.
pub(super) const SESSIONS: &str = "/api/v2/sessions";

/// An id, or a name with its `@`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Address(String);

impl Address {
    /// An id or `@NAME`. An id may contain only letters, digits and hyphens.
    pub(super) fn parse(text: &str) -> Result<Self, Problem> {
        if text.starts_with('@') {
            return Self::name(text);
        }
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
        if text.is_empty() || !text.bytes().all(plain) {
            let text = format!("`{}` is not a session id", text.escape_default());
            return Err(Problem::new(Exit::Usage, text).hint("a name begins with @, as in @github"));
        }
        Ok(Self(text.to_owned()))
    }

    /// A name, with or without its `@`.
    pub(super) fn name(text: &str) -> Result<Self, Problem> {
        let name = text.strip_prefix('@').unwrap_or(text);
        if let Err(rule) = name.parse::<SessionName>() {
            let text = format!(
                "session name `{}` is invalid: {rule}",
                text.escape_default()
            );
            return Err(Problem::new(Exit::Usage, text));
        }
        Ok(Self(format!("@{name}")))
    }

    /// A whole id, or else a name with or without its `@`.
    pub(super) fn id_or_name(text: &str) -> Result<Self, Problem> {
        if text.parse::<SessionId>().is_ok() {
            Self::parse(text)
        } else {
            Self::name(text)
        }
    }

    pub(super) fn is_name(&self) -> bool {
        self.0.starts_with('@')
    }

    /// The id, or the name without its `@`.
    pub(super) fn bare(&self) -> &str {
        self.0.trim_start_matches('@')
    }

    pub(super) fn path(&self) -> String {
        format!("{SESSIONS}/{self}")
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_or_a_name_cannot_leave_its_path() {
        let long = format!("@{}", "a".repeat(129));
        for wrong in ["../../admin", "", "@", "@@a", "@a/b", "@a?b", "@é", &long] {
            assert!(Address::parse(wrong).is_err(), "{wrong}");
        }
        assert!(Address::parse("0000-aZ9").is_ok());
        assert_eq!(Address::name("..").unwrap().path(), "/api/v2/sessions/@..");
        assert_eq!(
            Address::name("Git_1").unwrap(),
            Address::parse("@Git_1").unwrap()
        );
    }
}
