//! Reads the expiry of a cookie as tools, people and spreadsheets write it.
//!
//! A text that could mean two points in time, such as `01/02/2030`, is refused.

use std::ops::Range;

use super::super::clean::{expiry_text, seconds};
use super::super::text::Text;
use primitives::date::parse_date;
use primitives::time::UnixMillis;

/// What an expiry may be, for errors.
pub(super) const EXPECTED: &str = "seconds or milliseconds since 1970, 0 for a session cookie, or a date that \
     has one meaning, as in 2030-01-31T12:00:00Z";

/// The expiry of a cookie that is valid until the browser closes.
pub(super) const NO_END: &str = "-1";

/// The years 1990 to 2200, in seconds. Another expiry is probably a mistake.
const LIKELY_SECONDS: Range<f64> = 631_152_000.0..7_289_654_400.0;

/// The years 1990 to 2200, in days since 1900, as spreadsheets count them.
const SPREADSHEET_DAYS: Range<f64> = 32_874.0..109_940.0;

/// What an expiry in seconds was meant to be, if it is a date in a spelling that looks like a number. Taken as seconds,
/// it would end the cookie in 1970 or in 600 years.
pub(super) fn mistaken_date(end: f64) -> Option<&'static str> {
    if SPREADSHEET_DAYS.contains(&end) {
        return Some("a spreadsheet's count of days, or a duration");
    }
    // `YYYYMMDD`, or `YYYYMMDDhhmmss` after it was taken for milliseconds.
    if !(19_900_101.0..22_010_101.0).contains(&end) && !(19_900_101e3..22_010_101e3).contains(&end)
    {
        return None;
    }
    let digits = end.to_string();
    let (month, day) = (digits.get(4..6)?, digits.get(6..8)?);
    (("01"..="12").contains(&month) && ("01"..="31").contains(&day))
        .then_some("a date without separators")
}

/// The warning for an expiry in seconds that is probably a mistake.
pub(super) fn doubt(end: f64) -> Option<&'static str> {
    (!LIKELY_SECONDS.contains(&end)).then_some(if end < LIKELY_SECONDS.start {
        "cookies expired before 1990, so browsers drop them (an expiry counts seconds since 1970)"
    } else {
        "cookies expire after the year 2200, which may be a mistake (an expiry counts seconds since 1970)"
    })
}

/// A JSON number in any unit that a document may have, as seconds or [`NO_END`].
pub(super) fn of_number(number: &[u8]) -> String {
    let seconds = expiry_text(&[(Text::new(b"expires", false), number)]);
    seconds.map_or_else(
        || NO_END.to_owned(),
        |it| String::from_utf8_lossy(&it).into_owned(),
    )
}

/// A point in time as seconds. 1970 becomes its first second, because 0 would mean a session cookie.
pub(super) fn of_time(time: UnixMillis) -> String {
    let latest = UnixMillis(253_402_300_799_000);
    seconds(time.clamp(UnixMillis(1000), latest)).to_string()
}

/// The end of a cookie that arrived at `time` with this `Max-Age`.
pub(super) fn after(time: UnixMillis, max_age: i64) -> UnixMillis {
    match u64::try_from(max_age) {
        Ok(age @ 1..) => UnixMillis(time.0.saturating_add(age.saturating_mul(1000))),
        Ok(0) | Err(_) => UnixMillis(0),
    }
}

/// The `Expires` of a `Set-Cookie` header as seconds. Its year may have two digits (RFC 6265, section 5.1.1).
pub(super) fn of_cookie_date(text: &str) -> Option<String> {
    let with_century = || {
        let words = text.split([' ', ',', '-']).filter(|it| !it.is_empty());
        let words: Vec<&str> = words.take(5).collect();
        let [_weekday, day, month, year, time]: [&str; 5] = words.try_into().ok()?;
        let century = if year >= "70" { "19" } else { "20" };
        date(&format!("{day} {month} {century}{year} {time}"))
    };
    let end = date(text).or_else(with_century)?;
    Some(of_number(end.to_string().as_bytes()))
}

/// A number or a date in a text, as seconds or [`NO_END`]. `None` if the text is neither.
pub(super) fn of_text(text: &str) -> Option<String> {
    // Spreadsheets mark a number as text with an apostrophe.
    let text = text.trim().trim_start_matches('\'');
    let words = ["", "session", "null", "none", "infinity"];
    // Scripts turn the 0 of a session cookie in Chrome's database into the start of its clock.
    if words.iter().any(|word| text.eq_ignore_ascii_case(word)) || text.starts_with("1601-01-01") {
        return Some(NO_END.to_owned());
    }
    let number = number(text).or_else(|| date(text))?;
    Some(of_number(number.to_string().as_bytes()))
}

/// A number with a decimal point or comma, and with or without separators of thousands.
fn number(text: &str) -> Option<f64> {
    let finite = |text: &str| text.parse().ok().filter(|it: &f64| it.is_finite());
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|it| it.is_ascii_digit());
    for separator in [',', '.', ' ', '\'', '\u{2019}', '_', '\u{a0}', '\u{202f}'] {
        let point = |char: char| matches!(char, '.' | ',') && char != separator;
        let (whole, fraction) = text.split_once(point).unwrap_or((text, "0"));
        let mut groups = whole.split(separator);
        let has_head = groups
            .next()
            .is_some_and(|it| is_digits(it) && it.len() <= 3);
        if has_head && whole.contains(separator) && groups.all(|it| is_digits(it) && it.len() == 3)
        {
            // One separator could also be a decimal one.
            let is_clear = whole.matches(separator).count() > 1;
            let plain = format!("{}.{fraction}", whole.replace(separator, ""));
            return finite(&plain).filter(|_| is_clear);
        }
    }
    finite(&text.replacen(',', ".", 1))
}

