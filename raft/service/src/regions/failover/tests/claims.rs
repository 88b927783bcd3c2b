//! Requests for a name whose claim is lost with its region.

use super::*;
use crate::testing::requests::named_write;
use interface::NamedSessions as _;

#[tokio::test(start_paused = true)]
async fn a_save_whose_claim_is_replaced_while_it_waits_makes_no_second_session() {
    let (users, sessions) = Clients::new(STRICT, &[]).await;
    users.until_saved(EU, "first").await;
    let birth = users.id(AP, None).await;
    users.regions.kill(AP);
    until_passed(Duration::from_secs(15)).await;
    let (service, request) = (
        users.regions.service(US),
        users.request(birth, WriteOp::Put(Blob("{}".into()))),
    );
    let other = async {
        until_passed(Duration::from_secs(1)).await;
        let session = users.until_saved(EU, "shop").await;
        users.regions.start(AP).await;
        session
    };
    let (waited, session) = tokio::join!(
        service.write_named(named_write("shop", request), &NoPermit),
        other
    );
    assert_eq!(waited.unwrap().session, session);
    users.until_region_state(AP, "well").await;
    assert_eq!(
        users.billed(EU).await,
        i64::try_from(sessions.len()).unwrap() + 2
    );
}

#[tokio::test(start_paused = true)]
async fn a_claim_is_found_lost_although_another_region_is_silent_for_a_moment() {
    for millis in (0..300).step_by(40) {
        let (users, _) = Clients::new(STRICT, &[]).await;
        let refused = users.request(
            users.id(AP, None).await,
            WriteOp::Put(Blob("not JSON".into())),
        );
        users
            .regions
            .service(AP)
            .write_named(named_write("shop", refused), &NoPermit)
            .await
            .unwrap_err();
        users.regions.kill(AP);
        until_passed(Duration::from_secs(15)).await;
        let silence = async {
            until_passed(Duration::from_millis(millis)).await;
            users.regions.cut(EU, US);
            until_passed(Duration::from_secs(3)).await;
            users.regions.heal(EU, US);
        };
        tokio::join!(users.save(US, "shop"), silence).0.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_name_is_free_if_its_first_save_has_reached_a_third_region_and_not_the_successor() {
    let (users, _) = Clients::new(STRICT, &[]).await;
    users.until_saved(EU, "first").await;
    let request = users.request(users.id(AP, None).await, WriteOp::Put(Blob("{}".into())));
    users.regions.cut(AP, EU);
    users
        .regions
        .service(US)
        .write_named(named_write("shop", request), &NoPermit)
        .await
        .unwrap_err();
    assert_eq!(users.bodies_in(US), users.bodies_in(EU) + 1);
    users.regions.kill(AP);
    until_passed(Duration::from_secs(15)).await;
    users.save(US, "shop").await.unwrap();
}
