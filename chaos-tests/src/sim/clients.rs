//! The clients of a run: a few tasks that share sessions and record their operations.
//!
//! Each client mostly uses the same node, whatever happens to it, because a stale read needs a client that stays with
//! an old leader. A write with an unknown outcome is often repeated at another node, under the same request id or the
//! same idempotency key. Requests to a node that dies have no answer.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use interface::{
    Consistency, Failure, NoPermit, ReadReply, ReadRequest, Refused, Sessions as _, WriteOp,
    WriteReply, WriteRequest,
};
use model::codec::Blob;
use model::date::format_date;
use model::id::{NodeId, RequestId, SessionId, Slot, TenantId, Version};
use model::limits::MAX_NOT_AFTER;
use model::shard::IdempotencyTag;
use model::tenant::{Policy, Retention};
use model::time::{Clock as _, UnixMillis};
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::lab::{Endpoint, Lab, region};
use super::large::often_large;
use super::plan::rng;
use super::record::{Change, Content, End, Op, Request};
use parking_lot::Mutex;

/// The tenant whose sessions the clients use.
pub(super) const TENANT: TenantId = TenantId::DEFAULT;
/// How long after its time limit a request may be answered.
const OVERTIME: Duration = Duration::from_secs(3);

/// A session that clients share.
#[derive(Clone, Copy, Debug)]
struct Shared {
    session: SessionId,
    /// Whether the session was created, or may have been, because its creation had no answer.
    made: bool,
    /// The newest version that any client has seen.
    seen: Option<Version>,
}

/// The sessions that clients share.
#[derive(Default)]
pub(super) struct SessionPool {
    slots: Mutex<Vec<Shared>>,
    /// Number of values that were given to writes so far.
    marks: Mutex<u64>,
}

impl SessionPool {
    pub(super) fn new(lab: &Lab) -> Arc<Self> {
        let mut dice = rng(lab.plan.seed, 2);
        let pool = Self::default();
        for _ in 0..lab.plan.sessions {
            let session = new_session_id(&mut dice);
            pool.slots.lock().push(Shared {
                session,
                made: false,
                seen: None,
            });
        }
        Arc::new(pool)
    }

    /// A value that no other write has, so it identifies its write.
    fn mark(&self) -> u64 {
        let mut marks = self.marks.lock();
        *marks += 1;
        *marks
    }
}

/// A random id for a new session.
pub(super) fn new_session_id(dice: &mut StdRng) -> SessionId {
    let slot = Slot::wrapping(dice.random_range(0..Slot::COUNT));
    SessionId::new(region(), slot, dice.random())
}

/// A client.
pub(super) struct Client {
    pub(super) lab: Arc<Lab>,
    pub(super) pool: Arc<SessionPool>,
    pub(super) number: u64,
    pub(super) dice: StdRng,
    pub(super) stop: CancellationToken,
}

impl Client {
    /// Sends operations until the client is stopped.
    pub(super) async fn run(mut self) {
        while !self.stop.is_cancelled() {
            let think = self.dice.random_range(self.lab.plan.think.clone());
            sleep(Duration::from_millis(think)).await;
            let Some((node, endpoint)) = self.endpoint() else {
                sleep(Duration::from_millis(20)).await;
                continue;
            };
            let place = self.dice.random_range(0..self.lab.plan.sessions);
            let shared = {
                let slots = self.pool.slots.lock();
                slots.get(place).copied()
            };
            let Some(shared) = shared else { continue };
            match self.dice.random_range(0..100) {
                _ if !shared.made => self.write(place, shared, node, endpoint).await,
                0..=49 => self.write(place, shared, node, endpoint).await,
                50..=79 => self.read(place, shared, node, endpoint, false).await,
                _ => self.read(place, shared, node, endpoint, true).await,
            }
        }
    }

