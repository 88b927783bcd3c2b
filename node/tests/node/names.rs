//! Sessions by name, on real nodes: the answers of each route, saves that race while nodes die, backups and erasure.

use std::collections::BTreeSet;
use std::time::Duration;

use kit::{Cluster, until};
use reqwest::header::HeaderMap;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::support::clients::{Clients, ok};
use crate::support::{FAR, dev, disks, start, start_beside};

/// An answer of the API.
#[derive(Debug)]
struct Answer {
    status: u16,
    headers: HeaderMap,
    body: Value,
}

impl Answer {
    fn header(&self, name: &str) -> &str {
        self.headers
            .get(name)
            .map_or("", |it| it.to_str().expect("ASCII"))
    }

    fn id(&self) -> &str {
        self.body["id"].as_str().expect("an id")
    }

    fn refusal(&self) -> (u16, &str) {
        (self.status, self.body["code"].as_str().unwrap_or(""))
    }
}

/// Sends a request such as `PUT /@github`, for a path under `/api/v2/sessions`, through any node.
async fn send(cluster: &Cluster, line: &str, headers: &[(&str, &str)], body: Value) -> Answer {
    let (method, path) = line.split_once(' ').expect("a method and a path");
    let nodes = cluster.nodes().len();
    let mut request = cluster.request(method.parse().expect("a method"), line.len() % nodes, path);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    if !body.is_null() {
        request = request.json(&body);
    }
    let answer = request.send().await.expect("answers");
    Answer {
        status: answer.status().as_u16(),
        headers: answer.headers().clone(),
        body: answer.json().await.unwrap_or_default(),
    }
}

async fn ask(cluster: &Cluster, line: &str) -> Answer {
    send(cluster, line, &[], Value::Null).await
}

async fn save(cluster: &Cluster, name: &str, headers: &[(&str, &str)]) -> Answer {
    let line = format!("PUT /@{name}");
    send(cluster, &line, headers, json!({"tags": ["t"]})).await
}

/// Each session has version 1.1, so only its id tells the cached responses apart.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cached_load_follows_its_name_to_the_next_session() {
    let cluster = &start().await;
    for _ in 0..2 {
        let made = save(cluster, "cached", &[]).await;
        for address in ["@cached", "@cached", made.id(), made.id()] {
            let loaded = ask(cluster, &format!("GET /{address}")).await;
            assert_eq!(
                (loaded.id(), loaded.header("psp-name")),
                (made.id(), "cached")
            );
        }
        assert_eq!(ask(cluster, "DELETE /@cached").await.status, 200);
    }
    assert_eq!(ask(cluster, "GET /@cached").await.status, 404);
}

async fn a_name_stands_wherever_an_id_may(cluster: &Cluster) {
    let made = save(cluster, "GitHub", &[]).await;
    assert_eq!((made.status, made.header("psp-name")), (201, "GitHub"));
    let id = made.id();
    assert_eq!(made.header("location"), format!("/api/v2/sessions/{id}"));
    let again = save(cluster, "GitHub", &[]).await;
    assert_eq!((again.status, again.id()), (200, id));
    let lines = [
        "GET /@GitHub",
        "HEAD /@GitHub",
        "GET /%40GitHub/",
        "GET /@GitHub/STATS",
        "GET /@GitHub/revisions",
        "GET /@GitHub/revisions/1.2",
        "GET /@GitHub/conflicts",
        "GET /@GitHub/sites",
        "GET /@GitHub/refresh?site=github.com",
        "POST /@GitHub/clean",
        "DELETE /@GitHub",
        "POST /@GitHub/undelete",
        &format!("GET /{id}"),
    ];
    for line in lines {
        let answer = ask(cluster, line).await;
        let found = (answer.status, answer.header("psp-name"));
        assert_eq!(found, (200, "GitHub"), "{line}: {answer:?}");
    }
    let listed = ask(cluster, "GET ?tag=t").await;
    assert_eq!(listed.body["sessions"][0]["pspName"], "GitHub");
    for line in ["GET /@github", "DELETE /@github", "GET /@github/stats"] {
        let answer = ask(cluster, line).await;
        assert_eq!(answer.refusal(), (404, "session_not_found"));
    }
    for name in ["", "a%20b", "+a", &"x".repeat(129)] {
        let answer = save(cluster, name, &[]).await;
        assert_eq!(answer.refusal(), (400, "invalid_name"));
    }
}

