//! Parses a body in one pass: checks it, cuts it into fields, counts what lists show, and hashes the sites.
//!
//! As in JavaScript, the last value of a duplicate key counts, and only it is checked. A field that the client has
//! encrypted can have any type.

use std::borrow::Cow;

use bytes::Bytes;
use primitives::date::parse_date;
use primitives::time::UnixMillis;

use super::body_errors;
use super::clean::{Expiry, parse_expiry};
use super::compact::{part, push_raw};
use super::error::DocumentError;
use super::field::Field;
use super::members::{begin_member, end_object, push_key};
use super::sections::{Part, Sections};
use super::site::{CookieFields, CookieTallies, Tallies, TallyCache, read_origins};
use super::token::{Kind, Raw, ReaderPosition};
use super::tokenizer::Reader;

/// The value of a field in a body.
#[derive(Clone, Default)]
pub(crate) enum FieldValue<T> {
    /// The body does not have the field.
    #[default]
    Absent,
    /// `null`.
    Null,
    Value(T),
}

impl<T> FieldValue<T> {
    /// The value, if there is one.
    pub(crate) fn value(self) -> Option<T> {
        match self {
            Self::Value(value) => Some(value),
            Self::Absent | Self::Null => None,
        }
    }
}

/// A body, cut into its fields.
#[derive(Default)]
pub(crate) struct Parsed {
    fields: [FieldValue<Part>; Field::COUNT],
    pub(crate) times: FieldValue<Times>,
    /// An object with the unknown members; empty if there are none.
    pub(crate) rest: Vec<u8>,
    pub(crate) cookies: Cookies,
    pub(crate) origin_count: u64,
    pub(crate) tallies: TallyCache,
    /// Errors of fields with a wrong type. They only count if the field is not encrypted.
    pub(crate) type_errors: Vec<(Field, DocumentError)>,
}

/// The members of `timestamps`.
#[derive(Clone, Default)]
pub(crate) struct Times {
    /// A JSON string.
    pub(crate) captured: Option<Bytes>,
    pub(crate) expires: Option<UnixMillis>,
    /// An object with the unknown members; empty if there are none.
    pub(crate) rest: Vec<u8>,
}

/// The part of the cookies that lists show.
#[derive(Clone, Default)]
pub(crate) struct Cookies {
    pub(crate) count: u64,
    /// The first domains, without leading dots and duplicates.
    pub(crate) domains: Vec<String>,
    /// The number of all different domains.
    pub(crate) domain_count: u64,
    /// The first expiry of the cookies with `httpOnly`.
    pub(crate) login_expires: Option<UnixMillis>,
    /// The last expiry of all cookies, without its fraction. The latest possible time if one has none.
    pub(crate) last_end: UnixMillis,
}

/// Maximum number of domains in [`Cookies::domains`].
const DOMAINS: usize = 64;

/// The origin of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BodyOrigin {
    /// A client sent it.
    Client,
    /// The server made it from a client's body, which was checked.
    Made,
}

impl Parsed {
    /// Parses a body. An empty body and an empty array count as an object without members.
    ///
    /// # Errors
    /// When it is not JSON, a client's body has only unknown fields, or a field that cannot be encrypted has a wrong
    /// type.
    pub(crate) fn read(body: &Bytes, origin: BodyOrigin) -> Result<Self, DocumentError> {
        Self::read_beside(body, origin, None)
    }

    /// The same for a body that changes `stored`. Origins that it repeats are compared, and not parsed again.
    pub(crate) fn read_beside(
        body: &Bytes,
        origin: BodyOrigin,
        stored: Option<&Sections>,
    ) -> Result<Self, DocumentError> {
        Self::read_fields(body, origin, stored)
            .map_err(|error| body_errors::explain_malformed(body, error))
    }

