//! What a region answers from its copy of a session that has expired in its home region.

use std::time::Duration;

use interface::{Consistency, Failure, NoPermit, Refused, Sessions as _, WriteOp};
use model::codec::Blob;
use model::date::format_date;
use model::tenant::replication::{FailoverMode, ReplicationMode};
use model::time::Clock as _;

use super::{Clients, replication, until};
use crate::testing::{EU, US};

#[tokio::test(start_paused = true)]
async fn a_copy_is_not_shown_once_its_session_has_expired() {
    let (users, ids) =
        Clients::new(replication(ReplicationMode::Geo, FailoverMode::Manual), &[]).await;
    users.until_copied(US, ids[0], "1").await;
    let expires = users.regions.clock.now().plus(Duration::from_secs(5));
    let date = format_date(expires);
    let text = format!(r#"{{"name": "brief", "timestamps": {{"expires": "{date}"}}}}"#);
    let write = users.request(ids[0], WriteOp::Patch(Blob(text.into())));
    users
        .regions
        .service(EU)
        .write(write, &NoPermit)
        .await
        .unwrap();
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
