//! Many clients on many sessions: every kind of operation, several clients on one session, and some sessions with an
//! early expiry that is renewed or not.
//!
//! The seed and the existing sessions decide the next operation, its client and its session. The rate does not depend
//! on the answers. Only an upper bound of operations in progress delays the load.

use std::sync::Arc;
use std::time::Duration;

use kit::SHARDS;
use model::id::{SessionId, Version};
use model::placement::founding_shard;
use parking_lot::Mutex;
use rand::{RngExt as _, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use super::client::{Client, ClientRequest};
use crate::history::{Action, Operation, OperationOutcome, Shown};

/// The load deletes no session that would leave its shard with fewer sessions than this.
const MIN_IN_SHARD: usize = 2;
/// Time from now to the expiry of a session that has one, in milliseconds.
const EXPIRY_MILLIS: std::ops::Range<u64> = 1500..6000;

/// The settings of a load.
#[derive(Clone, Copy, Debug)]
pub struct Mix {
    /// Seed of the load.
    pub seed: u64,
    /// Number of clients.
    pub clients: usize,
    /// Number of sessions that exist at a time.
    pub sessions: usize,
    /// Operations a second.
    pub rate: u32,
    /// Upper bound of operations in progress. When it is reached, the load waits, and that time counts as latency.
    pub in_progress: usize,
    /// Approximate size of a normal body, in bytes.
    pub bytes: usize,
    /// Percentage of bodies that have `large` bytes.
    pub large_percent: u32,
    /// Approximate size of a large body, in bytes.
    pub large: usize,
    /// Percentage of sessions with an early expiry.
    pub ending_percent: u32,
    /// Deletions for each thousand operations.
    pub delete_permille: u32,
}

impl Mix {
    /// The load of most runs.
    #[must_use]
    pub const fn new(seed: u64) -> Self {
        Self {
            seed,
            clients: 12,
            sessions: 36,
            rate: 250,
            in_progress: 2000,
            bytes: 400,
            large_percent: 2,
            large: 40_000,
            ending_percent: 20,
            delete_permille: 6,
        }
    }

    /// Creates the sessions, and then sends operations until it is stopped.
    pub async fn start(self, client: Client) -> RunningLoad {
        let stop = CancellationToken::new();
        let shared = Arc::new(Shared {
            mix: self,
            client: Mutex::new(Arc::new(client)),
            pool: Mutex::new(SessionPool::default()),
            room: Arc::new(Semaphore::new(self.in_progress)),
        });
        let mut first = JoinSet::new();
        let mut random = ChaCha8Rng::seed_from_u64(self.seed);
        for number in 0..self.sessions as u64 {
            let plan = self.create(&mut random);
            first.spawn(Arc::clone(&shared).carry_out(plan, number, Instant::now()));
        }
        while first.join_next().await.is_some() {}
        let mut number = self.sessions as u64;
        while shared.pool.lock().has_empty_shard() && number < self.sessions as u64 * 10 {
            let plan = self.create(&mut random);
            let create = Arc::clone(&shared).carry_out(plan, number, Instant::now());
            create.await;
            number += 1;
        }
        let mut tasks = JoinSet::new();
        tasks.spawn(Arc::clone(&shared).run(random, number, stop.clone()));
        RunningLoad {
            stop,
            tasks,
            shared,
        }
    }

    /// Draws a creation.
    fn create(&self, random: &mut ChaCha8Rng) -> PlannedOperation {
        PlannedOperation {
            action: Action::Create,
            client: random.random_range(0..self.clients),
            session: None,
            bytes: self.bytes(random),
            ends: random.random_bool(f64::from(self.ending_percent) / 100.0),
            ahead: random.random_range(EXPIRY_MILLIS),
        }
    }

    fn bytes(&self, random: &mut ChaCha8Rng) -> usize {
        let large = random.random_bool(f64::from(self.large_percent) / 100.0);
        if large { self.large } else { self.bytes }
    }

    /// Draws an operation on an existing session.
    fn next(&self, random: &mut ChaCha8Rng) -> PlannedOperation {
        let delete = self.delete_permille;
        let action = match random.random_range(0..1000) {
            dice if dice < delete => Action::Delete,
            dice if dice < delete + 230 => Action::Put,
            dice if dice < delete + 330 => Action::PutIfMatch,
            dice if dice < delete + 450 => Action::Patch,
            dice if dice < delete + 480 => Action::Renew,
            dice if dice < delete + 820 => Action::Read,
            _ => Action::ReadLocal,
        };
        PlannedOperation {
            action,
            client: random.random_range(0..self.clients),
            session: Some(random.random()),
            bytes: self.bytes(random),
            ends: action == Action::Renew || random.random_bool(0.1),
            ahead: random.random_range(EXPIRY_MILLIS),
        }
    }
}

/// A drawn operation. Its session is chosen when it is sent.
#[derive(Clone, Copy, Debug)]
struct PlannedOperation {
    action: Action,
    client: usize,
    /// A random number that picks the session. `None` for a creation.
    session: Option<u32>,
    bytes: usize,
    /// Whether the operation sets an early expiry, if its session may have one.
    ends: bool,
    /// Time from now to this expiry, in milliseconds.
    ahead: u64,
}

/// A running load. Dropping it stops it at once.
#[derive(Debug)]
pub struct RunningLoad {
    stop: CancellationToken,
    tasks: JoinSet<()>,
    shared: Arc<Shared>,
}

impl RunningLoad {
    /// Sends further operations to these gateways.
    pub fn use_gateways(&self, gateways: Vec<String>) {
        let mut client = self.shared.client.lock();
        Arc::make_mut(&mut client).gateways = gateways;
    }

    /// Waits for the operations in progress, and sends no others until the result is dropped. Then it catches up.
    ///
    /// # Panics
    /// [`Mix::in_progress`] does not fit in 32 bits.
    pub async fn pause(&self) -> OwnedSemaphorePermit {
        let all = u32::try_from(self.shared.mix.in_progress).expect("a small number");
        let room = Arc::clone(&self.shared.room).acquire_many_owned(all);
        room.await.expect("the semaphore is never closed")
    }

    /// Sends no more operations, and waits for those in progress.
    pub async fn finish(&mut self) {
        self.stop.cancel();
        while self.tasks.join_next().await.is_some() {}
    }
}

/// An existing session, as far as the clients know.
#[derive(Clone, Debug)]
struct KnownSession {
    id: String,
    /// Whether the session was created with an early expiry.
    ends: bool,
    /// The newest version that a client has seen, with its consistency token.
    seen: Option<(Version, String)>,
}

/// The sessions on which the clients work.
#[derive(Debug, Default)]
struct SessionPool {
    sessions: Vec<KnownSession>,
    /// Number of creations in progress.
    creating: usize,
}

impl SessionPool {
    /// Picks a session: first a shard, so that all shards have the same load, then a session in it.
    fn pick(&self, dice: u32) -> Option<&KnownSession> {
        let shards = u32::from(SHARDS);
        let own = self.of_shard(dice % shards);
        let all = || self.sessions.iter().collect();
        let among = if own.is_empty() { all() } else { own };
        let at = (dice / shards) as usize % among.len().max(1);
        among.get(at).copied()
    }

    fn of_shard(&self, shard: u32) -> Vec<&KnownSession> {
        let own = |known: &&KnownSession| shard_of_id(&known.id) == Some(shard);
        self.sessions.iter().filter(own).collect()
    }

    /// Whether the session's shard keeps enough sessions without it. A shard without sessions would take no writes,
    /// which would look like a fault.
    fn may_delete(&self, id: &str) -> bool {
        shard_of_id(id).is_some_and(|shard| self.of_shard(shard).len() > MIN_IN_SHARD)
    }

    /// Whether a shard has fewer than [`MIN_IN_SHARD`] sessions.
    fn has_empty_shard(&self) -> bool {
        let mut shards = 0..u32::from(SHARDS);
        shards.any(|shard| self.of_shard(shard).len() < MIN_IN_SHARD)
    }
}

/// The shard that had a session when its region was founded. The halves of a split share its load.
fn shard_of_id(id: &str) -> Option<u32> {
    let id: SessionId = id.parse().ok()?;
    Some(u32::from(founding_shard(id.slot(), SHARDS).0))
}

#[derive(Debug)]
struct Shared {
    mix: Mix,
    /// The client for new operations.
    client: Mutex<Arc<Client>>,
    pool: Mutex<SessionPool>,
    /// Limits the operations in progress to [`Mix::in_progress`].
    room: Arc<Semaphore>,
}

impl Shared {
    async fn run(self: Arc<Self>, mut random: ChaCha8Rng, first: u64, stop: CancellationToken) {
        let mut period = tokio::time::interval(Duration::from_secs(1) / self.mix.rate);
        period.set_missed_tick_behavior(MissedTickBehavior::Burst);
        let mut in_progress = JoinSet::new();
        for number in first.. {
            let due = tokio::select! {
                () = stop.cancelled() => break,
                due = period.tick() => due,
            };
            while in_progress.try_join_next().is_some() {}
            // Both are drawn each time, so that the random numbers do not depend on the answers.
            let next = self.mix.next(&mut random);
            let create = self.mix.create(&mut random);
            let plan = if self.is_short() { create } else { next };
            let Ok(permit) = Arc::clone(&self.room).acquire_owned().await else {
                break;
            };
            let shared = Arc::clone(&self);
            in_progress.spawn(async move {
                shared.carry_out(plan, number, due).await;
                drop(permit);
            });
        }
        while in_progress.join_next().await.is_some() {}
    }

    /// Takes a session out of the pool before its deletion, unless its shard needs it. Returns whether it did.
    fn take_for_deletion(&self, id: &str) -> bool {
        let mut pool = self.pool.lock();
        let may = pool.may_delete(id);
        if may {
            pool.sessions.retain(|known| known.id != id);
        }
        may
    }

    /// Whether there are too few sessions. If so, it counts the creation that the caller must start.
    fn is_short(&self) -> bool {
        let mut pool = self.pool.lock();
        let short = pool.sessions.len() + pool.creating < self.mix.sessions;
        pool.creating += usize::from(short);
        short
    }

    async fn carry_out(self: Arc<Self>, plan: PlannedOperation, number: u64, due: Instant) {
        let known = plan
            .session
            .and_then(|dice| self.pool.lock().pick(dice).cloned());
        if plan.action != Action::Create && known.is_none() {
            return;
        }
        let may_end = known
            .as_ref()
            .map_or(plan.ends, |known| known.ends && plan.ends);
        let last = known.as_ref().is_some_and(|known| {
            plan.action == Action::Delete && !self.take_for_deletion(&known.id)
        });
        let renews = plan.action == Action::Renew;
        // A session that must not be deleted or renewed is read instead.
        let action = if last || (renews && !may_end) {
            Action::Read
        } else {
            plan.action
        };
        let client = Arc::clone(&self.client.lock());
        let writes = matches!(action, Action::Create | Action::Put | Action::Renew);
        let expires = (writes && may_end).then(|| {
            let text = client.history.wall_in(Duration::from_millis(plan.ahead));
            let at = client.history.at_wall(&text).unwrap_or(0);
            (text, at)
        });
        let ends = expires.is_some();
        let ask = ClientRequest {
            client: plan.client,
            number,
            action,
            session: known
                .as_ref()
                .map_or_else(String::new, |known| known.id.clone()),
            bytes: plan.bytes,
            expires,
            seen: known.and_then(|known| known.seen),
            due,
        };
        let (operation, token) = client.perform(ask).await;
        self.learn(&operation, token, ends);
    }

    /// Updates the pool with what an operation has shown.
    fn learn(&self, operation: &Operation, token: Option<String>, ends: bool) {
        let mut pool = self.pool.lock();
        if operation.action == Action::Create {
            pool.creating = pool.creating.saturating_sub(1);
            if operation.is_acknowledged() {
                pool.sessions.push(KnownSession {
                    id: operation.session.clone(),
                    ends,
                    seen: operation.version.zip(token),
                });
            }
            return;
        }
        let deleted =
            operation.action == Action::Delete && operation.outcome != OperationOutcome::Fail;
        if deleted || operation.shown == Some(Shown::Absent) {
            pool.sessions.retain(|known| known.id != operation.session);
            return;
        }
        let mut sessions = pool.sessions.iter_mut();
        let Some(known) = sessions.find(|known| known.id == operation.session) else {
            return;
        };
        let is_newer =
            |version: &Version| known.seen.as_ref().is_none_or(|(seen, _)| version > seen);
        if let Some((version, token)) = operation.version.zip(token)
            && is_newer(&version)
        {
            known.seen = Some((version, token));
        }
    }
}
