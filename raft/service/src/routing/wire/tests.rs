//! Frames: golden bytes, decoding of what was encoded, and decoding of any bytes.

use super::*;
use interface::{Consistency, Refused};
use model::id::{NodeId, RequestId};
use model::tenant::Policy;
use proptest::prelude::*;

use crate::routing::router::query::GroupQuery as _;
use crate::tenancy::names::NamesQuery;

fn session() -> SessionId {
    SessionId::from_bytes([7; 16])
}

fn write() -> Request {
    let request = WriteRequest {
        tenant: TenantId(1),
        session: session(),
        request: RequestId([9; 16]),
        not_after: UnixMillis(1000),
        op: WriteOp::Put(Blob(Bytes::from_static(b"{\"name\":\"x\"}"))),
        if_match: Some(vec![Version::FIRST]),
        idempotency: None,
        want_document: true,
        policy: Policy::default(),
        options: Added::default(),
        scope: None,
    };
    Request::Write(request, Duration::from_secs(2))
}

fn stored() -> StoredSession {
    StoredSession {
        session: session(),
        version: Version::FIRST,
        created: UnixMillis(1),
        updated: UnixMillis(2),
        expires: Some(UnixMillis(3)),
        sections: document::create(&Bytes::from_static(b"{\"name\":\"x\"}"))
            .unwrap()
            .sections,
        lacks_answer: false,
    }
}

fn replies() -> Vec<Reply> {
    vec![
        Reply::Written(
            Box::new(WriteReply {
                session: session(),
                version: Version::FIRST,
                stored: Some(stored()),
                clean: Some(CleanReport {
                    removed: 1,
                    remaining: 2,
                }),
                replayed: true,
                report: WriteReport {
                    warnings: vec!["a warning".to_owned()],
                    is_skipped: true,
                    ..WriteReport::default()
                },
            }),
            false,
        ),
        Reply::Read(ReadReply::Found {
            stored: Box::new(stored()),
            staleness: Some(Duration::from_millis(5)),
        }),
        Reply::Read(ReadReply::Unchanged {
            lacks_answer: false,
            version: Version::FIRST,
            staleness: None,
        }),
        Reply::Counted(7),
        Reply::Listed(Part::default()),
        Reply::Failed(TryError::NotLeader(Some(NodeId(3)))),
        Reply::Failed(TryError::Refused(Refused::NotFound)),
        Reply::Replicated,
    ]
}

fn requests() -> Vec<Request> {
    vec![
        write(),
        Request::Read(ReadRequest {
            tenant: TenantId(1),
            session: session(),
            consistency: Consistency::Linearizable,
            at_least: None,
            known_versions: vec![Version::FIRST],
            timeout: Duration::from_secs(1),
            scope: None,
            is_cached_load: Added(false),
            unbilled: Added(false),
            revision: None,
        }),
        Request::Count(TenantId(1), Duration::from_secs(1)),
        Request::List(PartRequest {
            tenant: TenantId(1),
            after: Some(session()),
            skip: 3,
            limit: 4,
            sites: Added::default(),
            tag: Some("t".to_owned()),
            name: None,
            scan: 5,
            timeout: Duration::from_secs(1),
            scope: None,
        }),
        Request::AwaitReplicated(
            SessionKey::new(TenantId(1), session()),
            Version::FIRST,
            Duration::from_secs(1),
        ),
        Request::Query(Encoded::new(
            NamesQuery::NUMBER,
            &(
                NamesQuery {
                    tenant: TenantId(1),
                    seal: true,
                    names: vec!["a".to_owned()],
                },
                Duration::from_secs(1),
            ),
        )),
    ]
}

#[test]
fn frames_have_these_bytes() {
    let requests = requests().into_iter().map(Request::encode);
    let replies = replies().into_iter().skip(2).map(Reply::encode);
    let frames: Vec<String> = requests.chain(replies).map(hex::encode).collect();
    assert_eq!(
        frames,
        [
            "08000000380600010707070707070707070707070707070709090909090909090909090909090909fbe803\
             0200010101010001000000000000000002007b226e616d65223a2278227d",
            "080000001c06010107070707070707070707070707070707000001010101000000",
            "08000000050602010100",
            "080000001e060301010707070707070707070707070707070703040101740000050100",
            "08000000170608010707070707070707070707070707070701010100",
            "080000000a06051701010101610100",
            "08000000050602010100",
            "0800000003060307",
            "080000000706040000000000",
            "08000000050608020103",
            "080000000406080000",
            "0800000002060a",
        ]
    );
}

