//! API keys in an isolated region, and erasures, lists and reports while a region is lost.

use std::time::Duration;

use kit::{Cluster, until};
use reqwest::{Method, StatusCode};
use serde_json::json;
use tokio::time::Instant;

use crate::support::clients::{Clients, ok, succeeded};
use crate::support::{AP, EU, US, assert_contains, dev, start_regions};

const NEAR: &str = "eu-us=10,us-ap=10,eu-ap=10";

/// Waits until `ap` responds with this status to a request that needs only a valid key.
async fn until_status(clients: &Clients, plan: &str, status: u16) {
    until(
        &format!("ap responds to {plan} with {status}"),
        async || {
            let request = clients.request(AP, clients.key(plan), Method::GET, "edges");
            (request.send().await.ok()?.status() == status).then_some(())
        },
    )
    .await;
}

fn change_links(cluster: &Cluster, verb: &str) {
    for link in ["us-ap", "eu-ap"] {
        cluster.run(&format!("dev link {verb} {link}"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_isolated_region_stops_accepting_keys_despite_a_restart_until_an_operator_lifts_the_limit()
 {
    const MAX_AGE: Duration = Duration::from_secs(25);
    let cluster = dev()
        .with_nodes(1)
        .with_regions(NEAR)
        .with_setting(&format!("keys.auth_max_age={MAX_AGE:?}"))
        .start()
        .await;
    let clients = Clients::of(&cluster);
    until_status(&clients, "payg", 200).await;
    change_links(&cluster, "cut");
    let cut = Instant::now();
    until("ap has been isolated for 10 seconds", async || {
        (cluster.readiness(AP).await?.1["meta_stale"] == true).then_some(())
    })
    .await;
    cluster.run("tenant set payg --suspended true");
    cluster.dev_node("kill", AP);
    cluster.dev_node("start", AP);
    until_status(&clients, "payg", 200).await;
    until_status(&clients, "payg", 503).await;
    let took = cut.elapsed();
    assert!(took < MAX_AGE + Duration::from_secs(5), "{took:?}");
    let (_, readiness) = cluster.readiness(AP).await.unwrap();
    assert_contains(&readiness.to_string(), &["auth-stale"]);

    let served = cluster.pspd(&format!(
        "region serve ap --admin {}",
        cluster.node(AP).admin
    ));
    assert!(served.status.success(), "{served:?}");
    assert_contains(
        &String::from_utf8_lossy(&served.stderr),
        &["warning", "revoked"],
    );
    until_status(&clients, "payg", 200).await;
    change_links(&cluster, "heal");
    until_status(&clients, "payg", 401).await;
    until_status(&clients, "professional", 200).await;
    until("the audit log has the record", async || {
        let log = cluster.pspd("audit ls").stdout;
        String::from_utf8_lossy(&log)
            .contains("region.serve")
            .then_some(())
    })
    .await;
}

/// Three regions. `professional` has automatic failover, and `payg` has no copies.
async fn start_with_both_kinds() -> Cluster {
    let cluster = start_regions(NEAR).await;
    cluster.run("tenant set professional --copies geo-sync --failover automatic");
    cluster.run("tenant set payg --copies none --failover manual");
    cluster
}

/// Kills `ap`, and waits until a session of `professional` is taken over from it.
async fn lose_ap(cluster: &Cluster, clients: &Clients) {
    let key = clients.key("professional");
    let id = clients.create(AP, key).await;
    cluster.dev_node("kill", AP);
    for node in [EU, US] {
        clients.until_read(node, key, &id).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_moved_and_deleted_login_is_erased_by_name_while_its_region_is_lost() {
    let cluster = start_with_both_kinds().await;
    let clients = Clients::of(&cluster);
    let key = clients.key("payg");
    let saved = succeeded(
        clients
            .ask(EU, key, Method::PUT, "sessions/@shop", json!({}))
            .await,
    );
    let path = format!("sessions/{}", saved["id"].as_str().unwrap());
    ok(clients
        .post(EU, key, "sessions/@shop/move", json!({"region": "ap"}))
        .await);
    ok(clients.delete(US, key, "sessions/@shop").await);
    // The birth region hears of the deletion in the background. Any request for the login would change what nodes cache.
    until("eu has dropped its pointer", async || {
        (crate::support::region_status(&cluster, EU)["left"] == json!({})).then_some(())
    })
    .await;
    lose_ap(&cluster, &clients).await;

    let receipt = ok(clients
        .post(US, key, "sessions/@shop/erase", json!({}))
        .await);
    assert_eq!(receipt["status"], "pending", "{receipt}");
    cluster.dev_node("start", AP);
    until("ap has the erasure", async || {
        let (_, receipt) = clients.get(US, key, &format!("{path}/erase")).await;
        (receipt["status"] == "complete").then_some(())
    })
    .await;
    let (status, body) = clients
        .post(US, key, &format!("{path}/undelete"), json!({}))
        .await;
    assert_eq!(status, StatusCode::NOT_FOUND, "{body}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_and_reports_respond_promptly_during_a_loss_and_name_what_they_lack() {
    let cluster = start_with_both_kinds().await;
    let clients = Clients::of(&cluster);
    clients.create_many(clients.key("payg"), 3).await;
    lose_ap(&cluster, &clients).await;
    for (plan, path, status, part) in [
        ("payg", "sessions", 503, r#""lostRegions":["ap"]"#),
        ("payg", "search?prefix=a", 503, r#""lostRegions":["ap"]"#),
        ("payg", "usage", 200, r#""missingRegions":["ap"]"#),
        ("professional", "sessions", 200, r#""total":1"#),
        ("professional", "sla", 200, r#""missingRegions":["ap"]"#),
    ] {
        let (request, asked) = (
            clients.request(EU, clients.key(plan), Method::GET, path),
            Instant::now(),
        );
        let response = request.send().await.unwrap();
        let took = asked.elapsed();
        assert!(took < Duration::from_secs(3), "{plan} {path}: {took:?}");
        assert_eq!(response.status(), status, "{plan} {path}");
        assert!(!part.contains("missing") || response.headers().contains_key("psp-warning"));
        assert_contains(&response.text().await.unwrap(), &[part]);
    }
}
