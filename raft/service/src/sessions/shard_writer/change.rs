//! Makes the sealed document that a write proposes: a new one, or the merge of a body into the session's.
//!
//! Large documents are worked on by the worker threads. `mod.rs` decides which version a change builds on, and
//! `merge.rs` what its document is.

use std::sync::Arc;

use document::DocumentError;
use interface::{ExpiredSession, NameState, Refused, WriteOp};
use model::codec::Blob;
use model::format::Format;
use model::id::{SessionKey, Version};
use model::shard::{self, BodyPlace, FeedPosition, Live, Record, SharingState};
use model::tenant::ReplicationKind;
use model::time::UnixMillis;

use super::merge::{Expiry, Merge, Merged};
use super::sites::{NO_DOCUMENT, SiteWrite};
use super::{Change, ChangeBase, ShardWriter, WriteJob};
use crate::encryption::content::{self, ContentError};
use crate::encryption::delta::Base;
use crate::encryption::keys::SealingKey;
use crate::encryption::seal::Owner;
use crate::encryption::tenant_keys::tenant_keys;
use crate::error::{NotReadyReason, TryError};
use crate::node::local_node::LocalNode;
use crate::node::view::{View, job_size};
use crate::routing::wire::name_check::NameCheck;
use crate::routing::wire::payloads::body_bytes;
use crate::sessions::cache::DecryptedDocument;
use crate::sessions::queue::{Pipelined, SharingBase};

impl ShardWriter {
    /// Merges the change into the version that is not applied yet. `None` if only the applied state can tell the
    /// result.
    pub(super) async fn merge_pipelined(
        &self,
        job: &WriteJob<'_>,
        pipelined: Pipelined,
    ) -> Result<Option<Change>, TryError> {
        let is_permitted = |name: &NameCheck| {
            name.permits_pipelining(pipelined.version, &pipelined.plain.sections)
        };
        if !job.name.is_none_or(is_permitted) {
            return Ok(None);
        }
        let view = View::of(job.group)?;
        let now = job.group.log_time();
        let session_key = job.session_key();
        let record = Record::load_shared(&view, session_key)?;
        let change = record.as_ref().and_then(Record::feed_position);
        self.leases.may_serve(job.group.id(), change)?;
        let idempotency = job.request.idempotency.as_ref();
        if shard::earlier_outcome(
            &view,
            session_key.tenant,
            session_key.session,
            record.as_ref(),
            job.tag(),
            idempotency,
            now,
        )?
        .is_some()
        {
            return Ok(None);
        }
        let Pipelined {
            version,
            request: by,
            plain,
            sharing,
            delta_base,
        } = pipelined;
        let delta_base = delta_base
            .filter(|_| matches!(&record, Some(Record::Live(live)) if job.may_keep_base(live)));
        if !matches!(&record, Some(Record::Live(live)) if job.fits_lock(live.sharing(), now)) {
            return Ok(None);
        }
        let is_expired = plain.sections.expires().is_some_and(|at| at <= now)
            || matches!(&record, Some(Record::Live(live))
                if Expiry::of(live, job.request.policy.retention, now) != Expiry::default());
        if is_expired && job.name.is_some() {
            return Ok(None);
        }
        let before = plain.sections.len();
        let bytes = body_bytes(&job.request.op).saturating_add(before);
        let before = u64::try_from(before).unwrap_or(u64::MAX);
        let room = self.uploads.admit(bytes, job).await?;
        let merge = Merge::of(job, &self.node, now)?;
        let (node, wants_to_skip) = (Arc::clone(&self.node), job.wants_to_skip());
        let mut sites = SiteWrite::new(job, Arc::unwrap_or_clone(sharing), version, false, now);
        if let Some(Record::Live(live)) = &record {
            sites.check_base(live);
        }
        let no_delete = job.request.options.no_delete;
        let work = move || {
            let merged = merge.change(&plain.sections, Expiry::default()).ok()?;
            if no_delete && merged.document.sections.expires() != plain.sections.expires() {
                return None;
            }
            let merged = sites
                .save(&node, &plain.key, &plain.sections, merged)
                .ok()?;
            let (key, base) = (plain.key.clone(), ChangeBase::Version(version, Some(by)));
            let is_equal = !sites.changes_table() && merged.document.sections == plain.sections;
            if is_equal && wants_to_skip {
                None
            } else if is_equal && can_touch(&node) {
                Some(unsealed(merged, sites, key, base))
            } else {
                sites.delta_base =
                    delta_base.filter(|_| sites.may_be_delta(&plain.sections, &merged));
                Some(seal(merged, sites, key, session_key, base))
            }
        };
        let change = self.node.worker_threads.run(bytes, work).await?;
        Ok(change.map(|change| Change {
            before: Some(before),
            room,
            ..change
        }))
    }