/// A date in seconds. A time without a zone is in UTC.
fn date(text: &str) -> Option<f64> {
    let time = parse_date(text).or_else(|| parse_date(&in_iso_order(text)?))?;
    // A date up to 1970 is in the past, whereas 0 would mean a session cookie.
    Some(seconds(time).max(1.0))
}

const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];
const WEEKDAYS: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];

/// Rewrites `31.01.2030 12:00`, `1/31/2030 1:00 PM`, `Thu, 31-Jan-2030 12:00:00 GMT` and the like in ISO 8601.
fn in_iso_order(text: &str) -> Option<String> {
    // JavaScript appends the zone's name in parentheses.
    let text = text.split('(').next()?.to_ascii_lowercase();
    let (mut parts, mut time, mut zone, mut half) = (Vec::new(), None, "", None);
    for word in text
        .split([' ', ',', '\u{202f}'])
        .filter(|it| !it.is_empty())
        .take(16)
    {
        let offset = word.trim_start_matches("gmt").trim_start_matches("utc");
        if matches!(word, "am" | "pm") {
            half = Some(word);
        } else if time.is_some() && (offset.is_empty() || offset.starts_with(['+', '-'])) {
            zone = offset;
        } else if word.contains(':') && time.is_none() {
            time = word.split_once(':');
        } else if !WEEKDAYS.iter().any(|day| word.starts_with(day)) {
            parts.extend(
                word.split(['-', '/', '.'])
                    .filter(|it| !it.is_empty())
                    .take(4),
            );
        }
    }
    let (year, month, day) = calendar_day(
        parts.try_into().ok()?,
        text.contains('/') || text.contains('-'),
    )?;
    let (hour, rest) = time.unwrap_or(("0", "00"));
    let hour: u32 = hour.parse().ok()?;
    let hour = match half {
        Some(_) if hour > 12 => return None,
        Some("pm") => (hour % 12).saturating_add(12),
        Some(_) => hour % 12,
        None => hour,
    };
    Some(format!("{year}-{month:02}-{day:02}T{hour:02}:{rest}{zone}"))
}

/// Year, month and day. With `is_either_order`, the month may stand before the day; with dots it never does.
fn calendar_day(
    [first, second, third]: [&str; 3],
    is_either_order: bool,
) -> Option<(&str, usize, usize)> {
    let named = |word: &str| {
        let place = MONTHS
            .iter()
            .position(|month| word.len() >= 3 && month.starts_with(word));
        place.map(|place| place.saturating_add(1))
    };
    let count = |word: &str| word.parse::<usize>().ok();
    if first.len() == 4 && count(first).is_some() {
        return Some((
            first,
            named(second).or_else(|| count(second))?,
            count(third)?,
        ));
    }
    let (month, day) = match (named(first), named(second)) {
        (Some(month), _) => (month, count(second)?),
        (None, Some(month)) => (month, count(first)?),
        (None, None) => match (count(first)?, count(second)?) {
            (day, month) if day > 12 || day == month || !is_either_order => (month, day),
            (month, day) if day > 12 => (month, day),
            _ => return None,
        },
    };
    (third.len() == 4).then_some((third, month, day))
}

#[cfg(test)]
mod tests {
    use super::of_text;

    #[test]
    fn every_spelling_of_an_expiry_gives_the_same_second() {
        for text in [
            "1896091200",
            " 1896091200.0 ",
            "1896091200,00",
            "1896091200000",
            "1.8960912E+09",
            "1,8960912e9",
            "1,896,091,200",
            "1.896.091.200,0",
            "1 896 091 200",
            "'1896091200",
            "2030-01-31T12:00:00Z",
            "2030-01-31 13:00:00+01:00",
            "2030-01-31 12:00:00 UTC",
            "2030/1/31 12:00",
            "31.01.2030 12:00",
            "1/31/2030 12:00 PM",
            "31/01/2030 12:00:00",
            "Thu, 31 Jan 2030 12:00:00 GMT",
            "THU, 31-JAN-2030 12:00:00 GMT",
            "January 31, 2030 12:00",
            "Thu Jan 31 12:00:00 2030",
            "Thu Jan 31 2030 07:00:00 GMT-0500 (Eastern Standard Time)",
        ] {
            assert_eq!(of_text(text).as_deref(), Some("1896091200"), "{text}");
        }
        for text in ["", "0", "0.00", "-1", "Session", "NULL"] {
            assert_eq!(of_text(text).as_deref(), Some("-1"), "{text}");
        }
    }

    #[test]
    fn an_expiry_without_one_meaning_is_refused() {
        for text in [
            "soon",
            "01/02/2030",
            "1/31/30",
            "1,234",
            "NaN",
            "inf",
            "31.02.2030",
            "2030-01-31 12:00 EST",
        ] {
            assert_eq!(of_text(text), None, "{text}");
        }
    }
}
