//! A switch in user space: one TUN device for each port, and a [`Link`] for each direction between two ports.
//!
//! One thread reads all devices, lets the link decide what happens to each packet, and writes it to the destination's
//! device when it is due. The last byte of the IPv4 destination selects the port; all other packets are dropped. The
//! switch reads nothing but addresses, and repairs no packet. Dropping it ends its thread and its devices.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tappers::Tun;
use tokio::time::Instant;

use super::link::{Counts, Link, LinkSpec};

/// Largest packet, in bytes: a jumbo frame, which the nodes' transport tries to use.
pub const MTU: u16 = 9000;
/// Upper bound of delayed packets in the whole switch. Packets beyond it are dropped.
const MAX_DELAYED: usize = 50_000;
/// Packets that are read from one device before the next device has its turn.
const PACKETS_IN_TURN: usize = 32;
/// Longest sleep of the thread. After it, the thread checks whether it must end.
const MAX_SLEEP: Duration = Duration::from_millis(100);

/// A port: a device, and the last byte of the address behind it.
pub struct Port {
    /// The device. Its other end may be in any namespace.
    pub device: Tun,
    /// The last byte of its IPv4 address.
    pub address: u8,
}

/// Identifies an effect that was added to links, to remove it later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EffectId(u64);

struct Shared {
    state: Mutex<State>,
    ports: usize,
    stop: AtomicBool,
}

struct State {
    /// One link for each pair of ports, in the order of `from * ports + to`.
    links: Vec<Link>,
    layers: Vec<AppliedEffect>,
    /// The number of the newest effect.
    newest: u64,
}

/// An effect with the directions that it applies to.
struct AppliedEffect {
    layer: EffectId,
    links: Vec<(usize, usize)>,
    spec: LinkSpec,
}

impl State {
    /// Gives each link the combination of all its effects.
    fn combine_effects(&mut self, ports: usize) {
        let mut specs = vec![LinkSpec::default(); self.links.len()];
        for added in &self.layers {
            for (from, to) in &added.links {
                let both = specs[from * ports + to].and(&added.spec);
                specs[from * ports + to] = both;
            }
        }
        for (link, spec) in self.links.iter_mut().zip(specs) {
            link.set(spec);
        }
    }
}

/// A running switch. Ports are named by their position.
pub struct Switch {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

impl std::fmt::Debug for Switch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "a switch with {} ports", self.shared.ports)
    }
}

impl Switch {
    /// Starts a switch with perfect links. `seed` decides what faults do to each packet.
    ///
    /// # Errors
    /// A device or the thread cannot be set up.
    pub fn start(mut ports: Vec<Port>, seed: u64) -> io::Result<Self> {
        let count = ports.len();
        for port in &mut ports {
            port.device.set_nonblocking(true)?;
        }
        let links = (0..count * count)
            .map(|link| Link::new(seed ^ (u64::try_from(link).unwrap_or(0) << 40)))
            .collect();
        let shared = Arc::new(Shared {
            state: Mutex::new(State {
                links,
                layers: Vec::new(),
                newest: 0,
            }),
            ports: count,
            stop: AtomicBool::new(false),
        });
        let runner = Runner {
            shared: Arc::clone(&shared),
            ports,
            delayed: BinaryHeap::new(),
            begun: Instant::now(),
            sent: 0,
        };
        let thread = std::thread::Builder::new()
            .name("switch".into())
            .spawn(move || runner.run())?;
        Ok(Self {
            shared,
            thread: Some(thread),
        })
    }

    /// Adds an effect to these directions, on top of the present ones.
    #[must_use]
    pub fn add(&self, links: &[(usize, usize)], spec: &LinkSpec) -> EffectId {
        let mut state = self.shared.state.lock();
        state.newest += 1;
        let layer = EffectId(state.newest);
        state.layers.push(AppliedEffect {
            layer,
            links: links.to_vec(),
            spec: spec.clone(),
        });
        state.combine_effects(self.shared.ports);
        layer
    }

