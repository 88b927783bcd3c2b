//! Tests each invariant with a healthy cluster and with one that violates it.

use std::collections::BTreeMap;
use std::time::Duration;

use model::id::{
    GroupId, NodeId, RegionId, RequestId, SessionId, ShardId, Slot, TenantId, Version,
};
use model::placement::ShardTable;
use model::state::Key;
use model::time::UnixMillis;
use raft::host::{ReplicaFacts, StateHash};
use storage::log::{LogId, Vote};

use super::ledger_exact::Ledger;
use super::split_shard::{Counts, SplitShard};
use super::{ClusterView, Invariant, ReplicaView, all};

type Entries = BTreeMap<u64, (LogId, u64)>;

/// A replica with made-up facts.
#[derive(Clone)]
struct TestReplica {
    node: u64,
    facts: ReplicaFacts,
    entries: Entries,
    state: Option<StateHash>,
    split: Option<SplitShard>,
}

fn group() -> GroupId {
    GroupId::Shard(RegionId::new(1).unwrap(), ShardId(0))
}

const fn id(term: u64, index: u64) -> LogId {
    LogId {
        term,
        node: term,
        index,
    }
}

/// A replica with one entry for each given term, all of them committed and applied.
fn replica(node: u64, terms: &[u64]) -> TestReplica {
    let ids: Vec<LogId> = (1..)
        .zip(terms)
        .map(|(index, term)| id(*term, index))
        .collect();
    let mut facts = ReplicaFacts::new(group());
    facts.log.last = ids.last().copied();
    facts.committed = facts.log.last;
    facts.applied = facts.log.last;
    TestReplica {
        node,
        facts,
        entries: ids
            .iter()
            .map(|id| (id.index, (*id, id.term * 100 + id.index)))
            .collect(),
        state: None,
        split: None,
    }
}

/// Checks all invariants at these moments. Returns the id of the first one that is violated.
fn broken(moments: &[&[TestReplica]]) -> Option<&'static str> {
    let mut invariants = all();
    for (at, moment) in (0..).step_by(20).zip(moments) {
        let views = moment.iter().map(|one| ReplicaView {
            node: NodeId(one.node),
            incarnation: 1,
            replica: &one.facts,
            entries: &one.entries,
            changed: Some(1),
            state: one.state.clone(),
            split: one.split.clone(),
        });
        let mut moment = ClusterView {
            at: Duration::from_millis(at),
            founded_shards: 1,
            replicas: BTreeMap::new(),
        };
        for view in views {
            moment
                .replicas
                .entry(view.replica.group)
                .or_default()
                .push(view);
        }
        let mut found = invariants
            .iter_mut()
            .map(|it: &mut Box<dyn Invariant>| it.check(&moment));
        if let Some(violation) = found.find_map(Result::err) {
            return Some(violation.id);
        }
    }
    None
}

#[test]
fn a_healthy_cluster_violates_nothing() {
    let mut leader = replica(2, &[1, 1, 2]);
    leader.facts.leads = Some((2, 2));
    leader.facts.has_lease = true;
    let mut behind = replica(1, &[1, 1]);
    behind.facts.applied = Some(id(1, 1));
    let first = [leader.clone(), behind];
    let second = [leader, replica(1, &[1, 1, 2])];
    assert_eq!(broken(&[&first, &second]), None);
}

#[test]
fn two_leases_and_a_foreign_leadership_break_election_safety() {
    let (mut one, mut other) = (replica(1, &[1]), replica(2, &[1]));
    one.facts.has_lease = true;
    other.facts.has_lease = true;
    assert_eq!(
        broken(&[&[one.clone(), other]]),
        Some("I-1 election safety")
    );
    one.facts.leads = Some((1, 2));
    assert_eq!(broken(&[&[one]]), Some("I-1 election safety"));
}

#[test]
fn logs_that_agree_after_a_difference_break_log_matching() {
    let uncommitted = |node, terms: &[u64]| {
        let mut one = replica(node, terms);
        (one.facts.committed, one.facts.applied) = (None, None);
        one
    };
    let moment = [uncommitted(1, &[1, 1, 3]), uncommitted(2, &[1, 2, 3])];
    assert_eq!(broken(&[&moment]), Some("I-2 log matching"));
    // Two different entries with the same id.
    let mut other = uncommitted(2, &[1]);
    other.entries.insert(1, (id(1, 1), 7));
    let moment = [uncommitted(1, &[1]), other];
    assert_eq!(broken(&[&moment]), Some("I-2 log matching"));
}

