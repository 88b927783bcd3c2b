//! Tests moves between three regions. Their drivers stop anywhere and continue at any time, with writes, deletions and
//! pauses between the steps.
#![expect(
    clippy::indexing_slicing,
    clippy::arithmetic_side_effects,
    clippy::wildcard_enum_match_arm,
    reason = "a test that is wrong may panic"
)]

use proptest::prelude::*;

use super::*;
use crate::limits::PREPARE_TIMEOUT;

const SESSION: SessionKey = SessionKey::new(TENANT, SessionId::from_bytes([0x1C; 16]));

/// The progress of a move's driver.
#[derive(Clone, Debug)]
struct Drive {
    from: usize,
    arrival: SessionTransfer,
    done: u8,
}

struct World {
    shards: Vec<Shard>,
    drives: Vec<Drive>,
    /// The last written text; `None` if the session was deleted.
    text: Option<u64>,
}

impl World {
    fn new() -> Self {
        let mut world = Self {
            shards: vec![shard(), shard(), shard()],
            drives: Vec::new(),
            text: Some(0),
        };
        // Each shard uses its own range of request ids.
        (world.shards[1].requests, world.shards[2].requests) = (80, 160);
        let at = Self::index(SESSION.session.birth_region());
        world.shards[at].create(SESSION.session, text(0));
        world
    }

    /// Three regions, the session's birth region among them.
    fn region(index: usize) -> RegionId {
        let birth = usize::from(SESSION.session.birth_region().get());
        let number = u16::try_from(birth.saturating_add(index)).expect("small");
        RegionId::new(number % 1000).expect("in range")
    }

    fn index(region: RegionId) -> usize {
        let found = (0..3).find(|index| Self::region(*index) == region);
        found.expect("one of three")
    }

    fn step(&mut self, at: usize, step: MoveStep) -> Outcome {
        self.shards[at].apply(Command::Move(SESSION.tenant, SESSION.session, step))
    }

    fn home(&self) -> Option<(usize, Live)> {
        let mut homes = (0..3).filter_map(|at| match self.shards[at].record(SESSION.session) {
            Some(Record::Live(live)) => Some((at, live)),
            _ => None,
        });
        let home = homes.next();
        assert!(homes.next().is_none(), "two regions have it");
        home
    }

    fn write(&mut self, number: u64) {
        let Some((at, live)) = self.home() else {
            return;
        };
        let moving = live.moving.is_some();
        let outcome = self.shards[at].update(SESSION.session, live.version, text(number));
        let written = matches!(outcome, Outcome::Written { .. });
        assert_eq!(written, !moving, "{outcome:?}");
        if written {
            self.text = Some(number);
        }
    }

    fn delete(&mut self) {
        if let Some((at, _)) = self.home()
            && matches!(
                self.shards[at].delete(SESSION.session),
                Outcome::Deleted { .. }
            )
        {
            self.text = None;
        }
    }

    fn begin(&mut self, to: usize) {
        if let Some((from, _)) = self.home()
            && let Outcome::Prepared(moving) = self.step(from, MoveStep::Prepare(Self::region(to)))
        {
            let arrival = prepared_transfer(&self.shards[from].state, SESSION).expect("reads");
            let mut arrival = arrival.expect("it is frozen");
            arrival.live.index_tokens = vec![index_token("made there")];
            assert_eq!(arrival.moving, moving);
            let done = 0;
            self.drives.push(Drive {
                from,
                arrival,
                done,
            });
        }
    }

    /// A driver makes its next step. It stops if the step is refused.
    fn drive(&mut self, which: usize) {
        if self.drives.is_empty() {
            return;
        }
        let which = which % self.drives.len();
        let Drive {
            from,
            arrival,
            done,
        } = self.drives[which].clone();
        let (to, epoch) = (Self::index(arrival.moving.to), arrival.moving.epoch);
        let outcome = match done {
            0 => self.step(to, MoveStep::Stage(Box::new(arrival))),
            1 => self.step(from, MoveStep::Commit(epoch)),
            _ => self.step(to, MoveStep::Activate(epoch)),
        };
        if matches!(outcome, Outcome::Done { .. }) && done < 2 {
            self.drives[which].done = done.saturating_add(1);
        } else {
            self.drives.remove(which);
        }
    }

    fn pass(&mut self, millis: u64) {
        for shard in &mut self.shards {
            shard.sweep_after(Duration::from_millis(millis));
        }
    }

    /// Ends interrupted moves like a shard's leader.
    fn settle(&mut self, at: usize) {
        for (_, _, arrival) in
            staged_sessions(&self.shards[at].state, FIRST_KEY, 10).expect("reads")
        {
            let epoch = arrival.moving.epoch;
            let old = &self.shards[Self::index(arrival.from)].state;
            let step = match Location::of(old, SESSION).expect("reads") {
                Location::Moved(away) if (away.epoch, away.home) == (epoch, Self::region(at)) => {
                    MoveStep::Activate(epoch)
                }
                Location::Here(_, Some(moving)) if moving.epoch == epoch => continue,
                _ => MoveStep::Discard(epoch),
            };
            self.step(at, step);
        }
        for (_, _, from) in pending_redirects(&self.shards[at].state, FIRST_KEY, 10).expect("reads")
        {
            let (home, epoch) = match self.shards[at].record(SESSION.session) {
                Some(Record::Live(live)) => (Some(live.home), live.version.epoch),
                Some(Record::Moved(away)) => (Some(away.home), away.epoch),
                Some(Record::Tombstone(tombstone)) => (None, tombstone.version.epoch),
                Some(Record::Erased(_) | Record::Replica(_)) => {
                    unreachable!("nothing is erased or copied here")
                }
                None => (None, u32::MAX),
            };
            for region in [from, SESSION.session.birth_region()] {
                let point = MoveStep::Redirect {
                    home,
                    epoch,
                    expires: region != SESSION.session.birth_region(),
                    lost: Vec::new(),
                };
                if Self::index(region) != at {
                    self.step(Self::index(region), point);
                }
            }
            let ended = home.is_none();
            self.step(at, MoveStep::Redirected { deleted: ended });
        }
    }
}

