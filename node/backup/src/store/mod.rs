//! The store for backups: a folder, or a bucket of an object store with its URL.
//!
//! Several backups may write at the same time. Objects that belong to one backup are stored with [`BackupStore::put`].
//! Shared objects are replaced with [`BackupStore::replace`], which refuses if another backup was faster. An object
//! store compares and writes in one step, with conditional writes. In a folder, the process locks the file `lock`
//! meanwhile. The system releases the lock when the process ends, however it ends.
//!
//! - `client`: the settings and timeouts of an object store.
//! - `parts`: transfers large objects in parts.

mod client;
mod parts;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fs::{File, OpenOptions, TryLockError};
use std::path::{Path as FilePath, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, io};

use bytes::Bytes;
use futures::TryStreamExt as _;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{Error, ObjectStore, PutMode, UpdateVersion};
use parking_lot::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use url::Url;

use client::TransferLimits;
use environment::console;
use environment::exit::{Exit, OrProblem as _, Problem, chain};

/// A folder with objects, on disk or in an object store.
pub struct BackupStore {
    store: Arc<dyn ObjectStore>,
    /// The path of this folder in the object store.
    within: Path,
    /// Most bytes of an object in one request, except in a conditional write.
    part: usize,
    /// `None` for an object store.
    disk: Option<Disk>,
    /// Whether the user was warned that concurrent backups can damage each other here.
    has_warned: AtomicBool,
    /// Whether the object store was tested for conditional writes.
    has_checked: AtomicBool,
}

/// The version of an object when it was read.
#[derive(PartialEq, Eq)]
pub(super) enum ObjectVersion {
    /// There was no object.
    Missing,
    /// The version that the object store gave.
    Stored(UpdateVersion),
    /// The hash of a file's content.
    OnDisk(blake3::Hash),
}

/// Longest wait for the lock of a folder. It is held while one file is compared and renamed.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// The age from which unfinished files in `new` are removed. A killed process leaves them there.
const MAX_UNFINISHED_AGE: Duration = Duration::from_hours(24);
/// After so many failed attempts, a conditional write fails. The retries of the client library do not count.
const MAX_WRITE_ATTEMPTS: usize = 3;
const NO_CONDITIONS: &str = "the store has no conditional writes";
/// An entity tag that no object has.
const NO_TAG: &str = "\"00000000000000000000000000000000\"";

/// Objects in files of this machine. Each file is synced separately: a sync of the whole file system could delay a node
/// that uses the same disk.
struct Disk {
    files: Arc<LocalFileSystem>,
    root: PathBuf,
    /// Folders with new names that are not synced yet.
    changed: Mutex<BTreeSet<PathBuf>>,
}

impl Disk {
    /// Makes the content of an object durable.
    async fn sync(&self, path: &Path) -> io::Result<()> {
        let file = self.files.path_to_filesystem(path)?;
        spawn_blocking(move || File::open(file)?.sync_all()).await?
    }

    /// Renames an object to its final name.
    async fn rename(&self, from: &Path, to: &Path) -> object_store::Result<()> {
        self.files.rename(from, to).await?;
        let file = self.files.path_to_filesystem(to)?;
        let within = |folder: &&FilePath| folder.starts_with(&self.root);
        let folders = file.ancestors().skip(1).take_while(within);
        self.changed.lock().extend(folders.map(FilePath::to_owned));
        Ok(())
    }

    /// Makes all names durable.
    async fn settle(&self) -> io::Result<()> {
        let changed = std::mem::take(&mut *self.changed.lock());
        let new = self.root.join("new");
        let sync = move || {
            // A failure does no harm: the next backup tries again to remove old unfinished files.
            let _kept = remove_old(&new);
            let mut folders = changed.iter();
            folders.try_for_each(|folder| File::open(folder)?.sync_all())
        };
        spawn_blocking(sync).await?
    }

