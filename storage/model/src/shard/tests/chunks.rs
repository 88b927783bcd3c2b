//! Tests chunks, and bodies with and without them.

use super::*;

#[test]
fn an_expired_session_can_be_renewed_for_a_day_and_is_purged_with_its_chunks_after() {
    let mut shard = shard();
    let expires = Some(START.plus(Duration::from_secs(60)));
    shard.put_chunk(1);
    for (number, content) in [(1, chunked(&[1])), (2, content("b"))] {
        shard.create(session(number), Content { expires, ..content });
    }
    shard.sweep_at(START.plus(Duration::from_secs(61)));
    let expired = shard
        .events
        .iter()
        .filter(|event| event.kind == EventKind::Expired)
        .count();
    assert_eq!(expired, 2);
    let renewed = shard.update(session(2), version(1), content("b"));
    assert_written(&renewed);
    shard.sweep_at(START.plus(PURGE_AFTER).plus(Duration::from_secs(59)));
    assert!(matches!(shard.record(session(1)), Some(Record::Live(_))));
    shard.sweep_at(START.plus(PURGE_AFTER).plus(Duration::from_secs(60)));
    let record = shard.record(session(1));
    assert!(matches!(record, Some(Record::Tombstone(_))));
    assert!(!shard.state.0.contains_key(&Key::Chunk(ChunkId([1; 16]))));
    assert!(matches!(shard.record(session(2)), Some(Record::Live(_))));
}

#[test]
fn a_shared_chunk_stays_until_no_body_refers_to_it() {
    let mut shard = shard();
    shard.put_chunk(1);
    shard.put_chunk(2);
    assert_written(&shard.create(session(1), chunked(&[1])).1);
    assert_written(&shard.update(session(1), version(1), chunked(&[1, 2])));
    assert!(shard.state.0.contains_key(&Key::Chunk(ChunkId([1; 16]))));
    shard.update(session(1), version(2), chunked(&[2]));
    assert!(!shard.state.0.contains_key(&Key::Chunk(ChunkId([1; 16]))));
    shard.delete(session(1));
    assert!(shard.state.0.contains_key(&Key::Chunk(ChunkId([2; 16]))));
    shard.sweep_after(TOMBSTONE_TTL);
    assert!(!shard.state.0.contains_key(&Key::Chunk(ChunkId([2; 16]))));
}

#[test]
fn a_body_whose_chunks_are_missing_is_refused_and_changes_nothing() {
    let mut shard = shard();
    shard.put_chunk(1);
    let before = shard.state.clone();
    let (_, outcome) = shard.create(session(1), chunked(&[1, 3]));
    assert_rejected(&outcome, Rejection::ChunksMissing(vec![ChunkId([3; 16])]));
    assert_eq!(shard.state, before);
}

#[test]
fn an_unreferenced_chunk_is_removed_after_its_time_and_a_used_one_stays() {
    let mut shard = shard();
    shard.put_chunk(1);
    shard.put_chunk(2);
    shard.create(session(1), chunked(&[2]));
    shard.sweep_at(START.plus(CHUNK_TTL));
    assert!(!shard.state.0.contains_key(&Key::Chunk(ChunkId([1; 16]))));
    assert!(shard.state.0.contains_key(&Key::Chunk(ChunkId([2; 16]))));
    assert_eq!(
        counter(&shard.state, &Key::UnreferencedChunkBytes(TENANT)).expect("reads"),
        0
    );
}

#[test]
fn another_tenant_sees_neither_session_nor_chunk() {
    let mut shard = shard();
    shard.put_chunk(1);
    shard.create(session(1), chunked(&[1]));
    let other = TenantId(2);
    let request = shard.tag();
    let (idempotency, expected) = (None, None);
    let delete = Command::Delete {
        tenant: other,
        session: session(1),
        request,
        guard: Added::default(),
        idempotency,
        expected,
    };
    assert_rejected(&shard.apply(delete), Rejection::NotFound);
    let request = shard.tag();
    let (key, content) = (Blob::default(), chunked(&[1]));
    let steal = Command::Create {
        tenant: other,
        session: session(2),
        request,
        guard: Added::default(),
        idempotency: None,
        key,
        content,
        policy: Policy::default(),
    };
    let missing = vec![ChunkId([1; 16])];
    assert_rejected(&shard.apply(steal), Rejection::ChunksMissing(missing));
}

#[test]
fn a_body_without_chunks_is_not_read_when_it_is_replaced_or_deleted() {
    let mut shard = shard();
    let id = session(1);
    shard.create(id, content("a"));
    // A read of this body would fail, because it does not decode.
    let damaged = Bytes::from_static(b"not a body");
    let body = Key::Body(TENANT, id);
    shard.state.put(body, damaged.clone());
    let written = shard.update(id, Version::FIRST, content("b"));
    assert_written(&written);
    assert_ne!(shard.state.get(&body).unwrap(), Some(damaged.clone()));
    shard.state.put(body, damaged);
    let deleted = shard.delete(id);
    assert!(matches!(deleted, Outcome::Deleted { .. }), "{deleted:?}");
    shard.sweep_after(TOMBSTONE_TTL);
    assert_eq!(shard.state.get(&body).unwrap(), None);
}

#[test]
fn the_chunks_of_a_failed_write_are_removed_and_used_or_foreign_ones_stay() {
    let mut shard = shard();
    let chunks = [1, 2].map(|byte| ChunkId([byte; 16]));
    shard.put_chunk(1);
    shard.put_chunk(2);
    shard.create(session(1), chunked(&[2]));
    let drop_chunks = |tenant| Command::DropChunks {
        tenant,
        chunks: vec![chunks[0], chunks[1], ChunkId([3; 16])],
    };
    assert_done(&shard.apply(drop_chunks(TenantId(2))), 0);
    assert_done(&shard.apply(drop_chunks(TENANT)), 1);
    let stays = chunks.map(|chunk| shard.state.0.contains_key(&Key::Chunk(chunk)));
    assert_eq!(stays, [false, true]);
    let loose = counter(&shard.state, &Key::UnreferencedChunkBytes(TENANT));
    assert_eq!(loose.expect("reads"), 0);
    // The chunk's due item still exists, but must have no effect.
    shard.sweep_at(START.plus(CHUNK_TTL));
    let loose = counter(&shard.state, &Key::UnreferencedChunkBytes(TENANT));
    assert_eq!(loose.expect("reads"), 0);
}
