//! Reads a time in the past as people write it: `2h ago`, `yesterday`, a date, or a time with its zone.
//!
//! A time without a zone is refused, because a guess could restore the wrong login.

use std::time::Duration;

use model::date::parse_date;
use model::time::UnixMillis;

const DAY_MILLIS: u64 = 86_400_000;
/// How far a client's clock may be ahead.
const MAX_CLOCK_SKEW: Duration = Duration::from_mins(1);

/// Why a text is refused. The message continues a sentence about the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum BadTime {
    #[error(
        "is not valid: use `last-good`, a version such as `1.7`, or a time such as `2h ago`, `yesterday` or `2026-11-30 14:00+01:00`"
    )]
    Malformed,
    #[error("has no time zone: add `Z` for UTC, or an offset such as `+01:00`")]
    NoZone,
    #[error("is in the future: choose a past time. A date means the end of its day in UTC")]
    Future,
}

pub(super) fn parse(text: &str, now: UnixMillis) -> Result<UnixMillis, BadTime> {
    let text = text.to_ascii_uppercase();
    if text == "YESTERDAY" {
        return Ok(UnixMillis(now.0.saturating_sub(now.0 % DAY_MILLIS + 1)));
    }
    if let Some(span) = span(text.strip_suffix("AGO").unwrap_or(&text)) {
        return Ok(now.minus(span));
    }
    let time = parse_date(text.strip_suffix("UTC").unwrap_or(&text)).ok_or(BadTime::Malformed)?;
    let time = match text.split_once(':') {
        Some((_, rest))
            if ["Z", "+", "-", "UTC", "GMT"]
                .iter()
                .any(|zone| rest.contains(zone)) =>
        {
            time
        }
        Some(_) => return Err(BadTime::NoZone),
        None if text.len() >= "2026-11-30".len() => UnixMillis(time.0 + DAY_MILLIS - 1),
        None => return Err(BadTime::Malformed),
    };
    if time > now.plus(MAX_CLOCK_SKEW) {
        return Err(BadTime::Future);
    }
    Ok(time)
}

/// A span in upper case, such as `2 HOURS` or `1H30M`.
fn span(mut text: &str) -> Option<Duration> {
    let mut seconds = 0_u64;
    loop {
        let (number, rest) = text.split_at(text.find(|char: char| !char.is_ascii_digit())?);
        let end = rest.find(|char: char| char.is_ascii_digit());
        let (unit, rest) = rest.split_at(end.unwrap_or(rest.len()));
        let unit = match unit.trim() {
            "S" | "SEC" | "SECS" | "SECOND" | "SECONDS" => 1,
            "M" | "MIN" | "MINS" | "MINUTE" | "MINUTES" => 60,
            "H" | "HOUR" | "HOURS" => 3_600,
            "D" | "DAY" | "DAYS" => 86_400,
            "W" | "WEEK" | "WEEKS" => 604_800,
            _ => return None,
        };
        seconds = seconds.checked_add(number.parse::<u64>().ok()?.checked_mul(unit)?)?;
        if rest.is_empty() {
            return Some(Duration::from_secs(seconds));
        }
        text = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_people_write_them_and_never_guessed() {
        let at = |text: &str| parse_date(text).unwrap();
        for (text, expected) in [
            ("2h ago", Ok("2026-11-30 10:00")),
            ("1h30m", Ok("2026-11-30 10:30")),
            ("1 day 5 minutes ago", Ok("2026-11-29 11:55")),
            ("Yesterday", Ok("2026-11-29 23:59:59.999")),
            ("2026-11-28", Ok("2026-11-28 23:59:59.999")),
            ("2026-11-30 09:00 +01:00", Ok("2026-11-30 08:00")),
            ("2026-11-30 09:00 UTC", Ok("2026-11-30 09:00")),
            ("2026-11-30T09:00:00.123Z", Ok("2026-11-30 09:00:00.123")),
            ("Mon, 30 Nov 2026 09:00:00 GMT", Ok("2026-11-30 09:00")),
            ("2026-11-30 09:00", Err(BadTime::NoZone)),
            ("2026-11-30", Err(BadTime::Future)),
            ("", Err(BadTime::Malformed)),
            ("7", Err(BadTime::Malformed)),
            ("2025", Err(BadTime::Malformed)),
            ("1 month ago", Err(BadTime::Malformed)),
            ("9999999999999999999w", Err(BadTime::Malformed)),
        ] {
            assert_eq!(
                parse(text, at("2026-11-30 12:00")),
                expected.map(at),
                "{text}"
            );
        }
    }
}
