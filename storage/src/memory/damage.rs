//! Damages values and snapshots of a disk in memory, for tests.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use model::state::{Key, StateError};

use super::dump::load;
use super::versions::{Versions, at};
use super::{MemoryDisk, Shared};
use crate::snapshot::SnapshotManifest;

impl MemoryDisk {
    /// Damages a value of the group's tablet: from now on reads of it fail, and a dump with it does not load. Returns
    /// whether the key exists.
    pub fn damage(&self, group: u32, key: &Key) -> bool {
        let Some(group) = self.0.groups.lock().get(&group).cloned() else {
            return false;
        };
        let tablet = Arc::clone(&group.tablet.read());
        let mut shared = tablet.shared.write();
        let found = shared.values.contains_key(key);
        shared.bad.insert(*key);
        found
    }

    /// Damages the value at position `number` of the group's tablet, modulo the number of values. Returns its key, or
    /// `None` if there is no value.
    pub fn damage_one_of(&self, group: u32, number: u64) -> Option<Key> {
        let tablet = {
            let group = self.0.groups.lock().get(&group).cloned()?;
            Arc::clone(&group.tablet.read())
        };
        let mut shared = tablet.shared.write();
        let present =
            |(key, versions): (&Key, &Versions)| at(versions, shared.now).is_some().then_some(*key);
        let mut keys: Vec<Key> = shared.values.iter().filter_map(present).collect();
        // Tokens depend on random secrets, so their order would differ between two runs of a seed.
        keys.sort_by_key(|key| match *key {
            Key::IndexToken(tenant, _, session) => Key::IndexToken(tenant, [0; 8], session),
            key => key,
        });
        let count = u64::try_from(keys.len()).ok()?;
        let place = usize::try_from(number.checked_rem(count)?).ok()?;
        let key = *keys.get(place)?;
        shared.bad.insert(key);
        Some(key)
    }

    /// Whether a value or the snapshot of the group is damaged.
    #[must_use]
    pub fn is_damaged(&self, group: u32) -> bool {
        let Some(group) = self.0.groups.lock().get(&group).cloned() else {
            return false;
        };
        let tablet = Arc::clone(&group.tablet.read());
        if !tablet.shared.read().bad.is_empty() {
            return true;
        }
        let snapshot = group.snapshot.lock();
        let mut files = snapshot.iter().flat_map(|(_, files)| files.lock().clone());
        files.any(|(_, dump)| load(&dump, group.number).is_err())
    }

    /// Flips a bit in the middle of the group's snapshot. Returns whether it has one.
    pub fn damage_snapshot(&self, group: u32) -> bool {
        let Some(group) = self.0.groups.lock().get(&group).cloned() else {
            return false;
        };
        let snapshot = group.snapshot.lock();
        let Some((_, files)) = &*snapshot else {
            return false;
        };
        for content in files.lock().values_mut() {
            let middle = content.len() / 2;
            if let Some(byte) = content.get_mut(middle) {
                *byte ^= 1;
            }
        }
        true
    }

    /// Returns the manifest of the group's snapshot.
    #[must_use]
    pub fn snapshot(&self, group: u32) -> Option<SnapshotManifest> {
        let group = self.0.groups.lock().get(&group).cloned()?;
        let snapshot = group.snapshot.lock();
        snapshot.as_ref().map(|(manifest, _)| manifest.clone())
    }
}

impl Shared {
    /// Counts a read of a damaged value, and returns its error.
    pub(super) fn record_damage(&self) -> StateError {
        self.damaged_reads.fetch_add(1, Ordering::Relaxed);
        StateError::Damaged("a value in memory was damaged by a test".to_owned())
    }
}
