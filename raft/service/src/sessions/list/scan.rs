//! Reads a tenant's records in one shard's state, in order of their ids, and opens the summaries that a list shows.

use std::collections::{BTreeSet, HashMap};

use document::sharing::{Health, SiteTable};
use model::codec;
use model::id::{SessionId, SessionKey, TenantId};
use model::limits::MAX_LIST;
use model::shard::{self, IndexToken, Live, Record};
use model::state::{Key, StateError, StateRead};
use model::tagged::Added;
use model::time::UnixMillis;

use super::search::Search;
use super::sites::{lacks_table, needs_document, table_of_document, unusable};
use crate::encryption::content::{self, ContentError};
use crate::encryption::index_tokens::{IndexTokenizer, MORE_SITES};
use crate::encryption::keys::{KeyRing, SealingKey};
use crate::encryption::sharing::{circumstances, open_sites};
use crate::node::view::job_size;
use crate::regions::replication::last_acknowledged::AcknowledgedVersion;
use crate::routing::wire::payloads::{Part, PartRequest, Row};
use crate::sessions::activity::last_used;

/// About the most bytes of summaries in one part. One more row may exceed it.
const MAX_PART_BYTES: usize = 4 * 1024 * 1024;
/// Fewest and most records that are read from the state at a time.
const MIN_PAGE_RECORDS: usize = 16;
const MAX_PAGE_RECORDS: usize = 256;
/// This many bytes of a document that a filter opens count as one record that was read.
const DOCUMENT_BYTES_PER_RECORD: usize = 1024;
/// Most records that [`ids`] reads.
const MAX_ID_RECORDS: usize = 10_000;

/// Which sessions are read.
pub(super) enum Selection {
    All,
    /// Sessions that have come from other regions lately.
    RecentlyMoved,
    Search(Search),
    Changed(BTreeSet<SessionId>),
}

impl Selection {
    const fn seeks_unusable(&self) -> bool {
        matches!(self, Self::Search(Search { unusable: true, .. }))
    }

    /// Whether a session's sites decide if it is selected.
    pub(super) fn filters_sites(&self, request: &PartRequest) -> bool {
        request.sites.is_set() || self.seeks_unusable()
    }
}

/// A part, and what must hold before it is shown.
#[derive(Default)]
pub(super) struct Scanned {
    pub(super) part: Part,
    /// For sessions that have come lately: the ids of those that are staged here, or have left again.
    pub(super) moving: Vec<SessionId>,
    /// The positions in the feed of sessions that are shown in their last acknowledged version. Their newest versions
    /// need not be acknowledged.
    pub(super) shown_acknowledged: Vec<shard::FeedPosition>,
    /// The positions in the feed of all sessions that determined the part.
    pub(super) changes: Vec<(SessionId, shard::FeedPosition)>,
    /// For a search by the index: the token by which each session was found, and that of the last row that was read.
    pub(super) tokens: HashMap<SessionId, IndexToken>,
    pub(super) last_token: Option<IndexToken>,
    /// For changed sessions: those that were deleted or erased.
    pub(super) removed: Vec<SessionId>,
}

/// A tenant's next records in order of their ids, at most `limit`. With index tokens, only those of sessions that
/// have one of them.
fn records(
    view: &impl StateRead,
    from: SessionKey,
    among: Option<&[IndexToken]>,
    limit: usize,
) -> Result<Vec<(SessionId, Record)>, StateError> {
    let (tenant, begin) = (from.tenant, from.session);
    if let Some(tokens) = among {
        let mut marked = BTreeSet::new();
        for token in tokens {
            marked.extend(shard::sessions_with_token(
                view, tenant, *token, begin, limit,
            )?);
        }
        let records = marked.into_iter().take(limit).map(|session| {
            let record = Record::load(view, tenant, session)?;
            let lost = || StateError::Damaged("the index has what is not there".to_owned());
            Ok((session, record.ok_or_else(lost)?))
        });
        return records.collect();
    }
    let rows = view
        .scan_tenant(&Key::Session(tenant, begin), limit)?
        .into_iter();
    let own = rows.map_while(|(key, value)| match key {
        Key::Session(owner, session) if owner == tenant => Some((session, value)),
        _ => None,
    });
    own.map(|(session, value)| Ok((session, codec::decode(&value)?)))
        .collect()
}

