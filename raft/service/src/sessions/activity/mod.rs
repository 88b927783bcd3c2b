//! Which API keys have used a session. Since format 15; `docs/design/versions.md` explains it.
//!
//! | file | what |
//! |---|---|
//! | `served.rs` | the counts of this node, until they are stored |
//! | `hand_over.rs`, `report.rs`, `search.rs` | their way to the session's leader |
//! | `leader.rs`, `received.rs` | the leader gathers the counts of all nodes, stores and shows them |
//! | `stored.rs` | the sealed activity in a session's record |
//! | `key_uses.rs` | the last use of each API key |
//! | `budget.rs` | each tenant's share of the memory |
//!
//! Guarantees: no use counts twice, and no request waits for its count. A change of leader or a move loses nothing. A
//! crash loses what the node has not handed over to another one.

mod budget;
mod hand_over;
mod key_uses;
mod leader;
mod received;
mod report;
mod search;
mod served;
mod stored;
#[cfg(test)]
mod tests;

pub(crate) use leader::{ActivityQuery, HandOver};
pub(crate) use stored::last_used;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bincode::{Decode, Encode};
use futures::future::{BoxFuture, join_all};
use interface::{ActivityLog, Failure, KeyActivity, UseKind};
use model::format::Format;
use model::id::{NodeId, SessionKey, TenantId};
use model::scope::KeyScope;
use model::tenant::{Actor, KeyId};
use model::time::UnixMillis;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout, timeout_at};

use crate::core_parts::Core;
use crate::error::{NotReadyReason, TryError};
use crate::node::local_node::LocalNode;
use crate::regions::states::Regions;
use crate::routing::deadline::deadline_in;
use crate::routing::retry::retry_after;
use crate::routing::router::Router;
use crate::routing::router::query::{CONFIRM_TIMEOUT, NodeRequest};
use crate::tenancy::names::SealedNames;
use key_uses::KeyUses;
use leader::ActivityLeader;
use search::{Locator, Search};
use served::{Purpose, Served};

/// Most memory of the counts that a node has served, in bytes.
const MAX_SERVED_BYTES: usize = 256 << 20;

/// Counts the uses of sessions and API keys, and has them stored.
pub(crate) struct Activity {
    node: Arc<LocalNode>,
    router: Arc<Router>,
    regions: Arc<Regions>,
    sealed_names: Arc<SealedNames>,
    locator: Locator,
    served: Mutex<Served>,
    /// Nodes that stop together ask for a flush each. One runs at a time.
    flushing: tokio::sync::Mutex<()>,
    pub(crate) leader: ActivityLeader,
    pub(crate) key_uses: KeyUses,
}

impl Activity {
    pub(crate) fn new(core: &Core, sealed_names: &Arc<SealedNames>) -> Self {
        Self {
            node: Arc::clone(&core.node),
            router: Arc::clone(&core.router),
            regions: Arc::clone(&core.regions),
            sealed_names: Arc::clone(sealed_names),
            locator: Locator::new(core),
            served: Mutex::new(Served::new(core.node.region, MAX_SERVED_BYTES)),
            flushing: tokio::sync::Mutex::default(),
            leader: ActivityLeader::new(core),
            key_uses: KeyUses::new(core),
        }
    }

