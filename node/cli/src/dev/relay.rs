//! Simulates the distance between regions on one machine: relays the datagrams between their nodes, and delays each by
//! half a round trip.
//!
//! For each node of another region, a region has a relay address. The setting `cluster.translate` makes its nodes use
//! these addresses.
//!
//! Guarantees: datagrams in one direction keep their order. The number of waiting datagrams is limited, and further
//! ones are lost, as in a network. Otherwise nothing is lost or changed, except while the link between two regions is
//! cut ([`Links`]).

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use model::lru::Lru;
use socket2::SockRef;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::layout::Layout;

/// The largest datagram of IPv4.
const MAX_DATAGRAM: usize = 65_535;
/// Most datagrams that wait in one direction between two nodes. Further ones are lost.
const MAX_IN_FLIGHT: usize = 4096;
/// The receive buffer of a socket, in bytes. It stands for the buffers of routers. The kernel may provide less
/// (`net.core.rmem_max`).
const SOCKET_BUFFER: usize = 4 << 20;
/// Most nodes that use one relay. It is more than a region has.
const MAX_CLIENTS: usize = 64;
/// Longest round trip, in milliseconds.
const MAX_ROUND_TRIP_MILLIS: u64 = 2000;

/// Round trips between regions, as in `eu-us=80,ap-eu=220`. The two names are stored in alphabetical order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RoundTrips(BTreeMap<(String, String), Duration>);

impl FromStr for RoundTrips {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let one = |part: &str| {
            let (pair, millis) = part.split_once('=')?;
            let (one, other) = pair.split_once('-')?;
            let millis = millis
                .parse()
                .ok()
                .filter(|millis| *millis <= MAX_ROUND_TRIP_MILLIS)?;
            Some((pair_of(one, other), Duration::from_millis(millis)))
        };
        let wrong = |part: &str| {
            format!(
                "{part:?} must be two regions and at most {MAX_ROUND_TRIP_MILLIS} milliseconds, as in eu-us=80"
            )
        };
        let parts = text.split(',').map(str::trim);
        parts
            .map(|part| one(part).ok_or_else(|| wrong(part)))
            .collect::<Result<_, _>>()
            .map(Self)
    }
}

impl RoundTrips {
    fn between(&self, one: &str, other: &str) -> Duration {
        let found = self.0.get(&pair_of(one, other));
        found.copied().unwrap_or_default()
    }

    /// A name in the round trips that is not one of these regions.
    pub(super) fn unknown_region(&self, regions: &[String]) -> Option<&str> {
        let names = self.0.keys().flat_map(|(one, other)| [one, other]);
        let mut names = names.map(String::as_str);
        names.find(|name| regions.iter().all(|region| region != name))
    }
}

fn pair_of(one: &str, other: &str) -> (String, String) {
    let (low, high) = if one < other {
        (one, other)
    } else {
        (other, one)
    };
    (low.to_owned(), high.to_owned())
}

/// The links between regions, by their two names in alphabetical order. A link is `true` while it is cut.
#[derive(Clone, Debug, Default)]
pub(super) struct Links(Arc<BTreeMap<(String, String), Arc<AtomicBool>>>);

impl Links {
    fn new(regions: &[String]) -> Self {
        let mut links = BTreeMap::new();
        for one in regions {
            for other in regions.iter().filter(|other| *other != one) {
                links.insert(pair_of(one, other), Arc::default());
            }
        }
        Self(Arc::new(links))
    }

    fn between(&self, one: &str, other: &str) -> Arc<AtomicBool> {
        let link = self.0.get(&pair_of(one, other));
        link.map(Arc::clone).unwrap_or_default()
    }