fn text(number: u64) -> Content {
    Content {
        body: Body::Inline(Blob(Bytes::from(number.to_string()))),
        ..content("")
    }
}

#[derive(Clone, Debug)]
enum Act {
    Write(u64),
    Begin(usize),
    Drive(usize),
    Pass(u64),
    Settle(usize),
    Delete,
}

fn act() -> impl Strategy<Value = Act> {
    prop_oneof![
        20 => any::<u64>().prop_map(Act::Write),
        15 => (0..3_usize).prop_map(Act::Begin),
        40 => any::<usize>().prop_map(Act::Drive),
        10 => (1..3000_u64).prop_map(Act::Pass),
        10 => (0..3_usize).prop_map(Act::Settle),
        1 => Just(Act::Delete),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]
    #[test]
    fn a_session_has_one_home_region_and_no_write_is_lost_wherever_a_move_stops(
        acts in prop::collection::vec(act(), 1..60)
    ) {
        let mut world = World::new();
        for act in acts {
            match act {
                Act::Write(number) => world.write(number),
                Act::Begin(to) => world.begin(to),
                Act::Drive(which) => world.drive(which),
                Act::Pass(millis) => world.pass(millis),
                Act::Settle(at) => world.settle(at),
                Act::Delete => world.delete(),
            }
            world.home();
        }
        // All drivers have stopped. Interrupted moves must end without them.
        for _ in 0..4 {
            world.pass(u64::try_from(PREPARE_TIMEOUT.as_millis()).expect("short"));
            (0..3).for_each(|at| world.settle(at));
        }
        let Some((at, live)) = world.home() else {
            prop_assert_eq!(world.text, None, "it is nowhere");
            return Ok(());
        };
        prop_assert_eq!(live.home, World::region(at));
        prop_assert_eq!(live.moving, None);
        let state = &world.shards[at].state;
        let body: Option<Body> = current_body(state, SESSION).expect("reads");
        prop_assert_eq!(body, world.text.map(|number| text(number).body));
        let asked_first = &world.shards[World::index(SESSION.session.birth_region())].state;
        let told = match Location::of(asked_first, SESSION).expect("reads") {
            Location::Here(..) => SESSION.session.birth_region(),
            Location::Moved(away) => away.home,
            Location::Deleted(_) | Location::Unknown => unreachable!("the birth region always knows"),
        };
        prop_assert_eq!(told, live.home, "requests are sent to the home region");
        for shard in &world.shards {
            let left = shard.state.0.keys().filter(|key| matches!(key, Key::StagedSession(..) | Key::PendingRedirect(..)));
            prop_assert_eq!(left.count(), 0);
        }
        let mut live_sessions = 0;
        for shard in &world.shards {
            live_sessions = super::live_sessions(&shard.state, TENANT).expect("reads").saturating_add(live_sessions);
        }
        prop_assert_eq!(live_sessions, 1);
    }
}

#[test]
fn everything_of_a_session_moves_with_it() {
    let mut world = World::new();
    let from = World::index(SESSION.session.birth_region());
    world.shards[from].put_chunk(1);
    let request = world.shards[from].tag();
    let idempotency = Some(IdempotencyTag {
        key: [3; 32],
        fingerprint: [4; 32],
    });
    let mut policy = Policy::default();
    policy.retention.revisions = Some(5);
    let update = Command::Update {
        tenant: SESSION.tenant,
        session: SESSION.session,
        request,
        guard: Added::default(),
        idempotency,
        expected: Version::FIRST,
        predecessor: None,
        content: chunked(&[1]),
        policy,
    };
    world.shards[from].apply(update.clone());
    let to = (from + 1) % 3;
    world.begin(to);
    let refused = world.shards[to].apply(Command::Move(
        SESSION.tenant,
        SESSION.session,
        MoveStep::Stage(Box::new(world.drives[0].arrival.clone())),
    ));
    let missing = Rejection::ChunksMissing(vec![ChunkId([1; 16])]);
    assert_rejected(&refused, missing);
    world.shards[to].put_chunk(1);
    (0..3).for_each(|_| world.drive(0));
    let (at, live) = world.home().expect("it lives");
    assert_eq!((at, live.version.epoch, live.revisions), (to, 2, 1));
    let older = revisions(&world.shards[to].state, SESSION, 10).expect("reads");
    assert_eq!(older[0].0, Version::FIRST);
    let chunk = Key::Chunk(ChunkId([1; 16]));
    assert!(world.shards[to].state.0.contains_key(&chunk));
    assert!(!world.shards[from].state.0.contains_key(&chunk));
    // A client that retries, with the same request or only the same key, gets the first outcome.
    let replayed = |outcome: &Outcome| matches!(outcome, Outcome::Written { replayed: true, .. });
    assert!(replayed(&world.shards[to].apply(update.clone())));
    let Command::Update { request, .. } = &mut update.clone() else {
        unreachable!("it is one")
    };
    *request = world.shards[to].tag();
    assert!(replayed(&world.shards[to].apply(update)));
    let secret = world.shards[from]
        .state
        .get(&Key::WrappedKey(SESSION.tenant, SESSION.session));
    assert_eq!(secret.expect("reads"), None, "no key stays behind");
}
