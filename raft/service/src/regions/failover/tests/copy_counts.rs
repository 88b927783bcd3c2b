//! A tenant has two copies in five regions: `eu`, `us`, `ap`, `sa` and `af`, in this order.

use model::shard::Record;
use model::tagged::Added;

use super::*;
use crate::regions::surplus::remove_from;
use crate::testing::{AF, FIVE_REGIONS, SA};

const TWO: ReplicationSettings = ReplicationSettings::FOR_SLA;

/// A session with the name 1, and the clients of its tenant.
struct Login {
    users: Clients,
    id: SessionId,
}

impl Login {
    async fn new(home: RegionId) -> Self {
        let regions = FakeRegions::five();
        let tenant = make_tenant(&regions, "payg", TWO, &[]).await;
        until_passed(Duration::from_secs(3)).await;
        let users = Clients { regions, tenant };
        let id = users.create(home).await;
        users.write(home, id, 1).await.unwrap();
        until_passed(Duration::from_secs(1)).await;
        Self { users, id }
    }

    fn record(&self, region: RegionId) -> Option<Record> {
        let states = self.users.regions.stored(region);
        states
            .iter()
            .find_map(|state| Record::load(state, self.users.tenant, self.id).unwrap())
    }

    /// The regions with a copy, once the streams have delivered.
    async fn copies(&self) -> Vec<RegionId> {
        until_passed(Duration::from_secs(3)).await;
        FIVE_REGIONS
            .into_iter()
            .filter(|region| matches!(self.record(*region), Some(Record::Replica(_))))
            .collect()
    }

    async fn copies_after_cleanup(&self) -> Vec<RegionId> {
        until_passed(Duration::from_secs(3)).await;
        for region in FIVE_REGIONS {
            let service = self.users.regions.service(region);
            for group in service.parts.core.node.led_shards().unwrap() {
                remove_from(&service.parts.core, &group).await.unwrap();
            }
        }
        self.copies().await
    }

    async fn lose(&self, region: RegionId) {
        self.users.regions.kill(region);
        self.users.until_region_state(region, "lost").await;
    }

    async fn until_served(&self, home: RegionId, name: &str) {
        let read = until("it is served", async || self.users.name(US, self.id).await);
        assert_eq!(read.await, name);
        assert!(matches!(self.record(home), Some(Record::Live(_))));
    }
}

#[tokio::test(start_paused = true)]
async fn a_failover_makes_up_the_copies_and_the_returned_region_drops_its_own() {
    let login = Login::new(SA).await;
    assert_eq!(login.copies().await, [EU, AF]);
    assert_eq!(login.record(US), None);
    login.lose(SA).await;
    login.until_served(AF, "1").await;
    assert_eq!(login.copies().await, [EU, US]);
    let keyed = login.users.create_with_keys(US, "once").await;
    login.users.until_written(US, login.id, 2).await;
    login.users.regions.start(SA).await;
    login.users.until_region_state(SA, "well").await;
    assert_eq!(login.copies().await, [EU, US, SA]);
    assert_eq!(login.copies_after_cleanup().await, [EU, US]);
    assert_eq!(login.users.name(SA, login.id).await.unwrap(), "2");
    assert_eq!(login.users.create_with_keys(US, "once").await, keyed);
}

#[tokio::test(start_paused = true)]
async fn the_second_copy_takes_over_and_a_region_without_one_is_no_successor() {
    let login = Login::new(SA).await;
    let before_both = login.users.create(AP).await;
    login.lose(AF).await;
    login.users.until_written(SA, login.id, 2).await;
    login.lose(SA).await;
    login.until_served(EU, "2").await;
    until_passed(Duration::from_secs(1)).await;
    assert!(is_server_error(
        &login.users.write(AP, before_both, 1).await
    ));
}

#[tokio::test(start_paused = true)]
async fn copies_follow_a_move_once_the_new_successor_has_one() {
    let login = Login::new(EU).await;
    login.users.regions.cut(SA, AF);
    login.users.relocate(EU, login.id, SA).await;
    assert_eq!(login.copies_after_cleanup().await, [EU, US, AP, AF]);
    login.users.regions.heal(SA, AF);
    login.users.until_written(SA, login.id, 2).await;
    assert_eq!(login.copies_after_cleanup().await, [EU, AF]);
    login.lose(EU).await;
    login.until_served(SA, "2").await;
}

#[tokio::test(start_paused = true)]
async fn a_surplus_copy_is_not_read_and_ends_with_its_session() {
    let login = Login::new(EU).await;
    let (users, id) = (&login.users, login.id);
    users
        .set(TenantChange::Replication(ReplicationSettings {
            count: Added(None),
            ..TWO
        }))
        .await;
    assert_eq!(login.copies().await, [US, AP, SA, AF]);
    // Until the change is confirmed, reads go to the home, and would move the session.
    until_passed(Duration::from_secs(30)).await;
    users.until_copied(SA, id, "1").await;
    users.set(TenantChange::Replication(TWO)).await;
    until_passed(Duration::from_secs(1)).await;
    users.write(EU, id, 2).await.unwrap();
    assert_eq!(login.copies().await, [US, AP, SA, AF]);
    assert_eq!(users.local_name(SA, id).await.unwrap(), "2");
    users.delete(EU, id).await;
    assert_eq!(login.copies().await, []);
}

#[tokio::test(start_paused = true)]
async fn copies_are_made_up_when_a_successor_leaves_or_is_given_up() {
    for act in [RegionAction::Remove, RegionAction::GiveUp] {
        let login = Login::new(AP).await;
        if act == RegionAction::GiveUp {
            login.lose(SA).await;
        }
        assert_eq!(login.copies().await, [SA, AF]);
        login.users.act(US, "sa", act).await.unwrap();
        let is_gone = async || (login.users.regions.service(US).regions().len() == 4).then_some(());
        until("sa is gone", is_gone).await;
        login.users.regions.kill(SA);
        login.lose(AF).await;
        login.lose(AP).await;
        login.until_served(EU, "1").await;
    }
}

#[tokio::test(start_paused = true)]
async fn copies_follow_a_new_pin() {
    let login = Login::new(EU).await;
    login
        .users
        .set(TenantChange::Regions(vec![EU, US, SA, AF]))
        .await;
    assert_eq!(login.copies_after_cleanup().await, [US, AP, SA]);
    until("ap drops its copy", async || {
        (login.copies().await == [US, SA]).then_some(())
    })
    .await;
}
