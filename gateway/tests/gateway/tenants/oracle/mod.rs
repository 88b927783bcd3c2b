//! Runs a random year through the HTTP API, and compares the invoices with an oracle that follows the docs alone.
//!
//! | file | what |
//! |---|---|
//! | `arithmetic.rs` | the oracle: what a month costs |
//! | `compare.rs` | compares an invoice with the oracle and with the export |
//!
//! Each event has a millisecond of its own, because the docs do not order the events of one millisecond. Until the year
//! is closed, all requests use the operator's key, so the gateway adds no calls to a tenant's SLA counts.

mod arithmetic;
mod compare;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use http::{Method, StatusCode};
use model::calendar::Month;
use model::id::{SessionId, TenantId};
use model::shard::{CallCounts, Report};
use model::tenant::service::Tenancy as _;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use self::arithmetic::{CLOSING_DELAY, Catalog, DAY, History, Term, Usage};
use super::{create_tenant, get, id_of, operator};
use crate::setup::Setup;

const PLANS: [&str; 6] = ["plan-a", "plan-b", "plan-c", "plan-d", "plan-e", "plan-f"];
const MODELS: [&str; 3] = ["included", "volume", "graduated"];
const TENANTS: usize = 3;
/// The index of the tenant that is erased during the year.
const ERASED: usize = 2;
const EVENTS_PER_MONTH: usize = 34;

#[tokio::test]
async fn the_invoices_of_a_random_year_follow_the_docs() {
    let mut items = BTreeSet::new();
    for seed in [1, 2, 3] {
        items.extend(Box::pin(run_year(seed)).await);
    }
    for item in [
        "fee",
        "sessions",
        "includedSessions",
        "corrections",
        "slaCredit",
        "carriedOver",
        "carriedForward",
    ] {
        assert!(items.contains(item), "no invoice had a line `{item}`");
    }
}

/// Returns the kinds of lines that occurred.
async fn run_year(seed: u64) -> BTreeSet<String> {
    let mut year = Year {
        seed,
        setup: Setup::new().await,
        rng: StdRng::seed_from_u64(seed),
        catalog: Catalog::default(),
        accounts: Vec::new(),
        items: BTreeSet::new(),
    };
    for (plan, model) in PLANS.into_iter().zip(MODELS.into_iter().cycle()) {
        year.put_plan(plan, model).await;
    }
    for _ in 0..TENANTS {
        year.add_tenant().await;
    }
    let first = year.month();
    let erasure = Month(first.0 + year.rng.random_range(6..10_u16));
    for offset in 0..12 {
        let month = Month(first.0 + offset);
        year.run_month(month, month == erasure).await;
    }
    let last = Month(first.0 + 11);
    year.advance_to(last.end().0 + CLOSING_DELAY);
    year.read_closed(last).await;
    year.check_again().await;
    year.items
}

fn pick<T: Copy>(rng: &mut StdRng, choices: &[T]) -> T {
    choices[rng.random_range(0..choices.len())]
}

/// A plan with small tiers, and with a fee that the days of a month rarely divide.
fn random_plan(rng: &mut StdRng, model: &str) -> Value {
    let mut plan = json!({
        "limits": {"callsPerSecond": 1000, "burst": 1000},
        "sessions": {"model": model},
        "retention": {"revisions": 5, "revisionDays": 30},
    });
    if model != "included" {
        let (mut tiers, mut bound) = (Vec::new(), 0_i64);
        for _ in 0..rng.random_range(1..4_u8) {
            bound += rng.random_range(1..6_i64);
            let price = rng.random_range(1..900_000_i64) * i64::from(rng.random_ratio(5, 6));
            tiers.push(json!({"upTo": bound, "microDollars": price}));
        }
        tiers.push(json!({"microDollars": rng.random_range(1..900_000_i64)}));
        plan["sessions"]["tiers"] = Value::Array(tiers);
    }
    if rng.random_ratio(2, 3) {
        let per = pick(rng, &["developer", "team"]);
        plan["fee"] = json!({"microDollars": rng.random_range(1..30_000_000_i64), "per": per});
    }
    if rng.random_ratio(3, 4) {
        plan["availabilityPpm"] = json!(pick(rng, &[990_000, 999_000, 999_900]));
    }
    plan
}

