//! A region is cut off at a random moment, with clocks that run too fast or too slow. It must stop serving a session
//! before its successor starts to serve it.

use std::time::Duration;

use interface::{Failure, Sessions as _};
use model::id::SessionId;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::{Clients, GEO_AUTOMATIC, REQUEST, until};
use crate::testing::{AP, EU, US};

/// Writes to a region that was cut off at this time, until long after its successor serves. Returns when the region
/// last answered.
async fn last_answer(users: &Clients, session: SessionId, cut: Instant) -> Instant {
    let (mut last, mut refused) = (cut, false);
    let mut ticks = interval(Duration::from_millis(20));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for number in 2.. {
        let began = Instant::now();
        match users.write(EU, session, number).await {
            Ok(()) => last = Instant::now(),
            Err(Failure::RegionLease) => refused = true,
            // A write that was under way when the lease ended may have been applied.
            Err(failure) => assert_eq!(failure, Failure::Unknown),
        }
        if began - cut > Duration::from_secs(16) {
            break;
        }
        ticks.tick().await;
    }
    assert!(refused, "the lease ends");
    last
}

/// Returns when the successor first answers.
async fn first_answer(users: &Clients, session: SessionId) -> Instant {
    users.until_written(US, session, 1_000_000).await;
    Instant::now()
}

#[tokio::test(start_paused = true)]
async fn no_two_regions_serve_a_session_whenever_one_of_them_is_cut_off() {
    let seed: u64 = rand::random();
    println!("seed {seed}");
    let mut chance = StdRng::seed_from_u64(seed);
    let clocks = [[0.9, 1.1, 1.1], [1.1, 0.9, 0.9], [1.0; 3]];
    for rates in clocks.into_iter().cycle().take(6) {
        let (users, ids) = Clients::with_clocks(rates, GEO_AUTOMATIC, &[]).await;
        users.until_copied(US, ids[0], "1").await;
        // Leases are renewed every two seconds.
        let moment = Duration::from_millis(chance.random_range(0..2000));
        let began = Instant::now();
        let is_due = async || (began.elapsed() >= moment).then_some(());
        until("the moment has come", is_due).await;
        users.cut_off(EU);
        let cut = Instant::now();
        let last = last_answer(&users, ids[0], cut);
        let (last, first) = tokio::join!(last, first_answer(&users, ids[0]));
        let (last, first) = (last - cut, first - cut);
        println!("{rates:?}: {last:?} and {first:?} after the cut");
        assert!(last < first, "{last:?} {first:?}");
        users.reconnect(EU);
        users.until_region_state(EU, "well").await;
        until("what was written there alone is a conflict", async || {
            let service = users.regions.service(AP);
            let conflicts = service.conflicts(users.tenant, ids[0], REQUEST).await;
            conflicts.ok().filter(|it| it.len() == 1)
        })
        .await;
    }
}
