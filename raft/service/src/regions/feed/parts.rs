//! Builds the parts of a shard's feed that are sent to another region.
//!
//! The feed is the list of the shard's changed sessions, in the order of their last changes. Each session is sent with
//! its key, which the master key wraps for the transport.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::{from_fn, once};
use std::sync::Arc;

use model::format::Format;
use model::id::{GroupId, RegionId, SessionKey, TenantId, Version};
use model::limits::MAX_CHUNK_BYTES;
use model::shard::{self, ChangeStamp, FeedBatch, FeedUpdate, Record, ShardHead, TenantKeys};
use model::state::StateError;
use model::time::UnixMillis;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::{Feed, MAX_PART_SESSIONS, PART_BYTES, StreamTarget};
use crate::encryption::seal::SealError;
use crate::error::{NotReadyReason, TryError};
use crate::node::view::View;
use crate::regions::replication::ack_tracker::{AckTracker, FeedEntry};
use raft_api::shard::ShardGroup;

/// Why a part is sent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PartKind {
    /// The part is the next one in the feed.
    Next,
    /// A request waits for its sessions: they are sent before their turn.
    Expedited,
    /// The part has no sessions. It tells the region up to which position in the feed it has all changes.
    Progress,
    /// The part has sessions that were held back, to try them again.
    Retry,
}

/// What to do with a session while a part is built.
enum FeedAction {
    Send(FeedUpdate),
    /// Send the session later: a node lacks the master key that wraps its key.
    HoldBack,
    /// Send nothing for this change.
    Skip,
}

/// About how many bytes are sent for a session, with its chunks.
pub(super) fn weight_of(update: &FeedUpdate) -> usize {
    match update {
        FeedUpdate::Live(transfer) | FeedUpdate::PointerAndReplica(transfer, _) => {
            transfer.weight() + transfer.chunks().len() * MAX_CHUNK_BYTES
        }
        FeedUpdate::Deleted(..)
        | FeedUpdate::Pointer(_)
        | FeedUpdate::Withheld(..)
        | FeedUpdate::Notice(..) => 0,
    }
}

/// What another region can learn of a session without its key: that it has ended, or where it lives.
pub(super) fn without_session_key(update: FeedUpdate) -> Option<FeedUpdate> {
    match update {
        FeedUpdate::Live(_) => None,
        FeedUpdate::PointerAndReplica(_, pointer) => Some(FeedUpdate::Pointer(pointer)),
        update @ (FeedUpdate::Deleted(..)
        | FeedUpdate::Pointer(_)
        | FeedUpdate::Withheld(..)
        | FeedUpdate::Notice(..)) => Some(update),
    }
}

/// A part of the feed.
pub(super) struct FeedPart {
    /// The state from which the part was built. Chunks that the region lacks are read from it, too.
    pub(super) view: View,
    /// A batch for each group of the region that shares slots with this shard.
    pub(super) batches: Vec<(GroupId, FeedBatch)>,
    /// The sessions in the batches.
    pub(super) sessions: Vec<FeedEntry>,
    /// The position in the feed at which the part ends.
    pub(super) upto: u64,
    /// The estimated size of the sessions, with their chunks.
    pub(super) bytes: usize,
    /// Whether the feed had no changes after this part.
    pub(super) reaches_end: bool,
    pub(super) kind: PartKind,
    /// When the part was built from the state.
    pub(super) read_at: Instant,
    /// The shard's log time when the part was read.
    pub(super) log_time: UnixMillis,
    /// Sessions of the part that the region cannot take because a master key is missing.
    pub(super) refused: BTreeSet<SessionKey>,
    /// See [`StreamTarget::chunk_turn`].
    pub(super) chunk_turn: Arc<Mutex<()>>,
}

impl FeedPart {
    /// Records that the region has the part's sessions. The refused ones are held back and sent again later.
    pub(super) fn acknowledge(&mut self, ack_tracker: &AckTracker) {
        let refused = &self.refused;
        for (key, _, number) in self.sessions.extract_if(.., |it| refused.contains(&it.0)) {
            ack_tracker.hold_back(key, number);
        }
        let is_next = self.kind == PartKind::Next;
        ack_tracker.acknowledge(is_next.then_some(self.upto), &self.sessions);
        if self.reaches_end && ack_tracker.upto() >= self.upto {
            ack_tracker.set_complete_at(self.read_at);
        }
    }

