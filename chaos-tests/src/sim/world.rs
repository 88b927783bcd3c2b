//! The machines of a run, the schedule of what happens to them, and what their disks have lost.
//!
//! A disk has *lost* something if it lacks data that its node had promised to keep. The cluster may refuse such a
//! machine, which is then replaced by one with a new id. It is a violation if any other machine is refused, or ends
//! without a fault of its disk. The disks of a quorum never lose anything at the same time, because then the cluster
//! could not avoid a loss.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::id::{GroupId, NodeId};
use model::meta::NodeAddress;
use raft::error::{Fatal, StartError};
use rand::RngExt as _;
use rand::rngs::StdRng;
use storage::disk::CrashKeeps;
use tokio::time::{Instant, sleep_until};

use super::decay::Decay;
use super::faults::Fault;
use super::lab::{Lab, region, shard};
use super::machine::{Machine, address};
use super::members::{Join, Members, Reason};
use super::moves::Moves;
use super::observe::Observer;
use super::plan::rng;
use super::splits::Splitting;
use crate::invariants::Violation;

/// The states of replicas are checked at each n-th check.
const CHECK_STATES_EVERY: u64 = 8;
/// At each n-th check, bytes of the logs are chosen that a fault may damage later.
const CHOOSE_BYTES_EVERY: u64 = 25;
/// At each n-th check, images of the disks are saved.
const SAVE_IMAGES_EVERY: u64 = 100;

/// A scheduled action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// The next fault.
    Fault,
    /// Starts a node.
    Start(NodeId),
    /// Restores these directions of links after a cut.
    Heal(Vec<(NodeId, NodeId)>),
    /// Restores the normal speed of these directions.
    RestoreLinks(Vec<(NodeId, NodeId)>),
    /// Restores the normal speed and the free space of a node's disk.
    RestoreDisk(NodeId),
    /// Corrects the clock of a node.
    RestoreClock(NodeId),
    /// Replaces a node by one with a new id.
    Replace(NodeId),
    /// A machine asks to be admitted.
    Join(Join),
    /// The operator removes a node.
    Remove(NodeId, Reason),
    /// The operator undrains a node.
    Undrain(NodeId),
    /// Starts the copy of a node's machine.
    StartCopy(NodeId),
    /// Ends the copy.
    EndCopy(NodeId),
    /// Kills a node at the step for which this fault has waited.
    Kill(NodeId, Fault),
    /// The operator asks for one more shard.
    Split,
}

/// What a disk has lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DiskLoss {
    /// Some bytes. The node must find the damage itself.
    Damaged,
    /// Everything.
    Wiped,
    /// Everything since an earlier image.
    Old,
}

/// All machines of a run.
pub(super) struct World {
    pub(super) lab: Arc<Lab>,
    pub(super) machines: BTreeMap<NodeId, Machine>,
    pub(super) dice: StdRng,
    /// Machines whose disks have lost something and that are not replaced yet.
    pub(super) disk_losses: BTreeMap<NodeId, DiskLoss>,
    pub(super) decay: Decay,
    /// Machines whose disks returned an error since their last start. Their nodes may end.
    pub(super) failing_disks: BTreeSet<NodeId>,
    /// The first nodes of the cluster, with their addresses.
    pub(super) first: Vec<(NodeId, NodeAddress)>,
    observer: Observer,
    /// The scheduled actions by their time, then in the order in which they were scheduled.
    agenda: BTreeMap<(Instant, u64), Action>,
    /// Number of actions that were scheduled so far.
    scheduled: u64,
    /// Number of checks of all replicas so far.
    looks: u64,
    pub(super) members: Members,
    pub(super) moves: Moves,
    pub(super) splits: Splitting,
    /// Additional time until the next fault, in milliseconds.
    pub(super) extra_gap: u64,
    /// The fault that waits for a step.
    pub(super) awaited_step: Option<Fault>,
}

