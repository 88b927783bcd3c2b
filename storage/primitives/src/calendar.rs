//! Days and months in UTC, for meters and invoices.
//!
//! Both are counted from 1970-01-01, so their order is the order of time. Nothing here reads the current date.

use std::fmt;
use std::str::FromStr;

use bincode::{Decode, Encode};

use crate::date::{civil, days_from_civil};
use crate::id::InvalidId;
use crate::time::UnixMillis;

const MILLIS_PER_DAY: u64 = 86_400_000;

/// A day in UTC, counted from 1970-01-01.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct Day(pub u32);

impl Day {
    /// The day of a point in time.
    #[must_use]
    pub fn of(time: UnixMillis) -> Self {
        Self(u32::try_from(time.0 / MILLIS_PER_DAY).unwrap_or(u32::MAX))
    }

    /// The first millisecond.
    #[must_use]
    pub fn start(self) -> UnixMillis {
        UnixMillis(u64::from(self.0).saturating_mul(MILLIS_PER_DAY))
    }

    /// The next day.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// The month of the day.
    #[must_use]
    pub fn month(self) -> Month {
        Month::of(self.start())
    }
}

impl fmt::Display for Day {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (year, month, day) = civil(i64::from(self.0));
        write!(f, "{year:04}-{month:02}-{day:02}")
    }
}

impl FromStr for Day {
    type Err = InvalidId;

    /// As in `2026-11-28`.
    fn from_str(text: &str) -> Result<Self, InvalidId> {
        let (month, day) = text.rsplit_once('-').ok_or(InvalidId)?;
        let (year, month) = year_and_month(month)?;
        let days = days_from_civil(year, month, digits(day, 2)?).ok_or(InvalidId)?;
        u32::try_from(days).map(Self).map_err(|_early| InvalidId)
    }
}

/// A month in UTC, counted from January 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct Month(pub u16);

impl Month {
    /// The month of a point in time.
    #[must_use]
    pub fn of(time: UnixMillis) -> Self {
        let days = i64::from(Day::of(time).0);
        let (year, month, _) = civil(days);
        Self::from_civil(year, month).unwrap_or(Self(u16::MAX))
    }

    fn from_civil(year: i64, month: i64) -> Option<Self> {
        let months = year.checked_sub(1970)?.checked_mul(12)?;
        let months = months.checked_add(month)?.checked_sub(1)?;
        u16::try_from(months).ok().map(Self)
    }

    /// The first millisecond.
    #[must_use]
    pub fn start(self) -> UnixMillis {
        let (year, month) = self.civil();
        let days = days_from_civil(year, month, 1).unwrap_or(0);
        Day(u32::try_from(days).unwrap_or(0)).start()
    }

    /// The first millisecond after the month.
    #[must_use]
    pub fn end(self) -> UnixMillis {
        self.next().start()
    }

    /// The next month.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// The month before.
    #[must_use]
    pub const fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }

    /// The number of its days.
    #[must_use]
    pub fn days(self) -> u32 {
        Day::of(self.end())
            .0
            .saturating_sub(Day::of(self.start()).0)
    }

    fn civil(self) -> (i64, i64) {
        let months = i64::from(self.0);
        let year = months.div_euclid(12).saturating_add(1970);
        (year, months.rem_euclid(12).saturating_add(1))
    }
}

impl fmt::Display for Month {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (year, month) = self.civil();
        write!(f, "{year:04}-{month:02}")
    }
}

impl FromStr for Month {
    type Err = InvalidId;

    /// As in `2026-11`.
    fn from_str(text: &str) -> Result<Self, InvalidId> {
        let (year, month) = year_and_month(text)?;
        if !(1..=12).contains(&month) {
            return Err(InvalidId);
        }
        Self::from_civil(year, month).ok_or(InvalidId)
    }
}

fn year_and_month(text: &str) -> Result<(i64, i64), InvalidId> {
    let (year, month) = text.split_once('-').ok_or(InvalidId)?;
    Ok((digits(year, 4)?, digits(month, 2)?))
}

fn digits(text: &str, count: usize) -> Result<i64, InvalidId> {
    let all = text.len() == count && text.bytes().all(|byte| byte.is_ascii_digit());
    let number = all.then(|| text.parse().ok()).flatten();
    number.ok_or(InvalidId)
}

/// A set of months: the newest one, and any of the seven before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct MonthSet(Option<(Month, u8)>);

