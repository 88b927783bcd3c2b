//! The meta group's state machine: regions, nodes, replicas and join tokens in one small value, and tenants and plans
//! under keys of their own (`tenants/mod.rs`). No request for a session waits for it.
//!
//! It assigns the ids of nodes, each once. A command that does not fit the state is refused with a reason and changes
//! nothing.

mod dry_run;
mod region_state;
mod removal;
pub mod tenants;

pub use dry_run::refusal;
pub use region_state::{
    LEASE_DURATION, LOSS_TIMEOUT, Loss, RENEW_INTERVAL, RegionCommand, RegionState,
};
pub use tenants::{TenantChange, TenantCommand};

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};

use crate::codec;
use crate::format::Format;
use crate::id::{GroupId, NodeId, RegionId, RequestId, TenantId};
use crate::placement;
use crate::state::{self, Key, StateError, StateRead, StateWithFormat, StateWrite};
use crate::time::UnixMillis;

/// How many admissions are remembered. A retried admission gets the same node id.
const MAX_ADMISSIONS: usize = 64;
/// The reason for refusing a node without a valid join token. `raft` compares it, also with answers of other releases,
/// so it never changes.
pub const INVALID_TOKEN: &str = "the join token is not valid";
/// Most join tokens that are valid at a time.
const MAX_TOKENS: usize = 64;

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
}

/// What a node is for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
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

/// A region. The number of its shards never changes.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct RegionRecord {
    /// Its name.
    pub name: String,
    /// The number of its shards.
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
    /// The master key that wraps tenants' keys. `None` until a node has set the first one.
    pub master_key: Option<MasterKeyId>,
    /// Whether any tenant has or had sessions that need a region's lease.
    pub uses_leases: bool,
    /// The state of each region that was ever lost or evacuated, or whose lease was ever renewed.
    pub region_states: BTreeMap<RegionId, RegionState>,
    /// The number of losses of all regions.
    pub losses: u32,
}

/// One change of the meta group's state.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum MetaCommand {
    /// Creates a cluster with its first region and nodes. It is a cluster's first command.
    Bootstrap {
        /// The cluster's random id.
        cluster: [u8; 16],
        /// The first region's number.
        region: RegionId,
        /// The first region.
        record: RegionRecord,
        /// Its first nodes, which hold every group.
        nodes: Vec<(NodeId, NodeAddress)>,
    },
    /// Makes a join token valid.
    AddToken {
        /// Hash of the token.
        hash: [u8; 32],
        /// Log time at which it expires.
        until: UnixMillis,
    },
    /// Admits a node and assigns its id. The token becomes invalid.
    Admit {
        /// The same for every retry.
        request: RequestId,
        /// Hash of the node's join token.
        token: [u8; 32],
        /// The node's region.
        region: RegionId,
        /// Its addresses.
        address: NodeAddress,
        /// The node that it replaces, whose disk was lost or refused. That node leaves the cluster.
        replaces: Option<NodeId>,
        /// What it is for.
        role: NodeRole,
    },
    /// Changes a node's addresses.
    ChangeAddress {
        /// The node.
        node: NodeId,
        /// The new addresses.
        address: NodeAddress,
    },
    /// Makes a node leave: its replicas move to other nodes, and then it is removed.
    Leave {
        /// The node.
        node: NodeId,
    },
    /// Records the replicas of a group.
    SetReplicas {
        /// The group.
        group: GroupId,
        /// Its replicas.
        replicas: Vec<NodeId>,
    },
    /// Removes a node that has no replica left. Its id is refused for good.
    Remove {
        /// The node.
        node: NodeId,
    },
    /// Changes tenants or plans.
    Tenants(TenantCommand),
    /// Adds a region with its first nodes, which get replicas of all its groups.
    AddRegion {
        /// Its number. No region may have had it before.
        region: RegionId,
        /// The region.
        record: RegionRecord,
        /// Its first nodes.
        nodes: Vec<(NodeId, NodeAddress)>,
    },
    /// Makes this the master key that wraps tenants' keys. Every node that stores sessions must have it.
    UseMasterKey(MasterKeyId),
    /// Changes the state of a region.
    Region(RegionCommand),
    /// Cancels a [`Leave`](Self::Leave). Since [`Format::CANCELLED_REMOVALS`].
    CancelLeave {
        /// The node.
        node: NodeId,
    },
}

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum MetaOutcome {
    /// The command was carried out.
    Done,
    /// The node was admitted with this id.
    Admitted(NodeId),
    /// This tenant was created or changed.
    Tenant(TenantId),
    /// The command changed nothing, for this reason.
    Refused(String),
}

