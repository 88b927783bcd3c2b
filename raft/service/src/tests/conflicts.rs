//! The choice in a conflict, when its first try has no outcome.

use interface::{ConflictChoice, NamedSessions as _, Refused};
use model::id::{NodeId, SessionKey};
use model::name::SessionName;
use model::shard::{Conflict, Record};
use model::state::{Key, StateWrite as _};
use model::tenant::service::Access;
use model::tenant::{KeyId, Role};
use tokio::time::timeout;

use super::*;
use crate::testing::Fault;

const TIME: Duration = Duration::from_secs(5);

/// A session that a split gives to the child. Its first content is also that of a conflict, with the revision 9.
async fn session_with_conflict(region: &FakeRegion) -> SessionKey {
    let session = create_in_slot(region, 4000).await;
    let (key, group) = (SessionKey::new(TENANT, session), region.group(session));
    let state = group.stored(NodeId(1));
    let Some(Record::Live(live)) = Record::load(&state, TENANT, session).unwrap() else {
        panic!("the session is live")
    };
    let body = live.body_place(key).load(&state).unwrap();
    let conflict = Conflict {
        found: region.clock.now(),
        content: Some((live, body)),
    };
    for node in [1, 2].map(NodeId) {
        group.damage(node, |state| {
            let row = Key::Conflict(TENANT, session, version(9));
            state.put(row, model::codec::encode(&conflict));
        });
    }
    key
}

async fn choose(region: &FakeRegion, key: SessionKey, take_lost: bool) -> Result<(), Failure> {
    let choice = ConflictChoice {
        version: version(9),
        take_lost,
        if_match: None,
    };
    let service = region.service(1);
    let chosen = service.resolve_conflict(key, choice, Policy::default(), TIME);
    chosen.await
}

#[tokio::test(start_paused = true)]
async fn a_choice_that_a_parent_has_applied_is_not_refused_by_its_child() {
    for (fault, expected) in [
        (Fault::UnknownApplied, Err(Failure::Unknown)),
        (Fault::UnknownLost, Ok(())),
    ] {
        let region = region(2, 2);
        let key = session_with_conflict(&region).await;
        region.group(key.session).fault(fault);
        let mut chosen = Box::pin(choose(&region, key, false));
        // The pause before the second try is longer.
        let waited = timeout(Duration::from_millis(1), &mut chosen).await;
        assert!(waited.is_err());
        region.splitter().split(ShardId(0)).await;
        assert_eq!(chosen.await, expected);
        assert_eq!(
            choose(&region, key, false).await,
            Err(Refused::NoRevision.into())
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_session_keeps_its_name_if_the_leader_is_killed_after_it_has_applied_a_choice() {
    let region = region(2, 2);
    let (key, service) = (session_with_conflict(&region).await, region.service(1));
    let name: SessionName = "shop".parse().unwrap();
    let owner = Access::unlimited(TENANT, KeyId([1; 8]), Role::Owner);
    service.give_name(key, &name, &owner, TIME).await.unwrap();
    let killed = Fault::LeaderKilled(NodeId(2));
    region.group(key.session).fault(killed);
    assert_eq!(choose(&region, key, true).await, Err(Failure::Unknown));
    let stored = read(&region, 1, key.session).await.unwrap();
    assert!(stored.version.epoch > Version::FIRST.epoch);
    assert_eq!(stored.sections.summary().unique_name, Some(name));
}
