//! Named operators, and TLS on the admin listener.

use gateway::routes::{ADMIN_ROUTES, AdminHandler};
use kit::{Cluster, until};
use reqwest::{Method, StatusCode};

use crate::credentials::{until_succeeds, write};
use crate::support::{assert_contains, dev, start};

/// Adds an operator. Returns the key, and the option that gives it to a command.
fn add(cluster: &Cluster, arguments: &str) -> (String, String) {
    let key = cluster.run(&format!("operator add {arguments}"));
    let file = cluster.folder().join(&key[..16]);
    write(&file, &key);
    let option = format!("--operator-key-file {}", file.display());
    (key.trim().to_owned(), option)
}

async fn status(
    cluster: &Cluster,
    node: usize,
    key: &str,
    method: Method,
    path: &str,
) -> StatusCode {
    let request = cluster
        .http
        .request(method, cluster.node(node).admin + path);
    request.bearer_auth(key).send().await.unwrap().status()
}

#[tokio::test]
async fn operators_are_named_in_the_audit_log_and_each_node_refuses_a_revoked_one() {
    let cluster = start().await;
    let (key, as_night) = add(&cluster, "night");
    let (auditor, as_auditor) = add(&cluster, "auditor --read-only");
    cluster.run(&format!("tenant make acme --plan payg {as_night}"));
    cluster.run(&format!("node scrub {as_night}"));
    let log = cluster.json(&format!("audit ls -o json {as_auditor}"));
    let by = |actor: &str| {
        let records = log["records"].as_array().unwrap().iter();
        let own = records.filter(|record| record["by"] == actor);
        own.map(|record| record["what"].to_string())
            .collect::<String>()
    };
    assert_contains(&by("operator night"), &["tenant.make", "admin"]);
    assert_contains(&by("the operator"), &["operator.add"]);

    for route in ADMIN_ROUTES {
        let is_change = route.method != Method::GET && !route.path.contains("sign-in");
        let is_change = is_change && route.handler != AdminHandler::Check;
        if is_change || route.handler == AdminHandler::Export {
            let path = route.path.replace("{node}", "1");
            let status = status(&cluster, 1, &auditor, route.method.clone(), &path).await;
            assert_eq!(status, StatusCode::FORBIDDEN, "{path}");
        }
    }

    cluster.run("operator revoke night");
    for node in 0..3 {
        // Changes need no key in this cluster, but a revoked one is refused.
        for (method, path) in [
            (Method::GET, "/admin/v1/tenants"),
            (Method::POST, "/admin/v1/scrub"),
        ] {
            let status = status(&cluster, node, &key, method, path).await;
            assert_eq!(status, StatusCode::UNAUTHORIZED, "{path}");
        }
    }
    assert!(!cluster.run("operator ls").contains("night"));
    assert!(!cluster.logs().contains(&key));

    // A node that is cut off could miss a revocation.
    cluster.dev_nodes("kill", [1, 2]);
    let list = async |key: &str| status(&cluster, 0, key, Method::GET, "/admin/v1/plans").await;
    until("named keys are refused", async || {
        (list(&auditor).await == StatusCode::SERVICE_UNAVAILABLE).then_some(())
    })
    .await;
    assert_eq!(list(&cluster.dev_file().operator_key).await, StatusCode::OK);
}

#[tokio::test]
async fn with_tls_commands_and_scheduled_backups_reach_every_admin_listener() {
    let cluster = start().await;
    let folder = cluster.folder().display().to_string();
    let (id, place) = (cluster.create(0, "{}").await, tempfile::tempdir().unwrap());
    cluster.dev_nodes("kill", 0..3);
    for node in 0..3 {
        let own = format!("{folder}/node-{node}");
        cluster.run(&format!(
            "node issue-admin --ca {folder}/admin-ca --host 127.0.0.1 --out {own}"
        ));
        let file = format!("{own}/pspd.toml");
        let tls = "[secrets]\nadmin_tls_certificate = \"admin.crt\"\nadmin_tls_key = \"admin.key\"";
        let config = std::fs::read_to_string(&file)
            .unwrap()
            .replace("[secrets]", tls);
        let backup = format!("\n[backup]\nto = \"{}\"\n", place.path().display());
        std::fs::write(file, config + &backup).unwrap();
    }
    let plain = cluster.node(0).admin;
    let secure = plain.replace("http:", "https:");
    let key = format!("--operator-key-file {folder}/secrets/operator-key");
    let trusting = format!("--admin {secure} --admin-ca {folder}/admin-ca/admin-ca.crt {key}");
    // `pspd dev` would wait for plain HTTP.
    let _nodes: Vec<_> = (0..3)
        .map(|node| {
            let own = cluster.folder().join(format!("node-{node}"));
            crate::support::process::Process::serve(&cluster, &own, "")
        })
        .collect();
    until_succeeds(&cluster, &format!("cluster status --check {trusting}")).await;
    cluster.run(&format!("tenant make acme --plan payg {trusting}"));
    assert!(cluster.serves(1, &id).await);
    let verify = format!("backup verify --from {} {trusting}", place.path().display());
    until_succeeds(&cluster, &verify).await;

    let without_authority = cluster.fails(&format!("tenant ls --admin {secure} {key}"));
    assert_contains(&without_authority, &["PSP_ADMIN_CA"]);
    let without_tls = cluster.fails(&format!("tenant ls --admin {plain} {key}"));
    assert_contains(&without_tls, &["use https://"]);
    let downgraded = trusting.replace("https:", "http:");
    assert_contains(
        &cluster.fails(&format!("tenant ls {downgraded}")),
        &["https://"],
    );
}

#[tokio::test]
async fn a_read_only_operator_learns_that_a_cluster_cannot_restore_a_backup() {
    let (source, other) = tokio::join!(dev().with_nodes(1).start(), dev().with_nodes(1).start());
    source.create(0, "{}").await;
    let place = tempfile::tempdir().unwrap();
    let place = place.path().display();
    source.run(&format!("backup create --to {place}"));
    let verify = |cluster| {
        let (_, as_auditor) = add(cluster, "auditor --read-only");
        format!("backup verify --from {place} {as_auditor}")
    };
    source.run(&verify(&source));
    assert_contains(&other.fails(&verify(&other)), &["another master key"]);
}
