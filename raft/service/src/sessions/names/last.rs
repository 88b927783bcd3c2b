//! The session that an erasure or an undeletion by name is for. It may be deleted, and its region may not answer.
//!
//! Guarantee: all tries of an erasure with one idempotency key are for one session. The shard of the name's binding
//! remembers it, because that shard answers also while the session's region does not.

use interface::{Failure, LastSession, NameState, Refused};
use model::format::Format;
use model::id::{SessionId, SessionKey, TenantId, Version};
use model::limits::TOMBSTONE_TTL;
use model::name::SessionName;
use model::placement::slot_for_idempotency_key;
use model::shard::{
    BindingBasis, Command, IdempotencyTag, Location, NameBinding, NameStep, Outcome, Rejection,
};
use tokio::time::{Instant, timeout_at};

use super::Names;
use super::assign::unchanged;
use super::repeats::IdempotencyQuery;
use super::requests::confirms;
use crate::error::{NotReadyReason, RETRY_AFTER, TryError};

impl Names {
    /// See [`interface::NamedSessions::resolve_last`].
    pub(super) async fn resolve_last(
        &self,
        tenant: TenantId,
        name: &SessionName,
        idempotency: Option<IdempotencyTag>,
        deadline: Instant,
    ) -> Result<LastSession, Failure> {
        let session = match Box::pin(self.last_session(tenant, name, deadline)).await {
            Ok(session) => Some(session),
            Err(Failure::Refused(Refused::NotFound)) => None,
            Err(failure) => return Err(failure),
        };
        let first = match idempotency {
            Some(tag) => {
                self.session_of_key(tenant, name, tag, None, deadline)
                    .await?
            }
            None => None,
        };
        Ok(LastSession {
            session: first.or(session).ok_or(Refused::NotFound)?,
            replayed: first.is_some(),
        })
    }

    /// See [`interface::NamedSessions::deleted_predecessor`].
    pub(super) async fn deleted_predecessor(
        &self,
        tenant: TenantId,
        name: &SessionName,
        deadline: Instant,
    ) -> Result<Option<SessionId>, Failure> {
        let record = self.record(tenant, name, None, deadline).await?;
        let Some(previous) = record.binding.and_then(|binding| binding.previous) else {
            return Ok(None);
        };
        let key = SessionKey::new(tenant, previous.session);
        let mut found = Ok(None);
        for location in self.homes.locations(key).await.map_err(unchanged)? {
            match location {
                Ok(Location::Deleted(Some(version))) if version != Version::ZERO => {
                    return Ok(Some(previous.session));
                }
                Ok(_) => {}
                Err(error) => found = Err(unchanged(error)),
            }
        }
        found
    }

    /// Adds the cause and the way out to a failure to find a name's last session.
    pub(super) fn advise_id(&self, tenant: TenantId, mut failure: Failure) -> Failure {
        if let Failure::Unavailable { reason, .. } = &mut failure {
            let cause = if self.are_bindings_lost(tenant) {
                NotReadyReason::NamesLost.to_string()
            } else {
                format!("the name cannot be looked up ({reason})")
            };
            *reason = format!("{cause}; use the session's id instead of its name");
        }
        failure
    }

    /// The session of the erasure with this key. If the key is new, `session` is stored for it. `None` before format 15.
    pub(super) async fn session_of_key(
        &self,
        tenant: TenantId,
        name: &SessionName,
        tag: IdempotencyTag,
        session: Option<SessionId>,
        deadline: Instant,
    ) -> Result<Option<SessionId>, Failure> {
        let remembers = self
            .node
            .writes_format(Format::NAME_HISTORY)
            .map_err(unchanged)?;
        if !remembers {
            return Ok(None);
        }
        let outcome = Box::pin(self.first_session(tenant, name, tag, session, deadline)).await;
        match outcome.map_err(unchanged)? {
            Some(Outcome::Deleted { session, .. }) => Ok(Some(session)),
            Some(Outcome::Rejected(Rejection::TooManyKeys)) => {
                let retry_after = RETRY_AFTER;
                Err(Refused::TooManyRequests { retry_after }.into())
            }
            Some(_) => Err(Refused::KeyReused.into()),
            None => Ok(None),
        }
    }

