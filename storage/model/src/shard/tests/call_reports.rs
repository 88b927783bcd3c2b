//! Tests the counts of gateways and of days: refused commands change none, and a wrong clock destroys none.

use super::*;
use crate::calendar::Day;

const DAY: Duration = Duration::from_hours(24);
const MINUTE: Duration = Duration::from_mins(1);

fn minute_of(at: UnixMillis) -> u32 {
    u32::try_from(at.0 / 60_000).expect("in range")
}

impl Shard {
    /// Reports one call in this minute of a gateway's clock.
    fn reported(&mut self, reporter: u64, at: UnixMillis) {
        let counted = CallCounts {
            good: 0,
            total: 1,
            ..CallCounts::default()
        };
        let outcome = self.apply(Command::ReportCalls(Report {
            tenant: TENANT,
            reporter,
            minute: minute_of(at),
            counted,
        }));
        assert_done(&outcome, 0);
    }

    fn bad(&self) -> Vec<u32> {
        let bad = failed_minutes(&self.state, TENANT, 0, u32::MAX, 100);
        let bad = bad.expect("memory does not fail");
        bad.into_iter().map(|(minute, ..)| minute).collect()
    }
}

#[test]
fn a_gateway_with_a_wrong_clock_destroys_no_counts_of_others() {
    let mut shard = shard();
    shard.now = START.plus(DAY * 1000);
    let now = shard.now;
    shard.reported(1, now);
    for ahead in [MINUTE * 62, DAY * 63, DAY * 401] {
        shard.reported(2, now.plus(ahead));
        assert_eq!(shard.bad(), [minute_of(now)], "{ahead:?} ahead");
    }
    shard.reported(2, now.plus(MINUTE));
    let both = [minute_of(now), minute_of(now.plus(MINUTE))];
    assert_eq!(shard.bad(), both, "a little ahead");
    // Counts that are too old by log time are removed at once.
    shard.reported(2, now.minus(DAY * 500));
    assert_eq!(shard.bad(), both);
}

#[test]
fn a_create_that_is_refused_changes_nothing() {
    let mut shard = shard();
    shard.create(session(1), content("{}"));
    shard.now = START.plus(DAY);
    let policy = Policy {
        session_limit: Some(1),
        ..Policy::default()
    };
    let create = shard.create_command(session(2), content("{}"), policy);
    shard.apply(Command::Sweep);
    let before = shard.state.clone();
    let full = Outcome::Rejected(Rejection::SessionLimit { cap: 1 });
    assert_eq!(shard.apply(create), full);
    assert_eq!(shard.state, before);
}

#[test]
fn session_counts_are_known_after_a_long_time_without_changes() {
    let mut shard = shard();
    shard.create(session(1), content("{}"));
    let first = Day::of(shard.now);
    shard.now = START.plus(DAY * 500);
    shard.create(session(2), content("{}"));
    let today = Day::of(shard.now);
    let days = daily_figures(&shard.state, TENANT, today, today).expect("memory does not fail");
    let live = days.iter().map(|(day, figures)| (*day, figures.live));
    assert_eq!(live.collect::<Vec<_>>(), [(first, 1), (today, 2)]);
}

#[test]
fn unbooked_activations_are_read_in_pages() {
    let mut shard = shard();
    for random in 0..5 {
        shard.create(session(random), content("{}"));
    }
    let mut read = Vec::new();
    loop {
        let page = (None, read.last());
        let page =
            unbooked_activations(&shard.state, page.0, page.1, 2).expect("memory does not fail");
        let is_last = page.len() < 2;
        read.extend(page);
        if is_last {
            break;
        }
    }
    let all = unbooked_activations(&shard.state, None, None, 100).expect("memory does not fail");
    assert_eq!((read.len(), &read), (5, &all));
}

#[test]
fn a_batch_counts_once_and_leaves_out_only_the_tenants_that_have_moved() {
    use crate::shard::records::{MoveAction, RecordStep};

    let (mut shard, moved) = (shard(), TenantId(999));
    let [from, to] = [0, 256].map(crate::id::GroupId::Records);
    for action in [MoveAction::Leave { from, to }, MoveAction::Freeze] {
        let step = RecordStep::Move(moved, 1, action);
        assert_done(&shard.apply(Command::Records(Box::new(step))), 1);
    }
    let reports = [moved, TENANT].map(|tenant| Report {
        tenant,
        reporter: 1,
        minute: minute_of(shard.now),
        counted: CallCounts {
            total: 3,
            ..CallCounts::default()
        },
    });
    for _ in 0..2 {
        let step = RecordStep::ReportCalls(reports.to_vec());
        assert_done(&shard.apply(Command::Records(Box::new(step))), 1);
    }
    let day = Day::of(shard.now);
    let days = |tenant| daily_calls(&shard.state, tenant, day, day).unwrap();
    assert_eq!(days(TENANT), [(day, reports[1].counted.clone())]);
    assert_eq!(days(moved), []);
}
