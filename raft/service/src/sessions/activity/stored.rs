//! A session's activity as its record has it, sealed under the session's key.

use std::cmp::Reverse;
use std::time::Duration;

use bincode::{Decode, Encode};
use interface::KeyActivity;
use model::codec::{self, Blob};
use model::format::Format;
use model::id::SessionKey;
use model::shard::Live;
use model::state::StateRead;
use model::tagged_fields;
use model::time::UnixMillis;

use super::report::{MAX_KEYS, Report};
use crate::encryption::content::ContentError;
use crate::encryption::keys::{SESSION_KEY_ID, SealingKey};
use crate::encryption::seal::{self, Kind, Owner};

/// How long a reporter's position is kept: twice as long as it repeats a count.
const POSITION_TTL: Duration = Duration::from_hours(2);
/// Most positions of a session. The oldest gives way.
const MAX_POSITIONS: usize = 256;

/// How far the counts of one process are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
struct Position {
    reporter: u64,
    stamp: u64,
    stored: UnixMillis,
}

/// The opened activity of a session.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct StoredActivity {
    /// The most recent first.
    pub(super) keys: Vec<KeyActivity>,
    /// The most recent first.
    positions: Vec<Position>,
}

tagged_fields!(StoredActivity { 1: keys, 2: positions } optional {});

impl StoredActivity {
    pub(super) fn open(
        key: &SealingKey,
        session: SessionKey,
        live: &Live,
    ) -> Result<Self, ContentError> {
        let Some(sealed) = &live.sharing().activity else {
            return Ok(Self::default());
        };
        let owner = Owner::session(session.tenant, session.session);
        let plain = seal::open(&key.0, Kind::Activity, SESSION_KEY_ID, owner, &sealed.0)?;
        codec::decode(&plain).map_err(|_content| ContentError::Unreadable)
    }

    pub(super) fn seal(&self, key: &SealingKey, session: SessionKey) -> Blob {
        let owner = Owner::session(session.tenant, session.session);
        let plain = codec::encode(self);
        Blob(seal::seal(
            &key.0,
            Kind::Activity,
            SESSION_KEY_ID,
            owner,
            &plain,
        ))
    }

    /// The highest stamp of a process that is included, or 0.
    pub(super) fn stamp_of(&self, reporter: u64) -> u64 {
        let found = self
            .positions
            .iter()
            .find(|position| position.reporter == reporter);
        found.map_or(0, |position| position.stamp)
    }

    /// Adds those counts of the reports that are not included yet.
    pub(super) fn add(&mut self, reports: &[Report], now: UnixMillis) {
        for report in reports {
            self.add_counts(report, now);
        }
        self.positions
            .retain(|position| now.since(position.stored) < POSITION_TTL);
        self.positions.truncate(MAX_POSITIONS);
        self.keep_most_recent();
    }

    /// The keys for an answer, with the open counts, too. Each report must be of another process.
    pub(super) fn shown_with(mut self, reports: &[Report]) -> Vec<KeyActivity> {
        for report in reports {
            self.add_counts(report, UnixMillis(0));
            if self.stamp_of(report.reporter) < report.stamp {
                report.open.iter().for_each(|used| self.add_use(used));
            }
        }
        self.keep_most_recent();
        self.keys
    }

    fn add_counts(&mut self, report: &Report, stored: UnixMillis) {
        let reporter = report.reporter;
        let before = self.stamp_of(reporter);
        let mut stamp = before;
        for (newer, used) in report.counts.iter().filter(|(own, _)| *own > before) {
            self.add_use(used);
            stamp = *newer;
        }
        if stamp > before {
            self.positions
                .retain(|position| position.reporter != reporter);
            self.positions.insert(
                0,
                Position {
                    reporter,
                    stamp,
                    stored,
                },
            );
        }
    }

    fn add_use(&mut self, used: &KeyActivity) {
        let Some(sum) = self.keys.iter_mut().find(|sum| sum.by.key == used.by.key) else {
            self.keys.insert(0, used.clone());
            return;
        };
        sum.first = sum.first.min(used.first);
        sum.reads = sum.reads.saturating_add(used.reads);
        sum.writes = sum.writes.saturating_add(used.writes);
        if used.last >= sum.last {
            (sum.last, sum.region) = (used.last, used.region);
        }
    }

    fn keep_most_recent(&mut self) {
        self.keys.sort_by_key(|used| Reverse(used.last));
        self.keys.truncate(MAX_KEYS);
    }
}

/// The last stored use of a session or its last write, for lists. `None` while the shard records no reads.
pub(crate) fn last_used(
    view: &impl StateRead,
    key: &SealingKey,
    session: SessionKey,
    live: &Live,
) -> Result<Option<UnixMillis>, ContentError> {
    Ok(
        match StoredActivity::open(key, session, live)?.keys.first() {
            Some(used) => Some(used.last.max(live.updated)),
            None => (Format::load(view)? >= Format::ACTIVITY).then_some(live.updated),
        },
    )
}
