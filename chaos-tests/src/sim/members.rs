//! Nodes that join, leave, are replaced, or return at another address.
//!
//! This file also plays the operator, who may remove the wrong node while another one is lost for good. A fault is
//! counted when its effect is complete: the new node has started, or the removed one is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::id::{GroupId, NodeId, RequestId};
use model::meta::{MetaState, NodePhase};
use parking_lot::Mutex;
use raft::host::{ClusterChangeError, Host};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use storage::disk::CrashKeeps;

use super::faults::Fault;
use super::heal::are_enough;
use super::lab::region;
use super::machine::{Machine, address};
use super::world::{Action, DiskLoss, World, chain};
use crate::invariants::Violation;

/// First ports of machines that replace another one, and of all other machines that join or move.
const REPLACEMENT_PORT: u16 = 100;
const NEW_PORT: u16 = 1_000;
/// Upper bound of machines in a run that adds nodes.
const MAX_MACHINES: usize = 5;

/// A machine that asks to be admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Join {
    request: RequestId,
    port: u16,
    replaces: Option<NodeId>,
    first: FirstStart,
}

/// What happens to an admitted machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FirstStart {
    /// It starts.
    AtOnce,
    /// It dies before it learns that it was admitted, and asks again.
    AsksAgain,
    /// It dies after it has saved the answer, and starts later.
    Later,
    /// It is lost, and the operator removes the node.
    Never,
}

/// Why a node is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    /// The region needs one node less.
    Surplus,
    /// The operator removes the wrong node while another one is lost.
    Mistake,
    /// The same, with `force`.
    ForcedMistake,
    /// The node was admitted and never started.
    NeverStarted,
}

/// The cluster's answer to an operator or a machine.
enum Answer {
    Join(Join, Result<(NodeId, Box<MetaState>), ClusterChangeError>),
    Remove(NodeId, Reason, Result<(), ClusterChangeError>),
}

/// Nodes that join, leave or are replaced, and copies of machines.
#[derive(Default)]
pub(super) struct Members {
    /// Answers of the cluster that are not handled yet.
    answers: Arc<Mutex<Vec<Answer>>>,
    /// The request ids for the replacement of nodes.
    requests: BTreeMap<NodeId, RequestId>,
    /// For each lost machine, the new node that takes its place.
    places: BTreeMap<NodeId, NodeId>,
    /// Nodes that have joined the running cluster.
    joined: BTreeSet<NodeId>,
    /// Nodes that an operator asked to remove.
    pub(super) removals: BTreeSet<NodeId>,
    /// Admitted nodes whose machines are lost.
    never_started: BTreeSet<NodeId>,
    /// Copies of machines, by their names in the network.
    pub(super) copies: BTreeMap<NodeId, Machine>,
    /// Number of assigned ports.
    ports: u16,
}

impl Members {
    /// Whether the cluster was asked for a node in place of this one.
    pub(super) fn is_replaced(&self, node: NodeId) -> bool {
        self.requests.contains_key(&node)
    }

    /// Whether an operator asked to remove this node.
    pub(super) fn may_be_removed(&self, node: NodeId) -> bool {
        self.removals.contains(&node)
    }

    /// Whether this node is new and replaces another one.
    pub(super) fn takes_a_place(&self, node: NodeId) -> bool {
        self.places.values().any(|new| *new == node)
    }

    pub(super) fn next_port(&mut self) -> u16 {
        self.ports += 1;
        NEW_PORT + self.ports
    }
}

impl World {
    /// A running node that takes the requests of operators and new machines.
    pub(super) fn any_host(&mut self) -> Option<Arc<Host>> {
        let running = self.running();
        let through = running.choose(&mut self.dice)?;
        self.machines.get(through)?.host().cloned()
    }

    /// The cluster maps of the running nodes.
    pub(super) fn maps(&self) -> impl Iterator<Item = Arc<MetaState>> {
        let hosts = self.machines.values().filter_map(Machine::host);
        hosts.map(|host| Arc::clone(&host.map().borrow()))
    }

    /// Whether all machines run, all disks are intact, and no node is joining or leaving.
    pub(super) fn is_whole(&self) -> bool {
        let run = self.machines.values().all(Machine::is_running);
        let whole = self.disk_losses.is_empty() && self.failing_disks.is_empty();
        let damaged = self.machines.keys().any(|node| self.is_damaged(*node));
        run && whole && !damaged && self.pending_change().is_none()
    }

