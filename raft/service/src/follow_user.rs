//! Moves sessions to the region of their users.
//!
//! The leader of a session's shard keeps a score for the session and one other region, the candidate. A request from
//! the candidate adds 1. Any other request subtracts 2, also one from the home region. At 0, the next other region that
//! asks becomes the candidate. At [`MOVE_SCORE`], the session moves there. This is a cumulative sum test (Page,
//! "Continuous inspection schemes", 1954): the session follows a user who has moved, and stays where it is between two
//! users who ask equally often. The leader does not see what other nodes of its region read from their own replicas, so
//! it asks them before a move. The scores are in memory only: a new leader begins anew.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use futures::future::join_all;
use model::id::{GroupId, NodeId, RegionId, SessionKey, TenantId};
use model::meta::tenants;
use model::tenant::Plans;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::Inner;
use crate::error::TryError;
use crate::moves::MoveRequest;
use crate::wire::NodeRequest;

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
/// Time between two rounds.
const ROUND_INTERVAL: Duration = Duration::from_millis(250);
/// Timeout for one move.
const MOVE_TIMEOUT: Duration = Duration::from_secs(10);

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
struct PendingMove {
    to: RegionId,
    /// When its users began to ask from there.
    since: Instant,
}

#[derive(Default)]
struct State {
    uses: HashMap<SessionKey, SessionUsage>,
    pending: BTreeMap<SessionKey, PendingMove>,
    /// The regions of nodes, from the cluster map.
    regions: HashMap<NodeId, RegionId>,
}

/// From which regions each session is used.
#[derive(Default)]
pub(super) struct AccessTracker(Mutex<State>);

impl AccessTracker {
    /// Notes a request from another region, or from the home region (`None`).
    fn note(&self, key: SessionKey, from: Option<RegionId>) {
        let mut known = self.0.lock();
        if known.uses.len() >= MAX_SESSIONS && !known.uses.contains_key(&key) {
            known.uses.clear();
        }
        let uses = known.uses.entry(key).or_default();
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
        let near = known.uses.get(&key).and_then(|uses| uses.near);
        near.map(|at| at.elapsed())
            .filter(|ago| *ago < LOCAL_USE_TTL)
            .map_or(0, |ago| {
                u32::try_from(ago.as_millis()).unwrap_or(u32::MAX).max(1)
            })
    }

    /// Takes the next moves that are due, at most [`MAX_MOVES`].
    fn take(&self) -> Vec<(SessionKey, PendingMove)> {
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

impl Inner {
    /// Notes that a client of this region is served by a replica on this node.
    pub(super) fn note_local_use(&self, group: GroupId, key: SessionKey) {
        if let GroupId::Shard(home, _) = group
            && home == self.region
            && self.has_other_regions()
        {
            self.access_tracker.note(key, None);
        }
    }

    /// Notes that this node, as the leader, serves the client of another node.
    pub(super) fn note_remote_use(&self, from: NodeId, key: SessionKey) {
        if self.has_other_regions() {
            let region = self.region_of(from);
            self.access_tracker
                .note(key, region.filter(|it| *it != self.region));
        }
    }

    /// Milliseconds since this node last served the session to a client of its own region, at least 1. 0 if that was
    /// not within [`LOCAL_USE_TTL`].
    pub(super) fn last_local_use(&self, key: SessionKey) -> u32 {
        self.access_tracker.near(key)
    }

    pub(super) fn has_other_regions(&self) -> bool {
        let links = self.links.read();
        links
            .as_ref()
            .is_some_and(|links| links.directory.has_other_regions())
    }

    pub(super) fn region_of(&self, node: NodeId) -> Option<RegionId> {
        if let Some(region) = self.access_tracker.0.lock().regions.get(&node) {
            return Some(*region);
        }
        let edges = self.links().ok()?.directory.gateways().into_iter();
        let regions = edges.map(|edge| (edge.node, edge.region.0)).collect();
        let mut known = self.access_tracker.0.lock();
        known.regions = regions;
        known.regions.get(&node).copied()
    }

    /// Moves sessions to the regions of their users, until the service is closed.
    pub(super) async fn follow_users(&self) {
        loop {
            tokio::select! {
                biased;
                () = self.closed.cancelled() => return,
                () = tokio::time::sleep(ROUND_INTERVAL) => {}
            }
            self.follow_round().await;
        }
    }

    async fn follow_round(&self) {
        let moves = self
            .access_tracker
            .take()
            .into_iter()
            .map(|(key, pending_move)| async move {
                let (to, since) = (pending_move.to, pending_move.since);
                let request = MoveRequest {
                    tenant: key.tenant,
                    session: key.session,
                    to,
                };
                if self.may_follow(key.tenant, to).unwrap_or(false)
                    && !self.is_used_locally(key, since).await
                {
                    match self.relocate(request, Instant::now() + MOVE_TIMEOUT).await {
                        Ok(_) => tracing::info!(to = %to.get(), "a session has followed its user"),
                        Err(error) => tracing::info!(%error, "a session could not follow its user"),
                    }
                }
            });
        join_all(moves).await;
    }

    /// Whether a session may follow its user to a region. It stays if the tenant's number of sessions is limited,
    /// because they are counted where they are. The region must be permitted for the tenant, and must accept sessions.
    fn may_follow(&self, tenant: TenantId, to: RegionId) -> Result<bool, TryError> {
        if !self.accepts_sessions(to) {
            return Ok(false);
        }
        self.read_meta(|view| {
            let (tenant, plans) = (tenants::load(view, tenant)?, Plans::load(view)?);
            Ok(tenant.is_some_and(|tenant| {
                tenant.limits(&plans).live_sessions.is_none() && tenant.residency.allows(to)
            }))
        })
    }

    /// Whether another node of this region has served the session to a local client since the remote requests began.
    /// Earlier requests do not count: that node may have led the shard while the user was still here.
    async fn is_used_locally(&self, key: SessionKey, since: Instant) -> bool {
        let Ok(links) = self.links() else {
            return false;
        };
        let Ok(group) = Self::group_in_region(&links, key.session, self.region) else {
            return false;
        };
        let me = links.directory.me();
        let others = links.directory.replicas(group).into_iter();
        let asked = others
            .filter(|node| *node != me)
            .map(|node| self.request_node(node, NodeRequest::LastServed(key.tenant, key.session)));
        let answers = join_all(asked).await;
        answers
            .into_iter()
            .flatten()
            .any(|near| stays_in_place(near, since.elapsed()))
    }
}

/// Whether a session stays where it is. `near`: another node served it to a local client so many milliseconds ago (0 if
/// not lately). `far`: for how long clients of another region have asked for it.
fn stays_in_place(near: u32, far: Duration) -> bool {
    near > 0 && Duration::from_millis(near.into()) < far.max(MIN_REMOTE_USE)
}

#[cfg(test)]
mod tests {
    use model::id::SessionId;
    use rand::rngs::StdRng;
    use rand::{Rng as _, SeedableRng as _};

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
