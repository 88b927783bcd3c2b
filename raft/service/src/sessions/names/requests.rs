//! Writes and reads by name. With a cached binding, each takes the same round trips as one by id.

use interface::{
    Failure, NameState, NamedRead, NamedWrite, NoPermit, ReadReply, ReadRequest, Refused,
    RunPermit, WriteReply, WriteRequest,
};
use model::id::{SessionId, SessionKey, TenantId, Version};
use model::name::SessionName;
use model::shard::NameBinding;
use tokio::time::Instant;

use super::Names;
use super::assign::{nothing_changed, unbound};
use super::expired::Succession;
use super::lookup::NameLookup;
use super::repeats::Repeat;
use super::sharing::{can_create, of_former_session, shorten_wait, without_session};
use crate::routing::deadline::deadline_in;
use crate::routing::wire::name_check::{NameAction, NameCheck};
use crate::routing::wire::sharing::{share_op, wait_of};

/// The versions that belong to one session.
fn versions_of(
    versions: &[(SessionId, Version)],
    session: SessionId,
) -> impl Iterator<Item = Version> {
    let own = versions.iter().filter(move |(owner, _)| *owner == session);
    own.map(|(_, version)| *version)
}

/// What a write does with its name. If it may claim the name, also an id like the one that its session is to have.
fn action_and_birth(write: &NamedWrite) -> (NameAction, Option<SessionId>) {
    let NamedWrite { name, request, .. } = write;
    if write.may_create && write.only.is_none() && can_create(request) {
        // A token belongs to the session or the placeholder that has the name already.
        (
            NameAction::Save(name.clone()),
            request.options.lock.is_none().then_some(request.session),
        )
    } else {
        (NameAction::Use(name.clone()), None)
    }
}

/// The write as one to this session.
fn request_for(write: &NamedWrite, session: SessionId, succession: &Succession) -> WriteRequest {
    let mut request = WriteRequest {
        session,
        ..write.request.clone()
    };
    request
        .options
        .predecessor
        .clone_from(&succession.predecessor);
    if let Some(versions) = &mut request.if_match {
        versions.extend(versions_of(&write.if_match, session));
    }
    request
}

/// Whether a state is what a binding of this name says.
pub(super) fn confirms(state: &NameState, name: &SessionName, binding: &NameBinding) -> bool {
    matches!(state, NameState::Named(own, epoch) if own == name && *epoch == binding.epoch)
}

impl Names {
    /// See [`interface::NamedSessions::write_named`].
    pub(super) async fn write_named(
        &self,
        write: NamedWrite,
        succession: &mut Succession,
        permit: &dyn RunPermit,
    ) -> Result<WriteReply, Failure> {
        let NamedWrite { name, request, .. } = &write;
        // A claim or a placeholder has no summary by which its leader could check this.
        if request.scope.iter().any(|scope| scope.excludes(name)) {
            return Err(Refused::OutOfScope.into());
        }
        let (action, birth) = action_and_birth(&write);
        let deadline = deadline_in(request.not_after.since(self.node.clock.now()));
        let mut lookup = NameLookup::new(self, request.tenant, name, birth, deadline, permit);
        let wait_end = wait_of(request).map(deadline_in);
        let mut found = lookup.first().await;
        let mut repeat = Repeat::of(self, &write, deadline, permit);
        // A request for the lock or the sites stores no key.
        repeat.take_if(|_| share_op(request).is_some());
        loop {
            if let Some(repeat) = &mut repeat
                && let Some(reply) = Box::pin(repeat.first_reply(&found, lookup.former())).await?
            {
                return Ok(of_former_session(reply, request));
            }
            let mut binding = found
                .clone()
                .map_err(|failure| without_session(failure, request))?;
            if write.only.is_some_and(|only| only != binding.session) {
                found = lookup.after_hidden().await;
                continue;
            }
            let mut request = request_for(&write, binding.session, succession);
            let key = SessionKey::new(request.tenant, request.session);
            let mut check = NameCheck::new(action.clone(), &binding);
            check.losses.0 = lookup.losses_of(&binding);
            let token = request.options.lock;
            let written = if let Some(end) = wait_end {
                shorten_wait(&mut request, end);
                Box::pin(self.writes.write_or_wait(request, Some(&check), permit)).await
            } else if succession.lock.is_some() {
                Box::pin(self.save_with_lock(request, &check, succession, permit)).await
            } else {
                self.writes.write(request, Some(&check), permit).await
            };
            // A placeholder has no version, and does not have the name yet.
            let has_name = written
                .as_ref()
                .is_ok_and(|reply| reply.version != Version::ZERO);
            if has_name
                && lookup.must_confirm(&binding)
                && let Some(other) = Box::pin(lookup.confirm(&mut binding))
                    .await
                    .or(Err(Failure::Unknown))?
            {
                (found, repeat) = (Ok(other), None);
                continue;
            }
            let state = match written {
                Err(Failure::Refused(Refused::OutdatedBinding(NameState::Expired(expired)))) => {
                    Box::pin(self.delete_expired(key, expired, token, succession, deadline))
                        .await?;
                    if succession.lock.is_some() {
                        lookup.permit_claims(write.request.session);
                    }
                    continue;
                }
                Err(Failure::Refused(Refused::OutdatedBinding(state))) => state,
                // An earlier save has claimed the name in a region that the tenant has left since.
                Err(Failure::Refused(Refused::Residency))
                    if birth
                        .is_some_and(|own| own.birth_region() != key.session.birth_region()) =>
                {
                    Box::pin(self.end_claim(key.tenant, &binding, deadline)).await?
                }
                Err(Failure::Refused(Refused::NotFound))
                    if self.homes.is_home_gone(key.session)
                        && Box::pin(self.homes.locate(key)).await == Ok(None) =>
                {
                    NameState::Missing
                }
                mut end => {
                    if let Ok(reply) = &mut end
                        && !reply.replayed
                        && has_name
                    {
                        lookup.succeeded(binding);
                        let warning = repeat.as_ref().and_then(Repeat::warning);
                        reply.report.warnings.extend(warning);
                    }
                    return end;
                }
            };
            found = lookup.next(binding, &state).await;
        }
    }

