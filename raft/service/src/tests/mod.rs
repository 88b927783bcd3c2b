//! Tests of the service with groups in memory.

mod backup;
mod by_name;
mod conflicts;
mod deltas;
mod erase;
mod keys_in_splits;
mod large;
mod list;
mod list_sites;
mod names;
mod older_leader;
mod read;
mod scope;
mod search;
mod sharing;
mod splits;
mod stored;
mod unchanged;
mod watch;
mod write;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use document::{Served, serve};
use interface::{
    Consistency, Failure, NoPermit, ReadReply, ReadRequest, Sessions, StoredSession, WriteOp,
    WriteReply, WriteRequest,
};
use model::codec::Blob;
use model::id::{RequestId, SessionId, ShardId, Slot, TenantId, Version};
use model::tenant::Policy;
use model::time::Clock;

use crate::ServiceConfig;
use crate::encryption::secret;
use crate::testing::FakeRegion;
use crate::testing::requests::{read_current, write_request};

const TENANT: TenantId = TenantId::DEFAULT;

/// Short timeouts, because the tests run on the real clock.
fn config() -> ServiceConfig {
    ServiceConfig {
        try_timeout: Duration::from_millis(500),
        barrier_timeout: Duration::from_millis(50),
        poll_period: Duration::from_millis(10),
        ..ServiceConfig::default()
    }
}

fn region(nodes: u64, replicas: u64) -> FakeRegion {
    FakeRegion::new(nodes, replicas, 3, &config())
}

/// Waits until a condition holds.
async fn until(what: impl Fn() -> bool) {
    let so = async {
        while !what() {
            tokio::task::yield_now().await;
        }
    };
    let limit = Duration::from_secs(10);
    tokio::time::timeout(limit, so)
        .await
        .expect("the condition holds in time");
}

fn blob(text: &str) -> Blob {
    Blob(Bytes::copy_from_slice(text.as_bytes()))
}

fn new_session(region: &FakeRegion) -> SessionId {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let next = NEXT.fetch_add(1, Ordering::Relaxed);
    let slot = Slot::wrapping(u16::try_from(next * 997 % 16_384).unwrap());
    SessionId::new(region.region(), slot, secret::random())
}

fn write(region: &FakeRegion, session: SessionId, op: WriteOp) -> WriteRequest {
    WriteRequest {
        want_document: true,
        ..write_request(&*region.clock, TENANT, session, op)
    }
}

async fn create_session(region: &FakeRegion, body: &str) -> SessionId {
    let session = new_session(region);
    let request = write(region, session, WriteOp::Create(blob(body)));
    let reply = region.write(1, request).await.unwrap();
    assert_eq!(reply.version, Version::FIRST);
    session
}

/// An id in a slot. Of three shards, the first gives the slots 2731 to 5461 to its child.
fn id_in_slot(region: &FakeRegion, slot: u16) -> SessionId {
    SessionId::new(region.region(), Slot::wrapping(slot), secret::random())
}

async fn create_in_slot(region: &FakeRegion, slot: u16) -> SessionId {
    let request = write(
        region,
        id_in_slot(region, slot),
        WriteOp::Create(blob("{}")),
    );
    region.write(1, request).await.unwrap().session
}

async fn put(region: &FakeRegion, session: SessionId, body: &str) -> Result<WriteReply, Failure> {
    let request = write(region, session, WriteOp::Put(blob(body)));
    region.write(1, request).await
}

async fn delete(region: &FakeRegion, session: SessionId) {
    let request = write(region, session, WriteOp::Delete);
    region.write(1, request).await.unwrap();
}

fn read_request(session: SessionId) -> ReadRequest {
    read_current(TENANT, session, Consistency::Linearizable)
}

async fn read(
    region: &FakeRegion,
    node: u64,
    session: SessionId,
) -> Result<StoredSession, Failure> {
    match region.read(node, read_request(session)).await? {
        ReadReply::Found { stored, .. } => Ok(*stored),
        ReadReply::Unchanged { .. } => panic!("no version was known"),
    }
}

async fn version_at(region: &FakeRegion, node: u64, session: SessionId) -> Version {
    read(region, node, session).await.unwrap().version
}

fn text(stored: &StoredSession) -> String {
    let served = Served {
        id: stored.session,
        version: stored.version,
        created: stored.created,
        updated: stored.updated,
        expires: stored.expires,
        sections: &stored.sections,
    };
    String::from_utf8(serve(&served)).unwrap()
}

fn version(revision: u64) -> Version {
    Version { epoch: 1, revision }
}
