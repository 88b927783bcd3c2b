//! A model of three regions with copies of each other's sessions. One of them can be lost and return.
#![expect(
    clippy::indexing_slicing,
    clippy::arithmetic_side_effects,
    clippy::wildcard_enum_match_arm,
    reason = "a test that is wrong may panic"
)]

use super::*;
use crate::id::ShardId;
use crate::tenant::ReplicationKind;

pub(super) const SHARD: ShardId = ShardId(0);

pub(super) fn region(index: usize) -> RegionId {
    RegionId::new(7 + u16::try_from(index).expect("small")).expect("in range")
}

fn index(region: RegionId) -> usize {
    usize::from(region.get()) - 7
}

pub(super) struct World {
    pub(super) shards: Vec<Shard>,
    /// Batches that may arrive again.
    pub(super) old: Vec<(usize, FeedBatch)>,
    /// The region that is lost now.
    pub(super) lost: Option<usize>,
    losses: u32,
    /// Locks that lived at this time survive a loss.
    pub(super) locks_since: Option<UnixMillis>,
    /// Acknowledged writes: session, version, and text or `None` for a deletion.
    acknowledged: Vec<(SessionId, Version, Option<u64>)>,
    next: u64,
}

pub(super) fn policy() -> Policy {
    Policy {
        replication_kind: ReplicationKind::Leased,
        ..Policy::default()
    }
}

impl World {
    pub(super) fn new() -> Self {
        let mut shards = vec![shard(), shard(), shard()];
        (shards[1].requests, shards[2].requests) = (80, 160);
        Self {
            shards,
            old: Vec::new(),
            lost: None,
            losses: 0,
            locks_since: None,
            acknowledged: Vec::new(),
            next: 0,
        }
    }

    /// A world with one session, which lives in the first region.
    pub(super) fn with_session() -> (Self, SessionId) {
        let mut world = Self::new();
        world.create(0, 1);
        (world, Self::session(0, 1))
    }

    pub(super) fn session(at: usize, number: u8) -> SessionId {
        SessionId::new(region(at), Slot::wrapping(5), [number; 16])
    }

    fn homes(&self, session: SessionId) -> Vec<(usize, Live)> {
        let homes = (0..3).filter_map(|at| match self.shards[at].record(session) {
            Some(Record::Live(live)) => Some((at, live)),
            _ => None,
        });
        homes.collect()
    }

    /// The region that serves a session. A lost region serves nothing.
    pub(super) fn home(&self, session: SessionId) -> Option<(usize, Live)> {
        let homes = self.homes(session).into_iter();
        let mut serving = homes.filter(|(at, _)| Some(*at) != self.lost);
        let home = serving.next();
        assert!(serving.next().is_none(), "two regions serve it");
        home
    }

    /// A body with this text. Every third one has a chunk.
    fn content(&mut self, at: usize, text: u64) -> Content {
        let mut content = content("");
        let text = Blob(Bytes::from(text.to_string()));
        content.body = if self.next.is_multiple_of(3) {
            let chunk = u8::try_from(self.next % 200).expect("small");
            self.shards[at].put_chunk(chunk);
            Body::Chunked {
                manifest: text,
                chunks: vec![ChunkId([chunk; 16])],
            }
        } else {
            Body::Inline(text)
        };
        content
    }

    pub(super) fn create(&mut self, at: usize, number: u8) {
        let session = Self::session(at, number);
        if self.lost == Some(at) || self.shards[at].record(session).is_some() {
            return;
        }
        self.next += 1;
        let text = self.next;
        let content = self.content(at, text);
        let create = self.shards[at].create_command(session, content, policy());
        let created = self.shards[at].apply(create);
        assert_written(&created);
        self.acknowledged
            .push((session, Version::FIRST, Some(text)));
    }

    pub(super) fn write(&mut self, session: SessionId) {
        let Some((at, live)) = self.home(session).filter(|(_, it)| it.moving.is_none()) else {
            return;
        };
        self.next += 1;
        let text = self.next;
        let content = self.content(at, text);
        let written = self.shards[at].update_with(session, live.version, content, policy());
        let Outcome::Written { version, .. } = written else {
            panic!("{written:?}")
        };
        self.acknowledge(session, version, Some(text));
    }