    /// As [`Self::resolve`]. If the session of the stored binding does not answer, the binding must prove enough.
    async fn last_session(
        &self,
        tenant: TenantId,
        name: &SessionName,
        deadline: Instant,
    ) -> Result<SessionId, Failure> {
        let patience = deadline.saturating_duration_since(Instant::now()) / 3;
        let record = self.record(tenant, name, None, Instant::now() + patience);
        let stored = record.await.map(|record| record.binding);
        if let Ok(Some(binding)) = stored {
            let state = Box::pin(self.inspect(tenant, &binding, deadline));
            match timeout_at(Instant::now() + patience, state).await {
                Ok(Ok(state)) if confirms(&state, name, &binding) => return Ok(binding.session),
                Ok(Ok(NameState::Ended)) => {
                    return Ok(binding.session);
                }
                Ok(Err(Failure::RegionLease | Failure::Unavailable { .. })) | Err(_) => {
                    if self.has_held(tenant, name, &binding).await {
                        return Ok(binding.session);
                    }
                    return Err(Failure::Unavailable {
                        reason: "the session of this name does not answer".to_owned(),
                        retry_after: RETRY_AFTER,
                    });
                }
                Ok(_) => {}
            }
        }
        let resolved = Box::pin(self.resolve(tenant, name, deadline)).await;
        // A lookup takes the name of a deleted session in a lost region for free, but that region can still undelete it.
        if matches!(resolved, Err(Failure::Refused(Refused::NotFound)))
            && stored?.is_some_and(|binding| self.homes.is_home_lost(binding.session))
        {
            return Err(unchanged(TryError::NotReady(NotReadyReason::HomeLost)));
        }
        resolved
    }

    /// Whether a binding's session can be taken for the name's last one without asking it. It must not be the session of a
    /// failed naming, nor the id of a refused save that hides a deleted session.
    async fn has_held(&self, tenant: TenantId, name: &SessionName, binding: &NameBinding) -> bool {
        let cached = self.name_cache.get(tenant, name);
        if cached.is_some_and(|cached| cached.binding.session == binding.session) {
            return true;
        }
        if binding.basis.0 != BindingBasis::NewSession {
            return binding.basis.0 == BindingBasis::Confirmed;
        }
        let now = self.node.clock.now();
        if binding
            .previous
            .is_none_or(|previous| previous.replaced.plus(TOMBSTONE_TTL) < now)
        {
            return true;
        }
        // A copy, a pointer or a tombstone in another region shows that the session was created.
        let locations = self
            .homes
            .locations(SessionKey::new(tenant, binding.session))
            .await;
        let mut locations = locations.into_iter().flatten().flatten();
        locations.any(|location| {
            !matches!(
                location,
                Location::Unknown | Location::Deleted(Some(Version::ZERO))
            )
        })
    }

    /// The outcome with the session of the key's first use. If this is the first, that is `session`.
    async fn first_session(
        &self,
        tenant: TenantId,
        name: &SessionName,
        tag: IdempotencyTag,
        session: Option<SessionId>,
        deadline: Instant,
    ) -> Result<Option<Outcome>, TryError> {
        let group = self.binding_group(tenant, name)?;
        // An erasure with a condition first deletes the session, under the client's key. That must not find this record.
        let key = blake3::derive_key("psp-edge 2026 idempotency key of an erasure", &tag.key);
        let tag = IdempotencyTag { key, ..tag };
        let Some(session) = session else {
            let slots = [slot_for_idempotency_key(&key)].into();
            let query = IdempotencyQuery {
                tenant,
                slots,
                sessions: Vec::new(),
                tag,
            };
            return Ok(self.router.query(group, query, deadline).await?.outcome);
        };
        let command = Command::Name(tenant, NameStep::RememberErasure(session, tag));
        let outcome = self.proposer.propose_to_group(group, &command, deadline);
        outcome.await.map(Some)
    }
}