/// The records of a tenant's next sessions that were activated in this shard lately.
fn recently_activated(
    view: &impl StateRead,
    from: SessionKey,
    limit: usize,
) -> Result<Vec<(SessionId, Option<Record>)>, StateError> {
    let mut records = Vec::new();
    for (key, _) in view.scan_tenant(&Key::PendingRedirect(from.tenant, from.session), limit)? {
        if let Key::PendingRedirect(tenant, session) = key {
            records.push((session, Record::load(view, tenant, session)?));
        }
    }
    Ok(records)
}

/// The ids of a tenant's next sessions that are staged in this shard and not served yet.
fn staged(
    view: &impl StateRead,
    from: SessionKey,
    limit: usize,
) -> Result<Vec<SessionId>, StateError> {
    let first = Key::StagedSession(from.tenant, from.session);
    let rows = view.scan_tenant(&first, limit)?.into_iter();
    let own = rows.map_while(|(key, _)| match key {
        Key::StagedSession(owner, session) if owner == from.tenant => Some(session),
        _ => None,
    });
    Ok(own.collect())
}

/// The first id after a session, or of all. `None` if there is none.
fn begin(after: Option<SessionId>) -> Option<SessionId> {
    after.map_or(Some(SessionId::FIRST), SessionId::next)
}

/// The version of a session that a list shows: the noted one, which was acknowledged last, or else the newest.
fn shown(note: Option<&AcknowledgedVersion>, record: Record) -> Option<Live> {
    match (note, record) {
        (Some(note), _) => note.live.as_deref().cloned(),
        (None, Record::Live(live)) => Some(live),
        (None, _) => None,
    }
}

/// Reads one part.
pub(super) struct Reader<'a, V> {
    pub(super) view: &'a V,
    pub(super) keys: &'a KeyRing,
    pub(super) request: &'a PartRequest,
    /// The shard's log time, which decides whether a session has expired.
    pub(super) now: UnixMillis,
    /// The versions to show of sessions whose newest versions may not be acknowledged yet.
    pub(super) notes: &'a HashMap<SessionId, AcknowledgedVersion>,
    /// Whether the request filters by sites, and the index lacks those of some sessions.
    pub(super) opens_documents: bool,
    pub(super) among: &'a Selection,
}

