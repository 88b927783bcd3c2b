//! Users in all regions. They share the sessions of three tenants, write and read them, and ask for moves.
//!
//! A user sends its requests to a node of its own region, or to another region while none of these nodes runs.
//! Sometimes a user reads one session many times in a row. Then the session should move to the user's region by itself.

use std::sync::Arc;
use std::time::Duration;

use interface::{
    Consistency, Failure, NoPermit, ReadReply, ReadRequest, Refused, Sessions as _, WriteOp,
    WriteRequest,
};
use model::codec::Blob;
use model::id::{NodeId, RegionId, RequestId, SessionId, Slot, TenantId};
use model::meta::TenantChange;
use model::tenant::replication::{FailoverMode, ReplicationMode, SilentSuccessor};
use model::tenant::service::Tenancy as _;
use model::tenant::{Policy, ReplicationSettings, Retention};
use model::time::Clock as _;
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::history::FIELD;
use super::reserved;
use crate::sim::lab::{Endpoint, Lab};
use crate::sim::large::often_large;

/// The setting for copies of each tenant.
pub(super) const TENANTS: [ReplicationMode; 3] = [
    ReplicationMode::None,
    ReplicationMode::Geo,
    ReplicationMode::GeoSync,
];
/// How long after its time limit a request may be answered.
const OVERTIME: Duration = Duration::from_secs(5);
/// Time limit for a move.
const MOVE_TIMEOUT: Duration = Duration::from_secs(8);
/// Number of reads in a row after which a session should have moved.
const READS_IN_A_ROW: u32 = 30;

/// A session that users share, and whether a user asked for a move of it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shared {
    /// Position of the tenant in [`TENANTS`].
    tenant: usize,
    /// `None` while the session is not created yet, or is deleted.
    session: Option<SessionId>,
    asked_to_move: bool,
}

/// The outcome of a write.
enum End {
    Done(Box<interface::WriteReply>),
    /// The write changed nothing.
    Refused(Option<Refused>),
    Unknown,
}

/// Creates the tenants of the run. It can be repeated after a failure.
///
/// # Errors
/// The cluster cannot do it now.
pub(super) async fn make_tenants(lab: &Lab, endpoint: &Endpoint) -> Result<(), Failure> {
    // First, because a tenant that could use the region keeps its copies there until the other regions have theirs.
    reserved::reserve(lab, endpoint).await?;
    for (place, mode) in TENANTS.into_iter().enumerate() {
        let name = format!("tenant-{place}");
        let tenant = match endpoint.service.tenancy().tenant_named(&name).await? {
            Some(tenant) => tenant,
            None => {
                let (title, plan) = (name.clone(), "payg".to_owned());
                endpoint
                    .service
                    .tenancy()
                    .make_tenant(name, title, plan, Vec::new())
                    .await?
            }
        };
        let copies = ReplicationSettings {
            mode,
            when_silent: SilentSuccessor::Stop,
            count: model::tagged::Added(None),
            failover: match mode {
                ReplicationMode::None => FailoverMode::Manual,
                ReplicationMode::Geo | ReplicationMode::GeoSync => FailoverMode::Automatic,
            },
        };
        let change = TenantChange::Replication(copies);
        endpoint
            .service
            .tenancy()
            .change_tenant(tenant.id, change)
            .await?;
        let mut tenants = lab.regions.tenants.lock();
        if tenants.len() == place {
            tenants.push(tenant.id);
        }
    }
    let mut shared = lab.regions.shared.lock();
    for place in 0..lab.plan.sessions.max(TENANTS.len()) {
        shared.push(Shared {
            tenant: place % TENANTS.len(),
            session: None,
            asked_to_move: false,
        });
    }
    Ok(())
}

/// A linearizable read.
pub(super) const fn read_request(
    tenant: TenantId,
    session: SessionId,
    timeout: Duration,
) -> ReadRequest {
    ReadRequest {
        tenant,
        session,
        consistency: Consistency::Linearizable,
        at_least: None,
        known_versions: Vec::new(),
        timeout,
        scope: None,
        is_cached_load: model::tagged::Added(false),
        unbilled: model::tagged::Added(false),
        revision: None,
    }
}

