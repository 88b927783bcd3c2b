//! Keeps a region that fails again and again from returning at once. Since format 16.
//!
//! Each loss stops the `geo-sync` writes of the region before it for the time of a failover, while a region that stays
//! lost stops none. So from its third loss within an hour, a region must first run for a while without a failure.

use std::time::Duration;

use super::{Applied, MetaState, RegionCommand, RegionState};
use crate::format::Format;

/// How long a loss counts.
const WINDOW: Duration = Duration::from_hours(1);
/// Losses within [`WINDOW`] after which a region returns as soon as it can.
const FREE_LOSSES: usize = 2;
/// Each further loss adds this to the probation.
const STEP: Duration = Duration::from_secs(30);
/// Most losses that count, which limits the probation to five minutes.
const MAX_LOSSES: usize = 12;

impl RegionState {
    /// How long the lost region must run without a failure before it returns.
    #[must_use]
    pub fn probation(&self) -> Duration {
        if self.lost.as_ref().is_none_or(|lost| lost.by_operator) {
            return Duration::ZERO;
        }
        self.recent_losses
            .iter()
            .skip(FREE_LOSSES)
            .map(|_| STEP)
            .sum()
    }
}

impl MetaState {
    /// Changes the state of a region, and notes the time of a loss that no operator has ordered.
    pub(super) fn change_region_in(&mut self, format: Format, command: RegionCommand) -> Applied {
        let before = self.losses;
        let outcome = self.change_region(command)?;
        if let RegionCommand::DeclareLost {
            region,
            renewals: Some(_),
        } = command
            && self.losses != before
            && format >= Format::WIDE_QUORUMS
        {
            let now = self.log_time;
            let recent = &mut self
                .region_states
                .entry(region)
                .or_default()
                .recent_losses
                .0;
            recent.retain(|time| now.since(*time) < WINDOW);
            recent.insert(0, now);
            recent.truncate(MAX_LOSSES);
        }
        Ok(outcome)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::RegionId;
    use crate::meta::RegionRecord;

    /// The probations, in seconds, after losses with these minutes before each.
    fn probations(format: Format, gaps: &[u64]) -> Vec<u64> {
        let [region, other] = [1, 2].map(|number| RegionId::new(number).unwrap());
        let mut meta = MetaState {
            regions: [region, other]
                .map(|id| (id, RegionRecord::new("region", 1)))
                .into(),
            ..MetaState::default()
        };
        let lose = RegionCommand::DeclareLost {
            region,
            renewals: Some(0),
        };
        let after = |minutes: &u64| {
            meta.region_states.entry(region).or_default().lost = None;
            meta.log_time = meta.log_time.plus(Duration::from_mins(*minutes));
            // Several nodes declare each loss.
            for _ in 0..2 {
                meta.change_region_in(format, lose).unwrap();
            }
            meta.region_state(region).probation().as_secs()
        };
        gaps.iter().map(after).collect()
    }

    #[test]
    fn the_probation_grows_with_the_losses_of_the_last_hour() {
        assert_eq!(
            probations(Format::WIDE_QUORUMS, &[1, 1, 1, 1, 60]),
            [0, 0, 30, 60, 0]
        );
        assert_eq!(probations(Format::WIDE_QUORUMS, &[1; 20]).pop(), Some(300));
        assert_eq!(probations(Format(15), &[1; 4]), [0; 4]);
    }
}
