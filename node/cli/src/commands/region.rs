//! `pspd region`: changes the state of a region, and shows all regions as their own nodes see them.
//!
//! The distance between two regions is the shortest round trip that any of their nodes has measured, because longer
//! ones include delays within a node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::admin::{ReplicasChanged, ReplicasInput};
use futures::future::join_all;
use http::Method;
use model::status::{ClusterStatus, RegionAction, RegionRequest, RegionsReport, ReplicationLag};
use serde::Serialize;
use tokio::time::{Instant, sleep, timeout_at};

use super::output::Output;
use super::status_tables::replicas_text;
use super::table::Table;
use client::{CLUSTER, Call, Http, collect_reports, reports};
use environment::console;
use environment::exit::{Exit, OrProblem as _, Problem};

/// How long to wait until most nodes see the new state of a region, and how often to check.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long the nodes of a region have to answer before the region may be declared lost.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// A region, for `pspd region status`.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
struct Region {
    region: u16,
    name: String,
    shards: u16,
    /// The number of replicas that each shard should have; zero if no node knows.
    replicas: u16,
    /// The fewest replicas that a shard has.
    fewest_replicas: usize,
    /// Its state: `well`, `lost`, `returning` or `evacuated`.
    standing: String,
    /// How far other regions are behind it, by their names. Only its own nodes know.
    following: BTreeMap<String, ReplicationLag>,
    /// The number of conflicts of sessions that live here, by the names of their tenants.
    conflicts: BTreeMap<String, u64>,
    /// Milliseconds since one of its nodes last renewed the lease. `None` if no node has it, or no tenant uses
    /// automatic failover.
    lease_millis: Option<u64>,
    /// Its nodes.
    nodes: BTreeSet<u64>,
    /// The nodes that answered.
    answered: BTreeSet<u64>,
    /// The number of shards that its nodes lead.
    led: u16,
    /// The number of sessions that live in it, by their birth region.
    sessions: BTreeMap<String, u64>,
    /// The number of sessions that have left it, by the region where they live now.
    left: BTreeMap<String, u64>,
    /// Round trips to other regions in microseconds, by name.
    round_trips_micros: BTreeMap<String, u64>,
}

/// The state of a region, as most nodes see it. Nodes that are cut off see an old state.
fn standing(reports: &[ClusterStatus], region: u16) -> String {
    let mut views: BTreeMap<&str, usize> = BTreeMap::new();
    let all = reports.iter().flat_map(|report| &report.regions);
    for it in all.filter(|it| it.region == region) {
        *views.entry(&it.standing).or_default() += 1;
    }
    let most = views.into_iter().max_by_key(|(_, nodes)| *nodes);
    most.map_or_else(String::new, |(standing, _)| standing.to_owned())
}

/// Combines the reports of nodes into one entry for each region.
fn regions(reports: &[ClusterStatus]) -> Vec<Region> {
    let mut found: BTreeMap<u16, Region> = BTreeMap::new();
    for report in reports {
        let names: BTreeMap<u16, &str> = report
            .regions
            .iter()
            .map(|it| (it.region, it.name.as_str()))
            .collect();
        for it in &report.regions {
            let region = found.entry(it.region).or_default();
            (region.region, region.shards) = (it.region, it.shards);
            region.name.clone_from(&it.name);
        }
        for node in &report.nodes {
            found.entry(node.region).or_default().nodes.insert(node.id);
        }
        // A region's own nodes know best, and any other node will do.
        for region in found.values_mut() {
            let replicas = report.wanted_replicas(region.region);
            if region.replicas == 0 || replicas > 0 && region.region == report.region {
                region.replicas = replicas;
                region.fewest_replicas = report.fewest_replicas(region.region);
            }
        }
        let own = found.entry(report.region).or_default();
        own.answered.insert(report.node);
        let leads = report
            .groups
            .iter()
            .filter(|group| group.is_shard() && group.leader == Some(report.node));
        let leads = u16::try_from(leads.count()).unwrap_or(u16::MAX);
        own.led = own.led.saturating_add(leads);
        for node in report.nodes.iter().filter(|it| it.region != report.region) {
            if let (Some(micros), Some(name)) = (node.rtt_micros, names.get(&node.region)) {
                let known = own.round_trips_micros.entry((*name).to_owned());
                let shortest = known.or_insert(micros);
                *shortest = micros.min(*shortest);
            }
        }
    }
    for region in found.values_mut() {
        region.standing = standing(reports, region.region);
    }
    found.into_values().collect()
}

