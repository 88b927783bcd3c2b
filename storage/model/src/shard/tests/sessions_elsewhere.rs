//! Tests that the count of sessions in other shards stays an upper bound while counts and undeletions overlap.

use super::*;

const LIMIT: u32 = 3;

impl Shard {
    fn elsewhere(&mut self, step: ElsewhereStep) -> Outcome {
        self.bill(BillingStep::SessionsElsewhere(TENANT, step))
    }

    /// Begins a count that finds so many sessions.
    fn counting(&self, sessions: u64) -> ElsewhereStep {
        ElsewhereStep::Count {
            count: ElsewhereCount {
                limited_since: START,
                sessions,
                is_complete: true,
            },
            began: self.now,
            released: SessionsElsewhere::load(&self.state, TENANT)
                .unwrap()
                .released,
        }
    }

    fn reserves(&mut self, number: u8) -> bool {
        let session = session(number);
        self.elsewhere(ElsewhereStep::Reserve {
            session,
            limit: LIMIT,
        }) == Outcome::Done { changed: 0 }
    }

    fn is_full(&self) -> bool {
        is_at_limit(&self.state, TENANT, LIMIT).unwrap()
    }
}

#[test]
fn a_count_that_misses_an_undeletion_makes_no_room() {
    let mut shard = shard();
    shard.create(session(1), content("{}"));
    let early = shard.counting(1);
    shard.elsewhere(early);
    assert!(shard.reserves(1) && shard.reserves(1) && !shard.reserves(2));
    shard.elsewhere(early);
    assert!(shard.is_full(), "while it is reserved");
    for _ in 0..2 {
        shard.elsewhere(ElsewhereStep::Release(session(1)));
    }
    shard.elsewhere(early);
    assert!(shard.is_full(), "after it has ended");
    shard.elsewhere(shard.counting(1));
    assert!(!shard.is_full(), "it had failed");
}

#[test]
fn a_reservation_whose_node_died_ends_with_a_count_a_minute_later() {
    let mut shard = shard();
    shard.elsewhere(shard.counting(2));
    assert!(shard.reserves(1));
    let early = shard.counting(2);
    shard.now = shard.now.plus(Duration::from_secs(61));
    shard.elsewhere(shard.counting(2));
    assert!(!shard.is_full());
    shard.elsewhere(early);
    assert!(shard.is_full(), "the earlier count may lack its session");
}
