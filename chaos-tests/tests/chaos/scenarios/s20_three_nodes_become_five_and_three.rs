//! Scenario 20: two nodes join three, then two are drained and removed, at 70 % of the load that the three carry.
//!
//! No request fails, and within a minute of each change replicas and leaders are even. Each node has a small share of a
//! processor, so that five nodes and the load fit on two. Each run is followed by one of the same length without a
//! change, and their 99th percentiles are printed. `PAIRS=n` plays so many pairs.

use std::time::Duration;

use chaos_tests::checker::placement::{self, Demand};
use chaos_tests::faults::Fault as _;
use chaos_tests::faults::pressure::SlowProcessor;
use chaos_tests::history::{Operation, OperationOutcome};
use chaos_tests::rig::RigConfig;
use chaos_tests::scenario::Rules;
use chaos_tests::workload::Mix;
use kit::variable;
use reqwest::Method;
use tokio::time::Instant;

use crate::scenarios::play::Play;

/// The share of a processor that each node has, in percent.
const QUOTA: u32 = 25;
/// The share of what three nodes carry that the load is, in percent.
const LOAD: usize = 70;
/// Requests in progress while it is measured what three nodes carry, and the seconds of that.
const SATURATING: usize = 32;
const SATURATED_SECONDS: u64 = 10;
/// Time under load before a measurement, and after each change.
const SETTLING_TIME: Duration = Duration::from_secs(3);
/// Time limit until replicas and leaders are even after a change has begun.
const EVEN_WITHIN: Duration = Duration::from_secs(60);
/// A founder and a node that has joined leave.
const LEAVING: [usize; 2] = [0, 4];
const STAYING: [usize; 3] = [1, 2, 3];

/// A region whose nodes have quotas.
struct Region {
    play: Play,
    quotas: Vec<SlowProcessor>,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "a figure, needs root: make measure"]
async fn no_request_fails_and_replicas_and_leaders_become_even() {
    let first = kit::seed();
    for seed in (first..).take(variable("PAIRS").unwrap_or(1)) {
        let carried = carried(seed).await;
        let rate = u32::try_from(carried * LOAD / 100).expect("a small number");
        println!("three nodes carry {carried} requests a second; the load is {rate}");
        let mix = Mix { rate, ..mix(seed) };

        let mut changed = Region::begin("20", mix).await;
        let (from, began) = (changed.play.scenario.history().now(), Instant::now());
        changed.grow().await;
        changed.shrink().await;
        let took = began.elapsed();
        let with = changed.finish(from).await;

        let unchanged = Region::begin("20 without a change", mix).await;
        let from = unchanged.play.scenario.history().now();
        unchanged.play.scenario.until_passed(took).await;
        let without = unchanged.finish(from).await;
        println!("99th percentile over {took:?}: {with:?} with the changes, {without:?} without");
    }
}

const fn mix(seed: u64) -> Mix {
    Mix {
        sessions: 120,
        large_percent: 0,
        ending_percent: 0,
        ..Mix::new(seed)
    }
}

/// The requests a second that three nodes answer if clients send as fast as they are answered.
async fn carried(seed: u64) -> usize {
    let mix = Mix {
        rate: 100_000,
        in_progress: SATURATING,
        ..mix(seed)
    };
    let mut region = Region::begin("20 saturated", mix).await;
    let scenario = &region.play.scenario;
    let before = scenario.history().len();
    scenario
        .until_passed(Duration::from_secs(SATURATED_SECONDS))
        .await;
    let operations = scenario.history().operations();
    let is_answered = |it: &&Operation| it.outcome == OperationOutcome::Ok;
    let answered = operations[before..].iter().filter(is_answered).count();
    for quota in &mut region.quotas {
        let effect = quota.took_effect(&region.play.rig);
        assert!(effect.is_installed(), "{effect:?}");
    }
    region.end_quotas();
    answered / usize::try_from(SATURATED_SECONDS).expect("a small number")
}

