//! The old data that a rebuilt node keeps of its earlier ids, in folders beside its present data.
//!
//! `damaged`, below the data folder, has the old disk. Its replicas are deleted once the cluster holds all of them
//! ([`raft::host::Host::retain`]). After `pspd recover` they may be the only copy of a session: then the folder is
//! renamed to `before-recovery`, and no code deletes it.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::{fs, io};

use model::id::NodeId;
use raft::transport::ca::{ClusterName, Identity};

use crate::join;
use environment::config::Config;
use environment::exit::{Exit, OrProblem as _, Problem};

/// Folder of the old disk. Folders of earlier rebuilds have a number behind the name, as in `damaged-2`, and stay while
/// they have replicas.
pub(crate) const DAMAGED_FOLDER: &str = "damaged";
/// Name of that folder after `pspd recover`.
const KEPT_FOLDER: &str = "before-recovery";
/// Folder of the log, below the data folder or below that of an old disk.
pub(crate) const LOG_FOLDER: &str = "log";
/// Folder of the replicas, in the same places.
pub(crate) const GROUPS_FOLDER: &str = "groups";
/// Folder of the certificate that belongs to an old disk.
pub(crate) const IDENTITY_FOLDER: &str = "identity";

/// The folders that hold replicas of this node's earlier ids. With `keep`, they are renamed first, so that no start
/// deletes them.
///
/// # Errors
/// The folders cannot be read or renamed.
pub(crate) fn older_replicas(data: &Path, keep: bool) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for (name, is_kept) in [(DAMAGED_FOLDER, false), (KEPT_FOLDER, true)] {
        for aside in folders(data, name)? {
            if replica_folders(&aside)?.is_empty() {
                continue;
            }
            if !keep || is_kept {
                found.push(aside);
                continue;
            }
            let kept = free_path(data, KEPT_FOLDER);
            move_to(&aside, &kept)?;
            sync(data)?;
            found.push(kept);
        }
    }
    found.sort();
    found.dedup();
    Ok(found)
}

/// Retained folders, each with the earlier id of the node that it belongs to.
#[derive(Debug, Default)]
pub(crate) struct Retained {
    /// Folders with replicas.
    pub(crate) replicas: Vec<(NodeId, PathBuf)>,
    /// Folders with a log.
    pub(crate) logs: Vec<(NodeId, PathBuf)>,
}

/// Finds the replicas and logs that this node retains of its earlier ids.
///
/// # Errors
/// The folders cannot be read.
pub(crate) fn find(config: &Config) -> Result<Retained, Problem> {
    let name = join::cluster_name(config)?;
    let found = find_in(&config.data, &name);
    found.or_problem(Exit::Fatal, || {
        format!(
            "cannot read the data of this node's earlier ids in {}",
            config.data.display()
        )
    })
}

/// The same as [`find`], for a data folder and the name of its cluster.
pub(crate) fn find_in(data: &Path, name: &ClusterName) -> io::Result<Retained> {
    let mut found = Retained::default();
    for aside in folders(data, DAMAGED_FOLDER)? {
        let replicas = replica_folders(&aside)?;
        if replicas.is_empty() && aside != data.join(DAMAGED_FOLDER) {
            // A numbered folder is kept for its replicas only.
            remove(&aside)?;
            continue;
        }
        let logs = filled_folders(&aside, LOG_FOLDER)?;
        match Identity::load(&aside.join(IDENTITY_FOLDER), name.clone()) {
            Ok(old) => {
                let of_old = |folder| (old.node(), folder);
                found.replicas.extend(replicas.into_iter().map(of_old));
                found.logs.extend(logs.into_iter().map(of_old));
            }
            Err(error) if !replicas.is_empty() || !logs.is_empty() => {
                tracing::warn!(folder = %aside.display(), %error, "this folder has replicas or logs, but no certificate that says of which node; remove it by hand");
            }
            Err(_) => {}
        }
    }
    Ok(found)
}

/// The folders below `aside` that hold replicas.
pub(crate) fn replica_folders(aside: &Path) -> io::Result<Vec<PathBuf>> {
    filled_folders(aside, GROUPS_FOLDER)
}

/// The folders in `parent` with this name, or with this name and a number, that are not empty.
fn filled_folders(parent: &Path, name: &str) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for folder in folders(parent, name)? {
        if !is_empty(&folder)? {
            found.push(folder);
        }
    }
    Ok(found)
}

/// The folders in `parent` with this name, or with this name and a number.
fn folders(parent: &Path, name: &str) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(parent) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut found = Vec::new();
    for entry in entries {
        let path = entry?.path();
        let file = path.file_name().map(|file| file.to_string_lossy());
        let rest = file.as_ref().and_then(|file| file.strip_prefix(name));
        let is_one = rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('-'));
        if is_one && path.is_dir() {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}

/// Whether a folder is empty or does not exist.
pub(crate) fn is_empty(folder: &Path) -> io::Result<bool> {
    match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(true),
        entries => Ok(entries?.next().is_none()),
    }
}

/// The first path in a folder that does not exist: this name, or this name and a number.
pub(crate) fn free_path(folder: &Path, name: &str) -> PathBuf {
    let mut path = folder.join(name);
    let mut number = 2;
    while path.exists() {
        path = folder.join(format!("{name}-{number}"));
        number += 1;
    }
    path
}

/// Renames a folder. Does nothing if it does not exist.
pub(crate) fn move_to(from: &Path, to: &Path) -> io::Result<()> {
    match fs::rename(from, to) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Removes a folder with its content. Does nothing if it does not exist.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Makes the names in a folder durable.
pub(crate) fn sync(folder: &Path) -> io::Result<()> {
    fs::File::open(folder)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_start_deletes_older_replicas_after_a_recovery() {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path();
        for aside in ["damaged", "damaged-2"] {
            fs::create_dir_all(data.join(aside).join("groups/1")).unwrap();
        }
        fs::create_dir_all(data.join("damaged-3")).unwrap();
        let both = ["damaged", "damaged-2"].map(|name| data.join(name));
        assert_eq!(older_replicas(data, false).unwrap(), both);
        let kept = ["before-recovery", "before-recovery-2"].map(|name| data.join(name));
        assert_eq!(older_replicas(data, true).unwrap(), kept);
        assert_eq!(older_replicas(data, true).unwrap(), kept);
        let name: ClusterName = "test".parse().unwrap();
        let found = find_in(data, &name).unwrap();
        assert!(found.replicas.is_empty() && found.logs.is_empty());
        assert!(kept.iter().all(|folder| folder.join("groups/1").is_dir()));
    }
}
