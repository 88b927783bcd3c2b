//! Sessions by name while they move, and while regions are lost.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures::future::join_all;
use interface::{NamedSessions as _, NoPermit};
use model::backup::{ExportRequest, Frame};
use model::placement;

use super::*;
use crate::testing::requests::named_write;

impl Clients {
    pub(super) async fn save(&self, from: RegionId, name: &str) -> Result<WriteReply, Failure> {
        let id = self.id(from, None).await;
        let request = self.request(id, WriteOp::Put(document_named(name)));
        let write = named_write(name, request);
        let service = self.regions.service(from);
        service.write_named(write, &NoPermit).await
    }

    pub(super) async fn until_saved(&self, from: RegionId, name: &str) -> SessionId {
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
async fn a_session_that_was_moved_and_deleted_is_erased_by_name_while_either_region_is_lost() {
    for (lost, name, other) in [(AP, "ap", EU), (EU, "eu", AP)] {
        let (users, _) = Clients::new(NO_COPIES, &[]).await;
        let session = users.until_saved(EU, "shop").await;
        users.relocate(EU, session, AP).await;
        users.until_saved(US, "shop").await;
        users.delete(US, session).await;
        until_passed(Duration::from_secs(3)).await;
        users.regions.kill(lost);
        users.act(US, name, RegionAction::Failover).await.unwrap();
        until_passed(Duration::from_secs(1)).await;
        for from in [US, other] {
            let (service, shop) = (users.regions.service(from), "shop".parse().unwrap());
            let last = service
                .resolve_last(users.tenant, &shop, None, REQUEST)
                .await;
            assert_eq!(
                last.map(|last| last.session),
                Ok(session),
                "{name} {from:?}"
            );
        }
        let service = users.regions.service(US);
        let receipt = service.erase(users.tenant, session, REQUEST).await.unwrap();
        assert_eq!(receipt.regions, [lost]);
    }
}

#[tokio::test(start_paused = true)]
async fn with_two_regions_known_names_work_and_new_ones_wait_while_the_first_is_lost() {
    let settings = replication(ReplicationMode::GeoSync, FailoverMode::Automatic);
    let users = Clients::new(settings, &[EU, US]).await.0;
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
    let settings = replication(ReplicationMode::GeoSync, FailoverMode::Automatic);
    let users = Clients::in_regions(FakeRegions::before_upgrade(), settings, &[])
        .await
        .0;
    let old = users.until_saved(AP, "github").await;
    users.delete(AP, old).await;
    let new = users.until_saved(US, "github").await;
    users.regions.kill(EU);
    until_passed(Duration::from_secs(30)).await;
    let service = users.regions.service(AP);
    let undeleted = service.undelete(users.tenant, old, Policy::default(), None, REQUEST);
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

/// Saves a name in `eu`, moves its session to `us` and deletes it there. Returns when `eu` knows that.
async fn deleted_after_a_move(users: &Clients) -> SessionId {
    let session = users.until_saved(EU, "github").await;
    users.relocate(EU, session, US).await;
    users.delete(US, session).await;
    until_passed(Duration::from_secs(2)).await;
    session
}

#[tokio::test(start_paused = true)]
async fn a_name_is_free_after_its_moved_session_is_deleted_undeleted_and_deleted_at_once() {
    // The redirects are sent twice a second. In some of these cases, none is sent between the two steps.
    for pause in (0..500).step_by(100).map(Duration::from_millis) {
        let users = Clients::without_sessions(FakeRegions::new([1.0; 3])).await;
        let session = deleted_after_a_move(&users).await;
        until_passed(pause).await;
        let service = users.regions.service(US);
        let undeleted = service.undelete(users.tenant, session, Policy::default(), None, REQUEST);
        undeleted.await.unwrap();
        users.delete(US, session).await;
        assert_ne!(users.save(AP, "github").await.unwrap().session, session);
    }
}

#[tokio::test(start_paused = true)]
async fn a_session_that_is_undeleted_outside_its_birth_region_is_found_everywhere_at_once() {
    let users = Clients::without_sessions(FakeRegions::new([1.0; 3])).await;
    for _ in 0..5 {
        let session = users.create(EU).await;
        users.relocate(EU, session, US).await;
        users.delete(US, session).await;
        until_passed(Duration::from_millis(2100)).await;
        let service = users.regions.service(US);
        let undeleted = service.undelete(users.tenant, session, Policy::default(), None, REQUEST);
        undeleted.await.unwrap();
        assert!(users.name(EU, session).await.is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn a_birth_region_that_was_cut_off_learns_of_the_last_of_two_deletions() {
    for knows_the_first in [true, false] {
        let users = Clients::without_sessions(FakeRegions::new([1.0; 3])).await;
        let session = users.until_saved(AP, "github").await;
        users.relocate(AP, session, US).await;
        users.write(US, session, 1).await.unwrap();
        if knows_the_first {
            users.delete(US, session).await;
            until_passed(Duration::from_secs(2)).await;
            users.cut_off(AP);
        } else {
            users.cut_off(AP);
            users.delete(US, session).await;
            until_passed(Duration::from_secs(1)).await;
        }
        let service = users.regions.service(US);
        let undeleted = service.undelete(users.tenant, session, Policy::default(), None, REQUEST);
        undeleted.await.unwrap();
        users.delete(US, session).await;
        users.reconnect(AP);
        assert_ne!(users.until_saved(EU, "github").await, session);
    }
}

/// The frame that restores a session of `eu`, which must be the only one of its shard.
async fn backup_of(users: &Clients, session: SessionId) -> Frame {
    let (service, shard) = (
        users.regions.service(EU),
        placement::ShardTable::new(3).group_of(session, EU),
    );
    let mut export = service
        .export(shard, ExportRequest::default())
        .await
        .unwrap();
    let (mut stored, mut key) = (None, None);
    while let Some(piece) = export.next_piece().await.unwrap() {
        let mut piece = Bytes::from(piece);
        while let Some(frame) = Frame::read(&mut piece).unwrap() {
            match frame {
                Frame::Session(_, _, transfer) => stored = Some(transfer),
                Frame::Key(_, _, wrapped) => key = Some(wrapped),
                _ => {}
            }
        }
    }
    let mut stored = stored.unwrap();
    stored.key = key.unwrap();
    Frame::Session(users.tenant, session, stored)
}

#[tokio::test(start_paused = true)]
async fn a_session_whose_name_is_taken_is_restored_at_the_cap_and_not_billed() {
    let source = Clients::without_sessions(FakeRegions::new([1.0; 3])).await;
    let old = source.until_saved(EU, "github").await;
    let frame = backup_of(&source, old).await;
    let users = Clients::without_sessions(FakeRegions::new([1.0; 3])).await;
    let new = users.until_saved(EU, "github").await;
    users.set(TenantChange::SpendingCap(Some(1))).await;
    users.set(TenantChange::CapRefusesUse(true)).await;
    users.next_month();
    assert_eq!(users.regions.service(EU).restore(vec![frame]).await, Ok(1));
    let month = model::calendar::Month::of(users.regions.clock.now());
    let invoice = users.regions.tenancy(EU).invoice(users.tenant, month).await;
    assert_eq!(invoice.unwrap().unwrap().total, 0);
    users.set(TenantChange::SpendingCap(None)).await;
    assert_eq!(users.until_saved(US, "github").await, new);
    let read = users.read_request(old, Consistency::Linearizable);
    let read = users.regions.service(EU).read(read, &NoPermit).await;
    let Ok(ReadReply::Found { stored, .. }) = read else {
        panic!("{read:?}");
    };
    assert_eq!(stored.sections.summary().unique_name, None);
}
