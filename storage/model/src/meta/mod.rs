//! The meta group's state machine: regions, nodes, replicas and join tokens in one small value. Tenants, plans
//! (`tenants/mod.rs`), the targets of groups (`target.rs`) and the settings of regions (`region_settings.rs`) have keys
//! of their own. No request for a session waits for it.
//!
//! It assigns the ids of nodes, each once. A command that does not fit the state is refused with a reason and changes
//! nothing.

mod admission;
mod backup_schedule;
mod command;
mod data_losses;
mod drain;
mod dry_run;
pub mod history;
pub mod operators;
pub mod outages;
mod probation;
pub mod record_spread;
#[cfg(test)]
mod record_spread_tests;
pub mod records;
mod region_phases;
mod region_removal;
mod region_settings;
mod region_state;
mod removal;
mod splits;
pub mod subscriptions;
mod target;
pub mod tenants;
#[cfg(test)]
mod testing;

pub use admission::INVALID_TOKEN;
pub use backup_schedule::ScheduleState;
pub use command::{MetaCommand, MetaOutcome};
pub use data_losses::{DataLoss, DataLossCommand};
pub use dry_run::refusal;
pub use region_phases::{PhaseCommand, RegionPhase};
pub use region_settings::{REPLICA_CHOICES, RegionSettings};
pub use region_state::{
    LEASE_DURATION, LOSS_TIMEOUT, Loss, RENEW_INTERVAL, RegionCommand, RegionState,
};
pub use splits::{RegionSplits, SplitCommand, SplitProgress};
pub use target::GroupTarget;
pub use tenants::{TenantChange, TenantCommand};

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::format::Format;
use crate::id::{GroupId, NodeId, RegionId, RequestId};
use crate::state::{self, Key, StateError, StateRead, StateWithFormat, StateWrite};
use crate::tagged::Added;
use crate::time::UnixMillis;
use crate::{codec, placement};

/// The outcome of a command, or the reason for which it is refused.
type Applied = Result<MetaOutcome, &'static str>;

/// One entry of the meta group's log.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct MetaEntry {
    /// The format by which the commands are applied (`Format::of_apply_version`).
    pub apply_version: u16,
    /// The leader's log time.
    pub log_time: UnixMillis,
    /// Applied in order.
    pub commands: Vec<MetaCommand>,
}

/// The addresses of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct NodeAddress {
    /// For QUIC connections between nodes, as `host:port`.
    pub peer: String,
    /// The gateway's URL.
    pub http: String,
    /// The admin listener's URL.
    pub admin: String,
    /// The failure domain.
    pub zone: String,
}

/// Whether a node stays in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum NodePhase {
    /// The node takes replicas.
    Active,
    /// The node's replicas move to other nodes. Then it is removed.
    Leaving,
    /// The node leads nothing, and its replicas move to other nodes where these can take them. It still serves clients.
    Draining,
    /// The same, because the autoscaler is about to remove the node.
    Retiring,
}

impl NodePhase {
    /// Whether the node is being drained, by an operator or by the autoscaler.
    #[must_use]
    pub const fn is_draining(self) -> bool {
        matches!(self, Self::Draining | Self::Retiring)
    }

    /// The word for it in a cluster's status.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Leaving => "leaving",
            Self::Draining => "draining",
            Self::Retiring => "retiring",
        }
    }
}

/// A `store` node stores sessions and serves clients. An `edge` only serves clients.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize, ToSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum NodeRole {
    /// It serves clients and may have replicas of its region's shards.
    #[default]
    Store,
    /// It serves clients and stores no sessions. It is a learner of the meta group and of its region's directory,
    /// because every gateway needs them.
    Edge,
}

