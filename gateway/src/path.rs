//! Normalizes the path of a request for the route table: without the key of `/k/KEY/...`, in lower case, without a
//! trailing slash.
//!
//! The key and a session's `@NAME` keep their case. The normalized path does not contain the key,
//! so it cannot get into a log.

use std::fmt;
use std::ops::Range;

use secrecy::SecretString;

use crate::address::name_part;
use crate::query::{PlusSign, decode};

/// A normalized path, and the key that it contained.
pub struct Target {
    /// The path for the route table.
    pub path: String,
    /// The key in the path, if there was one. Empty if it is not UTF-8 after decoding.
    pub key: Option<SecretString>,
}

impl fmt::Debug for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = self.key.as_ref().map(|_| "***");
        f.debug_struct("Target")
            .field("path", &self.path)
            .field("key", &key)
            .finish()
    }
}

/// Splits a path.
#[must_use]
pub fn split(raw: &str) -> Target {
    let prefix = raw.strip_prefix("/k/").or_else(|| raw.strip_prefix("/K/"));
    let (key, rest) = match prefix {
        None => (None, raw),
        Some(after) => {
            let end = after.find('/').unwrap_or(after.len());
            let (key, rest) = after.split_at(end);
            let key = decode(key, PlusSign::IsPlus).unwrap_or_default();
            (Some(SecretString::from(key.into_owned())), rest)
        }
    };
    let trimmed = rest.strip_suffix('/').unwrap_or(rest);
    let mut path = trimmed.to_ascii_lowercase();
    if let Some(name) = session_name_in(&path) {
        path.replace_range(name.clone(), &trimmed[name]);
    }
    if !path.starts_with('/') {
        path.insert(0, '/');
    }
    Target { path, key }
}

/// The place of `@NAME` in `/api/vN/sessions/@NAME/...`, which is in lower case.
fn session_name_in(lower: &str) -> Option<Range<usize>> {
    let after = lower.strip_prefix("/api/v2/sessions/");
    let after = after.or_else(|| lower.strip_prefix("/api/v1/sessions/"))?;
    name_part(after)?;
    let start = lower.len() - after.len();
    Some(start..start + after.find('/').unwrap_or(after.len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use secrecy::ExposeSecret;

    fn parts(raw: &str) -> (String, Option<String>) {
        let target = split(raw);
        (
            target.path,
            target.key.map(|key| key.expose_secret().to_owned()),
        )
    }

    #[test]
    fn a_path_is_split_from_its_key_and_normalized() {
        let rows = [
            ("/", "/", None),
            ("", "/", None),
            ("/API/v2/Sessions/", "/api/v2/sessions", None),
            ("/k/Key-1/API/v2/", "/api/v2", Some("Key-1")),
            ("/K/a%2Fb+c/health", "/health", Some("a/b+c")),
            ("/k/Key", "/", Some("Key")),
            ("/k/Key/", "/", Some("Key")),
            ("/k//api", "/api", Some("")),
            ("/k/%ff/api", "/api", Some("")),
            ("/k", "/k", None),
            ("*", "/*", None),
            (
                "/API/v2/sessions/@Hub/STATS",
                "/api/v2/sessions/@Hub/stats",
                None,
            ),
            (
                "/k/K/api/v1/Sessions/%40Hub/",
                "/api/v1/sessions/%40Hub",
                Some("K"),
            ),
            ("/api/v2/keys/@Hub", "/api/v2/keys/@hub", None),
        ];
        for (raw, path, key) in rows {
            assert_eq!(
                parts(raw),
                (path.to_owned(), key.map(str::to_owned)),
                "{raw}"
            );
        }
    }

    proptest! {
        #[test]
        fn no_path_or_debug_text_contains_the_key(key in "[A-Z0-9]{12}", rest in "(/[a-z0-9]{0,8}){0,4}") {
            let target = split(&format!("/k/{key}{rest}"));
            let shown = format!("{target:?}");
            prop_assert!(!target.path.to_uppercase().contains(&key) || rest.to_uppercase().contains(&key));
            prop_assert!(!shown.contains(&key));
        }
    }
}
