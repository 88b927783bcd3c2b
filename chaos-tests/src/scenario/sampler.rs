//! Samples all nodes during a run: leaders and terms, readiness, memory and open files.
//!
//! It uses the admin listeners only, and too rarely to be a load of its own. A node that does not answer is recorded as
//! well.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};

use crate::history::History;
use crate::target::Target;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// Readiness is read with each n-th sample.
const READY_EVERY: u64 = 5;
/// Memory and open files are read with each n-th sample.
const USAGE_EVERY: u64 = 10;
/// Time limit for an answer. After it, the node counts as silent.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(300);

/// Leaders and answering nodes at one moment.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Sample {
    /// Time, in microseconds of the history.
    pub at: u64,
    /// For each group, the position of the node that leads it in the highest term, and that term.
    pub leaders: BTreeMap<String, (usize, u64)>,
    /// For each position, whether the node answered.
    pub answers: Vec<bool>,
    /// For each position, whether the node reported that it is ready, when it was last asked.
    pub ready: Vec<bool>,
}

/// Resource use of a node at one moment.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Usage {
    /// Time, in microseconds of the history.
    pub at: u64,
    /// Position of the node.
    pub node: usize,
    /// Resident memory in bytes.
    pub memory: u64,
    /// Number of open files.
    pub files: u64,
}

/// The collected samples.
#[derive(Debug, Default)]
pub(super) struct Samples {
    pub(super) samples: Vec<Sample>,
    pub(super) usage: Vec<Usage>,
}

/// A sampler that runs until it is dropped.
#[derive(Debug)]
pub(super) struct Sampler {
    seen: Arc<Mutex<Samples>>,
    _task: JoinSet<()>,
}

impl Sampler {
    pub(super) fn start(target: Target, history: Arc<History>) -> Self {
        let seen = Arc::new(Mutex::new(Samples::default()));
        let mut task = JoinSet::new();
        task.spawn(run(target, history, Arc::clone(&seen)));
        Self { seen, _task: task }
    }

    /// Returns the samples so far, and removes them from the sampler.
    pub(super) fn take(&self) -> Samples {
        std::mem::take(&mut self.seen.lock())
    }
}

async fn run(target: Target, history: Arc<History>, seen: Arc<Mutex<Samples>>) {
    let mut period = interval(SAMPLE_INTERVAL);
    period.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut ready = vec![false; target.nodes.len()];
    for round in 0..u64::MAX {
        period.tick().await;
        let positions = 0..target.nodes.len();
        if round.is_multiple_of(READY_EVERY) {
            ready = join_all(positions.clone().map(|node| is_ready(&target, node))).await;
        }
        if round.is_multiple_of(USAGE_EVERY) {
            let usage = join_all(positions.clone().map(|node| usage(&target, node))).await;
            let at = history.now();
            let known = usage
                .into_iter()
                .flatten()
                .map(|usage| Usage { at, ..usage });
            seen.lock().usage.extend(known);
        }
        let at = history.now();
        let answers =
            join_all(positions.map(|node| timeout(ANSWER_TIMEOUT, target.status(node)))).await;
        let mut sample = Sample {
            at,
            ready: ready.clone(),
            ..Sample::default()
        };
        for (position, answer) in answers.into_iter().enumerate() {
            let status = answer.ok().flatten();
            sample.answers.push(status.is_some());
            let Some(status) = status else { continue };
            for group in status.groups {
                let newer = sample
                    .leaders
                    .get(&group.group)
                    .is_none_or(|(_, term)| group.term > *term);
                if group.leader == Some(status.node) && newer {
                    sample.leaders.insert(group.group, (position, group.term));
                }
            }
        }
        seen.lock().samples.push(sample);
    }
}

async fn is_ready(target: &Target, position: usize) -> bool {
    let url = format!("{}/readyz", target.nodes[position].admin);
    let request = target.http.get(url).timeout(ANSWER_TIMEOUT);
    matches!(request.send().await, Ok(response) if response.status() == 200)
}

async fn usage(target: &Target, position: usize) -> Option<Usage> {
    let page = timeout(ANSWER_TIMEOUT, target.admin_page(position, "/metrics")).await;
    let page = page.ok().flatten()?;
    Some(Usage {
        at: 0,
        node: position,
        memory: metric(&page, "process_resident_memory_bytes")?,
        files: metric(&page, "process_open_fds")?,
    })
}

/// The value of a metric without labels.
pub(crate) fn metric(page: &str, name: &str) -> Option<u64> {
    let line = page
        .lines()
        .find(|line| line.split(' ').next() == Some(name))?;
    line.split(' ').nth(1)?.parse().ok()
}
