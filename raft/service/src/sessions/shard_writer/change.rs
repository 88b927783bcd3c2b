//! Makes the sealed document that a write proposes: a new one, or the merge of a body into the session's.
//!
//! Large documents are worked on by the worker threads. `mod.rs` decides which version a change builds on.

use bytes::Bytes;
use document::{CleanReport, DocumentError, PreparedDocument};
use interface::{Refused, WriteOp};
use model::shard::{self, FeedPosition, Live, Record};
use model::tenant::ReplicationKind;
use model::time::UnixMillis;

use super::{Change, ChangeBase, ShardWriter, WriteJob};
use crate::encryption::content::{self, ContentError, SealedDocument};
use crate::encryption::tenant_keys::tenant_keys;
use crate::error::{NotReadyReason, TryError};
use crate::node::view::{View, job_size};
use crate::routing::wire::name_check::NameCheck;
use crate::routing::wire::payloads::body_bytes;
use crate::sessions::cache::DecryptedDocument;
use crate::sessions::queue::Pipelined;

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
        let record = Record::load(&view, session_key.tenant, session_key.session)?;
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
        let (
            op,
            Pipelined {
                version,
                request: by,
                plain,
            },
        ) = (job.request.op.clone(), pipelined);
        let before = plain.sections.len();
        let bytes = body_bytes(&op).saturating_add(before);
        let before = u64::try_from(before).unwrap_or(u64::MAX);
        let room = self.uploads.admit(bytes, job).await?;
        let key = plain.key.clone();
        let work = move || {
            merge(&plain, &op, now)
                .map(|(input, _)| content::seal_document(&plain.key, session_key, input))
        };
        let made = self.node.worker_threads.run(bytes, work).await?;
        Ok(made.ok().map(|prepared| Change {
            prepared,
            key,
            clean: None,
            base: ChangeBase::Version(version, Some(by)),
            before: Some(before),
            room,
        }))
    }

    /// Makes the first version of a session from a body.
    pub(super) async fn new_session(
        &self,
        job: &WriteJob<'_>,
        body: Bytes,
        v1: bool,
    ) -> Result<Change, TryError> {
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
        if self.node.keys.lacks_cluster_key() {
            return Err(TryError::NotReady(NotReadyReason::NoMasterKey));
        }
        let keys =
            tenant_keys(&self.node.keys, job.group, session_key.tenant, job.deadline).await?;
        let created = self.node.keys.create_session_key(&keys, session_key);
        let (key, wrapped) = created.map_err(ContentError::from)?;
        let (sealing, name) = (key.clone(), job.name.cloned());
        let work = move || -> Result<SealedDocument, DocumentError> {
            let mut input = if v1 {
                document::create_v1(&body)?
            } else {
                document::create(&body)?
            };
            if let Some(name) = name {
                name.set_name(&mut input);
            }
            Ok(content::seal_document(&sealing, session_key, input))
        };
        let bytes = body_bytes(&job.request.op);
        let room = self.uploads.admit(bytes, job).await?;
        let prepared = self
            .node
            .worker_threads
            .run(bytes, work)
            .await?
            .map_err(|error| from_document_error(&error))?;
        if !job.is_in_scope(&prepared.sections) {
            return Err(Refused::OutOfScope.into());
        }
        Ok(Change {
            prepared,
            key,
            clean: None,
            base: ChangeBase::New(wrapped),
            before: None,
            room,
        })
    }

    /// Merges the change into the applied session. The inner error is a refusal for the client.
    pub(super) async fn merge_applied(
        &self,
        job: &WriteJob<'_>,
        view: &View,
        live: &Live,
        now: UnixMillis,
    ) -> Result<Result<Change, Refused>, TryError> {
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
        let (op, key) = (job.request.op.clone(), plain.key.clone());
        let name = job.name.cloned();
        let work = move || -> Result<(SealedDocument, Option<CleanReport>), DocumentError> {
            let (mut input, clean) = merge(&plain, &op, now)?;
            if let Some(name) = name {
                name.set_name(&mut input);
            }
            Ok((
                content::seal_document(&plain.key, session_key, input),
                clean,
            ))
        };
        match self
            .node
            .worker_threads
            .run(bytes, work)
            .await?
            .map_err(|error| from_document_error(&error))
        {
            Ok((prepared, _)) if !job.is_in_scope(&prepared.sections) => {
                Ok(Err(Refused::OutOfScope))
            }
            Ok((prepared, clean)) => Ok(Ok(Change {
                prepared,
                key,
                clean,
                base: ChangeBase::Version(live.version, None),
                before: Some(live.plain_bytes),
                room,
            })),
            Err(TryError::Refused(refused)) => Ok(Err(refused)),
            Err(error) => Err(error),
        }
    }
}

/// The document that an operation makes from another one.
fn merge(
    plain: &DecryptedDocument,
    op: &WriteOp,
    now: UnixMillis,
) -> Result<(PreparedDocument, Option<CleanReport>), DocumentError> {
    match op {
        WriteOp::Put(body) => Ok((document::put(&plain.sections, &body.0)?, None)),
        WriteOp::Patch(body) => Ok((document::patch(&plain.sections, &body.0)?, None)),
        WriteOp::Clean => {
            document::clean(&plain.sections, now).map(|(input, report)| (input, Some(report)))
        }
        WriteOp::Create(_) | WriteOp::CreateV1(_) | WriteOp::Delete => {
            unreachable!("only operations that change a document are merged")
        }
    }
}

fn from_document_error(error: &DocumentError) -> TryError {
    match error {
        DocumentError::TooLarge { .. } => Refused::TooLarge.into(),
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
