//! The end of a run with several regions: all faults end, and no acknowledged write may be missing.
//!
//! Within [`RECOVERY_LIMIT`], all nodes run, each group has a leader, and no region counts as lost. When the users have
//! stopped, all copies catch up. Then each session must live in one region, and every node must show the same content
//! of it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use interface::{Failure, NoPermit, ReadReply, Refused, Sessions as _};
use model::id::{GroupId, NodeId, RegionId, SessionKey, TenantId, Version};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::history::{Marks, marks_of};
use super::users::read_request;
use crate::invariants::Violation;
use crate::sim::lab::{Endpoint, Lab};
use crate::sim::world::World;

/// Time limit for the recovery. A region that returns must first catch up with the sessions that others took over.
const RECOVERY_LIMIT: Duration = Duration::from_secs(60);
/// Time limit for copies to catch up after the last write.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(30);
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Time limit for a read.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

fn violation(id: &'static str, text: String) -> Violation {
    Violation { id, text }
}

impl World {
    /// Ends all faults, and waits until all regions serve and no split is under way.
    pub(super) async fn heal_regions(&mut self) -> Result<(), Violation> {
        self.end_faults();
        self.lab.regions.master_keys.complete();
        self.until_solved(
            "all regions serve again",
            RECOVERY_LIMIT,
            Self::problem_of_regions,
        )
        .await?;
        self.until_splits_end().await
    }

    /// Lets this time pass.
    pub(in crate::sim) async fn pass(&mut self, time: Duration) -> Result<(), Violation> {
        self.until(Instant::now() + time).await
    }

    /// Waits until there is no problem. One that outlasts `limit` violates the rule.
    pub(in crate::sim) async fn until_solved(
        &mut self,
        rule: &'static str,
        limit: Duration,
        mut problem: impl FnMut(&Self) -> Option<String>,
    ) -> Result<(), Violation> {
        let began = Instant::now();
        loop {
            self.pass(CHECK_INTERVAL).await?;
            let Some(problem) = problem(self) else { break };
            if began.elapsed() > limit {
                return Err(violation(rule, format!("after {limit:?}: {problem}")));
            }
        }
        self.trace_fault(format!("{rule}: after {:?}", began.elapsed()));
        Ok(())
    }

    /// Waits for users that were stopped, and for a backup.
    pub(super) async fn until_users_end(
        &mut self,
        users: &mut JoinSet<()>,
    ) -> Result<(), Violation> {
        self.until_solved("every request ends", super::END_TIMEOUT, |world| {
            while users.try_join_next().is_some() {}
            let is_busy = !users.is_empty() || world.lab.regions.backing_up.lock().is_some();
            is_busy.then(|| format!("{} users are still waiting", users.len()))
        })
        .await
    }

    /// A reason why the cluster is not complete, or `None`.
    fn problem_of_regions(&self) -> Option<String> {
        for machine in self.machines.values() {
            let Some(host) = machine.host() else {
                return Some(format!("{} does not run", machine.node));
            };
            let map = Arc::clone(&host.map().borrow());
            let lost = |region: &RegionId| map.region_state(*region).lost.is_some();
            if let Some(lost) = self.lab.plan.all_regions().into_iter().find(lost) {
                return Some(format!(
                    "region {} is lost, as {} knows",
                    lost.get(),
                    machine.node
                ));
            }
        }
        let map = self.maps().next()?;
        let mut groups = map.replicas.keys().copied().chain([GroupId::Meta]);
        let leaderless = groups.find(|group| self.leads(*group).is_none());
        leaderless.map(|group| format!("{group} has no leader"))
    }

    /// The node that leads this group.
    pub(in crate::sim) fn leads(&self, group: GroupId) -> Option<NodeId> {
        let mut machines = self.machines.values();
        let leads = |host: &Arc<raft::host::Host>| {
            let mut replicas = host.inspect().into_iter();
            replicas.any(|replica| replica.group == group && replica.ready)
        };
        let leader = machines.find(|machine| machine.host().is_some_and(leads));
        leader.map(|machine| machine.node)
    }

    /// Counts the lost regions in the cluster map.
    pub(super) fn count_losses(&self) {
        let Some(host) = self.machines.values().find_map(|it| it.host()) else {
            return;
        };
        let map = Arc::clone(&host.map().borrow());
        for region in self.lab.plan.all_regions() {
            let losses = map.region_state(region).losses;
            if losses > 0 {
                let what = "region was lost, taken over, and is back";
                self.lab.coverage.add(what, losses.into());
            }
        }
    }

    /// Waits until each region has all changes of the others.
    pub(super) async fn until_copies_catch_up(&mut self) -> Result<(), Violation> {
        let began = Instant::now();
        loop {
            self.until(Instant::now() + CHECK_INTERVAL).await?;
            let endpoints = self.lab.all_endpoints();
            let mut behind = None;
            for (node, endpoint) in endpoints {
                match endpoint.service.homes().await {
                    Err(failure) => {
                        behind = Some(format!("{node} does not report its copies: {failure}"));
                    }
                    Ok(status) => {
                        let mut others = status.following.into_iter();
                        if let Some((to, follow)) = others.find(|(_, follow)| follow.backlog > 0) {
                            behind = Some(format!(
                                "{to} lacks {} changes of shards that {node} leads",
                                follow.backlog
                            ));
                        }
                    }
                }
            }
            match behind {
                None => return Ok(()),
                Some(behind) if began.elapsed() > CATCH_UP_LIMIT => {
                    let text = format!("after {CATCH_UP_LIMIT:?}: {behind}");
                    return Err(violation("copies catch up", text));
                }
                Some(_) => {}
            }
        }
    }

