//! Measures processor time and memory of process trees, from `/proc`.
//!
//! A process counts with all its descendants, so PostgreSQL's process for each connection is included. The time of an
//! ended child counts after its parent has waited for it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Duration;

/// Processor time and memory of some processes and all their descendants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Processor time in user and kernel mode.
    pub cpu: Duration,
    /// Resident memory of all processes in bytes. Shared pages count once for each process.
    pub memory: u64,
    /// Number of processes.
    pub processes: usize,
}

/// The needed fields of `/proc/PID/stat`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stat {
    parent: u32,
    ticks: u64,
    pages: u64,
}

impl Stat {
    /// The command's name is in parentheses and may contain any character, so fields are counted from the last
    /// parenthesis on.
    fn read(text: &str) -> Option<Self> {
        let (_, rest) = text.rsplit_once(')')?;
        let fields: Vec<&str> = rest.split_ascii_whitespace().collect();
        let number = |place: usize| fields.get(place)?.parse::<u64>().ok();
        Some(Self {
            parent: u32::try_from(number(1)?).ok()?,
            // User and kernel time, of the process and of the children it has waited for.
            ticks: number(11)? + number(12)? + number(13)? + number(14)?,
            pages: number(21)?,
        })
    }
}

/// Returns the usage of these processes and all their descendants so far.
#[must_use]
pub fn usage(roots: &[u32]) -> Usage {
    of(&all(), roots)
}

/// Returns a process and all its descendants.
#[must_use]
pub fn process_tree(root: u32) -> Vec<u32> {
    descendants(&all(), &[root]).into_iter().collect()
}

/// Returns the processor time of each of these processes, with its descendants.
pub(crate) fn cpu_time_of_each(roots: &[u32]) -> Vec<Duration> {
    let stats = all();
    roots.iter().map(|root| of(&stats, &[*root]).cpu).collect()
}

/// Returns the processor time of all programs except this one and its descendants, which include the servers.
pub(crate) fn others_cpu_time() -> Duration {
    let own = usage(&[std::process::id()]).cpu;
    machine_cpu_time().saturating_sub(own)
}

/// Returns the time that all processors of the machine have spent on programs.
#[must_use]
pub fn machine_cpu_time() -> Duration {
    let text = fs::read_to_string("/proc/stat").unwrap_or_default();
    tick() * u32::try_from(busy_ticks(&text)).unwrap_or(u32::MAX)
}

/// Sums user, nice and system time of all processors. Interrupts belong to no program.
fn busy_ticks(stat: &str) -> u64 {
    let line = stat.lines().find_map(|line| line.strip_prefix("cpu "));
    let fields = line.unwrap_or_default().split_ascii_whitespace().take(3);
    fields.filter_map(|field| field.parse::<u64>().ok()).sum()
}

fn tick() -> Duration {
    let ticks = u32::try_from(rustix::param::clock_ticks_per_second());
    Duration::from_secs(1) / ticks.unwrap_or(100).max(1)
}

fn all() -> BTreeMap<u32, Stat> {
    let mut stats: BTreeMap<u32, Stat> = BTreeMap::new();
    for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let Some(pid) = entry
            .file_name()
            .to_str()
            .and_then(|name| name.parse().ok())
        else {
            continue;
        };
        let stat = fs::read_to_string(entry.path().join("stat"));
        if let Some(stat) = stat.ok().and_then(|text| Stat::read(&text)) {
            stats.insert(pid, stat);
        }
    }
    stats
}

fn descendants(stats: &BTreeMap<u32, Stat>, roots: &[u32]) -> BTreeSet<u32> {
    let mut tree: BTreeSet<u32> = BTreeSet::new();
    let mut next: Vec<u32> = roots.to_vec();
    while let Some(pid) = next.pop() {
        if stats.contains_key(&pid) && tree.insert(pid) {
            let children = stats.iter().filter(|(_, stat)| stat.parent == pid);
            next.extend(children.map(|(child, _)| *child));
        }
    }
    tree
}

fn of(stats: &BTreeMap<u32, Stat>, roots: &[u32]) -> Usage {
    let tree = descendants(stats, roots);
    let tick = tick();
    let page = u64::try_from(rustix::param::page_size()).unwrap_or(4096);
    let mut usage = Usage {
        processes: tree.len(),
        ..Usage::default()
    };
    for stat in tree.iter().filter_map(|pid| stats.get(pid)) {
        usage.cpu += tick * u32::try_from(stat.ticks).unwrap_or(u32::MAX);
        usage.memory += stat.pages * page;
    }
    usage
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_parsed_with_any_command_name() {
        let line = "42 (a) b (c) S 7 42 42 0 -1 4194560 1 2 3 4 100 20 3 1 20 0 5 0 123 1000 77 18446744073709551615";
        let stat = Stat::read(line).unwrap();
        assert_eq!(
            stat,
            Stat {
                parent: 7,
                ticks: 124,
                pages: 77
            }
        );
        assert_eq!(Stat::read("42 (a) S 7"), None);
    }

    #[test]
    fn a_tree_is_its_root_and_all_below_it_once() {
        let stat = |parent, ticks| Stat {
            parent,
            ticks,
            pages: 1,
        };
        let stats = BTreeMap::from([
            (1, stat(0, 1)),
            (2, stat(1, 10)),
            (3, stat(2, 100)),
            (4, stat(0, 1000)),
        ]);
        let whole = of(&stats, &[1, 2, 9]);
        assert_eq!(whole.processes, 3);
        let tick = 1000 / rustix::param::clock_ticks_per_second();
        assert_eq!(whole.cpu.as_millis(), u128::from(111 * tick));
    }

    #[test]
    fn the_machine_is_busy_with_programs() {
        let stat = "cpu  100 20 3 5000 70 8 9 0 0 0\ncpu0 1 1 1 1\n";
        assert_eq!(busy_ticks(stat), 123);
        assert_eq!(busy_ticks("intr 7"), 0);
        assert!(machine_cpu_time() > Duration::ZERO);
    }

    #[test]
    fn this_process_uses_something() {
        let own = usage(&[std::process::id()]);
        assert!(own.memory > 0 && own.processes >= 1);
    }
}
