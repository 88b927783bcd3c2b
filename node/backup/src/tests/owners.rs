//! Tests of places to which several clusters come.

use environment::exit::Exit;

use super::*;

/// A cluster with these sessions. Its tenant has the usual number and name, and was created by this request.
async fn cluster(id: &str, made_by: u8, sessions: &[u8]) -> Server {
    let server = Server::start(0).await;
    let mut world = server.world.lock();
    id.clone_into(&mut world.id);
    world.tenant = Some(Tenant {
        made_by: RequestId([made_by; 16]),
        ..tenant()
    });
    for number in sessions {
        let lives = State::Lives(0, Version::FIRST);
        world.sessions.insert(session(*number), lives);
    }
    drop(world);
    server
}

fn erase_tenant(server: &Server) {
    let mut world = server.world.lock();
    world.sessions.clear();
    world.tenant.as_mut().expect("a tenant").erased = Some(UnixMillis(2));
}

/// The number of destroyed keys, or `None` if the place is refused.
async fn forget(server: &Server, place: &BackupStore, foreign: ForeignPlace) -> Option<u64> {
    purge_erased(&server.http, place, foreign).await.ok()
}

#[tokio::test]
async fn an_erased_tenant_loses_its_own_keys_and_not_those_of_its_namesake() {
    let (_folder, place) = folder();
    let production = cluster("production", 1, &[1, 2, 3]).await;
    let staging = cluster("staging", 2, &[4]).await;
    production.back_up(&place).await;
    assert_eq!(forget(&staging, &place, ForeignPlace::Refuse).await, None);
    assert_eq!(forget(&staging, &place, ForeignPlace::Adopt).await, Some(0));
    staging.back_up(&place).await;
    erase_tenant(&staging);
    staging.back_up(&place).await;
    let keys = KeyFile::read(&place, "r0-s0").await.expect("read");
    assert!(keys.sessions().eq([1, 2, 3].map(session)));
}

#[tokio::test]
async fn a_place_without_an_owner_goes_to_the_cluster_whose_sessions_it_has() {
    let (folder, place) = folder();
    let production = cluster("production", 1, &[1, 2, 3]).await;
    let staging = cluster("staging", 2, &[4]).await;
    let drill = cluster("drill", 1, &[3]).await;
    production.back_up(&place).await;
    forget(&staging, &place, ForeignPlace::Adopt).await;
    staging.back_up(&place).await;
    std::fs::remove_file(folder.path().join("owner.json")).expect("removed");
    for (server, expected) in [(&staging, None), (&drill, None), (&production, Some(0))] {
        assert_eq!(forget(server, &place, ForeignPlace::Refuse).await, expected);
    }
}

#[tokio::test]
async fn a_place_without_an_owner_stays_with_a_restored_cluster_that_has_used_it_since() {
    let (folder, place) = folder();
    let lost = cluster("lost", 1, &[1, 2, 3]).await;
    let restored = cluster("restored", 2, &[3]).await;
    let first = lost.back_up(&place).await;
    forget(&restored, &place, ForeignPlace::Adopt).await;
    restored.back_up(&place).await;
    erase_tenant(&restored);
    std::fs::remove_file(folder.path().join("owner.json")).expect("removed");
    assert_eq!(forget(&lost, &place, ForeignPlace::Refuse).await, None);
    assert_eq!(
        forget(&restored, &place, ForeignPlace::Refuse).await,
        Some(3)
    );
    // A backup of the owner's predecessor hands the place on, too.
    let third = cluster("third", 1, &[]).await;
    third.restore(&place, &first).await;
    assert_eq!(forget(&third, &place, ForeignPlace::Refuse).await, Some(0));
}

#[tokio::test]
async fn after_a_restore_the_cluster_that_writes_first_has_the_place() {
    let (_folder, place) = folder();
    let owner = cluster("owner", 1, &[1, 2]).await;
    let other = cluster("other", 1, &[]).await;
    let set = owner.back_up(&place).await;
    other.restore(&place, &set).await;
    owner.back_up(&place).await;
    assert_eq!(forget(&other, &place, ForeignPlace::Refuse).await, None);
    other.restore(&place, &set).await;
    other.back_up(&place).await;
    assert_eq!(forget(&owner, &place, ForeignPlace::Refuse).await, None);
}

/// Production with two sessions, and a cluster into which its backup is restored.
async fn production_and_heir(place: &BackupStore) -> (Server, Server) {
    let production = cluster("production", 1, &[1, 2]).await;
    let heir = cluster("heir", 1, &[1, 2]).await;
    let set = production.back_up(place).await;
    heir.restore(place, &set).await;
    (production, heir)
}

