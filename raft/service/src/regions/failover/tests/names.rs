//! Sessions by name while they move, and while regions are lost.

use std::collections::BTreeSet;

use futures::future::join_all;
use interface::{NamedSessions as _, NoPermit};

use super::*;
use crate::testing::requests::named_write;

impl Clients {
    async fn save(&self, from: RegionId, name: &str) -> Result<WriteReply, Failure> {
        let id = self.id(from, None).await;
        let request = self.request(id, WriteOp::Put(document_named(name)));
        let write = named_write(name, request);
        let service = self.regions.service(from);
        service.write_named(write, &NoPermit).await
    }

    async fn until_saved(&self, from: RegionId, name: &str) -> SessionId {
        let save = async || self.save(from, name).await.ok();
        until("a save succeeds", save).await.session
    }
}

async fn clients(mode: ReplicationMode) -> Clients {
    let settings = replication(mode, FailoverMode::Automatic);
    Clients::new(settings, &[]).await.0
}

#[tokio::test(start_paused = true)]
async fn saves_in_three_regions_make_one_session_that_is_found_after_it_moves() {
    let users = clients(ReplicationMode::GeoSync).await;
    let saves = [EU, US, AP].into_iter().cycle().take(50);
    let saved = join_all(saves.map(|from| users.until_saved(from, "github"))).await;
    let session = saved[0];
    assert_eq!(BTreeSet::from_iter(saved), [session].into());
    for to in [AP, US, EU] {
        users.relocate(EU, session, to).await;
        for from in [EU, US, AP] {
            assert_eq!(users.save(from, "github").await.unwrap().session, session);
        }
    }
    let near = users.save(AP, "near").await.unwrap().session;
    assert_eq!(near.birth_region(), AP);
}

#[tokio::test(start_paused = true)]
async fn known_names_work_and_new_ones_wait_while_the_ledger_region_is_lost() {
    let users = clients(ReplicationMode::GeoSync).await;
    let session = users.until_saved(EU, "github").await;
    assert_eq!(users.until_saved(US, "github").await, session);
    users.regions.kill(EU);
    // The session is taken over, in an epoch that its binding does not know.
    assert_eq!(users.until_saved(US, "github").await, session);
    let asked = Instant::now();
    let refused = users.save(US, "new").await;
    assert!(matches!(refused, Err(Failure::Unavailable { .. })));
    assert!(asked.elapsed() < Duration::from_secs(1));
    users.regions.start(EU).await;
    users.until_saved(US, "new").await;
    for from in [EU, US, AP] {
        assert_eq!(users.until_saved(from, "github").await, session);
    }
}

#[tokio::test(start_paused = true)]
async fn a_name_is_not_bound_anew_while_the_only_region_that_has_its_session_is_lost() {
    let settings = ReplicationSettings::default();
    let users = Clients::new(settings, &[]).await.0;
    let session = users.until_saved(AP, "github").await;
    users.regions.kill(AP);
    until_passed(Duration::from_secs(120)).await;
    assert!(is_server_error(&users.save(EU, "github").await));
    users.regions.start(AP).await;
    assert_eq!(users.until_saved(EU, "github").await, session);
}

#[tokio::test(start_paused = true)]
async fn the_name_of_a_deleted_session_is_free_while_its_birth_region_is_lost() {
    let users = clients(ReplicationMode::GeoSync).await;
    let before = users.until_saved(AP, "before").await;
    let during = users.until_saved(AP, "during").await;
    assert_eq!(users.until_saved(US, "before").await, before);
    users.delete(AP, before).await;
    users.regions.kill(AP);
    assert_eq!(users.until_saved(US, "during").await, during);
    assert_ne!(users.until_saved(US, "before").await, before);
    users.delete(US, during).await;
    assert_ne!(users.save(US, "during").await.unwrap().session, during);
}

#[tokio::test(start_paused = true)]
async fn a_session_that_is_undeleted_while_the_ledger_region_is_lost_has_no_name() {
    let users = clients(ReplicationMode::GeoSync).await;
    let old = users.until_saved(AP, "github").await;
    users.delete(AP, old).await;
    let new = users.until_saved(US, "github").await;
    users.regions.kill(EU);
    until_passed(Duration::from_secs(30)).await;
    let service = users.regions.service(AP);
    let undeleted = service.undelete(users.tenant, old, Policy::default(), REQUEST);
    undeleted.await.unwrap();
    // This node remembers the old session.
    assert!(is_server_error(&users.save(AP, "github").await));
    assert_eq!(users.until_saved(US, "github").await, new);
}

#[tokio::test(start_paused = true)]
async fn a_save_whose_answer_was_lost_does_not_bring_back_a_session_that_has_moved_and_ended() {
    let users = Clients::new(NO_COPIES, &[]).await.0;
    let session = users.until_saved(EU, "github").await;
    users.until_saved(AP, "github").await;
    users.write(EU, session, 1).await.unwrap();
    let meanwhile = async {
        let has_arrived = async || (users.name(EU, session).await? == "github").then_some(());
        until("the save has arrived", has_arrived).await;
        users.cut_off(AP);
        users.relocate(EU, session, US).await;
        users.delete(US, session).await;
        until_passed(Duration::from_secs(2)).await;
        users.reconnect(AP);
    };
    let (saved, ()) = tokio::join!(users.save(AP, "github"), meanwhile);
    let saved = saved.map(|reply| reply.session);
    assert!(
        saved == Ok(session) || saved == Err(Failure::Unknown),
        "{saved:?}"
    );
}