#[test]
fn a_leader_without_a_committed_entry_breaks_leader_completeness() {
    let mut leader = replica(3, &[1]);
    leader.facts.leads = Some((3, 3));
    let moment = [replica(1, &[1, 1]), leader];
    assert_eq!(broken(&[&moment]), Some("I-3 leader completeness"));
}

#[test]
fn different_applied_entries_break_state_machine_safety() {
    let applied = |node, terms: &[u64]| {
        let mut one = replica(node, terms);
        one.facts.committed = None;
        one
    };
    let moment = [applied(1, &[1, 1]), applied(2, &[1, 2])];
    assert_eq!(broken(&[&moment]), Some("I-4 state machine safety"));
}

#[test]
fn a_committed_entry_that_changes_or_vanishes_breaks_its_immutability() {
    let known = |terms: &[u64]| {
        let mut one = replica(1, terms);
        one.facts.applied = None;
        one
    };
    let mut shorter = known(&[1]);
    shorter.facts.committed = Some(id(1, 2));
    let moments: [&[TestReplica]; 2] = [&[known(&[1, 1])], &[shorter]];
    assert_eq!(broken(&moments), Some("I-5 committed is immutable"));
    let moments: [&[TestReplica]; 2] = [&[known(&[1, 1])], &[known(&[1, 2])]];
    assert_eq!(broken(&moments), Some("I-5 committed is immutable"));
}

#[test]
fn numbers_that_go_back_while_a_node_runs_break_monotony() {
    let at = |term, log_time| {
        let mut one = replica(1, &[1, 1]);
        one.facts.vote = Some(Vote {
            term,
            node: 1,
            committed: true,
        });
        one.facts.log_time = UnixMillis(log_time);
        one
    };
    for (before, after) in [(at(3, 5), at(2, 5)), (at(3, 5), at(3, 4))] {
        let moments: [&[TestReplica]; 2] = [&[before], &[after]];
        assert_eq!(broken(&moments), Some("I-6 monotonic"));
    }
    let mut ahead = replica(1, &[1]);
    ahead.facts.applied = Some(id(1, 2));
    assert_eq!(broken(&[&[ahead.clone()]]), Some("I-6 monotonic"));
    ahead.facts.installed = ahead.facts.applied;
    let whole = replica(1, &[1, 1]);
    let moments: [&[TestReplica]; 2] = [&[ahead.clone()], &[whole]];
    assert_eq!(broken(&moments), None, "a snapshot is being installed");
    let moments: [&[TestReplica]; 2] = [&[ahead.clone()], &[ahead]];
    assert_eq!(broken(&moments), Some("I-6 monotonic"));
}

#[test]
fn a_replica_that_returns_begins_again_with_all_but_its_term() {
    let at = |terms: &[u64], term, departed_at| {
        let mut one = replica(1, terms);
        one.facts.vote = Some(Vote {
            term,
            node: 1,
            committed: false,
        });
        one.facts.departed_at = departed_at;
        one
    };
    let after = |later| broken(&[&[at(&[1, 1, 1], 3, 0)], &[later]]);
    assert_eq!(after(at(&[1], 3, 4)), None);
    assert_eq!(after(at(&[1], 2, 4)), Some("I-6 monotonic"));
    assert_eq!(after(at(&[1], 3, 0)), Some("I-6 monotonic"));
    assert_eq!(after(at(&[2], 3, 4)), Some("I-4 state machine safety"));
}

#[test]
fn another_state_after_the_same_entry_breaks_equal_state() {
    let with = |node, hash| {
        let mut one = replica(node, &[1]);
        one.state = Some(StateHash {
            applied: one.facts.applied,
            hash,
            sessions: Vec::new(),
        });
        one
    };
    assert_eq!(broken(&[&[with(1, 7), with(2, 7)]]), None);
    assert_eq!(
        broken(&[&[with(1, 7), with(2, 8)]]),
        Some("I-7 equal state")
    );
}

