//! Makes, replaces and revokes API keys in the directories of all regions, and tells every node.
//!
//! Guarantees:
//! - When the request to make a key is answered, every node that can be reached accepts the key.
//! - A revoked key is refused at once on every node that can be reached, whether or not a log takes the revocation.
//!   These nodes refuse it until every region that may have the key has recorded the revocation (`delivery.rs`).

use std::slice::from_mut;
use std::time::Duration;

use futures::future::join_all;
use model::format::Format;
use model::id::{GroupId, NodeId, RegionId, SessionKey, TenantId};
use model::placement;
use model::service::Refused;
use model::shard::{self, Command, KeyCommand, Outcome, Rejection};
use model::tenant::key::{MAX_KEYS, MAX_SESSION_KEYS};
use model::tenant::service::{NewKey, Propagation};
use model::tenant::{ApiKey, KeyHash, KeyId};
use model::time::UnixMillis;
use tokio::time::Instant;

use super::{CHANGE_TIMEOUT, CONFIRM_TIMEOUT};
use crate::Inner;
use crate::error::{NotReadyReason, TryError};
use crate::leader::too_many_requests;
use crate::view::View;
use crate::wire::{NodeRequest, Reply, Request};

/// How long the answer to a revocation waits for the directories to record it.
const REVOKE_TIMEOUT: Duration = Duration::from_millis(1500);
/// Before format 8, this many of a tenant's keys are reserved for keys that are not for a single session.
const RESERVED_KEYS: usize = 100;

impl Inner {
    pub(super) async fn make_key(
        &self,
        mut new: NewKey,
    ) -> Result<(ApiKey, Propagation), TryError> {
        let (tenant, hash) = (new.tenant, new.hash);
        let (name, member) = (new.name.clone(), new.member.clone());
        self.seal_key(&mut new).await?;
        let key = new.record(self.clock.now());
        let made = KeyCommand::Make { hash, key };
        self.change_key(made, Instant::now() + CHANGE_TIMEOUT)
            .await?;
        let (key, spread) = self.until_known_everywhere(tenant, hash).await?;
        // The names came in plain text, so they need not be opened.
        let mut key = ApiKey {
            name,
            member,
            ..key
        };
        self.open_keys(tenant, from_mut(&mut key)).await;
        Ok((key, spread))
    }

    /// See [`model::tenant::service::Tenancy::check_session_key`]. Before format 8, all of a tenant's keys are counted
    /// together. Then [`RESERVED_KEYS`] of them cannot be for single sessions.
    pub(super) async fn check_session_key(&self, tenant: TenantId) -> Result<(), TryError> {
        let is_full = if self.read_meta(Format::load)? < Format::SESSION_KEY_COUNTS {
            let keys = self.keys(tenant).await?;
            let count = keys.iter().filter(|(_, key)| key.session.is_some()).count();
            count >= MAX_KEYS - RESERVED_KEYS
        } else {
            let count = self.read_directory(|view| shard::session_key_count(view, tenant))?;
            usize::try_from(count).unwrap_or(usize::MAX) >= MAX_SESSION_KEYS
        };
        match is_full {
            true => Err(too_many_requests()),
            false => Ok(()),
        }
    }

    pub(super) async fn replace_key(
        &self,
        tenant: TenantId,
        old: KeyId,
        new: KeyId,
        hash: KeyHash,
        grace: Duration,
    ) -> Result<(ApiKey, Propagation), TryError> {
        let replace = KeyCommand::Replace {
            tenant,
            old,
            new: (new, hash),
            until: self.clock.now().plus(grace),
        };
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        let lacking = self.change_key(replace, deadline).await?;
        if !lacking.is_empty() {
            // The tenant was not allowed to use these regions when the old key was made. They get the new key's whole
            // record.
            let key = self.key_in_ledger_region(tenant, hash).await?;
            let make = Command::ApiKey(KeyCommand::Make { hash, key });
            let made = lacking.iter();
            let made = made.map(|region| self.change_key_in(*region, &make, deadline));
            if let Some(error) = join_all(made).await.into_iter().find_map(Result::err) {
                tracing::warn!(%error, "a region has not stored a replaced key: requests with the key may fail there");
            }
        }
        let (mut key, spread) = self.until_known_everywhere(tenant, hash).await?;
        self.open_keys(tenant, from_mut(&mut key)).await;
        Ok((key, spread))
    }

