//! The expiry of cookies, and the removal of expired ones.

use std::borrow::Cow;
use std::ops::Range;

use bincode::{Decode, Encode};
use bytes::Bytes;
use primitives::time::UnixMillis;

use super::change::{PreparedDocument, replace_from};
use super::error::DocumentError;
use super::field::Field;
use super::number;
use super::parse::{BodyOrigin, Parsed};
use super::sections::Sections;
use super::text::Text;
use super::token::Kind;
use super::tokenizer::Reader;

/// Names of a cookie's expiry: in the protocol and Playwright, in Selenium, and in browser extensions for cookies. The
/// first one with a value counts.
pub(crate) const EXPIRY_FIELDS: [&str; 3] = ["expires", "expiry", "expirationDate"];
/// The latest expiry that Playwright accepts, in seconds: the end of the year 9999. A larger number can only be in
/// milliseconds.
const LATEST: f64 = 253_402_300_799.0;
/// The same in milliseconds.
const LATEST_MILLIS: f64 = 253_402_300_799_000.0;
/// The years 2010 to 2200 in microseconds. A row of nines, which means "never", is outside.
const MICROS: Range<f64> = 1_262_304_000e6..7_289_654_400e6;
/// The microseconds from 1601, where the times in Chrome's database begin, to 1970.
const CHROME_EPOCH: u64 = 11_644_473_600_000_000;
/// The years 1970 to 2200 in Chrome's database.
const CHROME_MICROS: Range<f64> = 11_644_473_601e6..18_934_128_000e6;

/// The expiry of a cookie. Its unit follows from the size of the number.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Expiry {
    Seconds(f64),
    /// At most [`LATEST_MILLIS`].
    Millis(f64),
}

/// The result of removing expired cookies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct CleanReport {
    /// The number of removed cookies.
    pub removed: u64,
    /// The number of remaining cookies.
    pub remaining: u64,
}

/// The document without the cookies that have expired at `now`. A cookie without an expiry, or with 0 or a negative
/// number, is valid until the browser closes, and stays. The remaining cookies keep their bytes.
///
/// # Errors
/// [`DocumentError::Stored`] when the stored cookies cannot be read.
pub fn clean(
    current: &Sections,
    now: UnixMillis,
) -> Result<(PreparedDocument, CleanReport), DocumentError> {
    let cookies = current.text(Field::Cookies).unwrap_or(b"[]");
    let now = seconds(now);
    let mut report = CleanReport::default();
    let mut kept = Vec::with_capacity(cookies.len());
    kept.extend_from_slice(b"{\"cookies\":[");
    let mut reader = Reader::for_checked_text(cookies, Field::Cookies.name());
    // If the client has encrypted the cookies, they are no list, and stay.
    if reader.kind()? == Kind::Array {
        reader.enter_array()?;
        while reader.next_item()? {
            let cookie = reader.capture()?;
            if expiry_seconds(cookie.text)?.is_some_and(|expires| expires <= now) {
                report.removed = report.removed.saturating_add(1);
                continue;
            }
            if report.remaining > 0 {
                kept.push(b',');
            }
            kept.extend_from_slice(cookie.text);
            report.remaining = report.remaining.saturating_add(1);
        }
    }
    kept.extend_from_slice(b"]}");
    let kept = if report.removed > 0 {
        kept.into()
    } else {
        Bytes::new()
    };
    Ok((
        replace_from(current.clone(), Parsed::read(&kept, BodyOrigin::Made)?)?,
        report,
    ))
}

/// A cookie's expiry in seconds; `None` for one that is valid until the browser closes.
pub(crate) fn expiry_seconds(cookie: &[u8]) -> Result<Option<f64>, DocumentError> {
    if cookie.is_empty() {
        return Ok(None);
    }
    read_expiry_seconds(&mut Reader::for_checked_text(cookie, ""))
}

