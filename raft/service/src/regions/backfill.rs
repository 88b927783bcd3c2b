//! Adds or removes copies of existing sessions when a tenant's replication settings change. A session that is written
//! changes with its write.
//!
//! Each shard counts its sessions with copies, and the copies that it has (`model::shard::ReplicationCounts`). So its
//! records are read only if something has to change.

use model::time::UnixMillis;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use model::codec;
use model::id::{GroupId, SessionId, SessionKey, ShardId, TenantId};
use model::meta::tenants;
use model::shard::{self, FeedProgress, Record, ReplicationCounts, ReplicationStep};
use model::state::{Extent, Key, StateError, StateRead as _};
use model::tenant::{ReplicationKind, Tenant};
use tokio::time::Instant;

use crate::core_parts::Core;
use crate::error::{NotReadyReason, TryError};
use crate::node::local_node::LocalNode;
use crate::node::view::View;
use crate::regions::leases::Leases;
use crate::regions::replication::position::stream_of;
use crate::regions::replication::queries::ReplicaCountQuery;
use crate::regions::states::Regions;
use crate::routing::deadline::time_left;
use crate::routing::proposer::Proposer;
use crate::routing::router::Router;
use crate::routing::router::query::{GroupQuery, Queried};
use crate::routing::shards::Shard;
use raft_api::shard::ShardGroup;

/// Records that are read at a time.
const PAGE_RECORDS: usize = 256;
/// How long one change is tried.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Records, and the session with which to continue.
pub(crate) type RecordPage = (Vec<(SessionKey, Record)>, Option<SessionKey>);

/// A page of records from a session on, and the session with which to continue. Only records of the tenant `of`, if one
/// is named.
pub(crate) fn read_page(
    view: &View,
    from: SessionKey,
    of: Option<TenantId>,
) -> Result<RecordPage, StateError> {
    let extent = of.map_or(Extent::Kind, |_| Extent::Tenant);
    let rows = view.scan_within(
        extent,
        &Key::Session(from.tenant, from.session),
        PAGE_RECORDS,
    )?;
    let mut found = Vec::with_capacity(rows.len());
    let mut next = None;
    let is_full = rows.len() == PAGE_RECORDS;
    for (key, value) in rows {
        let Key::Session(tenant, session) = key else {
            return Ok((found, None));
        };
        let key = SessionKey { tenant, session };
        found.push((key, codec::decode(&value)?));
        next = key.next();
    }
    Ok((found, next.filter(|_| is_full)))
}

/// Gives existing sessions the copies that their tenant wants.
pub(crate) struct Backfill {
    node: Arc<LocalNode>,
    router: Arc<Router>,
    regions: Arc<Regions>,
    leases: Arc<Leases>,
    proposer: Arc<Proposer>,
}

impl Backfill {
    pub(crate) fn new(core: &Core) -> Self {
        Self {
            node: Arc::clone(&core.node),
            router: Arc::clone(&core.router),
            regions: Arc::clone(&core.regions),
            leases: Arc::clone(&core.leases),
            proposer: Arc::clone(&core.proposer),
        }
    }

    /// Adds the copies that a tenant's settings ask for and removes all others, in the shards that this node leads.
    pub(crate) async fn backfill_tenant(&self, tenant: &Tenant) -> Result<(), TryError> {
        if self.leases.is_region_state_unclear() {
            // A session that gets a new position in the feed now would count as one that was created lately, and that
            // no other region can have.
            return Err(TryError::NotReady(NotReadyReason::NoRegionLease));
        }
        let wanted = match tenant.erased {
            None => tenant.replication.replication_kind(),
            Some(_) => ReplicationKind::None,
        };
        let mut end = Ok(());
        for group in self.node.led_shards()? {
            end = end.and(self.backfill_shard(&group, tenant, wanted).await);
        }
        end
    }

