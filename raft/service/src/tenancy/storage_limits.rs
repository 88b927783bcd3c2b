//! Limits the bytes that a tenant stores: refuses writes above the plan's limit, and removes the oldest retained data.
//!
//! | bytes of | above the plan's limit |
//! |---|---|
//! | live sessions | none is created or restored, and none grows beyond [`ALWAYS_FITS`]; rotations, other changes and deletions work |
//! | older versions and deleted sessions | the oldest are removed; no write is refused |
//!
//! The leader of a session's shard decides. It knows the tenant's bytes in all shards from its last query, and what it
//! has admitted since. Before it refuses a write, it asks again, and counts what is in progress. So a deletion makes
//! room at once. The limit can be exceeded by what other leaders admit at the same time. The bytes of a region that
//! does not answer do not count.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bincode::{Decode, Encode};
use futures::stream::{self, StreamExt as _};
use interface::Refused;
use model::id::{GroupId, Slot, TenantId};
use model::limits::MAX_DOCUMENT_BYTES;
use model::lru::Lru;
use model::meta::tenants;
use model::shard::split::SplitState;
use model::shard::{self, Command, Outcome, TenantCounters};
use model::tenant::{Limits, Plans};
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, Notify};
use tokio::time::Instant;

use crate::error::TryError;
use crate::node::background::Job;
use crate::node::local_node::LocalNode;
use crate::node::view::View;
use crate::regions::states::Regions;
use crate::routing::router::Router;
use crate::routing::router::query::{GroupQuery, Queried};
use raft_api::shard::ShardGroup;

/// A session may always grow up to this many bytes, so that renewing an ordinary login is not refused.
const ALWAYS_FITS: u64 = 64 << 10;
/// The save of a rotation may add this many bytes to a larger login, until the tenant is one largest document above its
/// limit. Its refusal would lose the only valid credential.
const ROTATION_GROWTH: u64 = 64 << 10;
/// How long a tenant's limits are cached, and its bytes if they are more than half of its limit.
const CACHE_TTL: Duration = Duration::from_secs(5);
/// How long its bytes are cached below that.
const CACHE_TTL_BELOW_HALF: Duration = Duration::from_mins(1);
/// How long a shard may take to report its bytes. A refusal may wait for several such answers, and must still be given
/// within one try of a write.
const QUERY_TIMEOUT: Duration = Duration::from_millis(350);
/// Cached tenants, at most.
const MAX_TENANTS: usize = 10_000;
/// Waiting tasks, at most, and how many run at a time.
const MAX_TASKS: usize = 10_000;
const MAX_CONCURRENT_TASKS: usize = 16;
/// Timeout for one command that trims.
const TRIM_TIMEOUT: Duration = Duration::from_secs(5);

/// What is cached of a tenant.
struct TenantUsage {
    limits: Limits,
    limits_read: Instant,
    /// [`StoredBytes::changes`] before the limits were read. A later change makes them stale.
    changes_seen: u64,
    /// Bytes of live sessions in all shards, and when the shards were asked.
    answer: Option<(u64, Instant)>,
    /// Bytes that were admitted here and may be missing in the answer.
    grown: u64,
    /// Bytes that were admitted and are not stored yet.
    under_way: u64,
    /// Held while the shards are asked.
    asking: Arc<AsyncMutex<()>>,
}

/// Work that no request waits for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Task {
    /// Ask for a tenant's bytes.
    Count(TenantId),
    /// Remove what a tenant retains above its budget in a shard.
    Trim(GroupId, TenantId),
}

/// What is cached of tenants that write.
#[derive(Default)]
pub(crate) struct StoredBytes {
    tenants: Mutex<Lru<TenantId, TenantUsage, MAX_TENANTS>>,
    /// How many changes of tenants and plans this node has learned of.
    changes: AtomicU64,
    tasks: Mutex<BTreeSet<Task>>,
    has_tasks: Notify,
}

