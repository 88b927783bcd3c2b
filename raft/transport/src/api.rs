//! The transport's interface: lanes, calls, errors, and the trait of the handlers.
//!
//! Nothing here depends on QUIC: the real transport and the in-process one for tests share these types.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use primitives::id::{GroupId, NodeId};

use super::reply::Reply;
use super::stream::ByteStream;

/// How a call travels. Calls of one (peer, lane) are sent in the order of [`super::Peer::send_call`], except
/// on [`Lane::Bulk`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Lane {
    /// Heartbeats, votes, read indices: small calls that never wait behind data.
    Control,
    /// Appends and small forwarded requests, first in, first out.
    Data,
    /// Large bodies, each on a stream of its own over a separate connection, in no particular order.
    Bulk,
}

impl Lane {
    /// The largest body of a call or reply on this lane, in bytes.
    #[must_use]
    pub const fn max_body(self) -> usize {
        match self {
            Self::Control => 256 << 10,
            Self::Data => 8 << 20,
            Self::Bulk => 64 << 20,
        }
    }

    /// The number of this lane in an `Open` frame.
    pub(crate) const fn number(self) -> u16 {
        match self {
            Self::Control => 1,
            Self::Data => 2,
            Self::Bulk => 3,
        }
    }
}

/// What a call or stream is for. The numbers are defined by the modules that use the transport.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Kind(pub u16);

/// A call to another node.
#[derive(Clone)]
pub struct Call {
    /// The lane on which it is sent.
    pub lane: Lane,
    /// What it is for.
    pub kind: Kind,
    /// The group it is for.
    pub group: GroupId,
    /// The arguments, at most [`Lane::max_body`] bytes.
    pub body: Bytes,
    /// How long to wait for the reply.
    pub timeout: Duration,
}

impl Call {
    /// A call on the control lane that concerns the node or the meta group.
    pub const fn control(kind: Kind, body: Bytes, timeout: Duration) -> Self {
        Self {
            lane: Lane::Control,
            kind,
            group: GroupId::Meta,
            body,
            timeout,
        }
    }
}

impl fmt::Debug for Call {
    /// Omits the body, which must not be logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call")
            .field("lane", &self.lane)
            .field("kind", &self.kind)
            .field("group", &self.group)
            .field("length", &self.body.len())
            .field("timeout", &self.timeout)
            .finish()
    }
}

/// A call that arrived.
#[derive(Clone)]
pub struct Request {
    /// The node that sent it, as its certificate says.
    pub from: NodeId,
    /// The lane on which it arrived.
    pub lane: Lane,
    /// What it is for.
    pub kind: Kind,
    /// The group it is for.
    pub group: GroupId,
    /// The arguments.
    pub body: Bytes,
}

impl fmt::Debug for Request {
    /// Omits the body, which must not be logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Request")
            .field("from", &self.from)
            .field("lane", &self.lane)
            .field("kind", &self.kind)
            .field("group", &self.group)
            .field("length", &self.body.len())
            .finish()
    }
}

/// Opens a stream of raw bytes in both directions.
#[derive(Clone)]
pub struct StreamOpen {
    /// What it is for.
    pub kind: Kind,
    /// The group it is for.
    pub group: GroupId,
    /// The first message to the handler, at most as large as a body on [`Lane::Control`].
    pub header: Bytes,
}

impl fmt::Debug for StreamOpen {
    /// Omits the header's bytes.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamOpen")
            .field("kind", &self.kind)
            .field("group", &self.group)
            .field("length", &self.header.len())
            .finish()
    }
}

/// Why a call has no reply. [`CallError::outcome_unknown`] says what the caller may conclude.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// There is no connection, and none can be made now. The call was not sent.
    #[error("the peer is not reachable: {0}")]
    Unreachable(&'static str),
    /// The call was sent, and no reply arrived in time. It may have been carried out.
    #[error("no reply in time")]
    Timeout,
    /// The call was sent, and the connection broke. It may have been carried out.
    #[error("the connection broke after the call was sent")]
    Closed,
    /// One of the two nodes refuses the other. The call was not sent.
    #[error("connection refused: {0}")]
    Refused(Refusal),
    /// The handler answered with an error.
    #[error(transparent)]
    Remote(RemoteError),
    /// Too many calls or bytes wait for this peer. The call was not sent.
    #[error("too many calls wait for this peer")]
    TooBusy,
    /// The body is larger than its lane allows. The call was not sent.
    #[error("the body is larger than its lane allows")]
    TooLarge,
}

impl CallError {
    /// Whether the call may have been carried out although there is no reply.
    #[must_use]
    pub const fn outcome_unknown(&self) -> bool {
        match self {
            Self::Timeout | Self::Closed => true,
            Self::Unreachable(_)
            | Self::Refused(_)
            | Self::Remote(_)
            | Self::TooBusy
            | Self::TooLarge => false,
        }
    }
}

/// A handler's error: a code, and bytes whose meaning depends on the code.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("the peer answered with error {code}")]
pub struct RemoteError {
    /// Never zero. Codes below 16 are defined by the transport.
    pub code: u16,
    /// Details, whose meaning depends on the code.
    pub detail: Bytes,
}

impl fmt::Debug for RemoteError {
    /// Omits the detail's bytes.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RemoteError")
            .field("code", &self.code)
            .field("length", &self.detail.len())
            .finish()
    }
}

impl RemoteError {
    /// The handler dropped the call without a reply. It may have been carried out.
    pub const DROPPED: u16 = 1;
    /// The handler's node has no memory left for the reply. The call may have been carried out.
    pub const OVERLOADED: u16 = 2;
    /// The group's number is invalid, or the node has no such group.
    pub const NO_GROUP: u16 = 3;
    /// The node does not know this kind of call.
    pub const NO_KIND: u16 = 4;
    /// The first code that handlers may define.
    pub const FIRST_FREE: u16 = 16;

