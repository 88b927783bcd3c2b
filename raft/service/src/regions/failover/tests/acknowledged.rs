//! What clients of a region see of writes that the region has applied and not acknowledged.

use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join;
use interface::{NoPermit, Sessions as _, WatchEvent, WatchStream, WriteOp};
use model::codec::Blob;
use model::id::{RegionId, SessionId};
use tokio::time::timeout;

use super::{Clients, LIMIT, REQUEST, STRICT, until};
use crate::error::TryError;
use crate::routing::wire::payloads::PartRequest;
use crate::testing::{EU, US};

impl Clients {
    /// A session's name in a list of its shard, as the leader answers it. `None` if the list lacks the session.
    pub(super) async fn listed(
        &self,
        region: RegionId,
        session: SessionId,
        timeout: Duration,
    ) -> Result<Option<String>, TryError> {
        let service = self.regions.service(region);
        let links = service.parts.core.node.links()?;
        let group = crate::routing::links::group_in_region(&links, session, region)?;
        let group = links.directory.local_replica(group).unwrap();
        let request = PartRequest {
            tenant: self.tenant,
            after: None,
            skip: 0,
            limit: 100,
            tag: None,
            name: None,
            scope: None,
            sites: model::tagged::Added::default(),
            scan: 100,
            timeout,
        };
        let part = service
            .parts
            .lists
            .part_here(&group, group.id().into(), request)
            .await?;
        let mut rows = part.rows.into_iter();
        let row = rows.find(|row| row.session == session);
        Ok(row.map(|row| row.summary.name))
    }
}

/// The session's name in the next change that a watch delivers.
async fn next_name(changes: &mut WatchStream) -> String {
    match timeout(LIMIT, changes.next()).await.unwrap() {
        Some(WatchEvent::Updated { stored, .. }) => stored.sections.summary().name.clone(),
        _ => panic!("the session was not deleted"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_never_delivers_a_write_that_is_lost_with_its_region() {
    let (users, ids) = Clients::new(STRICT, &[]).await;
    let service = users.regions.service(EU);
    let watch = service.watch(users.tenant, ids[0], None).await.unwrap();
    let mut changes = watch.changes;
    users.write(EU, ids[0], 2).await.unwrap();
    assert_eq!(next_name(&mut changes).await, "2");
    users.cut_off(EU);
    let lost = users.write(EU, ids[0], 3);
    let told = timeout(Duration::from_secs(20), changes.next());
    let (lost, told) = tokio::join!(lost, told);
    assert!(lost.is_err(), "no other region has the write");
    assert!(
        told.is_err(),
        "the watch delivered a write that is not acknowledged"
    );
    users.until_written(US, ids[0], 4).await;
    users.reconnect(EU);
    assert_eq!(next_name(&mut changes).await, "4");
}

#[tokio::test(start_paused = true)]
async fn lists_show_what_is_acknowledged_and_older_versions_wait_for_it() {
    let (users, ids) = Clients::new(STRICT, &[]).await;
    let service = users.regions.service(EU);
    let listed = users.listed(EU, ids[0], REQUEST).await;
    assert_eq!(listed, Ok(Some("1".to_owned())));
    let new = users.id(EU, None).await;
    users.cut_off(EU);
    let create = users.request(new, WriteOp::Create(Blob::default()));
    let lost = join(users.write(EU, ids[0], 2), service.write(create, &NoPermit));
    let looks = async {
        until("both writes are applied", async || {
            let name = users.local_name(EU, ids[0]).await;
            users.local_name(EU, new).await?;
            name.filter(|name| name == "2")
        })
        .await;
        let short = Duration::from_secs(2);
        let listed = users.listed(EU, ids[0], short).await;
        assert_eq!(listed, Ok(Some("1".to_owned())), "its last version");
        let listed = users.listed(EU, new, short).await;
        assert_eq!(listed, Ok(None), "it has no version yet");
        let revisions = service.revisions(users.tenant, ids[0], short).await;
        assert!(revisions.is_err(), "the version before it is an older one");
    };
    let ((written, created), ()) = tokio::join!(lost, looks);
    assert!(written.is_err() && created.is_err());
}
