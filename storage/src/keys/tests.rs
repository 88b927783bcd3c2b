//! Tests of the order of keys, of round trips, and of the stored bytes.

use super::*;
use model::id::SessionKey;
use proptest::prelude::*;

fn session_key() -> impl Strategy<Value = SessionKey> {
    (any::<u32>(), any::<[u8; 16]>())
        .prop_map(|(tenant, id)| SessionKey::new(TenantId(tenant), SessionId::from_bytes(id)))
}

fn versioned() -> impl Strategy<Value = (TenantId, SessionId, Version)> {
    (session_key(), any::<u32>(), any::<u64>()).prop_map(
        |(
            SessionKey {
                tenant,
                session: id,
            },
            epoch,
            revision,
        )| {
            let version = Version { epoch, revision };
            (tenant, id, version)
        },
    )
}

fn hashed() -> impl Strategy<Value = (TenantId, Slot, [u8; 32])> {
    (any::<u32>(), any::<u16>(), any::<[u8; 32]>())
        .prop_map(|(tenant, slot, hash)| (TenantId(tenant), Slot::wrapping(slot), hash))
}

fn any_due() -> impl Strategy<Value = Due> {
    prop_oneof![
        session_key().prop_map(
            |SessionKey {
                 tenant: t,
                 session: id,
             }| Due::Expire(t, id)
        ),
        session_key().prop_map(
            |SessionKey {
                 tenant: t,
                 session: id,
             }| Due::Purge(t, id)
        ),
        session_key().prop_map(
            |SessionKey {
                 tenant: t,
                 session: id,
             }| Due::Tombstone(t, id)
        ),
        hashed().prop_map(|(t, s, h)| Due::Idempotency(t, s, h)),
        any::<[u8; 16]>().prop_map(|id| Due::Chunk(ChunkId(id))),
        any::<[u8; 32]>().prop_map(|hash| Due::Credential(KeyHash(hash))),
        versioned().prop_map(|(t, id, at)| Due::Revision(t, id, at)),
        session_key().prop_map(
            |SessionKey {
                 tenant: t,
                 session: id,
             }| Due::AbortMove(t, id)
        ),
    ]
}

fn any_tenant_key() -> impl Strategy<Value = Key> {
    let month = || any::<u16>().prop_map(Month);
    let tenant = || any::<u32>().prop_map(TenantId);
    prop_oneof![
        tenant().prop_map(Key::Tenant),
        any::<[u8; 32]>().prop_map(Key::TenantName),
        Just(Key::Plans),
        any::<[u8; 32]>().prop_map(|hash| Key::ApiKey(KeyHash(hash))),
        (tenant(), any::<[u8; 8]>()).prop_map(|(t, key)| Key::ApiKeyHash(t, KeyId(key))),
        (session_key(), month()).prop_map(
            |(
                SessionKey {
                    tenant: t,
                    session: id,
                },
                month,
            )| Key::UnbookedActivation(t, id, month)
        ),
        (tenant(), any::<u32>()).prop_map(|(t, day)| Key::DailyFigures(t, Day(day))),
        (tenant(), any::<u64>()).prop_map(|(t, number)| Key::Ledger(t, number)),
        (session_key(), month()).prop_map(
            |(
                SessionKey {
                    tenant: t,
                    session: id,
                },
                month,
            )| Key::BookedActivation(t, month, id)
        ),
        (tenant(), any::<[u8; 16]>()).prop_map(|(t, id)| Key::Correction(t, id)),
        tenant().prop_map(Key::LedgerHead),
        (tenant(), month()).prop_map(|(t, month)| Key::MonthTotal(t, month)),
        tenant().prop_map(Key::GrantedCalls),
        (tenant(), any::<u32>(), any::<u64>())
            .prop_map(|(t, minute, by)| Key::MinuteCalls(t, minute, by)),
        (tenant(), any::<u32>()).prop_map(|(t, day)| Key::DailyCalls(t, Day(day))),
        tenant().prop_map(Key::SinkPosition),
        versioned().prop_map(|(t, id, at)| Key::Revision(t, id, at)),
        versioned().prop_map(|(t, id, at)| Key::RevisionBody(t, id, at)),
        session_key().prop_map(
            |SessionKey {
                 tenant: t,
                 session: id,
             }| Key::StagedSession(t, id)
        ),
        session_key().prop_map(
            |SessionKey {
                 tenant: t,
                 session: id,
             }| Key::PendingRedirect(t, id)
        ),
        (tenant(), any::<u64>()).prop_map(|(t, number)| Key::Audit(t, number)),
        tenant().prop_map(Key::AuditHead),
        tenant().prop_map(Key::TenantKeys),
        (session_key(), any::<[u8; 8]>()).prop_map(
            |(
                SessionKey {
                    tenant: t,
                    session: id,
                },
                token,
            )| Key::IndexToken(t, token, id)
        ),
    ]
}

