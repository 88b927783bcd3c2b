//! Exports a group for a backup.
//!
//! An export shows one state of the group, however long it takes and whatever is written meanwhile. Only the piece that
//! is being sent is in memory. Content leaves as it is sealed, and keys leave wrapped by the master key (`wrap.rs`).
//!
//! Shards are exported one after another, and sessions move between them meanwhile. So an export also names the new
//! regions of sessions that left its shard since a given time ([`ExportRequest::moved_since`]). The backup then asks
//! these regions for these sessions alone ([`ExportRequest::only`]).
//!
//! Shards also split meanwhile. So an export names the slots of its state, and the backup continues after them.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use interface::Failure;
use model::backup::{ExportRequest, Frame};
use model::codec::{self, Blob};
use model::id::{GroupId, SessionKey, TenantId};
use model::shard::split::SplitState;
use model::shard::{self, Live, Location, Moved, Record, ShardHead, TenantKeys};
use model::state::{Key, StateError, StateRead as _};
use model::time::UnixMillis;
use tokio::time::{Instant, sleep_until};

use super::ledgers::LedgerReader;
use super::read_ahead::ReadAhead;
use super::{Backups, PIECE_BYTES, STEP_TIMEOUT, WORK_BYTES};
use crate::Service;
use crate::encryption::content::ContentError;
use crate::encryption::keys::KeyRing;
use crate::error::{NotReadyReason, TryError};
use crate::node::view::View;

/// Records that are read at a time.
const PAGE_RECORDS: usize = 256;

/// On a busy node, an export pauses after each piece for this many times as long as the piece took.
const PAUSE_FACTOR: u32 = 3;
/// A node is busy while its serving threads use at least `1 / BUSY_DIVISOR` of a CPU.
const BUSY_DIVISOR: u32 = 4;

/// A group's content, piece by piece.
pub struct Export {
    backups: Arc<Backups>,
    view: View,
    /// The state that has the keys of tenants and sessions: the same view, or the directory for the meta group.
    key_rows: Arc<ReadAhead<View>>,
    request: ExportRequest,
    next: Next,
    /// Live sessions that were exported so far.
    sessions: u64,
    /// When the next piece may begin. See [`PAUSE_FACTOR`].
    paused_until: Option<Instant>,
}

/// Where an export continues.
enum Next {
    Tenants(Option<TenantId>),
    Sessions(SessionKey),
    /// The position in [`ExportRequest::only`] with which to continue.
    Selected(usize),
    Ledgers(Box<LedgerReader>),
    Over,
}

/// A piece of an export.
struct Piece {
    bytes: Vec<u8>,
    next: Next,
    /// Live sessions in the piece.
    sessions: u64,
}

impl Service {
    /// Exports a group as it is now. An export of the meta group has plans, tenants, and the API keys that this region
    /// has.
    ///
    /// # Errors
    /// If this node has no replica of the group, or cannot bring it up to date.
    pub fn export(
        &self,
        group: GroupId,
        request: ExportRequest,
    ) -> BoxFuture<'_, Result<Export, Failure>> {
        Box::pin(async move {
            let export = self.parts.backups.export(group, &request).await;
            let (view, mut next) = export.map_err(|error| error.into_failure(false))?;
            if request.only.is_some() && matches!(next, Next::Sessions(_)) {
                next = Next::Selected(0);
            }
            let key_rows = if group == GroupId::Meta {
                let directory = self.parts.backups.node.directory();
                let view = directory.and_then(|directory| View::of(&directory));
                view.map_err(|error| error.into_failure(false))?
            } else {
                view.clone()
            };
            Ok(Export {
                key_rows: Arc::new(ReadAhead::new(key_rows)),
                backups: Arc::clone(&self.parts.backups),
                view,
                request,
                next,
                sessions: 0,
                paused_until: None,
            })
        })
    }
}