fn table(regions: &[Region]) -> String {
    let heads = [
        "REGION",
        "NAME",
        "STANDING",
        "NODES",
        "ANSWERED",
        "SHARDS",
        "REPLICAS",
        "LED",
        "SESSIONS BORN IN",
        "LEFT FOR",
        "ROUND TRIPS MS",
        "BEHIND IT",
        "LEASE",
        "CONFLICTS",
    ];
    let mut table = Table::new(heads);
    for region in regions {
        let trips = region.round_trips_micros.iter();
        let trips = trips.map(|(name, micros)| format!("{name} {}", micros / 1000));

        table.row([
            region.region.to_string(),
            region.name.clone(),
            region.standing.clone(),
            region.nodes.len().to_string(),
            region.answered.len().to_string(),
            region.shards.to_string(),
            replicas_text(region.fewest_replicas, region.replicas),
            region.led.to_string(),
            format_counts(&region.sessions),
            format_counts(&region.left),
            listed(trips),
            behind(region),
            match region.lease_millis {
                Some(millis) => format!("{} s", millis / 1000),
                None => "-".to_owned(),
            },
            format_counts(&region.conflicts),
        ]);
    }
    table.text()
}

/// Adds what each node reports about the shards that it leads: the numbers of sessions and conflicts, how far other
/// regions are behind, and the lease.
async fn count(servers: &Http, reports: &[ClusterStatus], regions: &mut [Region]) {
    for report in reports {
        let own = report.nodes.iter().find(|node| node.id == report.node);
        let Some(own) = own else { continue };
        let call = Call::new(Method::GET, "/admin/v1/regions");
        let Ok(answer) = servers.call_server(&own.admin, &call).await else {
            continue;
        };
        let Ok(homes) = serde_json::from_slice::<RegionsReport>(&answer) else {
            continue;
        };
        let region = regions.iter_mut().find(|it| it.region == report.region);
        let Some(region) = region else { continue };
        for (name, follows) in homes.following {
            let sum = region.following.entry(name).or_default();
            sum.backlog = sum.backlog.saturating_add(follows.backlog);
            sum.lag_millis = sum.lag_millis.max(follows.lag_millis);
        }
        let leases = homes.lease_millis.into_iter();
        region.lease_millis = leases.chain(region.lease_millis).min();
        for (sum, part) in [
            (&mut region.sessions, homes.sessions),
            (&mut region.left, homes.left),
            (&mut region.conflicts, homes.conflicts),
        ] {
            for (name, count) in part {
                *sum.entry(name).or_default() += count;
            }
        }
    }
}

/// The changes and seconds by which other regions are behind.
fn behind(region: &Region) -> String {
    if region.answered.is_empty() {
        return "unknown".to_owned();
    }
    let rows = region.following.iter().map(|(name, it)| {
        let seconds = it.lag_millis / 1000;
        format!("{name} {} ({seconds} s)", it.backlog)
    });
    listed(rows)
}

