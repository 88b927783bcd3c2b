//! The connections to one peer: the main connection with a stream for each lane, and those for large calls and streams.
//!
//! A peer is dialed when something is to be sent. Calls wait while the dial runs. If it fails, they fail, and so do all
//! calls during the pause that follows, so that no caller waits for a dead node twice. When the main connection is
//! lost, the peer's other connections are closed too, because they have no keep-alive of their own.
//!
//! For each peer, one task waits for calls and dials. For each lane of a connection, one task writes calls and reads
//! replies.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use primitives::id::NodeId;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::api::{Call, CallError, Lane, PeerStats, StreamOpen};
use super::backoff::Backoff;
use super::bulk::{BulkCalls, OnDemandConnection};
use super::close_codes;
use super::connection::Connection;
use super::dial::{dial, one_frame};
use super::node::Shared;
use super::queue::{CallCounters, CallQueue};
use super::quic::Purpose;
use super::reply::{Cancel, ReplyFuture};
use super::stream::{ByteStream, ByteStreamReader, ByteStreamWriter};
use super::wire::{Batch, Decoder, FrameType, Header, WireError};

/// A connection that lasted this long resets the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(1);
/// The priority of the control stream: its bytes are sent before those of the connection's other streams.
pub(crate) const CONTROL_PRIORITY: i32 = 10;

const STOPPED: CallError =
    CallError::Unreachable("the peer was removed or the transport is closed");

/// The connections to one peer, and its waiting calls.
pub(crate) struct PeerConnections {
    pub(crate) node: NodeId,
    pub(crate) shared: Arc<Shared>,
    /// Cancelled when the peer is removed or the transport is closed.
    pub(crate) stop: CancellationToken,
    address: Mutex<Option<SocketAddr>>,
    /// Notified when the address changes.
    readdressed: Notify,
    /// Notified when a call needs a connection.
    demand: Notify,
    control: Arc<CallQueue>,
    data: Arc<CallQueue>,
    main: Mutex<Option<Connection>>,
    bulk_calls: BulkCalls,
    /// The connection for large calls.
    bulk: OnDemandConnection,
    /// The connection for byte streams.
    streams: OnDemandConnection,
    pub(crate) connects: AtomicU64,
    pub(crate) dial_failures: AtomicU64,
}

impl PeerConnections {
    pub(crate) fn new(node: NodeId, shared: Arc<Shared>) -> Arc<Self> {
        let limits = shared.limits;
        let stop = shared.stop.child_token();
        Arc::new(Self {
            node,
            shared,
            stop,
            address: Mutex::new(None),
            readdressed: Notify::new(),
            demand: Notify::new(),
            control: Arc::new(CallQueue::new(limits.control)),
            data: Arc::new(CallQueue::new(limits.data)),
            main: Mutex::new(None),
            bulk_calls: BulkCalls::new(limits.bulk),
            bulk: OnDemandConnection::new(Purpose::Bulk),
            streams: OnDemandConnection::new(Purpose::Streams),
            connects: AtomicU64::new(0),
            dial_failures: AtomicU64::new(0),
        })
    }

    /// Sets the address of the peer. A new address is tried at once, also during a pause.
    pub(crate) fn set_address(&self, address: SocketAddr) {
        let before = self.address.lock().replace(address);
        if before != Some(address) {
            self.bulk.reset_backoff();
            self.streams.reset_backoff();
            self.readdressed.notify_one();
            // While the connection to the old address is open, the new address would not be dialed.
            if let (Some(_), Some(connection)) = (before, self.main.lock().take()) {
                connection.close(close_codes::DONE, b"moved");
            }
        }
    }

