//! A short queue for each session that is being written, so that its writes are merged one after another.
//!
//! Writes are served in the order in which they arrive, and only a limited number may wait. A session without writes
//! takes no memory. The queue exists on this node only: what another leader writes is detected by the version that a
//! proposal expects.
//!
//! A write does not wait until the one before it is durable. When a change is proposed
//! ([`WriteLock::release_after_proposal`]), the write lock passes to the next write, which is merged into the document
//! that the first one will make ([`Pipelined`]). So merging limits the writes of a session, and not the time of a
//! commit. At most [`MAX_IN_PROGRESS`] changes of a session are in progress.
//!
//! Invariant: a change that builds on a proposed one names the request of that one (`predecessor` in
//! `Command::Update`), so it is applied directly on top of it or not at all. If a change fails, those built on it fail
//! too, and are merged again.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use model::id::{RequestId, SessionKey, Version};
use model::shard::{IndexToken, SharingState};
use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

use crate::encryption::delta::Base;
use crate::sessions::cache::DecryptedDocument;

/// Changes of one session that are proposed and have not ended, at most.
const MAX_IN_PROGRESS: u32 = 16;

/// What a write needs of the version before it, besides its document.
#[derive(Clone, Default)]
pub(crate) struct SharingBase {
    /// Without the lock and the tickets.
    pub(crate) state: SharingState,
    /// Empty if they must be computed.
    pub(crate) index_tokens: Vec<IndexToken>,
}

impl SharingBase {
    pub(crate) fn of(state: &SharingState, index_tokens: &[IndexToken]) -> Self {
        Self {
            state: SharingState {
                lock: None,
                tickets: Vec::new(),
                sites: state.sites.clone(),
                answers: state.answers.clone(),
                good_versions: state.good_versions.clone(),
                activity: None,
                ..*state
            },
            index_tokens: index_tokens.to_vec(),
        }
    }
}

/// What a session becomes when its last proposed change is applied.
#[derive(Clone)]
pub(crate) struct Pipelined {
    /// Its version then.
    pub(crate) version: Version,
    /// The request that makes this version.
    pub(crate) request: RequestId,
    /// Its document then.
    pub(crate) plain: Arc<DecryptedDocument>,
    /// Its sites then.
    pub(crate) sharing: Arc<SharingBase>,
    /// The base for a delta then, if it is known.
    pub(crate) delta_base: Option<Base>,
}

/// The queue of one session.
struct SessionQueue {
    write_lock: Arc<tokio::sync::Mutex<()>>,
    /// The write that has the lock, those that wait, and the changes in progress.
    length: AtomicUsize,
    /// See [`WriteLock::pipelined`].
    ahead: Mutex<Option<Pipelined>>,
    /// One permit for each further change that may be in progress.
    room: Arc<Semaphore>,
}

impl Default for SessionQueue {
    fn default() -> Self {
        Self {
            write_lock: Arc::default(),
            length: AtomicUsize::new(0),
            ahead: Mutex::default(),
            room: Arc::new(Semaphore::new(MAX_IN_PROGRESS as usize)),
        }
    }
}

/// The queues of all sessions.
pub(crate) struct SessionQueues {
    /// In parts, each with its own lock.
    parts: Vec<Mutex<HashMap<SessionKey, Arc<SessionQueue>>>>,
    max_waiters: usize,
}

/// Why a write did not get the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LockError {
    /// Too many writes are waiting.
    Full,
    /// The deadline has passed.
    Timeout,
}

/// The lock of one session for writes. Dropping it releases the lock.
pub(crate) struct WriteLock {
    // Dropped first: the lock must be free before this write leaves the queue.
    _guard: OwnedMutexGuard<()>,
    place: QueuePlace,
}

/// A change in progress. If it is dropped without [`ChangeInProgress::succeeded`], it has failed.
pub(crate) struct ChangeInProgress {
    /// The request that makes the change.
    by: RequestId,
    failed: bool,
    place: QueuePlace,
    _room: OwnedSemaphorePermit,
}

