//! A cluster whose nodes change their program one after the other, as in an upgrade.
//!
//! `pspd dev` of the released program creates the cluster (keys, certificates, configurations, links between regions)
//! and starts its nodes. To restart a node, it is ended, and `pspd serve` of either program continues in its folder
//! with the same configuration file. From then on its process is a child of the test, and ends with it.

use std::fmt;
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use kit::{Cluster, Node, Signal, variable};
use tokio::process::{Child, Command};
use tokio::time::{Instant, interval, timeout};

use crate::run::start;

/// The variable with the paths of released programs, separated by colons.
const RELEASED_VARIABLE: &str = "PSPD_BEFORE";
/// Time limit for the end of a node: more than all limits in `[stop]` together.
const END_TIMEOUT: Duration = Duration::from_secs(25);
/// Time limit until a started node is ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// Exit code of a node whose data folder is not for its program: `Exit::Config` in `node/environment/src/exit.rs`.
const CONFIG_EXIT_CODE: i32 = 3;
/// Time limit for a request to an admin listener.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The program that a node runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release {
    /// A released program.
    Released,
    /// The program that is built from this source.
    Current,
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Released => "the released program",
            Self::Current => "the current program",
        })
    }
}

/// The paths of both programs.
#[derive(Clone, Debug)]
pub struct Programs {
    released: String,
    today: String,
}

impl Programs {
    /// A pair for each released program in the variable `PSPD_BEFORE`. The current one is in `PSPD`, else it is `built`.
    ///
    /// # Errors
    /// `PSPD_BEFORE` is not set or names no file. The text says what to do.
    pub fn find(built: &str) -> Result<Vec<Self>, String> {
        let paths: String = variable(RELEASED_VARIABLE).ok_or_else(|| {
            format!("{RELEASED_VARIABLE} is not set: chaos-tests/released prints its value")
        })?;
        let pair = |released: &str| {
            let path = Path::new(released);
            if !path.is_absolute() || !path.is_file() {
                return Err(format!(
                    "{RELEASED_VARIABLE} has {released}, which is not the absolute path of a file"
                ));
            }
            Ok(Self {
                released: released.to_owned(),
                ..Self::only_current(built)
            })
        };
        paths.split(':').map(pair).collect()
    }

    /// The file name of the released program.
    #[must_use]
    pub fn released_name(&self) -> &str {
        self.released.rsplit('/').next().unwrap_or_default()
    }

    /// The current program in both places, for a cluster that is not upgraded.
    #[must_use]
    pub fn only_current(built: &str) -> Self {
        let today = variable("PSPD").unwrap_or_else(|| built.to_owned());
        Self {
            released: today.clone(),
            today,
        }
    }

    fn of(&self, release: Release) -> &str {
        match release {
            Release::Released => &self.released,
            Release::Current => &self.today,
        }
    }
}

/// The process of a node.
#[derive(Debug)]
struct Running {
    release: Release,
    /// `None` while the process is a child of `pspd dev`.
    child: Option<Child>,
    /// Address of the peer listener, if it is not the one in the configuration file.
    peer: Option<SocketAddr>,
}

/// A running cluster whose nodes may run different programs. Nodes are named by their position, from 0.
#[derive(Debug)]
pub struct MixedCluster {
    /// First, so that it is dropped while the cluster's folder exists.
    logs: Logs,
    nodes: Vec<Running>,
    cluster: Cluster,
    programs: Programs,
}

/// The logs of the nodes. If the test fails, they are copied to a folder.
#[derive(Debug)]
struct Logs {
    paths: Vec<PathBuf>,
    kept_in: PathBuf,
}

impl Drop for Logs {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for (position, log) in self.paths.iter().enumerate() {
            // A log that cannot be copied is left out: the test has already failed for another reason.
            drop(std::fs::copy(
                log,
                self.kept_in.join(format!("node-{position}.log")),
            ));
        }
    }
}

