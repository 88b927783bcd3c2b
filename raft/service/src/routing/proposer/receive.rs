//! Prepares sessions from another region or shard before they enter the log here: wraps each session's key under its
//! tenant's key, and computes the session's index tokens.
//!
//! Guarantees: a session's key enters a log only under its tenant's key. If this node lacks a master key for that, the
//! whole command fails with [`NotReadyReason::NoMasterKey`], so nothing of it counts as delivered. A session whose key
//! or summary does not open at all is left out.

use std::sync::Arc;
use std::time::Duration;

use interface::Refused;
use model::codec::Blob;
use model::id::{SessionId, SessionKey, TenantId};
use model::shard::{
    Command, FailoverStep, FeedBatch, FeedUpdate, Live, MoveStep, ReplicationStep, SessionTransfer,
    TenantKeys,
};
use model::tenant::replication::ReplicationMode;
use tokio::time::Instant;

use super::Proposer;
use crate::encryption::content::{self, ContentError};
use crate::encryption::index_tokens::IndexTokenizer;
use crate::encryption::seal::SealError;
use crate::encryption::sharing::open_sites;
use crate::encryption::tenant_keys::tenant_keys;
use crate::error::{NotReadyReason, TryError};
use crate::node::view::View;
use raft_api::shard::ShardGroup;

/// What this node needs to store sessions of a tenant in a shard.
pub(crate) struct TenantContext {
    tenant: TenantId,
    keys: TenantKeys,
    tokenizer: IndexTokenizer,
}

/// The error for a key or summary that does not open. With [`NotReadyReason::NoMasterKey`], the command can be tried
/// again once this node's file has the master key.
pub(crate) fn open_error(error: impl Into<ContentError>) -> TryError {
    match error.into() {
        ContentError::Seal(error @ SealError::NoMasterKey(_)) => {
            tracing::warn!(%error, "a session from another region cannot be stored until this node has its master key");
            TryError::NotReady(NotReadyReason::NoMasterKey)
        }
        error => error.into(),
    }
}

/// The sessions' keys that a command brings from another shard.
pub(crate) fn keys_brought(command: &Command) -> Vec<&Blob> {
    match command {
        Command::Move(_, _, MoveStep::Stage(arrival)) | Command::Restore(_, _, _, arrival) => {
            vec![&arrival.key]
        }
        Command::Replicate(ReplicationStep::Replace(step)) => vec![&step.backup.key],
        Command::Replicate(ReplicationStep::ApplyBatch(batch)) => {
            let sent = batch.sessions.iter();
            let keys = sent.filter_map(|(_, _, sent)| match sent {
                FeedUpdate::Live(arrival) | FeedUpdate::PointerAndReplica(arrival, _) => {
                    Some(&arrival.key)
                }
                FeedUpdate::Deleted(..)
                | FeedUpdate::Pointer(_)
                | FeedUpdate::Withheld(..)
                | FeedUpdate::Notice(..) => None,
            });
            keys.collect()
        }
        Command::Replicate(ReplicationStep::Failover(step)) => match &**step {
            FailoverStep::AddConflict { conflict, key, .. } if conflict.content.is_some() => {
                vec![key]
            }
            _ => Vec::new(),
        },
        _ => Vec::new(),
    }
}

/// How long the meta group has to send this node a tenant's current settings.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(3);
/// After this many sessions, other tasks on the thread get their turn.
const SESSIONS_PER_TURN: usize = 16;

impl Proposer {
    /// Loads a tenant's context in a shard that this node leads. Creates the tenant's keys there if it has none.
    pub(super) async fn tenant_context(
        &self,
        group: &Arc<dyn ShardGroup>,
        tenant: TenantId,
        until: Instant,
    ) -> Result<TenantContext, TryError> {
        let keys = Box::pin(tenant_keys(&self.node.keys, group, tenant, until)).await?;
        let tokenizer =
            IndexTokenizer::load(&View::of(group)?, &self.node.keys, tenant).map_err(open_error)?;
        let tokenizer = tokenizer.ok_or(ContentError::Missing("the key of a tenant's index"))?;
        Ok(TenantContext {
            tenant,
            keys,
            tokenizer,
        })
    }

