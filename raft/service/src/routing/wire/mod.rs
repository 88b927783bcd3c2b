//! The encoding of requests to the service on another node, and of the answers.
//!
//! A frame is: version (1 byte), length of the head (4 bytes, big-endian), head (`model::codec`), then the body as it
//! is: a client's document, or an answer's sections. So a large document is copied once and never decoded. Bytes that
//! do not decode are refused, and no bytes cause a panic.

pub(crate) mod encoded;
pub(crate) mod name_check;
pub(crate) mod payloads;
pub(crate) mod sharing;

pub(crate) use encoded::Encoded;

use std::time::Duration;

use bincode::{Decode, Encode};
use bytes::{BufMut, Bytes, BytesMut};
use document::{CleanReport, Sections};
use interface::{
    ReadReply, ReadRequest, StoredSession, WriteOp, WriteReply, WriteReport, WriteRequest,
};
use model::codec::{self, Blob};
use model::id::{SessionId, SessionKey, TenantId, Version};
use model::limits::MAX_DOCUMENT_BYTES;
use model::placement::SlotRange;
use model::shard::{Command, FormerSession, NameBinding, Outcome};
use model::tagged::Added;
use model::time::UnixMillis;
use name_check::NameCheck;
use payloads::{BindingRequest, MoveRequest, NameRecord, Part, PartRequest, body_bytes};
use sharing::Awaited;

use crate::error::{NotReadyReason, TryError};

/// The version of the encoding that this build writes and reads.
const FORMAT: u8 = 8;
/// Bytes of a frame before its head.
const PREFIX_BYTES: usize = 5;
/// Most bytes of a body: the largest document, and what a gateway's conversion may add to it.
pub(crate) const MAX_BODY_BYTES: usize = MAX_DOCUMENT_BYTES + 4 * 1024 * 1024;

/// A request to another node. Durations are the time that the node has for it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Request {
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
    /// Bring the group's replica up to date, and query its state: the query's number, the query, and the time for it.
    Query(Encoded),
    /// A request that is not about a group: its number, and the request.
    Node(Encoded),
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
    /// Wait for a session's lock or health. The node must lead the group. Since format 15.
    Await(SessionKey, Awaited, Duration),
    /// Answer another request about all sessions of the shard, if it has exactly these slots. Since format 15.
    InSlots(SlotRange, Encoded),
}

/// The answer to a [`Request`].
#[derive(Clone, Debug)]
pub(crate) enum Reply {
    /// The flag says whether the write may be acknowledged already. Only a node of release 0.7.0 or earlier answers
    /// `false`; [`Request::AwaitReplicated`] then waits for that.
    Written(Box<WriteReply>, bool),
    Read(ReadReply),
    Counted(u64),
    Listed(Part),
    Proposed(Outcome),
    Queried(Encoded),
    Node(u32),
    Relocated(Version),
    Replicated,
    /// Also the ids of sessions that are staged here, or have left again.
    ListedArrived(Part, Vec<SessionId>),
    Binding(NameRecord),
    /// Whether the event has occurred.
    Awaited(bool),
    Failed(TryError),
}

/// Bytes that are not a frame of this version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a frame that this build knows")]
pub(crate) struct NotUnderstood;

impl From<NotUnderstood> for TryError {
    fn from(_: NotUnderstood) -> Self {
        Self::NotReady(NotReadyReason::NotUnderstood)
    }
}

/// A [`StoredSession`] without its document.
#[derive(Encode, Decode)]
struct StoredHead {
    session: SessionId,
    version: Version,
    created: UnixMillis,
    updated: UnixMillis,
    /// Never set before format 15.
    lacks_answer: Added<bool>,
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
    report: Added<WriteReport>,
    /// As in [`Reply::Written`].
    backed: bool,
}

/// A [`Reply`] without its body. The order of the variants is part of the encoding.
#[derive(Encode, Decode)]
enum ReplyHead {
    Written(WrittenHead),
    Found(StoredHead, Option<Duration>),
    Unchanged(Version, Added<bool>, Option<Duration>),
    Counted(u64),
    Listed(Part),
    Proposed(Outcome),
    Queried(Encoded),
    Node(u32),
    Failed(TryError),
    Relocated(Version),
    Replicated,
    ArrivedListed(Part, Vec<SessionId>),
    Binding(Option<NameBinding>),
    /// Since format 15, before which no name has former sessions.
    BindingAndFormer(Option<NameBinding>, Vec<FormerSession>),
    Awaited(bool),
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
        WriteOp::Clean | WriteOp::Delete | WriteOp::Share(_) | WriteOp::Rollback(_) => None,
    }
}

impl Request {
    /// The request with the slots that it expects. Without them, it is for a shard that had no part in a split.
    pub(crate) fn in_slots(self, slots: Option<SlotRange>) -> Self {
        match slots {
            Some(slots) => Self::InSlots(slots, Encoded::new(0, &self)),
            None => self,
        }
    }