/// The times of a month's events. They come in bursts, often at midnight and at the month's first and last millisecond.
fn random_times(rng: &mut StdRng, month: Month) -> BTreeSet<u64> {
    let (start, end) = (month.start().0, month.end().0);
    let mut times = BTreeSet::new();
    while times.len() < EVENTS_PER_MONTH {
        let midnight = start + DAY * u64::from(rng.random_range(1..month.days()));
        let any = rng.random_range(start..end);
        let mut time = pick(
            rng,
            &[start, end - 2, end - 1, midnight - 1, midnight, any, any],
        );
        for _ in 0..rng.random_range(1..5_u8) {
            if time < end {
                times.insert(time);
            }
            time += pick(rng, &[1, 1, 60_000, 3_600_000]);
        }
    }
    times
}

/// A tenant, as the test knows it.
struct Account {
    name: String,
    id: TenantId,
    key: String,
    /// The role of each member, by the name in lower case.
    members: BTreeMap<&'static str, &'static str>,
    history: History,
    /// Each closed invoice, as it was first read.
    closed: BTreeMap<Month, Value>,
}

struct Year {
    seed: u64,
    setup: Setup,
    rng: StdRng,
    catalog: Catalog,
    accounts: Vec<Account>,
    /// The kinds of lines that occurred.
    items: BTreeSet<String>,
}

impl Year {
    fn now(&self) -> u64 {
        self.setup.now().0
    }

    fn month(&self) -> Month {
        Month::of(self.setup.now())
    }

    fn advance_to(&self, time: u64) {
        self.setup
            .advance_clock(Duration::from_millis(time - self.now()));
    }

    fn usage(&mut self, tenant: usize) -> &mut Usage {
        let month = self.month();
        self.accounts[tenant]
            .history
            .usage
            .entry(month)
            .or_default()
    }

    /// Sends a request about a tenant that must succeed. `rest` follows the tenant's path.
    async fn send(&self, tenant: usize, method: Method, rest: &str, body: Value) -> Value {
        let path = format!("tenants/{}{rest}", self.accounts[tenant].name);
        let reply = operator(&self.setup, method, &path, body).await;
        assert!(reply.status.is_success(), "{path}: {:?}", reply.body);
        reply.json()
    }

    async fn put_plan(&mut self, name: &str, model: &str) {
        let (plan, month) = (random_plan(&mut self.rng, model), self.month());
        let path = format!("plans/{name}");
        let reply = operator(&self.setup, Method::PUT, &path, plan.clone()).await;
        assert!(reply.status.is_success(), "{plan}: {:?}", reply.body);
        self.catalog.put(name, plan, month);
    }

    async fn add_tenant(&mut self) {
        let pause = self.rng.random_range(1..4 * DAY);
        self.advance_to(self.now() + pause);
        let name = format!("seed-{}-tenant-{}", self.seed, self.accounts.len());
        let plan = pick(&mut self.rng, &PLANS);
        let key = create_tenant(&self.setup, &name, plan).await;
        let id = id_of(&self.setup, &name).await;
        let first = Term {
            at: self.now(),
            plan: Some(plan),
            developers: 1,
            teams: 1,
        };
        self.accounts.push(Account {
            name,
            id,
            key,
            members: BTreeMap::new(),
            history: History {
                terms: vec![first],
                usage: BTreeMap::new(),
            },
            closed: BTreeMap::new(),
        });
    }

    /// Runs the events of a month. The month before closes among them.
    async fn run_month(&mut self, month: Month, with_erasure: bool) {
        let closing = month.start().0 + CLOSING_DELAY;
        let mut times = random_times(&mut self.rng, month);
        times.extend([closing - 1, closing]);
        let earliest = self.now() + 1;
        let has_previous = self.now() < month.start().0;
        // The first read of a closed invoice comes at once, or after later events that must not change it.
        let mut first_read = has_previous.then(|| closing + pick(&mut self.rng, &[0, 0, 12 * DAY]));
        let erasure = with_erasure.then(|| self.rng.random_range(0..times.len()));
        let mut tenant = 0;
        for (step, time) in times.split_off(&earliest).into_iter().enumerate() {
            // Events that are close together mostly concern one tenant.
            if time - self.now() > DAY / 4 || self.rng.random_ratio(1, 5) {
                tenant = self.rng.random_range(0..TENANTS);
            }
            self.advance_to(time);
            if erasure == Some(step) {
                self.erase().await;
            } else if self.accounts[tenant].history.current().plan.is_some() {
                self.random_event(tenant).await;
            }
            if time == closing - 1 {
                self.check(tenant, month.previous()).await;
            }
            if time == closing - 1 || self.rng.random_ratio(1, 7) {
                self.check(tenant, month).await;
            }
            if first_read.take_if(|due| time >= *due).is_some() {
                self.read_closed(month.previous()).await;
            }
        }
        if first_read.is_some() {
            self.read_closed(month.previous()).await;
        }
    }

