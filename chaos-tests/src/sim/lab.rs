//! What all parts of a run share: its plan, network, trace and records, and the nodes that clients can reach.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::id::{GroupId, NodeId, RegionId, ShardId};
use model::placement::{ShardTable, shard_groups};
use model::time::UnixMillis;
use parking_lot::Mutex;
use raft::host::Host;
use raft::log_time::ClusterClock;
use raft::transport::ca::{Authority, ClusterName, Identity, Validity};
use raft::transport::testing::Net;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use service::Service;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::clock::{self, MONTH_END};
use super::coverage::Coverage;
use super::ledger::MonthEvents;
use super::plan::Plan;
use super::record::Op;
use super::regions;
use super::steps::InstallWatch;
use super::trace::Trace;
use crate::invariants::ledger_exact::Ledger;

/// Number of certificates: more than the nodes that ever join in one run.
const IDENTITIES: u64 = 24;

/// Certificates for the nodes of all runs. Their creation takes longer than a run may.
#[derive(Debug)]
pub struct Credentials {
    pub(super) authority: Arc<Authority>,
    identities: BTreeMap<NodeId, Identity>,
}

impl Credentials {
    /// Creates an authority and the certificates.
    ///
    /// # Panics
    /// A key cannot be created.
    #[must_use]
    pub fn make() -> Arc<Self> {
        let name: ClusterName = "simulation".parse().expect("a cluster's name");
        // A day before the runs begin, because they begin at different times.
        let now = MONTH_END.0 / 1000 - 86_400;
        let authority = Authority::create(name, now).expect("an authority can be created");
        let validity = Validity { now, days: 30 };
        let identity = |node| {
            let identity = authority.identity(NodeId(node), validity);
            (NodeId(node), identity.expect("a certificate can be issued"))
        };
        let identities = (1..=IDENTITIES).map(identity).collect();
        Arc::new(Self {
            authority: Arc::new(authority),
            identities,
        })
    }

    pub(super) fn identity(&self, node: NodeId) -> Identity {
        let identity = self.identities.get(&node);
        identity
            .expect("there is a certificate for each node")
            .clone()
    }
}

/// A running node, as clients reach it.
#[derive(Clone)]
pub(super) struct Endpoint {
    pub(super) service: Arc<Service>,
    pub(super) host: Arc<Host>,
    /// The cluster's time, as this node knows it.
    pub(super) clock: Arc<ClusterClock>,
    /// Canceled when the node dies. Requests to it then have no answer.
    pub(super) dead: CancellationToken,
}

/// What all parts of a run share.
pub(super) struct Lab {
    pub(super) plan: Plan,
    pub(super) credentials: Arc<Credentials>,
    pub(super) trace: Trace,
    pub(super) began: Instant,
    pub(super) net: Net,
    pub(super) endpoints: Mutex<BTreeMap<NodeId, Endpoint>>,
    /// The operations of the clients that have ended.
    pub(super) ops: Mutex<Vec<Op>>,
    /// What the groups have applied.
    pub(super) ledger: Mutex<Ledger>,
    pub(super) month_events: Mutex<MonthEvents>,
    pub(super) coverage: Coverage,
    pub(super) installs: InstallWatch,
    /// The newest table of each region that a node has shown.
    tables: Mutex<BTreeMap<RegionId, ShardTable>>,
    /// Background tasks of nodes and faults.
    pub(super) tasks: TaskTracker,
    /// Only used by runs with several regions.
    pub(super) regions: regions::Shared,
}

impl Lab {
    pub(super) fn new(plan: Plan, credentials: Arc<Credentials>, keep: usize) -> Arc<Self> {
        let trace = Trace::new(keep);
        let net = Net::new(plan.seed);
        let notes = trace.clone();
        net.observe(Arc::new(move |from: NodeId, to: NodeId, bytes| {
            let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
            notes.record_numbers("net", [from.0, to.0, bytes, 0]);
        }));
        net.set_links(plan.link.clone());
        if !plan.regions.is_empty() {
            let nodes = || (1..=plan.regions.iter().sum()).map(NodeId);
            for (from, to) in nodes().flat_map(|from| nodes().map(move |to| (from, to))) {
                net.set_link(from, to, plan.link_between(from, to));
            }
        }
        Arc::new(Self {
            plan,
            credentials,
            trace,
            began: Instant::now(),
            net,
            endpoints: Mutex::default(),
            ops: Mutex::default(),
            ledger: Mutex::default(),
            month_events: Mutex::default(),
            coverage: Coverage::default(),
            installs: InstallWatch::default(),
            tables: Mutex::default(),
            tasks: TaskTracker::new(),
            regions: regions::Shared::default(),
        })
    }

    /// The time of a perfect clock.
    pub(super) fn true_time(&self) -> UnixMillis {
        clock::true_time(self.plan.begin, self.began)
    }

    /// The newest table of a region that any node has or had.
    pub(super) fn table(&self, region: RegionId) -> ShardTable {
        let mut tables = self.tables.lock();
        let newest = tables
            .entry(region)
            .or_insert_with(|| ShardTable::new(self.plan.shards));
        for endpoint in self.endpoints.lock().values() {
            let map = Arc::clone(&endpoint.host.map().borrow());
            if let Some(record) = map.regions.get(&region)
                && record.shards > newest.shards()
            {
                *newest = record.table();
            }
        }
        newest.clone()
    }

    /// The groups of the shards of [`region`], by its newest table.
    pub(super) fn shards(&self) -> Vec<GroupId> {
        shard_groups(region(), self.table(region()).shards()).collect()
    }

    /// All nodes that clients can reach.
    pub(super) fn all_endpoints(&self) -> Vec<(NodeId, Endpoint)> {
        let endpoints = self.endpoints.lock();
        let endpoints = endpoints.iter();
        endpoints
            .map(|(node, endpoint)| (*node, endpoint.clone()))
            .collect()
    }

    /// A random node that clients can reach.
    pub(super) fn any_endpoint(&self, dice: &mut StdRng) -> Option<(NodeId, Endpoint)> {
        self.all_endpoints().choose(dice).cloned()
    }

    /// A random node of this region that clients can reach.
    pub(super) fn endpoint_in(&self, region: RegionId, dice: &mut StdRng) -> Option<Endpoint> {
        let mut endpoints = self.all_endpoints();
        endpoints.retain(|(node, _)| self.plan.region_of(*node) == region);
        endpoints.choose(dice).map(|(_, endpoint)| endpoint.clone())
    }
}

/// The region of all runs that have only one.
pub(super) fn region() -> RegionId {
    RegionId::new(1).expect("one is a region")
}

/// The group of a shard.
pub(super) fn shard(number: u16) -> GroupId {
    GroupId::Shard(region(), ShardId(number))
}
