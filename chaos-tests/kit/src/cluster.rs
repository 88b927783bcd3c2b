//! A cluster of real processes on loopback, started with `pspd dev` as a user starts it.
//!
//! Nodes are named by their position, from 0. Dropping a [`Cluster`] ends its supervisor, and with it all nodes. If the
//! test fails, the end of each node's log is printed.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;
use tokio::time::timeout;

use crate::{LIMIT, Ports, Signal, faketime_library, signal, until};

/// Time limit for the end of a cluster: more than all limits in `[stop]` together.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// A node, as `dev.json` describes it.
#[derive(Clone, Debug, Deserialize)]
pub struct Node {
    /// Position of the node.
    pub id: usize,
    /// Process id.
    pub pid: i32,
    /// URL of the client listener.
    pub http: String,
    /// URL of the admin listener.
    pub admin: String,
}

/// The parts of `dev.json` that all releases write.
#[derive(Clone, Debug, Deserialize)]
pub struct DevFile {
    /// API key of the cluster's own tenant, which has no limits.
    pub api_key: String,
    /// The operator's key.
    pub operator_key: String,
    /// For each plan, the API key of the tenant with that name and plan.
    pub keys: BTreeMap<String, String>,
    /// The present nodes.
    pub nodes: Vec<Node>,
}

/// A `pspd dev`, as in `Cluster::new(program).with_nodes(5).start().await`.
#[derive(Debug)]
pub struct Cluster {
    /// The first of its ports.
    pub port: u16,
    /// The HTTP client of the test.
    pub http: reqwest::Client,
    /// The process of `pspd dev`, while it runs.
    pub supervisor: Option<Child>,
    program: PathBuf,
    folder: PathBuf,
    nodes: usize,
    args: Vec<String>,
    variables: Vec<(&'static str, String)>,
    _reserved: (Ports, tempfile::TempDir),
}

impl Cluster {
    /// A region of three nodes of this program, with a temporary folder and ports of its own. It does not run yet.
    pub fn new(program: impl Into<PathBuf>) -> Self {
        let http = reqwest::Client::builder().timeout(LIMIT).no_proxy();
        let (ports, folder) = (Ports::reserve(), tempfile::tempdir().expect("a folder"));
        Self {
            port: ports.first,
            http: http.build().expect("an HTTP client can be made"),
            supervisor: None,
            program: program.into(),
            folder: folder.path().to_owned(),
            nodes: 3,
            args: vec![format!("--set=cluster.shards={}", crate::SHARDS)],
            variables: Vec::new(),
            _reserved: (ports, folder),
        }
    }

    /// Sets the number of nodes in each region.
    pub fn with_nodes(mut self, nodes: usize) -> Self {
        self.nodes = nodes;
        self
    }

    /// Starts with as many shards as a user's cluster does, instead of [`crate::SHARDS`].
    pub fn with_default_shards(mut self) -> Self {
        self.args
            .retain(|argument| !argument.starts_with("--set=cluster.shards="));
        self
    }

    /// Sets the program of later commands, as in an upgrade. A running `pspd dev` keeps its own.
    pub fn with_program(mut self, program: impl Into<PathBuf>) -> Self {
        self.program = program.into();
        self
    }

    /// Adds an argument of `pspd dev`.
    pub fn with_argument(mut self, argument: &str) -> Self {
        self.args.push(argument.to_owned());
        self
    }

    /// Adds a setting for every node, as in `storage.memory=64MiB`.
    pub fn with_setting(self, setting: &str) -> Self {
        self.with_argument(&format!("--set={setting}"))
    }

    /// Makes it the regions `eu`, `us` and `ap` with these round trips, as in `eu-us=80,us-ap=150,eu-ap=220`.
    pub fn with_regions(self, round_trips: &str) -> Self {
        self.with_argument("--regions=eu,us,ap")
            .with_argument(&format!("--rtt={round_trips}"))
    }

    /// Adds an environment variable of its processes and commands.
    pub fn with_variable(mut self, name: &'static str, value: &str) -> Self {
        self.variables.push((name, value.to_owned()));
        self
    }

    /// Sets the wall clock of its processes and commands so many seconds ahead. Their timers stay right.
    pub fn with_clock_ahead(self, seconds: i64) -> Self {
        let library = faketime_library().expect("faketime is installed (.ci/setup chaos)");
        self.with_variable("LD_PRELOAD", &library.to_string_lossy())
            .with_variable("FAKETIME", &format!("{seconds:+}"))
            .with_variable("FAKETIME_DONT_FAKE_MONOTONIC", "1")
    }

    /// Gives it the master keys of the cluster in this folder.
    pub fn with_master_key_of(self, folder: &Path) -> Self {
        let key = "secrets/master-key";
        fs::create_dir_all(self.folder.join("secrets")).expect("a folder of this test");
        fs::copy(folder.join(key), self.folder.join(key)).expect("the other cluster has a key");
        self
    }

    /// Uses a folder and ports that the caller owns, and that outlive the cluster.
    pub fn at(mut self, folder: &Path, port: u16) -> Self {
        (self.folder, self.port) = (folder.to_owned(), port);
        self
    }

    /// Starts the nodes, and waits until they are ready.
    pub async fn start(mut self) -> Self {
        self.start_again().await;
        self
    }

