//! Puts the commands of a group into log entries, and proposes them. Commands that arrive while an entry is in progress
//! share the next one.
//!
//! One task for each group takes the waiting commands, up to `limits::MAX_BATCH_COMMANDS` and
//! `limits::MAX_BATCH_BYTES`, and proposes them as one entry. One entry is in progress, and up to [`MAX_ENTRIES`] while
//! full batches wait. The next entry may wait a moment for the clients that the last one answered (see
//! [`batch_delay`]).
//!
//! Bulk commands (chunks of large documents) have entries of their own, one in progress at a time, so a small command
//! waits for one of them at most. While small commands arrive, each bulk entry is followed by a pause (see [`pause`]).
//!
//! Each command gets exactly one result: its outcome, "not appended" (`NotLeader`, `Busy`), or `Unknown`. A command
//! that still waits at its deadline is taken back, and was not appended.

mod batch_delay;
mod kind;
mod pause;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use model::format::Format;
use model::id::NodeId;
use model::limits::{MAX_BATCH_BYTES, MAX_BATCH_COMMANDS};
use openraft::error::ClientWriteError;
use parking_lot::Mutex;
use spans::SpanContext;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep_until, timeout_at};

use self::batch_delay::BatchDelay;
pub(crate) use self::kind::{GroupKind, MetaKind, ShardKind};
use self::pause::pause_after;
use crate::format::ClusterFormat;
use crate::handle::Raft;
use crate::log_time::LogTime;
use crate::shard::ProposeError;
use crate::traced_entries::TracedEntries;
use crate::types::{Callback, WriteResult};

/// Maximum number of commands that wait for an entry.
const MAX_WAITING: usize = 8192;
/// Maximum size of the commands that wait for an entry, in bytes.
const MAX_WAITING_BYTES: usize = 32 << 20;
/// Maximum number of entries in progress. More than one only while full batches wait.
const MAX_ENTRIES: usize = 4;

/// The outcome of a command, or `None` for a tick.
type Answer<K> = Result<Option<<K as GroupKind>::Outcome>, ProposeError>;

struct Waiting<K: GroupKind> {
    /// `None` is a tick: it only advances log time.
    command: Option<K::Command>,
    weight: usize,
    /// Set by the proposer when it takes the command, or by the caller when it gives up: the first one decides.
    claimed: Arc<AtomicBool>,
    answer: oneshot::Sender<Answer<K>>,
    span: Option<SpanContext>,
}

struct Queues<K: GroupKind> {
    small: VecDeque<Waiting<K>>,
    bulk: VecDeque<Waiting<K>>,
    /// The size of all waiting commands. `small_bytes` is that of the small ones.
    bytes: usize,
    small_bytes: usize,
    /// Entries of small commands in progress.
    entries: usize,
    delay: BatchDelay,
    /// When the bulk entry in progress began.
    bulk_since: Option<Instant>,
    /// No bulk entry is proposed before this time.
    bulk_after: Option<Instant>,
    /// Whether small commands were proposed since the last bulk entry ended.
    shared: bool,
    closed: bool,
}

impl<K: GroupKind> Queues<K> {
    /// Whether small commands may be proposed now. If not, returns when they may, unless something changes before;
    /// `None` if only a change can help.
    fn may_propose_small(&self, now: Instant) -> Result<(), Option<Instant>> {
        if self.small.len() >= MAX_BATCH_COMMANDS || self.small_bytes >= MAX_BATCH_BYTES {
            return if self.entries < MAX_ENTRIES {
                Ok(())
            } else {
                Err(None)
            };
        }
        if self.entries > 0 || self.small.is_empty() {
            return Err(None);
        }
        match self.delay.wait_until(self.small.len(), now) {
            None => Ok(()),
            until => Err(until),
        }
    }

    /// When something may be proposed, unless something changes before.
    fn next(&self, now: Instant) -> Option<Instant> {
        let bulk = self.bulk_after.filter(|_| !self.bulk.is_empty());
        let small = self.may_propose_small(now).err().flatten();
        bulk.into_iter().chain(small).min()
    }
}

struct Shared<K: GroupKind> {
    queues: Mutex<Queues<K>>,
    /// Notified when something may have to be proposed, or the queue is closed.
    work: Notify,
}

/// Takes the commands of one group. Clones share the queue.
pub(crate) struct Proposer<K: GroupKind>(Arc<Shared<K>>);