impl World {
    pub(super) fn new(lab: &Arc<Lab>) -> Self {
        let nodes = (1..=lab.plan.nodes).zip(1..);
        let first = nodes
            .clone()
            .map(|(node, port)| (NodeId(node), address(port)))
            .collect();
        let machines = nodes
            .map(|(node, port)| (NodeId(node), Machine::new(lab, NodeId(node), port)))
            .collect();
        Self {
            lab: Arc::clone(lab),
            machines,
            dice: rng(lab.plan.seed, 1),
            disk_losses: BTreeMap::new(),
            decay: Decay::new(&lab.plan),
            failing_disks: BTreeSet::new(),
            first,
            observer: Observer::new(lab.plan.shards),
            agenda: BTreeMap::new(),
            scheduled: 0,
            looks: 0,
            members: Members::default(),
            moves: Moves::default(),
            splits: Splitting::default(),
            extra_gap: 0,
            awaited_step: None,
        }
    }

    pub(super) fn running(&self) -> Vec<NodeId> {
        let running = self.machines.values().filter(|it| it.is_running());
        running.map(|machine| machine.node).collect()
    }

    pub(super) fn nodes(&self) -> Vec<NodeId> {
        self.machines.keys().copied().collect()
    }

    /// Whether the disk of this machine may lose something. In each group, a majority of the voters must keep intact
    /// disks. This must hold for the voters that each replica knows, with and without the nodes that are being removed.
    /// A voter without a machine counts as lost. A shard of three voters may move to any three machines, so
    /// beside such a shard only one disk may lose something.
    pub(super) fn may_lose_disk(&self, node: NodeId) -> bool {
        let first = usize::try_from(self.lab.plan.nodes).unwrap_or(0);
        let voters = self.voters();
        let of_shards = voters.iter().filter(|(group, _)| **group != GroupId::Meta);
        let sizes = of_shards.map(|(_, voters)| voters.len());
        let most = sizes
            .fold(first.min(self.machines.len()), usize::min)
            .saturating_sub(1)
            / 2;
        let mut hurt: BTreeSet<NodeId> = self.disk_losses.keys().copied().collect();
        hurt.extend(self.machines.keys().filter(|it| self.is_damaged(**it)));
        hurt.insert(node);
        let hosts = self.machines.values().filter_map(Machine::host);
        let mut replicas = hosts.flat_map(|host| host.inspect());
        hurt.len() <= most
            && replicas.all(|replica| {
                let is_lost = |it: &&NodeId| hurt.contains(it) || !self.machines.contains_key(it);
                let keeps_majority = |voters: Vec<&NodeId>| {
                    let lost = voters.iter().copied().filter(is_lost);
                    lost.count() <= voters.len().saturating_sub(1) / 2
                };
                let stay = replica.voters.iter();
                let stay = stay.filter(|it| !self.members.may_be_removed(**it));
                keeps_majority(replica.voters.iter().collect()) && keeps_majority(stay.collect())
            })
    }

    pub(super) fn trace_fault(&self, what: String) {
        self.lab.trace.record_text("fault", what);
    }

    /// Schedules an action in so many milliseconds.
    pub(super) fn schedule(&mut self, millis: u64, todo: Action) {
        self.scheduled += 1;
        let at = Instant::now() + Duration::from_millis(millis);
        self.agenda.insert((at, self.scheduled), todo);
    }

    pub(super) fn unschedule(&mut self, wanted: impl Fn(&Action) -> bool) {
        self.agenda.retain(|_, todo| !wanted(todo));
    }

    pub(super) fn is_scheduled(&self, todo: &Action) -> bool {
        self.agenda.values().any(|due| due == todo)
    }

    /// Whether only the next fault is scheduled.
    pub(super) fn only_fault_is_scheduled(&self) -> bool {
        self.agenda.values().all(|due| *due == Action::Fault)
    }

    /// The node that says that it leads this group.
    pub(super) fn leader(&self, group: GroupId) -> Option<NodeId> {
        self.machines.values().find_map(|machine| {
            let host_handle = machine.host()?.handle();
            let local = host_handle.topology.local_replica(group)?;
            local.is_leader().then_some(machine.node)
        })
    }

    /// A random shard.
    pub(super) fn any_shard(&mut self) -> GroupId {
        shard(self.dice.random_range(0..self.lab.table(region()).shards()))
    }

