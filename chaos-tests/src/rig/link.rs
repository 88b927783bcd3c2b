//! One direction between two ports of the [`switch`](super::switch): decides from a seed what happens to each packet.
//!
//! It is pure: time is an argument, as a [`Duration`] since the switch began, and randomness comes from the link's own
//! generator. So the same packets at the same times always have the same fate. Jitter alone keeps the order of packets,
//! as a queue does. Only packets that are drawn for reordering are held back, so that later ones pass them. A corrupted
//! packet has one flipped bit, and its checksums stay unchanged: the receiver must notice.

use std::time::Duration;

use rand::{RngExt as _, SeedableRng};
use rand_chacha::ChaCha8Rng;

/// What happens to the packets of one direction. The default is a perfect link.
#[derive(Clone, Debug, PartialEq)]
pub struct LinkSpec {
    /// Drops all packets.
    pub cut: bool,
    /// Delay of each packet.
    pub delay: Duration,
    /// Upper bound of an additional random delay.
    pub jitter: Duration,
    /// Share of packets that are lost, from 0 to 1.
    pub loss: f64,
    /// Share of packets that are delivered twice.
    pub duplicate: f64,
    /// Share of packets that are held back for [`Self::hold`].
    pub reorder: f64,
    /// How long a reordered packet is held back.
    pub hold: Duration,
    /// Share of packets with a flipped bit.
    pub corrupt: f64,
    /// Bandwidth in bytes a second, if it is limited.
    pub rate: Option<u64>,
    /// Bytes that may wait for the bandwidth. Packets beyond it are dropped.
    pub queue: u64,
}

impl Default for LinkSpec {
    fn default() -> Self {
        Self {
            cut: false,
            delay: Duration::ZERO,
            jitter: Duration::ZERO,
            loss: 0.0,
            duplicate: 0.0,
            reorder: 0.0,
            hold: Duration::from_millis(5),
            corrupt: 0.0,
            rate: None,
            queue: 256 << 10,
        }
    }
}

impl LinkSpec {
    /// The combination of both effects.
    #[must_use]
    pub fn and(&self, other: &Self) -> Self {
        let either = |a: f64, b: f64| a + b - a * b;
        Self {
            cut: self.cut || other.cut,
            delay: self.delay + other.delay,
            jitter: self.jitter + other.jitter,
            loss: either(self.loss, other.loss),
            duplicate: either(self.duplicate, other.duplicate),
            reorder: either(self.reorder, other.reorder),
            hold: self.hold.max(other.hold),
            corrupt: either(self.corrupt, other.corrupt),
            rate: [self.rate, other.rate].into_iter().flatten().min(),
            queue: self.queue.min(other.queue),
        }
    }

    /// Drops all packets.
    #[must_use]
    pub fn cut() -> Self {
        Self {
            cut: true,
            ..Self::default()
        }
    }
}

/// Numbers of packets by what happened to them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Packets that entered the link.
    pub offered: u64,
    /// Bytes of these packets.
    pub bytes: u64,
    /// Delivered packets. A duplicate counts separately.
    pub passed: u64,
    /// Packets that were dropped because the link is cut.
    pub cut: u64,
    /// Packets that were lost at random.
    pub lost: u64,
    /// Packets that found the queue for the bandwidth full.
    pub overflowed: u64,
    /// Packets that were delivered twice.
    pub duplicated: u64,
    /// Packets that were held back.
    pub reordered: u64,
    /// Packets with a flipped bit.
    pub corrupted: u64,
}

impl Counts {
    /// Number of packets that were not delivered.
    #[must_use]
    pub const fn dropped(&self) -> u64 {
        self.cut + self.lost + self.overflowed
    }

    /// Number of packets to which something other than a delay happened.
    #[must_use]
    pub const fn affected(&self) -> u64 {
        self.dropped() + self.duplicated + self.reordered + self.corrupted
    }

    /// The numbers since an earlier count.
    #[must_use]
    pub const fn since(&self, earlier: &Self) -> Self {
        Self {
            offered: self.offered - earlier.offered,
            bytes: self.bytes - earlier.bytes,
            passed: self.passed - earlier.passed,
            cut: self.cut - earlier.cut,
            lost: self.lost - earlier.lost,
            overflowed: self.overflowed - earlier.overflowed,
            duplicated: self.duplicated - earlier.duplicated,
            reordered: self.reordered - earlier.reordered,
            corrupted: self.corrupted - earlier.corrupted,
        }
    }

