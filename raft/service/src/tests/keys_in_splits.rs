//! A shard splits while a tenant's key is rotated, or while the tenant is erased.

use model::id::{GroupId, NodeId, SessionKey};
use model::meta::TenantChange;
use model::placement::Split;
use model::shard::{TenantKeys, wrapped_keys, wrapping_key};
use model::state::Key;
use model::tenant::service::Tenancy as _;
use model::testing::MemoryState;
use tokio::time::{Instant, sleep};

use super::*;

/// How long the parent takes to commit each step of the work on keys.
const STEP: Duration = Duration::from_millis(200);
/// Milliseconds from the start of that work to the split: one in each step, and one after the last.
const MOMENTS: [u64; 4] = [100, 300, 500, 700];
/// Sessions of the tenant. Each shard, and each half of the first one, has some.
const SESSIONS: u16 = 16;

async fn until_passed(time: Duration) {
    sleep(time).await;
}

/// The limit is shorter than the time between two searches for keys to change, so the child must not wait for one.
async fn until_all_shards(region: &FakeRegion, is_done: impl Fn(&MemoryState) -> bool) {
    let end = Instant::now() + Duration::from_secs(30);
    while !shards(region).iter().all(&is_done) {
        assert!(Instant::now() < end, "a shard has not finished");
        sleep(STEP).await;
    }
}

fn shard(region: &FakeRegion, number: u16) -> GroupId {
    GroupId::Shard(region.region(), ShardId(number))
}

/// The states of the three founding shards and of the child, on a follower.
fn shards(region: &FakeRegion) -> [MemoryState; 4] {
    [0, 1, 2, 3].map(|number| region.group_by_id(shard(region, number)).stored(NodeId(2)))
}

/// Runs a test while the leader does its background work.
async fn with_background(region: &FakeRegion, test: impl Future<Output = ()>) {
    let service = region.service(1);
    tokio::select! {
        () = service.run_background() => panic!("the tasks run until the service is closed"),
        () = test => {}
    }
}

/// Creates sessions that are named after their numbers, and then makes the first shard slow.
async fn prepare(region: &FakeRegion, tenant: TenantId) -> Vec<SessionId> {
    let mut sessions = Vec::new();
    for number in 0..SESSIONS {
        let op = WriteOp::Create(blob(&format!(r#"{{"name":"{number}"}}"#)));
        let request = WriteRequest {
            tenant,
            ..write(region, id_in_slot(region, number * 1000), op)
        };
        sessions.push(region.write(1, request).await.unwrap().session);
    }
    // By then the cluster has named its master key.
    until_passed(Duration::from_secs(2)).await;
    let parent = region.group_by_id(shard(region, 0));
    parent.set_round_trip(NodeId(1), STEP);
    sessions
}

/// Divides the first shard after some milliseconds. Both halves still have all rows.
async fn divide_after(region: &FakeRegion, millis: u64) -> Split {
    until_passed(Duration::from_millis(millis)).await;
    let splitter = region.splitter();
    let split = splitter.publish(ShardId(0)).await;
    splitter.divide(split);
    split
}

async fn rotate_during_a_split(region: &FakeRegion, millis: u64) {
    let (sessions, tenancy) = (prepare(region, TENANT).await, region.tenancy(1));
    let (rotated, split) = tokio::join!(tenancy.rotate_keys(TENANT), divide_after(region, millis));
    rotated.unwrap();
    until_all_shards(region, |state| {
        let keys = TenantKeys::load(state, TENANT).unwrap();
        keys.keys.len() == 1 && keys.newest() == 2
    })
    .await;
    region.splitter().finish(split).await;
    let first = SessionKey::new(TENANT, SessionId::FIRST);
    let forms = shards(region).map(|state| wrapped_keys(&state, first, 100).unwrap());
    let numbers: Vec<u32> = forms
        .iter()
        .flatten()
        .filter(|(owner, ..)| *owner == TENANT)
        .map(|(.., form)| wrapping_key(form))
        .collect();
    // Each shard also has the key of its index.
    assert_eq!(numbers, vec![2; sessions.len() + 4], "after {millis} ms");
    assert_eq!(tenancy.old_keys(TENANT).await.unwrap(), (4, 0));
    for (number, session) in sessions.into_iter().enumerate() {
        let stored = read(region, 2, session).await.unwrap();
        assert_eq!(stored.sections.summary().name, number.to_string());
    }
}

#[tokio::test(start_paused = true)]
async fn both_halves_end_a_rotation_whenever_their_shard_splits() {
    for millis in MOMENTS {
        let region = region(2, 2);
        with_background(&region, Box::pin(rotate_during_a_split(&region, millis))).await;
    }
}

async fn erase_during_a_split(region: &FakeRegion, millis: u64) {
    let tenancy = region.tenancy(1);
    let made = tenancy.make_tenant("acme".into(), "Acme".into(), "payg".into(), Vec::new());
    let tenant = made.await.unwrap().id;
    let other = create_in_slot(region, 4000).await;
    prepare(region, tenant).await;
    let (erased, split) = tokio::join!(
        tenancy.change_tenant(tenant, TenantChange::Erase),
        divide_after(region, millis)
    );
    erased.unwrap();
    until_all_shards(region, |state| {
        let keys = TenantKeys::load(state, tenant).unwrap();
        keys.erased.is_some() && keys.keys.is_empty()
    })
    .await;
    let receipt = tenancy.erased(tenant).await.unwrap();
    assert_eq!(
        receipt.nodes,
        [NodeId(1), NodeId(2)],
        "they have not pruned"
    );
    region.splitter().finish(split).await;
    let is_own = |key: &Key| {
        matches!(
            key,
            Key::WrappedKey(owner, _)
                | Key::Session(owner, _)
                | Key::Body(owner, _)
                | Key::BodySlot(owner, ..)
                | Key::IndexToken(owner, ..)
                if *owner == tenant
        )
    };
    until_all_shards(region, |state| !state.0.keys().any(is_own)).await;
    assert!(tenancy.erased(tenant).await.unwrap().is_complete());
    assert_eq!(version_at(region, 2, other).await, Version::FIRST);
}

#[tokio::test(start_paused = true)]
async fn neither_half_keeps_anything_of_a_tenant_that_is_erased_while_its_shard_splits() {
    for millis in MOMENTS {
        let region = region(2, 2);
        with_background(&region, Box::pin(erase_during_a_split(&region, millis))).await;
    }
}
