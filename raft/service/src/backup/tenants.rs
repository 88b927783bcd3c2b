//! Exports plans, tenants, the keys of their names, and the API keys that this region has.

use std::sync::Arc;

use futures::future::try_join_all;
use model::backup::Frame;
use model::codec::Blob;
use model::id::{GroupId, TenantId};
use model::meta::{MetaState, tenants};
use model::shard::TenantKeys;
use model::state::StateRead;
use model::tenant::key::MAX_ALL_KEYS;
use model::tenant::{ApiKey, Plans, Tenant};

use super::read_ahead::ReadAhead;
use super::{Backups, PAGE_TENANTS, PIECE_BYTES, STEP_TIMEOUT, WORK_BYTES};
use crate::error::TryError;
use crate::node::view::View;
use crate::routing::deadline::deadline_in;
use crate::tenancy::names::NameKeyQuery;

/// A tenant's name key, or the record group that has it.
enum NameKey {
    Known(Option<Blob>),
    In(GroupId),
}

/// What this node has of a tenant.
struct Exported {
    id: TenantId,
    frame: Vec<u8>,
    name_key: NameKey,
    api_key_frames: Vec<u8>,
}

impl Backups {
    /// The frames of the next page of tenants, and its last tenant unless it is empty. The first page begins with the plans.
    pub(super) async fn tenants_after(
        self: &Arc<Self>,
        meta: View,
        directory: Arc<ReadAhead<View>>,
        after: Option<TenantId>,
        with_names: bool,
    ) -> Result<(Vec<u8>, Option<TenantId>), TryError> {
        let mut bytes = Vec::new();
        if after.is_none() {
            Frame::Plans(Plans::load(&meta)?).write(&mut bytes);
            for region in MetaState::load(&meta)?.removed_regions() {
                Frame::RemovedRegion(region).write(&mut bytes);
            }
        }
        let backups = Arc::clone(self);
        let read = move || backups.read_tenants(&meta, &directory, after, with_names);
        let page = self.node.worker_threads.run(WORK_BYTES, read).await??;
        let name_keys = try_join_all(page.iter().map(|tenant| self.fetch_name_key(tenant))).await?;
        for (tenant, name_key) in page.iter().zip(name_keys) {
            bytes.extend(&tenant.frame);
            if let Some(form) = name_key {
                Frame::NameKey(tenant.id, form).write(&mut bytes);
            }
            bytes.extend(&tenant.api_key_frames);
        }
        Ok((bytes, page.last().map(|last| last.id)))
    }

    fn read_tenants(
        &self,
        meta: &View,
        directory: &ReadAhead<View>,
        after: Option<TenantId>,
        with_names: bool,
    ) -> Result<Vec<Exported>, TryError> {
        let now = self.node.clock.now();
        let (mut page, mut bytes) = (Vec::new(), 0);
        for tenant in tenants::tenants_after(meta, after, PAGE_TENANTS)? {
            let mut exported = Exported {
                id: tenant.id,
                frame: Vec::new(),
                name_key: NameKey::Known(None),
                api_key_frames: Vec::new(),
            };
            if tenant.erased.is_none() {
                if with_names {
                    exported.name_key = self.name_key(directory, &tenant)?;
                }
                for (_, hash) in ApiKey::hashes_of(directory, tenant.id, MAX_ALL_KEYS)? {
                    if let Some(key) = ApiKey::load(&directory.view, hash)?
                        && key.is_valid(now)
                        && tenant.role_of(&key).is_some()
                    {
                        Frame::ApiKey(hash, key).write(&mut exported.api_key_frames);
                    }
                }
            }
            Frame::Tenant(Box::new(tenant)).write(&mut exported.frame);
            bytes += exported.frame.len() + exported.api_key_frames.len();
            page.push(exported);
            if bytes >= PIECE_BYTES {
                break;
            }
        }
        Ok(page)
    }

    /// A tenant's name key, if this region is one that decides on the tenant's records.
    fn name_key(&self, directory: &impl StateRead, tenant: &Tenant) -> Result<NameKey, TryError> {
        let (id, region) = (tenant.id, self.node.region);
        if !tenant.residency.allows(region)
            || self.regions.records_need(id)?.unwrap_or(region) != region
        {
            return Ok(NameKey::Known(None));
        }
        if self.regions.uses_record_group(id)? {
            return Ok(NameKey::In(self.regions.keys_group(id)?));
        }
        // A key that does not open is exported as it is: the failure shows when the key is needed.
        let newer = |(_, form): (u32, Blob)| {
            let rewrapped = self.node.keys.rewrap_tenant_key(id, &form.0);
            rewrapped.ok().flatten().unwrap_or(form)
        };
        let newest = TenantKeys::load(directory, id)?.keys.pop();
        Ok(NameKey::Known(newest.map(newer)))
    }

    async fn fetch_name_key(&self, tenant: &Exported) -> Result<Option<Blob>, TryError> {
        match &tenant.name_key {
            NameKey::Known(form) => Ok(form.clone()),
            NameKey::In(group) => {
                let (query, deadline) = (NameKeyQuery(tenant.id, None), deadline_in(STEP_TIMEOUT));
                Box::pin(self.router.query(*group, query, deadline)).await
            }
        }
    }
}
