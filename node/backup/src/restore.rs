//! Restores a backup into any cluster with the master key that the backup was made under. Its nodes and shards may
//! differ.

use std::collections::{BTreeMap, BTreeSet};

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http::Method;
use model::backup::Frame;
use model::codec::Blob;
use model::id::{SessionKey, TenantId};
use model::meta::history::BillingStart;
use model::tenant::Tenant;

use super::cluster_tenants::read_tenants;
use super::create::sessions_of;
use super::keys::{KeyFile, NAME_KEYS, current_keys};
use super::ledgers;
use super::lists::{KeyList, SessionList, decode_entry, name_key_row};
use super::moved_sessions::{newest, without_older};
use super::set::{BackupSet, Group};
use super::source::SourceCluster;
use super::store::BackupStore;
use super::tenants::Tenants;
use super::verify::list_of;
use client::{Call, Http, json_of, typed};
use environment::console;
use environment::exit::{Exit, OrProblem as _, Problem, chain};

/// The size of a batch, in bytes, from which it is sent.
pub(crate) const BATCH: usize = 2 << 20;
/// Most batches that are sent at a time.
const MAX_CONCURRENT_BATCHES: usize = 4;

/// The options of a restore.
#[derive(Clone, Copy)]
pub struct RestoreOptions {
    /// Restore the sessions of the tenant `default` even if this cluster's `default` has others.
    pub default: bool,
    /// Restore also the API keys of tenants that the cluster has already.
    pub keys: bool,
}

