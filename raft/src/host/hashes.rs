//! Hashes of this node's replicas, to compare with those of other nodes. Computed on demand only, for one request at a
//! time.
//!
//! Each hash is of a consistent view, and comes with the applied index of that view. Writes continue meanwhile. A
//! blocking thread reads all of the state, for at most [`READ_TIMEOUT`].

use std::sync::Arc;
use std::time::Duration;

use model::id::GroupId;
use model::status::{StateHash, StateHashes};
use storage::state::TabletStore;
use storage::state::digest::{digest, view_with_position};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::core_parts::Core;
use super::local_node::LocalNode;
use super::replicas::Replicas;
use crate::blocking::blocking;
use crate::message;

/// How long reading may take, for all groups together.
const READ_TIMEOUT: Duration = Duration::from_secs(20);

/// Computes the hashes of this node's replicas.
pub(super) struct StateHasher {
    node: Arc<LocalNode>,
    replicas: Arc<Replicas>,
    /// One request for hashes is served at a time.
    hashing: Arc<Semaphore>,
}

impl StateHasher {
    pub(super) fn new(core: &Core) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            replicas: Arc::clone(&core.replicas),
            hashing: Arc::new(Semaphore::new(1)),
        })
    }

    /// The hashes of all replicas of this node; `None` while another request for them is in progress.
    pub(super) async fn hashes(&self) -> Option<StateHashes> {
        let permit = Arc::clone(&self.hashing).try_acquire_owned().ok()?;
        let node = self.node.me.0;
        let stores: Vec<(GroupId, TabletStore)> = self
            .replicas
            .open_replicas()
            .iter()
            .map(|opened| {
                (
                    opened.replica.parts.group,
                    opened.replica.parts.store.clone(),
                )
            })
            .collect();
        let until = Instant::now() + READ_TIMEOUT;
        let reading = blocking(move || {
            // Held until the thread has ended, even if the caller does not wait any more.
            let _one_at_a_time = permit;
            let hash_one = |(group, store): (GroupId, TabletStore)| hash(group, &store, until);
            stores.into_iter().map(hash_one).collect()
        });
        let groups = reading.await.ok()?;
        Some(StateHashes { node, groups })
    }
}

fn hash(group: GroupId, store: &TabletStore, until: Instant) -> StateHash {
    let mut found = StateHash {
        group: group.to_string(),
        ..StateHash::default()
    };
    let Some((view, mark)) = view_with_position(&*store.current()) else {
        found.error = Some("too many writes at the same time: try again".to_owned());
        return found;
    };
    let mark = mark.map(message::decode_applied_position).transpose();
    match mark {
        Ok(mark) => {
            found.applied_index = mark.and_then(|it| it.last_log_id).map_or(0, |id| id.index);
        }
        Err(bad) => {
            found.error = Some(format!("the applied metadata is damaged: {bad}"));
            return found;
        }
    }
    match digest(&*view, until) {
        Ok(Some(digest)) => {
            found.hash = Some(hex::encode(digest.hash));
            found.keys = digest.keys;
        }
        Ok(None) => found.error = Some("not read within 20 s".to_owned()),
        Err(error) => found.error = Some(error.to_string()),
    }
    found
}
