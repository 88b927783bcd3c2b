//! A group's directory on disk.
//!
//! ```text
//! groups/<group, 8 hex digits>/CURRENT        names the current tablet; replaced atomically
//!                              tablet-N/      a RocksDB database
//!                              snapshot-N/    files/ of a checkpoint, and its manifest SNAPSHOT, written last
//!                              staging/       files of a snapshot that is being received
//!                              arriving/      a received snapshot as a tablet, while it is verified
//!                              cold/          a checkpoint of the tablet, while it is scrubbed
//!                              fork/          the directory of another group, while it is made from this one
//!        <group>.removed, <group>.damaged     see `quarantine.rs`
//! ```
//! - A tablet that CURRENT does not name, and a snapshot without its manifest, were left by a crash. The next open
//!   removes them.
//! - A directory with state but without a readable CURRENT is damaged. It is never taken for an empty group.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;

use crate::db::options::RocksEngine;
use crate::db::tablet::RocksTablet;
use crate::db::{fork, quarantine};
use crate::error::TabletError;
use crate::snapshot::directory::{Directory, replace_file, sync_path};
use crate::snapshot::receiver::staged;
use crate::snapshot::{Snapshot, SnapshotManifest, StoreKind};
use crate::state::store::{GroupStorage, PendingSnapshot};
use crate::state::{Fork, Tablet, verify};

const CURRENT: &str = "CURRENT";
const SNAPSHOT: &str = "SNAPSHOT";
const FILES: &str = "files";
const STAGING: &str = "staging";
const ARRIVING: &str = "arriving";
const COLD: &str = "cold";
const FORK: &str = "fork";
const TABLET: &str = "tablet-";
const SNAPSHOT_DIR: &str = "snapshot-";
const DRAFT: &str = ".draft";

/// One group's directory, with its tablet open.
#[derive(Debug)]
pub(crate) struct DiskGroupStorage {
    engine: Arc<RocksEngine>,
    group: u32,
    directory: PathBuf,
    tablet: RwLock<Arc<RocksTablet>>,
    /// The number of the current tablet.
    number: AtomicU64,
    /// The number of the next tablet or snapshot.
    next: AtomicU64,
}

/// Lists the groups below a directory.
pub(crate) fn list_groups(groups: &Path) -> Result<Vec<u32>, TabletError> {
    let mut out: Vec<u32> = names(groups)?
        .iter()
        .filter(|name| name.len() == 8)
        .filter_map(|name| u32::from_str_radix(name, 16).ok())
        .collect();
    out.sort_unstable();
    Ok(out)
}

impl DiskGroupStorage {
    /// Opens a group's directory, or creates it. Also returns its newest complete snapshot with that snapshot's number.
    pub(crate) fn open(
        engine: Arc<RocksEngine>,
        groups: &Path,
        group: u32,
    ) -> Result<(Self, Option<(u64, Snapshot)>), TabletError> {
        quarantine::finish_removal(groups, group)?;
        let directory = groups.join(format!("{group:08x}"));
        {
            let _no_fork = engine.creating.lock();
            make_dir(&directory)?;
        }
        let entries = names(&directory)?;
        let (number, tablet) = match read_pointer(&directory)? {
            Some(number) => {
                let path = directory.join(format!("{TABLET}{number}"));
                (number, RocksTablet::open(&engine, &path, group)?)
            }
            None => (1, first_tablet(&engine, &directory, &entries, group)?),
        };
        let mut newest = number;
        let mut snapshot = None;
        let mut numbered: Vec<(u64, &String)> = entries
            .iter()
            .filter_map(|name| Some((number_of(name, SNAPSHOT_DIR)?, name)))
            .collect();
        numbered.sort_unstable();
        for (number, name) in numbered.into_iter().rev() {
            newest = newest.max(number);
            let path = directory.join(name);
            match snapshot {
                None => match read_snapshot(&path, group)? {
                    Some(whole) => snapshot = Some((number, whole)),
                    None => remove_dir(&path)?,
                },
                Some(_) => remove_dir(&path)?,
            }
        }
        for name in &entries {
            let replaced = number_of(name, TABLET).is_some_and(|other| other != number);
            if replaced || [ARRIVING, COLD, FORK].contains(&name.as_str()) {
                remove_dir(&directory.join(name))?;
            } else if name.ends_with(DRAFT) {
                Directory::Disk(directory.clone()).remove(name)?;
            }
        }
        let home = Self {
            engine,
            group,
            directory,
            tablet: RwLock::new(Arc::new(tablet)),
            number: AtomicU64::new(number),
            next: AtomicU64::new(newest + 1),
        };
        Ok((home, snapshot))
    }

