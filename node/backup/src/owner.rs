//! The cluster that a place belongs to. No other cluster stores backups there or removes keys, unless it is told to
//! adopt the place.
//!
//! A whole restore lets the restored cluster succeed the owner. Whichever of the two writes next has the place. The
//! restore may have been a drill, so the successor destroys no keys until it is told to adopt the place.

use std::collections::{BTreeMap, BTreeSet};

use environment::console;
use environment::exit::{Exit, Problem, chain};
use model::id::SessionKey;
use serde::{Deserialize, Serialize};

use super::cluster_keys::live_sessions;
use super::lists::salvage_list;
use super::set::{self, BackupSet};
use super::source::SourceCluster;
use super::store::{BackupStore, ObjectVersion};

const OBJECT: &str = "owner.json";
/// How often the object is read again because another command has replaced it.
const MAX_ATTEMPTS: usize = 20;
/// How many restored clusters are remembered. A repeated drill adds one each time.
const MAX_SUCCESSORS: usize = 100;

/// The content of [`OBJECT`]. Clusters are named by their ids.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Owner {
    pub(crate) cluster: String,
    /// Earlier owners from whose backups this one descends.
    predecessors: BTreeSet<String>,
    /// The predecessors from which the place passed without `--adopt`. No tenant of theirs was matched by its name.
    #[serde(default)]
    handed_over: BTreeSet<String>,
    /// The clusters into which a backup of the owner was restored since it last wrote here.
    successors: Vec<String>,
    /// The cluster from which a restore has passed the place to this one, until `--adopt` confirms that.
    inherited_from: Option<String>,
}

impl Owner {
    fn new(cluster: &str) -> Self {
        Self {
            cluster: cluster.to_owned(),
            ..Self::default()
        }
    }

    /// Whether a tenant of that cluster is the owner's if it has the same number and name.
    pub(crate) fn matches_names_of(&self, cluster: &str) -> bool {
        self.predecessors.contains(cluster) && !self.handed_over.contains(cluster)
    }

    /// Whether the keys of what this cluster has erased stay in the place, because its predecessor may need them.
    pub(crate) const fn keeps_keys(&self) -> bool {
        self.inherited_from.is_some()
    }

    /// Fails if a command has found keys of erased sessions or tenants, and had to keep them.
    pub(crate) fn check_destroyed(&self, found: u64) -> Result<(), Problem> {
        let Some(former) = self.inherited_from.as_ref().filter(|_| found > 0) else {
            return Ok(());
        };
        let text = format!(
            "what this cluster has erased is NOT erased from the backups: it got this place by a restore, and cluster {former} may still need the keys"
        );
        let hint = "if this cluster replaces that one for good, run the command once with --adopt, which destroys these keys in the backups of both; if this is a drill, give it a place of its own";
        Err(Problem::new(Exit::Refused, text).hint(hint))
    }

    /// Why another cluster may not write here.
    fn refusal(&self, other: &str) -> Problem {
        let cluster = &self.cluster;
        if self.handed_over.contains(other) {
            let text =
                format!("this place has passed from this cluster, {other}, to cluster {cluster}");
            let hint = "if that one is a drill, take the place back with `pspd backup create --adopt`; otherwise give this cluster a place of its own";
            return Problem::new(Exit::Refused, text).hint(hint);
        }
        let text =
            format!("this place has the backups of cluster {cluster}, and this is cluster {other}");
        let hint = "give each cluster a place of its own; if this cluster replaces the other one, run `pspd backup restore` first, and then `pspd backup create` with --adopt once";
        Problem::new(Exit::Refused, text).hint(hint)
    }

    /// `None` if the place names no owner, as those of 0.9.0 and before.
    async fn read(place: &BackupStore) -> Result<(Option<Self>, ObjectVersion), Problem> {
        let (bytes, seen) = place.read(OBJECT).await?;
        let owner = bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Ok((owner, seen))
    }

    /// Returns whether the object was still the one that was read.
    async fn store(&self, place: &BackupStore, seen: &ObjectVersion) -> Result<bool, Problem> {
        let text = api::to_text(self);
        let is_replaced = place.replace(OBJECT, text.into(), seen).await?;
        place.flush().await?;
        Ok(is_replaced)
    }

