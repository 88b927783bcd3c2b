//! The plan of a soak, drawn from a seed: waves of 20 to 60 seconds, each with one to three faults that overlap.
//!
//! Guarantees:
//!
//! - The same seed gives the same plan.
//! - Within a wave, no two faults of a node exclude each other.
//! - Only a minority of the nodes may be unable to answer, except after a power cut of all nodes.
//! - Every fault ends before its wave, and the rest of the wave gives the cluster time to recover.
//!
//! `faults` creates the planned faults, and `runner` runs them.

use std::fmt;
use std::time::Duration;

use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultKind {
    /// The node is killed with SIGKILL, and started when the fault ends.
    Kill,
    /// The node is ended with SIGTERM, and started when the fault ends.
    Restart,
    /// The node is stopped with SIGSTOP until the fault ends.
    Pause,
    /// The power of one node is cut, so it loses what was not synced.
    PowerCut,
    /// The power of all nodes is cut at the same time.
    PowerCutOfAll,
    /// The node is cut off from all other nodes.
    Cut,
    /// The node receives nothing from other nodes.
    Deaf,
    /// No other node receives anything from this one.
    Mute,
    /// The links of the node lose, duplicate, delay and reorder packets.
    Lossy,
    /// The syncs of the node take long.
    SlowSync,
    /// The syncs of the node fail. It ends, and is started when the fault ends.
    FailedSync,
    /// The syncs of the node do nothing and report success. When the fault ends, its power is cut. Its disk then lacks
    /// acknowledged writes, and the node is rebuilt.
    LyingSync,
    /// The disk of the node takes few writes a second.
    SlowDisk,
    /// The node has a tenth of a processor.
    LittleCpu,
    /// The disk of the node is full.
    DiskFull,
    /// The wall clock of the node is an hour ahead.
    ClockAhead,
    /// The wall clock of the node is two hours behind.
    ClockBehind,
}

impl FaultKind {
    /// All kinds.
    pub const ALL: [Self; 17] = [
        Self::Kill,
        Self::Restart,
        Self::Pause,
        Self::PowerCut,
        Self::PowerCutOfAll,
        Self::Cut,
        Self::Deaf,
        Self::Mute,
        Self::Lossy,
        Self::SlowSync,
        Self::FailedSync,
        Self::LyingSync,
        Self::SlowDisk,
        Self::LittleCpu,
        Self::DiskFull,
        Self::ClockAhead,
        Self::ClockBehind,
    ];

    /// Whether the node may be unable to answer during the fault.
    #[must_use]
    pub const fn silences(self) -> bool {
        !matches!(self, Self::Lossy | Self::ClockAhead | Self::ClockBehind)
    }

    /// Whether the fault controls the node's process, so that no other such fault is possible.
    #[must_use]
    pub const fn owns_process(self) -> bool {
        matches!(
            self,
            Self::Kill
                | Self::Restart
                | Self::Pause
                | Self::PowerCut
                | Self::PowerCutOfAll
                | Self::SlowSync
                | Self::FailedSync
                | Self::LyingSync
        )
    }

    /// Whether the process is down during the fault.
    #[must_use]
    pub const fn ends_process(self) -> bool {
        matches!(
            self,
            Self::Kill
                | Self::Restart
                | Self::PowerCut
                | Self::PowerCutOfAll
                | Self::FailedSync
                | Self::LyingSync
        )
    }

    /// Whether the fault changes the node's clock.
    #[must_use]
    pub const fn is_of_clock(self) -> bool {
        matches!(self, Self::ClockAhead | Self::ClockBehind)
    }

    /// Whether the fault affects the node's links.
    #[must_use]
    pub const fn is_of_links(self) -> bool {
        matches!(self, Self::Cut | Self::Deaf | Self::Mute | Self::Lossy)
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Kill => "kill",
            Self::Restart => "restart",
            Self::Pause => "pause",
            Self::PowerCut => "power cut",
            Self::PowerCutOfAll => "power cut of all",
            Self::Cut => "cut",
            Self::Deaf => "deaf",
            Self::Mute => "mute",
            Self::Lossy => "lossy links",
            Self::SlowSync => "slow sync",
            Self::FailedSync => "failed sync",
            Self::LyingSync => "lying sync",
            Self::SlowDisk => "slow disk",
            Self::LittleCpu => "little cpu",
            Self::DiskFull => "disk full",
            Self::ClockAhead => "clock ahead",
            Self::ClockBehind => "clock behind",
        })
    }
}

