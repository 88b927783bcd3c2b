//! A region lacks a master key. Copies that need the key arrive when it is there, and hold up no other copies.

use std::sync::Arc;
use std::time::Duration;

use model::id::{RegionId, SessionId, SessionKey};
use model::shard::TenantKeys;
use model::state::{Key, StateRead as _, StateWrite as _};
use tokio::time::interval;

use super::{Clients, GEO_AUTOMATIC, GEO_MANUAL, STRICT, make_tenant, until};
use crate::testing::{AP, EU, US};

impl Clients {
    /// Changes the cluster's master key, and restarts a region with these master keys before it has wrapped its
    /// tenants' keys anew.
    async fn restart_with_master_keys(&self, region: RegionId, numbers: &[u32]) {
        self.change_master_key().await;
        self.regions.kill(region);
        self.regions.write_master_keys(region, numbers);
        self.regions.start(region).await;
    }

    /// Stores a session's key directly under the master key, as version 0.3.0 did in some regions.
    fn store_key_under_master_key(&self, region: RegionId, session: SessionId) {
        let keys = Arc::clone(&self.regions.service(region).parts.core.node.keys);
        let key = SessionKey::new(self.tenant, session);
        self.regions.damage(region, |state| {
            let place = Key::WrappedKey(key.tenant, key.session);
            if let Some(form) = state.get(&place).unwrap() {
                let own = TenantKeys::load(state, key.tenant).unwrap();
                let packed = keys.wrap_for_transport(&own, key, &form).unwrap();
                state.put(place, packed.0);
            }
        });
    }
}

#[tokio::test(start_paused = true)]
async fn copies_come_when_their_region_has_the_master_key_that_it_lacked() {
    let (users, ids) = Clients::new(GEO_AUTOMATIC, &[]).await;
    let moves = users.create(US).await;
    users.write(US, moves, 1).await.unwrap();
    users.until_copied(AP, moves, "1").await;
    users.until_copied(AP, ids[0], "1").await;
    users.restart_with_master_keys(AP, &[1]).await;
    for id in &ids {
        users.write(EU, *id, 2).await.unwrap();
    }
    users.until_copied(US, ids[0], "2").await;
    // The successor of this session's region lacks the key, and has to learn that the session has left.
    users.relocate(US, moves, EU).await;
    users.until_written(EU, moves, 3).await;
    users.regions.write_master_keys(AP, &[1, 2]);
    for id in &ids {
        users.until_copied(AP, *id, "2").await;
    }
    users.until_copied(AP, moves, "3").await;
}

#[tokio::test(start_paused = true)]
async fn a_tenant_whose_master_key_is_missing_holds_up_no_other_tenants_copies() {
    let wanted = GEO_AUTOMATIC;
    let (mut users, ids) = Clients::new(wanted, &[]).await;
    for id in &ids {
        users.until_copied(AP, *id, "1").await;
    }
    // The tenant's keys in that region are still under the first master key.
    users.restart_with_master_keys(AP, &[2]).await;
    users.write(EU, ids[0], 2).await.unwrap();
    let first = users.tenant;
    users.tenant = make_tenant(&users.regions, "other", wanted, &[]).await;
    for number in 1..4 {
        let other = users.create(EU).await;
        users.write(EU, other, number).await.unwrap();
        users.until_copied(AP, other, &number.to_string()).await;
    }
    users.tenant = first;
    users.regions.write_master_keys(AP, &[1, 2]);
    users.until_copied(AP, ids[0], "2").await;
}

#[tokio::test(start_paused = true)]
async fn a_session_whose_key_was_under_the_master_key_itself_opens_after_that_is_removed() {
    let (users, ids) = Clients::new(GEO_MANUAL, &[]).await;
    users.store_key_under_master_key(EU, ids[0]);
    users.change_master_key().await;
    users.until_rewrapped().await;
    users.regions.kill(EU);
    users.regions.write_master_keys(EU, &[2]);
    users.regions.start(EU).await;
    for id in [ids[1], ids[0]] {
        let name = until("it opens", async || users.name(EU, id).await).await;
        assert_eq!(name, "1");
    }
}

#[tokio::test(start_paused = true)]
async fn no_list_shows_a_write_that_the_successor_cannot_take() {
    let (users, ids) = Clients::new(STRICT, &[]).await;
    users.restart_with_master_keys(US, &[2]).await;
    // The write is applied, and not acknowledged.
    let fails = async || users.write(EU, ids[0], 2).await.err();
    until("a write is not acknowledged", fails).await;
    assert_eq!(users.local_name(EU, ids[0]).await.as_deref(), Some("2"));
    let mut ticks = interval(Duration::from_millis(500));
    for _ in 0..20 {
        ticks.tick().await;
        let listed = users.listed(EU, ids[0], Duration::from_secs(2)).await;
        let name = listed.ok().flatten();
        assert_ne!(name.as_deref(), Some("2"), "it is not acknowledged");
    }
}
