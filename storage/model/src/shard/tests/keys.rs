//! Tests API keys in a region's directory.

use super::*;
use crate::format::Format;
use crate::limits::KEY_RETENTION;
use crate::scope::KeyScope;
use crate::tenant::key::{MAX_KEYS, MAX_SESSION_KEYS};
use crate::tenant::{ApiKey, KeyHash, KeyId};

fn hash(byte: u8) -> KeyHash {
    KeyHash([byte; 32])
}

fn key(id: u8) -> ApiKey {
    ApiKey {
        id: KeyId([id; 8]),
        scope: Some(KeyScope::Tag("prod".to_owned())),
        ..crate::testing::api_key(TENANT)
    }
}

fn revoke(tenant: TenantId, id: u8) -> KeyCommand {
    let key = KeyId([id; 8]);
    KeyCommand::Revoke { tenant, key }
}

impl Shard {
    fn key(&mut self, command: KeyCommand) -> Outcome {
        self.apply(Command::ApiKey(command))
    }

    fn make(&mut self, byte: u8, key: ApiKey) -> Outcome {
        let hash = hash(byte);
        self.key(KeyCommand::Make { hash, key })
    }

    fn valid(&self, byte: u8) -> bool {
        let key = ApiKey::load(&self.state, hash(byte)).expect("memory does not fail");
        key.is_some_and(|key| key.is_valid(self.now))
    }

    fn listed(&self, tenant: TenantId) -> usize {
        let keys = ApiKey::of_tenant(&self.state, tenant, 100).expect("memory does not fail");
        keys.len()
    }

    fn forget(&mut self) {
        self.sweep_at(self.now.plus(KEY_RETENTION).plus(Duration::from_millis(1)));
    }
}

const DONE: Outcome = Outcome::Done { changed: 0 };

#[test]
fn a_key_is_made_once_and_belongs_to_its_tenant_alone() {
    let mut shard = shard();
    assert_eq!(shard.make(1, key(1)), DONE);
    assert_eq!(shard.make(1, key(1)), DONE);
    assert!(shard.valid(1) && !shard.valid(2));
    assert_eq!(shard.listed(TENANT), 1);
    assert_eq!(shard.listed(TenantId(TENANT.0 + 1)), 0);
    let other = ApiKey {
        tenant: TenantId(9),
        ..key(1)
    };
    let stolen = shard.make(1, other);
    assert!(matches!(stolen, Outcome::Rejected(Rejection::Invalid(_))));
    let twice = shard.make(2, key(1));
    assert!(matches!(twice, Outcome::Rejected(Rejection::Invalid(_))));
    let name = String::new();
    let nameless = shard.make(3, ApiKey { name, ..key(3) });
    assert!(matches!(nameless, Outcome::Rejected(Rejection::Invalid(_))));
}

#[test]
fn keys_that_expire_soon_without_a_replacement_are_counted() {
    let mut shard = shard();
    let day = |count: u64| shard.now.plus(Duration::from_hours(24 * count));
    let (now, soon) = (day(10), day(24));
    // The last key was made for a few days only.
    let ends = [
        None,
        Some(day(21)),
        Some(day(23)),
        Some(day(25)),
        Some(day(23)),
        Some(day(11)),
    ];
    for (number, expires) in (1..).zip(ends) {
        let key = ApiKey {
            expires,
            ..key(number)
        };
        assert_eq!(shard.make(number, key), DONE);
    }
    let counted = |shard: &Shard, most| {
        expiring_keys(&shard.state, now, soon, most).expect("memory does not fail")
    };
    assert_eq!(counted(&shard, 100), 3);
    shard.key(revoke(TENANT, 2));
    assert_eq!(counted(&shard, 100), 2);
    // Two other keys are examined first.
    assert_eq!(counted(&shard, 2), 0);
    assert_eq!(counted(&shard, 3), 1);
}

#[test]
fn a_revoked_key_stays_revoked_and_is_removed_later() {
    let mut shard = shard();
    shard.make(1, key(1));
    assert_rejected(&shard.key(revoke(TENANT, 2)), Rejection::NotFound);
    let foreign = revoke(TenantId(9), 1);
    assert_rejected(&shard.key(foreign), Rejection::NotFound);
    assert!(shard.valid(1));
    assert_eq!(shard.key(revoke(TENANT, 1)), DONE);
    assert_eq!(shard.key(revoke(TENANT, 1)), DONE);
    assert!(!shard.valid(1));
    assert_eq!(shard.make(1, key(1)), DONE, "a late retry of the creation");
    assert!(!shard.valid(1));
    assert_eq!(shard.listed(TENANT), 1);
    shard.forget();
    assert_eq!(shard.listed(TENANT), 0);
    assert!(!shard.valid(1));
}

