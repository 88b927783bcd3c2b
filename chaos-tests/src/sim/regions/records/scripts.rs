//! What happens to the cluster while the users work. A request may fail only where a script excuses it.

use std::sync::Arc;
use std::time::Duration;

use model::calendar::Month;
use model::format::Format;
use model::id::{NodeId, RegionId, RequestId, TenantId};
use model::limits::INVOICE_CLOSE_DELAY;
use model::meta::{MetaState, TenantChange};
use model::status::{RegionAction, RegionRequest};
use model::tenant::ReplicationSettings;
use model::tenant::replication::{FailoverMode, ReplicationMode, SilentSuccessor};
use model::tenant::service::Tenancy as _;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use tokio::time::{Instant, sleep};

use super::{RECORDS_MOVED, Run};
use crate::invariants::Violation;
use crate::sim::lab::{Endpoint, Lab};
use crate::sim::machine::{Machine, address};
use crate::sim::plan::{Style, rng};
use crate::sim::world::{Action, World};

/// So long after the loss of a region, no request fails any more.
pub(super) const FAILOVER_TIME: Duration = Duration::from_secs(15);
/// For so long the users work between two steps.
const PAUSE: Duration = Duration::from_secs(5);
/// Time limit for a region to join or leave.
const PHASES_TIMEOUT: Duration = Duration::from_secs(120);

const GEO_SYNC: TenantChange = TenantChange::Replication(ReplicationSettings {
    mode: ReplicationMode::GeoSync,
    when_silent: SilentSuccessor::Stop,
    count: model::tagged::Added(None),
    failover: FailoverMode::Automatic,
});

/// Gives the tenants their copies. In the style `records`, every third seed has none.
pub(super) async fn prepare(run: &Run, world: &mut World) -> Result<(), Violation> {
    let plan = &run.lab.plan;
    if matches!(plan.style, Style::Outages | Style::Upgrade)
        || (plan.style == Style::Records && !plan.seed.is_multiple_of(3))
    {
        for account in &run.accounts {
            world.change_tenant(account.tenant, GEO_SYNC).await?;
        }
    } else if plan.style == Style::Records {
        for account in &run.accounts {
            let none = TenantChange::Replication(ReplicationSettings::default());
            world.change_tenant(account.tenant, none).await?;
        }
    }
    if plan.style != Style::Upgrade {
        world.until_records_settle().await?;
    }
    world.pass(PAUSE).await
}

/// The style `records`: regions are lost and cut at random, while one tenant is pinned anew again and again.
pub(super) async fn random_faults(run: &Run, world: &mut World) -> Result<(), Violation> {
    let lab = &run.lab;
    let switches = |world: &World| world.maps().map(|map| map.records.switches).max();
    let before = switches(world);
    run.excuse(Duration::MAX);
    let tenant = run
        .accounts
        .choose(&mut world.dice)
        .expect("there are tenants")
        .tenant;
    let pins = lab.tasks.spawn(pin_anew(Arc::clone(lab), tenant));
    world.schedule(3_000, Action::Fault);
    world.schedule_split();
    world.pass(lab.plan.faults).await?;
    pins.abort();
    world.heal_regions().await?;
    if switches(world) > before {
        lab.coverage.count(RECORDS_MOVED);
    }
    world.pass(PAUSE).await
}

async fn pin_anew(lab: Arc<Lab>, tenant: TenantId) {
    let mut dice = rng(lab.plan.seed, 40);
    loop {
        sleep(Duration::from_millis(dice.random_range(200..=6_000))).await;
        let mut regions = lab.plan.all_regions();
        // The ledger region must stay.
        regions.retain(|region| *region == RegionId::FIRST || dice.random_ratio(2, 3));
        if dice.random_ratio(1, 4) {
            regions.clear();
        }
        if let Some((_, at)) = lab.any_endpoint(&mut dice) {
            let text = format!("tenant {} is pinned to {regions:?}", tenant.0);
            let pinned = at
                .service
                .tenancy()
                .change_tenant(tenant, TenantChange::Regions(regions))
                .await;
            lab.trace
                .record_text("fault", format!("{text}: {:?}", pinned.map(drop)));
        }
    }
}