    /// Locks the folder, until the returned file is dropped. Waits while another process has the lock. `None` if the
    /// file system has no locks.
    async fn lock(&self) -> Result<Option<File>, Problem> {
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

/// Whether an error means that the store has no conditional writes. Some stores refuse their headers.
fn has_no_conditions(error: &Error) -> bool {
    matches!(error, Error::NotImplemented) || chain(error).contains("501 Not Implemented")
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

const NOT_SYNCED: &str = "cannot write the backup to the disk";

/// A reference to a stored object, with its size and hash.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Object {
    /// Its name in the store.
    pub name: String,
    /// Its length.
    pub bytes: u64,
    /// BLAKE3, in hex.
    pub hash: String,
}

impl BackupStore {
    /// Opens a folder, which is created if it does not exist, or a URL such as `s3://bucket/backups`, with settings
    /// from environment variables that begin with `AWS_`.
    pub fn open(name: &str) -> Result<Self, Problem> {
        let failed = || format!("cannot use {name}");
        if !name.contains("://") {
            fs::create_dir_all(name).or_problem(Exit::Config, failed)?;
            let root = fs::canonicalize(name).or_problem(Exit::Config, failed)?;
            let files = LocalFileSystem::new_with_prefix(&root);
            let files = Arc::new(files.or_problem(Exit::Config, failed)?);
            let changed = Mutex::default();
            return Ok(Self {
                store: Arc::clone(&files) as Arc<dyn ObjectStore>,
                within: Path::default(),
                part: usize::MAX,
                disk: Some(Disk {
                    files,
                    root,
                    changed,
                }),
                has_warned: AtomicBool::new(false),
                has_checked: AtomicBool::new(false),
            });
        }
        let url = Url::parse(name).or_problem(Exit::Usage, failed)?;
        // All settings have values in UTF-8, so other variables are ignored.
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        Self::in_store(&url, variables, &TransferLimits::default()).or_problem(Exit::Config, failed)
    }

    /// Opens a place in an object store, with settings from these variables.
    fn in_store(
        url: &Url,
        variables: impl IntoIterator<Item = (String, String)>,
        limits: &TransferLimits,
    ) -> object_store::Result<Self> {
        let (store, within) = client::open(url, variables, limits)?;
        Ok(Self {
            store,
            within,
            part: limits.part,
            disk: None,
            has_warned: AtomicBool::new(false),
            has_checked: AtomicBool::new(false),
        })
    }

    fn path(&self, name: &str) -> Path {
        name.split('/')
            .fold(self.within.clone(), |path, part| path.child(part))
    }

    /// Stores an object. Replaces one with the same name.
    pub(super) async fn put(&self, name: &str, bytes: Bytes) -> Result<Object, Problem> {
        let object = Object {
            name: name.to_owned(),
            bytes: bytes.len() as u64,
            hash: blake3::hash(&bytes).to_hex().to_string(),
        };
        let (path, failed) = (self.path(name), || format!("cannot store {name}"));
        let Some(disk) = &self.disk else {
            let put = parts::put(self.store.as_ref(), &path, bytes, self.part).await;
            put.or_problem(Exit::Failed, failed)?;
            return Ok(object);
        };
        let new = self.put_new(disk, name, bytes).await?;
        let renamed = disk.rename(&new, &path).await;
        renamed.or_problem(Exit::Failed, failed)?;
        Ok(object)
    }

    /// Stores a file under a temporary name. It is renamed when it is complete, so that a name never stands for an
    /// incomplete object, even after a power failure.
    async fn put_new(&self, disk: &Disk, name: &str, bytes: Bytes) -> Result<Path, Problem> {
        // The name is random, because processes in different containers can have the same number.
        let new = self.path(&format!("new/{:032x}", rand::random::<u128>()));
        let put = self.store.put(&new, bytes.into()).await;
        put.or_problem(Exit::Failed, || format!("cannot store {name}"))?;
        let synced = disk.sync(&new).await;
        synced.or_problem(Exit::Failed, || NOT_SYNCED.to_owned())?;
        Ok(new)
    }

    /// Reserves a name for [`BackupStore::put`]. Returns whether it was free.
    pub(super) async fn reserve(&self, name: &str) -> Result<bool, Problem> {
        let failed = || format!("cannot store {name}");
        let Some(disk) = &self.disk else {
            let own = format!("{:032x}", rand::random::<u128>());
            return self.put_if(name, own.into(), &ObjectVersion::Missing).await;
        };
        let file = disk.files.path_to_filesystem(&self.path(name));
        let file = file.or_problem(Exit::Failed, failed)?;
        if let Some(folder) = file.parent() {
            fs::create_dir_all(folder).or_problem(Exit::Failed, failed)?;
        }
        match File::create_new(file) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
            made => made.or_problem(Exit::Failed, failed).map(|_| true),
        }
    }

    /// Reads a shared object, if it exists, with the version that [`BackupStore::replace`] needs.
    pub(super) async fn read(&self, name: &str) -> Result<(Option<Bytes>, ObjectVersion), Problem> {
        let failed = || format!("cannot read {name}");
        let found = parts::get(self.store.as_ref(), &self.path(name), self.part).await;
        let (bytes, version) = match found {
            Err(Error::NotFound { .. }) => return Ok((None, ObjectVersion::Missing)),
            found => found.or_problem(Exit::Failed, failed)?,
        };
        let seen = match self.disk {
            Some(_) => ObjectVersion::OnDisk(blake3::hash(&bytes)),
            None => ObjectVersion::Stored(version),
        };
        Ok((Some(bytes), seen))
    }

    /// Replaces an object, if it is still the version that was read. Returns whether it was. The new content must be
    /// unique.
    pub(super) async fn replace(
        &self,
        name: &str,
        bytes: Bytes,
        seen: &ObjectVersion,
    ) -> Result<bool, Problem> {
        let (path, failed) = (self.path(name), || format!("cannot store {name}"));
        if let Some(disk) = &self.disk {
            let new = self.put_new(disk, name, bytes).await?;
            let lock = disk.lock().await?;
            if lock.is_none() {
                self.warn("the folder does not support locks");
            }
            let is_same = self.read(name).await?.1 == *seen;
            let done = match is_same {
                true => disk.rename(&new, &path).await,
                false => self.store.delete(&new).await,
            };
            done.or_problem(Exit::Failed, failed)?;
            return Ok(is_same);
        }
        self.put_if(name, bytes, seen).await
    }

    /// Stores an object in an object store, if the present version is the one that was read. Returns whether it was.
    /// Without conditional writes, it warns and stores the object in any case.
    ///
    /// The object is sent in one request, because parts have no conditions. S3 accepts 5 GiB in one request: the keys
    /// of 58 million sessions of a shard.
    async fn put_if(
        &self,
        name: &str,
        bytes: Bytes,
        seen: &ObjectVersion,
    ) -> Result<bool, Problem> {
        let (path, mut writes) = (self.path(name), 0);
        let mode = match seen {
            ObjectVersion::Stored(version) => PutMode::Update(version.clone()),
            ObjectVersion::Missing | ObjectVersion::OnDisk(_) => PutMode::Create,
        };
        while !self.has_warned.load(Ordering::Relaxed) {
            let mode = mode.clone().into();
            let put = self.store.put_opts(&path, bytes.clone().into(), mode);
            let Err(error) = put.await else {
                self.check_conditions(&path, &bytes).await;
                return Ok(true);
            };
            if has_no_conditions(&error) {
                self.warn(NO_CONDITIONS);
                break;
            }
            // The write may have succeeded all the same: its answer was lost, or the client library repeated it and
            // only the repetition was refused.
            let (stored, now) = self.read(name).await?;
            if stored.is_some_and(|stored| stored == bytes) {
                return Ok(true);
            }
            writes += 1;
            match error {
                Error::AlreadyExists { .. } | Error::Precondition { .. } => return Ok(false),
                _ if now != *seen => return Ok(false),
                error if writes == MAX_WRITE_ATTEMPTS => {
                    let text = format!("cannot store {name}");
                    return Err(Problem::new(Exit::Failed, text).because(error));
                }
                _ => {}
            }
        }
        self.put(name, bytes).await.map(|_| true)
    }

    /// Warns if the store ignores conditions. It sends the first conditional write of a command again, with conditions
    /// that are not met. A store that ignores them stores the same content again, so this leaves no objects behind.
    async fn check_conditions(&self, path: &Path, bytes: &Bytes) {
        if self.has_checked.swap(true, Ordering::Relaxed) {
            return;
        }
        let other = UpdateVersion {
            e_tag: Some(NO_TAG.to_owned()),
            version: None,
        };
        for mode in [PutMode::Create, PutMode::Update(other)] {
            let put = self.store.put_opts(path, bytes.clone().into(), mode.into());
            match put.await {
                Err(error) if !has_no_conditions(&error) => {}
                Ok(_) | Err(_) => self.warn(NO_CONDITIONS),
            }
        }
    }

    fn warn(&self, why: &str) {
        if !self.has_warned.swap(true, Ordering::Relaxed) {
            console::note(&format!(
                "{why}: run only one `pspd backup create` or `forget` at a time, or keys of sessions may be lost or come back"
            ));
        }
    }

    /// Makes everything that was stored durable.
    pub(super) async fn flush(&self) -> Result<(), Problem> {
        match &self.disk {
            None => Ok(()),
            Some(disk) => {
                let settled = disk.settle().await;
                settled.or_problem(Exit::Failed, || NOT_SYNCED.to_owned())
            }
        }
    }

    /// Reads an object, if it exists.
    pub(super) async fn find(&self, name: &str) -> Result<Option<Bytes>, Problem> {
        Ok(self.read(name).await?.0)
    }

    /// Reads an object that must exist, and checks its hash.
    pub(super) async fn get(&self, object: &Object) -> Result<Bytes, Problem> {
        let damaged = |what| Problem::new(Exit::Failed, format!("{}: {what}", object.name));
        let bytes = self.find(&object.name).await?;
        let bytes = bytes.ok_or_else(|| damaged("is missing"))?;
        match blake3::hash(&bytes).to_hex().as_str() == object.hash {
            true => Ok(bytes),
            false => Err(damaged("was changed or is damaged")),
        }
    }

    /// The names of the objects in a folder of this place, in alphabetical order.
    pub(super) async fn list(&self, folder: &str) -> Result<Vec<String>, Problem> {
        let listed = self.store.list(Some(&self.path(folder)));
        let names = listed.map_ok(|it| it.location.filename().unwrap_or("").to_owned());
        let names = names.try_collect::<Vec<String>>().await;
        let mut names = names.or_problem(Exit::Failed, || format!("cannot list {folder}"))?;
        names.sort_unstable();
        Ok(names)
    }
}
