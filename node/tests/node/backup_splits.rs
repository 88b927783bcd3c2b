//! Backups and restores before, during and after splits of shards.

use std::process::Stdio;

use kit::Cluster;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use crate::support::clients::{Clients, ok};
use crate::support::{assert_members, dev};

const SESSIONS: usize = 60;
/// With so many random ids, some are in a child.
const ERASED: usize = 12;
/// Sessions whose bodies are stored in chunks.
const LARGE: usize = 4;

fn with_two_shards(nodes: usize) -> Cluster {
    dev().with_nodes(nodes).with_setting("cluster.shards=2")
}

/// Splits the shards until there are so many, and repeats `meanwhile` until that has ended.
fn split_while(cluster: &Cluster, shards: u16, mut meanwhile: impl FnMut()) {
    let mut command = cluster.command(&format!("cluster shards {shards} --wait"));
    let mut splitting = command.stdout(Stdio::null()).spawn().expect("pspd starts");
    loop {
        meanwhile();
        if splitting.try_wait().expect("it runs").is_some() {
            break;
        }
    }
    assert!(splitting.wait().expect("it has ended").success());
}

fn name_of(set: &Value) -> &str {
    set["set"].as_str().expect("a name")
}

/// The sessions of a tenant, and its API key.
struct Sessions {
    key: String,
    ids: Vec<String>,
}

impl Sessions {
    async fn create(cluster: &Cluster) -> Self {
        cluster.json("tenant make acme --plan payg");
        let made = cluster.json("key make acme --name own --role owner");
        let key = made["key"].as_str().expect("a key").to_owned();
        let clients = Clients::of(cluster);
        let ids = clients.create_many(&key, SESSIONS).await;
        for id in &ids[SESSIONS - LARGE..] {
            let noise: Vec<u8> = (0..500_000).map(|_| rand::random()).collect();
            let body = json!({"name": "large", "extra": hex::encode(noise)});
            let path = format!("sessions/{id}");
            ok(clients.ask(0, &key, Method::PUT, &path, body).await);
        }
        Self { key, ids }
    }

    /// The first [`ERASED`] sessions must be missing, and all others must open.
    async fn assert_restored(&self, cluster: &Cluster) {
        let clients = Clients::of(cluster);
        for (position, id) in self.ids.iter().enumerate() {
            let expected = if position < ERASED {
                StatusCode::NOT_FOUND
            } else {
                StatusCode::OK
            };
            assert_eq!(clients.read(0, &self.key, id).await.0, expected, "{id}");
        }
        let listed = ok(clients.get(0, &self.key, "sessions").await);
        assert_eq!(listed["total"], SESSIONS - ERASED);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_restore_across_splits_and_an_erased_session_opens_in_none() {
    let mut old = with_two_shards(3).start().await;
    let sessions = Sessions::create(&old).await;
    let folder = tempfile::tempdir().expect("a folder");
    let to = folder.path().to_str().expect("a path");
    let create = || old.json(&format!("backup create --to {to} -o json"));
    let before = create();
    assert_eq!(before["sessions"], SESSIONS);
    let mut sets = vec![before.clone()];
    split_while(&old, 12, || sets.push(create()));
    let after = create();
    sets.push(after.clone());
    let whole = json!({"sessions": SESSIONS, "missing": 0, "content": before["content"]});
    sets.iter().for_each(|set| assert_members(set, &whole));
    assert!(folder.path().join("keys/r0-s11").exists());

    let clients = Clients::of(&old);
    for id in &sessions.ids[..ERASED] {
        let path = format!("sessions/{id}/erase");
        ok(clients.post(1, &sessions.key, &path, Value::Null).await);
    }
    let forgotten = old.json(&format!("backup forget --to {to}"));
    let destroyed = forgotten["keysDestroyed"].as_u64().expect("a number");
    assert!(
        destroyed > ERASED as u64,
        "parents and children: {forgotten}"
    );
    let rest = SESSIONS - ERASED;
    for set in sets.iter().step_by(sets.len().div_ceil(8)).chain([&after]) {
        let line = format!("backup verify --from {to} --set {} -o json", name_of(set));
        let expected = json!({"opened": rest, "erased": ERASED, "damaged": 0});
        assert_members(&old.json(&line), &expected);
    }

    // The cluster itself takes the backup from before its splits.
    let restore = |set: &Value| format!("backup restore --from {to} --set {}", name_of(set));
    let id = &sessions.ids[ERASED];
    let path = format!("sessions/{id}");
    assert!(clients.delete(0, &sessions.key, &path).await.0.is_success());
    let line = format!(
        "{} --tenant acme --session {id} --replace",
        restore(&before)
    );
    assert_eq!(old.json(&line)["restored"], 1);
    sessions.assert_restored(&old).await;
    old.stop().await;

    // A cluster that was never split takes the backup from after them.
    let beside = async || {
        with_two_shards(1)
            .with_master_key_of(old.folder())
            .start()
            .await
    };
    let mut unsplit = beside().await;
    assert_members(
        &unsplit.json(&restore(&after)),
        &json!({"restored": rest, "erased": ERASED}),
    );
    sessions.assert_restored(&unsplit).await;
    unsplit.stop().await;

    // A cluster that has split, and goes on splitting, takes the one from before.
    let split = beside().await;
    split.run("cluster shards 3 --wait");
    split_while(&split, 8, || {
        assert_members(
            &split.json(&restore(&before)),
            &json!({"erased": ERASED, "damaged": 0}),
        );
    });
    sessions.assert_restored(&split).await;
}
