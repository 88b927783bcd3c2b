//! Deletes an expired session whose name a new login needs. The session's leader decides when that is so
//! (`shard_writer/merge.rs`); the save then finds the name free, as after any deletion. If the save is refused after
//! all, the session is undeleted (`mod.rs`).
//!
//! If the save has the lock of the expired session, it takes the lock to the new one through a placeholder.

use std::time::Duration;

use interface::{
    ExpiredSession, Failure, LockStatus, NoPermit, Refused, RunPermit, ShareOp, WriteOp,
    WriteReply, WriteRequest,
};
use model::id::{SessionId, SessionKey};
use model::sharing::LockToken;
use tokio::time::Instant;

use super::Names;
use super::assign::nothing_changed;
use crate::routing::wire::name_check::NameCheck;

/// The expired session that a save has found under its name.
#[derive(Default)]
pub(super) struct Succession {
    /// What the next session inherits, once the expired one is gone.
    pub(super) predecessor: Option<Box<ExpiredSession>>,
    /// The session, if this save has deleted it or may have.
    pub(super) deleted: Option<SessionId>,
    /// The lock that this save had on the deleted session.
    pub(super) lock: Option<Box<LockStatus>>,
    /// The placeholder that has that lock now, or may have it.
    pub(super) placeholder: Option<SessionKey>,
}

impl Names {
    /// Deletes the session, unless it has changed, and notes that in `succession`.
    pub(super) async fn delete_expired(
        &self,
        key: SessionKey,
        expired: Box<ExpiredSession>,
        token: Option<LockToken>,
        succession: &mut Succession,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let mut lock = None;
        if token.is_some() {
            let inspect = ShareOp::Inspect { as_of: None };
            let report = self.share(key, inspect, None, deadline).await?.report;
            lock = report.sharing.and_then(|sharing| sharing.lock);
        }
        let mut request = WriteRequest {
            op: WriteOp::Delete,
            if_match: Some(vec![expired.version]),
            ..self.empty_write(key, deadline)
        };
        request.options.lock = token;
        let end = self.writes.write(request, None, &NoPermit).await;
        succession.lock = lock.filter(|_| end.is_ok()).map(Box::new);
        if matches!(end, Ok(_) | Err(Failure::Unknown)) {
            succession.deleted = Some(key.session);
        }
        succession.predecessor = match end {
            Ok(_) | Err(Failure::Refused(Refused::NotFound)) => Some(expired),
            Err(Failure::Refused(Refused::VersionMismatch { .. })) => None,
            Err(failure) => return Err(nothing_changed(failure)),
        };
        Ok(())
    }

    /// Gives the lock of the deleted session to the placeholder of a binding, and saves there.
    pub(super) async fn save_with_lock(
        &self,
        save: WriteRequest,
        check: &NameCheck,
        succession: &mut Succession,
        permit: &dyn RunPermit,
    ) -> Result<WriteReply, Failure> {
        if let Some(lock) = &succession.lock {
            let acquire = ShareOp::Acquire {
                ttl: lock.until.since(self.node.clock.now()),
                wait: Duration::ZERO,
                holder: lock.holder.clone(),
            };
            let request = WriteRequest {
                op: WriteOp::Share(Box::new(acquire)),
                idempotency: None,
                ..save.clone()
            };
            succession.placeholder = Some(SessionKey::new(save.tenant, save.session));
            let locked = self.writes.write(request, Some(check), permit).await;
            locked.map_err(nothing_changed)?;
            // A lock that ends from now on must not come back under a further binding.
            succession.lock = None;
        }
        self.writes.write(save, Some(check), permit).await
    }

    /// Frees the name after a refused save, so that the expired session can come back with it.
    pub(super) async fn release_placeholder(
        &self,
        key: SessionKey,
        token: Option<LockToken>,
        deadline: Instant,
    ) {
        if let Err(error) = self.share(key, ShareOp::Release, token, deadline).await {
            tracing::info!(%error, "the lock of a refused save was not released");
        }
    }

    async fn share(
        &self,
        key: SessionKey,
        op: ShareOp,
        token: Option<LockToken>,
        deadline: Instant,
    ) -> Result<WriteReply, Failure> {
        let mut request = self.empty_write(key, deadline);
        request.op = WriteOp::Share(Box::new(op));
        request.options.wants_report = true;
        request.options.lock = token;
        Box::pin(self.writes.write(request, None, &NoPermit)).await
    }
}
