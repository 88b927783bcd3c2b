//! The record groups of three regions. Each has a replica on the first node of each of its regions, and a leader while a
//! majority of its voting regions reach each other. Elections take no time.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use model::id::{GroupId, NodeId, RegionId};
use model::meta::MetaState;
use parking_lot::Mutex;

use super::FakeClock;
use super::group::FakeGroup;
use super::links::{Links, round_trip};
use crate::Service;

pub(super) fn node_of(region: RegionId) -> NodeId {
    NodeId(u64::from(region.get()) + 1)
}

struct Spanning {
    group: Arc<FakeGroup>,
    regions: Vec<RegionId>,
    voting: Vec<RegionId>,
}

pub(super) struct FakeRecordGroups {
    clock: Arc<FakeClock>,
    links: Arc<Links>,
    groups: Mutex<BTreeMap<GroupId, Spanning>>,
    services: Mutex<BTreeMap<NodeId, Weak<Service>>>,
}

impl FakeRecordGroups {
    pub(super) fn new(clock: Arc<FakeClock>, links: Arc<Links>) -> Self {
        Self {
            clock,
            links,
            groups: Mutex::default(),
            services: Mutex::default(),
        }
    }

    /// A group. It is made when the first node has heard of it.
    pub(super) fn get(
        &self,
        id: GroupId,
        map: impl FnOnce() -> MetaState,
    ) -> Option<Arc<FakeGroup>> {
        if let Some(known) = self.groups.lock().get(&id) {
            return Some(Arc::clone(&known.group));
        }
        let map = Some(map()).filter(|map| map.records.regions.contains_key(&id))?;
        let (regions, voting) = (map.regions_of(id), map.voting_regions(id));
        let sinks = regions.iter().copied().map(node_of).map(|node| {
            (
                node,
                self.services.lock().get(&node).cloned().unwrap_or_default(),
            )
        });
        let group = Arc::new(FakeGroup::new(id, Arc::clone(&self.clock), sinks));
        let group = Arc::clone(
            &self
                .groups
                .lock()
                .entry(id)
                .or_insert(Spanning {
                    group,
                    regions,
                    voting,
                })
                .group,
        );
        self.elect();
        Some(group)
    }

    pub(super) fn all(&self) -> Vec<Arc<FakeGroup>> {
        self.groups
            .lock()
            .values()
            .map(|spanning| Arc::clone(&spanning.group))
            .collect()
    }

    pub(super) fn restart(&self, node: NodeId, service: &Weak<Service>) {
        self.services.lock().insert(node, Weak::clone(service));
        for group in self.all() {
            group.restart(node, Weak::clone(service));
        }
    }

    /// Chooses the leaders after a change of the links.
    pub(super) fn elect(&self) {
        for Spanning {
            group,
            regions,
            voting,
        } in self.groups.lock().values()
        {
            let reached = |from| {
                voting
                    .iter()
                    .copied()
                    .filter(move |to| self.links.are_connected(from, *to))
            };
            let best = voting
                .iter()
                .copied()
                .max_by_key(|region| (reached(*region).count(), Reverse(*region)));
            let leader = best.filter(|region| reached(*region).count() * 2 > voting.len());
            group.lead(leader.map(node_of));
            for region in regions.iter().copied() {
                let time = match leader {
                    Some(leader) if leader != region => round_trip(leader, region),
                    _ => reached(region)
                        .filter(|other| *other != region)
                        .map(|other| round_trip(region, other))
                        .min()
                        .unwrap_or(Duration::ZERO),
                };
                group.set_round_trip(node_of(region), time);
                group.lag(
                    node_of(region),
                    leader.is_none_or(|leader| !self.links.are_connected(leader, region)),
                );
            }
        }
    }
}