    /// Checks that each session lives in one region.
    pub(super) fn check_single_home(&self) -> Result<(), Violation> {
        let mut homes: BTreeMap<SessionKey, GroupId> = BTreeMap::new();
        let hosts = self.machines.values().filter_map(|machine| machine.host());
        let led = hosts.flat_map(|host| host.inspect());
        for replica in led.filter(|replica| replica.ready) {
            let living = replica.live_sessions().map_err(|error| {
                violation(
                    "the state can be read",
                    format!("{}: {error}", replica.group),
                )
            })?;
            for key in living {
                if let Some(other) = homes.insert(key, replica.group)
                    && other != replica.group
                {
                    let text = format!("{} lives in {other} and in {}", key.session, replica.group);
                    return Err(violation("a session lives in one region", text));
                }
            }
        }
        Ok(())
    }
}

/// The version and the writes that a node shows of a session. `None` if the session does not exist.
type Shown = Option<(Version, Marks)>;

/// Whether a later answer agrees with an earlier one, without a write between them. The session may have moved, which
/// changes only its epoch.
fn agrees(before: &Shown, after: &Shown) -> bool {
    match (before, after) {
        (Some((first, known)), Some((then, marks))) => first <= then && known == marks,
        (None, None) => true,
        _ => false,
    }
}

/// Reads a session through a node, and adds the answer to the history.
async fn read(lab: &Lab, endpoint: &Endpoint, key: SessionKey) -> Result<Shown, Failure> {
    let asked = lab.trace.now();
    let request = read_request(key.tenant, key.session, READ_TIMEOUT);
    match endpoint.service.read(request, &NoPermit).await {
        Ok(ReadReply::Found { stored, .. }) => {
            lab.regions.history.lock().shown(&stored, Some(asked));
            Ok(Some((stored.version, marks_of(&stored))))
        }
        Ok(ReadReply::Unchanged { .. }) | Err(Failure::Refused(Refused::NotFound)) => {
            lab.regions.history.lock().absent(key.session, asked);
            Ok(None)
        }
        Err(failure) => Err(failure),
    }
}

/// The writes in a session's conflicts, and the newest version at which a conflict ends with a deletion.
async fn conflicts(
    lab: &Lab,
    endpoint: &Endpoint,
    key: SessionKey,
) -> Result<(Marks, Option<Version>), Failure> {
    let (mut marks, mut ended_at) = (Marks::new(), None);
    for differing in endpoint
        .service
        .conflicts(key.tenant, key.session, READ_TIMEOUT)
        .await?
    {
        lab.coverage.count("lost branch stayed as a conflict");
        if differing.written.is_none() {
            ended_at = ended_at.max(Some(differing.version));
            continue;
        }
        let mut request = read_request(key.tenant, key.session, READ_TIMEOUT);
        request.revision = Some(differing.version);
        if let ReadReply::Found { stored, .. } = endpoint.service.read(request, &NoPermit).await? {
            lab.regions.history.lock().shown(&stored, None);
            marks.extend(marks_of(&stored));
        }
    }
    Ok((marks, ended_at))
}

/// Reads each session through each node, and compares the result with the acknowledged writes.
///
/// # Errors
/// A node cannot answer, or a rule is violated.
pub(super) async fn last_reads(lab: &Arc<Lab>) -> Result<(), Violation> {
    let tenants = lab.regions.tenants.lock().clone();
    let sessions = lab.regions.history.lock().sessions();
    for (session, story) in sessions {
        let tenant = tenants.get(story.tenant).copied();
        let tenant = tenant.unwrap_or(TenantId::DEFAULT);
        let key = SessionKey::new(tenant, session);
        let failed = |node: NodeId, failure: Failure| {
            let text = format!("{session} through {node}: {failure}");
            violation("every node shows each session", text)
        };
        let mut first: Option<(NodeId, Shown)> = None;
        for (node, endpoint) in lab.all_endpoints() {
            let shown = read(lab, &endpoint, key).await;
            let shown = shown.map_err(|failure| failed(node, failure))?;
            match &first {
                None => {
                    let found = match &shown {
                        None => (Marks::new(), None),
                        Some(_) => conflicts(lab, &endpoint, key)
                            .await
                            .map_err(|failure| failed(node, failure))?,
                    };
                    let current = shown.as_ref().map(|(_, marks)| marks);
                    let mut history = lab.regions.history.lock();
                    history.ended(session, current, &found.0, found.1);
                    drop(history);
                    first = Some((node, shown));
                }
                Some((other, known)) if !agrees(known, &shown) => {
                    let text = format!("{session}: {other} shows {known:?}, and {node} {shown:?}");
                    return Err(violation("every node shows each session", text));
                }
                Some(_) => {}
            }
        }
    }
    lab.regions.history.lock().check(true)
}
