//! The admin listener changes nothing without the operator's key, and refuses what an operator hardly means.

use gateway::routes::{ADMIN_ROUTES, AdminHandler};
use kit::until;
use reqwest::{Method, StatusCode};
use serde_json::json;

use super::{of_node, read, until_logged, write};
use crate::support::process::{Process, configure_edge};
use crate::support::{assert_contains, dev, start};

#[tokio::test]
async fn changes_need_the_key_and_a_revoked_token_admits_no_node() {
    let cluster = dev()
        .with_nodes(1)
        .with_setting("admin.require_key=true")
        .start()
        .await;
    for route in ADMIN_ROUTES
        .iter()
        .filter(|route| route.method != Method::GET && route.handler == AdminHandler::Node)
    {
        let url = cluster.node(0).admin + &route.path.replace("{node}", "1");
        let request = || cluster.http.request(route.method.clone(), &url);
        for request in [request(), request().bearer_auth(cluster.api_key())] {
            assert_eq!(
                request.send().await.unwrap().status(),
                StatusCode::UNAUTHORIZED,
                "{url}"
            );
        }
    }
    until_logged(&cluster, 0, "administrative request refused").await;
    assert_eq!(cluster.metric(0, "psp_node_ready").await, Some(1.0));
    assert_eq!(cluster.metric(0, "psp_node_edge").await, Some(0.0));
    let [master_keys, api_key] =
        ["master-key", "api-key"].map(|name| cluster.folder().join("secrets").join(name));
    cluster.run(&format!("key new-master {}", master_keys.display()));
    let wrong_key = format!(
        "key rotate-master --timeout 30 --operator-key-file {}",
        api_key.display()
    );
    assert_eq!(cluster.pspd(&wrong_key).status.code(), Some(7));

    let made = cluster.json("node join-token --uses 5 -o json");
    let [id, token] = ["id", "token"].map(|name| made[name].as_str().unwrap());
    let seeds = [format!("127.0.0.1:{}", cluster.port + 200)];
    let join = |position| {
        Process::serve(
            &cluster,
            &configure_edge(&cluster, position, token, &seeds),
            "--role edge --set admin.require_key=true",
        )
    };
    let _edge = join(1);
    until("a use is counted", async || {
        (cluster.admin(0, "join-tokens").await?["tokens"][0]["uses"] == 4).then_some(())
    })
    .await;
    assert_contains(&cluster.run("node join-tokens"), &[id]);
    assert_eq!(cluster.json("node scrub")["node"], 1);
    assert_contains(
        &cluster.fails(&format!("node revoke-token -- {token}")),
        &["16 hexadecimal digits"],
    );
    let pasted = format!("{}/admin/v1/join-tokens/{token}", cluster.node(0).admin);
    let pasted = cluster
        .http
        .delete(pasted)
        .bearer_auth(cluster.dev_file().operator_key);
    assert_eq!(
        pasted.send().await.unwrap().status(),
        StatusCode::BAD_REQUEST
    );
    cluster.run(&format!("node revoke-token {id}"));
    assert_eq!(
        cluster.json("node join-tokens -o json"),
        json!({"tokens": []})
    );
    assert_contains(&join(2).ended().await.1, &["was revoked"]);
    assert!(!cluster.logs().contains(&token[..16]));
}

#[tokio::test]
async fn the_last_authority_and_the_second_of_three_nodes_leave_only_by_force() {
    let cluster = start().await;
    let key = |node| of_node(&cluster, node, "identity/ca.key");
    for node in [0, 1] {
        std::fs::remove_file(key(node)).unwrap();
    }
    let until_admits = async |node, is_so: bool| {
        until("ca.key is read", async || {
            (cluster.admin(node, "cluster").await?["may_admit"] == is_so).then_some(())
        })
        .await;
    };
    until_admits(0, false).await;
    until_admits(1, false).await;
    assert_contains(&cluster.fails("node remove 3"), &["ca.key", "--force"]);
    write(&key(0), &read(&key(2)));
    until_admits(0, true).await;
    let removed = cluster.pspd("node remove 3");
    assert_contains(
        &String::from_utf8_lossy(&removed.stderr),
        &["fewer than three nodes"],
    );
    assert_contains(&cluster.fails("node remove 2"), &["one node", "--force"]);
    until("node 3 has left", async || {
        cluster.admin(0, "cluster").await?["nodes"][2]
            .is_null()
            .then_some(())
    })
    .await;
    assert_contains(
        &cluster.fails("cluster status --check"),
        &["2 of 3 replicas"],
    );
    cluster.run("node remove 2 --force");
    until_logged(&cluster, 0, "set admin.require_key").await;
}

#[tokio::test]
async fn of_two_removals_at_once_on_different_nodes_at_most_one_is_done() {
    let cluster = start().await;
    let remove = async |asked: usize, id: u64| {
        let url = format!("{}/admin/v1/nodes/{id}", cluster.node(asked).admin);
        cluster.http.delete(url).send().await.unwrap().status()
    };
    let statuses = <[StatusCode; 2]>::from(tokio::join!(remove(0, 2), remove(1, 3)));
    assert!(statuses.contains(&StatusCode::BAD_REQUEST), "{statuses:?}");
}