/// Bytes that were admitted. Drop it when they are stored, or when the write has failed.
pub(crate) struct Reservation<'a> {
    stored: &'a StoredBytes,
    tenant: TenantId,
    bytes: u64,
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.stored.with(self.tenant, |known| {
                known.under_way = known.under_way.saturating_sub(self.bytes);
            });
        }
    }
}

impl StoredBytes {
    fn with<T>(&self, tenant: TenantId, act: impl FnOnce(&mut TenantUsage) -> T) -> Option<T> {
        self.tenants.lock().get_mut(&tenant).map(act)
    }

    fn limits(&self, tenant: TenantId) -> Option<Limits> {
        let changes = self.changes();
        let new = self.with(tenant, |known| {
            let is_new = known.changes_seen == changes && known.limits_read.elapsed() < CACHE_TTL;
            is_new.then_some(known.limits)
        });
        new.flatten()
    }

    fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    /// Makes all cached limits stale, because tenants or plans have changed.
    pub(crate) fn invalidate_limits(&self) {
        self.changes.fetch_add(1, Ordering::AcqRel);
    }

    fn learn_limits(&self, tenant: TenantId, limits: Limits, changes_seen: u64) {
        let mut tenants = self.tenants.lock();
        let limits_read = Instant::now();
        let known = tenants.get_or_insert_with(tenant, || TenantUsage {
            limits,
            limits_read,
            changes_seen,
            answer: None,
            grown: 0,
            under_way: 0,
            asking: Arc::default(),
        });
        (known.limits, known.limits_read) = (limits, limits_read);
        known.changes_seen = changes_seen;
    }

    /// The tenant's bytes, as far as known here, and whether it is time to ask for them again.
    fn estimate(&self, tenant: TenantId, limit: u64) -> Option<(u64, bool)> {
        let estimate = self.with(tenant, |known| {
            let (bytes, asked) = known.answer?;
            let bytes = bytes.saturating_add(known.grown);
            let is_far = bytes < limit / 2;
            let believed = if is_far {
                CACHE_TTL_BELOW_HALF
            } else {
                CACHE_TTL
            };
            Some((bytes, asked.elapsed() >= believed))
        });
        estimate.flatten()
    }

    /// Counts admitted bytes as in progress until the result is dropped.
    fn reserve(&self, tenant: TenantId, bytes: u64) -> Reservation<'_> {
        if bytes > 0 {
            self.with(tenant, |known| {
                known.grown = known.grown.saturating_add(bytes);
                known.under_way = known.under_way.saturating_add(bytes);
            });
        }
        Reservation {
            stored: self,
            tenant,
            bytes,
        }
    }

    /// Queues a task, unless too many wait.
    fn wants(&self, task: Task) {
        let mut tasks = self.tasks.lock();
        if tasks.len() < MAX_TASKS && tasks.insert(task) {
            self.has_tasks.notify_one();
        }
    }

    /// Whether the tenant has bytes that were admitted and are not stored yet.
    pub(crate) fn is_under_way(&self, tenant: TenantId) -> bool {
        let under_way = self.with(tenant, |known| known.under_way);
        under_way.is_some_and(|bytes| bytes > 0)
    }
}

/// Length of the largest document, in bytes.
fn largest_document() -> u64 {
    u64::try_from(MAX_DOCUMENT_BYTES).unwrap_or(u64::MAX)
}

/// Keeps tenants within the bytes that they may store.
pub(crate) struct StorageLimits {
    node: Arc<LocalNode>,
    router: Arc<Router>,
    regions: Arc<Regions>,
    pub(crate) stored_bytes: StoredBytes,
}

impl StorageLimits {
    pub(crate) fn new(node: &Arc<LocalNode>, router: &Arc<Router>, regions: &Arc<Regions>) -> Self {
        Self {
            node: Arc::clone(node),
            router: Arc::clone(router),
            regions: Arc::clone(regions),
            stored_bytes: StoredBytes::default(),
        }
    }

