//! Measures what users' work costs when clients send it to any node, with the same load for each node.
//!
//! Nodes that share a machine slow each other down. Several small clusters at once show by how much: they have the
//! processes and the load of one large cluster, but each does the work of a small one.

use std::num::NonZeroU16;
use std::rc::Rc;
use std::str::FromStr;
use std::time::Duration;

use futures::future::try_join_all;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::counters::{self, Rates};
use super::region::{Region, Shape};
use super::stage;
use crate::data::Text;
use crate::load::{self, Load, Pace, RequestStats};
use crate::logins::{Logins, Mix};
use crate::peers::{BenchPaths, clean};
use crate::procs;
use crate::store::psp::Psp;
use crate::store::{Consistency, Store as _};

/// Three nodes get about the 64 clients of the other benchmarks.
const CLIENTS_OF_A_NODE: usize = 21;
/// Most nodes that `pspd dev` starts in a region, and most clusters at once.
const MAX_COUNT: u16 = 9;
/// Idle nodes are measured as long as the load, up to this time.
const MAX_IDLE: Duration = Duration::from_secs(20);
/// An open load that ends later than this was served in part after the counters were read.
const MAX_BACKLOG: Duration = Duration::from_secs(1);

/// Separate clusters that run at once, written as `[COUNTx]NODES[/SHARDS]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Clusters {
    /// Number of clusters.
    pub count: u16,
    /// The size of each.
    pub shape: Shape,
}

impl FromStr for Clusters {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let number = |part: &str, most: u16| {
            let number = part.parse().ok().map(NonZeroU16::get);
            number.filter(|number| *number <= most).ok_or_else(|| {
                format!("`{part}` is not a number from 1 to {most}: write 9, 9/12 or 3x3")
            })
        };
        let (count, shape) = text.split_once('x').unwrap_or(("1", text));
        let (nodes, shards) = match shape.split_once('/') {
            Some((nodes, shards)) => (nodes, Some(number(shards, 256)?)),
            None => (shape, None),
        };
        let (count, nodes) = (number(count, MAX_COUNT)?, number(nodes, MAX_COUNT)?);
        Ok(Self {
            count,
            shape: Shape { nodes, shards },
        })
    }
}

/// One column of the report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Setup {
    /// What runs.
    pub clusters: Clusters,
    /// Number of logins in each cluster.
    pub logins: usize,
}

/// What all setups have in common.
#[derive(Clone, Copy, Debug)]
pub struct Work {
    /// Requests per second for each node. `None` is a closed load.
    pub rate: Option<f64>,
    /// Replicas of each shard, where there are more nodes than that.
    pub replicas: u16,
    /// Time under load before the measurement.
    pub warm_up: Duration,
    /// Measured time.
    pub time: Duration,
}

/// The results of a setup in one round.
#[derive(Clone, Debug, Serialize)]
pub struct Turn {
    /// What ran.
    pub setup: Setup,
    /// Number of the round, from 1.
    pub round: u32,
    /// Shards of a cluster at the end.
    pub shards: u16,
    /// Requests per second of all clusters.
    pub per_second: f64,
    /// 99th percentile of the latency in milliseconds.
    pub p99: f64,
    /// Resident memory of all nodes at the end, in bytes.
    pub memory: u64,
    /// Disk space of their states without the logs, in bytes.
    pub disk: u64,
    /// What all nodes used before the first request.
    pub idle: Rates,
    /// What they used under load.
    pub loaded: Rates,
}

/// Starts new clusters, measures them, and removes them.
///
/// # Errors
/// If a cluster does not settle, a request fails, or the machine cannot keep up with the rate.
pub async fn measure(
    paths: &BenchPaths,
    setup: Setup,
    work: Work,
    round: u32,
) -> Result<Turn, String> {
    let folder = paths.create_empty_folder("scale-out")?;
    let Clusters { count, shape } = setup.clusters;
    let start = async |number: u16| {
        let paths = BenchPaths {
            port: paths.port.saturating_add(number * MAX_COUNT),
            ..paths.clone()
        };
        let region = Region::start(&paths, &folder.join(number.to_string()), shape).await?;
        region.settle(work.replicas).await.map(|()| region)
    };
    let regions = try_join_all((0..count).map(start)).await?;
    let nodes: Vec<u32> = regions.iter().flat_map(Region::processes).collect();
    // After a load, nodes go on storing its activity for more than a minute.
    let idle = counters::measure(&nodes, work.time.min(MAX_IDLE)).await;
    let mut loads = Vec::new();
    for region in &regions {
        loads.push(prepare(region, setup, work, round).await?);
    }
    let runs = loads
        .iter()
        .map(|(store, load)| load::run(store, load, &[]));
    let counted = async {
        sleep(work.warm_up).await;
        Ok((counters::measure(&nodes, work.time).await, Instant::now()))
    };
    let (results, (loaded, end)) = tokio::try_join!(try_join_all(runs), counted)?;
    if work.rate.is_some() && end.elapsed() > MAX_BACKLOG {
        return Err(format!(
            "the load ended {:.1?} late: lower --rate",
            end.elapsed()
        ));
    }
    let mut requests = RequestStats::default();
    for result in &results {
        if let Some(failure) = &result.failure {
            return Err(format!("a request failed: {failure}"));
        }
        requests.add(&result.reads);
        requests.add(&result.writes);
    }
    let mut turn = Turn {
        setup,
        round,
        shards: 0,
        per_second: results.iter().map(load::LoadResult::per_second).sum(),
        p99: requests.millis(0.99),
        memory: procs::usage(&nodes).memory,
        disk: 0,
        idle,
        loaded,
    };
    for region in regions {
        turn.shards = turn.shards.max(region.shards().await?);
        region.stop().await;
    }
    turn.disk = stage::state_bytes(&folder);
    clean(folder).await?;
    Ok(turn)
}

/// Stores the logins and warms the caches.
async fn prepare(
    region: &Region,
    setup: Setup,
    work: Work,
    round: u32,
) -> Result<(Psp, Load), String> {
    let (nodes, seed) = (setup.clusters.shape.nodes, u64::from(round));
    let load = Load {
        clients: CLIENTS_OF_A_NODE * usize::from(nodes),
        pace: work
            .rate
            .map_or(Pace::Closed, |rate| Pace::Open(rate * f64::from(nodes))),
        reads: 900,
        consistency: Consistency::Linearizable,
        keys: setup.logins,
        bytes: 0,
        text: Text::Real,
        logins: Some(Rc::new(Logins::new(Mix::Users, setup.logins, seed))),
        warm_up: work.warm_up,
        time: work.time,
        seed,
    };
    let mut store = stage::store(region)?;
    store.use_logins();
    load::fill(&store, &load, 0..load.keys).await?;
    load::warm_caches(&store, &load, nodes.into()).await?;
    Ok((store, load))
}

#[test]
fn clusters_have_nodes_and_optionally_a_count_and_shards() {
    let clusters = |count, nodes, shards| {
        Ok(Clusters {
            count,
            shape: Shape { nodes, shards },
        })
    };
    assert_eq!("9".parse(), clusters(1, 9, None));
    assert_eq!("2x3/12".parse(), clusters(2, 3, Some(12)));
    for text in ["", "0", "10", "0x3", "3/", "3/0", "3x3x3"] {
        assert!(text.parse::<Clusters>().is_err(), "{text}");
    }
}
