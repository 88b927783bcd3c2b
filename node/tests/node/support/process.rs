//! A `pspd serve` that a test starts itself, beside the nodes of its cluster.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use kit::{Cluster, until};

/// A running node. It ends with the test, and its log is printed if the test fails.
pub(crate) struct Process {
    pub(crate) child: Child,
    log: tempfile::NamedTempFile,
}

impl Process {
    /// Starts a node with the `pspd.toml` in this folder, and further arguments.
    pub(crate) fn serve(cluster: &Cluster, folder: &Path, arguments: &str) -> Self {
        let log = tempfile::NamedTempFile::new().unwrap();
        let mut command = cluster.command(&format!("serve {arguments} --config"));
        command.arg(folder.join("pspd.toml"));
        command.stdout(Stdio::null()).stderr(log.reopen().unwrap());
        let child = command.spawn().unwrap();
        Self { child, log }
    }

    /// Waits for its end. Returns its exit code and its log.
    pub(crate) async fn ended(&mut self) -> (Option<i32>, String) {
        let status = until("the node ends", async || self.child.try_wait().unwrap()).await;
        (status.code(), fs::read_to_string(&self.log).unwrap())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
        if std::thread::panicking() {
            eprintln!("{}", fs::read_to_string(&self.log).unwrap_or_default());
        }
    }
}

/// Configures an edge without a master key, on the cluster's ports of this position. Returns its folder.
pub(crate) fn configure_edge(
    cluster: &Cluster,
    position: u16,
    token: &str,
    seeds: &[String],
) -> PathBuf {
    let folder = cluster.folder().join(format!("edge-{position}"));
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("token"), token).unwrap();
    fs::set_permissions(folder.join("token"), fs::Permissions::from_mode(0o600)).unwrap();
    let [http, admin, peer] = [0, 100, 200].map(|offset| cluster.port + position + offset);
    let config = format!(
        r#"data = "data"
worker_threads = 1
listen = {{ http = "127.0.0.1:{http}", admin = "127.0.0.1:{admin}", peer = "127.0.0.1:{peer}" }}
cluster = {{ name = "dev", join = {{ token = "token", seeds = {seeds:?} }} }}
[secrets]
identity = "identity"
cluster_secret = "../secrets/cluster-secret"
api_key = "../secrets/api-key"
"#
    );
    fs::write(folder.join("pspd.toml"), config).unwrap();
    folder
}