    /// Builds a tablet from staged files, without making it current. Reads and checks every value unless `verified`.
    fn build(
        &self,
        tablet: &Path,
        manifest: &SnapshotManifest,
        staging: &Path,
        verified: bool,
    ) -> Result<RocksTablet, TabletError> {
        link_files(tablet, manifest, staging)?;
        let opened = RocksTablet::open(&self.engine, tablet, self.group)?;
        if !verified {
            verify(&opened)?;
        }
        if opened.applied() != manifest.applied {
            return Err(TabletError::damaged(
                "the snapshot holds another commit than it says",
            ));
        }
        Ok(opened)
    }
}

impl GroupStorage for DiskGroupStorage {
    fn kind(&self) -> StoreKind {
        StoreKind::RocksDb
    }

    fn tablet(&self) -> Arc<dyn Tablet> {
        Arc::<RocksTablet>::clone(&self.tablet.read())
    }

    fn checkpoint(&self) -> Result<PendingSnapshot, TabletError> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let directory = self.directory.join(format!("{SNAPSHOT_DIR}{number}"));
        make_dir(&directory)?;
        let files = directory.join(FILES);
        let tablet = Arc::clone(&self.tablet.read());
        match tablet.checkpoint(&files) {
            Ok(applied) => Ok(PendingSnapshot {
                number,
                applied,
                files: Directory::Disk(files),
                directory: Some(directory),
            }),
            Err(error) => {
                remove_dir(&directory)?;
                Err(error)
            }
        }
    }

    fn fork(&self, fork: &Fork) -> Result<bool, TabletError> {
        let groups = self.directory.parent().unwrap_or(&self.directory);
        let (draft, home) = (
            self.directory.join(FORK),
            groups.join(format!("{:08x}", fork.group)),
        );
        let make = || {
            let path = draft.join(format!("{TABLET}1"));
            make_dir(&draft)?;
            self.tablet.read().clone().checkpoint(&path)?;
            fork::rewrite(&self.engine, &path, fork)?;
            sync_path(&path)?;
            write_pointer(&draft, 1)?;
            let _no_open = self.engine.creating.lock();
            if home.exists() {
                return Ok(false);
            }
            fs::rename(&draft, &home).map_err(|error| TabletError::io("moving", &draft, &error))?;
            Ok(true)
        };
        remove_dir(&draft)?;
        let made = if home.exists() { Ok(false) } else { make() };
        remove_dir(&draft)?;
        // Also if an earlier try has renamed it.
        sync_path(groups)?;
        sync_path(&self.directory)?;
        made
    }

    fn uncached_copy(&self) -> Result<Arc<dyn Tablet>, TabletError> {
        let path = self.directory.join(COLD);
        remove_dir(&path)?;
        let tablet = Arc::clone(&self.tablet.read());
        let copy = tablet.uncached_copy(&self.engine, &path);
        if copy.is_err() {
            remove_dir(&path)?;
        }
        Ok(Arc::new(copy?))
    }

    fn save_snapshot(
        &self,
        draft: &PendingSnapshot,
        manifest: &SnapshotManifest,
    ) -> Result<(), TabletError> {
        match &draft.directory {
            Some(directory) => replace_file(directory, SNAPSHOT, &manifest.encode()),
            None => Ok(()),
        }
    }

    fn staging(&self) -> Result<Directory, TabletError> {
        let staging = self.directory.join(STAGING);
        make_dir(&staging)?;
        Ok(Directory::Disk(staging))
    }

    fn verify(&self, manifest: &SnapshotManifest, staging: &Directory) -> Result<(), TabletError> {
        let Directory::Disk(staging) = staging else {
            return Err(TabletError::refused(
                "the snapshot was not received on disk",
            ));
        };
        let arriving = self.directory.join(ARRIVING);
        remove_dir(&arriving)?;
        let read = self.build(&arriving, manifest, staging, false).map(drop);
        remove_dir(&arriving)?;
        read
    }

    fn install(
        &self,
        manifest: &SnapshotManifest,
        staging: &Directory,
        verified: bool,
    ) -> Result<(u64, Snapshot), TabletError> {
        let Directory::Disk(staging) = staging else {
            return Err(TabletError::refused(
                "the snapshot was not received on disk",
            ));
        };
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let tablet_dir = self.directory.join(format!("{TABLET}{number}"));
        let snapshot_dir = self.directory.join(format!("{SNAPSHOT_DIR}{number}"));
        let files = snapshot_dir.join(FILES);
        let prepared = self
            .build(&tablet_dir, manifest, staging, verified)
            .and_then(|tablet| {
                make_dir(&snapshot_dir)?;
                link_files(&files, manifest, staging)?;
                replace_file(&snapshot_dir, SNAPSHOT, &manifest.encode())?;
                sync_path(&self.directory)?;
                write_pointer(&self.directory, number)?;
                Ok(tablet)
            });
        match prepared {
            Ok(tablet) => {
                let old = std::mem::replace(&mut *self.tablet.write(), Arc::new(tablet));
                old.remove_on_drop();
                self.number.store(number, Ordering::Release);
                let files = Directory::Disk(files);
                Ok((
                    number,
                    Snapshot::new(manifest.clone(), files, Some(snapshot_dir)),
                ))
            }
            Err(error) => {
                // If the write of the pointer failed late, a crash may still make it durable. The tablet that it names
                // must exist then.
                if read_pointer(&self.directory)? != Some(number) {
                    remove_dir(&tablet_dir)?;
                    remove_dir(&snapshot_dir)?;
                }
                Err(error)
            }
        }
    }

    fn tablet_number(&self) -> u64 {
        self.number.load(Ordering::Acquire)
    }

    fn obsolete_files(&self, snapshot: Option<u64>) -> Result<Vec<String>, TabletError> {
        let tablet = read_pointer(&self.directory)?;
        let mut found = names(&self.directory)?;
        found.retain(|name| {
            let is_tablet = tablet.is_some_and(|current| number_of(name, TABLET) == Some(current));
            let is_snapshot =
                snapshot.is_some_and(|newest| number_of(name, SNAPSHOT_DIR) == Some(newest));
            let is_empty = || names(&self.directory.join(name)).is_ok_and(|all| all.is_empty());
            !(is_tablet || is_snapshot || name == CURRENT || name == STAGING && is_empty())
        });
        Ok(found)
    }

    fn remove(&self) -> Result<(), TabletError> {
        self.tablet.read().remove_on_drop();
        match self.directory.parent() {
            Some(groups) => quarantine::remove_group(groups, self.group),
            None => remove_dir(&self.directory),
        }
    }
}

