//! Reads the keys of sessions from a cluster, and stores them in the files below `keys/`.

use std::collections::BTreeSet;

use client::Call;
use environment::exit::{Exit, Problem};
use http::Method;
use model::backup::Frame;
use model::id::SessionKey;
use model::placement::SlotRange;

use super::cluster_tenants::read_tenants;
use super::frames::with_retries;
use super::keys::{self, KeyChanges, KeyFile, wrapped_key};
use super::source::{Shard, SourceCluster};
use super::walk::{RegionSlots, ShardWalk};

/// Reads the keys of all sessions that live in a shard now, and which sessions were erased there. Also returns its slots.
pub(crate) async fn keys_of_shard(
    source: &SourceCluster<'_>,
    shard: &Shard,
) -> Result<(SlotRange, KeyChanges), Problem> {
    with_retries(|| read_keys(source, shard)).await
}

async fn read_keys(
    source: &SourceCluster<'_>,
    shard: &Shard,
) -> Result<(SlotRange, KeyChanges), Problem> {
    // With this time, the node sends no content.
    let path = format!("/admin/v1/backup/{}?since={}", shard.name(), u64::MAX);
    let call = Call::new(Method::GET, &path);
    let (slots, mut frames) = source.export_sessions(shard, &call).await?;
    let mut now = KeyChanges::default();
    loop {
        match frames.next().await? {
            Frame::Key(tenant, session, form) => now
                .keys
                .push(SessionKey { tenant, session }, wrapped_key(&form)?),
            Frame::Erased(tenant, session) => {
                now.erased.insert(SessionKey { tenant, session });
            }
            Frame::End(_) => return Ok((slots, now)),
            _ => {}
        }
    }
}

/// The same for slots that were those of one shard, and may be in several now.
async fn keys_of_range(
    source: &SourceCluster<'_>,
    range: RegionSlots,
) -> Result<KeyChanges, Problem> {
    let (mut walk, mut all) = (ShardWalk::new(source, [range]), KeyChanges::default());
    while let Some(shard) = walk.shard().await? {
        let (slots, now) = keys_of_shard(source, &shard).await?;
        all.add(now);
        walk.advance(slots);
    }
    if walk.has_skipped {
        let text = "a shard was split, and the new one does not answer";
        return Err(Problem::new(Exit::Unavailable, text).hint("try again when it answers"));
    }
    Ok(all)
}

/// The sessions that live in the shards that answer.
pub(crate) async fn live_sessions(
    source: &SourceCluster<'_>,
) -> Result<BTreeSet<SessionKey>, Problem> {
    let (mut walk, mut live) = (ShardWalk::of_cluster(source), BTreeSet::new());
    while let Some(shard) = walk.shard().await? {
        let (slots, now) = keys_of_shard(source, &shard).await?;
        live.extend(now.keys.iter().map(|(key, _)| key));
        walk.advance(slots);
    }
    Ok(live)
}

/// Stores the keys that the cluster sent for `range`, and returns how many destroyed ones the file had.
///
/// `file` was read before they were sent. If another command has replaced it since, a key may have been destroyed and
/// removed from it meanwhile. So the cluster is asked again, for all of the range: that key may be in a child by now.
pub(crate) async fn store_keys(
    source: &SourceCluster<'_>,
    range: RegionSlots,
    file: KeyFile<'_>,
    mut change: KeyChanges,
) -> Result<u64, Problem> {
    change.keeps_keys = source.keeps_keys;
    if let Some(gone) = file.replace(&change).await? {
        return Ok(gone);
    }
    let ask = async || {
        let now = keys_of_range(source, range).await?;
        let tenants = read_tenants(source).await?.erased;
        Ok(KeyChanges { tenants, ..now })
    };
    keys::update(file.place(), file.group(), change, ask).await
}
