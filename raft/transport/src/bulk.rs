//! Large calls and byte streams to one peer, over connections that are made on demand.
//!
//! Each large call has a stream of its own, so none waits for another. The connection's window limits how much of them
//! is in flight. Calls and their bytes are limited, too: past the limit, a call fails at once with
//! [`CallError::TooBusy`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quinn::VarInt;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::api::{Call, CallError, Lane, StreamOpen};
use super::backoff::Backoff;
use super::connection::Connection;
use super::dial::{one_frame, read_frame};
use super::pool::PeerConnections;
use super::queue::{CallCounters, LaneLimits, outcome};
use super::quic::Purpose;
use super::reply::{Cancel, ReplyFuture};
use super::stream::ByteStream;
use super::wire::{FrameType, HEADER_BYTES, Header};

/// How long to wait for a new stream while the peer allows no more.
const STREAM_WAIT: Duration = Duration::from_secs(2);

struct LinkState {
    backoff: Backoff,
    /// The last failure, and until when new calls fail with it.
    down: Option<(Instant, CallError)>,
}

/// A connection that is made on demand.
pub(crate) struct OnDemandConnection {
    purpose: Purpose,
    /// Locked while dialing, so that one dial serves all waiting callers.
    dialing: tokio::sync::Mutex<()>,
    state: Mutex<LinkState>,
    current: Mutex<Option<Connection>>,
}

impl OnDemandConnection {
    pub(crate) fn new(purpose: Purpose) -> Self {
        Self {
            purpose,
            dialing: tokio::sync::Mutex::new(()),
            state: Mutex::new(LinkState {
                backoff: Backoff::default(),
                down: None,
            }),
            current: Mutex::new(None),
        }
    }

    fn open_connection(&self) -> Option<Connection> {
        self.current
            .lock()
            .clone()
            .filter(|connection| connection.end().is_none())
    }

    /// The last failure, during the pause that follows it.
    fn recent_failure(&self) -> Option<CallError> {
        let state = self.state.lock();
        let (until, error) = state.down.as_ref()?;
        (Instant::now() < *until).then(|| error.clone())
    }

    /// The connection. Dials if there is none.
    async fn get(&self, peer: &PeerConnections) -> Result<Connection, CallError> {
        if let Some(connection) = self.open_connection() {
            return Ok(connection);
        }
        let _dialing = self.dialing.lock().await;
        if let Some(connection) = self.open_connection() {
            return Ok(connection);
        }
        if let Some(error) = self.recent_failure() {
            return Err(error);
        }
        match peer.dial(self.purpose).await {
            Ok(connection) => {
                self.reset_backoff();
                *self.current.lock() = Some(connection.clone());
                Ok(connection)
            }
            Err(error) => {
                let mut state = self.state.lock();
                let until = Instant::now() + state.backoff.next(peer.shared.backend.jitter());
                state.down = Some((until, error.clone()));
                Err(error)
            }
        }
    }

    /// Ends the pause after a failure.
    pub(crate) fn reset_backoff(&self) {
        *self.state.lock() = LinkState {
            backoff: Backoff::default(),
            down: None,
        };
    }

    pub(crate) fn close(&self, code: VarInt, reason: &[u8]) {
        if let Some(connection) = self.current.lock().take() {
            connection.close(code, reason);
        }
    }

    async fn stream(&self, peer: &PeerConnections) -> Result<ByteStream, CallError> {
        let connection = self.get(peer).await?;
        let opened = tokio::time::timeout(STREAM_WAIT, connection.open()).await;
        opened.unwrap_or(Err(CallError::TooBusy))
    }

    /// Opens a stream of raw bytes. The peer may still refuse it, by ending it.
    pub(crate) async fn open_stream(
        &self,
        peer: &PeerConnections,
        open: StreamOpen,
    ) -> Result<ByteStream, CallError> {
        if open.header.len() > Lane::Control.max_body() {
            return Err(CallError::TooLarge);
        }
        let mut stream = self.stream(peer).await?;
        let header = Header {
            frame: FrameType::Open,
            kind: open.kind.0,
            id: 0,
            group: open.group.to_raw(),
            status: 0,
        };
        let mut chunks = one_frame(&header, open.header);
        stream
            .writer
            .write_all(&mut chunks)
            .await
            .map_err(|_broken| CallError::Closed)?;
        Ok(stream)
    }
}

