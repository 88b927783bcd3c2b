//! The nodes of a run with several regions, and the distances between the regions. Runs of any other style have one
//! region.

use std::time::Duration;

use model::format::Format;
use model::id::{GroupId, NodeId, RegionId};
use model::meta::{NodeAddress, RegionRecord};
use model::placement;
use raft::host::FirstNodes;
use raft::transport::testing::Link;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use crate::sim::clock::MONTH_END;
use crate::sim::lab;
use crate::sim::plan::{Plan, Style, rng};

/// Delay of a message between two regions in one direction, in milliseconds, by their numbers.
const DELAYS: [[u64; 4]; 4] = [
    [0, 20, 50, 40],
    [20, 0, 35, 45],
    [50, 35, 0, 25],
    [40, 45, 25, 0],
];
/// Upper bound of an additional random delay, in milliseconds.
const JITTER: u64 = 3;
/// Length of the phase with faults, in milliseconds. A lost region is taken over after 11.25 s.
const FAULTS_MILLIS: std::ops::RangeInclusive<u64> = 35_000..=60_000;
/// Time between two checks of the replicas.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// The same for runs with several regions, which have more replicas and take longer.
const CHECK_INTERVAL_OF_REGIONS: Duration = Duration::from_millis(250);

impl Plan {
    /// Adds the regions if the style has several. Other plans stay unchanged.
    #[must_use]
    pub(in crate::sim) fn with_regions(mut self) -> Self {
        if !matches!(self.style, Style::Regions | Style::Locks | Style::Reserved)
            && !self.style.uses_records()
        {
            return self;
        }
        let mut dice = rng(self.seed, 20);
        // Most runs have small regions, because these need less computing time.
        let sizes: &[u64] = if matches!(
            self.style,
            Style::Outages | Style::Upgrade | Style::Failures
        ) {
            &[3]
        } else if dice.random_ratio(2, 3) {
            &[1]
        } else {
            &[1, 3]
        };
        let (first, all) = if self.style == Style::Growth {
            (1, 4)
        } else {
            (3, 3)
        };
        self.regions = (0..all)
            .map(|_| *sizes.choose(&mut dice).expect("there are sizes"))
            .collect();
        self.nodes = self.regions.iter().take(first).sum();
        self.faults = Duration::from_millis(dice.random_range(FAULTS_MILLIS));
        self.fault_gap = 500..=6_000;
        self.clients = 3 * dice.random_range(1..=2);
        self.sessions = 3 * dice.random_range(1..=3);
        self.think = 10..=dice.random_range(100..=500);
        self.tuning.log_bytes = 256 << 10;
        if self.style == Style::Upgrade {
            self.tuning.newest_format = Format::LEDGER_EVENTS;
        }
        if self.style == Style::Locks {
            // The agents make most of the load.
            (self.clients, self.sessions, self.think) = (3, 3, 500..=2_000);
        }
        // A batch of all copies must fit in half a segment, and the logs of all groups on the disk.
        (self.tuning.log.segment_bytes, self.tuning.log.max_segments) = (256 << 10, 32);
        if self.style.uses_records() {
            (self.clients, self.think) = (2 * all, 10..=1_200);
            self.begin = MONTH_END.minus(Duration::from_millis(dice.random_range(15_000..=50_000)));
        }
        self
    }

    /// All regions of the run.
    #[must_use]
    pub(in crate::sim) fn all_regions(&self) -> Vec<RegionId> {
        if self.regions.is_empty() {
            return vec![lab::region()];
        }
        let numbers = (0..).take(self.regions.len());
        numbers.filter_map(RegionId::new).collect()
    }

    /// The region of a node.
    #[must_use]
    pub(in crate::sim) fn region_of(&self, node: NodeId) -> RegionId {
        let mut last = 0;
        let regions = self.all_regions().into_iter().zip(&self.regions);
        for (region, nodes) in regions {
            last += nodes;
            if node.0 <= last {
                return region;
            }
        }
        lab::region()
    }

    /// The regions at the start.
    fn first_regions(&self) -> impl Iterator<Item = RegionId> {
        let last = self.region_of(NodeId(self.nodes));
        self.all_regions()
            .into_iter()
            .filter(move |region| *region <= last)
    }

    /// The shards of the first regions.
    #[must_use]
    pub(in crate::sim) fn groups(&self) -> Vec<GroupId> {
        self.first_regions()
            .flat_map(|region| placement::shard_groups(region, self.shards))
            .collect()
    }

    /// Delay and loss of the link between two nodes without a fault.
    #[must_use]
    pub(in crate::sim) fn link_between(&self, from: NodeId, to: NodeId) -> Link {
        let (from, to) = (self.region_of(from), self.region_of(to));
        if from == to {
            return self.link.clone();
        }
        let row = DELAYS.get(usize::from(from.get()));
        let delay = row.and_then(|row| row.get(usize::from(to.get())));
        let delay = delay.copied().unwrap_or(0);
        Link {
            delay: Duration::from_millis(delay)..=Duration::from_millis(delay + JITTER),
            loss: 0.0,
        }
    }

    /// Time between two checks of the replicas.
    #[must_use]
    pub(in crate::sim) fn look_interval(&self) -> Duration {
        match self.regions.is_empty() {
            true => CHECK_INTERVAL,
            false => CHECK_INTERVAL_OF_REGIONS,
        }
    }

    /// The first nodes of each region, in the form that a new cluster needs.
    #[must_use]
    pub(in crate::sim) fn first_nodes(&self, all: &[(NodeId, NodeAddress)]) -> Vec<FirstNodes> {
        let of = |region| FirstNodes {
            region,
            record: RegionRecord::new(self.name_of(region), self.shards),
            nodes: all
                .iter()
                .filter(|(node, _)| self.region_of(*node) == region)
                .cloned()
                .collect(),
        };
        self.first_regions().map(of).collect()
    }

    /// The name of a region.
    #[must_use]
    pub(in crate::sim) fn name_of(&self, region: RegionId) -> String {
        match self.regions.is_empty() {
            true => "simulated".to_owned(),
            false => format!("region-{}", region.get()),
        }
    }
}
