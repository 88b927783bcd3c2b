//! `bench-agents`: finds how many agents a region of three nodes on this machine carries.
//!
//! Each number of agents gets a new region. The search ends with the first number that the region does not carry.

#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "the table is its result"
)]

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use benches::agents::{self, AgentLoad, AgentResult};
use benches::peers::psp::Psp;
use benches::peers::{BenchPaths, Peer as _, Program, run_until_signal};
use clap::Parser;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Finds how many agents three nodes carry, with no failed call and a 99th percentile of 50 ms.
#[derive(Debug, Parser)]
#[command(name = "bench-agents", version)]
struct Args {
    /// The numbers of agents to try, in this order and with commas.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "1000,1500,2000,3000,4000,5000"
    )]
    agents: Vec<NonZeroUsize>,
    /// Measured time for each number, in seconds.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Warm-up time before that, in seconds.
    #[arg(long, default_value_t = 20)]
    warm_up: u64,
    /// Time between two pages of an agent, in milliseconds.
    #[arg(long, default_value_t = 5000, value_parser = clap::value_parser!(u64).range(1..))]
    page_interval: u64,
    /// Path of the `pspd` program, and settings for its nodes: `PATH[,KEY=VALUE]...`.
    #[arg(long, default_value = "target/release/pspd")]
    pspd: Program,
    /// Folder for the data. Its subfolder `psp` is removed.
    #[arg(long, default_value = ".run/agents")]
    folder: PathBuf,
    /// First port for the nodes.
    #[arg(long, default_value_t = 17900)]
    port: u16,
}

fn main() -> ExitCode {
    match run_until_signal(search(&Args::parse())) {
        Ok(Some(agents)) => {
            println!("\nThe region carries {agents} agents.");
            ExitCode::SUCCESS
        }
        Ok(None) => {
            println!("\nThe region carries none of these numbers.");
            ExitCode::FAILURE
        }
        Err(problem) => {
            eprintln!("bench-agents: {problem}");
            ExitCode::from(2)
        }
    }
}

/// Returns the last number of agents that the region has carried.
async fn search(args: &Args) -> Result<Option<usize>, String> {
    // Each agent has two or three connections.
    let maximum = getrlimit(Resource::Nofile).maximum;
    let current = maximum;
    setrlimit(Resource::Nofile, Rlimit { current, maximum })
        .map_err(|error| format!("the limit of open files: {error}"))?;
    let paths = BenchPaths::for_product(&args.pspd, &args.folder, args.port)?;
    println!(
        "| agents | calls/s | rotations/s | loads after a watch/s | p50 ms | p99 ms | failed | CPUs of all nodes | MiB of a node |"
    );
    println!("|--:|--:|--:|--:|--:|--:|--:|--:|--:|");
    let mut carried = None;
    for agents in args.agents.iter().map(|count| count.get()) {
        let load = AgentLoad {
            agents,
            page_interval: Duration::from_millis(args.page_interval),
            warm_up: Duration::from_secs(args.warm_up),
            time: Duration::from_secs(args.seconds),
        };
        let psp = Psp::start(&paths).await?;
        let nodes = psp.region().nodes.len() as u64;
        let result = agents::run(psp.region(), &load).await;
        psp.stop().await;
        let result = result?;
        print_row(&load, &result, nodes);
        if let Some(why) = result.shortfall() {
            println!("\n{agents} agents are not carried: {why}.");
            break;
        }
        carried = Some(agents);
    }
    Ok(carried)
}

fn print_row(load: &AgentLoad, result: &AgentResult, nodes: u64) {
    let seconds = load.time.as_secs();
    println!(
        "| {} | {} | {} | {} | {:.1} | {:.1} | {} | {:.2} | {} |",
        load.agents,
        result.calls.done / seconds,
        result.rotations / seconds,
        result.follows / seconds,
        result.calls.millis(0.5),
        result.calls.millis(0.99),
        result.calls.failed,
        result.usage.cpu.div_duration_f64(load.time),
        (result.usage.memory >> 20) / nodes,
    );
    if let Some(why) = &result.failure {
        eprintln!("bench-agents: the first failure: {why}");
    }
}
