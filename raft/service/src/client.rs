//! Carries out a client's write: on this node or on the leader's, with retries until it has an outcome or its time is
//! over.
//!
//! Guarantees: all tries have the same request id, so the write is applied at most once. If a try may have been applied
//! and no node has confirmed it, the answer is [`Failure::Unknown`], never "not applied". Requests and bytes in
//! progress are bounded; past the bound, a request is refused at once.

use std::sync::Arc;
use std::time::Duration;

use model::id::{GroupId, NodeId, SessionKey, Version};
use model::limits::MAX_NOT_AFTER;
use model::service::{Failure, NameState, Refused, WriteOp, WriteReply, WriteRequest, permit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep};

use crate::Inner;
use crate::error::{NotReadyReason, RETRY_AFTER, TryError};
use crate::home_cache::LookupState;
use crate::large::WriteTime;
use crate::names::NameCheck;
use crate::route::{Links, RemoteCallError, Target, retry_pause};
use crate::wire::{MAX_BODY_BYTES, Reply, Request};

/// Storing a byte may take this many times as long as sending it. A try that is cut short loses what it has stored, so
/// the factor is generous.
const STORE_TIME_FACTOR: usize = 4;

/// Limits the requests in progress, and their bytes.
pub(super) struct Admission {
    requests: Arc<Semaphore>,
    kibibytes: Arc<Semaphore>,
}

/// The place of one request. Dropping it frees the place.
pub(super) struct AdmissionPermit {
    _request: OwnedSemaphorePermit,
    _bytes: OwnedSemaphorePermit,
}

impl Admission {
    pub(super) fn new(requests: usize, bytes: usize) -> Self {
        let permits = |count: usize| Arc::new(Semaphore::new(count.min(Semaphore::MAX_PERMITS)));
        Self {
            requests: permits(requests),
            kibibytes: permits(bytes / 1024),
        }
    }

    /// Admits a request with this many bytes, or returns `None` at once.
    pub(super) fn admit(&self, bytes: usize) -> Option<AdmissionPermit> {
        let kibibytes = u32::try_from(bytes / 1024 + 1).ok()?;
        Some(AdmissionPermit {
            _request: Arc::clone(&self.requests).try_acquire_owned().ok()?,
            _bytes: Arc::clone(&self.kibibytes)
                .try_acquire_many_owned(kibibytes)
                .ok()?,
        })
    }
}

pub(super) fn busy_failure() -> Failure {
    Failure::Unavailable {
        reason: "too many requests are in flight".to_owned(),
        retry_after: RETRY_AFTER,
    }
}

/// Length of the client's body in bytes.
pub(super) const fn body_bytes(op: &WriteOp) -> usize {
    match op {
        WriteOp::Create(body)
        | WriteOp::CreateV1(body)
        | WriteOp::Put(body)
        | WriteOp::Patch(body) => body.0.len(),
        WriteOp::Clean | WriteOp::Delete => 0,
    }
}

/// Whether a write that would change something is refused because its session does not exist.
fn says_ended(error: &TryError, name: Option<&NameCheck>) -> bool {
    let is_gone = matches!(
        error,
        TryError::Refused(
            Refused::NotFound | Refused::OutdatedBinding(NameState::Ended | NameState::Missing)
        )
    );
    is_gone && !name.is_some_and(NameCheck::only_inspects)
}

impl Inner {
    /// See [`model::service::Sessions::write`]. `name`: what a write by name needs of the session's name.
    pub(super) async fn write(
        &self,
        mut request: WriteRequest,
        name: Option<&NameCheck>,
    ) -> Result<WriteReply, Failure> {
        let Some(_admitted) = self.client_admission.admit(body_bytes(&request.op)) else {
            self.metrics.refused_busy.increment(1);
            return Err(busy_failure());
        };
        if body_bytes(&request.op) > MAX_BODY_BYTES {
            return Err(Refused::TooLarge.into());
        }
        let now = self.clock.now();
        request.not_after = request.not_after.min(now.plus(MAX_NOT_AFTER));
        let begun = Instant::now();
        let mut time = WriteTime::new(&request, now, begun);
        let stored = self.known_size(&request);
        time.allow(&mut request, stored);
        let result = self.write_until(request, name, time).await;
        // An outdated binding is a step of a lookup, and no end of a client's write.
        if !matches!(result, Err(Failure::Refused(Refused::OutdatedBinding(_)))) {
            self.metrics.write_ended(begun.elapsed(), &result);
        }
        result
    }

