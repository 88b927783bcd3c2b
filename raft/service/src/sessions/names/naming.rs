//! Gives a name to an existing session: claims the name for it, writes the name, and confirms the binding.
//!
//! Guarantee: a naming that fails with a known outcome leaves the name free, and no save by the name reaches its session.

use std::sync::Arc;
use std::time::Duration;

use interface::{Failure, NameState, NoPermit, Refused, WriteRequest};
use model::format::Format;
use model::id::{SessionId, SessionKey, Version};
use model::name::SessionName;
use model::shard::{BindingBasis, NameBinding};
use model::sharing::MAX_TURN_WAIT;
use model::tenant::Policy;
use model::tenant::service::Access;
use tokio::time::Instant;

use super::Names;
use super::assign::{unbound, unchanged};
use crate::encryption::secret::random;
use crate::routing::wire::name_check::{NameAction, NameCheck};
use crate::routing::wire::payloads::Swap;
use crate::routing::wire::sharing::has_met_turn;

/// How long a failed naming tries to end its claim. Otherwise the claim ends at the request's deadline.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// A naming in progress.
struct Naming<'a> {
    names: &'a Names,
    key: SessionKey,
    name: &'a SessionName,
    action: NameAction,
    /// The client's API key, if a client has asked.
    access: Option<&'a Access>,
    policy: Policy,
    deadline: Instant,
    /// The binding that it has stored for a session without a name.
    claim: Option<NameBinding>,
}

impl Names {
    /// See [`interface::NamedSessions::give_name`].
    pub(crate) async fn give_name(
        &self,
        key: SessionKey,
        name: &SessionName,
        access: &Access,
        deadline: Instant,
    ) -> Result<(), Failure> {
        self.check_recovered()?;
        let mut naming = Naming::new(self, key, name, access.policy(), deadline);
        naming.access = Some(access);
        naming.run().await
    }

    /// The same for a session that has lost its name by the choice in a conflict. It is not billed for that.
    pub(crate) async fn give_name_back(
        &self,
        key: SessionKey,
        name: &SessionName,
        policy: Policy,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let mut naming = Naming::new(self, key, name, policy, deadline);
        if self
            .node
            .writes_format(Format::NAME_HISTORY)
            .map_err(unchanged)?
        {
            naming.action = NameAction::GiveBack(name.clone());
        }
        naming.run().await
    }
}

impl<'a> Naming<'a> {
    fn new(
        names: &'a Names,
        key: SessionKey,
        name: &'a SessionName,
        policy: Policy,
        deadline: Instant,
    ) -> Self {
        Self {
            names,
            key,
            name,
            action: NameAction::Give(name.clone()),
            access: None,
            policy,
            deadline,
            claim: None,
        }
    }

    async fn run(mut self) -> Result<(), Failure> {
        let written = Box::pin(self.claim_and_write()).await;
        let Some(claim) = self.claim else {
            return written;
        };
        match written {
            // Another try of this naming may have failed, and released the claim.
            Ok(()) => match Box::pin(self.names.reconcile_name(self.key, self.deadline)).await {
                Ok(None) => Ok(()),
                Ok(Some(_removed)) => Err(Refused::NameTaken.into()),
                Err(_undecided) => Err(Failure::Unknown),
            },
            Err(Failure::Unknown) => Err(Failure::Unknown),
            Err(failure) => {
                if let Err(error) = Box::pin(self.release(claim)).await {
                    tracing::info!(%error, "the claim of a failed naming was not released");
                }
                Err(failure)
            }
        }
    }

    async fn claim_and_write(&mut self) -> Result<(), Failure> {
        let (names, key, deadline) = (self.names, self.key, self.deadline);
        names
            .node
            .needs_format(Format::SESSION_NAMES)
            .map_err(unchanged)?;
        let mut binding = unbound(key.session);
        let mut state = names.inspect(key.tenant, &binding, deadline).await?;
        loop {
            let mut request = WriteRequest {
                policy: self.policy,
                scope: self.access.and_then(|access| access.scope.clone()),
                ..names.empty_write(key, deadline)
            };
            request.options.by = self.access.map(|access| Arc::clone(&access.actor));
            let is_named = match state {
                NameState::Named(own, _) if own != *self.name => {
                    return Err(Refused::AlreadyNamed.into());
                }
                NameState::Named(_, epoch) => {
                    binding.epoch = epoch;
                    binding.basis = names.basis(BindingBasis::Confirmed);
                    true
                }
                NameState::Unnamed(epoch) => {
                    binding.epoch = epoch;
                    binding.open_until = request.not_after;
                    false
                }
                NameState::Pending
                | NameState::Ended
                | NameState::Missing
                | NameState::Expired(_) => return Err(Refused::NotFound.into()),
            };
            let stored = names.bind(key.tenant, self.name, binding, deadline).await?;
            let stored = stored.ok_or(Refused::NameTaken)?;
            if is_named {
                return Ok(());
            }
            self.claim = Some(stored);
            let check = NameCheck::new(self.action.clone(), &binding);
            let mut written =
                Box::pin(names.writes.write(request.clone(), Some(&check), &NoPermit)).await;
            if has_met_turn(&written) {
                // The claim ends with the request's `not_after`, and so does the wait.
                request.options.turn_wait = MAX_TURN_WAIT;
                written =
                    Box::pin(names.writes.write_or_wait(request, Some(&check), &NoPermit)).await;
            }
            match written {
                Err(Failure::Refused(Refused::OutdatedBinding(now))) => state = now,
                end => return end.map(drop),
            }
        }
    }

    /// Replaces the claim by a closed binding to an id that no session has. It keeps the name's predecessor.
    async fn release(&self, claim: NameBinding) -> Result<(), Failure> {
        let (names, tenant) = (self.names, self.key.tenant);
        // A leader of an older release lets a save that has read the claim name the session.
        if !names
            .node
            .writes_format(Format::NAME_HISTORY)
            .map_err(unchanged)?
        {
            return Ok(());
        }
        let (region, _) = names.binding_region(tenant).map_err(unchanged)?;
        let new = NameBinding {
            epoch: Version::FIRST.epoch,
            previous: claim.previous,
            ..unbound(SessionId::new(region, claim.session.slot(), random()))
        };
        let (expected, deadline) = (Some(claim), Instant::now() + RELEASE_TIMEOUT);
        names
            .record(tenant, self.name, Some(Swap { expected, new }), deadline)
            .await?;
        // Another try of this naming may have succeeded.
        names.reconcile_name(self.key, deadline).await.map(drop)
    }
}
