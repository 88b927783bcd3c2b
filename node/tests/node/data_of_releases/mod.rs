//! The promise to users: data stays readable. Every later release completely opens the folders and backups of a
//! release.
//!
//! `node/tests/released/` has the data of each release that stores something in another form. Its `README.md` says what
//! that is, and how it is made.
//!
//! | file | content |
//! |---|---|
//! | `archive.rs` | a release's folders, packed into one file |
//! | `nodes.rs` | a cluster that runs on such a folder |
//! | `record.rs` | what the release answered, compared with the answers of today's program |
//! | `replay.rs` | the release's log, applied by today's program |
//! | `writes_after_upgrade.rs` | writes to the release's folder |
//! | `write.rs`, `fill.rs`, `sharing.rs`, `cloud.rs`, `contents.rs` | how a release's folders are written |

mod archive;
mod cloud;
mod contents;
mod fill;
mod nodes;
mod record;
mod replay;
mod sharing;
mod write;
mod writes_after_upgrade;

use std::path::{Path, PathBuf};

use model::format::Format;
use serde_json::json;

use crate::support::PSPD;
use crate::support::releases::{self, for_each_release};
use archive::unpack;
use nodes::{Clock, DevFolder, Nodes};
use record::{Asked, OTHER_KEY, Record, SHARED, ask, hashes};

/// The folder with the data, in that of a release.
const DATA: &str = "data";
/// The folders of a release: see [`write`].
const ONE: &str = "one";
const WHOLE_LOG: &str = "whole-log";
const THREE: &str = "three";
const REGIONS: &str = "regions";
const BACKUP: &str = "backup";
/// The tenant whose sessions are written a moment before three nodes are killed.
const LAST: &str = "enterprise";

/// The folder of a release's cluster, unpacked, and what that cluster answered.
struct Unpacked {
    name: String,
    record: Record,
    work: tempfile::TempDir,
}

impl Unpacked {
    fn new(release: &Path, cluster: &str) -> Self {
        let work = tempfile::tempdir().expect("a folder");
        let record = format!("{cluster}.json");
        unpack(&release.join(DATA), &[cluster, &record], work.path());
        Self {
            name: format!("{cluster} in {}", release.display()),
            record: Record::read(&work.path().join(record)),
            work,
        }
    }

    fn folder(&self, name: &str) -> PathBuf {
        self.work.path().join(name)
    }

    fn clock(&self) -> Clock {
        Clock::showing(self.record.clock)
    }

    /// Fails if a cluster gives other answers than these.
    async fn compare(&self, nodes: &Nodes, answers: impl Iterator<Item = &Asked>) {
        let found = self.record.differences(nodes, answers).await;
        let (name, count) = (&self.name, found.len());
        let found = found.join("\n");
        assert!(found.is_empty(), "{name}: {count} differ:\n{found}");
    }

    /// Fails if a node or a replica was not opened, but copied from another one.
    async fn is_opened(&self, nodes: &Nodes) {
        let before = self.record.hashes.iter().map(|it| it.node);
        let now = hashes(nodes).await;
        let now = now.iter().map(|it| it.node);
        assert!(before.eq(now), "{}: a node was rebuilt", self.name);
        assert_eq!(nodes.repairs().await, 0, "{}: a replica", self.name);
    }
}

/// Opens a cluster's folder, compares everything, writes to it, and opens it again. Then raises the cluster's format.
async fn opens_and_goes_on(release: &Path, cluster: &str) {
    let unpacked = Unpacked::new(release, cluster);
    let record = &unpacked.record;
    let folder = DevFolder::found(unpacked.folder(cluster));
    let nodes = folder.start(Path::new(PSPD), unpacked.clock()).await;
    unpacked.compare(&nodes, record.answers.iter()).await;
    let written = writes_after_upgrade::write(&nodes, record).await;
    unpacked.is_opened(&nodes).await;
    nodes.stop().await;

    let nodes = folder.start(Path::new(PSPD), unpacked.clock()).await;
    unpacked.compare(&nodes, written.iter()).await;
    let same = record
        .answers
        .iter()
        .filter(|it| writes_after_upgrade::is_same(record, it));
    unpacked.compare(&nodes, same.clone()).await;
    unpacked.is_opened(&nodes).await;

    let raised = nodes.0.run("cluster upgrade");
    assert!(raised.contains(&Format::NEWEST.to_string()), "{raised}");
    unpacked.compare(&nodes, written.iter().chain(same)).await;
    nodes.stop().await;
}

