//! The files in the folder of `pspd dev`, and the ports of its nodes.
//!
//! ```text
//! DIR/cluster.json         nodes, port and regions that the folder was created with
//! DIR/lock                 held by the running supervisor
//! DIR/dev.json             for scripts; exists while the cluster runs
//! DIR/control.sock         for `pspd dev node ...`
//! DIR/mail/                mails that are not printed yet
//! DIR/secrets/             ca.crt, ca.key, master-key, cluster-secret, api-key, operator-key, worker-key, key-PLAN of each plan
//! DIR/node-i/pspd.toml     written anew at each start
//! DIR/node-i/identity/     the node's certificate and key
//! DIR/node-i/data/         its disk
//! DIR/node-i/join-token    exists when the node joins a running cluster, after a wipe or when it is added
//! DIR/node-i/added         exists if `pspd dev node add` made the node
//! DIR/node-i/pspd.log      its log; the previous one is pspd.log.1, when it grew past 16 MiB
//! ```

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};

use environment::exit::{Exit, OrProblem as _, Problem};
use environment::secrets::write_private;
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};

/// Difference between a node's admin port and its HTTP port.
const ADMIN: u16 = 100;
/// Difference between a node's port for other nodes and its HTTP port.
const PEER: u16 = 200;
/// The file that marks a node as added to the running cluster.
const ADDED: &str = "added";

/// The paths and ports of a cluster. While it exists, this process holds the lock of the folder.
#[derive(Debug)]
pub(super) struct Layout {
    folder: PathBuf,
    plan: ClusterSize,
    /// The number of nodes that were added after the first ones.
    added: u16,
    _lock: File,
}

/// The size of a new cluster: nodes, port and regions. It never changes for a folder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ClusterSize {
    /// The number of nodes in each region.
    pub(super) nodes: u16,
    pub(super) port: u16,
    /// The names of the regions. Empty for a single region without a name.
    #[serde(default)]
    pub(super) regions: Vec<String>,
}

/// Shows the options of the command line.
impl std::fmt::Display for ClusterSize {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "--nodes {} --port {}", self.nodes, self.port)?;
        if !self.regions.is_empty() {
            write!(f, " --regions {}", self.regions.join(","))?;
        }
        Ok(())
    }
}

impl Layout {
    /// Locks the folder for this process. Creates it if it does not exist.
    ///
    /// # Errors
    /// If another supervisor has the folder, it was created with other options, or a port is taken.
    pub(super) fn claim(folder: &Path, plan: ClusterSize) -> Result<Self, Problem> {
        let name = folder.display();
        fs::create_dir_all(folder).or_problem(Exit::Config, || format!("cannot create {name}"))?;
        let folder =
            fs::canonicalize(folder).or_problem(Exit::Config, || format!("cannot find {name}"))?;
        let lock = File::create(folder.join("lock"))
            .or_problem(Exit::Config, || format!("cannot write to {name}"))?;
        flock(&lock, FlockOperation::NonBlockingLockExclusive).map_err(|errno| {
            Problem::new(Exit::Config, format!("another `pspd dev` runs in {name}"))
                .because(errno)
                .hint("stop it with SIGTERM, or choose another folder with --data")
        })?;
        let mut layout = Self {
            folder,
            plan,
            added: 0,
            _lock: lock,
        };
        layout.check_plan()?;
        layout.remove_runtime_files()?;
        while layout.node(layout.count()).join(ADDED).exists() {
            layout.added += 1;
        }
        for node in layout.positions().filter(|node| !layout.is_removed(*node)) {
            layout.check_ports(node)?;
        }
        // Only now, so that a new folder takes other ports after these were taken.
        layout.record_plan()?;
        Ok(layout)
    }