    /// Whether the cluster is complete, every shard has a leader, and nothing is scheduled.
    pub(super) fn is_calm(&self) -> bool {
        let mut shards = self.lab.shards().into_iter();
        self.only_fault_is_scheduled()
            && self.is_whole()
            && shards.all(|group| self.leader(group).is_some())
    }

    /// A reason why the members are still changing: a copy, a node without a machine, or one that is leaving.
    pub(super) fn pending_change(&self) -> Option<String> {
        if let Some(copy) = self.members.copies.keys().next() {
            return Some(format!("the copy {copy} still exists"));
        }
        if let Some(node) = self.members.never_started.first() {
            return Some(format!("{node} never started and is not removed yet"));
        }
        let leaves = |map: Arc<MetaState>| {
            let mut nodes = map.nodes.iter();
            let leaving = nodes.find(|(node, record)| {
                record.phase == NodePhase::Leaving && self.machines.contains_key(*node)
            });
            leaving.map(|(node, _)| *node)
        };
        let node = self.maps().find_map(leaves)?;
        Some(format!("{node} is still leaving"))
    }

    /// Injects a fault that changes the members.
    pub(super) async fn change_members(&mut self, fault: Fault) -> bool {
        match fault {
            Fault::AddNode => self.add_node(false),
            Fault::RemoveNode => self.remove_node(),
            Fault::RemoveWrongNode => self.remove_wrong_node(),
            Fault::Readdress => return self.readdress().await,
            _ => self.copy_machine(),
        }
        false
    }

    /// Adds a node. With `killed`, it dies between its admission and its first start.
    pub(super) fn add_node(&mut self, killed: bool) {
        if self.machines.len() + self.members.never_started.len() >= MAX_MACHINES {
            return;
        }
        let deaths = [FirstStart::AsksAgain, FirstStart::Later, FirstStart::Never];
        let first = if killed {
            *deaths.choose(&mut self.dice).expect("not empty")
        } else {
            FirstStart::AtOnce
        };
        let join = Join {
            request: RequestId(self.dice.random()),
            port: self.members.next_port(),
            replaces: None,
            first,
        };
        self.join(join);
    }

    /// Removes a random node, if the remaining ones can continue.
    fn remove_node(&mut self) {
        // Two remaining nodes can continue, but not if one of them is lost.
        let spare = self.machines.len() > 3 || self.dice.random_ratio(1, 4);
        if !spare || self.machines.len() < 3 || !self.is_whole() {
            return;
        }
        if let Some(node) = self.victim() {
            self.remove(node, Reason::Surplus);
        }
    }

    /// A machine is lost for good, and an operator removes another node by mistake. The lost one is replaced later.
    fn remove_wrong_node(&mut self) {
        if !self.is_calm() {
            return;
        }
        let Some(lost) = self.victim().filter(|node| self.may_lose_disk(*node)) else {
            return;
        };
        self.trace_fault(format!("the machine of {lost} is lost"));
        self.kill(lost, Some(CrashKeeps::Nothing));
        self.disk_losses.insert(lost, DiskLoss::Wiped);
        let lab = Arc::clone(&self.lab);
        if let Some(machine) = self.machines.get_mut(&lost) {
            machine.wipe(&lab);
        }
        let Some(wrong) = self.victim() else { return };
        // By then, the peers know that the lost node is silent.
        let millis = self.dice.random_range(2_000..=3_000);
        let reasons = [Reason::Mistake, Reason::Mistake, Reason::ForcedMistake];
        let reason = *reasons.choose(&mut self.dice).expect("not empty");
        self.schedule(millis, Action::Remove(wrong, reason));
        self.schedule(2 * millis, Action::Replace(lost));
        self.extra_gap = 2 * millis;
    }

    /// Whether a node knows the addresses of all others. The simulation has no DNS names that nodes could resolve
    /// again, so two nodes that move at the same time would not find each other.
    fn knows_addresses(&self, node: NodeId) -> bool {
        let host = self.machines.get(&node).and_then(Machine::host);
        let Some(map) = host.map(|host| Arc::clone(&host.map().borrow())) else {
            return false;
        };
        let mut others = self.machines.values().filter(|other| other.node != node);
        others.all(|other| {
            let known = map.nodes.get(&other.node);
            known.is_some_and(|known| known.address.peer == address(other.address).peer)
        })
    }

