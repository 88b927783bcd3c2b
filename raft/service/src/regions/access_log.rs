//! Finds out when a session should move to the region of its users. `moves/follow_user.rs` moves it.
//!
//! The leader of a session's shard keeps a score for the session and one other region, the candidate. A request from
//! the candidate adds 1. Any other request subtracts 2, also one from the home region. At 0, the next other region that
//! asks becomes the candidate. At [`MOVE_SCORE`], the session moves there. This is a cumulative sum test (Page,
//! "Continuous inspection schemes", 1954): the session follows a user who has moved, and stays where it is between two
//! users who ask equally often. The leader does not see what other nodes of its region read from their own replicas, so
//! it asks them before a move. The scores are in memory only: a new leader begins anew.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use model::id::{GroupId, NodeId, RegionId, SessionKey};
use model::lru::Lru;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::error::TryError;
use crate::node::local_node::LocalNode;
use crate::routing::router::query::NodeRequest;

/// The score at which a session moves.
const MOVE_SCORE: u32 = 12;
/// What a request from any region but the candidate subtracts.
const PENALTY: u32 = 2;
/// How long a node remembers that it served a session to a client of its own region.
const LOCAL_USE_TTL: Duration = Duration::from_secs(10);
/// A session stays if another node served it to a local client after the candidate's requests began, or less than this
/// time ago.
const MIN_REMOTE_USE: Duration = Duration::from_secs(1);
/// Sessions that have a score, at most.
const MAX_SESSIONS: usize = 100_000;
/// Moves that one round begins, at most.
const MAX_MOVES: usize = 16;

/// The region to which a session may move, and its score.
#[derive(Clone, Copy, Debug, Default)]
struct Candidate {
    region: Option<RegionId>,
    score: u32,
}

impl Candidate {
    /// Counts a request from another region, or from the home region (`None`). Returns whether the session should move
    /// to the other region.
    fn note(&mut self, from: Option<RegionId>) -> bool {
        if from.is_some() && (self.score == 0 || self.region == from) {
            self.region = from;
            self.score = self.score.saturating_add(1);
            return self.score >= MOVE_SCORE;
        }
        self.score = self.score.saturating_sub(PENALTY);
        false
    }
}

/// How one session is used, as far as this node knows.
#[derive(Clone, Copy, Debug, Default)]
struct SessionUsage {
    candidate: Candidate,
    /// When the candidate's requests began.
    since: Option<Instant>,
    /// When this node last served a client of its own region.
    near: Option<Instant>,
}

/// A move that is due, because the session has reached [`MOVE_SCORE`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PendingMove {
    pub(crate) to: RegionId,
    /// When its users began to ask from there.
    pub(crate) since: Instant,
}

#[derive(Default)]
struct State {
    uses: Lru<SessionKey, SessionUsage, MAX_SESSIONS>,
    pending: BTreeMap<SessionKey, PendingMove>,
    /// The regions of nodes, from the cluster map.
    regions: HashMap<NodeId, RegionId>,
}

/// From which regions each session is used.
#[derive(Default)]
pub(crate) struct AccessTracker(Mutex<State>);

impl AccessTracker {
    /// Notes a request from another region, or from the home region (`None`).
    fn note(&self, key: SessionKey, from: Option<RegionId>) {
        let mut known = self.0.lock();
        let uses = known.uses.get_or_insert_with(key, SessionUsage::default);
        let now = Instant::now();
        if from.is_none() {
            uses.near = Some(now);
        }
        if uses.candidate.score == 0 {
            uses.since = Some(now);
        }
        if uses.candidate.note(from)
            && let Some(to) = from
        {
            let since = uses.since.unwrap_or(now);
            uses.candidate = Candidate::default();
            if known.pending.len() < MAX_SESSIONS {
                known.pending.insert(key, PendingMove { to, since });
            }
        }
    }

    /// Milliseconds since this node last served the session to a client of its own region, at least 1. 0 if that was
    /// not within [`LOCAL_USE_TTL`].
    fn near(&self, key: SessionKey) -> u32 {
        let known = self.0.lock();
        let near = known.uses.peek(&key).and_then(|uses| uses.near);
        near.map(|at| at.elapsed())
            .filter(|ago| *ago < LOCAL_USE_TTL)
            .map_or(0, |ago| {
                u32::try_from(ago.as_millis()).unwrap_or(u32::MAX).max(1)
            })
    }

