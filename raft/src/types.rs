//! Fixes openraft's type parameters, and gives its types short names.
//!
//! Nothing outside this crate uses these types. What is stored and sent has its own encoding (`message.rs`). Node ids
//! are plain numbers here, and [`model::id::NodeId`] everywhere else.

use std::fmt;

use bytes::Bytes;
use model::meta::MetaOutcome;
use model::shard::Outcome;
use openraft::OptionalSend;

/// The consensus types of every group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TypeConfig;

impl openraft::RaftTypeConfig for TypeConfig {
    type D = EncodedEntry;
    type R = ApplyReply;
    type NodeId = u64;
    type Node = ();
    type Term = u64;
    type LeaderId = LeaderId;
    type Vote = Vote;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<u64, ()>;
    type Payload = Payload;
    type Entry = Entry;
    type AsyncRuntime = crate::runtime::Runtime;
    type Responder<T>
        = Callback<T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = openraft::AnyError;
}

/// A leadership: the term and the leader.
pub(crate) type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;
/// The position of an entry: its leadership and its index.
pub(crate) type LogId = openraft::LogId<LeaderId>;
/// The newest leadership that a replica has accepted, as a voter or as a follower. It is `committed` once a quorum has
/// voted for it.
pub(crate) type Vote = openraft::Vote<LeaderId>;
/// The content of an entry: none, a change of membership, or an [`EncodedEntry`].
pub(crate) type Payload = openraft::EntryPayload<EncodedEntry, Membership>;
/// One entry of a log.
pub(crate) type Entry = openraft::Entry<LeaderId, Payload>;
/// Voters and learners.
pub(crate) type Membership = openraft::Membership<u64, ()>;
/// A membership and the entry that made it.
pub(crate) type StoredMembership = openraft::StoredMembership<LeaderId, Membership>;
/// The last entry and the membership in a snapshot.
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<LeaderId, Membership>;
/// Entries for a follower.
pub(crate) type AppendRequest = openraft::raft::AppendEntriesRequest<TypeConfig>;
/// A follower's answer to them.
pub(crate) type AppendResult = openraft::raft::AppendResult<TypeConfig>;
/// The result of a proposal.
pub(crate) type WriteResult = openraft::raft::ClientWriteResult<TypeConfig>;

/// Why a call to another replica failed, in the form that openraft expects.
pub(crate) type RpcError = openraft::error::RPCError<TypeConfig>;

/// An encoded entry of a group's state machine: `ShardEntry` or `MetaEntry` in the model's codec. Cheap to clone.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct EncodedEntry(pub(crate) Bytes);

impl fmt::Debug for EncodedEntry {
    /// Shows only the length, because the content must not be logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl fmt::Display for EncodedEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// What `apply` returns to the proposer of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ApplyReply {
    /// The entry had no commands: blank, or a change of membership.
    None,
    /// One outcome for each command of a shard's entry.
    Shard(Vec<Outcome>),
    /// One outcome for each command of a meta entry.
    Meta(Vec<MetaOutcome>),
}

/// Passes the result of an entry to its proposer. It runs in openraft's task, so that no other task has to be woken.
pub(crate) struct Callback<T>(Box<dyn FnOnce(T) + Send>);

impl<T> Callback<T> {
    /// `done` must return quickly and must not wait. If the group stops, it is dropped without being called.
    pub(crate) fn new(done: impl FnOnce(T) + Send + 'static) -> Self {
        Self(Box::new(done))
    }
}

impl<T: OptionalSend + 'static> openraft::raft::responder::Responder<TypeConfig, T>
    for Callback<T>
{
    fn on_complete(self, result: T) {
        (self.0)(result);
    }
}

/// A log id from its three numbers.
pub(crate) const fn log_id(term: u64, node: u64, index: u64) -> LogId {
    LogId {
        leader_id: LeaderId {
            term,
            node_id: node,
        },
        index,
    }
}
