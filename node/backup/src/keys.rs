//! The files below `keys/`: for each shard the wrapped keys of all sessions in all backups, and one file with the name
//! keys of tenants.
//!
//! Every backup replaces these files, and several may do so at once. So a file is read before the cluster is asked, and
//! replaced only if it has not changed since. No backup then drops the keys of another one, or brings back a key that
//! `pspd backup forget` has removed meanwhile.
//!
//! A session without a key counts as erased. So a file has a checksum and says which backups it covers, which tells a
//! lost key from a destroyed one.
//!
//! A split moves no key. The parent's file keeps the child's keys for the older backups, until these are pruned, and the
//! child's file gets them with the next backup. So an erasure searches all files.
//!
//! Each file has a copy, which follows it, and counts only if the file is missing, damaged or older.

use std::collections::BTreeSet;
use std::iter;

use bytes::{Buf as _, Bytes};
use model::codec::Blob;
use model::id::{SessionId, SessionKey, TenantId};
use model::shard::wrapping_key;

use super::lists::{KeyList, SessionList};
use super::set::{self, BackupSet, FORMAT_WITH_LEDGERS, region_of};
use super::source::SourceCluster;
use super::store::{BackupStore, Condition, ObjectVersion};
use environment::console;
use environment::exit::{Exit, Problem};

/// The file with the name keys of tenants.
pub(crate) const NAME_KEYS: &str = "names";
/// The end of a copy's name. Released programs take it for another shard's file, so they remove erased keys from it too.
const COPY: &str = ".copy";
/// How often a replacement is tried again because another backup was faster.
const MAX_ATTEMPTS: usize = 20;
/// The first row of a file. No tenant has this number.
///
/// | bytes | content |
/// |---|---|
/// | 5 | [`MARK`] |
/// | 24 | the fields of [`Coverage`], big-endian |
/// | 11 | random, so that each replacement changes the file |
/// | 32 | BLAKE3 of these 40 bytes and of all other rows |
///
/// Up to 0.9.0, all of it is random. So those versions and this one read each other's files.
const HEADER: SessionKey = SessionKey::new(TenantId::OPERATOR, SessionId::from_bytes([0; 16]));
const MARK: &[u8] = b"sum/2";
const CHECKSUM_AT: usize = 40;

/// The 17 digits in the name of a backup, as a number.
fn number_of(set: &str) -> u64 {
    let digits = set.chars().filter_map(|letter| letter.to_digit(10));
    let digits = digits.chain(iter::repeat(0)).take(17);
    digits.fold(0, |number, digit| number * 10 + u64::from(digit))
}

/// The backups of which a file has all keys that were not destroyed. Each field is the [`number_of`] a backup, or 0.
#[derive(Clone, Copy, Default)]
struct Coverage {
    /// The last backup before a missing, damaged or outdated file was replaced.
    lost_until: u64,
    /// The last backup before a file without a checksum was replaced.
    unproved_until: u64,
    /// The newest backup when the file was written. For a later one, the file is an outdated copy.
    newest: u64,
}

impl Coverage {
    fn read(header: &[u8; 72]) -> Self {
        let mut fields = &header[MARK.len()..];
        Self {
            lost_until: fields.get_u64(),
            unproved_until: fields.get_u64(),
            newest: fields.get_u64(),
        }
    }

    fn write(self, header: &mut [u8; 72]) {
        let fields = [self.lost_until, self.unproved_until, self.newest];
        let bytes = fields.map(u64::to_be_bytes).concat();
        header[MARK.len()..][..bytes.len()].copy_from_slice(&bytes);
    }
}

/// What it means that a file lacks a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MissingKey {
    Erased,
    /// It counts as erased, but the file had no checksum that would show a loss.
    Unproved,
    /// The file is or was missing, damaged or outdated.
    Lost,
}

fn checksum(header: &[u8; 72], rows: &KeyList) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&header[..CHECKSUM_AT]);
    *hasher.update(rows.as_bytes()).finalize().as_bytes()
}

