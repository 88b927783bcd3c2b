//! Entity tags: `"EPOCH.REVISION"`, with suffixes for format and content coding, as in `"1.7-pw-zstd"`.
//!
//! Guarantees:
//!
//! - A tag names exactly one sequence of bytes.
//! - The tag of an answer by name ends with `@` and the session's id, so it never matches a later session of that name.
//! - `If-Match` compares only the version and that id.
//! - The number of tags in a header is limited.
//! - Tags of another form are not an error. They match nothing.
//!
//! Proxies that compress an answer make its tag weak. So `If-Match` also accepts weak tags, against RFC 9110, section
//! 13.1.1: the version in them is still exact.
use std::fmt::Write as _;

use document::forms::Output;
use document::playwright::Encoding;
use http::HeaderValue;
use model::id::{SessionId, Version};

use crate::negotiate::Coding;

/// Most tags in one header. More are an error.
pub const MAX_TAGS: usize = 64;

/// The format of a document in an answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Format {
    /// The version 2 document.
    #[default]
    Psp,
    /// The version 2 document with version 1's fields.
    V1,
    /// The form of a tool.
    Tool(Output),
}

impl Format {
    const ALL: [Self; 12] = [
        Self::Psp,
        Self::V1,
        Self::Tool(Output::Playwright(None)),
        Self::Tool(Output::Playwright(Some(Encoding::Objects))),
        Self::Tool(Output::Playwright(Some(Encoding::Arrays))),
        Self::Tool(Output::WholeState(None)),
        Self::Tool(Output::WholeState(Some(Encoding::Objects))),
        Self::Tool(Output::WholeState(Some(Encoding::Arrays))),
        Self::Tool(Output::Puppeteer),
        Self::Tool(Output::Selenium),
        Self::Tool(Output::Cdp),
        Self::Tool(Output::Netscape),
    ];

    const fn suffix(self) -> &'static str {
        match self {
            Self::Psp => "",
            Self::V1 => "-v1",
            Self::Tool(Output::Playwright(None)) => "-pw",
            Self::Tool(Output::Playwright(Some(Encoding::Objects))) => "-pw65",
            Self::Tool(Output::Playwright(Some(Encoding::Arrays))) => "-pw66",
            Self::Tool(Output::WholeState(None)) => "-pww",
            Self::Tool(Output::WholeState(Some(Encoding::Objects))) => "-pww65",
            Self::Tool(Output::WholeState(Some(Encoding::Arrays))) => "-pww66",
            Self::Tool(Output::Puppeteer) => "-pptr",
            Self::Tool(Output::Selenium) => "-sel",
            Self::Tool(Output::Cdp) => "-cdp",
            Self::Tool(Output::Netscape) => "-txt",
        }
    }
}

/// The parts of an entity tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tag {
    /// The version of the content.
    pub version: Version,
    /// The format of the document.
    pub format: Format,
    /// Its content coding.
    pub coding: Coding,
    /// Whether the tag is weak, for example because a proxy compressed the answer.
    pub weak: bool,
    /// The session, if the tag is from an answer by name.
    pub session: Option<SessionId>,
}

impl Tag {
    /// The header's value.
    ///
    /// # Panics
    /// Never: a tag is visible ASCII.
    #[must_use]
    pub fn value(&self) -> HeaderValue {
        let weak = if self.weak { "W/" } else { "" };
        let (format, coding) = (self.format.suffix(), self.coding.suffix());
        let mut text = String::with_capacity(96);
        let written = match self.session {
            Some(id) => write!(text, "{weak}\"{}{format}{coding}@{id}\"", self.version),
            None => write!(text, "{weak}\"{}{format}{coding}\"", self.version),
        };
        written.expect("a string takes what is written");
        HeaderValue::from_str(&text).expect("a tag is visible ASCII")
    }
}

/// The tag of a version, without suffixes.
#[must_use]
pub fn plain(version: Version) -> HeaderValue {
    let (format, coding) = (Format::Psp, Coding::Identity);
    Tag {
        version,
        format,
        coding,
        weak: false,
        session: None,
    }
    .value()
}

/// The versions of those tags that name their session.
#[must_use]
pub fn versions_by_session(tags: &[Tag]) -> Vec<(SessionId, Version)> {
    let named = tags
        .iter()
        .filter_map(|tag| Some((tag.session?, tag.version)));
    named.collect()
}

/// The value of `If-Match` or `If-None-Match`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    /// `*`.
    Any,
    /// Any of these tags. Tags of another form are left out.
    Tags(Vec<Tag>),
}

