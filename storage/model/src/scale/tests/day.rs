//! A day in virtual time: a tenfold peak, noise, a base cost of each node, and nodes that take minutes to come and go.

#![expect(clippy::arithmetic_side_effects, reason = "an overflow fails the test")]

use std::collections::VecDeque;

use super::*;

/// Seconds between two decisions.
const TICK: u64 = 10;
const HOUR: u64 = 3600;
/// Thousandths of a node that each node needs without any request.
const BASE_COST: u64 = 40;
/// What copying replicas adds to each node.
const MOVE_COST: u64 = 50;
/// Seconds until a new node runs.
const START: u64 = 90;
/// Seconds until replicas have moved to new nodes, or away from one.
const REBALANCE: u64 = 120;
/// The requests' work at each full hour, in thousandths of a node.
const CURVE: [u64; 25] = [
    2400, 1800, 1500, 1500, 1500, 1800, 3000, 5500, 9000, 12000, 14000, 15000, 15000, 14500, 14000,
    13000, 12000, 11000, 10000, 9000, 7500, 6000, 4500, 3200, 2400,
];

fn daily(second: u64) -> u64 {
    let mut hours = CURVE.iter().skip(usize::try_from(second / HOUR).unwrap());
    let (from, to) = (hours.next().unwrap(), hours.next().unwrap());
    (from * (HOUR - second % HOUR) + to * (second % HOUR)) / HOUR
}

/// A linear congruential generator.
struct Noise(u64);

impl Noise {
    /// `value`, changed by up to `percent` either way.
    fn around(&mut self, value: u64, percent: u64) -> u64 {
        self.0 = (self.0.wrapping_mul(6_364_136_223_846_793_005)).wrapping_add(1);
        value * (100 - percent + (self.0 >> 33) % (2 * percent + 1)) / 100
    }
}

#[derive(Debug, Default)]
struct Outcome {
    /// The average node's processor share over the last window, at each tick.
    cpu: Vec<u64>,
    /// The number of nodes after each step, the first number included.
    counts: Vec<u32>,
}

impl Outcome {
    /// Thousandths of the time in which the share was in this band.
    fn time_in(&self, band: std::ops::RangeInclusive<u64>) -> usize {
        self.cpu.iter().filter(|cpu| band.contains(cpu)).count() * 1000 / self.cpu.len()
    }

    /// How often a step went the other way than the one before.
    fn reversals(&self) -> usize {
        let turns = |three: &&[u32]| matches!(three, [a, b, c] if (a < b) != (b < c));
        self.counts.windows(3).filter(turns).count()
    }
}

fn play(seed: u64, mut count: u32, work: impl Fn(u64) -> u64) -> Outcome {
    let (mut noise, mut pace) = (Noise(seed), Pace::default());
    let mut outcome = Outcome::default();
    outcome.counts.push(count);
    let mut window = VecDeque::new();
    // The wanted number, and when it is reached.
    let mut step: Option<(u32, u64)> = None;
    let mut drift = 100;
    for second in (0..24 * HOUR).step_by(usize::try_from(TICK).unwrap()) {
        if let Some((wanted, _)) = step.take_if(|(_, end)| *end <= second) {
            count = wanted;
            outcome.counts.push(count);
        }
        // Noise that a window does not average out, and noise that it does.
        if second % 300 == 0 {
            drift = noise.around(100, 5);
        }
        let total = noise.around(work(second) * drift / 100, 15);
        let is_moving = step.is_some_and(|(_, end)| end - second <= REBALANCE);
        let cost = BASE_COST + if is_moving { MOVE_COST } else { 0 };
        window.push_back((total / u64::from(count) + cost).min(1000));
        if window.len() as u64 > POLICY.window.as_secs() / TICK {
            window.pop_front();
        }
        let cpu = window.iter().sum::<u64>() / window.len() as u64;
        outcome.cpu.push(cpu);
        let nodes = Nodes {
            fault: step.map(|_| "a step is under way".to_owned()),
            ..busy(count, u32::try_from(cpu).unwrap())
        };
        let wanted = decide_nodes(&POLICY, &nodes, &mut pace, Duration::from_secs(second)).wanted;
        if wanted != count {
            let start = if wanted > count { START } else { 0 };
            step = Some((wanted, second + start + REBALANCE));
        }
    }
    outcome
}

#[test]
fn a_day_with_a_tenfold_peak_holds_the_target_without_swinging() {
    for seed in 1..=20 {
        let day = play(seed, 5, daily);
        let (in_band, hot) = (day.time_in(400..=720), day.time_in(800..=1000));
        let (reversals, counts) = (day.reversals(), &day.counts);
        let figures = format!(
            "seed {seed}: {in_band} in the band, {hot} hot, {reversals} reversals, {counts:?}"
        );
        println!("{figures}");
        assert!(in_band >= 950 && hot <= 10, "{figures}");
        // The curve itself turns twice: before the morning, and at noon.
        assert_eq!(reversals, 2, "{figures}");
        assert!(counts.iter().any(|count| *count >= 26), "{figures}");
    }
}

#[test]
fn a_steady_noisy_load_never_reverses_a_step_twice() {
    for work in (1500..=15000).step_by(500) {
        let day = play(work, 3, |_| work);
        assert!(day.reversals() <= 1, "seed {work}: {:?}", day.counts);
    }
}

#[test]
fn a_sudden_tenfold_load_is_carried_within_half_an_hour() {
    let day = play(1, 3, |second| if second < HOUR { 1500 } else { 15000 });
    let last_hot = day.cpu.iter().rposition(|cpu| *cpu > 800).unwrap() as u64;
    let seconds = last_hot * TICK - HOUR;
    println!("seed 1: {seconds} s, {:?}", day.counts);
    assert!(seconds <= HOUR / 2, "{seconds} s: {:?}", day.counts);
}
