//! Receives a snapshot from another node.
//!
//! Files are staged under the hash of their content: as `<hash>.part` while they arrive, as `<hash>` when the hash
//! matches and the content is synced. So an interrupted transfer continues, also after a restart. It also continues
//! with a newer snapshot, which then lacks only the files that are not staged yet. The pieces of one file arrive in
//! order, the files in any order.
//!
//! This does not install the snapshot: `TabletStore::install` does.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::error::TabletError;
use crate::snapshot::directory::Directory;
use crate::snapshot::manifest::{FileEntry, SnapshotManifest};

/// A file that has to be sent, or the rest of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MissingPart {
    /// Number of the file in the manifest.
    pub file: usize,
    /// Offset of the first missing byte.
    pub offset: u64,
    /// Number of missing bytes.
    pub length: u64,
}

/// A snapshot that is being received.
pub struct SnapshotReceiver {
    manifest: SnapshotManifest,
    staging: Directory,
    /// Tells the store that the staged files are in use.
    _staging_use: Arc<()>,
    /// The files that are not complete yet, by their number in the manifest.
    arriving: BTreeMap<usize, PartialFile>,
    /// Whether every value of the snapshot was read and checked.
    verified: AtomicBool,
}

/// The received part of a file: its length in bytes, and its hash.
struct PartialFile {
    length: u64,
    hasher: blake3::Hasher,
}

impl std::fmt::Debug for SnapshotReceiver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("SnapshotReceiver")
            .field(&self.manifest)
            .finish()
    }
}

impl SnapshotReceiver {
    /// Continues with the files that are already staged. Removes those that this snapshot does not need.
    pub(crate) fn new(
        manifest: SnapshotManifest,
        staging: Directory,
        staging_use: Arc<()>,
    ) -> Result<Self, TabletError> {
        let wanted: BTreeSet<String> = manifest
            .files
            .iter()
            .flat_map(|file| [staged(file), partial(file)])
            .collect();
        for name in staging.names()? {
            if !wanted.contains(&name) {
                staging.remove(&name)?;
            }
        }
        let mut receiver = Self {
            manifest,
            staging,
            _staging_use: staging_use,
            arriving: BTreeMap::new(),
            verified: AtomicBool::new(false),
        };
        // Files with the same content share one staged file and one transfer.
        let mut seen = BTreeSet::new();
        for file in 0..receiver.manifest.files.len() {
            if receiver
                .manifest
                .files
                .get(file)
                .is_some_and(|entry| seen.insert(entry.hash))
            {
                receiver.resume(file)?;
            }
        }
        Ok(receiver)
    }

    /// Returns the manifest of the snapshot.
    #[must_use]
    pub const fn manifest(&self) -> &SnapshotManifest {
        &self.manifest
    }

    /// Returns the parts that the sender must still send. Empty when everything has arrived.
    #[must_use]
    pub fn missing(&self) -> Vec<MissingPart> {
        self.arriving
            .iter()
            .filter_map(|(&file, arriving)| {
                let entry = self.manifest.files.get(file)?;
                Some(MissingPart {
                    file,
                    offset: arriving.length,
                    length: entry.length.saturating_sub(arriving.length),
                })
            })
            .collect()
    }

    /// Writes the next piece of a file. After the last piece, the file is verified and made durable.
    ///
    /// # Errors
    /// [`TabletError::Refused`] when the piece is not the next one. [`TabletError::Damaged`] when the complete file
    /// does not match the manifest: it is dropped and must be sent again.
    pub fn write_at(&mut self, file: usize, offset: u64, data: &[u8]) -> Result<(), TabletError> {
        let entry = self.manifest.files.get(file);
        let entry = entry
            .ok_or_else(|| TabletError::refused(format!("the snapshot has no file {file}")))?;
        let Some(arriving) = self.arriving.get_mut(&file) else {
            return Err(TabletError::refused(format!(
                "{} has already been received",
                entry.name
            )));
        };
        let end = offset.checked_add(u64::try_from(data.len()).unwrap_or(u64::MAX));
        let end = end.filter(|end| offset == arriving.length && *end <= entry.length);
        let end = end.ok_or_else(|| {
            TabletError::refused(format!("a piece of {} is not the next one", entry.name))
        })?;
        self.staging.append(&partial(entry), offset, data)?;
        arriving.hasher.update(data);
        arriving.length = end;
        if end == entry.length {
            self.finish(file)?;
        }
        Ok(())
    }

    /// Returns the manifest and the staged files, if all have arrived.
    pub(crate) fn complete(&self) -> Result<(&SnapshotManifest, &Directory), TabletError> {
        match self.arriving.len() {
            0 => Ok((&self.manifest, &self.staging)),
            files => Err(TabletError::Incomplete { files }),
        }
    }

    pub(crate) fn set_verified(&self) {
        self.verified.store(true, Ordering::Release);
    }

    pub(crate) fn is_verified(&self) -> bool {
        self.verified.load(Ordering::Acquire)
    }

    /// Continues to receive a file after the part that is staged, if any.
    fn resume(&mut self, file: usize) -> Result<(), TabletError> {
        let Some(entry) = self.manifest.files.get(file) else {
            return Ok(());
        };
        if self.staging.length(&staged(entry))? == Some(entry.length) {
            return Ok(());
        }
        let part = partial(entry);
        let length = match self.staging.length(&part)? {
            Some(length) if length <= entry.length => length,
            Some(_) => {
                self.staging.remove(&part)?;
                0
            }
            None => 0,
        };
        let hasher = self.staging.hash(&part, length)?;
        let whole = length == entry.length;
        self.arriving.insert(file, PartialFile { length, hasher });
        if whole {
            // An empty file may have no partial file yet, so this creates it.
            self.staging.append(&part, length, &[])?;
            match self.finish(file) {
                // A crash damaged the partial file, so it must be sent again.
                Err(TabletError::Damaged { .. }) => {}
                other => return other,
            }
        }
        Ok(())
    }

    /// Verifies a file that was received completely, and makes it durable.
    fn finish(&mut self, file: usize) -> Result<(), TabletError> {
        let (Some(entry), Some(arriving)) =
            (self.manifest.files.get(file), self.arriving.get_mut(&file))
        else {
            return Ok(());
        };
        let part = partial(entry);
        if *arriving.hasher.finalize().as_bytes() != entry.hash {
            *arriving = PartialFile {
                length: 0,
                hasher: blake3::Hasher::new(),
            };
            self.staging.remove(&part)?;
            return Err(TabletError::damaged(format!(
                "{} differs from its hash after the transfer",
                entry.name
            )));
        }
        self.staging.sync(&part)?;
        self.staging.rename(&part, &staged(entry))?;
        self.arriving.remove(&file);
        Ok(())
    }
}

/// The name under which a complete file is staged.
pub(crate) fn staged(file: &FileEntry) -> String {
    file.hash.iter().fold(String::new(), |mut name, byte| {
        write!(name, "{byte:02x}").expect("a string takes what is written");
        name
    })
}

fn partial(file: &FileEntry) -> String {
    format!("{}.part", staged(file))
}
