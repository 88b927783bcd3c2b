//! A new cluster has the shards and replicas that its operator asks for, in every region.

use kit::until;
use reqwest::{Method, StatusCode};

use crate::support::{EU, US, dev, region_status};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_region_has_the_shards_that_are_set_for_all_nodes() {
    let cluster = dev().with_nodes(1).with_argument("--regions=eu,us,ap");
    let cluster = cluster.with_setting("cluster.shards=2").start().await;
    for region in 0..3 {
        assert_eq!(region_status(&cluster, region)["shards"], 2);
    }
    until("a list of all regions is answered", async || {
        let answer = cluster.request(Method::GET, EU, "").send().await.ok()?;
        (answer.status() == StatusCode::OK).then_some(())
    })
    .await;

    let refusal = cluster.fails("region replicas us 4");
    assert!(refusal.contains("3, 5, 7 or 9, not 4"), "{refusal}");
    let refusal = cluster.fails("region replicas mars 5");
    assert!(refusal.contains("use eu, us, ap"), "{refusal}");
    assert_eq!(cluster.json("region replicas us 5 -o json")["nodes"], 1);
    until("the number is shown", async || {
        (region_status(&cluster, US)["replicas"] == 5).then_some(())
    })
    .await;
    assert_eq!(region_status(&cluster, EU)["replicas"], 3);
    assert!(cluster.run("region status").contains("1 of 5"));
}
