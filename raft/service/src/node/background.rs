//! When background work runs.
//!
//! Each job is a loop over [`Rounds`], started by [`crate::Service::run_background`]. All of them end when the service is
//! closed: at once while they wait, else after their round, whose calls fail from then on.

use std::future::pending;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{Instant, sleep_until};

use crate::node::local_node::LocalNode;

/// A background job.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Job {
    /// Brings activations to the ledgers.
    DeliverUsage,
    /// Stores the invoices of a month that has closed, and adds them to the outboxes.
    CloseInvoices,
    /// Looks for the marks that active tenants have reached.
    FindMarks,
    /// Writes the region's heartbeat when it is due.
    WriteHeartbeats,
    /// Brings revocations of API keys to the directories.
    DeliverDenials,
    /// Finishes moves that have lost their driver, or tells other regions of a session's new home.
    FinishMoves,
    /// Moves sessions to the regions of their users.
    FollowUsers,
    /// Keeps tenants' data in their regions. Also runs when these change: the rounds are for a missed announcement.
    EnforceResidency,
    /// Starts the streams of changes to other regions.
    SendChanges,
    /// Removes copies beyond their tenant's count.
    RemoveSurplusCopies,
    /// Records writes that were acknowledged without a successor.
    RecordDegraded,
    /// Asks how old the copies are that are read.
    QueryReplicaAges,
    /// Notes that this node serves its region without a break.
    WatchContinuity,
    /// Follows the states of regions, and declares losses.
    WatchRegions,
    /// Checks whether the region's lease is needed. Renewals have their own interval.
    MaintainLease,
    /// Takes over from lost regions.
    TakeOver,
    /// Brings this region back after a loss.
    Rejoin,
    /// Brings conflicts to the regions of their sessions.
    DeliverConflicts,
    /// Brings the older versions that this region had when it was lost to the regions of their sessions.
    HandOverHistory,
    /// Checks the master key and the node's leaderships. Also runs when there is work on keys. Ends on an edge.
    MaintainKeys,
    /// Removes bindings of names that no session uses.
    RemoveUnusedBindings,
    /// Counts and trims what tenants store, when a write asks for it.
    MaintainStoredBytes,
    /// Removes the chunks of a write that has failed.
    DropFailedChunks,
    /// Gives sessions of earlier formats their site tables and index tokens.
    IndexSites,
    /// Stores old deltas whole. Two rounds fall into [`model::shard::EXPANSION_LEAD`].
    ExpandDeltas,
    /// Brings the uses of sessions to their leaders.
    HandOverUses,
    /// Brings the last uses of API keys to the directories.
    StoreKeyUses,
    /// Checks the health of the sessions that are due.
    FireAlerts,
    /// Brings session events to the ledgers.
    RelayEvents,
    /// Moves tenants' own records to their record groups.
    MoveRecords,
    /// Counts the tenants of record groups, so that those move for which there is no room.
    SpreadRecords,
    /// Takes regions that join or leave to their next phase.
    CompletePhases,
    /// Looks for sessions that have lost their names while this region was lost.
    CheckReturnedNames,
    /// Fetches the changes of API keys that the directory has missed.
    FollowKeys,
}

/// Which rounds of a job take place.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Runs {
    Always,
    /// None in a cluster of one region.
    WithOtherRegions,
    /// None by the clock: the job waits for events.
    OnEvents,
}

impl Job {
    /// The milliseconds before the first round and between two rounds, and which rounds take place.
    const fn schedule(self) -> (u64, u64, Runs) {
        const MINUTE: u64 = 60_000;
        const HOUR: u64 = 60 * MINUTE;
        match self {
            Self::DeliverUsage | Self::DeliverDenials | Self::Rejoin => (500, 500, Runs::Always),
            Self::CloseInvoices | Self::FindMarks => (5000, 5000, Runs::Always),
            Self::WriteHeartbeats => (1000, 1000, Runs::Always),
            Self::FinishMoves => (500, 500, Runs::WithOtherRegions),
            Self::FollowUsers => (250, 250, Runs::Always),
            Self::EnforceResidency => (5 * MINUTE, 5 * MINUTE, Runs::WithOtherRegions),
            Self::SendChanges | Self::QueryReplicaAges => (0, 500, Runs::Always),
            Self::RemoveSurplusCopies => (10 * MINUTE, HOUR, Runs::WithOtherRegions),
            Self::RecordDegraded => (0, 20_000, Runs::Always),
            Self::CheckReturnedNames | Self::WatchContinuity => (200, 200, Runs::WithOtherRegions),
            Self::WatchRegions => (0, 200, Runs::WithOtherRegions),
            Self::MaintainLease => (0, 200, Runs::Always),
            Self::TakeOver => (200, 200, Runs::Always),
            Self::MoveRecords => (250, 250, Runs::WithOtherRegions),
            Self::SpreadRecords => (2000, 1000, Runs::WithOtherRegions),
            Self::FollowKeys => (500, 500, Runs::WithOtherRegions),
            Self::CompletePhases | Self::DeliverConflicts => (1000, 1000, Runs::WithOtherRegions),
            Self::MaintainKeys => (100, 1000, Runs::Always),
            Self::HandOverHistory => (1000, 1000, Runs::WithOtherRegions),
            Self::RemoveUnusedBindings => (HOUR, 24 * HOUR, Runs::Always),
            Self::ExpandDeltas => (10 * MINUTE, 5 * HOUR, Runs::Always),
            Self::FireAlerts => (1000, 1000, Runs::Always),
            Self::RelayEvents => (500, 500, Runs::Always),
            Self::HandOverUses | Self::StoreKeyUses => (10_000, 10_000, Runs::Always),
            Self::IndexSites => (10_000, MINUTE, Runs::Always),
            Self::MaintainStoredBytes | Self::DropFailedChunks => (0, 0, Runs::OnEvents),
        }
    }