    /// The reverse of [`Self::in_slots`].
    pub(crate) fn take_slots(self) -> Result<(Self, Option<SlotRange>), NotUnderstood> {
        match self {
            Self::InSlots(slots, request) => Ok((request.value(0)?, Some(slots))),
            request => Ok((request, None)),
        }
    }

    /// About how many bytes are copied to encode it.
    pub(crate) fn weight(&self) -> usize {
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
            | Self::Await(..)
            | Self::InSlots(..)
            | Self::AwaitReplicated(..) => 0,
        }
    }

    pub(crate) fn encode(mut self) -> Bytes {
        let mut body = Blob::default();
        if let Self::Write(request, _) | Self::WriteNamed(request, ..) = &mut self
            && let Some(place) = body_of(&mut request.op)
        {
            body = std::mem::take(place);
        }
        frame(&codec::encode(&self), &body.0)
    }

    pub(crate) fn decode(bytes: &Bytes) -> Result<Self, NotUnderstood> {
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
        lacks_answer: Added(stored.lacks_answer),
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
        lacks_answer: head.lacks_answer.0,
    })
}

impl Reply {
    /// About how many bytes are copied to encode it.
    pub(crate) fn weight(&self) -> usize {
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
            | Self::Awaited(_)
            | Self::ListedArrived(..)
            | Self::Failed(_) => None,
        };
        stored.map_or(0, |stored| stored.sections.len())
    }

    pub(crate) fn encode(self) -> Bytes {
        let (head, body) = match self {
            Self::Written(reply, backed) => {
                let body = reply.stored.as_ref().map(|stored| stored.sections.encode());
                let head = WrittenHead {
                    session: reply.session,
                    version: reply.version,
                    stored: reply.stored.as_ref().map(head_of),
                    clean: reply.clean,
                    replayed: reply.replayed,
                    report: Added(reply.report),
                    backed,
                };
                (ReplyHead::Written(head), body)
            }
            Self::Read(ReadReply::Found { stored, staleness }) => (
                ReplyHead::Found(head_of(&stored), staleness),
                Some(stored.sections.encode()),
            ),
            Self::Read(ReadReply::Unchanged {
                version,
                lacks_answer,
                staleness,
            }) => (
                ReplyHead::Unchanged(version, Added(lacks_answer), staleness),
                None,
            ),
            Self::Counted(count) => (ReplyHead::Counted(count), None),
            Self::Listed(part) => (ReplyHead::Listed(part), None),
            Self::Proposed(outcome) => (ReplyHead::Proposed(outcome), None),
            Self::Queried(queried) => (ReplyHead::Queried(queried), None),
            Self::Node(number) => (ReplyHead::Node(number), None),
            Self::Relocated(version) => (ReplyHead::Relocated(version), None),
            Self::Replicated => (ReplyHead::Replicated, None),
            Self::ListedArrived(part, moving) => (ReplyHead::ArrivedListed(part, moving), None),
            Self::Binding(record) if record.former.is_empty() => {
                (ReplyHead::Binding(record.binding), None)
            }
            Self::Binding(record) => (
                ReplyHead::BindingAndFormer(record.binding, record.former),
                None,
            ),
            Self::Awaited(has_occurred) => (ReplyHead::Awaited(has_occurred), None),
            Self::Failed(error) => (ReplyHead::Failed(error), None),
        };
        frame(&codec::encode(&head), &body.unwrap_or_default())
    }

    pub(crate) fn decode(bytes: &Bytes) -> Result<Self, NotUnderstood> {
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
                    report: head.report.0,
                };
                Self::Written(Box::new(reply), head.backed)
            }
            ReplyHead::Found(head, staleness) => Self::Read(ReadReply::Found {
                stored: Box::new(stored_of(&head, &body)?),
                staleness,
            }),
            ReplyHead::Unchanged(version, Added(lacks_answer), staleness) => {
                Self::Read(ReadReply::Unchanged {
                    version,
                    lacks_answer,
                    staleness,
                })
            }
            ReplyHead::Counted(count) => Self::Counted(count),
            ReplyHead::Listed(part) => Self::Listed(part),
            ReplyHead::Proposed(outcome) => Self::Proposed(outcome),
            ReplyHead::Queried(queried) => Self::Queried(queried),
            ReplyHead::Node(number) => Self::Node(number),
            ReplyHead::Relocated(version) => Self::Relocated(version),
            ReplyHead::Replicated => Self::Replicated,
            ReplyHead::ArrivedListed(part, moving) => Self::ListedArrived(part, moving),
            ReplyHead::Binding(binding) => Self::Binding(NameRecord {
                binding,
                former: Vec::new(),
            }),
            ReplyHead::BindingAndFormer(binding, former) => {
                Self::Binding(NameRecord { binding, former })
            }
            ReplyHead::Awaited(has_occurred) => Self::Awaited(has_occurred),
            ReplyHead::Failed(error) => Self::Failed(error),
        })
    }
}

#[cfg(test)]
mod tests;
