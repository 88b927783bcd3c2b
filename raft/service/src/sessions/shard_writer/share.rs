//! On a session's leader: carries out a [`ShareOp`]. `locks.rs` has those for the lock.
//!
//! Guarantees: each round follows a barrier, so reads and refusals are linearizable. A read proposes nothing. A change
//! keeps the session's write lock until it is applied, makes no version and is not billed. A repeated change is applied
//! once while the session remembers its ticket.

use document::sharing::{Answers, Browsing, BrowsingChange, SiteChange, SiteTable};
use interface::{LockStatus, Refused, ShareOp, SharingReport, WriteReply, WriteReport};
use model::id::{SessionKey, Version};
use model::shard::{
    self, Command, Live, Lock, LockUpdate, Outcome, Record, Rejection, Share, SharingState,
};
use model::sharing::{SharingRefusal, Ticket};
use model::tagged::Added;
use model::time::UnixMillis;

use super::change::from_document_error;
use super::locks::check_not_moving;
use super::propose::rejected;
use super::rollback::find;
use super::sites::is_lost;
use super::{RoundResult, ShardWriter, WriteJob, lock_error};
use crate::encryption::content;
use crate::encryption::keys::SealingKey;
use crate::encryption::sharing::{circumstances, open_answers, open_sites, seal_sites};
use crate::error::TryError;
use crate::node::view::{View, job_size};
use crate::regions::homes::find_live;
use crate::routing::deadline::time_left;
use crate::routing::wire::name_check::NameCheck;
use crate::routing::wire::sharing::ticket_of;

pub(super) const fn refuse(refusal: SharingRefusal) -> RoundResult {
    RoundResult::Refuse(Refused::Sharing(refusal))
}

/// A request, and the state by which one round decides on it.
pub(super) struct ShareRound<'a> {
    pub(super) job: &'a WriteJob<'a>,
    pub(super) op: &'a ShareOp,
    pub(super) ticket: Ticket,
    pub(super) view: &'a View,
    pub(super) now: UnixMillis,
    /// [`Version::ZERO`] for a placeholder.
    pub(super) version: Version,
    /// `None` for a placeholder.
    pub(super) live: Option<&'a Live>,
    pub(super) state: &'a SharingState,
}

impl ShareRound<'_> {
    /// The live lock, if the request has its token.
    pub(super) fn own_lock(&self) -> Option<&Lock> {
        let token = self.job.request.options.lock?;
        self.state
            .live_lock(self.now)
            .filter(|lock| lock.token == token)
    }

    pub(super) fn is_repeat(&self) -> bool {
        self.state.tickets.contains(&self.ticket)
    }

    /// The command that changes nothing but the sequence, and remembers the ticket.
    pub(super) const fn command(&self) -> Share {
        Share {
            key: self.job.session_key(),
            not_after: self.job.request.not_after,
            ticket: Some(self.ticket),
            expected: self.version,
            sequence: self.state.sequence,
            held: None,
            lock: LockUpdate::Keep,
            update: None,
            index_tokens: None,
            broken_by: None,
            alerts: None,
        }
    }

    /// Marks the version of an `ok` report, even if it is too old for the site's health. Returns whether the table has changed.
    fn mark_good(&self, live: &Live, table: &mut SiteTable) -> Result<bool, TryError> {
        let ShareOp::Change {
            site,
            change:
                SiteChange::Report {
                    is_ok: true,
                    evidence,
                    version,
                },
        } = self.op
        else {
            return Ok(false);
        };
        // Only a check shows that the right user is logged in.
        if evidence
            .as_ref()
            .is_some_and(|evidence| evidence.is_inferred)
        {
            return Ok(false);
        }
        let version = version.unwrap_or(live.version);
        let versions = shard::stored_versions(self.view, self.job.session_key(), live, self.now)?;
        // The table may know this content only by a later one of its versions.
        let kept = find(&versions, live, version).map(|stored| stored.version);
        Ok(!is_lost(live, version)
            && table.mark_good(site, kept.unwrap_or(version), kept.is_some()))
    }

    pub(super) fn reply(&self, report: SharingReport) -> RoundResult {
        let has_lock = self
            .state
            .live_lock(self.now)
            .is_some_and(|lock| lock.ticket == self.ticket);
        RoundResult::Done(Box::new(WriteReply {
            session: self.job.request.session,
            version: self.version,
            stored: None,
            clean: None,
            replayed: has_lock || self.is_repeat(),
            report: WriteReport {
                sharing: Some(Box::new(report)),
                ..WriteReport::default()
            },
        }))
    }
}

