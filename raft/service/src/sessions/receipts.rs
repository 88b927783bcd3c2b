//! What the receipt of an erasure asks of shards and nodes (`erase.rs`).

use bincode::{Decode, Encode};
use model::id::{GroupId, SessionId, TenantId};
use model::{placement, shard};

use crate::encryption::tenant_keys::erasure_of_names;
use crate::error::TryError;
use crate::node::local_node::LocalNode;
use crate::routing::router::query::{GroupQuery, NodeRequest, Queried};

/// The number of the erasure of a session, or of a whole tenant. `None` if nothing was erased.
#[derive(Encode, Decode)]
pub(crate) struct ErasureQuery {
    pub(crate) tenant: TenantId,
    pub(crate) session: Option<SessionId>,
}

impl GroupQuery for ErasureQuery {
    const NUMBER: u8 = 12;
    const ANSWER_NUMBER: u8 = 11;
    const SPANS_SLOTS: bool = true;
    type Answer = Option<u64>;
    type Part = LocalNode;

    async fn answer(&self, node: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        if self.session.is_none() && at.group.id() == placement::directory_group(node.region) {
            return Ok(erasure_of_names(&at.view, self.tenant)?);
        }
        Ok(shard::erasure(&at.view, self.tenant, self.session)?)
    }
}

/// Answers how many of these erasures have left the node's disk completely.
#[derive(Encode, Decode)]
pub(crate) struct PurgedErasures(pub(crate) Vec<(GroupId, u64)>);

impl NodeRequest for PurgedErasures {
    const NUMBER: u8 = 6;
    type Part = LocalNode;

    async fn answer(&self, node: &LocalNode) -> Result<u32, TryError> {
        self.count(node, 0)
    }
}

impl PurgedErasures {
    /// None counts while the files of one half of a split may have keys of the other.
    fn count(&self, node: &LocalNode, shards: u16) -> Result<u32, TryError> {
        let directory = node.links()?.directory;
        let is_gone = |(group, number): &&(GroupId, u64)| {
            directory
                .purged_erasures(*group)
                .is_none_or(|done| done >= *number)
        };
        let gone = self.0.iter().filter(is_gone).count();
        if directory.has_split_remains(shards) {
            return Ok(0);
        }
        Ok(u32::try_from(gone).unwrap_or(u32::MAX))
    }
}

/// The same in a region that splits have given so many shards, of which the node may not know yet. Since format 15.
#[derive(Encode, Decode)]
pub(crate) struct PurgedAfterSplits(pub(crate) u16, pub(crate) PurgedErasures);

impl NodeRequest for PurgedAfterSplits {
    const NUMBER: u8 = 22;
    type Part = LocalNode;

    async fn answer(&self, node: &LocalNode) -> Result<u32, TryError> {
        self.1.count(node, self.0)
    }
}
