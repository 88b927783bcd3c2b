//! A tenant's ledger: its activations and corrections in the order in which they were added.
//!
//! The ledger has a session once for each month (U-1) and a correction once for each id. Records are numbered from 1
//! without a gap and never change (U-2). Each has the hash of itself and all records before it, so a changed, missing
//! or added record can be detected. A month's invoice is closed [`INVOICE_CLOSE_DELAY`] of log time after the month's
//! end. Usage that is added later goes to the invoice of a later month.

use std::collections::BTreeSet;

use bincode::{Decode, Encode};
use sha2::{Digest, Sha256};

use crate::calendar::Month;
use crate::codec;
use crate::id::{SessionId, TenantId};
use crate::limits::INVOICE_CLOSE_DELAY;
use crate::shard::activations::Activation;
use crate::shard::{Outcome, counter};
use crate::state::{self, Key, StateError, StateRead, StateWrite};
use crate::tenant::invoice::MonthUsage;
use crate::time::UnixMillis;

/// What a ledger record is for.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Charge {
    /// A session was active in a month.
    Session {
        /// The session.
        session: SessionId,
        /// The month.
        month: Month,
    },
    /// A correction by the operator.
    Correction {
        /// The correction's id.
        id: [u8; 16],
        /// The amount that is added to the invoice.
        micro_dollars: i64,
        /// The reason.
        text: String,
    },
}

/// One record of a ledger.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct LedgerRecord {
    /// The record's number, from 1.
    pub number: u64,
    /// The month whose invoice counts it.
    pub invoice: Month,
    /// Log time of the activity or correction.
    pub at: UnixMillis,
    /// What the record is for.
    pub charge: Charge,
    /// The hash of this record and of all before it.
    pub hash: [u8; 32],
}

impl LedgerRecord {
    /// The hash of the record, if `before` is the hash of the record before it. It is the SHA-256 of these lines, each
    /// with a line feed at its end:
    /// - the previous hash in hex, the number, the invoice's month, and the time in milliseconds since 1970
    /// - for a session: `session`, its id, and the month
    /// - for a correction: `correction`, its id in hex, the micro-dollars, and the text
    #[must_use]
    pub fn hash_after(&self, before: &[u8; 32]) -> [u8; 32] {
        let (number, invoice, at) = (self.number, self.invoice, self.at.0);
        let before = hex::encode(before);
        let charge = match &self.charge {
            Charge::Session { session, month } => format!("session\n{session}\n{month}"),
            Charge::Correction {
                id,
                micro_dollars,
                text,
            } => {
                let id = hex::encode(id);
                format!("correction\n{id}\n{micro_dollars}\n{text}")
            }
        };
        let lines = format!("{before}\n{number}\n{invoice}\n{at}\n{charge}\n");
        Sha256::digest(lines.as_bytes()).into()
    }
}

/// The length and hash of a ledger.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct LedgerHead {
    /// The number of records.
    pub records: u64,
    /// The hash of all records; zeros if there are none.
    pub hash: [u8; 32],
}

impl LedgerHead {
    /// The length and hash of a tenant's ledger.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn load(state: &impl StateRead, tenant: TenantId) -> Result<Self, StateError> {
        Ok(state::load(state, &Key::LedgerHead(tenant))?.unwrap_or_default())
    }
}

/// The sums of a month's invoice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct MonthTotal {
    /// Number of active sessions.
    pub sessions: u64,
    /// Number of corrections.
    pub corrections: u64,
    /// Sum of the corrections in micro-dollars.
    pub corrected: i64,
    /// Whether the invoice is closed. The stored value is always `false`, because this follows from log time.
    pub closed: bool,
}

impl MonthTotal {
    /// The sums of a tenant's month.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn load(
        state: &impl StateRead,
        tenant: TenantId,
        month: Month,
    ) -> Result<Self, StateError> {
        Ok(state::load(state, &Key::MonthTotal(tenant, month))?.unwrap_or_default())
    }

    /// The usage of a month, as far as its sums show it.
    #[must_use]
    pub fn usage(self, month: Month) -> MonthUsage {
        MonthUsage {
            month,
            closed: self.closed,
            sessions: self.sessions,
            corrections: self.corrections,
            corrected: self.corrected,
            ..MonthUsage::default()
        }
    }
}

/// The month whose invoice gets an activity of `month` that is added at this log time.
#[must_use]
pub fn invoice_month(month: Month, now: UnixMillis) -> Month {
    month.max(Month::of(now.minus(INVOICE_CLOSE_DELAY)))
}