    /// Takes the next moves that are due, at most [`MAX_MOVES`].
    pub(crate) fn take(&self) -> Vec<(SessionKey, PendingMove)> {
        let mut known = self.0.lock();
        let mut taken = Vec::new();
        while taken.len() < MAX_MOVES
            && let Some(pending_move) = known.pending.pop_first()
        {
            taken.push(pending_move);
        }
        taken
    }
}

/// Notes from which regions sessions are used.
pub(crate) struct AccessLog {
    node: Arc<LocalNode>,
    pub(crate) access_tracker: AccessTracker,
}

impl AccessLog {
    pub(crate) fn new(node: &Arc<LocalNode>) -> Self {
        Self {
            node: Arc::clone(node),
            access_tracker: AccessTracker::default(),
        }
    }

    /// Notes that a client of this region is served by a replica on this node.
    pub(crate) fn note_local_use(&self, group: GroupId, key: SessionKey) {
        if let GroupId::Shard(home, _) = group
            && home == self.node.region
            && self.node.has_other_regions()
        {
            self.access_tracker.note(key, None);
        }
    }

    /// Notes that this node, as the leader, serves the client of another node.
    pub(crate) fn note_remote_use(&self, from: NodeId, key: SessionKey) {
        if self.node.has_other_regions() {
            let region = self.region_of(from);
            self.access_tracker
                .note(key, region.filter(|it| *it != self.node.region));
        }
    }

    pub(crate) fn region_of(&self, node: NodeId) -> Option<RegionId> {
        if let Some(region) = self.access_tracker.0.lock().regions.get(&node) {
            return Some(*region);
        }
        let edges = self.node.links().ok()?.directory.gateways().into_iter();
        let regions = edges.map(|edge| (edge.node, edge.region.0)).collect();
        let mut known = self.access_tracker.0.lock();
        known.regions = regions;
        known.regions.get(&node).copied()
    }
}

/// Whether a session stays where it is. `near`: another node served it to a local client so many milliseconds ago (0 if
/// not lately). `far`: for how long clients of another region have asked for it.
pub(crate) fn stays_in_place(near: u32, far: Duration) -> bool {
    near > 0 && Duration::from_millis(near.into()) < far.max(MIN_REMOTE_USE)
}

/// Answers how many milliseconds ago the node last served the session to a client of its region: at least 1, and 0 if it
/// did not lately. Version 0.1.0 answers 1 instead of a time.
#[derive(Encode, Decode)]
pub(crate) struct LastServed(pub(crate) SessionKey);

impl NodeRequest for LastServed {
    const NUMBER: u8 = 3;
    type Part = AccessLog;

    async fn answer(&self, log: &AccessLog) -> Result<u32, TryError> {
        Ok(log.access_tracker.near(self.0))
    }
}

#[cfg(test)]
mod tests {
    use model::id::{SessionId, TenantId};
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    fn region(number: u16) -> RegionId {
        RegionId::new(number).unwrap()
    }

    /// Where the session is after these requests, and how often it moved.
    fn after(home: u16, requests: impl Iterator<Item = u16>) -> (u16, usize) {
        let (mut home, mut moves, mut candidate) = (home, 0, Candidate::default());
        for from in requests {
            if candidate.note((from != home).then(|| region(from))) {
                (home, candidate) = (from, Candidate::default());
                moves += 1;
            }
        }
        (home, moves)
    }

    #[test]
    fn a_session_follows_a_user_who_moves_and_settles_between_two() {
        assert_eq!(after(1, [2; 11].into_iter()), (1, 0));
        assert_eq!(after(1, [2; 12].into_iter()), (2, 1));
        let in_turn = (0..10_000).map(|number| 1 + number % 2);
        assert_eq!(after(1, in_turn), (1, 0));
    }

