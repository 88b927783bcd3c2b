//! Reads plans, tenants and API keys from a cluster.

use std::collections::{BTreeMap, BTreeSet};

use model::backup::Frame;
use model::codec::Blob;
use model::id::{RequestId, TenantId};

use super::frames::Frames;
use super::keys::{KeyChanges, wrapped_key};
use super::lists::name_key_row;
use super::source::SourceCluster;
use client::Http;
use environment::console;
use environment::exit::{Exit, Problem};

/// The plans, tenants and keys of a cluster.
#[derive(Default)]
pub(crate) struct ClusterTenants {
    /// Plans, tenants and API keys, as frames of a backup.
    pub(crate) frames: Vec<u8>,
    /// The request that created each tenant.
    made_by: BTreeMap<TenantId, RequestId>,
    /// The keys that encrypt the names of pinned tenants. Backups store all keys apart from the rest.
    name_keys: BTreeMap<TenantId, Blob>,
    /// The tenants that were erased.
    pub(crate) erased: BTreeSet<TenantId>,
}

impl ClusterTenants {
    /// The changes for the file with the name keys.
    pub(crate) fn name_keys(&self) -> Result<KeyChanges, Problem> {
        let mut change = KeyChanges::default();
        for (tenant, form) in &self.name_keys {
            if let Some(made_by) = self.made_by.get(tenant) {
                change
                    .keys
                    .push(name_key_row(*tenant, *made_by), wrapped_key(form)?);
            }
        }
        // Tenants are identified by the request that created them, because another cluster with backups here may use
        // the same number.
        for tenant in &self.erased {
            if let Some(made_by) = self.made_by.get(tenant) {
                change.erased.insert(name_key_row(*tenant, *made_by));
            }
        }
        Ok(change)
    }
}

/// Reads plans, tenants and API keys from a node of each region.
pub(crate) async fn read_tenants(source: &SourceCluster<'_>) -> Result<ClusterTenants, Problem> {
    let cluster = &source.cluster;
    let (mut all, mut known) = (ClusterTenants::default(), BTreeSet::new());
    for frame in meta_of_region(source, cluster.region).await? {
        if let Frame::Tenant(tenant) = &frame {
            all.made_by.insert(tenant.id, tenant.made_by);
            if tenant.erased.is_some() {
                all.erased.insert(tenant.id);
            }
        }
        if let Frame::ApiKey(hash, _) = &frame {
            known.insert(hash.0);
        }
        match frame {
            Frame::NameKey(tenant, form) => drop(all.name_keys.insert(tenant, form)),
            frame => frame.write(&mut all.frames),
        }
    }
    // Each region has the API keys of the tenants that may use it.
    let regions = cluster
        .regions
        .iter()
        .filter(|region| region.standing != "founding")
        .map(|region| region.region);
    for region in regions.filter(|region| *region != cluster.region) {
        let found = meta_of_region(source, region).await.ok();
        if found.is_none() {
            let text = "region {} does not answer: the backup lacks the API keys and names of tenants that only this region has";
            console::note(&text.replace("{}", &region.to_string()));
        }
        for frame in found.into_iter().flatten() {
            match frame {
                Frame::NameKey(tenant, form) => drop(all.name_keys.insert(tenant, form)),
                Frame::ApiKey(hash, _) if known.insert(hash.0) => frame.write(&mut all.frames),
                _ => {}
            }
        }
    }
    Ok(all)
}

/// [`meta_of`] the first node of a region that serves it. A node may have stopped or left since the command began.
async fn meta_of_region(source: &SourceCluster<'_>, region: u16) -> Result<Vec<Frame>, Problem> {
    let cluster = &source.cluster;
    let mut nodes: Vec<_> = cluster
        .nodes
        .iter()
        .filter(|it| it.region == region)
        .collect();
    nodes.sort_by_key(|node| (node.role == "edge", node.id != cluster.node));
    let mut first = None;
    for node in nodes {
        match meta_of(source.servers, &node.admin).await {
            Ok(frames) => return Ok(frames),
            Err(problem) => first = first.or(Some(problem)),
        }
    }
    Err(first
        .unwrap_or_else(|| Problem::new(Exit::Unavailable, format!("region {region} has no node"))))
}

/// Reads the meta group and the API keys of the region from a node.
async fn meta_of(servers: &Http, server: &str) -> Result<Vec<Frame>, Problem> {
    // The parameter `since` tells the node that this program can read name keys.
    let mut frames = Frames::get(servers, server, "/admin/v1/backup/meta?since=0").await?;
    let mut all = Vec::new();
    loop {
        match frames.next().await? {
            Frame::End(_) => return Ok(all),
            frame => all.push(frame),
        }
    }
}
