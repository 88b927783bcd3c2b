//! Proposes a change: stores its chunks, proposes the command, and turns the outcome into an answer.
//!
//! A small change releases its session's write lock as soon as it is in the group's queue, so that the next change can
//! build on it (`queue.rs`). A change with chunks (`chunks.rs`) keeps the lock until it ends. Before the proposal, only
//! the tenant's spending cap (`spending_caps/`) and its limits of stored bytes (`storage_limits.rs`), of idempotency keys
//! and of chunks without a reference can refuse a change.

use std::pin::pin;
use std::sync::Arc;

use document::CleanReport;
use document::sharing::RollbackReport;
use futures::future::FutureExt as _;
use interface::{Refused, StoredSession, WriteOp, WriteReply, WriteReport, wait_released};
use model::codec::Blob;
use model::id::{SessionId, SessionKey, Version};
use model::limits::MAX_KEYS_FOR_SKIPPABLE_WRITES;
use model::shard::{self, Command, IndexToken, Live, Outcome, Record, Rejection, Rename, Touch};
use model::sharing::SharingRefusal;
use model::tagged::Added;
use model::tenant::Policy;
use model::time::UnixMillis;

use super::merge::expiry_warning;
use super::rollback::retention_of;
use super::sites::{SiteWrite, audited, guard};
use super::{
    Change, ChangeBase, RoundResult, ShardWriter, WriteJob, lock_error, too_many_requests,
};
use crate::billing::spending_caps::Activity;
use crate::encryption::content::ContentError;
use crate::encryption::index_tokens::{IndexTokenizer, keep_outdated};
use crate::error::{NotReadyReason, RETRY_AFTER, TryError};
use crate::node::view::View;
use crate::sessions::cache::DecryptedDocument;
use crate::sessions::queue::{ChangeInProgress, Pipelined, WriteLock};
use raft_api::shard::ShardGroup;

/// What a request has written.
pub(super) struct Made {
    plain: Arc<DecryptedDocument>,
    clean: Option<CleanReport>,
    warnings: Vec<String>,
    kept: Vec<String>,
    rollback: Option<Box<RollbackReport>>,
}

impl ShardWriter {
    /// Proposes a change that makes its session active in this month, if the tenant's spending cap permits it.
    pub(super) async fn propose_activating(
        &self,
        job: &WriteJob<'_>,
        change: Change,
        write_lock: WriteLock,
        activity: Activity,
    ) -> Result<RoundResult, TryError> {
        let (caps, tenant) = (&self.spending_caps, job.request.tenant);
        let prepared = pin!(caps.prepare(job.group, tenant, activity, job.deadline));
        match wait_released(job.permit, prepared).await {
            Ok(()) => self.propose(job, change, write_lock).await,
            // An earlier try of the request may have made the last session below the cap.
            Err(TryError::Refused(refused)) => Ok(RoundResult::Refuse(refused)),
            Err(error) => Err(error),
        }
    }

    /// Proposes a change, if the tenant's limits of idempotency keys and of storage permit it.
    pub(super) async fn propose(
        &self,
        job: &WriteJob<'_>,
        change: Change,
        write_lock: WriteLock,
    ) -> Result<RoundResult, TryError> {
        if job.wants_to_skip() && job.request.idempotency.is_some() {
            let (tenant, slot) = (job.request.tenant, job.request.session.slot());
            let count = shard::idempotency_count(&View::of(job.group)?, tenant, slot)?;
            if count >= MAX_KEYS_FOR_SKIPPABLE_WRITES {
                let retry_after = RETRY_AFTER;
                return Ok(RoundResult::Refuse(Refused::TooManyRequests {
                    retry_after,
                }));
            }
        }
        let after = u64::try_from(change.plain.sections.len()).unwrap_or(u64::MAX);
        let _room = match self
            .storage_limits
            .admit_bytes(
                job.session_key().tenant,
                change.before,
                after,
                job.saves_rotation(),
            )
            .await
        {
            Ok(room) => room,
            Err(refused) => return Ok(RoundResult::Refuse(refused)),
        };
        self.propose_change(job, change, write_lock).await
    }

