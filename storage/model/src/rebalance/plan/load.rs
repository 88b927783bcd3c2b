//! Evens out measured load by swaps: two nodes exchange a heavy group for a light one, so all counts stay.
//!
//! A swap takes load from a node far above the mean to one at or below it, and leaves both below the former peak. A
//! swap of replicas does not overload a node by the other measure. So under steady load the swaps end.

use std::cmp::Reverse;

use super::layout::{Layout, Move};

/// Most swaps of leaderships in one call. Replicas are swapped once, and only if no leadership is.
const MAX_LEADER_SWAPS: usize = 2;
/// How many of the busiest nodes, of their heaviest groups, and of the idlest takers are tried.
const BREADTH: usize = 8;

/// What is made even.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Measure {
    /// Of the groups that a node leads.
    Requests,
    /// Of a node's replicas.
    Bytes,
    /// Of a node's replicas.
    Cpu,
}

impl Measure {
    /// A node with no more than this is never too busy: 200 requests a second, 256 MiB, a tenth of a core.
    const fn floor(self) -> u128 {
        match self {
            Self::Requests => 200,
            Self::Bytes => 256 << 20,
            Self::Cpu => 100_000,
        }
    }

    fn of(self, layout: &Layout, group: usize) -> u128 {
        let load = &layout.groups[group].load;
        u128::from(match self {
            Self::Requests => load.requests,
            Self::Bytes => load.bytes,
            Self::Cpu => load.cpu_micros,
        })
    }

    fn groups(self, layout: &Layout, node: usize) -> &[usize] {
        match self {
            Self::Requests => &layout.nodes[node].leads,
            Self::Bytes | Self::Cpu => &layout.nodes[node].staying,
        }
    }

    fn allows(self, layout: &Layout, step: Move) -> bool {
        let group = &layout.groups[step.group];
        match self {
            Self::Requests => group.voters.contains(&step.to) && !group.is_pinned,
            // The leader's replica stays, so that the leaderships stay even.
            Self::Bytes | Self::Cpu => group.leader != Some(step.from) && layout.can_move(step),
        }
    }
}

/// The load of the nodes by one measure.
struct Loads {
    measure: Measure,
    of_node: Vec<u128>,
    /// The open nodes, the idlest first.
    open: Vec<usize>,
    mean: u128,
    /// A node with more is too busy.
    limit: u128,
}

/// Two moves in opposite directions.
struct Swap {
    heavy: Move,
    light: Move,
}

/// Makes a few swaps. Returns whether it made any.
pub(super) fn swap(layout: &mut Layout) -> bool {
    let mut has_swapped = false;
    for _ in 0..MAX_LEADER_SWAPS {
        let Some(swap) = Loads::new(layout, Measure::Requests).best_swap(layout, None) else {
            break;
        };
        layout.move_leadership(swap.heavy);
        layout.move_leadership(swap.light);
        has_swapped = true;
    }
    if has_swapped {
        return true;
    }
    let bytes = Loads::new(layout, Measure::Bytes);
    let cpu = Loads::new(layout, Measure::Cpu);
    let for_bytes = bytes.best_swap(layout, Some(&cpu));
    let Some(swap) = for_bytes.or_else(|| cpu.best_swap(layout, Some(&bytes))) else {
        return false;
    };
    layout.move_replica(swap.heavy);
    layout.move_replica(swap.light);
    true
}

impl Loads {
    fn new(layout: &Layout, measure: Measure) -> Self {
        let all = 0..layout.nodes.len();
        let total = |node: usize| {
            let groups = measure.groups(layout, node).iter();
            groups.map(|group| measure.of(layout, *group)).sum()
        };
        let of_node: Vec<u128> = all.clone().map(total).collect();
        let mut open: Vec<usize> = all.filter(|node| layout.nodes[*node].is_open()).collect();
        open.sort_by_key(|node| of_node[*node]);
        let sum: u128 = open.iter().map(|node| of_node[*node]).sum();
        let mean = sum / open.len().max(1) as u128;
        Self {
            measure,
            of_node,
            open,
            mean,
            limit: measure.floor().max(mean + mean / 4),
        }
    }

    /// The best swap of the busiest node that has one. It does no harm by the `other` measure.
    fn best_swap(&self, layout: &Layout, other: Option<&Self>) -> Option<Swap> {
        let busiest = self.open.iter().rev().take(BREADTH);
        let mut too_busy = busiest.filter(|node| self.of_node[**node] > self.limit);
        too_busy.find_map(|&from| {
            let swaps = self.heavy_moves(layout, from).into_iter();
            swaps
                .flat_map(|heavy| self.swaps_with(layout, heavy))
                .filter_map(|swap| Some((self.peak_after(layout, &swap)?, swap)))
                .filter(|(_, swap)| self.measure.allows(layout, swap.light))
                .filter(|(_, swap)| other.is_none_or(|other| other.tolerates(layout, swap)))
                .min_by_key(|(peak, _)| *peak)
                .map(|(_, swap)| swap)
        })
    }

    /// Moves of a node's heaviest groups to the idlest nodes that can take them.
    fn heavy_moves(&self, layout: &Layout, from: usize) -> Vec<Move> {
        let mut groups = self.measure.groups(layout, from).to_vec();
        groups.sort_by_key(|group| Reverse(self.measure.of(layout, *group)));
        let moves_of = |group: usize| {
            let idle = self.open.iter();
            let moves: Vec<Move> = idle
                .take_while(|node| self.of_node[**node] <= self.mean)
                .map(|&to| Move { group, from, to })
                .filter(|step| self.measure.allows(layout, *step))
                .take(BREADTH)
                .collect();
            (!moves.is_empty()).then_some(moves)
        };
        let movable = groups.into_iter().filter_map(moves_of);
        movable.take(BREADTH).flatten().collect()
    }

    fn swaps_with(&self, layout: &Layout, heavy: Move) -> impl Iterator<Item = Swap> {
        let (from, to) = (heavy.to, heavy.from);
        let groups = self.measure.groups(layout, from).iter();
        groups.map(move |&group| Swap {
            heavy,
            light: Move { group, from, to },
        })
    }

    /// The load of the busier of the two nodes after a swap. `None` unless the swap clearly improves, by more than a
    /// measurement varies: the light group has a fifth less than the heavy one, the difference is a quarter of one of
    /// the giver's average groups, and the taker stays a tenth below the giver's present load.
    fn peak_after(&self, layout: &Layout, swap: &Swap) -> Option<u128> {
        let heavy = self.measure.of(layout, swap.heavy.group);
        let shifted = heavy.checked_sub(self.measure.of(layout, swap.light.group))?;
        let giver = self.of_node[swap.heavy.from];
        let taker = self.of_node[swap.heavy.to] + shifted;
        let groups = self.measure.groups(layout, swap.heavy.from).len() as u128;
        let is_clear =
            shifted * 5 >= heavy && shifted * 4 * groups >= giver && taker * 10 <= giver * 9;
        is_clear.then(|| taker.max(giver - shifted))
    }

    /// Whether a swap adds nothing to the load above the limit.
    fn tolerates(&self, layout: &Layout, swap: &Swap) -> bool {
        let given = self.measure.of(layout, swap.heavy.group);
        let taken = self.measure.of(layout, swap.light.group);
        let (giver, taker) = (self.of_node[swap.heavy.from], self.of_node[swap.heavy.to]);
        let excess = |load: u128| load.saturating_sub(self.limit);
        excess(giver + taken - given) + excess(taker + given - taken)
            <= excess(giver) + excess(taker)
    }
}
