//! Runs a cluster of real processes for a test: `pspd dev` in a temporary folder, on free ports. It ends with the test.
//!
//! Tests wait for conditions with a time limit, and never for a fixed time. Their output is shown only if they fail.
//! [`clients`] sends requests as tenants do, and [`disks`] searches what stopped nodes have stored.

pub(crate) mod clients;
pub(crate) mod disks;

use std::net::{TcpListener, UdpSocket};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::time::Duration;

use serde_json::Value;
use tokio::time::{Instant, MissedTickBehavior, interval};

/// How long a condition may take to come true. The limit is long, because the machine may be busy.
pub(crate) const LIMIT: Duration = Duration::from_secs(60);

type Variable = (&'static str, String);

/// A running `pspd dev`.
pub(crate) struct Cluster {
    folder: tempfile::TempDir,
    pub(crate) port: u16,
    /// Nodes, in each region.
    nodes: &'static str,
    args: Vec<String>,
    /// Environment variables of all its processes.
    variables: Vec<Variable>,
    /// The supervisor.
    pub(crate) dev: Option<Child>,
    /// The HTTP client of the test.
    pub(crate) http: reqwest::Client,
}

impl Cluster {
    /// Starts three nodes and waits until they are ready.
    pub(crate) async fn start() -> Self {
        Self::start_with(&[]).await
    }

    /// The same, with settings for every node, as in `storage.memory=64MiB`.
    pub(crate) async fn start_with(settings: &[&str]) -> Self {
        let args = settings.iter().map(|setting| format!("--set={setting}"));
        Self::start_as("3", args.collect(), Vec::new()).await
    }

    /// Starts a region of five nodes.
    pub(crate) async fn start_five() -> Self {
        Self::start_as("5", Vec::new(), Vec::new()).await
    }

    /// Starts three nodes whose wall clocks are ahead.
    pub(crate) async fn start_ahead(ahead: Duration) -> Self {
        Self::start_as("3", Vec::new(), clock_ahead(ahead)).await
    }

    /// Starts three regions of a node each, with these round trips between them.
    pub(crate) async fn start_regions(round_trips: &str) -> Self {
        let args = [
            "--regions=eu,us,ap".to_owned(),
            format!("--rtt={round_trips}"),
        ];
        Self::start_as("1", args.into(), Vec::new()).await
    }

    /// The same, with clocks that measure the leases of regions too fast or too slow, as in `eu=0.9,us=1.1`.
    pub(crate) async fn start_regions_with_clocks(round_trips: &str, rates: &str) -> Self {
        let args = [
            "--regions=eu,us,ap".to_owned(),
            format!("--rtt={round_trips}"),
        ];
        let rates = ("PSP_TEST_CLOCKS", rates.to_owned());
        Self::start_as("1", args.into(), vec![rates]).await
    }

    /// Starts three regions of three nodes each, with these round trips between them.
    pub(crate) async fn start_large_regions(round_trips: &str) -> Self {
        let args = [
            "--regions=eu,us,ap".to_owned(),
            format!("--rtt={round_trips}"),
        ];
        Self::start_as("3", args.into(), Vec::new()).await
    }

    /// Starts another cluster with the same master key.
    pub(crate) async fn start_beside(other: &Self, nodes: &'static str) -> Self {
        let mut cluster = Self::new(nodes, Vec::new(), Vec::new());
        let secrets = cluster.folder().join("secrets");
        std::fs::create_dir(&secrets).unwrap();
        let key = other.folder().join("secrets/master-key");
        std::fs::copy(key, secrets.join("master-key")).unwrap();
        cluster.boot().await;
        cluster
    }

    async fn start_as(nodes: &'static str, args: Vec<String>, variables: Vec<Variable>) -> Self {
        let mut cluster = Self::new(nodes, args, variables);
        cluster.boot().await;
        cluster
    }

    fn new(nodes: &'static str, args: Vec<String>, variables: Vec<Variable>) -> Self {
        drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
        let http = reqwest::Client::builder()
            .timeout(LIMIT)
            .no_proxy()
            .build()
            .unwrap();
        let folder = tempfile::tempdir().unwrap();
        Self {
            folder,
            port: free_port(),
            nodes,
            args,
            variables,
            dev: None,
            http,
        }
    }

    /// Starts the nodes again after [`Cluster::stop`].
    pub(crate) async fn boot(&mut self) {
        assert!(self.dev.is_none(), "the cluster runs already");
        let dev = pspd()
            .args([
                "dev",
                "--nodes",
                self.nodes,
                "--port",
                &self.port.to_string(),
                "--data",
            ])
            .arg(self.folder.path())
            .args(&self.args)
            .envs(self.variables.iter().cloned())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        self.dev = Some(dev);
        until("the cluster is ready", async || {
            let ended = self.dev.as_mut().unwrap().try_wait().unwrap();
            assert!(
                ended.is_none(),
                "pspd dev ended: {ended:?}\n{}",
                self.logs()
            );
            self.folder().join("dev.json").exists().then_some(())
        })
        .await;
    }

    /// Ends the cluster with SIGTERM. Returns the exit status of the supervisor.
    pub(crate) async fn stop(&mut self) -> ExitStatus {
        let mut dev = self.dev.take().expect("the cluster runs");
        signal(dev.id(), "TERM");
        until("pspd dev ended", async || dev.try_wait().unwrap()).await
    }

    /// The folder with all files of the cluster.
    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// `dev.json`.
    pub(crate) fn record(&self) -> Value {
        serde_json::from_slice(&std::fs::read(self.folder().join("dev.json")).unwrap()).unwrap()
    }

    /// The entry in `dev.json` of the node at this position.
    pub(crate) fn node(&self, position: usize) -> Value {
        let record = self.record();
        let mut nodes = record["nodes"].as_array().unwrap().iter();
        let found = nodes.find(|node| node["id"] == position);
        found.expect("dev.json lists the node").clone()
    }

    /// The status and the reasons of a node's `/readyz`. `None` if the node does not answer.
    pub(crate) async fn readiness(&self, position: usize) -> Option<(reqwest::StatusCode, Value)> {
        let url = format!("{}/readyz", self.node(position)["admin"].as_str().unwrap());
        let answer = self.http.get(url).send().await.ok()?;
        let status = answer.status();
        let body: Value = answer.json().await.ok()?;
        Some((status, body["reasons"].clone()))
    }

    /// A node's process.
    pub(crate) fn pid(&self, node: usize) -> u32 {
        u32::try_from(self.node(node)["pid"].as_u64().unwrap()).unwrap()
    }

    /// Runs `pspd` with these arguments against this cluster.
    pub(crate) fn pspd(&self, args: &[&str]) -> Output {
        pspd()
            .args(args)
            .env("PSP_DATA", self.folder())
            .stdin(Stdio::null())
            .output()
            .unwrap()
    }

    /// Runs `pspd dev node VERB NODE`, which must succeed.
    pub(crate) fn dev_node(&self, verb: &str, node: usize) {
        let done = self.pspd(&["dev", "node", verb, &node.to_string()]);
        assert!(done.status.success(), "{verb} {node}: {done:?}");
    }

    /// Creates a session through a node. Returns its id.
    pub(crate) async fn create(&self, node: usize, body: &str) -> String {
        let answer = self
            .request(reqwest::Method::POST, node, "")
            .header("content-type", "application/json")
            .body(body.to_owned())
            .send()
            .await
            .unwrap();
        let status = answer.status();
        let text = answer.text().await.unwrap();
        assert_eq!(status, 201, "{text}");
        let answer: Value = serde_json::from_str(&text).unwrap();
        answer["id"].as_str().unwrap().to_owned()
    }

    /// Reads a session through a node, with one request.
    pub(crate) async fn read(&self, node: usize, id: &str) -> Value {
        let path = format!("/{id}");
        let answer = self
            .request(reqwest::Method::GET, node, &path)
            .send()
            .await
            .unwrap();
        let status = answer.status();
        let text = answer.text().await.unwrap();
        assert_eq!(status, 200, "{text}");
        serde_json::from_str(&text).unwrap()
    }

    pub(crate) fn request(
        &self,
        method: reqwest::Method,
        node: usize,
        path: &str,
    ) -> reqwest::RequestBuilder {
        let record = self.record();
        let node = self.node(node);
        let http = node["http"].as_str().unwrap();
        let url = format!("{http}/api/v2/sessions{path}");
        self.http
            .request(method, url)
            .bearer_auth(record["api_key"].as_str().unwrap())
    }

    /// The end of every node's log.
    pub(crate) fn logs(&self) -> String {
        let tail = |node: usize| {
            let path = self.folder().join(format!("node-{node}/pspd.log"));
            let text = std::fs::read_to_string(path).unwrap_or_default();
            let lines: Vec<&str> = text.lines().collect();
            let from = lines.len().saturating_sub(15);
            format!("node {node}:\n{}\n", lines[from..].join("\n"))
        };
        (0..3).map(tail).collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if let Some(mut dev) = self.dev.take() {
            // The nodes end with it.
            drop(dev.kill());
            drop(dev.wait());
        }
        if std::thread::panicking() {
            eprintln!("{}", self.logs());
        }
    }
}

/// Variables that set the wall clock of a process and its children ahead. Their timers stay right.
fn clock_ahead(ahead: Duration) -> Vec<Variable> {
    let libraries = ["x86_64", "aarch64"]
        .map(|machine| format!("/usr/lib/{machine}-linux-gnu/faketime/libfaketimeMT.so.1"));
    let library = libraries.into_iter().find(|path| Path::new(path).exists());
    vec![
        (
            "LD_PRELOAD",
            library.expect("faketime is installed (.ci/setup chaos)"),
        ),
        ("FAKETIME", format!("+{}", ahead.as_secs())),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
    ]
}

fn pspd() -> Command {
    Command::new(env!("CARGO_BIN_EXE_pspd"))
}

/// Sends a signal by its name.
pub(crate) fn signal(pid: u32, name: &str) {
    let sent = Command::new("kill")
        .args([&format!("-{name}"), &pid.to_string()])
        .status()
        .unwrap();
    assert!(sent.success(), "kill -{name} {pid}");
}

/// Calls `ask` every 20 ms until it returns a value. Fails after [`LIMIT`].
pub(crate) async fn until<T>(what: &str, mut ask: impl AsyncFnMut() -> Option<T>) -> T {
    let end = Instant::now() + LIMIT;
    let mut ticks = interval(Duration::from_millis(20));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        if let Some(answer) = ask().await {
            return answer;
        }
        assert!(Instant::now() < end, "not within {LIMIT:?}: {what}");
    }
}

/// A port such that it and the next eight are free, and those 100 and 200 above.
fn free_port() -> u16 {
    let free = |port: u16| {
        (0..9).all(|node| {
            TcpListener::bind(("127.0.0.1", port + node)).is_ok()
                && TcpListener::bind(("127.0.0.1", port + 100 + node)).is_ok()
                && UdpSocket::bind(("127.0.0.1", port + 200 + node)).is_ok()
        })
    };
    (0..100)
        .map(|_| rand::random_range(10_000..28_000))
        .find(|port| free(*port))
        .expect("a free port")
}
