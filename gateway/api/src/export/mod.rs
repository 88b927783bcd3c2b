//! The lines of an exported ledger or audit log: its records, and the signed head that ends it.

mod verify;

pub use verify::{Verified, VerifyError, verify};

use model::date::format_date;
use model::shard::{AuditRecord, Charge, LedgerRecord};
use serde_json::{Value, json};

/// A record of a ledger as JSON.
#[must_use]
pub fn ledger_record_json(record: &LedgerRecord) -> Value {
    let mut shape = json!({
        "number": record.number,
        "invoice": record.invoice.to_string(),
        "at": record.at.0,
        "time": format_date(record.at),
    });
    match &record.charge {
        Charge::Session { session, month } => {
            shape["kind"] = "session".into();
            shape["session"] = session.to_string().into();
            shape["month"] = month.to_string().into();
        }
        Charge::Correction {
            id,
            micro_dollars,
            text,
        } => {
            shape["kind"] = "correction".into();
            shape["id"] = hex::encode(id).into();
            shape["microDollars"] = (*micro_dollars).into();
            shape["text"] = text.as_str().into();
        }
    }
    shape["hash"] = hex::encode(record.hash).into();
    shape
}

/// A record of an audit log as JSON.
#[must_use]
pub fn audit_record_json(record: &AuditRecord) -> Value {
    json!({
        "number": record.number,
        "at": record.at.0,
        "time": format_date(record.at),
        "id": hex::encode(record.act.id),
        "by": record.act.actor,
        "what": record.act.action,
        "on": record.act.target,
        "hash": hex::encode(record.hash),
    })
}

/// The content of a head, which its signature covers.
pub struct SignedHead<'a> {
    /// `usage` or `audit`.
    pub log: &'a str,
    /// The tenant's name.
    pub tenant: &'a str,
    /// The number of records.
    pub records: u64,
    /// The hash of all records, in hex.
    pub hash: &'a str,
    /// The number of the first remaining record and the hash before it, if older records were removed.
    pub first_remaining: Option<(u64, &'a str)>,
}

impl SignedHead<'_> {
    /// The text that is signed.
    #[must_use]
    pub fn text(&self) -> String {
        let Self {
            log: of,
            tenant,
            records,
            hash,
            first_remaining: begin,
        } = self;
        match begin {
            None => format!("psp {of} head 1\n{tenant}\n{records}\n{hash}\n"),
            Some((first, before)) => {
                format!("psp {of} head 2\n{tenant}\n{records}\n{hash}\n{first}\n{before}\n")
            }
        }
    }

    /// The head as JSON, with public key and signature in hex.
    #[must_use]
    pub fn head(&self, public_key: &str, signature: &str) -> Value {
        let mut head = json!({
            "tenant": self.tenant,
            "records": self.records,
            "hash": self.hash,
            "publicKey": public_key,
            "signature": signature,
        });
        if let Some((first, before)) = self.first_remaining {
            head["first"] = first.into();
            head["before"] = before.into();
        }
        head
    }
}
