//! `pspd-load`: runs a load on a running region, and prints the results.
//!
//! The nodes and the API key come from the `dev.json` of `pspd dev`, or from arguments. The same arguments give the
//! same requests.

#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "the lines are its result"
)]

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::rc::Rc;
use std::time::Duration;

use benches::data::Text;
use benches::dev_region::{DevRegion, Node};
use benches::load::{self, Load, LoadResult, Pace};
use benches::logins::{Logins, Mix};
use benches::store::psp::{Protocol, Psp};
use benches::store::{Consistency, Store as _};
use clap::Parser;

/// Runs a load on a running region, and prints the results.
#[derive(Debug, Parser)]
#[command(name = "pspd-load", version)]
struct Args {
    /// Folder of a running `pspd dev`. Its dev.json has the addresses, the API key and the process ids.
    #[arg(long, default_value = ".run/dev")]
    dev: PathBuf,
    /// Address of a node; can be repeated. PSP_API_KEY must hold the API key then, and dev.json is not read.
    #[arg(long = "node")]
    nodes: Vec<SocketAddr>,
    /// API key for the nodes of `--node`.
    #[arg(long, env = "PSP_API_KEY", hide_env_values = true, default_value = "")]
    key: String,
    /// Number of clients. Each has one request at a time.
    #[arg(long, default_value_t = 64)]
    clients: usize,
    /// Requests per second of all clients, on a fixed schedule (open load). Without it, each client sends its next
    /// request when it has its answer (closed load).
    #[arg(long)]
    rate: Option<f64>,
    /// Percentage of reads.
    #[arg(long, default_value_t = 0.0)]
    reads: f64,
    /// Use local reads, which any node may answer.
    #[arg(long)]
    local: bool,
    /// Number of sessions.
    #[arg(long, default_value_t = 1000)]
    keys: usize,
    /// Session size in bytes.
    #[arg(long, default_value_t = 4096)]
    bytes: usize,
    /// Use logins by name, in Playwright's form: `users` for mixed sizes and saves, `even` for saves that change three cookies.
    #[arg(long, value_parser = ["users", "even"], conflicts_with = "local")]
    logins: Option<String>,
    /// Kind of text in the sessions: real or random.
    #[arg(long, default_value = "real")]
    text: Text,
    /// Measured time, in seconds.
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
    /// Warm-up time, in seconds.
    #[arg(long, default_value_t = 3.0)]
    warm_up: f64,
    /// Use HTTP/2, with this many connections to each node.
    #[arg(long)]
    http2: Option<usize>,
    /// Send each request to the node that the header PSP-Leader has named for its session.
    #[arg(long)]
    follow_leaders: bool,
    /// Time after which a request has failed, in seconds.
    #[arg(long, default_value_t = 10.0)]
    limit: f64,
    /// Seed for the choice of sessions and bodies.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

/// The region to load.
struct Region {
    nodes: Vec<SocketAddr>,
    key: String,
    processes: Vec<u32>,
}

impl Args {
    fn load(&self) -> Result<Load, String> {
        let seconds = |value: f64, what: &str| {
            Duration::try_from_secs_f64(value).map_err(|error| format!("{what}: {error}"))
        };
        if !(0.0..=100.0).contains(&self.reads) {
            return Err(format!(
                "--reads is {}, but must be from 0 to 100",
                self.reads
            ));
        }
        if self.clients == 0 || self.keys == 0 {
            return Err("--clients and --keys must be at least 1".to_owned());
        }
        if self
            .rate
            .is_some_and(|rate| !(rate.is_finite() && rate > 0.0))
        {
            return Err("--rate must be above 0".to_owned());
        }
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "from 0 to 1,000"
        )]
        let reads = (self.reads * 10.0).round() as u32;
        Ok(Load {
            clients: self.clients,
            pace: self.rate.map_or(Pace::Closed, Pace::Open),
            reads,
            consistency: if self.local {
                Consistency::Local
            } else {
                Consistency::Linearizable
            },
            keys: self.keys,
            bytes: self.bytes,
            text: self.text,
            logins: self.logins.as_ref().map(|name| {
                let mix = if name == "users" {
                    Mix::Users
                } else {
                    Mix::Even(self.bytes)
                };
                Rc::new(Logins::new(mix, self.keys, self.seed))
            }),
            warm_up: seconds(self.warm_up, "warm-up")?,
            time: seconds(self.seconds, "seconds")?,
            seed: self.seed,
        })
    }

    fn region(&self) -> Result<Region, String> {
        if !self.nodes.is_empty() {
            return Ok(Region {
                nodes: self.nodes.clone(),
                key: self.key.clone(),
                processes: Vec::new(),
            });
        }
        let dev = DevRegion::read(&self.dev)?;
        let addresses = dev.nodes.iter().map(Node::address);
        Ok(Region {
            nodes: addresses.collect::<Result<_, _>>()?,
            processes: dev.nodes.iter().map(|node| node.pid).collect(),
            key: dev.api_key,
        })
    }
}

fn main() -> ExitCode {
    match run(&Args::parse()) {
        Ok(failed) => ExitCode::from(u8::from(failed)),
        Err(problem) => {
            eprintln!("pspd-load: {problem}");
            ExitCode::from(2)
        }
    }
}

fn run(args: &Args) -> Result<bool, String> {
    let (load, region) = (args.load()?, args.region()?);
    let limit =
        Duration::try_from_secs_f64(args.limit).map_err(|error| format!("limit: {error}"))?;
    let protocol = if args.http2.is_some() {
        Protocol::Http2
    } else {
        Protocol::Http1
    };
    let shared = (args.http2.unwrap_or(1), limit);
    let store = Psp::new(region.nodes, &region.key, protocol, shared.0, shared.1)?;
    let mut store = store.following_leaders(args.follow_leaders);
    if load.logins.is_some() {
        store.use_logins();
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| error.to_string())?;
    let local = tokio::task::LocalSet::new();
    let measured = local.block_on(&runtime, async {
        load::fill(&store, &load, 0..load.keys).await?;
        load::run(&store, &load, &region.processes).await
    });
    let outcome = measured?;
    print_results(&load, &outcome);
    Ok(outcome.reads.failed + outcome.writes.failed > 0)
}

fn print_results(load: &Load, outcome: &LoadResult) {
    println!(
        "{} clients, {} bytes, {:?}: {:.0} requests/s",
        load.clients,
        load.bytes,
        load.pace,
        outcome.per_second()
    );
    for (what, counts) in [("reads", &outcome.reads), ("writes", &outcome.writes)] {
        if counts.done + counts.failed > 0 {
            println!(
                "{what}: {} done, {} failed; p50 {:.2} ms, p90 {:.2}, p99 {:.2}, p99.9 {:.2}, longest {:.2}",
                counts.done,
                counts.failed,
                counts.millis(0.5),
                counts.millis(0.9),
                counts.millis(0.99),
                counts.millis(0.999),
                counts.millis(1.0),
            );
        }
    }
    if !outcome.longest_gap.is_zero() {
        println!(
            "longest time without a successful write: {} ms",
            outcome.longest_gap.as_millis()
        );
    }
    if outcome.usage.processes > 0 {
        println!(
            "servers: {:.3} s of processor time for each 1,000 requests, {} MiB in {} processes",
            outcome.cpu_per_thousand(),
            outcome.usage.memory >> 20,
            outcome.usage.processes
        );
    }
    if let Some(failure) = &outcome.failure {
        println!("first error: {failure}");
    }
}
