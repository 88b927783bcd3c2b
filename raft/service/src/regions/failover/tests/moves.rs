//! Sessions get and lose copies, and move between regions. The third region follows and delays no move, whatever keys
//! it has.

use std::time::Duration;

use document::sharing::SiteChange;
use futures::future::join_all;
use interface::{Failure, Rollback, RollbackTarget, Sessions as _, ShareOp, WriteOp};
use model::codec::Blob;
use model::id::{RegionId, SessionId};
use model::meta::TenantChange;
use model::state::Key;
use model::tenant::replication::{FailoverMode, ReplicationMode};

use super::{
    Clients, GEO_AUTOMATIC, NO_COPIES, REQUEST, make_tenant, replication, until, until_passed,
};
use crate::encryption::seal::{Kind, has_kind};
use crate::testing::{AP, EU, US};

/// The region that a session leaves, the one that it moves to, and the one that only has a copy.
const DIRECTIONS: [[RegionId; 3]; 6] = [
    [EU, US, AP],
    [EU, AP, US],
    [US, EU, AP],
    [US, AP, EU],
    [AP, EU, US],
    [AP, US, EU],
];

impl Clients {
    /// Moves a session, and waits until its new region serves it and the third region has what is written there.
    async fn must_move(&self, session: SessionId, way: [RegionId; 3]) {
        let [from, to, third] = way;
        self.relocate(from, session, to).await;
        self.until_written(to, session, 2).await;
        self.until_copied(third, session, "2").await;
    }

    /// Asserts that every session's key is stored under its tenant's key.
    fn must_have_stored_forms(&self) {
        for region in [EU, US, AP] {
            for state in self.regions.stored(region) {
                for (key, form) in &state.0 {
                    let is_wrong = matches!(key, Key::WrappedKey(..)) && !has_kind(form, Kind::Key);
                    assert!(!is_wrong, "{key:?} in {region:?}");
                }
            }
        }
    }

    /// Gives all nodes a second master key, and has the cluster use it.
    pub(super) async fn change_master_key(&self) {
        for region in [EU, US, AP] {
            self.regions.write_master_keys(region, &[1, 2]);
        }
        let is_used = async || self.regions.service(EU).use_master_key(2).await.ok();
        until("the cluster has a master key", is_used).await;
    }

