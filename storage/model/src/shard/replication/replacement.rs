//! Restores a session from a backup over what a shard has of it, as if a lost version was chosen. Since format 15.
//!
//! Since format 16, a later write or a deletion is replaced only in the state that was checked for spent tokens.

use bincode::{Decode, Encode};

use super::lost_content::{LostContent, restore_lost_content, take_lost_content};
use crate::backup::{Difference, sealed_hash};
use crate::format::Format;
use crate::id::{RegionId, SessionKey, Version};
use crate::shard::session_events::outbox::record_restore;
use crate::shard::transfer::RESTORED;
use crate::shard::{
    Event, Live, Outcome, Record, Rejection, SessionTransfer, ShardHead, chunk, encryption_keys,
    erase,
};
use crate::state::{Key, StateError, StateRead, StateWrite};
use crate::tagged::Added;
use crate::tenant::Policy;
use crate::time::UnixMillis;

/// What a shard has of a session, for a comparison with a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Holding {
    /// Nothing.
    Missing,
    /// Its erasure.
    Erased,
    /// Its tombstone.
    Deleted,
    /// It lives, or was deleted, in this other region.
    Elsewhere(RegionId),
    /// It lives here.
    Live {
        /// Its version.
        version: Version,
        /// The time of its last write.
        updated: UnixMillis,
        /// The hash of its sealed summary and body.
        hash: [u8; 32],
    },
}

impl Holding {
    /// Reads it.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn load(state: &impl StateRead, key: SessionKey) -> Result<Self, StateError> {
        Ok(match Record::load(state, key.tenant, key.session)? {
            None => Self::Missing,
            Some(Record::Erased(_)) => Self::Erased,
            Some(Record::Tombstone(ended)) => {
                ended.deleted_in.map_or(Self::Deleted, Self::Elsewhere)
            }
            Some(Record::Moved(away)) => Self::Elsewhere(away.home),
            Some(Record::Replica(copy)) => Self::Elsewhere(copy.pointer.home),
            Some(Record::Live(live)) => Self::Live {
                version: live.version,
                updated: live.updated,
                hash: sealed_hash(key, &live.summary, &live.body_place(key).load(state)?, &[]),
            },
        })
    }

    /// How it differs from the session in a backup.
    #[must_use]
    pub fn compare(self, key: SessionKey, backup: &SessionTransfer) -> Difference {
        match self {
            Self::Missing | Self::Elsewhere(_) => Difference::Missing,
            Self::Erased => Difference::Erased,
            Self::Deleted => Difference::Deleted,
            Self::Live { hash, .. }
                if hash == sealed_hash(key, &backup.live.summary, &backup.body, &[]) =>
            {
                Difference::Same
            }
            // A restore keeps the time, but not the version.
            Self::Live {
                version, updated, ..
            } if updated < backup.live.updated
                && (version.epoch >= RESTORED || version < backup.live.version) =>
            {
                Difference::Older
            }
            Self::Live { .. } => Difference::Changed,
        }
    }
}

/// The state of a session against which a restore was checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ReplacedState {
    version: Version,
    sequence: u64,
}

impl ReplacedState {
    /// The state of this record.
    #[must_use]
    pub fn of(live: &Live) -> Self {
        Self {
            version: live.version,
            sequence: live.sharing().sequence,
        }
    }

    /// The record of a session that lives here or can be undeleted.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn load_record(
        state: &impl StateRead,
        key: SessionKey,
    ) -> Result<Option<Box<Live>>, StateError> {
        Ok(match Record::load(state, key.tenant, key.session)? {
            Some(Record::Live(live)) => Some(Box::new(live)),
            Some(Record::Tombstone(tombstone)) => tombstone.restorable,
            Some(Record::Moved(_) | Record::Replica(_) | Record::Erased(_)) | None => None,
        })
    }
}

/// Gives a session the content from a backup, in a new epoch. Its own content is kept as an older version.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Replacement {
    /// The session.
    pub key: SessionKey,
    /// The region of this shard.
    pub home: RegionId,
    /// What the backup has.
    pub backup: SessionTransfer,
    /// If set, `backup` has a sharing state that was made from this state of the session. Since format 16.
    pub checked: Added<Option<ReplacedState>>,
    /// Whether it also replaces a later write, or a deletion.
    pub overwrites: bool,
    /// The tenant's settings.
    pub policy: Policy,
}

impl Replacement {
    pub(super) fn apply(
        &self,
        state: &mut impl StateWrite,
        now: UnixMillis,
        events: &mut Vec<Event>,
    ) -> Result<Outcome, StateError> {
        let (key, backup) = (self.key, &self.backup);
        if *ShardHead::load(state)?.is_sealed {
            return Ok(Outcome::Rejected(Rejection::Sealed));
        }
        let (holding, record) = (
            Holding::load(state, key)?,
            Record::load(state, key.tenant, key.session)?,
        );
        if matches!(holding, Holding::Elsewhere(_))
            || matches!(&record, Some(Record::Live(live)) if live.moving.is_some())
        {
            return Ok(Outcome::Rejected(Rejection::Moving));
        }
        let found = holding.compare(key, backup);
        if !found.is_replaced(self.overwrites) {
            return erase::restore(state, key, self.home, backup, now, events);
        }
        let is_guarded = state.format() >= Format::RECORDED_LOSSES || self.checked.is_some();
        if is_guarded {
            let later =
                ReplacedState::load_record(state, key)?.filter(|_| found != Difference::Older);
            if later.as_deref().map(ReplacedState::of) != *self.checked {
                return Ok(Outcome::Done { changed: 0 });
            }
        }
        if let Some(refusal) = encryption_keys::refusal(state, key.tenant, &backup.key)? {
            return Ok(Outcome::Rejected(refusal));
        }
        let chunks = backup.body.chunks();
        let missing = chunk::missing(state, key.tenant, chunks)?;
        if !missing.is_empty() {
            return Ok(Outcome::Rejected(Rejection::ChunksMissing(missing)));
        }
        // The content that goes may have the same chunks.
        chunk::add_references(state, chunks)?;
        let updated = if self.overwrites {
            now
        } else {
            backup.live.updated
        };
        let content = LostContent {
            live: &backup.live,
            body: &backup.body,
            updated,
            continues_table: self.checked.is_some(),
        };
        match record {
            Some(Record::Live(live)) => {
                take_lost_content(state, key, live, content, self.policy, now, events)?;
            }
            Some(Record::Tombstone(ended)) => {
                restore_lost_content(state, key, &ended, self.home, content, now, events)?;
                state.put(
                    Key::WrappedKey(key.tenant, key.session),
                    backup.key.0.clone(),
                );
            }
            _ => {}
        }
        chunk::remove_references(state, chunks)?;
        if is_guarded && self.overwrites {
            record_restore(state, key, now)?;
        }
        Ok(Outcome::Done { changed: 1 })
    }
}
