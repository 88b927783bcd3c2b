//! The rest of a step down, once a node is `Retiring`: it is drained, the provider stops it, and the cluster removes it.
//!
//! The removal comes last for two reasons. A removed node ends at once, without answering what it has begun. And the
//! phase is the only record of the step, so a new decider must find it until the provider is done.

use std::time::Duration;

use tokio::time::Instant;

use super::survey::Retiring;

/// How long a node may still answer after the provider was told to stop it. Then it is removed all the same.
const STOP_TIMEOUT: Duration = Duration::from_mins(1);

/// What to do next with a retiring node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// Its replicas move away.
    Drain,
    /// It is drained, but stays while something else is broken.
    Hold,
    /// The provider stops it.
    Release,
    /// It is stopping.
    AwaitStop,
    /// The cluster removes it.
    Remove,
    /// The provider has failed for too long, but the node is silent: the cluster removes it.
    Abandon,
    /// The step is given up, and the node is active again.
    Reinstate,
}

impl Next {
    /// Completes "node 5 ...".
    pub(super) const fn describe(self) -> &'static str {
        match self {
            Self::Drain => "is being drained",
            Self::Hold => "is drained, and stays until a fault is over",
            Self::Release => "is drained, and is to be stopped",
            Self::AwaitStop => "is stopping",
            Self::Remove => "is being removed",
            Self::Abandon => "is being removed, although the provider has not released it",
            Self::Reinstate => "is being undrained",
        }
    }
}

/// What this decider has seen of one retiring node. A new decider begins again, and repeats the provider's call.
#[derive(Clone, Copy, Debug)]
pub(super) struct Retirement {
    pub(super) node: u64,
    /// The least number of groups that the node has had, and since when.
    groups: usize,
    progress_at: Instant,
    /// Whether the provider was asked to stop it, and when that succeeded.
    pub(super) has_tried: bool,
    pub(super) released_at: Option<Instant>,
    /// Whether the cluster has accepted its removal. This node's copy of the map shows that a little later.
    pub(super) is_dismissed: bool,
}

impl Retirement {
    pub(super) fn new(retiring: &Retiring) -> Self {
        Self {
            node: retiring.node.id,
            groups: retiring.groups,
            progress_at: Instant::now(),
            has_tried: false,
            released_at: None,
            is_dismissed: false,
        }
    }

    pub(super) fn next(&mut self, retiring: &Retiring, is_broken: bool, timeout: Duration) -> Next {
        if retiring.groups < self.groups {
            (self.groups, self.progress_at) = (retiring.groups, Instant::now());
        }
        let answers = retiring.node.reachable;
        let is_overdue = self.progress_at.elapsed() >= timeout;
        match self.released_at {
            Some(at) if answers && at.elapsed() < STOP_TIMEOUT => Next::AwaitStop,
            Some(_) => Next::Remove,
            // No decider has released a node that still has a group, so it can safely return.
            None if retiring.groups > 0 && (is_broken || is_overdue) => Next::Reinstate,
            None if retiring.groups > 0 => Next::Drain,
            None if is_overdue && answers => Next::Reinstate,
            None if is_broken && !is_overdue => Next::Hold,
            None if is_overdue && self.has_tried => Next::Abandon,
            None => Next::Release,
        }
    }
}
