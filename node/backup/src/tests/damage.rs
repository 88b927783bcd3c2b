//! Tests of backups in which files are damaged or gone.

use std::fs;
use std::path::Path;

use model::format::Format;
use model::meta::history::BillingStart;
use model::shard::{LedgerPart, LedgerPosition, LedgerSummary};
use model::testing::MemoryState;

use super::*;
use crate::findings::Findings;
use crate::set::Draft;
use crate::store::Condition;

/// A cluster of this format with four sessions. Each backup gets a pack of ledgers from each shard.
pub(super) async fn with_ledgers(format: Format) -> Server {
    let (cluster, mut frames) = (Server::start(4).await, Vec::new());
    Frame::Ledger(TENANT, LedgerPart::Records(Vec::new())).write(&mut frames);
    let (position, start) = (LedgerPosition::default(), BillingStart::default());
    let summary = LedgerSummary::load(
        &MemoryState::default(),
        TENANT,
        position,
        start,
        [1; 16],
        None,
    );
    Frame::Ledger(
        TENANT,
        LedgerPart::Summary(Box::new(summary.expect("read"))),
    )
    .write(&mut frames);
    Frame::End(0).write(&mut frames);
    let mut world = cluster.world.lock();
    world.format = format.0;
    for shard in ["r0-s0", "r1-s0"] {
        let request = format!("POST /admin/v1/backup/{shard}");
        world.answers.insert(request, frames.clone());
    }
    drop(world);
    cluster
}

/// Lets the cluster answer a `POST` below `/admin/v1/backup/` with this JSON.
fn answer(cluster: &Server, route: &str, json: &Value) {
    let request = format!("POST /admin/v1/backup/{route}");
    (cluster.world.lock().answers).insert(request, json.to_string().into());
}

async fn findings(place: &BackupStore, set: &BackupSet) -> Findings {
    let verified = verify::verify(Err(String::new()), place, set).await;
    verified.expect("read").findings
}

fn flip(file: &Path, at: usize, bit: u8) {
    let mut bytes = fs::read(file).expect("read");
    bytes[at] ^= bit;
    fs::write(file, bytes).expect("written");
}

#[tokio::test]
async fn each_flipped_bit_is_found_and_costs_at_most_one_session() {
    let (cluster, (folder, place)) = (Server::start(6).await, folder());
    let set = cluster.back_up(&place).await;
    fs::remove_file(folder.path().join("keys/r0-s0.copy")).expect("removed");
    let group = &set.groups[0];
    for name in [
        group.packs[0].name.as_str(),
        group.list.name.as_str(),
        "keys/r0-s0",
    ] {
        let file = folder.path().join(name);
        // Without its id and its mark, the first row of a key file is that of an older version. All keys are there.
        let first = if name.starts_with("keys") { 25 } else { 0 };
        for at in first..fs::read(&file).expect("read").len() {
            let bit = 1 << (at % 8);
            flip(&file, at, bit);
            let found = findings(&place, &set).await;
            assert!(found.objects.iter().eq([name]), "{name} at {at}: {found:?}");
            let costs = if name.starts_with("data") {
                1..=1
            } else {
                0..=1
            };
            assert!(costs.contains(&found.damaged), "{name} at {at}: {found:?}");
            assert_eq!(found.erased.len(), 0, "{name} at {at}");
            flip(&file, at, bit);
        }
    }
}

#[tokio::test]
async fn a_restore_goes_on_past_a_pack_that_is_gone_and_one_without_checksums() {
    let (cluster, (folder, place)) = (Server::start(6).await, folder());
    let set = cluster.back_up(&place).await;
    let pack = |group: usize| folder.path().join(&set.groups[group].packs[0].name);
    fs::remove_file(pack(0)).expect("removed");
    fs::remove_dir_all(folder.path().join("sums")).expect("removed");
    // The length of the first frame.
    flip(&pack(1), 3, 1);
    let wanted = restore::RestoreOptions::default();
    let restored = restore::restore(&cluster.http, &place, &set, wanted).await;
    let restored = restored.expect("restored");
    assert!(restored.check_complete().is_err());
    assert_eq!(restored.sessions, 2);
    let named = restored.findings.sessions.iter().map(|it| it.id.clone());
    let lost = [0, 2, 4, 1].map(|number| session(number).session.to_string());
    assert_eq!(named.collect::<Vec<_>>(), lost);
}

#[tokio::test]
async fn a_later_backup_does_not_make_a_lost_key_look_erased() {
    let (cluster, (folder, place)) = (Server::start(4).await, folder());
    let first = cluster.back_up(&place).await;
    fs::remove_dir_all(folder.path().join("keys")).expect("removed");
    cluster.world.lock().sessions.remove(&session(0));
    cluster.back_up(&place).await;
    let last = cluster.back_up(&place).await;
    let found = findings(&place, &first).await;
    assert_eq!((found.damaged, found.erased.len()), (1, 0));
    (cluster.world.lock().sessions).insert(session(2), State::Erased);
    cluster.back_up(&place).await;
    let found = findings(&place, &last).await;
    assert_eq!((found.damaged, found.erased.len()), (0, 1));
}