    /// An empty part that tells a region up to which position it has all changes. `complete_at` is the log time at
    /// which the feed ended there, if that is known.
    pub(super) fn progress_update(
        group: &Arc<dyn ShardGroup>,
        target: &StreamTarget,
        upto: u64,
        complete_at: Option<UnixMillis>,
    ) -> Result<Self, TryError> {
        let at = complete_at.unwrap_or_default();
        let batches = target.groups.iter().map(|target_group| {
            let batch = FeedBatch {
                from: target.from,
                round: target.round,
                after: 0,
                upto,
                at,
                is_complete: complete_at.is_some(),
                sessions: Vec::new(),
            };
            (*target_group, batch)
        });
        Ok(Self {
            view: View::of(group)?,
            batches: batches.collect(),
            sessions: Vec::new(),
            upto,
            bytes: 0,
            reaches_end: false,
            kind: PartKind::Progress,
            read_at: Instant::now(),
            log_time: at,
            refused: BTreeSet::new(),
            chunk_turn: Arc::clone(&target.chunk_turn),
        })
    }
}

/// The rows of the feed from which a part is built. It takes as many as fit.
struct FeedRows<'a> {
    /// The position before the first row, or `u64::MAX` if the rows do not continue what the region has.
    after: u64,
    rows: &'a mut dyn Iterator<Item = Result<(u64, SessionKey), TryError>>,
    /// Whether the feed ends with these rows.
    reaches_end: bool,
    kind: PartKind,
}

/// A session's position in the feed, if the session may be expedited. A pointer to another region may not: a region
/// that has not received the session yet ignores the pointer.
fn expedited_position(view: &View, key: SessionKey) -> Result<Option<(u64, SessionKey)>, TryError> {
    let record = match Record::load(view, key.tenant, key.session) {
        // The request has waited since before a split, and must not end the stream of the other half.
        Err(StateError::OtherShard) => None,
        record => record?,
    };
    let record = record.filter(|it| matches!(it, Record::Live(_) | Record::Tombstone(_)));
    let position = record.and_then(|it| it.feed_position());
    Ok(position.map(|position| (position.number, key)))
}

/// The stamp that an update brings. A pointer has only an epoch.
fn stamp_of(update: &FeedUpdate) -> ChangeStamp {
    match update {
        FeedUpdate::Live(transfer) => transfer.live.stamp(),
        FeedUpdate::Deleted(version, _) => (*version).into(),
        FeedUpdate::Pointer(pointer)
        | FeedUpdate::Withheld(pointer, _)
        | FeedUpdate::Notice(pointer, _)
        | FeedUpdate::PointerAndReplica(_, pointer) => Version::new(pointer.epoch, 0).into(),
    }
}

impl Feed {
    /// The next part of the feed. `None` if there are no more changes. A new stream gets an empty part instead, which
    /// tells the region that it has all changes.
    pub(super) fn next_part(
        &self,
        group: &Arc<dyn ShardGroup>,
        target: &StreamTarget,
        after: u64,
        is_new: bool,
    ) -> Result<Option<FeedPart>, TryError> {
        let view = View::of(group)?;
        let head = ShardHead::load(&view)?;
        if head.changes <= after && !is_new {
            return Ok(None);
        }
        let rows = shard::feed_entries(&view, after, MAX_PART_SESSIONS)?;
        let last = rows.last().map(|(number, _)| *number);
        let feed_rows = FeedRows {
            after,
            reaches_end: rows.len() < MAX_PART_SESSIONS || last == Some(head.changes),
            rows: &mut rows.into_iter().map(Ok),
            kind: PartKind::Next,
        };
        self.build_part(view, &head, target, feed_rows).map(Some)
    }

    /// An expedited part: sessions after this position for which requests wait. The region may get them again in their
    /// turn.
    pub(super) fn expedited_part(
        &self,
        group: &Arc<dyn ShardGroup>,
        target: &StreamTarget,
        after: u64,
    ) -> Result<Option<FeedPart>, TryError> {
        let Some(first) = target.ack_tracker.next_urgent(after, u64::MAX) else {
            return Ok(None);
        };
        let view = View::of(group)?;
        let head = ShardHead::load(&view)?;
        let row_view = view.clone();
        // The view lacks later changes.
        let others = from_fn(|| target.ack_tracker.next_urgent(after, head.changes));
        let all = once(first).chain(others);
        let rows = all
            .take(MAX_PART_SESSIONS)
            .map(|key| expedited_position(&row_view, key));
        let rows = rows.filter_map(Result::transpose);
        // A session that was written again while a request waited comes up twice.
        let mut taken = BTreeSet::new();
        let mut rows = rows.filter(|row| row.as_ref().map_or(true, |it| taken.insert(it.0)));
        let feed_rows = FeedRows {
            // The part does not continue the feed, so it must not advance the region's position.
            after: u64::MAX,
            rows: &mut rows,
            reaches_end: false,
            kind: PartKind::Expedited,
        };
        let part = self.build_part(view, &head, target, feed_rows)?;
        target.ack_tracker.expedited_started(&part.sessions);
        Ok(Some(part).filter(|part| !part.sessions.is_empty()))
    }

