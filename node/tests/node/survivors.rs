//! `pspd recover` with any choice of survivors: it announces exactly the sessions that are then missing, by id and by name.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use kit::{Cluster, until};
use model::status::ClusterStatus;
use reqwest::Method;
use serde_json::{Value, json};

use crate::support::dev;
use crate::support::process::Process;

/// A region whose nodes are stopped.
struct Region {
    cluster: Cluster,
    key: String,
    operator_key: String,
    /// The sessions with the names `login-0`, `login-1` and so on.
    ids: Vec<String>,
    status: ClusterStatus,
}

impl Region {
    async fn stopped(nodes: usize) -> Self {
        let cluster = dev().start().await;
        for _ in 3..nodes {
            cluster.run("dev node add");
        }
        let status = crate::growth::until_even(&cluster, nodes).await;
        let mut region = Self {
            key: cluster.key("payg"),
            operator_key: cluster.dev_file().operator_key,
            cluster,
            ids: Vec::new(),
            status,
        };
        for number in 0..60 {
            let (_, id) = region
                .ask(Method::PUT, 0, &format!("@login-{number}"))
                .await;
            // A node has in its own log all that it has served.
            for node in 0..nodes {
                region.ask(Method::GET, node, &id).await;
            }
            region.ids.push(id);
        }
        region.cluster.stop().await;
        region
    }

    /// The first answer that is no refusal to serve, and the id in it.
    async fn ask(&self, method: Method, node: usize, session: &str) -> (u16, String) {
        let url = format!(
            "http://127.0.0.1:{}/api/v2/sessions/{session}",
            usize::from(self.cluster.port) + node
        );
        until(&url, async || {
            let mut request = self
                .cluster
                .http
                .request(method.clone(), &url)
                .bearer_auth(&self.key);
            if method == Method::PUT {
                request = request.json(&json!({"name": "login"}));
            }
            let answer = request
                .send()
                .await
                .ok()
                .filter(|answer| answer.status() != 503)?;
            Some((
                answer.status().as_u16(),
                answer.json::<Value>().await.ok()?["id"]
                    .as_str()
                    .unwrap_or_default()
                    .to_owned(),
            ))
        })
        .await
    }

    fn folder(&self, node: usize) -> PathBuf {
        self.cluster.folder().join(format!("node-{node}"))
    }

    /// Recovers on a copy of the first survivor. Returns the number of lost sessions.
    async fn recover(&self, survivors: &[usize]) -> usize {
        let (own, copy) = (survivors[0], self.cluster.folder().join("copy"));
        assert!(
            Command::new("cp")
                .args(["-a", "--sparse=always"])
                .args([&self.folder(own), &copy])
                .status()
                .unwrap()
                .success()
        );
        let with: Vec<_> = survivors[1..]
            .iter()
            .chain(&survivors[1..])
            .map(|node| format!("--with={}/data", self.folder(*node).display()))
            .collect();
        let report = self.cluster.json(&format!(
            "recover --config={0}/pspd.toml --set=data={0}/data --with={0}/data {1} --accept-loss -o json",
            copy.display(),
            with.join(" ")
        ));
        let ranges = report["lostIds"].as_array().cloned().unwrap_or_default();
        for range in &ranges {
            let group = self
                .status
                .placement
                .iter()
                .find(|group| group.group == range["group"])
                .unwrap();
            assert!(
                survivors
                    .iter()
                    .all(|node| !group.replicas.contains(&(*node as u64 + 1))),
                "{survivors:?} have {group:?}"
            );
        }
        let lost = self.count_missing(own, &copy, &ranges).await;
        fs::remove_dir_all(copy).unwrap();
        lost
    }

    async fn count_missing(&self, node: usize, folder: &Path, ranges: &[Value]) -> usize {
        let (_process, mut lost) = (
            Process::serve(
                &self.cluster,
                folder,
                &format!("--set=data={}/data", folder.display()),
            ),
            0,
        );
        for (number, id) in self.ids.iter().enumerate() {
            let is_lost = ranges.iter().any(|range| {
                (range["first"].as_str()..=range["last"].as_str()).contains(&Some(id))
            });
            let wanted = if is_lost {
                (404, String::new())
            } else {
                (200, id.clone())
            };
            let name = format!("@login-{number}");
            for session in [&name, id] {
                assert_eq!(
                    self.ask(Method::GET, node, session).await,
                    wanted,
                    "{session}: {ranges:?}"
                );
            }
            let (status, saved) = self.ask(Method::PUT, node, &name).await;
            assert!(
                if is_lost { status == 201 } else { saved == *id },
                "{name}: {status}"
            );
            lost += usize::from(is_lost);
        }
        lost
    }
}

