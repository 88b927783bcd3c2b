//! A cookie, read from the JSON of any tool.
//!
//! Letter case, `_`, `-` and spaces in the names of fields make no difference. Flags and expiries may be texts. A value
//! that cannot be understood is an error with its place.

use std::borrow::Cow;

use super::super::error::DocumentError;
use super::super::members::{begin_member, end_object, members, push_key};
use super::super::text::{Text, push_json};
use super::super::tokenizer::Reader;
use super::address::Address;
use super::expiry::{self, NO_END};
use super::warnings::Warnings;

/// What a flag may be, for errors.
pub(super) const FLAG: &str = "true or false";

/// The meaning of a cookie.
#[derive(Clone, Default)]
pub(crate) struct Cookie<'a> {
    pub(super) name: Option<Content<'a>>,
    pub(super) value: Option<Content<'a>>,
    /// With a leading dot if the cookie is also for subdomains. Empty if it has none.
    pub(crate) domain: String,
    pub(crate) path: String,
    /// A JSON number: seconds, or [`NO_END`].
    pub(crate) expires: String,
    pub(crate) http_only: bool,
    pub(crate) secure: bool,
    /// `None` for a word that no tool uses.
    pub(crate) same_site: Option<&'static str>,
    pub(crate) partition: Option<Partition>,
    /// The other members, as sent.
    pub(super) rest: Vec<(Text<'a>, &'a [u8])>,
}

/// A name or a value. The JSON text is kept, because it can have lone surrogates.
#[derive(Clone)]
pub(super) struct Content<'a> {
    pub(super) text: Cow<'a, str>,
    json: Option<&'a [u8]>,
}

/// The partition of a cookie (CHIPS).
#[derive(Clone)]
pub(crate) struct Partition {
    /// The site of the top-level page, as in `https://example.com`.
    pub(crate) site: String,
    pub(super) has_cross_site_ancestor: bool,
}

/// A field whose value cannot be understood.
pub(crate) struct BadField {
    field: &'static str,
    expected: &'static str,
}

impl BadField {
    /// The error for the cookie at this position.
    pub(super) fn at(self, position: usize) -> DocumentError {
        let Self { field, expected } = self;
        let path = format!("cookies[{position}].{field}");
        DocumentError::WrongType { path, expected }
    }
}

/// The fields that are understood. Other members stay in [`Cookie::rest`].
const FIELDS: [&str; 15] = [
    "name",
    "value",
    "domain",
    "path",
    "url",
    "expires",
    "expiry",
    "expirationDate",
    "httpOnly",
    "secure",
    "sameSite",
    "hostOnly",
    "partitionKey",
    "_crHasCrossSiteAncestor",
    "host",
];

/// The names that tough-cookie and the databases of Chrome and Firefox have for some of [`FIELDS`].
const ALIASES: [(&str, &str); 7] = [
    ("key", "name"),
    ("host_key", "domain"),
    ("expires_utc", "expires"),
    ("isSecure", "secure"),
    ("isHttpOnly", "httpOnly"),
    ("top_frame_site_key", "partitionKey"),
    ("has_cross_site_ancestor", "_crHasCrossSiteAncestor"),
];

/// The values of [`FIELDS`] that are not null.
struct Sent<'a>(Vec<(&'static str, &'a [u8])>);

impl<'a> Sent<'a> {
    fn get(&self, field: &str) -> Option<&'a [u8]> {
        self.0
            .iter()
            .find(|(name, _)| *name == field)
            .map(|(_, value)| *value)
    }

    /// A string. Spreadsheets and YAML turn some strings into numbers and flags.
    fn content(&self, field: &'static str) -> Result<Option<Content<'a>>, BadField> {
        let Some(json) = self.get(field) else {
            return Ok(None);
        };
        let expected = "a string";
        let text = scalar(json).ok_or(BadField { field, expected })?;
        let json = json.starts_with(b"\"").then_some(json);
        Ok(Some(Content { text, json }))
    }

    fn text(&self, field: &'static str) -> Result<String, BadField> {
        let content = self.content(field)?;
        Ok(content
            .map(|it| it.text.trim().to_owned())
            .unwrap_or_default())
    }

    fn flag(&self, field: &'static str) -> Result<Option<bool>, BadField> {
        let read = |json| scalar(json).and_then(|text| flag(&text));
        let expected = FLAG;
        self.get(field)
            .map(|json| read(json).ok_or(BadField { field, expected }))
            .transpose()
    }

    fn expires(&self) -> Result<String, BadField> {
        let mut names = ["expires", "expiry", "expirationDate"].into_iter();
        match names.find_map(|field| Some((field, self.get(field)?))) {
            None => Ok(NO_END.to_owned()),
            Some((_, number @ [b'-' | b'0'..=b'9', ..])) => Ok(expiry::of_number(number)),
            Some((field, json)) => {
                let expected = expiry::EXPECTED;
                let end = scalar(json).and_then(|text| expiry::of_text(&text));
                end.ok_or(BadField { field, expected })
            }
        }
    }

    /// `is_cross_site` is the default for a partition that has only a site. Tools differ in it.
    fn partition(&self, is_cross_site: bool) -> Result<Option<Partition>, BadField> {
        let field = "partitionKey";
        let (site, ancestor) = match self.get(field) {
            Some(object @ [b'{', ..]) => {
                let inner = members(object).unwrap_or_default();
                let get = |name: &str| {
                    let mut there = inner.iter().filter(|(_, value)| *value != b"null");
                    there
                        .find(|(key, _)| is_named(*key, name))
                        .and_then(|(_, value)| scalar(value))
                };
                let site = get("topLevelSite").or_else(|| get("sourceOrigin"));
                let ancestor = get("hasCrossSiteAncestor").and_then(|text| flag(&text));
                (site.unwrap_or_default().into_owned(), ancestor)
            }
            Some(_) | None => (self.text(field)?, None),
        };
        let ancestor = ancestor.or_else(|| self.flag("_crHasCrossSiteAncestor").ok().flatten());
        let has_cross_site_ancestor = ancestor.unwrap_or(is_cross_site);
        Ok((!site.is_empty()).then_some(Partition {
            site,
            has_cross_site_ancestor,
        }))
    }
}

