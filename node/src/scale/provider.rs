//! What the autoscaler acts on: the provider, which starts and stops nodes, and the cluster, which drains and removes
//! them. Each call can be repeated, ends within a time limit, and fails with a text for the operator.

use async_trait::async_trait;
use model::id::{NodeId, RegionId};
use model::status::NodeStatus;
use raft::host::Host;

use super::exec::Exec;
use super::kubernetes::Kubernetes;
use super::survey::Survey;
use environment::config::{ProviderKind, ScaleConfig};
use environment::exit::chain;

/// Starts and stops nodes. It is given totals, never differences, so a repeated call asks for nothing more.
#[async_trait]
pub(super) trait Provider: Send + Sync {
    /// Starts nodes until at least `wanted` are in service. It need not wait for them.
    async fn grow(&self, survey: &Survey, wanted: u32) -> Result<(), String>;

    /// The node that should go next.
    fn next_to_go(&self, survey: &Survey) -> Result<u64, String>;

    /// Stops a drained node for good, and gives up its disk.
    async fn release(&self, survey: &Survey, node: &NodeStatus) -> Result<(), String>;

    /// Starts or stops edges until there are `wanted`.
    async fn set_edges(&self, survey: &Survey, wanted: u32) -> Result<(), String>;
}

pub(super) fn of(config: &ScaleConfig) -> Option<Box<dyn Provider>> {
    match config.provider {
        ProviderKind::None => None,
        ProviderKind::Exec => Some(Box::new(Exec::new(config.command.clone()))),
        ProviderKind::Kubernetes => Some(Box::new(Kubernetes(config.kubernetes.clone()))),
    }
}

/// The changes of the cluster that steps need.
///
/// Like [`AdminApi`](crate::admin::AdminApi), it does not use `async_trait`, which is slow to compile for the host.
pub(super) trait Membership: Send + Sync {
    /// Begins to drain a node, and marks it as the autoscaler's.
    fn retire(&self, node: u64) -> impl Future<Output = Result<(), String>> + Send;

    /// Makes a retiring node active again.
    fn reinstate(&self, node: u64) -> impl Future<Output = Result<(), String>> + Send;

    /// Removes a node from the cluster.
    fn dismiss(&self, node: u64) -> impl Future<Output = Result<(), String>> + Send;

    /// Has a region split until it has at least so many shards.
    fn split(&self, region: u16, shards: u16) -> impl Future<Output = Result<(), String>> + Send;
}

impl Membership for Host {
    async fn retire(&self, node: u64) -> Result<(), String> {
        let drained = self.drain_node(NodeId(node), true).await;
        drained.map_err(|error| format!("cannot drain node {node}: {}", chain(&error)))
    }

    async fn reinstate(&self, node: u64) -> Result<(), String> {
        let undrained = self.undrain_node(NodeId(node)).await;
        undrained.map_err(|error| format!("cannot undrain node {node}: {}", chain(&error)))
    }

    async fn dismiss(&self, node: u64) -> Result<(), String> {
        let removed = self.remove(NodeId(node), false).await;
        removed.map_err(|error| format!("cannot remove node {node}: {}", chain(&error)))
    }

    async fn split(&self, region: u16, shards: u16) -> Result<(), String> {
        let region = RegionId::new(region).ok_or("the region has an invalid number")?;
        let asked = self.raise_region_shards(region, shards).await;
        asked.map_err(|error| format!("cannot ask for {shards} shards: {}", chain(&error)))
    }
}
