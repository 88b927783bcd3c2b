//! The commands that change tenants, plans and operators. The order of the variants is stored, so new ones come last.

use std::collections::BTreeSet;

use bincode::{Decode, Encode};

use crate::format::Format;
use crate::id::{RegionId, RequestId, TenantId};
use crate::meta::history::BillingStart;
use crate::meta::operators::OperatorChange;
use crate::meta::subscriptions::Subscription;
use crate::tenant::account::{AccountChange, SignUp};
use crate::tenant::{Limits, Plan, Plans, ReplicationSettings, Retention, Role, Tenant};

/// A change of tenants or plans.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum TenantCommand {
    /// Adds a plan or its next version.
    PutPlan {
        /// Its name.
        name: String,
        /// Its limits and prices from now on.
        plan: Plan,
    },
    /// Creates a tenant.
    Create {
        /// The same for every retry.
        request: RequestId,
        /// Unique.
        name: String,
        /// The displayed name.
        title: String,
        /// Its plan's name.
        plan: String,
        /// The regions to which it is pinned, the ledger region first. If empty, it may use all.
        regions: Vec<RegionId>,
    },
    /// Changes a tenant.
    Change {
        /// The tenant.
        tenant: TenantId,
        /// The change.
        change: TenantChange,
    },
    /// Adds the missing plans from a backup.
    RestorePlans(Plans),
    /// Adds a tenant from a backup, unless another one has its number or name.
    Restore(Box<Tenant>),
    /// Makes several changes of a tenant in this order, all or none. Since format 13.
    ChangeAll {
        /// The tenant.
        tenant: TenantId,
        /// The changes.
        changes: Vec<TenantChange>,
    },
    /// Like [`Self::Restore`], for a tenant whose ledger follows. Since format 14.
    RestoreBeforeLedger(Box<Tenant>, BillingStart),
    /// Notes that a restored tenant has its ledger. Since format 14.
    LedgerRestored(TenantId),
    /// In the log entry that raises the format to 14 or later: the cluster was just founded, so the `source` of its
    /// events names it. Since format 16, its plans with an SLA also get copies.
    NewCluster,
    /// Notes which events a tenant's webhook endpoints want. Since format 15.
    Subscribe(TenantId, Subscription),
    /// Like [`Self::Create`], for a tenant that is not pinned. Since format 16.
    CreateIn {
        /// The same for every retry.
        request: RequestId,
        /// Unique.
        name: String,
        /// The displayed name.
        title: String,
        /// Its plan's name.
        plan: String,
        /// The region of the node that received the request.
        region: RegionId,
    },
    /// Creates a tenant with its owner. Since format 16.
    SignUp(Box<SignUp>),
    /// Ends the pause of accounts that follows a restore. Since format 16.
    ResumeAccounts,
    /// Begins that pause. Since format 17.
    PauseAccounts,
    /// Adds or revokes a named operator. Since format 17.
    Operator(OperatorChange),
    /// Reserves a region for the tenants with these names, or with none ends its reservation. Since format 17.
    Reserve(RegionId, BTreeSet<String>),
}

impl TenantCommand {
    /// The oldest format in which the command can be proposed.
    #[must_use]
    pub fn format(&self) -> Format {
        match self {
            Self::PutPlan { plan, .. } => plan.format(),
            Self::Change { change, .. } => change.format(),
            Self::RestorePlans(plans) => {
                let plans = plans.0.values().flat_map(|versions| versions.values());
                let formats = plans.map(Plan::format);
                formats.max().unwrap_or(Format::OLDEST)
            }
            Self::SignUp(sign_up) if sign_up.ceiling.is_some() => Format::CEILINGS,
            Self::SignUp(_) | Self::ResumeAccounts => Format::ACCOUNTS,
            Self::PauseAccounts => Format::EMERGENCY_STEPS,
            Self::Operator(_) | Self::Reserve(..) => Format::ACCESS_CONTROLS,
            Self::Subscribe(..) => Format::WEBHOOKS,
            Self::Restore(tenant) => tenant.format(),
            Self::CreateIn { .. } => Format::PLAN_COPIES,
            Self::ChangeAll { changes, .. } => changes
                .iter()
                .map(TenantChange::format)
                .fold(Format::PLAN_PERIODS, Format::max),
            Self::RestoreBeforeLedger(tenant, _) => tenant.format().max(Format::LEDGER_EVENTS),
            Self::LedgerRestored(_) | Self::NewCluster => Format::LEDGER_EVENTS,
            Self::Create { .. } => Format::OLDEST,
        }
    }
}

/// One change of a tenant's record.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum TenantChange {
    /// Its title.
    Title(String),
    /// Its plan.
    Plan(String),
    /// The number of teams that are paid for.
    Teams(u32),
    /// Limits that replace those of its plan; `None` for the plan's.
    Limits(Option<Limits>),
    /// Retention that replaces that of its plan; `None` for the plan's.
    Retention(Option<Retention>),
    /// Whether its keys are refused.
    Suspended(bool),
    /// Adds a member or changes the member's role.
    SetMember(String, Role),
    /// Removes a member.
    RemoveMember(String),
    /// Micro-dollars in a month above which new sessions do not take the invoice.
    SpendingCap(Option<i64>),
    /// Micro-dollars in a month at which the tenant is alerted.
    Alerts(Vec<i64>),
    /// The regions to which it is pinned. If empty, it may use all.
    Regions(Vec<RegionId>),
    /// Settings for copies in other regions that replace those of its plan.
    Replication(ReplicationSettings),
    /// Erases everything of the tenant for good. Its usage is still billed.
    Erase,
    /// Whether the spending cap also refuses the first use of older sessions in a month. Since format 13.
    CapRefusesUse(bool),
    /// Whether its copies follow its plan. With `false`, the present settings become its own. Since format 16.
    CopiesFollowPlan(bool),
    /// Its plan, from when [`Tenant::begins_now`] says. Since format 16.
    ChoosePlan(String),
    /// Its account. Since format 16.
    Account(AccountChange),
    /// The idle limit of its hosted browsers, or 0 for none. Since format 17.
    BrowserIdleSeconds(u32),
    /// The retention that an owner chooses; `None` for the most that the tenant may have. Since format 17.
    ChooseRetention(Option<Retention>),
    /// Whether its access log gets records. Since format 17.
    AccessLog(bool),
}

impl TenantChange {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the first format has all others"
    )]
    fn format(&self) -> Format {
        match self {
            Self::Limits(Some(limits)) => limits.format(),
            Self::Replication(copies) => copies.format(),
            Self::Account(change) => change.format(),
            Self::ChoosePlan(_) | Self::SetMember(_, Role::Billing) => Format::ACCOUNTS,
            Self::SetMember(_, Role::Agent) => Format::AGENTS,
            Self::AccessLog(_) => Format::ACCESS_CONTROLS,
            Self::ChooseRetention(_) => Format::CEILINGS,
            Self::BrowserIdleSeconds(_) => Format::BROWSER_SETTINGS,
            Self::CapRefusesUse(_) => Format::PLAN_PERIODS,
            Self::CopiesFollowPlan(_) => Format::PLAN_COPIES,
            _ => Format::OLDEST,
        }
    }
}
