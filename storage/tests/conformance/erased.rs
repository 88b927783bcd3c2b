//! After `purge_erased`, no file of the group contains a session's wrapped key that was deleted or replaced.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use model::id::{SessionId, TenantId};
use model::state::{Key, StateRead as _, StateWrite as _};

use crate::fixture::{Fixture, assert_holds, chunk, commit, receive_all, value};

/// Number of sessions. Only a few keys are deleted, so live keys surround each of them.
const SESSIONS: u32 = 3000;

fn session(number: u32) -> SessionId {
    let mut id = [0; 16];
    id[12..].copy_from_slice(&number.to_be_bytes());
    SessionId::from_bytes(id)
}

fn wrapped_key(number: u32) -> Key {
    Key::WrappedKey(TenantId(1), session(number))
}

/// RocksDB's tables below `folder`.
fn tables(folder: &Path) -> BTreeSet<PathBuf> {
    let mut found = BTreeSet::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(tables(&path));
        } else if path.extension().is_some_and(|ending| ending == "sst") {
            found.insert(path);
        }
    }
    found
}

/// Counts the `wanted` byte strings in each file below `folder`. They are random, so compression does not hide them.
fn count_on_disk(folder: &Path, wanted: &[Bytes]) -> usize {
    let mut count = 0;
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            count += count_on_disk(&path, wanted);
            continue;
        }
        let Ok(bytes) = fs::read(&path) else { continue };
        let is_there = |key_bytes: &&Bytes| memchr::memmem::find(&bytes, key_bytes).is_some();
        count += wanted.iter().filter(is_there).count();
    }
    count
}

#[test]
fn a_transfer_delays_the_purge_only_while_it_runs() {
    let source = Fixture::rocksdb();
    let leader = source.open();
    let wanted = [value(SESSIONS, 80)];
    let mut txn = leader.current().begin();
    txn.put(wrapped_key(0), wanted[0].clone());
    leader.current().commit(&txn, b"end").unwrap();
    let snapshot = leader.checkpoint().unwrap().seal().unwrap();
    let fixture = Fixture::rocksdb();
    let store = fixture.open();
    let mut receiver = store.receive(snapshot.manifest().clone()).unwrap();
    while let Some(part) = receiver.missing().pop() {
        let piece = snapshot.read_at(part.file, part.offset, 4096).unwrap();
        receiver.write_at(part.file, part.offset, &piece).unwrap();
    }
    let error = store.purge_erased(&|| true).unwrap_err();
    assert!(error.to_string().contains("staging"), "{error}");
    assert!(count_on_disk(&fixture.directory(), &wanted) > 0);
    drop(receiver);
    assert!(store.purge_erased(&|| true).unwrap());
    assert_eq!(count_on_disk(&fixture.directory(), &wanted), 0);
}

/// Makes all files below `folder` look old.
fn backdate(folder: &Path) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            backdate(&path);
        } else if let Ok(file) = fs::File::open(&path) {
            file.set_modified(UNIX_EPOCH).unwrap();
        }
    }
}

#[test]
fn a_purge_leaves_a_snapshot_that_has_long_waited_for_its_install() {
    let source = Fixture::rocksdb();
    let leader = source.open();
    commit(&leader.current(), 0..20, 3000);
    let snapshot = leader.checkpoint().unwrap().seal().unwrap();
    let fixture = Fixture::rocksdb();
    let store = fixture.open();
    let receiver = receive_all(&store, &snapshot);
    backdate(&fixture.directory());
    let purged = store.purge_erased(&|| true);
    assert_holds(&*store.install(&receiver).unwrap().view(), 20, 3000);
    assert!(purged.is_err(), "the received files may hold removed keys");
}