/// Reads the next value, and returns its [`expiry_seconds`]. The last value of a duplicate key counts.
pub(crate) fn read_expiry_seconds(reader: &mut Reader<'_>) -> Result<Option<f64>, DocumentError> {
    if reader.kind()? != Kind::Object {
        reader.skip()?;
        return Ok(None);
    }
    let mut ends: [Option<&[u8]>; EXPIRY_FIELDS.len()] = Default::default();
    reader.enter_object()?;
    while let Some(key) = reader.next_key()? {
        let place = EXPIRY_FIELDS.iter().position(|name| key.is(name));
        match place.and_then(|place| ends.get_mut(place)) {
            Some(end) => *end = Some(reader.capture()?.text),
            None => reader.skip()?,
        }
    }
    let Some(sent) = ends.into_iter().flatten().find(|end| *end != b"null") else {
        return Ok(None);
    };
    Ok(match parse_expiry(sent) {
        Some(Expiry::Seconds(seconds)) => Some(seconds),
        Some(Expiry::Millis(_)) => in_seconds(sent).map(|end| number::value(&end)),
        None => None,
    })
}

/// Like [`expiry_seconds`], as the text of a number. An expiry in seconds keeps its text.
pub(crate) fn expiry_text<'a>(cookie: &[(Text<'_>, &'a [u8])]) -> Option<Cow<'a, [u8]>> {
    in_seconds(raw_expiry(cookie)?)
}

/// An expiry of any unit as the text of its seconds.
fn in_seconds(sent: &[u8]) -> Option<Cow<'_, [u8]>> {
    if let Some(seconds) = from_micros(sent, 6) {
        return Some(Cow::Owned(seconds.to_string().into_bytes()));
    }
    Some(match parse_expiry(sent)? {
        Expiry::Seconds(_) => Cow::Borrowed(sent),
        Expiry::Millis(millis) if millis < LATEST_MILLIS => Cow::Owned(from_millis(sent)),
        Expiry::Millis(_) => Cow::Owned(LATEST.to_string().into_bytes()),
    })
}

/// A cookie's expiry as sent.
pub(crate) fn raw_expiry<'a>(cookie: &[(Text<'_>, &'a [u8])]) -> Option<&'a [u8]> {
    let value = |name: &str| {
        let mut there = cookie.iter().filter(|(_, value)| *value != b"null");
        there.find(|(key, _)| key.is(name)).map(|(_, value)| *value)
    };
    EXPIRY_FIELDS.into_iter().find_map(value)
}

/// The expiry in a JSON value. `None` for zero, a negative number and other types: then the cookie is valid until the
/// browser closes.
pub(crate) fn parse_expiry(value: &[u8]) -> Option<Expiry> {
    if !matches!(value.first(), Some(b'-' | b'0'..=b'9')) {
        return None;
    }
    let number = number::value(value);
    if number <= 0.0 {
        None
    } else if number <= LATEST {
        Some(Expiry::Seconds(number))
    } else {
        let millis = from_micros(value, 3).unwrap_or(number);
        Some(Expiry::Millis(millis.min(LATEST_MILLIS)))
    }
}

/// If a JSON value counts microseconds since 1970 or 1601: those since 1970, with the decimal point moved `digits` to
/// the left.
fn from_micros(value: &[u8], digits: u8) -> Option<f64> {
    let number: f64 = std::str::from_utf8(value).ok()?.parse().ok()?;
    let epoch = if CHROME_MICROS.contains(&number) {
        CHROME_EPOCH
    } else if MICROS.contains(&number) {
        0
    } else {
        return None;
    };
    let micros: u64 = format!("{number:.0}").parse().ok()?;
    let micros = micros.saturating_sub(epoch);
    format!("{micros}e-{digits}").parse().ok()
}

