//! On a session's leader: checks the token of a write, and takes, renews and ends locks.
//!
//! `apply` checks all of this again. The leader does it first to name the holder in a refusal, and to keep the order of
//! the waiters. Guarantee: once the leader has refused a token as ended, no write with it is applied, also not one that was
//! proposed earlier, and not in a region that takes over.

use std::time::Duration;

use document::sharing::Circumstances;
use interface::{LockStatus, Refused, ShareOp, SharingReport, WriteOp, wait_released};
use model::id::{SessionKey, Version};
use model::scope::KeyScope;
use model::shard::{
    Command, Live, Lock, LockUpdate, Outcome, Record, Rejection, ShardHead, Share, SharingState,
};
use model::sharing::{
    DEFAULT_LOCK_TTL, LockToken, MAX_HOLDER_BYTES, MAX_KEPT_TTL, MAX_LOCK_TTL, SharingRefusal,
    Ticket,
};
use model::tagged::Added;
use model::time::UnixMillis;

use super::propose::rejected;
use super::share::{ShareRound, refuse};
use super::{RoundResult, ShardWriter, WriteJob};
use crate::encryption::content::{self, ContentError};
use crate::encryption::index_tokens::IndexTokenizer;
use crate::encryption::secret::random;
use crate::encryption::sharing::{circumstances, open_holder, seal_holder};
use crate::encryption::tenant_keys::tenant_keys;
use crate::error::{NotReadyReason, TryError, from_tick_error};
use crate::node::view::View;
use crate::routing::wire::name_check::NameCheck;
use crate::routing::wire::sharing::writer_ticket;
use crate::sessions::waiters::{PLACE_TTL, QueueFull};

/// Commits the end of a lock that is over at `now`, unless the log has it. Returns whether it did: `view` is then outdated.
/// Until then, a renewal may be in the log, and the next leader may have an earlier time.
pub(super) async fn commit_lock_end(
    job: &WriteJob<'_>,
    view: &View,
    state: &SharingState,
    now: UnixMillis,
) -> Result<bool, TryError> {
    if state.live_lock(now).is_some() || state.live_lock(ShardHead::load(view)?.log_time).is_none()
    {
        return Ok(false);
    }
    job.group
        .advance(now, job.deadline)
        .await
        .map_err(from_tick_error)?;
    Ok(true)
}

/// Fails while a session moves. Its next home then decides on its lock, by another log time.
pub(super) const fn check_not_moving(live: &Live) -> Result<(), TryError> {
    if live.moving.is_some() {
        return Err(TryError::NotReady(NotReadyReason::Moving));
    }
    Ok(())
}

/// The refusal that names a holder. A key that does not see a placeholder does not get the name there.
fn locked(
    job: &WriteJob<'_>,
    view: &View,
    mut holder: String,
    until: UnixMillis,
    is_turn: bool,
) -> Result<SharingRefusal, TryError> {
    let SessionKey { tenant, session } = job.session_key();
    if !job.sees_placeholder() && Record::load(view, tenant, session)?.is_none() {
        holder.clear();
    }
    Ok(SharingRefusal::Locked {
        holder,
        is_turn: Added(is_turn),
        until,
    })
}

impl WriteJob<'_> {
    /// Whether a placeholder is in the scope of the client's key. It has no tags, and only a request by name knows its name.
    pub(super) const fn sees_placeholder(&self) -> bool {
        match self.request.scope {
            None => true,
            Some(KeyScope::Tag(_)) => false,
            Some(KeyScope::Prefix(_)) => self.name.is_some(),
        }
    }

    /// Whether this is a holder's save of credentials that the site has replaced, in a rotation or a refresh.
    pub(super) fn saves_rotation(&self) -> bool {
        let options = &self.request.options;
        let by_site = options.by_site.as_ref();
        options.lock.is_some()
            && by_site.is_some_and(|save| save.is_rotation || !save.generations.is_empty())
    }

    /// Whether the write has the token of the live lock, has none while no lock lives, or needs none.
    pub(super) fn fits_lock(&self, state: &SharingState, now: UnixMillis) -> bool {
        state.live_lock(now).map(|lock| lock.token) == self.request.options.lock
            || self.name.is_some_and(NameCheck::is_by_system)
            || (self.request.options.ignores_lock && self.request.op == WriteOp::Delete)
    }
}

