//! A compaction on a disk without room for a second copy of the tablet.

use std::cell::Cell;

use model::state::{StateRead, StateWrite};

use crate::fixture::{Fixture, chunk, commit, value};
use crate::tablet::bytes_of;

const LENGTH: usize = 20_000;

/// Two of five values. From one half on, RocksDB would rewrite their files by itself, in a race with the steps.
const fn is_deleted(number: u32) -> bool {
    number % 5 < 2
}

#[test]
fn a_compaction_in_steps_frees_scattered_values_within_its_room() {
    let fixture = Fixture::rocksdb();
    let store = fixture.open();
    let tablet = store.current();
    for file in 0..10 {
        commit(&tablet, file * 40..(file + 1) * 40, LENGTH);
        tablet.flush().unwrap();
    }
    store.checkpoint().unwrap().seal().unwrap();
    let mut txn = tablet.begin();
    for number in (0..400).filter(|number| is_deleted(*number)) {
        txn.delete(chunk(number));
    }
    tablet.commit(&txn, &400_u32.to_be_bytes()).unwrap();
    drop(txn);

    let refused = store.compact_in_steps(&|| 100_000, &|| true).unwrap_err();
    assert!(refused.to_string().contains("room for 100000"), "{refused}");
    // The disk has room for a fifth of the live values.
    let size = bytes_of(&fixture.path()) + 1_000_000;
    let steps = Cell::new(0);
    let room = || {
        steps.set(steps.get() + 1);
        size.checked_sub(bytes_of(&fixture.path())).unwrap()
    };
    assert!(store.compact_in_steps(&room, &|| true).unwrap());
    assert!(steps.get() > 3);
    assert!(bytes_of(&fixture.path()) < 5_000_000);
    let view = tablet.view();
    for number in 0..400 {
        let expected = (!is_deleted(number)).then(|| value(number, LENGTH));
        assert!(view.get(&chunk(number)).unwrap() == expected, "{number}");
    }
}
