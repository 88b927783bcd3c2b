//! A region that is down counts no calls. The gap in its heartbeats stands for them.

use model::calendar::{Day, Month};
use model::shard::{CallCounts, Report};
use model::tenant::invoice::Item;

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
            self.regions.tenancy(from).report(report).await.unwrap();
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
async fn an_outage_that_no_gateway_saw_is_credited() {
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
    let credit = invoice.lines.last().unwrap();
    assert_eq!(
        (&credit.item, credit.amount),
        (&Item::SlaCredit { percent: 100 }, -200_000)
    );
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
    let (users, _) = Clients::new(ReplicationSettings::default(), &[]).await;
    users.regions.kill(AP);
    let key = new_key(users.tenant);
    let tenancy = users.regions.tenancy(EU);
    assert!(is_server_error(&tenancy.make_key(key).await));
    assert_eq!(tenancy.keys(users.tenant).await.unwrap(), []);
}
