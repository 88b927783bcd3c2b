//! Tests the locks of sessions that do not exist yet.

use super::*;
use crate::sharing::MAX_PLACEHOLDERS;
use crate::state::Due;

fn with_placeholder() -> (Shard, SessionId) {
    let (mut shard, id) = (shard(), session(1));
    assert_done(&shard.lock(id, 1), 1);
    (shard, id)
}

#[track_caller]
fn assert_no_placeholders(shard: &Shard) {
    for key in shard.state.0.keys() {
        let is_due = matches!(key, Key::Due(_, Due::Placeholder(..)));
        assert!(!is_due && !matches!(key, Key::Placeholder(..) | Key::PlaceholderCount(_)));
    }
}

fn create(shard: &mut Shard, id: SessionId, content: Content, given: WriteGuard) -> Outcome {
    let mut command = shard.create_command(id, content, Policy::default());
    if let Command::Create { guard, .. } = &mut command {
        **guard = Some(Box::new(given));
    }
    shard.apply(command)
}

#[test]
fn only_the_holder_creates_the_session_which_inherits_the_lock() {
    let (mut shard, id) = with_placeholder();
    assert_eq!(shard.record(id), None);
    assert_eq!(live_sessions(&shard.state, TENANT).expect("reads"), 0);
    let before = shard.placeholder(id);
    assert_fenced(&shard.create(id, content("a")).1);
    assert_fenced(&create(&mut shard, id, content("a"), guard(1, Some(2))));
    let refused = create(&mut shard, id, chunked(&[1]), guard(1, Some(1)));
    assert_rejected(&refused, Rejection::ChunksMissing(vec![ChunkId([1; 16])]));
    assert_written(&create(&mut shard, id, content("a"), guard(1, Some(1))));
    assert_eq!(shard.live(id).sharing.as_deref(), before.as_ref());
    assert_no_placeholders(&shard);
}

#[test]
fn a_released_placeholder_serves_the_next_holder_and_is_swept_after_the_last_lock() {
    let (mut shard, id) = with_placeholder();
    assert_done(&shard.release(id, 1), 1);
    assert_eq!(shard.placeholder(id).unwrap().tickets, [Ticket([1; 16])]);
    shard.sweep_after(TTL);
    assert_done(&shard.lock(id, 2), 1);
    shard.sweep_after(PLACEHOLDER_GRACE);
    assert!(shard.placeholder(id).is_some());
    shard.sweep_after(TTL);
    assert_no_placeholders(&shard);
    for late in [guard(3, Some(2)), guard(3, None), guard(0, Some(2))] {
        assert_fenced(&create(&mut shard, id, content("a"), late));
    }
    assert_rejected(&shard.share(shard.share_command(id)), Rejection::NotFound);
}

#[test]
fn an_id_is_abandoned_only_after_its_lock_and_erased_at_any_time() {
    let (mut shard, id) = with_placeholder();
    let abandon = Command::Name(TENANT, NameStep::Abandon(id));
    assert_done(&shard.apply(abandon.clone()), 0);
    shard.release(id, 1);
    assert_done(&shard.apply(abandon), 1);
    assert_rejected(&shard.lock(id, 2), Rejection::NotFound);
    assert_done(&shard.lock(session(2), 3), 1);
    shard.erase(session(2));
    assert_no_placeholders(&shard);
}

#[test]
fn placeholders_are_limited_and_erased_by_tenant() {
    let (mut shard, id) = with_placeholder();
    for number in 1..u128::from(MAX_PLACEHOLDERS) {
        assert_done(
            &shard.lock(SessionId::from_bytes(number.to_be_bytes()), 1),
            1,
        );
    }
    assert_rejected(&shard.lock(session(2), 1), Rejection::TooManyPlaceholders);
    assert_done(&shard.lock(id, 1), 1);
    let key = SessionKey::new(TenantId(77), session(2));
    let foreign = Share {
        key,
        ..shard.lock_command(key.session, 1)
    };
    assert_done(&shard.share(foreign), 1);
    shard.apply(Command::Erase(TENANT, Erase::Tenant));
    assert_rejected(&shard.lock(id, 1), Rejection::Erased);
    for _ in 0..16 {
        assert!(has_remains(&shard.state, TENANT).expect("reads"));
        shard.apply(Command::Erase(TENANT, Erase::Remains));
    }
    assert!(!has_remains(&shard.state, TENANT).expect("reads"));
    assert!(placeholder(&shard.state, key).expect("reads").is_some());
}
