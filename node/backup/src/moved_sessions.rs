//! Finds sessions that move while a backup reads one shard after the other.
//!
//! A session can leave a shard before that shard is read, and arrive in one that was read already. Then it is in no
//! list. So each shard reports which sessions have left it since the backup began, and where they went. After the last
//! shard, they are looked for there, until each is found or has ended.
//!
//! A session can also leave a shard after that shard was read, and arrive in one that is read later. Then it is in two
//! lists, and only its newest version counts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::id::{RegionId, SessionKey, Version};
use model::shard::Location;
use tokio::time::{Instant, sleep};

use super::cluster_keys::store_keys;
use super::keys::KeyFile;
use super::lists::{SessionList, decode_entry, read_list, salvage_list};
use super::set::Group;
use super::shard::ShardReader;
use super::source::SourceCluster;
use super::store::BackupStore;
use super::walk::{RegionSlots, Selection};
use environment::exit::Problem;

/// How long moving sessions are looked for. A move ends within seconds, even if the node that carries it out fails.
const SEARCH_TIMEOUT: Duration = Duration::from_mins(1);
/// The pause between two searches.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// The region that a session moved to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Destination {
    region: RegionId,
    /// The epoch in which it lives there.
    epoch: u32,
}

/// The sessions to look for.
#[derive(Default)]
pub(crate) struct MovedSessions(BTreeMap<SessionKey, Destination>);

impl MovedSessions {
    fn add(&mut self, key: SessionKey, to: Destination) {
        let known = self.0.entry(key).or_insert(to);
        if to.epoch > known.epoch {
            *known = to;
        }
    }

    /// Adds the sessions that a shard of this region reported.
    pub(crate) fn note(&mut self, region: RegionId, shard: &ShardReader<'_>) {
        for (key, known) in &shard.locations {
            if let Location::Moved(away) = known {
                let (region, epoch) = (away.home, away.epoch);
                self.add(*key, Destination { region, epoch });
            }
        }
        for (key, version) in &shard.new {
            let epoch = version.epoch;
            self.add(*key, Destination { region, epoch });
        }
    }

    /// Finds these sessions and adds them to the groups of their present regions. `ranges` has the slots with which each
    /// group was read. Returns how many were moving at every search.
    pub(crate) async fn find(
        mut self,
        source: &SourceCluster<'_>,
        place: &BackupStore,
        set: &str,
        groups: &mut [Group],
        ranges: &[RegionSlots],
    ) -> Result<u64, Problem> {
        let end = Instant::now() + SEARCH_TIMEOUT;
        while !self.0.is_empty() && Instant::now() < end {
            let mut left = Self::default();
            for (group, range) in groups.iter_mut().zip(ranges) {
                self.find_in(source, place, set, *range, group, &mut left)
                    .await?;
            }
            let waits = |(key, to): (&SessionKey, &Destination)| self.0.get(key) == Some(to);
            if left.0.iter().any(waits) {
                sleep(SEARCH_INTERVAL).await;
            }
            self = left;
        }
        Ok(self.0.len() as u64)
    }

    /// Looks for the sessions that moved to this group's slots, also if a split has divided these since. Those that have not
    /// arrived yet, or have moved on, are added to `left`.
    async fn find_in(
        &self,
        source: &SourceCluster<'_>,
        place: &BackupStore,
        set: &str,
        range: RegionSlots,
        group: &mut Group,
        left: &mut Self,
    ) -> Result<(), Problem> {
        let is_here = |(key, to): &(&SessionKey, &Destination)| {
            to.region == range.region && range.slots.contains(key.session.slot())
        };
        let mut here = self.0.iter().filter(is_here).peekable();
        if here.peek().is_none() {
            return Ok(());
        }
        let list = read_list(place, &group.list).await?;
        let is_listed = |key: SessionKey, to: &Destination| {
            let row = list.find(key).map(decode_entry);
            row.is_some_and(|(version, _)| version.epoch >= to.epoch)
        };
        let here = here.filter(|(key, to)| !is_listed(**key, to));
        let here: Vec<SessionKey> = here.map(|(key, _)| *key).collect();
        if here.is_empty() {
            return Ok(());
        }
        let file = KeyFile::read(place, &group.group).await?;
        let mut shard = ShardReader::with_packs(place, set, group.packs.clone());
        let selection = Selection::new(source, range, &here);
        shard.read_only(selection, &group.group).await?;
        for key in here {
            let to = self.0[&key];
            match shard.locations.get(&key) {
                // The session was found and read, or was erased, or the backup lacks its shard.
                None => {}
                Some(Location::Deleted(last)) if last.is_none_or(|it| it.epoch >= to.epoch) => {}
                Some(Location::Moved(away)) if away.epoch > to.epoch => {
                    let (region, epoch) = (away.home, away.epoch);
                    left.add(key, Destination { region, epoch });
                }
                // The session has not arrived yet.
                Some(_) => left.add(key, to),
            }
        }
        store_keys(source, range, file, std::mem::take(&mut shard.change)).await?;
        let list = list.merge(&shard.list);
        group.packs = shard.finish_packs(&group.group).await?;
        group.store_list(place, set, list).await
    }
}

/// The newest versions of sessions that are in a list outside their birth region. All other sessions are in one list
/// only.
pub(crate) async fn newest(
    place: &BackupStore,
    groups: &[Group],
) -> Result<BTreeMap<SessionKey, Version>, Problem> {
    let region_of = |group: &Group| group.group.split('-').next().map(str::to_owned);
    let regions: BTreeSet<_> = groups.iter().map(region_of).collect();
    let mut newest = BTreeMap::new();
    if regions.len() < 2 {
        return Ok(newest);
    }
    let born_in = |key: &SessionKey| Some(format!("r{}", key.session.birth_region().get()));
    for group in groups {
        let (list, region) = (salvage_list(place, &group.list).await?.0, region_of(group));
        for (key, row) in list.iter().filter(|(key, _)| born_in(key) != region) {
            let version = decode_entry(row).0;
            let known = newest.entry(key).or_insert(version);
            *known = version.max(*known);
        }
    }
    for group in groups {
        let (list, region) = (salvage_list(place, &group.list).await?.0, region_of(group));
        let born = newest.iter_mut().filter(|(key, _)| born_in(key) == region);
        for (key, known) in born {
            let row = list.find(*key).map(decode_entry);
            *known = row.map_or(*known, |(version, _)| version.max(*known));
        }
    }
    Ok(newest)
}

/// The list without the sessions of which another list has a newer version.
pub(crate) fn without_older(
    list: &SessionList,
    newest: &BTreeMap<SessionKey, Version>,
) -> SessionList {
    let is_older = |key: SessionKey| {
        let newest = newest.get(&key);
        let own = newest.and_then(|_| list.find(key)).map(decode_entry);
        own.is_some_and(|(version, _)| newest.is_some_and(|newest| version < *newest))
    };
    list.without(is_older)
}
