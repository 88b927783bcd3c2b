//! What an operator can get wrong when regions come and go, and what a region that is given up leaves behind.

use super::fleet::Fleet;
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