    /// Waits until no key is under the first master key.
    pub(super) async fn until_rewrapped(&self) {
        until("tenants' keys are under the new master key", async || {
            for region in [EU, US, AP] {
                let status = self.regions.service(region).master_key().await.ok()?;
                let is_done = status.current == 2 && status.wrapped.keys().eq([&2]);
                (is_done && !status.leftovers).then_some(())?;
            }
            Some(())
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_session_moves_in_all_directions_after_the_master_key_was_changed() {
    let (users, _) = Clients::new(GEO_AUTOMATIC, &[]).await;
    users.change_master_key().await;
    users.until_rewrapped().await;
    for way in DIRECTIONS {
        let session = users.create(way[0]).await;
        users.write(way[0], session, 1).await.unwrap();
        users.until_copied(way[2], session, "1").await;
        users.must_move(session, way).await;
    }
    users.must_have_stored_forms();
}

#[tokio::test(start_paused = true)]
async fn a_session_moves_before_its_third_region_has_a_copy() {
    let (mut users, _) = Clients::new(GEO_AUTOMATIC, &[]).await;
    for (number, way) in (2..).zip(DIRECTIONS) {
        // A new tenant has no keys in the third region.
        let name = format!("tenant-{number}");
        users.tenant = make_tenant(&users.regions, &name, GEO_AUTOMATIC, &[]).await;
        let session = users.create(way[0]).await;
        users.must_move(session, way).await;
    }
    users.must_have_stored_forms();
}

#[tokio::test(start_paused = true)]
async fn copies_that_are_wanted_again_before_all_were_dropped_are_sent_anew() {
    let wanted = GEO_AUTOMATIC;
    let (users, ids) = Clients::new(wanted, &[]).await;
    for region in [US, AP] {
        users.until_copied(region, ids[0], "1").await;
    }
    let change = async |copies| users.set(TenantChange::Replication(copies)).await;
    // The home region cannot see that no other region has copies any more.
    users.regions.cut(EU, AP);
    change(replication(ReplicationMode::None, FailoverMode::Automatic)).await;
    until("the successor has no copy", async || {
        let stored = users.regions.stored(US);
        let keys = stored.iter().flat_map(|state| state.0.keys());
        let mut bodies = keys.filter(|key| matches!(key, Key::Body(..) | Key::BodySlot(..)));
        bodies.next().is_none().then_some(())
    })
    .await;
    change(wanted).await;
    users.regions.heal(EU, AP);
    for id in ids {
        users.until_copied(US, id, "1").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_region_that_was_away_learns_of_an_erasure_that_followed_a_deletion() {
    let (users, ids) = Clients::new(GEO_AUTOMATIC, &[]).await;
    for id in &ids {
        users.must_move(*id, [EU, US, AP]).await;
    }
    users.regions.kill(AP);
    for id in &ids {
        users.delete(US, *id).await;
    }
    // Deletions are sent to the other regions every half second.
    until_passed(Duration::from_millis(600)).await;
    let service = users.regions.service(US);
    let erased = ids.iter();
    let erased = erased.map(|id| service.erase(users.tenant, *id, REQUEST));
    for end in join_all(erased).await {
        end.unwrap();
    }
    users.regions.start(AP).await;
    for id in ids {
        let is_gone = async || users.local_name(AP, id).await.is_none().then_some(());
        until("the copy is gone, too", is_gone).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_whose_answer_was_lost_is_not_refused_after_its_session_has_moved_and_ended() {
    let (users, _) = Clients::new(NO_COPIES, &[]).await;
    let session = users.create(EU).await;
    let meanwhile = async {
        let has_arrived = async || (users.name(EU, session).await? == "7").then_some(());
        until("the write has arrived", has_arrived).await;
        users.cut_off(AP);
        users.relocate(EU, session, US).await;
        users.delete(US, session).await;
        until_passed(Duration::from_secs(2)).await;
        users.reconnect(AP);
    };
    let (written, ()) = tokio::join!(users.write(AP, session, 7), meanwhile);
    assert!(
        matches!(written, Ok(()) | Err(Failure::Unknown)),
        "{written:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_large_good_version_is_sent_ahead_and_can_be_restored_in_the_new_region() {
    let (users, ids) = Clients::new(NO_COPIES, &[]).await;
    let mut noise = vec![0; 8 << 20];
    blake3::Hasher::new().finalize_xof().fill(&mut noise);
    let login = |name: &str, extra: &str| {
        let cookie = format!(r#"{{"name":"sid","value":"{name}","domain":"a.test","path":"/"}}"#);
        let body = format!(r#"{{"cookies":[{cookie}],"extra":"{extra}"}}"#);
        WriteOp::Put(Blob(body.into()))
    };
    let send = async |from: RegionId, op: WriteOp| {
        let mut request = users.request(ids[0], op);
        request.policy.retention.revisions = Some(1);
        request.options.wants_report = true;
        users.send(from, request).await.unwrap()
    };
    let report = ShareOp::Change {
        site: "a.test".to_owned(),
        change: SiteChange::Report {
            evidence: model::tagged::Added(None),
            is_ok: true,
            version: None,
        },
    };
    send(EU, login("good-login", &hex::encode(noise))).await;
    send(EU, WriteOp::Share(Box::new(report))).await;
    for guest in ["one", "two"] {
        send(EU, login(guest, "")).await;
    }
    users.relocate(EU, ids[0], US).await;
    let rollback = Rollback {
        to: RollbackTarget::LastGood,
        sites: None,
        force: false,
    };
    let reply = send(US, WriteOp::Rollback(Box::new(rollback))).await;
    assert_eq!(reply.report.rollback.unwrap().restored.len(), 1);
}