    async fn write_until(
        &self,
        mut request: WriteRequest,
        name: Option<&NameCheck>,
        mut time: WriteTime,
    ) -> Result<WriteReply, Failure> {
        let begun = Instant::now();
        // Whether an earlier try may have been applied.
        let mut uncertain = false;
        // Nodes that have just failed to carry out the request.
        let mut avoid = Vec::new();
        let mut was_redirected = false;
        let mut lookup = LookupState::default();
        loop {
            self.begin_try(request.session, &mut lookup);
            let tried = self.try_write(&request, name, &time, &mut avoid, &mut lookup);
            let error = match tried.await {
                Ok(reply) => {
                    self.learn_size(&reply);
                    return Ok(reply);
                }
                Err(error) => error,
            };
            uncertain |= error == TryError::Unknown;
            let is_slow = error.may_retry() && begun.elapsed() >= self.config.try_timeout;
            if is_slow && let Some(bytes) = self.ask_size(&request, &mut time).await {
                if uncertain {
                    // Keep `not_after`: the session remembers the earlier try only until then, and a later try could
                    // apply again.
                    time.stored = bytes;
                } else {
                    time.allow(&mut request, bytes);
                }
            }
            let deadline = time.deadline;
            if self.is_redirected(request.session, &error, &mut lookup) && Instant::now() < deadline
            {
                continue;
            }
            // The session may have taken an earlier try, moved, and been deleted. Its birth region then remembers no
            // request, and answers as if the write had come too late.
            if uncertain && says_ended(&error, name) && self.has_other_regions() {
                return Err(Failure::Unknown);
            }
            let again = error.may_retry()
                || uncertain
                    && matches!(
                        error,
                        TryError::Busy | TryError::DiskFull | TryError::Damaged
                    );
            // Follow a redirect to the named leader without a pause, but not twice in a row: two nodes may name each
            // other.
            was_redirected = matches!(error, TryError::NotLeader(Some(_))) && !was_redirected;
            let pause = if was_redirected {
                Duration::ZERO
            } else {
                retry_pause()
            };
            let again = again && (uncertain || error.is_worth_retrying(begun));
            if !again || !self.is_attached() || Instant::now() + pause >= deadline {
                return Err(error.into_failure(uncertain));
            }
            self.metrics.retries.increment(1);
            sleep(pause).await;
        }
    }

    async fn try_write(
        &self,
        request: &WriteRequest,
        name: Option<&NameCheck>,
        time: &WriteTime,
        avoid: &mut Vec<NodeId>,
        lookup: &mut LookupState,
    ) -> Result<WriteReply, TryError> {
        let links = self.links()?;
        let key = SessionKey::new(request.tenant, request.session);
        let group = self.group_for(&links, key)?;
        let bytes = STORE_TIME_FACTOR * body_bytes(&request.op).max(time.stored);
        let deadline = self.try_deadline(time.deadline, bytes);
        match self.leader(&links, group, avoid)? {
            Target::Local(local) => {
                self.note_local_use(group, key);
                self.write_here(&local, request, name, deadline).await
            }
            Target::Node(node) => {
                let tried = self.write_there(&links, node, group, request, name, deadline);
                let result = self
                    .or_search(key, group, lookup, TryError::Unknown, tried)
                    .await;
                match &result {
                    Ok(_) => self.learn_leader(group, Some(node)),
                    Err(TryError::NotLeader(leader)) => {
                        self.learn_leader(group, *leader);
                        avoid.clear();
                        avoid.push(node);
                    }
                    Err(TryError::NotReady(_) | TryError::Unknown) => avoid.push(node),
                    Err(_) => {}
                }
                result
            }
        }
    }

    async fn write_there(
        &self,
        links: &Links,
        node: NodeId,
        group: GroupId,
        request: &WriteRequest,
        name: Option<&NameCheck>,
        deadline: Instant,
    ) -> Result<WriteReply, TryError> {
        let time = deadline.saturating_duration_since(Instant::now());
        // The leader has less time than this node waits, so it can still report that nothing was applied.
        let (copy, budget) = (request.clone(), time * 4 / 5);
        let write = match name {
            None => Request::Write(copy, budget),
            Some(name) => Request::WriteNamed(copy, Box::new(name.clone()), budget),
        };
        // While it waits for a long call, the request releases its run permit. With several regions, `ask` does that.
        let is_long = time > 2 * self.config.try_timeout && !self.has_other_regions();
        let _released = is_long.then(permit::release_while_waiting);
        let (reply, replicated) = match self.ask(links, node, group, write, deadline).await {
            Ok(Reply::Written(reply, replicated)) => (*reply, replicated),
            Ok(_) => return Err(TryError::Unknown),
            Err(error) => return Err(error.into_write_error()),
        };
        if !replicated {
            let key = SessionKey::new(request.tenant, reply.session);
            self.until_replicated_there(links, node, group, key, reply.version, deadline)
                .await?;
        }
        Ok(reply)
    }

    /// Waits until a write that another node of this region has applied may be acknowledged.
    async fn until_replicated_there(
        &self,
        links: &Links,
        node: NodeId,
        group: GroupId,
        key: SessionKey,
        version: Version,
        deadline: Instant,
    ) -> Result<(), TryError> {
        let _released = permit::release_while_waiting();
        loop {
            let budget = Self::time_left(deadline).map_err(|_over| TryError::Unknown)?;
            let wait = Request::AwaitReplicated(key, version, budget);
            match self.ask(links, node, group, wait, deadline).await {
                Ok(Reply::Replicated) => return Ok(()),
                Err(RemoteCallError::NotSent | RemoteCallError::Failed(TryError::Busy)) => {
                    sleep(retry_pause()).await;
                }
                _ => return Err(TryError::Unknown),
            }
        }
    }

    /// The deadline for a caller's timeout. No request may take longer than [`MAX_NOT_AFTER`].
    pub(super) fn deadline_in(timeout: Duration) -> Instant {
        Instant::now() + timeout.min(MAX_NOT_AFTER)
    }

    /// The time left until a deadline. Fails if there is none.
    pub(super) fn time_left(deadline: Instant) -> Result<Duration, TryError> {
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            Err(TryError::NotReady(NotReadyReason::Timeout))
        } else {
            Ok(left)
        }
    }
}
