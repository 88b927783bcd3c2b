//! The leader's side: takes reports, stores the activity of sessions that are due, and shows it.

use std::collections::BTreeMap;
use std::sync::Arc;

use bincode::{Decode, Encode};
use interface::{KeyActivity, Refused};
use model::id::{GroupId, SessionKey};
use model::scope::KeyScope;
use model::shard::{ActivityUpdate, Command, Live, Outcome, Record, TenantKeys};
use parking_lot::Mutex;

use super::received::Received;
use super::report::{ALL_DUE, Absence, Report, Verdict};
use super::stored::StoredActivity;
use crate::core_parts::Core;
use crate::encryption::content;
use crate::error::TryError;
use crate::node::local_node::LocalNode;
use crate::node::view::View;
use crate::regions::homes::find_live;
use crate::regions::leases::Leases;
use crate::routing::router::query::{GroupQuery, Queried};

/// Most memory of the reports that a node holds, in bytes.
const MAX_RECEIVED_BYTES: usize = 128 << 20;
/// About the most bytes of one command. Further sessions wait for their next report.
const MAX_COMMAND_BYTES: usize = 512 << 10;

/// Keeps the activity of the sessions whose shards this node leads.
pub(crate) struct ActivityLeader {
    node: Arc<LocalNode>,
    leases: Arc<Leases>,
    pub(super) received: Mutex<Received>,
    /// A shard takes one hand-over at a time. Those of several nodes would each propose to store the same sessions.
    turns: Mutex<BTreeMap<GroupId, Arc<tokio::sync::Mutex<()>>>>,
}

/// What one hand-over stores.
#[derive(Default)]
struct Batch {
    updates: Vec<ActivityUpdate>,
    bytes: usize,
    /// The reports whose counts the updates include.
    included: Vec<Report>,
}

/// The record that has a session's activity, and whether the session is deleted.
fn locate(
    view: &View,
    group: GroupId,
    key: SessionKey,
) -> Result<Result<(Live, bool), Absence>, TryError> {
    let record = match Record::load(view, key.tenant, key.session)? {
        Some(Record::Erased(_)) => return Ok(Err(Absence::Gone)),
        Some(Record::Tombstone(tombstone)) => {
            let kept = tombstone.restorable.map(|live| (*live, true));
            return Ok(kept.ok_or(Absence::Unknown));
        }
        record => record,
    };
    match find_live(view, key, record) {
        Ok(Some(live)) => Ok(Ok((live, false))),
        Ok(None) if group.region() == Some(key.session.birth_region()) => Ok(Err(Absence::Gone)),
        Ok(None) => Ok(Err(Absence::Unknown)),
        Err(TryError::Moved(region, _)) => Ok(Err(Absence::Moved(region))),
        Err(error) => Err(error),
    }
}

fn check_leads(at: &Queried<'_>) -> Result<(), TryError> {
    if !at.group.is_leader() {
        return Err(TryError::NotLeader(at.group.leader()));
    }
    Ok(())
}

impl ActivityLeader {
    pub(super) fn new(core: &Core) -> Self {
        Self {
            node: Arc::clone(&core.node),
            leases: Arc::clone(&core.leases),
            received: Mutex::new(Received::new(MAX_RECEIVED_BYTES)),
            turns: Mutex::default(),
        }
    }

