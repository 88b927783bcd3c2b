//! `bench-ours`: measures throughput, latency and processor time of a region of three nodes on this machine, by number
//! of clients and by session size.
//!
//! Prints a table. Writes it to the folder as `results.md`, with all results as `results.json` and charts as SVG.

#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "the table is its result"
)]

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use benches::peers::psp::Psp;
use benches::peers::{BenchPaths, Peer as _, Program};
use benches::sweep::points::{self, Measured};
use benches::sweep::report;
use clap::Parser;
use tokio::task::LocalSet;

/// Measures throughput, latency and processor time by number of clients and by session size.
#[derive(Debug, Parser)]
#[command(name = "bench-ours", version)]
struct Args {
    /// Measured time of each load, in seconds.
    #[arg(long, default_value_t = 6.0)]
    seconds: f64,
    /// Warm-up time before each load, in seconds.
    #[arg(long, default_value_t = 2.0)]
    warm_up: f64,
    /// Path of the `pspd` program, and settings for its nodes: `PATH[,KEY=VALUE]...`.
    #[arg(long, default_value = "target/release/pspd")]
    pspd: Program,
    /// Folder for the data and the results.
    #[arg(long, default_value = ".run/bench")]
    folder: PathBuf,
    /// First port for the nodes.
    #[arg(long, default_value_t = 17900)]
    port: u16,
}

fn main() -> ExitCode {
    match run(&Args::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(problem) => {
            eprintln!("bench-ours: {problem}");
            ExitCode::from(2)
        }
    }
}

fn run(args: &Args) -> Result<(), String> {
    let seconds = |value: f64, what: &str| {
        Duration::try_from_secs_f64(value).map_err(|error| format!("{what}: {error}"))
    };
    let times = (
        seconds(args.seconds, "seconds")?,
        seconds(args.warm_up, "warm-up")?,
    );
    let place = BenchPaths::for_product(&args.pspd, &args.folder, args.port)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| error.to_string())?;
    let results = LocalSet::new().block_on(&runtime, measure(&place, times.0, times.1))?;
    report_results(&place.folder, &results)
}

async fn measure(
    place: &BenchPaths,
    time: Duration,
    warm_up: Duration,
) -> Result<Vec<Measured>, String> {
    let peer = Psp::start(place).await?;
    let mut results = Vec::new();
    let mut each = |measured: Measured| {
        println!(
            "{:<18} {:>3} clients {:>8} bytes {:>7.0}/s",
            measured.kind.name(),
            measured.clients,
            measured.bytes,
            measured.per_second
        );
        results.push(measured);
    };
    let measured = points::measure(&peer, time, warm_up, &mut each).await;
    peer.stop().await;
    measured.map(|()| results)
}

fn report_results(folder: &Path, results: &[Measured]) -> Result<(), String> {
    let table = report::table(results);
    println!("{table}");
    let json = serde_json::to_vec_pretty(results).map_err(|error| error.to_string())?;
    for (name, text) in [("results.md", table.as_bytes()), ("results.json", &json)] {
        let path = folder.join(name);
        std::fs::write(&path, text).map_err(|error| format!("{}: {error}", path.display()))?;
    }
    for name in report::pictures(results, folder)? {
        println!("{}", folder.join(name).display());
    }
    Ok(())
}
