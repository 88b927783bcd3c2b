//! The style `failures`: three regions of three nodes, a tenant with default settings, and one failure for each seed.
//!
//! | seeds | failure |
//! |---|---|
//! | 0 to 511 | every set of dead nodes |
//! | 512 to 575 | every set of cut directions between regions |
//! | from 576 | both, drawn from the seed |
//!
//! Agents at every node use logins of every region. Their responses must always be right. If regions that reach each other
//! both ways keep their majorities and together have five nodes, their nodes must also serve within [`FAILOVER_TIME`].

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use interface::{
    Failure, NamedSessions as _, NamedWrite, NoPermit, Refused, ShareOp, WriteOp, WriteRequest,
};
use model::id::{NodeId, RequestId, SessionId, SessionKey, Slot};
use model::sharing::{LockToken, MAX_LOCK_TTL, SharingRefusal};
use model::time::Clock as _;
use rand::RngExt as _;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::Run;
use super::scripts::FAILOVER_TIME;
use super::users::{Request, User, name_of};
use crate::invariants::Violation;
use crate::sim::lab::Endpoint;
use crate::sim::plan::rng;
use crate::sim::world::World;

/// The directions between the regions, in the order of their bits.
const DIRECTIONS: [[u64; 2]; 6] = [[0, 1], [1, 0], [0, 2], [2, 0], [1, 2], [2, 1]];
/// How long an agent waits for a response.
const PATIENCE: Duration = Duration::from_secs(3);
/// Where the numbers of names begin. Each region has a shared login and a locked one, and each agent has its own and a new one.
const SHARED: u64 = 0;
const LOCKED: u64 = 10;
const OWN: u64 = 100;
const NEW: u64 = 200;

/// What fails in a run. Nodes are numbered from 0, three in each region.
#[derive(Debug)]
struct Outage {
    dead: BTreeSet<u64>,
    cut: BTreeSet<[u64; 2]>,
}

impl Outage {
    fn of_seed(seed: u64) -> Self {
        let mut dice = rng(seed, 60);
        // One bit and an eighth of the others, so that most runs leave nodes that must serve.
        let mut draw = |bits: u32| {
            (dice.random::<u64>() & dice.random::<u64>() & dice.random::<u64>())
                | (1 << dice.random_range(0..bits))
        };
        let (dead, cut) = match seed {
            0..512 => (seed, 0),
            512..576 => (0, seed - 512),
            _ => (draw(9), draw(6)),
        };
        let cut = DIRECTIONS
            .into_iter()
            .enumerate()
            .filter(|(bit, _)| (cut >> bit) & 1 == 1);
        Self {
            dead: (0..9).filter(|node| (dead >> node) & 1 == 1).collect(),
            cut: cut.map(|(_, direction)| direction).collect(),
        }
    }

    /// Whether a node must serve during the outage.
    fn spares(&self, node: u64) -> bool {
        let alive = |region: u64| 3 - self.dead.iter().filter(|it| **it / 3 == region).count();
        let are_linked =
            |one, other| !self.cut.contains(&[one, other]) && !self.cut.contains(&[other, one]);
        let can_serve = |regions: &[u64]| {
            let is_fit = |one: &u64| {
                alive(*one) >= 2 && regions.iter().all(|other| are_linked(*one, *other))
            };
            regions.contains(&(node / 3))
                && regions.iter().all(is_fit)
                && regions.iter().copied().map(alive).sum::<usize>() >= 5
        };
        let sets: [&[u64]; 4] = [&[0, 1], &[0, 2], &[1, 2], &[0, 1, 2]];
        !self.dead.contains(&node) && sets.into_iter().any(can_serve)
    }

    fn begin(&self, world: &mut World) {
        world.trace_fault(format!("{self:?}"));
        for node in &self.dead {
            let keeps = world.keeps();
            world.kill(NodeId(node + 1), Some(keeps));
        }
        for (from, to) in (0..9).flat_map(|from| (0..9).map(move |to| (from, to))) {
            if self.cut.contains(&[from / 3, to / 3]) {
                world.lab.net.cut(NodeId(from + 1), NodeId(to + 1));
            }
        }
    }
}

/// A client of one node, which uses the logins that were created in the region `home`.
struct Agent {
    user: User,
    node: u64,
    home: u64,
}

