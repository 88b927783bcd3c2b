//! What an operator gets wrong must not end as a success.

use serde_json::json;

use super::{Place, Site};
use crate::support::{assert_contains, assert_members};

pub(super) async fn an_empty_backup_is_not_taken(place: &Place) {
    let old = Site::start(place).await;
    old.save("shop", "kept").await;
    let (good, new) = (old.back_up(), old.successor().await);
    for _ in 0..2 {
        new.ends("create --adopt", 0);
    }
    let (code, _, said) = new.outcome("restore");
    assert_eq!(code, 7, "{said}");
    assert_contains(&said, &[&format!("--set {good}")]);
    let listed = new.ends("ls", 0)["backups"].take();
    assert_members(
        &listed[0],
        &json!({"set": good, "sessions": 1, "whole": true}),
    );
    assert_ne!(listed[0]["cluster"], listed[1]["cluster"]);
    let pruned = new.ends("prune --keep-last 1", 0);
    assert!(pruned["freedBytes"].as_u64() > Some(0), "{pruned}");
    new.ends(&format!("restore --set {good}"), 0);
    assert_eq!(new.text("@shop").await, "kept");
}

pub(super) async fn the_newer_backup_has_the_name(place: &Place) {
    let old = Site::start(place).await;
    let mut days = Vec::new();
    for day in ["monday", "tuesday", "wednesday"] {
        old.save("mail", day).await;
        let id = old.save("shop", day).await;
        days.push(old.back_up());
        old.delete(&id).await;
    }
    for order in [[0, 1, 2], [2, 0, 1]] {
        let new = old.successor().await;
        for day in order {
            new.ends(&format!("restore --set {}", days[day]), 0);
        }
        assert_eq!(
            [new.text("@shop").await, new.text("@mail").await],
            ["wednesday"; 2]
        );
    }
    // What a client has saved since is newer than both, and its ledger has gone on.
    let new = old.successor().await;
    new.ends(&format!("restore --set {}", days[0]), 0);
    for name in ["shop", "mail"] {
        new.save(name, "today").await;
    }
    new.cluster
        .run("usage correct acme --micro-dollars 7 --text charge");
    assert_members(
        &new.ends("restore", 7),
        &json!({"ledgersLeftOut": ["acme"], "changed": 1, "namesLeftOut": 1}),
    );
    assert_eq!(
        [new.text("@shop").await, new.text("@mail").await],
        ["today"; 2]
    );
}

pub(super) async fn a_mistyped_place_is_refused(place: &Place) {
    let site = Site::start(place).await;
    site.back_up();
    let here = tempfile::tempdir().unwrap();
    for (line, code) in [
        (format!("ls --from {}/other", place.name), 6),
        (format!("forget --to {}/other", place.name), 6),
        (format!("prune --to {}/other", place.name), 6),
        ("create --to s3:/bucket".to_owned(), 2),
        ("create --to backup@nas:/psp".to_owned(), 2),
        ("create --to memory:///x".to_owned(), 2),
    ] {
        let done = site
            .cluster
            .command(&format!("backup {line}"))
            .current_dir(&here)
            .output()
            .unwrap();
        assert_eq!(done.status.code(), Some(code), "{line}: {done:?}");
    }
    assert_eq!(std::fs::read_dir(&here).unwrap().count(), 0);
}

#[tokio::test]
async fn the_backup_of_a_new_and_empty_cluster_is_not_restored_in_silence() {
    an_empty_backup_is_not_taken(&Place::folder()).await;
}

#[tokio::test]
async fn the_newest_login_wins_in_any_order_of_restores() {
    the_newer_backup_has_the_name(&Place::folder()).await;
}

#[tokio::test]
async fn a_mistyped_folder_is_refused_and_a_file_url_is_locked() {
    let place = Place::folder();
    a_mistyped_place_is_refused(&place).await;
    assert!(place.folder.path().join("lock").exists());
}
