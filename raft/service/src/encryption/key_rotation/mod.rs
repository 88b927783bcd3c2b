//! Rotates keys while the cluster runs, and destroys the keys of erased tenants.
//!
//! | change | begins with | the leaders of the shards then |
//! |---|---|---|
//! | master key | the meta group names another one, which all nodes that store sessions have | wrap tenants' keys again, and session keys directly under a master key (`rewrap.rs`) |
//! | a tenant's keys | each shard gets the tenant's next key | wrap the sessions' keys again, then destroy the older key |
//! | erasure of a tenant | the meta group says that the tenant is erased | destroy its keys, then remove what was under them |
//!
//! The leader of a region's directory does the same with the keys of tenants' names (`tenancy/names/`). Those are
//! wrapped again and never replaced, because names are compared in their sealed form.
//!
//! A session's own key stays, so sealed content is never written again, and reads accept whichever wrapped form is
//! there. Guarantees: a master key is used only after every node that stores sessions has confirmed it. A node that
//! lacks the key in use, or has another key under its number, creates no session and leads nothing. The first master
//! key is that of a majority (`first_key.rs`).
//!
//! An edge has no master key. It stores nothing, and the nodes that store sessions seal and open them.
//!
//! What an older master key has wrapped can be opened until the process ends. Replaced forms of keys leave the disks in
//! the same way as erased data.

mod first_key;
pub(crate) mod queries;
mod rewrap;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use interface::Refused;
use model::id::{NodeId, TenantId};
use model::meta::{MetaCommand, MetaOutcome, MetaState, NodeRole};
use model::placement;
use model::shard::{
    self, Command, Erase, KeyCommand, Outcome, ShardHead, TenantKeyStep, TenantKeys,
};
use model::status::MasterKeyStatus;
use model::tenant::ApiKey;
use tokio::time::Instant;

use crate::core_parts::Core;
use crate::encryption::content::ContentError;
use crate::encryption::seal;
use crate::encryption::tenant_keys::erasure_of_names;
use crate::error::{NotReadyReason, TryError};
use crate::node::background::{Job, Turn};
use crate::node::local_node::LocalNode;
use crate::node::view::View;
use crate::regions::states::Regions;
use crate::routing::proposer::Proposer;
use crate::routing::router::Router;
use crate::routing::shards::Shard;
use queries::{HasMasterKey, KeysChanged, TenantKeysQuery};
use raft_api::shard::ShardGroup;
use rewrap::SessionKeys;

/// After work on keys has failed, until it is tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The same until the key is known: a node that has just started may lead soon.
const FIRST_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Sessions or tenants that are read at a time.
pub(crate) const PAGE_SIZE: usize = 512;
/// Timeout for one change.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// Time between two searches for keys to change, if no change is announced.
const SEARCH_INTERVAL: Duration = Duration::from_mins(1);
/// API keys that expire within this time are counted as ending, but not more than [`MAX_EXPIRING_KEYS`].
const EXPIRY_NOTICE: Duration = Duration::from_hours(14 * 24);
const MAX_EXPIRING_KEYS: usize = 10_000;

/// Replaces master keys and the keys of tenants.
pub(crate) struct KeyRotation {
    node: Arc<LocalNode>,
    router: Arc<Router>,
    regions: Arc<Regions>,
    proposer: Arc<Proposer>,
    checked_shards: rewrap::CheckedShards,
}

impl KeyRotation {
    pub(crate) fn new(core: &Core) -> Self {
        Self {
            node: Arc::clone(&core.node),
            router: Arc::clone(&core.router),
            regions: Arc::clone(&core.regions),
            proposer: Arc::clone(&core.proposer),
            checked_shards: rewrap::CheckedShards::default(),
        }
    }

    /// Keeps all keys up to date, until the service is closed. Does nothing on an edge.
    pub(crate) async fn maintain_keys(&self) {
        let (mut due, mut has_had_key) = (Instant::now(), false);
        let mut rounds = Job::MaintainKeys.rounds(&self.node);
        while let Some(turn) = rounds.next_or(self.node.keys_changed.notified()).await {
            if turn != Turn::Round {
                due = Instant::now();
            }
            if self.node.is_edge() {
                return;
            }
            let before = self.node.keys.current();
            if !self.use_cluster_master_key().await {
                if !has_had_key {
                    rounds.set_pause(FIRST_CHECK_INTERVAL);
                }
                continue;
            }
            has_had_key = true;
            // The former leader may not have finished.
            if self.leads_new_shard() || self.node.keys.current() != before {
                due = Instant::now();
            }
            if Instant::now() >= due {
                due = Instant::now() + SEARCH_INTERVAL;
                self.count_ending_keys();
                let erased = self.erase_tenants().await;
                if let Err(error) = erased.and(self.update_keys().await) {
                    tracing::info!(%error, "some keys could not be changed yet");
                    due = Instant::now() + RETRY_INTERVAL;
                }
            }
        }
    }

