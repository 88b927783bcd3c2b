//! What a leader knows of its group's members, for the steps of `placement.rs` and `copies.rs`.

use std::collections::BTreeSet;

use model::id::NodeId;
use model::rebalance::GroupView;
use openraft::async_runtime::watch::WatchReceiver;

use super::peers::PeerTable;
use crate::replica::Replica;

/// Entries that a replica may lack and still count as caught up.
const MAX_LAG: u64 = 64;

/// What the next step of a group that this node leads depends on.
pub(super) fn view(peers: &PeerTable, replica: &Replica) -> GroupView {
    let answering = peers.answering_nodes();
    let acknowledging = replica.responsive_members();
    let metrics = replica.parts.raft.metrics();
    let metrics = metrics.borrow_watched();
    let membership = metrics.membership_config.membership();
    let committed =
        metrics.committed_membership_config.log_id() == metrics.membership_config.log_id();
    let last = metrics.last_log_index.unwrap_or(0);
    // A learner that returns to a node may vote only once it has the entry that added it (`departure/`).
    let added = metrics.membership_config.log_id().map_or(0, |id| id.index);
    let is_learner = |node: u64| {
        membership
            .non_write_voter_ids()
            .any(|learner| learner == node)
    };
    let near = |node: u64, matched: u64| {
        matched.saturating_add(MAX_LAG) >= last && (matched >= added || !is_learner(node))
    };
    let mut caught_up: BTreeSet<NodeId> = metrics
        .replication
        .iter()
        .flatten()
        .filter(|(node, matched)| matched.is_some_and(|id| near(**node, id.index)))
        .map(|(node, _)| NodeId(*node))
        .filter(|node| answering.contains(node) && acknowledging.contains(node))
        .collect();
    caught_up.insert(replica.parts.me);
    let configs = membership.get_joint_config();
    let target = configs.last().filter(|_| committed && configs.len() > 1);
    GroupView {
        group: replica.parts.group,
        voters: membership.voter_ids().map(NodeId).collect(),
        learners: membership.non_write_voter_ids().map(NodeId).collect(),
        caught_up,
        answering,
        stable: committed && configs.len() == 1,
        unfinished: target.map(|voters| voters.iter().copied().map(NodeId).collect()),
    }
}
