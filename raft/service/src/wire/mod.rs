//! The encoding of requests to the service on another node, and of the answers.
//!
//! A frame is: version (1 byte), length of the head (4 bytes, big-endian), head (`model::codec`), then the body as it
//! is: a client's document, or an answer's sections. So a large document is copied once and never decoded. Bytes that
//! do not decode are refused, and no bytes cause a panic.

use std::fmt;
use std::time::Duration;

use bincode::{Decode, Encode};
use bytes::{BufMut, Bytes, BytesMut};
use model::calendar::{Day, Month};
use model::codec::{self, Blob};
use model::document::{CleanReport, Sections};
use model::id::{GroupId, RegionId, SessionId, SessionKey, ShardId, TenantId, Version};
use model::limits::MAX_DOCUMENT_BYTES;
use model::meta::MasterKeyId;
use model::service::{
    ConflictSummary, ReadReply, ReadRequest, StoredSession, WriteOp, WriteReply, WriteRequest,
};
use model::shard::{
    Activation, AuditRecord, CallCounts, Command, DailyFigures, FeedProgress, LedgerHead,
    LedgerRecord, Location, MonthTotal, NameBinding, NameErasure, Outcome, Revision, TakeoverState,
};
use model::tenant::analytics::SessionAnalytics;
use model::tenant::{ApiKey, KeyHash, KeyId};
use model::time::UnixMillis;

use crate::client::body_bytes;
use crate::error::TryError;
use crate::list::{Part, PartRequest};
use crate::moves::MoveRequest;
use crate::names::{BindingRequest, NameCheck};

/// The version of the encoding that this build writes and reads.
const FORMAT: u8 = 8;
/// Bytes of a frame before its head.
const PREFIX_BYTES: usize = 5;
/// Most bytes of a body: the largest document, and what a gateway's conversion may add to it.
pub(super) const MAX_BODY_BYTES: usize = MAX_DOCUMENT_BYTES + 4 * 1024 * 1024;

/// A request to another node. Durations are the time that the node has for it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(super) enum Request {
    /// Carry out a write. The node must lead the group.
    Write(WriteRequest, Duration),
    /// Read a session. The request names its own timeout.
    Read(ReadRequest),
    /// Return how many live sessions the tenant has in the group.
    Count(TenantId, Duration),
    /// Return a group's part of a list.
    List(PartRequest),
    /// Put a command into the group's log. The node must lead the group, and the command may be repeated without
    /// further effect.
    Propose(Command, Duration),
    /// Bring the group's replica up to date, and query its state.
    Query(Query, Duration),
    /// A request that is not about a group.
    Node(NodeRequest),
    /// Move a session to another region. The node must lead the group.
    MoveSession(MoveRequest, Duration),
    /// Wait until the write with this version may be acknowledged. The node must lead the group.
    AwaitReplicated(SessionKey, Version, Duration),
    /// Return a group's part of a list, only of sessions that have come from other regions lately. Since format 10.
    ListArrived(PartRequest),
    /// Carry out a write by name. The node must lead the group. Since format 11.
    WriteNamed(WriteRequest, Box<NameCheck>, Duration),
    /// Return the binding of a name, after a swap for which the node must lead the group. Since format 11.
    Binding(BindingRequest, Duration),
    /// Read a session from the group's copy of it. The flag says that its home region does not answer. A program before
    /// 0.7.0 does not understand it, which counts as having no copy.
    ReadCopy(ReadRequest, bool),
}

