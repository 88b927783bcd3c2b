//! The report of a run: a self-contained HTML page, and a line for the table of many runs.
//!
//! | module | content |
//! |---|---|
//! | [`timeline`] | the timeline as SVG: faults, leaders, nodes, latency, throughput, memory |
//! | [`table`] | results of many runs as a Markdown table |
//!
//! The page shows ids and values of the load's own sessions, and no secret.

pub mod table;
pub mod timeline;

use std::collections::BTreeMap;
use std::time::Duration;

pub use table::RunResult;

use crate::checker::Finding;
use crate::checker::coverage::Claim;
use crate::history::{Action, Operation, OperationOutcome};
use crate::scenario::{Sample, TimelineEntry, Usage};

/// Upper bound of findings on a page. The heading has the number of all.
const MAX_FINDINGS: usize = 50;

/// The content of a page.
#[derive(Debug)]
pub struct ReportData<'a> {
    /// The result of the run.
    pub line: &'a RunResult,
    /// The command that repeats the run.
    pub repeat_command: String,
    /// The findings of the checkers.
    pub findings: &'a [Finding],
    /// What the checkers compared.
    pub notes: &'a [String],
    /// The claims of coverage.
    pub claims: &'a [Claim],
    /// The operations of the load, in the order of their end.
    pub operations: &'a [Operation],
    /// Faults and notes for the timeline.
    pub timeline: &'a [TimelineEntry],
    /// Leaders and answering nodes over time.
    pub samples: &'a [Sample],
    /// Memory and open files over time.
    pub usage: &'a [Usage],
    /// The longest time without a write, for each shard.
    pub gaps: &'a BTreeMap<String, Duration>,
}

/// The page as HTML.
#[must_use]
pub fn page(page: &ReportData<'_>) -> String {
    let line = page.line;
    let mut out = String::with_capacity(1 << 20);
    let title = escape(&format!("{} (seed {})", line.scenario, line.seed));
    out.push_str("<!doctype html><html lang=\"en\"><head><meta charset=\"utf-8\"><title>");
    out.push_str(&title);
    out.push_str("</title><style>");
    out.push_str(STYLE);
    out.push_str("</style></head><body><h1>");
    out.push_str(&title);
    out.push_str("</h1><p>");
    for (what, good) in [("properties", line.property), ("coverage", line.coverage)] {
        let (class, word) = if good {
            ("good", "pass")
        } else {
            ("bad", "FAIL")
        };
        out.push_str(&format!(
            "<span class=\"verdict {class}\">{what}: {word}</span> "
        ));
    }
    out.push_str(&format!(
        "</p><p>Repeat it with: <code>{}</code></p>",
        escape(&page.repeat_command)
    ));
    findings(&mut out, page);
    out.push_str(&timeline::draw(page));
    out.push_str("<div class=\"columns\"><div><h2>Operations</h2>");
    operations(&mut out, page.operations);
    out.push_str("</div><div><h2>Longest time without a write</h2>");
    gaps(&mut out, page.gaps);
    out.push_str("</div><div><h2>Coverage</h2><ul>");
    for claim in page.claims {
        let class = if claim.held { "good" } else { "bad" };
        out.push_str(&format!(
            "<li class=\"{class}\">{}</li>",
            escape(&claim.what)
        ));
    }
    out.push_str("</ul></div><div><h2>Compared</h2><ul>");
    for note in page.notes {
        out.push_str(&format!("<li>{}</li>", escape(note)));
    }
    out.push_str(
        "</ul></div></div><p>Raw: <a href=\"history.jsonl\">history.jsonl</a></p></body></html>\n",
    );
    out
}

fn findings(out: &mut String, page: &ReportData<'_>) {
    if page.findings.is_empty() {
        return;
    }
    out.push_str(&format!(
        "<h2 class=\"bad\">{} findings</h2><ol>",
        page.findings.len()
    ));
    for finding in page.findings.iter().take(MAX_FINDINGS) {
        out.push_str(&format!("<li>{}</li>", escape(&finding.to_string())));
    }
    out.push_str("</ol>");
}

fn operations(out: &mut String, operations: &[Operation]) {
    let mut kinds: BTreeMap<Action, Vec<&Operation>> = BTreeMap::new();
    for operation in operations {
        kinds.entry(operation.action).or_default().push(operation);
    }
    out.push_str("<table><tr><th>kind</th><th>ok</th><th>fail</th><th>unknown</th><th>tries</th><th>p50</th><th>p99</th><th>most</th></tr>");
    for (kind, own) in kinds {
        let count = |end: OperationOutcome| own.iter().filter(|it| it.outcome == end).count();
        let mut times: Vec<u64> = own.iter().map(|it| it.latency()).collect();
        times.sort_unstable();
        let at = |percent: usize| millis(times[(times.len() * percent / 100).min(times.len() - 1)]);
        let tries = own.iter().map(|it| f64::from(it.attempts)).sum::<f64>() / own.len() as f64;
        out.push_str(&format!(
                "<tr><td>{kind:?}</td><td>{}</td><td>{}</td><td>{}</td><td>{tries:.2}</td><td>{}</td><td>{}</td><td>{}</td></tr>",
                count(OperationOutcome::Ok),
                count(OperationOutcome::Fail),
                count(OperationOutcome::Unknown),
                at(50),
                at(99),
                at(100)
            ));
    }
    out.push_str("</table>");
    let mut codes: BTreeMap<String, usize> = BTreeMap::new();
    for operation in operations
        .iter()
        .filter(|it| it.outcome != OperationOutcome::Ok)
    {
        let status = operation
            .status
            .map_or_else(|| "no answer".to_owned(), |it| it.to_string());
        let code = operation.code.as_deref().unwrap_or("");
        *codes
            .entry(format!("{:?} {status} {code}", operation.outcome))
            .or_default() += 1;
    }
    for (code, count) in codes {
        out.push_str(&format!("<p class=\"bad\">{count} x {}</p>", escape(&code)));
    }
}

