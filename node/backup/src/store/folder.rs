//! Objects in files of this machine.
//!
//! A file is written under a temporary name in `new`, synced, and then renamed. So a name never stands for an incomplete
//! object, even after a power failure. Each file is synced separately: a sync of the whole file system could delay a
//! node that uses the same disk.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path as FilePath, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use environment::console;
use environment::exit::{Exit, OrProblem as _, Problem};
use object_store::path::Path;
use parking_lot::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

/// Longest wait for the lock of a folder. It is held while one file is compared and renamed.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// The age from which unfinished files in `new` are removed. A killed process leaves them there.
const MAX_UNFINISHED_AGE: Duration = Duration::from_hours(24);

pub(super) struct Folder {
    root: PathBuf,
    /// Folders with new names that are not synced yet.
    changed: Mutex<BTreeSet<PathBuf>>,
}

impl Folder {
    /// Creates nothing. A folder that does not exist has no objects.
    pub(super) fn open(root: &FilePath) -> io::Result<Self> {
        let root = match fs::read_dir(root) {
            Err(error) if error.kind() == ErrorKind::NotFound => std::path::absolute(root),
            found => found.and_then(|_| fs::canonicalize(root)),
        };
        Ok(Self {
            root: root?,
            changed: Mutex::default(),
        })
    }

    /// Creates the missing parents of the folder, and tells the user.
    pub(super) fn create_parents(&self) -> Result<(), Problem> {
        let parents = self.root.ancestors().skip(1);
        let missing: Vec<_> = parents.take_while(|parent| !parent.exists()).collect();
        if let Some(highest) = missing.last() {
            create_parent(&self.root).or_problem(Exit::Config, || {
                format!("cannot create {}", self.root.display())
            })?;
            let changed = missing.iter().filter_map(|folder| folder.parent());
            self.changed.lock().extend(changed.map(FilePath::to_owned));
            console::note(&format!(
                "created the folders of {}, because {} did not exist: if you expected it to, check its spelling and whether its disk is mounted",
                self.root.display(),
                highest.display()
            ));
        }
        Ok(())
    }

    /// Creates the folder if it does not exist. A missing parent is probably a mistake, or a disk that is not mounted.
    pub(super) fn create(&self) -> Result<(), Problem> {
        let parent = self.root.parent().unwrap_or(&self.root);
        match fs::create_dir(&self.root) {
            Ok(()) => drop(self.changed.lock().insert(parent.to_owned())),
            Err(_) if self.root.is_dir() => {}
            Err(error) => {
                let hint = format!(
                    "{} must exist and be writable: is it spelled right, and is its disk mounted?",
                    parent.display()
                );
                return Err(Problem::new(
                    Exit::Config,
                    format!("cannot create {}", self.root.display()),
                )
                .because(error)
                .hint(hint));
            }
        }
        Ok(())
    }

    /// Adds the files of a folder and of its subfolders.
    pub(super) fn add_sizes(
        &self,
        folder: &str,
        sizes: &mut BTreeMap<String, u64>,
    ) -> io::Result<()> {
        for entry in unless_missing(fs::read_dir(self.root.join(folder)))?
            .into_iter()
            .flatten()
        {
            let entry = entry?;
            let name = format!("{folder}/{}", entry.file_name().display());
            if entry.file_type()?.is_dir() {
                self.add_sizes(&name, sizes)?;
            } else if let Some(file) = unless_missing(fs::metadata(entry.path()))? {
                sizes.insert(name, file.len());
            }
        }
        Ok(())
    }

    /// Removes a file, and a backup's subfolder with its last file.
    pub(super) fn remove(&self, path: &Path) -> io::Result<()> {
        let file = self.file(path);
        let Some(parent) = unless_missing(fs::remove_file(&file))?.and_then(|_| file.parent())
        else {
            return Ok(());
        };
        if path.parts().count() > 2 {
            let _has_others = fs::remove_dir(parent);
        } else {
            self.changed.lock().insert(parent.to_owned());
        }
        Ok(())
    }

    /// Removes the unfinished files of processes that have ended. One may have the keys of erased sessions.
    pub(super) fn remove_abandoned(&self) -> io::Result<()> {
        for entry in unless_missing(fs::read_dir(self.root.join("new")))?
            .into_iter()
            .flatten()
        {
            let path = entry?.path();
            // A writer locks its file before the first byte.
            if let Some(file) = unless_missing(File::open(&path))?
                && file.metadata()?.len() > 0
                && file.try_lock_shared().is_ok()
            {
                unless_missing(fs::remove_file(&path))?;
            }
        }
        Ok(())
    }

    fn file(&self, path: &Path) -> PathBuf {
        self.root.join(path.as_ref())
    }

