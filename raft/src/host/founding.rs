//! Compares what the first nodes of a new cluster are configured to create, before any group is initialized.
//!
//! Each region's nodes initialize its groups, and the meta group's leader records them, each from its own
//! configuration. If these differed, shards would be on record that have no replica, or a group would begin twice.
//! Names and addresses are not compared. Nodes before 0.10.0 do not answer this question, and count as agreeing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bincode::{Decode, Encode};
use bytes::Bytes;
use futures::future::join_all;
use model::codec;
use model::id::{NodeId, RegionId};
use model::meta::RegionRecord;
use model::rebalance::first_meta_voters;

use super::config::FirstNodes;
use super::inner::Inner;
use crate::kinds;
use crate::transport::{Call, CallError, RemoteError};

const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// The regions of a new cluster, in order.
pub(super) fn regions(inner: &Inner) -> Vec<FirstNodes> {
    let own = FirstNodes {
        region: inner.region,
        record: RegionRecord {
            name: inner.region_name.clone(),
            shards: inner.shards,
        },
        nodes: inner.seed.clone(),
    };
    let mut regions = inner.other_regions.clone();
    regions.push(own);
    regions.sort_by_key(|first| first.region);
    regions
}

fn ids(first: &FirstNodes) -> Vec<NodeId> {
    first.nodes.iter().map(|(node, _)| *node).collect()
}

/// The first voters of the meta group.
pub(super) fn meta_voters(inner: &Inner) -> Vec<NodeId> {
    let nodes: Vec<_> = regions(inner).iter().map(ids).collect();
    first_meta_voters(&nodes)
}

/// What a node is configured to create.
#[derive(Debug, Encode, Decode)]
struct Founding {
    shards: BTreeMap<RegionId, u16>,
    nodes: BTreeMap<RegionId, BTreeSet<NodeId>>,
    meta_voters: BTreeSet<NodeId>,
}

impl Founding {
    fn of(inner: &Inner) -> Self {
        let regions = regions(inner);
        let nodes = |first: &FirstNodes| (first.region, ids(first).into_iter().collect());
        let shards = |first: &FirstNodes| (first.region, first.record.shards);
        Self {
            shards: regions.iter().map(shards).collect(),
            nodes: regions.iter().map(nodes).collect(),
            meta_voters: meta_voters(inner).into_iter().collect(),
        }
    }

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

/// The answer to [`kinds::FOUNDING`]. Once the cluster exists, the configuration does not count any more.
pub(super) fn answer(inner: &Inner) -> Bytes {
    codec::encode(&is_founding(inner).then(|| Founding::of(inner)))
}

fn is_founding(inner: &Inner) -> bool {
    inner.is_new && !inner.map().is_bootstrapped()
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

/// Asks all other first nodes.
pub(super) async fn compare(inner: &Inner) -> Agreement {
    if !is_founding(inner) {
        return Agreement::Reached;
    }
    let own = &Founding::of(inner);
    let ask = |node: NodeId| async move {
        let call = Call::control(kinds::FOUNDING, Bytes::new(), QUERY_TIMEOUT);
        match inner.transport().peer(node).call(call).await {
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
    for agreement in join_all(inner.other_nodes().into_iter().map(ask)).await {
        match agreement {
            Agreement::Reached => {}
            Agreement::Pending => all = Agreement::Pending,
            Agreement::Refused(_) => return agreement,
        }
    }
    all
}