    /// Starts the nodes after [`Self::stop`], and waits until they are ready.
    pub async fn start_again(&mut self) {
        assert!(self.supervisor.is_none(), "the cluster runs already");
        let mut dev = self.command(&format!("dev --nodes {} --port {}", self.nodes, self.port));
        dev.arg("--data").arg(&self.folder).args(&self.args);
        let supervisor = dev.stdout(Stdio::null()).spawn().expect("pspd starts");
        let supervisor = self.supervisor.insert(supervisor);
        until("the cluster is ready", async || {
            let ended = supervisor.try_wait().expect("our child");
            assert!(ended.is_none(), "pspd dev ended: {ended:?}");
            self.folder.join("dev.json").exists().then_some(())
        })
        .await;
    }

    /// Ends the cluster with SIGTERM, as a user does. It must end cleanly.
    pub async fn stop(&mut self) {
        let supervisor = self.supervisor.as_mut().expect("the cluster runs");
        signal(supervisor.id(), Signal::TERM);
        let ends = async || supervisor.try_wait().expect("our child");
        let status = timeout(STOP_TIMEOUT, until("pspd dev ends", ends)).await;
        let status = status.expect("pspd dev ends in time");
        assert!(status.success(), "pspd dev ended with {status}");
        self.supervisor = None;
    }

    /// The folder with all files of the cluster.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The present content of `dev.json`.
    pub fn dev_file(&self) -> DevFile {
        let bytes = fs::read(self.folder.join("dev.json")).expect("the cluster runs");
        serde_json::from_slice(&bytes).expect("pspd dev wrote it")
    }

    /// The present nodes.
    pub fn nodes(&self) -> Vec<Node> {
        self.dev_file().nodes
    }

    /// The node at this position.
    pub fn node(&self, position: usize) -> Node {
        let found = self.nodes().into_iter().find(|node| node.id == position);
        found.expect("dev.json lists the node")
    }

    /// API key of the cluster's own tenant, which has no limits.
    pub fn api_key(&self) -> String {
        self.dev_file().api_key
    }

    /// API key of the tenant with this plan.
    pub fn key(&self, plan: &str) -> String {
        self.dev_file().keys[plan].clone()
    }

    /// Sends a signal to a node.
    pub fn signal(&self, position: usize, which: Signal) {
        signal(self.node(position).pid, which);
    }

    /// The cluster's program with the words of this line, directed at this cluster.
    pub fn command(&self, line: &str) -> Command {
        let mut command = Command::new(&self.program);
        command.args(line.split_whitespace()).stdin(Stdio::null());
        command.envs(self.variables.iter().cloned());
        command.env("PSP_DATA", &self.folder);
        // A node would take this variable of the tests for a setting.
        command.env_remove("PSPD_BEFORE");
        command
    }

    /// Runs a command, which may fail.
    pub fn pspd(&self, line: &str) -> Output {
        self.command(line).output().expect("pspd starts")
    }

    /// Runs a command, which must succeed. Returns what it prints.
    pub fn run(&self, line: &str) -> String {
        let done = self.pspd(line);
        assert!(done.status.success(), "{line}: {done:?}");
        String::from_utf8(done.stdout).expect("it prints text")
    }

    /// Runs a command, which must succeed and print JSON.
    pub fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(line)).expect("it prints JSON")
    }

    /// The JSON that a command prints, or `null` if it prints none.
    pub fn try_json(&self, line: &str) -> Value {
        serde_json::from_slice(&self.pspd(line).stdout).unwrap_or_default()
    }

    /// Runs a command, which must fail. Returns its error output.
    pub fn fails(&self, line: &str) -> String {
        let done = self.pspd(line);
        assert!(!done.status.success(), "{line}: {done:?}");
        String::from_utf8_lossy(&done.stderr).into_owned()
    }

    /// Removes the copies from all plans of the running cluster, so that only tenants with their own setting have any.
    pub fn without_plan_copies(self) -> Self {
        let mut listed = self.json("plan ls -o json");
        let plans = listed["plans"].as_object_mut().expect("plans by name");
        std::thread::scope(|threads| {
            for (name, plan) in plans {
                if plan["copies"].take().is_null() {
                    continue;
                }
                let (cluster, file) = (&self, self.folder.join(format!("plan-{name}.json")));
                fs::write(&file, plan.to_string()).expect("a folder of this test");
                threads.spawn(move || cluster.run(&format!("plan put {name} {}", file.display())));
            }
        });
        self
    }

    /// Runs `pspd dev node VERB POSITION`, which must succeed.
    pub fn dev_node(&self, verb: &str, position: usize) {
        self.run(&format!("dev node {verb} {position}"));
    }

    /// The same for several nodes at the same time. A start returns when the node serves, which one alone may never do.
    pub fn dev_nodes(&self, verb: &str, positions: impl IntoIterator<Item = usize>) {
        std::thread::scope(|threads| {
            for position in positions {
                threads.spawn(move || self.dev_node(verb, position));
            }
        });
    }

    /// A node's log, or `None` if it is no regular file.
    pub fn log(&self, position: usize) -> Option<String> {
        let path = self.folder.join(format!("node-{position}/pspd.log"));
        let bytes = path.is_file().then(|| fs::read(path).ok())??;
        Some(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// The logs of all nodes.
    pub fn logs(&self) -> String {
        (0..).map_while(|position| self.log(position)).collect()
    }
}

impl Drop for Cluster {
    #[expect(clippy::print_stderr, reason = "a failed test shows its output")]
    fn drop(&mut self) {
        if let Some(mut supervisor) = self.supervisor.take() {
            drop(supervisor.kill());
            drop(supervisor.wait());
        }
        if std::thread::panicking() {
            for (position, log) in (0..).map_while(|at| Some((at, self.log(at)?))) {
                let lines: Vec<&str> = log.lines().collect();
                let end = lines[lines.len().saturating_sub(15)..].join("\n");
                eprintln!("node {position}:\n{end}");
            }
        }
    }
}
