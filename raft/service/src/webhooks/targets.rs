//! Seals and opens the URLs and secrets of endpoints, under a key that is derived from their tenant's name key.
//!
//! The directory of the ledger region has that key (`tenancy/names/`). It follows each change of the master key, is in
//! the key files of backups, and is destroyed with its tenant. So a sealed target is never written again.

use bincode::{Decode, Encode};
use model::codec::{self, Blob};
use model::id::TenantId;
use model::shard::TenantKeys;
use model::shard::webhooks::Target;
use zeroize::Zeroizing;

use crate::encryption::content::ContentError;
use crate::encryption::keys::KeyRing;
use crate::encryption::seal::{self, Kind, Owner, SealError};
use crate::encryption::secret::Secret;
use crate::error::{NotReadyReason, TryError};
use crate::node::local_node::LocalNode;
use crate::routing::router::query::{GroupQuery, Queried};
use crate::tenancy::names::make_name_key;

/// The key id in the envelopes. A name key is never replaced.
const KEY_ID: u32 = 1;

fn key_of(ring: &KeyRing, tenant: TenantId, keys: &TenantKeys) -> Result<Secret, TryError> {
    match ring.tenant_key(tenant, keys, keys.newest()) {
        Ok(key) => Ok(Secret::new(blake3::derive_key(
            "psp-edge 2026 webhook targets",
            key.bytes(),
        ))),
        // An edge has no master key: another node is asked.
        Err(SealError::NoMasterKey(_)) => Err(TryError::NotReady(NotReadyReason::NoMasterKey)),
        Err(error) => Err(ContentError::from(error).into()),
    }
}

/// Opens a target with the tenant's keys in the directory. `None` if the tenant has no name key, or another one.
pub(super) fn open(
    ring: &KeyRing,
    tenant: TenantId,
    keys: &TenantKeys,
    sealed: &Blob,
) -> Result<Option<Target>, TryError> {
    if keys.newest() == 0 {
        return Ok(None);
    }
    let key = key_of(ring, tenant, keys)?;
    let plain = seal::open(
        &key,
        Kind::WebhookTarget,
        KEY_ID,
        Owner::tenant(tenant),
        &sealed.0,
    );
    Ok(plain
        .ok()
        .and_then(|plain| codec::decode(&Zeroizing::new(plain)).ok()))
}

/// Has the directory of a tenant's ledger region seal a target. Since format 15.
#[derive(Encode, Decode)]
pub(crate) struct SealTargetQuery(pub(super) TenantId, pub(super) Target);

impl GroupQuery for SealTargetQuery {
    const NUMBER: u8 = 52;
    type Answer = Blob;
    type Part = LocalNode;

    async fn answer(&self, node: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        let tenant = self.0;
        let mut keys = TenantKeys::load(&at.view, tenant)?;
        if keys.newest() == 0 {
            keys = make_name_key(node, at.group, tenant, at.deadline).await?;
        }
        let (key, plain) = (key_of(&node.keys, tenant, &keys)?, codec::encode(&self.1));
        Ok(Blob(seal::seal(
            &key,
            Kind::WebhookTarget,
            KEY_ID,
            Owner::tenant(tenant),
            &plain,
        )))
    }
}

/// Has that directory open targets. The answer is `None` unless all open. Since format 15.
#[derive(Encode, Decode)]
pub(crate) struct OpenTargetsQuery(pub(super) TenantId, pub(super) Vec<Blob>);

impl GroupQuery for OpenTargetsQuery {
    const NUMBER: u8 = 53;
    type Answer = Option<Vec<Target>>;
    type Part = LocalNode;

    async fn answer(&self, node: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        let keys = TenantKeys::load(&at.view, self.0)?;
        self.1
            .iter()
            .map(|sealed| open(&node.keys, self.0, &keys, sealed))
            .collect()
    }
}
