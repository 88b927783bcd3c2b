//! Opens, lists and removes the stores of a node's groups, on disk or in memory.

use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;

use super::{GroupStorage, Inner, State, TabletStore};
use crate::db::group_storage::{self, DiskGroupStorage};
use crate::db::{EngineStats, RocksEngine, StateConfig, quarantine};
use crate::error::TabletError;
use crate::memory::MemoryDisk;

/// The engine that stores the state of all replicas of a process.
#[derive(Clone, Debug)]
pub enum StateEngine {
    /// State on disk.
    RocksDb(Arc<RocksEngine>),
    /// State in memory, for simulations. What was flushed survives [`MemoryDisk::crash`].
    Memory(MemoryDisk),
}

impl StateEngine {
    /// Creates an engine that stores state on disk.
    ///
    /// # Errors
    /// When RocksDB cannot start its threads.
    pub fn rocksdb(config: StateConfig) -> Result<Self, TabletError> {
        Ok(Self::RocksDb(Arc::new(RocksEngine::new(config)?)))
    }

    /// Creates an engine with empty state in memory.
    #[must_use]
    pub fn memory() -> Self {
        Self::Memory(MemoryDisk::default())
    }

    /// Opens a group's store below the directory `groups`, or creates an empty one. Removes what an interrupted install
    /// or checkpoint left. A partly received snapshot stays.
    ///
    /// # Errors
    /// [`TabletError::Damaged`] when the stored state is damaged. Then nothing is changed or removed.
    pub fn open(&self, groups: &Path, group: u32) -> Result<TabletStore, TabletError> {
        let (home, snapshot): (Box<dyn GroupStorage>, _) = match self {
            Self::RocksDb(engine) => {
                let (home, snapshot) = DiskGroupStorage::open(Arc::clone(engine), groups, group)?;
                (Box::new(home), snapshot)
            }
            Self::Memory(disk) => {
                disk.room_to_open()?;
                let (home, snapshot) = disk.open(group);
                (Box::new(home), snapshot)
            }
        };
        Ok(TabletStore(Arc::new(Inner {
            group,
            home,
            state: Mutex::new(State {
                snapshot: snapshot.map(|(number, snapshot)| (number, Arc::new(snapshot))),
                removed: false,
            }),
            installing: Mutex::new(()),
            staging_use: Mutex::default(),
            replacing: Mutex::new(()),
        })))
    }

    /// Quarantines the damaged store of a group, which must not be open. The next open creates an empty one. The
    /// damaged one is kept until [`Self::remove_quarantined`] and is never opened again.
    ///
    /// # Errors
    /// When it cannot be moved.
    pub fn quarantine_group(&self, groups: &Path, group: u32) -> Result<(), TabletError> {
        match self {
            Self::RocksDb(_) => quarantine::quarantine_group(groups, group),
            Self::Memory(disk) => {
                disk.remove_group(group);
                Ok(())
            }
        }
    }

    /// Whether a group's store, or a view of it, is still open on a disk.
    #[must_use]
    pub fn is_in_use(&self, groups: &Path, group: u32) -> bool {
        matches!(self, Self::RocksDb(engine) if engine.is_in_use(groups, group))
    }

    /// Removes a group's store without opening it. It must not be open.
    ///
    /// # Errors
    /// When it cannot be removed.
    pub fn remove_group(&self, groups: &Path, group: u32) -> Result<(), TabletError> {
        match self {
            Self::RocksDb(_) => quarantine::remove_group(groups, group),
            Self::Memory(disk) => {
                disk.remove_group(group);
                Ok(())
            }
        }
    }

    /// Completes removals by [`Self::remove_group`] and [`TabletStore::remove`] that were interrupted. Fails if it
    /// cannot.
    pub fn finish_removals(&self, groups: &Path) -> Result<(), TabletError> {
        match self {
            Self::RocksDb(_) => quarantine::finish_removals(groups),
            Self::Memory(_) => Ok(()),
        }
    }

    /// Removes all that [`Self::quarantine_group`] quarantined of a group. Fails if it cannot be removed.
    pub fn remove_quarantined(&self, groups: &Path, group: u32) -> Result<(), TabletError> {
        match self {
            Self::RocksDb(_) => quarantine::remove_quarantined(groups, group),
            Self::Memory(_) => Ok(()),
        }
    }

    /// Lists the groups that have a store below the directory `groups`. Fails if it cannot be read.
    pub fn groups(&self, groups: &Path) -> Result<Vec<u32>, TabletError> {
        match self {
            Self::RocksDb(_) => group_storage::list_groups(groups),
            Self::Memory(disk) => Ok(disk.groups()),
        }
    }

    /// Statistics for operators; all zero in memory.
    #[must_use]
    pub fn stats(&self) -> EngineStats {
        match self {
            Self::RocksDb(engine) => engine.stats(),
            Self::Memory(_) => EngineStats::default(),
        }
    }
}
