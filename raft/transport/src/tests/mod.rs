//! Tests of the transport, with real sockets on loopback.
//!
//! Each file tests one guarantee of the transport. No test waits for time to pass: it waits for a condition, with a
//! limit.

mod authority;
mod bounds;
mod calls;
mod frames;
mod large;
mod memory;
mod trust;

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use primitives::id::{GroupId, NodeId};
use tokio_util::task::TaskTracker;

use super::api::{
    Call, InboundHandler, Kind, Lane, Protocol, Refusal, RemoteError, Request, StreamOpen,
};
use super::ca::{Authority, Identity, Validity};
use super::config::Config;
use super::reply::Reply;
use super::stream::ByteStream;
use super::{CallError, Peer, Transport};

/// The handler replies with the body of the call.
const ECHO: Kind = Kind(100);
/// The handler keeps the reply until the test sends it.
const HOLD: Kind = Kind(101);
/// The handler replies with an error.
const FAIL: Kind = Kind(102);
/// The handler drops the reply.
const DROP: Kind = Kind(103);

const TIME_LIMIT: Duration = Duration::from_secs(10);
/// Tests that measure time or need all of the processor lock this, so that they do not run at the same time.
static EXCLUSIVE: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// Handlers that record what they receive.
#[derive(Default)]
struct Handlers {
    seen: Mutex<Vec<Request>>,
    held: Mutex<Vec<Reply>>,
    /// The refusal with which this node answers every dialer, if one is set.
    refusing: Mutex<Option<Refusal>>,
    /// The refusal with which this node answers every node that it dialed, if one is set.
    unwelcome: Mutex<Option<Refusal>>,
    /// The greetings that have arrived.
    greeted: Mutex<Vec<Bytes>>,
    /// The refusals that were reported to this node, by either end.
    refused: Mutex<Vec<(NodeId, Refusal)>>,
    tasks: TaskTracker,
}

impl InboundHandler for Handlers {
    fn call(&self, request: Request, reply: Reply) {
        let (kind, body) = (request.kind, request.body.clone());
        self.seen.lock().push(request);
        match kind {
            HOLD => self.held.lock().push(reply),
            FAIL => reply.send(Err(RemoteError {
                code: 77,
                detail: body,
            })),
            DROP => drop(reply),
            _ => reply.send(Ok(body)),
        }
    }

    /// Sends back the header, and then all bytes that arrive.
    fn stream(&self, _from: NodeId, open: StreamOpen, stream: ByteStream) {
        let ByteStream {
            mut writer,
            mut reader,
        } = stream;
        drop(self.tasks.spawn(async move {
            writer.write(open.header).await.unwrap();
            while let Ok(Some(bytes)) = reader.next().await {
                writer.write(bytes).await.unwrap();
            }
            writer.finish().await.unwrap();
        }));
    }

    fn outgoing_hello(&self, to: NodeId, _protocol: Protocol) -> Bytes {
        Bytes::from(format!("hello {to}"))
    }

    fn hello(&self, from: NodeId, _protocol: Protocol, hello: Bytes) -> Result<Bytes, Refusal> {
        self.greeted.lock().push(hello);
        match &*self.refusing.lock() {
            Some(refusal) => Err(refusal.clone()),
            None => Ok(Bytes::from(format!("welcome {from}"))),
        }
    }

    fn welcome(&self, _from: NodeId, _protocol: Protocol, welcome: Bytes) -> Result<(), Refusal> {
        self.greeted.lock().push(welcome);
        self.unwelcome.lock().clone().map_or(Ok(()), Err)
    }

    fn on_refused(&self, peer: NodeId, refusal: &Refusal) {
        self.refused.lock().push((peer, refusal.clone()));
    }

    fn join(&self, from: Option<NodeId>, _protocol: Protocol, request: Bytes, reply: Reply) {
        reply.send(if let Some(node) = from {
            Ok(Bytes::from(format!("again, {node}")))
        } else if request.starts_with(b"token") {
            Ok(Bytes::from_static(b"certificate"))
        } else {
            Err(RemoteError::code(40))
        });
    }
}

