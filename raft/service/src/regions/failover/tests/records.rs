//! A tenant's own records while they move, and while regions are lost.

use std::collections::BTreeSet;

use futures::future::join_all;
use interface::NamedSessions as _;
use model::calendar::Month;
use model::id::GroupId;
use model::meta::records::RecordMove;
use model::shard::AuditEvent;
use model::state::Key;
use model::tenant::service::{KeyLookup, NewKey};
use model::tenant::{KeyHash, KeyId, Role};

use super::*;
use crate::testing::requests::named_write;

impl Clients {
    pub(super) async fn add_key(&self, from: RegionId, number: u8) {
        let key = NewKey::new(
            self.tenant,
            KeyId([number; 8]),
            KeyHash([number; 32]),
            "agent".to_owned(),
            Role::Owner,
        );
        self.regions.tenancy(from).make_key(key).await.unwrap();
    }

    pub(super) fn accepts(&self, region: RegionId, number: u8) -> bool {
        matches!(
            self.regions
                .tenancy(region)
                .identify(&KeyHash([number; 32])),
            KeyLookup::Known(_)
        )
    }

    async fn audit(&self, from: RegionId, number: u128) {
        let event = AuditEvent {
            id: number.to_be_bytes(),
            actor: "test".to_owned(),
            action: "test".to_owned(),
            target: number.to_string(),
        };
        self.regions
            .tenancy(from)
            .audit(self.tenant, event)
            .await
            .unwrap();
    }

    pub(super) async fn billed(&self, from: RegionId) -> i64 {
        let month = Month::of(self.regions.clock.now());
        self.regions
            .tenancy(from)
            .invoice(self.tenant, month)
            .await
            .unwrap()
            .unwrap()
            .total
            / 10_000
    }

    fn is_moving(&self) -> bool {
        self.is_moving_in(EU)
    }

    fn is_moving_in(&self, region: RegionId) -> bool {
        self.regions
            .service(region)
            .parts
            .core
            .node
            .read_meta(|view| RecordMove::load(view, self.tenant))
            .unwrap()
            .is_some()
    }

    /// Starts a region's node again, so that it has no name in its cache.
    async fn forget_names(&self, region: RegionId) {
        self.regions.restart_first(region).await;
    }

    /// Saves new names and audit records through all regions until a move is over. Returns the sessions.
    async fn work_during_move(&self, round: u128) -> Vec<(String, SessionId)> {
        assert!(self.is_moving());
        let client = async |(from, mut number): (RegionId, u128)| {
            let mut saved = Vec::new();
            while self.is_moving() {
                number += 100;
                let (name, began) = (format!("name-{number}"), Instant::now());
                saved.push((name.clone(), self.save(from, &name).await.unwrap().session));
                self.audit(from, number).await;
                assert!(began.elapsed() < Duration::from_secs(5));
                until_passed(Duration::from_millis(30)).await;
            }
            saved
        };
        join_all(
            [EU, US, AP]
                .into_iter()
                .zip(round * 1_000_000..)
                .map(client),
        )
        .await
        .concat()
    }
}