#[test]
fn a_replaced_key_is_valid_until_its_grace_is_over() {
    let mut shard = shard();
    shard.make(1, key(1));
    let replace = |new: u8, until| KeyCommand::Replace {
        tenant: TENANT,
        old: KeyId([1; 8]),
        new: (KeyId([new; 8]), hash(new)),
        until,
    };
    let until = shard.now.plus(Duration::from_secs(60));
    assert_eq!(shard.key(replace(2, until)), DONE);
    assert_eq!(shard.key(replace(2, until)), DONE, "a retry");
    assert!(shard.valid(1) && shard.valid(2));
    let again = shard.key(replace(3, until));
    assert!(matches!(again, Outcome::Rejected(Rejection::Invalid(_))));
    shard.now = until;
    assert!(!shard.valid(1) && shard.valid(2));
    let new = ApiKey::load(&shard.state, hash(2)).expect("memory does not fail");
    assert_eq!(new.and_then(|key| key.scope), key(1).scope);
    shard.forget();
    assert_eq!(shard.listed(TENANT), 1, "only the old key is removed");
    assert!(shard.valid(2));
}

#[test]
fn a_short_lived_key_leaves_only_its_times_for_the_invoice() {
    let mut shard = shard();
    let expires = Some(shard.now.plus(Duration::from_secs(5)));
    shard.make(1, ApiKey { expires, ..key(1) });
    assert!(shard.valid(1));
    shard.now = shard.now.plus(Duration::from_secs(5));
    assert!(!shard.valid(1));
    shard.forget();
    let left = shard.state.0.keys();
    let left: Vec<_> = left.filter(|key| !matches!(key, Key::Head)).collect();
    assert!(matches!(left[..], [Key::KeySeat(..)]), "{left:?}");
}

#[test]
fn a_region_removes_only_the_keys_of_a_tenant_that_left_it() {
    let mut shard = shard();
    let other = ApiKey {
        tenant: TenantId(TENANT.0 + 1),
        ..key(2)
    };
    assert_eq!(shard.make(1, key(1)), DONE);
    assert_eq!(shard.make(2, other.clone()), DONE);
    let forget = KeyCommand::RemoveAll { tenant: TENANT };
    assert_eq!(shard.key(forget.clone()), DONE);
    assert_eq!(shard.key(forget), DONE);
    assert!(!shard.valid(1) && shard.valid(2));
    assert_eq!((shard.listed(TENANT), shard.listed(other.tenant)), (0, 1));
}

#[test]
fn keys_for_single_sessions_have_their_own_limit_and_any_key_can_be_replaced() {
    let mut shard = shard();
    let numbered = |number: u64, session: Option<SessionId>| {
        let mut hash = [0; 32];
        hash[..8].copy_from_slice(&number.to_be_bytes());
        let key = ApiKey {
            id: KeyId(number.to_be_bytes()),
            session,
            ..key(0)
        };
        KeyCommand::Make {
            hash: KeyHash(hash),
            key,
        }
    };
    let mut apply = |format: Format, command: KeyCommand| {
        let entry = ShardEntry {
            apply_version: format.apply_version(),
            log_time: START,
            commands: vec![Command::ApiKey(command)],
        };
        let applied = apply(&mut shard.state, &entry).expect("memory does not fail");
        applied.outcomes.into_iter().next().expect("one")
    };
    // The first keys are from a format that did not count the two kinds separately.
    let (others, for_sessions) = (MAX_KEYS as u64, MAX_SESSION_KEYS as u64);
    for number in 0..others {
        let format = if number < 10 { Format(7) } else { Format(8) };
        assert_eq!(apply(format, numbered(number, None)), DONE);
    }
    let full = apply(Format(8), numbered(others, None));
    assert!(matches!(full, Outcome::Rejected(Rejection::Invalid(_))));
    let one = Some(session(1));
    for number in 0..for_sessions {
        let command = numbered(others + number, one);
        assert_eq!(apply(Format(8), command), DONE);
    }
    let full = apply(Format(8), numbered(others + for_sessions, one));
    assert_rejected(&full, Rejection::TooManyKeys);
    let replace = KeyCommand::Replace {
        tenant: TENANT,
        old: KeyId(3_u64.to_be_bytes()),
        new: (KeyId([0xFF; 8]), KeyHash([0xFF; 32])),
        until: START,
    };
    assert_eq!(apply(Format(8), replace), DONE);
    // A day after its expiry, the old key is removed and no longer counted.
    shard.forget();
    let counts: KeyCounts = state::load(&shard.state, &Key::ApiKeyCounts(TENANT))
        .expect("reads")
        .expect("is there");
    assert_eq!((counts.others, counts.for_sessions), (others, for_sessions));
}

#[test]
fn the_last_use_of_a_key_only_rises_and_its_replacement_has_none() {
    let mut shard = shard();
    shard.make(1, key(1));
    let (tenant, old, now) = (TENANT, KeyId([1; 8]), shard.now);
    for at in [UnixMillis(u64::MAX), UnixMillis(1)] {
        let uses = vec![(KeyId([9; 8]), at), (old, at)];
        assert_eq!(shard.key(KeyCommand::Used { tenant, uses }), DONE);
    }
    shard.key(KeyCommand::Replace {
        tenant,
        old,
        new: (KeyId([2; 8]), hash(2)),
        until: now,
    });
    let keys = ApiKey::of_tenant(&shard.state, tenant, 9).unwrap();
    let used: Vec<_> = keys.iter().map(|key| key.last_used.0).collect();
    assert_eq!(used, [Some(now), None]);
}
