//! `bench-growth`: measures how costs grow with the number of sessions and with the number of shards.
//!
//! Prints a table with the exponent of each column. Writes it to the folder as Markdown, with all results as JSON and
//! charts as SVG.

#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "the table is its result"
)]

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use benches::growth::region::Shape;
use benches::growth::report::{self, Along};
use benches::growth::stage::{self, Loads, Stage};
use benches::peers::BenchPaths;
use clap::Parser;
use tokio::task::LocalSet;

/// Measures how costs grow with the number of sessions and with the number of shards.
#[derive(Debug, Parser)]
#[command(name = "bench-growth", version)]
struct Args {
    /// Numbers of sessions to measure, in ascending order.
    #[arg(long, value_delimiter = ',', default_values_t = [10_000, 30_000, 100_000, 300_000, 1_000_000])]
    sessions: Vec<usize>,
    /// Number of nodes of the region for `--sessions`.
    #[arg(long, default_value_t = 1)]
    nodes: u16,
    /// Numbers of shards to measure, each in a new region.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 3, 6, 16, 64])]
    shards: Vec<u16>,
    /// Number of sessions in each region for `--shards`. These regions have three nodes.
    #[arg(long, default_value_t = 10_000)]
    each: usize,
    /// Measure only one of the two.
    #[arg(long, value_parser = ["sessions", "shards"])]
    only: Option<String>,
    /// Session size in bytes.
    #[arg(long, default_value_t = 4096)]
    bytes: usize,
    /// Measured time of each load, in seconds.
    #[arg(long, default_value_t = 6.0)]
    seconds: f64,
    /// Warm-up time before each load, in seconds.
    #[arg(long, default_value_t = 2.0)]
    warm_up: f64,
    /// Path of the `pspd` program.
    #[arg(long, default_value = "target/release/pspd")]
    pspd: PathBuf,
    /// Folder for the data and the results.
    #[arg(long, default_value = ".run/growth")]
    folder: PathBuf,
    /// First port for the nodes.
    #[arg(long, default_value_t = 18900)]
    port: u16,
}

/// Number of shards of the region for `--sessions`.
const SHARDS: u16 = 6;

fn main() -> ExitCode {
    match run(&Args::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(problem) => {
            eprintln!("bench-growth: {problem}");
            ExitCode::from(2)
        }
    }
}

fn run(args: &Args) -> Result<(), String> {
    let seconds = |value: f64, what: &str| {
        Duration::try_from_secs_f64(value).map_err(|error| format!("{what}: {error}"))
    };
    let loads = Loads {
        bytes: args.bytes,
        time: seconds(args.seconds, "seconds")?,
        warm_up: seconds(args.warm_up, "warm-up")?,
    };
    if args.sessions.is_empty() || !args.sessions.is_sorted() {
        return Err("--sessions must be numbers in ascending order".to_owned());
    }
    let place = BenchPaths::for_product(&args.pspd, &args.folder, args.port)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| error.to_string())?;
    let wanted = |what: &str| args.only.as_ref().is_none_or(|only| only == what);
    LocalSet::new().block_on(&runtime, async {
        if wanted("sessions") {
            let shape = Shape {
                nodes: args.nodes,
                shards: SHARDS,
            };
            grow(&place, Along::Sessions, loads, &[(shape, &args.sessions)]).await?;
        }
        if wanted("shards") {
            let each = [args.each];
            let shapes = args.shards.iter().map(|&shards| Shape { nodes: 3, shards });
            let regions: Vec<_> = shapes.map(|shape| (shape, &each[..])).collect();
            grow(&place, Along::Shards, loads, &regions).await?;
        }
        Ok(())
    })
}

async fn grow(
    place: &BenchPaths,
    along: Along,
    loads: Loads,
    regions: &[(Shape, &[usize])],
) -> Result<(), String> {
    let mut stages: Vec<Stage> = Vec::new();
    let mut end = Ok(());
    for region in regions {
        let mut each = |stage: Stage| {
            println!(
                "{} nodes {:>2} shards {:>8} sessions {:>6.0} writes/s {:>6.0} reads/s {:>5} MiB start {:.2} s",
                stage.nodes,
                stage.shards,
                stage.sessions,
                stage.writes,
                stage.reads,
                stage.memory >> 20,
                stage.start
            );
            stages.push(stage);
        };
        end = stage::measure(place, region.0, region.1, loads, &mut each).await;
        if end.is_err() {
            break;
        }
    }
    // Results from before an error are reported, too.
    report_results(&place.folder, along, &stages)?;
    end
}

fn report_results(folder: &Path, along: Along, stages: &[Stage]) -> Result<(), String> {
    let table = report::table(along, stages);
    println!("{table}");
    let json = serde_json::to_vec_pretty(stages).map_err(|error| error.to_string())?;
    let name = match along {
        Along::Sessions => "sessions",
        Along::Shards => "shards",
    };
    for (end, text) in [("md", table.as_bytes()), ("json", &json)] {
        let path = folder.join(format!("{name}.{end}"));
        std::fs::write(&path, text).map_err(|error| format!("{}: {error}", path.display()))?;
    }
    for name in report::pictures(along, stages, folder)? {
        println!("{}", folder.join(name).display());
    }
    Ok(())
}