    /// The node for the next request.
    fn endpoint(&mut self) -> Option<(NodeId, Endpoint)> {
        let endpoints = self.lab.endpoints.lock();
        let favorite = NodeId(self.number % self.lab.plan.nodes + 1);
        if self.dice.random_ratio(3, 4)
            && let Some(endpoint) = endpoints.get(&favorite)
        {
            return Some((favorite, endpoint.clone()));
        }
        let nodes: Vec<NodeId> = endpoints.keys().copied().collect();
        let node = *nodes.choose(&mut self.dice)?;
        Some((node, endpoints.get(&node)?.clone()))
    }

    async fn write(
        &mut self,
        place: usize,
        shared: Shared,
        mut node: NodeId,
        mut endpoint: Endpoint,
    ) {
        let (form, if_match) = self.form(&shared);
        let key = self
            .dice
            .random_ratio(1, 6)
            .then(|| self.dice.random::<u64>());
        let mut request = WriteRequest {
            tenant: TENANT,
            session: shared.session,
            request: RequestId(self.dice.random()),
            not_after: UnixMillis(0),
            op: op(&form),
            if_match: if_match.map(|version| vec![version]),
            idempotency: key.map(|key| tag(key, &form)),
            want_document: self.dice.random_ratio(1, 2),
            policy: self.policy(),
            options: Default::default(),
            scope: None,
        };
        let budget = Duration::from_millis(self.dice.random_range(300..=4000));
        request.not_after = endpoint.clock.now().plus(budget);
        let began = self.lab.trace.now();
        let mut requests = vec![request.request];
        let (mut unknown, mut tries) = (false, 0);
        loop {
            tries += 1;
            let end = self.ask(&endpoint, &request).await;
            let again = matches!(end, End::Unknown) && tries < 3 && self.dice.random_ratio(2, 3);
            if again && let Some((other, next)) = self.endpoint() {
                unknown = true;
                (node, endpoint) = (other, next);
                self.lab.coverage.count("write sent again");
                if key.is_some() && self.dice.random_ratio(1, 2) {
                    // Like a client that knows only its key, not the request id.
                    request.request = RequestId(self.dice.random());
                    requests.push(request.request);
                }
                continue;
            }
            let settled = !unknown || matches!(end, End::Written { .. } | End::Wrong(_));
            let end = if settled { end } else { End::Unknown };
            self.learn(place, &shared, &form, &end);
            let kind = Request::Write {
                requests,
                form,
                if_match,
            };
            self.record(node, shared.session, kind, began, end);
            return;
        }
    }

    /// The tenant's policy, as the node of this request knows it.
    fn policy(&mut self) -> Policy {
        let most = u32::try_from(self.lab.plan.sessions).unwrap_or(u32::MAX);
        let cap = self
            .lab
            .plan
            .capped
            .then(|| self.dice.random_range(1..most));
        let revisions = self.dice.random_range(0..4);
        Policy {
            session_limit: cap,
            retention: Retention {
                revisions: (revisions > 0).then_some(revisions),
                ..Retention::NONE
            },
            ..Policy::default()
        }
    }

    /// Chooses the change of a write, and its condition.
    fn form(&mut self, shared: &Shared) -> (Change, Option<Version>) {
        let mark = self.pool.mark().to_string();
        let expires = self
            .dice
            .random_ratio(self.lab.plan.expiring, 100)
            .then(|| {
                let millis = self.dice.random_range(300..=5000);
                self.lab.true_time().plus(Duration::from_millis(millis))
            });
        if !shared.made {
            let (name, tag) = (mark, String::new());
            return (Change::Create(Content { name, tag, expires }), None);
        }
        let form = match self.dice.random_range(0..100) {
            0..=64 => Change::Put(mark, expires),
            65..=95 => Change::Patch(mark),
            _ => Change::Delete,
        };
        let named = shared.seen.filter(|_| self.dice.random_ratio(1, 4));
        (form, named)
    }