    async fn propose_change(
        &self,
        job: &WriteJob<'_>,
        change: Change,
        write_lock: WriteLock,
    ) -> Result<RoundResult, TryError> {
        let Change {
            plain,
            mut content,
            mut sites,
            room: _room,
            ..
        } = change;
        let (SessionKey { tenant, session }, request) = (job.session_key(), job.tag());
        if let Some(content) = &mut content {
            content.index_tokens = self.index_tokens(job, &plain, &mut sites)?;
        }
        let (idempotency, chunks, mut next) = (job.request.idempotency, change.chunks, None);
        let guard = Added(audited(job, sites.take_guard()));
        let policy = Policy {
            retention: retention_of(job),
            replication_kind: self.replication.replication_kind(tenant)?,
            ..job.request.policy
        };
        let command = match change.base {
            ChangeBase::New(wrapped) => Command::Create {
                tenant,
                session,
                request,
                idempotency,
                guard,
                key: Blob(wrapped),
                content: content.expect("the first document of a session is sealed"),
                policy,
            },
            ChangeBase::Version(expected, after) => {
                next = Some(Pipelined {
                    version: expected.next(),
                    request: request.id,
                    plain: Arc::clone(&plain),
                    sharing: Arc::new(sites.base),
                    delta_base: sites.delta_base,
                });
                match content {
                    Some(content) if self.is_unbilled(job)? => Command::Rename(Box::new(Rename {
                        key: job.session_key(),
                        request,
                        expected,
                        content,
                        policy,
                    })),
                    Some(content) => Command::Update {
                        tenant,
                        session,
                        request,
                        idempotency,
                        expected,
                        predecessor: after,
                        guard,
                        content,
                        policy,
                    },
                    None => Command::Touch(Touch {
                        tenant,
                        session,
                        request,
                        idempotency,
                        expected,
                        predecessor: after,
                        guard,
                        expires: plain.sections.expires(),
                        policy,
                    }),
                }
            }
        };
        let made = Some(Made {
            plain,
            clean: change.clean,
            warnings: change.warnings,
            kept: sites.kept,
            rollback: sites.rollback,
        });
        if let Some(pipelined) = next.filter(|_| chunks.is_empty()) {
            let outcome = self.propose_and_release(job, command, write_lock, pipelined);
            return self.finish_write(job, outcome.await?, made).await;
        }
        // A change with chunks keeps the write lock until it ends.
        let outcome = if chunks.is_empty() {
            job.group.propose(command, job.deadline).await?
        } else {
            self.propose_with_chunks(job, &command, chunks).await?
        };
        drop(write_lock);
        self.finish_write(job, outcome, made).await
    }

    /// Computes the index tokens of the write's tenant in this shard.
    pub(super) fn tokenizer(&self, job: &WriteJob<'_>) -> Result<IndexTokenizer, TryError> {
        let tokenizer =
            IndexTokenizer::load(&View::of(job.group)?, &self.node.keys, job.request.tenant)?;
        Ok(tokenizer.ok_or(ContentError::Missing("the key of a tenant's index"))?)
    }

    /// The index tokens after a write. Most writes change none.
    fn index_tokens(
        &self,
        job: &WriteJob<'_>,
        plain: &DecryptedDocument,
        sites: &mut SiteWrite,
    ) -> Result<Vec<IndexToken>, TryError> {
        let (tokens, table) = (&mut sites.base.index_tokens, sites.table.take());
        if tokens.is_empty() {
            *tokens = self
                .tokenizer(job)?
                .of(plain.sections.summary(), table.as_ref());
            keep_outdated(tokens, std::mem::take(&mut sites.former_tokens));
        }
        Ok(tokens.clone())
    }

    /// Proposes a change, and releases the write lock at once, so that the next change can build on this one.
    async fn propose_and_release(
        &self,
        job: &WriteJob<'_>,
        command: Command,
        write_lock: WriteLock,
        pipelined: Pipelined,
    ) -> Result<Outcome, TryError> {
        let room = write_lock
            .reserve_change(job.deadline)
            .await
            .map_err(lock_error)?;
        let version = pipelined.version;
        let mut outcome = job.group.propose(command, job.deadline);
        // The first poll puts the command into the group's queue, while the write lock still keeps the order.
        let first = (&mut outcome).now_or_never();
        let in_progress: ChangeInProgress = write_lock.release_after_proposal(pipelined, room);
        let outcome = match first {
            Some(outcome) => outcome?,
            None => outcome.await?,
        };
        if matches!(outcome, Outcome::Written { version: made, replayed: false, .. } if made == version)
        {
            in_progress.succeeded();
        }
        Ok(outcome)
    }

