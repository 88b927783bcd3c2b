//! The plan of a run: what the seed decides before it begins, such as the size of the cluster, its speed, and which
//! faults are frequent.
//!
//! All later decisions come from random generators that are derived from the seed, too. A run has a [`Style`], in which
//! some kinds of faults are frequent. A rare combination of faults needs several of them close together.

use std::ops::RangeInclusive;
use std::time::Duration;

use model::time::UnixMillis;
use raft::host::Tuning;
use raft::timing::RaftTimers;
use raft::transport::testing::Link;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use storage::log::LogConfig;

use super::clock::MONTH_END;

/// The kinds of faults that are frequent in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Style {
    /// All faults of the styles up to `gate`.
    Mixed,
    /// Processes and machines die and return.
    Crashes,
    /// Links are cut, slow and lossy.
    Links,
    /// Disks fail, fill, rot, hang, or return old.
    Disks,
    /// Wall clocks jump.
    Clocks,
    /// Logs are purged, followers need snapshots, replicas are rebuilt.
    Snapshots,
    /// A leader is alone while its followers restart and forget their promises.
    Gate,
    /// Nodes join, leave, move to other addresses, and are copied.
    Members,
    /// Nodes die at certain steps.
    Steps,
    /// Small files of nodes are damaged.
    Files,
    /// Nodes are drained, or are down until they count as lost. Replicas move, are deleted, and return.
    Moves,
    /// Three regions are cut off, lost and return, while sessions move, keys are rotated and backups are taken.
    Regions,
    /// Agents lock sessions and names in three regions, across moves, takeovers, deletions and a restore.
    Locks,
    /// Names, API keys, audit logs and bills in three regions that are cut off and lost, while a tenant is pinned anew.
    Records,
    /// Each of three regions is killed in turn, and a node of another one restarts. After 15 s, no request may fail.
    Outages,
    /// One region grows to four, the first is removed, and a lost one is given up.
    Growth,
    /// Three regions of format 14 are upgraded, and the first is lost for good.
    Upgrade,
    /// One shard becomes seven. At each step of a split in turn, a leader, a follower or all nodes are killed.
    Splits,
    /// Every set of dead nodes (seeds 0..512) and of cut links (512..576) in three regions, then both. What is left must serve within 15 s.
    Failures,
    /// Like `regions`, while one region is reserved for one tenant. Then a new cluster restores a backup.
    Reserved,
}

impl Style {
    /// All styles.
    pub const ALL: [Self; 20] = [
        Self::Mixed,
        Self::Crashes,
        Self::Links,
        Self::Disks,
        Self::Clocks,
        Self::Snapshots,
        Self::Gate,
        Self::Members,
        Self::Steps,
        Self::Files,
        Self::Moves,
        Self::Regions,
        Self::Locks,
        Self::Records,
        Self::Outages,
        Self::Growth,
        Self::Upgrade,
        Self::Splits,
        Self::Failures,
        Self::Reserved,
    ];
    /// Number of styles, from the first one on, in which a node is replaced only if its disk is lost.
    const OF_A_FIXED_CLUSTER: usize = 7;
    /// Percentage of seeds that have one of the other styles. At 0, these styles run only on request
    /// ([`Plan::of_style`]).
    const CHANGING: u32 = 0;

    /// Whether its users work with tenants' own records (`regions/records`).
    pub(super) const fn uses_records(self) -> bool {
        matches!(
            self,
            Self::Records | Self::Outages | Self::Growth | Self::Upgrade | Self::Failures
        )
    }

    /// The styles that seeds have without a request.
    pub(super) fn drawn() -> Vec<Self> {
        let all = Self::ALL.into_iter();
        let count = match Self::CHANGING {
            0 => Self::OF_A_FIXED_CLUSTER,
            _ => Self::ALL.len(),
        };
        all.take(count).collect()
    }
}

/// The plan of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The seed.
    pub seed: u64,
    /// The kinds of faults that are frequent.
    pub style: Style,
    /// Number of nodes at the start.
    pub nodes: u64,
    /// Number of shards in each region at the start.
    pub shards: u16,
    /// Whether shards are split.
    pub splits: bool,
    /// Number of nodes in each region, also in those that are added later. Empty if there is only one region.
    pub regions: Vec<u64>,
    /// Length of the phase with faults.
    pub faults: Duration,
    /// Time between two faults, in milliseconds.
    pub fault_gap: RangeInclusive<u64>,
    /// Delay and loss of links without a fault.
    pub link: Link,
    /// Duration of a sync on a disk without a fault, in milliseconds.
    pub sync: RangeInclusive<u64>,
    /// Number of clients.
    pub clients: u64,
    /// Number of sessions that the clients share.
    pub sessions: usize,
    /// Pause between two operations of a client, in milliseconds.
    pub think: RangeInclusive<u64>,
    /// Probability that a write sets an expiry, in percent.
    pub expiring: u32,
    /// Whether requests name a limit of live sessions, each a different one, as during a change of the tenant's plan.
    pub capped: bool,
    /// Settings of the hosts.
    pub tuning: Tuning,
    /// The time of a perfect clock at the start of the run. The end of a month follows soon after.
    pub begin: UnixMillis,
}

