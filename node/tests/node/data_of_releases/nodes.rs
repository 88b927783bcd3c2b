//! A cluster in a folder that stays after it ends, run by `pspd dev` of any release.
//!
//! The nodes of a folder know each other by the ports with which the cluster was created. Here, a folder gets ports
//! of its own and redirects the nodes to them (`cluster.translate`). So several tests can run at the same time.
//! The clocks of the nodes continue from when the folder was written, however long ago that was. So no session or
//! certificate has expired since.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use kit::{Cluster, Ports, Signal};
use reqwest::{Method, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// What `pspd dev` remembers of a folder's cluster (`cluster.json`).
#[derive(Serialize, Deserialize)]
struct Plan {
    /// In each region.
    nodes: u16,
    port: u16,
    #[serde(default)]
    regions: Vec<String>,
}

/// How far the nodes' wall clocks are ahead of this machine's, in seconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Clock(i64);

impl Clock {
    /// A clock that shows this time now, in milliseconds since 1970.
    #[expect(
        clippy::disallowed_methods,
        reason = "the machine's own clock is what the nodes would read"
    )]
    pub(super) fn showing(millis: u64) -> Self {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        let now = now.expect("after 1970").as_secs();
        let signed = |seconds: u64| i64::try_from(seconds).expect("not so late");
        Self(signed(millis / 1000) - signed(now))
    }

    /// A cluster of this program that sees this time.
    pub(super) fn cluster(self, program: &Path) -> Cluster {
        Cluster::new(program).with_clock_ahead(self.0)
    }
}

/// The folder of a cluster of `pspd dev`.
pub(super) struct DevFolder {
    pub(super) path: PathBuf,
    plan: Plan,
    /// The first port with which the cluster was created. Its nodes name these ports.
    first_port: u16,
    _ports: Option<Ports>,
}

impl DevFolder {
    /// The folder of a cluster that was made before.
    pub(super) fn found(path: PathBuf) -> Self {
        let (file, ports) = (path.join("cluster.json"), Ports::reserve());
        let mut plan: Plan = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
        let first_port = std::mem::replace(&mut plan.port, ports.first);
        std::fs::write(file, serde_json::to_vec(&plan).unwrap()).unwrap();
        Self {
            path,
            plan,
            first_port,
            _ports: Some(ports),
        }
    }

    /// A folder for a cluster that is recorded. No test reserves its ports, so they differ from all later ones.
    pub(super) fn new(path: PathBuf, nodes: u16, regions: &[&str]) -> Self {
        let regions = regions.iter().map(|&region| region.to_owned()).collect();
        let port = Ports::OF_RECORDINGS;
        Self {
            path,
            plan: Plan {
                nodes,
                port,
                regions,
            },
            first_port: port,
            _ports: None,
        }
    }

    /// The cluster of this folder, not yet started.
    pub(super) fn cluster(&self, program: &Path, clock: Clock) -> Cluster {
        let Plan {
            nodes,
            port,
            regions,
        } = &self.plan;
        let mut cluster = clock
            .cluster(program)
            .at(&self.path, *port)
            .with_nodes(usize::from(*nodes));
        if !regions.is_empty() {
            cluster = cluster.with_argument(&format!("--regions={}", regions.join(",")));
        }
        if *port != self.first_port {
            let peer = |first: u16, node: u16| format!("\"127.0.0.1:{}\"", first + 200 + node);
            let pair = |node| format!("{} = {}", peer(self.first_port, node), peer(*port, node));
            let count = usize::from(*nodes) * regions.len().max(1);
            let pairs: Vec<String> = (0..).take(count).map(pair).collect();
            cluster =
                cluster.with_setting(&format!("cluster.translate={{ {} }}", pairs.join(", ")));
        }
        cluster
    }

    /// Starts the cluster and waits until it is ready.
    pub(super) async fn start(&self, program: &Path, clock: Clock) -> Nodes {
        Nodes(self.cluster(program, clock).start().await)
    }
}

/// A running cluster.
pub(super) struct Nodes(pub(super) Cluster);

/// What a node answers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Answer {
    pub(super) status: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) etag: Option<String>,
    /// JSON; a list of its lines if it has several.
    pub(super) body: Value,
}