impl ShardWriter {
    /// Ends the round of a write that does not fit the lock, or that must first end an expired one.
    pub(super) async fn stop_at_lock(
        &self,
        job: &WriteJob<'_>,
        view: &View,
        live: &Live,
        now: UnixMillis,
    ) -> Result<RoundResult, TryError> {
        check_not_moving(live)?;
        if live.sharing().has_renewable_expired_lock(now) {
            return self.end_expired_lock(job, live).await;
        }
        self.refuse_for_lock(job, view, live.sharing(), now).await
    }

    /// Ends an expired lock that a takeover could renew, so that the successor region learns of its end.
    pub(super) async fn end_expired_lock(
        &self,
        job: &WriteJob<'_>,
        live: &Live,
    ) -> Result<RoundResult, TryError> {
        let key = job.session_key();
        self.replication.note_acknowledged(job.group, key, false)?;
        let end = Command::Share(Box::new(Share {
            key,
            not_after: job.request.not_after,
            ticket: None,
            expected: live.version,
            sequence: live.sharing().sequence,
            held: None,
            lock: LockUpdate::End,
            update: None,
            index_tokens: None,
            broken_by: None,
            alerts: None,
        }));
        let outcome = job.group.propose(end, job.deadline).await;
        match outcome.map_err(from_tick_error)? {
            // After a deletion, the next round decides. It may have been an earlier try of this request.
            Outcome::Rejected(rejection) if rejection != Rejection::NotFound => {
                rejected(&rejection)
            }
            _ => Ok(RoundResult::Again),
        }
    }

    /// Returns the error of a write once it is final. A lock is lost only when the successor region has its end: a holder
    /// that is told so discards its fresh token.
    pub(super) async fn confirm_error(&self, job: &WriteJob<'_>, error: TryError) -> TryError {
        if error != TryError::Refused(Refused::Sharing(SharingRefusal::LockLost))
            || self.replication.keeps_locks(job.request.tenant) == Ok(false)
        {
            return error;
        }
        let replicated =
            self.replication
                .until_replicated(job.group, job.session_key(), job.deadline);
        wait_released(job.permit, replicated)
            .await
            .err()
            .unwrap_or(error)
    }

    /// Ends the round of a request that lacks the token of the live lock. A write that waits for turns gets a place in
    /// the queue. No lock is granted while that place is the first.
    pub(super) async fn refuse_for_lock(
        &self,
        job: &WriteJob<'_>,
        view: &View,
        state: &SharingState,
        now: UnixMillis,
    ) -> Result<RoundResult, TryError> {
        if let (Some(lock), None) = (state.live_lock(now), job.request.options.lock) {
            let holder = self.holder_of(view, job.session_key(), lock)?;
            let refusal = locked(job, view, holder, lock.until, lock.is_turn)?;
            return match writer_ticket(job.request).filter(|_| lock.is_turn) {
                Some(ticket) => self.enqueue(job.session_key(), ticket, "", refusal),
                None => Ok(refuse(refusal)),
            };
        }
        if commit_lock_end(job, view, state, now).await? {
            return Ok(RoundResult::Again);
        }
        self.node.metrics.locks_lost.increment(1);
        Ok(refuse(SharingRefusal::LockLost))
    }