impl Agent {
    fn new(run: &Arc<Run>, world: &mut World, node: u64, home: u64) -> Self {
        let user = User {
            run: Arc::clone(run),
            region: run.lab.plan.region_of(NodeId(node + 1)),
            dice: rng(world.dice.random(), 0),
        };
        Self { user, node, home }
    }

    /// Gives a request to the agent's node, and waits for [`PATIENCE`].
    async fn ask<T, F>(
        &self,
        what: String,
        request: impl FnOnce(Endpoint) -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let lab = &self.user.run.lab;
        let at = lab.endpoints.lock().get(&NodeId(self.node + 1)).cloned();
        let (at, asked) = (at.ok_or(Failure::Unknown)?, lab.trace.now());
        let dead = at.dead.clone();
        let end = timeout(PATIENCE, dead.run_until_cancelled(Box::pin(request(at)))).await;
        let end = end.ok().flatten().unwrap_or(Err(Failure::Unknown));
        lab.coverage.count("operations");
        let text = format!(
            "{what} through node {}, asked at {asked:?}: {:?}",
            self.node + 1,
            end.as_ref().err()
        );
        lab.trace.record_text("client", text);
        end
    }

    async fn send(&mut self, request: Request) -> Result<(), Failure> {
        let run = Arc::clone(&self.user.run);
        let mut user = User {
            run: Arc::clone(&run),
            region: self.user.region,
            dice: rng(self.user.dice.random(), 0),
        };
        let send = move |at: Endpoint| async move {
            user.ask(&run.accounts[0], &at, request).await.map(drop)
        };
        self.ask(format!("{request:?}"), send).await
    }

    /// Takes the lock of a name and returns its token, or releases the lock with the token `held`.
    async fn lock(
        &mut self,
        name: u64,
        held: Option<LockToken>,
    ) -> Result<Option<LockToken>, Failure> {
        let op = if held.is_some() {
            ShareOp::Release
        } else {
            ShareOp::Acquire {
                ttl: MAX_LOCK_TTL,
                wait: Duration::ZERO,
                holder: "agent".to_owned(),
            }
        };
        let User { run, region, dice } = &mut self.user;
        let session = SessionId::new(*region, Slot::wrapping(dice.random()), dice.random());
        let (key, id) = (
            SessionKey::new(run.accounts[0].tenant, session),
            RequestId(dice.random()),
        );
        let send = move |at: Endpoint| async move {
            let mut request = WriteRequest::new(
                key,
                id,
                at.clock.now().plus(PATIENCE),
                WriteOp::Share(Box::new(op)),
            );
            (request.options.lock, request.options.wants_report) = (held, true);
            let write = NamedWrite {
                name: name_of(name),
                request,
                may_create: true,
                is_repeat: false,
                if_match: Vec::new(),
                only: None,
            };
            at.service.write_named(write, &NoPermit).await
        };
        let what = if held.is_some() { "Release" } else { "Acquire" };
        let reply = self.ask(format!("{what}({name})"), send).await?;
        Ok(reply
            .report
            .sharing
            .as_ref()
            .and_then(|report| report.lock.as_ref()?.token))
    }

    /// Asks for the lock that was taken before the outage, which must be refused.
    async fn contend(&mut self) -> Result<(), Failure> {
        match self.lock(LOCKED + self.home, None).await {
            Err(Failure::Refused(Refused::Sharing(SharingRefusal::Locked { .. }))) => {}
            Err(failure) => return Err(failure),
            Ok(_) => self.violate("a lock has one holder", "it got the lock"),
        }
        Ok(())
    }

    fn violate(&self, rule: &'static str, what: impl std::fmt::Display) {
        let text = format!(
            "the agent of node {} for region {}: {what}",
            self.node + 1,
            self.home
        );
        self.user.run.violate(rule, text);
    }

    /// Uses the shared login until `end`. Returns when a save has last succeeded before then.
    async fn work_until(&mut self, end: Instant) -> Option<Instant> {
        let (shared, mut saved) = (SHARED + self.home, None);
        let work = async {
            loop {
                let pause = Duration::from_millis(self.user.dice.random_range(0..400));
                sleep(pause).await;
                if self.send(Request::Save(shared)).await.is_ok() {
                    saved = Some(Instant::now());
                    sleep(Duration::from_secs(1)).await;
                    // These may fail, and each checks its own response.
                    drop(self.send(Request::Load(shared)).await);
                    drop(self.contend().await);
                }
            }
        };
        tokio::select! {
            biased;
            () = sleep_until(end) => {}
            () = work => {}
        }
        saved
    }