    async fn ask(&self, endpoint: &Endpoint, request: &WriteRequest) -> End {
        // The remaining time of the request by the clock of this node. A wrong clock may have set `not_after`.
        let budget = request
            .not_after
            .since(endpoint.clock.now())
            .min(MAX_NOT_AFTER);
        let answer = timeout(
            budget + OVERTIME,
            endpoint.service.write(request.clone(), &NoPermit),
        );
        let answer = tokio::select! {
            biased;
            () = endpoint.dead.cancelled() => return End::Unknown,
            answer = answer => answer,
        };
        match answer {
            Err(_elapsed) => End::Wrong(format!(
                "a write had no answer {OVERTIME:?} after its time limit"
            )),
            Ok(Ok(reply)) => written(&reply),
            Ok(Err(failure)) => failed(&self.lab, failure),
        }
    }

    async fn read(
        &mut self,
        place: usize,
        shared: Shared,
        node: NodeId,
        endpoint: Endpoint,
        local: bool,
    ) {
        let at_least = shared
            .seen
            .filter(|_| local && self.dice.random_ratio(1, 3));
        let budget = Duration::from_millis(self.dice.random_range(200..=2500));
        let request = ReadRequest {
            consistency: if local {
                Consistency::Local
            } else {
                Consistency::Linearizable
            },
            at_least,
            ..ReadRequest::new(TENANT, shared.session, budget)
        };
        let began = self.lab.trace.now();
        let answer = timeout(budget + OVERTIME, endpoint.service.read(request, &NoPermit));
        let answer = tokio::select! {
            biased;
            () = endpoint.dead.cancelled() => return,
            answer = answer => answer,
        };
        let end = match answer {
            Err(_elapsed) => End::Wrong(format!(
                "a read had no answer {OVERTIME:?} after its time limit"
            )),
            Ok(answer) => read_end(&self.lab, answer),
        };
        if let End::Found { version, .. } = &end {
            self.saw(place, shared.session, *version);
        }
        let kind = if local {
            Request::Local(at_least)
        } else {
            Request::Read
        };
        self.record(node, shared.session, kind, began, end);
    }

    /// Updates the shared session after a write.
    fn learn(&mut self, place: usize, shared: &Shared, form: &Change, end: &End) {
        match (form, end) {
            (Change::Delete, End::Written { .. }) | (_, End::Refused(Refused::NotFound)) => {
                let next = Shared {
                    session: new_session_id(&mut self.dice),
                    made: false,
                    seen: None,
                };
                let mut slots = self.pool.slots.lock();
                if let Some(slot) = slots.get_mut(place)
                    && slot.session == shared.session
                {
                    *slot = next;
                }
            }
            (
                _,
                End::Written {
                    session, version, ..
                },
            ) => {
                self.saw(place, shared.session, *version);
                debug_assert_eq!(*session, shared.session, "each key is used for one session");
            }
            (Change::Create(_), End::Unknown) => self.saw_nothing(place, shared.session),
            _ => {}
        }
    }

    /// Records that the session exists, and has at least this version.
    fn saw(&self, place: usize, session: SessionId, version: Version) {
        let mut slots = self.pool.slots.lock();
        if let Some(slot) = slots.get_mut(place)
            && slot.session == session
        {
            slot.made = true;
            slot.seen = slot.seen.max(Some(version));
        }
    }

    /// The session may have been created. The next operation on it will show that.
    fn saw_nothing(&self, place: usize, session: SessionId) {
        let mut slots = self.pool.slots.lock();
        if let Some(slot) = slots.get_mut(place)
            && slot.session == session
        {
            slot.made = true;
        }
    }

    fn record(&self, node: NodeId, session: SessionId, kind: Request, began: Duration, end: End) {
        let ended = self.lab.trace.now();
        self.lab.coverage.count(outcome(&kind, &end));
        let op = Op {
            client: self.number,
            node,
            session,
            kind,
            began,
            ended,
            end,
        };
        self.lab.trace.record_text("client", describe(&op));
        self.lab.ops.lock().push(op);
    }
}

/// An operation as a line of the trace.
pub(super) fn describe(op: &Op) -> String {
    let session = op.session.as_bytes();
    let short = u16::from_be_bytes([session[14], session[15]]);
    let what = match &op.kind {
        Request::Write { form, if_match, .. } => format!("{form:?} if {if_match:?}"),
        kind => format!("{kind:?}"),
    };
    let (client, node, began) = (op.client, op.node, op.began.as_secs_f64());
    format!(
        "{client} at {node} of {short:04x} since {began:.3}: {what} -> {:?}",
        op.end
    )
}

