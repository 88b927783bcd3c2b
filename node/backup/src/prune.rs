//! Removes old backups, and then the objects and keys that no other backup needs.
//!
//! A backup reserves `tenants/NAME` before it reads or writes anything else. While such a name has no table of contents,
//! only old tables of contents are removed. A backup that begins later builds on the last one, which always stays.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::backups::BackupSummary;
use environment::config::Keep;
use environment::console;
use environment::exit::{Exit, Problem};
use jiff::Timestamp;
use serde::Serialize;

use super::catalog::{self, FAILED, FOLDERS};
use super::keys::{self, KeyChanges, KeyFile};
use super::lists::salvage_list;
use super::losses;
use super::packs::checksums_name;
use super::set::{self, BackupSet, FORMAT_SINCE_15, time_of, writer_of};
use super::store::BackupStore;

/// A backup without a table of contents has broken off if it is older than this.
const MAX_DURATION: Duration = Duration::from_hours(24);

/// What is kept and what is removed.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Pruned {
    /// The backups that stay.
    pub kept: BTreeSet<String>,
    /// The others.
    pub removed: BTreeSet<String>,
    /// The size of the removed objects.
    pub freed_bytes: u64,
}

/// The backups that the rule keeps of these, which begin with the newest.
fn chosen<'a>(sets: &[&'a BackupSummary], keep: Keep) -> Vec<&'a str> {
    let mut kept: Vec<_> = sets
        .iter()
        .take(usize::from(keep.last.max(1)))
        .map(|set| set.set.as_str())
        .collect();
    for (count, period) in [
        (keep.daily, "%F"),
        (keep.weekly, "%G-%V"),
        (keep.monthly, "%Y-%m"),
    ] {
        let mut newest = sets.to_vec();
        newest.dedup_by_key(|set| time_of(&set.set).map(|time| time.strftime(period).to_string()));
        kept.extend(newest.iter().take(count.into()).map(|set| set.set.as_str()));
    }
    kept
}

/// Applies the rule to all backups, and again to each cluster's whole ones with sessions. So neither bad backups nor
/// those of a new, empty cluster push out the good ones. The last one before a loss of data stays, too.
fn decide(all: &[BackupSummary], keep: Keep) -> Pruned {
    let mut kinds: BTreeMap<Option<&str>, Vec<&BackupSummary>> = BTreeMap::new();
    for set in all.iter().rev().filter(|set| time_of(&set.set).is_some()) {
        kinds.entry(None).or_default().push(set);
        if set.whole && set.sessions > 0 {
            kinds.entry(Some(&set.cluster)).or_default().push(set);
        }
    }
    let mut wanted: BTreeSet<_> = kinds.values().flat_map(|sets| chosen(sets, keep)).collect();
    wanted.extend(losses::protected(all).into_keys());
    let (kept, removed) = all
        .iter()
        .map(|set| set.set.clone())
        .partition(|name| wanted.contains(name.as_str()) || time_of(name).is_none());
    Pruned {
        kept,
        removed,
        freed_bytes: 0,
    }
}

/// Says which backups [`prune`] would remove.
pub async fn plan(place: &BackupStore, keep: Keep) -> Result<Pruned, Problem> {
    Ok(decide(&catalog::summaries(place).await?, keep))
}

/// Removes the backups that the rule does not keep. It can be repeated after an interruption.
pub async fn prune(place: &BackupStore, keep: Keep) -> Result<Pruned, Problem> {
    prune_at(place, keep, Timestamp::now()).await
}

pub(crate) async fn prune_at(
    place: &BackupStore,
    keep: Keep,
    now: Timestamp,
) -> Result<Pruned, Problem> {
    let pruned = plan(place, keep).await?;
    read_sets(place, &pruned.kept).await?;
    for name in &pruned.removed {
        place.remove(&format!("sets/{name}.json")).await?;
        place.remove(&format!("{FAILED}/{name}")).await?;
    }
    place.flush().await?;
    sweep(place, pruned, now).await
}

