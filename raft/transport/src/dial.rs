//! Makes a connection: the TLS handshake with the expected node, then the greetings of both sides.
//!
//! A connection from [`dial`] leads to the requested node, and both nodes have accepted each other. All of it takes at
//! most the dial timeout.

use std::net::SocketAddr;

use bytes::Bytes;
use primitives::id::NodeId;

use super::api::CallError;
use super::close_codes;
use super::connection::Connection;
use super::node::Shared;
use super::quic::Purpose;
use super::stream::{ByteStream, ByteStreamReader};
use super::wire::{Batch, Decoder, Frame, FrameType, Header, WireError};

/// Maximum size of a greeting, in bytes.
pub(crate) const MAX_HELLO_BYTES: usize = 64 << 10;

/// Connects to `node`, and exchanges greetings.
pub(crate) async fn dial(
    shared: &Shared,
    node: NodeId,
    address: Option<SocketAddr>,
    purpose: Purpose,
) -> Result<Connection, CallError> {
    let attempt = async {
        let connection = shared.backend.connect(node, address, purpose).await?;
        greet(shared, node, &connection, purpose).await?;
        Ok(connection)
    };
    let outcome = tokio::time::timeout(shared.timing.dial, attempt).await;
    let outcome = outcome.unwrap_or(Err(CallError::Unreachable("the dial timed out")));
    match &outcome {
        Ok(_) => tracing::debug!(%node, ?purpose, "connected"),
        Err(error) => tracing::debug!(%node, ?purpose, %error, "connecting failed"),
    }
    outcome
}

/// How long after the end of a stream the reason for closing the connection may arrive.
pub(crate) const CLOSE_REASON_WAIT: std::time::Duration = std::time::Duration::from_millis(100);

async fn greet(
    shared: &Shared,
    node: NodeId,
    connection: &Connection,
    purpose: Purpose,
) -> Result<(), CallError> {
    let lost = || {
        connection
            .end()
            .unwrap_or(CallError::Unreachable("no greeting"))
    };
    let protocol = connection.protocol();
    let hello = shared.inbound.outgoing_hello(node, protocol);
    if hello.len() > MAX_HELLO_BYTES {
        return Err(CallError::TooLarge);
    }
    let ByteStream {
        mut writer,
        mut reader,
    } = connection.open().await?;
    let header = Header::bare(FrameType::Hello, purpose.number());
    writer
        .write_all(&mut one_frame(&header, hello))
        .await
        .map_err(|_broken| lost())?;
    writer.finish().await.map_err(|_broken| lost())?;
    let welcome = match read_frame(&mut reader, MAX_HELLO_BYTES).await {
        Ok(Some(frame)) if frame.header.frame == FrameType::Welcome => frame.body,
        Ok(None) => {
            // The end of the stream may arrive before the reason for closing the connection.
            let closed = tokio::time::timeout(CLOSE_REASON_WAIT, connection.closed()).await;
            return Err(closed.unwrap_or_else(|_none| lost()));
        }
        Ok(Some(_)) | Err(_) => {
            connection.close(close_codes::MALFORMED, b"not a greeting");
            return Err(CallError::Unreachable(
                "the greeting of the peer is invalid",
            ));
        }
    };
    let inbound = &shared.inbound;
    let welcomed = match inbound.check_process(node, protocol, welcome.clone()).await {
        Ok(()) => inbound.welcome(node, protocol, welcome),
        refused => refused,
    };
    welcomed.map_err(|refusal| {
        connection.refuse(&refusal);
        CallError::Refused(refusal)
    })
}

/// Encodes one frame.
pub(crate) fn one_frame(header: &Header, body: Bytes) -> Vec<Bytes> {
    let mut batch = Batch::default();
    batch.push(header, body);
    batch.take()
}

/// Reads a stream's first frame. `None` if the stream ends or breaks before. The bytes after the frame stay in the
/// stream.
pub(crate) async fn read_frame(
    reader: &mut ByteStreamReader,
    limit: usize,
) -> Result<Option<Frame>, WireError> {
    let mut decoder = Decoder::new(limit);
    while let Ok(Some(chunk)) = reader.next().await {
        decoder.push(chunk);
        if let Some(frame) = decoder.next_frame()? {
            reader.unread(decoder.into_rest());
            return Ok(Some(frame));
        }
    }
    Ok(None)
}