#[tokio::test]
async fn a_damaged_list_stops_no_later_backup() {
    let (cluster, (folder, place)) = (Server::start(4).await, folder());
    let first = cluster.back_up(&place).await;
    flip(&folder.path().join(&first.groups[0].list.name), 30, 1);
    assert_eq!(cluster.back_up(&place).await.content(), first.content());
}

#[tokio::test]
async fn a_backup_of_another_draft_is_refused_and_is_no_base() {
    let (cluster, (_folder, place)) = (Server::start(2).await, folder());
    let mut set = cluster.back_up(&place).await;
    set.draft = Some(Draft {
        format: 15,
        number: 0,
    });
    set.store(&place).await.expect("stored");
    let refused = BackupSet::load(&place, None).await.expect_err("refused");
    let text = refused.to_string();
    assert!(
        text.contains("draft 0 of the unreleased format 15"),
        "{text}"
    );
    let next = cluster.back_up(&place).await;
    assert!(next.groups[0].packs[0].name.contains(&next.name));
}

#[tokio::test]
async fn a_shard_is_stored_again_if_one_of_its_packs_is_gone_or_cut() {
    let (cluster, (folder, place)) = (with_ledgers(Format::LEDGER_EVENTS).await, folder());
    let first = cluster.back_up(&place).await;
    fs::remove_file(folder.path().join(&first.groups[0].packs[0].name)).expect("removed");
    // `back_up` verifies each backup.
    let second = cluster.back_up(&place).await;
    assert_eq!(second.groups[1].packs, first.groups[1].packs);
    fs::write(folder.path().join(&second.groups[1].packs[0].name), "cut").expect("written");
    let third = cluster.back_up(&place).await;
    let ledgers = third.ledgers().next().expect("ledgers");
    fs::remove_file(folder.path().join(&ledgers.packs[0].name)).expect("removed");
    assert_eq!(cluster.back_up(&place).await.content(), first.content());
}

#[tokio::test]
async fn the_listing_of_a_bucket_tells_which_packs_are_lost() {
    let place = BackupStore::in_memory();
    let put = async |name, text: &'static str| place.put(name, text.into()).await.expect("stored");
    let (whole, cut) = (put("data/a/0", "ab").await, put("data/b/0", "ab").await);
    put("data/b/0", "a").await;
    let mut gone = whole.clone();
    gone.name = "data/c/0".to_owned();
    let lost = place.find_lost("data", [&whole, &cut, &gone]).await;
    let expected = [
        (cut.name, Condition::Damaged),
        (gone.name, Condition::Missing),
    ];
    assert_eq!(lost.expect("listed"), expected.into());
}

#[tokio::test]
async fn a_missing_key_file_is_a_loss_only_after_a_backup_that_wrote_it() {
    let (cluster, (folder, place)) = (with_ledgers(Format::LEDGER_EVENTS).await, folder());
    let has_lost_keys = async |name| {
        let file = KeyFile::read(&place, name).await.expect("read");
        file.has_lost_keys().await.expect("read")
    };
    assert!(!has_lost_keys("r0-s0").await);
    cluster.back_up(&place).await;
    assert!(!has_lost_keys("r0-s0").await);
    fs::remove_dir_all(folder.path().join("keys")).expect("removed");
    assert!(has_lost_keys("r0-s0").await && has_lost_keys("names").await);
    assert!(!has_lost_keys("r2-s0").await, "a shard of a new region");
}

#[tokio::test]
async fn a_restore_tells_another_master_key_from_a_changed_backup() {
    let (cluster, (_folder, place)) = (Server::start(2).await, folder());
    answer(&cluster, "proof", &json!({"key": 1, "proof": "aa"}));
    let set = cluster.back_up(&place).await;
    answer(&cluster, "proof", &json!({"key": 1, "proof": "bb"}));
    let wanted = restore::RestoreOptions::default();
    for (unopened, cause) in [
        (json!([]), "the backup is not what was backed up"),
        (
            json!([{"position": 0}]),
            "the cluster has another master key",
        ),
    ] {
        answer(&cluster, "check", &json!({"unopened": unopened}));
        let refused = restore::restore(&cluster.http, &place, &set, wanted.clone()).await;
        let text = refused.err().expect("refused").to_string();
        assert!(text.starts_with(cause), "{text}");
    }
    assert!(cluster.world.lock().restored.is_empty());
}

/// pspd 0.9.0 knows the formats 1 and 2.
#[tokio::test]
async fn only_backups_of_format_15_have_a_format_that_older_programs_refuse() {
    for (of_cluster, of_backup) in [(13, 1), (14, 2), (15, 3)] {
        let (cluster, (_folder, place)) = (with_ledgers(Format(of_cluster)).await, folder());
        cluster.back_up(&place).await;
        let set = BackupSet::load(&place, None).await.expect("loaded");
        assert_eq!(set.format, of_backup);
    }
}

