//! Each rule of the autoscaler by itself.

mod day;
mod growth;

use super::*;

const POLICY: Policy = Policy {
    min_nodes: 3,
    max_nodes: 30,
    cpu: 600,
    memory: 800,
    disk: 700,
    window: Duration::from_secs(60),
    pause: Duration::from_secs(180),
    min_edges: 1,
    max_edges: 10,
    edge_requests: 1000,
};

fn region(count: u32, usage: Usage) -> Nodes {
    Nodes {
        count,
        usage: vec![usage; count as usize],
        voters: 3,
        shards: 64,
        may_split: false,
        fault: None,
    }
}

fn busy(count: u32, cpu: u32) -> Nodes {
    let usage = Usage {
        cpu,
        ..Usage::default()
    };
    region(count, usage)
}

/// The decision after the region has been like this for a pause.
fn settled(policy: &Policy, nodes: &Nodes) -> Decision {
    let mut pace = Pace::default();
    let first = decide_nodes(policy, nodes, &mut pace, Duration::ZERO);
    assert_eq!(first.wanted, nodes.count, "a new decider waits");
    decide_nodes(policy, nodes, &mut pace, policy.pause)
}

fn wanted(nodes: &Nodes) -> u32 {
    settled(&POLICY, nodes).wanted
}

/// Returns a function that decides at a given second, and remembers.
fn decider() -> impl FnMut(u64, &Nodes) -> u32 {
    let mut pace = Pace::default();
    move |second, nodes| decide_nodes(&POLICY, nodes, &mut pace, Duration::from_secs(second)).wanted
}

#[test]
fn a_step_up_goes_to_what_the_load_needs_and_at_most_doubles() {
    assert_eq!(wanted(&busy(3, 660)), 3);
    assert_eq!(wanted(&busy(3, 670)), 4);
    assert_eq!(wanted(&busy(3, 5000)), 6);
    let decision = settled(&POLICY, &busy(3, 950));
    assert_eq!(decision.wanted, 5);
    assert_eq!(decision.reason, "cpu is at 95% (target 60%)");
}

#[test]
fn a_step_down_is_one_node_and_leaves_room() {
    assert_eq!(wanted(&busy(10, 10)), 9);
    assert_eq!(wanted(&busy(4, 380)), 3);
    assert_eq!(wanted(&busy(4, 390)), 4);
}

#[test]
fn no_steady_load_undoes_a_step() {
    for count in 3..=30_u32 {
        for cpu in (0..=1000).step_by(5) {
            let next = wanted(&busy(count, cpu));
            let then = wanted(&busy(next, cpu * count / next));
            let is_undone = (next > count && then < next) || (next < count && then > next);
            assert!(!is_undone, "{count} at {cpu}: {next}, then {then}");
        }
    }
}

#[test]
fn the_highest_need_wins_and_any_resource_forbids_a_step_down() {
    let usage = |cpu, used| Usage {
        cpu,
        disk: Share { used, fixed: 0 },
        ..Usage::default()
    };
    let decision = settled(&POLICY, &region(6, usage(680, 900)));
    assert_eq!(decision.wanted, 8);
    assert_eq!(decision.cause, Cause::Above(Resource::Disk));
    assert_eq!(wanted(&region(6, usage(10, 600))), 6);
}

#[test]
fn caches_and_files_of_other_programs_ask_for_no_node() {
    let memory = |used, fixed| Usage {
        memory: Share { used, fixed },
        ..Usage::default()
    };
    assert_eq!(wanted(&region(3, memory(910, 900))), 3);
    assert_eq!(wanted(&region(3, memory(900, 500))), 4);
    let disk = |used, fixed| Usage {
        disk: Share { used, fixed },
        ..Usage::default()
    };
    assert_eq!(wanted(&region(4, disk(810, 800))), 3);
    assert_eq!(wanted(&region(4, disk(900, 800))), 8);
}

#[test]
fn voters_and_shards_bound_the_number_as_the_settings_do() {
    let five_voters = |count| Nodes {
        voters: 5,
        ..busy(count, 0)
    };
    assert_eq!(wanted(&busy(3, 0)), 3);
    assert_eq!(wanted(&five_voters(5)), 5);
    assert_eq!(wanted(&five_voters(4)), 5);
    let four_shards = |count| Nodes {
        shards: 4,
        ..busy(count, 1000)
    };
    assert_eq!(wanted(&four_shards(3)), 4);
    assert_eq!(wanted(&four_shards(6)), 6);
    assert_eq!(wanted(&busy(29, 1000)), 30);
    assert_eq!(
        settled(&POLICY, &busy(30, 1000)).reason,
        "cpu is at 100% (target 60%), but 30 is the most (scale.max_nodes)"
    );
}

