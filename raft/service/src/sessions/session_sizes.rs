//! Allows more time for changes of large sessions.
//!
//! The request may be short, but the whole document is written anew. A node with a replica of the session knows its
//! size. Another node asks for the size after a slow try, allows more time for the next one, and remembers the size.

use std::sync::Arc;
use std::time::Duration;

use interface::{WriteOp, WriteReply, WriteRequest};
use model::id::{SessionId, SessionKey};
use model::limits::MAX_DOCUMENT_BYTES;
use model::lru::Lru;
use model::shard::{Record, stored_versions};
use model::time::UnixMillis;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use crate::error::TryError;
use crate::node::local_node::LocalNode;
use crate::node::view::View;
use crate::regions::homes::Homes;
use crate::routing::router::Router;
use crate::routing::shards::Shard;
use crate::routing::wire::payloads::PartRequest;
use crate::routing::wire::{Reply, Request};
use crate::sessions::documents::Documents;

/// Documents of this size and more are remembered.
const LARGE_BYTES: usize = 1 << 20;
/// Remembered sessions, at most.
const MAX_SESSIONS: usize = 10_000;
/// A write gets one more second for this many bytes of the stored document, as it does for its own body.
const BYTES_PER_SECOND: usize = 1 << 20;
/// The longest time for a write.
const LONGEST_WRITE: Duration = Duration::from_mins(1);
/// How long another node may take to say how large a document is.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// Sizes of large documents, for sessions without a replica on this node.
#[derive(Default)]
pub(crate) struct LargeSessions(Mutex<Lru<SessionId, usize, MAX_SESSIONS>>);

impl LargeSessions {
    /// Bytes of a session's document if it is known to be large, else 0.
    pub(crate) fn bytes_of(&self, session: SessionId) -> usize {
        self.0.lock().get(&session).copied().unwrap_or(0)
    }

    fn learn(&self, session: SessionId, bytes: usize) {
        let mut known = self.0.lock();
        if bytes < LARGE_BYTES {
            known.remove(&session);
        } else {
            known.insert(session, bytes);
        }
    }
}

/// Whether a request takes longer if the stored document is large: it writes the document anew, or waits for writes
/// that do.
const fn depends_on_size(op: &WriteOp) -> bool {
    !matches!(op, WriteOp::Create(_) | WriteOp::CreateV1(_))
}

/// The time for one write.
pub(crate) struct WriteTime {
    arrived: UnixMillis,
    begun: Instant,
    /// Without the extra time for the stored document.
    time: Duration,
    /// When the time is over.
    pub(crate) deadline: Instant,
    /// Bytes of the stored document, as far as known.
    pub(crate) stored: usize,
    /// Whether another node has answered how large the stored document is.
    is_size_asked: bool,
}

impl WriteTime {
    /// The time that the request itself has. `arrived` and `begun` are the same moment on two clocks.
    pub(crate) fn new(request: &WriteRequest, arrived: UnixMillis, begun: Instant) -> Self {
        let time = request.not_after.since(arrived);
        Self {
            arrived,
            begun,
            time,
            deadline: begun + time,
            stored: 0,
            is_size_asked: false,
        }
    }

    /// Adds time for a stored document of this many bytes. The request may be applied until that time is over.
    pub(crate) fn allow(&mut self, request: &mut WriteRequest, bytes: usize) {
        self.stored = bytes;
        let more = u64::try_from(bytes / BYTES_PER_SECOND).unwrap_or(u64::MAX);
        if more == 0 {
            return;
        }
        let longest = LONGEST_WRITE.max(self.time);
        let time = self.time.saturating_add(Duration::from_secs(more));
        let time = time.min(longest);
        self.deadline = self.begun + time;
        request.not_after = self.arrived.plus(time);
    }
}

/// Knows which sessions are large, so that their requests get more time.
pub(crate) struct SessionSizes {
    node: Arc<LocalNode>,
    router: Arc<Router>,
    homes: Arc<Homes>,
    documents: Arc<Documents>,
    pub(crate) large_sessions: LargeSessions,
}

impl SessionSizes {
    pub(crate) fn new(
        node: &Arc<LocalNode>,
        router: &Arc<Router>,
        homes: &Arc<Homes>,
        documents: &Arc<Documents>,
    ) -> Self {
        Self {
            node: Arc::clone(node),
            router: Arc::clone(router),
            homes: Arc::clone(homes),
            documents: Arc::clone(documents),
            large_sessions: LargeSessions::default(),
        }
    }

    /// Bytes of the stored document that a request changes, as far as this node knows without asking, else 0.
    pub(crate) fn known_size(&self, request: &WriteRequest) -> usize {
        if !depends_on_size(&request.op) {
            return 0;
        }
        if matches!(request.op, WriteOp::Rollback(_)) {
            let largest = self
                .largest_version(request)
                .and_then(|bytes| bytes.try_into().ok());
            return largest.unwrap_or(MAX_DOCUMENT_BYTES);
        }
        // A cached document need not be read.
        let key = SessionKey::new(request.tenant, request.session);
        if let Some(bytes) = self.documents.cache.bytes_of(&key) {
            return bytes;
        }
        match self.size_here(request) {
            Ok(Some(bytes)) => usize::try_from(bytes).unwrap_or(usize::MAX),
            _ => self.large_sessions.bytes_of(request.session),
        }
    }

