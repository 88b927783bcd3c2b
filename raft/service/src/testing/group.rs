//! A group in memory: one log, which its replicas apply at once, except those that a test makes lag.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use model::id::{GroupId, NodeId, TenantId};
use model::placement::SlotRange;
use model::shard::split::{OwnView, SplitState};
use model::shard::{self, Command, Event, Outcome, Rejection, ShardEntry, ShardHead};
use model::state::{Key, StateRead};
use model::testing::MemoryState;
use model::time::{Clock, UnixMillis};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::FakeClock;
use super::gate::PauseGate;
use crate::Service;
use crate::node::view::View;
use crate::routing::proposer::is_choice;
use raft_api::log_time::TimeStatus;
use raft_api::shard::{BarrierError, EventSink, ProposeError, ReplicaClosed, ShardGroup};
use raft_api::watch;

/// A fault of the next proposal of a write, or of the choice in a conflict. Chunks, ticks and sweeps have no faults.
#[derive(Clone, Debug)]
pub enum Fault {
    /// The proposal is refused, and this node leads from now on.
    NotLeader(NodeId),
    /// The proposal is applied, and the proposer gets an unknown outcome.
    UnknownApplied,
    /// The proposal is lost, and the proposer gets an unknown outcome.
    UnknownLost,
    /// The proposal is applied, the proposer gets an unknown outcome, and this node leads from now on.
    LeaderKilled(NodeId),
    /// The proposal is applied after this time.
    Delay(Duration),
    /// The proposal is applied at once, and the proposer gets its answer after this time.
    SlowAnswer(Duration),
    /// The proposal is lost, and the proposer gets an unknown outcome after this time.
    SlowLost(Duration),
    /// The group's disk is full.
    DiskFull,
    /// The chunks that the write refers to are gone.
    ChunksGone,
}

struct Replica {
    state: Arc<MemoryState>,
    /// Its slots since a split. Like a real replica, it does not read them for each view.
    slots: Option<SlotRange>,
    /// The number of entries that the replica has applied.
    applied: usize,
    /// Whether the replica applies nothing for now.
    lags: bool,
    /// How long a leader takes to commit, and a follower to ask its leader.
    round_trip: Duration,
    /// The service that receives the events of applied entries.
    sink: Weak<Service>,
    /// Sends the applied index.
    changed: watch::Sender<u64>,
}

struct GroupState {
    log: Vec<ShardEntry>,
    leader: Option<NodeId>,
    term: u64,
    replicas: HashMap<NodeId, Replica>,
    faults: VecDeque<Fault>,
    /// How long it takes to store a chunk.
    chunk_time: Duration,
    /// The first state of a shard that was split off, until it is taken.
    child: Option<MemoryState>,
}

/// A group of replicas on fake nodes.
pub struct FakeGroup {
    id: GroupId,
    clock: Arc<FakeClock>,
    state: Mutex<GroupState>,
    /// Holds the commands of a takeover that promote several sessions.
    pub(crate) promotion_gate: PauseGate,
}

impl FakeGroup {
    /// A group with replicas on these nodes, led by node 1.
    pub(super) fn new(
        id: GroupId,
        clock: Arc<FakeClock>,
        sinks: impl Iterator<Item = (NodeId, Weak<Service>)>,
    ) -> Self {
        let replica = |sink| Replica {
            state: Arc::default(),
            slots: None,
            applied: 0,
            lags: false,
            round_trip: Duration::ZERO,
            sink,
            changed: watch::Sender::new(0),
        };
        let state = GroupState {
            log: Vec::new(),
            leader: Some(NodeId(1)),
            term: 1,
            replicas: sinks.map(|(node, sink)| (node, replica(sink))).collect(),
            faults: VecDeque::new(),
            chunk_time: Duration::ZERO,
            child: None,
        };
        Self {
            id,
            clock,
            state: Mutex::new(state),
            promotion_gate: PauseGate::default(),
        }
    }