impl Answer {
    /// The answer, which must be a success.
    pub(super) fn success(self) -> Value {
        let status = StatusCode::from_u16(self.status).expect("a status");
        assert!(status.is_success(), "{status}: {}", self.body);
        self.body
    }
}

/// A request to a node.
#[derive(Clone, Debug)]
pub(super) struct Ask<'a> {
    pub(super) node: usize,
    pub(super) key: &'a str,
    pub(super) method: Method,
    /// With its leading slash; `/admin/...` and `/metrics` are asked of the admin listener.
    pub(super) path: &'a str,
    /// `null`: none.
    pub(super) body: Value,
    pub(super) header: Option<(&'static str, String)>,
}

impl<'a> Ask<'a> {
    pub(super) fn new(key: &'a str, method: Method, path: &'a str, body: Value) -> Self {
        Self {
            node: 0,
            key,
            method,
            path,
            body,
            header: None,
        }
    }

    pub(super) fn get(key: &'a str, path: &'a str) -> Self {
        Self::new(key, Method::GET, path, Value::Null)
    }

    pub(super) fn at(self, node: usize) -> Self {
        Self { node, ..self }
    }

    pub(super) fn with(self, name: &'static str, value: &str) -> Self {
        let header = Some((name, value.to_owned()));
        Self { header, ..self }
    }
}

impl Nodes {
    /// Retries while the nodes elect a leader, as they may on a busy machine. Such a request has changed nothing.
    pub(super) async fn ask(&self, ask: Ask<'_>) -> Answer {
        kit::until("the cluster is available", async || {
            let answer = self.ask_once(&ask).await;
            (answer.body["code"] != "unavailable").then_some(answer)
        })
        .await
    }

    async fn ask_once(&self, ask: &Ask<'_>) -> Answer {
        let is_admin = ["/admin/", "/metrics"]
            .iter()
            .any(|it| ask.path.starts_with(it));
        let node = self.0.node(ask.node);
        let base = if is_admin { node.admin } else { node.http };
        let url = format!("{base}{}", ask.path);
        let mut request = self
            .0
            .http
            .request(ask.method.clone(), url)
            .bearer_auth(ask.key);
        if !ask.body.is_null() {
            request = request.json(&ask.body);
        }
        if let Some((name, value)) = &ask.header {
            request = request.header(*name, value);
        }
        let answer = request.send().await.expect("it answers");
        let etag = answer.headers().get("etag");
        let etag = etag.map(|tag| tag.to_str().expect("a text").to_owned());
        let status = answer.status().as_u16();
        let text = answer.text().await.expect("a text");
        let lines = || text.lines().map(serde_json::from_str::<Value>).collect();
        let body = serde_json::from_str(&text).or_else(|_several| lines());
        let body = body.unwrap_or(Value::String(text));
        Answer { status, etag, body }
    }

    /// The keys of the tenants that a new cluster has, by their names.
    pub(super) fn keys(&self) -> BTreeMap<String, String> {
        let mut keys = self.0.dev_file().keys;
        keys.insert("default".to_owned(), self.0.api_key());
        keys
    }

    pub(super) fn count(&self) -> usize {
        self.0.nodes().len()
    }

    /// How many replicas were or are being rebuilt because of damage.
    pub(super) async fn repairs(&self) -> usize {
        let mut found = 0;
        for node in 0..self.count() {
            let metrics = self.ask(Ask::get("", "/metrics").at(node)).await.success();
            let metrics = metrics.as_str().expect("a text").lines();
            let repairs =
                metrics.filter(|line| line.starts_with("psp_replica") && line.contains("repair"));
            let values = repairs.filter_map(|line| line.rsplit(' ').next()?.parse::<usize>().ok());
            let values: Vec<usize> = values.collect();
            assert_eq!(values.len(), 2, "finished and running repairs");
            found += values.iter().sum::<usize>();
        }
        found
    }

    /// Ends all nodes as an operator does.
    pub(super) async fn stop(mut self) {
        self.0.stop().await;
    }

    /// Kills all nodes at once, as a power cut does. But the operating system still writes what it has cached.
    pub(super) async fn kill(self) {
        for node in self.0.nodes() {
            kit::signal(node.pid, Signal::KILL);
        }
        self.stop().await;
    }
}

/// A moment after another, both in milliseconds since 1970.
pub(super) fn later(millis: u64, by: Duration) -> u64 {
    millis + u64::try_from(by.as_millis()).expect("not so long")
}
