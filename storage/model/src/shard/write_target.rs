//! What the commands that write a session have in common.

use crate::id::{SessionId, SessionKey, TenantId};
use crate::shard::record::{Live, Record, RequestOutcome};
use crate::shard::sharing::{SitesUpdate, guard_of};
use crate::shard::{Command, IdempotencyTag, RememberedRequest, RequestTag, Touch};
use crate::state::{StateError, StateRead};
use crate::time::UnixMillis;

/// The fields that the commands share.
pub(super) struct Target<'a> {
    pub(super) tenant: TenantId,
    pub(super) session: SessionId,
    pub(super) request: RequestTag,
    pub(super) idempotency: Option<&'a IdempotencyTag>,
    /// Whether a write makes the session active in this month.
    pub(super) is_use: bool,
    pub(super) sites: Option<&'a SitesUpdate>,
    pub(super) now: UnixMillis,
}

impl<'a> Target<'a> {
    /// The shared fields of a write command.
    pub(super) fn of(command: &'a Command, now: UnixMillis) -> Self {
        if let Command::Rename(rename) = command {
            return Self {
                tenant: rename.key.tenant,
                session: rename.key.session,
                request: rename.request,
                idempotency: None,
                is_use: false,
                sites: None,
                now,
            };
        }
        let (Command::Create {
            tenant,
            session,
            request,
            idempotency,
            ..
        }
        | Command::Update {
            tenant,
            session,
            request,
            idempotency,
            ..
        }
        | Command::Touch(Touch {
            tenant,
            session,
            request,
            idempotency,
            ..
        })
        | Command::Delete {
            tenant,
            session,
            request,
            idempotency,
            ..
        }) = command
        else {
            unreachable!("only writes are sent here");
        };
        Self {
            tenant: *tenant,
            session: *session,
            request: *request,
            idempotency: idempotency.as_ref(),
            is_use: true,
            sites: guard_of(command).and_then(|guard| guard.update.as_ref()),
            now,
        }
    }

    /// An update replaces the summary and the note, so its event keeps no slice of the old record.
    pub(super) fn load_record(
        &self,
        state: &impl StateRead,
        command: &Command,
    ) -> Result<Option<Record>, StateError> {
        if matches!(command, Command::Update { .. }) {
            Record::load_shared(state, SessionKey::new(self.tenant, self.session))
        } else {
            Record::load(state, self.tenant, self.session)
        }
    }

    /// Stores the write's site table. Its good versions must be known before older versions are dropped.
    pub(super) fn update_sites(&self, live: &mut Live) {
        if let Some(update) = self.sites {
            update.apply_to(live.sharing.get_or_insert_default());
        }
    }

    /// The request as the session remembers it.
    pub(super) const fn remembered(&self, ending: RequestOutcome) -> RememberedRequest {
        RememberedRequest {
            id: self.request.id,
            not_after: self.request.not_after,
            outcome: ending,
        }
    }
}