/// One fault of a wave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// The kind of the fault.
    pub kind: FaultKind,
    /// Position of the node. 0 if the fault affects all nodes.
    pub victim: usize,
    /// Start of the fault, from the beginning of the wave.
    pub from: Duration,
    /// End of the fault, from the beginning of the wave.
    pub to: Duration,
}

/// A wave: faults that overlap, and time to recover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wave {
    /// Number of the wave, from 0.
    pub number: u64,
    /// Seed of the wave's load and of its random decisions.
    pub seed: u64,
    /// The faults, in the order of their start.
    pub steps: Vec<Step>,
    /// Length of the wave, with the time to recover.
    pub length: Duration,
}

/// Shortest and longest wave, in seconds.
const WAVE_SECONDS: std::ops::RangeInclusive<u64> = 20..=60;
/// Time without faults at the beginning of a wave, for comparison.
const CALM_TIME: Duration = Duration::from_secs(3);
/// Time to recover after the last fault of a wave.
const RECOVERY_TIME: Duration = Duration::from_secs(6);
/// Upper bound of faults in a wave.
const MAX_FAULTS: usize = 3;

impl Wave {
    /// Whether this is the only fault of its node.
    #[must_use]
    pub fn is_alone(&self, step: &Step) -> bool {
        let same =
            |other: &&Step| other.victim == step.victim || other.kind == FaultKind::PowerCutOfAll;
        self.steps.iter().filter(same).count() == 1
    }

    /// Whether the wave has a fault of this kind.
    #[must_use]
    pub fn has(&self, kind: FaultKind) -> bool {
        self.steps.iter().any(|step| step.kind == kind)
    }

    /// Draws the wave `number` of a soak with `nodes` nodes. It depends only on the arguments, so a wave can be
    /// repeated alone.
    ///
    /// # Panics
    /// There are fewer than three nodes, so a majority cannot survive a fault.
    #[must_use]
    pub fn draw(seed: u64, number: u64, nodes: usize) -> Self {
        assert!(nodes >= 3, "a soak needs at least three nodes");
        let seed = wave_seed(seed, number);
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let length = Duration::from_secs(random.random_range(WAVE_SECONDS));
        let end = length.saturating_sub(RECOVERY_TIME);
        let wanted = random.random_range(1..=MAX_FAULTS);
        let mut steps: Vec<Step> = Vec::new();
        // A fault that conflicts with earlier ones is drawn again, a limited number of times.
        for _ in 0..wanted * 20 {
            if steps.len() == wanted {
                break;
            }
            let step = draw_step(&mut random, nodes, end);
            if fits(&steps, step, nodes) {
                steps.push(step);
            }
        }
        steps.sort_by_key(|step| step.from);
        Self {
            number,
            seed,
            steps,
            length,
        }
    }
}

/// Draws a fault that is over at `end`.
fn draw_step(random: &mut ChaCha8Rng, nodes: usize, end: Duration) -> Step {
    let kind = *FaultKind::ALL.choose(random).expect("there are kinds");
    let victim = match kind {
        FaultKind::PowerCutOfAll => 0,
        _ => random.random_range(0..nodes),
    };
    let last = end.saturating_sub(Duration::from_secs(3)).max(CALM_TIME);
    let from = between(
        random,
        CALM_TIME,
        last.min(CALM_TIME + Duration::from_secs(5)),
    );
    let to = between(
        random,
        from + Duration::from_secs(2),
        end.max(from + Duration::from_secs(3)),
    );
    Step {
        kind,
        victim,
        from,
        to,
    }
}

fn between(random: &mut ChaCha8Rng, from: Duration, to: Duration) -> Duration {
    let (from, to) = (from.as_millis(), to.as_millis());
    let millis = random.random_range(from..=to.max(from));
    Duration::from_millis(u64::try_from(millis).unwrap_or(u64::MAX))
}

