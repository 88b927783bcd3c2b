//! Invoices of tenants whose terms change, through the `apply` of the meta group and of a ledger.

mod key_seats;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::FutureExt as _;

use super::*;
use crate::date::parse_date;
use crate::format::Format;
use crate::id::{SessionId, TenantId};
use crate::meta::TenantChange;
use crate::service::{Failure, Refused};
use crate::shard::{CallCounts, Report};
use crate::tenant::service::Tenancy as _;
use crate::tenant::{Fee, Plan, Role};
use crate::testing::MemoryTenancy;
use crate::time::{Clock, UnixMillis};

const DOLLAR: i64 = 1_000_000;

struct SetClock(AtomicU64);

impl Clock for SetClock {
    fn now(&self) -> UnixMillis {
        UnixMillis(self.0.load(Ordering::Relaxed))
    }
}

fn done<T>(call: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    call.now_or_never().expect("nothing waits in memory")
}

/// A cluster with one tenant, both made on 1 October 2026.
struct Account {
    clock: Arc<SetClock>,
    store: MemoryTenancy,
    tenant: TenantId,
    sessions: AtomicU64,
}

impl Account {
    fn new(plan: &str) -> Self {
        Self::with_format(plan, Format::NEWEST)
    }

    fn with_format(plan: &str, format: Format) -> Self {
        let begin = parse_date("2026-10-01T00:00:00Z").unwrap();
        let clock = Arc::new(SetClock(begin.0.into()));
        let store = MemoryTenancy::with_format(Arc::<SetClock>::clone(&clock), format);
        let name = "acme".to_owned();
        let made = store.make_tenant(name.clone(), name, plan.to_owned(), Vec::new());
        let tenant = done(made).unwrap().id;
        Self {
            clock,
            store,
            tenant,
            sessions: 0.into(),
        }
    }

    /// Sets the clock to noon of a day.
    fn on(&self, day: &str) -> &Self {
        let now = parse_date(&format!("{day}T12:00:00Z")).unwrap();
        self.clock.0.store(now.0, Ordering::Relaxed);
        self
    }

    fn change(&self, change: TenantChange) {
        self.clock.0.fetch_add(1, Ordering::Relaxed);
        done(self.store.change_tenant(self.tenant, change)).unwrap();
    }

    fn plan(&self, name: &str) -> Plan {
        self.store.plans().unwrap().newest(name).unwrap().clone()
    }

    fn put_plan(&self, name: &str, plan: Plan) {
        done(self.store.put_plan(name.to_owned(), plan)).unwrap();
    }

    fn move_to(&self, plan: &str) {
        self.change(TenantChange::Plan(plan.to_owned()));
    }

    fn set_members(&self, names: &[&str], role: Role) {
        for name in names {
            self.change(TenantChange::SetMember((*name).to_owned(), role));
        }
    }

    fn activate(&self, count: usize) {
        for _ in 0..count {
            let number = u128::from(self.sessions.fetch_add(1, Ordering::Relaxed));
            let session = SessionId::from_bytes(number.to_be_bytes());
            self.store.activate(self.tenant, session).unwrap();
        }
    }

    fn correct(&self, id: u8, amount: i64) -> Result<(), Failure> {
        done(
            self.store
                .correct(self.tenant, [id; 16], amount, "an outage".to_owned()),
        )
    }

    fn report(&self, reporter: u64, good: u64, total: u64) {
        let minute = u32::try_from(self.clock.now().0 / 60_000).unwrap();
        let counted = CallCounts {
            good,
            total,
            ..CallCounts::default()
        };
        let sent = self.store.report(vec![Report {
            tenant: self.tenant,
            reporter,
            minute,
            counted,
        }]);
        assert_eq!(done(async { Ok(sent.await) }), Ok(Vec::new()));
    }

    fn invoice(&self, month: &str) -> Invoice {
        let made = done(self.store.invoice(self.tenant, month.parse().unwrap()));
        made.unwrap().unwrap()
    }

    fn amounts(&self, month: &str) -> Vec<i64> {
        self.invoice(month)
            .lines
            .iter()
            .map(|line| line.amount)
            .collect()
    }
}

