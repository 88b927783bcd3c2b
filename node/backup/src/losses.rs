//! Finds the backups that have what a cluster has lost with a region or in a recovery. Later backups are whole, but lack it.
//!
//! Each backup lists the losses that were unresolved when it began. So no clock decides which backups precede a loss, and
//! pruning needs no cluster.

use std::collections::{BTreeMap, BTreeSet};

use api::backups::BackupSummary;
use client::{Http, cluster_status};
use environment::console;
use environment::exit::{Exit, Problem};
use model::backup::Frame;
use model::meta::DataLoss;

use super::catalog;
use super::send::send_one;
use super::store::BackupStore;

/// A cluster's last whole backup before a loss, or else its largest. `all` begins with the oldest.
fn last_before<'a>(all: &'a [BackupSummary], cluster: &str, loss: &DataLoss) -> Option<&'a str> {
    all.iter()
        .filter(|set| set.cluster == cluster)
        .take_while(|set| !set.losses.contains(loss))
        .max_by_key(|set| if set.whole { u64::MAX } else { set.sessions })
        .map(|set| set.set.as_str())
}

/// A cluster's very last backup before a loss. If it is partial, it still has the newest sessions of the regions in it.
fn newest_before<'a>(all: &'a [BackupSummary], cluster: &str, loss: &DataLoss) -> Option<&'a str> {
    let own = all.iter().filter(|set| set.cluster == cluster);
    let newest = own.take_while(|set| !set.losses.contains(loss)).last();
    newest.map(|set| set.set.as_str())
}

/// These losses, and those that the backups before them list, by id. Such a backup lacks what was restored after it.
fn with_earlier<'a>(
    all: &'a [BackupSummary],
    cluster: &str,
    losses: &'a [DataLoss],
) -> BTreeMap<u64, &'a DataLoss> {
    let (mut found, mut open) = (BTreeMap::new(), losses.iter().collect::<Vec<_>>());
    while let Some(loss) = open.pop() {
        if found.insert(loss.id, loss).is_none() {
            let name = last_before(all, cluster, loss);
            let before = all.iter().filter(|set| Some(set.set.as_str()) == name);
            open.extend(before.flat_map(|set| &set.losses));
        }
    }
    found
}

/// The backups that must be kept, each with the cause of a loss. One is needed until a whole backup has followed the repair.
pub fn protected(all: &[BackupSummary]) -> BTreeMap<&str, &str> {
    let (mut protected, mut has_whole) = (BTreeMap::new(), BTreeSet::new());
    for set in all.iter().rev() {
        if has_whole.contains(&set.cluster) {
            continue;
        }
        for loss in with_earlier(all, &set.cluster, &set.losses).into_values() {
            let before = last_before(all, &set.cluster, loss)
                .into_iter()
                .chain(newest_before(all, &set.cluster, loss));
            protected.extend(before.map(|name| (name, loss.cause.as_str())));
        }
        if set.whole {
            has_whole.insert(&set.cluster);
        }
    }
    protected
}

/// Fails if a restore of the last backup would leave out lost data that an earlier one has, and names that one.
pub async fn check_last(servers: &Http, place: &BackupStore) -> Result<(), Problem> {
    let (all, status) = (
        catalog::summaries(place).await?,
        cluster_status(servers).await?,
    );
    check_last_of(&all, &status.cluster, &status.data_losses)
}

