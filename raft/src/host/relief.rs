//! Decides whether a node with a slow processor gives up its leaderships.
//!
//! That helps if the node alone is slow. If the region has too much load, it harms: the nodes that take over become
//! slow in turn, the first one recovers because it is idle, and all leaderships go from node to node together. So a
//! node gives them up only if the others have time, and if most nodes of the region still lead then.

use std::time::Duration;

use tokio::time::Instant;

/// After other nodes have taken their leaderships back, so much time passes until this node's load has settled.
const SETTLE_TIME: Duration = Duration::from_secs(8);

/// How fast disk or processor are at one check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Speed {
    Slow,
    /// Neither slow nor fast: the node's health does not change.
    Between,
    Fast,
}

impl Speed {
    /// Rates a measured value: from `slow` on it is slow, and below `fast` it is fast.
    pub(super) fn of<T: PartialOrd>(value: &T, slow: &T, fast: &T) -> Self {
        if value >= slow {
            Self::Slow
        } else if value < fast {
            Self::Fast
        } else {
            Self::Between
        }
    }
}

/// What a node knows of the other nodes of its region that store sessions and answer.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Others {
    /// How many there are.
    pub(crate) all: usize,
    /// How many of them give their leaderships away, for any reason.
    pub(crate) not_leading: usize,
    /// How many of them lack processor time.
    pub(crate) slow: usize,
}

/// Whether a node has given up its leaderships because of its processor.
#[derive(Debug, Default)]
pub(super) struct Relief {
    is_relieved: bool,
    /// The last time at which the region could not spare this node, because too many others did not lead.
    needed_at: Option<Instant>,
}

impl Relief {
    /// Takes the result of a check, and returns whether the node gives up its leaderships. `is_unhealthy` lasts for
    /// some time after the processor has recovered; `speed` is the last measurement.
    pub(super) fn after(
        &mut self,
        is_unhealthy: bool,
        speed: Speed,
        others: Others,
        now: Instant,
    ) -> bool {
        if others.not_leading > 0 && others.not_leading * 2 >= others.all {
            self.needed_at = Some(now);
        }
        let is_needed = self.needed_at.is_some_and(|at| now - at < SETTLE_TIME);
        let others_have_time = others.slow * 2 < others.all;
        let begins = speed == Speed::Slow && others_have_time && !is_needed;
        self.is_relieved = is_unhealthy && (self.is_relieved || begins);
        self.is_relieved
    }
}

#[cfg(test)]
mod tests {
    use super::Speed::{Fast, Slow};
    use super::*;

    const fn others(all: usize, not_leading: usize, slow: usize) -> Others {
        Others {
            all,
            not_leading,
            slow,
        }
    }

    #[test]
    fn a_slow_node_gives_up_its_leaderships_only_if_most_others_can_take_them() {
        let gives_up = |others| Relief::default().after(true, Slow, others, Instant::now());
        assert!(gives_up(others(2, 0, 0)));
        assert!(gives_up(others(1, 0, 0)), "the third node is dead");
        assert!(!gives_up(others(0, 0, 0)), "it is alone");
        assert!(!gives_up(others(2, 0, 1)), "two of three are slow");
        assert!(!gives_up(others(2, 1, 0)), "one node would lead everything");
        assert!(gives_up(others(4, 1, 1)), "three of five still lead");
        assert!(!gives_up(others(4, 2, 0)));
    }

    #[test]
    fn a_node_that_gave_them_up_takes_them_back_when_it_is_healthy() {
        let (mut relief, now) = (Relief::default(), Instant::now());
        assert!(relief.after(true, Slow, others(2, 0, 0), now));
        assert!(relief.after(true, Fast, others(2, 0, 2), now), "it is idle");
        assert!(!relief.after(false, Fast, others(2, 0, 2), now));
    }

    #[test]
    fn a_node_that_was_slow_from_the_load_of_another_keeps_its_leaderships_when_that_one_is_back() {
        let (mut relief, began) = (Relief::default(), Instant::now());
        assert!(!relief.after(true, Slow, others(2, 1, 0), began));
        let mut check = |speed, after| relief.after(true, speed, others(2, 0, 0), began + after);
        assert!(!check(Slow, SETTLE_TIME / 2), "it still leads too much");
        assert!(!check(Fast, SETTLE_TIME), "its own share is not too much");
        assert!(check(Slow, SETTLE_TIME * 2), "it is slow by itself");
    }
}
