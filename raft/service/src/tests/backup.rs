//! Exports and restores while sessions move and shards split.

use document::sharing::SiteChange;
use interface::ShareOp;
use model::backup::{ExportRequest, Frame};
use model::id::{ChunkId, NodeId, RegionId, SessionKey, ShardId};
use model::placement::{ShardTable, SlotRange};
use model::shard::{Location, ShardHead};
use model::state::{Key, StateRead as _, StateWrite as _};
use model::time::UnixMillis;
use tokio::time::timeout;

use super::*;
use crate::testing::{EU, FakeRegions, US};

/// All frames that a region exports from the shard of a session, except keys and the first and last frame.
async fn exported(
    regions: &FakeRegions,
    region: RegionId,
    session: SessionId,
    request: ExportRequest,
) -> Vec<Frame> {
    let service = regions.service(region);
    let group = ShardTable::new(3).group_of(session, region);
    let mut export = service.export(group, request).await.unwrap();
    let mut bytes = Vec::new();
    while let Some(mut piece) = export.next_piece().await.unwrap() {
        bytes.append(&mut piece);
    }
    let mut bytes = Bytes::from(bytes);
    let mut frames = Vec::new();
    while let Some(frame) = Frame::read(&mut bytes).unwrap() {
        if !matches!(frame, Frame::LogTime(_) | Frame::Key(..) | Frame::End(_)) {
            frames.push(frame);
        }
    }
    frames
}

#[tokio::test(start_paused = true)]
async fn an_export_has_the_new_regions_of_moved_sessions_and_single_sessions_on_request() {
    let regions = FakeRegions::new([1.0; 3]);
    let session = SessionId::new(EU, Slot::wrapping(5), secret::random());
    let unknown = SessionId::new(EU, Slot::wrapping(5), secret::random());
    let create = WriteOp::Create(blob("{}"));
    let request = write_request(&*regions.clock, TENANT, session, create);
    let service = regions.service(EU);
    service.write(request, &NoPermit).await.unwrap();
    let limit = Duration::from_secs(10);
    let moved = service.relocate(TENANT, session, US, limit).await.unwrap();

    let since = |time| ExportRequest {
        moved_since: Some(time),
        ..ExportRequest::default()
    };
    let only = || ExportRequest {
        only: Some(vec![
            SessionKey::new(TENANT, session),
            SessionKey::new(TENANT, unknown),
        ]),
        ..ExportRequest::default()
    };
    let left = exported(&regions, EU, session, since(UnixMillis(0))).await;
    let [Frame::Located(TENANT, of, Location::Moved(away))] = left.as_slice() else {
        panic!("{left:?}")
    };
    assert_eq!((*of, away.home, away.epoch), (session, US, moved.epoch));
    let later = since(regions.clock.now().plus(Duration::from_secs(60)));
    assert!(exported(&regions, EU, session, later).await.is_empty());
    // Released programs do not ask for moves, and cannot read them.
    let plain = ExportRequest::default();
    assert!(exported(&regions, EU, session, plain).await.is_empty());
    let there = exported(&regions, US, session, only()).await;
    let [
        Frame::Session(TENANT, of, arrival),
        Frame::Located(TENANT, other, Location::Unknown),
    ] = there.as_slice()
    else {
        panic!("{there:?}")
    };
    assert_eq!((*of, arrival.live.version), (session, moved));
    assert_eq!(*other, unknown);
}

#[tokio::test(start_paused = true)]
async fn an_incremental_export_has_a_report_from_the_millisecond_of_the_last_backup() {
    let regions = FakeRegions::new([1.0; 3]);
    let session = SessionId::new(EU, Slot::wrapping(5), secret::random());
    let report = ShareOp::Change {
        site: "a.test".to_owned(),
        change: SiteChange::Report {
            evidence: model::tagged::Added(None),
            is_ok: false,
            version: None,
        },
    };
    for op in [
        WriteOp::Create(blob("{}")),
        WriteOp::Share(Box::new(report)),
    ] {
        let request = write_request(&*regions.clock, TENANT, session, op);
        regions.service(EU).write(request, &NoPermit).await.unwrap();
    }
    let full = exported(&regions, EU, session, ExportRequest::default()).await;
    let [Frame::Session(_, _, stored)] = full.as_slice() else {
        panic!("{full:?}")
    };
    let reported = stored.live.sharing().table_changed;
    let since = |millis| ExportRequest {
        since: Some(reported.plus(Duration::from_millis(millis))),
        ..ExportRequest::default()
    };
    let next = exported(&regions, EU, session, since(1)).await;
    assert!(matches!(next.as_slice(), [Frame::Session(..)]), "{next:?}");
    let later = exported(&regions, EU, session, since(2)).await;
    assert!(
        matches!(later.as_slice(), [Frame::Unchanged(..)]),
        "{later:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn an_export_after_a_split_names_its_slots_and_says_nothing_of_other_sessions() {
    let regions = FakeRegions::new([1.0; 3]);
    let [kept, given] =
        [5, 5000].map(|slot| SessionId::new(EU, Slot::wrapping(slot), secret::random()));
    for session in [kept, given] {
        let request = write_request(
            &*regions.clock,
            TENANT,
            session,
            WriteOp::Create(blob("{}")),
        );
        regions.service(EU).write(request, &NoPermit).await.unwrap();
    }
    let both = || ExportRequest {
        only: Some(
            [kept, given]
                .map(|session| SessionKey::new(TENANT, session))
                .into(),
        ),
        ..ExportRequest::default()
    };
    let before = exported(&regions, EU, kept, both()).await;
    assert!(
        matches!(before.as_slice(), [Frame::Session(..), Frame::Session(..)]),
        "{before:?}"
    );

    let slots = SlotRange {
        first: 0,
        end: 2731,
    };
    regions.damage(EU, |state| {
        let mut head = ShardHead::load(state).unwrap();
        head.split.slots = Some(slots);
        state.put(Key::Head, model::codec::encode(&head));
    });
    let after = exported(&regions, EU, kept, both()).await;
    let [Frame::Slots(named), Frame::Session(TENANT, of, _)] = after.as_slice() else {
        panic!("{after:?}")
    };
    assert_eq!((*named, *of), (slots, kept));
    let whole = exported(&regions, EU, kept, ExportRequest::default()).await;
    assert_eq!(whole.first(), Some(&Frame::Slots(slots)));
}

#[tokio::test(start_paused = true)]
async fn a_restored_chunk_that_reaches_a_parent_after_its_split_is_also_stored_in_the_child() {
    let region = region(1, 1);
    let (session, chunk) = (id_in_slot(&region, 4000), ChunkId([7; 16]));
    let (service, splitter) = (region.service(1), region.splitter());
    region
        .group(session)
        .slow_chunks(Duration::from_millis(200));
    let mut restoring = service.restore(vec![Frame::Chunk(TENANT, session, chunk, blob("data"))]);
    assert!(
        timeout(Duration::from_millis(100), &mut restoring)
            .await
            .is_err()
    );
    let child = splitter.divide(splitter.publish(ShardId(0)).await);
    let has_chunk = || {
        child
            .stored(NodeId(1))
            .get(&Key::Chunk(chunk))
            .unwrap()
            .is_some()
    };
    assert!(!has_chunk());
    restoring.await.unwrap();
    assert!(has_chunk());
}
