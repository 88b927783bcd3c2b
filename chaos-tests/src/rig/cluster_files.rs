//! The files of a cluster besides its disks: certificates, keys, and the configuration of each node.
//!
//! ```text
//! FOLDER/secrets/           ca.crt, ca.key, master-key, cluster-secret, api-key
//! FOLDER/node-i/identity/   the node's certificate and key
//! FOLDER/node-i/join-token  present if the node joins
//! FOLDER/node-i/pspd.toml   its configuration
//! FOLDER/node-i/pspd.log    its log
//! FOLDER/disks/             the disk images and their mount points
//! ```

use std::fs::{self, DirBuilder, File};
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use environment::secrets;
use kit::SHARDS;
use model::id::NodeId;
use raft::transport::ca::{Authority, ClusterName, Validity};

/// The name of the cluster in its certificates.
const NAME: &str = "rig";
/// Days for which the certificates are valid. A node whose clock is ahead must accept them, too.
const DAYS: u32 = 3650;
/// Ports, the same on every node, because each node has its own address.
const HTTP: u16 = 7300;
const ADMIN: u16 = 7400;
const PEER: u16 = 7500;

/// The files of a rig.
#[derive(Debug)]
pub(super) struct ClusterFiles {
    folder: PathBuf,
    addresses: Vec<Ipv4Addr>,
    /// Number of nodes, from the first one on, that create the cluster.
    founders: usize,
}

/// How a node comes into the cluster.
#[derive(Clone, Copy, Debug)]
enum Entry {
    Founds,
    Joins { replaces: Option<u64> },
}

impl ClusterFiles {
    /// Creates the keys, and a certificate for each founder. `now` is in seconds since 1970.
    pub(super) fn make(
        folder: &Path,
        addresses: Vec<Ipv4Addr>,
        founders: usize,
        now: u64,
    ) -> Result<Self, String> {
        let files = Self {
            folder: folder.to_owned(),
            addresses,
            founders,
        };
        create_private_folder(&files.secrets())?;
        let failed = |error: &dyn std::error::Error| format!("cannot create keys: {error}");
        secrets::make_key(&files.secret("master-key")).map_err(|error| failed(&error))?;
        secrets::make_key(&files.secret("cluster-secret")).map_err(|error| failed(&error))?;
        secrets::make_api_key(&files.secret("api-key")).map_err(|error| failed(&error))?;
        let authority = Authority::create(name(), now).map_err(|error| failed(&error))?;
        authority
            .save(&files.secrets())
            .map_err(|error| failed(&error))?;
        for node in 0..files.addresses.len() {
            create_private_folder(&files.identity(node))?;
        }
        for node in 0..founders {
            let validity = Validity { now, days: DAYS };
            authority
                .identity(NodeId(id(node)), validity)
                .and_then(|identity| identity.save(&files.identity(node)))
                .and_then(|()| authority.save(&files.identity(node)))
                .map_err(|error| failed(&error))?;
            files.write_config(node, Entry::Founds)?;
        }
        Ok(files)
    }

    pub(super) fn api_key(&self) -> Result<String, String> {
        fs::read_to_string(self.secret("api-key"))
            .map(|key| key.trim().to_owned())
            .map_err(|error| format!("no API key: {error}"))
    }

    /// Removes the identity of a node with an empty disk, and configures it to join, perhaps in place of a node id.
    pub(super) fn join(
        &self,
        node: usize,
        replaces: Option<u64>,
        token: &str,
    ) -> Result<(), String> {
        let failed = |error: &dyn std::error::Error| format!("cannot prepare a join: {error}");
        fs::remove_dir_all(self.identity(node)).map_err(|error| failed(&error))?;
        create_private_folder(&self.identity(node))?;
        // The node gets the authority's key, as all nodes of a rig do, so that it can admit others.
        Authority::load(&self.secrets(), name())
            .and_then(|authority| authority.save(&self.identity(node)))
            .map_err(|error| failed(&error))?;
        write_private(&self.node(node).join("join-token"), token)?;
        self.write_config(node, Entry::Joins { replaces })
    }