/// The result of a restore.
#[derive(Default)]
pub struct Restored {
    /// The number of restored sessions that the cluster did not have.
    pub sessions: u64,
    /// The number of sessions without a key, because they were erased since the backup.
    pub erased: u64,
    /// The number of sessions that the backup lacks: they were moving whenever it looked for them, or are listed but in
    /// no pack.
    pub missing: u64,
    /// The names of restored tenants that did not get their ledgers.
    pub ledgers_left_out: Vec<String>,
    /// The tenants that were left out.
    left_out: BTreeMap<TenantId, SkippedTenant>,
    /// The tenants in the backup.
    known: BTreeSet<TenantId>,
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

const PATH: &str = "/admin/v1/backup";

/// Sends a batch to a node, and returns how many sessions were restored. `place`, the number of the batch, chooses the
/// node.
pub(crate) async fn send(servers: &Http, place: usize, frames: Vec<u8>) -> Result<u64, Problem> {
    let call = Call {
        body: frames,
        ..Call::new(Method::POST, PATH)
    };
    // The nodes share the work. A batch that is sent twice is restored only once.
    let all = servers.servers();
    let answer = match all.get(place % all.len().max(1)) {
        Some(server) => servers.call_server(server, &call).await,
        None => servers.call(&call).await,
    };
    let answer = match answer {
        // A shard without a leader, or a new cluster that does not write the newest format yet, takes the batch a
        // moment later.
        Err(problem) if matches!(problem.exit(), Exit::Unavailable | Exit::Unknown) => {
            servers.call_with_retries(&call).await?
        }
        answer => answer?,
    };
    Ok(typed::<api::admin::Restored>(&json_of(&answer)?)?.restored)
}

/// Warns if the cluster cannot authenticate the backup.
async fn check_proof(servers: &Http, set: &BackupSet) -> Result<(), Problem> {
    let is_proved = match &set.proof {
        Some(proof) => super::proof::check(proof, servers, &set.hash()?).await?,
        None => false,
    };
    if !is_proved {
        console::note(
            "the backup is not authenticated, or the cluster lacks the master key of that time: restore it only if no other person could write to the backup store",
        );
    }
    Ok(())
}

/// Restores a backup. Sessions that the cluster knows already stay as they are.
pub async fn restore(
    servers: &Http,
    place: &BackupStore,
    set: &BackupSet,
    wanted: RestoreOptions,
) -> Result<Restored, Problem> {
    check_proof(servers, set).await?;
    let source = SourceCluster::open(servers).await?;
    let kept = Tenants::read(place.get(&set.tenants).await?)?;
    let there = Tenants::read(read_tenants(&source).await?.frames.into())?;
    send_one(servers, &Frame::Plans(kept.plans.clone())).await?;
    let is_same = source.cluster.cluster == set.cluster;
    // True for a new cluster, or one that was restored from this backup: it has no other tenants.
    let fits = there.is_subset_of(&kept);
    let is_new = fits && is_first_restore(&source, place, set).await?;
    let mut restored = Restored::default();
    let mut new = BTreeSet::new();
    let summaries = ledgers::summaries(place, set).await?;
    for tenant in kept.all.values() {
        let taken = if tenant.id == TenantId::DEFAULT {
            let own = match is_same || wanted.default {
                true => Some(Vec::new()),
                false if fits => Some(sessions_of(&source, tenant.id).await?),
                false => None,
            };
            takes_default(place, set, own).await?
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
    let taken = kept
        .all
        .values()
        .filter(|tenant| !restored.left_out.contains_key(&tenant.id));
    restored.ledgers_left_out =
        ledgers::restore(servers, place, set, summaries, taken.collect()).await?;
    restore_keys(servers, place, &kept, &restored, |tenant| {
        wanted.keys || new.contains(tenant) || is_new
    })
    .await?;
    restored.missing = set.missing;
    restore_groups(servers, place, set, &mut restored).await?;
    Ok(restored)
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
        let list = without_older(&list_of(place, group).await?, &newest);
        restore_group(servers, place, group, &list, restored).await?;
    }
    Ok(())
}

/// Checks whether the tenant `default` can take the sessions of the backup's `default`: all of `own`, its present
/// sessions, must be in the backup. `None` refuses. The inner error says why it cannot.
async fn takes_default(
    place: &BackupStore,
    set: &BackupSet,
    own: Option<Vec<SessionKey>>,
) -> Result<Result<(), String>, Problem> {
    let fits = match &own {
        Some(own) => are_in(place, set, own).await?,
        None => false,
    };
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

/// Restores the name keys of tenants. This happens before the API keys are restored, because names could be changed
/// with those.
async fn restore_name_keys(
    servers: &Http,
    place: &BackupStore,
    kept: &Tenants,
    restored: &Restored,
) -> Result<(), Problem> {
    let keys = KeyFile::read(place, NAME_KEYS).await?;
    let taken = kept.all.values();
    for tenant in taken.filter(|it| !restored.left_out.contains_key(&it.id)) {
        if let Some(form) = keys.find(name_key_row(tenant.id, tenant.made_by)) {
            let form = Blob(form.to_vec().into());
            send_one(servers, &Frame::NameKey(tenant.id, form)).await?;
        }
    }
    Ok(())
}

/// Restores the API keys of the chosen tenants, and prints how many were skipped.
async fn restore_keys(
    servers: &Http,
    place: &BackupStore,
    kept: &Tenants,
    restored: &Restored,
    wants: impl Fn(&TenantId) -> bool,
) -> Result<(), Problem> {
    restore_name_keys(servers, place, kept, restored).await?;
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

pub(crate) async fn send_one(servers: &Http, frame: &Frame) -> Result<(), Problem> {
    let mut one = Vec::new();
    frame.write(&mut one);
    send(servers, 0, one).await.map(drop)
}

/// Whether this is the first restore of the backup into another cluster, which then has none of its sessions. After an
/// earlier restore, missing API keys were revoked since and must not come back.
async fn is_first_restore(
    source: &SourceCluster<'_>,
    place: &BackupStore,
    set: &BackupSet,
) -> Result<bool, Problem> {
    if source.cluster.cluster == set.cluster {
        return Ok(false);
    }
    let mut there = BTreeSet::new();
    for status in source.shards() {
        let now = current_keys(source, status).await?;
        there.extend(now.keys.iter().map(|(key, _)| key));
    }
    for group in &set.groups {
        let list = list_of(place, group).await?;
        if there.iter().any(|key| list.find(*key).is_some()) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether the backup has all of these sessions.
async fn are_in(
    place: &BackupStore,
    set: &BackupSet,
    sessions: &[SessionKey],
) -> Result<bool, Problem> {
    let mut left: BTreeSet<&SessionKey> = sessions.iter().collect();
    for group in &set.groups {
        let list = list_of(place, group).await?;
        left.retain(|key| list.find(**key).is_none());
    }
    Ok(left.is_empty())
}

/// Removes the first frame from a pack and returns it.
fn take(bytes: &mut bytes::Bytes) -> Result<Option<Frame>, Problem> {
    Frame::read(bytes).or_problem(Exit::Failed, || "the backup is damaged")
}

/// Restores the listed sessions of a shard, except erased ones and those of tenants that were left out.
async fn restore_group(
    servers: &Http,
    place: &BackupStore,
    group: &Group,
    list: &SessionList,
    restored: &mut Restored,
) -> Result<(), Problem> {
    let keys = place.find(&format!("keys/{}", group.group)).await?;
    let keys = keys.as_ref().and_then(KeyList::read);
    let keys = keys.ok_or_else(|| Problem::new(Exit::Failed, "a shard's keys are missing"))?;
    let mut sent = FuturesUnordered::new();
    let (mut batch, mut batches) = (Vec::new(), 0);
    let mut done: BTreeSet<SessionKey> = BTreeSet::new();
    for pack in group.packs.iter().rev() {
        let (mut bytes, mut chunks) = (place.get(pack).await?, Vec::new());
        while let Some(frame) = take(&mut bytes)? {
            let Frame::Session(tenant, session, mut arrival) = frame else {
                chunks.push(frame);
                continue;
            };
            let session_key = SessionKey { tenant, session };
            let own = std::mem::take(&mut chunks);
            let listed = list.find(session_key).map(decode_entry);
            if listed.is_none_or(|(version, _)| version != arrival.live.version)
                || !done.insert(session_key)
            {
                continue;
            }
            if !restored.known.contains(&tenant) && !restored.left_out.contains_key(&tenant) {
                let why = "the backup has no record of this tenant".to_owned();
                restored.leave_out(tenant, format!("tenant {}", tenant.0), why);
            }
            if let Some(left_out) = restored.left_out.get_mut(&tenant) {
                left_out.sessions += 1;
                continue;
            }
            let Some(form) = keys.find(session_key) else {
                restored.erased += 1;
                continue;
            };
            arrival.key = Blob(form.to_vec().into());
            batch = send_large(servers, own, batch).await?;
            Frame::Session(tenant, session, arrival).write(&mut batch);
            if batch.len() >= BATCH {
                batches += 1;
                sent.push(send(servers, batches, std::mem::take(&mut batch)));
                if sent.len() >= MAX_CONCURRENT_BATCHES {
                    restored.sessions += sent.next().await.unwrap_or(Ok(0))?;
                }
            }
        }
    }
    restored.missing += list.len().saturating_sub(done.len()) as u64;
    sent.push(send(servers, 0, batch));
    while let Some(count) = sent.next().await {
        restored.sessions += count?;
    }
    Ok(())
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
