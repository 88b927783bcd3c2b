//! Chooses what a new backup takes over from the last one.

use std::iter;

use client::Http;
use environment::console;
use environment::exit::Problem;
use model::id::GroupId;

use super::proof;
use super::set::{self, BackupSet, Group, writer_of};
use super::source::{Shard, SourceCluster};
use super::store::{BackupStore, Object};

/// The packs of changes that a group may always have, and may never have.
const CHANGE_PACKS: std::ops::Range<usize> = 7..200;

/// Whether a group is stored whole again, because its changes outweigh its last whole backup. So a backup is at most about
/// twice as large as its content, three times after a split, and old packs can be pruned.
fn has_outgrown(packs: &[Object]) -> bool {
    let first = packs.first().map(|pack| writer_of(&pack.name));
    let (whole, changes): (Vec<_>, Vec<_>) = packs
        .iter()
        .partition(|pack| Some(writer_of(&pack.name)) == first);
    let bytes = |packs: &[&Object]| packs.iter().map(|pack| pack.bytes).sum::<u64>();
    changes.len() >= CHANGE_PACKS.end
        || changes.len() >= CHANGE_PACKS.start && bytes(&changes) > bytes(&whole)
}

/// The last backup in this place, if it is an authentic one of this cluster.
pub(crate) async fn base_of(
    servers: &Http,
    place: &BackupStore,
    source: &SourceCluster<'_>,
) -> Result<Option<BackupSet>, Problem> {
    let Some(name) = set::list(place).await?.pop() else {
        return Ok(None);
    };
    let found = BackupSet::find(place, &name).await?;
    if found.is_none_or(|last| last.draft.is_some_and(|draft| !draft.is_readable())) {
        console::note("the last backup cannot be read, so everything is stored again");
        return Ok(None);
    }
    let mut last = BackupSet::load(place, Some(&name)).await?;
    let fits = last.cluster == source.cluster.cluster && is_authentic(servers, &last).await?;
    if !fits {
        return Ok(None);
    }
    last.records
        .retain(|_, ledgers| !has_outgrown(&ledgers.packs));
    last.groups.retain(|group| !has_outgrown(&group.packs));
    for group in &mut last.groups {
        group
            .ledgers
            .take_if(|ledgers| has_outgrown(&ledgers.packs));
    }
    without_lost_packs(place, last).await.map(Some)
}

/// What the last backup has of a shard: the shard itself, or the one from which it was split off since.
///
/// A restore reads a pack once for each shard that uses it. So packs are used after one split, and not after a second.
pub(crate) fn base_of_shard<'a>(last: &'a BackupSet, shard: &Shard) -> Option<&'a Group> {
    let table = &shard.table;
    let mut lineage = iter::successors(Some(shard.id), |id| Some(table.origin(*id)?.parent));
    let group = lineage.find_map(|id| {
        let name = GroupId::Shard(shard.region, id).to_string();
        last.groups.iter().find(|group| group.group == name)
    })?;
    let packed = group.pack_slots;
    let packed = packed.unwrap_or_else(|| shard.founding_slots().width());
    (table.slots(shard.id).width() >= packed / 2).then_some(group)
}

/// The last backup without the shards of which a pack is missing or has another size. A new backup would refer to that
/// pack, so it stores these shards again.
async fn without_lost_packs(
    place: &BackupStore,
    mut last: BackupSet,
) -> Result<BackupSet, Problem> {
    let of_sessions = last.groups.iter().flat_map(|group| &group.packs);
    let mut lost = place.find_lost("data", of_sessions).await?;
    let of_ledgers = last.ledgers().flat_map(|ledgers| &ledgers.packs);
    lost.extend(place.find_lost("ledgers", of_ledgers).await?);
    last.records.retain(|_, ledgers| {
        ledgers
            .packs
            .iter()
            .all(|pack| !lost.contains_key(&pack.name))
    });
    last.groups.retain(|group| {
        let of_ledgers = group.ledgers.iter().flat_map(|ledgers| &ledgers.packs);
        let mut packs = group.packs.iter().chain(of_ledgers);
        let first = packs.find_map(|pack| lost.get_key_value(&pack.name));
        if let Some((name, condition)) = first {
            console::note(&format!(
                "{name} {}, so all of {} is stored again: older backups may be damaged",
                condition.text(),
                group.group
            ));
        }
        first.is_none()
    });
    Ok(last)
}

/// Whether the last backup can be the base of a new one. It must be authentic, because the new backup authenticates
/// everything that it takes over.
async fn is_authentic(servers: &Http, last: &BackupSet) -> Result<bool, Problem> {
    let hash = last.hash()?;
    let is_authentic = match &last.proof {
        Some(proof) => matches!(proof::check(proof, servers, &hash).await, Ok(true)),
        // Nodes of version 0.1.0 cannot authenticate backups. If this is still so, the last backup is accepted.
        None => proof::make(servers, &hash).await?.is_none(),
    };
    if !is_authentic {
        console::note("the last backup is not authenticated, so everything is stored again");
    }
    Ok(is_authentic)
}
