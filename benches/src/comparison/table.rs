//! Tables of the results: medians, and the ratios of PSP Edge to each other system with their targets.
//!
//! A ratio divides two medians. The table also shows the smallest and the largest ratio of a single round.

use serde::Serialize;

use super::plan::{CASES, SYSTEMS};
use super::{Case, System};
use crate::load::LoadResult;

/// The result of a load on a system in one round.
#[derive(Clone, Debug, Serialize)]
pub struct Measured {
    /// The system.
    pub system: System,
    /// The name of the load.
    pub case: &'static str,
    /// Number of the round, from 1.
    pub round: u32,
    /// Successful requests per second.
    pub per_second: f64,
    /// Median latency in milliseconds.
    pub p50: f64,
    /// 99th percentile of the latency in milliseconds.
    pub p99: f64,
    /// Processor time of all servers for 1,000 requests, in seconds; 0 when one of them was killed.
    pub cpu: f64,
    /// Memory of a node at the end, in MiB.
    pub memory: f64,
    /// Disk of a node at the end, with its log, in MiB.
    pub disk: u64,
    /// The longest time in which one client had no successful write, in milliseconds.
    pub gap: f64,
    /// The longest time in which no client had a successful write, in milliseconds.
    pub gap_of_all: f64,
    /// Number of failed requests.
    pub failed: u64,
    /// The first error.
    pub failure: Option<String>,
    /// Processors that other programs used meanwhile.
    pub others: f64,
}

impl Measured {
    /// Creates the result of a load on a system with `nodes` nodes, while other programs used `others` processors.
    #[must_use]
    pub fn new(
        system: System,
        case: &Case,
        round: u32,
        outcome: &LoadResult,
        nodes: usize,
        others: f64,
    ) -> Self {
        let mut counts = outcome.reads.clone();
        counts.add(&outcome.writes);
        let nodes = u32::try_from(nodes.max(1)).unwrap_or(u32::MAX);
        let mib = u32::try_from(outcome.usage.memory >> 20).unwrap_or(u32::MAX);
        Self {
            system,
            case: case.name,
            round,
            per_second: outcome.per_second(),
            p50: counts.millis(0.5),
            p99: counts.millis(0.99),
            // The processor time of the killed node is unknown.
            cpu: if case.kills() {
                0.0
            } else {
                outcome.cpu_per_thousand()
            },
            memory: f64::from(mib) / f64::from(nodes),
            disk: 0,
            gap: outcome.longest_client_gap.as_secs_f64() * 1000.0,
            gap_of_all: outcome.longest_gap.as_secs_f64() * 1000.0,
            failed: counts.failed,
            failure: outcome.failure.clone(),
            others,
        }
    }

    /// Formats the result as one line.
    #[must_use]
    pub fn line(&self) -> String {
        let mut line = format!(
            "round {} {:>9} {:<14} {:>7.0}/s  p50 {:>7.2} ms  p99 {:>7.2} ms  {:.3} s of CPU per 1,000  {:.0} MiB",
            self.round,
            self.system.name(),
            self.case,
            self.per_second,
            self.p50,
            self.p99,
            self.cpu,
            self.memory
        );

        if self.case == "kill" {
            line.push_str(&format!("  gap {:.0} ms", self.gap));
        }
        if self.others > 0.1 {
            line.push_str(&format!("  others took {:.2}", self.others));
        }
        if let Some(why) = &self.failure {
            let why = why.chars().take(120).collect::<String>();
            line.push_str(&format!("  {} failed: {why}", self.failed));
        }
        line
    }
}

/// The compared quantities.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Metric {
    /// Requests per second. More is better here; for all others, less is.
    PerSecond,
    /// The median latency.
    P50,
    /// The 99th percentile of the latency.
    P99,
    /// Processor time per request.
    Cpu,
    /// Memory of a node.
    Memory,
    /// The longest time without a successful write.
    Gap,
}

impl Metric {
    const fn of(self, measured: &Measured) -> f64 {
        match self {
            Self::PerSecond => measured.per_second,
            Self::P50 => measured.p50,
            Self::P99 => measured.p99,
            Self::Cpu => measured.cpu,
            Self::Memory => measured.memory,
            Self::Gap => measured.gap,
        }
    }

    const fn in_case(self, case: &'static str, what: &'static str) -> Compared {
        Compared {
            what,
            case,
            metric: self,
        }
    }

    fn reaches(self, ratio: f64, wanted: f64) -> bool {
        match self {
            Self::PerSecond => ratio >= wanted,
            Self::P50 | Self::P99 | Self::Cpu | Self::Memory | Self::Gap => ratio <= wanted,
        }
    }
}

/// A target for the ratio of PSP Edge to another system.
#[derive(Clone, Debug)]
pub struct Target {
    /// Description for the table.
    pub what: &'static str,
    /// The name of the load.
    pub case: &'static str,
    /// The compared quantity.
    pub metric: Metric,
    /// The other system.
    pub peer: System,
    /// The required ratio of PSP Edge to the other system: at least or at most, depending on the metric.
    pub required: f64,
    /// The desired ratio.
    pub desired: f64,
}