impl Handlers {
    fn bodies(&self, lane: Lane) -> Vec<Bytes> {
        let seen = self.seen.lock();
        seen.iter()
            .filter(|request| request.lane == lane)
            .map(|r| r.body.clone())
            .collect()
    }
}

struct Node {
    transport: Transport,
    handlers: Arc<Handlers>,
}

impl Node {
    fn address(&self) -> SocketAddr {
        self.transport.local_addr().unwrap()
    }

    /// Waits until the handler holds this many calls.
    async fn until_holds(&self, count: usize) {
        let holds = || self.handlers.held.lock().len() == count;
        until(&format!("{count} calls are held"), holds).await;
    }

    /// Sets the address of `other`, and returns the handle for calls to it.
    fn meet(&self, other: &Self) -> Peer {
        self.transport
            .set_address(other.transport.node(), other.address());
        self.transport.peer(other.transport.node())
    }
}

fn authority() -> Authority {
    Authority::create("test".parse().unwrap(), wall()).unwrap()
}

/// The real time, because certificates are checked against the real clock.
fn wall() -> u64 {
    rustls_pki_types::UnixTime::now().as_secs()
}

fn thirty_days() -> Validity {
    Validity {
        now: wall(),
        days: 30,
    }
}

fn identity(authority: &Authority, node: u64) -> Identity {
    authority.identity(NodeId(node), thirty_days()).unwrap()
}

fn config(authority: &Authority, node: u64) -> Config {
    Config::new((Ipv4Addr::LOCALHOST, 0).into(), identity(authority, node))
}

fn start(config: Config) -> Node {
    let handlers = Arc::new(Handlers::default());
    let transport = Transport::start(config, Arc::clone(&handlers) as _).unwrap();
    Node {
        transport,
        handlers,
    }
}

fn pair() -> (Node, Node, Peer) {
    let authority = authority();
    let (one, two) = (start(config(&authority, 1)), start(config(&authority, 2)));
    let peer = one.meet(&two);
    (one, two, peer)
}

fn call(lane: Lane, kind: Kind, body: impl Into<Bytes>) -> Call {
    Call {
        lane,
        kind,
        group: GroupId::Meta,
        body: body.into(),
        timeout: TIME_LIMIT,
    }
}

impl Peer {
    async fn echo(&self, lane: Lane, body: impl Into<Bytes>) -> Result<Bytes, CallError> {
        self.call(call(lane, ECHO, body)).await
    }
}

fn refusal(code: u16, reason: &str) -> Refusal {
    let reason = reason.to_owned();
    Refusal { code, reason }
}

fn stream_open(kind: u16, header: &'static str) -> StreamOpen {
    StreamOpen {
        kind: Kind(kind),
        group: GroupId::Meta,
        header: header.into(),
    }
}

/// Waits until a condition holds, for at most [`TIME_LIMIT`].
async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let waiting = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(TIME_LIMIT, waiting)
        .await
        .unwrap_or_else(|_| panic!("never happened: {what}"));
}

/// Calls until there is an answer, for at most [`TIME_LIMIT`].
async fn until_answered(peer: &Peer, make: impl Fn() -> Call) {
    let begin = tokio::time::Instant::now();
    while peer.call(make()).await.is_err() {
        assert!(begin.elapsed() < TIME_LIMIT);
        until_next_check().await;
    }
}

/// Waits until calls fail without being sent.
async fn until_unreachable(peer: &Peer) {
    let send = || peer.send_call(call(Lane::Data, ECHO, ""));
    let fails = || matches!(send(), Err(CallError::Unreachable(_)));
    until("calls fail at once", fails).await;
}

/// Waits for the interval between two checks of a condition.
async fn until_next_check() {
    tokio::time::sleep(Duration::from_millis(5)).await;
}
