//! Restores a backup into any cluster with the master key that the backup was made under. Its nodes and shards may
//! differ. A restore goes on past what is damaged, except for the table of contents and the list of tenants.

use std::collections::{BTreeMap, BTreeSet};

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use model::backup::Frame;
use model::id::{SessionKey, TenantId};
use model::meta::history::BillingStart;
use model::tenant::Tenant;

use super::cluster_tenants::read_tenants;
use super::create::sessions_of;
use super::findings::{Findings, Unusable};
use super::lists::{SessionList, salvage_list};
use super::moved_sessions::{newest, without_older};
use super::packs::{PackReader, StoredSession};
use super::send::{BATCH, send, send_one};
use super::set::{BackupSet, Group};
use super::source::SourceCluster;
use super::store::BackupStore;
use super::tenants::Tenants;
use super::webhooks::{self, WebhookMode};
use super::{check, deleted, ledgers, owner};
use client::Http;
use environment::console;
use environment::exit::{Exit, Problem, chain};

/// Most batches that are sent at a time.
const MAX_CONCURRENT_BATCHES: usize = 4;

/// The options of a restore.
#[derive(Clone, Copy)]
pub struct RestoreOptions {
    /// Restore the sessions of the tenant `default` even if this cluster's `default` has others.
    pub default: bool,
    /// Restore also the API keys of tenants that the cluster has already.
    pub keys: bool,
    /// Whether restored webhook endpoints are called.
    pub webhooks: WebhookMode,
}

/// The result of a restore.
#[derive(Default)]
pub struct Restored {
    /// The number of restored sessions that the cluster did not have.
    pub sessions: u64,
    /// What was erased since the backup, and what is damaged.
    pub findings: Findings,
    /// The number of sessions that the backup lacks: they were moving whenever it looked for them.
    pub missing: u64,
    /// The names of restored tenants that did not get their ledgers.
    pub ledgers_left_out: Vec<String>,
    /// The names of restored tenants that did not get all their webhook endpoints.
    pub webhooks_left_out: Vec<String>,
    /// The tenants that were left out.
    left_out: BTreeMap<TenantId, SkippedTenant>,
    /// The tenants in the backup.
    known: BTreeSet<TenantId>,
    /// The sessions of batches that were not taken whole. A node does not say which ones it has skipped.
    maybe_skipped: Vec<SessionKey>,
}

/// A tenant that was left out.
struct SkippedTenant {
    name: String,
    why: String,
    /// The number of its sessions in the backup.
    sessions: u64,
}

impl Restored {
    fn leave_out(&mut self, tenant: TenantId, name: String, why: String) {
        let left_out = SkippedTenant {
            name,
            why,
            sessions: 0,
        };
        self.left_out.insert(tenant, left_out);
    }

    /// The list without the sessions of tenants that were left out. These sessions are counted.
    fn of_taken_tenants(&mut self, list: &SessionList) -> SessionList {
        for (SessionKey { tenant, .. }, _) in list.iter() {
            if !self.known.contains(&tenant) && !self.left_out.contains_key(&tenant) {
                let why = "the backup has no record of this tenant".to_owned();
                self.leave_out(tenant, format!("tenant {}", tenant.0), why);
            }
            if let Some(left_out) = self.left_out.get_mut(&tenant) {
                left_out.sessions += 1;
            }
        }
        list.without(|key| self.left_out.contains_key(&key.tenant))
    }

    /// The left-out tenants of which the backup has sessions.
    fn with_sessions(&self) -> impl Iterator<Item = &SkippedTenant> {
        self.left_out.values().filter(|tenant| tenant.sessions > 0)
    }

    /// The names of tenants whose sessions were left out.
    pub fn left_out(&self) -> Vec<&str> {
        self.with_sessions().map(|it| it.name.as_str()).collect()
    }

    /// Fails with a list of what was not restored, except erased sessions.
    pub fn check_complete(&self) -> Result<(), Problem> {
        let hint = "all else is restored; an older backup may have the rest: `pspd backup ls` lists the backups, and --set chooses one";
        let (taken, intact) = (self.check_taken(), self.findings.check(hint));
        if let (Err(problem), Err(_)) = (&taken, &intact) {
            console::note(&problem.to_string());
        }
        intact.and(taken)
    }

