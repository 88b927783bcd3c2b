//! Damage on a node's disk: damaged data is never served, and the node repairs itself without an operator.

use std::fs;
use std::path::{Path, PathBuf};

use kit::{Cluster, until};

use crate::support::{read_numbered, start, start_with};

/// Flips a bit in a file, as a failing disk does.
fn flip(path: &Path, at: usize) {
    let mut bytes = fs::read(path).expect("the file is read");
    bytes[at] ^= 0x40;
    fs::write(path, bytes).expect("the file is written");
}

fn files(folder: &Path, name: &str) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(folder) else {
        return Vec::new();
    };
    let mut found: Vec<PathBuf> = entries
        .filter_map(|entry| Some(entry.ok()?.path()))
        .collect();
    found.sort();
    let (folders, mut files): (Vec<_>, Vec<_>) = found.into_iter().partition(|path| path.is_dir());
    files.retain(|path| path.to_string_lossy().contains(name));
    files.extend(folders.iter().flat_map(|folder| self::files(folder, name)));
    files
}

/// Text that does not compress.
fn noise(seed: usize, length: usize) -> String {
    let mut state = 0x9E37_79B9_7F4A_7C15_u64.wrapping_mul(seed as u64 + 1);
    let mut next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        char::from(b'!' + u8::try_from(state % 90).unwrap_or_default())
    };
    (0..length)
        .map(|_| next())
        .filter(|c| !matches!(c, '"' | '\\'))
        .collect()
}

fn document(number: usize, length: usize) -> String {
    let value = noise(number, length);
    format!(
        r#"{{"name":"session {number}","origins":[{{"origin":"https://a.example","localStorage":[{{"name":"k","value":"{value}"}}]}}]}}"#
    )
}

/// Creates sessions of [`document`], through three nodes in turn.
async fn create_noisy(cluster: &Cluster, count: usize, length: usize) -> Vec<String> {
    let mut ids = Vec::new();
    for number in 0..count {
        ids.push(cluster.create(number % 3, &document(number, length)).await);
    }
    ids
}

#[tokio::test]
async fn a_node_whose_log_is_damaged_comes_back_under_a_new_id_with_everything() {
    let mut cluster = start().await;
    let mut ids = create_noisy(&cluster, 12, 2000).await;
    let old = cluster.node(2).pid;
    cluster.dev_node("kill", 2);
    let data = cluster.folder().join("node-2/data");
    flip(&files(&data.join("log"), "segment-")[0], 100);
    for number in 12..15 {
        ids.push(cluster.create(number % 2, &document(number, 2000)).await);
    }
    cluster.dev_node("start", 2);
    assert_ne!(cluster.node(2).pid, old);
    until("only its new id is in the cluster", async || {
        let status = cluster.admin(0, "cluster").await?;
        let nodes = status["nodes"].as_array()?;
        let mut known: Vec<u64> = nodes
            .iter()
            .filter_map(|node| node["id"].as_u64())
            .collect();
        known.sort_unstable();
        (known == [1, 2, 4]).then_some(())
    })
    .await;
    read_numbered(&cluster, 2, &ids).await;
    assert!(!data.join("rebuild").exists(), "it is done");
    until("the old replicas and the old log are deleted", async || {
        let old = ["damaged/groups", "damaged/log"].map(|folder| data.join(folder));
        let mut old = old.iter();
        old.all(|folder| files(folder, "").is_empty()).then_some(())
    })
    .await;
    // It keeps this id.
    cluster.dev_node("stop", 2);
    cluster.dev_node("start", 2);
    assert_eq!(cluster.admin(2, "cluster").await.unwrap()["node"], 4);
    cluster.stop().await;
}

#[tokio::test]
async fn nodes_that_all_find_their_map_damaged_start_again_as_they_were() {
    let mut cluster = start().await;
    let ids = create_noisy(&cluster, 3, 2000).await;
    cluster.stop().await;
    for node in 0..3 {
        let own = cluster.folder().join(format!("node-{node}/data/node"));
        let maps = files(&own, "map");
        assert!(!maps.is_empty(), "there is a map");
        for map in maps {
            flip(&map, 40);
        }
    }
    cluster.start_again().await;
    for (number, id) in ids.iter().enumerate() {
        let name = format!("session {number}");
        assert_eq!(cluster.read(number, id).await["name"], name);
        let status = cluster.admin(number, "cluster").await.unwrap();
        assert_eq!(status["node"], number + 1, "it has its old id");
    }
    cluster.stop().await;
}

#[tokio::test]
async fn damage_in_unread_data_is_found_by_a_scrub_and_repaired_from_another_node() {
    let mut cluster = start_with(&["storage.shard_log=1MiB"]).await;
    let ids = create_noisy(&cluster, 30, 500_000).await;
    let groups = cluster.folder().join("node-1/data/groups");
    let tables = || -> Vec<PathBuf> {
        let mut found = files(&groups, ".blob");
        found.retain(|path| path.to_string_lossy().contains("tablet-"));
        found
    };
    let table = until("something is on the disk", async || {
        tables()
            .into_iter()
            .find(|path| fs::metadata(path).is_ok_and(|it| it.len() > 200_000))
    })
    .await;
    // In place, because the node has the file open.
    {
        use std::os::unix::fs::FileExt as _;
        let file = fs::OpenOptions::new()
            .read(true)
            .write(true)
            .open(&table)
            .unwrap();
        let (mut byte, at) = ([0], 100_000);
        file.read_exact_at(&mut byte, at).unwrap();
        file.write_all_at(&[byte[0] ^ 0x40], at).unwrap();
    }
    cluster.run("node scrub");
    until("the damage is found and repaired", async || {
        let report = cluster.admin(1, "scrub").await?;
        let repaired = report["repairs"].as_object()?.is_empty();
        (report["damage"].as_u64()? > 0 && repaired).then_some(())
    })
    .await;
    until("the node counts the repair", async || {
        let repairs = cluster.metric(1, "psp_replica_repairs_total").await?;
        (repairs == 1.0).then_some(())
    })
    .await;
    read_numbered(&cluster, 1, &ids).await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_compaction_gives_back_what_was_overwritten_and_changes_nothing_else() {
    let mut cluster = start_with(&["storage.shard_log=1MiB"]).await;
    let ids = create_noisy(&cluster, 12, 300_000).await;
    for round in 1..4 {
        for (number, id) in ids.iter().enumerate() {
            let body = document(number + 100 * round, 300_000);
            let request = cluster.request(reqwest::Method::PUT, number % 3, &format!("/{id}"));
            let answer = request.body(body).send().await.unwrap();
            assert!(answer.status().is_success(), "{answer:?}");
        }
    }
    let lines = cluster.run("node compact");
    assert_eq!(lines.lines().count(), 3, "{lines}");
    // Each session is one value of about 240 KB when compressed. Replaced values are garbage at once.
    for node in 0..3 {
        let report = cluster.admin(node, "compact").await.unwrap();
        assert_eq!(report["passes"], 1, "{report}");
        assert_eq!(report["running"], false, "{report}");
        assert_eq!(report["skipped"], serde_json::json!({}), "{report}");
        let (before, after) = (report["before"].as_u64(), report["after"].as_u64());
        assert!(after < before && after > Some(12 * 200_000), "{report}");
    }
    for (number, id) in ids.iter().enumerate() {
        let name = format!("session {}", number + 300);
        assert_eq!(cluster.read(2, id).await["name"], name);
    }
    cluster.stop().await;
}
