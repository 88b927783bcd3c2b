//! Finds sessions that move between regions while a page is read, and so are in no part of it.
//!
//! Such a session left its old shard before that one was read, for a shard that had been read already. The new shard
//! knows the session: it is staged there, or was activated there within
//! `ARRIVAL_RETENTION` (`moves/redirects.rs`). Each shard is asked for these sessions after all parts
//! were read. A session that is not activated, or has left again, is looked for until it is found or has ended.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::try_join_all;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use interface::ListRequest;
use model::id::{GroupId, RegionId, SessionId, SessionKey};
use model::limits::MAX_LIST;
use model::shard::Location;
use model::tagged::Added;
use tokio::time::{Instant, sleep};

use super::Lists;
use crate::error::{NotReadyReason, TryError};
use crate::regions::location_query::LocationQuery;
use crate::routing::deadline::time_left;
use crate::routing::links::Links;
use crate::routing::shards::Shard;
use crate::routing::wire::payloads::{Part, PartRequest, Row, SiteFilter};
use crate::routing::wire::{Reply, Request};

/// Sessions that are looked for at a time.
const CONCURRENT_SEARCHES: usize = 32;
/// Between two queries for a session that is moving.
const QUERY_INTERVAL: Duration = Duration::from_millis(20);
/// Most sessions that were activated lately and are read in one shard.
const MAX_RECENT: usize = 10_000;

/// What was read of a page.
pub(super) struct PageDraft {
    /// The page begins after this id.
    pub(super) after: Option<SessionId>,
    /// The page ends with this id. `None` if it is the last page.
    pub(super) end: Option<SessionId>,
    pub(super) rows: BTreeMap<SessionId, Row>,
}

impl PageDraft {
    fn includes(&self, session: SessionId) -> bool {
        self.end.is_none_or(|end| session <= end)
    }

    /// Adds a row, unless there is one with a newer version of its session.
    fn add(&mut self, row: Row) {
        let known = self.rows.get(&row.session);
        let is_newer = known.is_none_or(|known| known.version < row.version);
        if self.includes(row.session) && is_newer {
            self.rows.insert(row.session, row);
        }
    }
}

impl Lists {
    /// Adds the sessions to a page that it lacks because they moved meanwhile.
    pub(super) async fn add_moved(
        &self,
        links: &Links,
        request: &ListRequest,
        groups: &[Shard],
        page: &mut PageDraft,
        deadline: Instant,
    ) -> Result<(), TryError> {
        let after = page.after;
        let most = request.limit.saturating_add(request.offset);
        let most = most.min(MAX_LIST).saturating_add(1);
        let asked = groups.iter().copied().map(|shard| async move {
            let part = PartRequest {
                limit: most,
                scan: MAX_RECENT,
                ..part_of(request, after, time_left(deadline)?)
            };
            let arrived = self.arrived_in(links, shard, part, deadline).await?;
            Ok::<_, TryError>((shard.group, arrived))
        });
        let arrived = try_join_all(asked).await?;
        // If a shard has more such sessions, the page must end before them.
        let cuts = arrived.iter().filter(|(_, (part, _))| part.more);
        let cut = cuts.filter_map(|(_, (part, _))| part.last).min();
        page.end = match (page.end, cut) {
            (Some(end), Some(cut)) => Some(end.min(cut)),
            (end, cut) => end.or(cut),
        };
        let mut moving = BTreeMap::new();
        for (group, (part, ids)) in arrived {
            part.rows.into_iter().for_each(|row| page.add(row));
            if let GroupId::Shard(region, _) = group {
                moving.extend(ids.into_iter().map(|id| (id, region)));
            }
        }
        moving.retain(|id, _| page.includes(*id) && !page.rows.contains_key(id));
        let searches = moving.into_iter();
        let searches =
            searches.map(|moved| self.find_moved(links, request, moved.0, moved.1, deadline));
        let found = stream::iter(searches).buffer_unordered(CONCURRENT_SEARCHES);
        let found: Vec<Option<Row>> = found.try_collect().await?;
        found.into_iter().flatten().for_each(|row| page.add(row));
        if let Some(end) = page.end {
            page.rows.retain(|id, _| *id <= end);
        }
        Ok(())
    }

