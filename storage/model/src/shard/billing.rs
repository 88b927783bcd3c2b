//! The commands for invoices and spending caps. Since format 13.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};

use super::{Activation, Outcome, RightsStep, invoices};
use crate::id::TenantId;
use crate::state::{StateError, StateWrite};
use crate::tenant::invoice::Invoice;
use crate::time::UnixMillis;

/// A change of a ledger, or of a shard's rights to activate sessions.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum BillingStep {
    /// Adds activations to their tenants' ledgers, once each, by the name of the plan that prices them.
    Book(BTreeMap<String, Vec<Activation>>),
    /// Stores a tenant's closed invoice, unless its month has one.
    StoreInvoice(TenantId, Box<Invoice>),
    /// Changes the rights of a tenant with a spending cap.
    Rights(TenantId, RightsStep),
}

impl BillingStep {
    /// The approximate size in a log entry, in bytes.
    pub(super) fn weight(&self) -> usize {
        match self {
            Self::Book(by_plan) => by_plan.values().flatten().count().saturating_mul(64),
            Self::StoreInvoice(_, invoice) => crate::codec::encode(invoice).len(),
            Self::Rights(..) => 0,
        }
    }

    pub(super) fn apply(
        &self,
        state: &mut impl StateWrite,
        now: UnixMillis,
    ) -> Result<Outcome, StateError> {
        match self {
            Self::Book(by_plan) => invoices::book(state, by_plan, now),
            Self::StoreInvoice(tenant, invoice) => invoices::store(state, *tenant, invoice, now),
            Self::Rights(tenant, step) => step.apply(state, *tenant),
        }
    }
}
