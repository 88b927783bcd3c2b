//! Checks where the replicas of a region are: that all moves have ended, that each group has one set of three voters,
//! that replicas and leaders are spread evenly, and that no node keeps a replica which has moved away.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use model::rebalance::REPLICAS;
use model::status::{ClusterStatus, GroupPlacement};
use tokio::time::{Instant, interval};

use super::replicas;
use crate::target::Target;

/// Time from one check to the next.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// What is demanded of a region's placement. Each demand includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Demand {
    /// Nothing moves. Each group has three voters among the nodes, and its leader and all nodes name the same ones.
    Settled,
    /// The numbers of shards that the nodes have differ by one at most, and so do the numbers of those that they lead.
    Even,
    /// No node has another replica of a shard.
    Tidy,
}

/// Waits until the nodes of `target` meet a demand. Returns how long it took.
///
/// # Errors
/// What is not met when `limit` is over.
pub async fn until(target: &Target, demand: Demand, limit: Duration) -> Result<Duration, String> {
    let began = Instant::now();
    let mut period = interval(CHECK_INTERVAL);
    loop {
        period.tick().await;
        match check(target, demand).await {
            Ok(()) => return Ok(began.elapsed()),
            Err(why) if began.elapsed() >= limit => return Err(format!("after {limit:?}: {why}")),
            Err(_not_yet) => {}
        }
    }
}

async fn check(target: &Target, demand: Demand) -> Result<(), String> {
    let asked = (0..target.nodes.len()).map(|position| target.status(position));
    let views: Option<Vec<ClusterStatus>> = join_all(asked).await.into_iter().collect();
    let views = views.ok_or("a node does not answer")?;
    settled(&views)?;
    if demand >= Demand::Even {
        even(&views)?;
    }
    if demand < Demand::Tidy {
        return Ok(());
    }
    for (node, view) in target.nodes.iter().zip(&views) {
        let hashes = replicas::ask(target, &node.admin).await;
        let hashes = hashes.ok_or("a node does not return its hashes")?;
        for shard in view.placement.iter().filter(|it| it.is_shard()) {
            let has = hashes.groups.iter().any(|it| it.group == shard.group);
            if has != shard.replicas.contains(&view.node) {
                return Err(format!(
                    "node id {} has a replica: {has}; {shard:?}",
                    view.node
                ));
            }
        }
    }
    Ok(())
}

fn settled(views: &[ClusterStatus]) -> Result<(), String> {
    let first = views.first().ok_or("there are no nodes")?;
    let nodes: BTreeSet<u64> = views.iter().map(|view| view.node).collect();
    // The shards, the directory and the meta group.
    if first.placement.len() != usize::from(first.shards) + 2 {
        return Err(format!("groups are missing: {:?}", first.placement));
    }
    if let Some(other) = views.iter().find(|it| it.placement != first.placement) {
        return Err(format!(
            "two views: {:?} and {:?}",
            first.placement, other.placement
        ));
    }
    for group in &first.placement {
        let is_here = group.replicas.iter().all(|node| nodes.contains(node));
        if group.is_moving() || group.replicas.len() != REPLICAS || !is_here {
            return Err(format!("not on three of {nodes:?}: {group:?}"));
        }
        let leader = views.iter().find(|view| Some(view.node) == group.leader);
        let own = leader.and_then(|view| view.groups.iter().find(|it| it.group == group.group));
        let members = own.iter().flat_map(|own| &own.replicas);
        // Only the meta group and the directory keep learners.
        let counted = members.filter(|it| group.is_shard() || it.role == "voter");
        let counted: BTreeSet<u64> = counted.map(|it| it.node).collect();
        if !counted.iter().eq(&group.replicas) {
            return Err(format!("its leader has the members {counted:?}: {group:?}"));
        }
    }
    Ok(())
}

fn even(views: &[ClusterStatus]) -> Result<(), String> {
    let spread = |what: &str, has: fn(&GroupPlacement, u64) -> bool| {
        let count = |view: &ClusterStatus| {
            let shards = view.placement.iter().filter(|it| it.is_shard());
            shards.filter(|it| has(it, view.node)).count()
        };
        let counts: Vec<usize> = views.iter().map(count).collect();
        match (counts.iter().min(), counts.iter().max()) {
            (Some(least), Some(most)) if most - least <= 1 => Ok(()),
            _ => Err(format!("the nodes have {counts:?} {what}")),
        }
    };
    spread("replicas", |shard, node| shard.replicas.contains(&node))?;
    spread("leaderships", |shard, node| shard.leader == Some(node))
}

#[cfg(test)]
mod tests {
    use model::status::{GroupStatus, ReplicaStatus};

    use super::*;

    /// The views of four nodes, with two shards on these voters. The first voter of each leads.
    fn views(shards: [[u64; 3]; 2]) -> Vec<ClusterStatus> {
        let names = ["meta", "r1-directory", "r1-s0", "r1-s1"];
        let groups = names
            .into_iter()
            .zip([[1, 2, 3], [1, 2, 3], shards[0], shards[1]]);
        let voter = |node| ReplicaStatus {
            node,
            role: "voter".to_owned(),
            ..ReplicaStatus::default()
        };
        let mut view = ClusterStatus {
            shards: 2,
            ..ClusterStatus::default()
        };
        for (name, voters) in groups {
            view.placement.push(GroupPlacement {
                group: name.to_owned(),
                replicas: voters.to_vec(),
                leader: Some(voters[0]),
                target_replicas: voters.to_vec(),
                target_leader: None,
            });
            view.groups.push(GroupStatus {
                group: name.to_owned(),
                replicas: voters.map(voter).to_vec(),
                ..GroupStatus::default()
            });
        }
        (1..=4)
            .map(|node| ClusterStatus {
                node,
                ..view.clone()
            })
            .collect()
    }

    #[test]
    fn other_voters_at_a_leader_or_on_an_absent_node_are_not_settled() {
        let mut views = views([[1, 2, 3], [2, 3, 4]]);
        assert_eq!(settled(&views), Ok(()));
        assert!(settled(&views[..3]).is_err());
        views[1].groups[3].replicas[2].node = 1;
        assert!(settled(&views).is_err());
    }

    #[test]
    fn a_node_with_two_replicas_or_leaderships_more_than_another_is_not_even() {
        assert_eq!(even(&views([[1, 2, 3], [2, 3, 4]])), Ok(()));
        let found = even(&views([[1, 2, 3], [1, 2, 3]]));
        assert_eq!(
            found,
            Err("the nodes have [2, 2, 2, 0] replicas".to_owned())
        );
        let found = even(&views([[1, 2, 3], [1, 3, 4]]));
        assert_eq!(
            found,
            Err("the nodes have [2, 0, 0, 0] leaderships".to_owned())
        );
    }
}
