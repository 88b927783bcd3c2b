//! The frame of all scenarios: a rig, a load on it, faults on a timeline, and the two verdicts at the end.

use std::time::Duration;

use chaos_tests::faults::Fault;
use chaos_tests::faults::process::Killed;
use chaos_tests::rig::{Rig, RigConfig};
use chaos_tests::scenario::{Rules, Scenario};
use chaos_tests::workload::Mix;
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use reqwest::Method;

/// Time limit until a region serves again after all its nodes are back.
pub(crate) const SERVES_WITHIN: Duration = Duration::from_secs(10);
/// So many lines of each node's log are printed if it does not.
const LAST_LOG_LINES: usize = 30;

/// Time limit until a node is refused because its disk has lost data that the node had acknowledged.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(8);
/// Exit code of a node whose disk is refused: see `node/environment/src/exit.rs`.
const REFUSED_EXIT_CODE: i32 = 71;
/// Time limit until a node with an empty disk has joined.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);

/// A running scenario.
pub(crate) struct Play {
    pub(crate) rig: Rig,
    pub(crate) scenario: Scenario,
    pub(crate) random: ChaCha8Rng,
}

impl Play {
    /// Starts a rig and a load on it.
    pub(crate) async fn begin(name: &str, config: RigConfig, rules: Rules, mix: Mix) -> Self {
        let seed = config.seed;
        let rig = Rig::start(config).await;
        println!("{name}: rig in {}", rig.folder().display());
        let mut scenario = Scenario::begin_with(name, seed, &rig.target(), rules);
        scenario.use_nodes_of(rig.target().only(&rig.started()));
        scenario.load(mix).await;
        scenario.until_progress(100).await;
        Self {
            rig,
            scenario,
            random: ChaCha8Rng::seed_from_u64(seed),
        }
    }

    /// Begins with the usual rig, rules and load, and a new seed.
    pub(crate) async fn with_defaults(name: &str) -> Self {
        let seed = kit::seed();
        let config = super::rig_config(seed);
        Self::begin(name, config, Rules::default(), Mix::new(seed)).await
    }

    /// Records whether the run reached a state that it is meant to cover.
    pub(crate) fn reached(&self, what: impl Into<String>, is_reached: bool) {
        self.scenario.record_coverage(what, is_reached);
    }

    /// Kills a node, and returns the fault to heal.
    pub(crate) fn kill(&self, node: usize) -> Killed {
        let mut killed = Killed(vec![node]);
        self.inject(&mut killed);
        killed
    }

    /// Injects a fault, and puts it on the timeline.
    pub(crate) fn inject(&self, fault: &mut dyn Fault) {
        let label = fault.label();
        let injected = fault.inject(&self.rig);
        println!("{label}: {injected:?}");
        self.scenario.fault(&label, &injected);
    }

    /// Heals a fault, after recording whether it had an effect.
    pub(crate) fn heal(&self, fault: &mut dyn Fault) {
        let label = fault.label();
        let effect = fault.took_effect(&self.rig);
        self.reached(format!("{label}: it had an effect"), effect.is_installed());
        let healed = fault.heal(&self.rig);
        self.reached(format!("{label}: healed"), healed.is_installed());
        self.scenario.healed(&label);
        println!("{label}: effect {effect:?}, healed {healed:?}");
    }

    /// The node that leads most shards.
    pub(crate) async fn leader(&self) -> usize {
        let leaders = self.rig.target().leaders().await;
        let led = |node: &usize| leaders.values().filter(|leader| *leader == node).count();
        (0..self.rig.count()).max_by_key(led).expect("a node")
    }

    /// The number of shards that a node leads.
    pub(crate) async fn leads(&self, node: usize) -> usize {
        let leaders = self.rig.target().leaders().await;
        leaders.values().filter(|leader| **leader == node).count()
    }

    /// The value of a node's metric, or zero while the node does not answer.
    pub(crate) async fn metric(&self, node: usize, name: &str) -> f64 {
        let found = self.rig.target().metric(node, name).await;
        found.unwrap_or(0.0)
    }

