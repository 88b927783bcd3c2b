//! Faults of the network: links that are cut, slow or lossy for a while.

use std::time::Duration;

use model::id::NodeId;
use raft::transport::testing::Link;
use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

use super::faults::Fault::{self, CutOneWay, CutPair, Isolate, SlowLinks};
use super::world::{Action, World};

impl World {
    /// Cuts all links of a node. Returns their directions, as (from, to).
    pub(super) fn cut_off(&mut self, node: NodeId) -> Vec<(NodeId, NodeId)> {
        let mut directions = Vec::new();
        for other in self.nodes() {
            if other != node {
                directions.extend([(node, other), (other, node)]);
            }
        }
        self.cut(&directions);
        directions
    }

    fn cut(&mut self, directions: &[(NodeId, NodeId)]) {
        for (from, to) in directions {
            self.lab.net.cut(*from, *to);
        }
    }

    /// Injects a fault of links, which ends by itself. Returns whether it was injected.
    pub(super) fn network(&mut self, fault: Fault) -> bool {
        let mut nodes = self.nodes();
        nodes.shuffle(&mut self.dice);
        let [one, two, ..] = nodes[..] else {
            return false;
        };
        if fault == SlowLinks {
            return self.slow_links(one, two);
        }
        let directions = match fault {
            Isolate => {
                let group = self.any_shard();
                let node = self.leader(group).unwrap_or(one);
                self.cut_off(node)
            }
            CutOneWay => vec![(one, two)],
            CutPair => vec![(one, two), (two, one)],
            _ => {
                // Each node receives messages only from the one before it.
                let next = nodes.iter().cycle().skip(1);
                let ring: Vec<_> = nodes.iter().copied().zip(next.copied()).collect();
                let all = nodes
                    .iter()
                    .flat_map(|from| nodes.iter().map(move |to| (*from, *to)));
                all.filter(|(from, to)| from != to && !ring.contains(&(*from, *to)))
                    .collect()
            }
        };
        self.cut(&directions);
        self.trace_fault(format!("{fault:?}: {directions:?}"));
        let millis = *[150, 600, 1500, 3000]
            .choose(&mut self.dice)
            .expect("not empty");
        let millis = millis + self.dice.random_range(0..300);
        self.schedule(millis, Action::Heal(directions));
        true
    }

    /// Makes the links between these two nodes, or all links, slow and lossy for a while.
    fn slow_links(&mut self, one: NodeId, two: NodeId) -> bool {
        let slowest = self.dice.random_range(5..=80);
        let loss = f64::from(self.dice.random_range(0..=25)) / 100.0;
        let link = Link {
            delay: Duration::ZERO..=Duration::from_millis(slowest),
            loss,
        };
        let directions = if self.dice.random_ratio(1, 2) {
            vec![(one, two), (two, one)]
        } else {
            let nodes = self.nodes();
            let all = nodes
                .iter()
                .flat_map(|from| nodes.iter().map(move |to| (*from, *to)));
            all.filter(|(from, to)| from != to).collect()
        };
        self.trace_fault(format!("slow links: {directions:?} {link:?}"));
        for (from, to) in &directions {
            self.lab.net.set_link(*from, *to, link.clone());
        }
        let millis = self.dice.random_range(300..=3000);
        self.schedule(millis, Action::RestoreLinks(directions));
        true
    }
}
