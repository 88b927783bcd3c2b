//! Reads the `dev.json` of a running `pspd dev`: the addresses of its nodes, and an API key.

use std::fmt;
use std::net::SocketAddr;
use std::path::Path;

use serde::Deserialize;

/// A region that runs on this machine.
#[derive(Clone, Deserialize)]
pub struct DevRegion {
    /// An API key of the region. It is secret.
    pub api_key: String,
    /// The nodes, in order.
    pub nodes: Vec<Node>,
}

impl fmt::Debug for DevRegion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Dev")
            .field("nodes", &self.nodes)
            .finish_non_exhaustive()
    }
}

/// A node of the region.
#[derive(Clone, Debug, Deserialize)]
pub struct Node {
    /// Process id of the node.
    pub pid: u32,
    /// URL of the API.
    pub http: String,
    /// URL of the admin listener.
    pub admin: String,
}

impl Node {
    /// Returns the address of the API.
    ///
    /// # Errors
    /// When the URL has no valid address.
    pub fn address(&self) -> Result<SocketAddr, String> {
        address_of(&self.http)
    }

    pub(crate) fn admin_address(&self) -> Result<SocketAddr, String> {
        address_of(&self.admin)
    }
}

fn address_of(url: &str) -> Result<SocketAddr, String> {
    let address = url.strip_prefix("http://").unwrap_or(url);
    address.parse().map_err(|error| format!("{url}: {error}"))
}

impl DevRegion {
    /// Reads the `dev.json` of the region in this folder.
    ///
    /// # Errors
    /// When the file is missing or invalid: then no region runs there.
    pub fn read(folder: &Path) -> Result<Self, String> {
        let path = folder.join("dev.json");
        let fails = |error: &dyn fmt::Display| format!("{}: {error}", path.display());
        let bytes = std::fs::read(&path).map_err(|error| fails(&error))?;
        serde_json::from_slice(&bytes).map_err(|error| fails(&error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dev_json_is_read_and_its_key_is_not_printed() {
        let folder = tempfile::tempdir().unwrap();
        assert!(DevRegion::read(folder.path()).is_err());
        let text = r#"{"api_key": "k1", "nodes": [{"id": 0, "pid": 7, "http": "http://127.0.0.1:7300", "admin": "http://127.0.0.1:7400"}]}"#;
        std::fs::write(folder.path().join("dev.json"), text).unwrap();
        let dev = DevRegion::read(folder.path()).unwrap();
        assert_eq!((dev.nodes[0].pid, &*dev.api_key), (7, "k1"));
        assert_eq!(
            dev.nodes[0].address(),
            Ok("127.0.0.1:7300".parse().unwrap())
        );
        assert!(!format!("{dev:?}").contains("k1"));
    }
}
