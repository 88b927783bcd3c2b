//! The store for backups: a folder, or a bucket of an object store with its URL.
//!
//! Several backups may write at the same time. Objects that belong to one backup are stored with [`BackupStore::put`].
//! Shared objects are replaced with [`BackupStore::replace`], which refuses if another backup was faster. An object
//! store compares and writes in one step, with conditional writes. In a folder, the process locks the file `lock`
//! meanwhile. The system releases the lock when the process ends, however it ends.
//!
//! - `address`, `variables`: the name of a place, and the settings of a bucket.
//! - `client`: the timeouts of an object store.
//! - `removal`, `versions`: remove objects, and their older versions.
//! - `folder`: objects in files of this machine.
//! - `parts`: transfers large objects in parts.

mod address;
mod client;
mod folder;
mod parts;
mod removal;
#[cfg(test)]
mod tests;
mod variables;
mod versions;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures::TryStreamExt as _;
use object_store::path::Path;
use object_store::{Error, ObjectStore, PutMode, UpdateVersion};
use url::Url;

use address::Address;
use client::TransferLimits;
use environment::console;
use environment::exit::{Exit, OrProblem as _, Problem, chain};
use folder::Folder;
use variables::Variables;
use versions::Versions;

/// A folder with objects, on disk or in an object store.
pub struct BackupStore {
    backend: Backend,
    /// The path of this folder in the object store.
    within: Path,
    /// Whether the user was warned that concurrent backups can damage each other here.
    has_warned: AtomicBool,
    /// Whether the object store was tested for conditional writes.
    has_checked: AtomicBool,
}

enum Backend {
    Folder(Folder),
    Bucket {
        store: Arc<dyn ObjectStore>,
        /// Most bytes of an object in one request, except in a conditional write.
        part: usize,
        /// `None` in memory.
        versions: Option<Versions>,
    },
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

/// After so many failed attempts, a conditional write fails. The retries of the client library do not count.
const MAX_WRITE_ATTEMPTS: usize = 3;
const NO_CONDITIONS: &str = "the store has no conditional writes";
/// An entity tag that no object has.
const NO_TAG: &str = "\"00000000000000000000000000000000\"";

/// Whether an error means that the store has no conditional writes. Some stores refuse their headers.
fn has_no_conditions(error: &Error) -> bool {
    matches!(error, Error::NotImplemented { .. }) || chain(error).contains("501 Not Implemented")
}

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

/// Whether an object is as it was stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    Intact,
    Damaged,
    Missing,
}

impl Condition {
    pub(crate) fn is_intact(self) -> bool {
        self == Self::Intact
    }

    /// What follows the name of an object in a message.
    pub(crate) const fn text(self) -> &'static str {
        match self {
            Self::Intact => "is intact",
            Self::Damaged => "was changed or is damaged",
            Self::Missing => "is missing",
        }
    }
}

impl BackupStore {
    /// Like [`BackupStore::open`], but creates the last part of a folder's path.
    pub fn create(name: &str) -> Result<Self, Problem> {
        let place = Self::open(name)?;
        if let Backend::Folder(folder) = &place.backend {
            folder.create()?;
        }
        Ok(place)
    }

    /// Like [`BackupStore::create`], but also creates a folder's parents, and says so.
    pub fn create_with_parents(name: &str) -> Result<Self, Problem> {
        let place = Self::open(name)?;
        if let Backend::Folder(folder) = &place.backend {
            folder.create_parents()?;
            folder.create()?;
        }
        Ok(place)
    }

    /// A bucket in memory.
    #[cfg(test)]
    pub(crate) fn in_memory() -> Self {
        Self {
            backend: Backend::Bucket {
                store: Arc::new(object_store::memory::InMemory::new()),
                part: 8 << 20,
                versions: None,
            },
            within: "psp".into(),
            has_warned: false.into(),
            has_checked: false.into(),
        }
    }

    /// Checks the name of a place, and the variables for a bucket. It touches neither.
    pub fn check(name: &str) -> Result<(), Problem> {
        match Address::parse(name)? {
            Address::Folder(_) => Ok(()),
            Address::Bucket(_) => Self::open(name).map(drop),
        }
    }

    /// Opens a folder, or a URL such as `s3://bucket/backups`, with settings from environment variables that begin with
    /// `AWS_`. Creates nothing.
    pub fn open(name: &str) -> Result<Self, Problem> {
        let url = match Address::parse(name)? {
            Address::Bucket(url) => url,
            Address::Folder(root) => {
                let folder = Folder::open(&root)
                    .or_problem(Exit::Config, || format!("cannot use {name}"))?;
                return Ok(Self::new(Backend::Folder(folder), Path::default()));
            }
        };
        // All settings have values in UTF-8, so other variables are ignored.
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        Self::in_store(&url, variables, &TransferLimits::default())
    }