    /// The owner of a place that names none. A cluster has succeeded another one if its first backup follows the other's
    /// last one, and has sessions of it. Of the clusters without a successor, the one with the largest last backup counts.
    async fn by_backups(place: &BackupStore) -> Result<Option<Self>, Problem> {
        let mut predecessors: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        let mut candidates = BTreeMap::new();
        let mut previous: Option<BackupSet> = None;
        for name in set::list(place).await? {
            let Some(set) = BackupSet::find(place, &name).await? else {
                continue;
            };
            if !predecessors.contains_key(&set.cluster) {
                let mut own = BTreeSet::new();
                if let Some(previous) = &previous
                    && share_sessions(place, previous, &set).await?
                {
                    candidates.remove(&previous.cluster);
                    own.clone_from(&predecessors[&previous.cluster]);
                    own.insert(previous.cluster.clone());
                }
                predecessors.insert(set.cluster.clone(), own);
            }
            candidates.insert(set.cluster.clone(), (set.sessions(), name));
            previous = Some(set);
        }
        let largest = candidates.iter().max_by_key(|(_, rank)| *rank);
        Ok(largest.map(|(cluster, _)| Self {
            predecessors: predecessors.remove(cluster).unwrap_or_default(),
            ..Self::new(cluster)
        }))
    }

    /// Whether a cluster has sessions of the owner's last backup, which only a restore can have brought there.
    async fn was_restored_into(
        &self,
        source: &SourceCluster<'_>,
        place: &BackupStore,
    ) -> Result<bool, Problem> {
        for name in set::list(place).await?.iter().rev() {
            let set = BackupSet::find(place, name).await?;
            if let Some(set) = set.filter(|set| set.cluster == self.cluster) {
                return has_sessions_of(source, place, &set).await;
            }
        }
        Ok(false)
    }
}

fn contended() -> Problem {
    let text = format!("other commands have replaced {OBJECT} {MAX_ATTEMPTS} times meanwhile");
    Problem::new(Exit::Unavailable, text).hint("try again when they have ended")
}

/// Makes sure that the place belongs to this cluster, before it writes anything else there.
///
/// # Errors
/// If it belongs to another one, and `adopt` is not set.
pub(crate) async fn claim(
    source: &SourceCluster<'_>,
    place: &BackupStore,
    adopt: bool,
) -> Result<Owner, Problem> {
    let own = &source.cluster.cluster;
    for _ in 0..MAX_ATTEMPTS {
        let (stored, seen) = Owner::read(place).await?;
        let before = match &stored {
            Some(stored) => Some(stored.clone()),
            None => Owner::by_backups(place).await?,
        };
        let mut next = Owner::new(own);
        match before {
            None => {}
            Some(before) if before.cluster == *own => {
                next.predecessors = before.predecessors;
                next.handed_over = before.handed_over;
                next.inherited_from = before.inherited_from.filter(|_| !adopt);
            }
            Some(before) => {
                let is_successor = before.successors.contains(own)
                    || adopt && before.was_restored_into(source, place).await?;
                if !is_successor && !adopt {
                    return Err(before.refusal(own));
                }
                let former = before.cluster;
                console::note(&format!(
                    "the place passes from cluster {former} to this one, {own}: backups of {former} are refused here until it uses --adopt"
                ));
                if is_successor {
                    next.predecessors = before.predecessors;
                    if !adopt {
                        next.handed_over = before.handed_over;
                        next.handed_over.insert(former.clone());
                        next.inherited_from = Some(former.clone());
                    }
                    next.predecessors.insert(former);
                }
            }
        }
        if stored.as_ref() == Some(&next) || next.store(place, &seen).await? {
            return Ok(next);
        }
    }
    Err(contended())
}

