//! The price of a number of sessions under one plan, and how many more fit into an amount.

use super::{Item, Line};
use crate::tenant::plan::{SessionPrice, Tier};

/// The lines for `count` sessions.
pub(super) fn lines(plan: &str, price: &SessionPrice, count: u64) -> Vec<Line> {
    let line = |from: u64, to: u64, tier: &Tier| {
        let quantity = to.saturating_sub(from).saturating_add(1);
        Line::priced(
            Item::Sessions { from, to },
            plan,
            quantity,
            tier.micro_dollars,
        )
    };
    match price {
        _ if count == 0 => Vec::new(),
        SessionPrice::Included => vec![Line::priced(Item::Included, plan, count, 0)],
        SessionPrice::Volume { tiers } => {
            let tier = tiers
                .iter()
                .find(|tier| tier.up_to.is_none_or(|end| count <= end));
            tier.map(|tier| line(1, count, tier)).into_iter().collect()
        }
        SessionPrice::Graduated { tiers } => {
            let mut lines = Vec::new();
            let mut from = 1;
            for tier in tiers {
                let to = tier.up_to.map_or(count, |end| end.min(count));
                if from > to {
                    break;
                }
                lines.push(line(from, to, tier));
                from = to.saturating_add(1);
            }
            lines
        }
    }
}

/// The price of `count` sessions, in micro-dollars.
pub(super) fn cost(price: &SessionPrice, count: u64) -> i64 {
    super::sum(&lines("", price, count))
}

impl SessionPrice {
    /// The most that up to `more` sessions add to the price of `count`, in micro-dollars. A volume price can fall at
    /// the beginning of a tier.
    #[must_use]
    pub fn max_added(&self, count: u64, more: u64) -> i64 {
        let last = count.saturating_add(more);
        let ends = self
            .tiers()
            .iter()
            .map(|tier| tier.up_to.unwrap_or(last).clamp(count, last));
        let added = ends.map(|end| cost(self, end).saturating_sub(cost(self, count)));
        added.fold(0, i64::max)
    }
}

/// How many sessions can follow `count` while the price of all stays at most `budget`, after each one of them.
pub(super) fn room(price: &SessionPrice, count: u64, budget: i64) -> u64 {
    let mut last = count;
    for tier in price.tiers() {
        let end = tier.up_to.unwrap_or(u64::MAX);
        if end <= last {
            continue;
        }
        let first = last.saturating_add(1);
        let Ok(left) = u64::try_from(budget.saturating_sub(cost(price, first))) else {
            return last.saturating_sub(count);
        };
        // Within a tier, each further session adds the tier's price.
        let further = left.checked_div(tier.micro_dollars.unsigned_abs());
        last = first.saturating_add(further.unwrap_or(u64::MAX)).min(end);
        if last < end {
            return last.saturating_sub(count);
        }
    }
    u64::MAX
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn lines_cover_all_sessions_and_volume_never_costs_more_than_the_first_tier(
            count in 0..5_000_u64, ends in prop::collection::btree_set(1..4_000_u64, 0..5), first in 0..100_i64,
        ) {
            let mut tiers: Vec<Tier> = ends.iter().map(|end| Tier { up_to: Some(*end), micro_dollars: first }).collect();
            tiers.push(Tier { up_to: None, micro_dollars: first });
            for (at, tier) in tiers.iter_mut().enumerate() {
                let less = first.min(i64::try_from(at).unwrap_or(0));
                tier.micro_dollars = tier.micro_dollars.saturating_sub(less);
            }
            let of = |price: &SessionPrice| {
                let lines = lines("plan", price, count);
                let quantity: u64 = lines.iter().map(|line| line.quantity).sum();
                (quantity, lines.iter().map(|line| line.amount).sum::<i64>())
            };
            let (all, graduated) = of(&SessionPrice::Graduated { tiers: tiers.clone() });
            prop_assert_eq!(all, count);
            // Adds up the sessions one by one, as a customer would.
            let price_of = |at: u64| tiers.iter().find(|tier| tier.up_to.is_none_or(|end| at <= end)).map_or(0, |tier| tier.micro_dollars);
            prop_assert_eq!(graduated, (1..=count).map(price_of).sum::<i64>());
            let (all, volume) = of(&SessionPrice::Volume { tiers: tiers.clone() });
            prop_assert_eq!(all, count);
            let each = i64::try_from(count).unwrap_or(0);
            prop_assert_eq!(volume, each.saturating_mul(price_of(count)));
            prop_assert!(volume <= graduated);
        }

        #[test]
        fn the_room_ends_before_the_first_session_that_exceeds_the_budget(
            count in 0..60_u64, more in 0..300_i64, prices in prop::collection::vec(0..9_i64, 4),
        ) {
            let ends = [Some(5), Some(20), Some(50), None].into_iter();
            let tiers: Vec<Tier> = ends.zip(prices).map(|(up_to, micro_dollars)| Tier { up_to, micro_dollars }).collect();
            for price in [SessionPrice::Graduated { tiers: tiers.clone() }, SessionPrice::Volume { tiers }] {
                let dearest = (count..).take(26).map(|at| cost(&price, at).saturating_sub(cost(&price, count))).max();
                prop_assert_eq!(Some(price.max_added(count, 25)), dearest);
                let budget = cost(&price, count).saturating_add(more);
                let fitting = (count..2000).skip(1).take_while(|at| cost(&price, *at) <= budget).count();
                let fitting = u64::try_from(fitting).unwrap_or(0);
                prop_assert_eq!(room(&price, count, budget).min(1999_u64.saturating_sub(count)), fitting);
            }
        }
    }
}