    /// Bytes of the session's largest stored version, if this node has it. A rollback may write that one.
    fn largest_version(&self, request: &WriteRequest) -> Option<u64> {
        let (links, key) = (
            self.node.links().ok()?,
            SessionKey::new(request.tenant, request.session),
        );
        let local = links
            .directory
            .local_replica(self.homes.group_of(&links, key.session).ok()?)?;
        let view = View::of(&local).ok()?;
        let Record::Live(live) = Record::load(&view, key.tenant, key.session).ok()?? else {
            return None;
        };
        let versions = stored_versions(&view, key, &live, local.log_time()).ok()?;
        versions.iter().map(|stored| stored.plain_bytes).max()
    }

    fn size_here(&self, request: &WriteRequest) -> Result<Option<u64>, TryError> {
        let links = self.node.links()?;
        let Ok(group) = self.homes.group_of(&links, request.session) else {
            return Ok(None);
        };
        let Some(local) = links.directory.local_replica(group) else {
            return Ok(None);
        };
        let key = SessionKey::new(request.tenant, request.session);
        let record = Record::load_shared(&View::of(&local)?, key)?;
        Ok(Some(match record {
            Some(Record::Live(live)) => live.plain_bytes,
            _ => 0,
        }))
    }

    /// Asks another node for the size of the document that a slow request changes. Does nothing if the size is
    /// known, or was answered before.
    pub(crate) async fn ask_size(
        &self,
        request: &WriteRequest,
        time: &mut WriteTime,
    ) -> Option<usize> {
        if time.is_size_asked || time.stored > 0 || !depends_on_size(&request.op) {
            return None;
        }
        let asked = timeout_at(time.deadline, self.ask_for_size(request));
        let bytes = asked.await.ok()?.ok()?;
        time.is_size_asked = true;
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        self.large_sessions.learn(request.session, bytes);
        Some(bytes)
    }

    async fn ask_for_size(&self, request: &WriteRequest) -> Result<u64, TryError> {
        if let Some(bytes) = self.size_here(request)? {
            return Ok(bytes);
        }
        let (links, session) = (self.node.links()?, request.session);
        let group = self
            .homes
            .find_group(&links, SessionKey::new(request.tenant, session))
            .await?;
        let part = PartRequest {
            tenant: request.tenant,
            after: session.previous(),
            skip: 0,
            limit: 1,
            tag: None,
            name: None,
            scope: None,
            sites: model::tagged::Added::default(),
            scan: 1,
            timeout: QUERY_TIMEOUT,
        };
        let deadline = Instant::now() + QUERY_TIMEOUT;
        let shard = Shard::of_session(&links, session, group.region().unwrap_or(self.node.region))?;
        let asked = |_| Request::List(part.clone()).in_slots(shard.slots);
        let rows = match self
            .router
            .ask_replicas(&links, shard.group, asked, deadline)
            .await?
        {
            Reply::Listed(part) => part.rows,
            _ => Vec::new(),
        };
        let row = rows.into_iter().find(|row| row.session == session);
        Ok(row.map_or(0, |row| row.bytes))
    }

    /// Remembers the size of a written document.
    pub(crate) fn learn_size(&self, reply: &WriteReply) {
        if let Some(stored) = &reply.stored {
            self.large_sessions
                .learn(reply.session, stored.sections.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use model::codec::Blob;
    use model::id::{RequestId, TenantId};

    use super::*;

    fn request(op: WriteOp) -> WriteRequest {
        let key = SessionKey::new(TenantId(1), SessionId::from_bytes([1; 16]));
        WriteRequest::new(key, RequestId([2; 16]), UnixMillis(11_000), op)
    }

    #[tokio::test]
    async fn a_change_of_a_large_document_has_more_time_and_at_most_a_minute() {
        let (arrived, begun) = (UnixMillis(1_000), Instant::now());
        let mut patch = request(WriteOp::Patch(Blob::default()));
        let mut time = WriteTime::new(&patch, arrived, begun);
        for (mebibytes, seconds) in [(0, 10), (32, 42), (50, 60), (500, 60)] {
            time.allow(&mut patch, mebibytes << 20);
            assert_eq!(time.deadline, begun + Duration::from_secs(seconds));
            assert_eq!(patch.not_after, UnixMillis(1_000 + 1_000 * seconds));
        }
    }

    #[test]
    fn only_large_documents_are_remembered() {
        let (large, session) = (LargeSessions::default(), SessionId::from_bytes([1; 16]));
        for (bytes, known) in [(1000, 0), (50 << 20, 50 << 20), (1000, 0)] {
            large.learn(session, bytes);
            assert_eq!(large.bytes_of(session), known);
        }
    }
}