    /// Checks that the options are those that the folder was created with. They never change, because the nodes know
    /// each other by these addresses.
    fn check_plan(&self) -> Result<(), Problem> {
        let path = self.plan_file();
        let broken = || {
            format!(
                "{} is damaged, or was not written by `pspd dev`",
                path.display()
            )
        };
        match fs::read(&path) {
            Ok(bytes) => {
                let made: ClusterSize =
                    serde_json::from_slice(&bytes).or_problem(Exit::Config, broken)?;
                if made == self.plan {
                    return Ok(());
                }
                let (folder, plan) = (self.folder.display(), &self.plan);
                let text = format!("{folder} was created with {made}, not {plan}");
                Err(Problem::new(Exit::Config, text)
                    .hint("use the same options, or another folder with --data (DATA= for make)"))
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(Problem::new(Exit::Config, broken()).because(error)),
        }
    }

    /// Stores the options of a new folder.
    fn record_plan(&self) -> Result<(), Problem> {
        let path = self.plan_file();
        if path.exists() {
            return Ok(());
        }
        let failed = || format!("cannot write {}", path.display());
        let bytes = serde_json::to_vec(&self.plan).or_problem(Exit::Failed, failed)?;
        write_private(&path, &bytes).or_problem(Exit::Config, failed)
    }

    fn plan_file(&self) -> PathBuf {
        self.folder.join("cluster.json")
    }

    /// Removes the files that exist only while the cluster runs.
    pub(super) fn remove_runtime_files(&self) -> Result<(), Problem> {
        for path in [self.record(), self.control()] {
            remove_if_there(&path)?;
        }
        Ok(())
    }

    /// Checks that a node's ports are free, so that the user gets a clear error before it starts.
    fn check_ports(&self, node: u16) -> Result<(), Problem> {
        let (http, admin, peer) = (self.http(node), self.admin(node), self.peer(node));
        TcpListener::bind(http).map_err(|error| taken(http, error))?;
        TcpListener::bind(admin).map_err(|error| taken(admin, error))?;
        UdpSocket::bind(peer).map_err(|error| taken(peer, error))?;
        Ok(())
    }

    /// Makes the folder of one more node, and returns its position.
    ///
    /// # Errors
    /// If the range of ports is used up, or one of the node's ports is taken.
    pub(super) fn add(&mut self) -> Result<u16, Problem> {
        let node = self.count();
        if node >= ADMIN {
            let text = format!("a folder has at most {ADMIN} nodes, removed ones included");
            return Err(Problem::new(Exit::Refused, text));
        }
        self.check_ports(node)?;
        let folder = self.node(node);
        fs::create_dir_all(&folder)
            .and_then(|()| write_private(&folder.join(ADDED), b""))
            .or_problem(Exit::Config, || {
                format!("cannot create {}", folder.display())
            })?;
        self.added += 1;
        Ok(node)
    }

    /// The number of nodes that created the cluster. They have the first positions.
    fn first_count(&self) -> u16 {
        let regions = u16::try_from(self.plan.regions.len()).unwrap_or(u16::MAX);
        self.plan.nodes.saturating_mul(regions.max(1))
    }

    fn count(&self) -> u16 {
        self.first_count().saturating_add(self.added)
    }

    /// The positions of the nodes, from 0, removed ones included.
    pub(super) fn positions(&self) -> impl Iterator<Item = u16> + use<> {
        0..self.count()
    }

    /// Whether a node was added to the running cluster.
    pub(super) fn is_added(&self, node: u16) -> bool {
        node >= self.first_count()
    }

    /// Whether the cluster is known to have removed a node.
    pub(super) fn is_removed(&self, node: u16) -> bool {
        self.data(node)
            .join(environment::markers::REMOVED_FILE)
            .exists()
    }

    /// The names of the regions. A single region without a name is `local`.
    pub(super) fn regions(&self) -> Vec<String> {
        match self.plan.regions.is_empty() {
            true => vec!["local".to_owned()],
            false => self.plan.regions.clone(),
        }
    }

    /// The position of a node's region in the list of regions. Added nodes are in the first one.
    pub(super) fn region_of(&self, node: u16) -> usize {
        if self.is_added(node) {
            return 0;
        }
        usize::from(node / self.plan.nodes.max(1))
    }

    /// The folder, absolute.
    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    /// The address of a node for clients.
    pub(super) fn http(&self, node: u16) -> SocketAddr {
        self.address(node)
    }

    /// The address of a node's admin listener.
    pub(super) fn admin(&self, node: u16) -> SocketAddr {
        self.address(node + ADMIN)
    }

    /// The address of a node for other nodes.
    pub(super) fn peer(&self, node: u16) -> SocketAddr {
        self.address(node + PEER)
    }

    fn address(&self, offset: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.plan.port + offset).into()
    }

