//! What nodes ask each other about encryption keys.

use bincode::{Decode, Encode};
use model::id::TenantId;
use model::meta::MasterKeyId;
use model::shard::TenantKeys;

use crate::error::TryError;
use crate::node::local_node::LocalNode;
use crate::routing::router::query::{GroupQuery, NodeRequest, Queried};

/// The numbers of the keys that a tenant's sessions are under.
#[derive(Encode, Decode)]
pub(crate) struct TenantKeysQuery(pub(crate) TenantId);

impl GroupQuery for TenantKeysQuery {
    const NUMBER: u8 = 13;
    const ANSWER_NUMBER: u8 = 12;
    const SPANS_SLOTS: bool = true;
    type Answer = Vec<u32>;
    type Part = LocalNode;

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        let keys = TenantKeys::load(&at.view, self.0)?.keys.into_iter();
        Ok(keys.map(|(number, _)| number).collect())
    }
}

/// Answers 1 if the node has this master key.
#[derive(Encode, Decode)]
pub(crate) struct HasMasterKey(pub(crate) MasterKeyId);

impl NodeRequest for HasMasterKey {
    const NUMBER: u8 = 5;
    type Part = LocalNode;

    async fn answer(&self, node: &LocalNode) -> Result<u32, TryError> {
        let has = node.keys.ids().contains(&self.0.number);
        Ok(u32::from(
            has && node.keys.name_of(self.0.number) == Some(self.0),
        ))
    }
}

/// Tells the node that there is work on encryption keys in groups that it leads.
#[derive(Encode, Decode)]
pub(crate) struct KeysChanged;

impl NodeRequest for KeysChanged {
    const NUMBER: u8 = 7;
    type Part = LocalNode;

    async fn answer(&self, node: &LocalNode) -> Result<u32, TryError> {
        node.keys_changed.notify_one();
        Ok(0)
    }
}
