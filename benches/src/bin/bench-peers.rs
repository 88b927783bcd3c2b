//! `bench-peers`: compares PSP Edge with other systems under the same loads, in one run.
//!
//! In each round, each system has one turn: it runs alone, and all its loads are measured. The next round begins with
//! another system. `benches/peers/install` installs the servers. All results are in `results.json` in the folder, which
//! is written after each turn.

#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "the tables are its result"
)]

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use benches::comparison::plan::SYSTEMS;
use benches::comparison::turn::run_system;
use benches::comparison::{CASES, Case, Measured, Plan, System, table};
use benches::peers::{
    BenchPaths, Program, etcd, nats, nginx, postgres, psp, redis, reference, run_until_signal,
};
use clap::Parser;

/// Compares PSP Edge with other systems under the same loads, one after another.
#[derive(Debug, Parser)]
#[command(name = "bench-peers", version)]
struct Args {
    /// Number of rounds. All loads run once on each system in a round.
    #[arg(long, default_value_t = 3)]
    rounds: u32,
    /// Measured time of each load, in seconds.
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
    /// Warm-up time before each load, in seconds.
    #[arg(long, default_value_t = 3.0)]
    warm_up: f64,
    /// Compare with these systems only: psp-leaders, baseline-leaders, psp-no-skip, psp-access-log, etcd, nats, redis,
    /// valkey, postgres, nginx, reference.
    #[arg(long, value_delimiter = ',')]
    only: Vec<System>,
    /// Run these loads only: users-gzip, users, users-open, loads-4k, loads-64k, saves-64k,
    /// writes-c1, writes-c16, writes-c64, reads-c64, local-c64, writes-c64-64k, kill.
    #[arg(long, value_delimiter = ',', value_parser = parse_load)]
    cases: Vec<Case>,
    /// Run one round of short loads, to test the setup. The results are not meaningful.
    #[arg(long)]
    quick: bool,
    /// How often a load is repeated if other programs used more than a tenth of a processor.
    #[arg(long, default_value_t = 2)]
    repeats: u32,
    /// Number of keys.
    #[arg(long, default_value_t = 1000)]
    keys: usize,
    /// Number of logins in users' work.
    #[arg(long, default_value_t = 20_000)]
    logins: usize,
    /// Path of the `pspd` program, and settings for its nodes: `PATH[,KEY=VALUE]...`.
    #[arg(long, default_value = "target/release/pspd")]
    pspd: Program,
    /// Another `pspd` program to compare with, such as the last release. It is written like `--pspd`.
    #[arg(long)]
    baseline: Option<Program>,
    /// Folder for the systems' data and the installed programs. A subfolder with a system's name is removed.
    #[arg(long, default_value = ".run/peers")]
    folder: PathBuf,
    /// Folder with the script of the stand-in for the PSP reference server.
    #[arg(long, default_value = "benches/peers")]
    scripts: PathBuf,
    /// First port for the servers.
    #[arg(long, default_value_t = 17000)]
    port: u16,
}

fn parse_load(name: &str) -> Result<Case, String> {
    let found = CASES.into_iter().find(|case| case.name == name);
    found.ok_or_else(|| format!("`{name}` is not a load: --help lists them"))
}

impl Args {
    fn plan(&self) -> Result<Plan, String> {
        let seconds = |value: f64, what: &str| {
            Duration::try_from_secs_f64(value).map_err(|error| format!("{what}: {error}"))
        };
        let (time, warm_up) = if self.quick {
            (2.0, 0.5)
        } else {
            (self.seconds, self.warm_up)
        };
        let cases = if self.cases.is_empty() {
            CASES.to_vec()
        } else {
            // Keeps the order of `CASES`.
            let all = CASES.into_iter();
            all.filter(|case| self.cases.contains(case)).collect()
        };
        Ok(Plan {
            time: seconds(time, "seconds")?,
            warm_up: seconds(warm_up, "warm-up")?,
            keys: self.keys.max(1),
            logins: if self.quick { self.keys } else { self.logins }.max(1),
            repeats: if self.quick { 0 } else { self.repeats },
            cases,
        })
    }

