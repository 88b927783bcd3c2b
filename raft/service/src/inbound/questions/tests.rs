//! The bytes of queries and requests stay as released programs know them.

use bincode::Encode;
use model::calendar::{Day, Month};
use model::codec;
use model::id::{GroupId, RegionId, SessionId, SessionKey, ShardId, TenantId};
use model::tenant::{KeyHash, KeyId};
use model::time::UnixMillis;

use super::*;
use crate::routing::wire::Request;

const TIME: Duration = Duration::from_millis(1500);
/// The bytes of a frame before its head.
const PREFIX: usize = 5;

/// Released programs have an enum of all queries, and one of all answers, with these variants.
#[track_caller]
fn is_query<Q: GroupQuery>(query: &Q, variant: u32, fields: impl Encode, answer: u8) {
    let frame = Request::Query(Encoded::new(Q::NUMBER, &(query, TIME))).encode();
    assert_eq!(
        frame[PREFIX..],
        codec::encode(&(5_u32, variant, fields, TIME))
    );
    assert_eq!(Q::ANSWER_NUMBER, answer);
    let Ok(Request::Query(back)) = Request::decode(&frame) else {
        panic!("no query");
    };
    assert_eq!(back.value::<(Q, Duration)>(Q::NUMBER).unwrap().1, TIME);
    assert!(back.value::<(Q, Duration)>(Q::NUMBER + 1).is_err());
}

#[track_caller]
fn is_request<R: NodeRequest>(request: &R, variant: u32, fields: impl Encode) {
    let frame = Request::Node(Encoded::new(R::NUMBER, request)).encode();
    assert_eq!(frame[PREFIX..], codec::encode(&(6_u32, variant, fields)));
}

#[test]
fn queries_have_the_bytes_that_released_programs_know() {
    let (tenant, session) = (TenantId(1), SessionId::from_bytes([7; 16]));
    let (key, hash) = (SessionKey { tenant, session }, KeyHash([8; 32]));
    let (region, shard) = (RegionId::FIRST, ShardId(4));
    let now = UnixMillis(1_800_000_000_000);
    let (month, from, to) = (Month::of(now), Day::of(UnixMillis(0)), Day::of(now));
    let names = NamesQuery {
        tenant,
        seal: true,
        names: vec!["a".to_owned()],
    };
    is_query(&UnbookedQuery(tenant), 0, tenant, 0);
    is_query(&MonthQuery { tenant, month }, 1, (tenant, month), 1);
    is_query(
        &RecordsQuery {
            tenant,
            after: 2,
            limit: 3,
        },
        2,
        (tenant, 2_u64, 3_usize),
        2,
    );
    is_query(&DaysQuery { tenant, from, to }, 3, (tenant, (from, to)), 3);
    is_query(&CallsQuery { tenant, from, to }, 4, (tenant, (from, to)), 4);
    is_query(&BadMinutesQuery { tenant, month }, 5, (tenant, month), 5);
    is_query(&AnalyticsQuery(tenant), 6, tenant, 6);
    is_query(&RevisionsQuery(key), 7, (tenant, session), 7);
    is_query(&PromoteQuery(key), 97, (tenant, session), 97);
    is_query(&LocationQuery(key), 8, (tenant, session), 8);
    is_query(&ApiKeyQuery(hash), 9, hash, 9);
    is_query(&ApiKeysQuery(tenant), 10, tenant, 9);
    is_query(
        &AuditQuery {
            tenant,
            after: 2,
            limit: 3,
        },
        11,
        (tenant, 2_u64, 3_usize),
        10,
    );
    is_query(
        &ErasureQuery {
            tenant,
            session: Some(session),
        },
        12,
        (tenant, Some(session)),
        11,
    );
    is_query(&TenantKeysQuery(tenant), 13, tenant, 12);
    is_query(
        &FeedProgressQuery { region, shard },
        14,
        (region, shard),
        13,
    );
    is_query(&LastChangeQuery, 15, (), 14);
    is_query(&TakenOverQuery(region), 16, region, 15);
    is_query(&ReplicaCountQuery(tenant), 17, tenant, 14);
    is_query(&ConflictsQuery(key), 18, (tenant, session), 16);
    is_query(&LocationAfterMoveQuery(key), 19, (tenant, session), 8);
    is_query(&ConflictingQuery(tenant), 20, tenant, 17);
    is_query(&AuditRemovedQuery(tenant), 21, tenant, 18);
    is_query(&LiveBytesQuery(tenant), 22, tenant, 19);
    is_query(&names, 23, (tenant, true, vec!["a"]), 20);
    is_query(
        &IdsQuery {
            tenant,
            after: Some(session),
            count: 3,
        },
        24,
        (tenant, Some(session), 3_usize),
        21,
    );
    is_query(&NameErasureQuery(key), 25, (tenant, session), 22);
    let first_stored = Month(3);
    let invoice = InvoiceQuery {
        tenant,
        month,
        first_stored,
    };
    is_query(&invoice, 26, (tenant, month, first_stored), 26);
    is_query(&RightsQuery(tenant), 27, tenant, 27);
}

#[test]
fn requests_to_a_node_have_the_bytes_that_released_programs_know() {
    let (tenant, session) = (TenantId(1), SessionId::from_bytes([7; 16]));
    let (key, hash) = (KeyId([9; 8]), KeyHash([8; 32]));
    let (day, erasures) = (Day::of(UnixMillis(0)), vec![(GroupId::Meta, 3)]);
    is_request(&SyncCopies(TIME), 0, TIME);
    is_request(&DenyKey { tenant, key, hash }, 1, (tenant, key, hash));
    is_request(&ReleaseCalls { tenant, day }, 2, (tenant, day));
    is_request(
        &LastServed(SessionKey { tenant, session }),
        3,
        (tenant, session),
    );
    is_request(&ResidencyChanged, 4, ());
    is_request(&PurgedErasures(erasures.clone()), 6, erasures);
    is_request(&KeysChanged, 7, ());
    is_request(&KnowsRegionState, 8, ());
    assert_eq!(HasMasterKey::NUMBER, 5);
}
