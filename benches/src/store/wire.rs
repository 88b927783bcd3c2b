//! A client's TCP connection, with a buffer of received bytes.
//!
//! This only moves bytes. Each protocol has a pure function that takes a message from the buffer and limits its length.

use std::future::Future;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Maximum length of a message from a server, in bytes.
pub(super) const LARGEST: usize = 64 << 20;
/// Maximum length of a line from a server, in bytes.
pub(super) const MAX_LINE_BYTES: usize = 64 << 10;

/// A TCP connection and the bytes that are not decoded yet.
#[derive(Debug)]
pub(super) struct Wire {
    stream: TcpStream,
    received: BytesMut,
}

impl Wire {
    pub(super) async fn dial(address: SocketAddr) -> Result<Self, String> {
        Ok(Self {
            stream: dial(address).await?,
            received: BytesMut::with_capacity(16 << 10),
        })
    }

    pub(super) async fn send(&mut self, bytes: &[u8]) -> Result<(), String> {
        let sent = self.stream.write_all(bytes).await;
        sent.map_err(|error| error.to_string())
    }

    /// Returns the next message. `parse` removes it from the buffer when it is complete.
    pub(super) async fn next<T>(
        &mut self,
        parse: impl Fn(&mut BytesMut) -> Result<Option<T>, String>,
    ) -> Result<T, String> {
        loop {
            if let Some(message) = parse(&mut self.received)? {
                return Ok(message);
            }
            let read = self.stream.read_buf(&mut self.received).await;
            if read.map_err(|error| error.to_string())? == 0 {
                return Err("the server closed the connection".to_owned());
            }
        }
    }
}

/// Connects with `TCP_NODELAY`, so small packets are sent at once.
pub(crate) async fn dial(address: SocketAddr) -> Result<TcpStream, String> {
    let fails = |error: std::io::Error| format!("{address}: {error}");
    let stream = TcpStream::connect(address).await.map_err(fails)?;
    stream.set_nodelay(true).map_err(fails)?;
    Ok(stream)
}

/// Parses a length, up to the maximum length of a message.
pub(super) fn length(text: &[u8]) -> Result<usize, String> {
    let number = std::str::from_utf8(text).ok();
    let number = number.and_then(|text| text.parse::<usize>().ok());
    number
        .filter(|number| *number <= LARGEST)
        .ok_or_else(|| format!("{}: bad length", String::from_utf8_lossy(text)))
}

/// Returns an error if the work takes longer than `limit`.
pub(crate) async fn limited<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    let done = timeout(limit, work).await;
    done.unwrap_or_else(|_elapsed| Err(format!("no answer in {limit:?}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_length_has_bounds() {
        assert_eq!(length(b"17"), Ok(17));
        for bad in [&b"-1"[..], b"", b"x", b"99999999999999999999", b"67108865"] {
            assert!(length(bad).is_err());
        }
    }
}
