//! The decider's steps in virtual time, with a provider and a cluster that only record their calls.

use async_trait::async_trait;

use super::*;
use crate::scale::provider::{Membership, Provider};

const HIGH: u32 = 950;
const LOW: u32 = 10;
const TICK: Duration = Duration::from_secs(10);

#[derive(Default)]
struct Calls {
    made: Mutex<Vec<String>>,
    provider_fails: bool,
}

impl Calls {
    fn of_cluster(&self, call: String) -> Result<(), String> {
        self.made.lock().push(call);
        Ok(())
    }

    fn of_provider(&self, call: String) -> Result<(), String> {
        self.made.lock().push(call);
        if self.provider_fails {
            return Err("no quota".to_owned());
        }
        Ok(())
    }
}

#[async_trait]
impl Provider for Calls {
    async fn grow(&self, _: &Survey, wanted: u32) -> Result<(), String> {
        self.of_provider(format!("grow {wanted}"))
    }

    fn next_to_go(&self, survey: &Survey) -> Result<u64, String> {
        Ok(survey.in_service.last().unwrap().id)
    }

    async fn release(&self, _: &Survey, node: &NodeStatus) -> Result<(), String> {
        self.of_provider(format!("release {}", node.id))
    }

    async fn set_edges(&self, _: &Survey, wanted: u32) -> Result<(), String> {
        self.of_provider(format!("edges {wanted}"))
    }
}

impl Membership for Calls {
    async fn retire(&self, node: u64) -> Result<(), String> {
        self.of_cluster(format!("retire {node}"))
    }

    async fn reinstate(&self, node: u64) -> Result<(), String> {
        self.of_cluster(format!("reinstate {node}"))
    }

    async fn dismiss(&self, node: u64) -> Result<(), String> {
        self.of_cluster(format!("dismiss {node}"))
    }

    async fn split(&self, _: u16, shards: u16) -> Result<(), String> {
        self.of_cluster(format!("split {shards}"))
    }
}

/// A new decider with the default settings: a pause of 3 minutes, and a timeout of 15.
struct Bench {
    decider: Decider,
    calls: Calls,
    shown: Option<ScaleStatus>,
}

impl Bench {
    fn new() -> Self {
        Self::with_edges(0)
    }

    fn with_edges(max_edges: u32) -> Self {
        Self::with_bounds(None, max_edges)
    }

    fn with_bounds(max_nodes: Option<u32>, max_edges: u32) -> Self {
        let config = ScaleConfig {
            provider: environment::config::ProviderKind::Exec,
            max_nodes,
            max_edges,
            ..ScaleConfig::default()
        };
        Self {
            decider: Decider::new(&config),
            calls: Calls::default(),
            shown: None,
        }
    }

    fn failing() -> Self {
        let mut bench = Self::new();
        bench.calls.provider_fails = true;
        bench
    }

    /// The calls that are made while the region stays like this for so many seconds.
    async fn run(&mut self, status: &ClusterStatus, cpu: u32, seconds: u64) -> Vec<String> {
        let survey = survey(status, cpu);
        for _ in 0..seconds / TICK.as_secs() {
            self.shown = Some(self.decider.decide(&survey));
            self.decider.ask_for_shards(&survey, &self.calls).await;
            self.decider.act(&survey, &self.calls, &self.calls).await;
            tokio::time::advance(TICK).await;
        }
        std::mem::take(&mut self.calls.made.lock())
    }

    fn nodes(&self) -> &Verdict {
        &self.shown.as_ref().unwrap().nodes
    }
}

const NONE: [&str; 0] = [];

#[tokio::test(start_paused = true)]
async fn a_new_decider_waits_then_asks_once_and_waits_for_all_new_nodes() {
    let mut bench = Bench::new();
    assert_eq!(bench.run(&region(3), HIGH, 180).await, NONE);
    assert_eq!(bench.run(&region(3), HIGH, 300).await, ["grow 5"]);
    assert_eq!(bench.run(&region(4), HIGH, 300).await, NONE);
    assert_eq!((bench.nodes().present, bench.nodes().wanted), (4, 5));
    assert_eq!(bench.run(&region(5), HIGH, 180).await, NONE);
    assert_eq!(bench.run(&region(5), HIGH, 10).await, ["grow 8"]);
}

#[tokio::test(start_paused = true)]
async fn nodes_that_never_come_and_a_failing_provider_are_asked_for_ever_more_seldom() {
    for mut bench in [Bench::new(), Bench::failing()] {
        let calls = bench.run(&region(3), HIGH, 6 * 3600).await;
        assert!((5..=10).contains(&calls.len()), "{calls:?}");
        assert!(calls.iter().all(|call| call == "grow 5"), "{calls:?}");
    }
    let mut bench = Bench::failing();
    bench.run(&region(3), HIGH, 200).await;
    assert!(bench.nodes().reason.ends_with("failed: no quota"));
}