    fn read_fields(
        body: &Bytes,
        origin: BodyOrigin,
        stored: Option<&Sections>,
    ) -> Result<Self, DocumentError> {
        let mut reader = match origin {
            BodyOrigin::Client => Reader::new(body)?,
            BodyOrigin::Made => Reader::for_checked_text(body, ""),
        };
        let mut parsed = Self::default();
        if reader.is_at_end() {
            return Ok(parsed);
        }
        if reader.kind()? == Kind::Array {
            let place = reader.position();
            reader.skip()?;
            reader.end()?;
            reader.rewind(place);
            reader.enter_array()?;
            if reader.next_item()? {
                return Err(body_errors::list_error(&mut reader));
            }
        } else {
            let (mut has_known, mut was_served_v1) = (false, false);
            let mut v1 = Vec::new();
            reader.enter_object()?;
            while let Some(key) = reader.next_key()? {
                if let Some(field) = Field::of_key(key) {
                    has_known = true;
                    let known = stored.filter(|_| field == Field::Origins);
                    if known
                        .and_then(|stored| parsed.repeat_origins(&mut reader, body, stored))
                        .is_none()
                    {
                        parsed.read_field(&mut reader, body, field)?;
                    }
                } else if key.is("timestamps") {
                    has_known = true;
                    parsed.times = Times::read(&mut reader, body)?;
                } else if GENERATED_FIELDS.iter().any(|name| key.is(name)) {
                    reader.skip()?;
                } else {
                    was_served_v1 |= key.is("createdAt");
                    let is_v1 = SERVED_BY_V1.iter().any(|name| key.is(name));
                    let rest = if is_v1 { &mut v1 } else { &mut parsed.rest };
                    begin_member(rest);
                    push_key(rest, key);
                    push_raw(rest, reader.capture()?);
                }
            }
            if let Some((_brace, members)) = v1.split_first().filter(|_| !was_served_v1) {
                begin_member(&mut parsed.rest);
                parsed.rest.extend_from_slice(members);
            }
            end_object(&mut parsed.rest);
            if origin == BodyOrigin::Client && !has_known && !parsed.rest.is_empty() {
                return Err(body_errors::unknown_fields_error(&parsed.rest));
            }
        }
        reader.end()?;
        Ok(parsed)
    }

    /// Whether the body has a field that is not null.
    pub(crate) fn has(&self, field: Field) -> bool {
        matches!(self.fields.get(field as usize), Some(FieldValue::Value(_)))
    }

    /// Takes the value of a field.
    pub(crate) fn take(&mut self, field: Field) -> FieldValue<Part> {
        self.fields
            .get_mut(field as usize)
            .map(std::mem::take)
            .unwrap_or_default()
    }

    fn repeat_origins(
        &mut self,
        reader: &mut Reader<'_>,
        body: &Bytes,
        stored: &Sections,
    ) -> Option<()> {
        // Origins of a wrong type are not counted.
        let (field, count) = (Field::Origins, stored.summary().origin_count);
        let part = stored.field(field).filter(|_| count > 0)?;
        let text = body.slice_ref(reader.skip_known(&part.text)?);
        *self.fields.get_mut(field as usize)? = FieldValue::Value(Part { text, ..*part });
        self.type_errors.retain(|(refused, _)| *refused != field);
        self.tallies.set(field, stored.tallies.get(field).cloned());
        self.origin_count = count;
        Some(())
    }

    fn read_field(
        &mut self,
        reader: &mut Reader<'_>,
        body: &Bytes,
        field: Field,
    ) -> Result<(), DocumentError> {
        self.type_errors.retain(|(refused, _)| *refused != field);
        self.tallies.set(field, None);
        let null = reader.kind()? == Kind::Null;
        let place = reader.position();
        let read = if null {
            reader.capture()
        } else {
            self.read_value(reader, field)
        };
        let raw = match read {
            Ok(raw) => raw,
            Err(refused @ DocumentError::WrongType { .. }) => {
                self.type_errors.push((field, refused));
                self.forget_counts(field);
                untyped(reader, place)?
            }
            Err(error) => return Err(error),
        };
        if let Some(slot) = self.fields.get_mut(field as usize) {
            *slot = if null {
                FieldValue::Null
            } else {
                FieldValue::Value(part(body, raw))
            };
        }
        Ok(())
    }

