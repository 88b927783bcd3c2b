//! What must hold for the groups that span regions, once all faults have ended.

use std::collections::BTreeSet;
use std::time::Duration;

use model::id::{GroupId, TenantId};
use model::meta::records::RecordMove;
use model::rebalance::REPLICAS;

use crate::invariants::Violation;
use crate::sim::world::World;

/// Time limit for records and votes to reach their places.
const SETTLE_LIMIT: Duration = Duration::from_secs(60);

impl World {
    /// Waits until no tenant's records move, and each group has its voters in as many regions as it can.
    pub(super) async fn until_records_are_placed(&mut self) -> Result<(), Violation> {
        self.until_solved(
            "records and votes reach their places",
            SETTLE_LIMIT,
            Self::misplaced,
        )
        .await
    }

    /// Also waits until all replicas of each record group have the same index, and compares their states.
    pub(super) async fn until_records_settle(&mut self) -> Result<(), Violation> {
        self.until_records_are_placed().await?;
        self.until_solved(
            "replicas of record groups catch up",
            SETTLE_LIMIT,
            Self::behind,
        )
        .await?;
        self.check_replicas()
    }

    fn misplaced(&self) -> Option<String> {
        let host = self.machines.values().find_map(|machine| machine.host())?;
        let view = host.handle().topology.meta()?.view().ok()?;
        let moves = RecordMove::page(&view, TenantId(0), 1);
        if !moves.as_ref().is_ok_and(Vec::is_empty) {
            return Some(format!("records still move: {moves:?}"));
        }
        let (map, voters) = (self.maps().next()?, self.voters());
        if map.spans_regions() && map.records.regions.is_empty() {
            return Some("there is no record group".to_owned());
        }
        map.records
            .regions
            .keys()
            .chain([&GroupId::Meta])
            .find_map(|group| {
                let (voters, wanted) = (voters.get(group), map.voting_regions(*group));
                let regions = voters
                    .into_iter()
                    .flatten()
                    .map(|node| self.lab.plan.region_of(*node));
                let votes: Vec<_> = regions.collect();
                let regions: BTreeSet<_> = votes.iter().copied().collect();
                let has_half =
                    |region| votes.iter().filter(|it| *it == region).count() * 2 >= votes.len();
                let has_nine_nodes = self.lab.plan.regions.iter().all(|nodes| *nodes >= 3);
                let is_wide =
                    !regions.iter().any(has_half) && (votes.len() == 9 || !has_nine_nodes);
                let is_placed = (is_wide || wanted.len() < REPLICAS)
                    && regions.len() == wanted.len().min(REPLICAS)
                    && regions.iter().all(|region| wanted.contains(region));
                (!is_placed).then(|| format!("{group} has the voters {voters:?}, for {wanted:?}"))
            })
    }

    fn behind(&self) -> Option<String> {
        let map = self.maps().next()?;
        map.records.regions.keys().find_map(|group| {
            let keepers = self
                .machines
                .values()
                .filter(|machine| map.keeps_records(*group, machine.node));
            let places: Vec<_> = keepers
                .map(|machine| {
                    let mut replicas = machine.host()?.inspect().into_iter();
                    let replica = replicas.find(|replica| replica.group == *group)?;
                    Some((replica.applied?, replica.log.last?))
                })
                .collect();
            let differ = places.iter().any(|place| Some(place) != places.first());
            differ.then(|| format!("the applied and last entries of {group} are {places:?}"))
        })
    }
}
