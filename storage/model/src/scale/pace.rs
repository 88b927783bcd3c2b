//! When a step may be taken. This is all that the autoscaler remembers, and losing it only delays a step.

use std::cmp::Ordering;
use std::time::Duration;

use super::{Decision, Policy};

/// For how many pauses after a step up there is no step down.
const PAUSES_AFTER_GROWTH: u32 = 3;

/// What earlier decisions have seen. A new one waits for a whole pause, because a step may just have been taken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pace {
    /// The number at the last decision without a fault.
    count: Option<u32>,
    /// When that number was first seen.
    changed_at: Duration,
    grown_at: Option<Duration>,
    fault_at: Option<Duration>,
    /// Since when each decision has been for a step down.
    low_since: Option<Duration>,
}

impl Pace {
    pub(super) const fn note_fault(&mut self, now: Duration) {
        self.fault_at = Some(now);
        self.low_since = None;
    }

    /// Notes a decision, and returns how long its step has to wait.
    pub(super) fn wait(&mut self, policy: &Policy, step: &Decision, now: Duration) -> Duration {
        if self.count != Some(step.present) {
            if self.count.is_some_and(|before| before < step.present) {
                self.grown_at = Some(now);
            }
            (self.count, self.changed_at) = (Some(step.present), now);
            self.low_since = None;
        }
        let is_down = step.wanted < step.present;
        self.low_since = is_down.then(|| self.low_since.unwrap_or(now));
        let left = |since: Option<Duration>, span: Duration| {
            since.map_or(Duration::ZERO, |at| {
                at.saturating_add(span).saturating_sub(now)
            })
        };
        // Until a window has passed, the load includes what the fault has cost.
        let any = left(Some(self.changed_at), policy.pause).max(left(self.fault_at, policy.window));
        match step.wanted.cmp(&step.present) {
            Ordering::Equal => Duration::ZERO,
            Ordering::Greater => any,
            Ordering::Less => {
                let after_growth = policy.pause.saturating_mul(PAUSES_AFTER_GROWTH);
                any.max(left(self.low_since, policy.pause))
                    .max(left(self.grown_at, after_growth))
            }
        }
    }
}