    /// An error without detail.
    #[must_use]
    pub const fn code(code: u16) -> Self {
        Self {
            code,
            detail: Bytes::new(),
        }
    }
}

/// Why one node refuses connections with another, for example because of an old disk.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason} (code {code})")]
pub struct Refusal {
    /// The reason's number, which both nodes know.
    pub code: u16,
    /// The reason in words. At most [`Refusal::MAX_REASON`] bytes of it are sent.
    pub reason: String,
}

impl Refusal {
    /// How much of a reason is sent, in bytes.
    pub const MAX_REASON: usize = 512;

    /// The refusal as bytes, for the close of a connection.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut end = self.reason.len().min(Self::MAX_REASON);
        while !self.reason.is_char_boundary(end) {
            end -= 1;
        }
        let mut bytes = self.code.to_be_bytes().to_vec();
        bytes.extend_from_slice(&self.reason.as_bytes()[..end]);
        bytes
    }

    /// Reads what [`Self::encode`] wrote. Invalid bytes give a meaningless refusal, never a panic.
    pub(crate) fn decode(bytes: &[u8]) -> Self {
        let (code, reason) = match bytes {
            [high, low, reason @ ..] => (u16::from_be_bytes([*high, *low]), reason),
            short => (0, short),
        };
        let reason = &reason[..reason.len().min(Self::MAX_REASON)];
        Self {
            code,
            reason: String::from_utf8_lossy(reason).into_owned(),
        }
    }
}

/// The form of greetings and join requests. Two nodes agree on it in the TLS handshake, by the name of the protocol
/// (ALPN).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// `psp-edge-node/1` and `psp-edge-join/1`, of pspd 0.1.0, which refuses a greeting with any additional byte.
    V1,
    /// `psp-edge-node/2` and `psp-edge-join/2`. A greeting consists of parts, and a node ignores the parts that it does
    /// not know.
    V2,
}

/// A node's handlers. They must not block: they pass the work on and return.
pub trait InboundHandler: Send + Sync + 'static {
    /// Handles a call. Calls of one (peer, lane) arrive in the order in which they were sent, except on [`Lane::Bulk`].
    /// The reply may be sent later, and from any task.
    fn call(&self, request: Request, reply: Reply);

    /// Handles a stream of raw bytes that `from` opened.
    fn stream(&self, from: NodeId, open: StreamOpen, stream: ByteStream);

    /// The greeting that this node sends first on each connection that it dials. At most 64 KiB.
    fn outgoing_hello(&self, to: NodeId, protocol: Protocol) -> Bytes;

    /// Checks that the process that greets as `from` is not a copy of that node, before [`Self::hello`] or
    /// [`Self::welcome`] is called. It may ask other nodes. Both ends wait for it, so it must take less time than a
    /// dial may.
    ///
    /// # Errors
    ///
    /// A refusal closes the connection, and [`Self::hello`] or [`Self::welcome`] is not called.
    fn check_process(
        &self,
        from: NodeId,
        protocol: Protocol,
        greeting: Bytes,
    ) -> BoxFuture<'_, Result<(), Refusal>> {
        drop((from, protocol, greeting));
        Box::pin(std::future::ready(Ok(())))
    }

    /// Checks the greeting of `from`, which dialed this node. Returns the greeting to answer with.
    ///
    /// # Errors
    ///
    /// A refusal closes the connection, and `from` gets [`CallError::Refused`].
    fn hello(&self, from: NodeId, protocol: Protocol, hello: Bytes) -> Result<Bytes, Refusal>;

    /// Checks the greeting with which `from` answered, after this node dialed it.
    ///
    /// # Errors
    ///
    /// A refusal closes the connection, and callers on both sides get [`CallError::Refused`].
    fn welcome(&self, from: NodeId, protocol: Protocol, welcome: Bytes) -> Result<(), Refusal>;

    /// Reports that a connection with `peer` ended because one of the two nodes refuses the other. The reason says
    /// which. This is called on both nodes, also if no call waits, because a refused node must learn of it.
    fn on_refused(&self, peer: NodeId, refusal: &Refusal) {
        tracing::debug!(%peer, %refusal, "refused");
    }

    /// Handles the request of a process that wants to join. The request must contain a valid token, unless the process
    /// showed the certificate of a node, `from`, and asks for the place of that node.
    fn join(&self, from: Option<NodeId>, protocol: Protocol, request: Bytes, reply: Reply) {
        drop((from, protocol, request));
        reply.send(Err(RemoteError::code(RemoteError::NO_KIND)));
    }
}

/// Statistics of the calls to one peer, for metrics. Counters start with the process.
#[derive(Clone, Copy, Debug, Default)]
pub struct PeerStats {
    /// Whether there is a main connection.
    pub connected: bool,
    /// Smoothed round-trip time of the main connection.
    pub rtt: Option<Duration>,
    /// Calls sent, on all lanes.
    pub calls: u64,
    /// Bytes of calls sent, headers included.
    pub bytes_out: u64,
    /// Bytes of replies received, headers included.
    pub bytes_in: u64,
    /// Calls that wait now, to be written or for their reply.
    pub in_flight: u64,
    /// Bytes of calls that wait now to be written.
    pub queued_bytes: u64,
    /// Connections made, of all kinds.
    pub connects: u64,
    /// Failed attempts to connect.
    pub dial_failures: u64,
    /// Calls rejected because a limit was reached.
    pub too_busy: u64,
    /// Packets lost on the present main connection.
    pub lost_packets: u64,
    /// Largest datagram of the present main connection, in bytes.
    pub mtu: u16,
}
