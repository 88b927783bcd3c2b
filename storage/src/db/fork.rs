//! Turns a checkpoint of one group's tablet into the first tablet of another group.

use std::path::Path;

use rocksdb::{DB, WriteBatch};

use crate::db::options::{RocksEngine, without_log};
use crate::db::tablet::encode_applied;
use crate::error::TabletError;
use crate::state::Fork;
use crate::{keys, value_format};

/// Changes the checkpoint in this directory, durably. Its cost does not depend on the number of removed values.
pub(super) fn rewrite(engine: &RocksEngine, path: &Path, fork: &Fork) -> Result<(), TabletError> {
    let mut batch = WriteBatch::default();
    for first in keys::first_of_kinds()
        .iter()
        .filter(|first| !(fork.keeps_kind)(first))
    {
        batch.delete_range([keys::encode(first)[0]], keys::end_of_kind(first));
    }
    for (key, value) in &fork.changes {
        let key = keys::encode(key);
        match value {
            Some(value) => batch.put(key, value_format::encode_value(&key, value)),
            None => batch.delete(key),
        }
    }
    let internal = [
        (keys::IDENTITY, fork.group.to_be_bytes().to_vec()),
        (keys::APPLIED, encode_applied(0, &fork.applied)),
    ];
    for (key, value) in internal {
        batch.put(key, value_format::encode_value(&key, &value));
    }
    let mut options = engine.options(false);
    // Closing would wait for a compaction.
    options.set_disable_auto_compactions(true);
    let db = DB::open(&options, path)
        .map_err(|error| TabletError::rocksdb_read("open of a fork", &error))?;
    db.write_opt(batch, &without_log())
        .and_then(|()| db.flush())
        .map_err(|error| TabletError::rocksdb("creation of a fork", &error))
}