    /// Ends a node, and starts it later at another port.
    async fn readdress(&mut self) -> bool {
        let Some(node) = self.victim().filter(|node| self.knows_addresses(*node)) else {
            return false;
        };
        let stops = self.dice.random_ratio(1, 2);
        let port = self.members.next_port();
        let lab = Arc::clone(&self.lab);
        if stops && let Some(machine) = self.machines.get_mut(&node) {
            machine.stop(&lab).await;
        }
        self.kill(node, None);
        if let Some(machine) = self.machines.get_mut(&node) {
            machine.address = port;
        }
        self.trace_fault(format!("{node} moves to port {port}"));
        self.start_later(node);
        true
    }

    /// Asks the cluster for a node in place of this one.
    pub(super) fn replace(&mut self, old: NodeId) {
        let Some(host) = self.any_host() else {
            return self.schedule(300, Action::Replace(old));
        };
        let random = RequestId(self.dice.random());
        let request = *self.members.requests.entry(old).or_insert(random);
        let number = u16::try_from(old.0).expect("ids fit in a port number");
        let join = Join {
            request,
            port: REPLACEMENT_PORT + number,
            replaces: Some(old),
            first: FirstStart::AtOnce,
        };
        self.ask_to_join(host, join);
    }

    /// Asks the cluster to admit a machine.
    pub(super) fn join(&mut self, join: Join) {
        match self.any_host() {
            Some(host) => self.ask_to_join(host, join),
            None => self.schedule(300, Action::Join(join)),
        }
    }

    fn ask_to_join(&self, host: Arc<Host>, join: Join) {
        let answers = Arc::clone(&self.members.answers);
        self.lab.tasks.spawn(async move {
            let granted =
                host.admit_for_test(join.request, region(), address(join.port), join.replaces);
            let granted = granted.await.map(|(node, meta)| (node, Box::new(meta)));
            answers.lock().push(Answer::Join(join, granted));
        });
    }

    /// Asks the cluster to remove a node.
    pub(super) fn remove(&mut self, node: NodeId, reason: Reason) {
        let Some(host) = self.any_host() else {
            return self.schedule(500, Action::Remove(node, reason));
        };
        self.trace_fault(format!("{node} is to be removed: {reason:?}"));
        // The node may be removed even if there is no answer.
        self.members.removals.insert(node);
        let answers = Arc::clone(&self.members.answers);
        self.lab.tasks.spawn(async move {
            let removed = host.remove(node, reason == Reason::ForcedMistake).await;
            answers.lock().push(Answer::Remove(node, reason, removed));
        });
    }

    /// Handles the answers of the cluster, and follows replacements and removals.
    pub(super) async fn follow_members(&mut self) -> Result<(), Violation> {
        let answers = std::mem::take(&mut *self.members.answers.lock());
        for answer in answers {
            match answer {
                Answer::Join(join, Ok((node, meta))) => self.admitted(join, node, *meta).await?,
                Answer::Join(join, Err(error)) => self.not_admitted(join, &error),
                Answer::Remove(node, reason, answer) => {
                    self.removal_answered(node, reason, &answer);
                }
            }
        }
        self.settle_places();
        self.settle_removals();
        self.look_at_copies();
        Ok(())
    }

    /// Starts an admitted node, or lets its machine die.
    async fn admitted(
        &mut self,
        join: Join,
        node: NodeId,
        meta: MetaState,
    ) -> Result<(), Violation> {
        if join.first == FirstStart::AsksAgain {
            self.trace_fault(format!("a machine dies before it hears that it is {node}"));
            self.lab.coverage.count(&Fault::KillBeforeStart.name());
            let first = FirstStart::AtOnce;
            let millis = self.dice.random_range(0..=2_000);
            self.schedule(millis, Action::Join(Join { first, ..join }));
            return Ok(());
        }
        if !self.members.joined.insert(node) {
            return Ok(());
        }
        if join.first == FirstStart::Never {
            self.trace_fault(format!("{node} is lost before it starts"));
            self.lab.coverage.count(&Fault::KillBeforeStart.name());
            self.members.never_started.insert(node);
            let millis = self.dice.random_range(500..=4_000);
            self.schedule(millis, Action::Remove(node, Reason::NeverStarted));
            return Ok(());
        }
        if let Some(old) = join.replaces {
            self.trace_fault(format!("{node} takes the place of {old}"));
            self.lab.coverage.count("node replaced");
            // The old node may still run, because an old disk is refused only when it connects to a peer.
            self.kill(old, None);
            self.machines.remove(&old);
            self.unschedule(|todo| *todo == Action::Start(old));
            self.members.places.insert(old, node);
        } else {
            self.trace_fault(format!("{node} joins"));
            self.lab.coverage.count(&Fault::AddNode.name());
        }
        let machine = Machine::new(&self.lab, node, join.port);
        let left = raft::host::save_joined_map(&machine.node_files, node, meta);
        if let Err(error) = left {
            let text = error.to_string();
            return Err(Violation::new("an empty disk can be written", text));
        }
        self.machines.insert(node, machine);
        if join.first == FirstStart::Later {
            self.trace_fault(format!("{node} dies before it starts"));
            self.kill(node, Some(CrashKeeps::Nothing));
            self.lab.coverage.count(&Fault::KillBeforeStart.name());
            self.start_later(node);
            return Ok(());
        }
        self.start(node).await
    }

