//! A transport's configuration, timers and limits.

use std::net::SocketAddr;
use std::time::Duration;

use super::ca::Identity;
use super::queue::LaneLimits;
use super::reply_queue::ReplyLimits;
use super::tls::TlsError;

/// The configuration of a transport.
#[derive(Clone, Debug)]
pub struct Config {
    /// The UDP address to listen on. Port 0 takes any free port.
    pub listen: SocketAddr,
    /// This node's key and certificates.
    pub identity: Identity,
    /// Timers.
    pub timing: Timing,
    /// Limits.
    pub limits: Limits,
}

impl Config {
    /// A configuration with the default timers and limits.
    #[must_use]
    pub fn new(listen: SocketAddr, identity: Identity) -> Self {
        Self {
            listen,
            identity,
            timing: Timing::default(),
            limits: Limits::default(),
        }
    }
}

/// Timers of connections. Raft's heartbeats notice a dead peer earlier. These timers close its connections.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// Timeout of a dial, including the greeting.
    pub dial: Duration,
    /// The interval of keep-alives on an idle main connection. Must be less than half of `idle`. The default is
    /// above the interval of probes, so a running node sends none.
    pub keep_alive: Duration,
    /// The time without any packet after which a main connection is closed.
    pub idle: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            dial: Duration::from_secs(1),
            keep_alive: Duration::from_millis(550),
            idle: Duration::from_millis(1200),
        }
    }
}

/// Limits, for each peer unless stated otherwise.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Calls of the control lane.
    pub control: LaneLimits,
    /// Calls of the data lane.
    pub data: LaneLimits,
    /// Large calls. Their bytes count until the reply.
    pub bulk: LaneLimits,
    /// Unanswered calls on one lane of an accepted connection.
    pub replies: ReplyLimits,
    /// Bytes of large calls that are being received or handled, from all peers together.
    pub bulk_arriving_bytes: usize,
    /// Accepted connections, from all peers together.
    pub connections: usize,
    /// Processes that ask to join at the same time.
    pub joiners: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            control: LaneLimits {
                calls: 4096,
                waiting_bytes: 4 << 20,
            },
            data: LaneLimits {
                calls: 16_384,
                waiting_bytes: 32 << 20,
            },
            bulk: LaneLimits {
                calls: 48,
                waiting_bytes: 256 << 20,
            },
            replies: ReplyLimits {
                calls: 8192,
                waiting_bytes: 32 << 20,
            },
            bulk_arriving_bytes: 256 << 20,
            connections: 1024,
            joiners: 8,
        }
    }
}

/// Why a transport did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The UDP address cannot be bound.
    #[error("the node's UDP address cannot be bound")]
    Bind(#[source] std::io::Error),
    /// The certificates cannot be used.
    #[error("the node's identity cannot be used")]
    Identity(#[source] TlsError),
}
