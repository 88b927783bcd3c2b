//! What a region answers from its copy of a session that has expired in its home region.

use std::time::Duration;

use interface::{Consistency, Failure, Refused};

use super::{Clients, GEO_MANUAL, until};
use crate::testing::{EU, US};

#[tokio::test(start_paused = true)]
async fn a_copy_is_not_shown_once_its_session_has_expired() {
    let (users, ids) = Clients::new(GEO_MANUAL, &[]).await;
    users.until_copied(US, ids[0], "1").await;
    users.expire_after(ids[0], Duration::from_secs(5)).await;
    users.until_copied(US, ids[0], "brief").await;
    let is_over = |read: &Result<String, Failure>| {
        let refused = matches!(read, Err(Failure::Refused(Refused::Expired { .. })));
        refused.then_some(())
    };
    until("it has expired where it lives", async || {
        is_over(&users.read(EU, ids[0], Consistency::Linearizable).await)
    })
    .await;
    let read = users.read(US, ids[0], Consistency::Local).await;
    assert!(is_over(&read).is_some(), "{read:?}");
}