/// [`check_last`] for the cluster with this id and these unresolved losses.
fn check_last_of(
    all: &[BackupSummary],
    cluster: &str,
    unresolved: &[DataLoss],
) -> Result<(), Problem> {
    let Some(last) = all.last() else {
        return Ok(());
    };
    let is_own = last.cluster == cluster;
    let losses = if is_own { unresolved } else { &last.losses };
    // Another cluster also needs what was written since.
    let mut needed: Vec<_> = (!is_own).then_some(last.set.as_str()).into_iter().collect();
    let mut causes = Vec::new();
    for loss in with_earlier(all, &last.cluster, losses).into_values().rev() {
        if let Some(name) = last_before(all, &last.cluster, loss) {
            needed.push(name);
            causes.push(loss.cause.as_str());
        } else {
            console::note(&format!(
                "no backup of that cluster here is from before {}: what was lost then is NOT restored",
                loss.cause
            ));
        }
    }
    needed.dedup();
    if needed.iter().all(|name| *name == last.set) {
        return Ok(());
    }
    let text = format!(
        "nothing is restored: the last backup, {}, may lack what was lost when {}",
        last.set,
        causes.join(", and when ")
    );
    let hint = format!(
        "restore with --set {}",
        needed.join(", and then with --set ")
    );
    Err(Problem::new(Exit::Refused, text).hint(hint))
}

/// Resolves the losses that a complete restore of this backup has repaired, and names the backups for the others.
pub async fn resolve_restored(
    servers: &Http,
    place: &BackupStore,
    set: &str,
) -> Result<(), Problem> {
    let status = cluster_status(servers).await?;
    if status.data_losses.is_empty() {
        return Ok(());
    }
    let all = catalog::summaries(place).await?;
    // A survivor that was recovered by itself has the cluster's id, but only a part of its data.
    let first = all.iter().find(|it| it.cluster == status.cluster);
    if first.is_some_and(|it| {
        it.losses
            .iter()
            .any(|loss| !status.data_losses.contains(loss))
    }) {
        console::note(
            "these backups begin after another loss, so the cluster's losses stay recorded",
        );
        return Ok(());
    }
    for loss in &status.data_losses {
        match last_before(&all, &status.cluster, loss) {
            Some(name) if name == set => {
                send_one(servers, &Frame::ResolveLoss(loss.id)).await?;
                if let Some(partial) =
                    newest_before(&all, &status.cluster, loss).filter(|it| *it != set)
                {
                    console::note(&format!(
                        "backup {partial} is newer but partial: restore it too if it has a region that lost data"
                    ));
                }
                console::note("take a backup now: those since the loss lack what was restored");
            }
            Some(name) => console::note(&format!(
                "backup {name} is the last from before {}, and is not restored yet",
                loss.cause
            )),
            None => {}
        }
    }
    Ok(())
}

/// Resolves all losses of a cluster without a restore.
pub async fn accept(servers: &Http) -> Result<(), Problem> {
    for loss in cluster_status(servers).await?.data_losses {
        send_one(servers, &Frame::ResolveLoss(loss.id)).await?;
        console::note(&format!(
            "the last backup from before {} may be pruned from now on",
            loss.cause
        ));
    }
    Ok(())
}

#[test]
fn the_last_whole_backup_before_each_loss_is_protected_until_a_whole_one_follows_the_repair() {
    let loss = |id: &u64| DataLoss {
        id: *id,
        cause: String::new(),
    };
    let mut all = Vec::new();
    for (name, cluster, whole, losses, expected) in [
        ("a", "own", true, &[][..], ""),
        ("b", "own", true, &[], ""),
        ("c", "own", false, &[], ""),
        ("d", "other", true, &[], ""),
        ("e", "own", true, &[1], "bc"),
        ("f", "own", true, &[1, 2], "bce"),
        ("g", "other", true, &[], "bce"),
        ("h", "own", false, &[2], "bce"),
        ("i", "own", true, &[2], "bce"),
        ("j", "own", true, &[], ""),
    ] {
        all.push(BackupSummary {
            set: name.to_owned(),
            cluster: cluster.to_owned(),
            whole,
            losses: losses.iter().map(loss).collect(),
            ..BackupSummary::default()
        });
        let kept: String = protected(&all).into_keys().collect();
        assert_eq!(kept, expected, "after {name}");
    }

    // The first loss was repaired after `e`, so `e` lacks its data.
    let refused = check_last_of(&all[..9], "own", &[loss(&2)]).unwrap_err();
    assert!(
        format!("{refused:?}").contains("restore with --set e, and then with --set b"),
        "{refused:?}"
    );
    check_last_of(&all, "own", &[]).unwrap();
}
