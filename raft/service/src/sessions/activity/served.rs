//! The uses of sessions that this node has served. It keeps them until a leader has stored them.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use interface::{KeyActivity, UseKind};
use model::id::{RegionId, SessionKey};
use model::tenant::Actor;
use model::time::UnixMillis;
use tokio::time::Instant;

use super::budget::Budget;
use super::report::{ALL_DUE, MAX_KEYS, Report, SESSION_BYTES, session_weight, use_weight};
use crate::encryption::secret::random;

/// A count is stored when its stamp is this old.
const STORE_AFTER: Duration = Duration::from_mins(1);
/// While a session has a count of this age, its new uses stay open, so that it does not grow during an outage.
const OVERDUE_AFTER: Duration = Duration::from_mins(2);
/// A count that could not be stored for this long is dropped.
const GIVE_UP_AFTER: Duration = Duration::from_hours(1);
/// Sessions that a round examines while requests wait for the lock.
const PAGE_SESSIONS: usize = 256;

/// Why reports are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The regular round.
    Round,
    /// A client asks for a session's activity. Nothing is stored.
    Show,
    /// A node stops. Everything is stored.
    Flush,
}

#[derive(Default)]
struct Uses {
    /// See [`Report::counts`].
    counts: Vec<(u64, KeyActivity)>,
    /// See [`Report::open`].
    open: Vec<KeyActivity>,
}

impl Uses {
    fn has_count_before(&self, stamp: u64) -> bool {
        self.counts
            .first()
            .is_some_and(|(oldest, _)| *oldest < stamp)
    }
}

/// The stamp of this much time before another one.
fn earlier(stamp: u64, age: Duration) -> u64 {
    stamp.saturating_sub(u64::try_from(age.as_micros()).unwrap_or(u64::MAX))
}

/// The counts of this process.
pub(super) struct Served {
    reporter: u64,
    region: RegionId,
    started: Instant,
    /// The last stamp: about the microseconds since `started`.
    stamp: u64,
    sessions: BTreeMap<SessionKey, Uses>,
    budget: Budget,
    /// Uses that found no room, or could not be stored in time.
    pub(super) dropped: u64,
}

impl Served {
    pub(super) fn new(region: RegionId, max_bytes: usize) -> Self {
        Self {
            reporter: u64::from_le_bytes(random()),
            region,
            started: Instant::now(),
            stamp: 0,
            sessions: BTreeMap::new(),
            budget: Budget::new(max_bytes),
            dropped: 0,
        }
    }

    /// Counts one use.
    pub(super) fn note(
        &mut self,
        key: SessionKey,
        by: &Arc<Actor>,
        kind: UseKind,
        now: UnixMillis,
    ) {
        let (reads, writes) = match kind {
            UseKind::Read => (1, 0),
            UseKind::Write => (0, 1),
        };
        let mut entry = self.sessions.entry(key);
        let mut bytes = SESSION_BYTES;
        if let Entry::Occupied(known) = &mut entry {
            let open = &mut known.get_mut().open;
            if let Some(used) = open.iter_mut().find(|used| used.by.key == by.key) {
                used.last = used.last.max(now);
                used.reads += reads;
                used.writes += writes;
                return;
            }
            if open.len() >= MAX_KEYS {
                open.sort_by_key(|used| used.last);
                self.budget
                    .give_back(key.tenant, use_weight(&open.remove(0)));
            }
            bytes = 0;
        }
        let used = KeyActivity {
            by: Arc::clone(by),
            first: now,
            last: now,
            region: self.region,
            reads,
            writes,
        };
        if self.budget.take(key.tenant, bytes + use_weight(&used)) {
            let open = &mut entry.or_default().open;
            open.reserve_exact(1);
            open.push(used);
        } else {
            self.dropped += 1;
        }
    }

    fn next_stamp(&mut self) -> u64 {
        let micros = u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.stamp = micros.max(self.stamp + 1);
        self.stamp
    }

    /// The next sessions that have counts, in order.
    pub(super) fn page(&self, after: Option<SessionKey>) -> Vec<SessionKey> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let sessions = self.sessions.range((from, Bound::Unbounded));
        sessions.map(|(key, _)| *key).take(PAGE_SESSIONS).collect()
    }

    /// Gives a session's open counts their stamp. Returns whether its leader needs a report.
    pub(super) fn close(&mut self, key: SessionKey, purpose: Purpose) -> bool {
        let stamp = self.next_stamp();
        self.dropped += self.remove_counts(key, earlier(stamp, GIVE_UP_AFTER));
        let due = self.due(key, purpose);
        let Some(uses) = self.sessions.get_mut(&key) else {
            return false;
        };
        let needs_report = !uses.open.is_empty() || uses.has_count_before(due);
        if purpose == Purpose::Flush || !uses.has_count_before(earlier(stamp, OVERDUE_AFTER)) {
            let open = std::mem::take(&mut uses.open);
            uses.counts.reserve_exact(open.len());
            uses.counts
                .extend(open.into_iter().map(|used| (stamp, used)));
        }
        needs_report
    }

    /// See [`Report::due`]. A tenant that is short of memory has its counts stored early rather than dropped.
    fn due(&self, key: SessionKey, purpose: Purpose) -> u64 {
        match purpose {
            Purpose::Show => 0,
            Purpose::Round if !self.budget.is_tight(key.tenant) => earlier(self.stamp, STORE_AFTER),
            Purpose::Round | Purpose::Flush => ALL_DUE,
        }
    }

    pub(super) fn report(&mut self, key: SessionKey, purpose: Purpose) -> Option<Report> {
        let stamp = self.next_stamp();
        let uses = self.sessions.get(&key)?;
        Some(Report {
            key,
            reporter: self.reporter,
            stamp,
            due: self.due(key, purpose),
            counts: uses.counts.clone(),
            open: uses.open.clone(),
        })
    }

    /// Removes a session's counts up to a stamp. Returns the number of their uses.
    pub(super) fn remove_counts(&mut self, key: SessionKey, upto: u64) -> u64 {
        let Some(uses) = self.sessions.get_mut(&key) else {
            return 0;
        };
        let mut removed = 0;
        for (_, used) in uses.counts.extract_if(.., |(stamp, _)| *stamp <= upto) {
            self.budget.give_back(key.tenant, use_weight(&used));
            removed += used.reads + used.writes;
        }
        if uses.counts.is_empty() && uses.open.is_empty() {
            self.forget(key);
        }
        removed
    }

    pub(super) fn contains(&self, key: SessionKey) -> bool {
        self.sessions.contains_key(&key)
    }

    pub(super) fn forget(&mut self, key: SessionKey) {
        if let Some(uses) = self.sessions.remove(&key) {
            self.budget
                .give_back(key.tenant, session_weight(&uses.counts, &uses.open));
        }
    }

    /// Whether a session has counts with stamps.
    pub(super) fn has_counts(&self, key: SessionKey) -> bool {
        self.sessions
            .get(&key)
            .is_some_and(|uses| !uses.counts.is_empty())
    }
}
