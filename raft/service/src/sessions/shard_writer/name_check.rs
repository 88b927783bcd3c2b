//! On a session's leader: compares the session with the binding that a write by name has followed.
//!
//! Guarantee: once the leader has said that a binding can no longer create its session or give it the name, no write
//! does so, also not one that was proposed earlier. A binding is open for as long as its placeholder is locked.

use interface::{NameState, Refused};
use model::format::Format;
use model::id::{SessionKey, Version};
use model::limits::MAX_NOT_AFTER;
use model::name::SessionName;
use model::shard::{self, Command, Live, Record, ShardHead};
use model::time::UnixMillis;

use super::locks::commit_lock_end;
use super::{RoundResult, ShardWriter, WriteJob};
use crate::encryption::content;
use crate::error::{NotReadyReason, TryError, from_tick_error};
use crate::node::view::View;
use crate::regions::homes::find_live;
use crate::routing::wire::name_check::NameCheck;

impl ShardWriter {
    /// Checks a write by name against the session's record in `view`, at the log time `now`. The caller holds the
    /// session's write lock. `None` if the write may go on.
    pub(super) async fn check_name(
        &self,
        job: &WriteJob<'_>,
        check: &NameCheck,
        view: &View,
        record: Option<&Record>,
        now: UnixMillis,
    ) -> Result<Option<RoundResult>, TryError> {
        let key = job.session_key();
        let placeholder = match record {
            None => shard::placeholder(view, key)?,
            Some(_) => None,
        };
        let mut is_open = now <= check.open_until;
        if let Some(placeholder) = placeholder.as_ref().filter(|_| !is_open) {
            if commit_lock_end(job, view, placeholder, now).await? {
                return Ok(Some(RoundResult::Again));
            }
            is_open = placeholder.live_lock(now).is_some();
        }
        if !matches!(record, Some(Record::Live(_))) {
            // Fails if the session lives in another region, or is arriving.
            find_live(view, key, record.cloned())?;
        }
        let state = match record {
            Some(Record::Live(live)) => {
                self.leases.may_serve(job.group.id(), live.feed_position)?;
                require_epoch(live.version, check)?;
                let epoch = live.version.epoch;
                match self.name_of(view, key, live)? {
                    Some(name) => NameState::Named(name, epoch),
                    None if is_open && epoch == check.epoch => NameState::Pending,
                    None => NameState::Unnamed(epoch),
                }
            }
            // The claim was abandoned before it had created the session.
            Some(Record::Tombstone(tombstone)) if tombstone.version == Version::ZERO => {
                NameState::Missing
            }
            Some(Record::Tombstone(tombstone)) => {
                require_epoch(tombstone.version, check)?;
                // A takeover would bring the session back if the successor region lacks the deletion.
                self.replication
                    .until_acknowledged(job.group, key, job.deadline)
                    .await?;
                NameState::Ended
            }
            Some(_) => NameState::Ended,
            None if is_open => NameState::Pending,
            None => NameState::Missing,
        };
        // Another save may have replaced the claim while this region was lost.
        if record.is_none()
            && is_open
            && check.losses.is_some_and(|outlived| {
                outlived < self.regions.region_state(self.node.region).losses
            })
        {
            return Ok(Some(RoundResult::Refuse(Refused::OutdatedBinding(state))));
        }
        if check.permits(&state, record.is_some()) {
            return Ok(None);
        }
        // The lookup would find the name free, and take the lock for ended.
        if check.is_by_name()
            && job.request.options.lock.is_some()
            && placeholder
                .as_ref()
                .is_some_and(|placeholder| job.fits_lock(placeholder, now))
        {
            return Ok(Some(RoundResult::Refuse(Refused::NotFound)));
        }
        // A node of release 0.9.0 or earlier does not wait for the end of a naming: it would answer the save with 404.
        if state == NameState::Pending && check.may_create() && !job.request.options.wants_report {
            return Err(TryError::NotReady(NotReadyReason::Timeout));
        }
        // A write that began while the binding was open may be in the log, and not applied yet. Any entry after it
        // shows that, and moves the log time of all later leaders past the binding's end.
        let may_be_late = ShardHead::load(view)?.log_time <= check.open_until.plus(MAX_NOT_AFTER);
        if may_be_late && matches!(state, NameState::Missing | NameState::Unnamed(_)) {
            let fence = job.group.propose(Command::Sweep, job.deadline).await;
            fence.map_err(from_tick_error)?;
            let view = View::of(job.group)?;
            if Record::load(&view, key.tenant, key.session)?.as_ref() != record
                || record.is_none() && shard::placeholder(&view, key)? != placeholder
            {
                return Ok(Some(RoundResult::Again));
            }
        }
        Ok(Some(RoundResult::Refuse(Refused::OutdatedBinding(state))))
    }

    /// Whether a write is a change of a name that is neither billed nor refused by a spending cap.
    pub(super) fn is_unbilled(&self, job: &WriteJob<'_>) -> Result<bool, TryError> {
        Ok(job.name.is_some_and(NameCheck::is_by_system)
            && self.node.writes_format(Format::NAME_HISTORY)?)
    }

    /// The name of a session. It opens the summary only, which is small.
    fn name_of(
        &self,
        view: &View,
        key: SessionKey,
        live: &Live,
    ) -> Result<Option<SessionName>, TryError> {
        if let Some(plain) = self.documents.cache.get(&key, live.version) {
            return Ok(plain.sections.summary().unique_name.clone());
        }
        let sealing_key = content::load_key(view, &self.node.keys, key)?;
        Ok(content::open_summary(&sealing_key, key, &live.summary)?.unique_name)
    }
}

/// Fails if the binding knows a later epoch of the session than this region, which then has not heard yet where the
/// session lives.
fn require_epoch(version: Version, check: &NameCheck) -> Result<(), TryError> {
    if version.epoch < check.epoch {
        return Err(TryError::NotReady(NotReadyReason::Moving));
    }
    Ok(())
}
