//! Tests the outbox of a ledger, and events that are set aside: U-6.

use super::*;
use crate::calendar::Day;

impl Shard {
    fn change_outbox(&mut self, step: OutboxStep) -> Outcome {
        self.bill(BillingStep::Outbox(TENANT, step))
    }

    fn in_outbox(&self) -> Vec<SinkEvent> {
        SinkStream::Outbox
            .unsent(&self.state, TENANT, 2000)
            .unwrap()
    }

    pub(super) fn sink_progress(&self) -> (u64, u64) {
        SinkStream::Ledger.progress(&self.state, TENANT).unwrap()
    }

    fn set_aside(&mut self, stream: SinkStream, number: u64) -> Outcome {
        self.change_outbox(OutboxStep::SetAside {
            stream,
            number,
            status: 400,
        })
    }
}

const fn alert(value: u64) -> Mark {
    Mark {
        period: Day(0),
        kind: MarkKind::Alert,
        value,
        percent: 100,
    }
}

#[test]
fn a_mark_enters_once_also_after_it_was_sent() {
    let mut shard = shard();
    shard.change_outbox(OutboxStep::AddMarks(vec![alert(1), alert(2), alert(1)]));
    let events = [1, 2].map(|value| SinkEvent::Mark(alert(value), START));
    assert_eq!(shard.in_outbox(), events);
    for number in [1, 9, 1] {
        shard.change_outbox(OutboxStep::Sent(number));
    }
    // The marks of a month are remembered in the next one, and refused after that.
    for month in 0..4 {
        shard.now = shard.now.max(Month(month).start());
        shard.change_outbox(OutboxStep::AddMarks(vec![alert(2)]));
        assert_eq!(shard.in_outbox(), []);
    }
    let outbox = Outbox::load(&shard.state, TENANT).unwrap();
    assert!(outbox.announced.marks.is_empty());
}

#[test]
fn a_month_has_a_bounded_number_of_marks() {
    let mut shard = shard();
    shard.change_outbox(OutboxStep::AddMarks((0..600).map(alert).collect()));
    assert_eq!(shard.in_outbox().len(), 500);
}

#[test]
fn only_the_next_event_is_set_aside_and_it_can_be_sent_again() {
    let mut shard = shard();
    shard.book("payg", 0..3);
    shard.change_outbox(OutboxStep::AddMarks(vec![alert(1)]));
    for number in [2, 1, 1] {
        shard.set_aside(SinkStream::Ledger, number);
    }
    shard.set_aside(SinkStream::Outbox, 1);
    assert_eq!(shard.sink_progress(), (1, 3));
    let refused = refused_events(&shard.state, TENANT).unwrap();
    let first = refused.first().unwrap().event.clone();
    assert!(matches!(&first, SinkEvent::Record(record) if record.number == 1));
    assert_eq!((refused.len(), shard.in_outbox().len()), (2, 0));
    for _ in 0..2 {
        shard.change_outbox(OutboxStep::ClearRefused(RefusedAction::Resend, 1));
    }
    shard.change_outbox(OutboxStep::ClearRefused(RefusedAction::Discard, 2));
    assert_eq!(shard.in_outbox(), [first]);
    assert_eq!(refused_events(&shard.state, TENANT).unwrap(), []);
}

#[test]
fn a_sink_that_refuses_everything_sets_a_bounded_number_aside() {
    let mut shard = shard();
    for month in 0..4 {
        shard.now = shard.now.max(Month(month).start());
        shard.book("payg", 0..=255);
    }
    for number in 1..=MAX_REFUSED_EVENTS {
        shard.set_aside(SinkStream::Ledger, number);
    }
    let full = shard.set_aside(SinkStream::Ledger, MAX_REFUSED_EVENTS + 1);
    assert_rejected(&full, Rejection::TooManyRequests);
    assert_eq!(shard.sink_progress(), (1000, 1024));
}

#[test]
fn the_stored_bytes_of_an_outbox_stay() {
    let mut shard = shard();
    shard.change_outbox(OutboxStep::AddMarks(vec![alert(7), alert(8)]));
    shard.change_outbox(OutboxStep::AddInvoice(Month(3), None));
    shard.set_aside(SinkStream::Outbox, 1);
    let stored = |key| hex::encode(shard.state.get(&key).unwrap().unwrap().slice(1..));
    assert_eq!(
        stored(Key::Outbox(TENANT)),
        "02010100010302000007640000086400"
    );
    assert_eq!(stored(Key::OutboxEvent(TENANT, 2)), "0200000864fc40420f00");
    assert_eq!(
        stored(Key::RefusedEvent(TENANT, 1)),
        "01fc40420f00fb90010200000764fc40420f00"
    );
}