    /// Counts the API keys that expire soon, if this node leads the directory.
    fn count_ending_keys(&self) {
        let now = self.node.clock.now();
        let leads = self.node.directory().ok().filter(|it| it.is_leader());
        let ending = leads.and_then(|directory| {
            let view = View::of(&directory).ok()?;
            shard::expiring_keys(&view, now, now.plus(EXPIRY_NOTICE), MAX_EXPIRING_KEYS).ok()
        });
        let count = u32::try_from(ending.unwrap_or(0)).unwrap_or(u32::MAX);
        self.node.metrics.keys_ending.set(f64::from(count));
    }

    /// Wraps by the master key that the cluster uses. Returns whether that key is known and on this node.
    async fn use_cluster_master_key(&self) -> bool {
        let (Ok(links), Ok(map)) = (self.node.links(), self.node.read_meta(MetaState::load)) else {
            return false;
        };
        let own = self.node.keys.name_of(self.node.keys.current());
        // Only an edge has no key at all. A new one may learn of the master key before it learns of its own role.
        if own.is_none() {
            return false;
        }
        let Some(wanted) = map.master_key else {
            if let Some((own, meta)) = own.zip(links.directory.meta())
                && map.is_bootstrapped()
                && self.has_majority(own, &map).await
            {
                drop(meta.change(MetaCommand::UseMasterKey(own)).await);
            }
            return false;
        };
        let (before, lacked) = (self.node.keys.current(), self.node.keys.lacks_cluster_key());
        let is_here = self.node.keys.use_key(&wanted);
        let key = wanted.number;
        if is_here && before != key {
            tracing::info!(key, "another master key is in use");
        }
        if !is_here && !lacked {
            tracing::error!(
                key,
                "this node's file lacks the master key in use, or has another key with its number: the node will lead no group until the file has the right one"
            );
        }
        if !is_here {
            self.node.keys.count_missing(key);
        }
        links.directory.report_missing_master_key(!is_here);
        is_here
    }

    /// Destroys the keys of erased tenants, in the shards that this node leads.
    async fn erase_tenants(&self) -> Result<(), TryError> {
        let (mut after, mut end) = (None, Ok(()));
        loop {
            let page = self.node.tenants_after(after, PAGE_SIZE)?;
            let Some(last) = page.last() else { return end };
            after = Some(last.id);
            let erased = page.iter().filter(|tenant| {
                tenant.erased.is_some() && tenant.residency.may_have_data(self.node.region)
            });
            for tenant in erased {
                end = end.and(self.erase_tenant(tenant.id).await);
            }
            tokio::task::yield_now().await;
        }
    }

    async fn erase_tenant(&self, tenant: TenantId) -> Result<(), TryError> {
        let (own, mut records) = (
            self.regions.record_group(tenant)?,
            self.node.led_record_groups()?,
        );
        records.retain(|group| Some(group.id()) == own);
        for group in self.node.led_shards()?.into_iter().chain(records.clone()) {
            if shard::erasure(&View::of(&group)?, tenant, None)?.is_none() {
                let erase = Command::Erase(tenant, Erase::Tenant);
                group.propose(erase, Instant::now() + STEP_TIMEOUT).await?;
            }
        }
        let directory = self.node.directory()?;
        // Few tenants have a name key there.
        if directory.is_leader() && erasure_of_names(&View::of(&directory)?, tenant)?.is_none() {
            let erase = Command::Erase(tenant, Erase::Tenant);
            directory
                .propose(erase, Instant::now() + STEP_TIMEOUT)
                .await?;
        }
        // One command deletes a thousand keys.
        for group in records.into_iter().chain([directory]) {
            while group.is_leader() && !ApiKey::hashes_of(&View::of(&group)?, tenant, 1)?.is_empty()
            {
                let forget = Command::ApiKey(KeyCommand::RemoveAll { tenant });
                group.propose(forget, Instant::now() + STEP_TIMEOUT).await?;
            }
        }
        Ok(())
    }

    /// Wraps every key by the newest one, in the shards that this node leads, and in the directory if it leads that.
    async fn update_keys(&self) -> Result<(), TryError> {
        let mut end = Ok(());
        let directory = Some(self.node.directory()?).filter(|it| it.is_leader());
        for group in self.node.led_ledgers()?.into_iter().chain(directory) {
            let master_key = self.node.keys.current();
            let (mut is_checked, mut from) = (true, Some(TenantId(0)));
            while let Some(begin) = from {
                let page = shard::tenants_with_keys(&View::of(&group)?, begin, PAGE_SIZE)?;
                let last = page.last().filter(|_| page.len() == PAGE_SIZE);
                from = last.and_then(|(last, _)| last.0.checked_add(1).map(TenantId));
                for (tenant, keys) in page {
                    let tended = self.update_tenant_keys(&group, tenant, &keys).await;
                    is_checked &= tended == Ok(true);
                    end = end.and_then(|()| tended.map(drop));
                }
                tokio::task::yield_now().await;
            }
            if is_checked {
                self.checked_shards.checked(group.id(), master_key);
            }
        }
        end
    }

