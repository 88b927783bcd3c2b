//! Creates a backup. Each shard is read from one of its replicas, and only what was written since the last backup is
//! stored again.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use client::Http;
use environment::console;
use environment::exit::{Exit, Problem};
use jiff::Timestamp;
use model::format::Format;
use model::id::{SessionKey, TenantId};
use model::placement::SlotRange;

use super::base::{base_of, base_of_shard};
use super::cluster_keys::{keys_of_shard, live_sessions, store_keys};
use super::cluster_tenants::{ClusterTenants, read_tenants};
use super::frames::with_retries;
use super::keys::{self, KeyChanges, KeyFile, NAME_KEYS};
use super::lists::read_list;
use super::moved_sessions::{MovedSessions, newest, without_older};
use super::set::{self, BackupSet, Draft, FORMAT_WITH_LEDGERS, Group};
use super::shard::ShardReader;
use super::source::{Shard, SourceCluster};
use super::store::BackupStore;
use super::tenants::Tenants;
use super::walk::{RegionSlots, ShardWalk};
use super::{erased_tenants, ledgers, owner, proof};

/// Sessions that left their shard up to this long before the backup began may still be moving. It also allows for
/// clocks that differ.
const MARGIN: Duration = Duration::from_mins(10);
/// How often a new name is tried, because other backups may begin in the same millisecond.
const MAX_NAME_ATTEMPTS: u64 = 100;

/// The options of a backup.
#[derive(Clone, Copy)]
pub struct CreateOptions {
    /// Store everything, also what the last backup has.
    pub full: bool,
    /// Continue without shards that do not answer.
    pub partial: bool,
    /// What happens if the place belongs to another cluster.
    pub foreign: ForeignPlace,
}

/// What a command does in a place that belongs to another cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ForeignPlace {
    /// It fails, and changes nothing.
    Refuse,
    /// It gives the place to this cluster.
    Adopt,
}

/// Backs up a cluster. What its last backup in this place has is not stored again.
pub async fn create(
    servers: &Http,
    place: &BackupStore,
    wanted: CreateOptions,
) -> Result<BackupSet, Problem> {
    let (set, erasures) = create_at(servers, place, wanted, Timestamp::now()).await?;
    if erasures.is_err() {
        console::note(&format!(
            "backup {} is stored: {} sessions, {} missing",
            set.name,
            set.sessions(),
            set.missing
        ));
    }
    erasures.map(|()| set)
}

/// The same for a backup that is named after this time. Also returns whether all erasures have reached the place.
pub(crate) async fn create_at(
    servers: &Http,
    place: &BackupStore,
    wanted: CreateOptions,
    now: Timestamp,
) -> Result<(BackupSet, Result<(), Problem>), Problem> {
    let mut source = SourceCluster::open(servers).await?;
    check_answers(&source, wanted)?;
    if let Some(text) = source.missing() {
        console::note(&format!(
            "{text}: the backup does not have their sessions and ledgers"
        ));
    }
    let owner = owner::claim(&source, place, wanted.foreign == ForeignPlace::Adopt).await?;
    source.keeps_keys = owner.keeps_keys();
    // From here on, `prune` leaves alone what this backup may use.
    let name = new_name(place, now).await?;
    let stored = Box::pin(store(servers, place, source, owner, name.clone(), wanted)).await;
    if stored.is_err()
        && set::list(place)
            .await
            .is_ok_and(|sets| !sets.contains(&name))
    {
        // Otherwise a place that is full could not be pruned for a day.
        drop(place.remove(&format!("tenants/{name}")).await);
    }
    stored
}

/// Fails if shards do not answer, unless the backup may be partial.
fn check_answers(source: &SourceCluster<'_>, wanted: CreateOptions) -> Result<(), Problem> {
    let missing = source.missing().filter(|_| !wanted.partial);
    missing.map_or(Ok(()), |text| {
        let hint = "try again when they answer; --partial continues without their sessions, except those that other regions have taken over";
        Err(Problem::new(Exit::Unavailable, text).hint(hint))
    })
}

