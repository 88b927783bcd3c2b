//! The table of contents of a backup.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use api::admin::Proof;
use jiff::Timestamp;
use model::format::Format;
use model::id::{RegionId, ShardId};
use model::meta::DataLoss;
use serde::{Deserialize, Serialize};

use super::lists::{SessionList, decode_entry};
use super::store::{BackupStore, Object};
use environment::exit::{Exit, OrProblem as _, Problem};

const FOLDER: &str = "sets";
/// The format of backups without ledgers.
const FORMAT: u32 = 1;
/// The format of backups with ledgers, since pspd 0.9.0.
pub(crate) const FORMAT_WITH_LEDGERS: u32 = 2;
/// The format of backups of clusters from format 15 on. pspd 0.9.0 cannot decode all of their sessions, and refuses
/// this number. It also writes no incremental backup after one, which would ignore the owner of the place.
pub(crate) const FORMAT_SINCE_15: u32 = 3;

/// The format of the backups of a cluster that writes this format.
pub(crate) fn format_for(cluster: Format) -> u32 {
    match cluster.cmp(&Format::LEDGER_EVENTS) {
        Ordering::Less => FORMAT,
        Ordering::Equal => FORMAT_WITH_LEDGERS,
        Ordering::Greater => FORMAT_SINCE_15,
    }
}

/// One backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupSet {
    /// The layout of this backup.
    pub format: u32,
    /// The time when it began, as in `20261217T093000000Z`.
    pub name: String,
    /// The id of the cluster.
    pub cluster: String,
    /// Plans, tenants and API keys.
    pub tenants: Object,
    /// Authenticates the backup under the master key. Backups of pspd 0.1.0 have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proof: Option<Proof>,
    /// The shards.
    pub groups: Vec<Group>,
    /// The ledgers of the record groups, by their names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub records: BTreeMap<String, Ledgers>,
    /// The number of sessions that it lacks, because they were moving whenever they were looked for.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub missing: u64,
    /// Whether it lacks shards that did not answer. Backups of clusters before format 15 do not say so.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
    /// The cluster's unresolved losses of data when it began. Since format 16.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<DataLoss>,
    /// Set if the cluster wrote a format that was not released.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub draft: Option<Draft>,
    /// The hash of all the rest, which shows damage without a master key. Since format 15.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checksum: Option<String>,
}

/// A draft of a format. A program of another draft would misread its sessions and tenants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Draft {
    /// The format of the cluster.
    pub format: u16,
    /// The number of the draft.
    pub number: u16,
}

impl Draft {
    /// The draft of this format that this program writes; `None` if the format is released.
    pub(crate) fn of(format: u16) -> Option<Self> {
        Format(format).draft().map(|number| Self { format, number })
    }

    pub(crate) fn is_readable(self) -> bool {
        Self::of(self.format) == Some(self)
    }
}

const fn is_zero(missing: &u64) -> bool {
    *missing == 0
}

/// A shard in a backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Group {
    /// Its name, as in `r1-s0`.
    pub group: String,
    /// The log time of the state, in milliseconds since 1970.
    pub at: u64,
    /// The number of its sessions.
    pub sessions: u64,
    /// The list of its sessions.
    pub list: Object,
    /// The packs with its sessions, the oldest first.
    pub packs: Vec<Object>,
    /// The number of slots whose sessions its oldest packs have. `None` for all of a founding shard. Since format 15.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pack_slots: Option<u16>,
    /// The [`ContentHash`] of its sessions, in hex.
    pub content: String,
    /// Its ledgers. Backups of clusters before format 14 have none, nor has a shard that comes from a split.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ledgers: Option<Ledgers>,
}

/// The ledgers of a shard in a backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Ledgers {
    /// The summary of each.
    pub summaries: Object,
    /// The packs with their records and closed invoices, the oldest first.
    pub packs: Vec<Object>,
}