    /// Writes a durable file under a temporary name, for [`Folder::rename`]. It is locked while it is open.
    pub(super) async fn write_new(&self, bytes: Bytes) -> io::Result<(PathBuf, File)> {
        // The name is random, because processes in different containers can have the same number.
        let new = format!("new/{:032x}", rand::random::<u128>());
        let new = self.root.join(new);
        let write = move || -> io::Result<(PathBuf, File)> {
            create_parent(&new)?;
            let mut file = File::create_new(&new)?;
            let _has_no_locks = file.try_lock();
            if let Err(error) = file.write_all(&bytes).and_then(|()| file.sync_all()) {
                // The disk may be full. If this fails too, `settle` removes the file a day later.
                let _kept = fs::remove_file(&new);
                return Err(error);
            }
            Ok((new, file))
        };
        spawn_blocking(write).await?
    }

    /// Gives a file its final name. The name is durable after [`Folder::settle`].
    pub(super) async fn rename(&self, new: &FilePath, path: &Path) -> io::Result<()> {
        let file = self.file(path);
        create_parent(&file)?;
        tokio::fs::rename(new, &file).await?;
        let within = |folder: &&FilePath| folder.starts_with(&self.root);
        let folders = file.ancestors().skip(1).take_while(within);
        self.changed.lock().extend(folders.map(FilePath::to_owned));
        Ok(())
    }

    /// Creates an empty file. Returns whether the name was free.
    pub(super) fn reserve(&self, path: &Path) -> io::Result<bool> {
        let file = self.file(path);
        create_parent(&file)?;
        match File::create_new(file) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
            made => made.map(|_| true),
        }
    }

    /// Reads a file, if it exists.
    pub(super) async fn read(&self, path: &Path) -> io::Result<Option<Bytes>> {
        match tokio::fs::read(self.file(path)).await {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => Ok(Some(read?.into())),
        }
    }

    /// The length of a file, if it exists.
    pub(super) fn size(&self, path: &Path) -> io::Result<Option<u64>> {
        match fs::metadata(self.file(path)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            found => Ok(Some(found?.len())),
        }
    }

    /// The names of the files in a folder. A folder that does not exist has none.
    pub(super) fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        let entries = match fs::read_dir(self.file(path)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut names = Vec::new();
        for entry in entries {
            let entry = entry?;
            // Early releases wrote unfinished files as `NAME#1`.
            let name = entry.file_name().into_string().ok();
            names.extend(name.filter(|name| !name.contains('#') && entry.path().is_file()));
        }
        Ok(names)
    }

    /// Makes all names durable.
    pub(super) async fn settle(&self) -> io::Result<()> {
        let changed = std::mem::take(&mut *self.changed.lock());
        let new = self.root.join("new");
        let sync = move || {
            // A failure does no harm: the next backup tries again to remove old unfinished files.
            let _kept = remove_old(&new);
            let mut folders = changed.iter();
            folders.try_for_each(|folder| {
                unless_missing(File::open(folder))?.map_or(Ok(()), |folder| folder.sync_all())
            })
        };
        spawn_blocking(sync).await?
    }

    /// Locks the folder, until the returned file is dropped. Waits while another process has the lock. `None` if the
    /// file system has no locks.
    pub(super) async fn lock(&self) -> Result<Option<File>, Problem> {
        let path = self.root.join("lock");
        // Network file systems can lock only files that are open for writing.
        let mut options = OpenOptions::new();
        let file = options.create(true).truncate(false).write(true).open(&path);
        let Ok(file) = file else { return Ok(None) };
        let end = Instant::now() + LOCK_TIMEOUT;
        loop {
            match file.try_lock() {
                Ok(()) => return Ok(Some(file)),
                Err(TryLockError::Error(_)) => return Ok(None),
                Err(TryLockError::WouldBlock) if Instant::now() < end => {
                    sleep(LOCK_RETRY_INTERVAL).await;
                }
                Err(TryLockError::WouldBlock) => {
                    let text =
                        format!("another process has locked {} for too long", path.display());
                    let hint = "stop that process, or wait until it has ended";
                    return Err(Problem::new(Exit::Unavailable, text).hint(hint));
                }
            }
        }
    }
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        found => found.map(Some),
    }
}

fn create_parent(file: &FilePath) -> io::Result<()> {
    file.parent().map_or(Ok(()), fs::create_dir_all)
}

fn remove_old(folder: &FilePath) -> io::Result<()> {
    for file in fs::read_dir(folder)? {
        let file = file?;
        let age = file.metadata()?.modified()?.elapsed();
        if age.is_ok_and(|age| age > MAX_UNFINISHED_AGE) {
            fs::remove_file(file.path())?;
        }
    }
    Ok(())
}
