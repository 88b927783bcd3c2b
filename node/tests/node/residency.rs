//! Tenants that are pinned to regions: every gateway serves them, and no disk of another region has their data.

use kit::{Cluster, until};
use model::id::{GroupId, RegionId, SessionId};
use model::placement;
use model::tenant::KeyHash;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use crate::support::clients::{Clients, ok};
use crate::support::{AP, EU, US, disks, start_regions};

const ROUND_TRIPS: &str = "eu-us=20,us-ap=30,eu-ap=40";
/// The names of a tenant: its title, a member, and a key.
const NAMES: [&str; 3] = ["Numbered-Bank", "ada@bank.example", "vault-agent"];

fn key_of(made: &Value) -> String {
    made["key"].as_str().expect("a key's text").to_owned()
}

/// Bytes that must not be found on a disk, and what they are.
struct Needle {
    what: &'static str,
    bytes: Vec<u8>,
}

fn needles(ids: &[String], keys: &[String], texts: &[&str]) -> Vec<Needle> {
    let needle = |what, bytes: &[u8]| Needle {
        what,
        bytes: bytes.to_vec(),
    };
    let mut all = Vec::new();
    for id in ids {
        let raw: SessionId = id.parse().expect("an id");
        all.push(needle("a session's id", raw.as_bytes()));
        all.push(needle("a session's id as text", id.as_bytes()));
    }
    for key in keys {
        all.push(needle("a key's hash", &KeyHash::of(key.as_bytes()).0));
        all.push(needle("a key's text", key.as_bytes()));
    }
    all.extend(texts.iter().map(|text| needle("content", text.as_bytes())));
    all.extend(NAMES.map(|name| needle("a name", name.as_bytes())));
    all
}

fn has(bytes: &[u8], needle: &Needle) -> bool {
    let finder = |window: &[u8]| window == needle.bytes;
    let first = needle.bytes.first();
    let mut at = 0;
    // Compare only where the first byte matches, which is much faster.
    while let Some(next) = bytes[at..].iter().position(|byte| Some(byte) == first) {
        at += next;
        if bytes[at..].get(..needle.bytes.len()).is_some_and(finder) {
            return true;
        }
        at += 1;
    }
    false
}

/// The places where a stopped node has any of these bytes.
fn found_on(cluster: &Cluster, node: usize, needles: &[Needle]) -> Vec<String> {
    let mut found = Vec::new();
    disks::search(cluster, node, &mut |place, bytes| {
        for needle in needles.iter().filter(|needle| has(bytes, needle)) {
            found.push(format!("{} in {place}", needle.what));
        }
    });
    found
}

/// Adds a member to a tenant. Every gateway must show the tenant's names.
async fn add_member(clients: &Clients, owner: &str) {
    let [title, member, _] = NAMES;
    let body = json!({"name": member, "role": "member"});
    let added = clients.ask(EU, owner, Method::PUT, "members", body);
    assert_eq!(added.await.0, StatusCode::OK);
    for node in [EU, US, AP] {
        let (_, shown) = clients.get(node, owner, "tenant").await;
        let names = (&shown["title"], &shown["members"][0]["name"]);
        assert_eq!(names, (&json!(title), &json!(member)));
    }
}

