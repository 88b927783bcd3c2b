//! The style `locks`: agents lock sessions and names in a run with several regions, beside its users and faults.
//!
//! | file | content |
//! |---|---|
//! | `agents.rs` | what the agents do |
//! | `client.rs`, `history.rs` | how they send requests, and what they record |
//! | `checker.rs` | the rules for that history |
//! | `cases.rs` | what a campaign must have shown |
//! | `restore.rs` | a backup of locked sessions, restored into a new cluster |
//!
//! The order of waiters, refreshes and merges are not checked here.

mod agents;
mod cases;
mod checker;
mod client;
mod history;
pub(super) mod restore;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use interface::{NoPermit, Sessions as _, WriteOp, WriteRequest};
use model::id::{RequestId, SessionId, SessionKey, TenantId};
use model::tenant::replication::ReplicationMode;
use parking_lot::Mutex;
use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::users::TENANTS;
use crate::invariants::Violation;
use crate::sim::lab::Lab;
use crate::sim::plan::{Style, rng};
use crate::sim::world::World;
pub(in crate::sim) use cases::REQUIRED_EVENTS;
use client::{Address, Client, Target};
use history::History;

/// Upper bound of tries for a step that runs without faults.
const MAX_TRIES: usize = 30;
/// Pause between two such tries.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How often the nodes' maps are searched for lost regions.
const LOSS_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Time limit for the creation of a session.
const CREATE_TIMEOUT: Duration = Duration::from_secs(5);

/// The sessions and names that the agents of a run lock.
pub(super) struct Locks {
    targets: Vec<Arc<Target>>,
}

impl Locks {
    /// Creates the sessions and starts the agents. Returns `None` in a run of another style.
    pub(super) async fn start(
        lab: &Arc<Lab>,
        tasks: &mut JoinSet<()>,
        stop: &CancellationToken,
    ) -> Result<Option<Self>, Violation> {
        if lab.plan.style != Style::Locks {
            return Ok(None);
        }
        let mut dice = rng(lab.plan.seed, 30);
        let regions = lab.plan.all_regions();
        let tenants = lab.regions.tenants.lock().clone();
        // With `geo`, a takeover can leave one name on two sessions (`docs/design/names.md`).
        let named = if lab.plan.seed.is_multiple_of(2) {
            ReplicationMode::None
        } else {
            ReplicationMode::GeoSync
        };
        let mut locks = Self {
            targets: Vec::new(),
        };
        for (tenant, mode) in tenants.iter().copied().zip(TENANTS) {
            let address = if mode == named {
                Address::Name("login".parse().expect("a valid name"))
            } else {
                Address::Id(create(lab, tenant, &mut dice).await?)
            };
            let target = locks.add(lab, tenant, mode, address);
            for region in &regions {
                let client = Client::new(lab, &target, *region, dice.random());
                tasks.spawn(agents::compete(client, stop.clone()));
            }
        }
        // Each region has a long lock on a session with copies, so that a takeover meets a live lock.
        let copied: Vec<_> = tenants
            .into_iter()
            .zip(TENANTS)
            .filter(|(_, mode)| *mode != ReplicationMode::None)
            .collect();
        for (region, (tenant, mode)) in regions.into_iter().zip(copied.into_iter().cycle()) {
            let address = Address::Id(create(lab, tenant, &mut dice).await?);
            let target = locks.add(lab, tenant, mode, address);
            let client = Client::new(lab, &target, region, dice.random());
            tasks.spawn(agents::keep(client, stop.clone()));
        }
        tasks.spawn(note_double_losses(
            Arc::clone(lab),
            locks.targets.clone(),
            stop.clone(),
        ));
        Ok(Some(locks))
    }

    fn add(
        &mut self,
        lab: &Lab,
        tenant: TenantId,
        mode: ReplicationMode,
        address: Address,
    ) -> Arc<Target> {
        let target = Arc::new(Target {
            label: format!("target {} ({mode:?})", self.targets.len()),
            tenant,
            address,
            trace: lab.trace.clone(),
            history: Mutex::new(History {
                has_copies: mode != ReplicationMode::None,
                keeps_locks: mode == ReplicationMode::GeoSync,
                ..History::default()
            }),
        });
        self.targets.push(Arc::clone(&target));
        target
    }

    /// Replaces the cluster by a restored one, and checks all histories. The agents have ended.
    pub(super) async fn finish(&self, world: &mut World) -> Result<(), Violation> {
        let restored = restore::play(world, &self.targets).await;
        // A broken rule comes first, because it may explain a failed restore.
        for target in &self.targets {
            let history = target.history.lock();
            checker::check(&history).map_err(|violation| {
                Violation::new(
                    violation.id,
                    format!("{}: {}", target.label, violation.text),
                )
            })?;
            for case in cases::of(&history) {
                world.lab.coverage.count(case);
            }
        }
        restored
    }
}

/// Tells the histories of each loss that is declared while another region is lost.
async fn note_double_losses(lab: Arc<Lab>, targets: Vec<Arc<Target>>, stop: CancellationToken) {
    while !stop.is_cancelled() {
        sleep(LOSS_CHECK_INTERVAL).await;
        for (_, endpoint) in lab.all_endpoints() {
            let map = Arc::clone(&endpoint.host.map().borrow());
            let losses = map
                .region_states
                .values()
                .filter_map(|state| state.lost.as_ref());
            for loss in losses.filter(|loss| !loss.lost_before.is_empty()) {
                for target in &targets {
                    target.history.lock().double_losses.insert(loss.number);
                }
            }
        }
    }
}

/// Creates a session in a random region.
async fn create(lab: &Lab, tenant: TenantId, dice: &mut StdRng) -> Result<SessionId, Violation> {
    let mut problem = "no node runs".to_owned();
    for _ in 0..MAX_TRIES {
        if let Some((_, endpoint)) = lab.any_endpoint(dice) {
            let session = client::new_id(endpoint.service.own_region(), dice);
            let request = WriteRequest::new(
                SessionKey::new(tenant, session),
                RequestId(dice.random()),
                lab.true_time().plus(CREATE_TIMEOUT),
                WriteOp::Create(client::body(0)),
            );
            match endpoint.service.write(request, &NoPermit).await {
                Ok(_) => return Ok(session),
                Err(failure) => problem = failure.to_string(),
            }
        }
        sleep(RETRY_PAUSE).await;
    }
    let text = format!("no session can be created: {problem}");
    Err(Violation::new("the cluster starts", text))
}
