//! Requests release their run permits while they wait for other regions, and keep them otherwise.

use interface::{NamedSessions as _, RunPermit};
use parking_lot::Mutex;

use super::*;
use crate::Service;
use crate::testing::requests::{first_page, named_write};

/// Less than a round trip between two regions, and more than any work within one.
const LOCAL_TIME: Duration = Duration::from_millis(20);

/// A permit that adds up for how long it was released.
#[derive(Default)]
struct TimedPermit(Mutex<Releases>);

#[derive(Default)]
struct Releases {
    open: u32,
    since: Option<Instant>,
    total: Duration,
}

impl RunPermit for TimedPermit {
    fn release(&self) {
        let mut releases = self.0.lock();
        releases.open += 1;
        releases.since.get_or_insert_with(Instant::now);
    }

    fn resume(&self) {
        let mut releases = self.0.lock();
        releases.open -= 1;
        if releases.open == 0 {
            let since = releases.since.take().unwrap();
            releases.total += since.elapsed();
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Write,
    Read,
    List,
    SaveByName,
}

impl Clients {
    /// Makes a request. Returns for how long it held its permit, and for how long it had released it.
    async fn timed(&self, at: &Service, kind: Kind, session: SessionId) -> [Duration; 2] {
        let (permit, begun) = (TimedPermit::default(), Instant::now());
        let write = self.request(session, WriteOp::Put(document_named("timed")));
        match kind {
            Kind::Write => drop(at.write(write, &permit).await.unwrap()),
            Kind::Read => {
                let request = self.read_request(session, Consistency::Linearizable);
                at.read(request, &permit).await.unwrap();
            }
            Kind::List => {
                let request = first_page(self.tenant, 10, REQUEST);
                at.list(request, &permit).await.unwrap();
            }
            Kind::SaveByName => {
                let request = WriteRequest {
                    session: self.id(at.own_region(), None).await,
                    ..write
                };
                let write = named_write("github", request);
                at.write_named(write, &permit).await.unwrap();
            }
        }
        let releases = permit.0.lock();
        assert_eq!(releases.open, 0, "{kind:?}");
        [begun.elapsed() - releases.total, releases.total]
    }
}

async fn clients(mode: ReplicationMode) -> (Clients, SessionId) {
    let settings = replication(mode, FailoverMode::Automatic);
    let (users, ids) = Clients::in_regions(FakeRegions::with_peers(), settings, &[]).await;
    (users, ids[0])
}

#[tokio::test(start_paused = true)]
async fn a_request_for_another_region_releases_its_permit_at_once() {
    let (users, session) = clients(ReplicationMode::None).await;
    for kind in [Kind::Write, Kind::Read, Kind::List, Kind::SaveByName] {
        let [held, released] = users.timed(&users.regions.service(US), kind, session).await;
        assert!(
            held < LOCAL_TIME && released > LOCAL_TIME,
            "{kind:?}: {held:?}, {released:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_within_its_region_keeps_its_permit() {
    let (users, session) = clients(ReplicationMode::None).await;
    // A new name needs a second region.
    users
        .timed(&users.regions.service(EU), Kind::SaveByName, session)
        .await;
    for service in [users.regions.service(EU), users.regions.peer(EU)] {
        for kind in [Kind::Write, Kind::Read, Kind::SaveByName] {
            let [_, released] = users.timed(&service, kind, session).await;
            assert_eq!(released, Duration::ZERO, "{kind:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_that_waits_for_the_successor_releases_its_permit_on_any_node() {
    let (users, session) = clients(ReplicationMode::GeoSync).await;
    for service in [users.regions.service(EU), users.regions.peer(EU)] {
        let [held, released] = users.timed(&service, Kind::Write, session).await;
        assert!(
            held < LOCAL_TIME && released > LOCAL_TIME,
            "{held:?}, {released:?}"
        );
    }
}
