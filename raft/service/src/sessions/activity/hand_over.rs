//! Sends this node's counts to the leaders of their sessions, and follows the verdicts.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use model::format::Format;
use model::id::{GroupId, SessionKey};
use tokio::time::Instant;

use super::Activity;
use super::leader::HandOver;
use super::report::{ALL_DUE, Absence, Report, Verdict};
use super::search::Search;
use super::served::Purpose;
use crate::error::TryError;
use crate::node::background::Job;
use crate::routing::retry::pause_before_retry;

/// Most sessions in one hand-over, and about its most bytes.
const BATCH_SESSIONS: usize = 64;
const BATCH_BYTES: usize = 256 << 10;
/// Hand-overs to one shard that are under way at a time.
const CONCURRENT_BATCHES: usize = 4;
/// How long one hand-over may take. After a failure, the shard gets no other in this round.
const BATCH_TIMEOUT: Duration = Duration::from_secs(2);
/// Most shards that get a session's report in one round.
const MAX_HOPS: usize = 16;

impl Activity {
    /// Runs until the service is closed.
    pub(crate) fn hand_over_uses(&self) -> BoxFuture<'_, ()> {
        let work = async {
            let mut rounds = Job::HandOverUses.rounds(&self.node);
            while rounds.next().await {
                let sessions = self.close_all(Purpose::Round).await;
                tokio::join!(self.deliver(sessions, Purpose::Round), self.store_orphans());
                let dropped = std::mem::take(&mut self.served.lock().dropped);
                if dropped > 0 {
                    tracing::warn!(
                        dropped,
                        "uses are missing from the activity of sessions, because they were not stored in time"
                    );
                }
            }
        };
        Box::pin(async {
            self.node.closed.run_until_cancelled(work).await;
        })
    }

    /// Stores all counts that this node has now. It retries until the deadline.
    pub(super) async fn flush_sessions(&self, deadline: Instant) {
        let mut sessions = self.close_all(Purpose::Flush).await;
        loop {
            self.deliver(sessions.clone(), Purpose::Flush).await;
            sessions.retain(|key| self.served.lock().has_counts(*key));
            if sessions.is_empty() || !pause_before_retry(&self.node, deadline).await {
                return;
            }
        }
    }

    /// Closes the open counts, and returns the sessions whose leaders need a report. Before format 15, it drops all.
    async fn close_all(&self, purpose: Purpose) -> Vec<SessionKey> {
        let (mut sessions, mut after) = (Vec::new(), None);
        loop {
            let page = self.served.lock().page(after);
            if page.is_empty() {
                return sessions;
            }
            after = page.last().copied();
            let Ok(is_recorded) = self.node.writes_format(Format::ACTIVITY) else {
                return sessions;
            };
            for key in page {
                let mut served = self.served.lock();
                if !is_recorded {
                    served.forget(key);
                } else if served.close(key, purpose) {
                    sessions.push(key);
                }
            }
            tokio::task::yield_now().await;
        }
    }

    /// Reports on these sessions to their leaders, wherever the sessions have moved.
    pub(super) fn deliver(
        &self,
        mut sessions: Vec<SessionKey>,
        purpose: Purpose,
    ) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let mut searches = BTreeMap::<SessionKey, Search>::new();
            for _ in 0..MAX_HOPS {
                let mut groups = BTreeMap::<GroupId, Vec<SessionKey>>::new();
                for key in std::mem::take(&mut sessions) {
                    let search = searches.get(&key).copied().unwrap_or_default();
                    if let Some(group) = self.group_of(key, search) {
                        groups.entry(group).or_default().push(key);
                    }
                    tokio::task::coop::consume_budget().await;
                }
                let sent = groups
                    .into_iter()
                    .map(|(group, keys)| self.deliver_to(group, keys, purpose));
                for (key, absence) in join_all(sent).await.concat() {
                    searches.entry(key).or_default().follow(absence);
                    sessions.push(key);
                }
            }
        })
    }

    /// The shard for a session's next report. The counts of a session that no region has are dropped.
    fn group_of(&self, key: SessionKey, search: Search) -> Option<GroupId> {
        if !self.served.lock().contains(key) {
            return None;
        }
        let group = self.locator.group(&self.node.links().ok()?, key, search);
        if matches!(group, Err(TryError::Refused(_))) {
            self.served.lock().forget(key);
        }
        group.ok()
    }

    /// Returns the sessions that the shard does not have.
    async fn deliver_to(
        &self,
        group: GroupId,
        mut keys: Vec<SessionKey>,
        purpose: Purpose,
    ) -> Vec<(SessionKey, Absence)> {
        let mut absent = Vec::new();
        while !keys.is_empty() {
            let (mut sent, mut sessions) = (Vec::new(), Vec::new());
            while sent.len() < CONCURRENT_BATCHES && !keys.is_empty() {
                let reports = self.next_batch(&mut keys, purpose);
                sessions.push(reports.iter().map(|report| report.key).collect::<Vec<_>>());
                sent.push(self.send(group, reports));
            }
            let answers = join_all(sent).await;
            for (sessions, verdicts) in sessions.into_iter().zip(answers) {
                if let Ok(verdicts) = verdicts {
                    self.follow(&sessions, &verdicts, &mut absent);
                } else {
                    keys.clear();
                }
            }
            tokio::task::yield_now().await;
        }
        absent
    }

    fn next_batch(&self, keys: &mut Vec<SessionKey>, purpose: Purpose) -> Vec<Report> {
        let (mut reports, mut bytes) = (Vec::new(), 0);
        while reports.len() < BATCH_SESSIONS
            && bytes < BATCH_BYTES
            && let Some(key) = keys.pop()
        {
            if let Some(report) = self.served.lock().report(key, purpose) {
                bytes += report.weight();
                reports.push(report);
            }
        }
        reports
    }

    fn follow(
        &self,
        sessions: &[SessionKey],
        verdicts: &[Verdict],
        absent: &mut Vec<(SessionKey, Absence)>,
    ) {
        let mut served = self.served.lock();
        for (key, verdict) in sessions.iter().zip(verdicts) {
            match *verdict {
                Verdict::Received => {}
                Verdict::Stored(stamp) => {
                    served.remove_counts(*key, stamp);
                }
                Verdict::Absent(Absence::Gone) => served.forget(*key),
                Verdict::Absent(absence) => absent.push((*key, absence)),
            }
        }
    }

    fn send(
        &self,
        group: GroupId,
        reports: Vec<Report>,
    ) -> BoxFuture<'_, Result<Vec<Verdict>, TryError>> {
        let deadline = Instant::now() + BATCH_TIMEOUT;
        Box::pin(
            self.router
                .query_with(&self.leader, group, HandOver(reports), deadline),
        )
    }

    /// Has the counts stored that a process has handed over before it crashed. Each gets one try.
    async fn store_orphans(&self) {
        let Ok(links) = self.node.links() else { return };
        let mut orphans = BTreeMap::<GroupId, Vec<Report>>::new();
        for (group, reports) in self.leader.received.lock().take_orphans() {
            for report in reports {
                let group = links
                    .present_group(group, report.key.session.slot())
                    .unwrap_or(group);
                orphans.entry(group).or_default().push(report);
            }
        }
        for (group, mut reports) in orphans {
            reports.sort_by_key(|report| report.reporter);
            while !reports.is_empty() {
                let (mut batch, mut bytes) = (Vec::<Report>::new(), 0);
                // One command changes a session once. A process has one report for each session.
                while batch.len() < BATCH_SESSIONS
                    && bytes < BATCH_BYTES
                    && let Some(report) = reports.pop_if(|next| {
                        batch
                            .last()
                            .is_none_or(|last| last.reporter == next.reporter)
                    })
                {
                    bytes += report.weight();
                    batch.push(Report {
                        due: ALL_DUE,
                        ..report
                    });
                }
                if self.send(group, batch).await.is_err() {
                    break;
                }
                tokio::task::yield_now().await;
            }
        }
    }
}
