//! Brings the last use of each API key to the key's record: in the next round, and then at most once a minute.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use futures::stream::{self, StreamExt as _};
use model::format::Format;
use model::id::{GroupId, TenantId};
use model::placement;
use model::shard::{Command, KeyCommand};
use model::tenant::KeyId;
use model::time::UnixMillis;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::budget::Budget;
use super::served::Purpose;
use crate::core_parts::Core;
use crate::node::background::Job;
use crate::node::local_node::LocalNode;
use crate::regions::states::Regions;
use crate::routing::proposer::Proposer;

/// The memory of one key, and of all, in bytes.
const KEY_BYTES: usize = 64;
const MAX_BYTES: usize = 16 << 20;
/// The least time between two commands of this node for one key.
const STORE_INTERVAL: Duration = Duration::from_mins(1);
/// Most keys in one command.
const BATCH_KEYS: usize = 32;
/// Commands to one region that are under way at a time.
const CONCURRENT_BATCHES: usize = 64;
/// How long a region has for all commands of a round.
const ROUND_TIMEOUT: Duration = Duration::from_secs(5);

/// Keys of a tenant with their last uses.
type Batch = (TenantId, Vec<(KeyId, UnixMillis)>);

struct KeyUse {
    /// The last use, if it is not stored yet.
    unstored: Option<UnixMillis>,
    due: Instant,
}

struct State {
    keys: HashMap<(TenantId, KeyId), KeyUse>,
    budget: Budget,
}

/// The API keys that were used on this node in the last minute.
pub(crate) struct KeyUses {
    node: Arc<LocalNode>,
    regions: Arc<Regions>,
    proposer: Arc<Proposer>,
    state: Mutex<State>,
}

impl KeyUses {
    pub(super) fn new(core: &Core) -> Self {
        Self {
            node: Arc::clone(&core.node),
            regions: Arc::clone(&core.regions),
            proposer: Arc::clone(&core.proposer),
            state: Mutex::new(State {
                keys: HashMap::new(),
                budget: Budget::new(MAX_BYTES),
            }),
        }
    }

    pub(super) fn note(&self, tenant: TenantId, key: KeyId, now: UnixMillis) {
        let mut state = self.state.lock();
        if let Some(known) = state.keys.get_mut(&(tenant, key)) {
            known.unstored = known.unstored.max(Some(now));
        } else if state.budget.take(tenant, KEY_BYTES) {
            let (unstored, due) = (Some(now), Instant::now());
            state.keys.insert((tenant, key), KeyUse { unstored, due });
        }
    }

    /// Runs until the service is closed.
    pub(crate) async fn store_key_uses(&self) {
        let mut rounds = Job::StoreKeyUses.rounds(&self.node);
        while rounds.next().await {
            self.node
                .closed
                .run_until_cancelled(self.store(Purpose::Round))
                .await;
        }
    }

    /// Stores the uses that are due in all regions that have the keys.
    pub(super) fn store(&self, purpose: Purpose) -> BoxFuture<'_, ()> {
        let mut groups = BTreeMap::<GroupId, Vec<Batch>>::new();
        for (tenant, uses) in self.due(purpose) {
            let directories = self
                .regions
                .regions_of_keys(tenant)
                .unwrap_or_default()
                .into_iter()
                .map(placement::directory_group);
            for group in directories.chain(self.regions.record_group(tenant).unwrap_or_default()) {
                let batches = uses
                    .chunks(BATCH_KEYS)
                    .map(|batch| (tenant, batch.to_vec()));
                groups.entry(group).or_default().extend(batches);
            }
        }
        let deadline = Instant::now() + ROUND_TIMEOUT;
        let mut stored = Vec::<BoxFuture<'_, ()>>::new();
        for (group, batches) in groups {
            let store = move |batch| self.store_batch(group, batch, deadline);
            stored.push(Box::pin(
                stream::iter(batches).for_each_concurrent(CONCURRENT_BATCHES, store),
            ));
        }
        Box::pin(async {
            join_all(stored).await;
        })
    }

    /// The uses to store now. Drops the keys that were not used again, and all before format 15.
    fn due(&self, purpose: Purpose) -> BTreeMap<TenantId, Vec<(KeyId, UnixMillis)>> {
        let (now, mut due) = (Instant::now(), BTreeMap::<_, Vec<_>>::new());
        let Ok(is_recorded) = self.node.writes_format(Format::ACTIVITY) else {
            return due;
        };
        let State { keys, budget } = &mut *self.state.lock();
        keys.retain(|(tenant, key), used| {
            if used.due > now && purpose != Purpose::Flush {
                return true;
            }
            let Some(at) = used.unstored.filter(|_| is_recorded) else {
                budget.give_back(*tenant, KEY_BYTES);
                return false;
            };
            used.due = now + STORE_INTERVAL;
            due.entry(*tenant).or_default().push((*key, at));
            true
        });
        due
    }

    /// A use is sent again until the group that lists the keys has it.
    async fn store_batch(&self, group: GroupId, (tenant, uses): Batch, deadline: Instant) {
        let command = Command::ApiKey(KeyCommand::Used {
            tenant,
            uses: uses.clone(),
        });
        let stored = Box::pin(self.proposer.propose_accepted(group, command, deadline)).await;
        if stored.is_ok() && self.regions.keys_group(tenant) == Ok(group) {
            let mut state = self.state.lock();
            for (key, at) in uses {
                if let Some(known) = state.keys.get_mut(&(tenant, key)) {
                    known.unstored.take_if(|last| *last <= at);
                }
            }
        }
    }
}
