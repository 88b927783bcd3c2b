//! With `geo-sync`, a change that makes no version is acknowledged only when the successor has it.

use std::time::Duration;

use interface::{ShareOp, WriteOp};
use model::shard::Record;
use model::sharing::MAX_LOCK_TTL;

use super::{Clients, STRICT, until_passed};
use crate::node::view::View;
use crate::routing::links::group_in_region;
use crate::testing::{EU, US};

#[tokio::test(start_paused = true)]
async fn the_acknowledgement_of_a_write_does_not_count_for_a_later_lock_of_that_version() {
    let (users, ids) = Clients::new(STRICT, &[EU, US]).await;
    let links = users.regions.service(US).parts.core.node.links().unwrap();
    for (step, id) in (1..).zip(ids) {
        let lock = async {
            // The lock comes at each moment of the write's way to the successor and back.
            until_passed(Duration::from_millis(step * 10)).await;
            let acquire = ShareOp::Acquire {
                ttl: MAX_LOCK_TTL,
                wait: Duration::ZERO,
                holder: String::new(),
            };
            let request = users.request(id, WriteOp::Share(Box::new(acquire)));
            users.send(EU, request).await.unwrap();
            let group = group_in_region(&links, id, US).unwrap();
            let view = View::of(&links.directory.local_replica(group).unwrap()).unwrap();
            Record::load(&view, users.tenant, id).unwrap()
        };
        let (written, record) = tokio::join!(users.write(EU, id, 2), lock);
        written.unwrap();
        let Some(Record::Replica(copy)) = record else {
            panic!("the successor has no copy")
        };
        assert!(copy.live.sharing().lock.is_some(), "step {step}");
    }
}
