//! Gives sessions of earlier formats their site table and its index tokens, in the shards that this node leads.
//!
//! Such sessions also come later: by a restore, a move, a takeover or an undeletion. A shard counts them for each tenant
//! ([`shard::has_unindexed_sites`]), so records are read only if there is work. Indexing makes no version and is not
//! billed. Lists do not wait for it: until then, a filter opens these sessions' documents.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use model::format::Format;
use model::id::{SessionId, SessionKey, TenantId};
use model::shard::{self, Command, Live, LockUpdate, Record, Share, TenantKeys};
use model::state::{Key, StateRead as _};
use model::time::UnixMillis;
use tokio::time::{Instant, sleep};

use super::sites::table_of_document;
use crate::core_parts::Core;
use crate::encryption::content::{self, ContentError};
use crate::encryption::index_tokens::IndexTokenizer;
use crate::encryption::keys::KeyRing;
use crate::encryption::sharing::{open_sites, seal_sites};
use crate::error::{NotReadyReason, TryError};
use crate::node::background::Job;
use crate::node::local_node::LocalNode;
use crate::node::view::{View, job_size};
use crate::regions::backfill::read_page;
use crate::regions::leases::Leases;
use crate::regions::replication::Replication;
use crate::sessions::queue::SessionQueues;
use raft_api::shard::ShardGroup;

/// Tenants whose counts are read at a time.
const PAGE_TENANTS: usize = 256;
/// Sessions that a node indexes at a time, and the pause after them: at most 400 sessions a second.
const BATCH_SESSIONS: usize = 8;
const BATCH_PAUSE: Duration = Duration::from_millis(20);
/// How long one session may take.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

/// Indexes the sites of sessions that no write has indexed.
pub(crate) struct SiteIndexer {
    node: Arc<LocalNode>,
    leases: Arc<Leases>,
    replication: Arc<Replication>,
    queues: Arc<SessionQueues>,
}

impl SiteIndexer {
    pub(crate) fn new(core: &Core) -> Self {
        Self {
            node: Arc::clone(&core.node),
            leases: Arc::clone(&core.leases),
            replication: Arc::clone(&core.replication),
            queues: Arc::clone(&core.queues),
        }
    }

    /// Runs until the service is closed.
    pub(crate) async fn index_sites(&self) {
        let work = async {
            // For each shard, the applied index at which it had no work.
            let mut complete_at = HashMap::new();
            let mut rounds = Job::IndexSites.rounds(&self.node);
            while rounds.next().await {
                if self.node.needs_format(Format::SHARING).is_err() {
                    continue;
                }
                for group in self.node.led_shards().unwrap_or_default() {
                    let applied = *group.applied().borrow();
                    if complete_at.get(&group.id()) != Some(&applied)
                        && matches!(Box::pin(self.index_shard(&group)).await, Ok(true))
                    {
                        complete_at.insert(group.id(), applied);
                    }
                }
            }
        };
        self.node.closed.run_until_cancelled(work).await;
    }

    /// Returns whether the shard's index was complete already.
    async fn index_shard(&self, group: &Arc<dyn ShardGroup>) -> Result<bool, TryError> {
        let mut was_complete = true;
        let mut next = Some(Key::TenantCounters(TenantId(0)));
        while let Some(from) = next {
            let mut page = View::of(group)?.scan(&from, PAGE_TENANTS + 1)?;
            next = page.get(PAGE_TENANTS).map(|(key, _)| *key);
            page.truncate(PAGE_TENANTS);
            for (key, _) in page {
                let Key::TenantCounters(tenant) = key else {
                    break;
                };
                if !has_work(group, tenant)? {
                    continue;
                }
                was_complete = false;
                match self.index_tenant(group, tenant).await {
                    Ok(()) => {}
                    Err(error) if !group.is_leader() => return Err(error),
                    Err(error) => {
                        tracing::info!(%error, "the sites of some sessions are not indexed yet");
                    }
                }
            }
            tokio::task::yield_now().await;
        }
        Ok(was_complete)
    }

