//! A group that is made from another one.

use bytes::Bytes;
use model::id::TenantId;
use model::state::{Key, StateWrite as _};
use storage::state::{Fork, TabletStore};

use crate::fixture::{Fixture, assert_holds, chunk, commit, for_both_stores, value};

for_both_stores!(
    a_fork_has_the_kept_kinds_with_the_pending_changes_and_survives_a_crash,
    a_fork_leaves_a_group_that_exists_as_it_is,
);

const CHILD: u32 = 0x77;
const LEDGER: Key = Key::Ledger(TenantId(1), 1);
const MARK: Bytes = Bytes::from_static(b"born");

/// Has 29 values and a row of a ledger, and forks while a 30th value and a second row are pending.
fn fork(parent: &TabletStore) -> bool {
    let tablet = parent.current();
    commit(&tablet, 0..29, 3000);
    let mut txn = tablet.begin();
    txn.put(LEDGER, MARK);
    tablet.commit(&txn, b"parent").unwrap();
    let mut txn = tablet.begin();
    txn.put(chunk(29), value(29, 3000));
    txn.put(Key::Ledger(TenantId(1), 2), MARK);
    let keeps = |key: &Key| matches!(key, Key::Chunk(_));
    parent
        .fork(&Fork::new(
            CHILD,
            &txn,
            keeps,
            vec![(Key::Head, MARK)],
            MARK,
        ))
        .unwrap()
}

fn a_fork_has_the_kept_kinds_with_the_pending_changes_and_survives_a_crash(fixture: &Fixture) {
    let parent = fixture.open();
    assert!(fork(&parent));
    assert_holds(&*parent.current().view(), 29, 3000);
    assert_eq!(parent.current().view().get(&LEDGER).unwrap(), Some(MARK));
    commit(&parent.current(), 0..40, 10);
    fixture.crash();

    let child = fixture
        .engine
        .open(&fixture.path(), CHILD)
        .unwrap()
        .current();
    assert_holds(&*child.view(), 30, 3000);
    assert_eq!(child.view().scan(&LEDGER, 10).unwrap(), []);
    assert_eq!(
        (child.view().get(&Key::Head).unwrap(), child.applied()),
        (Some(MARK), Some(MARK))
    );
    assert_eq!(storage::state::verify(&*child).unwrap().damaged, 0);
}

fn a_fork_leaves_a_group_that_exists_as_it_is(fixture: &Fixture) {
    let child = fixture.engine.open(&fixture.path(), CHILD).unwrap();
    commit(&child.current(), 0..2, 10);
    assert!(!fork(&fixture.open()));
    assert_holds(&*child.current().view(), 2, 10);
}
