//! `pspd recover` in a cluster of several regions, and with a survivor from before some splits.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use kit::{Cluster, DevFile, until};
use reqwest::Method;
use serde_json::{Value, json};

use crate::support::process::Process;
use crate::support::{AP, EU, US, assert_contains, dev, region_status};

const LOGINS: usize = 30;

/// A cluster in which the tenant `payg` has the logins `login-0`, `login-1` and so on.
struct Site {
    cluster: Cluster,
    dev_file: DevFile,
    ids: Vec<Value>,
}

impl Site {
    async fn filled(cluster: Cluster) -> Self {
        let (dev_file, ids) = (cluster.dev_file(), Vec::new());
        let mut site = Self {
            cluster,
            dev_file,
            ids,
        };
        let nodes = site.dev_file.nodes.len();
        for number in 0..LOGINS {
            let path = format!("/@login-{number}");
            let saved = site.ask(Method::PUT, number % nodes, &path).await;
            for node in 0..nodes {
                site.ask(Method::GET, node, &path).await;
            }
            site.ids.push(saved["id"].clone());
        }
        site
    }

    /// Three regions of three nodes, each with copies of all logins.
    async fn of_regions() -> Self {
        let cluster = dev().with_argument("--regions=eu,us,ap");
        let cluster = cluster.with_setting("cluster.shards=1").start().await;
        cluster.run("tenant set payg --copies geo-sync --failover automatic");
        let site = Self::filled(cluster).await;
        // A write waits only for the successor. The third region gets it a moment later.
        for (from, to) in [(EU, "ap"), (US, "eu"), (AP, "us")] {
            until("the third region has all copies", async || {
                (region_status(&site.cluster, from)["following"][to]["backlog"] == 0).then_some(())
            })
            .await;
        }
        site
    }

    /// The first answer that is no refusal to serve. It must be a success.
    async fn ask(&self, method: Method, node: usize, path: &str) -> Value {
        let port = usize::from(self.cluster.port) + node;
        let url = format!("http://127.0.0.1:{port}/api/v2/sessions{path}");
        let answer = until(&format!("{method} {url}"), async || {
            let mut request = self.cluster.http.request(method.clone(), &url);
            if method == Method::PUT {
                request = request.json(&json!({"name": rand::random::<u32>().to_string()}));
            }
            let answer = request
                .bearer_auth(&self.dev_file.keys["payg"])
                .send()
                .await;
            answer
                .ok()
                .filter(|it| ![429, 503, 504].contains(&it.status().as_u16()))
        })
        .await;
        let (status, body) = (answer.status(), answer.json().await.unwrap());
        assert!(status.is_success(), "{method} {url}: {body}");
        body
    }

    /// Every login can be loaded and saved, and is counted once.
    async fn must_serve(&self, node: usize) {
        for (number, id) in self.ids.iter().enumerate() {
            for method in [Method::GET, Method::PUT] {
                let login = self.ask(method, node, &format!("/@login-{number}")).await;
                assert_eq!(login["id"], *id);
            }
        }
        assert_eq!(
            self.ask(Method::GET, node, "?limit=1").await["total"],
            LOGINS
        );
        self.ask(Method::PUT, node, "/@later").await;
    }

    fn folder(&self, node: usize) -> PathBuf {
        self.cluster.folder().join(format!("node-{node}"))
    }

    fn recover(&self, node: usize, options: &str) -> String {
        format!(
            "recover --config={}/pspd.toml -o json {options}",
            self.folder(node).display()
        )
    }

    fn together(&self, node: usize, options: &str) -> String {
        let folder = self.cluster.folder().display();
        self.recover(
            node,
            &format!("--inventories={folder}/inventories {options}"),
        )
    }

    fn serve(&self, node: usize) -> Process {
        Process::serve(&self.cluster, &self.folder(node), "")
    }

    /// Repeats an operator's command at a node until it succeeds. Returns what it prints.
    async fn until_run(&self, node: usize, line: &str) -> Value {
        let line = format!("{line} --admin {}", self.dev_file.nodes[node].admin);
        until(&line, async || {
            let mut command = self.cluster.command(&line);
            let done = command
                .env("PSP_OPERATOR_KEY", &self.dev_file.operator_key)
                .output()
                .unwrap();
            eprint!("{}", String::from_utf8_lossy(&done.stderr));
            done.status
                .success()
                .then(|| serde_json::from_slice(&done.stdout).unwrap_or_default())
        })
        .await
    }

    /// Removes the lost regions, and waits until the node has completed its recovery.
    async fn remove(&self, node: usize, regions: &[&str]) {
        for region in regions {
            self.until_run(node, &format!("region remove {region} --force --yes"))
                .await;
        }
        let marker = self
            .folder(node)
            .join("data")
            .join(environment::markers::RECOVERED_REGIONS_FILE);
        until("the names are bound", async || {
            (!marker.exists()).then_some(())
        })
        .await;
        let status = self.until_run(node, "region status -o json").await;
        assert_eq!(
            status["regions"].as_array().unwrap().len(),
            3 - regions.len(),
            "{status}"
        );
    }
}

