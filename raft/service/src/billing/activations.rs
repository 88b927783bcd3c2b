//! Records a session's first read in a month, for which it is billed.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use interface::{ReadRequest, RunPermit, wait_released};
use model::calendar::Month;
use model::id::{SessionKey, TenantId};
use model::shard::{Command, Live, Outcome, Rejection};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::billing::spending_caps::{Activity, SpendingCaps};
use crate::error::{NotReadyReason, TryError};
use crate::node::local_node::LocalNode;
use crate::routing::deadline::time_left;
use raft_api::log_time::TimeStatus;
use raft_api::shard::{ProposeError, ShardGroup};

/// A month that ends later than this is not over by the clock of any node.
const MONTH_END_MARGIN: Duration = Duration::from_hours(1);
/// Most sessions in [`PendingActivations`].
const MAX_HINTS: usize = 4096;

/// Sessions that were read in a new month without a record of it in the log: it was a local read, or the disk was full.
#[derive(Default)]
pub(crate) struct PendingActivations(Mutex<BTreeSet<SessionKey>>);

impl PendingActivations {
    /// Notes a session that was read in this way. If there are too many, it is dropped, and this read is not billed.
    pub(crate) fn note(&self, key: SessionKey) {
        let mut hints = self.0.lock();
        if hints.len() < MAX_HINTS {
            hints.insert(key);
        }
    }

    pub(crate) fn take(&self) -> BTreeSet<SessionKey> {
        std::mem::take(&mut *self.0.lock())
    }
}

/// Records the first read of a session in a month.
pub(crate) struct Activations {
    node: Arc<LocalNode>,
    spending_caps: Arc<SpendingCaps>,
    /// Sessions that must still be recorded as active in this month.
    pub(crate) active: PendingActivations,
}

impl Activations {
    pub(crate) fn new(node: &Arc<LocalNode>, spending_caps: &Arc<SpendingCaps>) -> Self {
        Self {
            node: Arc::clone(node),
            spending_caps: Arc::clone(spending_caps),
            active: PendingActivations::default(),
        }
    }

    /// Whether the last month in which the session was active may be over, by this node's clock.
    pub(crate) fn month_may_be_over(&self, live: &Live) -> bool {
        let end = live.active_months.newest().map(Month::end);
        end.is_none_or(|end| end <= self.node.clock.now())
    }

    /// Whether only the session's leader may answer a read, because the tenant's spending cap may refuse it.
    pub(crate) fn needs_leader(&self, tenant: TenantId, live: &Live) -> bool {
        self.month_may_be_over(live) && self.spending_caps.may_refuse_use(tenant)
    }

    /// Whether a read makes the session active in a further month. A follower that cannot decide this sends the request
    /// to the leader.
    pub(crate) fn must_activate(
        &self,
        group: &Arc<dyn ShardGroup>,
        live: &Live,
    ) -> Result<bool, TryError> {
        let Some(newest) = live.active_months.newest() else {
            return Ok(group.is_leader());
        };
        if self.node.clock.now().plus(MONTH_END_MARGIN) < newest.end() {
            return Ok(false);
        }
        match group.time_status(newest.end()) {
            TimeStatus::Upcoming => Ok(false),
            TimeStatus::Passed | TimeStatus::Uncertain if !group.is_leader() => {
                Err(TryError::NotLeader(group.leader()))
            }
            TimeStatus::Passed => Ok(true),
            // The clocks of the nodes do not agree yet whether the month is over, so the read is not billed, in the
            // customer's favour.
            TimeStatus::Uncertain => Ok(false),
        }
    }

    /// Records in the log that a session is read, if the tenant's spending cap permits it. While the disk is full, the
    /// read is answered all the same, and recorded later. Returns false if the session has ended or moved since it was read.
    pub(crate) async fn activate(
        &self,
        group: &Arc<dyn ShardGroup>,
        request: &ReadRequest,
        deadline: Instant,
        permit: &dyn RunPermit,
    ) -> Result<bool, TryError> {
        let key = SessionKey::new(request.tenant, request.session);
        let command = Command::Activate {
            tenant: key.tenant,
            session: key.session,
        };
        loop {
            let caps = &self.spending_caps;
            let prepared = pin!(caps.prepare(group, key.tenant, Activity::Use, deadline));
            wait_released(permit, prepared).await?;
            match group.propose(command.clone(), deadline).await {
                Ok(Outcome::Rejected(Rejection::NoActivationRight)) => {
                    time_left(deadline)?;
                    caps.prepare_again(group, key.tenant, deadline).await?;
                }
                Ok(outcome) => return Ok(outcome != Outcome::Rejected(Rejection::NotFound)),
                Err(ProposeError::DiskFull) => {
                    self.active.note(key);
                    return Ok(true);
                }
                Err(ProposeError::Unknown) => {
                    return Err(TryError::NotReady(NotReadyReason::NoQuorum));
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
}