/// Identifies a master key without containing it. The check value tells apart two keys with the same number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct MasterKeyId {
    /// The key's number. A newer key has a higher one.
    pub number: u32,
    /// A value that follows from the key by a one-way function.
    pub check: [u8; 8],
}

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct NodeRecord {
    /// Its region.
    pub region: RegionId,
    /// Its addresses.
    pub address: NodeAddress,
    /// Whether it stays in the cluster.
    pub phase: NodePhase,
    /// What it is for.
    pub role: NodeRole,
}

/// A region.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct RegionRecord {
    /// Its name.
    pub name: String,
    /// The splits of its shards. Since format 15.
    pub splits: Added<RegionSplits>,
    /// The number of its shards, which each split raises.
    pub shards: u16,
}

/// The meta group's state, without tenants and plans.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct MetaState {
    /// The cluster's random id; zeros before bootstrap.
    pub cluster: [u8; 16],
    /// The last log time. It never goes back.
    pub log_time: UnixMillis,
    /// The next node id to assign.
    pub next_node: u64,
    /// The regions.
    pub regions: BTreeMap<RegionId, RegionRecord>,
    /// The nodes that belong to the cluster.
    pub nodes: BTreeMap<NodeId, NodeRecord>,
    /// Ids of removed nodes. They are refused for good.
    pub removed: BTreeSet<NodeId>,
    /// The replicas of each group, as last recorded.
    pub replicas: BTreeMap<GroupId, Vec<NodeId>>,
    /// Hashes of valid join tokens, with the log time at which each expires.
    pub tokens: BTreeMap<[u8; 32], UnixMillis>,
    /// The newest admissions, by request, oldest first.
    pub admissions: Vec<(RequestId, NodeId)>,
    /// The next tenant number to assign.
    pub next_tenant: u32,
    /// The record groups. Since format 15.
    pub records: Added<records::RecordGroups>,
    /// The master key that wraps tenants' keys. `None` until a node has set the first one.
    pub master_key: Option<MasterKeyId>,
    /// The names of the tenants for which a region is reserved. Since format 17.
    pub reserved: Added<BTreeMap<RegionId, BTreeSet<String>>>,
    /// Whether any tenant has or had sessions that need a region's lease.
    pub uses_leases: bool,
    /// The state of each region that was ever lost or evacuated, or whose lease was ever renewed.
    pub region_states: BTreeMap<RegionId, RegionState>,
    /// The losses of data that are not resolved, the oldest first. Since format 16.
    pub data_losses: Added<Vec<DataLoss>>,
    /// The number of losses of all regions.
    pub losses: u32,
}

impl MetaState {
    /// The meta group's state; empty before bootstrap.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn load(state: &impl StateRead) -> Result<Self, StateError> {
        Ok(state::load(state, &Key::Meta)?.unwrap_or_default())
    }

    /// The region with this name.
    #[must_use]
    pub fn region_named(&self, name: &str) -> Option<RegionId> {
        let mut regions = self.regions.iter();
        regions.find_map(|(region, record)| (record.name == name).then_some(*region))
    }

    /// Whether the cluster was created.
    #[must_use]
    pub fn is_bootstrapped(&self) -> bool {
        !self.regions.is_empty()
    }
}

