//! Watches the state of all regions in this node's copy of the meta group, and declares a region lost when its lease is
//! not renewed.
//!
//! Any node that stores sessions may declare a loss. The declaration names the last renewal that the node saw, and the
//! meta group refuses it if the lease was renewed since.
//!
//! While the meta group has no quorum, no region can renew its lease, and silence says nothing. So no loss is declared
//! then, or before all regions have had time to renew afterwards.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use interface::Refused;
use metrics::gauge;
use model::format::Format;
use model::id::RegionId;
use model::limits::DEFAULT_SHARDS;
use model::meta::{
    LOSS_TIMEOUT, MetaCommand, MetaOutcome, MetaState, PhaseCommand, RENEW_INTERVAL, RegionCommand,
    RegionRecord, tenants,
};
use model::status::{RegionAction, RegionRequest};
use tokio::time::Instant;

use super::Failover;
use crate::error::TryError;
use crate::node::background::{Job, Turn, next_ended};
use crate::regions::leases::ClockRate;

/// The first nodes of a region that is added, unless the request names them.
const DEFAULT_NODES: u16 = 3;
/// Most tenants that a refusal names.
const MAX_NAMED_TENANTS: usize = 10;
/// Shortest time between two declarations that the same region is lost.
const DECLARE_INTERVAL: Duration = Duration::from_secs(1);

/// If no region's lease was renewed for this long, the meta group counts as out of service. It is longer than an
/// election, and ends before a region that renewed until the outage began counts as silent.
const OUTAGE_AFTER: Duration = RENEW_INTERVAL.saturating_mul(3);

/// How long regions have to renew their leases after an outage of the meta group, with the shortest timeout for a loss.
const TIME_AFTER_OUTAGE: Duration = RENEW_INTERVAL.saturating_mul(2);

/// Whether the meta group renews leases, as far as this node sees.
struct MetaService {
    /// The renewals of all regions, and when this node first saw that number.
    last_renewal: (u64, Instant),
    /// When the meta group last counted as out of service.
    last_outage: Option<Instant>,
    /// How long regions have to renew their leases after that.
    grace: Duration,
}

impl MetaService {
    /// `patience`: a region without a renewal for this long counts as lost.
    fn new(patience: Duration) -> Self {
        Self {
            grace: TIME_AFTER_OUTAGE + patience.saturating_sub(LOSS_TIMEOUT),
            last_renewal: (0, Instant::now()),
            last_outage: None,
        }
    }

    /// Whether a living region would have renewed its lease lately. `renewals` counts those of all regions so far.
    fn has_been_renewing(&mut self, renewals: u64) -> bool {
        let now = Instant::now();
        if now - self.last_renewal.1 >= OUTAGE_AFTER {
            self.last_outage = Some(now);
        }
        if renewals != self.last_renewal.0 {
            self.last_renewal = (renewals, now);
        }
        self.last_outage
            .is_none_or(|outage| now - outage >= self.grace)
    }
}

/// How often the leases of other regions were renewed, and since when there was no renewal.
pub(super) struct Renewals {
    clock_rate: ClockRate,
    /// A region without a renewal for this long counts as lost.
    patience: Duration,
    last_renewals: HashMap<RegionId, LastRenewal>,
}

/// The last known renewal of a region's lease.
struct LastRenewal {
    /// How often the lease was renewed until then.
    renewals: u64,
    /// When this node first saw that number.
    since: Instant,
    /// When [`Renewals::is_silent`] was last true for the region.
    reported_at: Option<Instant>,
}

impl Renewals {
    pub(super) fn new(pace: ClockRate, patience: Duration) -> Self {
        Self {
            clock_rate: pace,
            patience,
            last_renewals: HashMap::new(),
        }
    }

    /// Whether a region's lease was not renewed for too long. `renewals` counts all renewals so far. Returns `true`
    /// once a second at most: a node that misses renewals declares the loss again and again, and is refused.
    pub(super) fn is_silent(&mut self, region: RegionId, renewals: u64) -> bool {
        let now = Instant::now();
        let new = || LastRenewal {
            renewals,
            since: now,
            reported_at: None,
        };
        let last = self.last_renewals.entry(region).or_insert_with(new);
        if last.renewals != renewals {
            *last = new();
        }
        let may_say = last
            .reported_at
            .is_none_or(|said| now - said >= DECLARE_INTERVAL);
        let is_silent = may_say && self.clock_rate.elapsed_since(last.since) >= self.patience;
        if is_silent {
            last.reported_at = Some(now);
        }
        is_silent
    }
}