impl MetaState {
    /// The meta group's state; empty before bootstrap.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn load(state: &impl StateRead) -> Result<Self, StateError> {
        Ok(state::load(state, &Key::Meta)?.unwrap_or_default())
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
    let mut outcomes = Vec::with_capacity(entry.commands.len());
    for command in &entry.commands {
        let is_new = !meta.is_bootstrapped();
        let outcome = if let MetaCommand::Tenants(command) = command {
            tenants::apply(state, &mut meta, command)?
        } else {
            meta.change(command, format)
        };
        if is_new && meta.is_bootstrapped() {
            tenants::bootstrap(state, &mut meta);
        }
        outcomes.push(outcome.unwrap_or_else(|reason| MetaOutcome::Refused(reason.to_owned())));
    }
    state.put(Key::Meta, codec::encode(&meta));
    Ok(outcomes)
}

impl MetaState {
    fn change(
        &mut self,
        command: &MetaCommand,
        format: Format,
    ) -> Result<MetaOutcome, &'static str> {
        match command {
            MetaCommand::Bootstrap {
                cluster,
                region,
                record,
                nodes,
            } => self.bootstrap(*cluster, *region, record, nodes),
            MetaCommand::AddToken { hash, until } => self.add_token(*hash, *until),
            MetaCommand::Admit {
                request,
                token,
                region,
                address,
                replaces,
                role,
            } => {
                if let Some((_, node)) = self.admissions.iter().find(|(id, _)| id == request) {
                    return Ok(MetaOutcome::Admitted(*node));
                }
                let node = self.admit(token, *region, address, *role, *replaces)?;
                self.admissions.push((*request, node));
                if self.admissions.len() > MAX_ADMISSIONS {
                    self.admissions.remove(0);
                }
                Ok(MetaOutcome::Admitted(node))
            }
            MetaCommand::ChangeAddress { node, address } => {
                self.node(*node)?.address = address.clone();
                Ok(MetaOutcome::Done)
            }
            MetaCommand::Leave { node } => {
                self.node(*node)?.phase = NodePhase::Leaving;
                Ok(MetaOutcome::Done)
            }
            MetaCommand::SetReplicas { group, replicas } => {
                if replicas.is_empty() || replicas.iter().any(|node| !self.nodes.contains_key(node))
                {
                    return Err("a replica's node does not belong to the cluster");
                }
                self.replicas.insert(*group, replicas.clone());
                Ok(MetaOutcome::Done)
            }
            MetaCommand::Remove { node } => self.remove(*node, format),
            MetaCommand::Tenants(_) => unreachable!("tenants have keys of their own"),
            MetaCommand::AddRegion {
                region,
                record,
                nodes,
            } => self.add_region(*region, record, nodes),
            MetaCommand::UseMasterKey(key) => self.use_master_key(*key),
            MetaCommand::Region(command) => self.change_region(*command),
            MetaCommand::CancelLeave { node } => self.cancel_leave(*node, format),
        }
    }

    fn use_master_key(&mut self, key: MasterKeyId) -> Result<MetaOutcome, &'static str> {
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
    ) -> Result<MetaOutcome, &'static str> {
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
    ) -> Result<MetaOutcome, &'static str> {
        if !self.is_bootstrapped() {
            return Err("there is no cluster yet");
        }
        match self.regions.get(&region) {
            // A retry.
            Some(known) if known == record => return Ok(MetaOutcome::Done),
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

    fn add_token(
        &mut self,
        hash: [u8; 32],
        until: UnixMillis,
    ) -> Result<MetaOutcome, &'static str> {
        let now = self.log_time;
        self.tokens.retain(|_, end| *end > now);
        if self.tokens.len() >= MAX_TOKENS {
            return Err(
                "64 join tokens are valid, the most at a time: wait until one expires or is used",
            );
        }
        self.tokens.insert(hash, until);
        Ok(MetaOutcome::Done)
    }

    fn admit(
        &mut self,
        token: &[u8; 32],
        region: RegionId,
        address: &NodeAddress,
        role: NodeRole,
        replaces: Option<NodeId>,
    ) -> Result<NodeId, &'static str> {
        if !self.regions.contains_key(&region) {
            return Err("no such region");
        }
        let end = self.tokens.get(token).copied().ok_or(INVALID_TOKEN)?;
        if end <= self.log_time {
            return Err("the join token has expired");
        }
        if let Some(old) = replaces {
            self.node(old)?.phase = NodePhase::Leaving;
        }
        self.tokens.remove(token);
        let node = NodeId(self.next_node);
        self.next_node = self.next_node.saturating_add(1);
        let phase = NodePhase::Active;
        self.nodes.insert(
            node,
            NodeRecord {
                region,
                address: address.clone(),
                phase,
                role,
            },
        );
        Ok(node)
    }

    fn node(&mut self, node: NodeId) -> Result<&mut NodeRecord, &'static str> {
        self.nodes.get_mut(&node).ok_or("no such node")
    }
}
