//! Lists, usage and the SLA while a region is lost: they respond promptly, and say what they lack.

use model::calendar::{Day, Month};

use super::*;
use crate::testing::requests::first_page;

const PROMPT: Duration = Duration::from_secs(3);

/// The number of sessions in a list through `us`.
async fn listed(users: &Clients) -> Result<usize, Failure> {
    let (service, asked) = (users.regions.service(US), Instant::now());
    let page = service
        .list(first_page(users.tenant, 100, REQUEST), &NoPermit)
        .await;
    assert!(asked.elapsed() < PROMPT, "list: {:?}", asked.elapsed());
    page.map(|page| page.sessions.len())
}

/// Makes the calls of the reports through `us`, and returns the regions without figures.
async fn missing(users: &Clients) -> Result<Vec<RegionId>, Failure> {
    let (tenancy, asked) = (users.regions.tenancy(US), Instant::now());
    let (tenant, now) = (users.tenant, users.regions.clock.now());
    let regions = async {
        tenancy.invoice(tenant, Month::of(now)).await?;
        tenancy.missed_calls(tenant, Month::of(now)).await?;
        tenancy
            .daily_figures(tenant, Day::of(now), Day::of(now))
            .await
    };
    let regions = regions.await;
    assert!(asked.elapsed() < PROMPT, "reports: {:?}", asked.elapsed());
    let missing = regions?.into_iter().filter(|(_, days)| days.is_none());
    Ok(missing.map(|(region, _)| region).collect())
}

fn kill_first_shard(regions: &FakeRegions, region: RegionId) {
    regions.set_first_shard_alive(region, false);
}

async fn declare_lost(users: &Clients) {
    users.act(US, "eu", RegionAction::Failover).await.unwrap();
    until_passed(Duration::from_secs(20)).await;
}

#[tokio::test(start_paused = true)]
async fn lists_and_reports_do_not_wait_for_a_lost_region_even_if_its_nodes_respond() {
    for (copies, sessions, partly) in [
        (NO_COPIES, None, vec![]),
        (GEO_MANUAL, Some(SESSIONS), vec![EU]),
        (STRICT, Some(SESSIONS), vec![]),
    ] {
        for lose in [FakeRegions::kill, kill_first_shard] {
            let (users, _) = Clients::new(copies, &[]).await;
            // The cluster confirms that all sessions have their copies.
            until_passed(Duration::from_secs(40)).await;
            assert_eq!(missing(&users).await, Ok(vec![]));
            lose(&users.regions, EU);
            declare_lost(&users).await;
            assert_eq!(listed(&users).await.ok(), sessions, "{copies:?}");
            assert_eq!(missing(&users).await, Ok(vec![EU]), "{copies:?}");
            let service = users.regions.service(US);
            assert!(is_server_error(
                &service.tenancy().analytics(users.tenant).await
            ));
            assert_eq!(
                service.partly_listed(users.tenant).unwrap(),
                partly,
                "{copies:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn lists_and_reports_fail_promptly_before_a_loss_is_declared() {
    let (users, _) = Clients::new(NO_COPIES, &[]).await;
    users.regions.kill(EU);
    assert!(is_server_error(&listed(&users).await));
    assert!(is_server_error(&missing(&users).await));
}

#[tokio::test(start_paused = true)]
async fn a_tenant_whose_regions_are_all_lost_gets_no_empty_list() {
    let (users, _) = Clients::new(GEO_MANUAL, &[EU, AP]).await;
    kill_first_shard(&users.regions, AP);
    users.regions.kill(EU);
    users.act(US, "ap", RegionAction::Failover).await.unwrap();
    declare_lost(&users).await;
    assert!(is_server_error(&listed(&users).await));
    assert!(is_server_error(&missing(&users).await));
}