async fn store(
    servers: &Http,
    place: &BackupStore,
    source: SourceCluster<'_>,
    owner: owner::Owner,
    name: String,
    wanted: CreateOptions,
) -> Result<(BackupSet, Result<(), Problem>), Problem> {
    let base = if wanted.full {
        None
    } else {
        base_of(servers, place, &source).await?
    };

    let mut erased = KeyChanges::of(&source);
    let (mut groups, missing) =
        read_shards(&source, place, &name, base.as_ref(), &mut erased).await?;
    check_answers(&source, wanted)?;
    let mut erased_keys = keys::purge(place, &erased).await?;
    // Ledgers are read after the shards, so that they have all use of the sessions in the backup.
    let format = set::format_for(Format(source.cluster.format));
    let records = if format >= FORMAT_WITH_LEDGERS {
        ledgers::back_up(&source, place, &name, base.as_ref(), &mut groups).await?
    } else {
        BTreeMap::new()
    };
    // Tenants are read after the shards, so that every session's tenant is in the backup.
    let (found, name_keys) = update_name_keys(&source, place, Some(name.clone())).await?;
    erased_keys += name_keys;
    let tenants = Bytes::from(found.frames);
    erased_keys += erased_tenants::purge(place, &owner, Tenants::read(tenants.clone())?).await?;
    let object = format!("tenants/{name}");
    if place.find(&object).await?.is_none() {
        return Err(Problem::new(
            Exit::Failed,
            "this backup took more than a day, and `pspd backup prune` has removed its data",
        ));
    }
    let mut set = BackupSet {
        format,
        tenants: place.put(&object, tenants).await?,
        name,
        cluster: source.cluster.cluster.clone(),
        proof: None,
        checksum: None,
        groups,
        records,
        missing,
        partial: format >= set::FORMAT_SINCE_15 && source.missing().is_some(),
        losses: source.cluster.data_losses.clone(),
        draft: Draft::of(source.cluster.format),
    };
    set.proof = proof::make(servers, &set.hash()?).await?;
    if set.proof.is_none() {
        console::note("the backup is not authenticated, because the nodes run version 0.1.0");
    }
    // The table of contents is written last: it makes the backup complete.
    place.flush().await?;
    set.store(place).await?;
    place.flush().await?;
    let has_erasures = !erased.erased.is_empty() || !found.erased.is_empty();
    let removed = place.remove_old_keys().await.or_else(|problem| {
        if has_erasures {
            return Err(problem);
        }
        console::note(
            "older versions of keys/ cannot be removed: an erasure will not reach these backups",
        );
        Ok(())
    });
    Ok((set, owner.check_destroyed(erased_keys).and(removed)))
}

/// Reserves a name that no other backup has.
async fn new_name(place: &BackupStore, now: Timestamp) -> Result<String, Problem> {
    for millis in 0..MAX_NAME_ATTEMPTS {
        let name = set::name_at(now + Duration::from_millis(millis));
        if place.reserve(&format!("tenants/{name}")).await? {
            return Ok(name);
        }
    }
    Err(Problem::new(Exit::Unavailable, "too many backups begin at once").hint("try again"))
}

/// Stores what has changed in each shard since the last backup, then looks for sessions that moved meanwhile. Also
/// returns how many of these were not found. Adds the erased sessions to `erased`.
async fn read_shards(
    source: &SourceCluster<'_>,
    place: &BackupStore,
    set: &str,
    base: Option<&BackupSet>,
    erased: &mut KeyChanges,
) -> Result<(Vec<Group>, u64), Problem> {
    let erased_tenants = read_tenants(source).await?.erased;
    let mut began = began(source);
    let (mut groups, mut moved) = (Vec::new(), MovedSessions::default());
    let (mut walk, mut ranges) = (ShardWalk::of_cluster(source), Vec::new());
    while let Some(shard) = walk.shard().await? {
        let (name, region) = (shard.name(), shard.region);
        environment::progress::say(&format!(
            "backing up {name}, {} shards are done",
            groups.len()
        ));
        let before = base.and_then(|base| base_of_shard(base, &shard));
        let file = KeyFile::read(place, name).await?;
        let (slots, mut reader) = match read_shard(source, &shard, place, set, before, began).await
        {
            Err(problem) if problem.exit() == Exit::Refused && began.is_some() => {
                console::note(
                    "some nodes run an older version: sessions that move during the backup may be missing",
                );
                began = None;
                read_shard(source, &shard, place, set, before, None).await
            }
            read => read,
        }?;
        moved.note(region, &reader);
        let mut change = std::mem::take(&mut reader.change);
        change.tenants.clone_from(&erased_tenants);
        change.set = Some(set.to_owned());
        erased.erased.extend(change.erased.iter().copied());
        let range = RegionSlots { region, slots };
        store_keys(source, range, file, change).await?;
        groups.push(reader.finish(name).await?);
        ranges.push(range);
        walk.advance(slots);
    }
    let missing = moved.find(source, place, set, &mut groups, &ranges).await?;
    drop_older(place, set, &mut groups).await?;
    Ok((groups, missing))
}

