//! The groups' states that a start finds on the disk. They are opened before the first greeting, which says how far
//! they reach.
//!
//! A snapshot is durable as soon as it is installed, but the purge of the log before it is not. After a crash between
//! the two, the log alone ends before entries that this node acknowledged.

use std::collections::BTreeMap;

use model::id::GroupId;
use parking_lot::Mutex;
use storage::log::LogEngine;
use storage::state::TabletStore;

use super::config::Engines;
use super::disks::is_unused;
use crate::message;

/// Stores that no replica has taken over yet, and the last index in each, by the number of the group.
#[derive(Debug, Default)]
pub(crate) struct StartupStores {
    stores: Mutex<BTreeMap<u32, TabletStore>>,
    applied: Mutex<BTreeMap<u32, u64>>,
}

impl StartupStores {
    /// Opens the stores of all groups that have a log. A store that does not open is left to the opening of its
    /// replica, which handles the error. Blocks.
    pub(super) fn open(engines: &Engines, log: &LogEngine) -> Self {
        let restored = Self::default();
        let used = log.groups().into_iter();
        let used = used.filter(|raw| !is_unused(&log.group(*raw)));
        for raw in used.filter(|raw| GroupId::from_raw(*raw).is_some()) {
            match engines.state.open(&engines.groups, raw) {
                Ok(store) => {
                    if let Some(index) = applied_index(&store) {
                        restored.applied.lock().insert(raw, index);
                    }
                    restored.stores.lock().insert(raw, store);
                }
                Err(error) => tracing::warn!(group = raw, %error, "the state does not open"),
            }
        }
        restored
    }

    /// The store of a group, for its replica. A second call gives none.
    pub(super) fn take(&self, group: GroupId) -> Option<TabletStore> {
        self.stores.lock().remove(&group.to_raw())
    }

    /// The last index in the state of each group whose replica is not open yet.
    pub(super) fn applied(&self) -> BTreeMap<u32, u64> {
        self.applied.lock().clone()
    }

    /// Removes a group whose replica is open or is being rebuilt.
    pub(super) fn remove(&self, group: GroupId) {
        self.stores.lock().remove(&group.to_raw());
        self.applied.lock().remove(&group.to_raw());
    }

    /// Closes the stores that no replica has taken over.
    pub(super) fn clear(&self) {
        self.stores.lock().clear();
        self.applied.lock().clear();
    }
}

/// The last index that a store holds durably, in its tablet or in its snapshot, from which openraft restores the
/// tablet.
fn applied_index(store: &TabletStore) -> Option<u64> {
    let kept = store.snapshot();
    let marks = [
        store.current().applied(),
        kept.and_then(|kept| kept.manifest().applied.clone()),
    ];
    let ids = marks
        .into_iter()
        .flatten()
        .filter_map(|mark| message::decode_applied_position(mark).ok()?.last_log_id);
    ids.map(|id| id.index).max()
}
