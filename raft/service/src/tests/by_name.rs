//! Sessions by name in one region: saves that race, names that are used again, and what comes back.

use std::collections::BTreeSet;

use futures::future::join_all;
use interface::{NamedRead, NamedSessions as _, NamedWrite, NoPermit, Refused};
use model::format::Format;
use model::id::{NodeId, SessionKey};
use model::limits::{NAME_CLAIM_TTL, TOMBSTONE_TTL};
use model::name::SessionName;
use model::placement;
use model::scope::KeyScope;
use model::shard::{Command, FormerSession, IdempotencyTag, NameToken, name_bindings};
use model::state::{Key, StateWrite};

use super::*;
use crate::routing::wire::name_check::{NameAction, NameCheck};
use crate::testing::requests::named_write;
use crate::testing::{CallFault, Fault};

const LIMIT: Duration = Duration::from_secs(5);

fn owner(key: SessionKey) -> model::tenant::service::Access {
    use model::tenant::{KeyId, Role, service::Access};
    Access::unlimited(key.tenant, KeyId([1; 8]), Role::Owner)
}

fn github() -> SessionName {
    "github".parse().unwrap()
}

fn by_name(region: &FakeRegion, op: WriteOp) -> NamedWrite {
    named_write("github", write(region, new_session(region), op))
}

