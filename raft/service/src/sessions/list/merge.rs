//! Merges parts in order of the sessions' ids: those of several regions, or of the shards that come from one by splits.
//!
//! Sessions move between regions while a client lists them page by page. An id never changes, so a session that exists
//! throughout is on the page to which its id belongs, wherever it lives.
//!
//! The shards are not read at one moment. A session that moves meanwhile may be in two parts: then the newer version
//! counts. Or it is in no part: then `moved.rs` finds it.

use std::collections::{BTreeMap, VecDeque};

use bincode::{Decode, Encode};
use futures::future::try_join_all;
use interface::{Cursor, ListReply, ListRequest};
use model::id::{GroupId, SessionId, TenantId};
use model::limits::MAX_LIST;
use tokio::time::Instant;

use super::moved::{PageDraft, part_of};
use super::{Counted, Lists, listed, live_in};
use crate::error::TryError;
use crate::node::local_node::LocalNode;
use crate::routing::deadline::time_left;
use crate::routing::links::{Links, group_in_region};
use crate::routing::router::query::{GroupQuery, LARGE_QUERY, Queried};
use crate::routing::shards::Shard;
use crate::routing::wire::payloads::{Part, PartRequest, Row};

/// Rows that a shard is asked for first, if another shard has most of the next sessions.
const FIRST_ROWS: usize = 16;
/// Records that such a shard may read first: it passes over those of sessions that live in other regions.
const FIRST_RECORDS: usize = 128;

/// A shard's sessions, in order, as far as they were read.
struct Source {
    shard: Shard,
    counted: Counted,
    /// All sessions up to this one were read.
    read_to: Option<SessionId>,
    /// Sessions that were read and are not on the page yet.
    rows: VecDeque<Row>,
    /// How many rows to ask for next, and how many records the shard may read for them.
    batch: usize,
    records: usize,
    /// Whether the shard has no sessions after `read_to`.
    is_over: bool,
}

impl Source {
    /// Whether the shard may have a session before this one that was not read.
    fn may_precede(&self, session: Option<SessionId>) -> bool {
        let is_unread = self.rows.is_empty() && !self.is_over;
        is_unread && session.is_none_or(|session| self.read_to < Some(session))
    }
}

/// A merge that is under way.
struct Merge<'a> {
    lists: &'a Lists,
    links: &'a Links,
    request: &'a ListRequest,
    deadline: Instant,
    sources: Vec<Source>,
    /// How many further records may be read.
    scan: usize,
}

impl<'a> Merge<'a> {
    fn new(
        lists: &'a Lists,
        links: &'a Links,
        request: &'a ListRequest,
        counted: Vec<(Shard, Counted)>,
        after: Option<SessionId>,
        deadline: Instant,
    ) -> Self {
        // In one region, the shards follow each other, so the first row of a later one is enough.
        let region = |(shard, _): &(Shard, Counted)| shard.region();
        let is_one_region = counted.first().map(region) == counted.last().map(region);
        let has_splits = counted.iter().any(|(shard, _)| shard.slots.is_some());
        let source = |(shard, counted): (Shard, Counted)| Source {
            shard,
            counted,
            read_to: after,
            rows: VecDeque::new(),
            batch: if is_one_region && has_splits {
                1
            } else {
                FIRST_ROWS
            },
            records: FIRST_RECORDS,
            // A session that comes there later has moved, and is found as such.
            is_over: counted.live == 0,
        };
        Self {
            lists,
            links,
            request,
            deadline,
            sources: counted.into_iter().map(source).collect(),
            scan: lists.node.config.max_list_records,
        }
    }

    /// The sessions after an id, `most` at most.
    async fn read(&mut self, after: Option<SessionId>, most: usize) -> Result<PageDraft, TryError> {
        let mut rows = BTreeMap::new();
        while rows.len() < most {
            let wanted = (most - rows.len()).min(MAX_LIST);
            match self.next(wanted).await? {
                Some(row) => rows.insert(row.session, row),
                None => break,
            };
        }
        let last = rows.last_key_value().map(|(session, _)| *session);
        let end = match last.filter(|_| rows.len() == most) {
            _ if self.is_over() => None,
            Some(last) => Some(last),
            None => self.complete_to(),
        };
        Ok(PageDraft { after, end, rows })
    }

    /// The next session. `None` at the end, or if no more records may be read.
    async fn next(&mut self, wanted: usize) -> Result<Option<Row>, TryError> {
        loop {
            let fronts = self.sources.iter().filter_map(|source| source.rows.front());
            let first = fronts.map(|row| row.session).min();
            if !self.sources.iter().any(|source| source.may_precede(first)) {
                return Ok(first.and_then(|first| self.take(first)));
            }
            if self.scan == 0 {
                return Ok(None);
            }
            self.read_on(first, wanted).await?;
        }
    }