/// A header that is not a list of entity tags, or has more than [`MAX_TAGS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a list of at most {MAX_TAGS} entity tags")]
pub struct BadCondition;

/// Reads the value of `If-Match` or `If-None-Match`.
///
/// # Errors
/// [`BadCondition`].
pub fn parse(value: &str) -> Result<Condition, BadCondition> {
    if value.trim() == "*" {
        return Ok(Condition::Any);
    }
    let mut tags = Vec::new();
    let mut count = 0_usize;
    let mut rest = value.trim();
    loop {
        // Empty list elements are ignored (RFC 9110, section 5.6.1).
        rest = rest.trim_start_matches([',', ' ', '\t']);
        if rest.is_empty() && count > 0 {
            return Ok(Condition::Tags(tags));
        }
        let (weak, quoted) = match rest.strip_prefix("W/") {
            Some(quoted) => (true, quoted),
            None => (false, rest),
        };
        let quoted = quoted.strip_prefix('"').ok_or(BadCondition)?;
        let (opaque, after) = quoted.split_once('"').ok_or(BadCondition)?;
        count = count.saturating_add(1);
        if count > MAX_TAGS {
            return Err(BadCondition);
        }
        tags.extend(ours(opaque, weak));
        rest = after.trim_start();
        if rest.is_empty() {
            return Ok(Condition::Tags(tags));
        }
        rest = rest.strip_prefix(',').ok_or(BadCondition)?.trim_start();
    }
}

/// Parses the text of a tag. `None` if no gateway issues such tags.
pub(crate) fn ours(opaque: &str, weak: bool) -> Option<Tag> {
    let (opaque, session) = match opaque.split_once('@') {
        Some((opaque, id)) => (opaque, Some(id.parse().ok()?)),
        None => (opaque, None),
    };
    let (version, suffix) = opaque.split_once('-').unwrap_or((opaque, ""));
    let version = version.parse().ok()?;
    let (format, coding) = match suffix.split_once('-') {
        Some((format, coding)) => (format, coding),
        None if matches!(suffix, "gzip" | "zstd") => ("", suffix),
        None => (suffix, ""),
    };
    let format = Format::ALL
        .into_iter()
        .find(|known| known.suffix().trim_start_matches('-') == format)?;
    let coding = match coding {
        "" => Coding::Identity,
        "gzip" => Coding::Gzip,
        "zstd" => Coding::Zstd,
        _ => return None,
    };
    Some(Tag {
        version,
        format,
        coding,
        weak,
        session,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn any_tag() -> impl Strategy<Value = Tag> {
        let format = prop::sample::select(Format::ALL.to_vec());
        let coding = prop_oneof![
            Just(Coding::Identity),
            Just(Coding::Gzip),
            Just(Coding::Zstd)
        ];
        let session = any::<Option<[u8; 16]>>().prop_map(|id| id.map(SessionId::from_bytes));
        (
            any::<u32>(),
            any::<u64>(),
            format,
            coding,
            any::<bool>(),
            session,
        )
            .prop_map(|(epoch, revision, format, coding, weak, session)| Tag {
                version: Version { epoch, revision },
                format,
                coding,
                weak,
                session,
            })
    }

    proptest! {
        #[test]
        fn a_list_of_our_tags_comes_back(tags in prop::collection::vec(any_tag(), 1..MAX_TAGS)) {
            let texts: Vec<_> = tags.iter().map(|tag| tag.value().to_str().expect("ascii").to_owned()).collect();
            prop_assert_eq!(parse(&texts.join(" , ")), Ok(Condition::Tags(tags)));
        }

        #[test]
        fn any_text_is_read_or_refused(text in "\\PC{0,80}") {
            let _parsed = parse(&text);
        }
    }

    #[test]
    fn tags_of_another_form_match_nothing_and_a_malformed_list_is_refused() {
        assert_eq!(
            parse(r#""abc", W/"1.x", "1.2-br", "1.2-pw-gzip-x", """#),
            Ok(Condition::Tags(Vec::new()))
        );
        assert_eq!(parse(" * "), Ok(Condition::Any));
        assert_eq!(parse("\"1.2\""), parse(", \"1.2\",, "));
        for wrong in ["", "1.2", "\"1.2", "\"1.2\" \"1.3\"", ",", "w/\"1.2\""] {
            assert_eq!(parse(wrong), Err(BadCondition), "{wrong}");
        }
        assert_eq!(
            parse(&vec!["\"1.1\""; MAX_TAGS + 1].join(",")),
            Err(BadCondition)
        );
    }
}