fn gaps(out: &mut String, gaps: &BTreeMap<String, Duration>) {
    out.push_str("<table><tr><th>shard</th><th>gap</th></tr>");
    for (shard, gap) in gaps {
        let micros = u64::try_from(gap.as_micros()).unwrap_or(u64::MAX);
        out.push_str(&format!(
            "<tr><td>{}</td><td>{}</td></tr>",
            escape(shard),
            millis(micros)
        ));
    }
    out.push_str("</table>");
}

/// Formats microseconds as milliseconds.
pub(crate) fn millis(micros: u64) -> String {
    format!("{}.{} ms", micros / 1000, micros % 1000 / 100)
}

/// Escapes text for HTML.
pub(crate) fn escape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            c => out.push(c),
        }
    }
    out
}

const STYLE: &str = "
body{font:14px/1.45 system-ui,sans-serif;margin:24px auto;max-width:1240px;color:#1c2330;background:#fff}
h1{font-size:22px;margin:0 0 8px}h2{font-size:15px;margin:18px 0 6px}
code{background:#eef1f5;padding:2px 6px;border-radius:4px}
.good{color:#1d7a46}.bad{color:#b3261e}
.verdict{display:inline-block;padding:3px 10px;border-radius:4px;font-weight:600}
.verdict.good{background:#1d7a46;color:#fff}.verdict.bad{background:#b3261e;color:#fff}
table{border-collapse:collapse}td,th{padding:2px 10px 2px 0;text-align:right}td:first-child,th:first-child{text-align:left}
th{font-weight:600;border-bottom:1px solid #ccd2da}
.columns{display:grid;grid-template-columns:1.6fr 1fr;gap:0 32px}ul,ol{padding-left:20px;margin:0}
svg{width:100%;height:auto;font:11px system-ui,sans-serif;margin-top:12px}
";

#[cfg(test)]
mod tests {
    use super::*;

    fn operation(at: u64, outcome: OperationOutcome, session: &str) -> Operation {
        Operation {
            session: session.to_owned(),
            due: at,
            start: at,
            end: at + 5000,
            outcome,
            attempts: 1,
            ..Operation::default()
        }
    }

    #[test]
    fn a_page_shows_both_verdicts_and_all_failures_and_escapes_markup() {
        let line = RunResult {
            scenario: "a <b> & \"c\"".to_owned(),
            property: false,
            coverage: true,
            ..RunResult::default()
        };
        let findings = [Finding {
            checker: "versions",
            session: Some("<script>".to_owned()),
            text: "wrong".to_owned(),
        }];
        let ok = (0..20_000).map(|at| operation(at * 100, OperationOutcome::Ok, "s"));
        let failed = (0..7).map(|at| operation(at * 1000, OperationOutcome::Fail, "s"));
        let unknown = (0..5).map(|at| operation(at * 1000, OperationOutcome::Unknown, "s"));
        let operations: Vec<Operation> = ok.chain(failed).chain(unknown).collect();
        let marks = [TimelineEntry {
            label: "node 1 <killed>".to_owned(),
            from: 100,
            to: Some(9000),
            doubt: Some("skipped: no root".to_owned()),
            is_fault: true,
        }];
        let leaders = BTreeMap::from([("r1-s0".to_owned(), (1, 3))]);
        let sample = |at| Sample {
            at,
            leaders: leaders.clone(),
            answers: vec![true, false],
            ready: vec![true, false],
        };
        let html = page(&ReportData {
            line: &line,
            repeat_command: "SEED=1 cargo test".to_owned(),
            findings: &findings,
            notes: &[],
            claims: &[],
            operations: &operations,
            timeline: &marks,
            samples: &[sample(0), sample(100_000), sample(200_000)],
            usage: &[],
            gaps: &BTreeMap::new(),
        });
        assert!(html.contains("properties: FAIL") && html.contains("coverage: pass"));
        assert!(html.contains("versions: session &lt;script&gt;: wrong"));
        assert!(html.contains("SEED=1 cargo test") && html.contains("skipped: no root"));
        assert!(
            !html.contains("<script>") && !html.contains("<killed>") && !html.contains("a <b>")
        );
        let dots = |color: &str| html.matches(&format!("r=\"2.8\" fill=\"{color}\"")).count();
        assert_eq!(
            (dots("#c62828"), dots("#e69a00")),
            (7, 5),
            "every failure must be drawn"
        );
        let successes = html.matches("r=\"1.3\"").count();
        assert!((1000..=5010).contains(&successes), "{successes}");
        assert!(
            !html.contains("NaN") && !html.contains("inf"),
            "all coordinates must be numbers"
        );
    }
}
