//! The parts of the service that most others use.
//!
//! Each is made from those before it, so none can call one that comes after it.

use std::sync::Arc;

use crate::billing::activations::Activations;
use crate::billing::ledgers::Ledgers;
use crate::billing::spending_caps::SpendingCaps;
use crate::node::local_node::LocalNode;
use crate::regions::access_log::AccessLog;
use crate::regions::homes::Homes;
use crate::regions::leases::Leases;
use crate::regions::promotions::Promotions;
use crate::regions::replication::Replication;
use crate::regions::states::Regions;
use crate::regions::successors::Successors;
use crate::routing::proposer::Proposer;
use crate::routing::router::Router;
use crate::sessions::documents::Documents;
use crate::sessions::queue::SessionQueues;
use crate::sessions::session_sizes::SessionSizes;
use crate::tenancy::session_limits::SessionLimits;
use crate::tenancy::storage_limits::StorageLimits;

/// The parts that most others use. A part keeps only those that it needs.
pub(crate) struct Core {
    pub(crate) node: Arc<LocalNode>,
    pub(crate) router: Arc<Router>,
    pub(crate) regions: Arc<Regions>,
    pub(crate) leases: Arc<Leases>,
    pub(crate) replication: Arc<Replication>,
    pub(crate) promotions: Arc<Promotions>,
    pub(crate) homes: Arc<Homes>,
    pub(crate) successors: Arc<Successors>,
    pub(crate) documents: Arc<Documents>,
    pub(crate) sizes: Arc<SessionSizes>,
    pub(crate) storage_limits: Arc<StorageLimits>,
    pub(crate) activations: Arc<Activations>,
    pub(crate) access_log: Arc<AccessLog>,
    pub(crate) proposer: Arc<Proposer>,
    pub(crate) ledgers: Arc<Ledgers>,
    pub(crate) spending_caps: Arc<SpendingCaps>,
    pub(crate) session_limits: Arc<SessionLimits>,
    /// The queues of sessions: a move waits in them like a write.
    pub(crate) queues: Arc<SessionQueues>,
}

impl Core {
    pub(crate) fn new(node: LocalNode) -> Self {
        let node = Arc::new(node);
        let router = Arc::new(Router::new(&node));
        let regions = Arc::new(Regions::new(&node));
        let leases = Arc::new(Leases::new(&node, &router, &regions));
        let replication = Arc::new(Replication::new(&node, &router, &regions, &leases));
        let promotions = Arc::new(Promotions::new(&node, &router, &regions, &replication));
        let homes = Arc::new(Homes::new(&node, &router, &regions, &promotions));
        let successors = Arc::new(Successors::new(&router, &regions, &replication));
        let documents = Arc::new(Documents::new(&node));
        let sizes = Arc::new(SessionSizes::new(&node, &router, &homes, &documents));
        let storage_limits = Arc::new(StorageLimits::new(&node, &router, &regions));
        let access_log = Arc::new(AccessLog::new(&node));
        let proposer = Arc::new(Proposer::new(
            &node,
            &router,
            &leases,
            &replication,
            &storage_limits,
        ));
        let ledgers = Arc::new(Ledgers::new(&node, &router, &regions, &proposer));
        let spending_caps = Arc::new(SpendingCaps::new(&node, &router, &proposer, &ledgers));
        let session_limits = Arc::new(SessionLimits::new(&node, &router, &regions, &proposer));
        let activations = Arc::new(Activations::new(&node, &spending_caps));
        let config = &node.config;
        Self {
            queues: SessionQueues::new(config.max_waiters),

            node,
            router,
            regions,
            leases,
            replication,
            promotions,
            homes,
            successors,
            documents,
            sizes,
            storage_limits,
            activations,
            access_log,
            proposer,
            ledgers,
            spending_caps,
            session_limits,
        }
    }
}
