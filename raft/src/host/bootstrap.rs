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

use super::config::FirstNodes;
use super::founding::{self, Agreement};
use super::inner::Inner;
use super::{first_plans, groups, probe};
use crate::error::Fatal;
use crate::transport::Call;
use crate::{kinds, reads};

const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a node that cannot create the cluster keeps answering, so that the others get its answer as well.
const GRACE: Duration = Duration::from_secs(5);

/// Whether the cluster exists, with all regions of its first configuration.
pub(super) fn is_created(inner: &Inner) -> bool {
    let map = inner.map();
    let is_there = |first: &FirstNodes| {
        map.regions.contains_key(&first.region) || map.phase(first.region).is_some()
    };
    map.is_bootstrapped() && inner.other_regions.iter().all(is_there)
}

/// The first voters of a group that this node has.
fn first_voters(inner: &Inner, group: GroupId) -> Vec<NodeId> {
    match group {
        GroupId::Meta => founding::meta_voters(inner),
        GroupId::Records(_) => Vec::new(),
        GroupId::Shard(..) => inner.seed.iter().map(|(node, _)| *node).collect(),
    }
}

/// Creates what is missing until the cluster exists.
pub(crate) async fn run(inner: Arc<Inner>) {
    if let Some(cluster) = inner.cluster_of_missing_data {
        return wait_for_data(&inner, cluster).await;
    }
    let mut are_groups_initialized = false;
    // Even if other nodes have created the cluster, this node still has to initialize its own groups.
    while !are_groups_initialized
        || !is_created(&inner)
        || !first_plans::propose_retention(&inner).await
    {
        if !are_groups_initialized {
            match founding::compare(&inner).await {
                Agreement::Reached => are_groups_initialized = initialize_groups(&inner).await,
                Agreement::Pending => {}
                Agreement::Refused(reason) => {
                    inner.pause(GRACE).await;
                    return inner.fail(Fatal::FirstNodesDiffer { reason });
                }
            }
        }
        name_cluster(&inner).await;
        if !inner.pause(RETRY_INTERVAL).await {
            return;
        }
    }
}

/// Waits until a peer with data of the cluster refuses this node or sends it data. Ends the node when all first nodes
/// have answered and none has data.
async fn wait_for_data(inner: &Arc<Inner>, cluster: [u8; 16]) {
    let mut empty: BTreeSet<NodeId> = BTreeSet::new();
    while !inner.map().is_bootstrapped() {
        let others = inner.other_nodes().into_iter();
        let unknown: Vec<NodeId> = others.filter(|node| !empty.contains(node)).collect();
        if unknown.is_empty() {
            let is_alone = empty.is_empty();
            if (is_alone || inner.pause(GRACE).await) && !inner.map().is_bootstrapped() {
                let cluster = hex::encode(cluster);
                inner.fail(Fatal::DataMissing { cluster });
            }
            return;
        }
        let answers = unknown.into_iter().map(|node| async move {
            let answers = used_groups_of(inner, node).await.is_some();
            (node, answers)
        });
        for (node, answers) in join_all(answers).await {
            let peers = inner.peers.lock();
            if answers && peers.get(&node).is_some_and(|peer| peer.cluster.is_none()) {
                empty.insert(node);
            }
        }
        if !inner.pause(RETRY_INTERVAL).await {
            return;
        }
    }
}

/// Initializes the groups that no node has used. Returns false if it must be tried again, because a node does not
/// answer, the nodes' clocks are not known, or another node has used a group although there is no cluster yet. A node
/// whose data is missing answers so for all groups, until it ends.
async fn initialize_groups(inner: &Arc<Inner>) -> bool {
    let empty: Vec<GroupId> = inner
        .open_replicas()
        .iter()
        .filter(|opened| groups::is_unused(&opened.replica.parts.log))
        .map(|opened| opened.replica.parts.group)
        .filter(|group| preferred_leader(*group, &first_voters(inner, *group)) == Some(inner.me))
        .collect();
    if empty.is_empty() {
        return true;
    }
    let answers = join_all(
        inner
            .other_nodes()
            .into_iter()
            .map(|node| used_groups_of(inner, node)),
    )
    .await;
    let Some(used) = answers.into_iter().collect::<Option<Vec<_>>>() else {
        return false;
    };
    // Until a leader knows the other nodes' clocks, it continues from the group's last log time. In a new group that is
    // 1970. Everything that is stored then would expire as soon as the clocks are known.
    if inner
        .clocks
        .trusted_median(&probe::all_nodes(inner))
        .is_none()
    {
        return false;
    }
    let used: Vec<GroupId> = used.into_iter().flatten().collect();
    let mut is_done = true;
    for group in empty {
        let members: BTreeMap<u64, ()> = first_voters(inner, group)
            .iter()
            .map(|node| (node.0, ()))
            .collect();
        let Some(opened) = inner.open_replica(group) else {
            continue;
        };
        if used.contains(&group) {
            tracing::warn!(%group, "another node has used this group: it is not initialized again");
            is_done &= inner.map().is_bootstrapped();
            continue;
        }
        if let Err(error) = opened.replica.parts.raft.initialize(members).await {
            tracing::warn!(%group, %error, "the group cannot be initialized");
        }
    }
    is_done
}

async fn used_groups_of(inner: &Arc<Inner>, node: NodeId) -> Option<Vec<GroupId>> {
    let call = Call::control(kinds::USED_GROUPS, bytes::Bytes::new(), QUERY_TIMEOUT);
    let answer = inner.transport().peer(node).call(call).await.ok()?;
    reads::decode_groups(answer).ok()
}

/// Gives the cluster its id, regions and nodes, if this node leads the meta group.
async fn name_cluster(inner: &Arc<Inner>) {
    let Some(meta) = inner.meta() else { return };
    if !meta.replica.role().is_ready_leader {
        return;
    }
    let known = Arc::clone(&meta.state().borrow());
    for (at, first) in founding::regions(inner).into_iter().enumerate() {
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

/// Initializes a group that was made after the cluster, if this node is one of its first voters. All of them may: they write
/// the same first entry. A replica that returns to its node has a vote, and is left alone.
pub(super) async fn initialize_later_group(inner: &Inner, group: GroupId) {
    let map = inner.map();
    if let Some(founders) = map.records.founders.get(&group)
        && founders.contains(&inner.me)
        && let Some(opened) = inner.open_replica(group)
        && groups::is_unused(&opened.replica.parts.log)
        && inner
            .clocks
            .trusted_median(&probe::all_nodes(inner))
            .is_some()
    {
        let members: BTreeMap<u64, ()> = founders.iter().map(|node| (node.0, ())).collect();
        if let Err(error) = opened.replica.parts.raft.initialize(members).await {
            tracing::debug!(%group, %error, "another node has initialized the group");
        }
    }
}