    /// Brings a tenant's keys up to date. Returns whether no session's key is directly under a master key.
    async fn update_tenant_keys(
        &self,
        group: &Arc<dyn ShardGroup>,
        tenant: TenantId,
        keys: &TenantKeys,
    ) -> Result<bool, TryError> {
        let propose = async |command| -> Result<u32, TryError> {
            match group
                .propose(command, Instant::now() + STEP_TIMEOUT)
                .await?
            {
                Outcome::Done { changed } => Ok(changed),
                _ => Err(TryError::NotReady(NotReadyReason::TenantKeyChanged)),
            }
        };
        if keys.erased.is_some() {
            while shard::has_remains(&View::of(group)?, tenant)? {
                propose(Command::Erase(tenant, Erase::Remains)).await?;
            }
            return Ok(true);
        }
        let is_rotated = keys.keys.len() > 1;
        let found = match is_rotated || self.is_unchecked(group.id()) {
            true => self.rewrap_sessions(group, tenant).await,
            false => Ok(SessionKeys::default()),
        };
        // Each tenant key that is wrapped again counts as an erasure. So the disks also lose the session keys that were
        // directly under a master key.
        let must_erase = found.as_ref().is_ok_and(|found| found.moved > 0);
        for (number, old) in &keys.keys {
            let new = match must_erase {
                true => self
                    .node
                    .keys
                    .always_rewrap_tenant_key(tenant, &old.0)
                    .map(Some),
                false => self.node.keys.rewrap_tenant_key(tenant, &old.0),
            };
            // A key that does not open is reported when it is needed.
            let Ok(Some(new)) = new else {
                continue;
            };
            let (number, old) = (*number, old.clone());
            let step = TenantKeyStep::Rewrap { number, old, new };
            propose(Command::TenantKey(tenant, step)).await?;
        }
        let found = found?;
        if is_rotated && found.older == 0 {
            let retire = TenantKeyStep::Retire(keys.newest());
            propose(Command::TenantKey(tenant, retire)).await?;
            tracing::info!(tenant = tenant.0, group = %group.id(), "a tenant's older keys are destroyed");
        }
        Ok(found.under_master_key == 0)
    }

    /// See [`model::tenant::service::Tenancy::rotate_keys`].
    pub(crate) async fn rotate_tenant_keys(&self, tenant: TenantId) -> Result<(), TryError> {
        self.node.refuse_on_edge()?;
        if self.node.keys.lacks_cluster_key() {
            return Err(TryError::NotReady(NotReadyReason::NoMasterKey));
        }
        let mut seen = BTreeSet::new();
        // A child that is split off meanwhile may have come too early for its parent's next key.
        loop {
            let mut shards = self.keys_in_shards(tenant).await?;
            shards.retain(|(shard, _)| seen.insert(shard.group));
            if shards.is_empty() {
                return Ok(());
            }
            // Skip shards where a rotation is in progress.
            let shards = shards.into_iter().filter(|(_, keys)| keys.len() == 1);
            let next = shards.map(|(shard, keys)| async move {
                let number = keys.last().map_or(1, |newest| newest.saturating_add(1));
                let key = self.node.keys.new_tenant_key(tenant);
                let step = TenantKeyStep::Next(number, key.map_err(ContentError::from)?);
                let next = Command::TenantKey(tenant, step);
                self.proposer
                    .propose_accepted(shard.group, next, Instant::now() + STEP_TIMEOUT)
                    .await
            });
            let ended = join_all(next).await.into_iter().find_map(Result::err);
            self.router.notify_all(&*self.node, &KeysChanged).await;
            ended.map_or(Ok(()), Err)?;
        }
    }

    /// See [`model::tenant::service::Tenancy::old_keys`].
    pub(crate) async fn old_tenant_keys(&self, tenant: TenantId) -> Result<(u64, u64), TryError> {
        let shards = self.keys_in_shards(tenant).await?;
        let count = |least: usize| {
            shards
                .iter()
                .filter(|(_, keys)| keys.len() >= least)
                .count()
        };
        let wide = |count| u64::try_from(count).unwrap_or(u64::MAX);
        Ok((wide(count(1)), wide(count(2))))
    }

