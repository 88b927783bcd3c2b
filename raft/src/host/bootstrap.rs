//! Creates a cluster: once, and only if no node has data of one. Each group is initialized by the first voter that
//! should lead it, so the leaders of a new region are spread from the beginning.
//!
//! Before that, this node compares its configuration with the others' (`founding.rs`). It also asks them which groups
//! they have used, and does not initialize those. So a wiped disk never starts a second cluster. Then the leader of the
//! meta group gives the cluster its id and its regions. All steps can be repeated.
//!
//! A node that belongs to a cluster and has empty disks creates nothing, and answers that it has used all groups. If no
//! other first node has data of a cluster either, their volumes are probably not mounted, and the node ends.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use model::id::{GroupId, NodeId};
use model::leadership::preferred_leader;
use model::meta::{MetaCommand, MetaOutcome};
use tokio::time::Instant;

use super::cluster_view::ClusterView;
use super::config::FirstNodes;
use super::core_parts::Core;
use super::disks::is_unused;
use super::first_plans::FirstPlans;
use super::founding::{Agreement, Founders};
use super::lifecycle::Lifecycle;
use super::links::Links;
use super::local_node::LocalNode;
use super::peers::PeerTable;
use super::replicas::Replicas;
use crate::error::Fatal;
use crate::transport::{Call, Reply};
use crate::{kinds, reads};

const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a node that cannot create the cluster keeps answering, so that the others get its answer as well.
const GRACE: Duration = Duration::from_secs(5);

/// Creates the cluster, and initializes groups.
pub(super) struct Bootstrap {
    node: Arc<LocalNode>,
    lifecycle: Arc<Lifecycle>,
    cluster: Arc<ClusterView>,
    links: Arc<Links>,
    peers: Arc<PeerTable>,
    replicas: Arc<Replicas>,
    founders: Arc<Founders>,
    first_plans: Arc<FirstPlans>,
    /// The cluster that this node belongs to, if its disks were empty at the start. Then the node creates no new
    /// cluster.
    cluster_of_missing_data: Option<[u8; 16]>,
}

