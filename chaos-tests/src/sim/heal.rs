//! The second phase of a run: all faults end, and the cluster must recover.
//!
//! Within ten virtual seconds, every node runs, each group has one leader and a full set of voters, and every shard
//! takes a write and shows it through every node. If a machine must be rebuilt, this may take longer. After that, all
//! moves must end (`moves.rs`), all replicas must reach the same index and the same state, and every session is read
//! once more for the oracle.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use interface::{NoPermit, ReadReply, ReadRequest, Sessions as _, WriteRequest};
use model::id::{GroupId, NodeId, RequestId, SessionId, SessionKey, TenantId, Version};
use model::placement::ShardTable;
use model::rebalance::REPLICAS;
use model::time::Clock as _;
use rand::RngExt as _;
use tokio::time::Instant;

use super::clients::{TENANT, new_session_id, op};
use super::lab::{Lab, region};
use super::members::Reason;
use super::plan::Style;
use super::record::{Change, Content, End, Op, Request};
use super::world::{Action, World};
use crate::invariants::Violation;

/// Time limit for the recovery.
const RECOVERY_LIMIT: Duration = Duration::from_secs(10);
/// Additional time if a machine must be rebuilt: the damage is found, the node is admitted and gets all replicas, and
/// the old id is removed.
const REBUILD_TIME: Duration = Duration::from_secs(50);
/// After this time, an old disk that no node has refused counts as intact.
const OLD_DISK_TIME: Duration = Duration::from_secs(6);
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The tenant of the writes that test the recovery. Its bill is not checked.
const PROBE_TENANT: TenantId = TenantId(2);

pub(super) fn not_recovered(what: String) -> Violation {
    Violation::new("the cluster recovers", what)
}

impl World {
    /// Ends all faults.
    pub(super) fn end_faults(&mut self) {
        self.trace_fault("all faults end".to_owned());
        self.lab.net.heal_all();
        self.awaited_step = None;
        self.unschedule(|todo| {
            !matches!(
                todo,
                Action::Start(_)
                    | Action::Replace(_)
                    | Action::Join(_)
                    | Action::Remove(_, Reason::NeverStarted)
            )
        });
        self.end_copies();
        self.end_moves();
        self.splits.awaited = None;
        let nodes = self.nodes();
        for from in &nodes {
            for to in &nodes {
                let link = self.lab.plan.link_between(*from, *to);
                self.lab.net.set_link(*from, *to, link);
            }
        }
        for node in nodes {
            let sync = self.lab.plan.sync.clone();
            if let Some(machine) = self.machines.get_mut(&node) {
                machine.clock.set_ahead(0);
                machine.pace.set(sync);
                machine.pace.stall(Instant::now());
                machine.log.end_faults();
                machine.node_files.end_faults();
                machine.set_full(false);
                machine.state.set_stalled(false);
                if !machine.is_running() && !self.is_scheduled(&Action::Start(node)) {
                    self.schedule(0, Action::Start(node));
                }
            }
        }
    }

    /// Ends all faults, and waits until the cluster serves.
    pub(super) async fn heal(&mut self) -> Result<(), Violation> {
        self.end_faults();
        let began = Instant::now();
        let rebuilds = !self.disk_losses.is_empty()
            || self.scrub_damaged().is_some()
            || matches!(self.lab.plan.style, Style::Members | Style::Steps);
        let mut forgiven = false;
        loop {
            let next = Instant::now() + CHECK_INTERVAL;
            self.until(next).await?;
            let problem = match self.problem() {
                Some(problem) => problem,
                None => match self.serves().await {
                    None => break,
                    Some(problem) => problem,
                },
            };
            if !forgiven && began.elapsed() >= OLD_DISK_TIME {
                forgiven = true;
                self.clear_harmless_losses()?;
            }
            let limit = if rebuilds {
                RECOVERY_LIMIT + REBUILD_TIME
            } else {
                RECOVERY_LIMIT
            };
            if began.elapsed() > limit {
                return Err(not_recovered(format!("after {limit:?}: {problem}")));
            }
        }
        let took = began.elapsed();
        self.trace_fault(format!("the cluster serves again after {took:?}"));
        Ok(())
    }

    /// A reason why the cluster is not complete, or `None`.
    fn problem(&mut self) -> Option<String> {
        let nodes: BTreeSet<NodeId> = self.machines.keys().copied().collect();
        if let Some(hurt) = self.disk_losses.keys().next() {
            return Some(format!("{hurt} is not replaced"));
        }
        if let Some(unsettled) = self.pending_change() {
            return Some(unsettled);
        }
        if let Some(node) = self.scrub_damaged() {
            return Some(format!("state of {node} is damaged"));
        }
        if let Some(down) = self.machines.values().find(|it| !it.is_running()) {
            return Some(format!("{} does not run", down.node));
        }
        let mut leaders: BTreeMap<GroupId, Vec<NodeId>> = BTreeMap::new();
        for machine in self.machines.values() {
            for replica in machine.host()?.inspect() {
                let leaders = leaders.entry(replica.group).or_default();
                if replica.ready {
                    leaders.push(machine.node);
                    if !are_enough(&replica.voters, &nodes) {
                        return Some(format!("{} has voters {:?}", replica.group, replica.voters));
                    }
                }
            }
        }
        let wrong = leaders.iter().find(|(_, leaders)| leaders.len() != 1);
        wrong.map(|(group, leaders)| format!("{group} is led by {leaders:?}"))
    }

