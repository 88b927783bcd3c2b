//! Deletes the damaged states that repairs have quarantined.
//!
//! Such a state may have keys of erased sessions. So its deletion is tried until it succeeds, and no erasure of its
//! group counts as done before ([`may_exist`]). It is deleted only while the replica is open: its state and its log
//! then have everything that it has acknowledged.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use model::id::GroupId;

use super::inner::Inner;
use crate::snapshot::blocking;

/// The pause between two attempts: the first one, and the longest. It doubles after each attempt.
const RETRY_PAUSE: (Duration, Duration) = (Duration::from_millis(200), Duration::from_mins(1));

/// Whether a quarantined state of the group may be on the disk.
pub(super) fn may_exist(inner: &Inner, group: GroupId) -> bool {
    !inner.repairs.without_quarantine.lock().contains(&group)
}

/// Deletes the quarantined states of a group whose replica was just opened, in the background.
pub(super) fn remove(inner: &Arc<Inner>, group: GroupId) {
    let (inner, tasks) = (Arc::clone(inner), &inner.tasks);
    tasks.spawn(async move {
        let mut pause = RETRY_PAUSE.0;
        while let Err(error) = remove_once(&inner, group).await {
            tracing::warn!(%group, %error, "a damaged state is still on the disk");
            if !inner.pause(pause).await {
                return;
            }
            pause = (pause * 2).min(RETRY_PAUSE.1);
        }
    });
}

async fn remove_once(inner: &Inner, group: GroupId) -> io::Result<()> {
    // No repair quarantines another state meanwhile.
    let _turn = inner.repairs.turn.lock().await;
    if inner.open_replica(group).is_some() {
        let (engine, folder) = (inner.state.clone(), inner.folder.clone());
        blocking(move || engine.remove_quarantined(&folder, group.to_raw())).await?;
        inner.repairs.without_quarantine.lock().insert(group);
    }
    Ok(())
}
