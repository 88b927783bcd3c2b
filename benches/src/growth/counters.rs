//! Counts what nodes use within a time: CPU, instructions, packets and context switches.
//!
//! A count that the machine does not provide is `None`, never zero.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::process::Command;
use std::time::Duration;

use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::procs;

/// What some nodes used together, per second.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Rates {
    /// Seconds of CPU time.
    pub cpu: f64,
    /// The same for the node that used most.
    pub busiest_cpu: f64,
    /// The same for programs that are no part of the benchmark.
    pub others_cpu: f64,
    /// Instructions. They need `perf` and hardware counters.
    pub instructions: Option<f64>,
    /// UDP datagrams of the whole machine. Nodes use QUIC with each other, and clients use TCP.
    pub packets: Option<f64>,
    /// Context switches, except those of threads that ended meanwhile.
    pub switches: Option<f64>,
}

/// Watches these processes from now on.
pub async fn measure(nodes: &[u32], time: Duration) -> Rates {
    let pids: Vec<_> = nodes.iter().map(u32::to_string).collect();
    let mut perf = Command::new("perf");
    perf.args(["stat", "--no-scale", "-x,", "-e", "instructions", "-p"])
        .arg(pids.join(","))
        .args(["--", "sleep", &time.as_secs_f64().to_string()]);
    let perf = tokio::task::spawn_blocking(move || perf.output().ok());
    let before = Totals::read(nodes);
    sleep(time).await;
    let rates = Totals::read(nodes).since(&before);
    let output = perf.await.ok().flatten();
    let count = output.and_then(|output| instructions(&String::from_utf8_lossy(&output.stderr)));
    Rates {
        instructions: count.map(|count| count / time.as_secs_f64()),
        ..rates
    }
}

struct Totals {
    at: Instant,
    cpu_by_node: Vec<Duration>,
    others_cpu: Duration,
    packets: Option<f64>,
    switches_by_thread: BTreeMap<OsString, f64>,
}

impl Totals {
    fn read(nodes: &[u32]) -> Self {
        let folders = nodes
            .iter()
            .flat_map(|pid| fs::read_dir(format!("/proc/{pid}/task")));
        let threads = folders.flatten().flatten().filter_map(|thread| {
            let status = fs::read_to_string(thread.path().join("status")).ok()?;
            Some((thread.file_name(), switches(&status)?))
        });
        Self {
            at: Instant::now(),
            packets: packets(&fs::read_to_string("/proc/net/snmp").unwrap_or_default()),
            cpu_by_node: procs::cpu_time_of_each(nodes),
            others_cpu: procs::others_cpu_time(),
            switches_by_thread: threads.collect(),
        }
    }

    fn since(&self, before: &Self) -> Rates {
        let seconds = (self.at - before.at).as_secs_f64();
        let cpus = |now: Duration, then| now.saturating_sub(then).as_secs_f64() / seconds;
        let nodes = self.cpu_by_node.iter().zip(&before.cpu_by_node);
        let nodes = nodes.map(|(now, then)| cpus(*now, *then));
        let threads = self.switches_by_thread.iter().map(|(thread, now)| {
            (now - before.switches_by_thread.get(thread).unwrap_or(&0.0)) / seconds
        });
        let packets = self.packets.zip(before.packets);
        Rates {
            cpu: nodes.clone().sum(),
            busiest_cpu: nodes.fold(0.0, f64::max),
            others_cpu: cpus(self.others_cpu, before.others_cpu),
            instructions: None,
            packets: packets.map(|(now, then)| (now - then) / seconds),
            switches: total(threads),
        }
    }
}

fn total(counts: impl Iterator<Item = f64>) -> Option<f64> {
    counts.reduce(|sum, count| sum + count)
}

/// `perf stat` prints a line for each kind of core. Some hypervisors offer a counter that stays at zero.
fn instructions(output: &str) -> Option<f64> {
    let lines = output.lines().filter(|line| line.contains("instructions"));
    total(lines.filter_map(|line| line.split(',').next()?.parse().ok())).filter(|sum| *sum > 0.0)
}

/// Adds a thread's voluntary and involuntary switches.
fn switches(status: &str) -> Option<f64> {
    let count = |line: &str| line.split_once("ctxt_switches:")?.1.trim().parse().ok();
    total(status.lines().filter_map(count))
}

fn packets(snmp: &str) -> Option<f64> {
    let mut lines = snmp.lines().filter_map(|line| line.strip_prefix("Udp: "));
    let column = lines
        .next()?
        .split(' ')
        .position(|name| name == "OutDatagrams")?;
    lines.next()?.split(' ').nth(column)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_hardware_counters_give_no_count() {
        for output in [
            "",
            "<not supported>,,instructions,0,100.00,,",
            "0,,instructions,9,100.00,,",
        ] {
            assert_eq!(instructions(output), None);
        }
        let hybrid = "70,,cpu_core/instructions/,9,60.00,,\n5,,cpu_atom/instructions/,6,40.00,,";
        assert_eq!(instructions(hybrid), Some(75.0));
    }

    #[test]
    fn the_counts_of_the_kernel_are_parsed() {
        let snmp = "Udp: InDatagrams OutDatagrams\nUdp: 3 4\nUdpLite: OutDatagrams\nUdpLite: 0";
        assert_eq!([snmp, ""].map(packets), [Some(4.0), None]);
        let status = "Pid:\t9\nvoluntary_ctxt_switches:\t5\nnonvoluntary_ctxt_switches:\t2";
        assert_eq!([status, ""].map(switches), [Some(7.0), None]);
    }

    #[test]
    fn a_thread_that_ends_takes_nothing_from_the_rates() {
        let before = Totals {
            at: Instant::now(),
            cpu_by_node: [1, 1].map(Duration::from_secs).into(),
            others_cpu: Duration::ZERO,
            packets: Some(10.0),
            switches_by_thread: [("1".into(), 10.0), ("2".into(), 900.0)].into(),
        };
        let after = Totals {
            at: before.at + Duration::from_secs(2),
            cpu_by_node: [2, 3].map(Duration::from_secs).into(),
            others_cpu: Duration::ZERO,
            packets: Some(30.0),
            switches_by_thread: [("1".into(), 14.0), ("3".into(), 2.0)].into(),
        };
        let rates = after.since(&before);
        assert_eq!((rates.cpu, rates.busiest_cpu), (1.5, 1.0));
        assert_eq!((rates.packets, rates.switches), (Some(10.0), Some(3.0)));
    }
}
