//! Decides whether the next log entry waits a moment, so that more commands share it.
//!
//! Clients that send one request after another return soon after their answer. If each entry were proposed at once, it
//! would take only the commands that arrived during the last one. The clients would split into two groups that never
//! share an entry, and there would be two entries instead of one, each with its messages, syncs and commits.
//!
//! So an entry waits for the clients that the last entry answered and for those that already waited then. It waits at
//! most twice the time that the last entry took, and at most [`MAX_DELAY`]. It waits only if the last entry answered at
//! least [`MIN_ANSWERED`] commands, because with fewer the delay costs more than it saves, and only while most answered
//! clients do return in time. The returning clients are counted also when no entry waits.

use std::time::Duration;

use tokio::time::Instant;

/// The longest delay. Clients would notice a longer one, and 20 ms give no more writes a second.
const MAX_DELAY: Duration = Duration::from_millis(6);
/// The last entry must have answered at least this many commands for the next one to wait.
const MIN_ANSWERED: usize = 4;
/// At least this many of a thousand answered clients must return in time for an entry to wait.
const MIN_RETURN_RATE: usize = 500;

/// The state from which the delay of the next entry is computed.
#[derive(Debug, Default)]
pub(super) struct BatchDelay {
    /// The end of the delay. `None` before the first entry.
    until: Option<Instant>,
    /// The number of commands that are expected: those that the last entry answered, and those that waited then.
    expected: usize,
    /// The number of commands that the last entry answered.
    answered: usize,
    /// The number of commands that have arrived in time since then.
    returned: usize,
    /// Of a thousand answered clients, how many returned in time (a moving average).
    return_rate: usize,
}

impl BatchDelay {
    /// Records that an entry has answered `answered` commands after the time `took`, while `waiting` others waited.
    pub(super) fn entry_answered(
        &mut self,
        answered: usize,
        waiting: usize,
        took: Duration,
        now: Instant,
    ) {
        let return_rate = 1000 * self.returned.min(self.answered) / self.answered.max(1);
        self.return_rate = (3 * self.return_rate + return_rate) / 4;
        self.until = Some(now + (2 * took).min(MAX_DELAY));
        self.expected = answered + waiting;
        self.answered = answered;
        self.returned = 0;
    }

    /// Records that a command has arrived.
    pub(super) fn command_arrived(&mut self, now: Instant) {
        self.returned += usize::from(self.until.is_some_and(|until| now < until));
    }

    /// Until when the `waiting` commands should wait for more. `None` if they should be proposed now.
    pub(super) fn wait_until(&self, waiting: usize, now: Instant) -> Option<Instant> {
        let pays_off = self.answered >= MIN_ANSWERED && self.return_rate >= MIN_RETURN_RATE;
        let should_wait = pays_off && waiting < self.expected;
        self.until.filter(|until| should_wait && now < *until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOOK: Duration = Duration::from_millis(2);

    #[test]
    fn an_entry_waits_only_for_clients_that_return_in_time() {
        let start = Instant::now();
        let mut delay = BatchDelay::default();
        assert_eq!(
            delay.wait_until(1, start),
            None,
            "no entry was answered yet"
        );
        let mut now = start;
        for _ in 0..6 {
            delay.entry_answered(4, 3, TOOK, now);
            for _ in 0..4 {
                delay.command_arrived(now + TOOK);
            }
            now += 3 * TOOK;
        }
        delay.entry_answered(4, 3, TOOK, now);
        assert_eq!(delay.wait_until(3, now), Some(now + 2 * TOOK));
        assert_eq!(delay.wait_until(6, now), Some(now + 2 * TOOK));
        assert_eq!(delay.wait_until(7, now), None, "all clients are back");
        assert_eq!(
            delay.wait_until(3, now + 2 * TOOK),
            None,
            "the delay has ended"
        );
        for _ in 0..6 {
            // The clients return too late to be waited for.
            delay.command_arrived(now + 2 * TOOK);
            now += 3 * TOOK;
            delay.entry_answered(4, 3, TOOK, now);
        }
        assert_eq!(delay.wait_until(3, now), None);
    }

    #[test]
    fn a_few_commands_never_wait() {
        for few in 1..MIN_ANSWERED {
            let mut now = Instant::now();
            let mut delay = BatchDelay::default();
            for _ in 0..10 {
                delay.entry_answered(few, few, TOOK, now);
                for _ in 0..few {
                    delay.command_arrived(now + TOOK);
                }
                assert_eq!(delay.wait_until(few, now + TOOK), None);
                now += 3 * TOOK;
            }
        }
    }

    #[test]
    fn no_delay_exceeds_the_maximum() {
        let now = Instant::now();
        let mut delay = BatchDelay {
            return_rate: 1000,
            ..BatchDelay::default()
        };
        delay.answered = MIN_ANSWERED;
        delay.returned = MIN_ANSWERED;
        delay.entry_answered(MIN_ANSWERED, 9, Duration::from_secs(1), now);
        assert_eq!(delay.wait_until(1, now), Some(now + MAX_DELAY));
    }
}