impl MonthSet {
    /// How many months before the newest one have a bit.
    const BEFORE: u16 = 7;

    /// Whether the set has this month. It says yes for every month that is more than seven before the newest one,
    /// because such a month is not billed any more.
    #[must_use]
    pub fn contains(&self, month: Month) -> bool {
        let Some((newest, before)) = self.0 else {
            return false;
        };
        match newest.0.checked_sub(month.0) {
            None => false,
            Some(0) => true,
            Some(back) if back <= Self::BEFORE => before & bit(back) != 0,
            Some(_) => true,
        }
    }

    /// The newest month.
    #[must_use]
    pub fn newest(&self) -> Option<Month> {
        self.0.map(|(newest, _)| newest)
    }

    /// Adds a month. Returns whether it was new.
    pub fn insert(&mut self, month: Month) -> bool {
        if self.contains(month) {
            return false;
        }
        self.0 = Some(match self.0 {
            None => (month, 0),
            Some((newest, before)) if month < newest => {
                (newest, before | bit(newest.0.saturating_sub(month.0)))
            }
            Some((newest, before)) => {
                let by = month.0.saturating_sub(newest.0);
                let moved = u16::from(before).checked_shl(by.into()).unwrap_or(0);
                let old = u8::try_from(moved & 0xFF).unwrap_or(0);
                (month, old | bit(by))
            }
        });
        true
    }
}

/// The bit of the month that is `back` months before the newest one; `back` is 1 or more.
fn bit(back: u16) -> u8 {
    let at = u32::from(back.saturating_sub(1));
    1_u8.checked_shl(at).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::date::parse_date;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    #[test]
    fn a_month_begins_and_ends_at_midnight_of_utc() {
        let at = |text: &str| parse_date(text).expect("a date");
        let month: Month = "2028-02".parse().expect("a month");
        assert_eq!(month.start(), at("2028-02-01T00:00:00.000Z"));
        assert_eq!(month.end(), at("2028-03-01T00:00:00.000Z"));
        let last = at("2028-02-29T23:59:59.999Z");
        assert_eq!(Month::of(last), month);
        assert_eq!(Month::of(month.end()), month.next());
        assert_eq!(Day::of(last).to_string(), "2028-02-29");
        assert_eq!(Day::of(last).month(), month);
        assert_eq!("2028-02-29".parse(), Ok(Day::of(last)));
        assert_eq!(
            Month::of(at("1999-12-31T23:59:59Z")).next().to_string(),
            "2000-01"
        );
    }

    #[test]
    fn invalid_months_and_days_are_refused() {
        for text in [
            "",
            "2026",
            "2026-13",
            "2026-00",
            "26-01",
            "2026-1",
            "1969-12",
            "2026-01-01",
            "+026-01",
        ] {
            assert_eq!(text.parse::<Month>(), Err(InvalidId), "{text}");
        }
        for text in [
            "",
            "2026-02-29",
            "2026-01",
            "2026-01-1",
            "2026-1-01",
            "1969-12-31",
            "a-b-c",
        ] {
            assert_eq!(text.parse::<Day>(), Err(InvalidId), "{text}");
        }
    }

    proptest! {
        #[test]
        fn months_round_trip_through_text_and_are_contiguous(number in 0..4000_u16) {
            let month = Month(number);
            let last = UnixMillis(month.end().0.saturating_sub(1));
            prop_assert_eq!(month.to_string().parse(), Ok(month));
            prop_assert_eq!(Month::of(month.start()), month);
            prop_assert_eq!(Month::of(last), month);
        }

        #[test]
        fn a_set_has_exactly_the_inserted_months_of_its_range(
            inserted in prop::collection::vec(100..120_u16, 1..12), asked in 100..125_u16,
        ) {
            let mut months = MonthSet::default();
            let mut known = BTreeSet::new();
            for month in inserted {
                let newest = known.last().copied().unwrap_or(0);
                let in_range = month.saturating_add(MonthSet::BEFORE) >= newest;
                let new = months.insert(Month(month));
                prop_assert_eq!(new, in_range && !known.contains(&month));
                known.insert(month);
            }
            let newest = known.last().copied().unwrap_or(0);
            if asked.saturating_add(MonthSet::BEFORE) >= newest {
                prop_assert_eq!(months.contains(Month(asked)), known.contains(&asked));
            } else {
                prop_assert!(months.contains(Month(asked)));
            }
            prop_assert_eq!(months.newest(), Some(Month(newest)));
        }
    }
}