    /// The sum of both counts.
    #[must_use]
    pub const fn plus(&self, other: &Self) -> Self {
        Self {
            offered: self.offered + other.offered,
            bytes: self.bytes + other.bytes,
            passed: self.passed + other.passed,
            cut: self.cut + other.cut,
            lost: self.lost + other.lost,
            overflowed: self.overflowed + other.overflowed,
            duplicated: self.duplicated + other.duplicated,
            reordered: self.reordered + other.reordered,
            corrupted: self.corrupted + other.corrupted,
        }
    }
}

/// A copy of a packet that will be delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// Time of arrival.
    pub at: Duration,
    /// Position of the flipped bit, from the beginning of the packet.
    pub flip: Option<usize>,
}

/// One direction between two ports.
#[derive(Debug)]
pub struct Link {
    spec: LinkSpec,
    random: ChaCha8Rng,
    counts: Counts,
    /// When the limited bandwidth has transmitted all accepted bytes.
    free: Duration,
    /// When the last packet that was not held back arrives.
    last: Duration,
}

impl Link {
    /// A perfect link with its own random generator.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            spec: LinkSpec::default(),
            random: ChaCha8Rng::seed_from_u64(seed),
            counts: Counts::default(),
            free: Duration::ZERO,
            last: Duration::ZERO,
        }
    }

    /// Sets what happens to packets from now on.
    pub fn set(&mut self, spec: LinkSpec) {
        self.spec = spec;
    }

    /// The numbers of packets so far.
    #[must_use]
    pub const fn counts(&self) -> Counts {
        self.counts
    }

    /// Decides what happens to a packet of `length` bytes that enters at `now`: none, one or two copies arrive.
    pub fn offer(&mut self, now: Duration, length: usize) -> [Option<Delivery>; 2] {
        let bytes = u64::try_from(length).unwrap_or(u64::MAX);
        self.counts.offered += 1;
        self.counts.bytes += bytes;
        if self.spec.cut {
            self.counts.cut += 1;
            return [None; 2];
        }
        if self.draw(self.spec.loss) {
            self.counts.lost += 1;
            return [None; 2];
        }
        let Some(sent) = self.transmit(now, bytes) else {
            self.counts.overflowed += 1;
            return [None; 2];
        };
        let first = self.copy(sent, length);
        let second = if self.draw(self.spec.duplicate) {
            self.counts.duplicated += 1;
            Some(self.copy(sent, length))
        } else {
            None
        };
        [Some(first), second]
    }

    /// When the limited bandwidth has transmitted the packet. `None` if the queue is full.
    fn transmit(&mut self, now: Duration, bytes: u64) -> Option<Duration> {
        let Some(rate) = self.spec.rate else {
            return Some(now);
        };
        let takes = |bytes: u64| Duration::from_nanos(bytes.saturating_mul(1_000_000_000) / rate);
        let begins = self.free.max(now);
        if begins - now > takes(self.spec.queue) {
            return None;
        }
        self.free = begins + takes(bytes);
        Some(self.free)
    }

    fn copy(&mut self, sent: Duration, length: usize) -> Delivery {
        let jitter = if self.spec.jitter.is_zero() {
            Duration::ZERO
        } else {
            self.random.random_range(Duration::ZERO..=self.spec.jitter)
        };
        let mut at = sent + self.spec.delay + jitter;
        if self.draw(self.spec.reorder) {
            self.counts.reordered += 1;
            at += self.spec.hold;
        } else {
            at = at.max(self.last);
            self.last = at;
        }
        let flip = self.draw(self.spec.corrupt).then(|| {
            self.counts.corrupted += 1;
            self.random.random_range(0..(length * 8).max(1))
        });
        self.counts.passed += 1;
        Delivery { at, flip }
    }

    /// Draws no random number if the share is zero, so that a perfect link costs nothing.
    fn draw(&mut self, share: f64) -> bool {
        share > 0.0 && self.random.random_bool(share.min(1.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLISECOND: Duration = Duration::from_millis(1);

    /// Sends a thousand packets of 1,000 bytes, one each millisecond.
    fn thousand(spec: &LinkSpec, seed: u64) -> (Vec<[Option<Delivery>; 2]>, Counts) {
        let mut link = Link::new(seed);
        link.set(spec.clone());
        let fates = (0..1000).map(|i| link.offer(MILLISECOND * i, 1000));
        (fates.collect(), link.counts())
    }

    #[test]
    fn a_perfect_link_delivers_at_once() {
        let (fates, counts) = thousand(&LinkSpec::default(), 1);
        let now = Delivery {
            at: MILLISECOND * 7,
            flip: None,
        };
        assert_eq!(fates[7], [Some(now), None]);
        assert_eq!((counts.passed, counts.affected()), (1000, 0));
    }

    #[test]
    fn a_cut_link_delivers_nothing_and_counts_it() {
        let (fates, counts) = thousand(&LinkSpec::cut(), 1);
        assert!(fates.iter().all(|fate| *fate == [None; 2]));
        assert_eq!((counts.cut, counts.passed), (1000, 0));
    }

    #[test]
    fn the_same_seed_gives_the_same_fate_and_another_seed_another() {
        let spec = LinkSpec {
            loss: 0.1,
            duplicate: 0.1,
            reorder: 0.1,
            corrupt: 0.1,
            jitter: MILLISECOND * 3,
            ..LinkSpec::default()
        };
        assert_eq!(thousand(&spec, 9), thousand(&spec, 9));
        assert_ne!(thousand(&spec, 9), thousand(&spec, 10));
    }

    #[test]
    fn each_share_is_approximately_as_configured() {
        let spec = LinkSpec {
            loss: 0.05,
            duplicate: 0.02,
            reorder: 0.1,
            corrupt: 0.01,
            ..LinkSpec::default()
        };
        let (_, counts) = thousand(&spec, 3);
        assert!((30..70).contains(&counts.lost), "{counts:?}");
        assert!((8..40).contains(&counts.duplicated), "{counts:?}");
        assert!((70..130).contains(&counts.reordered), "{counts:?}");
        assert!((2..25).contains(&counts.corrupted), "{counts:?}");
        assert_eq!(counts.passed, 1000 - counts.lost + counts.duplicated);
    }

    #[test]
    fn jitter_keeps_the_order_and_reordering_breaks_it() {
        let order = |spec: &LinkSpec| {
            let (fates, _) = thousand(spec, 5);
            let times = fates.iter().map(|fate| fate[0].map(|copy| copy.at));
            times.collect::<Vec<_>>().is_sorted()
        };
        let mut spec = LinkSpec {
            jitter: MILLISECOND * 20,
            ..LinkSpec::default()
        };
        assert!(order(&spec));
        spec.reorder = 0.1;
        assert!(!order(&spec));
    }

    #[test]
    fn a_limited_rate_bounds_the_throughput_and_the_queue() {
        let spec = LinkSpec {
            rate: Some(125_000),
            queue: 10_000,
            ..LinkSpec::default()
        };
        // One megabyte enters in one second, and the bandwidth is an eighth of that.
        let (fates, counts) = thousand(&spec, 1);
        assert!((125..=140).contains(&counts.passed), "{counts:?}");
        assert_eq!(counts.passed + counts.overflowed, 1000);
        let waits = fates.iter().enumerate().filter_map(|(i, fate)| {
            let i = u32::try_from(i).unwrap();
            fate[0].map(|copy| copy.at - MILLISECOND * i)
        });
        // The longest wait: the full queue, and the packet itself.
        assert!(waits.max().unwrap() <= MILLISECOND * 90);
    }

    #[test]
    fn two_faults_on_one_link_are_combined() {
        let slow = LinkSpec {
            delay: MILLISECOND,
            rate: Some(1000),
            loss: 0.5,
            ..LinkSpec::default()
        };
        let both = slow.and(&slow);
        assert_eq!((both.delay, both.rate), (MILLISECOND * 2, Some(1000)));
        assert!((both.loss - 0.75).abs() < 1e-9);
        assert!(slow.and(&LinkSpec::cut()).cut);
        assert_eq!(slow.and(&LinkSpec::default()), slow);
    }

    #[test]
    fn a_flipped_bit_is_within_the_packet() {
        let spec = LinkSpec {
            corrupt: 1.0,
            ..LinkSpec::default()
        };
        let (fates, _) = thousand(&spec, 1);
        let flips = fates.iter().map(|fate| fate[0].unwrap().flip.unwrap());
        assert!(flips.max().unwrap() < 8000);
    }
}
