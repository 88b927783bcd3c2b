//! A tenant's figures by day, and their sums over shards and regions.

use std::collections::BTreeSet;

use crate::calendar::Day;
use crate::shard::DailyFigures;

/// A tenant's figures of one day.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DayUsage {
    /// The day.
    pub day: Day,
    /// The figures.
    pub figures: DailyFigures,
}

impl DayUsage {
    /// The figures of a day, from rows in order. A day without a row has the sessions and bytes of the day before.
    #[must_use]
    pub fn on(rows: &[Self], day: Day) -> DailyFigures {
        let Some(last) = rows.iter().rfind(|row| row.day <= day) else {
            return DailyFigures::default();
        };
        if last.day == day {
            return last.figures;
        }
        DailyFigures {
            live: last.figures.live,
            bytes: last.figures.bytes,
            ..DailyFigures::default()
        }
    }

    /// Adds up the rows of shards or regions from a day on. That day always has a row: it shows what the tenant had.
    pub fn sum<'a>(parts: impl IntoIterator<Item = &'a Vec<Self>>, from: Day) -> Vec<Self> {
        let parts: Vec<_> = parts.into_iter().collect();
        let days = parts.iter().copied().flatten().map(|row| row.day.max(from));
        let days: BTreeSet<Day> = days.chain([from]).collect();
        let sum = |day| {
            let figures = parts.iter().map(|rows| Self::on(rows, day));
            let figures = figures.fold(DailyFigures::default(), DailyFigures::merge);
            Self { day, figures }
        };
        days.into_iter().map(sum).collect()
    }
}
