//! Errors of a group's state, and what the caller may do about each.
//!
//! A full disk is a separate error ([`TabletError::is_disk_full`]): pause and try again. So is damage
//! ([`TabletError::is_damage`]): never serve the data, and repair the replica from another one. Messages name files and
//! the kinds of keys, never values.

use std::io;
use std::path::Path;

use model::state::StateError;

/// Why an operation on a tablet or a snapshot failed.
#[derive(Debug, thiserror::Error)]
pub enum TabletError {
    /// No space is left on the disk. The operation had no visible effect and may be tried again.
    #[error("no space left for {what}")]
    DiskFull {
        /// The operation that failed.
        what: String,
    },
    /// The disk or the file system returned an error.
    #[error("{what} failed: {cause}")]
    Io {
        /// The operation that failed.
        what: String,
        /// The error that was returned.
        cause: String,
    },
    /// Stored data differs from what was written. The replica must be repaired from another one.
    #[error("damaged: {what}")]
    Damaged {
        /// The damaged item, and how it was detected.
        what: String,
    },
    /// The transaction began before the last commit: the caller had two writers at once.
    #[error("the transaction was begun before the last commit")]
    Conflict,
    /// The operation cannot be done here. Examples: the snapshot is of another group, of another kind of store, or of
    /// an unknown format; a reader still uses replaced files.
    #[error("refused: {reason}")]
    Refused {
        /// The reason, as a clause that names its subject.
        reason: String,
    },
    /// Parts of the snapshot have not arrived.
    #[error("the snapshot is incomplete: {files} files are missing or only partly received")]
    Incomplete {
        /// Number of files that are missing or only partly received.
        files: usize,
    },
    /// The group's state was removed from this node.
    #[error("the group was removed")]
    Removed,
}

impl TabletError {
    /// Whether the operation failed because the disk is full. The caller pauses and tries the same operation again.
    #[must_use]
    pub const fn is_disk_full(&self) -> bool {
        matches!(self, Self::DiskFull { .. })
    }

    /// Whether stored data is damaged. The replica must be repaired from another one.
    #[must_use]
    pub const fn is_damage(&self) -> bool {
        matches!(self, Self::Damaged { .. })
    }

    pub(crate) fn damaged(what: impl Into<String>) -> Self {
        Self::Damaged { what: what.into() }
    }

    pub(crate) fn refused(reason: impl Into<String>) -> Self {
        Self::Refused {
            reason: reason.into(),
        }
    }

    /// Classifies an error of the file system.
    pub(crate) fn io(what: &str, path: &Path, error: &io::Error) -> Self {
        let what = format!("{what} of {}", path.display());
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::DiskFull { what },
            _ => Self::Io {
                what,
                cause: error.to_string(),
            },
        }
    }

    /// Classifies an error of RocksDB. The binding keeps only the text of a status. The text begins with its code and
    /// subcode (`Status::ToString`), so only that beginning is compared.
    pub(crate) fn rocksdb(what: &str, error: &rocksdb::Error) -> Self {
        let text: &str = error.as_ref();
        let what = what.to_owned();
        if is_out_of_space(text) {
            return Self::DiskFull { what };
        }
        if error.kind() == rocksdb::ErrorKind::Corruption {
            return Self::Damaged {
                what: format!("{what}: {text}"),
            };
        }
        Self::Io {
            what,
            cause: text.to_owned(),
        }
    }

    /// Classifies an error of a read. If the disk cannot return a file's bytes any more, that is damage; the same error
    /// of a write is a failure of the disk.
    pub(crate) fn rocksdb_read(what: &str, error: &rocksdb::Error) -> Self {
        match Self::rocksdb(what, error) {
            Self::Io { what, cause } if is_data_lost(&cause) => Self::Damaged {
                what: format!("{what}: {cause}"),
            },
            other => other,
        }
    }
}

/// Whether a RocksDB status says that a file's bytes are lost: a bad sector, a damaged folder, or a missing file.
fn is_data_lost(text: &str) -> bool {
    const ENDS: [&str; 4] = [
        "Input/output error",
        "No such file or directory",
        // This is how ext4 and XFS report damaged metadata.
        "Structure needs cleaning",
        "Bad message",
    ];
    // RocksDB's file `CURRENT` is missing, which names all others. The database existed before, so this is damage.
    let lacks_current = text.starts_with("Invalid argument")
        && text.ends_with("does not exist (create_if_missing is false)");
    lacks_current || text.starts_with("IO error") && ENDS.iter().any(|end| text.ends_with(end))
}

/// Whether a RocksDB status begins with the code `IOError` and the subcode `NoSpace` or `SpaceLimit`.
fn is_out_of_space(text: &str) -> bool {
    const STARTS: [&str; 2] = [
        "IO error: No space left on device",
        "IO error: Space limit reached",
    ];
    STARTS.iter().any(|start| text.starts_with(start))
}

impl From<TabletError> for StateError {
    fn from(error: TabletError) -> Self {
        match error {
            TabletError::Damaged { what } => Self::Damaged(what),
            TabletError::DiskFull { .. }
            | TabletError::Io { .. }
            | TabletError::Conflict
            | TabletError::Refused { .. }
            | TabletError::Incomplete { .. }
            | TabletError::Removed => Self::Io(error.to_string()),
        }
    }
}

impl From<StateError> for TabletError {
    fn from(error: StateError) -> Self {
        match error {
            StateError::Damaged(what) => Self::Damaged { what },
            error @ StateError::OtherShard => Self::refused(error.to_string()),
            StateError::Io(cause) => Self::Io {
                what: "read of state".to_owned(),
                cause,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_distinguished_from_a_failing_one() {
        let path = Path::new("groups/x");
        let full = io::Error::from(io::ErrorKind::StorageFull);
        assert!(TabletError::io("write", path, &full).is_disk_full());
        let broken = io::Error::other("input/output error");
        let error = TabletError::io("write", path, &broken);
        assert!(!error.is_disk_full() && !error.is_damage());
    }

    #[test]
    fn a_full_disk_is_detected_by_the_status_and_not_by_a_file_name() {
        let full = "IO error: No space left on device: While appending to file: 000009.sst: No space left on device";
        assert!(is_out_of_space(full));
        let other = "IO error: While open a file for appending: No space left on device/000009.sst: Permission denied";
        assert!(!is_out_of_space(other));
    }

    #[test]
    fn a_bad_sector_and_a_missing_file_are_damage_when_read() {
        assert!(is_data_lost(
            "IO error: While pread offset 0 len 8192: /d/000009.sst: Input/output error"
        ));
        assert!(is_data_lost(
            "IO error: No such file or directory: While open a file for random read: /d/000009.sst: No such file or directory"
        ));
        assert!(!is_data_lost(
            "IO error: While open a file for random read: /d/000009.sst: Too many open files"
        ));
        assert!(!is_data_lost("Corruption: block checksum mismatch"));
    }

    #[test]
    fn damage_stays_damage_when_converted_to_a_state_error_and_back() {
        let converted = StateError::from(TabletError::damaged("block"));
        assert!(matches!(converted, StateError::Damaged(_)));
        assert!(TabletError::from(converted).is_damage());
    }
}
