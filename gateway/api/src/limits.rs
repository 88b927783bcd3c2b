//! The limits of the HTTP API, as the section `gateway` of a node's configuration has them.

use std::num::NonZeroU32;
use std::time::Duration;

use model::tenant::AddressRange;
use model::units::{ByteSize, Span};
use serde::{Deserialize, Deserializer};

/// Limits on the resources that clients can use.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LimitsConfig {
    /// Open connections. Further ones are accepted and closed at once. A node lowers it to leave half of its limit of open
    /// files, at most 4,096, for its own use.
    pub connections: usize,
    /// Open connections of one address, or of one IPv6 /64 network. Behind a load balancer, all clients share its
    /// address.
    pub connections_per_address: usize,
    /// Requests per second of one address or IPv6 /64 network, and as many at once. Above that, the answer is 429.
    /// Unset means no limit, because behind a load balancer all clients would share it.
    pub requests_per_address: Option<NonZeroU32>,
    /// Load balancers whose `X-Forwarded-For` names the client, as in `["10.0.0.0/8"]`. Access logs, the address ranges of
    /// keys and the limits of sign-in codes use that address. Default: each client has its balancer's address.
    pub trusted_proxies: Vec<AddressRange>,
    /// Requests that are handled at a time. Above that, the answer is 503. As many more can wait for a lock, and as many
    /// for the recall of a kept turn.
    pub requests: usize,
    /// Bytes of request and response bodies that all tenants together can have in memory at a time. Above that, the
    /// answer is 503. Another quarter of it is reserved for tenants that use little.
    #[serde(deserialize_with = "size")]
    pub body_bytes: usize,
    /// Watches (WebSocket connections and event streams) that all tenants together can have open at a time. Another
    /// quarter is reserved in the same way.
    pub watches: usize,
    /// Sessions that one WebSocket connection can watch.
    pub subscriptions: usize,
    /// Concurrent HTTP/2 or HTTP/3 streams of one connection.
    pub streams: u32,
    /// Header fields of one request. Above that, the answer is 431.
    pub headers: usize,
    /// Bytes of all header fields of a request (above that: 431), and of its target (above that: 414).
    pub header_bytes: usize,
    /// Longest time for the head of a request, from its first byte.
    #[serde(deserialize_with = "span")]
    pub header_timeout: Duration,
    /// How long a connection may be silent in both directions. Must be longer than any request takes.
    #[serde(deserialize_with = "span")]
    pub idle_timeout: Duration,
    /// How long a body may make no progress.
    #[serde(deserialize_with = "span")]
    pub body_idle_timeout: Duration,
    /// Longest time for a whole body.
    #[serde(deserialize_with = "span")]
    pub body_timeout: Duration,
    /// Longest time for a small request, after its body has arrived.
    #[serde(deserialize_with = "span")]
    pub request_timeout: Duration,
    /// Longest time for the largest requests. At most one minute, so that `not_after` stays within the model's limit.
    #[serde(deserialize_with = "span")]
    pub large_request_timeout: Duration,
    /// How often a watch sends a sign of life while nothing changes.
    #[serde(deserialize_with = "span")]
    pub heartbeat: Duration,
}

impl Default for LimitsConfig {
    fn default() -> Self {
        Self {
            connections: 16_384,
            connections_per_address: 12_288,
            requests_per_address: None,
            trusted_proxies: Vec::new(),
            requests: 1024,
            body_bytes: 192 * 1024 * 1024,
            watches: 8192,
            subscriptions: 64,
            streams: 128,
            headers: 64,
            header_bytes: 16 * 1024,
            header_timeout: Duration::from_secs(30),
            idle_timeout: Duration::from_secs(90),
            body_idle_timeout: Duration::from_secs(10),
            body_timeout: Duration::from_mins(2),
            request_timeout: Duration::from_secs(10),
            large_request_timeout: Duration::from_mins(1),
            heartbeat: Duration::from_secs(15),
        }
    }
}

/// Reads `500ms`, `10s`, `2m` or `1h`.
///
/// # Errors
/// If the value is no such text.
pub fn span<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    Span::deserialize(deserializer).map(|span| span.0)
}

/// Reads `256MiB`, or a number of bytes.
fn size<'de, D: Deserializer<'de>>(deserializer: D) -> Result<usize, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Size {
        Bytes(usize),
        Text(String),
    }
    let text = match Size::deserialize(deserializer)? {
        Size::Bytes(bytes) => return Ok(bytes),
        Size::Text(text) => text,
    };
    let digits = text.strip_prefix('+').unwrap_or(&text);
    let size: ByteSize = digits.parse().map_err(serde::de::Error::custom)?;
    usize::try_from(size.0).map_err(serde::de::Error::custom)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_is_a_number_of_bytes_or_has_a_unit() {
        for text in ["2048", r#""2KiB""#, r#""2 KiB""#, r#""+2KiB""#] {
            let mut json = serde_json::Deserializer::from_str(text);
            assert_eq!(size(&mut json).expect("a size"), 2048, "{text}");
        }
    }
}