/// The content of a file with these rows.
fn with_header(rows: &KeyList, coverage: Coverage) -> Bytes {
    let mut header: [u8; 72] = rand::random();
    header[..MARK.len()].copy_from_slice(MARK);
    coverage.write(&mut header);
    let checksum = checksum(&header, rows);
    header[CHECKSUM_AT..].copy_from_slice(&checksum);
    let mut first = KeyList::new();
    first.push(HEADER, &header);
    [first.as_bytes(), rows.as_bytes()].concat().into()
}

/// Changes of keys that a cluster reports.
#[derive(Clone, Default)]
pub(crate) struct KeyChanges {
    /// The existing keys, in order.
    pub(crate) keys: KeyList,
    /// The sessions whose keys were destroyed.
    pub(crate) erased: BTreeSet<SessionKey>,
    /// The erased tenants, whose keys in `keys` are not stored. `erased_tenants.rs` removes those that a file has.
    pub(crate) tenants: BTreeSet<TenantId>,
    /// The name of the backup that begins to use these keys, if any.
    pub(crate) set: Option<String>,
    /// Whether the keys of `erased` that a file has are only counted, and stay there.
    pub(crate) keeps_keys: bool,
}

impl KeyChanges {
    /// No changes yet, of this cluster.
    pub(crate) fn of(source: &SourceCluster<'_>) -> Self {
        Self {
            keeps_keys: source.keeps_keys,
            ..Self::default()
        }
    }

    /// Adds later changes.
    pub(crate) fn add(&mut self, later: Self) {
        self.keys = self.keys.merge(&later.keys);
        self.erased.extend(later.erased);
        self.tenants.extend(later.tenants);
    }
}

/// A file with keys, and the version that was read.
pub(crate) struct KeyFile<'a> {
    place: &'a BackupStore,
    pub(crate) name: String,
    /// All rows but the header.
    keys: KeyList,
    pub(crate) condition: Condition,
    /// `None` if the file has no checksum.
    coverage: Option<Coverage>,
    /// The version of the file when it was read.
    seen: ObjectVersion,
    /// Whether the file and its copy differ. Either may then have a key that the other has destroyed.
    pub(crate) differs_from_copy: bool,
}

impl<'a> KeyFile<'a> {
    /// Reads the keys of a shard, or [`NAME_KEYS`], as far as they are there.
    pub(crate) async fn read(place: &'a BackupStore, group: &str) -> Result<Self, Problem> {
        let name = format!("keys/{group}");
        let (bytes, seen) = place.read(&name).await?;
        let copy = place
            .find(&format!("{name}{COPY}"))
            .await?
            .filter(|copy| Some(copy) != bytes.as_ref());
        let mut file = Self::parse(place, name, &bytes.unwrap_or_default(), seen);
        if let Some(copy) = copy {
            file.differs_from_copy = true;
            let copy = Self::parse(place, String::new(), &copy, ObjectVersion::Missing);
            let is_better = |other: Coverage| {
                !file.condition.is_intact()
                    || file.coverage.is_some_and(|own| own.newest < other.newest)
            };
            if copy.condition.is_intact() && copy.coverage.is_some_and(is_better) {
                (file.keys, file.condition, file.coverage) =
                    (copy.keys, copy.condition, copy.coverage);
            }
        }
        Ok(file)
    }

    /// Gives the copy the content that the file has now, which may be that of a later backup.
    async fn update_copy(&self) -> Result<(), Problem> {
        let name = format!("{}{COPY}", self.name);
        for _ in 0..MAX_ATTEMPTS {
            let (copy, seen) = self.place.read(&name).await?;
            let Some(bytes) = self
                .place
                .find(&self.name)
                .await?
                .filter(|bytes| Some(bytes) != copy.as_ref())
            else {
                return Ok(());
            };
            if self.place.replace(&name, bytes, &seen).await? {
                return Ok(());
            }
        }
        Err(contended(&name))
    }