    async fn random_event(&mut self, tenant: usize) {
        match self.rng.random_range(0..20_u8) {
            0..=4 => self.change_plan(tenant).await,
            5..=8 => self.change_member(tenant).await,
            9 => self.change_teams(tenant).await,
            10 => {
                let name = pick(&mut self.rng, &PLANS);
                let model = pick(&mut self.rng, &MODELS);
                self.put_plan(name, model).await;
            }
            11 | 12 => self.correct(tenant).await,
            13 | 14 => self.report_calls(tenant).await,
            _ => self.activate(tenant),
        }
    }

    /// The tenant's present plan and seats, as a term that begins now.
    fn next_term(&self, tenant: usize) -> Term {
        Term {
            at: self.now(),
            ..self.accounts[tenant].history.current()
        }
    }

    async fn change_plan(&mut self, tenant: usize) {
        let mut term = self.next_term(tenant);
        let mut others = PLANS.to_vec();
        others.retain(|plan| Some(*plan) != term.plan);
        term.plan = Some(pick(&mut self.rng, &others));
        let mut body = json!({"plan": term.plan});
        // One request is one change: the new plan never has the old teams, nor the old plan the new ones.
        if self.rng.random_ratio(1, 4) {
            term.teams = self.rng.random_range(1..6_i64);
            body["teams"] = json!(term.teams);
        }
        self.send(tenant, Method::PATCH, "", body).await;
        self.accounts[tenant].history.terms.push(term);
        // A session in the first millisecond of a period belongs to that period.
        if self.rng.random_ratio(1, 3) {
            self.activate(tenant);
        }
    }

    async fn change_teams(&mut self, tenant: usize) {
        let mut term = self.next_term(tenant);
        term.teams = self.rng.random_range(1..6_i64);
        self.send(tenant, Method::PATCH, "", json!({"teams": term.teams}))
            .await;
        self.accounts[tenant].history.terms.push(term);
    }

    async fn change_member(&mut self, tenant: usize) {
        let person = pick(&mut self.rng, &["ada", "bob", "cleo", "dan", "eve"]);
        let name = match self.rng.random_range(0..3_u8) {
            0 => format!("{person}@example.com"),
            1 => format!("{}@Example.com", person.to_uppercase()),
            _ => format!(" {person}@EXAMPLE.COM  "),
        };
        if self.accounts[tenant].members.contains_key(person) && self.rng.random_ratio(1, 2) {
            let rest = format!("/members?name={}", name.replace(' ', "%20"));
            self.send(tenant, Method::DELETE, &rest, Value::Null).await;
            self.accounts[tenant].members.remove(person);
        } else {
            let role = pick(&mut self.rng, &["reader", "member", "owner"]);
            let body = json!({"name": name, "role": role});
            self.send(tenant, Method::PUT, "/members", body).await;
            self.accounts[tenant].members.insert(person, role);
        }
        let roles = self.accounts[tenant].members.values();
        let writers: i64 = roles.map(|role| i64::from(*role != "reader")).sum();
        let term = Term {
            developers: writers.max(1),
            ..self.next_term(tenant)
        };
        self.accounts[tenant].history.terms.push(term);
    }

    async fn correct(&mut self, tenant: usize) {
        let factor: i64 = pick(&mut self.rng, &[1, 20, -1, -1, -200]);
        let amount = factor * self.rng.random_range(1..1_000_000_i64);
        let id = hex::encode(self.rng.random::<[u8; 16]>());
        let body = json!({"id": id, "microDollars": amount, "text": format!("at {}", self.now())});
        // An id is booked once, however often it is sent.
        for _ in 0..pick(&mut self.rng, &[1_u8, 1, 1, 2]) {
            self.send(tenant, Method::POST, "/corrections", body.clone())
                .await;
        }
        self.usage(tenant).corrections.push(body);
    }

