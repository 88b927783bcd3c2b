//! The autoscaler: every node measures itself, and the node that leads the region's directory decides and acts.
//!
//! | module | job |
//! |---|---|
//! | `meter`, `cgroup` | this node's load, and what it may use |
//! | `caches` | the share of that memory which caches get |
//! | `survey` | the region as the deciding node sees it, and its faults |
//! | `decider`, `retirement` | decisions (by `model::scale`), and the steps that follow them |
//! | `provider`, `exec`, `kubernetes` | what starts and stops nodes |
//!
//! Another node may take over at any moment. So a step's state is in the cluster (`NodePhase::Retiring`) or in the
//! provider, each call can be repeated, and a new decider waits for a pause before it begins a step.

pub(crate) mod caches;
mod cgroup;
mod decider;
mod exec;
mod kubernetes;
mod meter;
mod provider;
mod retirement;
mod survey;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub(crate) use api::scale::{Load, ScaleStatus, Verdict};
use parking_lot::Mutex;
use raft::host::Host;
use serde::{Deserialize, Serialize};
use tokio::time::{Interval, MissedTickBehavior, interval};

use crate::metrics::{Registry, SCALE_NAMES, SCALE_STEPS_FAILED};
use decider::Decider;
use environment::config::{Config, ScaleConfig};
use meter::Meter;
use survey::Survey;

/// Measurements and decisions in one window, within the bounds of [`ticks`].
const TICKS_PER_WINDOW: u32 = 6;

/// What a node publishes to the others, as JSON.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Report {
    load: Option<Load>,
    /// Only from the node that decides, and without `load`.
    status: Option<ScaleStatus>,
}

/// This node's report.
struct Publisher {
    host: Arc<Host>,
    report: Mutex<Report>,
}

impl Publisher {
    fn change(&self, change: impl FnOnce(&mut Report)) {
        let mut report = self.report.lock();
        change(&mut report);
        let json = serde_json::to_vec(&*report).expect("a report is JSON");
        self.host.publish(json.into());
    }
}

/// The task `scale` (`tasks.rs`).
pub(crate) async fn run(config: Config, host: Arc<Host>, registry: Registry) {
    let report = Mutex::default();
    let publisher = Publisher { host, report };
    // A provider may take minutes, and the node's own load must stay fresh meanwhile.
    tokio::join!(
        measure(&config, &publisher, &registry),
        Box::pin(decide(&config.scale, config.cluster.auto_split, &publisher))
    );
}

/// The number of threads that serve requests.
pub(crate) fn worker_threads(config: &Config) -> usize {
    config.worker_threads.map_or_else(
        || cgroup::Limits::read(std::path::Path::new("/")).threads(),
        std::num::NonZeroUsize::get,
    )
}

/// The present decision of this node's region. `None` while no node that answers has made one.
pub(crate) async fn status(host: &Host) -> Option<ScaleStatus> {
    let reports = reports(host).await;
    let load = loads(&reports);
    let status = reports.into_values().find_map(|report| report.status)?;
    Some(ScaleStatus { load, ..status })
}

fn ticks(config: &ScaleConfig) -> Interval {
    let period = config.window.0 / TICKS_PER_WINDOW;
    let mut ticks = interval(period.clamp(Duration::from_millis(500), Duration::from_secs(10)));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

async fn measure(config: &Config, publisher: &Publisher, registry: &Registry) {
    let (mut meter, mut ticks) = (Meter::new(config), ticks(&config.scale));
    loop {
        ticks.tick().await;
        let load = meter.measure(&publisher.host, registry).await;
        publisher.change(|report| report.load = load);
    }
}

async fn decide(config: &ScaleConfig, auto_split: bool, publisher: &Publisher) {
    let (host, mut ticks) = (&*publisher.host, ticks(config));
    let provider = provider::of(config);
    metrics::counter!(SCALE_STEPS_FAILED).increment(0);
    let [nodes, edges] = SCALE_NAMES.map(|name| metrics::gauge!(name));
    let show = |status: Option<ScaleStatus>| {
        nodes.set(status.as_ref().map_or(0, |it| it.nodes.wanted));
        edges.set(status.as_ref().map_or(0, |it| it.edges.wanted));
        publisher.change(|report| report.status = status);
    };
    let mut decider = None;
    loop {
        ticks.tick().await;
        let loads = if host.leads_region() {
            Some(loads(&reports(host).await))
        } else {
            None
        };
        // Collecting the reports takes up to a second.
        let Some(loads) = loads.filter(|_| host.leads_region()) else {
            decider = None;
            show(None);
            continue;
        };
        let mut survey = Survey::new(&host.status(), &loads);
        survey.nodes.may_split &= auto_split;
        let decider = decider.get_or_insert_with(|| Decider::new(config));
        show(Some(decider.decide(&survey)));
        decider.ask_for_shards(&survey, host).await;
        if let Some(provider) = &provider {
            decider.act(&survey, &**provider, host).await;
        }
    }
}

async fn reports(host: &Host) -> BTreeMap<u64, Report> {
    let published = host.published_in_region().await.into_iter();
    published
        .filter_map(|(node, json)| Some((node.0, serde_json::from_slice(&json).ok()?)))
        .collect()
}

fn loads(reports: &BTreeMap<u64, Report>) -> BTreeMap<u64, Load> {
    let reports = reports.iter();
    reports
        .filter_map(|(node, report)| Some((*node, report.load?)))
        .collect()
}
