//! The content of a backup as a sequence of frames. Each frame is its length (4 bytes, big-endian), then a [`Frame`] as
//! [`codec`] encodes it.
//!
//! Sessions stay encrypted as in their shards, so unchanged content is the same in every backup. Keys are in separate
//! frames ([`Frame::Key`]), each wrapped by the master key for one session. A backup stores them in a file of their
//! own, from which the keys of erased sessions are removed. The same holds for the keys of tenants' names
//! ([`Frame::NameKey`]). Chunks come before the session that refers to them.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::codec::{self, Blob, CodecError};
use crate::id::{ChunkId, RegionId, SessionId, SessionKey, TenantId, Version};
use crate::limits::MAX_VALUE_BYTES;
use crate::meta::history::BillingStart;
use crate::placement::SlotRange;
use crate::shard::webhooks::WebhookBackup;
use crate::shard::{
    Body, DeltaBase, LedgerOrigin, LedgerPart, LedgerPosition, Location, SessionTransfer,
};
use crate::tenant::{ApiKey, KeyHash, Plans, Tenant};
use crate::time::UnixMillis;

/// Length of the prefix of each frame, in bytes.
const PREFIX: usize = 4;

/// One item of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Frame {
    /// The log time of the exported state. It is a shard's first frame, unless [`Frame::Slots`] comes before it.
    LogTime(UnixMillis),
    /// A chunk of a session's body.
    Chunk(TenantId, SessionId, ChunkId, Blob),
    /// A session without its key.
    Session(TenantId, SessionId, Box<SessionTransfer>),
    /// A session with no write since [`ExportRequest::since`].
    Unchanged(TenantId, SessionId, Version),
    /// A session's wrapped key.
    Key(TenantId, SessionId, Blob),
    /// A session that was erased.
    Erased(TenantId, SessionId),
    /// All plans.
    Plans(Plans),
    /// A tenant. An erased tenant has only its name left.
    Tenant(Box<Tenant>),
    /// An API key, under the hash of its text.
    ApiKey(KeyHash, ApiKey),
    /// The end, with the number of live sessions that were exported.
    End(u64),
    /// The wrapped key that encrypts a tenant's names. Only the tenant's ledger region exports it.
    NameKey(TenantId, Blob),
    /// What the shard knows of a session that does not live there. It is sent only if the [`ExportRequest`] asks for
    /// it: `pspd` before 0.4.0 cannot read it.
    Located(TenantId, SessionId, Location),
    /// A part of a tenant's ledger. It is sent only for [`ExportRequest::ledgers`]. Since format 14.
    Ledger(TenantId, LedgerPart),
    /// For a restore: a tenant whose ledger follows. Since format 14.
    TenantBeforeLedger(Box<Tenant>, BillingStart),
    /// For a restore: a part of a ledger, with the origin from the backup's summary. Since format 14.
    RestoreLedger(TenantId, LedgerPart, LedgerOrigin),
    /// For a check, in place of a [`Frame::Chunk`]: the BLAKE3 hash of its data. No backup stores it.
    ChunkHash(ChunkId, [u8; 32]),
    /// For a restore: the webhook endpoints from a ledger's summary, after the tenant's name key. Since format 15.
    RestoreWebhooks(TenantId, WebhookBackup),
    /// A region that was removed. Ids may still name it. Since format 15.
    RemovedRegion(RegionId),
    /// For a restore: the sessions of this request also replace later writes and deletions. Since format 15.
    Overwrite,
    /// The slots whose sessions the export has. It is the first frame of a shard that was split or comes from a split;
    /// any other has the slots with which it was founded. No backup stores it. Since format 15.
    Slots(SlotRange),
    /// For a restore, beside [`Frame::Overwrite`]: sessions are replaced even if a refresh has spent their tokens.
    Force,
    /// For a restore: the [`DataLoss`](crate::meta::DataLoss) with this id is repaired or accepted. Since format 16.
    ResolveLoss(u64),
}

/// How a cluster's session differs from the one in a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Difference {
    /// The cluster knows nothing of it.
    Missing,
    /// It has the backup's content.
    Same,
    /// The backup has a later write.
    Older,
    /// It was written after the backup.
    Changed,
    /// It was deleted.
    Deleted,
    /// It was erased.
    Erased,
}

impl Difference {
    /// Whether a restore replaces what the cluster has.
    #[must_use]
    pub const fn is_replaced(self, overwrites: bool) -> bool {
        match self {
            Self::Older => true,
            Self::Changed | Self::Deleted => overwrites,
            Self::Missing | Self::Same | Self::Erased => false,
        }
    }
}

/// A session of a backup, compared with a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Comparison {
    /// Its name in the backup.
    pub name: Option<String>,
    /// What the cluster has of it.
    pub found: Difference,
    /// The id of the session that has this name in the cluster.
    pub name_holder: Option<String>,
    /// Whether that is another session, which was written later.
    pub has_newer_namesake: bool,
    /// For a restore that overwrites: whether a refresh may have spent a token in the backup. Absent if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_spent_token: bool,
}

/// A session or name key of a backup that a node cannot open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unopened {
    /// Its position among the sessions and name keys that were checked, from 0.
    pub position: usize,
    /// The number of the master key that it needs, if the node lacks that key.
    pub missing_master_key: Option<u32>,
}

/// Maximum number of sessions in [`ExportRequest::only`].
pub const MAX_SELECTED_SESSIONS: usize = 1000;