    /// Removes an effect.
    pub fn remove(&self, layer: EffectId) {
        let mut state = self.shared.state.lock();
        state.layers.retain(|added| added.layer != layer);
        state.combine_effects(self.shared.ports);
    }

    /// What has happened to the packets of a direction so far.
    #[must_use]
    pub fn counts(&self, from: usize, to: usize) -> Counts {
        self.shared.state.lock().links[from * self.shared.ports + to].counts()
    }
}

impl Drop for Switch {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Release);
        if let Some(thread) = self.thread.take() {
            drop(thread.join());
        }
    }
}

/// A delayed packet. Packets are ordered by their time of arrival, then by the order in which they were sent.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct DelayedPacket {
    at: Duration,
    sequence: u64,
    to: usize,
    packet: Vec<u8>,
}

/// What the thread of the switch owns.
struct Runner {
    shared: Arc<Shared>,
    ports: Vec<Port>,
    delayed: BinaryHeap<Reverse<DelayedPacket>>,
    begun: Instant,
    /// Number of packets that were delayed so far.
    sent: u64,
}

impl Runner {
    fn run(mut self) {
        let mut buffer = vec![0; usize::from(u16::MAX)];
        while !self.shared.stop.load(Ordering::Acquire) {
            self.deliver();
            for from in self.wait() {
                for _ in 0..PACKETS_IN_TURN {
                    // There is no packet, or the device's other end is down. The next wait tells which.
                    let Ok(length) = self.ports[from].device.recv(&mut buffer) else {
                        break;
                    };
                    self.route(from, &mut buffer[..length]);
                }
            }
        }
    }

    fn now(&self) -> Duration {
        self.begun.elapsed()
    }

    /// Waits for packets, or until the next delayed one is due. Returns the ports with packets to read.
    fn wait(&self) -> Vec<usize> {
        let due = self.delayed.peek().map(|Reverse(next)| next.at);
        let rest = due.map_or(MAX_SLEEP, |at| at.saturating_sub(self.now()).min(MAX_SLEEP));
        let mut fds: Vec<PollFd<'_>> = self
            .ports
            .iter()
            .map(|port| PollFd::new(&port.device, PollFlags::IN))
            .collect();
        let timeout = Timespec::try_from(rest).ok();
        if poll(&mut fds, timeout.as_ref()).is_err() {
            return Vec::new();
        }
        let ready = |fd: &PollFd<'_>| fd.revents().contains(PollFlags::IN);
        (0..fds.len()).filter(|port| ready(&fds[*port])).collect()
    }

    fn deliver(&mut self) {
        while let Some(Reverse(next)) = self.delayed.peek() {
            if next.at > self.now() {
                break;
            }
            if let Some(Reverse(next)) = self.delayed.pop() {
                self.write(next.to, &next.packet);
            }
        }
    }

    fn write(&self, to: usize, packet: &[u8]) {
        // A device whose other end is gone or full loses the packet, as a cable does.
        drop(self.ports[to].device.send(packet));
    }

    /// Selects the destination by byte 19, the last one of the IPv4 destination. The link then decides what happens.
    fn route(&mut self, from: usize, packet: &mut [u8]) {
        let version_4 = packet.first().is_some_and(|byte| byte >> 4 == 4);
        let Some(address) = packet.get(19).copied().filter(|_| version_4) else {
            return;
        };
        let Some(to) = self.ports.iter().position(|port| port.address == address) else {
            return;
        };
        let now = self.now();
        let copies = {
            let mut state = self.shared.state.lock();
            state.links[from * self.shared.ports + to].offer(now, packet.len())
        };
        for copy in copies.into_iter().flatten() {
            if copy.at <= now && copy.flip.is_none() {
                self.write(to, packet);
                continue;
            }
            if self.delayed.len() >= MAX_DELAYED {
                continue;
            }
            let mut packet = packet.to_vec();
            if let Some(bit) = copy.flip {
                packet[bit / 8] ^= 1 << (bit % 8);
            }
            self.sent += 1;
            self.delayed.push(Reverse(DelayedPacket {
                at: copy.at,
                sequence: self.sent,
                to,
                packet,
            }));
        }
    }
}
