//! A cluster of one region grows to four, and then does without its first one.

use serde_json::json;

use super::fleet::Fleet;
use super::load::Load;
use crate::support::dev;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "minutes on real processes: make chaos"]
async fn one_region_grows_to_four_and_the_first_is_removed_without_a_failed_request() {
    let mut fleet = Fleet::of(dev().with_setting("cluster.shards=2").start().await);
    let client = std::sync::Arc::clone(&fleet.client);
    fleet.run("tenant set enterprise --copies none");
    // These have no copies, and those of `free` are counted in one region.
    let mut born = Vec::new();
    for plan in ["free", "enterprise"].repeat(4) {
        let key = &client.dev_file.keys[plan];
        let create = client
            .call("POST sessions")
            .key(key)
            .body(json!({"name": plan}));
        let id = create.ok(0).await["id"].as_str().unwrap().to_owned();
        born.push((plan, key, id, create));
    }
    let mut load = Load::prepare(&fleet).await;
    load.start();
    load.start_locks();
    load.until_served().await;
    assert_eq!(fleet.add_region("us", &[3, 4, 5]).await, 1);
    assert_eq!(fleet.add_region("ap", &[6]).await, 2);
    assert_eq!(fleet.json("tenant show payg")["copies"]["mode"], "geo-sync");
    assert_eq!(fleet.add_region("sa", &[8]).await, 3);
    fleet.until_records_span().await;
    load.until_served().await;

    fleet.give_authority(3).await;
    client.withdraw(&[0, 1, 2]);
    fleet.run("region remove local --yes");
    fleet.until_standing("local", None).await;
    for node in 0..3 {
        let has_ended = async || {
            fleet
                .cluster
                .http
                .get(client.admin_url(node))
                .send()
                .await
                .err()
        };
        kit::until("the nodes of the removed region end", has_ended).await;
    }
    // After a restart, a gateway knows no session's home.
    fleet.stop(4).await;
    fleet.start(&[4]).await;
    for (plan, key, id, create) in &born {
        for node in client.gateways() {
            let read = client
                .call(&format!("GET sessions/{id}"))
                .key(key)
                .ok(node)
                .await;
            assert_eq!(read["name"], *plan);
        }
        assert_eq!(create.ok(6).await["id"], *id, "a repeat creates nothing");
        let write = client.call(&format!("PATCH sessions/{id}")).key(key);
        write.body(json!({"name": "moved"})).ok(8).await;
    }
    load.finish(&fleet).await;

    let (_, free, id, _) = &born[0];
    client
        .call(&format!("DELETE sessions/{id}"))
        .key(free)
        .ok(3)
        .await;
    let read = client.call(&format!("GET sessions/{id}")).key(free);
    assert_eq!(read.until_answered(8).await.status, 404);
    // Three of its ten sessions live.
    for status in [201; 7].into_iter().chain([402]) {
        let create = client.call("POST sessions").key(free).body(json!({}));
        assert_eq!(create.until_answered(6).await.status, status);
    }
}