    /// The shard that was split off, with the same nodes and leader.
    pub(super) fn take_child(&self, id: GroupId) -> Self {
        let mut parent = self.state.lock();
        let first = Arc::new(parent.child.take().expect("the shard was divided"));
        let sinks = parent
            .replicas
            .iter()
            .map(|(node, replica)| (*node, Weak::clone(&replica.sink)));
        let mut child = Self::new(id, Arc::clone(&self.clock), sinks);
        let state = child.state.get_mut();
        state.leader = parent.leader;
        for replica in state.replicas.values_mut() {
            replica.state = Arc::clone(&first);
            replica.slots = slots_of(&first);
        }
        child
    }

    /// The replica on a node, if it has one.
    pub(super) fn replica(group: &Arc<Self>, node: NodeId) -> Option<Arc<dyn ShardGroup>> {
        let here = group.state.lock().replicas.contains_key(&node);
        here.then(|| {
            Arc::new(Handle {
                node,
                group: Arc::clone(group),
            }) as _
        })
    }

    /// A node was started again: its replica sends what it applies to the new service.
    pub(super) fn restart(&self, node: NodeId, sink: Weak<Service>) {
        if let Some(replica) = self.state.lock().replicas.get_mut(&node) {
            replica.sink = sink;
        }
    }

    /// The nodes that have a replica.
    pub(super) fn nodes(&self) -> Vec<NodeId> {
        let mut nodes: Vec<_> = self.state.lock().replicas.keys().copied().collect();
        nodes.sort_unstable();
        nodes
    }

    /// Sets how far a node is from its leader, or a leader from its majority.
    pub(crate) fn set_round_trip(&self, node: NodeId, time: Duration) {
        if let Some(replica) = self.state.lock().replicas.get_mut(&node) {
            replica.round_trip = time;
        }
    }

    /// Deletes a node's replica.
    pub(super) fn remove_replica(&self, node: NodeId) {
        self.state.lock().replicas.remove(&node);
    }

    /// Adds a fault for a later proposal.
    pub fn fault(&self, fault: Fault) {
        self.state.lock().faults.push_back(fault);
    }

    /// From now on, it takes this long to store a chunk.
    pub fn slow_chunks(&self, time: Duration) {
        self.state.lock().chunk_time = time;
    }

    /// Faults that were added and have not happened yet.
    pub fn faults_left(&self) -> usize {
        self.state.lock().faults.len()
    }

    /// This node leads from now on. With `None`, no node does.
    pub fn lead(&self, leader: Option<NodeId>) {
        let mut state = self.state.lock();
        state.leader = leader;
        state.term += 1;
    }

    /// Makes a replica stop applying, or catch up.
    pub fn lag(&self, node: NodeId, lags: bool) {
        if let Some(replica) = self.state.lock().replicas.get_mut(&node) {
            replica.lags = lags;
        }
        self.catch_up();
    }

    /// The state of a replica.
    pub fn stored(&self, node: NodeId) -> MemoryState {
        let state = self.state.lock();
        state
            .replicas
            .get(&node)
            .map(|replica| replica.state.as_ref().clone())
            .unwrap_or_default()
    }

    /// Damages the state of a replica.
    pub fn damage(&self, node: NodeId, change: impl FnOnce(&mut MemoryState)) {
        if let Some(replica) = self.state.lock().replicas.get_mut(&node) {
            change(Arc::make_mut(&mut replica.state));
        }
    }

    /// Commits a command at the clock's time, as the leader.
    pub fn commit(&self, command: Command) -> Option<Outcome> {
        self.append(vec![command]).and_then(|mut all| all.pop())
    }

    fn append(&self, commands: Vec<Command>) -> Option<Vec<Outcome>> {
        let leader = {
            let mut state = self.state.lock();
            state.log.push(ShardEntry {
                apply_version: model::format::Format::NEWEST.apply_version(),
                log_time: self.clock.now(),
                commands,
            });
            state.leader
        };
        let outcomes = self.catch_up();
        leader
            .and_then(|leader| outcomes.into_iter().find(|(node, _)| *node == leader))
            .map(|(_, outcomes)| outcomes)
    }