    fn write_config(&self, node: usize, entry: Entry) -> Result<(), String> {
        write_private(
            &self.node(node).join("pspd.toml"),
            &self.config_text(node, entry),
        )
    }

    fn config_text(&self, node: usize, entry: Entry) -> String {
        let address = self.addresses[node];
        let secret = |name: &str| self.secret(name).display().to_string();
        let mut text = format!(
            "data = \"{}\"\nworker_threads = 1\n\n[storage]\nmemory = \"128MiB\"\n\n\
             [listen]\nhttp = \"{address}:{HTTP}\"\nadmin = \"{address}:{ADMIN}\"\n\
             peer = \"{address}:{PEER}\"\n\n[secrets]\nidentity = \"{}\"\nmaster_key = \"{}\"\ncluster_secret = \"{}\"\n\
             api_key = \"{}\"\n\n[cluster]\nname = \"{NAME}\"\nshards = {SHARDS}\n",
            self.data(node).display(),
            self.identity(node).display(),
            secret("master-key"),
            secret("cluster-secret"),
            secret("api-key"),
        );
        let others = (0..self.founders).filter(|other| *other != node);
        match entry {
            Entry::Joins { replaces } => {
                let seeds: Vec<String> = others
                    .map(|other| format!("\"{}:{PEER}\"", self.addresses[other]))
                    .collect();
                text += &format!(
                    "\n[cluster.join]\ntoken = \"{}\"\nseeds = [{}]\n",
                    self.node(node).join("join-token").display(),
                    seeds.join(", "),
                );
                if let Some(replaces) = replaces {
                    text += &format!("replaces = {replaces}\n");
                }
            }
            Entry::Founds => {
                for (member, address) in self.addresses[..self.founders].iter().enumerate() {
                    text += &format!(
                        "\n[[cluster.members]]\nid = {}\npeer = \"{address}:{PEER}\"\nhttp = \"{}\"\nadmin = \"{}\"\n",
                        id(member),
                        self.http(member),
                        self.admin(member),
                    );
                }
            }
        }
        text
    }

    pub(super) fn http(&self, node: usize) -> String {
        format!("http://{}:{HTTP}", self.addresses[node])
    }

    pub(super) fn admin(&self, node: usize) -> String {
        format!("http://{}:{ADMIN}", self.addresses[node])
    }

    fn secrets(&self) -> PathBuf {
        self.folder.join("secrets")
    }

    fn secret(&self, name: &str) -> PathBuf {
        self.secrets().join(name)
    }

    pub(super) fn disks(&self) -> PathBuf {
        self.folder.join("disks")
    }

    /// The folder of a node, with everything but its disk.
    pub(super) fn node(&self, node: usize) -> PathBuf {
        self.folder.join(format!("node-{node}"))
    }

    fn identity(&self, node: usize) -> PathBuf {
        self.node(node).join("identity")
    }

    /// The mount point also has files that are not the node's, so its data is in a folder below.
    fn data(&self, node: usize) -> PathBuf {
        self.disks()
            .join(format!("{}.mnt", disk(node)))
            .join(DATA_FOLDER)
    }
}

/// The folder of a disk with the data of the node.
pub const DATA_FOLDER: &str = "data";

/// The name of a node's disk.
pub(super) fn disk(node: usize) -> String {
    format!("node-{node}")
}

/// The id of a node, unless it has been rebuilt or replaced.
pub(super) fn id(node: usize) -> u64 {
    u64::try_from(node).expect("a rig has few nodes") + 1
}

fn name() -> ClusterName {
    NAME.parse().expect("a cluster's name")
}

fn create_private_folder(folder: &Path) -> Result<(), String> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(folder)
        .map_err(|error| format!("cannot create {}: {error}", folder.display()))
}

/// Writes a file that only its owner can read.
fn write_private(path: &Path, text: &str) -> Result<(), String> {
    File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)
        .and_then(|mut file| file.write_all(text.as_bytes()))
        .map_err(|error| format!("cannot write {}: {error}", path.display()))
}
