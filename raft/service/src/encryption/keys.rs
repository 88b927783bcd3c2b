//! The master keys of the cluster, a key for each tenant in each shard, and a random key for each session.
//!
//! | key | is wrapped by | is stored in |
//! |---|---|---|
//! | a session's | its tenant's newest key in this shard | the shard, beside the session |
//! | a tenant's | a key made from the master key and the tenant (HKDF-SHA256) | the shard |
//! | a session's, on its way to another shard | a key made from the master key and the session | a backup's key file only |
//!
//! Keys are wrapped with AES-256-GCM. A wrapped key is bound to its owner, and names the key that wrapped it. Older
//! master keys stay in memory until the process ends, even if they have left their file, because something may still be
//! wrapped by them (`key_rotation/`). Keys are wiped when they are dropped, and print as `***`. Opened keys of tenants stay
//! in memory for [`OPENED_KEY_TTL`] at most.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::hkdf;
use bytes::Bytes;
use model::lru::Lru;
use model::meta::MasterKeyId;
use parking_lot::{Mutex, RwLock};
use tokio::time::Instant;
use zeroize::Zeroizing;

use crate::encryption::seal::{self, Kind, Owner, SealError};
use crate::encryption::secret::{KEY_BYTES, Secret};
use crate::metrics;

/// How long opened keys of tenants stay in memory.
const OPENED_KEY_TTL: Duration = Duration::from_mins(1);
/// How many opened keys stay in memory, at most.
const MAX_OPENED_KEYS: usize = 10_000;
/// Missing master keys that have their own label in the metrics.
const MAX_MISSING_KEYS: usize = 16;

/// A key that wraps the keys of tenants.
#[derive(Clone, Debug)]
pub struct MasterKey {
    id: u32,
    secret: Secret,
}

impl MasterKey {
    /// The master key with this id. The id is stored with everything that the key wraps, so no two keys may share one.
    #[must_use]
    pub const fn new(id: u32, bytes: [u8; KEY_BYTES]) -> Self {
        Self {
            id,
            secret: Secret::new(bytes),
        }
    }

    /// The key's number, and a check value in which another key with this number differs.
    pub(crate) fn name(&self) -> MasterKeyId {
        let mut check = [0; 8];
        self.derive(b"psp edge master key name", &[], &mut check);
        MasterKeyId {
            number: self.id,
            check,
        }
    }

    /// The key under which this master key wraps the secrets of an owner.
    fn wrapping(&self, owner: Owner) -> Secret {
        let mut out = Zeroizing::new([0; KEY_BYTES]);
        self.derive(b"psp edge wrapping key", &owner.bytes(), &mut *out);
        Secret::new(*out)
    }

    /// Authenticates a hash. Only this master key gives the same result.
    fn prove(&self, hash: &[u8; 32]) -> [u8; 32] {
        let mut proof = [0; 32];
        self.derive(b"psp edge backup proof", hash, &mut proof);
        proof
    }

    fn derive(&self, salt: &[u8], info: &[u8], out: &mut [u8]) {
        struct Length(usize);
        impl hkdf::KeyType for Length {
            fn len(&self) -> usize {
                self.0
            }
        }
        let prk = hkdf::Salt::new(hkdf::HKDF_SHA256, salt).extract(self.secret.bytes());
        prk.expand(&[info], Length(out.len()))
            .and_then(|okm| okm.fill(out))
            .expect("HKDF-SHA256 gives up to 8160 bytes");
    }
}

/// The master keys of a node, and which of them wraps new keys. Clones share their state. The default has no key, for
/// an edge.
#[derive(Clone, Debug, Default)]
pub struct KeyRing {
    masters: Arc<RwLock<MasterKeys>>,
    pub(crate) opened_keys: Arc<Mutex<OpenedKeys>>,
}

/// Opened keys of tenants, by their wrapped forms.
#[derive(Debug, Default)]
pub(crate) struct OpenedKeys {
    keys: Lru<Bytes, Secret, MAX_OPENED_KEYS>,
    /// When the first of them was opened.
    since: Option<Instant>,
}

impl OpenedKeys {
    /// The key that was opened from this wrapped form.
    pub(crate) fn find(&mut self, form: &Bytes) -> Option<Secret> {
        if self
            .since
            .is_some_and(|since| since.elapsed() >= OPENED_KEY_TTL)
        {
            *self = Self::default();
        }
        self.keys.get(form).cloned()
    }

    pub(crate) fn keep(&mut self, form: &Bytes, key: &Secret) {
        self.since.get_or_insert_with(Instant::now);
        self.keys.insert(form.clone(), key.clone());
    }
}

