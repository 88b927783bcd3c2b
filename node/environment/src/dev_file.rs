//! `dev.json`: the nodes and keys of a running `pspd dev`, for scripts and for the client commands.
//!
//! The file is written in one step when the cluster is ready, and again after each change of a node. It is removed when
//! the cluster starts and ends. Its mode is 0600, because it has keys. A node that has ended keeps its entry, with the
//! number of its last process, unless the cluster has removed it.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use serde::{Deserialize, Serialize};

use crate::secrets::write_private;

/// The default folder of `pspd dev`.
pub const DEFAULT_FOLDER: &str = ".run/dev";

/// The name of the file in the folder of `pspd dev`.
pub const FILE: &str = "dev.json";

/// The content of `dev.json`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DevFile {
    /// The key of the cluster's own tenant, which has no limits.
    pub api_key: String,
    /// The API keys of the tenants, by the name of their plan.
    #[serde(default)]
    pub keys: BTreeMap<String, String>,
    /// The operator's key, for the admin listeners.
    #[serde(default)]
    pub operator_key: String,
    /// The nodes, in the order of their positions.
    pub nodes: Vec<DevFileNode>,
}

impl std::fmt::Debug for DevFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Record")
            .field("nodes", &self.nodes)
            .finish_non_exhaustive()
    }
}

/// One node in `dev.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DevFileNode {
    /// Its position, from 0. It stays the same when the node joins under a new id.
    pub id: u16,
    /// The number of its process.
    pub pid: u32,
    /// Its region's name.
    #[serde(default)]
    pub region: String,
    /// The URL of its gateway.
    pub http: String,
    /// The URL of its admin listener.
    pub admin: String,
}

impl DevFile {
    /// Reads `dev.json` in this folder, if a cluster runs there.
    #[must_use]
    pub fn read(folder: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(folder.join(FILE)).ok()?).ok()
    }

    /// Writes the file.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        write_private(
            path,
            &serde_json::to_vec_pretty(self).map_err(io::Error::from)?,
        )
    }
}
