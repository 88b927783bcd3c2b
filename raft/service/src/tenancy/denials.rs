//! Delivers revocations of keys to the directories.
//!
//! A revoked key is denied in memory until the directory of every region that may have the key has recorded the
//! revocation, and this node's copy shows it. A region that is cut off receives the revocation when it is back, if a
//! node that knows of it still runs.

use futures::future::join_all;
use futures::stream::{self, StreamExt as _};
use interface::Refused;
use model::id::TenantId;
use model::shard::{Command, KeyCommand};
use model::tenant::{KeyHash, KeyId};
use tokio::time::Instant;

use super::keys::ApiKeys;
use crate::billing::ledgers::DELIVERY_TIMEOUT;
use crate::error::TryError;
use crate::node::background::Job;

/// Revocations that are delivered at a time.
const CONCURRENT_DENIALS: usize = 16;

impl ApiKeys {
    /// Delivers revocations to the directories of all regions, until the service is closed. Every node that knows of a
    /// revocation does so, because the node that took it may be gone.
    pub(crate) async fn deliver_denials(&self) {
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
        let revoke = Command::ApiKey(KeyCommand::Revoke { tenant, key });
        let is_over = self.authenticator.has_ended(hash, self.node.clock.now())?;
        let open = regions.iter().filter(|region| {
            let known = is_over && **region == self.node.region;
            !known && !self.authenticator.identities.is_logged(&hash, **region)
        });
        let tried = open.map(|region| async {
            let revoked = self.change_key_in(*region, &revoke, Instant::now() + DELIVERY_TIMEOUT);
            (*region, revoked.await)
        });
        let mut end = Ok(());
        for (region, tried) in join_all(tried).await {
            match tried {
                // The region never had the key, or purged it long after its end.
                Ok(()) | Err(TryError::Refused(Refused::NotFound)) => {
                    self.authenticator.identities.set_logged(&hash, region);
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