/// Whether a fault can be added to a wave.
fn fits(steps: &[Step], step: Step, nodes: usize) -> bool {
    let affects_all = |step: &Step| step.kind == FaultKind::PowerCutOfAll;
    // A power cut of all nodes ends every process, so it excludes faults that control a process, and full disks.
    let owns = |step: &Step| step.kind.owns_process() || step.kind == FaultKind::DiskFull;
    if affects_all(&step) && steps.iter().any(owns) || steps.iter().any(affects_all) && owns(&step)
    {
        return false;
    }
    // A process that is down cannot have a wrong clock or too few resources.
    let ends = |one: &Step, other: &Step| {
        matches!(
            one.kind,
            FaultKind::ClockAhead
                | FaultKind::ClockBehind
                | FaultKind::LittleCpu
                | FaultKind::SlowDisk
        ) && other.kind.ends_process()
            && (one.victim == other.victim || affects_all(other))
    };
    if steps
        .iter()
        .any(|other| ends(&step, other) || ends(other, &step))
    {
        return false;
    }
    // Two of three clocks could be wrong in the same way, and form a majority.
    if step.kind.is_of_clock() && steps.iter().any(|other| other.kind.is_of_clock()) {
        return false;
    }
    // After lying syncs, the node is rebuilt and needs free space.
    let needs_room = |one: &Step, other: &Step| {
        one.kind == FaultKind::LyingSync && other.kind == FaultKind::DiskFull
    };
    let clash = |other: &Step| {
        other.victim == step.victim
            && (other.kind == step.kind
                || other.kind.owns_process() && step.kind.owns_process()
                || other.kind.is_of_links() && step.kind.is_of_links()
                || needs_room(&step, other)
                || needs_room(other, &step))
    };
    if steps.iter().any(clash) {
        return false;
    }
    let mut silent: Vec<usize> = steps
        .iter()
        .chain([&step])
        .filter(|step| step.kind.silences() && !affects_all(step))
        .map(|step| step.victim)
        .collect();
    silent.sort_unstable();
    silent.dedup();
    silent.len() <= (nodes - 1) / 2
}

/// Derives the seed of a wave from the seed of the soak (SplitMix64, Steele et al. 2014).
fn wave_seed(seed: u64, number: u64) -> u64 {
    let mut z = seed.wrapping_add(number.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    fn waves() -> impl Iterator<Item = Wave> {
        (0..500).map(|number| Wave::draw(7, number, 3))
    }

    #[test]
    fn a_wave_depends_on_seed_and_number_only() {
        assert_eq!(Wave::draw(7, 3, 3), Wave::draw(7, 3, 3));
        assert_ne!(Wave::draw(7, 3, 3), Wave::draw(7, 4, 3));
        assert_ne!(Wave::draw(7, 3, 3), Wave::draw(8, 3, 3));
    }

    #[test]
    fn every_wave_has_one_to_three_faults_that_end_before_its_recovery_time() {
        for wave in waves() {
            assert!((1..=MAX_FAULTS).contains(&wave.steps.len()), "{wave:?}");
            assert!(WAVE_SECONDS.contains(&wave.length.as_secs()), "{wave:?}");
            for step in &wave.steps {
                assert!(step.from >= CALM_TIME && step.from < step.to, "{wave:?}");
                assert!(step.to <= wave.length - RECOVERY_TIME, "{wave:?}");
            }
        }
    }

    #[test]
    fn a_majority_of_nodes_can_answer_unless_the_power_of_all_is_cut() {
        for wave in waves() {
            let silent: BTreeSet<usize> = wave
                .steps
                .iter()
                .filter(|step| step.kind.silences() && step.kind != FaultKind::PowerCutOfAll)
                .map(|step| step.victim)
                .collect();
            assert!(silent.len() <= 1, "{wave:?}");
        }
    }

    #[test]
    fn no_node_has_two_faults_that_exclude_each_other() {
        for wave in waves() {
            let mut owned: BTreeMap<(usize, &str), usize> = BTreeMap::new();
            for step in &wave.steps {
                if step.kind.owns_process() {
                    *owned.entry((step.victim, "process")).or_default() += 1;
                }
                if step.kind.is_of_links() {
                    *owned.entry((step.victim, "links")).or_default() += 1;
                }
            }
            assert!(owned.values().all(|count| *count == 1), "{wave:?}");
        }
    }

    #[test]
    fn a_majority_of_clocks_is_correct() {
        for wave in waves() {
            let wrong = wave.steps.iter().filter(|step| step.kind.is_of_clock());
            assert!(wrong.count() <= 1, "{wave:?}");
        }
    }

    #[test]
    fn every_kind_is_drawn_and_waves_overlap() {
        let kinds: BTreeSet<FaultKind> = waves()
            .flat_map(|wave| wave.steps)
            .map(|step| step.kind)
            .collect();
        assert_eq!(kinds.len(), FaultKind::ALL.len());
        let several = waves().filter(|wave| wave.steps.len() > 1).count();
        assert!(several > 200, "{several} of 500 waves have several faults");
    }
}