    /// Applies what is not applied yet. Returns the outcomes of each replica's last entry.
    fn catch_up(&self) -> Vec<(NodeId, Vec<Outcome>)> {
        let mut outcomes = Vec::new();
        let mut told: Vec<(Weak<Service>, Vec<Event>, Vec<TenantId>)> = Vec::new();
        let mut divided = Vec::new();
        let mut guard = self.state.lock();
        let state = &mut *guard;
        for (node, replica) in &mut state.replicas {
            while !replica.lags
                && let Some(entry) = state.log.get(replica.applied)
            {
                let applied = shard::apply(Arc::make_mut(&mut replica.state), entry)
                    .expect("a state in memory can be read");
                replica.applied += 1;
                if let Some(child) = &applied.child {
                    state.child = Some(replica.state.fork(child));
                    replica.slots = slots_of(&replica.state);
                    divided.push(Weak::clone(&replica.sink));
                }
                let tenants = applied.active_tenants.into_iter().collect();
                told.push((Weak::clone(&replica.sink), applied.events, tenants));
                outcomes.retain(|(other, _)| other != node);
                outcomes.push((*node, applied.outcomes));
                let index = u64::try_from(replica.applied).expect("logs of tests are short");
                replica.changed.send_replace(index);
            }
        }
        // Sent under the lock, as the real `apply` does, so that events are in the order of the log.
        for (sink, events, tenants) in told {
            if let Some(sink) = sink.upgrade() {
                sink.committed(self.id, events);
                sink.ledgers_changed(self.id, &tenants);
            }
        }
        for sink in divided.iter().filter_map(Weak::upgrade) {
            sink.snapshot_installed(self.id);
        }
        drop(guard);
        outcomes
    }

    fn with<T>(&self, node: NodeId, read: impl FnOnce(&Replica) -> T) -> T {
        let state = self.state.lock();
        let replica = state.replicas.get(&node);
        read(replica.expect("handles are made for nodes with a replica"))
    }
}

fn slots_of(state: &MemoryState) -> Option<SlotRange> {
    SplitState::load(state).ok()?.slots
}

fn answer(outcome: Option<Outcome>) -> Result<Outcome, ProposeError> {
    match outcome {
        Some(Outcome::Rejected(Rejection::OtherShard)) => Err(ProposeError::OtherShard),
        outcome => outcome.ok_or(ProposeError::Unknown),
    }
}

/// One node's replica of a fake group.
struct Handle {
    node: NodeId,
    group: Arc<FakeGroup>,
}

impl Handle {
    async fn round_trip(&self) {
        let time = self
            .group
            .state
            .lock()
            .replicas
            .get(&self.node)
            .map(|replica| replica.round_trip);
        if let Some(time) = time.filter(|time| !time.is_zero()) {
            tokio::time::sleep(time).await;
        }
    }
}

#[async_trait]
impl ShardGroup for Handle {
    fn id(&self) -> GroupId {
        self.group.id
    }

    fn is_leader(&self) -> bool {
        self.leader() == Some(self.node)
    }

    fn leader(&self) -> Option<NodeId> {
        self.group.state.lock().leader
    }

    fn term(&self) -> u64 {
        self.group.state.lock().term
    }

