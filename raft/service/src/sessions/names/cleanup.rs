//! Removes bindings: at once those of an erased session, and once a day those whose session no region knows.
//!
//! The binding of a deleted session stays for as long as its tombstone, so that it can be undeleted by its name.

use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use futures::future::join_all;
use interface::NameState;
use model::format::Format;
use model::id::{GroupId, SessionKey, TenantId};
use model::placement;
use model::shard::{self, Command, Location, NameBinding, NameErasure, NameStep, NameToken};
use tokio::time::Instant;

use super::Names;
use crate::error::TryError;
use crate::node::background::Job;
use crate::node::local_node::LocalNode;
use crate::node::view::View;
use crate::routing::router::query::{GroupQuery, Queried};
use raft_api::shard::ShardGroup;

/// A binding is left alone for this long after it has closed. No write that it permitted takes that long.
const MIN_AGE: Duration = Duration::from_mins(10);

/// Bindings that are read at a time.
const PAGE_SIZE: usize = 512;
/// Timeout for the removal of one binding.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);

impl Names {
    /// Removes the bindings to an erased session. Returns the groups that had any, each with the number of its erasure,
    /// and those that did not answer, each with the error.
    pub(crate) async fn erase_bindings(
        &self,
        key: SessionKey,
        until: Instant,
    ) -> Result<Vec<(GroupId, Result<u64, TryError>)>, TryError> {
        if !self.node.writes_format(Format::SESSION_NAMES)? {
            return Ok(Vec::new());
        }
        // The erased session no longer says which name it had, so all shards are asked.
        let groups: Vec<_> = if let Some(group) = self.regions.record_group(key.tenant)? {
            vec![group]
        } else {
            let (region, shards) = self.binding_region(key.tenant)?;
            placement::shard_groups(region, shards).collect()
        };
        let erasures = groups.into_iter().map(|group| async move {
            let number = self.erase_bindings_in(group, key, until).await;
            Some((group, number.transpose()?))
        });
        Ok(join_all(erasures).await.into_iter().flatten().collect())
    }

    async fn erase_bindings_in(
        &self,
        group: GroupId,
        key: SessionKey,
        until: Instant,
    ) -> Result<Option<u64>, TryError> {
        loop {
            match self
                .router
                .query(group, NameErasureQuery(key), until)
                .await?
            {
                NameErasure::Unbound => return Ok(None),
                NameErasure::Erased(number) => return Ok(Some(number)),
                NameErasure::Bound => {
                    let erase = Command::Name(key.tenant, NameStep::Erase(key.session));
                    self.proposer.propose_accepted(group, erase, until).await?;
                }
            }
        }
    }

    /// Removes unused bindings from the shards that this node leads, until the service is closed.
    pub(crate) async fn remove_unused_bindings(&self) {
        let searches = async {
            let mut rounds = Job::RemoveUnusedBindings.rounds(&self.node);
            while rounds.next().await {
                for group in self.node.led_ledgers().unwrap_or_default() {
                    if let Err(error) = self.remove_unused_bindings_of(&group).await {
                        tracing::info!(%error, "some unused bindings of names were not removed yet");
                    }
                }
            }
        };
        self.node.closed.run_until_cancelled(searches).await;
    }

    /// Asks for one session at a time, so that clients do not notice.
    pub(crate) async fn remove_unused_bindings_of(
        &self,
        group: &Arc<dyn ShardGroup>,
    ) -> Result<(), TryError> {
        let mut from = (TenantId(0), NameToken::default());
        loop {
            let mut page = shard::name_bindings(&View::of(group)?, from.0, from.1, PAGE_SIZE + 1)?;
            let next = page.split_off(page.len().min(PAGE_SIZE)).pop();
            for (tenant, token, binding) in page {
                let is_old = binding.open_until.plus(MIN_AGE) < self.node.clock.now();
                if is_old && !self.is_in_use(tenant, &binding).await? {
                    let removal = NameStep::Swap {
                        token,
                        expected: Some(binding),
                        new: None,
                    };
                    let until = Instant::now() + STEP_TIMEOUT;
                    group.propose(Command::Name(tenant, removal), until).await?;
                }
                tokio::task::yield_now().await;
            }
            let Some((tenant, token, _)) = next else {
                return Ok(());
            };
            from = (tenant, token);
        }
    }

    /// Whether a region knows a binding's session, or may still undelete the session before it.
    async fn is_in_use(&self, tenant: TenantId, binding: &NameBinding) -> Result<bool, TryError> {
        if self
            .homes
            .knows(SessionKey::new(tenant, binding.session))
            .await?
        {
            return Ok(true);
        }
        // A locked placeholder keeps its binding open, and may have become a session just now.
        let state = self.inspect(tenant, binding, Instant::now() + STEP_TIMEOUT);
        if !matches!(state.await, Ok(NameState::Missing | NameState::Ended)) {
            return Ok(true);
        }
        let Some(previous) = binding.previous else {
            return Ok(false);
        };
        let locations = self
            .homes
            .locations(SessionKey::new(tenant, previous.session));
        let may_be_deleted = |location| matches!(location, Ok(Location::Deleted(Some(_))) | Err(_));
        Ok(locations.await?.into_iter().any(may_be_deleted))
    }
}

/// How far the bindings of names to a session are erased. Since format 11.
#[derive(Encode, Decode)]
pub(crate) struct NameErasureQuery(pub(crate) SessionKey);

impl GroupQuery for NameErasureQuery {
    const NUMBER: u8 = 25;
    const ANSWER_NUMBER: u8 = 22;
    type Answer = NameErasure;
    type Part = LocalNode;

    fn records_of(&self) -> Option<TenantId> {
        Some(self.0.tenant)
    }

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        Ok(NameErasure::of(&at.view, self.0)?)
    }
}
