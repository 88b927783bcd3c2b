//! The measured points. All are measured one after another, on the same running region.

use std::time::Duration;

use serde::Serialize;

use crate::data::Text;
use crate::load::{self, Load, Pace};
use crate::peers::Peer;
use crate::store::Consistency;

const KIB: usize = 1024;
/// Numbers of clients, for sessions of [`BYTES`] bytes.
const CLIENTS: [usize; 5] = [1, 4, 16, 64, 256];
const BYTES: usize = 4 * KIB;
/// Session sizes in bytes, with [`SIZE_CLIENTS`] clients.
const SIZES: [usize; 7] = [
    2 * KIB,
    4 * KIB,
    16 * KIB,
    64 * KIB,
    256 * KIB,
    1024 * KIB,
    4096 * KIB,
];
const SIZE_CLIENTS: usize = 16;
/// Number of sessions; there are fewer large ones.
const KEYS: usize = 1000;
const FEWEST_KEYS: usize = 16;
/// Limit for the total bytes of all sessions of one size, if that allows [`FEWEST_KEYS`].
const ALL_BYTES: usize = 64 * KIB * KIB;
/// A request fails after this time.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The kinds of requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// Replaces a session.
    Writes,
    /// A linearizable read of a session.
    Reads,
    /// A read of a session as the node has it.
    LocalReads,
}

impl Kind {
    /// All kinds.
    pub const ALL: [Self; 3] = [Self::Writes, Self::Reads, Self::LocalReads];

    /// Returns the name in tables and charts.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Writes => "writes",
            Self::Reads => "linearizable reads",
            Self::LocalReads => "local reads",
        }
    }
}

/// The parameter that varies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Along {
    /// The number of clients, with sessions of 4 KiB.
    Clients,
    /// The session size, with 16 clients.
    Size,
}

/// A point to measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Point {
    /// The parameter that varies.
    pub along: Along,
    /// The kind of request.
    pub kind: Kind,
    /// Number of clients.
    pub clients: usize,
    /// Session size in bytes.
    pub bytes: usize,
}

/// The result of a point.
#[derive(Clone, Debug, Serialize)]
pub struct Measured {
    /// The parameter that varies.
    pub along: Along,
    /// The kind of request.
    pub kind: Kind,
    /// Number of clients.
    pub clients: usize,
    /// Session size in bytes.
    pub bytes: usize,
    /// Successful requests per second.
    pub per_second: f64,
    /// Median latency in milliseconds.
    pub p50: f64,
    /// 99th percentile of the latency in milliseconds.
    pub p99: f64,
    /// Processor time of all nodes for 1,000 requests, in seconds.
    pub cpu: f64,
    /// Number of failed requests.
    pub failed: u64,
}

/// Returns all points. Those with the same session size are adjacent.
#[must_use]
pub fn points() -> Vec<Point> {
    let mut points = Vec::new();
    for kind in Kind::ALL {
        points.extend(CLIENTS.map(|clients| Point {
            along: Along::Clients,
            kind,
            clients,
            bytes: BYTES,
        }));
    }
    for bytes in SIZES {
        points.extend([Kind::Writes, Kind::Reads].map(|kind| Point {
            along: Along::Size,
            kind,
            clients: SIZE_CLIENTS,
            bytes,
        }));
    }
    points
}

fn keys(bytes: usize) -> usize {
    (ALL_BYTES / bytes).clamp(FEWEST_KEYS, KEYS)
}

/// Measures all points. Calls `each` with every result.
///
/// # Errors
/// An error message. Earlier results were passed to `each`.
pub async fn measure<P: Peer>(
    peer: &P,
    time: Duration,
    warm_up: Duration,
    each: &mut dyn FnMut(Measured),
) -> Result<(), String> {
    let (store, nodes) = (peer.store(REQUEST_TIMEOUT).await?, peer.nodes());
    let mut filled = None;
    for point in points() {
        let load = Load {
            clients: point.clients,
            pace: Pace::Closed,
            reads: if point.kind == Kind::Writes { 0 } else { 1000 },
            consistency: if point.kind == Kind::LocalReads {
                Consistency::Local
            } else {
                Consistency::Linearizable
            },
            keys: keys(point.bytes),
            bytes: point.bytes,
            text: Text::Real,
            logins: None,
            warm_up,
            time,
            seed: 1,
        };
        if filled != Some(point.bytes) {
            load::fill(&store, &load, 0..load.keys).await?;
            filled = Some(point.bytes);
        }
        let outcome = load::run(&store, &load, &nodes).await?;
        let counts = if point.kind == Kind::Writes {
            &outcome.writes
        } else {
            &outcome.reads
        };
        each(Measured {
            along: point.along,
            kind: point.kind,
            clients: point.clients,
            bytes: point.bytes,
            per_second: outcome.per_second(),
            p50: counts.millis(0.5),
            p99: counts.millis(0.99),
            cpu: outcome.cpu_per_thousand(),
            failed: counts.failed,
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_filled_once_and_fit_in_memory() {
        let sizes: Vec<usize> = points().iter().map(|point| point.bytes).collect();
        let changes = sizes.windows(2).filter(|pair| pair[0] != pair[1]).count();
        assert!(changes <= SIZES.len(), "{changes}");
        assert_eq!(keys(4 * KIB), KEYS);
        assert_eq!(keys(4096 * KIB), FEWEST_KEYS);
        assert_eq!(keys(64 * KIB), 1000);
    }
}