impl<K: GroupKind> Clone for Proposer<K> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<K: GroupKind> Proposer<K> {
    /// An empty queue. [`Self::run`] proposes what is put into it.
    pub(crate) fn new() -> Self {
        let queues = Queues {
            small: VecDeque::new(),
            bulk: VecDeque::new(),
            bytes: 0,
            small_bytes: 0,
            entries: 0,
            delay: BatchDelay::default(),
            bulk_since: None,
            bulk_after: None,
            shared: false,
            closed: false,
        };
        Self(Arc::new(Shared {
            queues: Mutex::new(queues),
            work: Notify::new(),
        }))
    }

    /// Proposes a command, or a tick if there is none, and waits for its outcome.
    pub(crate) async fn propose(
        &self,
        command: Option<K::Command>,
        deadline: Instant,
    ) -> Answer<K> {
        let weight = command.as_ref().map_or(64, K::weight);
        let bulk = command.as_ref().is_some_and(K::is_bulk);
        let (answer, outcome) = oneshot::channel();
        let claimed = Arc::new(AtomicBool::new(false));
        let waiting = Waiting {
            command,
            weight,
            claimed: Arc::clone(&claimed),
            answer,
            span: spans::current(),
        };
        self.push(waiting, bulk)?;
        match timeout_at(deadline, outcome).await {
            Ok(Ok(answer)) => answer,
            // The group stopped after it took the command.
            Ok(Err(_gone)) => Err(ProposeError::Unknown),
            Err(_late) if !claimed.swap(true, Ordering::AcqRel) => Err(ProposeError::Busy),
            Err(_late) => Err(ProposeError::Unknown),
        }
    }

    fn push(&self, waiting: Waiting<K>, bulk: bool) -> Result<(), ProposeError> {
        let now = Instant::now();
        let mut queues = self.0.queues.lock();
        let full = queues.small.len() + queues.bulk.len() >= MAX_WAITING
            || queues.bytes + waiting.weight > MAX_WAITING_BYTES;
        if queues.closed {
            return Err(ProposeError::NotLeader { leader: None });
        }
        if full {
            return Err(ProposeError::Busy);
        }
        queues.bytes += waiting.weight;
        if bulk {
            queues.bulk.push_back(waiting);
        } else {
            queues.small_bytes += waiting.weight;
            queues.small.push_back(waiting);
            queues.delay.command_arrived(now);
        }
        let due = bulk
            || match queues.may_propose_small(now) {
                Ok(()) => true,
                // The first command wakes the proposer, which then sleeps until the delay ends. Later ones need not
                // wake it.
                Err(until) => until.is_some() && queues.small.len() == 1,
            };
        drop(queues);
        if due {
            self.0.work.notify_one();
        }
        Ok(())
    }

    /// Takes no more commands, and answers all waiting ones: they were not appended.
    pub(crate) fn close(&self) {
        let mut queues = self.0.queues.lock();
        queues.closed = true;
        let small = std::mem::take(&mut queues.small);
        let bulk = std::mem::take(&mut queues.bulk);
        queues.bytes = 0;
        queues.small_bytes = 0;
        drop(queues);
        self.0.work.notify_one();
        refuse(
            small.into_iter().chain(bulk).collect(),
            &ProposeError::NotLeader { leader: None },
        );
    }

    /// Proposes waiting commands until the group stops.
    pub(crate) async fn run(
        &self,
        raft: Raft,
        time: Arc<LogTime>,
        format: Arc<ClusterFormat>,
        traced: Arc<TracedEntries>,
    ) {
        loop {
            let Some(batch) = self.take() else {
                let pause = {
                    let queues = self.0.queues.lock();
                    if queues.closed {
                        return;
                    }
                    queues.next(Instant::now())
                };
                tokio::select! {
                    biased;
                    () = self.0.work.notified() => {}
                    () = until(pause) => {}
                }
                continue;
            };
            let Some(log_time) = time.next() else {
                let leader = raft.current_leader().await.map(NodeId);
                batch.entry.finish();
                refuse(batch.waiting, &ProposeError::NotLeader { leader });
                continue;
            };
            let Batch { waiting, entry } = batch;
            let parents: Vec<_> = waiting.iter().filter_map(|one| one.span).collect();
            let (commands, answers) = split(waiting);
            let data = K::entry(K::format(&format), log_time, commands).encode();
            if !parents.is_empty() && format.applied() >= Format::TRACES {
                traced.propose(&data, parents);
            }
            let done = Callback::new(move |result: WriteResult| {
                drop(entry);
                answer::<K>(answers, result);
            });
            if raft.client_write_ff(data, Some(done)).await.is_err() {
                self.close();
                return;
            }
        }
    }

