//! A usage sink gets each closed invoice and each mark once, and idle tenants cost it no work.

use model::calendar::Month;
use model::shard::{MarkKind, SinkEvent, SinkStream};
use model::tenant::Limits;

use super::*;

/// Longer than two rounds of the search for marks.
const TWO_ROUNDS: Duration = Duration::from_secs(20);

impl Clients {
    async fn with_sink() -> Self {
        let regions = FakeRegions::new([1.0; 3]);
        regions.service(EU).sink().enable();
        Self::without_sessions(regions).await
    }

    /// Lets time pass, then takes all events like a sink.
    async fn take_events(&self) -> Vec<(TenantId, SinkEvent)> {
        until_passed(TWO_ROUNDS).await;
        let (service, mut events) = (self.regions.service(EU), Vec::new());
        loop {
            let unsent = service.sink().unsent_ledgers(None).unwrap();
            if unsent.is_empty() {
                return events;
            }
            for (tenant, stream) in unsent.iter().flat_map(|ledger| {
                [SinkStream::Ledger, SinkStream::Outbox].map(|stream| (ledger.tenant, stream))
            }) {
                let batch = service.sink().batch(tenant, stream, 500).unwrap();
                service.sink().confirm(&batch).await.unwrap();
                events.extend(batch.events.into_iter().map(|event| (tenant, event)));
            }
        }
    }

    async fn take_marks(&self) -> Vec<(MarkKind, u64, u8)> {
        let mark = |(_, event)| match event {
            SinkEvent::Mark(mark, _) => Some((mark.kind, mark.value, mark.percent)),
            _ => None,
        };
        let events = self.take_events().await;
        events.into_iter().filter_map(mark).collect()
    }

    async fn restart_with_sink(&self) {
        self.regions.restart_first(EU).await;
        self.regions.service(EU).sink().enable();
    }
}

#[tokio::test(start_paused = true)]
async fn each_spending_mark_is_sent_once_in_a_month() {
    let users = Clients::with_sink().await;
    users
        .set(TenantChange::Alerts(vec![20_000, 10_000, 900_000]))
        .await;
    users.set(TenantChange::SpendingCap(Some(35_000))).await;
    let first = users.create(US).await;
    assert_eq!(users.take_marks().await, [(MarkKind::Alert, 10_000, 100)]);
    users.restart_with_sink().await;
    users.create(AP).await;
    users.create(EU).await;
    let marks = [
        (MarkKind::Alert, 20_000, 100),
        (MarkKind::SpendingCap, 35_000, 100),
    ];
    assert_eq!(users.take_marks().await, marks);
    users.next_month();
    assert_eq!(users.take_marks().await, []);
    users.write(US, first, 1).await.unwrap();
    assert_eq!(users.take_marks().await, [(MarkKind::Alert, 10_000, 100)]);
}

#[tokio::test(start_paused = true)]
async fn limits_have_marks_at_eighty_and_a_hundred_percent() {
    let users = Clients::with_sink().await;
    let limits = Limits {
        live_sessions: Some(5),
        calls_per_day: Some(10),
        ..Limits::NONE
    };
    users.set(TenantChange::Limits(Some(limits))).await;
    for from in [EU, US, AP, US] {
        users.create(from).await;
    }
    assert_eq!(users.take_marks().await, [(MarkKind::LiveSessions, 5, 80)]);
    users.create(AP).await;
    assert_eq!(users.take_marks().await, [(MarkKind::LiveSessions, 5, 100)]);
    let tenancy = users.regions.tenancy(US);
    while tenancy.grant_calls(users.tenant, 10).await.unwrap().left > 0 {}
    assert_eq!(
        users.take_marks().await,
        [80, 100].map(|percent| (MarkKind::CallsPerDay, 10, percent))
    );
}

#[tokio::test(start_paused = true)]
async fn closed_invoices_are_sent_once_and_in_order_without_a_request() {
    let users = Clients::with_sink().await;
    let first = Month::of(users.regions.clock.now());
    users.create(US).await;
    let invoices = async || {
        let own = |(tenant, event)| match event {
            SinkEvent::Invoice(invoice) if tenant == users.tenant => {
                Some((invoice.month.0 - first.0, invoice.total))
            }
            _ => None,
        };
        let events = users.take_events().await;
        events.into_iter().filter_map(own).collect::<Vec<_>>()
    };
    assert_eq!(invoices().await, []);
    users.next_month();
    assert_eq!(invoices().await, [(0, 10_000)]);
    users.restart_with_sink().await;
    assert_eq!(invoices().await, []);
    // The month without lines has no event. A fee has one, though the tenant is idle.
    users.next_month();
    users
        .set(TenantChange::Plan("professional".to_owned()))
        .await;
    users.regions.kill(EU);
    users.next_month();
    users.next_month();
    users.regions.start(EU).await;
    users.regions.service(EU).sink().enable();
    let sent = invoices().await;
    assert!(matches!(sent[..], [(2, _), (3, 29_000_000)]), "{sent:?}");
}

#[tokio::test(start_paused = true)]
async fn the_work_for_a_sink_does_not_grow_with_idle_tenants() {
    let mut users = Clients::with_sink().await;
    for number in 0..200 {
        let (name, copies) = (format!("t{number}"), ReplicationSettings::default());
        users.tenant = make_tenant(&users.regions, &name, copies, &[]).await;
        users.create(EU).await;
    }
    // The records were booked before this start.
    until_passed(TWO_ROUNDS).await;
    users.restart_with_sink().await;
    assert_eq!(users.take_events().await.len(), 200);
    let service = users.regions.service(EU);
    let before = service.sink().ledgers_read();
    assert_eq!(users.take_events().await, []);
    assert_eq!(service.sink().ledgers_read(), before);
    users.create(US).await;
    assert_eq!(users.take_events().await.len(), 1);
    assert_eq!(service.sink().ledgers_read(), before + 2);
}