    /// One session of each tenant whose sessions are held back and are due for another try.
    ///
    /// Fails if such a tenant seems to have no sessions any more: then the stream begins again.
    pub(super) fn retry_part(
        &self,
        group: &Arc<dyn ShardGroup>,
        target: &StreamTarget,
    ) -> Result<Option<FeedPart>, TryError> {
        let due = target.ack_tracker.held_back.due_for_retry();
        if due.is_empty() {
            return Ok(None);
        }
        let stale = TryError::NotReady(NotReadyReason::Stale);
        let view = View::of(group)?;
        let head = ShardHead::load(&view)?;
        let mut rows = Vec::new();
        for (tenant, (first, last_refused)) in &due {
            let entry_of = |key: SessionKey| -> Result<_, TryError> {
                let record = Record::load(&view, key.tenant, key.session)?;
                let live = record.filter(|it| matches!(it, Record::Live(_)));
                let position = live.and_then(|it| it.feed_position());
                Ok(position.map(|position| (position.number, key)))
            };
            let mut found = entry_of(SessionKey::new(*tenant, *last_refused))?;
            if found.is_none() {
                for (_, key) in
                    shard::feed_entries(&view, first.saturating_sub(1), MAX_PART_SESSIONS)?
                {
                    if key.tenant == *tenant && found.is_none() {
                        found = entry_of(key)?;
                    }
                }
            }
            let row = found.ok_or_else(|| stale.clone())?;
            rows.push(Ok(row));
        }
        let mut rows = rows.into_iter();
        let feed_rows = FeedRows {
            after: u64::MAX,
            rows: &mut rows,
            reaches_end: false,
            kind: PartKind::Retry,
        };
        let part = self.build_part(view, &head, target, feed_rows)?;
        // Large sessions may have filled the part. The others are tried later.
        let tried = due.len() - rows.len();
        match part.sessions.len() + part.refused.len() == tried {
            true => Ok(Some(part)),
            false => Err(stale),
        }
    }

    /// Builds a part from rows of the feed, with a batch for each group of the region that shares slots with this
    /// shard.
    fn build_part(
        &self,
        view: View,
        head: &ShardHead,
        target: &StreamTarget,
        feed_rows: FeedRows<'_>,
    ) -> Result<FeedPart, TryError> {
        target.sender.check(&view)?;
        let FeedRows {
            after,
            rows,
            mut reaches_end,
            kind,
        } = feed_rows;
        // The stream sends these sessions again when it reaches their positions in the feed.
        let is_out_of_order = matches!(kind, PartKind::Expedited | PartKind::Retry);
        let (mut upto, mut bytes) = (if is_out_of_order { 0 } else { after }, 0);
        let mut refused = BTreeSet::new();
        let mut sessions = Vec::new();
        let mut batches: BTreeMap<GroupId, Vec<_>> = BTreeMap::new();
        let mut keys: Option<(TenantId, TenantKeys)> = None;
        while bytes < PART_BYTES
            && let Some(row) = rows.next()
        {
            let (number, key) = row?;
            upto = upto.max(number);
            if !is_out_of_order && target.ack_tracker.has_out_of_order(key, number) {
                continue;
            }
            let update = match self.next_update(&view, target, kind, number, key, &mut keys)? {
                FeedAction::Send(update) => update,
                FeedAction::HoldBack => {
                    target.ack_tracker.hold_back(key, number);
                    refused.insert(key);
                    continue;
                }
                FeedAction::Skip => continue,
            };
            bytes += weight_of(&update);
            sessions.push((key, stamp_of(&update), number));
            let target_group = target.table.group_of(key.session, target.to);
            let batch = batches.entry(target_group).or_default();
            batch.push((key.tenant, key.session, update));
        }
        reaches_end = reaches_end && rows.next().is_none();
        if reaches_end {
            upto = head.changes;
        }
        // After a refused session, the region does not have all changes, so its position must not advance.
        let after = if refused.is_empty() { after } else { u64::MAX };
        let is_needed = refused.is_empty() || !sessions.is_empty();
        let groups = target.groups.iter().filter(|_| is_needed);
        let batches = groups.map(|target_group| {
            let batch = FeedBatch {
                from: target.from,
                round: target.round,
                after,
                upto,
                at: head.log_time,
                is_complete: reaches_end,
                sessions: batches.remove(target_group).unwrap_or_default(),
            };
            (*target_group, batch)
        });
        Ok(FeedPart {
            read_at: Instant::now(),
            batches: batches.collect(),
            view,
            sessions,
            upto,
            bytes,
            reaches_end,
            kind,
            log_time: head.log_time,
            refused,
            chunk_turn: Arc::clone(&target.chunk_turn),
        })
    }

