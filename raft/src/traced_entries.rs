//! The traced requests whose commands are in a replica's newest entries, so that appending and applying them get spans.
//!
//! They are kept in memory and sent beside the entries, so the log stores nothing of a trace. A follower that is far behind
//! adds no spans.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use model::id::GroupId;
use parking_lot::Mutex;
use spans::{Kind, Span, SpanContext, Value};

use crate::message::{BadMessage, Reader, Writer};
use crate::types::{EncodedEntry, Entry, LogId, Payload};

/// Of more traced entries than these, the oldest are forgotten.
const MAX_ENTRIES: usize = 256;
/// The same for those that are proposed. It is above the number of entries that a proposer has in progress.
const MAX_PROPOSED: usize = 8;

/// See the module.
#[derive(Debug)]
pub(crate) struct TracedEntries {
    group: GroupId,
    /// Entries that have no position yet. The address of their bytes tells them apart.
    proposed: Mutex<VecDeque<(EncodedEntry, Vec<SpanContext>)>>,
    placed: Mutex<BTreeMap<LogId, Vec<SpanContext>>>,
}

impl TracedEntries {
    pub(crate) fn new(group: GroupId) -> Self {
        Self {
            group,
            proposed: Mutex::default(),
            placed: Mutex::default(),
        }
    }

    /// Notes the spans that wait for an entry which this node proposes.
    pub(crate) fn propose(&self, data: &EncodedEntry, parents: Vec<SpanContext>) {
        let mut proposed = self.proposed.lock();
        if proposed.len() == MAX_PROPOSED {
            proposed.pop_front();
        }
        proposed.push_back((data.clone(), parents));
    }

    /// Notes the position that an entry has got, if it was proposed here.
    pub(crate) fn place(&self, entry: &Entry) {
        let (true, Payload::Normal(data)) = (spans::is_on(), &entry.payload) else {
            return;
        };
        let mut proposed = self.proposed.lock();
        let at = proposed
            .iter()
            .position(|(own, _)| own.0.as_ptr() == data.0.as_ptr());
        if let Some((_, parents)) = at.and_then(|at| proposed.remove(at)) {
            self.insert(entry.log_id, parents);
        }
    }

    fn insert(&self, id: LogId, parents: Vec<SpanContext>) {
        let mut placed = self.placed.lock();
        placed.insert(id, parents);
        if placed.len() > MAX_ENTRIES {
            placed.pop_first();
        }
    }

    /// Begins a span for each traced request in an entry.
    pub(crate) fn begin(&self, name: &'static str, id: &LogId, begun: &mut Vec<Span>) {
        if !spans::is_on() {
            return;
        }
        for parent in self.placed.lock().get(id).into_iter().flatten() {
            let mut span = Span::below(Some(*parent), name, Kind::Internal).in_group(self.group);
            span.set("psp.log.index", Value::Number(id.index));
            begun.push(span);
        }
    }

    /// An encoded append with the spans of its `entries` before it. `None` if none of them is traced.
    pub(crate) fn wrap(&self, entries: &[Entry], append: &[u8]) -> Option<Bytes> {
        if !spans::is_on() {
            return None;
        }
        let placed = self.placed.lock();
        let traced = entries
            .iter()
            .filter_map(|entry| placed.get_key_value(&entry.log_id));
        let traced: Vec<_> = traced.collect();
        if traced.is_empty() {
            return None;
        }
        let mut message = Writer::new(append.len() + 64 * traced.len());
        message.count(traced.len());
        for (id, parents) in traced {
            message.log_id(id);
            let parents: Vec<u8> = parents
                .iter()
                .flat_map(|parent| parent.to_bytes())
                .collect();
            message.bytes(&parents);
        }
        drop(placed);
        message.bytes(append);
        Some(message.finish())
    }

    /// Notes the spans in a message of [`Self::wrap`], and returns its append.
    pub(crate) fn unwrap(&self, message: Bytes) -> Result<Bytes, BadMessage> {
        let mut message = Reader::new(message)?;
        for _ in 0..message.count()? {
            let (id, bytes) = (message.log_id()?, message.bytes()?);
            let (mut parents, mut rest) = (Vec::new(), &bytes[..]);
            while let Some((parent, after)) = SpanContext::split_from(rest) {
                parents.push(parent);
                rest = after;
            }
            self.insert(id, parents);
        }
        let append = message.bytes()?;
        message.end().map(|()| append)
    }
}
