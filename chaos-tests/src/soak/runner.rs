//! Runs the plan of a soak on a rig: one [`Scenario`] for each wave, and trends over all waves.
//!
//! Each wave has its own load, sessions and history, so everything is checked regularly and memory stays bounded. The
//! cluster stays the same, so a wave starts with what earlier ones have left. The first wave that does not pass ends
//! the soak, and leaves its report, its history and the logs of the nodes in one folder.

use std::path::PathBuf;
use std::time::Duration;

use tokio::time::{Instant, interval, sleep_until};

use super::faults::fault;
use super::plan::{FaultKind, Wave};
use super::trend::{Trend, Verdict};
use crate::faults::Fault;
use crate::rig::{DATA_FOLDER, Rig, RigConfig};
use crate::scenario::{Rules, Scenario, Verdicts, metric};
use crate::workload::Mix;

/// The last log line of a node that had no space to start begins with `NOT_STARTED` and contains `NO_ROOM`.
const NOT_STARTED: &str = "pspd: error: cannot start";
const NO_ROOM: &str = "no space left";
/// Exit code of a node whose disk is refused: `Exit::Rebuild` in `node/environment/src/exit.rs`.
const REBUILD_EXIT_CODE: i32 = 71;
/// Interval of the checks whether a node has ended.
const SUPERVISE_INTERVAL: Duration = Duration::from_millis(250);
/// Time limit for recovery if a node must be rebuilt.
const REBUILD_RECOVERY: Duration = Duration::from_secs(40);

/// The allowed growth in an hour, the total growth that counts as noise, and the highest allowed value.
struct Limits {
    what: &'static str,
    hourly: f64,
    noise: f64,
    most: f64,
}

/// Metrics of caches. They have fixed limits and fill within hours: opened documents, recent log entries, states.
const CACHES: [&str; 3] = [
    "psp_service_cache_bytes",
    "psp_log_tail_bytes",
    "psp_state_cache_bytes",
];

/// The limits of all trends: first those of [`WaveResult::highest`], in its order, then the one of the latency.
const LIMITS: [Limits; 6] = [
    // Full caches have 288 MiB, and the allocator needs a third more. A started node has 64 MiB, and needs up to 128
    // MiB for requests and for watches that can be resumed.
    Limits {
        what: "memory of a node, MiB",
        hourly: f64::INFINITY,
        noise: 0.0,
        most: 288.0 * 4.0 / 3.0 + 64.0 + 128.0,
    },
    Limits {
        what: "memory of a node beside its caches, MiB",
        hourly: 60.0,
        noise: 40.0,
        most: f64::INFINITY,
    },
    Limits {
        what: "open files of a node",
        hourly: 60.0,
        noise: 60.0,
        most: f64::INFINITY,
    },
    // Each sync adds at least 4 KiB, until half of the 64 segments of 64 MiB are in use. One or two more are being
    // filled or prepared.
    Limits {
        what: "log of a node, MiB",
        hourly: f64::INFINITY,
        noise: 0.0,
        most: 34.0 * 64.0,
    },
    // The sessions of all waves have a few MiB. The old data of a rebuilt node does not count. Overwritten data stays
    // until a compaction, which begins with four tables of 8 MiB for each of nine tablets. Snapshots can keep the same
    // amount once more.
    Limits {
        what: "disk of a node without the log, MiB",
        hourly: 200.0,
        noise: 9.0 * 4.0 * 8.0 * 2.0,
        most: f64::INFINITY,
    },
    Limits {
        what: "p99 without a fault, ms",
        hourly: 30.0,
        noise: 30.0,
        most: f64::INFINITY,
    },
];

/// Prefix of the names of log segments.
const SEGMENT_PREFIX: &str = "segment-";

/// The result of a wave.
#[derive(Debug)]
pub struct WaveResult {
    /// The plan of the wave.
    pub wave: Wave,
    /// The findings of the checkers.
    pub verdicts: Verdicts,
    /// 99th percentile of the latency before the first fault, in milliseconds.
    pub calm_p99: Option<f64>,
    /// The highest values of any node: memory in MiB, memory without caches in MiB, open files, log in MiB, and disk
    /// without the log in MiB.
    pub highest: [f64; 5],
}