/// Which sessions of a shard are exported. By default, every session that lives there, with its content.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExportRequest {
    /// Sessions that were last written before this log time are exported as [`Frame::Unchanged`], without their
    /// content.
    pub since: Option<UnixMillis>,
    /// Also [`Frame::Located`] for each session that left the shard at this log time or later.
    pub moved_since: Option<UnixMillis>,
    /// Only these sessions, at most [`MAX_SELECTED_SESSIONS`], and [`Frame::Located`] for each that does not live in
    /// the shard. Those outside [`Frame::Slots`] are left out.
    pub only: Option<Vec<SessionKey>>,
    /// No sessions, but the shard's ledgers, each after the position that an earlier backup has. The export is refused
    /// if a ledger does not have its position.
    pub ledgers: Option<BTreeMap<TenantId, LedgerPosition>>,
}

/// Bytes are not a frame.
#[derive(Debug, thiserror::Error)]
pub enum InvalidFrame {
    /// The length is more than any frame has.
    #[error("a frame is too long")]
    TooLong,
    /// The frame does not decode.
    #[error("a frame does not decode")]
    Damaged(#[from] CodecError),
}

impl Frame {
    /// Appends the frame to `out`.
    ///
    /// # Panics
    /// When the frame is larger than [`MAX_VALUE_BYTES`]. Stored values are smaller.
    pub fn write(&self, out: &mut Vec<u8>) {
        let about = match self {
            Self::Chunk(.., data) => data.0.len(),
            Self::Session(.., arrival) => arrival.weight(),
            Self::LogTime(_)
            | Self::Unchanged(..)
            | Self::Key(..)
            | Self::Erased(..)
            | Self::Plans(_)
            | Self::Tenant(_)
            | Self::ApiKey(..)
            | Self::End(_)
            | Self::Overwrite
            | Self::Force
            | Self::ResolveLoss(_)
            | Self::Slots(_)
            | Self::RemovedRegion(_)
            | Self::NameKey(..)
            | Self::Located(..)
            | Self::Ledger(..)
            | Self::RestoreLedger(..)
            | Self::ChunkHash(..)
            | Self::RestoreWebhooks(..)
            | Self::TenantBeforeLedger(..) => 0,
        };
        let bytes = codec::encode_with_capacity(self, about.saturating_add(256));
        let length = u32::try_from(bytes.len()).expect("a value is within MAX_VALUE_BYTES");
        out.extend_from_slice(&length.to_be_bytes());
        out.extend_from_slice(&bytes);
    }

    /// Removes the first frame from `bytes` and returns it. `None` if it is not complete yet.
    ///
    /// # Errors
    /// See [`InvalidFrame`].
    pub fn read(bytes: &mut Bytes) -> Result<Option<Self>, InvalidFrame> {
        let Some(length) = bytes.first_chunk::<PREFIX>() else {
            return Ok(None);
        };
        let length = usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
        if length > MAX_VALUE_BYTES.saturating_add(1) {
            return Err(InvalidFrame::TooLong);
        }
        let end = length.saturating_add(PREFIX);
        if bytes.len() < end {
            return Ok(None);
        }
        let frame = bytes.split_to(end);
        Ok(Some(codec::decode(frame.get(PREFIX..).unwrap_or(&[]))?))
    }
}

/// A hash of a session's encrypted content. It stays the same wherever the session is restored.
#[must_use]
pub fn content_hash(key: SessionKey, arrival: &SessionTransfer, chunks: &[Blob]) -> [u8; 32] {
    sealed_hash(key, &arrival.live.summary, &arrival.body, chunks)
}

pub(crate) fn sealed_hash(
    SessionKey { tenant, session }: SessionKey,
    summary: &Blob,
    body: &Body,
    chunks: &[Blob],
) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&tenant.0.to_be_bytes());
    hasher.update(session.as_bytes());
    let (sealed, base) = match body {
        Body::Delta {
            base: DeltaBase::Sealed(base),
            delta,
        } => (delta, Some(base)),
        Body::Inline(sealed)
        | Body::Chunked {
            manifest: sealed, ..
        }
        | Body::Delta { delta: sealed, .. } => (sealed, None),
    };
    for part in [summary, sealed].into_iter().chain(base).chain(chunks) {
        hasher.update(&part.0.len().to_le_bytes());
        hasher.update(&part.0);
    }
    *hasher.finalize().as_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_read_back_in_order_from_partial_input() {
        let frames = [
            Frame::LogTime(UnixMillis(7)),
            Frame::Key(
                TenantId(1),
                SessionId::from_bytes([2; 16]),
                Blob(Bytes::from(vec![3; 1000])),
            ),
            Frame::End(1),
        ];
        let mut bytes = Vec::new();
        frames.iter().for_each(|frame| frame.write(&mut bytes));
        let (mut rest, mut back) = (Bytes::new(), Vec::new());
        for piece in bytes.chunks(100) {
            rest = Bytes::from([&rest, piece].concat());
            while let Some(frame) = Frame::read(&mut rest).expect("a frame") {
                back.push(frame);
            }
        }
        assert_eq!(back, frames);
        assert!(rest.is_empty());
        let mut long = Bytes::from_static(&[0xFF; 8]);
        assert!(matches!(Frame::read(&mut long), Err(InvalidFrame::TooLong)));
    }
}
