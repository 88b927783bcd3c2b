//! Verifies an exported ledger or audit log: the hash and number of each record, and the signed head.
//!
//! It finds records that were changed, left out, added or reordered, and truncated files. It needs only the file. The
//! signature proves something only if the public key is known from elsewhere. Blank lines and the kind of line ends do
//! not matter.

use aws_lc_rs::signature::{ED25519, UnparsedPublicKey};
use model::calendar::Month;
use model::shard::{AuditEvent, AuditRecord, Charge, LedgerRecord};
use model::time::UnixMillis;
use serde_json::Value;

use super::SignedHead;
use crate::{records, to_json};

/// A verified export.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verified {
    /// The name of the tenant.
    pub tenant: String,
    /// The number of its first record. Older ones were removed from the log because it was too long.
    pub first: u64,
    /// The number of records of the log, including removed ones.
    pub records: u64,
    /// The hash of all records, in hex.
    pub hash: String,
    /// The public key of the signer, in hex.
    pub public_key: String,
}

/// Why an export is not valid, and where.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VerifyError {
    /// A line is not a record.
    #[error("line {0} is not a record")]
    NotARecord(usize),
    /// Records are missing, doubled or in another order.
    #[error("line {line} has the record {found}, but the record {expected} was expected")]
    UnexpectedNumber {
        /// The line.
        line: usize,
        /// The number of its record.
        found: u64,
        /// The number that was expected.
        expected: u64,
    },
    /// A record was changed.
    #[error("record {0} or an earlier one was changed")]
    Changed(u64),
    /// The end is missing.
    #[error("the file has no head at its end: it is truncated")]
    NoHead,
    /// Something comes after the head.
    #[error("line {0} follows the head, which must be the last line")]
    AfterHead(usize),
    /// The head names another number of records.
    #[error("the head says {head} records, but the file has {file}")]
    WrongCount {
        /// Records by the head.
        head: u64,
        /// Records in the file.
        file: u64,
    },
    /// The hash in the head does not match.
    #[error("the hash in the head does not match the records")]
    WrongHash,
    /// The head was not signed by the expected key, or has members that the signature does not cover.
    #[error("the head's signature is not valid, or not from the expected key")]
    InvalidSignature,
}

/// Verifies a complete export of a ledger or of an audit log, in JSON Lines. With `public_key`, in hex, the head must
/// be signed by that key.
///
/// # Errors
/// The first problem that is found: see [`VerifyError`].
pub fn verify(text: &str, public_key: Option<&str>) -> Result<Verified, VerifyError> {
    // The first line shows which kind of log it is. Without records, both kinds are tried.
    let first = text.trim_start().lines().next().unwrap_or("");
    let first: Value = serde_json::from_str(first).unwrap_or_default();
    if first.get("what").is_some() {
        return verify_chain(text, "audit", public_key);
    }
    match verify_chain(text, "usage", public_key) {
        Err(VerifyError::InvalidSignature) if first.get("head").is_some() => {
            verify_chain(text, "audit", public_key)
        }
        verified => verified,
    }
}

/// Returns a record's number, its hash, and whether it is valid: it must follow the hash before it, and have exactly
/// the members that an export has.
fn link(value: &Value, of: &str, before: &[u8; 32]) -> Option<(u64, [u8; 32], bool)> {
    // The hash covers neither `time`, which repeats `at` for people, nor added members. So the record is written again
    // and compared as a whole.
    if of == "audit" {
        let record = act(value)?;
        let written = to_json(&records::AuditRecord::from(&record));
        let whole = record.hash == record.hash_after(before) && written == *value;
        return Some((record.number, record.hash, whole));
    }
    let record = record(value)?;
    let written = to_json(&records::LedgerRecord::from(&record));
    let whole = record.hash == record.hash_after(before) && written == *value;
    Some((record.number, record.hash, whole))
}