impl BackupSet {
    /// Loads the backup with this name, or the last one.
    pub async fn load(place: &BackupStore, name: Option<&str>) -> Result<Self, Problem> {
        let name = match name {
            Some(name) => name.to_owned(),
            None => list(place).await?.pop().ok_or_else(no_backup)?,
        };
        let found = place.find(&format!("{FOLDER}/{name}.json")).await?;
        let text =
            found.ok_or_else(|| Problem::new(Exit::NotFound, format!("no backup {name}")))?;
        let set: Self = serde_json::from_slice(&text)
            .or_problem(Exit::Failed, || format!("backup {name} is damaged"))?;
        if let Some(Draft { format, number }) = set.draft.filter(|draft| !draft.is_readable()) {
            let text = format!(
                "backup {name} has draft {number} of the unreleased format {format}, which this version of pspd does not read"
            );
            let hint = "drafts are not migrated: use the build of pspd that made the backup";
            return Err(Problem::new(Exit::Failed, text).hint(hint));
        }
        match set.format {
            FORMAT..=FORMAT_SINCE_15 if set.name != name => {
                let text = format!(
                    "the table of contents of backup {name} belongs to backup {}",
                    set.name
                );
                Err(Problem::new(Exit::Failed, text))
            }
            _ if set.is_damaged() => Err(Problem::new(
                Exit::Failed,
                format!("sets/{name}.json was changed or is damaged: it is not what was backed up"),
            )),
            FORMAT..=FORMAT_SINCE_15 => Ok(set),
            other => Err(Problem::new(
                Exit::Failed,
                format!(
                    "backup {name} has format {other}, which this version of pspd does not know: use a newer one"
                ),
            )),
        }
    }

    /// Reads a table of contents of any format, to learn its cluster and its lists. `None` if it is damaged.
    pub(crate) async fn find(place: &BackupStore, name: &str) -> Result<Option<Self>, Problem> {
        let text = place.find(&format!("{FOLDER}/{name}.json")).await?;
        Ok(text
            .and_then(|text| serde_json::from_slice::<Self>(&text).ok())
            .filter(|set| !set.is_damaged()))
    }

    /// The number of its sessions.
    pub fn sessions(&self) -> u64 {
        let counts = self.groups.iter().map(|group| group.sessions);
        counts.fold(0, u64::saturating_add)
    }

    /// The regions of its shards.
    pub fn regions(&self) -> BTreeSet<RegionId> {
        self.groups
            .iter()
            .filter_map(|group| region_of(&group.group))
            .collect()
    }

    /// The ledgers of all groups.
    pub(crate) fn ledgers(&self) -> impl Iterator<Item = &Ledgers> {
        self.groups
            .iter()
            .filter_map(|group| group.ledgers.as_ref())
            .chain(self.records.values())
    }

    /// All objects that it needs, but for its table of contents and the keys. A pack comes once for each shard that uses it.
    pub(crate) fn objects(&self) -> impl Iterator<Item = &Object> {
        let of_groups = self
            .groups
            .iter()
            .flat_map(|group| group.packs.iter().chain([&group.list]));
        let of_ledgers = self
            .ledgers()
            .flat_map(|ledgers| ledgers.packs.iter().chain([&ledgers.summaries]));
        of_groups.chain(of_ledgers).chain([&self.tenants])
    }

    /// The hash of the table of contents without the proof.
    pub(crate) fn hash(&self) -> Result<String, Problem> {
        Self {
            proof: None,
            ..self.clone()
        }
        .sum()
    }

    fn is_damaged(&self) -> bool {
        let has_one = self.format == FORMAT_SINCE_15
            || self.format < FORMAT_SINCE_15 && self.checksum.is_some();
        has_one && self.checksum != self.sum().ok()
    }

    fn sum(&self) -> Result<String, Problem> {
        let text = serde_json::to_vec(&Self {
            checksum: None,
            ..self.clone()
        });
        let text = text.or_problem(Exit::Failed, || "cannot write the backup")?;
        Ok(blake3::hash(&text).to_hex().to_string())
    }

    /// Fails if shards or sessions are missing.
    pub fn check_whole(&self) -> Result<(), Problem> {
        if self.partial {
            let text = format!(
                "backup {} is partial: it lacks the shards that did not answer",
                self.name
            );
            return Err(Problem::new(Exit::Unavailable, text)
                .hint("`pspd backup ls` shows which backups are whole"));
        }
        self.check_complete()
    }