impl ShardWriter {
    /// Carries out a request on the local replica, which leads. The result must not be shown yet.
    pub(super) async fn share_here(
        &self,
        job: &WriteJob<'_>,
        op: &ShareOp,
    ) -> Result<WriteReply, TryError> {
        let (group, key) = (job.group, job.session_key());
        if !group.is_leader() {
            return Err(TryError::NotLeader(group.leader()));
        }
        if !op.is_read() {
            self.replication.check_may_acknowledge(group, key.tenant)?;
        }
        loop {
            group
                .barrier(time_left(job.deadline)?.min(self.node.config.barrier_timeout))
                .await?;
            let write_lock = self
                .queues
                .lock(key, job.deadline)
                .await
                .map_err(lock_error)?;
            write_lock
                .until_idle(job.deadline)
                .await
                .map_err(lock_error)?;
            if !group.is_leader() {
                return Err(TryError::NotLeader(group.leader()));
            }
            match self.share_round(job, op).await? {
                RoundResult::Done(reply) => return Ok(*reply),
                RoundResult::Again => self.node.metrics.races.increment(1),
                RoundResult::Refuse(refused) => return Err(refused.into()),
            }
        }
    }

    async fn share_round(&self, job: &WriteJob<'_>, op: &ShareOp) -> Result<RoundResult, TryError> {
        let (view, key, now) = (
            View::of(job.group)?,
            job.session_key(),
            job.group.log_time(),
        );
        let record = Record::load(&view, key.tenant, key.session)?;
        let live = find_live(&view, key, record.clone())?;
        let placeholder = match record {
            None => shard::placeholder(&view, key)?.unwrap_or_default(),
            Some(_) => SharingState::default(),
        };
        let round = ShareRound {
            job,
            op,
            ticket: ticket_of(job.request, op),
            view: &view,
            now,
            version: live.as_ref().map_or(Version::ZERO, |live| live.version),
            live: live.as_ref(),
            state: live.as_ref().map_or(&placeholder, Live::sharing),
        };
        // A locked placeholder keeps its binding open, so only a request that would make one needs the check.
        let is_for_placeholder = live.is_none()
            && !matches!(op, ShareOp::Acquire { .. })
            && (round.is_repeat() || placeholder.live_lock(now).is_some());
        if let Some(name) = job.name.filter(|_| !is_for_placeholder)
            && let Some(end) = self
                .check_name(job, name, &view, record.as_ref(), now)
                .await?
        {
            return Ok(end);
        }
        let is_found = match &live {
            Some(live) => {
                self.leases.may_serve(job.group.id(), live.feed_position)?;
                if !op.is_read() {
                    check_not_moving(live)?;
                }
                self.is_in_scope(&round, live)?
            }
            None if *op == ShareOp::Break && !job.sees_placeholder() => false,
            None => is_for_placeholder || job.name.is_some_and(NameCheck::may_create),
        };
        match (op, &live) {
            _ if !is_found => Ok(RoundResult::Refuse(Refused::NotFound)),
            (_, Some(live)) if !op.is_read() && round.state.has_renewable_expired_lock(now) => {
                self.end_expired_lock(job, live).await
            }
            (ShareOp::Acquire { ttl, holder, .. }, _) => self.acquire(&round, *ttl, holder).await,
            (ShareOp::Renew { ttl }, _) => self.renew(&round, *ttl).await,
            (ShareOp::Release | ShareOp::Break, _) => self.end_lock(&round).await,
            (_, Some(live)) => self.sites_round(&round, live).await,
            (_, None) => Ok(RoundResult::Refuse(Refused::NotFound)),
        }
    }

    /// Whether the client's key may see the session. It opens the summary only.
    fn is_in_scope(&self, round: &ShareRound<'_>, live: &Live) -> Result<bool, TryError> {
        let (Some(scope), key) = (&round.job.request.scope, round.job.session_key()) else {
            return Ok(true);
        };
        let sealing_key = self.documents.sealing_key(round.view, key, live.version)?;
        Ok(content::open_summary(&sealing_key, key, &live.summary)?.is_in(Some(scope)))
    }

    /// A session's site table. If none is stored, it is made from the document.
    pub(super) async fn site_table(
        &self,
        view: &View,
        key: SessionKey,
        live: &Live,
        sealing_key: &SealingKey,
    ) -> Result<SiteTable, TryError> {
        if let Some(table) = open_sites(sealing_key, key, live.sharing())? {
            return Ok(table);
        }
        let (plain, version) = (self.documents.open(view, key, live).await?, live.version);
        let work = move || SiteTable::of(&plain.sections, version);
        let table = self
            .node
            .worker_threads
            .run(job_size(live.plain_bytes), work)
            .await?;
        table.map_err(|error| from_document_error(&error))
    }