/// Fails if any node of the region answers this command, or is reachable for the node that is asked. Such a region must
/// not be declared lost.
pub(super) async fn check_unreachable(servers: &Http, region: &str) -> Result<(), Problem> {
    let call = Call::new(Method::GET, CLUSTER);
    let cluster: ClusterStatus = serde_json::from_slice(&servers.call(&call).await?)
        .or_problem(Exit::Failed, || "the answer is not JSON")?;
    let named = cluster.regions.iter().find(|it| it.name == region);
    let nodes = cluster.nodes.iter();
    let nodes = nodes.filter(|node| named.is_some_and(|it| it.region == node.region));
    let end = Instant::now() + ANSWER_TIMEOUT;
    let answers = nodes.map(async |node| {
        let answer = timeout_at(end, servers.call_server(&node.admin, &call)).await;
        let answer = answer.ok().and_then(Result::ok).unwrap_or_default();
        // From here, the address may belong to another machine.
        let is_its_own = |it: ClusterStatus| it.node == node.id;
        node.reachable || serde_json::from_slice(&answer).is_ok_and(is_its_own)
    });
    let answered = join_all(answers).await.into_iter().filter(|it| *it).count();
    match answered {
        0 => Ok(()),
        _ => {
            let text = format!(
                "{answered} of the nodes of {region} answer: it may serve clients, and what they write there would become conflicts"
            );
            let hint = "`pspd region evacuate` moves its sessions without a loss; --force declares it lost all the same";
            Err(Problem::new(Exit::Refused, text).hint(hint))
        }
    }
}

/// Fails if no node could join the cluster without this region.
pub(super) async fn check_authority_stays(servers: &Http, region: &str) -> Result<(), Problem> {
    let admitting: Vec<_> = reports(servers)
        .await?
        .into_iter()
        .filter(|node| node.may_admit)
        .collect();
    let is_there = |node: &ClusterStatus| {
        node.regions
            .iter()
            .any(|own| own.region == node.region && own.name == region)
    };
    if admitting.is_empty() || !admitting.iter().all(is_there) {
        return Ok(());
    }
    let text =
        format!("only nodes of {region} have `ca.key`: without it, no node can join or be rebuilt");
    Err(Problem::new(Exit::Refused, text)
        .hint("copy it into `secrets.identity` of a node of another region, and restart that node"))
}

/// `pspd region failover|evacuate|return|serve`.
pub(super) async fn change(
    servers: &Http,
    region: String,
    act: RegionAction,
    output: Output,
) -> Result<(), Problem> {
    let body = RegionRequest {
        region: region.clone(),
        act,
        shards: None,
        nodes: None,
    };
    let call = Call::new(Method::POST, "/admin/v1/regions").json(&body);
    servers.call(&call).await?;
    if act == RegionAction::Serve {
        console::note(&format!(
            "warning: until {region} reaches the other regions, it accepts keys that were revoked there and tenants that were suspended there"
        ));
    }
    if matches!(act, RegionAction::Remove | RegionAction::GiveUp) {
        console::note(&format!(
            "{region} is being removed. It is gone when `pspd region status` no longer lists it"
        ));
    }
    let end = Instant::now() + CHANGE_TIMEOUT;
    // The other nodes see the change a moment later.
    while Instant::now() < end {
        if let Ok(Ok((reports, _))) = timeout_at(end, collect_reports(servers)).await {
            let named = regions(&reports).into_iter().find(|it| it.name == region);
            if named.is_none_or(|it| has_state(act, &it.standing)) {
                break;
            }
        }
        sleep(POLL_INTERVAL).await;
    }
    status(servers, output).await
}

/// `pspd region replicas`.
pub(super) async fn set_replicas(
    servers: &Http,
    region: String,
    replicas: u16,
    output: Option<Output>,
) -> Result<(), Problem> {
    let body = ReplicasInput { region, replicas };
    let call = Call::new(Method::POST, "/admin/v1/regions/replicas").json(&body);
    let changed: ReplicasChanged = serde_json::from_slice(&servers.call(&call).await?)
        .or_problem(Exit::Failed, || "the answer is not JSON")?;
    let ReplicasChanged { region, nodes, .. } = &changed;
    console::note(&if *nodes < usize::from(replicas) {
        format!(
            "region {region} gets {replicas} replicas once it has as many nodes: it has {nodes}"
        )
    } else {
        format!("region {region} gets {replicas} replicas: `pspd cluster status` shows the moves")
    });
    super::output::if_asked(&api::to_json(&changed), output)
}

