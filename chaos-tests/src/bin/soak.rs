//! `soak --hours H [--seed N] [--from WAVE]`: puts load and random faults on a cluster until the time is over or a
//! check fails.
//!
//! It needs root, like the scenarios. The exit code is 0 if every wave passed and no resource grows too much. Otherwise
//! it is 1, and one folder has everything that is needed to repeat the wave.

#![expect(clippy::print_stdout, reason = "the lines are its result")]

use std::process::ExitCode;
use std::time::Duration;

use chaos_tests::soak::runner::{Soak, WaveResult};

/// The program of the nodes. It is in the same folder as this one.
const NODE: &str = "pspd";

struct Options {
    hours: f64,
    seed: u64,
    from: u64,
}

fn parse_options() -> Result<Options, String> {
    let mut options = Options {
        hours: 1.0,
        seed: u64::from(rand::random::<u32>()),
        from: 0,
    };
    let mut arguments = std::env::args().skip(1);
    while let Some(name) = arguments.next() {
        let value = arguments
            .next()
            .ok_or_else(|| format!("{name} needs a value"))?;
        let bad = || format!("{name}: `{value}` is not a number");
        match name.as_str() {
            "--hours" => options.hours = value.parse().map_err(|_number| bad())?,
            "--seed" => options.seed = value.parse().map_err(|_number| bad())?,
            "--from" => options.from = value.parse().map_err(|_number| bad())?,
            _ => return Err(format!("unknown argument {name}")),
        }
    }
    if !(options.hours > 0.0 && options.hours < 1000.0) {
        return Err("--hours must be above 0 and below 1000".to_owned());
    }
    Ok(options)
}

#[tokio::main(flavor = "multi_thread", worker_threads = 1)]
async fn main() -> ExitCode {
    let options = match parse_options() {
        Ok(options) => options,
        Err(problem) => {
            println!("soak: {problem}; usage: soak [--hours H] [--seed N] [--from WAVE]");
            return ExitCode::from(2);
        }
    };
    let Ok(own) = std::env::current_exe() else {
        println!("soak: the path of this program is unknown");
        return ExitCode::from(2);
    };
    let node = own.with_file_name(NODE);
    println!(
        "soak: seed {}, {} hours, nodes are {}",
        options.seed,
        options.hours,
        node.display()
    );
    let length = Duration::from_secs_f64(options.hours * 3600.0);
    let mut soak = Soak::start(&node.to_string_lossy(), options.seed, options.from).await;
    while soak.elapsed() < length {
        let waved = soak.wave().await;
        tell(soak.elapsed(), &waved);
        if !waved.verdicts.passed() {
            for finding in &waved.verdicts.findings {
                println!("soak: VIOLATION {finding}");
            }
            for missing in &waved.verdicts.missing {
                println!("soak: not shown: {missing}");
            }
            println!("soak: report {}", waved.verdicts.report.display());
            println!("soak: repeat it with: {}", waved.verdicts.repeat_command());
            soak.keep();
            println!("soak: logs and disks stay in {}", soak.folder().display());
            return ExitCode::FAILURE;
        }
    }
    let mut grows = false;
    for (sentence, bad) in soak.trends() {
        println!("soak: {sentence}");
        grows |= bad;
    }
    println!(
        "soak: {}",
        if grows {
            "a resource grows too much"
        } else {
            "passed"
        }
    );
    ExitCode::from(u8::from(grows))
}

fn tell(at: Duration, waved: &WaveResult) {
    let faults: Vec<String> = waved
        .wave
        .steps
        .iter()
        .map(|step| format!("{} {}", step.kind, step.victim))
        .collect();
    let (shard, gap) = &waved.verdicts.longest_gap;
    let [memory, beside, files, log, rest] = waved.highest;
    let counts = waved.verdicts.outcomes;
    println!(
        "soak: {:>5} s, wave {} [{}]: {} ok, {} failed, {} unknown; longest gap {} ms in {shard}; calm p99 {:.1} ms; most of a node: {memory:.0} MiB, {beside:.0} beside its caches, {files:.0} files, {log:.0} MiB of log, {rest:.0} MiB beside it",
        at.as_secs(),
        waved.wave.number,
        faults.join(", "),
        counts.ok,
        counts.fail,
        counts.unknown,
        gap.as_millis(),
        waved.calm_p99.unwrap_or(0.0),
    );
}
