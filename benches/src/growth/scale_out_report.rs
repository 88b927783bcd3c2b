//! Reports one program's scale-out: the medians of each setup, and their ratios to the first setup.

use super::scale_out::{Setup, Turn};
use crate::comparison::table::median;

const MISSING: &str = "not available";

type Figure = fn(&Turn) -> Option<f64>;

/// The name of each figure, its decimals, and its value.
const FIGURES: [(&str, usize, Figure); 14] = [
    ("CPU µs of a request", 0, |turn| {
        Some(turn.loaded.cpu * 1e6 / turn.per_second)
    }),
    ("the same, less idle CPU", 0, |turn| {
        Some((turn.loaded.cpu - turn.idle.cpu) * 1e6 / turn.per_second)
    }),
    ("instructions of a request", 0, |turn| {
        Some(turn.loaded.instructions? / turn.per_second)
    }),
    ("packets of a request", 2, |turn| {
        Some(turn.loaded.packets? / turn.per_second)
    }),
    ("context switches of a request", 2, |turn| {
        Some(turn.loaded.switches? / turn.per_second)
    }),
    ("idle CPUs of a node", 4, |turn| {
        Some(turn.idle.cpu / nodes(turn))
    }),
    ("idle packets/s of a node", 0, |turn| {
        Some(turn.idle.packets? / nodes(turn))
    }),
    ("CPUs of the busiest node", 3, |turn| {
        Some(turn.loaded.busiest_cpu)
    }),
    ("MiB of a node", 0, |turn| {
        Some((turn.memory >> 20) as f64 / nodes(turn))
    }),
    ("KiB of a login on all disks", 1, |turn| {
        let logins = turn.setup.logins * usize::from(turn.setup.clusters.count);
        Some((turn.disk >> 10) as f64 / logins as f64)
    }),
    ("requests/s", 0, |turn| Some(turn.per_second)),
    ("p99 ms", 1, |turn| Some(turn.p99)),
    ("shards", 0, |turn| Some(turn.shards.into())),
    ("others' CPU", 2, |turn| {
        Some(turn.loaded.others_cpu.max(turn.idle.others_cpu))
    }),
];
/// So many of the figures are costs, which get a ratio.
const COSTS: usize = 9;

fn nodes(turn: &Turn) -> f64 {
    let clusters = turn.setup.clusters;
    f64::from(clusters.count * clusters.shape.nodes)
}

/// Describes a setup.
#[must_use]
pub fn title(setup: &Setup) -> String {
    let shape = setup.clusters.shape;
    let count = match setup.clusters.count {
        1 => String::new(),
        count => format!("{count} × "),
    };
    let shards = shape.shards.map(|shards| format!(", {shards} shards"));
    format!(
        "{count}{} nodes{}, {} logins",
        shape.nodes,
        shards.unwrap_or_default(),
        setup.logins
    )
}

/// Formats both tables as Markdown, with a column for each setup.
#[must_use]
pub fn tables(setups: &[Setup], turns: &[Turn]) -> String {
    let mut out = head("median", setups);
    for (name, decimals, figure) in FIGURES {
        out += &row(name, setups, |setup| {
            middle(turns, setup, figure).map(|value| format!("{value:.decimals$}"))
        });
    }
    if let [first, others @ ..] = setups
        && !others.is_empty()
    {
        out += &head(
            &format!("divided by {} (single rounds)", title(first)),
            others,
        );
        for (name, _, figure) in &FIGURES[..COSTS] {
            out += &row(name, others, |setup| ratio(turns, setup, first, *figure));
        }
    }
    out
}

fn head(name: &str, setups: &[Setup]) -> String {
    let titles = row(name, setups, |setup| Some(title(setup)));
    format!("\n{titles}|---|{}\n", "--:|".repeat(setups.len()))
}

fn row(name: &str, setups: &[Setup], cell: impl Fn(&Setup) -> Option<String>) -> String {
    let cells = setups
        .iter()
        .map(|setup| cell(setup).unwrap_or_else(|| MISSING.to_owned()));
    format!("| {name} | {} |\n", cells.collect::<Vec<_>>().join(" | "))
}

fn of<'a>(turns: &'a [Turn], setup: &'a Setup) -> impl Iterator<Item = &'a Turn> {
    turns.iter().filter(move |turn| turn.setup == *setup)
}

fn middle(turns: &[Turn], setup: &Setup, figure: Figure) -> Option<f64> {
    median(of(turns, setup).filter_map(figure).collect())
}

/// The ratio of the medians, with the smallest and the largest ratio of a single round.
fn ratio(turns: &[Turn], setup: &Setup, first: &Setup, figure: Figure) -> Option<String> {
    let ratio = middle(turns, setup, figure)? / middle(turns, first, figure)?;
    let rounds = || {
        of(turns, setup).filter_map(|turn| {
            let base = of(turns, first).find(|base| base.round == turn.round)?;
            Some(figure(turn)? / figure(base)?)
        })
    };
    let (low, high) = (rounds().reduce(f64::min)?, rounds().reduce(f64::max)?);
    ratio
        .is_finite()
        .then(|| format!("{ratio:.2} ({low:.2} to {high:.2})"))
}

#[test]
fn costs_are_compared_by_request_and_by_node_and_a_missing_one_is_no_zero() {
    use super::counters::Rates;

    let setups = ["3", "3x3"].map(|text| Setup {
        clusters: text.parse().unwrap(),
        logins: 10,
    });
    let turn = |setup, round, per_second, cpu| Turn {
        setup,
        round,
        shards: 3,
        per_second,
        p99: 1.0,
        memory: 0,
        disk: 0,
        idle: Rates {
            cpu: 0.09,
            ..Rates::default()
        },
        loaded: Rates {
            cpu,
            ..Rates::default()
        },
    };
    let turns = [
        turn(setups[0], 1, 500.0, 0.25),
        turn(setups[1], 1, 1500.0, 0.9),
        turn(setups[1], 2, 1500.0, 1.2),
        turn(setups[0], 2, 500.0, 0.25),
    ];
    let text = tables(&setups, &turns);
    for line in [
        "| median | 3 nodes, 10 logins | 3 × 3 nodes, 10 logins |",
        "| CPU µs of a request | 500 | 700 |",
        "| CPU µs of a request | 1.40 (1.20 to 1.60) |",
        "| idle CPUs of a node | 0.0300 | 0.0100 |",
        "| instructions of a request | not available | not available |",
    ] {
        assert!(text.contains(line), "{line}\n{text}");
    }
}