/// In the tenant's own region, its names are in its audit log, which is in its record group. No other state may have them.
fn names_are_in_the_audit_log_only(at_home: &[String]) {
    let names = || at_home.iter().filter(|it| it.starts_with("a name"));
    assert!(names().any(|it| it.contains("the state")), "{at_home:?}");
    let directory = placement::directory_group(RegionId::new(1).expect("in range"));
    for group in [GroupId::Meta, directory] {
        let place = format!("the state of group {}", group.to_raw());
        assert_eq!(names().find(|it| it.ends_with(&place)), None);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pinned_tenant_is_served_everywhere_and_stored_in_its_region_only() {
    let mut cluster = start_regions(ROUND_TRIPS).await;
    let clients = Clients::of(&cluster);
    let make = "tenant make bank --plan payg --regions us --title Numbered-Bank";
    cluster.json(make);
    let owner = key_of(&cluster.json("key make bank --name own --role owner"));
    assert!(owner.ends_with("_r1"), "{owner}");
    add_member(&clients, &owner).await;
    let mut ids = Vec::new();
    for node in [EU, US, AP] {
        ids.push(clients.create(node, &owner).await);
    }
    let keyed = clients
        .request(AP, &owner, Method::POST, "sessions")
        .header("idempotency-key", "once")
        .json(&json!({"name": "Numbered Account"}));
    let keyed: Value = keyed.send().await.unwrap().json().await.unwrap();
    ids.push(keyed["id"].as_str().expect("an id").to_owned());
    // The user stays far away, and the session must not follow.
    let path = format!("sessions/{}", ids[0]);
    for number in 0..30 {
        let body = json!({"name": "Numbered Account", "tags": [format!("ledger-{number}")]});
        ok(clients.patch(AP, &owner, &path, body).await);
    }
    let body = json!({"region": "eu"});
    let to = format!("{path}/move");
    let (status, said) = clients.post(AP, &owner, &to, body).await;
    assert_eq!((status.as_u16(), &said["code"]), (451, &json!("residency")));
    // Gateways create, list and revoke keys even if their own region does not store them.
    let body = json!({"name": NAMES[2], "member": NAMES[1]});
    let (status, made) = clients.post(EU, &owner, "keys", body).await;
    assert_eq!(status, StatusCode::CREATED, "{made}");
    let agent = key_of(&made);
    for node in [EU, US, AP] {
        let (status, listed) = clients.get(node, &agent, "sessions").await;
        assert_eq!((status, &listed["total"]), (StatusCode::OK, &json!(4)));
        let (_, keys) = clients.get(node, &owner, "keys").await;
        assert_eq!(keys["keys"].as_array().map(Vec::len), Some(2), "{keys}");
    }
    let path = format!("keys/{}", made["id"].as_str().expect("an id"));
    let (status, said) = clients.delete(AP, &owner, &path).await;
    assert_eq!((status, &said["committed"]), (StatusCode::OK, &json!(true)));
    for node in [EU, US, AP] {
        let refused = clients.get(node, &agent, "sessions").await;
        assert_eq!(refused.0, StatusCode::UNAUTHORIZED, "{}", refused.1);
    }
    for node in [EU, AP] {
        let invoice = clients.invoice(node, &owner).await;
        assert_eq!(invoice["activeSessions"], 4, "{invoice}");
    }
    cluster.stop().await;
    let needles = needles(&ids, &[owner, agent], &["Numbered Account", "ledger-29"]);
    let at_home = found_on(&cluster, US, &needles);
    for what in ["a session's id", "a key's hash"] {
        let own = at_home.iter().filter(|it| it.starts_with(what));
        let (state, files): (Vec<_>, Vec<_>) = own.partition(|it| it.contains("the state"));
        assert!(!state.is_empty() && !files.is_empty(), "{at_home:?}");
    }
    // In the tenant's own region, content is sealed, and keys are hashed.
    let open = |it: &&String| it.starts_with("content") || it.starts_with("a key's text");
    assert_eq!(at_home.iter().find(open), None);
    names_are_in_the_audit_log_only(&at_home);
    for elsewhere in [EU, AP] {
        assert_eq!(found_on(&cluster, elsewhere, &needles), [""; 0]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tenant_that_is_pinned_later_is_moved_and_its_keys_are_removed_elsewhere() {
    let cluster = start_regions(ROUND_TRIPS).await;
    let clients = Clients::of(&cluster);
    cluster.json("tenant make shop --plan payg");
    let before = key_of(&cluster.json("key make shop --name old --role owner"));
    let ids = clients.create_many(&before, 40).await;
    // Its ledger is in eu.
    cluster.fails("tenant set shop --regions ap");
    let pinned = cluster.json("tenant set shop --regions eu");
    assert_eq!(pinned["regions"], json!(["eu"]));
    let after = key_of(&cluster.json("key make shop --name new --role owner"));
    for node in [US, AP] {
        clients.until_refused(node, &before).await;
    }
    // All sessions must be in eu before the other regions are killed.
    for (number, id) in ids.iter().enumerate() {
        let path = format!("sessions/{id}");
        until("the session is in eu", async || {
            let request = clients.request(EU, &after, Method::HEAD, &path);
            let answer = request.send().await.ok()?;
            // A move gives the session a new epoch.
            let was_there = number % 3 == EU;
            let tag = answer.headers().get("etag")?.to_str().ok()?;
            (tag.starts_with("\"1.") == was_there).then_some(())
        })
        .await;
    }
    cluster.dev_node("kill", US);
    cluster.dev_node("kill", AP);
    for id in &ids {
        ok(clients.read(EU, &after, id).await);
    }
}

/// The status that a gateway answers to a request with this key.
async fn status_at(clients: &Clients, node: usize, key: &str) -> StatusCode {
    clients.get(node, key, "tenant").await.0
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_that_was_cut_off_learns_of_a_revoked_key_when_it_is_back() {
    let cluster = start_regions(ROUND_TRIPS).await;
    let clients = Clients::of(&cluster);
    cluster.json("tenant make shop --plan payg");
    let owner = key_of(&cluster.json("key make shop --name own --role owner"));
    let made = cluster.json("key make shop --name leaked --role member");
    let leaked = key_of(&made);
    for node in [EU, US, AP] {
        assert_eq!(status_at(&clients, node, &leaked).await, StatusCode::OK);
    }
    for between in ["eu-us", "us-ap"] {
        cluster.run(&format!("dev link cut {between}"));
    }
    let path = format!("keys/{}", made["id"].as_str().expect("an id"));
    // Two regions are a majority of the record group, but may have to elect a leader first.
    let said = until("the revocation is stored", async || {
        Some(ok(clients.delete(EU, &owner, &path).await)).filter(|said| said["committed"] == true)
    })
    .await;
    assert_eq!(said["missing"].as_array().map(Vec::len), Some(1), "{said}");
    for node in [EU, AP] {
        let status = status_at(&clients, node, &leaked).await;
        assert_eq!(status, StatusCode::UNAUTHORIZED);
    }
    // The region could not be told. This proves that it was cut off: otherwise the test would show nothing.
    assert_eq!(status_at(&clients, US, &leaked).await, StatusCode::OK);
    for between in ["eu-us", "us-ap"] {
        cluster.run(&format!("dev link heal {between}"));
    }
    until("the region has learned of it", async || {
        let status = status_at(&clients, US, &leaked).await;
        (status == StatusCode::UNAUTHORIZED).then_some(())
    })
    .await;
    for node in [EU, US, AP] {
        assert_eq!(status_at(&clients, node, &owner).await, StatusCode::OK);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_that_is_allowed_later_lists_replaces_and_revokes_older_keys() {
    let cluster = start_regions(ROUND_TRIPS).await;
    let clients = Clients::of(&cluster);
    cluster.json("tenant make bank --plan payg --regions eu");
    let owner = key_of(&cluster.json("key make bank --name own --role owner"));
    let old = cluster.json("key make bank --name agent --role member");
    for regions in ["eu,us", "all"] {
        cluster.json(&format!("tenant set bank --regions {regions}"));
        let keys = ok(clients.get(US, &owner, "keys").await);
        let names = keys["keys"].as_array().expect("keys").iter();
        assert!(names.clone().any(|key| key["id"] == old["id"]), "{keys}");
    }
    let path = format!("keys/{}/rotate", old["id"].as_str().expect("an id"));
    let (status, new) = clients.post(US, &owner, &path, json!({})).await;
    assert_eq!(status, StatusCode::CREATED, "{new}");
    for node in [EU, US, AP] {
        let status = status_at(&clients, node, &key_of(&new)).await;
        assert_eq!(status, StatusCode::OK, "at {node}");
    }
    let path = format!("keys/{}", old["id"].as_str().expect("an id"));
    let revoked = clients.delete(AP, &owner, &path);
    let (status, said) = revoked.await;
    assert_eq!((status, &said["committed"]), (StatusCode::OK, &json!(true)));
    for node in [EU, US, AP] {
        let status = status_at(&clients, node, &key_of(&old)).await;
        assert_eq!(status, StatusCode::UNAUTHORIZED, "at {node}");
    }
}