#[test]
fn deleted_keys_go_from_tables_and_snapshots_and_others_stay() {
    let fixture = Fixture::rocksdb();
    let store = fixture.open();
    // The offset keeps a key's bytes distinct from the start of any chunk.
    let key_bytes = |number| value(SESSIONS + number, 80);
    for first in (0..SESSIONS).step_by(500) {
        let mut txn = store.current().begin();
        for number in first..first + 500 {
            txn.put(wrapped_key(number), key_bytes(number));
            txn.put(chunk(number), value(number, 3000));
        }
        store.current().commit(&txn, &first.to_be_bytes()).unwrap();
        store.current().flush().unwrap();
    }
    store.checkpoint().unwrap().seal().unwrap();
    let old = store.current().view();
    let deleted: Vec<u32> = (0..SESSIONS).step_by(700).collect();
    let mut txn = store.current().begin();
    for number in &deleted {
        txn.delete(wrapped_key(*number));
    }
    txn.put(wrapped_key(1), key_bytes(9999));
    store.current().commit(&txn, b"end").unwrap();
    // The transaction holds a view of the state before the deletes.
    drop(txn);
    store.current().flush().unwrap();
    let mut wanted: Vec<Bytes> = deleted.iter().copied().map(key_bytes).collect();
    wanted.push(key_bytes(1));
    assert!(count_on_disk(&fixture.directory(), &wanted) >= wanted.len());
    assert!(
        !store.purge_erased(&|| false).unwrap(),
        "the purge must give up when `proceed` is false"
    );
    drop(old);
    assert!(store.purge_erased(&|| true).unwrap());
    assert_eq!(count_on_disk(&fixture.directory(), &wanted), 0);
    let view = store.current().view();
    for number in 0..SESSIONS {
        let there = view.get(&wrapped_key(number)).unwrap();
        let expected = match number {
            1 => Some(key_bytes(9999)),
            number => (!deleted.contains(&number)).then(|| key_bytes(number)),
        };
        assert_eq!(there, expected);
        assert!(view.get(&chunk(number)).unwrap().is_some());
    }
}

/// That compaction keeps the deleted key for the view, in a table that is newer than the start of the purge.
#[test]
fn a_compaction_that_began_under_an_old_view_leaves_no_deleted_key() {
    /// More than one table holds, so that the wrapped key goes into the compaction's second table.
    const SESSIONS_BEFORE_THE_KEY: u32 = 12_000;
    /// RocksDB compacts after so many flushes.
    const FLUSHES: u32 = 4;
    let fixture = Fixture::rocksdb();
    let store = fixture.open();
    let tablet = store.current();
    // No earlier flush counts.
    assert!(tablet.compact(&|| true).unwrap());
    let wanted = [value(SESSIONS_BEFORE_THE_KEY, 80)];
    let mut txn = tablet.begin();
    for number in 0..SESSIONS_BEFORE_THE_KEY {
        let key = Key::Session(TenantId(1), session(number));
        txn.put(key, value(number, 1500));
    }
    txn.put(wrapped_key(0), wanted[0].clone());
    tablet.commit(&txn, b"filled").unwrap();
    drop(txn);
    tablet.flush().unwrap();

    let old = tablet.view();
    let mut before_last_flush = BTreeSet::new();
    for flush in 1..FLUSHES {
        let mut txn = tablet.begin();
        txn.delete(wrapped_key(0));
        tablet.commit(&txn, &flush.to_be_bytes()).unwrap();
        drop(txn);
        before_last_flush = tables(&fixture.directory());
        tablet.flush().unwrap();
    }
    // One new table is that of the flush, and a second one shows that the compaction has begun.
    while (&tables(&fixture.directory()) - &before_last_flush).len() < 2 {
        thread::park_timeout(Duration::from_millis(1));
    }
    drop(old);
    assert!(store.purge_erased(&|| true).unwrap());
    assert_eq!(count_on_disk(&fixture.directory(), &wanted), 0);
}

/// A read that outlasts a compaction is the last user of the replaced tables. Many readers make that likely.
#[test]
fn reads_do_not_keep_replaced_tables_on_the_disk() {
    let fixture = Fixture::rocksdb();
    let store = fixture.open();
    let tablet = store.current();
    let replace = |round: u32| {
        let mut txn = tablet.begin();
        txn.put(wrapped_key(0), value(round, 80));
        tablet.commit(&txn, &round.to_be_bytes())
    };
    let ended = AtomicBool::new(false);
    let purged = thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                while !ended.load(Ordering::Relaxed) {
                    tablet.view().get(&wrapped_key(1)).unwrap();
                }
            });
        }
        let purged = (0..10).try_for_each(|round| {
            replace(round)?;
            store.purge_erased(&|| true).map(drop)
        });
        ended.store(true, Ordering::Relaxed);
        purged
    });
    purged.unwrap();
    let replaced: Vec<Bytes> = (0..9).map(|round| value(round, 80)).collect();
    assert_eq!(count_on_disk(&fixture.directory(), &replaced), 0);
}
