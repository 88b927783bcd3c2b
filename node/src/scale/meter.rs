//! Measures this node's load. Processor time and requests are averages over the window; memory and disk are as of now.

use std::collections::VecDeque;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use model::scale::WHOLE;
use raft::host::Host;
use rustix::time::{ClockId, clock_gettime};
use tokio::time::Instant;

use super::Load;
use super::caches::CacheSizes;
use super::cgroup::Limits;
use crate::metrics::{Registry, kib};
use environment::config::Config;

/// Counters of the process.
#[derive(Clone, Copy, Debug)]
struct Sample {
    at: Instant,
    cpu: Duration,
    requests: u64,
}

/// What is read only once in a window, because it takes many files. Sizes are bytes.
#[derive(Clone, Copy, Debug)]
struct Surroundings {
    at: Instant,
    limits: Limits,
    disk_size: u64,
    disk_used: u64,
    data_folder: u64,
}

pub(super) struct Meter {
    data: PathBuf,
    window: Duration,
    millicores: Option<u64>,
    /// What the worker threads can use. A node whose threads are busy is full, however many processors it has.
    thread_millicores: u64,
    cache_bytes: u64,
    /// Those of the last window, the oldest first.
    samples: VecDeque<Sample>,
    surroundings: Option<Surroundings>,
}

impl Meter {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            data: config.data.clone(),
            window: config.scale.window.0,
            millicores: config.scale.cores.map(|cores| cores.0.into()),
            thread_millicores: super::worker_threads(config) as u64 * u64::from(WHOLE),
            cache_bytes: CacheSizes::of(&config.storage).total(),
            samples: VecDeque::new(),
            surroundings: None,
        }
    }

    /// Takes a sample. Returns `None` for the first one, which gives no rate.
    pub(super) async fn measure(&mut self, host: &Arc<Host>, registry: &Registry) -> Option<Load> {
        if (self.surroundings).is_none_or(|it| it.at.elapsed() >= self.window) {
            let (host, data) = (Arc::clone(host), self.data.clone());
            let read = tokio::task::spawn_blocking(move || surroundings(&host, &data));
            self.surroundings = read.await.ok();
        }
        let sample = Sample {
            at: Instant::now(),
            cpu: Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default(),
            requests: answered_requests(&registry.text()),
        };
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        self.add(sample, kib(&status, "RssAnon:") * 1024)
    }

    fn add(&mut self, now: Sample, memory_bytes: u64) -> Option<Load> {
        self.samples.push_back(now);
        while (self.samples.get(1)).is_some_and(|next| now.at - next.at >= self.window) {
            self.samples.pop_front();
        }
        let (first, around) = (self.samples.front()?, self.surroundings?);
        let micros = |span: Duration| u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
        let elapsed = micros(now.at - first.at);
        let requests = now.requests.saturating_sub(first.requests);
        let millicores = self
            .millicores
            .unwrap_or(around.limits.millicores)
            .min(self.thread_millicores);
        let cpu = micros(now.cpu.saturating_sub(first.cpu));
        let of_memory = |bytes| share(bytes, around.limits.memory_bytes);
        let other_files = around.disk_used.saturating_sub(around.data_folder);
        Some(Load {
            cpu: share(cpu, elapsed.saturating_mul(millicores) / u64::from(WHOLE)),
            memory: of_memory(memory_bytes),
            memory_fixed: of_memory(memory_bytes.min(self.cache_bytes)),
            disk: share(around.disk_used, around.disk_size),
            disk_fixed: share(other_files, around.disk_size),
            requests: requests.saturating_mul(1_000_000).checked_div(elapsed)?,
        })
    }
}

/// Thousandths; zero if the whole is not known.
fn share(part: u64, whole: u64) -> u32 {
    let share = (u128::from(part) * u128::from(WHOLE)).checked_div(whole.into());
    u32::try_from(share.unwrap_or(0)).unwrap_or(u32::MAX)
}

fn surroundings(host: &Host, data: &Path) -> Surroundings {
    let (size, free) = host.disk_size_and_free().unwrap_or_default();
    Surroundings {
        at: Instant::now(),
        limits: Limits::read(Path::new("/")),
        disk_size: size,
        disk_used: size.saturating_sub(free),
        data_folder: folder_bytes(data),
    }
}

/// The space of the files below a folder. Hard links share theirs, and symbolic links are not followed.
fn folder_bytes(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let bytes = |entry: fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => folder_bytes(&entry.path()),
        Ok(found) => found.blocks() * 512 / found.nlink().max(1),
        // The file was deleted meanwhile.
        Err(_) => 0,
    };
    entries.map(bytes).sum()
}

/// The sum of the gateway's counters of requests, from the text of the metrics.
fn answered_requests(metrics: &str) -> u64 {
    let lines = metrics.lines();
    lines
        .filter(|line| line.starts_with("psp_http_requests_total{"))
        .filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok())
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_of_the_last_window_and_shares_are_of_the_limits() {
        let began = Instant::now();
        let mut meter = Meter {
            data: PathBuf::new(),
            window: Duration::from_secs(20),
            millicores: None,
            thread_millicores: 2000,
            cache_bytes: 100,
            samples: VecDeque::new(),
            surroundings: Some(Surroundings {
                at: began,
                limits: Limits {
                    millicores: 500,
                    memory_bytes: 1000,
                },
                disk_size: 2000,
                disk_used: 1000,
                data_folder: 400,
            }),
        };
        let mut add = |second, cpu, requests| {
            let at = began + Duration::from_secs(second);
            let cpu = Duration::from_secs(cpu);
            meter.add(Sample { at, cpu, requests }, 300)
        };
        assert_eq!(add(0, 0, 0), None);
        assert_eq!(add(10, 5, 9000).unwrap().cpu, 1000);
        assert_eq!(add(20, 6, 9100).unwrap().cpu, 600);
        let load = Load {
            cpu: 200,
            memory: 300,
            memory_fixed: 100,
            disk: 500,
            disk_fixed: 300,
            requests: 10,
        };
        assert_eq!(add(30, 7, 9200), Some(load));
        meter.millicores = Some(8000);
        let two_busy_threads = Sample {
            at: began + Duration::from_secs(50),
            cpu: Duration::from_secs(47),
            requests: 9200,
        };
        assert_eq!(meter.add(two_busy_threads, 300).unwrap().cpu, 1000);
    }

    #[test]
    fn a_file_with_two_names_takes_its_space_once() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("table");
        fs::write(&file, rand::random::<[u8; 32]>().repeat(2048)).unwrap();
        fs::create_dir(folder.path().join("snapshot")).unwrap();
        fs::hard_link(&file, folder.path().join("snapshot/table")).unwrap();
        let bytes = fs::metadata(&file).unwrap().blocks() * 512;
        assert_eq!(folder_bytes(folder.path()), bytes);
    }
}