fn titled(title: &str) -> WriteOp {
    WriteOp::Put(blob(&format!(r#"{{"name":"{title}"}}"#)))
}

async fn send(region: &FakeRegion, node: u64, op: WriteOp) -> Result<WriteReply, Failure> {
    region.write_named(node, by_name(region, op)).await
}

/// Saves through a node, and returns the session.
async fn save(region: &FakeRegion, node: u64, title: &str) -> SessionId {
    send(region, node, titled(title)).await.unwrap().session
}

fn named_read() -> NamedRead {
    NamedRead {
        name: github(),
        request: read_request(SessionId::FIRST),
        seen: Vec::new(),
        known: Vec::new(),
        only: None,
    }
}

/// The document's own name, by a read of `@github` through a node.
async fn load(region: &FakeRegion, node: u64) -> Result<String, Failure> {
    match region.read_named(node, named_read()).await?.1 {
        ReadReply::Found { stored, .. } => Ok(stored.sections.summary().name.clone()),
        ReadReply::Unchanged { .. } => panic!("no version was known"),
    }
}

async fn unique_name(region: &FakeRegion, session: SessionId) -> Option<SessionName> {
    let stored = read(region, 1, session).await.unwrap();
    stored.sections.summary().unique_name.clone()
}

async fn undelete(region: &FakeRegion, session: SessionId) -> Version {
    let service = region.service(1);
    let undeleted = service.undelete(TENANT, session, Policy::default(), None, LIMIT);
    undeleted.await.unwrap().version
}

async fn give(region: &FakeRegion, session: SessionId, name: &str) -> Result<(), Failure> {
    let (key, name) = (SessionKey::new(TENANT, session), name.parse().unwrap());
    let service = region.service(2);
    service.give_name(key, &name, &owner(key), LIMIT).await
}

fn bindings(region: &FakeRegion) -> usize {
    let states = region.groups().map(|group| group.stored(NodeId(1)));
    let all = |state| name_bindings(&state, TenantId(0), NameToken::default(), 1000).unwrap();
    states.flat_map(all).count()
}

#[tokio::test]
async fn fifty_saves_of_a_new_name_make_one_session_with_fifty_versions() {
    let region = region(4, 3);
    let saves = (0..50).map(|number| send(&region, number % 4 + 1, titled("x")));
    let replies: Vec<_> = join_all(saves).await.into_iter().flatten().collect();
    let sessions: BTreeSet<_> = replies.iter().map(|reply| reply.session).collect();
    let versions: BTreeSet<_> = replies.iter().map(|reply| reply.version).collect();
    assert_eq!(sessions.len(), 1);
    assert_eq!(versions, (1..=50).map(version).collect());
}

#[tokio::test]
async fn a_new_name_costs_one_call_more_and_a_known_one_none() {
    let region = region(2, 1);
    let calls_of = async |work: &mut dyn FnMut() -> NamedWrite| {
        let before = region.calls();
        region.write_named(2, work()).await.unwrap();
        region.calls() - before
    };
    assert_eq!(calls_of(&mut || by_name(&region, titled("a"))).await, 2);
    assert_eq!(calls_of(&mut || by_name(&region, titled("b"))).await, 1);
    let before = region.calls();
    assert_eq!(load(&region, 2).await.unwrap(), "b");
    assert_eq!(region.calls() - before, 1);
}

#[tokio::test]
async fn a_save_whose_answers_are_lost_is_applied_once() {
    let region = region(2, 1);
    region.call_fault(CallFault::AnswerLost);
    let reply = send(&region, 2, titled("a")).await.unwrap();
    assert_eq!(reply.version, Version::FIRST);
    region.call_fault(CallFault::AnswerLost);
    let reply = send(&region, 2, titled("b")).await.unwrap();
    assert_eq!(reply.version, version(2));
}

#[tokio::test]
async fn changes_by_id_keep_the_name_and_other_names_are_other_sessions() {
    let region = region(2, 2);
    let session = save(&region, 1, "a").await;
    for op in [titled("b"), WriteOp::Patch(blob(r#"{"name":null}"#))] {
        let request = write(&region, session, op);
        region.write(2, request).await.unwrap();
        assert_eq!(unique_name(&region, session).await, Some(github()));
    }
    let mut upper = by_name(&region, titled("c"));
    upper.name = "GitHub".parse().unwrap();
    let mut foreign = by_name(&region, titled("d"));
    foreign.request.tenant = TenantId(9);
    for other in [upper, foreign] {
        let reply = region.write_named(1, other).await.unwrap();
        assert_eq!(reply.version, Version::FIRST);
    }
}

#[tokio::test]
async fn a_node_that_remembers_a_deleted_session_finds_the_new_one() {
    let region = region(3, 3);
    let old = save(&region, 1, "old").await;
    assert_eq!(load(&region, 2).await.unwrap(), "old");
    send(&region, 3, WriteOp::Delete).await.unwrap();
    assert_eq!(load(&region, 3).await, Err(Refused::NotFound.into()));
    let new = save(&region, 3, "new").await;
    assert_ne!(new, old);
    // Both sessions have had the first version. What a client knows of the old one says nothing of the new one.
    let known = NamedRead {
        known: vec![(old, Version::FIRST)],
        ..named_read()
    };
    let (session, reply) = region.read_named(2, known).await.unwrap();
    assert!(session == new && matches!(reply, ReadReply::Found { .. }));
    let mut conditional = by_name(&region, titled("lost update"));
    conditional.request.if_match = Some(Vec::new());
    conditional.if_match = vec![(old, Version::FIRST)];
    let refused = region.write_named(1, conditional).await;
    let current = Version::FIRST;
    assert_eq!(
        refused.unwrap_err(),
        Refused::VersionMismatch { current }.into()
    );
    assert_eq!(save(&region, 1, "next").await, new);
}

async fn delete_with_key(region: &FakeRegion) -> WriteReply {
    let mut delete = by_name(region, WriteOp::Delete);
    delete.request.idempotency = Some(IdempotencyTag {
        key: [1; 32],
        fingerprint: [2; 32],
    });
    region.write_named(1, delete).await.unwrap()
}

#[tokio::test]
async fn a_repeated_deletion_spares_an_undeleted_session_that_has_taken_the_name() {
    let region = region(2, 2);
    let first = save(&region, 1, "first").await;
    send(&region, 1, WriteOp::Delete).await.unwrap();
    let second = save(&region, 1, "second").await;
    delete_with_key(&region).await;
    undelete(&region, first).await;
    assert_eq!(delete_with_key(&region).await.session, second);
    assert_eq!(load(&region, 2).await.unwrap(), "first");
}

#[tokio::test]
async fn a_repeated_deletion_spares_the_next_session_of_the_name() {
    let region = region(2, 2);
    let old = save(&region, 1, "old").await;
    delete_with_key(&region).await;
    // A refused save in between, whose claim runs out.
    send(&region, 2, WriteOp::Put(blob("{"))).await.unwrap_err();
    let resolved = region.service(2).resolve(TENANT, &github(), LIMIT).await;
    assert_eq!(resolved, Ok(old));
    region.clock.advance(2 * NAME_CLAIM_TTL);
    save(&region, 2, "new").await;
    let again = delete_with_key(&region).await;
    assert_eq!((again.session, again.replayed), (old, true));
    assert_eq!(load(&region, 1).await.unwrap(), "new");
}

#[tokio::test]
async fn a_repeated_deletion_is_known_after_100_sessions_in_a_day_and_300_in_an_hour() {
    for (sessions, pause) in [(100, 800), (300, 10)] {
        let region = region(1, 1);
        let first = save(&region, 1, "first").await;
        delete_with_key(&region).await;
        for _ in 0..sessions {
            save(&region, 1, "next").await;
            send(&region, 1, WriteOp::Delete).await.unwrap();
            region.clock.advance(Duration::from_secs(pause));
        }
        save(&region, 1, "last").await;
        assert_eq!(delete_with_key(&region).await.session, first);
    }
}

#[tokio::test]
async fn a_name_that_has_lost_4096_sessions_in_an_hour_waits_for_its_next_one() {
    let region = region(1, 1);
    save(&region, 1, "first").await;
    let bindings = placement::name_group(TENANT, &github(), region.region(), 3);
    region.group_by_id(bindings).damage(NodeId(1), |state| {
        let (_, token, binding) = name_bindings(&*state, TENANT, [0; 16], 1).unwrap()[0];
        let list = vec![FormerSession::of(&binding, region.clock.now()); 4096];
        let key = Key::FormerSessions(TENANT, [token[0], token[1]]);
        StateWrite::put(state, key, model::codec::encode(&list));
    });
    send(&region, 1, WriteOp::Delete).await.unwrap();
    let end = send(&region, 1, titled("next")).await;
    let is_limited = matches!(end, Err(Failure::Refused(Refused::TooManyRequests { .. })));
    assert!(is_limited, "{end:?}");
    region.clock.advance(Duration::from_mins(61));
    save(&region, 1, "next").await;
}

#[tokio::test]
async fn an_undeleted_session_keeps_its_name_only_if_that_is_free() {
    let region = region(3, 3);
    let old = save(&region, 1, "old").await;
    send(&region, 2, WriteOp::Delete).await.unwrap();
    let resolved = region.service(3).resolve(TENANT, &github(), LIMIT).await;
    assert_eq!(resolved, Ok(old));
    undelete(&region, old).await;
    assert_eq!(save(&region, 1, "old").await, old);

    send(&region, 2, WriteOp::Delete).await.unwrap();
    let new = save(&region, 2, "new").await;
    let version = undelete(&region, old).await;
    assert_eq!(read(&region, 1, old).await.unwrap().version, version);
    assert_eq!(unique_name(&region, old).await, None);
    assert_eq!(save(&region, 1, "next").await, new);
}

#[tokio::test]
async fn a_session_that_comes_back_unnoticed_gives_way_to_the_one_that_has_its_name() {
    let region = region(2, 2);
    let old = save(&region, 1, "old").await;
    send(&region, 2, WriteOp::Delete).await.unwrap();
    let new = save(&region, 2, "new").await;
    // As after a takeover, or after the death of the node that undeleted it.
    region.group(old).commit(Command::Undelete {
        by: model::tagged::Added::default(),
        tenant: TENANT,
        session: old,
        policy: Policy::default(),
    });
    assert_eq!(unique_name(&region, old).await, Some(github()));
    assert_eq!(save(&region, 1, "next").await, new);
    assert_eq!(unique_name(&region, old).await, None);
}

#[tokio::test]
async fn before_format_15_a_claim_without_a_session_holds_the_name_until_it_runs_out() {
    let region = region(2, 2);
    region.write_format(Format::LEDGER_EVENTS);
    let other = create_session(&region, "{}").await;
    let refused = send(&region, 1, WriteOp::Put(blob("{"))).await;
    assert!(matches!(
        refused,
        Err(Failure::Refused(Refused::BadDocument { .. }))
    ));
    assert_eq!(load(&region, 2).await, Err(Refused::NotFound.into()));
    let refused = give(&region, other, "github").await;
    assert_eq!(refused, Err(Refused::NameTaken.into()));
    region
        .clock
        .advance(NAME_CLAIM_TTL + Duration::from_secs(1));
    assert_eq!(give(&region, other, "github").await, Ok(()));
    assert_eq!(save(&region, 1, "a").await, other);
}

#[tokio::test]
async fn the_id_of_a_session_that_ended_long_ago_is_not_used_again() {
    let region = region(2, 2);
    let old = save(&region, 1, "old").await;
    send(&region, 2, WriteOp::Delete).await.unwrap();
    region.clock.advance(TOMBSTONE_TTL + Duration::from_secs(1));
    region.group(old).commit(Command::Sweep);
    assert_eq!(region.service(1).is_known(TENANT, old).await, Ok(false));
    assert_ne!(save(&region, 1, "new").await, old);
}

#[tokio::test]
async fn a_session_gets_one_name_that_no_other_has() {
    let region = region(2, 2);
    let (one, two) = (
        create_session(&region, r#"{"name":"one"}"#).await,
        create_session(&region, "{}").await,
    );
    for _repeated in 0..2 {
        assert_eq!(give(&region, one, "github").await, Ok(()));
    }
    assert_eq!(load(&region, 1).await.unwrap(), "one");
    let refused = give(&region, one, "other").await;
    assert_eq!(refused, Err(Refused::AlreadyNamed.into()));
    let refused = give(&region, two, "github").await;
    assert_eq!(refused, Err(Refused::NameTaken.into()));
    let missing = give(&region, new_session(&region), "other").await;
    assert_eq!(missing, Err(Refused::NotFound.into()));
    let (a, b) = tokio::join!(give(&region, two, "a"), give(&region, two, "b"));
    assert!(a.is_ok() != b.is_ok(), "{a:?} {b:?}");
}

#[tokio::test]
async fn a_restricted_key_reaches_no_other_session_by_name() {
    let region = region(2, 2);
    let own = create_session(&region, "{}").await;
    save(&region, 1, "secret").await;
    let not_found = Failure::Refused(Refused::NotFound);
    for (only, tag) in [(Some(own), None), (None, Some("own".to_owned()))] {
        let mut write = by_name(&region, WriteOp::Put(blob(r#"{"tags":["own"]}"#)));
        let mut read = named_read();
        (write.only, read.only) = (only, only);
        let scope = tag.map(KeyScope::Tag);
        (write.request.scope, read.request.scope) = (scope.clone(), scope);
        assert_eq!(region.write_named(1, write).await.unwrap_err(), not_found);
        assert_eq!(region.read_named(1, read).await.unwrap_err(), not_found);
    }
    assert_eq!(load(&region, 2).await.unwrap(), "secret");
    let hidden = NamedRead {
        only: Some(own),
        ..named_read()
    };
    region.read_named(2, hidden).await.unwrap_err();
    let names = &region.service(2).parts.names;
    let cached = names.name_cache.get(TENANT, &github());
    assert!(cached.is_some(), "other callers still need the binding");
}

#[tokio::test]
async fn an_erasure_removes_the_binding() {
    let region = region(2, 2);
    let session = save(&region, 1, "old").await;
    assert_eq!(bindings(&region), 1);
    let receipt = region.service(2).erase(TENANT, session, LIMIT).await;
    assert!(receipt.unwrap().is_complete());
    assert_eq!(bindings(&region), 0);
    assert_ne!(save(&region, 1, "new").await, session);
}

#[tokio::test]
async fn only_old_bindings_without_a_session_are_removed() {
    let region = region(1, 1);
    save(&region, 1, "kept").await;
    let mut refused = by_name(&region, WriteOp::Put(blob("{")));
    refused.name = "unused".parse().unwrap();
    let service = region.service(1);
    service.write_named(refused, &NoPermit).await.unwrap_err();
    for (pause, left) in [(Duration::ZERO, 2), (Duration::from_hours(1), 1)] {
        region.clock.advance(pause);
        for group in service.parts.core.node.led_shards().unwrap() {
            let removed = service.parts.names.remove_unused_bindings_of(&group);
            removed.await.unwrap();
        }
        assert_eq!(bindings(&region), left);
    }
    assert_eq!(load(&region, 1).await.unwrap(), "kept");
}

#[tokio::test]
async fn the_claim_of_a_refused_save_stays_while_it_leads_to_a_deleted_session() {
    let region = region(1, 1);
    let old = save(&region, 1, "old").await;
    send(&region, 1, WriteOp::Delete).await.unwrap();
    send(&region, 1, WriteOp::Put(blob("{"))).await.unwrap_err();
    region.clock.advance(Duration::from_hours(1));
    let service = region.service(1);
    for group in service.parts.core.node.led_shards().unwrap() {
        let removed = service.parts.names.remove_unused_bindings_of(&group);
        removed.await.unwrap();
    }
    assert_eq!(service.resolve(TENANT, &github(), LIMIT).await, Ok(old));
}

#[tokio::test]
async fn a_naming_and_first_saves_that_race_leave_the_name_to_one_session() {
    let region = region(2, 2);
    let other = create_session(&region, "{}").await;
    let saves = join_all([1, 2, 1].map(|node| save(&region, node, "x")));
    let (saved, given) = tokio::join!(saves, give(&region, other, "github"));
    assert_eq!(BTreeSet::from_iter(&saved).len(), 1);
    assert_eq!(given.is_ok(), saved[0] == other, "{given:?}");
    assert_eq!(unique_name(&region, other).await.is_some(), given.is_ok());
}

#[tokio::test]
async fn the_silent_session_of_a_failed_naming_is_not_taken_for_the_last_one_of_the_name() {
    let region = region(2, 2);
    // In this format, the claim of a failed naming stays.
    region.write_format(Format::LEDGER_EVENTS);
    let bindings = placement::name_group(TENANT, &github(), region.region(), 3);
    let unrelated = loop {
        let session = create_session(&region, "{}").await;
        if placement::ShardTable::new(3).group_of(session, region.region()) != bindings {
            break session;
        }
    };
    region.group(unrelated).fault(Fault::DiskFull);
    assert_eq!(
        give(&region, unrelated, "github").await,
        Err(Failure::DiskFull)
    );
    region.write_format(Format::NEWEST);
    region.group(unrelated).lead(None);
    let (service, name) = (region.service(1), github());
    let last = service.resolve_last(TENANT, &name, None, Duration::from_millis(600));
    assert!(matches!(last.await, Err(Failure::Unavailable { .. })));
}

#[tokio::test]
async fn names_wait_for_the_upgrade() {
    let region = region(1, 1);
    let session = create_session(&region, "{}").await;
    region.write_format(Format::DROP_CHUNKS);
    assert_eq!(
        send(&region, 1, titled("a")).await.unwrap_err(),
        Failure::Upgrading
    );
    let (key, service) = (SessionKey::new(TENANT, session), region.service(1));
    let given = service.give_name(key, &github(), &owner(key), LIMIT).await;
    assert_eq!(given, Err(Failure::Upgrading));
}

#[tokio::test]
async fn an_expired_session_comes_back_if_its_deletion_by_a_save_has_no_outcome() {
    let region = region(2, 1);
    let expired = blob(r#"{"timestamps":{"expires":"2001-01-01T00:00:00Z"}}"#);
    let old = send(&region, 2, WriteOp::Put(expired)).await.unwrap();
    let slow = Fault::SlowAnswer(Duration::from_secs(1));
    region.group(old.session).fault(slow);
    let mut create = by_name(&region, WriteOp::Put(blob(r#"{"cookies":[]}"#)));
    create.request.if_match = Some(Vec::new());
    create.request.options.wants_report = true;
    create.request.not_after = region.clock.now().plus(Duration::from_millis(300));
    let end = region.write_named(2, create).await;
    assert!(matches!(end, Err(Failure::Unavailable { .. })), "{end:?}");
    let loaded = load(&region, 1).await;
    let is_expired = matches!(loaded, Err(Failure::Refused(Refused::Expired { .. })));
    assert!(is_expired, "{loaded:?}");
}

#[tokio::test]
async fn a_save_of_an_older_node_is_told_to_retry_during_a_naming() {
    let region = region(1, 1);
    let session = create_session(&region, "{}").await;
    let claim = NameCheck {
        action: NameAction::Save(github()),
        epoch: Version::FIRST.epoch,
        losses: model::tagged::Added(None),
        open_until: region.clock.now().plus(NAME_CLAIM_TTL),
    };
    let mut request = write(&region, session, titled("a"));
    request.not_after = region.clock.now().plus(Duration::from_millis(300));
    let service = region.service(1);
    let end = Box::pin(service.parts.writes.write(request, Some(&claim), &NoPermit)).await;
    assert!(matches!(end, Err(Failure::Unavailable { .. })), "{end:?}");
}
