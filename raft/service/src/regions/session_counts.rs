//! Counts for an operator where the sessions of the shards led by this node live.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::id::{RegionId, SessionKey};
use model::shard::Record;
use model::state::{Key, StateError, StateRead as _};
use model::status::{RegionHealth, RegionsReport};
use model::{codec, placement};

use crate::error::TryError;
use crate::node::view::View;
use crate::parts::Parts;
use raft_api::shard::ShardGroup;

/// Records that are read at a time.
const PAGE: usize = 1024;
/// The job size of a count. It is the largest, so that counts run on threads of low priority (`worker_threads.rs`).
const LARGE_WORK: usize = usize::MAX;

/// Numbers of sessions, by region.
#[derive(Default)]
struct SessionCounts {
    /// Sessions that live here, by their birth region.
    here: BTreeMap<RegionId, u64>,
    /// Sessions that were here and have moved, by their present region.
    left: BTreeMap<RegionId, u64>,
}

impl Parts {
    /// See [`crate::Service::homes`].
    pub(crate) async fn session_counts(&self) -> Result<RegionsReport, TryError> {
        let links = self.core.node.links()?;
        let (region, shards) = links.directory.region();
        let (mut all, mut led) = (SessionCounts::default(), 0);
        for group in placement::shard_groups(region, shards) {
            let local = links.directory.local_replica(group);
            let Some(local) = local.filter(|local| local.is_leader()) else {
                continue;
            };
            led += 1;
            let counted = self
                .core
                .node
                .worker_threads
                .run(LARGE_WORK, move || count(&local, region));
            let counted = counted.await??;
            for (sum, part) in [(&mut all.here, counted.here), (&mut all.left, counted.left)] {
                for (region, count) in part {
                    *sum.entry(region).or_default() += count;
                }
            }
        }
        let mut regions: BTreeMap<RegionId, RegionHealth> = BTreeMap::new();
        for edge in links
            .directory
            .gateways()
            .into_iter()
            .filter(|it| !it.is_edge)
        {
            let (id, name) = edge.region;
            let health = regions.entry(id).or_default();
            health.name = name;
            health.nodes += 1;
            health.reachable += u64::from(edge.reachable);
            let micros = edge.round_trip.filter(|_| edge.reachable);
            let micros = micros.map(|it| u64::try_from(it.as_micros()).unwrap_or(u64::MAX));
            let nearest = micros.into_iter().chain(health.rtt_micros).min();
            health.rtt_micros = nearest;
        }
        let name = |region: RegionId| {
            let known = regions.get(&region).map(|it| it.name.clone());
            known.unwrap_or_else(|| format!("removed-{}", region.get()))
        };
        let by_name = |counts: BTreeMap<RegionId, u64>| {
            let counts = counts.into_iter();
            counts
                .map(|(region, count)| (name(region), count))
                .collect()
        };
        let mut conflicts = BTreeMap::new();
        let waiting = self.conflicts.waiting.lock().clone();
        for (tenant, count) in waiting {
            let known = self.core.node.tenant(tenant)?;
            let name = known.map_or_else(|| tenant.0.to_string(), |it| it.name);
            conflicts.insert(name, count);
        }
        let lease = self.core.leases.lease_age();
        let following = self.feed.replication_lag()?.into_iter();
        let following = following.map(|(region, it)| (name(region), it)).collect();
        Ok(RegionsReport {
            region: name(region),
            shards_led: led,
            sessions: by_name(all.here),
            left: by_name(all.left),
            following,
            conflicts,
            lease_millis: lease.map(|it| u64::try_from(it.as_millis()).unwrap_or(u64::MAX)),
            regions: regions.into_values().collect(),
        })
    }
}

fn count(group: &Arc<dyn ShardGroup>, region: RegionId) -> Result<SessionCounts, TryError> {
    let view = View::of(group)?;
    let mut totals = SessionCounts::default();
    let mut from = Some(SessionKey::FIRST);
    while let Some(SessionKey { tenant, session }) = from {
        let page = view.scan(&Key::Session(tenant, session), PAGE)?;
        let is_last = page.len() < PAGE;
        from = None;
        for (key, value) in page {
            let Key::Session(tenant, session) = key else {
                return Ok(totals);
            };
            let record: Record = codec::decode(&value).map_err(StateError::from)?;
            match record {
                Record::Live(_) => *totals.here.entry(session.birth_region()).or_default() += 1,
                Record::Moved(away) => *totals.left.entry(away.home).or_default() += 1,
                // A copy counts only if the session was born here. Others may never have lived here.
                Record::Replica(copied) if session.birth_region() == region => {
                    *totals.left.entry(copied.pointer.home).or_default() += 1;
                }
                Record::Replica(_) => {}
                Record::Tombstone(_) | Record::Erased(_) => {}
            }
            from = SessionKey { tenant, session }.next();
        }
        if is_last {
            break;
        }
    }
    Ok(totals)
}
