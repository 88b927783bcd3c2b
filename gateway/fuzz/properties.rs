//! Properties that hold for any input, for each parser of the gateway that gets data from clients.
//!
//! The fuzz targets check them with generated input, the tests with the corpus.

use gateway::etag::{self, Condition};
use gateway::query::Query;
use gateway::token::Tokens;
use gateway::{negotiate, path, watch};
use model::id::TenantId;
use secrecy::{ExposeSecret, SecretBox};

fn text(data: &[u8]) -> Option<&str> {
    std::str::from_utf8(data).ok()
}

/// A parsed tag can be written and parsed again.
pub(crate) fn etag(data: &[u8]) {
    let Some(text) = text(data) else { return };
    if let Ok(Condition::Tags(tags)) = etag::parse(text) {
        assert!(tags.len() <= etag::MAX_TAGS);
        for tag in tags {
            let value = tag.value();
            let again = etag::parse(value.to_str().expect("a tag is ASCII"));
            assert_eq!(again, Ok(Condition::Tags(vec![tag])));
        }
    }
}

/// An accepted token is exactly one that the gateway would create.
pub(crate) fn token(data: &[u8]) {
    let Some(text) = text(data) else { return };
    let tokens = Tokens::new(&SecretBox::new(Box::new([7; 32])));
    if let Ok(seen) = tokens.open(TenantId::DEFAULT, text) {
        assert_eq!(tokens.seal(TenantId::DEFAULT, &seen), text);
    }
    if let Ok(after) = tokens.open_cursor(TenantId::DEFAULT, text) {
        assert_eq!(tokens.seal_cursor(TenantId::DEFAULT, after), text);
    }
}

/// Any header gives a coding, and only one that the header names.
pub(crate) fn coding(data: &[u8]) {
    let Some(text) = text(data) else { return };
    let coding = negotiate::choose(Some(text));
    if let Some(name) = coding.name() {
        let lower = text.to_ascii_lowercase();
        assert!(lower.contains(name) || lower.contains('*'), "{text}");
    }
}

/// A normalized path is in lower case and begins with a slash. Its debug text does not contain the key.
pub(crate) fn path(data: &[u8]) {
    let Some(text) = text(data) else { return };
    let target = path::split(text);
    assert!(target.path.starts_with('/'));
    let is_name = |part: &str| part.starts_with('@') || part.starts_with("%40");
    let mut parts = target.path.split('/').filter(|part| !is_name(part));
    assert!(parts.all(|part| part == part.to_ascii_lowercase()));
    let shown = format!("{target:?}");
    if let Some(key) = &target.key {
        let key = key.expose_secret();
        let upper = key.bytes().any(|byte| byte.is_ascii_uppercase());
        // Only a key that cannot also be part of the path itself.
        assert!(
            !upper || key.len() < 8 || !target.path.contains(key) || text.matches(key).count() > 1
        );
        assert!(shown.contains("***"));
    }
}

/// Each name in the query is found.
pub(crate) fn query(data: &[u8]) {
    let Some(text) = text(data) else { return };
    if let Ok(query) = Query::parse(text) {
        for name in [
            "tag",
            "name",
            "limit",
            "offset",
            "cursor",
            "format",
            "consistency",
            "from",
        ] {
            if text.split('&').any(|part| part == name) {
                assert!(query.get(name).is_some());
            }
        }
    }
}

/// Any message is parsed or refused, and a parsed event id can be written and parsed again.
pub(crate) fn message(data: &[u8]) {
    let Some(text) = text(data) else { return };
    let _asked = watch::parse(text);
    if let Ok(id) = watch::EventId::parse(text) {
        assert_eq!(watch::EventId::parse(&id.to_string()), Ok(id));
    }
}
