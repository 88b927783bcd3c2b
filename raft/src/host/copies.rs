//! Decides when a leader begins to copy a shard to a new replica: one shard of a node at a time, and from a snapshot.
//!
//! A new replica gets the whole log if the log begins at its first entry, and otherwise the last snapshot and the log
//! after it. Applying a long log costs far more than receiving files, and cannot be paced (`copy_pace.rs`). So a leader
//! with a long log first takes a snapshot and purges the log.

use std::time::Duration;

use model::id::GroupId;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::Instant;

use super::group_view::view;
use super::log_purge;
use super::peers::PeerTable;
use super::replicas::{OpenReplica, Replicas};
use crate::replica::Replica;

/// A log of up to this many bytes is sent as it is.
const SHORT_LOG_BYTES: u64 = 8 << 20;
/// After this time, a snapshot or a copy that has not ended keeps nothing waiting any more.
const PATIENCE: Duration = Duration::from_mins(5);

/// The copy that this node has begun last.
#[derive(Debug, Default)]
pub(super) struct Copies(Option<ShardCopy>);

#[derive(Clone, Copy, Debug)]
struct ShardCopy {
    group: GroupId,
    began: Instant,
    /// The index that the snapshot must reach. `None` once the learner is added.
    snapshot: Option<u64>,
    /// When the group last asked to begin.
    asked: Instant,
}

impl Copies {
    /// Whether a shard that this node leads may add a learner now. If not, it should ask again in the next round.
    pub(super) async fn may_begin(
        &mut self,
        replicas: &Replicas,
        peers: &PeerTable,
        opened: &OpenReplica,
    ) -> bool {
        let (replica, now) = (&opened.replica, Instant::now());
        let group = replica.parts.group;
        let last = self.0.filter(|copy| copy.began.elapsed() < PATIENCE);
        if last.is_some_and(|copy| copy.group != group && is_in_progress(replicas, peers, &copy)) {
            return false;
        }
        let waiting = self
            .0
            .filter(|copy| copy.group == group && copy.snapshot.is_some());
        let applied = replica.parts.progress.applied_index();
        let mut copy = waiting.unwrap_or(ShardCopy {
            group,
            began: now,
            snapshot: Some(applied),
            asked: now,
        });
        copy.asked = now;
        let taken = replica.parts.raft.metrics().borrow_watched().snapshot;
        let is_short = replica.parts.log.bytes() <= SHORT_LOG_BYTES;
        let is_taken = taken.map(|id| id.index) >= copy.snapshot;
        if !is_short && is_taken {
            log_purge::purge(opened, log_purge::KEPT_ENTRIES).await;
        } else if !is_short && copy.began.elapsed() < PATIENCE {
            log_purge::snapshot(opened).await;
            self.0 = Some(copy);
            return false;
        }
        self.0 = Some(ShardCopy {
            began: now,
            snapshot: None,
            ..copy
        });
        true
    }
}

fn is_in_progress(replicas: &Replicas, peers: &PeerTable, copy: &ShardCopy) -> bool {
    /// A group that waits for its snapshot asks in every round, unless its move was given up.
    const ASKED_WITHIN: Duration = Duration::from_secs(3);
    let opened = replicas.open_replica(copy.group);
    let Some(opened) = opened.filter(|opened| opened.replica.role().is_ready_leader) else {
        return false;
    };
    if copy.snapshot.is_some() {
        return copy.asked.elapsed() < ASKED_WITHIN;
    }
    is_copying(peers, &opened.replica)
}

/// Whether this replica leads, and has a learner that answers and has not caught up.
pub(super) fn is_copying(peers: &PeerTable, replica: &Replica) -> bool {
    if !replica.role().is_ready_leader {
        return false;
    }
    let view = view(peers, replica);
    let mut behind = view.learners.difference(&view.caught_up);
    behind.any(|node| view.answering.contains(node))
}
