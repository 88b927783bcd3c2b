//! Backups that are made while the cluster is used, restored into a cluster of another size, and cleaned of erased
//! sessions.

use std::path::Path;

use kit::Cluster;
use reqwest::header::HeaderValue;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::task::{JoinSet, block_in_place};
use tokio_util::sync::CancellationToken;

use crate::support::clients::{Clients, ok};
use crate::support::{assert_members, start, start_beside, start_regions};

fn create(cluster: &Cluster, to: &str) -> Value {
    cluster.json(&format!("backup create --to {to} -o json"))
}

/// A document that does not compress, and is stored in chunks.
fn large() -> Value {
    let noise: Vec<u8> = (0..500_000).map(|_| rand::random()).collect();
    json!({"name": "large", "extra": hex::encode(noise)})
}

async fn put(clients: &Clients, key: &str, id: &str, body: Value) {
    let path = format!("sessions/{id}");
    ok(clients.ask(0, key, Method::PUT, &path, body).await);
}

/// Flips a bit in the middle of the newest pack. `backup verify` must name that pack.
fn damage_is_named(cluster: &Cluster, backup: &Path) {
    let sets = std::fs::read_dir(backup.join("data")).expect("a folder");
    let mut packs: Vec<_> = sets
        .flat_map(|set| std::fs::read_dir(set.expect("a set").path()).expect("a folder"))
        .map(|pack| pack.expect("a pack").path())
        .collect();
    packs.sort();
    let path = packs.last().expect("one");
    let mut bytes = std::fs::read(path).expect("read");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(path, bytes).expect("written");
    let said = cluster.fails(&format!("backup verify --from {}", backup.display()));
    assert!(said.contains("data/"), "{said}");
}

async fn etag(clients: &Clients, key: &str, id: &str) -> HeaderValue {
    let request = clients.request(0, key, Method::GET, &format!("sessions/{id}"));
    request.send().await.expect("answers").headers()["etag"].clone()
}

/// A write on the condition of this `ETag` must be refused.
async fn is_no_match(clients: &Clients, key: &str, id: &str, tag: &HeaderValue) {
    let request = clients.request(0, key, Method::PUT, &format!("sessions/{id}"));
    let request = request
        .header("if-match", tag)
        .json(&json!({"name": "blind"}));
    let status = request.send().await.expect("answers").status();
    assert_eq!(status, StatusCode::PRECONDITION_FAILED);
}

