//! Which API keys have used a session, and when a key was used last. Since format 15.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use model::id::{RegionId, SessionKey, TenantId};
use model::scope::KeyScope;
use model::service::Failure;
use model::tagged_fields;
use model::tenant::{Actor, KeyId};
use model::time::UnixMillis;

/// What a call has done with a session's stored values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UseKind {
    /// It got them, or learned that its own are current.
    Read,
    /// It changed them.
    Write,
}

/// The uses of one session by one API key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyActivity {
    /// The key.
    pub by: Arc<Actor>,
    /// The time of the first use.
    pub first: UnixMillis,
    /// The time of the last use.
    pub last: UnixMillis,
    /// The region of the gateway that served the last use.
    pub region: RegionId,
    /// The number of reads.
    pub reads: u64,
    /// The number of writes.
    pub writes: u64,
}

tagged_fields!(KeyActivity { 1: by, 2: first, 3: last, 4: region } optional { 5: reads, 6: writes });

/// Counts uses in memory, and stores them later.
#[async_trait]
pub trait ActivityLog: Send + Sync {
    /// Counts a successful call. It never waits.
    fn note_use(&self, session: SessionKey, by: &Arc<Actor>, kind: UseKind);

    /// Notes a successful call of any kind with an API key. It never waits.
    fn note_key_use(&self, tenant: TenantId, key: KeyId, now: UnixMillis);

    /// The keys that have used a session, the most recent first, with opened names. It includes uses that are not
    /// stored yet, and is not billed. Without a `scope`, it also answers for a deleted session that can be restored.
    ///
    /// # Errors
    /// See [`Failure`].
    async fn activity_of(
        &self,
        session: SessionKey,
        scope: Option<KeyScope>,
        timeout: Duration,
    ) -> Result<Vec<KeyActivity>, Failure>;
}