#[tokio::test]
async fn a_session_that_lives_in_its_cluster_does_not_count_as_erased() {
    let (cluster, (_folder, place)) = (Server::start(4).await, folder());
    answer(&cluster, "check", &json!({"unopened": []}));
    let set = cluster.back_up(&place).await;
    let mut destroyed = KeyChanges::default();
    destroyed.erased.extend([session(0), session(1)]);
    keys::purge(&place, &destroyed).await.expect("purged");
    (cluster.world.lock().sessions).insert(session(0), State::Erased);
    let counts = async || {
        let verified = verify::verify(Ok(&cluster.http), &place, &set).await;
        let found = verified.expect("read").findings;
        (found.damaged, found.erased.len())
    };
    assert_eq!(counts().await, (1, 1));
    // A restored cluster can have sessions that the backup's cluster has erased since.
    cluster.world.lock().id = "drill".to_owned();
    assert_eq!(counts().await, (0, 2));
}

#[tokio::test]
async fn an_older_copy_of_a_key_file_makes_no_session_look_erased() {
    let (cluster, (folder, place)) = (Server::start(2).await, folder());
    let first = cluster.back_up(&place).await;
    let file = folder.path().join("keys/r0-s0");
    let older = fs::read(&file).expect("read");
    (cluster.world.lock().sessions).insert(session(2), State::Lives(0, Version::FIRST));
    let second = cluster.back_up(&place).await;
    fs::write(&file, older).expect("written");
    fs::remove_file(file.with_extension("copy")).expect("removed");
    assert!(findings(&place, &first).await.is_intact());
    let found = findings(&place, &second).await;
    assert_eq!((found.damaged, found.erased.len()), (1, 0));
    // A later backup does not hide the loss.
    cluster.world.lock().sessions.remove(&session(2));
    cluster.back_up(&place).await;
    let found = findings(&place, &second).await;
    assert_eq!((found.damaged, found.erased.len()), (1, 0));
}

/// Gives the tenant a sealed title, a name key and an API key.
fn seal_names(cluster: &Server) {
    let sealed = Tenant {
        title: "sealed:title".to_owned(),
        ..tenant()
    };
    let mut frames = Vec::new();
    Frame::Tenant(Box::new(sealed)).write(&mut frames);
    Frame::NameKey(TENANT, Blob(vec![1; 72].into())).write(&mut frames);
    Frame::ApiKey(KeyHash([1; 32]), api_key(TENANT)).write(&mut frames);
    Frame::End(0).write(&mut frames);
    let request = "GET /admin/v1/backup/meta?since=0".to_owned();
    cluster.world.lock().answers.insert(request, frames);
}

#[tokio::test]
async fn a_name_key_that_an_older_copy_of_its_file_lacks_is_damage() {
    let (cluster, (folder, place)) = (Server::start(2).await, folder());
    cluster.back_up(&place).await;
    let file = folder.path().join("keys/names");
    let older = fs::read(&file).expect("read");
    seal_names(&cluster);
    let set = cluster.back_up(&place).await;
    fs::write(&file, older).expect("written");
    fs::remove_file(file.with_extension("copy")).expect("removed");
    let found = findings(&place, &set).await;
    assert!(found.objects.contains("keys/names"), "{found:?}");
}

#[tokio::test]
async fn no_api_key_is_restored_while_a_name_key_lacks_its_master_key() {
    let (cluster, (_folder, place)) = (Server::start(0).await, folder());
    seal_names(&cluster);
    let set = cluster.back_up(&place).await;
    let unopened = json!({"unopened": [{"position": 0, "missingMasterKey": 3}]});
    answer(&cluster, "check", &unopened);
    let wanted = restore::RestoreOptions {
        keys: true,
        ..Default::default()
    };
    let stopped = restore::restore(&cluster.http, &place, &set, wanted).await;
    assert!(!cluster.world.lock().has_api_key);
    let text = stopped.err().expect("stopped").to_string();
    assert!(text.contains("master key 3"), "{text}");
}

#[tokio::test]
async fn no_backup_is_made_if_no_group_had_a_tenants_ledger() {
    let (cluster, (_folder, place)) = (with_ledgers(Format::NEWEST).await, folder());
    for frames in cluster.world.lock().answers.values_mut() {
        frames.clear();
        Frame::End(0).write(frames);
    }
    let wanted = CreateOptions {
        full: false,
        partial: false,
        foreign: ForeignPlace::Refuse,
    };
    let refusal = create(&cluster.http, &place, wanted)
        .await
        .expect_err("refused");
    assert!(
        refusal.to_string().contains("the ledger of acme has moved"),
        "{refusal}"
    );
}