    /// Notes a write, and asserts that its version was not used before.
    fn acknowledge(&mut self, session: SessionId, version: Version, text: Option<u64>) {
        let mut same = self.acknowledged.iter();
        assert!(
            !same.any(|it| (it.0, it.1) == (session, version)),
            "{version} was given before"
        );
        self.acknowledged.push((session, version, text));
    }

    pub(super) fn delete(&mut self, session: SessionId) {
        if let Some((at, live)) = self.home(session).filter(|(_, it)| it.moving.is_none()) {
            let deleted = self.shards[at].delete(session);
            assert!(matches!(deleted, Outcome::Deleted { .. }));
            self.acknowledge(session, live.version.next(), None);
        }
    }

    /// Sends changes like a shard's leader, at most `limit` at a time.
    pub(super) fn stream(&mut self, from: usize, to: usize, limit: usize) -> bool {
        let source = (region(from), SHARD);
        let (here, there) = (&self.shards[from].state, &self.shards[to].state);
        let stream = FeedProgress::load(there, source.0, source.1).expect("reads");
        let rows = feed_entries(here, stream.received_upto, limit).expect("reads");
        let head = ShardHead::load(here).expect("reads");
        let whole = rows.len() < limit;
        let last = rows.last().map_or(head.changes, |(number, _)| *number);
        let sessions = rows.into_iter().filter_map(|(number, key)| {
            let sent = feed_update(here, number, key, region(to)).expect("reads");
            sent.map(|sent| (key.tenant, key.session, sent))
        });
        let batch = FeedBatch {
            from: source,
            round: stream.round.max(1),
            after: stream.received_upto,
            upto: if whole { head.changes } else { last },
            at: head.log_time,
            is_complete: whole,
            sessions: sessions.collect(),
        };
        let moved = batch.upto > stream.received_upto;
        let batch = self.with_good_versions(from, to, batch);
        self.take(to, batch.clone());
        self.old.push((to, batch));
        moved
    }

    pub(super) fn take(&mut self, to: usize, batch: FeedBatch) {
        let command = Command::Replicate(ReplicationStep::ApplyBatch(Box::new(batch)));
        match self.shards[to].apply(command.clone()) {
            Outcome::Rejected(Rejection::ChunksMissing(chunks)) => {
                for chunk in chunks {
                    self.shards[to].put_chunk(chunk.0[0]);
                }
                let again = self.shards[to].apply(command);
                assert!(matches!(again, Outcome::FeedReceived { .. }), "{again:?}");
            }
            outcome => assert!(
                matches!(outcome, Outcome::FeedReceived { .. }),
                "{outcome:?}"
            ),
        }
    }

    pub(super) fn stream_all(&mut self, from: usize, to: usize) {
        while self.stream(from, to, 3) {}
    }

    fn successor(&self, from: usize) -> usize {
        let next = (from + 1) % 3;
        match self.lost == Some(next) {
            true => (from + 2) % 3,
            false => next,
        }
    }

    /// Moves a session, but stops after `steps` of three steps. If steps are missing, the old region is lost then. The
    /// old region sends the pointer to its successor before the new region serves the session.
    pub(super) fn relocate(&mut self, session: SessionId, to: usize, steps: usize) {
        let Some((from, _)) = self.home(session) else {
            return;
        };
        if from == to || self.lost == Some(to) || (self.lost.is_some() && steps < 3) {
            return;
        }
        let step = |step| Command::Move(TENANT, session, step);
        let frozen = self.shards[from].apply(step(MoveStep::Prepare(region(to))));
        let Outcome::Prepared(moving) = frozen else {
            // An earlier move has left it prepared.
            return;
        };
        let arrival = prepared_transfer(&self.shards[from].state, SessionKey::new(TENANT, session))
            .expect("reads");
        let arrival = arrival.expect("it is frozen");
        for chunk in arrival.chunks() {
            self.shards[to].put_chunk(chunk.0[0]);
        }
        let moves = [
            (to, MoveStep::Stage(Box::new(arrival))),
            (from, MoveStep::Commit(moving.epoch)),
            (to, MoveStep::Activate(moving.epoch)),
        ];
        for (at, next) in moves.into_iter().take(steps) {
            if matches!(next, MoveStep::Activate(_)) {
                self.stream_all(from, self.successor(from));
            }
            let is_first = matches!(next, MoveStep::Stage(_));
            let done = self.shards[at].apply(step(next));
            if is_first && done == Outcome::Rejected(Rejection::Moving) {
                // The region must first replace what it has from a lost branch.
                self.shards[from].apply(step(MoveStep::Abort(moving.epoch)));
                return;
            }
            assert!(matches!(done, Outcome::Done { .. }), "{done:?}");
        }
        if steps < 3 {
            self.lose(from);
        }
    }

