//! The id of the cluster that a node belongs to, in a file beside the node's certificate.
//!
//! A data volume that is not mounted looks like the empty disk of a new node. Because of this file, a node that lost
//! its data does not create a second cluster. If the folder is read-only, as a mounted secret is, the node starts
//! without the file and without this protection.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use environment::config::Config;
use environment::secrets::write_private;
use raft::host::Host;

const FILE: &str = "cluster-id";

type ClusterId = [u8; 16];

/// The cluster that this node belongs to, as the file says. `None` without a valid file, and if
/// `cluster.force_new_cluster` gives up the data of that cluster.
pub(crate) fn known(config: &Config) -> Option<ClusterId> {
    let id = read(&config.secrets.identity)?;
    let given_up = config.cluster.force_new_cluster.as_deref().and_then(parse);
    (given_up != Some(id)).then_some(id)
}

fn parse(text: &str) -> Option<ClusterId> {
    let mut id = ClusterId::default();
    hex::decode_to_slice(text.trim(), &mut id).ok()?;
    Some(id)
}

fn read(folder: &Path) -> Option<ClusterId> {
    let path = folder.join(FILE);
    let text = fs::read_to_string(&path);
    if text
        .as_ref()
        .is_err_and(|it| it.kind() == ErrorKind::NotFound)
    {
        return None;
    }
    let id = text.ok().and_then(|text| parse(&text));
    if id.is_none() {
        let path = path.display();
        tracing::warn!(%path, "the file does not hold the id of a cluster and is ignored");
    }
    id
}

/// Writes the file unless it already has this id.
fn write_if_changed(folder: &Path, id: ClusterId) {
    if read(folder) == Some(id) {
        return;
    }
    let id = hex::encode(id);
    match write_private(&folder.join(FILE), format!("{id}\n").as_bytes()) {
        Ok(()) => tracing::info!(id, "wrote the cluster's id beside the certificate"),
        Err(error) => {
            let folder = folder.display();
            tracing::info!(
                %folder,
                %error,
                id,
                "cannot write the cluster's id beside the certificate: put it there as the file `{FILE}`, or a start without the data volume may create a new cluster"
            );
        }
    }
}

/// The task `cluster-id` (`tasks.rs`): writes the file as soon as the id is known.
pub(crate) async fn watch(config: Config, host: Arc<Host>) {
    let mut map = host.map();
    drop(host);
    let id = match map.wait_for(|map| map.is_bootstrapped()).await {
        Ok(map) => Some(map.cluster),
        Err(_stopped) => None,
    };
    if let Some(id) = id {
        let folder = config.secrets.identity;
        let kept = tokio::task::spawn_blocking(move || write_if_changed(&folder, id)).await;
        if let Err(error) = kept {
            tracing::error!(%error, "writing the cluster's id failed");
        }
    }
    // A task must not end by itself.
    std::future::pending::<()>().await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_written_and_replaced_and_an_invalid_file_is_ignored() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(read(folder.path()), None);
        for id in [[7; 16], [7; 16], [8; 16]] {
            write_if_changed(folder.path(), id);
            assert_eq!(read(folder.path()), Some(id));
        }
        for wrong in ["", "0707", "hello"] {
            fs::write(folder.path().join(FILE), wrong).unwrap();
            assert_eq!(read(folder.path()), None, "{wrong}");
        }
    }

    #[test]
    fn a_folder_that_cannot_be_written_stops_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let not_a_folder = folder.path().join("file");
        fs::write(&not_a_folder, "").unwrap();
        write_if_changed(&not_a_folder, [7; 16]);
        assert_eq!(read(&not_a_folder), None);
    }
}
