//! Starts PSP Edge: `pspd dev` with three nodes. Its clients are spread over all nodes, or follow the leaders.

use std::process::Command;
use std::time::Duration;

use model::status::ClusterStatus;

use super::{BenchPaths, NODES, Peer, Server, ready};
use crate::dev_region::{DevRegion, Node};
use crate::store::plain;
use crate::store::psp::{Protocol, Psp as Store};

/// A running region of PSP Edge.
#[derive(Debug)]
pub struct Psp {
    region: DevRegion,
    supervisor: Server,
}

/// Returns how many shards a node leads, and how many there are.
async fn led_shards(node: &Node) -> Result<(usize, usize), String> {
    let limit = Duration::from_secs(2);
    let text = plain::fetch(node.admin_address()?, "/admin/v1/cluster", limit).await?;
    let status: ClusterStatus =
        serde_json::from_slice(&text).map_err(|error| format!("its status: {error}"))?;
    let groups = status.groups.iter();
    let led = groups.filter(|group| group.leader == Some(status.node) && group.is_shard());
    Ok((led.count(), usize::from(status.shards)))
}

impl Psp {
    /// Its nodes and its API key.
    #[must_use]
    pub const fn region(&self) -> &DevRegion {
        &self.region
    }

    async fn start_in(paths: &BenchPaths, folder: &str) -> Result<Self, String> {
        let folder = paths.create_empty_folder(folder)?;
        let data = folder.join("dev");
        let mut command = paths.pspd.dev(NODES, paths.port(0)?, &data);
        let mut servers = [Server::start(&mut command, &folder.join("log"))?];
        let region = ready(
            "a region with evenly distributed shard leaders",
            &mut servers,
            async || {
                let region = DevRegion::read(&data)?;
                let (mut fewest, mut total, mut shards) = (usize::MAX, 0, 0);
                for node in &region.nodes {
                    let led;
                    (led, shards) = led_shards(node).await?;
                    fewest = fewest.min(led);
                    total += led;
                }
                if total != shards || fewest < shards / region.nodes.len() {
                    return Err(format!(
                        "{total} of {shards} shards have a leader; one node leads only {fewest}"
                    ));
                }
                Ok(region)
            },
        );
        let region = region.await?;
        let [supervisor] = servers;
        Ok(Self { region, supervisor })
    }
}

impl Peer for Psp {
    type Store = Store;

    async fn start(paths: &BenchPaths) -> Result<Self, String> {
        Self::start_in(paths, "psp").await
    }

    async fn store(&self, limit: Duration) -> Result<Store, String> {
        let nodes = self.region.nodes.iter().map(Node::address);
        let nodes = nodes.collect::<Result<_, _>>()?;
        Store::new(nodes, &self.region.api_key, Protocol::Http1, 1, limit)
    }

    fn nodes(&self) -> Vec<u32> {
        self.region.nodes.iter().map(|node| node.pid).collect()
    }

    /// Every node leads some of the shards. Returns the first one that leads any.
    async fn leader(&self) -> Result<u32, String> {
        for node in &self.region.nodes {
            if led_shards(node).await?.0 > 0 {
                return Ok(node.pid);
            }
        }
        Err("no node leads a shard".to_owned())
    }

    async fn stop(self) {
        self.supervisor.stop().await;
    }
}

/// A running region of PSP Edge whose clients follow the header `PSP-Leader`.
#[derive(Debug)]
pub struct PspAtLeaders<const SKIPS_UNCHANGED: bool>(Psp);

impl<const SKIPS_UNCHANGED: bool> Peer for PspAtLeaders<SKIPS_UNCHANGED> {
    type Store = Store;

    async fn start(paths: &BenchPaths) -> Result<Self, String> {
        Psp::start_in(
            paths,
            if SKIPS_UNCHANGED {
                "psp-leaders"
            } else {
                "psp-no-skip"
            },
        )
        .await
        .map(Self)
    }

    async fn store(&self, limit: Duration) -> Result<Store, String> {
        let store = self.0.store(limit).await?.following_leaders(true);
        Ok(if SKIPS_UNCHANGED {
            store
        } else {
            store.storing_unchanged()
        })
    }

    fn nodes(&self) -> Vec<u32> {
        self.0.nodes()
    }

    async fn leader(&self) -> Result<u32, String> {
        self.0.leader().await
    }

    async fn stop(self) {
        self.0.stop().await;
    }
}

/// A running region of PSP Edge that writes each request of its clients to the access log.
#[derive(Debug)]
pub struct PspWithAccessLog(Psp);

impl Peer for PspWithAccessLog {
    type Store = Store;

    async fn start(paths: &BenchPaths) -> Result<Self, String> {
        let psp = Psp::start_in(paths, "psp-access-log").await?;
        let node = psp.region.nodes.first().ok_or("the region has no node")?;
        let turned_on = Command::new(&paths.pspd.path)
            .args(["access-log", "on", "--endpoint", &node.http])
            .env("PSP_API_KEY", &psp.region.api_key)
            .output()
            .map_err(|error| format!("{}: {error}", paths.pspd))?;
        if !turned_on.status.success() {
            return Err(String::from_utf8_lossy(&turned_on.stderr).into_owned());
        }
        Ok(Self(psp))
    }

    async fn store(&self, limit: Duration) -> Result<Store, String> {
        self.0.store(limit).await
    }

    fn nodes(&self) -> Vec<u32> {
        self.0.nodes()
    }

    async fn leader(&self) -> Result<u32, String> {
        self.0.leader().await
    }

    async fn stop(self) {
        self.0.stop().await;
    }
}