    fn paths(&self) -> Result<BenchPaths, String> {
        let absolute = |path: &Path| {
            std::path::absolute(path).map_err(|error| format!("{}: {error}", path.display()))
        };
        let folder = absolute(&self.folder)?;
        std::fs::create_dir_all(&folder)
            .map_err(|error| format!("{}: {error}", folder.display()))?;
        Ok(BenchPaths {
            bin: folder.join("bin"),
            folder,
            pspd: self.pspd.clone(),
            reference: absolute(&self.scripts)?.join("reference.mjs"),
            port: self.port,
        })
    }

    fn systems(&self) -> Vec<System> {
        let wanted = |system: &System| match system {
            System::Psp => true,
            System::Baseline => self.baseline.is_some(),
            System::BaselineAtLeaders if self.baseline.is_none() => false,
            _ => self.only.is_empty() || self.only.contains(system),
        };
        SYSTEMS.into_iter().filter(wanted).collect()
    }
}

fn main() -> ExitCode {
    match run_until_signal(run_rounds(&Args::parse())) {
        Ok(0) => ExitCode::SUCCESS,
        Ok(failed_turns) => {
            eprintln!("bench-peers: {failed_turns} turns failed");
            ExitCode::FAILURE
        }
        Err(problem) => {
            eprintln!("bench-peers: {problem}");
            ExitCode::from(2)
        }
    }
}

async fn run_rounds(args: &Args) -> Result<u32, String> {
    let (plan, paths) = (args.plan()?, args.paths()?);
    let mut systems = args.systems();
    let (mut results, mut failed_turns) = (Vec::new(), 0);
    let count = if args.quick { 1 } else { args.rounds };
    for round in 1..=count {
        for system in &systems {
            let mut paths = paths.clone();
            let is_baseline = matches!(system, System::Baseline | System::BaselineAtLeaders);
            if let Some(baseline) = args.baseline.as_ref().filter(|_| is_baseline) {
                paths.pspd.clone_from(baseline);
            }
            let mut on_result = |measured: Measured| {
                println!("{}", measured.line());
                results.push(measured);
            };
            if let Err(error) = run_turn(&paths, *system, &plan, round, &mut on_result).await {
                failed_turns += 1;
                eprintln!("bench-peers: {} in round {round}: {error}", system.name());
            }
            let text = serde_json::to_vec_pretty(&results).map_err(|error| error.to_string())?;
            let path = paths.folder.join("results.json");
            std::fs::write(&path, text).map_err(|error| format!("{}: {error}", path.display()))?;
        }
        systems.rotate_left(1);
    }
    print!("{}", table::medians(&results));
    for ours in [
        System::Psp,
        System::Baseline,
        System::PspAtLeaders,
        System::PspNoSkip,
    ] {
        if systems.contains(&ours) {
            print!("{}", table::ratios(&results, ours));
        }
    }
    Ok(failed_turns)
}

async fn run_turn(
    paths: &BenchPaths,
    system: System,
    plan: &Plan,
    round: u32,
    on_result: &mut dyn FnMut(Measured),
) -> Result<(), String> {
    if !plan.cases.iter().any(|case| system.supports(case)) {
        return Ok(());
    }
    match system {
        System::Psp | System::Baseline => {
            run_system::<psp::Psp>(paths, system, plan, round, on_result).await
        }
        System::PspAtLeaders | System::BaselineAtLeaders => {
            run_system::<psp::PspAtLeaders<true>>(paths, system, plan, round, on_result).await
        }
        System::PspNoSkip => {
            run_system::<psp::PspAtLeaders<false>>(paths, system, plan, round, on_result).await
        }
        System::PspAccessLog => {
            run_system::<psp::PspWithAccessLog>(paths, system, plan, round, on_result).await
        }
        System::Valkey => {
            run_system::<redis::Redis<true>>(paths, system, plan, round, on_result).await
        }
        System::Etcd => run_system::<etcd::Etcd>(paths, system, plan, round, on_result).await,
        System::Nats => run_system::<nats::Nats>(paths, system, plan, round, on_result).await,
        System::Redis => {
            run_system::<redis::Redis<false>>(paths, system, plan, round, on_result).await
        }
        System::Postgres => {
            run_system::<postgres::Postgres>(paths, system, plan, round, on_result).await
        }
        System::Nginx => run_system::<nginx::Nginx>(paths, system, plan, round, on_result).await,
        System::Reference => {
            run_system::<reference::Reference>(paths, system, plan, round, on_result).await
        }
    }
}
