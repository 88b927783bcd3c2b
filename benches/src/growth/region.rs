//! A region of PSP Edge that keeps its data when it stops. It can be restarted, and a node's disk can be wiped.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use model::status::{ClusterStatus, GroupPlacement};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::dev_region::{DevRegion, Node};
use crate::peers::{BenchPaths, Server};
use crate::store::plain;

/// Maximum time until a region is ready, or until a rebuilt node has all data.
const READY_TIMEOUT: Duration = Duration::from_mins(10);
/// Interval of the checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// Placement has settled when it has stayed as planned for this time.
const SETTLED_AFTER: Duration = Duration::from_secs(5);
/// A replica counts as up to date if it is at most this many log entries behind its leader.
const MAX_LAG: u64 = 64;

/// The size of a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Shape {
    /// Number of nodes.
    pub nodes: u16,
    /// Number of shards, unless it is the default.
    pub shards: Option<u16>,
}

/// A running region.
#[derive(Debug)]
pub struct Region {
    /// The addresses of its nodes, and its API key.
    pub dev: DevRegion,
    data: PathBuf,
    pspd: PathBuf,
    supervisor: Server,
}

impl Region {
    /// Starts a region on the data in this folder, if there is any. It is ready when every node knows a leader of each
    /// shard.
    ///
    /// # Errors
    /// An error message.
    pub async fn start(place: &BenchPaths, data: &Path, shape: Shape) -> Result<Self, String> {
        std::fs::create_dir_all(data).map_err(|error| format!("{}: {error}", data.display()))?;
        // Removes the file of an earlier run, which would be mistaken for the new one.
        drop(std::fs::remove_file(data.join("dev.json")));
        let began = Instant::now();
        let mut command = place.pspd.dev(shape.nodes, place.port(0)?, data);
        if let Some(shards) = shape.shards {
            command.args(["--set", &format!("cluster.shards={shards}")]);
        }
        let mut supervisor = Server::start(&mut command, &data.join("supervisor.log"))?;
        loop {
            supervisor.check_running()?;
            match ready_region(data).await {
                Ok(dev) => {
                    return Ok(Self {
                        dev,
                        data: data.to_owned(),
                        pspd: place.pspd.path.clone(),
                        supervisor,
                    });
                }
                Err(why) if began.elapsed() > READY_TIMEOUT => return Err(why),
                Err(_) => sleep(CHECK_INTERVAL).await,
            }
        }
    }

    /// Returns the process ids of the nodes.
    #[must_use]
    pub fn processes(&self) -> Vec<u32> {
        self.dev.nodes.iter().map(|node| node.pid).collect()
    }

    /// Returns the present number of shards.
    pub(super) async fn shards(&self) -> Result<u16, String> {
        Ok(self.status().await?.shards)
    }

    async fn status(&self) -> Result<ClusterStatus, String> {
        status(self.dev.nodes.first().ok_or("there is no node")?).await
    }

    /// Sets the replicas of each shard to this number, and waits until no replica or leadership moves. A new region
    /// of five or more nodes has five, unlike one that has grown from three.
    pub(super) async fn settle(&self, replicas: u16) -> Result<(), String> {
        if self.dev.nodes.len() > 3 {
            let status = self.status().await?;
            let region = status.own_region().ok_or("the node knows no region")?;
            self.pspd(&["region", "replicas", &region.name, &replicas.to_string()])?;
        }
        let (began, mut unsettled) = (Instant::now(), Instant::now());
        while unsettled.elapsed() < SETTLED_AFTER {
            if began.elapsed() > READY_TIMEOUT {
                return Err(format!("placement has not settled in {READY_TIMEOUT:?}"));
            }
            sleep(SETTLED_AFTER / 10).await;
            for node in &self.dev.nodes {
                if !status(node)
                    .await
                    .is_ok_and(|status| is_settled(&status, replicas))
                {
                    unsettled = Instant::now();
                }
            }
        }
        Ok(())
    }

    /// Kills the last node, wipes its disk and starts it. Returns the time until all leaders have it as an up-to-date
    /// voter.
    ///
    /// # Errors
    /// An error message.
    pub async fn rebuild(&mut self) -> Result<Duration, String> {
        let last = self.dev.nodes.len().saturating_sub(1);
        let node = self.dev.nodes.get(last).ok_or("there is no node")?;
        // The node returns under a new id. Until then, the leaders count the lost id among their voters.
        let lost = status(node).await?.node;
        for verb in ["kill", "wipe"] {
            self.node(verb, last)?;
        }
        let began = Instant::now();
        self.node("start", last)?;
        self.dev = DevRegion::read(&self.data)?;
        loop {
            match caught_up(&self.dev, lost).await {
                Ok(()) => return Ok(began.elapsed()),
                Err(why) if began.elapsed() > READY_TIMEOUT => return Err(why),
                Err(_) => sleep(CHECK_INTERVAL).await,
            }
        }
    }