impl<'a> Cookie<'a> {
    /// Reads the members of a cookie in a tool's form or in a document.
    pub(crate) fn read(members: &[(Text<'a>, &'a [u8])]) -> Result<Self, BadField> {
        let mut sent = Sent(Vec::new());
        let mut rest: Vec<(Text<'a>, &'a [u8])> = Vec::new();
        for (key, value) in members.iter().filter(|(_, value)| *value != b"null") {
            let exact = FIELDS.into_iter().find(|name| key.is(name));
            match exact.or_else(|| FIELDS.into_iter().find(|name| is_named(*key, name))) {
                // The usual spelling wins over another one.
                Some(name) if exact.is_some() => sent.0.insert(0, (name, value)),
                Some(name) if sent.get(name).is_none() => sent.0.push((name, value)),
                Some(_) | None => rest.push((*key, *value)),
            }
        }
        rest.retain(|(key, value)| {
            let alias = ALIASES.into_iter().find(|(alias, _)| is_named(*key, alias));
            let name = alias.map(|(_, name)| name);
            let missing = name.filter(|name| sent.get(name).is_none());
            sent.0.extend(missing.map(|name| (name, *value)));
            missing.is_none()
        });
        // Go's cookies number `SameSite` otherwise than browsers do.
        let is_of_go = rest.iter().any(|(key, _)| key.is("RawExpires"));
        let word = sent.text("sameSite")?;
        // Puppeteer's cookies have a size. Its default differs from Playwright's.
        let is_of_puppeteer = rest.iter().any(|(key, _)| key.is("size"));
        let mut cookie = Self {
            name: sent.content("name")?,
            value: sent.content("value")?,
            domain: sent.text(if sent.get("domain").is_some() {
                "domain"
            } else {
                "host"
            })?,
            path: sent.text("path")?,
            expires: sent.expires()?,
            http_only: sent.flag("httpOnly")?.unwrap_or(false),
            secure: sent.flag("secure")?.unwrap_or(false),
            same_site: same_site(&word).or_else(|| same_site_number(&word).filter(|_| !is_of_go)),
            partition: sent.partition(!is_of_puppeteer)?,
            rest,
        };
        if cookie.domain.is_empty()
            && let Some(url) = Address::parse(&sent.text("url")?)
        {
            if cookie.path.is_empty() {
                let (folder, _file) = url.path.rsplit_once('/').unwrap_or_default();
                folder.clone_into(&mut cookie.path);
            }
            cookie.secure |= url.is_secure;
            cookie.domain = url.host;
        }
        if let Some(host_only) = sent.flag("hostOnly")? {
            cookie.set_host_only(host_only);
        }
        if cookie.path.is_empty() {
            cookie.path.push('/');
        }
        Ok(cookie)
    }

    /// Removes or adds the domain's leading dot.
    pub(super) fn set_host_only(&mut self, host_only: bool) {
        let dot = if host_only || self.host().is_empty() {
            ""
        } else {
            "."
        };
        self.domain = format!("{dot}{}", self.host());
    }

    /// The domain without its leading dot.
    pub(super) fn host(&self) -> &str {
        self.domain.strip_prefix('.').unwrap_or(&self.domain)
    }

    pub(crate) fn name(&self) -> &str {
        self.name.as_ref().map_or("", |name| &name.text)
    }

    pub(crate) fn value(&self) -> &str {
        self.value.as_ref().map_or("", |value| &value.text)
    }

    /// The expiry in seconds; `None` for a cookie that is valid until the browser closes.
    pub(super) fn end(&self) -> Option<f64> {
        self.expires.parse().ok().filter(|seconds| *seconds > 0.0)
    }

    /// Warns of an expiry that is probably a mistake.
    pub(super) fn review_end(&self, warnings: &mut Warnings) {
        if let Some(text) = self.end().and_then(expiry::doubt) {
            warnings.add(text, self.name());
        }
    }