impl Bootstrap {
    pub(super) fn new(
        core: &Core,
        founders: &Arc<Founders>,
        first_plans: &Arc<FirstPlans>,
        cluster_of_missing_data: Option<[u8; 16]>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            lifecycle: Arc::clone(&core.lifecycle),
            cluster: Arc::clone(&core.cluster),
            links: Arc::clone(&core.links),
            peers: Arc::clone(&core.peers),
            replicas: Arc::clone(&core.replicas),
            founders: Arc::clone(founders),
            first_plans: Arc::clone(first_plans),
            cluster_of_missing_data,
        })
    }

    /// The first voters of a group that this node has.
    fn first_voters(&self, group: GroupId) -> Vec<NodeId> {
        match group {
            GroupId::Meta => self.founders.meta_voters(),
            GroupId::Records(_) => Vec::new(),
            GroupId::Shard(..) => self.cluster.seed.iter().map(|(node, _)| *node).collect(),
        }
    }

    /// Creates what is missing until the cluster exists.
    pub(super) async fn run(self: Arc<Self>) {
        if let Some(cluster) = self.cluster_of_missing_data {
            return self.wait_for_data(cluster).await;
        }
        let mut are_groups_initialized = false;
        // Even if other nodes have created the cluster, this node still has to initialize its own groups.
        while !are_groups_initialized
            || !self.cluster.is_created()
            || !self.first_plans.propose_retention().await
        {
            if !are_groups_initialized {
                match self.founders.compare().await {
                    Agreement::Reached => are_groups_initialized = self.initialize_groups().await,
                    Agreement::Pending => {}
                    Agreement::Refused(reason) => {
                        self.lifecycle.pause(GRACE).await;
                        return self.lifecycle.fail(Fatal::FirstNodesDiffer { reason });
                    }
                }
            }
            self.name_cluster().await;
            if !self.lifecycle.pause(RETRY_INTERVAL).await {
                return;
            }
        }
    }

    /// Waits until a peer with data of the cluster refuses this node or sends it data. Ends the node when all first
    /// nodes have answered and none has data.
    async fn wait_for_data(&self, cluster: [u8; 16]) {
        let mut empty: BTreeSet<NodeId> = BTreeSet::new();
        while !self.cluster.map().is_bootstrapped() {
            let others = self.cluster.other_nodes().into_iter();
            let unknown: Vec<NodeId> = others.filter(|node| !empty.contains(node)).collect();
            if unknown.is_empty() {
                let is_alone = empty.is_empty();
                if (is_alone || self.lifecycle.pause(GRACE).await)
                    && !self.cluster.map().is_bootstrapped()
                {
                    let cluster = hex::encode(cluster);
                    self.lifecycle.fail(Fatal::DataMissing { cluster });
                }
                return;
            }
            let answers = unknown.into_iter().map(|node| async move {
                let answers = self.used_groups_of(node).await.is_some();
                (node, answers)
            });
            for (node, answers) in join_all(answers).await {
                let peers = self.peers.lock();
                if answers && peers.get(&node).is_some_and(|peer| peer.cluster.is_none()) {
                    empty.insert(node);
                }
            }
            if !self.lifecycle.pause(RETRY_INTERVAL).await {
                return;
            }
        }
    }

    /// Initializes the groups that no node has used. Returns false if it must be tried again, because a node does not
    /// answer, the nodes' clocks are not known, or another node has used a group although there is no cluster yet. A
    /// node whose data is missing answers so for all groups, until it ends.
    async fn initialize_groups(&self) -> bool {
        let empty: Vec<GroupId> = self
            .replicas
            .open_replicas()
            .iter()
            .filter(|opened| is_unused(&opened.replica.parts.log))
            .map(|opened| opened.replica.parts.group)
            // The first state of a split's child comes from its parent.
            .filter(|group| self.cluster.map().origin_of(*group).is_none())
            .filter(|group| {
                preferred_leader(*group, &self.first_voters(*group)) == Some(self.node.me)
            })
            .collect();
        if empty.is_empty() {
            return true;
        }
        let answers = join_all(
            self.cluster
                .other_nodes()
                .into_iter()
                .map(|node| self.used_groups_of(node)),
        )
        .await;
        let Some(used) = answers.into_iter().collect::<Option<Vec<_>>>() else {
            return false;
        };
        // Until a leader knows the other nodes' clocks, it continues from the group's last log time. In a new group
        // that is 1970. Everything that is stored then would expire as soon as the clocks are known.
        if self
            .node
            .clocks
            .trusted_median(&self.cluster.all_nodes())
            .is_none()
        {
            return false;
        }
        let used: Vec<GroupId> = used.into_iter().flatten().collect();
        let mut is_done = true;
        for group in empty {
            let wide = self.founders.wide_meta_voters();
            let members: BTreeMap<u64, ()> = wide
                .filter(|_| group == GroupId::Meta)
                .unwrap_or_else(|| self.first_voters(group))
                .iter()
                .map(|node| (node.0, ()))
                .collect();
            let Some(opened) = self.replicas.open_replica(group) else {
                continue;
            };
            if used.contains(&group) {
                tracing::warn!(%group, "another node has used this group: it is not initialized again");
                is_done &= self.cluster.map().is_bootstrapped();
                continue;
            }
            if let Err(error) = opened.replica.parts.raft.initialize(members).await {
                tracing::warn!(%group, %error, "the group cannot be initialized");
            }
        }
        is_done
    }

    async fn used_groups_of(&self, node: NodeId) -> Option<Vec<GroupId>> {
        let call = Call::control(kinds::USED_GROUPS, bytes::Bytes::new(), QUERY_TIMEOUT);
        let answer = self.links.transport().peer(node).call(call).await.ok()?;
        reads::decode_groups(answer).ok()
    }

    /// Gives the cluster its id, regions and nodes, if this node leads the meta group.
    async fn name_cluster(&self) {
        let Some(meta) = self.replicas.meta() else {
            return;
        };
        if !meta.replica.role().is_ready_leader {
            return;
        }
        let known = Arc::clone(&meta.state().borrow());
        for (at, first) in self.founders.regions().into_iter().enumerate() {
            let FirstNodes {
                region,
                record,
                nodes,
            } = first;
            if known.regions.contains_key(&region) {
                continue;
            }
            let command = match at {
                0 => MetaCommand::Bootstrap {
                    cluster: rand::random(),
                    region,
                    record,
                    nodes,
                },
                _ => MetaCommand::AddRegion {
                    region,
                    record,
                    nodes,
                },
            };
            match meta.propose(command, Instant::now() + QUERY_TIMEOUT).await {
                Ok(MetaOutcome::Refused(reason)) => {
                    tracing::debug!(reason, "another node has created the region");
                }
                Ok(_) => tracing::info!(region = region.get(), "the region is created"),
                Err(error) => {
                    tracing::debug!(%error, "the cluster is not created yet");
                    return;
                }
            }
        }
    }

    /// Initializes a group that was made after the cluster, if this node is one of its first voters. All of them may:
    /// they write the same first entry. A replica that returns to its node has a vote, and is left alone.
    pub(super) async fn initialize_later_group(&self, group: GroupId) {
        let map = self.cluster.map();
        if let Some(founders) = map.records.founders.get(&group)
            && founders.contains(&self.node.me)
            && let Some(opened) = self.replicas.open_replica(group)
            && is_unused(&opened.replica.parts.log)
            && self
                .node
                .clocks
                .trusted_median(&self.cluster.all_nodes())
                .is_some()
        {
            let members: BTreeMap<u64, ()> = founders.iter().map(|node| (node.0, ())).collect();
            if let Err(error) = opened.replica.parts.raft.initialize(members).await {
                tracing::debug!(%group, %error, "another node has initialized the group");
            }
        }
    }

    /// Answers which groups this node has used.
    pub(super) fn used_groups(&self, reply: Reply) {
        // A node whose data is missing may have used all of them before.
        let is_missing = self.cluster_of_missing_data.is_some();
        let used: Vec<GroupId> = self
            .replicas
            .open_replicas()
            .iter()
            .filter(|opened| is_missing || !is_unused(&opened.replica.parts.log))
            .map(|opened| opened.replica.parts.group)
            .collect();
        reply.send(Ok(reads::encode_groups(&used)));
    }
}
