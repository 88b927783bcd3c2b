//! Tests of the copies of key files, and of pruning beside other commands.

use std::fs;

use environment::config::Keep;

use super::*;
use crate::prune::prune;

const ONE: Keep = Keep {
    last: 1,
    daily: 0,
    weekly: 0,
    monthly: 0,
};

#[tokio::test]
async fn a_key_file_survives_one_damaged_copy_and_an_erasure_reaches_both() {
    let (cluster, (folder, place)) = (Server::start(4).await, folder());
    let (first, all) = (cluster.back_up(&place).await, cluster.now());
    cluster.world.lock().sessions.remove(&session(0));
    let files = ["keys/r0-s0", "keys/r0-s0.copy"].map(|name| folder.path().join(name));
    for file in files.iter().cycle().take(3) {
        fs::write(file, &fs::read(file).unwrap()[..100]).unwrap();
        assert_eq!(cluster.restore(&place, &first).await, all);
        cluster.back_up(&place).await;
    }
    let before = fs::read(&files[1]).unwrap();
    cluster
        .world
        .lock()
        .sessions
        .insert(session(0), State::Erased);
    let forget = async || {
        purge_erased(&cluster.http, &place, ForeignPlace::Refuse)
            .await
            .unwrap()
    };
    assert_eq!(forget().await, 1);
    // As if it was killed between the two, and another one while it wrote.
    fs::write(&files[1], &before).unwrap();
    fs::write(folder.path().join("new/1"), before).unwrap();
    forget().await;
    fs::remove_file(&files[0]).unwrap();
    assert_eq!(cluster.restore(&place, &first).await, cluster.now());
    assert!(!folder.path().join("new/1").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[expect(
    clippy::disallowed_methods,
    reason = "the server answers only when the other command is done"
)]
async fn a_prune_takes_nothing_from_a_backup_that_is_being_made() {
    let (cluster, (folder, place)) = (Server::start(2).await, folder());
    cluster.back_up(&place).await;
    cluster.world.lock().sessions.remove(&session(0));
    cluster.back_up(&place).await;
    cluster
        .world
        .lock()
        .sessions
        .insert(session(2), State::Lives(0, Version::FIRST));
    let other = BackupStore::open(folder.path().to_str().unwrap()).unwrap();
    cluster.after("/admin/v1/backup/r1-s0", move |_| {
        block_in_place(|| Handle::current().block_on(prune(&other, ONE))).unwrap();
    });
    let last = cluster.back_up(&place).await;
    assert_eq!(prune(&place, ONE).await.unwrap().removed.len(), 1);
    assert_eq!(cluster.restore(&place, &last).await, cluster.now());
    assert!(
        KeyFile::read(&place, "r0-s0")
            .await
            .unwrap()
            .sessions()
            .eq([session(2)])
    );
}

#[tokio::test]
async fn no_flipped_bit_of_a_table_of_contents_passes_or_lets_a_prune_remove_data() {
    let (cluster, (folder, place)) = (
        damage::with_ledgers(model::format::Format::NEWEST).await,
        folder(),
    );
    let set = cluster.back_up(&place).await;
    let file = folder.path().join(format!("sets/{}.json", set.name));
    let intact = fs::read(&file).unwrap();
    for at in 0..intact.len() {
        let mut bytes = intact.clone();
        bytes[at] ^= 1;
        fs::write(&file, bytes).unwrap();
        assert!(BackupSet::load(&place, None).await.is_err(), "{at}");
        assert!(prune(&place, ONE).await.is_err(), "{at}");
    }
}

#[tokio::test]
async fn what_a_failed_backup_has_stored_is_pruned_at_once() {
    let (cluster, (folder, place)) = (Server::start(2).await, folder());
    cluster.back_up(&place).await;
    let (before, keys) = (
        place.sizes(&crate::catalog::FOLDERS).await.unwrap(),
        folder.path().join("keys/names"),
    );
    fs::remove_file(&keys).unwrap();
    fs::create_dir(&keys).unwrap();
    let wanted = CreateOptions {
        full: true,
        partial: false,
        foreign: ForeignPlace::Refuse,
    };
    assert!(create(&cluster.http, &place, wanted).await.is_err());
    assert!(prune(&place, ONE).await.unwrap().freed_bytes > 0);
    assert_eq!(place.sizes(&crate::catalog::FOLDERS).await.unwrap(), before);
}

#[tokio::test]
async fn a_backup_that_has_failed_its_verification_pushes_out_no_good_one() {
    let (cluster, (_folder, place)) = (Server::start(2).await, folder());
    let mut names = vec![cluster.back_up(&place).await.name];
    for _ in 0..2 {
        let name = cluster.back_up(&place).await.name;
        place.reserve(&format!("failed/{name}")).await.unwrap();
        names.push(name);
    }
    assert_eq!(
        prune(&place, ONE).await.unwrap().removed,
        [names.remove(1)].into()
    );
}