    /// Fails if tenants were left out, or the backup lacks sessions.
    fn check_taken(&self) -> Result<(), Problem> {
        let shown =
            |it: &SkippedTenant| format!("{}, {} sessions ({})", it.name, it.sessions, it.why);
        let each: Vec<String> = self.with_sessions().map(shown).collect();
        let missing = format!("the backup lacks {} sessions", self.missing);
        if each.is_empty() {
            if self.missing == 0 {
                return Ok(());
            }
            let hint = "all others are restored; another backup may have them: `pspd backup ls` lists the backups, and --set chooses one";
            return Err(Problem::new(Exit::Failed, missing).hint(hint));
        }
        if self.missing > 0 {
            console::note(&missing);
        }
        let text = format!("these tenants were left out: {}", each.join("; "));
        let hint = "all others are restored; restore these into a cluster in which no other tenant has their name or number, and `default` into one whose `default` has no sessions, or with --default";
        Err(Problem::new(Exit::Refused, text).hint(hint))
    }
}

/// Warns if the cluster cannot authenticate the backup.
async fn check_proof(servers: &Http, place: &BackupStore, set: &BackupSet) -> Result<(), Problem> {
    let is_proved = match &set.proof {
        Some(proof) => super::proof::check(proof, servers, &set.hash()?).await,
        None => Ok(false),
    };
    let is_mismatch = matches!(&is_proved, Err(problem) if problem.exit() == Exit::Refused);
    if is_mismatch
        && matches!(
            check::has_other_master_key(servers, place, set).await,
            Ok(true)
        )
    {
        let text = "the cluster has another master key than the backup";
        let hint = "restore into a cluster with the backup's master key; if this one has it, the backup was changed in its place";
        return Err(Problem::new(Exit::Refused, text).hint(hint));
    }
    if !is_proved? {
        console::note(
            "the backup is not authenticated, or the cluster lacks the master key of that time: restore it only if no other person could write to the backup store",
        );
    }
    Ok(())
}

/// The tenants of the backup, and those of the cluster.
async fn tenants_of(
    place: &BackupStore,
    set: &BackupSet,
    source: &SourceCluster<'_>,
) -> Result<(Tenants, Tenants), Problem> {
    let kept = Tenants::read(place.get(&set.tenants).await?)?;
    let there = Tenants::read(read_tenants(source).await?.frames.into())?;
    Ok((kept, there))
}

/// Restores a backup. Sessions that the cluster knows already stay as they are.
pub async fn restore(
    servers: &Http,
    place: &BackupStore,
    set: &BackupSet,
    wanted: RestoreOptions,
) -> Result<Restored, Problem> {
    check_proof(servers, place, set).await?;
    let source = SourceCluster::open(servers).await?;
    let (kept, there) = tenants_of(place, set, &source).await?;
    kept.restore_cluster(servers).await?;
    // True for a new cluster, or one that was restored from this backup: it has no other tenants.
    let fits = there.is_subset_of(&kept);
    let is_new = fits && is_first_restore(&source, place, set).await?;
    let mut restored = Restored {
        findings: Findings::of(&kept),
        ..Restored::default()
    };
    let mut new = BTreeSet::new();
    let set = &without_damaged_ledgers(place, set, &mut restored.findings).await?;
    let mut summaries = ledgers::summaries(place, set).await?;
    let endpoints = webhooks::take(&mut summaries);
    for tenant in kept.all.values() {
        let taken = if tenant.id == TenantId::DEFAULT {
            takes_default(&source, place, set, wanted, fits).await?
        } else if there.has(tenant) {
            Ok(())
        } else {
            new.insert(tenant.id);
            make(
                servers,
                tenant,
                summaries.get(&tenant.id).map(|summary| summary.start),
            )
            .await?
        };
        if let Err(why) = taken {
            restored.leave_out(tenant.id, tenant.name.clone(), why);
        }
    }
    restored.known = kept.all.keys().copied().collect();
    // Ledgers come before keys and sessions, with which clients could add records.
    let taken: Vec<&Tenant> = kept
        .all
        .values()
        .filter(|tenant| !restored.left_out.contains_key(&tenant.id))
        .collect();
    restored.ledgers_left_out =
        ledgers::restore(servers, place, set, summaries, taken.clone()).await?;
    // Name keys come before API keys, with which clients could change names.
    restore_name_keys(servers, place, set, &kept, &mut restored).await?;
    restored.webhooks_left_out =
        webhooks::restore(servers, endpoints, &taken, wanted.webhooks).await?;
    restore_keys(servers, &kept, &restored, |tenant| {
        wanted.keys || new.contains(tenant) || is_new
    })
    .await?;
    restored.missing = set.missing;
    restore_groups(servers, place, set, &mut restored).await?;
    let has_namesake = there.has_namesake_of(&kept);
    conclude(&source, place, set, restored, has_namesake).await
}

