//! Writes heartbeats into the region's directory while the region serves calls. A gap between two is an outage, which
//! the SLA counts (`model::shard::Heartbeat`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use model::format::Format;
use model::shard::{
    BillingStep, Command, HEARTBEAT_INTERVAL, Heartbeat, HeartbeatStep, MIN_OUTAGE,
};
use tokio::time::Instant;

use crate::core_parts::Core;
use crate::error::TryError;
use crate::node::background::Job;
use crate::node::local_node::LocalNode;
use crate::node::view::View;
use crate::routing::proposer::Proposer;

/// How long a proposal may take.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Writes the region's heartbeats.
pub(crate) struct Heartbeats {
    node: Arc<LocalNode>,
    proposer: Arc<Proposer>,
    /// Whether this node's gateway has reported calls since the last round.
    has_calls: AtomicBool,
}

impl Heartbeats {
    pub(crate) fn new(core: &Core) -> Self {
        Self {
            node: Arc::clone(&core.node),
            proposer: Arc::clone(&core.proposer),
            has_calls: AtomicBool::new(false),
        }
    }

    /// Notes that this node's gateway has served calls.
    pub(crate) fn note_calls(&self) {
        self.has_calls.store(true, Ordering::Relaxed);
    }

    /// Writes heartbeats until the service is closed.
    pub(crate) async fn write_heartbeats(&self) {
        let mut rounds = Job::WriteHeartbeats.rounds(&self.node);
        let mut last_own = None;
        while rounds.next().await {
            if let Err(error) = self.round(&mut last_own).await {
                tracing::debug!(%error, "the region's heartbeat is not written");
            }
        }
    }

    /// `last_own` is when this node proposed its last heartbeat that was committed.
    async fn round(&self, last_own: &mut Option<Instant>) -> Result<(), TryError> {
        let directory = self.node.directory()?;
        let has_calls = self.has_calls.swap(false, Ordering::Relaxed);
        if !has_calls && !directory.is_leader()
            || !self.node.writes_format(Format::LEDGER_EVENTS)?
        {
            return Ok(());
        }
        let last = Heartbeat::load(&View::of(&directory)?)?;
        let (now, command) = (Instant::now(), |step| {
            Command::Billing(BillingStep::Heartbeat(step))
        });
        let is_within = |span| last_own.is_some_and(|at| now.duration_since(at) < span);
        let is_due = last.is_active() && !is_within(HEARTBEAT_INTERVAL)
            || last.is_overdue(directory.log_time());
        if directory.is_leader() && is_due {
            let is_unbroken = is_within(MIN_OUTAGE);
            let beat = command(HeartbeatStep::Beat { is_unbroken });
            directory.propose(beat, now + PROPOSE_TIMEOUT).await?;
            *last_own = Some(now);
        }
        if has_calls && last.ends_soon(self.node.clock.now()) {
            let calls = command(HeartbeatStep::Calls);
            let deadline = Instant::now() + PROPOSE_TIMEOUT;
            self.proposer
                .propose_accepted(directory.id(), calls, deadline)
                .await?;
        }
        Ok(())
    }
}