impl Region {
    /// Three nodes under load.
    async fn begin(name: &str, mix: Mix) -> Self {
        let config = RigConfig {
            joiners: 2,
            ..super::rig_config(mix.seed)
        };
        let rules = Rules {
            failures_allowed: false,
            ..Rules::default()
        };
        let play = Play::begin(name, config, rules, mix).await;
        let quotas = Vec::new();
        let mut region = Self { play, quotas };
        for node in 0..3 {
            region.limit(node);
        }
        region.play.scenario.until_passed(SETTLING_TIME).await;
        region
    }

    fn limit(&mut self, node: usize) {
        let mut quota = SlowProcessor::new(node, QUOTA);
        self.play.inject(&mut quota);
        self.quotas.push(quota);
    }

    fn end_quotas(&mut self) {
        for mut quota in self.quotas.drain(..) {
            let healed = quota.heal(&self.play.rig);
            assert!(healed.is_installed(), "{healed:?}");
        }
    }

    /// Lets two nodes join. Clients use them as soon as both are ready.
    async fn grow(&mut self) {
        let began = Instant::now();
        for node in [3, 4] {
            self.play
                .rig
                .join(node, None, 1)
                .await
                .expect("a node can join");
            self.limit(node);
        }
        for node in [3, 4] {
            self.play.until_joined(node).await;
        }
        self.until_even(&[0, 1, 2, 3, 4], began).await;
    }

    /// Drains two nodes and removes them. Clients use them until they have ended.
    async fn shrink(&mut self) {
        let (play, began) = (&self.play, Instant::now());
        let target = &play.rig.target();
        let mut ids = Vec::new();
        for node in LEAVING {
            let id = target.status(node).await.expect("it answers").node;
            play.operate(STAYING[0], Method::POST, &format!("nodes/{id}/drain"))
                .await;
            ids.push(id);
        }
        let staying = target.only(&STAYING);
        let drained = placement::until(&staying, Demand::Settled, EVEN_WITHIN).await;
        println!(
            "drained after {:?}",
            drained.expect("both nodes are drained")
        );
        for id in ids {
            play.operate(STAYING[0], Method::DELETE, &format!("nodes/{id}"))
                .await;
        }
        let have_ended = || async {
            LEAVING
                .iter()
                .all(|node| play.rig.exit_status(*node).is_some())
        };
        play.rig
            .until("the removed nodes end", EVEN_WITHIN, have_ended)
            .await;
        play.scenario.until_passed(Duration::from_secs(1)).await;
        self.until_even(&STAYING, began).await;
    }

    /// Lets the clients use these nodes, and waits until they are even after a change that `began`.
    async fn until_even(&mut self, nodes: &[usize], began: Instant) {
        let target = self.play.rig.target().only(nodes);
        self.play.scenario.use_nodes_of(target.clone());
        let left = EVEN_WITHIN.saturating_sub(began.elapsed());
        let even = placement::until(&target, Demand::Even, left).await;
        even.expect("replicas and leaders become even");
        let note = format!("{} nodes are even after {:?}", nodes.len(), began.elapsed());
        println!("{note}");
        self.play.scenario.note(&note);
        self.play.scenario.until_passed(SETTLING_TIME).await;
    }

    /// Runs all checks. Returns the 99th percentile of the requests that were due between `from` and now.
    async fn finish(mut self, from: u64) -> Duration {
        let history = std::sync::Arc::clone(self.play.scenario.history());
        let measured = from..history.now();
        self.end_quotas();
        self.play.finish().await;
        let mut operations = history.operations();
        operations.retain(|it| measured.contains(&it.due));
        operations.sort_by_key(Operation::latency);
        let count = operations.len();
        let at = |percent: usize| {
            Duration::from_micros(operations[(count - 1) * percent / 100].latency())
        };
        let repeated = operations.iter().filter(|it| it.attempts > 1).count();
        println!(
            "{count} requests, {repeated} repeated: 50 % in {:?}, all in {:?}",
            at(50),
            at(100)
        );
        at(99)
    }
}
