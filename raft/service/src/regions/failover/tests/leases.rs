//! Leases of regions on clocks that run too fast or too slow, in virtual time.

use std::time::Duration;

use model::id::RegionId;
use model::meta::{LOSS_TIMEOUT, RENEW_INTERVAL};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::{Instant, advance};

use crate::regions::failover::failure_detector::Renewals;
use crate::regions::leases::{ClockRate, Lease};

/// The longest delay of a message.
const MAX_DELAY_MILLIS: u64 = 1500;
/// Between two steps of the simulation.
const STEP: Duration = Duration::from_millis(40);

/// A message to the meta group, or its answer.
struct Message {
    node: usize,
    asked: Instant,
    arrives: Instant,
    is_answer: bool,
}

/// A region of two nodes, the meta group, and a node of another region that watches, until it declares the region lost.
struct World {
    chance: StdRng,
    nodes: Vec<(Lease, ClockRate, Instant)>,
    under_way: Vec<Message>,
    /// When each renewal came to the watcher's copy of the meta group.
    renewals: Vec<Instant>,
    watcher: Renewals,
}

impl World {
    fn new(seed: u64, slow: f64, fast: f64) -> Self {
        let node = |_| (Lease::new(ClockRate(slow)), ClockRate(slow), Instant::now());
        Self {
            chance: StdRng::seed_from_u64(seed),
            nodes: (0..2).map(node).collect(),
            under_way: Vec::new(),
            renewals: Vec::new(),
            watcher: Renewals::new(ClockRate(fast), LOSS_TIMEOUT),
        }
    }

    fn soon(&mut self) -> Instant {
        Instant::now() + Duration::from_millis(self.chance.random_range(0..MAX_DELAY_MILLIS))
    }

    /// Each node asks when its own clock says so.
    fn ask(&mut self) {
        for node in 0..self.nodes.len() {
            let (_, pace, asked) = &mut self.nodes[node];
            if pace.elapsed_since(*asked) >= RENEW_INTERVAL {
                *asked = Instant::now();
                let (asked, arrives) = (*asked, self.soon());
                self.under_way.push(Message {
                    node,
                    asked,
                    arrives,
                    is_answer: false,
                });
            }
        }
    }

    /// Delivers all messages that have arrived. While the region is cut off, they are lost.
    fn arrive(&mut self, is_cut: bool) {
        let now = Instant::now();
        let arrived: Vec<_> = self
            .under_way
            .extract_if(.., |it| it.arrives <= now)
            .collect();
        for message in arrived.into_iter().filter(|_| !is_cut) {
            if message.is_answer {
                self.nodes[message.node].0.granted(message.asked);
                continue;
            }
            let (seen, arrives) = (self.soon(), self.soon());
            self.renewals.push(seen);
            self.under_way.push(Message {
                arrives,
                is_answer: true,
                ..message
            });
        }
    }

    /// Whether the watcher has the region declared lost. The meta group refuses that if the watcher lacks a renewal.
    fn declares(&mut self) -> bool {
        let now = Instant::now();
        let seen = self.renewals.iter().filter(|it| **it <= now).count();
        let is_silent = self.watcher.is_silent(RegionId::FIRST, seen as u64);
        is_silent && seen == self.renewals.len()
    }

    /// Whether a node still has its lease when its region is declared lost.
    async fn holds_when_lost(mut self) -> bool {
        let cut = Duration::from_millis(self.chance.random_range(5_000..20_000));
        let began = Instant::now();
        while !self.declares() {
            self.ask();
            self.arrive(began.elapsed() > cut);
            advance(STEP).await;
            assert!(
                began.elapsed() < Duration::from_mins(1),
                "the loss was not noticed"
            );
        }
        self.nodes.iter().any(|(lease, ..)| lease.holds())
    }
}

#[tokio::test(start_paused = true)]
async fn a_region_is_lost_only_when_its_lease_is_over_by_clocks_a_tenth_too_fast_or_too_slow() {
    for seed in 0..300 {
        for rates in [(1.0, 1.0), (0.9, 1.1), (1.1, 0.9)] {
            assert!(
                !World::new(seed, rates.0, rates.1).holds_when_lost().await,
                "seed {seed}, {rates:?}"
            );
        }
    }
    let mut early = 0;
    for seed in 0..20 {
        early += u32::from(World::new(seed, 0.7, 1.3).holds_when_lost().await);
    }
    assert!(early > 0, "clocks as bad as these would show");
}

#[tokio::test(start_paused = true)]
async fn a_refused_renewal_ends_the_lease_and_an_answer_that_comes_late_does_not_bring_it_back() {
    let lease = Lease::new(ClockRate(1.0));
    let first = Instant::now();
    lease.granted(first);
    assert!(lease.holds());
    advance(RENEW_INTERVAL).await;
    lease.refused(Instant::now());
    assert!(!lease.holds());
    lease.granted(first + RENEW_INTERVAL / 2);
    assert!(!lease.holds(), "it was asked for before");
    advance(RENEW_INTERVAL).await;
    lease.granted(Instant::now());
    assert!(lease.holds());
}
