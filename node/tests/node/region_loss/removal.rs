//! What an operator can get wrong when regions come and go, and what a region that is given up leaves behind.

use super::fleet::{Fleet, until_done};
use crate::support::{assert_contains, dev};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "minutes on real processes: make chaos"]
async fn the_records_of_a_tenant_of_two_regions_come_from_the_newest_replica() {
    let cluster = dev()
        .with_argument("--regions=eu,us,ap")
        .with_setting("cluster.shards=1");
    let mut fleet = Fleet::of(cluster.start().await);
    fleet.run("tenant make bank --plan payg --regions eu,us");
    fleet.until_run("key make bank --name early").await;
    until_done("`us` has replicas", async || {
        let status = fleet.json("cluster status");
        let mut groups = status["groups"].as_array().into_iter().flatten();
        let has = groups.any(|group| {
            group["group"] == "records-1"
                && group["replicas"]
                    .as_array()
                    .is_some_and(|all| all.len() == 6)
        });
        has.then_some(()).ok_or_else(|| status.to_string())
    })
    .await;
    // The leader of the tenant's next group is one of these.
    let behind = [3, 5];
    for node in behind {
        fleet.stop(node).await;
    }
    fleet
        .until_run("usage correct bank --micro-dollars 7 --text late")
        .await;
    let client = std::sync::Arc::clone(&fleet.client);
    let audit = client.call("GET /admin/v1/tenants/bank/audit");
    let before = audit.ok(4).await;
    fleet.kill(&[0, 1, 2]);
    fleet.start(&behind).await;
    fleet.until_run("region failover eu").await;
    fleet.until_run("region remove eu --force --yes").await;
    fleet.until_standing("eu", None).await;
    assert_contains(&before.to_string(), &["correct"]);
    assert_eq!(audit.ok(3).await, before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "minutes on real processes: make chaos"]
async fn a_token_for_any_region_and_the_removal_of_the_last_authority_are_refused() {
    let mut fleet = Fleet::of(dev().with_nodes(1).start().await);
    fleet.run("region add us --shards 2 --nodes 1");
    assert_contains(&fleet.cluster.fails("node join-token"), &["--region 1"]);
    fleet.add_region("us", &[3]).await;
    let refusal = fleet
        .cluster
        .fails(&fleet.line("region remove local --yes"));
    assert_contains(&refusal, &["ca.key"]);
    fleet.give_authority(3).await;
    fleet.until_run("region remove local --yes").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "minutes on real processes: make chaos"]
async fn a_region_is_given_up_before_a_new_record_group_has_a_replica_elsewhere() {
    let cluster = dev()
        .with_nodes(1)
        .with_argument("--regions=eu,us,ap")
        .with_setting("cluster.shards=1");
    let mut fleet = Fleet::of(cluster.start().await.without_plan_copies());
    fleet.run("tenant make old --plan payg");
    fleet
        .until_run("usage correct old --micro-dollars 7 --text early")
        .await;
    fleet.stop(1).await;
    fleet.until_run("tenant set old --regions eu,us").await;
    fleet
        .until_run("tenant make new --plan payg --regions eu,us")
        .await;
    until_done("the move waits for `us`", async || {
        let log = fleet.cluster.logs();
        log.contains("records have not moved yet")
            .then_some(())
            .ok_or(log)
    })
    .await;
    fleet.kill(&[0]);
    fleet.start(&[1]).await;
    fleet.until_run("region failover eu").await;
    fleet.until_run("region remove eu --force --yes").await;
    fleet.until_standing("eu", None).await;
    fleet.until_run("key make new --name later").await;
    let audit = fleet
        .client
        .call("GET /admin/v1/tenants/old/audit")
        .ok(1)
        .await;
    assert_contains(&audit.to_string(), &["correct"]);
}
