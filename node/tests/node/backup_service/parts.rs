//! Restores of one tenant or session, audit logs, and drills.

use reqwest::Method;
use serde_json::{Value, json};

use super::{Place, Site, files, noise};
use crate::support::{assert_members, start_regions};

#[tokio::test]
async fn a_chosen_session_comes_back_over_a_write_or_a_deletion_but_not_over_an_erasure() {
    let place = Place::folder();
    let (site, good) = (Site::start(&place).await, noise(400_000));
    let mut ids = Vec::new();
    for name in ["spoilt", "deleted", "renamed", "erased", "other"] {
        ids.push(site.save(name, &good).await);
    }
    site.back_up();
    for name in ["spoilt", "other"] {
        site.save(name, "bad").await;
    }
    site.delete(&ids[1]).await;
    site.delete(&ids[2]).await;
    let newer = site.save("renamed", "bad").await;
    site.erase(&ids[3]).await;

    let chosen = format!(
        "restore --tenant acme --session @spoilt --name renamed --session {}",
        ids[1].to_uppercase()
    );
    site.ends(&chosen, 7);
    let plan = site.ends(&format!("{chosen} --replace --dry-run"), 0);
    assert_eq!(
        [site.text("@spoilt").await, site.text("@deleted").await],
        ["bad", "-"]
    );
    assert_eq!(
        (&plan["restored"], plan.to_string().contains(&newer)),
        (&json!(3), true)
    );
    assert_eq!(site.ends(&format!("{chosen} --replace"), 0), plan);
    for name in ["@spoilt", "@deleted", "@renamed"] {
        assert!(site.text(name).await == good, "{name}");
    }
    assert_eq!(
        [site.text("@other").await, site.text(&newer).await],
        ["bad"; 2]
    );
    assert_members(
        &site.ends(&format!("{chosen} --replace"), 0),
        &json!({"restored": 0, "same": 3}),
    );

    site.ends("restore --tenant acme --session @erased --replace", 7);
    site.ends("restore --tenant acme --session @mistyped", 6);
    site.ends("restore --tenant acne", 6);
    assert_members(
        &site.ends("restore --tenant acme --replace", 0),
        &json!({"restored": 1, "erased": 1}),
    );
    assert_eq!(site.text(&ids[3]).await, "-");
    site.back_up();
    assert_eq!(site.ends("verify", 0)["opened"], 5);
}

async fn audit(site: &Site<'_>, path: &str) -> Vec<Value> {
    super::schedule::ask(&site.cluster, 0, path).await["records"]
        .as_array()
        .unwrap()
        .clone()
}

#[tokio::test]
async fn one_tenant_comes_back_with_its_audit_log_and_other_logs_get_what_they_lack() {
    let place = Place::folder();
    let old = Site::start(&place).await;
    old.cluster.run("tenant make other --plan payg");
    old.save("shop", "kept").await;
    old.back_up();
    old.cluster.run("key make acme --name later");
    let operator = audit(&old, "audit").await;
    old.back_up();
    let new = old.successor().await;
    assert_eq!(
        new.ends("restore --dry-run", 0)["newTenants"],
        json!(["acme", "other"])
    );
    assert_eq!(
        new.ends("restore --tenant acme", 0)["newTenants"],
        json!(["acme"])
    );
    new.cluster.fails("tenant show other");
    assert_eq!(new.text("@shop").await, "kept");
    for _ in 0..2 {
        new.ends("restore", 0);
        let own = audit(&new, "tenants/acme/audit").await;
        assert_eq!(
            (own.len(), own),
            (2, audit(&old, "tenants/acme/audit").await)
        );
        let merged = audit(&new, "audit").await;
        let last = operator.last().unwrap();
        assert_eq!(
            merged
                .iter()
                .filter(|record| record["id"] == last["id"])
                .count(),
            1,
            "{last}"
        );
    }
}

#[tokio::test]
async fn a_drill_takes_three_regions_and_a_moved_session_is_replaced_where_it_lives() {
    let place = Place::folder();
    let site = Site::of(start_regions("eu-us=5,us-ap=5,eu-ap=5").await, &place);
    site.cluster
        .run("tenant set acme --copies geo-sync --failover automatic");
    site.cluster
        .run("tenant make bank --plan payg --regions us --title Bank");
    let bank = site.cluster.json("key make bank --name own");
    crate::support::clients::Clients::of(&site.cluster)
        .create(1, bank["key"].as_str().unwrap())
        .await;
    let good = noise(400_000);
    let id = site.save("shop", &good).await;
    site.back_up();

    let content = || {
        files(place.folder.path())
            .iter()
            .map(|file| blake3::hash(&std::fs::read(file).unwrap()))
            .collect::<Vec<_>>()
    };
    let (before, scratch) = (content(), tempfile::tempdir().unwrap());
    let drill = site.drill(&format!("--scratch {}", scratch.path().display()));
    assert_members(
        &site.ends(&drill, 0),
        &json!({"restored": 2, "same": 2, "different": []}),
    );
    assert_eq!((content(), files(scratch.path()).len()), (before, 0));
    site.ends(
        &drill.replace("secrets/master-key", "secrets/cluster-secret"),
        7,
    );

    site.save("shop", "bad").await;
    site.call(Method::POST, &format!("{id}/move"), json!({"region": "ap"}))
        .await;
    for _ in ["spoilt", "deleted"] {
        site.ends("restore --tenant acme --name shop --replace", 0);
        assert!(site.text("@shop").await == good);
        site.delete(&id).await;
    }
}

#[tokio::test]
async fn a_session_that_has_lost_its_name_gets_the_content_of_the_newer_backup() {
    let place = Place::folder();
    let (old, mut ids) = (Site::start(&place).await, Vec::new());
    for name in 0..16 {
        ids.push(old.save(&format!("n{name}"), "monday").await);
    }
    let monday = old.back_up();
    for (name, id) in ids.iter().enumerate() {
        old.delete(id).await;
        old.save(&format!("n{name}"), "other").await;
        old.call(Method::POST, &format!("{id}/undelete"), Value::Null)
            .await;
        old.call(
            Method::PUT,
            id,
            json!({"name": "login", "extra": "tuesday"}),
        )
        .await;
    }
    old.back_up();
    let new = old.successor().await;
    new.ends(&format!("restore --set {monday}"), 0);
    new.ends("restore", 0);
    for (name, id) in ids.iter().enumerate() {
        assert_eq!(
            [new.text(id).await, new.text(&format!("@n{name}")).await],
            ["tuesday", "other"]
        );
    }
}

#[tokio::test]
async fn a_restore_after_that_of_one_login_says_that_api_keys_are_missing() {
    let place = Place::folder();
    let old = Site::start(&place).await;
    for name in ["urgent", "mail", "shop"] {
        old.save(name, name).await;
    }
    old.back_up();
    let new = old.successor().await;
    new.ends("restore --tenant acme --name urgent", 0);
    assert_ne!(new.ends("restore", 7)["keysLeftOut"], 0);
    new.ends("restore --keys", 0);
    assert_eq!(new.ends("restore", 0)["keysLeftOut"], 0);
}
