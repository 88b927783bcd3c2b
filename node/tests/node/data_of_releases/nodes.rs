//! A cluster in a folder that stays after it ends, run by `pspd dev` of any release.
//!
//! The nodes of a folder know each other by the ports with which the cluster was created. Here, each start uses free
//! ports and redirects the nodes to them (`cluster.translate`). So tests of several checkouts can run at the same time.
//! The clocks of the nodes continue from when the folder was written, however long ago that was. So no session or
//! certificate has expired since.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, SystemTime};

use reqwest::{Method, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::support::{LIMIT, signal, until};

/// Ports that are chosen from.
const PORTS: std::ops::Range<u16> = 22_000..22_790;

/// What `pspd dev` remembers of a folder's cluster (`cluster.json`).
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Plan {
    /// In each region.
    pub(super) nodes: u16,
    pub(super) port: u16,
    #[serde(default)]
    pub(super) regions: Vec<String>,
}

impl Plan {
    fn count(&self) -> u16 {
        let regions = u16::try_from(self.regions.len()).expect("a few regions");
        self.nodes * regions.max(1)
    }

    /// The first port of so many free ones, and of as many 100 and 200 above. None is a port of this plan: a node that
    /// announced it would be redirected to another node.
    fn free_port(&self) -> u16 {
        let is_free = |port: &u16| {
            let mut ports = (0..self.count()).flat_map(|node| [port + node, port + 100 + node]);
            let mut peers = (0..self.count()).map(|node| port + 200 + node);
            ports.all(|port| std::net::TcpListener::bind(("127.0.0.1", port)).is_ok())
                && peers.all(|port| std::net::UdpSocket::bind(("127.0.0.1", port)).is_ok())
        };
        let tries = (0..100).map(|_| rand::random_range(PORTS));
        let mut others = tries.filter(|port| port.abs_diff(self.port) >= self.count());
        others.find(is_free).expect("some ports are free")
    }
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

    /// The variables that make processes see this time; their timers stay right.
    fn variables(self) -> [(&'static str, String); 3] {
        let libraries = ["x86_64", "aarch64"]
            .map(|machine| format!("/usr/lib/{machine}-linux-gnu/faketime/libfaketimeMT.so.1"));
        let library = libraries.into_iter().find(|path| Path::new(path).exists());
        [
            (
                "LD_PRELOAD",
                library.expect("faketime is installed (.ci/setup chaos)"),
            ),
            ("FAKETIME", format!("{:+}", self.0)),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
        ]
    }
}

/// The folder of a cluster of `pspd dev`.
pub(super) struct DevFolder {
    pub(super) path: PathBuf,
    /// The plan with which the cluster was created. Its nodes name these ports.
    made: Plan,
    /// The plan with which it is started now.
    plan: Plan,
}

impl DevFolder {
    /// The folder of a cluster that was made before.
    pub(super) fn found(path: PathBuf) -> Self {
        let file = path.join("cluster.json");
        let text = std::fs::read(&file).expect("a folder of pspd dev");
        let made: Plan = serde_json::from_slice(&text).expect("as pspd dev wrote it");
        let plan = Plan {
            port: made.free_port(),
            ..made.clone()
        };
        let text = serde_json::to_vec(&plan).expect("it was read");
        std::fs::write(file, text).expect("a folder of this test");
        Self { path, made, plan }
    }

    /// A folder for a new cluster.
    pub(super) fn new(path: PathBuf, nodes: u16, regions: &[&str]) -> Self {
        let mut plan = Plan {
            nodes,
            port: 0,
            regions: regions.iter().map(|&region| region.to_owned()).collect(),
        };
        plan.port = plan.free_port();
        std::fs::create_dir_all(&path).expect("a folder of this test");
        let made = plan.clone();
        Self { path, made, plan }
    }

    /// The setting that redirects the nodes from the original ports to the present ones.
    fn translate(&self) -> String {
        let peer = |plan: &Plan, node: u16| format!("\"127.0.0.1:{}\"", plan.port + 200 + node);
        let one = |node| format!("{} = {}", peer(&self.made, node), peer(&self.plan, node));
        let all: Vec<String> = (0..self.plan.count()).map(one).collect();
        format!("cluster.translate={{ {} }}", all.join(", "))
    }

    /// Starts the cluster and waits until it is ready.
    pub(super) async fn start(&self, program: &Path, clock: Clock, args: &[&str]) -> Nodes {
        drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
        let http = reqwest::Client::builder().timeout(LIMIT).no_proxy();
        let http = http.build().expect("a client");
        let mut command = Command::new(program);
        command.args(["dev", "--nodes", &self.plan.nodes.to_string()]);
        command.args(["--port", &self.plan.port.to_string(), "--data"]);
        command.arg(&self.path).args(args);
        if !self.plan.regions.is_empty() {
            command.args(["--regions", &self.plan.regions.join(",")]);
        }
        if self.plan.port != self.made.port {
            command.args(["--set", &self.translate()]);
        }
        command.envs(clock.variables());
        command.stdin(Stdio::null()).stdout(Stdio::null());
        let mut nodes = Nodes {
            program: program.to_owned(),
            folder: self.path.clone(),
            clock,
            dev: command.spawn().expect("pspd can be started"),
            http,
            about: Value::Null,
        };
        until("the cluster is ready", async || {
            let ended = nodes.dev.try_wait().expect("our own process");
            assert!(ended.is_none(), "pspd dev ended: {}", nodes.logs());
            self.path.join("dev.json").exists().then_some(())
        })
        .await;
        let text = std::fs::read(self.path.join("dev.json")).expect("it is there");
        nodes.about = serde_json::from_slice(&text).expect("JSON");
        nodes
    }
}

/// A running cluster.
pub(super) struct Nodes {
    program: PathBuf,
    folder: PathBuf,
    clock: Clock,
    dev: Child,
    http: reqwest::Client,
    /// `dev.json`.
    about: Value,
}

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
    pub(super) async fn ask(&self, ask: Ask<'_>) -> Answer {
        let is_admin = ["/admin/", "/metrics"]
            .iter()
            .any(|it| ask.path.starts_with(it));
        let listener = if is_admin { "admin" } else { "http" };
        let base = self.about["nodes"][ask.node][listener].as_str();
        let url = format!("{}{}", base.expect("an address"), ask.path);
        let mut request = self.http.request(ask.method, url).bearer_auth(ask.key);
        if !ask.body.is_null() {
            request = request.json(&ask.body);
        }
        if let Some((name, value)) = ask.header {
            request = request.header(name, value);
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

    /// Runs `pspd` as the cluster's operator does; what it prints.
    pub(super) fn operate(&self, args: &[&str]) -> String {
        let done = Command::new(&self.program)
            .args(args)
            .env("PSP_DATA", &self.folder)
            .envs(self.clock.variables())
            .stdin(Stdio::null())
            .output()
            .expect("pspd can be started");
        assert!(done.status.success(), "{args:?}: {done:?}");
        String::from_utf8(done.stdout).expect("a text")
    }

    /// The operator's key.
    pub(super) fn operator(&self) -> &str {
        self.about["operator_key"].as_str().expect("a key")
    }

    /// The keys of the tenants that a new cluster has, by their names.
    pub(super) fn keys(&self) -> BTreeMap<String, String> {
        let mut keys = self.about["keys"].clone();
        keys["default"] = self.about["api_key"].clone();
        serde_json::from_value(keys).expect("keys by names")
    }

    pub(super) fn count(&self) -> usize {
        self.about["nodes"].as_array().expect("a list").len()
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
        signal(self.dev.id(), "TERM");
        let ended = until("pspd dev ended", async || {
            self.dev.try_wait().expect("our own process")
        });
        let ended = ended.await;
        assert!(ended.success(), "{ended}: {}", self.logs());
    }

    /// Kills all nodes at once, as a power cut does. But the operating system still writes what it has cached.
    pub(super) async fn kill(self) {
        let nodes = self.about["nodes"].as_array().expect("a list");
        let pids = nodes.iter().map(|node| node["pid"].to_string());
        let killed = Command::new("kill").arg("-KILL").args(pids).status();
        assert!(killed.expect("it can be started").success());
        self.stop().await;
    }

    /// The end of every node's log.
    fn logs(&self) -> String {
        let tail = |node: usize| {
            let path = self.folder.join(format!("node-{node}/pspd.log"));
            let text = std::fs::read_to_string(path).ok()?;
            let lines: Vec<&str> = text.lines().collect();
            let from = lines.len().saturating_sub(15);
            Some(format!("\nnode {node}:\n{}", lines[from..].join("\n")))
        };
        (0..9).filter_map(tail).collect()
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        // After a stop, the supervisor has already ended. Otherwise the nodes end with it.
        drop(self.dev.kill());
        drop(self.dev.wait());
        if std::thread::panicking() {
            eprintln!("{}", self.logs());
        }
    }
}

/// A moment after another, both in milliseconds since 1970.
pub(super) fn later(millis: u64, by: Duration) -> u64 {
    millis + u64::try_from(by.as_millis()).expect("not so long")
}
