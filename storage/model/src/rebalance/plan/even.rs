//! Makes the numbers of replicas and of leaderships on the open nodes even.
//!
//! A node with the most gives one to a node with at least two less. If it cannot do so directly, it does so through a
//! chain of nodes that each take one and give another. When no such chain is left, no layout is more even (Harvey,
//! Ladner, Lovász and Tamir, "Semi-matchings for bipartite graphs and load balancing", 2003).

use super::layout::{Layout, Move};

/// How many of a node's groups are tried for an improvement that is not necessary.
const LOOK_AHEAD: usize = 32;

/// What the nodes of a chain pass on.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cargo {
    /// Replicas that are not copied yet. Passing them on adds no move.
    PendingReplicas,
    Replicas,
    Leaderships,
}

impl Cargo {
    fn count(self, layout: &Layout, node: usize) -> usize {
        match self {
            Self::PendingReplicas | Self::Replicas => layout.nodes[node].replicas(),
            Self::Leaderships => layout.nodes[node].leads.len(),
        }
    }
}

/// Cancels pending moves away from nodes that have no replica in any target, such as one whose drain was cancelled.
/// The counts become no less even.
pub(super) fn cancel_moves(layout: &mut Layout) {
    let nodes = layout.nodes.iter();
    let is_back: Vec<bool> = nodes
        .map(|node| node.is_open() && node.replicas() == 0)
        .collect();
    if is_back.contains(&true) {
        return_to_holders(layout, |layout, step| {
            let gives_more = layout.nodes[step.from].replicas() > layout.nodes[step.to].replicas();
            is_back[step.to] && gives_more && !layout.holds(step.from, step.group)
        });
    }
}

/// Makes the replicas even, by the cheapest moves first.
pub(super) fn replicas(layout: &mut Layout) {
    // Two less, not one: otherwise this would undo one half of a swap for load.
    return_to_holders(layout, |layout, step| {
        layout.nodes[step.from].replicas() >= layout.nodes[step.to].replicas() + 2
    });
    level(layout, &[Cargo::PendingReplicas, Cargo::Replicas]);
}

/// Saves moves through nodes that both give and take: such a node keeps its replica, and the one on its way to it goes
/// to the other taker. All counts stay.
pub(super) fn skip_detours(layout: &mut Layout) {
    for group in 0..layout.groups.len() {
        for at in 0..layout.groups[group].holders.len() {
            for step in shortcut(layout, group, layout.groups[group].holders[at])
                .into_iter()
                .flatten()
            {
                layout.move_replica(step);
            }
        }
    }
}

/// The two changes by which `giver` keeps a group that it should give away.
fn shortcut(layout: &Layout, group: usize, giver: usize) -> Option<[Move; 2]> {
    let voters = &layout.groups[group].voters;
    if voters.contains(&giver) {
        return None;
    }
    let mut takers = voters.iter().filter(|node| !layout.holds(**node, group));
    takers.find_map(|&taker| {
        let back = Move {
            group,
            from: taker,
            to: giver,
        };
        let coming = layout.nodes[giver].coming.iter().rev().take(LOOK_AHEAD);
        let mut onward = coming.map(|&group| Move {
            group,
            from: giver,
            to: taker,
        });
        let onward = onward.find(|step| layout.can_move(*step))?;
        layout.can_move(back).then_some([back, onward])
    })
}

/// Makes the leaderships even.
pub(super) fn leaderships(layout: &mut Layout) {
    level(layout, &[Cargo::Leaderships]);
}

/// Makes the moves that `is_wanted` accepts to nodes that still have the group. They need no copy.
fn return_to_holders(layout: &mut Layout, is_wanted: impl Fn(&Layout, Move) -> bool) {
    for group in 0..layout.groups.len() {
        for at in 0..layout.groups[group].holders.len() {
            let entry = &layout.groups[group];
            let to = entry.holders[at];
            if entry.voters.contains(&to) {
                continue;
            }
            let steps = entry.voters.iter().map(|&from| Move { group, from, to });
            let best = steps
                .filter(|step| layout.nodes[step.from].is_open())
                .filter(|step| is_wanted(layout, *step) && layout.can_move(*step))
                .max_by_key(|step| {
                    let is_coming = !layout.holds(step.from, group);
                    (is_coming, layout.nodes[step.from].replicas())
                });
            if let Some(step) = best {
                layout.move_replica(step);
            }
        }
    }
}

/// Takes from the fullest nodes until no chain is left. The last of `cargos` must include the others.
fn level(layout: &mut Layout, cargos: &[Cargo]) {
    let all = 0..layout.nodes.len();
    // A node from which no chain leads anywhere is of no use to later chains, which need even emptier ends.
    let mut useful: Vec<usize> = all.filter(|node| layout.nodes[*node].is_open()).collect();
    loop {
        let counts = useful.iter().map(|node| cargos[0].count(layout, *node));
        let most = counts.max().unwrap_or(0);
        let mut left = Vec::new();
        for &cargo in cargos {
            left.clone_from(&useful);
            for &source in &useful {
                if cargo.count(layout, source) != most || !left.contains(&source) {
                    continue;
                }
                left.sort_by_key(|node| cargo.count(layout, *node));
                if cargo.count(layout, left[0]) + 2 > most {
                    break;
                }
                relieve(layout, cargo, source, &mut left);
            }
        }
        useful = left;
        let counts = || useful.iter().map(|node| cargos[0].count(layout, *node));
        if counts().max().unwrap_or(0) < counts().min().unwrap_or(0) + 2 {
            return;
        }
    }
}