    /// Fails if sessions are missing, and says how many.
    pub fn check_complete(&self) -> Result<(), Problem> {
        if self.missing == 0 {
            return Ok(());
        }
        let text = format!(
            "backup {} lacks {} sessions, which were moving whenever they were looked for",
            self.name, self.missing
        );
        let hint = "it has all others; create another backup, which looks for them again";
        Err(Problem::new(Exit::Unavailable, text).hint(hint))
    }

    /// Stores the table of contents. This makes the backup complete.
    pub(crate) async fn store(&self, place: &BackupStore) -> Result<(), Problem> {
        let checksum = (self.format >= FORMAT_SINCE_15).then_some(self.sum()?);
        let text = serde_json::to_vec_pretty(&Self {
            checksum,
            ..self.clone()
        });
        let text = text.or_problem(Exit::Failed, || "cannot write the backup")?;
        let name = format!("{FOLDER}/{}.json", self.name);
        place.put(&name, text.into()).await.map(drop)
    }

    /// A hash of all sessions. It is the same for all backups of the same content, whatever shards the sessions are in.
    pub fn content(&self) -> String {
        let mut sum = ContentHash::default();
        for group in &self.groups {
            let mut part = [0; 32];
            // A damaged hash is left out, so the result differs.
            if hex::decode_to_slice(&group.content, &mut part).is_ok() {
                sum.add(&part);
            }
        }
        sum.text()
    }
}

/// The problem of a command that needs a backup in a place without any.
pub(crate) fn no_backup() -> Problem {
    Problem::new(Exit::NotFound, "there is no backup in this place")
        .hint("is its name spelled right, and is its disk mounted?")
}

/// The name of a backup that begins at this time.
pub(crate) fn name_at(time: Timestamp) -> String {
    time.strftime("%Y%m%dT%H%M%S%3fZ").to_string()
}

/// The second in which the backup with this name began. `None` if no backup has such a name.
pub(crate) fn time_of(name: &str) -> Option<Timestamp> {
    let seconds = name
        .get(..15)
        .filter(|_| name.len() <= 19 && name.ends_with('Z'))?;
    Timestamp::strptime("%Y%m%dT%H%M%S%z", format!("{seconds}+0000")).ok()
}

/// The name of the backup that has stored an object.
pub(crate) fn writer_of(object: &str) -> &str {
    object.split('/').nth(1).unwrap_or_default()
}

/// The names of all backups, the oldest first.
pub async fn list(place: &BackupStore) -> Result<Vec<String>, Problem> {
    let names = place.list(FOLDER).await?.into_iter();
    let names = names.filter_map(|name| name.strip_suffix(".json").map(str::to_owned));
    Ok(names.collect())
}

/// The sum of the hashes of sessions, modulo 2^64 in each of four parts. The order does not matter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ContentHash([u64; 4]);

impl ContentHash {
    /// The sum for all sessions of a list.
    pub(crate) fn of(list: &SessionList) -> Self {
        let mut sum = Self::default();
        list.iter()
            .for_each(|(_, row)| sum.add(&decode_entry(row).1));
        sum
    }

    pub(crate) fn add(&mut self, hash: &[u8; 32]) {
        for (sum, part) in self.0.iter_mut().zip(hash.as_chunks().0) {
            *sum = sum.wrapping_add(u64::from_be_bytes(*part));
        }
    }

    pub(crate) fn text(self) -> String {
        self.0.iter().map(|part| format!("{part:016x}")).collect()
    }
}

/// The region of a shard, from its name.
pub(crate) fn region_of(group: &str) -> Option<RegionId> {
    let region = group.strip_prefix('r')?.split('-').next()?;
    RegionId::new(region.parse().ok()?)
}

/// The number of a shard, from its name.
pub(crate) fn shard_of(group: &str) -> Option<ShardId> {
    Some(ShardId(group.split_once("-s")?.1.parse().ok()?))
}
