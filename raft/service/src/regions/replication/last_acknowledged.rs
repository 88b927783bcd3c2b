//! The last acknowledged versions of sessions that are being written. Lists show these while a write waits for the
//! successor region.
//!
//! Only tenants that allow no write without their successor ([`SilentSuccessor::Stop`]) need this. Otherwise, a write
//! in progress when the successor stops answering would make all their lists fail until the successor answers again.
//!
//! The leader notes the acknowledged version of a session before it proposes a write, and drops this note before it
//! acknowledges or shows a later version.
//!
//! Guarantee: a note has the version that clients have seen last. A note may be missing, for example after a change of
//! the leader. Then a list waits until the write is acknowledged, and fails if that takes too long.

use std::collections::HashMap;
use std::sync::Arc;

use model::codec::Blob;
use model::id::{GroupId, SessionId, SessionKey, TenantId, Version};
use model::lru::Lru;
use model::shard::{ChangeStamp, FeedPosition, Live, Record, RememberedRequests};
use model::state::StateError;
use model::tenant::replication::{ReplicationMode, SilentSuccessor};
use parking_lot::Mutex;

use super::{Replication, TenantReplication};
use crate::error::TryError;
use crate::node::view::View;
use raft_api::shard::ShardGroup;

/// Maximum number of notes.
const MAX_NOTES: usize = 1000;

/// The version of a session that clients have seen last.
#[derive(Clone)]
pub(crate) struct AcknowledgedVersion {
    /// The session's shard, and the term of the leader that made the note. A later leader may have acknowledged more.
    leadership: (GroupId, u64),
    /// `None` for a session that is being created.
    pub(crate) live: Option<Box<Live>>,
}

impl AcknowledgedVersion {
    fn stamp(&self) -> Option<ChangeStamp> {
        self.live.as_ref().map(|live| live.stamp())
    }

    /// Whether the note is about the session as it is in this record. If the session has come back from another region
    /// or from a backup, its epoch differs, and clients may have seen later versions.
    pub(crate) fn is_same_history(&self, record: &Record) -> bool {
        let epoch = match record {
            Record::Live(live) => live.version.epoch,
            // A list can show the deleted session while its key exists: as long as it can be undeleted.
            Record::Tombstone(tombstone) if tombstone.restorable.is_some() => {
                tombstone.version.epoch
            }
            _ => return false,
        };
        let noted = self.stamp().map_or(Version::FIRST, |stamp| stamp.version);
        noted.epoch == epoch
    }
}

/// The notes of a node, for all shards that it leads.
#[derive(Default)]
pub(super) struct LastAcknowledged(Mutex<Lru<SessionKey, AcknowledgedVersion, MAX_NOTES>>);

impl LastAcknowledged {
    fn add(&self, key: SessionKey, note: AcknowledgedVersion) {
        self.0.lock().insert(key, note);
    }

    /// Drops the note if it is older than this state, which is about to be acknowledged or shown.
    pub(super) fn drop_before(&self, key: SessionKey, stamp: ChangeStamp) {
        let mut notes = self.0.lock();
        if notes.peek(&key).is_some_and(|it| it.stamp() < Some(stamp)) {
            notes.remove(&key);
        }
    }

    /// Drops a tenant's notes. Its replication settings have changed, so lists may show versions that they did not show
    /// before.
    pub(super) fn drop_tenant(&self, tenant: TenantId) {
        self.0.lock().retain(|key, _| key.tenant != tenant);
    }

    /// A tenant's notes about sessions of a shard, if the leader made them in this term.
    fn of_tenant(
        &self,
        tenant: TenantId,
        group: GroupId,
        term: u64,
    ) -> Vec<(SessionId, AcknowledgedVersion)> {
        let notes = self.0.lock();
        let matching = notes
            .iter()
            .filter(|(key, note)| key.tenant == tenant && note.leadership == (group, term));
        matching
            .map(|(key, note)| (key.session, note.clone()))
            .collect()
    }
}

impl TenantReplication {
    /// Whether no write is acknowledged without the successor.
    pub(super) fn requires_successor(&self) -> bool {
        (self.mode, self.when_silent) == (ReplicationMode::GeoSync, SilentSuccessor::Stop)
    }
}

fn stamp_of(record: Option<&Record>) -> Option<ChangeStamp> {
    match record? {
        Record::Live(live) => Some(live.stamp()),
        Record::Tombstone(tombstone) => Some(tombstone.version.into()),
        Record::Moved(_) | Record::Replica(_) | Record::Erased(_) => None,
    }
}