/// A user.
pub(super) struct User {
    pub(super) lab: Arc<Lab>,
    pub(super) region: RegionId,
    pub(super) dice: StdRng,
    pub(super) stop: CancellationToken,
}

impl User {
    /// Sends operations until the user is stopped.
    pub(super) async fn run(mut self) {
        while !self.stop.is_cancelled() {
            let think = self.dice.random_range(self.lab.plan.think.clone());
            sleep(Duration::from_millis(think)).await;
            let count = self.lab.regions.shared.lock().len();
            let place = self.dice.random_range(0..count.max(1));
            let shared = self.lab.regions.shared.lock().get(place).copied();
            let (Some(shared), Some(endpoint)) = (shared, self.endpoint()) else {
                continue;
            };
            let Some(session) = shared.session else {
                self.create(place, shared.tenant, &endpoint).await;
                continue;
            };
            match self.dice.random_range(0..1000) {
                0..=479 => self.write(session, shared.tenant, endpoint).await,
                480..=899 => {
                    let is_local = self.dice.random_ratio(1, 4);
                    self.read(session, shared.tenant, &endpoint, is_local).await;
                }
                900..=939 => self.request_move(place, session, &endpoint).await,
                940..=979 => self.use_often(place, session).await,
                _ => self.delete(place, session, &endpoint).await,
            }
        }
    }

    /// The node for the next request.
    fn endpoint(&mut self) -> Option<Endpoint> {
        let endpoints = self.lab.endpoints.lock();
        let is_near = |node: &&NodeId| self.lab.plan.region_of(**node) == self.region;
        let near: Vec<NodeId> = endpoints.keys().filter(is_near).copied().collect();
        let node = near.choose(&mut self.dice).copied();
        let node = node.or_else(|| {
            let all: Vec<NodeId> = endpoints.keys().copied().collect();
            all.choose(&mut self.dice).copied()
        });
        endpoints.get(&node?).cloned()
    }

    fn tenant(&self, place: usize) -> TenantId {
        let tenants = self.lab.regions.tenants.lock();
        tenants.get(place).copied().unwrap_or(TenantId::DEFAULT)
    }

    fn request(&mut self, tenant: usize, session: SessionId, op: WriteOp) -> WriteRequest {
        WriteRequest {
            tenant: self.tenant(tenant),
            session,
            request: RequestId(self.dice.random()),
            not_after: self.lab.true_time(),
            op,
            if_match: None,
            idempotency: None,
            want_document: self.dice.random_ratio(1, 2),
            policy: Policy {
                retention: Retention {
                    revisions: Some(2),
                    ..Retention::NONE
                },
                ..Policy::default()
            },
            options: Default::default(),
            scope: None,
        }
    }

    async fn create(&mut self, place: usize, tenant: usize, endpoint: &Endpoint) {
        let slot = Slot::wrapping(self.dice.random_range(0..Slot::COUNT));
        let born = endpoint
            .service
            .nearest(&|region| !reserved::bars(&self.lab, tenant, region));
        let session = SessionId::new(born, slot, self.dice.random());
        let mark = {
            let mut history = self.lab.regions.history.lock();
            let mode = TENANTS.get(tenant).copied().unwrap_or_default();
            history.begin(session, tenant, mode);
            history.sent(session)
        };
        let op = WriteOp::Create(often_large(&body(mark)));
        let request = self.request(tenant, session, op);
        if self.send(endpoint.clone(), request, Some(mark)).await {
            let mut shared = self.lab.regions.shared.lock();
            if let Some(shared) = shared.get_mut(place).filter(|it| it.session.is_none()) {
                (shared.session, shared.asked_to_move) = (Some(session), false);
            }
        }
    }

    async fn write(&mut self, session: SessionId, tenant: usize, endpoint: Endpoint) {
        let mark = self.lab.regions.history.lock().sent(session);
        let request = self.request(tenant, session, WriteOp::Patch(body(mark)));
        self.send(endpoint, request, Some(mark)).await;
    }

