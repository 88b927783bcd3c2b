//! Takes backups while sessions move, and restores the newest one at the end.
//!
//! It uses the service's exports as `pspd backup` does: it reads one shard after another, and then looks for sessions
//! that moved meanwhile in their new shards. It leaves out the parts in `node`: HTTP, files, key files, proofs, and
//! incremental backups.
//!
//! A cluster remembers for a week which sessions it had, longer than any run. So a restore into the same cluster must
//! restore nothing, and must change no session.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use interface::Failure;
use model::backup::{ExportRequest, Frame};
use model::codec::Blob;
use model::id::{GroupId, RegionId, SessionKey, ShardId, TenantId, Version};
use model::shard::{LedgerPart, LedgerRecord, Location, SessionTransfer};
use model::tenant::replication::ReplicationMode;
use model::time::UnixMillis;
use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::time::{sleep, timeout};

use super::users::TENANTS;
use crate::invariants::Violation;
use crate::sim::lab::Lab;
use crate::sim::ledger::{billed_sessions, read_ledger};
use crate::sim::plan::rng;
use crate::sim::world::World;

/// Sessions that left their shard this long before the backup began may still be moving.
const MOVED_BEFORE: Duration = Duration::from_mins(10);
/// Number of tries to find sessions that are moving, one in a second.
const MAX_TRIES: usize = 60;
/// Time limit for the export of a shard.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(20);

/// A session in a backup, with the chunks of its body.
#[derive(Clone, Debug)]
struct SavedSession {
    arrival: Box<SessionTransfer>,
    chunks: Vec<Frame>,
}

/// A complete backup.
#[derive(Clone, Debug, Default)]
pub(super) struct Backup {
    began: Duration,
    ended: Duration,
    sessions: BTreeMap<SessionKey, SavedSession>,
    /// The encrypted keys of the sessions.
    keys: BTreeMap<SessionKey, Blob>,
    /// The ledgers that were exported.
    ledgers: BTreeMap<TenantId, Vec<LedgerRecord>>,
    /// The regions to which sessions moved, and their epoch there.
    moved: BTreeMap<SessionKey, (RegionId, u32)>,
    /// When the backup began, in the cluster's time, and whether a session has moved since.
    since: UnixMillis,
    has_moves: bool,
}

impl Backup {
    /// Remembers to which region a session has moved. The highest epoch counts.
    fn record_move(&mut self, key: SessionKey, region: RegionId, epoch: u32) {
        let known = self.moved.entry(key).or_insert((region, epoch));
        if epoch > known.1 {
            *known = (region, epoch);
        }
    }

    /// Adds the frames of an export. Returns the sessions that do not live in the shard, with what it knows of them.
    fn take(&mut self, frames: Vec<Frame>) -> BTreeMap<SessionKey, Location> {
        let (mut chunks, mut located) = (Vec::new(), BTreeMap::new());
        for frame in frames {
            match frame {
                Frame::Key(tenant, session, key) => {
                    self.keys.insert(SessionKey { tenant, session }, key);
                }
                Frame::Session(tenant, session, arrival) => {
                    let chunks = std::mem::take(&mut chunks);
                    let session_key = SessionKey::new(tenant, session);
                    let known = self.sessions.get(&session_key);
                    // A session that moved may be in the exports of two shards. The newest version counts.
                    if known.is_none_or(|it| it.arrival.live.version < arrival.live.version) {
                        self.sessions
                            .insert(session_key, SavedSession { arrival, chunks });
                    }
                }
                Frame::Located(tenant, session, known) => {
                    if let Location::Moved(away) = known {
                        self.record_move(SessionKey { tenant, session }, away.home, away.epoch);
                        self.has_moves |= away.since >= self.since;
                    }
                    located.insert(SessionKey { tenant, session }, known);
                }
                Frame::Ledger(tenant, part) => {
                    let ledger = self.ledgers.entry(tenant).or_default();
                    if let LedgerPart::Records(records) = part {
                        ledger.extend(records);
                    }
                }
                frame @ Frame::Chunk(..) => chunks.push(frame),
                _ => {}
            }
        }
        located
    }

    /// Whether the backup has the session in this epoch or a later one.
    fn has(&self, key: &SessionKey, epoch: u32) -> bool {
        let kept = self.sessions.get(key);
        kept.is_some_and(|it| it.arrival.live.version.epoch >= epoch)
    }

