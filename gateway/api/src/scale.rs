//! The decisions of the autoscaler.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Open;

/// The autoscaler's present decision for a region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ScaleStatus {
    /// The id of the node that decides.
    pub decider: u64,
    /// That node's setting `scale.provider`.
    #[schema(value_type = ProviderKind)]
    pub provider: Open<ProviderKind>,
    /// The decision on nodes that store sessions.
    pub nodes: Verdict,
    /// The decision on edges.
    pub edges: Verdict,
    /// The load of each node of the region, by its id.
    #[serde(default)]
    pub load: BTreeMap<u64, Load>,
}

/// The present decision on nodes, or on edges.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Verdict {
    /// How many there are.
    pub present: u32,
    /// How many there should be.
    pub wanted: u32,
    /// The reason, for people.
    pub reason: String,
}

/// A node's load. Shares are thousandths of what it may use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Load {
    /// Its share of the processors.
    pub cpu: u32,
    /// Its share of the memory.
    pub memory: u32,
    /// The part of `memory` that caches may fill.
    pub memory_fixed: u32,
    /// The used share of its disk.
    pub disk: u32,
    /// The part of `disk` that is outside the data folder.
    pub disk_fixed: u32,
    /// Requests of clients a second.
    pub requests: u64,
}

/// What starts and stops nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum ProviderKind {
    /// Nothing: the wanted numbers are only reported.
    #[default]
    None,
    /// A program of the operator's.
    Exec,
    /// The API of Kubernetes.
    Kubernetes,
}
