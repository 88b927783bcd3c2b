//! Compares a tenant's API keys, audit log, ledger and invoices with what its users did. No fault is present any more.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use interface::{Failure, Sessions as _};
use model::calendar::Month;
use model::id::TenantId;
use model::tenant::invoice::Invoice;
use model::tenant::service::{KeyLookup, Tenancy as _};
use model::tenant::{KeyHash, KeyId};

use super::names::NameHistory;
use super::{Account, CAP_REACHED};
use crate::invariants::Violation;
use crate::sim::lab::{Endpoint, Lab};
use crate::sim::ledger::{Billed, billed_sessions, months, read_ledger};

/// The price of a session, in micro-dollars.
pub(super) const PRICE: i64 = 10_000;
/// Number of audit records in one request.
const PAGE_RECORDS: usize = 100;

/// An API key whose creation was acknowledged.
#[derive(Clone, Copy, Debug)]
pub(super) struct Key {
    pub(super) id: KeyId,
    pub(super) hash: KeyHash,
    /// `None` after a revocation without an answer.
    pub(super) is_valid: Option<bool>,
}

/// What a tenant's users have done.
#[derive(Debug, Default)]
pub(super) struct Book {
    pub(super) names: BTreeMap<u64, NameHistory>,
    /// First saves without an answer. Each may have made a session that no user has seen.
    pub(super) unknown_creations: usize,
    pub(super) keys: Vec<Key>,
    /// Invoices as they were just after they had closed.
    pub(super) closed: BTreeMap<Month, Invoice>,
    /// The ids of audit events, and whether each was acknowledged.
    pub(super) audits: BTreeMap<[u8; 16], bool>,
}

pub(super) fn unavailable(reason: &str) -> Failure {
    Failure::Unavailable {
        reason: reason.to_owned(),
        retry_after: Duration::ZERO,
    }
}

/// Whether a node accepts a key. Outside the tenant's regions, it asks the ledger region.
pub(super) async fn accepts(
    at: &Endpoint,
    tenant: TenantId,
    hash: &KeyHash,
) -> Result<bool, Failure> {
    let (tenancy, own) = (at.service.tenancy(), at.service.own_region());
    let elsewhere = tenancy
        .stored_tenant(tenant)?
        .filter(|tenant| !tenant.residency.allows(own));
    let region = elsewhere.map_or(own, |tenant| tenant.residency.ledger_region);
    match tenancy.identify_in(region, hash).await {
        KeyLookup::Known(_) => Ok(true),
        KeyLookup::Unknown => Ok(false),
        KeyLookup::Stale => Err(unavailable("the node's keys are out of date")),
    }
}

/// Checks the keys through each node, and the rest through one.
pub(super) async fn check(lab: &Lab, account: &Account) -> Result<(), Violation> {
    let (tenant, book) = (account.tenant, std::mem::take(&mut *account.book.lock()));
    let wrong = |rule, text: String| Violation::new(rule, format!("tenant {}: {text}", tenant.0));
    let endpoints = lab.all_endpoints();
    for (place, key) in book.keys.iter().enumerate() {
        let mut expected = key.is_valid;
        for (node, at) in &endpoints {
            let found = accepts(at, tenant, &key.hash).await;
            if !found
                .as_ref()
                .is_ok_and(|found| found == expected.get_or_insert(*found))
            {
                let text = format!(
                    "key {place} is valid: {:?}, but {node} says {found:?}",
                    key.is_valid
                );
                return Err(wrong("all nodes accept the valid keys only", text));
            }
        }
    }
    let (_, at) = endpoints.last().expect("all nodes run");
    check_audit_log(at, tenant, &book)
        .await
        .map_err(|text| wrong("the audit log has each event once", text))?;
    let billed = billed_sessions(&read_ledger(&at.service, tenant).await?)?;
    let wrong_bill = |text| wrong("the bill is exact", text);
    let unseen = check_sessions(&book, billed.clone()).map_err(wrong_bill)?;
    lab.coverage.count(if unseen == 0 {
        "bill has only sessions that users saw"
    } else {
        "bill has a creation without an answer"
    });
    for month in months(lab.plan.begin, lab.true_time()) {
        let count: i64 = billed
            .iter()
            .map(|(billed, _)| i64::from(*billed == month))
            .sum();
        let invoice = at.service.tenancy().invoice(tenant, month).await;
        if let Some(closed) = book.closed.get(&month)
            && invoice != Ok(Some(closed.clone()))
        {
            return Err(wrong(
                "a closed invoice never changes",
                format!("{closed:?} has become {invoice:?}"),
            ));
        }
        let total = invoice.map(|invoice| invoice.map_or(0, |invoice| invoice.total));
        let cap = account.cap.map_or(i64::MAX, i64::from);
        if total != Ok(count * PRICE) || count > cap {
            return Err(wrong_bill(format!(
                "{month} has {count} sessions for {total:?}, with a cap of {:?}",
                account.cap
            )));
        }
        if count == cap {
            lab.coverage.count(CAP_REACHED);
        }
    }
    Ok(())
}

async fn check_audit_log(at: &Endpoint, tenant: TenantId, book: &Book) -> Result<(), String> {
    let (mut ids, mut number, mut hash) = (BTreeSet::new(), 0, [0; 32]);
    let head = loop {
        let page = at
            .service
            .tenancy()
            .audit_records(tenant, number, PAGE_RECORDS)
            .await;
        let (page, head) = page.map_err(|failure| failure.to_string())?;
        if page.is_empty() {
            break head;
        }
        for record in page {
            (number, hash) = (number + 1, record.hash_after(&hash));
            if (record.number, record.hash) != (number, hash) || !ids.insert(record.act.id) {
                return Err(format!(
                    "record {number} breaks the chain, or repeats an event: {record:?}"
                ));
            }
        }
    };
    let lost: Vec<_> = book
        .audits
        .iter()
        .filter(|(id, is_done)| **is_done && !ids.contains(*id))
        .map(|(id, _)| hex::encode(id))
        .collect();
    if !lost.is_empty() || (head.records, head.hash) != (number, hash) {
        return Err(format!(
            "the events {lost:?} are lost; it has {number} records and {head:?}"
        ));
    }
    Ok(())
}

/// Returns the number of billed sessions that no user has seen.
fn check_sessions(book: &Book, mut billed: Billed) -> Result<usize, String> {
    for (name, history) in &book.names {
        let of_name = billed.extract_if(.., |(_, session)| Some(*session) == history.session());
        let found: BTreeSet<_> = of_name.map(|(month, _)| month).collect();
        let (must, may) = (&history.must_bill, &history.may_bill);
        if !found.is_superset(must) || !found.is_subset(&(must | may)) {
            return Err(format!(
                "name {name} is billed for {found:?}, saved in {must:?}, and asked for in {may:?}"
            ));
        }
    }
    if billed.len() > book.unknown_creations {
        return Err(format!("no user has made these sessions: {billed:?}"));
    }
    Ok(billed.len())
}