    async fn propose(&self, command: Command, deadline: Instant) -> Result<Outcome, ProposeError> {
        tokio::task::yield_now().await;
        if let Command::Replicate(shard::ReplicationStep::Failover(step)) = &command
            && let shard::FailoverStep::Promote { sessions, .. } = &**step
            && sessions.len() > 1
        {
            self.group.promotion_gate.run(async {}).await;
        }
        if self.is_leader() {
            self.round_trip().await;
        }
        let leader = self.leader();
        if leader != Some(self.node) {
            return Err(ProposeError::NotLeader { leader });
        }
        if matches!(command, Command::PutChunk { .. }) {
            let time = self.group.state.lock().chunk_time;
            let end = Instant::now() + time;
            tokio::time::sleep_until(end.min(deadline)).await;
            if end > deadline {
                return Err(ProposeError::Busy);
            }
        }
        let write = matches!(
            command,
            Command::Create { .. }
                | Command::Update { .. }
                | Command::Touch(_)
                | Command::Share(_)
                | Command::Delete { .. }
                | Command::Activate { .. }
        );
        let fault = (write || is_choice(&command))
            .then(|| self.group.state.lock().faults.pop_front())
            .flatten();
        match fault {
            None => {}
            Some(Fault::NotLeader(leader)) => {
                self.group.lead(Some(leader));
                let leader = Some(leader);
                return Err(ProposeError::NotLeader { leader });
            }
            Some(Fault::UnknownApplied) => {
                self.group.commit(command);
                return Err(ProposeError::Unknown);
            }
            Some(Fault::UnknownLost) => return Err(ProposeError::Unknown),
            Some(Fault::LeaderKilled(leader)) => {
                self.group.commit(command);
                self.group.lead(Some(leader));
                return Err(ProposeError::Unknown);
            }
            Some(Fault::Delay(delay)) => {
                let end = Instant::now() + delay;
                tokio::time::sleep_until(end.min(deadline)).await;
                if end > deadline {
                    return Err(ProposeError::Unknown);
                }
            }
            Some(Fault::SlowAnswer(delay)) => {
                let outcome = self.group.commit(command);
                tokio::time::sleep(delay).await;
                return answer(outcome);
            }
            Some(Fault::SlowLost(delay)) => {
                tokio::time::sleep(delay).await;
                return Err(ProposeError::Unknown);
            }
            Some(Fault::DiskFull) => return Err(ProposeError::DiskFull),
            Some(Fault::ChunksGone) => {
                let mut state = self.group.state.lock();
                for replica in state.replicas.values_mut() {
                    let memory = Arc::make_mut(&mut replica.state);
                    memory
                        .0
                        .retain(|key, _| !matches!(key, Key::ChunkInfo(_) | Key::Chunk(_)));
                }
            }
        }
        answer(self.group.commit(command))
    }

    async fn barrier(&self, timeout: Duration) -> Result<(), BarrierError> {
        tokio::task::yield_now().await;
        if !self.is_leader() {
            self.round_trip().await;
        }
        let lags = self.group.with(self.node, |replica| replica.lags);
        if lags || self.leader().is_none() {
            tokio::time::sleep(timeout).await;
            return Err(BarrierError::NoQuorum);
        }
        Ok(())
    }

    fn view(&self) -> Result<Arc<dyn StateRead + Send + Sync>, ReplicaClosed> {
        let (state, slots) = self.group.with(self.node, |replica| {
            (Arc::clone(&replica.state), replica.slots)
        });
        let Some(slots) = slots else {
            return Ok(state);
        };
        let state = View::from(state as Arc<dyn StateRead + Send + Sync>);
        Ok(Arc::new(OwnView { state, slots }))
    }

    fn log_time(&self) -> UnixMillis {
        let applied = self.group.with(self.node, |replica| {
            ShardHead::load(&*replica.state)
                .expect("a state in memory can be read")
                .log_time
        });
        if self.is_leader() {
            applied.max(self.group.clock.now())
        } else {
            applied
        }
    }

    fn time_status(&self, at: UnixMillis) -> TimeStatus {
        let now = self.group.clock.now();
        match (self.is_leader(), at <= self.log_time()) {
            (true, true) => TimeStatus::Passed,
            (true, false) => TimeStatus::Upcoming,
            (false, _) if now.plus(Duration::from_secs(1)) < at => TimeStatus::Upcoming,
            (false, _) => TimeStatus::Uncertain,
        }
    }

    async fn advance(&self, at: UnixMillis, _deadline: Instant) -> Result<(), ProposeError> {
        let leader = self.leader();
        if leader != Some(self.node) {
            return Err(ProposeError::NotLeader { leader });
        }
        if self.group.clock.now() < at {
            return Err(ProposeError::Unknown);
        }
        self.group.append(Vec::new());
        Ok(())
    }

    fn staleness(&self) -> Option<Duration> {
        let lags = self.group.with(self.node, |replica| replica.lags);
        Some(if lags {
            Duration::from_secs(1)
        } else {
            Duration::from_millis(1)
        })
    }

    fn applied(&self) -> watch::Receiver<u64> {
        self.group
            .with(self.node, |replica| replica.changed.subscribe())
    }
}