async fn conditions_hold_for_one_session_only(cluster: &Cluster) -> Answer {
    let (create, mismatch) = ([("if-none-match", "*")], (412, "version_mismatch"));
    let absent = save(cluster, "a", &[("if-match", "*")]).await;
    assert_eq!(absent.refusal(), mismatch);
    let old = save(cluster, "a", &create).await;
    assert_eq!(old.status, 201);
    assert_eq!(save(cluster, "a", &create).await.refusal(), mismatch);
    let unchanged = [("if-none-match", old.header("etag"))];
    let read_if_changed = async || send(cluster, "GET /@a", &unchanged, Value::Null).await;
    assert_eq!(read_if_changed().await.status, 304);
    assert_eq!(ask(cluster, "DELETE /@a").await.status, 200);
    let new = save(cluster, "a", &create).await;
    assert_eq!(new.status, 201);
    assert_eq!(read_if_changed().await.id(), new.id());
    let outdated = save(cluster, "a", &[("if-match", old.header("etag"))]).await;
    assert_eq!(outdated.refusal(), mismatch);
    let current = save(cluster, "a", &[("if-match", new.header("etag"))]).await;
    assert_eq!(current.status, 200);
    old
}

/// `old` is a deleted session whose name `a` has passed to another one.
async fn a_session_without_a_name_can_be_given_one(cluster: &Cluster, old: &Answer) {
    let undeleted = ask(cluster, &format!("POST /{}/undelete", old.id())).await;
    assert_eq!(undeleted.status, 200);
    let back = ask(cluster, &format!("GET /{}", old.id())).await;
    assert_eq!((back.status, back.header("psp-name")), (200, ""));
    let line = format!("PUT /{}/name", old.id());
    let give = async |name: &str| send(cluster, &line, &[], json!({"name": name})).await;
    assert_eq!(give("a").await.refusal(), (409, "name_taken"));
    assert_eq!(give("b").await.status, 200);
    assert_eq!(give("c").await.refusal(), (409, "already_named"));
    assert_eq!(ask(cluster, "GET /@b").await.id(), old.id());
}