    fn not_admitted(&mut self, join: Join, error: &ClusterChangeError) {
        if let (Some(old), ClusterChangeError::Refused(_)) = (join.replaces, error)
            && self.removed().contains(&old)
        {
            // An operator has already removed the node, so there is nothing to replace.
            return self.switch_off(old);
        }
        let again = join.replaces.map_or(Action::Join(join), Action::Replace);
        self.schedule(300, again);
    }

    fn removal_answered(
        &mut self,
        node: NodeId,
        reason: Reason,
        answer: &Result<(), ClusterChangeError>,
    ) {
        if matches!(reason, Reason::Mistake | Reason::ForcedMistake) {
            self.lab.coverage.count(&Fault::RemoveWrongNode.name());
            if let Err(ClusterChangeError::Refused(_)) = answer {
                self.lab.coverage.count("mistaken removal refused");
            }
        }
        if let Err(error) = answer {
            self.trace_fault(format!("{node} is not removed: {}", chain(error)));
            if reason == Reason::NeverStarted {
                self.schedule(500, Action::Remove(node, reason));
            }
        }
    }

    /// A loss ends when the machine votes in no group and every group certainly has enough voters. A cluster that began
    /// with five voters has three while it has fewer than five nodes.
    fn settle_places(&mut self) {
        let placed: Vec<NodeId> = self
            .members
            .places
            .keys()
            .filter(|old| self.is_placed(**old))
            .copied()
            .collect();
        for old in placed {
            self.members.places.remove(&old);
            self.disk_losses.remove(&old);
            self.trace_fault(format!("{old} is replaced"));
        }
    }

    /// Whether every group has enough voters without this machine.
    fn is_placed(&self, old: NodeId) -> bool {
        let mut nodes: BTreeSet<NodeId> = self.machines.keys().copied().collect();
        nodes.remove(&old);
        // The shards, the meta group and the directory.
        let groups = self.lab.shards().len() + 2;
        let mut placed: BTreeMap<GroupId, bool> = BTreeMap::new();
        for machine in self.machines.values() {
            let Some(host) = machine.host() else { continue };
            for replica in host.inspect().iter().filter(|replica| replica.ready) {
                let enough = replica.is_membership_settled && are_enough(&replica.voters, &nodes);
                placed.insert(replica.group, enough);
            }
        }
        placed.len() == groups && placed.values().all(|there| *there)
    }

    /// Nodes that the cluster has removed.
    fn removed(&self) -> BTreeSet<NodeId> {
        self.maps().flat_map(|map| map.removed.clone()).collect()
    }

    /// Switches off the machines of removed nodes.
    fn settle_removals(&mut self) {
        if self.members.removals.is_empty() {
            return;
        }
        let removed = self.removed();
        self.members
            .never_started
            .retain(|node| !removed.contains(node));
        let removals = self.members.removals.intersection(&removed);
        let there =
            |node: &&NodeId| self.machines.contains_key(*node) && !self.members.is_replaced(**node);
        let gone: Vec<NodeId> = removals.filter(there).copied().collect();
        for node in gone {
            self.switch_off(node);
            self.lab.coverage.count(&Fault::RemoveNode.name());
        }
    }

    fn switch_off(&mut self, node: NodeId) {
        self.kill(node, None);
        self.machines.remove(&node);
        self.disk_losses.remove(&node);
        self.unschedule(|todo| [Action::Start(node), Action::Replace(node)].contains(todo));
        self.trace_fault(format!("{node} is removed"));
    }
}
