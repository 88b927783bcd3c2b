//! Lists a page of a tenant's sessions.
//!
//! First, every shard is brought up to date and counted, all at the same time. In one region, the shards with which it
//! was founded are then read in order until the page is full, each merged with those that were split off it. Over several
//! regions, all parts are merged in order of the sessions' ids (`merge.rs`). So a cursor holds while sessions move
//! (`moved.rs`) or shards split.
//!
//! The records that are read and the bytes of one shard's part are limited. At a limit, the page ends early and names
//! the session after which to continue.
//!
//! A list does not show one point in time. Each shard's part does.

pub(crate) mod journal;
pub(crate) mod merge;
mod moved;
mod scan;
pub(crate) mod search;
pub(crate) mod site_indexer;
mod sites;

pub(crate) use scan::ids;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;

use futures::future::try_join_all;
use interface::{Cursor, Failure, ListReply, ListRequest, ListedSession, RunPermit};
use model::format::Format;
use model::id::{GroupId, RegionId, SessionId, Slot, TenantId};
use model::limits::MAX_LIST;
use model::meta::history;
use model::placement::{ShardTable, founding_shard};
use model::scope::KeyScope;
use model::shard::{self, IndexToken, ShardHead};
use model::tenant::replication::{ReplicationMode, SilentSuccessor};
use tokio::time::Instant;

use crate::core_parts::Core;
use crate::encryption::index_tokens::IndexTokenizer;
use crate::error::{NotReadyReason, TryError};
use crate::node::local_node::LocalNode;
use crate::node::permits::{release_if_far, release_when_slow};
use crate::node::view::View;
use crate::regions::homes::Homes;
use crate::regions::leases::Leases;
use crate::regions::replication::Replication;
use crate::regions::states::Regions;
use crate::regions::successors::Successors;
use crate::routing::deadline::{deadline_in, time_left};
use crate::routing::links::Links;
use crate::routing::retry::with_present_tables;
use crate::routing::router::Router;
use crate::routing::shards::Shard;
use crate::routing::wire::payloads::{Part, PartRequest, Row};
use crate::routing::wire::{Reply, Request};
use raft_api::shard::ShardGroup;

/// A record that is scanned counts as this many bytes in the size of a job for the worker threads.
const BYTES_OF_WORK_PER_RECORD: usize = 4096;

impl PartRequest {
    const fn is_filtered(&self) -> bool {
        self.tag.is_some() || self.name.is_some() || self.scope.is_some() || self.sites.0.is_set()
    }

    /// The index token of a name or tag that all requested sessions have.
    fn index_token(&self, tokenizer: &IndexTokenizer) -> Option<IndexToken> {
        let name = self.name.iter().map(|name| tokenizer.of_name(name));
        let of_scope = self.scope.as_ref().and_then(KeyScope::tag);
        let tags = self.tag.iter().chain(of_scope);
        name.chain(tags.map(|tag| tokenizer.of_tag(tag))).next()
    }
}

/// How many live sessions a tenant has in a group. `is_local` if the replica on this node was brought up to date for
/// this.
#[derive(Clone, Copy, Debug)]
struct Counted {
    live: u64,
    is_local: bool,
}

/// Whether these groups, which are sorted, belong to several regions.
fn has_several_regions(groups: &[Shard]) -> bool {
    let region = |shard: &Shard| shard.region();
    groups.first().and_then(region) != groups.last().and_then(region)
}

/// Groups shards by the founding shard that had their slots.
fn by_founding_shard(
    links: &Links,
    counted: Vec<(Shard, Counted)>,
) -> Result<BTreeMap<GroupId, Vec<(Shard, Counted)>>, TryError> {
    let mut grouped: BTreeMap<GroupId, Vec<_>> = BTreeMap::new();
    for (shard, counted) in counted {
        let founder = match shard.region().zip(shard.slots) {
            Some((region, slots)) => {
                let founded = links.table(region)?.founded();
                GroupId::Shard(region, founding_shard(Slot::wrapping(slots.first), founded))
            }
            None => shard.group,
        };
        grouped.entry(founder).or_default().push((shard, counted));
    }
    Ok(grouped)
}

