//! The measurements at one size: throughput and latency, memory, disk, and the times of a start, a compaction and a
//! rebuild.

use std::path::Path;
use std::time::Duration;

use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::region::{Region, Shape};
use crate::data::Text;
use crate::load::{self, Load, LoadResult, Pace};
use crate::peers::BenchPaths;
use crate::procs;
use crate::store::psp::{Protocol, Psp};
use crate::store::{Connection as _, Consistency, Store as _};

/// Number of clients.
const CLIENTS: usize = 64;
/// A request fails after this time.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Time without requests, to measure an idle region.
const IDLE: Duration = Duration::from_secs(10);
/// Pause after the last write, in which the databases finish their background work.
const SETTLE: Duration = Duration::from_secs(5);

/// The results at one size.
#[derive(Clone, Debug, Serialize)]
pub struct Stage {
    /// Number of nodes.
    pub nodes: u16,
    /// Number of shards.
    pub shards: u16,
    /// Number of sessions.
    pub sessions: usize,
    /// Created sessions per second while the region was filled up to this size.
    pub created: f64,
    /// Writes per second of 64 clients.
    pub writes: f64,
    /// Median latency of writes in milliseconds.
    pub write_p50: f64,
    /// Processor time of all nodes for 1,000 writes, in seconds.
    pub write_cpu: f64,
    /// Linearizable reads per second of 64 clients.
    pub reads: f64,
    /// Median latency of reads in milliseconds.
    pub read_p50: f64,
    /// Resident memory of the largest node after the loads, in bytes.
    pub memory: u64,
    /// Processors that the idle region uses, all nodes together.
    pub idle: f64,
    /// Disk space of one node's state without its log, in bytes.
    pub disk: u64,
    /// The same after a compaction. Only for the last size: the results of later sizes would profit from it.
    pub compacted: Option<u64>,
    /// Time until all nodes have compacted their state one after another, including new snapshots, in seconds.
    pub compaction: Option<f64>,
    /// Total size of the sessions as they were sent, in bytes.
    pub user: u64,
    /// Time from the start of the stopped region to the first read, in seconds.
    pub start: f64,
    /// Time until a node with a wiped disk has all data again, in seconds. Only with three or more nodes.
    pub rebuild: Option<f64>,
}

/// The size of the sessions, and the duration of the loads.
#[derive(Clone, Copy, Debug)]
pub struct Loads {
    /// Session size in bytes.
    pub bytes: usize,
    /// Measured time.
    pub time: Duration,
    /// Warm-up time.
    pub warm_up: Duration,
}

/// Measures a region that is filled up to each of these sizes. Calls `each` with every result.
///
/// # Errors
/// An error message. Earlier results were passed to `each`.
pub async fn measure(
    place: &BenchPaths,
    shape: Shape,
    sizes: &[usize],
    loads: Loads,
    each: &mut dyn FnMut(Stage),
) -> Result<(), String> {
    let data = place.create_empty_folder("growth")?.join("dev");
    let mut region = Region::start(place, &data, shape).await?;
    let mut store = store(&region)?;
    let mut filled = 0;
    for &sessions in sizes {
        let began = Instant::now();
        load::fill(&store, &load_of(sessions, 0, loads), filled..sessions).await?;
        let took = began.elapsed().as_secs_f64();
        let created = number(sessions - filled) / took.max(f64::EPSILON);
        filled = sessions;
        let nodes = region.processes();
        let writes = run(&store, sessions, 0, loads, &nodes).await?;
        let reads = run(&store, sessions, 1000, loads, &nodes).await?;
        sleep(SETTLE).await;
        let before = procs::usage(&nodes).cpu;
        sleep(IDLE).await;
        let idle = procs::usage(&nodes).cpu.saturating_sub(before);
        let memory = nodes.iter().map(|node| procs::usage(&[*node]).memory);
        let memory = memory.max().unwrap_or(0);
        let rebuild = match shape.nodes {
            1 | 2 => None,
            _ => Some(region.rebuild().await?.as_secs_f64()),
        };
        region.stop().await;
        // After a shutdown, the whole state is on the disk.
        let disk = state_bytes(&data.join("node-0"));
        let began = Instant::now();
        region = Region::start(place, &data, shape).await?;
        store = store.restarted(nodes_of(&region)?, &region.dev.api_key, REQUEST_TIMEOUT)?;
        let mut connection = store.connect(0).await?;
        connection.get(0, Consistency::Linearizable).await?;
        let start = began.elapsed().as_secs_f64();
        let (mut compacted, mut compaction) = (None, None);
        if sizes.last() == Some(&sessions) {
            compaction = Some(region.compact().await?.as_secs_f64());
            compacted = Some(state_bytes(&data.join("node-0")));
        }
        each(Stage {
            nodes: shape.nodes,
            shards: region.shards().await?,
            sessions,
            created,
            writes: writes.per_second(),
            write_p50: writes.writes.millis(0.5),
            write_cpu: writes.cpu_per_thousand(),
            reads: reads.per_second(),
            read_p50: reads.reads.millis(0.5),
            memory,
            idle: idle.as_secs_f64() / IDLE.as_secs_f64(),
            disk,
            compacted,
            compaction,
            user: u64::try_from(sessions * loads.bytes).unwrap_or(u64::MAX),
            start,
            rebuild,
        });
    }
    region.stop().await;
    std::fs::remove_dir_all(&data).map_err(|error| format!("{}: {error}", data.display()))
}

