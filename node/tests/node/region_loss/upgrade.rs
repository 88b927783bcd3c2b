//! A cluster of the newest release is upgraded under load, and then loses its first region for good.

use kit::{Cluster, variable};

use super::fleet::{Fleet, until_done};
use super::in_turn::lose;
use super::load::Load;
use crate::support::PSPD;

/// The cluster is made so many seconds ago, in a month that is closed by now.
const AGE: i64 = 32 * 24 * 3600;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the released program: make chaos"]
async fn an_upgraded_cluster_gives_up_its_first_region_and_founds_it_anew() {
    let released: String =
        variable("PSPD_BEFORE").expect("chaos-tests/released prints PSPD_BEFORE");
    let old = Cluster::new(released.rsplit(':').next().unwrap());
    let old = old
        .with_argument("--regions=eu,us,ap")
        .with_clock_ahead(-AGE);
    let mut fleet = Fleet::of(old.start().await);
    let client = std::sync::Arc::clone(&fleet.client);
    fleet.set_geo_sync();
    let mut load = Load::prepare(&fleet).await;
    for number in 0..26 {
        load.names
            .save(number % 9, &format!("old-{number}"), 1)
            .await;
    }
    let ledger = until_done("the sessions are booked", async || {
        let records = fleet.verified("usage").await;
        let seen = format!("{records:?}");
        (records.len() == 30).then_some(records).ok_or(seen)
    })
    .await;
    fleet.cluster.stop().await;
    fleet.cluster = fleet.cluster.with_variable("LD_PRELOAD", "").start().await;
    let invoice = client.call(&format!(
        "GET invoices/{}",
        ledger[0]["month"].as_str().unwrap()
    ));
    let closed = until_done("the month is closed", async || {
        let invoice = invoice.ok(0).await;
        let seen = invoice.to_string();
        (invoice["status"] == "closed")
            .then_some(invoice)
            .ok_or(seen)
    })
    .await;
    assert_eq!(closed["activeSessions"], 30, "{closed}");
    let audit = fleet.verified("audit").await;

    load.start();
    load.until_served().await;
    let voters = fleet.voters("meta").len();
    fleet.cluster = fleet.cluster.with_program(PSPD);
    for node in 0..9 {
        fleet.stop(node).await;
        fleet.start(&[node]).await;
    }
    assert_eq!(fleet.voters("meta").len(), voters);
    fleet.run("cluster upgrade");
    fleet.until_all_nine_vote().await;
    fleet.until_records_span().await;
    until_done("the records of all tenants have moved", async || {
        let said = client.call("GET /admin/v1/tenants").ok(8).await.to_string();
        (!said.contains("new API keys")).then_some(()).ok_or(said)
    })
    .await;
    load.start_locks();
    load.until_served().await;

    lose(&mut fleet, &mut load, [0, 1, 2]).await;
    let refusal = fleet.cluster.fails(&fleet.line("region remove eu --yes"));
    assert!(refusal.contains("--force"), "{refusal}");
    fleet.run("region remove eu --force --yes");
    fleet.until_standing("eu", None).await;
    load.until_served().await;
    // A report of usage asks every region.
    client.call("GET usage").ok(3).await;
    assert_eq!(fleet.add_region("eu", &[9, 10, 11]).await, 3);
    load.names.save(9, "anew", 1).await;

    crate::support::assert_members(&invoice.ok(9).await, &closed);
    for (kind, before) in [("usage", ledger), ("audit", audit)] {
        assert_eq!(fleet.verified(kind).await[..before.len()], before);
    }
    let mut booked = fleet.verified("usage").await;
    booked.retain(|record| record["month"] == closed["month"]);
    assert_eq!(booked.len(), 30, "the closed month is not booked again");
    load.finish(&fleet).await;
}