/// A query of a group's state.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(super) enum Query {
    /// Activations of a tenant's sessions that are not in its ledger yet.
    Unbooked(TenantId),
    /// The figures of a month that its invoice counts.
    Month(TenantId, Month),
    /// Records of a ledger after a number, at most this many, and the ledger's head.
    Records(TenantId, u64, usize),
    /// The figures of a tenant's days, from the first day to the last.
    Days(TenantId, (Day, Day)),
    /// What gateways counted for a tenant, from the first day to the last.
    Calls(TenantId, (Day, Day)),
    /// The minutes of a month in which calls failed.
    BadMinutes(TenantId, Month),
    /// Statistics of a tenant's sessions.
    Analytics(TenantId),
    /// The older versions that are kept of a session.
    Revisions(TenantId, SessionId),
    /// Where a session lives.
    Location(TenantId, SessionId),
    /// An API key, by its hash.
    ApiKey(KeyHash),
    /// A tenant's API keys.
    ApiKeys(TenantId),
    /// Records of an audit log after a number, at most this many, and the log's head.
    Audit(TenantId, u64, usize),
    /// The number of the erasure of a session, or of a whole tenant.
    Erasure(TenantId, Option<SessionId>),
    /// The numbers of the keys that a tenant's sessions are under.
    TenantKeys(TenantId),
    /// Up to where the group has received the changes of another region's shard.
    FeedProgress(RegionId, ShardId),
    /// The number of the last change in the shard's feed.
    LastChange,
    /// The last loss of a region for which the shard has finished its takeover, and the number of the shard's last
    /// change.
    TakenOver(RegionId),
    /// How many copies of a tenant's sessions the shard has.
    ReplicaCount(TenantId),
    /// A session's conflicts.
    Conflicts(TenantId, SessionId),
    /// Where a session lives, once the successor region knows that it has left.
    LocationAfterMove(TenantId, SessionId),
    /// A tenant's sessions that have conflicts.
    Conflicting(TenantId),
    /// What was removed from the beginning of a tenant's audit log.
    AuditRemoved(TenantId),
    /// Bytes of the documents of a tenant's live sessions.
    LiveBytes(TenantId),
    /// Names of a tenant, to be sealed or opened with the name key that the directory of its ledger region has.
    Names(NamesQuery),
    /// About this many ids of a tenant's sessions after one, of those that live here or are staged here. Since format
    /// 10.
    Ids(TenantId, Option<SessionId>, usize),
    /// How far the bindings of names to a session are erased. Since format 11.
    NameErasure(SessionKey),
}

/// Names of a tenant that are to be sealed, or opened.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct NamesQuery {
    pub(super) tenant: TenantId,
    /// Whether the names are to be sealed. Otherwise, those that are sealed are opened.
    pub(super) seal: bool,
    pub(super) names: Vec<String>,
}

impl fmt::Debug for NamesQuery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} names of tenant {}", self.names.len(), self.tenant.0)
    }
}

/// The answer to a [`Query`].
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(super) enum QueryReply {
    Unbooked(Vec<Activation>),
    Month(MonthTotal),
    Records(Vec<LedgerRecord>, LedgerHead),
    Days(Vec<(Day, DailyFigures)>),
    Calls(Vec<(Day, CallCounts)>),
    /// Each minute, counted from 1970, with its successful calls and all its calls.
    BadMinutes(Vec<(u32, u64, u64)>),
    Analytics(Box<SessionAnalytics>),
    Revisions(Vec<(Version, Revision)>),
    Location(Location),
    ApiKeys(Vec<(KeyHash, ApiKey)>),
    Audit(Vec<AuditRecord>, LedgerHead),
    /// `None` if nothing was erased.
    Erasure(Option<u64>),
    TenantKeys(Vec<u32>),
    FeedProgress(FeedProgress),
    /// Also answers [`Query::ReplicaCount`], with the number of copies.
    LastChange(u64),
    TakenOver(TakeoverState, u64),
    Conflicts(Vec<ConflictSummary>),
    Conflicting(Vec<(SessionId, u32)>),
    AuditRemoved(LedgerHead),
    LiveBytes(u64),
    Names(Vec<String>),
    /// The ids, and the last id up to which the shard was searched: `None` if there are no more.
    Ids(Vec<SessionId>, Option<SessionId>),
    NameErasure(NameErasure),
}

/// A request to a node that is not about a group. The answer is a number, 0 where nothing else is said.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(super) enum NodeRequest {
    /// Bring this node's copies of tenants and API keys up to date.
    Sync(Duration),
    /// Refuse this API key from now on, because it was revoked.
    Deny(TenantId, KeyId, KeyHash),
    /// Give up the node's unused calls of a tenant for this day. Answers the number of calls.
    ReleaseCalls(TenantId, Day),
    /// Answers how many milliseconds ago the node last served the session to a client of its region: at least 1, and 0
    /// if it did not lately. Version 0.1.0 answers 1 instead of a time.
    LastServed(TenantId, SessionId),
    /// The regions that a tenant may use have changed.
    ResidencyChanged,
    /// Answers 1 if the node has this master key.
    HasMasterKey(MasterKeyId),
    /// Answers how many of these erasures have left the node's disk completely.
    PurgedErasures(Vec<(GroupId, u64)>),
    /// There is work on encryption keys in groups that the node leads.
    KeysChanged,
    /// Answers 1 if the node has served its region without a break, and no other region has taken over. Versions up to
    /// 0.3.0 do not understand this.
    KnowsRegionState,
}