    /// The address at which the peer is dialed.
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        *self.address.lock()
    }

    /// Returns when the peer has another address than `address`.
    async fn moved_from(&self, address: Option<SocketAddr>) {
        while self.address() == address {
            self.readdressed.notified().await;
        }
    }

    /// Dials for one purpose, and counts the attempt.
    pub(crate) async fn dial(&self, purpose: Purpose) -> Result<Connection, CallError> {
        let address = self.address();
        let outcome = dial(&self.shared, self.node, address, purpose).await;
        let counter = if outcome.is_ok() {
            &self.connects
        } else {
            &self.dial_failures
        };
        counter.fetch_add(1, Ordering::Relaxed);
        outcome
    }

    /// Makes and serves the main connection, until the peer is removed or the transport is closed.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut backoff = Backoff::default();
        loop {
            tokio::select! {
                biased;
                () = self.stop.cancelled() => break,
                () = self.demand.notified() => {}
            }
            let error = tokio::select! {
                biased;
                () = self.stop.cancelled() => break,
                error = self.connect_and_serve(&mut backoff) => error,
            };
            if let CallError::Refused(refusal) = &error {
                self.shared.inbound.on_refused(self.node, refusal);
            }
            self.shut(&error);
            tokio::select! {
                biased;
                () = self.stop.cancelled() => break,
                () = tokio::time::sleep(backoff.next(self.shared.backend.jitter())) => {}
                () = self.readdressed.notified() => backoff.reset(),
            }
            self.control.reopen();
            self.data.reopen();
        }
        self.shut(&STOPPED);
        self.close_connections(close_codes::DONE, b"stopped");
    }

    async fn connect_and_serve(&self, backoff: &mut Backoff) -> CallError {
        let connection = loop {
            let address = self.address();
            tokio::select! {
                biased;
                dialed = self.dial(Purpose::Main) => match dialed {
                    Ok(connection) => break connection,
                    Err(error) => return error,
                },
                // The peer has left the old address. Calls wait while the new one is dialed.
                () = self.moved_from(address) => {}
            }
        };
        *self.main.lock() = Some(connection.clone());
        let since = Instant::now();
        let error = self.serve(&connection).await;
        tracing::info!(node = %self.node, %error, "connection ended");
        if since.elapsed() >= STABLE_AFTER {
            backoff.reset();
        }
        self.close_connections(close_codes::LOST, b"the main connection ended");
        error
    }

    async fn serve(&self, connection: &Connection) -> CallError {
        let mut lanes = JoinSet::new();
        for (lane, queue) in [(Lane::Control, &self.control), (Lane::Data, &self.data)] {
            let stream = match connection.open().await {
                Ok(stream) => stream,
                Err(error) => return error,
            };
            if lane == Lane::Control && !stream.writer.set_priority(CONTROL_PRIORITY) {
                return CallError::Unreachable("the control stream was closed");
            }
            lanes.spawn(run_lane(lane, Arc::clone(queue), stream));
        }
        tokio::select! {
            biased;
            error = connection.closed() => error,
            Some(ended) = lanes.join_next() => {
                let wire = ended.ok().flatten();
                let error = connection.end();
                if let Some(wire) = wire {
                    tracing::warn!(node = %self.node, error = %wire, "the peer sent invalid replies");
                    connection.close(close_codes::MALFORMED, wire.to_string().as_bytes());
                }
                error.unwrap_or(CallError::Unreachable("a lane of the connection ended"))
            }
        }
    }

    pub(crate) const fn bulk_connection(&self) -> &OnDemandConnection {
        &self.bulk
    }

    fn shut(&self, error: &CallError) {
        self.control.fail_all(error);
        self.data.fail_all(error);
    }

    pub(crate) fn close_connections(&self, code: quinn::VarInt, reason: &[u8]) {
        if let Some(connection) = self.main.lock().take() {
            connection.close(code, reason);
        }
        self.bulk.close(code, reason);
        self.streams.close(code, reason);
    }

    fn queued_call(&self, call: Call, queue: &Arc<CallQueue>) -> Result<ReplyFuture, CallError> {
        let deadline = Instant::now() + call.timeout;
        let (id, receiver) = queue.push(call)?;
        if self.main.lock().is_none() {
            self.demand.notify_one();
        }
        let queue: Arc<dyn Cancel> = Arc::clone(queue) as Arc<dyn Cancel>;
        Ok(ReplyFuture::new(receiver, deadline, queue, id))
    }

    /// See [`super::Peer::send_call`].
    pub(crate) fn send_call(self: &Arc<Self>, call: Call) -> Result<ReplyFuture, CallError> {
        if self.stop.is_cancelled() {
            return Err(STOPPED);
        }
        if call.body.len() > call.lane.max_body() {
            return Err(CallError::TooLarge);
        }
        match call.lane {
            Lane::Control => self.queued_call(call, &self.control),
            Lane::Data => self.queued_call(call, &self.data),
            Lane::Bulk => self.bulk_calls.start(self, &self.bulk, call),
        }
    }

    /// See [`super::Peer::open_stream`].
    pub(crate) async fn open_stream(&self, open: StreamOpen) -> Result<ByteStream, CallError> {
        if self.stop.is_cancelled() {
            return Err(STOPPED);
        }
        self.streams.open_stream(self, open).await
    }

    pub(crate) fn rtt(&self) -> Option<Duration> {
        self.main
            .lock()
            .as_ref()
            .map(|connection| connection.path().rtt)
    }

    pub(crate) fn stats(&self) -> PeerStats {
        let main = self.main.lock().clone();
        let path = main.as_ref().map(Connection::path).unwrap_or_default();
        let lanes = [
            &self.control.counts,
            &self.data.counts,
            &self.bulk_calls.counts,
        ];
        let sum = |counter: fn(&CallCounters) -> &AtomicU64| {
            lanes
                .iter()
                .map(|counts| counter(counts).load(Ordering::Relaxed))
                .sum()
        };
        let loads = [
            self.control.load(),
            self.data.load(),
            self.bulk_calls.load(),
        ];
        PeerStats {
            connected: main.is_some(),
            rtt: main.is_some().then_some(path.rtt),
            calls: sum(|counts| &counts.calls),
            bytes_out: sum(|counts| &counts.bytes_out),
            bytes_in: sum(|counts| &counts.bytes_in),
            in_flight: loads.iter().map(|(calls, _)| *calls as u64).sum(),
            queued_bytes: loads.iter().map(|(_, bytes)| *bytes as u64).sum(),
            connects: self.connects.load(Ordering::Relaxed),
            dial_failures: self.dial_failures.load(Ordering::Relaxed),
            too_busy: sum(|counts| &counts.too_busy),
            lost_packets: path.lost_packets,
            mtu: path.mtu,
        }
    }
}