    /// Reports calls whose share of failures is on or just past a bound of a promise or a credit.
    async fn report_calls(&mut self, tenant: usize) {
        let total = 10_000_u64;
        let good = total
            - pick(
                &mut self.rng,
                &[0_u64, 1, 2, 10, 11, 100, 101, 500, 501, 3000],
            );
        let report = Report {
            tenant: self.accounts[tenant].id,
            reporter: self.rng.random(),
            minute: u32::try_from(self.now() / 60_000).expect("a minute of this century"),
            counted: CallCounts {
                good,
                total,
                ..CallCounts::default()
            },
        };
        assert_eq!(self.setup.tenancy.report(vec![report]).await, []);
        let usage = self.usage(tenant);
        usage.good_calls += good;
        usage.total_calls += total;
    }

    /// Uses sessions from a small pool, so many are used again in a month, under another plan, and in later months.
    fn activate(&mut self, tenant: usize) {
        let id = self.accounts[tenant].id;
        let plan = self.accounts[tenant]
            .history
            .current()
            .plan
            .expect("not erased");
        for _ in 0..self.rng.random_range(1..10_u8) {
            let number = self.rng.random_range(1..=40_u8);
            let session = SessionId::from_bytes([number; 16]);
            self.setup.tenancy.activate(id, session).expect("books");
            self.usage(tenant).sessions.entry(number).or_insert(plan);
        }
    }

    async fn erase(&mut self) {
        // The store in memory makes no receipts, so the tenant's record shows the outcome.
        let path = format!("tenants/{}/erase", self.accounts[ERASED].name);
        let reply = operator(&self.setup, Method::POST, &path, Value::Null).await;
        let shown = self.send(ERASED, Method::GET, "", Value::Null).await;
        assert!(shown["erased"].is_string(), "{path}: {:?}", reply.body);
        let term = Term {
            plan: None,
            ..self.next_term(ERASED)
        };
        self.accounts[ERASED].history.terms.push(term);
    }

    /// Reads an invoice and compares it with the oracle. A month without a plan may have no invoice.
    async fn check(&mut self, tenant: usize, month: Month) -> Option<Value> {
        let account = &self.accounts[tenant];
        let path = format!("tenants/{}/invoices/{month}", account.name);
        let reply = operator(&self.setup, Method::GET, &path, Value::Null).await;
        if reply.status == StatusCode::NOT_FOUND && account.history.periods(month).is_empty() {
            return None;
        }
        assert_eq!(reply.status, StatusCode::OK, "{path}: {:?}", reply.body);
        let invoice = reply.json();
        assert_eq!(invoice["month"], month.to_string(), "{path}");
        let items = compare::with_oracle(&invoice, &account.history, &self.catalog, self.now());
        self.items.extend(items);
        Some(invoice)
    }

    async fn read_closed(&mut self, month: Month) {
        for tenant in 0..TENANTS {
            if let Some(invoice) = self.check(tenant, month).await {
                self.accounts[tenant].closed.insert(month, invoice);
            }
        }
    }

    /// Checks that no closed invoice has changed, and that the export explains each.
    async fn check_again(&self) {
        for (tenant, account) in self.accounts.iter().enumerate() {
            for (month, first) in &account.closed {
                let rest = format!("/invoices/{month}");
                let mut again = self.send(tenant, Method::GET, &rest, Value::Null).await;
                if tenant == ERASED {
                    assert_eq!(again["buyer"], "erased", "an erasure removes the title");
                    again["buyer"] = first["buyer"].clone();
                }
                assert_eq!(&again, first, "a closed invoice stays as it is");
            }
            if tenant == ERASED {
                continue;
            }
            assert_eq!(account.closed.len(), 12, "{}", account.name);
            let export = get(&self.setup, &account.key, "/api/v2/usage/export").await;
            assert_eq!(export.status, StatusCode::OK, "{:?}", export.body);
            let records: Vec<Value> = String::from_utf8_lossy(&export.body)
                .lines()
                .map(|line| serde_json::from_str(line).expect("json"))
                .collect();
            for invoice in account.closed.values() {
                compare::with_export(invoice, &records, &self.catalog);
            }
        }
    }
}