    /// The former leader served the user before the journey. That is no reason for the session to stay.
    #[tokio::test(start_paused = true)]
    async fn what_a_node_served_before_the_user_left_keeps_no_session() {
        let key = SessionKey::new(TenantId(1), SessionId::from_bytes([1; 16]));
        let (led_before, leads) = (AccessTracker::default(), AccessTracker::default());
        led_before.note(key, None);
        for _ in 0..MOVE_SCORE {
            tokio::time::advance(Duration::from_millis(220)).await;
            leads.note(key, Some(region(2)));
        }
        let taken = leads.take();
        let [(_, pending_move)] = taken[..] else {
            panic!("one session should move: {taken:?}")
        };
        assert_eq!(pending_move.to, region(2));
        assert!(!stays_in_place(
            led_before.near(key),
            pending_move.since.elapsed()
        ));

        led_before.note(key, None);
        assert!(stays_in_place(
            led_before.near(key),
            pending_move.since.elapsed()
        ));
        tokio::time::advance(LOCAL_USE_TTL).await;
        assert!(!stays_in_place(
            led_before.near(key),
            pending_move.since.elapsed()
        ));
    }

    #[test]
    fn users_who_wander_at_random_do_not_make_sessions_swing() {
        let mut chance = StdRng::seed_from_u64(7);
        let (mut changes, mut moves) = (0_usize, 0_usize);
        for _ in 0..10_000 {
            let mut place = 1;
            let mut requests = Vec::new();
            for _ in 0..5 {
                let next = chance.random_range(1..=3);
                changes += usize::from(next != place);
                place = next;
                // One request in ten comes from an agent, somewhere.
                requests.extend((0..chance.random_range(1..200)).map(|_| {
                    match chance.random_ratio(1, 10) {
                        true => chance.random_range(1..=3),
                        false => place,
                    }
                }));
            }
            moves += after(1, requests.into_iter()).1;
        }
        assert!(
            moves * 10 <= changes * 12,
            "{moves} moves for {changes} changes of place"
        );
    }

    /// Round trips between three regions, and the time of a write in the home region, in milliseconds.
    const ROUND_TRIPS: [[u32; 3]; 3] = [[0, 80, 220], [80, 0, 150], [220, 150, 0]];
    const LOCAL_WRITE: u32 = 2;

    /// Compares this rule with an oracle that moves the session just before its user. Users make `stay` writes in each
    /// region on average, and every fiftieth write comes from an agent, somewhere. Returns the mean time of a write by
    /// the rule and by the oracle, and the moves for each change of region.
    fn compare_with_oracle(stay: usize) -> (f64, f64, f64) {
        let mut chance = StdRng::seed_from_u64(11);
        let (mut ours, mut oracles, mut writes) = (0_u64, 0_u64, 0_u32);
        let (mut moves, mut changes) = (0_u32, 0_u32);
        for _ in 0..10_000 {
            let (mut home, mut place, mut candidate) = (0, 0, Candidate::default());
            for _ in 0..4 {
                let next = chance.random_range(0..3);
                changes += u32::from(next != place);
                place = next;
                for _ in 0..chance.random_range(1..stay * 2) {
                    let from = match chance.random_ratio(1, 50) {
                        true => chance.random_range(0..3),
                        false => place,
                    };
                    writes += 1;
                    ours += u64::from(LOCAL_WRITE + ROUND_TRIPS[home][from]);
                    oracles += u64::from(LOCAL_WRITE + ROUND_TRIPS[place][from]);
                    let other = u16::try_from(from).expect("three");
                    if candidate.note((from != home).then(|| region(other))) {
                        (home, candidate) = (from, Candidate::default());
                        moves += 1;
                    }
                }
            }
        }
        let mean = |sum: u64| sum as f64 / f64::from(writes);
        (
            mean(ours),
            mean(oracles),
            f64::from(moves) / f64::from(changes),
        )
    }

    #[test]
    fn a_user_who_stays_for_a_thousand_writes_waits_little_longer_than_with_an_oracle() {
        for stay in [30, 100, 300, 1000, 3000] {
            let (ours, oracles, moves) = compare_with_oracle(stay);
            let ratio = ours / oracles;
            println!(
                "{stay} writes in a place: {ours:.1} ms, with an oracle {oracles:.1} ms ({ratio:.2} times), {moves:.2} moves for each change"
            );
            assert!(moves <= 1.2, "{moves}");
            assert!(stay < 1000 || ratio <= 1.5, "{ratio}");
        }
    }
}