    /// Proposes a deletion that fits the session's lock at `now`.
    pub(super) async fn delete(
        &self,
        job: &WriteJob<'_>,
        live: &Live,
        now: UnixMillis,
    ) -> Result<RoundResult, TryError> {
        let token = live.sharing().live_lock(now).map(|lock| lock.token);
        let SessionKey { tenant, session } = job.session_key();
        let command = Command::Delete {
            tenant,
            session,
            request: job.tag(),
            idempotency: job.request.idempotency,
            expected: (job.request.if_match.is_some() || job.name.is_some())
                .then_some(live.version),
            guard: Added(audited(job, guard(0, token, None))),
        };
        let outcome = job.group.propose(command, job.deadline).await?;
        self.finish_write(job, outcome, None).await
    }

    /// Turns an outcome into an answer for the client. `made`: the document that this request wrote, unless the outcome
    /// is a replay.
    pub(super) async fn finish_write(
        &self,
        job: &WriteJob<'_>,
        outcome: Outcome,
        made: Option<Made>,
    ) -> Result<RoundResult, TryError> {
        let tenant = job.request.tenant;
        match outcome {
            Outcome::Written {
                session,
                version,
                replayed,
            } => {
                let made = made.filter(|_| !replayed);
                if let Some(Made { plain, .. }) = &made {
                    self.documents
                        .cache
                        .insert(SessionKey { tenant, session }, version, plain);
                }
                let stored = if job.request.want_document {
                    let own = made.as_ref().map(|made| (version, &made.plain));
                    let stored = self
                        .stored(job.group, SessionKey { tenant, session }, own)
                        .await;
                    let stored = stored.map_err(|_applied_but_not_readable| TryError::Unknown)?;
                    // The session of a repeated request may have left the scope of the key since.
                    stored.filter(|stored| job.is_in_scope(&stored.sections))
                } else {
                    None
                };
                let clean = match &made {
                    Some(made) => made.clean,
                    None if job.request.op == WriteOp::Clean => {
                        let report =
                            self.clean_report(job.group, SessionKey { tenant, session }, version);
                        report
                            .await
                            .map_err(|_applied_but_not_readable| TryError::Unknown)?
                    }
                    None => None,
                };
                let mut report = report(job, session, made);
                if replayed
                    && job.request.options.wants_report
                    && let Ok(report) = &mut report
                {
                    let key = SessionKey { tenant, session };
                    let repeated = self.repeat_report(job, key, version, report);
                    Box::pin(repeated).await.or(Err(TryError::Unknown))?;
                }
                Ok(RoundResult::Done(Box::new(WriteReply {
                    session,
                    version,
                    stored,
                    clean,
                    replayed,
                    report: report.map_err(|_applied_but_not_readable| TryError::Unknown)?,
                })))
            }
            Outcome::Deleted { session, replayed } => {
                self.documents.cache.remove(&SessionKey { tenant, session });
                Ok(RoundResult::Done(Box::new(WriteReply {
                    session,
                    version: deleted_version(job, session)
                        .map_err(|_applied_but_not_readable| TryError::Unknown)?,
                    stored: None,
                    clean: None,
                    replayed,
                    report: WriteReport::default(),
                })))
            }
            Outcome::Done { .. }
            | Outcome::CallsGranted(_)
            | Outcome::RightsGranted { .. }
            | Outcome::FeedReceived { .. }
            | Outcome::Prepared(_) => Err(TryError::Unknown),
            // Another leader has created or deleted the session. The next round finds out what the name means now.
            Outcome::Rejected(Rejection::Exists | Rejection::NotFound) if job.name.is_some() => {
                Ok(RoundResult::Again)
            }
            Outcome::Rejected(Rejection::NoActivationRight) => {
                let caps = &self.spending_caps;
                Box::pin(caps.prepare_again(job.group, tenant, job.deadline)).await?;
                Ok(RoundResult::Again)
            }
            Outcome::Rejected(rejection) => rejected(&rejection),
        }
    }