    /// The update to send for a session, with its key wrapped for the transport. `keys` caches the keys of the last
    /// tenant.
    fn next_update(
        &self,
        view: &View,
        target: &StreamTarget,
        kind: PartKind,
        number: u64,
        session_key: SessionKey,
        keys: &mut Option<(TenantId, TenantKeys)>,
    ) -> Result<FeedAction, TryError> {
        let Some(mut update) = self.update_for(view, number, session_key, target.to)? else {
            return Ok(FeedAction::Skip);
        };
        let mut lacks_key =
            kind != PartKind::Retry && target.ack_tracker.held_back.is_paused(session_key.tenant);
        if !lacks_key
            && let FeedUpdate::Live(transfer) | FeedUpdate::PointerAndReplica(transfer, _) =
                &mut update
        {
            if !transfer.live.sharing().good_versions.is_empty()
                && self.node.writes_format(Format::WHOLE_FAILOVER)?
            {
                transfer.name_good_versions(view, session_key)?;
            }
            let tenant_keys = match keys.take().filter(|(of, _)| *of == session_key.tenant) {
                Some((_, tenant_keys)) => tenant_keys,
                None => TenantKeys::load(view, session_key.tenant)?,
            };
            let wrapped =
                self.node
                    .keys
                    .wrap_for_transport(&tenant_keys, session_key, &transfer.key.0);
            *keys = Some((session_key.tenant, tenant_keys));
            match wrapped {
                Ok(key) => transfer.key = key,
                Err(SealError::NoMasterKey(_)) => lacks_key = true,
                Err(error) => {
                    // No node can decrypt this key. It must not delay other sessions.
                    tracing::error!(%error, "a session is not replicated, because its key cannot be decrypted");
                    return Ok(FeedAction::Skip);
                }
            }
        }
        Ok(match lacks_key {
            true => without_session_key(update).map_or(FeedAction::HoldBack, FeedAction::Send),
            false => FeedAction::Send(update),
        })
    }

    /// The update that a region gets for a session. The session's record says whether there are copies, and its
    /// tenant's settings say in which regions.
    fn update_for(
        &self,
        view: &View,
        number: u64,
        key: SessionKey,
        to: RegionId,
    ) -> Result<Option<FeedUpdate>, TryError> {
        let settings = self.replication.tenant_replication(key.tenant)?;
        let here = self.node.region;
        if settings.gets_copies(here, to) {
            return Ok(shard::feed_update(view, number, key, to)?);
        }
        Ok(match settings.rule.as_ref().map(|rule| &rule.residency) {
            // An earlier leader knew newer settings, which may allow this region.
            Some(it) if it.is_before(shard::ReplicationCounts::load(view, key.tenant)?.sent_to) => {
                return Err(TryError::NotReady(NotReadyReason::Stale));
            }
            Some(it) if it.gets_copies(to) => {
                let notice = shard::notice_update(view, number, key, to)?;
                // The new home may be lost before it has sent its own copies.
                let follows_new_home = matches!(&notice, Some(FeedUpdate::Pointer(away)) if settings.gets_copies(away.home, to));
                // A returning region needs copies to hand over older versions, and for the idempotency keys that its
                // successor has accepted.
                let may_be_its_own = settings.gets_copies(to, here)
                    || matches!(&notice, Some(FeedUpdate::Notice(_, lost)) if !lost.is_empty());
                if follows_new_home
                    || may_be_its_own
                        && (self.regions.is_lost(to)
                            || shard::TakeoverState::load(view, to)?.is_away)
                {
                    shard::feed_update(view, number, key, to)?
                } else {
                    notice
                }
            }
            // The tenant may not use this region any more. If the region was lost while it had sessions, it still has
            // to learn which of their versions are on a lost branch.
            Some(it) if it.may_have_data(to) => shard::withheld_update(view, number, key)?,
            _ => None,
        })
    }
}