    /// Cuts or heals a link, as in `eu-us`. Both results have a text for the user.
    pub(super) fn set(&self, between: &str, cut: bool) -> Result<String, String> {
        let link = between.split_once('-');
        let link = link.and_then(|(one, other)| self.0.get(&pair_of(one, other)));
        let link = link.ok_or_else(|| {
            format!("{between:?} must be two regions of this cluster, as in eu-us")
        })?;
        link.store(cut, Ordering::Relaxed);
        let how = if cut { "cut" } else { "healed" };
        Ok(format!("the link {between} is {how}"))
    }
}

/// The relays of a cluster. They run until this is dropped.
#[derive(Debug, Default)]
pub(super) struct Relays {
    /// For each region: the relay address for each address of a node in another region.
    paths: BTreeMap<usize, BTreeMap<String, String>>,
    links: Links,
    _tasks: JoinSet<()>,
}

impl Relays {
    /// Starts a relay for each pair of a region and a node in another region with a round trip.
    ///
    /// # Errors
    /// If there is no free port.
    pub(super) async fn start(layout: &Layout, round_trips: &RoundTrips) -> io::Result<Self> {
        let (mut paths, mut tasks) = (BTreeMap::new(), JoinSet::new());
        let regions = layout.regions();
        let links = Links::new(&regions);
        for (at, region) in regions.iter().enumerate() {
            let mut of_region = BTreeMap::new();
            for node in layout.positions() {
                let other = &regions[layout.region_of(node)];
                let delay = round_trips.between(region, other) / 2;
                if delay.is_zero() {
                    continue;
                }
                let socket = bound().await?;
                let to = layout.peer(node);
                of_region.insert(to.to_string(), socket.local_addr()?.to_string());
                let path = RelayPath {
                    delay,
                    cut: links.between(region, other),
                };
                tasks.spawn(relay(Arc::new(socket), to, path));
            }
            paths.insert(at, of_region);
        }
        Ok(Self {
            paths,
            links,
            _tasks: tasks,
        })
    }

    /// Whether any traffic between regions is relayed.
    pub(super) fn are_used(&self) -> bool {
        self.paths.values().any(|paths| !paths.is_empty())
    }

    /// The links, which can be cut and healed.
    pub(super) fn links(&self) -> Links {
        self.links.clone()
    }

    /// For nodes of a region: the relay addresses to use instead of the addresses of other nodes.
    pub(super) fn of(&self, region: usize) -> BTreeMap<String, String> {
        self.paths.get(&region).cloned().unwrap_or_default()
    }
}

/// When a datagram is to be delivered, and its content.
type Delayed = (Instant, Bytes);

/// The delay of a relay, and whether its link is cut.
#[derive(Clone)]
struct RelayPath {
    delay: Duration,
    cut: Arc<AtomicBool>,
}

/// Relays datagrams from a socket to a node, and the answers back to their clients.
async fn relay(socket: Arc<UdpSocket>, to: SocketAddr, path: RelayPath) {
    // A client's tasks end with its entry.
    let mut clients =
        Lru::<SocketAddr, (mpsc::Sender<Delayed>, JoinSet<()>), MAX_CLIENTS>::default();
    let mut buffer = vec![0; MAX_DATAGRAM];
    loop {
        // An error concerns a datagram that was sent earlier.
        let Ok((length, from)) = socket.recv_from(&mut buffer).await else {
            continue;
        };
        if let Some((there, _)) = clients.get(&from) {
            path.send(there, &buffer[..length]);
        } else if let Ok(own) = connected(to).await {
            let (own, mut tasks) = (Arc::new(own), JoinSet::new());
            let (there, waiting) = mpsc::channel(MAX_IN_FLIGHT);
            tasks.spawn(deliver(waiting, Arc::clone(&own), None));
            let (back, waiting) = mpsc::channel(MAX_IN_FLIGHT);
            tasks.spawn(deliver(waiting, Arc::clone(&socket), Some(from)));
            tasks.spawn(answers(own, back, path.clone()));
            path.send(&there, &buffer[..length]);
            clients.insert(from, (there, tasks));
        }
    }
}

