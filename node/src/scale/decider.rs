//! Decides for a region, logs each new decision, and takes its step.
//!
//! One step is under way at a time, for nodes and for edges each. After a step has failed or was given up, the next one
//! waits for a pause, which doubles with each further failure.

use std::collections::BTreeMap;
use std::time::Duration;

use model::scale::{
    Cause, Decision, Edges, Nodes, Pace, Policy, decide_edges, decide_nodes, shards_for,
};
use tokio::time::Instant;

use super::provider::{Membership, Provider};
use super::retirement::{Next, Retirement};
use super::survey::Survey;
use super::{ScaleStatus, Verdict};
use environment::config::{ProviderKind, ScaleConfig};

/// The wait after failures stops doubling here.
const MAX_BACKOFF: Duration = Duration::from_hours(1);
/// Without `scale.max_nodes`, load takes a region to so many nodes, or to one for each shard with which it was founded.
const DEFAULT_MAX_NODES: u16 = 6;

/// The memory of the node that decides. It ends with that node's leadership.
pub(super) struct Decider {
    config: ScaleConfig,
    policy: Policy,
    began: Instant,
    nodes: Track,
    edges: Track,
    retirement: Option<(Retirement, Next)>,
}

/// The decisions and steps for nodes, or for edges.
struct Track {
    /// `nodes` or `edges`.
    name: &'static str,
    pause: Duration,
    pace: Pace,
    decision: Option<Decision>,
    /// What the provider was asked for, until the region has it.
    order: Option<Order>,
    /// Failures since the last step that succeeded.
    failures: u32,
    /// The last failure, and until when it keeps the next step waiting.
    backoff: Option<(String, Instant)>,
    /// Whether the last step was one up. A failed step down does not keep a step up waiting.
    was_up: bool,
}

#[derive(Clone, Copy)]
struct Order {
    wanted: u32,
    is_up: bool,
    at: Instant,
}

/// A step under way.
struct Step {
    wanted: u32,
    /// What is happening, in plain words.
    reason: String,
}

impl Track {
    fn new(name: &'static str, pause: Duration) -> Self {
        Self {
            name,
            pause,
            pace: Pace::default(),
            decision: None,
            order: None,
            failures: 0,
            backoff: None,
            was_up: false,
        }
    }

    /// Ends an order that is fulfilled or overdue. Returns the step of one that is still open.
    fn follow_order(&mut self, present: u32, timeout: Duration) -> Option<Step> {
        let (Order { wanted, is_up, at }, name) = (self.order?, self.name);
        if present == wanted || (present > wanted) == is_up {
            (self.order, self.failures) = (None, 0);
            return None;
        }
        if at.elapsed() >= timeout {
            self.fail(format!(
                "the provider was asked for {wanted} {name}, but there are {present} after scale.timeout"
            ));
            return None;
        }
        let reason = format!("the provider was asked for {wanted} {name}");
        Some(Step { wanted, reason })
    }

    fn fail(&mut self, reason: String) {
        let doubled = (self.pause).saturating_mul(2_u32.saturating_pow(self.failures));
        let wait = doubled.min(MAX_BACKOFF).max(self.pause);
        tracing::warn!(of = self.name, reason, ?wait, "a scaling step failed");
        metrics::counter!(crate::metrics::SCALE_STEPS_FAILED).increment(1);
        self.failures = self.failures.saturating_add(1);
        (self.order, self.backoff) = (None, Some((reason, Instant::now() + wait)));
    }

    fn recent_failure(&self) -> Option<&str> {
        let (reason, until) = self.backoff.as_ref()?;
        (Instant::now() < *until).then_some(reason)
    }

    /// Keeps a decision, and logs it if more than its figures differs from the last one.
    fn record(&mut self, decision: Decision) -> Verdict {
        let (present, wanted) = (decision.present, decision.wanted);
        let is_same = self.decision.as_ref().is_some_and(|last| {
            (last.present, last.wanted, last.cause) == (present, wanted, decision.cause)
                && (last.cause != Cause::Fault || last.reason == decision.reason)
        });
        let reason = match self.recent_failure() {
            Some(failure) => format!("{}; the last step failed: {failure}", decision.reason),
            None => decision.reason.clone(),
        };
        if !is_same {
            tracing::info!(of = self.name, present, wanted, reason, "scaling decision");
        }
        self.decision = Some(decision);
        Verdict {
            present,
            wanted,
            reason,
        }
    }

