//! The backups in a place, and the state of those that the cluster makes by itself.

use std::collections::BTreeMap;

use model::backup::Comparison;
use model::meta::DataLoss;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// One backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupSummary {
    /// Its name.
    pub set: String,
    /// When it began, in RFC 3339.
    pub time: String,
    /// The id of its cluster. Empty if its table of contents cannot be read.
    pub cluster: String,
    /// The number of its sessions.
    pub sessions: u64,
    /// The size of all that it needs, some of which other backups use too.
    pub bytes: u64,
    /// Whether it has all shards and sessions, and each of its objects has its size. Only a verification reads them.
    pub whole: bool,
    /// The losses of data that no restore had repaired when it began. Absent if there were none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<DataLoss>,
}

/// How one step of the scheduled backups has ended. Times are in seconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupStep {
    /// When the last run began in which it succeeded.
    pub last_success: Option<i64>,
    /// Why it failed the last time, if it did.
    pub error: Option<String>,
}

/// What the nodes share of the scheduled backups. Times are in seconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupRuns {
    /// The id of each place that the cluster has used, by its name.
    pub places: BTreeMap<String, String>,
    /// The place of the last run.
    pub to: String,
    /// The node of the last run.
    pub node: u64,
    /// When the last run began.
    pub began: i64,
    /// Whether that run has not ended.
    pub running: bool,
    /// Its first step.
    pub create: BackupStep,
    /// Its second step.
    pub verify: BackupStep,
    /// Its third step.
    pub prune: BackupStep,
    /// The newest 100 backups after the last run, the oldest first.
    pub sets: Vec<BackupSummary>,
}

/// The scheduled backups, as one node sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupStatus {
    /// This node's `backup.to`, if it has one.
    pub to: Option<String>,
    /// When the next run is due, in seconds since 1970. It is in the past until that run succeeds.
    pub due: Option<i64>,
    /// Why this node can run no backup.
    pub problem: Option<String>,
    /// What all nodes share.
    pub runs: BackupRuns,
}

/// A part of a backup, compared with the cluster.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Compared {
    /// One entry for each session, in the order of the request.
    pub sessions: Vec<Comparison>,
}
