//! The oracle: what a month costs by `docs/reference/billing.md`.
//!
//! It keeps a tenant's whole history and recomputes each invoice from it, day by day. It shares only the calendar with
//! the product. Money is in micro-dollars, and time in milliseconds since 1970.

use std::collections::{BTreeMap, BTreeSet};

use model::calendar::Month;
use serde_json::{Value, json};

pub(super) const DAY: u64 = 86_400_000;
/// A month closes this long after its end.
pub(super) const CLOSING_DELAY: u64 = 6 * 3_600_000;

pub(super) fn is_closed(month: Month, now: u64) -> bool {
    now >= month.end().0 + CLOSING_DELAY
}

pub(super) fn number(value: &Value) -> i64 {
    value.as_i64().expect("a whole number")
}

pub(super) fn sum(lines: &[Value]) -> i64 {
    lines.iter().map(|line| number(&line["microDollars"])).sum()
}

/// All versions of all plans, as the JSON of `PUT plans/NAME`, by the month in which their prices begin.
#[derive(Default)]
pub(super) struct Catalog(BTreeMap<String, BTreeMap<Month, Value>>);

impl Catalog {
    /// A new plan applies at once, and a new version from the next month on.
    pub(super) fn put(&mut self, name: &str, plan: Value, running: Month) {
        let versions = self.0.entry(name.to_owned()).or_default();
        let from = if versions.is_empty() {
            running
        } else {
            running.next()
        };
        versions.insert(from, plan);
    }

    pub(super) fn prices(&self, name: &str, month: Month) -> &Value {
        let version = self.0[name].range(..=month).next_back();
        version.expect("the plan exists in the month").1
    }

    /// The lines for `count` sessions of one plan. A tier without sessions has no line.
    pub(super) fn session_lines(&self, plan: &str, month: Month, count: i64) -> Vec<Value> {
        if count == 0 {
            return Vec::new();
        }
        let pricing = &self.prices(plan, month)["sessions"];
        let Some(tiers) = pricing["tiers"].as_array() else {
            return vec![json!({
                "item": "includedSessions", "plan": plan, "quantity": count, "microDollars": 0,
            })];
        };
        let mut quantities = vec![0_i64; tiers.len()];
        for place in 1..=count {
            let priced_as = if pricing["model"] == "volume" {
                count
            } else {
                place
            };
            let index = tiers
                .iter()
                .position(|tier| tier["upTo"].as_i64().is_none_or(|bound| priced_as <= bound));
            quantities[index.expect("the last tier has no bound")] += 1;
        }
        let mut lines = Vec::new();
        for (tier, quantity) in tiers.iter().zip(quantities) {
            let unit = number(&tier["microDollars"]);
            if quantity > 0 {
                lines.push(json!({
                    "item": "sessions", "plan": plan, "quantity": quantity,
                    "unitMicroDollars": unit, "microDollars": unit * quantity,
                }));
            }
        }
        lines
    }
}

/// The line for a month's corrections, each with `id`, `microDollars` and `text`.
pub(super) fn corrections_line(corrections: &[Value]) -> Option<Value> {
    if corrections.is_empty() {
        return None;
    }
    let listed = &corrections[..corrections.len().min(100)];
    Some(json!({"item": "corrections", "microDollars": sum(corrections), "corrections": listed}))
}

/// A tenant's plan and seats from the millisecond `at` on.
#[derive(Clone, Copy, Debug)]
pub(super) struct Term {
    pub(super) at: u64,
    /// An erased tenant has no plan.
    pub(super) plan: Option<&'static str>,
    pub(super) developers: i64,
    pub(super) teams: i64,
}

/// What a tenant used in one month.
#[derive(Debug, Default)]
pub(super) struct Usage {
    /// Each active session, with the plan at its first use in the month.
    pub(super) sessions: BTreeMap<u8, &'static str>,
    pub(super) corrections: Vec<Value>,
    pub(super) good_calls: u64,
    pub(super) total_calls: u64,
}

/// All that happened to one tenant.
#[derive(Debug)]
pub(super) struct History {
    /// In the order of time. The first term begins when the tenant is made.
    pub(super) terms: Vec<Term>,
    pub(super) usage: BTreeMap<Month, Usage>,
}

impl History {
    pub(super) fn current(&self) -> Term {
        *self.terms.last().expect("a first term")
    }

    /// The term of the last millisecond before `end`.
    pub(super) fn term_before(&self, end: u64) -> Option<&Term> {
        self.terms.iter().rfind(|term| term.at < end)
    }

    /// The terms that hold for at least one millisecond of the month.
    fn terms_of(&self, month: Month) -> Vec<Term> {
        let (start, end) = (month.start().0, month.end().0);
        let first = self.term_before(start + 1);
        let later = self
            .terms
            .iter()
            .filter(|term| term.at > start && term.at < end);
        first.into_iter().chain(later).copied().collect()
    }

