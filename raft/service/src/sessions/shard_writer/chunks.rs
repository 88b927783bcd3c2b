//! Stores the chunks of a large document before its write, and removes them if the write fails.
//!
//! A tenant may have a limited number of bytes in chunks without a reference
//! ([`model::limits::MAX_UNREFERENCED_CHUNK_BYTES`]). So the leader removes the chunks of a failed write at once. If
//! the leader ends before that, the chunks expire after [`model::limits::CHUNK_TTL`].

use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use futures::stream::{self, StreamExt as _};
use interface::{Released, wait_released};
use model::codec::Blob;
use model::format::Format;
use model::id::{ChunkId, GroupId, TenantId};
use model::shard::{Command, Outcome, Rejection};
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout_at};

use super::{ShardWriter, WriteJob, too_many_requests};
use crate::encryption::content::Chunk;
use crate::error::{NotReadyReason, TryError};
use crate::node::background::Job;
use crate::routing::deadline::time_left;
use crate::routing::retry::retry_pause;
use raft_api::shard::{CHUNKS_IN_FLIGHT, ProposeError};

/// Bytes of large documents in progress at a time. Less than a tenant may have in chunks without a reference, so that
/// its writes do not block each other.
const MAX_BYTES_IN_PROGRESS: usize = 160 << 20;
/// Documents of this size and more wait until there is room.
const LARGE_BYTES: usize = 1 << 20;
/// Failed writes whose chunks wait to be removed. The chunks of further ones expire.
const MAX_FAILED: usize = 1024;
/// Failed writes whose chunks are removed at a time.
const MAX_REMOVALS: usize = 16;
/// Timeout for removing the chunks of one write.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Chunks without a reference.
struct UnreferencedChunks {
    group: GroupId,
    tenant: TenantId,
    chunks: Vec<ChunkId>,
}

/// The large documents that this node, as a leader, is writing, and the chunks of failed writes.
pub(crate) struct Uploads {
    /// One permit for each KiB of large documents that may still begin.
    kibibytes: Arc<Semaphore>,
    /// The chunks of failed writes, which wait to be removed.
    failed: Mutex<Vec<UnreferencedChunks>>,
    has_failed: Notify,
}

impl Default for Uploads {
    fn default() -> Self {
        Self {
            kibibytes: Arc::new(Semaphore::new(MAX_BYTES_IN_PROGRESS / 1024)),
            failed: Mutex::default(),
            has_failed: Notify::new(),
        }
    }
}

/// The chunks of a write that has not succeeded yet. They are removed if this is dropped without [`Upload::keep`], for
/// example because the client disconnected.
pub(crate) struct Upload {
    uploads: Arc<Uploads>,
    /// `None` once the session refers to the chunks.
    loose: Option<UnreferencedChunks>,
}

impl Uploads {
    /// Waits until the deadline for room to write a document of this many bytes. Small documents need none.
    pub(crate) async fn admit(
        &self,
        bytes: usize,
        job: &WriteJob<'_>,
    ) -> Result<Option<OwnedSemaphorePermit>, TryError> {
        if bytes < LARGE_BYTES {
            return Ok(None);
        }
        let kibibytes = u32::try_from(bytes.min(MAX_BYTES_IN_PROGRESS) / 1024).unwrap_or(u32::MAX);
        let room = Arc::clone(&self.kibibytes).acquire_many_owned(kibibytes);
        let room = wait_released(job.permit, timeout_at(job.deadline, room)).await;
        let room = room.map_err(|_elapsed| TryError::NotReady(NotReadyReason::Timeout))?;
        Ok(Some(room.expect("the semaphore is never closed")))
    }

    /// Registers the chunks that a write is about to store.
    pub(crate) fn begin(self: &Arc<Self>, job: &WriteJob<'_>, chunks: &[Chunk]) -> Upload {
        Upload {
            uploads: Arc::clone(self),
            loose: Some(UnreferencedChunks {
                group: job.group.id(),
                tenant: job.request.tenant,
                chunks: chunks.iter().map(|chunk| chunk.id).collect(),
            }),
        }
    }
}

impl Upload {
    /// Keeps the chunks, because the session refers to them now.
    pub(crate) fn keep(mut self) {
        self.loose = None;
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        let Some(loose) = self.loose.take() else {
            return;
        };
        let mut failed = self.uploads.failed.lock();
        if failed.len() < MAX_FAILED {
            failed.push(loose);
            self.uploads.has_failed.notify_one();
        }
    }
}

