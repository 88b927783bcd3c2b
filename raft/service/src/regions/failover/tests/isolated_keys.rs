//! For how long an isolated region accepts API keys.

use model::tenant::service::KeyLookup;
use model::tenant::{KeyHash, KeyId};

use super::*;

const MAX_AGE: Duration = Duration::from_secs(30);

/// A tenant with the keys 1 and 2. The limit of `ap` is [`MAX_AGE`], and the tenant has not changed for longer.
async fn with_keys(copies: ReplicationSettings) -> Clients {
    let (mut users, _) = Clients::new(copies, &[]).await;
    users.regions.config.auth_max_age = MAX_AGE;
    users.add_key(EU, 1).await;
    users.add_key(EU, 2).await;
    users.regions.restart_first(AP).await;
    until_passed(2 * MAX_AGE).await;
    users
}

async fn is_stale(users: &Clients) -> bool {
    let tenancy = users.regions.tenancy(AP);
    let lookup = tenancy.identify_in(AP, &KeyHash([1; 32])).await;
    matches!(lookup, KeyLookup::Stale) && tenancy.is_cut_off()
}

#[tokio::test(start_paused = true)]
async fn the_limit_counts_from_the_last_contact_with_or_without_a_restart() {
    for (copies, restarts) in [(NO_COPIES, false), (NO_COPIES, true), (STRICT, true)] {
        let users = with_keys(copies).await;
        users.cut_off(AP);
        until_passed(MAX_AGE / 2).await;
        if restarts {
            users.regions.restart_first(AP).await;
        }
        until_passed(MAX_AGE / 4).await;
        assert!(users.accepts(AP, 1), "{copies:?} {restarts}");
        until_passed(MAX_AGE / 4 + Duration::from_secs(1)).await;
        assert!(is_stale(&users).await, "{copies:?} {restarts}");

        let tenancy = users.regions.tenancy(EU);
        tenancy
            .revoke_key(users.tenant, KeyId([1; 8]))
            .await
            .unwrap();
        until_passed(MAX_AGE / 4).await;
        users.reconnect(AP);
        until("the other key works again", async || {
            assert!(!users.accepts(AP, 1), "{copies:?} {restarts}");
            users.accepts(AP, 2).then_some(())
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_operator_lifts_the_limit_for_one_isolation_and_the_audit_log_shows_it() {
    let users = with_keys(NO_COPIES).await;
    for round in 1..=2 {
        users.cut_off(AP);
        until_passed(MAX_AGE + Duration::from_secs(5)).await;
        assert!(is_stale(&users).await, "round {round}");
        users.act(AP, "ap", RegionAction::Serve).await.unwrap();
        assert!(users.accepts(AP, 1), "round {round}");
        users.regions.restart_first(AP).await;
        until_passed(2 * MAX_AGE).await;
        assert!(users.accepts(AP, 1), "round {round}");

        users.reconnect(AP);
        until_passed(Duration::from_secs(10)).await;
        let tenancy = users.regions.tenancy(EU);
        let (records, _) = tenancy
            .audit_records(TenantId::OPERATOR, 0, 10)
            .await
            .unwrap();
        let lifts = records
            .iter()
            .filter(|record| record.act.action == "region.serve");
        assert_eq!(lifts.count(), round, "{records:?}");
    }
}