    /// Starts a node. If its disk has lost something and it is refused, it is replaced.
    pub(super) async fn start(&mut self, node: NodeId) -> Result<(), Violation> {
        let (lab, first) = (Arc::clone(&self.lab), self.first.clone());
        let Some(machine) = self.machines.get_mut(&node) else {
            return Ok(());
        };
        if machine.is_running() {
            return Ok(());
        }
        match machine.start(&lab, &first).await {
            Ok(()) => {
                self.trace_fault(format!("{node} starts"));
                self.found_out(node)
            }
            Err(error) => self.not_started(node, &error),
        }
    }

    /// If a node starts with a damaged log, it must have lost nothing that it acknowledged: the damage concerned
    /// entries that are not needed any more.
    fn found_out(&mut self, node: NodeId) -> Result<(), Violation> {
        if self.disk_losses.get(&node) == Some(&DiskLoss::Damaged) {
            if let Some(machine) = self.machines.get(&node) {
                self.observer.has_all(machine)?;
            }
            self.disk_losses.remove(&node);
            self.lab.coverage.count("damage was harmless");
        }
        Ok(())
    }

    /// Ends the loss of machines that run. They must have everything that they are known to have acknowledged.
    pub(super) fn clear_harmless_losses(&mut self) -> Result<(), Violation> {
        for node in self.running() {
            if self.disk_losses.contains_key(&node)
                && let Some(machine) = self.machines.get(&node)
            {
                self.observer.has_all(machine)?;
                self.disk_losses.remove(&node);
                self.lab.coverage.count("an old disk had lost nothing");
            }
        }
        Ok(())
    }

    fn not_started(&mut self, node: NodeId, error: &StartError) -> Result<(), Violation> {
        let text = chain(error);
        self.trace_fault(format!("{node} does not start: {text}"));
        if self.disk_losses.contains_key(&node) {
            self.lab.coverage.count("damaged disk refused at start");
            self.schedule(100, Action::Replace(node));
            return Ok(());
        }
        let full = self.machines.get(&node).is_some_and(Machine::is_full);
        if full || self.failing_disks.contains(&node) {
            // A disk that is full or sometimes fails.
            self.schedule(300, Action::Start(node));
            return Ok(());
        }
        Err(Violation {
            id: "a healthy node starts",
            text: format!("{node}: {text}"),
        })
    }

    /// Kills the process of a node. With `keeps`, its machine loses its power, too.
    pub(super) fn kill(&mut self, node: NodeId, keeps: Option<CrashKeeps>) {
        let lab = Arc::clone(&self.lab);
        if let Some(machine) = self.machines.get_mut(&node) {
            machine.kill(&lab, keeps);
            self.failing_disks.remove(&node);
        }
    }

    /// Until `end`, carries out scheduled actions and checks the replicas.
    pub(super) async fn until(&mut self, end: Instant) -> Result<(), Violation> {
        loop {
            while let Some(entry) = self.agenda.first_entry() {
                if entry.key().0 > Instant::now() {
                    break;
                }
                let todo = entry.remove();
                self.carry_out(todo).await?;
            }
            self.ended_nodes()?;
            self.follow_splits();
            self.follow_members().await?;
            self.follow_steps();
            self.follow_moves();
            self.looks += 1;
            self.remember();
            let states = self.looks.is_multiple_of(CHECK_STATES_EVERY);
            self.observer
                .look(self.machines.values(), states, &self.failing_disks)?;
            let now = Instant::now();
            if now >= end {
                return Ok(());
            }
            let due = self.agenda.keys().next().map_or(end, |(at, _)| *at);
            tokio::select! {
                biased;
                () = self.lab.installs.next() => {}
                () = self.until_awaited_step(), if self.splits.awaited.is_some() => {}
                () = sleep_until(due.min(now + self.lab.plan.look_interval()).min(end)) => {}
            }
        }
    }

