//! Tests which gaps between heartbeats are outages, and the estimate of the calls that they cost.

use super::*;
use crate::calendar::Day;

const EU: RegionId = RegionId::FIRST;
const US: RegionId = RegionId::new(1).expect("in range");
const BEAT: HeartbeatStep = HeartbeatStep::Beat { is_unbroken: false };

const fn second(number: u64) -> UnixMillis {
    UnixMillis(number.saturating_mul(1000))
}

impl Shard {
    fn beat(&mut self, at: u64, step: HeartbeatStep) {
        self.now = second(at);
        self.bill(BillingStep::Heartbeat(step));
    }

    fn count_calls(
        &mut self,
        region: RegionId,
        minutes: std::ops::Range<u32>,
        good: u64,
        total: u64,
    ) {
        for minute in minutes {
            let report = Report {
                tenant: TENANT,
                reporter: u64::MAX,
                minute,
                counted: CallCounts {
                    good,
                    total,
                    ..CallCounts::default()
                },
            };
            self.apply(Command::ReportCalls(report.in_region(region)));
        }
    }

    /// The missed calls by minute, if `eu` is down from 10:30 to 12:20.
    fn missed(&self) -> Vec<(u32, u64)> {
        let outage = Outage {
            region: EU,
            from: second(630),
            to: second(740),
        };
        let missed = MissedCalls::load(&self.state, TENANT, Month(0), &[outage]).unwrap();
        let by_minute = missed.minutes.values().map(|minute| minute.missed);
        assert_eq!(missed.total, by_minute.sum::<u64>());
        missed
            .minutes
            .into_iter()
            .map(|(minute, calls)| (minute, calls.missed))
            .collect()
    }
}

#[test]
fn only_a_long_gap_in_a_region_with_calls_is_an_outage() {
    let mut shard = shard();
    shard.beat(1000, HeartbeatStep::Calls);
    shard.beat(1014, BEAT);
    // A gateway's report may come before the first heartbeat after the outage.
    shard.beat(5000, HeartbeatStep::Calls);
    shard.beat(5001, BEAT);
    // The clocks are set forward.
    shard.beat(9000, HeartbeatStep::Beat { is_unbroken: true });
    assert!(!Heartbeat::load(&shard.state).unwrap().is_active());
    // The region is idle.
    shard.beat(20_000, HeartbeatStep::Calls);
    shard.beat(20_001, BEAT);
    assert_eq!(
        outages(&shard.state, Month(0)).unwrap(),
        [second(1014)..second(5001)]
    );
    assert_eq!(outages(&shard.state, Month(1)).unwrap(), []);
}

#[test]
fn a_gap_without_counts_costs_the_usual_calls() {
    let mut shard = shard();
    assert_eq!(shard.missed(), [], "the tenant was idle");
    shard.count_calls(US, 6..11, 600, 600);
    assert_eq!(shard.missed(), [], "it used another region");
    shard.count_calls(EU, 6..11, 600, 600);
    shard.count_calls(EU, 12..13, 400, 400);
    assert_eq!(shard.missed(), [(10, 300), (11, 600), (12, 200)]);
}

#[test]
fn calls_that_any_gateway_saw_are_not_missed() {
    let mut shard = shard();
    shard.count_calls(EU, 6..11, 600, 600);
    shard.count_calls(EU, 11..12, 50, 150);
    shard.count_calls(US, 11..12, 400, 400);
    shard.count_calls(EU, 12..13, 400, 650);
    assert_eq!(shard.missed(), [(10, 300), (11, 50)]);
    let by_region = calls_by_region(&shard.state, TENANT, Day(0), Day(0)).unwrap();
    assert_eq!(by_region, [(Day(0), [(EU, 3800), (US, 400)].into())].into());
}

#[test]
fn an_outage_over_the_end_of_a_month_counts_in_both() {
    let mut shard = shard();
    let (end, minute) = (Month(0).end(), Duration::from_mins(1));
    shard.now = end;
    shard.count_calls(EU, 31 * 1440 - 6..31 * 1440 - 2, 75, 75);
    let outage = [Outage {
        region: EU,
        from: end.minus(minute * 2),
        to: end.plus(minute * 3),
    }];
    let missed = [0, 1].map(|month| {
        MissedCalls::load(&shard.state, TENANT, Month(month), &outage)
            .unwrap()
            .total
    });
    assert_eq!(missed, [120, 180]);
}

#[test]
fn the_time_of_outages_counts_once_and_by_the_share_of_missed_calls() {
    let mut shard = shard();
    shard.count_calls(EU, 6..11, 600, 600);
    shard.count_calls(US, 6..11, 200, 200);
    let millis = |shard: &Shard, regions: &[RegionId], to: u64| {
        let outage = |region: &RegionId| Outage {
            region: *region,
            from: second(630),
            to: second(to),
        };
        let outages: Vec<Outage> = regions.iter().map(outage).collect();
        let missed = MissedCalls::load(&shard.state, TENANT, Month(0), &outages);
        missed.unwrap().cost().millis
    };
    assert_eq!(millis(&shard, &[EU, US], 645), 15_000);
    assert_eq!(millis(&shard, &[EU, US], 740), 110_000);
    assert_eq!(millis(&shard, &[EU], 630 + 172_800), 172_800_000);
    // A quarter of the calls goes on in `us`.
    shard.count_calls(US, 11..12, 200, 200);
    assert_eq!(millis(&shard, &[EU], 740), 95_000);
    // The others fail at a gateway, and count as failed calls.
    shard.count_calls(EU, 11..12, 0, 600);
    assert_eq!(millis(&shard, &[EU], 740), 50_000);
}