#[tokio::test]
async fn a_restored_cluster_destroys_no_keys_until_it_adopts_the_place() {
    for (is_whole_tenant, destroyed) in [(false, 1), (true, 2)] {
        let (_folder, place) = folder();
        let (_production, heir) = production_and_heir(&place).await;
        if is_whole_tenant {
            erase_tenant(&heir);
        } else {
            heir.world.lock().sessions.insert(session(1), State::Erased);
        }
        let wanted = CreateOptions {
            full: false,
            partial: false,
            foreign: ForeignPlace::Refuse,
        };
        let created = create(&heir.http, &place, wanted).await;
        let problem = created.map(drop).expect_err("the erasure is not done");
        assert_eq!(problem.exit(), Exit::Refused);
        assert!(problem.advice().expect("a hint").contains("--adopt"));
        let sets = crate::set::list(&place).await.expect("listed");
        assert_eq!(sets.len(), 2, "the backup is stored");
        assert_eq!(forget(&heir, &place, ForeignPlace::Refuse).await, None);
        let adopted = forget(&heir, &place, ForeignPlace::Adopt).await;
        assert_eq!(adopted, Some(destroyed));
        erase_tenant(&heir);
        let later = forget(&heir, &place, ForeignPlace::Refuse).await;
        assert_eq!(later, Some(2 - destroyed));
    }
}

#[tokio::test]
async fn a_restored_cluster_keeps_the_name_key_of_a_tenant_that_it_erased() {
    let (_folder, place) = folder();
    let (_production, heir) = production_and_heir(&place).await;
    let row = crate::lists::name_key_row(TENANT, tenant().made_by);
    let mut change = KeyChanges::default();
    change.keys.push(row, &[1; 72]);
    let file = KeyFile::read(&place, keys::NAME_KEYS).await.expect("read");
    file.replace(&change).await.expect("stored").expect("first");
    erase_tenant(&heir);
    forget(&heir, &place, ForeignPlace::Refuse).await;
    let file = KeyFile::read(&place, keys::NAME_KEYS).await.expect("read");
    assert!(file.find(row).is_some());
}

#[tokio::test]
async fn production_is_told_how_to_take_its_place_back_from_a_drill() {
    let (_folder, place) = folder();
    let (production, drill) = production_and_heir(&place).await;
    drill.back_up(&place).await;
    let refused = purge_erased(&production.http, &place, ForeignPlace::Refuse).await;
    let problem = refused.expect_err("the drill has the place");
    let hint = problem.advice().expect("a hint");
    assert!(hint.contains("drill") && hint.contains("--adopt"), "{hint}");
    forget(&production, &place, ForeignPlace::Adopt).await;
    production.back_up(&place).await;
    assert_eq!(forget(&drill, &place, ForeignPlace::Refuse).await, None);
}

#[tokio::test]
async fn a_place_without_a_backup_has_nothing_to_forget_and_is_not_created() {
    let (server, (folder, _)) = (Server::start(2).await, folder());
    let typo = folder.path().join("typo");
    let place = BackupStore::open(typo.to_str().expect("a path")).expect("a place");
    let refused = purge_erased(&server.http, &place, ForeignPlace::Adopt).await;
    assert_eq!(refused.expect_err("refused").exit(), Exit::NotFound);
    assert!(!typo.exists());
    server.back_up(&place).await;
    assert_eq!(forget(&server, &place, ForeignPlace::Refuse).await, Some(0));
}

#[tokio::test]
async fn a_restore_into_a_namesake_hands_no_place_over() {
    let (_folder, place) = folder();
    let production = cluster("production", 1, &[1, 2]).await;
    let staging = cluster("staging", 2, &[]).await;
    let set = production.back_up(&place).await;
    staging.restore(&place, &set).await;
    erase_tenant(&staging);
    assert_eq!(forget(&staging, &place, ForeignPlace::Refuse).await, None);
}

#[tokio::test]
async fn a_successor_destroys_no_keys_of_a_namesake_that_its_backup_lacked() {
    let (_folder, place) = folder();
    let early = cluster("production", 3, &[]).await;
    early.world.lock().tenant.as_mut().expect("a tenant").id = TenantId(6);
    early.world.lock().tenant.as_mut().expect("a tenant").name = "early".to_owned();
    let set = early.back_up(&place).await;
    let production = cluster("production", 1, &[1, 2]).await;
    production.back_up(&place).await;
    let staging = cluster("staging", 2, &[]).await;
    staging.restore(&place, &set).await;
    erase_tenant(&staging);
    assert_eq!(
        forget(&staging, &place, ForeignPlace::Refuse).await,
        Some(0)
    );
}

#[tokio::test]
async fn a_restored_cluster_wraps_no_key_by_another_master_key_until_it_adopts_the_place() {
    let (_folder, place) = folder();
    let (_production, heir) = production_and_heir(&place).await;
    let shards = keys::shards(&place).await.expect("listed");
    let shard = shards.into_iter().min().expect("a shard");
    let read = async || KeyFile::read(&place, &shard).await.expect("read");
    let mut change = KeyChanges::default();
    change.keys.push(session(1), &[2; 72]);
    read().await.replace(&change).await.expect("stored");
    assert_eq!(forget(&heir, &place, ForeignPlace::Refuse).await, None);
    assert_eq!(read().await.find(session(1)), Some(&[2; 72]));
    assert_eq!(forget(&heir, &place, ForeignPlace::Adopt).await, Some(0));
    assert_eq!(read().await.find(session(1)), Some(&[1; 72]));
}
