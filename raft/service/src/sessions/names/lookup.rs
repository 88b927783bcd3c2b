//! One request's way from a name to its session: first by the cached binding, then by the stored one.
//!
//! The request tries a binding. If the session's leader finds it out of date, the lookup renews it, replaces it, or
//! ends with "not found".

use futures::future::join_all;
use interface::{Failure, NameState, Refused, Released, RunPermit};
use model::id::{GroupId, SessionId, SessionKey, TenantId, Version};
use model::limits::NAME_CLAIM_TTL;
use model::name::SessionName;
use model::shard::{BindingBasis, FormerSession, Location, NameBinding, Predecessor};
use model::tagged::Added;
use tokio::time::Instant;

use super::Names;
use super::assign::nothing_changed;
use super::cache::CachedBinding;
use crate::encryption::secret::random;
use crate::error::{NotReadyReason, TryError};
use crate::regions::homes::SEARCH_TIMEOUT;
use crate::regions::location_query::LocationQuery;
use crate::routing::deadline::time_left;
use crate::routing::retry::pause_before_retry;
use crate::routing::wire::payloads::Swap;

/// The state of one request's lookup.
pub(super) struct NameLookup<'a> {
    names: &'a Names,
    tenant: TenantId,
    name: &'a SessionName,
    deadline: Instant,
    permit: &'a dyn RunPermit,
    /// If the request may create the session: an id with the region and the slot that it is to have.
    birth: Option<SessionId>,
    /// Whether the last binding came from this node's cache.
    is_cached: bool,
    /// The name's former sessions, as of the last binding.
    former: Vec<FormerSession>,
}

impl<'a> NameLookup<'a> {
    pub(super) const fn new(
        names: &'a Names,
        tenant: TenantId,
        name: &'a SessionName,
        birth: Option<SessionId>,
        deadline: Instant,
        permit: &'a dyn RunPermit,
    ) -> Self {
        Self {
            names,
            tenant,
            name,
            deadline,
            permit,
            birth,
            is_cached: false,
            former: Vec::new(),
        }
    }

    /// Lets the request claim the name from now on, for an id like this one.
    pub(super) const fn permit_claims(&mut self, birth: SessionId) {
        self.birth = Some(birth);
    }

    /// Whether the last binding came from the cache. Its session then had the name in its epoch.
    pub(super) const fn is_cached(&self) -> bool {
        self.is_cached
    }

    /// The name's former sessions, as of the last binding.
    pub(super) fn former(&self) -> &[FormerSession] {
        &self.former
    }

    /// The first binding to try.
    pub(super) async fn first(&mut self) -> Result<NameBinding, Failure> {
        if let Some(cached) = self.names.name_cache.get(self.tenant, self.name)
            && !self.has_ended_in_lost_region(&cached.binding).await
        {
            self.is_cached = true;
            self.former = cached.former;
            return Ok(cached.binding);
        }
        self.names.check_recovered()?;
        if self.names.node.has_other_regions()
            && let Some(near) = Box::pin(self.confirmed_nearby()).await
        {
            (self.is_cached, self.former) = (true, near.former.clone());
            let binding = near.binding;
            self.names.name_cache.insert(self.tenant, self.name, near);
            return Ok(binding);
        }
        self.stored(self.claim(None, None)).await
    }

    /// The binding in this region's replica, if its session lives here and has the name. It is then as good as a cached one.
    async fn confirmed_nearby(&self) -> Option<CachedBinding> {
        let (names, until) = (
            self.names,
            self.deadline.min(Instant::now() + SEARCH_TIMEOUT),
        );
        let record = names.near_record(self.tenant, self.name, until).await?;
        let binding = record
            .binding
            .filter(|binding| !names.may_be_replaced(self.tenant, binding))?;
        let home = names
            .homes
            .group_for(
                &names.node.links().ok()?,
                SessionKey::new(self.tenant, binding.session),
            )
            .ok()?;
        if home.region() != Some(names.node.region) {
            return None;
        }
        let state = names.inspect(self.tenant, &binding, until).await.ok()?;
        (state == NameState::Named(self.name.clone(), binding.epoch)).then_some(CachedBinding {
            binding,
            former: record.former,
        })
    }

    /// The binding to try after one whose session the caller may not see. The cache keeps that one, for other callers.
    pub(super) async fn after_hidden(&mut self) -> Result<NameBinding, Failure> {
        if !std::mem::take(&mut self.is_cached) {
            return Err(Refused::NotFound.into());
        }
        self.stored(None).await
    }