#[tokio::test]
async fn four_nodes_of_nine_continue_together_from_their_newest_replicas() {
    let site = Site::of_regions().await;
    let (cluster, survivors) = (&site.cluster, [4, 5, 7, 8]);
    // This survivor misses a tenant and its key.
    cluster.dev_node("stop", 8);
    site.until_run(4, "tenant make late --plan payg").await;
    site.until_run(4, "key make late --name newest").await;
    cluster.dev_nodes("kill", 0..8);
    for node in 0..9 {
        cluster.run(&site.together(node, ""));
    }
    fs::remove_file(cluster.folder().join("inventories/node-1.inventory")).unwrap();
    for (options, refusal) in [
        ("", "no node is named as lost"),
        ("--lost=1", "have a majority"),
        ("--lost=2,3,4,7", "node 1 has no inventory"),
        ("--lost=1,2,4,7", "`eu` has lost the majority"),
        ("--lost=1,2,3,5,7", "this is node 5"),
    ] {
        let line = site.together(4, &format!("{options} --accept-loss"));
        assert_contains(&cluster.fails(&line), &[refusal]);
    }
    let plan = cluster.json(&site.together(8, "--lost=1,2,3,4,7"));
    assert_eq!(plan["lostRegions"], json!(["eu"]), "{plan}");
    let accept = |node| site.together(node, "--lost=1,2,3,4,7 --accept-loss");
    for node in survivors.repeat(2) {
        assert_eq!(cluster.json(&accept(node))["groups"], plan["groups"]);
    }
    let running = survivors.map(|node| site.serve(node));
    site.remove(8, &["eu"]).await;
    site.must_serve(8).await;
    let keys = site.until_run(8, "key ls late -o json").await;
    assert_contains(&keys.to_string(), &["newest"]);
    assert_contains(&site.serve(3).ended().await.1, &["removed"]);
    drop(running);
    assert_contains(&cluster.fails(&accept(4)), &["has run since"]);
}

#[tokio::test]
async fn the_last_region_of_three_continues_and_then_survives_the_loss_of_a_node() {
    let site = Site::of_regions().await;
    site.cluster.dev_nodes("kill", 0..9);
    for options in ["", "--lost=1,2,3,4,5,6 --accept-loss"] {
        for node in 6..9 {
            site.cluster.run(&site.together(node, options));
        }
    }
    let [_first, _second, third] = [6, 7, 8].map(|node| site.serve(node));
    site.remove(6, &["eu", "us"]).await;
    site.until_run(6, "cluster status --check").await;
    drop(third);
    site.must_serve(6).await;
    site.until_run(6, "tenant make later --plan payg").await;
}

#[tokio::test]
async fn one_node_of_nine_continues_alone_only_if_it_is_told_to() {
    let site = Site::of_regions().await;
    site.cluster.dev_nodes("kill", 0..9);
    assert_contains(
        &site.cluster.fails(&site.recover(4, "--accept-loss")),
        &["3 regions"],
    );
    let report = site.cluster.json(&site.recover(4, "--alone --accept-loss"));
    assert_eq!(report["lostRegions"], json!(["eu", "ap"]), "{report}");
    let _running = site.serve(4);
    site.remove(4, &["eu", "ap"]).await;
    site.must_serve(4).await;
}

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp")
        .args(["-a", "--sparse=always"])
        .args([from, to])
        .status();
    assert!(copied.unwrap().success());
}

#[tokio::test]
async fn a_survivor_from_before_three_splits_provides_the_shard_that_another_one_lacks() {
    let mut site = Site::filled(dev().with_setting("cluster.shards=1").start().await).await;
    site.cluster.stop().await;
    let old = [0, 1, 2, 3].map(|node| site.cluster.folder().join(format!("old-{node}")));
    for (node, folder) in old.iter().enumerate() {
        copy(&site.folder((node + 1) % 3).join("data"), folder);
    }
    site.cluster.start_again().await;
    site.cluster.run("cluster shards 4 --wait --timeout 60s");
    site.cluster.run("dev node add");
    crate::growth::until_even(&site.cluster, 4).await;
    until("each node has deleted one shard", async || {
        let groups = |node| {
            fs::read_dir(site.folder(node).join("data/groups"))
                .unwrap()
                .count()
        };
        // Three shards, the directory and the meta group.
        (0..4).all(|node| groups(node) == 5).then_some(())
    })
    .await;
    site.cluster.stop().await;
    for (node, folder) in old.iter().enumerate() {
        let options = format!("--with={} --accept-loss", folder.display());
        let report = site.cluster.json(&site.recover(node, &options));
        assert_eq!(report["lostIds"], json!([]), "{report}");
        let _running = site.serve(node);
        site.must_serve(node).await;
    }
}
