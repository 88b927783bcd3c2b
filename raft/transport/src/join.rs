//! How a process without a certificate asks a node of a cluster for one.
//!
//! The joining process trusts a node that proves a certificate of the authority whose fingerprint is in the join token.
//! The node trusts only what the request itself proves, and the certificate of an existing node if the process shows
//! one. Each connection carries one request and one reply, both small and within a few seconds. The modules that use
//! this one define their content.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use primitives::id::NodeId;
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{ClientConfig, Endpoint};

use super::api::{InboundHandler, Protocol, RemoteError};
use super::ca::{Fingerprint, Identity};
use super::connection::Connection;
use super::dial::{one_frame, read_frame};
use super::reply::Reply;
use super::stream::ByteStream;
use super::tls::{self, TlsError};
use super::wire::{FrameType, Header};
use super::{close_codes, quic};

/// Maximum size of the request and of the reply, in bytes.
pub const MAX_BYTES: usize = 64 << 10;
/// How long a joining process may take for its request, and the handlers for their reply.
const SERVE_TIMEOUT: Duration = Duration::from_secs(10);
/// The server name in the joining process's handshake. It is not checked.
const SERVER_NAME: &str = "join.psp.internal";

/// Why a process could not join.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// TLS cannot be set up.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// No UDP socket could be opened.
    #[error("a UDP socket cannot be opened")]
    Socket(#[source] std::io::Error),
    /// No node answered at the address, or its certificate is not from the expected authority.
    #[error("no node of the expected cluster answers there: {0}")]
    Unreachable(String),
    /// The request is larger than [`MAX_BYTES`].
    #[error("the join request is too large")]
    TooLarge,
    /// The node refused the request.
    #[error(transparent)]
    Remote(RemoteError),
}

/// Sends a join request to the node at `address`, which must belong to the cluster whose authority has this
/// fingerprint. `request` encodes the request for the protocol that both ends know.
///
/// # Errors
///
/// [`JoinError`]. A request without an answer may have been carried out.
pub async fn ask(
    address: SocketAddr,
    authority: Fingerprint,
    request: impl Fn(Protocol) -> Bytes,
    timeout: Duration,
) -> Result<Bytes, JoinError> {
    ask_with(address, tls::joiner(authority, None)?, request, timeout).await
}

/// Like [`ask`], for a node that lost its disk and still has its certificate, which it shows.
///
/// # Errors
///
/// As [`ask`].
pub async fn ask_as(
    address: SocketAddr,
    identity: &Identity,
    request: impl Fn(Protocol) -> Bytes,
    timeout: Duration,
) -> Result<Bytes, JoinError> {
    let tls = tls::joiner(identity.authority_fingerprint(), Some(identity))?;
    ask_with(address, tls, request, timeout).await
}

async fn ask_with(
    address: SocketAddr,
    tls: QuicClientConfig,
    request: impl Fn(Protocol) -> Bytes,
    timeout: Duration,
) -> Result<Bytes, JoinError> {
    let mut config = ClientConfig::new(Arc::new(tls));
    config.transport_config(Arc::new(quic::joining()));
    let local: SocketAddr = match address {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    let endpoint = Endpoint::client(local).map_err(JoinError::Socket)?;
    let asked = tokio::time::timeout(timeout, exchange(&endpoint, config, address, request)).await;
    endpoint.close(close_codes::DONE, b"");
    asked.unwrap_or_else(|_elapsed| Err(JoinError::Unreachable("no answer in time".to_owned())))
}

async fn exchange(
    endpoint: &Endpoint,
    config: ClientConfig,
    address: SocketAddr,
    request: impl Fn(Protocol) -> Bytes,
) -> Result<Bytes, JoinError> {
    let unreachable = |error: &dyn std::error::Error| {
        let mut reason = error.to_string();
        if reason.contains("UnknownIssuer") {
            reason.push_str("; if the cluster has replaced its authority, make a new join token");
        }
        JoinError::Unreachable(reason)
    };
    let connecting = endpoint
        .connect_with(config, address, SERVER_NAME)
        .map_err(|error| unreachable(&error))?;
    let connection = connecting.await.map_err(|error| unreachable(&error))?;
    let connection = Connection::Quic(connection);
    let request = request(connection.protocol());
    if request.len() > MAX_BYTES {
        return Err(JoinError::TooLarge);
    }
    let ByteStream {
        mut writer,
        mut reader,
    } = connection
        .open()
        .await
        .map_err(|error| unreachable(&error))?;
    let mut chunks = one_frame(&Header::bare(FrameType::Call, 0), request);
    writer
        .write_all(&mut chunks)
        .await
        .map_err(|error| unreachable(&error))?;
    writer.finish().await.map_err(|error| unreachable(&error))?;
    let frame = read_frame(&mut reader, MAX_BYTES)
        .await
        .map_err(|error| unreachable(&error))?;
    let Some(frame) = frame.filter(|frame| frame.header.frame == FrameType::Reply) else {
        let reason = connection.end().map_or_else(
            || "the node ended the exchange".to_owned(),
            |error| error.to_string(),
        );
        return Err(JoinError::Unreachable(reason));
    };
    match frame.header.status {
        0 => Ok(frame.body),
        code => Err(JoinError::Remote(RemoteError {
            code,
            detail: frame.body,
        })),
    }
}

/// Serves one joining process. `from` is the node whose certificate it showed, if it showed one.
pub(crate) async fn serve(
    inbound: &dyn InboundHandler,
    connection: &Connection,
    from: Option<NodeId>,
) {
    match tokio::time::timeout(SERVE_TIMEOUT, answer(inbound, connection, from)).await {
        Ok(Some(())) => {
            // The joining process closes the connection when it has read the reply. If it does not, the timeout does.
            drop(tokio::time::timeout(SERVE_TIMEOUT, connection.closed()).await);
        }
        Ok(None) => connection.close(close_codes::MALFORMED, b"not a join request"),
        Err(_elapsed) => connection.close(close_codes::DONE, b"too slow"),
    }
}

async fn answer(
    inbound: &dyn InboundHandler,
    connection: &Connection,
    from: Option<NodeId>,
) -> Option<()> {
    let ByteStream {
        mut writer,
        mut reader,
    } = connection.accept().await.ok()?;
    let frame = read_frame(&mut reader, MAX_BYTES).await.ok()??;
    if frame.header.frame != FrameType::Call {
        return None;
    }
    let (reply, outcome) = Reply::channel();
    inbound.join(from, connection.protocol(), frame.body, reply);
    let (status, body) = match outcome
        .await
        .unwrap_or(Err(RemoteError::code(RemoteError::DROPPED)))
    {
        Ok(body) if body.len() > MAX_BYTES => (RemoteError::OVERLOADED, Bytes::new()),
        Ok(body) => (0, body),
        Err(error) => (error.code.max(1), error.detail),
    };
    let header = Header::reply(frame.header.id, status);
    writer.write_all(&mut one_frame(&header, body)).await.ok()?;
    writer.finish().await.ok()
}