impl Export {
    /// The next piece. `None` at the end, and after an error.
    ///
    /// # Errors
    /// If the state cannot be read.
    pub fn next_piece(&mut self) -> BoxFuture<'_, Result<Option<Vec<u8>>, Failure>> {
        Box::pin(async move {
            if let Some(until) = self.paused_until {
                sleep_until(until).await;
            }
            let (begun, served) = (Instant::now(), serving_time());
            let piece = match std::mem::replace(&mut self.next, Next::Over) {
                Next::Over => return Ok(None),
                // `pspd` before version 0.3.0 never sets `since`, and cannot read the keys of names.
                Next::Tenants(after) => {
                    let (meta, with_names) = (self.view.clone(), self.request.since.is_some());
                    let keys = Arc::clone(&self.key_rows);
                    let read = self.backups.tenants_after(meta, keys, after, with_names);
                    read.await.map(|(bytes, last)| Piece {
                        bytes,
                        next: last.map_or(Next::Over, |last| Next::Tenants(Some(last))),
                        sessions: 0,
                    })
                }
                Next::Sessions(from) => {
                    let reader = self.reader();
                    let read = move || reader.sessions_from(from);
                    let read = self.backups.node.worker_threads.run(WORK_BYTES, read).await;
                    read.and_then(|piece| Ok(piece?))
                }
                Next::Selected(from) => {
                    let (reader, all) = (self.reader(), self.request.only.clone());
                    let read = move || reader.only(&all.unwrap_or_default(), from);
                    let read = self.backups.node.worker_threads.run(WORK_BYTES, read).await;
                    read.and_then(|piece| Ok(piece?))
                }
                Next::Ledgers(mut reader) => {
                    let read = move || {
                        let mut bytes = Vec::new();
                        let has_more = reader.read(&mut bytes, PIECE_BYTES)?;
                        let next = if has_more {
                            Next::Ledgers(reader)
                        } else {
                            Next::Over
                        };
                        Ok::<_, StateError>(Piece {
                            bytes,
                            next,
                            sessions: 0,
                        })
                    };
                    let read = self.backups.node.worker_threads.run(WORK_BYTES, read).await;
                    read.and_then(|piece| Ok(piece?))
                }
            };
            let mut piece = piece.map_err(|error| error.into_failure(false))?;
            let took = begun.elapsed();
            let is_busy = serving_time().saturating_sub(served) * BUSY_DIVISOR >= took;
            self.paused_until = is_busy.then(|| Instant::now() + took * PAUSE_FACTOR);
            self.sessions += piece.sessions;
            if matches!(piece.next, Next::Over) {
                Frame::End(self.sessions).write(&mut piece.bytes);
            }
            self.next = piece.next;
            Ok(Some(piece.bytes))
        })
    }

    fn reader(&self) -> Reader {
        Reader {
            view: self.view.clone(),
            key_rows: Arc::clone(&self.key_rows),
            ring: Arc::clone(&self.backups.node.keys),
            since: self.request.since,
            moved_since: self.request.moved_since,
            tenant: None,
        }
    }
}

impl Backups {
    async fn export(
        &self,
        group: GroupId,
        request: &ExportRequest,
    ) -> Result<(View, Next), TryError> {
        if group == GroupId::Meta {
            let meta = self.node.meta()?;
            meta.barrier(STEP_TIMEOUT).await?;
            self.node.directory()?.barrier(STEP_TIMEOUT).await?;
            let view = meta.view();
            let view = view.map_err(|_closed| TryError::NotReady(NotReadyReason::Stale))?;
            return Ok((view.into(), Next::Tenants(None)));
        }
        let local = self.node.links()?.directory.local_replica(group);
        let local = local.ok_or(TryError::NotReady(NotReadyReason::Unreachable))?;
        local.barrier(STEP_TIMEOUT).await?;
        let view = View::of(&local)?;
        if let Some(known) = &request.ledgers {
            let reader = self.ledger_reader(&local, known).await?;
            return Ok((view, Next::Ledgers(Box::new(reader))));
        }
        Box::pin(self.book(group, &view)).await?;
        Ok((view, Next::Sessions(SessionKey::FIRST)))
    }
}

/// How long the threads that serve requests have worked so far.
fn serving_time() -> Duration {
    let metrics = tokio::runtime::Handle::current().metrics();
    (0..metrics.num_workers())
        .map(|worker| metrics.worker_total_busy_duration(worker))
        .sum()
}

/// The export continues after this session.
fn after(key: SessionKey) -> Next {
    key.next().map_or(Next::Over, Next::Sessions)
}

/// Reads sessions of a shard into pieces.
struct Reader {
    view: View,
    key_rows: Arc<ReadAhead<View>>,
    ring: Arc<KeyRing>,
    /// As in [`ExportRequest::since`].
    since: Option<UnixMillis>,
    /// As in [`ExportRequest::moved_since`].
    moved_since: Option<UnixMillis>,
    /// The tenant of the last session, and its keys.
    tenant: Option<(TenantId, TenantKeys)>,
}

impl Reader {
    /// A piece without sessions. The first one of an export begins with the shard's slots and log time.
    fn piece(&self, next: Next, is_first: bool) -> Result<Piece, ContentError> {
        let mut piece = Piece {
            bytes: Vec::with_capacity(PIECE_BYTES + PIECE_BYTES / 4),
            next,
            sessions: 0,
        };
        if is_first {
            if let Some(slots) = SplitState::load(&self.view)?.slots {
                Frame::Slots(slots).write(&mut piece.bytes);
            }
            Frame::LogTime(ShardHead::load(&self.view)?.log_time).write(&mut piece.bytes);
        }
        Ok(piece)
    }