fn any_replication_key() -> impl Strategy<Value = Key> {
    let region = || (0..=RegionId::MAX).prop_map(|it| RegionId::new(it).expect("in range"));
    prop_oneof![
        any::<u64>().prop_map(Key::FeedEntry),
        any::<u32>().prop_map(|t| Key::ReplicationCounts(TenantId(t))),
        (region(), any::<u16>())
            .prop_map(|(region, shard)| Key::FeedProgress(region, ShardId(shard))),
        versioned().prop_map(|(t, id, at)| Key::Conflict(t, id, at)),
        region().prop_map(Key::TakeoverState),
        (session_key(), any::<u64>(), any::<[u8; 32]>()).prop_map(
            |(
                SessionKey {
                    tenant: t,
                    session: id,
                },
                until,
                hash,
            )| { Key::SessionIdempotency(t, id, Reverse(UnixMillis(until)), hash) }
        ),
    ]
}

fn any_counter_key() -> impl Strategy<Value = Key> {
    let tenant = || any::<u32>().prop_map(TenantId);
    prop_oneof![
        tenant().prop_map(Key::RetainedBytes),
        (versioned(), any::<u64>()).prop_map(|((t, id, at), since)| Key::Retained(
            t,
            UnixMillis(since),
            id,
            at
        )),
        tenant().prop_map(Key::ApiKeyCounts),
        tenant().prop_map(Key::AuditTruncated),
        (tenant(), any::<[u8; 16]>()).prop_map(|(tenant, token)| Key::Name(tenant, token)),
        (session_key(), any::<[u8; 16]>()).prop_map(|(key, token)| Key::NameOfSession(
            key.tenant,
            key.session,
            token
        )),
        session_key().prop_map(|key| Key::NameErasure(key.tenant, key.session)),
        any::<u32>().prop_map(|raw| Key::Target(GroupId::from_raw(raw).unwrap_or(GroupId::Meta))),
        any::<[u8; 32]>().prop_map(Key::TokenUses),
    ]
}

fn any_key() -> impl Strategy<Value = Key> {
    prop_oneof![
        Just(Key::Head),
        Just(Key::Meta),
        Just(Key::Format),
        session_key().prop_map(
            |SessionKey {
                 tenant: t,
                 session: id,
             }| Key::Session(t, id)
        ),
        session_key().prop_map(
            |SessionKey {
                 tenant: t,
                 session: id,
             }| Key::Body(t, id)
        ),
        session_key().prop_map(
            |SessionKey {
                 tenant: t,
                 session: id,
             }| Key::WrappedKey(t, id)
        ),
        any::<[u8; 16]>().prop_map(|id| Key::ChunkInfo(ChunkId(id))),
        any::<[u8; 16]>().prop_map(|id| Key::Chunk(ChunkId(id))),
        hashed().prop_map(|(t, s, h)| Key::Idempotency(t, s, h)),
        any::<u32>().prop_map(|t| Key::TenantCounters(TenantId(t))),
        hashed().prop_map(|(t, s, _)| Key::IdempotencyCount(t, s)),
        any::<u32>().prop_map(|t| Key::UnreferencedChunkBytes(TenantId(t))),
        (any::<u64>(), any_due()).prop_map(|(at, due)| Key::Due(UnixMillis(at), due)),
        any_tenant_key(),
        any_replication_key(),
        any_counter_key(),
    ]
}

proptest! {
    #[test]
    fn the_order_of_bytes_is_the_order_of_keys(mut keys in prop::collection::vec(any_key(), 2..20)) {
        let mut encoded: Vec<Vec<u8>> = keys.iter().map(|key| encode(key).to_vec()).collect();
        keys.sort();
        encoded.sort();
        let in_order: Vec<Vec<u8>> = keys.iter().map(|key| encode(key).to_vec()).collect();
        prop_assert_eq!(encoded, in_order);
    }

    #[test]
    fn a_key_survives_a_round_trip_and_lies_within_its_kind(key in any_key()) {
        let bytes = encode(&key);
        prop_assert_eq!(decode(&bytes), Ok(key));
        prop_assert!(*bytes > *APPLIED.as_slice() && *bytes < *end_of_kind(&key).as_slice());
    }

    #[test]
    fn every_key_lies_at_or_after_the_first_of_its_kind(key in any_key()) {
        let firsts = first_of_kinds();
        prop_assert!(firsts.is_sorted());
        let own = firsts.iter().filter(|first| encode(first)[0] == encode(&key)[0]);
        prop_assert_eq!(own.filter(|first| **first <= key).count(), 1);
    }

    #[test]
    fn any_bytes_are_refused_or_are_a_valid_key(bytes in prop::collection::vec(any::<u8>(), 0..60)) {
        if let Ok(key) = decode(&bytes) {
            prop_assert_eq!(encode(&key).to_vec(), bytes);
        }
    }

    #[test]
    fn a_key_with_a_byte_more_or_less_is_refused(key in any_key(), more: u8) {
        let bytes = encode(&key);
        prop_assert!(decode(&bytes[..bytes.len() - 1]).is_err());
        prop_assert!(decode(&[&bytes[..], &[more]].concat()).is_err());
    }
}