    async fn delete(&mut self, place: usize, session: SessionId, endpoint: &Endpoint) {
        let (tenant, now) = {
            let mut all = self.lab.regions.shared.lock();
            let shared = all.get_mut(place).filter(|it| it.session == Some(session));
            let Some(shared) = shared else { return };
            shared.session = None;
            (shared.tenant, self.lab.trace.now())
        };
        let history = &self.lab.regions.history;
        history.lock().deleted(session, now, false);
        let request = self.request(tenant, session, WriteOp::Delete);
        if self.send(endpoint.clone(), request, None).await {
            let now = self.lab.trace.now();
            self.lab.regions.history.lock().deleted(session, now, true);
        }
    }

    /// Sends a write, and records its outcome. While the outcome is unknown, it may be repeated through another node.
    /// Returns whether it was applied.
    async fn send(
        &mut self,
        endpoint: Endpoint,
        mut request: WriteRequest,
        mark: Option<u64>,
    ) -> bool {
        let (session, asked) = (request.session, self.lab.trace.now());
        let budget = Duration::from_millis(self.dice.random_range(1_000..=9_000));
        request.not_after = endpoint.clock.now().plus(budget);
        let mut end = self.ask(&endpoint, &request, budget).await;
        if matches!(end, End::Unknown)
            && self.dice.random_ratio(1, 2)
            && let Some(other) = self.endpoint()
        {
            self.lab.coverage.count("write sent again");
            request.not_after = other.clock.now().plus(budget);
            // If this try changes nothing, the effect of the first one is still unknown.
            end = match self.ask(&other, &request, budget).await {
                End::Refused(_) => End::Unknown,
                end => end,
            };
        }
        let now = self.lab.trace.now();
        self.lab.coverage.count("operations");
        let mut history = self.lab.regions.history.lock();
        let (word, is_done) = match end {
            End::Done(reply) => {
                if let Some(mark) = mark {
                    history.acknowledged(session, mark, now, reply.version);
                }
                if let Some(stored) = &reply.stored {
                    history.shown(stored, Some(asked));
                }
                (format!("done, {}", reply.version), true)
            }
            End::Refused(why) => {
                if let Some(mark) = mark {
                    history.refused(session, mark);
                }
                if why == Some(Refused::NotFound) {
                    history.absent(session, asked);
                }
                (format!("nothing was changed: {why:?}"), false)
            }
            End::Unknown => ("unknown".to_owned(), false),
        };
        drop(history);
        self.tell(
            session,
            &format!("write {mark:?} asked at {asked:?}: {word}"),
        );
        is_done
    }

    /// Adds an operation to the trace.
    fn tell(&self, session: SessionId, text: &str) {
        let from = self.region.get();
        self.lab
            .trace
            .record_text("client", format!("from region {from}, {session}: {text}"));
    }

    async fn ask(&self, endpoint: &Endpoint, request: &WriteRequest, budget: Duration) -> End {
        let answer = timeout(
            budget + OVERTIME,
            endpoint.service.write(request.clone(), &NoPermit),
        );
        let answer = tokio::select! {
            biased;
            () = endpoint.dead.cancelled() => return End::Unknown,
            answer = answer => answer,
        };
        let wrong = |text: String| {
            let mut history = self.lab.regions.history.lock();
            history.wrong(request.session, &text);
            End::Unknown
        };
        match answer {
            Err(_elapsed) => wrong(format!(
                "a write had no answer {OVERTIME:?} after its time limit"
            )),
            Ok(Ok(reply)) => End::Done(Box::new(reply)),
            Ok(Err(Failure::Unknown)) => End::Unknown,
            Ok(Err(failure @ Failure::Damaged)) => wrong(failure.to_string()),
            Ok(Err(Failure::Refused(
                why @ (Refused::NotFound | Refused::TooManyRequests { .. }),
            ))) => End::Refused(Some(why)),
            Ok(Err(Failure::Refused(why))) => wrong(format!("a write was refused: {why}")),
            Ok(Err(
                Failure::Unavailable { .. }
                | Failure::RegionLease
                | Failure::DiskFull
                | Failure::Upgrading,
            )) => End::Refused(None),
        }
    }