    /// Wraps a session's key, which comes in transport form, under its tenant's key, and sets the session's index
    /// tokens.
    pub(super) fn rewrap_and_index(
        &self,
        context: &TenantContext,
        session: SessionId,
        key: &mut Blob,
        live: &mut Live,
    ) -> Result<(), TryError> {
        let session_key = SessionKey::new(context.tenant, session);
        let form = self
            .node
            .keys
            .unwrap_from_transport(&context.keys, session_key, &key.0);
        *key = form.map_err(open_error)?;
        let opened = self
            .node
            .keys
            .open_session_key(&context.keys, session_key, &key.0);
        let opened = opened.map_err(open_error)?;
        let summary = content::open_summary(&opened, session_key, &live.summary)?;
        let table = open_sites(&opened, session_key, live.sharing())?;
        live.index_tokens = context.tokenizer.of(&summary, table.as_ref());
        Ok(())
    }

    /// The same for a copy of a session. Returns whether the copy can be stored.
    fn can_store_copy(
        &self,
        context: Option<&TenantContext>,
        session: SessionId,
        arrival: &mut SessionTransfer,
    ) -> Result<bool, TryError> {
        let Some(context) = context else {
            return Ok(false);
        };
        let SessionTransfer { key, live, .. } = arrival;
        match self.rewrap_and_index(context, session, key, live) {
            Ok(()) => Ok(true),
            Err(error @ TryError::NotReady(_)) => Err(error),
            Err(error) => {
                tracing::error!(%error, "a session from another region does not open, and gets no copy here");
                Ok(false)
            }
        }
    }

    /// Prepares all sessions of a batch. Sessions of a tenant that was erased, or that wants no copies here any more,
    /// are left out. If such a session has moved, the pointer to its new region is kept.
    pub(super) async fn prepare_batch(
        &self,
        group: &Arc<dyn ShardGroup>,
        batch: &mut FeedBatch,
        until: Instant,
    ) -> Result<(), TryError> {
        let mut context: Option<(TenantId, Option<TenantContext>)> = None;
        let mut kept = Vec::with_capacity(batch.sessions.len());
        for (number, (tenant, session, mut sent)) in batch.sessions.drain(..).enumerate() {
            let (arrival, moved) = match &mut sent {
                FeedUpdate::Live(arrival) => (Some(arrival), None),
                FeedUpdate::PointerAndReplica(arrival, away) => (Some(arrival), Some(*away)),
                FeedUpdate::Deleted(..)
                | FeedUpdate::Pointer(_)
                | FeedUpdate::Withheld(..)
                | FeedUpdate::Notice(..) => (None, None),
            };
            if let Some(arrival) = arrival {
                if context.as_ref().is_none_or(|(of, _)| *of != tenant) {
                    context = Some((tenant, self.context_for_copies(group, tenant, until).await?));
                }
                let context = context.as_ref().and_then(|(_, context)| context.as_ref());
                if !self.can_store_copy(context, session, arrival)? {
                    kept.extend(moved.map(|away| (tenant, session, FeedUpdate::Pointer(away))));
                    continue;
                }
            }
            kept.push((tenant, session, sent));
            if number % SESSIONS_PER_TURN == SESSIONS_PER_TURN - 1 {
                tokio::task::yield_now().await;
            }
        }
        batch.sessions = kept;
        Ok(())
    }

    /// Whether a tenant wants copies in this region, as far as this node knows.
    fn wants_copies_here(&self, tenant: TenantId) -> Result<bool, TryError> {
        let settings = self.replication.tenant_replication(tenant)?;
        let residency = settings.rule.as_ref().map(|rule| &rule.residency);
        Ok(settings.mode != ReplicationMode::None
            && residency.is_some_and(|it| it.gets_copies(self.node.region)))
    }

    /// The context for copies of a tenant's sessions. `None` if the tenant was erased or wants no copies here.
    async fn context_for_copies(
        &self,
        group: &Arc<dyn ShardGroup>,
        tenant: TenantId,
        until: Instant,
    ) -> Result<Option<TenantContext>, TryError> {
        if !self.wants_copies_here(tenant)? {
            // This node may not know the tenant's current settings yet.
            self.node.meta()?.barrier(SETTINGS_TIMEOUT).await?;
            self.replication.clear_tenant_replication();
            if !self.wants_copies_here(tenant)? {
                return Ok(None);
            }
        }
        match self.tenant_context(group, tenant, until).await {
            Ok(context) => Ok(Some(context)),
            Err(TryError::Refused(Refused::Erased)) => Ok(None),
            Err(error) => Err(error),
        }
    }
}
