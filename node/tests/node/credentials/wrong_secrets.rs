//! A node with a wrong secret is not ready, says why, and recovers when its file is corrected.

use std::fs;

use kit::{Cluster, until};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use super::{of_node, read, until_logged, until_succeeds, write};
use crate::support::clients::Clients;
use crate::support::process::Process;
use crate::support::{assert_contains, dev};

/// Waits for the reasons of `/readyz`, also of a node that `pspd dev` does not list.
async fn until_reasons(port: u16, reasons: Value) {
    let (http, url) = (
        reqwest::Client::builder().no_proxy().build().unwrap(),
        format!("http://127.0.0.1:{}/readyz", port + 100),
    );
    until(&format!("{url} says {reasons}"), async || {
        let readiness: Value = http.get(&url).send().await.ok()?.json().await.ok()?;
        (readiness["reasons"] == reasons).then_some(())
    })
    .await;
}

/// Founds a cluster whose first node has another secret than the others, and corrects its file.
async fn found_with_one_wrong(secret: &str, reason: &str) -> Cluster {
    let cluster = dev().with_setting(&format!("secrets.{secret}=own-secret"));
    let (files, port) = (
        [0, 1, 2].map(|node| of_node(&cluster, node, "own-secret")),
        cluster.port,
    );
    for (file, digit) in files.iter().zip(["0", "1", "1"]) {
        write(file, &digit.repeat(64));
    }
    let (cluster, ()) = tokio::join!(cluster.start(), async {
        until_reasons(port, json!([reason])).await;
        for right in [1, 2] {
            until_reasons(port + right, json!([])).await;
        }
        write(&files[0], &read(&files[1]));
    });
    until_succeeds(&cluster, "cluster status --check").await;
    cluster
}

#[tokio::test]
async fn a_node_with_another_cluster_secret_is_not_ready() {
    let cluster = found_with_one_wrong("cluster_secret", "cluster-secret").await;
    cluster.dev_node("kill", 2);
    assert_contains(&cluster.fails("cluster status --check"), &["node 3"]);
    cluster.run("cluster status");
}

#[tokio::test]
async fn a_node_with_another_operators_key_fails_the_check() {
    let cluster = dev().with_setting("secrets.operator_key=own-key");
    let files = [0, 1, 2].map(|node| of_node(&cluster, node, "own-key"));
    let key = "psp_the-key-of-the-operator";
    for file in &files {
        write(file, key);
    }
    write(&cluster.folder().join("secrets/operator-key"), key);
    let cluster = cluster.start().await;
    write(&files[2], "psp_a-key-that-was-withdrawn");
    until_logged(&cluster, 2, "another operator's key").await;
    assert_contains(
        &cluster.fails("cluster status --check"),
        &["node 3: secrets.operator_key"],
    );
    write(&files[2], key);
    until_succeeds(&cluster, "cluster status --check").await;
}

#[tokio::test]
async fn one_wrong_master_key_does_not_found_a_cluster_and_wrong_ones_on_all_nodes_are_no_damage() {
    let mut cluster = found_with_one_wrong("master_key", "no-master-key").await;
    let (id, clients, key) = (
        cluster.create(0, "{}").await,
        Clients::of(&cluster),
        cluster.api_key(),
    );
    cluster.stop().await;
    // Their configuration names the key that `pspd dev` has made.
    let _nodes = [0, 1, 2].map(|node| {
        Process::serve(
            &cluster,
            &of_node(&cluster, node, ""),
            "--set gateway.request_timeout=2s",
        )
    });
    for node in 0..3 {
        until_reasons(cluster.port + node, json!(["no-master-key"])).await;
    }
    let answer = clients
        .request(0, &key, Method::GET, &format!("sessions/{id}"))
        .send()
        .await
        .unwrap();
    assert_eq!(answer.status(), StatusCode::SERVICE_UNAVAILABLE);
    write(
        &cluster.folder().join("secrets/master-key"),
        &"1".repeat(64),
    );
    clients.until_read(0, &key, &id).await;
}

#[tokio::test]
async fn a_key_store_and_a_sink_that_fail_are_logged_with_the_cause_and_counted() {
    let cluster = dev().with_nodes(1);
    let (key, sink) = (
        cluster.folder().join("secrets/master-key"),
        cluster.port + 5,
    );
    write(&of_node(&cluster, 0, "token"), "c2luaw+/==");
    let cluster = cluster
        .with_setting("secrets.master_key=''")
        .with_setting(&format!("secrets.master_key_command=['cat', {key:?}]"))
        .with_setting("secrets.usage_sink_token=token")
        .with_setting(&format!("usage.sink=http://127.0.0.1:{sink}"))
        .start()
        .await;
    Clients::of(&cluster).create(0, &cluster.key("payg")).await;
    fs::remove_file(key).unwrap();
    until_logged(&cluster, 0, "Connection refused").await;
    until_logged(&cluster, 0, "its error output has the words `no such file`").await;
    for series in [
        r#"psp_secret_reload_failed{secret="master_key"}"#,
        "psp_usage_sink_failures_total",
    ] {
        until(series, async || {
            cluster
                .metric(0, series)
                .await
                .filter(|value| *value >= 1.0)
        })
        .await;
    }
}

#[tokio::test]
async fn of_two_nodes_with_different_cluster_secrets_only_the_older_one_is_ready() {
    let cluster = dev()
        .with_nodes(2)
        .with_setting("secrets.cluster_secret=own-secret");
    let (files, port) = (
        [0, 1].map(|node| of_node(&cluster, node, "own-secret")),
        cluster.port,
    );
    for (file, digit) in files.iter().zip(["0", "1"]) {
        write(file, &digit.repeat(64));
    }
    let (cluster, ()) = tokio::join!(cluster.start(), async {
        until_reasons(port, json!([])).await;
        until_reasons(port + 1, json!(["cluster-secret"])).await;
        write(&files[1], &read(&files[0]));
    });
    until_reasons(cluster.port + 1, json!([])).await;
}