/// A place in a session's queue. Dropping it leaves the queue.
struct QueuePlace {
    queues: Arc<SessionQueues>,
    session_key: SessionKey,
    queue: Arc<SessionQueue>,
}

impl Drop for QueuePlace {
    fn drop(&mut self) {
        let mut part = self.queues.part(&self.session_key).lock();
        if self.queue.length.fetch_sub(1, Ordering::Relaxed) == 1 {
            part.remove(&self.session_key);
        }
    }
}

impl WriteLock {
    /// What the session will be when all changes in progress are applied. `None` if there are none.
    pub(crate) fn pipelined(&self) -> Option<Pipelined> {
        self.place.queue.ahead.lock().clone()
    }

    /// Waits until no change is in progress. The applied state is then complete.
    pub(crate) async fn until_idle(&self, deadline: Instant) -> Result<(), LockError> {
        self.room(MAX_IN_PROGRESS, deadline).await.map(drop)
    }

    /// Waits until one more change may be in progress.
    pub(crate) async fn reserve_change(
        &self,
        deadline: Instant,
    ) -> Result<OwnedSemaphorePermit, LockError> {
        self.room(1, deadline).await
    }

    async fn room(
        &self,
        places: u32,
        deadline: Instant,
    ) -> Result<OwnedSemaphorePermit, LockError> {
        let room = Arc::clone(&self.place.queue.room).acquire_many_owned(places);
        let room = timeout_at(deadline, room).await;
        room.map_err(|_elapsed| LockError::Timeout)
            .map(|room| room.expect("the semaphore is never closed"))
    }

    /// Releases the lock. The change that leads to `ahead` must be in the group's queue by now.
    pub(crate) fn release_after_proposal(
        self,
        ahead: Pipelined,
        room: OwnedSemaphorePermit,
    ) -> ChangeInProgress {
        let Self { _guard, place } = self;
        let by = ahead.request;
        *place.queue.ahead.lock() = Some(ahead);
        ChangeInProgress {
            by,
            failed: true,
            place,
            _room: room,
        }
    }
}

impl ChangeInProgress {
    /// The change was applied as proposed.
    pub(crate) fn succeeded(mut self) {
        self.failed = false;
    }
}

impl Drop for ChangeInProgress {
    fn drop(&mut self) {
        let mut ahead = self.place.queue.ahead.lock();
        // After a failure, nothing that was built on this change is valid. After a success, only a later change still
        // counts.
        if self.failed || ahead.as_ref().is_some_and(|ahead| ahead.request == self.by) {
            *ahead = None;
        }
    }
}

impl SessionQueues {
    const PARTS: usize = 64;

    pub(crate) fn new(max_waiters: usize) -> Arc<Self> {
        Arc::new(Self {
            parts: (0..Self::PARTS).map(|_| Mutex::default()).collect(),
            max_waiters,
        })
    }

    fn part(&self, key: &SessionKey) -> &Mutex<HashMap<SessionKey, Arc<SessionQueue>>> {
        let random = key.session.as_bytes()[15];
        &self.parts[usize::from(random) % Self::PARTS]
    }

    /// Waits for the session's write lock, until the deadline.
    pub(crate) async fn lock(
        self: &Arc<Self>,
        key: SessionKey,
        deadline: Instant,
    ) -> Result<WriteLock, LockError> {
        let place = {
            let mut part = self.part(&key).lock();
            let queue = Arc::clone(part.entry(key).or_default());
            if queue.length.load(Ordering::Relaxed) > self.max_waiters {
                return Err(LockError::Full);
            }
            // Counted under the lock of the part, because a queue is also removed under it.
            queue.length.fetch_add(1, Ordering::Relaxed);
            QueuePlace {
                queues: Arc::clone(self),
                session_key: key,
                queue,
            }
        };
        let write_lock = Arc::clone(&place.queue.write_lock).lock_owned();
        let guard = timeout_at(deadline, write_lock)
            .await
            .map_err(|_elapsed| LockError::Timeout)?;
        Ok(WriteLock {
            _guard: guard,
            place,
        })
    }