    /// The binding to try after `tried`, whose session is in this state.
    pub(super) async fn next(
        &mut self,
        tried: NameBinding,
        state: &NameState,
    ) -> Result<NameBinding, Failure> {
        time_left(self.deadline).map_err(|late| late.into_failure(false))?;
        // The session has the name in a later epoch: it has moved, was taken over, or has come back.
        let renewed = match state {
            NameState::Named(name, epoch) if name == self.name => Some(NameBinding {
                epoch: *epoch,
                basis: self.names.basis(BindingBasis::Confirmed),
                ..tried
            }),
            _ => None,
        };
        if self.is_cached {
            return self.leave_cache(renewed).await;
        }
        let expected = Some(tried);
        let losses = Added(self.names.ended_losses(tried.session));
        let swap = match (renewed, state) {
            (Some(new), _) => Some(Swap { expected, new }),
            (None, NameState::Pending)
                if self
                    .losses_of(&tried)
                    .is_some_and(|outlived| outlived < *losses) =>
            {
                Some(Swap {
                    expected,
                    new: NameBinding { losses, ..tried },
                })
            }
            (None, NameState::Pending) => self.after_naming().await?,
            (None, _) => self.claim(expected, self.names.predecessor(&tried, state)),
        };
        if swap.is_none() && *state == NameState::Ended {
            let now = self.names.node.clock.now();
            self.former.push(FormerSession::of(&tried, now));
        }
        self.stored(Some(swap.ok_or(Refused::NotFound)?)).await
    }

    /// Confirms a claim whose session exists, before a client learns of that session. A node that has found the claim
    /// [lost](Names::is_lost_claim) can then no longer replace it. If one has, returns the binding to try instead.
    pub(super) async fn confirm(
        &mut self,
        claim: &mut NameBinding,
    ) -> Result<Option<NameBinding>, Failure> {
        let new = NameBinding {
            basis: self.names.basis(BindingBasis::Confirmed),
            ..*claim
        };
        let stored = self
            .binding(Some(Swap {
                expected: Some(*claim),
                new,
            }))
            .await?;
        if stored.is_some_and(|stored| stored.session == claim.session) {
            *claim = new;
            return Ok(None);
        }
        // A session that was deleted since has had the name until then.
        let key = SessionKey::new(self.tenant, claim.session);
        self.names
            .reconcile_name(key, self.deadline)
            .await
            .map_err(nothing_changed)?;
        if self
            .names
            .inspect(self.tenant, claim, self.deadline)
            .await?
            == NameState::Ended
        {
            return Ok(None);
        }
        let stored = self.stored(self.claim(None, None)).await?;
        Ok(Some(stored).filter(|stored| stored.session != claim.session))
    }

    /// Whether [`Self::confirm`] is needed.
    pub(super) fn must_confirm(&self, binding: &NameBinding) -> bool {
        !self.is_cached && self.names.may_be_replaced(self.tenant, binding)
    }

    /// The losses that a claim has outlived, if this request may create its session and another one may replace it.
    pub(super) fn losses_of(&self, claim: &NameBinding) -> Option<u32> {
        (self.birth.is_some() && self.must_confirm(claim)).then_some(*claim.losses)
    }

    /// Notes that the binding's session has the name.
    pub(super) fn succeeded(&self, binding: NameBinding) {
        if !self.is_cached && !self.must_confirm(&binding) {
            let former = self.former.clone();
            let cached = CachedBinding { binding, former };
            self.names.name_cache.insert(self.tenant, self.name, cached);
        }
    }

    /// The swap with which a save goes on while the name is being given to an existing session. The naming may still be
    /// refused, so the save waits for its end. `None` for other requests, which find no session.
    async fn after_naming(&self) -> Result<Option<Swap>, Failure> {
        if self.birth.is_some() && !pause_before_retry(&self.names.node, self.deadline).await {
            return Err(TryError::NotReady(NotReadyReason::Timeout).into_failure(false));
        }
        Ok(self.claim(None, None))
    }

    async fn leave_cache(&mut self, renewed: Option<NameBinding>) -> Result<NameBinding, Failure> {
        let Some(renewed) = renewed else {
            self.names.name_cache.remove(self.tenant, self.name);
            self.is_cached = false;
            return self.stored(self.claim(None, None)).await;
        };
        if self.names.are_bindings_lost(self.tenant) {
            // No name is bound anew during the loss, so the session's own name counts.
            return Ok(renewed);
        }
        let stored = self.binding(None).await?;
        self.names.name_cache.remove(self.tenant, self.name);
        self.is_cached = false;
        if let Some(stored) = stored.filter(|stored| stored.session == renewed.session) {
            return Ok(stored);
        }
        // The session has come back, and its name may have been bound to another one meanwhile.
        let key = SessionKey::new(self.tenant, renewed.session);
        let reconciled = self.names.reconcile_name(key, self.deadline).await;
        reconciled.map_err(nothing_changed)?;
        self.stored(self.claim(None, None)).await
    }

