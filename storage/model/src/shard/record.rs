//! What a shard stores for a session: a record and a body.
//!
//! The record is small, and every request reads it. The body has a key of its own. Body and summary are encrypted
//! before they reach `apply`, because they may have personal data. Lengths, times and versions are not encrypted.

use bincode::{Decode, Encode};
use bytes::Bytes;

use crate::calendar::MonthSet;
use crate::codec::{self, Blob};
use crate::id::{ChunkId, RegionId, SessionId, SessionKey, TenantId, Version};
use crate::shard::erase::Erasure;
use crate::shard::moves::{Moved, PendingMove};
use crate::shard::{
    EqualVersions, FeedPosition, IndexToken, LostBranch, Outcome, RememberedRequests,
    SessionReplica, SharingState, Versions,
};
use crate::state::{self, Key, StateError, StateRead, StateWrite};
use crate::tagged::Added;
use crate::time::UnixMillis;

/// Initial capacity for a record, in bytes, without its summary and the requests that it remembers.
const FIELDS_BYTES: usize = 96;

/// A stored body: encrypted; whole, in chunks, or as a delta.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Body {
    /// The whole encrypted body.
    Inline(Blob),
    /// An encrypted list of chunks, and the ids of these chunks, in order.
    Chunked {
        /// Ids, lengths, keys and hashes of the chunks, encrypted under the session's key.
        manifest: Blob,
        /// The chunks that this body holds a reference to.
        chunks: Vec<ChunkId>,
    },
    /// The encrypted difference to a whole body of the same session. Since format 15.
    Delta {
        /// That body.
        base: DeltaBase,
        /// The difference.
        delta: Blob,
    },
}

/// The base of a [`Body::Delta`].
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum DeltaBase {
    /// The encrypted base itself. Readers, watches, moves, copies and backups get only this.
    Sealed(Blob),
    /// In a command: the [base](Body::into_base) of the version that the write replaces.
    Current,
    /// In the state: the base of the body in this slot.
    Slot(u8),
}

impl Body {
    /// The chunks to which this body refers.
    #[must_use]
    pub fn chunks(&self) -> &[ChunkId] {
        match self {
            Self::Inline(_) | Self::Delta { .. } => &[],
            Self::Chunked { chunks, .. } => chunks,
        }
    }

    /// The encrypted body on which a delta of the next version builds. So deltas never chain.
    #[must_use]
    pub fn into_base(self) -> Option<Blob> {
        match self {
            Self::Inline(base)
            | Self::Delta {
                base: DeltaBase::Sealed(base),
                ..
            } => Some(base),
            Self::Chunked { .. } | Self::Delta { .. } => None,
        }
    }

    /// The approximate size in bytes, without the chunks.
    #[must_use]
    pub fn weight(&self) -> usize {
        match self {
            Self::Delta {
                base: DeltaBase::Sealed(base),
                delta,
            } => base.0.len().saturating_add(delta.0.len()),
            Self::Inline(blob) | Self::Delta { delta: blob, .. } => blob.0.len(),
            Self::Chunked { manifest, chunks } => {
                let ids = chunks.len().saturating_mul(16);
                manifest.0.len().saturating_add(ids)
            }
        }
    }
}

/// A session's content in a command.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Content {
    /// The encrypted summary, for lists.
    pub summary: Blob,
    /// The index tokens of the name, the tags, the sites and their health, without duplicates.
    pub index_tokens: Vec<IndexToken>,
    /// The encrypted body.
    pub body: Body,
    /// Length of the document's sections before compression, in bytes.
    pub plain_bytes: u64,
    /// The sealed note of the version: its writer, and what it changed. Since format 15.
    pub note: Added<Option<Blob>>,
    /// When the session expires, if ever.
    pub expires: Option<UnixMillis>,
}

impl Content {
    pub(super) fn weight(&self) -> usize {
        let index_tokens = size_of_val(self.index_tokens.as_slice());
        let summary = self.summary.0.len().saturating_add(index_tokens);
        let note = self.note.as_ref().map_or(0, |note| note.0.len());
        self.body
            .weight()
            .saturating_add(summary)
            .saturating_add(note)
    }
}

/// The outcome of a remembered request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum RequestOutcome {
    /// The request made this version.
    Written(Version),
    /// The request deleted the session.
    Deleted,
}

impl RequestOutcome {
    /// The outcome for a retry of the request.
    pub(super) const fn replay(self, session: SessionId) -> Outcome {
        match self {
            Self::Written(version) => Outcome::Written {
                session,
                version,
                replayed: true,
            },
            Self::Deleted => Outcome::Deleted {
                session,
                replayed: true,
            },
        }
    }
}

