//! QUIC's settings: windows, datagram sizes and timers, for each purpose of a connection and each kind of path.
//!
//! The settings and their reasons:
//! - **Datagrams.** On loopback, one datagram carries 65 KB, which costs a fraction of the processor time of 45 small
//!   ones. Several of that size do not fit into one segmented send: the kernel refuses it, and quinn takes that for
//!   packet loss. So segmentation is off there. On other paths, the MTU is discovered up to jumbo frames, and
//!   [`MAX_SEGMENTS`] of the largest datagrams fit into one send.
//! - **Windows.** A stream may have [`STREAM_WINDOW`] bytes in flight, and a main connection a little more than twice
//!   that. So a full data lane never uses up the window of the control lane. Bulk connections have a window of their
//!   own, which is so small that their packets delay a heartbeat only a little.
//! - **Acknowledgements.** An append is answered within milliseconds, and the packet with the answer acknowledges the
//!   append's packets. So packets that only acknowledge are requested (draft-ietf-quic-ack-frequency) for every
//!   [`ACK_THRESHOLD`] packets instead of every two. A gap is still reported at once.
//! - **Timers.** The initial estimate of the round-trip time is that within a region, so that an early loss costs
//!   milliseconds. Only the main connection sends keep-alives.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use quinn::congestion::CubicConfig;
use quinn::{AckFrequencyConfig, IdleTimeout, MtuDiscoveryConfig, TransportConfig, VarInt};

/// The largest UDP payload that is accepted: the maximum of IPv4 and IPv6.
pub(crate) const MAX_UDP_PAYLOAD: u16 = 65_527;
/// The largest datagram on loopback, in bytes. IPv4 carries a little more.
const LOOPBACK_MTU: u16 = 65_000;
/// The largest datagram on other paths, in bytes: a jumbo frame.
const NETWORK_MTU: u16 = 8_900;
/// How many of the largest network datagrams one segmented send holds.
pub(crate) const MAX_SEGMENTS: usize = 7;
// The kernel refuses a segmented send of more than 64 KiB.
const _: () = assert!(NETWORK_MTU as usize * MAX_SEGMENTS <= 65_000);

/// Maximum number of bytes in flight on one stream.
const STREAM_WINDOW: u32 = 2 << 20;
/// Maximum number of bytes in flight on a main connection: enough that control and data never wait for each other.
const MAIN_WINDOW: u64 = 2 * STREAM_WINDOW as u64 + (256 << 10);
/// Maximum number of bytes in flight on a bulk or snapshot connection.
pub(crate) const BULK_WINDOW: u64 = 2 << 20;
/// Maximum number of bytes that a peer may have in flight on one connection, over all streams.
const RECEIVE_WINDOW: u32 = 16 << 20;
/// Maximum number of streams that a peer may have open on one connection.
pub(crate) const MAX_STREAMS: u32 = 64;
/// Idle timeout of a bulk or snapshot connection. These have no keep-alive.
const BULK_IDLE: Duration = Duration::from_secs(30);
/// The initial estimate of the round-trip time: that within a region.
const INITIAL_RTT: Duration = Duration::from_millis(5);

/// Number of packets that may wait for an acknowledgement.
const ACK_THRESHOLD: u32 = 10;
/// How long they may wait: QUIC's default of 25 ms, less the delay of a timer.
const MAX_ACK_DELAY: Duration = Duration::from_millis(20);

/// The purpose of a connection. The dialer sends it in its first frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Purpose {
    /// The lanes `Control` and `Data`.
    Main = 1,
    /// Large calls, each on a stream of its own.
    Bulk = 2,
    /// Raw byte streams.
    Streams = 3,
}

impl Purpose {
    pub(crate) const fn number(self) -> u16 {
        self as u16
    }

    pub(crate) const fn from_number(number: u16) -> Option<Self> {
        match number {
            1 => Some(Self::Main),
            2 => Some(Self::Bulk),
            3 => Some(Self::Streams),
            _ => None,
        }
    }
}

/// Timers of main connections.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timers {
    pub(crate) keep_alive: Duration,
    pub(crate) idle: Duration,
}

/// The configurations for connections within this machine, or for those to other machines.
#[derive(Debug)]
struct PathProfiles {
    main: Arc<TransportConfig>,
    bulk: Arc<TransportConfig>,
    accepted: Arc<TransportConfig>,
}