/// Hands the place over, and tells what the restore has not brought back.
async fn conclude(
    source: &SourceCluster<'_>,
    place: &BackupStore,
    set: &BackupSet,
    mut restored: Restored,
    has_namesake: bool,
) -> Result<Restored, Problem> {
    owner::warn_of_drill(place, set).await;
    let is_whole = restored.findings.is_intact() && restored.left_out().is_empty();
    owner::hand_over(source, place, set, is_whole, has_namesake).await;
    let skipped = std::mem::take(&mut restored.maybe_skipped);
    let deleted = check::or_unchecked(deleted::among(source, skipped).await)?;
    restored.findings.set_deleted(&deleted);
    Ok(restored)
}

/// The backup without the ledgers of shards in which they are damaged. Their tenants are restored without a ledger.
async fn without_damaged_ledgers(
    place: &BackupStore,
    set: &BackupSet,
    findings: &mut Findings,
) -> Result<BackupSet, Problem> {
    let mut set = set.clone();
    ledgers::drop_damaged(place, &mut set, findings).await?;
    Ok(set)
}

/// Restores the newest version of each session.
async fn restore_groups(
    servers: &Http,
    place: &BackupStore,
    set: &BackupSet,
    restored: &mut Restored,
) -> Result<(), Problem> {
    let newest = newest(place, &set.groups).await?;
    for group in &set.groups {
        environment::progress::say(&format!("restoring {}", group.group));
        let (list, condition) = salvage_list(place, &group.list).await?;
        restored.findings.add_list(group, &list, condition);
        let list = restored.of_taken_tenants(&without_older(&list, &newest));
        restore_group(servers, place, set, group, list, restored).await?;
    }
    Ok(())
}

/// Checks whether the tenant `default` can take the sessions of the backup's `default`. In another cluster, all its
/// present sessions must be in the backup. The inner error says why it cannot.
async fn takes_default(
    source: &SourceCluster<'_>,
    place: &BackupStore,
    set: &BackupSet,
    wanted: RestoreOptions,
    has_no_other_tenants: bool,
) -> Result<Result<(), String>, Problem> {
    let fits = wanted.default
        || source.cluster.cluster == set.cluster
        || has_no_other_tenants
            && are_in(place, set, &sessions_of(source, TenantId::DEFAULT).await?).await?;
    let why = "this cluster's `default` has other sessions, or the cluster has other tenants";
    Ok(fits.then_some(()).ok_or_else(|| why.to_owned()))
}

/// Creates a tenant as it was. `start` is set if the backup has its ledger. The inner error says why the cluster
/// refuses the tenant.
async fn make(
    servers: &Http,
    tenant: &Tenant,
    start: Option<BillingStart>,
) -> Result<Result<(), String>, Problem> {
    let tenant = Box::new(tenant.clone());
    let frame = match start {
        Some(start) => Frame::TenantBeforeLedger(tenant, start),
        None => Frame::Tenant(tenant),
    };
    match send_one(servers, &frame).await {
        Err(problem) if problem.exit() == Exit::Refused => Ok(Err(chain(&problem))),
        sent => Ok(Ok(sent?)),
    }
}

/// Restores the keys of the names of tenants that are pinned to regions.
async fn restore_name_keys(
    servers: &Http,
    place: &BackupStore,
    set: &BackupSet,
    kept: &Tenants,
    restored: &mut Restored,
) -> Result<(), Problem> {
    for (tenant, frame) in check::name_keys(place, set, kept, &mut restored.findings).await? {
        if restored.left_out.contains_key(&tenant) {
            continue;
        }
        match check::or_unchecked(check::name_key(servers, &frame).await)? {
            // With its API keys, the tenant could get a new name key, which no later restore replaces.
            Some(Unusable::NoMasterKey(number)) => {
                let text = format!("a name key needs master key {number}, which the cluster lacks");
                let hint = "no API key or session is restored yet: add the key to the file of each node, and restore again, with --keys if the cluster has other tenants";
                return Err(Problem::new(Exit::Failed, text).hint(hint));
            }
            Some(why) => restored.findings.add_name_key(tenant, why),
            None => send_one(servers, &frame).await?,
        }
    }
    Ok(())
}

/// Restores the API keys of the chosen tenants, and prints how many were skipped.
async fn restore_keys(
    servers: &Http,
    kept: &Tenants,
    restored: &Restored,
    wants: impl Fn(&TenantId) -> bool,
) -> Result<(), Problem> {
    let mut skipped = 0;
    for (tenant, key) in &kept.keys {
        if restored.left_out.contains_key(tenant) {
            continue;
        }
        if !wants(tenant) {
            skipped += 1;
            continue;
        }
        match send_one(servers, key).await {
            Err(problem) if problem.exit() == Exit::Refused => {
                console::note(&format!("an API key was left out: {}", chain(&problem)));
            }
            sent => sent?,
        }
    }
    if skipped > 0 {
        console::note(&format!(
            "{skipped} API keys of tenants that existed already were skipped; --keys restores those that are missing, even if they were revoked since"
        ));
    }
    Ok(())
}

