//! Tests the restore of a ledger into shards that have nothing, a part of it, or other records.

use super::*;
use crate::meta::history::BillingStart;

const OLD: Option<[u8; 16]> = Some([1; 16]);
const NEW: Option<[u8; 16]> = Some([2; 16]);

/// The records of a ledger in parts of two, and its summary.
struct Backup(Vec<LedgerPart>, LedgerOrigin);

impl Shard {
    fn records(&self) -> Vec<LedgerRecord> {
        ledger_records(&self.state, TENANT, 0, 100).unwrap()
    }

    fn back_up(&self, source: Option<[u8; 16]>) -> Backup {
        let head = LedgerHead::load(&self.state, TENANT).unwrap();
        let position = LedgerPosition {
            head,
            ..LedgerPosition::default()
        };
        let summary = LedgerSummary::load(
            &self.state,
            TENANT,
            position,
            BillingStart::default(),
            [0; 16],
            source,
        )
        .unwrap();
        let mut parts: Vec<_> = self
            .records()
            .chunks(2)
            .map(|some| LedgerPart::Records(some.to_vec()))
            .collect();
        let origin = summary.origin.clone();
        parts.push(LedgerPart::Summary(Box::new(summary)));
        Backup(parts, origin)
    }

    /// Returns whether the ledger has the backup's records. Each part is applied twice.
    fn restore_ledger(&mut self, Backup(parts, origin): &Backup, may_extend: bool) -> bool {
        let steps = parts
            .iter()
            .flat_map(|part| [part, part])
            .map(|part| LedgerRestore {
                part: part.clone(),
                origin: origin.clone(),
                may_extend,
            });
        let outcomes =
            steps.map(|step| self.bill(BillingStep::RestoreLedger(TENANT, Box::new(step))));
        outcomes.collect::<Vec<_>>().pop() == Some(Outcome::Done { changed: 0 })
    }

    fn month_usage(&self) -> InvoiceSource {
        InvoiceSource::load(&self.state, TENANT, Month(0), Month(0), self.now).unwrap()
    }

    fn sources(&self, current: Option<[u8; 16]>) -> Vec<Option<[u8; 16]>> {
        let sources = RecordSources::load(&self.state, TENANT, current).unwrap();
        self.records()
            .iter()
            .map(|record| sources.of(record.number))
            .collect()
    }
}

fn correction() -> Command {
    Command::Correct {
        tenant: TENANT,
        id: [7; 16],
        micro_dollars: -5,
        text: "a credit".to_owned(),
    }
}

fn used_shard() -> Shard {
    let mut old = shard();
    old.book("payg", 0..2);
    old.apply(correction());
    old.book("free", 2..4);
    old.apply(Command::SinkAcknowledged {
        tenant: TENANT,
        number: 3,
    });
    old
}

#[test]
fn a_restored_ledger_has_the_same_invoice_and_bills_nothing_again() {
    let (old, mut new) = (used_shard(), shard());
    assert!(new.restore_ledger(&old.back_up(OLD), true));
    new.book("payg", 0..4);
    new.apply(correction());
    assert_eq!(
        (new.records(), new.month_usage()),
        (old.records(), old.month_usage())
    );
    assert_eq!(new.sink_progress(), (3, 5));
}

#[test]
fn records_keep_their_sources_over_several_restores() {
    let (mut first, mut second, mut third) = (shard(), shard(), shard());
    first.book("payg", 0..1);
    assert!(second.restore_ledger(&first.back_up(None), true));
    first.book("payg", 1..3);
    assert!(
        second.restore_ledger(&first.back_up(None), true),
        "a later backup"
    );
    second.book("payg", 3..5);
    assert_eq!(second.sources(OLD), [None, None, None, OLD, OLD]);
    assert!(third.restore_ledger(&second.back_up(OLD), true));
    third.book("payg", 5..6);
    assert!(
        third.restore_ledger(&first.back_up(None), true),
        "an earlier backup"
    );
    assert_eq!(third.sources(NEW), [None, None, None, OLD, OLD, NEW]);
}

#[test]
fn another_ledger_only_learns_which_sessions_were_billed() {
    for (own, may_extend) in [(9..10, true), (9..9, false)] {
        let mut other = shard();
        other.book("payg", own);
        let before = (other.records(), other.month_usage(), other.sources(NEW));
        assert!(!other.restore_ledger(&used_shard().back_up(OLD), may_extend));
        other.book("payg", 0..4);
        assert_eq!(
            (other.records(), other.month_usage(), other.sources(NEW)),
            before
        );
    }
}

#[test]
fn only_marks_that_were_delivered_count_as_announced_after_a_restore() {
    let mark = |value| Mark {
        period: crate::calendar::Day(0),
        kind: MarkKind::Alert,
        value,
        percent: 100,
    };
    let (mut old, mut new) = (used_shard(), shard());
    for step in [
        OutboxStep::AddMarks(vec![mark(1), mark(2)]),
        OutboxStep::Sent(1),
    ] {
        old.bill(BillingStep::Outbox(TENANT, step));
    }
    new.restore_ledger(&old.back_up(OLD), true);
    let outbox = Outbox::load(&new.state, TENANT).unwrap();
    assert_eq!(outbox.announced.marks, [mark(1)].into());
}

#[test]
fn a_repeated_restore_prices_sessions_by_their_plans_although_others_came_between() {
    let (mut old, mut new) = (used_shard(), shard());
    let mut broken_off = old.back_up(OLD);
    broken_off.0.pop();
    new.restore_ledger(&broken_off, true);
    new.book("payg", 5..6);
    assert!(new.restore_ledger(&old.back_up(OLD), true));
    old.book("payg", 5..6);
    assert_eq!(new.month_usage(), old.month_usage());
}

#[test]
fn a_later_backup_adds_no_record_to_a_month_whose_invoice_is_stored() {
    let (mut old, mut new) = (used_shard(), shard());
    new.restore_ledger(&old.back_up(OLD), true);
    new.state.put(Key::Invoice(TENANT, Month(0)), Bytes::new());
    old.book("payg", 5..6);
    assert!(!new.restore_ledger(&old.back_up(OLD), true));
    assert_eq!(new.records().len(), 5);
}
