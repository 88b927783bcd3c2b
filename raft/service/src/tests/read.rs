//! Reads: fresh, local, expired, damaged.

use interface::{NoPermit, Refused};
use model::id::NodeId;
use model::scope::KeyScope;
use model::state::{Key, StateWrite};
use tokio::time::timeout;

use super::*;
use crate::testing::Fault;

fn expiring(region: &FakeRegion, seconds: u64) -> String {
    let at = region.clock.now().plus(Duration::from_secs(seconds));
    let at = model::date::format_date(at);
    format!(r#"{{"name":"short","timestamps":{{"expires":"{at}"}}}}"#)
}

#[tokio::test]
async fn every_node_reads_what_was_written() {
    let region = region(3, 2);
    let session = create_session(&region, r#"{"name":"x"}"#).await;
    for node in 1..=3 {
        let stored = read(&region, node, session).await.unwrap();
        assert_eq!(stored.sections.summary().name, "x");
    }
}

#[tokio::test]
async fn a_known_version_is_answered_without_a_document() {
    let region = region(2, 1);
    let session = create_session(&region, "{}").await;
    for node in 1..=2 {
        let mut request = read_request(session);
        request.known_versions = vec![version(9), Version::FIRST];
        let reply = region.read(node, request).await.unwrap();
        assert!(matches!(
            reply,
            ReadReply::Unchanged { version, staleness: None, .. } if version == Version::FIRST
        ));
    }
}

#[tokio::test]
async fn a_follower_keeps_no_document_beside_a_cached_response() {
    let region = region(2, 2);
    let session = create_session(&region, "{}").await;
    let key = model::id::SessionKey::new(TENANT, session);
    for is_cached_load in [true, false] {
        let mut request = read_request(session);
        *request.is_cached_load = is_cached_load;
        region.read(2, request).await.unwrap();
        let kept = region.service(2).parts.core.documents.cache.bytes_of(&key);
        assert_eq!(kept.is_none(), is_cached_load);
    }
}

#[tokio::test]
async fn sessions_of_other_tenants_and_unknown_ids_are_not_found() {
    let region = region(1, 1);
    let session = create_session(&region, "{}").await;
    let mut other = read_request(session);
    other.tenant = TenantId(2);
    let foreign = read_request(SessionId::from_bytes([0; 16]));
    for request in [other, foreign] {
        let end = region.read(1, request).await.map(|_| ());
        assert_eq!(end, Err(Failure::Refused(Refused::NotFound)));
    }
}

#[tokio::test]
async fn an_expired_session_is_gone_at_every_node_until_it_is_renewed() {
    let region = region(3, 2);
    let session = create_session(&region, &expiring(&region, 60)).await;
    assert!(read(&region, 2, session).await.is_ok());
    region.clock.advance(Duration::from_secs(61));
    for node in [2, 1, 3] {
        let end = read(&region, node, session).await.map(|_| ());
        assert!(
            matches!(end, Err(Failure::Refused(Refused::Expired { .. }))),
            "{end:?}"
        );
    }
    let clean = write(&region, session, WriteOp::Clean);
    let end = region.write(1, clean).await.map(|_| ());
    assert!(matches!(
        end,
        Err(Failure::Refused(Refused::Expired { .. }))
    ));
    let renewed = put(&region, session, &expiring(&region, 60)).await.unwrap();
    assert_eq!(renewed.version, version(2));
    for node in 1..=3 {
        assert_eq!(version_at(&region, node, session).await, version(2));
    }
}

#[tokio::test]
async fn an_expired_session_does_not_return_when_the_clock_is_set_back() {
    let region = region(3, 2);
    let session = create_session(&region, &expiring(&region, 60)).await;
    let is_expired = async || {
        let end = read(&region, 1, session).await;
        matches!(end, Err(Failure::Refused(Refused::Expired { .. })))
    };
    region.clock.advance(Duration::from_secs(61));
    assert!(is_expired().await);
    region.clock.set_back(Duration::from_secs(61));
    assert!(is_expired().await);
}

#[tokio::test]
async fn a_replica_that_lags_is_not_asked_for_fresh_data() {
    let region = region(2, 2);
    let session = create_session(&region, "{}").await;
    let group = region.group(session);
    group.lag(NodeId(2), true);
    put(&region, session, "{}").await.unwrap();
    assert_eq!(version_at(&region, 2, session).await, version(2));
}

#[tokio::test]
async fn a_local_read_says_its_age_and_waits_for_the_version_named() {
    let region = region(2, 2);
    let session = create_session(&region, "{}").await;
    let group = region.group(session);
    group.lag(NodeId(2), true);
    put(&region, session, "{}").await.unwrap();
    let service = region.service(2);
    let local = |at_least| ReadRequest {
        consistency: Consistency::Local,
        at_least,
        timeout: Duration::from_secs(1),
        ..read_request(session)
    };
    let ReadReply::Found { stored, staleness } =
        service.read(local(None), &NoPermit).await.unwrap()
    else {
        panic!("no version was known");
    };
    assert_eq!(stored.version, Version::FIRST);
    assert_eq!(staleness, Some(Duration::from_secs(1)));

    let (reply, ()) = tokio::join!(service.read(local(Some(version(2))), &NoPermit), async {
        tokio::task::yield_now().await;
        group.lag(NodeId(2), false);
    });
    let Ok(ReadReply::Found { stored, .. }) = reply else {
        panic!("{reply:?}");
    };
    assert_eq!(stored.version, version(2));

    group.lag(NodeId(2), true);
    put(&region, session, "{}").await.unwrap();
    let reply = service.read(local(Some(version(3))), &NoPermit).await;
    let Ok(ReadReply::Found { stored, staleness }) = reply else {
        panic!("{reply:?}");
    };
    assert_eq!((stored.version, staleness), (version(3), None));

    let end = service
        .read(local(Some(version(9))), &NoPermit)
        .await
        .map(|_| ());
    assert!(matches!(end, Err(Failure::Unavailable { .. })), "{end:?}");
}

#[tokio::test]
async fn a_local_read_answers_not_found_only_if_the_session_does_not_exist() {
    let region = region(2, 2);
    let session = new_session(&region);
    let group = region.group(session);
    group.lag(NodeId(2), true);
    let create = write(&region, session, WriteOp::Create(blob("{}")));
    region.write(1, create).await.unwrap();
    let local = ReadRequest {
        consistency: Consistency::Local,
        ..read_request(session)
    };
    let reply = region.read(2, local).await;
    assert!(matches!(reply, Ok(ReadReply::Found { .. })), "{reply:?}");
}

#[tokio::test]
async fn a_version_of_a_lost_branch_is_refused() {
    let region = region(1, 1);
    let session = create_session(&region, "{}").await;
    let lost = Version {
        epoch: 0,
        revision: 5,
    };
    let request = ReadRequest {
        consistency: Consistency::Local,
        at_least: Some(lost),
        ..read_request(session)
    };
    let end = region.read(1, request).await.map(|_| ());
    assert_eq!(end, Err(Failure::Refused(Refused::BranchLost)));
}

#[tokio::test]
async fn damage_is_never_served_and_another_replica_is_asked() {
    let region = region(2, 2);
    let session = create_session(&region, "{}").await;
    let group = region.group(session);
    let damage = |node| {
        group.damage(NodeId(node), |state| {
            let key = Key::Body(TENANT, session);
            let mut bytes = state.0[&key].to_vec();
            let last = bytes.len() - 1;
            bytes[last] ^= 1;
            state.put(key, Bytes::from(bytes));
        });
    };
    damage(2);
    assert!(read(&region, 2, session).await.is_ok());
    region.service(1).parts.core.documents.cache.clear();
    damage(1);
    for node in 1..=2 {
        let end = read(&region, node, session).await.map(|_| ());
        assert_eq!(end, Err(Failure::Damaged));
    }
}

#[tokio::test]
async fn without_a_leader_a_read_ends_in_time() {
    let region = region(2, 2);
    let session = create_session(&region, "{}").await;
    let group = region.group(session);
    group.lead(None);
    assert_eq!(region.service(1).leaderless().len(), 1);
    let mut request = read_request(session);
    request.timeout = Duration::from_millis(300);
    let end = region.read(1, request.clone()).await.map(|_| ());
    assert!(matches!(end, Err(Failure::Unavailable { .. })));
    region.service(1).close();
    group.lead(Some(NodeId(1)));
    let end = region.read(1, request).await.map(|_| ());
    assert!(matches!(end, Err(Failure::Unavailable { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_starts_or_stops_refuses_requests_at_once() {
    let region = region(2, 2);
    let session = create_session(&region, "{}").await;
    region.service(1).close();
    let begun = tokio::time::Instant::now();
    let ends = [
        region.read(1, read_request(session)).await.map(|_| ()),
        put(&region, session, "{}").await.map(|_| ()),
        region
            .service(1)
            .watch(TENANT, session, None)
            .await
            .map(|_| ()),
    ];
    for end in ends {
        assert!(matches!(end, Err(Failure::Unavailable { .. })), "{end:?}");
    }
    assert!(begun.elapsed().is_zero());
}

#[tokio::test(start_paused = true)]
async fn a_read_that_waits_ends_when_its_node_stops() {
    let region = region(2, 2);
    let session = create_session(&region, "{}").await;
    region.group(session).lag(NodeId(2), true);
    let service = region.service(2);
    let request = ReadRequest {
        consistency: Consistency::Local,
        at_least: Some(version(2)),
        timeout: Duration::from_secs(10),
        ..read_request(session)
    };
    let begun = tokio::time::Instant::now();
    let (end, ()) = tokio::join!(service.read(request, &NoPermit), async {
        tokio::task::yield_now().await;
        service.close();
    });
    assert!(matches!(end, Err(Failure::Unavailable { .. })), "{end:?}");
    assert!(begun.elapsed().is_zero());
}

#[tokio::test]
async fn older_versions_are_read_as_they_were_where_the_plan_keeps_them() {
    let region = region(3, 2);
    let body = |text: &str| format!(r#"{{"name":"{text}","tags":["{text}"]}}"#);
    let session = create_session(&region, &body("one")).await;
    for text in ["two", "three", "four"] {
        let mut request = write(&region, session, WriteOp::Put(blob(&body(text))));
        request.policy.retention.revisions = Some(2);
        region.write(1, request).await.unwrap();
    }
    for node in 1..=3 {
        let service = region.service(node);
        let limit = Duration::from_secs(5);
        let kept = service.revisions(TENANT, session, limit).await.unwrap();
        let kept: Vec<Version> = kept.into_iter().map(|(version, _)| version).collect();
        assert_eq!(kept, [version(2), version(3)]);
        let name = async |number, tag: Option<&str>| {
            let mut request = read_request(session);
            request.revision = Some(version(number));
            request.scope = tag.map(str::to_owned).map(KeyScope::Tag);
            match service.read(request, &NoPermit).await? {
                ReadReply::Found { stored, .. } => Ok(stored.sections.summary().name.clone()),
                ReadReply::Unchanged { .. } => panic!("it was not known"),
            }
        };
        assert_eq!(name(2, None).await, Ok("two".to_owned()));
        assert_eq!(
            name(4, None).await,
            Ok("four".to_owned()),
            "the current one"
        );
        let gone = Err(Failure::Refused(Refused::NoRevision));
        assert_eq!(name(1, None).await, gone);
        assert_eq!(name(2, Some("four")).await, gone, "it had another tag then");
        let hidden = Err(Failure::Refused(Refused::NotFound));
        assert_eq!(name(2, Some("two")).await, hidden, "it has another tag now");
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_read_of_a_month_is_refused_if_its_session_ends_before_it_is_billed() {
    const DAY: u64 = 24 * 3600;
    for is_deleted in [true, false] {
        let region = region(1, 1);
        let session = create_session(&region, &expiring(&region, 40 * DAY)).await;
        region.clock.advance(Duration::from_secs(35 * DAY));
        let delay = Duration::from_millis(100);
        region.group(session).fault(Fault::Delay(delay));
        let mut reading = Box::pin(read(&region, 1, session));
        assert!(timeout(delay / 2, &mut reading).await.is_err());
        if is_deleted {
            delete(&region, session).await;
        } else {
            region.clock.advance(Duration::from_secs(10 * DAY));
        }
        match reading.await {
            Err(Failure::Refused(Refused::NotFound)) if is_deleted => {}
            Err(Failure::Refused(Refused::Expired { .. })) if !is_deleted => {}
            other => panic!("{other:?}"),
        }
    }
}
