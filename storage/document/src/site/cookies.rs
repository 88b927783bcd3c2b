//! Checks the types of a cookie, and adds it to the tally of its site.
//!
//! Host, path, name and value count, as a browser would give them back. The domain's leading dot and a partition within
//! the site do not, because some tools lose them.

use std::borrow::Cow;
use std::collections::BTreeMap;

use primitives::time::UnixMillis;

use super::host::{host_of, site_of, site_of_host};
use super::json::unless_wrong_type;
use super::tally::{End, Seed, Tallies, Tally, chain, hash};
use super::tokens::{has_word, is_token_name, jwts};
use crate::error::DocumentError;
use crate::field::{COOKIE, check_field};
use crate::forms::{Cookie, canonical_path};
use crate::members::members;
use crate::parse::moment;
use crate::text::Text;
use crate::tokenizer::Reader;

/// The fields of a cookie under the protocol's names.
#[derive(Default)]
pub(crate) struct CookieFields<'a> {
    pub(crate) domain: Option<Cow<'a, str>>,
    pub(crate) is_http_only: bool,
    pub(crate) expires: Option<UnixMillis>,
    name: Option<Text<'a>>,
    value: Option<Text<'a>>,
    path: Option<Text<'a>>,
    /// The whole cookie, if it has a partition, or may have its fields under the names of another tool.
    unusual: Option<&'a [u8]>,
}

impl<'a> CookieFields<'a> {
    /// Reads the next value, and checks that it has the types of [`COOKIE`].
    pub(crate) fn read(reader: &mut Reader<'a>) -> Result<Self, DocumentError> {
        let mut cookie = Self::default();
        let (raw, is_unusual) = reader.capture_with(|reader| cookie.read_members(reader))?;
        cookie.unusual = is_unusual.then_some(raw.text);
        Ok(cookie)
    }

    /// The cookie as a comparison needs it; `None` if it has no site.
    pub(super) fn named(&self) -> Option<NamedCookie> {
        if let Some(cookie) = self.unusual.and_then(understood) {
            let host = host_of(&cookie.domain).unwrap_or_default();
            return Some(Entry::of(&cookie).named(owner(&cookie)?, &host));
        }
        let host = host_of(self.domain.as_deref()?)?;
        Some(self.with_entry(|entry| entry.named(site_of_host(&host).to_owned(), &host)))
    }

    fn with_entry<T>(&self, take: impl FnOnce(&Entry<'_>) -> T) -> T {
        let content = |text: Option<Text<'a>>| text.map(Text::content).unwrap_or_default();
        take(&Entry {
            name: &content(self.name),
            value: &content(self.value),
            path: &content(self.path),
            is_http_only: self.is_http_only,
            expires: self.expires,
        })
    }

    /// Returns whether the cookie is unusual.
    fn read_members(&mut self, reader: &mut Reader<'a>) -> Result<bool, DocumentError> {
        let (mut expires, mut expiry, mut expiration_date) = (None, None, None);
        let (mut has_partition, mut has_others) = (false, false);
        let any = |reader: &mut Reader<'a>| reader.capture().map(|raw| raw.text);
        reader.enter_object()?;
        while let Some(key) = reader.next_key()? {
            match &*key.content() {
                b"name" => self.name = reader.nullable(Reader::text)?,
                b"value" => self.value = reader.nullable(Reader::text)?,
                b"domain" => self.domain = reader.nullable(Reader::text)?.map(Text::lossy),
                b"path" => self.path = reader.nullable(Reader::text)?,
                b"httpOnly" => self.is_http_only = reader.nullable(Reader::boolean)? == Some(true),
                b"expires" => expires = reader.nullable(Reader::number)?,
                b"expiry" => expiry = reader.nullable(any)?,
                b"expirationDate" => expiration_date = reader.nullable(any)?,
                // Nearly each cookie has these two, so they skip the search in the table.
                b"secure" => _ = reader.nullable(Reader::boolean)?,
                b"sameSite" => _ = reader.nullable(Reader::text)?,
                other => {
                    has_partition |= other == b"partitionKey";
                    has_others = true;
                    check_field(reader, COOKIE, key)?;
                }
            }
        }
        self.expires = expires.or(expiry).or(expiration_date).and_then(moment);
        let has_domain = self
            .domain
            .as_ref()
            .is_some_and(|domain| !domain.is_empty());
        let is_complete = has_domain && self.name.is_some() && self.value.is_some();
        Ok(has_partition || (has_others && !is_complete))
    }
}

/// An unusual cookie as an export understands it.
pub(super) fn understood(cookie: &[u8]) -> Option<Cookie<'_>> {
    Cookie::read(&members(cookie).ok()?).ok()
}

/// The site of the partition, or else of the domain.
pub(super) fn owner(cookie: &Cookie<'_>) -> Option<String> {
    let partition = cookie
        .partition
        .as_ref()
        .and_then(|partition| site_of(&partition.site));
    partition.or_else(|| site_of(&cookie.domain))
}

/// The site under which [`CookieTallies`] counts this cookie. A cookie's note has the same one.
pub(super) fn site_of_cookie(cookie: &[u8]) -> Result<Option<String>, DocumentError> {
    let fields = unless_wrong_type(CookieFields::read(&mut Reader::for_checked_text(
        cookie, "",
    )))?;
    Ok(match fields.unusual.and_then(understood) {
        Some(cookie) => owner(&cookie),
        None => fields.domain.as_deref().and_then(site_of),
    })
}