fn live_in(shards: &[(Shard, Counted)]) -> u64 {
    shards.iter().map(|(_, counted)| counted.live).sum()
}

/// The cursor of a page that ends with this session of a group.
const fn cursor(group: GroupId, last: Option<SessionId>) -> Option<Cursor> {
    match (group, last) {
        (GroupId::Shard(region, _), Some(session)) => Some(Cursor { region, session }),
        _ => None,
    }
}

/// Lists a tenant's sessions.
pub(crate) struct Lists {
    node: Arc<LocalNode>,
    router: Arc<Router>,
    regions: Arc<Regions>,
    homes: Arc<Homes>,
    leases: Arc<Leases>,
    replication: Arc<Replication>,
    successors: Arc<Successors>,
    pub(crate) journals: journal::Journals,
}

impl Lists {
    pub(crate) fn new(core: &Core) -> Self {
        Self {
            node: Arc::clone(&core.node),
            router: Arc::clone(&core.router),
            regions: Arc::clone(&core.regions),
            homes: Arc::clone(&core.homes),
            leases: Arc::clone(&core.leases),
            replication: Arc::clone(&core.replication),
            successors: Arc::clone(&core.successors),
            journals: journal::Journals::default(),
        }
    }

    /// See [`interface::Sessions::list`].
    pub(crate) async fn list(
        &self,
        request: &ListRequest,
        permit: &dyn RunPermit,
    ) -> Result<ListReply, Failure> {
        let begun = Instant::now();
        let deadline = deadline_in(request.timeout);
        let page = pin!(with_present_tables(&self.node, deadline, || self
            .page(request, deadline, permit)));
        let page = release_when_slow(&self.node, permit, page).await;
        self.node.metrics.list_seconds.record(begun.elapsed());
        page.map_err(|error| error.into_failure(false))
    }

    /// See [`interface::Sessions::partly_listed`].
    pub(crate) fn partly_listed(&self, tenant: TenantId) -> Result<Vec<RegionId>, TryError> {
        let map = self.regions.meta_state();
        if !map.regions.keys().any(|region| map.is_lost(*region)) {
            return Ok(Vec::new());
        }
        let links = self.node.links()?;
        let serving = self.successors.serving_shards(&links, tenant)?;
        let all = self.regions.shards_of(&links, tenant)?;
        let mut left_out: Vec<_> = all.into_iter().filter_map(Shard::region).collect();
        left_out.dedup();
        left_out.retain(|region| serving.iter().all(|shard| shard.region() != Some(*region)));
        let is_synchronous = self.node.tenant(tenant)?.is_some_and(|record| {
            record.replication.mode == ReplicationMode::GeoSync
                && record.replication.when_silent == SilentSuccessor::Stop
        });
        let changed = self
            .node
            .read_meta(|view| history::copies_changed(view, tenant))?;
        if is_synchronous && left_out.len() == 1 && map.records.copies_confirmed >= Some(changed) {
            left_out.clear();
        }
        Ok(left_out)
    }

    async fn page(
        &self,
        request: &ListRequest,
        deadline: Instant,
        permit: &dyn RunPermit,
    ) -> Result<ListReply, TryError> {
        let links = self.node.links()?;
        if request.filters_sites() {
            self.node.needs_format(Format::SHARING)?;
        }
        let all = self.regions.shards_of(&links, request.tenant)?;
        let _released =
            (all.iter()).find_map(|shard| release_if_far(&self.node, shard.group, permit));
        self.successors
            .until_taken_over(&links, request.tenant, deadline)
            .await?;
        let groups = self.successors.serving_shards(&links, request.tenant)?;
        let counts = groups.iter().map(|shard| {
            let count = Box::pin(self.count(&links, *shard, request.tenant, deadline));
            self.regions
                .unless_silent(&self.node, shard.region(), count)
        });
        let counts = try_join_all(counts).await?;
        let counted = groups.into_iter().zip(counts).collect();
        // Since this format, every node answers the queries that a merge needs.
        if has_several_regions(&all) && self.node.writes_format(Format::DROP_CHUNKS)? {
            return self.merged_page(&links, request, counted, deadline).await;
        }
        self.page_by_shard(&links, request, counted, deadline).await
    }