/// The answer to a [`Request`].
#[derive(Clone, Debug)]
pub(super) enum Reply {
    /// Whether the write may be acknowledged already. If not, [`Request::AwaitReplicated`] waits for that.
    Written(Box<WriteReply>, bool),
    Read(ReadReply),
    Counted(u64),
    Listed(Part),
    Proposed(Outcome),
    Queried(QueryReply),
    Node(u32),
    Relocated(Version),
    Replicated,
    /// Also the ids of sessions that are staged here, or have left again.
    ListedArrived(Part, Vec<SessionId>),
    Binding(Option<NameBinding>),
    Failed(TryError),
}

/// Bytes that are not a frame of this version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a frame that this build knows")]
pub(super) struct NotUnderstood;

/// A [`StoredSession`] without its document.
#[derive(Encode, Decode)]
struct StoredHead {
    session: SessionId,
    version: Version,
    created: UnixMillis,
    updated: UnixMillis,
    expires: Option<UnixMillis>,
}

/// A [`WriteReply`] without its document.
#[derive(Encode, Decode)]
struct WrittenHead {
    session: SessionId,
    version: Version,
    stored: Option<StoredHead>,
    clean: Option<CleanReport>,
    replayed: bool,
    /// As in [`Reply::Written`].
    backed: bool,
}

/// A [`Reply`] without its body. The order of the variants is part of the encoding.
#[derive(Encode, Decode)]
enum ReplyHead {
    Written(WrittenHead),
    Found(StoredHead, Option<Duration>),
    Unchanged(Version, Option<Duration>),
    Counted(u64),
    Listed(Part),
    Proposed(Outcome),
    Queried(QueryReply),
    Node(u32),
    Failed(TryError),
    Relocated(Version),
    Replicated,
    ArrivedListed(Part, Vec<SessionId>),
    Binding(Option<NameBinding>),
}

fn frame(head: &Bytes, body: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(PREFIX_BYTES + head.len() + body.len());
    out.put_u8(FORMAT);
    out.put_u32(u32::try_from(head.len()).expect("heads are within MAX_VALUE_BYTES"));
    out.put_slice(head);
    out.put_slice(body);
    out.freeze()
}

fn unframe<T: Decode<()>>(frame: &Bytes) -> Result<(T, Bytes), NotUnderstood> {
    let &[format, a, b, c, d] = frame.first_chunk::<PREFIX_BYTES>().ok_or(NotUnderstood)?;
    let head =
        usize::try_from(u32::from_be_bytes([a, b, c, d])).map_err(|_too_large| NotUnderstood)?;
    let rest = frame.len() - PREFIX_BYTES;
    if format != FORMAT || head > rest || rest - head > MAX_BODY_BYTES {
        return Err(NotUnderstood);
    }
    let body = frame.slice(PREFIX_BYTES + head..);
    let head = codec::decode(&frame[PREFIX_BYTES..PREFIX_BYTES + head])
        .map_err(|_content| NotUnderstood)?;
    Ok((head, body))
}

/// The part of a write that is sent as the frame's body.
const fn body_of(op: &mut WriteOp) -> Option<&mut Blob> {
    match op {
        WriteOp::Create(body)
        | WriteOp::CreateV1(body)
        | WriteOp::Put(body)
        | WriteOp::Patch(body) => Some(body),
        WriteOp::Clean | WriteOp::Delete => None,
    }
}

impl Request {
    /// About how many bytes are copied to encode it.
    pub(super) fn weight(&self) -> usize {
        match self {
            Self::Write(request, _) | Self::WriteNamed(request, ..) => body_bytes(&request.op),
            Self::Propose(command, _) => command.weight(),
            Self::Read(_)
            | Self::ReadCopy(..)
            | Self::Count(..)
            | Self::List(_)
            | Self::Query(..)
            | Self::Node(_)
            | Self::MoveSession(..)
            | Self::ListArrived(_)
            | Self::Binding(..)
            | Self::AwaitReplicated(..) => 0,
        }
    }

    pub(super) fn encode(mut self) -> Bytes {
        let mut body = Blob::default();
        if let Self::Write(request, _) | Self::WriteNamed(request, ..) = &mut self
            && let Some(place) = body_of(&mut request.op)
        {
            body = std::mem::take(place);
        }
        frame(&codec::encode(&self), &body.0)
    }

    pub(super) fn decode(bytes: &Bytes) -> Result<Self, NotUnderstood> {
        let (mut request, body) = unframe::<Self>(bytes)?;
        if let Self::Write(request, _) | Self::WriteNamed(request, ..) = &mut request
            && let Some(place) = body_of(&mut request.op)
        {
            *place = Blob(body);
        } else if !body.is_empty() {
            return Err(NotUnderstood);
        }
        Ok(request)
    }
}

