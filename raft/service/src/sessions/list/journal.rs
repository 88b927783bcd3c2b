//! Tells which of a tenant's sessions have changed since a caller has asked last.
//!
//! A replica keeps a journal of ids in memory, only while a caller asks for it. A caller whose position the journal does
//! not have, as after a change of the replica, is told to list the sessions again.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::time::Duration;

use bincode::{Decode, Encode};
use futures::future::join_all;
use interface::{ChangedSessions, JournalPosition, JournalPositions, ListRequest};
use model::format::Format;
use model::id::{GroupId, SessionId, TenantId};
use model::shard::{Event, Record};
use model::state::StateRead;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::moved::part_of;
use super::scan::{Reader, Scanned, Selection};
use super::{Lists, listed};
use crate::encryption::content::ContentError;
use crate::encryption::secret::random;
use crate::error::TryError;
use crate::routing::deadline::deadline_in;
use crate::routing::router::query::{GroupQuery, Queried};
use crate::routing::wire::payloads::{PartRequest, Row};

/// Most changes in a journal.
const MAX_CHANGES: usize = 256;
/// A journal that was not read for so long is dropped.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

struct Journal {
    end: JournalPosition,
    sessions: VecDeque<SessionId>,
    read: Instant,
}

/// The journals of the replicas on this node.
#[derive(Default)]
pub(crate) struct Journals(Mutex<HashMap<(GroupId, TenantId), Journal>>);

impl Journals {
    /// See [`raft_api::shard::EventSink::committed`].
    pub(crate) fn committed(&self, group: GroupId, events: &[Event]) {
        let mut journals = self.0.lock();
        for event in events {
            let key = (group, event.tenant);
            match journals.get_mut(&key) {
                None => {}
                Some(journal) if journal.read.elapsed() > IDLE_TIMEOUT => {
                    journals.remove(&key);
                }
                Some(journal) => {
                    if journal.sessions.len() == MAX_CHANGES {
                        journal.sessions.pop_front();
                    }
                    journal.sessions.push_back(event.session);
                    journal.end.changes += 1;
                }
            }
        }
    }

    /// See [`raft_api::shard::EventSink::snapshot_installed`].
    pub(crate) fn replaced(&self, group: GroupId) {
        self.0.lock().retain(|(other, _), _| *other != group);
    }

    /// The journal's end, and the sessions that have changed after a position, if it has all of them.
    fn read(
        &self,
        group: GroupId,
        tenant: TenantId,
        after: Option<JournalPosition>,
    ) -> (JournalPosition, Option<BTreeSet<SessionId>>) {
        let (mut journals, now) = (self.0.lock(), Instant::now());
        if !journals.contains_key(&(group, tenant)) {
            journals.retain(|_, journal| now <= journal.read + IDLE_TIMEOUT);
        }
        let journal = journals.entry((group, tenant)).or_insert_with(|| Journal {
            end: JournalPosition {
                journal: u64::from_le_bytes(random()),
                changes: 0,
            },
            sessions: VecDeque::new(),
            read: now,
        });
        journal.read = now;
        let after = after.filter(|after| after.journal == journal.end.journal);
        let unread = after.and_then(|after| journal.end.changes.checked_sub(after.changes));
        let first =
            unread.and_then(|unread| journal.sessions.len().checked_sub(unread.try_into().ok()?));
        (
            journal.end,
            first.map(|first| journal.sessions.range(first..).copied().collect()),
        )
    }
}

/// The changes in a shard after a position. Since format 15.
#[derive(Encode, Decode)]
pub(crate) struct JournalQuery(PartRequest, Option<JournalPosition>);

/// The changes up to the end of a journal.
#[derive(Encode, Decode)]
pub(crate) struct JournalPage {
    end: JournalPosition,
    rows: Vec<Row>,
    removed: Vec<SessionId>,
    resync: bool,
}

impl GroupQuery for JournalQuery {
    const NUMBER: u8 = 72;
    const SPANS_SLOTS: bool = true;
    type Answer = JournalPage;
    type Part = Lists;

    async fn answer(&self, lists: &Lists, at: Queried<'_>) -> Result<JournalPage, TryError> {
        let Self(request, after) = self;
        // Only the leader can show such a tenant's changes, so the position must be one in its journal.
        if lists.replication.must_ask_leader(request.tenant)? && !at.group.is_leader() {
            return Err(TryError::NotLeader(at.group.leader()));
        }
        let (end, sessions) = lists.journals.read(at.group.id(), request.tenant, *after);
        let has_gap = sessions.is_none();
        let scanned = match sessions.filter(|sessions| !sessions.is_empty()) {
            Some(sessions) => {
                lists
                    .scan_here(
                        at.group,
                        at.shard,
                        request.clone(),
                        Selection::Changed(sessions),
                    )
                    .await?
            }
            None => Scanned::default(),
        };
        Ok(JournalPage {
            end,
            resync: has_gap || scanned.part.more,
            rows: scanned.part.rows,
            removed: scanned.removed,
        })
    }
}

impl Lists {
    /// See [`interface::Sessions::changed`].
    pub(crate) async fn changed(
        &self,
        filter: &ListRequest,
        positions: &mut JournalPositions,
    ) -> Result<ChangedSessions, TryError> {
        self.node.needs_format(Format::SHARING)?;
        let groups = self
            .successors
            .serving_shards(&self.node.links()?, filter.tenant)?;
        let deadline = deadline_in(filter.timeout);
        let pages = groups.iter().map(|shard| {
            let part = PartRequest {
                limit: filter.limit,
                scan: MAX_CHANGES,
                ..part_of(filter, None, filter.timeout)
            };
            let query = JournalQuery(part, positions.get(&shard.group).copied());
            self.router.query_with(self, *shard, query, deadline)
        });
        let pages = join_all(pages).await;
        let mut changed = ChangedSessions::default();
        for (shard, page) in groups.into_iter().zip(pages) {
            // A shard that does not answer keeps its position, and does not hold up the others. After a split,
            // neither half has that position, so the caller lists again.
            let Ok(page) = page else { continue };
            positions.insert(shard.group, page.end);
            changed.sessions.extend(page.rows.into_iter().map(listed));
            changed.removed.extend(page.removed);
            changed.resync |= page.resync;
        }
        changed.resync |= changed.sessions.len() > filter.limit;
        changed.sessions.truncate(filter.limit);
        Ok(changed)
    }
}

impl<V: StateRead> Reader<'_, V> {
    /// Reads the sessions that a journal names.
    pub(super) fn changed(&self, sessions: &BTreeSet<SessionId>) -> Result<Scanned, ContentError> {
        let (mut scanned, mut bytes) = (Scanned::default(), 0);
        for session in sessions.iter().copied() {
            if self.is_full(bytes, &mut scanned.part) {
                scanned.part.more = true;
                break;
            }
            match Record::load(self.view, self.request.tenant, session)? {
                // Not the last acknowledged version: no later event would correct it. The caller waits instead.
                Some(Record::Live(live)) => bytes += self.add(session, &live, &mut scanned)?,
                Some(ended @ (Record::Tombstone(_) | Record::Erased(_)))
                    if self.request.scope.is_none() =>
                {
                    scanned
                        .changes
                        .extend(ended.feed_position().map(|position| (session, position)));
                    scanned.removed.push(session);
                }
                _ => {}
            }
        }
        Ok(scanned)
    }
}
