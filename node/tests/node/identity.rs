//! A node's identity and its data belong together: neither a copy of both nor an identity without its data harms the
//! cluster.

use std::fs;
use std::path::Path;
use std::process::Command;

use kit::{Cluster, until};

use crate::support::process::Process;
use crate::support::start;

/// Starts a node as a supervisor would, with these settings.
fn serve(cluster: &Cluster, node: usize, settings: &[String]) -> Process {
    let folder = cluster.folder().join(format!("node-{node}"));
    let settings: Vec<_> = settings.iter().map(|it| format!("--set={it}")).collect();
    Process::serve(cluster, &folder, &settings.join(" "))
}

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-r").args([from, to]).status();
    assert!(copied.expect("cp is there").success());
}

#[tokio::test]
async fn a_copy_of_a_node_is_refused_and_the_original_goes_on() {
    let mut cluster = start().await;
    let id = cluster.create(2, r#"{"name":"kept"}"#).await;
    cluster.dev_node("stop", 2);
    let copied = cluster.folder().join("copy");
    copy(&cluster.folder().join("node-2"), &copied);
    cluster.dev_node("start", 2);
    let original = cluster.node(2).pid;
    let port = cluster.port + 8;
    let settings = [
        format!("data={}", copied.join("data").display()),
        format!("secrets.identity={}", copied.join("identity").display()),
        format!("listen.http=127.0.0.1:{port}"),
        format!("listen.admin=127.0.0.1:{}", port + 100),
        format!("listen.peer=127.0.0.1:{}", port + 200),
    ];
    let (code, said) = serve(&cluster, 2, &settings).ended().await;
    assert_eq!(code, Some(3), "{said}");
    assert!(said.contains("two nodes use this identity"), "{said}");
    assert!(!copied.join("data/rebuild").exists(), "it is not rebuilt");
    assert_eq!(cluster.read(2, &id).await["name"], "kept");
    assert_eq!(cluster.node(2).pid, original);
    cluster.stop().await;
}

#[tokio::test]
async fn empty_data_folders_become_a_new_cluster_only_if_the_operator_says_so() {
    let mut cluster = start().await;
    let ids = until("the cluster's id is kept", async || {
        let folders = (0..3).map(|node| cluster.folder().join(format!("node-{node}/identity")));
        let ids = folders.map(|folder| fs::read_to_string(folder.join("cluster-id")).ok());
        ids.collect::<Option<Vec<String>>>()
    })
    .await;
    cluster.stop().await;
    for node in 0..3 {
        fs::remove_dir_all(cluster.folder().join(format!("node-{node}/data"))).unwrap();
    }
    let option = format!("cluster.force_new_cluster = \"{}\"", ids[0].trim());
    for mut node in [0, 1, 2].map(|node| serve(&cluster, node, &[])) {
        let (code, said) = node.ended().await;
        assert_eq!(code, Some(3), "{said}");
        assert!(said.contains(&option), "{option}: {said}");
    }
    let given_up = [format!("cluster.force_new_cluster={}", ids[0].trim())];
    let _nodes = [0, 1, 2].map(|node| serve(&cluster, node, &given_up));
    until("a new cluster is created", async || {
        let path = cluster.folder().join("node-0/identity/cluster-id");
        (fs::read_to_string(path).ok()? != ids[0]).then_some(())
    })
    .await;
}
