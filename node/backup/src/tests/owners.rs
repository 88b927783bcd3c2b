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
    erase_tenant(&other);
    assert_eq!(forget(&other, &place, ForeignPlace::Refuse).await, Some(2));
    assert_eq!(forget(&owner, &place, ForeignPlace::Refuse).await, None);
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