#[test]
fn payg_prices_each_session_by_its_place() {
    let plans = crate::tenant::Plans::of_a_new_cluster(Month(0));
    let price = &plans.newest("payg").unwrap().sessions;
    let costs =
        [0, 1, 10_000, 10_001, 100_000, 1_000_001].map(|count| sessions::cost(price, count));
    assert_eq!(
        costs,
        [
            0,
            10_000,
            100_000_000,
            100_008_000,
            820_000_000,
            6_220_004_000
        ]
    );
}

#[test]
fn the_most_seats_at_one_time_are_billed() {
    let account = Account::new("professional");
    account.set_members(&["a", "b", "c", "d", "e"], Role::Member);
    account
        .on("2026-11-30")
        .set_members(&["b", "c", "d", "e"], Role::Reader);
    assert_eq!(account.invoice("2026-11").total, 5 * 29 * DOLLAR);
    assert_eq!(
        account.on("2026-12-02").invoice("2026-12").total,
        29 * DOLLAR
    );
}

#[test]
fn two_spellings_of_a_name_are_one_seat() {
    let account = Account::new("professional");
    account.set_members(&["Dev@Example.com", "dev@example.com "], Role::Member);
    assert_eq!(account.invoice("2026-10").total, 29 * DOLLAR);
}

#[test]
fn each_plan_is_billed_for_its_days_and_rounded_once() {
    let account = Account::new("professional");
    account.set_members(&["a", "b"], Role::Member);
    account.on("2026-10-04").move_to("enterprise");
    account.on("2026-10-28").move_to("professional");
    // 2 x 29 x 7 / 31 is 13.0967741..., and 199 x 24 / 31 is 154.0645161...
    assert_eq!(account.amounts("2026-10"), [13_096_774, 154_064_516]);
}

#[test]
fn sessions_keep_the_price_of_the_plan_under_which_they_became_active() {
    let account = Account::new("payg");
    account.activate(1000);
    account.move_to("free");
    account.activate(5);
    assert_eq!(account.amounts("2026-10"), [10 * DOLLAR, 0]);
    assert_eq!(account.invoice("2026-10").sessions, 1005);
}

#[test]
fn an_erased_tenant_owes_its_days_and_no_more() {
    let account = Account::new("professional");
    account.on("2026-11-16").change(TenantChange::Erase);
    account.on("2027-02-01");
    assert_eq!(account.amounts("2026-11"), [14_500_000]);
    assert_eq!(account.amounts("2026-12"), [0; 0]);
}

#[test]
fn new_prices_begin_with_the_next_month_and_new_limits_at_once() {
    let account = Account::new("professional");
    let mut plan = account.plan("professional");
    plan.fee = plan.fee.map(|fee| Fee {
        micro_dollars: 40 * DOLLAR,
        ..fee
    });
    plan.limits.calls_per_day = Some(7);
    account.on("2026-10-20").put_plan("professional", plan);
    let plans = account.store.plans().unwrap();
    let running = plans
        .at("professional", "2026-10".parse().unwrap())
        .unwrap();
    assert_eq!(running.limits.calls_per_day, Some(7));
    assert_eq!(account.invoice("2026-10").total, 29 * DOLLAR);
    assert_eq!(
        account.on("2026-11-01").invoice("2026-11").total,
        40 * DOLLAR
    );
}

#[test]
fn a_credit_above_the_total_goes_on_to_the_next_months() {
    let account = Account::new("professional");
    account.correct(1, -70 * DOLLAR).unwrap();
    account.on("2027-01-02");
    let in_dollars = |month| {
        account
            .amounts(month)
            .iter()
            .map(|it| it / DOLLAR)
            .collect::<Vec<_>>()
    };
    assert_eq!(in_dollars("2026-12"), [29, -12]);
    assert_eq!(in_dollars("2026-11"), [29, -41, 12]);
    assert_eq!(in_dollars("2026-10"), [29, -70, 41]);
    let reason = Correction {
        id: [1; 16],
        micro_dollars: -70 * DOLLAR,
        text: "an outage".to_owned(),
    };
    let (lines, listed) = (
        account.invoice("2026-10").lines,
        Item::Corrections(vec![reason]),
    );
    assert!(lines.iter().any(|line| line.item == listed), "{lines:?}");
}