    /// The session as this replica has it now, if it is there. `own`: a version whose document is already decrypted.
    async fn stored(
        &self,
        group: &Arc<dyn ShardGroup>,
        key: SessionKey,
        own: Option<(Version, &Arc<DecryptedDocument>)>,
    ) -> Result<Option<StoredSession>, TryError> {
        let view = View::of(group)?;
        let Some(Record::Live(live)) = Record::load_shared(&view, key)? else {
            return Ok(None);
        };
        let plain = match own.filter(|(version, _)| *version == live.version) {
            Some((_, plain)) => Arc::clone(plain),
            None => self.documents.open(&view, key, &live).await?,
        };
        Ok(Some(stored_session(key.session, &live, &plain)))
    }
}

/// The report of a write that is applied. A repeated request is only warned of an expiry.
fn report(
    job: &WriteJob<'_>,
    session: SessionId,
    made: Option<Made>,
) -> Result<WriteReport, TryError> {
    let retention = job.request.policy.retention;
    let has_expiry = |made: &Made| made.plain.sections.expires().is_some();
    let may_be_expired = retention.days.is_some() || made.as_ref().is_none_or(has_expiry);
    let (mut warnings, kept, rollback) = made
        .map(|made| (made.warnings, made.kept, made.rollback))
        .unwrap_or_default();
    if may_be_expired
        && let Some(Record::Live(live)) =
            Record::load(&View::of(job.group)?, job.request.tenant, session)?
    {
        let now = job.group.log_time();
        let kept_until = retention.end(live.created, now);
        warnings.extend(expiry_warning(live.expires, kept_until, now));
    }
    Ok(WriteReport {
        warnings,
        is_skipped: false,
        kept,
        sharing: None,
        rollback,
    })
}

/// The answer that a session's record and document give.
pub(crate) fn stored_session(
    session: SessionId,
    live: &Live,
    plain: &DecryptedDocument,
) -> StoredSession {
    StoredSession {
        session,
        version: live.version,
        created: live.created,
        updated: live.updated,
        expires: live.expires,
        sections: plain.sections.clone(),
        lacks_answer: live.sharing().lacks_answer,
    }
}

/// The version that was deleted: the one before the tombstone's.
fn deleted_version(job: &WriteJob<'_>, session: SessionId) -> Result<Version, TryError> {
    let record = Record::load(&View::of(job.group)?, job.request.tenant, session)?;
    Ok(match record {
        Some(Record::Tombstone(tombstone)) => Version {
            epoch: tombstone.version.epoch,
            revision: tombstone.version.revision.saturating_sub(1),
        },
        Some(Record::Live(live)) => live.version,
        Some(Record::Moved(_) | Record::Replica(_) | Record::Erased(_)) | None => Version::FIRST,
    })
}

/// What follows from a rejected command: another round, a refusal, or another error.
pub(super) fn rejected(rejection: &Rejection) -> Result<RoundResult, TryError> {
    match rejection {
        Rejection::VersionMismatch { .. }
        | Rejection::NoActivationRight
        | Rejection::SharingChanged => Ok(RoundResult::Again),
        Rejection::TooManyPlaceholders => {
            Err(Refused::Sharing(SharingRefusal::TooManyPlaceholders).into())
        }
        Rejection::NotFound => Err(Refused::NotFound.into()),
        Rejection::KeyReused => Err(Refused::KeyReused.into()),
        Rejection::TooManyRequests
        | Rejection::TooManyKeys
        | Rejection::TooManyUnreferencedChunks => Err(too_many_requests()),
        // The id is taken, but the session does not remember this request: an earlier try is long over.
        Rejection::Late | Rejection::Exists => Err(TryError::Late),
        Rejection::ChunksMissing(_) => Err(TryError::NotReady(NotReadyReason::NoQuorum)),
        Rejection::SessionLimit { cap } => Err(Refused::SessionLimit { cap: *cap }.into()),
        Rejection::Moving | Rejection::OutdatedRound | Rejection::GoodVersionsMissing(_) => {
            Err(TryError::NotReady(NotReadyReason::Moving))
        }
        Rejection::Sealed | Rejection::RecordsMoved(_) => {
            Err(TryError::NotReady(NotReadyReason::Moving))
        }
        Rejection::OtherShard => Err(TryError::OTHER_SHARD),
        Rejection::OutdatedKey => Err(TryError::NotReady(NotReadyReason::TenantKeyChanged)),
        Rejection::Erased => Err(Refused::Erased.into()),
        Rejection::Moved(away) => Err(TryError::Moved(away.home, away.epoch)),
        Rejection::Invalid(why) => Err(Refused::Invalid(why.clone()).into()),
    }
}
