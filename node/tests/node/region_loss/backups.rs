//! What record groups hold survives a restore from a backup, and `pspd recover`.

use serde_json::{Value, json};

use super::fleet::{Fleet, until_done};
use super::load::this_month;
use crate::support::dev;

/// So many that each region has some of their sessions.
const NAMES: usize = 30;

/// Makes a tenant with a member, names and a correction. Returns its owner's key.
async fn fill(fleet: &Fleet, tenant: &str, options: &str) -> String {
    fleet.run(&format!(
        "tenant make {tenant} --plan payg --title Numbered-Bank {options}"
    ));
    let made = fleet.json(&format!("key make {tenant} --name own --role owner"));
    let (client, key) = (&fleet.client, made["key"].as_str().unwrap());
    let member = json!({"name": "ada@bank.example", "role": "member"});
    client.call("PUT members").key(key).body(member).ok(0).await;
    for number in 0..NAMES {
        let save = client.call(&format!("PUT sessions/@login-{number}"));
        save.key(key).body(json!({})).ok(number % 3).await;
    }
    fleet.run(&format!(
        "usage correct {tenant} --micro-dollars 7 --text charge"
    ));
    key.to_owned()
}

/// The tenant's ledger, invoice, and the session of each name. Its title and member must be readable.
async fn records(fleet: &Fleet, key: &str) -> Value {
    let get = |path: &str| fleet.client.call(&format!("GET {path}")).key(key);
    let tenant = get("tenant").ok(0).await;
    assert_eq!(tenant["title"], "Numbered-Bank");
    assert_eq!(tenant["members"][0]["name"], "ada@bank.example");
    let mut ids = Vec::new();
    for number in 0..NAMES {
        ids.push(get(&format!("sessions/@login-{number}")).ok(2).await["id"].take());
    }
    let ledger = until_done("all is booked", async || {
        let text = get("usage/export").until_answered(1).await.text;
        let mut lines: Vec<_> = text.lines().map(str::to_owned).collect();
        // The head is signed anew.
        lines.pop();
        (lines.len() > NAMES).then_some(lines).ok_or(text)
    })
    .await;
    let invoice = get(&format!("invoices/{}", this_month())).ok(1).await;
    json!({"ids": ids, "ledger": ledger, "lines": invoice["lines"]})
}

/// A new name and a new key work, and the ledger goes on.
async fn goes_on(fleet: &Fleet, key: &str) {
    let client = &fleet.client;
    let made = client
        .call("POST keys")
        .key(key)
        .body(json!({"name": "later"}))
        .ok(0)
        .await;
    let save = client.call("PUT sessions/@later").body(json!({}));
    save.key(made["key"].as_str().unwrap()).ok(1).await;
    let invoice = client
        .call(&format!("GET invoices/{}", this_month()))
        .key(key);
    assert_eq!(invoice.ok(2).await["activeSessions"], NAMES + 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "minutes on real processes: make chaos"]
async fn a_backup_of_record_groups_restores_ledgers_names_and_sealed_members() {
    let regions = || {
        dev()
            .with_nodes(1)
            .with_argument("--regions=eu,us,ap")
            .with_setting("cluster.shards=2")
    };
    let mut old = Fleet::of(regions().start().await);
    let to = old.cluster.folder().join("backups").display().to_string();
    let mut tenants = Vec::new();
    for (name, options) in [
        ("shop", ""),
        ("bank", "--regions us"),
        ("fund", "--regions ap,eu"),
    ] {
        let key = fill(&old, name, options).await;
        tenants.push((records(&old, &key).await, key));
        // Each backup builds on the one before.
        old.run(&format!("backup create --to {to}"));
    }
    assert!(
        !old.voters("records-2").is_empty(),
        "each set of regions has a group"
    );
    old.run(&format!("backup verify --from {to}"));
    old.cluster.stop().await;

    let new = Fleet::of(
        regions()
            .with_master_key_of(old.cluster.folder())
            .start()
            .await,
    );
    for restored in [3 * NAMES, 0] {
        assert_eq!(
            new.json(&format!("backup restore --from {to}"))["restored"],
            restored
        );
        for (before, key) in &tenants {
            assert_eq!(&records(&new, key).await, before);
        }
    }
    for (_, key) in &tenants {
        goes_on(&new, key).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "minutes on real processes: make chaos"]
async fn a_recovery_keeps_the_record_group_of_a_cluster_that_has_shrunk_to_one_region() {
    let mut fleet = Fleet::of(dev().with_setting("cluster.shards=2").start().await);
    let key = fill(&fleet, "shop", "").await;
    let before = records(&fleet, &key).await;
    fleet.add_region("us", &[3]).await;
    fleet.client.withdraw(&[3]);
    // The command is refused while records move.
    fleet.until_run("region remove us --yes").await;
    fleet.until_standing("us", None).await;
    assert_eq!(records(&fleet, &key).await, before);
    assert_eq!(fleet.voters("records-0").len(), 3);

    fleet.kill(&[1, 2]);
    fleet.stop(0).await;
    let config = fleet.folder(0).join("pspd.toml");
    fleet.cluster.run(&format!(
        "recover --accept-loss --config={}",
        config.display()
    ));
    fleet.start(&[0]).await;
    assert_eq!(records(&fleet, &key).await, before);
    assert_eq!(fleet.voters("records-0"), [0]);
    goes_on(&fleet, &key).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "minutes on real processes: make chaos"]
async fn a_restore_brings_back_a_region_that_was_given_up_but_no_tenant_that_was_erased() {
    let cluster = dev().with_nodes(1).with_argument("--regions=eu,us,ap");
    let mut fleet = Fleet::of(cluster.with_setting("cluster.shards=2").start().await);
    let erased = fill(&fleet, "bank", "--regions eu").await;
    fleet.cluster = fleet.cluster.without_plan_copies();
    let kept = fill(&fleet, "shop", "").await;
    let before = records(&fleet, &kept).await;
    let to = fleet.cluster.folder().join("backups").display().to_string();
    fleet.run(&format!("backup create --to {to}"));

    fleet.kill(&[0]);
    fleet.until_run("region failover eu").await;
    fleet.run("tenant erase bank --yes");
    fleet.run("region remove eu --force --yes");
    fleet.until_standing("eu", None).await;
    let restored = fleet.json(&format!("backup restore --from {to}"));
    assert_ne!(restored["restored"], 0, "{restored}");
    assert_eq!(records(&fleet, &kept).await, before);
    let refused = fleet.client.call("GET sessions/@login-0").key(&erased);
    assert_eq!(refused.until_answered(1).await.status, 401);
}