impl<V: StateRead> Reader<'_, V> {
    /// Reads records until the part is full.
    pub(super) fn scan(&self) -> Result<Scanned, ContentError> {
        match self.among {
            Selection::All => self.all(),
            Selection::RecentlyMoved => self.arrived(),
            Selection::Search(search) => self.search(search),
            Selection::Changed(sessions) => self.changed(sessions),
        }
    }

    pub(super) fn all(&self) -> Result<Scanned, ContentError> {
        let (tenant, request) = (self.request.tenant, self.request);
        let mut scanned = Scanned::default();
        let mut bytes = 0;
        let mut from = begin(request.after);
        let among = match request.is_filtered() {
            false => None,
            true => match IndexTokenizer::load(self.view, self.keys, tenant)? {
                Some(tokenizer) => self.index_tokens(&tokenizer),
                // The tenant never had a session here.
                None => return Ok(scanned),
            },
        };
        let among = among.as_deref();
        while let Some(begin) = from {
            let part = &scanned.part;
            let wanted = request.limit - part.rows.len();
            let wanted = wanted.saturating_add(request.skip - part.skipped);
            let most = wanted.clamp(MIN_PAGE_RECORDS, MAX_PAGE_RECORDS);
            let page = records(self.view, SessionKey::new(tenant, begin), among, most)?;
            let whole = page.len() == most;
            from = None;
            for (session, record) in page {
                bytes += self.add_shown(session, record, &mut scanned)?;
                if self.is_full(bytes, &mut scanned.part) {
                    scanned.part.more = match session.next() {
                        None => false,
                        Some(next) => {
                            !records(self.view, SessionKey::new(tenant, next), among, 1)?.is_empty()
                        }
                    };
                    return Ok(scanned);
                }
                from = whole.then(|| session.next()).flatten();
            }
        }
        Ok(scanned)
    }

    /// Index tokens of which each requested session has one.
    fn index_tokens(&self, tokenizer: &IndexTokenizer) -> Option<Vec<IndexToken>> {
        let of_sites = self.request.sites.index_token(tokenizer);
        let of_sites = of_sites.filter(|_| !self.opens_documents);
        let of_labels = self.request.index_token(tokenizer).map(|token| vec![token]);
        of_labels.or_else(|| of_sites.map(|token| vec![token, MORE_SITES]))
    }

    /// Reads the sessions that have come from other regions lately.
    fn arrived(&self) -> Result<Scanned, ContentError> {
        let tenant = self.request.tenant;
        let mut scanned = Scanned::default();
        let mut bytes = 0;
        let mut from = begin(self.request.after);
        if let Some(begin) = from {
            scanned.moving = staged(self.view, SessionKey::new(tenant, begin), MAX_LIST)?;
        }
        while let Some(begin) = from {
            let page =
                recently_activated(self.view, SessionKey::new(tenant, begin), MAX_PAGE_RECORDS)?;
            let whole = page.len() == MAX_PAGE_RECORDS;
            from = None;
            for (session, record) in page {
                match record {
                    Some(record @ Record::Live(_)) => {
                        bytes += self.add_shown(session, record, &mut scanned)?;
                    }
                    Some(Record::Moved(_) | Record::Replica(_)) => scanned.moving.push(session),
                    Some(Record::Tombstone(_) | Record::Erased(_)) | None => {}
                }
                scanned.part.last = Some(session);
                if self.is_full(bytes, &mut scanned.part) {
                    scanned.part.more = true;
                    return Ok(scanned);
                }
                from = whole.then(|| session.next()).flatten();
            }
        }
        Ok(scanned)
    }

    /// Whether the part has reached a limit: of rows, of records that were read, or of bytes.
    pub(super) fn is_full(&self, bytes: usize, part: &mut Part) -> bool {
        let full = part.rows.len() >= self.request.limit || bytes >= MAX_PART_BYTES;
        full || part.scanned >= self.request.scan
    }

    /// Adds a session to the part if it is to be shown and matches the request. Returns the bytes of its summary.
    pub(super) fn add_shown(
        &self,
        session: SessionId,
        record: Record,
        scanned: &mut Scanned,
    ) -> Result<usize, ContentError> {
        scanned.part.scanned += 1;
        scanned.part.last = Some(session);
        let note = self.notes.get(&session);
        let note = note.filter(|note| note.is_same_history(&record));
        // The stored document is not that of the noted version. So the filter waits for the newest version instead.
        let note = note.filter(|note| {
            !(self.among.filters_sites(self.request)
                && note.live.as_deref().is_some_and(needs_document))
        });
        if note.is_some() {
            scanned.shown_acknowledged.extend(record.feed_position());
        }
        match shown(note, record) {
            Some(live) => self.add(session, &live, scanned),
            None => Ok(0),
        }
    }

    /// Adds a session in the version that is shown. Returns the bytes of its summary, or 0 if it is skipped or does not
    /// match.
    pub(super) fn add(
        &self,
        session: SessionId,
        live: &Live,
        scanned: &mut Scanned,
    ) -> Result<usize, ContentError> {
        let (request, part) = (self.request, &mut scanned.part);
        if !request.is_filtered() && part.skipped < request.skip {
            part.skipped += 1;
            return Ok(0);
        }
        scanned
            .changes
            .extend(live.feed_position.map(|it| (session, it)));
        let session_key = SessionKey::new(request.tenant, session);
        let key = content::load_key(self.view, self.keys, session_key)?;
        let summary = content::open_summary(&key, session_key, &live.summary)?;
        let matches = summary.is_in(request.scope.as_ref())
            && request.tag.iter().all(|tag| summary.tags.contains(tag))
            && request
                .name
                .as_ref()
                .is_none_or(|name| summary.name == *name);
        let lacks_prefix = matches!(self.among, Selection::Search(Search { prefix: Some(prefix), .. })
            if !summary.is_found_by(prefix));
        if !matches || lacks_prefix {
            return Ok(0);
        }
        let table = if self.opens_documents && lacks_table(live) {
            part.scanned += job_size(live.plain_bytes) / DOCUMENT_BYTES_PER_RECORD;
            Some(table_of_document(self.view, &key, session_key, live)?)
        } else {
            open_sites(&key, session_key, live.sharing())?
        };
        let unusable =
            unusable(live, table.as_ref(), self.now).filter(|_| summary.unique_name.is_some());
        if unusable.is_none() && self.among.seeks_unusable() {
            return Ok(0);
        }
        let sites = self.health(&key, session_key, live, table, part)?;
        let Some(health) = request.sites.select(sites) else {
            return Ok(0);
        };
        if part.skipped < request.skip {
            part.skipped += 1;
            return Ok(0);
        }
        let bytes = codec::encode(&(&summary, &health)).len();
        part.rows.push(Row {
            session,
            version: live.version,
            created: live.created,
            updated: live.updated,
            health: Added(health),
            expires: live.expires,
            last_used: Added(last_used(self.view, &key, session_key, live)?),
            expired: live.expires.is_some_and(|at| at <= self.now),
            unusable: Added(unusable),
            bytes: live.plain_bytes,
            summary,
        });
        Ok(bytes)
    }

    /// The health of all sites of a session. Only a filter opens the document if the table is partial.
    fn health(
        &self,
        key: &SealingKey,
        session_key: SessionKey,
        live: &Live,
        table: Option<SiteTable>,
        part: &mut Part,
    ) -> Result<Vec<(String, Health)>, ContentError> {
        let Some(table) = table else {
            return Ok(Vec::new());
        };
        let at = circumstances(live, self.now);
        if !table.is_partial() || !self.request.sites.is_set() {
            return Ok(table.health(at));
        }
        part.scanned += job_size(live.plain_bytes) / DOCUMENT_BYTES_PER_RECORD;
        let body = content::load_body(self.view, session_key)?;
        let sections = content::open_body(self.view, key, session_key, &body)?;
        table
            .health_of_all(&sections, at)
            .map_err(|_content| ContentError::Unreadable)
    }
}