    fn read_value<'a>(
        &mut self,
        reader: &mut Reader<'a>,
        field: Field,
    ) -> Result<Raw<'a>, DocumentError> {
        let shape = field.value_type();
        if field == Field::Cookies {
            let (raw, (cookies, tallies)) = reader.capture_with(read_cookies)?;
            self.cookies = cookies;
            self.tallies.set(field, tallies.into_cached());
            Ok(raw)
        } else if field == Field::Origins {
            let (raw, (count, tallies)) = reader.capture_with(read_origins)?;
            self.tallies.set(field, tallies.into_cached());
            self.origin_count = count;
            Ok(raw)
        } else {
            reader
                .capture_with(|reader| shape.check(reader))
                .map(|(raw, ())| raw)
        }
    }

    fn forget_counts(&mut self, field: Field) {
        match field {
            Field::Cookies => self.cookies = Cookies::default(),
            Field::Origins => self.origin_count = 0,
            Field::Name
            | Field::Description
            | Field::Tags
            | Field::IndexedDb
            | Field::ServiceWorkers
            | Field::BrowserContext
            | Field::Source
            | Field::Encryption
            | Field::Playwright => {}
        }
    }
}

impl Times {
    fn read(reader: &mut Reader<'_>, body: &Bytes) -> Result<FieldValue<Self>, DocumentError> {
        if reader.kind()? == Kind::Null {
            reader.skip()?;
            return Ok(FieldValue::Null);
        }
        let mut times = Self::default();
        reader.enter_object()?;
        while let Some(key) = reader.next_key()? {
            let null = reader.kind()? == Kind::Null;
            if key.is("created") || key.is("updated") {
                reader.skip()?;
            } else if key.is("captured") {
                let (raw, _) = match null {
                    true => (reader.capture()?, None),
                    false => reader
                        .capture_with(Reader::text)
                        .map(|(raw, text)| (raw, Some(text)))?,
                };
                times.captured = (!null).then(|| part(body, raw).text);
            } else if key.is("expires") {
                times.expires = None;
                if null {
                    reader.skip()?;
                } else {
                    let text = reader.text()?.lossy();
                    let date = parse_date(&text);
                    times.expires = Some(date.ok_or_else(|| DocumentError::InvalidDate {
                        path: reader.path(),
                    })?);
                }
            } else {
                begin_member(&mut times.rest);
                push_key(&mut times.rest, key);
                push_raw(&mut times.rest, reader.capture()?);
            }
        }
        end_object(&mut times.rest);
        Ok(FieldValue::Value(times))
    }
}

/// Whether the client has encrypted a field or a part of it, according to `encryption` (JSON text).
pub(crate) fn is_encrypted(encryption: Option<&[u8]>, field: Field) -> bool {
    encryption.is_some_and(|encryption| names_field(encryption, field) == Ok(true))
}

/// Whether the last `encryptedFields` has the field or a part of it.
fn names_field(encryption: &[u8], field: Field) -> Result<bool, DocumentError> {
    let mut is_named = false;
    let mut reader = Reader::for_checked_text(encryption, "encryption");
    reader.enter_object()?;
    while let Some(key) = reader.next_key()? {
        if key.is("encryptedFields") && reader.kind()? == Kind::Array {
            is_named = false;
            reader.enter_array()?;
            while reader.next_item()? {
                let path = reader.text()?.lossy();
                let inside = path.strip_prefix(field.name());
                is_named |= inside.is_some_and(|it| it.is_empty() || it.starts_with(['.', '[']));
            }
        } else {
            reader.skip()?;
        }
    }
    Ok(is_named)
}

/// Fields that the server generates. They are ignored in bodies.
pub(crate) const GENERATED_FIELDS: [&str; 4] = ["id", "checksum", "$schema", "protocolVersion"];

/// Fields that version 1 of the API adds to a document. They repeat other fields, so they are ignored in a document
/// that version 1 has served. Otherwise a login that is removed from `origins` would stay in `localStorage`.
const SERVED_BY_V1: [&str; 5] = [
    "localStorage",
    "userAgent",
    "viewport",
    "createdAt",
    "updatedAt",
];

