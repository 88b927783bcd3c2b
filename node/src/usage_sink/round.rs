//! The order in which ledgers are sent, so that a batch that makes the sink fail holds up no other tenant.

use model::id::TenantId;
use service::UnsentLedger;

/// The position in a round over all ledgers. A round starts after one tenant, wraps around, and ends with that tenant.
pub(super) struct Round {
    /// The tenant after which the round started, and with which it ends. `None` if it started with the first ledger.
    begin: Option<TenantId>,
    /// The tenant after which the next page starts.
    pub(super) after: Option<TenantId>,
    /// Whether the round has reached the last ledger and continued with the first, or started there.
    wrapped: bool,
}

impl Round {
    pub(super) fn begin(begin: Option<TenantId>) -> Self {
        Self {
            begin,
            after: begin,
            wrapped: begin.is_none(),
        }
    }

    /// Takes the page of ledgers after `after`, and drops those that this round has already visited. Returns whether
    /// there may be more.
    pub(super) fn take(&mut self, page: &mut Vec<UnsentLedger>) -> bool {
        if self.wrapped {
            page.retain(|unsent| self.begin.is_none_or(|begin| unsent.tenant <= begin));
        }
        let ended = page.is_empty();
        let more = !(ended && self.wrapped);
        self.wrapped |= ended;
        self.after = page.last().map(|unsent| unsent.tenant);
        more
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_begins_after_one_tenant_and_visits_each_once() {
        // Pages of two tenants, to test more than one page.
        let page = |after: Option<TenantId>| -> Vec<UnsentLedger> {
            let tenants = [2, 3, 5, 7, 8].into_iter().map(TenantId);
            let tenants = tenants.filter(|tenant| Some(*tenant) > after).take(2);
            tenants
                .map(|tenant| UnsentLedger {
                    tenant,
                    records: 1,
                    in_outbox: 0,
                })
                .collect()
        };
        let turns = |from: Option<u32>| {
            let mut round = Round::begin(from.map(TenantId));
            let mut turns = Vec::new();
            loop {
                let mut page = page(round.after);
                if !round.take(&mut page) {
                    return turns;
                }
                turns.extend(page.iter().map(|unsent| unsent.tenant.0));
            }
        };
        assert_eq!(turns(None), [2, 3, 5, 7, 8]);
        assert_eq!(turns(Some(3)), [5, 7, 8, 2, 3]);
        assert_eq!(turns(Some(5)), [7, 8, 2, 3, 5]);
        assert_eq!(turns(Some(8)), [2, 3, 5, 7, 8]);
        // The tenant has no ledger here any more, or nothing to send.
        assert_eq!(turns(Some(6)), [7, 8, 2, 3, 5]);
        assert_eq!(turns(Some(1)), [2, 3, 5, 7, 8]);
    }
}
