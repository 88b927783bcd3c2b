//! Visits the shards of a cluster so that each slot is read once, also while shards split.
//!
//! A shard keeps its first slot for ever, and each export says where its slots end. So a walk continues with the shard
//! that begins there, and never reads a shard again:
//!
//! - If the table has a child whose parent is not divided yet, the parent's export has both halves.
//! - If a parent was divided since the table was read, the walk waits for a table that has the child.

use std::collections::{BTreeSet, VecDeque};

use api::admin::{BackupInput, BackupSession};
use client::Call;
use environment::exit::Problem;
use http::Method;
use model::backup::MAX_SELECTED_SESSIONS;
use model::id::{RegionId, SessionKey, Slot};
use model::placement::SlotRange;

use super::frames::Frames;
use super::source::{Shard, SourceCluster};

/// A range of the slots of one region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RegionSlots {
    pub(crate) region: RegionId,
    pub(crate) slots: SlotRange,
}

impl RegionSlots {
    pub(crate) const fn all(region: RegionId) -> Self {
        let slots = SlotRange {
            first: 0,
            end: Slot::COUNT,
        };
        Self { region, slots }
    }
}

/// The shards that answer, in the order of their regions and slots.
pub(crate) struct ShardWalk<'a> {
    source: &'a SourceCluster<'a>,
    /// The slots that are not read yet.
    unread: VecDeque<RegionSlots>,
    /// Whether a shard was left out, because it does not answer.
    pub(crate) has_skipped: bool,
}

impl<'a> ShardWalk<'a> {
    /// Visits all regions.
    pub(crate) fn of_cluster(source: &'a SourceCluster<'a>) -> Self {
        Self::new(source, source.regions().into_iter().map(RegionSlots::all))
    }

    /// Visits these ranges. Each must begin with the first slot of a shard.
    pub(crate) fn new(
        source: &'a SourceCluster<'a>,
        ranges: impl IntoIterator<Item = RegionSlots>,
    ) -> Self {
        Self {
            source,
            unread: ranges.into_iter().collect(),
            has_skipped: false,
        }
    }

    /// The shard of the first unread slot. It stays the same until [`Self::advance`] is called.
    pub(crate) async fn shard(&mut self) -> Result<Option<Shard>, Problem> {
        while let Some(RegionSlots { region, slots }) = self.unread.front().copied() {
            if let Some(shard) = self.source.shard_at(region, slots.first).await? {
                return Ok(Some(shard));
            }
            let table = self.source.table(region);
            self.advance(table.slots(table.shard_of(Slot::wrapping(slots.first))));
            self.has_skipped = true;
        }
        Ok(None)
    }

    /// Continues after the slots that the shard has exported.
    pub(crate) fn advance(&mut self, exported: SlotRange) {
        if let Some(RegionSlots { slots, .. }) = self.unread.front_mut() {
            slots.first = exported.end;
            if slots.width() == 0 {
                self.unread.pop_front();
            }
        }
    }
}

/// The exports of selected sessions, each from the shard that has its slot now. Those of a shard that does not answer
/// are left out.
pub(crate) struct Selection<'a> {
    walk: ShardWalk<'a>,
    /// The shard that is being asked, with the slots of its last export.
    shard: Option<Shard>,
    /// The sessions for which it is still to be asked, in order.
    here: VecDeque<SessionKey>,
    /// The sessions of later shards.
    later: BTreeSet<SessionKey>,
}

impl<'a> Selection<'a> {
    /// Selects sessions whose slots are in `range`.
    pub(crate) fn new(
        source: &'a SourceCluster<'a>,
        range: RegionSlots,
        sessions: &[SessionKey],
    ) -> Self {
        Self {
            walk: ShardWalk::new(source, [range]),
            shard: None,
            here: VecDeque::new(),
            later: sessions.iter().copied().collect(),
        }
    }

    /// The next export. Its sessions are in order, but need not follow those of the one before.
    pub(crate) async fn next_export(&mut self) -> Result<Option<Frames>, Problem> {
        loop {
            if let Some(shard) = &mut self.shard {
                if !self.here.is_empty() {
                    let count = self.here.len().min(MAX_SELECTED_SESSIONS);
                    let mut asked: Vec<SessionKey> = self.here.drain(..count).collect();
                    let (slots, frames) = export_only(self.walk.source, shard, &asked).await?;
                    asked.retain(|key| !slots.contains(key.session.slot()));
                    self.later.extend(asked);
                    shard.slots = slots;
                    return Ok(Some(frames));
                }
                self.walk.advance(shard.slots);
                self.shard = None;
            }
            if self.later.is_empty() {
                return Ok(None);
            }
            let Some(shard) = self.walk.shard().await? else {
                return Ok(None);
            };
            let is_here = |key: &SessionKey| shard.slots.contains(key.session.slot());
            self.here = self.later.extract_if(.., is_here).collect();
            self.shard = Some(shard);
        }
    }
}

async fn export_only(
    source: &SourceCluster<'_>,
    shard: &Shard,
    sessions: &[SessionKey],
) -> Result<(SlotRange, Frames), Problem> {
    let path = format!("/admin/v1/backup/{}", shard.name());
    let name = |key: &SessionKey| BackupSession {
        tenant: key.tenant.0,
        session: key.session.to_string(),
    };
    let wanted = BackupInput {
        sessions: Some(sessions.iter().map(name).collect()),
        ledgers: None,
    };
    let call = Call::new(Method::POST, &path).json(&wanted);
    source.export_sessions(shard, &call).await
}
