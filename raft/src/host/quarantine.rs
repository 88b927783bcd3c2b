//! Deletes the damaged states that repairs have quarantined.
//!
//! Such a state may have keys of erased sessions. So its deletion is tried until it succeeds, and no erasure of its
//! group counts as done before ([`Quarantine::may_exist`]). It is deleted only while the replica is open: its state and
//! its log then have everything that it has acknowledged.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use model::id::GroupId;
use parking_lot::Mutex;

use super::core_parts::Core;
use super::disks::Disks;
use super::lifecycle::Lifecycle;
use super::replicas::Replicas;
use crate::snapshot::blocking;

/// The pause between two attempts: the first one, and the longest. It doubles after each attempt.
const RETRY_PAUSE: (Duration, Duration) = (Duration::from_millis(200), Duration::from_mins(1));

/// Knows which groups may have a quarantined state, and deletes these states.
pub(super) struct Quarantine {
    lifecycle: Arc<Lifecycle>,
    disks: Arc<Disks>,
    replicas: Arc<Replicas>,
    /// Held during one attempt of one repair. A replica that cannot be rebuilt yet releases it between its attempts, so
    /// it does not block the others.
    pub(super) turn: tokio::sync::Mutex<()>,
    /// The groups that are known to have no quarantined state. Changed only under `turn`.
    without_quarantine: Mutex<BTreeSet<GroupId>>,
}

impl Quarantine {
    pub(super) fn new(core: &Core) -> Arc<Self> {
        Arc::new(Self {
            lifecycle: Arc::clone(&core.lifecycle),
            disks: Arc::clone(&core.disks),
            replicas: Arc::clone(&core.replicas),
            turn: tokio::sync::Mutex::default(),
            without_quarantine: Mutex::default(),
        })
    }

    /// Whether a quarantined state of the group may be on the disk.
    pub(super) fn may_exist(&self, group: GroupId) -> bool {
        !self.without_quarantine.lock().contains(&group)
    }

    /// Deletes the quarantined states of a group whose replica was just opened, in the background.
    pub(super) fn remove(self: &Arc<Self>, group: GroupId) {
        let this = Arc::clone(self);
        self.lifecycle.tasks.spawn(async move {
            let mut pause = RETRY_PAUSE.0;
            while let Err(error) = this.remove_once(group).await {
                tracing::warn!(%group, %error, "a damaged state is still on the disk");
                if !this.lifecycle.pause(pause).await {
                    return;
                }
                pause = (pause * 2).min(RETRY_PAUSE.1);
            }
        });
    }

    async fn remove_once(&self, group: GroupId) -> io::Result<()> {
        // No repair quarantines another state meanwhile.
        let _turn = self.turn.lock().await;
        if self.replicas.open_replica(group).is_some() {
            let (engine, folder) = (self.disks.state.clone(), self.disks.folder.clone());
            blocking(move || engine.remove_quarantined(&folder, group.to_raw())).await?;
            self.without_quarantine.lock().insert(group);
        }
        Ok(())
    }

    /// Records that a repair may quarantine a state of the group. The caller holds [`Self::turn`].
    pub(super) fn mark_possible(&self, group: GroupId) {
        self.without_quarantine.lock().remove(&group);
    }
}
