//! Removes the keys of erased tenants' sessions from a place.
//!
//! A row of a key file has the number of its tenant, which is unique only within one cluster. A place can also have
//! backups of other clusters: it was adopted, or shared before places named their owners. The key of a session stays
//! if such a backup lists it for another tenant, and no backup of this cluster does.

use std::collections::{BTreeMap, BTreeSet};

use environment::console;
use environment::exit::Problem;
use model::id::{SessionKey, TenantId};
use model::tenant::Tenant;

use super::keys::{self, KeyChanges, KeyFile};
use super::lists::salvage_list;
use super::owner::Owner;
use super::set::{self, BackupSet};
use super::store::BackupStore;
use super::tenants::Tenants;

type Erased = BTreeMap<TenantId, Tenant>;

/// Removes the keys of those of the owner's tenants that are erased. Returns how many there were.
pub(crate) async fn purge(
    place: &BackupStore,
    owner: &Owner,
    tenants: Tenants,
) -> Result<u64, Problem> {
    let mut erased = tenants.all;
    erased.retain(|_, tenant| tenant.erased.is_some());
    if erased.is_empty() {
        return Ok(0);
    }
    let mut change = KeyChanges {
        keeps_keys: owner.keeps_keys(),
        ..KeyChanges::default()
    };
    for group in keys::shards(place).await? {
        let file = KeyFile::read(place, &group).await?;
        let has_number = |key: &SessionKey| erased.contains_key(&key.tenant);
        change.erased.extend(file.sessions().filter(has_number));
    }
    if change.erased.is_empty() {
        return Ok(0);
    }
    let foreign = foreign_sessions(place, owner, &erased).await?;
    let count = change.erased.len();
    change.erased.retain(|key| !foreign.contains(key));
    let kept = count - change.erased.len();
    if kept > 0 {
        console::note(&format!(
            "the keys of {kept} sessions stay: in backups of another cluster, they belong to another tenant with the number of an erased one"
        ));
    }
    keys::purge(place, &change).await
}

/// The sessions of other clusters' tenants that have the number of an erased one.
async fn foreign_sessions(
    place: &BackupStore,
    owner: &Owner,
    erased: &Erased,
) -> Result<BTreeSet<SessionKey>, Problem> {
    let (mut foreign, mut own_sets) = (BTreeSet::new(), Vec::new());
    for name in set::list(place).await? {
        let Some(set) = BackupSet::find(place, &name).await? else {
            continue;
        };
        if set.cluster == owner.cluster {
            own_sets.push(name);
            continue;
        }
        let others = other_tenants(place, owner, &set, erased).await?;
        for group in set.groups.iter().filter(|_| !others.is_empty()) {
            let list = salvage_list(place, &group.list).await?.0;
            let listed = list.iter().map(|(key, _)| key);
            foreign.extend(listed.filter(|key| others.contains(&key.tenant)));
        }
    }
    for name in own_sets {
        if foreign.is_empty() {
            break;
        }
        let set = BackupSet::find(place, &name).await?;
        for group in set.iter().flat_map(|set| &set.groups) {
            let list = salvage_list(place, &group.list).await?.0;
            foreign.retain(|key| list.find(*key).is_none());
        }
    }
    Ok(foreign)
}

/// The numbers of erased tenants that do not mean the same tenant in a backup of another cluster. A destroyed key never
/// comes back, so these are all numbers if the backup's tenants cannot be read.
async fn other_tenants(
    place: &BackupStore,
    owner: &Owner,
    set: &BackupSet,
    erased: &Erased,
) -> Result<BTreeSet<TenantId>, Problem> {
    let (bytes, condition) = place.salvage(&set.tenants).await?;
    let there = Tenants::read(bytes).ok().filter(|_| condition.is_intact());
    let there = there.unwrap_or_default();
    // A restore gives sessions to a tenant with the same number and name. Between unrelated clusters, such as staging
    // and production, an equal name means nothing.
    let was_restored = owner.matches_names_of(&set.cluster);
    let is_same = |tenant: &Tenant| {
        let made_by = there.all.get(&tenant.id).map(|there| there.made_by);
        made_by == Some(tenant.made_by) || was_restored && there.has(tenant)
    };
    let others = erased.values().filter(|tenant| !is_same(tenant));
    Ok(others.map(|tenant| tenant.id).collect())
}