    pub(super) async fn revoke_key(
        &self,
        tenant: TenantId,
        key: KeyId,
    ) -> Result<Propagation, TryError> {
        let hash = self.find_key(tenant, key).await?;
        if !self.identities.deny(hash, tenant, key) {
            return Err(TryError::Busy);
        }
        let denial = NodeRequest::Deny(tenant, key, hash);
        let notified = self.notify_all(&denial);
        let revoke = KeyCommand::Revoke { tenant, key };
        let logged = self.change_key(revoke, Instant::now() + REVOKE_TIMEOUT);
        let (mut spread, logged) = tokio::join!(notified, logged);
        spread.committed = logged.is_ok();
        Ok(spread)
    }

    /// The hash of a tenant's key: from this node's copy of the directory, brought up to date if need be, or else from
    /// the region that has all keys.
    async fn find_key(&self, tenant: TenantId, key: KeyId) -> Result<KeyHash, TryError> {
        let query = |view: &View| ApiKey::hash_of(view, tenant, key);
        if self.stores_keys_of(tenant)? {
            if let Some(hash) = self.read_directory(query)? {
                return Ok(hash);
            }
            self.directory()?.barrier(CONFIRM_TIMEOUT).await?;
            if let Some(hash) = self.read_directory(query)? {
                return Ok(hash);
            }
        }
        let mut keys = self.keys(tenant).await?.into_iter();
        let found = keys.find(|(_, found)| found.id == key);
        found.map_or_else(|| Err(Refused::NotFound.into()), |(hash, _)| Ok(hash))
    }

    /// The regions whose directories may have a tenant's keys.
    pub(crate) fn regions_of_keys(&self, tenant: TenantId) -> Result<Vec<RegionId>, TryError> {
        let links = self.links()?;
        let residency = self.residency(&links, tenant)?;
        let allows = |region: &RegionId| residency.as_ref().is_none_or(|it| it.allows(*region));
        let regions = links.directory.regions().into_iter();
        Ok(regions.map(|(region, _)| region).filter(allows).collect())
    }

    /// Changes a key in the directories of all regions that may have it. Returns the regions that do not know the key.
    async fn change_key(
        &self,
        command: KeyCommand,
        deadline: Instant,
    ) -> Result<Vec<RegionId>, TryError> {
        let regions = self.regions_of_keys(command.tenant())?;
        let command = Command::ApiKey(command);
        let changed = regions.iter();
        let changed = changed.map(|region| self.change_key_in(*region, &command, deadline));
        // If a region fails, the request fails, and may be repeated: a region that has the change already ignores it.
        let (mut lacking, mut end) = (Vec::new(), Ok(()));
        for (region, changed) in regions.iter().zip(join_all(changed).await) {
            match changed {
                // The region does not know keys that are older than the tenant's use of it.
                Err(TryError::Refused(Refused::NotFound)) => lacking.push(*region),
                changed => end = end.and(changed),
            }
        }
        end?;
        match lacking.len() == regions.len() {
            true => Err(Refused::NotFound.into()),
            false => Ok(lacking),
        }
    }

    /// Changes keys in one region's directory.
    pub(crate) async fn change_key_in(
        &self,
        region: RegionId,
        command: &Command,
        deadline: Instant,
    ) -> Result<(), TryError> {
        let group = placement::directory_group(region);
        match self.propose_to_group(group, command, deadline).await? {
            Outcome::Done { .. } => Ok(()),
            Outcome::Rejected(Rejection::NotFound) => Err(Refused::NotFound.into()),
            Outcome::Rejected(Rejection::Invalid(why)) => Err(Refused::Invalid(why).into()),
            Outcome::Rejected(Rejection::TooManyKeys) => Err(too_many_requests()),
            _ => Err(TryError::Unknown),
        }
    }

    /// The record of a key that was made, once every node that can be reached has it.
    async fn until_known_everywhere(
        &self,
        tenant: TenantId,
        hash: KeyHash,
    ) -> Result<(ApiKey, Propagation), TryError> {
        let mut spread = self.sync_all().await;
        spread.committed = true;
        Ok((self.new_key_record(tenant, hash).await?, spread))
    }