/// About `count` ids of a tenant's next sessions that live here or are staged here, and the last id up to which the
/// shard was searched: `None` if there are no more.
pub(crate) fn ids(
    view: &impl StateRead,
    tenant: TenantId,
    after: Option<SessionId>,
    count: usize,
) -> Result<(Vec<SessionId>, Option<SessionId>), StateError> {
    let (mut ids, mut looked, mut read_to) = (Vec::new(), 0, None);
    let first = begin(after);
    let mut from = first;
    while let Some(begin) = from {
        let page = records(view, SessionKey::new(tenant, begin), None, MAX_PAGE_RECORDS)?;
        looked += page.len();
        read_to = page.last().map(|(session, _)| *session);
        read_to = read_to.filter(|_| page.len() == MAX_PAGE_RECORDS);
        let live = page.iter().filter(|(_, it)| matches!(it, Record::Live(_)));
        ids.extend(live.map(|(session, _)| *session));
        from = read_to.and_then(SessionId::next);
        if ids.len() >= count || looked >= MAX_ID_RECORDS {
            break;
        }
    }
    if let Some(first) = first {
        let arriving = staged(view, SessionKey::new(tenant, first), MAX_ID_RECORDS)?.into_iter();
        ids.extend(arriving.filter(|id| read_to.is_none_or(|end| *id <= end)));
    }
    Ok((ids, read_to))
}