impl Replication {
    /// Notes the version that clients have seen of a session, before this node proposes a write to it. `is_new` if the
    /// write creates the session.
    pub(crate) fn note_acknowledged(
        &self,
        group: &Arc<dyn ShardGroup>,
        key: SessionKey,
        is_new: bool,
    ) -> Result<(), TryError> {
        if !self.node.has_other_regions()
            || !self.tenant_replication(key.tenant)?.requires_successor()
        {
            return Ok(());
        }
        let leadership = (group.id(), group.term());
        let record = Record::load(&View::of(group)?, key.tenant, key.session)?;
        let stamp = stamp_of(record.as_ref());
        let live = match record {
            None if is_new => None,
            Some(Record::Live(mut live))
                if self.is_acknowledged(group, key, live.feed_position)? =>
            {
                if let Some(sharing) = live.sharing.as_deref_mut() {
                    // Lists only need to know whether there are answers.
                    sharing.answers = sharing.answers.is_some().then(Blob::default);
                }
                live.forget_slots();
                Some(Box::new(Live {
                    // Lists do not need these fields.
                    feed_position: None,
                    index_tokens: Vec::new(),
                    remembered: RememberedRequests::default(),
                    ..live
                }))
            }
            // An earlier note, if there is one, still has the version that clients have seen.
            None | Some(_) => return Ok(()),
        };
        self.last_acknowledged
            .add(key, AcknowledgedVersion { leadership, live });
        // An earlier write may have been applied and acknowledged since the record was read.
        let now = Record::load(&View::of(group)?, key.tenant, key.session)?;
        if let Some(now) = stamp_of(now.as_ref()).filter(|now| Some(*now) != stamp) {
            self.last_acknowledged.drop_before(key, now);
        }
        Ok(())
    }

    /// Whether the successor has the change of a session at this position in the feed.
    fn is_acknowledged(
        &self,
        group: &Arc<dyn ShardGroup>,
        key: SessionKey,
        position: Option<FeedPosition>,
    ) -> Result<bool, TryError> {
        let Some(FeedPosition { number, .. }) = position else {
            return Ok(true);
        };
        Ok(self.tenant_replication(key.tenant)?.all_successors(|to| {
            let ack_tracker = self.ack_tracker(group.id(), to);
            ack_tracker.has_all(key.tenant, number) || ack_tracker.has_out_of_order(key, number)
        }))
    }

    /// The versions that lists show of a tenant's sessions in a shard in place of the newest ones. Call this after
    /// taking the view that is listed.
    pub(crate) fn last_acknowledged(
        &self,
        group: &Arc<dyn ShardGroup>,
        tenant: TenantId,
    ) -> Result<HashMap<SessionId, AcknowledgedVersion>, TryError> {
        let mut found = HashMap::new();
        if !self.node.has_other_regions()
            || !group.is_leader()
            || !self.tenant_replication(tenant)?.requires_successor()
        {
            return Ok(found);
        }
        let notes = self
            .last_acknowledged
            .of_tenant(tenant, group.id(), group.term());
        let view = View::of(group)?;
        for (session, note) in notes {
            let key = SessionKey::new(tenant, session);
            let record = match Record::load(&view, tenant, session) {
                Err(StateError::OtherShard) => continue,
                record => record?,
            };
            let position = record.as_ref().and_then(Record::feed_position);
            match stamp_of(record.as_ref()).filter(|newest| Some(*newest) > note.stamp()) {
                // The successor has the newest version by now. This list shows it, so no later list may show an older
                // one.
                Some(newest) if self.is_acknowledged(group, key, position)? => {
                    self.last_acknowledged.drop_before(key, newest);
                }
                _ => drop(found.insert(session, note)),
            }
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SESSION: SessionKey = SessionKey::new(TenantId(1), SessionId::from_bytes([1; 16]));

    const TERM: (GroupId, u64) = (GroupId::Meta, 3);
    /// The note of a session that is being created.
    const NEW: AcknowledgedVersion = AcknowledgedVersion {
        leadership: TERM,
        live: None,
    };

    fn notes() -> LastAcknowledged {
        let notes = LastAcknowledged::default();
        notes.add(SESSION, NEW);
        notes
    }

    #[test]
    fn a_note_ends_with_its_leaders_term_and_before_any_later_version_is_shown() {
        let notes = notes();
        assert_eq!(notes.of_tenant(SESSION.tenant, TERM.0, TERM.1).len(), 1);
        assert_eq!(notes.of_tenant(SESSION.tenant, GroupId::Meta, 4).len(), 0);
        assert_eq!(notes.of_tenant(TenantId(2), TERM.0, TERM.1).len(), 0);
        notes.drop_before(SESSION, Version::FIRST.into());
        assert_eq!(notes.of_tenant(SESSION.tenant, TERM.0, TERM.1).len(), 0);
    }

    #[test]
    fn notes_are_dropped_when_there_are_too_many_or_their_tenants_settings_change() {
        let notes = notes();
        notes.drop_tenant(SESSION.tenant);
        assert_eq!(notes.of_tenant(SESSION.tenant, TERM.0, TERM.1).len(), 0);
        for number in 0..=MAX_NOTES {
            let tenant = TenantId(u32::try_from(number).unwrap());
            notes.add(SessionKey::new(tenant, SESSION.session), NEW);
        }
        assert_eq!(notes.0.lock().len(), MAX_NOTES);
    }
}