for_each_release!(
    the_folder_of_a_stopped_node_opens_whole_and_takes_writes,
    the_folder_of_killed_nodes_opens_whole_and_takes_writes,
    the_folder_of_three_regions_opens_whole_and_takes_writes,
    a_backup_is_restored_whole,
);

async fn the_folder_of_a_stopped_node_opens_whole_and_takes_writes(release: &Path) {
    opens_and_goes_on(release, ONE).await;
}

async fn the_folder_of_killed_nodes_opens_whole_and_takes_writes(release: &Path) {
    opens_and_goes_on(release, THREE).await;
}

async fn the_folder_of_three_regions_opens_whole_and_takes_writes(release: &Path) {
    opens_and_goes_on(release, REGIONS).await;
}

/// The answers that a restored backup must give, too: the content of sessions, and which keys are valid.
fn in_backup(answers: &[Asked]) -> Vec<Asked> {
    let is_kept = |asked: &&Asked| {
        let path = asked.path.strip_prefix("/api/v2/sessions/");
        let is_content = path.is_some_and(|path| !path.contains('/'));
        is_content && asked.answer.status == 200 || asked.by.contains(OTHER_KEY)
    };
    let mut kept: Vec<Asked> = answers.iter().filter(is_kept).cloned().collect();
    for asked in &mut kept {
        // A restored session has another version.
        asked.answer.etag = None;
        if asked.by.contains(OTHER_KEY) {
            asked.answer.body = json!({});
        }
    }
    kept
}

/// Compares what backups have since format 15: audit logs, sites, older versions and webhook endpoints.
async fn compare_history(record: &Record, nodes: &Nodes) {
    let (by, sites) = (&record.tenant, format!("{SHARED}/sites"));
    let Some(id) = record.sessions.get("shared") else {
        return;
    };
    let good_version = format!("/api/v2/sessions/{id}/revisions/1.6");
    for (path, part) in [
        // This hash covers all earlier records, and so both backups.
        ("/api/v2/audit", "/18/hash"),
        ("/api/v2/webhooks", "/webhooks/1/url"),
        (sites.as_str(), "/sites/shop.example/refresh"),
        (sites.as_str(), "/sites/shop.example/group"),
        (good_version.as_str(), "/cookies"),
    ] {
        let mut answers = record.answers.iter();
        let before = answers.find(|it| it.by == *by && it.path == path);
        let before = before.and_then(|it| it.answer.body.pointer(part));
        assert!(before.is_some(), "{path} {part} is not recorded");
        let now = ask(nodes, &record.keys, by, path).await;
        assert_eq!(now.answer.body.pointer(part), before, "{path} {part}");
    }
}

async fn a_backup_is_restored_whole(release: &Path) {
    let mut unpacked = Unpacked::new(release, ONE);
    unpack(&release.join(DATA), &[BACKUP], unpacked.work.path());
    let cluster = unpacked.clock().cluster(Path::new(PSPD)).with_nodes(1);
    let cluster = cluster.with_master_key_of(&unpacked.folder(ONE));
    let cluster = cluster.start().await;
    for verb in ["verify", "restore"] {
        let from = unpacked.folder(BACKUP);
        cluster.run(&format!("backup {verb} --from {}", from.display()));
    }
    let nodes = Nodes(cluster);
    // The tenants of the new cluster keep their own keys.
    unpacked.record.keys.extend(nodes.keys());
    let answers = in_backup(&unpacked.record.answers);
    assert!(answers.len() > 20, "{}", answers.len());
    unpacked.compare(&nodes, answers.iter()).await;
    compare_history(&unpacked.record, &nodes).await;
    nodes.stop().await;
}

#[test]
fn the_log_of_each_release_gives_the_state_that_it_gave_then() {
    for release in releases::all() {
        for cluster in [ONE, WHOLE_LOG, THREE, REGIONS] {
            let unpacked = Unpacked::new(&release, cluster);
            for (node, said) in unpacked.record.hashes.iter().enumerate() {
                let data = unpacked.folder(cluster).join(format!("node-{node}/data"));
                let compared = replay::compare(&data, said);
                println!("{}, node {node}: {compared:?}", unpacked.name);
                // The log of such a small cluster is purged only after an erasure.
                assert!(cluster == ONE || compared.stored == 0, "{compared:?}");
            }
        }
    }
}

/// Writes the data of a release: see `node/tests/released/README.md`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "writes the data of a release"]
async fn the_data_of_a_release_is_written() {
    let (release, program) = releases::to_record();
    write::write(&program, &release.join(DATA)).await;
}