    /// Removes a session from all sources, and returns its newest row.
    fn take(&mut self, session: SessionId) -> Option<Row> {
        let is_next = |row: &mut Row| row.session == session;
        let rows = self.sources.iter_mut();
        let rows = rows.filter_map(|source| source.rows.pop_front_if(is_next));
        rows.max_by_key(|row| row.version)
    }

    /// Reads more from each shard that may have a session before `first`.
    async fn read_on(&mut self, first: Option<SessionId>, wanted: usize) -> Result<(), TryError> {
        let next = self.complete_to();
        let most = self.birth_group(next);
        let mut asked = Vec::new();
        for (at, source) in self.sources.iter_mut().enumerate() {
            if !source.may_precede(first) {
                continue;
            }
            if Some(source.shard.group) == most {
                (source.batch, source.records) = (wanted, self.scan);
            }
            let part = PartRequest {
                limit: source.batch.min(wanted),
                scan: source.records.min(self.scan),
                ..part_of(self.request, source.read_to, time_left(self.deadline)?)
            };
            source.batch = source.batch.saturating_mul(4);
            source.records = source.records.saturating_mul(4);
            asked.push((at, part));
        }
        let parts = asked.iter().map(|(at, part)| {
            let source = &self.sources[*at];
            self.lists.part(
                self.links,
                source.shard,
                source.counted,
                part.clone(),
                self.deadline,
            )
        });
        let parts = try_join_all(parts).await?;
        for ((at, _), part) in asked.iter().zip(parts) {
            let source = &mut self.sources[*at];
            self.scan = self.scan.saturating_sub(part.scanned);
            source.read_to = part.last.max(source.read_to);
            source.is_over = !part.more;
            source.rows.extend(part.rows);
        }
        Ok(())
    }

    /// The shard that probably has most of the sessions after an id, because they were born there.
    fn birth_group(&self, after: Option<SessionId>) -> Option<GroupId> {
        match after {
            Some(after) => group_in_region(self.links, after, after.birth_region()).ok(),
            None => self.sources.first().map(|source| source.shard.group),
        }
    }

    /// All sessions up to this id were read. `None` if that holds for no id.
    fn complete_to(&self) -> Option<SessionId> {
        let open = self.sources.iter().filter(|source| !source.is_over);
        open.map(|source| source.read_to).min().flatten()
    }

    fn is_over(&self) -> bool {
        let mut sources = self.sources.iter();
        sources.all(|source| source.is_over && source.rows.is_empty())
    }
}

impl Lists {
    /// A page of a tenant's sessions in these shards.
    pub(super) async fn merged_page(
        &self,
        links: &Links,
        request: &ListRequest,
        counted: Vec<(Shard, Counted)>,
        deadline: Instant,
    ) -> Result<ListReply, TryError> {
        let is_filtered = request.is_filtered();
        let total = live_in(&counted);
        let mut page = ListReply {
            total: if is_filtered { 0 } else { total },
            ..ListReply::default()
        };
        if request.limit == 0 {
            return Ok(page);
        }
        let groups: Vec<Shard> = counted.iter().map(|(shard, _)| *shard).collect();
        let (mut after, mut skip) = (request.after.map(|after| after.session), request.offset);
        let live = usize::try_from(total).unwrap_or(usize::MAX);
        if !is_filtered && skip >= live.saturating_add(MAX_LIST) {
            return Ok(page);
        }
        if skip > 0 && !is_filtered {
            (after, skip) = self.skip(&groups, request, after, skip, deadline).await?;
            if skip > 0 {
                return Ok(page);
            }
        }
        // The offset is applied after the sessions that have moved are added.
        let most = request.limit.min(MAX_LIST).saturating_add(skip);
        let mut merge = Merge::new(self, links, request, counted, after, deadline);
        let mut draft = merge.read(after, most).await?;
        if links.directory.has_other_regions() {
            self.add_moved(links, request, &groups, &mut draft, deadline)
                .await?;
        }
        let mut rows: Vec<Row> = draft.rows.into_values().collect();
        if rows.len() > most {
            rows.truncate(most);
            draft.end = rows.last().map(|last| last.session);
        }
        // The sum of the shards' counts may be wrong by the sessions that move meanwhile.
        let is_whole = request.after.is_none() && request.offset == 0 && draft.end.is_none();
        if is_filtered || is_whole {
            page.total = u64::try_from(rows.len()).unwrap_or(u64::MAX);
        }
        rows.drain(..skip.min(rows.len()));
        page.sessions = rows.into_iter().map(listed).collect();
        page.next = draft.end.map(|session| Cursor {
            region: session.birth_region(),
            session,
        });
        Ok(page)
    }

