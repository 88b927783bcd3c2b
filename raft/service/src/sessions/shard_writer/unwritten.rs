//! Answers a write without a log entry: a `clean` that removes nothing, and a write of equal content whose client
//! prefers that.
//!
//! Guarantee: such an answer is a linearizable read. The version that was compared is still the current one after a
//! barrier.

use std::time::Duration;

use document::Sections;
use interface::{WriteReply, WriteReport};
use model::calendar::Month;
use model::shard::{Live, Record};
use model::tenant::ReplicationKind;
use model::time::UnixMillis;

use super::propose::stored_session;
use super::{Change, RoundResult, ShardWriter, WriteJob};
use crate::error::TryError;
use crate::node::view::View;
use crate::routing::deadline::time_left;

/// With `unwrittenDays`, equal content is written this often, so that a session that is being saved does not expire.
const REFRESH_INTERVAL: Duration = Duration::from_hours(1);

impl ShardWriter {
    /// Whether the client prefers to skip a write of the session's own content, and that write would change nothing
    /// but version and time.
    pub(super) fn may_skip(
        &self,
        job: &WriteJob<'_>,
        live: &Live,
        sections: &Sections,
        now: UnixMillis,
    ) -> Result<bool, TryError> {
        if !job.wants_to_skip() {
            return Ok(false);
        }
        let retention = job.request.policy.retention;
        let kept = retention.end(live.created, live.updated);
        let follows_retention = live.expires == sections.expires().into_iter().chain(kept).min()
            && live.keeps_no_surplus(retention, now)?
            && (retention.unwritten_days.is_none() || now.since(live.updated) < REFRESH_INTERVAL);
        let leased = live.feed_position.map(|position| position.leased);
        let is_copied = match self.replication.replication_kind(job.request.tenant)? {
            ReplicationKind::None => true,
            ReplicationKind::Copied => leased == Some(false),
            ReplicationKind::Leased => leased == Some(true),
        };
        Ok(follows_retention
            && is_copied
            && live.moving.is_none()
            && live.expires.is_none_or(|at| at > now)
            && live.active_months.contains(Month::of(now)))
    }

    /// Answers with the version of `live`, in which the change has changed nothing.
    pub(super) async fn answer_unwritten(
        &self,
        job: &WriteJob<'_>,
        live: &Live,
        change: Change,
    ) -> Result<RoundResult, TryError> {
        let timeout = time_left(job.deadline)?.min(self.node.config.barrier_timeout);
        job.group.barrier(timeout).await?;
        // A deposed leader, and a new one, may have compared an outdated version.
        let session = job.request.session;
        let record = Record::load_shared(&View::of(job.group)?, job.session_key())?;
        if !matches!(record, Some(Record::Live(now)) if now.stamp() == live.stamp() && now.moving == live.moving)
        {
            return Ok(RoundResult::Again);
        }
        let stored = job.request.want_document;
        Ok(RoundResult::Done(Box::new(WriteReply {
            session,
            version: live.version,
            stored: stored.then(|| stored_session(session, live, &change.plain)),
            clean: change.clean,
            replayed: false,
            report: WriteReport {
                warnings: change.warnings,
                is_skipped: change.is_skipped,
                kept: change.sites.kept,
                ..WriteReport::default()
            },
        })))
    }
}