    /// The swap that binds the name to a new session, if the request may create one.
    fn claim(&self, expected: Option<NameBinding>, previous: Option<Predecessor>) -> Option<Swap> {
        let birth = self.birth?;
        let new = NameBinding {
            session: SessionId::new(birth.birth_region(), birth.slot(), random()),
            epoch: Version::FIRST.epoch,
            losses: Added(self.names.ended_losses(birth)),
            open_until: self.names.node.clock.now().plus(NAME_CLAIM_TTL),
            basis: self.names.basis(BindingBasis::NewSession),
            previous,
        };
        Some(Swap { expected, new })
    }

    /// Reads or swaps the binding. The permit is released if it is stored in another region.
    async fn binding(&mut self, swap: Option<Swap>) -> Result<Option<NameBinding>, Failure> {
        let is_far = self
            .names
            .regions
            .records_need(self.tenant)
            .is_ok_and(|region| region != Some(self.names.node.region));
        let _released = is_far.then(|| Released::new(self.permit));
        let record = self
            .names
            .record(self.tenant, self.name, swap, self.deadline);
        let record = record.await?;
        self.former = record.former;
        Ok(record.binding)
    }

    /// The stored binding after a swap. One whose session cannot be asked, but is known to have ended, is replaced.
    async fn stored(&mut self, mut swap: Option<Swap>) -> Result<NameBinding, Failure> {
        loop {
            let stored = self.binding(swap).await?;
            let next = match stored {
                Some(binding) if self.has_ended_in_lost_region(&binding).await => {
                    let previous = self.names.predecessor(&binding, &NameState::Ended);
                    self.claim(Some(binding), previous)
                }
                Some(binding) => return Ok(binding),
                // The expected binding was removed meanwhile.
                None if swap.is_some_and(|swap| swap.expected.is_some()) => self.claim(None, None),
                None => None,
            };
            swap = Some(next.ok_or(Refused::NotFound)?);
        }
    }

    /// Whether a binding's session would be asked in a lost region, and the other regions have only its tombstone, of
    /// the binding's epoch or a later one. Or they know nothing of a [lost claim](Names::is_lost_claim).
    /// Without this, the name would stay unusable until that region returns.
    async fn has_ended_in_lost_region(&self, binding: &NameBinding) -> bool {
        while self.names.homes.is_home_lost(binding.session) {
            let _released = Released::new(self.permit);
            if let Some(has_ended) = Box::pin(self.ask_living_regions(binding)).await {
                return has_ended;
            }
            if !pause_before_retry(&self.names.node, self.deadline).await {
                break;
            }
        }
        false
    }

    /// One try of [`Self::has_ended_in_lost_region`]. `None` if only a region that has not answered can decide.
    async fn ask_living_regions(&self, binding: &NameBinding) -> Option<bool> {
        let (names, session) = (self.names, binding.session);
        let key = SessionKey::new(self.tenant, session);
        let groups = names
            .node
            .links()
            .and_then(|links| names.regions.groups_for_session(&links, key));
        let mut groups = groups.unwrap_or_default();
        groups.retain(
            |group| !matches!(group, GroupId::Shard(region, _) if names.regions.is_lost(*region)),
        );
        // Another claim in the same region would be as lost.
        let is_lost_claim = names.is_lost_claim(self.tenant, binding)
            && self
                .birth
                .is_none_or(|own| own.birth_region() != session.birth_region());
        let until = self.deadline.min(Instant::now() + SEARCH_TIMEOUT);
        let query = |group| names.router.query(group, LocationQuery(key), until);
        let (mut has_ended, mut is_silent) = (false, false);
        let mut is_lost = is_lost_claim && !groups.is_empty();
        let successor = names
            .successors
            .successor_of(session.birth_region(), self.tenant)
            .ok()
            .flatten();
        for (group, reply) in groups
            .iter()
            .zip(join_all(groups.iter().copied().map(query)).await)
        {
            // A nearer region may have got a copy first. Only that of the successor was waited for, and is taken over.
            let is_spare_copy = successor
                .is_some_and(|successor| group.region() != Some(successor))
                && matches!(reply, Ok(Location::Moved(away)) if away.epoch == Version::FIRST.epoch);
            is_lost &= is_spare_copy || matches!(reply, Ok(Location::Unknown) | Err(_));
            is_silent |= reply.is_err();
            match reply {
                Ok(Location::Here(..)) => return Some(false),
                Ok(Location::Deleted(version)) => {
                    has_ended |= version.is_none_or(|version| version.epoch >= binding.epoch);
                }
                _ => {}
            }
        }
        (!is_lost || !is_silent).then_some(has_ended || is_lost)
    }
}

impl Names {
    /// The predecessor for a binding that replaces `old`, whose session is in this state. A session that never had the
    /// name does not count.
    pub(super) fn predecessor(&self, old: &NameBinding, state: &NameState) -> Option<Predecessor> {
        if *state != NameState::Ended {
            return old.previous;
        }
        Some(Predecessor {
            session: old.session,
            replaced: self.node.clock.now(),
        })
    }
}