fn nodes_of(region: &Region) -> Result<Vec<std::net::SocketAddr>, String> {
    let nodes = region.dev.nodes.iter();
    nodes.map(crate::dev_region::Node::address).collect()
}

pub(super) fn store(region: &Region) -> Result<Psp, String> {
    let nodes = nodes_of(region)?;
    Psp::new(
        nodes,
        &region.dev.api_key,
        Protocol::Http1,
        1,
        REQUEST_TIMEOUT,
    )
}

/// Runs a load, and fails if any request fails.
async fn run(
    store: &Psp,
    keys: usize,
    reads: u32,
    loads: Loads,
    nodes: &[u32],
) -> Result<LoadResult, String> {
    let outcome = load::run(store, &load_of(keys, reads, loads), nodes).await?;
    match &outcome.failure {
        Some(why) => Err(why.clone()),
        None => Ok(outcome),
    }
}

fn load_of(keys: usize, reads: u32, loads: Loads) -> Load {
    Load {
        clients: CLIENTS,
        pace: Pace::Closed,
        reads,
        consistency: Consistency::Linearizable,
        keys,
        bytes: loads.bytes,
        text: Text::Real,
        logins: None,
        warm_up: loads.warm_up,
        time: loads.time,
        seed: 1,
    }
}

/// Returns the disk space of a node's state files. Hard-linked files count once.
pub(super) fn state_bytes(node: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt as _;

    fn all(folder: &Path, found: &mut u64) {
        for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
            let path = entry.path();
            match entry.metadata() {
                Ok(about) if about.is_dir() => all(&path, found),
                Ok(about) => {
                    let state = ["sst", "blob"].map(std::ffi::OsStr::new);
                    if path.extension().is_some_and(|it| state.contains(&it)) {
                        *found += about.blocks() * 512 / about.nlink().max(1);
                    }
                }
                Err(_) => {}
            }
        }
    }
    let mut found = 0;
    all(node, &mut found);
    found
}

fn number(count: usize) -> f64 {
    u32::try_from(count).map_or(f64::MAX, f64::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_state_files_count_and_links_count_once() {
        let folder = tempfile::tempdir().unwrap();
        let inner = folder.path().join("r1-s0/1");
        std::fs::create_dir_all(&inner).unwrap();
        for name in ["000012.sst", "000013.blob", "LOG"] {
            std::fs::write(inner.join(name), vec![7; 100_000]).unwrap();
        }
        std::fs::hard_link(inner.join("000012.sst"), folder.path().join("link.sst")).unwrap();
        let bytes = state_bytes(folder.path());
        assert!((200_000..220_000).contains(&bytes), "{bytes}");
    }
}