impl MixedCluster {
    /// Starts a cluster in which every node runs the released program. `shape` sets its nodes and regions.
    ///
    /// # Panics
    /// The cluster is not ready within 60 seconds.
    pub async fn start(programs: Programs, shape: impl FnOnce(Cluster) -> Cluster) -> Self {
        let cluster = start(shape(Cluster::new(&programs.released))).await;
        let dir = cluster.folder();
        let running = |_| Running {
            release: Release::Released,
            child: None,
            peer: None,
        };
        let log = |node: &Node| dir.join(format!("node-{}/pspd.log", node.id));
        let logs = Logs {
            paths: cluster.nodes().iter().map(log).collect(),
            kept_in: dir.to_owned(),
        };
        Self {
            nodes: cluster.nodes().iter().map(running).collect(),
            logs,
            programs,
            cluster,
        }
    }

    /// The cluster as `pspd dev` knows it. It does not know the processes of restarted nodes.
    #[must_use]
    pub const fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// The positions of the nodes that run this program.
    #[must_use]
    pub fn running(&self, release: Release) -> Vec<usize> {
        let all = self.nodes.iter().enumerate();
        all.filter(|(_, node)| node.release == release)
            .map(|(position, _)| position)
            .collect()
    }

    /// Ends a node with SIGTERM, starts it with this program, and waits until it is ready.
    ///
    /// # Panics
    /// The node does not end cleanly, or is not ready in time.
    pub async fn restart(&mut self, position: usize, release: Release) {
        self.end(position, Signal::TERM).await;
        self.start_node(position, release);
        self.until_ready(position).await;
    }

    /// Ends a node with SIGTERM, starts it with a new address for other nodes, and waits until it is ready.
    ///
    /// # Panics
    /// The node does not end cleanly, or is not ready in time.
    pub async fn restart_at_new_address(&mut self, position: usize) {
        self.end(position, Signal::TERM).await;
        // In the cluster's own range of ports, after those of all positions.
        let offset = u16::try_from(210 + position).expect("few nodes");
        self.nodes[position].peer = Some((Ipv4Addr::LOCALHOST, self.cluster.port + offset).into());
        self.start_node(position, self.nodes[position].release);
        self.until_ready(position).await;
    }

    /// Kills a node, starts it with the same program, and waits until it is ready.
    ///
    /// # Panics
    /// The node is not ready in time.
    pub async fn kill_and_restart(&mut self, position: usize) {
        self.end(position, Signal::KILL).await;
        self.start_node(position, self.nodes[position].release);
        self.until_ready(position).await;
    }

    /// Starts the released program on a node whose data has a newer format. It must refuse the data. Then the current
    /// program continues.
    ///
    /// # Panics
    /// The released program does not end with the exit code for this case, or the current one is not ready in time.
    pub async fn check_downgrade_is_refused(&mut self, position: usize) {
        self.end(position, Signal::TERM).await;
        self.start_node(position, Release::Released);
        let child = self.nodes[position].child.take();
        let status = wait_for_end(child.expect("this test has started the node"), position).await;
        assert_eq!(
            status.code(),
            Some(CONFIG_EXIT_CODE),
            "node {position}: {status}"
        );
        self.start_node(position, Release::Current);
        self.until_ready(position).await;
    }

    /// Runs the current `pspd` with these arguments against the cluster.
    ///
    /// # Panics
    /// The command fails.
    pub async fn run_pspd(&self, arguments: &[&str]) {
        let mut command = Command::new(self.programs.of(Release::Current));
        command
            .args(arguments)
            .env("PSP_DATA", self.cluster.folder());
        let done = command.output().await.expect("pspd runs");
        assert!(done.status.success(), "pspd {arguments:?}: {done:?}");
    }

    async fn end(&mut self, position: usize, signal: Signal) {
        let Some(child) = self.nodes[position].child.take() else {
            let verb = if signal == Signal::KILL {
                "kill"
            } else {
                "stop"
            };
            return self.cluster.dev_node(verb, position);
        };
        send(&child, signal);
        let status = wait_for_end(child, position).await;
        let clean = status.success() || signal == Signal::KILL;
        assert!(clean, "node {position} ended with {status}");
    }