    fn parse(place: &'a BackupStore, name: String, bytes: &[u8], seen: ObjectVersion) -> Self {
        let rows = KeyList::salvage(bytes);
        let keys = rows.without(|key| key == HEADER);
        let header = rows.find(HEADER).filter(|header| header.starts_with(MARK));
        let is_intact = rows.as_bytes() == bytes
            && header.is_none_or(|header| header[CHECKSUM_AT..] == checksum(header, &keys));
        let condition = if bytes.is_empty() {
            Condition::Missing
        } else if is_intact {
            Condition::Intact
        } else {
            Condition::Damaged
        };
        Self {
            place,
            name,
            keys,
            condition,
            coverage: header.map(Coverage::read),
            seen,
            differs_from_copy: false,
        }
    }

    /// What it means that a key of this backup is not here.
    pub(crate) fn missing_key(&self, set: &BackupSet) -> MissingKey {
        if !self.condition.is_intact() {
            return MissingKey::Lost;
        }
        let number = number_of(&set.name);
        match self.coverage {
            Some(coverage) if number <= coverage.lost_until || number > coverage.newest => {
                MissingKey::Lost
            }
            Some(coverage) if number > coverage.unproved_until => MissingKey::Erased,
            _ => MissingKey::Unproved,
        }
    }

    /// The coverage of the file that replaces this one. A replacement hides no earlier loss.
    async fn next_coverage(&self, change: &KeyChanges) -> Result<Coverage, Problem> {
        let names = set::list(self.place).await?;
        let last = names.iter().map(|name| number_of(name)).max().unwrap_or(0);
        let mut next = Coverage::default();
        if self.condition == Condition::Missing {
            // The first file of a new shard has lost nothing, also of a backup that began before the last one.
            for name in names.iter().rev() {
                if self.is_used_by(name).await? {
                    next.lost_until = last;
                    break;
                }
            }
        } else if !self.condition.is_intact() {
            next.lost_until = last;
        } else if let Some(coverage) = self.coverage {
            next = coverage;
            for name in &names {
                if number_of(name) > coverage.newest && self.is_used_by(name).await? {
                    next.lost_until = last;
                    break;
                }
            }
        } else {
            next.unproved_until = last;
        }
        let own = change.set.as_deref().map_or(0, number_of);
        next.newest = next.newest.max(last).max(own);
        Ok(next)
    }

    /// Whether the backup with this name has written the file. A partial one leaves out some shards.
    async fn is_used_by(&self, name: &str) -> Result<bool, Problem> {
        let own = self.group();
        let set = BackupSet::find(self.place, name).await?;
        Ok(own == NAME_KEYS
            || set.is_none_or(|set| set.groups.iter().any(|group| group.group == own)))
    }

    /// Whether the file is damaged, or is missing although the last backup has written it.
    pub(crate) async fn has_lost_keys(&self) -> Result<bool, Problem> {
        if self.condition != Condition::Missing {
            return Ok(self.condition == Condition::Damaged);
        }
        let last = set::list(self.place).await?.pop();
        let Some(last) = last else { return Ok(false) };
        let Some(last) = BackupSet::find(self.place, &last).await? else {
            return Ok(true);
        };
        // Early releases wrote no name keys, and an empty file for a shard without sessions.
        let is_gone = self.seen == ObjectVersion::Missing;
        Ok(match self.group() {
            NAME_KEYS => last.format >= FORMAT_WITH_LEDGERS,
            shard => (last.groups.iter())
                .any(|group| group.group == shard && (is_gone || group.sessions > 0)),
        })
    }

    /// Takes the listed keys that this file has lost from the files of the region's other shards. After a split, backups
    /// store the keys of the child's sessions only in the child's file.
    pub(crate) async fn recover(&mut self, list: &SessionList) -> Result<(), Problem> {
        for group in shards(self.place).await? {
            if list.iter().all(|(key, _)| self.find(key).is_some()) {
                break;
            }
            if group != self.group() && region_of(&group) == region_of(self.group()) {
                let other = Self::read(self.place, &group).await?;
                if other.condition.is_intact() {
                    let listed = other.keys.without(|key| list.find(key).is_none());
                    self.keys = listed.merge(&self.keys);
                }
            }
        }
        Ok(())
    }

