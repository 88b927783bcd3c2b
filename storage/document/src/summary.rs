//! The part of a document that lists show. It is small enough to be stored separately, and has no cookie's value.

use std::fmt;

use primitives::id::{SessionId, Version};
use primitives::name::SessionName;
use primitives::time::UnixMillis;

use super::serve::DEFAULT_SOURCE;
use super::sharing::{Health, Unusable};
use super::text::push_json;
use primitives::date::format_date;
use primitives::scope::KeyScope;

/// Maximum length of a name or a description in a list, in bytes.
const MAX_TEXT_BYTES: usize = 1024;
/// Maximum number of tags of a session that lists show and find, and maximum length of each in bytes.
const MAX_TAGS: usize = 64;
const MAX_TAG_BYTES: usize = 256;
/// Maximum number of domains of a session in a list, and maximum length of each in bytes.
const MAX_DOMAINS: usize = 64;
const MAX_DOMAIN_BYTES: usize = 256;
/// Maximum length of `source` in a list, in bytes. For a longer one, the list shows the default.
const MAX_SOURCE_BYTES: usize = 4096;
/// Maximum length of `timestamps.captured` in a summary, in bytes.
const MAX_DATE_BYTES: usize = 64;

/// The part of a document that lists show. Long texts are truncated, so no summary has more than 64 KiB.
///
/// [`Default`] is the summary of the document that an empty body makes.
#[derive(Clone, PartialEq, Eq)]
pub struct Summary {
    /// The session's name, truncated to 1,024 bytes.
    pub name: String,
    /// Its description, truncated to 1,024 bytes.
    pub description: Option<String>,
    /// Its tags: the first 64, without those above 256 bytes.
    pub tags: Vec<String>,
    /// The number of its cookies.
    pub cookie_count: u64,
    /// The number of its origins.
    pub origin_count: u64,
    /// The first 64 domains of its cookies, without leading dots and duplicates.
    pub domains: Vec<String>,
    /// The number of all domains.
    pub domain_count: u64,
    /// `source` as JSON text; `None` for the default.
    pub source: Option<String>,
    /// `timestamps.captured`, if the client gave it.
    pub captured: Option<String>,
    /// The first expiry of its login cookies, which are those with `httpOnly`. `None` if none expires.
    pub login_expires: Option<UnixMillis>,
    /// The name by which the tenant addresses the session. It is no field of the document, so no body changes it.
    pub unique_name: Option<SessionName>,
    /// The tag to which the API key that created or named the session was limited. No body changes it. Since format 15.
    pub creator_tag: Option<String>,
}

impl Default for Summary {
    fn default() -> Self {
        Self {
            name: DEFAULT_NAME.to_owned(),
            description: None,
            tags: Vec::new(),
            cookie_count: 0,
            origin_count: 0,
            domains: Vec::new(),
            domain_count: 0,
            source: None,
            captured: None,
            login_expires: None,
            unique_name: None,
            creator_tag: None,
        }
    }
}

/// The default name of a session.
pub(crate) const DEFAULT_NAME: &str = "Untitled Session";

impl fmt::Debug for Summary {
    /// Shows only counts, because the texts are the client's data.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Summary")
            .field("cookies", &self.cookie_count)
            .field("origins", &self.origin_count)
            .finish_non_exhaustive()
    }
}

/// The data of a session in a list.
#[derive(Clone, Copy, Debug)]
pub struct ListEntry<'a> {
    /// The session.
    pub id: SessionId,
    /// Its version.
    pub version: Version,
    /// When it was created.
    pub created: UnixMillis,
    /// When it was changed last.
    pub updated: UnixMillis,
    /// When it expires, if ever.
    pub expires: Option<UnixMillis>,
    /// Its last stored use. `None` before format 15.
    pub last_used: Option<UnixMillis>,
    /// Whether it has expired.
    pub expired: bool,
    /// What is wrong with it as a whole, if it has a name.
    pub unusable: Option<Unusable>,
    /// Bytes of the document's sections.
    pub size: u64,
    /// The document's summary.
    pub summary: &'a Summary,
    /// The health of its sites. The entry has no member `health` if this is empty.
    pub health: &'a [(String, Health)],
}

