//! On a session's leader: waits for a ticket's turn, the recall of a kept turn, or a change of health. A wait holds no
//! write lock and proposes nothing. It only tells the caller that its event has occurred (`sessions/waits.rs`).

use std::sync::Arc;
use std::time::Duration;

use document::sharing::Health;
use interface::Refused;
use model::id::SessionKey;
use model::shard::{self, Lock, Record};
use model::sharing::{LockToken, Ticket};
use model::time::UnixMillis;
use tokio::time::{Instant, sleep, sleep_until};

use super::ShardWriter;
use crate::encryption::sharing::circumstances;
use crate::error::TryError;
use crate::node::view::View;
use crate::regions::homes::find_live;
use crate::routing::wire::sharing::Awaited;
use crate::sessions::waiters::Position;
use raft_api::shard::ShardGroup;

/// The state of an awaited event.
enum Outlook {
    Occurred,
    /// Unless the session changes, it does not occur within this time.
    NotWithin(Duration),
}

/// The lock of a session or of its placeholder.
fn live_lock(view: &View, key: SessionKey, now: UnixMillis) -> Result<Option<Lock>, TryError> {
    Ok(match Record::load(view, key.tenant, key.session)? {
        Some(Record::Live(live)) => live.sharing().live_lock(now).cloned(),
        Some(_) => None,
        None => shard::placeholder(view, key)?.and_then(|state| state.live_lock(now).cloned()),
    })
}

impl ShardWriter {
    /// Returns `true` as soon as the event has occurred or the session has ended, and `false` at the deadline.
    pub(crate) async fn wait_here(
        &self,
        group: &Arc<dyn ShardGroup>,
        key: SessionKey,
        awaited: &Awaited,
        deadline: Instant,
    ) -> Result<bool, TryError> {
        let ticket = match awaited {
            Awaited::Turn(ticket) => Some(*ticket),
            Awaited::OtherHealth(_) | Awaited::Recall(_) => None,
        };
        let listener = self.waiters.listen(key, ticket, deadline);
        let leads = || group.is_leader() && self.node.is_attached();
        while leads() {
            // Made before the state is read, so that no change is missed.
            let changed = listener.changed.notified();
            let outlook = match awaited {
                Awaited::Turn(ticket) => self.turn(group, key, *ticket)?,
                Awaited::OtherHealth(known) => self.other_health(group, key, known).await?,
                Awaited::Recall(token) => self.recall(group, key, *token)?,
            };
            let Outlook::NotWithin(time) = outlook else {
                return Ok(true);
            };
            let deposed = self.leader_checks.until_deposed(group.id(), leads);
            tokio::select! {
                biased;
                () = sleep_until(deadline) => return Ok(false),
                () = changed => {}
                () = sleep(time.max(Duration::from_millis(1))) => {}
                () = deposed => {}
            }
        }
        Err(TryError::NotLeader(group.leader()))
    }

    fn turn(
        &self,
        group: &Arc<dyn ShardGroup>,
        key: SessionKey,
        ticket: Ticket,
    ) -> Result<Outlook, TryError> {
        match self.waiters.position(key, ticket) {
            Position::Absent => return Ok(Outlook::Occurred),
            Position::Behind(until) => {
                return Ok(Outlook::NotWithin(
                    until.saturating_duration_since(Instant::now()),
                ));
            }
            Position::First => {}
        }
        let now = group.log_time();
        Ok(match live_lock(&View::of(group)?, key, now)? {
            Some(lock) if lock.ticket != ticket => Outlook::NotWithin(lock.until.since(now)),
            _ => Outlook::Occurred,
        })
    }

    fn recall(
        &self,
        group: &Arc<dyn ShardGroup>,
        key: SessionKey,
        token: LockToken,
    ) -> Result<Outlook, TryError> {
        let now = group.log_time();
        let own = live_lock(&View::of(group)?, key, now)?.filter(|lock| lock.token == token);
        Ok(match own {
            Some(lock) if !self.waiters.has_other(key, lock.ticket) => {
                Outlook::NotWithin(lock.until.since(now))
            }
            _ => Outlook::Occurred,
        })
    }

    async fn other_health(
        &self,
        group: &Arc<dyn ShardGroup>,
        key: SessionKey,
        known: &[(String, Health)],
    ) -> Result<Outlook, TryError> {
        let (view, now) = (View::of(group)?, group.log_time());
        let Some(live) = find_live(&view, key, Record::load_shared(&view, key)?)? else {
            return Ok(Outlook::Occurred);
        };
        let sealing_key = self.documents.sealing_key(&view, key, live.version)?;
        let table = self.site_table(&view, key, &live, &sealing_key).await?;
        let statuses = table.statuses(circumstances(&live, now), None, None);
        let statuses = statuses.map_err(Refused::Sharing)?.into_iter();
        let health: Vec<_> = statuses
            .map(|status| (status.site, status.health))
            .collect();
        if health != known {
            return Ok(Outlook::Occurred);
        }
        // The end of a lock interrupts its refresh.
        let lock_end = live.sharing().live_lock(now).map(|lock| lock.until);
        let next = table
            .next_health_change(now)
            .into_iter()
            .chain(lock_end)
            .min();
        Ok(Outlook::NotWithin(
            next.map_or(Duration::MAX, |at| at.since(now)),
        ))
    }
}
