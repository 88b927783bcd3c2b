//! A join token for two nodes admits two, through whichever seed answers.

use std::fs;
use std::net::UdpSocket;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use environment::exit::Exit;

use crate::support::{Cluster, until};

/// The process of an edge. It ends with the test.
struct Joiner {
    folder: PathBuf,
    child: Child,
}

impl Joiner {
    /// Starts an edge on the ports of this position, with the token in the cluster's folder.
    fn start(cluster: &Cluster, position: u16, seeds: &[String]) -> Self {
        let folder = cluster.folder().join(format!("edge-{position}"));
        fs::create_dir(&folder).expect("a folder");
        let [http, admin, peer] = [0, 100, 200].map(|offset| cluster.port + position + offset);
        let config = format!(
            r#"data = "data"
worker_threads = 1
listen = {{ http = "127.0.0.1:{http}", admin = "127.0.0.1:{admin}", peer = "127.0.0.1:{peer}" }}
cluster = {{ name = "dev", role = "edge", join = {{ token = "../token", seeds = {seeds:?} }} }}
secrets = {{ identity = "identity", cluster_secret = "../secrets/cluster-secret", api_key = "../secrets/api-key" }}
"#
        );
        fs::write(folder.join("pspd.toml"), config).expect("a file");
        let child = Command::new(env!("CARGO_BIN_EXE_pspd"))
            .args(["serve", "--config"])
            .arg(folder.join("pspd.toml"))
            .stdin(Stdio::null())
            .stderr(fs::File::create(folder.join("pspd.log")).expect("a file"))
            .spawn()
            .expect("it starts");
        Self { folder, child }
    }

    fn has_joined(&self) -> bool {
        self.folder.join("identity/node.crt").exists()
    }
}

impl Drop for Joiner {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

#[tokio::test]
async fn a_token_for_two_nodes_admits_two_and_not_three() {
    let mut cluster = Cluster::start().await;
    let token = cluster.pspd(&["node", "join-token", "--uses", "2", "--minutes", "2000"]);
    assert!(token.status.success(), "{token:?}");
    let file = cluster.folder().join("token");
    fs::write(&file, token.stdout).unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let seeds = [
        silent.local_addr().unwrap().to_string(),
        format!("127.0.0.1:{}", cluster.port + 200),
    ];
    let admitted = [3, 4].map(|position| Joiner::start(&cluster, position, &seeds));
    until("two nodes have joined", async || {
        admitted.iter().all(Joiner::has_joined).then_some(())
    })
    .await;
    let mut third = Joiner::start(&cluster, 5, &seeds[1..]);
    let ended = until("the third node ends", async || {
        third.child.try_wait().unwrap()
    })
    .await;
    let log = fs::read_to_string(third.folder.join("pspd.log")).unwrap();
    assert_eq!(ended.code(), Some(Exit::Config as i32), "{log}");
    assert!(log.contains("the join token is not valid"), "{log}");
    assert!(!third.has_joined());
    assert!(cluster.stop().await.success());
}