    /// Fails if this node may not make the session or its placeholder now.
    pub(super) fn check_may_create(&self, job: &WriteJob<'_>) -> Result<(), TryError> {
        let session_key = job.session_key();
        // The gateway that chose this region may not know yet that the tenant may no longer use it.
        self.regions
            .check_residency(session_key.tenant, self.node.region)?;
        let backing = self.replication.replication_kind(session_key.tenant)?;
        if backing != ReplicationKind::None {
            let position = FeedPosition {
                // A new session comes after all others in the feed.
                number: u64::MAX,
                leased: backing == ReplicationKind::Leased,
            };
            self.leases.may_serve(job.group.id(), Some(position))?;
        }
        if !self.node.keys.may_wrap() {
            return Err(TryError::NotReady(NotReadyReason::NoMasterKey));
        }
        Ok(())
    }

    /// Makes the first version of a session from the request's body, and the state of its placeholder.
    pub(super) async fn new_session(
        &self,
        job: &WriteJob<'_>,
        placeholder: &SharingState,
    ) -> Result<Change, TryError> {
        let session_key = job.session_key();
        self.check_may_create(job)?;
        let keys =
            tenant_keys(&self.node.keys, job.group, session_key.tenant, job.deadline).await?;
        let created = self.node.keys.create_session_key(&keys, session_key);
        let (key, wrapped) = created.map_err(ContentError::from)?;
        let (node, now) = (Arc::clone(&self.node), job.group.log_time());
        let merge = Merge::of(job, &node, now)?;
        let mut sites = SiteWrite::new(
            job,
            SharingBase::of(placeholder, &[]),
            Version::ZERO,
            false,
            now,
        );
        let work = move || -> Result<Change, TryError> {
            let merged = merge
                .create()
                .map_err(|error| from_document_error(&error))?;
            let merged = sites.save(&node, &key, &NO_DOCUMENT, merged)?;
            Ok(seal(
                merged,
                sites,
                key,
                session_key,
                ChangeBase::New(wrapped),
            ))
        };
        let bytes = body_bytes(&job.request.op);
        let room = self.uploads.admit(bytes, job).await?;
        let change = self.node.worker_threads.run(bytes, work).await??;
        if !job.is_in_scope(&change.plain.sections) {
            return Err(Refused::OutOfScope.into());
        }
        Ok(Change { room, ..change })
    }

    /// Merges the change into the applied session. The inner error is a refusal for the client.
    pub(super) async fn merge_applied(
        &self,
        job: &WriteJob<'_>,
        view: &View,
        live: &Live,
        now: UnixMillis,
    ) -> Result<Result<Change, Refused>, TryError> {
        if let WriteOp::Rollback(rollback) = &job.request.op {
            return match Box::pin(self.roll_back(job, rollback, view, live, now)).await {
                Err(TryError::Refused(refused)) => Ok(Err(refused)),
                end => end.map(Ok),
            };
        }
        if let Some(at) = live.expires.filter(|at| *at <= now)
            && job.request.op == WriteOp::Clean
        {
            return Ok(Err(Refused::Expired { at }));
        }
        let session_key = job.session_key();
        let bytes = body_bytes(&job.request.op);
        let bytes = bytes.saturating_add(job_size(live.plain_bytes));
        let room = self.uploads.admit(bytes, job).await?;
        let plain = self.documents.open(view, session_key, live).await?;
        let merge = Merge::of(job, &self.node, now)?;
        let expiry = Expiry::of(live, job.request.policy.retention, now);
        let version = live.version;
        let (no_delete, end) = (job.request.options.no_delete, live.expires);
        let end_by_retention = end.filter(|_| end != plain.sections.expires());
        let keeps_expiry = no_delete
            && job.request.policy.retention.unwritten_days.is_some()
            && end_by_retention.is_some();
        let may_skip = self.may_skip(job, live, &plain.sections, now)?;
        let node = Arc::clone(&self.node);
        let sharing = SharingBase::of(live.sharing(), &live.index_tokens);
        let mut sites = SiteWrite::new(job, sharing, version, expiry.is_expired, now);
        sites.check_base(live);
        let stored = job
            .may_keep_base(live)
            .then(|| (view.clone(), live.body_place(session_key)));
        let work = move || -> Result<Change, TryError> {
            let mut merged = merge.change(&plain.sections, expiry);
            if keeps_expiry {
                merged = merged
                    .and_then(|merged| super::no_delete::keep_expiry(&plain.sections, merged, now));
            } else if let Some(shown) = end_by_retention.filter(|at| now < *at) {
                merged = merged.and_then(|merged| merged.without_echo(&plain.sections, shown));
            }
            let merged = merged.map_err(|error| from_document_error(&error))?;
            if !merge.is_in_scope(&merged.document) {
                return Err(Refused::OutOfScope.into());
            }
            if no_delete {
                super::no_delete::check(&plain.sections, &merged, end, expiry, now)?;
            }
            if merged.needs_new_session {
                let expired = Box::new(ExpiredSession {
                    session: session_key.session,
                    version,
                    labels: Blob(merged.document.labels()),
                    creator_tag: merged.document.summary.creator_tag.clone(),
                });
                return Err(Refused::OutdatedBinding(NameState::Expired(expired)).into());
            }
            let merged = sites.save(&node, &plain.key, &plain.sections, merged)?;
            let (key, base) = (plain.key.clone(), ChangeBase::Version(version, None));
            let is_equal = !sites.changes_table() && merged.document.sections == plain.sections;
            if is_equal && (may_skip || can_touch(&node)) {
                return Ok(Change {
                    is_skipped: may_skip,
                    ..unsealed(merged, sites, key, base)
                });
            }
            let stored = stored.filter(|_| sites.may_be_delta(&plain.sections, &merged));
            sites.delta_base =
                stored.and_then(|(view, place)| load_base(&view, place, &key, session_key));
            Ok(seal(merged, sites, key, session_key, base))
        };
        match self.node.worker_threads.run(bytes, work).await? {
            // No load would return these sites, and the save may not create another session.
            Ok(_) if expiry.is_past_retention && job.request.options.by_site.is_some() => {
                let at = live.expires.map_or(now, |at| at.min(now));
                Ok(Err(Refused::Expired { at }))
            }
            // The condition of a save that only creates has waited for the merge.
            Ok(change) => Ok(job.permits_change(version, &change).map(|()| Change {
                before: Some(live.plain_bytes),
                room,
                ..change
            })),
            Err(TryError::Refused(refused)) => {
                if matches!(refused, Refused::OutdatedBinding(NameState::Expired(_))) {
                    self.waiters.pause(session_key);
                }
                Ok(Err(refused))
            }
            Err(error) => Err(error),
        }
    }
}