/// The style `outages`: each region in turn is killed, a node of another one restarts meanwhile, and it returns.
pub(super) async fn outages(run: &Run, world: &mut World) -> Result<(), Violation> {
    for region in run.lab.plan.all_regions() {
        let end = Instant::now() + 2 * FAILOVER_TIME;
        kill_region(run, world, region);
        let wait = Duration::from_millis(world.dice.random_range(1_000..=24_000));
        world.pass(wait).await?;
        // The loss of a voter of a group that spans regions hurts most.
        let spanning = world
            .voters()
            .into_iter()
            .filter(|(group, _)| group.region().is_none());
        let mut voters: Vec<_> = spanning.flat_map(|(_, voters)| voters).collect();
        voters.retain(|node| run.lab.plan.region_of(*node) != region);
        if let Some(node) = voters
            .choose(&mut world.dice)
            .copied()
            .or_else(|| world.victim())
        {
            world.trace_fault(format!("{node} is killed"));
            world.kill(node, None);
            world.start_later(node);
        }
        world.until(end).await?;
        if run.lab.plan.all_regions().last() == Some(&region) {
            close_month(run, world).await?;
        }
        world.heal_regions().await?;
        world.until_records_are_placed().await?;
        world.pass(PAUSE).await?;
    }
    Ok(())
}

/// The style `upgrade`: the nodes get the new program in turn, the records move, and the first region is given up. The
/// first month's invoices close before the upgrade or during the loss.
pub(super) async fn upgrade(run: &Run, world: &mut World) -> Result<(), Violation> {
    let closes_first = run.lab.plan.seed.is_multiple_of(2);
    if closes_first {
        close_month(run, world).await?;
    }
    for node in world.nodes() {
        world.kill(node, None);
        world
            .machines
            .get_mut(&node)
            .expect("each node has a machine")
            .format = Format::NEWEST;
        world.start(node).await?;
        world.pass(PAUSE).await?;
    }
    world
        .operate("the format is raised", async |at: &Endpoint| {
            at.host.upgrade().await
        })
        .await?;
    world.until_records_are_placed().await?;
    world.pass(PAUSE).await?;
    kill_region(run, world, RegionId::FIRST);
    world.pass(FAILOVER_TIME + PAUSE).await?;
    if !closes_first {
        close_month(run, world).await?;
    }
    world
        .remove_region(RegionId::FIRST, RegionAction::GiveUp)
        .await?;
    world.pass(PAUSE).await
}

/// Sets all clocks forward until the first month is closed, and notes its invoices.
async fn close_month(run: &Run, world: &mut World) -> Result<(), Violation> {
    let month = Month::of(run.lab.plan.begin);
    world
        .pass(month.end().plus(2 * PAUSE).since(run.lab.true_time()))
        .await?;
    // The step of the clocks ends the time of the requests that are under way.
    run.excuse(PAUSE);
    world.trace_fault(format!("{month} closes"));
    for machine in world.machines.values() {
        machine.clock.set_ahead(
            INVOICE_CLOSE_DELAY
                .as_millis()
                .try_into()
                .expect("some hours"),
        );
    }
    world.pass(PAUSE).await?;
    for account in &run.accounts {
        let read =
            async |at: &Endpoint| match at.service.tenancy().invoice(account.tenant, month).await {
                Ok(Some(invoice)) if invoice.closed => Ok(invoice),
                other => Err(format!("{other:?}")),
            };
        let invoice = world.operate("a closed invoice is read", read).await?;
        account.book.lock().closed.insert(month, invoice);
    }
    Ok(())
}

