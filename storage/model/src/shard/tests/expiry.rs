//! Tests sessions that a write leaves expired: they can still be renewed and undeleted.

use super::*;

const HOUR: Duration = Duration::from_hours(1);
const NOW: UnixMillis = UnixMillis(1_000 * 24 * 3_600_000);

fn shard_in(format: Format) -> Shard {
    Shard {
        now: NOW,
        format,
        ..shard()
    }
}

fn live(shard: &Shard, session: SessionId) -> Option<Live> {
    match shard.record(session) {
        Some(Record::Live(live)) => Some(live),
        _ => None,
    }
}

/// Asserts that a session reads as expired, can be renewed for a day, and can be undeleted for a week after that.
fn can_be_saved(shard: &mut Shard, id: SessionId) {
    let is_expired = |live: Live| live.expires.is_some_and(|at| at <= shard.now);
    assert!(live(shard, id).is_some_and(is_expired));
    shard.sweep_after(Duration::ZERO);
    shard.sweep_after(Duration::from_hours(23));
    assert!(live(shard, id).is_some(), "it can be renewed for a day");
    shard.sweep_after(HOUR);
    assert!(live(shard, id).is_none(), "and then it is removed");
    shard.sweep_after(Duration::from_hours(6 * 24));
    let back = shard.undelete(id);
    assert_written(&back);
    shard.sweep_after(Duration::from_hours(23));
    assert!(live(shard, id).is_some());
}

#[test]
fn a_write_with_a_past_expiry_leaves_a_day_to_renew_and_a_week_to_undelete() {
    let long_over = UnixMillis(NOW.0 - 36 * 3_600_000);
    for expires in [UnixMillis(0), long_over, UnixMillis(NOW.0 - 3_600_000)] {
        let mut shard = shard_in(Format::RENEWAL_AFTER_WRITE);
        let (old, new) = (session(1), session(2));
        shard.create(old, content("a"));
        shard.update(old, Version::FIRST, expiring(expires));
        let named = live(&shard, old).and_then(|live| live.expires);
        assert_eq!(
            named,
            Some(expires),
            "clients are told what they have named"
        );
        can_be_saved(&mut shard, old);
        shard.create(new, expiring(expires));
        can_be_saved(&mut shard, new);
    }
}

#[test]
fn a_session_older_than_its_tenants_new_retention_survives_a_write() {
    let mut shard = shard_in(Format::RENEWAL_AFTER_WRITE);
    let id = session(1);
    shard.create(id, content("a"));
    shard.sweep_after(40 * 24 * HOUR);
    let mut policy = Policy::default();
    policy.retention.days = Some(30);
    let written = shard.update_with(id, Version::FIRST, content("b"), policy);
    assert_written(&written);
    can_be_saved(&mut shard, id);
}

#[test]
fn a_session_that_expires_by_itself_is_removed_for_good_a_day_later() {
    let mut shard = shard_in(Format::RENEWAL_AFTER_WRITE);
    let id = session(1);
    shard.create(id, expiring(NOW.plus(HOUR)));
    shard.sweep_after(24 * HOUR);
    assert!(live(&shard, id).is_some());
    shard.sweep_after(HOUR);
    assert_rejected(&shard.undelete(id), Rejection::NotFound);
}

#[test]
fn a_session_that_format_eight_left_expired_can_be_saved_once_the_format_is_raised() {
    let mut shard = shard_in(Format(8));
    let id = session(1);
    shard.create(id, expiring(UnixMillis(NOW.0 - 3_600_000)));
    shard.format = Format::RENEWAL_AFTER_WRITE;
    can_be_saved(&mut shard, id);
}

/// Released programs apply format 8, too, and all replicas must decide alike.
#[test]
fn entries_of_format_eight_purge_without_a_second_chance() {
    let mut shard = shard_in(Format(8));
    let id = session(1);
    shard.create(id, expiring(UnixMillis(NOW.0 - 36 * 3_600_000)));
    shard.sweep_after(Duration::ZERO);
    assert!(live(&shard, id).is_none());
    assert_rejected(&shard.undelete(id), Rejection::NotFound);
}