impl Failover {
    /// Watches the state of all regions, and whether this node serves its own without a break, until the service is
    /// closed.
    pub(crate) async fn watch_regions(&self) {
        tokio::join!(self.watch_continuity(), self.watch_region_states());
    }

    /// Notes that this node serves its region without a break. Such a note is valid for
    /// [`LEASE_DURATION`](model::meta::LEASE_DURATION) only, so this loop does nothing else that may wait for the meta
    /// group.
    async fn watch_continuity(&self) {
        let mut rounds = Job::WatchContinuity.rounds(&self.node);
        while rounds.next().await {
            self.leases.maintain_continuity().await;
        }
    }

    /// Updates this node's copy of all regions' states, and declares regions lost that do not renew their leases.
    async fn watch_region_states(&self) {
        let mut renewals =
            Renewals::new(self.leases.clock_rate, self.node.config.region_loss_timeout);
        let mut meta_service = MetaService::new(self.node.config.region_loss_timeout);
        let mut before = self.regions.meta_state();
        // One declaration at a time for each region: without a leader of the meta group, each waits as long as any
        // change.
        let (mut declared, mut declarations) = (BTreeSet::new(), FuturesUnordered::new());
        let mut rounds = Job::WatchRegions.rounds(&self.node);
        while let Some(turn) = rounds.next_or(next_ended(&mut declarations)).await {
            if let Turn::Event(region) = turn {
                declared.remove(&region);
                continue;
            }
            let Ok(map) = self.node.read_meta(MetaState::load).map(Arc::new) else {
                continue;
            };
            let silent = self.silent_regions(&map, &before, &mut renewals);
            self.regions.set_meta_state(Arc::clone(&map));
            let of_regions = map.regions.keys().map(|it| map.region_state(*it).renewals);
            let is_renewing = meta_service.has_been_renewing(of_regions.sum());
            before = map;
            if self.node.is_edge() || !is_renewing {
                // A declaration that waits for a quorum would race with the first renewals after the outage.
                declarations.clear();
                declared.clear();
                continue;
            }
            for (region, seen) in silent {
                if declared.insert(region) {
                    declarations.push(self.declare(region, seen));
                }
            }
        }
    }

    /// Regions whose leases were not renewed for too long, with the number of renewals that this node saw. Also reports
    /// changes of the regions' states to the metrics, and to the tasks that depend on them.
    fn silent_regions(
        &self,
        map: &MetaState,
        before: &MetaState,
        renewals: &mut Renewals,
    ) -> Vec<(RegionId, u64)> {
        let mut silent = Vec::new();
        for removed in before
            .regions
            .keys()
            .filter(|region| !map.regions.contains_key(region))
        {
            gauge!("psp_region_lost", "lost" => removed.get().to_string()).set(0.0);
            self.node.residency_changed.notify_one();
            self.node.keys_changed.notify_one();
        }
        if before.records.copies_confirmed != map.records.copies_confirmed
            || before.records.copies_changed != map.records.copies_changed
        {
            self.replication.clear_tenant_replication();
            self.node.residency_changed.notify_one();
        }
        for region in map.regions.keys() {
            let standing = map.region_state(*region);
            if before.is_lost(*region) != standing.lost.is_some() {
                let (region, lost) = (region.get(), standing.lost.is_some());
                tracing::warn!(region, lost, "the state of a region has changed");
                self.replication.clear_tenant_replication();
            }
            if before.region_state(*region).evacuated != standing.evacuated {
                self.node.residency_changed.notify_one();
            }
            let label = region.get().to_string();
            gauge!("psp_region_lost", "lost" => label)
                .set(f64::from(u8::from(standing.lost.is_some())));
            if *region == self.node.region
                || !map.uses_leases
                || map.is_founding(*region)
                || standing.lost.is_some()
            {
                renewals.last_renewals.remove(region);
                continue;
            }
            if renewals.is_silent(*region, standing.renewals) {
                silent.push((*region, standing.renewals));
            }
        }
        silent
    }

