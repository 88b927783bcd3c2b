//! Finds and removes objects that no backup needs any more.

use std::collections::{BTreeMap, BTreeSet};

use environment::console;
use environment::exit::{Exit, OrProblem as _, Problem};
use futures::TryStreamExt as _;
use object_store::{Error, ObjectStoreExt as _};

use super::versions::Failed;
use super::{Backend, BackupStore};

impl BackupStore {
    /// The size of each object in these folders and in their subfolders, by its name.
    pub(crate) async fn sizes(&self, folders: &[&str]) -> Result<BTreeMap<String, u64>, Problem> {
        let mut sizes = BTreeMap::new();
        for folder in folders {
            let failed = || format!("cannot list {folder}");
            match &self.backend {
                Backend::Folder(files) => files
                    .add_sizes(folder, &mut sizes)
                    .or_problem(Exit::Failed, failed)?,
                Backend::Bucket { store, .. } => {
                    let all: Vec<_> = store
                        .list(Some(&self.path(folder)))
                        .try_collect()
                        .await
                        .or_problem(Exit::Failed, failed)?;
                    sizes.extend(all.iter().filter_map(|object| {
                        let name = object
                            .location
                            .as_ref()
                            .strip_prefix(self.within.as_ref())?;
                        Some((name.trim_start_matches('/').to_owned(), object.size))
                    }));
                }
            }
        }
        Ok(sizes)
    }

    /// Removes an object, if it exists.
    pub(crate) async fn remove(&self, name: &str) -> Result<(), Problem> {
        let (path, failed) = (self.path(name), || format!("cannot remove {name}"));
        match &self.backend {
            Backend::Folder(folder) => folder.remove(&path).or_problem(Exit::Failed, failed),
            Backend::Bucket { store, .. } => match store.delete(&path).await {
                Err(Error::NotFound { .. }) => Ok(()),
                removed => removed.or_problem(Exit::Failed, failed),
            },
        }
    }

    /// Removes the versions that a bucket keeps of these removed objects. Returns whether their space is free.
    pub(crate) async fn free_space(&self, removed: &[String]) -> bool {
        let paths: BTreeSet<_> = removed
            .iter()
            .map(|name| self.path(name).to_string())
            .collect();
        let folders: BTreeSet<_> = removed
            .iter()
            .filter_map(|name| name.split('/').next())
            .collect();
        for folder in folders {
            if let Err(why) = self
                .remove_versions(folder, |path| paths.contains(path))
                .await
            {
                console::note(&format!(
                    "the bucket keeps versions of removed objects, so no space is freed ({why}): give it a lifecycle rule that removes older versions"
                ));
                return false;
            }
        }
        true
    }

    async fn remove_versions(
        &self,
        folder: &str,
        wanted: impl Fn(&str) -> bool,
    ) -> Result<(), Failed> {
        let Backend::Bucket {
            store,
            versions: Some(versions),
            ..
        } = &self.backend
        else {
            return Ok(());
        };
        match versions.older(&format!("{}/", self.path(folder))).await {
            Ok(mut older) => {
                older.retain(|listed| wanted(&listed.key));
                versions.remove(older).await
            }
            // A bucket that never had versions names none, and need not let this user list them.
            Err(why) => match store.head(&self.path("keys/names")).await {
                Ok(object) if object.version.is_none() => Ok(()),
                _ => Err(why),
            },
        }
    }

    /// Removes what is left of replaced key files: older versions in a bucket, unfinished files in a folder.
    pub(crate) async fn remove_old_keys(&self) -> Result<(), Problem> {
        if let Backend::Folder(folder) = &self.backend {
            return folder
                .remove_abandoned()
                .or_problem(Exit::Failed, || "cannot remove unfinished files in new/");
        }
        let Err(why) = self.remove_versions("keys", |_| true).await else {
            return Ok(());
        };
        let text = "the bucket keeps older versions of keys/, which still open what was erased";
        let hint = "allow s3:ListBucketVersions and s3:DeleteObjectVersion there, without an object lock, and run `pspd backup forget`";
        Err(Problem::new(Exit::Refused, text).because(why).hint(hint))
    }
}
