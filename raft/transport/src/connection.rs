//! A connection between two nodes, over QUIC or a test's in-process network.
//!
//! The code that uses connections does not depend on which it is: streams, closing and its reasons are the same.

use std::time::Duration;

use bytes::Bytes;
use quinn::{ConnectionError, VarInt};

use super::api::{CallError, Protocol, Refusal};
use super::close_codes;
use super::stream::ByteStream;
#[cfg(any(test, feature = "testing"))]
use super::testing::MemoryConnection;
use super::tls;

/// A connection. Clones are the same connection. QUIC closes it when the last clone and stream are dropped.
#[derive(Clone, Debug)]
pub(crate) enum Connection {
    Quic(quinn::Connection),
    #[cfg(any(test, feature = "testing"))]
    Memory(MemoryConnection),
}

/// Statistics of a connection's network path.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Path {
    pub(crate) rtt: Duration,
    pub(crate) lost_packets: u64,
    pub(crate) mtu: u16,
}

impl Connection {
    /// The form of greeting that both ends agreed on.
    pub(crate) fn protocol(&self) -> Protocol {
        match self {
            Self::Quic(connection) => tls::protocol(connection),
            #[cfg(any(test, feature = "testing"))]
            Self::Memory(_) => Protocol::V2,
        }
    }

    /// Opens a stream. Waits while the peer allows no more.
    pub(crate) async fn open(&self) -> Result<ByteStream, CallError> {
        match self {
            Self::Quic(connection) => match connection.open_bi().await {
                Ok((send, recv)) => Ok(ByteStream::quic(send, recv)),
                Err(error) => Err(call_error(&error)),
            },
            #[cfg(any(test, feature = "testing"))]
            Self::Memory(connection) => connection.open().await,
        }
    }

    /// The next stream that the peer opened.
    pub(crate) async fn accept(&self) -> Result<ByteStream, CallError> {
        match self {
            Self::Quic(connection) => match connection.accept_bi().await {
                Ok((send, recv)) => Ok(ByteStream::quic(send, recv)),
                Err(error) => Err(call_error(&error)),
            },
            #[cfg(any(test, feature = "testing"))]
            Self::Memory(connection) => connection.accept().await,
        }
    }

    /// Closes the connection. Its streams break on both sides, and the peer learns the reason.
    pub(crate) fn close(&self, code: VarInt, reason: &[u8]) {
        match self {
            Self::Quic(connection) => connection.close(code, reason),
            #[cfg(any(test, feature = "testing"))]
            Self::Memory(connection) => connection.close(code, reason),
        }
    }

    /// Closes the connection because this node refuses the peer.
    pub(crate) fn refuse(&self, refusal: &Refusal) {
        self.close(close_codes::REFUSED, &refusal.encode());
    }

    /// Waits until the connection ends. Returns the error for calls that were not sent over it.
    pub(crate) async fn closed(&self) -> CallError {
        match self {
            Self::Quic(connection) => call_error(&connection.closed().await),
            #[cfg(any(test, feature = "testing"))]
            Self::Memory(connection) => connection.closed().await,
        }
    }

    /// The error for calls that were not sent, if the connection has ended.
    pub(crate) fn end(&self) -> Option<CallError> {
        match self {
            Self::Quic(connection) => connection.close_reason().as_ref().map(call_error),
            #[cfg(any(test, feature = "testing"))]
            Self::Memory(connection) => connection.end(),
        }
    }

    /// Limits how many bytes this side has in flight.
    pub(crate) fn set_send_window(&self, bytes: u64) {
        match self {
            Self::Quic(connection) => connection.set_send_window(bytes),
            #[cfg(any(test, feature = "testing"))]
            Self::Memory(_) => {}
        }
    }

    /// Statistics of the network path.
    pub(crate) fn path(&self) -> Path {
        match self {
            Self::Quic(connection) => {
                let path = connection.stats().path;
                Path {
                    rtt: path.rtt,
                    lost_packets: path.lost_packets,
                    mtu: path.current_mtu,
                }
            }
            #[cfg(any(test, feature = "testing"))]
            Self::Memory(connection) => connection.path(),
        }
    }
}

/// The error that corresponds to the peer's close code.
pub(crate) fn call_error_of_code(code: VarInt, reason: &Bytes) -> CallError {
    if code == close_codes::REFUSED {
        return CallError::Refused(Refusal::decode(reason));
    }
    CallError::Unreachable(match code {
        close_codes::NO_CERTIFICATE => "the peer does not accept this node's certificate",
        close_codes::FULL => "the peer has too many connections",
        close_codes::MALFORMED => "the peer received invalid bytes from this node",
        close_codes::REPLACED => "a newer connection of this node replaced it",
        _ => "the peer closed the connection",
    })
}

/// The error that corresponds to the end of a connection.
pub(crate) fn call_error(error: &ConnectionError) -> CallError {
    CallError::Unreachable(match error {
        ConnectionError::ApplicationClosed(close) => {
            return call_error_of_code(close.error_code, &close.reason);
        }
        ConnectionError::TransportError(_) => "the handshake failed or the protocol was violated",
        ConnectionError::ConnectionClosed(_) => "the peer aborted the handshake or the connection",
        ConnectionError::VersionMismatch => "no common QUIC version",
        ConnectionError::Reset => "the peer has restarted",
        ConnectionError::TimedOut => "the peer does not answer",
        ConnectionError::LocallyClosed => "this node closed the connection",
        ConnectionError::CidsExhausted => "too many connections",
    })
}
