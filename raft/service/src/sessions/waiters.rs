//! The requests that wait on a leader: for a session's lock, in the order of their arrival, or for a change of its health.
//!
//! The order is a courtesy. It exists in this node's memory only, and exclusion does not depend on it. A place in a queue
//! ends by itself unless its request keeps waiting, so a caller that has left delays the others for a short time only.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use model::id::{SessionId, SessionKey, TenantId};
use model::shard::{Event, EventKind};
use model::sharing::{MAX_WAITERS, Ticket};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// How long a ticket keeps its place while its request does not wait on this node.
pub(crate) const PLACE_TTL: Duration = Duration::from_secs(1);
/// How long a queue stands still while the lock's holder takes the name and the lock to a new session.
const SUCCESSION_TIME: Duration = Duration::from_secs(2);
/// Most sessions with a queue for their lock, apart from [`RESERVED_QUEUES`].
const MAX_QUEUES: usize = 50_000;
/// The queues that each tenant may have, however many the others have.
const RESERVED_QUEUES: usize = 256;
/// How often queues whose places have all ended are removed, at most.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

struct Place {
    ticket: Ticket,
    holder: String,
    until: Instant,
}

#[derive(Default)]
struct Queue {
    places: VecDeque<Place>,
    /// No waiter has its turn before this.
    paused_until: Option<Instant>,
    /// Each [`Listener`] has a reference.
    changed: Arc<Notify>,
}

impl Queue {
    /// The places that have not ended.
    fn places(&mut self) -> &mut VecDeque<Place> {
        let now = Instant::now();
        self.places.retain(|place| place.until > now);
        &mut self.places
    }

    /// Sets the end of a ticket's place. Returns whether the ticket has one.
    fn keep(&mut self, ticket: Ticket, until: Instant) -> bool {
        let place = self
            .places()
            .iter_mut()
            .find(|place| place.ticket == ticket);
        place.map(|place| place.until = until).is_some()
    }
}

#[derive(Default)]
struct State {
    queues: BTreeMap<SessionKey, Queue>,
    swept: Option<Instant>,
}

impl State {
    /// Whether the tenant may have one more queue.
    fn has_room_for(&self, tenant: TenantId) -> bool {
        let key = |byte: u8| SessionKey::new(tenant, SessionId::from_bytes([byte; 16]));
        let own = self.queues.range(key(0)..=key(u8::MAX));
        self.queues.len() < MAX_QUEUES || own.take(RESERVED_QUEUES).count() < RESERVED_QUEUES
    }
}

/// Where a ticket stands in its queue.
pub(crate) enum Position {
    /// It has no place, so its request must be made again.
    Absent,
    /// It gets the lock next.
    First,
    /// It is behind others. That can change without a notification at this time.
    Behind(Instant),
}

/// Why a ticket gets no place.
pub(crate) enum QueueFull {
    /// The session has [`MAX_WAITERS`].
    Session,
    /// The node has [`MAX_QUEUES`], and the tenant has [`RESERVED_QUEUES`].
    Node,
}

/// The queues of all sessions.
#[derive(Default)]
pub(crate) struct Waiters(Mutex<State>);

impl Waiters {
    fn with<T>(&self, key: SessionKey, work: impl FnOnce(&mut Queue) -> T) -> Option<T> {
        self.0.lock().queues.get_mut(&key).map(work)
    }

    /// Gives a ticket the last place, unless it has one.
    pub(crate) fn join(
        &self,
        key: SessionKey,
        ticket: Ticket,
        holder: &str,
    ) -> Result<(), QueueFull> {
        let (mut state, now) = (self.0.lock(), Instant::now());
        if state.swept.is_none_or(|at| at + SWEEP_INTERVAL <= now) {
            state.swept = Some(now);
            state.queues.retain(|_, queue| {
                Arc::strong_count(&queue.changed) > 1 || !queue.places().is_empty()
            });
        }
        if !state.queues.contains_key(&key) && !state.has_room_for(key.tenant) {
            return Err(QueueFull::Node);
        }
        let (queue, until) = (state.queues.entry(key).or_default(), now + PLACE_TTL);
        if queue.keep(ticket, until) {
            return Ok(());
        }
        if queue.places.len() >= MAX_WAITERS {
            return Err(QueueFull::Session);
        }
        let holder = holder.to_owned();
        queue.places.push_back(Place {
            ticket,
            holder,
            until,
        });
        // This recalls a kept turn.
        queue.changed.notify_waiters();
        Ok(())
    }

