//! The first state of a group that is made from another group's.

use std::collections::BTreeMap;

use bytes::Bytes;
use model::state::Key;

use crate::state::Txn;

/// How the state of a new group differs from the tablet that it is made from.
#[derive(Debug)]
pub struct Fork {
    pub(crate) group: u32,
    pub(crate) keeps_kind: fn(&Key) -> bool,
    /// Made after the other kinds are removed. `None` deletes the key.
    pub(crate) changes: BTreeMap<Key, Option<Bytes>>,
    pub(crate) applied: Bytes,
}

impl Fork {
    /// The state that `txn` would commit, with only the kinds of keys that `keeps_kind` accepts, and with `rows`. It belongs
    /// to `group`, and has the applied position `applied`.
    #[must_use]
    pub fn new(
        group: u32,
        txn: &Txn,
        keeps_kind: fn(&Key) -> bool,
        rows: Vec<(Key, Bytes)>,
        applied: Bytes,
    ) -> Self {
        let kept = txn.changes().filter(|(key, _)| keeps_kind(key));
        let mut changes: BTreeMap<_, _> = kept.map(|(key, value)| (*key, value.cloned())).collect();
        changes.extend(rows.into_iter().map(|(key, value)| (key, Some(value))));
        Self {
            group,
            keeps_kind,
            changes,
            applied,
        }
    }
}
