//! Expands the deltas whose base is about to outlive `revisionDays` (`model::shard::ExpandDelta`), in the shards that this
//! node leads.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use model::id::SessionKey;
use model::shard::{self, Command, ExpandDelta, Outcome, Record};
use raft_api::shard::ShardGroup;

use crate::encryption::content::{self, ContentError};
use crate::encryption::keys::KeyRing;
use crate::error::TryError;
use crate::node::background::Job;
use crate::node::local_node::LocalNode;
use crate::node::view::View;
use crate::regions::backfill::read_page;
use crate::routing::deadline::deadline_in;
use crate::routing::router::query::LARGE_QUERY;

/// Timeout for one command.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// Time until the next round after a failure.
const RETRY_INTERVAL: Duration = Duration::from_mins(10);
/// Sessions that a node works on at a time.
const MAX_SESSIONS: usize = 4;

/// Runs until the service is closed.
pub(crate) async fn expand_old_deltas(node: &LocalNode) {
    let mut rounds = Job::ExpandDeltas.rounds(node);
    while rounds.next().await {
        for group in node.led_shards().unwrap_or_default() {
            if let Err(error) = Box::pin(expand_in_shard(node, &group)).await {
                tracing::info!(%error, group = %group.id(), "some old deltas are not expanded yet");
                rounds.set_pause(RETRY_INTERVAL);
            }
        }
    }
}

async fn expand_in_shard(node: &LocalNode, group: &Arc<dyn ShardGroup>) -> Result<(), TryError> {
    let mut next = Some(SessionKey::FIRST);
    while let Some(from) = next {
        let (view, now) = (View::of(group)?, group.log_time());
        let mut records;
        (records, next) = node
            .worker_threads
            .run(LARGE_QUERY, move || read_page(&view, from, None))
            .await??;
        records.retain_mut(|(_, record)| {
            record
                .content_mut()
                .is_some_and(|live| live.must_expand(now))
        });
        stream::iter(records)
            .map(Ok)
            .try_for_each_concurrent(MAX_SESSIONS, |(key, _)| expand_session(node, group, key))
            .await?;
    }
    Ok(())
}

/// A session that does not open, or changes meanwhile, is left to the next round.
async fn expand_session(
    node: &LocalNode,
    group: &Arc<dyn ShardGroup>,
    key: SessionKey,
) -> Result<(), TryError> {
    loop {
        let (view, keys) = (View::of(group)?, Arc::clone(&node.keys));
        let Ok(step) = node
            .worker_threads
            .run(LARGE_QUERY, move || next_step(&view, &keys, key))
            .await?
        else {
            return Ok(());
        };
        let is_last = step.whole.is_none();
        let applied = group
            .propose(Command::ExpandDelta(step), deadline_in(STEP_TIMEOUT))
            .await?;
        if is_last || applied != (Outcome::Done { changed: 1 }) {
            return Ok(());
        }
    }
}

fn next_step(view: &View, keys: &KeyRing, key: SessionKey) -> Result<ExpandDelta, ContentError> {
    let mut record = Record::load(view, key.tenant, key.session)?;
    let mut whole = None;
    if let Some(live) = record.as_mut().and_then(Record::content_mut)
        && let Some((version, place)) = shard::newest_delta(view, key, live)?
    {
        whole = Some((
            version,
            content::expand_delta(
                &content::load_key(view, keys, key)?,
                key,
                &place.load(view)?,
            )?,
        ));
    }
    Ok(ExpandDelta { key, whole })
}
