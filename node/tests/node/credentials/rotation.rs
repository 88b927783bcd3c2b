//! The authority, the cluster secret and the operator's key are replaced under load, and a node is killed in the middle.

use std::fs;

use kit::{Cluster, until};
use reqwest::{Method, StatusCode};
use serde_json::Value;

use super::load::Load;
use super::{of_node, read, until_logged, until_succeeds, write};
use crate::support::clients::{Clients, ok};
use crate::support::process::{Process, configure_edge};
use crate::support::{assert_contains, dev, start};

/// Waits until the report of each node says so, and `pspd cluster credentials` succeeds.
async fn until_all(cluster: &Cluster, is_so: impl Fn(&Value) -> bool) {
    until("all nodes have taken the step", async || {
        let all = cluster.admin(0, "credentials").await?;
        (all["missing"][0].is_null() && all["nodes"].as_array()?.iter().all(&is_so)).then_some(())
    })
    .await;
    until_succeeds(cluster, "cluster credentials").await;
}

async fn export_key(cluster: &Cluster) -> String {
    let request =
        Clients::of(cluster).request(1, &cluster.key("payg"), Method::GET, "usage/export");
    let text = request.send().await.unwrap().text().await.unwrap();
    text.split_once("publicKey").expect("a signed head").1[..67].to_owned()
}

async fn opens(cluster: &Cluster, node: usize, key: &str) -> bool {
    let request = cluster
        .http
        .get(format!("{}/admin/v1/tenants", cluster.node(node).admin));
    request.bearer_auth(key).send().await.unwrap().status() != StatusCode::UNAUTHORIZED
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cluster_secret_and_the_operators_key_are_replaced_and_the_old_ones_end() {
    let cluster = dev().with_setting("secrets.cluster_secret=own-secret");
    let files = [0, 1, 2].map(|node| of_node(&cluster, node, "own-secret"));
    for file in &files {
        write(file, &"ab".repeat(32));
    }
    let mut cluster = cluster.start().await;
    let (load, clients, key) = (
        Load::start(&cluster).await,
        Clients::of(&cluster),
        cluster.api_key(),
    );
    let next_page = async || {
        format!(
            "sessions?cursor={}",
            ok(clients.get(0, &key, "sessions?limit=1").await)["nextCursor"]
                .as_str()
                .unwrap()
        )
    };
    let (old_page, signer) = (next_page().await, export_key(&cluster).await);
    let (keys, old, new) = (
        cluster.folder().join("secrets/operator-key"),
        cluster.dev_file().operator_key,
        "n".repeat(30),
    );

    write(&keys, &key);
    until_logged(&cluster, 0, "the key of secrets.api_key").await;
    assert!(!opens(&cluster, 0, &key).await);
    write(&keys, &format!("{old}{new}"));
    cluster.run(&format!("key new-secret {}", files[0].display()));
    until_logged(&cluster, 0, "a line of its own").await;
    until_logged(&cluster, 0, "waits until node 2 has the same file").await;
    assert!(opens(&cluster, 0, &old).await);
    assert_contains(&cluster.fails("cluster credentials"), &["node 1: secrets."]);
    write(&keys, &format!("{old}\n{new}"));
    cluster.dev_node("kill", 1);
    for file in &files[1..] {
        write(file, &read(&files[0]));
    }
    cluster.dev_node("start", 1);
    until_all(&cluster, |node| {
        node["operatorKeys"][1].is_string() && node["secrets"][0]["ends"].is_u64()
    })
    .await;
    assert!(opens(&cluster, 2, &old).await && opens(&cluster, 2, &new).await);
    write(&keys, &new);
    until_all(&cluster, |node| node["operatorKeys"][1].is_null()).await;
    for node in 0..3 {
        assert!(opens(&cluster, node, &new).await && !opens(&cluster, node, &old).await);
        ok(clients.get(node, &key, &old_page).await);
    }
    load.assert_no_failed_request().await;

    let new_page = next_page().await;
    cluster.stop().await;
    let cluster = cluster.with_clock_ahead(3601).start().await;
    for node in 0..3 {
        assert_eq!(
            clients.get(node, &key, &old_page).await.1["code"],
            "invalid_cursor"
        );
        ok(clients.get(node, &key, &new_page).await);
    }
    assert_eq!(export_key(&cluster).await, signer);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_authority_is_replaced_and_a_certificate_of_the_old_one_is_refused() {
    let cluster = start().await;
    let load = Load::start(&cluster).await;
    let (ca, identity) = (cluster.folder().join("new-ca"), |node| {
        of_node(&cluster, node, "identity")
    });
    cluster.run(&format!(
        "node init-ca --cluster dev --out {}",
        ca.display()
    ));
    let new = read(&ca.join("ca.crt"));
    let both = read(&identity(0).join("ca.crt")) + &new;
    // As `cat` joins two files of which the first has no last newline.
    write(
        &ca.join("ca.crt"),
        &both.replace("-----\n-----", "----------"),
    );
    let old_files = ["node.key", "node.crt"].map(|name| (name, read(&identity(2).join(name))));
    let issue = |node: usize| {
        let out = tempfile::tempdir().unwrap();
        cluster.run(&format!(
            "node issue --cluster dev --ca {} --id {} --out {} --may-admit",
            ca.display(),
            node + 1,
            out.path().display()
        ));
        for file in fs::read_dir(&out).unwrap().flatten() {
            fs::copy(file.path(), identity(node).join(file.file_name())).unwrap();
        }
    };

    // The operator is a step ahead on one node, which waits.
    issue(0);
    until_logged(&cluster, 0, "does not trust its authority").await;
    for node in [1, 2] {
        write(&identity(node).join("ca.crt"), &both);
    }
    until_logged(&cluster, 0, "uses its new certificate").await;
    cluster.dev_node("kill", 1);
    issue(1);
    cluster.dev_node("start", 1);
    // An edge that joins now trusts both.
    let token = cluster.run("node join-token --role edge");
    let folder = configure_edge(
        &cluster,
        3,
        &token,
        &[format!("127.0.0.1:{}", cluster.port + 200)],
    );
    let _edge = Process::serve(&cluster, &folder, "--role edge");
    until("the edge has joined", async || {
        (fs::read_to_string(folder.join("identity/ca.crt")).ok()? == both).then_some(())
    })
    .await;
    write(&identity(0).join("ca.crt"), &new);
    until_logged(
        &cluster,
        0,
        "lacks the authority of the certificate of node 3",
    )
    .await;
    issue(2);
    for folder in [identity(1), identity(2), folder.join("identity")] {
        write(&folder.join("ca.crt"), &new);
    }
    until_all(&cluster, |node| node["trusted"][1].is_null()).await;
    until_succeeds(&cluster, "cluster status --check").await;
    load.assert_no_failed_request().await;

    cluster.dev_node("kill", 2);
    for (name, text) in old_files.into_iter().chain([("ca.crt", both)]) {
        write(&identity(2).join(name), &text);
    }
    let _old = Process::serve(&cluster, &of_node(&cluster, 2, ""), "");
    let probe = format!("http://127.0.0.1:{}/readyz", cluster.port + 102);
    until("no node accepts the old certificate", async || {
        let text = cluster
            .http
            .get(&probe)
            .send()
            .await
            .ok()?
            .text()
            .await
            .ok()?;
        (text.contains("alone") && !text.contains("starting")).then_some(())
    })
    .await;
    assert_contains(
        &cluster.fails("cluster status --check"),
        &["node 3 does not answer"],
    );
}
