//! A tenant's keys in a group: makes the first ones, and tells whether they are erased.

use std::sync::Arc;

use interface::Refused;
use model::codec::Blob;
use model::id::{SessionKey, TenantId};
use model::shard::{Command, INDEX_KEY_ID, TenantKeyStep, TenantKeys};
use model::state::{Key, StateError, StateRead};
use tokio::time::Instant;

use crate::encryption::content::ContentError;
use crate::encryption::keys::KeyRing;
use crate::error::{NotReadyReason, TryError};
use crate::node::view::View;
use raft_api::shard::ShardGroup;

/// A tenant's keys in a shard that this node leads. Creates its first key and its index key if they are missing.
pub(crate) async fn tenant_keys(
    ring: &KeyRing,
    group: &Arc<dyn ShardGroup>,
    tenant: TenantId,
    until: Instant,
) -> Result<TenantKeys, TryError> {
    let load = || -> Result<(TenantKeys, bool), TryError> {
        let view = View::of(group)?;
        let keys = TenantKeys::load(&view, tenant)?;
        match keys.erased {
            Some(_) => Err(Refused::Erased.into()),
            None => Ok((
                keys,
                view.get(&Key::WrappedKey(tenant, INDEX_KEY_ID))?.is_some(),
            )),
        }
    };
    let propose = async |step| group.propose(Command::TenantKey(tenant, step), until).await;
    let (mut keys, has_index) = load()?;
    if keys.newest() > 0 && has_index {
        return Ok(keys);
    }
    if !ring.may_wrap() {
        return Err(TryError::NotReady(NotReadyReason::NoMasterKey));
    }
    // Another request may create either key first. That key is then used.
    if keys.newest() == 0 {
        let first = ring.new_tenant_key(tenant);
        let first = first.map_err(ContentError::from)?;
        propose(TenantKeyStep::Next(1, first)).await?;
        (keys, _) = load()?;
    }
    if keys.newest() > 0 {
        let index = ring.create_session_key(&keys, SessionKey::new(tenant, INDEX_KEY_ID));
        let (_, form) = index.map_err(ContentError::from)?;
        propose(TenantKeyStep::Index(Blob(form))).await?;
    }
    match load()? {
        (keys, true) => Ok(keys),
        _ => Err(TryError::NotReady(NotReadyReason::TenantKeyChanged)),
    }
}

/// The number of the erasure of a tenant's name key in a directory. If the directory never had one, that is 0: it
/// counts as gone from every disk. `None` if the key still exists.
pub(crate) fn erasure_of_names(
    directory: &impl StateRead,
    tenant: TenantId,
) -> Result<Option<u64>, StateError> {
    let keys = TenantKeys::load(directory, tenant)?;
    let is_gone = keys.keys.is_empty();
    Ok(is_gone.then(|| keys.erased.unwrap_or(0)))
}
