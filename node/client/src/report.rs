//! Merges the reports of all nodes into one. For each group, the report with the highest term counts, and among those
//! the leader's own.

use model::status::{ClusterStatus, GroupPlacement, GroupStatus};

/// The name of the meta group. It is not counted as a group that a node leads.
const META: &str = "meta";

/// Merges the reports of several nodes. The nodes, the placement and the region are those of the first report. A region
/// that has more shards in a later report is taken from there.
pub(crate) fn merge(reports: Vec<ClusterStatus>) -> ClusterStatus {
    let mut reports = reports.into_iter();
    let mut whole = reports.next().unwrap_or_default();
    let mut reporters = vec![whole.node; whole.groups.len()];
    for report in reports {
        // Reports of pspd 0.1.0 have neither the format nor the versions.
        whole.format = whole.format.max(report.format);
        for node in whole
            .nodes
            .iter_mut()
            .filter(|node| node.version.is_empty())
        {
            if let Some(known) = report.nodes.iter().find(|other| other.id == node.id) {
                node.version.clone_from(&known.version);
                node.newest_format = known.newest_format;
            }
        }
        for region in &mut whole.regions {
            let mut known = report.regions.iter();
            if let Some(newer) =
                known.find(|it| it.region == region.region && it.shards > region.shards)
            {
                region.clone_from(newer);
            }
        }
        if whole.placement.is_empty() {
            whole.placement = report.placement;
        }
        for group in report.groups {
            let known = whole
                .groups
                .iter()
                .position(|other| other.group == group.group);
            let Some(at) = known else {
                whole.groups.push(group);
                reporters.push(report.node);
                continue;
            };
            if is_better(&group, report.node, &whole.groups[at], reporters[at]) {
                whole.groups[at] = group;
                reporters[at] = report.node;
            }
        }
    }
    whole.shards = whole.own_region().map_or(whole.shards, |it| it.shards);
    // Each node reports only some groups.
    let placement = &whole.placement;
    (whole.groups)
        .sort_by_cached_key(|group| placement.iter().position(|it| it.group == group.group));
    let reported = whole.groups.iter().map(|it| (&it.group, it.leader));
    let leaders: Vec<u64> = reported
        .chain(unreported(&whole).map(|it| (&it.group, it.leader)))
        .filter_map(|(group, leader)| leader.filter(|_| group != META))
        .collect();
    for node in &mut whole.nodes {
        let led = leaders.iter().filter(|leader| **leader == node.id);
        node.leads = led.map(|_| 1).sum();
    }
    whole
}

/// The groups of which no node with a replica has reported.
pub fn unreported(whole: &ClusterStatus) -> impl Iterator<Item = &GroupPlacement> {
    let placed = whole.placement.iter();
    placed.filter(|placed| whole.groups.iter().all(|it| it.group != placed.group))
}

/// Compares two reports: by term, then whether it is the leader's own, then by the last index.
fn is_better(new: &GroupStatus, from: u64, old: &GroupStatus, reporter: u64) -> bool {
    let rank =
        |group: &GroupStatus, from| (group.term, group.leader == Some(from), group.last_index);
    rank(new, from) > rank(old, reporter)
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::status::{NodeStatus, RegionStatus};

    fn report(node: u64, term: u64, leader: Option<u64>) -> ClusterStatus {
        let group = GroupStatus {
            group: "r0-s0".into(),
            term,
            leader,
            ..GroupStatus::default()
        };
        let nodes = [1, 2].map(|id| NodeStatus {
            id,
            ..NodeStatus::default()
        });
        ClusterStatus {
            node,
            nodes: nodes.to_vec(),
            groups: vec![group],
            ..ClusterStatus::default()
        }
    }

    #[test]
    fn versions_missing_in_the_first_report_come_from_the_others() {
        let mut newer = report(2, 3, None);
        newer.format = 6;
        newer.nodes[1].version = "0.2.0".to_owned();
        let whole = merge(vec![report(1, 3, None), newer]);
        assert_eq!(
            (whole.format, whole.nodes[1].version.as_str()),
            (6, "0.2.0")
        );
    }

    #[test]
    fn a_region_has_the_most_shards_that_any_node_knows_of() {
        let reports = [(1, 3), (2, 5), (3, 4)].map(|(node, shards)| ClusterStatus {
            regions: vec![RegionStatus {
                shards,
                ..RegionStatus::default()
            }],
            ..report(node, 1, None)
        });
        let whole = merge(reports.to_vec());
        assert_eq!((whole.shards, whole.regions[0].shards), (5, 5));
    }

    #[test]
    fn the_highest_term_wins_and_then_the_leaders_own_report() {
        let whole = merge(vec![report(1, 3, Some(1)), report(2, 4, Some(2))]);
        assert_eq!((whole.groups[0].term, whole.groups[0].leader), (4, Some(2)));
        assert_eq!(
            whole
                .nodes
                .iter()
                .map(|node| node.leads)
                .collect::<Vec<_>>(),
            [0, 1]
        );
        let whole = merge(vec![report(1, 4, None), report(2, 4, Some(2))]);
        assert_eq!(whole.groups[0].leader, Some(2));
    }
}