/// After the backup, the first cluster gets more writes, and the restored one as many others. No `ETag` of the first
/// one may match in the restored one.
async fn no_tag_of_a_lost_version_matches(lost: &Clients, restored: &Clients, key: &str, id: &str) {
    let path = format!("sessions/{id}");
    let undelete = format!("{path}/undelete");
    for (method, path) in [(Method::DELETE, &path), (Method::POST, &undelete)] {
        let (status, said) = lost.ask(0, key, method, path, Value::Null).await;
        assert!(status.is_success(), "{said}");
    }
    let tag = etag(lost, key, id).await;
    for number in 0..4 {
        put(restored, key, id, json!({"name": number.to_string()})).await;
        is_no_match(restored, key, id, &tag).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_is_restored_whole_except_for_what_was_erased_since() {
    let old = start().await;
    let clients = Clients::of(&old);
    let made = old.json("tenant make acme --plan payg");
    assert_eq!(made["name"], "acme");
    let made = old.json("key make acme --name own --role owner");
    let key = made["key"].as_str().expect("a key");
    let mut ids = clients.create_many(key, 50).await;
    put(&clients, key, &ids[0], large()).await;
    let folder = tempfile::tempdir().expect("a folder");
    let to = folder.path().to_str().expect("a path");
    let first = create(&old, to);
    assert_eq!(first["sessions"], 50, "{first}");
    // The second backup adds only what has changed.
    put(&clients, key, &ids[1], json!({"name": "changed"})).await;
    ids.push(clients.create(0, key).await);
    let second = create(&old, to);
    assert_eq!(second["sessions"], 51, "{second}");
    let grown = second["bytes"].as_u64().expect("bytes") - first["bytes"].as_u64().expect("bytes");
    assert!((1..100_000).contains(&grown), "{grown}");
    let verified = old.json(&format!("backup verify --from {to} -o json"));
    assert_eq!(verified["content"], second["content"]);
    // What is erased now is in both backups, and opens from neither.
    let path = format!("sessions/{}/erase", ids[2]);
    let (status, _) = clients.post(1, key, &path, Value::Null).await;
    assert_eq!(status, StatusCode::OK);
    let forgotten = old.json(&format!("backup forget --to {to}"));
    assert_eq!(forgotten["keysDestroyed"], 1);
    let before = etag(&clients, key, &ids[1]).await;

    let new = start_beside(&old).await;
    let there = Clients::of(&new);
    let restored = new.json(&format!("backup restore --from {to}"));
    assert_members(&restored, &json!({"restored": 50, "erased": 1}));
    for id in &ids {
        let (status, said) = there.read(0, key, id).await;
        let expected = match *id == ids[2] {
            true => StatusCode::NOT_FOUND,
            false => StatusCode::OK,
        };
        assert_eq!(status, expected, "{said}");
    }
    let (_, changed) = there.read(0, key, &ids[1]).await;
    assert_eq!(changed["name"], "changed");
    // An `ETag` from before the backup must not match the restored session.
    is_no_match(&there, key, &ids[1], &before).await;
    // A second restore changes nothing, and both clusters have the same content.
    let again = new.json(&format!("backup restore --from {to}"));
    assert_eq!(again["restored"], 0);
    let other = tempfile::tempdir().expect("a folder");
    let theirs = create(&new, other.path().to_str().expect("a path"));
    let ours = create(&old, to);
    assert_eq!(theirs["content"], ours["content"]);
    no_tag_of_a_lost_version_matches(&clients, &there, key, &ids[3]).await;
    damage_is_named(&old, folder.path());
}

/// The `source` and `id` of each record in a tenant's ledger.
async fn events(clients: &Clients, key: &str) -> Vec<(String, String)> {
    let (_, mut events) = clients.get(0, key, "usage/export?format=cloudevents").await;
    let events = events.as_array_mut().expect("a batch");
    events.pop().expect("the head");
    let text = |value: &Value| value.as_str().expect("a text").to_owned();
    events
        .iter()
        .map(|event| (text(&event["source"]), text(&event["id"])))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_tenant_keeps_its_invoices_and_new_events_get_another_source() {
    let mut old = start().await;
    let clients = Clients::of(&old);
    old.json("tenant make acme --plan payg");
    let made = old.json("key make acme --name own");
    let key = made["key"].as_str().expect("a key");
    let folder = tempfile::tempdir().expect("a folder");
    let to = folder.path().to_str().expect("a path");
    let first = clients.create(0, key).await;
    create(&old, to);
    clients.create(1, key).await;
    old.run("usage correct acme --micro-dollars 7 --text charge");
    // This session is cheaper than the others, and not booked yet when the backup begins.
    old.json("tenant set acme --plan professional");
    clients.create(2, key).await;
    create(&old, to);
    old.json(&format!("backup verify --from {to} -o json"));
    let invoice = |cluster: &Cluster| cluster.json("usage invoice acme -o json")["lines"].clone();
    let (lines, before) = (invoice(&old), events(&clients, key).await);
    assert_eq!(before.len(), 4);

    let new = start_beside(&old).await;
    old.stop().await;
    let there = Clients::of(&new);
    for _ in 0..2 {
        new.json(&format!("backup restore --from {to}"));
        put(&there, key, &first, json!({"name": "billed already"})).await;
        assert_eq!(invoice(&new), lines);
        assert_eq!(events(&there, key).await, before);
    }
    there.create(0, key).await;
    let after = events(&there, key).await;
    assert_eq!((&after[..4], after[4].1.as_str()), (&before[..], "acme/5"));
    assert!(
        after[4].0.starts_with("/clusters/") && after[4].0 != before[0].0,
        "{after:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pinned_tenant_is_restored_with_its_names_unless_it_was_erased_since() {
    let old = start().await;
    old.run("tenant make bank --plan payg --regions local --title Numbered-Bank");
    let folder = tempfile::tempdir().expect("a folder");
    let to = folder.path().to_str().expect("a path");
    create(&old, to);
    let restored = async || {
        let new = start_beside(&old).await;
        new.json(&format!("backup restore --from {to}"));
        let shown = new.json("tenant show bank");
        shown["title"].as_str().expect("a title").to_owned()
    };
    assert_eq!(restored().await, "Numbered-Bank");
    old.json("tenant erase bank");
    let forgotten = old.json(&format!("backup forget --to {to}"));
    assert_eq!(forgotten["keysDestroyed"], 1);
    let title = restored().await;
    assert!(title.starts_with("sealed:"), "{title}");
}

/// Each cluster numbers its tenants from the start, so the same number means different tenants in two clusters.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_gives_no_tenant_the_sessions_or_keys_of_another_one() {
    let old = start().await;
    let clients = Clients::of(&old);
    let owner = |cluster: &Cluster, name: &str| {
        cluster.json(&format!("tenant make {name} --plan payg"));
        let made = cluster.json(&format!("key make {name} --name own --role owner"));
        made["key"].as_str().expect("a key").to_owned()
    };
    let (acme, kept) = (owner(&old, "acme"), owner(&old, "kept"));
    let id = clients.create(0, &acme).await;
    clients.create(0, &kept).await;
    old.create(0, r#"{"name":"the cluster's own"}"#).await;
    let folder = tempfile::tempdir().expect("a folder");
    let to = folder.path().to_str().expect("a path");
    create(&old, to);

    let new = start_beside(&old).await;
    let there = Clients::of(&new);
    let zeta = owner(&new, "zeta");
    new.create(0, r#"{"name":"another cluster's own"}"#).await;
    let restore = |more: &str| {
        let done = new.pspd(&format!("backup restore --from {to} {more}"));
        let said: Value = serde_json::from_slice(&done.stdout).expect("it prints JSON");
        (done.status.code(), said)
    };
    let (code, said) = restore("");
    assert_eq!(code, Some(7), "{said}");
    assert_eq!(said["leftOut"], json!(["default", "acme"]));
    assert_eq!(said["restored"], 1, "those of `kept`: {said}");
    let (status, said) = there.get(0, &zeta, "sessions").await;
    assert_eq!((status, &said["total"]), (StatusCode::OK, &json!(0)));
    let foreign = there.read(0, &zeta, &id).await;
    assert_eq!(foreign.0, StatusCode::NOT_FOUND);
    assert!(there.is_refused(0, &acme).await);
    assert_eq!(there.get(0, &kept, "sessions").await.1["total"], 1);
    // A tenant that is created later inherits nothing.
    let later = owner(&new, "later");
    assert_eq!(there.get(0, &later, "sessions").await.1["total"], 0);

    // A key that has been revoked since does not come back by itself.
    let keys = there.get(0, &kept, "keys").await.1;
    let key = keys["keys"][0]["id"].as_str().expect("an id").to_owned();
    new.json(&format!("key revoke kept {key}"));
    let (code, said) = restore("--default");
    assert_eq!((code, &said["restored"]), (Some(7), &json!(1)), "{said}");
    assert_eq!(said["leftOut"], json!(["acme"]));
    assert!(there.is_refused(0, &kept).await);
    a_changed_list_of_tenants_is_refused(&new, folder.path());
}

/// An attacker with write access to the backups replaces the list of tenants and keys, and corrects its hash.
fn a_changed_list_of_tenants_is_refused(cluster: &Cluster, backup: &Path) {
    let only = |folder: &str| {
        let mut files = std::fs::read_dir(backup.join(folder)).expect("a folder");
        files.next().expect("one").expect("a file").path()
    };
    let (tenants, set) = (only("tenants"), only("sets"));
    let mut changed = std::fs::read(&tenants).expect("read");
    let before = blake3::hash(&changed).to_hex().to_string();
    // Repeat the last frame, so that the list can still be read.
    let again = changed[changed.len() - 1];
    changed[..4].copy_from_slice(&[0, 0, 0, 1]);
    changed.push(again);
    let after = blake3::hash(&changed).to_hex().to_string();
    std::fs::write(&tenants, changed).expect("written");
    let text = std::fs::read_to_string(&set).expect("read");
    std::fs::write(&set, text.replace(&before, &after)).expect("written");
    let said = cluster.fails(&format!("backup restore --from {}", backup.display()));
    assert!(said.contains("is not what was backed up"), "{said}");
}

/// Moves sessions from region to region, one after another. Returns the number of moves.
async fn keep_moving(clients: Clients, ids: Vec<String>, stop: CancellationToken) -> usize {
    let mut moved = 0;
    for region in ["us", "ap", "eu"].into_iter().cycle() {
        for id in &ids {
            if stop.is_cancelled() {
                return moved;
            }
            let path = format!("sessions/{id}/move");
            let body = json!({"region": region});
            let (status, _) = clients.post(moved, clients.key("payg"), &path, body).await;
            moved += usize::from(status == StatusCode::OK);
        }
    }
    moved
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[expect(
    clippy::disallowed_methods,
    reason = "the other worker goes on moving sessions while a command runs"
)]
async fn sessions_that_move_while_a_backup_is_made_are_all_in_it_once() {
    let cluster = start_regions("eu-us=5,us-ap=5,eu-ap=5").await;
    let clients = Clients::of(&cluster);
    let (mut movers, stop) = (JoinSet::new(), CancellationToken::new());
    for node in 0..4 {
        let mut ids = Vec::new();
        for _ in 0..5 {
            ids.push(clients.create(node % 3, clients.key("payg")).await);
        }
        movers.spawn(keep_moving(clients.clone(), ids, stop.clone()));
    }
    let folder = tempfile::tempdir().expect("a folder");
    let to = folder.path().to_str().expect("a path");
    for number in 0..5 {
        let set = block_in_place(|| create(&cluster, to));
        let seen = (&set["sessions"], &set["missing"]);
        assert_eq!(seen, (&json!(20), &json!(0)), "backup {number}");
        block_in_place(|| cluster.json(&format!("backup verify --from {to} -o json")));
    }
    stop.cancel();
    let moved: usize = movers.join_all().await.into_iter().sum();
    assert!(moved > 20, "sessions hardly moved: {moved}");
}
