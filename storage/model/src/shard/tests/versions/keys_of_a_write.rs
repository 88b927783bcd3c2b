//! Counts the keys that writes read and change.

use std::cell::RefCell;

use super::*;

/// A state that notes each access. Scans and deletions fail.
struct Counting<'a> {
    state: &'a mut MemoryState,
    read: RefCell<Vec<Key>>,
    written: Vec<Key>,
}

impl StateRead for Counting<'_> {
    fn get(&self, key: &Key) -> Result<Option<Bytes>, StateError> {
        self.read.borrow_mut().push(*key);
        self.state.get(key)
    }

    fn scan_within(
        &self,
        _: state::Extent,
        from: &Key,
        _: usize,
    ) -> Result<Vec<(Key, Bytes)>, StateError> {
        panic!("a write scans from {from:?}");
    }
}

impl StateWrite for Counting<'_> {
    fn put(&mut self, key: Key, value: Bytes) {
        self.written.push(key);
        self.state.put(key, value);
    }

    fn delete(&mut self, key: Key) {
        panic!("a write deletes {key:?}");
    }
}

#[test]
fn a_write_reads_its_record_and_stores_two_keys_and_its_entry_stores_the_sums_once() {
    let (policy, ids) = (keeping(Some(5), Some(30)), [1, 2, 3].map(session));
    let growing = |plain_bytes| Content {
        plain_bytes,
        expires: Some(START.plus(DAY)),
        ..noted("a")
    };
    let mut shard = shard();
    for id in ids {
        shard.create(id, growing(0));
    }
    for round in 1..=20 {
        shard.now = shard.now.plus(Duration::from_secs(1));
        let entry = ShardEntry {
            apply_version: Format::NEWEST.apply_version(),
            log_time: shard.now,
            commands: ids
                .map(|id| shard.save_command(id, growing(round), policy, None))
                .into(),
        };
        let mut state = Counting {
            state: &mut shard.state,
            read: RefCell::default(),
            written: Vec::new(),
        };
        apply(&mut state, &entry).expect("applies");
        let (mut read, mut written) = (state.read.into_inner(), state.written);
        retained::assert_consistent(&shard.state);
        if round == 1 {
            // The first older version brings the two rows.
            continue;
        }
        let mut wanted = BTreeSet::from([
            Key::Head,
            Key::TenantCounters(TENANT),
            Key::RetainedBytes(TENANT),
        ]);
        wanted.extend(ids.map(|id| Key::Session(TENANT, id)));
        read.sort_unstable();
        assert!(read.iter().eq(&wanted), "{read:?}");
        wanted.extend(ids.map(|id| shard.live(id).body_place(SessionKey::new(TENANT, id)).0));
        written.sort_unstable();
        assert!(written.iter().eq(&wanted), "{written:?}");
    }
}

#[test]
fn one_entry_of_several_commands_leaves_the_state_of_one_entry_for_each() {
    for format in [Format(14), Format::NEWEST] {
        let (mut single, policy) = (Shard { format, ..shard() }, keeping(Some(2), None));
        let mut commands = Vec::new();
        for id in [1, 2, 3].map(session) {
            commands.push(single.create(id, content("a")).0);
            for plain_bytes in 2..6 {
                let command = single.save_command(
                    id,
                    Content {
                        plain_bytes,
                        ..content("b")
                    },
                    policy,
                    None,
                );
                single.apply(command.clone());
                commands.push(command);
            }
            single.trim(5);
            commands.push(Command::TrimRetained {
                tenant: TENANT,
                budget: 5,
            });
        }
        let entry = ShardEntry {
            apply_version: format.apply_version(),
            log_time: START,
            commands,
        };
        let mut state = MemoryState::default();
        apply(&mut state, &entry).expect("applies");
        assert_eq!(state, single.state);
    }
}