    /// The next batch, if one may be proposed now.
    fn take(&self) -> Option<Batch<K>> {
        let mut queues = self.0.queues.lock();
        let queues = &mut *queues;
        let now = Instant::now();
        let may = queues.may_propose_small(now).is_ok();
        let mut waiting = Vec::new();
        let mut bytes = 0;
        while may && waiting.len() < MAX_BATCH_COMMANDS {
            let Some(first) = queues.small.front() else {
                break;
            };
            if !waiting.is_empty() && bytes + first.weight > MAX_BATCH_BYTES {
                break;
            }
            let Some(first) = queues.small.pop_front() else {
                break;
            };
            queues.bytes -= first.weight;
            queues.small_bytes -= first.weight;
            if !first.claimed.swap(true, Ordering::AcqRel) {
                bytes += first.weight;
                waiting.push(first);
            }
        }
        if !waiting.is_empty() {
            queues.entries += 1;
            queues.shared = true;
            return Some(self.batch(waiting, now, false));
        }
        if queues.bulk_since.is_some() || queues.bulk_after.is_some_and(|after| now < after) {
            return None;
        }
        queues.bulk_after = None;
        loop {
            let first = queues.bulk.pop_front()?;
            queues.bytes -= first.weight;
            // If the caller is gone, its write has ended, and the chunk would only waste space.
            if !first.answer.is_closed() && !first.claimed.swap(true, Ordering::AcqRel) {
                queues.bulk_since = Some(now);
                return Some(self.batch(vec![first], now, true));
            }
        }
    }

    fn batch(&self, waiting: Vec<Waiting<K>>, since: Instant, bulk: bool) -> Batch<K> {
        let entry = InProgress {
            shared: Arc::clone(&self.0),
            commands: waiting.len(),
            since,
            bulk,
        };
        Batch { waiting, entry }
    }
}

struct Batch<K: GroupKind> {
    waiting: Vec<Waiting<K>>,
    entry: InProgress<K>,
}

/// An entry in progress. When it is dropped, the next one may be proposed.
struct InProgress<K: GroupKind> {
    shared: Arc<Shared<K>>,
    commands: usize,
    since: Instant,
    bulk: bool,
}

impl<K: GroupKind> InProgress<K> {
    fn finish(self) {
        drop(self);
    }
}

impl<K: GroupKind> Drop for InProgress<K> {
    fn drop(&mut self) {
        let mut queues = self.shared.queues.lock();
        let now = Instant::now();
        if self.bulk {
            let took = queues.bulk_since.take().map(|since| now - since);
            queues.bulk_after = took
                .filter(|_| std::mem::take(&mut queues.shared))
                .map(|took| now + pause_after(took, queues.bulk.len()));
        } else {
            queues.entries -= 1;
            let (waiting, took) = (queues.small.len(), now - self.since);
            queues
                .delay
                .entry_answered(self.commands, waiting, took, now);
        }
        drop(queues);
        self.shared.work.notify_one();
    }
}

/// Waits until `pause` ends. Waits for ever if there is none.
async fn until(pause: Option<Instant>) {
    match pause {
        Some(end) => sleep_until(end).await,
        None => std::future::pending().await,
    }
}

/// The callers that wait for an entry, and whether each has a command in it.
type Answers<K> = Vec<(bool, oneshot::Sender<Answer<K>>)>;

fn split<K: GroupKind>(waiting: Vec<Waiting<K>>) -> (Vec<K::Command>, Answers<K>) {
    let mut commands = Vec::with_capacity(waiting.len());
    let mut answers = Vec::with_capacity(waiting.len());
    for one in waiting {
        answers.push((one.command.is_some(), one.answer));
        commands.extend(one.command);
    }
    (commands, answers)
}

// In the next two functions, a caller that no longer waits is no error.

fn refuse<K: GroupKind>(waiting: Vec<Waiting<K>>, error: &ProposeError) {
    for one in waiting {
        one.claimed.store(true, Ordering::Release);
        drop(one.answer.send(Err(error.clone())));
    }
}

fn answer<K: GroupKind>(answers: Answers<K>, result: WriteResult) {
    match result {
        Ok(response) => {
            let mut outcomes = K::outcomes(response.data).into_iter();
            for (has_command, answer) in answers {
                let outcome = if has_command { outcomes.next() } else { None };
                drop(answer.send(Ok(outcome)));
            }
        }
        Err(error) => {
            let error = match error {
                // The entry was not appended, so the caller may try another node.
                ClientWriteError::ForwardToLeader(forward) => ProposeError::NotLeader {
                    leader: forward.leader_id.map(NodeId),
                },
                ClientWriteError::LogEntryDiscarded(_)
                | ClientWriteError::ChangeMembershipError(_)
                | ClientWriteError::PreconditionFailed(_) => ProposeError::Unknown,
            };
            for (_, answer) in answers {
                drop(answer.send(Err(error.clone())));
            }
        }
    }
}