    /// The month's plans in order, each with its most seats. The first begins with the month at the earliest.
    pub(super) fn periods(&self, month: Month) -> Vec<Term> {
        let mut periods: Vec<Term> = Vec::new();
        for term in self.terms_of(month) {
            if let Some(last) = periods.last_mut().filter(|last| last.plan == term.plan) {
                last.developers = last.developers.max(term.developers);
                last.teams = last.teams.max(term.teams);
            } else if term.plan.is_some() {
                periods.push(Term {
                    at: term.at.max(month.start().0),
                    ..term
                });
            }
        }
        periods
    }

    /// The days at whose end the tenant has the plan. The present term lasts for the rest of the month.
    fn days(&self, plan: &str, month: Month) -> i64 {
        let ends = (1..=month.days()).map(|day| month.start().0 + u64::from(day) * DAY);
        let terms = ends.filter_map(|end| self.term_before(end));
        terms.map(|term| i64::from(term.plan == Some(plan))).sum()
    }

    fn fee_line(&self, plan: &str, fee: &Value, month: Month) -> Option<Value> {
        let (days, days_of_month) = (self.days(plan, month), i64::from(month.days()));
        if fee.is_null() || days == 0 {
            return None;
        }
        let seats = self
            .terms_of(month)
            .iter()
            .filter(|term| term.plan == Some(plan))
            .map(|term| {
                if fee["per"] == "team" {
                    term.teams
                } else {
                    term.developers
                }
            })
            .max()?;
        let price = number(&fee["microDollars"]);
        let exact = price * seats * days;
        let rounds_up = 2 * (exact % days_of_month) >= days_of_month;
        let amount = exact / days_of_month + i64::from(rounds_up);
        Some(json!({
            "item": "fee", "plan": plan, "per": fee["per"], "quantity": seats,
            "unitMicroDollars": price, "days": days, "daysOfMonth": days_of_month,
            "microDollars": amount,
        }))
    }

    /// The lines of a month's invoice at the time `now`, with the fields that the docs define.
    pub(super) fn lines(&self, catalog: &Catalog, month: Month, now: u64) -> Vec<Value> {
        let unused = Usage::default();
        let usage = self.usage.get(&month).unwrap_or(&unused);
        let plans: BTreeSet<&str> = self
            .terms_of(month)
            .iter()
            .filter_map(|term| term.plan)
            .collect();
        let mut lines = Vec::new();
        let (mut promise, mut covered) = (0_u64, 0_i64);
        for plan in plans {
            let prices = catalog.prices(plan, month);
            let count: i64 = usage
                .sessions
                .values()
                .map(|used| i64::from(*used == plan))
                .sum();
            let fee = self.fee_line(plan, &prices["fee"], month);
            let sessions = catalog.session_lines(plan, month, count);
            if let Some(promised) = prices["availabilityPpm"].as_u64()
                && (count > 0 || self.days(plan, month) > 0)
            {
                promise = promise.max(promised);
                covered += if prices["fee"].is_null() {
                    sum(&sessions)
                } else {
                    sum(fee.as_slice())
                };
            }
            lines.extend(fee);
            lines.extend(sessions);
        }
        lines.extend(corrections_line(&usage.corrections));
        if is_closed(month, now) {
            lines.extend(sla_line(usage, promise, covered));
        }
        lines.extend(self.carried_over_line(catalog, month, now));
        let total = sum(&lines);
        if total < 0 {
            lines.push(json!({"item": "carriedForward", "microDollars": -total}));
        }
        lines
    }

    fn carried_over_line(&self, catalog: &Catalog, month: Month, now: u64) -> Option<Value> {
        if self.terms[0].at >= month.start().0 || !is_closed(month.previous(), now) {
            return None;
        }
        let before = self.lines(catalog, month.previous(), now);
        let forward = before
            .iter()
            .find(|line| line["item"] == "carriedForward")?;
        let amount = -number(&forward["microDollars"]);
        Some(json!({"item": "carriedOver", "microDollars": amount}))
    }
}

/// The credit for a broken promise, as a share of `covered`. A credit of 0 has no line.
fn sla_line(usage: &Usage, promised_ppm: u64, covered: i64) -> Option<Value> {
    let below = |ppm: u64| usage.good_calls * 1_000_000 < usage.total_calls * ppm;
    let percent: i64 = if below(950_000) {
        100
    } else if below(990_000) {
        25
    } else {
        10
    };
    let credit = covered * percent / 100;
    if !below(promised_ppm) || credit == 0 {
        return None;
    }
    Some(json!({
        "item": "slaCredit", "percent": percent, "ofMicroDollars": covered,
        "promisedPpm": promised_ppm, "goodCalls": usage.good_calls,
        "totalCalls": usage.total_calls, "microDollars": -credit,
    }))
}
