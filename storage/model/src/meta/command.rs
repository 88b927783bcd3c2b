//! The commands of the meta group, and their outcomes. The order of the variants is stored, so new ones come last.

use bincode::{Decode, Encode};

use super::{
    GroupTarget, MasterKeyId, NodeAddress, NodeRole, RegionCommand, RegionRecord, TenantCommand,
};
use crate::format::Format;
use crate::id::{GroupId, NodeId, RegionId, RequestId, TenantId};
use crate::time::UnixMillis;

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
    /// Makes a join token valid, or with an end in the past revokes it.
    AddToken {
        /// Hash of the token.
        hash: [u8; 32],
        /// Log time at which it expires.
        until: UnixMillis,
    },
    /// Admits a node and assigns its id. That uses the token once.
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
    /// Sets the targets of groups. Since [`Format::TARGETS`].
    SetTargets(Vec<(GroupId, GroupTarget)>),
    /// Begins to drain a node. Since [`Format::TARGETS`].
    Drain {
        /// The node.
        node: NodeId,
        /// Whether the autoscaler will remove it ([`NodePhase::Retiring`](super::NodePhase::Retiring)).
        retire: bool,
    },
    /// Cancels a [`Drain`](Self::Drain). Since [`Format::TARGETS`].
    Undrain {
        /// The node.
        node: NodeId,
    },
    /// Makes a join token valid for several nodes. Since [`Format::TARGETS`].
    AddSharedToken {
        /// Hash of the token.
        hash: [u8; 32],
        /// Log time at which it expires.
        until: UnixMillis,
        /// How many nodes it admits.
        uses: u32,
    },
    /// Sets the number of replicas of a region's groups. Since [`Format::REGION_SETTINGS`].
    SetRegionReplicas {
        /// The region.
        region: RegionId,
        /// One of [`REPLICA_CHOICES`](super::REPLICA_CHOICES).
        replicas: u16,
    },
    /// Sets [`copies_confirmed`](super::records::RecordGroups::copies_confirmed). Since [`Format::RECORD_GROUPS`].
    ConfirmCopies(UnixMillis),
    /// Keeps copies of outages that touch a month. Since [`Format::RECORD_GROUPS`].
    AddOutages(crate::calendar::Month, Vec<crate::shard::Outage>),
    /// Advances a move of a tenant's own records. Since [`Format::RECORD_GROUPS`].
    Records(super::records::RecordCommand),
    /// Adds or removes a region while the cluster runs. Since [`Format::RECORD_GROUPS`].
    Phase(super::PhaseCommand),
    /// Replaces the state of the scheduled backups. Since [`Format::BACKUP_SERVICE`].
    SetBackupSchedule(super::ScheduleState),
    /// Advances the splits of a region's shards. Since [`Format::SPLITS`].
    Split(RegionId, super::SplitCommand),
    /// Records or resolves a loss of data. Since [`Format::RECORDED_LOSSES`].
    DataLoss(super::DataLossCommand),
    /// Notes that the regions have the copies which some changes ask for. Since [`Format::PLAN_COPIES`], it replaces
    /// [`Self::ConfirmCopies`], which reads all tenants.
    ConfirmCopiesOf {
        /// The time of the last of these changes.
        time: UnixMillis,
        /// Tenants that no longer need their former regions.
        tenants: Vec<TenantId>,
        /// Whether no other such tenants are left.
        is_last: bool,
    },
}

impl MetaCommand {
    /// The first format that has this command. An older program cannot read it, so it must not be proposed before the
    /// cluster writes this format.
    #[must_use]
    pub const fn first_format(&self) -> Format {
        match self {
            Self::Bootstrap { .. }
            | Self::AddToken { .. }
            | Self::Admit { .. }
            | Self::ChangeAddress { .. }
            | Self::Leave { .. }
            | Self::SetReplicas { .. }
            | Self::Remove { .. }
            | Self::Tenants(_)
            | Self::AddRegion { .. }
            | Self::UseMasterKey(_)
            | Self::Region(_) => Format::OLDEST,
            Self::CancelLeave { .. } => Format::CANCELLED_REMOVALS,
            Self::SetTargets(_)
            | Self::Drain { .. }
            | Self::Undrain { .. }
            | Self::AddSharedToken { .. } => Format::TARGETS,
            Self::SetRegionReplicas { .. } => Format::REGION_SETTINGS,
            Self::Records(super::records::RecordCommand::Spread { .. }) => Format::SPREAD_RECORDS,
            Self::ConfirmCopies(_) | Self::AddOutages(..) | Self::Records(_) | Self::Phase(_) => {
                Format::RECORD_GROUPS
            }
            Self::ConfirmCopiesOf { .. } => Format::PLAN_COPIES,
            Self::DataLoss(_) => Format::RECORDED_LOSSES,
            Self::Split(..) => Format::SPLITS,
            Self::SetBackupSchedule(_) => Format::BACKUP_SERVICE,
        }
    }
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