    /// Opens a place in an object store, with settings from these variables.
    fn in_store(
        url: &Url,
        variables: impl IntoIterator<Item = (String, String)>,
        limits: &TransferLimits,
    ) -> Result<Self, Problem> {
        let variables = Variables::read(variables)?;
        let options = variables.client_options()?;
        let (versions, within) = client::open(url, variables, options, limits)
            .or_problem(Exit::Config, || format!("cannot use {url}"))?;
        let (store, part) = (Arc::new(versions.store.clone()), limits.part);
        Ok(Self::new(
            Backend::Bucket {
                store,
                part,
                versions: Some(versions),
            },
            within,
        ))
    }

    const fn new(backend: Backend, within: Path) -> Self {
        Self {
            backend,
            within,
            has_warned: AtomicBool::new(false),
            has_checked: AtomicBool::new(false),
        }
    }

    /// Each part of the name is encoded, so that a `..` in a manifest does not lead out of the place.
    fn path(&self, name: &str) -> Path {
        name.split('/').fold(self.within.clone(), Path::join)
    }

    /// Stores an object. Replaces one with the same name.
    pub(super) async fn put(&self, name: &str, bytes: Bytes) -> Result<Object, Problem> {
        let object = Object {
            name: name.to_owned(),
            bytes: bytes.len() as u64,
            hash: blake3::hash(&bytes).to_hex().to_string(),
        };
        let (path, failed) = (self.path(name), || format!("cannot store {name}"));
        match &self.backend {
            Backend::Folder(folder) => {
                let new = folder.write_new(bytes).await;
                let (new, _open) = new.or_problem(Exit::Failed, failed)?;
                let renamed = folder.rename(&new, &path).await;
                renamed.or_problem(Exit::Failed, failed)?;
            }
            Backend::Bucket { store, part, .. } => {
                let put = parts::put(store.as_ref(), &path, bytes, *part).await;
                put.or_problem(Exit::Failed, failed)?;
            }
        }
        Ok(object)
    }

    /// Reserves a name for [`BackupStore::put`]. Returns whether it was free.
    pub(super) async fn reserve(&self, name: &str) -> Result<bool, Problem> {
        match &self.backend {
            Backend::Folder(folder) => {
                let reserved = folder.reserve(&self.path(name));
                reserved.or_problem(Exit::Failed, || format!("cannot store {name}"))
            }
            Backend::Bucket { store, .. } => {
                let own = format!("{:032x}", rand::random::<u128>());
                let missing = &ObjectVersion::Missing;
                self.put_if(store.as_ref(), name, own.into(), missing).await
            }
        }
    }

    /// Reads a shared object, if it exists, with the version that [`BackupStore::replace`] needs.
    pub(super) async fn read(&self, name: &str) -> Result<(Option<Bytes>, ObjectVersion), Problem> {
        let (path, failed) = (self.path(name), || format!("cannot read {name}"));
        match &self.backend {
            Backend::Folder(folder) => {
                let bytes = folder.read(&path).await.or_problem(Exit::Failed, failed)?;
                let hash = bytes.as_deref().map(blake3::hash);
                let seen = hash.map_or(ObjectVersion::Missing, ObjectVersion::OnDisk);
                Ok((bytes, seen))
            }
            Backend::Bucket { store, part, .. } => {
                let (bytes, version) = match parts::get(store.as_ref(), &path, *part).await {
                    Err(Error::NotFound { .. }) => return Ok((None, ObjectVersion::Missing)),
                    found => found.or_problem(Exit::Failed, failed)?,
                };
                Ok((Some(bytes), ObjectVersion::Stored(version)))
            }
        }
    }

    /// Replaces an object, if it is still the version that was read. Returns whether it was. The new content must be
    /// unique.
    pub(super) async fn replace(
        &self,
        name: &str,
        bytes: Bytes,
        seen: &ObjectVersion,
    ) -> Result<bool, Problem> {
        let folder = match &self.backend {
            Backend::Folder(folder) => folder,
            Backend::Bucket { store, .. } => {
                return self.put_if(store.as_ref(), name, bytes, seen).await;
            }
        };
        let failed = || format!("cannot store {name}");
        let new = folder.write_new(bytes).await;
        let (new, _open) = new.or_problem(Exit::Failed, failed)?;
        let lock = folder.lock().await?;
        if lock.is_none() {
            self.warn("the folder does not support locks");
        }
        let is_same = self.read(name).await?.1 == *seen;
        let done = if is_same {
            folder.rename(&new, &self.path(name)).await
        } else {
            tokio::fs::remove_file(&new).await
        };
        done.or_problem(Exit::Failed, failed)?;
        Ok(is_same)
    }

