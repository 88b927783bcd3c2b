//! Runs seeds of the simulation, as in `simulate --seeds 1000..2000 --jobs 2 --for 60s` or
//! `simulate --seeds 7 --trace`.
//!
//! It prints how many seeds ran, which faults happened and how operations ended. For a failed seed it prints the
//! violation and the command that repeats it, and ends with exit code 1. `--twice` runs every seed two times and
//! compares the traces.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::ops::Range;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use chaos_tests::sim::{self, Credentials, Outcome, Plan, Splits, Style};
use clap::{Parser, ValueEnum as _};
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

/// Upper bound of trace events that are kept for a failure.
const MAX_EVENTS: usize = 20_000;

/// Run seeds of the simulation.
#[derive(Debug, Parser)]
#[expect(clippy::struct_excessive_bools, reason = "each is a switch of its own")]
struct Arguments {
    /// A range of seeds, as in `1000..2000`, or a single one.
    #[arg(long, value_parser = seeds)]
    seeds: Range<u64>,
    /// Number of threads.
    #[arg(long, default_value_t = 1)]
    jobs: usize,
    /// Start no new seed after this many seconds.
    #[arg(long = "for", value_parser = seconds)]
    limit: Option<Duration>,
    /// Print the events of each run, not only of failed ones.
    #[arg(long)]
    trace: bool,
    /// Also print messages between nodes and operations of disks.
    #[arg(long)]
    all: bool,
    /// Give all runs this style, which decides what faults are frequent. Without it, each seed has a style of its own.
    #[arg(long)]
    style: Option<Style>,
    /// The seeds in which shards also split. The styles `outages`, `growth`, `upgrade`, `splits` and `failures` ignore it.
    #[arg(long, default_value = "sometimes")]
    splits: Splits,
    /// Run each seed twice and compare the traces.
    #[arg(long)]
    twice: bool,
    /// Continue after a failure.
    #[arg(long)]
    keep_going: bool,
    /// Print a line for each seed.
    #[arg(long)]
    verbose: bool,
    /// Print the logs of the nodes with the virtual time, as in `raft=debug`.
    #[arg(long, value_name = "FILTER")]
    log: Option<EnvFilter>,
}

fn seeds(text: &str) -> Result<Range<u64>, String> {
    let number = |text: &str| text.parse::<u64>().map_err(|error| error.to_string());
    match text.split_once("..") {
        Some((from, to)) => Ok(number(from)?..number(to)?),
        None => number(text).map(|seed| seed..seed + 1),
    }
}

fn seconds(text: &str) -> Result<Duration, String> {
    let number = text.strip_suffix('s').unwrap_or(text);
    let seconds = number
        .parse()
        .map_err(|_number| format!("`{text}` is not a number of seconds, as in 60s"))?;
    Ok(Duration::from_secs(seconds))
}

/// Prints log lines with the virtual time since the first line of the thread.
struct VirtualTime;

thread_local! {
    static FIRST: Instant = Instant::now();
}

impl FormatTime for VirtualTime {
    fn format_time(&self, out: &mut Writer<'_>) -> std::fmt::Result {
        let passed = FIRST.with(Instant::elapsed);
        write!(out, "{:9.3}", passed.as_secs_f64())
    }
}

/// What all threads share: the next seed and the sums.
struct Shared {
    next: AtomicU64,
    totals: Mutex<Totals>,
}

/// The sums over all seeds that have run.
#[derive(Default)]
struct Totals {
    seeds: u64,
    failed: Vec<u64>,
    virtual_time: Duration,
    coverage: BTreeMap<String, u64>,
    /// The longest run in real time, and its seed.
    slowest: (Duration, u64),
}

fn main() -> io::Result<ExitCode> {
    let mut arguments = Arguments::parse();
    if let Some(filter) = arguments.log.take() {
        tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_timer(VirtualTime)
            .with_ansi(false)
            .with_writer(io::stderr)
            .init();
    }
    let credentials = Credentials::make();
    let sum = Arc::new(Shared {
        next: AtomicU64::new(arguments.seeds.start),
        totals: Mutex::default(),
    });
    let began = Instant::now();
    thread::scope(|scope| {
        for _ in 0..arguments.jobs.max(1) {
            scope.spawn(|| work(&arguments, &credentials, &sum, began));
        }
    });
    report(&sum.totals.lock(), arguments.style, began.elapsed())
}

