//! When and where the cluster backs itself up, and which backups stay.

use std::fmt;

use serde::Deserialize;

use super::Span;

const DAY: i64 = 24 * 60 * 60;

/// Scheduled backups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct BackupConfig {
    /// The absolute path of a folder, or a bucket as in `s3://bucket/psp`. It needs `secrets.operator_key`. Default: the
    /// node runs no backups.
    pub to: Option<String>,
    /// A time of each day in UTC, as in `03:00`, or an interval from `1m` to `168h`, as in `6h`. Default: `03:00`.
    pub schedule: Option<Schedule>,
    /// The backups that stay after each run. A period counts only if it has one.
    pub keep: Keep,
}

/// The backups that stay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Keep {
    /// So many of the newest, and at least one. Default: `3`.
    pub last: u16,
    /// The newest one of so many days, in UTC. Default: `7`.
    pub daily: u16,
    /// The same for weeks, which begin on Monday. Default: `4`.
    pub weekly: u16,
    /// The same for months. Default: `12`.
    pub monthly: u16,
}

impl Default for Keep {
    fn default() -> Self {
        Self {
            last: 3,
            daily: 7,
            weekly: 4,
            monthly: 12,
        }
    }
}

/// The times of runs: the seconds between two, and the first one in seconds since 1970.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Schedule(i64, i64);

impl Default for Schedule {
    fn default() -> Self {
        Self(DAY, 3 * 60 * 60)
    }
}

impl fmt::Debug for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "every {} s from {} s", self.0, self.1)
    }
}

impl Schedule {
    /// The first time after this one, in seconds since 1970.
    #[must_use]
    pub const fn next_after(self, time: i64) -> i64 {
        let Self(interval, first) = self;
        time - (time - first).rem_euclid(interval) + interval
    }

    fn read(text: &str) -> Option<Self> {
        if let Some((hour, minute)) = text.split_once(':') {
            // TOML spells a time with its seconds.
            let minute = minute.strip_suffix(":00").unwrap_or(minute);
            let (hour, minute): (u8, u8) = (hour.parse().ok()?, minute.parse().ok()?);
            return (hour < 24 && minute < 60)
                .then(|| Self(DAY, (i64::from(hour) * 60 + i64::from(minute)) * 60));
        }
        let seconds = i64::try_from(text.parse::<Span>().ok()?.0.as_secs()).ok()?;
        (60..=7 * DAY)
            .contains(&seconds)
            .then_some(Self(seconds, 0))
    }
}

impl TryFrom<String> for Schedule {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        Self::read(text.trim()).ok_or_else(|| format!("`{text}` is no schedule: use a time of the day in UTC, as in `03:00`, or an interval from `1m` to `168h`"))
    }
}

#[test]
fn a_schedule_is_a_time_of_the_day_or_an_interval() {
    let next = |text: &str, time| Schedule::read(text).map(|schedule| schedule.next_after(time));
    assert_eq!(next("3:30", DAY), Some(DAY + 12_600));
    assert_eq!(next("03:30", 12_600), Some(DAY + 12_600));
    assert_eq!(next("03:30:00", 0), Some(12_600));
    assert_eq!(next("6h", DAY + 1), Some(DAY + 21_600));
    for wrong in ["24:00", "3", "0 3 * * *", "10s", "169h", ""] {
        assert_eq!(next(wrong, 0), None, "{wrong}");
    }
}