impl Target {
    /// No system is compared with itself, and clients that follow leaders only with their like.
    fn applies_to(&self, ours: System) -> bool {
        match self.peer {
            System::BaselineAtLeaders => ours == System::PspAtLeaders,
            peer => peer != ours,
        }
    }
}

/// A quantity in one load, which can be compared between systems.
#[derive(Clone, Copy)]
struct Compared {
    what: &'static str,
    case: &'static str,
    metric: Metric,
}

impl Compared {
    const fn with(self, peer: System, required: f64, desired: f64) -> Target {
        Target {
            what: self.what,
            case: self.case,
            metric: self.metric,
            peer,
            required,
            desired,
        }
    }
}

const USERS: Compared = Metric::PerSecond.in_case("users", "requests/s of users' work");
const WRITES: Compared = Metric::PerSecond.in_case("writes-c64", "writes/s, 64 clients");

/// All targets.
pub const TARGETS: [Target; 22] = [
    Metric::Cpu
        .in_case("loads-4k", "server CPU for a cached load of 4 KiB")
        .with(System::BaselineAtLeaders, 0.6, 0.4),
    USERS.with(System::Baseline, 1.25, 1.6),
    Metric::PerSecond
        .in_case("users-gzip", "requests/s of users' work with gzip")
        .with(System::Baseline, 1.35, 1.8),
    Metric::Memory
        .in_case("users", "memory of a node in users' work")
        .with(System::Baseline, 1.05, 0.8),
    USERS.with(System::Etcd, 3.0, 5.0),
    USERS.with(System::Valkey, 0.65, 1.1),
    USERS.with(System::Nats, 1.2, 2.0),
    Metric::PerSecond
        .in_case("loads-64k", "repeated loads/s of 64 KiB")
        .with(System::Nginx, 0.5, 1.0),
    WRITES.with(System::Baseline, 1.0, 1.25),
    WRITES.with(System::Etcd, 1.4, 2.5),
    WRITES.with(System::Nats, 0.75, 1.2),
    WRITES.with(System::Redis, 0.75, 1.2),
    WRITES.with(System::Reference, 4.0, 7.0),
    Metric::PerSecond
        .in_case("writes-c64-64k", "writes/s, 64 clients, 64 KiB")
        .with(System::Etcd, 2.0, 4.0),
    Metric::Cpu
        .in_case("writes-c64", "server CPU for 1,000 writes, 64 clients")
        .with(System::Etcd, 0.55, 0.33),
    Metric::P50
        .in_case("writes-c1", "p50 of writes, 1 client")
        .with(System::Etcd, 1.2, 0.8),
    Metric::P99
        .in_case("writes-c16", "p99 of writes, 16 clients, closed")
        .with(System::Etcd, 0.8, 0.4),
    Metric::PerSecond
        .in_case("reads-c64", "linearizable reads/s, 64 clients")
        .with(System::Etcd, 1.6, 2.5),
    Metric::PerSecond
        .in_case("reads-c64", "linearizable reads/s beside files")
        .with(System::Nginx, 0.5, 0.75),
    Metric::PerSecond
        .in_case("local-c64", "local reads/s on all nodes, 64 clients")
        .with(System::Etcd, 1.3, 1.8),
    Metric::Gap
        .in_case("kill", "longest gap of a client's writes after SIGKILL")
        .with(System::Etcd, 0.5, 0.2),
    Metric::Memory
        .in_case("local-c64", "memory of a node after the 4 KiB loads")
        .with(System::Etcd, 0.7, 0.3),
];

/// Returns the median. For an even number of values, it is the mean of the middle two.
pub(crate) fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let (low, high) = (values.len().checked_sub(1)? / 2, values.len() / 2);
    Some(f64::midpoint(values[low], values[high]))
}

fn of<'a>(
    results: &'a [Measured],
    system: System,
    case: &'a str,
) -> impl Iterator<Item = &'a Measured> {
    let mine = move |measured: &&Measured| measured.system == system && measured.case == case;
    results.iter().filter(mine)
}

/// Formats a table for each load, with the medians of each system.
#[must_use]
pub fn medians(results: &[Measured]) -> String {
    let mut out = String::new();
    for case in &CASES {
        let mut rows = String::new();
        for system in SYSTEMS {
            let all: Vec<&Measured> = of(results, system, case.name).collect();
            let middle = |value: &dyn Fn(&Measured) -> f64| {
                median(all.iter().map(|measured| value(measured)).collect()).unwrap_or(0.0)
            };
            if all.is_empty() {
                continue;
            }
            let failed: u64 = all.iter().map(|measured| measured.failed).sum();
            row(
                &mut rows,
                &[
                    system.name().to_owned(),
                    format!("{:.0}", middle(&|measured| measured.per_second)),
                    format!("{:.2}", middle(&|measured| measured.p50)),
                    format!("{:.2}", middle(&|measured| measured.p99)),
                    some(middle(&|measured| measured.cpu), 3),
                    format!("{:.0}", middle(&|measured| measured.memory)),
                    all.iter()
                        .map(|measured| measured.disk)
                        .max()
                        .unwrap_or(0)
                        .to_string(),
                    some(middle(&|measured| measured.gap), 0),
                    format!("{failed}"),
                    format!("{:.2}", middle(&|measured| measured.others)),
                ],
            );
        }
        if !rows.is_empty() {
            let head = "requests/s | p50 ms | p99 ms | CPU s per 1,000 | MiB of a node | most MiB on its disk | gap ms | failed | others' CPU |";
            out.push_str(&format!("\n| {} | {head}\n", case.name));
            out.push_str("|---|---|---|---|---|---|---|---|---|---|\n");
            out.push_str(&rows);
        }
    }
    out
}