/// The name under which an operation is counted.
fn outcome(kind: &Request, end: &End) -> &'static str {
    let write = matches!(kind, Request::Write { .. });
    match (write, end) {
        (true, End::Written { replayed: true, .. }) => "write replayed",
        (true, End::Written { .. }) => "write ok",
        (true, End::Refused(Refused::SessionLimit { .. })) => "write refused by a cap",
        (true, End::Refused(_)) => "write refused",
        (true, End::Unavailable) => "write unavailable",
        (true, _) => "write unknown",
        (false, End::Found { .. }) => "read ok",
        (false, End::Refused(_)) => "read refused",
        (false, _) => "read failed",
    }
}

/// The outcome of an acknowledged write.
pub(super) fn written(reply: &WriteReply) -> End {
    let stored = reply.stored.as_ref();
    // The answer to a repeated request may show a newer document than the version that it names.
    let exact = stored.filter(|stored| stored.version == reply.version);
    End::Written {
        session: reply.session,
        version: reply.version,
        content: exact.map(Content::of),
        replayed: reply.replayed,
    }
}

/// The outcome of a read.
pub(super) fn read_end(lab: &Lab, answer: Result<ReadReply, Failure>) -> End {
    match answer {
        Ok(ReadReply::Found { stored, staleness }) => End::Found {
            version: stored.version,
            content: Content::of(&stored),
            staleness,
        },
        Ok(ReadReply::Unchanged { .. }) => {
            End::Wrong("the answer says `unchanged`, but the request named no version".to_owned())
        }
        Err(failure) => failed(lab, failure),
    }
}

/// The outcome of a request that was not carried out, or may not have been.
fn failed(lab: &Lab, failure: Failure) -> End {
    match failure {
        Failure::Refused(
            refused @ (Refused::BadDocument { .. } | Refused::TooLarge | Refused::BranchLost),
        ) => End::Wrong(format!("refused: {refused}")),
        Failure::Refused(refused) => End::Refused(refused),
        Failure::Unavailable { .. }
        | Failure::RegionLease
        | Failure::Upgrading
        | Failure::DiskFull => End::Unavailable,
        Failure::Unknown => End::Unknown,
        // With damaged state, an error is a valid answer. After it, the client cannot know what a write has done.
        Failure::Damaged if lab.coverage.has(super::decay::DECAY) => End::Unknown,
        Failure::Damaged => End::Wrong("stored data is damaged".to_owned()),
    }
}

/// The request for a change.
pub(super) fn op(form: &Change) -> WriteOp {
    let times = |expires: &Option<UnixMillis>| {
        expires.map_or_else(String::new, |at| {
            format!(r#","timestamps":{{"expires":"{}"}}"#, format_date(at))
        })
    };
    let blob = |text: String| Blob(Bytes::from(text));
    match form {
        Change::Create(Content { name, expires, .. }) => WriteOp::Create(often_large(&blob(
            format!(r#"{{"name":"{name}"{}}}"#, times(expires)),
        ))),
        Change::Put(name, expires) => {
            WriteOp::Put(blob(format!(r#"{{"name":"{name}"{}}}"#, times(expires))))
        }
        Change::Patch(tag) => WriteOp::Patch(blob(format!(r#"{{"tags":["{tag}"]}}"#))),
        Change::Delete => WriteOp::Delete,
    }
}

/// The idempotency tag for a client's key. Its fingerprint is the written value itself, not a hash.
fn tag(key: u64, form: &Change) -> IdempotencyTag {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&key.to_be_bytes());
    let mut fingerprint = [0; 32];
    let what = match form {
        Change::Create(content) => content.name.as_bytes(),
        Change::Put(mark, _) | Change::Patch(mark) => mark.as_bytes(),
        Change::Delete => b"delete",
    };
    let length = what.len().min(32);
    fingerprint[..length].copy_from_slice(&what[..length]);
    IdempotencyTag {
        key: bytes,
        fingerprint,
    }
}
