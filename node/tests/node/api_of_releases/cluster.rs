//! The cluster that answers recorded requests: `pspd dev` of any release, with two regions of one node each, so that
//! sessions can move and have copies.

use std::fs::{self, File};
use std::net::{TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use environment::clock::SystemClock;
use model::calendar::{Day, Month};
use model::time::Clock as _;
use serde_json::Value;

use super::template::Captures;
use crate::support::until;

/// A running cluster. Its processes end with it.
pub(super) struct Cluster {
    program: PathBuf,
    folder: tempfile::TempDir,
    supervisor: Child,
}

impl Cluster {
    /// Starts a cluster and waits until it is ready.
    pub(super) async fn start(program: &Path) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let port = free_port();
        // Only a node with a sink has the metrics of one. Its own admin listener refuses every batch, which is enough
        // for that.
        let sink = format!("usage.sink=http://127.0.0.1:{}/livez", port + 100);
        let supervisor = Command::new(program)
            .args(["dev", "--nodes=1", "--regions=eu,us", "--set", &sink])
            .args(["--port", &port.to_string(), "--data"])
            .arg(folder.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        let program = program.to_owned();
        let mut cluster = Self {
            program,
            folder,
            supervisor,
        };
        let record = cluster.folder().join("dev.json");
        until("the cluster is ready", async || {
            let ended = cluster.supervisor.try_wait().unwrap();
            assert!(ended.is_none(), "pspd dev ended: {ended:?}");
            record.exists().then_some(())
        })
        .await;
        cluster
    }

    /// Where its data is.
    pub(super) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// What requests can use from the start: see [`super::exchange`].
    pub(super) fn captures(&self) -> Captures {
        let record = fs::read(self.folder().join("dev.json")).unwrap();
        let record: Value = serde_json::from_slice(&record).unwrap();
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let now = SystemClock.now();
        let mut captures = Captures::from([
            ("folder".to_owned(), self.folder().display().to_string()),
            ("date".to_owned(), Day::of(now).to_string()),
            ("month".to_owned(), Month::of(now).to_string()),
        ]);
        for name in ["api_key", "operator_key"] {
            captures.insert(name.to_owned(), text(&record[name]));
        }
        let keys = record["keys"].as_object().unwrap();
        captures.extend(keys.iter().map(|(plan, key)| (plan.clone(), text(key))));
        for (name, suffix, node) in [
            ("http", "", 0),
            ("admin", "", 0),
            ("http", "-1", 1),
            ("admin", "-1", 1),
        ] {
            captures.insert(
                format!("{name}{suffix}"),
                text(&record["nodes"][node][name]),
            );
        }
        captures
    }

    /// Runs a command of the same program against this cluster.
    pub(super) fn command(
        &self,
        arguments: &str,
        variables: impl Iterator<Item = (String, String)>,
        input: &str,
    ) -> Output {
        let file = self.folder().join("standard-input");
        fs::write(&file, input).unwrap();
        Command::new(&self.program)
            .args(arguments.split_whitespace())
            .env_clear()
            .env("PSP_DATA", self.folder())
            .envs(variables)
            .stdin(File::open(file).unwrap())
            .output()
            .unwrap()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // The nodes end with their supervisor.
        drop(self.supervisor.kill());
        drop(self.supervisor.wait());
    }
}

/// A port for the first node's clients, such that all ports of both nodes are free.
fn free_port() -> u16 {
    let is_free = |port: u16| {
        let listens = |port: u16| TcpListener::bind(("127.0.0.1", port)).is_ok();
        let node_is_free = |port: u16| {
            listens(port)
                && listens(port + 100)
                && UdpSocket::bind(("127.0.0.1", port + 200)).is_ok()
        };
        node_is_free(port) && node_is_free(port + 1)
    };
    let mut ports = (0..100).map(|_| rand::random_range(21_000..21_700));
    ports.find(|port| is_free(*port)).expect("a free port")
}