#[test]
fn shards_double_for_the_nodes_that_a_load_needs_and_for_no_others() {
    let shards = |count, cpu, has_provider| {
        let nodes = Nodes {
            shards: 4,
            may_split: true,
            ..busy(count, cpu)
        };
        shards_for(&POLICY, &settled(&POLICY, &nodes), &nodes, 3, has_provider)
    };
    assert_eq!(shards(3, 700, true), None);
    assert_eq!(shards(3, 1000, true), Some(6));
    assert_eq!(shards(3, 1000, false), None);
    assert_eq!(shards(5, 1000, true), Some(12));
    assert_eq!(shards(5, 1000, false), Some(6));
    assert_eq!(shards(30, 1000, true), Some(48));
    assert_eq!(shards(9, 10, true), None);
    assert_eq!(shards(32, 10, true), None);
}

#[test]
fn idle_nodes_get_shards_to_lead_when_a_leader_is_overloaded() {
    for (min_nodes, has_provider) in [(3, false), (3, true), (12, true)] {
        let policy = Policy {
            min_nodes,
            ..POLICY
        };
        let shards = |shards, cpu| {
            let mut nodes = Nodes {
                shards,
                may_split: true,
                ..busy(12, 40)
            };
            nodes.usage.first_mut().unwrap().cpu = cpu;
            shards_for(&policy, &settled(&policy, &nodes), &nodes, 3, has_provider)
        };
        assert_eq!(shards(3, 900), Some(12), "{min_nodes} {has_provider}");
        assert_eq!((shards(3, 650), shards(12, 900)), (None, None));
    }
}

#[test]
fn a_region_above_the_most_shrinks_unless_its_data_would_not_fit() {
    assert_eq!(wanted(&busy(32, 1000)), 31);
    let full = Usage {
        disk: Share {
            used: 760,
            fixed: 0,
        },
        ..Usage::default()
    };
    assert_eq!(wanted(&region(32, full)), 32);
}

#[test]
fn no_step_is_taken_during_a_fault_or_for_a_window_after_it() {
    let faulty = Nodes {
        fault: Some("node 2 is silent".to_owned()),
        ..busy(3, 1000)
    };
    assert_eq!(
        settled(&POLICY, &faulty).reason,
        "no step while node 2 is silent"
    );
    let mut at = decider();
    assert_eq!(at(0, &busy(3, 1000)), 3);
    assert_eq!(at(1000, &faulty), 3);
    assert_eq!(at(1059, &busy(3, 1000)), 3);
    assert_eq!(at(1060, &busy(3, 1000)), 5);
}

#[test]
fn a_change_is_followed_by_a_pause_and_growth_by_three_before_a_step_down() {
    let mut at = decider();
    assert_eq!(at(0, &busy(3, 1000)), 3);
    assert_eq!(at(1000, &busy(5, 1000)), 5);
    assert_eq!(at(1179, &busy(5, 1000)), 5);
    assert_eq!(at(1180, &busy(5, 1000)), 9);
    assert_eq!(at(1181, &busy(5, 0)), 5);
    assert_eq!(at(1539, &busy(5, 0)), 5);
    assert_eq!(at(1540, &busy(5, 0)), 4);
}

#[test]
fn a_step_down_needs_a_low_load_for_a_whole_pause() {
    let mut at = decider();
    assert_eq!(at(0, &busy(5, 100)), 5);
    assert_eq!(at(170, &busy(5, 600)), 5);
    assert_eq!(at(180, &busy(5, 100)), 5);
    assert_eq!(at(359, &busy(5, 100)), 5);
    assert_eq!(at(360, &busy(5, 100)), 4);
}

#[test]
fn edges_follow_their_requests() {
    let wanted = |count, requests| {
        let edges = Edges {
            count,
            requests,
            fault: None,
        };
        let mut pace = Pace::default();
        let first = decide_edges(&POLICY, &edges, &mut pace, Duration::ZERO);
        assert_eq!(first.wanted, count);
        decide_edges(&POLICY, &edges, &mut pace, POLICY.pause).wanted
    };
    assert_eq!(wanted(0, 0), 1);
    assert_eq!(wanted(1, 0), 1);
    assert_eq!(wanted(2, 2100), 2);
    assert_eq!(wanted(2, 3500), 4);
    assert_eq!(wanted(8, u64::MAX), 10);
    assert_eq!(wanted(4, 100), 3);
}