/// All transport configurations of an endpoint.
#[derive(Debug)]
pub(crate) struct Profiles {
    loopback: PathProfiles,
    network: PathProfiles,
}

/// Whether the other end is on this machine.
pub(crate) fn is_loopback(address: SocketAddr) -> bool {
    match address.ip() {
        IpAddr::V4(ip) => ip.is_loopback(),
        IpAddr::V6(ip) => {
            ip.is_loopback() || ip.to_ipv4_mapped().is_some_and(|ip| ip.is_loopback())
        }
    }
}

impl Profiles {
    pub(crate) fn new(timers: Timers) -> Self {
        let path = |loopback| PathProfiles {
            main: Arc::new(main(loopback, timers)),
            bulk: Arc::new(bulk(loopback)),
            accepted: Arc::new(accepted(loopback)),
        };
        Self {
            loopback: path(true),
            network: path(false),
        }
    }

    const fn path(&self, loopback: bool) -> &PathProfiles {
        if loopback {
            &self.loopback
        } else {
            &self.network
        }
    }

    pub(crate) fn dial(&self, purpose: Purpose, address: SocketAddr) -> Arc<TransportConfig> {
        let path = self.path(is_loopback(address));
        match purpose {
            Purpose::Main => Arc::clone(&path.main),
            Purpose::Bulk | Purpose::Streams => Arc::clone(&path.bulk),
        }
    }

    pub(crate) fn accept(&self, loopback: bool) -> Arc<TransportConfig> {
        Arc::clone(&self.path(loopback).accepted)
    }
}

fn idle(time: Duration) -> Option<IdleTimeout> {
    // A time that is too long for the protocol becomes no timeout.
    IdleTimeout::try_from(time).ok()
}

/// The settings that all connections share.
fn base(loopback: bool) -> TransportConfig {
    let mut config = TransportConfig::default();
    let mut discovery = MtuDiscoveryConfig::default();
    let mut congestion = CubicConfig::default();
    let mut acks = AckFrequencyConfig::default();
    acks.ack_eliciting_threshold(VarInt::from_u32(ACK_THRESHOLD))
        .max_ack_delay(Some(MAX_ACK_DELAY));
    if loopback {
        discovery.upper_bound(LOOPBACK_MTU).minimum_change(2048);
        congestion.initial_window(1 << 20);
        config.enable_segmentation_offload(false);
    } else {
        discovery.upper_bound(NETWORK_MTU).minimum_change(64);
        congestion.initial_window(128 << 10);
    }
    config
        .mtu_discovery_config(Some(discovery))
        .congestion_controller_factory(Arc::new(congestion))
        .ack_frequency_config(Some(acks))
        .initial_rtt(INITIAL_RTT)
        .stream_receive_window(VarInt::from_u32(STREAM_WINDOW))
        .receive_window(VarInt::from_u32(RECEIVE_WINDOW))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .max_concurrent_bidi_streams(VarInt::from_u32(0))
        .datagram_receive_buffer_size(None);
    config
}

fn main(loopback: bool, timers: Timers) -> TransportConfig {
    let mut config = base(loopback);
    config
        .send_window(MAIN_WINDOW)
        .keep_alive_interval(Some(timers.keep_alive))
        .max_idle_timeout(idle(timers.idle));
    config
}

fn bulk(loopback: bool) -> TransportConfig {
    let mut config = base(loopback);
    config
        .send_window(BULK_WINDOW)
        .max_idle_timeout(idle(BULK_IDLE));
    config
}

/// The settings of accepted connections. The acceptor learns the purpose only from the first frame, so these fit all
/// purposes. The shorter idle timeout of both ends counts.
fn accepted(loopback: bool) -> TransportConfig {
    let mut config = base(loopback);
    config
        .send_window(MAIN_WINDOW)
        .max_concurrent_bidi_streams(VarInt::from_u32(MAX_STREAMS))
        .max_idle_timeout(idle(BULK_IDLE));
    config
}

/// The settings of a joining process's connection.
pub(crate) fn joining() -> TransportConfig {
    let mut config = base(false);
    config.max_idle_timeout(idle(Duration::from_secs(10)));
    config
}