    /// The name of a lock's holder. A placeholder has no key of its own, so a key of its shard seals the name until the lock
    /// is renewed on the session. The name is empty if the session has moved before that.
    pub(super) fn holder_of(
        &self,
        view: &View,
        key: SessionKey,
        lock: &Lock,
    ) -> Result<String, TryError> {
        let holder = match content::load_key(view, &self.node.keys, key) {
            Ok(own) => open_holder(&own, key, &lock.holder),
            Err(ContentError::Missing(_)) => None,
            Err(error) => return Err(error.into()),
        };
        if let Some(holder) = holder {
            return Ok(holder);
        }
        let index = IndexTokenizer::load(view, &self.node.keys, key.tenant)?;
        let holder =
            index.and_then(|index| open_holder(&index.placeholder_key(), key, &lock.holder));
        Ok(holder.unwrap_or_default())
    }

    /// Takes the lock, or gives a request that waits its place in the queue.
    pub(super) async fn acquire(
        &self,
        round: &ShareRound<'_>,
        ttl: Duration,
        holder: &str,
    ) -> Result<RoundResult, TryError> {
        let (key, options) = (round.job.session_key(), &round.job.request.options);
        if holder.len() > MAX_HOLDER_BYTES {
            let why = format!(
                "`holder` has {} bytes: use at most {MAX_HOLDER_BYTES}",
                holder.len()
            );
            return Ok(refuse(SharingRefusal::Invalid(why)));
        }
        // The lock of an expired session passes to the placeholder of its successor (`names/expired.rs`).
        let inherited = options.lock.filter(|_| options.predecessor.is_some());
        let refusal = match round.state.live_lock(round.now) {
            // Renewed, because the caller counts the lock's time from this request on.
            Some(lock) if lock.ticket == round.ticket => {
                return self.set_lock(round, lock.token, ttl, holder).await;
            }
            _ if inherited.is_some()
                && (round.version != Version::ZERO || round.state.sequence > 0) =>
            {
                return Ok(refuse(SharingRefusal::LockLost));
            }
            Some(lock) => {
                let present = self.holder_of(round.view, key, lock)?;
                locked(round.job, round.view, present, lock.until, lock.is_kept)?
            }
            None => {
                let Some(next) = self.waiters.other_first(key, round.ticket) else {
                    let token = inherited.unwrap_or_else(|| LockToken(random()));
                    return self.set_lock(round, token, ttl, holder).await;
                };
                locked(
                    round.job,
                    round.view,
                    next,
                    round.now.plus(PLACE_TTL),
                    false,
                )?
            }
        };
        let is_kept = round
            .state
            .live_lock(round.now)
            .is_some_and(|lock| lock.is_kept);
        let recalls = is_kept && !options.turn_wait.is_zero();
        if round.op.wait().is_zero() && !recalls {
            return Ok(refuse(refusal));
        }
        self.enqueue(key, round.ticket, holder, refusal)
    }

    /// Gives a refused request its place in the queue.
    fn enqueue(
        &self,
        key: SessionKey,
        ticket: Ticket,
        holder: &str,
        refusal: SharingRefusal,
    ) -> Result<RoundResult, TryError> {
        match self.waiters.join(key, ticket, holder) {
            Ok(()) => Ok(refuse(refusal)),
            Err(QueueFull::Session) => Ok(refuse(SharingRefusal::TooManyWaiters)),
            Err(QueueFull::Node) => Err(TryError::Busy),
        }
    }

    /// Gives the caller's lock another end.
    pub(super) async fn renew(
        &self,
        round: &ShareRound<'_>,
        ttl: Duration,
    ) -> Result<RoundResult, TryError> {
        let Some(lock) = round.own_lock() else {
            return self
                .refuse_for_lock(round.job, round.view, round.state, round.now)
                .await;
        };
        let holder = self.holder_of(round.view, round.job.session_key(), lock)?;
        self.set_lock(round, lock.token, ttl, &holder).await
    }