/// Writes the calls of a lane and reads their replies until the stream ends. Returns the error if the bytes of the peer
/// are invalid.
async fn run_lane(lane: Lane, queue: Arc<CallQueue>, stream: ByteStream) -> Option<WireError> {
    let ByteStream {
        mut writer,
        mut reader,
    } = stream;
    tokio::select! {
        biased;
        outcome = read_replies(lane, &queue, &mut reader) => outcome.err(),
        () = write_calls(lane, &queue, &mut writer) => None,
    }
}

async fn write_calls(lane: Lane, queue: &CallQueue, writer: &mut ByteStreamWriter) {
    let mut chunks = one_frame(&Header::bare(FrameType::Open, lane.number()), Bytes::new());
    let mut batch = Batch::default();
    while writer.write_all(&mut chunks).await.is_ok() {
        queue.fill(&mut batch).await;
        chunks = batch.take();
    }
}

async fn read_replies(
    lane: Lane,
    queue: &CallQueue,
    reader: &mut ByteStreamReader,
) -> Result<(), WireError> {
    let mut decoder = Decoder::new(lane.max_body());
    while let Ok(Some(chunk)) = reader.next().await {
        decoder.push(chunk);
        while let Some(frame) = decoder.next_frame()? {
            if frame.header.frame != FrameType::Reply {
                return Err(WireError::Unexpected);
            }
            queue.complete(frame);
        }
        tokio::task::consume_budget().await;
    }
    Ok(())
}
