//! An edge is a gateway without storage. It joins with a token, serves its region's sessions without the master key,
//! and has no vote.

use std::fs;
use std::path::{Path, PathBuf};

use kit::{Cluster, Signal, until};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use crate::master_key::add_master_key;
use crate::support::process::{Process, configure_edge};
use crate::support::start;

struct Edge {
    folder: PathBuf,
    port: u16,
    process: Option<Process>,
    http: reqwest::Client,
    /// The API key of the tenant `payg`.
    key: String,
}

impl Edge {
    /// Configures an edge beside three nodes, and starts it.
    async fn join(cluster: &Cluster) -> Self {
        let token = cluster.run("node join-token --role edge");
        let seeds = [format!("127.0.0.1:{}", cluster.port + 200)];
        let mut edge = Self {
            folder: configure_edge(cluster, 3, &token, &seeds),
            port: cluster.port + 3,
            process: None,
            http: cluster.http.clone(),
            key: cluster.key("payg"),
        };
        edge.start(cluster).await;
        edge
    }

    /// Starts it, and returns when it serves.
    async fn start(&mut self, cluster: &Cluster) {
        self.process = Some(Process::serve(cluster, &self.folder, "--role edge"));
        until("the edge serves", async || {
            let (status, _) = self.get("sessions").await?;
            (status == StatusCode::OK).then_some(())
        })
        .await;
    }

    async fn stop(&mut self) {
        let process = self.process.as_mut().unwrap();
        kit::signal(process.child.id(), Signal::TERM);
        assert_eq!(process.ended().await.0, Some(0));
    }

    fn url(&self, path: &str) -> String {
        format!("http://127.0.0.1:{}/api/v2/{path}", self.port)
    }

    fn admin(&self) -> String {
        format!("http://127.0.0.1:{}", self.port + 100)
    }

    /// The answer to a client, if there is one.
    async fn get(&self, path: &str) -> Option<(StatusCode, Value)> {
        let asked = self.http.get(self.url(path)).bearer_auth(&self.key);
        let answer = asked.send().await.ok()?;
        Some((answer.status(), answer.json().await.ok()?))
    }

    /// Creates a session. Returns its id.
    async fn create(&self, body: &Value) -> String {
        let made = self.http.post(self.url("sessions")).bearer_auth(&self.key);
        let made = made.json(body).send().await.unwrap();
        assert_eq!(made.status(), StatusCode::CREATED);
        let made: Value = made.json().await.unwrap();
        made["id"].as_str().unwrap().to_owned()
    }

    /// Reads these sessions.
    async fn reads(&self, ids: &[String]) {
        for id in ids {
            let (status, said) = self.get(&format!("sessions/{id}")).await.unwrap();
            assert_eq!(status, StatusCode::OK, "{said}");
        }
    }

    /// Checks the number of listed sessions.
    async fn lists(&self, count: usize) {
        let (_, listed) = self.get("sessions").await.unwrap();
        assert_eq!(listed["total"], count, "{listed}");
    }

    /// Requests that an edge refuses must name a node that can answer them.
    async fn refuses(&self, cluster: &Cluster) {
        // The command goes on to another node, so that the edge does not get the operator's key.
        cluster.run(&format!("node join-token --admin {}", self.admin()));
        for (method, path) in [(Method::GET, "master-key"), (Method::DELETE, "nodes/1")] {
            let url = format!("{}/admin/v1/{path}", self.admin());
            let answer = self.http.request(method, url).send().await.unwrap();
            assert_eq!(answer.status(), StatusCode::BAD_REQUEST, "{path}");
            let said = answer.text().await.unwrap();
            assert!(said.contains("a node that stores sessions"), "{said}");
        }
    }
}

fn bytes_of(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let size = |entry: fs::DirEntry| match entry.path().is_dir() {
        true => bytes_of(&entry.path()),
        false => entry.metadata().map_or(0, |it| it.len()),
    };
    entries.map(size).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_serves_clients_and_stores_no_session() {
    let cluster = start().await;
    let mut edge = Edge::join(&cluster).await;
    let body = json!({"name": "far", "description": "x".repeat(100_000)});
    let mut ids = Vec::new();
    for _ in 0..60 {
        ids.push(edge.create(&body).await);
    }
    edge.lists(60).await;
    let text = cluster.run("cluster status -o json");
    assert!(text.contains("\"edge\""), "{text}");
    edge.refuses(&cluster).await;
    // A node dies. The edge finds the new leaders.
    cluster.dev_node("kill", 1);
    edge.reads(&ids).await;
    cluster.dev_node("start", 1);
    // After a restart, the edge has the same identity. No session is on its disk.
    edge.stop().await;
    assert!(bytes_of(&edge.folder.join("data/groups")) < 1 << 20);
    edge.start(&cluster).await;
    ids.push(edge.create(&body).await);
    edge.reads(&ids).await;
    edge.lists(61).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_master_key_is_changed_beside_an_edge_that_has_none() {
    let cluster = start().await;
    let mut edge = Edge::join(&cluster).await;
    let before = edge.create(&json!({"name": "before"})).await;
    add_master_key(&cluster).await;
    // The operator's command may ask the edge.
    let admin = edge.admin();
    let done = cluster.json(&format!("key rotate-master -o json --admin {admin}"));
    assert_eq!(done["key"], 2, "{done}");
    let after = edge.create(&json!({"name": "after"})).await;
    // An edge does not read a master key, even if its configuration names one.
    edge.stop().await;
    let config = edge.folder.join("pspd.toml");
    let text = fs::read_to_string(&config).unwrap();
    fs::write(&config, format!("{text}master_key = \"no-such-file\"\n")).unwrap();
    edge.start(&cluster).await;
    edge.reads(&[before, after]).await;
}
