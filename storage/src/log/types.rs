//! The basic types of the log.
//!
//! Payloads are opaque here. The ids are those of Raft, without types of openraft.

use std::{fmt, io};

use bytes::Bytes;

/// Called once, when the operation is durable or has failed permanently.
///
/// It runs on the log's writer thread, in the order of the operations of all groups. It must return immediately.
pub type Callback = Box<dyn FnOnce(io::Result<()>) + Send>;

/// The id of an entry: the term and node of the leader that created it, and its index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogId {
    /// The leader's term.
    pub term: u64,
    /// The leader's node id.
    pub node: u64,
    /// The position in the group's log.
    pub index: u64,
}

/// One entry of a group's log.
#[derive(Clone, PartialEq, Eq)]
pub struct Entry {
    /// The id of the entry.
    pub id: LogId,
    /// The content, which is opaque here.
    pub payload: Bytes,
}

/// A vote of this node in a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Vote {
    /// The term voted in.
    pub term: u64,
    /// The candidate voted for.
    pub node: u64,
    /// Whether a quorum has granted it.
    pub committed: bool,
}

/// The first and last log id of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LogState {
    /// The last entry; without entries, the last purged one.
    pub last: Option<LogId>,
    /// The last purged entry. All entries up to it are removed.
    pub purged: Option<LogId>,
}

impl LogId {
    /// The id of the entry at `index` that `node` made as the leader of `term`.
    #[must_use]
    pub const fn new(term: u64, node: u64, index: u64) -> Self {
        Self { term, node, index }
    }

    /// Whether the same leader created both entries.
    pub(crate) fn same_leader(&self, other: &Self) -> bool {
        (self.term, self.node) == (other.term, other.node)
    }
}

impl fmt::Display for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.term, self.node, self.index)
    }
}

impl fmt::Debug for Entry {
    /// The payload may hold a session: only its length is shown.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Entry({}, {} bytes)", self.id, self.payload.len())
    }
}