    /// A page whose sessions are in order of their founding shards, then of their ids.
    async fn page_by_shard(
        &self,
        links: &Links,
        request: &ListRequest,
        counted: Vec<(Shard, Counted)>,
        deadline: Instant,
    ) -> Result<ListReply, TryError> {
        let filtered = request.is_filtered();
        let begin = |after: Cursor| {
            let founded = links.table_for(after.session, after.region)?.founded();
            Ok::<_, TryError>(ShardTable::new(founded).group_of(after.session, after.region))
        };
        let first = request.after.map(begin);
        let first = first.transpose()?;
        let mut page = ListReply {
            total: if filtered { 0 } else { live_in(&counted) },
            ..ListReply::default()
        };
        if request.limit == 0 {
            return Ok(page);
        }
        let mut last = request.after;
        let mut skip = request.offset;
        let mut scan = self.node.config.max_list_records;
        let limit = request.limit.min(MAX_LIST);
        // The region that the cursor names may be lost by now. Its sessions then live in other regions.
        let mut founders = by_founding_shard(links, counted)?;
        founders.retain(|founder, _| Some(*founder) >= first);
        while let Some((founder, shards)) = founders.pop_first() {
            let after = request.after.filter(|_| first == Some(founder));
            let after = after.map(|after| after.session);
            let live = usize::try_from(live_in(&shards)).unwrap_or(usize::MAX);
            if live == 0 || !filtered && after.is_none() && skip >= live {
                skip -= if filtered { 0 } else { live };
                continue;
            }
            let part = PartRequest {
                skip,
                limit: limit - page.sessions.len(),
                // Skipped sessions are not opened, so they do not count towards the limit.
                scan: scan + if filtered { 0 } else { skip.min(live) },
                ..moved::part_of(request, after, time_left(deadline)?)
            };
            let part = if let [(shard, counted)] = shards[..] {
                self.part(links, shard, counted, part, deadline).await?
            } else {
                Box::pin(self.merged_part(links, request, shards, part, deadline)).await?
            };
            skip -= part.skipped;
            scan = scan.saturating_sub(part.scanned - if filtered { 0 } else { part.skipped });
            last = cursor(founder, part.last).or(last);
            if filtered {
                let matches = part.rows.len() + part.skipped;
                page.total += u64::try_from(matches).unwrap_or(u64::MAX);
            }
            page.sessions.extend(part.rows.into_iter().map(listed));
            let later = founders.values().any(|shards| live_in(shards) > 0);
            let full = page.sessions.len() >= limit || scan == 0;
            if part.more || full && later {
                page.next = last;
                break;
            }
        }
        Ok(page)
    }

    /// The tenant's live sessions in a group, from a replica that is up to date.
    async fn count(
        &self,
        links: &Links,
        shard: Shard,
        tenant: TenantId,
        deadline: Instant,
    ) -> Result<Counted, TryError> {
        if let Some(local) = links.directory.local_replica(shard.group) {
            match self.count_here(&local, shard, tenant, deadline).await {
                Err(error) if error.may_retry() && error != TryError::OTHER_SHARD => {}
                end => {
                    return end.map(|live| Counted {
                        live,
                        is_local: true,
                    });
                }
            }
        }
        let request = |timeout| Request::Count(tenant, timeout).in_slots(shard.slots);
        match self
            .router
            .ask_replicas(links, shard.group, request, deadline)
            .await?
        {
            Reply::Counted(live) => Ok(Counted {
                live,
                is_local: false,
            }),
            _ => Err(TryError::NotReady(NotReadyReason::NotUnderstood)),
        }
    }

    /// Brings a local replica up to date, and counts the tenant's live sessions in it.
    pub(crate) async fn count_here(
        &self,
        group: &Arc<dyn ShardGroup>,
        shard: Shard,
        tenant: TenantId,
        deadline: Instant,
    ) -> Result<u64, TryError> {
        let timeout = time_left(deadline)?.min(self.node.config.barrier_timeout);
        group.barrier(timeout).await?;
        let view = View::of(group)?;
        shard.check(&view)?;
        Ok(shard::live_sessions(&view, tenant)?)
    }

