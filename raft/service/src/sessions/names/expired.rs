//! Deletes an expired session whose name a new login needs. The session's leader decides when that is so
//! (`shard_writer/merge.rs`); the save then finds the name free, as after any deletion. If the save is refused after
//! all, the session is undeleted (`mod.rs`).

use interface::{ExpiredSession, Failure, NoPermit, Refused, WriteOp, WriteRequest};
use model::id::{SessionId, SessionKey};
use tokio::time::Instant;

use super::Names;
use super::assign::nothing_changed;

/// The expired session that a save has found under its name.
#[derive(Default)]
pub(super) struct Succession {
    /// What the next session inherits, once the expired one is gone.
    pub(super) predecessor: Option<Box<ExpiredSession>>,
    /// The session, if this save has deleted it or may have.
    pub(super) deleted: Option<SessionId>,
}

impl Names {
    /// Deletes the session, unless it has changed, and notes that in `succession`.
    pub(super) async fn delete_expired(
        &self,
        key: SessionKey,
        expired: Box<ExpiredSession>,
        succession: &mut Succession,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let request = WriteRequest {
            op: WriteOp::Delete,
            if_match: Some(vec![expired.version]),
            ..self.empty_write(key, deadline)
        };
        let end = self.writes.write(request, None, &NoPermit).await;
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
}