fn read_cookies(reader: &mut Reader<'_>) -> Result<(Cookies, Tallies), DocumentError> {
    let mut tallies = CookieTallies::default();
    let mut count = 0_u64;
    let mut domains: Vec<Cow<'_, str>> = Vec::with_capacity(DOMAINS);
    let mut login_ends: Option<UnixMillis> = None;
    let mut last_end = UnixMillis(0);
    reader.enter_array()?;
    while reader.next_item()? {
        count = count.saturating_add(1);
        let cookie = CookieFields::read(reader)?;
        tallies.add(&cookie);
        last_end = last_end.max(cookie.expires.unwrap_or(UnixMillis(u64::MAX)));
        if let Some(end) = cookie.expires
            && cookie.is_http_only
        {
            login_ends = Some(login_ends.map_or(end, |first| first.min(end)));
        }
        if let Some(domain) = cookie.domain {
            domains.push(domain);
        }
    }
    let cookies = Cookies {
        login_expires: login_ends,
        last_end,
        ..Cookies::count(count, &domains)
    };
    Ok((cookies, tallies.finish()))
}

/// The expiry of a cookie without its fraction; `None` for one that is valid until the browser closes.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "an expiry is positive and before the year 10000"
)]
pub(crate) fn moment(end: &[u8]) -> Option<UnixMillis> {
    Some(UnixMillis(match parse_expiry(end)? {
        Expiry::Seconds(seconds) => (seconds as u64).saturating_mul(1000),
        Expiry::Millis(millis) => millis as u64,
    }))
}

impl Cookies {
    fn count(count: u64, domains: &[Cow<'_, str>]) -> Self {
        let mut bare: Vec<&str> = domains
            .iter()
            .map(|domain| domain.strip_prefix('.').unwrap_or(domain))
            .collect();
        let mut first: Vec<&str> = Vec::with_capacity(bare.len().min(DOMAINS));
        for domain in &bare {
            if first.len() == DOMAINS {
                break;
            }
            if !first.contains(domain) {
                first.push(domain);
            }
        }
        let domain_count = if first.len() < DOMAINS {
            first.len()
        } else {
            bare.sort_unstable();
            bare.dedup();
            bare.len()
        };
        let domains = first.into_iter().map(str::to_owned).collect();
        Self {
            count,
            domains,
            domain_count: domain_count as u64,
            ..Self::default()
        }
    }
}

/// Reads a value again without checking its type.
fn untyped<'a>(reader: &mut Reader<'a>, place: ReaderPosition) -> Result<Raw<'a>, DocumentError> {
    reader.rewind(place);
    reader.capture()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use crate::create;
    use primitives::time::UnixMillis;

    #[test]
    fn a_login_expiry_is_found_under_each_name_and_in_each_unit() {
        for (sent, millis) in [
            (r#""expires":1893456000.5"#, Some(1_893_456_000_000)),
            (r#""expires":1.893456e9"#, Some(1_893_456_000_000)),
            (r#""expires":1893456000123"#, Some(1_893_456_000_123)),
            (r#""expiry":1893456000"#, Some(1_893_456_000_000)),
            (r#""expirationDate":1893456000.5"#, Some(1_893_456_000_000)),
            (
                r#""expiry":1,"expires":1893456000"#,
                Some(1_893_456_000_000),
            ),
            (
                r#""expires":null,"expiry":1893456000"#,
                Some(1_893_456_000_000),
            ),
            (r#""expires":0,"expiry":1893456000"#, None),
            (r#""expires":-5"#, None),
            (r#""expiry":"soon""#, None),
        ] {
            let body = format!(r#"{{"cookies":[{{"httpOnly":true,{sent}}},{{"expires":5}}]}}"#);
            let made = create(&Bytes::from(body)).unwrap();
            assert_eq!(made.summary.login_expires, millis.map(UnixMillis), "{sent}");
        }
    }
}