    /// Sends each kind of request once.
    async fn use_all(&mut self) -> Result<(), Failure> {
        let number = 3 * self.node + self.home;
        self.send(Request::Load(SHARED + self.home)).await?;
        self.send(Request::Save(SHARED + self.home)).await?;
        self.contend().await?;
        let token = self.lock(OWN + number, None).await?;
        self.lock(OWN + number, token).await?;
        self.send(Request::Save(NEW + number)).await
    }

    async fn live_through(mut self, failure: Instant, must_be_served: bool) {
        let end = failure + FAILOVER_TIME;
        let saved = self.work_until(end).await;
        let used = self.use_all().await;
        if must_be_served {
            self.user
                .run
                .lab
                .coverage
                .count("agents that had to be served");
            if let Err(failure) = used {
                self.violate("no request fails after 15 s", failure);
            } else if saved.is_none_or(|at| end - at > FAILOVER_TIME / 2) {
                self.violate("saves work within 15 s", "none did");
            }
        }
    }
}

/// Creates the logins of a region, and returns the token of its locked one.
async fn prepare(mut agent: Agent) -> Result<Option<LockToken>, Failure> {
    agent.send(Request::Save(SHARED + agent.home)).await?;
    agent.send(Request::Save(LOCKED + agent.home)).await?;
    agent.lock(LOCKED + agent.home, None).await
}

/// Runs the seed's outage.
pub(super) async fn play(run: &Arc<Run>, world: &mut World) -> Result<(), Violation> {
    let outage = Outage::of_seed(run.lab.plan.seed);
    let failed = |failure: Failure| Violation::new("a healthy cluster serves", failure.to_string());
    let places = || (0..9).flat_map(|node| (0..3).map(move |home| (node, home)));
    world.until_records_are_placed().await?;
    world.pass(Duration::from_secs(2)).await?;
    let mut agents = JoinSet::new();
    for (node, home) in places() {
        let mut creator = Agent::new(run, world, 3 * home + node % 3, home);
        agents.spawn(async move {
            if let Err(failure) = creator.send(Request::Save(OWN + 3 * node + home)).await {
                creator.violate("a healthy cluster serves", failure);
            }
        });
    }
    let holders = [0, 1, 2].map(|home| prepare(Agent::new(run, world, 3 * home, home)));
    let tokens = futures::future::try_join_all(holders)
        .await
        .map_err(failed)?;
    world.until_users_end(&mut agents).await?;

    // At any time between two renewals of a lease.
    let failure = Instant::now() + Duration::from_millis(world.dice.random_range(100..2_100));
    for (node, home) in places() {
        agents.spawn(Agent::new(run, world, node, home).live_through(failure, outage.spares(node)));
    }
    world.until(failure).await?;
    outage.begin(world);
    world.until_users_end(&mut agents).await?;

    world.heal_regions().await?;
    world.until_copies_catch_up().await?;
    world.count_losses();
    for (home, token) in (0..).zip(tokens) {
        let mut agent = Agent::new(run, world, 3 * home, home);
        let began = Instant::now();
        // The node may not have its lease yet.
        while let Err(failure) = agent
            .send(Request::Load(SHARED + home))
            .await
            .and(agent.contend().await)
        {
            if began.elapsed() > FAILOVER_TIME {
                return Err(failed(failure));
            }
            world.pass(Duration::from_millis(250)).await?;
        }
        if let Err(failure) = agent.lock(LOCKED + home, token).await {
            agent.violate("a lock outlasts the outage", failure);
        }
    }
    world.check_replicas()?;
    world.check_single_home()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nodes_that_must_serve_follow_from_the_seed() {
        let spared = |seed| {
            (0..9)
                .filter(|node| Outage::of_seed(seed).spares(*node))
                .collect::<Vec<_>>()
        };
        assert_eq!(spared(0b001_001_001), [1, 2, 4, 5, 7, 8]);
        assert_eq!(spared(0b000_001_011), [4, 5, 6, 7, 8]);
        assert_eq!(spared(0b001_001_111), [0; 0]);
        assert_eq!(spared(512 + 0b00_00_01).len(), 9);
        assert_eq!(spared(512 + 0b00_10_01), [3, 4, 5, 6, 7, 8]);
    }
}
