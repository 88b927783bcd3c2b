//! Tests of backups during which sessions move between regions.

use super::*;

#[tokio::test]
async fn a_session_that_moves_to_a_shard_that_was_read_already_is_in_the_backup() {
    let (cluster, (_folder, place)) = (Server::start(40).await, folder());
    let all_to_the_first = |world: &mut World| {
        (0..40)
            .filter(|it| it % 2 == 1)
            .for_each(|number| world.moves(session(number), 0));
    };
    cluster.after("/admin/v1/backup/r0-s0", all_to_the_first);
    let set = cluster.back_up(&place).await;
    assert_eq!(cluster.restore(&place, &set).await, cluster.now());
    // The next backup finds the sessions where they are, and stores nothing again.
    cluster.world.lock().requests.clear();
    let next = cluster.back_up(&place).await;
    assert_eq!((next.content(), next.missing), (set.content(), 0));
    let requests = std::mem::take(&mut cluster.world.lock().requests);
    let is_of_one = |request: &String| request.starts_with("POST /admin/v1/backup/r");
    assert!(!requests.iter().any(is_of_one), "{requests:?}");
    assert_eq!(cluster.restore(&place, &next).await, cluster.now());
}

#[tokio::test]
async fn of_a_session_that_moved_and_was_written_the_newest_version_is_restored() {
    let (cluster, (_folder, place)) = (Server::start(40).await, folder());
    let all_to_the_second = |world: &mut World| {
        for number in (0..40).filter(|it| it % 2 == 0) {
            world.moves(session(number), 1);
            world.writes(session(number));
        }
    };
    cluster.after("/admin/v1/backup/r0-s0", all_to_the_second);
    let set = cluster.back_up(&place).await;
    let sessions: u64 = set.groups.iter().map(|group| group.sessions).sum();
    assert_eq!(sessions, 40, "each counts once");
    assert_eq!(cluster.restore(&place, &set).await, cluster.now());
}

#[tokio::test]
async fn a_session_that_moves_again_during_the_search_is_found() {
    let (cluster, (_folder, place)) = (Server::start(2).await, folder());
    let to = |shard| move |world: &mut World| world.moves(session(1), shard);
    cluster.after("/admin/v1/backup/r0-s0", to(0));
    // The session moves away just before it is read, and then returns.
    cluster.after("/admin/v1/backup/r1-s0", to(1));
    cluster.after("/admin/v1/backup/r0-s0", to(0));
    let set = cluster.back_up(&place).await;
    assert_eq!(cluster.restore(&place, &set).await, cluster.now());
}

#[tokio::test]
async fn nodes_of_released_versions_are_backed_up_as_before() {
    let (cluster, (_folder, place)) = (Server::start(4).await, folder());
    cluster.world.lock().is_old = true;
    let set = cluster.back_up(&place).await;
    assert_eq!(cluster.restore(&place, &set).await, cluster.now());
}
