//! Tests with exports that are whole, and with ones that were changed.

use super::*;
use api::export::{VerifyError, verify};
use model::calendar::Month;
use model::id::SessionId;
use model::shard::{AuditEvent, Charge};
use model::shard::{LedgerHead, RecordSources};
use model::time::UnixMillis;
use proptest::prelude::*;
use secrecy::SecretBox;
use serde_json::Value;

fn export(count: u64) -> String {
    let mut head = LedgerHead::default();
    let mut text = String::new();
    for number in 1..=count {
        let charge = if number % 5 == 0 {
            Charge::Correction {
                id: [3; 16],
                micro_dollars: -5,
                text: "a \"word\"".to_owned(),
            }
        } else {
            let byte = u8::try_from(number % 200).expect("small");
            Charge::Session {
                session: SessionId::from_bytes([byte; 16]),
                month: Month(682),
            }
        };
        let mut record = LedgerRecord {
            number,
            invoice: Month(682),
            at: UnixMillis(1_795_000_000_000 + number),
            charge,
            hash: [0; 32],
        };
        record.hash = record.hash_after(&head.hash);
        head = LedgerHead {
            records: number,
            hash: record.hash,
        };
        text.push_str(&ExportFormat::JsonLines.record("acme", &record, &RecordSources::default()));
    }
    let signer = Signer::new(&SecretBox::new(Box::new([9; 32])));
    let head = signer.head("usage", "acme", &head, &LedgerHead::default());
    text + &ExportFormat::JsonLines.head("acme", &head, &RecordSources::default())
}

fn audit(count: u64) -> String {
    audit_from(1, count)
}

/// An export of a log whose first remaining record is `first`.
fn audit_from(first: u64, count: u64) -> String {
    let (mut head, mut ended) = (LedgerHead::default(), LedgerHead::default());
    let mut text = String::new();
    for number in 1..=count {
        let mut record = AuditRecord {
            number,
            at: UnixMillis(1_795_000_000_000 + number),
            act: AuditEvent {
                id: [3; 16],
                actor: "the operator".to_owned(),
                action: "key.make".to_owned(),
                target: format!("key {number}"),
            },
            hash: [0; 32],
        };
        record.hash = record.hash_after(&head.hash);
        head = LedgerHead {
            records: number,
            hash: record.hash,
        };
        if number < first {
            ended = head;
        } else {
            let line = to_json(&records::AuditRecord::from(&record));
            text.push_str(&format!("{line}\n"));
        }
    }
    let signer = Signer::new(&SecretBox::new(Box::new([9; 32])));
    let head = signer.head("audit", "acme", &head, &ended);
    text + &ExportFormat::JsonLines.head("acme", &head, &RecordSources::default())
}

fn unexpected(line: usize, found: u64, expected: u64) -> VerifyError {
    VerifyError::UnexpectedNumber {
        line,
        found,
        expected,
    }
}

#[test]
fn an_audit_log_without_its_oldest_records_is_verified_from_the_first_remaining_one() {
    let text = audit_from(4, 9);
    let verified = verify(&text, None).map(|it| (it.first, it.records));
    assert_eq!(verified, Ok((4, 9)));
    let lines: Vec<&str> = text.lines().collect();
    let cut = verify(&lines[1..].join("\n"), None);
    assert_eq!(cut, Err(unexpected(1, 5, 4)));
    let changed = text.replace("key 4\"", "key 7\"");
    assert_eq!(verify(&changed, None), Err(VerifyError::Changed(4)));
    // A forged beginning is found, too.
    let moved = lines[1..].join("\n").replace("\"first\":4", "\"first\":5");
    assert!(verify(&moved, None).is_err());
}

#[test]
fn a_fault_in_an_audit_log_is_found_and_its_place_named() {
    let text = audit(9);
    assert_eq!(verify(&text, None).map(|it| it.records), Ok(9));
    assert_eq!(verify(&audit(0), None).map(|it| it.records), Ok(0));
    let lines: Vec<&str> = text.lines().collect();
    let changed = text.replace("key 4\"", "key 7\"");
    assert_eq!(verify(&changed, None), Err(VerifyError::Changed(4)));
    let mut swapped = lines.clone();
    swapped.swap(5, 6);
    let found = verify(&swapped.join("\n"), None);
    assert_eq!(found, Err(unexpected(6, 7, 6)));
    assert_eq!(
        verify(&lines[..9].join("\n"), None),
        Err(VerifyError::NoHead)
    );
    let cut = [&lines[..8], &lines[9..]].concat();
    let found = verify(&cut.join("\n"), None);
    assert_eq!(found, Err(VerifyError::WrongCount { head: 9, file: 8 }));
}

