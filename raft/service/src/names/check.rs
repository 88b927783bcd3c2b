//! On a session's leader: compares the session with the binding that a write by name has followed.
//!
//! Guarantee: once the leader has said that a binding can no longer create its session or give it the name, no write
//! does so, also not one that was proposed earlier.

use bincode::{Decode, Encode};
use model::document::{PreparedDocument, Sections};
use model::id::{SessionKey, Version};
use model::limits::MAX_NOT_AFTER;
use model::name::SessionName;
use model::service::{NameState, Refused};
use model::shard::{Command, Live, NameBinding, Record, ShardHead};
use model::time::UnixMillis;

use crate::Inner;
use crate::content;
use crate::error::{NotReadyReason, TryError};
use crate::home_cache::find_live;
use crate::leader::{RoundResult, WriteJob};
use crate::read::from_tick_error;
use crate::view::View;

/// What a write needs of its session's name, and what it does with it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct NameCheck {
    action: NameAction,
    /// As in [`NameBinding`].
    epoch: u32,
    /// As in [`NameBinding`].
    open_until: UnixMillis,
}

/// What a write does with a name.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(super) enum NameAction {
    /// Changes the session, which must have the name.
    Use(SessionName),
    /// The same. While the binding is open, it also creates the session or gives it the name.
    Save(SessionName),
    /// Gives the name to an existing session, while the binding is open.
    Give(SessionName),
    /// Takes the name from the session.
    Remove(SessionName),
    /// Changes nothing. The write is refused with the session's [`NameState`], unless it is a repeated one.
    Inspect,
}

impl NameCheck {
    pub(super) const fn new(action: NameAction, binding: &NameBinding) -> Self {
        Self {
            action,
            epoch: binding.epoch,
            open_until: binding.open_until,
        }
    }

    /// Whether the write creates its session if that does not exist.
    pub(crate) const fn may_create(&self) -> bool {
        matches!(self.action, NameAction::Save(_))
    }

    /// Whether the write changes nothing, whatever the session's state is.
    pub(crate) const fn only_inspects(&self) -> bool {
        matches!(self.action, NameAction::Inspect)
    }

    /// Whether the write may build on a version with these sections, without a look at the applied state.
    pub(crate) fn permits_pipelining(&self, version: Version, sections: &Sections) -> bool {
        let (NameAction::Use(name) | NameAction::Save(name)) = &self.action else {
            return false;
        };
        version.epoch == self.epoch && sections.summary().unique_name.as_ref() == Some(name)
    }

    /// Gives a changed document the name that the session has after the write.
    pub(crate) fn set_name(&self, document: &mut PreparedDocument) {
        match &self.action {
            NameAction::Save(name) | NameAction::Give(name) => {
                document.set_unique_name(Some(name.clone()));
            }
            NameAction::Remove(_) => document.set_unique_name(None),
            NameAction::Use(_) | NameAction::Inspect => {}
        }
    }

    /// Whether the write may be carried out. `exists`: the session lives here.
    fn permits(&self, state: &NameState, exists: bool) -> bool {
        match (&self.action, state) {
            (NameAction::Save(_), NameState::Pending) => true,
            (NameAction::Give(_), NameState::Pending) => exists,
            (
                NameAction::Use(wanted) | NameAction::Save(wanted) | NameAction::Remove(wanted),
                NameState::Named(name, epoch),
            ) => name == wanted && *epoch == self.epoch,
            _ => false,
        }
    }
}

impl Inner {
    /// Checks a write by name against the session's record in `view`, at the log time `now`. The caller holds the
    /// session's write lock. `None` if the write may go on.
    pub(crate) async fn check_name(
        &self,
        job: &WriteJob<'_>,
        check: &NameCheck,
        view: &View,
        record: Option<&Record>,
        now: UnixMillis,
    ) -> Result<Option<RoundResult>, TryError> {
        let key = job.session_key();
        let is_open = now <= check.open_until;
        if !matches!(record, Some(Record::Live(_))) {
            // Fails if the session lives in another region, or is arriving.
            find_live(view, key, record.cloned())?;
        }
        let state = match record {
            Some(Record::Live(live)) => {
                self.may_serve(job.group.id(), live.feed_position)?;
                require_epoch(live.version, check)?;
                let epoch = live.version.epoch;
                match self.name_of(view, key, live)? {
                    Some(name) => NameState::Named(name, epoch),
                    None if is_open && epoch == check.epoch => NameState::Pending,
                    None => NameState::Unnamed(epoch),
                }
            }
            Some(Record::Tombstone(tombstone)) => {
                require_epoch(tombstone.version, check)?;
                // A takeover would bring the session back if the successor region lacks the deletion.
                self.until_acknowledged(job.group, key, job.deadline)
                    .await?;
                NameState::Ended
            }
            Some(_) => NameState::Ended,
            None if is_open => NameState::Pending,
            None => NameState::Missing,
        };
        if check.permits(&state, record.is_some()) {
            return Ok(None);
        }
        // A write that began while the binding was open may be in the log, and not applied yet. Any entry after it
        // shows that, and moves the log time of all later leaders past the binding's end.
        let may_be_late = ShardHead::load(view)?.log_time <= check.open_until.plus(MAX_NOT_AFTER);
        if may_be_late && matches!(state, NameState::Missing | NameState::Unnamed(_)) {
            let fence = job.group.propose(Command::Sweep, job.deadline).await;
            fence.map_err(from_tick_error)?;
            if Record::load(&View::of(job.group)?, key.tenant, key.session)?.as_ref() != record {
                return Ok(Some(RoundResult::Again));
            }
        }
        Ok(Some(RoundResult::Refuse(Refused::OutdatedBinding(state))))
    }

    /// The name of a session. It opens the summary only, which is small.
    fn name_of(
        &self,
        view: &View,
        key: SessionKey,
        live: &Live,
    ) -> Result<Option<SessionName>, TryError> {
        let sealing_key = content::load_key(view, &self.keys, key)?;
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