/// A socket with a free port on the loopback interface.
async fn bound() -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    SockRef::from(&socket).set_recv_buffer_size(SOCKET_BUFFER)?;
    Ok(socket)
}

async fn connected(to: SocketAddr) -> io::Result<UdpSocket> {
    let socket = bound().await?;
    socket.connect(to).await?;
    Ok(socket)
}

impl RelayPath {
    /// Queues a datagram. If the queue is full, the datagram is lost.
    fn send(&self, queue: &mpsc::Sender<Delayed>, datagram: &[u8]) {
        if !self.cut.load(Ordering::Relaxed) {
            let due = Instant::now() + self.delay;
            drop(queue.try_send((due, Bytes::copy_from_slice(datagram))));
        }
    }
}

/// Queues the node's answers to one client.
async fn answers(own: Arc<UdpSocket>, back: mpsc::Sender<Delayed>, path: RelayPath) {
    let mut buffer = vec![0; MAX_DATAGRAM];
    loop {
        // An error means that the node does not run.
        if let Ok(length) = own.recv(&mut buffer).await {
            path.send(&back, &buffer[..length]);
        }
    }
}

/// Sends each datagram when it is due: to this address, or to the one that the socket is connected to.
async fn deliver(
    mut waiting: mpsc::Receiver<Delayed>,
    socket: Arc<UdpSocket>,
    to: Option<SocketAddr>,
) {
    while let Some((due, datagram)) = waiting.recv().await {
        sleep_until(due).await;
        drop(match to {
            Some(to) => socket.send_to(&datagram, to).await,
            None => socket.send(&datagram).await,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_are_between_two_regions_in_any_order() {
        let times: RoundTrips = "eu-us=80, us-ap=150".parse().unwrap();
        assert_eq!(times.between("us", "eu"), Duration::from_millis(80));
        assert_eq!(times.between("us", "ap"), Duration::from_millis(150));
        assert_eq!(times.between("eu", "ap"), Duration::ZERO);
        let known = ["eu", "us"].map(str::to_owned);
        assert_eq!(times.unknown_region(&known), Some("ap"));
        for wrong in ["", "eu=80", "eu-us", "eu-us=-1", "eu-us=2001", "eu-us=80,"] {
            assert!(wrong.parse::<RoundTrips>().is_err(), "{wrong}");
        }
    }

    #[tokio::test]
    async fn a_datagram_and_its_answer_take_a_round_trip() {
        let node = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let entry = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let (at, half) = (entry.local_addr().unwrap(), Duration::from_millis(20));
        let links = Links::new(&["eu", "us"].map(str::to_owned));
        let cut = links.between("us", "eu");
        let mut tasks = JoinSet::new();
        let path = RelayPath { delay: half, cut };
        tasks.spawn(relay(Arc::new(entry), node.local_addr().unwrap(), path));
        let client = connected(at).await.unwrap();
        let began = Instant::now();
        for number in 0..9_u8 {
            client.send(&[number]).await.unwrap();
        }
        let mut buffer = [0; 4];
        for number in 0..9_u8 {
            let (length, from) = node.recv_from(&mut buffer).await.unwrap();
            assert_eq!(buffer[..length], [number], "in order");
            node.send_to(&[number], from).await.unwrap();
        }
        assert!(began.elapsed() >= half);
        client.recv(&mut buffer).await.unwrap();
        assert!(began.elapsed() >= half * 2);
        assert!(links.set("eu-ap", true).is_err());
        links.set("eu-us", true).unwrap();
        client.send(&[10]).await.unwrap();
        // By then, earlier datagrams have been delivered. This one never is.
        sleep_until(Instant::now() + half * 2).await;
        links.set("us-eu", false).unwrap();
        client.send(&[11]).await.unwrap();
        node.recv_from(&mut buffer).await.unwrap();
        assert_eq!(buffer[0], 11);
    }
}