/// Removes the objects and keys that no backup needs.
pub(crate) async fn sweep(
    place: &BackupStore,
    mut pruned: Pruned,
    now: Timestamp,
) -> Result<Pruned, Problem> {
    let objects = place.sizes(&FOLDERS).await?;
    let mut begun = begun(place).await?;
    let ended: BTreeSet<String> = set::list(place).await?.into_iter().collect();
    let is_over = |name: &String| {
        !ended.contains(name)
            && (pruned.removed.contains(name)
                || time_of(name).is_some_and(|began| began < now - MAX_DURATION))
    };
    for name in begun.extract_if(.., is_over) {
        place.remove(&format!("tenants/{name}")).await?;
    }
    if let Some(name) = begun.difference(&ended).next() {
        console::note(&format!(
            "backup {name} has not ended: a later prune frees the space, a day after it at the latest"
        ));
        return Ok(pruned);
    }
    let Some(sets) = read_sets(place, &ended).await? else {
        return Ok(pruned);
    };
    let needed: BTreeSet<_> = sets
        .iter()
        .flat_map(BackupSet::objects)
        .flat_map(|object| [object.name.clone(), checksums_name(&object.name)])
        .collect();
    let mut removed = Vec::new();
    for (name, bytes) in objects {
        if !needed.contains(&name) && time_of(writer_of(&name)).is_some() {
            place.remove(&name).await?;
            pruned.freed_bytes += bytes;
            removed.push(name);
        }
    }
    if !place.free_space(&removed).await {
        pruned.freed_bytes = 0;
    }
    for group in keys::shards(place).await? {
        prune_keys(place, &group, &sets, &begun).await?;
    }
    place.flush().await?;
    Ok(pruned)
}

/// The names of all backups that have begun.
async fn begun(place: &BackupStore) -> Result<BTreeSet<String>, Problem> {
    Ok(place
        .list("tenants")
        .await?
        .into_iter()
        .filter(|name| time_of(name).is_some())
        .collect())
}

/// The tables of contents. `None` if another command has just removed one. Fails if it is not known what one needs.
async fn read_sets(
    place: &BackupStore,
    names: &BTreeSet<String>,
) -> Result<Option<Vec<BackupSet>>, Problem> {
    let mut sets = Vec::new();
    for name in names {
        match BackupSet::find(place, name).await? {
            Some(set) if set.format <= FORMAT_SINCE_15 => sets.push(set),
            None if !set::list(place).await?.contains(name) => return Ok(None),
            _ => {
                let text = format!(
                    "sets/{name}.json is damaged or of a newer pspd, so it is not known what that backup needs"
                );
                return Err(Problem::new(Exit::Failed, text)
                    .hint("use the newest pspd; if the file is damaged, delete it"));
            }
        }
    }
    Ok(Some(sets))
}

/// Removes the keys of a shard's sessions that no backup lists. Whatever is doubtful waits for the next time.
async fn prune_keys(
    place: &BackupStore,
    group: &str,
    sets: &[BackupSet],
    known: &BTreeSet<String>,
) -> Result<(), Problem> {
    let file = KeyFile::read(place, group).await?;
    let mut unused: BTreeSet<_> = file.sessions().collect();
    for own in sets
        .iter()
        .rev()
        .flat_map(|set| &set.groups)
        .filter(|own| own.group == group)
    {
        let (list, condition) = salvage_list(place, &own.list).await?;
        unused.retain(|key| condition.is_intact() && list.find(*key).is_none());
        if unused.is_empty() {
            break;
        }
    }
    // A backup that begins after this check replaces the file, or finds it replaced, and brings all its keys.
    if !unused.is_empty() && file.condition.is_intact() && begun(place).await?.is_subset(known) {
        file.replace(&KeyChanges {
            erased: unused,
            ..KeyChanges::default()
        })
        .await?;
    }
    Ok(())
}

#[test]
fn the_newest_of_each_period_stays_and_bad_backups_push_out_no_good_one() {
    let set = |day: &str, cluster: &str, sessions| BackupSummary {
        set: format!("{day}0000000Z"),
        cluster: cluster.to_owned(),
        sessions,
        whole: true,
        ..BackupSummary::default()
    };
    let days = [
        "20261031T03",
        "20261130T03",
        "20261226T03",
        "20261227T03",
        "20261230T03",
        "20261231T03",
        "20270101T03",
        "20270101T09",
    ];
    let mut all = days.map(|day| set(day, "old", 5)).to_vec();
    let keep = Keep {
        last: 0,
        daily: 2,
        weekly: 2,
        monthly: 3,
    };
    let mut kept: BTreeSet<_> = [1, 3, 5, 7]
        .map(|position| all[position].set.clone())
        .into();
    assert_eq!(decide(&all, keep).kept, kept);
    for month in 2..8 {
        all.extend([
            set(&format!("20270{month}01T03"), "old", 0),
            BackupSummary {
                whole: false,
                ..set(&format!("20270{month}02T03"), "old", 5)
            },
            set(&format!("20270{month}03T03"), "new", 1),
        ]);
    }
    kept.extend([19, 22, 24, 25].map(|position| all[position].set.clone()));
    assert_eq!(decide(&all, keep).kept, kept);
}
