//! Seals and opens the URLs and secrets of endpoints, under a key that is derived from their tenant's name key.
//!
//! That key (`encryption/record_keys.rs`) follows each change of the master key, is in
//! the key files of backups, and is destroyed with its tenant. So a sealed target is never written again.

use bincode::{Decode, Encode};
use model::codec::{self, Blob};
use model::id::TenantId;
use model::shard::webhooks::Target;
use zeroize::Zeroizing;

use crate::encryption::record_keys::name_key_of;
use crate::encryption::seal::{self, Kind, Owner};
use crate::encryption::secret::Secret;
use crate::error::TryError;
use crate::node::local_node::LocalNode;
use crate::routing::router::query::{GroupQuery, Queried};
use crate::tenancy::names::make_name_key;

/// The key id in the envelopes. A name key is never replaced.
const KEY_ID: u32 = 1;

fn key_of(name_key: &Secret) -> Secret {
    Secret::new(blake3::derive_key(
        "psp-edge 2026 webhook targets",
        name_key.bytes(),
    ))
}

/// Opens a target. `None` if the tenant has no name key, or another one.
pub(super) fn open(name_key: Option<&Secret>, tenant: TenantId, sealed: &Blob) -> Option<Target> {
    let key = key_of(name_key?);
    let plain = seal::open(
        &key,
        Kind::WebhookTarget,
        KEY_ID,
        Owner::tenant(tenant),
        &sealed.0,
    );
    codec::decode(&Zeroizing::new(plain.ok()?)).ok()
}

/// Has the group with a tenant's name key seal a target. Since format 15.
#[derive(Encode, Decode)]
pub(crate) struct SealTargetQuery(pub(super) TenantId, pub(super) Target);

impl GroupQuery for SealTargetQuery {
    const NUMBER: u8 = 52;
    type Answer = Blob;
    type Part = LocalNode;

    fn records_of(&self) -> Option<TenantId> {
        Some(self.0)
    }

    async fn answer(&self, node: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        let tenant = self.0;
        let (key, plain) = (
            key_of(&make_name_key(node, &at, tenant).await?),
            codec::encode(&self.1),
        );
        Ok(Blob(seal::seal(
            &key,
            Kind::WebhookTarget,
            KEY_ID,
            Owner::tenant(tenant),
            &plain,
        )))
    }
}

/// Has that group open targets. The answer is `None` unless all open. Since format 15.
#[derive(Encode, Decode)]
pub(crate) struct OpenTargetsQuery(pub(super) TenantId, pub(super) Vec<Blob>);

impl GroupQuery for OpenTargetsQuery {
    const NUMBER: u8 = 53;
    type Answer = Option<Vec<Target>>;
    type Part = LocalNode;

    fn records_of(&self) -> Option<TenantId> {
        Some(self.0)
    }

    async fn answer(&self, node: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        let key = node
            .keys
            .record_key(&at.view, at.group.id(), name_key_of(self.0))?;
        Ok(self
            .1
            .iter()
            .map(|sealed| open(key.as_ref(), self.0, sealed))
            .collect())
    }
}
