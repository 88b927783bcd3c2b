//! Rebuilds the report of a `clean` for a repeated request, by comparing the version that it made with the one before.

use std::sync::Arc;

use document::CleanReport;
use model::id::{SessionKey, Version};
use model::shard::{self, Record};

use super::ShardWriter;
use crate::error::TryError;
use crate::node::view::View;
use raft_api::shard::ShardGroup;

impl ShardWriter {
    /// The report of the clean that made a version. `None` if that version or the one before is not kept.
    pub(super) async fn clean_report(
        &self,
        group: &Arc<dyn ShardGroup>,
        key: SessionKey,
        made: Version,
    ) -> Result<Option<CleanReport>, TryError> {
        let view = View::of(group)?;
        let before = made.revision.saturating_sub(1);
        let before = self.cookies_of(&view, key, before).await?;
        let after = self.cookies_of(&view, key, made.revision).await?;
        Ok(before.zip(after).map(|(before, after)| CleanReport {
            removed: before.saturating_sub(after),
            remaining: after,
        }))
    }

    /// The number of cookies in the version with this revision. The epoch is not compared, because a move changes it.
    async fn cookies_of(
        &self,
        view: &View,
        key: SessionKey,
        revision: u64,
    ) -> Result<Option<u64>, TryError> {
        if let Some(Record::Live(live)) = Record::load(view, key.tenant, key.session)?
            && (live.version.revision == revision
                || live.equal_versions.contains_revision(revision))
        {
            let plain = self.documents.open(view, key, &live).await?;
            return Ok(Some(plain.sections.summary().cookie_count));
        }
        let mut older = shard::revisions(view, key, shard::MAX_OLDER_VERSIONS)?.into_iter();
        let Some((version, _)) = older.rfind(|(version, kept)| {
            version.revision == revision || kept.equal_versions.contains_revision(revision)
        }) else {
            return Ok(None);
        };
        let old = self.documents.open_revision(view, key, version).await?;
        Ok(old.map(|(_, sections)| sections.summary().cookie_count))
    }
}