    /// The part that one shard would have if it had not been split into these.
    pub(super) async fn merged_part(
        &self,
        links: &Links,
        request: &ListRequest,
        counted: Vec<(Shard, Counted)>,
        wanted: PartRequest,
        deadline: Instant,
    ) -> Result<Part, TryError> {
        let (mut after, mut skip) = (wanted.after, wanted.skip);
        let mut part = Part::default();
        if skip > 0 && !wanted.is_filtered() {
            let groups: Vec<Shard> = counted.iter().map(|(shard, _)| *shard).collect();
            (after, skip) = self.skip(&groups, request, after, skip, deadline).await?;
            (part.skipped, part.scanned) = (wanted.skip - skip, wanted.skip - skip);
            if skip > 0 {
                return Ok(part);
            }
        }
        let mut merge = Merge::new(self, links, request, counted, after, deadline);
        // Each shard gets a turn in the first round, however few records are left.
        let scan = wanted.scan.saturating_sub(part.scanned).max(1);
        merge.scan = scan;
        let draft = merge.read(after, wanted.limit.saturating_add(skip)).await?;
        let newest = draft.rows.last_key_value().map(|(session, _)| *session);
        part.scanned += scan - merge.scan;
        part.skipped += skip.min(draft.rows.len());
        (part.last, part.more) = (draft.end.or(newest).or(after), !merge.is_over());
        part.rows = draft.rows.into_values().skip(skip).collect();
        Ok(part)
    }

    /// Skips `count` sessions after one. Returns the last of them, and how many are left to skip because none follows.
    async fn skip(
        &self,
        groups: &[Shard],
        request: &ListRequest,
        mut after: Option<SessionId>,
        mut count: usize,
        deadline: Instant,
    ) -> Result<(Option<SessionId>, usize), TryError> {
        loop {
            let parts = self.ids_after(groups, request, after, count, deadline);
            let mut parts = parts.await?;
            // Asked twice: a session that has moved from a shard that is read late to one that was read before is in
            // the second answer.
            parts.extend(
                self.ids_after(groups, request, after, count, deadline)
                    .await?,
            );
            let complete_to = parts.iter().filter_map(|(_, read_to)| *read_to).min();
            let is_complete = |id: &SessionId| complete_to.is_none_or(|end| *id <= end);
            let ids = parts.into_iter().flat_map(|(ids, _)| ids);
            let mut ids: Vec<SessionId> = ids.filter(is_complete).collect();
            ids.sort_unstable();
            ids.dedup();
            if let Some(last) = ids.get(count - 1) {
                return Ok((Some(*last), 0));
            }
            count -= ids.len();
            if complete_to.is_none() {
                return Ok((None, count));
            }
            after = complete_to;
        }
    }

    /// For each shard, about `count` of a tenant's next ids, and the last id up to which the shard was searched: `None`
    /// if it has no more.
    async fn ids_after(
        &self,
        groups: &[Shard],
        request: &ListRequest,
        after: Option<SessionId>,
        count: usize,
        deadline: Instant,
    ) -> Result<Vec<(Vec<SessionId>, Option<SessionId>)>, TryError> {
        let tenant = request.tenant;
        let queries = groups.iter().map(|group| {
            let query = IdsQuery {
                tenant,
                after,
                count,
            };
            self.router.query(*group, query, deadline)
        });
        try_join_all(queries).await
    }
}

/// About `count` ids of a tenant's sessions after one, of those that live in the shard or are staged there. Also answers
/// the last id up to which the shard was searched: `None` if there are no more. Since format 10.
#[derive(Encode, Decode)]
pub(crate) struct IdsQuery {
    pub(crate) tenant: TenantId,
    pub(crate) after: Option<SessionId>,
    pub(crate) count: usize,
}

impl GroupQuery for IdsQuery {
    const NUMBER: u8 = 24;
    const ANSWER_NUMBER: u8 = 21;
    const SPANS_SLOTS: bool = true;
    type Answer = (Vec<SessionId>, Option<SessionId>);
    type Part = LocalNode;

    async fn answer(&self, node: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        let (tenant, after, count, view) = (self.tenant, self.after, self.count, at.view);
        let read = move || super::ids(&view, tenant, after, count);
        Ok(node.worker_threads.run(LARGE_QUERY, read).await??)
    }
}
