//! Faults between regions, and faults of whole regions.
//!
//! Usually only one region is lost or cut off at a time, so the meta group continues. Sometimes there is a second one.

use std::time::Duration;

use model::id::{NodeId, RegionId};
use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use tokio::time::Instant;

use crate::sim::faults::Fault;
use crate::sim::world::{Action, World};

/// How long a region is lost or cut off, in milliseconds. After 11.25 s it is declared lost.
const OUTAGE_MILLIS: [u64; 6] = [1_500, 8_000, 13_000, 16_000, 20_000, 28_000];
/// How long a link between regions is cut, in milliseconds.
const CUT_MILLIS: [u64; 4] = [500, 2_000, 6_000, 14_000];

impl World {
    /// Injects a fault of a run with several regions.
    pub(in crate::sim) fn fault_of_regions(&mut self, fault: Fault) -> bool {
        match fault {
            Fault::LoseRegion => self.lose_region(),
            Fault::CutOffRegion => self.cut_off_region(),
            Fault::CutRegions | Fault::CutRegionsOneWay => {
                self.cut_regions(fault == Fault::CutRegions)
            }
            Fault::RotateMasterKey => self.rotate_master_key(),
            Fault::LateMasterKey => {
                self.withhold_master_key();
                false
            }
            _ => self.back_up(),
        }
    }

    pub(super) fn nodes_of(&self, region: RegionId) -> Vec<NodeId> {
        let nodes = self.machines.keys().copied();
        nodes
            .filter(|node| self.lab.plan.region_of(*node) == region)
            .collect()
    }

    /// Chooses a region that may be lost or cut off now, and for how many milliseconds.
    fn next_out(&mut self) -> Option<(RegionId, u64)> {
        let lab = std::sync::Arc::clone(&self.lab);
        let most = if self.dice.random_ratio(1, 8) { 2 } else { 1 };
        let (out, mut regions) = (lab.regions.unavailable_regions(), lab.plan.all_regions());
        regions.retain(|region| !out.contains(region));
        let region = *regions.choose(&mut self.dice)?;
        if out.len() >= most {
            return None;
        }
        let millis = *OUTAGE_MILLIS.choose(&mut self.dice)? + self.dice.random_range(0..1_000);
        let until = Instant::now() + Duration::from_millis(millis);
        lab.regions.unavailable.lock().insert(region, until);
        Some((region, millis))
    }

    /// Kills all nodes of a region, and starts them again later.
    fn lose_region(&mut self) -> bool {
        let Some((region, millis)) = self.next_out() else {
            return false;
        };
        self.lose_for(region, millis);
        true
    }

    /// Kills all nodes of this region for so long that it is declared lost, unless a region is lost or cut off already.
    pub(in crate::sim) fn lose_until_taken_over(&mut self, region: RegionId) -> bool {
        if !self.lab.regions.unavailable_regions().is_empty() {
            return false;
        }
        let millis = self.dice.random_range(14_000..=18_000);
        let until = Instant::now() + Duration::from_millis(millis);
        self.lab.regions.unavailable.lock().insert(region, until);
        self.lose_for(region, millis);
        true
    }

    fn lose_for(&mut self, region: RegionId, millis: u64) {
        let nodes = self.nodes_of(region);
        let power_cut = self.dice.random_ratio(1, 2);
        self.trace_fault(format!(
            "region {} is lost for {millis} ms: {nodes:?}, power cut: {power_cut}",
            region.get()
        ));
        self.unschedule(|todo| matches!(todo, Action::Start(node) if nodes.contains(node)));
        for node in nodes {
            let keeps = self.keeps();
            self.kill(node, power_cut.then_some(keeps));
            let later = self.dice.random_range(0..=500);
            self.schedule(millis + later, Action::Start(node));
        }
    }

    /// Cuts a region off. Its nodes reach each other, but no other region. Sometimes only one direction is cut.
    fn cut_off_region(&mut self) -> bool {
        let Some((region, millis)) = self.next_out() else {
            return false;
        };
        let inside = self.nodes_of(region);
        let mut outside = self.nodes();
        outside.retain(|node| !inside.contains(node));
        let (mut sent, mut received) = (Vec::new(), Vec::new());
        for (from, to) in pairs(&inside, &outside) {
            sent.push((from, to));
            received.push((to, from));
        }
        let directions = match self.dice.random_range(0..6) {
            0 => sent,
            1 => received,
            _ => [sent, received].concat(),
        };
        self.cut_for(millis, directions);
        true
    }

    /// Cuts the links between two regions, in both directions or in one. Both regions reach the third one.
    fn cut_regions(&mut self, whole: bool) -> bool {
        let mut regions = self.lab.plan.all_regions();
        regions.shuffle(&mut self.dice);
        let [one, other, ..] = regions[..] else {
            return false;
        };
        let mut directions = pairs(&self.nodes_of(one), &self.nodes_of(other));
        if whole {
            let back: Vec<_> = directions.iter().map(|(from, to)| (*to, *from)).collect();
            directions.extend(back);
        }
        let millis = *CUT_MILLIS.choose(&mut self.dice).expect("not empty");
        self.cut_for(millis, directions);
        true
    }

    fn cut_for(&mut self, millis: u64, directions: Vec<(NodeId, NodeId)>) {
        for (from, to) in &directions {
            self.lab.net.cut(*from, *to);
        }
        self.trace_fault(format!("cut for {millis} ms: {directions:?}"));
        self.schedule(millis, Action::Heal(directions));
    }
}

fn pairs(from: &[NodeId], to: &[NodeId]) -> Vec<(NodeId, NodeId)> {
    let from = from.iter();
    from.flat_map(|from| to.iter().map(|to| (*from, *to)))
        .collect()
}
