//! Wraps tenants' and sessions' keys, as the table in `keys.rs` says. Here, a `form` is a wrapped key.

use bytes::Bytes;
use model::codec::Blob;
use model::id::{SessionKey, TenantId};
use model::shard::TenantKeys;

use crate::encryption::keys::{KeyRing, SealingKey, open_secret};
use crate::encryption::seal::{self, Kind, Owner, SealError};
use crate::encryption::secret::Secret;

/// Whether a session's wrapped key has the form that shards store: wrapped by its tenant's key.
pub(crate) fn is_stored_form(form: &Bytes) -> bool {
    seal::has_kind(form, Kind::Key)
}

impl KeyRing {
    /// Creates a key for a tenant, and wraps it.
    pub(crate) fn new_tenant_key(&self, tenant: TenantId) -> Result<Blob, SealError> {
        let form = self.wrap(Kind::TenantKey, Owner::tenant(tenant), &Secret::random());
        form.map(Blob)
    }

    /// Wraps a tenant's key by the current master key. `None` if that key or a newer one has already wrapped it.
    pub(crate) fn rewrap_tenant_key(
        &self,
        tenant: TenantId,
        form: &Bytes,
    ) -> Result<Option<Blob>, SealError> {
        match seal::key_id(form)? >= self.current() {
            true => Ok(None),
            false => self.always_rewrap_tenant_key(tenant, form).map(Some),
        }
    }

    /// Wraps a tenant's key by the current master key, whichever one wrapped it before. Also used for keys from a
    /// backup.
    pub(crate) fn always_rewrap_tenant_key(
        &self,
        tenant: TenantId,
        form: &Bytes,
    ) -> Result<Blob, SealError> {
        let owner = Owner::tenant(tenant);
        let key = self.unwrap(Kind::TenantKey, owner, form)?;
        self.wrap(Kind::TenantKey, owner, &key).map(Blob)
    }

    /// Opens a tenant's key with this number.
    pub(crate) fn tenant_key(
        &self,
        tenant: TenantId,
        keys: &TenantKeys,
        number: u32,
    ) -> Result<Secret, SealError> {
        let mut keys = keys.keys.iter();
        let form = keys.find(|(known, _)| *known == number);
        let (_, Blob(form)) = form.ok_or(SealError::UnknownKey(number))?;
        if let Some(key) = self.opened_keys.lock().find(form) {
            return Ok(key);
        }
        let key = self.unwrap(Kind::TenantKey, Owner::tenant(tenant), form)?;
        self.opened_keys.lock().keep(form, &key);
        Ok(key)
    }

    /// Creates a session's key. Also returns it wrapped by its tenant's newest key.
    pub(crate) fn create_session_key(
        &self,
        keys: &TenantKeys,
        session_key: SessionKey,
    ) -> Result<(SealingKey, Bytes), SealError> {
        let key = SealingKey(Secret::random());
        let form = self.wrap_session(keys, session_key, &key)?;
        Ok((key, form))
    }

    pub(super) fn wrap_session(
        &self,
        keys: &TenantKeys,
        SessionKey { tenant, session }: SessionKey,
        key: &SealingKey,
    ) -> Result<Bytes, SealError> {
        let number = keys.newest();
        let wrapping = self.tenant_key(tenant, keys, number)?;
        let owner = Owner::session(tenant, session);
        Ok(seal::seal(
            &wrapping,
            Kind::Key,
            number,
            owner,
            key.0.bytes(),
        ))
    }

    /// Opens a session's wrapped key.
    pub(crate) fn open_session_key(
        &self,
        keys: &TenantKeys,
        SessionKey { tenant, session }: SessionKey,
        form: &Bytes,
    ) -> Result<SealingKey, SealError> {
        if seal::has_kind(form, Kind::Transport) {
            // Up to version 0.3.0, a region stored the key in this form if the session had moved between two other
            // regions.
            let owner = Owner::session(tenant, session);
            let key = self.unwrap(Kind::Transport, owner, form)?;
            return Ok(SealingKey(key));
        }
        let number = seal::key_id(form)?;
        let wrapping = self.tenant_key(tenant, keys, number)?;
        let owner = Owner::session(tenant, session);
        open_secret(&wrapping, Kind::Key, number, owner, form).map(SealingKey)
    }

    /// Wraps a session's key by its tenant's newest key. `None` if that key has already wrapped it.
    pub(crate) fn rewrap_session_key(
        &self,
        keys: &TenantKeys,
        session_key: SessionKey,
        form: &Bytes,
    ) -> Result<Option<Bytes>, SealError> {
        if is_stored_form(form) && seal::key_id(form)? == keys.newest() {
            return Ok(None);
        }
        let key = self.open_session_key(keys, session_key, form)?;
        self.wrap_session(keys, session_key, &key).map(Some)
    }

    /// Wraps a session's key for transport to another shard, or for a backup's key file.
    pub(crate) fn wrap_for_transport(
        &self,
        keys: &TenantKeys,
        session_key: SessionKey,
        form: &Bytes,
    ) -> Result<Blob, SealError> {
        let key = self.open_session_key(keys, session_key, form)?;
        let owner = Owner::session(session_key.tenant, session_key.session);
        self.wrap(Kind::Transport, owner, &key.0).map(Blob)
    }

