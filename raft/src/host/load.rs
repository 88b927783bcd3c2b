//! Reports of the nodes' load: what each replica costs, for the planner, and what each node has published of itself,
//! for the autoscaler. Reports are asked for; no node sends one by itself.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bincode::{Decode, Encode};
use bytes::Bytes;
use futures::future::join_all;
use model::codec::{self, Blob};
use model::id::{GroupId, NodeId};
use model::rebalance::plan::GroupLoad;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::cluster_view::ClusterView;
use super::core_parts::Core;
use super::disks::Disks;
use super::links::Links;
use super::local_node::LocalNode;
use super::peers::PeerTable;
use super::replicas::Replicas;
use crate::blocking::blocking;
use crate::group::view_of;
use crate::metrics::Contents;
use crate::transport::{Call, Lane};
use crate::{kinds, space};

/// How long a node has to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a node has to add up the counters of its shards.
const SIZES_TIMEOUT: Duration = Duration::from_secs(5);

/// What a node reports.
#[derive(Clone, Debug, Encode, Decode)]
struct Report {
    /// Free bytes of its disk above the reserve.
    free_bytes: Option<u64>,
    replicas: BTreeMap<GroupId, Counters>,
    /// See [`super::Host::publish`].
    published: Blob,
}

/// What a replica has done since it was opened, and its size.
#[derive(Clone, Copy, Debug, Default, Encode, Decode)]
struct Counters {
    requests: u64,
    apply_micros: u64,
    bytes: u64,
}

/// Makes this node's report, and asks for those of others.
pub(super) struct LoadReports {
    node: Arc<LocalNode>,
    cluster: Arc<ClusterView>,
    disks: Arc<Disks>,
    links: Arc<Links>,
    peers: Arc<PeerTable>,
    replicas: Arc<Replicas>,
    /// What the node has published of itself, for the autoscaler.
    published: Mutex<Bytes>,
}

impl LoadReports {
    pub(super) fn new(core: &Core) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            cluster: Arc::clone(&core.cluster),
            disks: Arc::clone(&core.disks),
            links: Arc::clone(&core.links),
            peers: Arc::clone(&core.peers),
            replicas: Arc::clone(&core.replicas),
            published: Mutex::default(),
        })
    }

    fn own_report(&self) -> Report {
        let replicas = self.replicas.open_shards().into_iter().map(|shard| {
            let (replica, parts) = (&shard.replica, &shard.replica.parts);
            let counters = Counters {
                requests: replica.requests.load(Ordering::Relaxed),
                apply_micros: parts.progress.apply_micros.load(Ordering::Relaxed),
                bytes: parts.store.current().stats().disk_bytes,
            };
            (parts.group, counters)
        });
        Report {
            free_bytes: space::free_above_reserve(&self.disks.folder),
            replicas: replicas.collect(),
            published: Blob(self.published.lock().clone()),
        }
    }

    /// Answers a call of kind [`kinds::LOAD`].
    pub(super) fn answer(&self) -> Bytes {
        codec::encode(&self.own_report())
    }

    /// The reports of the nodes that answer, among those that `wanted` accepts.
    async fn collect(&self, wanted: impl Fn(NodeId) -> bool) -> BTreeMap<NodeId, Report> {
        let ask = |node: NodeId| async move {
            if node == self.node.me {
                return Some((node, self.own_report()));
            }
            let call = Call {
                lane: Lane::Data,
                kind: kinds::LOAD,
                group: GroupId::Meta,
                body: Bytes::new(),
                timeout: ANSWER_TIMEOUT,
            };
            let answer = self.links.transport().peer(node).call(call).await.ok()?;
            Some((node, codec::decode(&answer).ok()?))
        };
        let nodes = self.peers.recently_answering().into_iter();
        let asked: Vec<_> = nodes.filter(|node| wanted(*node)).map(ask).collect();
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// The bytes that the groups store which this node leads. It is the answer to [`kinds::SHARD_SIZES`].
    pub(super) async fn own_sizes(&self) -> BTreeMap<GroupId, u64> {
        let mut sizes = BTreeMap::new();
        for opened in self.replicas.replicas_in_turn() {
            let (replica, group) = (&opened.replica, opened.replica.parts.group);
            if matches!(group, GroupId::Shard(..))
                && replica.role().is_ready_leader
                && let Ok(view) = view_of(replica)
                && let Ok(Ok(contents)) = blocking(move || Contents::read(&view)).await
            {
                sizes.insert(group, contents.bytes());
            }
        }
        sizes
    }

    /// The bytes that the shards store. A shard is missing if its leader does not answer.
    pub(super) async fn sizes(&self) -> BTreeMap<GroupId, u64> {
        let ask = |node: NodeId| async move {
            if node == self.node.me {
                return Some(self.own_sizes().await);
            }
            let call = Call {
                lane: Lane::Data,
                kind: kinds::SHARD_SIZES,
                group: GroupId::Meta,
                body: Bytes::new(),
                timeout: SIZES_TIMEOUT,
            };
            let answer = self.links.transport().peer(node).call(call).await.ok()?;
            codec::decode(&answer).ok()
        };
        let nodes = self.peers.recently_answering().into_iter();
        let asked: Vec<_> = nodes
            .filter(|node| !self.cluster.is_edge(*node))
            .map(ask)
            .collect();
        join_all(asked)
            .await
            .into_iter()
            .flatten()
            .flatten()
            .collect()
    }

    /// Sets what this node tells others of itself.
    pub(super) fn publish(&self, report: Bytes) {
        *self.published.lock() = report;
    }

    /// What the nodes of this region have published.
    pub(super) async fn published_in_region(&self) -> BTreeMap<NodeId, Bytes> {
        let reports = self
            .collect(|node| self.cluster.is_in_own_region(node))
            .await;
        let published = reports
            .into_iter()
            .map(|(node, report)| (node, report.published.0));
        published.filter(|(_, bytes)| !bytes.is_empty()).collect()
    }
}