/// Whether a month's invoice is closed at this log time.
#[must_use]
pub fn is_closed(month: Month, now: UnixMillis) -> bool {
    invoice_month(month, now) != month
}

/// Adds the activations that the ledger lacks, and returns their number.
pub(super) fn add_activations(
    state: &mut impl StateWrite,
    activations: &[Activation],
    now: UnixMillis,
) -> Result<u32, StateError> {
    let mut added: u32 = 0;
    for activation in activations {
        let key = Key::BookedActivation(activation.tenant, activation.month, activation.session);
        if state.get(&key)?.is_some() {
            continue;
        }
        let (session, month) = (activation.session, activation.month);
        let charge = Charge::Session { session, month };
        let number = append(state, activation.tenant, month, activation.at, charge, now)?;
        state.put(key, codec::encode(&number));
        added = added.saturating_add(1);
    }
    Ok(added)
}

/// Adds a record to the invoice of `month`, or of a later month if that invoice is closed. Returns the record's number.
pub(super) fn append(
    state: &mut impl StateWrite,
    tenant: TenantId,
    month: Month,
    at: UnixMillis,
    charge: Charge,
    now: UnixMillis,
) -> Result<u64, StateError> {
    let head = LedgerHead::load(state, tenant)?;
    let invoice = invoice_month(month, now);
    let mut record = LedgerRecord {
        number: head.records.saturating_add(1),
        invoice,
        at,
        charge,
        hash: [0; 32],
    };
    record.hash = record.hash_after(&head.hash);
    put_record(state, tenant, &record)?;
    Ok(record.number)
}

/// Stores the next record of a ledger, with its invoice's sums and the new head.
pub(super) fn put_record(
    state: &mut impl StateWrite,
    tenant: TenantId,
    record: &LedgerRecord,
) -> Result<(), StateError> {
    let invoice = record.invoice;
    let mut total = MonthTotal::load(state, tenant, invoice)?;
    match &record.charge {
        Charge::Session { .. } => total.sessions = total.sessions.saturating_add(1),
        Charge::Correction { micro_dollars, .. } => {
            total.corrections = total.corrections.saturating_add(1);
            total.corrected = total.corrected.saturating_add(*micro_dollars);
        }
    }
    state.put(Key::MonthTotal(tenant, invoice), codec::encode(&total));
    let head = LedgerHead {
        records: record.number,
        hash: record.hash,
    };
    state.put(Key::LedgerHead(tenant), codec::encode(&head));
    state.put(Key::Ledger(tenant, record.number), codec::encode(record));
    Ok(())
}

/// Stores that the usage sink has a ledger's records up to `number`. This position never goes back, nor past the
/// ledger's end.
pub(super) fn note_sink_position(
    state: &mut impl StateWrite,
    tenant: TenantId,
    number: u64,
) -> Result<Outcome, StateError> {
    let key = Key::SinkPosition(tenant);
    let end = LedgerHead::load(state, tenant)?.records;
    if number > counter(state, &key)? && number <= end {
        state.put(key, codec::encode(&number));
    }
    Ok(Outcome::Done { changed: 0 })
}

/// The tenants after `after` that have ledger records or an outbox, in order, at most `limit`.
///
/// # Errors
/// When the state cannot be read.
pub fn tenants_with_events(
    state: &impl StateRead,
    after: Option<TenantId>,
    limit: usize,
) -> Result<Vec<TenantId>, StateError> {
    let from = TenantId(after.map_or(0, |tenant| tenant.0.saturating_add(1)));
    let mut tenants = BTreeSet::new();
    for first in [Key::LedgerHead(from), Key::Outbox(from)] {
        for (key, _) in state.scan(&first, limit)? {
            if let Key::LedgerHead(tenant) | Key::Outbox(tenant) = key {
                tenants.insert(tenant);
            }
        }
    }
    Ok(tenants.into_iter().take(limit).collect())
}

/// The records of a ledger after the number `after`, in order, at most `limit`.
///
/// # Errors
/// When the state cannot be read.
pub fn ledger_records(
    state: &impl StateRead,
    tenant: TenantId,
    after: u64,
    limit: usize,
) -> Result<Vec<LedgerRecord>, StateError> {
    let mut records = Vec::new();
    for (_, value) in state.scan_tenant(&Key::Ledger(tenant, after.saturating_add(1)), limit)? {
        records.push(codec::decode(&value)?);
    }
    Ok(records)
}
