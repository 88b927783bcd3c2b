//! The configuration of the gateway. The `node` crate reads it from a file. Unknown keys are refused.
//!
//! Every limit has a default that suits a small machine. Secrets are passed separately, as [`Secrets`], which print as
//! `***`.

use std::net::{Ipv4Addr, SocketAddr};
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use model::units::{ByteSize, Span};
use secrecy::{SecretBox, SecretString};
use serde::{Deserialize, Deserializer};

/// The addresses and limits of the gateway.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct GatewayConfig {
    /// Address of the listener for clients. Port 0 chooses a free one.
    pub http: SocketAddr,
    /// Address of the admin listener (`/livez`, `/readyz`, `/metrics`, `/admin/v1/*`). It speaks plain HTTP/1.1, and
    /// parts of it need no key: only the operator's network may reach it.
    pub admin: SocketAddr,
    /// Certificate of the listener for clients. Without one it speaks plain HTTP/1.1 and HTTP/2 (by prior knowledge),
    /// and no HTTP/3.
    pub tls: Option<TlsConfig>,
    /// The port that clients connect to, if a proxy or port mapping in front of the gateway changes it.
    pub public_port: Option<u16>,
    /// Limits.
    pub limits: LimitsConfig,
}

impl Default for GatewayConfig {
    fn default() -> Self {
        Self {
            http: SocketAddr::from((Ipv4Addr::LOCALHOST, 4100)),
            admin: SocketAddr::from((Ipv4Addr::LOCALHOST, 4200)),
            tls: None,
            public_port: None,
            limits: LimitsConfig::default(),
        }
    }
}

/// PEM files of the server's certificate. They are loaded again when they change.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsConfig {
    /// The chain, the server's own certificate first.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// How often the files are checked for changes.
    #[serde(default = "ten_seconds", deserialize_with = "span")]
    pub reload_every: Duration,
}

/// Limits on the resources that clients can use.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LimitsConfig {
    /// Open connections. Further ones are accepted and closed at once.
    pub connections: usize,
    /// Open connections of one address, or of one IPv6 /64 network. Behind a load balancer, all clients share its
    /// address.
    pub connections_per_address: usize,
    /// Requests per second of one address or IPv6 /64 network, and as many at once. Above that, the answer is 429.
    /// Unset means no limit, because behind a load balancer all clients would share it.
    pub requests_per_address: Option<NonZeroU32>,
    /// Requests that are handled at a time. Above that, the answer is 503.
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

/// The gateway's secrets. They are separate from the configuration, so that no log contains them.
#[derive(Debug)]
pub struct Secrets {
    /// The API key of the cluster's own tenant.
    pub api_key: SecretString,
    /// The operator's key, for the requests of the admin listener that need it. Without one, these are refused.
    pub operator_key: Option<SecretString>,
    /// The secret that all gateways of a cluster share. It authenticates consistency tokens and cursors, and signs
    /// exports.
    pub cluster: SecretBox<[u8; 32]>,
}

const fn ten_seconds() -> Duration {
    Duration::from_secs(10)
}

/// Reads `500ms`, `10s`, `2m` or `1h`.
fn span<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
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
    fn an_unknown_key_is_refused_and_the_rest_has_defaults() {
        let config: GatewayConfig =
            serde_json::from_str(r#"{"limits": {"requests": 7, "heartbeat": "3s"}}"#)
                .expect("parses");
        assert_eq!(config.limits.requests, 7);
        assert_eq!(config.limits.heartbeat, Duration::from_secs(3));
        assert_eq!(
            config.limits.connections,
            LimitsConfig::default().connections
        );
        assert!(serde_json::from_str::<GatewayConfig>(r#"{"htpp": "127.0.0.1:1"}"#).is_err());
    }

    #[test]
    fn a_size_is_a_number_of_bytes_or_has_a_unit() {
        for text in ["2048", r#""2KiB""#, r#""2 KiB""#, r#""+2KiB""#] {
            let mut json = serde_json::Deserializer::from_str(text);
            assert_eq!(size(&mut json).expect("a size"), 2048, "{text}");
        }
    }

    #[test]
    fn secrets_print_as_nothing() {
        let secrets = Secrets {
            api_key: "psp_very_secret".into(),
            operator_key: Some("psp_very_secret".into()),
            cluster: SecretBox::new(Box::new([7; 32])),
        };
        assert!(!format!("{secrets:?}").contains("very_secret"));
    }
}
