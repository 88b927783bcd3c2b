//! Sends an agent's requests as a gateway does, and records them. While an outcome is unknown, the client may repeat
//! the request once, with the same request id.

use std::sync::Arc;
use std::time::Duration;

use interface::{
    Failure, NamedSessions as _, NamedWrite, NoPermit, Refused, Sessions as _, ShareOp, WriteOp,
    WriteReply, WriteRequest,
};
use model::codec::Blob;
use model::id::{RegionId, RequestId, SessionId, SessionKey, Slot, TenantId};
use model::name::SessionName;
use model::sharing::SharingRefusal;
use model::tenant::Policy;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::history::{History, Operation, Outcome, Reply, Request, TokenNumber};
use crate::sim::lab::{Endpoint, Lab};
use crate::sim::regions::history::{FIELD, marks_of};
use crate::sim::trace::Trace;

/// How long after its time limit a request may be answered.
const OVERTIME: Duration = Duration::from_secs(5);
/// Time limit for a move or an undeletion.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);

/// How agents address what they lock.
pub(super) enum Address {
    /// One session, which is undeleted after each deletion.
    Id(SessionId),
    /// A name, which is free at first and after each deletion.
    Name(SessionName),
}

/// A session or name that agents lock.
pub(super) struct Target {
    /// Its name in the trace.
    pub(super) label: String,
    pub(super) tenant: TenantId,
    pub(super) address: Address,
    /// The trace of the run, also for requests to a restored cluster.
    pub(super) trace: Trace,
    pub(super) history: Mutex<History>,
}

/// The client of one agent.
pub(super) struct Client {
    pub(super) lab: Arc<Lab>,
    pub(super) target: Arc<Target>,
    pub(super) region: RegionId,
    pub(super) dice: StdRng,
}

/// A random id of a session that is born in this region.
pub(super) fn new_id(region: RegionId, dice: &mut StdRng) -> SessionId {
    let slot = Slot::wrapping(dice.random_range(0..Slot::COUNT));
    SessionId::new(region, slot, dice.random())
}

/// A document with this mark. Its cookie changes the session's site table and index tokens, too.
pub(super) fn body(mark: u64) -> Blob {
    let (text, domain) = (mark.to_string(), format!("site-{}.example", mark % 3));
    let cookie =
        json!({"name": "login", "value": text, "domain": domain, "path": "/", "httpOnly": true});
    let document = json!({"cookies": [cookie], FIELD: {text: 1}});
    Blob(document.to_string().into())
}

impl Client {
    pub(super) fn new(lab: &Arc<Lab>, target: &Arc<Target>, region: RegionId, seed: u64) -> Self {
        Self {
            lab: Arc::clone(lab),
            target: Arc::clone(target),
            region,
            dice: StdRng::seed_from_u64(seed),
        }
    }

    /// Usually a node of the agent's region. Sometimes any node, so that tokens reach both sides of a cut.
    fn endpoint(&mut self) -> Option<Endpoint> {
        let near = self.lab.endpoint_in(self.region, &mut self.dice);
        let near = near.filter(|_| self.dice.random_ratio(4, 5));
        near.or_else(|| {
            self.lab
                .any_endpoint(&mut self.dice)
                .map(|(_, endpoint)| endpoint)
        })
    }

    fn trace(&self, text: &str) {
        let text = format!(
            "agent in region {}, {}: {text}",
            self.region.get(),
            self.target.label
        );
        self.target.trace.record_text("client", text);
    }

    /// Writes a new mark.
    pub(super) async fn write(&mut self, token: Option<TokenNumber>) -> Operation {
        let mark = {
            let mut history = self.target.history.lock();
            history.marks += 1;
            history.marks
        };
        self.send(Request::Write(mark), token).await
    }

    /// Sends a request, and adds it to the history.
    pub(super) async fn send(&mut self, request: Request, token: Option<TokenNumber>) -> Operation {
        // The history orders only what is a millisecond apart.
        sleep(Duration::from_millis(1)).await;
        let (began, asked) = (self.lab.true_time(), self.target.trace.now());
        let mut op = Operation {
            request,
            token,
            began,
            ended: began,
            not_after: began,
            outcome: Outcome::Unavailable,
        };
        let mut write = self.write_request(&op);
        let mut budget = Duration::from_millis(self.dice.random_range(1_000..=3_000));
        if let Request::Acquire { wait, .. } = request {
            budget += wait;
        }
        for _ in 0..self.dice.random_range(1..=2) {
            let Some(endpoint) = self.endpoint() else {
                break;
            };
            op.not_after = self.lab.true_time().plus(budget);
            write.not_after = op.not_after;
            let answer = Box::pin(self.ask(&endpoint, write.clone(), budget)).await;
            let outcome = match answer {
                Ok(reply) => Outcome::Done(self.acknowledged(&mut op, &reply)),
                Err(failure) => self.outcome_of(request, &failure),
            };
            // If a repetition changes nothing, the effect of the first try is still unknown.
            if op.outcome != Outcome::Unknown || matches!(outcome, Outcome::Done(_)) {
                op.outcome = outcome;
            }
            if op.outcome != Outcome::Unknown {
                break;
            }
        }
        op.ended = self.lab.true_time();
        self.target.history.lock().operations.push(op);
        self.lab.coverage.count("operations");
        // The service makes the ids of named sessions, so these differ between two runs of a seed.
        let outcome = match op.outcome {
            Outcome::Done(reply) => format!("done, {}", reply.version),
            outcome => format!("{outcome:?}"),
        };
        self.trace(&format!(
            "{request:?}, token {:?}, asked at {asked:?}: {outcome}",
            op.token
        ));
        op
    }