    /// Starts a node in the same way as `pspd dev` does.
    fn start_node(&mut self, position: usize, release: Release) {
        let folder = self.cluster.folder().join(format!("node-{position}"));
        let log = File::options()
            .create(true)
            .append(true)
            .open(&self.logs.paths[position])
            .expect("the node's log can be opened");
        let peer = self.nodes[position].peer;
        let settings = peer.into_iter().flat_map(|peer| {
            ["listen", "advertise"].map(|section| format!("--set={section}.peer={peer}"))
        });
        let mut command = Command::new(self.programs.of(release));
        command
            .args(["serve", "--supervisor", &std::process::id().to_string()])
            .arg("--config")
            .arg(folder.join("pspd.toml"))
            .args(settings)
            .env("MALLOC_ARENA_MAX", "2")
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("an open file"))
            .stderr(log)
            .process_group(0)
            .kill_on_drop(true);
        // A node reads variables with this prefix as settings.
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("PSPD_") {
                command.env_remove(name);
            }
        }
        self.nodes[position] = Running {
            release,
            child: Some(command.spawn().expect("pspd starts")),
            peer,
        };
    }

    async fn until_ready(&mut self, position: usize) {
        let url = format!("{}/readyz", self.cluster.nodes()[position].admin);
        let begun = Instant::now();
        let mut period = interval(Duration::from_millis(20));
        loop {
            period.tick().await;
            let request = self.cluster.http.get(&url).timeout(ADMIN_TIMEOUT);
            if matches!(request.send().await, Ok(answer) if answer.status() == 200) {
                return;
            }
            let node = &mut self.nodes[position];
            let child = node.child.as_mut().expect("this test has started the node");
            let ended = child.try_wait().expect("the node is our child");
            let waits = ended.is_none() && begun.elapsed() < READY_TIMEOUT;
            let (release, log) = (node.release, self.cluster.folder().display());
            assert!(
                waits,
                "node {position} with {release} is not ready ({ended:?}); its log is in {log}"
            );
        }
    }

    /// Number of panics in the nodes' logs.
    ///
    /// # Panics
    /// A node has no log.
    #[must_use]
    pub fn panics(&self) -> usize {
        let logs = self.logs.paths.iter().map(std::fs::read);
        let logs = logs.map(|log| log.expect("each node has a log"));
        logs.map(|log| String::from_utf8_lossy(&log).matches("panicked at").count())
            .sum()
    }

    /// Sets the folder to which the logs are copied if the test fails.
    pub fn keep_logs_in(&mut self, folder: &Path) {
        folder.clone_into(&mut self.logs.kept_in);
    }

    /// Ends all nodes at the same time, and then `pspd dev`.
    ///
    /// # Panics
    /// A node does not end cleanly.
    pub async fn stop(mut self) {
        let children: Vec<(usize, Child)> = self
            .nodes
            .iter_mut()
            .enumerate()
            .filter_map(|(position, node)| Some((position, node.child.take()?)))
            .collect();
        // After SIGQUIT, unlike SIGTERM, a node hands no leadership over, because all nodes end.
        for (_, child) in &children {
            send(child, Signal::QUIT);
        }
        for (position, child) in children {
            let status = wait_for_end(child, position).await;
            assert!(status.success(), "node {position} ended with {status}");
        }
        self.cluster.stop().await;
    }
}

fn send(child: &Child, signal: Signal) {
    // A child without a process id has already ended.
    if let Some(pid) = child.id() {
        kit::signal(pid, signal);
    }
}

async fn wait_for_end(mut child: Child, position: usize) -> ExitStatus {
    let ended = timeout(END_TIMEOUT, child.wait()).await;
    let ended = ended
        .unwrap_or_else(|_late| unreachable!("node {position} does not end in {END_TIMEOUT:?}"));
    ended.expect("the node is our child")
}