/// A session that lives in this shard, expired or not.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Live {
    /// The home region, which alone may write the session.
    pub home: RegionId,
    /// Its version.
    pub version: Version,
    /// Log time of its creation.
    pub created: UnixMillis,
    /// Log time of its last change.
    pub updated: UnixMillis,
    /// When it expires, if ever.
    pub expires: Option<UnixMillis>,
    /// The encrypted summary, for lists.
    pub summary: Blob,
    /// The index tokens of the name, the tags, the sites and their health, without duplicates.
    pub index_tokens: Vec<IndexToken>,
    /// Length of the document's sections before compression, in bytes.
    pub plain_bytes: u64,
    /// The number of chunks of the body. If it is zero, the body can be replaced without reading it.
    pub chunks: u32,
    /// The slot and note of the current version, and the list of older ones. Since format 15.
    pub versions: Added<Option<Box<Versions>>>,
    /// The number of stored older versions.
    pub revisions: u32,
    /// The versions that have the current content. Since format 15.
    pub equal_versions: Added<EqualVersions>,
    /// A prepared move. Until it is decided, no write changes the session.
    pub moving: Option<PendingMove>,
    /// The highest epoch that was ever assigned, including those of aborted moves.
    pub highest_epoch: u32,
    /// The months in which the session was active. Each is in the tenant's ledger or will be added to it.
    pub active_months: MonthSet,
    /// The newest requests, oldest first.
    pub remembered: RememberedRequests,
    /// The lock, the site table and the answers, if the session ever had any. Since format 15.
    pub sharing: Added<Option<Box<SharingState>>>,
    /// The session's position in the shard's feed, if other regions have copies of it.
    pub feed_position: Option<FeedPosition>,
    /// The branches of the session's history that were lost with a region, oldest first.
    pub lost_branches: Vec<LostBranch>,
}

/// The remains of a deleted or purged session.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Tombstone {
    /// The version that the deletion made.
    pub version: Version,
    /// Log time of the deletion.
    pub deleted: UnixMillis,
    /// The newest requests, oldest first.
    pub remembered: RememberedRequests,
    /// The session before its deletion, while it can be restored. Its encryption key and its content stay stored.
    /// `None` for a purged session, unless a write had left it expired.
    pub restorable: Option<Box<Live>>,
    /// The region in which the session was deleted. `None` if that is this region, or if a move step
    /// ([`MoveStep::Redirect`](crate::shard::MoveStep::Redirect)) brought the deletion.
    pub deleted_in: Option<RegionId>,
    /// The tombstone's position in the shard's feed, if other regions had copies of the session.
    pub change: Option<FeedPosition>,
    /// As in [`Live::lost_branches`].
    pub lost: Vec<LostBranch>,
}

/// What a shard knows of a session.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Record {
    /// The session lives here.
    Live(Live),
    /// The session was deleted or purged.
    Tombstone(Tombstone),
    /// The session lives in another region, and this shard has only a pointer to it.
    Moved(Moved),
    /// The session lives in another region, and this shard has a copy of it.
    Replica(Box<SessionReplica>),
    /// The session was erased. Its id is refused for good.
    Erased(Erasure),
}

/// The remembered requests of a session that does not live here.
static NO_REQUESTS: RememberedRequests = RememberedRequests::NONE;

impl Record {
    /// The record of a session.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn load(
        state: &impl StateRead,
        tenant: TenantId,
        session: SessionId,
    ) -> Result<Option<Self>, StateError> {
        state::load(state, &Key::Session(tenant, session))
    }

    /// As [`Self::load`], without copies: each blob keeps the whole stored record in memory. For the time of a request.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn load_shared(
        state: &impl StateRead,
        key: SessionKey,
    ) -> Result<Option<Self>, StateError> {
        let bytes = state.get(&Key::Session(key.tenant, key.session))?;
        Ok(bytes.as_ref().map(codec::decode_shared).transpose()?)
    }

    /// The requests that the session remembers.
    #[must_use]
    pub fn remembered(&self) -> &RememberedRequests {
        match self {
            Self::Live(live) => &live.remembered,
            Self::Tombstone(tombstone) => &tombstone.remembered,
            Self::Moved(_) | Self::Replica(_) | Self::Erased(_) => &NO_REQUESTS,
        }
    }

    /// The session's position in the shard's feed.
    #[must_use]
    pub fn feed_position(&self) -> Option<FeedPosition> {
        match self {
            Self::Live(live) => live.feed_position,
            Self::Tombstone(tombstone) => tombstone.change,
            Self::Moved(away) => away.change,
            // A copy has a position only if the session lived here before.
            Self::Replica(copied) => copied.pointer.change,
            Self::Erased(_) => None,
        }
    }

    /// Stores this as the record of the session `key`.
    pub(super) fn put(&self, state: &mut impl StateWrite, key: SessionKey) {
        state.put(Key::Session(key.tenant, key.session), self.encode());
    }

    pub(super) fn encode(&self) -> Bytes {
        let about = |live: &Live| {
            let index_tokens = size_of_val(live.index_tokens.as_slice());
            let sealed = live.summary.0.len().saturating_add(live.sharing_weight());
            sealed
                .saturating_add(index_tokens)
                .saturating_add(live.versions_weight())
        };
        let summary = match self {
            Self::Live(live) => about(live),
            Self::Replica(copied) => {
                let remembered = copied.live.remembered.weight();
                let more = remembered.saturating_add(FIELDS_BYTES);
                about(&copied.live).saturating_add(more)
            }
            Self::Tombstone(tombstone) => {
                let kept = tombstone.restorable.as_ref();
                kept.map_or(0, |live| about(live).saturating_add(FIELDS_BYTES))
            }
            Self::Moved(_) | Self::Erased(_) => 0,
        };
        let bytes = self.remembered().weight().saturating_add(summary);
        codec::encode_with_capacity(self, bytes.saturating_add(FIELDS_BYTES))
    }
}
