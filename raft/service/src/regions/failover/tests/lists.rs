//! Lists while the sessions of a tenant move between regions.

use std::collections::BTreeSet;
use std::time::Duration;

use interface::{ListReply, ListRequest, NoPermit, Sessions as _, WriteOp};
use model::id::{RegionId, SessionId};
use model::tenant::replication::{FailoverMode, ReplicationMode};

use super::{Clients, REQUEST, document_named, replication, until_passed};
use crate::testing::requests::first_page;
use crate::testing::{AP, EU, US};

const SESSIONS: usize = 40;
const REGIONS: [RegionId; 3] = [EU, US, AP];

impl Clients {
    async fn list(&self, from: RegionId, change: impl Fn(&mut ListRequest)) -> ListReply {
        let mut request = first_page(self.tenant, 1000, REQUEST);
        change(&mut request);
        let service = self.regions.service(from);
        service.list(request, &NoPermit).await.unwrap()
    }

    /// The ids of all sessions, read in pages of this size.
    async fn pages(&self, from: RegionId, limit: usize, name: Option<&str>) -> Vec<SessionId> {
        let (mut ids, mut after) = (Vec::new(), None);
        loop {
            let page = self.list(from, |request| {
                (request.limit, request.after) = (limit, after);
                request.name = name.map(str::to_owned);
            });
            let page = page.await;
            ids.extend(page.sessions.iter().map(|row| row.session));
            after = page.next;
            if after.is_none() {
                return ids;
            }
        }
    }

    /// Moves sessions between all regions, for ever.
    async fn move_on(&self, ids: &[SessionId], begin: usize) {
        for round in begin..usize::MAX {
            let session = ids[round * 7 % ids.len()];
            let to = REGIONS[(round / 3 + round) % 3];
            let service = self.regions.service(to);
            // A session that is moving already is left alone.
            drop(service.relocate(self.tenant, session, to, REQUEST).await);
            until_passed(Duration::from_millis(3)).await;
        }
    }
}

async fn with_sessions(
    mode: ReplicationMode,
    failover: FailoverMode,
) -> (Clients, BTreeSet<SessionId>) {
    let (users, first) = Clients::new(replication(mode, failover), &[]).await;
    let mut ids = BTreeSet::from_iter(first);
    while ids.len() < SESSIONS {
        ids.insert(users.create(REGIONS[ids.len() % 3]).await);
    }
    for (number, id) in ids.iter().enumerate() {
        let name = if number % 2 == 0 { "even" } else { "odd" };
        let request = users.request(*id, WriteOp::Patch(document_named(name)));
        users.send(EU, request).await.unwrap();
    }
    (users, ids)
}

#[tokio::test(start_paused = true)]
async fn a_session_that_moves_while_it_is_listed_is_there_once() {
    for (mode, failover) in [
        (ReplicationMode::None, FailoverMode::Manual),
        (ReplicationMode::Geo, FailoverMode::Automatic),
    ] {
        let (users, all) = with_sessions(mode, failover).await;
        let ids: Vec<SessionId> = all.iter().copied().collect();
        let odd: Vec<SessionId> = ids.iter().copied().skip(1).step_by(2).collect();
        let listed = async {
            for round in 0..40 {
                let from = REGIONS[round % 3];
                let whole = users.list(from, |_| {}).await;
                let found: Vec<_> = whole.sessions.iter().map(|row| row.session).collect();
                assert_eq!(found, ids, "{mode:?}, round {round}");
                assert_eq!(whole.total, SESSIONS as u64);
                assert_eq!(users.pages(from, 7, None).await, ids);
                assert_eq!(users.pages(from, 6, Some("odd")).await, odd);
            }
        };
        tokio::select! {
            () = listed => {}
            () = users.move_on(&ids, 0) => {}
            () = users.move_on(&ids, 1000) => {}
            () = users.move_on(&ids, 2000) => {}
        }
        let homes = users.sessions_living_in(EU).await;
        assert!(!homes.is_empty(), "some have moved there: {homes:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_offset_counts_in_the_order_of_the_pages() {
    let (users, all) = with_sessions(ReplicationMode::None, FailoverMode::Manual).await;
    let ids: Vec<SessionId> = all.iter().copied().collect();
    for (number, session) in ids.iter().enumerate() {
        let to = REGIONS[number % 3];
        users.relocate(to, *session, to).await;
    }
    for offset in [0, 1, 13, 39, 40, 99] {
        for name in [None, Some("odd")] {
            let page = users.list(US, |request| {
                (request.offset, request.limit) = (offset, 10);
                request.name = name.map(str::to_owned);
            });
            let page = page.await;
            let found: Vec<_> = page.sessions.iter().map(|row| row.session).collect();
            let step = if name.is_some() { 2 } else { 1 };
            let wanted = ids.iter().copied().skip(step - 1).step_by(step);
            let wanted: Vec<_> = wanted.skip(offset).take(10).collect();
            assert_eq!(found, wanted, "{offset} {name:?}");
        }
    }
    assert_eq!(users.list(AP, |request| request.limit = 0).await.total, 40);
}