fn verify_chain(text: &str, of: &str, public_key: Option<&str>) -> Result<Verified, VerifyError> {
    // If an audit log has lost its oldest records, the head has the hash before the first remaining one.
    let last = text.trim_end().lines().next_back().unwrap_or("");
    let last: Value = serde_json::from_str(last).unwrap_or_default();
    let begin = last["head"]["first"].as_u64();
    let begin =
        begin.and_then(|first| Some((bytes(&last["head"], "before")?, first.checked_sub(1)?)));
    let (mut hash, mut count) = begin.unwrap_or(([0; 32], 0_u64));
    let first = count.saturating_add(1);
    let mut head: Option<Value> = None;
    for (line, text) in text.lines().enumerate() {
        if text.trim().is_empty() {
            continue;
        }
        let line = line.saturating_add(1);
        if head.is_some() {
            return Err(VerifyError::AfterHead(line));
        }
        let bad = VerifyError::NotARecord(line);
        let value: Value = serde_json::from_str(text).map_err(|_not_json| bad.clone())?;
        // A line with a head must have no other members, because no signature covers them.
        let sole = value.as_object().filter(|members| members.len() == 1);
        if let Some(found) = sole.and_then(|members| members.get("head")) {
            head = Some(found.clone());
            continue;
        }
        let (number, own, whole) = link(&value, of, &hash).ok_or(bad)?;
        let expected = count.saturating_add(1);
        if number != expected {
            return Err(VerifyError::UnexpectedNumber {
                line,
                found: number,
                expected,
            });
        }
        if !whole {
            return Err(VerifyError::Changed(number));
        }
        (hash, count) = (own, expected);
    }
    let head = head.ok_or(VerifyError::NoHead)?;
    let verified = Verified {
        tenant: field(&head, "tenant").ok_or(VerifyError::InvalidSignature)?,
        first,
        records: count,
        hash: hex::encode(hash),
        public_key: field(&head, "publicKey").ok_or(VerifyError::InvalidSignature)?,
    };
    let said = head["records"].as_u64().unwrap_or(0);
    if said != count {
        return Err(VerifyError::WrongCount {
            head: said,
            file: count,
        });
    }
    if field(&head, "hash").as_deref() != Some(&verified.hash) {
        return Err(VerifyError::WrongHash);
    }
    is_signed(&head, of, &verified, public_key).ok_or(VerifyError::InvalidSignature)?;
    Ok(verified)
}

fn field(value: &Value, name: &str) -> Option<String> {
    value[name].as_str().map(str::to_owned)
}

fn bytes<const N: usize>(value: &Value, name: &str) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    hex::decode_to_slice(value[name].as_str()?, &mut bytes).ok()?;
    Some(bytes)
}

/// Checks the head's signature, and that the head has no further members.
fn is_signed(head: &Value, of: &str, verified: &Verified, trusted: Option<&str>) -> Option<()> {
    let trusts = trusted.is_none_or(|key| key.eq_ignore_ascii_case(&verified.public_key));
    let key: [u8; 32] = bytes(head, "publicKey").filter(|_| trusts)?;
    let signature: [u8; 64] = bytes(head, "signature")?;
    let before = field(head, "before").unwrap_or_default();
    let begin = head["first"].as_u64().map(|first| (first, before.as_str()));
    let said = SignedHead {
        log: of,
        tenant: &verified.tenant,
        records: verified.records,
        hash: &verified.hash,
        first_remaining: begin,
    };
    let public = UnparsedPublicKey::new(&ED25519, key);
    public.verify(said.text().as_bytes(), &signature).ok()?;
    // The signed text does not cover added members. So the head is written again and compared as a whole.
    let written = said.head(verified.public_key.clone(), field(head, "signature")?);
    (to_json(&written) == *head).then_some(())
}

/// Parses a record of an audit log.
fn act(value: &Value) -> Option<AuditRecord> {
    Some(AuditRecord {
        number: value["number"].as_u64()?,
        at: UnixMillis(value["at"].as_u64()?),
        act: AuditEvent {
            id: bytes(value, "id")?,
            actor: field(value, "by")?,
            action: field(value, "what")?,
            target: field(value, "on")?,
        },
        hash: bytes(value, "hash")?,
    })
}

/// Parses a record of a ledger.
fn record(value: &Value) -> Option<LedgerRecord> {
    let charge = match value["kind"].as_str()? {
        "session" => Charge::Session {
            session: value["session"].as_str()?.parse().ok()?,
            month: value["month"].as_str()?.parse().ok()?,
        },
        "correction" => Charge::Correction {
            id: bytes(value, "id")?,
            micro_dollars: value["microDollars"].as_i64()?,
            text: field(value, "text")?,
        },
        _ => return None,
    };
    let invoice: Month = value["invoice"].as_str()?.parse().ok()?;
    Some(LedgerRecord {
        number: value["number"].as_u64()?,
        invoice,
        at: UnixMillis(value["at"].as_u64()?),
        charge,
        hash: bytes(value, "hash")?,
    })
}
