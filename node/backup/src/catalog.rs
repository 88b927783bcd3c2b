//! Describes the backups in a place, and says whether the last one is what an operator would want to restore.

use std::collections::BTreeMap;

use api::backups::BackupSummary;
use environment::exit::Problem;

use super::owner;
use super::set::{self, BackupSet};
use super::store::BackupStore;

/// The folders whose objects belong to one backup each.
pub(crate) const FOLDERS: [&str; 5] = ["data", "sums", "lists", "ledgers", "tenants"];

/// The folder with the name of each scheduled backup that has failed its verification.
pub(crate) const FAILED: &str = "failed";
/// For so long after its last backup, another cluster may be the wanted one.
const RIVAL_TIME: std::time::Duration = std::time::Duration::from_hours(30 * 24);

/// All backups, the oldest first. Fails if there is none.
pub async fn summaries(place: &BackupStore) -> Result<Vec<BackupSummary>, Problem> {
    let names = set::list(place).await?;
    if names.is_empty() {
        return Err(set::no_backup());
    }
    let (sizes, keys, mut all) = (
        place.sizes(&FOLDERS).await?,
        super::keys::shards(place).await?,
        Vec::new(),
    );
    let failed = place.list(FAILED).await?;
    for name in names {
        let found = BackupSet::find(place, &name).await?;
        let mut summary = BackupSummary {
            time: set::time_of(&name)
                .map(|time| time.to_string())
                .unwrap_or_default(),
            set: name,
            ..BackupSummary::default()
        };
        if let Some(set) = found {
            summary.sessions = set.sessions();
            let objects = set.objects().map(|object| (&object.name, object.bytes));
            let objects: BTreeMap<_, _> = objects.collect();
            summary.bytes = objects.into_values().fold(0, u64::saturating_add);
            summary.whole = !set.partial
                && !failed.contains(&set.name)
                && set.missing == 0
                && set
                    .groups
                    .iter()
                    .all(|group| group.sessions == 0 || keys.contains(&group.group))
                && set
                    .objects()
                    .all(|object| sizes.get(&object.name) == Some(&object.bytes));
            summary.cluster = set.cluster;
            summary.losses = set.losses;
        }
        all.push(summary);
    }
    Ok(all)
}

/// Why the last backup may not be the wanted one.
#[derive(Debug)]
pub struct Doubt {
    /// A sentence about it, and about the better one.
    pub why: String,
    /// The name of the better one.
    pub better: String,
}

/// Compares the last backup with the earlier ones.
pub async fn doubt(place: &BackupStore) -> Result<Option<Doubt>, Problem> {
    let (mut earlier, replaced) = (
        summaries(place).await?,
        owner::replaced_clusters(place).await,
    );
    let Some(last) = earlier.pop() else {
        return Ok(None);
    };
    let mut rivals = earlier
        .iter()
        .rev()
        .filter(|set| set.whole && set.sessions > 0)
        .enumerate();
    Ok(rivals.find_map(|(position, rival)| {
        let is_recent =
            set::time_of(&rival.set) > set::time_of(&last.set).map(|time| time - RIVAL_TIME);
        let what = if is_recent
            && rival.cluster != last.cluster
            && !replaced.contains(&rival.cluster)
            && last.whole
        {
            "is of another cluster"
        } else if !last.whole {
            "is not whole"
        } else if position == 0 && last.sessions < rival.sessions.div_ceil(2) {
            "is much smaller"
        } else {
            return None;
        };
        let why = format!(
            "backup {} has {} sessions; the last one, {}, has {} and {what}",
            rival.set, rival.sessions, last.set, last.sessions
        );
        Some(Doubt {
            why,
            better: rival.set.clone(),
        })
    }))
}