    fn write_request(&mut self, op: &Operation) -> WriteRequest {
        let (session, is_put) = match self.target.address {
            Address::Id(session) => (session, self.dice.random_ratio(1, 8)),
            // Only a `Put` creates the session of a name.
            Address::Name(_) => (new_id(self.region, &mut self.dice), true),
        };
        let share = |share_op| WriteOp::Share(Box::new(share_op));
        let write_op = match op.request {
            Request::Acquire { ttl, wait } => {
                let holder = format!("agent-{}", self.region.get());
                share(ShareOp::Acquire { ttl, wait, holder })
            }
            Request::Renew { ttl } => share(ShareOp::Renew { ttl }),
            Request::Release => share(ShareOp::Release),
            Request::Break => share(ShareOp::Break),
            Request::Write(mark) if is_put => WriteOp::Put(body(mark)),
            Request::Write(mark) => WriteOp::Patch(body(mark)),
            Request::Touch => WriteOp::Patch(Blob("{}".into())),
            Request::Delete => WriteOp::Delete,
        };
        let key = SessionKey::new(self.target.tenant, session);
        let mut write =
            WriteRequest::new(key, RequestId(self.dice.random()), op.not_after, write_op);
        write.want_document = matches!(op.request, Request::Write(_) | Request::Touch);
        write.options.wants_report = true;
        write.options.skip_unchanged = op.request == Request::Touch && self.dice.random_ratio(1, 2);
        write.options.lock = op
            .token
            .map(|number| self.target.history.lock().tokens[number]);
        write
    }

    async fn ask(
        &self,
        endpoint: &Endpoint,
        request: WriteRequest,
        budget: Duration,
    ) -> Result<WriteReply, Failure> {
        let answer = match &self.target.address {
            Address::Id(_) => endpoint.service.write(request, &NoPermit),
            Address::Name(name) => {
                let write = NamedWrite {
                    name: name.clone(),
                    request,
                    may_create: true,
                    is_repeat: false,
                    if_match: Vec::new(),
                    only: None,
                };
                endpoint.service.write_named(write, &NoPermit)
            }
        };
        let answer = tokio::select! {
            biased;
            () = endpoint.dead.cancelled() => return Err(Failure::Unknown),
            answer = timeout(budget + OVERTIME, answer) => answer,
        };
        answer.unwrap_or_else(|_elapsed| {
            self.wrong(format!(
                "a request had no answer {OVERTIME:?} after its time limit"
            ));
            Err(Failure::Unknown)
        })
    }

    /// Records the marks and the token of an answer.
    fn acknowledged(&self, op: &mut Operation, reply: &WriteReply) -> Reply {
        let marks = reply.stored.iter().flat_map(marks_of);
        self.target.history.lock().shown.extend(marks);
        let mut until = None;
        if matches!(op.request, Request::Acquire { .. } | Request::Renew { .. }) {
            let lock = reply
                .report
                .sharing
                .as_ref()
                .and_then(|report| report.lock.as_ref());
            let token = lock.and_then(|lock| lock.token);
            let number = token.map(|token| self.target.history.lock().number_of(token));
            op.token = op.token.or(number);
            until = lock.map(|lock| lock.until);
            if number.is_none() || number != op.token {
                self.wrong(format!("{:?} was answered without its token", op.request));
            }
        }
        Reply {
            session: reply.session,
            version: reply.version,
            until,
        }
    }

    fn outcome_of(&self, request: Request, failure: &Failure) -> Outcome {
        match failure {
            Failure::Refused(Refused::Sharing(SharingRefusal::Locked { .. })) => Outcome::Locked,
            Failure::Refused(Refused::Sharing(SharingRefusal::LockLost)) => Outcome::LockLost,
            Failure::Refused(Refused::NotFound) => Outcome::NotFound,
            Failure::Refused(Refused::TooManyRequests { .. })
            | Failure::Unavailable { .. }
            | Failure::RegionLease
            | Failure::DiskFull
            | Failure::Upgrading => Outcome::Unavailable,
            Failure::Unknown => Outcome::Unknown,
            Failure::Refused(_) | Failure::Damaged => {
                self.wrong(format!("{request:?} failed: {failure}"));
                Outcome::Unknown
            }
        }
    }

    fn wrong(&self, text: String) {
        self.trace(&text);
        self.target.history.lock().wrong_answer.get_or_insert(text);
    }

    /// Asks for a move of the session.
    pub(super) async fn relocate(&mut self, session: SessionId, to: RegionId) {
        let Some(endpoint) = self.endpoint() else {
            return;
        };
        let moved = tokio::select! {
            biased;
            () = endpoint.dead.cancelled() => return,
            moved = endpoint.service.relocate(self.target.tenant, session, to, CALL_TIMEOUT) => moved,
        };
        self.trace(&format!("move to region {}: {:?}", to.get(), moved.ok()));
    }

    /// Undeletes the session, unless the target is a name. Returns whether the session surely lives.
    pub(super) async fn undelete(&mut self) -> bool {
        let (Some(endpoint), Address::Id(session)) = (self.endpoint(), &self.target.address) else {
            return false;
        };
        let undeleted = endpoint.service.undelete(
            self.target.tenant,
            *session,
            Policy::default(),
            None,
            CALL_TIMEOUT,
        );
        let undeleted = tokio::select! {
            biased;
            () = endpoint.dead.cancelled() => return false,
            undeleted = undeleted => undeleted,
        };
        self.trace(&format!("undeletion: {undeleted:?}"));
        undeleted.is_ok()
    }
}