    /// Stores an object in an object store, if the present version is the one that was read. Returns whether it was.
    /// Without conditional writes, it warns and stores the object in any case.
    ///
    /// The object is sent in one request, because parts have no conditions. S3 accepts 5 GiB in one request: the keys
    /// of 58 million sessions of a shard.
    async fn put_if(
        &self,
        store: &dyn ObjectStore,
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
            let put = store.put_opts(&path, bytes.clone().into(), mode);
            let Err(error) = put.await else {
                self.check_conditions(store, &path, &bytes).await;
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
    async fn check_conditions(&self, store: &dyn ObjectStore, path: &Path, bytes: &Bytes) {
        if self.has_checked.swap(true, Ordering::Relaxed) {
            return;
        }
        let other = UpdateVersion {
            e_tag: Some(NO_TAG.to_owned()),
            version: None,
        };
        for mode in [PutMode::Create, PutMode::Update(other)] {
            let put = store.put_opts(path, bytes.clone().into(), mode.into());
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
        let Backend::Folder(folder) = &self.backend else {
            return Ok(());
        };
        let settled = folder.settle().await;
        settled.or_problem(Exit::Failed, || "cannot write the backup to the disk")
    }

    /// Reads an object, if it exists.
    pub(super) async fn find(&self, name: &str) -> Result<Option<Bytes>, Problem> {
        Ok(self.read(name).await?.0)
    }

    /// Reads an object that must exist, and checks its hash.
    pub(super) async fn get(&self, object: &Object) -> Result<Bytes, Problem> {
        let (bytes, condition) = self.salvage(object).await?;
        if !condition.is_intact() {
            let text = format!("{} {}", object.name, condition.text());
            return Err(Problem::new(Exit::Failed, text));
        }
        Ok(bytes)
    }

    /// Reads what is left of an object. Fails only if the store does.
    pub(super) async fn salvage(&self, object: &Object) -> Result<(Bytes, Condition), Problem> {
        Ok(match self.find(&object.name).await? {
            None => (Bytes::new(), Condition::Missing),
            Some(bytes) if blake3::hash(&bytes).to_hex().as_str() == object.hash => {
                (bytes, Condition::Intact)
            }
            Some(bytes) => (bytes, Condition::Damaged),
        })
    }

    /// Those of these objects below `folder` that are missing or have another size, by name. No content is read.
    pub(super) async fn find_lost(
        &self,
        folder: &str,
        objects: impl IntoIterator<Item = &Object>,
    ) -> Result<BTreeMap<String, Condition>, Problem> {
        let failed = || format!("cannot list {folder}");
        let mut listed = BTreeMap::new();
        if let Backend::Bucket { store, .. } = &self.backend {
            let all = store.list(Some(&self.path(folder)));
            let sizes = all.map_ok(|meta| (meta.location, meta.size)).try_collect();
            listed = sizes.await.or_problem(Exit::Failed, failed)?;
        }
        let mut lost = BTreeMap::new();
        for object in objects {
            let path = self.path(&object.name);
            let size = match &self.backend {
                Backend::Folder(files) => files.size(&path).or_problem(Exit::Failed, failed)?,
                Backend::Bucket { .. } => listed.get(&path).copied(),
            };
            if size != Some(object.bytes) {
                let condition = size.map_or(Condition::Missing, |_| Condition::Damaged);
                lost.insert(object.name.clone(), condition);
            }
        }
        Ok(lost)
    }

    /// The names of the objects in a folder of this place, in alphabetical order.
    pub(super) async fn list(&self, folder: &str) -> Result<Vec<String>, Problem> {
        let (path, failed) = (self.path(folder), || format!("cannot list {folder}"));
        let mut names = match &self.backend {
            Backend::Folder(files) => files.list(&path).or_problem(Exit::Failed, failed)?,
            Backend::Bucket { store, .. } => {
                let listed = store.list(Some(&path));
                let names = listed.map_ok(|it| it.location.filename().unwrap_or("").to_owned());
                let names = names.try_collect::<Vec<String>>().await;
                names.or_problem(Exit::Failed, failed)?
            }
        };
        names.sort_unstable();
        Ok(names)
    }
}