/// The large calls in progress, and the size of their bodies.
#[derive(Debug, Default)]
struct InFlight {
    calls: AtomicUsize,
    bytes: AtomicUsize,
}

/// A large call's share of the limits. It is released when dropped.
struct Permit {
    flight: Arc<InFlight>,
    bytes: usize,
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.flight.calls.fetch_sub(1, Ordering::Relaxed);
        self.flight.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Whether the first byte of a large call was passed to the connection.
#[derive(Debug, Default)]
struct Sent(AtomicBool);

impl Cancel for Sent {
    fn cancel(&self, _id: u64) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

/// The large calls to one peer.
pub(crate) struct BulkCalls {
    limits: LaneLimits,
    flight: Arc<InFlight>,
    next: AtomicU64,
    pub(crate) counts: Arc<CallCounters>,
}

impl BulkCalls {
    pub(crate) fn new(limits: LaneLimits) -> Self {
        Self {
            limits,
            flight: Arc::default(),
            next: AtomicU64::new(0),
            counts: Arc::default(),
        }
    }

    pub(crate) fn load(&self) -> (usize, usize) {
        (
            self.flight.calls.load(Ordering::Relaxed),
            self.flight.bytes.load(Ordering::Relaxed),
        )
    }

    fn reserve(&self, bytes: usize) -> Result<Permit, CallError> {
        let calls = self.flight.calls.fetch_add(1, Ordering::Relaxed);
        let before = self.flight.bytes.fetch_add(bytes, Ordering::Relaxed);
        let permit = Permit {
            flight: Arc::clone(&self.flight),
            bytes,
        };
        if calls >= self.limits.calls || before + bytes > self.limits.waiting_bytes {
            self.counts.rejected();
            return Err(CallError::TooBusy);
        }
        Ok(permit)
    }

    /// Starts a large call in a task of its own. Dropping the returned future ends it.
    pub(crate) fn start(
        &self,
        peer: &Arc<PeerConnections>,
        link: &OnDemandConnection,
        call: Call,
    ) -> Result<ReplyFuture, CallError> {
        let permit = self.reserve(call.body.len())?;
        if let (None, Some(error)) = (link.open_connection(), link.recent_failure()) {
            return Err(error);
        }
        let deadline = Instant::now() + call.timeout;
        let sent = Arc::new(Sent::default());
        let header = Header {
            frame: FrameType::Call,
            kind: call.kind.0,
            id: self.next.fetch_add(1, Ordering::Relaxed),
            group: call.group.to_raw(),
            status: 0,
        };
        let (mut sender, receiver) = oneshot::channel();
        let exchange = Exchange {
            peer: Arc::clone(peer),
            sent: Arc::clone(&sent),
            counts: Arc::clone(&self.counts),
        };
        peer.shared.spawn(async move {
            let stop = exchange.peer.stop.clone();
            tokio::select! {
                biased;
                () = sender.closed() => {}
                () = stop.cancelled() => {}
                outcome = exchange.run(&header, call.body) => {
                    drop(permit);
                    // A caller that no longer waits needs no answer.
                    drop(sender.send(outcome));
                }
            }
        });
        Ok(ReplyFuture::new(receiver, deadline, sent, header.id))
    }
}

/// A large call in progress.
struct Exchange {
    peer: Arc<PeerConnections>,
    sent: Arc<Sent>,
    counts: Arc<CallCounters>,
}

impl Exchange {
    async fn run(&self, header: &Header, body: Bytes) -> Result<Bytes, CallError> {
        let ByteStream {
            mut writer,
            mut reader,
        } = self.peer.bulk_connection().stream(&self.peer).await?;
        self.counts.sent(1, HEADER_BYTES + body.len());
        self.sent.0.store(true, Ordering::Release);
        let whole = writer.write_paced(one_frame(header, body)).await.is_ok();
        // The peer may answer and stop reading before it has received everything.
        if !whole || writer.finish().await.is_err() {
            tracing::debug!(node = %self.peer.node, "the peer did not read all of a large call");
        }
        match read_frame(&mut reader, Lane::Bulk.max_body()).await {
            Ok(Some(frame)) if frame.header.frame == FrameType::Reply => {
                self.counts.received(HEADER_BYTES + frame.body.len());
                outcome(frame)
            }
            Ok(_) | Err(_) => Err(CallError::Closed),
        }
    }
}