#[derive(Debug, Default)]
struct MasterKeys {
    /// The key that wraps.
    current: Option<MasterKey>,
    /// The other keys in the file.
    older: Vec<MasterKey>,
    /// Keys that have left the file.
    removed: Vec<MasterKey>,
    /// Whether the key that the cluster uses is missing.
    lacks: bool,
    /// Whether the key that wraps has still to be compared with the cluster's.
    is_unchecked: bool,
    /// Numbers of missing keys that were needed, at most [`MAX_MISSING_KEYS`].
    missing: BTreeSet<u32>,
}

impl MasterKeys {
    /// The number of the key that wraps, or 0 if there is none.
    fn current_id(&self) -> u32 {
        self.current.as_ref().map_or(0, |key| key.id)
    }

    fn find(&self, id: u32) -> Option<&MasterKey> {
        let all = self.current.iter().chain(&self.older);
        all.chain(&self.removed).find(|master| master.id == id)
    }
}

impl KeyRing {
    /// New keys are wrapped by `current`. Keys that `others` have wrapped can still be opened.
    #[must_use]
    pub fn new(current: MasterKey, others: Vec<MasterKey>) -> Self {
        let ring = MasterKeys {
            current: Some(current),
            older: others,
            removed: Vec::new(),
            lacks: false,
            is_unchecked: false,
            missing: BTreeSet::new(),
        };
        Self {
            masters: Arc::new(RwLock::new(ring)),
            opened_keys: Arc::default(),
        }
    }

    /// Takes over the master keys of the file. The key that wraps stays, even if it has left the file. It is replaced
    /// only if it is not the one that the cluster uses, and the file has another one with its number.
    pub fn replace_file_keys(&self, keys: Vec<MasterKey>) {
        let mut ring = self.masters.write();
        let mut before = std::mem::take(&mut ring.older);
        let same = keys.iter().find(|key| key.id == ring.current_id()).cloned();
        if let Some(other) = same.filter(|_| ring.lacks) {
            before.extend(ring.current.replace(other));
        }
        let current = ring.current_id();
        ring.older = keys.into_iter().filter(|key| key.id != current).collect();
        for key in before {
            if ring.find(key.id).is_none() {
                ring.removed.push(key);
            }
        }
    }

    /// The numbers of the keys, in order, without those that have left the file.
    #[must_use]
    pub fn ids(&self) -> Vec<u32> {
        let ring = self.masters.read();
        let all = ring.current.iter().chain(&ring.older);
        let mut ids: Vec<u32> = all.map(|key| key.id).collect();
        ids.sort_unstable();
        ids
    }

    /// The number of the key that wraps, or 0 if there is none.
    #[must_use]
    pub fn current(&self) -> u32 {
        self.masters.read().current_id()
    }

    /// Authenticates a hash by the master key with this number, or by the one that wraps. Returns the number of the key
    /// too, or `None` if the key is missing.
    pub(crate) fn authenticate(&self, hash: &[u8; 32], id: Option<u32>) -> Option<(u32, [u8; 32])> {
        let ring = self.masters.read();
        let key = match id {
            Some(id) => ring.find(id)?,
            None => ring.current.as_ref()?,
        };
        Some((key.id, key.prove(hash)))
    }

    /// The number of a key with its check value.
    pub(crate) fn name_of(&self, id: u32) -> Option<MasterKeyId> {
        self.masters.read().find(id).map(MasterKey::name)
    }

    /// Counts that a missing master key was needed. An edge has none and needs none, so it counts nothing.
    pub(crate) fn count_missing(&self, id: u32) {
        let mut ring = self.masters.write();
        if ring.current.is_none() {
            return;
        }
        if ring.missing.len() < MAX_MISSING_KEYS {
            ring.missing.insert(id);
        }
        let is_counted = ring.missing.contains(&id);
        drop(ring);
        metrics::master_key_missing(is_counted.then_some(id));
    }

    /// Whether the key that the cluster uses was missing when this was last checked.
    #[must_use]
    pub fn lacks_cluster_key(&self) -> bool {
        self.masters.read().lacks
    }

    /// The same ring, which wraps no new key until its own has been found to be the cluster's.
    #[must_use]
    pub fn unchecked(self) -> Self {
        self.masters.write().is_unchecked = true;
        self
    }

    /// Whether new keys may be wrapped: the key that wraps is the cluster's.
    #[must_use]
    pub fn may_wrap(&self) -> bool {
        let ring = self.masters.read();
        !ring.lacks && !ring.is_unchecked
    }

