//! Finds the sessions that a restore has skipped because they are deleted in the cluster. It changes nothing.

use std::collections::BTreeSet;

use environment::exit::Problem;
use model::backup::{Frame, MAX_SELECTED_SESSIONS};
use model::id::SessionKey;
use model::shard::Location;

use super::keys::live_sessions;
use super::set::region_of;
use super::source::SourceCluster;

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
    sessions.sort_unstable();
    for status in source.shards() {
        // A session may have been deleted in any region.
        let region = region_of(&status.group);
        let is_here = |key: &SessionKey| {
            let shard = region.and_then(|region| source.shard_of(key.session, region));
            shard.is_some_and(|shard| shard.group == status.group)
        };
        let here: Vec<SessionKey> = sessions.iter().copied().filter(is_here).collect();
        for some in here.chunks(MAX_SELECTED_SESSIONS) {
            let mut frames = source.export_only(status, some).await?;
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