    /// See [`interface::NamedSessions::read_named`].
    pub(super) async fn read_named(
        &self,
        read: NamedRead,
        permit: &dyn RunPermit,
    ) -> Result<(SessionId, ReadReply), Failure> {
        let NamedRead { name, request, .. } = &read;
        let deadline = deadline_in(request.timeout);
        let mut lookup = NameLookup::new(self, request.tenant, name, None, deadline, permit);
        let mut binding = lookup.first().await?;
        loop {
            let session = binding.session;
            if read.only.is_some_and(|only| only != session) {
                binding = lookup.after_hidden().await?;
                continue;
            }
            let mut request = ReadRequest {
                session,
                at_least: versions_of(&read.seen, session).next(),
                timeout: deadline.saturating_duration_since(Instant::now()),
                ..request.clone()
            };
            let known = versions_of(&read.known, session);
            request.known_versions.extend(known);
            let reply = self.reads.read(&request, permit).await;
            let shows_name = match &reply {
                Ok(ReadReply::Found { stored, .. }) => {
                    stored.version.epoch == binding.epoch
                        && stored.sections.summary().unique_name.as_ref() == Some(name)
                }
                Ok(ReadReply::Unchanged { version, .. }) => {
                    version.epoch == binding.epoch && lookup.is_cached()
                }
                Err(Failure::Refused(Refused::NotFound | Refused::Expired { .. })) => false,
                Err(failure) => return Err(failure.clone()),
            };
            if !shows_name {
                let state = self.inspect(request.tenant, &binding, deadline).await?;
                if !confirms(&state, name, &binding) {
                    binding = lookup.next(binding, &state).await?;
                    continue;
                }
            }
            if lookup.must_confirm(&binding)
                && let Some(other) = Box::pin(lookup.confirm(&mut binding)).await?
            {
                binding = other;
                continue;
            }
            lookup.succeeded(binding);
            return Ok((session, reply?));
        }
    }

    /// Whether a read by this name would try this session first, and take this version as proof of its name.
    pub(crate) fn is_cached_for(
        &self,
        name: &SessionName,
        key: SessionKey,
        version: Version,
    ) -> bool {
        let cached = self.name_cache.get(key.tenant, name);
        let is_bound = cached.is_some_and(|cached| {
            cached.binding.session == key.session && cached.binding.epoch == version.epoch
        });
        is_bound && !self.homes.is_home_lost(key.session)
    }

    /// See [`interface::NamedSessions::resolve`].
    pub(super) async fn resolve(
        &self,
        tenant: TenantId,
        name: &SessionName,
        deadline: Instant,
    ) -> Result<SessionId, Failure> {
        let mut lookup = NameLookup::new(self, tenant, name, None, deadline, &NoPermit);
        let mut binding = lookup.first().await?;
        loop {
            let state = self.inspect(tenant, &binding, deadline).await?;
            if confirms(&state, name, &binding) {
                if lookup.must_confirm(&binding)
                    && let Some(other) = Box::pin(lookup.confirm(&mut binding)).await?
                {
                    binding = other;
                    continue;
                }
                lookup.succeeded(binding);
                return Ok(binding.session);
            }
            if state == NameState::Ended && !lookup.is_cached() {
                return Ok(binding.session);
            }
            // A refused save or naming has claimed the name of a deleted session.
            if let (NameState::Pending | NameState::Missing | NameState::Unnamed(_), Some(previous)) =
                (&state, binding.previous)
                && !lookup.is_cached()
                && self
                    .inspect(tenant, &unbound(previous.session), deadline)
                    .await?
                    == NameState::Ended
            {
                return Ok(previous.session);
            }
            binding = lookup.next(binding, &state).await?;
        }
    }

    /// Asks the leader of a binding's session for the session's state. Nothing is changed or billed.
    pub(super) async fn inspect(
        &self,
        tenant: TenantId,
        binding: &NameBinding,
        deadline: Instant,
    ) -> Result<NameState, Failure> {
        let request = self.empty_write(SessionKey::new(tenant, binding.session), deadline);
        let check = NameCheck::new(NameAction::Inspect, binding);
        match Box::pin(self.writes.write(request, Some(&check), &NoPermit)).await {
            Err(Failure::Refused(Refused::OutdatedBinding(state))) => Ok(state),
            // No region has such an id.
            Err(Failure::Refused(Refused::NotFound)) => Ok(NameState::Missing),
            Err(failure) => Err(nothing_changed(failure)),
            Ok(_) => Err(Failure::Unknown),
        }
    }
}