/// The tallies of a list of cookies that is being read.
#[derive(Default)]
pub(crate) struct CookieTallies<'a> {
    /// The usual cookies, so that the site of each domain is looked up once.
    by_domain: BTreeMap<Cow<'a, str>, Tally>,
    by_site: Tallies,
}

impl<'a> CookieTallies<'a> {
    pub(crate) fn add(&mut self, fields: &CookieFields<'a>) {
        if let Some(cookie) = fields.unusual.and_then(understood) {
            self.add_unusual(&cookie);
        } else if let Some(domain) = &fields.domain {
            let tally = self.by_domain.entry(domain.clone()).or_default();
            fields.with_entry(|entry| entry.add_to(tally));
        }
    }

    fn add_unusual(&mut self, cookie: &Cookie<'_>) {
        let Some(site) = owner(cookie) else { return };
        let mut tally = Tally::default();
        Entry::of(cookie).add_to(&mut tally);
        let host = host_of(&cookie.domain).unwrap_or_default();
        self.by_site
            .push(site, tally.within(hash(Seed::Host, host.as_bytes())));
    }

    pub(crate) fn finish(mut self) -> Tallies {
        for (domain, tally) in self.by_domain {
            if let Some(host) = host_of(&domain) {
                let tally = tally.within(hash(Seed::Host, host.as_bytes()));
                self.by_site.push(site_of_host(&host).to_owned(), tally);
            }
        }
        self.by_site
    }
}

/// The tallies of the next value, a list of cookies.
pub(super) fn read_cookies(reader: &mut Reader<'_>) -> Result<Tallies, DocumentError> {
    let mut tallies = CookieTallies::default();
    reader.enter_array()?;
    while reader.next_item()? {
        tallies.add(&CookieFields::read(reader)?);
    }
    Ok(tallies.finish())
}

/// What identifies a cookie, and the hash of its value.
pub(super) struct NamedCookie {
    pub(super) site: String,
    pub(super) host_and_path: String,
    pub(super) name: Vec<u8>,
    pub(super) content: u64,
}

/// A cookie without its host.
struct Entry<'a> {
    name: &'a [u8],
    value: &'a [u8],
    path: &'a [u8],
    is_http_only: bool,
    expires: Option<UnixMillis>,
}

impl<'a> Entry<'a> {
    fn of(cookie: &'a Cookie<'_>) -> Self {
        Self {
            name: cookie.name().as_bytes(),
            value: cookie.value().as_bytes(),
            path: cookie.path.as_bytes(),
            is_http_only: cookie.http_only,
            expires: moment(cookie.expires.as_bytes()),
        }
    }

    fn named(&self, site: String, host: &str) -> NamedCookie {
        NamedCookie {
            site,
            host_and_path: format!("{host}{}", self.browser_path()),
            name: self.name.trim_ascii().to_vec(),
            content: hash(Seed::Json, self.value.trim_ascii()),
        }
    }

    fn add_to(&self, tally: &mut Tally) {
        let (name, value) = (self.name.trim_ascii(), self.value.trim_ascii());
        let path = hash(Seed::Path, self.browser_path().as_bytes());
        let content = chain(chain(path, name), value);
        tally.add_content(content);
        // Sites empty a cookie at a logout.
        if value.is_empty() {
            return;
        }
        let of_jwts = jwts(value).end;
        let is_credential_itself = self.is_http_only
            || self.has_prefix("__http-")
            || self.has_prefix("__host-http-")
            || (of_jwts.is_none() && has_word(name, "refresh") && is_token_name(name));
        let own = self.expires.map(End::At);
        let end = match of_jwts {
            // The value also has a refresh token, which may last as long as the cookie.
            Some(end) if has_word(value, "refresh") => end.max(own.unwrap_or(End::Unknown)),
            Some(End::Unknown) => own.unwrap_or(End::Unknown),
            _ if is_credential_itself => own.max(of_jwts).unwrap_or(End::Unknown),
            Some(end) => end,
            None => return,
        };
        if !is_of_infrastructure(name) {
            let mut credential = Tally::default();
            credential.add_credential(content, end);
            tally.add(credential.named(name));
        }
    }

    fn browser_path(&self) -> Cow<'static, str> {
        if matches!(self.path, b"" | b"/") || self.has_prefix("__host-") {
            return Cow::Borrowed("/");
        }
        let path = String::from_utf8_lossy(self.path.trim_ascii());
        let path = ["/", path.strip_prefix('/').unwrap_or(&path)].concat();
        Cow::Owned(canonical_path(&path).into_owned())
    }

    fn has_prefix(&self, prefix: &str) -> bool {
        let start = self.name.trim_ascii_start().get(..prefix.len());
        start.is_some_and(|start| start.eq_ignore_ascii_case(prefix.as_bytes()))
    }
}

/// Whether a CDN, a bot filter or a load balancer sets the cookie. It can change on any page, logged in or not.
const fn is_of_infrastructure(name: &[u8]) -> bool {
    matches!(
        name,
        b"__cf_bm"
            | b"_cfuvid"
            | b"__cflb"
            | b"__cfruid"
            | b"ak_bmsc"
            | b"bm_sv"
            | b"bm_mi"
            | b"bm_s"
            | b"AWSALB"
            | b"AWSALBCORS"
            | b"ARRAffinity"
            | b"ARRAffinitySameSite"
            | b"GCLB"
            | b"INGRESSCOOKIE"
    )
}