#[tokio::test(start_paused = true)]
async fn a_node_is_drained_then_stopped_and_only_then_removed() {
    let (mut bench, mut status) = (Bench::new(), region(5));
    assert_eq!(bench.run(&status, LOW, 190).await, ["retire 5"]);
    "retiring".clone_into(&mut status.nodes[4].phase);
    assert_eq!(bench.run(&status, LOW, 600).await, NONE);
    assert_eq!((bench.nodes().present, bench.nodes().wanted), (5, 4));
    let mut status = drained();
    assert_eq!(bench.run(&status, LOW, 30).await, ["release 5"]);
    status.nodes[4].reachable = false;
    assert_eq!(bench.run(&status, LOW, 30).await, ["dismiss 5"]);
}

#[tokio::test(start_paused = true)]
async fn a_new_decider_finishes_a_step_down_and_repeats_the_call_of_the_provider() {
    let mut status = drained();
    // The provider does not stop the node.
    let calls = Bench::new().run(&status, HIGH, 70).await;
    assert_eq!(calls, ["release 5", "dismiss 5"]);
    status.nodes[4].reachable = false;
    let calls = Bench::new().run(&status, HIGH, 20).await;
    assert_eq!(calls, ["release 5", "dismiss 5"]);
}

#[tokio::test(start_paused = true)]
async fn a_drain_is_given_up_when_it_is_stuck_or_another_node_fails() {
    let (mut bench, mut status) = (Bench::new(), region(5));
    "retiring".clone_into(&mut status.nodes[4].phase);
    assert_eq!(bench.run(&status, LOW, 900).await, NONE);
    assert_eq!(bench.run(&status, LOW, 10).await, ["reinstate 5"]);
    status.nodes[1].reachable = false;
    assert_eq!(Bench::new().run(&status, LOW, 10).await, ["reinstate 5"]);
}

#[tokio::test(start_paused = true)]
async fn a_drained_node_is_not_stopped_while_another_one_is_silent() {
    let (mut bench, mut status) = (Bench::new(), drained());
    status.nodes[1].reachable = false;
    assert_eq!(bench.run(&status, LOW, 600).await, NONE);
    assert_eq!(bench.run(&drained(), LOW, 10).await, ["release 5"]);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_the_provider_cannot_release_returns_unless_it_is_silent() {
    let mut status = drained();
    for last in ["reinstate 5", "dismiss 5"] {
        let calls = Bench::failing().run(&status, LOW, 910).await;
        assert_eq!(calls, ["release 5", "release 5", "release 5", last]);
        status.nodes[4].reachable = false;
    }
}

#[tokio::test(start_paused = true)]
async fn edges_are_scaled_only_if_they_have_a_largest_number() {
    let mut status = region(3);
    let edge = |id| NodeStatus {
        role: "edge".to_owned(),
        ..node(id)
    };
    status.nodes.extend([edge(4), edge(5)]);
    assert_eq!(Bench::new().run(&status, LOW, 600).await, NONE);
    assert_eq!(
        Bench::with_edges(4).run(&status, LOW, 600).await,
        ["edges 1"]
    );
}

#[tokio::test(start_paused = true)]
async fn failed_steps_down_do_not_keep_a_step_up_waiting() {
    let mut bench = Bench::failing();
    bench.run(&drained(), LOW, 910).await;
    bench.calls.provider_fails = false;
    assert_eq!(bench.run(&region(5), HIGH, 400).await, ["grow 8"]);
}

#[tokio::test(start_paused = true)]
async fn a_silent_drained_node_keeps_its_disk_while_another_one_is_silent() {
    let mut status = drained();
    (status.nodes[1].reachable, status.nodes[4].reachable) = (false, false);
    assert_eq!(Bench::new().run(&status, LOW, 600).await, NONE);
}

#[tokio::test(start_paused = true)]
async fn a_step_beyond_the_shards_asks_for_more_and_lowers_no_wanted_number() {
    let mut status = region(3);
    (status.shards, status.regions[0].founded_shards) = (3, 3);
    let bench = || Bench::with_bounds(Some(12), 0);
    assert_eq!(bench().run(&status, HIGH, 300).await, NONE);
    status.format = Format::SPLITS.0;
    assert_eq!(bench().run(&status, HIGH, 300).await, ["split 6", "grow 5"]);
    status.regions[0].wanted_shards = 24;
    assert_eq!(bench().run(&status, HIGH, 300).await, ["grow 5"]);
}

#[tokio::test(start_paused = true)]
async fn without_max_nodes_a_region_grows_to_six_nodes_or_its_first_shards_and_loses_none() {
    let status = |nodes, founded| {
        let mut status = region(nodes);
        (status.format, status.regions[0].founded_shards) = (Format::SPLITS.0, founded);
        status
    };
    let mut new = status(3, 3);
    new.shards = 3;
    assert_eq!(
        Bench::new().run(&new, HIGH, 300).await,
        ["split 6", "grow 5"]
    );
    assert_eq!(Bench::new().run(&status(5, 3), HIGH, 300).await, ["grow 6"]);
    assert_eq!(Bench::new().run(&status(5, 7), HIGH, 300).await, ["grow 7"]);
    for nodes in [6, 9] {
        let mut bench = Bench::new();
        assert_eq!(bench.run(&status(nodes, 3), HIGH, 900).await, NONE);
        assert!(bench.nodes().reason.ends_with("(scale.max_nodes)"));
    }
}
