//! openraft's log storage: the entries of one group in the segment log, which all groups of a node share.
//!
//! It keeps openraft's rules:
//! - Entries can be read when `append` returns.
//! - Votes and appends go through one queue, in order.
//! - Each callback is called, also when the disk fails.
//! - `save_committed` syncs nothing.
//! - One read returns at most [`READ_BYTES`], except where openraft demands a whole range.
//!
//! An entry that cannot be decoded is damaged. It is an error, and never skipped.

use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use futures::{Stream, StreamExt, stream};
use model::format::Format;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::{OptionalSend, entry::RaftEntry};
use storage::log::GroupLog;
use tokio::sync::oneshot;

use crate::format::ClusterFormat;
use crate::traced_entries::TracedEntries;
use crate::types::{Entry, LogId, TypeConfig, Vote, log_id};
use crate::{entries, message};

/// How much of the log one read returns, in bytes. This is also the usual size of an append to a follower.
const READ_BYTES: usize = 1 << 20;

/// The log of one group. Clones are the same log.
#[derive(Clone)]
pub(crate) struct LogStore {
    log: GroupLog,
    /// Notes the format of new entries before they are written.
    format: Arc<ClusterFormat>,
    traced: Arc<TracedEntries>,
}

impl LogStore {
    /// The log of an opened group.
    pub(crate) const fn new(
        log: GroupLog,
        format: Arc<ClusterFormat>,
        traced: Arc<TracedEntries>,
    ) -> Self {
        Self {
            log,
            format,
            traced,
        }
    }

    fn read(&self, from: u64, end: u64, bytes: usize) -> io::Result<Vec<Entry>> {
        if from >= end {
            return Ok(Vec::new());
        }
        self.log
            .read(from, end, bytes)?
            .into_iter()
            .map(decode)
            .collect()
    }

    /// The first index of a range and the index after its last one, limited to the entries that exist.
    fn bounds(&self, range: &impl RangeBounds<u64>) -> (u64, u64) {
        let state = self.log.state();
        let first = state.purged.map_or(0, |id| id.index.saturating_add(1));
        let end = state.last.map_or(0, |id| id.index.saturating_add(1));
        let from = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(index) => index.saturating_add(1),
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };
        (from.max(first), to.min(end))
    }
}

impl std::fmt::Debug for LogStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LogStore")
            .field("state", &self.log.state())
            .finish()
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<Entry>>
    where
        RB: RangeBounds<u64> + Clone + std::fmt::Debug + OptionalSend,
    {
        let (mut from, end) = self.bounds(&range);
        let mut entries = Vec::new();
        while from < end {
            let part = self.read(from, end, READ_BYTES)?;
            let Some(last) = part.last() else {
                return Err(io::Error::other(format!("entry {from} is missing")));
            };
            from = last.index().saturating_add(1);
            entries.extend(part);
        }
        Ok(entries)
    }

    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + std::fmt::Debug + OptionalSend,
    {
        let (from, end) = self.bounds(&range);
        let part: std::vec::IntoIter<Entry> = Vec::new().into_iter();
        let state = (self.clone(), from, end, part);
        let first = from;
        let entries = stream::unfold(state, move |(store, mut from, end, mut part)| async move {
            if part.len() == 0 && from < end {
                // openraft collects the whole range before it applies an entry, which must not hold up the thread.
                if from > first {
                    tokio::task::yield_now().await;
                }
                match store.read(from, end, READ_BYTES) {
                    Ok(entries) if entries.is_empty() => {
                        let error = io::Error::other(format!("entry {from} is missing"));
                        return Some((Err(error), (store, end, end, part)));
                    }
                    Ok(entries) => part = entries.into_iter(),
                    Err(error) => return Some((Err(error), (store, end, end, part))),
                }
            }
            let entry = part.next()?;
            from = entry.index().saturating_add(1);
            Some((Ok(entry), (store, from, end, part)))
        });
        Box::pin(entries.fuse())
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start, end, READ_BYTES)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.log.vote().map(|vote| {
            let mut converted = Vote::new(vote.term, vote.node);
            converted.committed = vote.committed;
            converted
        }))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let state = self.log.state();
        Ok(LogState {
            last_log_id: state.last.map(raft_log_id),
            last_purged_log_id: state.purged.map(raft_log_id),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let vote = storage::log::Vote {
            term: vote.leader_id.term,
            node: vote.leader_id.node_id,
            committed: vote.committed,
        };
        let (done, saved) = oneshot::channel();
        // When the group stops, the receiver may be gone. That is no error.
        self.log
            .save_vote(vote, Box::new(move |result| drop(done.send(result))));
        saved
            .await
            .map_err(|_gone| io::Error::other("the log stopped"))?
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.log
            .save_committed(committed.as_ref().map(storage_log_id));
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.log.committed().map(raft_log_id))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let (mut format, mut spans) = (Format::OLDEST, Vec::new());
        let entries = entries
            .into_iter()
            .map(|entry| {
                format = format.max(entries::format_of(&entry.payload));
                self.traced.place(&entry);
                self.traced.begin("log append", &entry.log_id, &mut spans);
                storage::log::Entry {
                    id: storage_log_id(&entry.log_id),
                    payload: message::encode_payload(&entry.payload),
                }
            })
            .collect();
        self.format.note(format).await;
        self.log.append_in_task(
            entries,
            Box::new(move |result| {
                drop(spans);
                callback.io_completed(result);
            }),
        );
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        // If syncing the truncation fails, the next append in the queue fails too.
        self.log
            .truncate_after(last.map(|id| id.index), Box::new(log_truncation_error));
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.log.purge(storage_log_id(&upto));
        Ok(())
    }
}

fn log_truncation_error(result: io::Result<()>) {
    if let Err(error) = result {
        tracing::error!(%error, "log could not be truncated");
    }
}

const fn raft_log_id(id: storage::log::LogId) -> LogId {
    log_id(id.term, id.node, id.index)
}

/// The storage crate's form of a log id.
pub(crate) const fn storage_log_id(id: &LogId) -> storage::log::LogId {
    storage::log::LogId::new(id.leader_id.term, id.leader_id.node_id, id.index)
}

/// Decodes a stored entry.
pub(crate) fn decode(entry: storage::log::Entry) -> io::Result<Entry> {
    let log_id = raft_log_id(entry.id);
    let payload = message::decode_payload(entry.payload)
        .map_err(|bad| io::Error::new(io::ErrorKind::InvalidData, bad))?;
    Ok(Entry { log_id, payload })
}