    async fn read(
        &mut self,
        session: SessionId,
        tenant: usize,
        endpoint: &Endpoint,
        is_local: bool,
    ) {
        let budget = Duration::from_millis(self.dice.random_range(500..=4_000));
        let mut request = read_request(self.tenant(tenant), session, budget);
        if is_local {
            request.consistency = Consistency::Local;
        }
        let asked = self.lab.trace.now();
        let answer = timeout(budget + OVERTIME, endpoint.service.read(request, &NoPermit));
        let answer = tokio::select! {
            biased;
            () = endpoint.dead.cancelled() => return,
            answer = answer => answer,
        };
        self.lab.coverage.count("operations");
        let mut history = self.lab.regions.history.lock();
        let word = match answer {
            Err(_elapsed) => {
                let text = format!("a read had no answer {OVERTIME:?} after its time limit");
                history.wrong(session, &text);
                text
            }
            Ok(Ok(ReadReply::Found { stored, .. })) => {
                history.shown(&stored, (!is_local).then_some(asked));
                stored.version.to_string()
            }
            Ok(Ok(ReadReply::Unchanged { .. })) => "unchanged".to_owned(),
            Ok(Err(failure)) => {
                match &failure {
                    Failure::Refused(Refused::NotFound) if !is_local => {
                        history.absent(session, asked);
                    }
                    Failure::Damaged => history.wrong(session, &failure.to_string()),
                    _ => {}
                }
                failure.to_string()
            }
        };
        drop(history);
        self.tell(
            session,
            &format!("read, local: {is_local}, asked at {asked:?}: {word}"),
        );
    }

    /// Asks for a move of the session to a random region.
    async fn request_move(&mut self, place: usize, session: SessionId, endpoint: &Endpoint) {
        let regions = self.lab.plan.all_regions();
        let to = regions.choose(&mut self.dice).copied();
        let to = to.unwrap_or(self.region);
        let tenant = {
            let mut all = self.lab.regions.shared.lock();
            let shared = all.get_mut(place).filter(|it| it.session == Some(session));
            let Some(shared) = shared else { return };
            shared.asked_to_move = true;
            shared.tenant
        };
        let moved = endpoint
            .service
            .relocate(self.tenant(tenant), session, to, MOVE_TIMEOUT);
        let moved = tokio::select! {
            biased;
            () = endpoint.dead.cancelled() => return,
            moved = moved => moved,
        };
        if moved.is_ok() {
            self.lab.coverage.count("session moved by request");
        }
        let moved = moved.map_or_else(|failure| failure.to_string(), |at| at.to_string());
        self.tell(session, &format!("move to region {}: {moved}", to.get()));
    }

    /// Reads one session many times in a row. If no region is lost and no user asked for a move, only this can move it.
    async fn use_often(&mut self, place: usize, session: SessionId) {
        let epoch = |user: &Self| {
            let history = user.lab.regions.history.lock();
            history.epoch(session)
        };
        let before = epoch(self);
        for _ in 0..READS_IN_A_ROW {
            let shared = self.lab.regions.shared.lock().get(place).copied();
            let shared = shared.filter(|it| it.session == Some(session));
            let (Some(shared), Some(endpoint)) = (shared, self.endpoint()) else {
                return;
            };
            self.read(session, shared.tenant, &endpoint, false).await;
            let is_calm = self.lab.regions.unavailable.lock().is_empty() && !shared.asked_to_move;
            if is_calm && before.is_some() && epoch(self) > before {
                self.lab.coverage.count("session moved by use");
                return;
            }
        }
    }
}

/// A document that adds this mark to the session.
pub(super) fn body(mark: u64) -> Blob {
    Blob(format!(r#"{{"name":"shared","{FIELD}":{{"{mark}":1}}}}"#).into())
}