    /// Looks for sessions that moved, until each is found or has ended. Returns how many are missing.
    async fn find_moved(&mut self, lab: &Lab, dice: &mut StdRng) -> Result<usize, Failure> {
        let mut ended: BTreeSet<SessionKey> = BTreeSet::new();
        for _ in 0..MAX_TRIES {
            let mut wanted: BTreeMap<GroupId, Vec<SessionKey>> = BTreeMap::new();
            for (key, (region, epoch)) in &self.moved {
                if !self.has(key, *epoch) && !ended.contains(key) {
                    let group = lab.table(*region).group_of(key.session, *region);
                    wanted.entry(group).or_default().push(*key);
                }
            }
            if wanted.is_empty() {
                return Ok(0);
            }
            for (group, only) in wanted {
                let request = ExportRequest {
                    only: Some(only),
                    ..ExportRequest::default()
                };
                let frames = export(lab, group, &request, dice).await?;
                for (key, known) in self.take(frames) {
                    let epoch = self.moved.get(&key).map_or(0, |(_, epoch)| *epoch);
                    if let Location::Deleted(last) = known
                        && last.is_none_or(|last| last.epoch >= epoch)
                    {
                        ended.insert(key);
                    }
                }
            }
            sleep(Duration::from_secs(1)).await;
        }
        let moved = self.moved.iter();
        let missing =
            moved.filter(|(key, (_, epoch))| !self.has(key, *epoch) && !ended.contains(key));
        Ok(missing.count())
    }

    /// Checks that the backup has every session that existed during all of it, at least in the version that was
    /// acknowledged before it began.
    fn check(&self, lab: &Lab) -> Result<(), Violation> {
        let tenants = lab.regions.tenants.lock().clone();
        for (session, story) in lab.regions.history.lock().sessions() {
            let tenant = tenants.get(story.tenant).copied();
            let tenant = tenant.unwrap_or(TenantId::DEFAULT);
            if !story.lived(self.began, self.ended) {
                continue;
            }
            let kept = self.sessions.get(&SessionKey { tenant, session });
            let newest: Option<Version> = story.newest(self.began);
            let is_strict = TENANTS.get(story.tenant) != Some(&ReplicationMode::Geo);
            let problem = match kept {
                None => "is missing".to_owned(),
                Some(_) if !self.keys.contains_key(&SessionKey { tenant, session }) => {
                    "has no key".to_owned()
                }
                Some(kept) if is_strict && Some(kept.arrival.live.version) < newest => format!(
                    "has version {}, but {newest:?} was acknowledged before the backup",
                    kept.arrival.live.version
                ),
                Some(_) => continue,
            };
            return Err(Violation {
                id: "a backup has all sessions that existed during it",
                text: format!(
                    "{session} {problem}, in the backup from {:?} to {:?}",
                    self.began, self.ended
                ),
            });
        }
        Ok(())
    }

    /// The frames for a restore.
    pub(super) fn frames(&self) -> Vec<Frame> {
        let mut frames = Vec::new();
        for (SessionKey { tenant, session }, kept) in &self.sessions {
            let Some(key) = self.keys.get(&SessionKey::new(*tenant, *session)) else {
                continue;
            };
            let mut arrival = kept.arrival.clone();
            arrival.key = key.clone();
            frames.extend(kept.chunks.iter().cloned());
            frames.push(Frame::Session(*tenant, *session, arrival));
        }
        frames
    }
}

/// All frames of a group's export, from a node that has a replica.
async fn export(
    lab: &Lab,
    group: GroupId,
    request: &ExportRequest,
    dice: &mut StdRng,
) -> Result<Vec<Frame>, Failure> {
    let unavailable = |reason: &str| Failure::Unavailable {
        reason: reason.to_owned(),
        retry_after: Duration::ZERO,
    };
    let endpoint = match group.region() {
        Some(region) => lab.endpoint_in(region, dice),
        None => lab.any_endpoint(dice).map(|(_, endpoint)| endpoint),
    };
    let endpoint = endpoint.ok_or_else(|| unavailable("no node of the region runs"))?;
    let read = async {
        let mut export = endpoint.service.export(group, request.clone()).await?;
        let mut bytes = Vec::new();
        while let Some(mut piece) = export.next_piece().await? {
            bytes.append(&mut piece);
        }
        Ok::<_, Failure>(Bytes::from(bytes))
    };
    let bytes = tokio::select! {
        biased;
        () = endpoint.dead.cancelled() => return Err(unavailable("the node died")),
        read = timeout(EXPORT_TIMEOUT, read) => read.map_err(|late| unavailable(&late.to_string()))?,
    };
    let (mut bytes, mut frames) = (bytes?, Vec::new());
    let damaged = |error: model::backup::InvalidFrame| unavailable(&error.to_string());
    while let Some(frame) = Frame::read(&mut bytes).map_err(damaged)? {
        frames.push(frame);
    }
    match frames.last() {
        Some(Frame::End(_)) => Ok(frames),
        _ => Err(unavailable("the export ended early")),
    }
}