    /// One shard's part of a page, from the local replica if that is up to date, and otherwise from another node.
    async fn part(
        &self,
        links: &Links,
        shard: Shard,
        counted: Counted,
        request: PartRequest,
        deadline: Instant,
    ) -> Result<Part, TryError> {
        // A local replica that was counted is up to date. One that could not be counted is not asked.
        if counted.is_local
            && let Some(local) = links.directory.local_replica(shard.group)
        {
            match self.part_here(&local, shard, request.clone()).await {
                end @ Err(TryError::OTHER_SHARD) => return end,
                Err(error) if error.may_retry() || error == TryError::Damaged => {}
                end => return end,
            }
        }
        let asked = |timeout| {
            Request::List(PartRequest {
                timeout,
                ..request.clone()
            })
            .in_slots(shard.slots)
        };
        match self
            .router
            .ask_replicas(links, shard.group, asked, deadline)
            .await?
        {
            Reply::Listed(part) => Ok(part),
            _ => Err(TryError::NotReady(NotReadyReason::NotUnderstood)),
        }
    }

    /// A part from the replica on this node. The caller has brought the replica up to date.
    pub(crate) async fn part_here(
        &self,
        group: &Arc<dyn ShardGroup>,
        shard: Shard,
        request: PartRequest,
    ) -> Result<Part, TryError> {
        let scanned = self
            .scan_here(group, shard, request, scan::Selection::All)
            .await?;
        Ok(scanned.part)
    }

    /// The same for sessions that have come from other regions lately. Also returns the ids of sessions that are staged
    /// here, or have left again.
    pub(crate) async fn list_arrived_here(
        &self,
        group: &Arc<dyn ShardGroup>,
        shard: Shard,
        request: PartRequest,
    ) -> Result<(Part, Vec<SessionId>), TryError> {
        let scanned = self.scan_here(group, shard, request, scan::Selection::RecentlyMoved);
        let scanned = scanned.await?;
        Ok((scanned.part, scanned.moving))
    }

    /// Reads a part from the local replica, and waits until clients may see everything in it.
    async fn scan_here(
        &self,
        group: &Arc<dyn ShardGroup>,
        shard: Shard,
        request: PartRequest,
        among: scan::Selection,
    ) -> Result<scan::Scanned, TryError> {
        let view = View::of(group)?;
        shard.check(&view)?;
        let now = group.log_time().max(ShardHead::load(&view)?.log_time);
        let live = shard::live_sessions(&view, request.tenant)?;
        let records = usize::try_from(live).unwrap_or(usize::MAX);
        let filters_sites = among.filters_sites(&request);
        let opens_documents = filters_sites && shard::has_unindexed_sites(&view, request.tenant)?;
        let keys = Arc::clone(&self.node.keys);
        let (tenant, deadline) = (request.tenant, deadline_in(request.timeout));
        let notes = self.replication.last_acknowledged(group, tenant)?;
        let job = move || {
            let reader = scan::Reader {
                view: &view,
                keys: &keys,
                request: &request,
                now,
                notes: &notes,
                opens_documents,
                among: &among,
            };
            reader.scan()
        };
        let work = if filters_sites {
            usize::MAX
        } else {
            records.saturating_mul(BYTES_OF_WORK_PER_RECORD)
        };
        let scanned = self.node.worker_threads.run(work, job).await??;
        self.node
            .metrics
            .list_records
            .increment(scanned.part.scanned as u64);
        self.replication
            .until_all_acknowledged(group, tenant, &scanned.changes, deadline)
            .await?;
        // Since a split, the feed passes over the child's sessions, and they would seem acknowledged.
        shard.check(&View::of(group)?)?;
        for change in &scanned.shown_acknowledged {
            self.leases.may_serve(group.id(), Some(*change))?;
        }
        Ok(scanned)
    }
}

fn listed(row: Row) -> ListedSession {
    ListedSession {
        session: row.session,
        version: row.version,
        created: row.created,
        updated: row.updated,
        expires: row.expires,
        last_used: row.last_used.0,
        expired: row.expired,
        unusable: row.unusable.0,
        bytes: row.bytes,
        summary: row.summary,
        health: row.health.0,
    }
}
