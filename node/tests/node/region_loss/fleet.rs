//! The nodes of a `pspd dev` and those that a test starts beside it, as their operator handles them.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kit::{Cluster, Signal, until};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::client::Client;
use crate::support::process::{Process, configure_edge};

/// Time limit for a region to join, leave or return.
const CHANGE_LIMIT: Duration = Duration::from_mins(3);
/// Each check starts a process or asks all nodes, so checks are rare.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Waits for a change that takes several leases. The error says what was seen instead.
pub(super) async fn until_done<T>(
    what: &str,
    mut check: impl AsyncFnMut() -> Result<T, String>,
) -> T {
    let began = Instant::now();
    loop {
        match check().await {
            Ok(found) => {
                println!("{what}: after {:.1?}", began.elapsed());
                return found;
            }
            Err(seen) => assert!(began.elapsed() < CHANGE_LIMIT, "not so: {what}: {seen}"),
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// See the module. Nodes are named by their positions.
pub(super) struct Fleet {
    /// The nodes that `pspd dev` does not run.
    processes: BTreeMap<usize, Process>,
    pub(super) cluster: Cluster,
    pub(super) client: Arc<Client>,
}

impl Fleet {
    pub(super) fn of(cluster: Cluster) -> Self {
        Self {
            processes: BTreeMap::new(),
            client: Arc::new(Client::of(&cluster)),
            cluster,
        }
    }

    pub(super) fn folder(&self, node: usize) -> PathBuf {
        self.cluster.folder().join(format!("node-{node}"))
    }

    /// Directs a command at the last node that serves.
    pub(super) fn line(&self, command: &str) -> String {
        let admin = self.client.admin_url(self.client.gateways().pop().unwrap());
        let key = self.cluster.folder().join("secrets/operator-key");
        format!(
            "{command} --admin {admin} --operator-key-file {}",
            key.display()
        )
    }

    pub(super) fn run(&self, command: &str) -> String {
        self.cluster.run(&self.line(command))
    }

    /// Repeats a command until it succeeds.
    pub(super) async fn until_run(&self, command: &str) {
        until_done(command, async || {
            let done = self.cluster.pspd(&self.line(command));
            done.status
                .success()
                .then_some(())
                .ok_or_else(|| format!("{done:?}"))
        })
        .await;
    }

    pub(super) fn json(&self, command: &str) -> Value {
        self.cluster.json(&self.line(&format!("{command} -o json")))
    }

    /// Lets the sessions of the tenants of the load survive the loss of a region.
    pub(super) fn set_geo_sync(&self) {
        for tenant in ["payg", "professional"] {
            self.run(&format!(
                "tenant set {tenant} --copies geo-sync --failover automatic"
            ));
        }
    }

    pub(super) fn kill(&mut self, nodes: &[usize]) {
        self.client.withdraw(nodes);
        let of_dev = nodes
            .iter()
            .copied()
            .filter(|node| self.processes.remove(node).is_none());
        self.cluster.dev_nodes("kill", of_dev);
    }

    /// Stops a node as for a planned restart.
    pub(super) async fn stop(&mut self, node: usize) {
        self.client.withdraw(&[node]);
        let Some(mut process) = self.processes.remove(&node) else {
            return self.cluster.dev_node("stop", node);
        };
        kit::signal(process.child.id(), Signal::TERM);
        assert_eq!(process.ended().await.0, Some(0));
    }

    /// Starts nodes with the cluster's present program. Clients use them as soon as they say that they are ready.
    pub(super) async fn start(&mut self, nodes: &[usize]) {
        for &node in nodes {
            let process = Process::serve(&self.cluster, &self.folder(node), "");
            self.processes.insert(node, process);
        }
        for &node in nodes {
            let is_ready = async || self.client.readiness(node).await;
            until_done(&format!("node {node} is ready"), is_ready).await;
            self.client.offer(node);
        }
    }

    /// Adds a region with new nodes, and waits until it is a full member. Returns its number.
    pub(super) async fn add_region(&mut self, name: &str, nodes: &[usize]) -> u16 {
        let added = self.run(&format!(
            "region add {name} --shards 2 --nodes {}",
            nodes.len()
        ));
        let number = added.trim().parse().expect("the region's number");
        // The nodes of `pspd dev` have the authority's key.
        let seed = self.client.gateways()[0];
        let seeds = [format!(
            "127.0.0.1:{}",
            usize::from(self.cluster.port) + 200 + seed
        )];
        let admin = self.client.admin_url(seed);
        for &node in nodes {
            let token = self.cluster.run(&format!(
                "node join-token --region {number} --admin {admin}"
            ));
            let edge = configure_edge(&self.cluster, node.try_into().unwrap(), &token, &seeds);
            fs::rename(edge, self.folder(node)).unwrap();
            let file = self.folder(node).join("pspd.toml");
            let config = fs::read_to_string(&file).unwrap();
            let config = config.replace("join =", &format!("region = {number}, join ="))
                + "master_key = \"../secrets/master-key\"\n"
                + "operator_key = \"../secrets/operator-key\"\n";
            fs::write(file, config).unwrap();
        }
        self.start(nodes).await;
        self.until_standing(name, Some("well")).await;
        number
    }

    /// Restarts a node that has joined with the authority's key.
    pub(super) async fn give_authority(&mut self, node: usize) {
        self.stop(node).await;
        fs::copy(
            self.cluster.folder().join("secrets/ca.key"),
            self.folder(node).join("identity/ca.key"),
        )
        .unwrap();
        self.start(&[node]).await;
    }

    /// Waits until a region has this standing, or with `None` is no longer listed.
    pub(super) async fn until_standing(&self, name: &str, wanted: Option<&str>) {
        let what = format!("{name} is {}", wanted.unwrap_or("gone"));
        until_done(&what, async || {
            let status = self.cluster.try_json(&self.line("region status -o json"));
            let regions = status["regions"].as_array().ok_or("no status")?;
            let region = regions.iter().find(|region| region["name"] == name);
            let standing = region.and_then(|region| region["standing"].as_str());
            (standing == wanted)
                .then_some(())
                .ok_or_else(|| status.to_string())
        })
        .await;
    }

    /// The voters of a group. The id of a node of `pspd dev` is its position plus one.
    pub(super) fn voters(&self, group: &str) -> Vec<usize> {
        let status = self.cluster.try_json(&self.line("cluster status -o json"));
        let groups = status["groups"].as_array().into_iter().flatten();
        let replicas = groups
            .filter(|it| it["group"] == group)
            .flat_map(|it| it["replicas"].as_array().unwrap());
        let ids = replicas
            .filter(|it| it["role"] == "voter")
            .map(|it| it["node"].as_u64().unwrap());
        ids.map(|id| usize::try_from(id).unwrap() - 1).collect()
    }

    pub(super) async fn until_all_nine_vote(&self) {
        for group in ["meta", "records-0"] {
            until_done(&format!("nine nodes vote in {group}"), async || {
                let voters = self.voters(group);
                (voters.len() == 9)
                    .then_some(())
                    .ok_or_else(|| format!("{voters:?}"))
            })
            .await;
        }
    }

    /// Waits until no tenant of the load is told that its records depend on one region.
    pub(super) async fn until_records_span(&self) {
        for tenant in ["payg", "professional"] {
            until_done(
                &format!("the records of {tenant} span regions"),
                async || {
                    let said =
                        self.json(&format!("tenant show {tenant}"))["regionLoss"].to_string();
                    (said.contains("effect") && !said.contains("new API keys"))
                        .then_some(())
                        .ok_or(said)
                },
            )
            .await;
        }
    }

    /// The records of the `usage` or `audit` export of the tenant `payg`, which `pspd` must verify.
    pub(super) async fn verified(&self, kind: &str) -> Vec<Value> {
        let line = if kind == "usage" {
            "GET usage/export"
        } else {
            "GET audit"
        };
        let call = self.client.call(line);
        let text = until(line, async || call.once(0).await).await.text;
        let file = self.cluster.folder().join(format!("{kind}.jsonl"));
        fs::write(&file, &text).unwrap();
        self.run(&format!("{kind} verify {}", file.display()));
        let mut records: Vec<Value> = text
            .lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect();
        records.pop().expect("the head");
        records
    }
}