    /// Does the same in one shard. `wanted` is what each of the tenant's sessions is to have.
    async fn backfill_shard(
        &self,
        group: &Arc<dyn ShardGroup>,
        tenant: &Tenant,
        wanted: ReplicationKind,
    ) -> Result<(), TryError> {
        let view = View::of(group)?;
        let has = ReplicationCounts::load(&view, tenant.id)?;
        let live = shard::live_sessions(&view, tenant.id)?;
        let is_right = match wanted {
            ReplicationKind::None => has.without_lease + has.with_lease == 0,
            ReplicationKind::Copied => has.without_lease == live,
            ReplicationKind::Leased => has.with_lease == live,
        };
        let regions = tenant.residency.fingerprint();
        // The tenant's regions have changed since its sessions were sent, so they are sent again.
        let again = (has.without_lease + has.with_lease > 0 || tenant.residency.former.is_some())
            && has.sent_to != regions;
        let stays =
            wanted != ReplicationKind::None && tenant.residency.gets_copies(self.node.region);
        if !stays && has.replicas > 0 {
            // The copies may have come for a later change of the tenant.
            if self
                .node
                .tenant(tenant.id)?
                .is_some_and(|now| now.version != tenant.version)
            {
                return Err(TryError::NotReady(NotReadyReason::Stale));
            }
            let goes = |record: &Record| matches!(record, Record::Replica(_));
            // Removes copies of every round.
            let drop = |sessions| ReplicationStep::RemoveReplicas(sessions, u32::MAX);
            self.apply_to_matching(group, tenant.id, &goes, &drop)
                .await?;
        }
        if is_right && !again {
            return Ok(());
        }
        if wanted == ReplicationKind::None {
            // While another region has copies, it may still take over.
            self.check_copies_dropped(Shard::of_replica(group)?, tenant.id)
                .await?;
        }
        if wanted == ReplicationKind::Leased {
            // Without a region lease, this region would stop serving the sessions.
            self.leases
                .until_leased(Instant::now() + CHANGE_TIMEOUT)
                .await?;
        }
        let lacks = |record: &Record| match record {
            Record::Live(live) => again || live.replication_kind() != wanted,
            // A region that is allowed again may still have a copy.
            Record::Tombstone(ended) => again && ended.change.is_some(),
            _ => false,
        };
        let back = |sessions| ReplicationStep::SetReplication {
            sessions,
            replication_kind: wanted,
            resend: again,
        };
        self.apply_to_matching(group, tenant.id, &lacks, &back)
            .await?;
        match again && group.is_leader() {
            true => {
                let sent = ReplicationStep::SentToRegions(tenant.id, regions);
                self.proposer.propose_replication_step(group, sent).await
            }
            false => Ok(()),
        }
    }

    /// Applies a step to those of a tenant's sessions whose records match.
    async fn apply_to_matching(
        &self,
        group: &Arc<dyn ShardGroup>,
        tenant: TenantId,
        which: &(dyn Fn(&Record) -> bool + Sync),
        step: &(dyn Fn(Vec<SessionKey>) -> ReplicationStep + Sync),
    ) -> Result<(), TryError> {
        let mut next = Some(SessionKey::new(tenant, SessionId::FIRST));
        while let Some(from) = next {
            let (records, more) = read_page(&View::of(group)?, from, Some(tenant))?;
            next = more;
            let these = records.iter().filter(|(_, record)| which(record));
            let these: Vec<SessionKey> = these.map(|(key, _)| *key).collect();
            if !these.is_empty() {
                self.proposer
                    .propose_replication_step(group, step(these))
                    .await?;
            }
        }
        Ok(())
    }

    /// Fails while another region has copies of a tenant's sessions of this shard, or may be about to take them over.
    async fn check_copies_dropped(&self, own: Shard, tenant: TenantId) -> Result<(), TryError> {
        if !self.regions.meta_state().has_all_regions() {
            return Err(TryError::NotReady(NotReadyReason::Moving));
        }
        let links = self.node.links()?;
        let slots = own.range(&links)?;
        let regions = links
            .directory
            .regions()
            .into_iter()
            .map(|(region, _)| region);
        for region in regions.filter(|region| *region != self.node.region) {
            for there in Shard::overlapping(&links.table(region)?, region, slots) {
                let until = Instant::now() + CHANGE_TIMEOUT;
                if self
                    .router
                    .query(there, ReplicaCountQuery(tenant), until)
                    .await?
                    > 0
                {
                    return Err(TryError::NotReady(NotReadyReason::Moving));
                }
            }
        }
        Ok(())
    }