/// Formats a table of the available ratios of `ours` to the other systems, and whether each meets its target.
#[must_use]
pub fn ratios(results: &[Measured], ours: System) -> String {
    let name = ours.name();
    let mut out = format!("\n| what | beside | {name}/peer | of the rounds | must | goal | |\n");
    out.push_str("|---|---|---|---|---|---|---|\n");
    for target in TARGETS.iter().filter(|target| target.applies_to(ours)) {
        let Some((ratio, low, high)) = ratio(results, ours, target) else {
            continue;
        };
        let verdict = if target.metric.reaches(ratio, target.desired) {
            "goal"
        } else if target.metric.reaches(ratio, target.required) {
            "met"
        } else {
            "NOT MET"
        };
        row(
            &mut out,
            &[
                target.what.to_owned(),
                target.peer.name().to_owned(),
                format!("{ratio:.2}"),
                format!("{low:.2} to {high:.2}"),
                format!("{}", target.required),
                format!("{}", target.desired),
                verdict.to_owned(),
            ],
        );
    }
    out
}

/// Returns the ratio of the medians, and the smallest and the largest ratio of the rounds that both systems have.
fn ratio(results: &[Measured], system: System, target: &Target) -> Option<(f64, f64, f64)> {
    let value = |measured: &Measured| target.metric.of(measured);
    let middle = |system| median(of(results, system, target.case).map(value).collect());
    let (ours, theirs) = (middle(system)?, middle(target.peer)?);
    let (mut low, mut high) = (f64::INFINITY, f64::NEG_INFINITY);
    for own in of(results, system, target.case) {
        let mut peers = of(results, target.peer, target.case);
        if let Some(peer) = peers.find(|peer| peer.round == own.round) {
            low = low.min(value(own) / value(peer));
            high = high.max(value(own) / value(peer));
        }
    }
    Some((ours / theirs, low, high))
}

/// Formats a value; a missing one as a dash.
fn some(value: f64, digits: usize) -> String {
    if value > 0.0 {
        format!("{value:.digits$}")
    } else {
        "-".to_owned()
    }
}

fn row(out: &mut String, cells: &[String]) {
    out.push_str(&format!("| {} |\n", cells.join(" | ")));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn measured(system: System, round: u32, per_second: f64, cpu: f64) -> Measured {
        let case = CASES.iter().find(|case| case.name == "writes-c64");
        let outcome = LoadResult::default();
        Measured {
            per_second,
            cpu,
            ..Measured::new(system, case.expect("it is there"), round, &outcome, 3, 0.0)
        }
    }

    #[test]
    fn the_median_is_the_middle_value() {
        assert_eq!(median(vec![]), None);
        assert_eq!(median(vec![3.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(median(vec![4.0, 1.0]), Some(2.5));
    }

    #[test]
    fn a_baseline_is_compared_with_the_new_program_and_the_peers_but_not_with_itself() {
        let results = [
            measured(System::Psp, 1, 300.0, 0.1),
            measured(System::Baseline, 1, 200.0, 0.1),
            measured(System::Etcd, 1, 100.0, 0.1),
        ];
        assert!(ratios(&results, System::Psp).contains("| baseline | 1.50 |"));
        let table = ratios(&results, System::Baseline);
        assert!(table.contains("| etcd | 2.00 |") && !table.contains("| baseline |"));
    }

    #[test]
    fn ratios_use_medians_and_respect_the_direction_of_the_metric() {
        let results = [
            measured(System::Psp, 1, 200.0, 0.1),
            measured(System::Psp, 2, 100.0, 0.2),
            measured(System::Psp, 3, 220.0, 0.1),
            measured(System::Etcd, 1, 100.0, 0.1),
            measured(System::Etcd, 2, 100.0, 0.2),
            measured(System::Etcd, 3, 110.0, 0.3),
        ];
        assert!(!ratios(&results, System::PspAtLeaders).contains("etcd"));
        let table = ratios(&results, System::Psp);
        assert!(
            table.contains(
                "| writes/s, 64 clients | etcd | 2.00 | 1.00 to 2.00 | 1.4 | 2.5 | met |"
            ),
            "{table}"
        );
        assert!(
            table.contains("| etcd | 0.50 | 0.33 to 1.00 | 0.55 | 0.33 | met |"),
            "{table}"
        );
        assert!(!table.contains("redis"), "it was not measured");
        let table = medians(&results);
        assert!(table.contains("| psp | 200 |") && table.contains("| etcd | 100 |"));
        assert_eq!(medians(&[]), "");
    }
}