    /// Reads or changes the sites.
    async fn sites_round(
        &self,
        round: &ShareRound<'_>,
        live: &Live,
    ) -> Result<RoundResult, TryError> {
        let &ShareRound {
            job,
            view,
            now,
            state,
            ..
        } = round;
        let (key, mut at) = (job.session_key(), circumstances(live, now));
        let sealing_key = self.documents.sealing_key(view, key, live.version)?;
        let mut table = self.site_table(view, key, live, &sealing_key).await?;
        let (mut report, mut share) = (SharingReport::default(), None);
        let (as_of, site) = match round.op {
            ShareOp::Inspect { as_of } => (*as_of, None),
            ShareOp::Answers { site, .. } | ShareOp::Change { site, .. } => {
                (None, Some(site.as_str()))
            }
            _ => (None, None),
        };
        if as_of.is_some_and(|version| is_lost(live, version)) {
            return Ok(refuse(SharingRefusal::BaseTooOld));
        }
        report.sites = table.statuses(at, as_of, site).map_err(Refused::Sharing)?;
        report.is_encrypted = table.is_encrypted();
        match round.op {
            ShareOp::Answers { site, after } => {
                if let Some(at) = live.expires.filter(|at| *at <= now) {
                    return Ok(RoundResult::Refuse(Refused::Expired { at }));
                }
                report.answers = open_answers(&sealing_key, key, state)?.after(site, *after);
            }
            ShareOp::Change { site, change } if !round.is_repeat() => {
                let needs_lock = !matches!(
                    change,
                    SiteChange::Report { .. } | SiteChange::Configure { .. }
                );
                if needs_lock && round.own_lock().is_none() {
                    return self.refuse_for_lock(job, view, state, now).await;
                }
                let stored = open_answers(&sealing_key, key, state)?;
                let mut answers = stored.clone();
                table.note_lapses(&at, || self.node.stores_lapses());
                report.is_ignored = !table
                    .change(site, change, &mut answers, at)
                    .map_err(Refused::Sharing)?;
                if round.mark_good(live, &mut table)? || !report.is_ignored {
                    at.has_answers = !answers.is_empty();
                    table.note_lapses(&at, || self.node.stores_lapses());
                    report.sites = table
                        .statuses(at, None, Some(site))
                        .map_err(Refused::Sharing)?;
                    let changed = (answers != stored).then_some(&answers);
                    share = Some(Share {
                        held: at.lock.filter(|_| needs_lock),
                        ..self.storing(round, live, &sealing_key, &table, changed)?
                    });
                }
            }
            ShareOp::BrowserSettings => {
                report.browsing = Added(table.browsing().map_or_default(Browsing::settings));
            }
            ShareOp::Browsing => {
                report.browsing = Added(table.browsing().map_or_default(Clone::clone));
            }
            ShareOp::ChangeBrowsing(change) if !round.is_repeat() => {
                share = self.change_browsing(round, live, &sealing_key, &mut table, change)?;
            }
            _ => {}
        }
        if let Some(lock) = state.live_lock(now) {
            let holder = self.holder_of(view, key, lock)?;
            report.lock = Some(LockStatus {
                is_kept: Added(lock.is_kept),
                token: None,
                holder,
                until: lock.until,
            });
        }
        match share {
            Some(share) => self.propose_share(round, share, report).await,
            None => Ok(round.reply(report)),
        }
    }

    /// The command for a change of what the session keeps for its hosted browsers, unless nothing changes.
    fn change_browsing(
        &self,
        round: &ShareRound<'_>,
        live: &Live,
        sealing_key: &SealingKey,
        table: &mut SiteTable,
        change: &BrowsingChange,
    ) -> Result<Option<Share>, TryError> {
        if !table.change_browsing(change, round.now) {
            return Ok(None);
        }
        let mut share = self.storing(round, live, sealing_key, table, None)?;
        // The log recognizes a repeated call by itself. Tickets for calls would push out those of locks and refreshes.
        if matches!(change, BrowsingChange::Call(_)) {
            share.ticket = None;
        }
        Ok(Some(share))
    }

    /// The command that stores a changed table. Without `answers`, the stored ones stay.
    fn storing(
        &self,
        round: &ShareRound<'_>,
        live: &Live,
        sealing_key: &SealingKey,
        table: &SiteTable,
        answers: Option<&Answers>,
    ) -> Result<Share, TryError> {
        let key = round.job.session_key();
        let summary = content::open_summary(sealing_key, key, &live.summary)?;
        Ok(Share {
            update: Some(seal_sites(sealing_key, key, table, answers)),
            index_tokens: Some(self.tokenizer(round.job)?.of(&summary, Some(table))),
            ..round.command()
        })
    }

    /// Proposes a change. `report` is the answer if it is applied.
    pub(super) async fn propose_share(
        &self,
        round: &ShareRound<'_>,
        share: Share,
        report: SharingReport,
    ) -> Result<RoundResult, TryError> {
        let job = round.job;
        self.replication
            .note_acknowledged(job.group, job.session_key(), false)?;
        let metrics = &self.node.metrics;
        let event = match share.lock {
            LockUpdate::Set(_) if share.held.is_some() => Some(&metrics.locks_renewed),
            LockUpdate::Set(_) => Some(&metrics.locks_taken),
            LockUpdate::End if *round.op == ShareOp::Break => round
                .state
                .live_lock(round.now)
                .map(|_| &metrics.locks_broken),
            LockUpdate::End | LockUpdate::Keep => None,
        };
        match job
            .group
            .propose(Command::Share(Box::new(share)), job.deadline)
            .await?
        {
            Outcome::Done { .. } => {
                if let Some(counter) = event {
                    counter.increment(1);
                }
                self.waiters.served(job.session_key(), round.ticket);
                Ok(round.reply(report))
            }
            // Another leader has created or deleted the session.
            Outcome::Rejected(Rejection::Exists | Rejection::NotFound) => Ok(RoundResult::Again),
            Outcome::Rejected(rejection) => rejected(&rejection),
            _ => Err(TryError::Unknown),
        }
    }
}
