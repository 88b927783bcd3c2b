//! Splits. The states of all other tests of a shard are split, too, so each kind of row that a test makes is covered.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::id::ShardId;
use crate::placement::{ShardTable, SlotRange, Split};
use crate::shard::split::{Child, OwnView, SplitState, SplitStep, Stage, slot_of_row};
use crate::tenant::{ReplicationKind, Retention};

/// Larger states of other tests are not split, which would take long.
const MAX_SPLIT_ROWS: usize = 60;
const DONE: Outcome = Outcome::Done { changed: 0 };

/// The split of a region's only shard, whose child begins with this slot.
fn split_at(first: u16) -> Split {
    let whole = ShardTable::new(1).slots(ShardId(0));
    let (kept, given) = (
        SlotRange {
            end: first,
            ..whole
        },
        SlotRange { first, ..whole },
    );
    Split {
        parent: ShardId(0),
        child: ShardId(1),
        kept,
        given,
    }
}

fn apply_entry(state: &mut MemoryState, now: UnixMillis, commands: Vec<Command>) -> Applied {
    let entry = ShardEntry {
        apply_version: Format::NEWEST.apply_version(),
        log_time: now,
        commands,
    };
    apply(state, &entry).unwrap()
}

fn step(state: &mut MemoryState, step: SplitStep) -> (Outcome, Option<Child>) {
    let mut applied = apply_entry(state, UnixMillis(0), vec![Command::Split(step)]);
    (applied.outcomes.remove(0), applied.child)
}

fn finish(state: &mut MemoryState, repeated: SplitStep) {
    loop {
        let (outcome, _) = step(state, repeated);
        if outcome == DONE {
            return;
        }
        assert_eq!(outcome, Outcome::Done { changed: 1 });
    }
}

/// Counts and divides. Returns the child.
fn divide(parent: &mut MemoryState, split: Split) -> MemoryState {
    finish(parent, SplitStep::Count(split));
    let child = step(parent, SplitStep::Divide(split)).1.unwrap();
    parent.fork(&child)
}

/// The rows that go with a slot, and the chunks that bodies refer to.
fn rows_of_slots(state: &MemoryState) -> BTreeMap<Key, Bytes> {
    let mut rows = state.0.clone();
    rows.retain(|key, value| {
        let is_referenced = matches!(key, Key::ChunkInfo(_))
            && codec::decode::<ChunkInfo>(value).unwrap().references > 0;
        is_referenced || slot_of_row(key, value).unwrap().is_some()
    });
    rows
}

/// Asserts that a half which has pruned has only its own rows, and that its counters count these.
fn assert_whole(half: &MemoryState) {
    let slots = SplitState::load(half).unwrap().slots.unwrap();
    let (mut found, mut counted) = (BTreeMap::new(), BTreeMap::new());
    let add = |tenant: &TenantId, row: [u64; 3], sums: &mut BTreeMap<TenantId, [u64; 3]>| {
        if row != [0; 3] {
            let sum = sums.entry(*tenant).or_default();
            sum.iter_mut()
                .zip(row)
                .for_each(|(sum, more)| *sum = sum.saturating_add(more));
        }
    };
    for (key, value) in &half.0 {
        assert!(
            slot_of_row(key, value)
                .unwrap()
                .is_none_or(|slot| slots.contains(slot)),
            "{key:?} has stayed"
        );
        assert!(!matches!(key, Key::SplitCounts(_)));
        if let Key::Session(tenant, _) = key
            && let Record::Live(live) = codec::decode(value).unwrap()
        {
            add(tenant, [1, live.plain_bytes, 0], &mut found);
        } else if let Key::Placeholder(tenant, _) = key {
            add(tenant, [0, 0, 1], &mut found);
        } else if let Key::TenantCounters(tenant) = key {
            let counters: TenantCounters = codec::decode(value).unwrap();
            add(tenant, [counters.live, counters.bytes, 0], &mut counted);
        } else if let Key::PlaceholderCount(tenant) = key {
            add(tenant, [0, 0, codec::decode(value).unwrap()], &mut counted);
        }
    }
    assert_eq!(found, counted);
    blind_index::assert_consistent(half);
    replication::assert_consistent(half);
    retained::assert_consistent(half);
}