/// Lets a cluster succeed the owner, if the backup that was restored into it is one of the owner or of a predecessor.
/// Returns whether the cluster may write here now.
async fn add_successor(
    place: &BackupStore,
    set: &BackupSet,
    successor: &str,
) -> Result<bool, Problem> {
    for _ in 0..MAX_ATTEMPTS {
        let (mut owner, seen) = Owner::read(place).await?;
        if owner.is_none() {
            owner = Owner::by_backups(place).await?;
        }
        let Some(mut owner) = owner.filter(|owner| owner.cluster != successor) else {
            return Ok(true);
        };
        if owner.cluster != set.cluster && !owner.predecessors.contains(&set.cluster) {
            return Ok(false);
        }
        owner.successors.retain(|known| known != successor);
        owner.successors.insert(0, successor.to_owned());
        owner.successors.truncate(MAX_SUCCESSORS);
        if owner.store(place, &seen).await? {
            console::note(&format!(
                "the place passes to this cluster if it writes there before cluster {} does again: if it replaces that one, back up once with --adopt; after a drill, give it a place of its own",
                owner.cluster
            ));
            return Ok(true);
        }
    }
    Err(contended())
}

/// The clusters that the owner has replaced for good, after a restore of their backups.
pub(crate) async fn replaced_clusters(place: &BackupStore) -> BTreeSet<String> {
    let owner = match Owner::read(place).await {
        Ok((Some(owner), _)) => Some(owner),
        _ => Owner::by_backups(place).await.ok().flatten(),
    };
    owner
        .filter(|owner| !owner.keeps_keys())
        .unwrap_or_default()
        .predecessors
}

/// Warns if a backup may be that of a drill. A restore does not depend on [`OBJECT`].
pub(crate) async fn warn_of_drill(place: &BackupStore, set: &BackupSet) {
    if let Ok((Some(owner), _)) = Owner::read(place).await
        && owner.cluster == set.cluster
        && let Some(former) = &owner.inherited_from
    {
        console::note(&format!(
            "this backup is of cluster {}, which was restored from cluster {former}: if that was a drill, restore an earlier backup with --set into a new cluster",
            set.cluster
        ));
    }
}

/// Whether any session of a backup lives in a cluster.
pub(crate) async fn has_sessions_of(
    source: &SourceCluster<'_>,
    place: &BackupStore,
    set: &BackupSet,
) -> Result<bool, Problem> {
    lists_any(place, set, &live_sessions(source).await?).await
}

/// Whether two backups list the same session.
async fn share_sessions(
    place: &BackupStore,
    earlier: &BackupSet,
    later: &BackupSet,
) -> Result<bool, Problem> {
    let mut listed = BTreeSet::new();
    for group in &later.groups {
        let list = salvage_list(place, &group.list).await?.0;
        listed.extend(list.iter().map(|(key, _)| key));
    }
    lists_any(place, earlier, &listed).await
}

async fn lists_any(
    place: &BackupStore,
    set: &BackupSet,
    sessions: &BTreeSet<SessionKey>,
) -> Result<bool, Problem> {
    for group in &set.groups {
        let list = salvage_list(place, &group.list).await?.0;
        if sessions.iter().any(|key| list.find(*key).is_some()) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// After a whole restore, the cluster may succeed the owner of the place. A cluster with a namesake of one of the
/// backup's tenants may be unrelated, such as staging.
#[expect(
    clippy::fn_params_excessive_bools,
    reason = "its one caller names both"
)]
pub(crate) async fn hand_over(
    source: &SourceCluster<'_>,
    place: &BackupStore,
    set: &BackupSet,
    is_whole: bool,
    has_namesake: bool,
) {
    let cluster = &source.cluster.cluster;
    if *cluster == set.cluster {
        return;
    }
    let why = if has_namesake {
        "a tenant of this cluster matches the backup's only by number and name".to_owned()
    } else if is_whole {
        match add_successor(place, set, cluster).await {
            Ok(true) => return,
            Ok(false) => "the backup is not one of the place's owner".to_owned(),
            // A place that is read-only fails no restore.
            Err(problem) => chain(&problem),
        }
    } else {
        "the restore is not whole".to_owned()
    };
    console::note(&format!(
        "{why}: unless this cluster has the place already, its first backup there needs --adopt"
    ));
}
