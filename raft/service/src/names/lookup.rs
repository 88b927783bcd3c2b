//! One request's way from a name to its session: first by the cached binding, then by the stored one.
//!
//! The request tries a binding. If the session's leader finds it out of date, the lookup renews it, replaces it, or
//! ends with "not found".

use model::id::{SessionId, SessionKey, TenantId, Version};
use model::limits::NAME_CLAIM_TTL;
use model::name::SessionName;
use model::service::{Failure, NameState, Refused};
use model::shard::NameBinding;
use tokio::time::Instant;

use super::bindings::Swap;
use crate::Inner;
use crate::keys::random;

/// The state of one request's lookup.
pub(super) struct NameLookup<'a> {
    inner: &'a Inner,
    tenant: TenantId,
    name: &'a SessionName,
    deadline: Instant,
    /// If the request may create the session: an id with the region and the slot that it is to have.
    birth: Option<SessionId>,
    /// Whether the last binding came from this node's cache.
    is_cached: bool,
}

impl<'a> NameLookup<'a> {
    pub(super) const fn new(
        inner: &'a Inner,
        tenant: TenantId,
        name: &'a SessionName,
        birth: Option<SessionId>,
        deadline: Instant,
    ) -> Self {
        Self {
            inner,
            tenant,
            name,
            deadline,
            birth,
            is_cached: false,
        }
    }

    /// Whether the last binding came from the cache. Its session then had the name in its epoch.
    pub(super) const fn is_cached(&self) -> bool {
        self.is_cached
    }

    /// The first binding to try.
    pub(super) async fn first(&mut self) -> Result<NameBinding, Failure> {
        let cached = self.inner.names.get(self.tenant, self.name);
        self.is_cached = cached.is_some();
        match cached {
            Some(binding) => Ok(binding),
            None => self.stored(self.claim(None)).await,
        }
    }

    /// The binding to try after `tried`, whose session is in this state.
    pub(super) async fn next(
        &mut self,
        tried: NameBinding,
        state: &NameState,
    ) -> Result<NameBinding, Failure> {
        Inner::time_left(self.deadline).map_err(|late| late.into_failure(false))?;
        // The session has the name in a later epoch: it has moved, was taken over, or has come back.
        let renewed = match state {
            NameState::Named(name, epoch) if name == self.name => Some(NameBinding {
                epoch: *epoch,
                ..tried
            }),
            _ => None,
        };
        if self.is_cached {
            return self.leave_cache(renewed).await;
        }
        let expected = Some(tried);
        let swap = match (renewed, state) {
            (Some(new), _) => Some(Swap { expected, new }),
            (None, NameState::Pending) => None,
            (None, _) => self.claim(expected),
        };
        self.stored(Some(swap.ok_or(Refused::NotFound)?)).await
    }

    /// Notes that the binding's session has the name.
    pub(super) fn succeeded(&self, binding: NameBinding) {
        // An epoch that the stored binding does not confirm must not outlast the loss of the bindings' region.
        let cached = self.inner.names.get(self.tenant, self.name);
        if !self.is_cached || cached == Some(binding) {
            self.inner.names.insert(self.tenant, self.name, binding);
        }
    }

    async fn leave_cache(&mut self, renewed: Option<NameBinding>) -> Result<NameBinding, Failure> {
        let Some(renewed) = renewed else {
            self.inner.names.remove(self.tenant, self.name);
            self.is_cached = false;
            return self.stored(self.claim(None)).await;
        };
        if self.inner.are_bindings_lost(self.tenant) {
            // No name is bound anew during the loss, so the session's own name counts.
            return Ok(renewed);
        }
        let stored = self
            .inner
            .binding(self.tenant, self.name, None, self.deadline);
        let stored = stored.await?;
        self.inner.names.remove(self.tenant, self.name);
        self.is_cached = false;
        if let Some(stored) = stored.filter(|stored| stored.session == renewed.session) {
            return Ok(stored);
        }
        // The session has come back, and its name may have been bound to another one meanwhile.
        let key = SessionKey::new(self.tenant, renewed.session);
        let reconciled = self.inner.reconcile_name(key, self.deadline).await;
        reconciled.map_err(super::assign::nothing_changed)?;
        self.stored(self.claim(None)).await
    }

    /// The swap that binds the name to a new session, if the request may create one.
    fn claim(&self, expected: Option<NameBinding>) -> Option<Swap> {
        let birth = self.birth?;
        let new = NameBinding {
            session: SessionId::new(birth.birth_region(), birth.slot(), random()),
            epoch: Version::FIRST.epoch,
            open_until: self.inner.clock.now().plus(NAME_CLAIM_TTL),
            previous: expected.map(|binding| binding.session),
        };
        Some(Swap { expected, new })
    }

    async fn stored(&self, swap: Option<Swap>) -> Result<NameBinding, Failure> {
        let mut swap = swap;
        loop {
            let stored = self
                .inner
                .binding(self.tenant, self.name, swap, self.deadline);
            if let Some(binding) = stored.await? {
                return Ok(binding);
            }
            // The expected binding was removed meanwhile.
            let was_replacement = swap.is_some_and(|swap| swap.expected.is_some());
            let claim = self.claim(None).filter(|_| was_replacement);
            swap = Some(claim.ok_or(Refused::NotFound)?);
        }
    }
}