async fn keys_and_caps_hold_for_names(clients: &Clients) {
    let owner = clients.key("payg");
    let put = async |key: &str, name: &str| {
        let path = format!("sessions/@{name}");
        let (status, _) = clients.ask(0, key, Method::PUT, &path, json!({})).await;
        status.as_u16()
    };
    assert_eq!(
        (put(owner, "own").await, put(owner, "other").await),
        (201, 201)
    );
    let request = json!({"name": "agent", "session": "%40own"});
    let (_, made) = clients.post(0, owner, "keys", request).await;
    let key = made["key"].as_str().expect("a key");
    for (name, status) in [("own", 200), ("other", 404), ("new", 404)] {
        assert_eq!(put(key, name).await, status, "{name}");
    }
    let cap = json!({"spendingCapMicroDollars": 1});
    ok(clients.patch(0, owner, "tenant", cap).await);
    let mut number = 0;
    until("the cap refuses new names", async || {
        number += 1;
        (put(owner, &format!("new-{number}")).await == 402).then_some(())
    })
    .await;
    assert_eq!(put(owner, "own").await, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_route_takes_a_name_and_a_restore_keeps_names() {
    let cluster = start().await;
    a_name_stands_wherever_an_id_may(&cluster).await;
    let deleted = conditions_hold_for_one_session_only(&cluster).await;
    a_session_without_a_name_can_be_given_one(&cluster, &deleted).await;

    keys_and_caps_hold_for_names(&Clients::of(&cluster)).await;

    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().to_str().unwrap();
    cluster.run(&format!("backup create --to {path}"));
    let other = start_beside(&cluster).await;
    let first = save(&other, "b", &[]).await;
    let said = other.fails(&format!("backup restore --from {path} --default"));
    assert!(said.contains("the ledgers of default"), "{said}");
    let kept = ask(&cluster, "GET /@GitHub").await;
    assert_eq!(save(&other, "GitHub", &[]).await.id(), kept.id());
    assert_eq!(ask(&other, "GET /@b").await.id(), first.id());
    let second = ask(&cluster, "GET /@b").await;
    let restored = ask(&other, &format!("GET /{}", second.id())).await;
    assert_eq!((restored.status, restored.header("psp-name")), (200, ""));
}

/// The places on the disks of a stopped cluster that have these bytes.
fn places_of(cluster: &Cluster, wanted: &[u8]) -> Vec<String> {
    let mut places = Vec::new();
    for node in 0..3 {
        disks::search(cluster, node, &mut |place, bytes| {
            if bytes.windows(wanted.len()).any(|it| it == wanted) {
                places.push(place.to_owned());
            }
        });
    }
    places
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_disk_has_a_name_and_no_table_or_log_has_its_token_after_an_erasure() {
    const NAME: &str = "a-name-that-tells-too-much";
    let mut cluster = start().await;
    let id = save(&cluster, NAME, &[]).await.id().to_owned();
    cluster.stop().await;
    let mut tokens = BTreeSet::new();
    for node in 0..3 {
        disks::search(&cluster, node, &mut |_, bytes| {
            if let Ok(model::state::Key::Name(_, token)) = storage::keys::decode(bytes) {
                tokens.insert(token);
            }
        });
    }
    let token = tokens.pop_first().expect("the name is bound");
    assert_eq!(places_of(&cluster, NAME.as_bytes()), [""; 0]);
    cluster.start_again().await;
    assert_eq!(
        ask(&cluster, &format!("POST /@{NAME}/erase")).await.id(),
        id
    );
    until("the receipt is complete", async || {
        let receipt = ask(&cluster, &format!("GET /{id}/erase")).await;
        (receipt.body["status"] == "complete").then_some(())
    })
    .await;
    cluster.stop().await;
    // RocksDB's manifest has the first and the last key of tables that are gone, until it is written anew.
    let mut places = places_of(&cluster, &token);
    places.retain(|place| !place.contains("MANIFEST"));
    assert_eq!(places, [""; 0]);
}

/// Saves as a client does that tries the next node, with the same key, until one has carried it out.
async fn save_anywhere(clients: Clients, name: String, client: usize) -> (StatusCode, String) {
    let begun = Instant::now();
    for node in client.. {
        if let Some(answer) = try_save(&clients, &name, client, node).await {
            return answer;
        }
        assert!(
            begun.elapsed() < Duration::from_secs(30),
            "no save succeeds"
        );
    }
    unreachable!("the nodes are tried in turn without an end")
}

async fn try_save(
    clients: &Clients,
    name: &str,
    client: usize,
    node: usize,
) -> Option<(StatusCode, String)> {
    let path = format!("sessions/@{name}");
    let request = clients.request(node, clients.key("payg"), Method::PUT, &path);
    let request = request.header("idempotency-key", format!("{name}-{client}"));
    let request = request.json(&json!({"tags": [], format!("client{client}"): 1}));
    let answer = request.timeout(Duration::from_secs(4)).send().await.ok()?;
    let status = answer.status();
    let body: Value = answer.json().await.ok()?;
    assert!(!status.is_client_error(), "{status} {body}");
    Some((status, body["id"].as_str()?.to_owned()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fifty_saves_of_a_new_name_in_three_regions_make_one_session_while_nodes_die() {
    const ROUNDS: usize = 3;
    let cluster = dev().with_regions(FAR).start().await;
    let clients = Clients::of(&cluster);
    let key = clients.key("payg");
    for round in 0..ROUNDS {
        let name = format!("github-{round}");
        let saves = (0..50).map(|client| save_anywhere(clients.clone(), name.clone(), client));
        // One node of each region. Over the rounds, each node that keeps bindings is among them.
        let victims = [round, 3 + round, 6 + round];
        let mut tasks = JoinSet::new();
        for save in saves {
            tasks.spawn(save);
        }
        // The saves run on the runtime's threads meanwhile.
        for victim in victims {
            cluster.dev_node("kill", victim);
        }
        let answers = tasks.join_all().await;
        let ids: BTreeSet<_> = answers.iter().map(|(_, id)| id).collect();
        let created = answers.iter().filter(|it| it.0 == StatusCode::CREATED);
        assert_eq!((ids.len(), created.count()), (1, 1), "{answers:?}");
        for victim in victims {
            cluster.dev_node("start", victim);
        }
        let path = format!("sessions/@{name}");
        let read = async || Some(clients.get(0, key, &path).await).filter(|it| it.0.is_success());
        let (_, session) = until("the session is served", read).await;
        assert!((0..50).all(|client| session[format!("client{client}")] == 1));
    }
    let (_, list) = clients.get(4, key, "sessions").await;
    assert_eq!(list["total"], ROUNDS, "{list}");
    let versions = list["sessions"].as_array().unwrap().iter();
    for version in versions.map(|session| session["version"].as_str().unwrap()) {
        // A session that follows its users gets a new epoch, and one more revision, with each move.
        let version: model::id::Version = version.parse().unwrap();
        assert!(
            version.revision < 50 + u64::from(version.epoch),
            "{version}: a save was applied twice"
        );
    }
}
