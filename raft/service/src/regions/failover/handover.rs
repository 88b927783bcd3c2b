//! Hands the older versions that this region had when it was lost to the regions in which their sessions live now
//! ([`HandoverStep`]).
//!
//! A version is removed here only after the home region has answered. No request waits for this, and neither does the
//! region's return.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use model::id::{RegionId, SessionKey, Version};
use model::shard::{
    self, Body, Command, HandoverStep, Outcome, Record, Rejection, ReplicationStep, Revision,
};
use model::tenant::Plans;
use raft_api::shard::ShardGroup;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::Failover;
use crate::encryption::content::{self, ContentError};
use crate::encryption::keys::KeyRing;
use crate::error::{NotReadyReason, TryError};
use crate::node::background::Job;
use crate::node::view::View;
use crate::routing::deadline::deadline_in;
use crate::routing::links::group_in_region;
use crate::routing::router::query::LARGE_QUERY;

/// Sessions that a node hands over concurrently.
const PAGE_SESSIONS: usize = 64;
/// Timeout for one step in the home region.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the chunks of one version.
const CHUNKS_TIMEOUT: Duration = Duration::from_secs(60);
/// How long rounds fail before each warning.
const WARN_INTERVAL: Duration = Duration::from_mins(1);

type OlderVersions = Vec<(Version, Revision, Body)>;

/// The next versions to hand over, with whole bodies instead of deltas.
fn next_versions(
    view: &View,
    keys: &KeyRing,
    key: SessionKey,
) -> Result<OlderVersions, ContentError> {
    let mut versions = shard::next_handover(view, key)?;
    for (_, _, body) in &mut versions {
        if matches!(body, Body::Delta { .. }) {
            *body = Body::Inline(content::expand_delta(
                &content::load_key(view, keys, key)?,
                key,
                body,
            )?);
        }
    }
    Ok(versions)
}

impl Failover {
    /// Hands over the history in the shards that this node leads, until the service is closed.
    pub(crate) async fn hand_over_history(&self) {
        let mut quiet_since = Instant::now();
        let mut rounds = Job::HandOverHistory.rounds(&self.node);
        while rounds.next().await {
            let mut end = Ok(());
            for group in self.node.led_shards().unwrap_or_default() {
                end = end.and(Box::pin(self.hand_over_shard(&group)).await);
            }
            if let Err(error) = end {
                if quiet_since.elapsed() < WARN_INTERVAL {
                    continue;
                }
                tracing::warn!(%error, "older versions have not reached the region in which their session lives: retrying");
            }
            quiet_since = Instant::now();
        }
    }

    async fn hand_over_shard(&self, group: &Arc<dyn ShardGroup>) -> Result<(), TryError> {
        let (mut next, mut end) = (Some(SessionKey::FIRST), Ok(()));
        let turns = Turns::default();
        while let Some(from) = next.filter(|_| group.is_leader()) {
            let page = shard::pending_handovers(&View::of(group)?, from, PAGE_SESSIONS)?;
            next = page.last().and_then(|last| last.next());
            let sessions = page
                .into_iter()
                .map(|key| self.hand_over_session(group, key, &turns));
            for result in join_all(sessions).await {
                end = end.and(result);
            }
        }
        end
    }

    async fn hand_over_session(
        &self,
        group: &Arc<dyn ShardGroup>,
        key: SessionKey,
        turns: &Turns,
    ) -> Result<(), TryError> {
        loop {
            let view = View::of(group)?;
            let Some(Record::Replica(copy)) = Record::load(&view, key.tenant, key.session)? else {
                return Ok(());
            };
            let home = copy.pointer.home;
            if self.regions.is_lost(home) {
                return Ok(());
            }
            let versions = {
                let _turn = turns.reading.lock().await;
                let (view, keys) = (view.clone(), Arc::clone(&self.node.keys));
                let read = move || next_versions(&view, &keys, key);
                self.node.worker_threads.run(LARGE_QUERY, read).await??
            };
            if versions.is_empty() {
                return Ok(());
            }
            let sent = HandoverStep::Sent(versions.iter().map(|older| older.0).collect());
            self.add_at_home(&view, home, key, versions, turns).await?;
            self.proposer
                .propose_replication_step(group, ReplicationStep::Handover(key, sent))
                .await?;
        }
    }

    async fn add_at_home(
        &self,
        view: &View,
        home: RegionId,
        key: SessionKey,
        versions: OlderVersions,
        turns: &Turns,
    ) -> Result<(), TryError> {
        let tenant = self
            .node
            .tenant(key.tenant)?
            .ok_or(TryError::NotReady(NotReadyReason::Stale))?;
        let retention = tenant.retention(&self.node.read_meta(Plans::load)?);
        let add = Command::Replicate(ReplicationStep::Handover(
            key,
            HandoverStep::Add(versions, retention),
        ));
        let there = group_in_region(&self.node.links()?, key.session, home)?;
        let propose = || {
            self.proposer
                .propose_to_group(there, &add, deadline_in(STEP_TIMEOUT))
        };
        let mut outcome = propose().await?;
        if let Outcome::Rejected(Rejection::ChunksMissing(missing)) = &outcome {
            let _turn = turns.chunks.lock().await;
            self.proposer
                .send_missing_chunks(
                    view,
                    there,
                    key.tenant,
                    missing,
                    deadline_in(CHUNKS_TIMEOUT),
                )
                .await?;
            outcome = propose().await?;
        }
        match outcome {
            Outcome::Done { .. } => Ok(()),
            // If the session has moved on, the feed brings its new home.
            _ => Err(TryError::NotReady(NotReadyReason::Moving)),
        }
    }
}

/// Work that only one session does at a time.
#[derive(Default)]
struct Turns {
    /// Clients' requests need the worker threads, too.
    reading: Mutex<()>,
    /// The receiver limits the chunks to which nothing refers yet.
    chunks: Mutex<()>,
}