/// Creates the first tablet of a group that has no pointer yet. A tablet from an interrupted creation is replaced:
/// nothing was committed to it.
fn first_tablet(
    engine: &RocksEngine,
    directory: &Path,
    entries: &[String],
    group: u32,
) -> Result<RocksTablet, TabletError> {
    let first = format!("{TABLET}1");
    let state = |name: &&String| name.starts_with(TABLET) || name.starts_with(SNAPSHOT_DIR);
    let lost =
        || TabletError::damaged(format!("{} is missing in {}", CURRENT, directory.display()));
    if entries.iter().filter(state).any(|name| *name != first) {
        return Err(lost());
    }
    let path = directory.join(&first);
    if entries.contains(&first) {
        // Nothing is committed before the pointer exists. A half-created tablet does not open and has no tables.
        let empty = match RocksTablet::open(engine, &path, group) {
            Ok(tablet) => tablet.applied().is_none(),
            Err(_) => !names(&path)?.iter().any(|name| name.ends_with(".sst")),
        };
        if !empty {
            return Err(lost());
        }
        remove_dir(&path)?;
    }
    let tablet = RocksTablet::create(engine, &path, group)?;
    sync_path(&path)?;
    write_pointer(directory, 1)?;
    Ok(tablet)
}

/// Creates a directory with a snapshot's files. Tables and blob files never change, so they are hard-linked; the others
/// are copied.
fn link_files(
    directory: &Path,
    manifest: &SnapshotManifest,
    staging: &Path,
) -> Result<(), TabletError> {
    make_dir(directory)?;
    for file in &manifest.files {
        let (from, to) = (staging.join(staged(file)), directory.join(&file.name));
        let immutable = file.name.ends_with(".sst") || file.name.ends_with(".blob");
        if immutable {
            fs::hard_link(&from, &to).map_err(|error| TabletError::io("link", &to, &error))?;
        } else {
            fs::copy(&from, &to).map_err(|error| TabletError::io("copy", &to, &error))?;
            sync_path(&to)?;
        }
    }
    sync_path(directory)
}

