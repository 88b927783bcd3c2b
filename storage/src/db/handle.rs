//! An open RocksDB database with its directory. It counts damaged reads, and removes the directory of a replaced tablet
//! when the last reader is gone.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use model::state::StateError;
use rocksdb::DB;

use super::options::RocksEngine;
use crate::error::TabletError;
use crate::{keys, value_format};

/// Maximum number of damaged reads of one tablet that are logged. All are counted.
const LOGGED_DAMAGE: u64 = 16;

/// An open database and its directory.
pub(super) struct DbHandle {
    db: Option<DB>,
    pub(super) path: PathBuf,
    /// Whether the directory is removed when this is dropped.
    pub(super) remove_on_drop: AtomicBool,
    /// Damaged reads. Shared with the copies that scrubs read.
    pub(super) damaged: Arc<AtomicU64>,
    /// Shows the engine that the directory is in use. It is dropped after the database is closed.
    _in_use: Arc<Path>,
}

impl DbHandle {
    pub(super) fn new(
        engine: &RocksEngine,
        db: DB,
        path: &Path,
        damaged: Arc<AtomicU64>,
    ) -> Arc<Self> {
        Arc::new(Self {
            db: Some(db),
            path: path.to_owned(),
            remove_on_drop: AtomicBool::new(false),
            damaged,
            _in_use: engine.mark_in_use(path),
        })
    }

    pub(super) fn db(&self) -> &DB {
        self.db
            .as_ref()
            .expect("a database is open until its handle is dropped")
    }

    /// Decodes a stored value, and counts damage.
    pub(super) fn decode_value<'a>(
        &self,
        key: &[u8],
        stored: &'a [u8],
    ) -> Result<&'a [u8], StateError> {
        value_format::decode_value(key, stored)
            .map_err(|bad| self.record_damage(key, &bad.to_string()))
    }

    /// Converts the error of a failed read, and counts damage.
    pub(super) fn read_error(&self, key: &[u8], error: &rocksdb::Error) -> StateError {
        match TabletError::rocksdb_read("read of state", error) {
            TabletError::Damaged { what } => self.record_damage(key, &what),
            other => other.into(),
        }
    }

    /// Converts the error of a failed write. RocksDB reports damage that a compaction found in this way, too.
    pub(super) fn write_error(&self, what: &str, error: &rocksdb::Error) -> TabletError {
        let error = TabletError::rocksdb(what, error);
        if let TabletError::Damaged { what } = &error {
            self.record_damage(&[], what);
        }
        error
    }

    pub(super) fn record_damage(&self, key: &[u8], what: &str) -> StateError {
        let before = self.damaged.fetch_add(1, Ordering::Relaxed);
        let kind = key.first().copied().unwrap_or(keys::INTERNAL);
        if before < LOGGED_DAMAGE {
            tracing::error!(tablet = %self.path.display(), kind, what, "stored value is damaged");
        }
        StateError::Damaged(format!("key of kind {kind}: {what}"))
    }
}

impl Drop for DbHandle {
    fn drop(&mut self) {
        drop(self.db.take());
        if self.remove_on_drop.load(Ordering::Acquire)
            && let Err(error) = std::fs::remove_dir_all(&self.path)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            // The next start removes it, because CURRENT does not name it.
            tracing::warn!(tablet = %self.path.display(), %error, "cannot remove a replaced tablet");
        }
    }
}