/// Appends the JSON object of a session in a list.
pub fn write_list_entry(out: &mut Vec<u8>, line: &ListEntry<'_>) {
    let Summary {
        name,
        description,
        tags,
        domains,
        source,
        captured,
        ..
    } = line.summary;
    out.extend_from_slice(b"{\"id\":");
    push_json(out, &line.id.to_string());
    out.extend_from_slice(b",\"name\":");
    push_json(out, name);
    if let Some(name) = &line.summary.unique_name {
        out.extend_from_slice(b",\"pspName\":");
        push_json(out, name.as_str());
    }
    if let Some(description) = description {
        out.extend_from_slice(b",\"description\":");
        push_json(out, description);
    }
    out.extend_from_slice(b",\"tags\":");
    push_list(out, tags);
    push_number(out, "cookieCount", line.summary.cookie_count);
    push_number(out, "originCount", line.summary.origin_count);
    out.extend_from_slice(b",\"domains\":");
    push_list(out, domains);
    push_number(out, "domainCount", line.summary.domain_count);
    out.extend_from_slice(b",\"source\":");
    out.extend_from_slice(
        source
            .as_ref()
            .map_or(DEFAULT_SOURCE, |source| source.as_str())
            .as_bytes(),
    );
    let (created, updated) = (format_date(line.created), format_date(line.updated));
    let captured = captured.as_ref().unwrap_or(&created);
    let times = [
        ("{\"created\":", &created),
        (",\"updated\":", &updated),
        (",\"captured\":", captured),
    ];
    out.extend_from_slice(b",\"timestamps\":");
    for (before, time) in times {
        out.extend_from_slice(before.as_bytes());
        push_json(out, time);
    }
    if let Some(expires) = line.expires {
        out.extend_from_slice(b",\"expires\":");
        push_json(out, &format_date(expires));
    }
    out.extend_from_slice(b"},\"created\":");
    push_json(out, &created);
    if let Some(unusable) = line.unusable {
        out.extend_from_slice(b",\"unusable\":");
        push_json(out, unusable.as_str());
    }
    if let Some(last_used) = line.last_used {
        out.extend_from_slice(b",\"lastUsed\":");
        push_json(out, &format_date(last_used));
    }
    out.extend_from_slice(b",\"updated\":");
    push_json(out, &updated);
    out.extend_from_slice(if line.expired {
        b",\"expired\":true"
    } else {
        b",\"expired\":false"
    });
    out.extend_from_slice(b",\"version\":");
    push_json(out, &line.version.to_string());
    push_number(out, "size", line.size);
    push_health(out, line.health);
    out.push(b'}');
}

/// Appends `,"health":{"site":"ok"}`, or nothing without a site.
fn push_health(out: &mut Vec<u8>, sites: &[(String, Health)]) {
    if sites.is_empty() {
        return;
    }
    out.extend_from_slice(b",\"health\":");
    for (place, (site, health)) in sites.iter().enumerate() {
        out.push(if place == 0 { b'{' } else { b',' });
        push_json(out, site);
        out.push(b':');
        push_json(out, health.as_str());
    }
    out.push(b'}');
}

/// Appends a list of strings.
fn push_list(out: &mut Vec<u8>, texts: &[String]) {
    out.push(b'[');
    for (place, text) in texts.iter().enumerate() {
        if place > 0 {
            out.push(b',');
        }
        push_json(out, text);
    }
    out.push(b']');
}

/// Appends `,"name":number`.
pub(crate) fn push_number(out: &mut Vec<u8>, name: &str, number: u64) {
    out.extend_from_slice(format!(",\"{name}\":{number}").as_bytes());
}

/// A name, or its beginning, as a search compares it. No letter depends on the ones after it.
#[must_use]
pub fn fold_case(text: &str) -> String {
    text.chars().flat_map(char::to_lowercase).collect()
}

impl Summary {
    /// Whether a search for this text finds the session: its unique name begins with it, or it is the whole label.
    #[must_use]
    pub fn is_found_by(&self, text: &str) -> bool {
        let begins = |name: &SessionName| fold_case(name.as_str()).starts_with(&fold_case(text));
        self.name == text || self.unique_name.as_ref().is_some_and(begins)
    }

    /// Whether the session exists for an API key with this scope.
    #[must_use]
    pub fn is_in(&self, scope: Option<&KeyScope>) -> bool {
        scope.is_none_or(|scope| scope.contains(self.unique_name.as_ref(), &self.tags))
    }

    pub(crate) fn set_name(&mut self, name: &str) {
        self.name = cut(name, MAX_TEXT_BYTES);
    }

    pub(crate) fn set_description(&mut self, description: Option<&str>) {
        self.description = description.map(|text| cut(text, MAX_TEXT_BYTES));
    }

    pub(crate) fn set_tags<'a>(&mut self, tags: impl Iterator<Item = impl AsRef<str> + 'a>) {
        self.tags = tags
            .filter(|tag| tag.as_ref().len() <= MAX_TAG_BYTES)
            .take(MAX_TAGS)
            .map(|tag| tag.as_ref().to_owned())
            .collect();
    }

    pub(crate) fn set_domains<'a>(&mut self, domains: impl Iterator<Item = &'a str>, count: u64) {
        self.domains = domains
            .filter(|domain| domain.len() <= MAX_DOMAIN_BYTES)
            .take(MAX_DOMAINS)
            .map(str::to_owned)
            .collect();
        self.domain_count = count;
    }

    pub(crate) fn set_source(&mut self, source: Option<&[u8]>) {
        self.source = source
            .filter(|source| source.len() <= MAX_SOURCE_BYTES)
            .and_then(|source| String::from_utf8(source.to_vec()).ok());
    }

    pub(crate) fn set_captured(&mut self, captured: Option<&str>) {
        self.captured = captured
            .filter(|text| text.len() <= MAX_DATE_BYTES)
            .map(str::to_owned);
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        // `encode_to_vec` would encode twice, first to find the length.
        let mut out = Vec::with_capacity(256);
        bincode::encode_into_std_write(self, &mut out, bincode::config::standard())
            .expect("a summary holds only texts and numbers, and memory takes them");
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let config = bincode::config::standard().with_limit::<{ 128 * 1024 }>();
        let (summary, used) = bincode::decode_from_slice(bytes, config).ok()?;
        (used == bytes.len()).then_some(summary)
    }
}

fn cut(text: &str, bytes: usize) -> String {
    text.get(..text.floor_char_boundary(bytes))
        .unwrap_or_default()
        .to_owned()
}