/// Whether a region has the state that the command asked for.
fn has_state(act: RegionAction, standing: &str) -> bool {
    match act {
        RegionAction::Failover => matches!(standing, "lost" | "returning"),
        RegionAction::Evacuate => standing == "evacuated",
        RegionAction::Return => standing != "evacuated",
        RegionAction::Remove => standing == "leaving",
        RegionAction::Serve | RegionAction::Add | RegionAction::GiveUp => true,
    }
}

/// Adds a region, and prints its number.
pub(super) async fn add(
    servers: &Http,
    region: String,
    shards: u16,
    nodes: u16,
    output: Option<Output>,
) -> Result<(), Problem> {
    let body = RegionRequest {
        region: region.clone(),
        act: RegionAction::Add,
        shards: Some(shards),
        nodes: Some(nodes),
    };
    servers
        .call(&Call::new(Method::POST, "/admin/v1/regions").json(&body))
        .await?;
    // `--timeout` ends the wait.
    let number = loop {
        if let Some(added) = regions(&collect_reports(servers).await?.0)
            .into_iter()
            .find(|known| known.name == region)
        {
            break added.region;
        }
        sleep(POLL_INTERVAL).await;
    };
    console::note(&format!(
        "{region} waits for its first nodes ({nodes}): join them with cluster.region = {number} and a token of `pspd node join-token --region {number} --uses {nodes}`"
    ));
    match output {
        Some(_) => super::output::if_asked(
            &serde_json::json!({"region": number, "name": region}),
            output,
        ),
        None => super::output::print(&number.to_string()),
    }
}

fn format_counts(counts: &BTreeMap<String, u64>) -> String {
    listed(counts.iter().map(|(name, count)| format!("{name} {count}")))
}

/// A cell with these items, or a dash if there are none.
fn listed(items: impl Iterator<Item = String>) -> String {
    let items: Vec<String> = items.collect();
    if items.is_empty() {
        return "-".to_owned();
    }
    items.join(", ")
}

/// `pspd region status`.
pub(super) async fn status(servers: &Http, output: Output) -> Result<(), Problem> {
    let reports = reports(servers).await?;
    let mut regions = regions(&reports);
    count(servers, &reports, &mut regions).await;
    let text = match output {
        Output::Table => table(&regions),
        Output::Json => serde_json::json!({ "regions": regions }).to_string(),
    };
    super::output::print(&text)
}

#[cfg(test)]
mod tests {
    use model::status::{GroupStatus, NodeStatus, RegionStatus};

    use super::*;

    fn report(node: u64, rtt: [Option<u64>; 3]) -> ClusterStatus {
        let region = |region: u16, name: &str| RegionStatus {
            region,
            name: name.to_owned(),
            shards: 1,
            replicas: 3,
            standing: "well".to_owned(),
            ..RegionStatus::default()
        };
        let nodes = rtt.into_iter().zip([(1, 0), (2, 0), (3, 1)]);
        ClusterStatus {
            node,
            region: u16::from(node == 3),
            regions: vec![region(0, "eu"), region(1, "us")],
            nodes: nodes
                .map(|(rtt_micros, (id, region))| NodeStatus {
                    id,
                    region,
                    rtt_micros,
                    ..NodeStatus::default()
                })
                .collect(),
            groups: vec![GroupStatus {
                group: "r0-s0".to_owned(),
                leader: Some(2),
                ..GroupStatus::default()
            }],
            ..ClusterStatus::default()
        }
    }

    #[test]
    fn the_reports_of_its_nodes_describe_a_region() {
        // Node 3, the other region's only one, does not answer.
        let reports = [
            report(1, [None, Some(200), Some(81_000)]),
            report(2, [Some(200), None, Some(80_000)]),
        ];
        let [eu, us] = &regions(&reports)[..] else {
            panic!("two regions")
        };
        assert_eq!((eu.nodes.len(), eu.answered.len(), eu.led), (2, 2, 1));
        assert_eq!(
            eu.round_trips_micros,
            BTreeMap::from([("us".to_owned(), 80_000)])
        );
        assert_eq!((us.nodes.len(), us.answered.len(), us.led), (1, 0, 0));
        assert!(table(&regions(&reports)).contains("us 80"));
    }
}
