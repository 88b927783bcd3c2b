//! `bench-growth`: measures how costs grow with the number of sessions, shards and nodes.
//!
//! Prints the tables of each series. Writes them to the folder as Markdown, with all results as JSON and charts as SVG.

#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "the table is its result"
)]

use std::num::{NonZeroU32, NonZeroUsize};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use benches::growth::region::Shape;
use benches::growth::report::{self, Along};
use benches::growth::scale_out::{self, Clusters, Setup, Work};
use benches::growth::scale_out_report::{tables, title};
use benches::growth::stage::{self, Loads, Stage};
use benches::peers::{BenchPaths, Program, run_until_signal};
use clap::Parser;

/// Measures how costs grow with the number of sessions, shards and nodes.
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
    /// Scale-out: the clusters to compare with the first. 9 is nine nodes with the default shards, 9/12 has twelve
    /// shards, and 3x3 is three separate clusters of three nodes at once.
    #[arg(long, value_delimiter = ',', default_value = "3,9,9/9,3x3")]
    clusters: Vec<Clusters>,
    /// Scale-out: the numbers of logins in a cluster to compare with the first.
    #[arg(long, value_delimiter = ',', default_value = "1000")]
    logins: Vec<NonZeroUsize>,
    /// Scale-out: replicas of each shard.
    #[arg(long, default_value_t = 3)]
    replicas: u16,
    /// Scale-out: requests per second for each node.
    #[arg(long, default_value = "167")]
    rate: NonZeroU32,
    /// Scale-out: each client sends its next request when it has its response.
    #[arg(long, conflicts_with = "rate")]
    full_speed: bool,
    /// Scale-out: number of rounds.
    #[arg(long, default_value = "3")]
    rounds: NonZeroU32,
    /// Measure only one series.
    #[arg(long, value_parser = ["scale-out", "sessions", "shards"])]
    only: Option<String>,
    /// Session size in bytes.
    #[arg(long, default_value_t = 4096)]
    bytes: usize,
    /// Measured time of each load, in seconds. Default: 6, and 60 for scale-out, because nodes store activity once a minute.
    #[arg(long)]
    seconds: Option<f64>,
    /// Warm-up time before each load, in seconds. Default: 2, and 75 for scale-out, because nodes first store the activity
    /// of the loads that have filled their caches.
    #[arg(long)]
    warm_up: Option<f64>,
    /// Path of the `pspd` program, and settings for its nodes: `PATH[,KEY=VALUE]...`. If it is repeated, the programs take
    /// turns in scale-out. The other series use the first.
    #[arg(long, default_value = "target/release/pspd")]
    pspd: Vec<Program>,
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
    match run_until_signal(run(&Args::parse())) {
        Ok(()) => ExitCode::SUCCESS,
        Err(problem) => {
            eprintln!("bench-growth: {problem}");
            ExitCode::from(2)
        }
    }
}

fn seconds(value: f64, what: &str) -> Result<Duration, String> {
    Duration::try_from_secs_f64(value).map_err(|error| format!("{what}: {error}"))
}

async fn run(args: &Args) -> Result<(), String> {
    let loads = Loads {
        bytes: args.bytes,
        time: seconds(args.seconds.unwrap_or(6.0), "seconds")?,
        warm_up: seconds(args.warm_up.unwrap_or(2.0), "warm-up")?,
    };
    if loads.time.is_zero() {
        return Err("--seconds must be above 0".to_owned());
    }
    if args.sessions.is_empty() || !args.sessions.is_sorted() {
        return Err("--sessions must be numbers in ascending order".to_owned());
    }
    let place = BenchPaths::for_product(&args.pspd[0], &args.folder, args.port)?;
    let wanted = |what: &str| args.only.as_ref().is_none_or(|only| only == what);
    if wanted("sessions") {
        let shape = Shape {
            nodes: args.nodes,
            shards: Some(SHARDS),
        };
        grow(&place, Along::Sessions, loads, &[(shape, &args.sessions)]).await?;
    }
    if wanted("shards") {
        let each = [args.each];
        let shapes = args.shards.iter().map(|&shards| Shape {
            nodes: 3,
            shards: Some(shards),
        });
        let regions: Vec<_> = shapes.map(|shape| (shape, &each[..])).collect();
        grow(&place, Along::Shards, loads, &regions).await?;
    }
    if wanted("scale-out") {
        compare_clusters(args).await?;
    }
    Ok(())
}

/// Gives each program a turn in each setup and round. The results are written after every turn.
async fn compare_clusters(args: &Args) -> Result<(), String> {
    let work = Work {
        rate: (!args.full_speed).then(|| args.rate.get().into()),
        replicas: args.replicas,
        time: seconds(args.seconds.unwrap_or(60.0), "seconds")?,
        warm_up: seconds(args.warm_up.unwrap_or(75.0), "warm-up")?,
    };
    let mut setups = Vec::new();
    for logins in args.logins.iter().map(|logins| logins.get()) {
        setups.extend(
            args.clusters
                .iter()
                .map(|&clusters| Setup { clusters, logins }),
        );
    }
    let (mut order, mut results) = (Vec::new(), Vec::new());
    for (number, program) in args.pspd.iter().enumerate() {
        order.extend(setups.iter().map(|setup| (number, *setup)));
        results.push((program.to_string(), Vec::new()));
    }
    let (mut text, mut end) = (String::new(), Ok(()));
    for round in 1..=args.rounds.get() {
        for &(number, setup) in &order {
            let paths = BenchPaths::for_product(&args.pspd[number], &args.folder, args.port)?;
            let what = format!("round {round}, {}, {}", paths.pspd, title(&setup));
            match scale_out::measure(&paths, setup, work, round).await {
                Ok(turn) => {
                    let micros = turn.loaded.cpu * 1e6 / turn.per_second;
                    println!(
                        "{what}: {micros:.0} µs a request, {:.3} CPUs idle",
                        turn.idle.cpu
                    );
                    results[number].1.push(turn);
                }
                Err(error) => {
                    eprintln!("bench-growth: {what}: {error}");
                    end = Err("the tables lack the turns that failed".to_owned());
                }
            }
            text.clear();
            for (program, turns) in &results {
                text += &format!("\n## {program}\n{}", tables(&setups, turns));
            }
            write_results(&paths.folder, "scale-out", &text, &results)?;
        }
        // A machine that slows down over time must not favor the first turn.
        order.reverse();
    }
    print!("{text}");
    end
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
    let name = match along {
        Along::Sessions => "sessions",
        Along::Shards => "shards",
    };
    write_results(folder, name, &table, &stages)?;
    for name in report::pictures(along, stages, folder)? {
        println!("{}", folder.join(name).display());
    }
    Ok(())
}

fn write_results(
    folder: &Path,
    name: &str,
    table: &str,
    results: &impl serde::Serialize,
) -> Result<(), String> {
    let json = serde_json::to_vec_pretty(results).map_err(|error| error.to_string())?;
    for (end, text) in [("md", table.as_bytes()), ("json", &json)] {
        let path = folder.join(format!("{name}.{end}"));
        std::fs::write(&path, text).map_err(|error| format!("{}: {error}", path.display()))?;
    }
    Ok(())
}