impl Shard {
    /// Splits a copy of the state, once with the tests' slot in each half.
    pub(super) fn assert_splits_whole(&self) {
        if self.format < Format::RETAINED_BYTES || self.state.0.len() > MAX_SPLIT_ROWS {
            return;
        }
        for first in [5, 6] {
            let mut parent = self.state.clone();
            let mut child = divide(&mut parent, split_at(first));
            let mut rows = Vec::new();
            for half in [&mut parent, &mut child] {
                finish(half, SplitStep::Prune);
                assert_whole(half);
                rows.extend(rows_of_slots(half));
            }
            rows.sort_unstable();
            assert_eq!(rows, Vec::from_iter(rows_of_slots(&self.state)));
        }
    }
}

/// Sessions 0 to 5 stay with the parent of `split_at(6)`.
fn in_slot(number: u8) -> SessionId {
    SessionId::new(RegionId::FIRST, Slot::wrapping(number.into()), [number; 16])
}

/// A command for a session that `whole` would carry out in its present state, or a sweep.
fn command_for(whole: &mut Shard, number: u8, kind: u8) -> Command {
    let (tenant, session) = (TENANT, in_slot(number));
    let policy = Policy {
        retention: Retention {
            revisions: Some(2),
            ..Retention::default()
        },
        replication_kind: ReplicationKind::Copied,
        ..Policy::default()
    };
    let content = Content {
        plain_bytes: u64::from(kind).saturating_add(1),
        ..content("text")
    };
    let (request, guard, idempotency) = (whole.tag(), Added::default(), None);
    match (whole.record(session), kind) {
        (None, _) => whole.create_command(session, content, policy),
        (_, 0) => Command::Erase(
            tenant,
            Erase::Session {
                session,
                notify_regions: false,
            },
        ),
        (Some(Record::Live(_)), 1..=3) => Command::Delete {
            tenant,
            session,
            request,
            guard,
            idempotency,
            expected: None,
        },
        (Some(Record::Live(live)), _) => {
            let (expected, predecessor) = (live.version, None);
            Command::Update {
                tenant,
                session,
                request,
                guard,
                idempotency,
                expected,
                predecessor,
                content,
                policy,
            }
        }
        (Some(_), _) => Command::Undelete {
            tenant,
            session,
            by: Added::default(),
            policy,
        },
    }
}

proptest! {
    #[test]
    fn two_halves_answer_and_count_like_one_shard(
        history in prop::collection::vec((0..12_u8, 0..16_u8, 0..4_u8), 20..100),
        begins in 0..20_usize,
    ) {
        let (mut whole, split) = (shard(), split_at(6));
        let (mut parent, mut child) = (MemoryState::default(), None::<MemoryState>);
        for (place, (number, kind, pace)) in history.into_iter().enumerate() {
            whole.now = whole.now.plus(Duration::from_hours(1));
            let command = command_for(&mut whole, number, kind);
            let expected = whole.apply(command.clone());
            // A step of the split shares the entry, before or after the command.
            let next = match (&child, SplitState::load(&parent).unwrap().stage.as_deref()) {
                (Some(_), _) => SplitStep::Prune,
                (None, Some(Stage::Counted(_))) if pace == 0 => SplitStep::Divide(split),
                (None, _) => SplitStep::Count(split),
            };
            let mut commands = vec![command];
            let is_first = pace == 1 && place >= begins;
            if place >= begins && pace < 3 {
                commands.insert(usize::from(!is_first), Command::Split(next));
            }
            let mut halves: Vec<_> = [&mut parent].into_iter().chain(&mut child).collect();
            let applied: Vec<_> = halves.iter_mut().map(|half| apply_entry(half, whole.now, commands.clone())).collect();
            let mut outcomes: Vec<_> = applied.iter().map(|it| it.outcomes.get(usize::from(is_first)).unwrap().clone()).collect();
            if outcomes.len() == 2 {
                prop_assert_eq!(outcomes.remove(usize::from(number < 6)), Outcome::Rejected(Rejection::OtherShard));
            }
            prop_assert_eq!(outcomes, [expected]);
            if let Some(born) = applied.first().and_then(|it| it.child.as_ref()) {
                child = Some(parent.fork(born));
            }
            let sum = |of: fn(&MemoryState) -> u64| [&parent].into_iter().chain(&child).map(of).sum::<u64>() == of(&whole.state);
            prop_assert!(sum(|state| live_sessions(state, TENANT).unwrap()));
            prop_assert!(sum(|state| retained_bytes(state, TENANT).unwrap()));
        }
        let mut child = child.unwrap_or_else(|| divide(&mut parent, split));
        for half in [&mut parent, &mut child] {
            finish(half, SplitStep::Prune);
            assert_whole(half);
        }
    }
}

