//! The region as the deciding node sees it: its nodes by their part in scaling, and what forbids a step.

use std::collections::BTreeMap;

use model::format::Format;
use model::rebalance::REPLICAS;
use model::scale::{Edges, Nodes, Share, Usage};
use model::status::{ClusterStatus, GroupPlacement, NodeStatus};
use tokio::time::Instant;

use super::Load;

/// One look at the region.
#[derive(Clone, Debug, Default)]
pub(super) struct Survey {
    /// The node that decides.
    pub(super) decider: u64,
    /// When the region was like this.
    pub(super) taken: Option<Instant>,
    /// The region's name.
    pub(super) region: String,
    /// The region's number.
    pub(super) region_number: u16,
    /// The number of shards with which it was founded.
    pub(super) founded_shards: u16,
    /// The number of shards up to which it splits anyway.
    pub(super) wanted_shards: u16,
    /// The nodes that store sessions, without `lost` and `retiring`.
    pub(super) in_service: Vec<NodeStatus>,
    /// Nodes that are lost, and whose replicas have been replaced.
    pub(super) lost: Vec<NodeStatus>,
    pub(super) retiring: Option<Retiring>,
    /// Something is broken. Unlike the other faults in `nodes`, it is no part of a step.
    pub(super) failure: Option<String>,
    pub(super) nodes: Nodes,
    pub(super) edges: Edges,
}

/// A node that the autoscaler drains.
#[derive(Clone, Debug)]
pub(super) struct Retiring {
    pub(super) node: NodeStatus,
    /// Groups that it still leads, has a replica of, or is meant to have one of.
    pub(super) groups: usize,
}

impl Survey {
    pub(super) fn new(status: &ClusterStatus, loads: &BTreeMap<u64, Load>) -> Self {
        let prefix = format!("r{}-", status.region);
        let is_own = |it: &&GroupPlacement| {
            it.group == "meta" || it.group.starts_with("records-") || it.group.starts_with(&prefix)
        };
        let groups: Vec<_> = status.placement.iter().filter(is_own).collect();
        let held_by = |node: &NodeStatus| {
            let holds = |it: &&&GroupPlacement| {
                it.replicas.contains(&node.id)
                    || it.target_replicas.contains(&node.id)
                    || it.leader == Some(node.id)
            };
            groups.iter().filter(holds).count()
        };
        let region = status.own_region();
        let mut survey = Self {
            decider: status.node,
            taken: Some(Instant::now()),
            region: region.map(|it| it.name.clone()).unwrap_or_default(),
            region_number: status.region,
            founded_shards: region.map_or(0, |it| it.founded_shards),
            wanted_shards: region.map_or(0, |it| it.wanted_shards),
            ..Self::default()
        };
        let mut edges = Vec::new();
        for node in status.nodes.iter().filter(|it| it.region == status.region) {
            // A node that has just sent its report is not silent, although its last probe was late.
            let reachable = node.reachable || loads.contains_key(&node.id);
            let node = NodeStatus {
                reachable,
                ..node.clone()
            };
            if node.role == "edge" {
                // Edges that have stopped stay in the cluster until they are removed.
                edges.extend((node.reachable && node.phase == "active").then_some(node));
            } else if node.lost && node.phase != "retiring" && held_by(&node) == 0 {
                survey.lost.push(node);
            } else if node.phase == "retiring" && survey.retiring.is_none() {
                let groups = held_by(&node);
                survey.retiring = Some(Retiring { node, groups });
            } else {
                survey.in_service.push(node);
            }
        }
        survey.failure = failure(status, &survey.in_service);
        let shards = groups.iter().filter(|it| it.is_shard());
        let voters = shards.map(|it| it.target_replicas.len()).max();
        // A region of one node may stay so. One that was given more than the usual replicas needs nodes for them.
        let replicas = usize::from(status.wanted_replicas(status.region));
        let voters = voters.max(Some(replicas).filter(|replicas| *replicas > REPLICAS));
        let reported = |node: &NodeStatus| loads.get(&node.id);
        let stores = &survey.in_service;
        survey.nodes = Nodes {
            count: count(stores.iter().filter(|it| it.phase != "leaving").count()),
            usage: stores.iter().filter_map(reported).map(usage).collect(),
            voters: count(voters.unwrap_or(0)),
            shards: status.shards.into(),
            may_split: status.format >= Format::SPLITS.0,
            fault: (survey.failure.clone())
                .or_else(|| change(status, stores, &groups))
                .or_else(|| missing_report(stores, loads)),
        };
        let requests = edges.iter().filter_map(reported).map(|it| it.requests);
        survey.edges = Edges {
            count: count(edges.len()),
            requests: requests.fold(0, u64::saturating_add),
            fault: (survey.failure.clone()).or_else(|| missing_report(&edges, loads)),
        };
        survey
    }
}

pub(super) fn count(length: usize) -> u32 {
    u32::try_from(length).unwrap_or(u32::MAX)
}

fn usage(load: &Load) -> Usage {
    Usage {
        cpu: load.cpu,
        memory: Share {
            used: load.memory,
            fixed: load.memory_fixed,
        },
        disk: Share {
            used: load.disk,
            fixed: load.disk_fixed,
        },
    }
}

fn failure(status: &ClusterStatus, stores: &[NodeStatus]) -> Option<String> {
    // The loss of another region is no reason to wait: this one takes its load.
    let mut regions = status
        .regions
        .iter()
        .filter(|it| it.region == status.region);
    if let Some(it) = regions.find(|it| matches!(it.standing.as_str(), "lost" | "returning")) {
        return Some(format!("region {} is {}", it.name, it.standing));
    }
    let mut stores = stores.iter();
    let silent = stores.find(|it| !it.reachable && it.phase != "leaving")?;
    Some(format!("node {} is silent and not replaced", silent.id))
}

/// What is changing in the region.
fn change(
    status: &ClusterStatus,
    stores: &[NodeStatus],
    groups: &[&GroupPlacement],
) -> Option<String> {
    if let Some(node) = stores.iter().find(|it| it.phase != "active") {
        return Some(format!("node {} is {}", node.id, node.phase));
    }
    if status.format < Format::TARGETS.0 {
        return Some("the cluster writes a format in which replicas do not move".to_owned());
    }
    if groups.iter().any(|it| it.is_moving()) {
        return Some("replicas are moving".to_owned());
    }
    let leaderless = groups.iter().find(|it| it.leader.is_none())?;
    Some(format!("group {} has no leader", leaderless.group))
}

fn missing_report(nodes: &[NodeStatus], loads: &BTreeMap<u64, Load>) -> Option<String> {
    let node = nodes.iter().find(|it| !loads.contains_key(&it.id))?;
    Some(format!("node {} reports no load", node.id))
}
