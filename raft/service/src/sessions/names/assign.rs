//! Binds the name of a session that comes back by an undeletion, a restore, a takeover or the choice in a conflict.
//!
//! The session keeps its name if no other session has it. Otherwise it loses it, in a new version that is not billed.

use bytes::Bytes;
use interface::{Failure, NameState, NoPermit, Refused, WriteOp, WriteRequest};
use model::codec::Blob;
use model::format::Format;
use model::id::{RequestId, SessionId, SessionKey, TenantId, Version};
use model::meta::tenants;
use model::name::SessionName;
use model::shard::{BindingBasis, Command, NameBinding, NameStep};
use model::tagged::Added;
use model::tenant::{Plans, Policy};
use model::time::UnixMillis;
use tokio::time::Instant;

use super::Names;
use crate::encryption::secret::random;
use crate::error::{NotReadyReason, TryError};
use crate::node::view::View;
use crate::routing::links::group_in_region;
use crate::routing::wire::name_check::{NameAction, NameCheck};
use crate::routing::wire::payloads::Swap;

/// A binding that says nothing of a session: it is closed, and knows no epoch.
pub(super) const fn unbound(session: SessionId) -> NameBinding {
    NameBinding {
        session,
        epoch: 0,
        losses: Added(0),
        open_until: UnixMillis(0),
        basis: Added(BindingBasis::Unknown),
        previous: None,
    }
}

/// The failure of a step that cannot have carried out the client's request, whatever its own outcome is.
pub(super) fn nothing_changed(failure: Failure) -> Failure {
    match failure {
        Failure::Unknown => TryError::NotReady(NotReadyReason::NoQuorum).into_failure(false),
        failure => failure,
    }
}

/// The same for the error of a try.
pub(super) fn unchanged(error: TryError) -> Failure {
    nothing_changed(error.into_failure(false))
}

impl Names {
    /// Binds a session's name to it again, or takes the name from it if another session has it. Returns the version
    /// that the removal made. It can be repeated.
    pub(crate) async fn reconcile_name(
        &self,
        key: SessionKey,
        deadline: Instant,
    ) -> Result<Option<Version>, Failure> {
        self.bind_or_remove(key, true, deadline).await
    }

    /// The same for a session that an undeletion has just brought back. While the bindings are lost, no node can tell
    /// whether its name is free, so it loses it.
    pub(crate) async fn reconcile_undeleted(
        &self,
        key: SessionKey,
        deadline: Instant,
    ) -> Result<Option<Version>, Failure> {
        let may_bind = !self.are_bindings_lost(key.tenant);
        self.bind_or_remove(key, may_bind, deadline).await
    }

    /// Takes a session's name from it.
    pub(crate) async fn take_name(
        &self,
        key: SessionKey,
        name: &SessionName,
        deadline: Instant,
    ) -> Result<(), Failure> {
        // An open binding to a session without a name would count as a naming in progress.
        let expected = self.record(key.tenant, name, None, deadline).await?.binding;
        if let Some(stored) = expected.filter(|stored| stored.session == key.session) {
            let new = NameBinding {
                open_until: unbound(key.session).open_until,
                ..stored
            };
            self.record(key.tenant, name, Some(Swap { expected, new }), deadline)
                .await?;
        }

        self.bind_or_remove(key, false, deadline).await.map(drop)
    }

    /// The session that has a name now.
    pub(crate) async fn holder(
        &self,
        tenant: TenantId,
        name: &SessionName,
        deadline: Instant,
    ) -> Result<Option<SessionKey>, Failure> {
        let Some(binding) = self.record(tenant, name, None, deadline).await?.binding else {
            return Ok(None);
        };
        let key = SessionKey::new(tenant, binding.session);
        Ok((self.current_name(key, deadline).await?.as_ref() == Some(name)).then_some(key))
    }

    /// The name that a session has now.
    pub(crate) async fn current_name(
        &self,
        key: SessionKey,
        deadline: Instant,
    ) -> Result<Option<SessionName>, Failure> {
        Ok(match self.state_of(key, deadline).await? {
            NameState::Named(name, _) => Some(name),
            _ => None,
        })
    }

    /// The state of a session, whatever names are bound to it. In a format without names, none has one.
    async fn state_of(&self, key: SessionKey, deadline: Instant) -> Result<NameState, Failure> {
        match self.node.needs_format(Format::SESSION_NAMES) {
            Ok(()) => {
                self.inspect(key.tenant, &unbound(key.session), deadline)
                    .await
            }
            Err(TryError::NotReady(NotReadyReason::Upgrading)) => Ok(NameState::Unnamed(0)),
            Err(error) => Err(error.into_failure(false)),
        }
    }

