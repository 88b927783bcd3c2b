//! Rebuilds `kept` for a repeated save, by comparing its body with the version that it made.
//!
//! Guarantee: each site that is not named is stored as the body has it, or was not changed by the save. If that version or
//! the save's base is no longer stored, more sites may be named than in the first answer.

use std::collections::{BTreeMap, BTreeSet};

use document::site::digests;
use document::{DocumentError, Sections};
use interface::{WriteOp, WriteReport};
use model::id::{SessionKey, Version};
use model::shard::Record;

use super::merge::{Expiry, Merge};
use super::sites::NO_DOCUMENT;
use super::{ShardWriter, WriteJob};
use crate::error::TryError;
use crate::node::view::View;
use crate::routing::wire::payloads::body_bytes;

/// The sites whose content differs between two documents.
fn differing(one: &Sections, other: &Sections) -> Result<BTreeSet<String>, DocumentError> {
    let hashes = |sections| -> Result<BTreeMap<String, u64>, DocumentError> {
        Ok(digests(sections)?
            .into_iter()
            .map(|digest| (digest.site, digest.content))
            .collect())
    };
    let (one, other) = (hashes(one)?, hashes(other)?);
    let sites = one.keys().chain(other.keys());
    Ok(sites
        .filter(|site| one.get(*site) != other.get(*site))
        .cloned()
        .collect())
}

impl ShardWriter {
    /// Completes the report of a repeated write.
    pub(super) async fn repeat_report(
        &self,
        job: &WriteJob<'_>,
        key: SessionKey,
        made: Version,
        report: &mut WriteReport,
    ) -> Result<(), TryError> {
        if matches!(job.request.op, WriteOp::Rollback(_)) {
            return self.repeat_rollback_report(job, key, made, report);
        }
        report.kept = self.kept_report(job, key, made).await?;
        Ok(())
    }

    /// The sites whose change the save that made a version has not stored.
    async fn kept_report(
        &self,
        job: &WriteJob<'_>,
        key: SessionKey,
        made: Version,
    ) -> Result<Vec<String>, TryError> {
        let (view, by_site) = (View::of(job.group)?, job.request.options.by_site.as_deref());
        let bytes = body_bytes(&job.request.op);
        if bytes == 0 || !matches!(job.request.op, WriteOp::Put(_) | WriteOp::Patch(_)) {
            return Ok(Vec::new());
        }
        let revision = async |version| -> Result<Option<Sections>, TryError> {
            Ok(self
                .documents
                .open_revision(&view, key, version)
                .await?
                .map(|(_, sections)| sections))
        };
        let (mut written, mut base) = (None, None);
        // A plain save is refused only credentials that a refresh has spent, and a refresh raises the sequence.
        if let Some(Record::Live(live)) = Record::load(&view, key.tenant, key.session)?
            && (by_site.is_some() || live.sharing().sequence > 0)
        {
            let current = self.documents.open(&view, key, &live).await?;
            if job.is_in_scope(&current.sections) {
                written = revision(made)
                    .await?
                    .or_else(|| Some(current.sections.clone()));
                base = match by_site.and_then(|by_site| by_site.base) {
                    Some(Version::ZERO) => Some(NO_DOCUMENT.clone()),
                    Some(version) => revision(version).await?,
                    None => None,
                };
            }
        }
        let Some(written) = written.or_else(|| by_site.map(|_| NO_DOCUMENT.clone())) else {
            return Ok(Vec::new());
        };
        let merge = Merge::of(job, &self.node, job.group.log_time())?;
        let bytes = bytes.saturating_add(written.len());
        let work = move || -> Result<BTreeSet<String>, DocumentError> {
            let wanted = merge.change(&written, Expiry::default())?.document.sections;
            let kept = differing(&wanted, &written)?;
            Ok(match base {
                Some(base) => &kept & &differing(&wanted, &base)?,
                None => kept,
            })
        };
        let kept = self.node.worker_threads.run(bytes, work).await?;
        let kept = kept.map_err(|_applied_but_not_comparable| TryError::Unknown)?;
        let named = by_site.and_then(|by_site| by_site.sites.as_ref());
        Ok(kept
            .into_iter()
            .filter(|site| named.is_none_or(|named| named.contains(site)))
            .collect())
    }
}
