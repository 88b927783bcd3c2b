//! A copy of a tablet that is read past all caches, for a scrub.
//!
//! RocksDB checks a block when it reads it from the disk, and then serves it from its cache. The block on the disk may
//! decay meanwhile. That would be noticed only when the block is read again, for example at the next start, when other
//! replicas may be damaged too. So a scrub reads a checkpoint (hard links to the same files) through a separate
//! database without a cache.
//!
//! Damage found in the copy counts as damage of the tablet. The links are removed with the copy. Until then, files that
//! a compaction replaces keep taking disk space.

use std::path::Path;
use std::sync::Arc;

use rocksdb::{DB, Error};

use super::handle::DbHandle;
use super::options::RocksEngine;
use super::tablet::RocksTablet;
use crate::error::TabletError;

impl RocksTablet {
    /// Creates the copy in a directory that must not exist.
    pub(crate) fn uncached_copy(
        &self,
        engine: &RocksEngine,
        path: &Path,
    ) -> Result<Self, TabletError> {
        self.checkpoint(path)?;
        let opened = open(engine, path)
            .map_err(|error| TabletError::rocksdb_read("open of a cold copy", &error))
            .and_then(|db| {
                let handle = DbHandle::new(engine, db, path, Arc::clone(&self.handle.damaged));
                Self::of(engine, handle, self.group)
            });
        if let Err(TabletError::Damaged { what }) = &opened {
            self.handle.record_damage(&[], what);
        }
        if let Ok(copy) = &opened {
            copy.remove_on_drop();
        }
        opened
    }
}

/// Opens with direct I/O, which bypasses the page cache; without it if the file system does not support it.
fn open(engine: &RocksEngine, path: &Path) -> Result<DB, Error> {
    let open = |direct| DB::open_for_read_only(&engine.uncached_options(direct), path, false);
    open(true).or_else(|_unsupported| open(false))
}