fn work(arguments: &Arguments, credentials: &Arc<Credentials>, sum: &Shared, began: Instant) {
    loop {
        let seed = sum.next.fetch_add(1, Ordering::Relaxed);
        let over = arguments
            .limit
            .is_some_and(|limit| began.elapsed() >= limit);
        let stop = !arguments.keep_going && !sum.totals.lock().failed.is_empty();
        if seed >= arguments.seeds.end || over || stop {
            return;
        }
        let since = Instant::now();
        let plan = Plan::of_style(seed, arguments.style).with_splits(arguments.splits);
        let outcome = sim::run_plan(&plan, credentials, MAX_EVENTS);
        let took = since.elapsed();
        let mut failed = outcome.violation.is_some();
        let mut text = String::new();
        if arguments.verbose {
            let (hash, events) = outcome.trace;
            text = format!(
                "seed {seed} {:?}: {hash:016x}, {events} events, {:.1} s in {took:?}\n",
                outcome.plan.style,
                outcome.passed.as_secs_f64()
            );
        }
        if arguments.twice {
            let again = sim::run_plan(&plan, credentials, MAX_EVENTS);
            if again.trace != outcome.trace {
                failed = true;
                text.push_str(&format!("seed {seed}: two runs, two traces\n"));
                text.push_str(&difference(&outcome.tail, &again.tail));
            }
        }
        if failed || arguments.trace {
            text.push_str(&run_report(seed, &outcome, arguments));
        }
        // If the output is closed, the run continues.
        drop(io::stdout().lock().write_all(text.as_bytes()));
        add(&mut sum.totals.lock(), seed, &outcome, failed, took);
    }
}

fn add(totals: &mut Totals, seed: u64, outcome: &Outcome, failed: bool, took: Duration) {
    totals.seeds += 1;
    totals.virtual_time += outcome.passed;
    totals.slowest = totals.slowest.max((took, seed));
    if failed {
        totals.failed.push(seed);
    }
    for (what, count) in &outcome.coverage {
        *totals.coverage.entry(what.clone()).or_default() += count;
    }
}

/// The lines around the first difference between two traces.
fn difference(one: &str, other: &str) -> String {
    let (one, other): (Vec<_>, Vec<_>) = (one.lines().collect(), other.lines().collect());
    let same = one
        .iter()
        .zip(&other)
        .take_while(|(one, other)| one == other);
    let at = same.count();
    let mut text = String::new();
    for line in &one[at.saturating_sub(6)..at] {
        text.push_str(&format!("  = {line}\n"));
    }
    for (mark, lines) in [("-", &one), ("+", &other)] {
        for line in lines.iter().skip(at).take(5) {
            text.push_str(&format!("  {mark} {line}\n"));
        }
    }
    text
}

fn run_report(seed: u64, outcome: &Outcome, arguments: &Arguments) -> String {
    // The kind of an event follows its time, which takes ten characters.
    let wanted = |line: &&str| {
        arguments.all
            || ["client", "fault", "failed"]
                .iter()
                .any(|kind| line.get(10..).is_some_and(|it| it.starts_with(kind)))
    };
    let mut text = String::new();
    for line in outcome.tail.lines().filter(wanted) {
        text.push_str(line);
        text.push('\n');
    }
    if let Some(violation) = &outcome.violation {
        text.push_str(&format!(
            "seed {seed} ({:?}) FAILED: {violation}\n",
            outcome.plan.style
        ));
        let style = arguments.style.and_then(|style| style.to_possible_value());
        let style = style.map_or_else(String::new, |style| {
            format!(" --style {}", style.get_name())
        });
        let splits = if outcome.plan.splits {
            "always"
        } else {
            "never"
        };
        text.push_str(&format!(
            "repeat it: cargo run -p chaos-tests --bin simulate -- --seeds {seed}{style} --splits {splits} --trace\n"
        ));
    }
    text
}

fn report(totals: &Totals, style: Option<Style>, took: Duration) -> io::Result<ExitCode> {
    let mut out = io::stdout().lock();
    for (what, count) in &totals.coverage {
        writeln!(out, "{count:>10} {what}")?;
    }
    let hours = took.as_secs_f64() / 3600.0;
    // The count of seeds is exact as a float.
    #[expect(clippy::cast_precision_loss, reason = "a rate for people")]
    let rate = totals.seeds as f64 / hours;
    writeln!(
        out,
        "{} seeds in {:.1} s: {rate:.0} an hour; {:.0} virtual seconds; the slowest took {:?} (seed {})",
        totals.seeds,
        took.as_secs_f64(),
        totals.virtual_time.as_secs_f64(),
        totals.slowest.0,
        totals.slowest.1
    )?;
    let missing = sim::missing_faults(totals.seeds, style, |fault| {
        totals.coverage.contains_key(fault)
    });
    if !missing.is_empty() {
        writeln!(out, "NOT SHOWN: no seed had {missing:?}")?;
    }
    if !totals.failed.is_empty() {
        writeln!(out, "FAILED: {:?}", totals.failed)?;
    }
    let held = totals.failed.is_empty() && missing.is_empty();
    Ok(if held {
        ExitCode::SUCCESS
    } else {
        ExitCode::from(1)
    })
}
