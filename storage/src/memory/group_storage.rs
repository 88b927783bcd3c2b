//! The storage of one group on a disk in memory: its tablet, its snapshot, and the groups that are made from it.

use std::sync::Arc;

use super::dump::{Contents, load};
use super::{Group, MemoryDisk, MemoryTablet};
use crate::error::TabletError;
use crate::snapshot::directory::{Directory, MemoryFiles};
use crate::snapshot::receiver::staged;
use crate::snapshot::{FileEntry, Snapshot, SnapshotManifest, StoreKind};
use crate::state::store::{GroupStorage, PendingSnapshot};
use crate::state::{Fork, Tablet};

/// Name of a snapshot's only file.
const DUMP: &str = "dump";

/// The storage of a group in memory.
#[derive(Debug)]
pub(crate) struct MemoryGroupStorage {
    pub(super) disk: MemoryDisk,
    pub(super) group: Arc<Group>,
}

impl MemoryGroupStorage {
    /// Checks a received snapshot. Returns its file, the dump, and the loaded content.
    fn arrived<'a>(
        &self,
        manifest: &'a SnapshotManifest,
        staging: &Directory,
    ) -> Result<(&'a FileEntry, Vec<u8>, Contents), TabletError> {
        let [file] = manifest.files.as_slice() else {
            return Err(TabletError::refused("the snapshot is not a single dump"));
        };
        let Directory::Memory(staging) = staging else {
            return Err(TabletError::refused(
                "the snapshot was not received in memory",
            ));
        };
        let dump = staging.lock().get(&staged(file)).cloned();
        let dump = dump.ok_or(TabletError::Incomplete { files: 1 })?;
        let contents = load(&dump, self.group.number)?;
        if contents.applied != manifest.applied {
            return Err(TabletError::damaged(
                "the snapshot holds another commit than it says",
            ));
        }
        Ok((file, dump, contents))
    }

    fn number(&self) -> u64 {
        let mut next = self.group.next.lock();
        *next += 1;
        *next
    }
}

impl GroupStorage for MemoryGroupStorage {
    fn kind(&self) -> StoreKind {
        StoreKind::Memory
    }

    fn tablet(&self) -> Arc<dyn Tablet> {
        Arc::<MemoryTablet>::clone(&self.group.tablet.read())
    }

    fn checkpoint(&self) -> Result<PendingSnapshot, TabletError> {
        self.disk.room_for("a checkpoint")?;
        let tablet = Arc::clone(&self.group.tablet.read());
        let (applied, dump) = tablet.dump();
        let files = MemoryFiles::default();
        files.lock().insert(DUMP.to_owned(), dump);
        Ok(PendingSnapshot {
            number: self.number(),
            applied,
            files: Directory::Memory(files),
            directory: None,
        })
    }

    fn fork(&self, fork: &Fork) -> Result<bool, TabletError> {
        let mut groups = self.disk.0.groups.lock();
        if groups.contains_key(&fork.group) {
            return Ok(false);
        }
        // What a process writes after its crash is lost.
        if !groups
            .get(&self.group.number)
            .is_some_and(|group| Arc::ptr_eq(group, &self.group))
        {
            return Err(TabletError::Removed);
        }
        self.disk.room_for("a fork")?;
        let (_, dump) = self.group.tablet.read().dump();
        let mut values = load(&dump, self.group.number)?.values;
        values.retain(|key, _| (fork.keeps_kind)(key));
        for (key, value) in &fork.changes {
            match value {
                Some(value) => values.insert(*key, value.clone()),
                None => values.remove(key),
            };
        }
        let contents = Contents {
            values,
            applied: Some(fork.applied.clone()),
        };
        groups.insert(
            fork.group,
            Arc::new(Group::new(fork.group, self.disk.0.common.clone(), contents)),
        );
        Ok(true)
    }

    fn save_snapshot(
        &self,
        draft: &PendingSnapshot,
        manifest: &SnapshotManifest,
    ) -> Result<(), TabletError> {
        self.disk.room_for("a manifest")?;
        if let Directory::Memory(files) = &draft.files {
            *self.group.snapshot.lock() = Some((manifest.clone(), Arc::clone(files)));
        }
        Ok(())
    }

    fn staging(&self) -> Result<Directory, TabletError> {
        Ok(Directory::Memory(Arc::clone(&self.group.staging)))
    }

    fn verify(&self, manifest: &SnapshotManifest, staging: &Directory) -> Result<(), TabletError> {
        self.arrived(manifest, staging).map(drop)
    }

    fn install(
        &self,
        manifest: &SnapshotManifest,
        staging: &Directory,
        _verified: bool,
    ) -> Result<(u64, Snapshot), TabletError> {
        self.disk.room_for("an installation")?;
        let (file, dump, contents) = self.arrived(manifest, staging)?;
        let common = self.disk.0.common.clone();
        let tablet = MemoryTablet::new(self.group.number, common, contents);
        let files = MemoryFiles::default();
        files.lock().insert(file.name.clone(), dump);
        *self.group.snapshot.lock() = Some((manifest.clone(), Arc::clone(&files)));
        *self.group.tablet.write() = Arc::new(tablet);
        Ok((
            self.number(),
            Snapshot::new(manifest.clone(), Directory::Memory(files), None),
        ))
    }

    fn remove(&self) -> Result<(), TabletError> {
        self.disk.remove_group(self.group.number);
        Ok(())
    }
}