#[tokio::test(start_paused = true)]
async fn names_keys_invoices_and_audit_logs_work_15_seconds_after_the_loss_of_any_region() {
    let (users, sessions) = Clients::new(STRICT, &[]).await;
    for (number, [lost, other]) in (1..).zip([[EU, AP], [US, EU], [AP, US]]) {
        let name = format!("name-{number}");
        let session = users.until_saved(lost, &name).await;
        users.regions.kill(lost);
        until_passed(Duration::from_secs(15)).await;
        assert_eq!(users.save(other, &name).await.unwrap().session, session);
        assert!(
            users
                .save(other, &format!("new-{number}"))
                .await
                .unwrap()
                .session
                != session
        );
        users.add_key(other, number).await;
        assert!(users.accepts(other, number));
        users.audit(other, number.into()).await;
        assert_eq!(
            users.billed(other).await,
            i64::try_from(sessions.len()).unwrap() + 2 * i64::from(number)
        );
        let tenancy = users.regions.tenancy(other);
        let tenant = tenancy
            .make_tenant(name.clone(), name, "professional".to_owned(), Vec::new())
            .await
            .unwrap();
        assert!(tenancy.grant_calls(tenant.id, 1000).await.unwrap().granted > 0);
        users.regions.start(lost).await;
        users.until_region_state(lost, "well").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_region_that_returns_accepts_no_revoked_key_although_all_nodes_have_restarted() {
    let (users, _) = Clients::new(NO_COPIES, &[]).await;
    users.add_key(EU, 1).await;
    users.regions.kill(EU);
    users.add_key(US, 2).await;
    assert!(
        users
            .regions
            .tenancy(US)
            .revoke_key(users.tenant, KeyId([1; 8]))
            .await
            .unwrap()
            .committed
    );
    users.forget_names(US).await;
    users.forget_names(AP).await;
    users.regions.start(EU).await;
    until("the new key works", async || {
        assert!(!users.accepts(EU, 1));
        users.accepts(EU, 2).then_some(())
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_region_finds_its_own_sessions_by_name_without_another_region() {
    let (users, _) = Clients::new(NO_COPIES, &[]).await;
    let session = users.until_saved(AP, "shop").await;
    users.forget_names(AP).await;
    let asked = Instant::now();
    assert_eq!(users.save(AP, "shop").await.unwrap().session, session);
    assert!(asked.elapsed() < Duration::from_millis(10));
}

#[tokio::test(start_paused = true)]
async fn records_move_under_load_after_an_upgrade_and_after_each_change_of_the_pin() {
    let (users, sessions) =
        Clients::in_regions(FakeRegions::before_upgrade(), NO_COPIES, &[EU, US, AP]).await;
    let tenancy = users.regions.tenancy(EU);
    users.set(TenantChange::Title("Sealed".to_owned())).await;
    users.add_key(EU, 1).await;
    let mut saved = Vec::new();
    for number in 0..20 {
        let name = format!("old-{number}");
        saved.push((name.clone(), users.until_saved(EU, &name).await));
    }
    // Several pages.
    join_all((0..5000).map(|number| users.audit(EU, number))).await;
    users.regions.upgrade();
    saved.extend(users.work_during_move(1).await);
    for (round, regions) in (2..).zip([vec![], vec![EU, US, AP], vec![EU]]) {
        // The move may be over before the change is answered.
        let work = async {
            until("the move begins", async || {
                [EU, US, AP]
                    .into_iter()
                    .all(|region| users.is_moving_in(region))
                    .then_some(())
            })
            .await;
            users.work_during_move(round).await
        };
        saved.extend(tokio::join!(users.set(TenantChange::Regions(regions)), work).1);
    }
    // These groups have no sweeps, which would end the move of a session that the restart breaks off.
    until("the sessions have left `ap`", async || {
        users
            .sessions_living_in(AP)
            .await
            .values()
            .all(|count| *count == 0)
            .then_some(())
    })
    .await;
    users.forget_names(AP).await;
    for (name, session) in &saved {
        assert_eq!(users.until_saved(AP, name).await, *session, "{name}");
    }
    assert_eq!(
        users.billed(US).await,
        i64::try_from(saved.len() + sessions.len()).unwrap()
    );
    assert_eq!(
        tenancy.tenant(users.tenant).await.unwrap().unwrap().title,
        "Sealed"
    );
    assert_eq!(tenancy.keys(users.tenant).await.unwrap()[0].name, "agent");
    assert!(users.accepts(EU, 1));
    let (mut hash, mut count) = ([0; 32], 0);
    for page in 0..7 {
        for record in tenancy
            .audit_records(users.tenant, page * 1000, 1000)
            .await
            .unwrap()
            .0
        {
            (hash, count) = (record.hash_after(&hash), count + 1);
            assert_eq!(record.hash, hash);
        }
    }
    assert_eq!(count, 5000 + saved.len() - 20);

    // This also finds a new kind of record that does not move.
    let links = users.regions.service(AP).parts.core.node.links().unwrap();
    assert_eq!(
        links.directory.record_groups(),
        [0, 1].map(GroupId::Records)
    );
    let states = users
        .regions
        .stored(AP)
        .into_iter()
        .filter(|state| state.0.contains_key(&Key::Custody(users.tenant)));
    let left: BTreeSet<_> = states
        .flat_map(|state| state.0.into_keys())
        .filter(|key| format!("{key:?}").contains(&format!("{:?}", users.tenant)))
        .collect();
    assert_eq!(left, [Key::Custody(users.tenant)].into());
}

#[tokio::test(start_paused = true)]
async fn a_move_ends_whenever_its_driver_is_killed() {
    for millis in (0..1800).step_by(150) {
        let (users, sessions) =
            Clients::in_regions(FakeRegions::before_upgrade(), NO_COPIES, &[US, EU, AP]).await;
        let session = users.until_saved(US, "shop").await;
        users.regions.upgrade();
        until_passed(Duration::from_millis(millis)).await;
        users.regions.kill(EU);
        assert_eq!(users.until_saved(AP, "shop").await, session);
        users.until_saved(AP, "new").await;
        users.regions.start(EU).await;
        until("the move ends", async || (!users.is_moving()).then_some(())).await;
        assert_eq!(users.until_saved(EU, "shop").await, session);
        assert_eq!(
            users.billed(EU).await,
            i64::try_from(sessions.len()).unwrap() + 2
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_name_whose_first_save_is_lost_with_its_region_is_one_session() {
    for millis in (0..700).step_by(60) {
        let (users, _) = Clients::new(STRICT, &[]).await;
        users.until_saved(EU, "first").await;
        drop(tokio::time::timeout(Duration::from_millis(millis), users.save(AP, "shop")).await);
        users.regions.kill(AP);
        until_passed(Duration::from_secs(15)).await;
        let session = users.save(US, "shop").await.unwrap().session;
        users.regions.start(AP).await;
        assert_eq!(users.until_saved(AP, "shop").await, session);
        users.until_region_state(AP, "well").await;
        until("one session has the name", async || {
            let list = interface::ListRequest::new(users.tenant, 100, REQUEST);
            let listed = users
                .regions
                .service(EU)
                .list(list, &NoPermit)
                .await
                .ok()?
                .sessions;
            (listed
                .iter()
                .filter(|row| row.summary.unique_name.is_some())
                .count()
                == 2)
                .then_some(())
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_name_that_was_claimed_in_a_region_that_the_tenant_has_left_can_be_saved() {
    let (users, _) = Clients::new(NO_COPIES, &[]).await;
    let refused = users.request(
        users.id(AP, None).await,
        WriteOp::Put(Blob("not JSON".into())),
    );
    assert!(
        users
            .regions
            .service(AP)
            .write_named(named_write("shop", refused), &NoPermit)
            .await
            .is_err()
    );
    users.set(TenantChange::Regions(vec![EU])).await;
    assert_eq!(
        users.save(EU, "shop").await.unwrap().session.birth_region(),
        EU
    );
}

#[tokio::test(start_paused = true)]
async fn a_node_that_starts_calls_no_key_of_another_region_invalid() {
    let clock = std::sync::Arc::new(crate::testing::FakeClock::new());
    let service = crate::Service::new(
        crate::ServiceConfig::default(),
        EU,
        crate::KeyRing::default(),
        clock,
    );
    assert!(matches!(
        service.tenancy().identify_in(US, &KeyHash([1; 32])).await,
        KeyLookup::Stale
    ));
}

#[tokio::test(start_paused = true)]
async fn a_revocation_in_a_region_that_is_cut_off_and_restarts_reaches_the_others() {
    let (users, _) = Clients::new(NO_COPIES, &[]).await;
    users.add_key(EU, 1).await;
    users.cut_off(AP);
    let revoked = users
        .regions
        .tenancy(AP)
        .revoke_key(users.tenant, KeyId([1; 8]))
        .await;
    assert!(!revoked.unwrap().committed);
    users.regions.restart_first(AP).await;
    assert!(users.accepts(EU, 1));
    users.reconnect(AP);
    until("eu refuses the key", async || {
        (!users.accepts(EU, 1)).then_some(())
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_name_whose_first_save_failed_long_before_the_loss_of_its_region_is_free() {
    let (users, _) = Clients::new(NO_COPIES, &[]).await;
    let refused = users.request(
        users.id(AP, None).await,
        WriteOp::Put(Blob("not JSON".into())),
    );
    let service = users.regions.service(AP);
    service
        .write_named(named_write("shop", refused), &NoPermit)
        .await
        .unwrap_err();
    users.set(TenantChange::Replication(STRICT)).await;
    until_passed(Duration::from_mins(2)).await;
    users.regions.kill(AP);
    until_passed(Duration::from_secs(15)).await;
    users.save(US, "shop").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_name_is_not_free_while_its_session_from_before_geo_sync_may_lack_a_copy() {
    let (users, _) = Clients::new(NO_COPIES, &[]).await;
    let session = users.until_saved(AP, "shop").await;
    until_passed(Duration::from_mins(2)).await;
    users.regions.kill(AP);
    users.set(TenantChange::Replication(STRICT)).await;
    until_passed(Duration::from_secs(30)).await;
    assert!(is_server_error(&users.save(US, "shop").await));
    users.regions.start(AP).await;
    assert_eq!(users.until_saved(US, "shop").await, session);
}

#[tokio::test(start_paused = true)]
async fn first_saves_that_race_with_the_return_of_their_region_make_one_session() {
    for other in [AP, US] {
        let (users, _) = Clients::new(STRICT, &[]).await;
        users.until_saved(EU, "first").await;
        // A gateway that is cut off does not know that its region is lost.
        let births = [users.id(AP, None).await, users.id(other, None).await];
        users.cut_off(AP);
        until_passed(Duration::from_secs(15)).await;
        users.reconnect(AP);
        let save = async |from, name: &str, millis| {
            until_passed(Duration::from_millis(millis)).await;
            let request = users.request(
                births[usize::from(from != AP)],
                WriteOp::Put(Blob("{}".into())),
            );
            users
                .regions
                .service(from)
                .write_named(named_write(name, request), &NoPermit)
                .await
        };
        let race = async |number: u64| {
            let (name, millis) = (format!("name-{number}"), number / 4 * 50);
            let ends = join_all([
                save(AP, &name, millis),
                save(other, &name, millis + number % 4 * 100),
            ])
            .await;
            let session = users.until_saved(EU, &name).await;
            for saved in ends.into_iter().flatten() {
                assert_eq!(saved.session, session, "{name}");
            }
        };
        join_all((0..240).map(race)).await;
        assert_eq!(
            users.billed(EU).await,
            i64::try_from(SESSIONS).unwrap() + 241
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_record_does_not_keep_other_names_from_being_bound_again() {
    let (users, _) = Clients::new(NO_COPIES, &[]).await;
    let mut sessions = Vec::new();
    for number in 0..20 {
        sessions.push(users.until_saved(EU, &format!("name-{number}")).await);
    }
    users.regions.damage(EU, |state| {
        if let Some(record) = state.0.get_mut(&Key::Session(users.tenant, sessions[0])) {
            *record = "unreadable".into();
        }
    });
    users.regions.service(EU).hold_names();
    users.regions.service(EU).bind_all_names().await.unwrap();
    assert_eq!(users.until_saved(EU, "name-1").await, sessions[1]);
}
