//! The parts of a host that most others use. None of them calls a part outside this list.

use std::sync::Arc;

use super::cluster_view::ClusterView;
use super::disks::Disks;
use super::lifecycle::Lifecycle;
use super::links::Links;
use super::local_node::LocalNode;
use super::peers::PeerTable;
use super::replicas::Replicas;
use super::service_slot::ServiceSlot;

/// The parts that most others use. Constructors take it, and each part keeps only those that it needs.
pub(super) struct Core {
    pub(super) node: Arc<LocalNode>,
    pub(super) lifecycle: Arc<Lifecycle>,
    pub(super) cluster: Arc<ClusterView>,
    pub(super) disks: Arc<Disks>,
    pub(super) links: Arc<Links>,
    pub(super) service: Arc<ServiceSlot>,
    pub(super) peers: Arc<PeerTable>,
    pub(super) replicas: Arc<Replicas>,
}

impl Core {
    pub(super) fn new(node: LocalNode, cluster: ClusterView, disks: Disks) -> Self {
        let cluster = Arc::new(cluster);
        Self {
            peers: Arc::new(PeerTable::new(node.me, &cluster, &disks.space)),
            replicas: Arc::new(Replicas::new(&cluster)),
            node: Arc::new(node),
            lifecycle: Arc::new(Lifecycle::new()),
            cluster,
            disks: Arc::new(disks),
            links: Arc::default(),
            service: Arc::default(),
        }
    }
}
