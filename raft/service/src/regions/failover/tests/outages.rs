//! A region that is down counts no calls. The gap in its heartbeats stands for them.

use model::calendar::{Day, Month};
use model::shard::{CallCounts, Report};
use model::tenant::invoice::{Invoice, Item, Line};

use super::*;
use crate::testing::requests::new_key;

impl Clients {
    /// Reports 600 good calls a minute through a region's gateway, for so many minutes.
    async fn call_for(&self, from: RegionId, minutes: u32) {
        for _ in 0..minutes {
            let report = Report {
                tenant: self.tenant,
                reporter: 1,
                minute: u32::try_from(self.regions.clock.now().0 / 60_000).unwrap(),
                counted: CallCounts {
                    good: 600,
                    total: 600,
                    ..CallCounts::default()
                },
            };
            assert_eq!(self.regions.tenancy(from).report(vec![report]).await, []);
            until_passed(Duration::from_mins(1)).await;
        }
    }

    async fn outage_of(&self, region: RegionId) {
        self.regions.kill(region);
        until_passed(Duration::from_secs(110)).await;
        self.regions.start(region).await;
        until_passed(Duration::from_secs(2)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_that_no_gateway_saw_is_counted() {
    let (users, _) = Clients::new(ReplicationSettings::default(), &[]).await;
    let (tenant, now) = (users.tenant, users.regions.clock.now());
    users.call_for(US, 6).await;
    users.outage_of(AP).await;
    users.call_for(US, 5).await;
    users.outage_of(US).await;
    let tenancy = users.regions.tenancy(EU);
    let missed = tenancy.missed_calls(tenant, Month::of(now)).await.unwrap();
    let [outage] = missed.outages[..] else {
        panic!("only `us` had calls: {missed:?}");
    };
    let seconds = outage.to.since(outage.from).as_secs();
    assert!(
        outage.region == US && (111..=118).contains(&seconds),
        "{missed:?}"
    );
    assert!((880..=1190).contains(&missed.total), "{missed:?}");
    let today = Day::of(now);
    let calls = tenancy.calls_by_region(tenant, today, today).await;
    assert_eq!(calls.unwrap()[&today], [(US, 6600)].into());
    // Clocks that are set forward are no outage.
    users.next_month();
    until_passed(Duration::from_secs(20)).await;
    let invoice = tenancy.invoice(tenant, Month::of(now)).await;
    let invoice = invoice.unwrap().unwrap();
    assert_eq!(invoice.calls.unwrap().total, 6600 + missed.total);
    assert_eq!(credit_percent(&invoice), 0, "two minutes break no promise");
}

fn credit_percent(invoice: &Invoice) -> u8 {
    let percent = |line: &Line| match line.item {
        Item::SlaCredit { percent } => Some(percent),
        _ => None,
    };
    invoice.lines.iter().find_map(percent).unwrap_or(0)
}

#[tokio::test(start_paused = true)]
async fn an_outage_is_credited_by_its_share_of_the_month() {
    for (minutes, percent) in [(0, 0), (60, 10), (600, 25), (2880, 100)] {
        let (users, _) = Clients::new(ReplicationSettings::default(), &[]).await;
        let clock = &users.regions.clock;
        // The outage begins a month, so that all of it lies in one.
        let month = Month::of(clock.now()).next();
        clock.advance(month.start().since(clock.now()));
        until_passed(Duration::from_secs(20)).await;
        // The credit is a share of the price of this session.
        users.create(EU).await;
        users.call_for(US, 1).await;
        users.regions.kill(US);
        until_passed(Duration::from_secs(16)).await;
        clock.advance(Duration::from_mins(minutes));
        users.regions.start(US).await;
        until_passed(Duration::from_secs(20)).await;
        users.next_month();
        clock.advance(Duration::from_hours(24));
        until_passed(Duration::from_secs(20)).await;
        let invoice = users.regions.tenancy(EU).invoice(users.tenant, month).await;
        let invoice = invoice.unwrap().unwrap();
        assert!(invoice.calls.unwrap().total > 600, "{invoice:?}");
        assert_eq!(credit_percent(&invoice), percent, "{minutes} minutes");
    }
}

#[tokio::test(start_paused = true)]
async fn an_invoice_that_waits_for_a_region_has_its_outage() {
    let (users, _) = Clients::new(ReplicationSettings::default(), &[]).await;
    let month = Month::of(users.regions.clock.now());
    users.call_for(US, 2).await;
    users.regions.kill(US);
    users.next_month();
    let tenancy = users.regions.tenancy(EU);
    let (invoice, ()) = tokio::join!(
        tenancy.invoice(users.tenant, month),
        users.regions.start(US)
    );
    assert_eq!(invoice.unwrap().unwrap().total, 0);
}

#[tokio::test(start_paused = true)]
async fn a_key_that_could_not_be_made_while_a_region_was_down_is_no_seat() {
    let (users, _) = Clients::in_regions(
        FakeRegions::before_upgrade(),
        ReplicationSettings::default(),
        &[],
    )
    .await;
    users.regions.kill(AP);
    let key = new_key(users.tenant);
    let tenancy = users.regions.tenancy(EU);
    assert!(is_server_error(&tenancy.make_key(key).await));
    assert_eq!(tenancy.keys(users.tenant).await.unwrap(), []);
}

#[tokio::test(start_paused = true)]
async fn the_earlier_outages_of_a_lost_region_count() {
    let (users, _) = Clients::new(STRICT, &[]).await;
    let (tenancy, month) = (
        users.regions.tenancy(EU),
        Month::of(users.regions.clock.now()),
    );
    users.call_for(US, 2).await;
    users.outage_of(US).await;
    users.call_for(US, 1).await;
    let before = tenancy
        .missed_calls(users.tenant, month)
        .await
        .unwrap()
        .outages;
    users.regions.kill(US);
    until_passed(Duration::from_secs(30)).await;
    let during = tenancy
        .missed_calls(users.tenant, month)
        .await
        .unwrap()
        .outages;
    assert_eq!((during.len(), &during[..1]), (2, &before[..]));
}