    /// Writes to every shard, and reads the result through every node. Returns what does not work.
    async fn serves(&mut self) -> Option<String> {
        let endpoints = self.lab.all_endpoints();
        let table = self.lab.table(region());
        for number in 0..table.shards() {
            let group = super::lab::shard(number);
            let (session, request) = self.probe(&table, group);
            let (_, endpoint) = endpoints.get(usize::from(number) % endpoints.len().max(1))?;
            let not_after = endpoint.clock.now().plus(Duration::from_secs(1));
            let request = WriteRequest {
                not_after,
                ..request
            };
            if let Err(failure) = endpoint.service.write(request, &NoPermit).await {
                return Some(format!("{group} takes no write: {failure}"));
            }
            for (node, endpoint) in &endpoints {
                let read = ReadRequest {
                    known_versions: vec![Version::FIRST],
                    ..ReadRequest::new(PROBE_TENANT, session, Duration::from_secs(1))
                };
                match endpoint.service.read(read, &NoPermit).await {
                    Ok(ReadReply::Unchanged { .. }) => {}
                    other => {
                        let found = other.err().map_or_else(
                            || "another version".to_owned(),
                            |failure| failure.to_string(),
                        );
                        return Some(format!("{group} cannot be read through {node}: {found}"));
                    }
                }
            }
        }
        None
    }

    /// A new session in this shard, and the request that creates it.
    fn probe(&mut self, table: &ShardTable, group: GroupId) -> (SessionId, WriteRequest) {
        let session = loop {
            let session = new_session_id(&mut self.dice);
            if table.group_of(session, region()) == group {
                break session;
            }
        };
        let content = Content {
            name: "probe".to_owned(),
            tag: String::new(),
            expires: None,
        };

        let key = SessionKey::new(PROBE_TENANT, session);
        let id = RequestId(self.dice.random());
        let request =
            WriteRequest::new(key, id, self.lab.true_time(), op(&Change::Create(content)));
        (session, request)
    }

    /// The voters of each group, as its leader knows them.
    pub(super) fn voters(&self) -> BTreeMap<GroupId, Vec<NodeId>> {
        let hosts = self.machines.values().filter_map(|it| it.host());
        let replicas = hosts.flat_map(|host| host.inspect());
        let led = replicas.filter(|replica| replica.ready);
        led.map(|replica| (replica.facts.group, replica.facts.voters))
            .collect()
    }

    /// Waits until all replicas have applied the same index.
    pub(super) async fn converge(&mut self) -> Result<(), Violation> {
        let began = Instant::now();
        loop {
            let next = Instant::now() + CHECK_INTERVAL;
            self.until(next).await?;
            let mut applied: BTreeMap<GroupId, BTreeSet<_>> = BTreeMap::new();
            let voters = self.voters();
            for machine in self.machines.values() {
                for replica in machine.host().into_iter().flat_map(|host| host.inspect()) {
                    // A replica that has moved away gets no more entries.
                    let voters = voters.get(&replica.group);
                    let is_one = voters.is_none_or(|voters| voters.contains(&machine.node));
                    if !is_one && !replica.is_in_service && replica.group != GroupId::Meta {
                        continue;
                    }
                    applied
                        .entry(replica.group)
                        .or_default()
                        .insert((replica.applied, replica.log.last));
                }
            }
            let apart = applied.iter().find(|(_, applied)| applied.len() != 1);
            let Some((group, apart)) = apart else {
                // All replicas have the same index, so their states can be compared.
                return self.check_replicas();
            };
            if began.elapsed() > RECOVERY_LIMIT {
                return Err(not_recovered(format!(
                    "the replicas of {group} do not reach the same index: {apart:?}"
                )));
            }
        }
    }
}

/// Whether these voters are as placement wants them: existing machines, three of them if there are as many, and if
/// more, an odd number.
pub(super) fn are_enough(voters: &[NodeId], nodes: &BTreeSet<NodeId>) -> bool {
    let (count, wanted) = (voters.len(), REPLICAS.min(nodes.len()));
    (count == wanted || count > wanted && !count.is_multiple_of(2))
        && voters.iter().all(|node| nodes.contains(node))
}

/// Reads every session of the run once more. No fault is present any more, so each read must succeed.
pub(super) async fn last_reads(lab: &Arc<Lab>) -> Result<(), Violation> {
    let sessions: BTreeSet<SessionId> = lab.ops.lock().iter().map(|op| op.session).collect();
    let Some((node, endpoint)) = lab.all_endpoints().into_iter().next() else {
        return Err(not_recovered(
            "no node can be reached for the last reads".to_owned(),
        ));
    };
    for session in sessions {
        let began = lab.trace.now();
        let request = ReadRequest::new(TENANT, session, Duration::from_secs(3));
        let end = super::clients::read_end(lab, endpoint.service.read(request, &NoPermit).await);
        let op = Op {
            client: 0,
            node,
            session,
            kind: Request::Read,
            began,
            ended: lab.trace.now(),
            end,
        };
        let told = super::clients::describe(&op);
        lab.trace.record_text("client", told.clone());
        if matches!(op.end, End::Unavailable | End::Unknown) {
            return Err(not_recovered(format!(
                "a session cannot be read at the end: {told}"
            )));
        }
        lab.ops.lock().push(op);
    }
    Ok(())
}
