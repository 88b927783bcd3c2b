//! One timer for the heartbeats of all replicas of a process, in place of a timer in each replica.
//!
//! The heartbeats of all groups leave together, so that they share packets and wake an idle node once. openraft's own
//! heartbeat timer is off (`timing.rs`); its election timers are not affected.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use model::id::GroupId;
use tokio::time::MissedTickBehavior;

use super::core_parts::Core;
use super::lifecycle::Lifecycle;
use super::local_node::LocalNode;
use super::replicas::Replicas;
use crate::replica::Replica;

/// The timer that all replicas share.
pub(super) struct Heartbeats {
    node: Arc<LocalNode>,
    lifecycle: Arc<Lifecycle>,
    replicas: Arc<Replicas>,
}

impl Heartbeats {
    pub(super) fn new(core: &Core) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            lifecycle: Arc::clone(&core.lifecycle),
            replicas: Arc::clone(&core.replicas),
        })
    }

    /// Sends heartbeats for as long as the host runs.
    pub(super) async fn run(self: Arc<Self>) {
        let interval = self.node.tuning.shard_timers.heartbeat;
        let mut timer = tokio::time::interval(interval);
        timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut count: u32 = 0;
        loop {
            tokio::select! {
                biased;
                () = self.lifecycle.stop.cancelled() => return,
                _ = timer.tick() => {}
            }
            count = count.wrapping_add(1);
            for opened in self.replicas.open_replicas() {
                let replica = &opened.replica;
                let leads = replica.role().leader == Some(self.node.me);
                let intervals = intervals_per_heartbeat(replica.parts.timers.heartbeat, interval);
                if leads && count.is_multiple_of(intervals) {
                    heartbeat(replica);
                }
            }
        }
    }
}

/// After how many intervals of the timer a heartbeat is due. Rounded down, so that none is late.
fn intervals_per_heartbeat(heartbeat: Duration, interval: Duration) -> u32 {
    let intervals = heartbeat.as_millis() / interval.as_millis().max(1);
    u32::try_from(intervals).unwrap_or(u32::MAX).max(1)
}

/// Triggers a heartbeat without waiting for the group. A group that is too busy to take it is sending other messages,
/// which have the same effect.
fn heartbeat(replica: &Replica) {
    // These groups have a learner on nearly every node. A shard's learner is about to vote, and must be known to run.
    if replica.parts.group == GroupId::Meta || replica.parts.group.is_directory() {
        let (voters, members) = (replica.voters(), replica.members().into_iter());
        let learners = members.filter(|member| !voters.contains(member));
        let acks = &replica.parts.acks;
        acks.let_rest(learners.map(|node| node.0).collect());
    }
    if let Some(Err(error)) = replica.parts.raft.trigger().heartbeat().now_or_never() {
        tracing::debug!(group = %replica.parts.group, %error, "the group stops: no heartbeat");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timing::RaftTimers;

    #[test]
    fn no_heartbeat_is_later_than_its_pace() {
        let interval = RaftTimers::SHARD.heartbeat;
        assert_eq!(intervals_per_heartbeat(interval, interval), 1);
        assert_eq!(
            intervals_per_heartbeat(RaftTimers::META.heartbeat, interval),
            2
        );
        assert_eq!(intervals_per_heartbeat(interval / 2, interval), 1);
        for pace in [RaftTimers::SHARD, RaftTimers::META] {
            assert!(interval * intervals_per_heartbeat(pace.heartbeat, interval) <= pace.heartbeat);
        }
    }
}
