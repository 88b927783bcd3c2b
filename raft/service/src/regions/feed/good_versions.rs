//! Sends the good versions that a copy lacks. An update only names them, so most saves send none.
//!
//! Guarantee: a part counts as delivered only once the region has the good versions of all its sessions.

use model::id::{GroupId, SessionKey};
use model::shard::{FeedBatch, FeedUpdate};

use super::parts::{FeedPart, weight_of};
use super::{BatchResult, Feed, PART_BYTES};
use crate::error::TryError;

/// The result of one proposal of a batch.
pub(super) enum Proposed {
    Ended(BatchResult),
    /// The group has not taken these sessions of the batch.
    LacksGoodVersions(FeedBatch, Vec<SessionKey>),
}

impl Feed {
    /// Sends a batch to a group. Sessions whose good versions the group lacks go ahead in batches of their own.
    pub(super) async fn try_deliver(
        &self,
        there: GroupId,
        mut batch: FeedBatch,
        part: &FeedPart,
    ) -> Result<BatchResult, TryError> {
        loop {
            let (rejected, lacking) = match self.propose_batch(there, batch, &part.view).await? {
                Proposed::Ended(result) => return Ok(result),
                Proposed::LacksGoodVersions(rejected, lacking) => (rejected, lacking),
            };
            batch = rejected;
            let sessions = batch
                .sessions
                .extract_if(.., |(tenant, session, _)| {
                    lacking.contains(&SessionKey::new(*tenant, *session))
                })
                .collect();
            let ahead = FeedBatch {
                // It lacks other sessions, so it must not advance the group's position.
                after: u64::MAX,
                sessions,
                ..batch
            };
            Box::pin(self.deliver_with_good_versions(there, ahead, part)).await?;
        }
    }

    /// Sends sessions with the bodies of their good versions, about [`PART_BYTES`] at a time.
    async fn deliver_with_good_versions(
        &self,
        there: GroupId,
        mut batch: FeedBatch,
        part: &FeedPart,
    ) -> Result<(), TryError> {
        while !batch.sessions.is_empty() {
            let (mut sessions, mut bytes, mut has_chunks) = (Vec::new(), 0, false);
            while bytes < PART_BYTES
                && let Some((tenant, session, mut update)) = batch.sessions.pop()
            {
                if let FeedUpdate::Live(transfer) | FeedUpdate::PointerAndReplica(transfer, _) =
                    &mut update
                {
                    transfer.attach_good_versions(&part.view, SessionKey { tenant, session })?;
                    has_chunks |= !transfer.chunks().is_empty();
                }
                bytes += weight_of(&update);
                sessions.push((tenant, session, update));
            }
            let _turn = if has_chunks {
                Some(part.chunk_turn.lock().await)
            } else {
                None
            };
            let next = FeedBatch { sessions, ..batch };
            let Proposed::Ended(BatchResult::All(_)) =
                self.propose_batch(there, next, &part.view).await?
            else {
                return Err(TryError::Unknown);
            };
        }
        Ok(())
    }
}