    /// Stores what this node has counted, as far as the time allows.
    pub(crate) fn flush(&self, time: Duration) -> BoxFuture<'_, ()> {
        let deadline = Instant::now() + time;
        let flushed = async move {
            let _alone = self.flushing.lock().await;
            tokio::join!(
                self.flush_sessions(deadline),
                self.key_uses.store(Purpose::Flush)
            );
        };
        Box::pin(async move {
            if timeout_at(deadline, flushed).await.is_err() {
                tracing::info!("the last uses of some sessions or API keys are not stored yet");
            }
        })
    }

    /// Has all nodes that answer in time carry out a request.
    pub(crate) async fn tell_all(&self, request: ActivityRequest) {
        if let Ok(links) = self.node.links()
            && self.node.needs_format(Format::ACTIVITY).is_ok()
        {
            self.tell(links.directory.nodes(), request).await;
        }
    }

    fn tell(&self, nodes: Vec<NodeId>, request: ActivityRequest) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let told = nodes
                .into_iter()
                .map(|node| self.router.request_any_node(self, node, &request));
            join_all(told).await;
        })
    }

    /// This node and those of a tenant's regions. No other one learns which session a client looks at.
    fn nodes_of(&self, tenant: TenantId) -> Result<Vec<NodeId>, TryError> {
        let links = self.node.links()?;
        let mut nodes = vec![links.directory.me()];
        for region in self.regions.regions_of_keys(tenant)? {
            nodes.extend(links.directory.nodes_of(region));
        }
        nodes.sort_unstable();
        nodes.dedup();
        Ok(nodes)
    }

    async fn find(
        &self,
        query: ActivityQuery,
        deadline: Instant,
    ) -> Result<Vec<KeyActivity>, TryError> {
        self.node.needs_format(Format::ACTIVITY)?;
        let (key, mut search) = (query.key, Search::default());
        self.tell(self.nodes_of(key.tenant)?, ActivityRequest::Show(key))
            .await;
        loop {
            let group = self.locator.group(&self.node.links()?, key, search)?;
            let until = self.node.try_deadline(deadline, 0);
            let asked = self
                .router
                .query_with(&self.leader, group, query.clone(), until);
            let error = match Box::pin(asked).await {
                Ok(Ok(uses)) => return Ok(uses),
                Ok(Err(absence)) => {
                    search.follow(absence);
                    TryError::NotReady(NotReadyReason::Moving)
                }
                Err(error) => error,
            };
            retry_after(&self.node, error, deadline).await?;
        }
    }
}

#[async_trait]
impl ActivityLog for Activity {
    fn note_use(&self, session: SessionKey, by: &Arc<Actor>, kind: UseKind) {
        let now = self.node.clock.now();
        self.served.lock().note(session, by, kind, now);
    }

    fn note_key_use(&self, tenant: TenantId, key: KeyId, now: UnixMillis) {
        self.key_uses.note(tenant, key, now);
    }

    async fn activity_of(
        &self,
        key: SessionKey,
        scope: Option<KeyScope>,
        timeout: Duration,
    ) -> Result<Vec<KeyActivity>, Failure> {
        let found = self
            .find(ActivityQuery { key, scope }, deadline_in(timeout))
            .await;
        let mut uses = found.map_err(|error| error.into_failure(false))?;
        let mut names = Vec::new();
        for used in &mut uses {
            names.extend(Arc::make_mut(&mut used.by).names_mut());
        }
        self.sealed_names.open_names(key.tenant, names).await;
        Ok(uses)
    }
}

/// A request about the counts in a node's memory.
#[derive(Clone, Copy, Encode, Decode)]
pub(crate) enum ActivityRequest {
    /// Hand those of a session over now, because a client asks for them.
    Show(SessionKey),
    /// Drop those of an erased session.
    Forget(SessionKey),
    /// Store all now, because a node stops and the quorum may end with it.
    Flush,
}

impl NodeRequest for ActivityRequest {
    const NUMBER: u8 = 20;
    type Part = Activity;

    async fn answer(&self, activity: &Activity) -> Result<u32, TryError> {
        match *self {
            Self::Show(key) => {
                let delivered =
                    timeout(CONFIRM_TIMEOUT, activity.deliver(vec![key], Purpose::Show));
                delivered.await.map_err(|_late| TryError::Busy)?;
            }
            Self::Forget(key) => {
                activity.served.lock().forget(key);
                activity.leader.received.lock().forget(key);
            }
            Self::Flush => activity.flush(CONFIRM_TIMEOUT).await,
        }
        Ok(0)
    }
}
