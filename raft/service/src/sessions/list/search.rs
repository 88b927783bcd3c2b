//! Searches a tenant's sessions in the order of the index, so that the work does not grow with the tenant.
//!
//! The beginning of a name and the end of a login are ranges of index tokens. Unlike a list, a search may miss or repeat a
//! session that changes or moves between two pages. A cursor names slots, so it holds when their shard is split.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::pin::pin;

use bincode::{Decode, Encode};
use document::fold_case;
use futures::future::try_join_all;
use futures::stream::{self, StreamExt as _};
use interface::{IndexPosition, SearchCursor, SearchReply, SearchRequest};
use model::format::Format;
use model::id::SessionId;
use model::scope::KeyScope;
use model::shard::{self, EXPIRED, IndexToken, Record};
use model::state::StateRead;
use tokio::time::Instant;

use super::moved::part_of;
use super::scan::{Reader, Scanned, Selection};
use super::{Lists, listed};
use crate::encryption::content::ContentError;
use crate::encryption::index_tokens::{EMPTIED, IndexTokenizer, MORE_SITES, of_end};
use crate::error::TryError;
use crate::routing::deadline::deadline_in;
use crate::routing::links::Links;
use crate::routing::retry::with_present_tables;
use crate::routing::router::query::{GroupQuery, Queried};
use crate::routing::shards::Shard;
use crate::routing::wire::payloads::{PartRequest, Row};

/// Most records that one shard reads for a page.
const MAX_RECORDS: usize = 1000;
/// Shards that are asked at a time.
const CONCURRENT_SHARDS: usize = 16;
/// Rows of the index that are read at a time.
const PAGE_ROWS: usize = 64;

/// What a search adds to the filters of a list.
#[derive(Clone, Encode, Decode)]
pub(super) struct Search {
    pub(super) prefix: Option<String>,
    pub(super) unusable: bool,
    after: Option<IndexPosition>,
}

/// One shard's part of a page. Since format 15.
#[derive(Encode, Decode)]
pub(crate) struct SearchQuery(PartRequest, Search);

/// The sessions that a shard has found.
#[derive(Encode, Decode)]
pub(crate) struct Found {
    rows: Vec<(IndexPosition, Row)>,
    /// The last row that was read, if others may follow.
    stopped_at: Option<IndexPosition>,
}

impl GroupQuery for SearchQuery {
    const NUMBER: u8 = 71;
    const SPANS_SLOTS: bool = true;
    type Answer = Found;
    type Part = Lists;

    async fn answer(&self, lists: &Lists, at: Queried<'_>) -> Result<Found, TryError> {
        let Self(request, search) = self;
        let among = Selection::Search(search.clone());
        let Scanned {
            part,
            tokens,
            last_token,
            ..
        } = lists
            .scan_here(at.group, at.shard, request.clone(), among)
            .await?;
        let position = |session| IndexPosition {
            token: tokens.get(&session).copied(),
            session,
        };
        Ok(Found {
            rows: part
                .rows
                .into_iter()
                .map(|row| (position(row.session), row))
                .collect(),
            stopped_at: part
                .last
                .filter(|_| part.more)
                .map(|session| IndexPosition {
                    token: last_token,
                    session,
                }),
        })
    }
}

/// The shards that have a range of a region's slots, and where a search continues in them. They are several only if a
/// shard was split after a cursor was made.
struct Stretch {
    cursor: SearchCursor,
    shards: Vec<Shard>,
}

impl Found {
    /// The rows of several shards in the order of the index, as far as all were read.
    fn merge(parts: Vec<Self>) -> Self {
        let order = |position: &IndexPosition| (position.token, position.session);
        let stopped_at = parts
            .iter()
            .filter_map(|part| part.stopped_at)
            .min_by_key(order);
        let mut rows: Vec<_> = parts.into_iter().flat_map(|part| part.rows).collect();
        rows.retain(|(position, _)| stopped_at.is_none_or(|end| order(position) <= order(&end)));
        rows.sort_by_key(|(position, _)| order(position));
        Self { rows, stopped_at }
    }
}

impl Lists {
    /// See [`interface::Sessions::search`].
    pub(crate) async fn search(&self, request: &SearchRequest) -> Result<SearchReply, TryError> {
        self.node.needs_format(Format::SHARING)?;
        let deadline = deadline_in(request.filter.timeout);
        with_present_tables(&self.node, deadline, || self.search_page(request, deadline)).await
    }

    /// What a search has still to read, in the order of regions and slots.
    fn stretches(&self, links: &Links, request: &SearchRequest) -> Result<Vec<Stretch>, TryError> {
        let mut stretches = BTreeMap::new();
        for shard in self
            .successors
            .serving_shards(links, request.filter.tenant)?
        {
            let Some(region) = shard
                .region()
                .filter(|region| !request.without.contains(region))
            else {
                continue;
            };
            let slots = shard.range(links)?;
            let cursor = match request.after {
                Some(last) if (region, slots.end) <= (last.region, last.slots.first) => continue,
                Some(last)
                    if last.after.is_some()
                        && last.region == region
                        && last.slots.overlaps(slots) =>
                {
                    last
                }
                _ => SearchCursor {
                    region,
                    slots,
                    after: None,
                },
            };
            let empty = Stretch {
                cursor,
                shards: Vec::new(),
            };
            stretches
                .entry((region, cursor.slots))
                .or_insert(empty)
                .shards
                .push(shard);
        }
        Ok(stretches.into_values().collect())
    }