/// Converts milliseconds with at least twelve digits to seconds. Only the decimal point moves, so no digit changes.
fn from_millis(millis: &[u8]) -> Vec<u8> {
    let mut seconds = Vec::with_capacity(millis.len().saturating_add(1));
    if millis.iter().any(|byte| matches!(byte, b'e' | b'E')) {
        // In canonical form, numbers below 1e21 have no exponent.
        number::write_canonical(millis, &mut seconds);
    } else {
        seconds.extend_from_slice(millis);
    }
    let point = seconds.iter().position(|byte| *byte == b'.');
    let point = point.unwrap_or(seconds.len());
    seconds.retain(|byte| *byte != b'.');
    seconds.insert(point.saturating_sub(3), b'.');
    while seconds.ends_with(b"0") {
        seconds.pop();
    }
    if seconds.ends_with(b".") {
        seconds.pop();
    }
    seconds
}

/// The time in seconds with a fraction, as the nearest double.
pub(crate) fn seconds(time: UnixMillis) -> f64 {
    let text = format!("{}.{:03}", time.0 / 1000, time.0 % 1000);
    number::value(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::create;
    use crate::members::members;

    fn end(cookie: &str) -> Option<String> {
        let members = members(cookie.as_bytes()).unwrap();
        expiry_text(&members).map(|end| String::from_utf8(end.into_owned()).unwrap())
    }

    #[test]
    fn a_cookie_without_an_expiry_is_valid_until_the_browser_closes() {
        for cookie in [
            "{}",
            r#"{"expires":null}"#,
            r#"{"expires":0}"#,
            r#"{"expires":0.0}"#,
            r#"{"expires":-0}"#,
            r#"{"expires":-1}"#,
            r#"{"expires":-5}"#,
            r#"{"expiry":-0.5}"#,
            r#"{"expires":-1e400}"#,
            r#"{"expires":0,"expiry":1893456000}"#,
            r#"{"expirationDate":null,"expiry":0}"#,
            r#"{"expiry":"soon"}"#,
        ] {
            assert_eq!(end(cookie), None, "{cookie}");
        }
    }

    #[test]
    fn an_expiry_is_found_under_each_name() {
        for (cookie, seconds) in [
            (r#"{"expires":1893456000.50}"#, "1893456000.50"),
            (r#"{"expiry":1893456000}"#, "1893456000"),
            (r#"{"expirationDate":1893456000.5}"#, "1893456000.5"),
            (r#"{"expirationDate":3,"expiry":2,"expires":1}"#, "1"),
            (r#"{"expirationDate":3,"expiry":2,"expires":null}"#, "2"),
        ] {
            assert_eq!(end(cookie).as_deref(), Some(seconds), "{cookie}");
        }
    }

    #[test]
    fn expired_cookies_are_removed_with_each_name_and_unit() {
        let body = r#"{"cookies":[{"name":"a","expiry":1},{"name":"b","expirationDate":1600000000000},
            {"name":"c","expires":0},{"name":"d","expiry":1893456000},{"name":"e","expires":-5}]}"#;
        let input = create(&Bytes::from_static(body.as_bytes())).unwrap();
        let (_cleaned, report) = clean(&input.sections, UnixMillis(1_700_000_000_000)).unwrap();
        assert_eq!((report.removed, report.remaining), (2, 3));
    }

    #[test]
    fn milliseconds_become_seconds_without_a_changed_digit() {
        for (sent, seconds) in [
            ("253402300799", "253402300799"),
            ("253402300800", "253402300.8"),
            ("1893456000000", "1893456000"),
            ("1893456000123", "1893456000.123"),
            ("1893456000123.4567890", "1893456000.123456789"),
            ("1.893456000001e12", "1893456000.001"),
            ("99999999999999", "99999999999.999"),
            ("253402300799000", "253402300799"),
            ("253402300799001", "253402300799"),
            ("1e300", "253402300799"),
            ("1e400", "253402300799"),
        ] {
            let cookie = format!(r#"{{"expires":{sent}}}"#);
            assert_eq!(end(&cookie).as_deref(), Some(seconds), "{sent}");
        }
    }
}
