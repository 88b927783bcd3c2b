//! On the node of a client: carries out a request that may wait, for a lock, for the end of turns, for the recall of
//! a kept turn, or for a change of health.
//!
//! The request alternates between a write, which never waits for other clients, and a wait on the leader, which changes
//! nothing. So the leader gives no lock to a caller that has left, and no wait counts as the time of a write. The leader
//! ends a wait as soon as the awaited event occurs. A long wait is a series of calls, which show that the caller is there.

use std::time::Duration;

use interface::{Failure, Refused, Released, RunPermit, ShareOp, WriteReply, WriteRequest};
use model::id::SessionKey;
use model::sharing::{MAX_LOCK_WAIT, SharingRefusal};
use tokio::time::{Instant, sleep_until};

use crate::error::{NotReadyReason, TryError};
use crate::routing::retry::retry_pause;
use crate::routing::router::Target;
use crate::routing::wire::name_check::NameCheck;
use crate::routing::wire::sharing::{
    Awaited, has_met_turn, share_op, ticket_of, wait_of, writer_ticket,
};
use crate::routing::wire::{Reply, Request};
use crate::sessions::waiters::PLACE_TTL;
use crate::sessions::writes::Writes;

/// The longest call of a wait that has no place in a queue.
const LONG_CALL_TIME: Duration = Duration::from_secs(5);
/// How soon a request that has recalled a kept turn notices that another one has got the lock.
const RECALL_CHECK: Duration = Duration::from_millis(250);
/// The time that a request keeps for the write after its wait.
const LAST_WRITE_TIME: Duration = Duration::from_secs(1);

const fn is_locked(result: &Result<WriteReply, Failure>) -> bool {
    matches!(
        result,
        Err(Failure::Refused(Refused::Sharing(
            SharingRefusal::Locked { .. }
        )))
    )
}

impl Writes {
    /// As [`Writes::write`], for a request that may have a wait.
    pub(crate) async fn write_or_wait(
        &self,
        request: WriteRequest,
        name: Option<&NameCheck>,
        permit: &dyn RunPermit,
    ) -> Result<WriteReply, Failure> {
        let write = || Box::pin(self.write(request.clone(), name, permit));
        let awaited = match (share_op(&request), request.options.lock) {
            (Some(op @ ShareOp::Acquire { .. }), _) => Awaited::Turn(ticket_of(&request, op)),
            (Some(ShareOp::AwaitHealth { known, .. }), _) => {
                let mut known = known.clone();
                known.sort_by(|one, other| one.0.cmp(&other.0));
                Awaited::OtherHealth(known)
            }
            (Some(ShareOp::Renew { .. }), Some(token)) => Awaited::Recall(token),
            _ => match writer_ticket(&request) {
                Some(ticket) => Awaited::Turn(ticket),
                None => return write().await,
            },
        };
        let wait = wait_of(&request).unwrap_or_default();
        let time = request.not_after.since(self.node.clock.now());
        let end = Instant::now()
            + wait
                .min(MAX_LOCK_WAIT)
                .min(time.saturating_sub(LAST_WRITE_TIME));
        let key = SessionKey::new(request.tenant, request.session);
        let waits_for_turns = !request.options.turn_wait.is_zero();
        let is_recalling = waits_for_turns && share_op(&request).is_some();
        let (mut result, mut has_occurred) = (write().await, false);
        loop {
            let must_wait = match awaited {
                Awaited::Turn(_) if waits_for_turns => has_met_turn(&result),
                Awaited::Turn(_) => is_locked(&result),
                Awaited::OtherHealth(_) => result.is_ok() && !has_occurred,
                Awaited::Recall(_) => {
                    return Ok(self.await_recall(result?, key, &awaited, end, permit).await);
                }
            };
            if !must_wait || Instant::now() >= end {
                return result;
            }
            let until = if is_recalling {
                end.min(Instant::now() + RECALL_CHECK)
            } else {
                end
            };
            let released = Released::new(permit);
            has_occurred = self.wait(key, &awaited, until).await;
            drop(released);
            match write().await {
                // The wait is over, and the caller has not got the lock.
                Err(Failure::Unavailable { .. }) if is_locked(&result) && Instant::now() >= end => {
                }
                next => result = next,
            }
        }
    }

    /// Holds back the reply to the renewal of a kept turn, until the turn is recalled or `end`.
    async fn await_recall(
        &self,
        mut reply: WriteReply,
        key: SessionKey,
        recall: &Awaited,
        end: Instant,
        permit: &dyn RunPermit,
    ) -> WriteReply {
        let report = reply.report.sharing.as_mut();
        let lock = report.and_then(|report| report.lock.as_mut());
        if let Some(lock) = lock.filter(|lock| *lock.is_kept) {
            let _released = Released::new(permit);
            let is_recalled = self.wait(key, recall, end).await;
            // An early end without a recall means that the leader is lost, so the holder could not save a rotation.
            *lock.is_kept = !is_recalled && Instant::now() >= end;
        }
        reply
    }

    /// Returns whether the event has occurred before `end`. After an error, the next write finds the session's leader.
    async fn wait(&self, key: SessionKey, awaited: &Awaited, end: Instant) -> bool {
        let call_time = match awaited {
            Awaited::Turn(_) => PLACE_TTL,
            Awaited::OtherHealth(_) | Awaited::Recall(_) => LONG_CALL_TIME,
        };
        while Instant::now() < end {
            let pause = match self
                .wait_on_leader(key, awaited, end.min(Instant::now() + call_time))
                .await
            {
                Ok(true) => return true,
                Ok(false) => continue,
                Err(TryError::Busy) => call_time / 2,
                Err(_) => retry_pause(),
            };
            sleep_until(end.min(Instant::now() + pause)).await;
            break;
        }
        false
    }

    async fn wait_on_leader(
        &self,
        key: SessionKey,
        awaited: &Awaited,
        until: Instant,
    ) -> Result<bool, TryError> {
        let (links, mut avoid) = (self.node.links()?, Vec::new());
        let group = self.homes.find_group(&links, key).await?;
        let node = match self.router.leader(&links, group, &mut avoid)? {
            Target::Local(local) => {
                return self
                    .shard_writer
                    .wait_here(&local, key, awaited, until)
                    .await;
            }
            Target::Node(node) => node,
        };
        let time = until.saturating_duration_since(Instant::now());
        let request = Request::Await(key, awaited.clone(), time);
        let deadline = until + self.node.config.try_timeout / 2;
        match self
            .router
            .ask_leader(&links, node, group, request, deadline, &mut avoid)
            .await?
        {
            Reply::Awaited(has_occurred) => Ok(has_occurred),
            _ => Err(TryError::NotReady(NotReadyReason::NotUnderstood)),
        }
    }
}