    async fn search_page(
        &self,
        request: &SearchRequest,
        deadline: Instant,
    ) -> Result<SearchReply, TryError> {
        let (filter, links) = (&request.filter, self.node.links()?);
        self.successors
            .until_taken_over(&links, filter.tenant, deadline)
            .await?;
        let ask = |Stretch { cursor, shards }| async move {
            let parts = shards.into_iter().map(|shard| {
                let part = PartRequest {
                    limit: filter.limit,
                    scan: MAX_RECORDS.min(self.node.config.max_list_records),
                    ..part_of(
                        filter,
                        cursor.after.map(|after| after.session),
                        filter.timeout,
                    )
                };
                let search = Search {
                    prefix: request.prefix.clone(),
                    unusable: request.unusable,
                    after: cursor.after,
                };
                let query = SearchQuery(part, search);
                let found = Box::pin(self.router.query_with(self, shard, query, deadline));
                self.regions
                    .unless_silent(&self.node, shard.region(), found)
            });
            (cursor, try_join_all(parts).await.map(Found::merge))
        };
        let stretches = self.stretches(&links, request)?;
        let mut answers = pin!(stream::iter(stretches).map(ask).buffered(CONCURRENT_SHARDS));
        let mut sessions = Vec::new();
        let next = 'page: loop {
            let Some((mut cursor, found)) = answers.next().await else {
                break None;
            };
            let Found { rows, stopped_at } = found?;
            for (position, row) in rows {
                if sessions.len() >= filter.limit {
                    break 'page Some(cursor);
                }
                sessions.push(listed(row));
                cursor.after = Some(position);
            }
            if stopped_at.is_some() {
                break Some(SearchCursor {
                    after: stopped_at,
                    ..cursor
                });
            }
        };
        Ok(SearchReply { sessions, next })
    }
}

impl<V: StateRead> Reader<'_, V> {
    /// Reads the candidates of a search, until the part is full.
    pub(super) fn search(&self, search: &Search) -> Result<Scanned, ContentError> {
        let tenant = self.request.tenant;
        let Some(ranges) = self.ranges(search)? else {
            return self.all();
        };
        let is_sought = |token: &&IndexToken| ranges.iter().any(|range| range.contains(*token));
        let mut after = search
            .after
            .and_then(|after| Some((after.token?, after.session)));
        let (mut scanned, mut bytes) = (Scanned::default(), 0);
        for range in &ranges {
            loop {
                let first = (*range.start(), SessionId::FIRST);
                let (token, from) = after.map_or(first, |after| after.max(first));
                let mut rows =
                    shard::index_rows(self.view, tenant, token..=*range.end(), from, PAGE_ROWS)?;
                rows.retain(|row| Some(*row) > after);
                if rows.is_empty() {
                    break;
                }
                for (token, session) in rows {
                    after = Some((token, session));
                    let Some(Record::Live(live)) = Record::load(self.view, tenant, session)? else {
                        continue;
                    };
                    // A session with several sought tokens is shown at the first one.
                    if live.index_tokens.iter().filter(is_sought).min() == Some(&token) {
                        scanned.tokens.insert(session, token);
                        bytes += self.add_shown(session, Record::Live(live), &mut scanned)?;
                    } else {
                        scanned.part.scanned += 1;
                    }
                    if self.is_full(bytes, &mut scanned.part) {
                        (scanned.part.last, scanned.part.more) = (Some(session), true);
                        scanned.last_token = Some(token);
                        return Ok(scanned);
                    }
                }
            }
        }
        Ok(scanned)
    }

    /// Ascending ranges in which each sought session has a token. `None` if the shard is read as for a list.
    fn ranges(
        &self,
        search: &Search,
    ) -> Result<Option<Vec<RangeInclusive<IndexToken>>>, ContentError> {
        let request = self.request;
        // A search keeps the order in which it has begun a shard.
        let has_index = match search.after {
            Some(after) => after.token.is_some(),
            None => !shard::has_unindexed_sites(self.view, request.tenant)?,
        };
        let tokenizer = IndexTokenizer::load(self.view, self.keys, request.tenant)?;
        let Some(tokenizer) = tokenizer.filter(|_| has_index) else {
            return Ok(None);
        };
        let by_name = |prefix: &str| {
            let label = tokenizer.of_name(prefix);
            let mut ranges = vec![tokenizer.of_prefix(&fold_case(prefix)), label..=label];
            ranges.sort_unstable_by_key(|range| *range.start());
            ranges
        };
        let ends = request
            .sites
            .health
            .and_then(|health| health.ends(self.now));
        let by_end = ends.map(|ends| {
            vec![
                of_end(*ends.start())..=of_end(*ends.end()),
                MORE_SITES..=MORE_SITES,
            ]
        });
        let of_scope = request.scope.as_ref().and_then(KeyScope::prefix);
        let by_scope = || of_scope.map(|prefix| by_name(prefix.as_str()));
        Ok(search
            .prefix
            .as_deref()
            .map(by_name)
            .or_else(|| {
                search
                    .unusable
                    .then(|| vec![EMPTIED..=EMPTIED, EXPIRED..=EXPIRED])
            })
            .or(by_end)
            .or_else(by_scope))
    }
}
