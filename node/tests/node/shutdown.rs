//! How processes end: cleanly on request, and always with their supervisor. No secret is left in their logs.

use kit::{Signal, until};

use crate::support::start;

/// Whether a process runs. A zombie does not.
fn is_running(pid: i32) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| {
        !stat
            .rsplit(')')
            .next()
            .is_some_and(|rest| rest.starts_with(" Z"))
    })
}

#[tokio::test]
async fn a_stopped_cluster_leaves_no_process_and_no_dev_json() {
    let mut cluster = start().await;
    let nodes: Vec<i32> = cluster.nodes().iter().map(|node| node.pid).collect();
    assert!(nodes.iter().all(|pid| is_running(*pid)));
    cluster.stop().await;
    assert!(!nodes.iter().any(|pid| is_running(*pid)));
    assert!(!cluster.folder().join("dev.json").exists());
    for node in 0..3 {
        let log = cluster.log(node).unwrap();
        assert!(
            log.contains("node stopped"),
            "node {node} did not finish its shutdown:\n{log}"
        );
        assert!(!log.contains("panic"), "{log}");
    }
}

#[tokio::test]
async fn nodes_end_when_their_supervisor_is_killed() {
    let mut cluster = start().await;
    let nodes: Vec<i32> = cluster.nodes().iter().map(|node| node.pid).collect();
    let mut supervisor = cluster.supervisor.take().unwrap();
    supervisor.kill().unwrap();
    supervisor.wait().unwrap();
    let have_ended = async || (!nodes.iter().any(|pid| is_running(*pid))).then_some(());
    until("all nodes ended", have_ended).await;
}

#[tokio::test]
async fn a_node_that_is_told_to_stop_hands_over_and_the_others_serve() {
    let mut cluster = start().await;
    let id = cluster.create(0, r#"{"name":"served"}"#).await;
    cluster.dev_node("stop", 0);
    assert_eq!(cluster.read(1, &id).await["name"], "served");
    let again = cluster.pspd("dev node stop 0");
    assert_eq!(again.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&again.stderr).contains("node 0 is not running"));
    cluster.stop().await;
}

#[tokio::test]
async fn a_node_killed_from_outside_stays_dead() {
    let mut cluster = start().await;
    let pid = cluster.node(2).pid;
    cluster.signal(2, Signal::KILL);
    until("the supervisor noticed", async || {
        let stop = cluster.pspd("dev node stop 2");
        String::from_utf8_lossy(&stop.stderr)
            .contains("not running")
            .then_some(())
    })
    .await;
    assert_eq!(
        cluster.node(2).pid,
        pid,
        "dev.json keeps the entry of a dead node"
    );
    assert!(!is_running(pid));
    cluster.stop().await;
}

#[tokio::test]
async fn secrets_are_in_no_log_and_no_other_user_reads_them() {
    use std::os::unix::fs::MetadataExt as _;
    let mut cluster = start().await;
    let key = cluster.api_key();
    cluster
        .create(
            0,
            r#"{"cookies":[{"name":"n","value":"cookie-value-x","domain":"d","path":"/"}]}"#,
        )
        .await;
    let (_, metrics) = cluster.admin_page(0, "metrics").await.unwrap();
    assert!(metrics.contains("pspd_build_info"));
    cluster.stop().await;
    let secrets: Vec<String> = ["master-key", "cluster-secret", "api-key"]
        .iter()
        .map(|name| cluster.folder().join("secrets").join(name))
        .map(|path| {
            assert_eq!(std::fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
            std::fs::read_to_string(path).unwrap().trim().to_owned()
        })
        .collect();
    assert!(secrets.contains(&key));
    for node in 0..3 {
        let log = cluster.log(node).unwrap();
        for secret in secrets.iter().map(String::as_str).chain(["cookie-value-x"]) {
            assert!(!log.contains(secret) && !metrics.contains(secret));
        }
    }
}