    /// The name of its shard, or [`NAME_KEYS`].
    pub(crate) fn group(&self) -> &str {
        self.name.trim_start_matches("keys/")
    }

    pub(crate) fn sessions(&self) -> impl Iterator<Item = SessionKey> {
        self.keys.iter().map(|(key, _)| key)
    }

    pub(crate) const fn place(&self) -> &'a BackupStore {
        self.place
    }

    pub(crate) fn find(&self, key: SessionKey) -> Option<&[u8; 72]> {
        self.keys.find(key)
    }

    /// Fails if a new row would replace one that another master key wraps.
    fn check_same_master_key(&self, new: &KeyList) -> Result<(), Problem> {
        let is_same = new.iter().all(|(key, form)| {
            self.find(key)
                .is_none_or(|old| wrapping_key(old) == wrapping_key(form))
        });
        if is_same || !self.condition.is_intact() {
            return Ok(());
        }
        let text = "this cluster got this place by a restore and has a newer master key, which all earlier backups would then need";
        let hint = "if this cluster replaces the other one for good, run the command once with --adopt; if this is a drill, give it a place of its own";
        Err(Problem::new(Exit::Refused, text).hint(hint))
    }

    /// Adds the new keys to the file and removes destroyed ones. Returns how many of these it had, or `None` if another
    /// backup has replaced the file since it was read.
    pub(crate) async fn replace(&self, change: &KeyChanges) -> Result<Option<u64>, Problem> {
        let is_gone = |key: SessionKey| change.erased.contains(&key);
        let gone = self.sessions().filter(|key| is_gone(*key)).count();
        let new = (change.keys).without(|key| change.tenants.contains(&key.tenant));
        if change.keeps_keys {
            self.check_same_master_key(&new)?;
        }
        let stays = |key: SessionKey| change.keeps_keys && self.find(key).is_some();
        let keys = self
            .keys
            .merge(&new)
            .without(|key| is_gone(key) && !stays(key));
        let bytes = with_header(&keys, self.next_coverage(change).await?);
        let has_lost_keys = self.has_lost_keys().await?;
        let is_replaced = self.place.replace(&self.name, bytes, &self.seen).await?;
        if is_replaced {
            self.update_copy().await?;
        }
        if is_replaced && has_lost_keys {
            console::note(&format!(
                "{} {}, so the cluster's keys are stored again: older backups may lack the keys of sessions that have ended since",
                self.name,
                self.condition.text()
            ));
        }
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
    Err(contended(&format!("keys/{group}")))
}

fn contended(file: &str) -> Problem {
    let text = format!("other backups have replaced {file} {MAX_ATTEMPTS} times meanwhile");
    Problem::new(Exit::Unavailable, text).hint("try again when the other backups have ended")
}

/// The shards that have a file.
pub(crate) async fn shards(place: &BackupStore) -> Result<BTreeSet<String>, Problem> {
    let names = place
        .list("keys")
        .await?
        .into_iter()
        .map(|name| name.trim_end_matches(COPY).to_owned());
    Ok(names.filter(|name| name != NAME_KEYS).collect())
}

/// Removes destroyed keys from the files of all shards, and returns how many there were. A session may have been in
/// another shard when it was backed up: it has moved since, its shard was split, or it was restored into a cluster with
/// another number of shards.
pub(crate) async fn purge(place: &BackupStore, erased: &KeyChanges) -> Result<u64, Problem> {
    let mut gone = 0;
    for group in shards(place).await? {
        let file = KeyFile::read(place, &group).await?;
        let has_any = file.sessions().any(|key| erased.erased.contains(&key));
        if has_any || file.differs_from_copy {
            let ask = async || Ok(KeyChanges::default());
            gone += update(place, &group, erased.clone(), ask).await?;
        }
    }
    Ok(gone)
}

/// The bytes of a wrapped key, for a row of a list.
pub(crate) fn wrapped_key<const N: usize>(form: &Blob) -> Result<&[u8; N], Problem> {
    let form = form.0.first_chunk();
    form.ok_or_else(|| Problem::new(Exit::Failed, "a key is too short"))
}