    /// Whether any request but the one with this ticket waits for the lock.
    pub(crate) fn has_other(&self, key: SessionKey, ticket: Ticket) -> bool {
        let has_other =
            |queue: &mut Queue| queue.places().iter().any(|place| place.ticket != ticket);
        self.with(key, has_other).unwrap_or(false)
    }

    /// The name of the first waiter, unless that has this ticket.
    pub(crate) fn other_first(&self, key: SessionKey, ticket: Ticket) -> Option<String> {
        self.with(key, |queue| {
            let first = queue.places().front()?;
            (first.ticket != ticket).then(|| first.holder.clone())
        })?
    }

    pub(crate) fn position(&self, key: SessionKey, ticket: Ticket) -> Position {
        let position = self.with(key, |queue| {
            if let Some(until) = queue.paused_until.filter(|until| *until > Instant::now()) {
                return Position::Behind(until);
            }
            match queue
                .places()
                .iter()
                .position(|place| place.ticket == ticket)
            {
                None => Position::Absent,
                Some(0) => Position::First,
                Some(_) => Position::Behind(queue.places[0].until),
            }
        });
        position.unwrap_or(Position::Absent)
    }

    /// Removes the place of a request that is carried out, and wakes the session's waiters.
    pub(crate) fn served(&self, key: SessionKey, ticket: Ticket) {
        self.with(key, |queue| {
            queue.places.retain(|place| place.ticket != ticket);
            queue.changed.notify_waiters();
        });
    }

    /// Keeps the waiters of an expired session from claiming its name while the lock's holder replaces the session.
    pub(crate) fn pause(&self, key: SessionKey) {
        self.with(key, |queue| {
            queue.paused_until = Some(Instant::now() + SUCCESSION_TIME);
        });
    }

    /// Wakes the waiters of the sessions that have changed. `apply` calls this, so it does not wait.
    pub(crate) fn committed(&self, events: &[Event]) {
        let mut state = self.0.lock();
        for event in events {
            if let Some(queue) = state
                .queues
                .get_mut(&SessionKey::new(event.tenant, event.session))
            {
                if matches!(event.kind, EventKind::Deleted | EventKind::Moved) {
                    queue.places.clear();
                }
                queue.changed.notify_waiters();
            }
        }
    }

    /// Listens for changes of a session until `deadline` at most. The ticket keeps its place meanwhile.
    pub(crate) fn listen(
        &self,
        key: SessionKey,
        ticket: Option<Ticket>,
        deadline: Instant,
    ) -> Listener<'_> {
        let mut state = self.0.lock();
        let queue = state.queues.entry(key).or_default();
        if let Some(ticket) = ticket {
            queue.keep(ticket, deadline + PLACE_TTL);
        }
        let changed = Arc::clone(&queue.changed);
        Listener {
            waiters: self,
            key,
            ticket,
            changed,
        }
    }
}

/// A request that waits on this node.
pub(crate) struct Listener<'a> {
    waiters: &'a Waiters,
    key: SessionKey,
    ticket: Option<Ticket>,
    /// Notified when the session or its queue changes.
    pub(crate) changed: Arc<Notify>,
}

impl Drop for Listener<'_> {
    fn drop(&mut self) {
        let mut state = self.waiters.0.lock();
        // Under the lock, so that the last of two listeners sees that it is the last.
        drop(std::mem::take(&mut self.changed));
        let Some(queue) = state.queues.get_mut(&self.key) else {
            return;
        };
        if let Some(ticket) = self.ticket {
            queue.keep(ticket, Instant::now() + PLACE_TTL);
        }
        let is_paused = queue
            .paused_until
            .is_some_and(|until| until > Instant::now());
        if !is_paused && Arc::strong_count(&queue.changed) == 1 && queue.places().is_empty() {
            state.queues.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use model::id::{SessionId, TenantId};

    use super::{MAX_QUEUES, SessionKey, Ticket, Waiters};

    #[tokio::test(start_paused = true)]
    async fn a_tenant_that_fills_the_node_leaves_room_for_the_queues_of_others() {
        let waiters = Waiters::default();
        let fill = |tenant: u32| {
            let joins = |number: &u128| {
                let session = SessionId::from_bytes(number.to_be_bytes());
                let key = SessionKey::new(TenantId(tenant), session);
                waiters.join(key, Ticket([0; 16]), "").is_ok()
            };
            (0..100_000_u128).take_while(joins).count()
        };
        assert_eq!([2, 1, 3].map(fill), [MAX_QUEUES, 256, 256]);
    }
}