    /// Takes a session's key that was wrapped for transport, and wraps it by its tenant's newest key in this shard.
    pub(crate) fn unwrap_from_transport(
        &self,
        keys: &TenantKeys,
        session_key: SessionKey,
        form: &Bytes,
    ) -> Result<Blob, SealError> {
        let owner = Owner::session(session_key.tenant, session_key.session);
        let key = SealingKey(self.unwrap(Kind::Transport, owner, form)?);
        self.wrap_session(keys, session_key, &key).map(Blob)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encryption::keys::MasterKey;
    use model::id::{RegionId, SessionId, Slot};

    const TENANT: TenantId = TenantId(1);

    fn session(random: u8) -> SessionId {
        SessionId::new(
            RegionId::new(1).expect("in range"),
            Slot::wrapping(3),
            [random; 16],
        )
    }

    fn with_key(ring: &KeyRing) -> TenantKeys {
        TenantKeys {
            keys: vec![(1, ring.new_tenant_key(TENANT).unwrap())],
            erased: None,
        }
    }

    #[test]
    fn a_wrapped_key_opens_for_its_session_with_its_tenants_key_only() {
        let ring = KeyRing::new(MasterKey::new(7, [1; 32]), Vec::new());
        let (own, other) = (with_key(&ring), with_key(&ring));
        let session_key = SessionKey::new(TENANT, session(1));
        let (key, form) = ring.create_session_key(&own, session_key).unwrap();
        assert_eq!(model::shard::wrapping_key(&form), 1);
        let opened = ring.open_session_key(&own, session_key, &form).unwrap();
        assert_eq!(opened.0.bytes(), key.0.bytes());
        assert!(ring.open_session_key(&other, session_key, &form).is_err());
        assert!(
            ring.open_session_key(&own, SessionKey::new(TenantId(2), session(1)), &form)
                .is_err()
        );
        assert!(
            ring.open_session_key(&own, SessionKey::new(TENANT, session(2)), &form)
                .is_err()
        );
        let newer = KeyRing::new(MasterKey::new(8, [2; 32]), Vec::new());
        assert_eq!(
            newer
                .open_session_key(&own, session_key, &form)
                .unwrap_err(),
            SealError::NoMasterKey(7)
        );
        let rotated = KeyRing::new(MasterKey::new(8, [2; 32]), vec![MasterKey::new(7, [1; 32])]);
        assert!(rotated.open_session_key(&own, session_key, &form).is_ok());
    }

    #[test]
    fn a_key_goes_under_its_tenants_next_one_and_to_another_shard() {
        let ring = KeyRing::new(MasterKey::new(7, [1; 32]), Vec::new());
        let (mut keys, there) = (with_key(&ring), with_key(&ring));
        let session_key = SessionKey::new(TENANT, session(1));
        let (key, form) = ring.create_session_key(&keys, session_key).unwrap();
        assert_eq!(ring.rewrap_session_key(&keys, session_key, &form), Ok(None));
        keys.keys.push((2, ring.new_tenant_key(TENANT).unwrap()));
        let anew = ring
            .rewrap_session_key(&keys, session_key, &form)
            .unwrap()
            .expect("it was old");
        keys.keys.remove(0);
        assert!(ring.open_session_key(&keys, session_key, &form).is_err());
        let opened = ring.open_session_key(&keys, session_key, &anew).unwrap();
        assert_eq!(opened.0.bytes(), key.0.bytes());
        let travels = ring.wrap_for_transport(&keys, session_key, &anew).unwrap();
        let stored = ring
            .rewrap_session_key(&keys, session_key, &travels.0)
            .unwrap();
        assert!(stored.is_some_and(|form| is_stored_form(&form)));
        let arrived = ring
            .unwrap_from_transport(&there, session_key, &travels.0)
            .unwrap();
        let opened = ring
            .open_session_key(&there, session_key, &arrived.0)
            .unwrap();
        assert_eq!(opened.0.bytes(), key.0.bytes());
    }

    #[test]
    fn a_rotated_master_key_wraps_anew_what_the_older_one_wrapped() {
        let (one, two) = (MasterKey::new(1, [1; 32]), MasterKey::new(2, [2; 32]));
        let ring = KeyRing::new(one.clone(), Vec::new());
        let mut keys = with_key(&ring);
        let session_key = SessionKey::new(TENANT, session(1));
        let (_, form) = ring.create_session_key(&keys, session_key).unwrap();
        let newer = two.name();
        assert!(
            !ring.use_key(&newer) && ring.lacks_cluster_key(),
            "it is not here"
        );
        ring.replace_file_keys(vec![one.clone(), MasterKey::new(2, [3; 32])]);
        assert!(
            !ring.use_key(&newer),
            "another one with its number is not it"
        );
        ring.replace_file_keys(vec![one, two.clone()]);
        assert_eq!((ring.ids(), ring.current()), (vec![1, 2], 1));
        assert!(ring.use_key(&newer) && !ring.lacks_cluster_key());
        let old = keys.keys[0].1.0.clone();
        let anew = ring.rewrap_tenant_key(TENANT, &old).unwrap();
        keys.keys[0].1 = anew.expect("an older key");
        let again = ring.rewrap_tenant_key(TENANT, &keys.keys[0].1.0);
        assert_eq!(again, Ok(None));
        // Another process, whose file has only the newer master key.
        let alone = KeyRing::new(two, Vec::new());
        assert!(alone.open_session_key(&keys, session_key, &form).is_ok());
    }
}