    /// The order for the last decision, if its step may begin now.
    fn due(&self) -> Option<Order> {
        let decision = self.decision.as_ref()?;
        let is_step = decision.wanted != decision.present && decision.cause != Cause::Fault;
        let is_up = decision.wanted > decision.present;
        let may_begin = self.recent_failure().is_none() || is_up && !self.was_up;
        (is_step && may_begin).then(|| Order {
            wanted: decision.wanted,
            is_up,
            at: Instant::now(),
        })
    }

    fn ordered(&mut self, order: Order, outcome: Result<(), String>) {
        if order.is_up != self.was_up {
            (self.was_up, self.failures, self.backoff) = (order.is_up, 0, None);
        }
        match outcome {
            Ok(()) => self.order = Some(order),
            Err(reason) => self.fail(reason),
        }
    }
}

impl Decider {
    pub(super) fn new(config: &ScaleConfig) -> Self {
        Self {
            config: config.clone(),
            policy: config.policy(),
            began: Instant::now(),
            nodes: Track::new("nodes", config.pause.0),
            edges: Track::new("edges", config.pause.0),
            retirement: None,
        }
    }

    /// Decides, and changes nothing.
    pub(super) fn decide(&mut self, survey: &Survey) -> ScaleStatus {
        let (nodes, edges) = (self.decide_nodes(survey), self.decide_edges(survey));
        ScaleStatus {
            decider: survey.decider,
            provider: self.config.provider.into(),
            nodes: self.nodes.record(nodes),
            edges: self.edges.record(edges),
            load: BTreeMap::new(),
        }
    }

    fn decide_nodes(&mut self, survey: &Survey) -> Decision {
        let (count, timeout) = (survey.nodes.count, self.config.timeout.0);
        let before = self.retirement.take().map(|(retirement, _)| retirement);
        let mut step = self.nodes.follow_order(count, timeout);
        if let Some(retiring) = &survey.retiring {
            let before = before.filter(|it| it.node == retiring.node.id);
            let mut retirement = before.unwrap_or_else(|| Retirement::new(retiring));
            let next = retirement.next(retiring, survey.failure.is_some(), timeout);
            let doing = match self.config.provider {
                ProviderKind::None => "is retiring, and there is no provider to stop it",
                ProviderKind::Exec | ProviderKind::Kubernetes => next.describe(),
            };
            step = Some(Step {
                wanted: count,
                reason: format!("node {} {doing}", retirement.node),
            });
            self.retirement = Some((retirement, next));
        }
        let nodes = Nodes {
            count: count.saturating_add(survey.retiring.is_some().into()),
            fault: fault(step.as_ref(), survey.nodes.fault.as_ref()),
            ..survey.nodes.clone()
        };
        let mut policy = self.policy;
        if self.config.max_nodes.is_none() && nodes.may_split {
            // Shards that split by themselves are no bound, and the operator has not agreed to pay for more nodes. Those
            // that an operator has added stay while they are needed.
            let most = survey.founded_shards.max(DEFAULT_MAX_NODES);
            policy.max_nodes = nodes.count.max(most.into());
        }
        let now = self.began.elapsed();
        during(
            step,
            decide_nodes(&policy, &nodes, &mut self.nodes.pace, now),
        )
    }

    fn decide_edges(&mut self, survey: &Survey) -> Decision {
        let count = survey.edges.count;
        if self.policy.max_edges == 0 {
            return Decision {
                present: count,
                wanted: count,
                cause: Cause::Fits,
                reason: "edges are not scaled (scale.max_edges is 0)".to_owned(),
            };
        }
        let step = self.edges.follow_order(count, self.config.timeout.0);
        let edges = Edges {
            fault: fault(step.as_ref(), survey.edges.fault.as_ref()),
            ..survey.edges
        };
        let now = self.began.elapsed();
        during(
            step,
            decide_edges(&self.policy, &edges, &mut self.edges.pace, now),
        )
    }

