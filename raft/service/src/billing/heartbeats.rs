//! Writes heartbeats into the region's directory while the region serves calls. A gap between two is an outage, which
//! the SLA counts (`model::shard::Heartbeat`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use model::calendar::Month;
use model::format::Format;
use model::meta::MetaCommand;
use model::shard::{
    self, BillingStep, Command, HEARTBEAT_INTERVAL, Heartbeat, HeartbeatStep, MIN_OUTAGE, Outage,
};
use tokio::time::{Instant, timeout};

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
        let (mut last_own, mut copied) = (None, Vec::new());
        while rounds.next().await {
            if let Err(error) = self.round(&mut last_own).await {
                tracing::debug!(%error, "the region's heartbeat is not written");
            }
            if let Err(error) = self.copy_outages(&mut copied).await {
                tracing::debug!(%error, "the region's outages are not copied yet");
            }
        }
    }

    /// Brings the outages of the months whose invoices may be open to the meta group. `copied` is what it was last given.
    async fn copy_outages(&self, copied: &mut Vec<MetaCommand>) -> Result<(), TryError> {
        let directory = self.node.directory()?;
        if !directory.is_leader() || self.node.record_groups()?.is_empty() {
            return Ok(());
        }
        let (region, present, mut commands) = (
            self.node.region,
            Month::of(self.node.clock.now()),
            Vec::new(),
        );
        for month in [present.previous(), present] {
            let times = shard::outages(&View::of(&directory)?, month)?;
            let outages = times.iter().map(|time| Outage {
                region,
                from: time.start,
                to: time.end,
            });
            commands.extend(
                (!times.is_empty()).then(|| MetaCommand::AddOutages(month, outages.collect())),
            );
        }
        for command in commands.iter().filter(|command| !copied.contains(command)) {
            // A longer wait would look like an outage.
            timeout(PROPOSE_TIMEOUT, self.node.meta()?.change(command.clone()))
                .await
                .map_err(|_elapsed| TryError::Unknown)??;
        }
        *copied = commands;
        Ok(())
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