#[test]
fn a_session_in_a_wrong_shard_is_found() {
    let last = Slot::wrapping(Slot::COUNT - 1);
    let session = SessionId::new(RegionId::new(1).unwrap(), last, [1; 16]);
    let mut one = replica(1, &[1]);
    one.state = Some(StateHash {
        applied: one.facts.applied,
        hash: 1,
        sessions: vec![session],
    });
    let (facts, entries) = (&one.facts, &one.entries);
    let seen = ReplicaView {
        node: NodeId(1),
        incarnation: 1,
        replica: facts,
        entries,
        changed: None,
        state: one.state.clone(),
        split: None,
    };
    let mut moment = ClusterView {
        at: Duration::ZERO,
        founded_shards: 1,
        replicas: BTreeMap::from([(group(), vec![seen])]),
    };
    let mut home = super::one_shard::OneShard::default();
    assert!(home.check(&moment).is_ok(), "there is only one shard");
    moment.founded_shards = 2;
    assert!(
        home.check(&moment).is_err(),
        "the slot belongs to the second shard"
    );
}

/// The parent and the child of the first split, each with an empty state. The child has its first state and no entry.
fn halves() -> [TestReplica; 2] {
    let split = ShardTable::new(1).halve(ShardId(0)).unwrap();
    let (mut parent, mut child) = (replica(1, &[1, 1]), replica(1, &[]));
    let birth = Some(id(0, 1));
    child.facts.group = GroupId::Shard(RegionId::new(1).unwrap(), split.child);
    (
        child.facts.applied,
        child.facts.log.last,
        child.facts.log.purged,
    ) = (birth, birth, birth);
    for (half, slots) in [(&mut parent, split.kept), (&mut child, split.given)] {
        half.state = Some(StateHash {
            applied: half.facts.applied,
            hash: 1,
            sessions: Vec::new(),
        });
        half.split = Some(SplitShard {
            slots,
            is_pruning: false,
            foreign_row: None,
            counted: BTreeMap::new(),
            stored: BTreeMap::new(),
        });
    }
    [parent, child]
}

#[test]
fn a_half_may_have_rows_of_the_other_only_while_it_prunes() {
    for (is_pruning, expected) in [(true, None), (false, Some("I-8 one shard"))] {
        let mut moment = halves();
        let child = moment[1].split.as_mut().unwrap();
        child.foreign_row = Some(Key::Body(TenantId(1), SessionId::FIRST));
        child.is_pruning = is_pruning;
        assert_eq!(broken(&[&moment]), expected);
    }
}

#[test]
fn a_leader_that_serves_the_slots_of_its_child_is_found() {
    let mut moment = halves();
    moment[0].facts.has_lease = true;
    assert_eq!(broken(&[&moment, &moment]), None);
    moment[0].split = None;
    assert_eq!(broken(&[&moment, &moment]), Some("I-8 one shard"));
    moment[0].facts.log.last = Some(id(1, 3));
    assert_eq!(
        broken(&[&moment, &moment]),
        None,
        "it has yet to apply the split"
    );
}

#[test]
fn a_counter_that_differs_from_the_rows_of_its_half_is_found() {
    let with = |counted: Option<u64>, stored: Option<u64>| {
        let of = |live| {
            (
                TenantId(1),
                Counts {
                    live,
                    ..Counts::default()
                },
            )
        };
        let mut moment = halves();
        let child = moment[1].split.as_mut().unwrap();
        child.counted.extend(counted.map(of));
        child.stored.extend(stored.map(of));
        broken(&[&moment])
    };
    assert_eq!((with(Some(2), Some(2)), with(None, Some(0))), (None, None));
    for (counted, stored) in [(Some(2), Some(3)), (Some(2), None), (None, Some(1))] {
        assert_eq!(with(counted, stored), Some("I-11 exact counters"));
    }
}

#[test]
fn contradictions_in_a_ledger_are_found() {
    let session = SessionId::from_bytes([1; 16]);
    let version = |revision| Version { epoch: 1, revision };
    let conflict = |acts: &[(u64, u8)]| {
        let mut ledger = Ledger::default();
        for (revision, request) in acts {
            ledger.applied(session, version(*revision), RequestId([*request; 16]));
        }
        ledger.conflict
    };
    assert_eq!(
        conflict(&[(1, 1), (2, 2), (2, 2)]),
        None,
        "two replicas report the same event"
    );
    assert!(conflict(&[(1, 1), (1, 2)]).is_some(), "two requests");
    assert!(conflict(&[(1, 1), (2, 1)]).is_some(), "applied twice");
    assert!(
        conflict(&[(1, 1), (3, 2)]).is_some(),
        "one revision is missing"
    );
    let mut ledger = Ledger::default();
    ledger.deletion_applied(session, version(3));
    ledger.deletion_applied(session, version(4));
    assert!(ledger.conflict.is_some(), "deleted twice");
}