/// Takes one from `source` by a shortest chain through `nodes`, which are sorted by their counts. If there is no chain,
/// removes from `nodes` all that it reached.
fn relieve(layout: &mut Layout, cargo: Cargo, source: usize, nodes: &mut Vec<usize>) {
    let mut search = Search {
        layout,
        cargo,
        most: cargo.count(layout, source),
        unreached: nodes.iter().copied().filter(|at| *at != source).collect(),
        reached: Vec::new(),
    };
    let mut last = search.expand(source);
    let mut next = 0;
    while last.is_none() && next < search.reached.len() {
        last = search.expand(search.reached[next].to);
        next += 1;
    }
    let Search {
        unreached, reached, ..
    } = search;
    if last.is_none() {
        *nodes = unreached;
    }
    // Two steps of one group do not conflict over a zone: if they did, a shorter chain would exist.
    while let Some(step) = last {
        match cargo {
            Cargo::PendingReplicas | Cargo::Replicas => layout.move_replica(step),
            Cargo::Leaderships => layout.move_leadership(step),
        }
        last = reached.iter().copied().find(|it| it.to == step.from);
    }
}

/// A breadth-first search for a chain.
struct Search<'a> {
    layout: &'a Layout,
    cargo: Cargo,
    /// The count of the chain's first node.
    most: usize,
    /// In ascending order of their counts.
    unreached: Vec<usize>,
    /// The step by which each other node was reached.
    reached: Vec<Move>,
}

impl Search<'_> {
    /// Reaches the nodes that `from` can give to. Returns a step that ends the chain, if there is one.
    fn expand(&mut self, from: usize) -> Option<Move> {
        let layout = self.layout;
        let node = &layout.nodes[from];
        match self.cargo {
            Cargo::PendingReplicas => self.offer_replicas(from, &node.coming),
            Cargo::Replicas => self
                .offer_replicas(from, &node.coming)
                .or_else(|| self.offer_replicas(from, &node.staying)),
            Cargo::Leaderships => self.offer_leaderships(from),
        }
    }

    fn offer_replicas(&mut self, from: usize, groups: &[usize]) -> Option<Move> {
        let layout = self.layout;
        let start = scatter(self.most, from).checked_rem(groups.len())?;
        let mut best: Option<Move> = None;
        // Only nodes with fewer replicas than this can be better than `best`.
        let mut limit = usize::MAX;
        let mut tries_left = LOOK_AHEAD;
        let zones = self.unreached_zones();
        for &group in groups[start..].iter().chain(&groups[..start]) {
            let is_allowed = |&to: &usize| layout.zone_allows(Move { group, from, to });
            let mut at = 0;
            if best.is_none() && !zones.iter().any(is_allowed) {
                continue;
            }
            while let Some(&to) = self.unreached.get(at) {
                let (step, count) = (Move { group, from, to }, layout.nodes[to].replicas());
                if count >= limit {
                    break;
                } else if !layout.can_move(step) {
                    at += 1;
                } else if count + 2 <= self.most {
                    (best, limit) = (Some(step), count);
                } else {
                    self.unreached.remove(at);
                    self.reached.push(step);
                }
            }
            tries_left -= usize::from(best.is_some());
            if tries_left == 0 || (best.is_some() && at == 0) {
                break;
            }
        }
        best
    }

    /// One unreached node of each zone that has some.
    fn unreached_zones(&self) -> Vec<usize> {
        let mut is_seen = vec![false; self.layout.nodes.len()];
        let is_first =
            |node: &usize| !std::mem::replace(&mut is_seen[self.layout.nodes[*node].zone], true);
        self.unreached.iter().copied().filter(is_first).collect()
    }

    fn offer_leaderships(&mut self, from: usize) -> Option<Move> {
        let layout = self.layout;
        let count = |step: &Move| layout.nodes[step.to].leads.len();
        let mut is_unreached = vec![false; layout.nodes.len()];
        for &node in &self.unreached {
            is_unreached[node] = true;
        }
        let first = self.reached.len();
        let leads = layout.nodes[from].leads.iter();
        for &group in leads.filter(|group| !layout.groups[**group].is_pinned) {
            for &to in &layout.groups[group].voters {
                if std::mem::take(&mut is_unreached[to]) {
                    self.reached.push(Move { group, from, to });
                }
            }
        }
        self.unreached.retain(|node| is_unreached[*node]);
        let best = self.reached[first..].iter().copied().min_by_key(count);
        best.filter(|step| count(step) + 2 <= self.most)
    }
}

/// Where a node with `count` replicas begins to look for one to give away (Fibonacci hashing). If all began at the same
/// place, moves would queue up in a few groups, and nodes would share too many groups to relieve each other.
fn scatter(count: usize, node: usize) -> usize {
    let seed = ((count as u64) << 20) + node as u64;
    usize::try_from(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 40).unwrap_or(0)
}
