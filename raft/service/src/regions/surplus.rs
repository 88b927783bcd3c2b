//! Removes the copies that this region has beyond their tenant's count (`model::shard::SurplusCopy`). Since format 16.
//!
//! A copy is removed only once the successor of the session's home has a newer or equal one, and never while a region is
//! lost.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use model::id::{RegionId, SessionId, SessionKey, TenantId};
use model::meta::MetaState;
use model::shard::{Record, ReplicationCounts, ReplicationStep, SurplusCopy};
use model::tenant::replication::{FAILOVER_REGIONS, successor};
use raft_api::shard::ShardGroup;
use tokio::time::sleep;

use super::backfill::read_page;
use crate::core_parts::Core;
use crate::error::TryError;
use crate::node::background::Job;
use crate::node::local_node::LocalNode;
use crate::node::view::View;
use crate::routing::deadline::deadline_in;
use crate::routing::router::query::{GroupQuery, Queried};
use crate::routing::shards::Shard;

/// Timeout for one query.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// Tenants that are read at a time.
const PAGE_TENANTS: usize = 256;
/// The pause after each full page of records or tenants.
const PAGE_PAUSE: Duration = Duration::from_millis(10);

/// Runs until the service is closed.
pub(crate) async fn remove_surplus_copies(core: &Core) {
    let mut rounds = Job::RemoveSurplusCopies.rounds(&core.node);
    while rounds.next().await {
        // In fewer regions, the lowest count reaches all.
        if core.regions.meta_state().regions.len() <= FAILOVER_REGIONS {
            continue;
        }
        for group in core.node.led_shards().unwrap_or_default() {
            if let Err(error) = remove_from(core, &group).await {
                tracing::debug!(%error, "surplus copies stay until the next round");
            }
        }
    }
}

/// Removes the surplus copies of a shard that this node leads.
pub(super) async fn remove_from(core: &Core, group: &Arc<dyn ShardGroup>) -> Result<(), TryError> {
    let mut after = None;
    loop {
        let page = core.node.tenants_after(after, PAGE_TENANTS)?;
        let Some(last) = page.last() else {
            return Ok(());
        };
        after = Some(last.id);
        for tenant in page
            .iter()
            .filter(|tenant| tenant.replication.count.is_some())
        {
            if ReplicationCounts::load(&View::of(group)?, tenant.id)?.replicas > 0 {
                remove_of_tenant(core, group, tenant.id).await?;
            }
        }
        sleep(PAGE_PAUSE).await;
    }
}

async fn remove_of_tenant(
    core: &Core,
    group: &Arc<dyn ShardGroup>,
    tenant: TenantId,
) -> Result<(), TryError> {
    let mut next = Some(SessionKey::new(tenant, SessionId::FIRST));
    while let Some(from) = next {
        let records;
        (records, next) = View::of(group)?
            .long_read(move |view| read_page(view, from, Some(tenant)))
            .await?;
        if next.is_some() {
            sleep(PAGE_PAUSE).await;
        }
        if by_successor(&core.node, tenant, &records)?.is_empty() {
            continue;
        }
        // The copies may have come for a change that this node does not know yet. A later one sends them again.
        core.node.meta()?.barrier(STEP_TIMEOUT).await?;
        for (shard, copies) in by_successor(&core.node, tenant, &records)? {
            let covered = core
                .router
                .query(shard, CoveredQuery(copies), deadline_in(STEP_TIMEOUT))
                .await?;
            core.proposer
                .propose_replication_step(group, ReplicationStep::RemoveSurplus(covered))
                .await?;
        }
    }
    Ok(())
}

/// The surplus copies among these records, by the shard that would take their sessions over.
fn by_successor(
    node: &LocalNode,
    tenant: TenantId,
    records: &[(SessionKey, Record)],
) -> Result<BTreeMap<Shard, Vec<SurplusCopy>>, TryError> {
    let (links, map) = (node.links()?, node.read_meta(MetaState::load)?);
    let regions: Vec<RegionId> = map.regions.keys().copied().collect();
    if !map.has_all_regions() || !regions.iter().all(|region| map.is_settled(*region)) {
        return Err(TryError::Busy);
    }
    let mut found: BTreeMap<_, Vec<_>> = BTreeMap::new();
    let Some(rule) = node.tenant(tenant)?.map(|tenant| tenant.copy_rule()) else {
        return Ok(found);
    };
    for (key, record) in records {
        if let Record::Replica(copy) = record
            && copy.pointer.home != node.region
            && !rule.gets_copies(copy.pointer.home, node.region, &regions)
            && let Some(next) = successor(copy.pointer.home, &regions, &rule, |_| false)
        {
            let shard = Shard::of_session(&links, key.session, next)?;
            found
                .entry(shard)
                .or_default()
                .push(SurplusCopy::of(*key, copy));
        }
    }
    Ok(found)
}

/// Those of these copies that the shard [covers](SurplusCopy::is_covered_by).
#[derive(Encode, Decode)]
pub(crate) struct CoveredQuery(Vec<SurplusCopy>);

impl GroupQuery for CoveredQuery {
    const NUMBER: u8 = 101;
    const SPANS_SLOTS: bool = true;
    type Answer = Vec<SurplusCopy>;
    type Part = LocalNode;

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        let mut covered = Vec::new();
        for copy in &self.0 {
            covered.extend(copy.is_covered_by(&at.view)?.then_some(*copy));
        }
        Ok(covered)
    }
}
