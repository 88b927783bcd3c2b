//! Compares an invoice with the oracle, and with the usage export.
//!
//! The docs leave open the order of lines, the fields `from` and `to`, and whether a tier without sessions or a credit
//! of 0 has a line. The comparison ignores these.

use std::collections::{BTreeMap, BTreeSet};

use model::calendar::Month;
use serde_json::{Value, json};

use super::arithmetic::{Catalog, History, corrections_line, is_closed, number, sum};
use crate::tenants::text;

fn list(value: &Value) -> &[Value] {
    value.as_array().expect("a list")
}

/// An object with only the fields in `names`, which spaces separate.
fn select(object: &Value, names: &str) -> Value {
    let fields = names
        .split(' ')
        .map(|name| (name.to_owned(), object[name].clone()));
    Value::Object(fields.collect())
}

/// Lines as sorted texts, with the fields that the docs define.
fn normalized(lines: &[Value]) -> Vec<String> {
    let mut texts = Vec::new();
    for line in lines {
        let (item, amount) = (text(&line["item"]), number(&line["microDollars"]));
        let names = match item {
            "sessions" | "includedSessions" if line["quantity"] == 0 => continue,
            "slaCredit" if amount == 0 => continue,
            "fee" => "plan per quantity unitMicroDollars days daysOfMonth",
            "sessions" => "plan quantity unitMicroDollars",
            "includedSessions" => "plan quantity",
            "slaCredit" => "percent ofMicroDollars promisedPpm goodCalls totalCalls",
            _ => "item",
        };
        let mut fields = select(line, names);
        if item == "corrections" {
            let listed = list(&line["corrections"]).iter();
            fields["corrections"] = listed.map(correction).collect();
        }
        texts.push(format!("{item} {amount} {fields}"));
    }
    texts.sort_unstable();
    texts
}

fn correction(record: &Value) -> Value {
    select(record, "id microDollars text")
}

fn month_of(invoice: &Value) -> Month {
    text(&invoice["month"]).parse().expect("a month")
}

/// Checks an invoice that was read at the time `now`. Returns the kinds of its lines.
pub(super) fn with_oracle(
    invoice: &Value,
    history: &History,
    catalog: &Catalog,
    now: u64,
) -> Vec<String> {
    let month = month_of(invoice);
    let context = format!("at {now}: {invoice}\nterms: {:?}", history.terms);
    let status = if is_closed(month, now) {
        "closed"
    } else {
        "open"
    };
    assert_eq!(invoice["status"], status, "{context}");
    let expected = history.lines(catalog, month, now);
    assert_eq!(
        normalized(list(&invoice["lines"])),
        normalized(&expected),
        "{context}"
    );
    assert_eq!(invoice["totalMicroDollars"], sum(&expected), "{context}");
    let sessions = history
        .usage
        .get(&month)
        .map_or(0, |usage| usage.sessions.len());
    assert_eq!(invoice["activeSessions"], sessions, "{context}");

    // The docs do not say which plan and periods the invoice of an erased tenant names.
    let last = history
        .term_before(month.end().0)
        .expect("the tenant exists");
    if let Some(plan) = last.plan {
        let at_end = json!({"plan": plan, "developers": last.developers, "teams": last.teams});
        assert_eq!(
            select(invoice, "plan developers teams"),
            at_end,
            "{context}"
        );
        let model = &catalog.prices(plan, month)["sessions"]["model"];
        assert_eq!(&invoice["pricing"]["model"], model, "{context}");
        assert_eq!(
            invoiced_periods(invoice),
            expected_periods(history, month),
            "{context}"
        );
    }
    expected
        .iter()
        .map(|line| text(&line["item"]).to_owned())
        .collect()
}

/// The docs do not say whether the first period can begin before the month, so both forms pass.
fn invoiced_periods(invoice: &Value) -> Vec<Value> {
    let start = month_of(invoice).start().0;
    let mut periods = Vec::new();
    for period in list(&invoice["periods"]) {
        let mut fields = select(period, "plan developers teams");
        fields["at"] = json!(period["at"].as_u64().expect("a time").max(start));
        periods.push(fields);
    }
    periods
}

fn expected_periods(history: &History, month: Month) -> Vec<Value> {
    let mut periods = Vec::new();
    for term in history.periods(month) {
        periods.push(json!({
            "plan": term.plan, "developers": term.developers, "teams": term.teams, "at": term.at,
        }));
    }
    periods
}

/// Derives the lines for sessions and corrections as a customer does: from the export, `periods` and the price list.
pub(super) fn with_export(invoice: &Value, records: &[Value], catalog: &Catalog) {
    let mut seen = BTreeSet::new();
    let mut counts: BTreeMap<&str, i64> = BTreeMap::new();
    let mut corrections = Vec::new();
    for record in records
        .iter()
        .filter(|record| record["invoice"] == invoice["month"])
    {
        if record["kind"] == "correction" {
            corrections.push(correction(record));
        } else if seen.insert((text(&record["session"]), text(&record["month"]))) {
            let period = list(&invoice["periods"])
                .iter()
                .rfind(|period| number(&period["at"]) <= number(&record["at"]))
                .expect("each session is in a period");
            *counts.entry(text(&period["plan"])).or_default() += 1;
        }
    }
    let mut derived: Vec<Value> = corrections_line(&corrections).into_iter().collect();
    for (plan, count) in counts {
        derived.extend(catalog.session_lines(plan, month_of(invoice), count));
    }
    let mut invoiced = list(&invoice["lines"]).to_vec();
    invoiced.retain(|line| {
        matches!(
            text(&line["item"]),
            "sessions" | "includedSessions" | "corrections"
        )
    });
    assert_eq!(
        normalized(&invoiced),
        normalized(&derived),
        "by the export: {invoice}"
    );
}