    /// Notes that as many nodes of a new cluster have another key. Returns whether that is news.
    pub(crate) fn note_outvoted(&self) -> bool {
        !std::mem::replace(&mut self.masters.write().lacks, true)
    }

    /// Wraps by this key from now on. Returns whether this node has the key.
    pub(crate) fn use_key(&self, wanted: &MasterKeyId) -> bool {
        let mut ring = self.masters.write();
        if ring.current.as_ref().map(MasterKey::name) == Some(*wanted) {
            (ring.lacks, ring.is_unchecked) = (false, false);
            return true;
        }
        let at = ring.older.iter().position(|key| key.name() == *wanted);
        ring.lacks = at.is_none();
        let Some(at) = at else { return false };
        ring.is_unchecked = false;
        let next = ring.older.swap_remove(at);
        let before = ring.current.replace(next);
        ring.older.extend(before);
        true
    }

    /// Wraps a secret by the current master key.
    pub(crate) fn wrap(
        &self,
        kind: Kind,
        owner: Owner,
        secret: &Secret,
    ) -> Result<Bytes, SealError> {
        let ring = self.masters.read();
        let master = ring.current.as_ref().ok_or(SealError::NoMasterKey(0))?;
        let (wrapping, id) = (master.wrapping(owner), master.id);
        drop(ring);
        Ok(seal::seal(&wrapping, kind, id, owner, secret.bytes()))
    }

    /// Opens a secret that was wrapped by any of this node's master keys.
    pub(crate) fn unwrap(
        &self,
        kind: Kind,
        owner: Owner,
        form: &Bytes,
    ) -> Result<Secret, SealError> {
        let id = seal::key_id(form)?;
        let wrapping = self.masters.read().find(id).map(|it| it.wrapping(owner));
        let wrapping = wrapping.ok_or_else(|| {
            self.count_missing(id);
            SealError::NoMasterKey(id)
        })?;
        // With a wrong key, intact data looks damaged.
        open_secret(&wrapping, kind, id, owner, form).map_err(|error| {
            if self.may_wrap() {
                error
            } else {
                SealError::NoMasterKey(id)
            }
        })
    }
}

/// Opens the secret in an envelope.
pub(crate) fn open_secret(
    wrapping: &Secret,
    kind: Kind,
    key_id: u32,
    owner: Owner,
    form: &Bytes,
) -> Result<Secret, SealError> {
    let plain = Zeroizing::new(seal::open(wrapping, kind, key_id, owner, form)?);
    let bytes = plain.as_slice().try_into();
    bytes.map(Secret::new).map_err(|_length| SealError::Damaged)
}

/// The key that seals a session's body and summary.
#[derive(Clone, Debug)]
pub(crate) struct SealingKey(pub(crate) Secret);

#[cfg(test)]
impl SealingKey {
    /// A key for tests that seal nothing.
    pub(crate) fn for_test() -> Self {
        Self(Secret::new([0; KEY_BYTES]))
    }
}

/// The key id in envelopes that a session's key has sealed. So far, each session has one key.
pub(crate) const SESSION_KEY_ID: u32 = 1;

#[cfg(test)]
mod tests {
    use model::id::TenantId;

    use super::*;

    #[test]
    fn a_wrong_key_gives_way_to_the_right_one_with_its_number() {
        let (wrong, right) = (MasterKey::new(1, [1; 32]), MasterKey::new(1, [2; 32]));
        let ring = KeyRing::new(wrong.clone(), Vec::new());
        let used = right.name();
        ring.replace_file_keys(vec![right.clone()]);
        assert!(!ring.use_key(&used), "it may be the file that is wrong");
        ring.replace_file_keys(vec![right]);
        assert!(ring.use_key(&used));
        ring.replace_file_keys(vec![wrong]);
        assert!(ring.use_key(&used), "what the cluster uses stays");
    }

    #[test]
    fn a_ring_without_a_key_wraps_and_proves_nothing() {
        let ring = KeyRing::default();
        assert_eq!((ring.ids(), ring.current()), (Vec::new(), 0));
        let owner = Owner::tenant(TenantId(1));
        let wrapped = ring.wrap(Kind::Transport, owner, &Secret::random());
        assert_eq!(wrapped, Err(SealError::NoMasterKey(0)));
        assert_eq!(ring.authenticate(&[0; 32], None), None);
    }

    #[test]
    fn keys_print_as_stars() {
        let ring = KeyRing::new(MasterKey::new(7, [0xAB; 32]), Vec::new());
        let key = SealingKey(Secret::random());
        assert_eq!(format!("{key:?}"), "SealingKey(***)");
        assert!(!format!("{ring:?}").contains("171"));
    }
}
