//! The processors and the memory that this process may use: the lowest limits of its cgroup and those above it (version
//! 1 or 2, mounted at `/sys/fs/cgroup`), else the machine's.

use std::fs;
use std::path::{Path, PathBuf};

use model::scale::WHOLE;

use crate::metrics::kib;

/// What this process may use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Limits {
    pub(super) millicores: u64,
    /// Zero if it is not known.
    pub(super) memory_bytes: u64,
}

impl Limits {
    /// The default of `worker_threads`. On one processor, a second thread only adds wake-ups.
    pub(super) fn threads(self) -> usize {
        usize::try_from(self.millicores.div_ceil(WHOLE.into())).map_or(1, |threads| threads.max(1))
    }

    /// Reads the limits from `proc` and `sys` below `root`.
    pub(super) fn read(root: &Path) -> Self {
        let read = |path: PathBuf| fs::read_to_string(path).unwrap_or_default();
        let processors = processors(&read(root.join("proc/self/status")));
        let mut limits = Self {
            millicores: processors * u64::from(WHOLE),
            memory_bytes: kib(&read(root.join("proc/meminfo")), "MemTotal:") * 1024,
        };
        for folder in folders(root, &read(root.join("proc/self/cgroup"))) {
            let file = |name: &str| read(folder.join(name));
            let version_1 = format!("{} {}", file("cpu.cfs_quota_us"), file("cpu.cfs_period_us"));
            let quotas = [file("cpu.max"), version_1];
            let quotas = quotas.iter().filter_map(|text| millicores(text));
            limits.millicores = quotas.fold(limits.millicores, u64::min);
            let sizes = ["memory.max", "memory.limit_in_bytes"].into_iter();
            let sizes = sizes.filter_map(|name| file(name).trim().parse().ok());
            limits.memory_bytes = sizes.fold(limits.memory_bytes, u64::min);
        }
        limits
    }
}

/// How many processors the process may run on. `available_parallelism` would round a quota of 1.5 down to 1.
fn processors(status: &str) -> u64 {
    let mask = status
        .lines()
        .find_map(|it| it.strip_prefix("Cpus_allowed:"));
    let digits = mask.unwrap_or("1").chars().filter_map(|it| it.to_digit(16));
    digits.map(|digit| u64::from(digit.count_ones())).sum()
}

/// The folders of the cgroups in `/proc/self/cgroup` and of all above them. In a container only the topmost may exist.
fn folders(root: &Path, cgroups: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for line in cgroups.lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (fields.next(), fields.next()) else {
            continue;
        };
        if (controllers.split(',')).any(|it| matches!(it, "" | "cpu" | "memory")) {
            let mount = root.join("sys/fs/cgroup").join(controllers);
            let own = Path::new(path.trim_start_matches('/'));
            found.extend(own.ancestors().map(|cgroup| mount.join(cgroup)));
        }
    }
    found
}

/// Reads a quota and its period. No quota is `max` or `-1`.
fn millicores(text: &str) -> Option<u64> {
    let mut numbers = text.split_whitespace().map(str::parse::<u64>);
    let (quota, period) = (numbers.next()?.ok()?, numbers.next()?.ok()?);
    quota.saturating_mul(WHOLE.into()).checked_div(period)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The limits on a machine with four processors and 8 MiB.
    fn limits(cgroups: &str, files: &[(&str, &str)]) -> (u64, u64) {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{text}\n")).unwrap();
        };
        write("proc/meminfo", "MemTotal:  8192 kB");
        write("proc/self/status", "Cpus_allowed:\t1,0000000b");
        write("proc/self/cgroup", cgroups);
        for (path, text) in files {
            write(&format!("sys/fs/cgroup/{path}"), text);
        }
        let limits = Limits::read(root.path());
        (limits.millicores, limits.memory_bytes)
    }

    #[test]
    fn the_lowest_limit_of_a_cgroup_and_its_parents_counts() {
        let files = [
            ("a/b/cpu.max", "max 100000"),
            ("a/cpu.max", "150000 100000"),
            ("a/b/memory.max", "4096"),
            ("a/memory.max", "max"),
        ];
        assert_eq!(limits("0::/a/b", &files), (1500, 4096));
    }

    #[test]
    fn a_container_of_version_1_has_its_limits_at_the_top() {
        let files = [
            ("cpu,cpuacct/cpu.cfs_quota_us", "50000"),
            ("cpu,cpuacct/cpu.cfs_period_us", "100000"),
            ("memory/memory.limit_in_bytes", "1024"),
        ];
        let cgroups = "4:memory:/docker/1\n2:cpu,cpuacct:/docker/1";
        assert_eq!(limits(cgroups, &files), (500, 1024));
    }

    #[test]
    fn threads_follow_the_processors() {
        let threads = [500, 2500, 8000].map(|millicores| {
            Limits {
                millicores,
                memory_bytes: 0,
            }
            .threads()
        });
        assert_eq!(threads, [1, 3, 8]);
    }

    #[test]
    fn without_a_limit_the_machine_counts() {
        let files = [
            ("cpu/cpu.cfs_quota_us", "-1"),
            ("cpu/cpu.cfs_period_us", "100000"),
            ("memory/memory.limit_in_bytes", "9223372036854771712"),
        ];
        assert_eq!(limits("4:memory:/\n1:cpu:/", &files), (4000, 8 << 20));
    }
}