    /// The path of `dev.json`.
    pub(super) fn record(&self) -> PathBuf {
        self.folder.join(environment::dev_file::FILE)
    }

    pub(super) fn mails(&self) -> PathBuf {
        self.folder.join("mail")
    }

    pub(super) fn control(&self) -> PathBuf {
        self.folder.join(super::control::SOCKET)
    }

    pub(super) fn secret(&self, name: &str) -> PathBuf {
        self.secrets().join(name)
    }

    pub(super) fn secrets(&self) -> PathBuf {
        self.folder.join("secrets")
    }

    pub(super) fn node(&self, node: u16) -> PathBuf {
        node_folder(&self.folder, node)
    }

    pub(super) fn config(&self, node: u16) -> PathBuf {
        self.node(node).join("pspd.toml")
    }

    pub(super) fn identity(&self, node: u16) -> PathBuf {
        self.node(node).join("identity")
    }

    pub(super) fn data(&self, node: u16) -> PathBuf {
        self.node(node).join("data")
    }

    pub(super) fn join_token(&self, node: u16) -> PathBuf {
        self.node(node).join("join-token")
    }

    pub(super) fn log(&self, node: u16) -> PathBuf {
        self.node(node).join("pspd.log")
    }
}

/// The folder of a node in the folder of `pspd dev`.
pub(super) fn node_folder(folder: &Path, node: u16) -> PathBuf {
    folder.join(format!("node-{node}"))
}

fn taken(address: SocketAddr, error: std::io::Error) -> Problem {
    Problem::new(Exit::Config, format!("cannot listen on {address}"))
        .because(error)
        .hint(
            "node i needs the ports PORT+i, PORT+100+i and PORT+200+i; \
             choose others with --port (PORT= for make)",
        )
}

/// Removes a file if it exists.
pub(super) fn remove_if_there(path: &Path) -> Result<(), Problem> {
    removed(path, fs::remove_file(path))
}

/// The result of a removal. It is no error that `path` did not exist.
pub(super) fn removed(path: &Path, result: std::io::Result<()>) -> Result<(), Problem> {
    match result {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        result => result.or_problem(Exit::Config, || format!("cannot remove {}", path.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(nodes: u16, port: u16) -> ClusterSize {
        let regions = Vec::new();
        ClusterSize {
            nodes,
            port,
            regions,
        }
    }

    /// A port for tests of this file, free with its neighbors at the moment.
    const PORT: u16 = 28_110;

    #[test]
    fn a_folder_that_was_created_with_other_options_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        drop(Layout::claim(folder.path(), plan(3, PORT)).unwrap());
        let problem = Layout::claim(folder.path(), plan(5, PORT)).unwrap_err();
        assert!(
            problem
                .to_string()
                .contains("--nodes 3 --port 28110, not --nodes 5"),
            "{problem}"
        );
        assert_eq!(problem.exit(), Exit::Config);
    }

    #[test]
    fn two_supervisors_do_not_share_a_folder() {
        let folder = tempfile::tempdir().unwrap();
        let first = Layout::claim(folder.path(), plan(1, PORT + 10)).unwrap();
        let problem = Layout::claim(folder.path(), plan(1, PORT + 10)).unwrap_err();
        assert!(
            problem.to_string().contains("another `pspd dev`"),
            "{problem}"
        );
        drop(first);
        Layout::claim(folder.path(), plan(1, PORT + 10)).unwrap();
    }

    #[test]
    fn a_taken_port_is_named_and_the_folder_takes_another() {
        let folder = tempfile::tempdir().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let problem = Layout::claim(folder.path(), plan(1, port)).unwrap_err();
        assert!(problem.to_string().contains(&port.to_string()), "{problem}");
        Layout::claim(folder.path(), plan(1, PORT + 20)).unwrap();
    }
}