    /// A tenant's limits. Without a copy of the meta group they are unknown, and nothing is refused.
    fn limits_of(&self, tenant: TenantId) -> Limits {
        if let Some(limits) = self.stored_bytes.limits(tenant) {
            return limits;
        }
        let changes = self.stored_bytes.changes();
        let query = |view: &View| Ok((tenants::load(view, tenant)?, Plans::load(view)?));
        let Ok((record, plans)) = self.node.read_meta(query) else {
            return Limits::NONE;
        };
        let limits = record.map_or(Limits::NONE, |record| record.limits(&plans));
        self.stored_bytes.learn_limits(tenant, limits, changes);
        limits
    }

    /// Admits a session that is created, restored or changed, if its tenant's storage limit permits it. `before` and
    /// `after` are the lengths of its document; `before` is `None` unless the session is live. The admitted bytes count
    /// as in progress until the result is dropped.
    pub(crate) async fn admit_bytes(
        &self,
        tenant: TenantId,
        before: Option<u64>,
        after: u64,
        is_rotation: bool,
    ) -> Result<Reservation<'_>, Refused> {
        let more = after.saturating_sub(before.unwrap_or(0));
        let limit = self.limits_of(tenant).stored_bytes;
        let Some(limit) = limit.filter(|_| more > 0) else {
            return Ok(self.stored_bytes.reserve(tenant, 0));
        };
        let most = if is_rotation && before.is_some() && more <= ROTATION_GROWTH {
            limit.saturating_add(largest_document())
        } else {
            limit
        };
        let fits = |bytes: u64| bytes.saturating_add(more) <= most;
        let always_fits = before.is_some() && after <= ALWAYS_FITS;
        match self.stored_bytes.estimate(tenant, limit) {
            Some((bytes, is_old)) if always_fits || fits(bytes) => {
                if is_old {
                    self.stored_bytes.wants(Task::Count(tenant));
                }
            }
            _ if always_fits || fits(self.live_bytes(tenant, Instant::now()).await) => {}
            _ => return Err(Refused::StorageLimit { bytes: limit }),
        }
        Ok(self.stored_bytes.reserve(tenant, more))
    }

    /// The bytes of a tenant's live sessions, in all shards that answer, plus those in progress here. The shards are
    /// asked after `since`. Requests that need this at the same time share one answer.
    async fn live_bytes(&self, tenant: TenantId, since: Instant) -> u64 {
        let asking = self
            .stored_bytes
            .with(tenant, |known| Arc::clone(&known.asking));
        let asking = asking.unwrap_or_default();
        let _one_at_a_time = asking.lock().await;
        let known = |known: &mut TenantUsage| {
            let (bytes, asked) = known.answer?;
            (asked >= since).then(|| bytes.saturating_add(known.under_way))
        };
        if let Some(bytes) = self.stored_bytes.with(tenant, known).flatten() {
            return bytes;
        }
        let now = Instant::now();
        let shards = || self.regions.shards_of(&self.node.links()?, tenant);
        let answers = self
            .router
            .query_each(&shards, &LiveBytesQuery(tenant), now + QUERY_TIMEOUT)
            .await;
        let answers = answers
            .unwrap_or_default()
            .into_iter()
            .map(|(_, answer)| answer);
        let is_split = answers
            .clone()
            .any(|answer| answer == Err(TryError::OTHER_SHARD));
        let bytes = answers.flatten().fold(0, u64::saturating_add);
        if is_split {
            // The sum lacks a shard that is being split, so it does not replace the last one.
            let last = self.stored_bytes.estimate(tenant, 0);
            return bytes.max(last.map_or(0, |(last, _)| last));
        }
        let learnt = self.stored_bytes.with(tenant, |known| {
            known.answer = Some((bytes, now));
            known.grown = known.under_way;
            known.under_way
        });
        bytes.saturating_add(learnt.unwrap_or(0))
    }

    /// Call this when data of a tenant was deleted or replaced in a shard that this node leads. If the tenant retains
    /// too much, its oldest data is removed soon.
    pub(crate) fn check_retained(&self, group: &Arc<dyn ShardGroup>, tenant: TenantId) {
        if matches!(self.budget_exceeded(group, tenant), Ok(Some(_))) {
            self.stored_bytes.wants(Task::Trim(group.id(), tenant));
        }
    }

    /// The tenant's budget in this shard, if the tenant retains more there. A tenant whose number of sessions is
    /// limited has all of them in one shard. Those of others are spread over all shards, but not evenly. So a shard may
    /// have four times its share. It may also have the largest document in any case, so that this can be restored.
    fn budget_exceeded(
        &self,
        group: &Arc<dyn ShardGroup>,
        tenant: TenantId,
    ) -> Result<Option<u64>, TryError> {
        // Most writes end here: the state is read only for tenants that have a budget.
        let limits = self.limits_of(tenant);
        let Some(budget) = limits.retained_bytes() else {
            return Ok(None);
        };
        let view = View::of(group)?;
        let shards = match (limits.live_sessions, SplitState::load(&view)?.slots) {
            (Some(_), _) => 1,
            // As if all shards had the size of this one.
            (None, Some(slots)) => u64::from(Slot::COUNT / slots.width().max(1)),
            (None, None) => u64::from(self.node.links()?.table(self.node.region)?.founded()),
        };
        let share = budget / shards.div_ceil(4).max(1);
        let budget = share.max(largest_document().min(budget));
        let bytes = shard::retained_bytes(&view, tenant)?;
        Ok((bytes > budget).then_some(budget))
    }

    /// Queries and trims what tenants store, until the service is closed.
    pub(crate) async fn maintain_stored_bytes(&self) {
        let mut rounds = Job::MaintainStoredBytes.rounds(&self.node);
        while rounds
            .next_or(self.stored_bytes.has_tasks.notified())
            .await
            .is_some()
        {
            let tasks = std::mem::take(&mut *self.stored_bytes.tasks.lock());
            let tasks = stream::iter(tasks);
            let done = tasks.for_each_concurrent(MAX_CONCURRENT_TASKS, |task| async move {
                match task {
                    Task::Count(tenant) => drop(self.live_bytes(tenant, Instant::now()).await),
                    Task::Trim(group, tenant) => self.trim(group, tenant).await,
                }
            });
            done.await;
        }
    }

    async fn trim(&self, group: GroupId, tenant: TenantId) {
        let local = self
            .node
            .links()
            .ok()
            .and_then(|links| links.directory.local_replica(group));
        let Some(local) = local else { return };
        while let Ok(Some(budget)) = self.budget_exceeded(&local, tenant) {
            // Trim a little more than needed, so that not every deletion causes another command. The largest document
            // must still fit.
            let a_little_below = budget.saturating_sub(budget / 10);
            let budget = a_little_below.max(largest_document().min(budget));
            let trim = Command::TrimRetained { tenant, budget };
            let trimmed = local.propose(trim, Instant::now() + TRIM_TIMEOUT).await;
            if !matches!(trimmed, Ok(Outcome::Done { changed: 1.. })) {
                return;
            }
        }
    }
}

/// Bytes of the documents of a tenant's live sessions.
#[derive(Encode, Decode)]
pub(crate) struct LiveBytesQuery(pub(crate) TenantId);

impl GroupQuery for LiveBytesQuery {
    const NUMBER: u8 = 22;
    const ANSWER_NUMBER: u8 = 19;
    const SPANS_SLOTS: bool = true;
    type Answer = u64;
    type Part = LocalNode;

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        Ok(TenantCounters::load(&at.view, self.0)?.bytes)
    }
}
