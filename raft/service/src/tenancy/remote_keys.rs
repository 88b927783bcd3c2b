//! Finds API keys that are stored in other regions only, because their tenants may not use this one.
//!
//! The text of such a key names a region that has it. This node asks that region for the key's record, and again when the
//! cached one is old. What the tenant may do, every node knows itself.
//!
//! If the named region does not answer, the other regions are asked, and a cached record is used for as long as a
//! node's own copy would be (`auth_max_age`).

use std::time::Duration;

use bincode::{Decode, Encode};
use futures::future::join_all;
use model::id::{RegionId, TenantId};
use model::meta::records::RecordMove;
use model::placement;
use model::tenant::key::MAX_ALL_KEYS;
use model::tenant::service::KeyLookup;
use model::tenant::{ApiKey, KeyHash, KeyId};
use tokio::time::{Instant, timeout};

use super::identify::Authenticator;
use super::key_cache::Found;
use crate::error::{NotReadyReason, TryError};
use crate::node::local_node::LocalNode;
use crate::node::view::View;
use crate::routing::router::query::{GroupQuery, Queried};

/// How long one region has to answer.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a request waits for a key that is not cached.
const FIRST_LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a request waits for a refresh while a cached record would do.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(500);

impl Authenticator {
    /// See [`model::tenant::service::Tenancy::identify_in`].
    pub(crate) async fn identify_in(&self, region: RegionId, hash: &KeyHash) -> KeyLookup {
        if region == self.node.region {
            match self.identify(hash) {
                KeyLookup::Stale if self.hears_other_regions() => {}
                found => return found,
            }
        }
        let is_there = self.node.links().is_ok_and(|links| {
            let mut regions = links.directory.regions().into_iter();
            regions.any(|(there, _)| there == region)
        });
        // A node that starts may not know all regions yet.
        if !is_there && self.meta_age().is_none() || self.is_cut_off() != Ok(false) {
            return KeyLookup::Stale;
        }
        // A record here that shows the key's end is right: another region may have missed it.
        let is_over = self.has_ended(*hash, self.node.clock.now());
        if !(is_there || region == self.node.region || self.regions.is_gone(region))
            || is_over.unwrap_or(false)
        {
            return KeyLookup::Unknown;
        }
        let access = match self.remote_key(region, *hash).await {
            Ok(Some(key)) if key.is_valid(self.node.clock.now()) => self.access_of(key),
            Ok(_) => return KeyLookup::Unknown,
            Err(error) => Err(error),
        };
        match access {
            // Not cached among the local keys: a stream that found it there would end with that entry.
            Ok(Some(access)) if !self.identities.is_denied(hash) => KeyLookup::Known(access),
            Ok(_) => KeyLookup::Unknown,
            Err(_) => KeyLookup::Stale,
        }
    }

    /// See [`model::tenant::service::Tenancy::identify_id`].
    pub(crate) async fn identify_id(
        &self,
        region: Option<RegionId>,
        tenant: TenantId,
        id: KeyId,
    ) -> KeyLookup {
        let hash = match self.remote_keys.hash_of(tenant, id) {
            Some(hash) => hash,
            None => match self.find_key_hash(tenant, id).await {
                Ok(Some(hash)) => self.remote_keys.remember_hash(tenant, id, hash),
                Ok(None) => return KeyLookup::Unknown,
                Err(_) => return KeyLookup::Stale,
            },
        };
        if let Some(region) = region.filter(|region| *region != self.node.region) {
            return self.identify_in(region, &hash).await;
        }
        let is_here = self.node.read_directory(|view| ApiKey::load(view, hash));
        match (is_here, self.regions.ledger_region_of(tenant)) {
            // The tenant could not use this region yet when the key was created.
            (Ok(None), Ok(ledger_region)) if ledger_region != self.node.region => {
                self.identify_in(ledger_region, &hash).await
            }
            _ => self.identify_in(self.node.region, &hash).await,
        }
    }