/// The load of all groups, as the planner measures it.
#[derive(Debug, Default)]
pub(super) struct LoadMeter {
    newest: BTreeMap<NodeId, Report>,
    /// When the present window began, and the reports then.
    window: Option<(Instant, BTreeMap<NodeId, Report>)>,
    /// The rates of the last window that has ended.
    rates: BTreeMap<GroupId, GroupLoad>,
}

impl LoadMeter {
    /// Asks all nodes that store sessions. Returns whether a window has ended, so that the rates are new.
    pub(super) async fn measure(&mut self, source: &LoadReports) -> bool {
        let reports = source.collect(|node| !source.cluster.is_edge(node)).await;
        self.add(reports, source.node.tuning.load_window)
    }

    fn add(&mut self, reports: BTreeMap<NodeId, Report>, window: Duration) -> bool {
        self.newest = reports;
        let (began, before) = self
            .window
            .get_or_insert_with(|| (Instant::now(), self.newest.clone()));
        let seconds = began.elapsed().as_secs().max(1);
        if began.elapsed() < window {
            return false;
        }
        self.rates.clear();
        for (node, report) in &self.newest {
            for (group, now) in &report.replicas {
                let earlier = before.get(node).and_then(|it| it.replicas.get(group));
                // A replica that was opened during the window has caught up, which is not what it usually costs.
                let Some(earlier) = earlier.filter(|it| it.apply_micros <= now.apply_micros) else {
                    continue;
                };
                let rate = self.rates.entry(*group).or_default();
                rate.requests += now.requests.saturating_sub(earlier.requests) / seconds;
                rate.cpu_micros = rate
                    .cpu_micros
                    .max((now.apply_micros - earlier.apply_micros) / seconds);
            }
        }
        self.window = Some((Instant::now(), self.newest.clone()));
        true
    }

    pub(super) fn free_bytes(&self, node: NodeId) -> Option<u64> {
        self.newest.get(&node)?.free_bytes
    }

    pub(super) fn load(&self, group: GroupId) -> GroupLoad {
        let replicas = self
            .newest
            .values()
            .filter_map(|report| report.replicas.get(&group));
        GroupLoad {
            bytes: replicas.map(|counters| counters.bytes).max().unwrap_or(0),
            ..self.rates.get(&group).copied().unwrap_or_default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::shard;

    const WINDOW: Duration = Duration::from_secs(10);

    /// The reports of nodes 1 and up, each with the requests and microseconds of one replica.
    fn reports(nodes: &[(u64, u64)]) -> BTreeMap<NodeId, Report> {
        let report = |&(requests, apply_micros): &(u64, u64)| Report {
            free_bytes: None,
            replicas: BTreeMap::from([(
                shard(0),
                Counters {
                    requests,
                    apply_micros,
                    bytes: 7,
                },
            )]),
            published: Blob(Bytes::new()),
        };
        (1..).map(NodeId).zip(nodes.iter().map(report)).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_group_costs_the_requests_of_all_replicas_that_ran_for_the_whole_window() {
        let mut meter = LoadMeter::default();
        assert!(!meter.add(reports(&[(100, 100), (0, 100), (900, 900)]), WINDOW));
        tokio::time::advance(WINDOW).await;
        // The third node has restarted, and the fourth is new.
        assert!(meter.add(
            reports(&[(1100, 600), (200, 400), (50, 800), (70, 9000)]),
            WINDOW
        ));
        let load = GroupLoad {
            requests: 120,
            bytes: 7,
            cpu_micros: 50,
        };
        assert_eq!(meter.load(shard(0)), load);
    }
}