#[test]
fn a_view_refuses_the_sessions_of_the_other_half_and_does_not_list_them() {
    let (mut whole, split) = (shard(), split_at(200));
    for number in 0..=250 {
        whole.create(in_slot(number), content("text"));
    }
    let mut parent = whole.state.clone();
    let child = OwnView {
        state: divide(&mut parent, split),
        slots: split.given,
    };
    assert!(matches!(
        Record::load(&child, TENANT, in_slot(199)),
        Err(StateError::OtherShard)
    ));
    assert!(matches!(
        Record::load(&child, TENANT, in_slot(200)),
        Ok(Some(_))
    ));
    let listed = |limit| {
        sessions_with_token(&child, TENANT, index_token("text"), SessionId::FIRST, limit).unwrap()
    };
    assert_eq!(listed(1), [in_slot(200)]);
    assert_eq!(listed(1000), Vec::from_iter((200..=250).map(in_slot)));
}

#[test]
fn steps_that_come_early_twice_or_late_change_nothing() {
    let (mut state, split) = (MemoryState::default(), split_at(6));
    assert!(matches!(
        step(&mut state, SplitStep::Divide(split)),
        (Outcome::Rejected(_), None)
    ));
    finish(&mut state, SplitStep::Count(split));
    assert!(matches!(
        step(&mut state, SplitStep::Count(split_at(7))),
        (Outcome::Rejected(_), None)
    ));
    let steps = [
        SplitStep::Divide(split),
        SplitStep::Prune,
        SplitStep::Divide(split),
    ];
    let applied = apply_entry(&mut state, START, steps.map(Command::Split).into());
    assert!(matches!(
        applied.outcomes[..],
        [DONE, Outcome::Rejected(_), Outcome::Rejected(_)]
    ));
    let divided = state.clone();
    for late in [SplitStep::Count(split), SplitStep::Divide(split)] {
        assert_eq!(step(&mut state, late), (DONE, None));
    }
    assert_eq!(state, divided);
}

#[test]
fn counts_that_have_begun_serve_a_split_of_the_same_slots_with_another_child() {
    let lost = split_at(6);
    let split = Split {
        child: ShardId(2),
        ..lost
    };
    for has_counted_all in [false, true] {
        let mut whole = shard();
        for number in 0..12 {
            whole.create(in_slot(number), content("text"));
        }
        let mut parent = whole.state.clone();
        step(&mut parent, SplitStep::Count(lost));
        if has_counted_all {
            finish(&mut parent, SplitStep::Count(lost));
        }
        let child = divide(&mut parent, split);
        for half in [&parent, &child] {
            assert_eq!(live_sessions(half, TENANT).unwrap(), 6);
        }
    }
}

#[test]
fn the_end_of_pruning_counts_as_an_erasure_in_both_halves() {
    let mut parent = MemoryState::default();
    let mut child = divide(&mut parent, split_at(6));
    for half in [&mut parent, &mut child] {
        assert!(SplitState::load(half).unwrap().is_pruning());
        finish(half, SplitStep::Prune);
        let head = ShardHead::load(half).unwrap();
        assert_eq!(
            (head.erasures, head.split.erasure, head.split.is_pruning()),
            (1, 1, false)
        );
    }
}

#[test]
fn a_limit_of_sessions_counts_those_that_a_split_leaves_in_the_other_half() {
    let slot = crate::tenant::slot_of(TENANT).get();
    let at =
        |slot: u16, number| SessionId::new(RegionId::FIRST, Slot::wrapping(slot), [number; 16]);
    for first in [slot, slot.saturating_add(1)] {
        let mut whole = shard();
        let count = ElsewhereStep::Count {
            count: ElsewhereCount::default(),
            began: START,
            released: 0,
        };
        whole.bill(BillingStep::SessionsElsewhere(TENANT, count));
        for session in [
            at(slot.wrapping_sub(1), 1),
            at(slot, 2),
            at(slot.saturating_add(1), 3),
        ] {
            whole.create(session, content("text"));
        }
        let mut parent = whole.state.clone();
        let child = divide(&mut parent, split_at(first));
        let owner = if first == slot { &child } else { &parent };
        assert!(is_at_limit(owner, TENANT, 3).unwrap() && !is_at_limit(owner, TENANT, 4).unwrap());
    }
}