    /// Releases the caller's lock, or breaks any.
    pub(super) async fn end_lock(&self, round: &ShareRound<'_>) -> Result<RoundResult, TryError> {
        if round.is_repeat() {
            return Ok(round.reply(SharingReport::default()));
        }
        let held = round.own_lock().map(|lock| lock.token);
        if *round.op == ShareOp::Release && held.is_none() {
            return self
                .refuse_for_lock(round.job, round.view, round.state, round.now)
                .await;
        }
        if round.version == Version::ZERO && round.state.live_lock(round.now).is_none() {
            return Ok(RoundResult::Refuse(Refused::NotFound));
        }
        self.failures.note(round);
        let breaks = *round.op == ShareOp::Break && round.state.live_lock(round.now).is_some();
        let by = round.job.request.options.by.as_ref().filter(|_| breaks);
        // A break is proposed also without a lock: its ticket keeps a repetition from ending the next one.
        let share = Share {
            held,
            lock: LockUpdate::End,
            broken_by: by.map(|by| by.for_audit()),
            ..round.command()
        };
        self.propose_share(round, share, SharingReport::default())
            .await
    }

    /// Proposes a new lock, or another end for the live one.
    async fn set_lock(
        &self,
        round: &ShareRound<'_>,
        token: LockToken,
        ttl: Duration,
        holder: &str,
    ) -> Result<RoundResult, TryError> {
        let (job, key) = (round.job, round.job.session_key());
        let sealing_key = if round.version == Version::ZERO {
            self.check_may_create(job)?;
            tenant_keys(&self.node.keys, job.group, key.tenant, job.deadline).await?;
            self.tokenizer(job)?.placeholder_key()
        } else {
            self.documents.sealing_key(round.view, key, round.version)?
        };
        let (renewed, until) = (
            round.state.live_lock(round.now),
            round.now.plus(ttl.min(MAX_LOCK_TTL)),
        );
        // A late repetition of the request for the lock must not undo a renewal.
        let until = match (renewed, round.op) {
            (Some(lock), ShareOp::Acquire { .. }) => until.max(lock.until),
            _ => until,
        };
        let survives = self.replication.keeps_locks(key.tenant)?;
        let ticket = renewed.map_or(round.ticket, |lock| lock.ticket);
        let is_awaited = self.waiters.has_other(key, ticket);
        // A recalled turn stays a kept one, so that further requests wait for its end, too.
        let may_keep = match renewed {
            Some(lock) => lock.is_kept,
            None => job.request.options.keeps_turn && round.live.is_some() && !is_awaited,
        };
        let is_kept = may_keep && ttl <= MAX_KEPT_TTL;
        let share = Share {
            ticket: None,
            held: renewed.map(|lock| lock.token),
            lock: LockUpdate::Set(Lock {
                token,
                ticket,
                until,
                holder: seal_holder(&sealing_key, key, holder),
                takeover_ttl: survives.then(|| ttl.min(DEFAULT_LOCK_TTL)),
                is_turn: renewed.map_or(job.request.options.is_turn, |lock| lock.is_turn),
                is_kept,
            }),
            ..round.command()
        };
        let mut report = SharingReport {
            lock: Some(LockStatus {
                is_kept: Added(is_kept && !is_awaited),
                token: Some(token),
                holder: holder.to_owned(),
                until,
            }),
            ..SharingReport::default()
        };
        if matches!(round.op, ShareOp::Acquire { .. }) {
            report.failure = Added(self.failures.recent(round));
        }
        // The grant applies only to this version and sequence, so these are the sites that its holder finds.
        if let Some(live) = round.live.filter(|_| job.request.options.is_turn) {
            let table = self.site_table(round.view, key, live, &sealing_key).await?;
            let at = Circumstances {
                lock: Some(token),
                ..circumstances(live, round.now)
            };
            report.sites = table.statuses(at, None, None).map_err(Refused::Sharing)?;
            report.is_encrypted = table.is_encrypted();
        }
        self.propose_share(round, share, report).await
    }
}
