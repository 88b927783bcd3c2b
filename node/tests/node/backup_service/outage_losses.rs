//! Backups go on after a cluster has given up a region or most of its nodes. The last one before that is still found.

use std::time::Duration;

use kit::{until, until_within};
use reqwest::Method;
use serde_json::json;

use super::{Place, Site};
use crate::support::{assert_contains, dev};

const PRUNE: &str = "prune --keep-last 1 --keep-daily 0 --keep-weekly 0 --keep-monthly 0";

/// Stores a whole backup after a loss, and returns its name. It must not pass for the one `before`, or push it out.
async fn back_up_after_loss(site: &Site<'_>, before: &str) -> String {
    let after = until("a backup is stored", async || {
        site.outcome("create").1["set"].as_str().map(str::to_owned)
    })
    .await;
    let (code, printed, said) = site.outcome("restore");
    assert_eq!(code, 7, "{printed} {said}");
    assert_contains(&said, &[&format!("restore with --set {before}")]);
    assert_eq!(site.ends(PRUNE, 0)["kept"], json!([before, after]));
    after
}

#[tokio::test]
async fn the_backup_from_before_a_region_was_given_up_is_kept_and_named_until_it_is_restored() {
    let place = Place::folder();
    let cluster = place.cluster().with_argument("--regions=eu,us,ap");
    let site = Site::of(cluster.start().await, &place);
    site.cluster
        .run("tenant set acme --copies none --failover manual");
    for (name, region) in [("near", "eu"), ("far", "ap")] {
        let path = format!("{}/move", site.save(name, name).await);
        site.call(Method::POST, &path, json!({"region": region}))
            .await;
    }
    let before = site.back_up();
    site.cluster.dev_node("kill", 2);
    let limit = Duration::from_mins(3);
    for command in ["region failover ap", "region remove ap --force --yes"] {
        until_within(command, limit, || async {
            site.cluster.pspd(command).status.success()
        })
        .await;
    }
    until_within("the region is gone", limit, || async {
        let status = site.cluster.admin(0, "cluster").await;
        status.is_some_and(|status| status["regions"][2].is_null())
    })
    .await;
    site.save("later", "later").await;
    let after = back_up_after_loss(&site, &before).await;
    let both = format!("--set {after}, and then with --set {before}");
    assert_contains(&site.successor().await.outcome("restore").2, &[&both]);

    // Neither a preview nor a part repairs the loss.
    for part in ["--dry-run", "--tenant acme --name near"] {
        site.ends(&format!("restore --set {before} {part}"), 0);
        site.ends("restore", 7);
    }
    assert_eq!(
        site.ends(&format!("restore --set {before}"), 0)["restored"],
        1
    );
    assert_eq!(site.text("@far").await, "far");
    site.ends("restore", 0);
    assert_eq!(site.ends(PRUNE, 0)["removed"], json!([]));
    let repaired = site.back_up();
    assert_eq!(site.ends(PRUNE, 0)["kept"], json!([repaired]));
}

#[tokio::test]
async fn the_backup_from_before_a_recovery_is_kept_and_named_until_the_loss_is_accepted() {
    let place = Place::folder();
    let site = Site::of(dev().start().await, &place);
    site.save("shop", "kept").await;
    let before = site.back_up();
    site.cluster.dev_nodes("kill", [1, 2]);
    site.cluster.dev_node("stop", 0);
    let config = site.cluster.folder().join("node-0/pspd.toml");
    site.cluster.run(&format!(
        "recover --accept-loss --config={}",
        config.display()
    ));
    site.cluster.dev_node("start", 0);
    back_up_after_loss(&site, &before).await;
    let accepted = site.ends("create --accept-loss", 0);
    assert_eq!(site.ends(PRUNE, 0)["kept"], json!([accepted["set"]]));
    site.ends("restore", 0);
}
