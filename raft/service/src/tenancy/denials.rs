//! Delivers revocations of keys to the directories.
//!
//! A revoked key is denied in memory until this node's copy shows the revocation, and the tenant's record group has it.
//! Without a record group, the directory of every region that may have the key must have it.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use futures::stream::{self, StreamExt as _};
use interface::Refused;
use model::id::TenantId;
use model::placement::directory_group;
use model::shard::{Command, KeyCommand};
use model::tenant::{KeyHash, KeyId};
use tokio::time::Instant;

use super::keys::ApiKeys;
use super::remote_keys::{ApiKeysQuery, api_keys_of};
use crate::billing::ledgers::DELIVERY_TIMEOUT;
use crate::error::TryError;
use crate::node::background::Job;

/// Revocations that are delivered at a time.
const CONCURRENT_DENIALS: usize = 16;
/// The pause after a comparison in which a record group has not answered.
const COMPARE_PAUSE: Duration = Duration::from_secs(3);

impl ApiKeys {
    /// Delivers revocations to the directories of all regions, until the service is closed. Every node that knows of a
    /// revocation does so, because the node that took it may be gone.
    pub(crate) async fn deliver_denials(&self) {
        let stored = self
            .node
            .closed
            .run_until_cancelled(Box::pin(self.deliver_stored_revocations()));
        tokio::join!(self.deliver_remembered(), stored);
    }

    /// A region that was cut off may have stored a revocation that this node had not delivered before its restart.
    async fn deliver_stored_revocations(&self) {
        let mut rounds = Job::FollowKeys.rounds(&self.node);
        while rounds.next().await && !self.node.is_edge() {
            if self.authenticator.metadata_age().is_none() {
                continue;
            }
            if self.compare_revocations().await.is_ok() {
                return;
            }
            rounds.set_pause(COMPARE_PAUSE);
        }
    }

    async fn compare_revocations(&self) -> Result<(), TryError> {
        self.node.directory()?.barrier(DELIVERY_TIMEOUT).await?;
        let (mut after, mut end) = (None, Ok(()));
        loop {
            let page = self.node.tenants_after(after, CONCURRENT_DENIALS)?;
            let Some(last) = page.last() else { return end };
            after = Some(last.id);
            end = join_all(
                page.iter()
                    .map(|tenant| self.compare_revocations_of(tenant.id)),
            )
            .await
            .into_iter()
            .fold(end, Result::and);
            tokio::task::yield_now().await;
        }
    }

    async fn compare_revocations_of(&self, tenant: TenantId) -> Result<(), TryError> {
        let own = self
            .node
            .read_directory(|view| api_keys_of(view, tenant))?
            .into_iter();
        let revoked: BTreeSet<_> = own
            .filter_map(|(hash, key)| key.revoked.map(|_| hash))
            .collect();
        let Some(group) = self
            .regions
            .record_group(tenant)?
            .filter(|_| !revoked.is_empty())
        else {
            return Ok(());
        };
        let until = Instant::now() + DELIVERY_TIMEOUT;
        for (hash, key) in self
            .router
            .query(group, ApiKeysQuery(tenant), until)
            .await?
        {
            if key.revoked.is_none() && revoked.contains(&hash) {
                self.change_key_at(
                    group,
                    &Command::ApiKey(KeyCommand::Revoke {
                        tenant,
                        key: key.id,
                    }),
                    until,
                )
                .await?;
            }
        }
        Ok(())
    }

    async fn deliver_remembered(&self) {
        let mut rounds = Job::DeliverDenials.rounds(&self.node);
        while rounds.next().await {
            let denials = stream::iter(self.authenticator.identities.denied());
            let delivered = denials.map(|denial| self.deliver_denial(denial.0, denial.1));
            let mut delivered = delivered.buffer_unordered(CONCURRENT_DENIALS);
            while let Some(end) = delivered.next().await {
                if let Err(error) = end {
                    tracing::debug!(%error, "a region has not recorded the revocation of a key yet: it is tried again");
                }
            }
        }
    }

    /// Has every region that may have a key record its revocation. Then the key need not be denied in memory any more.
    async fn deliver_denial(
        &self,
        hash: KeyHash,
        (tenant, key): (TenantId, KeyId),
    ) -> Result<(), TryError> {
        let regions = self.regions.regions_of_keys(tenant)?;
        let own = directory_group(self.node.region);
        let mut groups: Vec<_> = regions.iter().copied().map(directory_group).collect();
        if let Some(records) = self.regions.record_group(tenant)? {
            groups.retain(|group| *group == own);
            groups.push(records);
        }
        let revoke = Command::ApiKey(KeyCommand::Revoke { tenant, key });
        let is_over = self.authenticator.has_ended(hash, self.node.clock.now())?;
        let open = groups.iter().filter(|group| {
            let known = is_over && **group == own;
            !known && !self.authenticator.identities.is_logged(&hash, **group)
        });
        let tried = open.map(|group| async {
            let revoked = self.change_key_at(*group, &revoke, Instant::now() + DELIVERY_TIMEOUT);
            (*group, revoked.await)
        });
        let mut end = Ok(());
        for (group, tried) in join_all(tried).await {
            match tried {
                // The region never had the key, or purged it long after its end.
                Ok(()) | Err(TryError::Refused(Refused::NotFound)) => {
                    self.authenticator.identities.set_logged(&hash, group);
                }
                Err(error) => end = Err(error),
            }
        }
        end?;
        if !is_over && regions.contains(&self.node.region) {
            self.node.directory()?.barrier(DELIVERY_TIMEOUT).await?;
        }
        self.authenticator.identities.remove_denial(&hash);
        Ok(())
    }
}
