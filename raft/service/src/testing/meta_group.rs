//! The meta group of three regions. It has a voter in each region, and a leader while a majority of them reach each
//! other.
//!
//! An entry is committed after the leader's round trip to the nearest other voter. Each region sees it when it has
//! arrived there. A region that is cut off sees its old state.
//!
//! Not simulated: terms, and entries that a leader appends and never commits.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::format::Format;
use model::id::RegionId;
use model::meta::{self, MetaCommand, MetaEntry, MetaOutcome};
use model::testing::MemoryState;
use model::time::Clock as _;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::FakeClock;
use super::cluster::REGIONS;
use super::links::{Links, round_trip};

/// How long there is no leader after the last one was lost.
const ELECTION_TIME: Duration = Duration::from_millis(1500);
/// How long a change is tried, and the time between two tries.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct FakeMetaGroup {
    clock: Arc<FakeClock>,
    links: Arc<Links>,
    state: Mutex<State>,
}

struct State {
    format: Format,
    log: Vec<Committed>,
    replicas: BTreeMap<RegionId, Replica>,
    leader: Option<RegionId>,
    /// When the leader is elected.
    elected: Instant,
}

struct Committed {
    entry: MetaEntry,
    leader: RegionId,
    /// When the leader committed it.
    at: Instant,
}

#[derive(Default)]
struct Replica {
    state: Arc<MemoryState>,
    applied: usize,
}

impl State {
    /// Applies the log up to an index in one region. Returns the outcome of the last command.
    fn apply(&mut self, region: RegionId, upto: usize) -> Option<MetaOutcome> {
        let replica = self.replicas.entry(region).or_default();

        let mut last = None;
        for committed in &self.log[replica.applied..upto] {
            Format::of_apply_version(committed.entry.apply_version)
                .store(Arc::make_mut(&mut replica.state));
            let outcomes = meta::apply(Arc::make_mut(&mut replica.state), &committed.entry);
            last = outcomes.expect("a state in memory can be read").pop();
        }
        replica.applied = upto;
        last
    }
}

impl FakeMetaGroup {
    /// A group that has applied these commands in all regions.
    pub(super) fn new(
        clock: Arc<FakeClock>,
        links: Arc<Links>,
        regions: &[RegionId],
        format: Format,
        commands: impl Iterator<Item = MetaCommand>,
    ) -> Self {
        let voters = Self {
            clock,
            links,
            state: Mutex::new(State {
                format,
                log: Vec::new(),
                replicas: BTreeMap::new(),
                leader: REGIONS.first().copied(),
                elected: Instant::now(),
            }),
        };
        for command in commands {
            voters.commit(REGIONS[0], &command);
        }
        let mut state = voters.state.lock();
        let all = state.log.len();
        for region in regions {
            state.apply(*region, all);
        }
        drop(state);
        voters
    }

    /// Changes links or nodes, and then the leader: the region that reaches most voters leads, if these are a majority.
    pub(super) fn change_links(&self, change: impl FnOnce(&Links)) {
        let regions: Vec<_> = self.state.lock().replicas.keys().copied().collect();
        for region in regions {
            // What has arrived before the change stays there.
            self.view(region);
        }
        change(&self.links);
        let reached = |from: RegionId| {
            let voters = REGIONS.iter();
            voters
                .filter(|it| self.links.are_connected(from, **it))
                .count()
        };
        let mut state = self.state.lock();
        let leads = |it: RegionId| state.leader == Some(it);
        let best = REGIONS
            .into_iter()
            .max_by_key(|it| (reached(*it), leads(*it), Reverse(*it)));
        let leader = best.filter(|it| reached(*it) * 2 > REGIONS.len());
        if leader != state.leader {
            state.leader = leader;
            state.elected = Instant::now() + ELECTION_TIME;
        }
    }

    /// Raises the format to the newest one.
    pub(super) fn upgrade(&self) {
        self.state.lock().format = Format::NEWEST;
        self.commit(
            self.leader().expect("a leader"),
            &MetaCommand::SetTargets(Vec::new()),
        );
    }

    /// Whether a region reaches the leader.
    pub(super) fn is_heard_in(&self, region: RegionId) -> bool {
        let leader = self.state.lock().leader;
        leader.is_some_and(|leader| self.links.are_connected(leader, region))
    }

    /// The leader, once it is elected.
    fn leader(&self) -> Option<RegionId> {
        let state = self.state.lock();
        state.leader.filter(|_| Instant::now() >= state.elected)
    }

    /// Commits a command and applies it in the leader's region. `None` if that region does not lead.
    fn commit(&self, leader: RegionId, command: &MetaCommand) -> Option<MetaOutcome> {
        if self.leader() != Some(leader) {
            return None;
        }
        let mut state = self.state.lock();
        let apply_version = state.format.apply_version();
        state.log.push(Committed {
            entry: MetaEntry {
                apply_version,
                log_time: self.clock.now(),
                commands: vec![command.clone()],
            },
            leader,
            at: Instant::now(),
        });
        let all = state.log.len();
        state.apply(leader, all)
    }

    /// The state of a region's replica.
    pub(super) fn view(&self, region: RegionId) -> Arc<MemoryState> {
        let mut state = self.state.lock();
        let hears = |leader| self.links.are_connected(leader, region);
        if state.leader.is_some_and(hears) {
            let now = Instant::now();
            let applied = state.replicas.get(&region).map_or(0, |it| it.applied);
            let has_come = |it: &&Committed| it.at + round_trip(it.leader, region) / 2 <= now;
            let come = state.log[applied..].iter().take_while(has_come).count();
            state.apply(region, applied + come);
        }
        Arc::clone(&state.replicas.entry(region).or_default().state)
    }

    /// Has the leader commit a command, or only confirm its leadership. `None`: the command may be committed.
    async fn ask(&self, from: RegionId, command: Option<&MetaCommand>) -> Option<MetaOutcome> {
        let leader = self.leader()?;
        self.links.transfer(from, leader).await.ok()?;
        let others = REGIONS.into_iter();
        let others = others.filter(|it| *it != leader && self.links.are_connected(leader, *it));
        sleep(others.map(|it| round_trip(leader, it)).min()?).await;
        let outcome = match command {
            Some(command) => self.commit(leader, command)?,
            None => self.leader().map(|_| MetaOutcome::Done)?,
        };
        self.links.transfer(leader, from).await.ok()?;
        Some(outcome)
    }

    /// Waits until a region sees everything that was committed before.
    pub(super) async fn confirm(&self, from: RegionId) {
        while self.ask(from, None).await.is_none() {
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Tries a change for as long as a node does. `None`: the change may have been made.
    pub(super) async fn change(
        &self,
        from: RegionId,
        command: &MetaCommand,
    ) -> Option<MetaOutcome> {
        let end = Instant::now() + CHANGE_TIMEOUT;
        while Instant::now() < end {
            let outcome = self.ask(from, Some(command)).await;
            if outcome.is_some() {
                return outcome;
            }
            sleep(RETRY_INTERVAL).await;
        }
        None
    }
}
