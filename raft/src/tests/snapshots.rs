//! The transfer of a snapshot between two stores, which continues after an interruption; and taking a snapshot on a
//! full disk.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use model::id::GroupId;
use model::state::{Key, StateWrite};
use openraft::storage::RaftSnapshotBuilder;
use storage::db::StateConfig;
use storage::disk::SimDisk;
use storage::log::{LogConfig, LogEngine};
use storage::memory::MemoryDisk;
use storage::state::{StateEngine, TabletStore};
use tokio::time::timeout;

use crate::snapshot::{self, Builder, SnapshotData, SnapshotOffer};
use crate::testing::chunk;
use crate::transport::{ByteStream, ByteStreamReader, ByteStreamWriter};
use crate::types::Vote;

const LIMIT: Duration = Duration::from_secs(20);
const VALUES: Range<u64> = 0..40;

/// A value that does not compress.
fn value(number: u64) -> Bytes {
    let mut out = vec![0; 100_000];
    let mut reader = blake3::Hasher::new()
        .update(&number.to_be_bytes())
        .finalize_xof();
    reader.fill(&mut out);
    out.into()
}

fn open(folder: &tempfile::TempDir) -> TabletStore {
    // Small files, so that some are complete when the transfer is interrupted.
    let config = StateConfig {
        memtable_bytes: 128 << 10,
        ..StateConfig::default()
    };
    let engine = StateEngine::rocksdb(config).unwrap();
    engine.open(folder.path(), GroupId::Meta.to_raw()).unwrap()
}

/// Forwards pieces to the other side, until `limit` bytes are reached. Returns how many bytes it has forwarded.
async fn forward(mut from: ByteStreamReader, mut to: ByteStreamWriter, limit: usize) -> usize {
    let mut forwarded = 0;
    while let Ok(Some(piece)) = from.next().await {
        if forwarded + piece.len() > limit {
            return forwarded;
        }
        forwarded += piece.len();
        if to.write(piece).await.is_err() {
            return forwarded;
        }
    }
    // The other side may have closed already, because it has everything.
    to.finish().await.ok();
    forwarded
}

/// Sends the snapshot to a store, over a connection that breaks after `limit` bytes. Returns how many bytes were sent,
/// and whether the transfer succeeded.
async fn transfer(data: &SnapshotData, target: &TabletStore, limit: usize) -> (usize, bool) {
    let vote = Vote::new(3, 1);
    let offer = SnapshotOffer::decode(SnapshotOffer::new(vote, data).unwrap().encode()).unwrap();
    let ((leader, near), (far, mut follower)) = (ByteStream::pair(4), ByteStream::pair(4));
    // Each end is dropped when it is done, so that the other sees it.
    let receive = async {
        let received =
            snapshot::receive_files(offer.manifest.clone(), target.clone(), &mut follower, None)
                .await;
        let installed = match received {
            Ok(received) => received.install(target.clone()).await,
            Err(error) => Err(error),
        };
        match installed {
            Ok(()) => snapshot::confirm_installed(&offer.vote, follower).await,
            Err(error) => {
                drop(follower);
                Err(error)
            }
        }
    };
    let all = async {
        tokio::join!(
            snapshot::send(data, leader),
            receive,
            forward(near.reader, far.writer, limit),
            forward(far.reader, near.writer, usize::MAX),
        )
    };
    let (sent, received, there, _back) = timeout(LIMIT, all).await.unwrap();
    assert_eq!(sent.is_ok(), received.is_ok(), "{sent:?} {received:?}");
    if let Ok(answered) = &sent {
        assert_eq!(*answered, vote);
    }
    (there, sent.is_ok())
}

#[tokio::test]
async fn an_interrupted_transfer_continues_where_it_was() {
    let (here, there) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let source = open(&here);
    for number in VALUES {
        let tablet = source.current();
        let mut txn = tablet.begin();
        txn.put(Key::Chunk(chunk(number)), value(number));
        tablet.commit(&txn, &number.to_be_bytes()).unwrap();
    }
    let taken = source.checkpoint().unwrap().seal().unwrap();
    let total = usize::try_from(taken.manifest().total_bytes()).unwrap();
    let data = SnapshotData::Taken(Arc::clone(&taken));

    let (first, whole) = transfer(&data, &open(&there), total / 2).await;
    assert!(!whole && first > total / 4, "{first} of {total} were sent");
    // The follower's process has ended meanwhile.
    let target = open(&there);
    assert_eq!(
        target.current().applied(),
        None,
        "an incomplete snapshot is not installed"
    );
    let (second, whole) = transfer(&data, &target, usize::MAX).await;
    assert!(whole);
    assert!(
        second < total - total / 4,
        "{second} of {total} were sent again"
    );
    assert!(first + second >= total);
    let view = target.current().view();
    for number in VALUES {
        let found = view.get(&Key::Chunk(chunk(number))).unwrap();
        assert!(found == Some(value(number)), "{number}");
    }
}

#[tokio::test]
async fn a_snapshot_without_space_for_its_manifest_waits_for_space() {
    let (state, folder) = (MemoryDisk::default(), tempfile::tempdir().unwrap());
    let store = StateEngine::Memory(state.clone())
        .open(folder.path(), GroupId::Meta.to_raw())
        .unwrap();
    let (log, _) = LogEngine::open(Arc::new(SimDisk::new(1)), LogConfig::default()).unwrap();
    let mut builder = Builder::take(store.clone(), log.group(0)).await;
    assert!(!builder.is_disk_full());
    state.set_full(true);
    assert!(
        Builder::take(store.clone(), log.group(0))
            .await
            .is_disk_full()
    );
    let refused = state.full_errors();
    let build = builder.build_snapshot();
    let freed = async {
        while state.full_errors() < refused + 1 {
            tokio::task::yield_now().await;
        }
        assert!(store.snapshot().is_none());
        state.set_full(false);
    };
    let (built, ()) = timeout(LIMIT, async { tokio::join!(build, freed) })
        .await
        .unwrap();
    built.unwrap();
    assert!(store.snapshot().is_some());

    // A node that stops does not wait for space.
    let mut builder = Builder::take(store, log.group(0)).await;
    state.set_full(true);
    log.close().unwrap();
    assert!(
        timeout(LIMIT, builder.build_snapshot())
            .await
            .unwrap()
            .is_err()
    );
}
