//! Ranges of ports that belong to one cluster at a time, also while its nodes are down.
//!
//! A range is reserved by listening on its last port. So the reservation holds among threads, test processes and
//! checkouts, and ends with its process.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};

/// The first port of the first range.
const LOWEST: u16 = 10_000;
/// Ports in a range: `pspd dev` gives node i the ports i, 100 + i and 200 + i.
const RANGE: u16 = 300;
/// The ranges end below the ports of recorded clusters, and so below those that the kernel hands out.
const RANGES: u16 = (Ports::OF_RECORDINGS - LOWEST) / RANGE;
/// The ports of so many nodes are checked to be free.
const MAX_NODES: u16 = 20;

/// A reserved range.
#[derive(Debug)]
pub struct Ports {
    /// The value for `pspd dev --port`.
    pub first: u16,
    _reservation: TcpListener,
}

impl Ports {
    /// The clusters of `node/tests/released` were created with ports from this one on, and their data names them.
    pub const OF_RECORDINGS: u16 = 22_000;

    /// Reserves a range in which no other program listens.
    pub fn reserve() -> Self {
        // From a random range on, because the nodes of the cluster that has just ended may still send to its ports.
        let start = rand::random_range(0..RANGES);
        let mut firsts = (0..RANGES).map(|step| LOWEST + (start + step) % RANGES * RANGE);
        let free = firsts.find_map(Self::reserve_at);
        free.expect("a range of ports is free")
    }

    fn reserve_at(first: u16) -> Option<Self> {
        let listen = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok();
        let _reservation = listen(first + RANGE - 1)?;
        for port in first..first + MAX_NODES {
            listen(port)?;
            listen(port + 100)?;
            UdpSocket::bind((Ipv4Addr::LOCALHOST, port + 200)).ok()?;
        }
        Some(Self {
            first,
            _reservation,
        })
    }
}

#[test]
fn a_range_without_running_nodes_is_not_reserved_twice() {
    let ports = Ports::reserve();
    assert!(Ports::reserve_at(ports.first).is_none());
}