/// Takes a backup of all shards, and then of the ledgers. Returns it with the number of missing sessions.
pub(super) async fn take(lab: &Lab, dice: &mut StdRng) -> Result<(Backup, usize), Failure> {
    let mut backup = Backup {
        began: lab.trace.now(),
        since: lab.true_time(),
        ..Backup::default()
    };
    let request = ExportRequest {
        moved_since: Some(lab.true_time().minus(MOVED_BEFORE)),
        ..ExportRequest::default()
    };
    for region in lab.plan.all_regions() {
        // A child is in the table before its parent gives anything away, and has a higher number.
        for shard in (0..).take_while(|shard| *shard < lab.table(region).shards()) {
            let frames =
                export(lab, GroupId::Shard(region, ShardId(shard)), &request, dice).await?;
            backup.take(frames);
            // The export of a shard with many sessions would take some time.
            sleep(Duration::from_millis(dice.random_range(0..=1_500))).await;
        }
    }
    let missing = backup.find_moved(lab, dice).await?;
    let request = ExportRequest {
        ledgers: Some(BTreeMap::new()),
        ..ExportRequest::default()
    };
    // No tenant of these runs is pinned.
    let frames = export(lab, GroupId::Records(0), &request, dice).await?;
    backup.take(frames);
    backup.ended = lab.trace.now();
    Ok((backup, missing))
}

/// Takes a backup, and keeps it if it is complete.
async fn back_up(lab: Arc<Lab>, number: u64) {
    let mut dice = rng(lab.plan.seed, 400 + number);
    let word = match take(&lab, &mut dice).await {
        Ok((backup, 0)) => {
            lab.coverage.count("backup completed");
            if backup.has_moves {
                lab.coverage.count("backup completed while sessions moved");
            }
            let text = format!("backup {number} has {} sessions", backup.sessions.len());
            lab.regions.backups.lock().push(backup);
            text
        }
        Ok((_, missing)) => {
            lab.coverage.count("backup reported missing sessions");
            format!("backup {number} lacks {missing} sessions")
        }
        Err(failure) => format!("backup {number} failed: {failure}"),
    };
    lab.trace.record_text("fault", word);
    *lab.regions.backing_up.lock() = None;
}

impl World {
    /// Starts a backup, unless one is in progress or a region is lost or cut off.
    pub(super) fn back_up(&mut self) -> bool {
        let is_busy = self.lab.regions.backing_up.lock().is_some();
        if is_busy || !self.lab.regions.unavailable_regions().is_empty() {
            return false;
        }
        let number = self.dice.random_range(0..1_000_000);
        *self.lab.regions.backing_up.lock() = Some(number);
        self.trace_fault(format!("backup {number} begins"));
        self.lab.tasks.spawn(back_up(Arc::clone(&self.lab), number));
        true
    }
}

/// Checks all backups, and restores the newest one.
///
/// # Errors
/// A backup is incomplete, or a restore changes a session that the cluster already knows.
pub(super) async fn restore(lab: &Arc<Lab>) -> Result<(), Violation> {
    let backups = lab.regions.backups.lock().clone();
    for backup in &backups {
        backup.check(lab)?;
    }
    let Some(newest) = backups.last() else {
        return Ok(());
    };
    let wrong = |text: String| Violation::new("a restore does not change existing sessions", text);
    let endpoint = lab.any_endpoint(&mut rng(lab.plan.seed, 500));
    let (_, endpoint) = endpoint.ok_or_else(|| wrong("no node runs".to_owned()))?;
    let tenants = lab.regions.tenants.lock().clone();
    for tenant in tenants {
        let ledger = read_ledger(&endpoint.service, tenant).await?;
        billed_sessions(&ledger)?;
        if !newest
            .ledgers
            .get(&tenant)
            .is_some_and(|saved| ledger.starts_with(saved))
        {
            return Err(Violation::new(
                "a backup has the beginning of each ledger",
                format!("{tenant:?}"),
            ));
        }
    }
    let restored = endpoint.service.restore(newest.frames()).await;
    match restored {
        Ok(0) => {
            lab.coverage.count("backup restored");
            Ok(())
        }
        Ok(count) => Err(wrong(format!("{count} sessions were restored again"))),
        Err(failure) => Err(wrong(format!("the restore failed: {failure}"))),
    }
}