    /// Removes copies that were not in the last round of their shard's stream, in the shards that this node leads.
    pub(crate) async fn drop_old_copies(&self) -> Result<(), TryError> {
        for group in self.node.led_shards()? {
            for (from, stream) in shard::followed_shards(&View::of(&group)?)? {
                // The first round has no older copies to remove.
                if stream.complete_round > stream.cleared_round.max(1) {
                    self.drop_copies_before(&group, from, stream).await?;
                }
            }
        }
        Ok(())
    }

    /// Removes the copies of another region's shard that were not in the last complete round of its feed.
    async fn drop_copies_before(
        &self,
        group: &Arc<dyn ShardGroup>,
        from: GroupId,
        stream: FeedProgress,
    ) -> Result<(), TryError> {
        let GroupId::Shard(region, shard) = from else {
            return Ok(());
        };
        let Some(table) = self.node.links()?.directory.shard_table(region) else {
            return Ok(());
        };
        let (view, mut senders) = (View::of(group)?, BTreeSet::new());
        for sender in (0..table.shards()).map(ShardId) {
            if stream_of(&view, &table, region, sender)? == shard {
                senders.insert(sender);
            }
        }
        let mut next = Some(SessionKey::FIRST);
        while let Some(at) = next {
            let (records, more) = read_page(&View::of(group)?, at, None)?;
            next = more;
            let old = records.into_iter().filter(|(key, record)| {
                matches!(record, Record::Replica(it) if it.pointer.home == region && it.round < stream.complete_round)
                    && senders.contains(&table.shard_of(key.session.slot()))
            });
            let old: Vec<SessionKey> = old.map(|(key, _)| key).collect();
            if !old.is_empty() {
                self.proposer
                    .propose_replication_step(
                        group,
                        ReplicationStep::RemoveReplicas(old, stream.complete_round),
                    )
                    .await?;
            }
        }
        let cleared = ReplicationStep::RoundCleared((region, shard), stream.complete_round);
        self.proposer.propose_replication_step(group, cleared).await
    }
}

/// Whether a shard has sessions that it has not sent to their tenant's regions. Only unconfirmed changes up to this time
/// count. Since format 15.
#[derive(Encode, Decode)]
pub(crate) struct LacksCopiesQuery(pub(crate) UnixMillis);

impl GroupQuery for LacksCopiesQuery {
    const NUMBER: u8 = 84;
    const SPANS_SLOTS: bool = true;
    type Answer = bool;
    type Part = LocalNode;

    async fn answer(&self, node: &LocalNode, at: Queried<'_>) -> Result<bool, TryError> {
        node.meta()?.barrier(time_left(at.deadline)?).await?;
        let time = self.0;
        let changed = node
            .scan_meta(move |meta| tenants::unconfirmed(meta, time))
            .await?;
        at.view
            .long_read(move |view| lacks_copies(view, &changed))
            .await
    }
}

fn lacks_copies(view: &View, tenants: &[Tenant]) -> Result<bool, StateError> {
    for tenant in tenants.iter().filter(|tenant| tenant.erased.is_none()) {
        let has = ReplicationCounts::load(view, tenant.id)?;
        let sent = match tenant.replication.replication_kind() {
            ReplicationKind::None => continue,
            ReplicationKind::Copied => has.without_lease,
            ReplicationKind::Leased => has.with_lease,
        };
        let live = shard::live_sessions(view, tenant.id)?;
        if sent < live || live > 0 && has.sent_to != tenant.residency.fingerprint() {
            return Ok(true);
        }
    }
    Ok(false)
}