/// A running soak.
#[derive(Debug)]
pub struct Soak {
    rig: Rig,
    seed: u64,
    begun: Instant,
    /// Number of the next wave.
    next: u64,
    /// In the order of [`LIMITS`].
    trends: [Trend; 6],
}

impl Soak {
    /// Starts a cluster of three nodes. The first wave has the number `first`.
    pub async fn start(binary: &str, seed: u64, first: u64) -> Self {
        let config = RigConfig {
            clocks: true,
            disk_mib: 8192,
            settings: vec!["cluster.rebuild=auto".to_owned()],
            ..RigConfig::new(binary, seed)
        };
        Self {
            rig: Rig::start(config).await,
            seed,
            begun: Instant::now(),
            next: first,
            trends: Default::default(),
        }
    }

    /// Time since the start of the cluster.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.begun.elapsed()
    }

    /// Runs the next wave.
    pub async fn wave(&mut self) -> WaveResult {
        let wave = Wave::draw(self.seed, self.next, self.rig.count());
        self.next += 1;
        let usual = Rules::default();
        let least = if wave.has(FaultKind::PowerCutOfAll) {
            0
        } else {
            20
        };
        let rules = Rules {
            min_writes_under_fault: least,
            min_writes_after_fault: least,
            recovery: if wave.has(FaultKind::LyingSync) {
                REBUILD_RECOVERY
            } else {
                usual.recovery
            },
            ..usual
        };
        let name = format!("soak {} wave {}", self.seed, wave.number);
        let mut scenario = Scenario::begin_with(&name, wave.seed, &self.rig.target(), rules);
        scenario.set_repeat_command(format!(
            "make soak SEED={} FROM={} (this wave alone), or without FROM (with all waves before it)",
            self.seed, wave.number
        ));
        scenario.load(Mix::new(wave.seed)).await;
        let calm_p99 = self.play(&scenario, &wave).await;
        let folder = scenario.folder().to_owned();
        let verdicts = scenario.finish().await;
        if !verdicts.passed() {
            self.keep_logs(&folder);
        }
        let most = self.usage().await;
        let at = self.elapsed();
        for (trend, value) in self
            .trends
            .iter_mut()
            .zip(most.into_iter().map(Some).chain([calm_p99]))
        {
            if let Some(value) = value {
                trend.add(at, value);
            }
        }
        WaveResult {
            wave,
            verdicts,
            calm_p99,
            highest: most,
        }
    }

    /// Injects and heals each fault at its time. Returns the 99th percentile before the first fault.
    async fn play(&self, scenario: &Scenario, wave: &Wave) -> Option<f64> {
        let begun = Instant::now();
        let mut events: Vec<(Duration, usize, bool)> = Vec::new();
        for (place, step) in wave.steps.iter().enumerate() {
            events.extend([(step.from, place, true), (step.to, place, false)]);
        }
        events.sort_unstable();
        let mut faults: Vec<Box<dyn Fault>> = wave
            .steps
            .iter()
            .map(|step| fault(*step, self.rig.count()))
            .collect();
        let mut calm_p99 = None;
        for (at, place, begins) in events {
            sleep_until(begun + at).await;
            if calm_p99.is_none() {
                calm_p99 = Some(p99(scenario));
            }
            let fault = &mut faults[place];
            let label = fault.label();
            if begins {
                scenario.fault(&label, &fault.inject(&self.rig));
            } else {
                let met = fault.took_effect(&self.rig);
                // If a node has two faults, one of them may have no effect.
                if wave.is_alone(&wave.steps[place]) {
                    let claim = format!("{label}: it had an effect ({met:?})");
                    scenario.record_coverage(claim, met.is_installed());
                }
                let healed = fault.heal(&self.rig);
                scenario.record_coverage(format!("{label}: healed"), healed.is_installed());
                scenario.healed(&label);
            }
        }
        let mut looks = interval(SUPERVISE_INTERVAL);
        while begun.elapsed() < wave.length {
            looks.tick().await;
            self.supervise(scenario, wave);
        }
        calm_p99.flatten()
    }

    /// Starts nodes that ended as expected for the faults of this wave, like a supervisor. A node that ended for
    /// another reason stays down, so that the checks fail.
    fn supervise(&self, scenario: &Scenario, wave: &Wave) {
        for step in &wave.steps {
            let node = step.victim;
            let expected = match (step.kind, self.rig.exit_status(node)) {
                (FaultKind::DiskFull, Some(_)) => {
                    let log = self.rig.log(node);
                    let last = log.lines().next_back().unwrap_or_default();
                    last.starts_with(NOT_STARTED) && last.to_lowercase().contains(NO_ROOM)
                }
                (FaultKind::LyingSync, Some(ended)) => ended.code() == Some(REBUILD_EXIT_CODE),
                _ => false,
            };
            if expected {
                scenario.note(&format!("node {node} ended and is restarted"));
                self.rig.start_node(node);
            }
        }
    }

    /// See [`WaveResult::highest`].
    async fn usage(&self) -> [f64; 5] {
        let target = self.rig.target();
        let mut most = [0.0_f64; 5];
        for node in 0..self.rig.count() {
            let page = target
                .admin_page(node, "/metrics")
                .await
                .unwrap_or_default();
            let figure = |name| metric(&page, name).unwrap_or(0);
            let memory = figure("process_resident_memory_bytes");
            let cached: u64 = CACHES.iter().map(|name| figure(name)).sum();
            let disk = self.rig.disk(node);
            let log = disk.allocated(&format!("{DATA_FOLDER}/log"), SEGMENT_PREFIX);
            let beside = log + disk.allocated(&format!("{DATA_FOLDER}/damaged"), "");
            let values = [
                mebi(memory),
                mebi(memory.saturating_sub(cached)),
                float(figure("process_open_fds")),
                mebi(log),
                mebi(disk.used().unwrap_or(0).saturating_sub(beside)),
            ];
            for (most, value) in most.iter_mut().zip(values) {
                *most = most.max(value);
            }
        }
        most
    }

    /// For each quantity, a sentence about its growth, and whether it exceeds a limit.
    #[must_use]
    pub fn trends(&self) -> Vec<(String, bool)> {
        let named = LIMITS.iter().zip(&self.trends);
        named
            .map(|(bound, trend)| {
                let (last, most) = (trend.last().unwrap_or(0.0), trend.highest().unwrap_or(0.0));
                let figures = format!("{}: last {last:.0}, most {most:.0}", bound.what);
                if most > bound.most {
                    return (format!("{figures}, MORE than {}", bound.most), true);
                }
                match trend.verdict(bound.hourly, bound.noise) {
                    Verdict::Steady { hourly } => {
                        (format!("{figures}, {hourly:+.1} an hour"), false)
                    }
                    Verdict::Grows { hourly } => {
                        let allowed = bound.hourly;
                        let text =
                            format!("{figures}, GROWS by {hourly:.1} an hour, allowed {allowed}");
                        (text, true)
                    }
                    Verdict::Unknown => (format!("{figures}, too few samples for a trend"), false),
                }
            })
            .collect()
    }

    /// The folder with the disks and logs of the nodes.
    #[must_use]
    pub fn folder(&self) -> &std::path::Path {
        self.rig.folder()
    }

    /// Keeps the disks and logs of the nodes for analysis.
    pub fn keep(&self) {
        self.rig.keep_files();
    }

    fn keep_logs(&self, folder: &std::path::Path) {
        for node in 0..self.rig.count() {
            let path: PathBuf = folder.join(format!("node-{node}.log"));
            // A log that cannot be written is left out: the wave has already failed for another reason.
            drop(std::fs::write(path, self.rig.log(node)));
        }
    }
}

/// 99th percentile of the latency of all acknowledged writes so far, in milliseconds.
fn p99(scenario: &Scenario) -> Option<f64> {
    let mut latencies: Vec<u64> = scenario
        .history()
        .operations()
        .iter()
        .filter(|operation| operation.is_acknowledged())
        .map(crate::history::Operation::latency)
        .collect();
    latencies.sort_unstable();
    let place = latencies.len() * 99 / 100;
    latencies.get(place).map(|micros| float(*micros) / 1000.0)
}

#[expect(clippy::cast_precision_loss, reason = "for reports and slopes")]
const fn float(value: u64) -> f64 {
    value as f64
}

fn mebi(bytes: u64) -> f64 {
    float(bytes) / 1_048_576.0
}