/// The base of a stored body. If it is damaged, the write stores a whole body, which ends the damage.
fn load_base(view: &View, place: BodyPlace, key: &SealingKey, of: SessionKey) -> Option<Base> {
    content::open_base(
        key,
        Owner::session(of.tenant, of.session),
        &place.load(view).ok()?.into_base()?,
    )
    .ok()
}

/// Whether the cluster knows writes without a body. In case of doubt the body is written, which is always right.
fn can_touch(node: &LocalNode) -> bool {
    node.writes_format(Format::EQUAL_VERSIONS) == Ok(true)
}

/// A change that stores no document.
pub(super) fn unsealed(
    merged: Merged,
    sites: Box<SiteWrite>,
    key: SealingKey,
    base: ChangeBase,
) -> Change {
    let sections = merged.document.sections;
    Change {
        plain: Arc::new(DecryptedDocument { key, sections }),
        content: None,
        sites,
        chunks: Vec::new(),
        is_skipped: false,
        clean: merged.clean,
        warnings: merged.warnings,
        base,
        before: None,
        room: None,
    }
}

/// A change with its compressed and encrypted document.
pub(super) fn seal(
    merged: Merged,
    mut sites: Box<SiteWrite>,
    key: SealingKey,
    session_key: SessionKey,
    base: ChangeBase,
) -> Change {
    let (note, coding) = (sites.take_note(), sites.coding());
    let sealed = content::seal_document(
        &key,
        session_key,
        merged.document,
        note.as_ref(),
        coding,
        sites.delta_base.take(),
    );
    sites.delta_base = sealed.base;
    let sections = sealed.sections;
    Change {
        plain: Arc::new(DecryptedDocument { key, sections }),
        content: Some(sealed.content),
        sites,
        chunks: sealed.chunks,
        is_skipped: false,
        clean: merged.clean,
        warnings: merged.warnings,
        base,
        before: None,
        room: None,
    }
}

pub(super) fn from_document_error(error: &DocumentError) -> TryError {
    match error {
        DocumentError::TooLarge { .. }
        | DocumentError::ExportTooLarge { .. }
        | DocumentError::TooManyFields { .. } => Refused::TooLarge.into(),
        DocumentError::Stored { .. } => TryError::Damaged,
        DocumentError::Malformed { .. }
        | DocumentError::NotASession { .. }
        | DocumentError::InvalidUtf8 { .. }
        | DocumentError::TooDeep { .. }
        | DocumentError::WrongType { .. }
        | DocumentError::InvalidDate { .. } => Refused::BadDocument {
            text: error.to_string(),
            path: error.path().map(str::to_owned),
        }
        .into(),
    }
}
