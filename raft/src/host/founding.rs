//! Compares what the first nodes of a new cluster are configured to create, before any group is initialized.
//!
//! Each region's nodes initialize its groups, and the meta group's leader records them, each from its own
//! configuration. If these differed, shards would be on record that have no replica, or a group would begin twice.
//! Names and addresses are not compared. Nodes before 0.10.0 do not answer this question, and count as agreeing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use bytes::Bytes;
use futures::future::join_all;
use model::codec;
use model::format::Format;
use model::id::{NodeId, RegionId};
use model::meta::RegionRecord;
use model::rebalance::{first_meta_voters, spanning_voters};

use super::cluster_view::ClusterView;
use super::config::{FirstNodes, HostConfig};
use super::core_parts::Core;
use super::links::Links;
use super::local_node::LocalNode;
use crate::kinds;
use crate::transport::{Call, CallError, RemoteError};

const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// The first nodes of a new cluster, as this node is configured.
pub(super) struct Founders {
    node: Arc<LocalNode>,
    cluster: Arc<ClusterView>,
    links: Arc<Links>,
    region_name: String,
}

impl Founders {
    pub(super) fn new(core: &Core, config: &HostConfig) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            cluster: Arc::clone(&core.cluster),
            links: Arc::clone(&core.links),
            region_name: config.region_name.clone(),
        })
    }

    /// The regions of a new cluster, in order.
    pub(super) fn regions(&self) -> Vec<FirstNodes> {
        let own = FirstNodes {
            region: self.node.region,
            record: RegionRecord::new(self.region_name.clone(), self.cluster.shards),
            nodes: self.cluster.seed.clone(),
        };
        let mut regions = self.cluster.other_regions.clone();
        regions.push(own);
        regions.sort_by_key(|first| first.region);
        regions
    }

    /// The voters with which the meta group of three or more regions begins.
    pub(super) fn wide_meta_voters(&self) -> Option<Vec<NodeId>> {
        let nodes: Vec<_> = self.regions().iter().map(ids).collect();
        spanning_voters(&nodes).filter(|_| self.node.tuning.newest_format >= Format::WIDE_QUORUMS)
    }

    /// The first voters of the meta group on which all releases agree. One of them initializes it.
    pub(super) fn meta_voters(&self) -> Vec<NodeId> {
        let nodes: Vec<_> = self.regions().iter().map(ids).collect();
        first_meta_voters(&nodes)
    }

    /// What this node is configured to create.
    fn configured(&self) -> Founding {
        let regions = self.regions();
        let nodes = |first: &FirstNodes| (first.region, ids(first).into_iter().collect());
        let shards = |first: &FirstNodes| (first.region, first.record.shards);
        Founding {
            shards: regions.iter().map(shards).collect(),
            nodes: regions.iter().map(nodes).collect(),
            meta_voters: self.meta_voters().into_iter().collect(),
        }
    }

    /// The answer to [`kinds::FOUNDING`]. Once the cluster exists, the configuration does not count any more.
    pub(super) fn answer(&self) -> Bytes {
        codec::encode(&self.is_founding().then(|| self.configured()))
    }

    fn is_founding(&self) -> bool {
        self.node.is_new && !self.cluster.map().is_bootstrapped()
    }

    /// Asks all other first nodes.
    pub(super) async fn compare(&self) -> Agreement {
        if !self.is_founding() {
            return Agreement::Reached;
        }
        let own = &self.configured();
        let ask = |node: NodeId| async move {
            let call = Call::control(kinds::FOUNDING, Bytes::new(), QUERY_TIMEOUT);
            match self.links.transport().peer(node).call(call).await {
                Ok(answer) => match codec::decode::<Option<Founding>>(&answer) {
                    Ok(other) => other
                        .and_then(|other| own.difference(node, &other))
                        .map_or(Agreement::Reached, Agreement::Refused),
                    Err(_malformed) => Agreement::Pending,
                },
                Err(CallError::Remote(error)) if error.code == RemoteError::NO_KIND => {
                    Agreement::Reached
                }
                Err(_no_answer) => Agreement::Pending,
            }
        };
        let mut all = Agreement::Reached;
        for agreement in join_all(self.cluster.other_nodes().into_iter().map(ask)).await {
            match agreement {
                Agreement::Reached => {}
                Agreement::Pending => all = Agreement::Pending,
                Agreement::Refused(_) => return agreement,
            }
        }
        all
    }
}

fn ids(first: &FirstNodes) -> Vec<NodeId> {
    first.nodes.iter().map(|(node, _)| *node).collect()
}

/// What a node is configured to create.
#[derive(Debug, Encode, Decode)]
struct Founding {
    shards: BTreeMap<RegionId, u16>,
    nodes: BTreeMap<RegionId, BTreeSet<NodeId>>,
    meta_voters: BTreeSet<NodeId>,
}

impl Founding {
    /// How the configuration of `node` differs from this one, and what to correct.
    fn difference(&self, node: NodeId, other: &Self) -> Option<String> {
        if self.nodes != other.nodes {
            let (here, there) = (self.members(), other.members());
            return Some(format!(
                "the first nodes are {here} here, and {there} on node {node}: cluster.members must be the same on all"
            ));
        }
        for ((region, here), there) in self.shards.iter().zip(other.shards.values()) {
            if here != there {
                return Some(format!(
                    "region {} has {here} shards here, and {there} on node {node}: cluster.shards of a region's nodes \
                     must equal `shards` of its entry in cluster.regions on all others",
                    region.get()
                ));
            }
        }
        (self.meta_voters != other.meta_voters).then(|| {
            format!("cluster.members has another order on node {node}: it must be the same on all")
        })
    }

    fn members(&self) -> String {
        let of_region = |(region, nodes): (&RegionId, &BTreeSet<NodeId>)| {
            let ids: Vec<u64> = nodes.iter().map(|node| node.0).collect();
            format!("{ids:?} in region {}", region.get())
        };
        let regions: Vec<String> = self.nodes.iter().map(of_region).collect();
        regions.join(", ")
    }
}

/// What the other first nodes say to this node's configuration.
pub(super) enum Agreement {
    /// All agree, or the cluster exists.
    Reached,
    /// A node has not answered.
    Pending,
    /// A node would create another cluster, as the text says.
    Refused(String),
}