impl Plan {
    /// The plan of a seed.
    ///
    /// # Panics
    /// Never: no list from which it draws is empty.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self::of_style(seed, None)
    }

    /// The plan of a seed. `wanted` overrides its style.
    ///
    /// # Panics
    /// Never: no list from which it draws is empty.
    #[must_use]
    pub fn of_style(seed: u64, wanted: Option<Style>) -> Self {
        let mut dice = StdRng::seed_from_u64(seed ^ 0x5EED);
        let (fixed, changing) = Style::ALL.split_at(Style::OF_A_FIXED_CLUSTER);
        let mut style = *fixed.choose(&mut dice).expect("there are styles");
        // These styles have a random generator of their own, so that the other runs do not depend on them.
        let mut others = rng(seed, 9);
        if others.random_ratio(Style::CHANGING, 100) {
            style = *changing.choose(&mut others).expect("there are styles");
        }
        let style = wanted.unwrap_or(style);
        let five = style != Style::Gate && dice.random_ratio(1, 12);
        let slowest = *[0, 1, 1, 2, 5].choose(&mut dice).expect("not empty");
        let sync = *[0..=0, 0..=2, 1..=4, 2..=12]
            .choose(&mut dice)
            .as_ref()
            .expect("not empty");
        let plan = Self {
            seed,
            style,
            regions: Vec::new(),
            nodes: if five { 5 } else { 3 },
            shards: if dice.random_ratio(1, 3) { 1 } else { 2 },
            splits: false,
            faults: Duration::from_millis(dice.random_range(6_000..=14_000)),
            fault_gap: if dice.random_ratio(1, 2) {
                30..=700
            } else {
                200..=2_500
            },
            link: Link {
                delay: Duration::ZERO..=Duration::from_millis(slowest),
                loss: 0.0,
            },
            sync: sync.clone(),
            clients: dice.random_range(3..=5),
            sessions: dice.random_range(3..=6),
            think: 0..=*[20, 60, 200].choose(&mut dice).expect("not empty"),
            expiring: if style == Style::Clocks { 60 } else { 15 },
            capped: seed % 3 == 1,
            tuning: tuning(style, &mut dice),
            begin: {
                let before = Duration::from_millis(dice.random_range(0..=20_000));
                MONTH_END.minus(before)
            },
        };
        plan.with_moves().with_regions().with_split_script()
    }
}

/// Draws the settings of the hosts. In some runs, logs are small, so that they are purged often.
fn tuning(style: Style, dice: &mut StdRng) -> Tuning {
    let shard_pace = match style {
        // With a long lease and short election timeouts, it matters for longer what a restarted node has forgotten.
        Style::Gate => RaftTimers {
            heartbeat: Duration::from_millis(50),
            heartbeat_timeout: Duration::from_millis(50),
            election_min: Duration::from_millis(110),
            election_max: Duration::from_millis(600),
        },
        _ => RaftTimers::SHARD,
    };
    let small = style == Style::Snapshots || dice.random_ratio(1, 3);
    let segment_bytes = *[64 << 10, 128 << 10, 256 << 10]
        .choose(dice)
        .expect("not empty");
    let log = LogConfig {
        segment_bytes,
        spare_segments: 1,
        max_segments: 16,
        batch_bytes: 64 << 10,
        tail_bytes_per_group: if dice.random_ratio(1, 2) {
            2 << 10
        } else {
            1 << 20
        },
        tail_bytes: 2 << 20,
        ..LogConfig::default()
    };
    Tuning {
        shard_timers: shard_pace,
        meta_timers: RaftTimers::META,
        log_bytes: if small { 6 << 10 } else { 256 << 10 },
        // Peers connect to a node before it has opened its groups.
        startup_delay: match style {
            Style::Steps => Duration::from_millis(*[0, 50, 300].choose(dice).expect("not empty")),
            _ => Duration::ZERO,
        },
        log,
        replay_bytes: if dice.random_ratio(1, 2) {
            4 << 10
        } else {
            1 << 20
        },
        ..Tuning::default()
    }
}

/// A random generator for one purpose of a run.
#[must_use]
pub(super) fn rng(seed: u64, purpose: u64) -> StdRng {
    StdRng::seed_from_u64(
        seed.wrapping_mul(0x9E37_79B9_7F4A_7C15)
            .wrapping_add(purpose),
    )
}
