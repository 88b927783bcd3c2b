//! Tests the counts in memory, and their way through a region of fake nodes in virtual time.

use interface::{NoPermit, Refused, Sessions as _, WriteOp};
use model::codec::{self, Blob};
use model::id::{GroupId, RegionId, SessionId, Slot};
use model::shard::Record;
use model::tenant::service::Tenancy as _;
use model::time::Clock as _;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinSet;

use super::received::Received;
use super::report::MAX_KEYS;
use super::stored::StoredActivity;
use super::*;
use crate::ServiceConfig;
use crate::testing::requests::{first_page, new_key, write_request};
use crate::testing::{CallFault, FakeRegion};

const TENANT: TenantId = TenantId::DEFAULT;
const TIME: Duration = Duration::from_secs(5);

fn actor(number: u8) -> Arc<Actor> {
    Arc::new(Actor {
        key: Some(KeyId([number; 8])),
        name: format!("agent-{number}"),
        member: None,
    })
}

fn session_of(tenant: u32, number: u8) -> SessionKey {
    SessionKey::new(TenantId(tenant), SessionId::from_bytes([number; 16]))
}

async fn until_passed(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

/// One session on three of four nodes.
struct Cluster {
    region: FakeRegion,
    key: SessionKey,
    _jobs: JoinSet<()>,
}

impl Cluster {
    async fn start() -> Self {
        let region = FakeRegion::new(4, 3, 1, &ServiceConfig::default());
        let session = SessionId::new(
            region.region(),
            Slot::wrapping(1),
            crate::encryption::secret::random(),
        );
        let create = WriteOp::Create(Blob::default());
        let request = write_request(&*region.clock, TENANT, session, create);
        region.write(1, request).await.unwrap();
        let mut jobs = JoinSet::new();
        for service in (1..=4).map(|node| region.service(node)) {
            jobs.spawn(async move {
                let activity = &service.parts.activity;
                tokio::join!(
                    activity.hand_over_uses(),
                    activity.key_uses.store_key_uses()
                );
            });
        }
        Self {
            region,
            key: SessionKey::new(TENANT, session),
            _jobs: jobs,
        }
    }

    fn read_at(&self, node: u64) {
        let service = self.region.service(node);
        service
            .parts
            .activity
            .note_use(self.key, &actor(1), UseKind::Read);
    }

    async fn reads(&self) -> Result<u64, Failure> {
        let service = self.region.service(2);
        let uses = service
            .parts
            .activity
            .activity_of(self.key, None, TIME)
            .await?;
        Ok(uses.iter().map(|used| used.reads).sum())
    }

    /// The number of entries in the logs of all groups.
    fn entries(&self) -> u64 {
        let service = self.region.service(1);
        let node = &service.parts.core.node;
        let mut groups = node.led_shards().unwrap();
        groups.push(node.directory().unwrap());
        groups.iter().map(|group| *group.applied().borrow()).sum()
    }

    fn is_in_memory(&self, node: u64) -> bool {
        let service = self.region.service(node);
        let activity = &service.parts.activity;
        activity.served.lock().contains(self.key)
            || !activity.leader.received.lock().of(self.key).is_empty()
    }
}

#[tokio::test(start_paused = true)]
async fn the_uses_at_all_nodes_are_stored_once_a_minute_and_an_idle_cluster_does_nothing() {
    let cluster = Cluster::start().await;
    let (region, before) = (&cluster.region, cluster.entries());
    for second in 0..180 {
        region.clock.advance(Duration::from_secs(1));
        cluster.read_at(second % 4 + 1);
        assert_eq!(cluster.reads().await, Ok(second + 1));
        let stores = cluster.entries() - before;
        assert!(stores <= second / 60, "{stores} in {second} s");
        until_passed(1).await;
    }
    until_passed(200).await;
    assert!(!(1..=4).any(|node| cluster.is_in_memory(node)));
    let idle = (cluster.entries(), region.calls());
    until_passed(600).await;
    assert_eq!((cluster.entries(), region.calls()), idle);
    assert_eq!(cluster.reads().await, Ok(180));

    let listed = region
        .service(4)
        .list(first_page(TENANT, 1, TIME), &NoPermit)
        .await;
    assert_eq!(
        listed.unwrap().sessions[0].last_used,
        Some(region.clock.now())
    );
    let state = region.group(cluster.key.session).stored(NodeId(1));
    let record = codec::encode(&Record::load(&state, TENANT, cluster.key.session).unwrap());
    assert!(!record.windows(6).any(|bytes| bytes == b"agent-"));
}

#[tokio::test(start_paused = true)]
async fn each_use_counts_once_while_messages_are_lost_and_leaders_change() {
    for seed in 0..5 {
        let (cluster, mut chance) = (Cluster::start().await, StdRng::seed_from_u64(seed));
        let group = cluster.region.group(cluster.key.session);
        for _ in 0..200 {
            cluster.read_at(chance.random_range(1..=4));
            match chance.random_range(0..10) {
                0..3 => cluster.region.call_fault(CallFault::AnswerLost),
                3 => cluster.region.call_fault(CallFault::RequestLost),
                4 | 5 => group.lead(Some(NodeId(chance.random_range(1..=3)))),
                6 => group.lead(None),
                _ => {}
            }
            until_passed(chance.random_range(0..20)).await;
        }
        group.lead(Some(NodeId(1)));
        until_passed(300).await;
        assert!(
            !(1..=4).any(|node| cluster.is_in_memory(node)),
            "seed {seed}"
        );
        assert_eq!(cluster.reads().await, Ok(200), "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_crash_loses_only_the_uses_since_the_last_hand_over() {
    let cluster = Cluster::start().await;
    cluster.read_at(4);
    until_passed(11).await;
    cluster.read_at(4);
    cluster.region.service(4).close();
    cluster.region.kill(4);
    until_passed(120).await;
    assert!(!cluster.is_in_memory(1));
    assert_eq!(cluster.reads().await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn a_former_leader_passes_the_reports_of_several_nodes_on_in_batches() {
    let cluster = Cluster::start().await;
    let (region, service) = (&cluster.region, cluster.region.service(4));
    let (activity, links) = (
        &service.parts.activity,
        service.parts.core.node.links().unwrap(),
    );
    let group = activity
        .locator
        .group(&links, cluster.key, Search::default())
        .unwrap();
    for _ in 0..3 {
        let mut counts = Served::new(RegionId::FIRST, 1 << 20);
        for key in (1..=60).map(|number| session_of(TENANT.0, number)) {
            counts.note(key, &actor(1), UseKind::Read, UnixMillis(1));
            let report = counts.report(key, Purpose::Round).unwrap();
            activity.leader.received.lock().hold(group, &report);
        }
    }
    let before = region.calls();
    until_passed(120).await;
    assert!((3..20).contains(&(region.calls() - before)));
}

#[tokio::test(start_paused = true)]
async fn the_first_node_that_stops_has_the_uses_at_all_nodes_stored() {
    let cluster = Cluster::start().await;
    (1..=4).for_each(|node| cluster.read_at(node));
    cluster.region.service(3).store_activity(TIME).await;
    assert!(!(1..=4).any(|node| cluster.is_in_memory(node)));
    assert_eq!(cluster.reads().await, Ok(4));
}

#[tokio::test(start_paused = true)]
async fn an_erased_session_has_no_activity_in_any_memory() {
    let cluster = Cluster::start().await;
    (1..=4).for_each(|node| cluster.read_at(node));
    until_passed(11).await;
    let service = cluster.region.service(2);
    service
        .erase(TENANT, cluster.key.session, TIME)
        .await
        .unwrap();
    assert!(!(1..=4).any(|node| cluster.is_in_memory(node)));
    // A read that ends after the erasure.
    cluster.read_at(4);
    until_passed(11).await;
    assert!(!(1..=4).any(|node| cluster.is_in_memory(node)));
    assert_eq!(cluster.reads().await, Err(Refused::NotFound.into()));
}

#[tokio::test(start_paused = true)]
async fn nothing_is_sent_or_kept_before_format_15() {
    let cluster = Cluster::start().await;
    let (region, service) = (&cluster.region, cluster.region.service(4));
    region.write_format(Format(14));
    let before = (cluster.entries(), region.calls());
    cluster.read_at(4);
    service
        .parts
        .activity
        .note_key_use(TENANT, KeyId([1; 8]), region.clock.now());
    assert_eq!(cluster.reads().await, Err(Failure::Upgrading));
    until_passed(100).await;
    service.store_activity(TIME).await;
    assert_eq!((cluster.entries(), region.calls()), before);
    assert!(!cluster.is_in_memory(4));
}

#[tokio::test(start_paused = true)]
async fn the_last_use_of_a_key_is_stored_soon_and_then_once_a_minute() {
    let cluster = Cluster::start().await;
    let (region, service) = (&cluster.region, cluster.region.service(2));
    let (key, _) = service.tenancy().make_key(new_key(TENANT)).await.unwrap();
    let before = cluster.entries();
    for _ in 0..50 {
        region.clock.advance(Duration::from_secs(1));
        service
            .parts
            .activity
            .note_key_use(TENANT, key.id, region.clock.now());
        until_passed(1).await;
    }
    assert_eq!(cluster.entries(), before + 1);
    until_passed(600).await;
    assert_eq!(cluster.entries(), before + 2);
    let keys = service.tenancy().keys(TENANT).await.unwrap();
    assert_eq!(keys[0].last_used.0, Some(region.clock.now()));
}

#[test]
fn a_tenant_with_many_sessions_leaves_room_for_others_and_is_stored_early() {
    let (mut served, mut received) = (Served::new(RegionId::FIRST, 20_000), Received::new(5000));
    let (many, other) = (
        (0..200).map(|number| session_of(1, number)),
        session_of(2, 0),
    );
    for key in many.chain([other]) {
        served.note(key, &actor(1), UseKind::Read, UnixMillis(1));
        if served.close(key, Purpose::Round) {
            received.hold(GroupId::Meta, &served.report(key, Purpose::Round).unwrap());
            assert_eq!(received.of(key).len(), 1);
        }
    }
    assert!(served.dropped > 150 && received.of(session_of(1, 0)).is_empty());
    assert!(
        served
            .report(session_of(1, 0), Purpose::Round)
            .unwrap()
            .is_due(0)
    );
    assert!(!served.report(other, Purpose::Round).unwrap().is_due(0));
}

#[test]
fn a_session_keeps_its_most_recent_keys() {
    let (mut served, key) = (Served::new(RegionId::FIRST, 1 << 20), session_of(1, 1));
    for number in 0..50 {
        served.note(
            key,
            &actor(number),
            UseKind::Write,
            UnixMillis(number.into()),
        );
        if number == 40 {
            served.close(key, Purpose::Round);
        }
    }
    let shown = StoredActivity::default().shown_with(&[served.report(key, Purpose::Show).unwrap()]);
    let times = shown.iter().map(|used| used.last.0);
    assert!(times.eq((0..50).rev().take(MAX_KEYS)), "{shown:?}");
}

#[test]
fn the_bytes_of_stored_activity_stay() {
    let used = KeyActivity {
        by: Arc::default(),
        first: UnixMillis(7),
        last: UnixMillis(8),
        region: RegionId::FIRST,
        reads: 2,
        writes: 3,
    };
    let report = report::Report {
        key: session_of(1, 1),
        reporter: 4,
        stamp: 6,
        due: 0,
        counts: vec![(5, used)],
        open: Vec::new(),
    };
    let mut stored = StoredActivity::default();
    stored.add(&[report.clone(), report], UnixMillis(9));
    let bytes = codec::encode(&stored);
    let expected = "06 0101 0100 0207 0308 0400 0502 0603 00 0201 040509 00";
    assert_eq!(hex::encode(&bytes), expected.replace(' ', ""));
    assert_eq!(codec::decode::<StoredActivity>(&bytes).unwrap(), stored);
}