    /// The rounds of this job on a node, from now on.
    pub(crate) fn rounds(self, node: &LocalNode) -> Rounds<'_> {
        let (first, pause, runs) = self.schedule();
        Rounds {
            node,
            pause: Duration::from_millis(pause),
            runs,
            due: Some(Instant::now() + Duration::from_millis(first)),
        }
    }
}

/// Tells a job when its next round begins.
pub(crate) struct Rounds<'a> {
    node: &'a LocalNode,
    /// From the end of a round to the next one.
    pause: Duration,
    runs: Runs,
    /// `None` during a round.
    due: Option<Instant>,
}

/// Why a job continues.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Turn<T> {
    /// Its next round is due.
    Round,
    /// What it waited for has happened. That does not delay the next round.
    Event(T),
}

impl Rounds<'_> {
    /// Waits for the next round. `false` once the service is closed.
    pub(crate) async fn next(&mut self) -> bool {
        self.next_or(pending::<()>()).await.is_some()
    }

    /// Waits for the next round or an event. `None` once the service is closed.
    pub(crate) async fn next_or<T>(&mut self, event: impl Future<Output = T>) -> Option<Turn<T>> {
        let mut event = std::pin::pin!(event);
        loop {
            let due = *self.due.get_or_insert_with(|| Instant::now() + self.pause);
            tokio::select! {
                biased;
                () = self.node.closed.cancelled() => return None,
                event = &mut event => return Some(Turn::Event(event)),
                () = sleep_until(due), if self.runs != Runs::OnEvents => self.due = None,
            }
            if self.runs == Runs::Always || self.node.has_other_regions() {
                return Some(Turn::Round);
            }
        }
    }

    /// Has the next round begin after this time instead.
    pub(crate) fn set_pause(&mut self, pause: Duration) {
        self.due = Some(Instant::now() + pause);
    }

    /// Has the next round begin after this time at the latest.
    pub(crate) fn shorten_pause(&mut self, pause: Duration) {
        let now = Instant::now();
        self.due = Some(self.due.unwrap_or(now + self.pause).min(now + pause));
    }
}

/// Drives work that a job has begun, until one piece of it ends. Never ends while there is none.
pub(crate) async fn next_ended<F: Future>(under_way: &mut FuturesUnordered<F>) -> F::Output {
    match under_way.next().await {
        Some(output) => output,
        None => pending().await,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::id::RegionId;
    use tokio::time::{advance, timeout};

    use super::*;
    use crate::testing::FakeClock;
    use crate::{KEY_BYTES, KeyRing, MasterKey, ServiceConfig};

    const LONG: Duration = Duration::from_hours(100);

    fn node() -> LocalNode {
        let keys = KeyRing::new(MasterKey::new(1, [42; KEY_BYTES]), Vec::new());
        LocalNode::new(
            ServiceConfig::default(),
            RegionId::FIRST,
            keys,
            Arc::new(FakeClock::new()),
        )
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_counts_from_the_end_of_a_round_and_events_do_not_prolong_it() {
        let (node, began) = (node(), Instant::now());
        let mut rounds = Job::MaintainKeys.rounds(&node);
        assert!(rounds.next().await);
        assert_eq!(began.elapsed().as_millis(), 100);
        advance(Duration::from_millis(300)).await;
        let event = sleep_until(began + Duration::from_millis(900));
        assert_eq!(rounds.next_or(event).await, Some(Turn::Event(())));
        assert!(rounds.next().await);
        assert_eq!(began.elapsed().as_millis(), 1400);
        rounds.set_pause(Duration::from_secs(5));
        rounds.shorten_pause(Duration::from_secs(2));
        rounds.shorten_pause(Duration::from_secs(3));
        assert!(rounds.next().await);
        assert_eq!(began.elapsed().as_millis(), 3400);
    }

    #[tokio::test(start_paused = true)]
    async fn a_job_without_rounds_waits_until_the_service_is_closed() {
        for job in [Job::EnforceResidency, Job::DropFailedChunks] {
            let node = node();
            let mut rounds = job.rounds(&node);
            assert!(timeout(LONG, rounds.next()).await.is_err(), "{job:?}");
            node.close();
            assert!(!rounds.next().await, "{job:?}");
        }
    }
}
