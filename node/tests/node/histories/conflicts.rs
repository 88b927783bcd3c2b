//! The choice in a conflict, through the real gateways and services of three regions.

use std::time::Duration;

use serde_json::json;
use service::testing::{AP, EU, US};
use tokio::time::interval;

use super::regions::{Regions, Request};

fn allowing(hosts: &[&str]) -> Request {
    Request::new("PUT /@shop/hosts").body(json!({"hosts": hosts}))
}

#[tokio::test(start_paused = true)]
async fn keeping_a_lost_version_does_not_bring_its_allowed_hosts_back() {
    let regions = Regions::start().await;
    let copies = json!({"mode": "geo-sync", "whenSilent": "degrade", "failover": "automatic"});
    regions.set(json!({"copies": copies})).await;
    let succeed = async |from, request: Request| {
        let answer = regions.send(from, &request).await;
        assert!(answer.status < 300, "{}: {answer:?}", request.line);
        answer.json()
    };
    let id = regions.send(EU, &Request::save("shop", "first")).await.id();
    succeed(EU, allowing(&["shop.test", "other.test"])).await;
    let mut copying = interval(Duration::from_secs(10));
    copying.tick().await;
    copying.tick().await;
    for other in [US, AP] {
        regions.cluster.cut(EU, other);
    }
    let lost = Request::new(&format!("PUT /{id}")).body(json!({"name": "lost"}));
    // No other region gets this write, whether it is acknowledged or not.
    let written = regions.send(EU, &lost).await;
    assert!([200, 504].contains(&written.status), "{written:?}");
    regions.lose(EU).await;
    succeed(US, allowing(&["shop.test"])).await;
    succeed(US, Request::save("shop", "later")).await;

    for other in [US, AP] {
        regions.cluster.heal(EU, other);
    }
    regions.cluster.start(EU).await;
    let version = kit::until("the lost version is a conflict", async || {
        let listed = regions.ask(US, "GET /@shop/conflicts").await.json();
        Some(listed["conflicts"][0]["version"].as_str()?.to_owned())
    })
    .await;
    let choice = Request::new(&format!("POST /@shop/conflicts/{version}"));
    succeed(US, choice.body(json!({"keep": "conflict"}))).await;

    assert_eq!(
        succeed(US, Request::new("GET /@shop")).await["name"],
        "lost"
    );
    let hosts = succeed(US, Request::new("GET /@shop/hosts")).await;
    assert_eq!(hosts["allowed"], json!(["shop.test"]));
}
