//! A write is either applied or cancelled.

use super::*;
use crate::shard::records::RecordStep;

#[test]
fn the_first_of_a_write_and_its_cancellation_wins() {
    for cancels_first in [true, false] {
        let mut shard = shard();
        let create = shard.create_command(session(1), content("a"), Policy::default());
        let Command::Create {
            tenant, request, ..
        } = create
        else {
            panic!("{create:?}")
        };
        let cancel = Command::Records(Box::new(RecordStep::Cancel(
            SessionKey::new(tenant, session(1)),
            request,
        )));
        let entry = ShardEntry {
            apply_version: Format::NEWEST.apply_version(),
            log_time: request.not_after,
            commands: if cancels_first {
                vec![cancel, create]
            } else {
                vec![create, cancel]
            },
        };
        let expected = if cancels_first {
            [
                Outcome::Done { changed: 1 },
                Outcome::Rejected(Rejection::Late),
            ]
        } else {
            [created(false), Outcome::Done { changed: 0 }]
        };
        assert_eq!(apply(&mut shard.state, &entry).unwrap().outcomes, expected);
        shard.sweep_at(request.not_after.plus(Duration::from_secs(1)));
        assert_eq!(*ShardHead::load(&shard.state).unwrap().cancelled, []);
    }
}