fn kill_region(run: &Run, world: &mut World, region: RegionId) {
    run.excuse(FAILOVER_TIME);
    world.trace_fault(format!("region {} is killed", region.get()));
    for node in world.nodes_of(region) {
        let keeps = world.keeps();
        world.kill(node, Some(keeps));
    }
}

/// The style `growth`: one region grows to four, the first is removed, and another one is lost and given up. Every
/// third seed has random faults until the first region is gone.
pub(super) async fn growth(run: &Run, world: &mut World) -> Result<(), Violation> {
    let plan = &run.lab.plan;
    let added = plan.all_regions().split_off(1);
    if plan.seed.is_multiple_of(3) {
        run.excuse(Duration::MAX);
        world.schedule(0, Action::Fault);
    }
    // One tenant has copies from the second region on, the other one from the third on, by its plan.
    let mut tenants = run.accounts.each_ref().map(|account| account.tenant);
    tenants.rotate_left(world.dice.random_range(0..2));
    for region in &added {
        world.add_region(*region).await?;
        world.change_tenant(tenants[0], GEO_SYNC).await?;
    }
    world
        .remove_region(RegionId::FIRST, RegionAction::Remove)
        .await?;
    world.heal_regions().await?;
    world.until_records_are_placed().await?;
    // Sessions that are not written get their copies in the background.
    world.pass(3 * PAUSE).await?;
    let lost = *added.choose(&mut world.dice).expect("there are regions");
    kill_region(run, world, lost);
    world.remove_region(lost, RegionAction::GiveUp).await?;
    world.pass(PAUSE).await
}

impl World {
    async fn change_region(
        &mut self,
        region: RegionId,
        act: RegionAction,
        nodes: Option<u16>,
    ) -> Result<(), Violation> {
        let plan = &self.lab.plan;
        let request = RegionRequest {
            region: plan.name_of(region),
            act,
            shards: nodes.map(|_| plan.shards),
            nodes,
        };
        let change = async |at: &Endpoint| at.service.change_region(request.clone()).await;
        self.operate(&format!("{request:?}"), change).await
    }

    async fn until_region(
        &mut self,
        region: RegionId,
        is_done: fn(&MetaState, RegionId) -> bool,
    ) -> Result<(), Violation> {
        self.until_solved("a region joins or leaves", PHASES_TIMEOUT, |world| {
            if world.maps().next().is_none() {
                return Some("no node runs".to_owned());
            }
            let behind = world.maps().find(|map| !is_done(map, region))?;
            Some(format!(
                "region {} is {:?}",
                region.get(),
                behind.phase(region)
            ))
        })
        .await
    }

    async fn add_region(&mut self, region: RegionId) -> Result<(), Violation> {
        let plan = &self.lab.plan;
        let mut nodes: Vec<NodeId> = (1..=plan.regions.iter().sum()).map(NodeId).collect();
        nodes.retain(|node| plan.region_of(*node) == region);
        self.change_region(region, RegionAction::Add, nodes.len().try_into().ok())
            .await?;
        for planned in nodes {
            let (request, port) = (RequestId(self.dice.random()), self.members.next_port());
            let admit = async |at: &Endpoint| {
                at.host
                    .admit_for_test(request, region, address(port), None)
                    .await
            };
            let (node, map) = self.operate("a node is admitted", admit).await?;
            assert_eq!(node, planned, "the plan knows a node's region by its id");
            let machine = Machine::new(&self.lab, node, port);
            raft::host::save_joined_map(&machine.node_files, node, map)
                .expect("an empty disk can be written");
            self.machines.insert(node, machine);
            self.start(node).await?;
        }
        self.until_region(region, MetaState::is_settled).await
    }

    async fn remove_region(
        &mut self,
        region: RegionId,
        act: RegionAction,
    ) -> Result<(), Violation> {
        let nodes = self.nodes_of(region);
        self.members.removals.extend(nodes);
        self.change_region(region, act, None).await?;
        self.until_region(region, MetaState::is_gone).await
    }
}