#[test]
fn the_options_of_a_write_have_these_bytes() {
    let Request::Write(mut request, time) = write() else {
        unreachable!("it is a write");
    };
    request.options.wants_report = true;
    let request = Request::Write(request, time);
    let frame = request.clone().encode();
    assert!(hex::encode(&frame).contains("00ff0101000002007b"));
    assert_eq!(Request::decode(&frame), Ok(request));
}

#[test]
fn sites_and_health_have_bytes_only_where_they_are_used() {
    let mut stored = stored();
    let head = |stored: &StoredSession| hex::encode(&codec::encode(&head_of(stored))[17..]);
    assert_eq!(head(&stored), "010101020103");
    stored.lacks_answer = true;
    assert_eq!(head(&stored), "01010102ff010103");

    let health = document::sharing::Health::NeedsLogin;
    let mut row = payloads::Row {
        session: session(),
        version: Version::FIRST,
        created: UnixMillis(1),
        updated: UnixMillis(2),
        health: Added::default(),
        expires: None,
        last_used: Added(None),
        unusable: Added(None),
        expired: true,
        bytes: 9,
        summary: document::Summary::default(),
    };
    assert_eq!(hex::encode(&codec::encode(&row)[17..24]), "01010102000109");
    row.health.push(("a".to_owned(), health));
    assert_eq!(hex::encode(&codec::encode(&row)[21..27]), "ff0101610200");

    let filter = Added(payloads::SiteFilter {
        site: Some("a".to_owned()),
        health: Some(health),
    });
    assert_eq!(hex::encode(codec::encode(&filter)), "06ff0101610102");
}

#[test]
fn requests_of_sharing_have_these_bytes() {
    let acquire = WriteOp::Share(Box::new(interface::ShareOp::Acquire {
        ttl: Duration::from_secs(60),
        wait: Duration::from_secs(2),
        holder: "a".to_owned(),
    }));
    assert_eq!(hex::encode(codec::encode(&acquire)), "0606003c0002000161");
    let turn = Awaited::Turn(model::sharing::Ticket([9; 16]));
    let wait = Request::Await(
        SessionKey::new(TenantId(1), session()),
        turn,
        Duration::from_secs(1),
    );
    let bytes = format!("060d01{}00{}0100", "07".repeat(16), "09".repeat(16));
    assert_eq!(hex::encode(codec::encode(&wait)), bytes);
    assert_eq!(
        hex::encode(Reply::Awaited(true).encode()),
        "0800000003060e01"
    );
}

#[test]
fn frames_come_back_as_they_were() {
    for request in requests() {
        assert_eq!(Request::decode(&request.clone().encode()), Ok(request));
    }
    for reply in replies() {
        let bytes = reply.clone().encode();
        let back = Reply::decode(&bytes).unwrap();
        assert_eq!(format!("{back:?}"), format!("{reply:?}"));
        assert_eq!(back.encode(), bytes);
    }
}

#[test]
fn a_frame_that_is_cut_or_of_another_version_is_refused() {
    for frame in requests().into_iter().map(Request::encode) {
        // A cut body need not be noticed here: the transport checks frames, and the JSON parser finds a missing end.
        for length in 0..frame.len().min(30) {
            assert!(Request::decode(&frame.slice(..length)).is_err());
        }
        let mut other = frame.to_vec();
        other[0] = 1;
        assert_eq!(Request::decode(&Bytes::from(other)), Err(NotUnderstood));
    }
}

proptest! {
    #[test]
    fn any_bytes_are_refused_or_read(bytes: Vec<u8>) {
        let bytes = Bytes::from(bytes);
        let _request = Request::decode(&bytes);
        let _reply = Reply::decode(&bytes);
    }

    #[test]
    fn any_changed_frame_is_refused_or_read(which in 0..10_usize, at: usize, byte: u8) {
        let frames: Vec<Bytes> = requests()
            .into_iter()
            .map(Request::encode)
            .chain(replies().into_iter().map(Reply::encode))
            .collect();
        let mut frame = frames[which % frames.len()].to_vec();
        let at = at % frame.len();
        frame[at] = byte;
        let frame = Bytes::from(frame);
        let _request = Request::decode(&frame);
        let _reply = Reply::decode(&frame);
    }
}