/// Applies one entry; one outcome for each command.
///
/// # Errors
/// Only when the state cannot be read.
pub fn apply(
    state: &mut impl StateWrite,
    entry: &MetaEntry,
) -> Result<Vec<MetaOutcome>, StateError> {
    let format = Format::of_apply_version(entry.apply_version);
    let state = &mut StateWithFormat { state, format };
    let mut meta = MetaState::load(state)?;
    meta.log_time = meta.log_time.max(entry.log_time);
    let record_groups = meta.records.regions.len();
    meta.begin_records(state)?;
    let regions = tenants::plan_copies::RegionFacts::of(&meta);
    let mut outcomes = Vec::with_capacity(entry.commands.len());
    for command in &entry.commands {
        let is_new = !meta.is_bootstrapped();
        let outcome = if command.first_format() > format {
            Err("the cluster still writes an older format")
        } else {
            meta.change(state, command)?
        };
        if is_new && meta.is_bootstrapped() {
            tenants::bootstrap(state, &mut meta);
        }
        outcomes.push(outcome.unwrap_or_else(|reason| MetaOutcome::Refused(reason.to_owned())));
    }
    let is_founding = entry
        .commands
        .contains(&MetaCommand::Tenants(TenantCommand::NewCluster));
    meta.derive_all_copies(state, &regions, &entry.commands)?;
    history::begin(state, &meta, is_founding)?;
    region_settings::begin(state, &meta, is_founding)?;
    meta.begin_records(state)?;
    // Targets change often, and each node saves the cluster map whenever this value changes.
    let sets_targets = |command: &MetaCommand| matches!(command, MetaCommand::SetTargets(_));
    if entry.commands.is_empty()
        || meta.records.regions.len() != record_groups
        || !entry.commands.iter().all(sets_targets)
    {
        state.put(Key::Meta, codec::encode(&meta));
    }
    Ok(outcomes)
}

impl MetaState {
    fn change(
        &mut self,
        state: &mut impl StateWrite,
        command: &MetaCommand,
    ) -> Result<Applied, StateError> {
        Ok(match command {
            MetaCommand::Bootstrap {
                cluster,
                region,
                record,
                nodes,
            } => self.bootstrap(*cluster, *region, record, nodes),
            MetaCommand::AddToken { hash, until } => self.add_token(state, *hash, *until, 1),
            MetaCommand::AddSharedToken { hash, until, uses } => {
                self.add_token(state, *hash, *until, *uses)
            }
            MetaCommand::Admit {
                request,
                token,
                region,
                address,
                replaces,
                role,
            } => {
                let record = NodeRecord {
                    region: *region,
                    address: address.clone(),
                    phase: NodePhase::Active,
                    role: *role,
                };
                self.admit(state, *request, token, record, *replaces)?
            }
            MetaCommand::ChangeAddress { node, address } => {
                self.change_node(*node, |record| record.address = address.clone())
            }
            MetaCommand::Leave { node } => {
                self.change_node(*node, |record| record.phase = NodePhase::Leaving)
            }
            MetaCommand::SetReplicas { group, replicas } => self.set_replicas(*group, replicas),
            MetaCommand::Remove { node } => self.remove(*node, state.format()),
            MetaCommand::Tenants(command) => tenants::apply(state, self, command)?,
            MetaCommand::AddRegion {
                region,
                record,
                nodes,
            } => self.add_region(*region, record, nodes),
            MetaCommand::UseMasterKey(key) => self.use_master_key(*key),
            MetaCommand::Region(command) => self.change_region_in(state.format(), *command),
            MetaCommand::Records(command) => self.advance_records(state, command)?,
            MetaCommand::ConfirmCopies(time) => self.confirm_all_copies(state, *time)?,
            MetaCommand::ConfirmCopiesOf {
                time,
                tenants,
                is_last,
            } => self.confirm_copies(state, *time, tenants, *is_last)?,
            MetaCommand::AddOutages(month, new) => outages::add(state, *month, new)?,
            MetaCommand::Phase(command) => self.change_phase(state, command)?,
            MetaCommand::DataLoss(command) => Ok(self.change_data_losses(*command)),
            MetaCommand::SetBackupSchedule(next) => next.store(state)?,
            MetaCommand::Split(region, command) => self.change_splits(state, *region, *command)?,
            MetaCommand::CancelLeave { node } => self.cancel_leave(*node),
            MetaCommand::SetTargets(targets) => self.set_targets(state, targets),
            MetaCommand::Drain { node, retire } => self.drain(*node, *retire),
            MetaCommand::Undrain { node } => self.undrain(*node),
            MetaCommand::SetRegionReplicas { region, replicas } => {
                self.set_region_replicas(state, *region, *replicas)
            }
        })
    }