    /// Waits until every node is ready and every shard has a leader. Returns how long that took.
    ///
    /// # Panics
    /// If that takes too long. The message has the state that each node reports.
    pub(crate) async fn until_serves(&self) -> Duration {
        let target = self.rig.target();
        let shards = usize::from(target.shards().await.unwrap_or(kit::SHARDS));
        let from = tokio::time::Instant::now();
        let mut period = tokio::time::interval(Duration::from_millis(20));
        loop {
            let mut ready = 0;
            for node in 0..self.rig.count() {
                ready += usize::from(self.rig.is_ready(node).await);
            }
            let leaders = target.leaders().await;
            if ready == self.rig.count() && leaders.len() == shards {
                return from.elapsed();
            }
            if from.elapsed() > SERVES_WITHIN {
                let mut states = Vec::new();
                for node in 0..self.rig.count() {
                    let page = target.admin_page(node, "/readyz").await;
                    states.push(format!(
                        "node {node}: {page:?} {:?}",
                        self.rig.exit_status(node)
                    ));
                }
                // The rig's folder is removed with the rig.
                for node in 0..self.rig.count() {
                    let log = self.rig.log(node);
                    let lines: Vec<&str> = log.lines().collect();
                    let last = &lines[lines.len().saturating_sub(LAST_LOG_LINES)..];
                    println!("the end of the log of node {node}:\n{}", last.join("\n"));
                }
                unreachable!("the region does not serve again: {states:#?} {leaders:?}");
            }
            period.tick().await;
        }
    }

    /// Checks that a node is refused which came back under its id with a disk that has lost data. The refused node must
    /// end with the exit code for that. Then it joins with an empty disk under a new id, as an operator would do it.
    ///
    /// # Panics
    /// If the node becomes ready with that disk, or is not refused in time.
    pub(crate) async fn until_refused_and_rejoined(&self, node: usize) {
        let sponsor = (node + 1) % self.rig.count();
        let mut period = tokio::time::interval(Duration::from_millis(20));
        let from = tokio::time::Instant::now();
        let ended = loop {
            let ready = self.rig.is_ready(node).await;
            assert!(!ready, "node {node} serves with a disk that has lost data");
            if let Some(ended) = self.rig.exit_status(node) {
                break ended;
            }
            let logs = self.rig.folder().display();
            assert!(
                from.elapsed() < REFUSAL_TIMEOUT,
                "node {node} is not refused; logs in {logs}"
            );
            period.tick().await;
        };
        assert_eq!(
            ended.code(),
            Some(REFUSED_EXIT_CODE),
            "node {node} has another exit code"
        );
        self.scenario.note(&format!("node {node} is refused"));
        println!(
            "node {node} is refused after {:?}; it joins under a new id",
            from.elapsed()
        );
        self.rig.disk(node).wipe().expect("an empty disk");
        let id = u64::try_from(node).expect("few nodes") + 1;
        let joined = self.rig.join(node, Some(id), sponsor).await;
        joined.expect("a node can join in its place");
        let ready = || self.rig.is_ready(node);
        let what = "the node has joined under a new id";
        self.rig.until(what, JOIN_TIMEOUT, ready).await;
        let status = self.rig.target().status(node).await.expect("it answers");
        assert_ne!(status.node, id, "node {node} still has its old id");
    }

    /// Waits until a node that joins is ready. Returns its id.
    pub(crate) async fn until_joined(&self, node: usize) -> u64 {
        let ready = || self.rig.is_ready(node);
        self.rig
            .until("the node has joined", JOIN_TIMEOUT, ready)
            .await;
        self.scenario.note(&format!("node {node} has joined"));
        let status = self.rig.target().status(node).await;
        status.expect("it answers").node
    }

    /// Sends an operator's request to a node, until it succeeds.
    pub(crate) async fn operate(&self, node: usize, method: Method, path: &str) {
        let (target, what) = (self.rig.target(), format!("{method} {path}"));
        let done = || target.operate(node, method.clone(), path);
        self.rig.until(&what, SERVES_WITHIN, done).await;
        self.scenario.note(&what);
    }

    /// Ends the scenario after all faults are healed: runs all checks and asserts both verdicts.
    ///
    /// # Panics
    /// If a node panicked or a verdict is not a pass.
    pub(crate) async fn finish(self) {
        let Self { rig, scenario, .. } = self;
        for node in 0..rig.count() {
            let panics = rig.log(node).matches("panicked at").count();
            assert_eq!(
                panics,
                0,
                "node {node} panicked; {}",
                rig.folder().display()
            );
        }
        let verdicts = scenario.finish().await;
        let (shard, gap) = &verdicts.longest_gap;
        println!(
            "{:?}; longest time without a write {gap:?} in {shard}; {}",
            verdicts.outcomes,
            verdicts.report.display()
        );
        verdicts.assert();
        drop(rig);
    }
}
