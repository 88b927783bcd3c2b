//! Records the times in which a region had no quorum, as gaps between heartbeats in its directory. Since format 14.
//!
//! Heartbeats go on only for a while after the region's last call, so an idle region writes nothing.

use std::ops::Range;
use std::time::Duration;

use bincode::{Decode, Encode};

use super::{ContactStep, MajorityContact, Outcome};
use crate::calendar::Month;
use crate::codec;
use crate::state::{self, Key, StateError, StateRead, StateWrite};
use crate::tagged::Added;
use crate::time::UnixMillis;

/// The time between two heartbeats.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// The shortest gap between two heartbeats that is an outage.
pub const MIN_OUTAGE: Duration = Duration::from_secs(15);
/// For how long heartbeats go on after [`HeartbeatStep::Calls`].
const ACTIVE_PERIOD: Duration = Duration::from_mins(10);
/// How long an outage is kept.
const RETENTION: Duration = Duration::from_hours(400 * 24);
/// Most old outages that are removed when one is added.
const DROPPED: usize = 4;
/// Most outages of a region that count in a month.
const MAX_OUTAGES: usize = 1000;

/// The last heartbeat of a region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Heartbeat {
    /// The region's last contact with the meta group. Since format 16.
    pub contact: Added<MajorityContact>,
    /// Its log time.
    at: UnixMillis,
    /// Heartbeats go on until one is later than this.
    active_until: UnixMillis,
}

impl Heartbeat {
    /// That of a directory.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn load(state: &impl StateRead) -> Result<Self, StateError> {
        Ok(state::load(state, &Key::Heartbeat)?.unwrap_or_default())
    }

    /// Whether another heartbeat must follow.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.at < self.active_until
    }

    /// Whether the next heartbeat is so late that it may record an outage.
    #[must_use]
    pub fn is_overdue(&self, now: UnixMillis) -> bool {
        self.is_active() && now.since(self.at) >= MIN_OUTAGE
    }

    /// Whether a node that has served calls must propose [`HeartbeatStep::Calls`].
    #[must_use]
    pub fn ends_soon(&self, now: UnixMillis) -> bool {
        self.active_until.since(now).saturating_mul(2) < ACTIVE_PERIOD
    }
}

/// A change of a region's [`Heartbeat`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum HeartbeatStep {
    /// The region serves calls, so heartbeats begin or go on.
    Calls,
    /// The region has a quorum.
    Beat {
        /// Whether the leader committed the last heartbeat less than [`MIN_OUTAGE`] ago, by its monotonic clock. Then a
        /// gap in log time comes from wall clocks that were set.
        is_unbroken: bool,
    },
    /// Changes [`Heartbeat::contact`]. Since format 16.
    Contact(ContactStep),
}

impl HeartbeatStep {
    pub(super) fn apply(
        self,
        state: &mut impl StateWrite,
        now: UnixMillis,
    ) -> Result<Outcome, StateError> {
        let mut last = Heartbeat::load(state)?;
        match self {
            Self::Contact(step) => last.contact.0.apply(step, now),
            Self::Calls => {
                if !last.is_active() {
                    last.at = now;
                }
                last.active_until = now.plus(ACTIVE_PERIOD);
            }
            Self::Beat { is_unbroken } => {
                if last.is_overdue(now) && !is_unbroken {
                    drop_old(state, now)?;
                    state.put(Key::Outage(now), codec::encode(&last.at));
                }
                last.at = now;
            }
        }
        state.put(Key::Heartbeat, codec::encode(&last));
        Ok(Outcome::Done { changed: 0 })
    }
}

fn drop_old(state: &mut impl StateWrite, now: UnixMillis) -> Result<(), StateError> {
    for (key, _) in state.scan(&Key::Outage(UnixMillis(0)), DROPPED)? {
        if key < Key::Outage(now.minus(RETENTION)) {
            state.delete(key);
        }
    }
    Ok(())
}

/// The region's outages that touch a month, in order; the first 1,000.
///
/// # Errors
/// When the state cannot be read.
pub fn outages(state: &impl StateRead, month: Month) -> Result<Vec<Range<UnixMillis>>, StateError> {
    let mut outages = Vec::new();
    for (key, start) in state.scan(&Key::Outage(month.start()), MAX_OUTAGES)? {
        let Key::Outage(end) = key else { break };
        let start = codec::decode(&start)?;
        if start >= month.end() {
            break;
        }
        outages.push(start..end);
    }
    Ok(outages)
}
