//! Searches the disks of stopped nodes: all files as they are, and also the opened states, because their tables are
//! compressed.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kit::Cluster;
use storage::db::StateConfig;
use storage::state::StateEngine;
use storage::state::digest::for_each_value;
use tokio::time::Instant;

fn files(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).expect("a folder") {
        let path = entry.expect("an entry").path();
        match path.is_dir() {
            true => files(&path, found),
            false => found.push(path),
        }
    }
}

/// Cuts off the unused space of a log's file. One block of it stays, because what is searched for may end with zeros.
fn without_unused_end(bytes: &[u8]) -> &[u8] {
    const ZEROS: &[u8] = &[0; 4096];
    let blocks = bytes.rchunks(ZEROS.len());
    let unused = blocks.take_while(|block| *block == ZEROS).count();
    &bytes[..bytes.len() - unused.saturating_sub(1) * ZEROS.len()]
}

/// Passes everything that a stopped node has stored to `look`, piece by piece, with the place of each piece.
pub(crate) fn search(cluster: &Cluster, node: usize, look: &mut dyn FnMut(&str, &[u8])) {
    let folder = cluster.folder().join(format!("node-{node}"));
    let mut all = Vec::new();
    files(&folder, &mut all);
    assert!(all.len() > 10, "{all:?}");
    for path in all {
        let bytes = fs::read(&path).expect("a file");
        look(&path.display().to_string(), without_unused_end(&bytes));
    }
    let groups = folder.join("data/groups");
    let engine = StateEngine::rocksdb(StateConfig::default()).expect("an engine");
    for group in engine.groups(&groups).expect("a folder") {
        let store = engine.open(&groups, group).expect("a state");
        let view = store.current().view();
        let end = Instant::now() + Duration::from_secs(30);
        let place = format!("the state of group {group}");
        let whole = for_each_value(&*view, end, &mut |key, value| {
            look(&place, key);
            look(&place, value);
        });
        assert!(whole.expect("it can be read"));
    }
}