    /// Declares a region lost, unless its lease was renewed since. Returns the region.
    async fn declare(&self, region: RegionId, renewals: u64) -> RegionId {
        let lose = RegionCommand::DeclareLost {
            region,
            renewals: Some(renewals),
        };
        match self.change_region(lose).await {
            Ok(()) => tracing::error!(region = region.get(), "a region is lost"),
            Err(error) => tracing::debug!(%error, "a region is not declared lost"),
        }
        region
    }

    /// See [`crate::Service::change_region`].
    pub(crate) async fn handle_region_request(
        &self,
        request: &RegionRequest,
    ) -> Result<(), TryError> {
        let map = self.node.read_meta(MetaState::load)?;
        let mut regions = map.regions.iter();
        let named = regions.find(|(_, record)| record.name == request.region);
        let unknown = || {
            let all = map.regions.values().map(|record| record.name.as_str());
            let all = all.collect::<Vec<_>>().join(", ");
            Refused::Invalid(format!(
                "there is no region `{}`: the regions are {all}",
                request.region
            ))
        };
        let region = match named {
            Some((region, _)) => *region,
            None if request.act == RegionAction::Add => self.node.region,
            None => return Err(unknown().into()),
        };
        self.change_region(match request.act {
            RegionAction::Add => {
                let record = RegionRecord::new(
                    request.region.clone(),
                    request.shards.unwrap_or(DEFAULT_SHARDS),
                );
                return self
                    .change_phase(
                        PhaseCommand::Add(record, request.nodes.unwrap_or(DEFAULT_NODES)),
                        region,
                    )
                    .await;
            }
            RegionAction::Remove => {
                return self.change_phase(PhaseCommand::Leave(region), region).await;
            }
            RegionAction::GiveUp => {
                return self
                    .change_phase(PhaseCommand::GiveUp(region), region)
                    .await;
            }
            RegionAction::Failover => RegionCommand::DeclareLost {
                region,
                renewals: None,
            },
            RegionAction::Evacuate => RegionCommand::Evacuate(region, true),
            RegionAction::Return => RegionCommand::Evacuate(region, false),
            RegionAction::Serve if region == self.node.region => return self.leases.serve_again(),
            RegionAction::Serve => {
                let why = format!(
                    "only a node of region `{}` can do this: send the request to one of its nodes",
                    request.region
                );
                return Err(Refused::Invalid(why).into());
            }
        })
        .await
    }

    /// Adds or removes a region. A refusal names the first tenants that cause it.
    async fn change_phase(&self, command: PhaseCommand, region: RegionId) -> Result<(), TryError> {
        self.node.needs_format(Format::RECORD_GROUPS)?;
        let meta = self.node.meta()?;
        let MetaOutcome::Refused(mut why) = meta.change(MetaCommand::Phase(command)).await? else {
            return Ok(());
        };
        let cause = why.clone();
        let names = self.node.scan_meta(move |view| {
            let map = MetaState::load(view)?;
            let causes = tenants::all(view)?.into_iter().filter(|tenant| {
                map.holds_back(view, tenant, region)
                    .is_ok_and(|own| own == Some(&cause))
            });
            Ok(causes
                .take(MAX_NAMED_TENANTS)
                .map(|tenant| tenant.name)
                .collect::<Vec<_>>())
        });
        let names = names.await?;
        if !names.is_empty() {
            why = format!("{why} ({})", names.join(", "));
        }
        Err(Refused::Invalid(why).into())
    }

    /// Changes the state of a region.
    pub(super) async fn change_region(&self, command: RegionCommand) -> Result<(), TryError> {
        match self
            .node
            .meta()?
            .change(MetaCommand::Region(command))
            .await?
        {
            MetaOutcome::Refused(why) => Err(Refused::Invalid(why).into()),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_longer_timeout_for_a_loss_gives_regions_more_time_after_an_outage() {
        for (patience, grace) in [(LOSS_TIMEOUT, 4), (Duration::from_mins(1), 53)] {
            let mut meta_service = MetaService::new(patience);
            advance(Duration::from_secs(70)).await;
            let mut seconds = 0;
            while !meta_service.has_been_renewing(1 + seconds) {
                advance(Duration::from_secs(1)).await;
                seconds += 1;
            }
            assert_eq!(seconds, grace);
        }
    }
}