    /// A shard's sessions that have come lately, and the ids of those that are staged there or have left again.
    async fn arrived_in(
        &self,
        links: &Links,
        shard: Shard,
        part: PartRequest,
        deadline: Instant,
    ) -> Result<(Part, Vec<SessionId>), TryError> {
        if let Some(local) = links.directory.local_replica(shard.group) {
            let timeout = time_left(deadline)?.min(self.node.config.barrier_timeout);
            let here = async {
                local.barrier(timeout).await?;
                self.list_arrived_here(&local, shard, part.clone()).await
            };
            match here.await {
                end @ Err(TryError::OTHER_SHARD) => return end,
                Err(error) if error.may_retry() || error == TryError::Damaged => {}
                end => return end,
            }
        }
        let asked = |timeout| {
            Request::ListArrived(PartRequest {
                timeout,
                ..part.clone()
            })
            .in_slots(shard.slots)
        };
        match self
            .router
            .ask_replicas(links, shard.group, asked, deadline)
            .await?
        {
            Reply::ListedArrived(part, moving) => Ok((part, moving)),
            _ => Err(TryError::NotReady(NotReadyReason::NotUnderstood)),
        }
    }

    /// The row of a session that is moving. `None` if the session has ended, or does not match the request.
    async fn find_moved(
        &self,
        links: &Links,
        request: &ListRequest,
        session: SessionId,
        mut region: RegionId,
        deadline: Instant,
    ) -> Result<Option<Row>, TryError> {
        let serving = |region| {
            let successor = self.successors.successor_of(region, request.tenant)?;
            Ok::<_, TryError>(successor.unwrap_or(region))
        };
        loop {
            if self.regions.is_gone(region) {
                let Some((home, _)) = self
                    .homes
                    .locate(SessionKey::new(request.tenant, session))
                    .await?
                else {
                    return Ok(None);
                };
                region = home;
            }
            region = serving(region)?;
            let shard = Shard::of_session(links, session, region)?;
            match self
                .location_of(request, session, shard.group, deadline)
                .await?
            {
                Location::Here(epoch, _) => {
                    let row = self.row_of(links, request, session, shard, deadline);
                    let row = row.await?;
                    // The session may have left in between.
                    let now = self
                        .location_of(request, session, shard.group, deadline)
                        .await?;
                    if row.is_some() || matches!(now, Location::Here(now, _) if now == epoch) {
                        return Ok(row);
                    }
                }
                Location::Deleted(_) => return Ok(None),
                Location::Moved(away) => region = away.home,
                // The session was not activated here. If its move did not happen, it still lives in its old region,
                // which its birth region knows.
                Location::Unknown if region == serving(session.birth_region())? => return Ok(None),
                Location::Unknown => region = session.birth_region(),
            }
            time_left(deadline)?;
            sleep(QUERY_INTERVAL).await;
        }
    }

    async fn location_of(
        &self,
        request: &ListRequest,
        session: SessionId,
        group: GroupId,
        deadline: Instant,
    ) -> Result<Location, TryError> {
        let key = SessionKey::new(request.tenant, session);
        self.router.query(group, LocationQuery(key), deadline).await
    }

    /// A session's row, if the session lives in this shard and matches the request.
    async fn row_of(
        &self,
        links: &Links,
        request: &ListRequest,
        session: SessionId,
        shard: Shard,
        deadline: Instant,
    ) -> Result<Option<Row>, TryError> {
        let part = PartRequest {
            limit: 1,
            scan: 1,
            ..part_of(request, session.previous(), time_left(deadline)?)
        };
        let counted = match links.directory.local_replica(shard.group) {
            Some(local) => self
                .count_here(&local, shard, request.tenant, deadline)
                .await
                .ok(),
            None => None,
        };
        let counted = super::Counted {
            live: 1,
            is_local: counted.is_some(),
        };
        let part = self.part(links, shard, counted, part, deadline).await?;
        Ok(part.rows.into_iter().find(|row| row.session == session))
    }
}

/// The request for a shard's part of a list, without limits.
pub(super) fn part_of(
    request: &ListRequest,
    after: Option<SessionId>,
    timeout: Duration,
) -> PartRequest {
    PartRequest {
        tenant: request.tenant,
        after,
        skip: 0,
        limit: 0,
        sites: Added(SiteFilter {
            site: request.site.clone(),
            health: request.health,
        }),
        tag: request.tag.clone(),
        name: request.name.clone(),
        scope: request.scope.clone(),
        scan: 0,
        timeout,
    }
}