    /// Saves images and chooses bytes for later faults of disks.
    fn remember(&mut self) {
        if !self.lab.plan.regions.is_empty() {
            return;
        }
        if self.looks.is_multiple_of(CHOOSE_BYTES_EVERY) {
            for machine in self.machines.values_mut() {
                machine.choose_log_byte(self.dice.random());
            }
        }
        if self.looks.is_multiple_of(SAVE_IMAGES_EVERY) {
            for machine in self.machines.values_mut().filter(|it| it.is_running()) {
                machine.save_image();
            }
        }
    }

    /// Checks all replicas and their states now.
    pub(super) fn check_replicas(&mut self) -> Result<(), Violation> {
        self.observer
            .look(self.machines.values(), true, &self.failing_disks)
    }

    async fn carry_out(&mut self, todo: Action) -> Result<(), Violation> {
        match todo {
            Action::Fault => {
                if !self.splits.holds_faults() {
                    self.fault().await?;
                }
                let gap = self.dice.random_range(self.lab.plan.fault_gap.clone());
                let gap = gap + std::mem::take(&mut self.extra_gap);
                self.schedule(gap, Action::Fault);
            }
            Action::Start(node) => self.start(node).await?,
            Action::Heal(ways) => {
                for (from, to) in &ways {
                    self.lab.net.heal(*from, *to);
                }
                self.trace_fault(format!("healed: {ways:?}"));
            }
            Action::RestoreLinks(ways) => {
                for (from, to) in ways {
                    let link = self.lab.plan.link_between(from, to);
                    self.lab.net.set_link(from, to, link);
                }
            }
            Action::RestoreDisk(node) => {
                let sync = self.lab.plan.sync.clone();
                if let Some(machine) = self.machines.get_mut(&node) {
                    machine.pace.set(sync);
                    machine.set_full(false);
                    machine.state.set_stalled(false);
                }
            }
            Action::RestoreClock(node) => {
                if let Some(machine) = self.machines.get(&node) {
                    machine.clock.set_ahead(0);
                }
            }
            Action::Replace(node) => self.replace(node),
            Action::Join(join) => self.join(join),
            Action::Remove(node, reason) => self.remove(node, reason),
            Action::Undrain(node) => self.undrain(node),
            Action::StartCopy(name) => self.start_copy(name).await,
            Action::EndCopy(name) => self.end_copy(name),
            Action::Kill(node, fault) => self.kill_at_step(node, fault),
            Action::Split => self.request_split(),
        }
        Ok(())
    }

    /// Handles nodes that ended their own processes.
    fn ended_nodes(&mut self) -> Result<(), Violation> {
        let ended: Vec<(NodeId, Fatal)> = self
            .machines
            .values()
            .filter_map(|machine| Some((machine.node, machine.fatal()?)))
            .collect();
        for (node, fatal) in ended {
            self.trace_fault(format!("{node} ends: {fatal}"));
            let excused = self.failing_disks.contains(&node);
            let hurt = self.disk_losses.contains_key(&node);
            self.kill(node, None);
            match fatal {
                Fatal::Rebuild { .. } if hurt => {
                    self.lab.coverage.count("old disk refused by peers");
                    self.schedule(100, Action::Replace(node));
                }
                // The cluster has admitted the replacement already, and its answer is still on the way.
                Fatal::Removed if self.members.is_replaced(node) => {
                    self.lab
                        .coverage
                        .count("replaced node learned of its replacement");
                    self.schedule(100, Action::Replace(node));
                }
                Fatal::Removed if self.members.may_be_removed(node) => {
                    self.lab
                        .coverage
                        .count("removed node learned of its removal");
                }
                Fatal::Group { .. } | Fatal::Log { .. } | Fatal::NodeFiles { .. }
                    if excused || hurt =>
                {
                    self.lab.coverage.count("node ended by its disk");
                    let millis = self.dice.random_range(50..1500);
                    self.schedule(millis, Action::Start(node));
                }
                fatal => {
                    let text = format!("{node}: {fatal}");
                    return Err(Violation::new("a healthy node continues to run", text));
                }
            }
        }
        Ok(())
    }
}

/// An error with its causes.
pub(super) fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        text.push_str(": ");
        text.push_str(&next.to_string());
        cause = next.source();
    }
    text
}