/// Whether this is the first restore of the backup into another cluster, which then has none of its sessions. After an
/// earlier restore, missing API keys were revoked since and must not come back.
async fn is_first_restore(
    source: &SourceCluster<'_>,
    place: &BackupStore,
    set: &BackupSet,
) -> Result<bool, Problem> {
    Ok(
        source.cluster.cluster != set.cluster
            && !owner::has_sessions_of(source, place, set).await?,
    )
}

/// Whether the backup has all of these sessions.
async fn are_in(
    place: &BackupStore,
    set: &BackupSet,
    sessions: &[SessionKey],
) -> Result<bool, Problem> {
    let mut left: BTreeSet<&SessionKey> = sessions.iter().collect();
    for group in &set.groups {
        let list = salvage_list(place, &group.list).await?.0;
        left.retain(|key| list.find(**key).is_none());
    }
    Ok(left.is_empty())
}

/// Restores the listed sessions of a shard, except erased and damaged ones.
async fn restore_group(
    servers: &Http,
    place: &BackupStore,
    set: &BackupSet,
    group: &Group,
    list: SessionList,
    restored: &mut Restored,
) -> Result<(), Problem> {
    let mut reader = PackReader::open(place, set, group, list, &mut restored.findings).await?;
    let (mut sent, mut batches) = (FuturesUnordered::new(), 0);
    loop {
        while sent.len() < MAX_CONCURRENT_BATCHES
            && let Some(batch) = reader.next_batch(&mut restored.findings).await?
        {
            batches += 1;
            let keys: Vec<SessionKey> = batch.iter().map(|session| session.key).collect();
            sent.push(async move { (keys, restore_batch(servers, batches, batch).await) });
        }
        let Some((keys, answer)) = sent.next().await else {
            return Ok(());
        };
        let (count, unusable) = answer?;
        restored.sessions += count;
        if count < keys.len() as u64 {
            restored.maybe_skipped.extend(keys);
        }
        for (key, why) in unusable {
            restored.findings.add_session(key, why);
        }
    }
}

/// Restores those of the sessions that open: a node refuses a whole batch for one that does not. Returns how many were
/// restored, and the others.
async fn restore_batch(
    servers: &Http,
    number: usize,
    sessions: Vec<StoredSession>,
) -> Result<(u64, BTreeMap<SessionKey, Unusable>), Problem> {
    let unusable = check::or_unchecked(check::sessions(servers, number, &sessions).await)?;
    let mut batch = Vec::new();
    for session in sessions {
        if !unusable.contains_key(&session.key) {
            batch = send_large(servers, session.chunks, batch).await?;
            session.frame.write(&mut batch);
        }
    }
    Ok((send(servers, number, batch).await?, unusable))
}

/// Adds the pieces of a session's body to a batch. Those of a large body are sent ahead.
async fn send_large(
    servers: &Http,
    pieces: Vec<Frame>,
    mut batch: Vec<u8>,
) -> Result<Vec<u8>, Problem> {
    let mut ahead = Vec::new();
    for piece in pieces {
        piece.write(&mut ahead);
        if ahead.len() >= BATCH {
            send(servers, 0, std::mem::take(&mut ahead)).await?;
        }
    }
    batch.append(&mut ahead);
    Ok(batch)
}

#[cfg(test)]
mod tests {
    use crate::tests::{Server, folder, session};

    /// Versions before 0.4.0 list a session twice if it moves during the backup.
    #[tokio::test]
    async fn of_a_session_in_two_lists_the_newest_version_is_restored() {
        let (cluster, (_folder, place)) = (Server::start(4).await, folder());
        let before = cluster.back_up(&place).await;
        {
            let mut world = cluster.world.lock();
            world.moves(session(0), 1);
            world.writes(session(0));
        }
        let mut set = cluster.back_up(&place).await;
        set.groups[0] = before.groups[0].clone();
        assert_eq!(set.groups[0].group, "r0-s0");
        let listed: u64 = set.groups.iter().map(|group| group.sessions).sum();
        assert_eq!(listed, 5, "one of four is listed twice");
        assert_eq!(cluster.restore(&place, &set).await, cluster.now());
    }
}