    fn sessions_from(mut self, from: SessionKey) -> Result<Piece, ContentError> {
        let mut piece = self.piece(Next::Sessions(from), from == SessionKey::FIRST)?;
        while let Next::Sessions(SessionKey { tenant, session }) = piece.next {
            let page = self
                .view
                .scan(&Key::Session(tenant, session), PAGE_RECORDS)?;
            let is_last = page.len() < PAGE_RECORDS;
            for (key, value) in page {
                let Key::Session(tenant, session) = key else {
                    break;
                };
                let session_key = SessionKey::new(tenant, session);
                let record: Record = codec::decode(&value).map_err(StateError::from)?;
                self.add(session_key, record, &mut piece)?;
                piece.next = after(session_key);
                if piece.bytes.len() >= PIECE_BYTES {
                    return Ok(piece);
                }
            }
            if is_last {
                piece.next = Next::Over;
            }
        }
        Ok(piece)
    }

    /// The sessions that were asked for alone, from a position on. For a session that does not live here, its known
    /// location.
    fn only(mut self, all: &[SessionKey], from: usize) -> Result<Piece, ContentError> {
        let mut piece = self.piece(Next::Over, from == 0)?;
        let own = SplitState::load(&self.view)?.slots;
        for (place, key) in all.iter().enumerate().skip(from) {
            if piece.bytes.len() >= PIECE_BYTES {
                piece.next = Next::Selected(place);
                break;
            }
            if own.is_some_and(|own| !own.contains(key.session.slot())) {
                continue;
            }
            match Record::load(&self.view, key.tenant, key.session)? {
                Some(record @ (Record::Live(_) | Record::Erased(_))) => {
                    self.add(*key, record, &mut piece)?;
                }
                _ => {
                    let known = Location::of(&self.view, *key)?;
                    Frame::Located(key.tenant, key.session, known).write(&mut piece.bytes);
                }
            }
        }
        Ok(piece)
    }

    fn add(
        &mut self,
        key: SessionKey,
        record: Record,
        piece: &mut Piece,
    ) -> Result<(), ContentError> {
        let SessionKey { tenant, session } = key;
        let keys = match self.tenant.take().filter(|(known, _)| *known == tenant) {
            Some((_, keys)) => keys,
            None => TenantKeys::load(&self.key_rows, tenant)?,
        };
        if keys.erased.is_none() {
            match record {
                Record::Live(live) => self.add_live(&keys, key, live, piece)?,
                Record::Erased(_) => Frame::Erased(tenant, session).write(&mut piece.bytes),
                Record::Moved(away) => self.add_moved(key, away, piece),
                Record::Replica(copied) => self.add_moved(key, copied.pointer, piece),
                Record::Tombstone(_) => {}
            }
        }
        self.tenant = Some((tenant, keys));
        Ok(())
    }

    fn add_moved(
        &self,
        SessionKey { tenant, session }: SessionKey,
        away: Moved,
        piece: &mut Piece,
    ) {
        if self.moved_since.is_some_and(|since| away.since >= since) {
            let known = Location::Moved(away);
            Frame::Located(tenant, session, known).write(&mut piece.bytes);
        }
    }

    /// Adds a session's key, and its content unless that is older than [`ExportRequest::since`].
    fn add_live(
        &self,
        keys: &TenantKeys,
        session_key: SessionKey,
        live: Live,
        piece: &mut Piece,
    ) -> Result<(), ContentError> {
        let SessionKey { tenant, session } = session_key;
        piece.sessions += 1;
        let form = self.key_rows.get(&Key::WrappedKey(tenant, session))?;
        let form = form.ok_or(ContentError::Missing("a session's key"))?;
        let form = self.ring.wrap_for_transport(keys, session_key, &form)?;
        Frame::Key(tenant, session, form).write(&mut piece.bytes);
        if self
            .since
            .is_some_and(|since| !live.has_changed_since(since))
        {
            Frame::Unchanged(tenant, session, live.version).write(&mut piece.bytes);
            return Ok(());
        }
        let mut arrival = shard::backup_transfer(&self.view, session_key, live)?;
        let mut chunks = arrival.chunks();
        chunks.sort_unstable();
        chunks.dedup();
        for chunk in chunks {
            let data = self.view.get(&Key::Chunk(chunk))?;
            let data = Blob(data.ok_or(ContentError::Missing("a chunk"))?);
            Frame::Chunk(tenant, session, chunk, data).write(&mut piece.bytes);
        }
        arrival.key = Blob::default();
        Frame::Session(tenant, session, Box::new(arrival)).write(&mut piece.bytes);
        Ok(())
    }
}