#[test]
fn a_child_s_position_in_another_region_is_that_of_its_parent_at_the_split() {
    let (mut here, split, region) = (shard(), split_at(6), RegionId::FIRST);
    let batch = |upto| {
        let (from, sessions) = ((region, split.parent), Vec::new());
        let batch = FeedBatch {
            from,
            round: 2,
            after: 0,
            upto,
            at: START,
            is_complete: false,
            sessions,
        };
        Command::Replicate(ReplicationStep::ApplyBatch(Box::new(batch)))
    };
    let inherit = Command::Replicate(ReplicationStep::InheritProgress(region, vec![split]));
    for command in [batch(7), inherit.clone(), batch(20), inherit] {
        here.apply(command);
    }
    let progress = FeedProgress::load(&here.state, region, split.child).unwrap();
    assert_eq!((progress.round, progress.received_upto), (2, 7));
}

/// Counts the rows that scans return.
struct Counting(MemoryState, std::cell::Cell<usize>);

impl StateRead for Counting {
    fn get(&self, key: &Key) -> Result<Option<Bytes>, StateError> {
        self.0.get(key)
    }

    fn scan_within(
        &self,
        extent: state::Extent,
        from: &Key,
        limit: usize,
    ) -> Result<Vec<(Key, Bytes)>, StateError> {
        let rows = self.0.scan_within(extent, from, limit)?;
        self.1.set(self.1.get().saturating_add(rows.len()));
        Ok(rows)
    }
}

#[test]
fn the_keys_of_a_tenant_are_found_without_reading_those_of_others() {
    use crate::tenant::{ApiKey, KeyHash, KeyId};
    let mut state = MemoryState::default();
    for tenant in (0..100).map(TenantId) {
        state.put(
            Key::ApiKeyHash(tenant, KeyId([1; 8])),
            codec::encode(&KeyHash([1; 32])),
        );
    }
    let state = Counting(state, 0.into());
    assert_eq!(
        ApiKey::hashes_of(&state, TenantId(3), 1000).unwrap().len(),
        1
    );
    assert_eq!(state.1.get(), 1);
}

#[test]
fn a_scan_does_not_read_all_sessions_of_the_other_half() {
    let key = |region, slot| {
        Key::Session(
            TENANT,
            SessionId::new(
                RegionId::new(region).unwrap(),
                Slot::wrapping(slot),
                [1; 16],
            ),
        )
    };
    let keys = [1, 2]
        .into_iter()
        .flat_map(|region| (0..5000).map(move |slot| key(region, slot)));
    let state = Counting(
        MemoryState(keys.map(|key| (key, Bytes::new())).collect()),
        0.into(),
    );
    let view = OwnView {
        state,
        slots: SlotRange {
            first: 3000,
            end: 3001,
        },
    };
    let rows = view
        .scan(&Key::Session(TENANT, SessionId::FIRST), 3)
        .unwrap();
    assert_eq!(
        rows,
        [key(1, 3000), key(2, 3000)].map(|key| (key, Bytes::new()))
    );
    assert!(view.state.1.get() < 500, "{}", view.state.1.get());
}

#[test]
fn the_bytes_of_a_split_stay() {
    let (mut state, split) = (MemoryState::default(), split_at(6));
    let command = codec::encode(&Command::Split(SplitStep::Divide(split)));
    assert_eq!(
        hex::encode(command),
        "06 20 01 0001 0006 06fb0040".replace(' ', "")
    );
    divide(&mut state, split);
    finish(&mut state, SplitStep::Prune);
    let head = state.get(&Key::Head).unwrap().unwrap();
    assert_eq!(
        hex::encode(head),
        "06 ff 01010006 0200 0301 00 00 01 00".replace(' ', "")
    );
}
