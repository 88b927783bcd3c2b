//! A region for tests, and the faults that a survey finds in it.

mod exec;
mod kubernetes;
mod steps;

use model::format::Format;
use model::status::{ClusterStatus, GroupPlacement, NodeStatus, RegionStatus};

use super::*;

fn node(id: u64) -> NodeStatus {
    NodeStatus {
        id,
        peer: format!("psp-{}.psp-peers:7500", id - 1),
        region: 1,
        phase: "active".to_owned(),
        role: "store".to_owned(),
        reachable: true,
        ..NodeStatus::default()
    }
}

fn shard(number: u16, replicas: [u64; 3]) -> GroupPlacement {
    GroupPlacement {
        group: format!("r1-s{number}"),
        replicas: replicas.to_vec(),
        leader: Some(replicas[0]),
        target_replicas: replicas.to_vec(),
        target_leader: Some(replicas[0]),
    }
}

/// A healthy region. Its first shard is on the first three nodes, and its second on the last three.
fn region(nodes: u64) -> ClusterStatus {
    ClusterStatus {
        node: 1,
        region: 1,
        shards: 16,
        format: Format::TARGETS.0,
        regions: vec![RegionStatus {
            region: 1,
            name: "eu".to_owned(),
            standing: "well".to_owned(),
            ..RegionStatus::default()
        }],
        nodes: (1..=nodes).map(node).collect(),
        placement: vec![shard(0, [1, 2, 3]), shard(1, [nodes - 2, nodes - 1, nodes])],
        ..ClusterStatus::default()
    }
}

/// A survey in which each node that answers has this share of its processors in use, and as many requests.
fn survey(status: &ClusterStatus, cpu: u32) -> Survey {
    let load = Load {
        cpu,
        requests: cpu.into(),
        ..Load::default()
    };
    let answering = status.nodes.iter().filter(|it| it.reachable);
    Survey::new(status, &answering.map(|it| (it.id, load)).collect())
}

/// Node 5 of five has given all away.
fn drained() -> ClusterStatus {
    let mut status = region(4);
    status.nodes.push(NodeStatus {
        phase: "retiring".to_owned(),
        ..node(5)
    });
    status
}

fn fault_after(change: impl FnOnce(&mut ClusterStatus)) -> String {
    let mut status = region(4);
    change(&mut status);
    survey(&status, 0).nodes.fault.unwrap_or_default()
}

#[test]
fn the_loss_of_another_region_is_no_fault() {
    let lost = RegionStatus {
        region: 2,
        standing: "lost".to_owned(),
        ..RegionStatus::default()
    };
    assert_eq!(fault_after(|status| status.regions.push(lost)), "");
}

#[test]
fn each_fault_is_named() {
    assert_eq!(fault_after(|_| ()), "");
    assert_eq!(
        fault_after(|it| (it.nodes[3].reachable, it.nodes[3].lost) = (false, true)),
        "node 4 is silent and not replaced"
    );
    assert_eq!(
        fault_after(|it| it.placement[1].leader = None),
        "group r1-s1 has no leader"
    );
    assert_eq!(
        fault_after(|it| it.placement[0].target_replicas = vec![1, 2, 4]),
        "replicas are moving"
    );
    assert_eq!(
        fault_after(|it| "lost".clone_into(&mut it.regions[0].standing)),
        "region eu is lost"
    );
    for phase in ["draining", "leaving"] {
        let fault = fault_after(|it| phase.clone_into(&mut it.nodes[1].phase));
        assert_eq!(fault, format!("node 2 is {phase}"));
    }
    assert!(fault_after(|it| it.format -= 1).contains("format"));
    let unreported = Survey::new(&region(3), &BTreeMap::new()).nodes.fault;
    assert_eq!(unreported.as_deref(), Some("node 1 reports no load"));
}

#[test]
fn replaced_nodes_silent_edges_and_other_regions_are_no_faults_and_do_not_count() {
    let mut status = region(3);
    let silent = |id| NodeStatus {
        reachable: false,
        ..node(id)
    };
    status.nodes.extend((4..=6).map(silent));
    status.nodes[3].lost = true;
    "edge".clone_into(&mut status.nodes[4].role);
    status.nodes[5].region = 10;
    status.placement.push(GroupPlacement {
        group: "r10-s0".to_owned(),
        ..GroupPlacement::default()
    });
    let survey = survey(&status, 0);
    assert_eq!((survey.nodes.count, survey.nodes.fault), (3, None));
    assert_eq!((survey.edges.count, survey.edges.fault), (0, None));
    assert_eq!((survey.lost.len(), survey.nodes.voters), (1, 3));
}

#[test]
fn a_node_that_sends_its_report_is_not_silent() {
    let mut status = region(3);
    let loads = (1..=3).map(|id| (id, Load::default())).collect();
    status.nodes[1].reachable = false;
    assert_eq!(Survey::new(&status, &loads).failure, None);
}