/// Returns the number of the tablet that CURRENT names; `None` if there is no CURRENT.
fn read_pointer(directory: &Path) -> Result<Option<u64>, TabletError> {
    let path = directory.join(CURRENT);
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) if error.kind() == ErrorKind::InvalidData => String::new(),
        Err(error) => return Err(TabletError::io("read", &path, &error)),
    };
    let number = text
        .split(' ')
        .next()
        .and_then(|name| number_of(name, TABLET))
        .filter(|number| pointer_text(*number) == text);
    number
        .map(Some)
        .ok_or_else(|| TabletError::damaged(path.display().to_string()))
}

fn write_pointer(directory: &Path, number: u64) -> Result<(), TabletError> {
    replace_file(directory, CURRENT, pointer_text(number).as_bytes())
}

fn pointer_text(number: u64) -> String {
    let name = format!("{TABLET}{number}");
    format!("{name} {:08x}\n", crc32c::crc32c(name.as_bytes()))
}

/// Opens a snapshot of an earlier run of the process, if it is complete.
fn read_snapshot(directory: &Path, group: u32) -> Result<Option<Snapshot>, TabletError> {
    let path = directory.join(SNAPSHOT);
    let bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(TabletError::io("read", &path, &error)),
    };
    let Ok(manifest) = SnapshotManifest::decode(&bytes) else {
        tracing::warn!(snapshot = %directory.display(), "removed a snapshot with a damaged manifest");
        return Ok(None);
    };
    let files = Directory::Disk(directory.join(FILES));
    for file in &manifest.files {
        if files.length(&file.name)? != Some(file.length) {
            tracing::warn!(snapshot = %directory.display(), file = file.name, "removed a snapshot with a missing file");
            return Ok(None);
        }
    }
    Ok((manifest.group == group)
        .then(|| Snapshot::new(manifest, files, Some(directory.to_owned()))))
}

/// Returns the number in a name that consists of `prefix` and a number.
fn number_of(name: &str, prefix: &str) -> Option<u64> {
    let digits = name.strip_prefix(prefix)?;
    let number: u64 = digits.parse().ok()?;
    (number.to_string() == digits).then_some(number)
}

/// Returns the names of a directory's entries. A missing directory has none.
pub(super) fn names(directory: &Path) -> Result<Vec<String>, TabletError> {
    let list = || -> std::io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(directory)? {
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
        Ok(names)
    };
    match list() {
        Ok(names) => Ok(names),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(TabletError::io("listing", directory, &error)),
    }
}

/// Creates a directory and its parents, durably.
fn make_dir(path: &Path) -> Result<(), TabletError> {
    if path.is_dir() {
        return Ok(());
    }
    if let Some(parent) = path.parent() {
        if !parent.as_os_str().is_empty() {
            make_dir(parent)?;
        }
        match fs::create_dir(path) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => {
                return Err(TabletError::io("creation", path, &error));
            }
            _ => {}
        }
        if !parent.as_os_str().is_empty() {
            sync_path(parent)?;
        }
    }
    Ok(())
}

pub(super) fn remove_dir(path: &Path) -> Result<(), TabletError> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(TabletError::io("removal", path, &error))
        }
        _ => Ok(()),
    }
}
