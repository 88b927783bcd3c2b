//! On a session's leader: waits for a ticket's turn, or for a change of health. A wait holds no write lock, proposes
//! nothing and reveals nothing: it only tells the caller when to ask again (`sessions/waits.rs`).

use std::sync::Arc;
use std::time::Duration;

use document::sharing::Health;
use interface::Refused;
use model::id::SessionKey;
use model::shard::{self, Record};
use model::sharing::Ticket;
use tokio::time::{Instant, sleep, sleep_until};

use super::ShardWriter;
use crate::encryption::content;
use crate::encryption::sharing::circumstances;
use crate::error::TryError;
use crate::node::view::View;
use crate::regions::homes::find_live;
use crate::routing::wire::sharing::Awaited;
use crate::sessions::waiters::Position;
use raft_api::shard::ShardGroup;

/// How soon a wait notices that its node no longer leads, or stops.
const LEADER_CHECK: Duration = Duration::from_millis(250);

/// The state of an awaited event.
enum Outlook {
    Occurred,
    /// Unless the session changes, it does not occur within this time.
    NotWithin(Duration),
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
            Awaited::OtherHealth(_) => None,
        };
        let listener = self.waiters.listen(key, ticket, deadline);
        let leads = || group.is_leader() && self.node.is_attached();
        while leads() {
            // Made before the state is read, so that no change is missed.
            let changed = listener.changed.notified();
            let outlook = match awaited {
                Awaited::Turn(ticket) => self.turn(group, key, *ticket)?,
                Awaited::OtherHealth(known) => self.other_health(group, key, known).await?,
            };
            let Outlook::NotWithin(time) = outlook else {
                return Ok(true);
            };
            let deposed = async {
                while leads() {
                    sleep(LEADER_CHECK).await;
                }
            };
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
        let (view, now) = (View::of(group)?, group.log_time());
        let lock = match Record::load(&view, key.tenant, key.session)? {
            Some(Record::Live(live)) => live.sharing().live_lock(now).cloned(),
            Some(_) => None,
            None => shard::placeholder(&view, key)?.and_then(|state| state.live_lock(now).cloned()),
        };
        Ok(match lock {
            Some(lock) if lock.ticket != ticket => Outlook::NotWithin(lock.until.since(now)),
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
        let Some(live) = find_live(&view, key, Record::load(&view, key.tenant, key.session)?)?
        else {
            return Ok(Outlook::Occurred);
        };
        let sealing_key = content::load_key(&view, &self.node.keys, key)?;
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