    /// Compacts the state of all nodes. Returns how long that takes.
    ///
    /// # Errors
    /// An error message.
    pub async fn compact(&self) -> Result<Duration, String> {
        let began = Instant::now();
        // The command waits for each node.
        self.pspd(&["node", "compact"])?;
        for node in &self.dev.nodes {
            let report: Compacted = ask(node, "/admin/v1/compact").await?;
            if let Some((group, why)) = report.skipped.first_key_value() {
                return Err(format!("{group} was not compacted: {why}"));
            }
        }
        Ok(began.elapsed())
    }

    fn node(&self, verb: &str, node: usize) -> Result<(), String> {
        self.pspd(&["dev", "node", verb, &node.to_string()])
    }

    fn pspd(&self, args: &[&str]) -> Result<(), String> {
        let mut command = Command::new(&self.pspd);
        // These would override `--data`, and could name a real cluster.
        command.env_remove("PSP_ADMIN").env_remove("PSP_ENDPOINT");
        let out = command.args(args).arg("--data").arg(&self.data).output();
        let out = out.map_err(|error| error.to_string())?;
        if out.status.success() {
            return Ok(());
        }
        let said = String::from_utf8_lossy(&out.stderr).into_owned();
        Err(format!("{}: {said}", args.join(" ")))
    }

    /// Shuts the region down.
    pub async fn stop(self) {
        self.supervisor.stop().await;
    }
}

/// The needed fields of a node's compaction report.
#[derive(Deserialize)]
struct Compacted {
    skipped: BTreeMap<String, String>,
}

async fn status(node: &Node) -> Result<ClusterStatus, String> {
    ask(node, "/admin/v1/cluster").await
}

/// Requests a path of a node's admin listener.
async fn ask<T: DeserializeOwned>(node: &Node, path: &str) -> Result<T, String> {
    let limit = Duration::from_secs(5);
    let text = plain::fetch(node.admin_address()?, path, limit).await?;
    serde_json::from_slice(&text).map_err(|error| format!("{path}: {error}"))
}

/// Returns the region in a folder if each of its nodes knows a leader of each shard.
async fn ready_region(data: &Path) -> Result<DevRegion, String> {
    let dev = DevRegion::read(data)?;
    for node in &dev.nodes {
        let status = status(node).await?;
        status.own_region().ok_or("a node knows no region yet")?;
        let shards = status.placement.iter().filter(|it| it.is_shard());
        if shards.filter(|it| it.leader.is_some()).count() != usize::from(status.shards) {
            return Err("a shard has no leader".to_owned());
        }
    }
    Ok(dev)
}

/// Whether a node sees all groups where they are planned, and has deleted the shards that it has left.
fn is_settled(status: &ClusterStatus, replicas: u16) -> bool {
    let is_as_planned = |group: &GroupPlacement| {
        !group.is_moving()
            && group.replicas.len() <= usize::from(replicas)
            && group.leader.is_some()
            && group.leader == group.target_leader
    };
    let is_own =
        |group: &&GroupPlacement| group.is_shard() && group.replicas.contains(&status.node);
    let held = status.groups.iter().filter(|group| group.is_shard());
    status.placement.iter().all(is_as_planned)
        && held.count() == status.placement.iter().filter(is_own).count()
}

/// Checks that each leader has as many up-to-date voters as there are nodes, without the lost id.
async fn caught_up(dev: &DevRegion, lost: u64) -> Result<(), String> {
    let mut complete = 0;
    let mut groups = 0;
    for node in &dev.nodes {
        let status = status(node).await?;
        groups = groups.max(status.groups.len());
        for group in &status.groups {
            let is_up_to_date = |lag: Option<u64>| lag.is_some_and(|lag| lag <= MAX_LAG);
            let voters = group.replicas.iter();
            let voters =
                voters.filter(|it| it.role == "voter" && it.node != lost && is_up_to_date(it.lag));
            let all = voters.count() == dev.nodes.len();
            complete += usize::from(group.leader == Some(status.node) && all);
        }
    }
    if complete == groups {
        return Ok(());
    }
    Err(format!(
        "{complete} of {groups} groups have all their replicas up to date"
    ))
}

#[test]
fn a_region_with_surplus_replicas_or_a_misplaced_leader_has_not_settled() {
    let status = |replicas: &[u64], leader| ClusterStatus {
        node: 9,
        placement: vec![GroupPlacement {
            group: "r0-s0".to_owned(),
            replicas: replicas.to_vec(),
            leader: Some(leader),
            target_replicas: replicas.to_vec(),
            target_leader: Some(1),
        }],
        ..ClusterStatus::default()
    };
    assert!(is_settled(&status(&[1, 2, 3], 1), 3));
    assert!(!is_settled(&status(&[1, 2, 3], 2), 3));
    assert!(!is_settled(&status(&[1, 2, 3, 4, 5], 1), 3));
}