    /// Returns the verdict that holds once the batch is applied.
    fn take(
        &self,
        at: &Queried<'_>,
        report: &Report,
        batch: &mut Batch,
    ) -> Result<Verdict, TryError> {
        let (key, group) = (report.key, at.group.id());
        let live = match locate(&at.view, group, key)? {
            Ok((live, _)) => live,
            Err(absence) => {
                self.received.lock().forget(key);
                return Ok(Verdict::Absent(absence));
            }
        };
        if report.due != ALL_DUE {
            self.received.lock().hold(group, report);
        }
        if !report.is_due(0) || live.moving.is_some() || batch.bytes >= MAX_COMMAND_BYTES {
            return Ok(Verdict::Received);
        }
        if TenantKeys::load(&at.view, key.tenant)?.erased.is_some() {
            self.received.lock().forget(key);
            return Ok(Verdict::Absent(Absence::Gone));
        }
        self.leases.may_serve(group, live.feed_position)?;
        let sealing_key = content::load_key(&at.view, &self.node.keys, key)?;
        let mut activity = StoredActivity::open(&sealing_key, key, &live)?;
        let stored = activity.stamp_of(report.reporter);
        if report.is_due(stored) {
            let mut reports = self.received.lock().of(key);
            reports.push(report.clone());
            activity.add(&reports, at.group.log_time());
            let update = ActivityUpdate {
                key,
                activity: activity.seal(&sealing_key, key),
                expected: live.activity_hash(),
            };
            batch.bytes += update.weight();
            batch.updates.push(update);
            batch.included.extend(reports);
        } else if report.counts.iter().all(|(stamp, _)| *stamp <= stored) {
            self.received.lock().release(report);
        }
        Ok(Verdict::Stored(activity.stamp_of(report.reporter)))
    }
}

/// Hands reports over to the shard's leader. It may be repeated. The answer has a verdict for each.
#[derive(Encode, Decode)]
pub(crate) struct HandOver(pub(super) Vec<Report>);

impl GroupQuery for HandOver {
    const NUMBER: u8 = 60;
    type Answer = Vec<Verdict>;
    type Part = ActivityLeader;

    async fn answer(
        &self,
        leader: &ActivityLeader,
        mut at: Queried<'_>,
    ) -> Result<Self::Answer, TryError> {
        let turn = Arc::clone(leader.turns.lock().entry(at.group.id()).or_default());
        // Each holder ends by its own deadline.
        let _turn = turn.lock().await;
        check_leads(&at)?;
        at.view = View::of(at.group)?;
        let (mut batch, mut verdicts) = (Batch::default(), Vec::new());
        for report in &self.0 {
            // A session that is damaged or arriving does not hold up the others.
            verdicts.push(
                leader
                    .take(&at, report, &mut batch)
                    .unwrap_or(Verdict::Received),
            );
        }
        if batch.updates.is_empty() {
            return Ok(verdicts);
        }
        let changed = u32::try_from(batch.updates.len()).unwrap_or(u32::MAX);
        let command = Command::StoreActivity(batch.updates);
        if at.group.propose(command, at.deadline).await? == (Outcome::Done { changed }) {
            let mut received = leader.received.lock();
            batch
                .included
                .iter()
                .for_each(|report| received.release(report));
        } else {
            // Another command came first for some sessions. The next reports find out for which.
            verdicts.fill(Verdict::Received);
        }
        Ok(verdicts)
    }
}

/// Asks the shard's leader for a session's activity, with the counts that are not stored yet.
#[derive(Clone, Encode, Decode)]
pub(crate) struct ActivityQuery {
    pub(super) key: SessionKey,
    pub(super) scope: Option<KeyScope>,
}

impl GroupQuery for ActivityQuery {
    const NUMBER: u8 = 61;
    type Answer = Result<Vec<KeyActivity>, Absence>;
    type Part = ActivityLeader;

    async fn answer(
        &self,
        leader: &ActivityLeader,
        at: Queried<'_>,
    ) -> Result<Self::Answer, TryError> {
        check_leads(&at)?;
        // In this order, the view has each report that was released.
        let reports = leader.received.lock().of(self.key);
        let view = View::of(at.group)?;
        let (live, is_deleted) = match locate(&view, at.group.id(), self.key)? {
            Ok(found) => found,
            Err(absence) => return Ok(Err(absence)),
        };
        leader.leases.may_serve(at.group.id(), live.feed_position)?;
        let key = content::load_key(&view, &leader.node.keys, self.key)?;
        if let Some(scope) = &self.scope
            && (is_deleted
                || !content::open_summary(&key, self.key, &live.summary)?.is_in(Some(scope)))
        {
            return Err(Refused::NotFound.into());
        }
        Ok(Ok(
            StoredActivity::open(&key, self.key, &live)?.shown_with(&reports)
        ))
    }
}