    /// The fields that all tools have, with the protocol's names.
    pub(super) fn fields(&self) -> Fields {
        let content = |content: Option<&Content<'_>>| match content {
            Some(Content {
                json: Some(json), ..
            }) => json.to_vec(),
            Some(Content { text, .. }) => quoted(text),
            None => quoted(""),
        };
        let mut fields = Fields(vec![
            ("name", content(self.name.as_ref())),
            ("value", content(self.value.as_ref())),
            ("domain", quoted(&self.domain)),
            ("path", quoted(&self.path)),
            ("expires", self.expires.clone().into()),
            ("httpOnly", self.http_only.to_string().into()),
            ("secure", self.secure.to_string().into()),
            ("sameSite", quoted(self.same_site.unwrap_or("Lax"))),
        ]);
        if self.domain.is_empty() {
            fields.remove("domain");
        }
        fields
    }
}

impl<'a> Content<'a> {
    /// A content that did not come from JSON.
    pub(super) const fn plain(text: Cow<'a, str>) -> Self {
        Self { text, json: None }
    }
}

/// The members of a cookie that is being written, with their JSON texts.
pub(super) struct Fields(pub(super) Vec<(&'static str, Vec<u8>)>);

impl Fields {
    pub(super) fn remove(&mut self, field: &str) {
        self.0.retain(|(name, _)| *name != field);
    }

    /// Adds a partition as an object. `site_key` is the tool's name for the site.
    pub(super) fn add_partition(&mut self, partition: Option<&Partition>, site_key: &str) {
        if let Some(Partition {
            site,
            has_cross_site_ancestor,
        }) = partition
        {
            let mut object = format!("{{\"{site_key}\":").into_bytes();
            push_json(&mut object, site);
            object.extend(format!(",\"hasCrossSiteAncestor\":{has_cross_site_ancestor}}}").bytes());
            self.0.push(("partitionKey", object));
        }
    }

    /// Adds a partition in Playwright's two fields.
    pub(super) fn add_playwright_partition(&mut self, partition: Option<&Partition>) {
        if let Some(Partition {
            site,
            has_cross_site_ancestor,
        }) = partition
        {
            self.0.push(("partitionKey", quoted(site)));
            self.0.push((
                "_crHasCrossSiteAncestor",
                has_cross_site_ancestor.to_string().into(),
            ));
        }
    }

    /// Appends the object, with `rest` after the fields, as an element of a list that has its opening bracket.
    pub(super) fn push(&self, rest: &[(Text<'_>, &[u8])], list: &mut Vec<u8>) {
        let own = self
            .0
            .iter()
            .map(|(name, value)| (Text::new(name.as_bytes(), false), value.as_slice()));
        let mut object = Vec::new();
        for (key, value) in own.chain(rest.iter().copied()) {
            begin_member(&mut object);
            push_key(&mut object, key);
            object.extend_from_slice(value);
        }
        end_object(&mut object);
        push_item(&object, list);
    }
}

/// Appends an element to a list that has its opening bracket.
pub(super) fn push_item(item: &[u8], list: &mut Vec<u8>) {
    if list.len() > 1 {
        list.push(b',');
    }
    list.extend_from_slice(item);
}

/// A text as a JSON string.
pub(super) fn quoted(text: &str) -> Vec<u8> {
    let mut json = Vec::new();
    push_json(&mut json, text);
    json
}

/// The content of a string, or the text of a number or flag. `None` for objects and arrays.
pub(super) fn scalar(json: &[u8]) -> Option<Cow<'_, str>> {
    match json.first()? {
        b'"' => Reader::for_checked_text(json, "")
            .text()
            .ok()
            .map(Text::lossy),
        b'{' | b'[' => None,
        _ => Some(String::from_utf8_lossy(json)),
    }
}

/// A flag as tools and spreadsheets write it. Chromium's developer tools show a check mark or nothing.
pub(super) fn flag(text: &str) -> Option<bool> {
    match text.trim().to_lowercase().as_str() {
        "true" | "1" | "yes" | "\u{2713}" => Some(true),
        "false" | "0" | "no" | "" => Some(false),
        _ => None,
    }
}

/// Browsers treat a cookie without `SameSite` as `Lax`.
pub(super) fn same_site(text: &str) -> Option<&'static str> {
    match text.to_ascii_lowercase().as_str() {
        "strict" => Some("Strict"),
        "none" | "no_restriction" => Some("None"),
        "lax" | "unspecified" | "default" | "null" | "" => Some("Lax"),
        _ => None,
    }
}

/// `SameSite` in the databases of Chrome and Firefox. For a cookie without it, they have -1 and 256.
fn same_site_number(text: &str) -> Option<&'static str> {
    match text {
        "0" => Some("None"),
        "1" | "-1" | "256" => Some("Lax"),
        "2" => Some("Strict"),
        _ => None,
    }
}

/// Whether a key is a spelling of `name`.
pub(super) fn is_named(key: Text<'_>, name: &str) -> bool {
    let letter =
        |byte: &u8| (!matches!(byte, b'_' | b'-' | b' ')).then(|| byte.to_ascii_lowercase());
    key.content()
        .iter()
        .filter_map(letter)
        .eq(name.as_bytes().iter().filter_map(letter))
}