const fn head_of(stored: &StoredSession) -> StoredHead {
    StoredHead {
        session: stored.session,
        version: stored.version,
        created: stored.created,
        updated: stored.updated,
        expires: stored.expires,
    }
}

fn stored_of(head: &StoredHead, body: &Bytes) -> Result<StoredSession, NotUnderstood> {
    Ok(StoredSession {
        session: head.session,
        version: head.version,
        created: head.created,
        updated: head.updated,
        expires: head.expires,
        sections: Sections::decode(body).map_err(|_content| NotUnderstood)?,
    })
}

impl Reply {
    /// About how many bytes are copied to encode it.
    pub(super) fn weight(&self) -> usize {
        let stored = match self {
            Self::Written(reply, _) => reply.stored.as_ref(),
            Self::Read(ReadReply::Found { stored, .. }) => Some(&**stored),
            Self::Read(ReadReply::Unchanged { .. })
            | Self::Counted(_)
            | Self::Listed(_)
            | Self::Proposed(_)
            | Self::Queried(_)
            | Self::Node(_)
            | Self::Relocated(_)
            | Self::Replicated
            | Self::Binding(_)
            | Self::ListedArrived(..)
            | Self::Failed(_) => None,
        };
        stored.map_or(0, |stored| stored.sections.len())
    }

    pub(super) fn encode(self) -> Bytes {
        let (head, body) = match self {
            Self::Written(reply, backed) => {
                let body = reply.stored.as_ref().map(|stored| stored.sections.encode());
                let head = WrittenHead {
                    session: reply.session,
                    version: reply.version,
                    stored: reply.stored.as_ref().map(head_of),
                    clean: reply.clean,
                    replayed: reply.replayed,
                    backed,
                };
                (ReplyHead::Written(head), body)
            }
            Self::Read(ReadReply::Found { stored, staleness }) => (
                ReplyHead::Found(head_of(&stored), staleness),
                Some(stored.sections.encode()),
            ),
            Self::Read(ReadReply::Unchanged { version, staleness }) => {
                (ReplyHead::Unchanged(version, staleness), None)
            }
            Self::Counted(count) => (ReplyHead::Counted(count), None),
            Self::Listed(part) => (ReplyHead::Listed(part), None),
            Self::Proposed(outcome) => (ReplyHead::Proposed(outcome), None),
            Self::Queried(queried) => (ReplyHead::Queried(queried), None),
            Self::Node(number) => (ReplyHead::Node(number), None),
            Self::Relocated(version) => (ReplyHead::Relocated(version), None),
            Self::Replicated => (ReplyHead::Replicated, None),
            Self::ListedArrived(part, moving) => (ReplyHead::ArrivedListed(part, moving), None),
            Self::Binding(binding) => (ReplyHead::Binding(binding), None),
            Self::Failed(error) => (ReplyHead::Failed(error), None),
        };
        frame(&codec::encode(&head), &body.unwrap_or_default())
    }

    pub(super) fn decode(bytes: &Bytes) -> Result<Self, NotUnderstood> {
        let (head, body) = unframe::<ReplyHead>(bytes)?;
        Ok(match head {
            ReplyHead::Written(head) => {
                let stored = head.stored.map(|stored| stored_of(&stored, &body));
                let reply = WriteReply {
                    session: head.session,
                    version: head.version,
                    stored: stored.transpose()?,
                    clean: head.clean,
                    replayed: head.replayed,
                };
                Self::Written(Box::new(reply), head.backed)
            }
            ReplyHead::Found(head, staleness) => Self::Read(ReadReply::Found {
                stored: Box::new(stored_of(&head, &body)?),
                staleness,
            }),
            ReplyHead::Unchanged(version, staleness) => {
                Self::Read(ReadReply::Unchanged { version, staleness })
            }
            ReplyHead::Counted(count) => Self::Counted(count),
            ReplyHead::Listed(part) => Self::Listed(part),
            ReplyHead::Proposed(outcome) => Self::Proposed(outcome),
            ReplyHead::Queried(queried) => Self::Queried(queried),
            ReplyHead::Node(number) => Self::Node(number),
            ReplyHead::Relocated(version) => Self::Relocated(version),
            ReplyHead::Replicated => Self::Replicated,
            ReplyHead::ArrivedListed(part, moving) => Self::ListedArrived(part, moving),
            ReplyHead::Binding(binding) => Self::Binding(binding),
            ReplyHead::Failed(error) => Self::Failed(error),
        })
    }
}

#[cfg(test)]
mod tests;