    /// Ends the moves of staged sessions, as their old region or its successor has decided.
    fn settle_arrivals(&mut self, at: usize) {
        for (tenant, session, arrival) in
            staged_sessions(&self.shards[at].state, FIRST_KEY, 100).expect("reads")
        {
            let (key, epoch) = (SessionKey { tenant, session }, arrival.moving.epoch);
            let step = |step| Command::Move(tenant, session, step);
            let old = index(arrival.from);
            let is_lost = self.lost == Some(old);
            let asked = if is_lost { self.successor(old) } else { old };
            assert!(!is_lost || asked != at, "it was taken over");
            let seen = Location::of(&self.shards[asked].state, key).expect("reads");
            let abandon = |known_epoch| FailoverStep::AbandonMove {
                session_key: key,
                epoch,
                location: Moved {
                    home: region(asked),
                    epoch: known_epoch,
                    since: START,
                    change: None,
                },
            };
            match seen {
                Location::Moved(away) if (away.home, away.epoch) == (region(at), epoch) => {
                    self.shards[at].apply(step(MoveStep::Activate(epoch)));
                }
                Location::Here(_, Some(moving)) if !is_lost && moving.epoch == epoch => {}
                Location::Here(lives, _) if is_lost => {
                    self.failover(at, abandon(lives));
                }
                Location::Deleted(Some(ended))
                    if is_lost && ended.epoch > arrival.live.version.epoch =>
                {
                    self.failover(at, abandon(ended.epoch));
                }
                Location::Deleted(Some(ended))
                    if is_lost && ended.epoch == arrival.live.version.epoch =>
                {
                    self.shards[at].apply(step(MoveStep::Discard(epoch)));
                }
                Location::Deleted(Some(_)) | Location::Unknown if is_lost => {
                    let promote = self.promote(old, at, vec![key]);
                    self.failover(at, promote);
                }
                _ => {
                    self.shards[at].apply(step(MoveStep::Discard(epoch)));
                }
            }
        }
    }

    fn promote(&self, from: usize, to: usize, sessions: Vec<SessionKey>) -> FailoverStep {
        FailoverStep::Promote {
            from: region(from),
            loss: self.losses,
            home: region(to),
            number: self.losses,
            locks_since: Added(self.locks_since),
            all: false,
            sessions,
        }
    }

    pub(super) fn failover(&mut self, at: usize, step: FailoverStep) -> Outcome {
        let command = Command::Replicate(ReplicationStep::Failover(Box::new(step)));
        self.shards[at].apply(command)
    }

    /// Loses a region with all changes that it has not sent. The next one takes over.
    pub(super) fn lose(&mut self, from: usize) {
        if self.lost.is_some() {
            return;
        }
        self.lost = Some(from);
        self.losses += 1;
        let (to, loss) = (self.successor(from), self.losses);
        // First, the successor receives the changes of the third region.
        self.stream_all(3 - from - to, to);
        let all = (0..3)
            .flat_map(|at| (0..3).map(move |it| SessionKey::new(TENANT, Self::session(at, it))));
        let promote = self.promote(from, to, all.collect());
        self.failover(to, promote.clone());
        self.settle_arrivals(3 - from - to);
        for at in [to, 3 - from - to] {
            self.failover(at, FailoverStep::TakeoverCompleted(region(from), loss));
        }
        let late = self.failover(to, promote);
        assert_done(&late, 0);
    }

    /// The lost region receives all changes of the others before it serves anything.
    pub(super) fn bring_back(&mut self) {
        if let Some(back) = self.lost {
            for other in (0..3).filter(|other| *other != back) {
                self.stream_all(other, back);
            }
            self.lost = None;
        }
    }