    /// Has the region split until each node of the last decision has a shard to lead. New nodes start meanwhile. After a
    /// failure, the next decision that finds the nodes overloaded asks again.
    pub(super) async fn ask_for_shards(&self, survey: &Survey, cluster: &impl Membership) {
        let has_provider = self.config.provider != ProviderKind::None;
        let (nodes, founded) = (&survey.nodes, survey.founded_shards);
        let needed = |decision| shards_for(&self.policy, decision, nodes, founded, has_provider);
        let needed = self.nodes.decision.as_ref().and_then(needed);
        let Some(shards) = needed.filter(|shards| *shards > survey.wanted_shards) else {
            return;
        };
        match cluster.split(survey.region_number, shards).await {
            Ok(()) => tracing::info!(shards, "the autoscaler asks for more shards"),
            Err(reason) => {
                tracing::warn!(of = "shards", reason, "a scaling step failed");
                metrics::counter!(crate::metrics::SCALE_STEPS_FAILED).increment(1);
            }
        }
    }

    /// Takes one step of what [`Self::decide`] has decided for this survey. After a call, the survey is too old for a
    /// second one.
    pub(super) async fn act(
        &mut self,
        survey: &Survey,
        provider: &dyn Provider,
        cluster: &impl Membership,
    ) {
        let has_edges = self.config.provider != ProviderKind::Kubernetes
            || self.config.kubernetes.edge_deployment.is_some();
        if let Some(order) = self.edges.due().filter(|_| has_edges) {
            let outcome = provider.set_edges(survey, order.wanted).await;
            return self.edges.ordered(order, outcome);
        }
        let outcome = match self.nodes.due() {
            Some(order) if order.is_up => {
                let outcome = provider.grow(survey, order.wanted).await;
                return self.nodes.ordered(order, outcome);
            }
            Some(_) => match provider.next_to_go(survey) {
                Ok(node) => cluster.retire(node).await,
                Err(reason) => Err(reason),
            },
            None => self.continue_retirement(survey, provider, cluster).await,
        };
        if let Err(reason) = outcome {
            self.nodes.was_up = false;
            self.nodes.fail(reason);
        }
    }

    async fn continue_retirement(
        &mut self,
        survey: &Survey,
        provider: &dyn Provider,
        cluster: &impl Membership,
    ) -> Result<(), String> {
        let (Some((retirement, next)), Some(retiring)) = (&mut self.retirement, &survey.retiring)
        else {
            return Ok(());
        };
        let node = retirement.node;
        match next {
            Next::Release if self.nodes.recent_failure().is_none() => {
                retirement.has_tried = true;
                provider.release(survey, &retiring.node).await?;
                retirement.released_at = Some(Instant::now());
                self.nodes.failures = 0;
                Ok(())
            }
            Next::Drain | Next::Hold | Next::Release | Next::AwaitStop => Ok(()),
            Next::Remove | Next::Abandon if retirement.is_dismissed => Ok(()),
            Next::Remove => {
                cluster.dismiss(node).await?;
                retirement.is_dismissed = true;
                Ok(())
            }
            Next::Abandon => {
                cluster.dismiss(node).await?;
                retirement.is_dismissed = true;
                Err(format!(
                    "node {node} is removed, but the provider has not released it: delete its machine and its disk"
                ))
            }
            Next::Reinstate => {
                cluster.reinstate(node).await?;
                let why = survey.failure.as_deref();
                let why = why.unwrap_or("its retirement made no progress for scale.timeout");
                Err(format!("node {node} stays, because {why}"))
            }
        }
    }
}

/// A step under way forbids another one, as a fault does.
fn fault(step: Option<&Step>, fault: Option<&String>) -> Option<String> {
    step.map(|step| &step.reason).or(fault).cloned()
}

/// The decision as it is shown while a step is under way.
fn during(step: Option<Step>, decision: Decision) -> Decision {
    match step {
        Some(Step { wanted, reason }) => Decision {
            wanted,
            reason,
            ..decision
        },
        None => decision,
    }
}