#[test]
fn a_correction_is_booked_once_and_its_id_takes_no_other() {
    let account = Account::new("enterprise");
    assert_eq!(
        [-DOLLAR; 2].map(|amount| account.correct(1, amount)),
        [Ok(()), Ok(())]
    );
    assert_eq!(
        account.correct(1, -2 * DOLLAR),
        Err(Refused::KeyReused.into())
    );
    assert_eq!(account.invoice("2026-10").total, 198 * DOLLAR);
}

#[test]
fn a_broken_promise_is_credited_when_the_month_closes_and_the_invoice_stays() {
    let account = Account::new("payg");
    account.activate(400);
    account.on("2026-10-10").report(1, 980, 1000);
    assert_eq!(account.amounts("2026-10"), [4 * DOLLAR]);
    assert_eq!(
        account.on("2026-11-01").amounts("2026-10"),
        [4 * DOLLAR, -DOLLAR]
    );
    // A gateway reports October's calls much too late.
    account.on("2026-10-11").report(2, 0, 1000);
    assert_eq!(
        account.on("2026-11-02").amounts("2026-10"),
        [4 * DOLLAR, -DOLLAR]
    );
}

#[test]
fn an_outage_gets_the_same_credit_in_a_format_that_cannot_store_its_time() {
    let account = Account::new("payg");
    let month = Month::of(account.clock.now());
    let terms = Terms {
        tenant: account
            .store
            .stored_tenant(account.tenant)
            .unwrap()
            .unwrap(),
        plans: account.store.plans().unwrap(),
        periods_since: Some(month),
    };
    for good in [0, 8, 50, 100_000] {
        let used = MonthUsage {
            month,
            closed: true,
            sessions: 400,
            calls: Calls { good, total: good },
            ..MonthUsage::default()
        };
        for (minutes, percent) in [(1, 0_u8), (60, 10), (600, 25), (2880, 100)] {
            let outages = OutageCost {
                missed_calls: 1,
                millis: minutes * 60_000,
            };
            let keys = KeysByPlan::new();
            let [old, new] = [Format::LEDGER_EVENTS, Format::OUTAGE_TIME].map(|format| {
                terms
                    .invoice_with_outages(&used, &keys, outages, format)
                    .unwrap()
            });
            let total = 4 * DOLLAR * i64::from(100 - percent) / 100;
            assert_eq!([old.total, new.total], [total; 2], "{used:?}, {outages:?}");
            assert_eq!(old.outages(), None);
            assert_eq!(old.credited_percent().unwrap_or(0), percent);
        }
    }
}

#[test]
fn months_up_to_the_upgrade_are_billed_by_the_terms_at_their_end() {
    let account = Account::with_format("payg", Format::OLDEST);
    account.activate(1000);
    account.on("2026-10-31").move_to("enterprise");
    account
        .on("2026-11-10")
        .store
        .write_format(Format::NEWEST)
        .unwrap();
    account.on("2026-11-30").move_to("professional");
    account.correct(1, -100 * DOLLAR).unwrap();
    account.on("2026-12-31").move_to("free");
    let totals = ["2026-10", "2026-11", "2026-12"].map(|month| account.invoice(month).total);
    assert_eq!(totals, [199 * DOLLAR, -71 * DOLLAR, 28_064_516]);
}

#[test]
fn several_changes_are_made_together_or_not_at_all() {
    let account = Account::new("free");
    let plan = TenantChange::Plan("enterprise".to_owned());
    let with_teams = |teams| {
        let changes = vec![plan.clone(), TenantChange::Teams(teams)];
        done(account.store.change_tenant_at_once(account.tenant, changes))
    };
    assert!(with_teams(0).is_err());
    assert_eq!(account.invoice("2026-10").term.plan, "free");
    assert!(with_teams(2).is_ok());
    assert_eq!(account.invoice("2026-10").total, 398 * DOLLAR);
}

#[test]
fn the_room_below_a_cap_counts_fees_and_credits_and_never_refuses_what_is_free() {
    let account = Account::new("payg");
    account.activate(20);
    assert_eq!(account.invoice("2026-10").room_below(505_000), 30);
    assert_eq!(account.invoice("2026-10").room_below(100_000), 0);
    account.correct(1, -DOLLAR).unwrap();
    assert_eq!(account.invoice("2026-10").room_below(0), 80);
    account.move_to("enterprise");
    assert_eq!(account.invoice("2026-10").room_below(0), u64::MAX);
}