    /// Sends conflicts to the home regions of their sessions.
    fn tell_conflicts(&mut self) {
        for at in 0..3 {
            let first = (TenantId(0), SessionId::from_bytes([0; 16]), version(0));
            for (session_key, version, conflict) in
                conflicts(&self.shards[at].state, first.0, first.1, first.2, 1000).expect("reads")
            {
                let home = match self.shards[at].record(session_key.session) {
                    Some(Record::Replica(copied)) => index(copied.pointer.home),
                    Some(Record::Tombstone(ended)) if ended.deleted_in.is_some() => {
                        index(ended.deleted_in.expect("it has one"))
                    }
                    _ => continue,
                };
                if home == at {
                    continue;
                }
                let body = conflict.content.as_ref().map(|(_, body)| body.clone());
                for chunk in body.iter().flat_map(Body::chunks) {
                    self.shards[home].put_chunk(chunk.0[0]);
                }
                let add = FailoverStep::AddConflict {
                    session_key,
                    version,
                    conflict: Box::new(conflict),
                    key: Blob(Bytes::from_static(b"key")),
                };
                let told = self.failover(home, add);
                if matches!(told, Outcome::Rejected(Rejection::Moved(_))) {
                    // The session has moved again, and this region does not know it yet.
                    continue;
                }
                assert!(matches!(told, Outcome::Done { .. }), "{told:?}");
                self.failover(at, FailoverStep::ConflictSent(session_key, version));
            }
        }
    }

    pub(super) fn settle(&mut self) {
        self.bring_back();
        for shard in &mut self.shards {
            shard.sweep_after(crate::limits::PREPARE_TIMEOUT);
        }
        (0..3).for_each(|at| self.settle_arrivals(at));
        for _ in 0..4 {
            for (from, to) in [(0, 1), (1, 2), (2, 0), (0, 2), (2, 1), (1, 0)] {
                self.stream_all(from, to);
            }
            self.tell_conflicts();
        }
    }

    /// The text of a session or copy in a region.
    pub(super) fn text(&self, at: usize, session: SessionId) -> Option<u64> {
        let body = current_body(&self.shards[at].state, SessionKey::new(TENANT, session));
        body.expect("reads").as_ref().map(number)
    }

    pub(super) fn check(&self, session: SessionId) {
        let homes = self.homes(session);
        assert!(homes.len() <= 1, "it lives in two regions");
        let own = self.acknowledged.iter().filter(|it| it.0 == session);
        let own: Vec<_> = own.collect();
        let Some(home) = homes.first() else {
            let known = (0..3).any(|at| self.shards[at].record(session).is_some());
            assert!(own.is_empty() || known);
            return;
        };
        let (at, live) = home;
        let branches = &live.lost_branches;
        let is_lost = |version| branches.iter().any(|it| it.contains(version));
        let last = own.iter().rfind(|it| !is_lost(it.1)).expect("it was made");
        assert_eq!(
            self.text(*at, session),
            last.2,
            "the last text that was not lost"
        );
        let conflicts = self.shards[*at].conflicts(session);
        for (_, version, text) in own.iter().filter(|it| is_lost(it.1)) {
            let later = conflicts.iter().find(|(known, _)| {
                known.epoch >= version.epoch && known.revision >= version.revision
            });
            let (known, conflict) = later.expect("a lost write is a conflict");
            let body = conflict.content.as_ref().map(|(_, body)| number(body));
            assert!(known != version || body == *text, "{conflict:?}");
        }
        for other in (0..3).filter(|other| other != at) {
            let Some(Record::Replica(copied)) = self.shards[other].record(session) else {
                panic!("no copy in {other}")
            };
            assert_eq!(copied.pointer.home, region(*at));
            assert_eq!(copied.live.version, live.version);
            assert_eq!(self.text(other, session), last.2);
        }
    }
}

fn number(body: &Body) -> u64 {
    let (Body::Inline(text)
    | Body::Delta { delta: text, .. }
    | Body::Chunked { manifest: text, .. }) = body;
    let text = std::str::from_utf8(&text.0).expect("digits");
    text.parse().expect("a number")
}
