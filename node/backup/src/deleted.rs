//! Finds the sessions that a restore has skipped because they are deleted in the cluster. It changes nothing.

use std::collections::BTreeSet;

use environment::exit::Problem;
use model::backup::Frame;
use model::id::SessionKey;
use model::shard::Location;

use super::cluster_keys::live_sessions;
use super::source::SourceCluster;
use super::walk::{RegionSlots, Selection};

/// Those of the sessions that are deleted, and not erased.
pub(crate) async fn among(
    source: &SourceCluster<'_>,
    mut sessions: Vec<SessionKey>,
) -> Result<BTreeSet<SessionKey>, Problem> {
    let mut deleted = BTreeSet::new();
    if sessions.is_empty() {
        return Ok(deleted);
    }
    // For a live session, a shard would send the whole content.
    let live = live_sessions(source).await?;
    sessions.retain(|key| !live.contains(key));
    // A session may have been deleted in any region.
    for region in source.regions() {
        let mut selection = Selection::new(source, RegionSlots::all(region), &sessions);
        while let Some(mut frames) = selection.next_export().await? {
            loop {
                match frames.next().await? {
                    Frame::Located(tenant, session, Location::Deleted(Some(_))) => {
                        deleted.insert(SessionKey::new(tenant, session));
                    }
                    Frame::End(_) => break,
                    _ => {}
                }
            }
        }
    }
    Ok(deleted)
}
