//! Steps that many tests of this crate take with a [`Cluster`].

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use model::id::{GroupId, NodeId};
use model::status::GroupStatus;
use tokio::time::{Instant, timeout};

use super::{Cluster, shard};
use crate::error::Fatal;
use crate::shard::ShardGroup;

impl Cluster {
    /// Starts all nodes, and waits until every shard has a leader.
    pub(crate) async fn start_and_elect(&mut self) {
        self.start_all().await;
        self.wait_for_leaders().await;
    }

    /// Writes chunks to the first shard, one after the other.
    pub(crate) async fn fill(&self, ids: Range<u64>, data: &[u8]) {
        for id in ids {
            self.write(shard(0), id, data).await;
        }
    }

    /// A node's replica of a shard, if that is open.
    pub(crate) fn replica(&self, node: NodeId, group: GroupId) -> Option<Arc<dyn ShardGroup>> {
        self.host(node).handle().topology.local_replica(group)
    }

    /// The status of a node's replica of the first shard.
    pub(crate) fn shard_status(&self, node: NodeId) -> GroupStatus {
        let mut groups = self.host(node).status().groups.into_iter();
        let group = groups.find(|group| group.group == shard(0).to_string());
        group.expect("the node has a replica")
    }

    /// Waits until all running nodes know their cluster.
    pub(crate) async fn until_bootstrapped(&self) {
        let knows = |node| self.host(node).map().borrow().is_bootstrapped();
        let all_know = |_: &Self| self.running().into_iter().all(knows);
        self.until("the cluster is created", all_know).await;
    }

    /// Waits until the map of `observer` shows `node` as removed.
    pub(crate) async fn until_removed(&self, observer: NodeId, node: NodeId) {
        let is_removed = |_: &Self| self.host(observer).map().borrow().removed.contains(&node);
        self.until("the node is removed", is_removed).await;
    }

    /// Waits until a node ends, and returns the reason.
    pub(crate) async fn until_fatal(&self, node: NodeId, limit: Duration) -> Fatal {
        let mut fatal = self.host(node).fatal();
        let reported = timeout(limit, fatal.wait_for(Option::is_some)).await;
        let reported = reported.expect("it ends in time");
        let reason = reported.expect("the host is there");
        reason.clone().expect("there is a reason")
    }

    /// Lets the nodes run for a time, to show that something does not happen.
    pub(crate) async fn until_passed(&self, time: Duration) {
        let since = Instant::now();
        let is_over = |_: &Self| since.elapsed() > time;
        self.until("the time is over", is_over).await;
    }
}