#[test]
fn a_complete_export_is_valid_only_with_the_key_that_signed_it() {
    let text = export(12);
    let verified = verify(&text, None).expect("whole");
    assert_eq!((verified.tenant.as_str(), verified.records), ("acme", 12));
    assert!(verify(&text, Some(&verified.public_key)).is_ok());
    assert_eq!(
        verify(&text, Some(&"00".repeat(32))),
        Err(VerifyError::InvalidSignature)
    );
    assert!(verify(&export(0), None).is_ok());
}

#[test]
fn the_place_of_a_fault_is_named() {
    let text = export(12);
    let lines: Vec<&str> = text.lines().collect();
    let with = |change: &dyn Fn(&mut Vec<String>)| {
        let mut changed: Vec<String> = lines.iter().map(|line| (*line).to_owned()).collect();
        change(&mut changed);
        verify(&changed.join("\n"), None)
    };
    let month = with(&|it| it[2] = it[2].replace("2026-11", "2026-10"));
    assert_eq!(month, Err(VerifyError::Changed(3)));
    let dropped = with(&|it| drop(it.remove(4)));
    assert_eq!(dropped, Err(unexpected(5, 6, 5)));
    let doubled = with(&|it| it.insert(4, it[3].clone()));
    assert_eq!(doubled, Err(unexpected(5, 4, 5)));
    let swapped = with(&|it| it.swap(1, 2));
    assert_eq!(swapped, Err(unexpected(2, 3, 2)));
    assert_eq!(with(&|it| drop(it.pop())), Err(VerifyError::NoHead));
    let cut = with(&|it| drop(it.remove(11)));
    assert_eq!(cut, Err(VerifyError::WrongCount { head: 12, file: 11 }));
    let more = with(&|it| it.push(it[0].clone()));
    assert_eq!(more, Err(VerifyError::AfterHead(14)));
    let head = with(&|it| it[12] = it[12].replace("acme", "acne"));
    assert_eq!(head, Err(VerifyError::InvalidSignature));
}

#[test]
fn members_added_to_the_head_are_found() {
    for text in [export(12), export(0), audit(9), audit_from(4, 9)] {
        let beside = format!(
            "{},\"number\":13,\"kind\":\"correction\",\"microDollars\":-5}}",
            text.trim_end().strip_suffix('}').expect("an object")
        );
        let line = text.lines().count();
        assert_eq!(verify(&beside, None), Err(VerifyError::NotARecord(line)));
        let inside = text.replace("{\"head\":{", "{\"head\":{\"microDollars\":-5,");
        assert_eq!(verify(&inside, None), Err(VerifyError::InvalidSignature));
    }
    // Members that only the heads of audit logs have.
    for added in ["\"first\":null", "\"before\":\"00\""] {
        let inside = export(12).replace("{\"head\":{", &format!("{{\"head\":{{{added},"));
        assert_eq!(
            verify(&inside, None),
            Err(VerifyError::InvalidSignature),
            "{added}"
        );
    }
}

#[test]
fn blank_lines_and_other_line_ends_change_nothing() {
    for text in [export(12), export(0), audit(9), audit_from(4, 9)] {
        let clean = verify(&text, None);
        assert!(clean.is_ok(), "{clean:?}");
        let edited = text.replace('\n', "\r\n \t\r\n\r\n");
        assert_eq!(verify(&format!("\r\n  \n{edited}  "), None), clean);
    }
}

#[test]
fn a_fault_between_blank_lines_is_found_at_its_line_of_the_file() {
    let text = export(12);
    let mut lines: Vec<&str> = text.lines().collect();
    let more = format!("{text}\n\n{}", lines[0]);
    assert_eq!(verify(&more, None), Err(VerifyError::AfterHead(16)));
    lines.remove(4);
    let dropped = unexpected(9, 6, 5);
    assert_eq!(verify(&lines.join("\n\n"), None), Err(dropped));
    let cut = format!("{}\n\n", lines[..4].join("\n"));
    assert_eq!(verify(&cut, None), Err(VerifyError::NoHead));
}

proptest! {
    #[test]
    fn any_changed_byte_of_a_record_is_found(at: prop::sample::Index, byte in 32..127_u8) {
        let text = export(6);
        let end = text.rfind("{\"head\"").expect("a head");
        let at = at.index(end);
        let mut changed = text.clone().into_bytes();
        prop_assume!(changed[at] != byte && changed[at] != b'\n');
        changed[at] = byte;
        let changed = String::from_utf8(changed).expect("ascii");
        let same = |line: &str| serde_json::from_str::<Value>(line).ok();
        let differs = text.lines().zip(changed.lines()).any(|(a, b)| same(a) != same(b));
        prop_assume!(differs);
        prop_assert!(verify(&changed, None).is_err());
    }

    #[test]
    fn any_text_is_refused(text in "\\PC{0,200}") {
        prop_assert!(verify(&text, None).is_err());
    }
}
