//! Finds the tenants whose ledgers a command may change.

use std::collections::BTreeSet;

use super::records::{MoveAction, RecordStep};
use super::{CallRequest, Command, RelayStep, Report};
use crate::id::TenantId;

impl Command {
    /// Adds the tenants that may have new events for the usage sink after this command.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the others do not go to a ledger"
    )]
    pub(super) fn add_active_tenants(&self, tenants: &mut BTreeSet<TenantId>) {
        match self {
            Self::Book(rows) => tenants.extend(rows.iter().map(|row| row.tenant)),
            Self::Billing(step) => step.add_active_tenants(tenants),
            Self::Correct { tenant, .. }
            | Self::Audit(tenant, _)
            | Self::Relay(tenant, RelayStep::Receive(..))
            | Self::GrantCalls(CallRequest { tenant, .. })
            | Self::ReportCalls(Report { tenant, .. }) => tenants.extend([tenant]),
            Self::Records(step) => {
                if let RecordStep::Move(tenant, _, MoveAction::Open(_)) = **step {
                    tenants.insert(tenant);
                } else if let RecordStep::ReportCalls(reports) = &**step {
                    tenants.extend(reports.iter().map(|report| report.tenant));
                }
            }
            _ => {}
        }
    }
}