    #[cfg(test)]
    fn queue_count(&self) -> usize {
        self.parts.iter().map(|part| part.lock().len()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::id::{SessionId, TenantId};
    use std::time::Duration;

    const SESSION: SessionKey = SessionKey::new(TenantId(1), SessionId::from_bytes([1; 16]));

    fn soon() -> Instant {
        Instant::now() + Duration::from_millis(20)
    }

    #[tokio::test(start_paused = true)]
    async fn one_write_has_the_lock_and_a_limited_number_wait() {
        let queues = SessionQueues::new(1);
        let first = queues.lock(SESSION, soon()).await.ok().unwrap();
        let (second, third) =
            tokio::join!(queues.lock(SESSION, soon()), queues.lock(SESSION, soon()));
        assert_eq!(second.err(), Some(LockError::Timeout));
        assert_eq!(third.err(), Some(LockError::Full));
        let other = SessionKey::new(TenantId(2), SESSION.session);
        assert!(queues.lock(other, soon()).await.is_ok());
        drop(first);
        assert!(queues.lock(SESSION, soon()).await.is_ok());
        assert_eq!(queues.queue_count(), 0);
    }

    fn ahead(number: u8) -> Pipelined {
        let sections = document::create(&bytes::Bytes::from_static(b"{}"))
            .unwrap()
            .sections;
        Pipelined {
            version: Version::new(Version::FIRST.epoch, u64::from(number)),
            request: RequestId([number; 16]),
            plain: Arc::new(DecryptedDocument {
                key: crate::encryption::keys::SealingKey::for_test(),
                sections,
            }),
            sharing: Arc::default(),
            delta_base: None,
        }
    }

    async fn propose(queues: &Arc<SessionQueues>, number: u8) -> ChangeInProgress {
        let write_lock = queues.lock(SESSION, soon()).await.ok().unwrap();
        let room = write_lock.reserve_change(soon()).await.unwrap();
        write_lock.release_after_proposal(ahead(number), room)
    }

    async fn newest(queues: &Arc<SessionQueues>) -> Option<u64> {
        let write_lock = queues.lock(SESSION, soon()).await.ok().unwrap();
        write_lock.pipelined().map(|ahead| ahead.version.revision)
    }

    #[tokio::test(start_paused = true)]
    async fn the_next_write_sees_changes_in_progress_until_they_end() {
        let queues = SessionQueues::new(100);
        let first = propose(&queues, 1).await;
        let second = propose(&queues, 2).await;
        assert_eq!(newest(&queues).await, Some(2));
        first.succeeded();
        assert_eq!(
            newest(&queues).await,
            Some(2),
            "the second is still in progress"
        );
        second.succeeded();
        assert_eq!(newest(&queues).await, None);
        assert_eq!(queues.queue_count(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_change_invalidates_all_that_build_on_it() {
        let queues = SessionQueues::new(100);
        let first = propose(&queues, 1).await;
        let second = propose(&queues, 2).await;
        drop(first);
        assert_eq!(newest(&queues).await, None);
        drop(second);
        assert_eq!(queues.queue_count(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_limited_number_of_changes_is_in_progress() {
        let queues = SessionQueues::new(100);
        let mut under_way = Vec::new();
        for number in 1..=MAX_IN_PROGRESS {
            under_way.push(propose(&queues, u8::try_from(number).unwrap()).await);
        }
        let write_lock = queues.lock(SESSION, soon()).await.ok().unwrap();
        assert_eq!(
            write_lock.reserve_change(soon()).await.err(),
            Some(LockError::Timeout)
        );
        under_way.pop().unwrap().succeeded();
        assert!(write_lock.reserve_change(soon()).await.is_ok());
        assert_eq!(write_lock.until_idle(soon()).await, Err(LockError::Timeout));
        under_way.clear();
        assert_eq!(write_lock.until_idle(soon()).await, Ok(()));
    }
}
