//! Tests of what backups in one place share: the files with keys, and the names of backups.

use super::*;

/// Two backups read the same file, and each adds its own key.
#[tokio::test]
async fn no_backup_drops_the_keys_of_another_one() {
    let (_folder, on_disk) = folder();
    let in_store = BackupStore::in_memory();
    for place in [on_disk, in_store] {
        let both = [1, 2].map(|number| {
            let mut change = KeyChanges::default();
            change.keys.push(session(number), &[number; 72]);
            change
        });
        let files = [
            KeyFile::read(&place, "r0-s0").await.expect("read"),
            KeyFile::read(&place, "r0-s0").await.expect("read"),
        ];
        let [first, second] = files;
        let [own, other] = both;
        assert_eq!(first.replace(&own).await.expect("stored"), Some(0));
        assert_eq!(second.replace(&other).await.expect("compared"), None);
        let nothing_new = async || Ok(KeyChanges::default());
        let updated = keys::update(&place, "r0-s0", other, nothing_new).await;
        assert_eq!(updated.expect("stored"), 0);
        let keys = KeyFile::read(&place, "r0-s0").await.expect("read");
        assert!([1, 2].iter().all(|it| keys.find(session(*it)).is_some()));
    }
}

#[tokio::test]
async fn a_name_is_given_to_one_backup_only() {
    let (_folder, on_disk) = folder();
    let in_store = BackupStore::in_memory();
    for place in [on_disk, in_store] {
        assert!(place.reserve("tenants/now").await.expect("made"));
        assert!(!place.reserve("tenants/now").await.expect("compared"));
    }
}

#[tokio::test]
async fn an_erased_session_leaves_the_keys_of_every_shard_that_ever_had_it() {
    let (_folder, place) = folder();
    let cluster = Server::start(3).await;
    // These files belong to an earlier cluster with other shards, from which this one was restored.
    for group in ["r0-s7", "r5-s0"] {
        let mut change = KeyChanges::default();
        for number in 0..3 {
            change.keys.push(session(number), &[number; 72]);
        }
        let file = KeyFile::read(&place, group).await.expect("read");
        file.replace(&change).await.expect("stored");
    }
    let erase = |key| cluster.world.lock().sessions.insert(key, State::Erased);
    let left = async |group: &str| {
        let keys = KeyFile::read(&place, group).await.expect("read");
        [0, 1, 2].map(|number| keys.find(session(number)).is_some())
    };
    erase(session(1));
    let purged = purge_erased(&cluster.http, &place, ForeignPlace::Refuse).await;
    assert_eq!(purged.expect("forgotten"), 2);
    assert_eq!(left("r0-s7").await, [true, false, true]);
    assert_eq!(left("r5-s0").await, [true, false, true]);
    erase(session(2));
    cluster.back_up(&place).await;
    assert_eq!(left("r0-s7").await, [true, false, false]);
}

#[tokio::test]
async fn a_second_restore_brings_no_revoked_api_key_back() {
    let (cluster, (_folder, place)) = (Server::start(2).await, folder());
    cluster.world.lock().has_api_key = true;
    let mut set = cluster.back_up(&place).await;
    set.cluster = "lost".to_owned();
    // A new cluster.
    let sessions = std::mem::take(&mut cluster.world.lock().sessions);
    cluster.world.lock().has_api_key = false;
    cluster.restore(&place, &set).await;
    assert!(cluster.world.lock().has_api_key);
    // The key is revoked, and the backup restored again.
    cluster.world.lock().sessions = sessions;
    cluster.world.lock().has_api_key = false;
    cluster.restore(&place, &set).await;
    assert!(!cluster.world.lock().has_api_key);
}