impl ShardWriter {
    /// Stores chunks before the body that refers to them. Storing a chunk twice changes nothing, so an unknown outcome
    /// is retried.
    async fn put_chunks(&self, job: &WriteJob<'_>, chunks: &[Chunk]) -> Result<(), TryError> {
        let _released = Released::new(job.permit);
        for together in chunks.chunks(CHUNKS_IN_FLIGHT) {
            try_join_all(together.iter().map(|chunk| self.put_chunk(job, chunk))).await?;
        }
        Ok(())
    }

    async fn put_chunk(&self, job: &WriteJob<'_>, chunk: &Chunk) -> Result<(), TryError> {
        let mut is_over_limit = false;
        loop {
            if time_left(job.deadline).is_err() {
                return Err(match is_over_limit {
                    true => too_many_requests(),
                    false => TryError::NotReady(NotReadyReason::Timeout),
                });
            }
            let command = Command::PutChunk {
                tenant: job.request.tenant,
                chunk: chunk.id,
                data: Blob(chunk.data.clone()),
            };
            self.node.metrics.chunks.increment(1);
            match job.group.propose(command, job.deadline).await {
                Ok(Outcome::Done { .. }) => return Ok(()),
                // The tenant's other writes will soon refer to their chunks or remove them.
                Ok(Outcome::Rejected(Rejection::TooManyUnreferencedChunks)) => is_over_limit = true,
                // The group's queue is full: small writes go first.
                Err(ProposeError::Busy) => {}
                Err(ProposeError::Unknown) if job.group.is_leader() => {}
                // The write itself was not proposed yet, so its outcome is not in doubt.
                Ok(_) | Err(ProposeError::Unknown) => {
                    return Err(TryError::NotReady(NotReadyReason::NoQuorum));
                }
                Err(error) => return Err(error.into()),
            }
            sleep(retry_pause()).await;
        }
    }

    /// Stores chunks, then proposes the command that refers to them.
    pub(super) async fn propose_with_chunks(
        &self,
        job: &WriteJob<'_>,
        command: &Command,
        chunks: Vec<Chunk>,
    ) -> Result<Outcome, TryError> {
        let uploaded = self.uploads.begin(job, &chunks);
        self.put_chunks(job, &chunks).await?;
        let mut outcome = self.propose_after_chunks(job, command).await?;
        if let Outcome::Rejected(Rejection::ChunksMissing(missing)) = &outcome {
            let again = chunks.into_iter();
            let again = again.filter(|chunk| missing.contains(&chunk.id));
            self.put_chunks(job, &again.collect::<Vec<_>>()).await?;
            outcome = self.propose_after_chunks(job, command).await?;
        }
        if let Outcome::Written {
            replayed: false, ..
        } = outcome
        {
            uploaded.keep();
        }
        Ok(outcome)
    }

    /// Proposes a command that refers to stored chunks. Retries while the group's queue is full.
    async fn propose_after_chunks(
        &self,
        job: &WriteJob<'_>,
        command: &Command,
    ) -> Result<Outcome, TryError> {
        loop {
            match job.group.propose(command.clone(), job.deadline).await {
                Err(ProposeError::Busy) => {
                    time_left(job.deadline)?;
                    sleep(retry_pause()).await;
                }
                end => return Ok(end?),
            }
        }
    }

    /// Removes the chunks of failed writes, until the service is closed.
    pub(crate) async fn drop_failed_chunks(&self) {
        let mut rounds = Job::DropFailedChunks.rounds(&self.node);
        while rounds
            .next_or(self.uploads.has_failed.notified())
            .await
            .is_some()
        {
            let failed = std::mem::take(&mut *self.uploads.failed.lock());
            let removals = stream::iter(failed).for_each_concurrent(MAX_REMOVALS, |loose| async {
                if let Err(error) = self.drop_chunks(loose).await {
                    tracing::debug!(%error, "the chunks of a failed write were not removed and will expire");
                }
            });
            removals.await;
        }
    }

    async fn drop_chunks(&self, loose: UnreferencedChunks) -> Result<(), TryError> {
        self.node.needs_format(Format::DROP_CHUNKS)?;
        let UnreferencedChunks {
            group,
            tenant,
            chunks,
        } = loose;
        let command = Command::DropChunks { tenant, chunks };
        let deadline = Instant::now() + REMOVAL_TIMEOUT;
        loop {
            match self
                .proposer
                .propose_to_group(group, &command, deadline)
                .await
            {
                Err(TryError::Busy) if time_left(deadline).is_ok() => {
                    sleep(retry_pause()).await;
                }
                end => return end.map(drop),
            }
        }
    }
}