#[test]
fn the_bytes_of_keys_are_those_of_version_one() {
    let tenant = TenantId(0x0102_0304);
    let id = SessionId::from_bytes([0xAB; 16]);
    let chunk = ChunkId([0xCD; 16]);
    let slot = Slot::wrapping(0x1234);
    let hash = [0xEF; 32];
    let at = UnixMillis(0x0102_0304_0506_0708);
    let session_hex = format!("01020304{}", "ab".repeat(16));
    let slot_hex = "010203041234";
    let (chunk_hex, hash_hex) = ("cd".repeat(16), "ef".repeat(32));
    let due_hex = "0c0102030405060708";
    let golden = [
        (Key::Head, "01".to_owned()),
        (Key::Meta, "02".to_owned()),
        (Key::Session(tenant, id), format!("03{session_hex}")),
        (Key::Body(tenant, id), format!("04{session_hex}")),
        (Key::WrappedKey(tenant, id), format!("05{session_hex}")),
        (Key::ChunkInfo(chunk), format!("06{chunk_hex}")),
        (Key::Chunk(chunk), format!("07{chunk_hex}")),
        (
            Key::Idempotency(tenant, slot, hash),
            format!("08{slot_hex}{hash_hex}"),
        ),
        (Key::TenantCounters(tenant), "0901020304".to_owned()),
        (Key::IdempotencyCount(tenant, slot), format!("0a{slot_hex}")),
        (Key::UnreferencedChunkBytes(tenant), "0b01020304".to_owned()),
        (
            Key::Due(at, Due::Expire(tenant, id)),
            format!("{due_hex}01{session_hex}"),
        ),
        (
            Key::Due(at, Due::Purge(tenant, id)),
            format!("{due_hex}02{session_hex}"),
        ),
        (
            Key::Due(at, Due::Tombstone(tenant, id)),
            format!("{due_hex}03{session_hex}"),
        ),
        (
            Key::Due(at, Due::Idempotency(tenant, slot, hash)),
            format!("{due_hex}04{slot_hex}{hash_hex}"),
        ),
        (
            Key::Due(at, Due::Chunk(chunk)),
            format!("{due_hex}05{chunk_hex}"),
        ),
        (
            Key::Due(at, Due::Credential(KeyHash(hash))),
            format!("{due_hex}06{hash_hex}"),
        ),
    ];
    assert_encoded_as(&golden);
}

#[test]
fn the_bytes_of_keys_of_tenants_are_those_of_version_one() {
    let tenant = TenantId(0x0102_0304);
    let id = SessionId::from_bytes([0xAB; 16]);
    let hash = [0xEF; 32];
    let session_hex = format!("01020304{}", "ab".repeat(16));
    let hash_hex = "ef".repeat(32);
    let (version, at) = (
        Version {
            epoch: 258,
            revision: 259,
        },
        "000001020000000000000103",
    );
    assert_encoded_as(&[
        (Key::Tenant(tenant), "0d01020304".to_owned()),
        (Key::TenantName(hash), format!("0e{hash_hex}")),
        (Key::Plans, "0f".to_owned()),
        (Key::ApiKey(KeyHash(hash)), format!("10{hash_hex}")),
        (
            Key::ApiKeyHash(tenant, KeyId([9; 8])),
            "11010203040909090909090909".to_owned(),
        ),
        (
            Key::UnbookedActivation(tenant, id, Month(258)),
            format!("12{session_hex}0102"),
        ),
        (
            Key::DailyFigures(tenant, Day(258)),
            "130102030400000102".to_owned(),
        ),
        (
            Key::Ledger(tenant, 258),
            "14010203040000000000000102".to_owned(),
        ),
        (
            Key::BookedActivation(tenant, Month(258), id),
            format!("15010203040102{}", "ab".repeat(16)),
        ),
        (
            Key::Correction(tenant, [0xAB; 16]),
            format!("1601020304{}", "ab".repeat(16)),
        ),
        (Key::LedgerHead(tenant), "1701020304".to_owned()),
        (
            Key::MonthTotal(tenant, Month(258)),
            "18010203040102".to_owned(),
        ),
        (Key::GrantedCalls(tenant), "1901020304".to_owned()),
        (
            Key::MinuteCalls(tenant, 258, 259),
            "1a01020304000001020000000000000103".to_owned(),
        ),
        (
            Key::DailyCalls(tenant, Day(258)),
            "1b0102030400000102".to_owned(),
        ),
        (Key::SinkPosition(tenant), "1c01020304".to_owned()),
        (
            Key::Revision(tenant, id, version),
            format!("1d{session_hex}{at}"),
        ),
        (
            Key::RevisionBody(tenant, id, version),
            format!("1e{session_hex}{at}"),
        ),
        (Key::StagedSession(tenant, id), format!("1f{session_hex}")),
        (Key::PendingRedirect(tenant, id), format!("20{session_hex}")),
        (
            Key::Due(UnixMillis(258), Due::AbortMove(tenant, id)),
            format!("0c000000000000010208{session_hex}"),
        ),
        (
            Key::Due(UnixMillis(258), Due::Revision(tenant, id, version)),
            format!("0c000000000000010207{session_hex}{at}"),
        ),
    ]);
}

