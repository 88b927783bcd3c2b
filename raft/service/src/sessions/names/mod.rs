//! Sessions by name: implements [`NamedSessions`]. `docs/design/names.md` explains the protocol.
//!
//! | file | content |
//! |---|---|
//! | `bindings.rs` | reads and swaps the binding of a name, among the tenant's own records |
//! | `cache.rs` | the bindings that this node has used |
//! | `lookup.rs` | one request's way from a name to its session |
//! | `requests.rs` | writes and reads by name |
//! | `sharing.rs` | locks and saves by site in such a write |
//! | `expired.rs` | deletes an expired session whose name a new login needs |
//! | `repeats.rs` | finds the first try of a repeated write among the name's former sessions |
//! | `last.rs` | the session that an erasure or an undeletion by name is for |
//! | `naming.rs` | gives a name to an existing session |
//! | `assign.rs` | the names of sessions that come back |
//! | `lost_claims.rs` | names that were claimed just as their session's region was lost |
//! | `recovery.rs` | binds all names again after `pspd recover` |
//! | `cleanup.rs` | removes the bindings of erased and vanished sessions |
//!
//! Guarantee: a request by name reaches a session only if the session has that name, in an epoch for which the name
//! was bound to it. A binding is replaced only when its session can never again have the name in that epoch.

mod assign;
pub(crate) mod bindings;
mod cache;
pub(crate) mod cleanup;
mod expired;
mod last;
mod lookup;
mod lost_claims;
mod naming;
mod recovery;
pub(crate) mod repeats;
mod requests;
mod sharing;

pub(crate) use cache::NameCache;

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use async_trait::async_trait;
use interface::{
    Failure, LastSession, NamedRead, NamedSessions, NamedWrite, ReadReply, Refused, RunPermit,
    Sessions as _, WriteReply,
};
use model::id::{SessionId, SessionKey, TenantId};
use model::name::SessionName;
use model::shard::IdempotencyTag;
use model::tenant::Policy;
use model::tenant::service::Access;

use crate::Service;
use crate::core_parts::Core;
use crate::node::local_node::LocalNode;
use crate::node::permits::release_when_slow;
use crate::regions::homes::Homes;
use crate::regions::states::Regions;
use crate::regions::successors::Successors;
use crate::routing::deadline::deadline_in;
use crate::routing::proposer::Proposer;
use crate::routing::router::Router;
use crate::sessions::reads::Reads;
use crate::sessions::writes::Writes;
use expired::Succession;

/// How long a refused save tries to undelete the expired session that it has deleted.
const UNDELETE_TIMEOUT: Duration = Duration::from_secs(2);

#[async_trait]
impl NamedSessions for Service {
    async fn write_named(
        &self,
        write: NamedWrite,
        permit: &dyn RunPermit,
    ) -> Result<WriteReply, Failure> {
        let (tenant, token) = (write.request.tenant, write.request.options.lock);
        // The limit that has refused a save must not refuse the undeletion, too.
        let policy = Policy {
            session_limit: None,
            ..write.request.policy
        };
        let mut succession = Succession::default();
        let written = {
            let written = pin!(self.parts.names.write_named(write, &mut succession, permit));
            release_when_slow(&self.parts.core.node, permit, written).await
        };
        // A save that is not applied must leave the expired session, with its labels, to the next one. A save that only
        // creates has lost to another one, which has the name now.
        let is_refused = !matches!(
            written,
            Ok(_) | Err(Failure::Unknown | Failure::Refused(Refused::VersionMismatch { .. }))
        );
        if let Some(placeholder) = succession.placeholder.filter(|_| is_refused) {
            let deadline = deadline_in(UNDELETE_TIMEOUT);
            Box::pin(
                self.parts
                    .names
                    .release_placeholder(placeholder, token, deadline),
            )
            .await;
        }
        if let Some(session) = succession.deleted.filter(|_| is_refused)
            && let Err(error) = self
                .undelete(tenant, session, policy, None, UNDELETE_TIMEOUT)
                .await
        {
            tracing::info!(%error, "an expired session stays deleted after a refused save");
        }
        written
    }

    async fn read_named(
        &self,
        read: NamedRead,
        permit: &dyn RunPermit,
    ) -> Result<(SessionId, ReadReply), Failure> {
        let found = pin!(self.parts.names.read_named(read, permit));
        release_when_slow(&self.parts.core.node, permit, found).await
    }

    async fn resolve(
        &self,
        tenant: TenantId,
        name: &SessionName,
        timeout: Duration,
    ) -> Result<SessionId, Failure> {
        let deadline = deadline_in(timeout);
        self.parts.names.resolve(tenant, name, deadline).await
    }

    async fn resolve_last(
        &self,
        tenant: TenantId,
        name: &SessionName,
        idempotency: Option<IdempotencyTag>,
        timeout: Duration,
    ) -> Result<LastSession, Failure> {
        let (names, deadline) = (&self.parts.names, deadline_in(timeout));
        names.check_recovered()?;
        names
            .resolve_last(tenant, name, idempotency, deadline)
            .await
            .map_err(|failure| names.advise_id(tenant, failure))
    }

    async fn deleted_predecessor(
        &self,
        tenant: TenantId,
        name: &SessionName,
        timeout: Duration,
    ) -> Result<Option<SessionId>, Failure> {
        let (names, deadline) = (&self.parts.names, deadline_in(timeout));
        let found = names.deleted_predecessor(tenant, name, deadline).await;
        found.map_err(|failure| names.advise_id(tenant, failure))
    }

    async fn remember_erasure(
        &self,
        key: SessionKey,
        name: &SessionName,
        idempotency: IdempotencyTag,
        timeout: Duration,
    ) -> Result<SessionId, Failure> {
        let (names, deadline) = (&self.parts.names, deadline_in(timeout));
        let first =
            names.session_of_key(key.tenant, name, idempotency, Some(key.session), deadline);
        let first = first
            .await
            .map_err(|failure| names.advise_id(key.tenant, failure))?;
        Ok(first.unwrap_or(key.session))
    }

    async fn give_name(
        &self,
        key: SessionKey,
        name: &SessionName,
        access: &Access,
        timeout: Duration,
    ) -> Result<(), Failure> {
        let deadline = deadline_in(timeout);
        self.parts
            .names
            .give_name(key, name, access, deadline)
            .await
    }
}

/// Finds sessions by name, and binds names to them.
pub(crate) struct Names {
    node: Arc<LocalNode>,
    router: Arc<Router>,
    regions: Arc<Regions>,
    homes: Arc<Homes>,
    successors: Arc<Successors>,
    proposer: Arc<Proposer>,
    writes: Arc<Writes>,
    reads: Arc<Reads>,
    pub(crate) name_cache: NameCache,
    /// Whether requests by name must wait for `recovery.rs`.
    is_recovering: AtomicBool,
}

impl Names {
    pub(crate) fn new(core: &Core, writes: &Arc<Writes>, reads: &Arc<Reads>) -> Self {
        Self {
            node: Arc::clone(&core.node),
            router: Arc::clone(&core.router),
            regions: Arc::clone(&core.regions),
            homes: Arc::clone(&core.homes),
            successors: Arc::clone(&core.successors),
            proposer: Arc::clone(&core.proposer),
            writes: Arc::clone(writes),
            reads: Arc::clone(reads),
            name_cache: NameCache::new(core.node.config.cache_bytes),
            is_recovering: AtomicBool::new(false),
        }
    }
}