    /// The numbers of a tenant's keys in each of its shards.
    async fn keys_in_shards(&self, tenant: TenantId) -> Result<Vec<(Shard, Vec<u32>)>, TryError> {
        let shards = || self.regions.shards_of(&self.node.links()?, tenant);
        let until = Instant::now() + STEP_TIMEOUT;
        self.router
            .query_all(&shards, &TenantKeysQuery(tenant), until)
            .await
    }

    /// See [`crate::Service::use_master_key`].
    pub(crate) async fn use_master_key(&self, key: u32) -> Result<(), TryError> {
        self.node.refuse_on_edge()?;
        let links = self.node.links()?;
        let mut nodes = links.directory.nodes();
        let known = self.node.read_meta(MetaState::load)?.nodes;
        nodes.retain(|node| known.get(node).is_none_or(|it| it.role != NodeRole::Edge));
        let name = self.node.keys.name_of(key).ok_or_else(|| {
            let why = format!("this node has no master key {key}: first add it to the file of every node that stores sessions");
            TryError::from(Refused::Invalid(why))
        })?;
        let asked = nodes.into_iter().map(|node| async move {
            let knows = self
                .router
                .request_any_node(&*self.node, node, &HasMasterKey(name))
                .await;
            (node, knows.is_ok_and(|knows| knows > 0))
        });
        let answers = join_all(asked).await;
        let lack: Vec<NodeId> = answers
            .into_iter()
            .filter_map(|(node, knows)| (!knows).then_some(node))
            .collect();
        if !lack.is_empty() {
            let why = format!(
                "these nodes have not confirmed that they have the same master key {key}: {lack:?}"
            );
            return Err(Refused::Invalid(why).into());
        }
        let meta = links.directory.meta();
        let meta = meta.ok_or(TryError::NotReady(NotReadyReason::Starting))?;
        match meta.change(MetaCommand::UseMasterKey(name)).await? {
            MetaOutcome::Refused(why) => Err(Refused::Invalid(why).into()),
            _ => Ok(()),
        }
    }

    /// See [`crate::Service::master_key`].
    pub(crate) async fn master_key(&self) -> Result<MasterKeyStatus, TryError> {
        self.node.refuse_on_edge()?;
        let mut leftovers = self.has_leftovers().await?;
        let (mut wrapped, mut shards_led) = (BTreeMap::new(), 0);
        for group in self.node.led_shards()? {
            shards_led += 1;
            leftovers |= self.is_unchecked(group.id());
            count_forms(&View::of(&group)?, &mut wrapped)?;
        }
        let (mut of_names, current) = (BTreeMap::new(), self.node.keys.current());
        count_forms(&View::of(&self.node.directory()?)?, &mut of_names)?;
        let links = self.node.links()?;
        for group in self
            .node
            .record_groups()?
            .into_iter()
            .filter_map(|group| links.directory.local_replica(group))
        {
            count_forms(&View::of(&group)?, &mut of_names)?;
        }
        Ok(MasterKeyStatus {
            current,
            known: self.node.keys.ids(),
            shards_led,
            wrapped,
            leftovers: leftovers || of_names.keys().any(|key| *key != current),
        })
    }

    /// Whether this node's disk may still have replaced or erased data, in any group of its region.
    async fn has_leftovers(&self) -> Result<bool, TryError> {
        let links = self.node.links()?;
        let (region, shards) = links.directory.region();
        for group in placement::all_groups(region, shards).chain(self.node.record_groups()?) {
            let Some(local) = links.directory.local_replica(group) else {
                // The disk may have a replica that is not in service, or old entries of a deleted one.
                if links.directory.purged_erasures(group) == Some(0) {
                    return Ok(true);
                }
                continue;
            };
            local.barrier(self.node.config.barrier_timeout).await?;
            let erasures = ShardHead::load(&View::of(&local)?)?.erasures;
            let forgotten = links.directory.purged_erasures(group);
            if forgotten.is_some_and(|forgotten| forgotten < erasures) {
                return Ok(true);
            }
        }
        Ok(links.directory.has_split_remains(shards))
    }
}

/// Counts the tenants' keys in a group by the master keys that wrap them.
fn count_forms(view: &View, counts: &mut BTreeMap<u32, u64>) -> Result<(), TryError> {
    let mut from = Some(TenantId(0));
    while let Some(begin) = from {
        let page = shard::tenants_with_keys(view, begin, PAGE_SIZE)?;
        let last = page.last().filter(|_| page.len() == PAGE_SIZE);
        from = last.and_then(|(last, _)| last.0.checked_add(1).map(TenantId));
        for (_, form) in page.iter().flat_map(|(_, keys)| &keys.keys) {
            let id = seal::key_id(&form.0).unwrap_or(0);
            *counts.entry(id).or_default() += 1;
        }
    }
    Ok(())
}