    /// A key's hash, from the first region of its tenant that knows the key. `None` if all answer that there is no such
    /// key.
    async fn find_key_hash(
        &self,
        tenant: TenantId,
        id: KeyId,
    ) -> Result<Option<KeyHash>, TryError> {
        let own = self
            .node
            .read_directory(|view| ApiKey::hash_of(view, tenant, id))?;
        if own.is_some() {
            return Ok(own);
        }
        let regions = self.regions.regions_of_keys(tenant)?.into_iter();
        let asked = regions.map(|region| self.query_keys(region, ApiKeysQuery(tenant)));
        let mut end = Ok(None);
        for keys in join_all(asked).await {
            match keys {
                Ok(keys) => {
                    let found = keys.into_iter().find(|(_, key)| key.id == id);
                    if let Some((hash, _)) = found {
                        return Ok(Some(hash));
                    }
                }
                Err(error) => end = Err(error),
            }
        }
        end
    }

    /// A key's record, from the cache or from another region.
    async fn remote_key(
        &self,
        region: RegionId,
        hash: KeyHash,
    ) -> Result<Option<ApiKey>, TryError> {
        let max_age = self.node.config.auth_max_age;
        match self.remote_keys.find(&hash, max_age) {
            Found::Fresh(key) => Ok(key),
            Found::Stale(key) => match timeout(REFRESH_TIMEOUT, self.query_key(region, hash)).await
            {
                Ok(Ok(key)) => Ok(key),
                _ => Ok(Some(key)),
            },
            Found::Nothing => {
                let asked = timeout(FIRST_LOOKUP_TIMEOUT, async {
                    let _place = self.remote_keys.lookups.acquire().await;
                    // Another request may have cached the key meanwhile.
                    match self.remote_keys.find(&hash, max_age) {
                        Found::Fresh(key) => Ok(key),
                        Found::Stale(_) | Found::Nothing => self.query_key(region, hash).await,
                    }
                });
                let late = |_| Err(TryError::NotReady(NotReadyReason::Timeout));
                asked.await.unwrap_or_else(late)
            }
        }
    }

    /// Asks the region that the key names, and the others if that one does not answer.
    async fn query_key(&self, region: RegionId, hash: KeyHash) -> Result<Option<ApiKey>, TryError> {
        let asked = Instant::now();
        let is_asked = |region| {
            region != self.node.region
                && !self.regions.is_gone(region)
                && !self.regions.is_away(placement::directory_group(region))
        };
        let named = if is_asked(region) {
            self.query_keys(region, ApiKeyQuery(hash)).await
        } else {
            Err(TryError::NotReady(NotReadyReason::Unreachable))
        };
        let mut keys = match named {
            Ok(keys) => keys,
            Err(error) => {
                let regions = self.node.links()?.directory.regions().into_iter();
                let others = regions.map(|(other, _)| other);
                let others = others.filter(|other| *other != region && is_asked(*other));
                let answers = others.map(|other| self.query_keys(other, ApiKeyQuery(hash)));
                let answers = join_all(answers).await;
                let have_all_answered = self.regions.is_gone(region)
                    && self.regions.meta_state().has_all_regions()
                    && answers.iter().all(Result::is_ok);
                let keys = answers.into_iter().flatten().flatten();
                let keys: Vec<_> = keys.collect();
                // The others may lack the key because only the region that does not answer has it.
                if keys.is_empty() && !have_all_answered {
                    return Err(error);
                }
                keys
            }
        };
        // A revoked record comes first: one region may have missed the revocation.
        keys.sort_by_key(|(_, key)| key.revoked.is_none());
        let key = keys.into_iter().map(|(_, key)| key).next();
        let (key, ended) = match key {
            Some(key) if key.is_valid(self.node.clock.now()) => (Some(key), None),
            ended => (None, ended),
        };
        self.remote_keys.set_ended(hash, ended);
        Ok(self.remote_keys.store_answer(hash, key, asked))
    }