#[test]
fn the_bytes_of_keys_of_audit_logs_are_those_of_version_one() {
    let tenant = TenantId(0x0102_0304);
    assert_encoded_as(&[
        (
            Key::Audit(tenant, 258),
            "21010203040000000000000102".to_owned(),
        ),
        (Key::AuditHead(tenant), "2201020304".to_owned()),
        (Key::TenantKeys(tenant), "2301020304".to_owned()),
        (
            Key::IndexToken(tenant, [9; 8], SessionId::from_bytes([0xAB; 16])),
            format!("24010203040909090909090909{}", "ab".repeat(16)),
        ),
    ]);
}

#[test]
fn the_bytes_of_replication_keys_are_those_of_version_one() {
    let (tenant, id) = (TenantId(0x0102_0304), SessionId::from_bytes([0xAB; 16]));
    let region = RegionId::new(0x0102).expect("in range");
    let version = Version {
        epoch: 258,
        revision: 259,
    };
    let session_hex = format!("01020304{}", "ab".repeat(16));
    assert_encoded_as(&[
        (Key::FeedEntry(258), "250000000000000102".to_owned()),
        (Key::ReplicationCounts(tenant), "2601020304".to_owned()),
        (
            Key::FeedProgress(region, ShardId(259)),
            "2701020103".to_owned(),
        ),
        (
            Key::Conflict(tenant, id, version),
            format!("28{session_hex}000001020000000000000103"),
        ),
        (Key::TakeoverState(region), "290102".to_owned()),
        (Key::Format, "2b".to_owned()),
        (
            Key::SessionIdempotency(tenant, id, Reverse(UnixMillis(258)), [0xCD; 32]),
            format!("2a{session_hex}fffffffffffffefd{}", "cd".repeat(32)),
        ),
    ]);
}

#[test]
fn the_bytes_of_keys_of_format_eight_do_not_change() {
    let (tenant, id) = (TenantId(0x0102_0304), SessionId::from_bytes([0xAB; 16]));
    let version = Version {
        epoch: 258,
        revision: 259,
    };
    let retained = Key::Retained(tenant, UnixMillis(258), id, version);
    let id = "ab".repeat(16);
    assert_encoded_as(&[
        (Key::RetainedBytes(tenant), "2c01020304".to_owned()),
        (
            retained,
            format!("2d010203040000000000000102{id}000001020000000000000103"),
        ),
        (Key::ApiKeyCounts(tenant), "2e01020304".to_owned()),
        (Key::AuditTruncated(tenant), "2f01020304".to_owned()),
    ]);
}

#[test]
fn the_bytes_of_the_keys_of_names_stay() {
    let (tenant, id) = (TenantId(0x0102_0304), SessionId::from_bytes([0xab; 16]));
    let (id_hex, token_hex) = ("ab".repeat(16), "cd".repeat(16));
    assert_encoded_as(&[
        (
            Key::Name(tenant, [0xcd; 16]),
            format!("3001020304{token_hex}"),
        ),
        (
            Key::NameOfSession(tenant, id, [0xcd; 16]),
            format!("3101020304{id_hex}{token_hex}"),
        ),
        (Key::NameErasure(tenant, id), format!("3201020304{id_hex}")),
    ]);
}

#[test]
fn the_bytes_of_the_keys_of_targets_and_tokens_stay() {
    let group = GroupId::Shard(RegionId::new(2).unwrap(), ShardId(3));
    assert_encoded_as(&[
        (Key::Target(group), "3380020003".to_owned()),
        (Key::TokenUses([0xcd; 32]), format!("34{}", "cd".repeat(32))),
    ]);
}

fn assert_encoded_as(golden: &[(Key, String)]) {
    for (key, expected) in golden {
        let hex: String = encode(key)
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        assert_eq!(hex, *expected, "{key:?}");
    }
}