#[tokio::test]
async fn two_survivors_of_five_lose_only_what_neither_has() {
    let region = Region::stopped(5).await;
    let alone = region.recover(&[4]).await;
    let lacking = region
        .status
        .placement
        .iter()
        .find(|group| group.is_shard() && !group.replicas.contains(&5))
        .unwrap();
    assert!(
        region
            .recover(&[4, usize::try_from(lacking.replicas[0] - 1).unwrap()])
            .await
            < alone
    );
}

#[tokio::test]
#[ignore = "165 recoveries: make backups"]
async fn every_choice_of_survivors_loses_what_is_announced() {
    for nodes in [3, 5, 7] {
        let (region, mut whole) = (Region::stopped(nodes).await, 0);
        for choice in 1..1_usize << nodes {
            let mut survivors: Vec<_> = (0..nodes).filter(|node| choice >> node & 1 == 1).collect();
            let first = choice % survivors.len();
            survivors.rotate_left(first);
            whole += usize::from(region.recover(&survivors).await == 0);
        }
        println!("{nodes} nodes: {whole} choices lose nothing");
    }
}

#[tokio::test]
async fn a_recovery_that_broke_off_ends_with_its_first_survivors_and_its_first_report() {
    let mut cluster = dev().start().await;
    cluster.stop().await;
    let folder = |node: u8| {
        cluster
            .folder()
            .canonicalize()
            .unwrap()
            .join(format!("node-{node}"))
    };
    let first =
        json!({"with": [folder(1).join("data")], "json": {"lostLedgers": ["acme"]}, "text": ""});
    fs::write(
        folder(0)
            .join("data")
            .join(environment::markers::RECOVERED_FILE),
        first.to_string(),
    )
    .unwrap();
    let line = format!(
        "recover --config={}/pspd.toml --accept-loss -o json",
        folder(0).display()
    );
    assert!(cluster.fails(&line).contains("node-1/data"));
    assert_eq!(
        cluster.json(&format!("{line} --with={}/data", folder(1).display())),
        first["json"]
    );
}

#[tokio::test]
async fn a_survivor_that_was_forgotten_gives_its_sessions_through_a_backup() {
    let region = Region::stopped(5).await;
    let cluster = &region.cluster;
    let lacking = region
        .status
        .placement
        .iter()
        .find(|group| group.is_shard() && !group.replicas.contains(&5))
        .unwrap();
    let forgotten = usize::try_from(lacking.replicas[0] - 1).unwrap();
    let mut found = Vec::new();
    for (node, action) in [(forgotten, "create --to"), (4, "restore --from")] {
        let folder = region.folder(node);
        cluster.run(&format!(
            "recover --config={}/pspd.toml --accept-loss",
            folder.display()
        ));
        let _process = Process::serve(
            cluster,
            &folder,
            &format!("--set=data={}/data", folder.display()),
        );
        let names = async || {
            let mut names = std::collections::BTreeSet::new();
            for (number, id) in region.ids.iter().enumerate() {
                if region
                    .ask(Method::GET, node, &format!("@login-{number}"))
                    .await
                    .1
                    == *id
                {
                    names.insert(number);
                }
            }
            names
        };
        found.push(names().await);
        let line = format!(
            "backup {action} {}/place --admin http://127.0.0.1:{}",
            cluster.folder().display(),
            usize::from(cluster.port) + 100 + node
        );
        let said = cluster
            .command(&line)
            .env("PSP_OPERATOR_KEY", &region.operator_key)
            .output()
            .unwrap();
        assert_eq!(
            names().await,
            found.iter().flatten().copied().collect(),
            "{said:?}"
        );
    }
    assert!(!found[0].is_subset(&found[1]));
}