    /// Sends a region's directory a query that API keys answer.
    async fn query_keys(
        &self,
        region: RegionId,
        query: impl GroupQuery<Answer = Vec<(KeyHash, ApiKey)>, Part = LocalNode>,
    ) -> Result<Vec<(KeyHash, ApiKey)>, TryError> {
        let group = placement::directory_group(region);
        self.router
            .query(group, query, Instant::now() + QUERY_TIMEOUT)
            .await
    }

    /// All of a tenant's keys. If the group that has them all does not answer, those that are known here.
    pub(crate) async fn keys(&self, tenant: TenantId) -> Result<Vec<(KeyHash, ApiKey)>, TryError> {
        let own = || self.node.read_directory(|view| api_keys_of(view, tenant));
        let is_moving = self
            .node
            .read_meta(|view| RecordMove::load(view, tenant))?
            .is_some();
        let until = Instant::now()
            + if is_moving {
                FIRST_LOOKUP_TIMEOUT
            } else {
                QUERY_TIMEOUT
            };
        match self.regions.keys_group(tenant)? {
            group if group == placement::directory_group(self.node.region) => own(),
            group => match self.router.query(group, ApiKeysQuery(tenant), until).await {
                // A region that the tenant may use since a moment ago has none of its keys yet.
                Err(error) if self.regions.stores_keys_of(tenant)? => {
                    Some(own()?).filter(|keys| !keys.is_empty()).ok_or(error)
                }
                keys => keys,
            },
        }
    }

    /// A key's record in the region that has all of its tenant's keys.
    pub(super) async fn key_in_ledger_region(
        &self,
        tenant: TenantId,
        hash: KeyHash,
    ) -> Result<ApiKey, TryError> {
        let keys = self
            .query_keys(self.regions.ledger_region_of(tenant)?, ApiKeyQuery(hash))
            .await?;
        let key = keys.into_iter().map(|(_, key)| key).next();
        // The key is made, but that region may not have it yet.
        key.ok_or(TryError::Unknown)
    }

    /// The record of a key that was just made.
    pub(super) async fn new_key_record(
        &self,
        tenant: TenantId,
        hash: KeyHash,
    ) -> Result<ApiKey, TryError> {
        let own = self.node.read_directory(|view| ApiKey::load(view, hash))?;
        match own.filter(|_| self.regions.stores_keys_of(tenant).unwrap_or(false)) {
            Some(key) => Ok(key),
            None => self.key_in_ledger_region(tenant, hash).await,
        }
    }
}

/// All of a tenant's keys in a directory, with their hashes.
pub(crate) fn api_keys_of(
    view: &View,
    tenant: TenantId,
) -> Result<Vec<(KeyHash, ApiKey)>, model::state::StateError> {
    let mut keys = Vec::new();
    for (_, hash) in ApiKey::hashes_of(view, tenant, MAX_ALL_KEYS)? {
        keys.extend(ApiKey::load(view, hash)?.map(|key| (hash, key)));
    }
    Ok(keys)
}

/// An API key, by its hash. The answer has one key or none.
#[derive(Encode, Decode)]
pub(crate) struct ApiKeyQuery(pub(crate) KeyHash);

impl GroupQuery for ApiKeyQuery {
    const NUMBER: u8 = 9;
    type Answer = Vec<(KeyHash, ApiKey)>;
    type Part = LocalNode;

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        let key = ApiKey::load(&at.view, self.0)?;
        Ok(key.into_iter().map(|key| (self.0, key)).collect())
    }
}

/// A tenant's API keys.
#[derive(Encode, Decode)]
pub(crate) struct ApiKeysQuery(pub(crate) TenantId);

impl GroupQuery for ApiKeysQuery {
    const NUMBER: u8 = 10;
    const ANSWER_NUMBER: u8 = 9;
    type Answer = Vec<(KeyHash, ApiKey)>;
    type Part = LocalNode;

    fn records_of(&self) -> Option<TenantId> {
        Some(self.0)
    }

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        Ok(api_keys_of(&at.view, self.0)?)
    }
}
