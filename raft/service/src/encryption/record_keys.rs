//! The keys of a tenant's own records: its name key, and the keys for the tokens of its names. None is ever replaced.
//!
//! A record group wraps them like the keys of sessions. Without one, the name key is the tenant's key in the directory, and
//! each shard makes tokens with its index key. Between groups and in backups, the master key wraps them.

use std::sync::Arc;

use model::codec::Blob;
use model::id::{GroupId, SessionId, SessionKey, TenantId};
use model::service::Refused;
use model::shard::records::{NAME_KEY_ID, RecordStep, secret_keys, token_key_id};
use model::shard::{Command, INDEX_KEY_ID, Outcome, Rejection, TenantKeyStep, TenantKeys};
use model::state::{Key, StateRead};
use raft_api::shard::ShardGroup;
use tokio::time::Instant;

use super::content::ContentError;
use super::keys::{KeyRing, SealingKey};
use super::seal::{Kind, Owner, SealError};
use super::secret::Secret;
use super::tenant_keys::tenant_keys;
use crate::error::{NotReadyReason, TryError};
use crate::node::custody::in_custody;
use crate::node::view::View;

fn failure(error: SealError) -> TryError {
    match error {
        // An edge has no master key: another node is asked.
        SealError::NoMasterKey(_) => TryError::NotReady(NotReadyReason::NoMasterKey),
        error => ContentError::from(error).into(),
    }
}

impl KeyRing {
    /// Opens one of a tenant's keys in a group. `None` if it was never made, or is erased.
    pub(crate) fn record_key(
        &self,
        view: &impl StateRead,
        group: GroupId,
        key: SessionKey,
    ) -> Result<Option<Secret>, TryError> {
        let keys = TenantKeys::load(view, key.tenant)?;
        if keys.newest() == 0 {
            return Ok(None);
        }
        if group.is_directory() {
            return self
                .tenant_key(key.tenant, &keys, keys.newest())
                .map(Some)
                .map_err(failure);
        }
        let form = view.get(&Key::WrappedKey(key.tenant, key.session))?;
        form.map(|form| Ok(self.open_session_key(&keys, key, &form).map_err(failure)?.0))
            .transpose()
    }

    /// Stores a key, unless the group has one under this id. This node must lead. Returns the one that counts.
    pub(crate) async fn add_record_key(
        &self,
        group: &Arc<dyn ShardGroup>,
        key: SessionKey,
        secret: Secret,
        until: Instant,
    ) -> Result<Secret, TryError> {
        let tenant = key.tenant;
        if let Some(stored) = self.record_key(&View::of(group)?, group.id(), key)? {
            return Ok(stored);
        }
        if !group.is_leader() {
            return Err(TryError::NotLeader(group.leader()));
        }
        if !self.may_wrap() {
            return Err(TryError::NotReady(NotReadyReason::NoMasterKey));
        }
        let command = if group.id().is_directory() {
            Command::TenantKey(
                tenant,
                TenantKeyStep::Next(1, self.export_key(tenant, &secret)?),
            )
        } else {
            let keys = tenant_keys(self, group, tenant, until).await?;
            Command::Records(Box::new(RecordStep::AddKey(
                tenant,
                key.session,
                self.stored_form(&keys, key, secret)?,
            )))
        };
        if in_custody(group.propose(command, until).await?)? == Outcome::Rejected(Rejection::Erased)
        {
            return Err(Refused::Erased.into());
        }
        self.record_key(&View::of(group)?, group.id(), key)?
            .ok_or(TryError::NotReady(NotReadyReason::TenantKeyChanged))
    }

    /// A key as a record group stores it.
    pub(crate) fn stored_form(
        &self,
        keys: &TenantKeys,
        key: SessionKey,
        secret: Secret,
    ) -> Result<Blob, TryError> {
        self.wrap_session(keys, key, &SealingKey(secret))
            .map(Blob)
            .map_err(failure)
    }

    /// Wraps a key by the master key.
    pub(crate) fn export_key(&self, tenant: TenantId, secret: &Secret) -> Result<Blob, TryError> {
        self.wrap(Kind::TenantKey, Owner::tenant(tenant), secret)
            .map(Blob)
            .map_err(failure)
    }

    /// The reverse of [`Self::export_key`].
    pub(crate) fn import_key(&self, tenant: TenantId, form: &Blob) -> Result<Secret, TryError> {
        self.unwrap(Kind::TenantKey, Owner::tenant(tenant), &form.0)
            .map_err(failure)
    }

    /// Exports the keys that a group has for a tenant's records, each with its id in a record group.
    pub(crate) fn export_record_keys(
        &self,
        view: &View,
        group: GroupId,
        tenant: TenantId,
    ) -> Result<Vec<(SessionId, Blob)>, TryError> {
        let ids = match group {
            _ if group.is_directory() => vec![(NAME_KEY_ID, NAME_KEY_ID)],
            GroupId::Shard(_, shard) => vec![(INDEX_KEY_ID, token_key_id(shard))],
            _ => secret_keys(view, tenant)?
                .iter()
                .map(|(key, _)| (key.session, key.session))
                .collect(),
        };
        let mut keys = Vec::new();
        for (here, there) in ids {
            if let Some(secret) = self.record_key(view, group, SessionKey::new(tenant, here))? {
                keys.push((there, self.export_key(tenant, &secret)?));
            }
        }
        Ok(keys)
    }
}

/// The id of a tenant's name key.
pub(crate) const fn name_key_of(tenant: TenantId) -> SessionKey {
    SessionKey::new(tenant, NAME_KEY_ID)
}
