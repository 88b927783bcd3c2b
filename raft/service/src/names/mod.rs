//! Sessions by name: implements [`NamedSessions`]. `docs/design/names.md` explains the protocol.
//!
//! | file | content |
//! |---|---|
//! | `bindings.rs` | reads and swaps the binding of a name, in the tenant's ledger region |
//! | `cache.rs` | the bindings that this node has used |
//! | `check.rs` | on a session's leader: whether the session is what a binding says |
//! | `lookup.rs` | one request's way from a name to its session |
//! | `requests.rs` | writes and reads by name |
//! | `assign.rs` | names for existing sessions, and for sessions that come back |
//! | `cleanup.rs` | removes the bindings of erased and vanished sessions |
//!
//! Guarantee: a request by name reaches a session only if the session has that name, in an epoch for which the name
//! was bound to it. A binding is replaced only when its session can never again have the name in that epoch.

mod assign;
mod bindings;
mod cache;
mod check;
mod cleanup;
mod lookup;
mod requests;

pub(crate) use bindings::BindingRequest;
pub(crate) use cache::NameCache;
pub(crate) use check::NameCheck;

use std::time::Duration;

use async_trait::async_trait;
use model::id::{SessionId, SessionKey, TenantId};
use model::name::SessionName;
use model::service::{Failure, NamedRead, NamedSessions, NamedWrite, ReadReply, WriteReply};
use model::tenant::Policy;

use crate::{Inner, Service};

#[async_trait]
impl NamedSessions for Service {
    async fn write_named(&self, write: NamedWrite) -> Result<WriteReply, Failure> {
        self.inner.write_named(write).await
    }

    async fn read_named(&self, read: NamedRead) -> Result<(SessionId, ReadReply), Failure> {
        self.inner.read_named(read).await
    }

    async fn resolve(
        &self,
        tenant: TenantId,
        name: &SessionName,
        timeout: Duration,
    ) -> Result<SessionId, Failure> {
        let deadline = Inner::deadline_in(timeout);
        self.inner.resolve(tenant, name, deadline).await
    }

    async fn give_name(
        &self,
        key: SessionKey,
        name: &SessionName,
        policy: Policy,
        timeout: Duration,
    ) -> Result<(), Failure> {
        let deadline = Inner::deadline_in(timeout);
        self.inner.give_name(key, name, policy, deadline).await
    }
}