/// The time in milliseconds since which sessions that left a shard may still be moving. `None` if sessions cannot move.
fn began(source: &SourceCluster<'_>) -> Option<u64> {
    let now = Timestamp::now().as_duration().unsigned_abs();
    let began = now.saturating_sub(MARGIN).as_millis();
    let began = u64::try_from(began).unwrap_or(u64::MAX);
    source.has_moves().then_some(began)
}

/// Reads a shard with the last backup as the base, or all of it if the base lacks too much. Also returns its slots.
async fn read_shard<'a>(
    source: &SourceCluster<'_>,
    shard: &Shard,
    place: &'a BackupStore,
    set: &'a str,
    before: Option<&Group>,
    moved_since: Option<u64>,
) -> Result<(SlotRange, ShardReader<'a>), Problem> {
    with_retries(|| async {
        let mut reader = ShardReader::new(place, set, shard, before).await?;
        let (mut slots, is_known) = reader.read(source, shard, moved_since).await?;
        if !is_known {
            reader = ShardReader::new(place, set, shard, None).await?;
            slots = reader.read(source, shard, moved_since).await?.0;
        }
        Ok((slots, reader))
    })
    .await
}

/// Removes from each list the sessions of which another list has a newer version.
async fn drop_older(place: &BackupStore, set: &str, groups: &mut [Group]) -> Result<(), Problem> {
    let newest = newest(place, groups).await?;
    if newest.is_empty() {
        return Ok(());
    }
    for group in groups {
        let list = read_list(place, &group.list).await?;
        let rest = without_older(&list, &newest);
        if rest.len() < list.len() {
            group.store_list(place, set, rest).await?;
        }
    }
    Ok(())
}

/// Removes the keys of erased sessions and tenants from all backups in a place. Returns how many there were.
pub async fn purge_erased(
    servers: &Http,
    place: &BackupStore,
    foreign: ForeignPlace,
) -> Result<u64, Problem> {
    // A first backup that broke off has left keys, but no table of contents.
    if set::list(place).await?.is_empty() && keys::shards(place).await?.is_empty() {
        return Err(set::no_backup());
    }
    let mut source = SourceCluster::open(servers).await?;
    let owner = owner::claim(&source, place, foreign == ForeignPlace::Adopt).await?;
    source.keeps_keys = owner.keeps_keys();
    let (found, mut gone) = update_name_keys(&source, place, None).await?;
    let mut erased = KeyChanges::of(&source);
    let mut walk = ShardWalk::of_cluster(&source);
    while let Some(shard) = walk.shard().await? {
        let (file, region) = (KeyFile::read(place, shard.name()).await?, shard.region);
        let (slots, mut change) = keys_of_shard(&source, &shard).await?;
        change.tenants.clone_from(&found.erased);
        erased.erased.extend(change.erased.iter().copied());
        gone += store_keys(&source, RegionSlots { region, slots }, file, change).await?;
        walk.advance(slots);
    }
    gone += keys::purge(place, &erased).await?;
    gone += erased_tenants::purge(place, &owner, Tenants::read(found.frames.into())?).await?;
    place.flush().await?;
    owner.check_destroyed(gone)?;
    place.remove_old_keys().await?;
    match source.missing() {
        None => Ok(gone),
        Some(text) => {
            let text = format!("{gone} keys were destroyed, but {text}");
            let hint = "run the command again when they answer: until then, the backups still have the keys that were erased there";
            Err(Problem::new(Exit::Unavailable, text).hint(hint))
        }
    }
}

/// The sessions that a tenant has in the cluster now.
pub(crate) async fn sessions_of(
    source: &SourceCluster<'_>,
    tenant: TenantId,
) -> Result<Vec<SessionKey>, Problem> {
    let mut live = live_sessions(source).await?;
    if let Some(text) = source.missing() {
        return Err(Problem::new(Exit::Unavailable, text));
    }
    live.retain(|key| key.tenant == tenant);
    Ok(live.into_iter().collect())
}

/// Adds the name keys of tenants to those of older backups, and removes those of erased tenants. Also returns how many
/// were removed.
async fn update_name_keys(
    source: &SourceCluster<'_>,
    place: &BackupStore,
    set: Option<String>,
) -> Result<(ClusterTenants, u64), Problem> {
    let mut found = ClusterTenants::default();
    let ask = async || {
        found = read_tenants(source).await?;
        found.name_keys()
    };
    let change = KeyChanges {
        set,
        ..KeyChanges::of(source)
    };
    let gone = keys::update(place, NAME_KEYS, change, ask).await?;
    Ok((found, gone))
}