    async fn index_tenant(
        &self,
        group: &Arc<dyn ShardGroup>,
        tenant: TenantId,
    ) -> Result<(), TryError> {
        let mut next = Some(SessionKey::new(tenant, SessionId::FIRST));
        while let Some(from) = next {
            let (records, more) = read_page(&View::of(group)?, from, Some(tenant))?;
            let (mut unindexed, mut changes) = (Vec::new(), Vec::new());
            for (key, record) in records {
                let Record::Live(live) = record else { continue };
                changes.extend(live.feed_position.map(|position| (key.session, position)));
                if !live.has_indexed_sites() {
                    unindexed.push(key);
                }
            }
            // With `geo-sync`, a changed session is not read until the successor has it. So a silent successor stops
            // the work after one batch.
            let deadline = Instant::now() + SESSION_TIMEOUT;
            self.replication
                .until_all_acknowledged(group, tenant, &changes, deadline)
                .await?;
            for batch in unindexed.chunks(BATCH_SESSIONS) {
                let sessions = batch.iter().map(|key| self.index_session(group, *key));
                for result in join_all(sessions).await {
                    // A damaged or busy session does not hold up the others.
                    if !matches!(result, Err(TryError::Damaged | TryError::Busy)) {
                        result?;
                    }
                }
                sleep(BATCH_PAUSE).await;
            }
            next = if has_work(group, tenant)? { more } else { None };
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// A session that moves or changes meanwhile is left to the next round.
    async fn index_session(
        &self,
        group: &Arc<dyn ShardGroup>,
        key: SessionKey,
    ) -> Result<(), TryError> {
        let deadline = Instant::now() + SESSION_TIMEOUT;
        let turn = self.queues.lock(key, deadline).await;
        let turn = turn.map_err(|_full_or_late| TryError::Busy)?;
        let idle = turn.until_idle(deadline).await;
        idle.map_err(|_late| TryError::Busy)?;
        let view = View::of(group)?;
        let Some(Record::Live(live)) = Record::load(&view, key.tenant, key.session)? else {
            return Ok(());
        };
        if live.has_indexed_sites() || live.moving.is_some() {
            return Ok(());
        }
        if live.feed_position.is_some() && self.leases.is_region_state_unclear() {
            return Err(TryError::NotReady(NotReadyReason::NoRegionLease));
        }
        self.leases.may_serve(group.id(), live.feed_position)?;
        let (keys, size) = (Arc::clone(&self.node.keys), job_size(live.plain_bytes));
        let not_after = group.log_time().plus(SESSION_TIMEOUT);
        let job = move || index_command(&view, &keys, key, &live, not_after);
        let command = self.node.worker_threads.run(size, job).await??;
        group.propose(command, deadline).await?;
        drop(turn);
        self.replication
            .until_acknowledged(group, key, deadline)
            .await
    }
}

/// The sessions of an erased tenant do not open, and are about to be removed.
fn has_work(group: &Arc<dyn ShardGroup>, tenant: TenantId) -> Result<bool, TryError> {
    let view = View::of(group)?;
    Ok(shard::has_unindexed_sites(&view, tenant)?
        && TenantKeys::load(&view, tenant)?.erased.is_none())
}

/// The command that sets a session's index tokens, and its table if it lacks one.
fn index_command(
    view: &View,
    keys: &KeyRing,
    session_key: SessionKey,
    live: &Live,
    not_after: UnixMillis,
) -> Result<Command, ContentError> {
    let key = content::load_key(view, keys, session_key)?;
    let (table, update) = match open_sites(&key, session_key, live.sharing())? {
        Some(table) => (table, None),
        None => {
            let table = table_of_document(view, &key, session_key, live)?;
            let update = (!table.is_empty()).then(|| seal_sites(&key, session_key, &table, None));
            (table, update)
        }
    };
    let summary = content::open_summary(&key, session_key, &live.summary)?;
    let tokenizer = IndexTokenizer::load(view, keys, session_key.tenant)?;
    let tokenizer = tokenizer.ok_or(ContentError::Missing("the key of a tenant's index"))?;
    let mut index_tokens = tokenizer.of(&summary, Some(&table));
    // The sweep adds this token at the expiry, which may have passed before the session is indexed.
    if live.expires.is_some_and(|at| at <= not_after) {
        index_tokens.push(shard::EXPIRED);
    }
    Ok(Command::Share(Box::new(Share {
        key: session_key,
        not_after,
        ticket: None,
        expected: live.version,
        sequence: live.sharing().sequence,
        held: None,
        lock: LockUpdate::Keep,
        update,
        index_tokens: Some(index_tokens),
        broken_by: None,
        alerts: None,
    })))
}