    async fn bind_or_remove(
        &self,
        key: SessionKey,
        may_bind: bool,
        deadline: Instant,
    ) -> Result<Option<Version>, Failure> {
        let mut binding = unbound(key.session);
        let mut state = self.state_of(key, deadline).await?;
        while let NameState::Named(name, epoch) = state {
            binding.epoch = epoch;
            binding.basis = self.basis(BindingBasis::Confirmed);
            if may_bind
                && self
                    .bind(key.tenant, &name, binding, deadline)
                    .await?
                    .is_some()
            {
                break;
            }
            let policy = self.policy_of(key.tenant);
            let request = WriteRequest {
                policy: policy.map_err(|error| error.into_failure(false))?,
                ..self.empty_write(key, deadline)
            };
            let check = NameCheck::new(NameAction::Remove(name), &binding);
            match Box::pin(self.writes.write(request, Some(&check), &NoPermit)).await {
                Err(Failure::Refused(Refused::OutdatedBinding(now))) => state = now,
                end => return end.map(|reply| Some(reply.version)),
            }
        }
        Ok(None)
    }

    /// Binds a name to the session of `wanted`, for its epoch at least. Returns the stored binding, or `None` if another
    /// session has the name or is being given it.
    pub(super) async fn bind(
        &self,
        tenant: TenantId,
        name: &SessionName,
        wanted: NameBinding,
        deadline: Instant,
    ) -> Result<Option<NameBinding>, Failure> {
        let (mut expected, mut new) = (None, wanted);
        loop {
            let swap = Some(Swap { expected, new });
            expected = self.record(tenant, name, swap, deadline).await?.binding;
            new = match expected {
                None => wanted,
                Some(stored) if stored.session == wanted.session => NameBinding {
                    epoch: stored.epoch.max(wanted.epoch),
                    open_until: stored.open_until.max(wanted.open_until),
                    basis: Added(stored.basis.0.max(wanted.basis.0)),
                    ..stored
                },
                Some(stored) => match Box::pin(self.end_claim(tenant, &stored, deadline)).await? {
                    NameState::Named(own, _) if own == *name => return Ok(None),
                    NameState::Pending => return Ok(None),
                    state => NameBinding {
                        previous: self.predecessor(&stored, &state),
                        ..wanted
                    },
                },
            };
            if expected == Some(new) {
                return Ok(expected);
            }
        }
    }

    /// The state of a binding's session. A session that the binding has not created yet is abandoned first, because its
    /// save may have been refused. A save that is still in progress then looks the name up again.
    pub(super) async fn end_claim(
        &self,
        tenant: TenantId,
        binding: &NameBinding,
        deadline: Instant,
    ) -> Result<NameState, Failure> {
        let state = self.inspect(tenant, binding, deadline).await?;
        let (session, birth) = (binding.session, binding.session.birth_region());
        if state != NameState::Pending
            || self.regions.is_lost(birth)
            || !self
                .node
                .writes_format(Format::NAME_HISTORY)
                .map_err(unchanged)?
        {
            return Ok(state);
        }
        let group = self
            .node
            .links()
            .and_then(|links| group_in_region(&links, session, birth));
        let abandon = Command::Name(tenant, NameStep::Abandon(session));
        let abandoned =
            self.proposer
                .propose_accepted(group.map_err(unchanged)?, abandon, deadline);
        abandoned.await.map_err(unchanged)?;
        self.inspect(tenant, binding, deadline).await
    }

    /// The basis that a binding can store in the cluster's format.
    pub(super) fn basis(&self, basis: BindingBasis) -> Added<BindingBasis> {
        if self.node.writes_format(Format::NAME_HISTORY) == Ok(true) {
            Added(basis)
        } else {
            Added::default()
        }
    }

    /// A write that leaves the session's document as it is.
    pub(super) fn empty_write(&self, key: SessionKey, deadline: Instant) -> WriteRequest {
        let time = deadline.saturating_duration_since(Instant::now());
        let not_after = self.node.clock.now().plus(time);
        let op = WriteOp::Put(Blob(Bytes::from_static(b"{}")));
        WriteRequest::new(key, RequestId(random()), not_after, op)
    }

    /// The settings for a change of one of a tenant's sessions that no client has asked for.
    pub(crate) fn policy_of(&self, tenant: TenantId) -> Result<Policy, TryError> {
        let query = |view: &View| Ok((tenants::load(view, tenant)?, Plans::load(view)?));
        let (record, plans) = self.node.read_meta(query)?;
        Ok(record.map_or_else(Policy::default, |record| Policy {
            version: record.version,
            retention: record.retention(&plans),
            ..Policy::default()
        }))
    }
}