    fn change_node(&mut self, node: NodeId, change: impl FnOnce(&mut NodeRecord)) -> Applied {
        change(self.node(node)?);
        Ok(MetaOutcome::Done)
    }

    fn set_replicas(&mut self, group: GroupId, replicas: &[NodeId]) -> Applied {
        if replicas.is_empty() || replicas.iter().any(|node| !self.nodes.contains_key(node)) {
            return Err("a replica's node does not belong to the cluster");
        }
        if group.is_records() && !self.records.regions.contains_key(&group) {
            return Err("there is no such group");
        }
        self.replicas.insert(group, replicas.to_vec());
        Ok(MetaOutcome::Done)
    }

    fn use_master_key(&mut self, key: MasterKeyId) -> Applied {
        match self.master_key {
            Some(used) if key.number < used.number => Err("a newer master key is in use"),
            Some(used) if key.number == used.number && key != used => {
                Err("another master key with this number is in use")
            }
            _ => {
                self.master_key = Some(key);
                Ok(MetaOutcome::Done)
            }
        }
    }

    fn bootstrap(
        &mut self,
        cluster: [u8; 16],
        region: RegionId,
        record: &RegionRecord,
        nodes: &[(NodeId, NodeAddress)],
    ) -> Applied {
        if self.is_bootstrapped() {
            return if self.cluster == cluster {
                Ok(MetaOutcome::Done)
            } else {
                Err("this meta group already belongs to another cluster")
            };
        }
        self.insert_region(region, record, nodes)?;
        self.cluster = cluster;
        let ids = nodes.iter().map(|(node, _)| *node).collect();
        self.replicas.insert(GroupId::Meta, ids);
        Ok(MetaOutcome::Done)
    }

    fn add_region(
        &mut self,
        region: RegionId,
        record: &RegionRecord,
        nodes: &[(NodeId, NodeAddress)],
    ) -> Applied {
        if !self.is_bootstrapped() {
            return Err("there is no cluster yet");
        }
        match self.regions.get(&region) {
            // A retry.
            Some(known) if known.as_founded() == *record => return Ok(MetaOutcome::Done),
            Some(_) => return Err("another region has this number"),
            None => {}
        }
        // The region with the lowest number is the ledger region of tenants that are not pinned, so it must stay the
        // first.
        if self.regions.keys().next() > Some(&region) {
            return Err("a new region's number must be higher than the first region's");
        }
        let is_taken = |node: &NodeId| self.nodes.contains_key(node) || self.removed.contains(node);
        if nodes.iter().any(|(node, _)| is_taken(node)) {
            return Err("a node's id was assigned before");
        }
        self.insert_region(region, record, nodes)?;
        Ok(MetaOutcome::Done)
    }

    /// Adds a region with new nodes.
    fn insert_region(
        &mut self,
        region: RegionId,
        record: &RegionRecord,
        nodes: &[(NodeId, NodeAddress)],
    ) -> Result<(), &'static str> {
        if record.shards == 0 || nodes.is_empty() {
            return Err("a region needs at least one shard and one node");
        }
        let ids: Vec<NodeId> = nodes.iter().map(|(node, _)| *node).collect();
        let last = ids.iter().map(|node| node.0).max().unwrap_or(0);
        self.next_node = self.next_node.max(last.saturating_add(1));
        for (node, address) in nodes {
            let phase = NodePhase::Active;
            self.nodes.insert(
                *node,
                NodeRecord {
                    region,
                    address: address.clone(),
                    phase,
                    role: NodeRole::Store,
                },
            );
        }
        for group in placement::all_groups(region, record.shards) {
            self.replicas.insert(group, ids.clone());
        }
        self.regions.insert(region, record.clone());
        Ok(())
    }

    fn node(&mut self, node: NodeId) -> Result<&mut NodeRecord, &'static str> {
        self.nodes.get_mut(&node).ok_or("no such node")
    }
}
