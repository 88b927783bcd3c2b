//! Large sessions: their chunks, and the time that a change of them takes.

use model::id::NodeId;
use model::shard::ChunkInfo;
use model::state::Key;

use super::*;
use crate::testing::{FakeRegion, Fault};

/// A body of about this many bytes that does not compress.
fn noise(bytes: usize) -> Blob {
    let mut raw = vec![0; bytes / 2];
    blake3::Hasher::new()
        .update(b"noise")
        .finalize_xof()
        .fill(&mut raw);
    blob(&format!(
        r#"{{"tags":null,"extra":"{}"}}"#,
        hex::encode(raw)
    ))
}

#[tokio::test]
async fn thirty_mebibytes_travel_in_chunks_there_and_back_over_another_node() {
    let region = region(3, 2);
    let session = new_session(&region);
    let body = noise(30 * 1024 * 1024);
    let request = write(&region, session, WriteOp::Create(body.clone()));
    region.group(session).fault(Fault::ChunksGone);
    let reply = region.write(3, request).await.unwrap();
    let sections = reply.stored.unwrap().sections;
    assert!(sections.len() >= body.0.len() - 64);
    let chunks = |node| {
        let stored = region.group(session).stored(NodeId(node)).0;
        stored
            .into_iter()
            .filter(|(key, _)| matches!(key, Key::Chunk(_)))
            .map(|(_, value)| value.len())
            .collect::<Vec<_>>()
    };
    assert!(chunks(1).len() >= 15 && chunks(1).iter().all(|len| *len < 1_050_000));
    assert_eq!(read(&region, 2, session).await.unwrap().sections, sections);
    assert_eq!(read(&region, 3, session).await.unwrap().sections, sections);
    put(&region, session, r#"{"tags":null,"extra":1}"#)
        .await
        .unwrap();
    assert!(chunks(1).is_empty());
}

/// How many chunks a session's group has, and how many of them no body refers to.
fn chunks(region: &FakeRegion, session: SessionId) -> (usize, usize) {
    let state = region.group(session).stored(NodeId(1));
    let infos = state
        .0
        .iter()
        .filter(|(key, _)| matches!(key, Key::ChunkInfo(_)));
    let infos = infos.map(|(_, value)| model::codec::decode::<ChunkInfo>(value).unwrap());
    let infos: Vec<ChunkInfo> = infos.collect();
    let loose = infos.iter().filter(|info| info.references == 0);
    (infos.len(), loose.count())
}

#[tokio::test]
async fn a_short_change_of_a_large_session_has_the_time_that_its_document_needs() {
    let config = ServiceConfig {
        try_timeout: Duration::from_millis(150),
        ..config()
    };
    // The leader, another replica, and a node without one.
    for node in 1..=3 {
        let region = FakeRegion::new(3, 2, 1, &config);
        let session = new_session(&region);
        let create = write(&region, session, WriteOp::Create(noise(10 << 20)));
        region.write(1, create).await.unwrap();
        let (stored, _) = chunks(&region, session);
        assert!(stored >= 15);
        region.group(session).slow_chunks(Duration::from_millis(60));
        let served = async {
            for name in ["first", "second"] {
                let begun = tokio::time::Instant::now();
                let patch = WriteOp::Patch(blob(&format!(r#"{{"name":"{name}"}}"#)));
                let reply = region.write(node, write(&region, session, patch)).await;
                assert_eq!(reply.unwrap().stored.unwrap().sections.summary().name, name);
                assert!(
                    begun.elapsed() > config.try_timeout,
                    "it takes longer than a try"
                );
            }
            // The chunks that the first try had stored are removed.
            until(|| chunks(&region, session) == (stored, 0)).await;
        };
        tokio::select! {
            () = served => {}
            () = region.run_background() => {}
        }
    }
}

#[tokio::test]
async fn a_slow_write_of_a_large_session_is_not_begun_anew() {
    let config = ServiceConfig {
        try_timeout: Duration::from_millis(150),
        ..config()
    };
    let time_of_four = Duration::from_millis(800);
    for node in 1..=2 {
        let region = FakeRegion::new(2, 2, 1, &config);
        let session = new_session(&region);
        region.group(session).slow_chunks(time_of_four);
        let begun = tokio::time::Instant::now();
        let create = write(&region, session, WriteOp::Create(noise(4 << 20)));
        let served = async { region.write(node, create).await.map(drop) };
        tokio::select! {
            end = served => assert_eq!(end, Ok(())),
            () = region.run_background() => {}
        }
        let (stored, loose) = chunks(&region, session);
        let once = time_of_four * u32::try_from(stored.div_ceil(4)).unwrap();
        assert!(begun.elapsed() < once * 3 / 2, "{:?}", begun.elapsed());
        assert_eq!(loose, 0);
    }
}

#[tokio::test]
async fn writes_that_fail_give_their_chunks_back() {
    let region = region(1, 1);
    let session = create_session(&region, "{}").await;
    let served = async {
        for fault in [Fault::DiskFull, Fault::UnknownLost] {
            region.group(session).fault(fault);
            let mut request = write(&region, session, WriteOp::Put(noise(2 << 20)));
            request.not_after = region.clock.now().plus(Duration::from_millis(700));
            let end = region.write(1, request).await;
            until(|| chunks(&region, session).1 == 0).await;
            drop(end);
        }
        // A client that does not wait for the answer.
        region.group(session).slow_chunks(Duration::from_millis(50));
        let request = write(&region, session, WriteOp::Put(noise(4 << 20)));
        let service = region.service(1);
        tokio::select! {
            () = until(|| chunks(&region, session).1 > 0) => {}
            _end = service.write(request, &NoPermit) => panic!("the write has ended before its client left"),
        }
        until(|| chunks(&region, session).1 == 0).await;
    };
    tokio::select! {
        () = served => {}
        () = region.run_background() => {}
    }
}