    /// Has every node that can be reached bring its copies of tenants and keys up to date.
    pub(super) async fn sync_all(&self) -> Propagation {
        self.notify_all(&NodeRequest::Sync(CONFIRM_TIMEOUT)).await
    }

    /// Sends a request to all nodes of all regions, this one included.
    pub(crate) async fn notify_all(&self, what: &NodeRequest) -> Propagation {
        let Ok(links) = self.links() else {
            return Propagation::default();
        };
        let me = links.directory.me();
        let nodes = links.directory.nodes();
        let tell = |node: NodeId| async move {
            let notified = match node == me {
                true => self.handle_node_request(what).await.map(drop),
                false => self.request_node(node, what.clone()).await.map(drop),
            };
            (node, notified.is_ok())
        };
        let mut spread = Propagation::default();
        for (node, notified) in join_all(nodes.into_iter().map(tell)).await {
            match notified {
                true => spread.confirmed.push(node),
                false => spread.missing.push(node),
            }
        }
        spread
    }

    /// Sends another node a request that is not about a group.
    pub(crate) async fn request_node(
        &self,
        node: NodeId,
        what: NodeRequest,
    ) -> Result<u32, TryError> {
        let links = self.links()?;
        let deadline = Instant::now() + CONFIRM_TIMEOUT;
        // The transport needs a known group here, and its value has no effect.
        match self
            .ask(&links, node, GroupId::Meta, Request::Node(what), deadline)
            .await
        {
            Ok(Reply::Node(number)) => Ok(number),
            Ok(_) => Err(TryError::NotReady(NotReadyReason::NotUnderstood)),
            Err(error) => Err(error.into_read_error()),
        }
    }

    /// Carries out a request of another node that is not about a group.
    pub(crate) async fn handle_node_request(&self, what: &NodeRequest) -> Result<u32, TryError> {
        match what {
            NodeRequest::Sync(timeout) => {
                let timeout = (*timeout).min(CONFIRM_TIMEOUT);
                let (meta, directory) = (self.meta()?, self.directory()?);
                let (meta, directory) =
                    tokio::join!(meta.barrier(timeout), directory.barrier(timeout));
                self.identities.clear();
                self.stored_bytes.invalidate_limits();
                meta?;
                directory?;
                Ok(0)
            }
            NodeRequest::Deny(tenant, key, hash) => {
                self.remote_keys.deny(*hash);
                match self.identities.deny(*hash, *tenant, *key) {
                    true => Ok(0),
                    false => Err(TryError::Busy),
                }
            }
            NodeRequest::LastServed(tenant, session) => {
                Ok(self.last_local_use(SessionKey::new(*tenant, *session)))
            }
            NodeRequest::HasMasterKey(key) => {
                let has = self.keys.ids().contains(&key.number);
                Ok(u32::from(
                    has && self.keys.name_of(key.number) == Some(*key),
                ))
            }
            NodeRequest::ResidencyChanged => {
                self.residency_changed.notify_one();
                Ok(0)
            }
            NodeRequest::PurgedErasures(erasures) => {
                let directory = self.links()?.directory;
                let is_gone = |(group, number): &&(GroupId, u64)| {
                    directory
                        .purged_erasures(*group)
                        .is_none_or(|done| done >= *number)
                };
                let gone = erasures.iter().filter(is_gone).count();
                Ok(u32::try_from(gone).unwrap_or(u32::MAX))
            }
            NodeRequest::KnowsRegionState => Ok(u32::from(self.knows_region_state())),
            NodeRequest::KeysChanged => {
                self.keys_changed.notify_one();
                Ok(0)
            }
            NodeRequest::ReleaseCalls(tenant, day) => {
                let holder = self.allowances.get();
                Ok(holder.map_or(0, |holder| holder.take(*tenant, *day)))
            }
        }
    }

    /// Whether a key's own record shows its end, so that no node has to remember its denial.
    pub(super) fn has_ended(&self, hash: KeyHash, now: UnixMillis) -> Result<bool, TryError> {
        let key = self.read_directory(|view| ApiKey::load(view, hash))?;
        // If the key is not known here yet, its record will arrive.
        Ok(key.is_some_and(|key| !key.is_valid(now)))
    }
}
