//! The files below `keys/`: for each shard the wrapped keys of all sessions in all backups, and one file with the name
//! keys of tenants.
//!
//! Every backup replaces these files, and several may do so at once. So a file is read before the cluster is asked, and
//! replaced only if it has not changed since. No backup then drops the keys of another one, or brings back a key that
//! `pspd backup forget` has removed meanwhile.

use std::collections::BTreeSet;

use http::Method;
use model::backup::Frame;
use model::codec::Blob;
use model::id::{SessionId, SessionKey, TenantId};
use model::status::GroupStatus;

use super::lists::KeyList;
use super::source::{SourceCluster, with_retries};
use super::store::{BackupStore, ObjectVersion};
use client::Call;
use environment::exit::{Exit, Problem};

/// The file with the name keys of tenants.
pub(crate) const NAME_KEYS: &str = "names";
/// How often a replacement is tried again because another backup was faster.
const MAX_ATTEMPTS: usize = 20;
/// A row with random content, so that each replacement changes the file. No tenant has this number.
const GENERATION: SessionKey = SessionKey::new(TenantId::OPERATOR, SessionId::from_bytes([0; 16]));

/// Changes of keys that a cluster reports.
#[derive(Clone, Default)]
pub(crate) struct KeyChanges {
    /// The existing keys, in order.
    pub(crate) keys: KeyList,
    /// The sessions whose keys were destroyed.
    pub(crate) erased: BTreeSet<SessionKey>,
    /// The tenants whose keys were all destroyed.
    pub(crate) tenants: BTreeSet<TenantId>,
}

impl KeyChanges {
    /// All keys of these tenants were destroyed.
    pub(crate) fn of_tenants(tenants: BTreeSet<TenantId>) -> Self {
        Self {
            tenants,
            ..Self::default()
        }
    }

    /// Adds later changes.
    fn add(&mut self, later: Self) {
        self.keys = self.keys.merge(&later.keys);
        self.erased.extend(later.erased);
        self.tenants.extend(later.tenants);
    }

    fn has_erased(&self, key: SessionKey) -> bool {
        self.erased.contains(&key) || self.tenants.contains(&key.tenant)
    }
}

/// A file with keys, and the version that was read.
pub(crate) struct KeyFile<'a> {
    place: &'a BackupStore,
    name: String,
    keys: KeyList,
    /// The version of the file when it was read.
    seen: ObjectVersion,
}

impl<'a> KeyFile<'a> {
    /// Reads the keys of a shard, or [`NAME_KEYS`]. Empty if the file does not exist yet.
    pub(crate) async fn read(place: &'a BackupStore, group: &str) -> Result<Self, Problem> {
        let name = format!("keys/{group}");
        let (bytes, seen) = place.read(&name).await?;
        let keys = bytes.map_or_else(|| Some(KeyList::new()), |bytes| KeyList::read(&bytes));
        let keys = keys.ok_or_else(|| Problem::new(Exit::Failed, format!("{name} is damaged")))?;
        Ok(Self {
            place,
            name,
            keys,
            seen,
        })
    }

    pub(crate) const fn place(&self) -> &'a BackupStore {
        self.place
    }

    pub(crate) fn find(&self, key: SessionKey) -> Option<&[u8; 72]> {
        self.keys.find(key)
    }

    /// Adds the new keys to the file and removes destroyed ones. Returns how many of these it had, or `None` if another
    /// backup has replaced the file since it was read.
    pub(crate) async fn replace(&self, change: &KeyChanges) -> Result<Option<u64>, Problem> {
        let is_gone = |key: SessionKey| change.has_erased(key);
        let gone = self.keys.iter().filter(|(key, _)| is_gone(*key)).count();
        let mut generation = KeyList::new();
        generation.push(GENERATION, &rand::random());
        let keys = self.keys.merge(&change.keys).merge(&generation);
        let keys = keys.without(is_gone).into_bytes();
        let is_replaced = self.place.replace(&self.name, keys, &self.seen).await?;
        Ok(is_replaced.then_some(gone as u64))
    }
}

/// Updates a file with the changes that the cluster reports. Whenever another backup was faster, the cluster is asked
/// again. Returns how many destroyed keys the file had.
pub(crate) async fn update(
    place: &BackupStore,
    group: &str,
    mut change: KeyChanges,
    mut ask: impl AsyncFnMut() -> Result<KeyChanges, Problem>,
) -> Result<u64, Problem> {
    for _ in 0..MAX_ATTEMPTS {
        let file = KeyFile::read(place, group).await?;
        change.add(ask().await?);
        if let Some(gone) = file.replace(&change).await? {
            return Ok(gone);
        }
    }
    let text = format!("other backups have replaced keys/{group} {MAX_ATTEMPTS} times meanwhile");
    Err(Problem::new(Exit::Unavailable, text).hint("try again when the other backups have ended"))
}

/// Removes destroyed keys from the files of all shards, and returns how many there were. A session may have been in
/// another shard when it was backed up: it has moved since, or was restored into a cluster with another number of
/// shards.
pub(crate) async fn purge(place: &BackupStore, erased: &KeyChanges) -> Result<u64, Problem> {
    let mut gone = 0;
    for group in place.list("keys").await? {
        let file = KeyFile::read(place, &group).await?;
        let has_any = file.keys.iter().any(|(key, _)| erased.has_erased(key));
        if group != NAME_KEYS && has_any {
            let ask = async || Ok(KeyChanges::default());
            gone += update(place, &group, erased.clone(), ask).await?;
        }
    }
    Ok(gone)
}

/// Reads the keys of all sessions that live in a shard now, and which sessions were erased there.
pub(crate) async fn current_keys(
    source: &SourceCluster<'_>,
    group: &GroupStatus,
) -> Result<KeyChanges, Problem> {
    with_retries(|| read_keys(source, group)).await
}

async fn read_keys(source: &SourceCluster<'_>, group: &GroupStatus) -> Result<KeyChanges, Problem> {
    // With this time, the node sends no content.
    let path = format!("/admin/v1/backup/{}?since={}", group.group, u64::MAX);
    let mut frames = source.export(group, &Call::new(Method::GET, &path)).await?;
    let mut now = KeyChanges::default();
    loop {
        match frames.next().await? {
            Frame::Key(tenant, session, form) => now
                .keys
                .push(SessionKey { tenant, session }, wrapped_key(&form)?),
            Frame::Erased(tenant, session) => {
                now.erased.insert(SessionKey { tenant, session });
            }
            Frame::End(_) => return Ok(now),
            _ => {}
        }
    }
}

/// The bytes of a wrapped key, for a row of a list.
pub(crate) fn wrapped_key<const N: usize>(form: &Blob) -> Result<&[u8; N], Problem> {
    let form = form.0.first_chunk();
    form.ok_or_else(|| Problem::new(Exit::Failed, "a key is too short"))
}
